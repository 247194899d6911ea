package compat;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.Collection;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** Counts what the servers accept from an application and deliver to it. It judges nothing. */
final class Tally {
    private static final Duration DELIVERY_TIMEOUT = Duration.ofSeconds(120);
    /** The values of these properties differ from run to run. */
    private static final Set<String> VARYING = Set.of("CONSUME_START_TIME", "MAX_OFFSET", "MIN_OFFSET", "ORIGIN_MESSAGE_ID",
            "PGROUP", "REAL_QID", "REAL_TOPIC", "TIMER_DEQUEUE_MS", "TIMER_ENQUEUE_MS", "TIMER_OUT_MS", "UNIQ_KEY",
            "__transactionId__");

    private final AtomicInteger accepted = new AtomicInteger();
    private final Set<String> expected = ConcurrentHashMap.newKeySet();
    private final Set<String> delivered = ConcurrentHashMap.newKeySet();
    private final Set<String> properties = new ConcurrentSkipListSet<>();

    /** Makes a call that sends messages or creates a topic, and returns whether it has succeeded. */
    boolean call(Callable<SendResult> request) {
        try {
            SendResult result = request.call();
            if (result == null || result.getSendStatus() == SendStatus.SEND_OK) {
                accepted.incrementAndGet();
                return true;
            }
            System.out.println("REJECTED " + result);
        } catch (Exception e) {
            System.out.println("REJECTED " + e + ", because of " + e.getCause());
        }
        return false;
    }

    /** Makes a call that sends these messages, and expects their delivery if it succeeds. */
    void send(Callable<SendResult> request, Message... messages) {
        if (call(request)) {
            for (Message message : messages) {
                expected.add(new String(message.getBody(), UTF_8));
            }
        }
    }

    void receive(Collection<MessageExt> messages) {
        for (MessageExt message : messages) {
            Set<String> pairs = new TreeSet<>();
            for (Map.Entry<String, String> pair : message.getProperties().entrySet()) {
                pairs.add(VARYING.contains(pair.getKey()) ? pair.getKey() : pair.getKey() + "=" + pair.getValue());
            }
            if (message.getPreparedTransactionOffset() != 0 && !message.getProperties().containsKey("PGROUP")) {
                pairs.add("preparedTransactionOffset");
            }
            properties.add(String.join(",", pairs));
            delivered.add(new String(message.getBody(), UTF_8));
        }
    }

    /** Repeats an action until the expected messages have arrived, or until it is clear that some will not. */
    void awaitDeliveries(Check.Action poll) throws Exception {
        long deadline = System.nanoTime() + DELIVERY_TIMEOUT.toNanos();
        while (!delivered.containsAll(expected) && System.nanoTime() < deadline) {
            poll.run();
            Thread.sleep(200);
        }
    }

    /** Returns the successful calls, the expected messages that have arrived, and each set of properties, as words. */
    String report() {
        long arrived = expected.stream().filter(delivered::contains).count();
        return accepted + " " + arrived + properties.stream().map(set -> " " + set).collect(Collectors.joining());
    }
}
