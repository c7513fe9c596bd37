//! The saved watermarks of an open log, and which segment files must not be used.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::directory::SavedWatermarks;
use crate::directory::retention::Unfreed;
use crate::disk::slots::Slots;
use crate::files::segment::Segment;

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

    /// Returns true if the store was closed cleanly. Requires: it is being opened.
    #[must_use]
    pub fn was_clean(&self) -> bool {
        self.content.lock().clean
    }

    /// Returns the latest forced deletions, if they have freed no space.
    pub(crate) fn unfreed(&self) -> Option<Unfreed> {
        self.content.lock().unfreed
    }

    /// Changes [`WatermarksFile::unfreed`] without saving that, and returns the new value.
    pub(crate) fn update_unfreed(
        &self,
        update: impl FnOnce(Option<Unfreed>) -> Option<Unfreed>,
    ) -> Option<Unfreed> {
        let mut content = self.content.lock();
        content.unfreed = update(content.unfreed);
        content.unfreed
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
    pub(crate) fn has_failed_anywhere(&self, base: Position) -> bool {
        self.content.lock().has_failed_anywhere(base)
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
