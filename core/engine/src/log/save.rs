//! Saves the watermarks of the log.

use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::directory::set_manifest_start;
use crate::error::Result;
use crate::log::{Log, LogState};

impl Log {
    /// Returns the position after which no flush makes the log durable: a crash has left records
    /// there unflushed, and they are offline. They may return torn, or only in the page cache.
    #[must_use]
    pub fn durable_limit(&self) -> Position {
        if !self.status.is(LogState::EndMissing) || self.gaps_are_lost() {
            return Position::MAX_STORED;
        }
        let unsaved = self.saved.flushed().max(self.start())..self.appended();
        self.snapshot().gaps_in(unsaved).first().map_or(Position::MAX_STORED, |gap| gap.start)
    }

    /// Returns the position before which no recovery ends the log.
    pub(crate) fn durable(&self) -> Position {
        self.flushed().min(self.durable_limit())
    }

    /// Saves the watermarks. `clean` marks the store as closed cleanly.
    pub fn save_watermarks(&self, clean: bool) -> Result<()> {
        let mut file = self.saved.file.lock();
        // Read with the lock held, so that older watermarks never replace newer ones.
        let poisoned = self.status.is(LogState::Poisoned);
        let flushed = self.durable();
        let start = self.start();
        // After `Log::restart_at`, there may be no segment that shows where the log is.
        let is_new = flushed == start && self.acks.are_required();
        let flushed = if is_new { Position::ZERO } else { flushed };
        let had_forgotten = self.saved.has_forgotten_failed.swap(false, Ordering::AcqRel);

        let mut content = self.saved.content.lock();
        if self.status.is(LogState::EndMissing) {
            // The saved end shows what is missing.
            content.flushed = content.flushed.max(flushed);
        } else {
            content.clean = clean && !poisoned;
            content.flushed = flushed;
        }
        content.poisoned = poisoned;
        content.start = start;
        let bytes = content.encode();
        drop(content);

        let Some(file) = file.as_mut() else { return Ok(()) };
        // The file has its blocks, but a copy-on-write file system needs new ones.
        let written = self.directories.write_with_reserve(|| file.write(&bytes));
        if had_forgotten && written.is_err() {
            self.saved.has_forgotten_failed.store(true, Ordering::Release);
        }
        written.map(|()| set_manifest_start(&self.directories, start))
    }

    /// Saves that the log is poisoned, if possible: the system may show lost pages as written, and
    /// the next open must not rely on them.
    pub(super) fn save_poison(&self) {
        let is_saved = self.saved.content.lock().poisoned;
        if self.status.is(LogState::Poisoned)
            && !is_saved
            && let Err(error) = self.save_watermarks(false)
        {
            log::warn!("cannot record the failed flush in the saved watermarks: {error}");
            // The next flush tries again, at the latest when the store is closed.
            self.saved.content.lock().poisoned = false;
        }
    }

    /// Removes the files of deleted segments. Saves the start of the log first, so that a file that
    /// cannot be removed, or that reappears after a crash, is not mistaken for a part of the log.
    ///
    /// # Errors
    /// Those of saving the start. A file that cannot be removed is left to the next call.
    pub(crate) fn remove_expired_files(&self) -> Result<()> {
        let files = self.directories.drives().expired_files();
        if files.is_empty() {
            return Ok(());
        }
        self.save_watermarks(false)?;
        self.directories.drives().remove_expired(files);
        Ok(())
    }
}
