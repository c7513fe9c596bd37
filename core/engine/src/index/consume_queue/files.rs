//! The files of a consume queue. Entries have fixed offsets, are written with system calls and are
//! read through memory mappings, or with system calls once the budget for mappings is used up.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use crate::base::offsets::Position;
use crate::base::sync::RwLock;
use crate::disk::{
    Access, Disk, Entry, EntryKind, File, Limits, Map, PAGE_BYTES, check_access, is_device_error,
    is_out_of_resources, list_if_exists, store_dir_exists,
};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::{parse_segment_name, segment_name};
use crate::files::segment::{Budget, Segment, SegmentList, SegmentLocation};
use crate::index::consume_queue::entry::{INDEX_ENTRY_BYTES, IndexEntry};

/// The store creates the last two directories of a queue's path: that of the topic and that of the
/// queue.
const CREATED_DEPTH: usize = 2;

/// Length of an entry's position and size. An entry without a size counts as unwritten.
const ENTRY_HEAD_BYTES: usize = 12;

/// Number of entries that a short read from a file without a mapping keeps for the next reads.
const CACHED_ENTRIES: u64 = 32;

/// Number of entries that are read at most with one system call.
const READ_ENTRIES: u64 = 4096;

/// Number of entries that are copied from a mapping at a time.
const COPIED_ENTRIES: u64 = 32;

/// The files of a consume queue. Together they are an array of entries: the entry of queue offset
/// `q` is at byte `q * 20`.
#[derive(Debug)]
pub struct EntryFiles {
    pub(super) storage: Arc<QueueStorage>,
    pub(super) dir: PathBuf,
    /// No file is read or written while it is locked.
    state: RwLock<FileState>,
    /// Raised before the list of files is emptied. A read during which it changes is repeated.
    generation: AtomicU64,
}

/// What is known about the files of a queue.
#[derive(Debug, Default)]
struct FileState {
    segments: SegmentList,
    /// The first offset and the bytes of the last short read. Cleared by each change of a file.
    cached: Option<(u64, Arc<[u8]>)>,
    /// How often `cached` was cleared. A read during which this changes may be stale.
    changes: u64,
}

/// Opens the files of a queue on first use. It has the log, from which bad ones are rebuilt.
pub(crate) trait Opener: Send + Sync {
    /// Opens the files of an existing queue.
    fn open_queue(&self, topic: &str, id: u32) -> Result<()>;
}

/// Storage parameters of the consume queues.
#[derive(Debug)]
pub(crate) struct QueueStorage {
    /// The disk.
    pub(crate) disk: Arc<dyn Disk>,
    /// The limits of the disk.
    pub(crate) limits: Limits,
    /// The store's budget for mappings.
    pub(crate) budget: Arc<Budget>,
    /// Length of the queue files in bytes, a multiple of 20. A capacity may lower it.
    pub(super) file_len: AtomicU64,
    /// Length of the log's segments in bytes.
    pub(crate) segment_len: u64,
    /// Whether files may be written.
    pub(crate) access: Access,
    /// Set once the store is recovered.
    pub(super) opener: OnceLock<Weak<dyn Opener>>,
    /// In a read-only store: a queue has begun again since the hidden messages were loaded.
    pub(super) has_begun_again: AtomicBool,
    /// The records before this position may lack their entries: see `queue/backfill.rs`.
    pub(super) backfill_end: AtomicU64,
}

impl QueueStorage {
    pub(super) fn backfill_end(&self) -> Position {
        Position::new(self.backfill_end.load(Ordering::Acquire))
    }

    /// Returns the level at which the rebuild of one queue is logged. A read-only store also needs
    /// one if nothing is wrong, after the writing process has deleted the files.
    pub(super) fn rebuild_level(&self) -> log::Level {
        match self.access {
            Access::Read => log::Level::Debug,
            Access::Write => log::Level::Warn,
        }
    }

    /// Creates the parameters that all queues of a store share.
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        budget: Arc<Budget>,
        file_len: u64,
        segment_len: u64,
        access: Access,
    ) -> Arc<Self> {
        let limits = disk.limits();
        let file_len = AtomicU64::new(file_len);
        let opener = OnceLock::new();
        let has_begun_again = AtomicBool::new(false);
        Arc::new(Self {
            disk,
            limits,
            budget,
            file_len,
            segment_len,
            access,
            opener,
            has_begun_again,
            backfill_end: AtomicU64::new(0),
        })
    }

    /// Returns the length of the files of a queue that has none yet, in bytes.
    pub(super) fn file_len(&self) -> u64 {
        self.file_len.load(Ordering::Acquire)
    }
}

