//! Pushing records: reserve the next bytes of the queue, copy the records and publish them. This
//! holds one lock briefly. Frequent pushes need no system call where blocks can be reserved.

use std::mem;
use std::sync::atomic::Ordering;
use std::time::Duration;

use spanlog_engine::base::bytes::put;
use spanlog_engine::base::crc::checksum;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::{Deadline, HEAD_BYTES, is_out_of_resources};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::log::LogState;

use crate::queue::frame::{FRAME_HEAD_BYTES, FrameHead, RecordBoundary, frame_bytes, frame_start};
use crate::queue::options::OnFull;
use crate::queue::record_queue::RecordQueue;
use crate::queue::tail::QueueTail;

/// How often a waiting push retries when nothing would notify it: while a disk is full, or while a
/// batch still uses a free file.
const RECHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Maximum memory that the tail keeps for gathering records.
const KEPT_BYTES: usize = 1 << 20;

/// Where the records of a push begin, and their end.
type Pushed = (Position, RecordBoundary);

/// Returns true if writing to an open segment failed because the disk is full. Dropping records
/// does not help then: it frees other segments.
fn is_failed_write(error: &Error) -> bool {
    error.raw_os_error().is_some() && error.offset().is_some()
}

impl RecordQueue {
    /// Pushes `bodies` atomically and returns the position of the end of the last one. `max_wait`
    /// shortens the timeout of [`OnFull::Block`].
    ///
    /// # Errors
    /// Same as [`Queue::push`](crate::Queue::push).
    pub fn push(&self, bodies: &[&[u8]], max_wait: Duration) -> Result<Position> {
        self.check_writable()?;
        let Some(first) = bodies.first() else { return Ok(self.appended.load()) };
        self.check_lengths(bodies)?;
        // Not in `try_push`: waiting for readers or dropping records does not help a flush.
        self.repeat_failed_flush()?;
        let first_checksum = checksum(first);
        let (start, pushed) = match self.try_push(bodies, first_checksum) {
            Err(error) if error.kind() == ErrorKind::Full => {
                let pushed = self.push_when_full(bodies, first_checksum, max_wait, error);
                if let Err(error) = &pushed {
                    self.signal_refusal(bodies, error);
                }
                pushed?
            }
            pushed => pushed?,
        };
        if self.readable.has_waiters() {
            let appended = self.appended.load();
            self.readable.notify(|reader| reader.check(appended));
        }
        // Also if the durability has become `each` since the records were written.
        if self.live.is_group() || self.live.is_each() {
            self.wait_flushed(pushed.position)?;
            self.check_durable(start..pushed.position)?;
        }
        if pushed.number >= self.flush_at.load(Ordering::Relaxed) {
            self.flush_notifier.notify();
        } else {
            self.flush_notifier.keep_active();
        }
        self.throttle(start..pushed.position);
        Ok(pushed.position)
    }

    #[cold]
    fn signal_refusal(&self, bodies: &[&[u8]], error: &Error) {
        if error.kind() == ErrorKind::Full {
            let end = self.end_after(self.appended.load(), bodies);
            self.directories.space().clear(end);
            // A reader may have freed the space since the push was refused.
            if end.get() <= self.limit.load(Ordering::Acquire) {
                self.prepare_notifier.notify();
            }
        }
    }

    fn check_lengths(&self, bodies: &[&[u8]]) -> Result<()> {
        let limit = self.live.record_limit();
        match bodies.iter().find(|body| body.len() as u64 > limit) {
            None => Ok(()),
            Some(long) => Err(Error::new(ErrorKind::TooLarge, "the record is too long")
                .with_advice("the options max_record and capacity limit it")
                .with_offset(long.len() as u64)
                .with_limit(limit)),
        }
    }

    fn try_push(&self, bodies: &[&[u8]], first_checksum: u32) -> Result<Pushed> {
        let mut tail = self.tail.lock();
        self.status.check_not(LogState::Poisoned)?;
        // Checked under the lock: `close` waits for it.
        self.check_open()?;
        let needs_flush = self.live.is_each() || self.live.is_group();
        if needs_flush && self.flushed.load() < tail.opened_at {
            // The segments of an earlier process need descriptors too: see `prepare_flush`.
            self.flush_before(tail.boundary(), Some(&mut tail))?;
        }
        let mut start = tail.end;
        let mut end = self.end_after(start, bodies);
        debug_assert!(end > start, "a push has at least one record");
        self.check_space(start, end)?;
        if let Err(error) = self.write_push(&mut tail, bodies, first_checksum, (end, needs_flush)) {
            self.fail_over(&mut tail, error, move |tail| {
                let end = self.end_after(tail.end, bodies);
                self.check_space(tail.end, end)?;
                self.write_push(tail, bodies, first_checksum, (end, needs_flush))
            })?;
            start = tail.end;
            end = self.end_after(start, bodies);
        }
        if self.live.drops_oldest() {
            self.save_first_records(&mut tail, bodies);
        }
        tail.number += bodies.len() as u64;
        tail.end = end;
        let boundary = tail.boundary();
        if self.live.is_each() {
            // Readers must see only durable records.
            self.flush_before(boundary, Some(&mut tail))?;
            if tail.number < boundary.number {
                // A bridge has left the records out.
                drop(tail);
                return self.try_push(bodies, first_checksum);
            }
        }
        self.appended.publish(tail.end);
        if let Some(first) = tail.open.front()
            && first.segment.end() <= end
        {
            tail.retire(self.live.is_group());
        }
        Ok((start, boundary))
    }

