import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientConfigurationBuilder;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.PushConsumer;
import org.apache.rocketmq.client.apis.message.Message;
import org.apache.rocketmq.client.apis.producer.Producer;

/** Starts two consumers of one group, and sends one message. The second consumer fails at its first attempt. */
public class Broadcast {
    private static final String TOPIC = "shop-rates";
    private static final ClientServiceProvider SDK = ClientServiceProvider.loadService();
    private static final CountDownLatch CONSUMED = new CountDownLatch(2);

    public static void main(String[] args) throws Exception {
        PushConsumer first = startConsumer("first", 1);
        PushConsumer second = startConsumer("second", 2);
        try (first; second; Producer producer = SDK.newProducerBuilder().setClientConfiguration(configuration()).build()) {
            byte[] body = "EUR 1.08".getBytes(StandardCharsets.UTF_8);
            Message message = SDK.newMessageBuilder().setTopic(TOPIC).setKeys("EUR").setBody(body).build();
            producer.send(message);
            CONSUMED.await();
        }
    }

    private static PushConsumer startConsumer(String name, int successfulAttempt) throws ClientException {
        return SDK.newPushConsumerBuilder()
            .setClientConfiguration(configuration())
            .setConsumerGroup("shop-rate-caches")
            .setSubscriptionExpressions(Map.of(TOPIC, FilterExpression.SUB_ALL))
            .setMessageListener(message -> {
                int attempt = message.getDeliveryAttempt();
                if (attempt < successfulAttempt) {
                    return ConsumeResult.FAILURE;
                }
                System.out.println(name + " has " + StandardCharsets.UTF_8.decode(message.getBody()) + " at attempt " + attempt);
                CONSUMED.countDown();
                return ConsumeResult.SUCCESS;
            })
            .build();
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