/// A mapped file, for callers that read single entries.
#[derive(Debug)]
pub(crate) struct EntryFile {
    segment: Arc<Segment>,
    map: Arc<Map>,
}

impl EntryFile {
    /// Returns the entry at `offset`, or `None` if it is not in this file or was never written.
    /// Requires: `offset` is below the queue's published maximum.
    fn get(&self, offset: u64) -> Result<Option<IndexEntry>> {
        let at = Position::new(offset * INDEX_ENTRY_BYTES);
        if !self.segment.covers(at) {
            return Ok(None);
        }
        let mut entry = None;
        let mut next = offset;
        let decode = &mut |_, bytes: &[u8]| entry = IndexEntry::decode(bytes);
        let visited = visit_mapped(&self.map, self.segment.base(), &mut next, offset + 1, decode);
        visited.map_err(|error| error.at(self.segment.path()))?;
        Ok(entry)
    }
}

/// Visits the entries from `next` to `end` in the mapping of the file at `base`. After an error,
/// `next` is the first one that was not visited.
#[inline]
fn visit_mapped(
    map: &Map,
    base: Position,
    next: &mut u64,
    end: u64,
    visit: &mut dyn FnMut(u64, &[u8]),
) -> Result<()> {
    let in_file = |offset: u64| offset * INDEX_ENTRY_BYTES - base.get();
    map.make_resident(in_file(*next)..in_file(end))?;
    let mut buffer = [0; (COPIED_ENTRIES * INDEX_ENTRY_BYTES) as usize];
    while *next < end {
        let count = COPIED_ENTRIES.min(end - *next);
        let bytes = &mut buffer[..(count * INDEX_ENTRY_BYTES) as usize];
        map.read(in_file(*next), bytes)?;
        visit(*next, bytes);
        *next += count;
    }
    Ok(())
}

impl EntryFiles {
    /// Returns the entry at `offset`, or `None` if it was never written or its file is not mapped.
    /// `file` caches the file that was used last.
    pub(super) fn get_cached(
        &self,
        file: &mut Option<EntryFile>,
        offset: u64,
    ) -> Result<Option<IndexEntry>> {
        if let Some(file) = file
            && let Some(entry) = file.get(offset)?
        {
            return Ok(Some(entry));
        }
        *file = self.file_of(offset)?;
        match file {
            Some(file) => file.get(offset),
            None => Ok(None),
        }
    }

    fn file_of(&self, offset: u64) -> Result<Option<EntryFile>> {
        let snapshot = self.snapshot();
        let segment = snapshot.find(Position::new(offset * INDEX_ENTRY_BYTES));
        let Some(segment) = segment.filter(|segment| segment.is_cheap_to_map()) else {
            return Ok(None);
        };
        Ok(Some(EntryFile { map: segment.map()?, segment: Arc::clone(segment) }))
    }

    /// Lists the files. Their directory need not exist. The names of the files from offset
    /// `durable` on may not have been durable: if one is missing, the later ones are discarded.
    ///
    /// # Errors
    /// `Corrupt` if a file has an unexpected length or a file between two others is missing;
    /// `Io` if one is inaccessible. The caller then rebuilds the queue.
    pub(super) fn load(&self, durable: u64) -> Result<()> {
        let Self { storage, dir, .. } = self;
        let file_len = storage.file_len();
        let mut found = Vec::new();
        if store_dir_exists(storage.disk.as_ref(), dir, CREATED_DEPTH)? {
            for entry in list_if_exists(storage.disk.as_ref(), dir)? {
                if let Some(base) = parse_file_base(&entry) {
                    check_access(storage.disk.as_ref(), &dir.join(&entry.name), storage.access)?;
                    found.push((base, entry.len));
                }
            }
        }
        found.sort_unstable();
        let hole = found.windows(2).position(|pair| pair[0].0 + file_len < pair[1].0);
        if let Some(at) = hole
            && (found[at].0 + file_len).get() / INDEX_ENTRY_BYTES >= durable
        {
            self.remove_unlisted(&found.split_off(at + 1))?;
        }
        check_contiguous(dir, &found, file_len)?;
        let segments = found.into_iter().map(|(base, _)| self.existing(base, file_len));
        self.state.write().segments = SegmentList::new(segments.collect());
        Ok(())
    }

