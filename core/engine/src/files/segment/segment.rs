//! A segment, which is one file of a log, and the budget that limits how many are mapped.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use crate::base::notifier::Notifier;
use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::disk::{Access, Disk, Entry, File, Map, Presence, is_not_found, vanished};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::is_moving;
use crate::files::segment::name::stored_path;

/// One file of a log. It is opened and mapped on first use and unmapped when the budget requires
/// it. A caller that holds the mapping can access the bytes even after the file was removed.
/// Thread-safe.
#[derive(Debug)]
pub struct Segment {
    base: Position,
    len: u64,
    path: PathBuf,
    /// Id of the directory within its store.
    directory: u64,
    disk: Arc<dyn Disk>,
    budget: Arc<Budget>,
    access: Access,
    /// The mapping. It is read-only if the disk was read-only when it was created. Its lock is
    /// taken before that of `file`.
    map: Mutex<Option<Arc<Map>>>,
    file: Mutex<Option<Arc<dyn File>>>,
    last_used: AtomicU64,
    /// True if the file's name is known to be durable.
    is_name_durable: AtomicBool,
    /// True if all blocks of the file are known to be allocated.
    is_allocated: AtomicBool,
    /// The offset up to which [`Segment::grow`] has reserved the blocks.
    pub(super) grown: AtomicU64,
    /// See [`Segment::allocated_bytes`].
    pub(super) allocated: AtomicU64,
    /// True if an fsync of the file failed. Locked during each one: the system reports a failure to
    /// only one of two concurrent calls.
    has_sync_failed: Mutex<bool>,
    /// True if retention deleted the segment. Its file may no longer exist.
    is_deleted: AtomicBool,
    /// Store time of the last record, or `i64::MIN` if it is not known yet.
    last_store_ms: AtomicI64,
    /// The position of the padding that this process has written, or `u64::MAX`.
    padding: AtomicU64,
    /// See [`Segment::rewrites`].
    rewrites: AtomicU64,
    /// The segment in another directory that replaced this one.
    moved_to: OnceLock<Arc<Self>>,
    /// True if that segment lacks a prefix, of which the readers of this one do not know.
    is_copied_in_part: AtomicBool,
    /// Set if another process may move the file, or if it is computed.
    finder: Option<Box<dyn FindMoved>>,
}

/// Supplies the files of segments that are not at their paths.
pub(crate) trait FindMoved: Send + Sync {
    /// Opens the current file of the segment at `base` for reading, if there is one.
    fn open(&self, base: Position) -> Result<Option<Arc<dyn File>>>;
}

// Not a supertrait: the code that prints all implementations would be in every program.
impl fmt::Debug for dyn FindMoved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FindMoved")
    }
}

/// Location of a segment: the range of the log that it covers, and its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentLocation {
    /// Position of the first byte.
    pub base: Position,
    /// Length in bytes.
    pub len: u64,
    /// The bytes of the file that take space on the disk; `len` if that is unknown.
    pub allocated: u64,
    /// Path of the file.
    pub path: PathBuf,
    /// Id of the directory within its store.
    pub directory: u64,
}

impl SegmentLocation {
    /// Returns the location of the file at `path`, which is an `entry` of `directory`.
    pub(crate) fn of(entry: &Entry, base: Position, path: PathBuf, directory: u64) -> Self {
        Self { base, len: entry.len, allocated: entry.allocated, path, directory }
    }
}

