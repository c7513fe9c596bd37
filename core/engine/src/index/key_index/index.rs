//! The key index of a store: its files, and how much of the log they cover.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

use crate::base::offsets::Position;
use crate::base::sync::{Mutex, RwLock};
use crate::disk::{
    Access, Disk, EntryKind, check_access, is_inaccessible, is_out_of_resources, list_if_exists,
};
use crate::error::{Error, ErrorKind, Result};
use crate::files::moved_keys_dir;
use crate::index::key_index::active::{Active, ENTRY_CHUNK_BYTES};
use crate::index::key_index::chain::KeyChain;
use crate::index::key_index::file::{END, ENTRY_BYTES, IndexFile, KeyIndexStorage, Shape, Summary};
use crate::index::key_index::hash::{KeyKind, hash_record};
use crate::index::key_index::name::parse_index_name;
use crate::record::MessageView;

/// Bytes of log between two flushes of the index. New entries modify pages all over the slots, so
/// each flush writes all of them. Reading this much of the log after a crash takes about a tenth of
/// a second.
const SYNC_BYTES: u64 = 256 << 20;

/// The durable index files, which contain the keys of all records below a position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalogue {
    /// Records below this position are in the files.
    pub position: Position,
    /// The shape of the files.
    pub shape: Shape,
    /// Store time of the last entry in the last full file, in milliseconds; 0 if no file is full.
    pub full_ms: i64,
    /// The files, oldest first.
    pub files: Vec<Summary>,
    /// The ids of the segment directories to which files have moved, by the numbers of the files.
    /// It has an envelope of its own.
    #[serde(skip)]
    pub moved: BTreeMap<u64, u64>,
}

/// The key index of a store. Any thread may look up keys. One thread at a time adds them.
#[derive(Debug)]
pub struct KeyIndex {
    /// Its shape is that of the opening: see [`KeyIndex::shape`].
    pub(super) storage: KeyIndexStorage,
    /// The numbers of slots and of entries. They only change while there are no files.
    shape: AtomicU64,
    files: RwLock<Arc<Vec<Arc<IndexFile>>>>,
    /// Locked while entries are added.
    pub(super) active: Mutex<Option<Active>>,
    indexed: AtomicU64,
    full_ms: AtomicI64,
    /// spanlog wrote the files, which contain the keys of all records below `indexed`. Otherwise
    /// each file contains those of the records between its first and its last entry.
    is_native: bool,
    /// The directory may contain index files that are not in the list.
    has_stray_files: AtomicBool,
    /// So may a segment directory.
    pub(crate) has_stray_moved_files: AtomicBool,
    /// A file has become full since cleaning has last looked, and another disk could take it.
    pub(crate) has_new_full_file: AtomicBool,
    /// The files are corrupt, and lookups read the log instead.
    is_corrupt: AtomicBool,
    /// The position of the catalogue that was last written.
    synced: AtomicU64,
    /// A flush failed or the index is incomplete, so no more catalogues are written.
    failed: AtomicBool,
    /// Records are being restored that the index lacks, so no catalogue is written for now.
    is_stale: AtomicBool,
    /// The start and the end of [`KeyIndex::skipped`].
    skipped: [AtomicU64; 2],
}

/// Where to look for records with a key.
#[derive(Debug)]
pub(crate) enum Source {
    /// The records in a range of the log.
    Log(Range<Position>),
    /// An index file.
    File(Arc<IndexFile>),
}

impl KeyIndex {
    /// Returns an index without files. Lookups read the log instead.
    #[must_use]
    pub(crate) fn none(storage: KeyIndexStorage) -> Self {
        Self::with(storage, Vec::new(), Position::new(u64::MAX), false)
    }

