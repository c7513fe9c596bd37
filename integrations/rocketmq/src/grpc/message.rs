//! Converts messages between the store, the proxy and the protocol.

use std::io::Read;
use std::time::{Duration, UNIX_EPOCH};

use flate2::bufread::MultiGzDecoder;
use rocketmq_proxy::{ProxyMessage, ProxyMessageExt, v2};
use spanlog::record::{MessageView, offset_id};
use spanlog::{Result, Stored};

use crate::connection::Connection;
use crate::produce::TIMER_MS;
use crate::status::{Refusal, Reply};

/// The property with the message group of a FIFO message.
pub const MESSAGE_GROUP: &str = "__SHARDINGKEY";

/// Properties that carry times through the proxy. They are neither stored nor sent to clients.
pub const BORN_MS: &str = "__SPANLOG_BORN_MS";
pub const DELIVER_MS: &str = "__SPANLOG_DELIVER_MS";

/// Copies a message, and decompresses its body.
pub fn convert(view: &MessageView<'_>) -> Result<ProxyMessageExt> {
    let mut message = ProxyMessage::new(view.topic(), view.body()?.into_owned());
    view.stored_properties().for_each(|(name, value)| message.put_property(name, value));
    if let Some(ms) = view.property(TIMER_MS) {
        message.put_property(DELIVER_MS, ms);
    }
    let id = view.unique_id().map(str::to_owned);
    Ok(ProxyMessageExt {
        message,
        msg_id: id.unwrap_or_else(|| offset_id(view.store_host(), view.position().get())),
        queue_id: view.queue().cast_signed(),
        queue_offset: view.queue_offset().get().cast_signed(),
        born_timestamp: view.born_ms(),
        born_host: view.born_host(),
        store_timestamp: view.store_ms(),
        store_host: view.store_host(),
        ..ProxyMessageExt::default()
    })
}

/// Verifies and copies a message for a consumer. The body counts towards the connection's limit.
pub fn for_consumer(stored: &Stored<'_>, connection: &Connection) -> Result<ProxyMessageExt> {
    let mut copy = convert(&stored.decode_verified()?)?;
    let body = copy.message.take_body().map(|body| connection.count_unsent(body));
    copy.message.set_body_bytes(body);
    copy.reconsume_times = stored.attempt().saturating_sub(1).cast_signed();
    Ok(copy)
}

/// Returns true if a producer has compressed the body.
pub fn is_compressed(message: &v2::Message) -> bool {
    message
        .system_properties
        .as_ref()
        .is_some_and(|system| system.body_encoding() == v2::Encoding::Gzip)
}

/// Decompresses bodies, to at most `max_bytes` in total.
pub fn decompress(mut messages: Vec<v2::Message>, max_bytes: u64) -> Reply<Vec<v2::Message>> {
    let mut left = max_bytes;
    for message in messages.iter_mut().filter(|message| is_compressed(message)) {
        let mut body = Vec::new();
        let read = MultiGzDecoder::new(&*message.body).take(left + 1).read_to_end(&mut body);
        let len =
            read.map_err(|error| Refusal::new(v2::Code::MessageCorrupted, error.to_string()))?;
        left = left.checked_sub(len as u64).ok_or_else(|| {
            Refusal::new(v2::Code::PayloadTooLarge, format!("the bodies exceed {max_bytes} bytes"))
        })?;
        message.body = body.into();
        message.system_properties.get_or_insert_default().set_body_encoding(v2::Encoding::Identity);
    }
    Ok(messages)
}

/// Puts the times of a producer's message into properties. The proxy would drop the time of its
/// creation, and refuse a delivery time that has passed.
pub fn keep_times(message: &mut v2::Message) {
    let Some(system) = &mut message.system_properties else { return };
    let is_delayed =
        system.message_type() == v2::MessageType::Delay && system.message_group.is_none();
    let delivery = system.delivery_timestamp.take_if(|_| is_delayed);
    if delivery.is_some() {
        system.set_message_type(v2::MessageType::Normal);
    }
    for (name, time) in [(BORN_MS, system.born_timestamp), (DELIVER_MS, delivery)] {
        let Some(time) = time else { continue };
        let ms = time.seconds.saturating_mul(1000).saturating_add((time.nanos / 1_000_000).into());
        message.user_properties.insert(name.into(), ms.to_string());
    }
}

/// Adds what the proxy omits from a message for a client: its delivery time, and the digest that
/// the Node.js client requires. Also sets the topic, whose `%` the proxy mistakes for a separator.
pub fn complete(message: &mut v2::Message, topic: Option<v2::Resource>) {
    message.topic = topic;
    let system = message.system_properties.get_or_insert_default();
    let delivery_ms = message.user_properties.remove(DELIVER_MS).and_then(|ms| ms.parse().ok());
    system.delivery_timestamp =
        delivery_ms.map(|ms| (UNIX_EPOCH + Duration::from_millis(ms)).into());
    // MD5, as in RocketMQ's proxy.
    let checksum = format!("{:X}", md5::compute(&message.body));
    system.body_digest = Some(v2::Digest { r#type: v2::DigestType::Md5.into(), checksum });
}
