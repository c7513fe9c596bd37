//! Labels of directories, stored as an extended attribute or, if the file system has none, in a
//! file. The attribute is preferred because RocketMQ 4.9 refuses a log directory that contains a
//! directory.

use std::ffi::CStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::calls;
use super::lock::lock_file_of;
use super::mode::Mode;
use super::opening::{PRIVATE_DIR, open_dir, read};
use super::paths::{make_dir, replace, sync_dir};
use crate::disk::access::none_if_missing;

/// The extended attribute that contains the label.
pub const ATTRIBUTE: &CStr = c"user.spanlog";

/// The one that contains the manifest.
const MANIFEST: &CStr = c"user.spanlog.manifest";

fn file_of(dir: &Path) -> PathBuf {
    dir.join(PRIVATE_DIR).join("label")
}

fn manifest_file_of(dir: &Path) -> PathBuf {
    dir.join(PRIVATE_DIR).join("manifest")
}

/// Returns the label, or `None` if there is none.
pub fn get(dir: &Path) -> io::Result<Option<Vec<u8>>> {
    match calls::attribute(&*open_dir(dir)?, ATTRIBUTE) {
        Ok(Some(label)) => return Ok(Some(label)),
        Err(error) if !calls::is_unsupported(&error) => return Err(error),
        Ok(None) | Err(_) => {}
    }
    none_if_missing(read(&file_of(dir)))
}

/// Sets the label durably.
pub fn set(dir: &Path, label: &[u8], mode: Mode) -> io::Result<()> {
    match calls::set_attribute(&*open_dir(dir)?, ATTRIBUTE, label) {
        Err(error) if calls::is_unsupported(&error) => set_in_file(dir, label, mode),
        Err(error) => Err(error),
        Ok(()) => sync_dir(dir),
    }
}

/// Sets the label in a file, for file systems without extended attributes.
pub fn set_in_file(dir: &Path, label: &[u8], mode: Mode) -> io::Result<()> {
    let path = file_of(dir);
    make_dir(&dir.join(PRIVATE_DIR), mode)?;
    replace(&path, label, mode)
}

/// Returns the manifest, or `None` if there is none.
pub fn manifest(dir: &Path) -> io::Result<Option<Vec<u8>>> {
    match calls::attribute(&*open_dir(dir)?, MANIFEST) {
        Err(error) if calls::is_unsupported(&error) => {
            none_if_missing(read(&manifest_file_of(dir)))
        }
        outcome => outcome,
    }
}

/// Sets the manifest durably. Requires: the directory has its label.
pub fn set_manifest(dir: &Path, bytes: &[u8], mode: Mode) -> io::Result<()> {
    match calls::set_attribute(&*open_dir(dir)?, MANIFEST, bytes) {
        Err(error) if calls::is_unsupported(&error) => replace(&manifest_file_of(dir), bytes, mode),
        Err(error) => Err(error),
        Ok(()) => sync_dir(dir),
    }
}

/// Removes the label from both places, and with it the manifest and the lock file of the directory.
pub fn remove(dir: &Path) -> io::Result<()> {
    for name in [MANIFEST, ATTRIBUTE] {
        match calls::remove_attribute(&*open_dir(dir)?, name) {
            Err(error) if !calls::is_unsupported(&error) => return Err(error),
            _ => {}
        }
    }
    for file in [manifest_file_of(dir), file_of(dir), lock_file_of(dir)] {
        none_if_missing(fs::remove_file(file))?;
    }
    // The directory is kept if it contains other files.
    let _ = fs::remove_dir(dir.join(PRIVATE_DIR));
    sync_dir(dir)
}