    /// Durably deletes files that are not in the list, unless the store is read-only.
    fn remove_unlisted(&self, files: &[(Position, u64)]) -> Result<()> {
        if self.storage.access == Access::Read {
            return Ok(());
        }
        for &(base, _) in files {
            self.storage.disk.remove(&self.dir.join(segment_name(base)))?;
        }
        self.storage.disk.sync_dir(&self.dir)
    }

    /// Empties the list of files.
    pub(super) fn forget(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
        self.state.write().segments = SegmentList::default();
        self.clear_cache();
    }

    /// Returns a number that changes whenever other files may take the place of the known ones.
    #[inline]
    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Returns the length of each of these files in bytes. They keep it until all are replaced.
    pub(super) fn file_len(&self) -> u64 {
        self.snapshot().last().map_or(self.storage.file_len(), |last| last.len_bytes())
    }

    /// Deletes all files durably, because they cannot be used.
    pub(super) fn discard(&self) -> Result<()> {
        self.forget();
        let disk = self.storage.disk.as_ref();
        if !store_dir_exists(disk, &self.dir, CREATED_DEPTH)? {
            return Ok(());
        }
        for entry in disk.list(&self.dir)? {
            if parse_segment_name(&entry.name).is_some() {
                disk.remove(&self.dir.join(entry.name))?;
            }
        }
        disk.sync_dir(&self.dir)
    }

    /// Deletes all files, and the directory unless it has others. A power failure may undo that.
    pub(super) fn remove_all(&self) -> Result<()> {
        let disk = self.storage.disk.as_ref();
        let snapshot = self.snapshot();
        for (at, file) in snapshot.segments().iter().enumerate() {
            if at > 0 {
                // Otherwise a power failure could leave a hole between two files.
                disk.sync_dir(&self.dir)?;
            }
            file.remove()?;
            self.state.write().segments.remove_before(file.end());
        }
        self.forget();
        if !store_dir_exists(disk, &self.dir, CREATED_DEPTH)? {
            return Ok(());
        }
        // The list lacks files that were inaccessible when the queue was opened.
        let mut others = disk.list(&self.dir)?;
        for file in others.extract_if(.., |entry| parse_file_base(entry).is_some()) {
            disk.remove(&self.dir.join(file.name))?;
        }
        if others.is_empty() {
            disk.remove(&self.dir)?;
        }
        Ok(())
    }

    fn clear_cache(&self) {
        let mut state = self.state.write();
        state.cached = None;
        state.changes += 1;
    }

    /// Adds files that another process has created after the last one, and closes files that it has
    /// deleted.
    pub(super) fn refresh(&self) -> Result<()> {
        self.clear_cache();
        if self.storage.disk.stat(&self.dir)?.is_none() {
            return Ok(());
        }
        // A file that is being created does not have its full length yet.
        let entries = list_if_exists(self.storage.disk.as_ref(), &self.dir)?.into_iter();
        let file_len = self.file_len();
        let whole = entries.filter(|entry| entry.len == file_len);
        let mut found: Vec<_> = whole.filter_map(|entry| parse_file_base(&entry)).collect();
        found.sort_unstable();
        let Some(&first) = found.first() else { return Ok(()) };
        self.state.write().segments.remove_before(first);
        for base in found {
            if let Some(last) = self.snapshot().last()
                && last.end() != base
            {
                continue;
            }
            self.state.write().segments.push(self.existing(base, file_len));
        }
        Ok(())
    }

    /// Creates a queue without files.
    pub(super) fn empty(storage: &Arc<QueueStorage>, dir: PathBuf) -> Self {
        let storage = Arc::clone(storage);
        Self { storage, dir, state: RwLock::default(), generation: AtomicU64::new(0) }
    }

    /// Returns the length of the log's segments in bytes.
    #[must_use]
    pub fn segment_len(&self) -> u64 {
        self.storage.segment_len
    }

    fn snapshot(&self) -> SegmentList {
        self.state.read().segments.clone()
    }

    fn location(&self, base: Position, len: u64) -> SegmentLocation {
        let path = self.dir.join(segment_name(base));
        SegmentLocation { base, len, allocated: len, path, directory: 0 }
    }

