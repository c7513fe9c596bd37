import java.nio.ByteBuffer;
import java.util.Collections;
import java.util.List;
import java.util.Queue;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * The client of bench.py; the arguments are a subclass and the server's address. Reads lines "PHASE
 * MILLISECONDS" and prints a JSON array for each: the number of messages, or latencies in ms.
 */
public abstract class Load {
    static final int BATCH = 32;
    private static final int BODY_BYTES = 1024;
    private static final int SENDERS = 32;
    private static final int RECEIVERS = 4;
    private static final long INTERVAL_NS = 5_000_000;

    private final ExecutorService threads = Executors.newCachedThreadPool();
    private final AtomicInteger backlog = new AtomicInteger();
    private final Queue<Long> deliveries = new ConcurrentLinkedQueue<>();
    private final Semaphore delivered = new Semaphore(0);

    /** Begins to send a message. */
    abstract CompletableFuture<?> send(String topic, byte[] body) throws Exception;

    /** Receives and acknowledges messages of the topic "throughput", and returns their number. */
    abstract int consume() throws Exception;

    /** Must be called by a push consumer for each message of the topic "latency". */
    final void receive(ByteBuffer body) {
        deliveries.add(System.nanoTime() - body.getLong());
        delivered.release();
    }

    public static void main(String[] arguments) {
        try {
            var constructor = Class.forName(arguments[0]).getDeclaredConstructor(String.class);
            Load load = (Load) constructor.newInstance(arguments[1]);
            System.out.println("ready");
            for (Scanner input = new Scanner(System.in); input.hasNext();) {
                System.out.println(load.run(input.next(), input.nextLong() * 1_000_000));
            }
            Runtime.getRuntime().halt(0);
        } catch (Exception failure) {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    private List<?> run(String phase, long nanoseconds) throws Exception {
        long end = System.nanoTime() + nanoseconds;
        switch (phase) {
            case "send":
                int sent = sum(SENDERS, () -> sendUntil("throughput", end));
                backlog.addAndGet(sent);
                return List.of(sent);
            case "consume":
                return List.of(sum(RECEIVERS, () -> consumeUntil(end)));
            case "both":
                return List.of(awaitDeliveries(sum(SENDERS, () -> sendUntil("latency", end))));
            default:
                return latencies(end);
        }
    }

    private int sum(int copies, Callable<Integer> task) throws Exception {
        int sum = 0;
        for (var result : threads.invokeAll(Collections.nCopies(copies, task))) {
            sum += result.get();
        }
        return sum;
    }

    private int sendUntil(String topic, long end) throws Exception {
        int count = 0;
        for (; System.nanoTime() < end; count++) {
            timedSend(topic).get();
        }
        return count;
    }

    /** Stops before the topic is empty, so that no time is spent in a long poll. */
    private int consumeUntil(long end) throws Exception {
        int count = 0;
        while (System.nanoTime() < end && backlog.get() > RECEIVERS * BATCH) {
            int received = consume();
            backlog.addAndGet(-received);
            count += received;
        }
        return count;
    }

    private int awaitDeliveries(int count) throws InterruptedException {
        if (!delivered.tryAcquire(count, 2, TimeUnit.MINUTES)) {
            throw new IllegalStateException(delivered.availablePermits() + " of " + count);
        }
        return count;
    }

    /** Sends at a fixed rate without waiting for responses, so that pauses count in full. */
    private List<?> latencies(long end) throws Exception {
        Queue<CompletableFuture<Long>> sends = new ConcurrentLinkedQueue<>();
        deliveries.clear();
        for (long next = System.nanoTime(); next < end; next += INTERVAL_NS) {
            TimeUnit.NANOSECONDS.sleep(next - System.nanoTime());
            sends.add(timedSend("latency"));
        }
        var responses = sends.stream().map(send -> send.join() / 1e6).toList();
        awaitDeliveries(sends.size());
        return List.of(responses, deliveries.stream().map(time -> time / 1e6).toList());
    }

    /** Returns the nanoseconds until the response. */
    private CompletableFuture<Long> timedSend(String topic) throws Exception {
        byte[] body = new byte[BODY_BYTES];
        ThreadLocalRandom.current().nextBytes(body);
        long start = System.nanoTime();
        ByteBuffer.wrap(body).putLong(start);
        return send(topic, body).thenApply(receipt -> System.nanoTime() - start);
    }
}
