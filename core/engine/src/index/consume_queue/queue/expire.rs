//! Messages that have expired by the retention of their topic. A queue hides them until their
//! segments are deleted. The caller decides which ones these are.

use std::sync::atomic::Ordering;

use crate::base::offsets::NextOffsets;
use crate::disk::Access;
use crate::index::consume_queue::{ConsumeQueue, Queues};
use crate::record::MessageView;

impl ConsumeQueue {
    /// Returns the offset below which all messages have expired by the retention of their topic.
    #[must_use]
    pub fn expired_below(&self) -> u64 {
        self.expired_below.load(Ordering::Acquire)
    }

    /// Returns the offset below which no message is returned, although the log may have it.
    pub(super) fn hidden_below(&self) -> u64 {
        self.deleted_below().max(self.expired_below())
    }
}

impl Queues {
    /// Returns true if a queue may hide expired messages.
    #[must_use]
    pub fn has_expired(&self) -> bool {
        self.has_expired.load(Ordering::Acquire)
    }

    /// Returns true if the message was deleted with its topic, or has expired by its retention.
    pub(crate) fn is_hidden(&self, view: &MessageView<'_>) -> bool {
        if self.has_expired()
            && view.has_index_entry()
            && let Some(queue) = self.find(view.topic(), view.queue())
            && view.queue_offset().get() < queue.expired_below()
        {
            return true;
        }
        self.is_deleted(view)
    }

    /// Sets [`ConsumeQueue::expired_below`] of one queue.
    pub fn expire(&self, queue: &ConsumeQueue, end: u64) {
        self.has_expired.store(true, Ordering::Release);
        queue.expired_below.store(end, Ordering::Release);
    }

    /// Sets [`ConsumeQueue::expired_below`] of all queues. Requires: no other thread does.
    pub fn set_expired(&self, ends: &NextOffsets) {
        if self.has_expired() {
            for queue in self.all() {
                if queue.expired_below() > 0
                    && !ends.contains_key(&(queue.topic().to_owned(), queue.id()))
                {
                    queue.expired_below.store(0, Ordering::Release);
                }
            }
        }
        for ((topic, id), end) in ends {
            if self.storage.access == Access::Read {
                // The reader may not have reached these messages yet.
                self.expire(self.find_or_create(topic, *id), end.get());
            } else if let Some(queue) = self.find(topic, *id) {
                // Later messages must not count as expired, even if the log was truncated.
                self.expire(queue, queue.next().min(end.get()));
            }
        }
        self.has_expired.store(!ends.is_empty(), Ordering::Release);
    }
}
