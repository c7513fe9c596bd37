import java.time.Duration;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.producer.Producer;

/** The load with RocketMQ's gRPC client. */
final class GrpcLoad extends Load {
    private final ClientServiceProvider provider = ClientServiceProvider.loadService();
    private final Producer producer;
    private final SimpleConsumer consumer;

    GrpcLoad(String address) throws ClientException {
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
                receive(message.getBody());
                return ConsumeResult.SUCCESS;
            }).build();
        // A new group of the JVM broker may start at the end of the topic.
        consumer.receive(1, Duration.ofMinutes(1));
    }

    @Override
    CompletableFuture<?> send(String topic, byte[] body) {
        var message = provider.newMessageBuilder().setTopic(topic).setBody(body).build();
        return producer.sendAsync(message);
    }

    @Override
    int consume() throws ClientException {
        var messages = consumer.receive(BATCH, Duration.ofSeconds(30));
        messages.stream().map(consumer::ackAsync).toList().forEach(CompletableFuture::join);
        return messages.size();
    }
}
