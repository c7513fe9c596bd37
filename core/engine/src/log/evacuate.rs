//! Keeps the end of the log off sick directories, also if no flush has failed.

use std::sync::Arc;

use crate::base::offsets::Position;
use crate::disk::{Entry, is_out_of_resources, ok_unless_exhausted};
use crate::error::{Error, ErrorKind, Result};
use crate::log::{Log, Stuck};
use crate::segment::Segment;
use crate::segment::name::parse_segment_name;

impl Log {
    /// Completes the truncation that recovery could not do on sick disks, and moves the last
    /// segment off its disk if that is read-only. Requires: nothing was appended yet.
    ///
    /// # Errors
    /// If bytes remain after the end of the log, and no other directory can take the segment.
    pub(crate) fn leave_sick_disks(&self, stuck: Stuck) -> Result<()> {
        for later in stuck.later.iter().rev() {
            if ok_unless_exhausted(self.directories.remove_file(later))?.is_none() {
                // The segment that the log creates there takes precedence.
                self.save_failed(later, false)?;
                self.remove_failed_later(later);
            }
        }
        let snapshot = self.snapshot();
        let Some(last) = snapshot.last().filter(|last| self.appended() < last.end()) else {
            return Ok(());
        };
        if let Some(cause) = stuck.last {
            let _flushing = self.flushing.lock();
            return self.fail_over(last, self.appended(), &[], cause);
        }
        // Only an open file can be copied once its disk has failed or vanished.
        if self.directories.has_several() && last.is_writable() {
            ok_unless_exhausted(last.file())?;
        }
        self.evacuate_last();
        Ok(())
    }

    /// Moves the last segment if its directory is offline, or its file has vanished.
    pub(crate) fn evacuate_last(&self) {
        let snapshot = self.snapshot();
        let Some(last) = snapshot.last().filter(|last| self.flushed() < last.end()) else { return };
        let Some(drive) = self.directories.drive(last.directory()) else { return };
        if self.no_appends().is_some() || !self.directories.has_other_than(last.directory()) {
            return;
        }
        let checked = Arc::clone(last);
        let cause = if drive.is_online() {
            drive.call(move || Ok(unreachable(&checked))).unwrap_or_default()
        } else {
            // An appender that waits for the disk holds the lock, and cannot be interrupted.
            let is_stuck = drive.hangs() && self.tail.try_lock().is_none();
            (drive.should_be_left() && !is_stuck).then(|| drive.offline_error())
        };
        let Some(cause) = cause else { return };
        // The next probe tries again. A running flush may wait for a disk.
        let Some(_flushing) = self.flushing.try_lock() else { return };
        let is_current = self.snapshot().last().is_some_and(|now| Arc::ptr_eq(now, last));
        if is_current && self.check().is_ok() && self.flushed() < last.end() {
            self.try_move(last, self.flushed().max(last.base()), &[], cause);
        }
    }

    /// Moves a segment whose file still works, if another directory can take it. Returns true if
    /// one did. See [`Log::fail_over`]. Requires: the flush lock is held.
    pub(super) fn try_move(
        &self,
        segment: &Arc<Segment>,
        end: Position,
        staged: &[(Position, Vec<u8>)],
        cause: Error,
    ) -> bool {
        let mut stranded = self.stranded.lock();
        let now = self.directories.writing_disks();
        let attempt = Some((segment.base(), now));
        if *stranded == attempt || !self.directories.has_other_than(segment.directory()) {
            return false;
        }
        let outcome = self.fail_over(segment, end, staged, cause);
        match &outcome {
            Err(error) if segment.is_moved() => {
                self.poison.set(&format!("a flush failed: {error}"))
            }
            Err(error) if !is_out_of_resources(error) => *stranded = attempt,
            _ => {}
        }
        outcome.is_ok()
    }

    /// Returns true if `entries`, of a directory that has returned as `id`, are exactly the
    /// segments that the log expects there, and none of them is still being written.
    pub(crate) fn matches_directory(&self, id: u64, entries: &[Entry]) -> bool {
        let snapshot = self.snapshot();
        let expected = snapshot.segments().iter().filter(|segment| segment.directory() == id);
        let expected: Vec<_> = expected.collect();
        let is_current = |&base: &Position| {
            let is_copied = snapshot.find(base).is_some_and(|copy| copy.directory() != id);
            base >= self.start() && !(is_copied && self.saved.lock().has_failed(id, base))
        };
        let bases = entries.iter().filter_map(|entry| {
            parse_segment_name(entry.name.split('.').next().unwrap_or_default())
        });
        let mut bases: Vec<_> = bases.filter(is_current).collect();
        bases.sort_unstable();
        bases.dedup();
        self.no_appends().is_none()
            && expected.iter().all(|segment| segment.end() <= self.flushed())
            && expected.iter().map(|segment| segment.base()).eq(bases)
    }
}

/// Returns the reason why the path of `segment` no longer leads to a file, if it does not.
pub(super) fn unreachable(segment: &Segment) -> Option<Error> {
    match segment.exists() {
        Ok(false) => {
            let error = Error::new(ErrorKind::Offline, "the segment file does not exist");
            Some(error.at(segment.path()))
        }
        Err(error) if error.kind() == ErrorKind::Offline => Some(error),
        _ => None,
    }
}
