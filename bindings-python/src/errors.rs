//! Conversion of errors of the core into the exceptions of `spanlog.errors`.

use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyDict;

/// The function `spanlog.errors.exception`, which selects the class.
static EXCEPTION: PyOnceLock<Py<PyAny>> = PyOnceLock::new();

/// Converts an error into an exception.
pub fn into_exception(error: spanlog::Error) -> PyErr {
    exception(&error)
}

/// Returns the exception for an error that the caller keeps.
pub fn exception(error: &spanlog::Error) -> PyErr {
    Python::attach(|py| match create(py, error) {
        Ok(exception) => PyErr::from_value(exception),
        Err(other) => other,
    })
}

/// Returns the exception for a `name` (store or queue) that was opened before this process was
/// forked.
pub fn forked(py: Python<'_>, name: &str) -> PyErr {
    let class = py.import("spanlog.errors").and_then(|module| module.getattr("ForkedError"));
    let text = format!(
        "the {name} belongs to the parent process: open it after the fork, or use a store with \
         shared=True"
    );
    match class.and_then(|class| class.call1((text,))) {
        Ok(exception) => PyErr::from_value(exception),
        Err(other) => other,
    }
}

/// Turns `ClosedError` into the end of an iteration. Its subclass `ForkedError` remains an error,
/// because the workers of a child must not end as if there was nothing to do.
pub fn end_if_closed<T>(py: Python<'_>, next: PyResult<Option<T>>) -> PyResult<Option<T>> {
    let Err(error) = next else { return next };
    let closed = py.import("spanlog.errors")?.getattr("ClosedError")?;
    if error.get_type(py).is(&closed) { Ok(None) } else { Err(error) }
}

fn create<'py>(py: Python<'py>, error: &spanlog::Error) -> PyResult<Bound<'py, PyAny>> {
    let function = EXCEPTION.get_or_try_init(py, || {
        PyResult::Ok(py.import("spanlog.errors")?.getattr("exception")?.unbind())
    })?;
    let details = PyDict::new(py);
    details.set_item("message", error.message())?;
    details.set_item("path", error.path().map(|path| path.as_os_str()))?;
    details.set_item("offset", error.offset())?;
    details.set_item("limit", error.limit())?;
    if let Some(range) = error.range() {
        let class = py.import("builtins")?.getattr("range")?;
        details.set_item("range", class.call1((range.start, range.end))?)?;
    }
    details.set_item("topic", error.topic())?;
    details.set_item("errno", error.raw_os_error())?;
    function.bind(py).call1((error.kind().name(), error.to_string(), details))
}
