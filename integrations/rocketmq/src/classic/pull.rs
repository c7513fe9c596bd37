//! The requests of consumers: pulls, offsets and locks.

use std::sync::Arc;
use std::sync::atomic::Ordering::Acquire;
use std::time::Duration;

use rocketmq_protocol::RequestCode;
use rocketmq_protocol::code::response_code::ResponseCode;
use rocketmq_proxy::v2::Code;
use serde::Deserialize;
use serde_json::json;
use spanlog::read::ReadStatus;
use spanlog::{Batch, QueueOffset};

use crate::acl::{SUB, authorize_group};
use crate::broker::Broker;
use crate::classic::clients::check_name;
use crate::classic::failed_queries::Query;
use crate::classic::frame::{MessageQueue, Request, Response};
use crate::classic::peer::{Consumer, Peer};
use crate::classic::retry::{Fate, copy_failed};
use crate::classic::service::Classic;
use crate::offsets::Pull;
use crate::statistics::{HOUR_MS, now_ms};
use crate::status::{Refusal, Reply};
use crate::subscription::{Filter, Subscription, parse_filter};

/// The system flags of a pull.
const HAS_COMMIT: i32 = 1;
const MAY_WAIT: i32 = 2;
const HAS_FILTER: i32 = 4;

/// How often the offset in a pull is saved. Consumers also commit every 5 seconds and at their end.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// A queue is new while its first message is this close to the end of the log. RocketMQ asks
/// whether the message at offset 0 is still in memory.
const NEW_QUEUE_BYTES: u64 = 1 << 30;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LockRequest {
    consumer_group: String,
    client_id: String,
    mq_set: Vec<MessageQueue>,
}

impl Classic {
    /// Returns the subscription and the queue that a request names.
    async fn queue_of(&self, request: &Request) -> Reply<(Arc<Subscription>, u32)> {
        let name = request.text("topic")?;
        let queue = request.parse("queueId")?;
        if queue >= self.use_topic(name, SUB).await?.all_queues() {
            return Err(Refusal::new(
                Code::BadRequest,
                format!("topic {name} has no queue {queue}"),
            ));
        }
        Ok((self.subscription(request.text("consumerGroup")?, name).await?, queue))
    }

    pub async fn pull(&self, peer: &Peer, request: &Request) -> Reply<Response> {
        let (subscription, queue) = self.queue_of(request).await?;
        let flags: i32 = request.parse("sysFlag")?;
        let Some(filter) = filter(peer, request, flags)? else {
            let unknown = Response::new(ResponseCode::SubscriptionNotLatest);
            return Ok(unknown.remark("the filter is unknown until the next heartbeat"));
        };
        if flags & HAS_COMMIT != 0
            && let Err(refusal) = self.commit(&subscription, queue, request, COMMIT_INTERVAL).await
        {
            // Consumers continue on a disk that is full or failing, and repeat their commits.
            log::debug!("cannot commit an offset of {}: {}", subscription.key, refusal.text);
        }
        let wait_ms =
            if flags & MAY_WAIT != 0 { request.parse("suspendTimeoutMillis")? } else { 0 };
        let group = subscription.cursor.name().to_owned();
        let offset = QueueOffset::new(request.parse::<i64>("queueOffset")?.max(0).cast_unsigned());
        let max_messages = request.parse("maxMsgNums")?;
        let wait = Duration::from_millis(wait_ms);
        let pull = Pull { subscription, queue, offset, filter, max_messages, wait };
        self.broker.pull(pull, move |broker, batch| respond(broker, &group, offset, batch)).await
    }

    pub async fn commit_offset(&self, request: &Request) -> Reply<Response> {
        let (subscription, queue) = self.queue_of(request).await?;
        self.commit(&subscription, queue, request, Duration::ZERO).await.map(|()| Response::ok())
    }

    /// Saves the offset of a request, unless the last commit was less than `interval` ago.
    async fn commit(
        &self,
        subscription: &Arc<Subscription>,
        queue: u32,
        request: &Request,
        interval: Duration,
    ) -> Reply<()> {
        let Ok(offset) = u64::try_from(request.parse::<i64>("commitOffset")?) else {
            return Ok(());
        };
        let offset = QueueOffset::new(offset);
        // Idle consumers repeat their offsets every few seconds, which must not write to the disk.
        let last = subscription.committed.lock().await.get(&queue).copied();
        if last.is_some_and(|(last, time)| last == offset || time.elapsed() < interval) {
            return Ok(());
        }
        match self.broker.set_group_offset(subscription, queue, offset).await {
            // The next pull tells the consumer where the queue is now.
            Err(refusal) if refusal.code == Code::IllegalOffset => Ok(()),
            outcome => outcome,
        }
    }

