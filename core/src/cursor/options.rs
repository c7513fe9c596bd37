//! The options of a cursor.

use std::time::Duration;

use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::consume_queue::TagFilter;

use crate::cursor::settings::Settings;
use crate::filter::PropertyFilter;

/// Options for [`Store::cursor`](crate::Store::cursor).
///
/// The holds, `visibility`, `max_pending`, `max_attempts`, `by_priority` and `ordered` are saved
/// with the cursor. A value changes the saved one. With `None`, the handle follows the saved one,
/// also while it is open. The largest value removes a limit. What an operator has set with
/// [`Store::configure_cursor`](crate::Store::configure_cursor) applies to all handles, until one
/// gives a value that none gave before. The other options belong to one handle.
///
/// ```
/// use std::time::Duration;
/// use spanlog::{CursorOptions, Options, Store};
/// # let dir = tempfile::tempdir().unwrap();
/// let store = Store::open(dir.path(), Options::new())?;
/// let options = CursorOptions::new().visibility(Duration::from_secs(5));
/// drop(store.cursor("jobs", "workers", options)?);
/// let later = store.cursor("jobs", "workers", CursorOptions::new())?;
/// assert_eq!(later.report()?.visibility_ms, 5000);
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct CursorOptions {
    /// Queues to consume, by number. Default `None`: all queues of the topic, including those
    /// created later.
    pub queues: Option<Vec<u32>>,
    /// Whether a new cursor starts at the end of its queues instead of at their start. Queues
    /// created later are read from their start in either case. Default false.
    pub from_end: bool,
    /// Time after which a message that was not acknowledged is delivered again, at least a
    /// millisecond. With [`Duration::MAX`], a lease lasts until its handle is closed or its process
    /// ends. Default `None`: the saved value, or 30 seconds.
    pub visibility: Option<Duration>,
    /// Maximum number of messages per queue that may be in process: delivered, and neither
    /// acknowledged nor rejected. At least 1. Default `None`: the saved value, or 1024.
    pub max_pending: Option<usize>,
    /// A cursor *holds* the messages that it has not acknowledged: neither their age nor a full
    /// disk deletes them, and a full store refuses appends instead. This ends the hold for segments
    /// whose last record is older. Default `None`: the saved value, or no limit.
    pub hold_age: Option<Duration>,
    /// Ends the hold for a segment once it is followed by this many bytes of the log.
    /// With 0, the cursor holds nothing. Default `None`: the saved value, or no limit.
    pub hold_bytes: Option<u64>,
    /// Maximum number of times that a message is delivered, at least 1. After that it is moved to
    /// the topic `%DLQ%NAME`, where NAME is the name of the cursor, as RocketMQ does. `u32::MAX`
    /// removes the limit. With a limit, a message whose lease has expired or whose consumer has
    /// ended is redelivered in a poll of its own, so that it cannot use up the attempts of others.
    /// If it was in a batch, this holds even after its last attempt, because it may not have run.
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
            visibility: None,
            max_pending: None,
            hold_age: None,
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
    /// Returns the default options, which change nothing that is saved.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the field `queues`.
    #[must_use]
    pub fn queues(mut self, queues: Vec<u32>) -> Self {
        self.queues = Some(queues);
        self
    }

    /// Sets the field `from_end`.
    #[must_use]
    pub fn from_end(mut self, from_end: bool) -> Self {
        self.from_end = from_end;
        self
    }

    /// Sets the field `visibility`.
    #[must_use]
    pub fn visibility(mut self, visibility: Duration) -> Self {
        self.visibility = Some(visibility);
        self
    }

    /// Sets the field `max_pending`.
    #[must_use]
    pub fn max_pending(mut self, max_pending: usize) -> Self {
        self.max_pending = Some(max_pending);
        self
    }

    /// Sets the field `hold_age`.
    #[must_use]
    pub fn hold_age(mut self, hold_age: Duration) -> Self {
        self.hold_age = Some(hold_age);
        self
    }

    /// Sets the field `hold_bytes`.
    #[must_use]
    pub fn hold_bytes(mut self, hold_bytes: u64) -> Self {
        self.hold_bytes = Some(hold_bytes);
        self
    }

    /// Sets the field `max_attempts`.
    #[must_use]
    pub fn max_attempts(mut self, max_attempts: u32) -> Self {
        self.max_attempts = Some(max_attempts);
        self
    }

    /// Sets the field `by_priority`.
    #[must_use]
    pub fn by_priority(mut self, by_priority: bool) -> Self {
        self.by_priority = Some(by_priority);
        self
    }

    /// Sets the field `ordered`.
    #[must_use]
    pub fn ordered(mut self, ordered: bool) -> Self {
        self.ordered = Some(ordered);
        self
    }

    /// Sets the field `keep_leases`.
    #[must_use]
    pub fn keep_leases(mut self, keep_leases: bool) -> Self {
        self.keep_leases = keep_leases;
        self
    }

    /// Sets the field `tags`.
    #[must_use]
    pub fn tags(mut self, tags: TagFilter) -> Self {
        self.tags = tags;
        self
    }

    /// Sets the field `condition`.
    #[must_use]
    pub fn condition(mut self, condition: PropertyFilter) -> Self {
        self.condition = Some(condition);
        self
    }

    /// Returns `hold_age` as it is saved.
    pub(super) fn hold_age_ms(&self) -> Option<u64> {
        self.hold_age.map(saved_ms)
    }

    /// Returns the saved options that are given, apart from the holds.
    pub(super) fn settings(&self) -> Settings {
        let Self { max_pending, max_attempts, by_priority, ordered, .. } = *self;
        let visibility_ms = self.visibility.map(saved_ms);
        // The journal may be read on a platform of 32 bits.
        let max_pending = max_pending.map(|most| most.min(u32::MAX as usize));
        Settings { visibility_ms, max_pending, max_attempts, by_priority, ordered }
    }

    /// Checks the options.
    pub(super) fn validate(&self) -> Result<()> {
        let zeros = [
            ("visibility", self.visibility == Some(Duration::ZERO)),
            ("max_pending", self.max_pending == Some(0)),
            ("max_attempts", self.max_attempts == Some(0)),
        ];
        if let Some((name, _)) = zeros.into_iter().find(|&(_, is_zero)| is_zero) {
            let text = format!("option {name} is 0: it must be positive");
            return Err(Error::new(ErrorKind::Invalid, text).with_offset(0));
        }
        Ok(())
    }

    /// Returns true if the cursor consumes the queue.
    pub(super) fn includes(&self, queue: u32) -> bool {
        self.queues.as_ref().is_none_or(|queues| queues.contains(&queue))
    }
}

/// Rounds up, so that a short time does not become 0. `u64::MAX` stands for no limit.
fn saved_ms(duration: Duration) -> u64 {
    // No division of 128 bits: the compiler also runs it for an absent option, which valgrind
    // reports in the programs of users.
    let fraction_ms = duration.subsec_nanos().div_ceil(1_000_000);
    duration.as_secs().saturating_mul(1000).saturating_add(fraction_ms.into())
}
