//! Fault injection for tests. These methods ignore capacities and read-only mounts, and their
//! changes are durable immediately.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::MemDisk;
use super::inode::Inode;
use super::names::canonical;
use crate::disk::Map;
use crate::disk::access::failed;
use crate::error::Result;

/// Fault injection. Bytes change in place and in all open maps at once, as with bad memory or a bad
/// disk. Requires: no slices of the changed bytes exist.
impl MemDisk {
    /// Overwrites the bytes at `at`.
    ///
    /// # Errors
    /// [`ErrorKind::Io`](crate::error::ErrorKind::Io) if the file does not exist or the range is
    /// not within it.
    pub fn corrupt(&self, path: &Path, at: u64, bytes: &[u8]) -> Result<()> {
        self.damage(path, at, bytes.len(), |target| target.copy_from_slice(bytes))
    }

    /// Inverts the bits of `mask` in the byte at `at`.
    ///
    /// # Errors
    /// [`ErrorKind::Io`](crate::error::ErrorKind::Io) if the file does not exist or is too short.
    pub fn flip(&self, path: &Path, at: u64, mask: u8) -> Result<()> {
        self.damage(path, at, 1, |target| target.iter_mut().for_each(|byte| *byte ^= mask))
    }

    fn damage(&self, path: &Path, at: u64, len: usize, change: impl Fn(&mut [u8])) -> Result<()> {
        let inode = self.inode(path).map_err(failed("corrupt file", path))?;
        let outcome =
            inode.damage(at, change, len).ok_or_else(|| io::ErrorKind::InvalidInput.into());
        outcome.map_err(failed("corrupt file", path))
    }

    fn inode(&self, path: &Path) -> io::Result<Arc<Inode>> {
        self.state.lock().file(&canonical(path)).map(Arc::clone)
    }

    /// Truncates the file to `len` bytes, or extends it with zeros. Open handles and maps keep the
    /// old length.
    ///
    /// # Errors
    /// [`ErrorKind::Io`](crate::error::ErrorKind::Io) if the file does not exist.
    pub fn truncate(&self, path: &Path, len: usize) -> Result<()> {
        let inode = self.inode(path).map_err(failed("corrupt file", path))?;
        let mut bytes = inode.bytes();
        bytes.resize(len, 0);
        self.insert_file(path, inode.rewritten(bytes));
        Ok(())
    }

    /// Creates a file with these bytes at `path`, replacing any existing one. Creates missing
    /// directories.
    pub fn write(&self, path: &Path, bytes: &[u8]) {
        let mut state = self.state.lock();
        let number = state.new_number();
        let device = state.mount(&canonical(path)).device;
        drop(state);
        self.insert_file(path, Inode::with_bytes(number, device, bytes.to_vec()));
    }

    fn insert_file(&self, path: &Path, inode: Inode) {
        let mut state = self.state.lock();
        let path = canonical(path);
        if let Some(dir) = path.parent() {
            state.put_dirs(dir);
        }
        let inode = state.track(inode);
        state.put(&path, inode);
    }

    /// Marks the pages of the file of `map` as clean without writing them, as Linux does after a
    /// failed flush. They stay readable, but no later flush saves them from a power failure.
    #[doc(hidden)]
    pub fn fail_writeback(map: &Map) {
        if let Some(mut changes) = map.changes() {
            changes.take_dirty(0..u64::MAX);
        }
    }

    /// Evicts the pages of `map` that have the bytes in a range of the file at a path, and fails
    /// attempts to load them. `None` ends that. Other maps of the file are not affected.
    #[doc(hidden)]
    pub fn set_unreadable(map: &Map, unreadable: Option<(PathBuf, Range<u64>)>) {
        map.set_unreadable(unreadable);
    }

    /// Removes the file or directory at `path` with all its contents, like a disk that was lost.
    /// Open handles and maps stay usable.
    pub fn lose(&self, path: &Path) {
        self.state.lock().lose(&canonical(path));
    }
}
