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
use crate::base::sync::MutexGuard;
use crate::directory::{Pending, call_limit};
use crate::disk::{HEAD_BYTES, is_out_of_resources, timed};
use crate::error::{Error, Result};
use crate::files::segment::{Segment, SegmentList, is_mirror};
use crate::log::commit_log::Stranded;
use crate::log::failover::{Extent, MoveReason, fail_over};
use crate::log::mirrors::{finish_mirrors, start_mirrors};
use crate::log::salvage::{as_precaution, rewrite};
use crate::log::tail::Staged;
use crate::log::{LeftBehind, Log, LogState, Scan, WritePath};
use crate::record::PADDING_BYTES;

/// Full segments that may be waiting for a flush. Each keeps a file descriptor until it is flushed.
const MAX_UNFLUSHED_SEGMENTS: usize = 16;

/// The holder of the flush lock. It alone flushes the log, and moves segments that are not durable.
#[derive(Debug)]
pub(super) struct Flusher<'a> {
    pub(super) log: &'a Log,
    pub(super) stranded: MutexGuard<'a, Option<Stranded>>,
}

impl Log {
    /// Returns once everything below `position` is durable. One of the waiting threads runs the
    /// flush for all of them. For records that die with their disk, see [`LeftBehind`].
    ///
    /// # Errors
    /// The error of the flush if no other directory can take the segment. The log is poisoned then,
    /// because a failed flush must not be repeated on the same file. A lack of process resources,
    /// such as file descriptors, does not poison the log: the call may be repeated.
    pub fn flush_to(&self, position: Position) -> Result<()> {
        wait_flushed(self, position, None)
    }

    /// Like [`Log::flush_to`], followed by [`LeftBehind::check_durable`].
    pub fn flush_range(&self, range: Range<Position>) -> Result<()> {
        self.flush_to(range.end)?;
        self.left_behind.check_durable(range)
    }

    /// Returns the records that no flush can make durable.
    #[must_use]
    pub fn left_behind(&self) -> &LeftBehind {
        &self.left_behind
    }

    /// Like [`Log::flush_to`], but flushes nothing after `position`. Requires: a record ends there,
    /// and records are not staged.
    pub(crate) fn flush_only_to(&self, position: Position) -> Result<()> {
        debug_assert_eq!(self.write_path(), WritePath::Mapped, "staged bytes are flushed together");
        wait_flushed(self, position, Some(position))
    }

    /// Flushes for a writer that is ahead of the disks and has appended up to `end`. Leaves the
    /// later segments in flight.
    pub(crate) fn flush_excess(&self, end: Position) -> Result<()> {
        self.flush_to(end_of_started(self).unwrap_or(end))
    }

    /// Takes the flush lock.
    pub(super) fn flusher(&self) -> Flusher<'_> {
        Flusher { log: self, stranded: self.flushing.lock() }
    }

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

    /// Returns the segments that have bytes between `flushed` and `target`.
    pub(super) fn unflushed_segments(&self, target: Position) -> Vec<Arc<Segment>> {
        let flushed = self.flushed();
        self.snapshot().overlapping(flushed..target).to_vec()
    }

    /// Writes the unflushed records after `from` again, so that any later flush saves them. If that
    /// fails, the next flush does it. Requires: nothing was appended yet.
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
}

