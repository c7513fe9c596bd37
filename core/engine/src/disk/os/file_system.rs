//! [`OsDisk`], the file system of the operating system.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use super::file::{OsFile, allocated_bytes};
use super::fork::ForkDelay;
use super::lock::{
    ANNOUNCED, Claim, HAS_RECORD_LOCKS_ON_DIRECTORIES, directory_locked, held_by,
    initialize_lock_file, is_granted, lock_file_of, locked_by, open_lock_file,
};
use super::mode::{Mode, is_writable_by_all};
use super::opening::{
    LOCK, MAX_WHOLE_FILE_BYTES, PRIVATE_DIR, open_dir, open_to_read, parent_of, read,
};
use super::paths::{make_dir, make_dir_with, remove, rename_no_replace, replace, sync_dir};
use super::rights::Rights;
use super::trial::{check_writable, try_out};
use super::{calls, holder, label, owner, system};
use crate::disk::access::{failed, none_if_missing};
use crate::disk::{Access, Disk, Entry, EntryKind, File, FileSystem, Lock, Space, Stat};
use crate::error::{Error, ErrorKind, Result};

/// The permissions of all users but the owner.
const GROUP_AND_OTHERS: u32 = 0o077;

/// The operating system's file system. Thread-safe.
///
/// ```
/// use std::path::Path;
/// use spanlog::internal::disk::{Disk, OsDisk};
/// assert_eq!(OsDisk::new().stat(Path::new("/no/such/directory")).expect("answers"), None);
/// ```
#[derive(Clone, Debug, Default)]
pub struct OsDisk {
    rights: Arc<Rights>,
}

impl OsDisk {
    /// Returns the file system with the rights and the umask of this process. For the files of a
    /// store, use [`OsDisk::for_store`].
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the file system as the store or record queue at `root` uses it, which need not exist
    /// yet. New files get the permissions of the store, and a process of root has only the rights
    /// of the user who owns the store.
    ///
    /// # Errors
    /// `Io` if this process is root and cannot act as that user, or if a symbolic link of a third
    /// user leads to `root`.
    pub fn for_store(root: impl AsRef<Path>) -> Result<Self> {
        Ok(Self { rights: Arc::new(Rights::of_store(root.as_ref())?) })
    }

    /// If this process is root and the store belongs to another user, gives `dir` to that user.
    /// Creates it if necessary. Does nothing unless it is empty and belongs to root.
    /// Requires: the path comes from root, and not from the store or one of its clients.
    ///
    /// # Errors
    /// `Io` or `Full` if the directory cannot be created.
    #[doc(hidden)]
    pub fn grant_dir(&self, dir: &Path) -> Result<()> {
        self.rights.grant_dir(dir).map_err(failed("create directory", dir))
    }

    /// Returns the id of the user with whose rights files are accessed.
    #[doc(hidden)]
    #[must_use]
    pub fn user(&self) -> u32 {
        self.rights.delegated_user().unwrap_or_else(calls::effective_user)
    }

    /// Calls `connect` with the rights of this disk and with an equivalent of `path`.
    #[doc(hidden)]
    pub fn connect_socket<T>(
        &self,
        path: &Path,
        connect: impl FnOnce(&Path) -> io::Result<T>,
    ) -> io::Result<T> {
        self.rights.access(path, connect)
    }

    /// Like [`OsDisk::connect_socket`], for a call that creates a socket. It replaces any file at
    /// `path`, and gets the permissions of the store.
    #[doc(hidden)]
    pub fn bind_socket<T>(
        &self,
        path: &Path,
        bind: impl FnOnce(&Path) -> io::Result<T>,
    ) -> io::Result<T> {
        let mode = self.rights.mode();
        self.rights.access(path, |path| {
            // Container runtimes create a directory for a mount whose source does not exist.
            none_if_missing(remove(path))?;
            let socket = bind(path)?;
            mode.apply_by_name(path)?;
            Ok(socket)
        })
    }

    fn access<T>(
        &self,
        operation: &str,
        path: &Path,
        call: impl FnOnce(&Path) -> io::Result<T>,
    ) -> Result<T> {
        self.rights.access(path, call).map_err(|error| self.rights.error(operation, path, error))
    }

    /// Makes a directory private if it has no label, and nothing in it can belong to another
    /// program.
    fn restrict_if_unused(&self, dir: &Path) -> Result<()> {
        let has_foreign = self.list(dir)?.iter().any(|entry| is_foreign(&entry.name));
        if dir.is_symlink() || has_foreign || self.label(dir)?.is_some() {
            return Ok(());
        }
        let mode = self.rights.mode();
        self.access("set permissions", dir, |dir| mode.restrict(dir))
    }

