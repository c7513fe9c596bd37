//! Jobs whose time to live has ended before a delivery.

use std::ops::Range;

use spanlog_engine::base::counters::count;
use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::read::Batch;

use crate::cursor::delivery::Delivery;
use crate::cursor::member::Member;
use crate::cursor::progress::Progress;

impl Member {
    /// Removes the expired messages from a batch, so that the poll passes over them. Returns those
    /// within `offsets`, each with the attempts that it has used.
    pub(super) fn take_expired(
        &self,
        progress: &Progress,
        batch: &mut Batch,
        offsets: &Range<u64>,
    ) -> Vec<(QueueOffset, u32)> {
        let mut expired = Vec::new();
        let never_expires = |offset: QueueOffset| {
            progress.pending().get(&offset.get()).is_some_and(|old| old.never_expires)
        };
        for offset in batch.remove_expired(self.engine.clock(), never_expires) {
            if offsets.contains(&offset.get()) {
                let attempts = progress.pending().get(&offset.get()).map_or(0, |old| old.attempts);
                expired.push((offset, attempts));
            }
        }
        expired
    }

    /// Counts the expired messages that the poll has passed over. If the cursor has dead letters,
    /// they are pending until the poll has moved them there.
    pub(super) fn expire(
        &self,
        queue: u32,
        progress: &mut Progress,
        delivery: &mut Delivery,
        expired: Vec<(QueueOffset, u32)>,
    ) {
        for (offset, attempts) in expired {
            count(&self.cursors.counters.expired_messages, 1);
            if delivery.settings.max_attempts().is_some() {
                progress.expire(offset.get(), attempts, delivery.id, delivery.moved_ms);
                delivery.exhausted.push(delivery.lease(queue, offset));
            } else {
                delivery.is_incomplete = true;
            }
        }
    }
}