impl Flusher<'_> {
    /// Makes everything durable that was appended before the call, or before `limit`, or only the
    /// oldest segment if its flush was started. A segment whose flush fails is moved to another
    /// directory. If it leaves a prefix, it has to end first, and the call must be repeated. For
    /// errors, see [`Log::flush_to`].
    pub(super) fn flush(&mut self, limit: Option<Position>) -> Result<()> {
        let log = self.log;
        // Checked with the lock held: a flush that failed in the meantime may have lost bytes.
        log.status.check_not(LogState::Poisoned)?;
        let started = end_of_started(log);
        let limit = limit.filter(|&limit| log.flushed() < limit && !awaits_padding(log, limit));
        let end = started.or(limit);
        if end.is_none() {
            log.gauge.count_flush();
        }
        if let Some(throttle) = &log.throttle {
            let bytes = end.unwrap_or(log.appended()).since(log.flushed());
            // The wait for a flush that began earlier says nothing about the speed of its disk.
            throttle.begin_flush(if started.is_some() { 0 } else { bytes });
        }
        let (outcome, time) = timed(|| match end {
            Some(end) => self.flush_extent(Extent { end, staged: &[] }),
            None => self.flush_all(),
        });
        if let Some(throttle) = &log.throttle {
            throttle.end_flush(log.appended().since(log.throttled_from()));
        }
        log.counters.add_flush(time);
        if let Err(error) = &outcome
            && !is_out_of_resources(error)
            && !log.ceilings.have_caused(error)
        {
            log.status.poison(&format!("a flush failed: {error}"));
        }
        outcome
    }

    /// Flushes the whole log, with the bytes that are not written to a file yet.
    fn flush_all(&mut self) -> Result<()> {
        let log = self.log;
        let mut tail = log.tail.lock();
        let end = log.appended();
        let staged = tail.take_staged();
        drop(tail);
        assert!(
            staged.is_empty() || log.write_path() == WritePath::Staged,
            "only staged writes wait for a flush"
        );
        log.acks.offer(&staged, end);
        let outcome = self.flush_extent(Extent { end, staged: &staged });
        let mut tail = log.tail.lock();
        if outcome.is_err() || log.flushed() < end {
            tail.restage(staged);
            return outcome;
        }
        tail.recycle(staged);
        tail.forget_unflushed(end);
        Ok(())
    }

    fn flush_extent(&mut self, extent: Extent<'_>) -> Result<()> {
        let log = self.log;
        start_mirrors(log, extent.end, extent.staged)?;
        for segment in log.unflushed_segments(extent.end) {
            match self.flush_or_move(&segment, extent) {
                Ok(()) if segment.end() <= extent.end => segment.close_file(),
                Ok(()) => {}
                Err(error) => fail_over(log, &segment, extent, MoveReason::Failed(error))?,
            }
            // Moving a segment may have failed halfway.
            log.status.check_not(LogState::Poisoned)?;
        }
        log.suspect_tail.store(false, Ordering::Relaxed);
        while !awaits_padding(log, extent.end) {
            let Some(unreadable) = finish_mirrors(log, extent.end, extent.staged)? else {
                log.ceilings.flush()?;
                log.flushed.publish(extent.end);
                log.acks.note_flushed();
                break;
            };
            fail_over(log, &unreadable.segment, extent, MoveReason::Failed(unreadable.cause))?;
        }
        Ok(())
    }

    /// Makes the part of `extent` in `segment` durable. Moves the segment if its disk hangs or its
    /// file has vanished.
    fn flush_or_move(&mut self, segment: &Arc<Segment>, extent: Extent<'_>) -> Result<()> {
        let log = self.log;
        let range = log.flushed().max(segment.base())..extent.end.min(segment.end());
        debug_assert!(!range.is_empty(), "the segment has bytes that are not durable");
        if is_mirror(segment) {
            // It was flushed before it got its name.
            return Ok(());
        }
        let is_suspect = log.has_suspect_tail();
        let drive = match log.directories.drives().drive(segment.directory()) {
            Some(drive) if log.directories.drives().has_several() => drive,
            _ => return flush_segment(segment, range, extent.staged, is_suspect),
        };
        let limit = call_limit(range.end - range.start);
        let vanished = if let Some(pending) = take_started(log, segment) {
            if self.wait_or_leave(&pending, limit, segment, extent)?.is_none() {
                return Ok(());
            }
            let checked = Arc::clone(segment);
            drive.call(move || Ok(checked.why_unreachable())).unwrap_or_default()
        } else if !drive.is_separate() {
            flush_segment(segment, range, extent.staged, is_suspect)?;
            segment.why_unreachable()
        } else if drive.hangs() && self.leave(segment, extent, drive.offline_error()) {
            None
        } else {
            let pending = drive.spawn(flush_job(segment, &range, extent.staged, is_suspect));
            self.wait_or_leave(&pending, limit, segment, extent)?.flatten()
        };
        if let Some(cause) = vanished {
            self.try_move(segment, extent, MoveReason::Failed(cause));
        } else {
            self.stranded.take_if(|attempt| attempt.has_failed);
        }
        Ok(())
    }

    /// Returns the result of the flush of `segment`, or `None` if its disk hangs and it has moved.
    fn wait_or_leave<T>(
        &mut self,
        flush: &Pending<T>,
        limit: Duration,
        segment: &Arc<Segment>,
        extent: Extent<'_>,
    ) -> Result<Option<T>> {
        let directories = &self.log.directories;
        if let Some(outcome) =
            flush.wait(limit, || directories.drives().has_other_than(segment.directory()))
        {
            return outcome.map(Some);
        }
        if self.leave(segment, extent, flush.offline_error()) {
            return Ok(None);
        }
        // If the segment cannot be moved, there is nothing to do but to wait for its disk.
        flush.wait(limit, || false).transpose()
    }

    /// Moves a segment whose disk hangs. Returns true if the log no longer uses its file.
    fn leave(&mut self, segment: &Arc<Segment>, extent: Extent<'_>, cause: Error) -> bool {
        self.try_move(segment, extent, MoveReason::Failed(cause)) || segment.is_moved()
    }

    /// Moves a segment whose file still works, if another directory can take it. Returns true if
    /// one did. See [`fail_over`].
    pub(super) fn try_move(
        &mut self,
        segment: &Arc<Segment>,
        extent: Extent<'_>,
        reason: MoveReason,
    ) -> bool {
        let directories = &self.log.directories;
        let attempt = Stranded {
            base: segment.base(),
            writing_disks: directories.writing_disks(),
            has_failed: matches!(reason, MoveReason::Failed(_)),
        };
        if *self.stranded == Some(attempt)
            || !directories.drives().has_other_than(segment.directory())
        {
            return false;
        }
        let Err(error) = self.move_working(segment, extent, reason) else { return true };
        if !segment.is_moved() && !is_out_of_resources(&error) {
            *self.stranded = Some(attempt);
        }
        false
    }

    /// Like [`fail_over`], for a segment whose file still works. An error poisons the log only if
    /// the copy has replaced that file.
    pub(super) fn move_working(
        &self,
        segment: &Arc<Segment>,
        extent: Extent<'_>,
        reason: MoveReason,
    ) -> Result<()> {
        let log = self.log;
        let Err(error) = fail_over(log, segment, extent, reason) else { return Ok(()) };
        if segment.is_moved() {
            log.status.poison(&format!("a flush failed: {error}"));
        } else if log.saved.has_forgotten_failed.load(Ordering::Acquire) {
            // With the mark, an opening would wait for any missing disk, which might have a copy.
            if let Err(error) = log.save_watermarks(false) {
                log::warn!("cannot record yet that the segment stays in its file: {error}");
            }
        }
        Err(error)
    }

    /// Moves the last segment to another directory if it cannot be opened for writing or if its
    /// file name cannot be made durable. No flush has to fail first: all of the segment may be
    /// durable.
    ///
    /// # Errors
    /// The original error, if no other directory can take the segment.
    pub(super) fn ensure_last_writable(&mut self) -> Result<()> {
        let log = self.log;
        log.status.check_not(LogState::Poisoned)?;
        let snapshot = log.snapshot();
        let Some(last) = snapshot.last() else { return Ok(()) };
        let Err(cause) = open_for_writing(last) else { return Ok(()) };
        fail_over(log, last, Extent::durable(log, last), MoveReason::Failed(cause))
    }
}

