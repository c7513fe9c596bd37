//! What the cursors of a topic have not finished. The retention of the topic spares it, and its
//! quota counts it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use spanlog_engine::Engine;
use spanlog_engine::base::ranges::joined;
use spanlog_engine::base::sync::MutexGuard;
use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::{ConsumeQueue, backfilled_from, sum_bytes};

use crate::cursor::awaited::first_awaited;
use crate::cursor::cursors::Cursors;
use crate::cursor::entry::{Entries, Entry};
use crate::cursor::moved::{Piece, copies, missing_records};
use crate::cursor::name::{dead_letter_topic, is_dead_letter_topic};
use crate::cursor::progress::Progress;
use crate::cursor::state::CursorState;

/// The cursors that existed at one time. Measuring them keeps nobody from opening another one.
#[derive(Debug)]
pub struct CursorsByTopic(Entries);

/// The locked cursors that hold messages of one topic.
pub struct Unfinished<'a> {
    cursors: Vec<(&'a Entry, MutexGuard<'a, CursorState>)>,
    /// If the topic has dead letters that are being sent back, the first of them.
    redriven_from: Option<u64>,
}

/// The jobs of one queue that a cursor has not finished.
#[derive(Debug, Default)]
pub struct UnfinishedJobs {
    /// All jobs from this offset on.
    pub from: u64,
    /// Earlier ones, which were delivered.
    pub pending: BTreeSet<u64>,
    /// The offsets of the copies of those that the queue does not have, in order.
    pub copies: Vec<Range<u64>>,
    /// The length of the earlier ones that were skipped because they are offline or damaged.
    pub awaited_bytes: u64,
    /// The number of their runs, and of the moved jobs in gaps of the queue.
    pub visited: usize,
}

impl CursorsByTopic {
    /// Returns the queues that may have jobs of which only copies are left.
    pub fn moved_queues(&self) -> BTreeSet<(&str, u32)> {
        let mut found = BTreeSet::new();
        for entry in self.0.values() {
            let state = entry.state();
            let moved = state.queues.iter().filter(|(_, progress)| !progress.moved.is_empty());
            found.extend(moved.map(|(&id, _)| (&*entry.topic, id)));
        }
        found
    }

    /// Returns the dead letters that each cursor of a topic holds, and the topic that has them.
    /// Requires: no cursor is locked.
    pub fn dead_letters(&self, engine: &Engine, topic: &str) -> Vec<(String, Vec<Piece>)> {
        let mut found = Vec::new();
        for entry in of_topic(&self.0, topic).filter(|entry| entry.state().holds()) {
            let pieces = entry.view(engine).with_letters(|letters, state| {
                state.moved_letters.pieces(0..u64::MAX, &|at| letters.first_from(at))
            });
            match pieces {
                Ok(pieces) => found.push((dead_letter_topic(&entry.name), pieces)),
                // An unreadable letter must not stop the producers.
                Err(error) => log::debug!("cannot count the letters of {}: {error}", entry.name),
            }
        }
        found
    }
}

impl Cursors {
    /// Calls `visit` with the cursors of a topic. None is created or changed meanwhile.
    pub fn with_unfinished<T>(
        &self,
        topic: &str,
        visit: impl FnOnce(Unfinished<'_>) -> Result<T>,
    ) -> Result<T> {
        self.with_current(|entries| visit(Unfinished::of(entries, topic)))?
    }

    /// Like [`Cursors::by_topic`], for one topic that is not one of dead letters.
    pub fn of_topic(&self, topic: &str) -> Result<CursorsByTopic> {
        self.with_current(|entries| {
            let found = of_topic(entries, topic).map(|entry| (entry.key(), Arc::clone(entry)));
            CursorsByTopic(found.collect())
        })
    }

    /// Like [`Cursors::all_current`], for [`Unfinished::lock`].
    pub fn by_topic(&self) -> Result<CursorsByTopic> {
        self.with_current(|entries| CursorsByTopic(entries.clone()))
    }

    /// Like [`Cursors::by_topic`], as [`Cursors::expire_letters`] would leave them.
    pub fn by_topic_after_expiry(&self, least: Duration) -> Result<CursorsByTopic> {
        let mut cursors = self.by_topic()?;
        for copy in self.preview_expiry(least) {
            cursors.0.insert(copy.key(), copy);
        }
        Ok(cursors)
    }
}

impl<'a> Unfinished<'a> {
    /// Locks the cursors of a topic.
    pub fn lock(cursors: &'a CursorsByTopic, topic: &str) -> Self {
        Self::of(&cursors.0, topic)
    }

    fn of(entries: &'a Entries, topic: &str) -> Self {
        let mut redriven_from = None;
        if is_dead_letter_topic(topic) {
            for entry in entries.values().filter(|one| dead_letter_topic(&one.name) == topic) {
                let state = entry.state();
                if state.is_redriving {
                    redriven_from = Some(state.dead_from.min(redriven_from.unwrap_or(u64::MAX)));
                }
            }
        }
        let mut cursors = Vec::new();
        for entry in of_topic(entries, topic) {
            let state = entry.state();
            if state.holds() {
                cursors.push((&**entry, state));
            }
        }
        Self { cursors, redriven_from }
    }

    /// Writes the progress to the journal, if an earlier attempt has failed.
    pub fn save(&mut self) -> Result<()> {
        self.cursors.iter_mut().try_for_each(|(entry, state)| entry.save(state))
    }