    fn lock_file(&self, path: &Path) -> Result<Claim> {
        let mode = self.rights.mode();
        let file = self.access("open lock file", path, |path| open_lock_file(path, mode))?;
        let claim = Claim { file };
        let is_locked = is_granted(calls::lock(&claim.file)).map_err(failed("lock file", path))?;
        if !is_locked || !claim.is_at(path) {
            return Err(locked_by(calls::lock_holder(&claim.file), path));
        }
        self.rights.note_lock(&claim.file).map_err(failed("lock file", path))?;
        initialize_lock_file(&claim.file);
        Ok(claim)
    }

    /// Locks the lock file of a directory, whose disk may be read-only or frozen.
    fn lock_without_writing(&self, path: &Path) -> Result<Claim> {
        let claim = Claim { file: self.access("open lock file", path, open_to_read)? };
        if !claim.announce().map_err(failed("lock file", path))? || !claim.is_at(path) {
            return Err(locked_by(None, path));
        }
        Ok(claim)
    }

    fn lock_directory(&self, path: &Path) -> Result<Lock> {
        let dir = Claim { file: self.access("open directory", path, open_dir)? };
        let is_alone = dir.lock_directory(path).map_err(failed("lock directory", path))?;
        if !dir.is_at(path) {
            return Err(directory_locked(path));
        }
        if is_alone && let Err(error) = self.exclude_other_users(path) {
            log::warn!("other users may be able to lock {}: {error}", path.display());
        }
        let file = lock_file_of(path);
        if self.identity(&file)?.is_some() {
            return Ok(held_by(vec![self.lock_without_writing(&file)?, dir]));
        }
        if is_alone {
            return Ok(held_by(vec![dir]));
        }
        if self.is_exposed(path)? {
            return Ok(held_by(vec![self.lock_despite_other_user(path)?, dir]));
        }
        let holder = self.rights.holder();
        if self.access("lock directory", path, |_| holder.enter(&dir.file))? {
            return Ok(held_by(vec![dir]));
        }
        Err(directory_locked(path))
    }

    /// Names this root as the holder of a locked directory that needs one. Without that, the store
    /// merely cannot ignore the lock of another user. Requires: no other root has entered.
    fn name_holder(&self, dir: &Path) {
        if !self.needs_holder(dir) {
            return;
        }
        let holder = self.rights.holder();
        let outcome = self.rights.access(dir, |dir| {
            let dir = open_dir(dir)?;
            // The target of a link has a label too, but no lock.
            if calls::is_locked(&dir, ANNOUNCED)? { holder.initialize(&dir) } else { Ok(()) }
        });
        if let Err(error) = outcome {
            log::debug!("cannot name the holder of {}: {error}", dir.display());
        }
    }

    /// Makes an exposed directory private. Gives it a lock file if that fails, or if it can have no
    /// holder. Requires: the caller has the lock of the directory.
    fn exclude_other_users(&self, dir: &Path) -> Result<()> {
        if !self.is_exposed(dir)? {
            return Ok(());
        }
        self.restrict_if_unused(dir)?;
        let opened = self.access("open directory", dir, open_dir)?;
        if self.is_exposed(dir)? || !holder::is_supported(&opened) {
            self.make_dir(&dir.join(PRIVATE_DIR))?;
            let mode = self.rights.mode();
            let file = lock_file_of(dir);
            self.access("create lock file", &file, |path| open_lock_file(path, mode))?;
        }
        Ok(())
    }

    /// Returns true if other users may have opened a segment directory. It needs its label first,
    /// because a full disk may have room for only one attribute.
    fn needs_holder(&self, dir: &Path) -> bool {
        let is_private = fs::metadata(dir).is_ok_and(|found| found.mode() & GROUP_AND_OTHERS == 0);
        let is_hidden = is_private && self.rights.is_in_root(dir);
        !is_hidden && can_have_holder(dir) && matches!(self.label(dir), Ok(Some(_)))
    }

    /// Creates and locks the lock file of an exposed directory whose own lock is held.
    fn lock_despite_other_user(&self, dir: &Path) -> Result<Claim> {
        let file = lock_file_of(dir);
        self.make_dir(parent_of(&file))?;
        let lock = self.lock_file(&file)?;
        if self.rights.mode().is_exceeded_by(dir) {
            return Ok(lock);
        }
        // The holder is a store after all, and may have looked for the file too early.
        self.remove(&file)?;
        self.remove(parent_of(&file))?;
        Err(directory_locked(dir))
    }

