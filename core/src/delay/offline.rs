//! Finds the messages that are certainly parked, while a replay lacks records that are offline.
//!
//! Such a record may have ended any earlier message, which therefore has to wait: it would
//! otherwise be delivered twice, or in spite of its cancellation. Later messages need not. Nor do
//! they wait for the messages that a backfill has yet to index.

use std::ops::Range;
use std::slice;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::ranges::joined;
use spanlog_engine::engine::backfill::{backfill_bytes, is_backfilling};
use spanlog_engine::engine::bridges::bridged_end;
use spanlog_engine::engine::damage::is_lasting_damage;
use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::backfilled_from;
use spanlog_engine::log::DamagedRange;
use spanlog_engine::maintenance::loss::offline_positions;

use crate::delay::replay::lanes;
use crate::delay::set::{ParkedSet, queue_of};

/// The parts of the log that a replay cannot read for now: missing disks and new bad sectors.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Outage {
    offline: Vec<Range<Position>>,
    bridged_end: Position,
    /// During a backfill: the logarithm of the length of the log after it. A replay after each of
    /// its steps would read the same records too often.
    backfill_stage: Option<u32>,
}

impl Outage {
    pub(super) fn of(engine: &Engine) -> Self {
        let mut offline = offline_positions(engine);
        // Reads cannot tell lost segments from offline ones while there are both.
        let log = engine.log();
        let positions = log.start()..log.appended();
        let gaps = log.snapshot().gaps_in(positions).into_iter();
        offline.extend(gaps.filter(|gap| log.reader().lost_range(gap.start).is_none()));
        for DamagedRange { positions, .. } in log.damage().ranges() {
            if !is_lasting_damage(engine, positions.start) {
                offline.push(positions);
            }
        }
        let indexed = log.appended().since(log.start()).saturating_sub(backfill_bytes(engine));
        let backfill_stage = is_backfilling(engine).then(|| indexed.max(1).ilog2());
        Self { offline: joined(offline), bridged_end: bridged_end(engine), backfill_stage }
    }

    /// Returns true if a replay has no reason to leave out any message.
    pub(super) fn is_empty(&self) -> bool {
        self.end() == Position::ZERO && self.backfill_stage.is_none()
    }

    /// Returns the position from which the whole log can be read.
    fn end(&self) -> Position {
        let offline_end = self.offline.last().map_or(Position::ZERO, |range| range.end);
        offline_end.max(self.bridged_end)
    }

    /// Removes the messages that are offline or may have ended there, and lets the replay of `set`
    /// begin after the outage. The result must never be saved.
    pub(super) fn leave_out(&self, mut set: ParkedSet, engine: &Engine) -> Result<ParkedSet> {
        let end = self.end();
        let earlier = Position::ZERO..end;
        let doubtful = if set.position < end { slice::from_ref(&earlier) } else { &self.offline };
        set.position = set.position.max(end);
        for (lane, queue) in lanes(engine) {
            set.leave_out(lane, 0..backfilled_from(&queue));
            for range in doubtful {
                set.leave_out(lane, queue.first_at(range.start)?..queue.first_at(range.end)?);
            }
        }
        Ok(set)
    }
}

/// Returns the first parked offset of each lane in which that has yet to be indexed.
pub(super) fn unindexed(set: &ParkedSet, engine: &Engine) -> Vec<(u64, u64)> {
    let mut firsts = Vec::new();
    for (lane, queue) in lanes(engine) {
        if set.first(lane) < backfilled_from(&queue) {
            firsts.push((lane, set.first(lane)));
        }
    }
    firsts
}

/// Returns true if there are such `firsts`, and all of them are indexed now.
pub(super) fn are_indexed(firsts: &[(u64, u64)], engine: &Engine) -> bool {
    let is_indexed = |&(lane, first): &(u64, u64)| {
        let (topic, id) = queue_of(lane);
        engine.queues().find(topic, id).is_none_or(|queue| backfilled_from(&queue) <= first)
    };
    !firsts.is_empty() && firsts.iter().all(is_indexed)
}
