//! Conversion of call arguments. Errors name the argument, its value and what is expected.
//!
//! Each argument has a function of the same name here, for use with `from_py_with`.

use std::fmt::{Arguments, Display};
use std::path::PathBuf;

use pyo3::exceptions::{PyAttributeError, PyOverflowError, PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedStr;
use pyo3::types::{PyDateTime, PyDelta, PyDict, PyList, PyString};
use spanlog::internal::{TimeUnit, unit_of_time};
use spanlog::{Error, ErrorKind, Lease, Position};

use crate::errors::into_exception;
use crate::message::{Message, QueueRecord};
use crate::time::{DueTime, Time, floor_ms};

/// Maximum number of characters of a value that an error message shows.
const SHOWN_CHARS: usize = 60;

/// Implements [`Argument`] for types that pyo3 converts, given their descriptions for errors.
macro_rules! expected {
    ($lifetime:lifetime; $($type:ty: $text:literal,)*) => {
        $(impl<$lifetime, 'py> Argument<$lifetime, 'py> for $type {
            fn convert(name: &str, value: &$lifetime Bound<'py, PyAny>) -> PyResult<Self> {
                extract(name, $text, value)
            }
        })*
    };
}

expected! {
    'a;
    bool: "True or False",
    u32: "a whole number from 0 to 2^32 - 1",
    u64: "a whole number from 0 to 2^64 - 1",
    usize: "a whole number from 0 to 2^64 - 1",
    i32: "a whole number from -2^31 to 2^31 - 1",
    isize: "a whole number",
    &'a str: "a str",
    String: "a str",
    PyBackedStr: "a str",
    i64: "a whole number from -2^63 to 2^63 - 1",
    PathBuf: "a path",
    Vec<u32>: "a list of whole numbers from 0 to 2^32 - 1",
    Vec<PyBackedStr>: "a list of str",
}

/// A type to which arguments are converted.
pub trait Argument<'a, 'py>: Sized {
    /// Converts the value of the argument `name`.
    fn convert(name: &str, value: &'a Bound<'py, PyAny>) -> PyResult<Self>;
}

impl<'a, 'py, T: Argument<'a, 'py>> Argument<'a, 'py> for Option<T> {
    fn convert(name: &str, value: &'a Bound<'py, PyAny>) -> PyResult<Self> {
        if value.is_none() { Ok(None) } else { T::convert(name, value).map(Some) }
    }
}

impl Argument<'_, '_> for Time {
    fn convert(name: &str, value: &Bound<'_, PyAny>) -> PyResult<Self> {
        // Down, like the store's clock: a message is not older than a time taken before its append.
        Ok(Self(floor_ms(timestamp(name, value)?)))
    }
}

impl Argument<'_, '_> for DueTime {
    fn convert(name: &str, value: &Bound<'_, PyAny>) -> PyResult<Self> {
        // Up, so that a message is never early.
        Ok(Self(floor_ms(-timestamp(name, value)?).saturating_neg()))
    }
}

/// Converts a point in time to seconds since 1970.
fn timestamp(name: &str, value: &Bound<'_, PyAny>) -> PyResult<f64> {
    const EXPECTED: &str = "a number of seconds since 1970, or a datetime with a time zone";
    let seconds: f64 = if !value.is_instance_of::<PyDateTime>() {
        value.extract().map_err(|error| argument_error(name, EXPECTED, value, error))?
    } else if value.call_method0("utcoffset")?.is_none() {
        f64::NAN
    } else {
        value.call_method0("timestamp")?.extract()?
    };
    if seconds.is_nan() {
        return Err(PyValueError::new_err(format!("{name} is {value}: it must be {EXPECTED}")));
    }
    if let Some(unit) = unit_of_time(seconds as i64)
        && unit != TimeUnit::Seconds
    {
        let text = format!("{name} is {value}, which looks like {unit}: it must be {EXPECTED}");
        return Err(into_exception(Error::new(ErrorKind::Invalid, text)));
    }
    Ok(seconds)
}

/// Every argument that is a float is a duration in seconds.
impl Argument<'_, '_> for f64 {
    fn convert(name: &str, value: &Bound<'_, PyAny>) -> PyResult<Self> {
        if value.is_instance_of::<PyDelta>() {
            return value.call_method0("total_seconds")?.extract();
        }
        // Like the option of that name.
        if name == "retention"
            && let Ok(text) = value.extract::<&str>()
        {
            let mut options = spanlog::Options::new();
            options.set(name, text).map_err(into_exception)?;
            let is_unlimited = options.retention == std::time::Duration::MAX;
            return Ok(if is_unlimited { Self::INFINITY } else { options.retention.as_secs_f64() });
        }
        let expected = "a number of seconds or a timedelta";
        value.extract().map_err(|error| argument_error(name, expected, value, error))
    }
}

/// Converts the value of the argument `name`. `expected` completes the sentence "it must be ...".
fn extract<'a, 'py, T>(name: &str, expected: &str, value: &'a Bound<'py, PyAny>) -> PyResult<T>
where
    T: FromPyObject<'a, 'py>,
{
    value.extract::<T>().map_err(|error| {
        // The core checks the number of a queue, which has a smaller range than its type.
        let expected = if name == "queue" { "a whole number from 0 to 2^31 - 1" } else { expected };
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
            T: $crate::arguments::Argument<'a, 'py>,
        {
            T::convert(stringify!($name), value)
        })*
    };
}
pub(crate) use arguments;

arguments! {
    allow_offline available_bytes born_host born_time boundary by_priority copy delay deliver_at
    durable end flag from_end from_time hold_age hold_bytes id index keep_leases key keys kind
    max_attempts max_bytes max_messages max_pending max_records name offset ordered path position
    prepared_position queue queues reason reconsume_times root state sys_flag tags task time timeout
    to to_time topic ttl used_bytes verify visibility
}

/// Converts the argument `where`, which is a keyword in Rust.
pub fn condition<'a>(value: &'a Bound<'_, PyAny>) -> PyResult<Option<&'a str>> {
    Argument::convert("where", value)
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
