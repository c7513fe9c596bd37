//! Waiting for messages, with signal handling or with an event loop.

use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;

use pyo3::prelude::*;
use spanlog::internal::{Deadline, wait_readable};

use crate::arguments;
use crate::calls::{Detached, call};
use crate::time::duration;

/// How long a call waits in short slices before it sleeps on descriptors.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// How often it then checks for a signal that the system gave to another thread.
const SIGNAL_CHECK: Duration = Duration::from_secs(3);

/// Calls `wait` without the interpreter lock until it returns true or `timeout` seconds have
/// elapsed.
pub fn wait_interruptibly(
    py: Python<'_>,
    timeout: Option<f64>,
    wait: impl FnMut(Duration) -> spanlog::Result<bool> + Send,
) -> PyResult<bool> {
    wait_or_sleep(py, timeout, wait, |_| Ok(()))
}

/// Like [`wait_interruptibly`], which wakes ten times a second. Once the wait is long, it calls
/// `sleep` before each slice, which returns by the deadline and whenever `wait` may succeed.
pub fn wait_or_sleep(
    py: Python<'_>,
    timeout: Option<f64>,
    mut wait: impl FnMut(Duration) -> spanlog::Result<bool> + Send,
    mut sleep: impl FnMut(Deadline) -> spanlog::Result<()> + Send,
) -> PyResult<bool> {
    let timeout = timeout.map_or(Ok(Duration::MAX), |timeout| duration("timeout", timeout))?;
    let mut waited = Duration::ZERO;
    let end = (timeout > IDLE_AFTER).then(|| Deadline::after(timeout));
    let wait_once = |mut slice: Duration| {
        if let Some(end) = end.filter(|_| waited >= IDLE_AFTER) {
            // The slices work without descriptors, and report an error that concerns them too.
            drop(sleep(end));
            if spanlog::internal::is_interrupted() {
                return Ok(None);
            }
            slice = slice.min(end.remaining()).max(Duration::from_millis(1));
        }
        waited += slice;
        Ok(wait(slice)?.then_some(()))
    };
    Ok(call(py, || spanlog::internal::wait_in_slices(timeout, wait_once))?.is_some())
}

/// Sleeps until a descriptor is readable, a signal handler raises an exception, or `end`.
pub fn sleep_on<const N: usize>(descriptors: [BorrowedFd<'_>; N], end: Deadline) {
    while !end.remaining().is_zero()
        && !wait_readable(descriptors, end.remaining().min(SIGNAL_CHECK))
        && !spanlog::internal::is_interrupted()
    {}
}

/// Waits for new messages.
///
/// A watch is ready while there is anything newer than its last clear_event; a new watch is ready
/// if there is any message at all. To follow a queue, repeat: clear the watch, read until there are
/// no more messages, wait. Messages that arrive between clearing and waiting are not missed.
///
/// A watch uses no thread of its own. It may be used from any thread and may outlive the store.
#[pyclass(frozen, module = "spanlog")]
pub struct Watch(Detached<spanlog::Watch>);

impl Watch {
    /// Creates the Python object for a watch.
    pub fn new(watch: spanlog::Watch) -> Self {
        Self(Detached::new(watch))
    }
}

#[pymethods]
impl Watch {
    /// Waits until the watch is ready. Signals are handled during the wait.
    ///
    /// Args:
    ///     timeout: Maximum time to wait, in seconds; 0 checks without waiting. Default: None (no
    ///         limit).
    ///
    /// Returns:
    ///     True if the watch is ready, False if the timeout elapsed.
    ///
    /// Raises:
    ///     ValueError: The timeout is negative.
    ///     ClosedError: The store was closed, or is closed during the wait.
    #[pyo3(signature = (*, timeout=None))]
    fn wait(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::timeout)] timeout: Option<f64>,
    ) -> PyResult<bool> {
        wait_interruptibly(py, timeout, |slice| self.0.wait(slice))
    }

    /// Marks everything up to now as seen. The watch is ready again when there is more.
    fn clear_event(&self, py: Python<'_>) -> PyResult<()> {
        call(py, || self.0.clear_event())
    }

    /// Returns a file descriptor that is readable while the watch is ready, and after the store was
    /// closed.
    ///
    /// It belongs to the watch: only poll it, do not read, write or close it.
    ///
    /// Returns:
    ///     The number of the descriptor.
    ///
    /// Raises:
    ///     StorageError: The operating system cannot create the descriptor.
    fn fileno(&self, py: Python<'_>) -> PyResult<i32> {
        call(py, || Ok(self.0.event_fd()?.as_raw_fd()))
    }
}
