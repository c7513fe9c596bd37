//! Moves unfinished jobs and dead letters out of old segments (`docs/design/jobs.md`).
//!
//! A move appends copies, and then saves their offsets with the cursors. A crash in between leaves
//! copies that nothing refers to. The originals are held until the journal is durable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::directory::retention::{Holder, Reason};
use spanlog_engine::disk::Slice;
use spanlog_engine::engine::append::log_changes_ending;
use spanlog_engine::engine::changes::JOURNAL_TOPIC;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::consume_queue::IndexEntry;
use spanlog_engine::log::{LogState, Term};
use spanlog_engine::maintenance::cleaner::{Movable, Occupancy, date_record};
use spanlog_engine::read::{
    MOVED_TOPIC, ReadLimits, can_copy, copy_overhead, read_corrupt, read_queue,
};
use spanlog_engine::record::{Message, MessageView};

use crate::cursor::entry::Entry;
use crate::cursor::hold::{Held, letter_age_ms};
use crate::cursor::moved::{Moved, Piece, copies, missing_records};
use crate::cursor::name::dead_letter_topic;
use crate::cursor::notes::{read_notes, write_note};
use crate::cursor::progress::Progress;
use crate::cursor::room::with_claimed_room;
use crate::cursor::state::CursorState;
use crate::cursor::view::DelayedCounts;
use crate::journal::Journal;

/// More jobs and letters than this are a backlog in any store. A move lists them in memory.
pub const MAX_MOVED: u64 = 1 << 20;

/// What the cursors remember of their last move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LastMove {
    /// An earlier opening or leader may have made one.
    #[default]
    Unknown,
    /// The records from this position on were moved. The log may lack the change of the cursors.
    Unlogged(Position),
    /// The same, and the log has that change before `end`.
    Logged { from: Position, end: Position },
    /// No failover can undo it.
    Confirmed,
}

impl LastMove {
    /// Adds a move of the records from `from` on.
    pub fn add(&mut self, engine: &Engine, from: Position) {
        let earlier = if *self == Self::Unknown { None } else { self.confirm(engine) };
        *self = Self::Unlogged(from.min(earlier.unwrap_or(from)));
    }

    /// Returns the position from which a failover could need the originals again.
    pub fn confirm(&mut self, engine: &Engine) -> Option<Position> {
        if *self == Self::Unknown {
            let is_open = ends_with_copy(engine).unwrap_or(true);
            *self = if is_open { Self::Unlogged(Position::ZERO) } else { Self::Confirmed };
        }
        if let Self::Unlogged(from) = *self {
            match log_move(engine, from) {
                Ok(end) => *self = Self::Logged { from, end },
                Err(error) => log::debug!("cannot log the places of moved jobs yet: {error}"),
            }
        }
        match *self {
            Self::Logged { from, end } if engine.log().acknowledged_end() < end => Some(from),
            // Without followers, the journal's file is enough.
            Self::Unlogged(from) => engine.log().acks().are_required().then_some(from),
            _ => {
                *self = Self::Confirmed;
                None
            }
        }
    }
}

/// Copies the changes of the cursors to the log, where followers and backups find them.
fn log_move(engine: &Engine, from: Position) -> Result<Position> {
    log_changes_ending(engine, from)?;
    let end = engine.log().appended();
    engine.log().flush_to(end)?;
    engine.publish_appended()?;
    Ok(end)
}

/// Returns true if no acknowledged change of the journal follows the last copy.
fn ends_with_copy(engine: &Engine) -> Result<bool> {
    let Some(copies) = copies(engine) else { return Ok(false) };
    if copies.has_unindexed() {
        return Ok(true);
    }
    let last = QueueOffset::new(copies.bounds().max.get().saturating_sub(1));
    let Some(position) = copies.position_from(last)? else { return Ok(false) };
    let Some(changes) = engine.queues().find(JOURNAL_TOPIC, 0) else { return Ok(true) };
    Ok(changes.first_at(position)? >= changes.bounds().max.get())
}

