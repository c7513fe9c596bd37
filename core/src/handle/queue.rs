//! [`Queue`], the handle of a record queue.

use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::OptionChange;
use spanlog_engine::disk::{Clock, Disk, OsDisk};
use spanlog_engine::engine::background::Next;
use spanlog_engine::error::Result;
use spanlog_engine::files::with_remedy;
use spanlog_engine::options::{Origin, Table};

use crate::finding::VerificationReport;
use crate::handle::per_process::PerProcess;
use crate::handle::reader::QueueReader;
use crate::options::with_saved;
use crate::queue::{LocalQueue, QueueBatch, QueueOptions, QueueRecord, QueueRecovery, QueueStat};

#[cfg(doc)]
use {
    crate::queue::OnFull,
    spanlog_engine::error::{Error, ErrorKind},
};

/// Name of the reader that the methods of [`Queue`] use.
const DEFAULT_READER: &str = "default";

/// A persistent queue of records with a fixed budget of memory and disk space.
///
/// Records are pushed at the end and popped in order by named readers, each with its own position.
/// A record is kept until every reader has acknowledged it. If there is no reader yet, all records
/// are kept. [`Queue::pop`], [`Queue::ack_up_to`] and the like use the reader `default`;
/// [`Queue::reader`] returns others.
///
/// Threads can share a `Queue`; pushes run one at a time. Only one process can have it open for
/// writing, and the calls of a forked child fail with [`ErrorKind::Closed`]. Several processes can
/// use a [shared](crate::Options::shared) store instead. Dropping the last clone closes the queue,
/// but only [`Queue::close`] returns errors.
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
/// assert_eq!(&*record.body, b"tea");
/// queue.ack_up_to(record.end)?; // it is not delivered again
/// let rest = queue.pop_many(100, 1 << 20, Duration::ZERO)?;
/// assert!(rest.iter().map(|record| record.body).eq([&b"milk"[..], b"sugar"]));
/// queue.close()?;
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Queue {
    inner: Arc<PerProcess<LocalQueue>>,
    /// The options with which the queue was opened.
    options: QueueOptions,
}

