//! Appending delayed and prepared messages to the system topics in which they wait.

use spanlog_engine::Engine;
use spanlog_engine::engine::append::{Receipt, check_batch};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::log::Purpose;
use spanlog_engine::record::{Message, property, record_bytes, sys_flag};

use crate::delay::record::{
    DELIVER_MS, HALF_TOPIC, MOVES, REAL_QUEUE, REAL_TOPIC, SLOT_MS, TIMER_TOPIC, due_ms,
    is_parking_property, is_parking_topic, slot_ms,
};

/// Stands for the bytes that a later record may add: a count of moves or the id of a cancellation,
/// and with other options, a record checksum and an IPv6 address.
const RESERVED: &str = "000000000000000000000000000000000000000000000000000000000000000000000000";

/// Calls `write` with the records for a batch in which a message has a delay. Unless all messages
/// are due, all are parked, so that the batch is still appended atomically.
pub fn write_delayed<T>(
    engine: &Engine,
    messages: &[Message<'_>],
    write: impl FnOnce(&[Message<'_>]) -> Result<T>,
) -> Result<T> {
    // First, because a message that is parked claims the spelling of its topic.
    engine.log().admit(Purpose::Message)?;
    check_batch(messages)?;
    let now_ms = engine.clock().now_ms_rounded_up();
    for message in messages {
        engine.clock().check_unit("the delivery time", message.deliver_at_ms)?;
    }
    let times = messages.iter().map(|message| due_ms(message, now_ms));
    let times = times.collect::<Result<Vec<_>>>()?;
    // Not `now_ms`, which is still in the future.
    let past_ms = engine.clock().now_ms();
    if messages.iter().all(|message| message.delay_ms == 0 && message.deliver_at_ms <= past_ms) {
        return write(messages);
    }
    let queue = messages[0].queue.to_string();
    let times: Vec<_> =
        times.iter().map(|&ms| [ms, slot_ms(ms)].map(|ms| ms.to_string())).collect();
    let mut lists = Vec::new();
    for (message, [due, slot]) in messages.iter().zip(&times) {
        let added = [(REAL_QUEUE, &*queue), (DELIVER_MS, due), (SLOT_MS, slot)];
        lists.push(parked_properties(engine, message, TIMER_TOPIC, &added)?);
    }
    let pairs = messages.iter().zip(&lists);
    let parked: Vec<_> = pairs.map(|(message, list)| parked(message, TIMER_TOPIC, list)).collect();
    write(&parked)
}

/// Calls `write` with the record for the prepared message of the transaction `id`.
pub fn prepare(
    engine: &Engine,
    message: &Message<'_>,
    id: &str,
    write: impl FnOnce(&[Message<'_>]) -> Result<Receipt>,
) -> Result<Receipt> {
    engine.check_writable()?;
    if message.has_delay() {
        return Err(Error::new(ErrorKind::Invalid, "a prepared message cannot have a delay"));
    }
    let given = |name| message.properties.iter().rfind(|pair| pair.0 == name).map(|pair| pair.1);
    let queue = message.queue.to_string();
    let added = [
        (REAL_QUEUE, &*queue),
        (property::UNIQ_KEY, id),
        ("__transactionId__", id),
        ("TRAN_MSG", "true"),
        // The producer group that a broker asks for a decision.
        ("PGROUP", given("PGROUP").unwrap_or("spanlog")),
    ];
    let properties = parked_properties(engine, message, HALF_TOPIC, &added)?;
    write(&[parked(message, HALF_TOPIC, &properties)])
}

/// Returns the properties of a message that is parked in `topic`. Fails if the message could
/// not be moved or delivered later.
fn parked_properties<'a>(
    engine: &Engine,
    message: &Message<'a>,
    topic: &'a str,
    added: &[(&'a str, &'a str)],
) -> Result<Vec<(&'a str, &'a str)>> {
    engine.check_accepts_topic(message.topic)?;
    if is_parking_topic(message.topic) || message.sys_flag & sys_flag::TRANSACTION_MASK != 0 {
        let text = "cannot delay or prepare a message with a system topic or transaction flags";
        return Err(Error::new(ErrorKind::Invalid, text));
    }
    let mut list = message.properties.to_vec();
    list.retain(|(name, _)| !is_parking_property(name) && added.iter().all(|new| new.0 != *name));
    list.extend(added);
    list.extend([(REAL_TOPIC, message.topic), (MOVES, RESERVED)]);
    record_bytes(&message.clone().properties(&list), engine.encoding())?;
    record_bytes(&parked(message, topic, &list), engine.encoding())?;
    engine.queues().claim(message.topic)?;
    let reserved = list.pop();
    debug_assert_eq!(reserved, Some((MOVES, RESERVED)), "the placeholder is not stored");
    Ok(list)
}

fn parked<'a>(
    message: &Message<'a>,
    topic: &'a str,
    properties: &'a [(&'a str, &'a str)],
) -> Message<'a> {
    let mut message = message.clone().properties(properties);
    message.topic = topic;
    message.queue = 0;
    message
}
