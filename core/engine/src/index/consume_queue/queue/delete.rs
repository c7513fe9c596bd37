//! Deleted topics. A queue hides its deleted messages but keeps their index entries, so that it
//! still matches the log.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use crate::index::consume_queue::{ConsumeQueue, Queues};
use crate::record::MessageView;

impl ConsumeQueue {
    /// Returns the offset below which all messages were deleted with their topic.
    #[must_use]
    pub fn deleted_below(&self) -> u64 {
        self.deleted_below.load(Ordering::Acquire)
    }

    /// Returns true if the topic was deleted, and the queue has had no message since.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        (1..=self.deleted_below()).contains(&self.bounds().max.get())
    }
}

impl Queues {
    /// Returns the offsets below which messages were deleted, by topic and number. None is 0.
    #[must_use]
    pub fn deletions(&self) -> BTreeMap<(String, u32), u64> {
        self.table.lock().deletions.clone()
    }

    /// Sets [`ConsumeQueue::deleted_below`] of all queues.
    pub(crate) fn set_deletions(&self, deletions: &BTreeMap<(String, u32), u64>) {
        // Creating a queue takes the lock, too.
        let queues: Vec<_> =
            deletions.keys().map(|(topic, id)| self.find_or_create(topic, *id)).collect();
        let mut lists = self.table.lock();
        for name in lists.deletions.keys().filter(|name| !deletions.contains_key(name)) {
            let queue = lists.find(&name.0, name.1).expect("a listed queue is not removed");
            queue.deleted_below.store(0, Ordering::Release);
        }
        let current = &mut lists.deletions;
        for (queue, &end) in queues.into_iter().zip(deletions.values()) {
            queue.deleted_below.store(end, Ordering::Release);
        }
        current.clone_from(deletions);
        current.retain(|_, end| *end > 0);
        self.has_emptied.store(true, Ordering::Release);
    }

    /// Returns true if the message was deleted with its topic.
    #[must_use]
    pub fn is_deleted(&self, view: &MessageView<'_>) -> bool {
        let Some(queue) = self.find(view.topic(), view.queue()) else { return false };
        view.has_index_entry() && view.queue_offset().get() < queue.deleted_below()
    }
}
