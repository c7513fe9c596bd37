//! Changes the entries of a queue for a segment that is restored, and repairs corrupt ones.

use std::ops::Range;
use std::sync::atomic::Ordering;

use super::close_files;
use crate::base::offsets::{Position, QueueOffset};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::Segment;
use crate::index::consume_queue::{ConsumeQueue, INDEX_ENTRY_BYTES, IndexEntry, Queues};

impl ConsumeQueue {
    /// Returns the entries that point into `segment`, and the fillers before them, with the first
    /// offset. They include the offsets `new`. `None` stands for a filler.
    pub(crate) fn entries_for(
        &self,
        segment: &Range<Position>,
        new: Option<Range<u64>>,
    ) -> Result<(u64, Vec<Option<IndexEntry>>)> {
        let from = self.bracket(segment.start, self.first_in_files()?)?.0;
        let to = self.bracket(segment.end, from)?.0;
        let offsets = match new {
            Some(new) => from.min(new.start)..to.max(new.end),
            None => from..to,
        };
        let mut entries = vec![None; (offsets.end - offsets.start) as usize];
        let first = QueueOffset::new(offsets.start);
        self.visit(first, QueueOffset::new(offsets.end), &mut |offset, entry| {
            entries[(offset - first) as usize] = entry.filter(|entry| !entry.is_filler());
        })?;
        Ok((offsets.start, entries))
    }

    /// Replaces the entries from offset `first` on, durably, with fillers where they are `None`.
    /// They point into the lost `segment`, of a log that is `indexed` up to a position.
    /// Requires: the index lock is held.
    pub(crate) fn replace_entries(
        &self,
        first: u64,
        entries: &[Option<IndexEntry>],
        segment: &Range<Position>,
        indexed: Position,
    ) -> Result<()> {
        self.open()?;
        self.min_until.store(0, Ordering::Release);
        let end = first + entries.len() as u64;
        if end > self.written.load(Ordering::Acquire) {
            let why = self.failure().unwrap_or_else(|| "they are not indexed".to_owned());
            let text = format!("cannot write entries of queue {}/{}: {why}", self.topic, self.id);
            return Err(Error::new(ErrorKind::Io, text));
        }
        let segment_len = self.files.segment_len();
        let position = Position::new(segment.end.get().next_multiple_of(segment_len));
        let mut next = IndexEntry { position, ..IndexEntry::FILLER };
        // After a prefix, the next message may be in the same segment.
        if segment.end < position
            && let Some((_, entry)) = self.bracket(segment.end, end)?.1
        {
            next = entry;
        } else if (segment.end..position).contains(&indexed) {
            // It has yet to be indexed. With this tag, no filler repeats it.
            next = IndexEntry { position: indexed, tag_code: i64::MAX, ..next };
        }
        let mut new = Vec::with_capacity(entries.len());
        for entry in entries.iter().rev() {
            match *entry {
                Some(entry) => {
                    new.push(entry);
                    next = entry;
                }
                None => new.push(IndexEntry::filler_before(next, segment_len)),
            }
        }
        new.reverse();
        self.files.extend_down_to(first, IndexEntry::filler_before(next, segment_len))?;
        // An entry stays a filler while its position changes, so that neither a reader nor a crash
        // finds half of a change.
        let mut steps: Vec<_> = new.iter().map(|entry| entry.to_filler()).collect();
        self.files.visit(first, end, &mut |offset, old| {
            let at = (offset - first) as usize;
            if let Some(old) = old.filter(|old| !old.is_filler()) {
                steps[at] = if old == new[at] { old } else { old.to_filler() };
            }
        })?;
        for entries in [steps, new] {
            let bytes: Vec<_> = entries.iter().flat_map(|entry| entry.encode()).collect();
            self.files.write_durably(first, &bytes)?;
        }
        Ok(())
    }

    /// Writes `entry` durably if the files have another one at `offset`. Returns true if they did.
    pub(crate) fn repair_entry(&self, offset: u64, entry: IndexEntry) -> Result<bool> {
        self.open()?;
        let _state = self.state.0.lock();
        let (first, end) = self.files.covered();
        let in_files = first..end.min(self.written.load(Ordering::Acquire));
        if !in_files.contains(&offset) || self.files.get(offset)? == Some(entry) {
            return Ok(false);
        }
        self.min_until.store(0, Ordering::Release);
        self.files.write_durably(offset, &entry.encode()).map(|()| true)
    }
}

/// In a read-only store: takes the entries up to the end of `offsets` from the files, in which the
/// writing process has restored them. A queue that was rebuilt without these messages has fillers
/// in memory instead, starts after them, or ends before them.
pub(crate) fn adopt_restored(queues: &Queues, queue: &ConsumeQueue, offsets: &Range<u64>) {
    let _opening = queues.opening.lock();
    let mut state = queue.state.0.lock();
    let min = queue.entry_bounds().min.get();
    if min <= offsets.start && offsets.end <= state.first {
        return;
    }
    // If the files are bad, their next use rebuilds the entries from the log.
    close_files(queue);
    let first = offsets.end.max(state.first);
    let outdated = first.min(state.end()) - state.first;
    state.entries.drain(..(outdated * INDEX_ENTRY_BYTES) as usize);
    state.first = first;
    queue.written.store(first, Ordering::Release);
    if queue.max.load(Ordering::Acquire) < first {
        queue.raise_next(first);
        queue.set_max(first);
    }
    drop(state);
    queue.lower_min(offsets.start);
}

/// Returns true if another program has deleted the file with the entry at `offset`.
pub(crate) fn has_vanished(queue: &ConsumeQueue, offset: u64) -> bool {
    queue.files.vanished_at(offset).is_some()
}

/// Returns the first offset of each file of a queue, if that is open.
pub(crate) fn file_starts(queue: &ConsumeQueue) -> impl Iterator<Item = u64> + use<> {
    let (first, end) = queue.files.covered();
    (first..end).step_by((queue.files.file_len() / INDEX_ENTRY_BYTES) as usize)
}

fn offsets_of(file: &Segment) -> Range<u64> {
    file.base().get() / INDEX_ENTRY_BYTES..file.end().get() / INDEX_ENTRY_BYTES
}

/// Returns the offsets of the entries that have to be written with the one at `offset`.
pub(crate) fn damaged_around(queue: &ConsumeQueue, offset: u64) -> Result<Range<u64>> {
    queue.open()?;
    match queue.files.vanished_at(offset) {
        Some(file) => Ok(offsets_of(&file)),
        None => queue.files.unreadable_around(offset),
    }
}

/// Overwrites `offsets` durably with `entries`, which are the first of them. Returns false if the
/// files have later ones.
pub(crate) fn overwrite(
    queue: &ConsumeQueue,
    offsets: &Range<u64>,
    mut entries: Vec<u8>,
) -> Result<bool> {
    let len = |end: u64| (end.saturating_sub(offsets.start) * INDEX_ENTRY_BYTES) as usize;
    let state = queue.state.0.lock();
    let written = len(state.first.min(offsets.end));
    if entries.len() < written || state.rebuilt_end.is_some() {
        return Ok(false);
    }
    entries.truncate(written);
    queue.min_until.store(0, Ordering::Release);
    if let Some(file) = queue.files.vanished_at(offsets.start)
        && offsets_of(&file) == *offsets
    {
        return queue.files.recreate(&file, &entries).map(|()| true);
    }
    entries.resize(len(offsets.end), 0);
    queue.files.overwrite(offsets.start, &entries)
}
