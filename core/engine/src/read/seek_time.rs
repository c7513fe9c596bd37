//! Finding a message by its store time.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::base::offsets::{Position, QueueOffset};
use crate::disk::is_out_of_resources;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::last_store_ms;
use crate::index::consume_queue::{ConsumeQueue, EntryFile, IndexEntry, TimeRun, Times};
use crate::log::{LogReader, is_damage_at};
use crate::options::OnDamage;
use crate::read::queue::matches_entry;
use crate::record::{MessageView, STORE_TIME_PREFIX_BYTES, Stamp, store_ms_of};

/// Ranges of up to this many offsets are bisected without interpolating first.
const BISECT_LEN: u64 = 64;

/// Number of interpolation steps.
const INTERPOLATIONS: usize = 3;

/// First distance from the last interpolated offset at which to search, and its growth factor.
const STRIDE: u64 = 32;
const STRIDE_GROWTH: u64 = 4;

/// Which message to find for a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Boundary {
    /// The first message at or after the time, or the end of the queue if all are earlier.
    Lower,
    /// The last message at or before the time, or the first message if all are later.
    Upper,
}

/// Returns the offset of the message that was stored at `time_ms`, or next to it on the side that
/// `boundary` selects.
pub fn offset_at(
    engine: &Engine,
    topic: &str,
    queue: u32,
    time_ms: i64,
    boundary: Boundary,
) -> Result<QueueOffset> {
    offset_passing(engine, (topic, queue), time_ms, boundary, Passed::Nothing)
}

/// The messages that a search ignores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Passed {
    /// It fails if a damaged message may be the answer.
    Nothing,
    Damaged,
    /// All that cannot be read, as `on_damage=skip` demands.
    Unreadable,
}

/// Like [`offset_at`], among the messages that are not `passed`.
pub(super) fn offset_passing(
    engine: &Engine,
    queue: (&str, u32),
    time_ms: i64,
    boundary: Boundary,
    mut passed: Passed,
) -> Result<QueueOffset> {
    if engine.options.on_damage == OnDamage::Skip {
        passed = Passed::Unreadable;
    }
    loop {
        match seek(engine, queue, time_ms, boundary, passed) {
            // Retention deleted index entries in the meantime: the queue starts later now.
            Err(error) if error.kind() == ErrorKind::Gone => {}
            found => return found,
        }
    }
}

/// Returns the start of a segment before which all records were stored before `time_ms`.
pub fn position_before(engine: &Engine, time_ms: i64) -> Position {
    let indexed = engine.indexed();
    let snapshot = engine.log.snapshot();
    let times = engine.queues.times().saved();
    for (at, segment) in snapshot.segments().iter().enumerate().rev().skip(1) {
        // If the clock was set back, earlier records have later times. `last_ms` may be that of the
        // first record of the next segment, which may follow a gap.
        let next = snapshot.segments()[at + 1].base();
        let high_ms = times.high_before(segment.base()..next + 1, i64::MAX);
        let Some(last_ms) = last_store_ms(&snapshot, at, indexed) else { continue };
        if last_ms.max(high_ms.unwrap_or(i64::MIN)) < time_ms {
            return segment.end();
        }
    }
    engine.log.start()
}

fn seek(
    engine: &Engine,
    (topic, queue): (&str, u32),
    time_ms: i64,
    boundary: Boundary,
    passed: Passed,
) -> Result<QueueOffset> {
    let Some(queue) = &engine.queues.find(topic, queue) else {
        return Ok(QueueOffset::ZERO);
    };
    let indexed = engine.index_queue(queue, u64::MAX);
    let bounds = queue.bounds();
    let mut seeker = Seeker {
        engine,
        queue,
        file: None,
        // Created after the queue was looked up, so that it covers all its records.
        reader: engine.log.reader(),
        times: engine.queues.times().saved(),
        passed,
        trust: Trust::Header,
        has_met_damage: false,
        min: bounds.min.get(),
        max: bounds.max.get(),
    };
    let found = match boundary {
        Boundary::Lower => seeker.lower(time_ms)?,
        Boundary::Upper => seeker.upper(time_ms)?,
    };
    debug_assert!((seeker.min..=seeker.max).contains(&found), "the offset is in the queue");
    let is_at_end = match boundary {
        Boundary::Lower => found == seeker.max,
        Boundary::Upper => found + 1 >= seeker.max,
    };
    if is_at_end {
        // The answer may be among the messages that could not be indexed.
        indexed?;
    }
    Ok(QueueOffset::new(found))
}

/// What is read for the time of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trust {
    Header,
    Checksum,
}

/// A search by store time.
struct Seeker<'a> {
    engine: &'a Engine,
    queue: &'a ConsumeQueue,
    /// The file from which the last index entry was read.
    file: Option<EntryFile>,
    reader: LogReader,
    times: Times,
    passed: Passed,
    trust: Trust,
    has_met_damage: bool,
    min: u64,
    max: u64,
}

