//! Closing an engine, so that the next open needs no recovery.
//!
//! [`Engine::close`] refuses further calls. The caller then stops the background steps, and
//! [`Engine::shut_down`] makes everything durable and closes the files.

use crate::engine::Engine;
use crate::error::Result;
use crate::files::ABORT;
use crate::index::condition::WaitCondition;
use crate::log::LogState;

impl Engine {
    /// Marks the store as closed and wakes all waiters. Returns false if it was closed before.
    pub fn close(&self) -> bool {
        let is_first = self.log.status.enter(LogState::Closing);
        if is_first {
            self.waiting.close(WaitCondition::raise);
            self.directories.space().close();
            self.log.acks.end_term();
        }
        is_first
    }

    /// Makes everything durable, marks the store as closed cleanly, and closes all files except
    /// for those that batches and slices use. Requires: the engine is closed, and no step runs.
    ///
    /// `was_clean` is [`Recovery::was_clean`](crate::recovery::Recovery::was_clean). `save` writes
    /// the caller's own files, after the log has become durable and before the store is marked. In
    /// a read-only store it is not called.
    ///
    /// # Errors
    /// Those of the disk and of `save`. The files are closed anyway, and the next open recovers the
    /// store.
    pub fn shut_down(&self, was_clean: bool, save: impl FnOnce() -> Result<()>) -> Result<()> {
        assert!(self.is_closed(), "an engine is closed before it is shut down");
        self.log.stop_appends();
        let persist = || {
            self.finish_log()?;
            save()?;
            self.mark_clean(was_clean)
        };
        let outcome = if self.options.read_only { Ok(()) } else { persist() };
        if outcome.is_err() {
            // They show the next open which offsets were assigned, even if the disk is lost.
            self.write_entries(false);
        }
        self.log.close_files();
        self.queues.close_file_system();
        self.keys.close_files();
        self.budget.close();
        outcome
    }

    /// Makes the log durable and indexes it. Requires: appends have stopped.
    fn finish_log(&self) -> Result<()> {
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
    /// `was_clean` is true if it needed none when it was opened. Requires: the log is finished.
    fn mark_clean(&self, was_clean: bool) -> Result<()> {
        debug_assert_eq!(self.log.flushed(), self.log.appended(), "a finished log is durable");
        self.write_checkpoint(true)?;
        if self.log.status.is(LogState::EndMissing) && !was_clean {
            // The log must be recovered once its end is back online.
            return Ok(());
        }
        if self.log.has_torn_write() {
            // Recovery has to erase it. After later records, it would look like corruption.
            return Ok(());
        }
        if self.queues.has_failures() || self.queues.has_lost_file() {
            // Some index entries could not be written. RocketMQ only rebuilds them after a crash.
            return Ok(());
        }
        self.disk.remove(&self.root.join(ABORT))?;
        self.disk.sync_dir(&self.root)?;
        // Refill the reserve: the next open needs an inode.
        self.directories.reserve().refill();
        Ok(())
    }
}
