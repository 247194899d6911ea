package compat;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/**
 * The applications in the table of ordinary deployments. Each uses the topic in the option {@code topic}, and its verdict is the
 * report of a {@link Tally}.
 */
final class OrdinaryScenarios {
    private static final String RETRIED_TAG = "retried";

    @FunctionalInterface
    private interface Application {
        void run(Context context, String topic, Tally tally) throws Exception;
    }

    private OrdinaryScenarios() {
    }

    static void register() {
        Map.<String, Application>of(
                "each-kind", OrdinaryScenarios::eachKind,
                "transactions", (context, topic, tally) -> transactions(context, topic, tally, LocalTransactionState.COMMIT_MESSAGE),
                "checked-transactions", (context, topic, tally) -> transactions(context, topic, tally, LocalTransactionState.UNKNOW),
                "rare-tag", OrdinaryScenarios::rareTag,
                "own-offsets", OrdinaryScenarios::ownOffsets,
                "new-groups", OrdinaryScenarios::newGroups,
                "own-topic", OrdinaryScenarios::ownTopic,
                "steady", OrdinaryScenarios::steady
        ).forEach((name, application) -> Scenario.part("ordinary-" + name, 120, context -> {
            Tally tally = new Tally();
            application.run(context, context.option("topic"), tally);
            return tally.report();
        }));
    }

    /** A push consumer gets plain, compressed, batched, delayed, scheduled and retried messages. */
    private static void eachKind(Context context, String topic, Tally tally) throws Exception {
        DefaultMQProducer producer = context.producer();
        Message plain = message(topic, "sale", "plain");
        plain.setKeys("order-1");
        plain.putUserProperty("amount", "1000");
        Message binary = message(topic, "sale", "binary");
        binary.putUserProperty("code", "a\0b");
        Message delayed = message(topic, "sale", "delayed");
        delayed.setDelayTimeLevel(1);
        Message scheduled = message(topic, "sale", "scheduled");
        MessageAccessor.putProperty(scheduled, "TIMER_DELAY_SEC", "2");
        Message large = message(topic, "sale", "large".repeat(4000));
        for (Message message : List.of(plain, binary, delayed, scheduled, large, message(topic, RETRIED_TAG, "retried"))) {
            tally.send(() -> producer.send(message), message);
        }
        Message[] batch = {message(topic, "first", "batch-1"), message(topic, "second", "batch-2")};
        tally.send(() -> producer.send(List.of(batch)), batch);
        consume(context, context.pushConsumer(context.group("push")), topic, tally);
    }

