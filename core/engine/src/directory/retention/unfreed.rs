//! The account of forced deletions that have freed no space. It uses no disk, clock or lock.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Forced deletions stop after this many in a row have freed nothing. A reader that keeps a batch
/// holds one or two segments, and the deletion of the next one helps.
const MIN_LIMIT: usize = 3;

/// In a longer log, they stop after this share of its segments, so that a file system that frees
/// space late does not limit the rate of appends.
const LIMIT_SHARE: usize = 16;

/// A deletion has an effect if it frees this share of its file. Other files grow meanwhile.
const EFFECT_SHARE: u64 = 8;

/// While the log grows, its measurement is off by up to a segment, and this share is needed.
const GROWING_SHARE: u64 = 2;

/// Time after the stop at which a store that refuses appends tries one more deletion, in
/// milliseconds. Another program may have taken the space as fast as it was freed.
const FIRST_TRIAL_MS: u64 = 120_000;

/// Each further trial waits this many times longer: seven of them take more than a year.
const TRIAL_FACTOR: u64 = 8;

/// The space of a store at one time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Situation {
    /// The free space, and that of the store's segments and reserves. Creating or deleting those
    /// leaves it unchanged, unless a deleted file keeps its space.
    pub(crate) room: u64,
    /// Whether appends are refused for lack of space.
    pub(crate) is_full: bool,
    /// The time in milliseconds since 1970.
    pub(crate) time_ms: i64,
}

/// The measurement of a forced deletion.
#[derive(Debug)]
pub(crate) struct Deletion {
    /// The space that the file took.
    pub(crate) bytes: u64,
    /// The part of the room that the segment was.
    pub(crate) counted_bytes: u64,
    pub(crate) room_before: u64,
    pub(crate) after: Situation,
    /// False if the segment was only deleted to reach later ones on another disk.
    pub(crate) is_on_full_disk: bool,
    /// Number of segments that the log had.
    pub(crate) log_segments: usize,
    /// What probably keeps the space, if it was not freed.
    pub(crate) cause: Cause,
}

/// What keeps the space of a deleted segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cause {
    /// A message or a batch.
    ThisProcess,
    /// The caller has set the usage of the directory.
    GivenUsage,
    /// Another process, or the file system.
    Elsewhere,
}

/// The latest forced deletions, none of which has freed space. It is saved with the watermarks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unfreed {
    segments: usize,
    /// The number of `segments` at which deletions stop.
    limit: usize,
    /// The deletions since then that have shown that nothing is freed.
    trials: u32,
    /// The space that they took, in bytes.
    bytes: u64,
    /// The part of `bytes` that raises the room above `base_room` when it is freed.
    awaited_bytes: u64,
    base_room: u64,
    /// The lowest room since the last deletion.
    lowest_room: u64,
    /// The time of the last deletion, in milliseconds since 1970.
    last_ms: i64,
    cause: Cause,
}

impl Unfreed {
    /// Returns the account after a deletion, or `None` if deletions have an effect.
    pub(crate) fn after(earlier: Option<Self>, deletion: &Deletion) -> Option<Self> {
        let room = deletion.after.room;
        // The room if nothing was freed.
        let room_before = deletion.room_before.saturating_sub(deletion.counted_bytes);
        let freed = room.saturating_sub(room_before);
        if !deletion.is_on_full_disk {
            // This space does not help the full disks.
            return earlier;
        }
        let effect_bytes = (deletion.bytes / EFFECT_SHARE).max(1);
        // A usage that was given may have another unit than bytes.
        if freed >= effect_bytes || (freed > 0 && deletion.cause == Cause::GivenUsage) {
            return None;
        }
        let mut unfreed = Self {
            segments: 1,
            limit: MIN_LIMIT.max(deletion.log_segments / LIMIT_SHARE),
            trials: 0,
            bytes: deletion.bytes,
            awaited_bytes: deletion.bytes,
            base_room: room,
            lowest_room: room,
            last_ms: deletion.after.time_ms,
            cause: deletion.cause,
        };
        let Some(earlier) = earlier else { return Some(unfreed) };
        unfreed.segments = earlier.segments.saturating_add(1);
        unfreed.limit = earlier.limit;
        unfreed.bytes = earlier.bytes.saturating_add(deletion.bytes);
        // A trial is judged by itself, because the earlier space may have come back unnoticed.
        if !earlier.has_stopped() {
            unfreed.awaited_bytes = earlier.awaited_bytes.saturating_add(deletion.bytes);
            unfreed.base_room = room.min(earlier.base_room.saturating_sub(deletion.counted_bytes));
            return Some(unfreed);
        }
        // While another program writes faster than this one deletes, a trial shows nothing.
        let has_fallen = room_before.saturating_sub(room) >= effect_bytes;
        unfreed.trials = earlier.trials.saturating_add(u32::from(!has_fallen));
        Some(unfreed)
    }