    /// Opens the index that the catalogue describes. The writer adds the keys of later records.
    /// `is_clean` is true if no program was interrupted while the store was open.
    ///
    /// Without a valid catalogue, a writable store rebuilds the index from `start` on. A read-only
    /// store then uses the files only if RocketMQ wrote them (`is_native` is false).
    pub(crate) fn open(
        mut storage: KeyIndexStorage,
        catalogue: Option<&Catalogue>,
        is_clean: bool,
        start: Position,
        is_native: bool,
    ) -> Result<Self> {
        if let Some(catalogue) = catalogue {
            storage.shape = catalogue.shape;
            let files = match listed_files(&storage, catalogue, is_clean, start) {
                Ok(files) => files,
                Err(error) => {
                    log::warn!("cannot open the key index: {error}");
                    if !is_inaccessible(&error) {
                        return Err(error);
                    }
                    None
                }
            };
            if let Some(files) = files {
                let index = Self::with(storage, files, catalogue.position, true);
                index.synced.store(catalogue.position.get(), Ordering::Relaxed);
                index.set_full_ms(catalogue.full_ms);
                return Ok(index);
            }
        }
        match storage.access {
            Access::Write => Ok(Self::with(storage, Vec::new(), start, true)),
            Access::Read if is_native => Ok(Self::none(storage)),
            Access::Read => {
                let files = foreign_files(&storage)?;
                Ok(Self::with(storage, files, Position::new(u64::MAX), false))
            }
        }
    }

    fn with(
        storage: KeyIndexStorage,
        files: Vec<Arc<IndexFile>>,
        indexed: Position,
        is_native: bool,
    ) -> Self {
        Self {
            shape: AtomicU64::new(pack(storage.shape)),
            storage,
            files: RwLock::new(Arc::new(files)),
            active: Mutex::default(),
            indexed: AtomicU64::new(indexed.get()),
            full_ms: AtomicI64::new(0),
            is_native,
            has_stray_files: AtomicBool::new(true),
            has_stray_moved_files: AtomicBool::new(true),
            has_new_full_file: AtomicBool::new(false),
            is_corrupt: AtomicBool::new(false),
            synced: AtomicU64::new(0),
            failed: AtomicBool::new(false),
            is_stale: AtomicBool::new(false),
            skipped: Default::default(),
        }
    }

    /// Returns the files, oldest first.
    pub(crate) fn files(&self) -> Arc<Vec<Arc<IndexFile>>> {
        Arc::clone(&self.files.read())
    }

    pub(super) fn push(&self, file: Arc<IndexFile>) {
        let mut files = self.files.write();
        assert!(files.last().is_none_or(|last| last.number < file.number), "files are in order");
        *files = Arc::new(files.iter().cloned().chain([file]).collect());
        let has_full_file = files.len() > 1;
        drop(files);
        if let Some(directories) = &self.storage.directories
            && has_full_file
            && directories.drives().has_separate_disk()
        {
            self.has_new_full_file.store(true, Ordering::Release);
            directories.shortage().request_round();
        }
    }

    /// Returns the full file that `summary` describes, in a segment directory or in the root.
    pub(crate) fn file_in(&self, summary: Summary, directory: Option<u64>) -> Option<IndexFile> {
        let storage = KeyIndexStorage { shape: self.shape(), ..self.storage.clone() };
        IndexFile::full(&storage, summary, directory)
    }

    /// Returns true if `file` was neither deleted nor replaced.
    pub(crate) fn has_file(&self, file: &Arc<IndexFile>) -> bool {
        self.files().iter().any(|listed| Arc::ptr_eq(listed, file))
    }

    /// Has lookups use `new`, which is a copy of `old`.
    pub(crate) fn replace(&self, old: &Arc<IndexFile>, new: IndexFile) {
        let mut files = self.files.write();
        if let Some(at) = files.iter().position(|file| Arc::ptr_eq(file, old)) {
            Arc::make_mut(&mut files)[at] = Arc::new(new);
        }
    }

    /// In a read-only store: replaces `file` if the writer's `catalogue` has it in another place.
    pub(crate) fn follow_move(&self, file: &Arc<IndexFile>, catalogue: &Catalogue) {
        let known = file.summary();
        let directory = catalogue.moved.get(&known.number).copied();
        let is_same = |one: &&Summary| (one.number, one.begin) == (known.number, known.begin);
        if directory != file.directory()
            && catalogue.shape == file.shape
            && let Some(&summary) = catalogue.files.iter().find(is_same)
            && let Some(copy) = self.file_in(summary, directory)
        {
            self.replace(file, copy);
        }
    }

