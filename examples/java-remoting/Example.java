import java.nio.charset.StandardCharsets;
import java.util.concurrent.CountDownLatch;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.RPCHook;

/** Sends a message over the remoting protocol and receives it with a push consumer. */
public class Example {
    private static final String TOPIC = "Greetings";

    public static void main(String[] args) throws Exception {
        String nameServers = System.getenv().getOrDefault("NAMESRV_ADDR", "127.0.0.1:9876");
        String user = System.getenv("ROCKETMQ_ACCESS_KEY");
        String password = System.getenv("ROCKETMQ_SECRET_KEY");
        RPCHook signer = user == null ? null : new AclClientRPCHook(new SessionCredentials(user, password));

        DefaultMQProducer producer = new DefaultMQProducer("remoting-example-producer", signer);
        producer.setNamesrvAddr(nameServers);
        producer.setSendMsgTimeout(30_000);
        SendResult sent;
        try {
            producer.start();
            sent = producer.send(new Message(TOPIC, "Hello from rocketmq-client".getBytes(StandardCharsets.UTF_8)));
            System.out.println("sent: " + sent.getSendStatus());
        } finally {
            producer.shutdown();
        }

        CountDownLatch done = new CountDownLatch(1);
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("remoting-example", signer);
        consumer.setNamesrvAddr(nameServers);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setAwaitTerminationMillisWhenShutdown(5_000);
        consumer.subscribe(TOPIC, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            for (MessageExt message : messages) {
                System.out.println("received: " + new String(message.getBody(), StandardCharsets.UTF_8));
                if (message.getMsgId().equals(sent.getMsgId())) {
                    done.countDown();
                }
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        try {
            consumer.start();
            done.await();
        } finally {
            consumer.shutdown();
        }
    }
}