/// A queue of a cursor's topic, or its dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    Queue(u32),
    Letters,
}

impl Lane {
    /// Returns the topic and the number of the queue with the originals.
    pub fn queue(self, entry: &Entry) -> (String, u32) {
        match self {
            Self::Queue(id) => (entry.topic.to_string(), id),
            Self::Letters => (dead_letter_topic(&entry.name), 0),
        }
    }

    pub fn moved(self, state: &mut CursorState) -> &mut Moved {
        match self {
            Self::Queue(id) => &mut state.queues.entry(id).or_default().moved,
            Self::Letters => &mut state.moved_letters,
        }
    }
}

/// A message that a cursor needs.
#[derive(Clone, Copy, Debug)]
struct Job {
    /// The position of its latest copy, or else its own.
    position: Position,
    /// The length of a new copy.
    cost: u64,
    /// The index in `FewJobs::selected`.
    cursor: usize,
    lane: Lane,
    offset: u64,
    copy: Option<u64>,
}

/// The unfinished jobs of the cursors that have few, and likewise their dead letters.
pub struct FewJobs<'a> {
    engine: &'a Engine,
    journal: &'a Journal,
    all: Vec<Arc<Entry>>,
    /// A cursor may be listed twice.
    selected: Vec<(Arc<Entry>, Held)>,
    /// The space that their copies take.
    bytes: u64,
    /// The jobs that [`Movable::add_to`] has found, in the order of the log.
    jobs: Vec<Job>,
    term: Term,
    /// Called with the first position that was moved, and whether the cursors were saved.
    finish: Box<dyn Fn(Position, bool) + 'a>,
}

impl<'a> FewJobs<'a> {
    /// Selects the jobs and the letters of cursors, the smallest first, while they take at most
    /// half of the log. So a pass through it copies no more than it frees, and a backlog stays.
    pub fn select(
        engine: &'a Engine,
        journal: &'a Journal,
        all: &[Arc<Entry>],
        finish: Box<dyn Fn(Position, bool) + 'a>,
    ) -> Self {
        let term = engine.log().acks().term();
        let mut few = Self {
            engine,
            journal,
            all: all.to_vec(),
            selected: Vec::new(),
            bytes: 0,
            jobs: Vec::new(),
            term,
            finish,
        };
        if engine.log().status().state() != LogState::Writable {
            return few;
        }
        let mut loads = Vec::new();
        for entry in all {
            for held in [Held::Jobs, Held::Letters] {
                match load(engine, entry, held) {
                    Ok((_, 0)) => {}
                    Ok((bytes, count)) => loads.push((bytes, count, entry, held)),
                    Err(error) => log::debug!("cannot count the jobs of {}: {error}", entry.name),
                }
            }
        }
        loads.sort_by_key(|&(bytes, ..)| bytes);
        let log_bytes = log_bytes(engine);
        let mut by_topic = BTreeMap::new();
        let mut total = 0;
        for (bytes, count, entry, held) in loads {
            // The cursors of a whole topic share the copies of their jobs.
            let shares = held == Held::Jobs && !entry.state().fixed_queues;
            let shared = if shares { by_topic.get(&entry.topic).copied().unwrap_or(0) } else { 0 };
            if few.bytes - shared + bytes <= log_bytes / 2 && total + count <= MAX_MOVED {
                few.bytes += bytes - shared;
                total += count;
                if shares {
                    by_topic.insert(&entry.topic, bytes);
                }
                few.selected.push((Arc::clone(entry), held));
            }
        }
        few
    }

    pub fn is_empty(&self) -> bool {
        self.selected.is_empty()
    }

