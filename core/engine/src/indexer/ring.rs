//! A ring buffer through which appenders pass metadata of new records to the index step.
//!
//! Without it the index step would read each record again and fetch its bytes from the cache of the
//! core that has just written them, which takes a third of the time of a small append. The ring is
//! only an optimization: records of an earlier process, and records that did not fit, are read from
//! the log.

use std::array;
use std::sync::OnceLock;

use crate::base::offsets::Position;
use crate::base::sync::{AtomicU64, CachePadded, Ordering};

/// Length of the ring: 4 MiB, or about 65,000 records. Records that do not fit are read from the
/// log.
const MAX_WORDS: usize = 1 << 19;

/// Number of words of a record without its hashes.
const RECORD_WORDS: usize = 6;

/// Limit on records that are taken at a time.
const MAX_TAKEN: usize = 4096;

/// The stored number of a record without a queue.
const NO_QUEUE: u32 = u32::MAX;

/// Metadata of an appended record that is not indexed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordInfo {
    /// Position of its first byte.
    pub(crate) position: Position,
    /// Its length in bytes.
    pub(crate) size: u32,
    /// The store-wide number of its queue; `None` for a record without an index entry.
    pub(crate) queue: Option<u32>,
    /// Its queue offset.
    pub(crate) offset: u64,
    /// Its tag code.
    pub(crate) tag_code: i64,
    /// Its store time in milliseconds.
    pub(crate) store_ms: i64,
    /// Number of its hashes.
    pub(crate) hashes: u32,
}

impl RecordInfo {
    /// Returns the position after the record.
    #[must_use]
    pub(crate) fn end(&self) -> Position {
        self.position + u64::from(self.size)
    }
}

/// Appended records that were not taken yet, in log order. Some may be missing. One appender adds
/// at a time, with the append lock held, and one thread takes at a time. Neither ever waits for the
/// other.
#[derive(Debug)]
pub(crate) struct RecordRing<const WORDS: usize = MAX_WORDS> {
    /// Each record as numbers, followed by its hashes. They need no memory ordering of their own:
    /// the counters publish them. Allocated with the first record: a read-only store never needs
    /// it.
    words: OnceLock<Box<[AtomicU64; WORDS]>>,
    /// Total number of words ever added.
    added: CachePadded<AtomicU64>,
    /// Total number of words ever taken.
    taken: CachePadded<AtomicU64>,
}

impl<const WORDS: usize> Default for RecordRing<WORDS> {
    fn default() -> Self {
        let added = CachePadded(AtomicU64::new(0));
        let taken = CachePadded(AtomicU64::new(0));
        Self { words: OnceLock::new(), added, taken }
    }
}

impl<const WORDS: usize> RecordRing<WORDS> {
    /// Adds records that are about to be published, in log order, and their hashes. Adds none of
    /// them if there is not enough room.
    ///
    /// Requires: the append lock is held.
    pub(crate) fn add(&self, records: impl ExactSizeIterator<Item = RecordInfo>, hashes: &[u32]) {
        let mut at = self.added.0.load(Ordering::Relaxed);
        let len = records.len() * RECORD_WORDS + hashes.len();
        if at + len as u64 - self.taken.0.load(Ordering::Acquire) > WORDS as u64 {
            return;
        }
        let words = self.words.get_or_init(allocate);
        let mut put = |word| {
            words[index::<WORDS>(at)].store(word, Ordering::Relaxed);
            at += 1;
        };
        let mut hashes = hashes.iter();
        for record in records {
            encode(&record).into_iter().for_each(&mut put);
            let keys = hashes.by_ref().take(record.hashes as usize);
            keys.for_each(|&hash| put(u64::from(hash)));
        }
        debug_assert!(hashes.next().is_none(), "each hash belongs to a record");
        self.added.0.store(at, Ordering::Release);
    }

    /// Returns how many batches of other work the index step may do before it takes records again:
    /// none while the ring is close to full.
    pub(crate) fn spare_batches(&self) -> usize {
        let added = self.added.0.load(Ordering::Relaxed);
        let waiting = added.saturating_sub(self.taken.0.load(Ordering::Relaxed));
        if waiting < WORDS as u64 * 3 / 4 { 2 } else { 0 }
    }

    /// Moves waiting records into `records`, at most as many as one step can use, and the hashes of
    /// their keys into `hashes`.
    pub(crate) fn take(&self, records: &mut Vec<RecordInfo>, hashes: &mut Vec<u32>) {
        let Some(words) = self.words.get() else { return };
        let word = |at| words[index::<WORDS>(at)].load(Ordering::Relaxed);
        let mut at = self.taken.0.load(Ordering::Relaxed);
        let end = self.added.0.load(Ordering::Acquire);
        for _ in 0..MAX_TAKEN {
            if at == end {
                break;
            }
            let record = decode(array::from_fn(|part| word(at + part as u64)));
            at += RECORD_WORDS as u64;
            let next = at + u64::from(record.hashes);
            hashes.extend((at..next).map(|at| word(at) as u32));
            records.push(record);
            at = next;
        }
        debug_assert!(at <= end, "only whole records are added");
        self.taken.0.store(at, Ordering::Release);
    }
}

fn allocate<const WORDS: usize>() -> Box<[AtomicU64; WORDS]> {
    let words: Box<[_]> = (0..WORDS).map(|_| AtomicU64::new(0)).collect();
    words.try_into().expect("the length is that of the array")
}

