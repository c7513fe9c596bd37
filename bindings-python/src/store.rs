//! The Python class `Store`: waiting, maintenance and closing.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use spanlog::{Next, Position, QueueOffset, Task};

use crate::calls::call;
use crate::errors::into_exception;
use crate::handle::Handle;
use crate::verification::run_verification;
use crate::watch::{Watch, wait_interruptibly};
use crate::{arguments, reports};

/// An open store, as returned by spanlog.open. A with statement closes it at the end of the block.
///
/// All methods may be called from any thread at the same time.
#[pyclass(frozen, module = "spanlog")]
pub struct Store {
    pub handle: Handle<spanlog::Store>,
}

impl Store {
    /// Creates the Python object for an open store.
    pub fn new(store: spanlog::Store) -> Self {
        let is_shared = store.options().shared;
        Self { handle: Handle::new("store", store, is_shared) }
    }

    /// Returns the store of the core. Fails if it was closed or belongs to the parent process.
    pub fn inner(&self) -> PyResult<&spanlog::Store> {
        self.handle.get()
    }

    /// Calls the core without the interpreter lock.
    pub fn detached<T: Send>(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&spanlog::Store) -> spanlog::Result<T> + Send,
    ) -> PyResult<T> {
        let store = self.inner()?;
        call(py, || work(store))
    }
}