    /// Removes the holders of what was selected.
    pub fn remove_from(&self, holders: &mut Vec<Holder>) {
        let keys: BTreeSet<_> =
            self.selected.iter().map(|(entry, held)| (entry.key(), *held as u8)).collect();
        holders.retain(|holder| match &holder.reason {
            Reason::KeptForCursor { topic, cursor } => {
                !keys.contains(&((Arc::clone(topic), Arc::clone(cursor)), holder.part))
            }
            _ => true,
        });
    }

    /// Copies the record of `jobs`, which is the same for all, unless it is too old for each. Adds
    /// the offset of the copy to `moves`, or `None` for a job that is given up.
    fn copy(&self, jobs: &[Job], moves: &mut Vec<(Job, Option<u64>)>) -> Result<()> {
        let engine = self.engine;
        let job = jobs[0];
        let (topic, queue) = job.lane.queue(&self.selected[job.cursor].0);
        let source = if job.copy.is_some() { (MOVED_TOPIC, 0) } else { (&*topic, queue) };
        let bytes = self.read_record(source, job)?;
        let (record, stored_ms) = match (MessageView::parse(&bytes), job.copy) {
            (Ok(view), Some(_)) => (view.stored_body(), view.born_ms()),
            (Ok(view), None) => (view.bytes(), view.store_ms()),
            // Its reader gets the error, or learns that it is missing.
            (Err(_), _) => (&bytes[..], engine.clock().now_ms()),
        };
        let (stored_ms, age_ms) = date_record(engine, job.position, stored_ms);
        let mut copy = None;
        for &job in jobs {
            if self.max_age_ms(job).is_some_and(|most| age_ms > most) {
                moves.push((job, None));
                continue;
            }
            if copy.is_none() {
                let mut message = Message::new(MOVED_TOPIC, 0, record);
                message.born_ms = Some(stored_ms);
                copy = Some(engine.write_ending(&message, job.position)?.queue_offset.get());
            }
            moves.push((job, copy));
        }
        if let Some(copy) = copy
            && !MessageView::parse(record).is_ok_and(|view| view.verify().is_ok())
            && let Err(error) = self.note_corrupt(job, bytes.len() as u64, copy)
        {
            // A full store has to delete the segment in any case.
            log::error!("a corrupt job of topic {topic} can no longer be restored: {error}");
        }
        Ok(())
    }

    /// Notes where a backup may have the intact record, whose latest one has `len` bytes.
    fn note_corrupt(&self, job: Job, len: u64, copy: u64) -> Result<()> {
        let earlier = job.copy.and_then(|old| read_notes(self.engine).remove(&old));
        let source = earlier.unwrap_or(job.position..job.position + len);
        write_note(self.engine, copy, &source, job.position)
    }

    /// Returns the latest record of a job, which is in the queue `source`, even if it is corrupt.
    fn read_record(&self, source: (&str, u32), job: Job) -> Result<Slice> {
        let engine = self.engine;
        // Another node may have the intact record, but would get the corrupt copy. Waiting for the
        // repair must not stop all topics.
        let awaits_repair = self.journal.term() != 0 && !engine.directories().is_full();
        let offset = job.copy.unwrap_or(job.offset);
        let one = ReadLimits::new().max_messages(1);
        let read = read_queue(engine, source, QueueOffset::new(offset), one).and_then(|batch| {
            let Some(stored) = batch.get(0).filter(|one| one.position() == job.position) else {
                let text = "the record of an unfinished job is missing";
                return Err(Error::new(ErrorKind::Gone, text).with_offset(job.position.get()));
            };
            match stored.decode_verified() {
                Err(error) if awaits_repair => Err(error),
                _ => Ok(stored.slice()),
            }
        });
        match read {
            Err(error) if !awaits_repair => read_corrupt(engine, source, offset).ok_or(error),
            read => read,
        }
    }