/// Narrows the range of offsets to search, given whether the value is reached at offset `at`. It is
/// not reached before the range, and reached after it.
fn narrow(range: &mut Range<u64>, at: u64, is_reached: bool) {
    if is_reached { range.end = range.end.min(at) } else { range.start = range.start.max(at + 1) }
}

/// Interpolates the offset of `value`, given the values at both ends of the range. For a time, this
/// is the middle between the messages of the previous millisecond and its own.
fn interpolate(range: &Range<u64>, low: i64, value: i64, high: i64) -> u64 {
    let len = len(range);
    debug_assert!(len > 0, "only a range with offsets is searched");
    let rise = i128::from(value) - i128::from(low);
    let whole_rise = i128::from(high) - i128::from(low);
    let share = i128::from(len) * (2 * rise - 1) / (2 * whole_rise).max(1);
    range.start + u64::try_from(share).unwrap_or(0).min(len - 1)
}

fn len(range: &Range<u64>) -> u64 {
    range.end.saturating_sub(range.start)
}

impl Seeker<'_> {
    /// Returns the first offset whose message was stored at or after the time.
    fn lower(&mut self, time_ms: i64) -> Result<u64> {
        // All messages before `at` are too early. From there on, only messages in a run can be: a
        // range of the log that was written after the clock had been set back.
        let mut at = self.first_reached(time_ms)?;
        while let Some(seen) = self.next_message(at)? {
            if seen.store_ms >= time_ms {
                return Ok(seen.queue_offset);
            }
            at = seen.queue_offset + 1;
        }
        Ok(self.max)
    }

    /// Returns the last offset whose message was stored at or before the time.
    fn upper(&mut self, time_ms: i64) -> Result<u64> {
        let end = match time_ms.checked_add(1) {
            Some(later_ms) => self.first_reached(later_ms)?,
            None => self.max,
        };
        // From `end` on, only messages in runs can be at or before the time.
        let runs: Vec<TimeRun> =
            self.times.runs.iter().filter(|run| run.low_ms <= time_ms).copied().collect();
        for run in runs.into_iter().rev() {
            if let Some(found) = self.last_in(&run, end, time_ms)? {
                return Ok(found);
            }
        }
        let mut at = end;
        while at > self.min {
            at -= 1;
            // Otherwise each of many fillers would start a search over those after it.
            if self.queue.next_entry(at, at + 1)?.is_some()
                && let Some(seen) = self.next_message(at)?
                && seen.queue_offset == at
            {
                return Ok(at);
            }
        }
        Ok(self.min)
    }

    /// Returns the last message of a run at or before the time, searching from offset `from` on.
    fn last_in(&mut self, run: &TimeRun, from: u64, time_ms: i64) -> Result<Option<u64>> {
        let start = run.start.get().cast_signed();
        let mut at = self.first(from..self.max, start, Self::position)?;
        let mut found = None;
        while let Some(seen) = self.next_message(at)?
            && seen.position < run.end.get()
        {
            if seen.store_ms <= time_ms {
                found = Some(seen.queue_offset);
            }
            at = seen.queue_offset + 1;
        }
        Ok(found)
    }

    /// Returns the first offset at which the latest store time so far, in the whole log, reaches
    /// `time_ms`. Within a run, this is the latest time up to its end.
    fn first_reached(&mut self, time_ms: i64) -> Result<u64> {
        let mut at = self.search(time_ms)?;
        // A search that a corrupt time has misled ends next to that time.
        self.trust = Trust::Checksum;
        if self.high_ms(at)? < time_ms || at > self.min && self.high_ms(at - 1)? >= time_ms {
            at = self.search(time_ms)?;
        }
        if self.has_met_damage {
            // This fails if a damaged message may be the answer.
            self.next_message(at)?;
        } else {
            self.trust = Trust::Header;
        }
        Ok(at)
    }

    /// Reading a record's time costs a cache miss, but an index entry contains the position. So the
    /// search starts between the positions that are known to surround the time.
    fn search(&mut self, time_ms: i64) -> Result<u64> {
        let mut range = self.min..self.max;
        let (before, reached) = self.engine.queues.times().around(time_ms);
        if let Some(position) = reached {
            range.end = self.first(range.clone(), position.get().cast_signed(), Self::position)?;
            if len(&range) > 0 {
                let last = range.end - 1;
                narrow(&mut range, last, self.high_ms(last)? >= time_ms);
            }
        }
        if let Some(position) = before
            && len(&range) > BISECT_LEN
        {
            range.start =
                self.first(range.clone(), position.get().cast_signed(), Self::position)?;
        }
        self.first(range, time_ms, Self::high_ms)
    }

    /// Returns the first offset in the range at which `measure` reaches `value`. Requires: the
    /// measure never decreases from one offset to the next.
    ///
    /// Stores fill at a fairly steady rate, so the offset is first interpolated, and then searched
    /// for near the last interpolated one.
    fn first(
        &mut self,
        mut range: Range<u64>,
        value: i64,
        measure: fn(&mut Self, u64) -> Result<i64>,
    ) -> Result<u64> {
        if len(&range) > BISECT_LEN {
            self.interpolate_within(&mut range, value, measure)?;
        }
        while len(&range) > 0 {
            let middle = range.start + len(&range) / 2;
            narrow(&mut range, middle, measure(self, middle)? >= value);
        }
        Ok(range.start)
    }

    /// Narrows the range by interpolation, then by searching around the last interpolated offset.
    fn interpolate_within(
        &mut self,
        range: &mut Range<u64>,
        value: i64,
        measure: fn(&mut Self, u64) -> Result<i64>,
    ) -> Result<()> {
        let first = range.start;
        let last = range.end - 1;
        let mut low = measure(self, first)?;
        let mut high = measure(self, last)?;
        narrow(range, first, low >= value);
        narrow(range, last, high >= value);
        let mut is_reached = false;
        for _ in 0..INTERPOLATIONS {
            if len(range) <= BISECT_LEN || high.saturating_sub(low) <= 1 {
                break;
            }
            let at = interpolate(range, low, value, high);
            let seen = measure(self, at)?;
            is_reached = seen >= value;
            if is_reached {
                high = seen;
            } else {
                low = seen;
            }
            narrow(range, at, is_reached);
        }
        let mut stride = STRIDE;
        while len(range) > stride {
            let at = if is_reached { range.end - stride } else { range.start + stride };
            let reaches = measure(self, at)? >= value;
            narrow(range, at, reaches);
            if reaches != is_reached {
                break;
            }
            stride *= STRIDE_GROWTH;
        }
        Ok(())
    }

    /// Returns the position of the first message at or after an offset.
    fn position(&mut self, at: u64) -> Result<i64> {
        let Some((_, entry)) = self.next_entry(at)? else { return Ok(i64::MAX) };
        Ok(entry.position.get().cast_signed())
    }

    /// Returns the latest store time so far at an offset, or `i64::MAX` after the last message.
    fn high_ms(&mut self, at: u64) -> Result<i64> {
        let passed = self.passed.max(Passed::Damaged);
        let Some(seen) = self.next_passing(at, passed)? else { return Ok(i64::MAX) };
        let run = self.times.run_at(Position::new(seen.position));
        Ok(run.map_or(seen.store_ms, |run| run.high_ms))
    }

    /// Returns the first message at or after `offset`.
    fn next_message(&mut self, offset: u64) -> Result<Option<Stamp>> {
        self.next_passing(offset, self.passed)
    }

    fn next_passing(&mut self, mut offset: u64, passed: Passed) -> Result<Option<Stamp>> {
        while let Some((at, entry)) = self.next_entry(offset)? {
            offset = at + 1;
            let error = match read_store_ms(&mut self.reader, entry, self.trust) {
                Ok(store_ms) => {
                    let position = entry.position.get();
                    return Ok(Some(Stamp { position, queue_offset: at, store_ms }));
                }
                // Deleted in the meantime.
                Err(error) if error.kind() == ErrorKind::Gone => continue,
                Err(error) => error,
            };
            let is_passed = match passed {
                Passed::Nothing => false,
                Passed::Damaged => is_damage_at(&self.engine.log, entry.position, &error),
                // A lack of resources in this process does not mean that the message is corrupt.
                Passed::Unreadable => !is_out_of_resources(&error),
            };
            if !is_passed {
                return Err(error);
            }
            self.has_met_damage = true;
        }
        Ok(None)
    }

    fn next_entry(&mut self, offset: u64) -> Result<Option<(u64, IndexEntry)>> {
        if offset < self.max
            && let Some(entry) = self.queue.entry_in(&mut self.file, offset)?
            && !entry.is_filler()
        {
            return Ok(Some((offset, entry)));
        }
        self.queue.next_entry(offset, self.max)
    }
}

