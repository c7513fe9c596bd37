import java.io.*;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Consumer;
import net.openhft.chronicle.bytes.Bytes;
import net.openhft.chronicle.queue.*;
import org.apache.rocketmq.common.BrokerConfig;
import org.apache.rocketmq.common.message.*;
import org.apache.rocketmq.store.*;
import org.apache.rocketmq.store.config.*;
import org.apache.rocketmq.store.stats.BrokerStatsManager;

/** The stores written in Java. src/main.rs describes the commands. */
public final class Peers {
    interface Peer {
        void append(byte[] body, long count) throws Exception;
        default void awaitIndexed() throws Exception {}
        long read() throws Exception;
        void close();
    }

    public static void main(String[] args) throws Exception {
        PrintStream answers = System.out;
        System.setOut(System.err);
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        if (args[0].equals("replicated")) {
            Replicated.serve(args, commands, answers);
        }
        byte[] body = {};
        Peer peer = null;
        for (String line; (line = commands.readLine()) != null; ) {
            String[] words = line.split(" ", 3);
            long count = 0;
            switch (words[0]) {
                case "open" -> {
                    body = new byte[Integer.parseInt(words[1])];
                    new Random(1).nextBytes(body);
                    boolean isRocketMq = args[0].equals("rocketmq");
                    peer = isRocketMq ? new RocketMq(words[2], c -> {}) : new Chronicle(words[2]);
                }
                case "append" -> peer.append(body, Long.parseLong(words[1]));
                case "wait" -> peer.awaitIndexed();
                case "read" -> count = peer.read();
                default -> peer.close();
            }
            answers.println(count);
        }
        System.exit(0);
    }

    static final class RocketMq implements Peer {
        private static final String TOPIC = "orders-of-europe";
        private static final int QUEUES = 8;
        private static final InetSocketAddress HOST = new InetSocketAddress("127.0.0.1", 10911);
        private final DefaultMessageStore store;

        RocketMq(String directory, Consumer<MessageStoreConfig> change) throws Exception {
            MessageStoreConfig config = new MessageStoreConfig();
            config.setStorePathRootDir(directory);
            config.setHaListenPort(0);
            config.setTimerWheelEnable(false);
            change.accept(config);
            store = new DefaultMessageStore(config, new BrokerStatsManager("peers", false),
                (topic, queue, offset, tags, time, filter, properties) -> {}, new BrokerConfig(),
                new ConcurrentHashMap<>());
            if (!store.load()) {
                throw new IllegalStateException("RocketMQ could not load its store");
            }
            store.start();
        }

        public void append(byte[] body, long count) {
            append(body, 0, count);
        }

        void append(byte[] body, long first, long end) {
            for (long i = first; i < end; i++) {
                MessageExtBrokerInner message = new MessageExtBrokerInner();
                message.setTopic(TOPIC);
                message.setQueueId((int) (i % QUEUES));
                message.setBody(body);
                message.setBornTimestamp(System.currentTimeMillis());
                message.setBornHost(HOST);
                message.setStoreHost(HOST);
                MessageAccessor.setProperties(message, new HashMap<>());
                message.setPropertiesString("TAGS\1paid\2KEYS\1order-0000012345\2"
                    + "region\1north-west\2UNIQ_KEY\1" + MessageClientIDSetter.createUniqID());
                PutMessageStatus status = store.putMessage(message).getPutMessageStatus();
                if (status != PutMessageStatus.PUT_OK) {
                    throw new IllegalStateException("RocketMQ refused a message: " + status);
                }
            }
        }

        public void awaitIndexed() throws Exception {
            while (store.dispatchBehindBytes() > 0) {
                Thread.sleep(1);
            }
        }

        public long read() throws Exception {
            long count = 0;
            byte[] copy = new byte[1 << 16];
            for (int queue = 0; queue < QUEUES; queue++) {
                long end = store.getMaxOffsetInQueue(TOPIC, queue);
                for (long offset = 0; offset < end; ) {
                    var batch = store.getMessage("peers", TOPIC, queue, offset, 32, null);
                    for (ByteBuffer message : batch.getMessageBufferList()) {
                        message.get(copy, 0, message.remaining());
                    }
                    count += batch.getMessageCount();
                    offset = batch.getNextBeginOffset();
                    batch.release();
                }
            }
            return count;
        }

