//! Cursors: named consumers of a topic.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::PyList;
use spanlog::internal::disk::Clock;
use spanlog::internal::{Deadline, EventFd};
use spanlog::jobs::Seek;
use spanlog::{Error, ErrorKind, Lease, QueueOffset, ReadLimits};

use crate::arguments;
use crate::calls::{Detached, call};
use crate::errors::{end_if_closed, exception, into_exception};
use crate::message::{Message, Record};
use crate::reports;
use crate::store::Store;
use crate::time::{Time, to_seconds};
use crate::watch::{Watch, sleep_on, wait_or_sleep};

/// A persistent job queue: put a job, get the next one, then ack it, or nack it for a retry.
///
/// Example:
///     jobs = store.cursor("jobs", "workers", max_attempts=5)
///     jobs.put(b"resize 17.png")
///     for job in jobs:  # like repeated get(), until the cursor or its store is closed
///         try:
///             resize(job.body)
///             jobs.ack(job)
///         except OSError:
///             jobs.nack(job, delay=60)
///
/// A Worker does this with backoff, renewal of leases and a graceful shutdown.
///
/// Any number of threads can take jobs, and each job goes to one of them. A job that is not
/// acknowledged within the visibility time is delivered again. After a crash, this happens at once,
/// or after 2 seconds if the process was the owner of a shared store.
/// Acknowledgements survive a crash of the process, and after a flush also a power failure.
///
/// A Queue, in contrast, is a stream of records with positions. Its readers process the records in
/// order and acknowledge all of them up to a position. A cursor tracks each message, so workers can
/// finish in any order.
///
/// The jobs are messages of a topic. They remain readable after they were acknowledged, until
/// retention deletes them. Each cursor of a topic gets all messages, and the store saves its
/// progress under its name. For many small messages, poll is faster than get.
#[pyclass(frozen, module = "spanlog")]
pub struct Cursor {
    store: Py<Store>,
    cursor: Mutex<Option<Arc<Detached<spanlog::Cursor>>>>,
    /// For threads that wait: without the interpreter lock, a fork could leave `cursor` locked.
    is_closed: AtomicBool,
    /// Raised after that, for threads that sleep.
    closed_event: OnceLock<EventFd>,
    /// Errors of a poll that `take` has not raised yet.
    errors: Mutex<VecDeque<PyErr>>,
}

/// The result of one poll.
#[derive(Default)]
struct Polled {
    messages: Vec<Message>,
    missed: Vec<spanlog::jobs::MissedRange>,
    failures: Vec<(u32, Error)>,
}

impl Cursor {
    /// Creates the Python object for an open cursor.
    pub fn new(store: Py<Store>, cursor: spanlog::Cursor) -> Self {
        let cursor = Mutex::new(Some(Arc::new(Detached::new(cursor))));
        Self {
            store,
            cursor,
            is_closed: AtomicBool::new(false),
            closed_event: OnceLock::new(),
            errors: Mutex::default(),
        }
    }

    /// Returns the store of the cursor.
    pub fn store(&self) -> &Store {
        self.store.get()
    }

    /// Returns the cursor. Fails if it or its store was closed.
    pub fn inner(&self) -> PyResult<Arc<Detached<spanlog::Cursor>>> {
        self.store.get().inner()?;
        let cursor = self.cursor.lock().unwrap_or_else(PoisonError::into_inner).clone();
        cursor.ok_or_else(|| into_exception(closed_error()))
    }

    /// See [`Handle::call_briefly`](crate::handle::Handle::call_briefly).
    pub fn call_briefly<T: Send>(
        &self,
        work: impl FnOnce(&spanlog::Cursor) -> spanlog::Result<T> + Send,
    ) -> PyResult<T> {
        let cursor = self.inner()?;
        self.store().handle.call_briefly(|_| work(&cursor))
    }

    fn errors(&self) -> MutexGuard<'_, VecDeque<PyErr>> {
        self.errors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Polls until there is a message or the timeout elapses. Corrupt messages are returned as
    /// failures.
    fn poll_now(
        &self,
        py: Python<'_>,
        limits: ReadLimits,
        timeout: Option<f64>,
    ) -> PyResult<Polled> {
        let cursor = self.inner()?;
        let mut polled = None;
        let mut watch = None;
        let poll = |slice| {
            // Another thread may have closed the cursor since the last slice.
            if self.is_closed.load(Ordering::Acquire) {
                return Err(closed_error());
            }
            let delivery = cursor.poll(limits, slice)?;
            let is_ready = !delivery.is_empty() || !delivery.missed().is_empty();
            polled = Some(delivery);
            Ok(is_ready)
        };
        let store = self.store().inner()?;
        // The times of a test clock are not those of the system.
        let sleep = |end| {
            if store.options().test_clock { Ok(()) } else { self.sleep(&cursor, &mut watch, end) }
        };
        let outcome = wait_or_sleep(py, timeout, poll, sleep);
        drop(watch.map(Detached::new));
        outcome?;
        let Some(delivery) = polled else { return Ok(Polled::default()) };
        Ok(py.detach(|| Polled::of(&delivery)))
    }

