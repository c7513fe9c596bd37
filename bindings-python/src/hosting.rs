//! Metrics, names of topics, and waiting for space.

use std::os::fd::AsRawFd;

use pyo3::prelude::*;

use crate::arguments;
use crate::errors::into_exception;
use crate::queue::Queue;
use crate::store::Store;
use crate::watch::wait_interruptibly;

#[pymethods]
impl Store {
    /// Returns the metrics for Prometheus.
    ///
    /// Returns:
    ///     OpenMetrics 1.0 text.
    ///
    /// Raises:
    ///     SpanlogError: Any error of cursors.
    fn metrics_text(&self, py: Python<'_>) -> PyResult<String> {
        self.detached(py, |store| Ok(store.metrics()?.metrics_text()))
    }

    /// Waits until there is space again after an append raised FullError.
    ///
    /// The space is not reserved, so the next append may fail again.
    ///
    /// Args:
    ///     timeout: Maximum time to wait, in seconds. Default: None (no limit).
    ///
    /// Returns:
    ///     True if there is space or no append has failed, False if the timeout elapsed.
    ///
    /// Raises:
    ///     InvalidError: The store was opened read-only.
    ///     ClosedError: The store was closed, or is closed during the wait.
    #[pyo3(signature = (*, timeout=None))]
    fn wait_space(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::timeout)] timeout: Option<f64>,
    ) -> PyResult<bool> {
        let store = self.inner()?;
        wait_interruptibly(py, timeout, |slice| store.wait_space(slice))
    }

    /// Returns a file descriptor that is readable whenever wait_space would not wait.
    ///
    /// Returns:
    ///     The number of the descriptor. It belongs to the store: only poll it.
    ///
    /// Raises:
    ///     StorageError: The operating system cannot create the descriptor.
    ///     SpanlogError: Any error of wait_space.
    fn space_fd(&self) -> PyResult<i32> {
        self.handle.call_briefly(|store| Ok(store.space_fd()?.as_raw_fd()))
    }
}

#[pymethods]
impl Queue {
    /// Returns the statistics for Prometheus.
    ///
    /// Returns:
    ///     OpenMetrics 1.0 text.
    ///
    /// Raises:
    ///     ClosedError: The queue was closed.
    fn metrics_text(&self) -> PyResult<String> {
        Ok(self.0.call_briefly(|queue| queue.stat())?.metrics_text())
    }

    /// Waits until there is space for the pushes that raised FullError.
    ///
    /// The space is not reserved, so the next push may fail again.
    ///
    /// Args:
    ///     timeout: Maximum time to wait, in seconds. Default: None (no limit).
    ///
    /// Returns:
    ///     True if there is space or no push has failed, False if the timeout elapsed.
    ///
    /// Raises:
    ///     ClosedError: The queue was closed, or is closed during the wait.
    #[pyo3(signature = (*, timeout=None))]
    fn wait_space(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::timeout)] timeout: Option<f64>,
    ) -> PyResult<bool> {
        let queue = self.0.get()?;
        wait_interruptibly(py, timeout, |slice| queue.wait_space(slice))
    }

    /// Returns a file descriptor that is readable whenever wait_space would not wait.
    ///
    /// Returns:
    ///     The number of the descriptor. It belongs to the queue: only poll it.
    ///
    /// Raises:
    ///     StorageError: The operating system cannot create the descriptor.
    ///     ClosedError: The queue was closed.
    fn space_fd(&self) -> PyResult<i32> {
        self.0.call_briefly(|queue| Ok(queue.space_fd()?.as_raw_fd()))
    }
}

/// Converts any name to a topic: "a/b.c" becomes "a%2Fb%2Ec".
///
/// Args:
///     name: The name. Different names give different topics.
///
/// Returns:
///     The topic.
///
/// Raises:
///     InvalidError: The name is empty, or the topic would exceed 255 bytes.
#[pyfunction]
pub fn escape_topic(#[pyo3(from_py_with = arguments::name)] name: &str) -> PyResult<String> {
    spanlog::record::escape_topic(name).map_err(into_exception)
}

/// Reverses escape_topic.
///
/// Args:
///     topic: The topic.
///
/// Returns:
///     The name that escape_topic converts to the topic.
///
/// Raises:
///     InvalidError: There is no such name.
#[pyfunction]
pub fn unescape_topic(#[pyo3(from_py_with = arguments::topic)] topic: &str) -> PyResult<String> {
    spanlog::record::unescape_topic(topic).map_err(into_exception)
}
