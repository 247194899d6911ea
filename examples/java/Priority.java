import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientConfigurationBuilder;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;

/** Sends three messages with rising priorities, and receives the highest priority first. */
public class Priority {
    private static final String TOPIC = "shop-tickets";

    public static void main(String[] args) throws Exception {
        ClientServiceProvider sdk = ClientServiceProvider.loadService();
        try (Producer producer = sdk.newProducerBuilder().setClientConfiguration(configuration()).build()) {
            for (int priority = 0; priority < 3; priority++) {
                byte[] body = ("ticket with priority " + priority).getBytes(StandardCharsets.UTF_8);
                producer.send(sdk.newMessageBuilder().setTopic(TOPIC).setPriority(priority).setBody(body).build());
            }
        }
        try (SimpleConsumer consumer = sdk.newSimpleConsumerBuilder()
            .setClientConfiguration(configuration())
            .setConsumerGroup("shop-support")
            .setSubscriptionExpressions(Map.of(TOPIC, FilterExpression.SUB_ALL))
            .setAwaitDuration(Duration.ofSeconds(20))
            .build()) {
            int received = 0;
            while (received < 3) {
                for (MessageView message : consumer.receive(1, Duration.ofSeconds(30))) {
                    System.out.println(StandardCharsets.UTF_8.decode(message.getBody()));
                    consumer.ack(message);
                    received++;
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
