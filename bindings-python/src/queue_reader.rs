//! Readers of record queues.

use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;

use pyo3::prelude::*;
use spanlog::Position;

use crate::arguments;
use crate::calls::{Detached, call};
use crate::errors::end_if_closed;
use crate::handle::Handle;
use crate::message::QueueRecord;
use crate::reports;
use crate::watch::{sleep_on, wait_or_sleep};

/// A named reader of a queue. It pops records in the order in which they were pushed.
///
/// Records that were popped but not acknowledged are delivered again after rewind and after the
/// queue is reopened. Iterating waits for new records until the queue is closed or the reader
/// is removed.
#[pyclass(frozen, module = "spanlog")]
pub struct QueueReader {
    queue: Arc<Handle<spanlog::Queue>>,
    reader: Detached<spanlog::QueueReader>,
}

impl QueueReader {
    /// Creates the Python object for a reader of `queue`.
    pub fn new(queue: Arc<Handle<spanlog::Queue>>, reader: spanlog::QueueReader) -> Self {
        Self { queue, reader: Detached::new(reader) }
    }

    /// Calls `wait` until it returns true or the timeout elapses.
    fn wait_with(
        &self,
        py: Python<'_>,
        timeout: Option<f64>,
        wait: impl FnMut(Duration) -> spanlog::Result<bool> + Send,
    ) -> PyResult<bool> {
        wait_or_sleep(py, timeout, wait, |end| {
            let records = self.reader.event_fd()?;
            self.reader.clear_event()?;
            sleep_on([records], end);
            Ok(())
        })
    }
}