/// Returns the index in the ring of the word with this number.
fn index<const WORDS: usize>(number: u64) -> usize {
    const { assert!(WORDS.is_power_of_two(), "the length is a power of two") };
    number as usize & (WORDS - 1)
}

fn encode(record: &RecordInfo) -> [u64; RECORD_WORDS] {
    [
        record.position.get(),
        u64::from(record.size) << 32 | u64::from(record.queue.unwrap_or(NO_QUEUE)),
        record.offset,
        record.tag_code.cast_unsigned(),
        record.store_ms.cast_unsigned(),
        u64::from(record.hashes),
    ]
}

fn decode(words: [u64; RECORD_WORDS]) -> RecordInfo {
    let [position, size_queue, offset, tag_code, store_ms, hashes] = words;
    let queue = size_queue as u32;
    RecordInfo {
        position: Position::new(position),
        size: (size_queue >> 32) as u32,
        queue: (queue != NO_QUEUE).then_some(queue),
        offset,
        tag_code: tag_code.cast_signed(),
        store_ms: store_ms.cast_signed(),
        hashes: hashes as u32,
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use std::sync::atomic::AtomicBool;

    use super::*;

    fn record(number: u64) -> RecordInfo {
        RecordInfo {
            position: Position::new(number * 100),
            size: 100,
            queue: (!number.is_multiple_of(3)).then_some(number as u32),
            offset: number / 2,
            tag_code: -(number as i64),
            store_ms: -1,
            hashes: number as u32 % 6,
        }
    }

    fn hashes(number: u64) -> impl Iterator<Item = u32> {
        (0..number as u32 % 6).map(move |hash| 100 * number as u32 + hash)
    }

    fn add<const WORDS: usize>(ring: &RecordRing<WORDS>, numbers: std::ops::Range<u64>) {
        let hashes: Vec<_> = numbers.clone().flat_map(hashes).collect();
        let records = numbers.start as usize..numbers.end as usize;
        ring.add(records.map(|number| record(number as u64)), &hashes);
    }

    /// Takes all records and returns their numbers, after checking that each one is complete.
    fn taken<const WORDS: usize>(ring: &RecordRing<WORDS>) -> Vec<u64> {
        let mut records = Vec::new();
        let mut found = Vec::new();
        ring.take(&mut records, &mut found);
        let numbers: Vec<_> = records.iter().map(|record| record.position.get() / 100).collect();
        assert_eq!(records, numbers.iter().map(|&number| record(number)).collect::<Vec<_>>());
        assert_eq!(found, numbers.iter().copied().flat_map(hashes).collect::<Vec<_>>());
        numbers
    }

    #[test]
    fn ring_wraps_around() {
        let ring = RecordRing::<32>::default();
        for round in 0..20 {
            let first = 3 * round;
            add(&ring, first..first + 2);
            add(&ring, first + 2..first + 3);
            assert_eq!(taken(&ring), [first, first + 1, first + 2]);
            assert_eq!(taken(&ring), []);
        }
    }

    #[test]
    fn full_ring_omits_the_newest_batches() {
        let ring = RecordRing::<32>::default();
        add(&ring, 0..3);
        add(&ring, 3..5);
        add(&ring, 6..7);
        add(&ring, 7..8);
        assert_eq!(taken(&ring), [0, 1, 2, 6], "a full ring omits whole batches");
        add(&ring, 8..9);
        assert_eq!(taken(&ring), [8]);
        add(&ring, 5..6);
        add(&ring, 11..12);
        add(&ring, 17..18);
        assert_eq!(taken(&ring), [5, 11], "there is no room for the hashes of the last record");
    }

    #[test]
    fn records_are_taken_in_order_during_adds() {
        let ring = RecordRing::<64>::default();
        let done = AtomicBool::new(false);
        let mut seen = Vec::new();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                (0..200_000).for_each(|number| add(&ring, number..number + 1));
                done.store(true, Ordering::Release);
            });
            while !done.load(Ordering::Acquire) {
                seen.extend(taken(&ring));
            }
        });
        seen.extend(taken(&ring));
        assert!(!seen.is_empty() && seen.is_sorted_by(|one, next| one < next));
    }
}

#[cfg(all(test, loom))]
mod loom_tests {
    use loom::sync::Arc;
    use loom::thread;

    use super::*;

    fn record(number: u64) -> RecordInfo {
        let position = Position::new(number);
        let store_ms = 0;
        RecordInfo {
            position,
            size: 1,
            queue: None,
            offset: number,
            tag_code: 0,
            store_ms,
            hashes: 1,
        }
    }

    /// If a word were reused while it is read, the reader would see a mixture of two records.
    #[test]
    fn loom_taken_records_equal_added_records() {
        loom::model(|| {
            let ring = Arc::new(RecordRing::<8>::default());
            let adding = Arc::clone(&ring);
            let adder = thread::spawn(move || {
                let add = |number: u32| adding.add([record(number.into())].into_iter(), &[number]);
                (1..=2).for_each(add);
            });
            for _ in 0..2 {
                let mut records = Vec::new();
                let mut hashes = Vec::new();
                ring.take(&mut records, &mut hashes);
                for (found, hash) in records.iter().zip(&hashes) {
                    assert_eq!(*found, record(found.offset));
                    assert_eq!(found.offset, u64::from(*hash));
                    assert_ne!(*hash, 0);
                }
            }
            adder.join().expect("the adding thread ends");
        });
    }
}
