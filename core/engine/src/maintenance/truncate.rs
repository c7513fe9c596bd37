//! Removes the end of a fenced log, or all of it, so that it can continue with other bytes.

use crate::base::offsets::{NextOffsets, Position};
use crate::engine::Engine;
use crate::engine::background::Checkpointer;
use crate::engine::losses::trim_losses;
use crate::error::Result;
use crate::files::{SAVED, private_dir};
use crate::log::{LogState, salvage};
use crate::maintenance::cleaner::{Cleaner, trim_derived};

/// Removes the records from `end` on, and releases their queue offsets. They are saved in a
/// file if there is room. Requires: they are not acknowledged, the log is fenced, and no other
/// thread copies records.
pub fn truncate(engine: &Engine, end: Position) -> Result<()> {
    let log = &engine.log;
    engine.check_writable()?;
    log.flush_to(log.appended())?;
    if log.snapshot().prefixes().iter().any(|prefix| end < prefix.range.end) {
        // Only an opening can make a prefix shorter.
        log.status.poison("records that are offline have to be truncated");
        return log.status.check_not(LogState::Poisoned);
    }
    engine.index_to(end)?;
    let dir = private_dir(&engine.root).join(SAVED);
    match salvage(engine.disk.as_ref(), &log.snapshot(), end, &dir) {
        Ok(None) => {}
        Ok(Some((records, path))) => {
            log::warn!("removing {records} unacknowledged records; see {}", path.display());
        }
        Err(error) => log::warn!("cannot save the unacknowledged records from {end}: {error}"),
    }
    let mut indexing = engine.indexer.lock();
    indexing.discard_pending(&engine.indexer.pending);
    engine.indexer.pending.drop_kept_from(end);
    log.raw().truncate(end)?;
    log.raw().clear_damage(&(end..Position::MAX_STORED));
    // The records that stay take their offsets again when they are indexed.
    engine.queues.all().iter().for_each(|queue| queue.release_unindexed());
    drop(indexing);
    // The next call would find nothing to truncate, but an opening trims the list again.
    trim_losses(engine, true).inspect_err(|_| log.status.poison("the list of losses is outdated"))
}

impl Cleaner {
    /// Deletes the whole log, which continues at `base`, and each queue at its offset in `offsets`.
    /// For a copy that lacks records which its source has deleted. Requires: the log is fenced
    /// and acknowledged, and no other thread copies records.
    pub fn restart_at(&self, base: Position, offsets: &NextOffsets) -> Result<()> {
        let _schedule = self.deleting.lock();
        let engine = &self.engine;
        engine.check_writable()?;
        engine.index_to(base)?;
        // First, because no record shows the offsets of queues whose messages have all expired.
        Checkpointer::new(engine).reserve_offsets(offsets)?;
        let indexing = engine.indexer.lock();
        engine.log.raw().restart_at(base)?;
        drop(indexing);
        self.engine.log.remove_expired_files()?;
        engine.index_to(base)?;
        // A queue with entries in memory would need fillers up to its new offset.
        engine.write_entries(true);
        trim_derived(engine)?;
        for ((topic, id), &offset) in offsets {
            let queue = engine.queues.find_or_create(topic, *id);
            queue.trim(offset, base)?;
            queue.expect_gap(offset);
            queue.reserve_below(offset);
        }
        engine.probe();
        Checkpointer::new(engine).write(false)
    }
}
