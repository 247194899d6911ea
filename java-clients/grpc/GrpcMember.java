import java.io.BufferedReader;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.PushConsumer;
import org.apache.rocketmq.client.apis.message.MessageView;

/**
 * The gRPC push consumer of one application process in the deployment test.
 * {@code compat-tests/tests/compat/deployment/member.rs} describes the arguments, the commands and the journal.
 */
public final class GrpcMember {
    private static final ClientServiceProvider SDK = ClientServiceProvider.loadService();
    private static final long PROCESSING_MILLIS = 20;
    /** A cold JVM on a busy machine exceeds the default of three seconds, which would fail its start. */
    private static final Duration REQUEST_TIMEOUT = Duration.ofSeconds(15);

    private final String name;
    private final ClientConfiguration configuration;
    private final String topic;
    private final OutputStream journal;

    private GrpcMember(String[] args) throws IOException {
        name = args[0];
        configuration = ClientConfiguration.newBuilder().setEndpoints(args[1]).enableSsl(false).setRequestTimeout(REQUEST_TIMEOUT).build();
        topic = args[2];
        journal = new FileOutputStream(args[3], true);
    }

    public static void main(String[] args) throws IOException {
        GrpcMember member = new GrpcMember(args);
        try {
            member.run();
        } catch (ClientException | RuntimeException e) {
            e.printStackTrace();
            member.record("FAILED", "-", e.toString().replaceAll("\\s", " "));
        }
        Runtime.getRuntime().halt(0);
    }

    /** The only commands are one {@code start} and then {@code exit}. */
    private void run() throws ClientException, IOException {
        loadClasses();
        record("READY", "-", "-");
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        String[] words = input.readLine().split("\t");
        String group = words[1];
        record("STARTING", group, "-");
        PushConsumer consumer = SDK.newPushConsumerBuilder().setClientConfiguration(configuration).setConsumerGroup(group)
            .setSubscriptionExpressions(Map.of(topic, new FilterExpression(words[5]))).setConsumptionThreadCount(4)
            .setMessageListener(message -> process(group, message)).build();
        record("STARTED", group, "-");
        if (input.readLine() != null) {
            consumer.close();
            record("STOPPED", group, "-");
        }
    }

    /** Starts a producer, so that the startup of the JVM does not count as a pause. */
    private void loadClasses() throws IOException {
        try {
            SDK.newProducerBuilder().setClientConfiguration(configuration).setTopics(topic).build().close();
        } catch (ClientException | IllegalStateException e) {
            // The classes are loaded after a timeout too.
            e.printStackTrace();
        }
    }

    private ConsumeResult process(String group, MessageView message) {
        try {
            Thread.sleep(PROCESSING_MILLIS);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
        record("CONSUMED", group, StandardCharsets.UTF_8.decode(message.getBody()).toString());
        return ConsumeResult.SUCCESS;
    }

    private void record(String word, String group, String text) {
        String line = System.currentTimeMillis() + " " + name + " " + word + " " + group + " " + text + "\n";
        try {
            journal.write(line.getBytes(StandardCharsets.UTF_8));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
