//! What an engine does when its log is copied to or from other nodes. `log/acks.rs` has the
//! watermark on which this rests.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::engine::Engine;
use crate::error::Result;
use crate::layout::{ACKNOWLEDGED, SAVED, private_dir};
use crate::log::salvage;

impl Engine {
    pub(crate) fn acknowledged_path(&self) -> PathBuf {
        private_dir(&self.root).join(ACKNOWLEDGED)
    }

    /// Sets durably whether readers see new records only once they are acknowledged. Requires: no
    /// thread appends.
    pub fn require_acks(&self, are_required: bool) -> Result<()> {
        let log = &self.log;
        if are_required == log.acknowledged().is_some() {
            return Ok(());
        }
        self.check_writable()?;
        log.flush_to(log.appended())?;
        if are_required {
            return log.limit_to(self.disk.as_ref(), &self.acknowledged_path(), log.appended());
        }
        log.remove_limit(self.disk.as_ref(), &self.acknowledged_path())?;
        self.notify_appended();
        Ok(())
    }

    /// Says up to which position enough other nodes have the log, and wakes readers. The position
    /// may be lower than before. Requires: a record ends there, or it is past the end of the log.
    pub fn set_replicated(&self, position: Position) {
        self.log.set_replicated(position);
        if self.indexed() < self.log.visible().end() {
            self.notify_appended();
        }
    }

    /// Returns true if appends are refused because too few followers have room for them.
    #[inline]
    #[must_use]
    pub fn has_full_followers(&self) -> bool {
        self.directories.shortage.has_full_followers.load(Ordering::Relaxed)
    }

    /// Sets [`Engine::has_full_followers`].
    pub fn set_full_followers(&self, are_full: bool) {
        if are_full != self.has_full_followers() {
            self.directories.space.set();
            self.directories.shortage.has_full_followers.store(are_full, Ordering::Relaxed);
        }
    }

    /// Removes the records from `end` on, and releases their queue offsets. They are saved in a
    /// file if there is room. Requires: they are not acknowledged, the log is fenced, and no other
    /// thread copies records.
    pub fn truncate(&self, end: Position) -> Result<()> {
        let log = &self.log;
        self.check_writable()?;
        log.flush_to(log.appended())?;
        self.index_to(end)?;
        let dir = private_dir(&self.root).join(SAVED);
        match salvage(self.disk.as_ref(), &log.snapshot(), end, &dir) {
            Ok(None) => {}
            Ok(Some((records, path))) => {
                log::warn!("removing {records} unacknowledged records; see {}", path.display());
            }
            Err(error) => log::warn!("cannot save the unacknowledged records from {end}: {error}"),
        }
        let mut indexing = self.indexer.lock();
        indexing.discard_pending(&self.indexer.pending);
        log.truncate(end)?;
        // The records that stay take their offsets again when they are indexed.
        self.queues.all().iter().for_each(|queue| queue.release_unindexed());
        Ok(())
    }
}
