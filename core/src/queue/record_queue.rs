//! The state that the handle of a queue, its readers and its background threads share.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use spanlog_engine::base::notifier::Notifier;
use spanlog_engine::base::sync::{Mutex, MutexGuard};
use spanlog_engine::base::waiting::Waiters;
use spanlog_engine::base::watermark::Watermark;
use spanlog_engine::directory::Directories;
use spanlog_engine::disk::{Clock, Disk, Throttle, WriteGauge};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::segment::{Budget, Segment};
use spanlog_engine::files::{QUEUE_META, private_dir};
use spanlog_engine::log::Status;

use crate::queue::eviction::{EvictionContext, Rank};
use crate::queue::frame::RecordBoundary;
use crate::queue::live::LiveOptions;
use crate::queue::meta::{Meta, closed};
use crate::queue::open_segment::OpenSegment;
use crate::queue::options::QueueOptions;
use crate::queue::reader::Reader;
use crate::queue::ring::Ring;
use crate::queue::tail::QueueTail;

/// The state of one queue. Its locks are listed in their order, from `tail` on.
#[derive(Debug)]
pub struct RecordQueue {
    pub root: PathBuf,
    /// The options when the queue was opened. Those that can change are read from `live`.
    pub options: QueueOptions,
    pub live: LiveOptions,
    pub disk: Arc<dyn Disk>,
    pub clock: Arc<Clock>,
    /// The segment files.
    pub ring: Ring,
    /// Limits the number of mappings.
    pub budget: Arc<Budget>,
    /// Distinguishes the records of this queue from those of others.
    pub seed: u32,
    /// The directories of the segment files.
    pub directories: Arc<Directories>,
    /// When the directories were last checked.
    pub probed_ms: AtomicI64,
    /// Set after a failed flush that must not be repeated.
    pub status: Arc<Status>,
    /// Number of failed flushes that no successful one has followed.
    pub failed_flushes: AtomicU64,
    /// Records before this position are written and can be read.
    pub appended: Watermark,
    /// Records before this position are durable.
    pub flushed: Watermark,
    /// Decides whether pushes use the mappings.
    pub gauge: WriteGauge,
    /// Slows down pushes, unless they wait for their flushes anyway or are not flushed.
    pub throttle: Throttle,
    /// A push of the record with this number wakes the thread that flushes.
    pub flush_at: AtomicU64,
    /// Time of the next regular flush, in milliseconds since 1970.
    pub flush_due_ms: AtomicI64,
    /// End of the capacity: no record may extend past this position.
    pub limit: AtomicU64,
    /// Segments below this number can be reused: it is durable that all readers have acknowledged
    /// them.
    pub free_below: AtomicU64,
    /// An earlier value of `free_below`. Files below it that still exist were not needed since.
    pub free_sample: Mutex<FreeSample>,
    pub closed: AtomicBool,
    /// The readers, which wait for new records.
    pub readable: Waiters<Reader>,
    /// Waiters for free space, each with the position that `limit` must reach.
    pub space: Waiters<u64>,
    pub prepare_notifier: Arc<Notifier>,
    pub flush_notifier: Arc<Notifier>,
    pub tail: Mutex<QueueTail>,
    /// Held during a flush.
    pub flushing: Mutex<()>,
    /// End of the last segment that was preallocated.
    pub allocated: Watermark,
    /// Preallocated segments that no push has taken yet, in order.
    pub preallocated: Mutex<VecDeque<OpenSegment>>,
    pub meta: Mutex<Meta>,
}

/// The value of [`RecordQueue::free_below`] at some time.
#[derive(Debug, Default)]
pub struct FreeSample {
    /// In milliseconds since 1970.
    pub time_ms: i64,
    pub free_below: u64,
}

impl RecordQueue {
    /// Returns the maximum number of segment files.
    pub fn capacity(&self) -> u64 {
        self.live.segments()
    }

    /// Fails with `Closed` if the queue was closed.
    pub fn check_open(&self) -> Result<()> {
        if self.closed.load(Ordering::Acquire) {
            return Err(closed());
        }
        Ok(())
    }

    /// Fails with `Invalid` if the queue was opened read-only.
    #[inline]
    pub fn check_writable(&self) -> Result<()> {
        if self.options.read_only {
            let error = Error::new(ErrorKind::Invalid, "the queue was opened read-only");
            return Err(error.at(&self.root));
        }
        Ok(())
    }

    /// Returns the first record kept. A read-only queue first reads it again: the process that has
    /// the queue open may reuse the file of any record that all readers have acknowledged.
    pub fn current_start(&self) -> Result<RecordBoundary> {
        if self.options.read_only {
            let identity = self.meta.lock().identity;
            let saved =
                Meta::read(self.disk.as_ref(), &self.meta_path(), identity, &Waiters::default())?;
            let mut meta = self.meta.lock();
            meta.start = meta.start.max(saved.start);
        }
        Ok(self.meta.lock().start)
    }

    /// Returns the path of the meta page.
    pub fn meta_path(&self) -> PathBuf {
        private_dir(&self.root).join(QUEUE_META)
    }

    /// Returns the end of the queue.
    pub fn end_boundary(&self) -> RecordBoundary {
        self.tail.lock().boundary()
    }

    /// Locks the meta page, and returns the end of the queue at that time.
    pub fn lock_with_end(&self) -> (MutexGuard<'_, Meta>, RecordBoundary) {
        // Held until the page is locked: otherwise readers could move past the end.
        let tail = self.tail.lock();
        (self.meta.lock(), tail.boundary())
    }

    /// Evicts other mappings if necessary, so that `segment` can be mapped.
    pub fn evict_for(&self, segment: &Segment) {
        let budget = &self.budget;
        if segment.is_mapped() || !budget.is_exhausted() {
            return;
        }
        let context = self.eviction_context();
        // Several mappings are evicted at once, so that the next calls need no pass.
        let is_done = |rank| match rank {
            Rank::Near => !budget.is_exhausted(),
            _ => budget.in_use() as u64 <= context.keep(),
        };
        budget.evict(|segment| context.rank(self.ring.number_of(segment.base())), is_done);
    }

    /// Returns the segments in use by readers and by pushes, which determine the order of eviction.
    fn eviction_context(&self) -> EvictionContext {
        let number_of = |boundary: RecordBoundary| self.ring.number_of(boundary.position);
        let meta = self.meta.lock();
        EvictionContext {
            acknowledged: number_of(meta.start),
            reading: meta.readers.iter().map(|positions| number_of(positions.next)).collect(),
            writing: self.ring.number_of(self.appended.load()),
            max: self.options.max_maps as u64,
        }
    }
}
