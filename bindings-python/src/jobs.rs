//! Methods of `Cursor` for its use as a job queue.

use std::sync::atomic::Ordering;

use pyo3::prelude::*;
use pyo3::pybacked::PyBackedStr;
use spanlog::Lease;

use crate::arguments::{self, Properties};
use crate::calls::call;
use crate::cursors::Cursor;
use crate::message::Message;
use crate::receipt::Receipt;
use crate::time::{DueTime, duration};

#[pymethods]
impl Cursor {
    /// Appends a message to the cursor's topic.
    ///
    /// Args:
    ///     body: Bytes, a str, a dict or list for JSON, or a NewMessage.
    ///     queue: Number of the queue within the topic, 0 to 2^31 - 1. Default: 0.
    ///     tags: The tags, by which consumers filter messages. Default: None.
    ///     keys: A list of keys, by which the message can be looked up. Default: None.
    ///     properties: Additional properties, a dict of str to str. Default: None.
    ///     delay: Time until the job can be taken, in seconds. Default: None.
    ///     deliver_at: When the job can be taken, in seconds since 1970. Default: None.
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
    ///     SpanlogError: Any error of Store.append.
    ///     ClosedError: The cursor or its store was closed.
    #[pyo3(signature = (
        body, *, queue=0, tags=None, keys=None, properties=None, delay=None, deliver_at=None,
        id=None, ttl=None, durable=false
    ))]
    #[expect(clippy::too_many_arguments, reason = "keywords of a Python call")]
    fn put(
        &self,
        py: Python<'_>,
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
        let cursor = self.inner()?;
        let store = self.store();
        let topic = cursor.topic();
        store.append(
            py, topic, body, queue, tags, keys, properties, delay, deliver_at, id, ttl, durable,
        )
    }

    /// Returns the next message: one that is due again, or else a new one.
    ///
    /// Args:
    ///     timeout: Maximum time to wait for a message, in seconds; 0 checks without waiting.
    ///         Default: None (no limit).
    ///
    /// Returns:
    ///     A Message, or None if the timeout elapsed.
    ///
    /// Raises:
    ///     ValueError: The timeout is negative.
    ///     GoneError: Unacknowledged messages were deleted or lost. This is raised once;
    ///         the next call continues after them.
    ///     SpanlogError: Any error of Store.read, if a message or queue cannot be read.
    ///     ClosedError: The cursor or its store was closed.
    #[pyo3(signature = (*, timeout=None))]
    fn get(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::timeout)] timeout: Option<f64>,
    ) -> PyResult<Option<Message>> {
        self.take(py, timeout)
    }

    /// Rejects a message that could not be processed. It is delivered again after the delay.
    ///
    /// The delay survives a crash of the process. After the last attempt, the message becomes a
    /// dead letter instead. Repeating the call has no effect.
    ///
    /// Args:
    ///     message: The Message, or its lease.
    ///     delay: Time until the message is delivered again, in seconds. Default: 0.
    ///     reason: What failed, for the dead letter: see dead_letter. Default: None.
    ///
    /// Raises:
    ///     ValueError: The delay is negative.
    ///     SpanlogError: Any error of ack.
    #[pyo3(signature = (message, *, delay=0.0, reason=None))]
    fn nack(
        &self,
        message: &Bound<'_, PyAny>,
        #[pyo3(from_py_with = arguments::delay)] delay: f64,
        #[pyo3(from_py_with = arguments::reason)] reason: Option<String>,
    ) -> PyResult<()> {
        let delay = duration("delay", delay)?;
        give_back(message, |lease| {
            self.call_briefly(|cursor| cursor.nack(lease, delay, reason.as_deref()))
        })
    }

    /// Gives back a message that was not started. This delivery does not count as an attempt.
    ///
    /// Args:
    ///     message: The Message, or its lease.
    ///
    /// Raises:
    ///     SpanlogError: Any error of ack.
    fn release(&self, message: &Bound<'_, PyAny>) -> PyResult<()> {
        give_back(message, |lease| self.call_briefly(|cursor| cursor.release(lease)))
    }

    /// Extends the time for a message that is still being processed.
    ///
    /// Args:
    ///     message: The Message, or its lease.
    ///     time: Time from now until the message is delivered again, unless it is acknowledged, in
    ///         seconds. With math.inf, the lease lasts as long as this handle and its process.
    ///
    /// Raises:
    ///     ValueError: The time is negative.
    ///     SpanlogError: Any error of ack.
    fn extend(
        &self,
        #[pyo3(from_py_with = arguments::lease)] message: Lease,
        #[pyo3(from_py_with = arguments::time)] time: f64,
    ) -> PyResult<()> {
        let time = duration("time", time)?;
        self.call_briefly(|cursor| cursor.extend(message, time))
    }

    /// Moves a delivered message to the topic %DLQ%NAME now, and acknowledges it.
    ///
    /// NAME is the name of the cursor. The copy has the properties DLQ_ATTEMPTS and DLQ_REASON.
    /// Repeating the call has no effect. Waits until the copy is durable.
    ///
    /// Args:
    ///     message: The Message, or its lease.
    ///     reason: What failed. Its first 1024 bytes are kept. Default: None.
    ///
    /// Raises:
    ///     CorruptError: The message is corrupt.
    ///     SpanlogError: Any error of ack or Store.append.
    #[pyo3(signature = (message, *, reason=None))]
    fn dead_letter(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::lease)] message: Lease,
        #[pyo3(from_py_with = arguments::reason)] reason: Option<String>,
    ) -> PyResult<()> {
        let cursor = self.inner()?;
        call(py, || cursor.dead_letter(message, reason.as_deref()))
    }

    /// Returns the number of messages that are not acknowledged, including those being processed.
    ///
    /// Returns:
    ///     The `messages` of lag.
    ///
    /// Raises:
    ///     SpanlogError: Any error of lag.
    fn qsize(&self, py: Python<'_>) -> PyResult<u64> {
        let cursor = self.inner()?;
        Ok(call(py, || cursor.lag())?.messages)
    }
}

/// Calls `end` with the lease of a message, and marks the message if that succeeds.
fn give_back(message: &Bound<'_, PyAny>, end: impl FnOnce(Lease) -> PyResult<()>) -> PyResult<()> {
    end(arguments::lease(message)?)?;
    if let Ok(message) = message.cast::<Message>() {
        message.get().is_given_back.store(true, Ordering::Relaxed);
    }
    Ok(())
}
