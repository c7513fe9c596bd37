//! Moves messages that were delivered too often to the dead-letter topic, in the way of RocketMQ's
//! broker (`AbstractSendMessageProcessor.consumerSendMsgBack`).

use spanlog_engine::base::counters::count;
use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::read::{ReadLimits, read_queue};
use spanlog_engine::record::{Message, offset_id, property};

use crate::cursor::delivery::Delivery;
use crate::cursor::letters::{CORRUPT, SOURCE};
use crate::cursor::member::Member;
use crate::cursor::name::dead_letter_topic;
use crate::cursor::progress::Progress;

/// Properties that the broker adds: where the message came from.
const ORIGIN: [&str; 4] =
    ["RETRY_TOPIC", "ORIGIN_MESSAGE_ID", "DLQ_ORIGIN_TOPIC", "DLQ_ORIGIN_MESSAGE_ID"];

/// Properties that are not copied: those that the store writes itself, and the delay.
const REPLACED: [&str; 5] =
    [SOURCE, property::KEYS, property::TAGS, property::DELAY, property::RECORD_CHECKSUM];

impl Member {
    pub fn dead_letter(&self, queue: u32, offset: QueueOffset) -> Result<()> {
        self.engine.check_open()?;
        let _moving = self.entry.moving.lock();
        let check = |progress: &Progress| progress.is_pending(offset.get());
        let is_pending = check(self.entry.state().queues.get(&queue).unwrap_or(&Progress::new(0)))?;
        if is_pending {
            self.copy_dead_letter(queue, offset)?;
        }
        // Also if it is not pending: an earlier call may have failed to save this.
        self.ack(queue, offset)
    }

    /// Moves the messages of a poll that were delivered too often. If this fails, they remain due.
    pub(crate) fn move_dead_letters(&self, delivery: &mut Delivery) {
        for (queue, offset, due_ms) in std::mem::take(&mut delivery.exhausted) {
            if !self.renew(queue, offset, due_ms) {
                continue;
            }
            if let Err(error) = self.dead_letter(queue, offset) {
                delivery.fail(queue, error);
            }
        }
    }

    /// Extends the time for moving a message, which ends at `due_ms`. Returns false if another poll
    /// moves it, because moving the messages before it took too long.
    fn renew(&self, queue: u32, offset: QueueOffset, due_ms: i64) -> bool {
        let mut state = self.entry.state();
        let Some(progress) = state.queues.get_mut(&queue) else { return false };
        let pending = progress.pending().get(&offset.get());
        let is_unchanged = pending.is_some_and(|pending| pending.due_ms == due_ms);
        let due_ms = self.due_ms(self.engine.clock.now_ms());
        is_unchanged && progress.postpone(offset.get(), Some(self.id), due_ms).is_ok()
    }

    fn copy_dead_letter(&self, queue: u32, offset: QueueOffset) -> Result<()> {
        let one = ReadLimits { max_messages: 1, ..ReadLimits::default() };
        let batch = read_queue(&self.engine, (self.topic(), queue), offset, one)?;
        let Some(stored) = batch.get(0).filter(|stored| stored.queue_offset() == offset) else {
            // Retention deleted it in the meantime.
            return Ok(());
        };
        let view = stored.decode()?;
        let topic = dead_letter_topic(self.name());
        let id = offset_id(view.store_host(), view.position());
        let origin = ORIGIN.into_iter().zip([self.topic(), &id, self.topic(), &id]);
        let origin = origin.filter(|(name, _)| view.property(name).is_none());
        let kept = view.properties().filter(|(name, _)| !REPLACED.contains(name));
        let mark = view.verify().is_err().then_some((CORRUPT, "true"));
        let kept: Vec<_> = kept.chain(mark).collect();
        let source = format!("{}/{queue}", self.topic());
        let origin = origin.chain([(SOURCE, &*source)]);
        let properties: Vec<_> = kept.iter().copied().chain(origin).collect();
        let keys: Vec<_> = view.keys().collect();
        let message = Message {
            keys: &keys,
            properties: &properties,
            reconsume_times: view.reconsume_times().saturating_add(1),
            ..view.to_message(&topic, 0)
        };
        // The acknowledgement must not become durable before the copy.
        let append = |message| (self.cursors.append_dead_letter)(&message, stored.position());
        append(message.clone()).or_else(|error| match error.kind() {
            // The properties have no room for the origin.
            ErrorKind::TooLarge => append(Message { properties: &kept, ..message }),
            _ => Err(error),
        })?;
        count(&self.cursors.counters.dead_letters, 1);
        Ok(())
    }
}
