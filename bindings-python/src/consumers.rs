//! The method of `Store` that opens a cursor.

use pyo3::prelude::*;
use spanlog::CursorOptions;

use crate::arguments;
use crate::calls::call;
use crate::cursors::Cursor;
use crate::options::{DurationOption, SizeOption};
use crate::reading::Filter;
use crate::store::Store;

#[pymethods]
impl Store {
    /// Opens the cursor `name` of a topic. Creates it if it does not exist.
    ///
    /// It can be opened several times. Each message is delivered to one of its handles.
    ///
    /// The holds, visibility, max_pending, max_attempts, by_priority and ordered are saved with
    /// the cursor. Their defaults apply to a new cursor; an existing one keeps the saved value.
    /// As in the options of a store, a duration or a size can be text, such as "72h" or "1GiB".
    ///
    /// Args:
    ///     topic: The topic.
    ///     name: Name of the cursor, like that of a consumer group.
    ///     queues: Queues to consume, a list of numbers. Default: None (all queues of the topic,
    ///         including those created later).
    ///     from_end: Whether a new cursor starts at the end of its queues instead of at their
    ///         start. Default: False.
    ///     visibility: Time after which a message that was not acknowledged is delivered again,
    ///         in seconds. With math.inf, a lease lasts as long as this handle and its
    ///         process. Default: 30; more than 0.
    ///     max_pending: Maximum number of messages per queue that may be in process: delivered, and
    ///         neither acknowledged nor rejected. Default: 1024; at least 1.
    ///     hold_age: A cursor holds the messages that it has not acknowledged: a full store
    ///         refuses appends rather than delete them. This ends the hold at an age in
    ///         seconds; math.inf removes a saved limit. Default: None (the saved value, or no
    ///         limit).
    ///     hold_bytes: Ends the hold for a segment once it is followed by this many bytes of the
    ///         log. With 0, the cursor holds nothing. Default: None (the saved value, or no limit).
    ///     max_attempts: Maximum number of times that a message is delivered, at least 1. After
    ///         that it is moved to the topic %DLQ%NAME, where NAME is the name of the cursor.
    ///         Default: None (no limit); 2**32 - 1 removes a saved limit.
    ///     by_priority: Whether queues with higher numbers are served first. Default: False (all
    ///         queues are served in fair shares).
    ///     ordered: Whether each queue is processed in order (FIFO). A queue delivers no new
    ///         messages while any is unacknowledged. When all of those are due, they are
    ///         redelivered in order, one at a time. Default: False.
    ///     keep_leases: Whether a delivered or extended message stays invisible until its time
    ///         ends, even if this handle is closed or the process crashes. Such messages do not
    ///         count towards `max_pending`. Default: False.
    ///     tags: Deliver only messages with one of these tags, such as "a || b", and skip the
    ///         others. All handles of a cursor should have the same filter. Default: None (all).
    ///     where: Deliver only messages whose properties meet this condition: see read. Default:
    ///         None (all).
    ///
    /// Returns:
    ///     A Cursor.
    ///
    /// Raises:
    ///     InvalidError: The name, the topic or an option is invalid, or the store was opened
    ///         read-only.
    ///     CorruptError: The journal is corrupt. Repair the store with `spanlog repair`.
    ///     StorageError, FullError: The cursor cannot be saved.
    ///     ClosedError: The store was closed.
    #[pyo3(signature = (
        topic, name, *, queues=None, from_end=false, visibility=None, max_pending=None,
        hold_age=None, hold_bytes=None, max_attempts=None, by_priority=None, ordered=None,
        keep_leases=false, tags=None, r#where=None
    ))]
    #[expect(clippy::too_many_arguments, reason = "keywords of a Python call")]
    fn cursor(
        slf: Py<Self>,
        py: Python<'_>,
        #[pyo3(from_py_with = arguments::topic)] topic: &str,
        #[pyo3(from_py_with = arguments::name)] name: &str,
        #[pyo3(from_py_with = arguments::queues)] queues: Option<Vec<u32>>,
        #[pyo3(from_py_with = arguments::from_end)] from_end: bool,
        #[pyo3(from_py_with = arguments::visibility)] visibility: Option<DurationOption>,
        #[pyo3(from_py_with = arguments::max_pending)] max_pending: Option<usize>,
        #[pyo3(from_py_with = arguments::hold_age)] hold_age: Option<DurationOption>,
        #[pyo3(from_py_with = arguments::hold_bytes)] hold_bytes: Option<SizeOption>,
        #[pyo3(from_py_with = arguments::max_attempts)] max_attempts: Option<u32>,
        #[pyo3(from_py_with = arguments::by_priority)] by_priority: Option<bool>,
        #[pyo3(from_py_with = arguments::ordered)] ordered: Option<bool>,
        #[pyo3(from_py_with = arguments::keep_leases)] keep_leases: bool,
        #[pyo3(from_py_with = arguments::tags)] tags: Option<&str>,
        #[pyo3(from_py_with = arguments::condition)] r#where: Option<&str>,
    ) -> PyResult<Cursor> {
        let Filter { tags, condition } = Filter::new(tags, r#where)?;
        let mut options =
            CursorOptions::new().from_end(from_end).keep_leases(keep_leases).tags(tags);
        options.visibility = visibility.map(|time| time.0);
        options.hold_age = hold_age.map(|age| age.0);
        options.queues = queues;
        options.max_pending = max_pending;
        options.hold_bytes = hold_bytes.map(|size| size.0);
        options.max_attempts = max_attempts;
        options.by_priority = by_priority;
        options.ordered = ordered;
        options.condition = condition;
        let store = slf.get().inner()?;
        let cursor = call(py, || store.cursor(topic, name, options))?;
        Ok(Cursor::new(slf, cursor))
    }
}
