//! An index file: a header, slots and entries, all made of 32-bit words (`FORMAT.md`, section 5).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::directory::{Directories, Drive};
use crate::disk::{Access, Disk, File, Map, is_device_error, is_pooled};
use crate::error::{Error, ErrorKind, Result};
use crate::files::moved_keys_dir;
use crate::files::segment::{Budget, Segment, SegmentLocation};
use crate::index::key_index::name::index_name;
use crate::index::key_index::slot_cache::SlotCache;

/// Length of the header of an index file in bytes.
pub const INDEX_HEADER_BYTES: u64 = 40;
pub(super) const SLOT_BYTES: u64 = 4;
pub(super) const ENTRY_BYTES: u64 = 20;

/// Offsets of the header fields.
pub(super) const BEGIN_MS: u64 = 0;
pub(super) const END_MS: u64 = 8;
pub(super) const BEGIN: u64 = 16;
pub(super) const END: u64 = 24;
pub(super) const USED: u64 = 32;
pub(super) const COUNT: u64 = 36;

/// No segment directory has this id.
const NO_DIRECTORY: u64 = u64::MAX;

/// Offset of the hash in an entry.
pub(super) const HASH: u64 = 0;

/// The number of slots and entries in every index file of a store (RocketMQ's `maxHashSlotNum` and
/// `maxIndexNum`). Entry 0 is never used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shape {
    /// Number of slots, at least 1.
    pub slots: u32,
    /// Number of entries, at least 2.
    pub entries: u32,
}

impl Shape {
    /// RocketMQ's defaults, for segments of 1 GiB.
    pub(crate) const DEFAULT: Self = Self { slots: 5_000_000, entries: 20_000_000 };

    /// Returns the default shape scaled to segments of this length.
    #[must_use]
    pub(crate) fn for_segments(segment_len: u64) -> Self {
        let scaled = |whole: u32| {
            let scaled = (u64::from(whole) * segment_len) >> 30;
            u32::try_from(scaled.max(16)).expect("a segment is shorter than 2 GiB")
        };
        Self { slots: scaled(Self::DEFAULT.slots), entries: scaled(Self::DEFAULT.entries) }
    }

    /// Returns the shape that should replace this one in a log that fills `limit` bytes of segments
    /// of `len` bytes. The last file is never deleted, so it has to be small next to the capacity.
    #[must_use]
    pub(crate) fn fitted_to(self, limit: u64, len: u64) -> Self {
        let is_too_long = limit < len && self.file_len() > limit;
        let mut lower_limits = (0..limit.ilog2()).map(|exponent| 1 << exponent);
        let was_shortened = lower_limits.any(|lower| self == Self::for_segments(lower));
        if is_too_long || was_shortened { Self::for_segments(limit) } else { self }
    }

    /// Returns the shape of a file with this length and the usual four entries per slot.
    #[must_use]
    pub fn of_len(len: u64) -> Option<Self> {
        let len = Some(len).filter(|&len| len <= i32::MAX.unsigned_abs().into())?;
        let slots = len.checked_sub(INDEX_HEADER_BYTES)? / (SLOT_BYTES + 4 * ENTRY_BYTES);
        let slots = u32::try_from(slots).ok().filter(|&slots| slots > 0)?;
        let shape = Self { slots, entries: slots.checked_mul(4)? };
        if shape.file_len() == len { Some(shape) } else { None }
    }

    /// Returns the shape of the complete entries in a file with this length and `slots` slots.
    #[must_use]
    pub fn with_slots(slots: u32, len: u64) -> Option<Self> {
        let entries = len.checked_sub(Self { slots, entries: 0 }.file_len())? / ENTRY_BYTES;
        Some(Self { slots, entries: entries.try_into().ok()? })
    }

    /// Returns the length of a file in bytes.
    #[must_use]
    pub fn file_len(self) -> u64 {
        self.entry_at(self.entries)
    }

    /// Returns how many bytes the disk may receive after many entries were added: all slots, and
    /// the large pages around the entries. It is 0 for a file of a few blocks.
    #[must_use]
    pub(crate) fn dirty_bytes(self) -> u64 {
        let dirty = self.file_len().min(self.slot_at(self.slots) + (4 << 20));
        if dirty <= 64 << 10 { 0 } else { dirty }
    }

    #[inline]
    pub(super) fn slot_of(self, hash: u32) -> u32 {
        hash % self.slots
    }

