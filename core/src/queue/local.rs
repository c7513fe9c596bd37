//! [`LocalQueue`], a record queue whose files this process has open. [`Queue`](crate::Queue)
//! documents its methods.

use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::directory::undoing_creation;
use spanlog_engine::disk::{Clock, Disk, Lock};
use spanlog_engine::engine::background::{Next, Workers};
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::finding::{Finding, FindingKind, VerificationReport};
use crate::queue::batch::QueueRecord;
use crate::queue::frame::RecordBoundary;
use crate::queue::local_reader::LocalReader;
use crate::queue::open::{self, QueueRecovery};
use crate::queue::options::{OnFull, QueueOptions};
use crate::queue::read::{DamageEnd, is_skippable};
use crate::queue::read_buffer::ReadBuffer;
use crate::queue::record_queue::RecordQueue;
use crate::queue::report::{QueueStat, ReaderStat};
use crate::timer::{WAIT_SLICE, is_interrupted, is_interruptible};

/// A record queue with its lock and its threads. Dropping it closes the queue.
#[derive(Debug)]
pub struct LocalQueue {
    pub queue: Arc<RecordQueue>,
    pub recovery: QueueRecovery,
    /// Locked while a caller runs the background work.
    workers: Mutex<Workers>,
    lock: Mutex<Option<Lock>>,
}

impl LocalQueue {
    pub fn open(
        disk: Arc<dyn Disk>,
        clock: Arc<Clock>,
        root: &Path,
        options: QueueOptions,
    ) -> Result<Self> {
        let open::Opened { queue, recovery, lock } = if options.read_only {
            open::open_read_only(&disk, &clock, root, options)?
        } else {
            let open = || open::open(Arc::clone(&disk), clock, root, options.clone());
            undoing_creation(disk.as_ref(), root, &options.directories, open)?
        };
        let local = Self {
            workers: Mutex::new(Workers::new(&queue.root, &queue.clock, &queue.status)),
            queue: Arc::new(queue),
            recovery,
            lock: Mutex::new(lock),
        };
        local.start_threads()?;
        Ok(local)
    }

    #[inline]
    pub fn push(&self, bodies: &[&[u8]]) -> Result<Position> {
        if self.queue.live.blocks() && is_interruptible() {
            return self.push_interruptibly(bodies);
        }
        self.queue.push(bodies, Duration::MAX)
    }

    /// Waits for space in slices, between which the caller can interrupt it.
    fn push_interruptibly(&self, bodies: &[&[u8]]) -> Result<Position> {
        let mut waited = Duration::ZERO;
        loop {
            let left = match self.queue.live.on_full() {
                OnFull::Block(timeout) => timeout.saturating_sub(waited),
                _ => Duration::ZERO,
            };
            match self.queue.push(bodies, left.min(WAIT_SLICE)) {
                Err(error) if error.kind() == ErrorKind::Full && left > WAIT_SLICE => {}
                outcome => return outcome,
            }
            if is_interrupted() {
                return Err(Error::new(ErrorKind::Full, "interrupted while waiting for space"));
            }
            waited += WAIT_SLICE;
        }
    }

    pub fn reader(&self, name: &str) -> Result<LocalReader> {
        self.queue.check_open()?;
        Ok(LocalReader::new(&self.queue, self.queue.reader(name)?))
    }

    pub fn remove_reader(&self, name: &str) -> Result<()> {
        self.queue.check_open()?;
        self.queue.remove_reader(name)
    }

    /// Returns the oldest record kept, without creating a reader.
    pub fn peek_oldest(&self) -> Result<Option<QueueRecord>> {
        self.queue.check_open()?;
        self.queue.peek_oldest()
    }

    pub fn flush(&self) -> Result<()> {
        self.queue.check_open()?;
        self.queue.persist()?;
        self.queue.check_durable(Position::ZERO..Position::MAX_STORED)
    }

    pub fn wait_space(&self, timeout: Duration) -> Result<bool> {
        let has_space = self.queue.directories.space().wait(timeout);
        self.queue.check_open()?;
        Ok(has_space)
    }