    /// Like [`KeyIndex::remove_stray_files`], for another thread than the one that adds keys.
    pub(crate) fn remove_stray_files_now(&self) -> Result<()> {
        let _adding = self.active.lock();
        self.has_stray_files.store(true, Ordering::Relaxed);
        self.remove_stray_files()
    }

    /// Sets the store time of the last entry in the last full file.
    pub(super) fn set_full_ms(&self, end_ms: i64) {
        self.full_ms.store(end_ms, Ordering::Relaxed);
    }

    /// Deletes index files that are not in the list, before the first new one is created.
    pub(crate) fn remove_stray_files(&self) -> Result<()> {
        if !self.has_stray_files.load(Ordering::Relaxed) {
            return Ok(());
        }
        let KeyIndexStorage { disk, dir, .. } = &self.storage;
        let listed = self.files();
        for (number, _) in index_files(disk.as_ref(), dir)? {
            if listed.iter().all(|file| file.number != number || file.directory().is_some()) {
                disk.remove(&self.storage.location(number).path)?;
            }
        }
        self.has_stray_files.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Returns true if the index continues from `catalogue` and is not being rebuilt.
    #[must_use]
    pub(crate) fn continues_from(&self, catalogue: &Catalogue) -> bool {
        self.synced.load(Ordering::Relaxed) == catalogue.position.get()
    }

    /// Returns the shape of the files.
    #[must_use]
    pub fn shape(&self) -> Shape {
        let packed = self.shape.load(Ordering::Acquire);
        Shape { slots: (packed >> 32) as u32, entries: packed as u32 }
    }

    /// Returns the space that the sparse files take at most, in bytes.
    pub(crate) fn file_bytes(&self) -> u64 {
        let mut bytes = 0;
        for file in self.files().iter() {
            let written = file.shape.entry_at(file.count.load(Ordering::Relaxed));
            bytes += (written + ENTRY_CHUNK_BYTES).min(file.shape.file_len());
        }
        bytes
    }

    /// Returns the space of the files in the root that are deleted with the log before `start`, in
    /// bytes.
    pub(crate) fn file_bytes_before(&self, start: Position) -> u64 {
        let files = self.files();
        let mut bytes = self.full_file_bytes();
        for file in files.iter().rev().skip(1).take_while(|file| file.end() >= start) {
            if file.directory().is_none() {
                bytes = bytes.saturating_sub(file.shape.file_len());
            }
        }
        bytes
    }

    /// Returns the space of all files in the root but the last one, in bytes. It lists them,
    /// because a read-only store does not know the files of a running writer.
    pub(crate) fn full_file_bytes(&self) -> u64 {
        let KeyIndexStorage { disk, dir, .. } = &self.storage;
        let mut files = index_files(disk.as_ref(), dir).unwrap_or_default();
        files.pop();
        files.iter().map(|&(_, len)| len).fold(0, u64::saturating_add)
    }

    /// Returns the space of the known entries in the last file, in bytes.
    pub(crate) fn last_entry_bytes(&self) -> u64 {
        let files = self.files();
        let Some(last) = files.last() else { return 0 };
        ENTRY_BYTES * u64::from(last.count.load(Ordering::Relaxed))
    }

    /// Returns true if keys are added to the index.
    #[must_use]
    pub(crate) fn is_writable(&self) -> bool {
        self.is_native && self.storage.access == Access::Write
    }

    /// Returns true if spanlog wrote the entries. An entry that does not match its record is then
    /// corrupt.
    #[must_use]
    pub(crate) fn is_native(&self) -> bool {
        self.is_native
    }

    /// Returns the position below which all records are in the index.
    #[must_use]
    pub fn indexed(&self) -> Position {
        Position::new(self.indexed.load(Ordering::Acquire))
    }

    /// Returns how many bytes of `range` the index step still has to add.
    pub(crate) fn lag(&self, range: Range<Position>) -> u64 {
        if self.is_writable() { range.end.since(self.indexed().max(range.start)) } else { 0 }
    }

    pub(super) fn advance(&self, to: Position) {
        self.indexed.fetch_max(to.get(), Ordering::AcqRel);
    }

    /// Returns where to look for the records of `range` that have a key, newest first. A record may
    /// be in two of the sources.
    ///
    /// RocketMQ before 5.4 writes no entries for tags, so tags are not looked up in its files.
    #[must_use]
    pub(crate) fn sources(&self, range: Range<Position>, kind: KeyKind) -> Vec<Source> {
        // Load `indexed` before the list: the records below it are in files that are already
        // listed.
        let indexed = self.indexed().max(range.start);
        let files = self.files();
        let start = range.start;
        let live = files.iter().rev().filter(|file| file.end() >= start);
        if self.is_corrupt.load(Ordering::Acquire) || !self.is_native && kind == KeyKind::Tag {
            return vec![Source::Log(range)];
        }
        if !self.is_native {
            return foreign_sources(live, range);
        }
        let mut sources = Vec::new();
        if indexed < range.end {
            sources.push(Source::Log(indexed..range.end));
        }
        sources.extend(live.cloned().map(Source::File));
        sources
    }

    /// Deletes the files wholly below `start`, the start of the log, except the last file. Returns
    /// their number.
    pub(crate) fn remove_before(&self, start: Position) -> Result<usize> {
        if self.storage.access == Access::Read {
            return Ok(0);
        }
        if !self.is_native {
            // The index is switched off, and its old files must not stop retention.
            return Ok(remove_unused_before(&self.storage, start).unwrap_or_else(|error| {
                log::debug!("cannot delete old files of the key index: {error}");
                0
            }));
        }
        let removed: Vec<_> = {
            let mut files = self.files.write();
            let older = files.iter().take(files.len().saturating_sub(1));
            let count = older.take_while(|file| file.end() < start).count();
            let (removed, kept) = files.split_at(count);
            let removed = removed.to_vec();
            let kept = kept.to_vec();
            *files = Arc::new(kept);
            removed
        };
        if removed.iter().any(|file| file.directory().is_some()) {
            self.has_stray_moved_files.store(true, Ordering::Release);
        }
        for file in removed.iter().filter(|file| file.directory().is_none()) {
            file.segment.remove()?;
        }
        Ok(removed.len())
    }

    /// Returns the catalogue that may be written after [`KeyIndex::sync`]. Returns `None` if
    /// nothing was added, or so little that it can wait; with `at_once`, it does not wait.
    #[must_use]
    pub(crate) fn begin_sync(&self, at_once: bool) -> Option<Catalogue> {
        let indexed = self.indexed();
        let synced = self.synced.load(Ordering::Relaxed);
        let can_wait = !at_once && indexed.get().saturating_sub(synced) < SYNC_BYTES;
        if !self.is_writable()
            || can_wait
            || indexed.get() == synced
            || self.failed.load(Ordering::Acquire)
            || !self.skipped().is_empty()
            || self.is_stale.load(Ordering::Acquire)
        {
            return None;
        }
        let _adding = self.active.lock();
        let position = self.indexed();
        let mut files = Vec::new();
        let mut moved = BTreeMap::new();
        for file in self.files().iter() {
            files.push(file.summary());
            moved.extend(file.directory().map(|id| (file.number, id)));
        }
        let full_ms = self.full_ms.load(Ordering::Relaxed);
        Some(Catalogue { position, shape: self.shape(), full_ms, files, moved })
    }

    /// Makes all entries durable. A catalogue from [`KeyIndex::begin_sync`] may be written
    /// afterwards.
    ///
    /// After a failed flush, no more catalogues are written. When the store is reopened, the index
    /// continues from the last one.
    pub(crate) fn sync(&self) -> Result<()> {
        for file in self.files().iter().filter(|file| file.is_dirty.load(Ordering::Relaxed)) {
            // These two steps can be retried, but a failed flush cannot.
            match file.segment.sync_name().and_then(|()| file.segment.file()) {
                // Retention has deleted the file in the meantime.
                Err(error) if error.kind() == ErrorKind::Gone => continue,
                ready => drop(ready?),
            }
            {
                let _adding = self.active.lock();
                file.is_dirty.store(false, Ordering::Relaxed);
            }
            if let Err(error) = file.write_slots() {
                file.is_dirty.store(true, Ordering::Relaxed);
                return Err(error);
            }
            let synced = file.segment.sync();
            file.segment.close_file();
            if synced.is_err() {
                self.failed.store(true, Ordering::Release);
                return synced;
            }
        }
        Ok(())
    }

    /// Discards all files. The index is rebuilt from `start` on, in files of `shape`; in a
    /// read-only store it is not used any more. Requires: the catalogue on disk was deleted.
    pub(crate) fn rebuild_from(&self, start: Position, shape: Shape) {
        if !self.is_writable() {
            self.is_corrupt.store(true, Ordering::Release);
            return;
        }
        let mut active = self.active.lock();
        *active = None;
        self.indexed.store(start.get(), Ordering::Release);
        *self.files.write() = Arc::default();
        self.has_stray_files.store(true, Ordering::Relaxed);
        self.has_stray_moved_files.store(true, Ordering::Release);
        self.set_full_ms(0);
        self.skipped[1].store(0, Ordering::Release);
        self.synced.store(0, Ordering::Relaxed);
        self.shape.store(pack(shape), Ordering::Release);
        // They no longer count in the capacity, and the log may have no record for a new one.
        if let Err(error) = self.remove_stray_files() {
            log::debug!("cannot delete the old files of the key index yet: {error}");
        }
    }

    /// Closes the file that entries are added to. Requires: no more entries are added.
    pub(crate) fn close_files(&self) {
        if let Some(active) = self.active.lock().take() {
            *active.file.slots.lock() = None;
        }
    }

    /// Stops writing catalogues because the index is incomplete. When the store is reopened, the
    /// index continues from the last catalogue.
    pub(crate) fn mark_incomplete(&self) {
        self.failed.store(true, Ordering::Release);
    }

    /// Records that the keys of `range` are not added because it is offline. The log begins at
    /// `start`. Requires: the index lock is held.
    pub(crate) fn skip(&self, range: Range<Position>, start: Position) {
        let before = self.skipped();
        let first = if before.end <= start { range.start } else { range.start.min(before.start) };
        self.skipped[0].store(first.get(), Ordering::Release);
        self.skipped[1].fetch_max(range.end.get(), Ordering::Release);
    }

    /// Returns a range with all records that were skipped. Lookups have to read the log there, and
    /// no catalogue is written, so that the next opening adds them.
    pub(crate) fn skipped(&self) -> Range<Position> {
        let end = self.skipped[1].load(Ordering::Acquire);
        Position::new(self.skipped[0].load(Ordering::Acquire).min(end))..Position::new(end)
    }

    /// Sets whether the index lacks records that are being restored. No catalogue is written then.
    pub(crate) fn set_stale(&self, is_stale: bool) {
        self.is_stale.store(is_stale, Ordering::Release);
    }

    /// Returns true if the index should have the keys of the record at `position`.
    pub(crate) fn covers(&self, position: Position) -> bool {
        self.is_writable()
            && position < self.indexed()
            && !self.skipped().contains(&position)
            && !self.is_stale.load(Ordering::Acquire)
            && !self.file_at(position).is_some_and(|file| file.is_offline())
    }

    /// Returns the first file that may have entries for the record at `position`.
    fn file_at(&self, position: Position) -> Option<Arc<IndexFile>> {
        let files = self.files();
        // The last file may have no entries yet.
        let full = &files[..files.len().saturating_sub(1)];
        let file = files.get(full.partition_point(|file| file.end() < position))?;
        if position <= file.end() { Some(Arc::clone(file)) } else { None }
    }

    /// Returns true if the index has an entry with this hash for the record at `position`, or may
    /// have one on a disk that fails.
    pub(crate) fn contains(&self, hash: u32, position: Position) -> Result<bool> {
        for file in self.files().iter() {
            let Summary { begin, end, .. } = file.summary();
            if !(begin..=end).contains(&position) {
                continue;
            }
            match contains(file, hash, position) {
                Ok(false) => {}
                Err(error) if is_of_failing_disk(file, &error) => return Ok(true),
                Err(_) if self.copy_of(file).is_some() => return self.contains(hash, position),
                Err(error) if matches!(error.kind(), ErrorKind::Gone | ErrorKind::Offline) => {}
                outcome => return outcome,
            }
        }
        Ok(false)
    }

    /// Returns the copy that has replaced `file`, if there is one.
    pub(crate) fn copy_of(&self, file: &Arc<IndexFile>) -> Option<Arc<IndexFile>> {
        let files = self.files();
        let listed = files.iter().find(|listed| listed.number == file.number)?;
        let is_copy = listed.directory() != file.directory()
            && listed.summary().begin == file.summary().begin;
        if is_copy { Some(Arc::clone(listed)) } else { None }
    }

    /// Returns whether the first entry for the position of a record is one of its own, if there is
    /// any. That is usually the entry of its unique id.
    pub(crate) fn describes(&self, view: &MessageView<'_>) -> Result<Option<bool>> {
        let Some(hash) = self.hash_at(view.position())? else { return Ok(None) };
        let mut hashes = Vec::new();
        hash_record(view, &mut hashes);
        Ok(Some(hashes.contains(&hash)))
    }

    /// Returns the hash of the first entry for the record at `position`, if there is one.
    pub(crate) fn hash_at(&self, position: Position) -> Result<Option<u32>> {
        let Some(file) = self.file_at(position) else { return Ok(None) };
        let searched = Arc::clone(&file);
        match file.call_to_read(move || hash_at(&searched, position)) {
            Err(error) if is_of_failing_disk(&file, &error) => Ok(None),
            Err(_) if self.copy_of(&file).is_some() => self.hash_at(position),
            outcome => outcome,
        }
    }

    /// Records that `catalogue` was written.
    pub(crate) fn set_synced(&self, catalogue: &Catalogue) {
        debug_assert!(catalogue.position <= self.indexed(), "a catalogue covers only added keys");
        self.synced.store(catalogue.position.get(), Ordering::Relaxed);
    }
}

fn contains(file: &Arc<IndexFile>, hash: u32, position: Position) -> Result<bool> {
    let mut chain = KeyChain::of(file, hash)?;
    while let Some(found) = chain.next()?
        && found >= position
    {
        if found == position {
            return Ok(true);
        }
    }
    Ok(false)
}

fn hash_at(file: &IndexFile, position: Position) -> Result<Option<u32>> {
    let map = file.map()?;
    let mut numbers = 1..file.summary().count;
    let mut hash = None;
    while !numbers.is_empty() {
        let entry = file.entry(&map, numbers.start.midpoint(numbers.end))?;
        if entry.position < position.get() {
            numbers.start = entry.number + 1;
        } else {
            numbers.end = entry.number;
            hash = (entry.position == position.get()).then_some(entry.hash);
        }
    }
    Ok(hash)
}

/// Returns true if `file` has moved to a disk that has caused the `error`.
fn is_of_failing_disk(file: &IndexFile, error: &Error) -> bool {
    !is_out_of_resources(error) && !file.is_at_fault(error)
}

fn pack(shape: Shape) -> u64 {
    u64::from(shape.slots) << 32 | u64::from(shape.entries)
}

/// Returns RocketMQ's files and the ranges of the log that they do not cover.
fn foreign_sources<'a>(
    files: impl Iterator<Item = &'a Arc<IndexFile>>,
    range: Range<Position>,
) -> Vec<Source> {
    let mut sources = Vec::new();
    let mut end = range.end;
    for file in files {
        let Summary { begin, end: last, .. } = file.summary();
        sources.push(Source::Log(last.max(range.start)..end));
        sources.push(Source::File(Arc::clone(file)));
        end = begin.min(end);
    }
    sources.push(Source::Log(range.start..end));
    sources.retain(|source| !matches!(source, Source::Log(range) if range.start >= range.end));
    sources
}

