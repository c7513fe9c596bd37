//! Finds the messages that are certainly parked, while a replay lacks records that are offline.
//!
//! The consume queues tell which queues have records there. A message has to wait if a record of
//! one of these could have ended it: it would otherwise be delivered twice, or in spite of its
//! cancellation. No other message waits for them, or for those that a backfill has yet to index.

use std::ops::Range;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::base::ranges::joined;
use spanlog_engine::engine::backfill::{backfill_bytes, is_backfilling, readable_skipped};
use spanlog_engine::engine::bridges::bridged_ranges;
use spanlog_engine::engine::damage::is_lasting_damage;
use spanlog_engine::engine::losses::{
    are_all_offsets_known, are_queues_provisional, provisional_offsets,
};
use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::{ConsumeQueue, backfilled_from, may_have_record_in};
use spanlog_engine::log::DamagedRange;
use spanlog_engine::maintenance::loss::offline_positions;
use spanlog_engine::record::MessageView;

use crate::delay::record::{destination, ending_topics, is_parked};
use crate::delay::replay::{lanes, read_snapshot, read_undamaged};
use crate::delay::set::{ParkedSet, queue_of};

/// The parts of the log that a replay cannot read for now: missing disks and new bad sectors.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Outage {
    offline: Vec<Range<Position>>,
    /// During a backfill: the logarithm of the length of the log after it. A replay after each of
    /// its steps would read the same records too often.
    backfill_stage: Option<u32>,
}

impl Outage {
    pub(super) fn of(engine: &Engine) -> Self {
        let mut offline = offline_positions(engine);
        offline.extend(bridged_ranges(engine));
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
        offline.extend(readable_skipped(engine));
        let indexed = log.appended().since(log.start()).saturating_sub(backfill_bytes(engine));
        let backfill_stage = is_backfilling(engine).then(|| indexed.max(1).ilog2());
        Self { offline: joined(offline), backfill_stage }
    }

    /// Returns true if a replay has no reason to leave out any message.
    pub(super) fn is_empty(&self) -> bool {
        self.offline.is_empty() && self.backfill_stage.is_none()
    }

    /// Replays the readable records after `set`, and leaves out the messages that are offline or
    /// may have ended there. Also returns the parts of the log that these need. Unless there are
    /// none, the set must never be saved.
    pub(super) fn replay(
        &self,
        mut set: ParkedSet,
        engine: &Engine,
    ) -> Result<(ParkedSet, Vec<Range<Position>>)> {
        let mut needed = Vec::new();
        if self.backfill_stage.is_some() {
            needed.push(Position::ZERO..Position::MAX_STORED);
            for (lane, queue) in lanes(engine) {
                set.leave_out(lane, 0..backfilled_from(&queue));
            }
        }
        // Each part of the replay may read all messages of the set. Even one from before its
        // position can point into a later range: a rebuilt queue has a placeholder there for a
        // deleted record, if it cannot tell that from an offline one.
        for range in &self.offline {
            for (lane, queue) in lanes(engine) {
                let offsets = offsets_in(&queue, range)?;
                // Leaving out later offsets would also skip those that precede them.
                if set.leave_out(lane, offsets.start..offsets.end.min(set.next(lane))) {
                    needed.push(range.clone());
                }
            }
        }
        for range in &self.offline {
            if set.position < range.start {
                set = set.replay_to(engine, range.start.min(engine.indexed()))?;
            }
            let unseen = range.start.max(set.position)..range.end;
            for (lane, queue) in lanes(engine) {
                if set.leave_out(lane, offsets_in(&queue, range)?) {
                    needed.push(range.clone());
                }
                if unseen.is_empty() {
                    continue;
                }
                if may_have_record(engine, &queue, &unseen) {
                    needed.push(range.clone());
                }
                if let Some(first) = leave_out_doubtful(&mut set, engine, lane, &unseen)? {
                    let from = queue.position_from(first)?.unwrap_or_default();
                    needed.push(from.min(range.start)..range.end);
                }
            }
            set.position = set.position.max(range.end);
        }
        Ok((set.replay(engine)?, needed))
    }
}

/// Returns the offsets of a queue whose entries point into `range`.
fn offsets_in(queue: &ConsumeQueue, range: &Range<Position>) -> Result<Range<u64>> {
    Ok(queue.first_at(range.start)?..queue.first_at(range.end)?)
}

/// Leaves out the messages of a lane that a record in `range` may have ended, and returns the
/// first one. Requires: `set` has none in that range.
fn leave_out_doubtful(
    set: &mut ParkedSet,
    engine: &Engine,
    lane: u64,
    range: &Range<Position>,
) -> Result<Option<QueueOffset>> {
    let is_doubtful = |queue: &ConsumeQueue| may_have_record(engine, queue, range);
    let topics = ending_topics(queue_of(lane).0);
    let mut queues = topics.iter().flat_map(|topic| engine.queues().of_topic(topic));
    let mut doubtful = Vec::new();
    if !are_all_offsets_known(engine, range.end) || queues.any(|queue| is_doubtful(&queue)) {
        doubtful.extend(set.ids(lane..=lane).map(|(_, offset)| offset));
    } else {
        let may_be_delivered = |view: MessageView<'_>| {
            let queue = destination(&view).and_then(|(topic, id)| engine.queues().find(topic, id));
            is_parked(&view) && queue.is_some_and(|queue| is_doubtful(&queue))
        };
        for block in set.blocks(lane..=lane) {
            let offsets: Vec<_> = set.offsets(block).collect();
            let damaged = read_undamaged(engine, lane, &offsets, |stored| {
                if stored.decode_verified().map_or(true, may_be_delivered) {
                    doubtful.push(stored.queue_offset().get());
                }
                Ok(())
            })?;
            doubtful.extend(damaged);
        }
    }
    doubtful.iter().for_each(|&offset| set.remove((lane, offset)));
    Ok(doubtful.into_iter().min().map(QueueOffset::new))
}

/// Returns false if a queue certainly has no record in `range`.
fn may_have_record(engine: &Engine, queue: &ConsumeQueue, range: &Range<Position>) -> bool {
    !are_all_offsets_known(engine, range.end) || may_have_record_in(queue, range).unwrap_or(true)
}

/// Returns the first offline range that may have parked messages of which provisional queues know
/// nothing. The set takes those for deleted, but the snapshot is not written meanwhile.
pub(super) fn first_provisional(engine: &Engine) -> Result<Option<Position>> {
    if !are_queues_provisional(engine) {
        return Ok(None);
    }
    let mut saved = read_snapshot(engine)?.unwrap_or_default();
    let mut starts = Vec::new();
    for (lane, queue) in lanes(engine) {
        for (start, offsets) in provisional_offsets(engine, &queue)? {
            if saved.leave_out(lane, offsets) {
                starts.push(start);
            }
        }
    }
    Ok(starts.into_iter().min())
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
