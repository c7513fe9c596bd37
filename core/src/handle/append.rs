//! The methods of [`Store`] that append, and that wait for space.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::engine::append::Receipt;
use spanlog_engine::engine::bridges::index_older_messages;
use spanlog_engine::engine::logged_checkpoint::give_up_original;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::maintenance::cleaner::check_room_for_key_files;
use spanlog_engine::record::Message;

use crate::handle::backend::Backend::{Local, Remote};
use crate::handle::store::Store;
use crate::sharing::Request;

impl Store {
    /// Appends a message.
    ///
    /// When this returns, the message survives a crash of the process. With
    /// [`Durability::Group`](crate::Durability::Group) it also survives a power failure.
    /// Otherwise appends that are faster than the disk are [slowed down](Store::is_throttled).
    ///
    /// # Errors
    /// - `Invalid`: the message is invalid, its topic has RocketMQ batch queues, or the store was
    ///   opened read-only. On a case-insensitive file system, also if the topic differs from
    ///   another one only in case.
    /// - `TooLarge`: the message exceeds a size limit.
    /// - `Full`: no directory has space for the message, or it would exceed the
    ///   [quota](Store::set_topic_limits) of its topic.
    /// - `Offline`: the end of the log may be in an offline directory, or too few followers were in
    ///   sync for `replication_timeout`.
    /// - `Io`: the message cannot be written.
    /// - `Poisoned`: a flush has failed. Reopen the store.
    /// - `NotLeader`: the store is not the leader. The message names the leader.
    /// - `Unreplicated`: followers have not acknowledged the message in time.
    /// - `Closed`: the store was closed.
    ///
    /// After an error the message is not in the log, with two exceptions: after `Unreplicated`, and
    /// if the flush fails with group durability, the message may or may not survive.
    ///
    /// With an [id](Message::id), the call can be repeated after any error or crash. If the id is
    /// known, it waits until the first message is as safe as this one would be, and returns its
    /// receipt. That needs no space.
    ///
    /// ```
    /// # use spanlog::{Message, Options, Store};
    /// # let dir = tempfile::tempdir().unwrap();
    /// let store = Store::open(dir.path(), Options::new())?;
    /// let message = Message::new("orders", 0, b"tea").id("order-17");
    /// let first = store.append(&message)?;
    /// let second = store.append(&message)?;
    /// assert!(second.is_duplicate && second.position == first.position);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    #[inline]
    pub fn append(&self, message: &Message<'_>) -> Result<Receipt> {
        self.append_many(std::slice::from_ref(message))
    }

