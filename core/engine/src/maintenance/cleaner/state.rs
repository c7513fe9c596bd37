//! The state of cleaning between two steps, and what writers see of it.

use std::time::Duration;

use crate::base::sync::{Condvar, Mutex, wait_while};
use crate::directory::retention::{Reason, SegmentDecision};

/// What the clean step does next.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// Segments to delete in the current round, in reverse order.
    pub(super) remaining: Vec<SegmentDecision>,
    /// When the next regular round is due, in milliseconds since 1970. `None` before the first one.
    pub(super) next_round_ms: Option<i64>,
    /// Whether the last round has left work, so that the next one follows at once.
    pub(super) continues: bool,
    /// The value of `Cleaner::room` that shows that deleted files have given back their space.
    pub(super) awaited_room: Option<u64>,
}

impl Schedule {
    /// Replaces the rest of the current round by a new one, because its decisions are out of date.
    pub(super) fn restart(&mut self) {
        self.continues |= !self.remaining.is_empty();
        self.remaining.clear();
    }
}

/// The progress of cleaning, for writers that wait for space.
#[derive(Debug, Default)]
pub(super) struct Progress {
    state: Mutex<Counts>,
    changed: Condvar,
}

/// A snapshot of [`Progress`].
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
    pub(super) fn counts(&self) -> Counts {
        self.state.lock().clone()
    }

    /// Requires: the requests for the round were taken, so that a later one starts another round.
    pub(super) fn begin_round(&self) {
        self.state.lock().rounds += 1;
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
        apply(&mut self.state.lock());
        self.changed.notify_all();
    }

    /// Waits for [`Counts::has_answered`]. Returns false if `timeout` elapsed.
    pub(super) fn wait(&self, earlier: &Counts, timeout: Duration) -> bool {
        let is_open = |counts: &mut Counts| !counts.has_answered(earlier);
        wait_while(&self.changed, self.state.lock(), timeout, is_open).has_answered(earlier)
    }
}
