//! Closing an engine, so that the next open needs no recovery.
//!
//! [`Engine::close`] refuses further calls. The caller then stops the background steps, and
//! [`Engine::shut_down`] makes everything durable and closes the files.

use crate::base::offsets::Position;
use crate::directory::{save_manifests, with_logged};
use crate::engine::Engine;
use crate::engine::backfill::{are_keys_far_behind, is_backfilling};
use crate::engine::background::{Checkpointer, sync_last_name};
use crate::engine::damage::{review_damage, save_damage};
use crate::engine::deletions::latest_store_ms;
use crate::engine::losses::has_had_losses;
use crate::error::{ErrorKind, Result};
use crate::files::ABORT;
use crate::index::condition::WaitCondition;
use crate::log::LogState;
use crate::record::MessageView;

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
    /// a read-only store it is not called. If it returns false, they still need a recovery.
    ///
    /// # Errors
    /// Those of the disk and of `save`. The files are closed anyway, and the next open recovers the
    /// store.
    pub fn shut_down(&self, was_clean: bool, save: impl FnOnce() -> Result<bool>) -> Result<()> {
        assert!(self.is_closed(), "an engine is closed before it is shut down");
        self.log.stop_appends();
        if is_backfilling(self) {
            // Waits for a step that a caller is taking.
            drop(self.losses.restoring.lock());
        }
        let outcome = if self.options.read_only { Ok(()) } else { persist(self, was_clean, save) };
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
}

fn persist(engine: &Engine, was_clean: bool, save: impl FnOnce() -> Result<bool>) -> Result<()> {
    // First, because the damage may make the rest fail.
    review_damage(engine);
    save_damage(engine);
    engine.log.left_behind().flush_and_report(|| {
        finish_log(engine)?;
        if save()? { mark_clean(engine, was_clean) } else { Checkpointer::new(engine).write(false) }
    })
}

/// Makes the log durable and indexes it. Requires: appends have stopped.
fn finish_log(engine: &Engine) -> Result<()> {
    let end = engine.log.appended();
    engine.log.flush_to(end)?;
    engine.index_to(end)?;
    engine.queues.raise_min(engine.log.start())?;
    if !are_keys_far_behind(engine)
        && let Err(error) = engine.wait_keys_indexed()
    {
        log::warn!("the key index is incomplete: {error}");
    }
    // An empty last segment was not flushed, so make its file name durable here.
    sync_last_name(&engine.log)
}

/// Writes the last checkpoint, and marks the store as closed cleanly unless it needs recovery.
/// `was_clean` is true if it needed none when it was opened. Requires: the log is finished.
fn mark_clean(engine: &Engine, was_clean: bool) -> Result<()> {
    debug_assert_eq!(engine.log.flushed(), engine.log.appended(), "a finished log is durable");
    Checkpointer::new(engine).write(true)?;
    let closed = (engine.log.durable(), latest_store_ms(engine));
    if let Err(error) = with_logged(&engine.directories, |logged| logged.closed = closed) {
        log::debug!("the manifests do not get the end of the log: {error}");
    }
    save_manifests(&engine.directories);
    if engine.log.status.is(LogState::EndMissing) && !was_clean {
        // The log must be recovered once its end is back online.
        return Ok(());
    }
    if engine.log.has_torn_write() {
        // Recovery has to erase it. After later records, it would look like corruption.
        return Ok(());
    }
    if engine.queues.has_failures() || engine.queues.has_bad_files() {
        // Some index entries could not be written. RocketMQ only rebuilds them after a crash.
        return Ok(());
    }
    if let Err(error) = finish_key_recovery(engine, was_clean) {
        log::warn!("the key index still needs recovery: {error}");
        return Ok(());
    }
    engine.disk.remove(&engine.root.join(ABORT))?;
    engine.disk.sync_dir(&engine.root)?;
    // Another program may continue the log.
    if !engine.log.status.is(LogState::EndMissing) {
        engine.log.ceilings.remove()?;
    }
    // Refill the reserve: the next open needs an inode.
    engine.directories.reserve().refill();
    Ok(())
}

fn finish_key_recovery(engine: &Engine, was_clean: bool) -> Result<()> {
    // Excludes a rebuild.
    let _indexing = engine.indexer.lock();
    let keys = &engine.keys;
    let store_ms = |position| store_ms_at(engine, position);
    if !was_clean && keys.is_writable() && keys.lag(engine.log.start()..engine.indexed()) == 0 {
        // The crash may have taken all the records of a file.
        keys.remove_stray_files()?;
    }
    if has_had_losses(engine)
        && let Err(error) = keys.check_end_time(store_ms)
    {
        log::debug!("cannot check the header of the key index: {error}");
    }
    keys.finish_recovery(store_ms)
}

/// Returns the store time of a record, or `None` if it is deleted or destroyed.
fn store_ms_at(engine: &Engine, position: Position) -> Result<Option<i64>> {
    let mut reader = engine.log.reader();
    if position < reader.start() || reader.lost_range(position).is_some() {
        return Ok(None);
    }
    let directory = reader.segment_at(position)?.directory();
    // Closing does not wait for a disk that hangs.
    let read = engine.directories.drives().call_to_read(directory, move || {
        let Some(span) = reader.record(position)? else { return Ok(None) };
        Ok(MessageView::parse(reader.bytes(span)).ok().map(|view| view.store_ms()))
    });
    match read {
        Err(error) if error.kind() == ErrorKind::Corrupt => Ok(None),
        read => read,
    }
}
