//! [`QueueReader`], the handle of a reader of a record queue.

use std::fmt;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::time::Duration;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::Deadline;
use spanlog_engine::error::Result;
#[cfg(doc)]
use spanlog_engine::error::{Error, ErrorKind};

use crate::handle::messages::until_closed;
use crate::handle::per_process::PerProcess;
use crate::queue::{LocalReader, QueueBatch, QueueRecord, ReaderStat};

/// A named reader of a [`Queue`](crate::Queue). It pops records in the order in which they were
/// pushed.
///
/// Records that were popped but not acknowledged are delivered again after [`QueueReader::rewind`]
/// and after the queue is reopened.
///
/// Threads can share a reader, and all handles of the same name share one position. Dropping a
/// handle does not remove the reader: the queue keeps its unacknowledged records until
/// [`Queue::remove_reader`](crate::Queue::remove_reader). A handle can outlive the queue; its calls
/// then fail with [`ErrorKind::Closed`].
#[derive(Clone)]
pub struct QueueReader(pub(super) PerProcess<LocalReader>);

impl fmt::Debug for QueueReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueueReader").field("name", &self.name()).finish_non_exhaustive()
    }
}

impl QueueReader {
    /// Returns the name of the reader.
    #[must_use]
    pub fn name(&self) -> &str {
        self.0.first().name()
    }

    /// Pops the next record. If there is none, waits for one until `timeout` elapses and then
    /// returns `None`. A `timeout` of zero does not wait.
    ///
    /// # Errors
    /// * [`ErrorKind::Gone`]: the queue was full and dropped records that this call would have
    ///   popped. [`Error::range`] is the dropped range; the next call continues after it. Each
    ///   range is reported once. After the queue is reopened it is reported again, unless the
    ///   reader has acknowledged a later record.
    /// * [`ErrorKind::Corrupt`]: there is no valid record at the reader's position. See
    ///   [`QueueReader::skip_damaged`].
    /// * [`ErrorKind::Offline`]: the file or the disk of the next record is missing.
    /// * [`ErrorKind::Full`]: batches and records in use hold all
    ///   [mappings](crate::QueueOptions::max_maps). Drop some of them.
    /// * [`ErrorKind::Closed`]: the queue was closed or the reader was removed.
    /// * [`ErrorKind::Io`]: a disk operation failed.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let queue = Queue::open(dir.path(), QueueOptions::new())?;
    /// # queue.push(b"tea")?;
    /// let reader = queue.reader("kitchen")?;
    /// while let Some(record) = reader.pop(Duration::ZERO)? {
    ///     assert_eq!(&*record.body, b"tea");
    ///     reader.ack_up_to(record.end)?;
    /// }
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn pop(&self, timeout: Duration) -> Result<Option<QueueRecord>> {
        let mut batch = QueueBatch::new();
        self.pop_into(&mut batch, 1, u64::MAX, timeout)?;
        Ok(batch.get(0))
    }

