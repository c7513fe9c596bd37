//! The interface to the operating system.
//!
//! [`Disk`] and [`File`] are a *control plane*: the engine calls them at most once per flush, per
//! segment or per batch of index entries. They return a [`Map`], through which all appends and
//! reads go. It is a concrete type, so these are plain memory accesses, compiled once for the real
//! file system ([`OsDisk`]) and for the in-memory disk ([`MemDisk`]).
//!
//! The [fault contract](Disk#fault-contract) states what the engine relies on.

mod access;
mod changes;
mod clock;
mod file_path;
mod gauge;
mod limits;
mod map;
mod mem;
mod monitor;
mod monitored;
mod os;
mod pool;
mod read_only;
mod resident;
pub mod slots;
#[cfg(test)]
mod tests;
mod throttle;
mod unwritten;
mod writable;

pub use access::store_dir_exists;
pub use access::{is_denied, none_if_missing, open_or_take_over};
pub use clock::{Clock, TimeUnit, unit_of_time};
pub use gauge::{GAUGE_PERIOD_MS, HUGE_PAGE_BYTES, WriteGauge};
pub use limits::Limits;
pub use map::{Faults, HEAD_BYTES, Map, MapWriter, PinnedMap, Slice, reserve_memory};
pub use mem::MemDisk;
pub use monitor::DiskActivity;
pub use os::{
    CloseOnFork, Deadline, EVENT_DESCRIPTORS, EventFd, LOCK, MAX_WHOLE_FILE_BYTES, OsDisk,
    PRIVATE_DIR, descriptor_limit, effective_user, is_device_error, is_out_of_resources, open_dir,
    parent_of, poll, process_number, random_number, refresh_guard, wait_readable, without_forks,
    without_signals,
};
pub use pool::{Call, Job, Pool, sleep, start_thread};
pub use read_only::ReadOnlyDisk;
pub use throttle::{Pace, Throttle};
pub use unwritten::first_lost_byte;

pub(crate) use access::{check_access, is_inaccessible, is_not_found, list_if_exists};
pub(crate) use map::{Hint, prefetch};
pub(crate) use monitor::{Flush, RECENT_FLUSHES};
pub(crate) use monitored::MonitoredDisk;
pub(crate) use os::{UNNAMED_PREFIX, is_failed_write, lacks_space, ok_unless_exhausted, timed};
pub(crate) use pool::{is_pooled, ready};

use std::fmt::{self, Debug};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::{Error, ErrorKind, Result};

/// The type of a directory entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// Anything else, such as a symbolic link or a FIFO.
    Other,
}

/// A directory entry. Bytes of a name that are not UTF-8 are replaced by U+FFFD, so that it never
/// equals the name of a store's file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The name without its directory.
    pub name: String,
    /// The type. Symbolic links are not followed.
    pub kind: EntryKind,
    /// Length of a file in bytes.
    pub len: u64,
    /// The bytes of a file that take space on the disk, at most `len`.
    pub allocated: u64,
}

/// Metadata of a path, with symbolic links followed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stat {
    /// The absolute path without symbolic links, `.`, `..` and repeated separators.
    pub canonical: PathBuf,
    /// The type.
    pub kind: EntryKind,
    /// Length of a file in bytes.
    pub len: u64,
    /// The number of the file system. Directories with the same number share their free space.
    pub device: u64,
    /// The number of the file within its file system.
    pub inode: u64,
}

/// The space of a file system, as `df` reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Used bytes.
    pub used: u64,
    /// Bytes that this process can still write.
    pub available: u64,
}

/// The mode in which a file is opened or mapped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Read-only. Nothing on disk changes, not even the access time.
    Read,
    /// Reading and writing.
    Write,
}

/// Whether a path leads to an open file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// It does, or the disk cannot tell.
    Present,
    /// The file has another name, or its disk is not mounted there any more.
    Elsewhere,
    /// The file has no name, and ends when it is closed.
    Deleted,
}

/// Returns the error for an open file that is no longer at `path`.
#[must_use]
pub fn vanished(path: &Path) -> Error {
    let text = "another program has deleted, renamed or replaced the file";
    Error::new(ErrorKind::Io, text).at(path).with_source(io::ErrorKind::NotFound.into())
}

/// A file system that is open for flushes.
pub struct FileSystem {
    sync: Box<dyn Fn() -> bool + Send + Sync>,
}

impl FileSystem {
    /// Creates a file system that is flushed by `sync`.
    pub fn new(sync: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { sync: Box::new(sync) }
    }

    /// Makes everything durable that was written since it was opened. Returns false if that has
    /// failed, **which is final**: an error is reported only once. The flush of each file still
    /// reports its own errors.
    #[must_use]
    pub fn sync(&self) -> bool {
        (self.sync)()
    }
}

