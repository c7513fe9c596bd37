//! Conversion of call arguments. Errors name the argument, its value and what is expected.
//!
//! Each argument has a function of the same name here, for use with `from_py_with`.

use std::fmt::{Arguments, Display};
use std::path::PathBuf;

use pyo3::exceptions::{PyAttributeError, PyOverflowError, PyTypeError};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedStr;
use pyo3::types::{PyDict, PyList, PyString};
use spanlog::{Error, ErrorKind, Lease, Position};

use crate::errors::into_exception;
use crate::message::{Message, QueueRecord};

/// Maximum number of characters of a value that an error message shows.
const SHOWN_CHARS: usize = 60;

/// A type of arguments, with its description for error messages.
pub trait Expected {
    /// The description, which completes the sentence "it must be ...".
    const EXPECTED: &'static str;
}

/// Defines the descriptions of types.
macro_rules! expected {
    ($($type:ty: $text:literal,)*) => {
        $(impl Expected for $type {
            const EXPECTED: &'static str = $text;
        })*
    };
}

expected! {
    bool: "True or False",
    u32: "a whole number from 0 to 2^32 - 1",
    u64: "a whole number from 0 to 2^64 - 1",
    usize: "a whole number from 0 to 2^64 - 1",
    i32: "a whole number from -2^31 to 2^31 - 1",
    i64: "a whole number from -2^63 to 2^63 - 1",
    isize: "a whole number",
    f64: "a number",
    &str: "a str",
    String: "a str",
    PyBackedStr: "a str",
    &[u8]: "bytes",
    PathBuf: "a path",
    Vec<u32>: "a list of whole numbers from 0 to 2^32 - 1",
    Vec<PyBackedStr>: "a list of str",
}

impl<T: Expected> Expected for Option<T> {
    const EXPECTED: &'static str = T::EXPECTED;
}

/// Converts the value of the argument `name`.
pub fn extract<'a, 'py, T>(name: &str, value: &'a Bound<'py, PyAny>) -> PyResult<T>
where
    T: FromPyObject<'a, 'py> + Expected,
{
    value.extract::<T>().map_err(|error| {
        // The core checks the number of a queue, which has a smaller range than its type.
        let expected =
            if name == "queue" { "a whole number from 0 to 2^31 - 1" } else { T::EXPECTED };
        argument_error(name, expected, value, error.into())
    })
}

/// Returns the error for a value that has the wrong type or is out of range. Other errors are
/// returned unchanged.
#[cold]
pub fn argument_error(
    name: impl Display,
    expected: &str,
    value: &Bound<'_, PyAny>,
    error: PyErr,
) -> PyErr {
    let py = value.py();
    let text = || {
        let shown: String = format!("{value:?}").chars().take(SHOWN_CHARS).collect();
        format!("{name} is {shown}: it must be {expected}")
    };
    if error.is_instance_of::<PyOverflowError>(py) {
        PyOverflowError::new_err(text())
    } else if error.is_instance_of::<PyTypeError>(py)
        || error.is_instance_of::<PyAttributeError>(py)
    {
        PyTypeError::new_err(text())
    } else {
        error
    }
}

/// Defines a conversion function for each of these arguments.
macro_rules! arguments {
    ($($name:ident)*) => {
        $(pub fn $name<'a, 'py, T>(value: &'a pyo3::Bound<'py, pyo3::PyAny>) -> pyo3::PyResult<T>
        where
            T: pyo3::FromPyObject<'a, 'py> + $crate::arguments::Expected,
        {
            $crate::arguments::extract(stringify!($name), value)
        })*
    };
}
pub(crate) use arguments;

arguments! {
    allow_offline available_bytes born_host born_ms boundary by_priority copy delay deliver_at_ms
    durable end flag from_end from_ms hold_age_ms hold_bytes id index keep_leases key keys kind
    max_attempts max_bytes max_messages max_pending max_records name offset ordered path position
    prepared_position queue queues reason reconsume_times root state sys_flag tags task time time_ms
    timeout to to_ms topic ttl used_bytes verify
}