/// Returns the files in the catalogue, or `None` if a required one is missing.
fn listed_files(
    storage: &KeyIndexStorage,
    catalogue: &Catalogue,
    is_clean: bool,
    start: Position,
) -> Result<Option<Vec<Arc<IndexFile>>>> {
    let mut files = Vec::new();
    let last = catalogue.files.last().map(|file| file.number);
    let missing = missing_moved_files(storage, catalogue);
    for &summary in &catalogue.files {
        let directory = catalogue.moved.get(&summary.number).copied();
        let is_whole = if directory.is_some() {
            !missing.contains(&summary.number)
        } else {
            let stat = storage.disk.stat(&storage.location(summary.number).path)?;
            stat.is_some_and(|stat| stat.len == storage.shape.file_len())
        };
        if !is_whole && summary.end < start && Some(summary.number) != last {
            // The file was deleted with its part of the log after the catalogue was written.
            continue;
        }
        if !is_whole {
            log::warn!(
                "rebuilding the key index: file {} is missing or has an unexpected length",
                summary.number
            );
            return Ok(None);
        }
        if directory.is_some() {
            let Some(file) = IndexFile::full(storage, summary, directory) else { return Ok(None) };
            files.push(Arc::new(file));
            continue;
        }
        // Entries are added only to the last file.
        let is_full = Some(summary.number) != last;
        let access = if is_full { Access::Read } else { storage.access };
        check_access(storage.disk.as_ref(), &storage.location(summary.number).path, access)?;
        let file = IndexFile::existing(storage, summary, is_full);
        if !is_full && is_clean {
            let header = |one: &Summary| (one.count, one.begin, one.end);
            let stored = file.read_summary()?.filter(|stored| header(stored) == header(&summary));
            file.linked.store(stored.is_some(), Ordering::Relaxed);
        }
        files.push(Arc::new(file));
    }
    Ok(Some(files))
}

