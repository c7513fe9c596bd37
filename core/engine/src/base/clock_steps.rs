//! [`ClockSteps`]: how far the clock was set ahead while a store was open. That time has not
//! passed, so it does not count as the age of a message (`docs/design/retention.md`).

use serde::{Deserialize, Serialize};

use crate::base::offsets::Position;

/// Maximum number of steps. Beyond it, the two closest ones are merged.
pub const MAX_STEPS: usize = 16;

/// A store time that is this much later than the clock was is not from that clock, in milliseconds.
const YEAR_MS: u64 = 365 * 24 * 3_600_000;

/// A step of the clock into the future.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockStep {
    /// The end of the log when it was noticed.
    pub position: Position,
    /// The time before it, in milliseconds since 1970.
    pub before_ms: i64,
    /// The time after it, in milliseconds since 1970.
    pub time_ms: i64,
    /// Its size, in milliseconds.
    pub size_ms: u64,
}

/// The steps that were not undone, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockSteps(pub Vec<ClockStep>);

impl ClockSteps {
    /// Adds the latest step.
    pub fn add(&mut self, step: ClockStep) {
        let steps = &mut self.0;
        steps.push(step);
        if steps.len() <= MAX_STEPS {
            return;
        }
        // The records between the two then seem younger than they are.
        let distance = |&at: &usize| steps[at].time_ms.abs_diff(steps[at + 1].time_ms);
        let at = (0..steps.len() - 1).min_by_key(distance).expect("there are many steps");
        let earlier = steps.remove(at);
        steps[at].before_ms = steps[at].before_ms.max(earlier.before_ms);
        steps[at].size_ms = steps[at].size_ms.saturating_add(earlier.size_ms);
    }

    /// Undoes the latest steps, after the clock was set back by `back_ms`.
    pub fn undo(&mut self, mut back_ms: u64) {
        while let Some(last) = self.0.last_mut() {
            if back_ms < last.size_ms {
                last.size_ms -= back_ms;
                last.time_ms = last.time_ms.saturating_sub_unsigned(back_ms);
                return;
            }
            back_ms -= last.size_ms;
            self.0.pop();
        }
    }

    /// Undoes the steps as far as they lead past `now_ms`: the clock was set back while the store
    /// was closed.
    pub fn limit_to(&mut self, now_ms: i64) {
        while let Some(&last) = self.0.last()
            && last.time_ms > now_ms
        {
            self.undo(last.time_ms.abs_diff(now_ms).clamp(1, last.size_ms.max(1)));
        }
    }

    /// Removes the steps that concern only records below `start`.
    pub fn remove_before(&mut self, start: Position) {
        self.0.retain(|step| step.position > start);
    }

    /// Converts a store time in the segment at `base` to the clock as it is set now. A time that
    /// was more than a year ahead of the clock before a step is unchanged: a machine without a
    /// battery starts in 1970, but its older records have true times.
    #[must_use]
    pub fn correct(&self, base: Position, mut store_ms: i64) -> i64 {
        for step in &self.0 {
            if base < step.position && store_ms <= step.before_ms.saturating_add_unsigned(YEAR_MS) {
                let corrected_ms = store_ms.saturating_add_unsigned(step.size_ms).min(step.time_ms);
                // The segment may have got further records since the step.
                store_ms = store_ms.max(corrected_ms);
            }
        }
        store_ms
    }
}
