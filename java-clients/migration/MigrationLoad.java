import java.io.IOException;
import java.io.PrintStream;
import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.RPCHook;

/**
 * A mixed load that compiles with every client from 4.4 to 5.5. Its arguments are NAMESRV USER PASSWORD FLOW...
 *
 * <p>Each flow has a topic, a consumer group and a file of events with its name. An event is a line {@code KIND NUMBER
 * MILLIS}. The producers stop when the file {@code stop-sending} exists in the working directory.
 */
public final class MigrationLoad implements TransactionListener {
    private static final long SEND_INTERVAL_MILLIS = 200;
    /** The names of topics and groups begin with this text, so that several loads can share a cluster. */
    private static final String PREFIX = System.getProperty("prefix", "");

    private final String flow;
    private final PrintStream events;
    /** Counts the requested retries of each message that have not arrived yet. */
    private final Map<Long, Integer> rejections = new ConcurrentHashMap<>();
    private final Set<String> positions = ConcurrentHashMap.newKeySet();
    private final Map<Long, Long> storeTimes = new ConcurrentHashMap<>();
    private long highest = -1;

    private MigrationLoad(String flow) throws IOException {
        this.flow = flow;
        this.events = new PrintStream(Files.newOutputStream(Path.of(flow)), true);
    }

    public static void main(String[] arguments) throws Exception {
        RPCHook signer = new AclClientRPCHook(new SessionCredentials(arguments[1], arguments[2]));
        for (int at = 3; at < arguments.length; at++) {
            MigrationLoad load = new MigrationLoad(arguments[at]);
            load.startConsumer(arguments[0], signer);
            load.startProducer(arguments[0], signer);
        }
    }

    private static void configure(ClientConfig client, String nameServer) throws ReflectiveOperationException {
        client.setNamesrvAddr(nameServer);
        client.setInstanceName(PREFIX + "load");
        client.setPollNameServerInterval(1000);
        client.setHeartbeatBrokerInterval(1000);
        // A cold JVM on a busy machine can need over 3 s for its first request. The oldest clients lack this method.
        for (Method method : ClientConfig.class.getMethods()) {
            if (method.getName().equals("setMqClientApiTimeout")) {
                method.invoke(client, 20_000);
            }
        }
    }

    private void startProducer(String nameServer, RPCHook signer) throws Exception {
        TransactionMQProducer producer = new TransactionMQProducer(PREFIX + flow, signer);
        configure(producer, nameServer);
        // A retry of the client could store a message twice, which the test must not blame on a broker.
        producer.setRetryTimesWhenSendFailed(0);
        producer.setTransactionListener(this);
        producer.start();
        new Thread(() -> {
            for (long number = 0; !Files.exists(Path.of("stop-sending")); number++) {
                record("sending", number);
                try {
                    Thread.sleep(SEND_INTERVAL_MILLIS);
                    record(send(producer, number).getSendStatus() == SendStatus.SEND_OK ? "sent" : "failed", number);
                } catch (Exception error) {
                    record("failed", number);
                    System.out.println(flow + ": " + error.toString().lines().findFirst().orElse(""));
                }
            }
        }).start();
    }

    private SendResult send(TransactionMQProducer producer, long number) throws Exception {
        byte[] body = Long.toString(number).getBytes(StandardCharsets.UTF_8);
        Message message = new Message(PREFIX + flow, "tag", "k" + number, body);
        switch (flow) {
            case "ordered":
                return producer.send(message, (queues, unused, argument) -> queues.get(0), null);
            case "transactional":
                return producer.sendMessageInTransaction(message, null);
            case "delayed":
                message.setDelayTimeLevel(2);
                return producer.send(message);
            case "scheduled":
                message.getProperties().put("TIMER_DELAY_SEC", "5");
                return producer.send(message);
            default:
                return producer.send(message);
        }
    }

    @Override
    public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
        return number(message) % 4 == 0 ? LocalTransactionState.UNKNOW : LocalTransactionState.COMMIT_MESSAGE;
    }

    @Override
    public LocalTransactionState checkLocalTransaction(MessageExt message) {
        return LocalTransactionState.COMMIT_MESSAGE;
    }

    private void startConsumer(String nameServer, RPCHook signer) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(PREFIX + flow, signer, new AllocateMessageQueueAveragely());
        configure(consumer, nameServer);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setConsumeThreadMin(2);
        consumer.subscribe(PREFIX + flow, "tag");
        if (flow.equals("popped")) {
            // The clients of RocketMQ 4 lack these methods.
            consumer.getClass().getMethod("setClientRebalance", boolean.class).invoke(consumer, false);
            consumer.getClass().getMethod("setPopInvisibleTime", long.class).invoke(consumer, 10_000L);
        }
        if (flow.equals("ordered")) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                received(messages.get(0));
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                MessageExt message = messages.get(0);
                boolean isRetried = flow.equals("retried") && message.getReconsumeTimes() == 0;
                if (isRetried) {
                    rejections.merge(number(message), 1, Integer::sum);
                } else {
                    received(message);
                }
                boolean isDead = flow.equals("retried") && !isRetried && number(message) % 10 == 0;
                context.setDelayLevelWhenNextConsume(isDead ? -1 : 2);
                return isRetried || isDead
                        ? ConsumeConcurrentlyStatus.RECONSUME_LATER
                        : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
        }
        consumer.start();
    }

    /** A second {@code received} means that a broker has stored the message twice. */
    private synchronized void received(MessageExt message) {
        long number = number(message);
        if (!positions.add(number + " " + message.getQueueId() + " " + message.getQueueOffset())) {
            record("redelivered", number);
            return;
        }
        if (flow.equals("ordered") && number < highest) {
            record("reordered", number);
        }
        Long firstStoreTime = storeTimes.putIfAbsent(number, message.getStoreTimestamp());
        boolean isRequested = rejections.merge(number, -1, Integer::sum) >= 0;
        if (firstStoreTime != null && isRequested) {
            // The consumer has received the original twice, and has asked for a retry each time.
            record("redelivered", number);
            return;
        }
        if (firstStoreTime != null) {
            events.println("first-copy " + number + " " + firstStoreTime);
            events.println("later-copy " + number + " " + message.getStoreTimestamp());
        }
        highest = Math.max(highest, number);
        record("received", number);
    }

    private static long number(Message message) {
        return Long.parseLong(new String(message.getBody(), StandardCharsets.UTF_8));
    }

    private void record(String kind, long number) {
        events.println(kind + " " + number + " " + System.currentTimeMillis());
    }
}