    fn existing(&self, base: Position, len: u64) -> Arc<Segment> {
        let QueueStorage { disk, budget, access, .. } = &*self.storage;
        Arc::new(Segment::existing(disk, budget, self.location(base, len), *access))
    }

    /// Returns the first offset that the files cover, and the one after the last.
    #[must_use]
    pub fn covered(&self) -> (u64, u64) {
        let snapshot = self.snapshot();
        let segments = snapshot.segments();
        match (segments.first(), segments.last()) {
            (Some(first), Some(last)) => {
                (first.base().get() / INDEX_ENTRY_BYTES, last.end().get() / INDEX_ENTRY_BYTES)
            }
            _ => (0, 0),
        }
    }

    /// Returns the offsets of the last three files, in which a broker looks for the end of a queue.
    pub(super) fn last_offsets(&self) -> Range<u64> {
        let (first, end) = self.covered();
        end.saturating_sub(3 * self.file_len() / INDEX_ENTRY_BYTES).max(first)..end
    }

    /// Returns the offset after the last written entry of the last files, or else their first one.
    pub(crate) fn written_end(&self) -> Result<u64> {
        let offsets = self.last_offsets();
        let mut end = offsets.start;
        self.visit(offsets.start, offsets.end, &mut |offset, entry| {
            if entry.is_some() {
                end = offset + 1;
            }
        })?;
        Ok(end)
    }

    /// Returns the entry at `offset`, or `None` if it was never written.
    pub(crate) fn get(&self, offset: u64) -> Result<Option<IndexEntry>> {
        let mut entry = None;
        self.visit(offset, offset + 1, &mut |_, found| entry = found)?;
        Ok(entry)
    }

    /// Calls `visit` for each entry of `from..to` that the files cover, in order.
    pub(crate) fn visit(
        &self,
        from: u64,
        to: u64,
        visit: &mut impl FnMut(u64, Option<IndexEntry>),
    ) -> Result<()> {
        self.visit_bytes(from, to, &mut |first, bytes| {
            let (entries, rest) = bytes.as_chunks::<{ INDEX_ENTRY_BYTES as usize }>();
            debug_assert!(rest.is_empty(), "entries are visited whole");
            for (offset, entry) in (first..).zip(entries) {
                visit(offset, IndexEntry::decode(entry));
            }
        })
    }

    /// Calls `visit` for the entries of `from..to` that the files cover, some at a time, with
    /// the offset of the first entry and the bytes of all of them.
    ///
    /// Files at the start of the range may be deleted concurrently. The remaining ones are still
    /// visited.
    pub(super) fn visit_bytes(
        &self,
        from: u64,
        to: u64,
        visit: &mut dyn FnMut(u64, &[u8]),
    ) -> Result<()> {
        let snapshot = self.snapshot();
        let mut offset = from;
        while offset < to {
            let segment = snapshot.from(Position::new(offset * INDEX_ENTRY_BYTES));
            let Some(segment) = segment.filter(|file| file.base().get() / INDEX_ENTRY_BYTES < to)
            else {
                return Ok(());
            };
            offset = offset.max(segment.base().get() / INDEX_ENTRY_BYTES);
            let stop = to.min(segment.end().get() / INDEX_ENTRY_BYTES);
            if !segment.is_cheap_to_map() {
                offset = self.visit_unmapped(offset, stop, visit)?;
                continue;
            }
            let map = segment.map()?;
            match visit_mapped(&map, segment.base(), &mut offset, stop, visit) {
                Ok(()) => {}
                Err(error) if is_out_of_resources(&error) => return Err(error.at(segment.path())),
                // A full tmpfs cannot map the hole after the last entry, but it can read it.
                Err(_) => {
                    let mut bytes = Vec::new();
                    self.read(offset, stop - offset, &mut bytes)?;
                    visit(offset, &bytes);
                }
            }
            offset = stop;
        }
        Ok(())
    }