#[pymethods]
impl QueueReader {
    /// Pops the next record.
    ///
    /// Args:
    ///     timeout: Maximum time to wait for a record, in seconds; 0 checks without waiting.
    ///         Default: None (no limit).
    ///
    /// Returns:
    ///     A QueueRecord, or None if the timeout elapsed.
    ///
    /// Raises:
    ///     ValueError: The timeout is negative.
    ///     GoneError: The queue was full and dropped records that this call would have popped.
    ///         `range` is the dropped range; the next call continues after it.
    ///     CorruptError: There is no valid record at the reader's position. See skip_damaged.
    ///     OfflineError: The file or the disk of the next record is missing. See skip_damaged.
    ///     FullError: Records in use hold all mappings (see the option max_maps).
    ///     StorageError: A disk operation failed.
    ///     ClosedError: The queue was closed or the reader was removed.
    #[pyo3(signature = (*, timeout=None))]
    fn pop(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::timeout)] timeout: Option<f64>,
    ) -> PyResult<Option<QueueRecord>> {
        self.queue.get()?;
        let mut record = None;
        self.wait_with(py, timeout, |slice| {
            record = self.reader.pop(slice)?;
            Ok(record.is_some())
        })?;
        Ok(record.map(QueueRecord))
    }

    /// Pops several records, but waits only for the first one.
    ///
    /// Args:
    ///     max_records: Maximum number of records, at least 1. Default: 256.
    ///     max_bytes: Maximum total length of the bodies, in bytes. The first record is returned
    ///         whatever its length. Default: 1 MiB.
    ///     timeout: Maximum time to wait for a record, in seconds; 0 checks without waiting.
    ///         Default: None (no limit).
    ///
    /// Returns:
    ///     A list of QueueRecord, empty if the timeout elapsed.
    ///
    /// Raises:
    ///     SpanlogError: Any error of pop.
    #[pyo3(signature = (*, max_records=256, max_bytes=1048576, timeout=None))]
    fn pop_many(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::max_records)] max_records: usize,
        #[pyo3(from_py_with = arguments::max_bytes)] max_bytes: u64,
        #[pyo3(from_py_with = arguments::timeout)] timeout: Option<f64>,
    ) -> PyResult<Vec<QueueRecord>> {
        self.queue.get()?;
        let mut batch = spanlog::QueueBatch::new();
        self.wait_with(py, timeout, |slice| {
            batch = self.reader.pop_many(max_records, max_bytes, slice)?;
            Ok(!batch.is_empty())
        })?;
        Ok((0..batch.len()).filter_map(|at| batch.get(at)).map(QueueRecord).collect())
    }

    /// Returns the next record without popping it.
    ///
    /// Returns:
    ///     A QueueRecord, or None if there is none.
    ///
    /// Raises:
    ///     SpanlogError: Any error of pop.
    fn peek(&self) -> PyResult<Option<QueueRecord>> {
        Ok(self.queue.call_briefly(|_| self.reader.peek())?.map(QueueRecord))
    }

    /// Acknowledges `record` and all records before it.
    ///
    /// They are not delivered again, and their space can be reused.
    ///
    /// An acknowledgement survives a crash of the process immediately, and a power failure once the
    /// queue was flushed.
    ///
    /// Args:
    ///     record: A popped QueueRecord, or its end.
    ///
    /// Raises:
    ///     InvalidError: This reader has not popped the record.
    ///     StorageError, FullError: The acknowledgement cannot be saved. It is effective until the
    ///         queue is reopened.
    ///     ClosedError: The queue was closed or the reader was removed.
    fn ack_up_to(
        &self,
        #[pyo3(from_py_with = arguments::record_end)] record: Position,
    ) -> PyResult<()> {
        self.queue.call_briefly(|_| self.reader.ack_up_to(record))
    }

    /// Moves back to the first unacknowledged record.
    ///
    /// If records from there on were dropped, the next pop raises GoneError.
    ///
    /// Raises:
    ///     ClosedError: The queue was closed or the reader was removed.
    fn rewind(&self) -> PyResult<()> {
        self.queue.call_briefly(|_| self.reader.rewind())
    }

    /// Returns the reader's positions, and how much it has not popped or acknowledged.
    ///
    /// Returns:
    ///     A ReaderStat.
    ///
    /// Raises:
    ///     ClosedError: The queue was closed or the reader was removed.
    fn stat<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        reports::report(py, &self.queue.call_briefly(|_| self.reader.stat())?)
    }

    /// Skips corrupt bytes up to the next valid record.
    ///
    /// It skips offline records only if the last pop or peek has failed because of them.
    ///
    /// Returns:
    ///     The skipped range of positions, in bytes, or None if the next record is valid or there
    ///     is none.
    ///
    /// Raises:
    ///     FullError: Records in use hold all mappings (see the option max_maps).
    ///     StorageError: A disk operation failed.
    ///     ClosedError: The queue was closed or the reader was removed.
    fn skip_damaged<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        self.queue.get()?;
        reports::report(py, &call(py, || self.reader.skip_damaged())?)
    }

    /// Returns a file descriptor that is readable while there are records to pop, and after the
    /// queue was closed.
    ///
    /// After a pop that returned nothing, call clear_event to wait for the next record. The
    /// descriptor belongs to the reader: only poll it, do not read, write or close it.
    ///
    /// Returns:
    ///     The number of the descriptor.
    ///
    /// Raises:
    ///     StorageError: The operating system cannot create the descriptor.
    ///     ClosedError: The queue was closed or the reader was removed.
    fn fileno(&self) -> PyResult<i32> {
        Ok(self.queue.call_briefly(|_| self.reader.event_fd())?.as_raw_fd())
    }

    /// Resets the file descriptor. It is readable again once there is a record to pop.
    ///
    /// Raises:
    ///     ClosedError: The queue was closed or the reader was removed.
    fn clear_event(&self) -> PyResult<()> {
        self.queue.call_briefly(|_| self.reader.clear_event())
    }

    /// Name of the reader.
    #[getter]
    fn name(&self) -> &str {
        self.reader.name()
    }

    fn __iter__(slf: PyRef<'_, Self>) -> PyRef<'_, Self> {
        slf
    }

    fn __next__(&self, py: Python<'_>) -> PyResult<Option<QueueRecord>> {
        end_if_closed(py, self.pop(py, None))
    }
}
