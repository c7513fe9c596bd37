//! Methods of `Cursor` that count, list and purge jobs, and send dead letters back.

use pyo3::prelude::*;

use crate::calls::call;
use crate::cursors::Cursor;
use crate::options::parse_choice;
use crate::{arguments, reports};

#[pymethods]
impl Cursor {
    /// Returns the number of jobs that are ready, running, delayed and dead.
    ///
    /// Returns:
    ///     JobCounts.
    ///
    /// Raises:
    ///     SpanlogError: Any error of Store.job_counts.
    ///     ClosedError: The cursor or its store was closed.
    fn counts<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let cursor = self.inner()?;
        reports::report(py, &call(py, || cursor.counts())?)
    }

    /// Returns the first jobs in a state, without delivering them. See Store.jobs.
    ///
    /// Args:
    ///     state: "ready", "running", "delayed" or "dead". Default: "ready".
    ///     max_messages: Maximum number of jobs. Default: 256.
    ///
    /// Returns:
    ///     A list of JobReport.
    ///
    /// Raises:
    ///     SpanlogError: Any error of Store.jobs.
    ///     ClosedError: The cursor or its store was closed.
    #[pyo3(signature = (state="ready", *, max_messages=256))]
    fn jobs<'py>(
        &self,
        py: Python<'py>,
        #[pyo3(from_py_with = arguments::state)] state: &str,
        #[pyo3(from_py_with = arguments::max_messages)] max_messages: usize,
    ) -> PyResult<Bound<'py, PyAny>> {
        let cursor = self.inner()?;
        let state = parse_choice(state)?;
        reports::report(py, &call(py, || cursor.jobs(state, max_messages))?)
    }

    /// Discards the jobs in a state, durably. Workers keep the jobs that they run. See Store.purge.
    ///
    /// Args:
    ///     state: "ready", "delayed" or "dead". Default: "ready".
    ///
    /// Returns:
    ///     The number of discarded jobs.
    ///
    /// Raises:
    ///     SpanlogError: Any error of Store.purge.
    ///     ClosedError: The cursor or its store was closed.
    #[pyo3(signature = (state="ready"))]
    fn purge(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::state)] state: &str,
    ) -> PyResult<u64> {
        let cursor = self.inner()?;
        let state = parse_choice(state)?;
        call(py, || cursor.purge(state))
    }

    /// Sends the dead letters back to this cursor, with all their attempts. See Store.redrive.
    ///
    /// Args:
    ///     max_messages: Maximum number of jobs, oldest first. Default: None (all).
    ///
    /// Returns:
    ///     The number of jobs that were sent back.
    ///
    /// Raises:
    ///     SpanlogError: Any error of Store.redrive.
    ///     ClosedError: The cursor or its store was closed.
    #[pyo3(signature = (*, max_messages=None))]
    fn redrive(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::max_messages)] max_messages: Option<u32>,
    ) -> PyResult<u64> {
        let cursor = self.inner()?;
        call(py, || cursor.redrive(max_messages))
    }
}