/// Returns the numbers of the moved files that are known to be missing or to have another length.
/// Those on a disk that fails may return.
#[must_use]
pub fn missing_moved_files(storage: &KeyIndexStorage, catalogue: &Catalogue) -> BTreeSet<u64> {
    let mut missing: BTreeSet<_> = catalogue.moved.keys().copied().collect();
    let Some(directories) = &storage.directories else { return missing };
    for id in catalogue.moved.values().copied().collect::<BTreeSet<_>>() {
        let Some(drive) = directories.drives().drive(id) else { continue };
        let listed = Arc::clone(&drive);
        let found =
            drive.call_to_read(move || index_files(listed.as_ref(), &moved_keys_dir(&listed.path)));
        missing.retain(|&number| {
            let whole = (number, catalogue.shape.file_len());
            let is_lacking = found.as_ref().is_ok_and(|found| found.binary_search(&whole).is_err());
            catalogue.moved[&number] != id || is_lacking
        });
    }
    missing
}

/// Like [`KeyIndex::remove_before`], for files of which only the headers are known.
fn remove_unused_before(storage: &KeyIndexStorage, start: Position) -> Result<usize> {
    let mut files = index_files(storage.disk.as_ref(), &storage.dir)?;
    files.pop();
    for (count, &(number, _)) in files.iter().enumerate() {
        let path = storage.location(number).path;
        let mut end = [0; 8];
        storage.disk.open(&path, Access::Read)?.read_at(END, &mut end)?;
        if u64::from_be_bytes(end) >= start.get() {
            return Ok(count);
        }
        storage.disk.remove(&path)?;
    }
    Ok(files.len())
}

