//! Finds the messages of a queue that have reached an age. As for segments, a wrong clock may delay
//! that, but does not cause it.

use crate::base::offsets::Position;
use crate::directory::retention::JUMP_MS;
use crate::engine::Engine;
use crate::error::{ErrorKind, Result};
use crate::index::consume_queue::{ConsumeQueue, backfilled_from};
use crate::log::{Scan, is_damage_at};
use crate::read::queue::end_of_offline;
use crate::read::seek_time::{Boundary, Passed, Trust, offset_passing, read_store_ms};

/// The latest store time of the messages that have reached an age.
#[derive(Clone, Copy, Debug)]
pub struct Cutoff {
    /// That time, in milliseconds since 1970.
    pub time_ms: i64,
    now_ms: i64,
    age_ms: u64,
}

impl Cutoff {
    /// Returns the cutoff for `age_ms`. `now_ms` is the result of
    /// [`Cleaner::note_clock_step`](crate::maintenance::cleaner::Cleaner::note_clock_step).
    #[must_use]
    pub fn new(engine: &Engine, age_ms: u64, now_ms: i64) -> Self {
        let mut time_ms = now_ms.saturating_sub_unsigned(age_ms);
        for step in engine.queues.times().clock_steps.0.iter().rev() {
            if step.time_ms > time_ms {
                time_ms = time_ms.saturating_sub_unsigned(step.size_ms);
            }
        }
        Self { time_ms, now_ms, age_ms }
    }

    /// Returns the offset of the first message that is too young, or the end of the queue. Also
    /// returns a time before which none of the remaining messages reaches the age.
    pub fn first_young(&self, engine: &Engine, queue: &ConsumeQueue) -> Result<(u64, i64)> {
        match self.seek_young(engine, queue) {
            Err(error) if matches!(error.kind(), ErrorKind::Offline | ErrorKind::Io) => {
                Ok((self.bisect_online(engine, queue)?, i64::MIN))
            }
            outcome => outcome,
        }
    }

    /// Returns the offset after the last old message that is indexed, and not offline.
    fn bisect_online(&self, engine: &Engine, queue: &ConsumeQueue) -> Result<u64> {
        let bounds = queue.bounds();
        let mut offsets = bounds.min.get()..bounds.max.get();
        while !offsets.is_empty() {
            let middle = offsets.start.midpoint(offsets.end);
            let mut online = middle.max(backfilled_from(queue));
            while let Some(end) = end_of_offline(engine, queue, online) {
                online = end;
            }
            if let Some((position, store_ms)) = message_from(engine, queue, online)?
                && online < offsets.end
                && self.is_old(engine, position, store_ms)?
            {
                offsets.start = online + 1;
            } else {
                offsets.end = middle;
            }
        }
        Ok(offsets.start)
    }

    fn seek_young(&self, engine: &Engine, queue: &ConsumeQueue) -> Result<(u64, i64)> {
        let bounds = queue.bounds();
        let min = bounds.min.get();
        let max = bounds.max.get();
        if min == max {
            return Ok((max, self.now_ms));
        }
        let name = (queue.topic(), queue.id());
        let seek = |time_ms, side| offset_passing(engine, name, time_ms, side, Passed::Damaged);
        let mut end = seek(self.time_ms.saturating_add(1), Boundary::Lower)?.get().clamp(min, max);
        let mut young_ms = match message_from(engine, queue, end)? {
            Some((_, store_ms)) => store_ms,
            None => self.now_ms,
        };
        let is_old = |offset| match message_from(engine, queue, offset)? {
            Some((position, store_ms)) => self.is_old(engine, position, store_ms),
            None => Ok(false),
        };
        // A message from before the clock was set back, or a lost one, is dated by a later one.
        if young_ms > self.now_ms || end > min && !is_old(end - 1)? {
            let last = seek(self.time_ms, Boundary::Upper)?.get();
            end = if is_old(last)? { (last + 1).clamp(min, max) } else { min };
            young_ms = i64::MIN;
        }
        Ok((end, young_ms))
    }

    /// Returns true if a record has reached the age. If its date is unknown or implausible, its age
    /// counts from the opening, or from the first call that finds it if it is newer than that.
    fn is_old(&self, engine: &Engine, position: Position, store_ms: i64) -> Result<bool> {
        let date_ms = self.date(engine, position, store_ms)?;
        if date_ms.unwrap_or(store_ms) > self.time_ms {
            return Ok(false);
        }
        let end = engine.log.visible().end();
        let uptime_ms = engine.clock.uptime_ms();
        let mut times = engine.queues.times();
        if let Some(date_ms) = date_ms {
            let age_ms = self.now_ms.abs_diff(times.clock_steps.correct(position, date_ms));
            if age_ms <= self.age_ms.saturating_add(JUMP_MS) {
                return Ok(true);
            }
        }
        let Some(since_ms) = times.existed_since(position) else {
            times.add_moment(end, uptime_ms);
            return Ok(self.age_ms == 0);
        };
        Ok(since_ms.saturating_add_unsigned(self.age_ms) <= uptime_ms)
    }

    /// Returns the time from which the age of a record counts. Even if the clock was set back, it
    /// is not older than the records before it. After a jump back, it may be much younger than they
    /// are, and only the first record after the correction of the clock dates it.
    fn date(&self, engine: &Engine, position: Position, store_ms: i64) -> Result<Option<i64>> {
        let run = engine.queues.times().run_at(position).copied();
        let Some(run) = run.filter(|run| run.high_ms <= self.now_ms) else {
            return Ok(Some(store_ms));
        };
        if run.high_ms.abs_diff(store_ms) <= JUMP_MS {
            return Ok(Some(store_ms.max(run.high_ms)));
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
        match later_ms {
            Some(later_ms) if later_ms <= self.now_ms => Ok(Some(later_ms.max(run.high_ms))),
            _ => Ok(None),
        }
    }
}

/// Returns the position and the store time of the first message at or after `offset`, unless there
/// is none or it is lost or damaged.
fn message_from(
    engine: &Engine,
    queue: &ConsumeQueue,
    offset: u64,
) -> Result<Option<(Position, i64)>> {
    let found = queue.next_entry(offset, queue.bounds().max.get())?;
    let Some((_, entry)) = found else { return Ok(None) };
    match read_store_ms(&mut engine.log.reader(), entry, Trust::Checksum) {
        Ok(store_ms) => Ok(Some((entry.position, store_ms))),
        Err(error) if error.kind() == ErrorKind::Gone => Ok(None),
        Err(error) if is_damage_at(&engine.log, entry.position, &error) => Ok(None),
        Err(error) => Err(error),
    }
}
