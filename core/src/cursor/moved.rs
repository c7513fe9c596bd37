//! [`Moved`]: where the copies of a queue's messages are, and reading the queue through them.
//!
//! An entry does not say that its message is unfinished. So finishing a moved job writes no more
//! than finishing any other, and cleaning removes the entry later.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::Range;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::engine::losses::are_queues_provisional;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::consume_queue::{Bounds, ConsumeQueue, QueueRef};
use spanlog_engine::read::{
    Batch, MOVED_TOPIC, ReadStatus, end_batch, end_of_unreadable, lost_range_of, read_copy,
};
use spanlog_engine::record::MessageView;

use crate::cursor::provisional::first_offline;

/// Returns some consecutive unfinished offsets, beginning with the first one from an offset on. The
/// range is empty if there is none.
pub type Unfinished<'a> = &'a dyn Fn(u64) -> Range<u64>;

/// The messages of a queue that have copies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Moved {
    /// By the offset after the last message, which does not change while a run is processed.
    runs: BTreeMap<u64, Run>,
    /// The keys of the runs that have to be saved or removed.
    changed: BTreeSet<u64>,
    /// The first copy and the first offset that [`Moved::forget_deleted`] has kept. Not saved.
    kept_from: [u64; 2],
}

/// Consecutive messages with consecutive copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The offset of the first message.
    pub start: u64,
    /// The offset of its copy.
    pub copy: u64,
}

impl Run {
    /// Returns the part from `offset` on.
    fn from(self, offset: u64) -> Self {
        Self { start: offset, copy: self.copy + (offset - self.start) }
    }
}

/// Consecutive messages, with the offset of the first copy if they have consecutive copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    pub offsets: Range<u64>,
    pub copy: Option<u64>,
}

impl Piece {
    /// Returns the offsets of the copies.
    pub fn copies(&self) -> Option<Range<u64>> {
        self.copy.map(|copy| copy..copy + (self.offsets.end - self.offsets.start))
    }
}

/// Where a read finds the message at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// In its queue, like all later ones.
    Queue,
    /// In its queue, like the later ones before this offset.
    QueueUntil(u64),
    /// In the copy at this offset.
    Copy(u64),
}

/// Returns the queue that has the copies of all cursors.
pub fn copies(engine: &Engine) -> Option<QueueRef<'_>> {
    engine.queues().find(MOVED_TOPIC, 0)
}

/// Returns those of the indexed offsets whose records were lost or destroyed.
pub fn missing_records(
    engine: &Engine,
    queue: &ConsumeQueue,
    offsets: Range<u64>,
) -> Result<Vec<u64>> {
    let reader = engine.log().reader();
    let mut missing = Vec::new();
    let bounds = queue.bounds();
    let start = QueueOffset::new(offsets.start).max(bounds.min);
    let end = QueueOffset::new(offsets.end).min(bounds.max);
    let mut next = start.get();
    queue.visit(start, end, &mut |at, entry| {
        // A rebuilt queue has no file for lost messages at its start.
        missing.extend(next..at.get());
        next = at.get() + 1;
        let is_lost = |entry| lost_range_of(&reader, queue, at.get(), entry).is_some();
        if entry.is_none_or(|one| one.is_filler() || is_lost(one)) {
            missing.push(at.get());
        }
    })?;
    missing.extend(next..end.get());
    Ok(missing)
}

impl Moved {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Returns the offset after the last message with a copy, or 0. In a backup, the queue may end
    /// earlier, because it lacks the originals.
    #[inline]
    pub fn end(&self) -> u64 {
        self.runs.last_key_value().map_or(0, |(&end, _)| end)
    }

    /// Returns the offset below which only copies are left of a queue with these bounds.
    pub fn originals_from(&self, bounds: Bounds) -> u64 {
        let min = bounds.min.get();
        if bounds.min == bounds.max { min.max(self.end()) } else { min }
    }

    /// Returns the first run that ends after `offset`, with its end.
    fn run_from(&self, offset: u64) -> Option<(u64, Run)> {
        self.runs.range((Excluded(offset), Unbounded)).next().map(|(&end, &run)| (end, run))
    }

    #[inline]
    pub fn place(&self, offset: u64) -> Place {
        if self.is_empty() {
            return Place::Queue;
        }
        match self.run_from(offset) {
            Some((_, run)) if run.start <= offset => Place::Copy(run.from(offset).copy),
            Some((_, run)) => Place::QueueUntil(run.start),
            None => Place::Queue,
        }
    }