#[pymethods]
impl Store {
    /// Reads and compares all files of the store, while it is in use.
    ///
    /// Args:
    ///     progress: Called as progress(done, total) after each step. If it raises an
    ///         exception, the verification stops. Default: None.
    ///
    /// Returns:
    ///     A Verification. Damage is reported in its findings, not as an exception.
    ///
    /// Raises:
    ///     StorageError: A directory cannot be read.
    ///     ClosedError: The store was closed.
    #[pyo3(signature = (*, progress=None))]
    fn verify<'py>(
        &self,
        py: Python<'py>,
        #[pyo3(from_py_with = arguments::progress)] progress: Option<&Bound<'py, PyAny>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let store = self.inner()?;
        let verification = call(py, || spanlog::Verification::of(store))?;
        run_verification(py, verification, progress)
    }

    /// Returns what opening the store found and repaired.
    ///
    /// Returns:
    ///     A Recovery.
    ///
    /// Raises:
    ///     ClosedError: The store was closed.
    fn recovery<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        reports::report(py, self.inner()?.recovery())
    }

    /// Picks up new messages and deleted segments in a store that was opened read-only while
    /// another process writes to it.
    ///
    /// Methods that wait do this by themselves.
    ///
    /// Returns:
    ///     True if there were any.
    ///
    /// Raises:
    ///     StorageError, OfflineError, CorruptError: The store's files cannot be read.
    ///     ClosedError: The store was closed.
    fn refresh(&self, py: Python<'_>) -> PyResult<bool> {
        let store = self.inner()?;
        call(py, || store.refresh())
    }

    /// Waits until a queue has a readable message at or after an offset. The queue need not exist
    /// yet.
    ///
    /// Signals are handled during the wait.
    ///
    /// Args:
    ///     topic: The topic.
    ///     queue: Number of the queue within the topic. Default: 0.
    ///     offset: The queue offset. Default: 0.
    ///     timeout: Maximum time to wait, in seconds; 0 checks without waiting. Default: None (no
    ///         limit).
    ///
    /// Returns:
    ///     True if there is a message, False if the timeout elapsed.
    ///
    /// Raises:
    ///     ValueError: The timeout is negative.
    ///     ClosedError: The store was closed, or is closed during the wait.
    #[pyo3(signature = (topic, queue=0, offset=0, *, timeout=None))]
    fn wait(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::topic)] topic: &str,
        #[pyo3(from_py_with = arguments::queue)] queue: u32,
        #[pyo3(from_py_with = arguments::offset)] offset: u64,
        #[pyo3(from_py_with = arguments::timeout)] timeout: Option<f64>,
    ) -> PyResult<bool> {
        let store = self.inner()?;
        wait_interruptibly(py, timeout, |slice| {
            store.wait(topic, queue, QueueOffset::new(offset), slice)
        })
    }

    /// Waits until the readable part of the log extends past a position. Otherwise like wait.
    ///
    /// Args:
    ///     position: Position in bytes, such as Receipt.end.
    ///     timeout: Maximum time to wait, in seconds; 0 checks without waiting. Default: None (no
    ///         limit).
    ///
    /// Returns:
    ///     True if it does, False if the timeout elapsed.
    ///
    /// Raises:
    ///     ValueError: The timeout is negative.
    ///     ClosedError: The store was closed, or is closed during the wait.
    #[pyo3(signature = (position, *, timeout=None))]
    fn wait_appended(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::position)] position: u64,
        #[pyo3(from_py_with = arguments::timeout)] timeout: Option<f64>,
    ) -> PyResult<bool> {
        let store = self.inner()?;
        wait_interruptibly(py, timeout, |slice| store.wait_appended(Position::new(position), slice))
    }

    /// Creates a watch for a queue, a topic or the end of the log.
    ///
    /// Args:
    ///     topic: The topic. Default: None (the end of the log).
    ///     queue: Number of the queue within the topic. Default: None (all queues of the topic).
    ///
    /// Returns:
    ///     A Watch.
    ///
    /// Raises:
    ///     ValueError: A queue was passed without a topic.
    ///     ClosedError: The store was closed.
    #[pyo3(signature = (topic=None, queue=None))]
    fn watch(
        &self,
        #[pyo3(from_py_with = arguments::topic)] topic: Option<&str>,
        #[pyo3(from_py_with = arguments::queue)] queue: Option<u32>,
    ) -> PyResult<Watch> {
        if topic.is_none() && queue.is_some() {
            return Err(PyValueError::new_err("queue requires a topic"));
        }
        let watch = self.handle.call_briefly(|store| match topic {
            Some(topic) => store.watch(topic, queue),
            None => store.watch_appended(),
        })?;
        Ok(Watch::new(watch))
    }

    /// Runs one step of background work, in a store opened with background=False.
    ///
    /// Args:
    ///     task: "flush", "index", "checkpoint", "probe" (measure disk usage), "clean", "deliver"
    ///         (delayed messages), "prepare" (preallocate the next segment) or "move" (segments
    ///         between directories).
    ///
    /// Returns:
    ///     True if there is more to do.
    ///
    /// Raises:
    ///     ValueError: The task is unknown.
    ///     InvalidError: The store has background threads or was opened read-only.
    ///     SpanlogError: Any error of the step, which may be run again.
    ///     ClosedError: The store was closed.
    fn run(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::task)] task: &str,
    ) -> PyResult<bool> {
        let store = self.inner()?;
        let task: Task = task.parse().map_err(into_exception)?;
        let next = call(py, || store.run(task))?;
        Ok(matches!(next, Next::Again | Next::Soon))
    }

    /// Closes the store after making everything durable. Messages and their buffers stay valid.
    ///
    /// Waiting threads get ClosedError. Closing a closed store does nothing.
    ///
    /// Raises:
    ///     StorageError, FullError, PoisonedError, CorruptError: The store was not closed cleanly.
    ///         It is closed nevertheless, and the next open recovers it.
    fn close(&self, py: Python<'_>) -> PyResult<()> {
        self.handle.close(py, spanlog::Store::close)
    }

    /// True if the store was closed.
    #[getter]
    fn closed(&self) -> bool {
        self.handle.is_closed()
    }

    /// Root directory of the store.
    #[getter]
    fn root(&self) -> &std::ffi::OsStr {
        self.handle.inner().root().as_os_str()
    }

    fn __enter__(slf: PyRef<'_, Self>) -> PyResult<PyRef<'_, Self>> {
        slf.inner()?;
        Ok(slf)
    }

    #[pyo3(signature = (*_exception))]
    fn __exit__(&self, py: Python<'_>, _exception: &Bound<'_, PyAny>) -> PyResult<()> {
        self.close(py)
    }

    fn __repr__(&self) -> String {
        let state = if self.closed() { "closed" } else { "open" };
        format!("<spanlog.Store {} {state}>", self.handle.inner().root().display())
    }
}
