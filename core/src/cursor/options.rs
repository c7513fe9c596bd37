//! The options of a cursor.

use spanlog_engine::consume_queue::TagFilter;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::record::check_topic;

use crate::cursor::name::dead_letter_topic;
use crate::cursor::settings::Settings;
use crate::filter::PropertyFilter;

/// Options for [`Store::cursor`](crate::Store::cursor).
///
/// The holds, `visibility_ms`, `max_pending`, `max_attempts`, `by_priority` and `ordered` are saved
/// with the cursor. A value changes the saved one. With `None`, the handle follows the saved one,
/// also while it is open. The largest number removes a limit. The other options belong to one
/// handle.
///
/// ```
/// use spanlog::{CursorOptions, Options, Store};
/// # let dir = tempfile::tempdir().unwrap();
/// let store = Store::open(dir.path(), Options::new())?;
/// let options = CursorOptions { visibility_ms: Some(5000), ..CursorOptions::default() };
/// drop(store.cursor("jobs", "workers", options)?);
/// let later = store.cursor("jobs", "workers", CursorOptions::default())?;
/// assert_eq!(later.report()?.visibility_ms, 5000);
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct CursorOptions {
    /// Queues to consume, by number. Default `None`: all queues of the topic, including those
    /// created later.
    pub queues: Option<Vec<u32>>,
    /// Whether a new cursor starts at the end of its queues instead of at their start. Queues
    /// created later are read from their start in either case. Default false.
    pub from_end: bool,
    /// Time after which a message that was not acknowledged is delivered again, in milliseconds. At
    /// least 1. With `u64::MAX`, a lease lasts until its handle is closed or its process ends.
    /// Default `None`: the saved value, or 30,000.
    pub visibility_ms: Option<u64>,
    /// Maximum number of messages per queue that may be in process: delivered, and neither
    /// acknowledged nor rejected. At least 1. Default `None`: the saved value, or 1024.
    pub max_pending: Option<usize>,
    /// A cursor *holds* the messages that it has not acknowledged: neither their age nor a full
    /// disk deletes them, and a full store refuses appends instead. This ends the hold for segments
    /// whose last record is older, in milliseconds. Default `None`: the saved value, or no limit.
    pub hold_age_ms: Option<u64>,
    /// Ends the hold for segments that start farther than this from the end of the log, in bytes.
    /// With 0, the cursor holds nothing. Default `None`: the saved value, or no limit.
    pub hold_bytes: Option<u64>,
    /// Maximum number of times that a message is delivered, at least 1. After that it is moved to
    /// the topic `%DLQ%NAME`, where NAME is the name of the cursor, as RocketMQ does. `u32::MAX`
    /// removes the limit. With a limit, a message whose lease has expired or whose consumer has
    /// ended is redelivered in a poll of its own, so that it cannot use up the attempts of others.
    /// Default `None`: the saved value, or no limit.
    pub max_attempts: Option<u32>,
    /// Whether queues with higher numbers are served first, like the priority topics of RocketMQ
    /// 5.5. Default `None`: the saved value, or fair shares for all queues.
    pub by_priority: Option<bool>,
    /// Whether each queue is processed in order (FIFO). A poll may deliver several consecutive
    /// messages of a queue, which then delivers no new ones until all are acknowledged. When all
    /// its unacknowledged messages are due, they are redelivered in order, one at a time. Default
    /// `None`: the saved value, or false.
    pub ordered: Option<bool>,
    /// Whether a message that this handle delivers or extends stays invisible until its time ends,
    /// even if the handle is closed or the process crashes. For brokers, whose consumers outlive
    /// the handle. Like rejected messages, these do not count towards `max_pending`, which then
    /// only limits one poll. A lease without an end is never kept. Default false.
    pub keep_leases: bool,
    /// Tags of the messages to deliver. Others are skipped, so all handles of a cursor should have
    /// the same filter. Default: all messages.
    pub tags: TagFilter,
    /// Condition on the properties of the messages to deliver. Default `None`.
    pub condition: Option<PropertyFilter>,
}

impl Default for CursorOptions {
    fn default() -> Self {
        Self {
            queues: None,
            from_end: false,
            visibility_ms: None,
            max_pending: None,
            hold_age_ms: None,
            hold_bytes: None,
            max_attempts: None,
            by_priority: None,
            ordered: None,
            keep_leases: false,
            tags: TagFilter::all(),
            condition: None,
        }
    }
}

impl CursorOptions {
    /// Returns the saved options that are given, apart from the holds.
    pub(super) fn settings(&self) -> Settings {
        let Self { visibility_ms, max_pending, max_attempts, by_priority, ordered, .. } = *self;
        // The journal has 32 bits for it.
        let max_pending = max_pending.map(|most| most.min(u32::MAX as usize));
        Settings { visibility_ms, max_pending, max_attempts, by_priority, ordered }
    }

    /// Checks the options of the cursor `name`.
    pub(super) fn validate(&self, name: &str) -> Result<()> {
        if self.settings().max_attempts().is_some() {
            check_topic(&dead_letter_topic(name)).map_err(|error| {
                let text = format!("the name of a cursor with max_attempts: {}", error.message());
                Error::new(ErrorKind::Invalid, text)
            })?;
        }
        let zeros = [
            ("visibility_ms", self.visibility_ms == Some(0)),
            ("max_pending", self.max_pending == Some(0)),
            ("max_attempts", self.max_attempts == Some(0)),
        ];
        if let Some((name, _)) = zeros.into_iter().find(|&(_, is_zero)| is_zero) {
            let text = format!("{name} is 0: it must be at least 1");
            return Err(Error::new(ErrorKind::Invalid, text).with_offset(0));
        }
        Ok(())
    }

    /// Returns true if the cursor consumes the queue.
    pub(super) fn includes(&self, queue: u32) -> bool {
        self.queues.as_ref().is_none_or(|queues| queues.contains(&queue))
    }
}
