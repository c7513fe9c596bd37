//! Removes segment files, at once or when their disk allows it. See also `leftovers.rs`.

use std::path::{Path, PathBuf};

use crate::base::offsets::Position;
use crate::directory::drives::Drives;
use crate::directory::leftovers::Removal;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::Segment;
use crate::options::Role;

impl Drives {
    /// Returns true if the files of directory `id` may be changed.
    #[must_use]
    pub(crate) fn is_writable(&self, id: u64) -> bool {
        let state = self.state.lock();
        state.registry.find(id).is_some_and(|directory| directory.role != Role::ReadOnly)
    }

    /// Removes the file of a segment durably.
    ///
    /// # Errors
    /// `Offline` if its directory is missing or hangs, `Invalid` if it has the role read-only, or
    /// an error of the disk.
    pub(crate) fn remove_file(&self, segment: &Segment) -> Result<()> {
        segment.set_deleted();
        self.remove_path(segment.directory(), segment.path())
    }

    /// Deletes the file at `path` in directory `id`. The file need not exist.
    pub fn remove_path(&self, id: u64, path: &Path) -> Result<()> {
        if self.registry().find(id).is_some_and(|row| row.role == Role::ReadOnly) {
            return Err(Error::new(ErrorKind::Invalid, "the directory is read-only").at(path));
        }
        let disk = self.disk_of(id);
        let path = path.to_owned();
        self.call(id, move || {
            if let Err(error) = disk.remove(&path)
                && !matches!(disk.stat(&path), Ok(None))
            {
                return Err(error);
            }
            disk.sync_dir(path.parent().expect("the file is in a directory"))
        })
    }

    /// Removes the file of a new segment that the log cannot use, now or once its disk allows it.
    /// Otherwise its name would keep that segment from being created again.
    pub(crate) fn discard(&self, segment: &Segment) {
        if let Err(error) = self.remove_file(segment) {
            log::debug!("cannot remove an unused segment file yet: {error}");
            self.remove_later(segment.directory(), segment.path(), Removal::Incomplete);
        }
    }

    /// Has the file at `path` removed once directory `id` allows it.
    pub fn remove_later(&self, id: u64, path: &Path, removal: Removal) {
        if let Some(drive) = self.drive(id) {
            drive.remove_later(path, removal);
        }
    }

    /// Returns the files of deleted segments with their directories, oldest first.
    pub(crate) fn expired_files(&self) -> Vec<(u64, PathBuf)> {
        let mut files = Vec::new();
        for (id, drive) in self.by_id() {
            for path in drive.with_leftovers(|leftovers| leftovers.expired()) {
                files.push((id, path));
            }
        }
        files.sort_by(|(_, a), (_, b)| a.file_name().cmp(&b.file_name()));
        files
    }

    /// Removes as many of the [`Drives::expired_files`] as possible. Those in a read-only directory
    /// wait for another role. Requires: a start of the log was saved that is past them.
    pub(crate) fn remove_expired(&self, files: Vec<(u64, PathBuf)>) {
        for (id, path) in files.into_iter().filter(|(id, _)| self.is_writable(*id)) {
            let Some(drive) = self.drive(id) else { continue };
            match self.remove_path(id, &path) {
                Ok(()) => drive.with_leftovers(|leftovers| leftovers.set_removed(&path)),
                Err(error) if drive.is_ready() => {
                    log::warn!("cannot remove a segment file yet: {error}");
                }
                // The reason of an offline directory was logged once.
                Err(_) => {}
            }
        }
    }

    /// Returns the directory and the base of each [`Removal::Failed`] that has ended since the last
    /// call, in the directories that are online.
    pub(crate) fn take_removed_failures(&self) -> Vec<(u64, Position)> {
        let mut removed = Vec::new();
        for (id, drive) in self.by_id() {
            if drive.is_online() {
                for base in drive.with_leftovers(|leftovers| leftovers.take_removed_failures()) {
                    removed.push((id, base));
                }
            }
        }
        removed
    }
}

/// Returns a file that could be mistaken for a segment, and waits for its removal.
pub(crate) fn misleading_file(drives: &Drives) -> Option<PathBuf> {
    drives.by_id().values().find_map(|drive| drive.with_leftovers(|files| files.blocking().pop()))
}
