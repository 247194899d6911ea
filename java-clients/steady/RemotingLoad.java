import java.nio.ByteBuffer;
import java.util.List;
import java.util.function.Consumer;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.RPCHook;

/** The steady load with {@code rocketmq-client}. */
public final class RemotingLoad extends Steady {
    private static final int PULL_MESSAGES = 32;

    private final RPCHook signer = System.getProperty("steady.user") == null
        ? null
        : new AclClientRPCHook(new SessionCredentials(setting("user"), setting("password")));
    private final DefaultMQProducer producer = new DefaultMQProducer("steady", signer);

    public static void main(String[] args) throws Exception {
        RemotingLoad load = new RemotingLoad();
        load.producer.setNamesrvAddr(ADDRESS);
        load.producer.start();
        if (System.getProperty("steady.backlogTopic") != null) {
            startThread(load::readBacklog);
        }
        load.serve();
    }

    @Override
    void subscribe(String group, Consumer<ByteBuffer> listener) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group, signer);
        consumer.setNamesrvAddr(ADDRESS);
        consumer.setConsumeThreadMin(2);
        consumer.subscribe(TOPIC, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(message -> listener.accept(ByteBuffer.wrap(message.getBody())));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
    }

    @Override
    void send(String key, byte[] body, Consumer<Throwable> callback) throws Exception {
        producer.send(new Message(TOPIC, TAG, key, body), new SendCallback() {
            @Override
            public void onSuccess(SendResult result) {
                SendStatus status = result.getSendStatus();
                callback.accept(status == SendStatus.SEND_OK ? null : new IllegalStateException(status.name()));
            }

            @Override
            public void onException(Throwable error) {
                callback.accept(error);
            }
        });
    }

    /** Pulls the queues in turn at a fixed rate. The warm-up repeats the first pulls, so that the rest stays cold. */
    @SuppressWarnings("deprecation")
    private void readBacklog() {
        long interval = SECOND / Long.parseLong(setting("backlogRate"));
        DefaultMQPullConsumer consumer = new DefaultMQPullConsumer("backlog");
        consumer.setNamesrvAddr(ADDRESS);
        try {
            consumer.start();
            List<MessageQueue> queues = List.copyOf(consumer.fetchSubscribeMessageQueues(setting("backlogTopic")));
            long[] offsets = new long[queues.size()];
            long due = System.nanoTime();
            for (int queue = 0;; queue = (queue + 1) % offsets.length) {
                PullResult result = consumer.pull(queues.get(queue), "*", offsets[queue], PULL_MESSAGES);
                int count = (int) (result.getNextBeginOffset() - offsets[queue]);
                due += interval * (count > 0 ? count : PULL_MESSAGES);
                if (isMeasuring) {
                    offsets[queue] += count;
                    backlogMessages.addAndGet(count);
                } else {
                    due = Math.max(due, System.nanoTime());
                }
                sleepUntil(due);
            }
        } catch (Exception e) {
            throw new IllegalStateException("the backlog cannot be read", e);
        }
    }
}