    /// Returns the first offset of a queue that is still needed, or `u64::MAX` if no cursor holds
    /// the queue.
    pub fn floor(&self, queue: &ConsumeQueue) -> u64 {
        let floor = self.slowest(queue).map_or(u64::MAX, |(floor, _)| floor);
        floor.min(self.redriven_from.unwrap_or(u64::MAX))
    }

    /// Returns the first offset of a queue that a cursor needs, and the name of that cursor.
    pub fn slowest(&self, queue: &ConsumeQueue) -> Option<(u64, &'a str)> {
        self.cursors.iter().map(|&(entry, ref state)| (floor_of(state, queue), &*entry.name)).min()
    }

    /// Returns the unfinished jobs of a queue, among which all from `end` on count.
    pub fn jobs(&self, engine: &Engine, queue: &ConsumeQueue, end: u64) -> Result<UnfinishedJobs> {
        let mut jobs = UnfinishedJobs { from: end, ..UnfinishedJobs::default() };
        let mut skipped = Vec::new();
        for (_, state) in &self.cursors {
            if let Some(progress) = state.queues.get(&queue.id()) {
                let bounds = queue.bounds();
                let mut moved = progress.moved_below(progress.moved.originals_from(bounds));
                // A backup may have only copies of the last jobs, delivered or not.
                let past_end = bounds.max.get()..progress.moved.end();
                moved.extend(progress.moved.pieces(past_end, &|at| progress.unfinished_from(at)));
                jobs.copies.extend(moved.iter().filter_map(Piece::copies));
                for piece in progress.moved_below(bounds.max.get()) {
                    let found = copies_in_gaps(engine, queue, &piece)?;
                    jobs.visited += found.len();
                    jobs.copies.extend(found);
                }
                jobs.copies.extend(awaited_copies(engine, progress, bounds.min.get()));
                skipped.extend_from_slice(&progress.lost.offsets);
                jobs.from = jobs.from.min(progress.next());
                jobs.pending.extend(progress.pending().range(..end).map(|(offset, _)| offset));
            } else if !state.fixed_queues {
                jobs.from = 0;
            }
        }
        jobs.pending.retain(|offset| *offset < jobs.from);
        // Cursors share copies.
        jobs.copies = joined(jobs.copies);
        skipped = joined(skipped);
        for offsets in &mut skipped {
            *offsets = offsets.start.max(backfilled_from(queue))..offsets.end.min(jobs.from);
        }
        skipped.retain(|offsets| !offsets.is_empty());
        jobs.pending.retain(|offset| {
            let at = skipped.partition_point(|offsets| offsets.end <= *offset);
            skipped.get(at).is_none_or(|offsets| *offset < offsets.start)
        });
        if let Some((entry, _)) = self.cursors.first() {
            jobs.awaited_bytes = entry.skipped.lock().sum(engine, queue, &skipped)?.bytes;
            jobs.visited += skipped.len();
        }
        Ok(jobs)
    }
}

/// Returns the copies of the skipped jobs below `min` that may still return.
fn awaited_copies(engine: &Engine, progress: &Progress, min: u64) -> Vec<Range<u64>> {
    let mut awaited = Vec::new();
    let Some(copies) = copies(engine) else { return awaited };
    for offsets in progress.lost.offsets.iter().filter(|offsets| offsets.start < min) {
        let pieces = progress.moved.pieces(offsets.start..offsets.end.min(min), &|at| at..u64::MAX);
        for run in pieces.iter().filter_map(Piece::copies) {
            let first = first_awaited(engine, &copies, slice::from_ref(&run));
            awaited.extend(first.map(|first| first..run.end));
        }
    }
    awaited
}

/// Returns the copies of those messages of `piece` that are within the bounds of their queue, but
/// have no entry there. A backup has such gaps if its source deleted originals between two updates.
fn copies_in_gaps(engine: &Engine, queue: &ConsumeQueue, piece: &Piece) -> Result<Vec<Range<u64>>> {
    let mut copies = Vec::new();
    let Some(first_copy) = piece.copy else { return Ok(copies) };
    let indexed = piece.offsets.start.max(backfilled_from(queue))..piece.offsets.end;
    for offset in missing_records(engine, queue, indexed)? {
        // The entry of a record on a lost disk still has its length.
        if sum_bytes(queue, offset..offset + 1)? == 0 {
            let copy = first_copy + (offset - piece.offsets.start);
            copies.push(copy..copy + 1);
        }
    }
    Ok(copies)
}

fn of_topic<'a>(entries: &'a Entries, topic: &str) -> impl Iterator<Item = &'a Arc<Entry>> {
    let later = entries.range((Arc::from(topic), Arc::from(""))..).map(|(_, entry)| entry);
    later.take_while(move |entry| &*entry.topic == topic)
}

/// Returns the first offset that a cursor still needs. Jobs that have left the queue do not count.
fn floor_of(state: &CursorState, queue: &ConsumeQueue) -> u64 {
    match state.queues.get(&queue.id()) {
        Some(progress) => {
            let pending = progress.pending().range(queue.bounds().min.get()..).next();
            let floor = pending.map_or(u64::MAX, |(&offset, _)| offset).min(progress.next());
            // It returns to the jobs that it has skipped, once they are back.
            progress.lost.offsets.first().map_or(floor, |skipped| skipped.start.min(floor))
        }
        None if state.fixed_queues => u64::MAX,
        None => 0,
    }
}
