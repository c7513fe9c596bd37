//! Finds the messages of a queue whose records are in gaps of the log. A gap costs two binary
//! searches, however many messages it has.

use std::ops::Range;
use std::sync::atomic::Ordering;

use super::order::is_misplaced;
use super::{awaits_backfill, origin};
use crate::base::offsets::Position;
use crate::error::Result;
use crate::index::consume_queue::{ConsumeQueue, IndexEntry};

impl ConsumeQueue {
    /// Returns the offsets of the messages in each of the `gaps`, which are in order, with the
    /// index of the gap. `start` is the first offset that retention has not deleted, if that is
    /// known. The queue has assigned the offsets below `end`.
    ///
    /// A rebuilt queue has fillers instead of the entries of missing messages. They count for the
    /// first gap after the message before them.
    pub(crate) fn offsets_in(
        &self,
        gaps: &[Range<Position>],
        start: Option<u64>,
        end: u64,
    ) -> Result<Vec<(usize, Range<u64>)>> {
        let first = self.first_in_files()?;
        let mut found = Vec::new();
        let mut low = first;
        let mut at = 0;
        while let Some(gap) = gaps.get(at) {
            let (mut from, next) = self.bracket(gap.start, low)?;
            if from == first && at == 0 && !awaits_backfill(self) {
                // No message precedes these offsets. Retention may have deleted their messages.
                let kept = match next {
                    Some((offset, _)) => offset,
                    None => self.entry_bounds().max.get(),
                };
                from = start.map_or(kept, |start| start.min(kept));
            }
            let after = match next {
                Some((_, entry)) if entry.position < gap.end => {
                    self.bracket(gap.end, from.max(low))?.1
                }
                _ => next,
            };
            let to = after.map_or(end, |(offset, _)| offset);
            if from < to {
                found.push((at, from..to));
            }
            let Some((offset, entry)) = after else { break };
            low = offset;
            at = gaps.partition_point(|gap| gap.end <= entry.position).max(at + 1);
        }
        Ok(found)
    }

    /// Makes the queue start at a lost message until retention passes the given position, even if
    /// its first entry is later. `None` ends this.
    pub(crate) fn set_first_lost(&self, lost: Option<(u64, Position)>) {
        let (offset, until) = lost.unwrap_or((u64::MAX, Position::ZERO));
        self.lost_until.store(until.get(), Ordering::Release);
        self.lost_from.store(offset, Ordering::Release);
    }

    /// Returns true if the queue keeps no entry of a message before `offset`.
    pub(crate) fn has_none_before(&self, offset: u64) -> Result<bool> {
        Ok(self.next_entry(self.entry_bounds().min.get(), offset)?.is_none())
    }

    /// Returns the first offset that has an entry. A rebuild raises the start of the queue past its
    /// missing messages, but keeps their files.
    pub(crate) fn first_in_files(&self) -> Result<u64> {
        self.open()?;
        let min = self.entry_bounds().min.get();
        let (first, end) = self.files.covered();
        Ok(if min <= end && !awaits_backfill(self) { first.min(min) } else { min })
    }

    /// Returns the offset after the last message before `position`, or `low` if there is none from
    /// that offset on, and the first message at or after `position`. Only fillers are in between.
    ///
    /// A message whose position is corrupt does not count as an earlier one.
    pub(crate) fn bracket(&self, position: Position, low: u64) -> Result<(u64, Option<Message>)> {
        let mut found = bisect(self, position, low..self.entry_bounds().max.get())?;
        // A position that is too low leads the search astray, but then that ends right after it.
        if let Some((offset, entry)) = found.before
            && is_misplaced(self, offset, entry)
        {
            found = bisect(self, position, low..offset)?;
            found.after.get_or_insert((offset, entry));
        }
        Ok((found.before.map_or(low, |(offset, _)| offset + 1), found.after))
    }
}

/// The offset and the entry of a message.
type Message = (u64, IndexEntry);

/// The messages around a position.
struct Around {
    before: Option<Message>,
    after: Option<Message>,
}

/// Finds the messages at the `offsets` that are next to `position`, by a binary search.
fn bisect(queue: &ConsumeQueue, position: Position, mut offsets: Range<u64>) -> Result<Around> {
    let mut around = Around { before: None, after: None };
    while !offsets.is_empty() {
        let middle = offsets.start.midpoint(offsets.end);
        match queue.next_entry(middle, offsets.end)? {
            Some((offset, entry)) if entry.position < position => {
                around.before = Some((offset, entry));
                offsets.start = offset + 1;
            }
            found => {
                around.after = found.or(around.after);
                offsets.end = middle;
            }
        }
    }
    Ok(around)
}

/// Returns the offset after the last message of a queue before `position`, if it has any there.
pub fn end_of_messages_before(queue: &ConsumeQueue, position: Position) -> Result<Option<u64>> {
    let min = queue.entry_bounds().min.get();
    if position.get() < queue.min_until.load(Ordering::Acquire) {
        return Ok(None);
    }
    let (end, _) = queue.bracket(position, min)?;
    Ok(Some(end).filter(|end| min < *end))
}

/// Gives the queue of a copy the [`origin`] that it has in its source, unless it has earlier
/// messages: their entries still have to be repaired from their records.
pub fn adopt_origin(queue: &ConsumeQueue, position: Position) -> Result<()> {
    if origin(queue) < position && end_of_messages_before(queue, position)?.is_none() {
        queue.origin.store(position.get(), Ordering::Release);
    }
    Ok(())
}

/// Returns true if a queue has an offset whose record is in `range`, or may be.
pub fn may_have_record_in(queue: &ConsumeQueue, range: &Range<Position>) -> Result<bool> {
    let min = queue.entry_bounds().min.get();
    let (from, next) = queue.bracket(range.start, min)?;
    // A placeholder only points to the first range that may have its record.
    let previous = if from > min { queue.next_entry(from - 1, from)? } else { None };
    if previous.is_some_and(|(_, entry)| entry.is_placeholder()) {
        return Ok(true);
    }
    Ok(match next {
        Some((offset, entry)) => from < offset || entry.position < range.end,
        None => from < queue.reserved_end().get(),
    })
}
