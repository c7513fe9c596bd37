//! The end of a queue, which may be past its last message: offsets stay reserved after their
//! records were deleted or lost.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{awaits_backfill, is_forgotten};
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
        let mut position = match self.entry_before(first)? {
            Some(last) if !last.is_filler() => last.end(),
            _ => Position::ZERO,
        };
        let mut end = first;
        loop {
            let stop = end + CHUNK_ENTRIES;
            self.files.visit(end, stop, &mut |offset, entry| {
                if offset != end {
                    return;
                }
                let Some(entry) = entry else { return };
                let is_record = u64::from(entry.size) >= MIN_RECORD_BYTES;
                if entry.is_filler() {
                    end += 1;
                } else if is_record && (position..limit).contains(&entry.position) {
                    position = entry.end();
                    end += 1;
                }
            })?;
            if end < stop {
                return Ok(if end > first { Some(QueueOffset::new(end)) } else { None });
            }
        }
    }

    /// Returns the entry that the files have just before `offset`.
    fn entry_before(&self, offset: u64) -> Result<Option<IndexEntry>> {
        if offset == 0 { Ok(None) } else { self.files.get(offset - 1) }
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
            // In this order, readers never see messages between the two bounds.
            self.start_at(&mut state, floor.get());
            self.set_max(floor.get());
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
            let is_deleted = match self.entry_before(end)? {
                Some(last) => last.is_filler() || last.position < start,
                None => false,
            };
            if end < floor.get() || !is_deleted {
                return self.files.truncate(0);
            }
        }
        self.files.truncate(end)
    }

    /// Durably corrects the fillers that a rebuild has kept before the first message, unless they
    /// fit the `log`. No record can replace one that is corrupt, or that a truncation has left past
    /// the end, and the next message would have a lower position.
    pub(crate) fn correct_kept_fillers(&self, log: &Range<Position>) -> Result<()> {
        let segment_len = self.files.segment_len();
        let Bounds { min, max } = self.entry_bounds();
        let mut wrong = Vec::new();
        self.files.visit(0, min.get(), &mut |offset, entry| {
            if let Some(entry) = entry
                && entry.is_filler()
                && entry.position >= log.start
                && !entry.fills_gap_before_end(log.end, segment_len)
            {
                wrong.push((offset, entry));
            }
        })?;
        for run in wrong.chunk_by(|(offset, _), (next, _)| offset + 1 == *next) {
            let (first, _) = run[0];
            let next = match self.next_entry(first, max.get())? {
                Some((_, next)) => next,
                None => IndexEntry { position: log.end, ..IndexEntry::FILLER },
            };
            let filler = IndexEntry::filler_before(next, segment_len);
            let mut bytes = Vec::new();
            for (_, old) in run {
                bytes.extend(if old.is_unused() { filler.to_unused() } else { filler }.encode());
            }
            self.files.write_durably(first, &bytes)?;
        }
        Ok(())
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
        if max < self.reserved_end() {
            return true;
        }
        min == max
            && !awaits_backfill(self)
            && self.open().is_ok()
            && self.in_memory() == 0
            && self.files.covered().1 < max.get()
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
        let mut reservations = NextOffsets::new();
        for queue in self.all().into_iter().filter(|queue| !is_forgotten(queue)) {
            let Bounds { min, max } = queue.entry_bounds();
            let end = queue.reserved_end();
            let is_last_lost = queue.reserved.load(Ordering::Acquire) == max.get();
            if end > max || (min == max || is_last_lost) && max > QueueOffset::ZERO {
                reservations.insert((queue.topic().to_owned(), queue.id()), end);
            }
        }
        reservations
    }

    /// Returns true if the files of a queue do not show where it continues.
    #[must_use]
    pub fn lack_last_entries(&self) -> bool {
        self.all().iter().any(|queue| queue.lacks_last_entry())
    }

    /// Adds `filler` for the reserved offsets that the files of `queues` do not show.
    pub(crate) fn fill_reserved(&self, queues: &[Arc<ConsumeQueue>], filler: IndexEntry) {
        for queue in queues.iter().filter(|queue| queue.lacks_last_entry()) {
            if queue.fill_reserved(filler) {
                self.worklists.lock().unpublished.push(Arc::clone(queue));
            }
        }
        self.publish(Position::ZERO);
    }
}
