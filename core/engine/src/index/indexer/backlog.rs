//! Records that are in the consume queues and still have to be added to the key index.
//!
//! Consume queues come first: readers wait for them, and indexing becomes slower once the list of
//! pending records is full. Records that do not fit here are read from the log later.

use std::iter;

use crate::base::offsets::Position;
use crate::error::Result;
use crate::index::indexer::pending::RecordInfo;
use crate::index::key_index::{KeyWriter, hash_record};
use crate::record::MessageView;

/// Limit on waiting records, 3 MiB in total.
const MAX_RECORDS: usize = 1 << 17;

/// Limit on waiting hashes, 2 MiB in total.
const MAX_HASHES: usize = 1 << 19;

/// Records that are added at a time.
const BATCH_RECORDS: usize = 4096;

/// Distance, in hashes, at which slots of the key index are prefetched.
const PREFETCH_HASHES: usize = 32;

/// The positions, store times and key hashes of records, in log order. Some records may be missing.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    records: Vec<RecordKeys>,
    hashes: Vec<u32>,
    /// Number of records at the front that were added to the key index.
    consumed: usize,
    /// Number of their hashes.
    consumed_hashes: usize,
    /// The end of the last record that was added.
    end: Position,
}

/// The keys of one record, or a padding.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordKeys {
    position: Position,
    store_ms: i64,
    size: u32,
    hashes: u32,
}

impl From<&RecordInfo> for RecordKeys {
    fn from(record: &RecordInfo) -> Self {
        let RecordInfo { position, store_ms, size, hashes, .. } = *record;
        Self { position, store_ms, size, hashes }
    }
}

impl RecordKeys {
    fn end(&self) -> Position {
        self.position + u64::from(self.size)
    }
}

impl Backlog {
    /// Returns true if no record waits.
    pub(super) fn is_empty(&self) -> bool {
        self.consumed == self.records.len()
    }

    /// Adds records and their hashes, unless there is no room. Ignores them if the first one was
    /// pushed before.
    pub(super) fn push_all(
        &mut self,
        records: impl ExactSizeIterator<Item = RecordKeys>,
        hashes: &[u32],
    ) {
        let mut records = records.peekable();
        let Some(first) = records.peek() else { return };
        if first.position < self.end {
            return;
        }
        self.compact();
        if self.records.len() + records.len() <= MAX_RECORDS
            && self.hashes.len() + hashes.len() <= MAX_HASHES
        {
            self.records.extend(records);
            self.hashes.extend_from_slice(hashes);
            self.end = self.records.last().expect("a record was added").end();
        }
    }

    /// Like [`Backlog::push_all`], for one record.
    fn push(&mut self, position: Position, size: u32, store_ms: i64, hashes: &[u32]) {
        let record = RecordKeys { position, store_ms, size, hashes: hashes.len() as u32 };
        self.push_all(iter::once(record), hashes);
    }

    /// Like [`Backlog::push`], for a record that was read from the log. `hashes` is a scratch
    /// buffer.
    pub(super) fn push_view(&mut self, view: &MessageView<'_>, hashes: &mut Vec<u32>) {
        hashes.clear();
        hash_record(view, hashes);
        self.push(view.position(), view.size(), view.store_ms(), hashes);
    }

    /// Adds the padding at the end of a segment, in which no record begins.
    pub(super) fn push_padding(&mut self, from: Position, to: Position) {
        if from < to {
            let size = u32::try_from(to - from).expect("a padding is shorter than a segment");
            self.push(from, size, 0, &[]);
        }
    }

    /// Moves one batch of records, from `from` up to `to`, into the key index. Returns false if the
    /// record at `from` is missing.
    ///
    /// # Errors
    /// An error of the key index. No record is lost, and the call may be repeated.
    pub(super) fn drain_into(
        &mut self,
        keys: &mut KeyWriter<'_>,
        from: Position,
        to: Position,
    ) -> Result<bool> {
        self.discard_below(from);
        let mut next = from;
        let outcome = self.drain_batch(keys, &mut next, to);
        // Published once per batch: readers of the watermark share its cache line.
        keys.advance(next);
        outcome?;
        Ok(next > from)
    }

    fn drain_batch(
        &mut self,
        keys: &mut KeyWriter<'_>,
        next: &mut Position,
        to: Position,
    ) -> Result<()> {
        for _ in 0..BATCH_RECORDS {
            let Some(&record) = self.records.get(self.consumed) else { break };
            if record.position != *next || record.end() > to {
                break;
            }
            let (hashes, rest) =
                self.hashes[self.consumed_hashes..].split_at(record.hashes as usize);
            keys.prefetch(
                rest.get(PREFETCH_HASHES..PREFETCH_HASHES + hashes.len()).unwrap_or_default(),
            );
            keys.add(record.position, record.store_ms, hashes)?;
            *next = record.end();
            self.consume(record);
        }
        Ok(())
    }

