//! The public handle of a record queue.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use spanlog_engine::background::{Next, Workers};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::disk::{Clock, Disk, Lock, OsDisk};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::layout::with_remedy;

use crate::ipc::{Backend, PerProcess, is_interruptible, local};
use crate::queue::batch::{QueueBatch, QueueRecord};
use crate::queue::local_reader::LocalReader;
use crate::queue::open::QueueRecovery;
use crate::queue::options::{OnFull, QueueOptions};
use crate::queue::reader::QueueReader;
use crate::queue::record_queue::RecordQueue;
use crate::queue::remote::{QueueRequest, RemoteQueue};
use crate::queue::{open, remote};

/// Name of the reader that the methods of [`Queue`] use.
const DEFAULT_READER: &str = "default";

/// A persistent queue of records with a fixed budget of memory and disk space.
///
/// Records are pushed at the end and popped in order by named readers, each with its own position.
/// A record is kept until every reader has committed it. If there is no reader yet, all records are
/// kept. [`Queue::pop`], [`Queue::commit`] and the like use the reader `default`; [`Queue::reader`]
/// returns others.
///
/// Threads can share a `Queue`; pushes run one at a time. Only one process can have it open, unless
/// all set [`QueueOptions::shared`]. Dropping the handle closes the queue, but only
/// [`Queue::close`] returns errors. Sharing and `fork` work as for a [`Store`](crate::Store).
///
/// ```
/// use std::time::Duration;
/// use spanlog::{Queue, QueueOptions};
/// let dir = tempfile::tempdir().unwrap();
/// let queue = Queue::open(dir.path(), QueueOptions::new().capacity(16 << 20))?;
/// queue.push(b"tea")?;
/// queue.push_many(&[&b"milk"[..], b"sugar"])?;
///
/// let record = queue.pop(Duration::ZERO)?.expect("a record was pushed");
/// assert_eq!(&*record.payload, b"tea");
/// queue.commit(record.end)?; // it is not delivered again
/// let rest = queue.pop_many(100, 1 << 20, Duration::ZERO)?;
/// assert!(rest.iter().map(|record| record.payload).eq([&b"milk"[..], b"sugar"]));
/// queue.close()?;
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Debug)]
pub struct Queue {
    pub(super) inner: Arc<PerProcess<QueueBackend>>,
    pub(super) root: PathBuf,
    pub(super) recovery: QueueRecovery,
    /// Set if the handle is read-only and shared. It then asks the owner for statistics.
    pub(super) owner_timeout: Option<Duration>,
}

pub(super) type QueueBackend = Backend<LocalQueue, RemoteQueue>;

/// A queue whose files this process has open.
#[derive(Debug)]
pub(super) struct LocalQueue {
    pub queue: Arc<RecordQueue>,
    /// Locked while a caller runs the background work.
    pub workers: Mutex<Workers>,
    pub lock: Mutex<Option<Lock>>,
}

impl Queue {
    /// Opens the queue at `root`. Creates it if it does not exist, unless [`QueueOptions::create`]
    /// is false.
    ///
    /// After a crash the queue is recovered first; see [`Queue::recovery`].
    ///
    /// # Errors
    /// * [`ErrorKind::Invalid`]: an option is out of range, the capacity is less than the number of
    ///   segments in use, `root` contains a store, or there is no queue and `create` is false.
    /// * [`ErrorKind::Locked`]: the queue is already open in this or another process.
    /// * [`ErrorKind::Offline`]: a directory or a segment file is missing.
    /// * [`ErrorKind::Foreign`]: a directory belongs to another queue or store.
    /// * [`ErrorKind::Version`]: a later release of spanlog wrote the queue.
    /// * [`ErrorKind::Corrupt`]: a file of the queue is corrupt.
    /// * [`ErrorKind::Full`], [`ErrorKind::Io`]: a disk operation failed.
    pub fn open(root: impl AsRef<Path>, options: QueueOptions) -> Result<Self> {
        Self::open_on(Arc::new(OsDisk::new()), Arc::new(Clock::system()), root, options)
    }

