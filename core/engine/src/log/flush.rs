//! Flushing: advances `flushed` to `appended`.
//!
//! With several disks, the flush of a segment starts as soon as it is full, so that all disks write
//! at the same time. `flushed` still advances in order.

use std::ops::Range;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::base::offsets::Position;
use crate::directory::{CALL_LIMIT, Pending};
use crate::disk::{HEAD_BYTES, is_out_of_resources, timed};
use crate::error::{Error, Result};
use crate::log::evacuate::unreachable;
use crate::log::salvage::{as_precaution, rewrite};
use crate::log::{Log, Scan, WritePath};
use crate::record::PADDING_BYTES;
use crate::segment::{Segment, SegmentList};

/// A flush hangs if it writes fewer bytes per second, apart from [`CALL_LIMIT`].
const MIN_RATE: u64 = 1 << 20;

/// Bytes that wait to be written, each with their position.
type Staged = [(Position, Vec<u8>)];

impl Log {
    /// Returns the number of segments that have to wait for a flush to keep all disks busy: one for
    /// each disk, and the next one. It is 0 if the disks cannot work at the same time.
    pub(crate) fn segments_in_flight(&self) -> usize {
        let disks = self.directories.writing_disks();
        if disks > 1 && self.write_path() == WritePath::Mapped { disks + 1 } else { 0 }
    }

    /// Returns the first position that counts as backlog for the throttle.
    pub(crate) fn throttled_from(&self) -> Position {
        self.flushed() + self.segments_in_flight() as u64 * self.directories.segment_len()
    }

    /// Starts the flush of a segment that has just become full, if other disks can work meanwhile.
    pub(super) fn start_flush(&self, full: Arc<Segment>) {
        let range = self.flushed().max(full.base())..full.end();
        if self.segments_in_flight() == 0 || self.has_suspect_tail() || range.is_empty() {
            return;
        }
        let Some(drive) = self.directories.drive(full.directory()) else { return };
        let flushed = Arc::clone(&full);
        let pending = drive.spawn(move || flushed.sync_range(range));
        self.started.lock().push((full, pending));
    }

    /// Returns the flush that was started for `segment`, if there is one.
    fn take_started(&self, segment: &Arc<Segment>) -> Option<Pending<()>> {
        let mut started = self.started.lock();
        started.retain(|(full, _)| segment.base() <= full.base());
        let at = started.iter().position(|(full, _)| Arc::ptr_eq(full, segment))?;
        Some(started.remove(at).1)
    }

    /// Returns the end of the oldest segment that is not durable, if its flush was started.
    fn end_of_started(&self) -> Option<Position> {
        let flushed = self.flushed();
        let started = self.started.lock();
        started.iter().find(|(full, _)| full.covers(flushed)).map(|(full, _)| full.end())
    }

    /// Makes everything durable that was appended before the call, or before `limit`, or only the
    /// oldest segment if its flush was started. A segment whose flush fails is moved to another
    /// directory. For errors, see [`Log::flush_to`].
    pub(super) fn flush(&self, limit: Option<Position>) -> Result<()> {
        let _flushing = self.flushing.lock();
        // Checked with the lock held: a flush that failed in the meantime may have lost bytes.
        self.check()?;
        let started = self.end_of_started();
        let end = started.or(limit.filter(|&limit| self.flushed() < limit));
        if end.is_none() {
            self.gauge.count_flush();
        }
        if let Some(throttle) = &self.throttle {
            let bytes = end.unwrap_or(self.appended()).since(self.flushed());
            // The wait for a flush that began earlier says nothing about the speed of its disk.
            throttle.begin_flush(if started.is_some() { 0 } else { bytes });
        }
        let (outcome, time) = timed(|| self.flush_locked(end));
        if let Some(throttle) = &self.throttle {
            throttle.end_flush(self.appended().since(self.throttled_from()));
        }
        self.counters.add_flush(time);
        if let Err(error) = &outcome
            && !is_out_of_resources(error)
        {
            self.poison.set(&format!("a flush failed: {error}"));
        }
        outcome
    }

    /// Flushes the log, or only up to `limit`. Requires: the flush lock is held.
    fn flush_locked(&self, limit: Option<Position>) -> Result<()> {
        debug_assert!(self.flushing.try_lock().is_none(), "the flush lock is held");
        let (end, mut staged) = limit.map_or_else(|| self.take_staged(), |end| (end, Vec::new()));
        debug_assert!(
            staged.iter().all(|(at, bytes)| *at + bytes.len() as u64 <= end),
            "staged bytes are before the end of the log"
        );
        assert!(
            staged.is_empty() || self.write_path() == WritePath::Staged,
            "only staged writes wait for a flush"
        );
        self.offer(&staged, end);
        if let Err(error) = self.flush_segments(end, &staged) {
            self.restage(staged);
            return Err(error);
        }
        self.suspect_tail.store(false, Ordering::Relaxed);
        self.flushed.publish(end);
        self.note_flushed();
        if limit.is_none() {
            self.recycle_buffers(&mut staged);
        }
        Ok(())
    }

