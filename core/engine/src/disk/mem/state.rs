//! The state of an in-memory disk: its file systems and directory entries.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::inode::Inode;
use super::names::{Change, Tree, below, canonical, reachable};
use crate::disk::{Entry, EntryKind, Space, Stat};

/// Default capacity of a file system: 1 TiB.
const CAPACITY_BYTES: u64 = 1 << 40;

/// One file system of the disk.
#[derive(Clone, Debug)]
pub struct Mount {
    pub device: u64,
    pub capacity: u64,
    pub read_only: bool,
}

/// The state of the disk.
#[derive(Clone, Debug)]
pub struct DiskState {
    /// All directory entries. Paths are absolute and normalized: see [`canonical`].
    entries: Tree,
    /// The entries that would exist after a crash if it undid all of `unsynced`.
    durable: Tree,
    unsynced: Vec<Change>,
    mounts: BTreeMap<PathBuf, Mount>,
    /// All files that still exist or are in use, to compute the used space.
    inodes: Vec<Arc<Inode>>,
    next_number: u64,
}

impl DiskState {
    /// Creates a disk with only a root directory.
    pub fn new() -> Self {
        let mount = Mount { device: 1, capacity: CAPACITY_BYTES, read_only: false };
        let root = Tree::from([("/".into(), Arc::new(Inode::directory(1)))]);
        Self {
            entries: root.clone(),
            durable: root,
            unsynced: Vec::new(),
            mounts: BTreeMap::from([(PathBuf::from("/"), mount)]),
            inodes: Vec::new(),
            next_number: 2,
        }
    }

    /// Returns the file system at `path`. Creates it if there is none.
    pub fn mount_at(&mut self, path: &Path) -> &mut Mount {
        let path = canonical(path);
        self.put_dirs(&path);
        let device = self.mounts.len() as u64 + 1;
        let fresh = Mount { device, capacity: CAPACITY_BYTES, read_only: false };
        self.mounts.entry(path).or_insert(fresh)
    }

    /// Returns the file system that contains `path`.
    pub fn mount(&self, path: &Path) -> &Mount {
        let mut mounts = path.ancestors().filter_map(|dir| self.mounts.get(dir));
        mounts.next().expect("the root is a mount")
    }

    /// Returns the file system with this number.
    pub fn device(&self, device: u64) -> &Mount {
        let mut mounts = self.mounts.values();
        mounts.find(|mount| mount.device == device).expect("mounts are never removed")
    }

    /// Returns the file system that contains `path`, or an error if it is read-only.
    pub fn writable(&self, path: &Path) -> io::Result<&Mount> {
        let mount = self.mount(path);
        if mount.read_only { Err(io::ErrorKind::ReadOnlyFilesystem.into()) } else { Ok(mount) }
    }

    fn used(&self, device: u64) -> u64 {
        let inodes = self.inodes.iter();
        inodes.filter(|inode| inode.device == device).map(|inode| inode.used_bytes()).sum()
    }

