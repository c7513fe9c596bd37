//! Methods of `Store` that read and find messages.

use std::sync::Arc;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedStr;
use spanlog::internal::read_next;
use spanlog::read::{Boundary, KeyKind, KeyQuery, PropertyFilter, TagFilter};
use spanlog::{Position, QueueOffset, ReadLimits};

use crate::arguments;
use crate::batch::{Batch, CheckedBatch, Messages};
use crate::calls::call;
use crate::errors::into_exception;
use crate::message::{Message, Record};
use crate::reports;
use crate::store::Store;
use crate::time::Time;

/// Topic, queue, offset and limits of a read.
type ReadArguments<'a> = (&'a str, u32, u64, ReadLimits);

/// Selects messages by tags and properties.
pub struct Filter {
    /// The tags.
    pub tags: TagFilter,
    /// A condition on the properties.
    pub condition: Option<PropertyFilter>,
}

impl Filter {
    /// Parses the arguments `tags` and `where`.
    pub fn new(tags: Option<&str>, condition: Option<&str>) -> PyResult<Self> {
        let tags = tags.map_or(Ok(TagFilter::all()), TagFilter::parse).map_err(into_exception)?;
        let condition = condition.map(PropertyFilter::parse).transpose().map_err(into_exception)?;
        Ok(Self { tags, condition })
    }

    fn read(
        &self,
        store: &spanlog::Store,
        (topic, queue, offset, limits): ReadArguments<'_>,
    ) -> spanlog::Result<spanlog::Batch> {
        let from = QueueOffset::new(offset);
        let tags = &self.tags;
        match &self.condition {
            Some(condition) => store.read_where(topic, queue, from, tags, condition, limits),
            None => store.read_filtered(topic, queue, from, tags, limits),
        }
    }
}