    /// Returns true if a directory without a label can be listed by users who may not access the
    /// store. The log of a broker does not count, and neither does an empty directory to which all
    /// users can write: no lock file would protect that.
    fn is_exposed(&self, dir: &Path) -> Result<bool> {
        let is_listable = self.rights.mode().is_exceeded_by(dir);
        if !is_listable || dir.ends_with(PRIVATE_DIR) || self.label(dir)?.is_some() {
            return Ok(false);
        }
        let mut entries = self.list(dir)?;
        entries.retain(|entry| is_foreign(&entry.name));
        if entries.is_empty() {
            return Ok(!is_writable_by_all(dir));
        }
        // The name of a segment has only digits.
        Ok(entries.iter().any(|entry| !entry.name.bytes().all(|byte| byte.is_ascii_digit())))
    }
}

impl Disk for OsDisk {
    fn make_dir(&self, dir: &Path) -> Result<()> {
        let mode = self.rights.mode();
        // The directories above a store are not part of it.
        let parent_mode = if self.rights.is_in_root(parent_of(dir)) { mode } else { Mode::Umask };
        self.access("create directory", dir, |dir| {
            make_dir(parent_of(dir), parent_mode)?;
            make_dir(dir, mode)
        })
    }

    fn make_dir_unsynced(&self, dir: &Path) -> Result<()> {
        let mode = self.rights.mode();
        self.access("create directory", dir, |dir| make_dir_with(dir, mode, |_| Ok(())))
    }

    fn check_writable(&self, dir: &Path) -> Result<()> {
        let operation = if dir.is_dir() { "create file" } else { "create directory" };
        let absolute = std::path::absolute(dir).map_err(failed("resolve path", dir))?;
        let outcome = self.rights.access(&absolute, check_writable);
        outcome.map_err(|error| self.rights.error(operation, dir, error))
    }

    fn prepare_dir(&self, dir: &Path) -> Result<()> {
        let absolute = std::path::absolute(dir).map_err(failed("resolve path", dir))?;
        owner::follow(&absolute).map_err(failed("use directory", dir))?;
        try_out(self, dir)?;
        self.restrict_if_unused(dir)
    }

    // Metadata is read with the rights of the process: a canonical path names all directories above
    // the store, which its owner need not be able to search.
    fn stat(&self, path: &Path) -> Result<Option<Stat>> {
        none_if_missing(stat(path)).map_err(failed("read path metadata", path))
    }

    fn identity(&self, path: &Path) -> Result<Option<(u64, u64)>> {
        let found = fs::metadata(path).map(|found| (found.dev(), found.ino()));
        none_if_missing(found).map_err(failed("read path metadata", path))
    }

    fn list(&self, dir: &Path) -> Result<Vec<Entry>> {
        self.access("list directory", dir, list)
    }

    fn sync_dir(&self, dir: &Path) -> Result<()> {
        self.access("sync directory", dir, sync_dir)
    }

    fn open_file_system(&self, dir: &Path) -> Option<FileSystem> {
        let dir = self.rights.access(dir, open_dir).ok()?;
        Some(FileSystem::new(move || system::sync_file_system(&dir)))
    }

    fn space(&self, path: &Path) -> Result<Space> {
        calls::blocks(path).map(space_of).map_err(failed("read file system usage", path))
    }

    fn progress(&self, path: &Path, device: u64) -> Option<u64> {
        system::device_progress(path, device)
    }

    fn whole_disk(&self, path: &Path, device: u64) -> Option<u64> {
        system::whole_disk(path, device)
    }

    fn is_read_only(&self, path: &Path) -> bool {
        calls::is_read_only(path)
    }

    fn label(&self, dir: &Path) -> Result<Option<String>> {
        let Some(bytes) = self.access("read directory label", dir, label::get)? else {
            return Ok(None);
        };
        let Ok(label) = String::from_utf8(bytes) else {
            let text = "the directory label is not valid UTF-8";
            return Err(Error::new(ErrorKind::Corrupt, text).at(dir));
        };
        Ok(Some(label))
    }

    fn set_label(&self, dir: &Path, label: Option<&str>) -> Result<()> {
        let mode = self.rights.mode();
        let is_new = matches!(self.label(dir), Ok(None));
        self.access("set directory label", dir, |dir| match label {
            Some(label) => label::set(dir, label.as_bytes(), mode),
            None => label::remove(dir),
        })?;
        // No root has entered a new directory, even if another user pretends that.
        if is_new {
            self.name_holder(dir);
        }
        Ok(())
    }

    fn manifest(&self, dir: &Path) -> Result<Option<Vec<u8>>> {
        self.access("read manifest", dir, label::manifest)
    }

    fn set_manifest(&self, dir: &Path, bytes: &[u8]) -> Result<()> {
        let mode = self.rights.mode();
        self.access("write manifest", dir, |dir| label::set_manifest(dir, bytes, mode))
    }

    fn lock(&self, path: &Path) -> Result<Lock> {
        let is_dir = match fs::metadata(path) {
            Ok(found) => found.is_dir(),
            // A directory that was just removed must not become a lock file.
            Err(_) => !path.to_string_lossy().ends_with(LOCK),
        };
        if is_dir { self.lock_directory(path) } else { Ok(held_by(vec![self.lock_file(path)?])) }
    }

