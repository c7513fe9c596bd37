//! The superuser gives what it creates to the owner of the directory, as SQLite does with its
//! journals. Otherwise one command under `sudo` would leave files that the service cannot
//! write.

use std::fs::{self, File as SystemFile, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Gid, Uid, chownat, statat};

use super::calls;
use super::opening::{open_dir, parent_of};

/// The mode bit of directories such as `/tmp`, whose entries belong to those who create them.
const STICKY: u32 = 0o1000;

/// Creates a directory, and gives it away like a file.
pub fn create_dir(dir: &Path) -> io::Result<()> {
    fs::create_dir(dir)?;
    let flags = libc::O_DIRECTORY | libc::O_NOFOLLOW;
    if calls::is_root()
        && let Ok(created) = OpenOptions::new().read(true).custom_flags(flags).open(dir)
    {
        give_away(&created, dir);
    }
    Ok(())
}

/// If this process is root, gives `file`, which it has just created at `path`, the owner and the
/// group of its directory. A failure is only logged: not every file system has owners.
pub fn give_away(file: &SystemFile, path: &Path) {
    give_away_with(path, |dir, name, owner| {
        // The owner could have exchanged a directory of the path for a link in the meantime, to
        // obtain a file somewhere else.
        let created = file.metadata()?;
        let entry = statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)?;
        if created.dev() != owner.dev() || entry.st_ino != created.ino() {
            return Err(io::ErrorKind::NotFound.into());
        }
        fchown(file, Some(owner.uid()), Some(owner.gid()))
    });
}

/// If this process is root, gives the special file that it has just created at `path`, and that
/// cannot be opened, the owner and the group of its directory. A failure is only logged.
pub fn give_away_by_name(path: &Path, file_type: FileType) {
    give_away_with(path, |dir, name, owner| {
        // The owner could have replaced it by a link in the meantime.
        let entry = statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)?;
        if FileType::from_raw_mode(entry.st_mode) != file_type || entry.st_nlink != 1 {
            return Err(io::ErrorKind::NotFound.into());
        }
        let user = Uid::from_raw(owner.uid());
        let group = Gid::from_raw(owner.gid());
        Ok(chownat(dir, name, Some(user), Some(group), AtFlags::SYMLINK_NOFOLLOW)?)
    });
}

/// If `path` is to be given away, calls `change_owner` with its open directory, its name, and the
/// metadata of the directory.
fn give_away_with(
    path: &Path,
    change_owner: impl FnOnce(&SystemFile, &Path, &Metadata) -> io::Result<()>,
) {
    if !calls::is_root() {
        return;
    }
    let outcome = open_dir(parent_of(path)).and_then(|dir| {
        let owner = dir.metadata()?;
        if owner.uid() == 0 || owner.mode() & STICKY != 0 {
            return Ok(());
        }
        let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
        change_owner(&dir, Path::new(name), &owner)
    });
    if let Err(error) = outcome {
        log::debug!("cannot give {} to the owner of its directory: {error}", path.display());
    }
}
