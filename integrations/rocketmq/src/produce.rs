//! Stores the messages of producers.

use std::sync::atomic::Ordering::Relaxed;

use rocketmq_proxy::v2::Code;
use spanlog::record::property::{DELAY, ID_MS, KEYS, RECORD_CHECKSUM, TAGS};
use spanlog::{Message, Receipt, Result};

use crate::broker::{Broker, client_time_ms};
use crate::status::{Refusal, Reply};

/// The property that marks a transactional message.
pub const IS_PREPARED: &str = "TRAN_MSG";

/// The property with the topic of a delayed or prepared message.
pub const REAL_TOPIC: &str = "REAL_TOPIC";

/// The property with the delivery time, in milliseconds since 1970.
pub const TIMER_MS: &str = "TIMER_DELIVER_MS";

/// Properties that mark the types of messages that are not supported.
const UNSUPPORTED: [&str; 2] = ["__LITE_TOPIC", "_SYS_MSG_PRIORITY_"];

/// Properties that are not stored. A consumer that sends a message on passes those of the store.
const DROPPED: [&str; 6] = ["WAIT", RECORD_CHECKSUM, ID_MS, REAL_TOPIC, "REAL_QID", "TIMER_OUT_MS"];

/// The properties of a message, without those that the store has as fields.
#[derive(Default)]
pub struct Properties<'a> {
    tags: Option<&'a str>,
    keys: Vec<&'a str>,
    pub others: Vec<(&'a str, &'a str)>,
    pub delay_ms: u64,
    pub deliver_at_ms: i64,
}

impl<'a> Properties<'a> {
    /// Returns the value of a property that is stored as such.
    pub fn get(&self, name: &str) -> Option<&'a str> {
        self.others.iter().rfind(|pair| pair.0 == name).map(|pair| pair.1)
    }

    /// Returns `message` with these properties.
    pub fn apply_to(&'a self, message: Message<'a>) -> Message<'a> {
        let mut message =
            message.keys(&self.keys).properties(&self.others).deliver_at_ms(self.deliver_at_ms);
        message.tags = self.tags;
        message.delay_ms = self.delay_ms;
        message
    }
}

impl Broker {
    /// Interprets the properties that a producer has sent.
    pub fn parse_properties<'a>(
        &self,
        pairs: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> Reply<Properties<'a>> {
        let mut parsed = Properties::default();
        for (name, value) in pairs {
            let invalid = |_| Refusal::new(Code::IllegalDeliveryTime, format!("invalid {name}"));
            let number = || value.parse::<i64>().map_err(invalid);
            let duration = || number().map(|number| number.max(0).cast_unsigned());
            match name {
                TAGS => parsed.tags = Some(value),
                KEYS => parsed.keys = value.split(' ').filter(|key| !key.is_empty()).collect(),
                DELAY => parsed.delay_ms = self.level_ms(number()?),
                "TIMER_DELAY_SEC" => parsed.delay_ms = duration()?.saturating_mul(1000),
                "TIMER_DELAY_MS" => parsed.delay_ms = duration()?,
                TIMER_MS => parsed.deliver_at_ms = client_time_ms(number()?),
                _ if UNSUPPORTED.contains(&name) => {
                    let text = "lite and priority messages are not supported";
                    return Err(Refusal::new(Code::Unsupported, text));
                }
                _ if DROPPED.contains(&name) => {}
                _ => parsed.others.push((name, value)),
            }
        }
        Ok(parsed)
    }

    /// Returns the delay of a level in milliseconds. Higher levels than the last count as that.
    pub fn level_ms(&self, level: i64) -> u64 {
        let mut lower = self.delay_levels.iter().take(usize::try_from(level).unwrap_or(0));
        lower.next_back().map_or(0, |delay| delay.as_millis() as u64)
    }

    /// Returns one of `queues` queues, for a producer that has chosen none.
    pub fn any_queue(&self, queues: u32) -> u32 {
        self.next_queue.fetch_add(1, Relaxed) % queues
    }

    /// Returns true if an append needs [`Broker::blocking`]. Otherwise it takes less time than
    /// waking another thread.
    pub fn may_wait_to_append(&self) -> bool {
        self.store.may_wait_for_flush() || self.store.is_throttled().unwrap_or(true)
    }

    /// Appends messages of one queue, all or none.
    pub fn append(&self, messages: &[Message<'_>]) -> Result<Receipt> {
        let receipt = self.store.append_many(messages)?;
        let bytes = messages.iter().map(|message| message.body.len() as u64).sum();
        self.produced.add(messages[0].topic, messages.len(), bytes);
        Ok(receipt)
    }

    /// Stores the message of a transaction, and returns its id.
    pub fn prepare(&self, mut message: Message<'_>) -> Result<String> {
        // The age of a transaction must not depend on the clock of its producer.
        message.born_ms = None;
        let id = self.store.prepare(&message)?;
        self.produced.add(message.topic, 1, message.body.len() as u64);
        Ok(id)
    }
}
