//! The set of parked messages: a bit for each queue offset, and a time for each 64 of them. It
//! uses no disk, clock or lock.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::files::envelope::{self, Kind};
use spanlog_engine::record::DELAY_TOPIC;

use crate::delay::record::{HALF_TOPIC, TIMER_TOPIC};

// A *lane* is the number of a queue with parked records. Those below `TIMER` are the queues of a
// broker's delay levels.
/// The lane of messages with a delivery time.
pub const TIMER: u64 = 64;
/// The lane of prepared messages.
pub const HALF: u64 = 65;
/// The offsets in [`HALF`] that were committed or moved, and have no end marker yet.
pub const UNMARKED: u64 = 66;

/// The time of a block whose records have to be read.
pub const UNKNOWN_MS: i64 = i64::MIN;

/// Returns the topic and queue of a lane.
pub fn queue_of(lane: u64) -> (&'static str, u32) {
    match lane {
        ..TIMER => (DELAY_TOPIC, lane as u32),
        TIMER => (TIMER_TOPIC, 0),
        _ => (HALF_TOPIC, 0),
    }
}

/// Returns the lane of a queue, if it has parked records.
pub fn lane_of(topic: &str, queue: u32) -> Option<u64> {
    let lanes = [u64::from(queue), TIMER, HALF];
    lanes.into_iter().find(|&lane| queue_of(lane) == (topic, queue))
}

/// The parked messages. A message is identified by its lane and offset, and a *block* of 64 by its
/// lane and first offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ParkedSet {
    /// All records before this position were applied.
    pub position: Position,
    /// For each lane, the first offset that was not added yet.
    next: BTreeMap<u64, u64>,
    /// The bits of each block that has any, and a time before which none of its messages is due.
    blocks: BTreeMap<(u64, u64), (u64, i64)>,
    /// The blocks of delayed messages, by that time.
    by_time: BTreeSet<(i64, (u64, u64))>,
    /// The blocks whose time is that of another attempt. Their messages may be due already.
    postponed: BTreeSet<(u64, u64)>,
    /// Whether the set has changed since it was saved.
    pub is_dirty: bool,
    /// Whether a replay has passed a corrupt record, and so may have missed an end. Not saved.
    pub has_passed_damage: bool,
}

/// The part of a [`ParkedSet`] that is saved (`FORMAT.md`, section 3).
#[derive(Serialize, Deserialize)]
struct Snapshot {
    position: Position,
    next: BTreeMap<u64, u64>,
    blocks: Vec<((u64, u64), u64, i64)>,
}

impl ParkedSet {
    /// Returns true if no record was ever added.
    pub fn is_unused(&self) -> bool {
        self.next.is_empty()
    }

    /// Returns the first offset that was not added yet.
    pub fn next(&self, lane: u64) -> u64 {
        self.next.get(&lane).copied().unwrap_or(0)
    }

    /// Returns the first offset that is parked or was not added yet.
    pub fn first(&self, lane: u64) -> u64 {
        self.ids(lane..=lane).next().map_or(self.next(lane), |(_, offset)| offset)
    }

    /// Adds those of `offsets` that were not added before.
    pub fn extend(&mut self, lane: u64, offsets: Range<u64>) {
        debug_assert!(lane <= HALF, "records are only added to the lane of a queue");
        let next = self.next(lane);
        if next < offsets.end {
            for offset in offsets.start.max(next)..offsets.end {
                self.insert((lane, offset));
            }
            self.next.insert(lane, offsets.end);
        }
    }

    /// Removes the messages at `offsets`, and keeps them from being added. Returns true if there
    /// were any, or some of them had yet to be added.
    pub fn leave_out(&mut self, lane: u64, offsets: Range<u64>) -> bool {
        if offsets.is_empty() {
            return false;
        }
        let mut had_messages = self.next(lane) < offsets.end;
        let (first, _) = locate((lane, offsets.start));
        let blocks = self.blocks.range(first..(lane, offsets.end));
        let blocks: Vec<_> = blocks.map(|(block, _)| *block).collect();
        for block in blocks {
            for offset in self.offsets(block).filter(|offset| offsets.contains(offset)) {
                self.remove((lane, offset));
                had_messages = true;
            }
        }
        self.next.insert(lane, self.next(lane).max(offsets.end));
        had_messages
    }

    fn insert(&mut self, id: (u64, u64)) {
        let (block, bit) = locate(id);
        self.set(block, self.get(block).0 | bit, UNKNOWN_MS);
    }

    pub fn remove(&mut self, id: (u64, u64)) {
        let (block, bit) = locate(id);
        let (bits, time_ms) = self.get(block);
        self.set(block, bits & !bit, time_ms);
    }

    /// Removes a message that was ended by a record other than an end marker.
    pub fn end(&mut self, id: (u64, u64)) {
        self.remove(id);
        if id.0 == HALF {
            self.insert((UNMARKED, id.1));
        }
    }

    /// Applies an end marker.
    pub fn mark(&mut self, offset: u64) {
        self.remove((HALF, offset));
        self.remove((UNMARKED, offset));
    }

    pub fn contains(&self, id: (u64, u64)) -> bool {
        let (block, bit) = locate(id);
        self.get(block).0 & bit != 0
    }

    /// Sets the time before which no message of a block is due.
    pub fn set_time(&mut self, block: (u64, u64), time_ms: i64) {
        self.postponed.remove(&block);
        self.set(block, self.get(block).0, time_ms);
    }

    /// Sets the time at which a block is tried again. No snapshot has it: the clock may be wrong.
    pub fn postpone(&mut self, block: (u64, u64), time_ms: i64) {
        self.set_time(block, time_ms);
        self.postponed.insert(block);
    }

