//! Changes of the directories of an open store.

use std::path::Path;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::retention::Usage;
use spanlog_engine::engine::ceilings::add_directory;
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::index::missing::Restoration;
use spanlog_engine::log::LogState;
use spanlog_engine::maintenance::cleaner::{has_key_files, look_for_stray_key_files};
use spanlog_engine::maintenance::heal::{heal_from_old_files, restore_backup};
use spanlog_engine::maintenance::loss::{abandon_missing, remove_directory};
use spanlog_engine::maintenance::redundancy::heal_from_mirrors;
use spanlog_engine::options::{DirectoryOptions, Role};

use crate::store::LocalStore;

impl LocalStore {
    pub(crate) fn add_directory(&self, options: &DirectoryOptions) -> Result<()> {
        self.check_changeable()?;
        add_directory(&self.engine, options)?;
        self.journal.bound_calls();
        self.mover.replan();
        Ok(())
    }

    pub(crate) fn set_role(&self, path: &Path, role: Role) -> Result<()> {
        self.check_changeable()?;
        let directories = self.engine.directories();
        let log = self.engine.log();
        // Recovery can neither truncate a read-only segment nor write it again.
        if role == Role::ReadOnly {
            let end = self.end_of(directories.drives().find_path(path)?.id);
            if end <= log.appended() {
                log.flush_to(end)?;
            }
        }
        directories.set_role(path, role, |directory| {
            let has_last =
                log.snapshot().last().is_some_and(|last| last.directory() == directory.id);
            has_last || log.flushed() < self.end_of(directory.id)
        })?;
        look_for_stray_key_files(&self.engine);
        self.mover.replan();
        Ok(())
    }

    /// Returns the end of the last segment in a directory, or 0 if it has none.
    fn end_of(&self, directory: u64) -> Position {
        let snapshot = self.engine.log().snapshot();
        let last = snapshot.segments().iter().rfind(|segment| segment.directory() == directory);
        last.map_or(Position::ZERO, |last| last.end())
    }

    pub(crate) fn set_usage(&self, path: &Path, usage: Option<Usage>) -> Result<()> {
        self.engine.check_writable()?;
        self.engine.directories().set_usage(path, usage)
    }

    pub(crate) fn remove_directory(&self, path: &Path) -> Result<()> {
        self.check_changeable()?;
        if self.engine.directories().options().was_removed(path) {
            return Ok(());
        }
        if let Ok(directory) = self.engine.directories().drives().find_path(path)
            && directory.is_online()
            && self.end_of(directory.id) == Position::ZERO
            && has_key_files(&self.engine, &directory)
            && let Err(error) = self.drain(path)
        {
            // A rebuilt index would not fit either, and retention would delete messages for it.
            if error.kind() == ErrorKind::Full {
                return Err(error);
            }
            log::warn!("cannot keep the files of the key index in the directory: {error}");
        }
        let was_waiting = self.engine.log().status().is(LogState::EndMissing);
        // A follower with a gap would acknowledge records that it lacks.
        let may_lose = !self.replica.forbids_gaps();
        let outcome =
            remove_directory(&self.engine, path, self.recovery.was_clean, may_lose, || {
                self.journal.abandon_end()?;
                self.cursors.truncate()
            });
        if was_waiting && !self.engine.log().status().is(LogState::EndMissing) {
            self.parking.restart();
        }
        if outcome.is_ok()
            && let Err(error) = heal_from_old_files(&self.engine)
        {
            log::warn!("cannot use the old files of lost segments yet: {error}");
        }
        heal_from_mirrors(&self.engine, true);
        // Segments may have waited for their old files in this directory to be deleted.
        self.mover.finish_moves_now();
        self.mover.replan();
        outcome
    }

    /// Abandons all missing segments. The next open continues without them.
    pub(crate) fn abandon_missing(&self) -> Result<()> {
        self.engine.check_writable()?;
        abandon_missing(&self.engine, self.recovery.was_clean)
    }

    pub(crate) fn restore(&self, backup: &Path) -> Result<Restoration> {
        self.check_changeable()?;
        let mut before = self.losses()?;
        before.retain(|loss| !loss.is_offline);
        let outcome = restore_backup(&self.engine, backup, &self.cleaner);
        if outcome.is_ok() {
            self.cursors.set_awaits_restore(false);
        }
        // Also after an error, which may follow some restored segments.
        self.cursors.wake_all();
        let mut restored = outcome?;
        // What is still missing may have ended a parked message, which must not be published twice.
        if restored.missing.is_empty() && restored.damaged.is_empty() {
            self.parking.find_restored(&before)?;
        }
        // Most restores need not wait for cleaning, which may hang on the sick disk.
        if !self.cursors.corrupt_copies().is_empty() {
            restored.messages +=
                self.cleaner.between_deletions(|| self.cursors.heal_copies(backup));
            restored.damaged.extend(self.cursors.corrupt_copies().into_iter().map(|(_, one)| one));
        }
        Ok(restored)
    }

    pub(crate) fn remove_and_restore(&self, path: &Path, backup: &Path) -> Result<Restoration> {
        // This shows whether the backup is of any use, before anything is given up.
        let earlier = match self.restore(backup) {
            Err(error)
                if error.kind() == ErrorKind::Offline
                    && self.engine.log().status().is(LogState::EndMissing) =>
            {
                Restoration::default()
            }
            outcome => outcome?,
        };
        let count = || self.engine.directories().registry().directories.len();
        let before = count();
        self.cursors.set_awaits_restore(true);
        if let Err(error) = self.remove_directory(path) {
            self.cursors.set_awaits_restore(count() < before);
            return Err(error);
        }
        let mut restored = self.restore(backup)?;
        restored.messages += earlier.messages;
        restored.segments += earlier.segments;
        restored.bytes += earlier.bytes;
        Ok(restored)
    }
}

#[cfg(test)]
#[path = "directories_tests.rs"]
mod tests;