impl Queue {
    /// Opens the queue at `root`. Creates it if it does not exist, unless [`QueueOptions::create`]
    /// is false.
    ///
    /// After a crash the queue is recovered first; see [`Queue::recovery`].
    ///
    /// # Errors
    /// * [`ErrorKind::Invalid`]: an option is out of range, `root` contains a store, or there is no
    ///   queue and `create` is false.
    /// * [`ErrorKind::Locked`]: the queue is already open in this or another process.
    /// * [`ErrorKind::Offline`]: a segment file is missing, or too many directories are.
    /// * [`ErrorKind::Foreign`]: a directory belongs to another queue or store.
    /// * [`ErrorKind::Version`]: a later release of spanlog wrote the queue.
    /// * [`ErrorKind::Corrupt`]: a file of the queue is corrupt.
    /// * [`ErrorKind::Full`], [`ErrorKind::Io`]: a disk operation failed.
    ///
    /// ```
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # use spanlog::config::OnFull;
    /// let options = QueueOptions::new().capacity(64 << 20).on_full(OnFull::DropOldest);
    /// let queue = Queue::open(dir.path(), options)?;
    /// assert_eq!(queue.stat()?.records, 0);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn open(root: impl AsRef<Path>, options: QueueOptions) -> Result<Self> {
        Self::open_on(Arc::new(OsDisk::for_store(&root)?), Arc::new(Clock::system()), root, options)
    }

    /// Opens a queue like [`Queue::open`], with the given disk and clock.
    ///
    /// # Errors
    /// Same as [`Queue::open`].
    #[doc(hidden)]
    pub fn open_on(
        disk: Arc<dyn Disk>,
        clock: Arc<Clock>,
        root: impl AsRef<Path>,
        options: QueueOptions,
    ) -> Result<Self> {
        let opened = LocalQueue::open(disk, clock, root.as_ref(), options.clone());
        let local = opened.map_err(with_remedy)?;
        let options = QueueOptions { segment_size: local.queue.options.segment_size, ..options };
        Ok(Self { inner: Arc::new(PerProcess::new(local)), options })
    }

    /// Returns the options in force: the saved ones as they are now, and those of this opening.
    #[must_use]
    pub fn options(&self) -> QueueOptions {
        let options = match self.inner.existing() {
            Some(local) if !self.options.read_only => local.queue.live.options(),
            _ => with_saved(self.inner.first().queue.disk.as_ref(), self.root(), &self.options),
        };
        options.marked_in_force()
    }

    /// Changes saved options, durably, and returns the changes. Those that
    /// are not given stay as they are. Given directories get their roles and thresholds, and new
    /// ones are added.
    ///
    /// # Errors
    /// * [`ErrorKind::Invalid`]: a value is invalid, an option is not one that is saved, a
    ///   directory would become read-only, or the queue was opened read-only.
    /// * [`ErrorKind::Full`], [`ErrorKind::Io`]: the change cannot be saved. [`Queue::options`]
    ///   shows what is in force.
    /// * [`ErrorKind::Closed`]: the queue was closed.
    pub fn configure(&self, changes: &QueueOptions) -> Result<Vec<OptionChange>> {
        let local = self.inner.get()?;
        let changes = changes.changes_from(&self.options())?;
        local.queue.configure(&changes, Origin::Configuration)
    }

    /// Pushes one record and returns the position of its end, in bytes.
    ///
    /// With [`QueueDurability::Group`](crate::config::QueueDurability::Group) and
    /// [`QueueDurability::Each`](crate::config::QueueDurability::Each) it returns once the record
    /// is durable.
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
    /// * Any error of [`Queue::flush`]: the last flush failed, and repeating it failed too.
    ///
    /// ```
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let queue = Queue::open(dir.path(), QueueOptions::new())?;
    /// match queue.push(b"tea") {
    ///     Err(error) if error.kind() == ErrorKind::Full => println!("the readers are behind"),
    ///     outcome => println!("it ends at {}", outcome?),
    /// }
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    #[inline]
    pub fn push(&self, body: &[u8]) -> Result<Position> {
        self.inner.get()?.push(&[body])
    }

    /// Pushes several records atomically and returns the position of the end of the last one. After
    /// a crash the queue contains all of them or none.
    ///
    /// # Errors
    /// Same as [`Queue::push`].
    ///
    /// ```
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let queue = Queue::open(dir.path(), QueueOptions::new())?;
    /// queue.push_many(&["tea", "milk"])?;
    /// assert_eq!(queue.stat()?.records, 2);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn push_many<P: AsRef<[u8]>>(&self, bodies: &[P]) -> Result<Position> {
        let bodies: Vec<&[u8]> = bodies.iter().map(AsRef::as_ref).collect();
        self.inner.get()?.push(&bodies)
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
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let queue = Queue::open(dir.path(), QueueOptions::new())?;
    /// let readers = [queue.reader("archive")?, queue.reader("upload")?];
    /// queue.push(b"tea")?;
    /// for reader in &readers {
    ///     assert_eq!(&*reader.pop(Duration::ZERO)?.unwrap().body, b"tea");
    /// }
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn reader(&self, name: &str) -> Result<QueueReader> {
        let reader = self.inner.get()?.reader(name)?;
        Ok(QueueReader(PerProcess::new(reader)))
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
        self.inner.get()?.remove_reader(name)
    }

    /// Pops the next record of the reader `default`: see [`QueueReader::pop`].
    ///
    /// # Errors
    /// Same as [`QueueReader::pop`].
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let queue = Queue::open(dir.path(), QueueOptions::new())?;
    /// # queue.push(b"tea")?;
    /// while let Some(record) = queue.pop(Duration::ZERO)? {
    ///     assert_eq!(&*record.body, b"tea");
    ///     queue.ack_up_to(record.end)?; // frees its space
    /// }
    /// # Ok::<(), spanlog::Error>(())
    /// ```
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
        self.inner.get()?.peek_oldest()
    }

    /// Acknowledges all records up to `end` for the reader `default`: see
    /// [`QueueReader::ack_up_to`].
    ///
    /// # Errors
    /// Same as [`QueueReader::ack_up_to`].
    pub fn ack_up_to(&self, end: Position) -> Result<()> {
        self.reader(DEFAULT_READER)?.ack_up_to(end)
    }

    /// Moves the reader `default` back to its first unacknowledged record: see
    /// [`QueueReader::rewind`].
    ///
    /// # Errors
    /// Same as [`QueueReader::rewind`].
    pub fn rewind(&self) -> Result<()> {
        self.reader(DEFAULT_READER)?.rewind()
    }

    /// Makes all records pushed and all acknowledgements made before the call durable.
    ///
    /// # Errors
    /// * [`ErrorKind::Io`], [`ErrorKind::Full`]: the flush failed. If written bytes may be lost,
    ///   pushes and flushes then fail with [`ErrorKind::Poisoned`] until the queue is reopened.
    ///   Otherwise each push first repeats the flush, until that succeeds.
    /// * [`ErrorKind::Offline`]: a disk is not mounted. Each push first repeats the flush.
    ///   Or the queue has left a dead disk with unflushed records, which are still kept. All others
    ///   are durable then, and pushes continue. Records from before this opening cause no such
    ///   error: `flushed` of [`Queue::stat`] stays before them instead.
    /// * [`ErrorKind::Poisoned`]: an earlier flush failed.
    /// * [`ErrorKind::Closed`]: the queue was closed.
    pub fn flush(&self) -> Result<()> {
        self.inner.get()?.flush()
    }

    /// Waits until there is space for the pushes that failed with `Full`. Returns false if
    /// `timeout` elapsed, and true at once if no push has failed.
    ///
    /// The space is not reserved, so the next push may fail again. In a queue without background
    /// threads, [`Queue::run`] finds it.
    ///
    /// # Errors
    /// `Closed` if the queue was closed, or is closed during the wait.
    pub fn wait_space(&self, timeout: Duration) -> Result<bool> {
        self.inner.get()?.wait_space(timeout)
    }

    /// Returns a descriptor for `poll` or `epoll` that is readable whenever [`Queue::wait_space`]
    /// would not wait. The queue owns it: do not read, write or close it.
    ///
    /// # Errors
    /// `Closed` if the queue was closed; `Io` if the operating system cannot create the descriptor.
    pub fn space_fd(&self) -> Result<BorrowedFd<'_>> {
        self.inner.get()?.space_fd()
    }

    /// Returns statistics of the queue and its readers.
    ///
    /// # Errors
    /// `Closed` in a forked child.
    pub fn stat(&self) -> Result<QueueStat> {
        Ok(self.inner.get()?.stat())
    }

    /// Reads and checks all records kept. This changes nothing, but can take long. Ranges without
    /// valid records are findings of the report, not an error.
    ///
    /// # Errors
    /// * [`ErrorKind::Full`](crate::ErrorKind::Full): batches and records in use hold all mappings.
    /// * [`ErrorKind::Closed`](crate::ErrorKind::Closed): the queue was closed.
    /// * [`ErrorKind::Io`](crate::ErrorKind::Io): a disk operation failed.
    pub fn verify(&self) -> Result<VerificationReport> {
        self.inner.get()?.verify()
    }

    /// Returns what [`Queue::open`] found and recovered.
    #[must_use]
    pub fn recovery(&self) -> &QueueRecovery {
        &self.inner.first().recovery
    }

    /// Returns the root directory of the queue.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.inner.first().queue.root
    }

    /// Does the work of the background threads that is due: preallocates a segment, and flushes
    /// records and acknowledgements. Returns when to call this again. Only for queues opened with
    /// [`QueueOptions::background`] set to false.
    ///
    /// # Errors
    /// * [`ErrorKind::Invalid`]: the queue has background threads.
    /// * [`ErrorKind::Closed`]: the queue was closed.
    /// * Any error of a flush: see [`Queue::flush`].
    pub fn run(&self) -> Result<Next> {
        self.inner.get()?.run()
    }

    /// Returns true if any call may have to wait until a disk that hangs is given up.
    #[doc(hidden)]
    #[must_use]
    pub fn may_wait_for_failover(&self) -> bool {
        self.inner.get().is_ok_and(|local| local.queue.directories.may_time_out())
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
    /// opened. It also fails if [`Queue::flush`] would.
    pub fn close(&self) -> Result<()> {
        match self.inner.close() {
            Some(local) => local.close(),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
impl Queue {
    /// Returns the state of the queue.
    pub(crate) fn local(&self) -> Result<&Arc<crate::queue::RecordQueue>> {
        Ok(&self.inner.get()?.queue)
    }
}
