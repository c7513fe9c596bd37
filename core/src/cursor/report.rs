//! Reports on cursors: their progress and lag in each queue.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::consume_queue::{Bounds, ConsumeQueue};
use spanlog_engine::error::Result;
use spanlog_engine::read::{ReadLimits, end_of_lost, read_queue};

use crate::cursor::progress::Progress;
use crate::cursor::state::CursorState;

/// Lag of a cursor: the messages that it has not acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lag {
    /// Number of messages.
    pub messages: u64,
    /// Total length of their records, in bytes.
    pub bytes: u64,
    /// Time since the oldest message was stored, in milliseconds, or `None` if there is none.
    pub age_ms: Option<u64>,
}

/// Progress of a cursor in one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorQueue {
    /// Number of the queue.
    pub queue: u32,
    /// All messages before this offset are acknowledged.
    pub acknowledged: QueueOffset,
    /// The first offset that has not been delivered.
    pub next: QueueOffset,
    /// First offset kept and end of the queue.
    pub bounds: Bounds,
    /// Lag in this queue.
    pub lag: Lag,
}

/// The progress of a cursor, for [`Store::set_cursors`](crate::Store::set_cursors).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorOffsets {
    /// Topic of the cursor.
    pub topic: String,
    /// Name of the cursor.
    pub name: String,
    /// Offset of the next message to deliver, by queue number.
    pub offsets: BTreeMap<u32, u64>,
}

/// State of a cursor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorReport {
    /// Topic of the cursor.
    pub topic: String,
    /// Name of the cursor.
    pub name: String,
    /// True if the cursor is open in this process, or in one that shares the store.
    pub is_open: bool,
    /// If set, it holds unacknowledged messages only until the last record of their segment is
    /// older than this, in milliseconds.
    pub hold_age_ms: Option<u64>,
    /// If set, it holds unacknowledged messages only until their segment starts farther than this
    /// from the end of the log, in bytes. With 0, it holds none.
    pub hold_bytes: Option<u64>,
    /// Time after which a message that was not acknowledged is delivered again, in milliseconds.
    pub visibility_ms: u64,
    /// Maximum number of messages per queue that may be in process.
    pub max_pending: usize,
    /// Maximum number of times that a message is delivered, if there is a limit.
    pub max_attempts: Option<u32>,
    /// True if queues with higher numbers are served first.
    pub by_priority: bool,
    /// True if each queue is processed in order.
    pub ordered: bool,
    /// Total lag over all queues.
    pub lag: Lag,
    /// Position of the first message that it has not acknowledged, if there is one.
    pub position: Option<Position>,
    /// Progress in each queue, ordered by queue number.
    pub queues: Vec<CursorQueue>,
}

impl Lag {
    fn add(self, other: Self) -> Self {
        let age_ms = self.age_ms.unwrap_or(0).max(other.age_ms.unwrap_or(0));
        let has_age = self.age_ms.is_some() || other.age_ms.is_some();
        Self {
            messages: self.messages + other.messages,
            bytes: self.bytes + other.bytes,
            age_ms: has_age.then_some(age_ms),
        }
    }
}

impl CursorReport {
    /// Returns the report on a cursor with the given state.
    pub(crate) fn of(
        engine: &Engine,
        topic: &str,
        name: &str,
        mut state: CursorState,
        is_open: bool,
    ) -> Result<Self> {
        if !state.fixed_queues {
            for queue in engine.queues.of_topic(topic) {
                state.queues.entry(queue.id()).or_default();
            }
        }
        let queues = state.queues.iter();
        let queues = queues.map(|(&id, progress)| queue_progress(engine, topic, id, progress));
        let (queues, positions): (Vec<_>, Vec<_>) = queues.collect::<Result<_>>()?;
        Ok(Self {
            topic: topic.to_owned(),
            name: name.to_owned(),
            is_open,
            hold_age_ms: state.hold_age_ms,
            hold_bytes: state.hold_bytes,
            visibility_ms: state.settings.visibility_ms(),
            max_pending: state.settings.max_pending(),
            max_attempts: state.settings.max_attempts(),
            by_priority: state.settings.by_priority(),
            ordered: state.settings.ordered(),
            lag: queues.iter().fold(Lag::default(), |sum, queue| sum.add(queue.lag)),
            position: positions.into_iter().flatten().min(),
            queues,
        })
    }
}

/// Also returns the position of the first message that is not acknowledged.
fn queue_progress(
    engine: &Engine,
    topic: &str,
    id: u32,
    progress: &Progress,
) -> Result<(CursorQueue, Option<Position>)> {
    let queue = engine.queues.find(topic, id);
    let (lag, position) =
        queue.map(|queue| lag(engine, queue, progress)).transpose()?.unwrap_or_default();
    let report = CursorQueue {
        queue: id,
        acknowledged: QueueOffset::new(progress.floor()),
        next: QueueOffset::new(progress.next()),
        bounds: queue.map_or_else(Bounds::default, |queue| queue.bounds()),
        lag,
    };
    Ok((report, position))
}

/// Counts messages by their index entries. Only the record of the oldest one is read.
fn lag(
    engine: &Engine,
    queue: &ConsumeQueue,
    progress: &Progress,
) -> Result<(Lag, Option<Position>)> {
    engine.index_queue(queue, u64::MAX);
    let min = queue.bounds().min.get();
    let first = progress.floor().max(min);
    let mut lag = Lag::default();
    let mut oldest = None;
    queue.visit(QueueOffset::new(first), queue.bounds().max, &mut |offset, entry| {
        let is_open =
            offset.get() >= progress.next() || progress.pending().contains_key(&offset.get());
        if let Some(entry) = entry.filter(|entry| is_open && !entry.is_filler()) {
            lag.messages += 1;
            lag.bytes += u64::from(entry.size);
            oldest.get_or_insert((offset, entry.position));
        }
    })?;
    // The next poll makes the skipped messages pending that were restored.
    let snapshot = engine.log.snapshot();
    for lost in &progress.lost.offsets {
        let end = lost.end.min(queue.bounds().max.get());
        let from = end_of_lost(&engine.log.reader(), queue, lost.start.max(min).min(end)..end)?;
        queue.visit(QueueOffset::new(from), QueueOffset::new(end), &mut |_, entry| {
            let entry = entry.filter(|entry| !entry.is_filler());
            if let Some(entry) = entry.filter(|entry| snapshot.find(entry.position).is_some()) {
                lag.messages += 1;
                lag.bytes += u64::from(entry.size);
            }
        })?;
    }
    lag.age_ms = oldest.and_then(|(offset, _)| age_ms(engine, queue, offset));
    Ok((lag, oldest.map(|(_, position)| position)))
}

/// Returns the age of a message in milliseconds, if it can be read.
fn age_ms(engine: &Engine, queue: &ConsumeQueue, offset: QueueOffset) -> Option<u64> {
    let limits = ReadLimits { max_messages: 1, ..ReadLimits::default() };
    let found = read_queue(engine, (queue.topic(), queue.id()), offset, limits).ok()?;
    let stored_ms = found.get(0)?.decode().ok()?.store_ms();
    Some(u64::try_from(engine.clock.now_ms().saturating_sub(stored_ms)).unwrap_or(0))
}
