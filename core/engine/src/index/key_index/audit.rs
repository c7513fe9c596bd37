//! Checks the key index of an open store, for the scrub. It maps no file.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::disk::{File, is_device_error};
use crate::error::{Error, ErrorKind, Result};
use crate::index::key_index::file::{ENTRY_BYTES, IndexFile, KeyEntry, SLOT_BYTES, Summary};
use crate::index::key_index::index::KeyIndex;

/// Number of entries or slots that are read at a time.
const CHUNK_ITEMS: u32 = 1 << 15;

/// Checks that the index has the `keys`, which are the positions and hashes of the records in
/// `range`. Also checks the chains of each file that begins there. `start` returns the start of
/// the log. `before_writing` is called before slots are written with a lock that lookups need.
/// Returns the damage, if there is any.
pub(crate) fn audit_keys(
    index: &KeyIndex,
    range: &Range<Position>,
    keys: &[(Position, u32)],
    start: impl Fn() -> Position,
    before_writing: impl Fn(),
) -> Result<Option<Error>> {
    let adding = index.active.lock();
    let files = index.files();
    let summaries: Vec<_> = files.iter().map(|file| file.summary()).collect();
    let required: Vec<_> = keys.iter().filter(|(position, _)| index.covers(*position)).collect();
    drop(adding);
    let mut found = Vec::new();
    for (file, summary) in files.iter().zip(summaries) {
        if summary.count <= 1 || summary.end < range.start || range.end <= summary.begin {
            continue;
        }
        if file.is_offline() {
            return Ok(None);
        }
        let outcome = Audit::new(file, summary).and_then(|audit| {
            if range.contains(&summary.begin.max(start())) {
                audit.check_chains(&before_writing)?;
            }
            audit.collect(range, &mut found)
        });
        // It was deleted or moved meanwhile.
        if !index.has_file(file) {
            return Ok(None);
        }
        match outcome {
            Err(error) if !file.is_at_fault(&error) => return Ok(None),
            Err(error) if is_damage(&error) => return Ok(Some(error)),
            outcome => outcome?,
        }
    }
    found.sort_unstable();
    for key @ (position, _) in required {
        if found.binary_search(key).is_err() && *position >= start() {
            let error = Error::new(ErrorKind::Corrupt, "the key index lacks a key of a record");
            return Ok(Some(error.at(&index.storage.dir).with_offset(position.get())));
        }
    }
    Ok(None)
}

/// Returns true if a file is corrupt, missing or unreadable.
fn is_damage(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Offline) || is_device_error(error)
}

/// An index file, as far as `summary` describes it. Later entries may be added meanwhile.
struct Audit<'a> {
    file: &'a IndexFile,
    opened: Arc<dyn File>,
    summary: Summary,
    is_linked: bool,
}

impl<'a> Audit<'a> {
    fn new(file: &'a IndexFile, summary: Summary) -> Result<Self> {
        let segment = Arc::clone(&file.segment);
        let opened = file.call_to_read(move || segment.open_as_it_is())?;
        if opened.len_bytes() != file.shape.file_len() {
            return Err(file.corrupt(opened.len_bytes(), "the length of the file has changed"));
        }
        Ok(Self { file, opened, summary, is_linked: file.linked.load(Ordering::Acquire) })
    }

    /// Adds the positions and hashes of the entries that point into `range`.
    fn collect(&self, range: &Range<Position>, into: &mut Vec<(Position, u32)>) -> Result<()> {
        self.visit(self.first_at(range.start)?..self.first_at(range.end)?, |entry| {
            into.push((Position::new(entry.position), entry.hash));
            Ok(())
        })
    }

    /// Returns the number of the first entry that does not point before `position`.
    fn first_at(&self, position: Position) -> Result<u32> {
        let mut numbers = 1..self.summary.count;
        while !numbers.is_empty() {
            let middle = numbers.start.midpoint(numbers.end);
            self.visit(middle..middle + 1, |entry| {
                if entry.position < position.get() {
                    numbers.start = middle + 1;
                } else {
                    numbers.end = middle;
                }
                Ok(())
            })?;
        }
        Ok(numbers.start)
    }

    /// Fails unless each entry can be reached from its slot.
    fn check_chains(&self, before_writing: &dyn Fn()) -> Result<()> {
        let shape = self.file.shape;
        let mut newest = vec![0; shape.slots as usize];
        self.visit(1..self.summary.count, |entry| {
            let slot = &mut newest[shape.slot_of(entry.hash) as usize];
            if entry.previous != std::mem::replace(slot, entry.number) {
                return Err(self.file.corrupt(shape.entry_at(entry.number), "a chain is broken"));
            }
            Ok(())
        })?;
        before_writing();
        self.file.write_slots()?;
        for first in (0..shape.slots).step_by(CHUNK_ITEMS as usize) {
            let end = shape.slots.min(first + CHUNK_ITEMS);
            let words = self.read_words(shape.slot_at(first)..shape.slot_at(end))?;
            for (slot, word) in (first..).zip(words) {
                if word == newest[slot as usize] || self.is_later(word) {
                    continue;
                }
                // The first read may have met half of a store.
                let at = shape.slot_at(slot);
                let _slots = self.file.slots.lock();
                if self.read_words(at..at + SLOT_BYTES)? == [word] {
                    return Err(self.file.corrupt(at, "a slot does not point to its newest entry"));
                }
            }
        }
        Ok(())
    }

    /// Returns true for an entry that was added since the audit began, or was lost in a crash.
    fn is_later(&self, number: u32) -> bool {
        number >= self.summary.count
            && (!self.is_linked || number < self.file.count.load(Ordering::Acquire))
    }

    fn visit(
        &self,
        numbers: Range<u32>,
        mut visit: impl FnMut(KeyEntry) -> Result<()>,
    ) -> Result<()> {
        let shape = self.file.shape;
        for first in numbers.clone().step_by(CHUNK_ITEMS as usize) {
            let end = numbers.end.min(first + CHUNK_ITEMS);
            let words = self.read_words(shape.entry_at(first)..shape.entry_at(end))?;
            let (entries, _) = words.as_chunks::<{ ENTRY_BYTES as usize / 4 }>();
            for (number, &[hash, high, low, seconds, previous]) in (first..).zip(entries) {
                let position = u64::from(high) << 32 | u64::from(low);
                visit(KeyEntry { number, hash, position, seconds, previous })?;
            }
        }
        Ok(())
    }

    fn read_words(&self, range: Range<u64>) -> Result<Vec<u32>> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let opened = Arc::clone(&self.opened);
        let is_dirty = self.file.is_dirty.load(Ordering::Relaxed);
        let bytes = self.file.call_to_read(move || {
            // The system would first have to write the pages that have changed.
            if is_dirty {
                opened.read_at(range.start, &mut bytes)?;
            } else {
                opened.read_uncached(range.start, &mut bytes)?;
            }
            Ok(bytes)
        })?;
        Ok(bytes.as_chunks().0.iter().map(|word| u32::from_be_bytes(*word)).collect())
    }
}