    /// Visits the first entries of `from..to`, which are in one file, without mapping it. Returns
    /// the offset after them.
    fn visit_unmapped(&self, from: u64, to: u64, visit: &mut dyn FnMut(u64, &[u8])) -> Result<u64> {
        let count = (to - from).min(READ_ENTRIES);
        let len = (count * INDEX_ENTRY_BYTES) as usize;
        let state = self.state.read();
        let cached = state.cached.clone();
        let changes = state.changes;
        drop(state);
        if let Some((first, bytes)) = cached
            && first <= from
        {
            let start = ((from - first) * INDEX_ENTRY_BYTES) as usize;
            if let Some(entries) = bytes.get(start..start + len) {
                visit(from, entries);
                return Ok(from + count);
            }
        }
        let mut bytes = Vec::new();
        self.read(from, count.max(CACHED_ENTRIES), &mut bytes)?;
        if count <= CACHED_ENTRIES {
            let entries = final_entries(&bytes).into();
            let mut state = self.state.write();
            if state.changes == changes {
                state.cached = Some((from, entries));
            }
        }
        bytes.truncate(len);
        visit(from, &bytes);
        Ok(from + count)
    }

    /// Reads up to `count` entries from `offset` on and appends their bytes to `into`. Stops at the
    /// end of the file, and reads nothing if no file covers `offset`.
    pub fn read(&self, offset: u64, count: u64, into: &mut Vec<u8>) -> Result<()> {
        let at = Position::new(offset * INDEX_ENTRY_BYTES);
        let snapshot = self.snapshot();
        let Some(segment) = snapshot.find(at) else { return Ok(()) };
        let len = (count * INDEX_ENTRY_BYTES).min(segment.end() - at);
        let start = into.len();
        into.resize(start + usize::try_from(len).expect("the entries fit into memory"), 0);
        let read = segment.file_to_read()?.read_at(at - segment.base(), &mut into[start..]);
        segment.close_file();
        read.map_err(|error| error.at(segment.path()).with_offset(at - segment.base()))
    }

    /// Returns the file that contains an entry, and the entry's offset in bytes within that file.
    #[must_use]
    pub fn locate(&self, offset: u64) -> Option<(PathBuf, u64)> {
        let at = Position::new(offset.checked_mul(INDEX_ENTRY_BYTES)?);
        let snapshot = self.snapshot();
        let segment = snapshot.find(at)?;
        Some((segment.path().to_owned(), at - segment.base()))
    }

    /// Returns the first offset at or after `offset` that is not in a hole of a sparse file.
    pub fn next_written(&self, offset: u64) -> Result<Option<u64>> {
        let mut at = Position::new(offset * INDEX_ENTRY_BYTES);
        while let Some(segment) = self.snapshot().from(at) {
            let from = at.max(segment.base());
            let found = segment.file()?.next_data(from - segment.base());
            segment.close_file();
            if let Some(data) = found? {
                let byte = (segment.base() + data).max(from).get();
                return Ok(Some((byte / INDEX_ENTRY_BYTES).max(offset)));
            }
            at = segment.end();
        }
        Ok(None)
    }

    /// Writes entries from `offset` on, and creates files as needed. Returns the changed files.
    pub(super) fn write(&self, mut offset: u64, mut entries: &[u8]) -> Result<Vec<Arc<Segment>>> {
        debug_assert!(
            entries.len().is_multiple_of(INDEX_ENTRY_BYTES as usize),
            "entries are whole"
        );
        let mut changed = Vec::new();
        while !entries.is_empty() {
            let at = offset * INDEX_ENTRY_BYTES;
            let segment = self.file_for(Position::new(at), entries)?;
            let available = segment.end().get() - at;
            let len =
                entries.len().min(usize::try_from(available).expect("a file fits into memory"));
            let at = at - segment.base().get();
            // Files are closed again, since there may be thousands of queues. RocketMQ would keep
            // an entry that a killed process wrote without its tag code.
            let written = segment.file()?.write_head_last(at, &entries[..len], ENTRY_HEAD_BYTES);
            segment.close_file();
            self.clear_cache();
            written?;
            changed.push(segment);
            entries = &entries[len..];
            offset += len as u64 / INDEX_ENTRY_BYTES;
        }
        Ok(changed)
    }

    /// Like [`EntryFiles::write`], and flushes the files, but not the names of new ones.
    pub(super) fn write_durably(&self, offset: u64, entries: &[u8]) -> Result<()> {
        for segment in self.write(offset, entries)? {
            let synced = match segment.file() {
                Ok(file) => file.sync(),
                Err(error) => Err(error),
            };
            segment.close_file();
            synced?;
        }
        Ok(())
    }

