//! Moves files out of a segment directory without deleting them, and finds them again.

use std::path::{Path, PathBuf};

use crate::base::offsets::Position;
use crate::disk::{Disk, EntryKind, PRIVATE_DIR, parent_of, store_dir_exists};
use crate::error::{ErrorKind, Result};
use crate::files::BLOCK_BYTES;
use crate::files::segment::name::parse_saved_name;

/// A file in `.spanlog/saved`, or a segment file that was set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SavedFile {
    pub(crate) path: PathBuf,
    pub(crate) position: Position,
    /// The space that it takes.
    pub(crate) bytes: u64,
}

/// Moves a file durably out of its segment directory, to one of [`aside_dirs`], and returns its new
/// path.
pub fn set_aside(disk: &dyn Disk, path: &Path) -> Result<PathBuf> {
    set_aside_as(disk, path, path)
}

/// Sets the file at `path` aside as if it were at `usual`, on the same disk.
pub(crate) fn set_aside_as(disk: &dyn Disk, path: &Path, usual: &Path) -> Result<PathBuf> {
    let dir = usual.parent().expect("a segment file has a parent directory");
    let name = usual.file_name().expect("a segment file has a name");
    let [beside, inside] = aside_dirs(dir);
    let moved = match move_into(disk, path, &beside.join(name)) {
        Ok(moved) => moved,
        Err(error) => {
            log::debug!("setting aside {} inside its own directory: {error}", path.display());
            move_into(disk, path, &inside.join(name))?
        }
    };
    disk.sync_dir(parent_of(path))?;
    Ok(moved)
}

/// Moves a file to `to`, or to a similar name if that one is taken.
fn move_into(disk: &dyn Disk, path: &Path, to: &Path) -> Result<PathBuf> {
    let dir = to.parent().expect("the destination has a parent directory");
    disk.make_dir(dir)?;
    store_dir_exists(disk, dir, 1)?;
    let free = free_name(disk, to)?;
    disk.rename(path, &free)?;
    disk.sync_dir(dir)?;
    Ok(free)
}

/// Returns the directories to which [`set_aside`] moves files of a segment directory. The first one
/// is next to it, because RocketMQ 4.9 rejects a log directory with a subdirectory. The second one
/// is inside, for mount points and missing permissions.
#[must_use]
pub fn aside_dirs(dir: &Path) -> [PathBuf; 2] {
    let mut beside = dir.as_os_str().to_owned();
    beside.push(".aside");
    [beside.into(), dir.join(PRIVATE_DIR).join("aside")]
}

/// Returns the files that were set aside from the segment directory `dir`.
pub(crate) fn list_aside(disk: &dyn Disk, dir: &Path) -> Result<Vec<SavedFile>> {
    let [beside, inside] = aside_dirs(dir);
    let mut files = list_saved(disk, &beside, 1)?;
    files.extend(list_saved(disk, &inside, 2)?);
    Ok(files)
}

/// Returns the saved files in `dir`. The store has created the last `depth` components of its path.
pub(super) fn list_saved(disk: &dyn Disk, dir: &Path, depth: usize) -> Result<Vec<SavedFile>> {
    let mut files = Vec::new();
    match store_dir_exists(disk, dir, depth) {
        Ok(true) => {}
        Ok(false) => return Ok(files),
        // The store saves nothing through a symbolic link.
        Err(error) if error.kind() == ErrorKind::Invalid => return Ok(files),
        Err(error) => return Err(error),
    }
    for entry in disk.list(dir)? {
        if entry.kind == EntryKind::File
            && let Some(position) = parse_saved_name(&entry.name)
        {
            let path = dir.join(&entry.name);
            let bytes = entry.allocated.next_multiple_of(BLOCK_BYTES);
            files.push(SavedFile { path, position, bytes });
        }
    }
    Ok(files)
}

fn free_name(disk: &dyn Disk, path: &Path) -> Result<PathBuf> {
    let mut candidate = path.to_owned();
    let mut number = 1;
    while disk.stat(&candidate)?.is_some() {
        candidate = path.with_extension(number.to_string());
        number += 1;
    }
    Ok(candidate)
}