impl Segment {
    /// Creates a segment for an existing file, which is not opened yet.
    #[must_use]
    pub fn existing(
        disk: &Arc<dyn Disk>,
        budget: &Arc<Budget>,
        location: SegmentLocation,
        access: Access,
    ) -> Self {
        Self {
            base: location.base,
            len: location.len,
            path: location.path,
            directory: location.directory,
            disk: Arc::clone(disk),
            budget: Arc::clone(budget),
            access,
            map: Mutex::default(),
            file: Mutex::default(),
            last_used: AtomicU64::new(0),
            // The process that created the file may have been killed before the name was durable.
            is_name_durable: AtomicBool::new(access == Access::Read),
            is_allocated: AtomicBool::new(false),
            grown: AtomicU64::new(0),
            allocated: AtomicU64::new(location.allocated),
            has_sync_failed: Mutex::new(false),
            is_deleted: AtomicBool::new(false),
            last_store_ms: AtomicI64::new(i64::MIN),
            padding: AtomicU64::new(u64::MAX),
            rewrites: AtomicU64::new(0),
            moved_to: OnceLock::new(),
            is_copied_in_part: AtomicBool::new(false),
            finder: None,
        }
    }

    /// Creates a segment for a new file, which has no name until [`Segment::link`] is called.
    #[must_use]
    pub(crate) fn created(
        disk: &Arc<dyn Disk>,
        budget: &Arc<Budget>,
        location: SegmentLocation,
        file: Arc<dyn File>,
    ) -> Self {
        let segment = Self::existing(disk, budget, location, Access::Write);
        *segment.file.lock() = Some(file);
        segment
    }

    /// Returns a second segment for the same file, through which that can be written.
    pub(crate) fn with_write_access(&self) -> Self {
        Self::existing(&self.disk, &self.budget, self.location(), Access::Write)
    }

    /// Lets `finder` supply the file if it is no longer at its path.
    pub(crate) fn set_finder(&mut self, finder: Box<dyn FindMoved>) {
        assert_eq!(self.access, Access::Read, "only the process that writes moves segments");
        self.finder = Some(finder);
    }

    /// Gives a new file its name. The name is not durable yet.
    pub(crate) fn link(&self) -> Result<()> {
        self.file()?.link(&self.path)
    }

    /// Redirects all further access to `copy`, which replaces this segment. Takes no lock.
    ///
    /// # Panics
    /// If the segment was already replaced, or if `copy` covers a different range.
    pub(crate) fn forward_to(&self, copy: &Arc<Self>, lacks_prefix: bool) {
        self.is_copied_in_part.store(lacks_prefix, Ordering::Relaxed);
        copy.set_padding(self.padding());
        assert_eq!((self.base, self.len), (copy.base, copy.len), "the copy covers another range");
        assert!(self.moved_to.set(Arc::clone(copy)).is_ok(), "the segment was already replaced");
    }

    /// Returns the copy to which access is redirected, if there is one.
    fn copy(&self) -> Result<Option<&Arc<Self>>> {
        let copy = self.moved_to.get();
        if copy.is_some() && self.is_copied_in_part.load(Ordering::Relaxed) {
            let text = "the disk of the segment has failed during the call";
            return Err(Error::new(ErrorKind::Offline, text).at(&self.path));
        }
        Ok(copy)
    }

    /// Closes the file and the mapping of a segment that was replaced.
    pub(crate) fn release_file(&self) {
        self.close_file();
        // The old disk gets its space back, and can be unmounted, once the last reader is done.
        self.release_map();
    }

    /// Returns a segment that takes over this one's mapping and its file, which was renamed to
    /// `location`. Requires: this segment is no longer in use.
    #[must_use]
    pub fn recycled(&self, location: SegmentLocation) -> Arc<Self> {
        assert_eq!(location.len, self.len, "a recycled file keeps its length");
        let segment = Self::existing(&self.disk, &self.budget, location, self.access);
        let map = self.map.lock().take();
        let is_mapped = map.is_some();
        segment.is_allocated.store(self.is_allocated(), Ordering::Relaxed);
        *segment.map.lock() = map;
        let segment = Arc::new(segment);
        if is_mapped {
            self.budget.register(&segment);
        }
        segment
    }

    /// Returns true if a copy has replaced the segment.
    #[inline]
    #[must_use]
    pub fn is_moved(&self) -> bool {
        self.moved_to.get().is_some()
    }