    /** The producer's first response is {@code outcome}, and it commits when it is asked. */
    private static void transactions(Context context, String topic, Tally tally, LocalTransactionState outcome) throws Exception {
        TransactionMQProducer producer = context.transactionProducer(context.group("producer"), new TransactionListener() {
            @Override
            public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
                return (LocalTransactionState) argument;
            }

            @Override
            public LocalTransactionState checkLocalTransaction(MessageExt message) {
                return LocalTransactionState.COMMIT_MESSAGE;
            }
        });
        Message message = message(topic, "sale", "committed");
        tally.send(() -> producer.sendMessageInTransaction(message, outcome), message);
        consume(context, context.pushConsumer(context.group("push")), topic, tally);
    }

    /** A lite pull consumer wants few messages, so its committed offset stays far behind its pulls. */
    private static void rareTag(Context context, String topic, Tally tally) throws Exception {
        DefaultMQProducer producer = context.producer();
        send(producer, message(topic, "refund", "first"), tally);
        context.awaitRoute(topic);
        DefaultLitePullConsumer consumer = context.litePullConsumer(context.group("refunds"));
        consumer.subscribe(topic, "refund");
        consumer.start();
        tally.awaitDeliveries(() -> tally.receive(consumer.poll(100)));
        for (int i = 0; i < 100; i++) {
            tally.call(() -> producer.send(message(topic, "sale", "sale")));
        }
        send(producer, message(topic, "refund", "last"), tally);
        tally.awaitDeliveries(() -> tally.receive(consumer.poll(100)));
    }

    /** A pull consumer commits once, and then keeps its offsets in its own memory. */
    private static void ownOffsets(Context context, String topic, Tally tally) throws Exception {
        DefaultMQProducer producer = context.producer();
        Reader reader = new Reader(context);
        Map<MessageQueue, Long> offsets = new HashMap<>();
        for (int round = 0; round < 3; round++) {
            for (int i = 0; i < 20; i++) {
                send(producer, message(topic, "sale", round + "-" + i), tally);
            }
            tally.awaitDeliveries(() -> pull(reader, topic, offsets, tally));
            if (round == 0) {
                for (Map.Entry<MessageQueue, Long> offset : offsets.entrySet()) {
                    reader.consumer().updateConsumeOffset(offset.getKey(), offset.getValue());
                }
                reader.consumer().getOffsetStore().persistAll(offsets.keySet());
            }
        }
    }

    /** Each start of the application takes a new group, which begins at the end of the topic. */
    private static void newGroups(Context context, String topic, Tally tally) throws Exception {
        DefaultMQProducer producer = context.producer();
        tally.call(() -> producer.send(message(topic, "sale", "earlier")));
        for (int start = 0; start < 3; start++) {
            DefaultMQPushConsumer consumer = context.pushConsumer(context.group("anonymous-" + start));
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_LAST_OFFSET);
            consume(context, consumer, topic, tally);
            var assigned = consumer.getDefaultMQPushConsumerImpl().getRebalanceImpl().getProcessQueueTable();
            Check.await(context, "the queues", 20, () -> assigned.keySet().stream().filter(it -> it.getTopic().equals(topic)).count() == 4);
            for (int i = 0; i < 8; i++) {
                send(producer, message(topic, "sale", start + "-" + i), tally);
            }
            tally.awaitDeliveries(() -> { });
            consumer.shutdown();
        }
    }

    /** Each of two starts creates the topic on all masters, and sends to each of its queues. */
    private static void ownTopic(Context context, String topic, Tally tally) throws Exception {
        Reader reader = new Reader(context);
        for (int start = 0; start < 2; start++) {
            DefaultMQProducer producer = context.producer();
            boolean isCreated = tally.call(() -> {
                // The clients before 5.0, with which this is compiled as well, lack the last parameter.
                DefaultMQProducer.class.getMethod("createTopic", String.class, String.class, int.class, Map.class)
                        .invoke(producer, "TBW102", topic, 4, null);
                return null;
            });
            for (MessageQueue queue : isCreated ? reader.queues(topic) : List.<MessageQueue>of()) {
                Message message = message(topic, "sale", start + "-" + queue);
                tally.send(() -> producer.send(message, queue), message);
            }
        }
        Map<MessageQueue, Long> offsets = new HashMap<>();
        tally.awaitDeliveries(() -> pull(reader, topic, offsets, tally));
    }

    /** One thread sends with short pauses. It gives up the messages that are left after several times its usual duration. */
    private static void steady(Context context, String topic, Tally tally) throws Exception {
        DefaultMQProducer producer = context.producer();
        long deadline = System.nanoTime() + Duration.ofSeconds(40).toNanos();
        for (int i = 0; i < 150 && System.nanoTime() < deadline; i++) {
            send(producer, message(topic, "sale", "steady-" + i), tally);
            // The first send also loads the client's classes.
            producer.setSendMsgTimeout(Integer.parseInt(context.option("send-timeout")));
            Thread.sleep(20);
        }
        System.out.println("SENT");
        Reader reader = new Reader(context);
        Map<MessageQueue, Long> offsets = new HashMap<>();
        tally.awaitDeliveries(() -> pull(reader, topic, offsets, tally));
    }

    private static Message message(String topic, String tag, String body) {
        Message message = Texts.message(topic, body);
        message.setTags(tag);
        return message;
    }

    private static void send(DefaultMQProducer producer, Message message, Tally tally) {
        tally.send(() -> producer.send(message), message);
    }

    private static void pull(Reader reader, String topic, Map<MessageQueue, Long> offsets, Tally tally) throws Exception {
        for (MessageQueue queue : reader.queues(topic)) {
            PullResult result = reader.consumer().pull(queue, "*", offsets.getOrDefault(queue, 0L), 32);
            tally.receive(result.getMsgFoundList() == null ? List.of() : result.getMsgFoundList());
            offsets.put(queue, result.getNextBeginOffset());
        }
    }

    /** Starts a push consumer, and waits for the expected messages. A message with {@link #RETRIED_TAG} fails once. */
    private static void consume(Context context, DefaultMQPushConsumer consumer, String topic, Tally tally) throws Exception {
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (batch, result) -> {
            if (RETRIED_TAG.equals(batch.getFirst().getTags()) && batch.getFirst().getReconsumeTimes() == 0) {
                result.setDelayLevelWhenNextConsume(1);
                return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            }
            tally.receive(batch);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        context.start(consumer);
        // The client would look for the queue of its retries only after 20 s.
        tally.awaitDeliveries(() -> consumer.getDefaultMQPushConsumerImpl().getmQClientFactory().rebalanceImmediately());
    }
}