    pub fn contains(&self, offset: u64) -> bool {
        matches!(self.place(offset), Place::Copy(_))
    }

    /// Returns the unfinished messages `within` a range, in order.
    pub fn pieces(&self, within: Range<u64>, unfinished: Unfinished<'_>) -> Vec<Piece> {
        let mut pieces: Vec<Piece> = Vec::new();
        let mut at = within.start;
        while at < within.end {
            let Range { start, end } = unfinished(at);
            if start >= end.min(within.end) {
                break;
            }
            let (copy, limit) = match self.run_from(start) {
                Some((limit, run)) if run.start <= start => (Some(run.from(start).copy), limit),
                Some((_, run)) => (None, run.start),
                None => (None, u64::MAX),
            };
            at = end.min(limit).min(within.end);
            match pieces.last_mut() {
                Some(last)
                    if last.offsets.end == start && last.copies().map(|all| all.end) == copy =>
                {
                    last.offsets.end = at;
                }
                _ => pieces.push(Piece { offsets: start..at, copy }),
            }
        }
        pieces
    }

    /// Returns the unfinished messages below `end` that have copies.
    pub fn copied_below(&self, end: u64, unfinished: Unfinished<'_>) -> Vec<Piece> {
        let mut pieces = self.pieces(0..end.min(self.end()), unfinished);
        pieces.retain(|piece| piece.copy.is_some());
        pieces
    }

    /// Returns the messages from `start` on that have copies, finished or not.
    pub fn copied_from(&self, start: u64) -> Vec<Piece> {
        let mut pieces = self.pieces(start..self.end(), &|at| at..u64::MAX);
        pieces.retain(|piece| piece.copy.is_some());
        pieces
    }

    /// Records the latest copy of a message.
    pub fn insert(&mut self, offset: u64, copy: u64) {
        self.remove(offset..offset + 1);
        let mut run = Run { start: offset, copy };
        if let Some(&before) = self.runs.get(&offset)
            && before.from(offset) == run
        {
            run = before;
            self.set(offset, None);
        }
        self.set(offset + 1, Some(run));
    }

    /// Forgets the copies of these messages.
    pub fn remove(&mut self, offsets: Range<u64>) {
        while let Some((end, run)) = self.run_from(offsets.start)
            && run.start.max(offsets.start) < offsets.end
        {
            self.set(end, (offsets.end < end).then(|| run.from(offsets.end)));
            if run.start < offsets.start {
                self.set(offsets.start, Some(run));
            }
        }
    }

    /// Forgets the copy of a message, unless it has got a later one.
    pub fn remove_copy(&mut self, offset: u64, copy: u64) {
        if self.place(offset) == Place::Copy(copy) {
            self.remove(offset..offset + 1);
        }
    }

    fn set(&mut self, end: u64, run: Option<Run>) {
        match run {
            Some(run) => self.runs.insert(end, run),
            None => self.runs.remove(&end),
        };
        self.changed.insert(end);
    }

    /// Replaces each run by the part that `kept` returns, given all its offsets.
    fn retain(&mut self, kept: impl Fn(Range<u64>, Run) -> Range<u64>) {
        let mut removed = Vec::new();
        for (&end, &run) in &self.runs {
            let kept = kept(run.start..end, run);
            removed.extend([run.start..kept.start.min(end), kept.end..end]);
        }
        for offsets in removed.into_iter().filter(|offsets| !offsets.is_empty()) {
            self.remove(offsets);
        }
    }

    /// Forgets the runs that have no unfinished message.
    pub fn forget_finished(&mut self, unfinished: Unfinished<'_>) {
        self.retain(|offsets, _| {
            let first = unfinished(offsets.start);
            let is_needed = !first.is_empty() && first.start < offsets.end;
            if is_needed { offsets } else { offsets.end..offsets.end }
        });
    }

    /// Forgets the copies that retention has deleted, and those of a queue whose topic was deleted.
    #[inline]
    pub fn forget_deleted(&mut self, engine: &Engine, (topic, queue): (&str, u32)) {
        if self.is_empty() {
            return;
        }
        // A provisional queue also begins after its offline copies.
        let copies = copies(engine).filter(|_| !are_queues_provisional(engine));
        let first_copy = copies.map_or(0, |copies| copies.bounds().min.get());
        let first = engine.queues().find(topic, queue).map_or(0, |queue| queue.deleted_below());
        if self.kept_from != [first_copy, first] {
            self.kept_from = [first_copy, first];
            self.retain(|offsets, run| {
                let start = offsets.start.saturating_add(first_copy.saturating_sub(run.copy));
                start.max(first)..offsets.end
            });
        }
    }

