//! Memory mappings: the only type through which file contents are read and appended.
//!
//! A disk can fail under any page. So bytes are copied in and out by [`guarded_copy`], and such a
//! page is an error. Only [`Map::bare_bytes`] is not guarded; it serves the option `zero_copy`.
//!
//! # Why the unsafe code is sound
//!
//! - **No mutable slice is ever created.** Writes go through [`MapWriter`], which copies through a
//!   raw pointer. A map has at most one writer at a time.
//! - **Shared slices are created only below a [`Published`] token.** A token comes from loading a
//!   watermark with acquire ordering, after the writer has stored it with release ordering. The
//!   writer writes only at or above the watermark, so the bytes of a slice do not change while it
//!   exists. [`Published::all`] is only for the single thread that runs while a store opens, and
//!   for files that are no longer written.
//! - **Callers of [`File::zero`](super::File::zero) and [`File::write_at`](super::File::write_at)**
//!   follow the same rule: they change only bytes above every published watermark.
//! - **Guarded copies** create no reference to the mapping, and may meet a concurrent write.
//! - **A computed map** has no memory. It is read-only, and each access to it goes to its source.
//! - **A slice keeps its map alive**, and a map keeps its memory alive. A removed file
//!   stays usable until its last map is dropped.
//! - **A forked child** keeps only the memory of a [`PinnedMap`]. Results that callers can hold
//!   have one. All other maps are behind handles that a child cannot use.
//! - **Other programs** that write to or truncate the files of an open store are outside the model.
//!   The store is locked, and its files are preallocated, so that a store to a mapping cannot fail
//!   for lack of disk space.
#![allow(unsafe_code)]

use std::fmt;
use std::io;
use std::ops::{Deref, Range};
use std::path::{Path, PathBuf};
use std::ptr;
use std::slice;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, OnceLock, Weak};

use memmap2::{MmapMut, MmapRaw};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::PAGE_BYTES;
use super::changes::Changes;
use super::monitor::Monitor;
use super::os::{
    ForkDelay, UnmapOnFork, coarse_steady_ms, find_cached, guarded_copy, guarded_touch, populate,
    prefer_huge_pages, release_pages, renew_guard, request_pages, unmap,
};
use super::resident::{PART_BYTES, PageCache, Residency, with_read_ahead};
use super::writable::{Writable, by_huge_page};
use super::{Access, File};
use crate::base::sync::{Mutex, MutexGuard};
use crate::base::watermark::Published;
use crate::disk::file_path::FilePath;
use crate::error::{Error, Result};

/// Number of bytes at the start of a batch that are stored last.
pub const HEAD_BYTES: usize = 8;

/// Makes room for `len` more items. Unlike [`Vec::reserve`], it does not end the process.
///
/// # Errors
/// That of a process without memory.
#[inline]
pub fn reserve_memory<T>(items: &mut Vec<T>, len: usize) -> Result<()> {
    items.try_reserve(len).map_err(|_| {
        let cause = io::Error::from_raw_os_error(libc::ENOMEM);
        Error::io("allocate memory", Path::new("memory"), cause)
            .with_limit((len * size_of::<T>()) as u64)
    })
}

/// Checks that a range is within `len` bytes and returns its start.
///
/// # Panics
/// If it is not: callers clamp or reserve the range before.
#[inline]
fn within(len: usize, at: u64, bytes: usize) -> usize {
    if at.checked_add(bytes as u64).is_none_or(|end| end > len as u64) {
        out_of_bounds(len, at, bytes);
    }
    at as usize
}

/// With `assert!`, each access would first store the numbers for the message.
#[cold]
#[inline(never)]
fn out_of_bounds(len: usize, at: u64, bytes: usize) -> ! {
    panic!("range out of bounds: {bytes} bytes at {at}, length {len}");
}

/// Reads `len` bytes of `file` to memory that need not be initialized.
///
/// # Safety
/// `target` must be valid for writes of `len` bytes, and not be in a map.
#[cold]
unsafe fn read_to(file: &dyn File, at: u64, target: *mut u8, len: usize) -> Result<()> {
    // SAFETY: the caller guarantees the target.
    unsafe { ptr::write_bytes(target, 0, len) };
    // SAFETY: it is initialized now, and nothing else refers to it.
    file.read_at(at, unsafe { slice::from_raw_parts_mut(target, len) })
}