    /// Returns the file with the entry at `offset`, if another program has deleted it. A mapping
    /// of it may still be readable. A read-only store cannot tell: the writer deletes files too.
    pub(super) fn vanished_at(&self, offset: u64) -> Option<Arc<Segment>> {
        let snapshot = self.snapshot();
        let file = snapshot.find(Position::new(offset * INDEX_ENTRY_BYTES))?;
        let is_missing = file.is_writable() && matches!(file.exists(), Ok(false));
        (is_missing && !file.is_deleted()).then(|| Arc::clone(file))
    }

    /// Durably creates a file in the place of the `vanished` one. It begins with `entries`.
    pub(super) fn recreate(&self, vanished: &Segment, entries: &[u8]) -> Result<()> {
        let QueueStorage { disk, budget, .. } = &*self.storage;
        disk.make_dir_unsynced(&self.dir)?;
        store_dir_exists(disk.as_ref(), &self.dir, CREATED_DEPTH)?;
        let file = disk.create(&self.dir, vanished.len_bytes())?;
        file.write_at(0, entries)?;
        file.sync()?;
        let segment = Arc::new(Segment::created(disk, budget, vanished.location(), file));
        segment.link()?;
        segment.close_file();
        self.state.write().segments.replace(&segment);
        self.clear_cache();
        if vanished.is_deleted() {
            // Retention has passed it meanwhile, and would leave a hole after the new file.
            return segment.remove_durably();
        }
        // The directories above it may be new too, up to the one that has all topics.
        for dir in self.dir.ancestors().take(CREATED_DEPTH + 2) {
            disk.sync_dir(dir)?;
        }
        segment.set_name_durable();
        Ok(())
    }

    /// Returns the offsets of all entries in the unreadable pages around the one at `offset`, or
    /// only that offset if it can be read.
    pub(super) fn unreadable_around(&self, offset: u64) -> Result<Range<u64>> {
        let at = Position::new(offset * INDEX_ENTRY_BYTES);
        let snapshot = self.snapshot();
        let Some(segment) = snapshot.find(at) else { return Ok(offset..offset + 1) };
        let file = segment.file()?;
        segment.close_file();
        let len = segment.len_bytes();
        let is_unreadable = |page: u64| {
            let mut bytes = vec![0; PAGE_BYTES.min(len - page * PAGE_BYTES) as usize];
            file.read_at(page * PAGE_BYTES, &mut bytes).is_err_and(|error| is_device_error(&error))
        };
        let at = at - segment.base();
        let mut pages = at / PAGE_BYTES..(at + INDEX_ENTRY_BYTES).div_ceil(PAGE_BYTES);
        if !pages.clone().any(is_unreadable) {
            return Ok(offset..offset + 1);
        }
        while pages.start > 0 && is_unreadable(pages.start - 1) {
            pages.start -= 1;
        }
        while pages.end * PAGE_BYTES < len && is_unreadable(pages.end) {
            pages.end += 1;
        }
        let start = segment.base().get() + pages.start * PAGE_BYTES;
        let end = segment.base().get() + len.min(pages.end * PAGE_BYTES);
        Ok(start / INDEX_ENTRY_BYTES..end.div_ceil(INDEX_ENTRY_BYTES))
    }

    /// Writes entries durably with one call, so that the system need not read the pages that they
    /// cover. Returns false unless one file has their offsets.
    pub(super) fn overwrite(&self, offset: u64, entries: &[u8]) -> Result<bool> {
        let at = Position::new(offset * INDEX_ENTRY_BYTES);
        let snapshot = self.snapshot();
        let segment = snapshot.find(at).filter(|file| at + entries.len() as u64 <= file.end());
        let Some(segment) = segment else { return Ok(false) };
        let file = segment.file()?;
        segment.close_file();
        let at = at - segment.base();
        let mut written = file.write_at(at, entries);
        let last_page = segment.len_bytes() / PAGE_BYTES * PAGE_BYTES;
        let has_last_page = at <= last_page && at + entries.len() as u64 == segment.len_bytes();
        if has_last_page && written.as_ref().is_err_and(is_device_error) {
            // No write can cover the block in which the file ends.
            written = file.release_from(last_page).and_then(|()| file.write_at(at, entries));
        }
        self.clear_cache();
        written.and_then(|()| file.sync()).map(|()| true)
    }