    /// Opens a queue like [`Queue::open`], with the given disk and clock.
    ///
    /// # Errors
    /// Same as [`Queue::open`].
    pub fn open_on(
        disk: Arc<dyn Disk>,
        clock: Arc<Clock>,
        root: impl AsRef<Path>,
        options: QueueOptions,
    ) -> Result<Self> {
        let opened = match options.shared {
            _ if options.read_only => open::open_read_only(&disk, &clock, root.as_ref(), options),
            true => remote::open(disk, clock, root.as_ref(), options),
            false => open::open(disk, clock, root.as_ref(), options),
        };
        opened.map_err(with_remedy)
    }

    /// Returns the implementation for this process. That of a shared queue is local once this
    /// handle is the owner.
    #[inline]
    pub(super) fn backend(&self) -> Result<Backend<&Arc<RecordQueue>, &RemoteQueue>> {
        Ok(match self.inner.get()? {
            Backend::Local(local) => Backend::Local(&local.queue),
            Backend::Remote(remote) => match remote.client.owned::<Self>() {
                Some(owned) => Backend::Local(owned.local()?),
                None => Backend::Remote(remote),
            },
        })
    }

    /// Returns the implementation of a queue that is not shared, or that an owner serves.
    pub(super) fn local(&self) -> Result<&Arc<RecordQueue>> {
        let text = "the operation is not available in a shared queue";
        let unavailable = || Error::new(ErrorKind::Invalid, text).at(self.root());
        Ok(&local!(self.inner.get(), |_| Err(unavailable())).queue)
    }

    #[inline]
    fn push_slices(&self, payloads: &[&[u8]]) -> Result<Position> {
        let queue = local!(self.backend(), |remote| remote.push(payloads));
        if matches!(queue.options.on_full, OnFull::Block(_)) && is_interruptible() {
            return remote::repeat_push(|waited| queue.push_briefly(payloads, waited));
        }
        queue.push(payloads, Duration::MAX)
    }

    /// Pushes one record and returns the position of its end, in bytes.
    ///
    /// With [`QueueDurability::Group`](crate::QueueDurability::Group) and
    /// [`QueueDurability::Each`](crate::QueueDurability::Each) it returns once the record is
    /// durable.
    ///
    /// # Errors
    /// A failed push stores nothing, with one exception: if the flush of a `Group` or `Each` push
    /// fails, the record may be in the queue.
    ///
    /// * [`ErrorKind::TooLarge`]: the record is longer than [`QueueOptions::max_record`] or
    ///   than the capacity allows.
    /// * [`ErrorKind::Full`]: the queue is full (see [`QueueOptions::on_full`]), or a disk is.
    /// * [`ErrorKind::Poisoned`]: an earlier flush failed. Close and reopen the queue.
    /// * [`ErrorKind::Closed`]: the queue was closed.
    /// * [`ErrorKind::Io`]: a disk operation failed.
    #[inline]
    pub fn push(&self, payload: &[u8]) -> Result<Position> {
        self.push_slices(&[payload])
    }

    /// Pushes several records atomically and returns the position of the end of the last one. After
    /// a crash the queue contains all of them or none.
    ///
    /// # Errors
    /// Same as [`Queue::push`].
    pub fn push_many<P: AsRef<[u8]>>(&self, payloads: &[P]) -> Result<Position> {
        let payloads: Vec<&[u8]> = payloads.iter().map(AsRef::as_ref).collect();
        self.push_slices(&payloads)
    }

