//! Placeholders: the entries of offsets that may have been assigned in records which went missing
//! before they were indexed. Each one later becomes the entry of its record, or a filler.

use std::ops::Range;
use std::sync::atomic::Ordering;

use super::{Bounds, ConsumeQueue, begin_again};
use crate::base::offsets::{Position, QueueOffset};
use crate::error::{Error, ErrorKind, Result};
use crate::index::consume_queue::IndexEntry;

/// Number of entries that are examined at a time.
const CHUNK_ENTRIES: u64 = 1024;

/// What it means that the log has no record for a placeholder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Absence<'a> {
    /// The offset never had one.
    Unused,
    /// The record may have been in a part that is lost or corrupt.
    Lost,
    /// Likewise, unless it can be in one of these ranges, which are read again later.
    Skipped(&'a [Range<Position>]),
}

/// Returns the offset after the last entry that was added, visible or not.
pub(crate) fn added_end(queue: &ConsumeQueue) -> u64 {
    queue.state.0.lock().end()
}

/// Returns the first offset from `from` on that has no placeholder.
pub fn end_of_placeholders(queue: &ConsumeQueue, from: u64) -> Result<u64> {
    end_of_run(queue, from, IndexEntry::is_placeholder)
}

/// Returns the first offset from `from` on that has, or may have had, a message.
pub fn end_of_unused(queue: &ConsumeQueue, from: u64) -> Result<u64> {
    end_of_run(queue, from, IndexEntry::is_unused)
}

fn end_of_run(queue: &ConsumeQueue, from: u64, is_in_run: fn(IndexEntry) -> bool) -> Result<u64> {
    let mut end = QueueOffset::new(from);
    loop {
        // Most runs are empty.
        let stop = end + (end.get() - from).clamp(1, CHUNK_ENTRIES);
        queue.visit(end, stop, &mut |offset, entry| {
            if offset == end && entry.is_some_and(is_in_run) {
                end += 1;
            }
        })?;
        if end < stop {
            return Ok(end.get());
        }
    }
}

/// Returns the first of the ordered `ranges` that ends after `position`, unless it follows `next`.
pub(super) fn first_within(
    ranges: &[Range<Position>],
    position: Position,
    next: Option<IndexEntry>,
) -> Option<&Range<Position>> {
    let range = ranges.get(ranges.partition_point(|range| range.end <= position))?;
    next.is_none_or(|next| range.start < next.position).then_some(range)
}

/// Replaces the placeholders that point into `range`, durably. `found` has the offsets and entries
/// of the records there, in order. The call may be repeated after an error or a crash.
pub(crate) fn resolve(
    queue: &ConsumeQueue,
    range: &Range<Position>,
    found: &[(u64, IndexEntry)],
    absence: Absence<'_>,
) -> Result<()> {
    let low = queue.first_in_files()?;
    let (mut first, _) = queue.bracket(range.start, low)?;
    let (_, mut after) = queue.bracket(range.end, first)?;
    if let Absence::Skipped(_) = absence {
        // A placeholder only points to the first range that may have its record, and an interrupted
        // call leaves them out of order.
        while first > low && !has_message(queue, first - 1)? {
            first -= 1;
        }
        while let Some((offset, _)) = after.filter(|(_, entry)| entry.is_placeholder()) {
            after = queue.next_entry(offset + 1, queue.entry_bounds().max.get())?;
        }
    }
    let end = after.map_or(queue.entry_bounds().max.get(), |(offset, _)| offset);
    let mut old = Vec::new();
    queue.visit(QueueOffset::new(first), QueueOffset::new(end), &mut |offset, entry| {
        old.push((offset.get(), entry.unwrap_or(IndexEntry::FILLER)));
    })?;
    let segment_len = queue.files.segment_len();
    let mut next = after.map(|(_, entry)| entry);
    let mut steps = Vec::new();
    for &(offset, entry) in old.iter().rev() {
        let filler = match next {
            Some(next) => IndexEntry::filler_before(next, segment_len),
            None if range.end.get() < segment_len => IndexEntry::FILLER,
            None => IndexEntry::filler_before(IndexEntry::placeholder(range.end + 1), segment_len),
        };
        let new = match found.binary_search_by_key(&offset, |(offset, _)| *offset) {
            Ok(at) => found[at].1,
            // Only a placeholder has this size, or a filler that an earlier call has begun.
            Err(_) if entry.size != 1 && !entry.is_placeholder() => entry,
            Err(at) => match absence {
                Absence::Unused => filler.to_unused(),
                Absence::Lost => filler,
                Absence::Skipped(_) if !entry.is_placeholder() => filler,
                Absence::Skipped(_) if entry.position >= range.end => entry,
                Absence::Skipped(ranges) => {
                    let previous = found[..at].last().map(|(_, previous)| previous.position);
                    let from = previous.unwrap_or(entry.position.min(range.start));
                    let other = first_within(ranges, from, next);
                    other.map_or(filler, |other| IndexEntry::placeholder(other.end))
                }
            },
        };
        if !new.is_filler() {
            next = Some(new);
        }
        steps.push([halfway(entry, new), new]);
    }
    // Otherwise they are written even without a change: an earlier flush may have failed.
    if steps.is_empty() {
        return Ok(());
    }
    if end > queue.written.load(Ordering::Acquire) {
        let text = "the placeholders of the queue are not written yet";
        return Err(Error::new(ErrorKind::Io, text).at(&queue.files.dir));
    }
    queue.min_until.store(0, Ordering::Release);
    for step in 0..2 {
        let bytes: Vec<_> = steps.iter().rev().flat_map(|entries| entries[step].encode()).collect();
        queue.files.write_durably(old[0].0, &bytes)?;
    }
    Ok(())
}

fn has_message(queue: &ConsumeQueue, offset: u64) -> Result<bool> {
    Ok(queue.next_entry(offset, offset + 1)?.is_some_and(|(_, entry)| !entry.is_placeholder()))
}

/// Returns what is written before `new`, so that neither a reader nor a crash finds a message with
/// the wrong position, or a filler in the place of a message.
fn halfway(old: IndexEntry, new: IndexEntry) -> IndexEntry {
    if old == new {
        old
    } else if new.is_unused() {
        old.to_unused()
    } else if new.is_filler() {
        old.to_filler()
    } else {
        new.to_placeholder()
    }
}

/// In a read-only store: reads the entries within `bounds` from the files of the writing process,
/// which replaces the placeholders there. Leaves out those of the records from `end` on.
pub(crate) fn adopt_files(queue: &ConsumeQueue, bounds: Bounds, end: Position) -> Result<()> {
    let mut state = queue.state.0.lock();
    let mut max = bounds.max.get();
    queue.files.load(max)?;
    queue.files.refresh()?;
    while max > bounds.min.get() && queue.files.get(max - 1)?.is_some_and(|one| one.position >= end)
    {
        max -= 1;
    }
    if max < queue.max.load(Ordering::Acquire) {
        begin_again(queue, &mut state);
        queue.files.load(max)?;
    }
    state.entries.clear();
    state.first = max;
    queue.is_open.store(true, Ordering::Release);
    queue.min_until.store(0, Ordering::Release);
    queue.min.store(bounds.min.get(), Ordering::Release);
    queue.written.store(max, Ordering::Release);
    queue.raise_next(max);
    queue.set_max(max);
    Ok(())
}