    /// Sleeps until the next poll may deliver something, or the cursor is closed.
    fn sleep(
        &self,
        cursor: &spanlog::Cursor,
        watch: &mut Option<spanlog::Watch>,
        mut end: Deadline,
    ) -> spanlog::Result<()> {
        let Some(watch) = watch else {
            // It covers only what happens after it was cleared, so a poll has to follow.
            return watch.insert(cursor.watch()?).clear_event();
        };
        if let Some(due_ms) = cursor.next_due_ms()? {
            let left_ms = due_ms.saturating_sub(Clock::system().now_ms()).max(0);
            end = end.earlier(Deadline::after(Duration::from_millis(left_ms.unsigned_abs())));
        }
        let closed = EventFd::get_or_create(&self.closed_event)?;
        sleep_on([watch.event_fd()?, closed.descriptor()], end);
        watch.clear_event()
    }

    /// Takes one message. Returns nothing if the timeout elapsed.
    pub fn take(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Option<Message>> {
        self.inner()?;
        if let Some(error) = self.errors().pop_front() {
            return Err(error);
        }
        let one = ReadLimits::new().max_messages(1);
        let mut polled = self.poll_now(py, one, timeout)?;
        // Without the lock, because creating an exception can run other Python threads.
        let gaps = polled.missed.iter().map(gone_error);
        let failures = polled.failures.iter().map(|(_, error)| exception(error));
        let mut errors: VecDeque<_> = gaps.chain(failures).collect();
        let outcome = match polled.messages.pop() {
            Some(message) => Ok(Some(message)),
            None => errors.pop_front().map_or(Ok(None), Err),
        };
        self.errors().extend(errors);
        outcome
    }
}

impl Polled {
    fn of(delivery: &spanlog::Delivery) -> Self {
        let mut polled = Self { missed: delivery.missed().to_vec(), ..Self::default() };
        for stored in delivery {
            match stored.decode_verified() {
                Ok(view) => polled.messages.push(
                    Message::new(
                        Record::Mapped(stored.slice()),
                        &view,
                        stored.queue_offset().get(),
                    )
                    .with_delivery(stored.attempt(), stored.lease()),
                ),
                Err(error) => polled.failures.push((stored.queue(), error)),
            }
        }
        polled
    }
}

fn closed_error() -> Error {
    Error::new(ErrorKind::Closed, "the cursor was closed")
}

/// Returns the exception for messages that retention deleted.
fn gone_error(missed: &spanlog::jobs::MissedRange) -> PyErr {
    into_exception(missed.to_error())
}

#[pymethods]
impl Cursor {
    /// Delivers messages: first those that are due again, then new ones, in fair shares from all
    /// queues.
    ///
    /// Messages that are not acknowledged in time are delivered again.
    ///
    /// Args:
    ///     max_messages: Maximum number of messages, at least 1. Default: 256.
    ///     max_bytes: Maximum total length of the records, in bytes. Default: 1 MiB.
    ///     timeout: Maximum time to wait for a message, in seconds; 0 checks without waiting.
    ///         Default: None (no limit).
    ///
    /// Returns:
    ///     A Delivery, as soon as there is a message or a range that the cursor has missed. It is
    ///     empty if the timeout elapsed.
    ///
    /// Raises:
    ///     ValueError: The timeout is negative.
    ///     InvalidError: max_messages is 0.
    ///     SpanlogError: Any error of Store.read, if a queue cannot be read and there is nothing
    ///         else to return.
    ///     ClosedError: The cursor or its store was closed.
    #[pyo3(signature = (*, max_messages=256, max_bytes=1048576, timeout=None))]
    fn poll<'py>(
        &self,
        py: Python<'py>,
        #[pyo3(from_py_with = arguments::max_messages)] max_messages: usize,
        #[pyo3(from_py_with = arguments::max_bytes)] max_bytes: u64,
        #[pyo3(from_py_with = arguments::timeout)] timeout: Option<f64>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let polled = self.poll_now(
            py,
            ReadLimits::new().max_messages(max_messages).max_bytes(max_bytes),
            timeout,
        )?;
        if polled.messages.is_empty()
            && polled.missed.is_empty()
            && let Some((_, error)) = polled.failures.first()
        {
            return Err(exception(error));
        }
        let missed = if polled.missed.is_empty() {
            PyList::empty(py).into_any()
        } else {
            reports::report(py, &polled.missed)?
        };
        let failure = |(queue, error): &(u32, Error)| {
            reports::object(py, "QueueFailure", (*queue, exception(error).into_value(py)))
        };
        let failures: Vec<_> = polled.failures.iter().map(failure).collect::<PyResult<_>>()?;
        reports::object(py, "Delivery", (polled.messages, missed, failures))
    }

    /// Acknowledges a delivered message. The order does not matter, and repeating it has no effect.
    ///
    /// It succeeds after the visibility time too, unless the message was delivered again. When this
    /// returns, the acknowledgement survives a crash of the process.
    ///
    /// Args:
    ///     message: The Message, or its lease.
    ///
    /// Raises:
    ///     LeaseLostError: The message was delivered again, rejected or released. Nothing changed.
    ///     InvalidError: This cursor has not delivered the message. Nothing changed.
    ///     StorageError, FullError: The acknowledgement cannot be saved. Repeat the call.
    ///     ClosedError: The cursor or its store was closed.
    fn ack(&self, #[pyo3(from_py_with = arguments::lease)] message: Lease) -> PyResult<()> {
        self.call_briefly(|cursor| cursor.ack(message))
    }

    /// Acknowledges the messages of a queue before an offset that this handle is processing.
    ///
    /// Those of other handles, and those that wait for a retry, stay pending.
    ///
    /// Args:
    ///     queue: Number of the queue within the topic.
    ///     end: The queue offset after the last message to acknowledge.
    ///
    /// Raises:
    ///     InvalidError: One of the messages was not delivered.
    ///     SpanlogError: Any other error of ack.
    fn ack_up_to(
        &self,
        #[pyo3(from_py_with = arguments::queue)] queue: u32,
        #[pyo3(from_py_with = arguments::end)] end: u64,
    ) -> PyResult<()> {
        self.call_briefly(|cursor| cursor.ack_up_to(queue, QueueOffset::new(end)))
    }

    /// Makes all acknowledgements so far survive a power failure, for all cursors of the store.
    ///
    /// Closing the cursor or the store does this, too.
    ///
    /// Raises:
    ///     StorageError, FullError: They cannot be saved. The call may be repeated.
    ///     ClosedError: The cursor or its store was closed.
    fn flush(&self, py: Python<'_>) -> PyResult<()> {
        let cursor = self.inner()?;
        call(py, || cursor.flush())
    }

    /// Moves the cursor. Deliveries that were not acknowledged are forgotten.
    ///
    /// The new position is durable after the next flush. After an error the cursor has not moved.
    ///
    /// Args:
    ///     to: "start" or "end" of all queues. Default: None.
    ///     queue: Number of one queue, together with `offset`. The other queues do not change.
    ///         Default: None.
    ///     offset: Queue offset at which to continue, together with `queue`. Default: None.
    ///     time: Store time at which to continue in all queues, in seconds since 1970.
    ///         Default: None.
    ///
    /// Raises:
    ///     TypeError: The arguments are not exactly one of `to`, `queue` with `offset`, or
    ///         `time`.
    ///     GoneError: Retention deleted the offset. `start` is the first one kept.
    ///     InvalidError: The offset is past the end of the queue, which is `limit`, or the cursor
    ///         has no such queue.
    ///     SpanlogError: Any error of Store.offset_at, with time.
    ///     ClosedError: The cursor or its store was closed.
    #[pyo3(signature = (to=None, *, queue=None, offset=None, time=None))]
    fn seek(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::to)] to: Option<&str>,
        #[pyo3(from_py_with = arguments::queue)] queue: Option<u32>,
        #[pyo3(from_py_with = arguments::offset)] offset: Option<u64>,
        #[pyo3(from_py_with = arguments::time)] time: Option<Time>,
    ) -> PyResult<()> {
        let cursor = self.inner()?;
        let seek = seek(to, queue, offset, time)?;
        self.errors().clear();
        call(py, || cursor.seek(seek))
    }

    /// Returns how much the cursor has not acknowledged, over all queues.
    ///
    /// Returns:
    ///     A Lag.
    ///
    /// Raises:
    ///     StorageError: A queue cannot be read.
    ///     FullError: Messages in use hold all mappings (see the option max_maps).
    ///     ClosedError: The cursor or its store was closed.
    fn lag<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let cursor = self.inner()?;
        reports::report(py, &call(py, || cursor.lag())?)
    }

    /// Returns the cursor's state, with its progress in each queue.
    ///
    /// Returns:
    ///     A CursorReport.
    ///
    /// Raises:
    ///     SpanlogError: Any error of lag.
    fn report<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let cursor = self.inner()?;
        reports::report(py, &call(py, || cursor.report())?)
    }

    /// Creates a watch for new messages of the topic, and for those that come back.
    ///
    /// It does not report that the time of a lease or of a delay has passed: see next_due_time.
    ///
    /// Returns:
    ///     A Watch.
    ///
    /// Raises:
    ///     ClosedError: The cursor or its store was closed.
    fn watch(&self) -> PyResult<Watch> {
        Ok(Watch::new(self.call_briefly(|cursor| cursor.watch())?))
    }

    /// When the next unacknowledged message is due again, in seconds since 1970, or None.
    #[getter]
    fn next_due_time(&self) -> PyResult<Option<f64>> {
        Ok(self.call_briefly(|cursor| cursor.next_due_ms())?.map(to_seconds))
    }

    /// Name of the cursor.
    #[getter]
    fn name(&self) -> PyResult<String> {
        Ok(self.inner()?.name().to_owned())
    }

    /// Topic of the cursor.
    #[getter]
    fn topic(&self) -> PyResult<String> {
        Ok(self.inner()?.topic().to_owned())
    }

    /// Flushes and closes the cursor. Messages that it has not acknowledged are delivered again, to
    /// another handle or when the cursor is opened again.
    ///
    /// Closing a closed cursor does nothing.
    ///
    /// Raises:
    ///     StorageError, FullError: The flush failed. The cursor is closed nevertheless.
    fn close(&self, py: Python<'_>) -> PyResult<()> {
        if self.store.get().inner().is_err() {
            // Closing the store has flushed it. After a fork it belongs to the parent.
            return Ok(());
        }
        let cursor = self.cursor.lock().unwrap_or_else(PoisonError::into_inner).take();
        self.is_closed.store(true, Ordering::Release);
        match cursor.map(Arc::try_unwrap) {
            Some(Ok(cursor)) => call(py, || cursor.into_inner().close()),
            // Another thread is polling. The cursor is closed when that call returns.
            Some(Err(cursor)) => {
                // Without a free descriptor, that thread has none to sleep on either.
                drop(EventFd::get_or_create(&self.closed_event).map(EventFd::raise));
                call(py, || cursor.flush())
            }
            None => Ok(()),
        }
    }

    fn __enter__(slf: PyRef<'_, Self>) -> PyResult<PyRef<'_, Self>> {
        slf.inner()?;
        Ok(slf)
    }

    #[pyo3(signature = (*_exception))]
    fn __exit__(&self, py: Python<'_>, _exception: &Bound<'_, PyAny>) -> PyResult<()> {
        self.close(py)
    }

    fn __iter__(slf: PyRef<'_, Self>) -> PyRef<'_, Self> {
        slf
    }

    fn __next__(&self, py: Python<'_>) -> PyResult<Option<Message>> {
        end_if_closed(py, self.take(py, None))
    }

    fn __repr__(&self) -> String {
        match self.inner() {
            Ok(cursor) => format!("<spanlog.Cursor {} of {}>", cursor.name(), cursor.topic()),
            Err(_) => "<spanlog.Cursor closed>".into(),
        }
    }
}

/// Converts the arguments of [`Cursor::seek`].
fn seek(
    to: Option<&str>,
    queue: Option<u32>,
    offset: Option<u64>,
    time: Option<Time>,
) -> PyResult<Seek> {
    match (to, queue, offset, time) {
        (Some("start"), None, None, None) => Ok(Seek::Start),
        (Some("end"), None, None, None) => Ok(Seek::End),
        (None, Some(queue), Some(offset), None) => {
            Ok(Seek::Offset { queue, offset: QueueOffset::new(offset) })
        }
        (None, None, None, Some(Time(time_ms))) => Ok(Seek::Time { time_ms }),
        _ => {
            let text = "expected one of: \"start\" or \"end\", queue and offset, time";
            Err(PyTypeError::new_err(text))
        }
    }
}
