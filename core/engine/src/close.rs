//! Closing an engine, so that the next open needs no recovery.
//!
//! The steps are [`Engine::close`], [`Engine::seal`], [`Engine::mark_clean`] and
//! [`Engine::close_files`]. The caller stops the background steps after the first, and saves its
//! own files after the second.

use std::sync::atomic::Ordering;

use crate::condition::WaitCondition;
use crate::engine::Engine;
use crate::error::Result;
use crate::layout::ABORT;

impl Engine {
    /// Marks the store as closed and wakes all waiters. Returns false if it was closed before.
    pub fn close(&self) -> bool {
        let is_first = !self.closed.swap(true, Ordering::AcqRel);
        if is_first {
            self.waiting.close(WaitCondition::raise);
            self.directories.space.close();
        }
        is_first
    }

    /// Waits for running appends and accepts no more. Then makes the log durable and indexes it.
    pub fn seal(&self) -> Result<()> {
        assert!(self.is_closed(), "only a closed engine is sealed");
        self.log.seal();
        let end = self.log.appended();
        self.log.flush_to(end)?;
        self.index_to(end)?;
        self.queues.raise_min(self.log.start())?;
        if let Err(error) = self.wait_keys_indexed() {
            log::warn!("the key index is incomplete: {error}");
        }
        // An empty last segment was not flushed, so make its file name durable here.
        self.sync_last_name()
    }

    /// Writes the last checkpoint, and marks the store as closed cleanly unless it needs recovery.
    /// `was_clean` is true if it needed none when it was opened. Requires: the engine is sealed.
    pub fn mark_clean(&self, was_clean: bool) -> Result<()> {
        self.write_checkpoint(true)?;
        if self.log.no_appends.is_some() && !was_clean {
            // The log must be recovered once its end is back online.
            return Ok(());
        }
        if self.queues.unpublished() > 0 || self.queues.has_lost_file() {
            // Some index entries could not be written. RocketMQ only rebuilds them after a crash.
            return Ok(());
        }
        self.disk.remove(&self.root.join(ABORT))?;
        self.disk.sync_dir(&self.root)?;
        // Refill the reserve: the next open needs an inode.
        self.directories.refill_reserve();
        Ok(())
    }

    /// Closes and unmaps all files, except for those that batches and slices use.
    pub fn close_files(&self) {
        self.log.close_files();
        self.keys.close_files();
        self.budget.close();
    }
}
