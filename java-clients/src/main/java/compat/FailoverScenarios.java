package compat;

import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.exception.RemotingException;

/** Clients with default settings, which record what they see while a test restarts brokers. */
final class FailoverScenarios {
    private FailoverScenarios() {
    }

    static void register() {
        Scenario.part("failover-load", 1800, FailoverScenarios::load);
    }

    /**
     * {@code --topic --directory --interval --groups [--poll --timeout --user --password]}: sends until the file {@code stop-sending} exists,
     * and consumes with those of the groups {@code push}, {@code pop} and {@code orderly} until {@code stop} does. Each line of {@code events}
     * is {@code sending|sent|failed|GROUP NUMBER MILLIS}.
     */
    private static String load(Context context) throws Exception {
        Path directory = Path.of(context.option("directory"));
        PrintStream events = new PrintStream(Files.newOutputStream(directory.resolve("events")), true, StandardCharsets.UTF_8);
        context.closing(events::close);
        for (String group : context.option("groups").split(",")) {
            consume(context, group, events);
        }
        DefaultMQProducer producer = new DefaultMQProducer("producer", context.signer());
        configure(context, producer, "producer");
        producer.setSendMsgTimeout(context.number("timeout", producer.getSendMsgTimeout()));
        context.closing(producer::shutdown);
        producer.start();
        int number = 0;
        for (; !Files.exists(directory.resolve("stop-sending")); number++) {
            String body = Integer.toString(number);
            record(events, "sending", body);
            try {
                SendStatus status = producer.send(new Message(context.option("topic"), body.getBytes(StandardCharsets.UTF_8))).getSendStatus();
                record(events, status == SendStatus.SEND_OK ? "sent" : "failed", body);
            } catch (MQClientException | MQBrokerException | RemotingException e) {
                System.out.println("send " + body + " failed: " + e.toString().replace('\n', ' '));
                record(events, "failed", body);
            }
            Thread.sleep(Long.parseLong(context.option("interval")));
        }
        Check.await(context, "the end of the test", 600, () -> Files.exists(directory.resolve("stop")));
        return number + " sends";
    }

    private static void consume(Context context, String group, PrintStream events) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group, context.signer(), new AllocateMessageQueueAveragely());
        configure(context, consumer, group);
        consumer.subscribe(context.option("topic"), "*");
        if (group.equals("pop")) {
            // The 4.9 client, with which this is compiled as well, lacks the setting.
            DefaultMQPushConsumer.class.getMethod("setClientRebalance", boolean.class).invoke(consumer, false);
        }
        if (group.equals("orderly")) {
            consumer.registerMessageListener((MessageListenerOrderly) (batch, ignored) -> {
                record(events, group, batch);
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (batch, ignored) -> {
                record(events, group, batch);
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
        }
        context.closing(consumer::shutdown);
        Startup.run(consumer, consumer::start);
    }

    private static void configure(Context context, ClientConfig client, String name) {
        client.setNamesrvAddr(context.namesrv());
        client.setInstanceName(context.group(name));
        client.setMqClientApiTimeout(context.number("timeout", client.getMqClientApiTimeout()));
        client.setPollNameServerInterval(context.number("poll", client.getPollNameServerInterval()));
    }

    private static void record(PrintStream events, String group, List<MessageExt> batch) {
        Reader.bodies(batch).forEach(body -> record(events, group, body));
    }

    private static void record(PrintStream events, String kind, String number) {
        events.println(kind + " " + number + " " + System.currentTimeMillis());
    }
}
