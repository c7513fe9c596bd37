//! Conversion of reports of the core into the classes of `spanlog.reports`.

use pyo3::call::PyCallArgs;
use pyo3::prelude::*;
use serde::Serialize;

type Object<'py> = PyResult<Bound<'py, PyAny>>;

/// Creates an object of a class of `spanlog.reports` from its fields, in order.
pub fn object<'py>(py: Python<'py>, class: &str, fields: impl PyCallArgs<'py>) -> Object<'py> {
    py.import("spanlog.reports")?.getattr(class)?.call1(fields)
}

/// Converts a report, a list of reports, or a part of a report.
pub fn report<'py>(py: Python<'py>, report: &impl Serialize) -> Object<'py> {
    let text = serde_json::to_string(report).expect("the fields of reports have names");
    object(py, "parse", (text,))
}

/// Creates `Bounds`. Faster than `report`, because programs call it often.
pub fn bounds(py: Python<'_>, bounds: spanlog::read::Bounds) -> Object<'_> {
    object(py, "Bounds", (bounds.min.get(), bounds.max.get()))
}
