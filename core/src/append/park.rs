//! Appending delayed and prepared messages to the system topics in which they wait.

use super::Receipt;
use crate::error::{Error, ErrorKind, Result};
use crate::record::parked::{
    DELIVER_MS, HALF_TOPIC, MOVES, REAL_QUEUE, REAL_TOPIC, SLOT_MS, TIMER_TOPIC,
    is_parking_property, is_parking_topic, slot_ms,
};
use crate::record::{Message, property, record_bytes, sys_flag};
use crate::tasks::{Engine, Task};

/// Stands for the bytes that a later record may add: a count of moves or the id of a cancellation,
/// and with other options, a record checksum and an IPv6 address.
const RESERVED: &str = "000000000000000000000000000000000000000000000000000000000000000000000000";

impl Engine {
    /// Appends a batch in which a message has a delay. Unless all messages are due, all are parked,
    /// so that the batch is still appended atomically.
    #[cold]
    pub(super) fn put_delayed(&self, messages: &[Message<'_>], durable: bool) -> Result<Receipt> {
        let now_ms = self.clock.delay_start_ms();
        let times = messages.iter().map(|own| own.due_ms(now_ms)).collect::<Result<Vec<_>>>()?;
        if times.iter().all(|&due_ms| due_ms == now_ms) {
            return self.put_accepted(messages, &self.encoding, durable);
        }
        let queue = messages[0].queue.to_string();
        let times: Vec<_> =
            times.iter().map(|&ms| [ms, slot_ms(ms)].map(|ms| ms.to_string())).collect();
        let lists = messages.iter().zip(&times).map(|(message, [due, slot])| {
            let added = [(REAL_QUEUE, &*queue), (DELIVER_MS, due), (SLOT_MS, slot)];
            self.parked_properties(message, TIMER_TOPIC, &added)
        });
        let lists = lists.collect::<Result<Vec<_>>>()?;
        let parked = messages.iter().zip(&lists).map(|(own, list)| parked(own, TIMER_TOPIC, list));
        let receipt = self.put_accepted(&parked.collect::<Vec<_>>(), &self.encoding, durable)?;
        self.notifier(Task::Deliver).notify();
        Ok(receipt)
    }

    /// See [`Store::prepare`](crate::Store::prepare).
    pub fn prepare(&self, message: &Message<'_>) -> Result<String> {
        self.check_writable()?;
        if message.has_delay() {
            return Err(Error::new(ErrorKind::Invalid, "a prepared message cannot have a delay"));
        }
        let given = |name| message.properties.iter().rfind(|pair| pair.0 == name).map(|own| own.1);
        let (new_id, queue) = (self.ids.next(self.clock.now_ms()), message.queue.to_string());
        let id = given(property::UNIQ_KEY).unwrap_or(new_id.as_str());
        let added = [
            (REAL_QUEUE, &*queue),
            (property::UNIQ_KEY, id),
            ("__transactionId__", id),
            ("TRAN_MSG", "true"),
            // The producer group that a broker asks for a decision.
            ("PGROUP", given("PGROUP").unwrap_or("spanlog")),
        ];
        let properties = self.parked_properties(message, HALF_TOPIC, &added)?;
        self.append_batch(&[parked(message, HALF_TOPIC, &properties)])?;
        Ok(id.to_owned())
    }

    /// Returns the properties of a message that is parked in `topic`. Fails if the message could
    /// not be moved or delivered later.
    fn parked_properties<'a>(
        &self,
        message: &Message<'a>,
        topic: &'a str,
        added: &[(&'a str, &'a str)],
    ) -> Result<Vec<(&'a str, &'a str)>> {
        self.check_topic(message.topic)?;
        if is_parking_topic(message.topic) || message.sys_flag & sys_flag::TRANSACTION_MASK != 0 {
            let text = "cannot delay or prepare a message with a system topic or transaction flags";
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        let mut list = message.properties.to_vec();
        list.retain(|own| !is_parking_property(own.0) && added.iter().all(|new| new.0 != own.0));
        list.extend(added);
        list.extend([(REAL_TOPIC, message.topic), (MOVES, RESERVED)]);
        record_bytes(&message.clone().properties(&list), &self.encoding)?;
        record_bytes(&parked(message, topic, &list), &self.encoding)?;
        self.queues.claim(message.topic)?;
        list.pop();
        Ok(list)
    }
}

fn parked<'a>(
    message: &Message<'a>,
    topic: &'a str,
    properties: &'a [(&'a str, &'a str)],
) -> Message<'a> {
    Message { topic, queue: 0, properties, ..message.clone() }
}
