//! Appending messages, and records of other stores.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use spanlog_engine::append::Receipt;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::cleaner::skip_first_segment;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::record::{Message, MessageView, Stamp, stamp};

use crate::delay::prepare;
use crate::store::LocalStore;

impl LocalStore {
    /// Appends a batch. Every append for a caller ends with the wait for followers.
    pub(crate) fn append(&self, messages: &[Message<'_>], durable: bool) -> Result<Receipt> {
        let receipt = self.write(messages, durable)?;
        self.engine.complete(receipt.position..receipt.end, durable)?;
        self.acks.confirm(receipt)
    }

    pub(crate) fn append_each_durable(
        &self,
        messages: &[Message<'_>],
    ) -> Result<Vec<Result<Receipt>>> {
        self.engine.check_open()?;
        let mut results: Vec<_> = messages.chunks(1).map(|one| self.write(one, false)).collect();
        let mut receipts = results.iter().flatten();
        if let Some(first) = receipts.next() {
            let last = receipts.next_back().unwrap_or(first);
            debug_assert!(first.position <= last.position, "messages are appended in order");
            self.engine.complete(first.position..last.end, true)?;
        }
        self.acks.confirm_each(&mut results);
        Ok(results)
    }

    pub(crate) fn prepare(&self, message: &Message<'_>) -> Result<String> {
        let (id, receipt) = self.cleaner.with_room(|| prepare(&self.engine, message))?;
        self.engine.complete(receipt.position..receipt.end, false)?;
        self.acks.confirm(receipt)?;
        Ok(id)
    }

    pub(crate) fn wait_space(&self, timeout: Duration) -> Result<bool> {
        let has_space = self.engine.directories.space.wait(timeout);
        self.engine.check_writable()?;
        Ok(has_space)
    }

    pub(crate) fn space_fd(&self) -> Result<BorrowedFd<'_>> {
        self.engine.check_writable()?;
        self.engine.directories.space.descriptor()
    }

    #[inline]
    fn write(&self, messages: &[Message<'_>], durable: bool) -> Result<Receipt> {
        if messages.iter().any(Message::has_delay) {
            return self.cleaner.with_room(|| self.parking.write(messages, durable));
        }
        self.cleaner.with_room(|| self.engine.write(messages, durable))
    }

    /// Appends a record of another store. Only its position is changed; its queue continues after
    /// it. Requires: no other thread appends.
    pub(crate) fn append_raw_record(&self, view: &MessageView<'_>) -> Result<()> {
        let engine = &self.engine;
        self.cleaner.with_room(|| engine.check_appendable())?;
        let queue = engine.queues.find_or_claim(view.topic(), view.queue())?;
        let queue_offset = view.queue_offset();
        let store_ms = view.store_ms();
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
