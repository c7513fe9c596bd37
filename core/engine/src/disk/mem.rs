//! An in-memory disk that provides exactly the guarantees of the fault contract. It serves stores
//! that need not outlive the process, and tests that simulate crashes. It uses neither a clock nor
//! randomness: the same calls give the same results.

mod faults;
mod file;
mod inode;
mod names;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use self::file::MemFile;
use self::inode::Inode;
use self::names::{Change, Tree, below, canonical};
use super::{Access, Disk, Entry, EntryKind, File, Lock, Space, Stat, failed};
use crate::base::sync::Mutex;
use crate::error::{Error, ErrorKind, Result};

/// Default capacity of a file system: 1 TiB.
const CAPACITY_BYTES: u64 = 1 << 40;

/// An in-memory disk. Relative paths start at its root. There are no symbolic links.
///
/// Each directory with its own capacity is a separate file system. Set capacities before creating
/// files: a file stays on the file system on which it was created.
///
/// ```
/// use std::path::Path;
/// use spanlog::disk::{Disk, File, MemDisk};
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
}

/// One file system of the disk.
#[derive(Clone, Debug)]
struct Mount {
    device: u64,
    capacity: u64,
    read_only: bool,
}

/// The state of the disk.
#[derive(Clone, Debug)]
struct DiskState {
    /// All directory entries. Paths are absolute and normalized: see [`canonical`].
    entries: Tree,
    /// The entries that would exist after a crash if it undid all of `pending`.
    durable: Tree,
    pending: Vec<Change>,
    mounts: BTreeMap<PathBuf, Mount>,
    /// All files that still exist or are in use, to compute the used space.
    inodes: Vec<Weak<Inode>>,
    next_number: u64,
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
        let mount = Mount { device: 1, capacity: CAPACITY_BYTES, read_only: false };
        let root = Tree::from([(PathBuf::from("/"), Arc::new(Inode::directory(1)))]);
        Self::with(DiskState {
            entries: root.clone(),
            durable: root,
            pending: Vec::new(),
            mounts: BTreeMap::from([(PathBuf::from("/"), mount)]),
            inodes: Vec::new(),
            next_number: 2,
        })
    }

    fn with(state: DiskState) -> Self {
        Self { state: Arc::new(Mutex::new(state)) }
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
        Self::with(survived.with_inodes(|inode| inode.crash(choose)))
    }

    /// Simulates killing the process: returns the disk as it would be for the next process. The new
    /// disk shares nothing with this one, which stays usable. All writes are kept, durable or not;
    /// unnamed files and locks are lost.
    #[must_use]
    pub fn kill(&self) -> Self {
        Self::with(self.state.lock().with_inodes(Inode::duplicate))
    }
}

impl DiskState {
    fn mount_at(&mut self, path: &Path) -> &mut Mount {
        let path = canonical(path);
        self.put_dirs(&path);
        let device = self.mounts.len() as u64 + 1;
        let fresh = Mount { device, capacity: CAPACITY_BYTES, read_only: false };
        self.mounts.entry(path).or_insert(fresh)
    }

    /// Returns the file system that contains `path`.
    fn mount(&self, path: &Path) -> &Mount {
        let mut mounts = path.ancestors().filter_map(|dir| self.mounts.get(dir));
        mounts.next().expect("the root is a mount")
    }

    /// Returns the file system with this number.
    fn device(&self, device: u64) -> &Mount {
        let mut mounts = self.mounts.values();
        mounts.find(|mount| mount.device == device).expect("mounts are never removed")
    }

    /// Returns the file system that contains `path`, or an error if it is read-only.
    fn writable(&self, path: &Path) -> io::Result<&Mount> {
        let mount = self.mount(path);
        if mount.read_only { Err(io::ErrorKind::ReadOnlyFilesystem.into()) } else { Ok(mount) }
    }

    fn used(&self, device: u64) -> u64 {
        let inodes = self.inodes.iter().filter_map(Weak::upgrade);
        inodes.filter(|inode| inode.device == device).map(|inode| inode.used_bytes()).sum()
    }

