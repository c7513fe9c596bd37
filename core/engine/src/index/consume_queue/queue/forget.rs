//! Removes deleted topics of which only the offsets are left. Their names then begin at offset 0,
//! like new ones (docs/design/decisions/102-short-lived-topics.md).

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use super::Unwritten;
use crate::disk::Access;
use crate::error::Result;
use crate::index::consume_queue::{ConsumeQueue, Queues};

impl ConsumeQueue {
    /// Returns true if the table finds the queue under this number within its topic.
    #[inline]
    pub(in crate::index::consume_queue) fn has_key(&self, id: u32) -> bool {
        self.key.load(Ordering::Relaxed) == u64::from(id)
    }

    /// Returns true if the queue is no longer in the table. That is stable only while the append
    /// lock is held.
    #[inline]
    pub(crate) fn is_removed(&self) -> bool {
        self.key.load(Ordering::Relaxed) == u64::MAX
    }

    pub(in crate::index::consume_queue) fn set_removed(&self) {
        self.key.store(u64::MAX, Ordering::Relaxed);
    }

    /// Returns true if the queue is being forgotten, so that its offset is no longer saved.
    pub(in crate::index::consume_queue) fn is_forgotten(&self) -> bool {
        self.forgotten_end.load(Ordering::Acquire) == self.next()
    }

    /// Returns true if the queue was deleted, and has neither records nor a directory.
    fn is_only_a_name(&self) -> bool {
        let Some(end) = self.end_if_empty() else { return !self.had_messages() };
        (self.is_deleted() || self.is_forgotten()) && self.next() == end && self.is_released(end)
    }

    fn may_be_removed(&self) -> bool {
        self.is_forgotten() && self.deleted_below() == 0
    }

    /// Returns true if the queue belongs to a read-only store whose recovery has ended.
    pub(super) fn follows_writer(&self) -> bool {
        self.files.storage.access == Access::Read && self.files.storage.opener.get().is_some()
    }

    /// Empties a queue that the writing process has forgotten and created again.
    pub(super) fn begin_again(&self, state: &mut Unwritten) {
        self.files.forget();
        *state = Unwritten { is_listed: state.is_listed, ..Unwritten::default() };
        // The total of the topic stays, because waiters rely on its growth.
        for offset in [&self.max, &self.min, &self.written, &self.reserved, &self.next.0] {
            offset.store(0, Ordering::Release);
        }
        self.forgotten_end.store(u64::MAX, Ordering::Release);
    }

    /// Notes in a read-only store that the writer no longer lists the queue as deleted below `end`.
    pub(super) fn note_unlisted(&self, end: u64) {
        if self.follows_writer() {
            self.forgotten_end.store(end, Ordering::Release);
        }
    }
}

impl Queues {
    /// Returns the deleted topics of which only the offsets are left, unless they have at most
    /// `kept` queues.
    pub(crate) fn forgettable(&self, kept: usize) -> BTreeSet<String> {
        let mut topics = BTreeSet::new();
        let mut count = 0;
        for queues in self.all().chunk_by(|one, next| one.topic() == next.topic()) {
            if queues.iter().all(|queue| queue.is_only_a_name()) {
                topics.insert(queues[0].topic().to_owned());
                count += queues.len();
            }
        }
        if count > kept { topics } else { BTreeSet::new() }
    }

    /// Returns true if a batch, a cursor or another thread has a queue of the topic.
    pub(crate) fn is_referenced(&self, topic: &str) -> bool {
        !self.table.is_unreferenced(&self.table.lock(), topic)
    }

    /// Has later checkpoints omit these topics, unless they get messages. Makes the removal of
    /// their directories durable.
    pub(crate) fn begin_forgetting(&self, topics: &BTreeSet<String>) -> Result<()> {
        if self.storage.disk.stat(&self.dir)?.is_some() {
            self.storage.disk.sync_dir(&self.dir)?;
        }
        for queue in topics.iter().flat_map(|topic| self.of_topic(topic)) {
            let end = queue.entry_bounds().max.get();
            if queue.is_only_a_name() {
                queue.forgotten_end.store(end, Ordering::Release);
            }
        }
        Ok(())
    }

    /// Removes a topic that no file lists any more, unless it is in use again. Requires: the index
    /// lock and the append lock are held.
    pub(crate) fn remove_forgotten(&self, topic: &str) {
        self.table.remove_topic(topic, ConsumeQueue::may_be_removed);
    }

    /// Removes the topics that the writing process has forgotten. Used by read-only stores.
    pub(crate) fn follow_forgotten(&self) {
        let mut topics = BTreeSet::new();
        for queue in self.all() {
            if queue.is_forgotten() && queue.end_if_empty().is_some() {
                topics.insert(queue.topic().to_owned());
            }
        }
        for topic in topics {
            self.remove_forgotten(&topic);
        }
    }
}
