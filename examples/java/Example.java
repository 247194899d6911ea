import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientConfigurationBuilder;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageId;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;

/** Sends a message over gRPC and receives it with a simple consumer. The SDK uses TLS by default. */
public class Example {
    private static final String TOPIC = "Greetings";

    public static void main(String[] args) throws Exception {
        ClientServiceProvider sdk = ClientServiceProvider.loadService();
        ClientConfiguration configuration = configuration();

        MessageId sent;
        try (Producer producer = sdk.newProducerBuilder().setClientConfiguration(configuration).setTopics(TOPIC).build()) {
            byte[] body = "Hello from Java".getBytes(StandardCharsets.UTF_8);
            sent = producer.send(sdk.newMessageBuilder().setTopic(TOPIC).setBody(body).build()).getMessageId();
        }

        try (SimpleConsumer consumer = sdk.newSimpleConsumerBuilder()
            .setClientConfiguration(configuration)
            .setConsumerGroup("java-example")
            .setSubscriptionExpressions(Map.of(TOPIC, FilterExpression.SUB_ALL))
            .setAwaitDuration(Duration.ofSeconds(20))
            .build()) {
            boolean done = false;
            while (!done) {
                // A message that is not acknowledged within 30 seconds is delivered again.
                for (MessageView message : consumer.receive(16, Duration.ofSeconds(30))) {
                    System.out.println("received: " + StandardCharsets.UTF_8.decode(message.getBody()));
                    consumer.ack(message);
                    done |= message.getMessageId().equals(sent);
                }
            }
        }
    }

    private static ClientConfiguration configuration() {
        ClientConfigurationBuilder builder = ClientConfiguration.newBuilder()
            .setEndpoints(System.getenv().getOrDefault("ROCKETMQ_ENDPOINT", "127.0.0.1:10911"))
            .setRequestTimeout(Duration.ofSeconds(30));
        String user = System.getenv("ROCKETMQ_ACCESS_KEY");
        if (user != null) {
            String password = System.getenv("ROCKETMQ_SECRET_KEY");
            builder.setCredentialProvider(new StaticSessionCredentialsProvider(user, password));
        }
        return builder.build();
    }
}
