//! [`OsDisk`], the file system of the operating system.

use std::fs::{self, File as SystemFile, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

use super::file::OsFile;
use super::fork::CloseOnFork;
use super::opening::{MAX_WHOLE_FILE_BYTES, open_dir, open_file, read};
use super::paths::{
    make_dir, make_dir_with, none_if_missing, remove, rename_no_replace, replace, sync_dir,
};
use super::{calls, label, owner, system};
use crate::disk::access::failed;
use crate::disk::{Access, Disk, Entry, EntryKind, File, FileSystem, Lock, Space, Stat};
use crate::error::{Error, ErrorKind, Result};

/// The content of RocketMQ's lock file.
const LOCK_TEXT: &[u8] = b"lock";

/// The operating system's file system. The type has no state.
///
/// ```
/// use std::path::Path;
/// use spanlog::disk::{Disk, OsDisk};
/// assert_eq!(OsDisk::new().stat(Path::new("/no/such/directory")).expect("answers"), None);
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct OsDisk;

impl OsDisk {
    /// Creates an instance. All instances are equivalent.
    #[must_use]
    pub fn new() -> Self {
        Self
    }
}

impl Disk for OsDisk {
    fn make_dir(&self, dir: &Path) -> Result<()> {
        make_dir(dir).map_err(failed("create directory", dir))
    }

    fn make_dir_unsynced(&self, dir: &Path) -> Result<()> {
        make_dir_with(dir, |_| Ok(())).map_err(failed("create directory", dir))
    }

    fn stat(&self, path: &Path) -> Result<Option<Stat>> {
        none_if_missing(stat(path)).map_err(failed("read path metadata", path))
    }

    fn list(&self, dir: &Path) -> Result<Vec<Entry>> {
        list(dir).map_err(failed("list directory", dir))
    }

    fn sync_dir(&self, dir: &Path) -> Result<()> {
        sync_dir(dir).map_err(failed("sync directory", dir))
    }

    fn open_file_system(&self, dir: &Path) -> Option<FileSystem> {
        let dir = open_dir(dir).ok()?;
        Some(FileSystem::new(move || system::sync_file_system(&dir)))
    }

    fn space(&self, path: &Path) -> Result<Space> {
        calls::blocks(path).map(space_of).map_err(failed("read file system usage", path))
    }

    fn is_read_only(&self, path: &Path) -> bool {
        calls::is_read_only(path)
    }

    fn label(&self, dir: &Path) -> Result<Option<String>> {
        let Some(bytes) = label::get(dir).map_err(failed("read directory label", dir))? else {
            return Ok(None);
        };
        let not_utf8 =
            |_| Error::new(ErrorKind::Corrupt, "the directory label is not valid UTF-8").at(dir);
        String::from_utf8(bytes).map(Some).map_err(not_utf8)
    }

    fn set_label(&self, dir: &Path, label: Option<&str>) -> Result<()> {
        let outcome = match label {
            Some(label) => label::set(dir, label.as_bytes()),
            None => label::remove(dir),
        };
        outcome.map_err(failed("set directory label", dir))
    }

    fn lock(&self, path: &Path) -> Result<Lock> {
        if path.is_dir() {
            return lock_directory(path);
        }
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let file = CloseOnFork::new(|| open_file(path, &options, 0));
        let file = file.map_err(failed("open lock file", path))?;
        match calls::lock(&file) {
            Ok(()) => {
                initialize_lock_file(&file, path);
                Ok(held_by(file, calls::unlock))
            }
            Err(error) if is_held(&error) => Err(locked_by(calls::lock_holder(&file), path)),
            Err(error) => Err(Error::io("lock file", path, error)),
        }
    }

    fn create(&self, dir: &Path, len: u64) -> Result<Arc<dyn File>> {
        Ok(Arc::new(OsFile::create(dir, len)?))
    }

    fn open(&self, path: &Path, access: Access) -> Result<Arc<dyn File>> {
        Ok(Arc::new(OsFile::open(path, access)?))
    }

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        none_if_missing(read(path)).map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => too_large(path),
            _ => failed("read file", path)(error),
        })
    }

    fn replace(&self, path: &Path, bytes: &[u8]) -> Result<()> {
        replace(path, bytes).map_err(failed("replace file", path))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        rename_no_replace(from, to).map_err(failed("rename file", from))
    }

    fn rename_over(&self, from: &Path, to: &Path) -> Result<()> {
        fs::rename(from, to).map_err(failed("rename file", from))
    }

    fn remove(&self, path: &Path) -> Result<()> {
        remove(path).map_err(failed("remove file", path))
    }
}

