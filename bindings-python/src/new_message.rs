//! Messages to append, as callers pass them.

use std::fmt::Display;
use std::net::SocketAddr;
use std::ops::Deref;

use pyo3::buffer::PyBuffer;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::pybacked::{PyBackedBytes, PyBackedStr};
use pyo3::types::{IntoPyDict, PyBytes, PyDict, PyList, PyString};
use spanlog::Message;

use crate::arguments::{self, Properties, argument_error};
use crate::time::{DueTime, Time, milliseconds};

/// A body that cannot change while other Python code runs: `bytes` and `str` are borrowed, other
/// buffers are copied.
pub enum Body {
    /// A `bytes` object of the caller.
    Borrowed(PyBackedBytes),
    /// A `str` of the caller, or the JSON of a `dict` or `list`.
    Text(PyBackedStr),
    /// A copy of another buffer.
    Copied(Vec<u8>),
}

impl Deref for Body {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Text(text) => text.as_bytes(),
            Self::Copied(bytes) => bytes,
        }
    }
}

impl Body {
    /// Converts the argument `name`.
    pub fn new(name: impl Display, object: &Bound<'_, PyAny>) -> PyResult<Self> {
        Self::convert(name, "bytes, a str, or a dict or list for JSON", object)
    }

    fn convert(name: impl Display, expected: &str, object: &Bound<'_, PyAny>) -> PyResult<Self> {
        if let Ok(bytes) = object.cast::<PyBytes>() {
            return Ok(Self::Borrowed(bytes.clone().into()));
        }
        if object.is_instance_of::<PyString>() {
            return object.extract().map(Self::Text);
        }
        if object.is_instance_of::<PyDict>() || object.is_instance_of::<PyList>() {
            return to_json(object).map(Self::Text);
        }
        let buffer = PyBuffer::<u8>::get(object)
            .map_err(|error| argument_error(name, expected, object, error))?;
        Ok(Self::Copied(buffer.to_vec(object.py())?))
    }
}

/// Returns compact JSON that all languages can parse, which excludes NaN.
fn to_json(object: &Bound<'_, PyAny>) -> PyResult<PyBackedStr> {
    let py = object.py();
    let options = [("allow_nan", false)].into_py_dict(py)?;
    options.set_item("separators", (",", ":"))?;
    py.import("json")?.call_method("dumps", (object,), Some(&options))?.extract()
}

/// A message to append, for use where a body is not enough.
///
/// Args:
///     body: Bytes or another buffer, a str, or a dict or list for JSON.
///     tags: The tags, by which consumers filter messages. Default: None.
///     keys: A list of keys, by which the message can be looked up. Default: None.
///     properties: Additional properties, a dict of str to str. Default: None.
///     flag: A 32-bit number whose meaning the application defines. Default: 0.
///     sys_flag: RocketMQ's system flags. With bit 1 set, the body must already be compressed.
///         Default: 0.
///     born_time: When the message was created, in seconds since 1970. Default: None (the store
///         time).
///     born_host: Address of the producer, "address:port". Default: None ("127.0.0.1:0").
///     reconsume_times: How many times the message was sent back for redelivery. Default: 0.
///     prepared_position: Position of the prepared message if this message commits a transaction.
///         Default: 0.
///     delay: Time until the message appears in its topic, in seconds: at most 3,650 days. The
///         receipt then refers to the system topic in which it waits. Default: None.
///     deliver_at: When the message appears in its topic, in seconds since 1970.
///         Default: None.
///     id: An id that makes the call safe to repeat: if the topic has had this id within the
///         option id_window, nothing is stored. Default: None.
///     ttl: Time after which cursors no longer deliver the message, in seconds from the append
///         or from the end of the delay. Default: None (no limit).
///
/// Raises:
///     ValueError: born_host is not an address with a port, delay is negative, or ttl is not
///         positive.
#[pyclass(frozen, module = "spanlog")]
pub struct NewMessage {
    body: Body,
    tags: Option<PyBackedStr>,
    keys: Vec<PyBackedStr>,
    properties: Properties,
    flag: i32,
    sys_flag: i32,
    born_ms: Option<i64>,
    born_host: Option<SocketAddr>,
    reconsume_times: i32,
    prepared_position: u64,
    delay_ms: u64,
    deliver_at_ms: i64,
    id: Option<PyBackedStr>,
    ttl_ms: u64,
}

#[pymethods]
impl NewMessage {
    #[new]
    #[pyo3(signature = (
        body, *, tags=None, keys=None, properties=None, flag=0, sys_flag=0, born_time=None,
        born_host=None, reconsume_times=0, prepared_position=0, delay=None, deliver_at=None,
        id=None, ttl=None
    ))]
    #[expect(clippy::too_many_arguments, reason = "keywords of a Python call")]
    fn new(
        #[pyo3(from_py_with = body)] body: Body,
        #[pyo3(from_py_with = arguments::tags)] tags: Option<PyBackedStr>,
        #[pyo3(from_py_with = arguments::keys)] keys: Option<Vec<PyBackedStr>>,
        #[pyo3(from_py_with = arguments::properties)] properties: Option<Properties>,
        #[pyo3(from_py_with = arguments::flag)] flag: i32,
        #[pyo3(from_py_with = arguments::sys_flag)] sys_flag: i32,
        #[pyo3(from_py_with = arguments::born_time)] born_time: Option<Time>,
        #[pyo3(from_py_with = arguments::born_host)] born_host: Option<&str>,
        #[pyo3(from_py_with = arguments::reconsume_times)] reconsume_times: i32,
        #[pyo3(from_py_with = arguments::prepared_position)] prepared_position: u64,
        #[pyo3(from_py_with = arguments::delay)] delay: Option<f64>,
        #[pyo3(from_py_with = arguments::deliver_at)] deliver_at: Option<DueTime>,
        #[pyo3(from_py_with = arguments::id)] id: Option<PyBackedStr>,
        #[pyo3(from_py_with = arguments::ttl)] ttl: Option<f64>,
    ) -> PyResult<Self> {
        let born_host = born_host.map(|host| parse_host("born_host", host)).transpose()?;
        Ok(Self {
            body,
            tags,
            keys: keys.unwrap_or_default(),
            properties: properties.unwrap_or_default(),
            flag,
            sys_flag,
            born_ms: born_time.map(|time| time.0),
            born_host,
            reconsume_times,
            prepared_position,
            delay_ms: delay_ms(delay)?,
            deliver_at_ms: deliver_at.map_or(0, |time| time.0),
            id,
            ttl_ms: ttl_ms(ttl)?,
        })
    }

    fn __repr__(&self) -> String {
        format!("<spanlog.NewMessage body={} bytes>", self.body.len())
    }
}

