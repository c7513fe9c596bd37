//! A disk that refuses all changes, for read-only stores and for verification.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Access, Disk, Entry, File, Limits, Lock, Pool, Space, Stat};
use crate::base::sync::Mutex;
use crate::error::{Error, ErrorKind, Result};

/// A view of a disk that refuses every change, so that no mistake in a higher layer can make one.
#[derive(Debug)]
pub struct ReadOnlyDisk {
    disk: Arc<dyn Disk>,
    /// The hidden files, with their inodes if those are known.
    hidden: Mutex<Vec<(PathBuf, Option<u64>)>>,
}

impl ReadOnlyDisk {
    /// Creates a view of `disk`.
    pub fn new(disk: &Arc<dyn Disk>) -> Arc<Self> {
        Arc::new(Self { disk: Arc::clone(disk), hidden: Mutex::default() })
    }

    /// Makes it appear that a file does not exist, until it is found replaced.
    pub(crate) fn hide(&self, path: &Path) {
        let inode = self.inode(path);
        self.hidden.lock().push((path.to_owned(), inode));
    }

    fn is_hidden(&self, path: &Path) -> bool {
        let found = self.hidden.lock().iter().find(|(hidden, _)| hidden == path).cloned();
        let Some((_, inode)) = found else { return false };
        let is_replaced = inode.zip(self.inode(path)).is_some_and(|(old, new)| old != new);
        if is_replaced {
            self.hidden.lock().retain(|(hidden, _)| hidden != path);
        }
        !is_replaced
    }

    fn inode(&self, path: &Path) -> Option<u64> {
        Some(self.disk.stat(path).ok()??.inode)
    }
}

fn refuse<T>(path: &Path) -> Result<T> {
    Err(Error::new(ErrorKind::Invalid, "cannot change files that were opened read-only").at(path))
}

impl Disk for ReadOnlyDisk {
    fn new_pool(&self) -> Arc<dyn Pool> {
        self.disk.new_pool()
    }

    fn limits(&self) -> Limits {
        self.disk.limits()
    }

    fn stat(&self, path: &Path) -> Result<Option<Stat>> {
        if self.is_hidden(path) { Ok(None) } else { self.disk.stat(path) }
    }

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        if self.is_hidden(path) { Ok(None) } else { self.disk.read(path) }
    }

    fn open(&self, path: &Path, access: Access) -> Result<Arc<dyn File>> {
        if access == Access::Read { self.disk.open(path, access) } else { refuse(path) }
    }

    fn list(&self, dir: &Path) -> Result<Vec<Entry>> {
        let mut entries = self.disk.list(dir)?;
        let hidden = self.hidden.lock().clone();
        for (path, _) in &hidden {
            if let Ok(name) = path.strip_prefix(dir)
                && self.is_hidden(path)
            {
                entries.retain(|entry| Path::new(&entry.name) != name);
            }
        }
        Ok(entries)
    }

    fn space(&self, path: &Path) -> Result<Space> {
        self.disk.space(path)
    }

    fn whole_disk(&self, path: &Path, device: u64) -> Option<u64> {
        self.disk.whole_disk(path, device)
    }

    fn is_read_only(&self, path: &Path) -> bool {
        self.disk.is_read_only(path)
    }

    fn label(&self, dir: &Path) -> Result<Option<String>> {
        self.disk.label(dir)
    }

    fn make_dir(&self, dir: &Path) -> Result<()> {
        refuse(dir)
    }

    fn make_dir_unsynced(&self, dir: &Path) -> Result<()> {
        refuse(dir)
    }

    fn prepare_dir(&self, dir: &Path) -> Result<()> {
        refuse(dir)
    }

    fn sync_dir(&self, dir: &Path) -> Result<()> {
        refuse(dir)
    }

    fn set_label(&self, dir: &Path, _: Option<&str>) -> Result<()> {
        refuse(dir)
    }

    fn manifest(&self, dir: &Path) -> Result<Option<Vec<u8>>> {
        self.disk.manifest(dir)
    }

    fn set_manifest(&self, dir: &Path, _: &[u8]) -> Result<()> {
        refuse(dir)
    }

    fn lock(&self, path: &Path) -> Result<Lock> {
        refuse(path)
    }

    fn create(&self, dir: &Path, _: u64) -> Result<Arc<dyn File>> {
        refuse(dir)
    }

    fn replace(&self, path: &Path, _: &[u8]) -> Result<()> {
        refuse(path)
    }

    fn rename(&self, from: &Path, _: &Path) -> Result<()> {
        refuse(from)
    }

    fn rename_over(&self, from: &Path, _: &Path) -> Result<()> {
        refuse(from)
    }

    fn remove(&self, path: &Path) -> Result<()> {
        refuse(path)
    }
}