        public void close() {
            store.shutdown();
        }
    }

    /** A master and its slave. ../src/replication.rs describes the measurement. */
    record Replicated(RocketMq master, RocketMq slave, ExecutorService threads) {
        /** The arguments are the master's role, the flush mode of both, and a directory. */
        static void serve(String[] args, BufferedReader commands, PrintStream answers) {
            try {
                var master = open(args[1], args[2], args[3]);
                var slave = open("SLAVE", args[2], args[3]);
                int port = master.store.getMessageStoreConfig().getHaListenPort();
                slave.store.updateHaMasterAddress("127.0.0.1:" + port);
                slave.store.wakeupHAClient();
                while (master.store.getHaService().getConnectionCount().get() == 0) {
                    Thread.sleep(10);
                }
                var pair = new Replicated(master, slave, Executors.newCachedThreadPool());
                for (String line; (line = commands.readLine()) != null; ) {
                    long[] n = Arrays.stream(line.split(" ")).mapToLong(Long::parseLong).toArray();
                    answers.println(pair.sample((int) n[0], (int) n[1], n[2]));
                }
            } catch (Exception error) {
                error.printStackTrace();
            }
            Runtime.getRuntime().halt(0);
        }

        static RocketMq open(String role, String flush, String directory) throws Exception {
            return new RocketMq(directory + "/" + role, config -> {
                config.setBrokerRole(role);
                config.setFlushDiskType(flush);
                // By default, a SYNC_MASTER of RocketMQ 5 does not wait for its slave.
                config.setTotalReplicas(2);
                config.setInSyncReplicas(2);
                config.setSyncFlushTimeout(60_000);
                config.setSlaveTimeout(60_000);
            });
        }

        String sample(int writers, int count, long limitNs) throws Exception {
            long start = System.nanoTime();
            Callable<long[]> writer = () -> write(count, start + limitNs);
            var written = threads.invokeAll(Collections.nCopies(writers, writer));
            while (slave.store.getMaxPhyOffset() < master.store.getMaxPhyOffset()) {
                Thread.sleep(1);
            }
            double seconds = (System.nanoTime() - start) / 1e9;
            var all = java.util.stream.LongStream.builder();
            for (var own : written) {
                Arrays.stream(own.get()).forEach(all);
            }
            long[] delays = all.build().sorted().toArray();
            int n = delays.length;
            return n / seconds + " " + delays[n / 2] / 1e3 + " " + delays[n * 99 / 100] / 1e3;
        }

        long[] write(int count, long deadline) {
            byte[] body = new byte[1024];
            new Random(1).nextBytes(body);
            long[] delays = new long[count];
            for (int i = 0; i < count; i++) {
                long before = System.nanoTime();
                master.append(body, i, i + 1);
                long after = System.nanoTime();
                delays[i] = after - before;
                if (after - deadline > 0) {
                    return Arrays.copyOf(delays, i + 1);
                }
            }
            return delays;
        }
    }

    static final class Chronicle implements Peer {
        private final ChronicleQueue queue;
        private final ExcerptAppender appender;
        private final Bytes<?> copy = Bytes.allocateElasticDirect(1 << 16);

        Chronicle(String directory) {
            queue = ChronicleQueue.single(directory);
            appender = queue.createAppender();
        }

        public void append(byte[] body, long count) {
            copy.clear().write(body);
            for (long i = 0; i < count; i++) {
                appender.writeBytes(copy);
            }
        }

        public long read() {
            long count = 0;
            try (ExcerptTailer tailer = queue.createTailer()) {
                for (copy.clear(); tailer.readBytes(copy); copy.clear()) {
                    count++;
                }
            }
            return count;
        }

        public void close() {
            appender.close();
            queue.close();
        }
    }
}