/// The contents of one file in memory. Any number of threads may read; `Map::writer` returns the
/// only writer. Writes become durable through [`File::sync`](super::File::sync), not through this
/// type.
pub struct Map {
    /// Address of the first byte. It is a number because threads cannot share a plain pointer.
    base: usize,
    len: usize,
    access: Access,
    writing: AtomicBool,
    prefers_huge_pages: AtomicBool,
    residency: Residency,
    /// Also held during a store that relies on it, so that no flush begins meanwhile.
    writable: Mutex<Writable>,
    /// Owns the memory. All maps of an in-memory file share it.
    memory: Arc<MmapRaw>,
    /// Set for a file of the operating system. It follows `memory`, so that it is the one to unmap.
    unmap_on_fork: Option<UnmapOnFork>,
    /// The path to report in errors. None if the map does not belong to a file of the operating
    /// system.
    path: Option<FilePath>,
    /// The inode of that file.
    pub(super) inode: u64,
    /// Counts the pages that cannot be loaded. A map may outlive its store.
    monitor: OnceLock<Weak<Monitor>>,
    /// Tracks the changes to an in-memory file.
    changes: Option<Arc<Mutex<Changes>>>,
    /// Supplies the bytes of a computed file, for which the map has no memory.
    source: Option<Arc<dyn File>>,
    /// Neither of those is set. So a read has to test only this.
    is_plain: bool,
    /// A simulated fault of an in-memory file: see [`Map::set_unreadable`].
    unreadable: Mutex<Option<(PathBuf, Range<u64>)>>,
}

impl Map {
    /// Creates a map of a file. `path` is reported in errors.
    pub(super) fn file(mapping: MmapRaw, access: Access, path: &FilePath, inode: u64) -> Arc<Self> {
        renew_guard();
        let memory = Arc::new(mapping);
        // SAFETY: a child can reach only pinned maps (see the module docs).
        let unmap_on_fork = Some(unsafe { UnmapOnFork::new(&memory) });
        let path = Some(path.clone());
        Arc::new(Self { path, inode, unmap_on_fork, ..Self::new(memory, access) })
    }

    /// Creates a read-only map whose bytes are read from `source` on each access. `path` is
    /// reported in errors.
    pub(crate) fn computed(source: Arc<dyn File>, path: &Path) -> Result<Arc<Self>> {
        let memory = MmapMut::map_anon(1).map_err(|error| Error::io("map file", path, error))?;
        let len = source.len_bytes() as usize;
        let map = Self::new(Arc::new(memory.into()), Access::Read);
        Ok(Arc::new(Self { len, source: Some(source), is_plain: false, ..map }))
    }

    /// Returns true for such a map. It has no [`Map::bare_bytes`].
    #[inline]
    pub(crate) fn is_computed(&self) -> bool {
        self.source.is_some()
    }

    fn new(memory: Arc<MmapRaw>, access: Access) -> Self {
        Self {
            base: memory.as_mut_ptr().expose_provenance(),
            len: memory.len(),
            access,
            writing: AtomicBool::new(false),
            prefers_huge_pages: AtomicBool::new(false),
            residency: Residency::default(),
            writable: Mutex::default(),
            unmap_on_fork: None,
            memory,
            path: None,
            inode: 0,
            monitor: OnceLock::new(),
            changes: None,
            source: None,
            is_plain: true,
            unreadable: Mutex::default(),
        }
    }

    /// Has the errors of a new map counted.
    pub(super) fn set_monitor(&self, monitor: &Arc<Monitor>) {
        self.monitor.get_or_init(|| Arc::downgrade(monitor));
    }

    #[inline]
    fn address(&self, offset: usize) -> *mut u8 {
        ptr::with_exposed_provenance_mut(self.base.wrapping_add(offset))
    }

    /// Returns the length in bytes, which is that of the file when it was mapped.
    #[must_use]
    pub fn len_bytes(&self) -> u64 {
        self.len as u64
    }

    /// Returns true if the map may be written to.
    #[must_use]
    #[inline]
    pub(crate) fn is_writable(&self) -> bool {
        self.access == Access::Write
    }

