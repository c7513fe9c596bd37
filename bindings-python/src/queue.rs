//! Record queues with a fixed budget of memory and disk space.

use std::path::PathBuf;
use std::sync::Arc;

use pyo3::prelude::*;
use pyo3::types::PyDict;
use spanlog::QueueOptions;
use spanlog::embedding::Next;

use crate::arguments::{self, items};
use crate::calls::call;
use crate::handle::Handle;
use crate::new_message::Body;
use crate::options::{parse_directories, set_options, to_dict};
use crate::queue_reader::QueueReader;
use crate::reports;

/// A persistent queue of records with a fixed budget of memory and disk space.
///
/// Records are pushed at the end and popped in order by named readers, each with its own position.
/// A record is kept until every reader has acknowledged it. If there is no reader yet, all records
/// are kept.
///
/// Queue(root) opens the queue at `root`, or creates it. A queue that was not closed cleanly is
/// recovered first. Most options are saved with the queue. One that is None stays as it is saved,
/// or has its default in a new queue.
///
/// Args:
///     root: Root directory of the queue, a path.
///     directories: Directories for segment files, a list of paths or Directory objects. An
///         existing queue uses its saved ones. Default: `segments` in the root of a new queue.
// Generated from QueueOptions::LIST (documentation):
///     placement: How the directory of each new segment is chosen: `rocketmq` (round-robin),
///         `free-space` (in proportion to free space) or `hash` (rendezvous hashing). Default: as
///         saved, or "rocketmq".
///     segment_size: Length of the segment files of a new queue, a multiple of 4096 bytes; an
///         existing queue keeps its length. Default: "2MiB"; range: "4KiB" to "1GiB".
///     capacity: Maximum total length of the segment files. 0 selects no limit; otherwise there
///         must be space for at least 4 segments. It may be less than the records take: the queue
///         is then full until readers have acknowledged enough. Default: as saved, or "500MiB".
///     max_record: Maximum length of a record, which can span several segments, but must fit into
///         the capacity less one segment. Default: as saved, or "4MiB"; range: "1B" to
///         "2147483647".
///     zero_copy: Whether popped records refer to the mapped files instead of being copied. Pops
///         are faster, but a record keeps its file from being reused, and the process ends with
///         `SIGBUS` if a disk fails under one. Default: False.
///     max_maps: Maximum number of segments mapped into memory at a time. Only a push of a longer
///         record exceeds it, because all segments of the record are mapped together. Default: 16;
///         range: 4 to 60000.
///     on_full: What a push does if the queue is full: `refuse` (fail), `drop-oldest` (delete the
///         oldest segment with all its records) or wait for readers, as in `block=10s`. Default: as
///         saved, or "refuse".
///     durability: When pushed records are flushed to disk: `none` (when the operating system
///         decides), `async` (every second or 10,000 records, or with other limits as in
///         `async=50ms,100`), `group` (before a push returns; concurrent pushes share a flush) or
///         `each` (before a push returns, with its own flush). Default: as saved, or "async".
///     thresholds: Disk usage thresholds, each a used ratio or free space as in `refuse:2GiB`. A
///         directory above `force` takes no new segment file while another one can; once all are
///         above `refuse`, pushes that need a new file fail. The default ones apply only without a
///         `capacity`: with one, a disk counts only when it is nearly out of space. Default: as
///         saved, or "clean:75%,force:85%,refuse:90%".
///     read_only: Whether to only look at the records that the queue has when it is opened. This
///         takes no lock and changes no file: new readers are not saved, and pushes and
///         acknowledgements fail. Default: False.
///     create: Whether to create the queue if it does not exist. Default: True.
///     background: Whether background threads preallocate segments and flush; otherwise the caller
///         runs these tasks by calling `run`. Default: True.
// End of the generated lines.
///
/// Raises:
///     InvalidError: An option is out of range, `root` contains a store, or there is no queue
///         and `create` is False.
///     LockedError: The queue is already open in this or another process.
///     OfflineError: A directory or a segment file is missing.
///     ForeignError: A directory belongs to another queue or store.
///     VersionError: A later release of spanlog wrote the queue.
///     CorruptError: A file of the queue is corrupt.
///     StorageError, FullError: A disk operation failed.
#[pyclass(frozen, module = "spanlog")]
pub struct Queue(pub Arc<Handle<spanlog::Queue>>);