    /// Returns the end of a queue or the offset of a time, where a new consumer may begin.
    pub async fn starting_offset(&self, peer: &Peer, request: Request) -> Reply<Response> {
        if peer.failed_queries.lock().take(Query::of(&request)) {
            return Err(Refusal::new(Code::HaNotAvailable, "the offset of the group is unknown"));
        }
        self.queue_offset(request).await
    }

    /// Returns where a group continues. Without an offset, a consumer follows its own setting.
    pub async fn group_offset(&self, peer: &Peer, request: &Request) -> Reply<Response> {
        if let Some(offset) = self.copied_offset(request).await? {
            peer.failed_queries.lock().remove(Query::of(request));
            return Ok(Response::ok().field("offset", offset));
        }
        let (subscription, queue) = self.queue_of(request).await?;
        let offset = self.broker.group_offset(&subscription, queue).await?;
        let topic = request.text("topic")?.to_owned();
        let has_moved = offset != self.broker.bounds(&topic, queue)?.min
            || subscription.committed.lock().await.contains_key(&queue);
        peer.failed_queries.lock().remove(Query::of(request));
        if !subscription.is_new || has_moved {
            return Ok(Response::ok().field("offset", offset));
        }
        let mut start = None;
        if request.parse_or("setZeroIfNotFound", true)? {
            let group = subscription.cursor.name().to_owned();
            let consumer = peer.consumer(&group);
            let find = move |broker: &Broker| {
                first_offset(broker, (&topic, queue), &group, consumer.as_deref())
            };
            start = self.broker.blocking(find).await?;
        }
        let Some(offset) = start else {
            peer.failed_queries.lock().remove_queue(Query::of(request));
            return Ok(Response::new(ResponseCode::QueryNotFound).remark("the group is new"));
        };
        Ok(Response::ok().field("offset", offset))
    }

    /// Returns the offset of a group if this broker does not lead, and has a copy of it. An old
    /// offset only repeats messages, while a refusal or a wait can make a client skip them.
    async fn copied_offset(&self, request: &Request) -> Reply<Option<QueueOffset>> {
        if self.broker.is_leading.load(Acquire) {
            return Ok(None);
        }
        let group = request.text("consumerGroup")?.to_owned();
        let topic = request.text("topic")?.to_owned();
        let queue = request.parse("queueId")?;
        authorize_group(&group)?;
        self.use_topic(&topic, SUB).await?;
        self.broker.blocking(move |broker| Ok(broker.copied_offset(&group, &topic, queue))).await
    }

    /// Locks or unlocks queues for an ordered consumer.
    pub async fn lock_queues(&self, request: &Request) -> Reply<Response> {
        let LockRequest { consumer_group, client_id, mq_set } = request.json()?;
        check_name("client id", &client_id)?;
        self.broker.check_leading().await?;
        self.broker.use_group(&consumer_group).await?;
        let mut granted = Vec::new();
        for queue in mq_set {
            let topic = self.use_topic(&queue.topic, SUB).await;
            let exists = topic.is_ok_and(|topic| queue.queue_id < topic.all_queues());
            let key = (consumer_group.clone(), queue.topic.clone(), queue.queue_id);
            if request.0.request_code() == RequestCode::UnlockBatchMq {
                self.locks.unlock(&key, &client_id);
            } else if exists && self.locks.lock(key, &client_id) {
                granted.push(queue);
            }
        }
        Ok(Response::ok().json(&json!({"lockOKMQSet": granted})))
    }
}

