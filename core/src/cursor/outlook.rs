//! [`Outlook`]: what cleaning may have to move for the cursors, so that space can be reserved for
//! that (`docs/design/retention.md`).
//!
//! It includes backlogs, of which a few jobs may be left when the disk is full. It is asked for
//! regularly, so it reads no records, and only a few index entries of each queue.

use std::sync::Arc;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::error::Result;
use spanlog_engine::files::private_dir;
use spanlog_engine::index::consume_queue::ConsumeQueue;
use spanlog_engine::read::copy_overhead;

use crate::cursor::entry::Entry;
use crate::cursor::hold::{First, Held};
use crate::cursor::moved::copies;
use crate::cursor::name::dead_letter_topic;
use crate::cursor::progress::Progress;
use crate::cursor::room::count_from;
use crate::cursor::tally::Sum;
use crate::cursor::vacate::{MAX_MOVED, can_move, log_bytes};
use crate::journal::{Claim, Journal};

/// The number of index entries from which the length of a queue's records is estimated.
const SAMPLE_LEN: u64 = 64;

/// The length of the place of a moved job in the journal, apart from the names in its key.
const PLACE_BYTES: u64 = 44;

/// The number of places that the journal reserves for what may be left of a backlog. Room for all
/// its jobs would make the file many times longer.
const BACKLOG_PLACES: u64 = 16_384;

/// Both halves of the journal get a claim, rounded up to a power of two. With this factor, they
/// take at most a quarter of the free space.
const FREE_BYTES_PER_CLAIMED_BYTE: u64 = 16;

/// No record is shorter.
const MIN_RECORD_BYTES: u64 = 92;

/// The messages that a cursor needs in one queue.
struct Needed {
    /// At least their number.
    count: u64,
    /// The first original and the first copy among them, each with its queue.
    original: Option<(Arc<ConsumeQueue>, u64)>,
    copy: Option<(Arc<ConsumeQueue>, u64)>,
}

impl Needed {
    fn new(engine: &Engine, queue: &Arc<ConsumeQueue>, first: &First, count: u64) -> Self {
        let copies = copies(engine).map(|copies| Arc::clone(&copies));
        let original = first.original.map(|offset| (Arc::clone(queue), offset));
        Self { count, original, copy: copies.zip(first.copy(engine)) }
    }

    /// Returns the estimated length of a new copy of each.
    fn copy_bytes(&self, engine: &Engine) -> Result<u64> {
        let mut most = 0;
        for (first, overhead) in [(&self.original, copy_overhead(engine)), (&self.copy, 0)] {
            let Some((queue, offset)) = first else { continue };
            let bounds = queue.bounds();
            let start = (*offset).clamp(bounds.min.get(), bounds.max.get());
            let end = bounds.max.get().min(start + self.count.min(SAMPLE_LEN));
            let sum = Sum::of(engine, queue, start..end)?;
            most = most.max(sum.bytes.checked_div(sum.messages).unwrap_or(0) + overhead);
        }
        Ok(most)
    }
}

/// The jobs, or the dead letters, of one cursor.
struct Load {
    queues: Vec<Needed>,
    /// The length of the place of each. The log gets that too.
    place_bytes: u64,
}

impl Load {
    fn count(&self) -> u64 {
        self.queues.iter().fold(0, |sum, needed| sum.saturating_add(needed.count))
    }

    /// Returns the estimated length of new copies of all.
    fn copy_bytes(&self, engine: &Engine) -> Result<u64> {
        let mut bytes = 0_u64;
        for needed in &self.queues {
            bytes = bytes.saturating_add(needed.count.saturating_mul(needed.copy_bytes(engine)?));
        }
        Ok(bytes)
    }

    /// Like [`Load::copy_bytes`], or `None` if they are a backlog in a log of `log_bytes`.
    fn movable_bytes(&self, engine: &Engine, log_bytes: u64) -> Result<Option<u64>> {
        if self.count() > MAX_MOVED {
            return Ok(None);
        }
        let bytes = self.copy_bytes(engine)?;
        Ok((bytes <= log_bytes / 2).then_some(bytes))
    }

    fn oldest(&self) -> Result<Option<Position>> {
        let mut positions = Vec::new();
        for needed in &self.queues {
            for (queue, offset) in needed.original.iter().chain(&needed.copy) {
                positions.extend(queue.position_from(QueueOffset::new(*offset))?);
            }
        }
        Ok(positions.into_iter().min())
    }
}

/// The unfinished jobs and the dead letters that can be moved once they are few.
pub struct Outlook<'a> {
    engine: &'a Engine,
    loads: Vec<Load>,
}

impl<'a> Outlook<'a> {
    pub fn of(engine: &'a Engine, entries: &[Arc<Entry>]) -> Self {
        let mut loads = Vec::new();
        for entry in entries {
            for held in [Held::Jobs, Held::Letters] {
                if !can_move(engine, entry, held) {
                    continue;
                }
                let mut queues = match held {
                    Held::Jobs => jobs(engine, entry),
                    Held::Letters => Vec::from_iter(letters(engine, entry)),
                };
                queues.retain(|needed| needed.count > 0);
                let place_bytes = PLACE_BYTES + (entry.topic.len() + entry.name.len()) as u64;
                loads.push(Load { queues, place_bytes });
            }
        }
        Self { engine, loads }
    }