    /// Returns how often durable bytes were changed, which outdates a copy that is under way.
    pub(crate) fn rewrites(&self) -> u64 {
        self.rewrites.load(Ordering::Acquire)
    }

    pub(crate) fn count_rewrite(&self) {
        self.rewrites.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns true if there is a file at the segment's path.
    pub(crate) fn exists(&self) -> Result<bool> {
        Ok(self.disk.stat(stored_path(&self.path))?.is_some())
    }

    /// Returns the reason why the path no longer leads to a file, if it does not.
    pub(crate) fn why_unreachable(&self) -> Option<Error> {
        match self.exists() {
            Ok(false) => {
                let error = Error::new(ErrorKind::Offline, "the segment file does not exist");
                Some(error.at(&self.path))
            }
            Err(error) if error.kind() == ErrorKind::Offline => Some(error),
            _ => None,
        }
    }

    /// Returns true if the segment is mapped.
    #[must_use]
    pub fn is_mapped(&self) -> bool {
        self.map.lock().is_some()
    }

    /// Returns false if a mapping would evict another one. With many files, each read would.
    pub(crate) fn is_cheap_to_map(&self) -> bool {
        !self.budget.is_exhausted() || self.is_mapped()
    }

    /// Returns true if the file may be modified.
    #[must_use]
    pub(crate) fn is_writable(&self) -> bool {
        self.access == Access::Write
    }

    /// Returns the position of the first byte.
    #[must_use]
    pub fn base(&self) -> Position {
        self.base
    }

    /// Returns the position after the last byte.
    #[must_use]
    pub fn end(&self) -> Position {
        self.base + self.len
    }

    /// Returns the length, in bytes.
    #[must_use]
    pub fn len_bytes(&self) -> u64 {
        self.len
    }

    /// Returns the path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the id of the directory within its store.
    #[must_use]
    pub fn directory(&self) -> u64 {
        self.directory
    }

    /// Returns where its file is.
    pub(crate) fn location(&self) -> SegmentLocation {
        let Self { base, len, directory, .. } = *self;
        let path = self.path.clone();
        SegmentLocation { base, len, allocated: self.allocated_bytes(), path, directory }
    }

    /// Returns true if the segment contains `position`.
    #[must_use]
    pub fn covers(&self, position: Position) -> bool {
        self.base <= position && position < self.end()
    }

    /// Returns the store time of the last record, in ms since 1970, if it is known.
    #[must_use]
    pub fn last_store_ms(&self) -> Option<i64> {
        Some(self.last_store_ms.load(Ordering::Relaxed)).filter(|&time| time != i64::MIN)
    }

    /// Sets the store time of the last record, in ms since 1970.
    pub(crate) fn set_last_store_ms(&self, time: i64) {
        self.last_store_ms.store(time, Ordering::Relaxed);
    }

    /// Returns the position of its padding, if this process has written that.
    pub(crate) fn padding(&self) -> Option<Position> {
        let position = self.padding.load(Ordering::Relaxed);
        if position == u64::MAX { None } else { Some(Position::new(position)) }
    }

    /// Sets it. Requires: readers cannot see that position yet.
    pub(crate) fn set_padding(&self, position: Option<Position>) {
        self.padding.store(position.map_or(u64::MAX, Position::get), Ordering::Relaxed);
    }

    /// Returns the mapping. Creates it if necessary, read-only if the disk has become read-only.
    ///
    /// # Errors
    /// `Full` if all mappings are in use, `Gone` if retention deleted the segment, `Offline` if the
    /// file does not exist for another reason, `Corrupt` if its length changed, otherwise `Io`.
    pub fn map(self: &Arc<Self>) -> Result<Arc<Map>> {
        self.map_with(|budget| budget.reserve())
    }

    /// Like [`Segment::map`], but never fails because all mappings are in use. For the appender.
    ///
    /// # Errors
    /// The same as [`Segment::map`], except for `Full`.
    pub fn map_for_writing(self: &Arc<Self>) -> Result<Arc<Map>> {
        if let Some(copy) = self.copy()? {
            return copy.map_for_writing();
        }
        let map = self.map_with(|budget| {
            budget.reserve_for_writing();
            Ok(())
        })?;
        if map.is_writable() || !self.is_writable() {
            return Ok(map);
        }
        // The disk may be writable again. Readers keep the read-only mapping.
        let map = self.open_file(self.access)?.map(self.access)?;
        *self.map.lock() = Some(Arc::clone(&map));
        Ok(map)
    }

    fn map_with(self: &Arc<Self>, reserve: impl Fn(&Budget) -> Result<()>) -> Result<Arc<Map>> {
        if let Some(copy) = self.copy()? {
            return copy.map_with(reserve);
        }
        self.last_used.store(self.budget.tick(), Ordering::Relaxed);
        if let Some(map) = &*self.map.lock() {
            return Ok(Arc::clone(map));
        }
        reserve(&self.budget)?;
        let made = self.make_map();
        match &made {
            Ok((_, true)) => self.budget.register(self),
            _ => self.budget.release(),
        }
        made.map(|(map, _)| map)
    }

    /// Returns the mapping, and whether this call created it.
    fn make_map(&self) -> Result<(Arc<Map>, bool)> {
        // No lock is held while the file is opened, because its disk may hang.
        let open = self.file.lock().clone();
        let (file, access) = match open {
            Some(file) => (file, self.access),
            None => self.open_or_read_only()?,
        };
        let mut current = self.map.lock();
        if let Some(map) = &*current {
            return Ok((Arc::clone(map), false));
        }
        let map = file.map(access)?;
        *current = Some(Arc::clone(&map));
        Ok((map, true))
    }

    /// Returns a new mapping that ends with its last user, and that the budget does not count.
    ///
    /// # Errors
    /// The same as [`Segment::map`], except for `Full`.
    pub fn map_privately(&self) -> Result<Arc<Map>> {
        self.open_privately()?.map(Access::Read)
    }

    /// Opens the file for reading. The segment does not keep it open.
    pub(crate) fn open_privately(&self) -> Result<Arc<dyn File>> {
        self.open_file(Access::Read)
    }

    /// Returns the file. It stays open until [`Segment::close_file`] is called, unless the segment
    /// is read-only: the descriptor would keep the space of a file that another process deletes.
    ///
    /// # Errors
    /// The same as [`Segment::map`], except for `Full`.
    pub fn file(&self) -> Result<Arc<dyn File>> {
        if let Some(copy) = self.copy()? {
            return copy.file();
        }
        if let Some(file) = &*self.file.lock() {
            return Ok(Arc::clone(file));
        }
        let file = self.open_file(self.access)?;
        if !self.is_writable() {
            return Ok(file);
        }
        Ok(Arc::clone(self.file.lock().get_or_insert(file)))
    }

    /// Like [`Segment::file`], but opens the file read-only if its disk has become read-only.
    pub(crate) fn file_to_read(&self) -> Result<Arc<dyn File>> {
        if let Ok(file) = self.file() {
            return Ok(file);
        }
        let (file, _) = self.open_or_read_only()?;
        Ok(file)
    }

    /// Like [`Segment::open_privately`], whatever the length of the file is now.
    pub(crate) fn open_as_it_is(&self) -> Result<Arc<dyn File>> {
        match self.open_file(Access::Read) {
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                self.disk.open(&self.path, Access::Read)
            }
            opened => opened,
        }
    }