    fn flush_segments(&self, end: Position, staged: &Staged) -> Result<()> {
        for segment in self.unflushed_segments(end) {
            match self.flush_or_move(&segment, end, staged) {
                Ok(()) if segment.end() <= end => segment.close_file(),
                Ok(()) => {}
                Err(error) => self.fail_over(&segment, end, staged, error)?,
            }
            // Moving a segment may have failed halfway.
            self.check()?;
        }
        Ok(())
    }

    /// Makes `segment` durable up to `end`. Moves it if its disk hangs or its file has vanished.
    fn flush_or_move(&self, segment: &Arc<Segment>, end: Position, staged: &Staged) -> Result<()> {
        let range = self.flushed().max(segment.base())..end.min(segment.end());
        debug_assert!(!range.is_empty(), "the segment has bytes that are not durable");
        let is_suspect = self.has_suspect_tail();
        let flush = || flush_segment(segment, range.clone(), staged, is_suspect);
        let id = segment.directory();
        let Some(drive) = self.directories.drive(id).filter(|_| self.directories.has_several())
        else {
            return flush();
        };
        let may_give_up = || self.directories.has_other_than(id);
        let limit = CALL_LIMIT + Duration::from_secs((range.end - range.start) / MIN_RATE);
        let leave =
            || self.try_move(segment, end, staged, drive.offline_error()) || segment.is_moved();
        let vanished = match self.take_started(segment) {
            Some(pending) => {
                let Some(outcome) = wait_or_leave(&pending, limit, may_give_up, leave) else {
                    return Ok(());
                };
                outcome?;
                let checked = Arc::clone(segment);
                drive.call(move || Ok(unreachable(&checked))).unwrap_or_default()
            }
            None if !drive.is_separate() => flush().map(|()| unreachable(segment))?,
            None if drive.hangs() && may_give_up() && leave() => None,
            None => {
                let pending = drive.spawn(flush_job(segment, &range, staged, is_suspect));
                wait_or_leave(&pending, limit, may_give_up, leave).unwrap_or(Ok(None))?
            }
        };
        if let Some(cause) = vanished {
            self.try_move(segment, end, staged, cause);
        }
        Ok(())
    }

    /// Writes the unflushed records after `from` again, so that any later flush saves them. If that
    /// fails, they become the [`Log::suspect_tail`]. Requires: nothing was appended yet.
    pub(crate) fn rewrite_unflushed(&self, from: Position) {
        let from = from.max(self.flushed());
        let end = self.appended();
        for segment in self.unflushed_segments(end) {
            let range = from.max(segment.base())..end.min(segment.end());
            if !range.is_empty()
                && let Err(error) = as_precaution(rewrite_records(&segment, &range))
            {
                // The flush moves the segment if its disk fails.
                log::debug!("cannot write the end of the log again: {error}");
                self.suspect_tail.store(true, Ordering::Relaxed);
                return;
            }
        }
    }

    /// Returns the end of the log, and the bytes below it that are not written to a file yet.
    fn take_staged(&self) -> (Position, Vec<(Position, Vec<u8>)>) {
        let mut tail = self.tail.lock();
        tail.is_size_checked = false;
        (self.appended(), std::mem::take(&mut tail.staged))
    }

    /// Puts back bytes that are not durable, before those that were appended since.
    fn restage(&self, mut staged: Vec<(Position, Vec<u8>)>) {
        let mut tail = self.tail.lock();
        staged.append(&mut tail.staged);
        tail.staged = staged;
        tail.is_size_checked = false;
    }

    fn recycle_buffers(&self, staged: &mut Vec<(Position, Vec<u8>)>) {
        let mut tail = self.tail.lock();
        for (_, mut buffer) in staged.drain(..) {
            buffer.clear();
            tail.spare.push(buffer);
        }
        if tail.staged.is_empty() {
            std::mem::swap(&mut tail.staged, staged);
        }
    }

