import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.impl.MQClientManager;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.netty.NettyClientConfig;
import org.apache.rocketmq.remoting.netty.NettyRemotingClient;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.tools.command.MQAdminStartup;

/** Calls the classic Java client and mqadmin on behalf of a test. classic.py has the calls. */
public final class Driver {
    record Request(String call, int target, String address, boolean tls, String[] credentials,
        String topic, String group, String tags, String sql, int inbox, boolean ordered,
        boolean broadcast, String body, List<String> bodies, String tag, String key,
        Map<String, String> properties, String shard, int level, String decision, boolean oneWay,
        String answer, String[] words) {
    }

    record Received(int handle, String id, String topic, String body, String tag, String key,
        Map<String, String> properties, int queue, int attempt) {
    }

    private static final int TIMEOUT_MS = 120_000;
    /**
     * Java 4 waits this long for a route if its name server closes the connection instead, and asks
     * for no other meanwhile. The default is 3 s. A stopped leader forwards for only 35 s.
     */
    private static final int ROUTE_TIMEOUT_MS = 20_000;
    private static final int GET_BROKER_CLUSTER_INFO = 106;
    private static final List<Object> OBJECTS = new ArrayList<>();
    private static boolean hasSent;
    private static boolean hasLoadedRemoting;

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
            StringBuilder text = new StringBuilder();
            for (Throwable cause = failure; cause != null; cause = cause.getCause()) {
                text.append(cause.getMessage());
            }
            return Map.of("types", List.of(failure.getClass().getSimpleName()), "error", text);
        }
    }

    private static Object call(Request request) throws Exception {
        return switch (request.call) {
            case "inbox" -> register(new LinkedBlockingQueue<Received>());
            case "producer" -> register(producer(request));
            case "push" -> register(push(request));
            case "pull" -> register(pull(request));
            case "send" -> sendAfterWarmUp(get(request.target), request);
            case "receive" -> receive(get(request.target));
            case "poll" -> poll(get(request.target));
            case "answer" ->
                Driver.<CompletableFuture<String>>get(request.target).complete(request.answer);
            case "shutdown" -> shutdown(get(request.target));
            case "mqadmin" -> mqadmin(request);
            default -> throw new AssertionError(request.call);
        };
    }

    private static synchronized int register(Object object) {
        OBJECTS.add(object);
        return OBJECTS.size() - 1;
    }

    @SuppressWarnings("unchecked")
    private static synchronized <T> T get(int handle) {
        return (T) OBJECTS.get(handle);
    }

    private static RPCHook signer(Request request) {
        String[] keys = request.credentials;
        return keys == null ? null : new AclClientRPCHook(new SessionCredentials(keys[0], keys[1]));
    }

    /** Gives each client its own connection. The short intervals only save the tests time. */
    private static void configure(ClientConfig client, Request request) {
        client.setNamesrvAddr(request.address);
        client.setInstanceName(UUID.randomUUID().toString());
        client.setUseTLS(request.tls);
        client.setMqClientApiTimeout(ROUTE_TIMEOUT_MS);
        client.setPollNameServerInterval(1000);
        client.setHeartbeatBrokerInterval(1000);
        client.setPersistConsumerOffsetInterval(500);
    }

    private static Object producer(Request request) throws Exception {
        var producer = new TransactionMQProducer(request.group, signer(request));
        configure(producer, request);
        producer.setSendMsgTimeout(TIMEOUT_MS);
        producer.setTransactionListener(new TransactionListener() {
            public LocalTransactionState executeLocalTransaction(Message message, Object decision) {
                return state((String) decision);
            }

            public LocalTransactionState checkLocalTransaction(MessageExt message) {
                return state(ask(request, message));
            }
        });
        producer.start();
        return producer;
    }

    /**
     * A send that has waited 3 s for the client's own update of the routes guesses the queues of
     * its topic. That update can take longer while a new JVM loads its classes, so wait for it.
     */
    private static Object sendAfterWarmUp(TransactionMQProducer producer, Request request)
        throws Exception {
        if (hasSent) {
            return send(producer, request);
        }
        hasSent = true;
        var client = MQClientManager.getInstance().getOrCreateMQClientInstance(producer);
        var field = client.getClass().getDeclaredField("lockNamesrv");
        field.setAccessible(true);
        var routes = (Lock) field.get(client);
        routes.lock();
        try {
            return send(producer, request);
        } finally {
            routes.unlock();
        }
    }

    private static LocalTransactionState state(String decision) {
        return decision.equals("UNKNOWN")
            ? LocalTransactionState.UNKNOW : LocalTransactionState.valueOf(decision + "_MESSAGE");
    }

    private static MessageSelector selector(Request request) {
        return request.sql == null
            ? MessageSelector.byTag(request.tags == null ? "*" : request.tags)
            : MessageSelector.bySql(request.sql);
    }

    @SuppressWarnings({"unchecked", "rawtypes"})
    private static Object push(Request request) throws Exception {
        var consumer = new DefaultMQPushConsumer(request.group, signer(request),
            new AllocateMessageQueueAveragely());
        configure(consumer, request);
        consumer.setAwaitTerminationMillisWhenShutdown(TIMEOUT_MS);
        consumer.subscribe(request.topic, selector(request));
        if (request.broadcast) {
            // The two releases have this enumeration in different packages.
            Class model = consumer.getMessageModel().getClass();
            DefaultMQPushConsumer.class.getMethod("setMessageModel", model)
                .invoke(consumer, Enum.valueOf(model, "BROADCASTING"));
        }
        if (request.ordered) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) ->
                ask(request, messages.get(0)).equals("SUCCESS") ? ConsumeOrderlyStatus.SUCCESS
                    : ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT);
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) ->
                ask(request, messages.get(0)).equals("SUCCESS")
                    ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS
                    : ConsumeConcurrentlyStatus.RECONSUME_LATER);
        }
        consumer.start();
        return consumer;
    }

    private static Object pull(Request request) throws Exception {
        var consumer = new DefaultLitePullConsumer(request.group, signer(request));
        configure(consumer, request);
        consumer.setAutoCommit(false);
        consumer.subscribe(request.topic, selector(request));
        consumer.start();
        return consumer;
    }

    @SuppressWarnings("deprecation")
    private static Object receive(DefaultLitePullConsumer consumer) {
        var messages = consumer.poll(200);
        consumer.commitSync();
        return messages.stream().map(message -> describe(message, message)).toList();
    }

    private static Object shutdown(Object client) throws Exception {
        return client.getClass().getMethod("shutdown").invoke(client);
    }

    /** Passes the argument of a callback to the test, and waits for the answer. */
    private static String ask(Request request, MessageExt message) {
        var answer = new CompletableFuture<String>();
        Driver.<BlockingQueue<Received>>get(request.inbox).add(describe(message, answer));
        return answer.join();
    }

    private static Object poll(BlockingQueue<Received> inbox) throws InterruptedException {
        return Optional.ofNullable(inbox.poll(200, TimeUnit.MILLISECONDS)).stream().toList();
    }

    private static Message message(Request request, String body) {
        var message = new Message(request.topic, request.tag, request.key, body.getBytes(UTF_8));
        Optional.ofNullable(request.properties)
            .ifPresent(all -> all.forEach(message::putUserProperty));
        if (request.level > 0) {
            message.setDelayTimeLevel(request.level);
        }
        return message;
    }

    private static Object send(DefaultMQProducer producer, Request request) throws Exception {
        if (request.oneWay) {
            producer.sendOneway(message(request, request.body));
            return Map.of();
        }
        SendResult result;
        if (request.bodies != null) {
            result = producer.send(request.bodies.stream().map(b -> message(request, b)).toList());
        } else if (request.decision != null) {
            var message = message(request, request.body);
            result = producer.sendMessageInTransaction(message, request.decision);
        } else if (request.shard != null) {
            var message = message(request, request.body);
            result = producer.send(message, new SelectMessageQueueByHash(), request.shard);
        } else {
            result = producer.send(message(request, request.body));
        }
        String offsetId = Optional.ofNullable(result.getOffsetMsgId()).orElse("");
        return Map.of("id", result.getMsgId(), "offsetId", offsetId);
    }

    /**
     * mqadmin gives each request 5 s. On a busy machine, a new JVM needs that long to load the
     * classes for its first request, so make that one here. The server may refuse it.
     */
    private static void loadRemoting(String address) throws Exception {
        var config = new NettyClientConfig();
        config.setConnectTimeoutMillis(TIMEOUT_MS);
        var client = new NettyRemotingClient(config);
        client.start();
        try {
            var command = RemotingCommand.createRequestCommand(GET_BROKER_CLUSTER_INFO, null);
            client.invokeSync(address, command, TIMEOUT_MS);
        } finally {
            client.shutdown();
        }
    }

    /** Runs the command's main method, and returns what it prints. */
    private static String mqadmin(Request request) throws Exception {
        if (!hasLoadedRemoting) {
            loadRemoting(request.address);
            hasLoadedRemoting = true;
        }
        var output = new ByteArrayOutputStream();
        PrintStream errors = System.err;
        System.setOut(new PrintStream(output, true, UTF_8));
        System.setErr(System.out);
        try {
            MQAdminStartup.main0(request.words, null);
        } finally {
            System.setOut(errors);
            System.setErr(errors);
        }
        return output.toString(UTF_8);
    }

    private static Received describe(MessageExt message, Object target) {
        return new Received(register(target), message.getMsgId(), message.getTopic(),
            new String(message.getBody(), UTF_8), message.getTags(), message.getKeys(),
            Map.copyOf(message.getProperties()), message.getQueueId(),
            message.getReconsumeTimes() + 1);
    }
}
