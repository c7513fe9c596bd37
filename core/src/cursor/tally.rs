//! What a cursor remembers between reports, so that their cost does not grow with its backlog.

use std::collections::BTreeMap;
use std::ops::Range;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::engine::damage::is_lasting_damage;
use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::ConsumeQueue;
use spanlog_engine::read::end_of_lost;

use crate::cursor::letters::Letters;

/// A number of messages, and the total length of their records.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sum {
    pub messages: u64,
    pub bytes: u64,
}

impl Sum {
    /// Adds up the index entries at these offsets, as far as their messages are known to exist.
    pub fn of(engine: &Engine, queue: &ConsumeQueue, offsets: Range<u64>) -> Result<Self> {
        let reader = engine.log().reader();
        let segments = engine.log().snapshot();
        // The positions of the last file, which saves a search for most entries.
        let mut present = Position::ZERO..Position::ZERO;
        let mut sum = Self::default();
        let start = QueueOffset::new(offsets.start);
        queue.visit(start, QueueOffset::new(offsets.end), &mut |_, entry| {
            let Some(entry) = entry else { return };
            if entry.is_filler() || entry.is_placeholder() {
                return;
            }
            if !present.contains(&entry.position) {
                match segments.file_at(entry.position) {
                    Some((_, positions)) => present = positions,
                    None if reader.lost_range(entry.position).is_some() => return,
                    None => {}
                }
            }
            sum.messages += 1;
            sum.bytes += u64::from(entry.size);
        })?;
        Ok(sum)
    }

    pub fn plus(self, other: Self) -> Self {
        Self { messages: self.messages + other.messages, bytes: self.bytes + other.bytes }
    }

    pub fn minus(self, other: Self) -> Self {
        let messages = self.messages.saturating_sub(other.messages);
        Self { messages, bytes: self.bytes.saturating_sub(other.bytes) }
    }
}

/// What the last report on a cursor has found.
#[derive(Debug, Default)]
pub struct Tally {
    /// The version of the store's losses. Losing or restoring messages changes what was read.
    version: u64,
    /// The offsets of each queue that were not delivered, and their sum.
    undelivered: BTreeMap<u32, (Range<u64>, Sum)>,
    pub letters: Letters,
}

impl Tally {
    /// Forgets everything if messages were lost or restored since the last call.
    pub fn validate(&mut self, engine: &Engine) {
        let version = engine.losses_version();
        if self.version != version {
            *self = Self { version, ..Self::default() };
        }
    }

    /// Returns the sum of the messages from `next` on. Reads only the index entries that were
    /// delivered or appended since the last call, unless the others are fewer.
    pub fn undelivered(&mut self, engine: &Engine, queue: &ConsumeQueue, next: u64) -> Result<Sum> {
        let bounds = queue.bounds();
        let new = next.clamp(bounds.min.get(), bounds.max.get())..bounds.max.get();
        // The last sum is updated if that reads fewer entries than a new sum.
        let sum = if let Some((old, sum)) = self.undelivered.remove(&queue.id())
            && (bounds.min.get()..=new.start).contains(&old.start)
            && (new.start..=new.end).contains(&old.end)
            && new.start - old.start < old.end - new.start
        {
            let delivered = Sum::of(engine, queue, old.start..new.start)?;
            let appended = Sum::of(engine, queue, old.end..new.end)?;
            sum.minus(delivered).plus(appended)
        } else {
            Sum::of(engine, queue, new.clone())?
        };
        // Otherwise retention may have deleted entries before they were read.
        if queue.bounds().min == bounds.min {
            self.undelivered.insert(queue.id(), (new, sum));
        }
        Ok(sum)
    }
}

/// The sums of the runs of messages that a cursor has skipped.
#[derive(Debug, Default)]
pub struct SkippedSums {
    /// The version of the store's losses, and the start of each range with lasting damage.
    version: (u64, Vec<Position>),
    /// For each queue, those of the last call, by the first offset and the end of the run.
    sums: BTreeMap<u32, BTreeMap<(u64, u64), Sum>>,
}

impl SkippedSums {
    /// Returns the sum of the `skipped` messages that are not lost. A poll makes them pending once
    /// they can be read. Reads the index entries of each run once.
    pub fn sum(
        &mut self,
        engine: &Engine,
        queue: &ConsumeQueue,
        skipped: &[Range<u64>],
    ) -> Result<Sum> {
        if skipped.is_empty() {
            self.sums.remove(&queue.id());
            return Ok(Sum::default());
        }
        let mut version = (engine.losses_version(), Vec::new());
        version.1.extend(engine.log().damage().ranges().iter().map(|range| range.positions.start));
        version.1.retain(|&start| is_lasting_damage(engine, start));
        if self.version != version {
            *self = Self { version, sums: BTreeMap::new() };
        }
        let bounds = queue.bounds();
        let known = self.sums.remove(&queue.id()).unwrap_or_default();
        let sums = self.sums.entry(queue.id()).or_default();
        let mut total = Sum::default();
        for run in skipped {
            let end = run.end.min(bounds.max.get());
            let start = run.start.max(bounds.min.get()).min(end);
            let sum = match known.get(&(start, end)) {
                Some(&sum) => sum,
                None => sum_of_awaited(engine, queue, start..end)?,
            };
            sums.insert((start, end), sum);
            total = total.plus(sum);
        }
        Ok(total)
    }
}

/// Like [`Sum::of`], without the messages that have lasting damage.
pub fn sum_of_awaited(engine: &Engine, queue: &ConsumeQueue, offsets: Range<u64>) -> Result<Sum> {
    let reader = engine.log().reader();
    let from = end_of_lost(&reader, queue, offsets.clone())?;
    let mut sum = Sum::default();
    queue.visit(QueueOffset::new(from), QueueOffset::new(offsets.end), &mut |_, entry| {
        if let Some(entry) = entry
            && !entry.is_filler()
            && !entry.is_placeholder()
            && reader.lost_range(entry.position).is_none()
            && !is_lasting_damage(engine, entry.position)
        {
            sum = sum.plus(Sum { messages: 1, bytes: entry.size.into() });
        }
    })?;
    Ok(sum)
}