    /// Fails if the file system has less than `bytes` of free space.
    pub fn check_space(&self, device: u64, bytes: u64) -> io::Result<()> {
        let used = self.used(device);
        let capacity = self.device(device).capacity;
        let fits = used.checked_add(bytes).is_some_and(|sum| sum <= capacity);
        // A request for no space succeeds even if the capacity is already exceeded.
        if fits || bytes == 0 { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    pub fn new_number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number - 1
    }

    /// Adds a file to those that count as used space.
    pub fn track(&mut self, inode: Inode) -> Arc<Inode> {
        // A mapping keeps the space of a file, although it has no reference to the inode.
        self.inodes.retain(|inode| Arc::strong_count(inode) > 1 || inode.used_bytes() > 0);
        let inode = Arc::new(inode);
        self.inodes.push(Arc::clone(&inode));
        inode
    }

    pub fn new_file(&mut self, dir: &Path, bytes: Vec<u8>) -> io::Result<Arc<Inode>> {
        let device = self.writable(dir)?.device;
        let inode = Inode::with_bytes(self.new_number(), device, bytes);
        self.check_space(device, inode.size_bytes())?;
        Ok(self.track(inode))
    }

    /// Creates a directory and its parents durably, even on a read-only file system.
    pub fn put_dirs(&mut self, dir: &Path) {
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

    pub fn make_dir(
        &mut self,
        dir: &Path,
        make: fn(&mut Self, &Path, Arc<Inode>),
    ) -> io::Result<()> {
        let found = dir.ancestors().find(|dir| self.get(dir).is_some());
        let nearest = found.expect("the root exists");
        self.directory(nearest)?;
        if nearest != dir {
            self.writable(nearest)?;
            self.make_missing(dir, make);
        }
        Ok(())
    }

    pub fn stat(&self, path: PathBuf) -> Option<Stat> {
        let inode = self.get(&path)?;
        let device = match inode.kind {
            EntryKind::Directory => self.mount(&path).device,
            _ => inode.device,
        };
        Some(Stat {
            canonical: path,
            kind: inode.kind,
            len: inode.len(),
            device,
            inode: inode.number,
        })
    }

    pub fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        self.directory(dir)?;
        let mut entries = Vec::new();
        for (path, inode) in below(&self.entries, dir) {
            if !path.contains(&b'/') {
                let name = String::from_utf8_lossy(path).into_owned();
                let len = inode.len();
                let allocated = inode.size_bytes().min(len);
                entries.push(Entry { name, kind: inode.kind, len, allocated });
            }
        }
        Ok(entries)
    }

    pub fn sync_dir(&mut self, dir: &Path) -> io::Result<()> {
        self.directory(dir)?;
        if self.unsynced.iter().any(|change| change.directory() == Some(dir)) {
            self.writable(dir)?;
            self.make_durable(|change| change.directory() == Some(dir));
        }
        Ok(())
    }

    /// Syncs only what is below `dir`, so that simulated crashes reveal callers that rely on more.
    pub fn sync_below(&mut self, dir: &Path) -> io::Result<()> {
        self.directory(dir)?;
        self.writable(dir)?;
        below(&self.entries, dir).for_each(|(_, inode)| inode.sync(0..u64::MAX));
        self.make_durable(|change| change.directory().is_some_and(|found| found.starts_with(dir)));
        Ok(())
    }

    pub fn space(&self, path: &Path) -> io::Result<Space> {
        self.get(path).ok_or(io::ErrorKind::NotFound)?;
        let mount = self.mount(path);
        let used = self.used(mount.device);
        Ok(Space { used, available: mount.capacity.saturating_sub(used) })
    }

    pub fn set_label(&self, dir: &Path, label: Option<&str>) -> io::Result<()> {
        let inode = self.directory(dir)?;
        self.writable(dir)?;
        inode.set_label(label.map(str::to_owned));
        Ok(())
    }

    /// Sets the manifest of a directory.
    pub fn set_manifest(&self, dir: &Path, bytes: &[u8]) -> io::Result<()> {
        let inode = self.directory(dir)?;
        self.writable(dir)?;
        inode.set_manifest(Some(bytes.to_vec()));
        Ok(())
    }

    /// Returns the file or directory to lock. Creates the lock file if it does not exist.
    pub fn lock_file(&mut self, path: &Path) -> io::Result<Arc<Inode>> {
        if let Ok(dir) = self.directory(path) {
            return Ok(Arc::clone(dir));
        }
        self.writable(path)?;
        let dir = path.parent().unwrap_or(path);
        if self.get(path).is_none() {
            self.check_free(path)?;
            let inode = self.new_file(dir, b"lock".to_vec())?;
            self.link(path, inode)?;
        }
        self.file(path).map(Arc::clone)
    }

    pub fn create(&mut self, dir: &Path, len: u64) -> io::Result<Arc<Inode>> {
        self.directory(dir)?;
        let device = self.writable(dir)?.device;
        let inode = Inode::zeroed(self.new_number(), device, len);
        Ok(self.track(inode))
    }

    pub fn replace(&mut self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let dir = path.parent().ok_or(io::ErrorKind::IsADirectory)?;
        self.directory(dir)?;
        if self.get(path).is_some() {
            self.file(path)?;
        }
        let inode = self.new_file(dir, bytes.to_vec())?;
        self.put(path, inode);
        Ok(())
    }

    pub fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        self.file(from)?;
        self.check_free(to)?;
        self.rename_over(from, to)
    }

    pub fn rename_over(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        if self.writable(from)?.device != self.writable(to)?.device {
            return Err(io::ErrorKind::CrossesDevices.into());
        }
        let inode = Arc::clone(self.file(from)?);
        if self.get(to).is_some() {
            self.file(to)?.set_named(false);
        }
        self.change(Change { from: Some(from.to_owned()), to: Some(to.to_owned()), inode });
        Ok(())
    }