    #[inline]
    pub(super) fn slot_at(self, slot: u32) -> u64 {
        INDEX_HEADER_BYTES + SLOT_BYTES * u64::from(slot)
    }

    /// Returns the offset of an entry in bytes.
    #[must_use]
    #[inline]
    pub fn entry_at(self, number: u32) -> u64 {
        self.slot_at(self.slots) + ENTRY_BYTES * u64::from(number)
    }

    /// Reads an entry. Requires: the file has room for an entry with this number.
    pub fn read_entry(self, map: &Map, number: u32) -> Result<KeyEntry> {
        self.entry_from(Words::Mapped(map), number)
    }

    pub(super) fn entry_from(self, words: Words<'_>, number: u32) -> Result<KeyEntry> {
        assert!(number < self.entries, "index entry number out of range: {number}");
        let [hash, high, low, seconds, previous] = words.load(self.entry_at(number))?;
        let position = u64::from(high) << 32 | u64::from(low);
        Ok(KeyEntry { number, hash, position, seconds, previous })
    }
}

/// Where the words of an index file are read.
#[derive(Clone, Copy, Debug)]
pub(super) enum Words<'a> {
    Mapped(&'a Map),
    Unmapped(&'a dyn File),
}

impl Words<'_> {
    /// Returns consecutive words from byte `at` on.
    pub(super) fn load<const N: usize>(self, at: u64) -> Result<[u32; N]> {
        let mut words = [0; N];
        match self {
            Self::Mapped(map) => {
                map.make_resident(at..at + 4 * N as u64)?;
                for (word, at) in words.iter_mut().zip((at..).step_by(4)) {
                    *word = map.load_word(at)?;
                }
            }
            Self::Unmapped(file) => {
                let mut bytes = [[0; 4]; N];
                file.read_at(at, bytes.as_flattened_mut())?;
                words = bytes.map(u32::from_be_bytes);
            }
        }
        Ok(words)
    }
}

/// The header of an index file, as it is stored.
#[derive(Clone, Copy, Debug)]
pub struct IndexHeader {
    /// Store time of the first record with an entry, in milliseconds.
    pub begin_ms: i64,
    /// Store time of the last record with an entry, in milliseconds.
    pub end_ms: i64,
    /// Position of the first record with an entry.
    pub begin: u64,
    /// Position of the last record with an entry.
    pub end: u64,
    /// Number of the next entry.
    pub count: u32,
}

impl IndexHeader {
    /// Reads the header. Requires: the file is not shorter than a header.
    pub fn read(map: &Map) -> Result<Self> {
        map.make_resident(0..INDEX_HEADER_BYTES)?;
        Ok(Self {
            count: map.load_word(COUNT)?,
            begin_ms: map.load_u64(BEGIN_MS)?.cast_signed(),
            end_ms: map.load_u64(END_MS)?.cast_signed(),
            begin: map.load_u64(BEGIN)?,
            end: map.load_u64(END)?,
        })
    }
}

/// Index file metadata that is kept in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The file's name as a number, by which files are ordered.
    pub number: u64,
    /// Entries below this number are complete; 1 if there are none.
    pub count: u32,
    /// Position of the first record with an entry.
    pub begin: Position,
    /// Position of the last record with an entry.
    pub end: Position,
    /// No record with an entry has an earlier store time, in milliseconds. The times in the file
    /// are no such limits if the clock was set back, and have no checksum.
    pub low_ms: i64,
    /// No such record has a later one.
    pub high_ms: i64,
}

impl Summary {
    /// Returns the metadata of a file without entries.
    #[must_use]
    pub fn empty(number: u64) -> Self {
        Self {
            number,
            count: 1,
            begin: Position::ZERO,
            end: Position::ZERO,
            low_ms: i64::MAX,
            high_ms: i64::MIN,
        }
    }
}

/// An entry of an index file: a record that has a key with this hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyEntry {
    /// The entry's number in its file.
    pub number: u32,
    /// The hash of the key.
    pub hash: u32,
    /// Position of the record in the log.
    pub position: u64,
    /// Store time of the record, in seconds after the first record in the file.
    pub seconds: u32,
    /// Number of the previous entry in the same slot, or 0.
    pub previous: u32,
}

