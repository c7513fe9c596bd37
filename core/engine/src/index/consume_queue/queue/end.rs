//! The end of a queue, which may be past its last message: offsets stay reserved after their
//! records were deleted or lost.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::{NextOffsets, Position, QueueOffset};
use crate::error::Result;
use crate::index::consume_queue::{Bounds, ConsumeQueue, IndexEntry, Queues};
use crate::record::MIN_RECORD_BYTES;

/// Number of entries that are examined at a time.
const CHUNK_ENTRIES: u64 = 200;

impl ConsumeQueue {
    /// Returns the end of the entries that the files contain after the last message, if there are
    /// any. Their records are missing. Entries of records at or after `limit` do not count.
    pub fn end_in_files(&self, limit: Position) -> Result<Option<QueueOffset>> {
        self.open()?;
        let first = self.state.0.lock().end().max(self.files.covered().0);
        let last = first.checked_sub(1).map_or(Ok(None), |last| self.files.get(last))?;
        let mut position =
            last.filter(|last| !last.is_filler()).map_or(Position::ZERO, IndexEntry::end);
        let mut end = first;
        loop {
            let stop = end + CHUNK_ENTRIES;
            self.files.visit(end, stop, &mut |offset, entry| {
                let Some(entry) = entry.filter(|_| offset == end) else { return };
                let is_record = u64::from(entry.size) >= MIN_RECORD_BYTES;
                if entry.is_filler() {
                    end += 1;
                } else if is_record && (position..limit).contains(&entry.position) {
                    position = entry.end();
                    end += 1;
                }
            })?;
            if end < stop {
                return Ok((end > first).then(|| QueueOffset::new(end)));
            }
        }
    }

    /// Returns the offset after the last one that was indexed or reserved.
    #[must_use]
    pub fn reserved_end(&self) -> QueueOffset {
        self.entry_bounds().max.max(QueueOffset::new(self.reserved.load(Ordering::Acquire)))
    }

    /// Releases the offsets that were assigned but not indexed. Requires: the log is fenced, and
    /// the index lock is held.
    pub(crate) fn release_unindexed(&self) {
        self.next.0.store(self.reserved_end().get(), Ordering::Relaxed);
    }

    /// Reserves the offsets below `floor`, which are not assigned again. An empty queue then starts
    /// at `floor`.
    pub(crate) fn reserve_below(&self, floor: QueueOffset) {
        let mut state = self.state.0.lock();
        if self.is_empty(&state) && self.bounds().max < floor {
            self.set_max(floor.get());
            self.start_at(&mut state, floor.get());
        }
        self.reserve_in_place(floor);
    }

    /// Like [`ConsumeQueue::reserve_below`], but an empty queue stays at the end of its files.
    pub(crate) fn reserve_in_place(&self, floor: QueueOffset) {
        self.reserved.fetch_max(floor.get(), Ordering::AcqRel);
        self.raise_next(floor.get());
    }

    /// Allows a gap before the message with offset `floor`, even if it exceeds the usual limit.
    pub(crate) fn expect_gap(&self, floor: QueueOffset) {
        let mut state = self.state.0.lock();
        state.gap_end = state.gap_end.max(floor.get());
    }

    /// Removes everything after the last entry from the files. Otherwise stale entries could become
    /// valid again after another crash, as they can in RocketMQ.
    ///
    /// The queue is about to continue at `floor` or later, in a log that begins at `start`. If it
    /// is empty, its files are only kept if they lead up to that offset with deleted messages.
    pub(crate) fn trim(&self, floor: QueueOffset, start: Position) -> Result<()> {
        self.open()?;
        let state = self.state.0.lock();
        let end = state.end();
        if self.is_empty(&state) {
            let last = end.checked_sub(1).map_or(Ok(None), |last| self.files.get(last))?;
            let is_deleted = last.is_some_and(|last| last.is_filler() || last.position < start);
            if end < floor.get() || !is_deleted {
                return self.files.truncate(0);
            }
        }
        self.files.truncate(end)
    }

    /// Returns the position of the last message, if its entry is in the files.
    pub(crate) fn last_position(&self) -> Result<Option<Position>> {
        let Some(last) = self.entry_bounds().max.get().checked_sub(1) else { return Ok(None) };
        self.open()?;
        Ok(self.files.get(last)?.filter(|entry| !entry.is_filler()).map(|entry| entry.position))
    }

    /// Returns true if the files do not show where the queue continues.
    fn lacks_last_entry(&self) -> bool {
        let Bounds { min, max } = self.entry_bounds();
        let is_uncovered =
            || self.open().is_ok() && self.in_memory() == 0 && self.files.covered().1 < max.get();
        max < self.reserved_end() || min == max && is_uncovered()
    }

    /// Adds fillers up to the end of the reserved offsets. Returns true if the queue must be listed
    /// for the next [`Queues::publish`].
    fn fill_reserved(&self, filler: IndexEntry) -> bool {
        let mut state = self.state.0.lock();
        let end = self.reserved_end().get();
        assert!(end > 0, "a queue that lacks an entry has an offset");
        if self.is_empty(&state) && state.first == end {
            state.first = end - 1;
            self.written.store(end - 1, Ordering::Release);
        }
        while state.end() < end {
            state.entries.extend_from_slice(&filler.encode());
        }
        !std::mem::replace(&mut state.is_listed, true)
    }
}

impl Queues {
    /// Returns the next offsets that do not follow from the log: those of queues whose last
    /// messages were deleted or lost.
    #[must_use]
    pub(crate) fn reservations(&self) -> NextOffsets {
        let reservation = |queue: &Arc<ConsumeQueue>| {
            let Bounds { min, max } = queue.entry_bounds();
            let end = queue.reserved_end();
            let is_last_lost = queue.reserved.load(Ordering::Acquire) == max.get();
            let is_reserved = end > max || (min == max || is_last_lost) && max > QueueOffset::ZERO;
            is_reserved.then(|| ((queue.topic().to_owned(), queue.id()), end))
        };
        self.all().iter().filter_map(reservation).collect()
    }

    /// Returns true if the files of a queue do not show where it continues.
    #[must_use]
    pub fn lack_last_entries(&self) -> bool {
        self.all().iter().any(|queue| queue.lacks_last_entry())
    }

    /// Adds `filler` for the reserved offsets that the files do not show.
    pub(crate) fn fill_reserved(&self, filler: IndexEntry) {
        for queue in self.all().iter().filter(|queue| queue.lacks_last_entry()) {
            if queue.fill_reserved(filler) {
                self.unpublished.lock().push(Arc::clone(queue));
            }
        }
        self.publish(Position::ZERO);
    }
}
