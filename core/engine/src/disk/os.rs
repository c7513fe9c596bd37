//! The operating system's file system. Only this module and `map.rs` access the operating
//! system.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

mod calls;
mod event;
#[cfg(fallbacks)]
mod fallbacks;
mod file;
mod fork;
mod label;
#[cfg(not(fallbacks))]
mod linux;
mod opening;
mod owner;
mod pages;

use std::fs::{self, File as SystemFile, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

pub(super) use self::calls::{coarse_ms, local_hour, precise_ms};
pub use self::calls::{descriptor_limit, random_number};
pub(crate) use self::event::timed;
pub use self::event::{Deadline, EventFd, poll};
#[cfg(fallbacks)]
use self::fallbacks as system;
use self::file::OsFile;
pub use self::fork::{CloseOnFork, process_number, without_forks};
pub(crate) use self::fork::{ReleaseOnFork, release_on_fork};
#[cfg(not(fallbacks))]
use self::linux as system;
use self::opening::{MAX_WHOLE_FILE_BYTES, create_new, open_file, read};
pub use self::opening::{open_dir, parent_of};
pub use self::owner::give_away_by_name;
pub(super) use self::pages::{detach_file, release_pages, unmap};
pub use self::system::EVENT_DESCRIPTORS;
pub(super) use self::system::{populate, prefer_huge_pages};
use super::{Access, Disk, Entry, EntryKind, File, Lock, Space, Stat, failed};
use crate::error::{Error, ErrorKind, Result};

/// The subdirectory for files that RocketMQ does not know. Every store's root has one; a segment
/// directory has one only if it is needed. RocketMQ 5 ignores it.
/// RocketMQ 4.9 refuses a log directory that contains any directory, so there it is created only if
/// the file system offers no alternative.
pub const PRIVATE_DIR: &str = ".spanlog";

/// Prefix of the temporary names of unnamed files in [`PRIVATE_DIR`], on file systems without
/// `O_TMPFILE`. A file with this prefix at startup was left by a killed process. The process that
/// holds the store's lock may remove it.
pub(crate) const UNNAMED_PREFIX: &str = "unnamed-";

/// The content of RocketMQ's lock file.
const LOCK_TEXT: &[u8] = b"lock";

/// Error numbers for a lack of file descriptors, memory, address space or threads, and for a file
/// that exceeds the process's size limit.
const RESOURCE_ERRORS: [i32; 5] =
    [libc::EMFILE, libc::ENFILE, libc::ENOMEM, libc::EFBIG, libc::EAGAIN];

/// Returns true if the operation failed for lack of a process resource, such as file descriptors.
/// Such an error says nothing about the disk, and the operation may be retried. It is never
/// returned for a failed fsync.
#[must_use]
pub fn is_out_of_resources(error: &Error) -> bool {
    error.raw_os_error().is_some_and(is_resource_error)
}

/// Returns the value, or `None` if the operation failed.
///
/// # Errors
/// If the process lacked a resource, which says nothing about the disk: see
/// [`is_out_of_resources`].
pub(crate) fn ok_unless_exhausted<T>(found: Result<T>) -> Result<Option<T>> {
    match found {
        Err(error) if is_out_of_resources(&error) => Err(error),
        found => Ok(found.ok()),
    }
}

fn is_resource_error(code: i32) -> bool {
    RESOURCE_ERRORS.contains(&code)
}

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

    fn space(&self, path: &Path) -> Result<Space> {
        calls::blocks(path).map(space_of).map_err(failed("read file system usage", path))
    }

    fn label(&self, dir: &Path) -> Result<Option<String>> {
        let bytes = label::get(dir).map_err(failed("read directory label", dir))?;
        let not_utf8 =
            |_| Error::new(ErrorKind::Corrupt, "the directory label is not valid UTF-8").at(dir);
        bytes.map(|bytes| String::from_utf8(bytes).map_err(not_utf8)).transpose()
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

    fn remove(&self, path: &Path) -> Result<()> {
        remove(path).map_err(failed("remove file", path))
    }
}

/// Turns a "not found" error into `None`. This includes paths that lead through a regular file.
pub fn none_if_missing<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Ok(found) => Ok(Some(found)),
        Err(error) if is_missing(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// Creates missing directories from the top. Each name is made durable before the next directory is
/// created.
fn make_dir(dir: &Path) -> io::Result<()> {
    make_dir_with(dir, sync_dir)
}

/// Creates missing directories from the top, and calls `created_in` with the parent of each.
fn make_dir_with(dir: &Path, created_in: fn(&Path) -> io::Result<()>) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let parent = parent_of(dir);
    if parent != dir {
        make_dir_with(parent, created_in)?;
    }
    match owner::create_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => Ok(()),
        outcome => outcome,
    }?;
    created_in(parent)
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

fn list(dir: &Path) -> io::Result<Vec<Entry>> {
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

/// Directory fsync. `EINVAL` is ignored: some file systems return it because they do not need the
/// call.
fn sync_dir(dir: &Path) -> io::Result<()> {
    match open_dir(dir)?.sync_all() {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        outcome => outcome,
    }
}

/// Returns the error for a file that exceeds [`MAX_WHOLE_FILE_BYTES`]. Valid files are shorter, so
/// it is corrupt.
fn too_large(path: &Path) -> Error {
    let error = Error::new(ErrorKind::Corrupt, "the file is too large to be read into memory");
    let len = fs::symlink_metadata(path).map_or(0, |found| found.len());
    error.at(path).with_offset(len).with_limit(MAX_WHOLE_FILE_BYTES)
}

/// Writes a temporary file in the same directory, makes it durable and renames it to `path`.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
    let temporary = path.with_file_name(format!(".{}.new", name.to_string_lossy()));
    let outcome = write_durably(&temporary, bytes).and_then(|()| fs::rename(&temporary, path));
    if outcome.is_err() {
        // Ignore errors here: the first error is the one to report.
        let _ = fs::remove_file(&temporary);
    }
    outcome?;
    sync_dir(parent_of(path))
}

fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    calls::check_length(bytes.len() as u64)?;
    let mut file = create_new(path)?;
    owner::give_away(&file, path);
    file.write_all(bytes)?;
    file.sync_all()
}

/// Renames a file unless the target exists. Falls back to a hard link where the file system does
/// not support this.
fn rename_no_replace(from: &Path, to: &Path) -> io::Result<()> {
    match calls::rename_no_replace(from, to) {
        Err(error) if calls::is_unsupported(&error) => {
            fs::hard_link(from, to)?;
            fs::remove_file(from)
        }
        outcome => outcome,
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        // The error for a directory differs between systems.
        Err(_) if fs::symlink_metadata(path).is_ok_and(|found| found.is_dir()) => {
            fs::remove_dir(path)
        }
        outcome => outcome,
    }
}

/// Converts the numbers of a file system to used and available bytes. Some file systems report
/// inconsistent numbers, such as more free blocks than blocks, so the results are clamped. Both are
/// 0 if the file system does not know its size.
fn space_of([block_bytes, blocks, free, available]: [u64; 4]) -> Space {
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

#[cfg(test)]
mod tests;
