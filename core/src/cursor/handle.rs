//! [`Cursor`], the handle of an open cursor: acknowledges, commits and seeks.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use crate::base::offsets::QueueOffset;
use crate::cursor::name::dead_letter_topic;
use crate::cursor::seek::targets;
use crate::cursor::{
    CursorRegistry, CursorReport, CursorState, Entry, Lag, MAX_PENDING, Progress, Seek,
};
use crate::derived::{Bounds, ConsumeQueue, TagFilter};
use crate::error::{Error, ErrorKind, Result};
use crate::read::Watch;
#[cfg(feature = "sql")]
use crate::record::PropertyFilter;
use crate::record::check_topic;
use crate::tasks::{Engine, WaitCondition, WaitTarget};

/// Options for [`Store::cursor`](crate::Store::cursor).
///
/// The store saves `hold_age_ms`, `hold_bytes`, and whether the cursor consumes all queues, until
/// it is opened with other options.
///
/// ```
/// use spanlog::CursorOptions;
/// let options = CursorOptions { visibility_ms: 5000, ..CursorOptions::default() };
/// assert_eq!(options.max_pending, 1024);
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
    /// least 1. Default 30,000.
    pub visibility_ms: u64,
    /// Maximum number of messages per queue that may be in process: delivered, and neither
    /// acknowledged nor rejected. From 1 to 65,536. Default 1024.
    pub max_pending: usize,
    /// Keeps retention from deleting segments that the cursor has not acknowledged, until their
    /// last record is older than this, in milliseconds. Default `None`: the saved value, or no hold
    /// for a new cursor.
    pub hold_age_ms: Option<u64>,
    /// Like `hold_age_ms`, until the segments start farther than this from the end of the log, in
    /// bytes. If both are set, the limit that is reached first ends the hold. Default `None`.
    pub hold_bytes: Option<u64>,
    /// Maximum number of times that a message is delivered, at least 1. After that it is moved to
    /// the topic `%DLQ%NAME`, where NAME is the name of the cursor, as RocketMQ does. Default
    /// `None`: no limit.
    pub max_attempts: Option<u32>,
    /// Whether queues with higher numbers are served first, like the priority topics of RocketMQ
    /// 5.5. Default false: all queues are served in fair shares.
    pub by_priority: bool,
    /// Tags of the messages to deliver. Others are skipped, so all handles of a cursor should have
    /// the same filter. Default: all messages.
    pub tags: TagFilter,
    /// Condition on the properties of the messages to deliver. Default `None`.
    #[cfg(feature = "sql")]
    pub condition: Option<PropertyFilter>,
}

impl Default for CursorOptions {
    fn default() -> Self {
        Self {
            queues: None,
            from_end: false,
            visibility_ms: 30_000,
            max_pending: 1024,
            hold_age_ms: None,
            hold_bytes: None,
            max_attempts: None,
            by_priority: false,
            tags: TagFilter::all(),
            #[cfg(feature = "sql")]
            condition: None,
        }
    }
}

impl CursorOptions {
    fn validate(&self) -> Result<()> {
        let most = MAX_PENDING as u64;
        let rows = [
            ("visibility_ms", self.visibility_ms, i64::MAX.unsigned_abs()),
            ("max_pending", self.max_pending as u64, most),
            ("max_attempts", self.max_attempts.unwrap_or(1).into(), u32::MAX.into()),
        ];
        if let Some((name, value, most)) =
            rows.into_iter().find(|&(_, value, most)| value == 0 || value > most)
        {
            let text = format!("{name} is {value}: it must be from 1 to {most}");
            return Err(Error::new(ErrorKind::Invalid, text).with_offset(value).with_limit(most));
        }
        Ok(())
    }

    /// Returns true if the cursor consumes the queue.
    fn includes(&self, queue: u32) -> bool {
        self.queues.as_ref().is_none_or(|own| own.contains(&queue))
    }
}

/// An open cursor: a named consumer of a topic, whose progress the store saves.
///
/// Each message is delivered to one of the threads that poll the cursor, and to one of its handles
/// if it is opened several times. A message that is not acknowledged is delivered again, at once if
/// its handle is closed or the process crashes.
///
/// Acknowledgements survive a crash of the process as soon as the call returns, and a power failure
/// after [`Cursor::commit`]. Closing the cursor or the store commits too.
///
/// ```
/// use std::time::Duration;
/// use spanlog::{CursorOptions, Message, Options, ReadLimits, Store};
/// let dir = tempfile::tempdir().unwrap();
/// let store = Store::open(dir.path(), Options::new().segment_size(1 << 20))?;
/// let cursor = store.cursor("billing", "orders", CursorOptions::default())?;
/// store.append(&Message::new("orders", 0, b"tea"))?;
/// let delivery = cursor.poll(ReadLimits::default(), Duration::from_secs(10))?;
/// for message in delivery.iter() {
///     assert_eq!(&*message.decode()?.body()?, b"tea");
///     cursor.ack(message.queue(), message.queue_offset())?;
/// }
/// assert_eq!(cursor.lag()?.messages, 0);
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Debug)]
pub struct Cursor {
    pub(super) engine: Arc<Engine>,
    pub(super) entry: Arc<Entry>,
    pub(super) options: CursorOptions,
    /// Identifies this handle among the open handles of the cursor.
    pub(super) member: u32,
}

