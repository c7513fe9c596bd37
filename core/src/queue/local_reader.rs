//! A reader in the process that has the queue open.

use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::sync::MutexGuard;
use spanlog_engine::base::waiting::Waiter;
use spanlog_engine::base::watermark::Published;
use spanlog_engine::disk::refresh_guard;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::queue::batch::QueueBatch;
use crate::queue::frame::{FrameHead, RecordBoundary};
use crate::queue::read::{DamageEnd, is_skippable};
use crate::queue::read_buffer::ReadBuffer;
use crate::queue::reader::{Reader, removed};
use crate::queue::record_queue::RecordQueue;
use crate::queue::report::ReaderStat;

/// A handle of a reader. [`QueueReader`](crate::QueueReader) documents the methods.
#[derive(Clone, Debug)]
pub struct LocalReader {
    queue: Arc<RecordQueue>,
    reader: Arc<Waiter<Reader>>,
}

impl LocalReader {
    pub(super) fn new(queue: &Arc<RecordQueue>, reader: Arc<Waiter<Reader>>) -> Self {
        Self { queue: Arc::clone(queue), reader }
    }

    pub fn name(&self) -> &str {
        &self.reader.condition().name
    }

    pub fn ack_up_to(&self, end: Position) -> Result<()> {
        let mut frames = self.open()?;
        let boundary = match self.known_boundary(end)? {
            Some(known) => known,
            None => match self.read_boundary(&mut frames, end) {
                // The records may have been dropped in the meantime.
                Err(error) => self.known_boundary(end)?.ok_or(error)?,
                Ok(found) => found,
            },
        };
        self.queue.ack_up_to(&self.reader, boundary)
    }

    /// Returns the boundary at `end` if it is known without reading the segments. Returns the last
    /// acknowledge if all records before `end` were acknowledged or dropped.
    fn known_boundary(&self, end: Position) -> Result<Option<RecordBoundary>> {
        let mut meta = self.queue.meta.lock();
        let start = meta.start;
        let progress = meta.progress(&self.reader)?;
        let acknowledged = progress.acknowledged;
        let next = progress.next;
        let partly_skipped = progress.partly_skipped.filter(|(_, until)| *until == end);
        let known = progress.skipped.iter().chain([&next, &acknowledged, &start]);
        if let Some(found) = known.copied().find(|boundary| boundary.position == end) {
            return Ok(Some(found));
        }
        if end < acknowledged.max(start).position {
            return Ok(Some(acknowledged));
        }
        if let Some((before, _)) = partly_skipped {
            return Ok(Some(before));
        }
        // No record follows there that could tell the number. A record that was popped within an
        // open bridge is left out if the returning disk has torn ones before it.
        let bridge = meta.bridges.at(end).filter(|one| !one.is_open() || one.from.position == end);
        Ok(bridge.filter(|_| end < next.position).map(|bridge| bridge.from))
    }

    /// Reads the boundary at `end`, which must be the end of a popped record.
    fn read_boundary(&self, frames: &mut ReadBuffer, end: Position) -> Result<RecordBoundary> {
        let next = self.next_kept()?;
        let head = if end < next.position {
            self.queue.read_frame(frames, end, self.queue.appended.published())?
        } else {
            None
        };
        let number = head.map(|head| head.number).filter(|&number| number < next.number);
        number
            .map(|number| RecordBoundary { position: end, number })
            .ok_or_else(|| not_popped(end, next.position))
    }

    pub fn rewind(&self) -> Result<()> {
        let mut frames = self.open()?;
        let mut meta = self.queue.meta.lock();
        let progress = meta.progress(&self.reader)?;
        progress.next = progress.acknowledged.max(progress.reported);
        frames.release_unless_covering(progress.next.position);
        Ok(())
    }

    pub fn stat(&self) -> Result<ReaderStat> {
        self.queue.check_open()?;
        let (meta, end) = self.queue.lock_with_end();
        let positions = meta.readers.iter().find(|one| Arc::ptr_eq(&one.reader, &self.reader));
        Ok(ReaderStat::new(positions.ok_or_else(removed)?, &meta, end))
    }

