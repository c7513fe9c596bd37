import java.io.*;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;
import java.util.stream.LongStream;
import net.openhft.chronicle.bytes.Bytes;
import net.openhft.chronicle.queue.*;
import org.apache.rocketmq.common.BrokerConfig;
import org.apache.rocketmq.common.message.*;
import org.apache.rocketmq.store.*;
import org.apache.rocketmq.store.config.*;
import org.apache.rocketmq.store.stats.BrokerStatsManager;

/** The worker for the stores in Java. ../src/protocol.rs describes the commands. */
public final class Peers {
    private static final int STEP = 1000;

    interface Peer {
        void append(byte[] body, long first, long end) throws Exception;
        default void awaitIndexed() throws Exception {}
        long read() throws Exception;
        void close();
    }

    public static void main(String[] args) {
        PrintStream answers = System.out;
        System.setOut(System.err);
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        try {
            if (args.length > 0) {
                Replicated.serve(args, commands, answers);
            } else {
                serve(commands, answers);
            }
        } catch (Throwable error) {
            error.printStackTrace();
        }
        // The threads of a store would keep the process alive.
        Runtime.getRuntime().halt(0);
    }

    static void serve(BufferedReader commands, PrintStream answers) throws Exception {
        byte[] body = {};
        long max = 0;
        Peer peer = null;
        for (String line; (line = commands.readLine()) != null; ) {
            String[] words = line.split(" ", 6);
            long count = 0;
            switch (words[0]) {
                case "open" -> {
                    body = randomBody(Integer.parseInt(words[2]));
                    max = Long.parseLong(words[4]);
                    peer = words[1].equals("rocketmq")
                        ? new RocketMq(words[5], Integer.parseInt(words[3]), config -> {})
                        : new Chronicle(words[5]);
                }
                case "write" -> {
                    long deadline = deadline(words[1]);
                    do {
                        peer.append(body, count, count + STEP);
                        count += STEP;
                    } while (count < max && System.nanoTime() - deadline < 0);
                    peer.awaitIndexed();
                }
                case "read" -> {
                    long deadline = deadline(words[1]);
                    do {
                        count += peer.read();
                    } while (System.nanoTime() - deadline < 0);
                }
                default -> peer.close();
            }
            answers.println(count);
        }
    }

    static long deadline(String milliseconds) {
        return System.nanoTime() + Long.parseLong(milliseconds) * 1_000_000;
    }

    static byte[] randomBody(int length) {
        byte[] body = new byte[length];
        new Random(1).nextBytes(body);
        return body;
    }

    static final class RocketMq implements Peer {
        private static final String TOPIC = "orders-of-europe";
        private static final InetSocketAddress HOST = new InetSocketAddress("127.0.0.1", 10911);
        private final DefaultMessageStore store;
        private final int queues;

        RocketMq(String directory, int queues, Consumer<MessageStoreConfig> change)
                throws Exception {
            this.queues = queues;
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

        public void append(byte[] body, long first, long end) {
            for (long i = first; i < end; i++) {
                MessageExtBrokerInner message = new MessageExtBrokerInner();
                message.setTopic(TOPIC);
                message.setQueueId((int) (i % queues));
                message.setBody(body);
                message.setBornTimestamp(System.currentTimeMillis());
                message.setBornHost(HOST);
                message.setStoreHost(HOST);
                MessageAccessor.setProperties(message, new HashMap<>());
                message.setPropertiesString("TAGS\1paid\2KEYS\1order-" + (1_000_000_000 + i)
                    + "\2region\1north-west\2UNIQ_KEY\1" + MessageClientIDSetter.createUniqID());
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
            for (int queue = 0; queue < queues; queue++) {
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
        private static final AtomicLong NUMBERS = new AtomicLong();

        /** The arguments are the master's role, the flush mode of both, and a directory. */
        static void serve(String[] args, BufferedReader commands, PrintStream answers)
                throws Exception {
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
                String[] words = line.split(" ");
                answers.println(pair.sample(Integer.parseInt(words[0]), deadline(words[1])));
            }
        }

        static RocketMq open(String role, String flush, String directory) throws Exception {
            return new RocketMq(directory + "/" + role, 8, config -> {
                config.setBrokerRole(role);
                config.setFlushDiskType(flush);
                // By default, a SYNC_MASTER of RocketMQ 5 does not wait for its slave.
                config.setTotalReplicas(2);
                config.setInSyncReplicas(2);
                config.setSyncFlushTimeout(60_000);
                config.setSlaveTimeout(60_000);
            });
        }

        String sample(int writers, long deadline) throws Exception {
            long start = System.nanoTime();
            Callable<long[]> writer = () -> write(deadline);
            var written = threads.invokeAll(Collections.nCopies(writers, writer));
            while (slave.store.getMaxPhyOffset() < master.store.getMaxPhyOffset()) {
                Thread.sleep(1);
            }
            double seconds = (System.nanoTime() - start) / 1e9;
            var all = LongStream.builder();
            for (var own : written) {
                Arrays.stream(own.get()).forEach(all);
            }
            long[] delays = all.build().sorted().toArray();
            int n = delays.length;
            return n / seconds + " " + delays[n / 2] / 1e3 + " " + delays[n * 99 / 100] / 1e3;
        }

        long[] write(long deadline) {
            byte[] body = randomBody(1024);
            var delays = LongStream.builder();
            do {
                long number = NUMBERS.getAndIncrement();
                long before = System.nanoTime();
                master.append(body, number, number + 1);
                delays.add(System.nanoTime() - before);
            } while (System.nanoTime() - deadline < 0);
            return delays.build().toArray();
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

        public void append(byte[] body, long first, long end) {
            copy.clear().write(body);
            for (long i = first; i < end; i++) {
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
