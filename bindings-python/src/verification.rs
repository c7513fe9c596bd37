//! Verification of a store.

use std::path::PathBuf;

use pyo3::prelude::*;
use spanlog::Options;
use spanlog::repair::Verification;

use crate::arguments;
use crate::calls::call;
use crate::options::parse_directories;
use crate::reports;

/// Reads and compares all files of the store at `root`, without opening it. Changes nothing.
///
/// The store may be closed, open in another process, or left by a process that crashed.
///
/// Args:
///     root: Root directory of the store, a path.
///     directories: Directories of the store, a list of paths or Directory objects. Default: None
///         (the registered directories).
///     allow_offline: Whether missing directories are not damage. Default: False.
///     progress: Called as progress(done, total) after each step. If it raises an exception,
///         the verification stops. Default: None.
///
/// Returns:
///     A VerificationReport. Damage is reported in its findings, not as an exception.
///
/// Raises:
///     InvalidError: There is no store at `root`.
///     ForeignError: A directory belongs to another store.
///     VersionError: A later release of spanlog wrote the store.
///     CorruptError: The registry is corrupt, and `directories` is None.
///     LockedError: Damage was found, but the store was opened in the meantime. Verify it again.
///     StorageError: A directory cannot be read.
#[pyfunction]
#[pyo3(signature = (root, *, directories=None, allow_offline=false, progress=None))]
pub fn verify<'py>(
    py: Python<'py>,
    #[pyo3(from_py_with = arguments::root)] root: PathBuf,
    directories: Option<&Bound<'py, PyAny>>,
    #[pyo3(from_py_with = arguments::allow_offline)] allow_offline: bool,
    #[pyo3(from_py_with = arguments::progress)] progress: Option<&Bound<'py, PyAny>>,
) -> PyResult<Bound<'py, PyAny>> {
    let mut options = Options::new().allow_offline(allow_offline);
    options.directories = parse_directories(directories)?;
    let verification = call(py, || Verification::new(root, &options))?;
    run_verification(py, verification, progress)
}

/// Runs a verification and returns its result. Signals are handled between two steps.
pub fn run_verification<'py>(
    py: Python<'py>,
    mut verification: Verification,
    progress: Option<&Bound<'py, PyAny>>,
) -> PyResult<Bound<'py, PyAny>> {
    while let Some(step) = call(py, || verification.step())? {
        py.check_signals()?;
        if let Some(progress) = progress {
            progress.call1((step.done, step.total))?;
        }
    }
    reports::report(py, verification.report())
}