    pub fn skip_damaged(&self) -> Result<Option<Range<Position>>> {
        let queue = &self.queue;
        let mut frames = self.open()?;
        let mut meta = queue.meta.lock();
        let next = meta.progress(&self.reader)?.next;
        let mut before = meta.bridges.pass(next);
        if before.position < meta.start.position {
            return Ok(None);
        }
        drop(meta);
        let (from, error) = match queue.read_next(&mut frames, &mut before) {
            Err(error) if is_skippable(&error) => self.obstacle(&mut frames, before, error)?,
            // A pop refuses it, so the reader has to take its number over.
            Ok(Some(head)) if head.number != before.number => {
                (before.position, queue.explain(&mut frames, before.position, None))
            }
            read => return read.map(|_| None),
        };
        // The caller may only mean corrupt records: another thread may have skipped those, or the
        // disk may have failed since.
        let is_reported = queue.meta.lock().progress(&self.reader)?.offline_at == Some(before);
        if error.kind() == ErrorKind::Offline && !is_reported {
            return Ok(None);
        }
        let end = queue.end_of_damage(&mut frames, from, &error)?;
        let mut meta = queue.meta.lock();
        let progress = meta.progress(&self.reader)?;
        progress.offline_at = None;
        progress.partly_skipped.take_if(|(_, until)| from < *until);
        let next = match end {
            DamageEnd::Record(next) => next,
            DamageEnd::Offline(until) => {
                progress.partly_skipped = Some((before, until));
                return Ok(Some(from..until));
            }
        };
        let acknowledged = progress.acknowledged;
        progress.skipped.retain(|boundary| *boundary > acknowledged && *boundary != before);
        progress.skipped.push(before);
        progress.next = next;
        frames.release_unless_covering(next.position);
        Ok(Some(from..next.position))
    }

    /// Returns where and why the reader cannot continue, after a read at `at` has failed with
    /// `error`. Corrupt bytes that it has skipped do not count while offline ones follow them.
    #[cold]
    fn obstacle(
        &self,
        frames: &mut ReadBuffer,
        at: RecordBoundary,
        error: Error,
    ) -> Result<(Position, Error)> {
        let skipped = self.queue.meta.lock().progress(&self.reader)?.partly_skipped;
        if let Some((_, position)) = skipped.filter(|(start, _)| *start == at)
            && let Err(later) = self.queue.read_next(frames, &mut RecordBoundary { position, ..at })
            && later.kind() == ErrorKind::Offline
        {
            return Ok((position, later));
        }
        Ok((at.position, error))
    }

    pub fn wait(&self, timeout: Duration) -> Result<bool> {
        self.rearm()?;
        let is_notified = self.reader.wait(timeout);
        if is_notified {
            self.queue.check_open()?;
            self.next_kept()?;
        }
        Ok(is_notified)
    }

    /// Sets the waiter to records after the reader's position, then checks for them. In this order
    /// no notification is missed.
    pub fn rearm(&self) -> Result<()> {
        let queue = &self.queue;
        let frames = self.open()?;
        let seen = queue.meta.lock().progress(&self.reader)?.next.position;
        queue.readable.rearm(&self.reader, |reader| reader.reset(seen));
        drop(frames);
        queue.check_waiter(&self.reader);
        Ok(())
    }