    /// Creates the files from the one that contains `offset` up to the first one, durably and full
    /// of `filler`. The last comes first, so that a crash leaves no hole between two files.
    pub(super) fn extend_down_to(&self, offset: u64, filler: IndexEntry) -> Result<()> {
        let QueueStorage { disk, budget, .. } = &*self.storage;
        let file_len = self.file_len();
        while offset < self.covered().0 {
            let base = Position::new(self.covered().0 * INDEX_ENTRY_BYTES - file_len);
            let file = disk.create(&self.dir, file_len)?;
            write_fillers(file.as_ref(), 0..file_len, filler)?;
            file.sync()?;
            let segment =
                Arc::new(Segment::created(disk, budget, self.location(base, file_len), file));
            segment.link()?;
            segment.close_file();
            self.state.write().segments.insert(Arc::clone(&segment));
            segment.sync_name()?;
        }
        Ok(())
    }

    /// Overwrites the entries of a range with `filler` where files exist. Returns the changed
    /// files.
    pub(super) fn fill(&self, range: Range<u64>, filler: IndexEntry) -> Result<Vec<Arc<Segment>>> {
        let from = Position::new(range.start * INDEX_ENTRY_BYTES);
        let to = Position::new(range.end * INDEX_ENTRY_BYTES);
        let snapshot = self.snapshot();
        let segments = snapshot.segments().iter();
        let changed: Vec<_> =
            segments.filter(|file| file.base() < to && from < file.end()).cloned().collect();
        for segment in &changed {
            let base = segment.base();
            let range = from.max(base) - base..to.min(segment.end()) - base;
            write_fillers(segment.file()?.as_ref(), range, filler)?;
            segment.close_file();
        }
        Ok(changed)
    }

    /// Returns the file that contains byte `at` of the queue, and creates it if it does not exist.
    /// `entries` are about to be written there.
    fn file_for(&self, at: Position, entries: &[u8]) -> Result<Arc<Segment>> {
        if let Some(segment) = self.snapshot().find(at) {
            return Ok(Arc::clone(segment));
        }
        if at.get() != self.covered().1 * INDEX_ENTRY_BYTES {
            // The new file would not follow the others. Either a crash lost the files before them
            // and the queue is being rebuilt, or it was empty and has skipped reserved offsets.
            self.truncate(0)?;
        }
        let file_len = self.file_len();
        let base = Position::new(at.get() / file_len * file_len);
        // The next checkpoint makes the name durable: see `Queues::sync`.
        self.storage.disk.make_dir_unsynced(&self.dir)?;
        store_dir_exists(self.storage.disk.as_ref(), &self.dir, CREATED_DEPTH)?;
        let file = self.storage.disk.create(&self.dir, file_len)?;
        let location = self.location(base, file_len);
        if base < at && self.snapshot().last().is_none() {
            // RocketMQ reads a file from its start, so the space before the first entry is filled.
            let first = IndexEntry::decode(entries).unwrap_or(IndexEntry::FILLER);
            let filler = IndexEntry::filler_before(first, self.segment_len());
            write_fillers(file.as_ref(), 0..at - base, filler)?;
        }
        file.link(&location.path)?;
        let QueueStorage { disk, budget, .. } = &*self.storage;
        let segment = Arc::new(Segment::created(disk, budget, location, file));
        self.state.write().segments.push(Arc::clone(&segment));
        Ok(segment)
    }

    /// Deletes the files after the one that contains offset `end`, and zeros that file from `end`
    /// on.
    pub(super) fn truncate(&self, end: u64) -> Result<()> {
        self.clear_cache();
        let end = Position::new(end * INDEX_ENTRY_BYTES);
        let removed = self.state.write().segments.remove_after(end);
        for segment in removed.iter().rev() {
            segment.remove()?;
        }
        if !removed.is_empty() {
            // Otherwise a power failure could undo the deletion and bring back stale entries.
            self.storage.disk.sync_dir(&self.dir)?;
        }
        let snapshot = self.snapshot();
        let Some(last) = snapshot.find(end) else { return Ok(()) };
        self.zero_written(last, end - last.base())?;
        last.close_file();
        Ok(())
    }