    /// Returns the bytes of `range`, or `None` if the range is not entirely published or not within
    /// the map. `range` and `published` count from the start of the file: see
    /// [`Published::relative_to`]. Using them raises `SIGBUS` if their disk has failed.
    #[must_use]
    #[inline]
    #[doc(hidden)]
    pub fn bare_bytes(&self, range: Range<u64>, published: Published) -> Option<&[u8]> {
        let readable = published.end().get().min(self.len as u64);
        if range.start > range.end || range.end > readable || self.is_computed() {
            return None;
        }
        let start = range.start as usize;
        let len = (range.end - range.start) as usize;
        // SAFETY: the range is within the memory that `self` keeps alive, and it is published, so
        // it is not written while the slice exists (see the module docs).
        Some(unsafe { slice::from_raw_parts(self.address(start), len) })
    }

    /// Returns the same bytes as [`Map::bare_bytes`] in an owned slice that keeps the map alive.
    #[must_use]
    #[doc(hidden)]
    pub fn bare_slice(self: &Arc<Self>, range: Range<u64>, published: Published) -> Option<Slice> {
        self.bare_bytes(range.clone(), published)?;
        Some(Slice(Memory::Mapped(PinnedMap::new(Arc::clone(self)), range)))
    }

    /// Returns the writer of this map, or `None` if the map is read-only or another writer exists.
    #[must_use]
    #[doc(hidden)]
    pub fn writer(self: &Arc<Self>) -> Option<MapWriter> {
        if !self.is_writable() || self.writing.swap(true, Ordering::Acquire) {
            return None;
        }
        self.prefer_huge_pages();
        Some(MapWriter { map: Arc::clone(self) })
    }

    /// Requests huge pages. A flush write-protects each page separately and sends a TLB shootdown
    /// to all processors for each. With pages of 2 MiB, that takes a quarter of the time.
    pub(crate) fn prefer_huge_pages(&self) {
        if self.path.is_some() && !self.prefers_huge_pages.swap(true, Ordering::Relaxed) {
            prefer_huge_pages(&self.memory);
        }
    }

    /// Prefetches the cache lines of the `len` bytes at `at` without waiting for them. Bytes
    /// outside of the map and beyond the first 2 KiB are ignored.
    #[inline]
    #[doc(hidden)]
    pub fn prefetch(&self, at: u64, len: u32) {
        let end = at.saturating_add(u64::from(len.min(MAX_PREFETCH_BYTES))).min(self.len as u64);
        // Maps are aligned to cache lines.
        let base = self.address(0);
        let mut line = at - at % LINE_BYTES as u64;
        while line < end {
            prefetch_line(base.wrapping_add(line as usize));
            line += LINE_BYTES as u64;
        }
    }

    /// Returns the address of byte `at`.
    pub(crate) fn hint(&self, at: u32) -> Hint {
        Hint(self.address(at as usize).addr())
    }