    /// Returns a handle of the reader `name`. Creates the reader if it does not exist; it then
    /// starts at the oldest record in the queue.
    ///
    /// A name has 1 to 24 characters of `A-Z a-z 0-9 . _ -`. A queue has at most 8 readers.
    ///
    /// # Errors
    /// * [`ErrorKind::Invalid`]: the name is invalid.
    /// * [`ErrorKind::TooLarge`]: the queue already has 8 readers.
    /// * [`ErrorKind::Closed`]: the queue was closed.
    /// * [`ErrorKind::Full`], [`ErrorKind::Io`]: the new reader cannot be saved.
    pub fn reader(&self, name: &str) -> Result<QueueReader> {
        // The owner of a shared queue leases records like any client.
        let Backend::Local(LocalQueue { queue, .. }) = self.inner.get()? else {
            let name = name.to_owned();
            let open = move |queue: &QueueBackend| match queue {
                Backend::Remote(remote) => remote.reader(&name).map(Backend::Remote),
                Backend::Local(_) => unreachable!("the queue is shared in every process"),
            };
            return self.inner.open_dependent(open).map(QueueReader);
        };
        queue.check_open()?;
        let reader = LocalReader::new(queue, queue.reader(name)?);
        Ok(QueueReader(PerProcess::new(Backend::Local(reader))))
    }

    /// Removes a reader, so that the queue no longer keeps records for it. Its handles fail with
    /// [`ErrorKind::Closed`] from then on.
    ///
    /// # Errors
    /// * [`ErrorKind::Invalid`]: there is no such reader.
    /// * [`ErrorKind::Closed`]: the queue was closed.
    /// * [`ErrorKind::Full`], [`ErrorKind::Io`]: the removal cannot be saved. The reader exists
    ///   again once the queue is reopened.
    pub fn remove_reader(&self, name: &str) -> Result<()> {
        let queue = local!(self.backend(), QueueRequest::RemoveReader(name));
        queue.check_open()?;
        queue.remove_reader(name)
    }

    /// Pops the next record of the reader `default`: see [`QueueReader::pop`].
    ///
    /// # Errors
    /// Same as [`QueueReader::pop`].
    pub fn pop(&self, timeout: Duration) -> Result<Option<QueueRecord>> {
        self.reader(DEFAULT_READER)?.pop(timeout)
    }

    /// Pops several records of the reader `default`: see [`QueueReader::pop_many`].
    ///
    /// # Errors
    /// Same as [`QueueReader::pop`].
    pub fn pop_many(
        &self,
        max_records: usize,
        max_bytes: u64,
        timeout: Duration,
    ) -> Result<QueueBatch> {
        self.reader(DEFAULT_READER)?.pop_many(max_records, max_bytes, timeout)
    }

    /// Returns the next record of the reader `default` without popping it: see
    /// [`QueueReader::peek`]. If that reader does not exist, returns the oldest record and does not
    /// create it.
    ///
    /// # Errors
    /// Same as [`QueueReader::pop`].
    pub fn peek(&self) -> Result<Option<QueueRecord>> {
        if self.stat()?.readers.iter().any(|reader| reader.name == DEFAULT_READER) {
            return self.reader(DEFAULT_READER)?.peek();
        }
        self.peek_oldest()
    }

    pub(super) fn peek_oldest(&self) -> Result<Option<QueueRecord>> {
        let queue = local!(self.backend(), QueueRequest::PeekOldest);
        queue.check_open()?;
        queue.peek_oldest()
    }

    /// Commits all records up to `end` for the reader `default`: see [`QueueReader::commit`].
    ///
    /// # Errors
    /// Same as [`QueueReader::commit`].
    pub fn commit(&self, end: Position) -> Result<()> {
        self.reader(DEFAULT_READER)?.commit(end)
    }

    /// Moves the reader `default` back to its first uncommitted record: see
    /// [`QueueReader::rewind`].
    ///
    /// # Errors
    /// Same as [`QueueReader::rewind`].
    pub fn rewind(&self) -> Result<()> {
        self.reader(DEFAULT_READER)?.rewind()
    }