impl Debug for FileSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileSystem").finish_non_exhaustive()
    }
}

/// A lock on a store. Dropping it releases the lock.
pub struct Lock {
    release: Box<dyn Fn() + Send + Sync>,
}

impl Lock {
    /// Creates a lock that is held until `release` is called.
    fn new(release: impl Fn() + Send + Sync + 'static) -> Self {
        Self { release: Box::new(release) }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        (self.release)();
    }
}

impl Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock").finish_non_exhaustive()
    }
}

/// A file system: names, space and locks. Relative paths start at the working directory of the
/// process. Methods access only paths that the caller passes, never paths that are read from files.
///
/// # Fault contract
///
/// The engine relies on the following guarantees and survives the following faults. An
/// implementation of [`Disk`] must provide the guarantees.
///
/// **File data.** A file is changed by stores to a map, by [`File::write_at`] and by
/// [`File::zero`]. All changes are immediately visible in every map of the file. **Until
/// [`File::sync`] (fsync) returns, each sector of 512 bytes that changed may contain the old or the
/// new bytes after a crash, independently of the others** (torn write). After it has returned
/// without error, everything that was written before the call is durable.
///
/// **Directory entries.** A new name, created by [`File::link`], [`Disk::rename`] or
/// [`Disk::make_dir_unsynced`], or the removal of a name is durable once [`Disk::sync_dir`]
/// (directory fsync) has returned without error for the directory that contains it. Until then a
/// crash may undo it. If a directory loses its name in a crash, its contents are lost too, even if
/// they were durable. [`Disk::replace`] includes the necessary fsyncs: after a crash the file
/// contains either all of the old bytes or all of the new ones.
///
/// **Errors.** Any operation may fail, because the disk is full
/// ([`ErrorKind::Full`]) or for another reason. A failed operation
/// has not changed anything that was durable. **A failed [`File::sync`] is final for that file:**
/// the operating system may have marked the lost pages as clean in the page cache, so that a second
/// fsync could succeed although the data is lost. The engine never retries it.
///
/// **Corruption.** Durable bits may flip, and sectors may become unreadable. Recovery and
/// verification detect this by checksum. Any access to a [`Map`] may fail for an unreadable sector.
///
/// **Outside the contract:** another program that writes to or truncates the files of an open
/// store.
pub trait Disk: Send + Sync + Debug {
    /// Creates a directory and its parents durably. Succeeds if the directory exists.
    fn make_dir(&self, dir: &Path) -> Result<()>;

    /// Creates a directory and its parents. Unlike with [`Disk::make_dir`], each new name is
    /// durable only after [`Disk::sync_dir`] of the directory that contains it.
    fn make_dir_unsynced(&self, dir: &Path) -> Result<()>;

    /// Fails if it is certain that `dir` cannot be created, or cannot get files: permission is
    /// denied, its disk is read-only, or the path leads through a file.
    /// Leaves nothing behind.
    fn check_writable(&self, _dir: &Path) -> Result<()> {
        Ok(())
    }

    /// Prepares an existing directory for a store. Fails if its file system lacks something that a
    /// store needs, or if another user's symbolic link leads to it. If it is unused, users who may
    /// not access the store lose the permission to list and change it.
    fn prepare_dir(&self, _dir: &Path) -> Result<()> {
        Ok(())
    }

    /// Returns the metadata of `path`, or `None` if it does not exist.
    fn stat(&self, path: &Path) -> Result<Option<Stat>>;

    /// Returns only the device and the inode of [`Disk::stat`], which may take fewer calls.
    fn identity(&self, path: &Path) -> Result<Option<(u64, u64)>> {
        Ok(self.stat(path)?.map(|stat| (stat.device, stat.inode)))
    }

    /// Returns the entries of a directory in no particular order.
    fn list(&self, dir: &Path) -> Result<Vec<Entry>>;

    /// Makes the entries of a directory durable (directory fsync).
    fn sync_dir(&self, dir: &Path) -> Result<()>;

    /// Opens the file system of `dir`, to flush all files and names below `dir` at once. Returns
    /// `None` if that is not supported or has failed.
    fn open_file_system(&self, _dir: &Path) -> Option<FileSystem> {
        None
    }

    /// Returns the space of the file system that contains `path`.
    fn space(&self, path: &Path) -> Result<Space>;

    /// Returns true if the file system that contains `path` is known to be read-only.
    fn is_read_only(&self, path: &Path) -> bool;

    /// Returns the number of requests that the [`Stat::device`] of `path` has completed, if it has
    /// others to complete and the system counts them. Never waits for that device.
    fn progress(&self, _path: &Path, _device: u64) -> Option<u64> {
        None
    }

