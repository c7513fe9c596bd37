//! The hold of a cursor: which segments it keeps, and when it releases one.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Range;
use std::sync::Arc;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::base::sync::MutexGuard;
use spanlog_engine::directory::retention::{Holder, Reason};
use spanlog_engine::engine::losses::are_queues_provisional;
use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::ConsumeQueue;
use spanlog_engine::log::LogState;
use spanlog_engine::options::millis;
use spanlog_engine::read::needed_position;

use crate::cursor::awaited::first_awaited;
use crate::cursor::entry::Entry;
use crate::cursor::letters::start_of;
use crate::cursor::moved::{Moved, Piece, Unfinished, copies};
use crate::cursor::name::dead_letter_topic;
use crate::cursor::progress::Progress;
use crate::cursor::provisional::first_offline;
use crate::cursor::state::CursorState;

/// A cursor has a holder for each of these, and cleaning may move one without the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Held {
    Jobs,
    Letters,
}

/// The [`Holder::part`] for offline messages that have no index entries, and so cannot be moved.
const OFFLINE_PART: u8 = Held::Letters as u8 + 1;

/// What a cursor needs first in a queue, and among the copies of its messages.
#[derive(Clone, Debug)]
pub struct First {
    pub original: Option<u64>,
    /// The offsets of all needed copies, in order.
    copies: Vec<Range<u64>>,
}

impl First {
    const NONE: Self = Self { original: None, copies: Vec::new() };

    fn all() -> Self {
        Self { original: Some(0), copies: vec![Range { start: 0, end: u64::MAX }] }
    }

    /// `min` is the start of the queue.
    pub fn of(moved: &Moved, min: u64, unfinished: Unfinished<'_>) -> Self {
        let later = unfinished(moved.end());
        let mut first = Self { original: (!later.is_empty()).then_some(later.start), ..Self::NONE };
        for piece in moved.pieces(0..moved.end(), unfinished).iter().rev() {
            match piece.copies() {
                Some(copies) => first.copies.push(copies),
                None if piece.offsets.end > min => first.original = Some(piece.offsets.start),
                None => {}
            }
        }
        first.copies.sort_unstable_by_key(|copies| copies.start);
        first
    }

    /// Returns the offset of the first needed copy, whether it has an index entry or not.
    fn first_of_all_copies(&self) -> Option<u64> {
        self.copies.first().map(|offsets| offsets.start)
    }

    /// Returns the offset of the first needed copy that may have a record. A destroyed one cannot
    /// be moved, so it would keep the segment of the next copy for ever. May read files.
    pub fn copy(&self, engine: &Engine) -> Option<u64> {
        let queue = copies(engine)?;
        let bounds = queue.bounds();
        for offsets in &self.copies {
            let start = offsets.start.max(bounds.min.get());
            let is_indexed = offsets.end <= bounds.max.get();
            if !is_indexed || !matches!(queue.next_entry(start, offsets.end), Ok(None)) {
                return Some(start);
            }
        }
        None
    }
}

/// What a cursor needs: its unfinished jobs and its dead letters.
#[derive(Debug)]
pub struct Needs {
    /// The cursor without its progress.
    settings: CursorState,
    queues: BTreeMap<u32, First>,
    /// The offsets that it delivers if their messages return, by queue.
    skipped: BTreeMap<u32, Vec<Range<u64>>>,
    /// The offsets of their copies, in order.
    skipped_copies: Vec<Range<u64>>,
    letters: First,
}

impl Needs {
    /// Returns the needs of a cursor whose progress is unknown.
    pub fn all(entry: &Entry) -> Self {
        let settings = CursorState { fixed_queues: false, ..entry.state().without_queues() };
        Self {
            settings,
            queues: BTreeMap::from([(0, First::all())]),
            skipped: BTreeMap::new(),
            skipped_copies: Vec::new(),
            letters: First::all(),
        }
    }

    /// Saves the cursor, without the copies that it no longer needs, and returns its needs. They
    /// apply once the journal is durable.
    pub fn save(engine: &Engine, entry: &Entry) -> Result<Self> {
        let mut state = entry.state();
        let moved = state.queues.iter().filter(|(_, progress)| !progress.moved.is_empty());
        for id in moved.map(|(&id, _)| id).collect::<Vec<_>>() {
            let progress = state.queues.entry(id).or_default();
            progress.moved.forget_deleted(engine, (&entry.topic, id));
            forget_finished(progress);
        }
        let dead_from = state.dead_from;
        state.moved_letters.remove(0..dead_from);
        entry.save_if_own(&mut state)?;
        Ok(Self::of(engine, entry, state))
    }

