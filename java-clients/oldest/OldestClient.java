import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Sends and consumes with the client 4.2.0, which lacks classes that the scenarios need. The argument is the name
 * server. The topics "plain" and "ordered" must exist, the latter with one queue.
 */
public final class OldestClient {
    private static final int TIMEOUT_MILLIS = 30_000;
    private static final long WAIT_NANOS = 120_000_000_000L;
    /** The client compresses a body of more than 4 KiB. */
    private static final String LARGE = "large".repeat(2000);

    private static String namesrv;

    public static void main(String[] arguments) {
        namesrv = arguments[0];
        try {
            DefaultMQProducer producer = new DefaultMQProducer("oldest");
            producer.setNamesrvAddr(namesrv);
            producer.setSendMsgTimeout(TIMEOUT_MILLIS);
            producer.start();
            sendsAndRetries(producer);
            orderAndPull(producer);
            System.out.println("PASS");
            System.exit(0);
        } catch (Exception | AssertionError failure) {
            failure.printStackTrace();
            System.exit(1);
        }
    }

    private static void sendsAndRetries(DefaultMQProducer producer) throws Exception {
        producer.send(message("plain", "unwanted", "filtered"));
        SendResult sent = producer.send(message("plain", "wanted", "sync"));
        CompletableFuture<SendResult> result = new CompletableFuture<>();
        producer.send(message("plain", "wanted", "async"), new SendCallback() {
            @Override
            public void onSuccess(SendResult success) {
                result.complete(success);
            }

            @Override
            public void onException(Throwable failure) {
                result.completeExceptionally(failure);
            }
        });
        result.get();
        producer.sendOneway(message("plain", "wanted", "one-way"));
        producer.send(List.of(message("plain", "wanted", "batch 1"), message("plain", "wanted", "batch 2")));
        producer.send(new Message("plain", "wanted", LARGE.getBytes(StandardCharsets.UTF_8)));
        Message delayed = message("plain", "wanted", "delayed");
        delayed.setDelayTimeLevel(1);
        producer.send(delayed);
        producer.send(message("plain", "wanted", "retried"));

        Set<String> received = ConcurrentHashMap.newKeySet();
        DefaultMQPushConsumer consumer = consumer("concurrent", "plain", "wanted");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            String body = body(messages.get(0));
            if (body.equals("retried") && messages.get(0).getReconsumeTimes() == 0) {
                context.setDelayLevelWhenNextConsume(1);
                return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            }
            received.add(body);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        Set<String> expected = Set.of("sync", "async", "one-way", "batch 1", "batch 2", LARGE, "delayed", "retried");
        await("every message with the tag", () -> received.containsAll(expected));
        same(expected, received);
        same("sync", body(producer.viewMessage(sent.getOffsetMsgId())));
        same("sync", body(producer.queryMessage("plain", "sync", 1, 0, Long.MAX_VALUE).getMessageList().get(0)));
    }

    private static void orderAndPull(DefaultMQProducer producer) throws Exception {
        List<String> expected = List.of("1", "2", "3", "4", "5");
        SendResult last = null;
        for (String body : expected) {
            last = producer.send(message("ordered", "any", body));
        }
        List<String> received = new CopyOnWriteArrayList<>();
        DefaultMQPushConsumer consumer = consumer("orderly", "ordered", "*");
        consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            messages.forEach(message -> received.add(body(message)));
            return ConsumeOrderlyStatus.SUCCESS;
        });
        consumer.start();
        await("the ordered messages", () -> received.size() >= expected.size());
        same(expected, received);

        DefaultMQPullConsumer puller = new DefaultMQPullConsumer("puller");
        puller.setNamesrvAddr(namesrv);
        puller.start();
        same("5", body(puller.pull(last.getMessageQueue(), "*", last.getQueueOffset(), 32).getMsgFoundList().get(0)));
    }

    private static DefaultMQPushConsumer consumer(String group, String topic, String tags) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(namesrv);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, tags);
        return consumer;
    }

    /** The body is also the key. */
    private static Message message(String topic, String tag, String body) {
        return new Message(topic, tag, body, body.getBytes(StandardCharsets.UTF_8));
    }

    private static String body(MessageExt message) {
        return new String(message.getBody(), StandardCharsets.UTF_8);
    }

    private static void same(Object expected, Object found) {
        if (!expected.equals(found)) {
            throw new AssertionError("expected " + expected + ", found " + found);
        }
    }

    private static void await(String what, Callable<Boolean> condition) throws Exception {
        long start = System.nanoTime();
        while (!condition.call()) {
            if (System.nanoTime() - start > WAIT_NANOS) {
                throw new AssertionError("timeout: " + what);
            }
            Thread.sleep(20);
        }
    }
}