    /// Opens the file. If this fails, tries again read-only, since the disk may have become
    /// read-only.
    fn open_or_read_only(&self) -> Result<(Arc<dyn File>, Access)> {
        let error = match self.open_file(self.access) {
            Ok(file) => return Ok((file, self.access)),
            Err(error) => error,
        };
        let file = self.open_file(Access::Read).map_err(|_| error)?;
        Ok((file, Access::Read))
    }

    fn open_file(&self, access: Access) -> Result<Arc<dyn File>> {
        if stored_path(&self.path) != self.path
            && let Some(finder) = &self.finder
            && let Some(file) = finder.open(self.base).transpose()
        {
            return match (file, self.copy()?) {
                (Err(_), Some(copy)) => copy.open_file(access),
                (file, _) => file.map_err(|error| self.explain_failed_open(error)),
            };
        }
        let opened = match self.disk.open(&self.path, access) {
            Ok(file) => Ok(file),
            Err(error) => match self.open_moved(access) {
                Ok(moved) => moved.ok_or(error),
                Err(other) => Err(other),
            },
        };
        // The segment may have been replaced in the meantime, and its own file removed.
        if opened.is_err()
            && let Some(copy) = self.copy()?
        {
            return copy.open_file(access);
        }
        let file = opened.map_err(|error| self.explain_failed_open(error))?;
        if file.len_bytes() == self.len {
            return Ok(file);
        }
        Err(Error::new(ErrorKind::Corrupt, "the length of the segment file has changed")
            .at(&self.path)
            .with_offset(file.len_bytes())
            .with_limit(self.len))
    }

