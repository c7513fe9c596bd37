import java.nio.ByteBuffer;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageQueue;

/** The load with RocketMQ's classic client. Only the old pull consumer reads nothing ahead. */
@SuppressWarnings("deprecation")
final class ClassicLoad extends Load {
    private record Place(MessageQueue queue, long offset) {
    }

    private final DefaultMQProducer producer = new DefaultMQProducer("load");
    private final DefaultMQPullConsumer consumer = new DefaultMQPullConsumer("simple");
    private final Queue<Place> places = new ConcurrentLinkedQueue<>();

    ClassicLoad(String address) throws Exception {
        producer.setNamesrvAddr(address);
        producer.setSendMsgTimeout(30_000);
        producer.start();
        consumer.setNamesrvAddr(address);
        consumer.start();
        consumer.fetchSubscribeMessageQueues("throughput")
            .forEach(queue -> places.add(new Place(queue, 0)));
        var push = new DefaultMQPushConsumer("push");
        push.setNamesrvAddr(address);
        push.subscribe("latency", "*");
        push.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(message -> receive(ByteBuffer.wrap(message.getBody())));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        push.start();
    }

    @Override
    CompletableFuture<?> send(String topic, byte[] body) throws Exception {
        var sent = new CompletableFuture<SendResult>();
        producer.send(new Message(topic, body), new SendCallback() {
            public void onSuccess(SendResult result) {
                sent.complete(result);
            }

            public void onException(Throwable failure) {
                sent.completeExceptionally(failure);
            }
        });
        return sent;
    }

    @Override
    int consume() throws Exception {
        Place place = places.remove();
        var result = consumer.pull(place.queue, "*", place.offset, BATCH);
        consumer.updateConsumeOffset(place.queue, result.getNextBeginOffset());
        places.add(new Place(place.queue, result.getNextBeginOffset()));
        return (int) (result.getNextBeginOffset() - place.offset);
    }
}