fn stat(path: &Path) -> io::Result<Stat> {
    let canonical = fs::canonicalize(path)?;
    let found = fs::metadata(&canonical)?;
    let (kind, len) = kind_of(&found);
    Ok(Stat { canonical, kind, len, device: found.dev(), inode: found.ino() })
}

fn kind_of(found: &fs::Metadata) -> (EntryKind, u64) {
    if found.is_file() {
        (EntryKind::File, found.len())
    } else if found.is_dir() {
        (EntryKind::Directory, 0)
    } else {
        (EntryKind::Other, 0)
    }
}

pub(super) fn list(dir: &Path) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // The entry was removed after the directory was read.
        let Some(metadata) = none_if_missing(entry.metadata())? else { continue };
        let (kind, len) = kind_of(&metadata);
        let name = entry.file_name().to_string_lossy().into_owned();
        entries.push(Entry { name, kind, len });
    }
    Ok(entries)
}

/// Returns the error for a file that exceeds [`MAX_WHOLE_FILE_BYTES`]. Valid files are shorter, so
/// it is corrupt.
fn too_large(path: &Path) -> Error {
    let error = Error::new(ErrorKind::Corrupt, "the file is too large to be read into memory");
    let len = fs::symlink_metadata(path).map_or(0, |found| found.len());
    error.at(path).with_offset(len).with_limit(MAX_WHOLE_FILE_BYTES)
}

/// Converts the numbers of a file system to used and available bytes. Some file systems report
/// inconsistent numbers, such as more free blocks than blocks, so the results are clamped. Both are
/// 0 if the file system does not know its size.
pub(super) fn space_of([block_bytes, blocks, free, available]: [u64; 4]) -> Space {
    let free = free.min(blocks);
    let bytes = |blocks: u64| {
        let wide = u128::from(blocks) * u128::from(block_bytes);
        u64::try_from(wide).unwrap_or(u64::MAX)
    };
    Space { used: bytes(blocks - free), available: bytes(available.min(free)) }
}

fn is_held(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::PermissionDenied)
}

fn locked_by(pid: Option<u32>, path: &Path) -> Error {
    let message = match pid {
        Some(pid) => format!("the store is already open: its lock is held by process {pid}"),
        None => String::from(
            "the store is already open: another handle, of this or another process, holds its lock \
             (to share it, all must set the option shared)",
        ),
    };
    Error::new(ErrorKind::Locked, message).at(path)
}

fn lock_directory(path: &Path) -> Result<Lock> {
    let dir = CloseOnFork::new(|| open_dir(path)).map_err(failed("open directory", path))?;
    match calls::lock_directory(&dir) {
        Ok(()) => Ok(held_by(dir, calls::unlock_directory)),
        Err(error) if is_held(&error) => Err(locked_by(None, path)),
        Err(error) => Err(Error::io("lock directory", path, error)),
    }
}

/// Returns the lock that the descriptor `file` holds. `unlock` releases it: closing the descriptor
/// would do so only after all copies of it are closed, such as those of a child that starts.
fn held_by(file: CloseOnFork<SystemFile>, unlock: fn(&SystemFile) -> io::Result<()>) -> Lock {
    Lock::new(move || drop(unlock(&file)))
}

/// Writes the content of RocketMQ's lock file, if the file is empty. The lock works without it, so
/// errors such as a full disk are ignored.
fn initialize_lock_file(file: &SystemFile, path: &Path) {
    if file.metadata().is_ok_and(|found| found.len() == 0) {
        owner::give_away(file, path);
        let allowed = calls::check_length(LOCK_TEXT.len() as u64);
        let _ = allowed.and_then(|()| file.write_all_at(LOCK_TEXT, 0));
    }
}