/// Returns the store time of the record of an entry.
pub(super) fn read_store_ms(
    reader: &mut LogReader,
    entry: IndexEntry,
    trust: Trust,
) -> Result<i64> {
    let span = match reader.span(entry.position, entry.size.min(STORE_TIME_PREFIX_BYTES)) {
        Err(error) if error.kind() == ErrorKind::Invalid => return Err(mismatch(entry)),
        span => span?,
    };
    let header = reader.bytes(span);
    let Some(store_ms) = store_ms_of(header).filter(|_| matches_entry(header, entry)) else {
        reader.suspect(entry.position);
        return Err(mismatch(entry).at(reader.segment(span).path()));
    };
    if trust == Trust::Checksum {
        let span = reader.span(entry.position, entry.size)?;
        if !MessageView::parse(reader.bytes(span)).is_ok_and(|view| view.has_sound_header()) {
            reader.suspect(entry.position);
            let error = Error::new(ErrorKind::Corrupt, "the store time may be corrupt");
            return Err(error.at(reader.segment(span).path()).with_offset(entry.position.get()));
        }
    }
    Ok(store_ms)
}

fn mismatch(entry: IndexEntry) -> Error {
    let text = "the index entry does not match the record";
    Error::new(ErrorKind::Corrupt, text).with_offset(entry.position.get())
}