/// Returns true if no flush may stop at `end`, because the prefix of its segment can still grow.
fn awaits_padding(log: &Log, end: Position) -> bool {
    log.segments.read().prefix_before(end).is_some_and(|prefix| prefix.can_grow)
}

fn wait_flushed(log: &Log, position: Position, limit: Option<Position>) -> Result<()> {
    let outcome = log.flushed.wait_or_run(position, || {
        if log.appended() < position {
            // The records were truncated since, which had flushed them first.
            return Err(None);
        }
        if awaits_padding(log, log.appended()) {
            // After an error, the segment no longer waits for that.
            drop(log.end_if_incomplete());
        }
        log.flusher().flush(limit).map_err(Some)
    });
    let Err(Some(error)) = outcome else { return Ok(()) };
    log.save_poison();
    Err(error)
}

/// Flushes the log if more than `MAX_UNFLUSHED_SEGMENTS` segments wait for it.
pub(super) fn limit_unflushed(log: &Log) {
    let flushed = log.flushed();
    let snapshot = log.snapshot();
    let in_flight = log.segments_in_flight();
    let mut unflushed =
        snapshot.segments().iter().rev().take_while(|segment| flushed < segment.end());
    let Some(excess) = unflushed.nth(MAX_UNFLUSHED_SEGMENTS.max(in_flight + 2)) else { return };
    // With several disks, the later segments are already being flushed.
    let target = if in_flight > 0 { excess.end() } else { log.appended() };
    if let Err(error) = log.flush_to(target) {
        // The append itself has succeeded. The next one reports the error.
        log::warn!("cannot flush the segments that wait for it: {error}");
    }
}