    pub fn event_fd(&self) -> Result<BorrowedFd<'_>> {
        self.queue.check_open()?;
        self.next_kept()?;
        Ok(self.as_fd())
    }

    /// Returns the descriptor without causing it to be signaled.
    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.reader.condition().event.get().expect("created with the first handle").descriptor()
    }

    /// Locks the reader.
    ///
    /// # Errors
    /// `Closed` if the queue was closed.
    fn open(&self) -> Result<MutexGuard<'_, ReadBuffer>> {
        refresh_guard();
        let frames = self.reader.condition().frames.lock();
        // Checked under the lock: `close` waits for it, and the reader must not move afterwards.
        self.queue.check_open()?;
        Ok(frames)
    }

    /// Returns where the next existing record starts. This is past the reader's position if records
    /// were dropped and not reported yet.
    fn next_kept(&self) -> Result<RecordBoundary> {
        let mut meta = self.queue.meta.lock();
        let start = meta.start;
        Ok(meta.progress(&self.reader)?.next.max(start))
    }

    /// Adds the records that can be read now to `batch`. Moves the reader past them if `advance` is
    /// true.
    pub fn take(
        &self,
        batch: &mut QueueBatch,
        max_records: usize,
        max_bytes: u64,
        advance: bool,
    ) -> Result<usize> {
        debug_assert!(batch.is_empty(), "the limits apply to the whole batch");
        let mut frames = self.open()?;
        let (mut next, mut visible) = self.skip_dropped(&mut frames)?;
        while batch.len() < max_records && next.position < visible.end() {
            match self.read_record(&mut frames, next, visible) {
                Ok(head) => {
                    let bytes = batch.body_bytes() + u64::from(head.len);
                    if !batch.is_empty() && bytes > max_bytes {
                        break;
                    }
                    batch.add(&head, &frames)?;
                    next = RecordBoundary::after(&head);
                }
                // Return the records before the error. The next pop reports it.
                Err(_) if !batch.is_empty() => break,
                Err(error) => {
                    // The record may have been dropped in the meantime and its file reused.
                    self.queue.current_start()?;
                    let (kept, readable) = self.skip_dropped(&mut frames)?;
                    if kept == next {
                        let (_, error) = self.obstacle(&mut frames, next, error)?;
                        self.queue.meta.lock().progress(&self.reader)?.note_failure(&error);
                        return Err(error);
                    }
                    next = kept;
                    visible = readable;
                }
            }
        }
        if advance && !batch.is_empty() {
            self.queue.meta.lock().progress(&self.reader)?.next = next;
            frames.release_unless_covering(next.position);
        }
        // The writer may delete the segment while this reader is idle.
        if self.queue.options.read_only {
            frames.release();
        }
        Ok(batch.len())
    }

    /// Moves past dropped records and unused positions. Returns the next record, and what can be
    /// read from there. Fails with `Gone` if records were dropped that the reader would have read
    /// next; each range is reported once.
    fn skip_dropped(&self, frames: &mut ReadBuffer) -> Result<(RecordBoundary, Published)> {
        let mut meta = self.queue.meta.lock();
        let start = meta.start;
        let before = meta.progress(&self.reader)?.next;
        let next = meta.bridges.pass(before);
        let kept = if start.position <= next.position { next } else { meta.bridges.pass(start) };
        if kept != before {
            meta.progress(&self.reader)?.next = kept;
            frames.release_unless_covering(kept.position);
        }
        // The positions may differ only by unused bytes at the end of a segment.
        if kept == next || start.number <= next.number {
            let visible = self.queue.visible_from(&meta, kept.position);
            if let Err(error) = &visible {
                meta.progress(&self.reader)?.note_failure(error);
            }
            return Ok((kept, visible?));
        }
        meta.progress(&self.reader)?.reported = start;
        let lost = meta.bridges.records(next..start);
        let text =
            format!("the queue was full and dropped {lost} records before they were acknowledged");
        let range = next.position.get()..start.position.get();
        let error = Error::new(ErrorKind::Gone, text).with_offset(next.position.get());
        Err(error.with_limit(start.position.get()).with_range(range))
    }

    /// Returns the record at `at`. Fails if there is no valid one.
    #[inline]
    fn read_record(
        &self,
        frames: &mut ReadBuffer,
        at: RecordBoundary,
        visible: Published,
    ) -> Result<FrameHead> {
        match self.queue.read_frame(frames, at.position, visible) {
            Ok(Some(head)) if head.number == at.number => Ok(head),
            read => Err(self.queue.explain(frames, at.position, read.err())),
        }
    }
}

/// Returns the error for an acknowledgement at `end` by a reader that pops at `next`.
fn not_popped(end: Position, next: Position) -> Error {
    let error = Error::new(ErrorKind::Invalid, "no popped record ends at this position");
    error.with_offset(end.get()).with_limit(next.get())
}

impl AsFd for LocalReader {
    fn as_fd(&self) -> BorrowedFd<'_> {
        let reader = self.reader.condition();
        // If the queue was closed before the descriptor was in use, `close` did not signal it.
        if !reader.is_polled.swap(true, Ordering::SeqCst) && self.rearm().is_err() {
            reader.raise();
        }
        self.descriptor()
    }
}
