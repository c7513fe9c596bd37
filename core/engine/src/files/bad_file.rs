//! Applies the column [`IfBad`] of the table to errors: discards a file that can be rebuilt, and
//! names the remedy for any other.

use std::path::{Path, PathBuf};

use super::{FileKind, IfBad, REGISTRY, StoreFile, private_dir};
use crate::disk::{
    Access, Disk, EntryKind, ReadOnlyDisk, is_denied, is_inaccessible, is_out_of_resources,
};
use crate::error::{Error, ErrorKind, Result};

/// Bytes that are read at a time to find an unreadable sector.
const CHUNK_BYTES: u64 = 1 << 20;

/// Calls `run`. Whenever it fails because of an unreadable file that can be rebuilt, discards that
/// file and calls it again. Requires: the store at `root` is locked.
pub fn rebuilding_bad_files<T>(
    disk: &dyn Disk,
    root: &Path,
    run: impl FnMut() -> Result<T>,
) -> Result<T> {
    repeat_without(disk, root, &|path| discard(disk, path), run)
}

/// Like [`rebuilding_bad_files`], but only hides the files from `disk`.
pub(crate) fn ignoring_bad_files<T>(
    disk: &ReadOnlyDisk,
    root: &Path,
    run: impl FnMut() -> Result<T>,
) -> Result<T> {
    let hide = |path: &Path| {
        disk.hide(path);
        Ok(())
    };
    repeat_without(disk, root, &hide, run)
}

fn repeat_without<T>(
    disk: &dyn Disk,
    root: &Path,
    remove: &dyn Fn(&Path) -> Result<()>,
    mut run: impl FnMut() -> Result<T>,
) -> Result<T> {
    let mut removed: Vec<PathBuf> = Vec::new();
    loop {
        let error = match run() {
            Err(error) if is_about_content(&error) => error,
            outcome => return outcome,
        };
        let Some(path) = error.path() else { return Err(error) };
        if removed.iter().any(|known| known == path) || !should_rebuild(disk, root, path) {
            return Err(error);
        }
        if let Err(failure) = remove(path) {
            log::warn!("cannot discard a file that is unreadable: {failure}");
            return Err(error);
        }
        log::warn!("continuing without a file that can be rebuilt: {error}");
        removed.push(path.to_owned());
    }
}

/// Returns true if the error may be caused by the file that it names.
fn is_about_content(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Io) && !is_out_of_resources(error)
}

/// Returns true if the file at `path` can be rebuilt, and is unreadable on a disk that works.
pub(crate) fn should_rebuild(disk: &dyn Disk, root: &Path, path: &Path) -> bool {
    let Some(file) = StoreFile::below(root, path) else { return false };
    file.if_bad == IfBad::Rebuilt
        && is_unreadable(disk, path)
        // Otherwise the whole disk is failing, and may recover.
        && !is_unreadable(disk, &private_dir(root).join(REGISTRY))
}

/// Returns true if something exists at `path` and cannot be read. After an error, this shows
/// whether the error was transient.
pub fn is_unreadable(disk: &dyn Disk, path: &Path) -> bool {
    let read = match StoreFile::of(path).map(|file| file.kind) {
        Some(FileKind::ConsumeQueue | FileKind::KeyIndex) => read_in_chunks(disk, path),
        _ => disk.read(path).map(drop),
    };
    let Err(error) = read else { return false };
    if is_inaccessible(&error) {
        return true;
    }
    is_about_content(&error) && matches!(disk.stat(path), Ok(Some(_)))
}

fn read_in_chunks(disk: &dyn Disk, path: &Path) -> Result<()> {
    let file = disk.open(path, Access::Read)?;
    let mut at = 0;
    while let Some(data) = file.next_data(at)? {
        at = file.len_bytes().min(data + CHUNK_BYTES);
        file.read_at(data, &mut vec![0; (at - data) as usize])?;
    }
    Ok(())
}

/// Durably removes whatever is at the path of a file. A directory with contents is only renamed,
/// because they do not belong to the store.
pub fn discard(disk: &dyn Disk, path: &Path) -> Result<()> {
    if let Err(error) = disk.remove(path) {
        let found = disk.stat(path)?.filter(|found| found.kind == EntryKind::Directory);
        let inode = found.ok_or(error)?.inode;
        disk.rename(path, &path.with_extension(format!("bad-{inode}")))?;
    }
    if let Some(file) = StoreFile::of(path)
        && file.kind == FileKind::Abort
    {
        // Its existence is what counts: the store may need recovery.
        return disk.replace(path, b"");
    }
    disk.sync_dir(path.parent().expect("a file is in a directory"))
}

/// Adds the remedy to an error about a file of a store.
#[must_use]
pub fn with_remedy(error: Error) -> Error {
    // The error of a denied access already has its remedy, which loses nothing.
    if !is_about_content(&error) || is_denied(&error) {
        return error;
    }
    let Some(path) = error.path() else { return error };
    let Some(file) = StoreFile::of(path) else { return error };
    let remedy = match file.if_bad {
        IfBad::Rebuilt => "remove the file, which is then rebuilt",
        IfBad::Isolated(remedy) | IfBad::Refused(remedy) => remedy,
    };
    if error.kind() == ErrorKind::Corrupt || is_inaccessible(&error) {
        error.with_advice(remedy)
    } else {
        error.with_advice(&format!("if this persists on a working disk, {remedy}"))
    }
}