    pub fn space_fd(&self) -> Result<BorrowedFd<'_>> {
        self.queue.check_open()?;
        self.queue.directories.space().descriptor()
    }

    pub fn stat(&self) -> QueueStat {
        let queue = &self.queue;
        let (meta, end) = queue.lock_with_end();
        let start = meta.start;
        QueueStat {
            start: start.position,
            end: end.position,
            flushed: meta.bridges.end_of_durable(start.position).unwrap_or(queue.flushed.load()),
            pushed: end.number,
            records: meta.bridges.records(start..end),
            bytes: meta.bridges.bytes(start..end),
            dropped: meta.dropped,
            segment_size: queue.options.segment_size,
            capacity_segments: queue.capacity(),
            segments: queue.ring.files() as u64,
            mapped_segments: queue.budget.in_use() as u64,
            readers: meta
                .readers
                .iter()
                .map(|positions| ReaderStat::new(positions, &meta, end))
                .collect(),
        }
    }

    pub fn verify(&self) -> Result<VerificationReport> {
        let queue = &self.queue;
        queue.check_open()?;
        let visible = queue.appended.published();
        let start = queue.meta.lock().start;
        let mut at = start;
        let mut frames = ReadBuffer::default();
        let mut report = VerificationReport {
            range: start.position..visible.end(),
            ..VerificationReport::default()
        };
        if queue.options.read_only && self.recovery.meta_lost {
            let text = "the meta page is lost: all readers start at the oldest record again";
            let finding = Finding::new(FindingKind::File, queue.meta_path(), text);
            report.findings.push(finding.repairable_if(false));
        }
        while at.position < visible.end() {
            let error = match queue.read_next(&mut frames, &mut at) {
                Ok(None) => break,
                Ok(Some(head)) => {
                    report.records += 1;
                    at = RecordBoundary::after(&head);
                    continue;
                }
                Err(error) => error,
            };
            // The record may have been acknowledged in the meantime, and its file reused.
            let kept = queue.current_start()?;
            if at < kept {
                at = kept;
                continue;
            }
            if !is_skippable(&error) {
                return Err(error);
            }
            let next = match queue.end_of_damage(&mut frames, at.position, &error)? {
                DamageEnd::Record(next) => next,
                DamageEnd::Offline(position) => RecordBoundary { position, ..at },
            };
            if at >= queue.current_start()? {
                report.findings.push(queue.finding(&error, at.position, next.position));
            }
            at = next;
        }
        report.is_sound = report.findings.is_empty();
        Ok(report)
    }

    pub fn run(&self) -> Result<Next> {
        let queue = &self.queue;
        let _workers = self.workers.lock();
        // Checked under the lock: the queue may have been closed while this thread waited.
        queue.check_open()?;
        queue.check_writable()?;
        if queue.options.background {
            let text = "cannot run the background work: the queue was opened with threads for it";
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        let next_flush = queue.maintain(queue.clock.now_ms())?;
        match queue.prepare() {
            Next::Idle => Ok(next_flush),
            next => Ok(next),
        }
    }

    /// Starts the background threads, if the options ask for them.
    fn start_threads(&self) -> Result<()> {
        let queue = &self.queue;
        if !queue.options.background {
            return Ok(());
        }
        let mut workers = self.workers.lock();
        let preparer = Arc::clone(queue);
        let prepare = Box::new(move |_| Ok(preparer.prepare()));
        workers.add("queue-prepare", &queue.prepare_notifier, prepare, || false);
        let flusher = Arc::clone(queue);
        let flush = Box::new(move |now_ms| flusher.maintain(now_ms));
        let flushed = Arc::clone(queue);
        workers.add("queue-flush", &queue.flush_notifier, flush, move || flushed.is_persisted());
        workers.start()
    }

    pub fn close(&self) -> Result<()> {
        let queue = &self.queue;
        let mut lock = self.lock.lock();
        if queue.closed.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        // Waits for a push that started before the queue was closed.
        queue.tail.lock().close();
        queue.readable.close(|reader| reader.raise());
        queue.space.close(|_| {});
        queue.directories.space().close();
        self.workers.lock().stop();
        queue.preallocated.lock().clear();
        queue.release_segments();
        let outcome = if queue.options.read_only {
            Ok(())
        } else {
            let saved = queue.persist().and_then(|()| queue.sync_meta(true));
            saved.and_then(|()| queue.check_durable(Position::ZERO..Position::MAX_STORED))
        };
        queue.meta.lock().close();
        // No call may change the files of the next opening.
        queue.ring.calls.wait();
        if let Err(error) = queue.shrink() {
            log::warn!("cannot remove a free segment file: {error}");
        }
        // If files that batches still use cannot be replaced by copies, the queue stays locked
        // until this process exits: another process would overwrite them.
        if let Err(error) = queue.ring.close() {
            std::mem::forget(lock.take());
            return Err(error);
        }
        drop(queue.directories.close());
        *lock = None;
        outcome
    }
}

impl Drop for LocalQueue {
    fn drop(&mut self) {
        if let Err(error) = self.close() {
            log::warn!("cannot close the queue cleanly: {error}");
        }
    }
}

impl RecordQueue {
    /// Flushes, and removes files that are not needed. Returns when to call this again.
    fn maintain(&self, now_ms: i64) -> Result<Next> {
        let next = self.flush_if_due(now_ms)?;
        // A file that cannot be removed must not delay the next flush.
        let has_more = self.shrink_if_due(now_ms).unwrap_or_else(|error| {
            log::debug!("cannot remove a free segment file yet: {error}");
            false
        });
        Ok(if has_more { Next::Again } else { next })
    }

    fn finding(&self, error: &Error, from: Position, to: Position) -> Finding {
        if error.kind() == ErrorKind::Offline {
            let path = error.path().unwrap_or(&self.root);
            let finding = Finding::new(FindingKind::Missing, path, error.message());
            return finding.repairable_if(false).with_range(from..to);
        }
        let segment = self.ring.get(self.ring.number_of(from));
        let (path, base) = match &segment {
            Some(segment) => (segment.path(), segment.base()),
            None => (&*self.root, from),
        };
        Finding::new(FindingKind::Record, path, "no valid record at this position")
            .repairable_if(false)
            .with_bytes(from - base..to - base)
            .with_range(from..to)
    }
}
