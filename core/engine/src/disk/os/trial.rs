//! Tries out a directory before a store relies on it.

use std::io;
use std::path::Path;

use rustix::io::Errno;

use super::calls::random_number;
use super::opening::PRIVATE_DIR;
use super::paths::UNNAMED_PREFIX;
use super::resources::is_out_of_resources;
use super::system;
use crate::disk::{Access, Disk, PAGE_BYTES, is_denied};
use crate::error::{Error, ErrorKind, Result};

const SAMPLE: &[u8] = b"spanlog";

/// Implements [`Disk::check_writable`] for an absolute path.
pub fn check_writable(dir: &Path) -> io::Result<()> {
    let existing = dir.ancestors().find(|path| path.symlink_metadata().is_ok());
    // A broken link may lead to a directory that is about to be created.
    let Some(existing) = existing.filter(|path| path.exists()) else { return Ok(()) };
    if !existing.is_dir() {
        return Err(Errno::NOTDIR.into());
    }
    let Err(error) = system::try_writing(existing) else { return Ok(()) };
    match Errno::from_io_error(&error) {
        Some(Errno::ACCESS | Errno::PERM | Errno::ROFS) => Err(error),
        _ => Ok(()),
    }
}

/// Does with a small file in `dir` what a store does with its files, except for flushing it.
/// A full or read-only disk passes, because a store copes with both.
pub fn try_out(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let private = dir.join(PRIVATE_DIR);
    let had_private = disk.stat(&private)?.is_some();
    // The next opening removes files with this prefix if the process is killed.
    let first = private.join(format!("{UNNAMED_PREFIX}{:x}", random_number()));
    let second = first.with_extension("renamed");
    let outcome = use_file(disk, dir, &first, &second);
    let _ = disk.remove(&first);
    if !had_private {
        let _ = disk.remove(&private);
    }
    let Err(error) = outcome else { return Ok(()) };
    if error.kind() == ErrorKind::Full || disk.is_read_only(dir) {
        return Ok(());
    }
    if is_denied(&error) || is_out_of_resources(&error) {
        if had_private
            && let Err(other) = disk.create(&private, PAGE_BYTES)
            && is_denied(&other)
        {
            return Err(error.at(&private));
        }
        return Err(error.at(dir));
    }
    let advice = "a store needs a working file system that can map and rename files, such as ext4 \
                  or XFS; one in user space (FUSE) must have its page cache turned on, and \
                  inode numbers that do not depend on paths";
    Err(error.at(dir).with_advice(advice))
}

fn use_file(disk: &dyn Disk, dir: &Path, first: &Path, second: &Path) -> Result<()> {
    let file = disk.create_reserved(dir, PAGE_BYTES)?;
    file.write_at(0, &[0; SAMPLE.len()])?;
    let map = file.map(Access::Write)?;
    map.populate(0..PAGE_BYTES, Access::Read)?;
    file.write_at(0, SAMPLE)?;
    map.populate(0..PAGE_BYTES, Access::Read)?;
    let mut found = [0; SAMPLE.len()];
    map.read(0, &mut found)?;
    if found != SAMPLE {
        let stale = io::Error::other("the mapping does not show what was written to the file");
        return Err(Error::io("map file", dir, stale));
    }
    disk.make_dir_unsynced(&dir.join(PRIVATE_DIR))?;
    file.link(first)?;
    let inode = disk.stat(first)?.map(|stat| stat.inode);
    disk.rename(first, second)?;
    let has_same_inode = disk.stat(second)?.map(|stat| stat.inode) == inode;
    // Some file systems keep a hidden name for a file that is removed while it is open.
    drop(map);
    drop(file);
    disk.remove(second)?;
    // A flush tells by that number whether another program has replaced its file.
    if !has_same_inode {
        let renumbered = io::Error::other("the file does not keep its inode number");
        return Err(Error::io("rename file", dir, renumbered));
    }
    Ok(())
}
