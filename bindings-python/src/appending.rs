//! Appending messages to a store.

use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedStr;

use crate::arguments::{self, Properties, items};
use crate::calls::call;
use crate::new_message::{MessageArgument, PropertyLists, delay_ms, ttl_ms};
use crate::receipt::Receipt;
use crate::store::Store;
use crate::time::DueTime;

/// Longer bodies are appended without the interpreter lock: copying them takes longer than
/// releasing the lock.
const LARGE_BODY_BYTES: usize = 64 << 10;

/// The keywords that describe a message besides its body.
pub struct Keywords<'a> {
    pub tags: Option<&'a str>,
    pub keys: Option<Vec<PyBackedStr>>,
    pub properties: Option<Properties>,
    pub delay: Option<f64>,
    pub deliver_at: Option<DueTime>,
    pub id: Option<&'a str>,
    pub ttl: Option<f64>,
}

impl Keywords<'_> {
    /// Calls `action` with the message. If `body` is a `NewMessage`, no keyword may be given.
    #[inline]
    pub fn with_message<T>(
        self,
        topic: &str,
        queue: u32,
        body: &Bound<'_, PyAny>,
        action: impl FnOnce(spanlog::Message<'_>) -> PyResult<T>,
    ) -> PyResult<T> {
        let Self { tags, keys, properties, delay, deliver_at, id, ttl } = self;
        let has_more = tags.is_some()
            || keys.is_some()
            || delay.is_some()
            || deliver_at.is_some()
            || id.is_some()
            || ttl.is_some()
            || properties.as_ref().is_some_and(|properties| !properties.is_empty());
        let argument = MessageArgument::new("body", body)?;
        let mut message = argument.message(topic, queue, tags);
        let lists = match argument.new_message() {
            Some(_) if has_more => {
                let text =
                    "pass tags, keys, properties, delay, id and ttl to the NewMessage instead";
                return Err(PyTypeError::new_err(text));
            }
            Some(new_message) => PropertyLists::of(new_message),
            None => {
                message.delay_ms = delay_ms(delay)?;
                message.deliver_at_ms = deliver_at.map_or(0, |time| time.0);
                message.id = id;
                message.ttl_ms = ttl_ms(ttl)?;
                let keys = keys.as_deref().unwrap_or_default();
                PropertyLists::new(keys, properties.as_deref().unwrap_or_default())
            }
        };
        lists.apply_to(&mut message);
        action(message)
    }
}

impl Store {
    /// Appends one message. Releases the interpreter lock if that may take long.
    fn put(
        &self,
        py: Python<'_>,
        message: &spanlog::Message<'_>,
        durable: bool,
    ) -> PyResult<Receipt> {
        let store = self.inner()?;
        // If this fails, the append fails in the same way.
        let may_wait = store.may_wait_for_flush() || store.is_throttled().unwrap_or(true);
        // The search for an id may read from a disk, or wait for another thread that does.
        let receipt = if durable {
            call(py, || store.append_durable(message))
        } else if may_wait || message.id.is_some() || message.body.len() > LARGE_BODY_BYTES {
            call(py, || store.append(message))
        } else {
            self.handle.call_briefly(|store| store.append(message))
        };
        Ok(receipt?.into())
    }
}

