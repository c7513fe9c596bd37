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
    /// Completes the move of the segment at `base` to the directory `id`, and returns its final
    /// path. `source` is the only other directory that may have a file of it, if that is known.
    ///
    /// # Errors
    /// `Offline` or `Invalid` if a directory cannot be checked or changed, or an error of the disk.
    /// The segment keeps its temporary name then.
    pub(crate) fn finish_move(
        &self,
        id: u64,
        base: Position,
        source: Option<u64>,
    ) -> Result<PathBuf> {
        let mut directories = self.registry().directories;
        directories.retain(|other| other.id == id || source.is_none_or(|id| id == other.id));
        let target = directories.iter().find(|other| other.id == id);
        // While it is not ready, an earlier attempt may still be about to rename the file.
        let Some(target) = target.filter(|other| other.role != Role::ReadOnly && self.is_ready(id))
        else {
            return Err(Error::new(ErrorKind::Offline, "the new directory cannot be changed"));
        };
        let [moving, plain] = segment_paths(&target.path, base);
        if !self.call_at(id, &moving, exists)? {
            return Ok(plain);
        }
        // A killed process may have linked the copy without making its name durable.
        self.call_at(id, &target.path, |disk, dir| disk.sync_dir(dir))?;
        for directory in &directories {
            self.remove_old_files(directory, base, &moving)?;
        }
        self.call_at(id, &moving, |disk, path| disk.rename(path, &path.with_extension("")))?;
        // After a crash, either name will do.
        if let Err(error) = self.call_at(id, &target.path, |disk, dir| disk.sync_dir(dir)) {
            log::warn!("the new name of a moved segment may not be durable: {error}");
        }
        Ok(plain)
    }

    /// Durably deletes the files of the segment at `base` in a directory, except for `kept`.
    fn remove_old_files(&self, directory: &Directory, base: Position, kept: &Path) -> Result<()> {
        let Directory { id, path: dir, .. } = directory;
        if directory.is_missing() {
            let text = "an offline directory may have the old file";
            return Err(Error::new(ErrorKind::Offline, text).at(dir));
        }
        let is_writable = directory.is_online() && directory.role != Role::ReadOnly;
        for path in segment_paths(dir, base).iter().filter(|path| *path != kept) {
            if !self.call_at(*id, path, exists)? {
                continue;
            }
            if !is_writable {
                let text = "the old file is in a directory that cannot be changed";
                return Err(Error::new(ErrorKind::Invalid, text).at(path));
            }
            self.call_at(*id, path, |disk, path| disk.remove(path))?;
        }
        // Also if there was no file: an earlier attempt may have failed here.
        if is_writable { self.call_at(*id, dir, |disk, dir| disk.sync_dir(dir)) } else { Ok(()) }
    }

    /// Like [`Directories::call`], for a function of the directory's disk and of a path.
    fn call_at<T: Send + 'static>(
        &self,
        id: u64,
        path: &Path,
        work: fn(&dyn Disk, &Path) -> Result<T>,
    ) -> Result<T> {
        let disk = self.disk_of(id);
        let path = path.to_owned();
        self.call(id, move || work(disk.as_ref(), &path))
    }

    /// Completes the moves that an earlier process began. Returns true if a file was renamed.
    pub(crate) fn finish_moves(&self, inventory: &Inventory) -> bool {
        let mut has_renamed = false;
        for found in inventory.segments.iter().filter(|found| is_moving(&found.path)) {
            match self.finish_move(found.directory, found.base, None) {
                Ok(_) => has_renamed = true,
                Err(error) => log::debug!("cannot complete the move of a segment yet: {error}"),
            }
        }
        has_renamed
    }
}

fn exists(disk: &dyn Disk, path: &Path) -> Result<bool> {
    Ok(disk.stat(path)?.is_some())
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
