//! Reads an index file from the first to the last entry, to compare it with the log.

use std::ops::Range;
use std::sync::Arc;

use crate::disk::Map;
use crate::error::Result;
use crate::index::key_index::file::{
    BEGIN, BEGIN_MS, COUNT, END, END_MS, ENTRY_BYTES, INDEX_HEADER_BYTES, IndexFile, KeyEntry,
    SLOT_BYTES, Summary, USED,
};

/// Slots that are brought into memory at once.
const CHUNK_SLOTS: usize = 4096;

const BAD_SLOT: &str = "the slot does not point to the newest entry of its chain";
const BAD_HEADER: &str = "the header field does not match the entries";

/// An index file that is being read. Only the newest entry of each slot is kept in memory.
#[derive(Debug)]
pub struct FileScan {
    file: IndexFile,
    map: Arc<Map>,
    summary: Summary,
    /// The time in the header from which those of the entries count.
    begin_ms: i64,
    /// Number of the next entry.
    next: u32,
    /// The newest entry of each slot, among those before `next`.
    newest: Vec<u32>,
    /// The last valid position in the entries before `next`.
    last: u64,
    /// Store times of the records of the first and last entry, if these records were found.
    first_ms: Option<i64>,
    last_ms: Option<i64>,
}

impl FileScan {
    /// Starts to read a file before its first entry.
    pub fn new(file: IndexFile) -> Result<Self> {
        let map = file.map()?;
        map.make_resident(0..INDEX_HEADER_BYTES)?;
        Ok(Self {
            begin_ms: map.load_u64(BEGIN_MS)?.cast_signed(),
            map,
            summary: file.summary(),
            next: 1,
            newest: vec![0; file.shape.slots as usize],
            last: 0,
            first_ms: None,
            last_ms: None,
            file,
        })
    }

    /// Returns the metadata of the file.
    #[must_use]
    pub fn summary(&self) -> Summary {
        self.summary
    }

    /// Returns true if all entries were read.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.next >= self.summary.count
    }

    /// Returns the offset of the next entry in the file.
    #[must_use]
    pub fn next_offset(&self) -> u64 {
        self.file.shape.entry_at(self.next)
    }

    /// Returns the bytes of an entry.
    #[must_use]
    pub fn bytes_of(&self, entry: &KeyEntry) -> Range<u64> {
        let at = self.file.shape.entry_at(entry.number);
        at..at + ENTRY_BYTES
    }

    /// Returns the next entry, and true if its position is out of order.
    pub fn peek(&self) -> Result<(KeyEntry, bool)> {
        assert!(!self.is_finished(), "the file has another entry");
        let entry = self.file.entry(&self.map, self.next)?;
        if entry.position > self.summary.end.get() || entry.position < self.last {
            return Ok((entry, true));
        }
        if self.next + 1 >= self.summary.count || entry.position == self.last {
            return Ok((entry, false));
        }
        let after = self.file.entry(&self.map, self.next + 1)?.position;
        Ok((entry, (self.last..entry.position).contains(&after)))
    }

    /// Moves past the entry. Returns true if its link is correct.
    pub fn advance(&mut self, entry: &KeyEntry) -> bool {
        debug_assert_eq!(entry.number, self.next, "entries are read in order");
        let slot = self.file.shape.slot_of(entry.hash) as usize;
        let before = std::mem::replace(&mut self.newest[slot], entry.number);
        self.next = entry.number + 1;
        if (self.last..=self.summary.end.get()).contains(&entry.position) {
            self.last = entry.position;
        }
        entry.previous == before
    }

    /// Compares the time of an entry with the store time of its record.
    pub fn check_time(&mut self, entry: &KeyEntry, store_ms: i64) -> bool {
        if entry.number == 1 {
            self.first_ms = Some(store_ms);
        }
        if entry.number + 1 == self.summary.count {
            self.last_ms = Some(store_ms);
        }
        let seconds = store_ms.saturating_sub(self.begin_ms) / 1000;
        i64::from(entry.seconds) == seconds.clamp(0, i32::MAX.into())
    }

    /// Checks the header and the slots. Unless `is_closed` is true, entries may have been added in
    /// the meantime.
    pub fn check(
        &self,
        is_closed: bool,
        report: &mut dyn FnMut(Range<u64>, &'static str),
    ) -> Result<()> {
        let is_final = is_closed && !self.has_later_entries()?;
        let summary = &self.summary;
        let used = self.newest.iter().filter(|&&number| number != 0).count();
        let begin = if summary.count > 1 { Some(summary.begin.get()) } else { None };
        // The fields of the first entry do not change when entries are added. The other fields do.
        let fields = [
            (BEGIN_MS, self.first_ms.map(i64::cast_unsigned), true),
            (END_MS, self.last_ms.map(i64::cast_unsigned), is_final),
            (BEGIN, begin, true),
            (END, Some(summary.end.get()), is_final),
        ];
        for (at, value, is_stable) in fields {
            let Some(value) = value else { continue };
            if is_stable && value != self.map.load_u64(at)? {
                report(at..at + 8, BAD_HEADER);
            }
        }
        for (at, value) in [(USED, used as u32), (COUNT, summary.count)] {
            let stored = self.map.load_word(at)?;
            if is_final && value != stored && (summary.count > 1 || stored != 0) {
                report(at..at + 4, BAD_HEADER);
            }
        }
        self.check_slots(is_final, report)
    }

    /// Returns true if RocketMQ has added entries since the store was closed.
    fn has_later_entries(&self) -> Result<bool> {
        let count = self.summary.count;
        if count >= self.file.shape.entries || self.map.load_word(COUNT)? <= count {
            return Ok(false);
        }
        let entry = self.file.entry(&self.map, count)?;
        Ok(entry != KeyEntry { number: count, hash: 0, position: 0, seconds: 0, previous: 0 })
    }

    fn check_slots(
        &self,
        is_final: bool,
        report: &mut dyn FnMut(Range<u64>, &'static str),
    ) -> Result<()> {
        let mut at = self.file.shape.slot_at(0);
        for newest in self.newest.chunks(CHUNK_SLOTS) {
            self.map.make_resident(at..at + newest.len() as u64 * SLOT_BYTES)?;
            for &number in newest {
                let value = self.map.load_word(at)?;
                let is_later = !is_final && value >= self.summary.count;
                if value != number && !is_later {
                    report(at..at + SLOT_BYTES, BAD_SLOT);
                }
                at += SLOT_BYTES;
            }
        }
        Ok(())
    }
}