    /// Zeros all data from `at` on. After a crash there may be holes between stale entries.
    fn zero_written(&self, segment: &Arc<Segment>, at: u64) -> Result<()> {
        let file = segment.file()?;
        // Find all blocks before reading any: the operating system reads ahead, and reports pages
        // that it has read as data.
        let mut blocks = Vec::new();
        let mut from = at;
        while let Some(data) = file.next_data(from)? {
            blocks.push(data);
            from = data + 4096;
        }
        let mut chunk = [0; 4096];
        let mut is_dirty = false;
        for data in blocks {
            let left = usize::try_from(segment.len_bytes() - data).unwrap_or(usize::MAX);
            let block = &mut chunk[..left.min(4096)];
            file.read_at(data, block)?;
            if block.iter().any(|&byte| byte != 0) {
                file.zero(data, data + block.len() as u64)?;
                is_dirty = true;
            }
        }
        if is_dirty { file.sync() } else { Ok(()) }
    }

    /// Returns the files whose names a power failure may undo.
    pub(super) fn unnamed(&self) -> Vec<Arc<Segment>> {
        let snapshot = self.snapshot();
        let unnamed = snapshot.segments().iter().filter(|segment| !segment.is_name_durable());
        unnamed.cloned().collect()
    }

    /// Returns true if the first message in the files from `offset` on is below `start`, the start
    /// of the log. All earlier messages of the queue were deleted then.
    pub(super) fn is_deleted_at(&self, mut offset: u64, start: Position) -> Result<bool> {
        while let Some(entry) = self.get(offset)? {
            if !entry.is_filler() {
                return Ok(entry.position < start);
            }
            offset += 1;
        }
        Ok(false)
    }

    /// Deletes the files below offset `min`, the first message at or after `start`, and returns
    /// their number. The file of the last deleted message is kept: it shows the next open that no
    /// file is missing, even if the offset table is older.
    pub(super) fn remove_before(&self, min: u64, start: Position) -> Result<usize> {
        let snapshot = self.snapshot();
        let mut count = 0;
        for pair in snapshot.segments().windows(2) {
            let offset = pair[1].base().get() / INDEX_ENTRY_BYTES;
            if offset >= min || !self.is_deleted_at(offset, start)? {
                break;
            }
            // One at a time, or a power failure could leave a hole between two files.
            pair[0].remove_durably()?;
            // Only now, so that a removal that failed is repeated before the next one.
            self.state.write().segments.remove_before(pair[1].base());
            count += 1;
        }
        Ok(count)
    }
}

/// Returns the entries before the first filler or unwritten one. Another process may still replace
/// the others.
fn final_entries(bytes: &[u8]) -> &[u8] {
    let mut len = 0;
    for chunk in bytes.chunks(INDEX_ENTRY_BYTES as usize) {
        match IndexEntry::decode(chunk) {
            Some(entry) if !entry.is_filler() => len += chunk.len(),
            _ => break,
        }
    }
    &bytes[..len]
}

/// Number of fillers per write.
const FILLER_BATCH: usize = 512;

/// Overwrites a range of a file with `filler`, in batches because the range may be long.
fn write_fillers(file: &dyn File, range: Range<u64>, filler: IndexEntry) -> Result<()> {
    let batch = filler.encode().repeat(FILLER_BATCH);
    for at in range.clone().step_by(batch.len()) {
        let len = (range.end - at).min(batch.len() as u64);
        file.write_at(at, &batch[..len as usize])?;
    }
    Ok(())
}

fn parse_file_base(entry: &Entry) -> Option<Position> {
    if entry.kind == EntryKind::File { parse_segment_name(&entry.name) } else { None }
}

/// Checks that all files have the same length and that none between two others is missing.
fn check_contiguous(dir: &Path, found: &[(Position, u64)], file_len: u64) -> Result<()> {
    for &(base, len) in found {
        if len != file_len {
            let error = corrupt_file(dir, base, "unexpected queue file length");
            return Err(error.with_offset(len).with_limit(file_len));
        }
        if base.get() % file_len != 0 {
            let text = "the name of the queue file is not a multiple of its length";
            return Err(corrupt_file(dir, base, text));
        }
    }
    for pair in found.windows(2) {
        if pair[0].0 + file_len != pair[1].0 {
            return Err(corrupt_file(dir, pair[1].0, "the queue file before this one is missing"));
        }
    }
    Ok(())
}

fn corrupt_file(dir: &Path, base: Position, text: &str) -> Error {
    Error::new(ErrorKind::Corrupt, text).at(&dir.join(segment_name(base)))
}