    /// Appends messages of one topic and queue, one after the other. Either all of them are
    /// appended or none. Returns where the first one was stored.
    ///
    /// If the process crashes, either all messages survive or none. After a power failure, the
    /// first part of a batch may survive if this call had not returned. So it may after a change
    /// of the leader.
    ///
    /// Messages whose ids are known are left out, so repeating such a batch completes it. The
    /// receipt is that of the others, and a duplicate only if there are none.
    ///
    /// # Errors
    /// As [`Store::append`]. Also `Invalid` if there are no messages, or if their topics, queues or
    /// transaction types differ.
    ///
    /// ```
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// let messages = [Message::new("orders", 0, b"tea"), Message::new("orders", 0, b"milk")];
    /// assert_eq!(store.append_many(&messages)?.queue_offset, QueueOffset::ZERO);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn append_many(&self, messages: &[Message<'_>]) -> Result<Receipt> {
        match self.backend()? {
            Local(store) => store.append(messages, false),
            Remote(remote) => remote.append(messages, false),
        }
    }

    /// Like [`Store::append`], but always waits until the message is durable.
    ///
    /// # Errors
    /// As [`Store::append`] with group durability.
    ///
    /// ```
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// let receipt = store.append_durable(&Message::new("orders", 0, b"tea"))?;
    /// assert!(store.watermarks()?.flushed >= receipt.end);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn append_durable(&self, message: &Message<'_>) -> Result<Receipt> {
        self.append_many_durable(std::slice::from_ref(message))
    }

    /// Like [`Store::append_many`], but always waits until the messages are durable.
    ///
    /// # Errors
    /// As [`Store::append_many`] with group durability.
    pub fn append_many_durable(&self, messages: &[Message<'_>]) -> Result<Receipt> {
        match self.backend()? {
            Local(store) => store.append(messages, true),
            Remote(remote) => remote.append(messages, true),
        }
    }

    /// Like [`Store::append_durable`] for each message, but with one flush and one wait for
    /// followers. Returns a result for each message; they may have different topics and queues.
    /// In a client of a shared store with group durability, each message waits separately.
    ///
    /// # Errors
    /// As [`Store::flush`]. The messages may or may not survive.
    pub fn append_each_durable(&self, messages: &[Message<'_>]) -> Result<Vec<Result<Receipt>>> {
        match self.backend()? {
            Local(store) => store.append_each_durable(messages),
            Remote(remote) => remote.append_each_durable(messages),
        }
    }

    /// Returns true if appends are so far ahead of the disk that the next one may pause. This keeps
    /// what a power failure loses at about a second, or at the flush interval if that is longer.
    /// In a client of a shared store, it is always true: each append waits for the owner.
    ///
    /// # Errors
    /// If the handle cannot be used in this process, after a fork.
    pub fn is_throttled(&self) -> Result<bool> {
        match self.backend()? {
            Local(store) => Ok(store.engine.log().is_throttled()),
            Remote(_) => Ok(true),
        }
    }

    /// Waits until there is space again after an append failed with `Full`. Returns false if
    /// `timeout` elapsed, and true at once if no append has failed. The quota of a topic does not
    /// count here: after an error with a [topic](crate::Error::topic), pause and try again.
    ///
    /// The space is not reserved, so the next append may fail again. It is found by
    /// [`Task::Probe`](crate::embedding::Task::Probe), which a background thread runs at least
    /// every second.
    ///
    /// # Errors
    /// `Invalid` if the store was opened read-only; `Closed` if the store was closed, or is closed
    /// during the wait.
    pub fn wait_space(&self, timeout: Duration) -> Result<bool> {
        match self.backend()? {
            Local(store) => store.wait_space(timeout),
            Remote(remote) => remote.client.wait(timeout, Request::WaitSpace),
        }
    }

    /// Returns a descriptor for `poll` or `epoll` that is readable whenever [`Store::wait_space`]
    /// would not wait. The store owns it: do not read, write or close it.
    ///
    /// # Errors
    /// As [`Store::wait_space`]. Also `Io` if the operating system cannot create the descriptor.
    pub fn space_fd(&self) -> Result<BorrowedFd<'_>> {
        match self.0.get()? {
            Local(store) => store.space_fd(),
            Remote(remote) => remote.space_fd(),
        }
    }

    /// Stores a message that only appears in its topic after [`Store::commit`], and returns the id
    /// of this transaction. That is the message's [id](Message::id), its property `UNIQ_KEY`, or
    /// else a new unique id. Nothing is stored if the topic has had this id within the option
    /// `id_window`, or has an open transaction with it.
    ///
    /// The transaction stays open until it is decided, across restarts and regardless of retention.
    /// Preparing and deciding are as durable as an append: without group durability, call
    /// [`Store::flush`] to protect them from a power failure.
    ///
    /// # Errors
    /// As [`Store::append`]. Also `Invalid` if the message has a delay.
    ///
    /// ```
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// let id = store.prepare(&Message::new("orders", 0, b"tea"))?;
    /// assert_eq!(store.messages("orders", 0, QueueOffset::ZERO).count(), 0);
    /// store.commit(&id)?;
    /// assert_eq!(store.messages("orders", 0, QueueOffset::ZERO).count(), 1);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn prepare(&self, message: &Message<'_>) -> Result<String> {
        match self.backend()? {
            Local(store) => store.prepare(message),
            Remote(remote) => remote.prepare(message),
        }
    }

    /// Appends a prepared message to its topic. If several topics have this id, only one is
    /// committed.
    ///
    /// # Errors
    /// `Invalid` if the transaction is unknown or was already decided. Otherwise as
    /// [`Store::append`] and [`Store::read`].
    pub fn commit(&self, id: &str) -> Result<()> {
        match self.backend()? {
            Local(store) => store.commit(id),
            Remote(remote) => remote.decide(id, true),
        }
    }

    /// Discards a prepared message.
    ///
    /// # Errors
    /// As [`Store::commit`].
    pub fn rollback(&self, id: &str) -> Result<()> {
        match self.backend()? {
            Local(store) => store.rollback(id),
            Remote(remote) => remote.decide(id, false),
        }
    }

    /// Writes the files that a RocketMQ broker needs to deliver exactly the delayed messages that
    /// are still parked, stops delivering, and releases the space that is reserved for moving
    /// them. Files of the key index return to the root. Close the store afterwards.
    ///
    /// # Errors
    /// `Invalid` if the store is shared, and `Offline` if a directory is missing, or may still
    /// have reserved space or segment files that are not a part of the log. `Full` if the root has
    /// no room for the key index.
    /// Otherwise as [`Store::append_durable`] and [`Store::read`].
    pub fn hand_over(&self) -> Result<()> {
        if self.is_shared() {
            let text = "cannot hand over a shared store: other processes could continue to deliver";
            return Err(Error::new(ErrorKind::Invalid, text).at(self.root()));
        }
        let store = self.local()?;
        index_older_messages(&store.engine)?;
        // First, because the next steps cannot be undone.
        check_room_for_key_files(&store.engine)?;
        store.parking.lock().hand_over()?;
        give_up_original(&store.engine)?;
        store.cleaner.hand_over()
    }

    /// Returns up to `max_bytes` of the log from `position` on, as they are in its files: records
    /// and paddings, cut anywhere. The result ends with its segment at the latest, has at most 64
    /// MiB, and is empty at the end of the log. Checksums are not verified.
    ///
    /// # Errors
    /// `Gone` below the start of the log; `Invalid` past its end, or in a client of a shared store;
    /// `Offline`, `Io` or `Closed`.
    #[doc(hidden)]
    pub fn read_log(&self, position: Position, max_bytes: usize) -> Result<Vec<u8>> {
        self.local()?.read_log(position, max_bytes)
    }
}
