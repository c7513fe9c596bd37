import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.FilterExpressionType;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

/** Calls the official Java client on behalf of a test. clients.py describes the protocol. */
public final class Driver {
    record Request(String call, int target, String address, boolean tls, String namespace,
        String[] credentials, String topic, String group, String tags, String sql, int inbox,
        String body, String tag, String key, Map<String, String> properties, Long due,
        Integer transaction, String recall, int count, int lease, int message, String answer) {
    }

    record Received(int handle, String id, String topic, String body, String tag,
        Collection<String> keys, Map<String, String> properties, String group, int attempt) {
    }

    private static final ClientServiceProvider PROVIDER = ClientServiceProvider.loadService();
    private static final List<Object> OBJECTS = new ArrayList<>();

    public static void main(String[] arguments) throws Exception {
        PrintStream replies = new PrintStream(System.out, true, UTF_8);
        System.setOut(System.err);
        Gson gson = new GsonBuilder().serializeNulls().create();
        new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines().forEach(
            line -> replies.println(gson.toJson(reply(gson.fromJson(line, Request.class)))));
        Runtime.getRuntime().halt(0);
    }

    private static Map<String, Object> reply(Request request) {
        try {
            return Collections.singletonMap("result", call(request));
        } catch (Exception failure) {
            List<String> types = new ArrayList<>();
            List<String> texts = new ArrayList<>();
            for (Throwable cause = failure; cause != null; cause = cause.getCause()) {
                types.add(cause.getClass().getSimpleName());
                texts.add(cause.getMessage());
            }
            return Map.of("types", types, "error", texts);
        }
    }

    private static Object call(Request request) throws Exception {
        return switch (request.call) {
            case "inbox" -> register(new LinkedBlockingQueue<Received>());
            case "producer" -> register(producer(request));
            case "simple" -> register(simple(request));
            case "push" -> register(push(request));
            case "send" -> send(get(request.target), request);
            case "begin" -> register(Driver.<Producer>get(request.target).beginTransaction());
            case "receive" -> receive(get(request.target), request);
            case "poll" -> poll(get(request.target));
            default -> {
                run(request);
                yield null;
            }
        };
    }

    private static void run(Request request) throws ClientException {
        Object target = get(request.target);
        switch (request.call) {
            case "commit" -> ((Transaction) target).commit();
            case "rollback" -> ((Transaction) target).rollback();
            case "recall" -> ((Producer) target).recallMessage(request.topic, request.recall);
            case "ack" -> ((SimpleConsumer) target).ack(get(request.message));
            case "renew" -> ((SimpleConsumer) target)
                .changeInvisibleDuration(get(request.message), Duration.ofSeconds(request.lease));
            case "answer" ->
                Driver.<CompletableFuture<String>>get(request.target).complete(request.answer);
            default -> throw new AssertionError(request.call);
        }
    }

    private static synchronized int register(Object object) {
        OBJECTS.add(object);
        return OBJECTS.size() - 1;
    }

    @SuppressWarnings("unchecked")
    private static synchronized <T> T get(int handle) {
        return (T) OBJECTS.get(handle);
    }

    private static ClientConfiguration configuration(Request request) {
        var builder = ClientConfiguration.newBuilder().setEndpoints(request.address)
            .setRequestTimeout(Duration.ofMinutes(2));
        if (!request.tls) {
            builder.enableSsl(false);
        }
        Optional.ofNullable(request.namespace).ifPresent(builder::setNamespace);
        Optional.ofNullable(request.credentials)
            .map(keys -> new StaticSessionCredentialsProvider(keys[0], keys[1]))
            .ifPresent(builder::setCredentialProvider);
        return builder.build();
    }

    private static Map<String, FilterExpression> subscription(Request request) {
        return Map.of(request.topic, request.sql == null
            ? new FilterExpression(request.tags == null ? "*" : request.tags)
            : new FilterExpression(request.sql, FilterExpressionType.SQL92));
    }

    private static Object producer(Request request) throws ClientException {
        return PROVIDER.newProducerBuilder().setClientConfiguration(configuration(request))
            .setTransactionChecker(view -> TransactionResolution.valueOf(ask(request, view)))
            .setTopics(request.topic).build();
    }

    private static Object simple(Request request) throws ClientException {
        return PROVIDER.newSimpleConsumerBuilder().setClientConfiguration(configuration(request))
            .setConsumerGroup(request.group).setSubscriptionExpressions(subscription(request))
            .setAwaitDuration(Duration.ofSeconds(1)).build();
    }

    private static Object push(Request request) throws ClientException {
        return PROVIDER.newPushConsumerBuilder().setClientConfiguration(configuration(request))
            .setConsumerGroup(request.group).setSubscriptionExpressions(subscription(request))
            .setMessageListener(view -> ask(request, view).equals("SUCCESS")
                ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE).build();
    }

    /** Passes the argument of a callback to the test, and waits for the answer. */
    private static String ask(Request request, MessageView view) {
        var answer = new CompletableFuture<String>();
        Driver.<BlockingQueue<Received>>get(request.inbox).add(describe(view, answer));
        return answer.join();
    }

    private static Object poll(BlockingQueue<Received> inbox) throws InterruptedException {
        return Optional.ofNullable(inbox.poll(200, TimeUnit.MILLISECONDS)).stream().toList();
    }

    private static Object receive(SimpleConsumer consumer, Request request) throws ClientException {
        return consumer.receive(request.count, Duration.ofSeconds(request.lease)).stream()
            .map(view -> describe(view, view)).toList();
    }

    private static Object send(Producer producer, Request request) throws ClientException {
        var message = PROVIDER.newMessageBuilder().setTopic(request.topic)
            .setBody(request.body.getBytes(UTF_8));
        Optional.ofNullable(request.tag).ifPresent(message::setTag);
        Optional.ofNullable(request.key).ifPresent(message::setKeys);
        Optional.ofNullable(request.group).ifPresent(message::setMessageGroup);
        Optional.ofNullable(request.due).ifPresent(due -> message.setDeliveryTimestamp(due * 1000));
        Optional.ofNullable(request.properties).ifPresent(all -> all.forEach(message::addProperty));
        var receipt = request.transaction == null
            ? producer.send(message.build())
            : producer.send(message.build(), get(request.transaction));
        return Map.of("id", receipt.getMessageId().toString(), "recall", receipt.getRecallHandle());
    }

    private static Received describe(MessageView view, Object target) {
        return new Received(register(target), view.getMessageId().toString(), view.getTopic(),
            UTF_8.decode(view.getBody()).toString(), view.getTag().orElse(null), view.getKeys(),
            view.getProperties(), view.getMessageGroup().orElse(null), view.getDeliveryAttempt());
    }
}
