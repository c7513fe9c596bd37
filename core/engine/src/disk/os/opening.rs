//! Opening files. All file descriptors of the engine are opened here or pass through this module.
//!
//! The contents of a store's directories are untrusted (`docs/guides/embedding.md`). A file may
//! have been replaced by a symbolic link to another file, or by a FIFO that blocks on opening.

use std::fs::{self, File as SystemFile, OpenOptions};
use std::io::{self, Read};
use std::os::fd::{AsRawFd, IntoRawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use super::system::OPEN_NO_ACCESS_TIME;

/// Maximum length in bytes of a file that is read into memory as a whole. The offsets of a million
/// consume queues need less.
pub const MAX_WHOLE_FILE_BYTES: u64 = 128 << 20;

/// Opens a regular file. Fails for any other type, including a symbolic link. Links in the
/// directories of the path are followed.
pub fn open_file(path: &Path, options: &OpenOptions, flags: i32) -> io::Result<SystemFile> {
    let flags = flags | libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let irregular = || io::Error::new(io::ErrorKind::InvalidInput, "not a regular file");
    match options.clone().custom_flags(flags).open(path) {
        Err(error) if error.raw_os_error() == Some(libc::ELOOP) => Err(irregular()),
        Ok(file) if !file.metadata()?.is_file() => Err(irregular()),
        opened => opened.and_then(above_standard_streams),
    }
}

/// Opens a file for reading. Does not change its access time if the process may suppress that.
pub fn open_to_read(path: &Path) -> io::Result<SystemFile> {
    let mut options = OpenOptions::new();
    options.read(true);
    match open_file(path, &options, OPEN_NO_ACCESS_TIME) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            open_file(path, &options, 0)
        }
        opened => opened,
    }
}

/// Creates a file for writing. An existing file or link, left by a killed process or an attacker,
/// is removed and not written to.
pub fn create_new(path: &Path) -> io::Result<SystemFile> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    match open_file(path, &options, 0) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            fs::remove_file(path).or_else(|error| fs::remove_dir(path).map_err(|_| error))?;
            open_file(path, &options, 0)
        }
        created => created,
    }
}

/// Opens a directory. It may be a symbolic link, because operators place directories on other disks
/// this way.
pub fn open_dir(dir: &Path) -> io::Result<SystemFile> {
    let opened = OpenOptions::new().read(true).custom_flags(libc::O_DIRECTORY).open(dir);
    opened.and_then(above_standard_streams)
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
    file.take(MAX_WHOLE_FILE_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Moves an open file to a descriptor above 2. Descriptors 0 to 2 are free if the host has closed
/// its standard streams. Its later output would then be written into the file.
pub fn above_standard_streams(file: SystemFile) -> io::Result<SystemFile> {
    if file.as_raw_fd() > libc::STDERR_FILENO {
        return Ok(file);
    }
    // `try_clone` uses the lowest free descriptor from 3.
    let moved = file.try_clone();
    drop(file);
    occupy_standard_streams();
    moved
}

/// Opens `/dev/null` at all free descriptors from 0 to 2, so that no later file gets one of them
/// even temporarily.
fn occupy_standard_streams() {
    while let Ok(null) = OpenOptions::new().read(true).write(true).open("/dev/null") {
        if null.as_raw_fd() > libc::STDERR_FILENO {
            return;
        }
        let _ = null.into_raw_fd();
    }
}