    /// Locks and returns the change tracker of an in-memory file. Other maps have none.
    pub(super) fn changes(&self) -> Option<MutexGuard<'_, Changes>> {
        self.changes.as_ref().map(|changes| changes.lock())
    }

    /// Fills `bytes` from offset `at`. Later reads see all that was stored before these bytes.
    ///
    /// # Errors
    /// `Io` if the disk cannot read a page, or the file was truncated.
    ///
    /// # Panics
    /// If the range is not within the map.
    #[inline(always)]
    #[doc(hidden)]
    pub fn read(&self, at: u64, bytes: &mut [u8]) -> Result<()> {
        // SAFETY: the slice is borrowed exclusively.
        unsafe { self.load(at, bytes.as_mut_ptr(), bytes.len()) }
    }

    /// Like [`Map::read`], but appends `range` to `bytes`.
    ///
    /// # Errors
    /// Also if the process has no memory for them.
    #[inline]
    #[doc(hidden)]
    pub fn read_into(&self, range: Range<u64>, bytes: &mut Vec<u8>) -> Result<()> {
        let len = (range.end - range.start) as usize;
        reserve_memory(bytes, len)?;
        // SAFETY: the spare capacity has at least `len` bytes.
        unsafe { self.load(range.start, bytes.spare_capacity_mut().as_mut_ptr().cast(), len) }?;
        // SAFETY: they were just written.
        unsafe { bytes.set_len(bytes.len() + len) };
        Ok(())
    }

    /// Loads the pages of a long range together, and returns a copy of it.
    pub(crate) fn read_chunk(&self, range: Range<u64>) -> Result<Vec<u8>> {
        self.populate(range.clone(), Access::Read)?;
        let mut bytes = Vec::new();
        self.read_into(range, &mut bytes)?;
        Ok(bytes)
    }

    /// # Safety
    /// `target` must be valid for writes of `len` bytes, and not be in a map.
    #[inline(always)]
    unsafe fn load(&self, at: u64, target: *mut u8, len: usize) -> Result<()> {
        let source = self.address(within(self.len, at, len));
        if !self.is_plain {
            if let Some(file) = &self.source {
                // SAFETY: the caller guarantees the target.
                return unsafe { read_to(file.as_ref(), at, target, len) };
            }
            self.populate(at..at + len as u64, Access::Read)?;
        }
        // SAFETY: the source is within the map, and the caller guarantees the target.
        if !unsafe { guarded_copy(target, source, len) } {
            return Err(self.fault(at, len, Access::Read));
        }
        fence(Ordering::Acquire);
        Ok(())
    }

    /// Copies `bytes` to offset `at`, after all earlier stores. Requires: the map is writable.
    #[inline(always)]
    fn store(&self, at: u64, bytes: &[u8]) -> Result<()> {
        let target = self.address(within(self.len, at, bytes.len()));
        fence(Ordering::Release);
        if self.changes.is_some() {
            return self.store_in_memory(at, bytes);
        }
        // SAFETY: the target is within the map, and no slice of it exists (see the module docs).
        if !unsafe { guarded_copy(target, bytes.as_ptr(), bytes.len()) } {
            return Err(self.fault(at, bytes.len(), Access::Write));
        }
        Ok(())
    }

    /// Counts and returns the error of a guarded copy. The system does not give its cause.
    #[cold]
    fn fault(&self, at: u64, len: usize, access: Access) -> Error {
        let operation = match access {
            Access::Read => "read mapped file",
            Access::Write => "write mapped file",
        };
        let path = self.path.as_ref().map_or(Path::new("memory"), FilePath::get);
        let error = Error::io(operation, path, io::Error::from_raw_os_error(libc::EIO));
        self.count_failed_page(access, &error);
        error.with_offset(at).with_limit(at + len as u64)
    }

    fn count_failed_page(&self, access: Access, error: &Error) {
        if let Some(monitor) = self.monitor.get().and_then(Weak::upgrade) {
            monitor.count_failed_page(access, error);
        }
    }

    /// Reads the big-endian word at byte `at`, atomically if it is aligned.
    #[inline(always)]
    pub(crate) fn load_word(&self, at: u64) -> Result<u32> {
        let mut bytes = [0; 4];
        self.read(at, &mut bytes)?;
        Ok(u32::from_be_bytes(bytes))
    }

    /// Reads the two words at byte `at` as one number.
    #[inline]
    pub(crate) fn load_u64(&self, at: u64) -> Result<u64> {
        let mut bytes = [0; 8];
        self.read(at, &mut bytes)?;
        Ok(u64::from_be_bytes(bytes))
    }

    /// Stores consecutive words at byte `at`, after all earlier stores. A single aligned word is
    /// stored atomically.
    ///
    /// # Panics
    /// If they are not within the map, or the map is read-only.
    #[inline(always)]
    pub(crate) fn store_words<const N: usize>(&self, at: u64, words: [u32; N]) -> Result<()> {
        assert!(self.is_writable(), "the map is read-only");
        let mut bytes = [[0; 4]; N];
        for number in 0..N {
            bytes[number] = words[number].to_be_bytes();
        }
        self.store(at, bytes.as_flattened())
    }

    /// Unmaps all maps that have no other owner, with as few system calls as possible: see
    /// `os::pages::unmap`.
    pub(crate) fn unmap_all(maps: Vec<Arc<Self>>) {
        let delay = ForkDelay::begin();
        let mut unused = Vec::new();
        for mut map in maps.into_iter().filter_map(Arc::into_inner) {
            if let Some(registered) = &mut map.unmap_on_fork {
                registered.unregister(&delay);
            }
            unused.extend(Arc::into_inner(map.memory));
        }
        unmap(unused.into_iter());
    }

    /// Returns an offset up to which all bytes from the start of `range` are in memory. It is
    /// before the end of `range` only if a page is missing.
    #[inline]
    pub(crate) fn cached_end(&self, range: Range<u64>) -> u64 {
        if self.path.is_none() {
            return self.first_unreadable(range.start).unwrap_or(u64::MAX);
        }
        let len = self.len as u64;
        let within = range.start..range.end.min(len);
        let end = self.residency.cached_end(self, within, coarse_steady_ms());
        if end < len { end } else { u64::MAX }
    }

    /// Starts loading the missing pages of `range`, without waiting for them. Returns false if all
    /// are in memory.
    #[inline]
    pub(crate) fn request(&self, range: Range<u64>) -> bool {
        let missing = self.cached_end(range.clone())..range.end;
        if missing.is_empty() {
            return false;
        }
        if self.path.is_some() {
            self.request_exactly(with_read_ahead(self, missing));
        }
        true
    }

    /// Like [`Map::request`], but never loads more than `range`, which must be within the map.
    pub(crate) fn request_exactly(&self, range: Range<u64>) {
        if self.path.is_some() {
            request_pages(&self.memory, range.start as usize..range.end as usize);
        }
    }

    /// Like [`Map::populate`] for reading, but loads little more than `range`, and usually makes no
    /// system call if it is in memory.
    ///
    /// # Errors
    /// As [`Map::populate`].
    #[inline]
    pub(crate) fn make_resident(&self, range: Range<u64>) -> Result<()> {
        if self.request(range.clone()) { self.populate(range, Access::Read) } else { Ok(()) }
    }

    /// Makes a range durable (msync).
    pub(super) fn sync(&self, range: Range<u64>) -> io::Result<()> {
        assert!(self.path.is_some(), "only a map of a file can be synced");
        let len = (range.end - range.start) as usize;
        let start = within(self.len, range.start, len);
        release_pages(&self.memory, start, len);
        self.memory.flush_range(start, len)
    }

    /// Brings the pages of a range into memory for reading or for writing (prefault), so that later
    /// accesses neither block nor fail. The range is clamped to the map. Does nothing on macOS and
    /// before Linux 5.14.
    ///
    /// # Errors
    /// [`ErrorKind::Io`](crate::error::ErrorKind::Io) if the disk cannot read the bytes, or is full
    /// where a sparse file needs a block.
    #[doc(hidden)]
    pub fn populate(&self, range: Range<u64>, access: Access) -> Result<()> {
        let end = range.end.min(self.len as u64);
        if range.start >= end {
            return Ok(());
        }
        let failure = |path: &Path, error| {
            let error = Error::io("load file pages into memory", path, error);
            let error = error.with_offset(range.start).with_limit(end);
            // A page can also be unwritable for lack of space. If its disk fails, so does a flush.
            if access == Access::Read {
                self.count_failed_page(access, &error);
            }
            error
        };
        let Some(path) = &self.path else {
            let is_missing = self.first_unreadable(range.start).is_some_and(|at| at < end);
            return match &*self.unreadable.lock() {
                Some((path, _)) if is_missing => Err(failure(path, io::ErrorKind::Other.into())),
                _ => Ok(()),
            };
        };
        let start = range.start as usize;
        let len = (end - range.start) as usize;
        populate(&self.memory, access, start, len).map_err(|error| failure(path.get(), error))
    }
}