#[pymethods]
impl Store {
    /// Reads one batch of a queue, as large as the limits allow. To read all of it, use messages.
    ///
    /// This includes all messages appended before the call.
    ///
    /// Args:
    ///     topic: The topic.
    ///     queue: Number of the queue within the topic. Default: 0.
    ///     offset: Queue offset of the first message. If that was deleted, the batch is empty.
    ///         Default: None (the oldest message that is left).
    ///     max_messages: Maximum number of messages, at least 1. Default: 256.
    ///     max_bytes: Maximum total length of the records, in bytes. Default: 1 MiB.
    ///     tags: Return only messages with one of these tags, such as "a || b". Default: None
    ///         (all).
    ///     where: Return only messages whose properties meet this condition, in RocketMQ's subset
    ///         of SQL-92, such as "price > 10 AND region = 'eu'". Default: None (all).
    ///     verify: Whether to verify the checksums of the messages. Default: True.
    ///     copy: Whether to copy the messages in spite of the option zero_copy. Default: False.
    ///
    /// Returns:
    ///     A Batch. Its `next` is the offset at which to continue.
    ///
    /// Raises:
    ///     InvalidError: max_messages is 0, or a filter is malformed, at byte `offset`.
    ///     OfflineError, CorruptError, StorageError: The first message cannot be read.
    ///     FullError: Messages in use hold all mappings (see the option max_maps).
    ///     ClosedError: The store was closed.
    #[pyo3(signature = (
        topic, queue=0, offset=None, *, max_messages=256, max_bytes=1048576, tags=None,
        r#where=None, verify=true, copy=false
    ))]
    #[expect(clippy::too_many_arguments, reason = "keywords of a Python call")]
    fn read(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::topic)] topic: &str,
        #[pyo3(from_py_with = arguments::queue)] queue: u32,
        #[pyo3(from_py_with = arguments::offset)] offset: Option<u64>,
        #[pyo3(from_py_with = arguments::max_messages)] max_messages: usize,
        #[pyo3(from_py_with = arguments::max_bytes)] max_bytes: u64,
        #[pyo3(from_py_with = arguments::tags)] tags: Option<&str>,
        #[pyo3(from_py_with = arguments::condition)] r#where: Option<&str>,
        #[pyo3(from_py_with = arguments::verify)] verify: bool,
        #[pyo3(from_py_with = arguments::copy)] copy: bool,
    ) -> PyResult<Batch> {
        let store = self.inner()?;
        let filter = Filter::new(tags, r#where)?;
        let limits = ReadLimits::new().max_messages(max_messages).max_bytes(max_bytes);
        let read = |from| filter.read(store, (topic, queue, from, limits));
        let batch = call(py, || {
            let batch = match offset {
                Some(offset) => read(offset)?,
                None => read_next(QueueOffset::ZERO, |from| read(from.get()))?,
            };
            Ok(CheckedBatch::new(batch, verify, copy))
        })?;
        Ok(Batch(Arc::new(batch)))
    }

    /// Iterates over the messages of a queue up to its current end. Skips deleted messages.
    ///
    /// The iterator can be used again after it has stopped: it then continues with the messages
    /// that were appended since. To wait for them, see wait and spanlog.aio.messages.
    ///
    /// Args:
    ///     topic: The topic.
    ///     queue: Number of the queue within the topic. Default: 0.
    ///     offset: Queue offset of the first message. Default: 0.
    ///     tags: Return only messages with one of these tags, such as "a || b". Default: None
    ///         (all).
    ///     where: Return only messages whose properties meet this condition, in RocketMQ's subset
    ///         of SQL-92, such as "price > 10 AND region = 'eu'". Default: None (all).
    ///     verify: Whether to verify the checksums of the messages. Default: True.
    ///
    /// Returns:
    ///     An iterator of Message. It raises the errors of read.
    ///
    /// Raises:
    ///     InvalidError: A filter is malformed, at byte `offset`.
    #[pyo3(signature = (topic, queue=0, offset=0, *, tags=None, r#where=None, verify=true))]
    fn messages(
        slf: Py<Self>,
        #[pyo3(from_py_with = arguments::topic)] topic: PyBackedStr,
        #[pyo3(from_py_with = arguments::queue)] queue: u32,
        #[pyo3(from_py_with = arguments::offset)] offset: u64,
        #[pyo3(from_py_with = arguments::tags)] tags: Option<&str>,
        #[pyo3(from_py_with = arguments::condition)] r#where: Option<&str>,
        #[pyo3(from_py_with = arguments::verify)] verify: bool,
    ) -> PyResult<Messages> {
        let filter = Filter::new(tags, r#where)?;
        let source = move |py: Python<'_>, from: u64| {
            let store = slf.get().inner()?;
            let read_arguments = (&*topic, queue, from, ReadLimits::new());
            call(py, || Ok(CheckedBatch::new(filter.read(store, read_arguments)?, verify, false)))
        };
        Ok(Messages::from_source(Box::new(source), offset))
    }

    /// Finds the messages of a topic with the given key, newest first.
    ///
    /// Args:
    ///     topic: The topic.
    ///     key: The key, a str.
    ///     kind: What the key is: "key" (one of the message's keys), "unique_id" or "tag" (the
    ///         message's tags as a whole). Default: "key".
    ///     from_time: Earliest store time, in seconds since 1970. Default: None (no limit).
    ///     to_time: Latest store time, inclusive, in seconds since 1970. Default: None (no
    ///         limit).
    ///     max_messages: Maximum number of messages, at least 1. Default: 32.
    ///     verify: Whether to verify the checksums of the messages. Default: True.
    ///
    /// Returns:
    ///     A Batch.
    ///
    /// Raises:
    ///     ValueError: The kind is unknown.
    ///     InvalidError: max_messages is 0.
    ///     CorruptError: A record is corrupt, and on_damage is not "skip".
    ///     OfflineError: A part of the log is offline, and allow_offline is not set.
    ///     FullError: Messages in use hold all mappings (see the option max_maps).
    ///     StorageError: A file cannot be read.
    ///     ClosedError: The store was closed.
    #[pyo3(signature = (
        topic, key, *, kind="key", from_time=None, to_time=None, max_messages=32, verify=true
    ))]
    #[expect(clippy::too_many_arguments, reason = "keywords of a Python call")]
    fn query(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::topic)] topic: &str,
        #[pyo3(from_py_with = arguments::key)] key: &str,
        #[pyo3(from_py_with = arguments::kind)] kind: &str,
        #[pyo3(from_py_with = arguments::from_time)] from_time: Option<Time>,
        #[pyo3(from_py_with = arguments::to_time)] to_time: Option<Time>,
        #[pyo3(from_py_with = arguments::max_messages)] max_messages: usize,
        #[pyo3(from_py_with = arguments::verify)] verify: bool,
    ) -> PyResult<Batch> {
        let store = self.inner()?;
        let kind = match kind {
            "key" => KeyKind::Key,
            "unique_id" => KeyKind::UniqueId,
            "tag" => KeyKind::Tag,
            other => {
                return Err(PyValueError::new_err(format!(
                    "kind is {other:?}: it must be key, unique_id or tag"
                )));
            }
        };
        let from_ms = from_time.map_or(i64::MIN, |time| time.0);
        let to_ms = to_time.map_or(i64::MAX, |time| time.0);
        let query =
            KeyQuery::new().kind(kind).from_ms(from_ms).to_ms(to_ms).max_messages(max_messages);
        let found =
            call(py, || Ok(CheckedBatch::new(store.query(topic, key, &query)?, verify, false)))?;
        Ok(Batch(Arc::new(found)))
    }

    /// Finds the messages of a topic with the given unique id, newest first.
    ///
    /// There is only one, unless a producer used the id twice. If there is none, the id is taken
    /// for a RocketMQ message id.
    ///
    /// Args:
    ///     topic: The topic.
    ///     id: The unique id or message id, a str.
    ///     verify: Whether to verify the checksums of the messages. Default: True.
    ///
    /// Returns:
    ///     A Batch.
    ///
    /// Raises:
    ///     SpanlogError: Any error of query.
    #[pyo3(signature = (topic, id, *, verify=true))]
    fn find_by_id(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::topic)] topic: &str,
        #[pyo3(from_py_with = arguments::id)] id: &str,
        #[pyo3(from_py_with = arguments::verify)] verify: bool,
    ) -> PyResult<Batch> {
        let store = self.inner()?;
        let found =
            call(py, || Ok(CheckedBatch::new(store.find_by_id(topic, id)?, verify, false)))?;
        Ok(Batch(Arc::new(found)))
    }

    /// Finds a message by its store time.
    ///
    /// Args:
    ///     topic: The topic.
    ///     queue: Number of the queue within the topic. Default: 0.
    ///     time: The time, in seconds since 1970.
    ///     boundary: "lower" (the first message at or after the time) or "upper" (the last message
    ///         at or before it). Default: "lower".
    ///
    /// Returns:
    ///     The queue offset of the message. If the queue has no messages, the next offset.
    ///
    /// Raises:
    ///     ValueError: The boundary is unknown.
    ///     CorruptError, OfflineError, StorageError: A message cannot be read during the search.
    ///     FullError: Messages in use hold all mappings (see the option max_maps).
    ///     ClosedError: The store was closed.
    #[pyo3(signature = (topic, queue=0, *, time, boundary="lower"))]
    fn offset_at(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::topic)] topic: &str,
        #[pyo3(from_py_with = arguments::queue)] queue: u32,
        #[pyo3(from_py_with = arguments::time)] time: Time,
        #[pyo3(from_py_with = arguments::boundary)] boundary: &str,
    ) -> PyResult<u64> {
        let store = self.inner()?;
        let boundary = match boundary {
            "lower" => Boundary::Lower,
            "upper" => Boundary::Upper,
            other => {
                return Err(PyValueError::new_err(format!(
                    "boundary is {other:?}: it must be lower or upper"
                )));
            }
        };
        let offset = call(py, || store.offset_at(topic, queue, time.0, boundary))?;
        Ok(offset.get())
    }

    /// Returns the message at a position of the log. Its checksums are not verified.
    ///
    /// Args:
    ///     position: Position in bytes: Receipt.position or Message.position.
    ///
    /// Returns:
    ///     A Message.
    ///
    /// Raises:
    ///     GoneError: The message was deleted by retention or lost with its directory.
    ///     OfflineError: The message is in a directory that is offline.
    ///     InvalidError: No record starts at this position.
    ///     FullError: Messages in use hold all mappings (see the option max_maps).
    ///     StorageError: The disk cannot read the record.
    ///     ClosedError: The store was closed.
    fn get(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::position)] position: u64,
    ) -> PyResult<Message> {
        let store = self.inner()?;
        let record = call(py, || store.get(Position::new(position)))?;
        let view =
            spanlog::record::MessageView::parse(&record).expect("the core checked the record");
        Ok(Message::new(Record::Mapped(record.clone()), &view, view.queue_offset().get()))
    }

    /// Returns the first offset kept and the end of a queue.
    ///
    /// Args:
    ///     topic: The topic.
    ///     queue: Number of the queue within the topic. Default: 0.
    ///
    /// Returns:
    ///     Bounds, or None if the queue never had a message.
    ///
    /// Raises:
    ///     ClosedError: The store was closed.
    #[pyo3(signature = (topic, queue=0))]
    fn bounds<'py>(
        &self,
        py: Python<'py>,
        #[pyo3(from_py_with = arguments::topic)] topic: &str,
        #[pyo3(from_py_with = arguments::queue)] queue: u32,
    ) -> PyResult<Option<Bound<'py, PyAny>>> {
        let bounds = self.handle.call_briefly(|store| store.bounds(topic, queue))?;
        bounds.map(|bounds| reports::bounds(py, bounds)).transpose()
    }
}
