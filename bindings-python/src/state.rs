//! The state: a table for the host's metadata.

use pyo3::prelude::*;
use pyo3::pybacked::PyBackedStr;
use pyo3::types::{PyDict, PyMapping};
use spanlog::state::StateUpdate;

use crate::arguments::{self, Argument, argument_error};
use crate::new_message::Body;
use crate::store::Store;
use crate::time::duration;

#[pymethods]
impl Store {
    /// Returns a value of the state.
    ///
    /// The state is a table for metadata, such as subscriptions, which retention never deletes.
    ///
    /// Args:
    ///     key: The key.
    ///
    /// Returns:
    ///     bytes, or None if the key does not exist or has expired.
    ///
    /// Raises:
    ///     CorruptError, VersionError, StorageError: The file of the state cannot be read.
    ///     ClosedError: The store was closed.
    fn state(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::key)] key: &str,
    ) -> PyResult<Option<Vec<u8>>> {
        self.detached(py, |store| store.state(key))
    }

    /// Returns the entries of the state whose keys start with a prefix.
    ///
    /// Args:
    ///     prefix: The text with which the keys start. Default: "" (all keys).
    ///     after: Return only later keys than this one, such as the last key of the previous call.
    ///         Default: None.
    ///     max_entries: Maximum number of entries. Default: None (all).
    ///
    /// Returns:
    ///     A dict of str to bytes, in the order of the keys.
    ///
    /// Raises:
    ///     SpanlogError: Any error of state.
    #[pyo3(signature = (prefix="", *, after=None, max_entries=None))]
    fn scan_state<'py>(
        &self,
        py: Python<'py>,
        #[pyo3(from_py_with = names::prefix)] prefix: &str,
        #[pyo3(from_py_with = names::after)] after: Option<&str>,
        #[pyo3(from_py_with = names::max_entries)] max_entries: Option<usize>,
    ) -> PyResult<Bound<'py, PyDict>> {
        let max_entries = max_entries.unwrap_or(usize::MAX);
        let found = PyDict::new(py);
        for entry in self.detached(py, |store| store.scan_state(prefix, after, max_entries))? {
            found.set_item(entry.key, entry.value)?;
        }
        Ok(found)
    }

    /// Sets or removes a value of the state.
    ///
    /// Args:
    ///     key: 1 to 1024 bytes in UTF-8, without NUL.
    ///     value: bytes, a str, or a dict or list for JSON; at most 8 MiB. None removes the key.
    ///     ttl: Time after which the entry expires, in seconds. Default: None (never).
    ///     durable: Whether to wait until the change survives a power failure. Default: False
    ///         (wait only if an append would).
    ///
    /// Raises:
    ///     SpanlogError: Any error of update_state.
    #[pyo3(signature = (key, value, *, ttl=None, durable=false))]
    fn set_state(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::key)] key: &str,
        #[pyo3(from_py_with = value)] value: Option<Body>,
        #[pyo3(from_py_with = names::ttl)] ttl: Option<f64>,
        #[pyo3(from_py_with = arguments::durable)] durable: bool,
    ) -> PyResult<()> {
        let update = new_update(ttl, durable)?.set(key, value.as_deref());
        self.detached(py, |store| store.update_state(&update)).map(drop)
    }

    /// Sets or removes a value of the state, if the key has the expected value.
    ///
    /// Args:
    ///     key: The key.
    ///     expected: The value that the key must have, or None if it must not exist.
    ///     value: The new value. None removes the key.
    ///     ttl: As in set_state. Default: None.
    ///     durable: As in set_state. Default: False.
    ///
    /// Returns:
    ///     True if the change was made.
    ///
    /// Raises:
    ///     SpanlogError: Any error of update_state.
    #[pyo3(signature = (key, expected, value, *, ttl=None, durable=false))]
    fn compare_and_set_state(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::key)] key: &str,
        #[pyo3(from_py_with = expected)] expected: Option<Body>,
        #[pyo3(from_py_with = value)] value: Option<Body>,
        #[pyo3(from_py_with = names::ttl)] ttl: Option<f64>,
        #[pyo3(from_py_with = arguments::durable)] durable: bool,
    ) -> PyResult<bool> {
        let update = new_update(ttl, durable)?.expect(key, expected.as_deref());
        let update = update.set(key, value.as_deref());
        self.detached(py, |store| store.update_state(&update))
    }

    /// Changes several values of the state atomically, if all expectations hold.
    ///
    /// Changes have the durability of appends, and are ordered with them.
    ///
    /// Args:
    ///     changes: A dict of keys to their new values. None removes a key.
    ///     expected: A dict of keys to the values that they must have. None means that the key
    ///         must not exist. Default: None.
    ///     ttl: As in set_state, for all new values. Default: None.
    ///     durable: As in set_state. Default: False.
    ///
    /// Returns:
    ///     True if all changes were made, False if none was.
    ///
    /// Raises:
    ///     InvalidError: A key is invalid, ttl is 0, or the store was opened read-only.
    ///     TooLargeError: A value exceeds 8 MiB, the update 32 MiB, or the state 256 MiB.
    ///     SpanlogError: Any error of append or state.
    #[pyo3(signature = (changes, *, expected=None, ttl=None, durable=false))]
    fn update_state(
        &self,
        py: Python<'_>,
        changes: &Bound<'_, PyAny>,
        expected: Option<&Bound<'_, PyAny>>,
        #[pyo3(from_py_with = names::ttl)] ttl: Option<f64>,
        #[pyo3(from_py_with = arguments::durable)] durable: bool,
    ) -> PyResult<bool> {
        let changes = entries("changes", changes)?;
        let expected = expected.map(|expected| entries("expected", expected)).transpose()?;
        let mut update = new_update(ttl, durable)?;
        for (key, value) in &changes {
            update = update.set(key, value.as_deref());
        }
        for (key, value) in expected.iter().flatten() {
            update = update.expect(key, value.as_deref());
        }
        self.detached(py, |store| store.update_state(&update))
    }
}

mod names {
    crate::arguments::arguments! { after max_entries prefix ttl }
}

fn new_update<'a>(ttl: Option<f64>, durable: bool) -> PyResult<StateUpdate<'a>> {
    let ttl =
        ttl.filter(|&ttl| ttl != f64::INFINITY).map(|ttl| duration("ttl", ttl)).transpose()?;
    Ok(StateUpdate::new().ttl(ttl).durable(durable))
}

fn optional_bytes(name: &str, object: &Bound<'_, PyAny>) -> PyResult<Option<Body>> {
    (!object.is_none()).then(|| Body::new(name, object)).transpose()
}

fn value(object: &Bound<'_, PyAny>) -> PyResult<Option<Body>> {
    optional_bytes("value", object)
}

fn expected(object: &Bound<'_, PyAny>) -> PyResult<Option<Body>> {
    optional_bytes("expected", object)
}

/// Converts the argument `name`, a mapping of keys to values or None.
fn entries(name: &str, object: &Bound<'_, PyAny>) -> PyResult<Vec<(PyBackedStr, Option<Body>)>> {
    let wrong_type = |error| argument_error(name, "a dict of str to bytes or None", object, error);
    let mapping = object.cast::<PyMapping>().map_err(|error| wrong_type(error.into()))?;
    let entry = |item: Bound<'_, PyAny>| {
        Ok((PyBackedStr::convert("key", &item.get_item(0)?)?, value(&item.get_item(1)?)?))
    };
    mapping.items()?.iter().map(entry).collect()
}