/// Stores without page faults, for a writer that must not wait for the disk.
impl Map {
    /// Takes the page faults of stores to `range`, except where a flush is running. Stops at a page
    /// that the disk cannot supply. [`Map::populate`] would keep all threads of the process from
    /// mapping memory while it waits for the disk.
    ///
    /// # Panics
    /// If the range is not within the map, or the map is read-only.
    pub(crate) fn make_writable(&self, range: Range<u64>) {
        assert!(self.is_writable(), "the map is read-only");
        for part in by_huge_page(range) {
            let Some(epoch) = self.writable.lock().epoch_for(part.start) else { continue };
            if !self.touch(part.clone()) {
                return;
            }
            self.writable.lock().add(part, epoch);
        }
    }

    fn touch(&self, range: Range<u64>) -> bool {
        let len = (range.end - range.start) as usize;
        let start = within(self.len, range.start, len);
        if self.path.is_none() {
            return self.populate(range, Access::Write).is_ok();
        }
        // A fault that has had to read its page would continue with the lock of the whole process.
        if populate(&self.memory, Access::Read, start, len).is_err() {
            return false;
        }
        let page = PAGE_BYTES as usize;
        let mut bytes = (start / page * page..start + len).step_by(page).map(|at| at.max(start));
        // SAFETY: the bytes are within the map, which is writable.
        bytes.all(|at| unsafe { guarded_touch(self.address(at)) })
    }

