//! What counts against the quota of a topic: the records of its messages, until they are both older
//! than its retention and finished, and the dead letters of its cursors.

use std::collections::BTreeMap;
use std::ops::Range;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::{ConsumeQueue, Sizes, backfilled_from, sum_bytes};
use spanlog_engine::read::{Cutoff, MOVED_TOPIC, copy_overhead};

use crate::cursor::{CursorsByTopic, UnfinishedJobs};

/// What is known about the bytes of a topic with a quota.
#[derive(Debug, Default)]
pub(super) struct Account {
    /// The last measurement, plus the appends since. Nothing is ever subtracted: the topic is
    /// measured again when this reaches the quota. New dead letters count from then on.
    pub bytes: Option<u64>,
    /// The end of the last of these appends.
    pub end: Position,
    /// When the last measurement has ended, by the steady clock, if it was costly.
    pub measured_ms: Option<i64>,
    /// The sums of long queues.
    pub sizes: BTreeMap<u32, Sizes>,
    /// The [`Engine::losses_version`] to which they belong.
    pub losses_version: u64,
    /// The age up to which finished messages were counted.
    pub age_ms: Option<u64>,
}

impl Account {
    /// Discards the results of all measurements.
    pub fn forget(&mut self) {
        self.bytes = None;
        self.sizes.clear();
    }
}

/// Returns the offset of the first message that is younger than the retention of its topic. A
/// message whose age cannot be read counts as young.
pub(super) fn first_young(engine: &Engine, queue: &ConsumeQueue, cutoff: Option<Cutoff>) -> u64 {
    match cutoff.map(|cutoff| cutoff.first_young(engine, queue)) {
        Some(Ok((offset, _))) => offset,
        Some(Err(_)) | None => 0,
    }
}

/// Returns the first offset that can count. Appends must not wait for a backfill, which may take
/// days.
fn first_counted(queue: &ConsumeQueue) -> u64 {
    queue.bounds().min.get().max(backfilled_from(queue))
}

/// Returns the bytes of the `jobs` that a queue still has. `sum` measures consecutive offsets.
pub(super) fn bytes_of(
    queue: &ConsumeQueue,
    jobs: &UnfinishedJobs,
    sum: impl FnOnce(Range<u64>) -> Result<u64>,
) -> Result<u64> {
    let first = first_counted(queue);
    let mut bytes = sum(jobs.from.max(first)..queue.bounds().max.get())?;
    for &offset in jobs.pending.range(first..) {
        bytes += sum_bytes(queue, offset..offset + 1)?;
    }
    Ok(bytes + jobs.awaited_bytes)
}

/// Returns the number and the bytes of the dead letters that the cursors of a topic hold. `sum`
/// measures consecutive offsets.
pub(super) fn measure_letters(
    engine: &Engine,
    cursors: &CursorsByTopic,
    topic: &str,
    sum: fn(&ConsumeQueue, Range<u64>) -> Result<u64>,
) -> Result<(u64, u64)> {
    let mut count = 0;
    let mut bytes = 0;
    for (name, pieces) in cursors.dead_letters(engine, topic) {
        let queue = engine.queues().find(&name, 0);
        for piece in pieces {
            count += piece.offsets.end - piece.offsets.start;
            if let Some(copies) = piece.copies() {
                bytes += moved_bytes(engine, &[copies])?;
            } else if let Some(queue) = &queue {
                let min = first_counted(queue);
                bytes += sum(queue, piece.offsets.start.max(min)..piece.offsets.end)?;
            }
        }
    }
    Ok((count, bytes))
}

/// Returns the bytes that the messages with these copies had in their queues.
pub(super) fn moved_bytes(engine: &Engine, ranges: &[Range<u64>]) -> Result<u64> {
    let Some(copies) = engine.queues().find(MOVED_TOPIC, 0) else { return Ok(0) };
    let min = first_counted(&copies);
    let mut bytes = 0;
    for offsets in ranges {
        let kept = offsets.start.max(min)..offsets.end;
        let overhead = kept.end.saturating_sub(kept.start) * copy_overhead(engine);
        bytes += sum_bytes(&copies, kept)?.saturating_sub(overhead);
    }
    Ok(bytes)
}