    /// Returns the segments that have bytes between `flushed` and `target`.
    pub(super) fn unflushed_segments(&self, target: Position) -> Vec<Arc<Segment>> {
        let flushed = self.flushed();
        let snapshot = self.snapshot();
        let is_unflushed = |segment: &&Arc<Segment>| {
            flushed < segment.end() && segment.base() < target && flushed < target
        };
        snapshot.segments().iter().filter(is_unflushed).cloned().collect()
    }

    /// Flushes for a writer that is ahead of the disks and has appended up to `end`. Leaves the
    /// later segments in flight.
    pub(crate) fn flush_excess(&self, end: Position) -> Result<()> {
        self.flush_to(self.end_of_started().unwrap_or(end))
    }

    /// Returns once everything below `position` is durable. One of the waiting threads runs the
    /// flush for all of them.
    ///
    /// # Errors
    /// The error of the flush if no other directory can take the segment. The log is poisoned then,
    /// because a failed flush must not be repeated on the same file. A lack of process resources,
    /// such as file descriptors, does not poison the log: the call may be repeated.
    pub fn flush_to(&self, position: Position) -> Result<()> {
        self.wait_flushed(position, None)
    }

    /// Like [`Log::flush_to`], but flushes nothing after `position`. Requires: a record ends there,
    /// and records are not staged.
    pub(crate) fn flush_only_to(&self, position: Position) -> Result<()> {
        debug_assert_eq!(self.write_path(), WritePath::Mapped, "staged bytes are flushed together");
        self.wait_flushed(position, Some(position))
    }

    fn wait_flushed(&self, position: Position, limit: Option<Position>) -> Result<()> {
        let flush = || {
            // The records were truncated since, which had flushed them first.
            if self.appended() < position { Err(None) } else { self.flush(limit).map_err(Some) }
        };
        let Err(Some(error)) = self.flushed.wait_or_run(position, flush) else { return Ok(()) };
        self.save_poison();
        Err(error)
    }
}

/// Returns the outcome of a flush, or `None` if its disk hangs and `leave` has moved the segment.
fn wait_or_leave<T>(
    flush: &Pending<T>,
    limit: Duration,
    may_give_up: impl Fn() -> bool,
    leave: impl Fn() -> bool,
) -> Option<Result<T>> {
    let outcome = flush.wait(limit, may_give_up);
    if outcome.is_some() || leave() {
        return outcome;
    }
    // If the segment cannot be moved, there is nothing to do but to wait for its disk.
    flush.wait(limit, || false)
}

/// Writes the staged bytes of `segment`, and flushes `range`. `is_suspect` is true if the range
/// has to be written again first.
fn flush_segment(
    segment: &Arc<Segment>,
    range: Range<Position>,
    staged: &Staged,
    is_suspect: bool,
) -> Result<()> {
    if is_suspect {
        rewrite_records(segment, &range)?;
    }
    for (at, bytes) in staged.iter().filter(|(at, _)| segment.covers(*at)) {
        let file = segment.file()?;
        file.check_size_limit()?;
        file.write_head_last(*at - segment.base(), bytes, HEAD_BYTES)?;
    }
    segment.sync_range(range)
}

/// Returns [`flush_segment`] as work for another thread. Its result is the reason why the file can
/// no longer be found, if there is one.
fn flush_job(
    segment: &Arc<Segment>,
    range: &Range<Position>,
    staged: &Staged,
    is_suspect: bool,
) -> impl FnOnce() -> Result<Option<Error>> + use<> {
    let staged: Vec<_> = staged.iter().filter(|(at, _)| segment.covers(*at)).cloned().collect();
    let segment = Arc::clone(segment);
    let range = range.clone();
    move || {
        flush_segment(&segment, range, &staged, is_suspect)?;
        Ok(unreachable(&segment))
    }
}

/// Writes the records in `range` again, unless the segment is read-only.
fn rewrite_records(segment: &Arc<Segment>, range: &Range<Position>) -> Result<()> {
    if !segment.is_writable() {
        return Ok(());
    }
    rewrite(slice::from_ref(segment), range.start..written_end(segment, range)?)
}

/// Returns the end of `range`, or of the head of a padding in it. The rest of a padding may be a
/// hole for which the disk has no space.
fn written_end(segment: &Arc<Segment>, range: &Range<Position>) -> Result<Position> {
    if range.end < segment.end() {
        return Ok(range.end);
    }
    let mut scan = Scan::new(SegmentList::new(vec![Arc::clone(segment)]), range.start);
    let mut end = range.start + PADDING_BYTES;
    scan.run(&mut |view| {
        end += u64::from(view.size());
        Ok(())
    })?;
    Ok(if scan.position() == range.end { end.min(range.end) } else { range.end })
}