    /// Returns the needs of a cursor with this `state`, whether that is saved or not.
    pub fn of(engine: &Engine, entry: &Entry, state: MutexGuard<'_, CursorState>) -> Self {
        let mut queues = BTreeMap::new();
        let mut skipped = BTreeMap::new();
        let mut skipped_copies = Vec::new();
        for (&id, progress) in state.queues.iter() {
            if progress.has_lost() {
                skipped.insert(id, progress.lost.offsets.clone());
            }
            for offsets in &progress.lost.offsets {
                let pieces = progress.moved.pieces(offsets.clone(), &|at| at..u64::MAX);
                skipped_copies.extend(pieces.iter().filter_map(Piece::copies));
            }
            let ignores_start = progress.moved.is_empty() || are_queues_provisional(engine);
            let min = if ignores_start { 0 } else { start_of(engine, &entry.topic, id) };
            queues.insert(id, First::of(&progress.moved, min, &|at| progress.unfinished_from(at)));
        }
        skipped_copies.sort_unstable_by_key(|copies| copies.start);
        let settings = state.without_queues();
        drop(state);
        // Afterwards, so that a job that fails meanwhile is needed as one of the two.
        Self { settings, queues, skipped, skipped_copies, letters: first_letters(engine, entry) }
    }

    /// Returns what the cursor keeps: the log from the first message that it needs, or all of it if
    /// a queue cannot be read. Looking up positions may read files.
    ///
    /// `stuck_at` is the position of a record that cannot be indexed, if there is one. While the
    /// store `awaits_restore`, the log must not start after skipped jobs that may return.
    pub fn holders(
        &self,
        engine: &Engine,
        entry: &Entry,
        stuck_at: Option<Position>,
        awaits_restore: &dyn Fn() -> bool,
    ) -> Vec<Holder> {
        // The restore may begin or end during the search.
        let has_skipped =
            self.skipped.values().chain([&self.skipped_copies]).any(|all| !all.is_empty());
        let had_to_wait = has_skipped && awaits_restore();
        let settings = &self.settings;
        let position = |queue: Option<&Arc<ConsumeQueue>>, offset: Option<u64>| {
            let queue = queue?;
            match needed_position(engine, queue, QueueOffset::new(offset?)) {
                Ok(None) if queue.has_unindexed() => stuck_at,
                Ok(first) => first,
                Err(_) => Some(engine.log().start()),
            }
        };
        let mut jobs = Vec::new();
        let mut offline = Vec::new();
        for queue in engine.queues().of_topic(&entry.topic) {
            let first = match self.queues.get(&queue.id()) {
                Some(first) => first.original,
                None if settings.fixed_queues => None,
                None => Some(0),
            };
            jobs.extend(position(Some(&queue), first));
            offline.extend(first.and_then(|first| first_provisional(engine, &queue, first)));
            if let Some(skipped) = self.skipped.get(&queue.id()) {
                jobs.extend(position(Some(&queue), first_awaited(engine, &queue, skipped)));
                offline.extend(first_provisional_among(engine, &queue, skipped));
            }
        }
        let first_copy = self.queues.values().filter_map(|first| first.copy(engine)).min();
        jobs.extend(position(copies(engine).as_deref(), first_copy));
        if let Some(copies) = copies(engine) {
            let first = self.queues.values().filter_map(First::first_of_all_copies).min();
            offline.extend(first.and_then(|first| first_provisional(engine, &copies, first)));
            offline.extend(first_provisional_among(engine, &copies, &self.skipped_copies));
            jobs.extend(position(
                Some(&copies),
                first_awaited(engine, &copies, &self.skipped_copies),
            ));
        }
        if had_to_wait || has_skipped && awaits_restore() {
            jobs.push(engine.log().start());
        }
        let queue = engine.queues().find(&dead_letter_topic(&entry.name), 0);
        let letters = position(queue.as_deref(), self.letters.original).into_iter();
        let letters = letters.chain(position(copies(engine).as_deref(), self.letters.copy(engine)));
        let holder = |part: u8, from: Option<Position>, max_age_ms| {
            let (topic, cursor) = entry.key();
            let reason = Reason::KeptForCursor { topic, cursor };
            let max_bytes = settings.hold_bytes;
            Some(Holder { reason, from: from?, max_age_ms, max_bytes, part })
        };
        let jobs = holder(Held::Jobs as u8, jobs.into_iter().min(), settings.hold_age_ms);
        let letters = holder(Held::Letters as u8, letters.min(), letter_age_ms(engine, settings));
        let offline = holder(OFFLINE_PART, offline.into_iter().min(), settings.hold_age_ms);
        let from = self.first_offline_letter(engine, entry);
        let offline_letters = holder(OFFLINE_PART, from, letter_age_ms(engine, settings));
        [jobs, letters, offline, offline_letters].into_iter().flatten().collect()
    }

