//! Ranges of the log where store times decrease, so that messages can be found by time with a
//! binary search.
//!
//! The store time of a record is that of the system clock, which may step back. A *run* is a range
//! of the log whose records may be older than a record before it. Outside of runs, store times
//! never decrease, and a binary search is correct. Runs are few and short, and are scanned.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::base::clock_steps::{self, ClockSteps};
use crate::base::offsets::{ClockJump, Position};

/// Maximum number of runs. Beyond it, the two closest ones are merged.
const MAX_RUNS: usize = 64;

/// Maximum number of steps. Beyond it, every second one is removed.
const MAX_STEPS: usize = 4096;

/// Maximum number of moments. Beyond it, the latest one is replaced.
const MAX_MOMENTS: usize = 64;

/// A range of the log whose records may be older than a record before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeRun {
    /// Start of the first record.
    pub start: Position,
    /// End of the last record.
    pub end: Position,
    /// The earliest store time in the run, in milliseconds.
    pub low_ms: i64,
    /// The latest store time of all records up to the end of the run, in milliseconds.
    pub high_ms: i64,
}

/// The store times of all records below a position. The offset table saves them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Times {
    /// Records below this position are covered.
    #[serde(skip)]
    pub(crate) end: Position,
    /// The latest store time of these records, in milliseconds.
    pub high_ms: i64,
    /// The runs in log order. They never touch each other.
    pub runs: Vec<TimeRun>,
    /// The last jump of the clock that cleaning has noticed.
    pub(crate) jump: Option<ClockJump>,
    /// The steps of the clock that the monotonic clock has contradicted.
    pub(crate) clock_steps: ClockSteps,
    /// The end of the log and the uptime at the opening, and whenever a later record was found to
    /// have no plausible date.
    #[serde(skip)]
    moments: Vec<(Position, i64)>,
    /// Positions at which the latest store time increased, in log order, each with that time. A
    /// lookup by time searches between two of them.
    ///
    /// There are a few thousand at most, so the steps of a long log are far apart. They are not
    /// saved: after a store is reopened, there are none for its earlier records.
    #[serde(skip)]
    steps: Vec<(Position, i64)>,
    /// Minimum distance between two steps, in bytes of the log.
    #[serde(skip)]
    min_distance: u64,
}

impl Default for Times {
    fn default() -> Self {
        Self::new(Position::ZERO, i64::MIN, Vec::new())
    }
}

impl Times {
    /// Restores saved store times.
    #[must_use]
    pub(crate) fn new(end: Position, high_ms: i64, runs: Vec<TimeRun>) -> Self {
        let clock_steps = ClockSteps::default();
        Self {
            end,
            high_ms,
            runs,
            jump: None,
            clock_steps,
            moments: Vec::new(),
            steps: Vec::new(),
            min_distance: 0,
        }
    }

    /// Returns true if the lists are no longer than this code lets them grow.
    #[must_use]
    pub(crate) fn is_within_limits(&self) -> bool {
        self.runs.len() <= MAX_RUNS && self.clock_steps.0.len() <= clock_steps::MAX_STEPS
    }

    /// Returns a copy of the part that is saved.
    #[must_use]
    pub(crate) fn saved(&self) -> Self {
        let clock_steps = self.clock_steps.clone();
        Self {
            jump: self.jump,
            clock_steps,
            ..Self::new(self.end, self.high_ms, self.runs.clone())
        }
    }

    /// Adds records in log order: start, end and store time of each. Those below [`Times::end`] are
    /// ignored.
    pub(crate) fn add(&mut self, records: impl Iterator<Item = (Position, Position, i64)>) {
        for (position, end, store_ms) in records {
            debug_assert!(position < end, "a record ends after its start");
            if position < self.end {
                continue;
            }
            if store_ms < self.high_ms {
                self.step_back(position, end, store_ms);
            } else if store_ms > self.high_ms {
                self.high_ms = store_ms;
                self.add_step(position);
            }
            self.end = end;
        }
    }

    fn add_step(&mut self, position: Position) {
        let last = self.steps.last();
        debug_assert!(last.is_none_or(|(last, _)| *last < position), "steps are in log order");
        if let Some((last, _)) = last
            && position.since(*last) < self.min_distance
        {
            return;
        }
        self.steps.push((position, self.high_ms));
        if self.steps.len() > MAX_STEPS {
            let mut number = 0;
            self.steps.retain(|_| {
                number += 1;
                number % 2 == 1
            });
            self.min_distance = position.since(self.steps[0].0) / self.steps.len() as u64;
        }
    }

    /// Returns two positions between which the latest store time reached `time_ms`: after the first
    /// one, and at or before the second one. A position is `None` if it was not observed.
    #[must_use]
    pub(crate) fn around(&self, time_ms: i64) -> (Option<Position>, Option<Position>) {
        let reached = self.steps.partition_point(|(_, high_ms)| *high_ms < time_ms);
        let (before, after) = self.steps.split_at(reached);
        (before.last().map(|step| step.0), after.first().map(|step| step.0))
    }

    fn step_back(&mut self, start: Position, end: Position, store_ms: i64) {
        let before = self.end;
        let high_ms = self.high_ms;
        match self.runs.last_mut().filter(|run| run.end == before) {
            Some(run) => {
                run.end = end;
                run.low_ms = run.low_ms.min(store_ms);
            }
            None => self.runs.push(TimeRun { start, end, low_ms: store_ms, high_ms }),
        }
        if self.runs.len() > MAX_RUNS {
            self.merge_nearest();
        }
    }

