//! Flushing: `flushed` follows `appended`. Each flush reads the end of the queue, makes the
//! segments durable up to there, and then publishes that position. The meta page is flushed
//! separately.
//!
//! A failure that may have lost written bytes poisons the queue, unless a failover succeeds. After
//! any other one the flush can be repeated, and each push does so first: see
//! [`RecordQueue::repeat_failed_flush`]. A failover may also leave records behind, which `flushed`
//! then passes: see [`RecordQueue::check_durable`].

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::{File, GAUGE_PERIOD_MS, Presence, is_out_of_resources, vanished};
use spanlog_engine::engine::background::{Next, keep_pace};
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::files::segment::Segment;
use spanlog_engine::log::LogState;
use spanlog_engine::options::millis;

use crate::queue::frame::RecordBoundary;
use crate::queue::meta::Meta;
use crate::queue::options::QueueDurability;
use crate::queue::record_queue::RecordQueue;
use crate::queue::tail::QueueTail;

/// Interval at which the meta page is written if the durability has no interval.
const META_INTERVAL_MS: u64 = 1000;

/// Interval at which the directories are checked, if there are several.
const PROBE_INTERVAL_MS: u64 = 1000;

impl RecordQueue {
    /// Returns the boundary before which all records are durable.
    pub fn flushed_boundary(&self) -> RecordBoundary {
        self.meta.lock().flushed
    }

    /// Returns the position from which the next flush has to write. It skips acknowledged segments.
    fn first_unflushed(&self) -> Position {
        let capacity = self.capacity() * self.options.segment_size;
        let kept = self.limit.load(Ordering::Acquire).saturating_sub(capacity);
        self.flushed.load().max(Position::new(kept))
    }

    /// Delays the caller, which has pushed `written`, if the disk is falling behind. Requires: no
    /// lock is held.
    #[inline]
    pub fn throttle(&self, written: Range<Position>) {
        if !self.live.has_interval() {
            return;
        }
        let throttle = &self.throttle;
        let written = written.start.get()..written.end.get();
        let pace = throttle.pace(written, || self.first_unflushed().get());
        keep_pace(throttle, pace, &self.flush_notifier, || self.persist());
    }

    /// Makes all acknowledgements and records durable. The acknowledgements come first, because
    /// durably acknowledged records need no flush.
    ///
    /// # Errors
    /// Same as [`RecordQueue::flush_before`].
    pub fn persist(&self) -> Result<()> {
        self.check_writable()?;
        let end = self.end_boundary().position;
        self.status.check_not(LogState::Poisoned)?;
        let failures = self.failed_flushes.load(Ordering::Relaxed);
        if let Err(error) = self.persist_before(end) {
            self.note_failed_flush();
            return Err(error);
        }
        // This flush says nothing about one of another thread that has failed meanwhile.
        let order = Ordering::Relaxed;
        let _ = self.failed_flushes.compare_exchange(failures, 0, order, order);
        Ok(())
    }

    fn persist_before(&self, end: Position) -> Result<()> {
        // The records are flushed even if the meta page fails, because their disks may be healthy.
        let saved = self.sync_meta_if_needed();
        let flushed = self.wait_flushed(end);
        saved?;
        flushed?;
        // If this fails, the older page is still correct: recovery continues reading from its
        // position.
        self.write_meta(&mut self.meta.lock(), false)
    }

    /// Flushes the queue if its last flush has failed. Each push begins with this, so a queue
    /// accepts no records that it cannot make durable, and resumes as soon as it can. Requires: no
    /// lock is held.
    ///
    /// # Errors
    /// Same as [`RecordQueue::persist`].
    #[inline]
    pub fn repeat_failed_flush(&self) -> Result<()> {
        if self.failed_flushes.load(Ordering::Relaxed) > 0 { self.repeat_flush() } else { Ok(()) }
    }

    #[cold]
    fn repeat_flush(&self) -> Result<()> {
        self.status.check_not(LogState::Poisoned)?;
        self.check_open()?;
        self.persist().map_err(|error| error.with_advice("pushes fail until a flush succeeds"))
    }

    /// Records a failure of one part of a flush. Only a whole flush can revoke that.
    fn note_failed_flush(&self) {
        self.failed_flushes.fetch_add(1, Ordering::Relaxed);
    }

    /// Blocks until all records before `position` are durable. If no other thread is flushing, this
    /// thread flushes for all waiters.
    ///
    /// # Errors
    /// Same as [`RecordQueue::flush_before`].
    pub fn wait_flushed(&self, position: Position) -> Result<()> {
        self.flushed.wait_or_run(position, || self.flush_before(self.end_boundary(), None))
    }