    fn confirm_lock(&self, dir: &Path) -> Result<()> {
        if !can_have_holder(dir) {
            return Ok(());
        }
        let holder = self.rights.holder();
        if !self.access("lock directory", dir, |dir| holder.exclude_others(&*open_dir(dir)?))? {
            return Err(directory_locked(dir));
        }
        self.name_holder(dir);
        Ok(())
    }

    fn create(&self, dir: &Path, len: u64) -> Result<Arc<dyn File>> {
        Ok(Arc::new(OsFile::create(&self.rights, dir, len)?))
    }

    fn open(&self, path: &Path, access: Access) -> Result<Arc<dyn File>> {
        Ok(Arc::new(OsFile::open(&self.rights, path, access)?))
    }

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        none_if_missing(self.rights.access(path, read)).map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => too_large(path),
            _ => self.rights.error("read file", path, error),
        })
    }

    fn for_copy(&self, root: &Path) -> Result<Option<Arc<dyn Disk>>> {
        if self.rights.delegated_user().is_some() && self.stat(root)?.is_none() {
            self.make_dir(root)?;
        }
        let disk = Self::for_store(root)?;
        if disk.user() != self.user() {
            let text = format!("the directory does not belong to user {}", self.user());
            return Err(Error::new(ErrorKind::Invalid, text).at(root));
        }
        Ok(Some(Arc::new(disk)))
    }

    fn replace(&self, path: &Path, bytes: &[u8]) -> Result<()> {
        let mode = self.rights.mode();
        self.access("replace file", path, |path| replace(path, bytes, mode))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        let outcome = self.rights.access_all([from, to], |[from, to]| rename_no_replace(from, to));
        outcome.map_err(|error| self.rights.error("rename file", from, error))
    }

    fn rename_over(&self, from: &Path, to: &Path) -> Result<()> {
        let outcome = self.rights.access_all([from, to], |[from, to]| fs::rename(from, to));
        outcome.map_err(|error| self.rights.error("rename file", from, error))
    }

    fn remove(&self, path: &Path) -> Result<()> {
        self.access("remove file", path, remove)
    }
}

fn can_have_holder(dir: &Path) -> bool {
    HAS_RECORD_LOCKS_ON_DIRECTORIES && !lock_file_of(dir).exists()
}

/// Returns true if an entry of a new directory may belong to another program.
fn is_foreign(name: &str) -> bool {
    !["lost+found", LOCK, PRIVATE_DIR].contains(&name)
}

fn stat(path: &Path) -> io::Result<Stat> {
    let canonical = fs::canonicalize(path)?;
    let found = fs::metadata(&canonical)?;
    let (kind, len) = kind_of(&found);
    Ok(Stat { canonical, kind, len, device: found.dev(), inode: found.ino() })
}

fn kind_of(found: &fs::Metadata) -> (EntryKind, u64) {
    if found.is_file() {
        (EntryKind::File, found.len())
    } else if found.is_dir() {
        (EntryKind::Directory, 0)
    } else {
        (EntryKind::Other, 0)
    }
}

pub(super) fn list(dir: &Path) -> io::Result<Vec<Entry>> {
    // The descriptor belongs to the C library, so a child could not close it.
    let _until_closed = ForkDelay::begin();
    let mut entries = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // The entry was removed after the directory was read.
        let Some(metadata) = none_if_missing(entry.metadata())? else { continue };
        let (kind, len) = kind_of(&metadata);
        let name = entry.file_name().to_string_lossy().into_owned();
        entries.push(Entry { name, kind, len, allocated: allocated_bytes(&metadata).min(len) });
    }
    Ok(entries)
}

/// Returns the error for a file that exceeds [`MAX_WHOLE_FILE_BYTES`]. Valid files are shorter, so
/// it is corrupt.
fn too_large(path: &Path) -> Error {
    let error = Error::new(ErrorKind::Corrupt, "the file is too large to be read into memory");
    let len = fs::symlink_metadata(path).map_or(0, |found| found.len());
    error.at(path).with_offset(len).with_limit(MAX_WHOLE_FILE_BYTES)
}

/// Converts the numbers of a file system to used and available bytes. Some file systems report
/// inconsistent numbers, such as more free blocks than blocks, so the results are clamped. Both are
/// 0 if the file system does not know its size.
pub(super) fn space_of([block_bytes, blocks, free, available]: [u64; 4]) -> Space {
    let free = free.min(blocks);
    let bytes = |blocks: u64| {
        let wide = u128::from(blocks) * u128::from(block_bytes);
        u64::try_from(wide).unwrap_or(u64::MAX)
    };
    Space { used: bytes(blocks - free), available: bytes(available.min(free)) }
}
