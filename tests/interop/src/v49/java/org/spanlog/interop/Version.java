package org.spanlog.interop;

import java.io.IOException;
import org.apache.rocketmq.common.BrokerConfig;
import org.apache.rocketmq.store.DefaultMessageStore;
import org.apache.rocketmq.store.MessageExtBrokerInner;
import org.apache.rocketmq.store.config.BrokerRole;
import org.apache.rocketmq.store.config.MessageStoreConfig;
import org.apache.rocketmq.store.stats.BrokerStatsManager;

/** Code that is specific to RocketMQ 4.9. */
final class Version {
    /** A message to be stored. */
    static final class Draft extends MessageExtBrokerInner {
    }

    private Version() {
    }

    static DefaultMessageStore construct(MessageStoreConfig config) throws IOException {
        return new DefaultMessageStore(config, new BrokerStatsManager("oracle", true),
            (topic, queueId, offset, tags, time, filter, properties) -> { }, new BrokerConfig()) {
            /** Disabled: rebuilt queues would deliver all scheduled messages after a second. */
            @Override
            public void handleScheduleMessageService(BrokerRole role) {
            }
        };
    }

    static void deliver(DefaultMessageStore store) {
        throw new UnsupportedOperationException("RocketMQ 4.9 has no timer");
    }

    /** Schedules a delayed message. In 4.9, the store itself changes its topic. */
    static void schedule(Draft draft, int level) {
        draft.setDelayTimeLevel(level);
    }
}
