//! Finds the messages of a queue that have reached an age. As for segments, a wrong clock may delay
//! that, but does not cause it.

use crate::base::offsets::Position;
use crate::directory::retention::JUMP_MS;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::index::consume_queue::ConsumeQueue;
use crate::log::Scan;
use crate::read::seek_time::{Boundary, offset_at};
use crate::record::{STORE_TIME_PREFIX_BYTES, store_ms_of};

/// The latest store time of the messages that have reached an age.
#[derive(Clone, Copy, Debug)]
pub struct Cutoff {
    /// That time, in milliseconds since 1970.
    pub time_ms: i64,
    now_ms: i64,
    /// Messages from before this time precede a jump of the clock, and are not old enough yet.
    jump_ms: i64,
}

impl Cutoff {
    /// Returns the cutoff for `age_ms`. `now_ms` is the result of
    /// [`Cleaner::note_clock_step`](crate::maintenance::cleaner::Cleaner::note_clock_step), and
    /// `opened_ms` the time at which the store was opened.
    #[must_use]
    pub fn new(engine: &Engine, age_ms: u64, now_ms: i64, opened_ms: i64) -> Self {
        let mut time_ms = now_ms.saturating_sub_unsigned(age_ms);
        for step in engine.queues.times().clock_steps.0.iter().rev() {
            if step.time_ms > time_ms {
                time_ms = time_ms.saturating_sub_unsigned(step.size_ms);
            }
        }
        // After a jump while the store was closed, the age counts from the opening.
        let has_waited = opened_ms.min(now_ms) <= time_ms;
        let jump_ms = if has_waited { i64::MIN } else { time_ms.saturating_sub_unsigned(JUMP_MS) };
        Self { time_ms, now_ms, jump_ms }
    }

    /// Returns the offset of the first message that is too young, or the end of the queue. Also
    /// returns a time before which none of the remaining messages reaches the age.
    pub fn first_young(&self, engine: &Engine, queue: &ConsumeQueue) -> Result<(u64, i64)> {
        let bounds = queue.bounds();
        let min = bounds.min.get();
        let max = bounds.max.get();
        if min == max {
            return Ok((max, self.now_ms));
        }
        let seek = |time_ms, side| offset_at(engine, queue.topic(), queue.id(), time_ms, side);
        let mut end = seek(self.time_ms.saturating_add(1), Boundary::Lower)?.get().clamp(min, max);
        let mut young_ms = match message_from(engine, queue, end)? {
            Some((_, store_ms)) => store_ms,
            None => self.now_ms,
        };
        let old_ms = |offset| -> Result<Option<i64>> {
            let Some((position, store_ms)) = message_from(engine, queue, offset)? else {
                return Ok(None);
            };
            let time_ms = self.date(engine, position, store_ms)?;
            Ok(Some(time_ms).filter(|&time_ms| time_ms <= self.time_ms))
        };
        let mut last_ms = if end > min { old_ms(end - 1)? } else { None };
        // A message from before the clock was set back, or a lost one, is dated by a later one.
        if young_ms > self.now_ms || end > min && last_ms.is_none() {
            let last = seek(self.time_ms, Boundary::Upper)?.get();
            last_ms = old_ms(last)?;
            end = if last_ms.is_some() { (last + 1).clamp(min, max) } else { min };
            young_ms = i64::MIN;
        }
        if last_ms.is_some_and(|last_ms| last_ms < self.jump_ms) {
            return Ok((min, i64::MIN));
        }
        Ok((end, young_ms))
    }

    /// Returns the time from which the age of a record counts. Even if the clock was set back, it
    /// is not older than the records before it. After a jump back, it may be much younger than they
    /// are, and the first record after the correction of the clock dates it.
    fn date(&self, engine: &Engine, position: Position, store_ms: i64) -> Result<i64> {
        let run = engine.queues.times().run_at(position).copied();
        let Some(run) = run.filter(|run| run.high_ms <= self.now_ms) else { return Ok(store_ms) };
        if run.high_ms.abs_diff(store_ms) <= JUMP_MS {
            return Ok(store_ms.max(run.high_ms));
        }
        let mut later_ms = None;
        let mut scan = Scan::new(engine.log.snapshot(), run.end);
        scan.set_limit(engine.log.visible());
        // A padding may come first.
        while later_ms.is_none() {
            let stop = scan.step(1, &mut |view| {
                later_ms = Some(view.store_ms());
                Ok(())
            })?;
            if stop.is_some() {
                break;
            }
        }
        Ok(later_ms.unwrap_or(self.now_ms).max(run.high_ms))
    }
}

/// Returns the position and the store time of the first message at or after `offset`, unless there
/// is none or it is lost.
fn message_from(
    engine: &Engine,
    queue: &ConsumeQueue,
    offset: u64,
) -> Result<Option<(Position, i64)>> {
    let found = queue.next_entry(offset, queue.bounds().max.get())?;
    let Some((_, entry)) = found else { return Ok(None) };
    let mut reader = engine.log.reader();
    let span = match reader.span(entry.position, entry.size.min(STORE_TIME_PREFIX_BYTES)) {
        Err(error) if error.kind() == ErrorKind::Gone => return Ok(None),
        span => span?,
    };
    let Some(store_ms) = store_ms_of(reader.bytes(span)) else {
        let error = Error::new(ErrorKind::Corrupt, "the record has no valid store time");
        return Err(error.with_offset(entry.position.get()));
    };
    Ok(Some((entry.position, store_ms)))
}