    /// Calls [`File::sync_range`] for the mapped `file`. Requires: no other flush is running.
    pub(crate) fn flush(&self, file: &dyn File, range: Range<u64>) -> Result<()> {
        let is_used = self.writable.lock().is_used;
        // btrfs writes the whole file, whatever the range.
        let is_whole = is_used && !file.overwrites_unshared_in_place();
        self.writable.lock().begin_flush(if is_whole { self.len_bytes() } else { range.end });
        let outcome = file.sync_range(self, range);
        self.writable.lock().end_flush();
        outcome
    }
}

impl PageCache for Map {
    fn len_bytes(&self) -> u64 {
        self.len as u64
    }

    fn cached_pages(&self, part: u64) -> Option<u64> {
        let start = part * PART_BYTES;
        let end = (start + PART_BYTES).min(self.len as u64);
        let pages = find_cached(&self.memory, start as usize..end as usize, PAGE_BYTES as usize)?;
        // Linux reports all pages as cached to a user who may not write to the file.
        let is_doubtful = pages == u64::MAX && !self.is_writable();
        Some(if is_doubtful && !self.load_around(start..end) { 0 } else { pages })
    }

    fn load_around(&self, range: Range<u64>) -> bool {
        self.populate(range, Access::Read).is_ok()
    }

    fn load_exactly(&self, range: Range<u64>) -> bool {
        self.request_exactly(range.clone());
        self.load_around(range)
    }
}

/// In-memory files. All writers of such a file lock its changes.
impl Map {
    /// Creates a writable map of a new in-memory file with `len` zero bytes.
    ///
    /// # Panics
    /// If the process has no memory left.
    pub(super) fn zeroed(len: u64) -> Arc<Self> {
        let len = usize::try_from(len).expect("an in-memory file fits into the address space");
        let memory = MmapMut::map_anon(len).expect("there is memory for an in-memory file");
        let changes = Some(Arc::default());
        Arc::new(Self {
            changes,
            is_plain: false,
            ..Self::new(Arc::new(memory.into()), Access::Write)
        })
    }

    /// Returns another map of the same in-memory file.
    pub(super) fn share(&self, access: Access) -> Arc<Self> {
        assert!(self.changes.is_some(), "only the memory of an in-memory file is shared");
        let changes = self.changes.clone();
        Arc::new(Self { changes, is_plain: false, ..Self::new(Arc::clone(&self.memory), access) })
    }

    /// Sets the bytes that the disk cannot read, and the path for errors. Their pages cannot be
    /// loaded into this map, unless they are dirty and so still cached.
    pub(super) fn set_unreadable(&self, unreadable: Option<(PathBuf, Range<u64>)>) {
        *self.unreadable.lock() = unreadable;
    }

    /// Returns the first offset from `from` on whose page cannot be loaded.
    #[cold]
    fn first_unreadable(&self, from: u64) -> Option<u64> {
        let (_, bytes) = self.unreadable.lock().clone()?;
        let dirty = self.changes()?.dirty();
        let first = from.max(bytes.start / PAGE_BYTES * PAGE_BYTES);
        let dirty = dirty.start / PAGE_BYTES * PAGE_BYTES..dirty.end.next_multiple_of(PAGE_BYTES);
        let first = if dirty.contains(&first) { dirty.end } else { first };
        let end = bytes.end.min(self.len as u64).next_multiple_of(PAGE_BYTES);
        if first < end { Some(first) } else { None }
    }