#[pymethods]
impl Queue {
    #[new]
    #[pyo3(
        signature = (root, *, directories=None, **options),
        // Generated from QueueOptions::LIST (signature):
        text_signature = "(root, *, directories=None, placement=None, segment_size=None, \
            capacity=None, max_record=None, zero_copy=None, max_maps=None, on_full=None, \
            durability=None, thresholds=None, read_only=None, create=None, background=None)"
        // End of the generated lines.
    )]
    fn new(
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::root)] root: PathBuf,
        directories: Option<&Bound<'_, PyAny>>,
        options: Option<&Bound<'_, PyDict>>,
    ) -> PyResult<Self> {
        crate::logging::update_level(py)?;
        let mut given = QueueOptions::new();
        set_options("Queue", QueueOptions::LIST, options, |name, value| given.set(name, value))?;
        given.directories = parse_directories(directories)?;
        let queue = call(py, || spanlog::Queue::open(root, given))?;
        crate::logging::wait_for_delivery(py);
        Ok(Self(Arc::new(Handle::new("queue", queue, false))))
    }

    /// Pushes one record.
    ///
    /// When this returns, the record survives a crash of the process. With "group" or "each"
    /// durability it also survives a power failure.
    ///
    /// Args:
    ///     body: bytes or another buffer, a str, or a dict or list for JSON.
    ///
    /// Returns:
    ///     The position of the end of the record, in bytes.
    ///
    /// Raises:
    ///     TooLargeError: The record is longer than max_record or than the capacity allows.
    ///     FullError: The queue is full (see the option on_full), or a disk is.
    ///     PoisonedError: An earlier flush failed. Close and reopen the queue.
    ///     StorageError: A disk operation failed.
    ///     ClosedError: The queue was closed.
    fn push(&self, py: Python<'_>, #[pyo3(from_py_with = body)] body: Body) -> PyResult<u64> {
        let queue = self.0.get()?;
        Ok(call(py, || queue.push(&body))?.get())
    }

    /// Pushes several records atomically. After a crash the queue contains all of them or none.
    ///
    /// Args:
    ///     bodies: A list of bodies, as for push.
    ///
    /// Returns:
    ///     The position of the end of the last record, in bytes.
    ///
    /// Raises:
    ///     SpanlogError: Any error of push.
    fn push_many(&self, py: Python<'_>, bodies: &Bound<'_, PyAny>) -> PyResult<u64> {
        let queue = self.0.get()?;
        let expected = "a list of bytes";
        let bodies = items("bodies", expected, bodies, |name, item| Body::new(name, item))?;
        let end = call(py, || {
            let bodies: Vec<&[u8]> = bodies.iter().map(|body| &**body).collect();
            queue.push_many(&bodies)
        })?;
        Ok(end.get())
    }

    /// Returns the reader `name`. Creates it if it does not exist; it then starts at the oldest
    /// record.
    ///
    /// All handles of the same name share one position. A queue has at most 8 readers.
    ///
    /// Args:
    ///     name: 1 to 24 ASCII letters, digits, ., _ and -. Default: "default".
    ///
    /// Returns:
    ///     A QueueReader.
    ///
    /// Raises:
    ///     InvalidError: The name is invalid.
    ///     TooLargeError: The queue already has 8 readers.
    ///     StorageError, FullError: The new reader cannot be saved.
    ///     ClosedError: The queue was closed.
    #[pyo3(signature = (name="default"))]
    fn reader(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::name)] name: &str,
    ) -> PyResult<QueueReader> {
        let queue = self.0.get()?;
        let reader = call(py, || queue.reader(name))?;
        Ok(QueueReader::new(Arc::clone(&self.0), reader))
    }

    /// Removes a reader, so that the queue no longer keeps records for it.
    ///
    /// Args:
    ///     name: Name of the reader.
    ///
    /// Raises:
    ///     InvalidError: There is no such reader.
    ///     StorageError, FullError: The removal cannot be saved. The reader exists again once the
    ///         queue is reopened.
    ///     ClosedError: The queue was closed.
    fn remove_reader(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::name)] name: &str,
    ) -> PyResult<()> {
        let queue = self.0.get()?;
        call(py, || queue.remove_reader(name))
    }

    /// Makes all records pushed and all acknowledgements made before the call durable.
    ///
    /// Raises:
    ///     StorageError, FullError: The flush failed. Close and reopen the queue, unless the
    ///         process only lacked a resource such as file descriptors: then call this again.
    ///     PoisonedError: An earlier flush failed. Close and reopen the queue.
    ///     ClosedError: The queue was closed.
    fn flush(&self, py: Python<'_>) -> PyResult<()> {
        let queue = self.0.get()?;
        call(py, || queue.flush())
    }

    /// Returns statistics of the queue and its readers.
    ///
    /// Returns:
    ///     A QueueStat.
    ///
    /// Raises:
    ///     ClosedError: The queue was closed.
    fn stat<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        reports::report(py, &self.0.call_briefly(|queue| queue.stat())?)
    }

    /// Returns the options in force.
    ///
    /// Returns:
    ///     A dict with the value of each keyword of Queue, except for `directories`.
    ///
    /// Raises:
    ///     ClosedError: The queue was closed.
    fn options<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let queue = self.0.get()?;
        to_dict(py, QueueOptions::LIST, call(py, || Ok(queue.options().values()))?)
    }

    /// Changes saved options, durably and for all processes. The others stay as they are.
    ///
    /// Args:
    ///     directories: Directories to add, or with a new role or new thresholds, a list of
    ///         Directory objects. Default: None.
    ///     **options: Keywords of Queue, such as capacity="1GiB".
    ///
    /// Returns:
    ///     A list of OptionChange.
    ///
    /// Raises:
    ///     InvalidError: A value is invalid, an option is not one that is saved, or the
    ///         queue was opened read-only.
    ///     StorageError, FullError: The change cannot be saved.
    ///     ClosedError: The queue was closed.
    #[pyo3(signature = (*, directories=None, **options))]
    fn configure<'py>(
        &self,
        py: Python<'py>,
        directories: Option<&Bound<'_, PyAny>>,
        options: Option<&Bound<'_, PyDict>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let queue = self.0.get()?;
        let mut given = QueueOptions::new();
        set_options("configure", QueueOptions::LIST, options, |name, text| given.set(name, text))?;
        given.directories = parse_directories(directories)?;
        reports::report(py, &call(py, || queue.configure(&given))?)
    }

    /// Returns what opening the queue found and recovered.
    ///
    /// Returns:
    ///     A QueueRecovery.
    ///
    /// Raises:
    ///     ClosedError: The queue was closed.
    fn recovery<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        reports::report(py, self.0.get()?.recovery())
    }

    /// Reads and checks all records kept. This changes nothing, but can take long.
    ///
    /// Returns:
    ///     A VerificationReport. Corrupt records are reported in its findings, not as an exception.
    ///
    /// Raises:
    ///     FullError: Records in use hold all mappings (see the option max_maps).
    ///     StorageError: A disk operation failed.
    ///     ClosedError: The queue was closed.
    fn verify<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let queue = self.0.get()?;
        reports::report(py, &call(py, || queue.verify())?)
    }

    /// Does the work of the background threads that is due: preallocates a segment, and flushes
    /// records and acknowledgements. For queues opened with background=False.
    ///
    /// Returns:
    ///     True if there is more to do.
    ///
    /// Raises:
    ///     InvalidError: The queue has background threads.
    ///     StorageError, PoisonedError: A flush failed.
    ///     ClosedError: The queue was closed.
    fn run(&self, py: Python<'_>) -> PyResult<bool> {
        let queue = self.0.get()?;
        let next = call(py, || queue.run())?;
        Ok(matches!(next, Next::Again | Next::Soon))
    }

    /// Flushes and closes the queue. Popped records stay valid.
    ///
    /// Calls that wait in other threads raise ClosedError. Closing a closed queue does nothing.
    ///
    /// Raises:
    ///     StorageError, PoisonedError: The queue was not closed cleanly. It is closed
    ///         nevertheless, and recovers when it is next opened.
    fn close(&self, py: Python<'_>) -> PyResult<()> {
        self.0.close(py, spanlog::Queue::close)
    }

    /// True if the queue was closed.
    #[getter]
    fn closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Root directory of the queue.
    #[getter]
    fn root(&self) -> &std::ffi::OsStr {
        self.0.inner().root().as_os_str()
    }

    fn __enter__(slf: PyRef<'_, Self>) -> PyResult<PyRef<'_, Self>> {
        slf.0.get()?;
        Ok(slf)
    }

    #[pyo3(signature = (*_exception))]
    fn __exit__(&self, py: Python<'_>, _exception: &Bound<'_, PyAny>) -> PyResult<()> {
        self.close(py)
    }

    fn __repr__(&self) -> String {
        let state = if self.closed() { "closed" } else { "open" };
        format!("<spanlog.Queue {} {state}>", self.0.inner().root().display())
    }
}

/// Converts the argument `body`.
fn body(value: &Bound<'_, PyAny>) -> PyResult<Body> {
    Body::new("body", value)
}