    /// Makes all records before `boundary` durable. Requires: they are written, and the caller
    /// passes the `tail` if it holds that lock.
    ///
    /// # Errors
    /// Any error of a disk that the segments cannot leave. It poisons the queue, unless the process
    /// only lacks a resource, or a directory is not mounted: then the flush can be repeated.
    pub fn flush_before(
        &self,
        boundary: RecordBoundary,
        tail: Option<&mut QueueTail>,
    ) -> Result<()> {
        // They remember their failed flushes, which no other thread may repeat meanwhile.
        let mut failed = Vec::new();
        let Err(error) = self.try_flush(boundary, &mut failed) else { return Ok(()) };
        let flush = |_: &mut QueueTail| self.try_flush(boundary, &mut failed);
        let outcome = match tail {
            Some(tail) => self.fail_over(tail, error, flush),
            None => self.fail_over(&mut self.tail.lock(), error, flush),
        };
        if let Err(error) = &outcome {
            if is_out_of_resources(error) || error.kind() == ErrorKind::Offline {
                self.note_failed_flush();
            } else if error.kind() != ErrorKind::Poisoned {
                self.fail(&format!("flush failed: {error}"));
            }
        }
        outcome
    }

    fn try_flush(&self, boundary: RecordBoundary, failed: &mut Vec<Arc<Segment>>) -> Result<()> {
        let _guard = self.flushing.lock();
        // Checked under the lock: a flush that failed in the meantime may have lost these records.
        self.status.check_not(LogState::Poisoned)?;
        let free = self.ring.base_of(self.free_below.load(Ordering::Acquire));
        // Records that all readers have durably acknowledged are never read again and need no
        // flush.
        let from = self.flushed.load().max(free);
        self.throttle.begin_flush(boundary.position.since(from));
        let outcome = self.flush_locked(from, boundary, failed);
        self.throttle.end_flush(self.appended.load().since(self.first_unflushed()));
        outcome
    }

    fn flush_locked(
        &self,
        from: Position,
        boundary: RecordBoundary,
        failed: &mut Vec<Arc<Segment>>,
    ) -> Result<()> {
        if boundary.position <= self.flushed.load() {
            return Ok(());
        }
        self.gauge.count_flush();
        let ring = &self.ring;
        let last = ring.number_of(Position::new(boundary.position.get() - 1));
        // Segments that were acknowledged in the meantime may already be reused, and are skipped.
        let segments = || (ring.number_of(from)..=last).filter_map(|number| ring.get(number));
        for segment in segments() {
            let part = from.max(segment.base())..boundary.position.min(segment.end());
            let flushed = Arc::clone(&segment);
            if let Err(error) =
                ring.calls.call(segment.directory(), move || flushed.sync_bytes(part))
            {
                let error = error.at(segment.path());
                failed.push(segment);
                return Err(error);
            }
            if segment.end() <= boundary.position {
                segment.close_file();
            }
        }
        let unnamed = || segments().filter(|segment| !segment.is_name_durable());
        if unnamed().next().is_some() {
            ring.sync_names(|id| unnamed().any(|segment| segment.directory() == id))?;
            segments().for_each(|segment| segment.set_name_durable());
        }
        let mut meta = self.meta.lock();
        meta.flushed = boundary;
        // Otherwise recovery would take a corrupt record before it for the end. The device gets no
        // more bytes: the page is not flushed, and the next step would write it anyway.
        if (self.live.is_each() || self.live.is_group())
            && let Err(error) = self.write_meta(&mut meta, false)
        {
            log::debug!("cannot record the end of the durable records yet: {error}");
        }
        drop(meta);
        self.flushed.publish(boundary.position);
        Ok(())
    }

    /// Writes the meta page without flushing it: it survives the crash of the process, but not a
    /// power loss. After a page with `clean` set no other can be written.
    ///
    /// # Errors
    /// `Closed` if the queue was closed. After any other error the previous page is still valid.
    pub fn write_meta(&self, meta: &mut Meta, clean: bool) -> Result<()> {
        debug_assert!(!clean || self.closed.load(Ordering::Acquire), "an open queue is not clean");
        meta.clean = clean;
        meta.poisoned = self.status.is(LogState::Poisoned);
        meta.writing = self.appended.load();
        // On some file systems, overwriting the page takes new blocks.
        let written = self.directories.write_with_reserve(|| meta.write());
        written.map_err(|error| error.at(&self.root))?;
        if clean {
            meta.close();
        }
        Ok(())
    }

