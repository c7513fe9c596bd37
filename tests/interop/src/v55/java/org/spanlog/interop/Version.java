package org.spanlog.interop;

import java.io.IOException;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.common.BrokerConfig;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageConst;
import org.apache.rocketmq.common.message.MessageExtBrokerInner;
import org.apache.rocketmq.common.topic.TopicValidator;
import org.apache.rocketmq.store.DefaultMessageStore;
import org.apache.rocketmq.store.config.MessageStoreConfig;
import org.apache.rocketmq.store.stats.BrokerStatsManager;
import org.apache.rocketmq.store.timer.TimerCheckpoint;
import org.apache.rocketmq.store.timer.TimerMessageStore;
import org.apache.rocketmq.store.timer.TimerMetrics;

/** Code that is specific to RocketMQ 5. */
final class Version {
    /** A message to be stored. */
    static final class Draft extends MessageExtBrokerInner {
        private static final long serialVersionUID = 1L;
    }

    private Version() {
    }

    static DefaultMessageStore construct(MessageStoreConfig config) throws IOException {
        return new DefaultMessageStore(config, new BrokerStatsManager("oracle", true),
            (topic, queueId, offset, tags, time, filter, properties) -> { }, new BrokerConfig(),
            new ConcurrentHashMap<>());
    }

    /** Starts the timer like a broker, and runs it until all overdue messages are delivered. */
    static void deliver(DefaultMessageStore store) throws Exception {
        String config = store.getMessageStoreConfig().getStorePathRootDir() + "/config/";
        TimerMessageStore timer = new TimerMessageStore(store, store.getMessageStoreConfig(),
            new TimerCheckpoint(config + "timercheck"), new TimerMetrics(config + "timermetrics"),
            null);
        store.setTimerMessageStore(timer);
        timer.load();
        timer.start(false);
        long end = store.getMaxOffsetInQueue(TimerMessageStore.TIMER_TOPIC, 0);
        while (timer.getCommitQueueOffset() < end) {
            Thread.sleep(5);
        }
        timer.setShouldRunningDequeue(true);
        for (long now = System.currentTimeMillis(); timer.getCommitReadTimeMs() < now;) {
            Thread.sleep(5);
        }
        timer.shutdown();
    }

    /** Schedules a delayed message like the broker, which does it before it calls the store. */
    static void schedule(Draft draft, int level) {
        draft.setDelayTimeLevel(level);
        MessageAccessor.putProperty(draft, MessageConst.PROPERTY_REAL_TOPIC, draft.getTopic());
        MessageAccessor.putProperty(draft, MessageConst.PROPERTY_REAL_QUEUE_ID,
            String.valueOf(draft.getQueueId()));
        draft.setTopic(TopicValidator.RMQ_SYS_SCHEDULE_TOPIC);
        draft.setQueueId(level - 1);
    }
}