    /// Returns true if there are other maps of the same in-memory file.
    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.memory) > 1
    }

    /// Copies `bytes` to offset `at`. Requires: the range is above every published watermark.
    pub(super) fn write(&self, at: u64, bytes: &[u8]) {
        let target = self.address(within(self.len, at, bytes.len()));
        let mut changes = self.changes().expect("only an in-memory file is changed this way");
        // SAFETY: the range is within the map, and no slice of it exists (see the module docs).
        unsafe { ptr::copy_nonoverlapping(bytes.as_ptr(), target, bytes.len()) };
        changes.mark_written(at..at + bytes.len() as u64);
    }

    /// Like [`Map::write`], but fails where a store to a real mapping would.
    #[cold]
    fn store_in_memory(&self, at: u64, bytes: &[u8]) -> Result<()> {
        let loaded = self.populate(at..at + bytes.len() as u64, Access::Write);
        loaded.inspect_err(|error| self.count_failed_page(Access::Write, error))?;
        self.write(at, bytes);
        Ok(())
    }

    /// Zeroes a range. Blocks that are entirely within it count as unwritten again.
    pub(super) fn clear(&self, range: Range<u64>) {
        let len = usize::try_from(range.end - range.start).expect("the range is within the map");
        let target = self.address(within(self.len, range.start, len));
        let mut changes = self.changes().expect("only an in-memory file is changed this way");
        // SAFETY: the range is within the map, and no slice of it exists (see the module docs).
        unsafe { ptr::write_bytes(target, 0, len) };
        changes.mark_zeroed(range);
    }

    /// Fills `bytes` from offset `at`.
    pub(super) fn read_file(&self, at: u64, bytes: &mut [u8]) {
        let _changes = self.changes();
        self.copy_to(at, bytes);
    }

    /// Copies the bytes of `range` that changed since the last call into `durable`.
    pub(super) fn sync_into(&self, durable: &mut [u8], range: Range<u64>) {
        let Some(mut changes) = self.changes() else { return };
        let dirty = changes.take_dirty(range);
        self.copy_to(dirty.start, &mut durable[dirty.start as usize..dirty.end as usize]);
    }

    /// Fills `bytes` from offset `at`. Requires: the changes are locked.
    fn copy_to(&self, at: u64, bytes: &mut [u8]) {
        debug_assert!(
            self.changes.as_ref().is_none_or(|changes| changes.try_lock().is_none()),
            "the changes are locked"
        );
        let source = self.address(within(self.len, at, bytes.len()));
        // SAFETY: the range is within the map, and all writers of these bytes hold the same lock.
        unsafe { ptr::copy_nonoverlapping(source, bytes.as_mut_ptr(), bytes.len()) };
    }
}

impl fmt::Debug for Map {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Map")
            .field("path", &self.path)
            .field("len", &self.len)
            .field("access", &self.access)
            .finish_non_exhaustive()
    }
}

/// The only writer of a [`Map`]. The log protects it with the append lock.
#[derive(Debug)]
pub struct MapWriter {
    map: Arc<Map>,
}

impl MapWriter {
    /// Copies `bytes` to offset `at`. Requires: the range is above every published watermark.
    ///
    /// The first 8 bytes are stored last. If the process is killed during the copy, the first
    /// record of the batch starts with zeros, and recovery stops there.
    ///
    /// # Errors
    /// `Io` if the disk has failed. Some of the bytes may have been written.
    ///
    /// # Panics
    /// If the range is not within the map. The caller reserves it before.
    #[inline]
    pub fn put(&mut self, at: u64, bytes: &[u8]) -> Result<()> {
        self.store_head_last(at, bytes)
    }

    /// Like [`MapWriter::put`], but only if its [`Faults`] were taken. Returns true on success.
    #[inline]
    #[must_use]
    pub fn put_without_fault(&mut self, at: u64, bytes: &[u8]) -> bool {
        let mut writable = self.map.writable.lock();
        writable.contains(at..at + bytes.len() as u64) && self.store_head_last(at, bytes).is_ok()
    }

    /// Returns the work that makes `range` writable, for another thread.
    #[must_use]
    pub fn faults(&self, range: Range<u64>) -> Faults {
        if range.is_empty() || self.map.writable.lock().contains(range.clone()) {
            return Faults::default();
        }
        Faults(Some((Arc::clone(&self.map), range)))
    }

    #[inline(always)]
    fn store_head_last(&self, at: u64, bytes: &[u8]) -> Result<()> {
        let (head, rest) = bytes.split_at(HEAD_BYTES.min(bytes.len()));
        if !rest.is_empty() {
            self.store(at + HEAD_BYTES as u64, rest)?;
        }
        self.map.store(at, head)
    }

    /// Like [`MapWriter::put`], but stores the bytes in any order, after those of earlier calls.
    #[inline]
    pub fn put_unordered(&mut self, at: u64, bytes: &[u8]) -> Result<()> {
        self.store(at, bytes)
    }

    #[inline(always)]
    fn store(&self, at: u64, bytes: &[u8]) -> Result<()> {
        self.map.store(at, bytes)?;
        // Prefetch the destination of the next record. Otherwise releasing the append lock, which
        // waits for all stores, stalls until each of these cache lines has arrived from memory.
        self.map.prefetch(at + bytes.len() as u64, bytes.len() as u32);
        Ok(())
    }