/// Returns the filter of a pull, or of the consumer's last heartbeat.
fn filter(peer: &Peer, request: &Request, flags: i32) -> Reply<Option<Arc<Filter>>> {
    let parse = |kind: Option<&str>, text: Option<&str>| {
        parse_filter(kind.unwrap_or_default(), text.unwrap_or_default()).map(Arc::new)
    };
    let kind = request.optional("expressionType");
    if flags & HAS_FILTER != 0 {
        return parse(kind, request.optional("subscription")).map(Some);
    }
    let topic = request.text("topic")?;
    let version = request.parse_or("subVersion", 0)?;
    let consumer = peer.consumer(request.text("consumerGroup")?);
    let known = consumer.as_ref().and_then(|consumer| consumer.interest(topic));
    match known.filter(|known| known.sub_version >= version) {
        Some(known) => {
            let first = || parse(known.expression_type.as_deref(), known.sub_string.as_deref());
            known.filter.get_or_init(first).clone().map(Some)
        }
        None if kind == Some("SQL92") => Ok(None),
        // Clients compare the tags themselves too. So they continue at once after a restart.
        None => parse(None, None).map(Some),
    }
}

/// The body of the response is the records as they are in the log.
fn respond(broker: &Broker, group: &str, asked: QueueOffset, batch: &Batch) -> Reply<Response> {
    let mut records = Vec::with_capacity(batch.len_bytes() as usize);
    for stored in batch {
        let Err(error) = stored.decode_verified() else {
            records.extend_from_slice(stored.bytes());
            continue;
        };
        log::error!("cannot deliver to group {group}: {error}");
        if let Ok(view) = stored.decode()
            && let Err(refusal) =
                copy_failed(broker, group, &view, &Fate::Dead, Some(("DLQ_CORRUPT", "true")))
        {
            log::error!("cannot keep that message as a dead letter: {}", refusal.text);
        }
    }
    let code = match batch.status() {
        _ if !records.is_empty() => ResponseCode::Success,
        ReadStatus::Found | ReadStatus::NoMatch | ReadStatus::Removed => {
            ResponseCode::PullRetryImmediately
        }
        ReadStatus::AtEnd => ResponseCode::PullNotFound,
        _ if batch.next() == asked => ResponseCode::PullNotFound,
        _ => {
            log::warn!("group {group} continues at offset {} instead of {asked}", batch.next());
            ResponseCode::PullOffsetMoved
        }
    };
    let response = Response::new(code)
        .field("suggestWhichBrokerId", 0)
        .field("nextBeginOffset", batch.next())
        .field("minOffset", batch.bounds().min)
        .field("maxOffset", batch.bounds().max);
    Ok(response.body(records))
}

/// Returns where a group begins in a queue, unless the consumer is to follow its own setting.
/// `consumer` is its last heartbeat.
fn first_offset(
    broker: &Broker,
    (topic, queue): (&str, u32),
    group: &str,
    consumer: Option<&Consumer>,
) -> Reply<Option<QueueOffset>> {
    let first = broker.bounds(topic, queue)?.min;
    // As in RocketMQ, a consumer that starts with its topic misses none of its messages.
    if is_new_queue(broker, topic, queue)? {
        return Ok(Some(first));
    }
    let Some(since_ms) = broker.consumed_elsewhere_since(topic, group) else { return Ok(None) };
    // Pull consumers report the end, whatever their setting is.
    let pushing = consumer.filter(|consumer| consumer.consume_type == Some("CONSUME_PASSIVELY"));
    match pushing.and_then(|consumer| consumer.consume_from_where) {
        Some("CONSUME_FROM_FIRST_OFFSET") => Ok(None),
        // By default, that time is half an hour before the start of the consumer's process.
        Some("CONSUME_FROM_TIMESTAMP") if now_ms() - since_ms < HOUR_MS / 2 => Ok(None),
        Some("CONSUME_FROM_TIMESTAMP") | None => Ok(Some(first)),
        Some(_) => broker.offset_since(topic, queue, since_ms).map(Some),
    }
}

fn is_new_queue(broker: &Broker, topic: &str, queue: u32) -> Reply<bool> {
    let start = broker.bounds(topic, queue)?.min;
    let batch = broker.read_one(topic, queue, start)?;
    let Some(first) = batch.get(0) else { return Ok(true) };
    // A topic that is deleted and created again does not start at 0.
    let is_young = start == QueueOffset::ZERO || now_ms() - first.decode()?.store_ms() <= HOUR_MS;
    Ok(is_young && broker.store.watermarks()?.appended.since(first.position()) <= NEW_QUEUE_BYTES)
}