/// An index file. Any number of threads may read while one writes.
#[derive(Debug)]
pub struct IndexFile {
    pub(crate) segment: Arc<Segment>,
    /// The segment directory to which the file has moved, unless it is in the root.
    drive: Option<Arc<Drive>>,
    pub(super) shape: Shape,
    pub(super) number: u64,
    /// Entries below this number are complete.
    pub(super) count: AtomicU32,
    pub(super) begin: AtomicU64,
    pub(super) end: AtomicU64,
    low_ms: AtomicI64,
    high_ms: AtomicI64,
    /// Every slot points to a complete entry. After a crash, slots may point past the last complete
    /// entry, and their previous values may be lost.
    pub(super) linked: AtomicBool,
    /// Entries were added since the last flush. Changed while the index is locked for writing.
    pub(super) is_dirty: AtomicBool,
    /// The current slots, if the file may have older ones. Locked while a slot is read, and while
    /// words are written by a system call: the kernel may copy bytes one by one, and a reader would
    /// take half of a word for corruption.
    pub(super) slots: Mutex<Option<Arc<SlotCache>>>,
}

impl IndexFile {
    /// Returns the existing file that `summary` describes. `linked` is true if every slot points to
    /// a complete entry.
    #[must_use]
    pub fn existing(storage: &KeyIndexStorage, summary: Summary, linked: bool) -> Self {
        let location = storage.location(summary.number);
        let segment = Segment::existing(&storage.disk, &storage.budget, location, storage.access);
        Self::of(Arc::new(segment), storage.shape, summary, linked)
    }

    /// Returns a full file in the segment directory with the id `directory`, or in the root.
    /// Returns `None` if the store has no such directory.
    #[must_use]
    pub fn full(
        storage: &KeyIndexStorage,
        summary: Summary,
        directory: Option<u64>,
    ) -> Option<Self> {
        let Some(id) = directory else { return Some(Self::existing(storage, summary, true)) };
        let drives = storage.directories.as_ref()?.drives();
        let drive = drives.drive(id)?;
        let path = moved_keys_dir(&drive.path).join(index_name(summary.number));
        let location = SegmentLocation { path, directory: id, ..storage.location(summary.number) };
        let disk = drives.disk_of(id);
        let segment = Segment::existing(&disk, &storage.budget, location, Access::Read);
        let file = Self::of(Arc::new(segment), storage.shape, summary, true);
        Some(Self { drive: Some(drive), ..file })
    }

    pub(super) fn of(segment: Arc<Segment>, shape: Shape, summary: Summary, linked: bool) -> Self {
        Self {
            segment,
            drive: None,
            shape,
            number: summary.number,
            count: AtomicU32::new(summary.count),
            begin: AtomicU64::new(summary.begin.get()),
            end: AtomicU64::new(summary.end.get()),
            low_ms: AtomicI64::new(summary.low_ms),
            high_ms: AtomicI64::new(summary.high_ms),
            linked: AtomicBool::new(linked),
            is_dirty: AtomicBool::new(false),
            slots: Mutex::default(),
        }
    }

