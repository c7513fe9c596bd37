//! Keeps real blocks for the records that empty the oldest segments, so that those can be deleted
//! although another program has filled the disk (decision 96).
//!
//! A file in the root reserves them. A disk without the root must have no other files than
//! segments. While the store is open, it has the rest of the active segment or the preallocated
//! one. Only the former outlasts closing, so the log then leaves a nearly full segment.

use crate::base::offsets::Position;
use crate::error::Result;
use crate::files::segment::MAPPED_BYTES;
use crate::log::{LogState, Purpose};
use crate::maintenance::cleaner::Cleaner;
use crate::maintenance::cleaner::gain::Oldest;
use crate::maintenance::cleaner::state::Schedule;

/// A closed store has at least this share of its active segment left, if it has no reserve.
const KEPT_SHARE: u64 = 16;

impl Cleaner {
    /// Blocks until a deletion that has begun has ended, and reserves what the next opening needs
    /// for moves. Requires: the store is closing.
    pub fn close(&self) {
        let mut schedule = self.deleting.lock();
        // Nothing is finished before the next opening.
        schedule.round_end = None;
        // A leader steps down before it closes, and may lead again after the next opening.
        if !self.engine.log.status.is(LogState::Following) {
            self.reserve_for_moves(&mut schedule);
        }
    }

    /// Creates, resizes or releases the reserve. The store works without it.
    pub(super) fn reserve_for_moves(&self, schedule: &mut Schedule) {
        if !self.engine.options.read_only
            && let Err(error) = self.try_reserve_for_moves(schedule)
        {
            log::debug!("cannot reserve space for moving messages: {error}");
        }
    }

    fn try_reserve_for_moves(&self, schedule: &mut Schedule) -> Result<()> {
        let log = &self.engine.log;
        let round_end = schedule.round_end.replace(log.appended());
        let snapshot = log.snapshot();
        let [first, .., last] = snapshot.segments() else { return self.release_reserve(schedule) };
        if log.status.is(LogState::Following) {
            return self.release_reserve(schedule);
        }
        let mut oldest = last.base();
        let mut is_known = true;
        for hold in &self.holds {
            match hold.oldest_movable() {
                Oldest::None => {}
                Oldest::At(position) => oldest = oldest.min(position),
                Oldest::Unknown => is_known = false,
            }
        }
        if oldest == last.base() {
            return if is_known { self.release_reserve(schedule) } else { Ok(()) };
        }
        // Workers that keep up pass the end of each segment a little after the log. Reserving for
        // them would create and delete the file again and again.
        let has_waited = round_end.is_none_or(|end| oldest < end);
        let is_urgent = oldest < first.end() && first.end() < last.base();
        if !has_waited && !is_urgent {
            return Ok(());
        }
        schedule.is_released = false;
        let extra_bytes = self.holds.iter().map(|hold| hold.expect_moves(last.base())).sum();
        let len = self.reserve_len(oldest, extra_bytes);
        let directories = &self.engine.directories;
        if directories.reserve_segments(len)? || !self.engine.is_closed() {
            return Ok(());
        }
        let limit = directories.segment_limit();
        let is_nearly_full = log.appended().since(last.base()) > limit - limit / KEPT_SHARE;
        // No follower could acknowledge the padding any more.
        if is_nearly_full && !log.acks.are_required() {
            log.end_segment(Purpose::Padding)?;
        }
        Ok(())
    }

    /// Returns the bytes of the new segments that moving the records from `oldest` on may take.
    fn reserve_len(&self, oldest: Position, mut extra_bytes: u64) -> u64 {
        let mut log_bytes = 0;
        for segment in self.engine.log.snapshot().segments() {
            log_bytes += segment.allocated_bytes();
            // It is deleted before anything has to move.
            if segment.end() <= oldest {
                extra_bytes = extra_bytes.saturating_sub(segment.allocated_bytes());
            }
        }
        let limit = self.engine.directories.segment_limit();
        // Such a log has ended its segments early, and the next one begins small.
        if log_bytes <= limit / 2 {
            return log_bytes.next_power_of_two().max(MAPPED_BYTES).min(limit);
        }
        limit + extra_bytes.next_multiple_of(limit)
    }

    fn release_reserve(&self, schedule: &mut Schedule) -> Result<()> {
        if !schedule.is_released {
            self.holds.iter().for_each(|hold| hold.expect_no_moves());
            self.engine.directories.reserve().release_segment()?;
            schedule.is_released = true;
        }
        Ok(())
    }
}
