//! Has the holds move records out of old segments, so that retention can delete these.

use crate::base::offsets::Position;
use crate::directory::retention::{Holder, is_jump};
use crate::engine::Engine;
use crate::error::Result;
use crate::maintenance::cleaner::gain::{Occupancy, VacateRequest};
use crate::maintenance::cleaner::{Cleaner, Hold};

impl Cleaner {
    /// Has the holds move records, as far as that is worthwhile. Returns true if one has moved any.
    /// Requires: the lock `deleting` is held, as in [`Hold::begin_round`].
    pub fn vacate(&self, request: VacateRequest) -> bool {
        self.try_vacate(request).unwrap_or_else(|error| {
            log::warn!("cannot determine the messages that keep old segments: {error}");
            false
        })
    }

    fn try_vacate(&self, request: VacateRequest) -> Result<bool> {
        let Engine { log, directories, options, .. } = &*self.engine;
        if request.end <= log.start() || log.lineage.is_backup() {
            return Ok(false);
        }
        let mut all = Vec::new();
        for hold in &self.holds {
            all.extend(hold.movable()?);
        }
        let question = Some((request, all.iter().map(|records| records.version()).collect()));
        if all.is_empty() || self.progress.state.lock().futile == question {
            return Ok(false);
        }
        let start = log.start();
        let fingerprint = all.iter().map(|records| records.fingerprint()).collect();
        let appended = log.appended();
        let has_only_copies = self.progress.state.lock().pass.observe(start..appended, fingerprint);
        if has_only_copies && request.required <= start {
            return Ok(false);
        }
        // One account for all holds. Each would otherwise take the records of the others for gain.
        let mut occupancy = Occupancy::new(options.segment_size, directories.segment_limit());
        for segment in log.snapshot().segments() {
            occupancy.add_segment(segment.base(), segment.allocated_bytes());
        }
        for records in &mut all {
            records.add_to(&mut occupancy, request.limit)?;
        }
        let mut end = occupancy.worthwhile_end(request);
        if end <= start {
            self.progress.state.lock().futile = question;
            return Ok(false);
        }
        // Until a move has led to a deletion, only the oldest segment is emptied. Something may
        // keep it that cannot be moved, and the copies would be copied again and again.
        let snapshot = log.snapshot();
        if self.progress.state.lock().moved_at == Some(start)
            && let Some(oldest) = snapshot.segments().first()
        {
            // Segments that share a parity are deleted together.
            let spans = snapshot.mirrors_at(oldest.base()).iter().map(|mirror| mirror.span.end);
            end = end.min(spans.max().unwrap_or(oldest.end()));
        }
        let mut has_moved = false;
        for records in &mut all {
            // The copies need space before any is freed.
            match records.move_before(end, directories.segment_limit() / 2) {
                Ok(is_done) => has_moved |= is_done,
                Err(error) => log::warn!("cannot move messages out of old segments: {error}"),
            }
        }
        let mut state = self.progress.state.lock();
        state.pass.add(appended..log.appended());
        if has_moved {
            state.moved_at = Some(start);
        }
        Ok(has_moved)
    }

    /// Calls each hold, and counts what they append as copies. A snapshot looks like space that a
    /// move would gain, but the deletion after that move causes the next one.
    pub(super) fn within_pass(&self, call: impl Fn(&dyn Hold)) {
        let start = self.engine.log.appended();
        self.holds.iter().for_each(|hold| call(hold.as_ref()));
        self.progress.state.lock().pass.add(start..self.engine.log.appended());
    }

    /// Returns the holders whose records cannot be moved.
    pub(super) fn fixed(&self, holders: &[Holder]) -> Vec<Holder> {
        let mut fixed = holders.to_vec();
        for hold in &self.holds {
            hold.remove_movable(&mut fixed);
        }
        fixed
    }
}

/// Converts a time that is in the record at `position` to the clock as it is set now, like the
/// store time of a segment. Returns the result, and the time that has passed since.
#[must_use]
pub fn date_record(engine: &Engine, position: Position, time_ms: i64) -> (i64, u64) {
    let now_ms = engine.clock.now_ms() - engine.clock.skipped_ms();
    let mut time_ms = engine.queues.times().clock_steps.correct(position, time_ms);
    if is_jump(time_ms, now_ms, &engine.policy()) {
        time_ms = now_ms;
    }
    (time_ms, now_ms.saturating_sub(time_ms).max(0).unsigned_abs())
}
