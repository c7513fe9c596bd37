//! Appending messages, and records of other stores.

use spanlog_engine::append::Receipt;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::cleaner::skip_first_segment;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::record::{Message, MessageView, Stamp, stamp};

use crate::delay::prepare;
use crate::ipc::local;
use crate::store::{LocalStore, Store};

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
    /// - `Full`: no directory has space for the message.
    /// - `Offline`: the end of the log may be in an offline directory.
    /// - `Io`: the message cannot be written.
    /// - `Poisoned`: a flush has failed. Reopen the store.
    /// - `NotLeader`: the store is a follower.
    /// - `Unreplicated`: fewer than `min_followers` acknowledged the message in time.
    /// - `Closed`: the store was closed.
    ///
    /// After an error the message is not in the log, with two exceptions: after `Unreplicated`, and
    /// if the flush fails with group durability, the message may or may not survive.
    pub fn append(&self, message: &Message<'_>) -> Result<Receipt> {
        self.append_batch(std::slice::from_ref(message))
    }

    /// Appends messages of one topic and queue, one after the other. Either all of them are
    /// appended or none. Returns where the first one was stored.
    ///
    /// If the process crashes, either all messages survive or none. After a power failure, the
    /// first part of a batch may survive if this call had not returned. So it may after a change
    /// of the leader.
    ///
    /// # Errors
    /// As [`Store::append`]. Also `Invalid` if there are no messages, or if their topics, queues or
    /// transaction types differ.
    pub fn append_batch(&self, messages: &[Message<'_>]) -> Result<Receipt> {
        let store = local!(self.backend(), |remote| remote.append(messages, false));
        store.append(messages, false)
    }

    /// Like [`Store::append`], but always waits until the message is durable.
    ///
    /// # Errors
    /// As [`Store::append`] with group durability.
    pub fn append_durable(&self, message: &Message<'_>) -> Result<Receipt> {
        self.append_batch_durable(std::slice::from_ref(message))
    }

    /// Like [`Store::append_batch`], but always waits until the messages are durable.
    ///
    /// # Errors
    /// As [`Store::append_batch`] with group durability.
    pub fn append_batch_durable(&self, messages: &[Message<'_>]) -> Result<Receipt> {
        let store = local!(self.backend(), |remote| remote.append(messages, true));
        store.append(messages, true)
    }

    /// Like [`Store::append_durable`] for each message, but with one flush and one wait for
    /// followers. Returns a result for each message; they may have different topics and queues.
    /// In a client of a shared store with group durability, each message waits separately.
    ///
    /// # Errors
    /// As [`Store::flush`]. The messages may or may not survive.
    pub fn append_each_durable(&self, messages: &[Message<'_>]) -> Result<Vec<Result<Receipt>>> {
        let store = local!(self.backend(), |_| {
            let results = messages.iter().map(|message| self.append(message)).collect();
            self.flush().map(|()| results)
        });
        store.append_each_durable(messages)
    }

    /// Returns true if appends are so far ahead of the disk that the next one may pause. This keeps
    /// what a power failure loses at about a second, or at the flush interval if that is longer.
    /// In a client of a shared store, it is always true: each append waits for the owner.
    ///
    /// # Errors
    /// If the handle cannot be used in this process, after a fork.
    pub fn is_throttled(&self) -> Result<bool> {
        let store = local!(self.backend(), |_| Ok(true));
        Ok(store.engine.log.is_throttled())
    }
}

impl LocalStore {
    /// See [`Store::append_batch`] and [`Store::append_batch_durable`].
    pub(crate) fn append(&self, messages: &[Message<'_>], durable: bool) -> Result<Receipt> {
        let receipt = self.write(messages, durable)?;
        self.engine.complete(receipt.position..receipt.end, durable)?;
        self.acks.confirm(receipt)
    }

    /// See [`Store::append_each_durable`].
    pub(crate) fn append_each_durable(
        &self,
        messages: &[Message<'_>],
    ) -> Result<Vec<Result<Receipt>>> {
        self.engine.check_open()?;
        let mut results: Vec<_> = messages.chunks(1).map(|one| self.write(one, false)).collect();
        let mut receipts = results.iter().flatten();
        if let Some(first) = receipts.next() {
            let last = receipts.next_back().unwrap_or(first);
            self.engine.complete(first.position..last.end, true)?;
        }
        self.acks.confirm_each(&mut results);
        Ok(results)
    }

    /// See [`Store::prepare`].
    pub(crate) fn prepare(&self, message: &Message<'_>) -> Result<String> {
        let (id, receipt) = prepare(&self.engine, message)?;
        self.acks.confirm(receipt)?;
        Ok(id)
    }

    #[inline]
    fn write(&self, messages: &[Message<'_>], durable: bool) -> Result<Receipt> {
        if messages.iter().any(Message::has_delay) {
            return self.delay.write(messages, durable);
        }
        self.engine.write(messages, durable)
    }

    /// Appends a record of another store. Only its position is changed; its queue continues after
    /// it. Requires: no other thread appends.
    pub(crate) fn append_raw_record(&self, view: &MessageView<'_>) -> Result<()> {
        let engine = &self.engine;
        engine.check_appendable()?;
        let queue = engine.queues.find_or_claim(view.topic(), view.queue())?;
        let (queue_offset, store_ms) = (view.queue_offset(), view.store_ms());
        let taken = if view.has_index_entry() { queue_offset + 1 } else { 0 };
        if view.has_index_entry() && queue_offset < queue.next() {
            let text = format!(
                "queue {}/{} already has a message at this offset",
                view.topic(),
                view.queue()
            );
            return Err(Error::new(ErrorKind::Invalid, text)
                .with_offset(queue_offset)
                .with_limit(queue.next()));
        }
        let mut bytes = view.bytes().to_vec();
        engine.log.append(
            &mut bytes,
            false,
            &|end| engine.flush_and_index_to(end),
            |record, position| {
                stamp(record, &Stamp { position: position.get(), queue_offset, store_ms });
            },
            || queue.advance(taken.saturating_sub(queue.next())),
        )?;
        engine.notifiers.index.notify();
        Ok(())
    }

    /// Prepares an empty store for queues that start above offset 0. RocketMQ treats the entries
    /// before a queue's first message as expired only if the log starts above position 0.
    pub(crate) fn prepare_for_later_offsets(&self) -> Result<()> {
        let is_new = self.engine.log.appended() == Position::ZERO;
        if is_new { skip_first_segment(&self.engine) } else { Ok(()) }
    }
}
