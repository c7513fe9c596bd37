//! Saves the watermarks of the log, and which segment files must not be used.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::directory::SavedWatermarks;
use crate::disk::slots::Slots;
use crate::error::Result;
use crate::files::segment::Segment;
use crate::log::{Log, LogState};

/// The file of the saved watermarks, and its content.
#[derive(Debug, Default)]
pub struct WatermarksFile {
    /// `None` in a read-only or closed store. Taken before `content`: the watermarks are read with
    /// this lock held, so that older ones never replace newer ones in the file.
    pub(super) file: Mutex<Option<Slots>>,
    /// The watermarks that were saved last. Their list of failed segments is always current.
    pub(super) content: Mutex<SavedWatermarks>,
    /// The file may list failed segments that `content` no longer does.
    pub(super) has_forgotten_failed: AtomicBool,
}

impl WatermarksFile {
    /// Requires: `file` contains `content`, apart from its list of failed segments.
    pub(crate) fn new(file: Option<Slots>, content: SavedWatermarks) -> Self {
        Self { file: Mutex::new(file), content: Mutex::new(content), ..Self::default() }
    }

    /// Returns the position up to which the log was durable when it was last saved.
    #[must_use]
    pub fn flushed(&self) -> Position {
        self.content.lock().flushed
    }

    /// Returns true if a flush of the file has failed. Checkpoints and retention cannot continue
    /// then. Does not wait for a save that is running.
    #[must_use]
    pub fn is_poisoned(&self) -> bool {
        let Some(file) = self.file.try_lock() else { return false };
        let Some(file) = file.as_ref() else { return false };
        file.check_writable().is_err()
    }

    /// Returns true if the file of `base` in `directory` could not be flushed.
    pub(crate) fn has_failed(&self, directory: u64, base: Position) -> bool {
        self.content.lock().has_failed(directory, base)
    }

    /// Returns true if a file of `base` could not be flushed in any directory.
    pub(super) fn has_failed_anywhere(&self, base: Position) -> bool {
        self.content.lock().failed_segments.iter().any(|(_, bases)| bases.contains(&base))
    }

    /// Removes a segment from those whose flush failed, without saving that.
    pub(super) fn forget_failed(&self, failed: &Segment) {
        let entry = (failed.directory(), failed.base()..=failed.base());
        self.content.lock().failed_segments.retain(|other| *other != entry);
        self.has_forgotten_failed.store(true, Ordering::Release);
    }

    /// Forgets the files whose flush failed in a directory that was removed: the next directory may
    /// get its id.
    pub(crate) fn forget_directory(&self, id: u64) {
        self.content.lock().failed_segments.retain(|(other, _)| *other != id);
    }
}

impl Log {
    /// Saves the watermarks. `clean` marks the store as closed cleanly.
    pub fn save_watermarks(&self, clean: bool) -> Result<()> {
        let mut file = self.saved.file.lock();
        // Read with the lock held, so that older watermarks never replace newer ones.
        let poisoned = self.status.is(LogState::Poisoned);
        let flushed = self.flushed();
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
        written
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
