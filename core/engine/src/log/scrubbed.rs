//! What the scrub shares with readers, reports and the file of the list of damage
//! (`docs/design/damage.md`).

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::base::offsets::Position;

/// How fast a pass reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pace {
    /// So that it takes `scrub_interval`, but no faster than `Gentle`.
    #[default]
    Spread,
    /// For a tenth of the time of each disk.
    Gentle,
    /// Without pauses.
    Full,
}

/// The latest pass, as it is saved. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pass {
    /// When it began.
    pub begun_ms: i64,
    /// The length of the log at that time.
    pub total_bytes: u64,
    /// What it has yet to read, in order.
    pub remaining: Vec<Range<Position>>,
    /// The bytes that it has given up.
    pub skipped_bytes: u64,
    /// The same for the last pass that has ended.
    pub last_skipped_bytes: u64,
    /// The end of the last pass that has skipped nothing.
    pub completed_ms: Option<i64>,
}

/// Names an entry of a consume queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EntryName {
    pub topic: String,
    pub queue: u32,
    pub offset: u64,
}

/// What is known about an entry at which a read has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EntryState {
    Suspected,
    /// The scrub searches its record at this steady time.
    Damaged {
        due_ms: i64,
    },
}

impl EntryState {
    pub(crate) fn is_due(self, now_ms: i64) -> bool {
        matches!(self, Self::Damaged { due_ms } if due_ms <= now_ms)
    }
}

/// That state. It is under the lock of the list.
#[derive(Debug, Default)]
pub(crate) struct Scrubbed {
    /// What the file has, or is about to get.
    pub pass: Option<Pass>,
    /// Unlike `pass`, this is always current.
    pub remaining_bytes: u64,
    /// The pace of a pass that has yet to begin.
    pub request: Option<Pace>,
    /// The number of requests so far, and of those whose pass has ended.
    pub requested: u64,
    pub served: u64,
    /// Suspects whose examination takes too long for a probe or a report.
    pub deferred: Vec<Range<Position>>,
    pub entries: BTreeMap<EntryName, EntryState>,
    /// Why the key index waits to be rebuilt, if it does.
    pub key_damage: Option<String>,
    /// The ends of the unreadable ranges that the key index has passed, by their starts. While
    /// there are any, no catalogue is written, so that the next opening tries them again.
    pub without_keys: BTreeMap<Position, Position>,
    /// Those ranges, and the ones that the backfill has skipped, should be tried again.
    pub is_indexing_due: bool,
    pub index_repairs: u64,
}

/// Returns the total length of `ranges`.
pub(crate) fn sum_lengths<'a>(ranges: impl IntoIterator<Item = &'a Range<Position>>) -> u64 {
    ranges.into_iter().map(|range| range.end - range.start).sum()
}