    /// Returns the age from which a job is not moved again. Its segment no longer tells its age.
    fn max_age_ms(&self, job: Job) -> Option<u64> {
        let state = self.selected[job.cursor].0.state();
        match job.lane {
            Lane::Letters => letter_age_ms(self.engine, &state),
            // An original would remain held, until its whole segment has that age.
            Lane::Queue(_) => job.copy.and(state.hold_age_ms),
        }
    }

    /// Saves the moves of one cursor, all or none.
    fn save(&self, entry: &Entry, moves: &[(Job, Option<u64>)]) -> Result<()> {
        let mut state = entry.state();
        if self.engine.log().acks().term() != self.term {
            return Err(Error::new(ErrorKind::Unreplicated, "the leader has changed meanwhile"));
        }
        // Only this way of saving can reduce the detail of other changes.
        entry.save(&mut state)?;
        let mut before = BTreeMap::new();
        let mut dead_from = state.dead_from;
        for &(job, copy) in moves {
            let moved = job.lane.moved(&mut state);
            before.entry(job.lane).or_insert_with(|| moved.clone());
            match copy {
                Some(copy) => moved.insert(job.offset, copy),
                // The earlier letters are older still.
                None if job.lane == Lane::Letters => dead_from = dead_from.max(job.offset + 1),
                None => moved.remove(job.offset..job.offset + 1),
            }
        }
        if let Err(error) = entry.save_moves(&mut state) {
            // Otherwise each acknowledgement would need room for these changes too.
            for (lane, moved) in before {
                *lane.moved(&mut state) = moved;
            }
            return Err(error);
        }
        entry.set_dead_from(&mut state, dead_from)
    }
}

impl Movable for FewJobs<'_> {
    fn version(&self) -> u64 {
        self.bytes
    }

    fn fingerprint(&self) -> Option<u64> {
        Some(self.bytes)
    }

    fn add_to(&mut self, occupancy: &mut Occupancy, limit: Position) -> Result<()> {
        for (cursor, (entry, held)) in self.selected.iter().enumerate() {
            let lanes = match held {
                Held::Jobs => {
                    entry.view(self.engine).queue_ids().into_iter().map(Lane::Queue).collect()
                }
                Held::Letters => vec![Lane::Letters],
            };
            for lane in lanes {
                let pieces = pieces(self.engine, entry, lane)?;
                visit_pieces(self.engine, entry, (lane, pieces), limit, &mut |job| {
                    self.jobs.push(Job { cursor, ..job });
                })?;
            }
        }
        self.jobs.sort_by_key(|job| job.position);
        for same in self.jobs.chunk_by(|one, next| one.position == next.position) {
            occupancy.add(same[0].position, same[0].cost);
        }
        Ok(())
    }

    fn move_before(&mut self, end: Position, max_bytes: u64) -> Result<bool> {
        let jobs = &self.jobs[..self.jobs.partition_point(|job| job.position < end)];
        let Some(first) = jobs.first() else { return Ok(false) };
        // Copies are of no use unless the cursors can be saved.
        self.selected.iter().try_for_each(|(entry, _)| entry.save(&mut entry.state()))?;
        self.journal.flush()?;
        let log = self.engine.log();
        let start = log.appended();
        let mut moves = Vec::new();
        let mut bytes = 0;
        for same in jobs.chunk_by(|one, next| one.position == next.position) {
            match self.copy(same, &mut moves) {
                Ok(()) => bytes += same[0].cost,
                Err(error) if moves.is_empty() => return Err(error),
                // Deleting the segments that are empty by now may make room for more.
                Err(_) => break,
            }
            if bytes >= max_bytes || self.engine.is_closed() {
                break;
            }
        }
        // A cursor may only refer to a copy that is durable, and that its workers can read.
        let end = log.appended();
        if let Err(error) = self.engine.make_visible(end).and_then(|()| log.flush_range(start..end))
        {
            (self.finish)(first.position, false);
            return Err(error);
        }
        moves.sort_by_key(|(job, _)| job.cursor);
        let mut outcome = Ok(true);
        for moves in moves.chunk_by(|one, next| one.0.cursor == next.0.cursor) {
            let mut save = || self.save(&self.selected[moves[0].0.cursor].0, moves);
            if let Err(error) = with_claimed_room(self.engine, self.journal, &self.all, &mut save) {
                outcome = Err(error);
            }
        }
        (self.finish)(first.position, outcome.is_ok());
        outcome
    }
}

