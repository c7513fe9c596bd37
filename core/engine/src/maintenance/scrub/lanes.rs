//! What a pass has yet to read, in one *lane* for each directory.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::piece::Piece;
use crate::base::offsets::Position;
use crate::base::ranges::joined;
use crate::directory::Pending;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::log::{LogReader, Pace};

/// Unless the pace is full, a disk rests for this multiple of the time that a piece has taken.
const REST_FACTOR: i64 = 9;

/// The pause of a lane after a failure, in milliseconds.
const RETRY_MS: i64 = 60_000;

/// How long a step waits for a piece. A slower one is left to a later step.
const WAIT_TIME: Duration = Duration::from_millis(10);

/// The id of a directory, or `None` for the gaps of the log.
type Place = Option<u64>;

/// What happens to a range that cannot be read at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnFailure {
    Retry,
    Skip,
}

#[derive(Debug, Default)]
struct Lane {
    /// Each is within one file or gap.
    ranges: VecDeque<Range<Position>>,
    /// Reads the start of the first range.
    running: Option<Pending<Piece>>,
    /// The steady time at which its pause ends.
    rested_ms: i64,
}

/// The lanes that have ranges.
#[derive(Debug, Default)]
pub(super) struct Lanes {
    lanes: BTreeMap<Place, Lane>,
    pub(super) remaining_bytes: u64,
    pub(super) skipped_bytes: u64,
}

impl Lanes {
    /// Adds the parts of `range` that the log still has.
    pub(super) fn add(&mut self, reader: &LogReader, mut range: Range<Position>) {
        while let Some((place, part)) = first_part(reader, &range) {
            range.start = part.end;
            self.remaining_bytes += part.end - part.start;
            self.lanes.entry(place).or_default().ranges.push_back(part);
        }
    }

    /// Returns all ranges in order, with adjacent ones joined.
    pub(super) fn remaining(&self) -> Vec<Range<Position>> {
        joined(self.lanes.values().flat_map(|lane| lane.ranges.clone()).collect())
    }

    pub(super) fn is_reading(&self) -> bool {
        self.lanes.values().any(|lane| lane.running.is_some())
    }

    /// Returns the steady time at which the first pause ends.
    pub(super) fn rested_ms(&self) -> i64 {
        self.lanes.values().map(|lane| lane.rested_ms).min().unwrap_or(0)
    }

    /// Starts a piece in each free lane, until only `allowed_bytes` will remain.
    pub(super) fn start(&mut self, engine: &Arc<Engine>, allowed_bytes: u64, on: OnFailure) {
        let now_ms = engine.clock.steady_ms();
        let step_bytes = engine.disk.limits().step_bytes;
        let mut fronts = Vec::new();
        for (place, lane) in &self.lanes {
            if lane.running.is_some() || lane.rested_ms <= now_ms {
                fronts.push((*place, lane.ranges[0].clone()));
            }
        }
        // The oldest first, so that few ranges have to be saved.
        fronts.sort_by_key(|(_, range)| range.start);
        let mut started_bytes = 0;
        for (place, range) in fronts {
            if self.remaining_bytes.saturating_sub(started_bytes) <= allowed_bytes {
                break;
            }
            started_bytes += step_bytes.min(range.end - range.start);
            if self.lane(place).running.is_some() || self.follow_change(engine, place) {
                continue;
            }
            let Some(drive) = place.and_then(|id| engine.directories.drives().drive(id)) else {
                let error = Error::new(ErrorKind::Offline, "their directory is offline");
                self.fail(engine, place, &error, on);
                continue;
            };
            let engine = Arc::clone(engine);
            self.lane(place).running =
                Some(drive.start(move || Piece::read(&engine, &range, &mut |_| {})));
        }
        self.lanes.retain(|_, lane| !lane.ranges.is_empty());
    }

    /// Waits briefly for the running pieces, and completes those that were read.
    pub(super) fn collect(&mut self, engine: &Engine, pace: Pace, on: OnFailure) {
        let mut time = WAIT_TIME;
        for place in self.lanes.keys().copied().collect::<Vec<_>>() {
            let Some(running) = &self.lane(place).running else { continue };
            let Some(outcome) = running.poll(time) else {
                time = Duration::ZERO;
                continue;
            };
            self.lane(place).running = None;
            match outcome.and_then(|piece| piece.repair(engine)) {
                Ok(piece) => {
                    self.advance(place, piece.end);
                    let pause_ms = if pace == Pace::Full { 0 } else { REST_FACTOR * piece.took_ms };
                    self.lane(place).rested_ms = engine.clock.steady_ms() + pause_ms;
                }
                // The segment was replaced, or the store is being closed.
                Err(error) if error.kind() == ErrorKind::Unresponsive || engine.is_closed() => {}
                Err(_) if self.follow_change(engine, place) => {}
                Err(error) => self.fail(engine, place, &error, on),
            }
        }
        self.lanes.retain(|_, lane| !lane.ranges.is_empty());
    }

    fn lane(&mut self, place: Place) -> &mut Lane {
        self.lanes.get_mut(&place).expect("lanes are only removed at the end of a call")
    }

    /// Removes what is before `end` from the first range of a lane.
    fn advance(&mut self, place: Place, end: Position) {
        let ranges = &mut self.lane(place).ranges;
        let bytes = end.min(ranges[0].end) - ranges[0].start;
        ranges[0].start += bytes;
        if ranges[0].is_empty() {
            ranges.pop_front();
        }
        self.remaining_bytes -= bytes;
    }

    /// Returns true if the first range of a lane has moved, returned or ended. It is then replaced.
    fn follow_change(&mut self, engine: &Engine, place: Place) -> bool {
        let reader = engine.log.reader();
        let range = self.lane(place).ranges[0].clone();
        if first_part(&reader, &range) == Some((place, range.clone())) {
            return false;
        }
        self.advance(place, range.end);
        self.add(&reader, range);
        true
    }

    fn fail(&mut self, engine: &Engine, place: Place, error: &Error, on: OnFailure) {
        let Range { start, end } = self.lane(place).ranges[0];
        if on == OnFailure::Retry {
            log::debug!("cannot scrub the positions {start}..{end} yet: {error}");
            self.lane(place).ranges.rotate_left(1);
            self.lane(place).rested_ms = engine.clock.steady_ms() + RETRY_MS;
            return;
        }
        if self.skipped_bytes == 0 {
            log::warn!("the scrub skips the positions {start}..{end}: {error}");
        }
        self.skipped_bytes = self.skipped_bytes.saturating_add(end - start);
        self.advance(place, end);
    }
}

/// Returns the first part of `range` that is in one file, or offline.
pub(super) fn first_part(
    reader: &LogReader,
    range: &Range<Position>,
) -> Option<(Place, Range<Position>)> {
    let mut start = range.start.max(reader.start());
    while let Some(lost) = reader.lost_range(start) {
        start = lost.end;
    }
    let end = range.end.min(reader.end());
    if start >= end {
        return None;
    }
    Some(match reader.snapshot().file_from(start) {
        Some((_, used)) if start < used.start => (None, start..end.min(used.start)),
        Some((segment, used)) => (Some(segment.directory()), start..end.min(used.end)),
        None => (None, start..end),
    })
}
