//! The rights with which the files of a store are accessed. Every call that opens or changes a path
//! passes through [`Rights::access`], so the owner of a store gains nothing when root uses it.

use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path, PathBuf};
use std::sync::OnceLock;

use super::calls::is_root;
use super::credentials::Credentials;
use super::holder::Holder;
use super::mode::Mode;
use super::opening::{LOCK, open_dir};
use super::owner::{self, Owner};
use crate::disk::access::failed;
use crate::error::{Error, Result};

/// The credentials with which a store is accessed, and the mode of its new files.
#[derive(Debug, Default)]
pub struct Rights {
    /// The absolute path of the store's root. `None` for files that belong to no store.
    root: Option<PathBuf>,
    /// Set if this process is root, and the store belongs to another user.
    delegation: Option<Delegation>,
    /// The root that was at that path when it was first locked.
    locked_root: OnceLock<Holder>,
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
            let found = owner::follow(&absolute).map_err(failed("find the owner", root))?;
            if let Some(owner) = found.owner_of_store(&absolute) {
                delegation = Some(Delegation::new(owner, &absolute, &found.metadata)?);
            }
        }
        Ok(Self { root: Some(absolute), delegation, locked_root: OnceLock::new() })
    }

    /// Returns the permissions for new files. An operator can change them at any time.
    pub fn mode(&self) -> Mode {
        self.root.as_deref().map_or(Mode::Umask, Mode::of_store)
    }

    /// Returns the root of the store, as its directories name it.
    pub fn holder(&self) -> Holder {
        let Some(root) = &self.root else { return Holder::NOBODY };
        let Ok(found) = fs::symlink_metadata(root.join(LOCK)) else { return Holder::NOBODY };
        match self.locked_root.get() {
            // A store must not pass for its successor.
            Some(locked) if *locked != Holder::of(&found) => Holder::NOBODY,
            _ => Holder::of(&found),
        }
    }

    /// Remembers a file that was just locked, if it is that of the root.
    pub fn note_lock(&self, file: &fs::File) -> io::Result<()> {
        let locked = Holder::of(&file.metadata()?);
        if locked == self.holder() {
            self.locked_root.get_or_init(|| locked);
        }
        Ok(())
    }

    /// Returns true if `path` is in the root of the store, and that exists.
    pub fn is_in_root(&self, path: &Path) -> bool {
        let Some(root) = &self.root else { return false };
        let Ok(canonical) = fs::canonicalize(root) else { return false };
        let path = path::absolute(path).unwrap_or_default();
        let is_below = path.starts_with(root) || path.starts_with(canonical);
        is_below && path.components().all(|part| part != path::Component::ParentDir)
    }

    /// Returns the user whose rights apply, if they are not those of the process.
    pub fn delegated_user(&self) -> Option<u32> {
        self.delegation().map(|delegation| delegation.owner.user)
    }

    fn delegation(&self) -> Option<&Delegation> {
        // The host may have given up its privileges after it opened the store.
        match &self.delegation {
            Some(delegation) if is_root() => Some(delegation),
            _ => None,
        }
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
        match self.delegated_user() {
            Some(user) if source.kind() == io::ErrorKind::PermissionDenied => {
                let advice = format!(
                    "root acts as user {user}, who owns the store: give it to that user with chown \
                     -R, and let the user pass through the directories above it"
                );
                Error::io(operation, path, source).with_advice(&advice)
            }
            _ => failed(operation, path)(source),
        }
    }

    /// Implements [`OsDisk::grant_dir`](super::OsDisk::grant_dir).
    pub fn grant_dir(&self, dir: &Path) -> io::Result<()> {
        let Some(Delegation { owner, .. }) = self.delegation() else { return Ok(()) };
        owner::follow(&path::absolute(dir)?)?.give_to(*owner, self.mode())
    }
}

impl Delegation {
    /// `found` describes the last directory of the path `root` that exists.
    fn new(owner: Owner, root: &Path, found: &fs::Metadata) -> Result<Self> {
        let credentials = Credentials::of(owner.user, owner.group);
        let mut existing = root;
        for dir in root.ancestors() {
            if let Ok(other) = dir.metadata()
                && other.dev() == found.dev()
                && other.ino() == found.ino()
            {
                existing = dir;
                break;
            }
        }
        let canonical = fs::canonicalize(existing).map_err(failed("resolve path", existing))?;
        let is_reachable = credentials.assume(|| existing.is_dir() && canonical.is_dir());
        let is_reachable = is_reachable.map_err(|error| {
            let advice = format!("run the program as user {}", owner.user);
            Error::io("act as the owner of the store", root, error).with_advice(&advice)
        })?;
        let mut entrance = None;
        if !is_reachable {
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