/// Converts the argument `delay`.
pub fn delay_ms(delay: Option<f64>) -> PyResult<u64> {
    delay.map_or(Ok(0), |delay| milliseconds("delay", delay))
}

/// Converts the argument `ttl`. For the core, 0 means no limit.
pub fn ttl_ms(ttl: Option<f64>) -> PyResult<u64> {
    match ttl {
        None | Some(f64::INFINITY) => Ok(0),
        Some(ttl) if ttl > 0.0 => milliseconds("ttl", ttl),
        Some(ttl) => Err(PyValueError::new_err(format!("ttl is {ttl}: it must be positive"))),
    }
}

/// Converts the argument `body`.
fn body(value: &Bound<'_, PyAny>) -> PyResult<Body> {
    Body::new("body", value)
}

/// Parses the option or argument `name`, an address with a port.
pub fn parse_host(name: &str, text: &str) -> PyResult<SocketAddr> {
    let invalid = || PyValueError::new_err(format!("{name} is {text:?}: it must be address:port"));
    text.parse().map_err(|_| invalid())
}

/// An argument of `append` or an item of `append_many`.
pub enum MessageArgument<'py> {
    /// A body of the most common type, which needs no conversion.
    Bytes(Bound<'py, PyBytes>),
    /// Another body.
    Body(Body),
    /// A message with all its fields.
    NewMessage(Bound<'py, NewMessage>),
}

impl<'py> MessageArgument<'py> {
    /// Converts the argument `name`.
    #[inline]
    pub fn new(name: impl Display, object: &Bound<'py, PyAny>) -> PyResult<Self> {
        if let Ok(bytes) = object.cast_exact::<PyBytes>() {
            return Ok(Self::Bytes(bytes.clone()));
        }
        if let Ok(new_message) = object.cast::<NewMessage>() {
            return Ok(Self::NewMessage(new_message.clone()));
        }
        let expected = "bytes, a str, a dict or list for JSON, or a spanlog.NewMessage";
        Body::convert(name, expected, object).map(Self::Body)
    }

    /// Returns the message, if this is not a body only.
    pub fn new_message(&self) -> Option<&NewMessage> {
        match self {
            Self::NewMessage(new_message) => Some(new_message.get()),
            _ => None,
        }
    }

    /// Returns the message, without keys and properties. `tags` are those of a body.
    #[inline]
    pub fn message<'a>(&'a self, topic: &'a str, queue: u32, tags: Option<&'a str>) -> Message<'a> {
        let body = match self {
            Self::Bytes(bytes) => bytes.as_bytes(),
            Self::Body(body) => body,
            Self::NewMessage(new_message) => return new_message.get().message(topic, queue),
        };
        let mut message = Message::new(topic, queue, body);
        message.tags = tags;
        message
    }
}

/// Keys and properties in the form that the core expects.
pub struct PropertyLists<'a> {
    keys: Vec<&'a str>,
    properties: Vec<(&'a str, &'a str)>,
}

impl<'a> PropertyLists<'a> {
    /// Borrows these keys and properties.
    #[inline]
    pub fn new(keys: &'a [PyBackedStr], properties: &'a [(PyBackedStr, PyBackedStr)]) -> Self {
        let keys = keys.iter().map(|key| &**key).collect();
        let properties = properties.iter().map(|(name, value)| (&**name, &**value)).collect();
        Self { keys, properties }
    }

    /// Borrows the keys and properties of a message.
    pub fn of(new_message: &'a NewMessage) -> Self {
        Self::new(&new_message.keys, &new_message.properties)
    }

    /// Sets the keys and properties of `message`.
    pub fn apply_to(&'a self, message: &mut Message<'a>) {
        message.keys = &self.keys;
        message.properties = &self.properties;
    }
}

impl NewMessage {
    /// Returns the message for a topic and queue, without keys and properties.
    pub fn message<'a>(&'a self, topic: &'a str, queue: u32) -> Message<'a> {
        let mut message = Message::new(topic, queue, &self.body);
        message.flag = self.flag;
        message.sys_flag = self.sys_flag;
        message.born_host = self.born_host.unwrap_or(message.born_host);
        message.reconsume_times = self.reconsume_times;
        message.deliver_at_ms = self.deliver_at_ms;
        message.tags = self.tags.as_deref();
        message.born_ms = self.born_ms;
        message.prepared_position = self.prepared_position;
        message.delay_ms = self.delay_ms;
        message.id = self.id.as_deref();
        message.ttl_ms = self.ttl_ms;
        message
    }
}
