//! The state of cleaning between two steps, and what other threads see of it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::offsets::Position;
use crate::base::report::path_text;
use crate::base::sync::{Condvar, Mutex, wait_while};
use crate::directory::retention::{Reason, SegmentDecision};
use crate::files::segment::Segment;
use crate::maintenance::cleaner::gain::{Pass, VacateRequest};

/// Deleted segments that are kept for reports.
const MAX_REMEMBERED: usize = 1000;

/// A segment that cleaning deleted.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeletedSegment {
    /// Position of its first byte.
    pub base: Position,
    /// Path of its file.
    #[serde(serialize_with = "path_text")]
    pub path: PathBuf,
    /// When it was deleted, in milliseconds since 1970.
    pub at_ms: i64,
    /// True if it was deleted before it expired, because the store was full.
    pub is_forced: bool,
    /// Why it was deleted, for people.
    pub reason: String,
}

/// What the clean step does next.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    /// Segments to delete in the current round, in reverse order.
    pub(super) remaining: Vec<SegmentDecision>,
    /// When the next regular round is due, in milliseconds since 1970. `None` before the first one.
    pub(super) next_round_ms: Option<i64>,
    /// Whether the last round has left work, so that the next one follows at once.
    pub(super) continues: bool,
    /// The end of the log at the last regular round.
    pub(super) round_end: Option<Position>,
    pub(super) reserve: ReserveState,
    /// The steady times at which files of the key index have failed to move, in milliseconds, by
    /// the ids of the two directories. `None` is the root.
    pub(super) failed_key_moves: BTreeMap<(Option<u64>, Option<u64>), i64>,
}

/// What is known about the space that is reserved for moves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ReserveState {
    /// This opening or an earlier one may have reserved some.
    #[default]
    MayExist,
    /// There is none, except in a segment directory that could not be changed.
    Released,
    /// The same, and the segment directories get nothing but segments any more.
    HandedOver,
}

impl Schedule {
    /// Replaces the rest of the current round by a new one, because its decisions are out of date.
    pub(super) fn restart(&mut self) {
        self.continues |= !self.remaining.is_empty();
        self.remaining.clear();
    }
}

/// The progress of cleaning, for reports and for writers that wait for space.
#[derive(Debug)]
pub(super) struct Progress {
    /// Held only briefly, so that writers and reports get an answer while a disk does not.
    pub(super) state: Mutex<State>,
    /// Notified when the counts change.
    changed: Condvar,
}

/// What cleaning has done and seen so far.
#[derive(Debug, Default)]
pub(super) struct State {
    counts: Counts,
    /// The deleted segments, newest last. Limited in number.
    pub(super) deleted: Vec<DeletedSegment>,
    /// Deleted segments that were still mapped by readers. Their space is free once the readers
    /// release them.
    pub(super) in_use: Vec<Arc<Segment>>,
    /// The last request for moves that would have freed too little, with the versions of the
    /// movable records at the time.
    pub(super) futile: Option<(VacateRequest, Vec<u64>)>,
    /// The start of the log when records were last moved.
    pub(super) moved_at: Option<Position>,
    pub(super) pass: Pass,
    /// When the machine has started, by the clock as it was set at the last step.
    pub(super) boot_ms: i64,
}

/// The outcome of the rounds and steps so far.
#[derive(Clone, Debug, Default)]
pub(super) struct Counts {
    /// Number of rounds that have begun.
    pub(super) rounds: u64,
    /// Number of the last round that found nothing to do.
    pub(super) idle_round: u64,
    /// Number of steps that have deleted a segment or moved records.
    pub(super) steps: u64,
    /// Why that round has kept the oldest segment.
    pub(super) obstacle: Option<Reason>,
    /// The error of the last step, if it failed.
    pub(super) failure: Option<String>,
}

impl Counts {
    /// Returns true if cleaning has freed something since `earlier`, or cannot free anything.
    pub(super) fn has_answered(&self, earlier: &Self) -> bool {
        self.steps > earlier.steps || self.idle_round > earlier.rounds || self.failure.is_some()
    }
}

impl Progress {
    pub(super) fn new(boot_ms: i64) -> Self {
        Self { state: Mutex::new(State { boot_ms, ..State::default() }), changed: Condvar::new() }
    }

    pub(super) fn counts(&self) -> Counts {
        self.state.lock().counts.clone()
    }

    pub(super) fn in_use(&self) -> Vec<Arc<Segment>> {
        self.state.lock().in_use.clone()
    }

    /// Remembers a deleted segment.
    pub(super) fn add_deleted(&self, segment: &Arc<Segment>, report: DeletedSegment) {
        let is_held = segment.is_held();
        let mut state = self.state.lock();
        if state.deleted.len() == MAX_REMEMBERED {
            state.deleted.remove(0);
        }
        state.deleted.push(report);
        if is_held {
            state.in_use.push(Arc::clone(segment));
        }
    }

    /// Requires: the requests for the round were taken, so that a later one starts another round.
    pub(super) fn begin_round(&self) {
        self.state.lock().counts.rounds += 1;
    }

    /// Records that the current round has nothing to do.
    pub(super) fn set_idle(&self, obstacle: Option<Reason>) {
        self.change(|counts| {
            counts.idle_round = counts.rounds;
            counts.obstacle = obstacle;
            counts.failure = None;
        });
    }

    /// Records that a segment was deleted, or that records were moved.
    pub(super) fn count_step(&self) {
        self.change(|counts| {
            counts.steps += 1;
            counts.obstacle = None;
            counts.failure = None;
        });
    }

    pub(super) fn set_failure(&self, failure: String) {
        self.change(|counts| counts.failure = Some(failure));
    }

    fn change(&self, apply: impl FnOnce(&mut Counts)) {
        apply(&mut self.state.lock().counts);
        self.changed.notify_all();
    }

    /// Waits for [`Counts::has_answered`]. Returns false if `timeout` elapsed.
    pub(super) fn wait(&self, earlier: &Counts, timeout: Duration) -> bool {
        let state = wait_while(&self.changed, self.state.lock(), timeout, |state| {
            !state.counts.has_answered(earlier)
        });
        state.counts.has_answered(earlier)
    }
}