/// Returns the space of all segments, of which the copies of a few jobs take at most half.
pub fn log_bytes(engine: &Engine) -> u64 {
    engine.log().snapshot().segments().iter().map(|segment| segment.allocated_bytes()).sum()
}

/// Returns true if cleaning moves a cursor's jobs or letters once they are few.
pub fn can_move(engine: &Engine, entry: &Entry, held: Held) -> bool {
    let state = entry.state();
    let is_movable = match held {
        // A limit in bytes is one on the traffic since the oldest job.
        Held::Jobs => state.hold_bytes.is_none() && can_copy(engine, &entry.topic),
        Held::Letters => can_copy(engine, &dead_letter_topic(&entry.name)),
    };
    is_movable && state.holds()
}

/// Returns the space that copies of a cursor's jobs or letters would take, and their number, which
/// is 0 if they cannot be moved.
fn load(engine: &Engine, entry: &Entry, held: Held) -> Result<(u64, u64)> {
    if !can_move(engine, entry, held) {
        return Ok((0, 0));
    }
    let mut bytes = 0;
    let mut count = 0;
    let mut dead = Vec::new();
    if held == Held::Jobs {
        let lag = entry.view(engine).report(&DelayedCounts::new())?.lag;
        bytes = lag.bytes + lag.messages * copy_overhead(engine);
        count = lag.messages;
        // The lag does not include the jobs that stand for their letters.
        for (&id, progress) in entry.state().queues.iter() {
            count += progress.dead().len() as u64;
            if count <= MAX_MOVED && !progress.dead().is_empty() {
                let from = |at| progress.dead().range(at..).next().map_or(0..0, |&at| at..at + 1);
                dead.push((Lane::Queue(id), progress.moved.pieces(0..u64::MAX, &from)));
            }
        }
    } else {
        count += entry.view(engine).with_letters(|letters, _| letters.offsets.len() as u64)?;
        if (1..=MAX_MOVED).contains(&count) {
            dead.push((Lane::Letters, pieces(engine, entry, Lane::Letters)?));
        }
    }
    for pieces in dead {
        visit_pieces(engine, entry, pieces, Position::MAX_STORED, &mut |job| bytes += job.cost)?;
    }
    Ok((bytes, count))
}

/// Removes the moved letters that were written `retention_ms` ago or earlier. Their segments are
/// younger, and the retention of their topic does not find them.
pub fn expire_moved_letters(engine: &Engine, entry: &Entry, retention_ms: u64) -> Result<()> {
    let end = end_of_expired_letters(engine, entry, retention_ms)?;
    let mut state = entry.state();
    if state.is_redriving || end <= state.dead_from {
        return Ok(());
    }
    entry.set_dead_from(&mut state, end)
}

/// Returns the offset after the last moved dead letter that is `retention_ms` old, or 0.
pub fn end_of_expired_letters(engine: &Engine, entry: &Entry, retention_ms: u64) -> Result<u64> {
    if entry.state().moved_letters.is_empty() {
        return Ok(0);
    }
    let mut end = 0;
    'letters: for piece in pieces(engine, entry, Lane::Letters)? {
        for (copy, offset) in piece.copies().unwrap_or_default().zip(piece.offsets) {
            let one = ReadLimits::new().max_messages(1);
            let batch = read_queue(engine, (MOVED_TOPIC, 0), QueueOffset::new(copy), one)?;
            let Some(stored) = batch.get(0) else { break 'letters };
            let (_, age_ms) = date_record(engine, stored.position(), stored.decode()?.born_ms());
            if age_ms < retention_ms {
                break 'letters;
            }
            // The earlier letters are older still.
            end = offset + 1;
        }
    }
    Ok(end)
}