    /// Fails if the file system has less than `bytes` of free space.
    fn check_space(&self, device: u64, bytes: u64) -> io::Result<()> {
        let used = self.used(device);
        let capacity = self.device(device).capacity;
        let fits = used.checked_add(bytes).is_some_and(|sum| sum <= capacity);
        // A request for no space succeeds even if the capacity is already exceeded.
        if fits || bytes == 0 { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    fn new_number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number - 1
    }

    /// Adds a file to those that count as used space.
    fn track(&mut self, inode: Inode) -> Arc<Inode> {
        self.inodes.retain(|inode| inode.strong_count() > 0);
        let inode = Arc::new(inode);
        self.inodes.push(Arc::downgrade(&inode));
        inode
    }

    fn new_file(&mut self, dir: &Path, bytes: Vec<u8>) -> io::Result<Arc<Inode>> {
        let device = self.writable(dir)?.device;
        let inode = Inode::with_bytes(self.new_number(), device, bytes);
        self.check_space(device, inode.size_bytes())?;
        Ok(self.track(inode))
    }

    /// Creates a directory and its parents durably, even on a read-only file system.
    fn put_dirs(&mut self, dir: &Path) {
        self.make_missing(dir, Self::put);
    }

    fn make_missing(&mut self, dir: &Path, make: fn(&mut Self, &Path, Arc<Inode>)) {
        let dirs: Vec<&Path> = dir.ancestors().collect();
        for dir in dirs.into_iter().rev() {
            if self.get(dir).is_none() {
                let inode = Inode::directory(self.new_number());
                make(self, dir, Arc::new(inode));
            }
        }
    }

    fn make_dir(&mut self, dir: &Path, make: fn(&mut Self, &Path, Arc<Inode>)) -> io::Result<()> {
        let found = dir.ancestors().find(|dir| self.get(dir).is_some());
        let nearest = found.expect("the root exists");
        self.directory(nearest)?;
        if nearest != dir {
            self.writable(nearest)?;
            self.make_missing(dir, make);
        }
        Ok(())
    }

    fn stat(&self, path: PathBuf) -> Option<Stat> {
        let inode = self.get(&path)?;
        let device = match inode.kind {
            EntryKind::Directory => self.mount(&path).device,
            _ => inode.device,
        };
        let kind = inode.kind;
        let len = inode.len();
        let inode = inode.number;
        Some(Stat { canonical: path, kind, len, device, inode })
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        self.directory(dir)?;
        let entry = |(path, inode): (&PathBuf, &Arc<Inode>)| {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            Entry { name, kind: inode.kind, len: inode.len() }
        };
        let below = below(&self.entries, dir);
        Ok(below.filter(|(path, _)| path.parent() == Some(dir)).map(entry).collect())
    }

    fn sync_dir(&mut self, dir: &Path) -> io::Result<()> {
        self.directory(dir)?;
        let is_inside = |change: &Change| change.directory() == Some(dir);
        if self.pending.iter().any(is_inside) {
            self.writable(dir)?;
            self.make_durable(is_inside);
        }
        Ok(())
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.get(path).ok_or(io::ErrorKind::NotFound)?;
        let mount = self.mount(path);
        let used = self.used(mount.device);
        Ok(Space { used, available: mount.capacity.saturating_sub(used) })
    }

    fn set_label(&self, dir: &Path, label: Option<&str>) -> io::Result<()> {
        let inode = self.directory(dir)?;
        self.writable(dir)?;
        *inode.label.lock() = label.map(str::to_owned);
        Ok(())
    }

    /// Returns the file or directory to lock. Creates the lock file if it does not exist.
    fn lock_file(&mut self, path: &Path) -> io::Result<Arc<Inode>> {
        if let Ok(dir) = self.directory(path) {
            return Ok(Arc::clone(dir));
        }
        let dir = self.writable(path).map(|_| path.parent().unwrap_or(path))?;
        if self.get(path).is_none() {
            self.check_free(path)?;
            let inode = self.new_file(dir, b"lock".to_vec())?;
            self.link(path, inode)?;
        }
        self.file(path).map(Arc::clone)
    }

    fn create(&mut self, dir: &Path, len: u64) -> io::Result<Arc<Inode>> {
        self.directory(dir)?;
        let device = self.writable(dir)?.device;
        let inode = Inode::zeroed(self.new_number(), device, len);
        Ok(self.track(inode))
    }

    fn replace(&mut self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let dir = path.parent().ok_or(io::ErrorKind::IsADirectory)?;
        self.directory(dir)?;
        if self.get(path).is_some() {
            self.file(path)?;
        }
        let inode = self.new_file(dir, bytes.to_vec())?;
        self.put(path, inode);
        Ok(())
    }

    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        if self.writable(from)?.device != self.writable(to)?.device {
            return Err(io::ErrorKind::CrossesDevices.into());
        }
        let inode = Arc::clone(self.file(from)?);
        self.check_free(to)?;
        self.change(Change { from: Some(from.to_owned()), to: Some(to.to_owned()), inode });
        Ok(())
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.writable(path)?;
        let inode = Arc::clone(self.get(path).ok_or(io::ErrorKind::NotFound)?);
        if below(&self.entries, path).next().is_some() || path.parent().is_none() {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        inode.set_named(false);
        self.change(Change { from: Some(path.to_owned()), to: None, inode });
        Ok(())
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

    fn space(&self, path: &Path) -> Result<Space> {
        let space = self.state.lock().space(&canonical(path));
        space.map_err(failed("read file system usage", path))
    }

    fn label(&self, dir: &Path) -> Result<Option<String>> {
        let state = self.state.lock();
        let inode = state.directory(&canonical(dir));
        inode.map(|inode| inode.label.lock().clone()).map_err(failed("read directory label", dir))
    }

    fn set_label(&self, dir: &Path, label: Option<&str>) -> Result<()> {
        let outcome = self.state.lock().set_label(&canonical(dir), label);
        outcome.map_err(failed("set directory label", dir))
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
        let own = canonical(path);
        let allowed = match access {
            Access::Read => Ok(()),
            Access::Write => state.writable(&own).map(|_| ()),
        };
        let found = allowed.and_then(|()| state.file(&own).map(Arc::clone));
        let inode = found.map_err(failed("open file", path))?;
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

    fn remove(&self, path: &Path) -> Result<()> {
        self.state.lock().remove(&canonical(path)).map_err(failed("remove file", path))
    }
}

#[cfg(test)]
mod tests;