    fn explain_failed_open(&self, error: Error) -> Error {
        let range = self.base.get()..self.end().get();
        let is_missing = match self.disk.stat(stored_path(&self.path)) {
            Err(offline) if offline.kind() == ErrorKind::Offline => {
                return offline.with_range(range);
            }
            Err(_) => false,
            // Another process may have moved the file away and back.
            Ok(stat) => stat.is_none() || is_not_found(&error),
        };
        if !is_missing {
            return error;
        }
        if self.is_deleted() {
            let gone = Error::new(ErrorKind::Gone, "retention deleted the segment");
            return gone.at(&self.path).with_limit(range.end);
        }
        let offline = Error::new(ErrorKind::Offline, "the segment file does not exist");
        offline.at(&self.path).with_range(range)
    }

    /// Opens the file under a name that it has received since this segment was created, if any.
    fn open_moved(&self, access: Access) -> Result<Option<Arc<dyn File>>> {
        if let Some(finder) = &self.finder {
            let is_missing = matches!(self.disk.stat(&self.path), Ok(None));
            return if is_missing { finder.open(self.base) } else { Ok(None) };
        }
        if !is_moving(&self.path) {
            return Ok(None);
        }
        Ok(self.disk.open(&self.path.with_extension(""), access).ok())
    }

    /// Closes the file. The mapping is kept.
    pub fn close_file(&self) {
        *self.file.lock() = None;
    }

    /// Like [`Segment::close_file`], but leaves it to the caller to drop the file.
    pub(crate) fn take_file(&self) -> Option<Arc<dyn File>> {
        self.file.lock().take()
    }

    /// Makes all written bytes of the file durable and, on the first call, its name.
    ///
    /// # Errors
    /// `Io`. After a failure, the file must not be synced again: the operating system may have
    /// discarded the changes, and a second fsync could succeed without them.
    pub(crate) fn sync(&self) -> Result<()> {
        self.file()?.sync()?;
        self.sync_name()
    }

    /// Returns true if the file's name is known to be durable.
    #[must_use]
    pub fn is_name_durable(&self) -> bool {
        self.is_name_durable.load(Ordering::Acquire)
    }

    /// Records that the directory was synced after the file got its name.
    pub fn set_name_durable(&self) {
        self.is_name_durable.store(true, Ordering::Release);
    }

    /// Returns true if all blocks of the file are known to be allocated. Writing to the mapping
    /// cannot run out of disk space then.
    #[must_use]
    pub fn is_allocated(&self) -> bool {
        self.is_allocated.load(Ordering::Relaxed)
    }

    /// Records that all blocks of the file are allocated.
    pub fn set_allocated(&self) {
        self.is_allocated.store(true, Ordering::Relaxed);
    }

