//! Finds and changes the owner of a directory, without being misled by the links of other users.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File as SystemFile, Metadata, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use rustix::fs::{
    AtFlags, CWD, Dir, FileType, Mode as RawMode, OFlags, mkdirat, openat, readlinkat, statat,
};
use rustix::io::Errno;

use super::calls::{attribute, effective_user};
use super::fork::CloseOnFork;
use super::label;
use super::mode::{Mode, OTHERS_READ, STICKY};
use super::opening::PRIVATE_DIR;
use super::system::OPEN_INERT;

/// The most links that Linux follows in one path.
const MAX_LINKS: usize = 40;

/// The mode of the directories that root creates above one that it gives away.
const PARENT_MODE: u32 = 0o755;

/// The user and the group of a directory.
#[derive(Clone, Copy, Debug)]
pub struct Owner {
    pub user: u32,
    pub group: u32,
}

/// Where a path leads.
pub struct Destination {
    /// The last directory of the path that exists. It is open only as a start for further paths.
    dir: CloseOnFork<SystemFile>,
    pub metadata: Metadata,
    /// The rest of the path.
    missing: Vec<OsString>,
}

impl Destination {
    /// Returns the owner of the store at `root`, which has led here, unless that is root. A new
    /// store will belong to the owner of the directory in which it is created.
    pub fn owner_of_store(&self, root: &Path) -> Option<Owner> {
        let mut found = self.metadata.clone();
        if !self.missing.is_empty() && found.mode() & STICKY != 0 {
            return None;
        }
        // The store of a user can be in a mount point that belongs to root.
        if found.uid() == 0 {
            found = fs::symlink_metadata(root.join(PRIVATE_DIR)).ok()?;
        }
        if found.uid() == 0 {
            return None;
        }
        Some(Owner { user: found.uid(), group: found.gid() })
    }

    /// Creates the missing directories, and gives the last one to `owner`. Does nothing to the
    /// directories of other users, or to one that is in use.
    pub fn give_to(self, owner: Owner, mode: Mode) -> io::Result<()> {
        let mut dir = enter(&*self.dir, OsStr::new("."), OFlags::RDONLY)?;
        for name in &self.missing {
            if dir.metadata()?.uid() != 0 {
                return Ok(());
            }
            mkdirat(&*dir, name, RawMode::RWXU)?;
            dir.sync_all()?;
            dir = enter(&*dir, name, OFlags::RDONLY)?;
            dir.set_permissions(Permissions::from_mode(PARENT_MODE))?;
        }
        let found = dir.metadata()?;
        if found.uid() != 0 || found.mode() & STICKY != 0 || !is_empty(&dir)? {
            return Ok(());
        }
        // It belongs to a store that has no segment there yet.
        if matches!(attribute(&dir, label::ATTRIBUTE), Ok(Some(_))) {
            return Ok(());
        }
        fchown(&*dir, Some(owner.user), Some(owner.group))?;
        mode.apply(&dir)?;
        if self.missing.is_empty() && found.mode() & OTHERS_READ != 0 {
            // Another user may have locked it. The store makes it private once it has dealt with
            // that: see `lock.rs`.
            dir.set_permissions(Permissions::from_mode(dir.metadata()?.mode() | OTHERS_READ))?;
        }
        dir.sync_all()
    }
}

fn is_empty(dir: &SystemFile) -> io::Result<bool> {
    for entry in Dir::read_from(dir)? {
        if ![c".", c"..", c"lost+found"].contains(&entry?.file_name()) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Follows an absolute path. Fails if it has a link that belongs neither to root, nor to the user
/// of this process, nor to the owner of the destination.
///
/// Each step starts at an open directory, so that no directory can be replaced after its check.
pub fn follow(path: &Path) -> io::Result<Destination> {
    debug_assert!(path.is_absolute(), "the path starts at the top");
    let mut dir = enter(CWD, OsStr::new("/"), OPEN_INERT)?;
    let mut names: Vec<OsString> = path.iter().rev().map(OsStr::to_owned).collect();
    let mut link_owners = Vec::new();
    while let Some(name) = names.pop() {
        let entry = match statat(&*dir, &name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => None,
            entry => Some(entry?),
        };
        match entry.map(|entry| (FileType::from_raw_mode(entry.st_mode), entry.st_uid)) {
            Some((FileType::Directory, _)) => dir = enter(&*dir, &name, OPEN_INERT)?,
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
                names.push(name);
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
    names.reverse();
    Ok(Destination { dir, metadata: found, missing: names })
}

fn enter(parent: impl AsFd, name: &OsStr, access: OFlags) -> io::Result<CloseOnFork<SystemFile>> {
    let flags = access | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    CloseOnFork::new(|| Ok(openat(parent, name, flags, RawMode::empty())?.into()))
}
