package compat;

import java.lang.reflect.Field;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** Push consumers in pop mode. The broker must have this mode for the topic and the group of the options. */
final class PopScenarios {
    /** The body of the message that fails once. */
    private static final String FAILING = "fails-0000";
    /** The shortest invisible time that the client takes (ms). */
    private static final long INVISIBLE_MILLIS = 5_000;

    private PopScenarios() {
    }

    static void register() {
        Scenario.part("pop-push", 200, PopScenarios::push);
        Scenario.part("pop-push-orderly", 120, PopScenarios::orderly);
        Scenario.part("pop-retry", 60, PopScenarios::retry);
    }

    /** Returns a consumer whose queues are assigned by the broker. */
    private static DefaultMQPushConsumer consumer(Context context) throws Exception {
        DefaultMQPushConsumer consumer = context.pushConsumer(context.option("group"));
        consumer.subscribe(context.option("topic"), "*");
        // The 4.9 client, with which this is compiled as well, lacks the settings.
        DefaultMQPushConsumer.class.getMethod("setClientRebalance", boolean.class).invoke(consumer, false);
        DefaultMQPushConsumer.class.getMethod("setPopInvisibleTime", long.class).invoke(consumer, INVISIBLE_MILLIS);
        return consumer;
    }

    /** A consumer in pop mode. */
    private static final class Member {
        final DefaultMQPushConsumer consumer;
        final Received received = new Received();

        Member(Context context, AtomicInteger failures) throws Exception {
            consumer = consumer(context);
            consumer.registerMessageListener((MessageListenerConcurrently) (batch, ignored) -> {
                for (MessageExt message : batch) {
                    if (Reader.bodies(List.of(message)).get(0).startsWith(FAILING) && message.getReconsumeTimes() == 0) {
                        failures.incrementAndGet();
                        return ConsumeConcurrentlyStatus.RECONSUME_LATER;
                    }
                }
                received.add(batch);
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
            context.start(consumer);
        }
    }

    /** Members join, leave and die while messages arrive. Each message must arrive, one that fails a second time. */
    private static String push(Context context) throws Exception {
        String topic = context.option("topic");
        DefaultMQProducer producer = context.producer();
        AtomicInteger failures = new AtomicInteger();
        Set<String> sent = new TreeSet<>(Texts.send(producer, topic, "early", 50));
        Member first = new Member(context, failures);
        Check.await(context, "the first messages", 60, () -> first.received.bodies().containsAll(sent), first.received::size);
        Texts.send(producer, topic, "fails", 1);
        Member second = new Member(context, failures);
        Set<String> seen = new TreeSet<>(first.received.bodies());
        for (int round = 0; second.received.size() == 0; round++) {
            Check.that(round < 1800, "the second member gets no message");
            sent.addAll(Texts.send(producer, topic, "both-" + round, 20));
            Thread.sleep(100);
        }
        first.consumer.shutdown();
        int lost = die(context, producer, sent);
        sent.addAll(Texts.send(producer, topic, "late", 50));
        Check.await(context, "all messages", 90, () -> {
            seen.addAll(first.received.bodies());
            seen.addAll(second.received.bodies());
            return seen.containsAll(sent) && seen.stream().anyMatch(body -> body.startsWith(FAILING));
        }, () -> seen.size() + " of " + sent.size());
        Check.equal("failures", 1, failures.get());
        return sent.size() + " messages, " + second.received.size() + " at the second member, " + lost + " at one that died";
    }

    /** A message fails twice, so the invisible time of a retry is changed, and a retry is acknowledged. */
    private static String retry(Context context) throws Exception {
        Texts.send(context.producer(), context.option("topic"), "fails", 1);
        DefaultMQPushConsumer consumer = consumer(context);
        // The delays in seconds. The client has no setting for them, and begins with 10.
        Object client = consumer.getDefaultMQPushConsumerImpl();
        Field delays = client.getClass().getDeclaredField("popDelayLevel");
        delays.setAccessible(true);
        Arrays.fill((int[]) delays.get(client), 1);
        Received received = new Received();
        consumer.registerMessageListener((MessageListenerConcurrently) (batch, ignored) -> {
            if (batch.get(0).getReconsumeTimes() < 2) {
                return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            }
            received.add(batch);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        context.start(consumer);
        Check.await(context, "the second retry", 60, () -> received.size() > 0, received::size);
        return "consumed after two retries";
    }

    /** Starts a member that dies while it works on its first messages. Returns how many it had begun. */
    private static int die(Context context, DefaultMQProducer producer, Set<String> sent) throws Exception {
        DefaultMQPushConsumer consumer = consumer(context);
        CountDownLatch end = new CountDownLatch(1);
        AtomicInteger begun = new AtomicInteger();
        consumer.registerMessageListener((MessageListenerConcurrently) (batch, ignored) -> {
            begun.addAndGet(batch.size());
            try {
                end.await();
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
            return ConsumeConcurrentlyStatus.RECONSUME_LATER;
        });
        context.start(consumer);
        context.closing(end::countDown);
        for (int round = 0; begun.get() == 0; round++) {
            Check.that(round < 1800, "the third member gets no message");
            sent.addAll(Texts.send(producer, context.option("topic"), "dying-" + round, 20));
            Thread.sleep(100);
        }
        // The broker sees what it sees of a killed process: closed connections.
        consumer.getDefaultMQPushConsumerImpl().getmQClientFactory().getMQClientAPIImpl().getRemotingClient().shutdown();
        return begun.get();
    }

    /**
     * Members with a listener for ordered messages join and leave. Java's client does not pop then, whatever the mode of
     * the group is: it locks queues and pulls.
     */
    private static String orderly(Context context) throws Exception {
        DefaultMQProducer producer = context.producer();
        List<MessageQueue> queues = new Reader(context).queues(context.option("topic"));
        List<String> log = Collections.synchronizedList(new ArrayList<>());
        DefaultMQPushConsumer first = ordered(context, "c1 ", log);
        sendStep(producer, queues, 0);
        Check.await(context, "the first messages", 60, () -> OrderScenarios.distinct(log, "c1 ") == queues.size(), log::size);
        ordered(context, "c2 ", log);
        int step = 1;
        for (; OrderScenarios.distinct(log, "c2 ") == 0; step++) {
            Check.that(step < 1800, "the second member gets no message");
            sendStep(producer, queues, step);
            Thread.sleep(100);
        }
        first.shutdown();
        sendStep(producer, queues, step);
        int sent = queues.size() * (step + 1);
        Check.await(context, "all messages", 60, () -> OrderScenarios.distinct(log, "") == sent, () -> OrderScenarios.distinct(log, "") + " of " + sent);
        OrderScenarios.checkLog(log);
        return sent + " messages, " + (log.size() - sent) + " repeated";
    }

    private static DefaultMQPushConsumer ordered(Context context, String name, List<String> log) throws Exception {
        DefaultMQPushConsumer consumer = consumer(context);
        consumer.registerMessageListener((MessageListenerOrderly) (batch, ignored) -> {
            batch.forEach(message -> log.add(name + Reader.text(message)));
            return ConsumeOrderlyStatus.SUCCESS;
        });
        context.start(consumer);
        return consumer;
    }

    /** Sends a message to each queue: {@code queue/step}. */
    private static void sendStep(DefaultMQProducer producer, List<MessageQueue> queues, int step) throws Exception {
        for (MessageQueue queue : queues) {
            Texts.sent(producer.send(Texts.message(queue.getTopic(), queue.getQueueId() + "/" + step), queue));
        }
    }
}
