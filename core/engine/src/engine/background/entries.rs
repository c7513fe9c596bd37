//! When index entries are written. The index step only writes those of queues that have many.

use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::directory::BoundedRoot;
use crate::engine::Engine;
use crate::error::Result;

impl Engine {
    /// Returns the position below which the entries of records may be written.
    ///
    /// Recovery does not open the files of many queues, so it could not remove entries whose
    /// records a power failure has lost.
    pub(super) fn entry_limit(&self) -> Position {
        // Loaded first: a checkpoint that counts many queues then flushes these records.
        let appended = self.log.appended();
        if self.queues.count() > self.queues.few() { self.log.flushed() } else { appended }
    }

    /// Writes the entries that are in memory, without a flush. Includes queues whose files could
    /// not be written before if `retry` is true.
    pub(crate) fn write_entries(&self, retry: bool) {
        let indexed = self.indexed();
        let limit = self.entry_limit();
        if self.queues.unwritten() > 0 {
            // A write would wait with the lock of its queue, which readers need.
            BoundedRoot::wait_for_thaw(&self.directories);
            self.queues.write(limit, retry);
        }
        self.checkpoints.written.fetch_max(indexed.min(limit).get(), Ordering::AcqRel);
    }

    /// Like [`Engine::write_entries`], but only for the queues that could not be written before.
    pub(super) fn write_failed_entries(&self) {
        BoundedRoot::wait_for_thaw(&self.directories);
        self.queues.write_failed(self.entry_limit());
    }

    /// Writes the entries that are in memory, unless that takes long.
    pub fn write_few_entries(&self) {
        if self.queues.changed() <= self.queues.few()
            && (self.queues.unwritten() == 0 || BoundedRoot::check(&self.directories).is_ok())
        {
            self.write_entries(false);
        }
    }

    /// Indexes the records below `end` and writes their entries, because RocketMQ recovers only the
    /// last segments after a crash.
    ///
    /// # Errors
    /// Those of [`Engine::flush_and_index_to`], or `Offline` if the root is frozen.
    pub fn write_entries_to(&self, end: Position) -> Result<()> {
        let is_behind = || self.checkpoints.written.load(Ordering::Acquire) < end.get();
        if is_behind() {
            BoundedRoot::check(&self.directories)?;
        }
        self.flush_and_index_to(end)?;
        if is_behind() {
            if self.entry_limit() < end {
                self.log.flush_to(end)?;
            }
            self.write_entries(false);
        }
        Ok(())
    }
}