    /// Returns the path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.segment.path()
    }

    /// Returns the id of the segment directory to which the file has moved, if it has.
    pub(crate) fn directory(&self) -> Option<u64> {
        self.drive.as_ref().map(|_| self.segment.directory())
    }

    /// Returns true if the file is in a segment directory that is known to be missing.
    #[must_use]
    pub fn is_offline(&self) -> bool {
        self.drive.as_ref().is_some_and(|drive| drive.is_missing())
    }

    /// Returns false if the file has failed with `error` because its segment directory fails.
    pub(crate) fn is_at_fault(&self, error: &Error) -> bool {
        let Some(drive) = self.drive.clone() else { return true };
        let segment = Arc::clone(&self.segment);
        let outcome = match error.kind() {
            ErrorKind::Corrupt => return true,
            ErrorKind::Offline => self.call_to_read(move || Ok(!segment.exists()?)),
            _ => self.call_to_read(move || drive.list(&drive.path).map(|_| drive.is_online())),
        };
        !self.is_offline() && outcome.unwrap_or(false)
    }

    /// Returns true if a part of a moved file cannot be read, although its disk works.
    pub(crate) fn has_bad_sector(&self) -> bool {
        let outcome = self.read_parts(1 << 20, |_, _| Ok(()));
        outcome.is_err_and(|error| is_device_error(&error) && self.is_at_fault(&error))
    }

    /// Calls `visit` with the offset and the bytes of each part of a full file.
    pub(crate) fn read_parts(
        &self,
        part_bytes: u64,
        mut visit: impl FnMut(u64, Vec<u8>) -> Result<()>,
    ) -> Result<()> {
        let segment = Arc::clone(&self.segment);
        let opened = self.call_to_read(move || segment.open_privately())?;
        let len = self.segment.len_bytes();
        for at in (0..len).step_by(part_bytes as usize) {
            let mut bytes = vec![0; part_bytes.min(len - at) as usize];
            let opened = Arc::clone(&opened);
            visit(at, self.call_to_read(move || opened.read_at(at, &mut bytes).map(|()| bytes))?)?;
        }
        Ok(())
    }

    /// Runs `work`, which reads the file. Fails with `Offline` if its segment directory hangs.
    pub(crate) fn call_to_read<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        match &self.drive {
            Some(drive) if !is_pooled() => drive.call_to_read(work),
            _ => work(),
        }
    }

    /// Returns a mapping. None remains of a moved file, so that its disk can be unmounted.
    pub(super) fn map(&self) -> Result<Arc<Map>> {
        if self.drive.is_some() { self.segment.map_privately() } else { self.segment.map() }
    }

    /// Returns the current metadata.
    pub(crate) fn summary(&self) -> Summary {
        Summary {
            number: self.number,
            count: self.count.load(Ordering::Acquire),
            begin: Position::new(self.begin.load(Ordering::Relaxed)),
            end: self.end(),
            low_ms: self.low_ms.load(Ordering::Relaxed),
            high_ms: self.high_ms.load(Ordering::Relaxed),
        }
    }

    /// Gives the file the slots of all entries that were added before this call. It may be repeated
    /// after an error.
    pub(super) fn write_slots(&self) -> Result<()> {
        let Some(cache) = self.slots.lock().clone() else { return Ok(()) };
        for block in cache.blocks() {
            let _slots = self.slots.lock();
            cache.write_block(block)?;
        }
        Ok(())
    }

    /// Called by the writer before it adds the entries of a record.
    #[inline]
    pub(super) fn add_time(&self, store_ms: i64) {
        if store_ms < self.low_ms.load(Ordering::Relaxed) {
            self.low_ms.store(store_ms, Ordering::Relaxed);
        }
        if store_ms > self.high_ms.load(Ordering::Relaxed) {
            self.high_ms.store(store_ms, Ordering::Relaxed);
        }
    }

    /// Returns the position of the last record with an entry.
    pub(super) fn end(&self) -> Position {
        Position::new(self.end.load(Ordering::Acquire))
    }

    /// Reads the metadata from the header. Returns `None` if the first and last entry do not match
    /// it. A file without entries has a count of 1.
    pub fn read_summary(&self) -> Result<Option<Summary>> {
        let map = self.segment.map()?;
        let IndexHeader { count, begin, end, .. } = IndexHeader::read(&map)?;
        if count <= 1 && begin == 0 {
            return Ok(Some(Summary::empty(self.number)));
        }
        if count <= 1 || count > self.shape.entries {
            return Ok(None);
        }
        let first = self.entry(&map, 1)?;
        let last = self.entry(&map, count - 1)?;
        if first.position != begin || last.position != end || begin > end {
            return Ok(None);
        }
        let begin = Position::new(begin);
        let end = Position::new(end);
        Ok(Some(Summary {
            number: self.number,
            count,
            begin,
            end,
            low_ms: i64::MIN,
            high_ms: i64::MAX,
        }))
    }

    /// Reads an entry. Requires: the file has room for an entry with this number.
    pub(super) fn entry(&self, map: &Map, number: u32) -> Result<KeyEntry> {
        self.shape.read_entry(map, number)
    }

    /// Returns a `Corrupt` error for byte `at` of the file.
    pub(super) fn corrupt(&self, at: u64, what: &str) -> Error {
        let text = format!("the key index is corrupt: {what}");
        Error::new(ErrorKind::Corrupt, text).at(self.path()).with_offset(at)
    }
}

/// Storage parameters of the key index.
#[derive(Clone, Debug)]
pub struct KeyIndexStorage {
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// The store's budget for mappings.
    pub budget: Arc<Budget>,
    /// `<root>/index`.
    pub dir: PathBuf,
    /// The segment directories, to which full files may have moved.
    pub directories: Option<Arc<Directories>>,
    /// The shape of the files.
    pub shape: Shape,
    /// Whether files may be written.
    pub access: Access,
}

impl KeyIndexStorage {
    pub(super) fn location(&self, number: u64) -> SegmentLocation {
        let path = self.dir.join(index_name(number));
        let len = self.shape.file_len();
        SegmentLocation { base: Position::ZERO, len, allocated: len, path, directory: NO_DIRECTORY }
    }
}
