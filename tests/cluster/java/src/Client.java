import com.google.gson.Gson;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Scanner;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.PullStatus;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.MessageQueueSelector;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** The official classic client. Reads one JSON request per line, and prints one JSON response. */
@SuppressWarnings("deprecation")
public final class Client {
    /** Time after which a wait fails. It is not a limit on the speed of the server. */
    private static final int HANG_TIMEOUT_MS = 180_000;

    static final class Request {
        String action, nameServer, topic, group, key;
        int first, count, size;
    }

    record Sent(String status, int queue, long offset, String key, String body) {}

    record Received(int queue, long offset, long position, String key, String tag, String body) {
        Received(MessageExt m) {
            this(m.getQueueId(), m.getQueueOffset(), m.getCommitLogOffset(), m.getKeys(),
                m.getTags(), new String(m.getBody(), StandardCharsets.UTF_8));
        }
    }

    public static void main(String[] arguments) {
        var gson = new Gson();
        try (var lines = new Scanner(System.in)) {
            while (lines.hasNextLine()) {
                var request = gson.fromJson(lines.nextLine(), Request.class);
                System.out.println(gson.toJson(switch (request.action) {
                    case "send" -> send(request);
                    case "consume" -> consume(request);
                    case "query" -> query(request);
                    default -> throw new IllegalArgumentException(request.action);
                }));
            }
        } catch (Exception error) {
            error.printStackTrace();
        }
        Runtime.getRuntime().halt(0);
    }

    /** Repeats a call while it throws `expected`: routes appear late, and timeouts are short. */
    private static <T> T retry(Class<? extends Exception> expected, Callable<T> call)
            throws Exception {
        long start = System.nanoTime();
        while (true) {
            try {
                return call.call();
            } catch (Exception error) {
                long elapsedMs = (System.nanoTime() - start) / 1_000_000;
                if (!expected.isInstance(error) || elapsedMs > HANG_TIMEOUT_MS) {
                    throw error;
                }
                Thread.sleep(100);
            }
        }
    }

    /** Each request has its own instance, so that it does not use the routes of an earlier one. */
    private static <T extends ClientConfig> T configured(T client, Request request) {
        client.setNamesrvAddr(request.nameServer);
        client.setInstanceName(Long.toString(System.nanoTime()));
        client.setMqClientApiTimeout(HANG_TIMEOUT_MS);
        return client;
    }

    private static List<Sent> send(Request request) throws Exception {
        var producer = configured(new DefaultMQProducer("producer"), request);
        producer.setSendMsgTimeout(HANG_TIMEOUT_MS);
        producer.setCompressMsgBodyOverHowmuch(Integer.MAX_VALUE);
        producer.start();
        MessageQueueSelector selector = (queues, message, n) -> queues.get((int) n % queues.size());
        var sent = new ArrayList<Sent>();
        for (int i = request.first; i < request.first + request.count; i++) {
            int number = i;
            String key = "key-" + number, text = "message-" + number;
            String body = text + ".".repeat(Math.max(0, request.size - text.length()));
            var message = new Message(request.topic, "tag-" + number % 3, key, body.getBytes());
            // This exception means that there is no route, so the message was not sent.
            var result =
                retry(MQClientException.class, () -> producer.send(message, selector, number));
            int queue = result.getMessageQueue().getQueueId();
            String status = result.getSendStatus().name();
            sent.add(new Sent(status, queue, result.getQueueOffset(), key, body));
        }
        producer.shutdown();
        return sent;
    }

    private static List<Received> consume(Request request) throws Exception {
        var consumer = configured(new DefaultMQPullConsumer(request.group), request);
        consumer.start();
        var queues =
            retry(Exception.class, () -> consumer.fetchSubscribeMessageQueues(request.topic));
        var received = new ArrayList<Received>();
        for (MessageQueue queue : new TreeSet<>(queues)) {
            long end = pull(consumer, queue, received);
            retry(Exception.class, () -> {
                consumer.getOffsetStore().updateConsumeOffsetToBroker(queue, end, false);
                return null;
            });
            // Otherwise the shutdown would send the offset at which the consumer started.
            consumer.getOffsetStore().removeOffset(queue);
        }
        consumer.shutdown();
        return received;
    }

    /** Reads a queue from the offset of the group to its end, and returns the end. */
    private static long pull(DefaultMQPullConsumer consumer, MessageQueue queue, List<Received> to)
            throws Exception {
        long next = retry(Exception.class, () -> {
            // -1 means that the group has no offset, and -2 that the request failed.
            long offset = consumer.fetchConsumeOffset(queue, true);
            consumer.getOffsetStore().removeOffset(queue);
            if (offset < -1) {
                throw new IllegalStateException("cannot fetch the offset of " + queue);
            }
            return Math.max(offset, 0);
        });
        while (true) {
            long offset = next;
            var result = retry(Exception.class, () -> consumer.pull(queue, "*", offset, 32));
            next = result.getNextBeginOffset();
            if (result.getPullStatus() == PullStatus.FOUND) {
                result.getMsgFoundList().forEach(message -> to.add(new Received(message)));
            } else if (next <= offset) {
                return offset;
            }
        }
    }

    private static List<Received> query(Request request) throws Exception {
        var producer = configured(new DefaultMQProducer("producer"), request);
        producer.start();
        // The client throws an exception if it finds nothing.
        var found = retry(MQClientException.class,
            () -> producer.queryMessage(request.topic, request.key, 32, 0, Long.MAX_VALUE));
        producer.shutdown();
        return found.getMessageList().stream().map(Received::new).toList();
    }
}
