//! Methods of `Store` for its options.

use pyo3::prelude::*;
use pyo3::types::PyDict;
use spanlog::Options;

use crate::options::{parse_directories, set_options, to_dict};
use crate::reports;
use crate::store::Store;

#[pymethods]
impl Store {
    /// Returns the options in force: the saved ones as they are now, and those of this opening.
    ///
    /// Returns:
    ///     A dict with the value of each keyword of Store, except for `directories`.
    ///
    /// Raises:
    ///     ClosedError: The store was closed.
    fn options<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        to_dict(py, Options::LIST, self.detached(py, |store| Ok(store.options().values()))?)
    }

    /// Changes saved options, durably and for all processes. The others stay as they are.
    ///
    /// The options change together or not at all. This works on a full disk. To change only some
    /// thresholds, name them in a str, as in thresholds="force:80%".
    ///
    /// Args:
    ///     directories: Directories that get a role or thresholds, or are added, a list of paths or
    ///         Directory objects. Default: None.
    ///     **options: Keywords of Store, such as retention=timedelta(days=30).
    ///
    /// Returns:
    ///     A list of OptionChange.
    ///
    /// Raises:
    ///     InvalidError: A value is invalid, an option is not one that is saved, or the store was
    ///         opened read-only.
    ///     StorageError, FullError: The change cannot be saved.
    ///     ClosedError: The store was closed.
    #[pyo3(signature = (*, directories=None, **options))]
    fn configure<'py>(
        &self,
        py: Python<'py>,
        directories: Option<&Bound<'_, PyAny>>,
        options: Option<&Bound<'_, PyDict>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let mut given = Options::new();
        set_options("configure", Options::LIST, options, |name, text| given.set(name, text))?;
        given.directories = parse_directories(directories)?;
        reports::report(py, &self.detached(py, |store| store.configure(&given))?)
    }
}
