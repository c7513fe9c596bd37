//! Sends and recalls messages.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use rocketmq_model::result::SendResult;
use rocketmq_proxy::v2::Code;
use rocketmq_proxy::{ProxyMessage, RecallMessageRequest, SendMessageEntry};
use spanlog::record::java_hash;
use spanlog::record::property::{KEYS, TAGS};
use spanlog::{Durability, Message};

use crate::acl::PUB;
use crate::broker::Broker;
use crate::connection::CONNECTION;
use crate::message::{BORN_MS, DELIVER_MS, MESSAGE_GROUP, TIMER_MS};
use crate::status::{Refusal, Reply};

/// The property with which the proxy marks a transactional message.
const IS_PREPARED: &str = "TRAN_MSG";

/// Properties with which it marks the types of messages that are not supported.
const UNSUPPORTED: [&str; 2] = ["__LITE_TOPIC", "_SYS_MSG_PRIORITY_"];

/// Properties that become fields of the message.
const FIELDS: [&str; 5] = [KEYS, TAGS, BORN_MS, DELIVER_MS, TIMER_MS];

impl Broker {
    /// Stores a message of the producer `client`.
    pub async fn send(
        self: &Arc<Self>,
        client: &str,
        entry: &SendMessageEntry,
    ) -> Reply<SendResult> {
        let message = &entry.message;
        let peer = CONNECTION.with(|connection| connection.peer);
        if UNSUPPORTED.iter().any(|name| message.property(name).is_some()) {
            let text = "lite and priority messages are not supported";
            return Err(Refusal::new(Code::Unsupported, text));
        }
        self.check_leading().await?;
        let queue = self.select_queue(message, self.use_topic(message.topic(), PUB).await?);
        if message.property(IS_PREPARED).is_some() {
            self.producers.add_topic(client, &entry.topic);
        }
        // Without a flush, an append takes less time than waking another thread.
        if self.store.options().durability != Durability::Group {
            return self.append(entry, queue, peer);
        }
        let entry = entry.clone();
        self.blocking(move |broker| broker.append(&entry, queue, peer)).await
    }

    fn select_queue(&self, message: &ProxyMessage, queues: u32) -> u32 {
        match message.property(MESSAGE_GROUP) {
            Some(group) => jump_hash(java_hash(group).into(), queues),
            None => self.sent.fetch_add(1, Relaxed) % queues,
        }
    }

    fn append(&self, entry: &SendMessageEntry, queue: u32, peer: SocketAddr) -> Reply<SendResult> {
        let sent = &entry.message;
        let is_prepared = sent.property(IS_PREPARED).is_some();
        let keys = sent.property(KEYS).unwrap_or_default().split(' ');
        let keys: Vec<_> = keys.filter(|key| !key.is_empty()).collect();
        let properties = sent.properties().iter().map(|(name, value)| (&**name, &**value));
        let is_kept = |(name, _): &(&str, &str)| !FIELDS.contains(name);
        let properties: Vec<_> = properties.filter(is_kept).collect();
        let time = |name| sent.property(name).and_then(|ms| ms.parse().ok());
        let deliver_at_ms = time(DELIVER_MS).or(time(TIMER_MS));
        let message = Message {
            tags: sent.property(TAGS),
            keys: &keys,
            properties: &properties,
            born_host: peer,
            // The age of a transaction must not depend on the clock of its producer.
            born_ms: time(BORN_MS).filter(|_| !is_prepared),
            deliver_at_ms: deliver_at_ms.unwrap_or(0),
            ..Message::new(sent.topic(), queue, sent.body().unwrap_or_default())
        };
        let mut result = SendResult::default();
        if is_prepared {
            result.transaction_id = Some(self.store.prepare(&message)?);
        } else {
            result.queue_offset = self.store.append(&message)?.queue_offset.get();
            result.recall_handle =
                deliver_at_ms.map(|_| self.recall_prefix() + &entry.client_message_id);
        }
        Ok(result)
    }

    /// Cancels a delayed message, and returns its id.
    pub async fn recall(self: &Arc<Self>, request: &RecallMessageRequest) -> Reply<String> {
        let topic = request.topic.to_string();
        self.check_leading().await?;
        self.use_topic(&topic, PUB).await?;
        let handle = &request.recall_handle;
        let Some(id) = handle.strip_prefix(&self.recall_prefix()).map(str::to_owned) else {
            let text = format!("{handle} must be recalled at a broker of the group that it names");
            return Err(Refusal::new(Code::BadRequest, text));
        };
        self.blocking(move |broker| match broker.store.cancel(&topic, &id)? {
            0 => Err(Refusal::new(Code::BadRequest, "the message was delivered or recalled")),
            _ => Ok(id),
        })
        .await
    }

    /// Returns what precedes the id in a recall handle. Clients send a recall to their configured
    /// endpoint, and not to the group that has the message.
    fn recall_prefix(&self) -> String {
        self.cluster.as_ref().map(|cluster| format!("{}/", cluster.group)).unwrap_or_default()
    }
}

/// Jump consistent hash (Lamping and Veach, 2014). RocketMQ's proxy uses it too, so a message group
/// stays in its queue when a store moves from one to the other.
fn jump_hash(key: i64, buckets: u32) -> u32 {
    let mut state = key.cast_unsigned();
    let mut bucket = 0;
    loop {
        state = state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        let fraction = ((state >> 33) + 1) as f64 / f64::from(1u32 << 31);
        match (f64::from(bucket + 1) / fraction) as u32 {
            next if next < buckets => bucket = next,
            _ => return bucket,
        }
    }
}
