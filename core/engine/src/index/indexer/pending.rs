//! The list through which appenders pass metadata of new records to the index step.
//!
//! Without it the index step would read each record again and fetch its bytes from the cache of the
//! core that has just written them, which takes a third of the time of a small append. It would
//! also stop at a disk that has died since. Records of another process or node, and records that
//! did not fit, are read from the log.

use std::mem;

use crate::base::offsets::Position;
use crate::base::sync::{CachePadded, Mutex};

/// The list has room for this many hashes for each record.
const HASHES_PER_RECORD: usize = 4;

/// It stops growing at this multiple of its length, in case indexing has stopped.
const MAX_GROWTH: usize = 4;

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

/// Appended records that were not taken yet, in log order, and the hashes of their keys. Some
/// records may be missing. No other lock is taken while its own is held.
#[derive(Debug)]
pub(crate) struct Pending {
    list: CachePadded<Mutex<(Vec<RecordInfo>, Vec<u32>)>>,
    max_records: usize,
}

impl Pending {
    pub(super) fn new(max_records: usize) -> Self {
        Self { list: CachePadded(Mutex::default()), max_records }
    }

    /// Adds records that are about to be published, in log order, and their hashes. Adds none of
    /// them, and returns false, if there is not enough room.
    ///
    /// Requires: the append lock is held.
    #[inline]
    pub(crate) fn add(&self, records: &[RecordInfo], hashes: &[u32]) -> bool {
        let (all_records, all_hashes) = &mut *self.list.0.lock();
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

    /// Like [`Pending::add`], but makes room if it can. The caller then has to index the records.
    pub(crate) fn add_excess(&self, records: &[RecordInfo], hashes: &[u32]) -> bool {
        let (all_records, all_hashes) = &mut *self.list.0.lock();
        let used = all_records.len().max(all_hashes.len() / HASHES_PER_RECORD);
        let has_room = used < MAX_GROWTH * self.max_records
            && all_records.try_reserve(records.len()).is_ok()
            && all_hashes.try_reserve(hashes.len()).is_ok();
        if has_room {
            all_records.extend_from_slice(records);
            all_hashes.extend_from_slice(hashes);
        }
        has_room
    }

    /// Returns how many batches of other work the index step may do before it takes records again:
    /// none while the list is close to full.
    pub(crate) fn spare_batches(&self) -> usize {
        if self.list.0.lock().0.len() < self.max_records * 3 / 4 { 2 } else { 0 }
    }

    /// Replaces the content of `records` and `hashes` with all that waits. The buffers are swapped,
    /// so an appender never waits for a copy.
    pub(crate) fn take(&self, records: &mut Vec<RecordInfo>, hashes: &mut Vec<u32>) {
        records.clear();
        hashes.clear();
        if self.list.0.lock().0.is_empty() {
            return;
        }
        self.reserve(records, hashes);
        let (all_records, all_hashes) = &mut *self.list.0.lock();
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
            log::debug!("the index step reads new records from the log for now: {error}");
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
        let pending = Pending::new(MAX_RECORDS);
        pending.add(&[record(0), record(1)], &[10, 11]);
        pending.add(&[record(2)], &[12]);
        assert_eq!(take(&pending), ((0..3).map(record).collect(), vec![10, 11, 12]));
        assert_eq!(take(&pending), (vec![], vec![]));
    }

    #[test]
    fn appenders_always_find_buffers_of_full_size() {
        let pending = Pending::new(MAX_RECORDS);
        for number in 0..3 {
            pending.add(&[record(number)], &[number]);
            let (records, hashes) = take(&pending);
            assert!(records.capacity() >= MAX_RECORDS && hashes.capacity() >= MAX_HASHES);
        }
    }

    #[test]
    fn full_list_omits_whole_batches() {
        let pending = Pending::new(MAX_RECORDS);
        pending.add(&vec![record(0); MAX_RECORDS - 1], &[]);
        assert_eq!(pending.spare_batches(), 0);
        pending.add(&[record(1), record(2)], &[1, 2]);
        pending.add(&[record(3)], &vec![3; MAX_HASHES + 1]);
        pending.add(&[record(4)], &[4]);
        let (records, hashes) = take(&pending);
        assert_eq!((&records[MAX_RECORDS - 1..], hashes), (&[record(4)][..], vec![4]));
    }

    #[test]
    fn the_list_grows_only_to_a_limit() {
        let pending = Pending::new(MAX_RECORDS);
        let batch = vec![record(0); MAX_GROWTH * MAX_RECORDS];
        assert!(!pending.add(&batch, &[]));
        assert!(pending.add_excess(&batch, &[]));
        assert!(!pending.add_excess(&[record(1)], &[]));
        assert_eq!(take(&pending).0, batch);
    }
}
