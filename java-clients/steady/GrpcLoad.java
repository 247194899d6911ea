import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Map;
import java.util.function.Consumer;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientConfigurationBuilder;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.producer.Producer;

/** The steady load with the Java gRPC SDK. */
public final class GrpcLoad extends Steady {
    /** The first calls between two cold JVMs can exceed the default of 3 s. */
    private static final Duration REQUEST_TIMEOUT = Duration.ofSeconds(10);

    private final ClientServiceProvider sdk = ClientServiceProvider.loadService();
    private final ClientConfiguration configuration = configuration();
    private final Producer producer;

    private GrpcLoad() throws ClientException {
        producer = sdk.newProducerBuilder().setClientConfiguration(configuration).setTopics(TOPIC).build();
    }

    private static ClientConfiguration configuration() {
        ClientConfigurationBuilder builder = ClientConfiguration.newBuilder()
            .setEndpoints(ADDRESS)
            .enableSsl(Boolean.getBoolean("tls.enable"))
            .setRequestTimeout(REQUEST_TIMEOUT);
        String user = System.getProperty("steady.user");
        if (user != null) {
            builder.setCredentialProvider(new StaticSessionCredentialsProvider(user, System.getProperty("steady.password")));
        }
        return builder.build();
    }

    public static void main(String[] args) throws Exception {
        new GrpcLoad().serve();
    }

    @Override
    void subscribe(String group, Consumer<ByteBuffer> listener) throws ClientException {
        sdk.newPushConsumerBuilder()
            .setClientConfiguration(configuration)
            .setConsumerGroup(group)
            .setSubscriptionExpressions(Map.of(TOPIC, FilterExpression.SUB_ALL))
            .setConsumptionThreadCount(2)
            .setMessageListener(message -> {
                listener.accept(message.getBody());
                return ConsumeResult.SUCCESS;
            })
            .build();
    }

    @Override
    void send(String key, byte[] body, Consumer<Throwable> callback) {
        producer.sendAsync(sdk.newMessageBuilder().setTopic(TOPIC).setTag(TAG).setKeys(key).setBody(body).build())
            .whenComplete((receipt, error) -> callback.accept(error));
    }
}
