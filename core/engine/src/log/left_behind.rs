//! The records that `flushed` has passed although they are not durable
//! (`docs/design/failing-disks.md`).
//!
//! Their disk died before their flush, and did not return them for a copy. To most code they are
//! like any others on that disk. Whoever promises that certain records are durable, or gives up
//! their originals, has to call [`LeftBehind::check_durable`] after the flush.

use std::ops::Range;

use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::error::{Error, ErrorKind, Result};

/// Those that this process has left on dead disks. Thread-safe.
#[derive(Debug, Default)]
pub struct LeftBehind(Mutex<Ranges>);

#[derive(Debug, Default)]
struct Ranges {
    all: Vec<Range<Position>>,
    /// The number of those for which [`LeftBehind::flush_and_report`] has failed.
    reported: usize,
}

impl LeftBehind {
    /// Requires: `flushed` has not passed the start of `range`.
    pub(super) fn add(&self, range: Range<Position>) {
        let all = &mut self.0.lock().all;
        // Its prefix has grown.
        if let Some(earlier) = all.iter_mut().rfind(|earlier| earlier.start == range.start) {
            earlier.end = earlier.start;
        }
        all.push(range);
    }

    /// Notes that a range is back, except for its `torn` end.
    pub(super) fn keep_only(&self, torn: &Range<Position>) {
        if let Some(range) = self.0.lock().all.iter_mut().find(|range| range.end == torn.end) {
            range.start = torn.start;
        }
    }

    /// Fails with `Offline` if no flush can make all records in `range` durable.
    pub fn check_durable(&self, range: Range<Position>) -> Result<()> {
        check_none(&self.0.lock().all, &range)
    }

    /// Runs `flush`, which flushes the log for a caller that does not say which records it needs.
    ///
    /// # Errors
    /// Those of `flush`, or `Offline` if records were left behind. Like `fsync`, it reports that
    /// once, and to the calls that run at the same time.
    pub fn flush_and_report(&self, flush: impl FnOnce() -> Result<()>) -> Result<()> {
        let first = self.0.lock().reported;
        flush()?;
        let mut ranges = self.0.lock();
        ranges.reported = ranges.all.len();
        check_none(&ranges.all[first..], &(Position::ZERO..Position::MAX_STORED))
    }
}

/// Fails if any of the ranges that were `left` behind has a part of the `needed` one.
fn check_none(left: &[Range<Position>], needed: &Range<Position>) -> Result<()> {
    let found = left.iter().filter(|one| one.start.max(needed.start) < one.end.min(needed.end));
    let Some(start) = found.clone().map(|range| range.start).min() else { return Ok(()) };
    let end = found.map(|range| range.end).fold(start, Position::max);
    let text = "messages are not durable, because their disk failed before they were flushed";
    Err(Error::new(ErrorKind::Offline, text)
        .with_advice("the store continues on another disk; append them again")
        .with_range(start.get()..end.get()))
}
