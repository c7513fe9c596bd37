import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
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
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.producer.Producer;

/**
 * The client of bench.py; the argument is the server's address. Reads lines "PHASE MILLISECONDS"
 * and prints a JSON array for each: the number of messages, or latencies in milliseconds.
 */
public final class Load {
    private static final int BODY_BYTES = 1024;
    private static final int SENDERS = 32;
    private static final int RECEIVERS = 4;
    private static final int BATCH = 32;
    private static final long INTERVAL_NS = 5_000_000;

    private final ClientServiceProvider provider = ClientServiceProvider.loadService();
    private final ExecutorService threads = Executors.newCachedThreadPool();
    private final AtomicInteger backlog = new AtomicInteger();
    private final Queue<Long> deliveries = new ConcurrentLinkedQueue<>();
    private final Semaphore delivered = new Semaphore(0);
    private final Producer producer;
    private final SimpleConsumer consumer;

    private Load(String address) throws ClientException {
        var configuration = ClientConfiguration.newBuilder().setEndpoints(address).enableSsl(false)
            .setRequestTimeout(Duration.ofSeconds(30)).build();
        producer = provider.newProducerBuilder().setClientConfiguration(configuration)
            .setTopics("throughput", "latency").build();
        consumer = provider.newSimpleConsumerBuilder().setClientConfiguration(configuration)
            .setSubscriptionExpressions(Map.of("throughput", FilterExpression.SUB_ALL))
            .setConsumerGroup("simple").setAwaitDuration(Duration.ofSeconds(1)).build();
        provider.newPushConsumerBuilder().setClientConfiguration(configuration)
            .setSubscriptionExpressions(Map.of("latency", FilterExpression.SUB_ALL))
            .setConsumerGroup("push").setMessageListener(message -> {
                deliveries.add(System.nanoTime() - message.getBody().getLong());
                delivered.release();
                return ConsumeResult.SUCCESS;
            }).build();
        // A new group of the JVM broker may start at the end of the topic.
        consumer.receive(1, Duration.ofMinutes(1));
    }

    public static void main(String[] arguments) {
        try {
            Load load = new Load(arguments[0]);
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
        return switch (phase) {
            case "send" -> List.of(sum(SENDERS, () -> sendUntil(end)));
            case "consume" -> List.of(sum(RECEIVERS, () -> consumeUntil(end)));
            default -> latencies(end);
        };
    }

    private int sum(int copies, Callable<Integer> task) throws Exception {
        int sum = 0;
        for (var result : threads.invokeAll(Collections.nCopies(copies, task))) {
            sum += result.get();
        }
        return sum;
    }

    private int sendUntil(long end) throws Exception {
        int count = 0;
        for (; System.nanoTime() < end; count++) {
            send("throughput").get();
        }
        backlog.addAndGet(count);
        return count;
    }

    /** Stops before the topic is empty, so that no time is spent in a long poll. */
    private int consumeUntil(long end) throws ClientException {
        int count = 0;
        while (System.nanoTime() < end && backlog.get() > RECEIVERS * BATCH) {
            var messages = consumer.receive(BATCH, Duration.ofSeconds(30));
            backlog.addAndGet(-messages.size());
            messages.stream().map(consumer::ackAsync).toList().forEach(CompletableFuture::join);
            count += messages.size();
        }
        return count;
    }

    /** Sends at a fixed rate without waiting for responses, so that pauses count in full. */
    private List<?> latencies(long end) throws InterruptedException {
        Queue<CompletableFuture<Long>> sends = new ConcurrentLinkedQueue<>();
        deliveries.clear();
        for (long next = System.nanoTime(); next < end; next += INTERVAL_NS) {
            TimeUnit.NANOSECONDS.sleep(next - System.nanoTime());
            sends.add(send("latency"));
        }
        var responses = sends.stream().map(send -> send.join() / 1e6).toList();
        if (!delivered.tryAcquire(sends.size(), 1, TimeUnit.MINUTES)) {
            throw new IllegalStateException("received " + deliveries.size() + "/" + sends.size());
        }
        return List.of(responses, deliveries.stream().map(time -> time / 1e6).toList());
    }

    /** Returns the nanoseconds until the response. */
    private CompletableFuture<Long> send(String topic) {
        byte[] body = new byte[BODY_BYTES];
        ThreadLocalRandom.current().nextBytes(body);
        long start = System.nanoTime();
        ByteBuffer.wrap(body).putLong(start);
        var message = provider.newMessageBuilder().setTopic(topic).setBody(body).build();
        return producer.sendAsync(message).thenApply(receipt -> System.nanoTime() - start);
    }
}