#[pymethods]
impl Store {
    /// Appends a message.
    ///
    /// When this returns, the message survives a crash of the process. With durable=True, or in a
    /// store opened with durability="group", it also survives a power failure.
    ///
    /// Args:
    ///     topic: The topic: 1 to 255 ASCII letters, digits, dots, %, |, _ and -.
    ///     body: Bytes, a str, a dict or list for JSON, or a NewMessage.
    ///     queue: Number of the queue within the topic, 0 to 2^31 - 1. Default: 0.
    ///     tags: The tags, by which consumers filter messages. Default: None.
    ///     keys: A list of keys, by which the message can be looked up. Default: None.
    ///     properties: Additional properties, a dict of str to str. Default: None.
    ///     delay: Time until the message appears in its topic, in seconds: at most 3,650 days. The
    ///         receipt then refers to the system topic in which it waits. Default: None.
    ///     deliver_at: When the message appears in its topic, in seconds since 1970.
    ///         Default: None.
    ///     id: An id that makes the call safe to repeat: if the topic has had this id within the
    ///         option id_window, nothing is stored. Default: None.
    ///     ttl: Time after which cursors no longer deliver the message, in seconds from the append
    ///         or from the end of the delay. Default: None (no limit).
    ///     durable: Whether to wait until the message is durable. Default: False.
    ///
    /// Returns:
    ///     A Receipt.
    ///
    /// Raises:
    ///     InvalidError: The message is invalid, or the store was opened read-only.
    ///     TooLargeError: The message exceeds a size limit.
    ///     FullError: No directory has space for the message.
    ///     OfflineError: The end of the log may be in an offline directory.
    ///     StorageError: The message cannot be written.
    ///     PoisonedError: A flush has failed. Reopen the store.
    ///     NotLeaderError: The store is a follower.
    ///     UnreplicatedError: Too few followers acknowledged the message. It may still survive.
    ///     ClosedError: The store was closed.
    #[pyo3(signature = (
        topic, body, *, queue=0, tags=None, keys=None, properties=None, delay=None,
        deliver_at=None, id=None, ttl=None, durable=false
    ))]
    #[expect(clippy::too_many_arguments, reason = "keywords of a Python call")]
    pub fn append(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::topic)] topic: &str,
        body: &Bound<'_, PyAny>,
        #[pyo3(from_py_with = arguments::queue)] queue: u32,
        #[pyo3(from_py_with = arguments::tags)] tags: Option<&str>,
        #[pyo3(from_py_with = arguments::keys)] keys: Option<Vec<PyBackedStr>>,
        #[pyo3(from_py_with = arguments::properties)] properties: Option<Properties>,
        #[pyo3(from_py_with = arguments::delay)] delay: Option<f64>,
        #[pyo3(from_py_with = arguments::deliver_at)] deliver_at: Option<DueTime>,
        #[pyo3(from_py_with = arguments::id)] id: Option<&str>,
        #[pyo3(from_py_with = arguments::ttl)] ttl: Option<f64>,
        #[pyo3(from_py_with = arguments::durable)] durable: bool,
    ) -> PyResult<Receipt> {
        let keywords = Keywords { tags, keys, properties, delay, deliver_at, id, ttl };
        keywords.with_message(topic, queue, body, |message| self.put(py, &message, durable))
    }

    /// Appends messages to one queue, one after the other. Either all of them are appended or none.
    ///
    /// If the process crashes, either all messages survive or none. Together they must fit into one
    /// segment. Messages whose ids are known are left out, and the receipt is that of the others,
    /// if there are any.
    ///
    /// Args:
    ///     topic: The topic.
    ///     messages: A list of bodies and NewMessage objects, at least one.
    ///     queue: Number of the queue within the topic, 0 to 2^31 - 1. Default: 0.
    ///     tags: The tags of all messages that are not a NewMessage. Default: None.
    ///     durable: Whether to wait until all messages are durable. Default: False.
    ///
    /// Returns:
    ///     A Receipt with the position and queue offset of the first message.
    ///
    /// Raises:
    ///     InvalidError: There are no messages.
    ///     SpanlogError: Any error of append.
    #[pyo3(signature = (topic, messages, *, queue=0, tags=None, durable=false))]
    fn append_many(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::topic)] topic: &str,
        messages: &Bound<'_, PyAny>,
        #[pyo3(from_py_with = arguments::queue)] queue: u32,
        #[pyo3(from_py_with = arguments::tags)] tags: Option<&str>,
        #[pyo3(from_py_with = arguments::durable)] durable: bool,
    ) -> PyResult<Receipt> {
        let store = self.inner()?;
        let expected = "a list of bodies and spanlog.NewMessage objects";
        let given =
            items("messages", expected, messages, |name, item| MessageArgument::new(name, item))?;
        let new_messages = given.iter().map(MessageArgument::new_message).enumerate();
        let lists: Vec<_> =
            new_messages.filter_map(|(at, given)| Some((at, PropertyLists::of(given?)))).collect();
        let mut messages: Vec<_> =
            given.iter().map(|argument| argument.message(topic, queue, tags)).collect();
        for (at, lists) in &lists {
            lists.apply_to(&mut messages[*at]);
        }
        let append =
            if durable { spanlog::Store::append_many_durable } else { spanlog::Store::append_many };
        let receipt = call(py, || append(store, &messages))?;
        Ok(receipt.into())
    }
}