    /// Returns the position of the first of them.
    pub fn oldest(&self) -> Result<Option<Position>> {
        let mut positions = Vec::new();
        for load in &self.loads {
            positions.extend(load.oldest()?);
        }
        Ok(positions.into_iter().min())
    }

    /// Leaves out the cursors that are known to need nothing before `end`.
    pub fn before(mut self, end: Position) -> Self {
        self.loads.retain(|load| match load.oldest() {
            Ok(oldest) => oldest.is_some_and(|oldest| oldest < end),
            Err(_) => true,
        });
        self
    }

    /// Returns the bytes that the journal needs for the places of those in one segment. Each may
    /// need an entry of its own, once the jobs between them are finished.
    ///
    /// What it has reserved is kept while it may be needed, even if the disk fills.
    pub fn journal_bytes(&self, journal: &Journal) -> u64 {
        let reserved = journal.reserved(Claim::Moves) as u64;
        let most = self.engine.directories().segment_limit() / MIN_RECORD_BYTES;
        let bytes_for =
            |load: &Load, places: u64| load.count().min(most).min(places) * load.place_bytes;
        let least = self.loads.iter().map(|load| bytes_for(load, BACKLOG_PLACES)).sum();
        let all = self.loads.iter().map(|load| bytes_for(load, MAX_MOVED)).sum();
        if all <= reserved.max(least) {
            return all;
        }
        let log_bytes = log_bytes(self.engine);
        let mut wanted = 0;
        for load in &self.loads {
            wanted += match load.movable_bytes(self.engine, log_bytes) {
                Ok(Some(_)) => bytes_for(load, MAX_MOVED),
                Ok(None) | Err(_) => bytes_for(load, BACKLOG_PLACES),
            };
        }
        // A claim that does not fit would keep the file from growing at all.
        let space = self.engine.disk().space(&private_dir(self.engine.root()));
        let obtainable = space.map_or(0, |space| space.available / FREE_BYTES_PER_CLAIMED_BYTE);
        // After an opening, the file still has the room, partly within its minimum length.
        let unclaimed = journal.excess_bytes() + self.engine.disk().limits().journal_half_bytes;
        let present = 1 << unclaimed.ilog2();
        wanted.min(obtainable.max(present)).max(least).max(reserved)
    }

    /// Returns the estimated bytes that the log gets if all are moved.
    pub fn bytes(&self) -> Result<u64> {
        let mut bytes = 0_u64;
        for load in &self.loads {
            bytes = bytes.saturating_add(load.copy_bytes(self.engine)?);
            bytes = bytes.saturating_add(load.count().saturating_mul(load.place_bytes));
        }
        Ok(bytes)
    }

    /// Returns the bytes beyond one segment that copies may take before their originals are
    /// deleted. A backlog adds none, or the reserve would be as large.
    pub fn extra_bytes(&self) -> Result<u64> {
        let engine = self.engine;
        let log_bytes = log_bytes(engine);
        let mut bytes = 0;
        let mut growth = 0;
        for load in &self.loads {
            if let Some(load_bytes) = load.movable_bytes(engine, log_bytes)? {
                bytes += load_bytes + load.count() * load.place_bytes;
                growth += load.count() * (copy_overhead(engine) + load.place_bytes);
            }
        }
        // Cursors share copies, and a pass through the log makes no more than this.
        growth = growth.min(log_bytes / 2);
        Ok(bytes.saturating_sub(engine.directories().segment_limit()).min(growth))
    }
}

fn jobs(engine: &Engine, entry: &Entry) -> Vec<Needed> {
    let unused = Progress::default();
    let mut all = Vec::new();
    for queue in engine.queues().of_topic(&entry.topic) {
        let state = entry.state();
        let progress = match state.queues.get(&queue.id()) {
            Some(progress) => progress,
            None if state.fixed_queues => continue,
            None => &unused,
        };
        let moved = &progress.moved;
        let first = First::of(moved, queue.bounds().min.get(), &|at| progress.unfinished_from(at));
        let undelivered = count_from(&queue, progress.next(), moved.end());
        let count = undelivered.saturating_add(progress.pending().len() as u64);
        drop(state);
        all.push(Needed::new(engine, &queue, &first, count));
    }
    all
}

/// Includes the letters of equally named cursors of other topics, which only their records tell.
fn letters(engine: &Engine, entry: &Entry) -> Option<Needed> {
    let queue = engine.queues().find(&dead_letter_topic(&entry.name), 0)?;
    let state = entry.state();
    let moved = &state.moved_letters;
    let first = First::of(moved, queue.bounds().min.get(), &|at| at.max(state.dead_from)..u64::MAX);
    let count = count_from(&queue, state.dead_from, moved.end());
    drop(state);
    Some(Needed::new(engine, &queue, &first, count))
}
