//! Keeps real blocks for the records that empty the oldest segments, so that those can be deleted
//! although another program has filled the disk (`docs/design/retention.md`).
//!
//! RocketMQ 4.9 refuses a segment directory that has the reserve. So a closed store only keeps it
//! there if the rest of the active segment is too short, and one that is handed over never does.

use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::SegmentReserve;
use crate::error::Result;
use crate::files::segment::{MAPPED_BYTES, Segment};
use crate::log::LogState;
use crate::maintenance::cleaner::Cleaner;
use crate::maintenance::cleaner::gain::Oldest;
use crate::maintenance::cleaner::key_files::return_key_files;
use crate::maintenance::cleaner::state::{ReserveState, Schedule};

/// Room in the active segment for the changes of the journal that follow a move, in bytes.
const CHANGES_BYTES: u64 = 1024;

impl Cleaner {
    /// Blocks until a deletion that has begun has ended, and reserves what the next opening needs
    /// for moves. Requires: the store is closing.
    pub fn close(&self) {
        let mut schedule = self.deleting.lock();
        // Nothing is finished before the next opening.
        schedule.round_end = None;
        // It does not outlast closing, and the reserve may need its blocks.
        self.engine.directories.allocator().discard_preallocated();
        // A leader steps down before it closes, and may lead again after the next opening.
        if !self.engine.log.status.is(LogState::Following) {
            self.reserve_for_moves(&mut schedule);
        }
    }

    /// Leaves only segments in the segment directories until the next opening, because a RocketMQ
    /// broker gets the store.
    ///
    /// # Errors
    /// `Closed`, or an error of a disk if a file cannot be moved or removed.
    pub fn hand_over(&self) -> Result<()> {
        let mut schedule = self.deleting.lock();
        self.engine.check_open()?;
        return_key_files(&self.engine)?;
        self.release_reserve(&mut schedule)?;
        schedule.reserve = ReserveState::HandedOver;
        SegmentReserve::of(&self.engine.directories).clear_directories()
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
        if log.status.is(LogState::Following)
            || log.lineage.is_backup()
            || schedule.reserve == ReserveState::HandedOver
        {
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
        schedule.reserve = ReserveState::MayExist;
        let extra_bytes = self.holds.iter().map(|hold| hold.expect_moves(last.base())).sum();
        let len = self.reserve_len(oldest, extra_bytes);
        let reserve = SegmentReserve::of(&self.engine.directories);
        let is_in_the_way = || -> Result<bool> {
            Ok(self.engine.is_closed()
                && is_known
                && reserve.place(len)?.is_some_and(|place| !place.is_root)
                && self.do_copies_fit(last).unwrap_or(false))
        };
        if is_in_the_way()? {
            return reserve.release();
        }
        reserve.resize(len)?;
        // It may have left the root in order to grow.
        if reserve.bytes_outside_root() > 0 && is_in_the_way()? {
            return reserve.release();
        }
        Ok(())
    }

    /// Returns true if the active segment has the blocks for moving the records of all others.
    fn do_copies_fit(&self, active: &Arc<Segment>) -> Result<bool> {
        let mut bytes = CHANGES_BYTES;
        for hold in &self.holds {
            bytes = bytes.saturating_add(hold.movable_bytes(active.base())?);
        }
        let allocated = active.allocated_bytes().min(self.engine.directories.segment_limit());
        let rest = allocated.saturating_sub(self.engine.log.appended().since(active.base()));
        // The length of jobs is only an estimate.
        if bytes > rest / 2 {
            return Ok(false);
        }
        let segment = Arc::clone(active);
        let drives = self.engine.directories.drives();
        drives.call(active.directory(), move || Ok(segment.file()?.overwrites_unshared_in_place()))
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
        let reserve = SegmentReserve::of(&self.engine.directories);
        if schedule.reserve == ReserveState::MayExist {
            self.holds.iter().for_each(|hold| hold.expect_no_moves());
            reserve.release()?;
            schedule.reserve = ReserveState::Released;
        }
        reserve.release_outside_root(None);
        Ok(())
    }
}