    /// Iterates over the results of [`QueueReader::pop`]. Waits for each record, and ends when the
    /// queue is closed or the reader is removed.
    ///
    /// ```
    /// # use spanlog::{Queue, QueueOptions};
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let queue = Queue::open(dir.path(), QueueOptions::new())?;
    /// queue.push(b"tea")?;
    /// let reader = queue.reader("kitchen")?;
    /// for record in reader.records() {
    ///     reader.ack_up_to(record?.end)?;
    ///     queue.close()?; // usually in another thread
    /// }
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn records(&self) -> impl Iterator<Item = Result<QueueRecord>> + use<'_> {
        until_closed(|| self.pop(Duration::MAX))
    }

    /// Pops up to `max_records` records whose bodies have up to `max_bytes` bytes, but at least
    /// one. If there is none, waits for one until `timeout` elapses and then returns an empty
    /// batch.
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
    /// let reader = queue.reader("kitchen")?;
    /// let batch = reader.pop_many(100, 1 << 20, Duration::ZERO)?;
    /// for record in &batch {
    ///     assert_eq!(record.body, b"tea");
    /// }
    /// if let Some(end) = batch.end() {
    ///     reader.ack_up_to(end)?;
    /// }
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn pop_many(
        &self,
        max_records: usize,
        max_bytes: u64,
        timeout: Duration,
    ) -> Result<QueueBatch> {
        let mut batch = QueueBatch::new();
        self.pop_into(&mut batch, max_records, max_bytes, timeout)?;
        Ok(batch)
    }

    /// Pops records like [`QueueReader::pop_many`], but reuses `batch`, whose old content is
    /// released. Returns the number of records.
    ///
    /// # Errors
    /// Same as [`QueueReader::pop`].
    pub fn pop_into(
        &self,
        batch: &mut QueueBatch,
        max_records: usize,
        max_bytes: u64,
        timeout: Duration,
    ) -> Result<usize> {
        batch.clear();
        let reader = self.0.get()?;
        let deadline = if timeout.is_zero() { None } else { Some(Deadline::after(timeout)) };
        while reader.take(batch, max_records, max_bytes, true)? == 0 {
            let left = deadline.map_or(Duration::ZERO, |deadline| deadline.remaining());
            if left.is_zero() || max_records == 0 {
                break;
            }
            reader.wait(left)?;
        }
        debug_assert!(batch.len() <= max_records, "a pop respects its limit");
        Ok(batch.len())
    }

    /// Returns the next record without popping it, or `None` if there is none.
    ///
    /// # Errors
    /// Same as [`QueueReader::pop`].
    pub fn peek(&self) -> Result<Option<QueueRecord>> {
        let mut batch = QueueBatch::new();
        self.0.get()?.take(&mut batch, 1, u64::MAX, false)?;
        Ok(batch.get(0))
    }

    /// Acknowledges all records up to `end`: the [`QueueRecord::end`] of a popped record or the
    /// [`QueueBatch::end`] of a batch. They are not delivered again, and their space can be reused.
    ///
    /// An acknowledgement survives a crash of the process immediately, and a power loss once the
    /// queue was flushed. Acknowledging the same records again does nothing.
    ///
    /// # Errors
    /// * [`ErrorKind::Invalid`]: no popped record ends at `end`.
    /// * [`ErrorKind::Closed`]: the queue was closed or the reader was removed.
    /// * [`ErrorKind::Full`], [`ErrorKind::Io`]: the acknowledgement cannot be saved. It is
    ///   effective until the queue is reopened.
    pub fn ack_up_to(&self, end: Position) -> Result<()> {
        self.0.get()?.ack_up_to(end)
    }

    /// Moves back to the first unacknowledged record. If records from there on were dropped, the
    /// next pop returns [`ErrorKind::Gone`].
    ///
    /// # Errors
    /// [`ErrorKind::Closed`] if the queue was closed or the reader was removed.
    pub fn rewind(&self) -> Result<()> {
        self.0.get()?.rewind()
    }

    /// Returns the reader's positions, and how much it has not popped or acknowledged.
    ///
    /// # Errors
    /// [`ErrorKind::Closed`] if the queue was closed or the reader was removed.
    pub fn stat(&self) -> Result<ReaderStat> {
        self.0.get()?.stat()
    }

    /// Skips corrupt bytes up to the next valid record and returns the skipped range of positions.
    /// It skips offline records only if the last pop or peek has failed because of them. An
    /// acknowledgement then gives them up for good.
    ///
    /// Returns `None` and skips nothing if the next record is valid, if there is none, or if the
    /// next pop has to report dropped records first.
    ///
    /// # Errors
    /// * [`ErrorKind::Full`]: batches and records in use hold all mappings.
    /// * [`ErrorKind::Closed`]: the queue was closed or the reader was removed.
    /// * [`ErrorKind::Io`]: a disk operation failed.
    pub fn skip_damaged(&self) -> Result<Option<Range<Position>>> {
        self.0.get()?.skip_damaged()
    }

    /// Blocks until there is a record to pop or until `timeout` elapses. Returns true if there is
    /// one.
    ///
    /// # Errors
    /// [`ErrorKind::Closed`] if the queue was closed or the reader was removed, even during the
    /// call.
    pub fn wait(&self, timeout: Duration) -> Result<bool> {
        self.0.get()?.wait(timeout)
    }

    /// Returns a file descriptor for `poll` or `epoll`. It is readable while there are
    /// records to pop, and after the queue was closed or the reader was removed.
    ///
    /// After a pop that returned nothing, call [`QueueReader::clear_event`] to wait for the next
    /// record. The descriptor belongs to the reader: do not read, write or close it.
    ///
    /// # Errors
    /// [`ErrorKind::Closed`] if the queue was closed or the reader was removed.
    pub fn event_fd(&self) -> Result<BorrowedFd<'_>> {
        self.0.get()?.event_fd()
    }

    /// Resets the descriptor of [`QueueReader::event_fd`]. It is readable again once there is a
    /// record to pop.
    ///
    /// # Errors
    /// [`ErrorKind::Closed`] if the queue was closed or the reader was removed.
    pub fn clear_event(&self) -> Result<()> {
        self.0.get()?.rearm()
    }
}

/// The descriptor of [`QueueReader::event_fd`].
impl AsFd for QueueReader {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self.0.get() {
            Ok(reader) => reader.as_fd(),
            // The caller gets this error from its next call.
            Err(_) => self.0.first().descriptor(),
        }
    }
}

impl AsRawFd for QueueReader {
    fn as_raw_fd(&self) -> RawFd {
        self.as_fd().as_raw_fd()
    }
}