    pub fn remove(&mut self, path: &Path) -> io::Result<()> {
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

/// Directory entries: the current ones, the durable ones, and the changes between the two.
impl DiskState {
    /// Returns the file or directory at `path`.
    pub fn get(&self, path: &Path) -> Option<&Arc<Inode>> {
        debug_assert!(path.is_absolute(), "paths are canonical");
        self.entries.get(path.as_os_str())
    }

    /// Returns the file at `path`.
    pub fn file(&self, path: &Path) -> io::Result<&Arc<Inode>> {
        let found = self.get(path).ok_or(io::ErrorKind::NotFound)?;
        match found.kind {
            EntryKind::File => Ok(found),
            _ => Err(io::ErrorKind::IsADirectory.into()),
        }
    }

    /// Returns the directory at `path`.
    pub fn directory(&self, path: &Path) -> io::Result<&Arc<Inode>> {
        let found = self.get(path).ok_or(io::ErrorKind::NotFound)?;
        match found.kind {
            EntryKind::Directory => Ok(found),
            _ => Err(io::ErrorKind::NotADirectory.into()),
        }
    }

    /// Checks that an entry can be created: its directory exists and the name is free.
    pub fn check_free(&self, path: &Path) -> io::Result<()> {
        let dir = path.parent().ok_or(io::ErrorKind::AlreadyExists)?;
        self.directory(dir)?;
        if self.get(path).is_some() { Err(io::ErrorKind::AlreadyExists.into()) } else { Ok(()) }
    }

    /// Creates an entry. A crash may undo it.
    pub fn link(&mut self, path: &Path, inode: Arc<Inode>) -> io::Result<()> {
        self.check_free(path)?;
        self.add(path, inode);
        Ok(())
    }

    /// Creates an entry. A crash may undo it. Requires: the name is free.
    pub fn add(&mut self, path: &Path, inode: Arc<Inode>) {
        assert!(self.get(path).is_none(), "the name is free");
        inode.set_named(true);
        self.change(Change { from: None, to: Some(path.to_owned()), inode });
    }

    /// Changes an entry. A crash may undo it.
    pub fn change(&mut self, change: Change) {
        assert!(change.directory().is_some(), "the root is never changed");
        change.apply(&mut self.entries);
        self.unsynced.push(change);
    }

    /// Creates or replaces an entry durably.
    pub fn put(&mut self, path: &Path, inode: Arc<Inode>) {
        self.make_durable(|change| change.must_precede(path));
        if let Some(old) = self.get(path) {
            old.set_named(false);
        }
        inode.set_named(true);
        self.durable.insert(path.into(), Arc::clone(&inode));
        self.entries.insert(path.into(), inode);
    }

    /// Removes `path` and everything below it durably.
    pub fn lose(&mut self, path: &Path) {
        self.make_durable(|change| change.overlaps(path));
        for (_, inode) in
            self.entries.iter().filter(|(entry, _)| Path::new(entry).starts_with(path))
        {
            inode.set_named(false);
        }
        self.entries.retain(|entry, _| !Path::new(entry).starts_with(path));
        self.durable.retain(|entry, _| !Path::new(entry).starts_with(path));
    }

    /// Makes the wanted changes durable, and the earlier changes on which they depend.
    pub fn make_durable(&mut self, wanted: impl Fn(&Change) -> bool) {
        let mut durable: Vec<Change> = Vec::new();
        let mut unsynced = Vec::new();
        for change in std::mem::take(&mut self.unsynced).into_iter().rev() {
            if wanted(&change)
                || durable.iter().flat_map(Change::paths).any(|path| change.must_precede(path))
            {
                durable.push(change);
            } else {
                unsynced.push(change);
            }
        }
        for change in durable.iter().rev() {
            change.apply(&mut self.durable);
        }
        self.unsynced = unsynced.into_iter().rev().collect();
    }

    /// Returns the entries after a crash. Each change that was not durable survives only if
    /// `choose` returns true.
    pub fn crash(&self, choose: &mut dyn FnMut() -> bool) -> Self {
        let mut durable = self.durable.clone();
        for change in &self.unsynced {
            if choose() {
                change.apply(&mut durable);
            }
        }
        let durable = reachable(durable);
        Self { entries: durable.clone(), durable, unsynced: Vec::new(), ..self.clone() }
    }

    /// Returns the same disk with each file and directory replaced by the result of `other`, in the
    /// order of the inodes.
    pub fn with_inodes(&self, mut other: impl FnMut(&Inode) -> Inode) -> Self {
        let unsynced = self.unsynced.iter().map(|change| &change.inode);
        let all = self.entries.values().chain(self.durable.values()).chain(unsynced);
        let all: BTreeMap<u64, &Arc<Inode>> = all.map(|inode| (inode.number, inode)).collect();
        let mut inodes = BTreeMap::new();
        for (number, inode) in all {
            inodes.insert(number, Arc::new(other(inode)));
        }
        let mut disk = self.clone();
        let unsynced = disk.unsynced.iter_mut().map(|change| &mut change.inode);
        for inode in disk.entries.values_mut().chain(disk.durable.values_mut()).chain(unsynced) {
            *inode = Arc::clone(&inodes[&inode.number]);
        }
        for inode in disk.entries.values() {
            inode.set_named(true);
        }
        disk.inodes = inodes.into_values().collect();
        disk
    }
}