    /// Returns the number of the disk that has the [`Stat::device`] of `path`, if the system knows
    /// one. Partitions, volumes and subvolumes of one disk share it. Never waits for that disk.
    fn whole_disk(&self, _path: &Path, _device: u64) -> Option<u64> {
        None
    }

    /// Returns the label that was set by [`Disk::set_label`].
    fn label(&self, dir: &Path) -> Result<Option<String>>;

    /// Durably sets the label of a directory, a text that RocketMQ does not see. `None` removes it.
    fn set_label(&self, dir: &Path, label: Option<&str>) -> Result<()>;

    /// Returns the bytes that were set by [`Disk::set_manifest`].
    fn manifest(&self, dir: &Path) -> Result<Option<Vec<u8>>>;

    /// Durably attaches a few kilobytes to a directory, until its label is removed.
    fn set_manifest(&self, dir: &Path, bytes: &[u8]) -> Result<()>;

    /// Locks a store without blocking. Fails with
    /// [`ErrorKind::Locked`] if the lock is held, and names the
    /// holder if the operating system reports it.
    ///
    /// For a file, this locks its first byte exclusively, as RocketMQ's store does, and creates the
    /// file if necessary; its name has to end in `lock`. A directory is locked as a whole. RocketMQ
    /// has no lock for its log directories, so only spanlog honors that one. The root has to be
    /// locked before them.
    fn lock(&self, path: &Path) -> Result<Lock>;

    /// Has to follow the locking of a directory before anything in it is changed. Until then, the
    /// root that had it before may also get it; this fails with `Locked` if it has. It may write
    /// to the disk, which locking only does for a new directory.
    fn confirm_lock(&self, _dir: &Path) -> Result<()> {
        Ok(())
    }

    /// Creates a file of `len` zero bytes on the file system of `dir`. Its blocks are allocated
    /// when they are written. The file has no name until [`File::link`]. If it is dropped before,
    /// nothing remains.
    fn create(&self, dir: &Path, len: u64) -> Result<Arc<dyn File>>;

    /// Creates a file like [`Disk::create`] and [reserves](File::reserve) its blocks.
    fn create_reserved(&self, dir: &Path, len: u64) -> Result<Arc<dyn File>> {
        let file = self.create(dir, len)?;
        file.reserve()?;
        Ok(file)
    }

    /// Opens an existing file. Fails for anything but a regular file, including a symbolic link to
    /// one, because the contents of a store's directories are untrusted.
    fn open(&self, path: &Path, access: Access) -> Result<Arc<dyn File>>;

    /// Reads a whole small file. Returns `None` if it does not exist. Fails with
    /// [`ErrorKind::Corrupt`] if the file is too large to be read
    /// into memory.
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>>;

    /// Replaces the contents of a small file atomically and durably. Creates the file if necessary.
    fn replace(&self, path: &Path, bytes: &[u8]) -> Result<()>;

    /// Renames a file within its file system. Fails if the target exists.
    fn rename(&self, from: &Path, to: &Path) -> Result<()>;

    /// Like [`Disk::rename`], but replaces the target atomically. That is durable after
    /// [`Disk::sync_dir`].
    fn rename_over(&self, from: &Path, to: &Path) -> Result<()>;

    /// Removes a file or an empty directory. Open handles and maps of the file stay usable.
    fn remove(&self, path: &Path) -> Result<()>;

    /// Returns the disk for a copy of this store at `root`, unless this one serves all stores.
    ///
    /// # Errors
    /// `Invalid` if the copy would be written with the rights of another user.
    fn for_copy(&self, _root: &Path) -> Result<Option<Arc<dyn Disk>>> {
        Ok(None)
    }

    /// Returns the pool for the calls of one store or record queue.
    #[doc(hidden)]
    fn new_pool(&self) -> Arc<dyn Pool> {
        pool::Threads::new()
    }

    /// Returns the limits of the stores on this disk.
    #[doc(hidden)]
    fn limits(&self) -> Limits {
        Limits::DEFAULT
    }
}

/// The smallest page size of all supported systems, and the smallest unit that a device reads.
pub const PAGE_BYTES: u64 = 4096;

/// An open file. Its length is fixed.
pub trait File: Send + Sync + Debug {
    /// Returns the length in bytes. It never changes.
    fn len_bytes(&self) -> u64;

    /// Returns true if all blocks are allocated, so that stores to a map cannot run out of space.
    fn is_reserved(&self) -> bool;

    /// Returns true if overwriting a byte never needs a new block. A copy-on-write file system may
    /// need one, and if the disk is full, a store to a map fails without saying why. Such a file is
    /// never [reserved](File::is_reserved): write to it with [`File::write_at`].
    fn overwrites_in_place(&self) -> bool {
        true
    }

