package compat;

import java.io.BufferedReader;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.lang.reflect.Field;
import java.nio.charset.StandardCharsets;
import java.text.SimpleDateFormat;
import java.util.Date;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.Lock;
import java.util.stream.Collectors;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.impl.MQClientManager;
import org.apache.rocketmq.client.impl.factory.MQClientInstance;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/**
 * The remoting clients of one application process in the deployment test. A running client has its default timers.
 * {@code compat-tests/tests/compat/deployment/member.rs} describes the arguments, the commands and the journal.
 */
public final class Member {
    private static final long PROCESSING_MILLIS = 20;
    /** A rebalance ends within this time, and the next periodic heartbeat comes after it. */
    private static final long HEARTBEAT_BLOCK_MILLIS = 15_000;

    private final String name;
    private final String nameServer;
    private final String topic;
    private final OutputStream journal;
    private final Map<String, AutoCloseable> clients = new ConcurrentHashMap<>();
    private final Map<String, Worker> workers = new ConcurrentHashMap<>();
    private volatile TransactionMQProducer transactionalProducer;

    private Member(String[] args) throws IOException {
        name = args[0];
        nameServer = args[1];
        topic = args[2];
        journal = new FileOutputStream(args[3], true);
    }

    public static void main(String[] args) throws Exception {
        Member member = new Member(args);
        member.loadClasses();
        member.record("READY", "-", "-");
        ExecutorService threads = Executors.newCachedThreadPool();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null;) {
            String[] words = line.split("\t");
            if (words[0].matches("listener|suspend|resume")) {
                // A later command must not overtake these.
                member.execute(words);
            } else {
                threads.execute(() -> member.execute(words));
            }
        }
        Runtime.getRuntime().halt(0);
    }

    /** Looks up a route, so that the startup of the JVM does not count as a pause. */
    private void loadClasses() throws MQClientException, InterruptedException {
        DefaultMQProducer producer = new DefaultMQProducer("warm-up");
        producer.setNamesrvAddr(nameServer);
        producer.setMqClientApiTimeout(Startup.TIMEOUT_MILLIS);
        producer.start();
        while (true) {
            try {
                producer.fetchPublishMessageQueues(topic);
                break;
            } catch (MQClientException e) {
                // The client waits only three seconds for another of its threads to connect.
                e.printStackTrace();
                Thread.sleep(100);
            }
        }
        producer.shutdown();
    }

    private void execute(String[] words) {
        try {
            switch (words[0]) {
                case "start":
                    record("STARTING", words[1], "-");
                    clients.put(words[1], words[2].equals("JavaLitePull") ? startLitePull(words) : startPush(words));
                    record("STARTED", words[1], "-");
                    break;
                case "worker":
                    Worker worker = new Worker(nameServer, words, (word, text) -> record(word, words[1], text));
                    workers.put(words[1], worker);
                    worker.start();
                    clients.put(words[1], worker);
                    record("STARTED", words[1], "-");
                    break;
                case "listener":
                    workers.get(words[1]).listen(words[2]);
                    break;
                case "suspend":
                    workers.get(words[1]).consumer.suspend();
                    break;
                case "resume":
                    workers.get(words[1]).consumer.resume();
                    break;
                case "producer":
                    clients.put(words[1], startProducer(words[1], words[2]));
                    record("STARTED", words[1], "-");
                    break;
                case "transaction":
                    sendHalfMessage(words[1], words[2]);
                    record("PREPARED", words[2], "-");
                    break;
                case "hang":
                    workers.values().forEach(each -> each.listen("hang"));
                    record("HANGING", "-", "-");
                    break;
                case "stop":
                    clients.remove(words[1]).close();
                    record("STOPPED", words[1], "-");
                    break;
                case "exit":
                    for (Map.Entry<String, AutoCloseable> client : clients.entrySet()) {
                        client.getValue().close();
                        record("STOPPED", client.getKey(), "-");
                    }
                    System.exit(0);
                    break;
                default:
                    throw new IllegalArgumentException("unknown command " + words[0]);
            }
        } catch (Exception e) {
            e.printStackTrace();
            record("FAILED", "-", e.toString().replaceAll("\\s", " "));
        }
    }

    private AutoCloseable startPush(String[] words) throws MQClientException {
        String group = words[1];
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(nameServer);
        consumer.setInstanceName(name + "-" + group);
        consumer.setConsumeFromWhere(position(words[3]));
        consumer.setConsumeTimestamp(timestamp(words[3]));
        consumer.setAllocateMessageQueueStrategy(words[2].equals("JavaPushWithoutHeartbeat")
            ? new HeartbeatBlocker(consumer) : new Allocation(words[6]));
        consumer.setConsumeThreadMin(4);
        consumer.subscribe(topic, words[4].equals("SQL92") ? MessageSelector.bySql(words[5]) : MessageSelector.byTag(words[5]));
        if (words[2].equals("JavaOrderly")) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                process(group, messages);
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                process(group, messages);
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
        }
        Startup.run(consumer, consumer::start);
        return consumer::shutdown;
    }

    @SuppressWarnings("deprecation")
    private AutoCloseable startLitePull(String[] words) throws MQClientException {
        String group = words[1];
        DefaultLitePullConsumer consumer = new DefaultLitePullConsumer(group);
        consumer.setNamesrvAddr(nameServer);
        consumer.setInstanceName(name + "-" + group);
        consumer.setConsumeFromWhere(position(words[3]));
        consumer.setConsumeTimestamp(timestamp(words[3]));
        consumer.setAllocateMessageQueueStrategy(new Allocation(words[6]));
        consumer.subscribe(topic, words[5]);
        Startup.run(consumer, consumer::start);
        AtomicBoolean isRunning = new AtomicBoolean(true);
        // A poll commits the messages of earlier polls, so one thread must both poll and process.
        Thread poller = new Thread(() -> {
            while (isRunning.get()) {
                process(group, consumer.poll(200));
            }
        });
        poller.start();
        return () -> {
            isRunning.set(false);
            poller.join();
            consumer.commitSync();
            consumer.shutdown();
        };
    }

    private AutoCloseable startProducer(String group, String transactionTopic) throws MQClientException {
        TransactionMQProducer producer = new TransactionMQProducer(group);
        producer.setNamesrvAddr(nameServer);
        producer.setInstanceName(name + "-" + group);
        producer.setTransactionListener(new TransactionListener() {
            @Override
            public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
                return LocalTransactionState.UNKNOW;
            }

            @Override
            public LocalTransactionState checkLocalTransaction(MessageExt message) {
                boolean isOwn = new String(message.getBody(), StandardCharsets.UTF_8).startsWith(name);
                return isOwn ? LocalTransactionState.UNKNOW : LocalTransactionState.COMMIT_MESSAGE;
            }
        });
        Startup.run(producer, () -> {
            producer.start();
            // A producer joins its group only at the brokers whose routes it knows.
            MQClientInstance instance = MQClientManager.getInstance().getOrCreateMQClientInstance(producer);
            instance.updateTopicRouteInfoFromNameServer(transactionTopic);
            instance.sendHeartbeatToAllBrokerWithLock();
        });
        transactionalProducer = producer;
        return producer::shutdown;
    }

    private void sendHalfMessage(String transactionTopic, String body) throws InterruptedException {
        while (true) {
            try {
                transactionalProducer.sendMessageInTransaction(new Message(transactionTopic, body.getBytes(StandardCharsets.UTF_8)), null);
                return;
            } catch (MQClientException e) {
                // A send times out on a busy machine.
                e.printStackTrace();
                Thread.sleep(100);
            }
        }
    }

    private static ConsumeFromWhere position(String start) {
        switch (start) {
            case "first":
                return ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET;
            case "last":
                return ConsumeFromWhere.CONSUME_FROM_LAST_OFFSET;
            default:
                return ConsumeFromWhere.CONSUME_FROM_TIMESTAMP;
        }
    }

    private static String timestamp(String start) {
        long millis = position(start) == ConsumeFromWhere.CONSUME_FROM_TIMESTAMP ? Long.parseLong(start) : 0;
        return new SimpleDateFormat("yyyyMMddHHmmss").format(new Date(millis));
    }

    private void process(String group, List<MessageExt> messages) {
        for (MessageExt message : messages) {
            try {
                Thread.sleep(PROCESSING_MILLIS);
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
            record("CONSUMED", group, new String(message.getBody(), StandardCharsets.UTF_8));
        }
    }

    private void record(String word, String group, String text) {
        String line = System.currentTimeMillis() + " " + name + " " + word + " " + group + " " + text + "\n";
        try {
            journal.write(line.getBytes(StandardCharsets.UTF_8));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /** The default allocation. During the first one, another thread takes the lock that each heartbeat needs. */
    private static final class HeartbeatBlocker extends AllocateMessageQueueAveragely {
        private final DefaultMQPushConsumer consumer;
        private final AtomicBoolean hasBlocked = new AtomicBoolean();

        HeartbeatBlocker(DefaultMQPushConsumer consumer) {
            this.consumer = consumer;
        }

        @Override
        public List<MessageQueue> allocate(String group, String member, List<MessageQueue> queues, List<String> members) {
            if (!hasBlocked.getAndSet(true)) {
                try {
                    blockHeartbeats();
                } catch (ReflectiveOperationException | InterruptedException e) {
                    // The client would only log an exception, and the test would not notice it.
                    e.printStackTrace();
                    Runtime.getRuntime().halt(1);
                }
            }
            return super.allocate(group, member, queues, members);
        }

        private void blockHeartbeats() throws ReflectiveOperationException, InterruptedException {
            Field field = MQClientInstance.class.getDeclaredField("lockHeartbeat");
            field.setAccessible(true);
            Lock lock = (Lock) field.get(MQClientManager.getInstance().getOrCreateMQClientInstance(consumer));
            CountDownLatch locked = new CountDownLatch(1);
            new Thread(() -> {
                lock.lock();
                locked.countDown();
                try {
                    Thread.sleep(HEARTBEAT_BLOCK_MILLIS);
                } catch (InterruptedException e) {
                    Thread.currentThread().interrupt();
                } finally {
                    lock.unlock();
                }
            }).start();
            locked.await();
        }
    }

    /** The default allocation, except that it can keep to one broker until a second member has joined. */
    private static final class Allocation extends AllocateMessageQueueAveragely {
        private volatile String onlyBroker;

        Allocation(String onlyBroker) {
            this.onlyBroker = onlyBroker;
        }

        @Override
        public List<MessageQueue> allocate(String group, String member, List<MessageQueue> queues, List<String> members) {
            if (members.size() > 1) {
                onlyBroker = "*";
            }
            String broker = onlyBroker;
            return super.allocate(group, member, queues, members).stream()
                .filter(queue -> broker.equals("*") || queue.getBrokerName().equals(broker)).collect(Collectors.toList());
        }
    }
}
