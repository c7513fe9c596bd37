//! The one list of files that have to be removed from a directory.

use std::path::{Path, PathBuf};

use crate::base::offsets::Position;

/// Why a file has to be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// Retention has deleted its segment. Cleaning removes the file once the start of the log is
    /// saved.
    Expired,
    /// It may have a name, but the log does not use it.
    Incomplete,
    /// The flush of the segment at this base has failed, and a copy has replaced the file.
    Failed(Position),
}

impl Removal {
    /// Returns true if an opening could mistake the file for a part of the log. Its directory then
    /// takes no segments until a check has removed it.
    fn blocks_directory(self) -> bool {
        self != Self::Expired
    }
}

/// The files of one directory that wait for their removal.
#[derive(Debug, Default)]
pub(super) struct Leftovers {
    files: Vec<(PathBuf, Removal)>,
    /// There may be others, after the cut of the directory.
    pub(super) has_cut: bool,
    /// The bases of failed files that were removed, until the log has forgotten their marks.
    removed_failures: Vec<Position>,
}

impl Leftovers {
    pub(super) fn add(&mut self, path: &Path, removal: Removal) {
        self.files.push((path.to_owned(), removal));
    }

    /// Returns true if the directory must not take segments.
    pub(super) fn block_directory(&self) -> bool {
        self.has_cut || self.files.iter().any(|(_, removal)| removal.blocks_directory())
    }

    /// Returns the files that are the reason, oldest first.
    pub(super) fn blocking(&self) -> Vec<PathBuf> {
        self.paths(Removal::blocks_directory)
    }

    /// Returns the other ones.
    pub(super) fn expired(&self) -> Vec<PathBuf> {
        self.paths(|removal| removal == Removal::Expired)
    }

    fn paths(&self, is_wanted: fn(Removal) -> bool) -> Vec<PathBuf> {
        let mut paths = Vec::new();
        for (path, removal) in &self.files {
            if is_wanted(*removal) {
                paths.push(path.clone());
            }
        }
        paths
    }

    /// Records that a file was removed durably. If it was added several times, only the first entry
    /// ends: a later one may be about a new file.
    pub(super) fn set_removed(&mut self, path: &Path) {
        let Some(at) = self.files.iter().position(|(other, _)| other == path) else { return };
        if let (_, Removal::Failed(base)) = self.files.remove(at) {
            self.removed_failures.push(base);
        }
    }

    /// Returns the bases of the failed files that were removed since the last call, once no other
    /// one is left.
    pub(super) fn take_removed_failures(&mut self) -> Vec<Position> {
        if self.block_directory() {
            return Vec::new();
        }
        std::mem::take(&mut self.removed_failures)
    }
}
