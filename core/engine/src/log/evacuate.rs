//! Keeps the end of the log off sick and draining directories, also if no flush has failed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::disk::ok_unless_exhausted;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{Segment, is_mirror};
use crate::log::failover::{Extent, MoveReason, fail_over};
use crate::log::flush::{Flusher, flush_failed_files};
use crate::log::{Appender, Log, LogState, Purpose, Stuck, failed_files, is_following};
use crate::record::PADDING_BYTES;

impl Log {
    /// Completes the truncation that recovery could not do on sick disks, and moves the last
    /// segment out of a directory that cannot be written. Requires: nothing was appended yet.
    ///
    /// # Errors
    /// If bytes remain after the end of the log, and no other directory can take the segment.
    pub(crate) fn leave_sick_disks(&self, stuck: Stuck) -> Result<()> {
        for later in stuck.later.iter().rev() {
            if ok_unless_exhausted(self.directories.drives().remove_file(later))?.is_none() {
                // The segment that the log creates there takes precedence.
                failed_files::mark(self, later, false)?;
                failed_files::remove_later(self, later);
            }
        }
        flush_failed_files(self);
        let snapshot = self.snapshot();
        let extent = Extent { end: self.appended(), staged: &[] };
        for segment in snapshot.segments().iter().filter(|one| must_leave_read_only(self, one)) {
            let _flusher = self.flusher();
            fail_over(self, segment, extent, MoveReason::Draining)?;
        }
        let Some(last) = snapshot.last() else { return Ok(()) };
        if last.end() <= self.appended() || !last.is_writable() {
            return Ok(());
        }
        if let Some(cause) = stuck.last {
            let _flusher = self.flusher();
            return fail_over(self, last, extent, MoveReason::Failed(cause));
        }
        // Only an open file can be copied once its disk has failed or vanished.
        if self.directories.drives().has_several() {
            ok_unless_exhausted(last.file())?;
        }
        self.evacuate_last();
        Ok(())
    }

    /// Moves the last segment if its directory is offline, or its file has vanished.
    pub(crate) fn evacuate_last(&self) {
        let snapshot = self.snapshot();
        let Some(last) = snapshot.last() else { return };
        if last.end() <= self.flushed() || self.status.is(LogState::EndMissing) {
            return;
        }
        let Some(cause) = why_leave(self, last) else { return };
        // The next probe tries again. A running flush may wait for a disk.
        let Some(stranded) = self.flushing.try_lock() else { return };
        let mut flusher = Flusher { log: self, stranded };
        if let Some(current) = self.snapshot().last()
            && Arc::ptr_eq(current, last)
            && !self.status.is(LogState::Poisoned)
            && self.flushed() < last.end()
        {
            flusher.try_move(last, Extent::durable(self, last), MoveReason::Failed(cause));
        }
    }

    /// Makes the log continue outside of the directory `id`, so that all its segments can move.
    ///
    /// # Errors
    /// Those of [`Log::admit`] and [`Log::end_segment`].
    pub(crate) fn leave_directory(&self, id: u64) -> Result<()> {
        // The lock keeps the fence as it is.
        let mut appender = Appender::new(self, Purpose::Maintenance)?;
        while !is_following(self) {
            self.admit(Purpose::Message)?;
            let outcome = match appender.open_segment() {
                Ok(open) if open.directory() == id => appender.end_segment().map(drop),
                opened => opened.map(drop),
            };
            let Err(error) = outcome else { return Ok(()) };
            appender = appender.leave_disk(error)?;
        }
        drop(appender);
        let mut flusher = self.flusher();
        self.admit(Purpose::Copy)?;
        let snapshot = self.snapshot();
        let Some(last) = snapshot.last() else { return Ok(()) };
        if last.directory() != id
            || flusher.try_move(last, Extent::durable(self, last), MoveReason::Draining)
        {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Io, "cannot move the last segment").at(last.path()))
    }
}

/// Returns true if the log has to write to `segment`, which has the role read-only: to append, or
/// to replace the pages that a failed flush has lost.
fn must_leave_read_only(log: &Log, segment: &Segment) -> bool {
    let written_from = if log.has_suspect_tail() { log.flushed() } else { log.appended() };
    !segment.is_writable() && !is_mirror(segment) && written_from < segment.end()
}

/// Ends the last segment durably if it lacks a prefix, unless another log decides where it ends.
/// That causes a checkpoint, after which recovery does not need those records.
pub(crate) fn end_incomplete_segment(log: &Log) -> Result<()> {
    if is_following(log) || log.snapshot().prefix_before(log.appended()).is_none() {
        return Ok(());
    }
    log.end_if_incomplete()?;
    log.flush_to(log.appended())
}

/// Lets failovers end segments from now on, and ends the one that the opening has left incomplete.
/// Requires: a follower is fenced, and the store no longer counts as closed.
pub fn begin_use(log: &Log) {
    log.is_in_use.store(true, Ordering::Release);
    if let Err(error) = end_incomplete_segment(log) {
        log::debug!("cannot end a segment without its first records yet: {error}");
    }
}

/// Moves the open segment off a slow disk, or has the next append end it. Filling it takes hours.
pub(crate) fn leave_slow_disk(log: &Log) {
    let Some(last) = log.snapshot().last().cloned() else { return };
    if !log.directories.drives().is_avoided(last.directory()) {
        return;
    }
    // A follower must not end a segment early, so it moves it.
    if is_following(log) {
        let mut flusher = log.flusher();
        let is_last = log.snapshot().last().is_some_and(|current| Arc::ptr_eq(current, &last));
        if is_last && log.flushed() < last.end() && log.admit(Purpose::Copy).is_ok() {
            flusher.try_move(&last, Extent::durable(log, &last), MoveReason::Draining);
        }
        return;
    }
    // An append may hang with the lock. The next probe tries again.
    if let Some(mut tail) = log.tail.try_lock() {
        tail.limit = tail.limit.min(tail.end + PADDING_BYTES);
    }
}

/// Returns the reason why the `last` segment should leave its directory now, if there is one and
/// another directory can take it.
fn why_leave(log: &Log, last: &Arc<Segment>) -> Option<Error> {
    let drive = log.directories.drives().drive(last.directory())?;
    if !log.directories.drives().has_other_than(last.directory()) {
        return None;
    }
    if drive.is_online() {
        let checked = Arc::clone(last);
        return drive.call(move || Ok(checked.why_unreachable())).unwrap_or_default();
    }
    // An appender that waits for the disk holds the lock, and cannot be interrupted.
    let is_stuck = drive.hangs() && log.tail.try_lock().is_none();
    if is_stuck || !drive.should_be_left() {
        return None;
    }
    Some(drive.offline_error())
}
