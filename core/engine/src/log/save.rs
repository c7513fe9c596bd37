//! Saves the watermarks of the log, and which segment files must not be used.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::directory::SavedWatermarks;
use crate::error::{Error, ErrorKind, Result};
use crate::log::Log;
use crate::retention::Directory;
use crate::segment::Segment;
use crate::segment::name::segment_name;

impl Log {
    /// Saves the watermarks. `clean` marks the store as closed cleanly.
    pub fn save_watermarks(&self, clean: bool) -> Result<()> {
        let mut file = self.watermarks_file.lock();
        // Read with the lock held, so that older watermarks never replace newer ones.
        let poisoned = self.poison.cause().is_some();
        let flushed = self.flushed();
        let start = self.start();
        // After `Log::restart_at`, there may be no segment that shows where the log is.
        let is_new = flushed == start && self.requires_acks();
        let flushed = if is_new { Position::ZERO } else { flushed };
        let had_forgotten = self.has_forgotten_failed.swap(false, Ordering::AcqRel);
        let watermarks = {
            let mut saved = self.saved.lock();
            if self.no_appends().is_some() {
                saved.flushed = saved.flushed.max(flushed);
            } else {
                saved.clean = clean && !poisoned;
                saved.flushed = flushed;
            }
            saved.poisoned = poisoned;
            saved.start = start;
            saved.encode()
        };
        let Some(file) = file.as_mut() else { return Ok(()) };
        // The file has its blocks, but a copy-on-write file system needs new ones.
        let written = self.directories.write_with_reserve(|| file.write(&watermarks));
        self.has_forgotten_failed.fetch_or(had_forgotten && written.is_err(), Ordering::AcqRel);
        written
    }

    /// Returns true if a flush of the watermarks has failed. Checkpoints and retention cannot
    /// continue then. Does not wait for a save that is running.
    #[must_use]
    pub fn cannot_save_watermarks(&self) -> bool {
        let Some(file) = self.watermarks_file.try_lock() else { return false };
        file.as_ref().is_some_and(|file| file.check_writable().is_err())
    }

    /// Saves that the log is poisoned, if possible: the system may show lost pages as written, and
    /// the next open must not rely on them.
    pub(super) fn save_poison(&self) {
        let is_saved = self.saved.lock().poisoned;
        if self.poison.cause().is_some()
            && !is_saved
            && let Err(error) = self.save_watermarks(false)
        {
            log::warn!("cannot record the failed flush in the saved watermarks: {error}");
            // The next flush tries again, at the latest when the store is closed.
            self.saved.lock().poisoned = false;
        }
    }

    /// Saves that a copy of the segment file takes precedence over it. `was_failing` means that an
    /// earlier flush in its directory had failed.
    pub(super) fn save_failed(&self, failed: &Segment, was_failing: bool) -> Result<()> {
        let directory = failed.directory();
        let base = failed.base();
        let is_added = self.saved.lock().add_failed(directory, base, was_failing);
        if !is_added {
            return Err(too_many_failed());
        }
        self.save_watermarks(false)
    }

    /// Lets `segment` return to a directory in which its flush has failed: recovery would prefer
    /// any other file to one there. Requires: it is in another directory, with a durable name
    /// unless the old file is gone.
    pub(super) fn clear_failed(&self, segment: &Segment, directory: &Directory) -> Result<()> {
        let id = directory.id;
        let base = segment.base();
        if !self.saved.lock().has_failed(id, base) {
            let may_be_saved = self.has_forgotten_failed.load(Ordering::Acquire);
            return if may_be_saved { self.save_watermarks(false) } else { Ok(()) };
        }
        let disk = self.directories.disk_of(id);
        let dir = directory.path.clone();
        // A disk that has failed may show a deleted file again.
        self.directories.call(id, move || {
            let path = dir.join(segment_name(base));
            if disk.stat(&path)?.is_some() {
                disk.remove(&path)?;
            }
            disk.sync_dir(&dir)
        })?;
        if !self.saved.lock().remove_failed(id, base, segment.len_bytes()) {
            return Err(too_many_failed());
        }
        let saved = self.save_watermarks(false);
        if saved.is_err() {
            // The file still has the mark, so the next attempt has to find it.
            self.saved.lock().add_failed(id, base, false);
        }
        saved
    }

    /// Removes a segment from those whose flush failed, without saving that.
    pub(super) fn forget_failed(&self, failed: &Segment) {
        let entry = (failed.directory(), failed.base()..=failed.base());
        self.saved.lock().failed_segments.retain(|other| *other != entry);
        self.has_forgotten_failed.store(true, Ordering::Release);
    }

    /// Has the file of `failed` deleted before its directory is used again.
    pub(crate) fn remove_failed_later(&self, failed: &Arc<Segment>) {
        self.directories.remove_later(failed.directory(), failed.path());
        self.unremoved.lock().push(Arc::clone(failed));
    }

    /// Forgets the failed segments whose files were deleted in the meantime, so that a disk that
    /// fails again and again does not fill the list.
    pub(crate) fn forget_removed(&self) {
        let is_removed = |failed: &mut Arc<Segment>| {
            let drive = self.directories.drive(failed.directory());
            drive.is_some_and(|drive| drive.is_online() && !drive.is_leftover(failed.path()))
        };
        let removed: Vec<_> = self.unremoved.lock().extract_if(.., is_removed).collect();
        let has =
            |id: u64, base| removed.iter().any(|old| (old.directory(), old.base()) == (id, base));
        let failed_segments = &mut self.saved.lock().failed_segments;
        failed_segments.retain(|(id, bases)| !has(*id, *bases.start()) || !has(*id, *bases.end()));
        self.has_forgotten_failed.fetch_or(!removed.is_empty(), Ordering::AcqRel);
    }

    /// Deletes the file of `failed`, which a durable copy has replaced, if its disk allows that.
    pub(super) fn remove_failed(&self, failed: &Arc<Segment>) {
        if let Err(error) = self.directories.remove_file(failed) {
            log::debug!("cannot delete the failed segment file yet: {error}");
            self.remove_failed_later(failed);
            return;
        }
        self.forget_failed(failed);
        if let Err(error) = self.save_watermarks(false) {
            log::warn!("cannot record the moved segment in the saved watermarks yet: {error}");
        }
    }
}

fn too_many_failed() -> Error {
    let text = "too many segment files whose flush failed";
    Error::new(ErrorKind::Full, text).with_limit(SavedWatermarks::MAX_FAILED as u64)
}
