import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;

/** The part of make_fixture.py that uses the classic client. The argument is the name server. */
public final class Classic {
    /** Delay levels of the messages whose first attempt fails: 1 s, 10 s and 3 minutes. */
    private static final Map<String, Integer> LEVELS =
        Map.of("retry-acked", 1, "retry-unreceived", 3, "retry-scheduled", 7);

    public static void main(String[] arguments) throws Exception {
        System.setProperty("rocketmq.namesrv.addr", arguments[0]);
        var producer = new DefaultMQProducer("producer");
        producer.setSendMsgTimeout(60_000);
        producer.start();
        send(producer, List.of("acked", "retry-acked", "retry-unreceived", "retry-scheduled"));
        consume(5);
        // The client compresses bodies of more than 4 KiB.
        send(producer, List.of("unreceived", "compressed".repeat(1000)));
        System.exit(0);
    }

    private static void send(DefaultMQProducer producer, List<String> bodies) throws Exception {
        for (String body : bodies) {
            producer.send(new Message("legacy", body.getBytes()));
        }
    }

    private static void consume(int deliveries) throws Exception {
        var remaining = new CountDownLatch(deliveries);
        var consumer = new DefaultMQPushConsumer("classic");
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setAwaitTerminationMillisWhenShutdown(60_000);
        consumer.subscribe("legacy", "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            Integer level = LEVELS.get(new String(messages.get(0).getBody()));
            remaining.countDown();
            if (level == null || messages.get(0).getReconsumeTimes() > 0) {
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            }
            context.setDelayLevelWhenNextConsume(level);
            return ConsumeConcurrentlyStatus.RECONSUME_LATER;
        });
        consumer.start();
        remaining.await();
        consumer.shutdown();
    }
}
