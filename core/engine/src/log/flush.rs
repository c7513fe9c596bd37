//! Flushing: advances `flushed` to `appended`.

use std::ops::Range;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::disk::{HEAD_BYTES, is_out_of_resources, timed};
use crate::error::Result;
use crate::log::salvage::rewrite;
use crate::log::{Log, Scan, WritePath};
use crate::record::PADDING_BYTES;
use crate::segment::{Segment, SegmentList};

impl Log {
    /// Makes everything durable that was appended before the call. A segment whose flush fails is
    /// moved to another directory. For errors, see [`Log::flush_to`].
    pub(super) fn flush(&self) -> Result<()> {
        let _flushing = self.flushing.lock();
        // Checked with the lock held: a flush that failed in the meantime may have lost bytes.
        self.check()?;
        self.gauge.count_flush();
        if let Some(throttle) = &self.throttle {
            throttle.begin_flush(self.backlog());
        }
        let (outcome, time) = timed(|| self.flush_locked());
        if let Some(throttle) = &self.throttle {
            throttle.end_flush(self.backlog());
        }
        self.counters.add_flush(time);
        if let Err(error) = &outcome
            && !is_out_of_resources(error)
        {
            self.poison.set(&format!("a flush failed: {error}"));
        }
        outcome
    }

    /// Flushes the log. Requires: the flush lock is held.
    fn flush_locked(&self) -> Result<()> {
        debug_assert!(self.flushing.try_lock().is_none(), "the flush lock is held");
        let (end, mut staged) = self.take_staged();
        debug_assert!(
            staged.iter().all(|(at, bytes)| *at + bytes.len() as u64 <= end),
            "staged bytes are before the end of the log"
        );
        assert!(
            staged.is_empty() || self.write_path() == WritePath::Staged,
            "only staged writes wait for a flush"
        );
        if let Err(error) = self.flush_segments(end, &staged) {
            self.restage(staged);
            return Err(error);
        }
        self.suspect_tail.store(false, Ordering::Relaxed);
        self.flushed.publish(end);
        self.recycle_buffers(&mut staged);
        Ok(())
    }

    fn flush_segments(&self, end: Position, staged: &[(Position, Vec<u8>)]) -> Result<()> {
        for segment in self.unflushed_segments(end) {
            match self.flush_segment(&segment, end, staged) {
                Ok(()) if segment.end() <= end => segment.close_file(),
                Ok(()) => {}
                Err(error) => self.fail_over(&segment, end, staged, error)?,
            }
        }
        Ok(())
    }

    /// Writes the staged bytes of `segment` and flushes it.
    fn flush_segment(
        &self,
        segment: &Arc<Segment>,
        end: Position,
        staged: &[(Position, Vec<u8>)],
    ) -> Result<()> {
        let range = self.flushed().max(segment.base())..end.min(segment.end());
        debug_assert!(!range.is_empty(), "the segment has bytes that are not durable");
        if self.has_suspect_tail() && segment.is_writable() {
            rewrite(slice::from_ref(segment), range.start..written_end(segment, &range)?)?;
        }
        for (at, bytes) in staged.iter().filter(|(at, _)| segment.covers(*at)) {
            let file = segment.file()?;
            file.check_size_limit()?;
            file.write_head_last(*at - segment.base(), bytes, HEAD_BYTES)?;
        }
        segment.sync_range(range)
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

    /// Returns once everything below `position` is durable. One of the waiting threads runs the
    /// flush for all of them.
    ///
    /// # Errors
    /// The error of the flush if no other directory can take the segment. The log is poisoned then,
    /// because a failed flush must not be repeated on the same file. A lack of process resources,
    /// such as file descriptors, does not poison the log: the call may be repeated.
    pub fn flush_to(&self, position: Position) -> Result<()> {
        let flushed = self.flushed.wait_or_run(position, || self.flush());
        flushed.inspect_err(|_| self.save_poison())
    }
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
