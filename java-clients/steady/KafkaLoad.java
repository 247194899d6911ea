import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The steady load with Kafka's Java client. */
public final class KafkaLoad extends Steady {
    private final KafkaProducer<String, byte[]> producer =
        new KafkaProducer<>(Map.of("bootstrap.servers", ADDRESS, "acks", "all"), new StringSerializer(), new ByteArraySerializer());

    public static void main(String[] args) throws Exception {
        new KafkaLoad().serve();
    }

    @Override
    void subscribe(String group, Consumer<ByteBuffer> listener) {
        Map<String, Object> settings = Map.of("bootstrap.servers", ADDRESS, "group.id", group, "auto.offset.reset", "earliest");
        KafkaConsumer<String, byte[]> consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(TOPIC));
        startThread(() -> {
            while (true) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> listener.accept(ByteBuffer.wrap(record.value())));
            }
        });
    }

    @Override
    void send(String key, byte[] body, Consumer<Throwable> callback) {
        producer.send(new ProducerRecord<>(TOPIC, key, body), (metadata, error) -> callback.accept(error));
    }
}