    /// Writes records that reach to `end`, without moving the tail.
    #[inline(always)]
    fn write_push(
        &self,
        tail: &mut QueueTail,
        bodies: &[&[u8]],
        first_checksum: u32,
        (end, needs_flush): (Position, bool),
    ) -> Result<()> {
        self.open_segments_to(tail, end)?;
        if needs_flush {
            self.prepare_flush(tail)?;
        }
        if tail.failed_end > tail.end {
            tail.erase_failed_push()?;
        }
        tail.is_fast = self.gauge.count_write(end - tail.end);
        if let Err(error) = self.write_records(tail, bodies, first_checksum) {
            tail.discard_failed_push(end);
            return Err(error);
        }
        Ok(())
    }

    /// Returns the end of the last body if the first one is written at `at`.
    #[inline]
    fn end_after(&self, at: Position, bodies: &[&[u8]]) -> Position {
        let segment_len = self.options.segment_size;
        let end = bodies.iter().fold(at.get(), |at, body| {
            frame_start(at, segment_len) + frame_bytes(body.len() as u64)
        });
        Position::new(end)
    }

    #[inline]
    fn check_space(&self, at: Position, end: Position) -> Result<()> {
        let max = (self.capacity() - 1) * self.options.segment_size;
        if end - at > max {
            let text = "the records of one push exceed the capacity of the queue";
            let error = Error::new(ErrorKind::TooLarge, text).with_offset(end - at);
            let error = error.with_advice("push fewer at once, or raise the option capacity");
            return Err(error.with_limit(max));
        }
        let limit = self.limit.load(Ordering::Acquire);
        if end.get() <= limit {
            return Ok(());
        }
        let text = "the queue is full: the slowest reader has not acknowledged enough records";
        Err(Error::new(ErrorKind::Full, text)
            .with_advice("raise the option capacity, set on_full, or remove an unused reader")
            .at(&self.root)
            .with_offset(end.get())
            .with_limit(limit))
    }

    /// Opens the segments up to `end`.
    #[inline]
    fn open_segments_to(&self, tail: &mut QueueTail, end: Position) -> Result<()> {
        if let Some(last) = tail.open.back()
            && end <= last.segment.end()
        {
            return Ok(());
        }
        let ring = &self.ring;
        let next = match tail.open.back() {
            Some(last) => ring.number_of(last.segment.end()),
            None => ring.number_of(tail.end),
        };
        for number in next..=ring.number_of(Position::new(end.get() - 1)) {
            let open = self.take_preallocated(number)?;
            tail.open.push_back(open);
        }
        Ok(())
    }

    /// Opens the file descriptors that the flush will need. If a push failed for lack of one after
    /// writing its records, a retry would store them twice.
    fn prepare_flush(&self, tail: &QueueTail) -> Result<()> {
        for open in &tail.open {
            open.segment.file()?;
        }
        if tail.open.iter().any(|open| !open.segment.is_name_durable()) {
            self.ring
                .sync_names(|id| tail.open.iter().any(|open| open.segment.directory() == id))?;
            for open in &tail.open {
                open.segment.set_name_durable();
            }
        }
        Ok(())
    }

    /// Saves the first record of each segment, so that dropping the oldest records does not have to
    /// search for it. `bodies` were written at the end of `tail`.
    fn save_first_records(&self, tail: &mut QueueTail, bodies: &[&[u8]]) {
        debug_assert!(self.live.drops_oldest(), "no other policy needs them");
        let mut last = tail.first_records.back().map(|first| self.ring.number_of(first.position));
        let mut at = tail.boundary();
        for body in bodies {
            let start = frame_start(at.position.get(), self.options.segment_size);
            at.position = Position::new(start);
            let segment = self.ring.number_of(at.position);
            if last.is_none_or(|last| last < segment) {
                last = Some(segment);
                tail.first_records.push_back(at);
            }
            at.position += frame_bytes(body.len() as u64);
            at.number += 1;
        }
        while tail.first_records.len() as u64 > self.capacity() + 1 {
            tail.first_records.pop_front();
        }
    }

