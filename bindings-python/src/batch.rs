//! Batches of messages, and iterators over messages.

use std::sync::{Arc, Mutex, PoisonError};

use pyo3::exceptions::PyIndexError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList};
use spanlog::Stored;
use spanlog::read::ReadStatus;
use spanlog::record::MessageView;

use crate::arguments;
use crate::errors::into_exception;
use crate::message::{Message, Record};
use crate::reports;

/// The messages found by one read, in queue order; after a lookup by key or id, newest first.
///
/// They stay valid even after the store is closed. If a message is corrupt, accessing it raises
/// CorruptError; the others are not affected.
#[pyclass(frozen, module = "spanlog")]
pub struct Batch(pub Arc<CheckedBatch>);

/// A batch whose messages are checked when they are accessed. Python code then runs while the next
/// ones arrive in the processor's cache, which a separate pass would have to wait for.
pub struct CheckedBatch {
    batch: spanlog::Batch,
    verify: bool,
    copy: bool,
}

impl CheckedBatch {
    /// Wraps a batch. With `verify`, accessing a message also checks its checksums.
    pub fn new(batch: spanlog::Batch, verify: bool, copy: bool) -> Self {
        Self { batch, verify, copy }
    }

    fn decode<'a>(&self, stored: Stored<'a>) -> spanlog::Result<MessageView<'a>> {
        if self.verify { stored.decode_verified() } else { stored.decode() }
    }

    fn message(&self, at: usize) -> PyResult<Option<Message>> {
        let Some(stored) = self.batch.get(at) else { return Ok(None) };
        let view = self.decode(stored).map_err(into_exception)?;
        let record = if self.copy {
            Record::Copied(view.bytes().into())
        } else {
            Record::Mapped(stored.slice())
        };
        Ok(Some(Message::new(record, &view, stored.queue_offset().get())))
    }
}

#[pymethods]
impl Batch {
    /// Result of the read.
    ///
    /// "found": Messages were found.
    /// "no_queue": The queue never had a message.
    /// "empty": No message in the queue has become readable yet.
    /// "too_small": Retention deleted the message at the offset.
    /// "at_end": The offset is the end of the queue.
    /// "too_large": The offset is past the end of the queue.
    /// "removed": The messages were deleted or lost.
    /// "no_match": No message matches the filter or query.
    #[getter]
    fn status(&self) -> &'static str {
        status(self.0.batch.status())
    }

    /// Queue offset at which to continue reading, or 0 after a lookup by key or id.
    #[getter]
    fn next(&self) -> u64 {
        self.0.batch.next().get()
    }

    /// First offset kept and end of the queue, as of this read. Both are 0 after a lookup by key or
    /// id.
    #[getter]
    fn bounds<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        reports::bounds(py, self.0.batch.bounds())
    }

    /// Returns the bodies of all messages. This is the fastest way to read small messages.
    ///
    /// Returns:
    ///     A list of bytes.
    ///
    /// Raises:
    ///     CorruptError: A message is corrupt or cannot be decompressed. The others can still be
    ///         accessed one by one.
    fn bodies<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyList>> {
        let bodies = PyList::empty(py);
        for stored in self.0.batch.iter() {
            let body = self.0.decode(stored).and_then(|view| view.body());
            bodies.append(PyBytes::new(py, &body.map_err(into_exception)?))?;
        }
        Ok(bodies)
    }

    fn __len__(&self) -> usize {
        self.0.batch.len()
    }

    fn __getitem__(
        &self,
        #[pyo3(from_py_with = arguments::index)] index: isize,
    ) -> PyResult<Message> {
        let len = self.__len__();
        let at =
            if index < 0 { len.checked_add_signed(index) } else { usize::try_from(index).ok() };
        let message = at.map_or(Ok(None), |at| self.0.message(at))?;
        message.ok_or_else(|| PyIndexError::new_err("batch index out of range"))
    }

    fn __iter__(&self) -> Messages {
        Messages::from_batch(Arc::clone(&self.0))
    }

    fn __repr__(&self) -> String {
        format!(
            "<spanlog.Batch {} messages={} next={}>",
            self.status(),
            self.__len__(),
            self.next()
        )
    }
}

/// Returns the name of a status.
fn status(status: ReadStatus) -> &'static str {
    match status {
        ReadStatus::Found => "found",
        ReadStatus::NoQueue => "no_queue",
        ReadStatus::Empty => "empty",
        ReadStatus::TooSmall => "too_small",
        ReadStatus::AtEnd => "at_end",
        ReadStatus::TooLarge => "too_large",
        ReadStatus::Removed => "removed",
        ReadStatus::NoMatch => "no_match",
    }
}

/// Reads a batch that starts at the given offset.
pub type Source = Box<dyn Fn(Python<'_>, u64) -> PyResult<CheckedBatch> + Send + Sync>;

/// An iterator over the messages of a batch, or of a queue up to its current end.
///
/// An iterator over a queue can be used again after it has stopped: it then continues with the
/// messages that were appended since.
#[pyclass(frozen, module = "spanlog")]
pub struct Messages {
    state: Mutex<IteratorState>,
    source: Option<Source>,
}

struct IteratorState {
    found: Option<Arc<CheckedBatch>>,
    at: usize,
    next: u64,
}

/// Iterates over a batch.
impl Messages {
    fn from_batch(found: Arc<CheckedBatch>) -> Self {
        Self {
            state: Mutex::new(IteratorState { found: Some(found), at: 0, next: 0 }),
            source: None,
        }
    }

    /// Iterates over the messages that `source` returns, starting at the offset `next`.
    pub fn from_source(source: Source, next: u64) -> Self {
        Self { state: Mutex::new(IteratorState { found: None, at: 0, next }), source: Some(source) }
    }

    /// Returns the next message of the current batch.
    fn next_in_batch(&self) -> PyResult<Option<Message>> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(found) = &state.found else { return Ok(None) };
        let message = found.message(state.at);
        state.at += 1;
        message
    }

    /// Reads the next batch, and returns false at the end of the queue. Skips deleted and lost
    /// messages.
    fn read_next_batch(&self, py: Python<'_>) -> PyResult<bool> {
        let Some(source) = &self.source else { return Ok(false) };
        let offset = self.state.lock().unwrap_or_else(PoisonError::into_inner).next;
        let found = source(py, offset)?;
        let status = found.batch.status();
        let next = found.batch.next().get();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        *state = IteratorState { found: Some(Arc::new(found)), at: 0, next: next.max(offset) };
        Ok(match status {
            ReadStatus::Found => true,
            ReadStatus::TooSmall | ReadStatus::Removed | ReadStatus::NoMatch => next > offset,
            _ => false,
        })
    }
}

#[pymethods]
impl Messages {
    fn __iter__(slf: PyRef<'_, Self>) -> PyRef<'_, Self> {
        slf
    }

    fn __next__(&self, py: Python<'_>) -> PyResult<Option<Message>> {
        loop {
            if let Some(message) = self.next_in_batch()? {
                return Ok(Some(message));
            }
            py.check_signals()?;
            if !self.read_next_batch(py)? {
                return Ok(None);
            }
        }
    }
}