    /// Like [`MapWriter::put`], but by a system call on the mapped `file`, so that only the changed
    /// blocks become dirty: see [`WriteGauge`](super::WriteGauge).
    ///
    /// If that fails, the mapping is used. A slow writer thus needs no more resources than a fast
    /// one, and a failing disk is handled in one place: by the next flush.
    ///
    /// # Errors
    /// As [`Map::populate`].
    pub fn put_sparingly(
        &mut self,
        file: Result<Arc<dyn File>>,
        at: u64,
        bytes: &[u8],
    ) -> Result<()> {
        if let Err(error) = file.and_then(|file| file.write_head_last(at, bytes, HEAD_BYTES)) {
            log::debug!("writing through the mapping instead: {error}");
            self.map.populate(at..at + bytes.len() as u64, Access::Write)?;
            self.put(at, bytes)?;
        }
        Ok(())
    }
}

/// The page faults that another thread takes for a [`MapWriter`]. The default is none.
#[derive(Debug, Default)]
pub struct Faults(Option<(Arc<Map>, Range<u64>)>);

impl Faults {
    /// Takes them, and passes on the `outcome` of the write before them.
    pub fn take_after(self, outcome: Result<()>) -> Result<()> {
        if let Some((map, range)) = self.0 {
            map.make_writable(range);
        }
        outcome
    }
}

/// An address in a map, which may be unmapped by now. It can only be prefetched.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hint(usize);

impl Hint {
    /// Like [`Map::prefetch`], for bytes that are needed much later.
    #[inline]
    pub(crate) fn prefetch(self, at: u32, len: u32) {
        let start = self.0 + at as usize;
        for line in (start..start + len.min(MAX_PREFETCH_BYTES) as usize).step_by(LINE_BYTES) {
            prefetch_line(ptr::without_provenance(line));
        }
    }
}

/// Size of a cache line in bytes.
const LINE_BYTES: usize = 64;

/// Maximum number of bytes to prefetch at once: a small part of the L1 cache.
const MAX_PREFETCH_BYTES: u32 = 2048;

/// Prefetches the cache line of `value`.
#[inline]
pub(crate) fn prefetch<T>(value: &T) {
    prefetch_line(ptr::from_ref(value).cast());
}

/// Prefetches the cache line at `address`.
#[inline]
fn prefetch_line(address: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a prefetch is a hint that is valid for any address.
    unsafe {
        std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(address.cast());
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}

impl Drop for MapWriter {
    fn drop(&mut self) {
        debug_assert!(self.map.writing.load(Ordering::Relaxed), "the map knows its writer");
        self.map.writing.store(false, Ordering::Release);
    }
}

/// A reference to a [`Map`] that stays readable in a forked child.
#[derive(Debug)]
pub struct PinnedMap(Arc<Map>);

impl PinnedMap {
    /// Pins `map`. Requires: this process created it, or it is pinned already.
    #[inline]
    #[must_use]
    pub fn new(map: Arc<Map>) -> Self {
        if let Some(mapping) = &map.unmap_on_fork {
            mapping.pin();
        }
        Self(map)
    }
}

impl Clone for PinnedMap {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.0))
    }
}

impl Deref for PinnedMap {
    type Target = Arc<Map>;

    #[inline]
    fn deref(&self) -> &Arc<Map> {
        &self.0
    }
}

impl Drop for PinnedMap {
    #[inline]
    fn drop(&mut self) {
        if let Some(mapping) = &self.0.unmap_on_fork {
            mapping.unpin();
        }
    }
}

/// The bytes of a record: a copy, or with the option `zero_copy` a part of a mapped file.
/// Cloning does not copy the bytes.
#[derive(Clone)]
pub struct Slice(Memory);

#[derive(Clone)]
enum Memory {
    Mapped(PinnedMap, Range<u64>),
    Copied(Arc<[u8]>),
}

impl Slice {
    /// Returns a copy of `bytes`.
    #[doc(hidden)]
    #[must_use]
    pub fn copy_of(bytes: &[u8]) -> Self {
        Self(Memory::Copied(bytes.into()))
    }
}

impl Deref for Slice {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Memory::Mapped(map, range) => {
                map.bare_bytes(range.clone(), Published::all()).expect("the map checked the range")
            }
            Memory::Copied(bytes) => bytes,
        }
    }
}

impl AsRef<[u8]> for Slice {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for Slice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Slice").field("len", &self.len()).finish_non_exhaustive()
    }
}

#[doc(hidden)]
impl Serialize for Slice {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self)
    }
}

#[doc(hidden)]
impl<'de> Deserialize<'de> for Slice {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(Self::copy_of)
    }
}

#[cfg(test)]
#[path = "map_tests.rs"]
mod tests;
