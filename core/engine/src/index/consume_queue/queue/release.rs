//! Deletes the files and directories of queues whose messages have all left the log. Such a queue
//! is only a row of the offset table (docs/design/decisions/102-short-lived-topics.md).

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::error::Result;
use crate::index::consume_queue::{ConsumeQueue, Queues};

/// A queue without messages that may have files, and its end when it was found.
pub(crate) type Unused = (Arc<ConsumeQueue>, u64);

impl ConsumeQueue {
    /// Returns true if the queue is known to have files, or needs some for its messages.
    pub(crate) fn takes_space(&self) -> bool {
        let bounds = self.entry_bounds();
        bounds.min < bounds.max || self.reserved_end().get() < self.next() || self.has_files()
    }

    fn has_files(&self) -> bool {
        self.files.covered().1 > 0
    }

    /// Returns the end of the queue if it has had messages, and none is left in the log.
    pub(super) fn end_if_empty(&self) -> Option<u64> {
        let bounds = self.entry_bounds();
        let is_empty = bounds.min == bounds.max && self.had_messages();
        if is_empty { Some(bounds.max.get()) } else { None }
    }

    /// Returns the position of the last message that was deleted with the topic, if it is known.
    #[must_use]
    pub fn last_deleted_position(&self) -> Option<Position> {
        let end = self.deleted_below();
        if let Ok(Some((_, last))) = self.next_entry(end.checked_sub(1)?, end) {
            return Some(last.position);
        }
        let state = self.state.0.lock();
        if state.released_at == Some(end) { state.released_position } else { None }
    }

    /// Returns true if the queue, which ends at `end`, is known to have no directory.
    pub(super) fn is_released(&self, end: u64) -> bool {
        !self.has_files() && self.state.0.lock().released_at == Some(end)
    }

    /// Deletes the directory of the queue, unless it has got a message since it ended at `end`.
    fn release(&self, end: u64) -> Result<()> {
        self.open()?;
        let position = self.last_position().unwrap_or_default();
        let mut state = self.state.0.lock();
        if self.is_empty(&state) && state.end() == end {
            self.files.remove_all()?;
            state.released_at = Some(end);
            state.released_position = position;
        }
        Ok(())
    }
}

impl Queues {
    /// Returns the number of queues that have files, or need some.
    pub(crate) fn count_with_files(&self) -> usize {
        self.all().iter().filter(|queue| queue.takes_space()).count()
    }

    /// Returns the number of queues that have messages in the log.
    pub(crate) fn count_with_messages(&self) -> usize {
        self.all().iter().filter(|queue| queue.end_if_empty().is_none()).count()
    }

    /// Returns the queues whose files can be deleted: those of deleted topics, and the other empty
    /// ones if there are many. `is_whole` is false if the log lacks messages that may return.
    pub(crate) fn unused(&self, is_whole: bool) -> Result<Vec<Unused>> {
        let start = self.start();
        let mut topics = None;
        let mut deleted = Vec::new();
        let mut expired = Vec::new();
        for queue in self.all() {
            let Some(end) = queue.end_if_empty() else { continue };
            if queue.is_released(end) || self.is_batch_topic(queue.topic()) {
                continue;
            }
            if !queue.has_files() {
                if topics.is_none() {
                    topics = Some(BTreeSet::from_iter(self.directories(&self.dir)?));
                }
                if topics.as_ref().is_some_and(|topics| !topics.contains(queue.topic())) {
                    queue.state.0.lock().released_at = Some(end);
                    continue;
                }
            }
            // A restore needs the entries of lost messages.
            if !is_whole && !matches!(queue.last_position(), Ok(Some(last)) if last < start) {
                continue;
            }
            if queue.deleted_below() > 0 && queue.deleted_below() >= end {
                deleted.push((queue, end));
            } else {
                expired.push((queue, end));
            }
        }
        if expired.len() > self.storage.limits.expired_queues {
            deleted.append(&mut expired);
        }
        Ok(deleted)
    }

    /// Deletes the directories of these queues, and those of their topics if they are empty then.
    /// Requires: the checkpoint lock is held, and the saved offset table has no messages for them.
    pub(crate) fn release(&self, unused: &[Unused]) -> Result<()> {
        let mut outcome = Ok(());
        let mut topics = BTreeSet::new();
        for (queue, end) in unused {
            self.syncing.lock().durable_dirs.remove(&queue.files.dir);
            outcome = outcome.and(queue.release(*end));
            topics.insert(queue.topic());
        }
        for topic in topics {
            let dir = self.dir.join(topic);
            self.syncing.lock().durable_dirs.remove(&dir);
            outcome = outcome.and(self.release_topic(&dir));
        }
        outcome
    }

    fn release_topic(&self, dir: &Path) -> Result<()> {
        let disk = &self.storage.disk;
        if disk.stat(dir)?.is_some() && disk.list(dir)?.is_empty() {
            disk.remove(dir)?;
        }
        Ok(())
    }

    /// Returns true if [`Queues::unused`] may have changed since the last call.
    pub(crate) fn take_emptied(&self) -> bool {
        self.has_emptied.swap(false, Ordering::AcqRel)
    }

    /// Makes the next [`Queues::take_emptied`] return true.
    pub(crate) fn set_emptied(&self) {
        self.has_emptied.store(true, Ordering::Release);
    }
}