    fn consume(&mut self, record: RecordKeys) {
        self.consumed += 1;
        self.consumed_hashes += record.hashes as usize;
        debug_assert!(self.consumed_hashes <= self.hashes.len(), "a record has all its hashes");
    }

    fn discard_below(&mut self, position: Position) {
        while let Some(&record) = self.records.get(self.consumed)
            && record.position < position
        {
            self.consume(record);
        }
    }

    /// Frees the consumed records once no others wait or once they fill half of the backlog.
    fn compact(&mut self) {
        if self.consumed > 0 && (self.is_empty() || self.consumed >= MAX_RECORDS / 2) {
            self.records.drain(..self.consumed);
            self.hashes.drain(..self.consumed_hashes);
            self.consumed = 0;
            self.consumed_hashes = 0;
        }
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::disk::{Access, MemDisk};
    use crate::files::segment::Budget;
    use crate::index::key_index::{KeyIndex, KeyIndexStorage, Shape};

    fn index() -> KeyIndex {
        let shape = Shape { slots: 10, entries: 1 << 20 };
        let disk = Arc::new(MemDisk::new());
        let budget = Budget::new(8);
        let storage = KeyIndexStorage {
            disk,
            budget,
            dir: "/index".into(),
            directories: None,
            shape,
            access: Access::Write,
        };
        KeyIndex::open(storage, None, true, Position::ZERO, true).unwrap()
    }

    /// Pushes records of 100 bytes. The hash of each one is its number.
    fn push(backlog: &mut Backlog, numbers: std::ops::Range<u64>) {
        for number in numbers {
            backlog.push(Position::new(100 * number), 100, 1, &[number as u32]);
        }
    }

    /// Adds the records below number `to` and returns the number that the index has reached.
    fn add(backlog: &mut Backlog, index: &KeyIndex, to: u64) -> u64 {
        let mut keys = index.writer();
        while backlog.drain_into(&mut keys, index.indexed(), Position::new(100 * to)).unwrap() {}
        index.indexed().get() / 100
    }

    fn holds(index: &KeyIndex, number: u64) -> bool {
        let sources =
            index.sources(Position::ZERO..index.indexed(), crate::index::key_index::KeyKind::Key);
        sources.iter().any(|source| match source {
            crate::index::key_index::Source::Log(_) => false,
            crate::index::key_index::Source::File(file) => {
                let chain = crate::index::key_index::KeyChain::of(file, number as u32);
                chain.unwrap().next().unwrap() == Some(Position::new(100 * number))
            }
        })
    }

    #[test]
    fn records_are_added_once_and_in_order() {
        let index = index();
        let mut backlog = Backlog::default();
        push(&mut backlog, 0..10);
        push(&mut backlog, 5..12);
        assert_eq!(add(&mut backlog, &index, 7), 7, "records that are not in the queues yet wait");
        backlog.push_padding(Position::new(1200), Position::new(2000));
        push(&mut backlog, 20..30);
        assert_eq!(add(&mut backlog, &index, 100), 30, "a padding is not a missing record");
        assert!(backlog.is_empty() && (0..12).chain(20..30).all(|number| holds(&index, number)));
        assert!(!holds(&index, 12));
    }

    #[test]
    fn missing_records_are_left_to_the_caller() {
        let index = index();
        let mut backlog = Backlog::default();
        push(&mut backlog, 0..3);
        push(&mut backlog, 5..9);
        assert_eq!(add(&mut backlog, &index, 100), 3);
        index.writer().advance(Position::new(600));
        assert_eq!(add(&mut backlog, &index, 100), 9, "record 5 was read from the log");
    }

    #[test]
    fn full_backlog_omits_the_newest_records() {
        let index = index();
        let mut backlog = Backlog::default();
        let max = MAX_RECORDS as u64;
        push(&mut backlog, 0..max + 5);
        assert_eq!(add(&mut backlog, &index, 2 * max), max);
        push(&mut backlog, max + 5..max + 7);
        assert_eq!(add(&mut backlog, &index, 2 * max), max, "records are missing");
        index.writer().advance(Position::new(100 * (max + 5)));
        assert_eq!(add(&mut backlog, &index, 2 * max), max + 7);
    }
}
