//! The files of a segment that moves to another directory.
//!
//! No system call changes names on two file systems at once, and RocketMQ must never find two
//! files with one name. So a move has three steps, each of which is durable before the next:
//!
//! 1. The complete copy is linked as `NAME.moving`. From now on, this file is the segment.
//! 2. The old file is deleted.
//! 3. The copy is renamed to `NAME`.
//!
//! A store works with either name. The last two steps are repeated until they succeed, after a
//! crash or when the old disk refuses the deletion.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::registry::parse_label;
use crate::directory::{Directories, Inventory, SavedWatermarks, read_registry};
use crate::disk::{Access, Disk, File};
use crate::error::{Error, ErrorKind, Result};
use crate::layout::{WATERMARKS, private_dir};
use crate::options::Role;
use crate::retention::Directory;
use crate::segment::FindMoved;
use crate::segment::name::{MOVING, is_moving, segment_name};

/// Number of times that a reader looks through the directories while segments move between them.
const MAX_LISTINGS: usize = 8;

/// Returns the two paths that the segment at `base` can have in `dir`, in the order in which a move
/// uses them.
pub(crate) fn segment_paths(dir: &Path, base: Position) -> [PathBuf; 2] {
    let plain = dir.join(segment_name(base));
    [plain.with_extension(MOVING), plain]
}

impl Directories {
    /// Completes the move of the segment at `base` to `path`, and returns its final path. `source`
    /// is the only other directory that may have a file of the segment, if that is known.
    ///
    /// # Errors
    /// `Offline` or `Invalid` if a directory cannot be checked or changed, or an error of the disk.
    /// The segment keeps `path` then.
    pub(crate) fn finish_move(
        &self,
        base: Position,
        path: &Path,
        source: Option<u64>,
    ) -> Result<PathBuf> {
        assert!(is_moving(path), "the copy has its temporary name");
        let dir = path.parent().expect("a segment file is in a directory");
        let mut directories = self.registry().directories;
        directories.retain(|other| other.path == dir || source.is_none_or(|id| id == other.id));
        let is_fixed = |other: &Directory| other.path == dir && other.role == Role::ReadOnly;
        if directories.iter().any(is_fixed) {
            return Err(Error::new(ErrorKind::Invalid, "the directory is read-only").at(dir));
        }
        // A killed process may have linked the copy without making its name durable.
        self.disk.sync_dir(dir)?;
        for directory in &directories {
            self.remove_old_files(directory, base, path)?;
        }
        let plain = dir.join(segment_name(base));
        self.disk.rename(path, &plain)?;
        // After a crash, either name will do.
        if let Err(error) = self.disk.sync_dir(dir) {
            log::warn!("the new name of a moved segment may not be durable: {error}");
        }
        Ok(plain)
    }

    /// Durably deletes the files of the segment at `base` in a directory, except for `kept`.
    fn remove_old_files(&self, directory: &Directory, base: Position, kept: &Path) -> Result<()> {
        let error = |kind, text| Err(Error::new(kind, text).at(&directory.path));
        if !directory.is_online() {
            return error(ErrorKind::Offline, "an offline directory may have the old file");
        }
        let is_read_only = directory.role == Role::ReadOnly;
        for path in segment_paths(&directory.path, base).iter().filter(|path| *path != kept) {
            if self.disk.stat(path)?.is_none() {
                continue;
            }
            if is_read_only {
                return error(ErrorKind::Invalid, "a read-only directory has the old file");
            }
            self.disk.remove(path)?;
        }
        // Also if there was no file: an earlier attempt may have failed here.
        if is_read_only { Ok(()) } else { self.disk.sync_dir(&directory.path) }
    }

    /// Completes the moves that an earlier process began. Returns true if a file was renamed.
    pub(crate) fn finish_moves(&self, inventory: &Inventory) -> bool {
        let mut has_renamed = false;
        for found in inventory.segments.iter().filter(|found| is_moving(&found.path)) {
            match self.finish_move(found.base, &found.path, None) {
                Ok(_) => has_renamed = true,
                Err(error) => log::debug!("cannot complete the move of a segment yet: {error}"),
            }
        }
        has_renamed
    }
}

/// Lists the segments of a store in which another process may be moving some. A listing misses a
/// segment that moves from a later directory to an earlier one meanwhile. So one that lacks
/// segments from `start` on counts only if the next one agrees.
pub(super) fn list_while_moving(
    start: Position,
    list: impl Fn() -> Result<Inventory>,
) -> Result<Inventory> {
    let mut previous = None;
    for _ in 1..MAX_LISTINGS {
        let listed = list();
        let bases = listed
            .as_ref()
            .ok()
            .map(|inventory| inventory.segments.iter().map(|found| found.base).collect::<Vec<_>>());
        let is_complete = listed.as_ref().is_ok_and(|inventory| {
            inventory.gaps.is_empty()
                && inventory.segments.first().is_none_or(|first| first.base <= start)
        });
        if is_complete || previous.as_ref() == Some(&bases) {
            return listed;
        }
        previous = Some(bases);
    }
    list()
}

/// The directories of a store to which another process writes, as they are registered now.
#[derive(Debug)]
pub(super) struct CurrentDirectories {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) root: PathBuf,
}

impl CurrentDirectories {
    fn open_once(&self, base: Position) -> Result<Option<Arc<dyn File>>> {
        let disk = self.disk.as_ref();
        let Some(registry) = read_registry(disk, &self.root)? else { return Ok(None) };
        let saved = SavedWatermarks::read(disk, &private_dir(&self.root).join(WATERMARKS))?;
        let saved = saved.unwrap_or_default();
        for directory in &registry.directories {
            let paths = segment_paths(&directory.path, base);
            let Some(file) = paths.iter().find_map(|path| disk.open(path, Access::Read).ok())
            else {
                continue;
            };
            // The disk of another store may be mounted there.
            let label = disk.label(&directory.path)?.as_deref().and_then(parse_label);
            let is_foreign = label.is_some_and(|(store, _)| store != registry.store);
            if !is_foreign && !saved.has_failed(directory.id, base) {
                return Ok(Some(file));
            }
        }
        Ok(None)
    }
}

impl FindMoved for CurrentDirectories {
    fn open(&self, base: Position) -> Result<Option<Arc<dyn File>>> {
        // Twice, because the segment may move again during the search.
        match self.open_once(base)? {
            None => self.open_once(base),
            found => Ok(found),
        }
    }
}
