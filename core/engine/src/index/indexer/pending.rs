//! The list through which appenders pass metadata of new records to the index step.
//!
//! Without it the index step would read each record again and fetch its bytes from the cache of the
//! core that has just written them, which takes a third of the time of a small append. It would
//! also stop at a disk that has died since. So a store with several disks *keeps* the bytes of the
//! records that are not in the list: those of another log, and those that did not fit.

use std::collections::VecDeque;
use std::mem;
use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::base::sync::{CachePadded, Mutex};

/// The list has room for this many hashes for each record.
const HASHES_PER_RECORD: usize = 4;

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
    #[inline]
    pub(crate) fn end(&self) -> Position {
        self.position + u64::from(self.size)
    }
}

/// Appended records that were not taken yet. Some may be missing. No other lock is taken while its
/// own is held.
#[derive(Debug)]
pub(crate) struct Pending {
    list: CachePadded<Mutex<List>>,
    max_records: usize,
    /// No more bytes are kept, in case indexing has stopped.
    max_bytes: usize,
}

/// Everything is in log order.
#[derive(Debug, Default)]
struct List {
    records: Vec<RecordInfo>,
    /// The hashes of their keys.
    hashes: Vec<u32>,
    kept: VecDeque<Kept>,
    /// The memory that these take.
    kept_bytes: usize,
}

impl List {
    fn drop_kept(&mut self, numbers: Range<usize>) {
        for kept in self.kept.drain(numbers) {
            self.kept_bytes -= kept.bytes.capacity();
        }
    }
}

/// Whole, consecutive records of one segment.
#[derive(Clone, Debug)]
pub(super) struct Kept {
    pub(super) positions: Range<Position>,
    /// They begin with the first record.
    pub(super) bytes: Arc<Vec<u8>>,
}

impl Pending {
    pub(super) fn new(max_records: usize, max_bytes: usize) -> Self {
        Self { list: CachePadded(Mutex::default()), max_records, max_bytes }
    }

    /// Adds records that are about to be published, in log order, and their hashes. Adds none of
    /// them, and returns false, if there is not enough room.
    ///
    /// Requires: the append lock is held.
    #[inline]
    pub(crate) fn add(&self, records: &[RecordInfo], hashes: &[u32]) -> bool {
        let List { records: all_records, hashes: all_hashes, .. } = &mut *self.list.0.lock();
        if all_records.capacity() == 0 {
            self.reserve(all_records, all_hashes);
        }
        let has_room = all_records.len() + records.len() <= all_records.capacity()
            && all_hashes.len() + hashes.len() <= all_hashes.capacity();
        if has_room {
            all_records.extend_from_slice(records);
            if !hashes.is_empty() {
                all_hashes.extend_from_slice(hashes);
            }
        }
        has_room
    }

    /// Keeps the records at `positions`, which are about to be published and begin `bytes`, unless
    /// too many are kept already. Returns true if it has. Requires: the append lock is held.
    pub(crate) fn keep(&self, positions: Range<Position>, bytes: Vec<u8>) -> bool {
        let mut list = self.list.0.lock();
        let has_room = list.kept_bytes < self.max_bytes;
        if has_room {
            list.kept_bytes += bytes.capacity();
            list.kept.push_back(Kept { positions, bytes: Arc::new(bytes) });
        }
        has_room
    }

    /// Returns true if an appender should index, so that later records can still be kept.
    pub(crate) fn keeps_much(&self) -> bool {
        self.list.0.lock().kept_bytes > self.max_bytes / 2
    }

    /// Returns the kept records that include `position`, and drops the earlier ones.
    pub(super) fn kept_at(&self, position: Position) -> Option<Kept> {
        self.drop_kept_before(position);
        let list = self.list.0.lock();
        list.kept.front().filter(|kept| kept.positions.contains(&position)).cloned()
    }

    /// Drops the kept records before `end`, which are indexed.
    pub(crate) fn drop_kept_before(&self, end: Position) {
        let mut list = self.list.0.lock();
        let count = list.kept.partition_point(|kept| kept.positions.end <= end);
        list.drop_kept(0..count);
    }

    /// Drops those from `end` on, which are truncated.
    pub(crate) fn drop_kept_from(&self, end: Position) {
        let mut list = self.list.0.lock();
        let first = list.kept.partition_point(|kept| kept.positions.start < end);
        let count = list.kept.len();
        list.drop_kept(first..count);
        if let Some(last) = list.kept.back_mut() {
            last.positions.end = last.positions.end.min(end);
        }
    }