    /// Merges the two runs with the shortest distance between them.
    fn merge_nearest(&mut self) {
        let gaps = self.runs.windows(2).map(|pair| pair[1].start.since(pair[0].end));
        let Some((at, _)) = gaps.enumerate().min_by_key(|&(_, gap)| gap) else { return };
        let later = self.runs.remove(at + 1);
        let run = &mut self.runs[at];
        run.end = later.end;
        run.low_ms = run.low_ms.min(later.low_ms);
        run.high_ms = later.high_ms;
    }

    /// Removes runs and steps below `start`, the start of the log.
    pub(crate) fn remove_before(&mut self, start: Position) {
        self.runs.retain(|run| run.end > start);
        self.clock_steps.remove_before(start);
        self.moments.retain(|(end, _)| *end > start);
        self.steps.retain(|(position, _)| *position >= start);
    }

    /// Returns the latest store time, up to `now_ms`, that precedes a run in `range`. The records
    /// of the run have earlier times although they were stored later.
    #[must_use]
    pub(crate) fn high_before(&self, range: Range<Position>, now_ms: i64) -> Option<i64> {
        let runs = self.runs.iter().filter(|run| run.start < range.end && range.start < run.end);
        runs.map(|run| run.high_ms).filter(|&high_ms| high_ms <= now_ms).max()
    }

    /// Remembers that the log has reached `end` by an uptime. Requires: that part is acknowledged,
    /// so that no other record gets one of its positions.
    pub(crate) fn add_moment(&mut self, end: Position, uptime_ms: i64) {
        self.moments.truncate(MAX_MOMENTS - 1);
        self.moments.push((end, uptime_ms));
    }

    /// Returns the earliest uptime at which the record at `position` is known to have existed.
    #[must_use]
    pub(crate) fn existed_since(&self, position: Position) -> Option<i64> {
        let (_, uptime_ms) = self.moments.iter().find(|(end, _)| position < *end)?;
        Some(*uptime_ms)
    }

    /// Returns the run that contains `position`.
    #[must_use]
    pub(crate) fn run_at(&self, position: Position) -> Option<&TimeRun> {
        let after = self.runs.partition_point(|run| run.start <= position);
        self.runs.get(after.checked_sub(1)?).filter(|run| position < run.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the store times of a log with ten bytes per record.
    fn times_of(stored: &[i64]) -> Times {
        let mut times = Times::default();
        for (at, &store_ms) in stored.iter().enumerate() {
            let position = Position::new(10 * at as u64);
            times.add([store_ms, i64::MIN].map(|ms| (position, position + 10, ms)).into_iter());
        }
        times
    }

    #[test]
    fn runs_cover_backward_clock_steps() {
        let times = times_of(&[5, 5, 7, 6, 3, 7, 8, 1, 9]);
        let run = |start, end, low_ms, high_ms| TimeRun {
            start: Position::new(start),
            end: Position::new(end),
            low_ms,
            high_ms,
        };
        assert_eq!(times.runs, [run(30, 50, 3, 7), run(70, 80, 1, 8)]);
        assert_eq!((times.high_ms, times.end), (9, Position::new(90)));
        assert_eq!(times.run_at(Position::new(40)), Some(&run(30, 50, 3, 7)));
        for outside in [0, 20, 50, 60, 80] {
            assert_eq!(times.run_at(Position::new(outside)), None, "{outside}");
        }
        let mut later = times;
        later.remove_before(Position::new(50));
        assert_eq!(later.runs, [run(70, 80, 1, 8)]);
    }

    /// However often the clock steps back, memory is bounded and every older record is in a run.
    #[test]
    fn runs_are_merged_beyond_the_limit() {
        let stored: Vec<i64> = (0..1000).map(|at| at - 3 * i64::from(at % 5 == 4)).collect();
        let times = times_of(&stored);
        assert_eq!(times.runs.len(), MAX_RUNS);
        let mut high = i64::MIN;
        for (at, &store_ms) in stored.iter().enumerate() {
            high = high.max(store_ms);
            match times.run_at(Position::new(10 * at as u64)) {
                Some(run) => assert!(run.low_ms <= store_ms && store_ms <= run.high_ms),
                None => assert_eq!(high, store_ms),
            }
        }
        assert!(times.runs.windows(2).all(|pair| pair[0].high_ms <= pair[1].high_ms));
    }

    /// The two steps around a time enclose it, also after most steps were removed.
    #[test]
    fn steps_bracket_the_time_reached() {
        for count in [0_i64, 1, 100, 100_000] {
            let mut times = Times::default();
            let nth = |number: i64| Position::new(10 * number as u64);
            times.add((0..count).map(|at| (nth(at), nth(at + 1), at - at % 3)));
            let list = times.steps.clone();
            assert!(list.len() <= MAX_STEPS && list.len() as i64 >= (count / 3).min(1000));
            for time_ms in (-1..count + 3).step_by(1 + count as usize / 1000) {
                let reached = nth((time_ms.max(0) + 2) / 3 * 3);
                let (before, at) = times.around(time_ms);
                assert!(before.is_none_or(|before| before < reached), "{time_ms} of {count}");
                assert!(at.is_none_or(|at| at >= reached), "{time_ms} of {count}");
                assert!(at.is_some() || list.last().is_none_or(|last| last.0 < reached));
            }
        }
    }
}