    /// Writes and flushes the meta page. Segments that it records as free can then be reused. A
    /// failed flush poisons the queue.
    pub fn sync_meta(&self, clean: bool) -> Result<()> {
        let mut meta = self.meta.lock();
        let start = meta.start;
        let file = meta.file()?;
        self.write_meta(&mut meta, clean)?;
        let version = meta.version();
        drop(meta);
        if let Err(error) = file.sync() {
            self.fail(&format!("cannot flush the meta page: {error}"));
            return Err(error);
        }
        self.check_meta_presence(file.as_ref())?;
        self.meta.lock().set_synced(version);
        if !file.overwrites_in_place() {
            self.directories.reserve().refill();
        }
        self.free_below.fetch_max(self.ring.number_of(start.position), Ordering::AcqRel);
        Ok(())
    }

    /// Calls [`RecordQueue::sync_meta`] unless the durable page is recent enough.
    fn sync_meta_if_needed(&self) -> Result<()> {
        let mut meta = self.meta.lock();
        self.write_meta(&mut meta, false)?;
        let needs_sync = meta.needs_sync();
        let file = meta.file()?;
        drop(meta);
        if needs_sync { self.sync_meta(false) } else { self.check_meta_presence(file.as_ref()) }
    }

    /// Fails if the next opening would not find `file`, which is that of the meta page.
    fn check_meta_presence(&self, file: &dyn File) -> Result<()> {
        let path = self.meta_path();
        if file.presence(&path) == Presence::Present { Ok(()) } else { Err(vanished(&path)) }
    }

    /// Poisons the queue because of `cause`, and records that in the meta page if possible. After a
    /// failed flush the operating system may treat lost pages as written, so the next open has to
    /// write them again.
    pub fn fail(&self, cause: &str) {
        self.status.poison(cause);
        if let Err(error) = self.write_meta(&mut self.meta.lock(), false) {
            log::warn!("cannot record the failed flush in the meta page: {error}");
        }
    }

    /// Flushes the records and the meta page if the interval has elapsed or enough records were
    /// pushed. Returns when to call this again.
    ///
    /// # Errors
    /// Same as [`RecordQueue::flush_before`].
    pub fn flush_if_due(&self, now_ms: i64) -> Result<Next> {
        self.gauge.tick(now_ms);
        self.probe_if_due(now_ms);
        let (interval_ms, records) = self.flush_interval();
        let due_ms = self.flush_due_ms.load(Ordering::Relaxed);
        let is_due = now_ms >= due_ms
            // True if the clock was set back, which must not delay the flush.
            || due_ms.saturating_sub_unsigned(interval_ms) > now_ms;
        if is_due {
            // The flush stays due if it fails, whatever the clock does next.
            self.flush_due_ms.fetch_min(now_ms, Ordering::Relaxed);
        }
        let end = self.end_boundary().number;
        let is_throttled = self.live.has_interval() && self.throttle.is_active();
        if is_due || is_throttled || end.saturating_sub(self.flushed_boundary().number) >= records {
            match self.live.durability() {
                QueueDurability::None => {
                    if let Err(error) = self.sync_meta_if_needed() {
                        self.note_failed_flush();
                        return Err(error);
                    }
                }
                _ => self.persist()?,
            }
            self.schedule_flush(now_ms);
        } else if self.should_reclaim_files() {
            self.sync_meta(false)?;
        }
        let next_ms = self.flush_due_ms.load(Ordering::Relaxed);
        Ok(Next::At(next_ms.min(now_ms.saturating_add(GAUGE_PERIOD_MS))))
    }

    /// Returns true if the next regular flush has nothing to write so far.
    pub fn is_persisted(&self) -> bool {
        let has_records = self.live.has_interval() && self.flushed.load() < self.appended.load();
        !has_records && !self.meta.lock().needs_sync()
    }

    /// Finds sick directories before their files are reused, and those that have recovered.
    fn probe_if_due(&self, now_ms: i64) {
        let elapsed_ms = now_ms.abs_diff(self.probed_ms.load(Ordering::Relaxed));
        if elapsed_ms >= PROBE_INTERVAL_MS && self.directories.drives().has_several() {
            self.probed_ms.store(now_ms, Ordering::Relaxed);
            self.adopt_returned();
            self.directories.probe_and_recover();
            self.settle_bridges();
        }
    }

    /// Sets when the next flush is due, after one at `now_ms`.
    pub fn schedule_flush(&self, now_ms: i64) {
        let (interval_ms, records) = self.flush_interval();
        self.flush_due_ms.store(now_ms.saturating_add_unsigned(interval_ms), Ordering::Relaxed);
        let flush_at = self.flushed_boundary().number.saturating_add(records);
        self.flush_at.store(flush_at, Ordering::Relaxed);
    }

    /// Returns the flush interval in milliseconds and the number of records that triggers a flush
    /// earlier.
    fn flush_interval(&self) -> (u64, u64) {
        match self.live.durability() {
            QueueDurability::Async { interval, records } => (millis(interval), records),
            _ => (META_INTERVAL_MS, u64::MAX),
        }
    }
}