    /// Makes the attempts due that are more than `most_ms` ahead: the clock was set back.
    pub fn limit_postponed(&mut self, now_ms: i64, most_ms: i64) {
        self.postponed.retain(|block| self.blocks.contains_key(block));
        let latest_ms = now_ms.saturating_add(most_ms);
        let late = self.postponed.iter().copied().filter(|&block| self.get(block).1 > latest_ms);
        for block in late.collect::<Vec<_>>() {
            self.postpone(block, now_ms);
        }
    }

    /// Returns a bit for each message of a block.
    pub fn bits(&self, block: (u64, u64)) -> u64 {
        self.get(block).0
    }

    fn get(&self, block: (u64, u64)) -> (u64, i64) {
        self.blocks.get(&block).copied().unwrap_or((0, UNKNOWN_MS))
    }

    fn set(&mut self, block: (u64, u64), bits: u64, time_ms: i64) {
        debug_assert!(block.1.is_multiple_of(64), "a block is named by its first offset");
        let before = match bits {
            0 => self.blocks.remove(&block),
            _ => self.blocks.insert(block, (bits, time_ms)),
        };
        if let Some((_, time_ms)) = before {
            let was_listed = self.by_time.remove(&(time_ms, block));
            debug_assert_eq!(was_listed, block.0 <= TIMER, "`by_time` has all delayed blocks");
        }
        if bits != 0 && block.0 <= TIMER {
            self.by_time.insert((time_ms, block));
        }
        self.is_dirty = true;
    }

    /// Returns the blocks of delayed messages with their times, earliest first.
    pub fn by_time(&self) -> impl Iterator<Item = (i64, (u64, u64))> {
        self.by_time.iter().copied()
    }

    /// Returns the number of blocks of delayed messages.
    pub fn delayed_blocks(&self) -> usize {
        self.by_time.len()
    }

    /// Returns the number of delayed and prepared messages.
    pub fn count(&self) -> u64 {
        self.blocks.range(..(UNMARKED, 0)).map(|(_, (bits, _))| u64::from(bits.count_ones())).sum()
    }

    /// Returns the blocks of some lanes, in order.
    pub fn blocks(&self, lanes: RangeInclusive<u64>) -> impl Iterator<Item = (u64, u64)> {
        self.blocks.range((*lanes.start(), 0)..=(*lanes.end(), u64::MAX)).map(|(block, _)| *block)
    }

    /// Returns the messages of some lanes, in order.
    pub fn ids(&self, lanes: RangeInclusive<u64>) -> impl Iterator<Item = (u64, u64)> {
        self.blocks(lanes)
            .flat_map(|block| self.offsets(block).map(move |offset| (block.0, offset)))
    }

    /// Returns the offsets of the messages of a block, in order.
    pub fn offsets(&self, block: (u64, u64)) -> impl Iterator<Item = u64> + use<> {
        let bits = self.get(block).0;
        (0..64).filter(move |bit| bits >> bit & 1 == 1).map(move |bit| block.1 + bit)
    }

    /// Returns the snapshot of the set.
    pub fn encode(&self) -> Vec<u8> {
        let mut blocks = Vec::new();
        for (block, &(bits, time_ms)) in &self.blocks {
            let time_ms = if self.postponed.contains(block) { UNKNOWN_MS } else { time_ms };
            blocks.push((*block, bits, time_ms));
        }
        let snapshot = Snapshot { position: self.position, next: self.next.clone(), blocks };
        envelope::encode(Kind::Parked, &snapshot)
    }

    /// Decodes a snapshot. Returns `None` if it is corrupt or has another version.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let Snapshot { position, next, blocks } = envelope::decode(Kind::Parked, bytes).ok()?;
        if next.iter().any(|(&lane, &offset)| lane > HALF || offset == 0) {
            return None;
        }
        let mut set = Self { position, next, ..Self::default() };
        for ((lane, first), bits, time_ms) in blocks {
            let last = first.checked_add(bits.checked_ilog2()?.into())?;
            if lane > UNMARKED || first % 64 != 0 || last >= set.next(lane.min(HALF)) {
                return None;
            }
            set.set((lane, first), bits, time_ms);
        }
        Some(Self { is_dirty: false, ..set })
    }
}

/// Returns the block of a message, and its bit.
fn locate((lane, offset): (u64, u64)) -> ((u64, u64), u64) {
    ((lane, offset / 64 * 64), 1 << (offset % 64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_has_four_bits_per_message() {
        let mut set = ParkedSet::default();
        set.extend(TIMER, 0..64_000);
        assert!(set.encode().len() < 33_000);
    }

    #[test]
    fn bytes_are_stable() {
        let mut set = ParkedSet { position: Position::new(9), ..ParkedSet::default() };
        set.extend(TIMER, 1..3);
        set.set_time((TIMER, 0), 5);
        let bytes = set.encode();
        assert_eq!(bytes[..10], *b"SPAN\x05\x01\0\0\0\x09");
        assert_eq!(bytes[10..19], [9, 1, 64, 3, 1, 64, 0, 0b110, 10]);
    }

    #[test]
    fn changed_and_truncated_snapshots_are_rejected() {
        let mut set = ParkedSet::default();
        set.extend(TIMER, 60..70);
        set.extend(HALF, 0..2);
        set.end((HALF, 1));
        set.set_time((TIMER, 64), -5);
        let bytes = set.encode();
        assert_eq!(ParkedSet::decode(&bytes), Some(ParkedSet { is_dirty: false, ..set }));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!(ParkedSet::decode(&changed), None);
            assert_eq!(ParkedSet::decode(&bytes[..at]), None);
        }
    }
}