    /// Like [`first_provisional`], for the dead letters and their copies. The cursor finds its
    /// letters by reading them, so each offline one may be among them.
    fn first_offline_letter(&self, engine: &Engine, entry: &Entry) -> Option<Position> {
        if !are_queues_provisional(engine) {
            return None;
        }
        let state = entry.state();
        let dead_from = state.dead_from;
        let pieces = state.moved_letters.copied_from(dead_from);
        drop(state);
        let first_copy = pieces.iter().filter_map(|piece| piece.copy).min();
        let letters = engine.queues().find(&dead_letter_topic(&entry.name), 0);
        let firsts = letters.zip(Some(dead_from)).into_iter().chain(copies(engine).zip(first_copy));
        firsts.filter_map(|(queue, first)| first_provisional(engine, &queue, first)).min()
    }
}

/// Returns the first offline range that may have messages from `offset` on, of which a provisional
/// queue knows nothing.
fn first_provisional(engine: &Engine, queue: &ConsumeQueue, offset: u64) -> Option<Position> {
    first_provisional_among(engine, queue, std::slice::from_ref(&(offset..u64::MAX)))
}

/// Like [`first_provisional`], for the messages at some ordered runs of offsets.
fn first_provisional_among(
    engine: &Engine,
    queue: &ConsumeQueue,
    runs: &[Range<u64>],
) -> Option<Position> {
    runs.iter().find_map(|offsets| match first_offline(engine, queue, offsets.clone()) {
        Ok(found) => found.map(|(position, _)| position),
        Err(_) => Some(engine.log().start()),
    })
}

/// Returns the highest age of a dead letter that a cursor holds, in milliseconds.
pub fn letter_age_ms(engine: &Engine, state: &CursorState) -> Option<u64> {
    // The jobs that are sent back must not displace the letters that are still to be sent.
    if state.is_redriving {
        return state.hold_age_ms;
    }
    let most = millis(engine.policy().retention).saturating_sub(1);
    Some(most.min(state.hold_age_ms.unwrap_or(most)))
}

/// Forgets the copies of finished jobs. Those that were lost are needed if they are restored.
fn forget_finished(progress: &mut Progress) {
    let mut moved = mem::take(&mut progress.moved);
    let lost = &progress.lost.offsets;
    moved.forget_finished(&|at| {
        let unfinished = progress.unfinished_from(at);
        match lost.get(lost.partition_point(|offsets| offsets.end <= at)) {
            Some(offsets) if offsets.start < unfinished.start => offsets.start.max(at)..offsets.end,
            _ => unfinished,
        }
    });
    progress.moved = moved;
}

fn first_letters(engine: &Engine, entry: &Entry) -> First {
    // A follower does not apply the holds of cursors, and would read all letters each time.
    if engine.log().status().is(LogState::Following) {
        return First::NONE;
    }
    let min = start_of(engine, &dead_letter_topic(&entry.name), 0);
    let first = entry.view(engine).with_letters(|letters, state| {
        First::of(&state.moved_letters, min, &|at| letters.first_from(at))
    });
    first.unwrap_or_else(|error| {
        log::debug!("cannot find the dead letters of cursor {}: {error}", entry.name);
        let state = entry.state();
        First::of(&state.moved_letters, min, &|at| at.max(state.dead_from)..u64::MAX)
    })
}

/// Called when a cursor has finished the messages at `offsets`, and all before them. If space is
/// short and they were the queue's last ones in the oldest segment, starts cleaning. A round for
/// each acknowledgement would flush the journal each time.
#[inline]
pub fn note_finished(engine: &Engine, topic: &str, queue: u32, offsets: Range<u64>) {
    if offsets.is_empty() || !engine.directories().shortage().is_short() {
        return;
    }
    let Some(queue) = &engine.queues().find(topic, queue) else { return };
    let Some(end) = engine.log().snapshot().segments().first().map(|first| first.end()) else {
        return;
    };
    if is_before(queue, offsets.start, end) && !is_before(queue, offsets.end, end) {
        engine.note_released();
    }
}

/// Returns true if the first message from `offset` on is known to be before `end`.
fn is_before(queue: &ConsumeQueue, offset: u64, end: Position) -> bool {
    match queue.position_from(QueueOffset::new(offset)) {
        Ok(Some(position)) => position < end,
        Ok(None) | Err(_) => false,
    }
}