    /// Writes the records at the end. The header of the first one is written last, so that none of
    /// them is valid if the process is killed before that.
    #[inline]
    fn write_records(
        &self,
        tail: &mut QueueTail,
        bodies: &[&[u8]],
        first_checksum: u32,
    ) -> Result<()> {
        debug_assert!(tail.failed_end <= tail.end, "the data of a failed push was erased");
        let start = tail.boundary();
        if tail.is_fast || bodies.len() == 1 {
            return self.put_frames(start, bodies, first_checksum, |at, part| tail.write(at, part));
        }
        // Otherwise each record would take two system calls.
        let first = Position::new(frame_start(start.position.get(), self.options.segment_size));
        let mut bytes = mem::take(&mut tail.gathered);
        bytes.resize((self.end_after(first, bodies) - first) as usize, 0);
        self.put_frames(start, bodies, first_checksum, |at, part| {
            put(&mut bytes, (at - first) as usize, part);
            Ok(())
        })?;
        tail.write(first + HEAD_BYTES as u64, &bytes[HEAD_BYTES..])?;
        tail.write(first, &bytes[..HEAD_BYTES])?;
        bytes.clear();
        bytes.shrink_to(KEPT_BYTES);
        tail.gathered = bytes;
        Ok(())
    }

    /// Passes the bodies and headers of the records after `start` to `write`, each with its
    /// position. The first header is passed last.
    #[inline]
    fn put_frames(
        &self,
        start: RecordBoundary,
        bodies: &[&[u8]],
        first_checksum: u32,
        mut write: impl FnMut(Position, &[u8]) -> Result<()>,
    ) -> Result<()> {
        let mut at = start.position.get();
        let mut first = None;
        for (index, body) in bodies.iter().enumerate() {
            at = frame_start(at, self.options.segment_size);
            let head = FrameHead {
                len: body.len() as u32,
                more: index + 1 < bodies.len(),
                position: at,
                number: start.number + index as u64,
            };
            write(Position::new(at + FRAME_HEAD_BYTES), body)?;
            if index == 0 {
                first = Some((at, head.encode(self.seed, first_checksum)));
            } else {
                write(Position::new(at), &head.encode(self.seed, checksum(body)))?;
            }
            at += head.frame_bytes();
        }
        if let Some((at, head)) = first {
            write(Position::new(at), &head)?;
        }
        Ok(())
    }

    /// Retries a push that failed with `error` for lack of space, according to [`OnFull`].
    #[cold]
    fn push_when_full(
        &self,
        bodies: &[&[u8]],
        first_checksum: u32,
        max_wait: Duration,
        mut error: Error,
    ) -> Result<Pushed> {
        while is_failed_write(&error) && !is_out_of_resources(&error) && self.remove_free_file()? {
            match self.try_push(bodies, first_checksum) {
                Err(again) if again.kind() == ErrorKind::Full => error = again,
                pushed => return pushed,
            }
        }
        let deadline = match self.live.on_full() {
            OnFull::Refuse => return Err(error),
            OnFull::Block(timeout) => Some(Deadline::after(timeout.min(max_wait))),
            OnFull::DropOldest => None,
        };
        loop {
            match deadline {
                Some(deadline) if deadline.remaining().is_zero() => return Err(error),
                Some(deadline) => self.wait_for_space(bodies, deadline.remaining())?,
                // Dropping records does not help if the process lacks a resource.
                None if is_out_of_resources(&error) => return Err(error),
                None if is_failed_write(&error) => return Err(error),
                None if self.live.drops_oldest() && self.drop_oldest()? => {}
                None => return Err(error),
            }
            match self.try_push(bodies, first_checksum) {
                Err(again) if again.kind() == ErrorKind::Full => error = again,
                pushed => return pushed,
            }
        }
    }

    /// Blocks until readers have acknowledged enough records. If the capacity is already
    /// sufficient, blocks only briefly: a disk is full, or a batch still uses a free file.
    fn wait_for_space(&self, bodies: &[&[u8]], left: Duration) -> Result<()> {
        let end = self.end_after(self.end_boundary().position, bodies).get();
        let waiter = self.space.register(end);
        // An acknowledgement holds this lock while it raises `limit`: either it finds this waiter,
        // or the new limit is seen below.
        drop(self.meta.lock());
        let has_capacity = self.limit.load(Ordering::Acquire) >= end;
        waiter.wait(if has_capacity { left.min(RECHECK_INTERVAL) } else { left });
        self.space.unregister(&waiter);
        self.check_open()
    }
}