    /// Like [`Segment::sync`], but only for a range of positions that were written through the
    /// mapping. Without a mapping, syncs the whole file.
    ///
    /// # Errors
    /// The same as [`Segment::sync_bytes`].
    pub(crate) fn sync_range(&self, range: Range<Position>) -> Result<()> {
        self.sync_bytes(range)?;
        self.sync_name()
    }

    /// Makes a range of positions durable that were written through the mapping, but not the name
    /// of the file. Without a mapping, syncs the whole file.
    ///
    /// # Errors
    /// `Io`, also if another program has deleted or replaced the file. After a failed fsync, each
    /// later call fails without another one.
    pub fn sync_bytes(&self, range: Range<Position>) -> Result<()> {
        debug_assert!(
            self.base <= range.start && range.end <= self.end(),
            "the range is within the segment"
        );
        let file = self.file()?;
        let map = self.map.lock().clone();
        let mut has_failed = self.has_sync_failed.lock();
        if self.is_moved() {
            // A flush that hung has resumed. It must not consume an error of the copy's file.
            return Ok(());
        }
        if *has_failed {
            let text = "an earlier fsync of the segment file failed";
            return Err(Error::new(ErrorKind::Io, text).at(&self.path));
        }
        let bytes = range.start - self.base..range.end - self.base;
        let flushed = match map {
            Some(map) => map.flush(file.as_ref(), bytes),
            None => file.sync(),
        };
        *has_failed = flushed.is_err();
        flushed?;
        self.check_presence(file.as_ref())
    }

    /// Fails if the next opening would not find `file`, which is that of this segment.
    fn check_presence(&self, file: &dyn File) -> Result<()> {
        let is_lost = match file.presence(&self.path) {
            Presence::Present => false,
            Presence::Deleted => true,
            // A move renames its file, and a directory that is offline returns with its files.
            Presence::Elsewhere => !is_moving(&self.path) && self.exists().is_ok(),
        };
        if is_lost && !self.is_moved() && !self.is_deleted() {
            return Err(vanished(&self.path));
        }
        Ok(())
    }