/// Starts the flush of a segment that has just become full, if other disks can work meanwhile.
pub(super) fn start_flush(log: &Log, full: Arc<Segment>) {
    let range = log.flushed().max(full.base())..full.end();
    if log.segments_in_flight() == 0 || log.has_suspect_tail() || range.is_empty() {
        return;
    }
    let Some(drive) = log.directories.drives().drive(full.directory()) else { return };
    let flushed = Arc::clone(&full);
    let pending = drive.spawn(move || flushed.sync_range(range));
    log.started.lock().push((full, pending));
}

/// Returns the flush that was started for `segment`, if there is one.
fn take_started(log: &Log, segment: &Arc<Segment>) -> Option<Pending<()>> {
    let mut started = log.started.lock();
    started.retain(|(full, _)| segment.base() <= full.base());
    let at = started.iter().position(|(full, _)| Arc::ptr_eq(full, segment))?;
    Some(started.remove(at).1)
}

/// Returns the end of the oldest segment that is not durable, if its flush was started.
fn end_of_started(log: &Log) -> Option<Position> {
    let flushed = log.flushed();
    let started = log.started.lock();
    started.iter().find(|(full, _)| full.covers(flushed)).map(|(full, _)| full.end())
}

/// Makes the name of a segment durable, and opens and maps its file.
fn open_for_writing(segment: &Arc<Segment>) -> Result<()> {
    segment.sync_name()?;
    segment.file()?;
    segment.map_for_writing()?;
    Ok(())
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
pub(super) fn flush_job(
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
        Ok(segment.why_unreachable())
    }
}

/// Makes the failed files durable that stand in for a copy which is missing or lost. Only that copy
/// was flushed, so they may have their records in the page cache alone.
pub(super) fn flush_failed_files(log: &Log) {
    let registry = log.directories.registry();
    for segment in log.snapshot().segments() {
        let base = segment.base();
        let range = base..segment.end().min(log.flushed());
        if range.is_empty() || !log.saved.has_failed(segment.directory(), base) {
            continue;
        }
        let is_lost = registry.lost.iter().any(|lost| lost.contains(&base.get()));
        if (is_lost || !registry.missing_with(base).is_empty())
            && let Some(drive) = log.directories.drives().drive(segment.directory())
        {
            // Also in a directory with the role read-only, because no byte of the file changes.
            let written = if segment.is_writable() || is_mirror(segment) {
                Arc::clone(segment)
            } else {
                Arc::new(segment.with_write_access())
            };
            let flush = flush_job(&written, &range, &[], true);
            if let Err(error) = drive.call_within(call_limit(range.end - base), flush) {
                log::warn!("cannot flush a file that replaces its missing copy: {error}");
            }
        }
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
