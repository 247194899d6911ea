import java.io.BufferedOutputStream;
import java.io.DataOutputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Objects;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicIntegerArray;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;

/**
 * Sends at a fixed rate, and records each latency from the time at which the send was due. A subclass supplies the client.
 * {@code compat-tests/src/bin/rmq-bench/steady/client.rs} has the protocol.
 */
abstract class Steady {
    static final String ADDRESS = setting("address");
    static final String TOPIC = setting("topic");
    static final String TAG = "created";
    static final long SECOND = 1_000_000_000L;

    private static final String[] GROUPS = setting("groups").split(",");
    private static final long TIMEOUT = Long.parseLong(setting("timeoutSeconds")) * SECOND;
    /** A producer that is this late at the end of a phase gives up the remaining sends. */
    private static final long MAX_OVERRUN = 2 * SECOND;
    private static final int MAX_IN_FLIGHT = 8192;

    /** The messages that the current phase has read from a backlog. */
    final AtomicInteger backlogMessages = new AtomicInteger();
    volatile boolean isMeasuring;

    private final Random random = new Random(1);
    private final byte[] payload = new byte[Integer.parseInt(setting("bodyBytes"))];
    private volatile Phase phase;

    /** Starts a consumer, which passes each body to {@code listener}. */
    abstract void subscribe(String group, Consumer<ByteBuffer> listener) throws Exception;

    /** Sends asynchronously. The callback gets null after an acknowledgement, and otherwise the error. */
    abstract void send(String key, byte[] body, Consumer<Throwable> callback) throws Exception;

    Steady() {
        // The threads of a client would keep a failed program alive.
        Thread.currentThread().setUncaughtExceptionHandler(Steady::fail);
    }

    /** Runs a phase for each line of the standard input, and exits at its end. */
    final void serve() throws Exception {
        random.nextBytes(payload);
        for (int i = 0; i < GROUPS.length; i++) {
            int group = i;
            subscribe(GROUPS[i], body -> phase.recordDelivery(group, body));
        }
        Scanner input = new Scanner(System.in);
        for (int id = 0; input.hasNext(); id++) {
            phase = new Phase(id, input.nextInt(), input.nextInt());
            backlogMessages.set(0);
            isMeasuring = input.next().equals("Measurement");
            phase.produce();
            isMeasuring = false;
            System.out.println("SENT " + backlogMessages);
            phase.drain();
            phase.save();
            System.out.println("SAVED");
        }
        Runtime.getRuntime().halt(0);
    }

    static String setting(String name) {
        return Objects.requireNonNull(System.getProperty("steady." + name), name);
    }

    static void sleepUntil(long nanoTime) {
        for (long left; (left = nanoTime - System.nanoTime()) > 0;) {
            LockSupport.parkNanos(left);
        }
    }

    /** Starts a thread whose failure ends the program. */
    static void startThread(Runnable work) {
        Thread thread = new Thread(work);
        thread.setUncaughtExceptionHandler(Steady::fail);
        thread.start();
    }

    private static void fail(Thread thread, Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    private final class Phase {
        private final int id;
        private final int rate;
        private final int count;
        private final AtomicIntegerArray micros;
        private final long start;
        private final Semaphore window = new Semaphore(MAX_IN_FLIGHT);
        private final AtomicInteger pendingDeliveries = new AtomicInteger();
        private final AtomicInteger errors = new AtomicInteger();

        Phase(int id, int rate, int seconds) {
            this.id = id;
            this.rate = rate;
            count = Math.multiplyExact(rate, seconds);
            micros = new AtomicIntegerArray(Math.multiplyExact(count, 1 + GROUPS.length));
            start = System.nanoTime();
        }

        void produce() throws Exception {
            for (int i = 0; i < count; i++) {
                int index = i;
                sleepUntil(due(index));
                long left = due(count) + MAX_OVERRUN - System.nanoTime();
                if (left < 0 || !window.tryAcquire(left, TimeUnit.NANOSECONDS)) {
                    return;
                }
                byte[] body = ByteBuffer.wrap(payload.clone()).putInt(id).putInt(index).array();
                send("order-" + random.nextLong(), body, error -> recordResponse(index, error));
            }
        }

        void recordResponse(int index, Throwable error) {
            if (error == null) {
                micros.set(index, latency(index));
                pendingDeliveries.addAndGet(GROUPS.length);
            } else if (errors.getAndIncrement() == 0) {
                System.err.println("a send of phase " + id + " failed: " + error);
            }
            window.release();
        }

        /** Ignores repeats, and the messages of earlier phases. */
        void recordDelivery(int group, ByteBuffer body) {
            int phaseId = body.getInt();
            int index = body.getInt();
            if (phaseId == id && micros.compareAndSet((1 + group) * count + index, 0, latency(index))) {
                pendingDeliveries.decrementAndGet();
            }
        }

        void drain() throws InterruptedException {
            while ((window.availablePermits() < MAX_IN_FLIGHT || pendingDeliveries.get() > 0)
                && System.nanoTime() - due(count) < TIMEOUT) {
                Thread.sleep(1);
            }
        }

        void save() throws IOException {
            try (DataOutputStream out = new DataOutputStream(new BufferedOutputStream(new FileOutputStream(setting("output"))))) {
                for (int i = 0; i < micros.length(); i++) {
                    out.writeInt(micros.get(i));
                }
            }
        }

        private long due(int index) {
            return start + index * SECOND / rate;
        }

        private int latency(int index) {
            return (int) Math.min(Integer.MAX_VALUE, 1 + (System.nanoTime() - due(index)) / 1000);
        }
    }
}
