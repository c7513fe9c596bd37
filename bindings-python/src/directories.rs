//! Methods of `Store` for its directories.

use std::path::PathBuf;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use spanlog::report::Usage;

use crate::arguments;
use crate::calls::call;
use crate::options::directory;
use crate::store::Store;

#[pymethods]
impl Store {
    /// Adds a directory to the open store, and creates it if necessary.
    ///
    /// It is available for the next new segment.
    ///
    /// Args:
    ///     path: A path, or a Directory with its own role and thresholds.
    ///
    /// Raises:
    ///     InvalidError: It is one of the store's directories, is nested with one, or contains
    ///         segments, or the store was opened read-only.
    ///     ForeignError: It belongs to another store.
    ///     LockedError: Another process uses it.
    ///     StorageError, FullError: It cannot be written.
    ///     OfflineError: It was removed while its disk was frozen, and that has not ended.
    ///     ClosedError: The store was closed.
    fn add_directory(&self, py: Python<'_>, path: &Bound<'_, PyAny>) -> PyResult<()> {
        let store = self.inner()?;
        let options = directory("path", path)?;
        call(py, || store.add_directory(&options))
    }

    /// Overrides the disk usage of a directory, for quotas that its file system does not report.
    ///
    /// Without used_bytes and available_bytes, the override ends. Closing the store ends it, too.
    ///
    /// Args:
    ///     path: Path of one of the store's directories.
    ///     used_bytes: Used space in bytes. Default: None.
    ///     available_bytes: Free space in bytes. Default: None.
    ///
    /// Raises:
    ///     ValueError: Only one of used_bytes and available_bytes was passed.
    ///     InvalidError: The store has no such directory or was opened read-only.
    ///     ClosedError: The store was closed.
    #[pyo3(signature = (path, *, used_bytes=None, available_bytes=None))]
    fn set_usage(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::path)] path: PathBuf,
        #[pyo3(from_py_with = arguments::used_bytes)] used_bytes: Option<u64>,
        #[pyo3(from_py_with = arguments::available_bytes)] available_bytes: Option<u64>,
    ) -> PyResult<()> {
        let store = self.inner()?;
        let usage = match (used_bytes, available_bytes) {
            (Some(used), Some(available)) => Usage::new(used, available),
            (None, None) => None,
            _ => {
                return Err(PyValueError::new_err(
                    "pass both used_bytes and available_bytes, or neither",
                ));
            }
        };
        call(py, || store.set_usage(path, usage))
    }
}
