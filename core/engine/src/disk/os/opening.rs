//! Opening files. All file descriptors of the engine are opened here or pass through this module.
//!
//! The contents of a store's directories are untrusted (`docs/guides/embedding.md`). A file may
//! have been replaced by a symbolic link to another file, or by a FIFO that blocks on opening.

use std::fs::{self, File as SystemFile, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use super::fork::CloseOnFork;
use super::system::OPEN_NO_ACCESS_TIME;
use crate::disk::Presence;
use crate::disk::access::none_if_missing;

/// The subdirectory for files that RocketMQ does not know. Every store's root has one; a segment
/// directory has one only if it is needed. RocketMQ 5 ignores it.
/// RocketMQ 4.9 refuses a log directory that contains any directory, so there it is created only if
/// there is no alternative.
pub const PRIVATE_DIR: &str = ".spanlog";

/// The file in the root that is locked while a store is open for writing.
pub const LOCK: &str = "lock";

/// Maximum length in bytes of a file that is read into memory as a whole. The offsets of a million
/// consume queues need less.
pub const MAX_WHOLE_FILE_BYTES: u64 = 128 << 20;

/// Opens a regular file. Fails for any other type, including a symbolic link. Links in the
/// directories of the path are followed.
pub fn open_file(
    path: &Path,
    options: &OpenOptions,
    flags: i32,
) -> io::Result<CloseOnFork<SystemFile>> {
    let flags = flags | libc::O_NOFOLLOW | libc::O_NONBLOCK;
    match CloseOnFork::new(|| options.clone().custom_flags(flags).open(path)) {
        Err(error) if error.raw_os_error() == Some(libc::ELOOP) => Err(not_regular()),
        Ok(file) if !file.metadata()?.is_file() => Err(not_regular()),
        opened => opened,
    }
}

fn not_regular() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "not a regular file")
}

/// Opens a file for reading. Does not change its access time if the process may suppress that.
pub fn open_to_read(path: &Path) -> io::Result<CloseOnFork<SystemFile>> {
    let mut options = OpenOptions::new();
    options.read(true);
    match open_file(path, &options, OPEN_NO_ACCESS_TIME) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            open_file(path, &options, 0)
        }
        opened => opened,
    }
}

/// Opens a directory. It may be a symbolic link, because operators place directories on other disks
/// this way.
pub fn open_dir(dir: &Path) -> io::Result<CloseOnFork<SystemFile>> {
    CloseOnFork::new(|| OpenOptions::new().read(true).custom_flags(libc::O_DIRECTORY).open(dir))
}

/// Opens a directory that is not a symbolic link.
pub fn open_real_dir(dir: &Path) -> io::Result<CloseOnFork<SystemFile>> {
    let flags = libc::O_DIRECTORY | libc::O_NOFOLLOW;
    CloseOnFork::new(|| OpenOptions::new().read(true).custom_flags(flags).open(dir))
}

/// Returns whether `path` leads to `file`.
pub fn presence(file: &SystemFile, path: &Path) -> Presence {
    let Ok(open) = file.metadata() else { return Presence::Present };
    let Ok(named) = none_if_missing(fs::metadata(path)) else { return Presence::Present };
    match named {
        Some(named) if named.dev() == open.dev() && named.ino() == open.ino() => Presence::Present,
        _ if open.nlink() == 0 => Presence::Deleted,
        _ => Presence::Elsewhere,
    }
}

/// Returns the directory that contains `path`.
pub fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => path,
    }
}

/// Reads a whole file. Fails with `FileTooLarge` if it is longer than [`MAX_WHOLE_FILE_BYTES`],
/// because a sparse file of any length needs no disk space.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let file = open_to_read(path)?;
    if file.metadata()?.len() > MAX_WHOLE_FILE_BYTES {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let mut bytes = Vec::new();
    (&*file).take(MAX_WHOLE_FILE_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}
