//! The files in which recovery, a truncation or a repair has saved bytes of the store.
//!
//! Their names begin with a position. They count as part of the store, and are deleted with the
//! segment at that position (`docs/design/retention.md`).

use std::ops::Range;

use crate::base::offsets::Position;
use crate::directory::Directories;
use crate::directory::aside::{SavedFile, list_saved};
use crate::error::Result;
use crate::files::{SAVED, private_dir};
use crate::options::Role;

/// The saved files of an open store. Thread-safe.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SavedFiles<'a> {
    directories: &'a Directories,
}

impl<'a> SavedFiles<'a> {
    pub(crate) fn of(directories: &'a Directories) -> Self {
        Self { directories }
    }

    /// Returns the space that the files take, in bytes. Those of the segment directories count as
    /// of the last probe, if they are online.
    pub(crate) fn bytes(self) -> u64 {
        self.bytes_in(Position::ZERO..Position::MAX_STORED)
    }

    /// Like [`SavedFiles::bytes`], for the files with these positions.
    pub(crate) fn bytes_in(self, positions: Range<Position>) -> u64 {
        let mut files = self.in_root().unwrap_or_default();
        files.extend(self.aside().into_iter().map(|(_, file)| file));
        files.retain(|file| positions.contains(&file.position));
        files.iter().fold(0, |sum, file| sum.saturating_add(file.bytes))
    }

    /// Deletes the files whose positions are before `start`, as far as their disks allow it.
    /// Returns true if any was deleted.
    pub(crate) fn remove_before(self, start: Position) -> bool {
        let Directories { disk, drives, .. } = self.directories;
        let mut has_removed = false;
        for file in self.in_root().unwrap_or_default() {
            if file.position < start {
                has_removed |= is_removed(&file, disk.remove(&file.path));
            }
        }
        for (id, file) in self.aside() {
            if file.position < start
                && drives.registry().find(id).is_some_and(|row| row.role != Role::ReadOnly)
                && let Some(drive) = drives.drive(id)
                && drive.is_ready()
                && is_removed(&file, drives.remove_path(id, &file.path))
            {
                drive.forget_file_aside(&file);
                has_removed = true;
            }
        }
        has_removed
    }

    fn in_root(self) -> Result<Vec<SavedFile>> {
        let Directories { disk, root, .. } = self.directories;
        list_saved(disk.as_ref(), &private_dir(root).join(SAVED), 1)
    }

    /// Returns the files that were set aside, each with the id of its directory.
    fn aside(self) -> Vec<(u64, SavedFile)> {
        let drives = &self.directories.drives;
        let segment_len = drives.segment_len();
        let mut files = Vec::new();
        for (id, drive) in drives.by_id() {
            for file in drive.files_aside() {
                // Any other one was never a segment of this log, and belongs to the operator.
                if file.position.get().is_multiple_of(segment_len) {
                    files.push((id, file));
                }
            }
        }
        files
    }
}

/// Logs the `outcome` of deleting a file, and returns true if that has succeeded.
fn is_removed(file: &SavedFile, outcome: Result<()>) -> bool {
    match &outcome {
        Ok(()) => log::info!("deleted {}: the log has passed its position", file.path.display()),
        Err(error) => log::debug!("cannot delete a saved file yet: {error}"),
    }
    outcome.is_ok()
}