/// Returns the valid files that RocketMQ has written.
fn foreign_files(storage: &KeyIndexStorage) -> Result<Vec<Arc<IndexFile>>> {
    let mut files: Vec<Arc<IndexFile>> = Vec::new();
    let found = index_files(storage.disk.as_ref(), &storage.dir)?.into_iter();
    for (number, _) in found.filter(|&(_, len)| len == storage.shape.file_len()) {
        let file = IndexFile::existing(storage, Summary::empty(number), true);
        let Some(stored) = file.read_summary()?.filter(|stored| stored.count > 1) else { continue };
        // Lookups search the files from newest to oldest, so they must be in log order.
        if files.last().is_none_or(|before| before.end() <= stored.begin) {
            files.push(Arc::new(IndexFile::existing(storage, stored, true)));
        }
    }
    Ok(files)
}

/// Returns the numbers and lengths of the index files in `dir`, oldest first. A directory that
/// does not exist or is inaccessible has none.
pub fn index_files(disk: &dyn Disk, dir: &Path) -> Result<Vec<(u64, u64)>> {
    let entries = match list_if_exists(disk, dir) {
        Err(error) if is_inaccessible(&error) => return Ok(Vec::new()),
        entries => entries?,
    };
    let files = entries.into_iter().filter(|entry| entry.kind == EntryKind::File);
    let numbered = files.filter_map(|file| Some((parse_index_name(&file.name)?, file.len)));
    let mut found: Vec<_> = numbered.collect();
    found.sort_unstable();
    Ok(found)
}