    /// Makes all records pushed and all commits made before the call durable.
    ///
    /// # Errors
    /// * [`ErrorKind::Io`], [`ErrorKind::Full`]: the flush failed. Pushes and flushes then fail
    ///   with [`ErrorKind::Poisoned`] until the queue is reopened, unless the process only lacked a
    ///   resource such as a file descriptor.
    /// * [`ErrorKind::Poisoned`]: an earlier flush failed.
    /// * [`ErrorKind::Closed`]: the queue was closed.
    pub fn flush(&self) -> Result<()> {
        let queue = local!(self.backend(), QueueRequest::Flush);
        queue.check_open()?;
        queue.persist()
    }

    /// Returns what [`Queue::open`] found and recovered.
    #[must_use]
    pub fn recovery(&self) -> &QueueRecovery {
        &self.recovery
    }

    /// Returns the root directory of the queue.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Does the work of the background threads that is due: preallocates a segment, and flushes
    /// records and commits. Returns when to call this again. Only for queues opened with
    /// [`QueueOptions::background`] set to false.
    ///
    /// # Errors
    /// * [`ErrorKind::Invalid`]: the queue has background threads.
    /// * [`ErrorKind::Closed`]: the queue was closed.
    /// * Any error of a flush: see [`Queue::flush`].
    pub fn run(&self) -> Result<Next> {
        let text = "cannot run the background work: the queue was opened with threads for it";
        let has_threads = || Error::new(ErrorKind::Invalid, text);
        let LocalQueue { queue, workers, .. } = local!(self.inner.get(), |_| Err(has_threads()));
        let _workers = workers.lock();
        // Checked under the lock: the queue may have been closed while this thread waited.
        queue.check_open()?;
        queue.check_writable()?;
        if queue.options.background {
            return Err(has_threads());
        }
        let next_flush = queue.flush_if_due(queue.clock.now_ms())?;
        match queue.prepare() {
            Next::Idle => Ok(next_flush),
            next => Ok(next),
        }
    }

    /// Flushes and closes the queue.
    ///
    /// Calls that wait in other threads return [`ErrorKind::Closed`]. Batches and records stay
    /// valid. If another thread is already closing the queue, this call waits for it; closing a
    /// closed queue does nothing. Afterwards only batches and records keep files of the queue in
    /// use, so that its file systems can be unmounted once these are dropped.
    ///
    /// # Errors
    /// The first error that prevented a clean close, such as [`ErrorKind::Io`] or
    /// [`ErrorKind::Poisoned`]. The queue is closed nevertheless and recovers when it is next
    /// opened.
    pub fn close(&self) -> Result<()> {
        match self.inner.close() {
            Some(Backend::Local(local)) => local.close(),
            Some(Backend::Remote(remote)) => remote.close(),
            None => Ok(()),
        }
    }
}

impl LocalQueue {
    /// Starts the background threads, if the options ask for them.
    pub fn start_threads(&self) -> Result<()> {
        let queue = &self.queue;
        if !queue.options.background {
            return Ok(());
        }
        let mut workers = self.workers.lock();
        let own = Arc::clone(queue);
        let prepare = Box::new(move |_| Ok(own.prepare()));
        workers.spawn("queue-prepare", &queue.prepare_notifier, prepare)?;
        let own = Arc::clone(queue);
        let flush = Box::new(move |now_ms| own.flush_if_due(now_ms));
        workers.spawn("queue-flush", &queue.flush_notifier, flush)
    }

    fn close(&self) -> Result<()> {
        let queue = &self.queue;
        let mut lock = self.lock.lock();
        if queue.closed.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        // Waits for a push that started before the queue was closed.
        queue.tail.lock().close();
        queue.readable.close(|reader| reader.raise());
        queue.space.close(|_| {});
        queue.directories.space.close();
        self.workers.lock().stop();
        queue.preallocated.lock().clear();
        queue.release_segments();
        let outcome = match queue.options.read_only {
            true => Ok(()),
            false => queue.persist().and_then(|()| queue.sync_meta(true)),
        };
        queue.meta.lock().close();
        // If files that batches still use cannot be replaced by copies, the queue stays locked
        // until this process exits: another process would overwrite them.
        queue.ring.close().inspect_err(|_| std::mem::forget(lock.take()))?;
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
