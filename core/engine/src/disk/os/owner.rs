//! Finds the user who owns a directory, without being misled by the links of other users.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File as SystemFile, Metadata};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, openat, readlinkat, statat};
use rustix::io::Errno;

use super::calls::effective_user;
use super::fork::CloseOnFork;
use super::mode::STICKY;
use super::opening::PRIVATE_DIR;
use super::system::OPEN_INERT;

/// The most links that Linux follows in one path.
const MAX_LINKS: usize = 40;

/// The user and the group of a directory.
#[derive(Clone, Copy, Debug)]
pub struct Owner {
    pub user: u32,
    pub group: u32,
}

/// Where a path leads.
pub enum Destination {
    Directory(Metadata),
    /// The path leads to no directory. This is the last one on the way.
    MissingIn(Metadata),
}

/// Returns the owner of the store at the absolute path `root`, unless that is root. A new store
/// will belong to the owner of the directory in which it is created.
pub fn of_store(root: &Path) -> io::Result<Option<Owner>> {
    let found = match follow(root)? {
        // The store of a user can be in a mount point that belongs to root.
        Destination::Directory(found) if found.uid() == 0 => {
            fs::symlink_metadata(root.join(PRIVATE_DIR)).unwrap_or(found)
        }
        Destination::MissingIn(parent) if parent.mode() & STICKY != 0 => return Ok(None),
        Destination::Directory(found) | Destination::MissingIn(found) => found,
    };
    if found.uid() == 0 {
        return Ok(None);
    }
    Ok(Some(Owner { user: found.uid(), group: found.gid() }))
}

/// Follows an absolute path. Fails if it has a link that belongs neither to root, nor to the user
/// of this process, nor to the owner of the destination.
///
/// Each step starts at an open directory, so that no directory can be replaced after its check.
pub fn follow(path: &Path) -> io::Result<Destination> {
    debug_assert!(path.is_absolute(), "the path starts at the top");
    let mut dir = enter(CWD, OsStr::new("/"))?;
    let mut names: Vec<OsString> = path.iter().rev().map(OsStr::to_owned).collect();
    let mut link_owners = Vec::new();
    let mut is_missing = false;
    while let Some(name) = names.pop() {
        let entry = match statat(&*dir, &name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => None,
            entry => Some(entry?),
        };
        match entry.map(|entry| (FileType::from_raw_mode(entry.st_mode), entry.st_uid)) {
            Some((FileType::Directory, _)) => dir = enter(&*dir, &name)?,
            Some((FileType::Symlink, _)) if link_owners.len() == MAX_LINKS => {
                return Err(Errno::LOOP.into());
            }
            Some((FileType::Symlink, user)) => {
                link_owners.push(user);
                let target = readlinkat(&*dir, &name, Vec::new())?;
                let target = Path::new(OsStr::from_bytes(target.as_bytes()));
                names.extend(target.iter().rev().map(OsStr::to_owned));
            }
            _ => {
                is_missing = true;
                break;
            }
        }
    }
    let found = dir.metadata()?;
    let trusted = [0, effective_user(), found.uid()];
    if let Some(user) = link_owners.iter().find(|user| !trusted.contains(user)) {
        let owner = found.uid();
        let text = format!("a symbolic link of user {user} leads to a directory of user {owner}");
        return Err(io::Error::other(text));
    }
    Ok(if is_missing { Destination::MissingIn(found) } else { Destination::Directory(found) })
}

fn enter(parent: impl AsFd, name: &OsStr) -> io::Result<CloseOnFork<SystemFile>> {
    let flags = OPEN_INERT | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    CloseOnFork::new(|| Ok(openat(parent, name, flags, Mode::empty())?.into()))
}