    /// Returns the account after a probe, or `None` if the space has appeared.
    pub(crate) fn observe(self, now: &Situation) -> Option<Self> {
        let share = if now.is_full { EFFECT_SHARE } else { GROWING_SHARE };
        let freed = now.room.saturating_sub(self.base_room);
        if freed >= self.awaited_bytes / share {
            return None;
        }
        Some(Self { lowest_room: self.lowest_room.min(now.room), ..self })
    }

    /// Returns true if the limit is reached.
    pub(crate) fn has_stopped(&self) -> bool {
        self.segments >= self.limit
    }

    /// Returns true if a round may delete segments before they expire. `manual` is true if a caller
    /// requested it, and `interval_ms` is the time between regular rounds.
    pub(crate) fn permits_round(&self, now: &Situation, manual: bool, interval_ms: u64) -> bool {
        let waited_ms = now.time_ms.abs_diff(self.last_ms);
        if !self.has_stopped() {
            return manual || now.is_full || waited_ms >= interval_ms;
        }
        let is_due =
            waited_ms >= FIRST_TRIAL_MS.saturating_mul(TRIAL_FACTOR.saturating_pow(self.trials));
        // The space may have come back after another program took more.
        let has_risen = now.room.saturating_sub(self.lowest_room) >= self.bytes / GROWING_SHARE;
        now.is_full && (is_due || has_risen)
    }
}

impl fmt::Display for Unfreed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = match self.cause {
            Cause::ThisProcess => "messages or batches of this program still use the files",
            Cause::GivenUsage => "the usage that was given with set_usage has not decreased",
            Cause::Elsewhere => {
                "probably another program has the files open, which `lsof +L1` shows, or a \
                 snapshot contains them"
            }
        };
        write!(f, "deleting {} bytes of segments has freed no space: {cause}", self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: u64 = 1 << 20;

    fn full(room: u64, time_ms: i64) -> Situation {
        Situation { room, is_full: true, time_ms }
    }

    fn delete(earlier: Option<Unfreed>, before: u64, after: u64, cause: Cause) -> Option<Unfreed> {
        let deletion = Deletion {
            bytes: SEGMENT,
            counted_bytes: SEGMENT,
            room_before: before + SEGMENT,
            after: full(after, 0),
            is_on_full_disk: true,
            log_segments: 10,
            cause,
        };
        Unfreed::after(earlier, &deletion)
    }

    /// Otherwise appends would be refused for hours after the other program has ended.
    #[test]
    fn trials_beside_a_fast_writer_do_not_delay_the_next_one() {
        for (taken, is_due) in [(SEGMENT, true), (0, false)] {
            let mut unfreed = None;
            let mut room = 100 * SEGMENT;
            for _ in 0..MIN_LIMIT + 2 {
                unfreed = delete(unfreed, room, room - taken, Cause::Elsewhere);
                room -= taken;
            }
            let now = full(room, FIRST_TRIAL_MS as i64);
            assert_eq!(unfreed.unwrap().permits_round(&now, false, 0), is_due);
        }
    }

    #[test]
    fn a_given_usage_may_have_any_unit() {
        assert_eq!(delete(None, 10, 11, Cause::GivenUsage), None);
        assert!(delete(None, 10, 10, Cause::GivenUsage).is_some());
    }
}
