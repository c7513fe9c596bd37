//! The rights with which the files of a store are accessed. Every call that opens or changes a path
//! passes through [`Rights::access`], so the owner of a store gains nothing when root uses it.

use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{self, Path, PathBuf};

use super::calls::is_root;
use super::credentials::Credentials;
use super::mode::Mode;
use super::opening::{open_dir, open_real_dir, parent_of};
use super::owner::{self, Destination, Owner};
use super::paths::{make_dir, sync_dir};
use crate::disk::access::{failed, is_denied};
use crate::error::{Error, Result};

/// Whose rights apply, and which permissions new files get.
#[derive(Debug, Default)]
pub struct Rights {
    /// The absolute path of the store's root. `None` for files that belong to no store.
    root: Option<PathBuf>,
    /// Set if this process is root, and the store belongs to another user.
    delegation: Option<Delegation>,
}

/// How root acts for the owner of a store.
#[derive(Debug)]
struct Delegation {
    owner: Owner,
    credentials: Credentials,
    entrance: Option<Entrance>,
}

/// A directory that the owner of the store cannot reach by its path, such as the volume of a
/// container as the host sees it. Root opens it, and paths within it start at that descriptor.
#[derive(Debug)]
struct Entrance {
    /// The path without links, and the path as it was given.
    paths: [PathBuf; 2],
    device: u64,
    inode: u64,
}

impl Rights {
    /// Returns the rights for the store at `root`, which need not exist.
    pub fn of_store(root: &Path) -> Result<Self> {
        // An empty path has no absolute form. Opening the store reports it.
        let Ok(absolute) = path::absolute(root) else { return Ok(Self::default()) };
        let mut delegation = None;
        if is_root() {
            let owner = owner::of_store(&absolute).map_err(failed("find the owner", root))?;
            if let Some(owner) = owner {
                delegation = Some(Delegation::new(owner, &absolute)?);
            }
        }
        Ok(Self { root: Some(absolute), delegation })
    }

    /// Returns the permissions for new files. An operator can change them at any time.
    pub fn mode(&self) -> Mode {
        self.root.as_deref().map_or(Mode::Umask, Mode::of_store)
    }

    /// Returns true if `path` is in the root of the store, and that exists.
    pub fn is_in_root(&self, path: &Path) -> bool {
        let Some(root) = &self.root else { return false };
        fs::canonicalize(root).is_ok_and(|root| path.starts_with(root))
    }

    /// Returns the user whose rights apply, if they are not those of the process.
    pub fn delegated_user(&self) -> Option<u32> {
        self.delegation().map(|delegation| delegation.owner.user)
    }

    fn delegation(&self) -> Option<&Delegation> {
        // The host may have given up its privileges after it opened the store.
        self.delegation.as_ref().filter(|_| is_root())
    }

    /// Runs `call` with these rights. It gets an equivalent of `path` that is valid until it
    /// returns. Requires: it neither logs nor starts a thread, which would inherit the rights.
    pub fn access<T>(
        &self,
        path: &Path,
        call: impl FnOnce(&Path) -> io::Result<T>,
    ) -> io::Result<T> {
        self.access_all([path], |[path]| call(path))
    }

    /// Like [`Rights::access`], with several paths.
    pub fn access_all<T, const N: usize>(
        &self,
        paths: [&Path; N],
        call: impl FnOnce([&Path; N]) -> io::Result<T>,
    ) -> io::Result<T> {
        let Some(Delegation { credentials, entrance, .. }) = self.delegation() else {
            return call(paths);
        };
        let Some(entrance) = entrance else { return credentials.assume(|| call(paths))? };
        let dir = open_dir(&entrance.paths[0])?;
        let found = dir.metadata()?;
        if found.dev() != entrance.device || found.ino() != entrance.inode {
            return Err(io::ErrorKind::NotFound.into());
        }
        let start = PathBuf::from(format!("/proc/self/fd/{}", dir.as_raw_fd()));
        let paths = paths.map(|path| entrance.redirect(path, &start));
        credentials.assume(|| call(paths.each_ref().map(PathBuf::as_path)))?
    }

    /// Returns the error for a failed access.
    pub fn error(&self, operation: &str, path: &Path, source: io::Error) -> Error {
        let error = failed(operation, path)(source);
        match self.delegated_user() {
            Some(user) if is_denied(&error) => {
                error.with_advice(&format!("root acts as user {user}, who owns the store"))
            }
            _ => error,
        }
    }

    /// Implements [`OsDisk::grant_dir`](super::OsDisk::grant_dir).
    pub fn grant_dir(&self, dir: &Path) -> io::Result<()> {
        let Some(Delegation { owner, .. }) = self.delegation() else { return Ok(()) };
        let dir = path::absolute(dir)?;
        let Destination::MissingIn(_) = owner::follow(&dir)? else { return Ok(()) };
        for parent in dir.ancestors() {
            // Its owner could replace the next directory of the path by a link.
            if fs::symlink_metadata(parent).is_ok_and(|found| found.uid() != 0) {
                return Ok(());
            }
        }
        make_dir(parent_of(&dir), Mode::Umask)?;
        self.mode().create_dir(&dir)?;
        let created = open_real_dir(&dir)?;
        fchown(&*created, Some(owner.user), Some(owner.group))?;
        created.sync_all()?;
        sync_dir(parent_of(&dir))
    }
}

impl Delegation {
    fn new(owner: Owner, root: &Path) -> Result<Self> {
        let credentials = Credentials::of(owner.user, owner.group);
        let existing = root.ancestors().find(|dir| dir.is_dir()).unwrap_or(root);
        let canonical = fs::canonicalize(existing).map_err(failed("resolve path", existing))?;
        let is_reachable = credentials.assume(|| existing.is_dir() && canonical.is_dir());
        let is_reachable = is_reachable.map_err(|error| {
            let advice = format!("run the program as user {}", owner.user);
            Error::io("act as the owner of the store", root, error).with_advice(&advice)
        })?;
        let mut entrance = None;
        if !is_reachable
            && let Ok(found) = fs::metadata(&canonical)
            && found.uid() == owner.user
        {
            let paths = [canonical, existing.to_owned()];
            entrance = Some(Entrance { paths, device: found.dev(), inode: found.ino() });
        }
        Ok(Self { owner, credentials, entrance })
    }
}

impl Entrance {
    /// Returns `path` with `start` in place of this directory.
    fn redirect(&self, path: &Path, start: &Path) -> PathBuf {
        let path = path::absolute(path).unwrap_or_else(|_| path.to_owned());
        for prefix in &self.paths {
            if let Ok(rest) = path.strip_prefix(prefix) {
                return start.join(rest);
            }
        }
        path
    }
}
