//! An in-memory disk that provides exactly the guarantees of the fault contract. It serves stores
//! that need not outlive the process, and tests that simulate crashes. It uses neither a clock nor
//! randomness: the same calls give the same results.

mod faults;
mod file;
mod inode;
mod names;
mod state;

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

use self::file::MemFile;
use self::inode::Inode;
use self::names::canonical;
use self::state::DiskState;
use super::access::failed;
use super::pool::Immediate;
use super::{Access, Disk, Entry, File, FileSystem, Limits, Lock, Pool, Space, Stat};
use crate::base::sync::Mutex;
use crate::error::{Error, ErrorKind, Result};

/// An in-memory disk. Relative paths start at its root. There are no symbolic links.
///
/// Each directory with its own capacity is a separate file system. Set capacities before creating
/// files: a file stays on the file system on which it was created.
///
/// ```
/// use std::path::Path;
/// use spanlog::internal::disk::{Disk, File, MemDisk};
/// # fn main() -> spanlog::Result<()> {
/// let disk = MemDisk::new();
/// disk.make_dir(Path::new("/data"))?;
/// let file = disk.create_reserved(Path::new("/data"), 4096)?;
/// file.link(Path::new("/data/one"))?;
/// file.write_at(0, b"new")?;
/// disk.sync_dir(Path::new("/data"))?;
///
/// // The name is durable, but the bytes are not: a crash may restore the old ones.
/// let crashed = disk.crash(&mut || false);
/// assert_eq!(crashed.read(Path::new("/data/one"))?.expect("the name"), [0; 4096]);
/// # Ok(())
/// # }
/// ```
pub struct MemDisk {
    state: Arc<Mutex<DiskState>>,
    limits: Limits,
}

impl Default for MemDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for MemDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemDisk").finish_non_exhaustive()
    }
}

impl MemDisk {
    /// Creates an empty disk with a root directory and a capacity of 1 TiB.
    #[must_use]
    pub fn new() -> Self {
        Self::with_limits(Limits::DEFAULT)
    }

    /// Like [`MemDisk::new`], with other limits for its stores.
    #[doc(hidden)]
    #[must_use]
    pub fn with_limits(limits: Limits) -> Self {
        Self { state: Arc::new(Mutex::new(DiskState::new())), limits }
    }

    fn with(&self, state: DiskState) -> Self {
        Self { state: Arc::new(Mutex::new(state)), limits: self.limits }
    }

    /// Makes `mount` a file system with a capacity of `bytes` bytes. It includes all directories
    /// below that are not mounts themselves. The capacity may be changed later; existing data is
    /// kept.
    ///
    /// Files use space in blocks of 4096 bytes: reserved files all of their blocks, sparse files
    /// only the written ones. Stores to a map of a sparse file use space too, but never fail.
    pub fn set_capacity(&self, mount: &Path, bytes: u64) {
        self.state.lock().mount_at(mount).capacity = bytes;
    }

    /// Makes the file system at `mount` read-only, or writable again. On a read-only file system
    /// all changes fail, except stores to maps: after these, [`File::sync`] fails.
    pub fn set_read_only(&self, mount: &Path, read_only: bool) {
        self.state.lock().mount_at(mount).read_only = read_only;
    }

    /// Simulates a power failure: returns the disk as it would be after a restart. The new disk
    /// shares nothing with this one, which stays usable.
    ///
    /// `choose` returns true if a change survives. It is called for each sector of 512 bytes that
    /// changed since the last fsync of its file, and for each directory entry that changed since
    /// the last fsync of its directory. A renamed file exists under one of its two names. Unnamed
    /// files and locks are lost; labels are kept. The order of the calls depends only on the state
    /// of the disk.
    #[must_use]
    pub fn crash(&self, choose: &mut dyn FnMut() -> bool) -> Self {
        let survived = self.state.lock().crash(choose);
        self.with(survived.with_inodes(|inode| inode.crash(choose)))
    }

    /// Simulates killing the process: returns the disk as it would be for the next process. The new
    /// disk shares nothing with this one, which stays usable. All writes are kept, durable or not;
    /// unnamed files and locks are lost.
    #[must_use]
    pub fn kill(&self) -> Self {
        self.with(self.state.lock().with_inodes(Inode::duplicate))
    }
}

impl Disk for MemDisk {
    fn make_dir(&self, dir: &Path) -> Result<()> {
        let made = self.state.lock().make_dir(&canonical(dir), DiskState::put);
        made.map_err(failed("create directory", dir))
    }