    /// Forgets the copies from `end` on, whose offsets will be assigned again. Returns true if
    /// there were any.
    pub fn truncate(&mut self, end: u64) -> bool {
        let before = self.runs.clone();
        self.retain(|offsets, run| {
            offsets.start..offsets.end.min(run.start.saturating_add(end.saturating_sub(run.copy)))
        });
        self.runs != before
    }

    /// Adds a run that was saved. Returns `None` if it is invalid.
    #[must_use]
    pub fn load(&mut self, end: u64, run: Run) -> Option<()> {
        let is_free = self.run_from(run.start).is_none_or(|(_, next)| end <= next.start);
        let is_in_range = end.max(run.copy) <= i64::MAX.unsigned_abs();
        (run.start < end && is_free && is_in_range).then(|| {
            self.runs.insert(end, run);
        })
    }

    #[inline]
    pub fn is_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Returns the runs that have to be saved by their keys, and `None` for those to be removed.
    pub fn changes(&self) -> impl Iterator<Item = (u64, Option<Run>)> {
        self.changed.iter().map(|end| (*end, self.runs.get(end).copied()))
    }

    /// Returns the keys that the journal may have.
    pub fn saved_keys(&self) -> impl Iterator<Item = u64> {
        self.changed
            .iter()
            .filter(|end| !self.runs.contains_key(end))
            .chain(self.runs.keys())
            .copied()
    }

    #[inline]
    pub fn set_saved(&mut self) {
        if self.is_changed() {
            self.changed.clear();
        }
    }

    /// Records that the journal has no run.
    pub fn set_unsaved(&mut self) {
        self.changed = self.runs.keys().copied().collect();
    }
}