/// Converts the argument `where`, which is a keyword in Rust.
pub fn condition<'a>(value: &'a Bound<'_, PyAny>) -> PyResult<Option<&'a str>> {
    extract("where", value)
}

/// Converts a message that a cursor has delivered, or its lease.
pub fn lease(value: &Bound<'_, PyAny>) -> PyResult<Lease> {
    let Ok(message) = value.cast::<Message>() else {
        let expected = "a spanlog.Message or its lease";
        let text = value.extract::<&str>();
        let text = text.map_err(|error| argument_error("message", expected, value, error))?;
        return text.parse().map_err(into_exception);
    };
    message.get().lease.ok_or_else(|| {
        into_exception(Error::new(ErrorKind::Invalid, "the message was not delivered by a cursor"))
    })
}

/// Converts a visibility time in milliseconds, which may be `math.inf`.
pub fn visibility_ms(value: &Bound<'_, PyAny>) -> PyResult<Option<u64>> {
    if value.extract::<f64>().is_ok_and(|ms| ms == f64::INFINITY) {
        return Ok(Some(u64::MAX));
    }
    extract("visibility_ms", value)
}

/// Converts a record that was popped, or its end, to that position.
pub fn record_end(value: &Bound<'_, PyAny>) -> PyResult<Position> {
    if let Ok(record) = value.cast::<QueueRecord>() {
        return Ok(record.get().0.end);
    }
    let expected = "a spanlog.QueueRecord or its end";
    let end = value.extract().map_err(|error| argument_error("record", expected, value, error))?;
    Ok(Position::new(end))
}

/// Checks the callback for the progress of a verification.
pub fn progress<'a, 'py>(value: &'a Bound<'py, PyAny>) -> PyResult<Option<&'a Bound<'py, PyAny>>> {
    if value.is_none() || value.is_callable() {
        Ok(Some(value).filter(|value| !value.is_none()))
    } else {
        let expected = "a function with the parameters done and total";
        Err(argument_error("progress", expected, value, PyTypeError::new_err(())))
    }
}

/// Converts each item of the list `name` with `make`, which also gets the name of the item for
/// errors.
pub fn items<'py, T>(
    name: &str,
    expected: &str,
    list: &Bound<'py, PyAny>,
    make: impl Fn(Arguments<'_>, &Bound<'py, PyAny>) -> PyResult<T>,
) -> PyResult<Vec<T>> {
    // Their characters and keys would pass for items.
    if list.is_instance_of::<PyString>() || list.is_instance_of::<PyDict>() {
        return Err(argument_error(name, expected, list, PyTypeError::new_err(())));
    }
    let items = list.try_iter().map_err(|error| argument_error(name, expected, list, error))?;
    let mut made = Vec::with_capacity(list.cast::<PyList>().map_or(0, |list| list.len()));
    for (at, item) in items.enumerate() {
        made.push(make(format_args!("{name}[{at}]"), &item?)?);
    }
    Ok(made)
}

/// Names and values of properties.
pub type Properties = Vec<(PyBackedStr, PyBackedStr)>;

/// Converts the properties of a message, a dictionary of strings.
pub fn properties(value: &Bound<'_, PyAny>) -> PyResult<Option<Properties>> {
    if value.is_none() {
        return Ok(None);
    }
    let wrong_type =
        |error: PyErr| argument_error("properties", "a dict of str to str", value, error);
    let pairs = value.cast::<PyDict>().map_err(|error| wrong_type(error.into()))?;
    let pair = |(name, value): (Bound<'_, PyAny>, Bound<'_, PyAny>)| {
        Ok((name.extract::<PyBackedStr>()?, value.extract::<PyBackedStr>()?))
    };
    pairs.iter().map(pair).collect::<PyResult<_>>().map(Some).map_err(wrong_type)
}