    fn make_dir_unsynced(&self, dir: &Path) -> Result<()> {
        let made = self.state.lock().make_dir(&canonical(dir), DiskState::add);
        made.map_err(failed("create directory", dir))
    }

    fn stat(&self, path: &Path) -> Result<Option<Stat>> {
        Ok(self.state.lock().stat(canonical(path)))
    }

    fn list(&self, dir: &Path) -> Result<Vec<Entry>> {
        self.state.lock().list(&canonical(dir)).map_err(failed("list directory", dir))
    }

    fn sync_dir(&self, dir: &Path) -> Result<()> {
        self.state.lock().sync_dir(&canonical(dir)).map_err(failed("sync directory", dir))
    }

    fn open_file_system(&self, dir: &Path) -> Option<FileSystem> {
        let state = Arc::clone(&self.state);
        let dir = canonical(dir);
        Some(FileSystem::new(move || state.lock().sync_below(&dir).is_ok()))
    }

    fn space(&self, path: &Path) -> Result<Space> {
        let space = self.state.lock().space(&canonical(path));
        space.map_err(failed("read file system usage", path))
    }

    fn is_read_only(&self, path: &Path) -> bool {
        self.state.lock().mount(&canonical(path)).read_only
    }

    fn label(&self, dir: &Path) -> Result<Option<String>> {
        let state = self.state.lock();
        let inode = state.directory(&canonical(dir));
        inode.map(|inode| inode.label()).map_err(failed("read directory label", dir))
    }

    fn set_label(&self, dir: &Path, label: Option<&str>) -> Result<()> {
        let outcome = self.state.lock().set_label(&canonical(dir), label);
        outcome.map_err(failed("set directory label", dir))
    }

    fn manifest(&self, dir: &Path) -> Result<Option<Vec<u8>>> {
        let state = self.state.lock();
        let inode = state.directory(&canonical(dir));
        inode.map(|inode| inode.manifest()).map_err(failed("read manifest", dir))
    }

    fn set_manifest(&self, dir: &Path, bytes: &[u8]) -> Result<()> {
        let outcome = self.state.lock().set_manifest(&canonical(dir), bytes);
        outcome.map_err(failed("write manifest", dir))
    }

    fn lock(&self, path: &Path) -> Result<Lock> {
        let inode = self.state.lock().lock_file(&canonical(path));
        let inode = inode.map_err(failed("lock file", path))?;
        if !inode.lock() {
            let message =
                "the store is already open: another handle of this process holds the lock";
            return Err(Error::new(ErrorKind::Locked, message).at(path));
        }
        Ok(Lock::new(move || inode.unlock()))
    }

    fn create(&self, dir: &Path, len: u64) -> Result<Arc<dyn File>> {
        let inode = self.state.lock().create(&canonical(dir), len);
        let inode = inode.map_err(failed("create file", dir))?;
        Ok(Arc::new(MemFile::new(Arc::clone(&self.state), inode, dir, Access::Write)))
    }

    fn open(&self, path: &Path, access: Access) -> Result<Arc<dyn File>> {
        let state = self.state.lock();
        let canonical = canonical(path);
        if access == Access::Write {
            state.writable(&canonical).map_err(failed("open file", path))?;
        }
        let inode = Arc::clone(state.file(&canonical).map_err(failed("open file", path))?);
        Ok(Arc::new(MemFile::new(Arc::clone(&self.state), inode, path, access)))
    }

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        match self.state.lock().file(&canonical(path)) {
            Ok(inode) => Ok(Some(inode.bytes())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::io("read file", path, error)),
        }
    }

    fn replace(&self, path: &Path, bytes: &[u8]) -> Result<()> {
        let outcome = self.state.lock().replace(&canonical(path), bytes);
        outcome.map_err(failed("replace file", path))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        let outcome = self.state.lock().rename(&canonical(from), &canonical(to));
        outcome.map_err(failed("rename file", from))
    }

    fn rename_over(&self, from: &Path, to: &Path) -> Result<()> {
        let outcome = self.state.lock().rename_over(&canonical(from), &canonical(to));
        outcome.map_err(failed("rename file", from))
    }

    fn remove(&self, path: &Path) -> Result<()> {
        self.state.lock().remove(&canonical(path)).map_err(failed("remove file", path))
    }

    fn new_pool(&self) -> Arc<dyn Pool> {
        Arc::new(Immediate)
    }

    fn limits(&self) -> Limits {
        self.limits
    }
}

#[cfg(test)]
mod tests;