    /// Returns how many batches of other work the index step may do before it takes records again:
    /// none while the list is close to full.
    pub(crate) fn spare_batches(&self) -> usize {
        if self.list.0.lock().records.len() < self.max_records * 3 / 4 { 2 } else { 0 }
    }

    /// Replaces the content of `records` and `hashes` with all that waits. The buffers are swapped,
    /// so an appender never waits for a copy.
    pub(crate) fn take(&self, records: &mut Vec<RecordInfo>, hashes: &mut Vec<u32>) {
        records.clear();
        hashes.clear();
        if self.list.0.lock().records.is_empty() {
            return;
        }
        self.reserve(records, hashes);
        let List { records: all_records, hashes: all_hashes, .. } = &mut *self.list.0.lock();
        mem::swap(records, all_records);
        mem::swap(hashes, all_hashes);
    }

    /// Gives empty buffers their usual size, so that later appends do not allocate. Only the part
    /// that is used takes memory, and a store without appends needs none.
    #[inline(never)]
    fn reserve(&self, records: &mut Vec<RecordInfo>, hashes: &mut Vec<u32>) {
        let max_hashes = self.max_records * HASHES_PER_RECORD;
        records.shrink_to(self.max_records);
        hashes.shrink_to(max_hashes);
        let reserved = hashes.try_reserve_exact(max_hashes);
        if let Err(error) = reserved.and_then(|()| records.try_reserve_exact(self.max_records)) {
            log::debug!("the index step gets no metadata of new records for now: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_RECORDS: usize = 100;
    const MAX_HASHES: usize = MAX_RECORDS * HASHES_PER_RECORD;

    fn record(number: u32) -> RecordInfo {
        RecordInfo {
            position: Position::new(u64::from(number) * 100),
            size: 100,
            queue: None,
            offset: 0,
            tag_code: 0,
            store_ms: 0,
            hashes: 1,
        }
    }

    fn take(pending: &Pending) -> (Vec<RecordInfo>, Vec<u32>) {
        let mut records = vec![record(99)];
        let mut hashes = vec![99];
        pending.take(&mut records, &mut hashes);
        (records, hashes)
    }

    #[test]
    fn records_are_taken_once_and_in_order() {
        let pending = Pending::new(MAX_RECORDS, 0);
        pending.add(&[record(0), record(1)], &[10, 11]);
        pending.add(&[record(2)], &[12]);
        assert_eq!(take(&pending), ((0..3).map(record).collect(), vec![10, 11, 12]));
        assert_eq!(take(&pending), (vec![], vec![]));
    }

    #[test]
    fn appenders_always_find_buffers_of_full_size() {
        let pending = Pending::new(MAX_RECORDS, 0);
        for number in 0..3 {
            pending.add(&[record(number)], &[number]);
            let (records, hashes) = take(&pending);
            assert!(records.capacity() >= MAX_RECORDS && hashes.capacity() >= MAX_HASHES);
        }
    }

    #[test]
    fn full_list_omits_whole_batches() {
        let pending = Pending::new(MAX_RECORDS, 0);
        pending.add(&vec![record(0); MAX_RECORDS - 1], &[]);
        assert_eq!(pending.spare_batches(), 0);
        pending.add(&[record(1), record(2)], &[1, 2]);
        pending.add(&[record(3)], &vec![3; MAX_HASHES + 1]);
        pending.add(&[record(4)], &[4]);
        let (records, hashes) = take(&pending);
        assert_eq!((&records[MAX_RECORDS - 1..], hashes), (&[record(4)][..], vec![4]));
    }

    #[test]
    fn records_are_kept_up_to_a_limit_until_they_are_indexed_or_truncated() {
        let pending = Pending::new(MAX_RECORDS, 600);
        let range = |start: u64, end: u64| Position::new(start)..Position::new(end);
        let kept_at = |at| pending.kept_at(Position::new(at)).map(|kept| kept.positions);
        for start in [0, 200, 400, 600] {
            assert_eq!(pending.keep(range(start, start + 200), vec![0; 200]), start < 600);
        }
        assert!(pending.keeps_much());
        pending.drop_kept_from(Position::new(300));
        pending.keep(range(300, 350), vec![0; 50]);
        assert_eq!(kept_at(200), Some(range(200, 300)));
        assert_eq!(kept_at(300), Some(range(300, 350)));
        assert_eq!(kept_at(400), None);
        assert_eq!(pending.list.0.lock().kept_bytes, 0);
    }
}