    /// Like [`File::overwrites_in_place`], provided that no other file shares its blocks.
    fn overwrites_unshared_in_place(&self) -> bool {
        self.overwrites_in_place()
    }

    /// Returns true if the file does not overwrite in place, but a store to a map fails at once if
    /// it gets no block. A system call then tells the cause.
    fn reserves_on_fault(&self) -> bool {
        false
    }

    /// Allocates all missing blocks, so that later stores to a map cannot run out of space. Fails
    /// with [`ErrorKind::Full`] if the disk has too little space. If
    /// the file system cannot allocate blocks in advance, the call succeeds and
    /// [`File::is_reserved`] still returns false.
    fn reserve(&self) -> Result<()> {
        if self.len_bytes() > 0 {
            self.reserve_range(0..self.len_bytes())?;
        }
        Ok(())
    }

    /// Like [`File::reserve`], but only for `range`, which must not be empty. Returns true if
    /// stores to this range of a map cannot run out of space. May return false if there are holes
    /// before it.
    fn reserve_range(&self, range: Range<u64>) -> Result<bool>;

    /// Frees the blocks from offset `from` on, if the file system can. Requires: those bytes are
    /// not needed, and nothing stores to them through a map.
    fn release_from(&self, from: u64) -> Result<()>;

    /// Returns the [`Entry::allocated`] bytes of the file.
    fn allocated_bytes(&self) -> Result<u64>;

    /// Gives an unnamed file its name. Fails if the name exists. The name is durable after
    /// [`Disk::sync_dir`].
    fn link(&self, path: &Path) -> Result<()>;

    /// Returns whether `path` leads to this file. Writes and flushes succeed even if it does not.
    fn presence(&self, path: &Path) -> Presence;

    /// Returns true if a flush has failed after its caller had stopped waiting. No later one
    /// succeeds.
    fn has_failed_flush(&self) -> bool {
        false
    }

    /// Maps the whole file into memory.
    fn map(&self, access: Access) -> Result<Arc<Map>>;

    /// Checks that the process may write files of this length (`ulimit -f`). This limit belongs to
    /// the process, not to the disk.
    fn check_size_limit(&self) -> Result<()> {
        Ok(())
    }

    /// Writes all of `bytes` at offset `at`.
    fn write_at(&self, at: u64, bytes: &[u8]) -> Result<()>;

    /// Writes like [`File::write_at`], but the first `head` bytes last, for data that is recognized
    /// by them. If the process is killed during a write, the kernel may stop between two pages. A
    /// range that contained zeros then has either all of the new bytes or no complete head.
    fn write_head_last(&self, at: u64, bytes: &[u8], head: usize) -> Result<()> {
        for (at, bytes) in head_last(at, bytes, head) {
            if !bytes.is_empty() {
                self.write_at(at, bytes)?;
            }
        }
        Ok(())
    }

    /// Fills `bytes` from offset `at`.
    fn read_at(&self, at: u64, bytes: &mut [u8]) -> Result<()>;

    /// Like [`File::read_at`], but asks the device and leaves the cache as it is, if the file
    /// system can do that. Requires: no other thread uses this handle.
    fn read_uncached(&self, at: u64, bytes: &mut [u8]) -> Result<()> {
        self.read_at(at, bytes)
    }

    /// Asks the operating system to drop the durable pages of `range` from its cache, so that the
    /// next read gets them from the device.
    fn drop_cache(&self, _range: Range<u64>) {}

    /// Zeroes `from..to`. A reserved file stays reserved; others may lose the blocks.
    fn zero(&self, from: u64, to: u64) -> Result<()>;

    /// Makes everything that was written so far durable (fsync). A failure is final for this file.
    fn sync(&self) -> Result<()>;

    /// Makes the bytes of `range` durable that were written through `map`, which must be a map of
    /// this file. Bytes outside of the range may stay in the page cache: pages that were prefaulted
    /// for the appender need not be written. A failure is final for this file.
    fn sync_range(&self, map: &Map, range: Range<u64>) -> Result<()>;

    /// Returns the offset of the first data at or after `from`. Ranges that were never written may
    /// be skipped; zeros that were written may count as data.
    fn next_data(&self, from: u64) -> Result<Option<u64>>;
}

/// Returns the writes of [`File::write_head_last`] in order. The kernel does not interrupt a write
/// within a page, so that one is not split.
fn head_last(at: u64, bytes: &[u8], head: usize) -> [(u64, &[u8]); 2] {
    let is_within_page = at % PAGE_BYTES + bytes.len() as u64 <= PAGE_BYTES;
    let head = if is_within_page { bytes.len() } else { head.min(bytes.len()) };
    let (head, rest) = bytes.split_at(head);
    [(at + head.len() as u64, rest), (at, head)]
}