/// Reads a queue as if its moved messages were still there. `read` reads the queue itself, and
/// `is_wanted` is the filter that it applies. The batch never passes over a moved message.
#[inline]
pub fn read_at(
    engine: &Engine,
    queue: (&str, u32),
    (from, place): (QueueOffset, Place),
    is_wanted: &dyn Fn(&MessageView<'_>) -> bool,
    read: impl FnOnce() -> Result<Batch>,
) -> Result<Batch> {
    if are_queues_provisional(engine) {
        return read_provisional(engine, queue, (from, place), is_wanted, read);
    }
    read_place(engine, queue, (from, place), is_wanted, read)
}

/// Like [`read_at`], but takes what the queues lack for deleted or lost.
#[inline]
fn read_place(
    engine: &Engine,
    queue: (&str, u32),
    (from, place): (QueueOffset, Place),
    is_wanted: &dyn Fn(&MessageView<'_>) -> bool,
    read: impl FnOnce() -> Result<Batch>,
) -> Result<Batch> {
    let mut missing = None;
    let end = match place {
        Place::Queue => return read(),
        Place::QueueUntil(end) => QueueOffset::new(end),
        Place::Copy(copy) => {
            let batch = read_copy(engine, QueueOffset::new(copy), queue, from, is_wanted)?;
            if matches!(batch.status(), ReadStatus::Found | ReadStatus::NoMatch) {
                return Ok(batch);
            }
            // The original may still exist.
            missing = Some(batch);
            from + 1
        }
    };
    let mut batch = read()?;
    end_batch(&mut batch, end);
    match missing {
        Some(missing) if batch.status() == ReadStatus::TooSmall => Ok(missing),
        _ => Ok(batch),
    }
}

/// Like [`read_at`], for provisional queues. The batch never passes over a message that they lack
/// only because it may be offline.
#[cold]
fn read_provisional(
    engine: &Engine,
    queue: (&str, u32),
    (from, place): (QueueOffset, Place),
    is_wanted: &dyn Fn(&MessageView<'_>) -> bool,
    read: impl FnOnce() -> Result<Batch>,
) -> Result<Batch> {
    let offline = || {
        let text = "the queue was rebuilt without a directory that may have the message";
        Error::new(ErrorKind::Offline, text).with_offset(from.get())
    };
    let Some(run) = provisional_run(engine, queue, (from.get(), place))? else {
        return read_place(engine, queue, (from, place), is_wanted, read);
    };
    let end = QueueOffset::new(run.start);
    if from < end {
        let mut batch = read_place(engine, queue, (from, place), is_wanted, read)?;
        // A read may pass fillers and deleted messages, and so continue within or after the run.
        if batch.next() > end {
            end_batch(&mut batch, end);
        }
        return Ok(batch);
    }
    if !matches!(place, Place::Copy(_)) || !has_record(engine, queue, from)? {
        return Err(offline());
    }
    // Only the copy is offline. Retention may still delete the original before it is read.
    let mut batch = read()?;
    end_batch(&mut batch, from + 1);
    let is_read = matches!(batch.status(), ReadStatus::Found | ReadStatus::NoMatch);
    if is_read { Ok(batch) } else { Err(offline()) }
}

/// Returns true if a queue itself still has the message at `offset`.
fn has_record(engine: &Engine, (topic, id): (&str, u32), offset: QueueOffset) -> Result<bool> {
    let Some(queue) = engine.queues().find(topic, id) else { return Ok(false) };
    let Bounds { min, max } = queue.bounds();
    Ok((min..max).contains(&offset)
        && missing_records(engine, &queue, offset.get()..offset.get() + 1)?.is_empty())
}

/// Returns the first messages in the `place` of `offset`, and from there on, that provisional
/// queues lack only because they may be offline.
#[cold]
fn provisional_run(
    engine: &Engine,
    queue: (&str, u32),
    (offset, place): (u64, Place),
) -> Result<Option<Range<u64>>> {
    let ((topic, id), offsets) = match place {
        Place::Queue => (queue, offset..u64::MAX),
        Place::QueueUntil(end) => (queue, offset..end),
        Place::Copy(copy) => ((MOVED_TOPIC, 0), copy..copy + 1),
    };
    let Some(queue) = engine.queues().find(topic, id) else { return Ok(None) };
    let run = first_offline(engine, &queue, offsets)?.map(|(_, run)| run);
    Ok(run.map(|run| if matches!(place, Place::Copy(_)) { offset..offset + 1 } else { run }))
}

/// Like [`end_of_unreadable`], for the `error` of [`read_at`].
pub fn end_of_unreadable_at(
    engine: &Engine,
    queue: &ConsumeQueue,
    (offset, place): (u64, Place),
    error: &Error,
) -> Option<u64> {
    if error.kind() == ErrorKind::Offline
        && let Ok(Some(run)) = provisional_run(engine, (queue.topic(), queue.id()), (offset, place))
        && run.start == offset
    {
        return Some(run.end);
    }
    if let Place::Copy(copy) = place
        && let Some(copies) = copies(engine)
        && end_of_unreadable(engine, &copies, copy, error).is_some()
    {
        return Some(offset + 1);
    }
    end_of_unreadable(engine, queue, offset, error)
}

/// Like [`read_at`], for callers that have not locked the cursor. The message may be moved and
/// deleted meanwhile, so this asks for its place again afterwards.
pub fn read_unlocked(
    engine: &Engine,
    queue: (&str, u32),
    (from, place): (QueueOffset, &dyn Fn() -> Place),
    is_wanted: &dyn Fn(&MessageView<'_>) -> bool,
    read: &dyn Fn() -> Result<Batch>,
) -> Result<Batch> {
    loop {
        let before = place();
        let outcome = read_at(engine, queue, (from, before), is_wanted, read);
        if place() == before {
            return outcome;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn saved_runs_agree_with_a_map_of_single_messages(
            steps in prop::collection::vec((0..8, 0..40_u64, 0..8_u64), 0..30),
        ) {
            let mut moved = Moved::default();
            let mut model = BTreeMap::new();
            let mut journal = BTreeMap::new();
            let mut next_copy = 0;
            for (kind, start, len) in steps {
                let offsets = start..start + len;
                match kind {
                    0 => {
                        next_copy -= len.min(next_copy);
                        moved.truncate(next_copy);
                        model.retain(|_, copy| *copy < next_copy);
                    }
                    1 | 2 => {
                        model.retain(|offset, _| !offsets.contains(offset));
                        moved.remove(offsets);
                    }
                    _ => {
                        for offset in offsets {
                            moved.insert(offset, next_copy);
                            model.insert(offset, next_copy);
                            next_copy += 1;
                        }
                    }
                }
                journal.extend(moved.changes());
                moved.set_saved();
            }
            let mut loaded = Moved::default();
            for (end, run) in journal {
                prop_assert!(run.is_none_or(|run| loaded.load(end, run).is_some()));
            }
            let mut found = BTreeMap::new();
            for piece in loaded.pieces(0..50, &|at| at..u64::MAX) {
                found.extend(piece.offsets.clone().zip(piece.copies().unwrap_or_default()));
            }
            prop_assert_eq!(found, model);
        }
    }
}