impl Cursor {
    /// Opens the cursor `name` of a topic. Creates it if it does not exist.
    pub(crate) fn open(
        engine: &Arc<Engine>,
        registry: &CursorRegistry,
        name: &str,
        topic: &str,
        options: CursorOptions,
    ) -> Result<Self> {
        options.validate()?;
        check_topic(topic)?;
        if options.max_attempts.is_some() {
            check_topic(&dead_letter_topic(name)).map_err(|error| {
                let text = format!("the name of a cursor with max_attempts: {}", error.message());
                Error::new(ErrorKind::Invalid, text)
            })?;
        }
        engine.index_appended();
        let initial = initial_state(engine, topic, &options);
        let (entry, member) = registry.join(topic, name, initial)?;
        Ok(Self { engine: Arc::clone(engine), entry, options, member })
    }

    /// Returns the cursor's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.entry.name
    }

    /// Returns the cursor's topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.entry.topic
    }

    /// Returns the cursor's queues as of now.
    pub(super) fn queues(&self) -> Vec<Arc<ConsumeQueue>> {
        let is_own = |queue: &&Arc<ConsumeQueue>| self.options.includes(queue.id());
        let queues = &self.entry.queues;
        queues.with(&self.engine.queues, |all| all.iter().filter(is_own).cloned().collect())
    }

    /// Acknowledges a delivered message. The order does not matter, and repeating it has no effect.
    ///
    /// When this returns, the acknowledgement survives a crash of the process.
    ///
    /// # Errors
    /// `Invalid` if the message was not delivered; `Io` or `Full` if the acknowledgement cannot be
    /// saved: repeat the call; `Closed` if the store was closed.
    pub fn ack(&self, queue: u32, offset: QueueOffset) -> Result<()> {
        self.change(queue, offset, &|progress| progress.acknowledge(offset.get()))
    }

    /// Acknowledges all messages of a queue before `end`.
    ///
    /// # Errors
    /// As [`Cursor::ack`].
    pub fn ack_up_to(&self, queue: u32, end: QueueOffset) -> Result<()> {
        self.change(queue, end, &|progress| progress.acknowledge_below(end.get()))
    }

    /// Rejects a message that could not be processed (negative acknowledgement). It is delivered
    /// again after `delay`, also if the store is reopened in the meantime. After the last attempt,
    /// the next poll moves it to the dead-letter topic without a delay.
    ///
    /// # Errors
    /// As [`Cursor::ack`], and `Invalid` if the message was acknowledged.
    pub fn nack(&self, queue: u32, offset: QueueOffset, delay: Duration) -> Result<()> {
        let due_ms = self.time_after(delay);
        self.change(queue, offset, &|progress| {
            let attempts = progress.pending().get(&offset.get()).map_or(0, |one| one.attempts);
            let is_last = self.options.max_attempts.is_some_and(|most| attempts >= most);
            progress.postpone(offset.get(), None, if is_last { 0 } else { due_ms })
        })
    }

    /// Extends the time for processing a message: it is delivered again `time` from now, unless it
    /// is acknowledged. If the cursor is closed before, it is delivered again at once.
    ///
    /// # Errors
    /// As [`Cursor::nack`].
    pub fn extend(&self, queue: u32, offset: QueueOffset, time: Duration) -> Result<()> {
        let (member, due_ms) = (Some(self.member), self.time_after(time));
        self.change(queue, offset, &|progress| progress.postpone(offset.get(), member, due_ms))
    }

    fn time_after(&self, delay: Duration) -> i64 {
        let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        self.engine.clock.now_ms().saturating_add_unsigned(delay_ms)
    }

    /// Changes the progress in a queue and saves it.
    fn change(
        &self,
        queue: u32,
        offset: QueueOffset,
        apply: &dyn Fn(&mut Progress) -> Result<()>,
    ) -> Result<()> {
        self.engine.check_open()?;
        let mut state = self.entry.state();
        state.update_time(self.engine.clock.now_ms());
        let Some(progress) = state.queues.get_mut(&queue) else {
            let text = format!("no message of queue {queue} was delivered");
            return Err(Error::new(ErrorKind::Invalid, text).with_offset(offset.get()));
        };
        let (due_ms, load) = (progress.next_due_ms(), progress.load());
        apply(progress)?;
        // Waiting polls sleep until the time that was the next one before.
        let is_sooner =
            progress.next_due_ms().is_some_and(|now| due_ms.is_none_or(|due| now < due));
        let has_room = progress.load() < load && mem::take(&mut progress.lacks_room);
        let outcome = self.entry.save(&mut state);
        drop(state);
        if is_sooner || has_room {
            self.entry.queues.wake(&self.engine);
        }
        outcome
    }

    /// Makes everything that the cursors of this store have saved survive a power failure, with one
    /// flush.
    ///
    /// # Errors
    /// `Io` or `Full` if the changes cannot be saved: the call may be repeated. `Closed` if the
    /// store was closed.
    pub fn commit(&self) -> Result<()> {
        self.engine.check_open()?;
        self.entry.flush()
    }

    /// Moves the cursor. Messages that were delivered and not acknowledged are no longer pending.
    /// The new position is durable after the next commit.
    ///
    /// # Errors
    /// - `Gone`: retention deleted the offset. [`Error::limit`] is the first one kept.
    /// - `Invalid`: the offset is past the end of the queue, which is [`Error::limit`], or the
    ///   cursor has no such queue.
    /// - `Closed`: the store was closed.
    ///
    /// With [`Seek::Time`] also the errors of [`Store::offset_at`](crate::Store::offset_at). After
    /// an error the cursor has not moved.
    pub fn seek(&self, seek: Seek) -> Result<()> {
        self.engine.check_open()?;
        let found = targets(&self.engine, self.topic(), &self.queues(), seek)?;
        let mut state = self.entry.state();
        for (queue, offset) in found {
            state.queues.insert(queue, Progress::new(offset));
        }
        self.entry.save(&mut state)?;
        drop(state);
        self.entry.queues.wake(&self.engine);
        Ok(())
    }

    /// Returns the cursor's lag. It includes all messages appended before the call.
    ///
    /// # Errors
    /// `Io` if a consume queue cannot be read; `Full` if batches and slices hold all `max_maps`
    /// mappings; `Closed` if the store was closed.
    pub fn lag(&self) -> Result<Lag> {
        Ok(self.report()?.lag)
    }

    /// Returns the cursor's state, with its progress in each queue.
    ///
    /// # Errors
    /// As [`Cursor::lag`].
    pub fn report(&self) -> Result<CursorReport> {
        self.engine.check_open()?;
        self.entry.report(&self.engine)
    }

    /// Creates a watch for new messages of the topic. It does not report messages that are due
    /// again: see [`Cursor::next_due_ms`].
    ///
    /// # Errors
    /// `Closed` if the store was closed; `Io` if the process has no free file descriptor.
    pub fn watch(&self) -> Result<Watch> {
        self.engine.check_open()?;
        let condition =
            WaitCondition::with_event(WaitTarget::Topic(Arc::clone(&self.entry.queues)))?;
        Ok(Watch::new(&self.engine, condition, None))
    }

    /// Returns when the next unacknowledged message of this handle's queues is due again, in
    /// milliseconds since 1970, or `None` if there is none. For callers that wait with a descriptor
    /// and their own timer.
    #[must_use]
    pub fn next_due_ms(&self) -> Option<i64> {
        self.next_due_in(&self.entry.state())
    }

    pub(super) fn next_due_in(&self, state: &CursorState) -> Option<i64> {
        let own = state.queues.iter().filter(|(queue, _)| self.options.includes(**queue));
        own.filter_map(|(_, progress)| progress.next_due_ms()).min()
    }

    /// Commits and closes the cursor, which can then be opened again. If the store is already
    /// closed, this does nothing: closing the store has committed the cursor.
    ///
    /// # Errors
    /// `Io` or `Full` if the commit fails. The cursor is closed nevertheless.
    pub fn close(self) -> Result<()> {
        self.release()
    }

    /// Makes the messages of this handle due again, and commits. If the store was closed, that has
    /// already committed the cursor.
    fn release(&self) -> Result<()> {
        for progress in self.entry.state().queues.values_mut() {
            progress.release(|member| member == self.member);
        }
        self.commit().or_else(|error| match error.kind() {
            ErrorKind::Closed => Ok(()),
            _ => Err(error),
        })
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        // After `close`, there is nothing left to commit.
        if let Err(error) = self.release() {
            log::warn!("cannot commit cursor {}: {error}", self.name());
        }
        self.entry.leave();
        // The other members can process its messages.
        self.entry.queues.wake(&self.engine);
    }
}

/// Returns the state of a new cursor.
fn initial_state(engine: &Engine, topic: &str, options: &CursorOptions) -> CursorState {
    // The queues that are listed need not exist yet.
    let listed = options.queues.iter().flatten().map(|&queue| (queue, 0));
    let existing = engine.queues.of_topic(topic);
    let existing = existing.iter().filter(|queue| options.includes(queue.id())).map(|queue| {
        let Bounds { min, max } = queue.bounds();
        (queue.id(), if options.from_end { max } else { min }.get())
    });
    CursorState {
        hold_age_ms: options.hold_age_ms,
        hold_bytes: options.hold_bytes,
        fixed_queues: options.queues.is_some(),
        queues: listed.chain(existing).map(|(id, offset)| (id, Progress::new(offset))).collect(),
        ..CursorState::default()
    }
}
