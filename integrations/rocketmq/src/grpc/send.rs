//! Sends and recalls messages.

use std::net::SocketAddr;
use std::sync::Arc;

use rocketmq_model::result::SendResult;
use rocketmq_proxy::v2::Code;
use rocketmq_proxy::{RecallMessageRequest, SendMessageEntry};
use spanlog::Message;
use spanlog::internal::record::java_hash;

use crate::acl::PUB;
use crate::broker::Broker;
use crate::catalog::{Settings, Topic};
use crate::connection::CONNECTION;
use crate::grpc::message::{BORN_MS, DELIVER_MS, MESSAGE_GROUP};
use crate::produce::{IS_PREPARED, TIMER_MS};
use crate::status::{Refusal, Reply};
use crate::transactions::PRODUCER_GROUP;

impl Broker {
    /// Stores a message.
    pub async fn send(self: &Arc<Self>, entry: &SendMessageEntry) -> Reply<SendResult> {
        let message = &entry.message;
        let peer = CONNECTION.with(|connection| connection.peer);
        self.check_leading().await?;
        let topic = self.use_topic(message.topic(), PUB, Some(Topic::default())).await?;
        // Only classic consumers write to a retry topic.
        Topic::check_name(message.topic())?;
        let queue = match message.property(MESSAGE_GROUP) {
            Some(group) => jump_hash(java_hash(group).into(), topic.write_queues()),
            None => self.any_queue(topic.write_queues()),
        };
        if !self.may_wait_to_append() {
            return self.store_entry(entry, queue, peer);
        }
        let entry = entry.clone();
        self.blocking(move |broker| broker.store_entry(&entry, queue, peer)).await
    }

    fn store_entry(
        &self,
        entry: &SendMessageEntry,
        queue: u32,
        peer: SocketAddr,
    ) -> Reply<SendResult> {
        let sent = &entry.message;
        let pairs = sent.properties().iter().filter_map(|(name, value)| match &**name {
            // A transaction of this protocol is checked with the producers of its topic.
            BORN_MS | PRODUCER_GROUP => None,
            DELIVER_MS => Some((TIMER_MS, &**value)),
            name => Some((name, &**value)),
        });
        let properties = self.parse_properties(pairs)?;
        let mut message =
            Message::new(sent.topic(), queue, sent.body().unwrap_or_default()).born_host(peer);
        message.born_ms = sent.property(BORN_MS).and_then(|ms| ms.parse().ok());
        let message = properties.apply_to(message);
        let mut result = SendResult::default();
        if sent.property(IS_PREPARED).is_some() {
            result.transaction_id = Some(self.prepare(message)?);
        } else {
            result.recall_handle =
                message.has_delay().then(|| self.recall_prefix() + &entry.client_message_id);
            result.queue_offset = self.append(&[message])?.queue_offset.get();
        }
        Ok(result)
    }

    /// Cancels a delayed message, and returns its id.
    pub async fn recall(self: &Arc<Self>, request: &RecallMessageRequest) -> Reply<String> {
        let topic = request.topic.to_string();
        self.check_leading().await?;
        self.use_topic(&topic, PUB, Some(Topic::default())).await?;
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