/// Forgets the copies that were lost or destroyed while their originals are still in the log. The
/// cursor then holds those, and moves them again. A restore may bring back the other copies.
pub fn forget_lost_copies(engine: &Engine, entry: &Entry) -> Result<()> {
    let Some(copies) = copies(engine) else { return Ok(()) };
    for lane in moved_lanes(entry) {
        let (topic, id) = lane.queue(entry);
        let originals = engine.queues().find(&topic, id);
        let pieces = lane.moved(&mut entry.state()).copied_from(0);
        for piece in pieces {
            let Some(offsets) = piece.copies() else { continue };
            for copy in missing_records(engine, &copies, offsets.clone())? {
                let offset = piece.offsets.start + (copy - offsets.start);
                let has_original = match &originals {
                    Some(queue) if queue.bounds().min.get() <= offset => {
                        missing_records(engine, queue, offset..offset + 1)?.is_empty()
                            && offset < queue.bounds().max.get()
                    }
                    _ => false,
                };
                if has_original {
                    lane.moved(&mut entry.state()).remove_copy(offset, copy);
                }
            }
        }
    }
    Ok(())
}

/// Returns the lanes of a cursor that have copies.
pub fn moved_lanes(entry: &Entry) -> Vec<Lane> {
    let state = entry.state();
    let queues = state.queues.iter().filter(|(_, progress)| !progress.moved.is_empty());
    let mut lanes: Vec<_> = queues.map(|(&id, _)| Lane::Queue(id)).collect();
    if !state.moved_letters.is_empty() {
        lanes.push(Lane::Letters);
    }
    lanes
}

/// Calls `visit` with the messages of some pieces of a lane that are before `limit`.
fn visit_pieces(
    engine: &Engine,
    entry: &Entry,
    (lane, pieces): (Lane, Vec<Piece>),
    limit: Position,
    visit: &mut dyn FnMut(Job),
) -> Result<()> {
    let (topic, id) = lane.queue(entry);
    let originals = engine.queues().find(&topic, id);
    let overhead = copy_overhead(engine);
    for piece in pieces {
        let queue = if piece.copy.is_some() { copies(engine) } else { originals.clone() };
        let Some(queue) = queue else { continue };
        let offsets = piece.copies().unwrap_or(piece.offsets.clone());
        let from = QueueOffset::new(offsets.start).max(queue.bounds().min);
        let to = QueueOffset::new(offsets.end).min(queue.bounds().max).max(from);
        queue.visit(from, to, &mut |at: QueueOffset, found: Option<IndexEntry>| {
            let Some(found) = found.filter(|found| !found.is_filler()) else { return };
            if (engine.log().start()..limit).contains(&found.position) {
                let copy = piece.copy.map(|_| at.get());
                let cost = u64::from(found.size) + if copy.is_some() { 0 } else { overhead };
                let offset = piece.offsets.start + (at.get() - offsets.start);
                visit(Job { position: found.position, cost, cursor: 0, lane, offset, copy });
            }
        })?;
    }
    Ok(())
}

/// Returns the messages of a lane that its cursor needs.
pub fn pieces(engine: &Engine, entry: &Entry, lane: Lane) -> Result<Vec<Piece>> {
    let Lane::Queue(id) = lane else {
        return entry.view(engine).with_letters(|letters, state| {
            state.moved_letters.pieces(0..u64::MAX, &|at| letters.first_from(at))
        });
    };
    let state = entry.state();
    let unused = Progress::default();
    let progress = state.queues.get(&id).unwrap_or(&unused);
    Ok(progress.moved.pieces(0..u64::MAX, &|at| progress.unfinished_from(at)))
}
