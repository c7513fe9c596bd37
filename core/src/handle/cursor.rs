//! [`Cursor`], the handle of an open cursor.

use std::sync::{Arc, Weak};
use std::time::Duration;

use spanlog_engine::base::offsets::QueueOffset;
#[cfg(doc)]
use spanlog_engine::error::Error;
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::read::ReadLimits;

use crate::cursor::{CursorReport, Delivery, Lag, Lease, Member, Seek, clean_reason};
use crate::handle::backend::Backend::{self, Local, Remote};
use crate::handle::per_process::PerProcess;
use crate::handle::store::StoreBackend;
use crate::handle::watch::{Watch, WatchBackend};
use crate::sharing::{CursorRequest, RemoteCursor};

/// An open cursor: a named consumer of a topic, whose progress the store saves.
///
/// Each message is delivered to one of the threads that poll the cursor, and to one of its handles
/// if it is opened several times. A message that is not acknowledged is delivered again, at once if
/// its handle is closed or the process crashes, unless the handle
/// [keeps leases](crate::CursorOptions::keep_leases).
///
/// Acknowledgements survive a crash of the process as soon as the call returns, and a power failure
/// after [`Cursor::flush`]. Closing the cursor or the store flushes too.
///
/// A clone is the same handle, with the same leases. A cursor does not keep its store open.
///
/// ```
/// use std::time::Duration;
/// use spanlog::{CursorOptions, Options, Store};
/// let dir = tempfile::tempdir().unwrap();
/// let store = Store::open(dir.path(), Options::new())?;
/// let cursor = store.cursor("orders", "billing", CursorOptions::new())?;
/// cursor.put(b"tea")?;
/// while let Some(job) = cursor.get(Duration::ZERO)? {
///     assert_eq!(job.body(), b"tea");
///     cursor.ack(job.lease())?;
/// }
/// assert_eq!(cursor.lag()?.messages, 0);
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Cursor(
    pub(crate) Arc<PerProcess<Backend<Member, RemoteCursor>>>,
    pub(super) Weak<PerProcess<StoreBackend>>,
);

impl Cursor {
    /// Returns the cursor's name.
    #[must_use]
    pub fn name(&self) -> &str {
        match self.0.first() {
            Local(member) => member.name(),
            Remote(remote) => &remote.name,
        }
    }