    /// Makes the file's name durable, unless it is known to be. After a failure, it can be called
    /// again.
    pub(crate) fn sync_name(&self) -> Result<()> {
        if !self.is_name_durable.load(Ordering::Acquire) {
            let dir = self.path.parent().expect("a segment file is in a directory");
            self.disk.sync_dir(dir)?;
            self.is_name_durable.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Removes the file. An already missing file is not an error. Readers that hold the mapping can
    /// still use it. The segment's own reference is released, since a mapping keeps the disk space
    /// allocated.
    pub fn remove(&self) -> Result<()> {
        self.set_deleted();
        let Err(error) = self.disk.remove(&self.path) else { return Ok(()) };
        match self.disk.stat(&self.path) {
            Ok(None) => Ok(()),
            _ => Err(error),
        }
    }

    /// Like [`Segment::remove`], but also makes the removal durable.
    pub(crate) fn remove_durably(&self) -> Result<()> {
        self.remove()?;
        self.disk.sync_dir(self.path.parent().expect("a segment file is in a directory"))
    }

    /// Marks the segment as deleted. A later access fails with `Gone`.
    pub(crate) fn set_deleted(&self) {
        self.is_deleted.store(true, Ordering::Release);
        self.close_file();
        self.unmap_if_unused();
    }

    /// Returns true if the store has deleted the segment, or is doing so.
    pub(crate) fn is_deleted(&self) -> bool {
        self.is_deleted.load(Ordering::Acquire)
    }

    /// Unmaps a segment that was deleted during a read, unless another reader holds the mapping.
    pub(crate) fn unmap_if_deleted(&self) {
        if self.is_deleted() {
            self.unmap_if_unused();
        }
    }

    /// Returns true if a reader holds the mapping.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.map.lock().as_ref().is_some_and(|map| Arc::strong_count(map) > 1)
    }

    /// Unmaps the segment unless a reader holds the mapping. Returns true if it is not mapped any
    /// more.
    pub(crate) fn unmap_if_unused(&self) -> bool {
        if self.take_map_unless_held().is_some() {
            self.budget.release();
        }
        self.map.lock().is_none()
    }

    /// Unmaps a read-only segment unless a reader holds the mapping, because another process may
    /// delete its file. The writer unmaps its own segments when it deletes them.
    pub(crate) fn unmap_if_read_only(&self) {
        if !self.is_writable() && self.is_mapped() {
            self.budget.unmap_where(|segment| std::ptr::eq(segment, self));
        }
    }

    /// Releases the mapping. It stays valid for readers that hold it.
    fn release_map(&self) {
        if self.map.lock().take().is_some() {
            self.budget.release();
        }
    }

    fn last_used(&self) -> u64 {
        self.last_used.load(Ordering::Relaxed)
    }

    /// Takes the mapping unless a reader holds it.
    fn take_map_unless_held(&self) -> Option<Arc<Map>> {
        let mut map = self.map.lock();
        if Arc::strong_count(map.as_ref()?) > 1 {
            return None;
        }
        map.take()
    }
}

impl Drop for Segment {
    fn drop(&mut self) {
        if self.map.get_mut().is_some() {
            self.budget.release();
        }
    }
}

/// Limits how many mappings a store or a record queue has at the same time, by evicting the least
/// recently used one. Thread-safe.
#[derive(Debug)]
pub struct Budget {
    max: usize,
    /// Number of mappings that exist or are being created. It is atomic because a segment, which
    /// releases its mapping when dropped, may be dropped while the lock of `mapped` is held.
    count: AtomicUsize,
    tick: AtomicU64,
    mapped: Mutex<Vec<Weak<Segment>>>,
    /// True if segments may no longer keep their mappings. Written under the lock of `mapped`.
    is_closed: AtomicBool,
    /// The value of `tick` when the current period began. See [`Budget::end_period`].
    period_start: AtomicU64,
    /// Likewise for the previous period.
    previous_start: AtomicU64,
    /// Wakes the step of a read-only store that releases mappings.
    pub(crate) notifier: Arc<Notifier>,
}

impl Budget {
    /// Creates a budget of `max` mappings.
    #[must_use]
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            max,
            count: AtomicUsize::new(0),
            tick: AtomicU64::new(0),
            mapped: Mutex::default(),
            is_closed: AtomicBool::new(false),
            period_start: AtomicU64::new(0),
            previous_start: AtomicU64::new(0),
            notifier: Arc::default(),
        })
    }

    /// Unmaps all segments. From now on, a mapping exists only while a batch or slice uses it.
    pub(crate) fn close(&self) {
        let mut mapped = self.mapped.lock();
        self.is_closed.store(true, Ordering::Relaxed);
        for segment in mapped.drain(..).filter_map(|segment| segment.upgrade()) {
            segment.release_map();
        }
    }

    /// Unmaps the files that were not used since the last call, unless a reader holds them.
    pub(crate) fn end_period(&self) {
        let start = self.period_start.swap(self.tick.load(Ordering::Relaxed), Ordering::Relaxed);
        self.previous_start.store(start, Ordering::Relaxed);
        self.unmap_where(|segment| segment.last_used() < start);
    }

    /// Returns true if a mapping was used in this period or the previous one. Otherwise only those
    /// are left that readers held when this period began.
    pub(crate) fn has_recent_use(&self) -> bool {
        self.tick.load(Ordering::Relaxed) > self.previous_start.load(Ordering::Relaxed)
    }

    /// Unmaps the segments that are selected, unless a reader holds them.
    fn unmap_where(&self, is_selected: impl Fn(&Segment) -> bool) {
        let mut maps = Vec::new();
        self.mapped.lock().retain(|segment| {
            let Some(segment) = segment.upgrade() else { return false };
            if is_selected(&segment)
                && let Some(map) = segment.take_map_unless_held()
            {
                self.release();
                maps.push(map);
                return false;
            }
            segment.is_mapped()
        });
        Map::unmap_all(maps);
    }

    /// Returns the number of existing mappings.
    #[must_use]
    pub fn in_use(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns the number of registered segments, including dropped ones.
    pub fn registered(&self) -> usize {
        self.mapped.lock().len()
    }

    /// Returns a timestamp for the order of use. Each call returns a larger number.
    fn tick(&self) -> u64 {
        self.tick.fetch_add(1, Ordering::Relaxed)
    }

    /// Reserves one mapping. If there is none left, evicts the least recently used one.
    ///
    /// # Errors
    /// `Full` if all mappings are in use by batches and slices.
    fn reserve(&self) -> Result<()> {
        let grow = |count| if count < self.max { Some(count + 1) } else { None };
        while self.count.fetch_update(Ordering::AcqRel, Ordering::Relaxed, grow).is_err() {
            self.evict_one()?;
        }
        Ok(())
    }

    /// Reserves one mapping for the appender. Exceeds the limit if all mappings are in use, since
    /// readers must not block appends.
    fn reserve_for_writing(&self) {
        if self.reserve().is_err() {
            self.count.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Registers `segment`, which was just mapped, as a candidate for eviction.
    fn register(&self, segment: &Arc<Segment>) {
        let mut mapped = self.mapped.lock();
        if self.is_closed.load(Ordering::Relaxed) {
            return segment.release_map();
        }
        // A deleted or recycled segment leaves a stale entry, which keeps its memory.
        if mapped.len() == mapped.capacity() {
            mapped.retain(|segment| segment.strong_count() > 0);
            // So that as many entries are added before the next search as it visits.
            let live = mapped.len();
            mapped.reserve_exact(live);
        }
        mapped.push(Arc::downgrade(segment));
        drop(mapped);
        self.notifier.keep_active();
    }

    /// Releases one mapping.
    fn release(&self) {
        let before = self.count.fetch_sub(1, Ordering::AcqRel);
        assert!(before > 0, "more mappings were released than reserved");
    }

    /// Returns true if all mappings are taken.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.in_use() >= self.max
    }

    fn evict_one(&self) -> Result<()> {
        if self.evict(|segment| segment.last_used(), |_| !self.is_exhausted()) {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Full, "all mappings are in use; release a batch or slice")
            .with_advice("or raise the option max_maps")
            .with_limit(self.max as u64))
    }

    /// Evicts mappings, lowest rank first, until `is_done` returns true for the next one. Returns
    /// true if any was evicted or `is_done` returned true. Another thread may take the free mapping
    /// first, so the caller must check again. The mappings are unmapped together at the end; until
    /// then, the limit may be exceeded.
    pub fn evict<R: Ord + Copy>(
        &self,
        rank: impl Fn(&Segment) -> R,
        is_done: impl Fn(R) -> bool,
    ) -> bool {
        let mut mapped = self.mapped.lock();
        mapped.retain(|segment| segment.strong_count() > 0);
        // Compute each rank only once, since the values it depends on may change during the sort.
        let mut live: Vec<(R, Arc<Segment>)> = mapped
            .iter()
            .filter_map(Weak::upgrade)
            .map(|segment| (rank(&segment), segment))
            .collect();
        live.sort_by_key(|(rank, _)| *rank);
        let mut maps = Vec::new();
        let mut is_enough = false;
        for (rank, segment) in live {
            is_enough = is_done(rank);
            if is_enough {
                break;
            }
            if let Some(map) = segment.take_map_unless_held() {
                self.release();
                mapped.retain(|other| other.as_ptr() != Arc::as_ptr(&segment));
                maps.push(map);
            }
        }
        let has_evicted = !maps.is_empty();
        Map::unmap_all(maps);
        is_enough || has_evicted
    }
}
