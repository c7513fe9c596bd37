//! Fits the files that retention never deletes to a capacity that was changed: the last segment,
//! the reserved one, and the last files of the indexes. Also deletes the files of empty queues,
//! and the saved files of deleted segments.

use crate::directory::{SavedFiles, SegmentReserve, queue_file_len_for};
use crate::disk::is_inaccessible;
use crate::engine::background::{Checkpointer, are_too_many_queues, is_log_whole};
use crate::error::Result;
use crate::index::consume_queue::{INDEX_ENTRY_BYTES, release, shorten};
use crate::log::{LogState, Purpose};
use crate::maintenance::cleaner::Cleaner;

/// The queues get shorter files once their expired entries take this share of the capacity.
const EXPIRED_SHARE: u64 = 16;

/// The files are only rewritten if they become this many times shorter.
const MIN_SHORTENING: u64 = 4;

/// They are not rewritten while the other entries take more, because those pass through memory.
const MAX_REWRITTEN_BYTES: u64 = 256 << 20;

impl Cleaner {
    /// Frees the space that the store has only taken because its capacity was higher. Also blocks
    /// until a deletion that began before the call has ended.
    pub fn apply_capacity(&self) {
        let _schedule = self.deleting.lock();
        self.fit_files();
    }

    /// Deletes the files of queues without records, unless cleaning has done so since the store was
    /// opened. Passes over inaccessible ones, so that they keep only their own names.
    pub fn release_empty_queues(&self) -> Result<()> {
        let _schedule = self.deleting.lock();
        // Checked under the lock: `close` waits for it.
        self.engine.check_open()?;
        match self.release_queues() {
            Err(error) if is_inaccessible(&error) => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    /// Deletes the files of those queues of a deleted topic of which the store knows no message.
    /// Cleaning does not find them. Requires: no part of the log is offline.
    pub fn release_orphans(&self, topic: &str) -> Result<()> {
        let engine = &self.engine;
        let orphans = release::orphans(&engine.queues, topic)?;
        if orphans.is_empty() {
            return Ok(());
        }
        let _checkpointer = Checkpointer::new(engine);
        // After the final checkpoint, the files belong to the next process that opens the store.
        engine.check_open()?;
        release::delete_files(&engine.queues, &orphans)?;
        release::sync_deletions(&engine.queues)
    }

    /// Called before each decision to delete unexpired segments, so that none is deleted for space
    /// that holds no messages. Requires: the lock `deleting` is held.
    pub(super) fn fit_files(&self) {
        if self.engine.log.status.is(LogState::ReadOnly) || self.engine.is_closed() {
            return;
        }
        if self.release_saved_files() {
            self.engine.probe();
        }
        let steps = [
            Self::release_queues,
            Self::fit_reserve,
            Self::fit_queue_files,
            Self::fit_key_index,
            Self::fit_last_segment,
        ];
        for step in steps {
            match step(self) {
                Ok(true) => drop(self.engine.probe()),
                Ok(false) => {}
                // The next round tries again.
                Err(error) => log::debug!("cannot fit a file to the capacity yet: {error}"),
            }
        }
    }

    /// Returns true if queues without messages lose their files.
    pub(super) fn release_queues(&self) -> Result<bool> {
        let queues = &self.engine.queues;
        if !release::take_emptied(queues) {
            return Ok(false);
        }
        Checkpointer::new(&self.engine)
            .release_queues()
            .inspect_err(|_| release::set_emptied(queues))
    }

    /// Returns true if saved files are deleted, because the log has passed their positions.
    pub(super) fn release_saved_files(&self) -> bool {
        SavedFiles::of(&self.engine.directories).remove_before(self.engine.log.start())
    }

    /// Returns true if a reserve of more than one segment is reduced, because the capacity has no
    /// room for it.
    fn fit_reserve(&self) -> Result<bool> {
        let directories = &self.engine.directories;
        let reserve = SegmentReserve::of(directories);
        if self.engine.policy().capacity == 0
            || reserve.bytes()? <= SegmentReserve::file_len(directories.segment_limit())
        {
            return Ok(false);
        }
        directories.probe();
        if !self.needs_force() {
            return Ok(false);
        }
        let before = reserve.bytes()?;
        reserve.release()?;
        // By the next round, appends may have taken the room.
        if let Err(error) = reserve.resize(directories.segment_limit()) {
            log::debug!("cannot reserve space for moving messages: {error}");
        }
        Ok(reserve.bytes()? < before)
    }

    /// Returns true if the consume queues get shorter files.
    fn fit_queue_files(&self) -> Result<bool> {
        let engine = &self.engine;
        let queues = &engine.queues;
        let capacity = engine.policy().capacity;
        let weight = engine.disk.limits().queue_weight;
        let len = queue_file_len_for(capacity).div_ceil(weight).next_multiple_of(INDEX_ENTRY_BYTES);
        if capacity == 0 || len > shorten::file_len(queues) / MIN_SHORTENING {
            return Ok(false);
        }
        let live_bytes = shorten::live_bytes(queues);
        if queues.file_bytes().saturating_sub(live_bytes) < capacity / EXPIRED_SHARE / weight
            || live_bytes > capacity.min(MAX_REWRITTEN_BYTES)
        {
            return Ok(false);
        }
        // This lock comes before `deleting`. It also keeps restores from writing entries.
        let Some(change) = engine.directories.try_change() else { return Ok(false) };
        if !is_log_whole(engine) {
            return Ok(false);
        }
        log::info!("rewriting the consume queues in files that fit the capacity");
        queues.all().iter().try_for_each(|queue| queue.open())?;
        Checkpointer::new(engine).shorten_queue_files(&change, len)?;
        Ok(true)
    }

    /// Returns true if the key index gets another shape.
    fn fit_key_index(&self) -> Result<bool> {
        let engine = &self.engine;
        let policy = engine.policy();
        if policy.index_slots.is_some()
            || policy.index_entries.is_some()
            || !engine.keys.is_writable()
        {
            return Ok(false);
        }
        let current = engine.keys.shape();
        let limit = engine.directories.segment_limit();
        let fitted = current.fitted_to(limit, engine.options.segment_size);
        if fitted == current {
            return Ok(false);
        }
        log::info!("rebuilding the key index in files that fit the capacity");
        Checkpointer::new(engine).rebuild_keys_as(fitted)?;
        engine.notifiers.index.notify_always();
        Ok(true)
    }

    /// Returns true if the last segment is ended.
    fn fit_last_segment(&self) -> Result<bool> {
        let log = &self.engine.log;
        if self.check_leading().is_err() {
            return Ok(false);
        }
        if self.only_segment_keeps_too_much() {
            log.end_segment(Purpose::FreesOldest)?;
        } else if !log.end_oversized_segment()? {
            return Ok(false);
        }
        self.engine.publish_appended()?;
        Ok(true)
    }

    /// Returns true if space is needed, and long saved files or the files of many queues depend on
    /// the only segment. Appends prevent the latter, unless the store is reopened often or its
    /// queues are used again.
    fn only_segment_keeps_too_much(&self) -> bool {
        let engine = &self.engine;
        let directories = &engine.directories;
        let snapshot = engine.log.snapshot();
        let [only] = snapshot.segments() else { return false };
        if !directories.is_full() && !self.needs_force() {
            return false;
        }
        let saved_bytes = SavedFiles::of(directories).bytes_in(only.base()..only.end());
        if saved_bytes >= directories.segment_limit() {
            return true;
        }
        only.base() < engine.log.appended()
            && are_too_many_queues(engine, release::count_with_messages(&engine.queues) as u64)
    }
}