    /// Returns the cursor's topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        match self.0.first() {
            Local(member) => member.topic(),
            Remote(remote) => &remote.topic,
        }
    }

    /// Delivers messages: first those that are due again, then new ones, in fair shares from all
    /// queues, or from the queue with the highest number if the cursor is
    /// [by priority](crate::CursorOptions::by_priority).
    ///
    /// Returns as soon as there is a message, or a range that the cursor has missed: see
    /// [`Delivery::missed`]. Returns an empty delivery if `timeout` elapsed. A timeout of zero
    /// checks without waiting.
    ///
    /// A missed range counts as one message towards the limit. So a poll for one message never
    /// returns a missed range together with the message after it.
    ///
    /// # Errors
    /// `Invalid` if `max_messages` is 0; `Closed` if the store was closed, or is closed during the
    /// wait. If a queue cannot be read and there is nothing else to return, also the errors of
    /// [`Store::read`](crate::Store::read).
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// # let cursor = store.cursor("orders", "billing", CursorOptions::new())?;
    /// # cursor.put(b"tea")?;
    /// let delivery = cursor.poll(ReadLimits::new().max_messages(100), Duration::from_secs(10))?;
    /// for message in &delivery {
    ///     assert_eq!(&*message.decode_verified()?.body()?, b"tea");
    ///     cursor.ack(message.lease())?;
    /// }
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn poll(&self, limits: ReadLimits, timeout: Duration) -> Result<Delivery> {
        match self.0.get()? {
            Local(member) => member.poll(limits, timeout),
            Remote(remote) => remote.poll(limits, timeout),
        }
    }

    /// Acknowledges a delivered message. The order does not matter, and repeating it has no effect.
    /// It succeeds after the visibility time too, unless the message was delivered again.
    ///
    /// When this returns, the acknowledgement survives a crash of the process.
    ///
    /// # Errors
    /// - `LeaseLost`: the delivery has ended in another way: see [`Lease`]. Nothing was changed.
    /// - `Invalid`: the lease is from another cursor, topic or store. Nothing was changed.
    /// - `Io`, `Full`: the acknowledgement cannot be saved. Repeat the call.
    /// - `Closed`: the store was closed.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// # let cursor = store.cursor("orders", "billing", CursorOptions::new())?;
    /// # cursor.put(b"tea")?;
    /// let job = cursor.get(Duration::ZERO)?.expect("there is a job");
    /// cursor.ack(job.lease())?;
    /// cursor.flush()?; // now it also survives a power failure
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn ack(&self, lease: Lease) -> Result<()> {
        match self.0.get()? {
            Local(member) => member.ack(lease),
            Remote(remote) => remote.change(&CursorRequest::Ack(lease)),
        }
    }

    /// Acknowledges the messages of a queue before `end` that this handle is processing. Those of
    /// other handles, and those that wait for a retry, stay pending.
    ///
    /// # Errors
    /// `Invalid` if a message before `end` was not delivered; `Io`, `Full` or `Closed` as in
    /// [`Cursor::ack`].
    pub fn ack_up_to(&self, queue: u32, end: QueueOffset) -> Result<()> {
        match self.0.get()? {
            Local(member) => member.ack_up_to(queue, end),
            Remote(remote) => remote.change(&CursorRequest::AckUpTo(queue, end)),
        }
    }

    /// Rejects a message that could not be processed (negative acknowledgement). It is delivered
    /// again after `delay`, also if the store is reopened in the meantime. After the last attempt,
    /// the next poll moves it to the dead-letter topic without a delay, with `reason` as in
    /// [`Cursor::dead_letter`]. Repeating the call has no effect.
    ///
    /// # Errors
    /// As [`Cursor::ack`].
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// # let cursor = store.cursor("orders", "billing", CursorOptions::new())?;
    /// # cursor.put(b"tea")?;
    /// let job = cursor.get(Duration::ZERO)?.expect("there is a job");
    /// cursor.nack(job.lease(), Duration::from_secs(60), Some("the bank is offline"))?;
    /// assert_eq!(cursor.counts()?.delayed, 1);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn nack(&self, lease: Lease, delay: Duration, reason: Option<&str>) -> Result<()> {
        match self.0.get()? {
            Local(member) => member.nack(lease, delay, reason),
            Remote(remote) => {
                remote.change(&CursorRequest::Nack(lease, delay, reason.and_then(clean_reason)))
            }
        }
    }

    /// Gives back a message that was not started, for example at a shutdown. It is due at once, and
    /// this delivery does not count as an attempt. Repeating the call has no effect.
    ///
    /// # Errors
    /// As [`Cursor::ack`].
    pub fn release(&self, lease: Lease) -> Result<()> {
        match self.0.get()? {
            Local(member) => member.release(lease),
            Remote(remote) => remote.change(&CursorRequest::Release(lease)),
        }
    }

    /// Extends the time for processing a message: it is delivered again `time` from now, unless it
    /// is acknowledged. If this handle is closed before, it is delivered again at once, unless it
    /// [keeps leases](crate::CursorOptions::keep_leases). [`Duration::MAX`] never elapses.
    ///
    /// # Errors
    /// As [`Cursor::ack`].
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// # let cursor = store.cursor("orders", "billing", CursorOptions::new())?;
    /// # cursor.put(b"tea")?;
    /// let job = cursor.get(Duration::ZERO)?.unwrap();
    /// cursor.extend(job.lease(), Duration::from_secs(600))?; // this one takes longer
    /// cursor.ack(job.lease())?;
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn extend(&self, lease: Lease, time: Duration) -> Result<()> {
        match self.0.get()? {
            Local(member) => member.extend(lease, time),
            Remote(remote) => remote.change(&CursorRequest::Extend(lease, time)),
        }
    }

    /// Moves a delivered message to the topic `%DLQ%NAME` now, and acknowledges it. NAME is the
    /// name of the cursor. Has no effect if this lease has already acknowledged or moved it.
    ///
    /// The copy has the properties `DLQ_ATTEMPTS`, and `DLQ_REASON` with the first 1024 bytes of
    /// `reason`. After a crash, the message may be both copied and pending, but never neither. If
    /// there is no space for the copy, the message is dead all the same, and is copied later.
    ///
    /// # Errors
    /// As [`Cursor::ack`], [`Store::read`](crate::Store::read) and
    /// [`Store::append`](crate::Store::append).
    pub fn dead_letter(&self, lease: Lease, reason: Option<&str>) -> Result<()> {
        match self.0.get()? {
            Local(member) => member.dead_letter(lease, reason),
            Remote(remote) => {
                remote.change(&CursorRequest::DeadLetter(lease, reason.and_then(clean_reason)))
            }
        }
    }

    /// Makes everything that the cursors of this store have saved survive a power failure, with one
    /// flush.
    ///
    /// # Errors
    /// - `Io`, `Full`, `Unreplicated`: the changes cannot be saved. The call may be repeated.
    /// - `LeaseLost`: the leader has changed, which may have undone the acknowledgements of this
    ///   handle since its last flush. This is reported once, and the handle can still be used.
    /// - `NotLeader`, `Closed`: the store is a follower, or was closed.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// # let cursor = store.cursor("orders", "billing", CursorOptions::new())?;
    /// # cursor.put(b"tea")?;
    /// while let Some(job) = cursor.get(Duration::ZERO)? {
    ///     cursor.ack(job.lease())?;
    /// }
    /// cursor.flush()?; // not even a power failure delivers these jobs again
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn flush(&self) -> Result<()> {
        match self.0.get()? {
            Local(member) => member.flush(),
            Remote(remote) => remote.flush(),
        }
    }

    /// Moves the cursor. Messages that were delivered and not acknowledged are no longer pending.
    /// The new position is durable after the next flush.
    ///
    /// # Errors
    /// - `Gone`: retention deleted the offset. [`Error::limit`] is the first one kept.
    /// - `Invalid`: the offset is past the end of the queue, which is [`Error::limit`], or the
    ///   cursor has no such queue.
    /// - `Closed`: the store was closed.
    ///
    /// With [`Seek::Time`] also the errors of [`Store::offset_at`](crate::Store::offset_at). After
    /// an error the cursor has not moved.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// # let cursor = store.cursor("orders", "billing", CursorOptions::new())?;
    /// cursor.put(b"tea")?;
    /// cursor.seek(jobs::Seek::End)?;
    /// assert!(cursor.get(Duration::ZERO)?.is_none());
    /// cursor.seek(jobs::Seek::Start)?;
    /// assert!(cursor.get(Duration::ZERO)?.is_some());
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn seek(&self, seek: Seek) -> Result<()> {
        match self.0.get()? {
            Local(member) => member.seek(seek),
            Remote(remote) => remote.change(&CursorRequest::Seek(seek)),
        }
    }

    /// Returns the cursor's lag. It includes all messages appended before the call.
    ///
    /// # Errors
    /// `Io` if a consume queue cannot be read; `Full` if batches and slices hold all `max_maps`
    /// mappings; `Closed` if the store was closed.
    pub fn lag(&self) -> Result<Lag> {
        Ok(self.report()?.lag)
    }

    /// Returns the cursor's state, with its progress in each queue and the options of this handle.
    ///
    /// # Errors
    /// As [`Cursor::lag`].
    pub fn report(&self) -> Result<CursorReport> {
        match self.0.get()? {
            Local(member) => member.report(),
            Remote(remote) => remote.call(CursorRequest::Report),
        }
    }

    /// Creates a watch for new messages of the topic, and for anything that unblocks a queue or
    /// makes a message due sooner: a rejection, a release, or the end of another handle. It does
    /// not report that time has passed: see [`Cursor::next_due_ms`].
    ///
    /// # Errors
    /// `Closed` if the store was closed; `Io` if the process has no free file descriptor.
    pub fn watch(&self) -> Result<Watch> {
        Watch::open(&self.0, |cursor| match cursor {
            Local(member) => WatchBackend::local(member.watch()?),
            Remote(remote) => remote.watch().map(Remote),
        })
    }

    /// Returns when the next unacknowledged message of this handle's queues is due again, in
    /// milliseconds since 1970, or `None` if there is none. For callers that wait with a descriptor
    /// and their own timer. An ordered queue is due when all its unacknowledged messages are.
    ///
    /// # Errors
    /// In a shared store, the errors of a call to the owner: see [`Store`](crate::Store).
    pub fn next_due_ms(&self) -> Result<Option<i64>> {
        match self.0.get()? {
            Local(member) => Ok(member.next_due_ms()),
            Remote(remote) => remote.call(CursorRequest::NextDue),
        }
    }

    /// Flushes and closes the cursor, which can then be opened again. If the store is already
    /// closed, this does nothing: closing the store has flushed the cursor. While the handle has
    /// clones, it is only flushed, and the last one closes it.
    ///
    /// # Errors
    /// `Io` or `Full` if the flush fails. The cursor is closed nevertheless.
    pub fn close(self) -> Result<()> {
        if Arc::strong_count(&self.0) > 1 {
            return match self.flush() {
                Err(error) if error.kind() == ErrorKind::Closed => Ok(()),
                outcome => outcome,
            };
        }
        match self.0.close() {
            Some(Local(member)) => member.close(),
            Some(Remote(remote)) => remote.handle.close(),
            None => Ok(()),
        }
    }
}
