//! Receives and acknowledges messages, for push consumers and simple consumers.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rocketmq_proxy::v2::Code;
use rocketmq_proxy::{ProxyMessageExt, ReceiveMessageRequest, ReceivedMessage};
use spanlog::{Cursor, Delivery, MissedRange, QueueOffset, ReadLimits};
use tokio::time::{Instant, sleep, sleep_until};

use crate::broker::Broker;
use crate::connection::CONNECTION;
use crate::message::for_consumer;
use crate::status::{Refusal, Reply};
use crate::subscription::{Address, Lease, PUSH_LEASE, Subscription};

/// The property from which the proxy takes the receipt handle.
const RECEIPT_HANDLE: &str = "POP_CK";

/// The longest invisible time. It is also the longest delay of a retry.
const MAX_INVISIBLE: Duration = Duration::from_secs(24 * 3600);

impl Broker {
    /// Delivers messages to the consumer `client`, or waits for some. They can come from any queue:
    /// the cursor keeps those of a FIFO group in order.
    pub async fn receive(
        self: &Arc<Self>,
        client: &str,
        request: &ReceiveMessageRequest,
    ) -> Reply<Vec<ReceivedMessage>> {
        let invisible_duration = invisible_time(request)?;
        let subscription = self.subscription(&request.group, &request.target.topic).await?;
        let messages = self.long_poll(&subscription, request).await?;
        let lease = request.auto_renew.then(|| Lease::new(client, CONNECTION.get()));
        let deliver = |mut message: ProxyMessageExt| {
            let queue = message.queue_id.cast_unsigned();
            let offset = QueueOffset::new(message.queue_offset.cast_unsigned());
            subscription.set_renewal((queue, offset), lease.clone());
            let handle = format!("{queue}:{offset}:{}", message.store_timestamp);
            message.message.put_property(RECEIPT_HANDLE, handle);
            ReceivedMessage { message, invisible_duration }
        };
        Ok(messages.into_iter().map(deliver).collect())
    }

    async fn long_poll(
        self: &Arc<Self>,
        subscription: &Arc<Subscription>,
        request: &ReceiveMessageRequest,
    ) -> Reply<Vec<ProxyMessageExt>> {
        let deadline = Instant::now() + request.long_polling_timeout;
        let _turn = self.wait_until(deadline, subscription.turn.lock()).await;
        loop {
            let changed = subscription.changed();
            let (messages, due_ms) = self.poll(subscription, request).await?;
            if !messages.is_empty() {
                return Ok(messages);
            }
            let changed_or_due = async {
                tokio::select! {
                    () = changed => {}
                    () = sleep(due_ms.map_or(MAX_INVISIBLE, time_until)) => {}
                }
            };
            if self.wait_until(deadline, changed_or_due).await.is_none() {
                return Err(Refusal::new(Code::MessageNotFound, "no new message"));
            }
        }
    }

    /// Waits for `event`. Returns `None` at the deadline, or if the broker shuts down.
    pub async fn wait_until<T>(
        &self,
        deadline: Instant,
        event: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            () = self.shutdown.cancelled() => None,
            () = sleep_until(deadline) => None,
            outcome = event => Some(outcome),
        }
    }

    /// Returns the messages that can be delivered now, and when the next one is due again.
    async fn poll(
        self: &Arc<Self>,
        subscription: &Arc<Subscription>,
        request: &ReceiveMessageRequest,
    ) -> Reply<(Vec<ProxyMessageExt>, Option<i64>)> {
        let (subscription, connection) = (Arc::clone(subscription), CONNECTION.get());
        let terms = (request.filter_expression.clone(), invisible_time(request)?);
        let (limits, permission) =
            (read_limits(request.batch_size), connection.begin_read().await?);
        self.blocking(move |broker| {
            let _permission = permission;
            let cursor = subscription.handle(&broker.store, &terms)?;
            let delivery = cursor.poll(limits, Duration::ZERO)?;
            report_losses(&cursor, &delivery);
            // A corrupt message is retried like one that a consumer could not process.
            let report = |error| log::error!("cannot deliver to group {}: {error}", cursor.name());
            let copy = |stored| for_consumer(&stored, &connection).map_err(report).ok();
            let has_more = !delivery.is_empty() || !delivery.missed().is_empty();
            let due_ms = if has_more { Some(0) } else { cursor.next_due_ms() };
            Ok((delivery.iter().filter_map(copy).collect(), due_ms))
        })
        .await
    }

    /// Ends the renewal of the message with this receipt handle, and applies `change` to it.
    pub fn settle(
        &self,
        subscription: &Subscription,
        handle: &str,
        change: impl FnOnce(&Cursor, u32, QueueOffset) -> spanlog::Result<()>,
    ) -> Reply<()> {
        let invalid = || Refusal::new(Code::InvalidReceiptHandle, "unknown receipt handle");
        let ((queue, offset), store_ms) = parse_handle(handle).ok_or_else(invalid)?;
        // After a power failure, another message can have the same offset.
        let batch = self.store.read(subscription.cursor.topic(), queue, offset, read_limits(1))?;
        if let Some(stored) = batch.get(0)
            && stored.decode()?.store_ms() != store_ms
        {
            return Err(invalid());
        }
        subscription.set_renewal((queue, offset), None);
        change(&subscription.cursor, queue, offset)
            .map_err(Refusal::invalid_as(Code::InvalidReceiptHandle))
    }
}

/// Parses `QUEUE:OFFSET:STORE_TIME`.
fn parse_handle(handle: &str) -> Option<(Address, i64)> {
    let (queue, rest) = handle.split_once(':')?;
    let (offset, store_ms) = rest.split_once(':')?;
    Some(((queue.parse().ok()?, QueueOffset::new(offset.parse().ok()?)), store_ms.parse().ok()?))
}

/// Returns the limits of one response. Its first message may be larger.
pub fn read_limits(batch_size: u32) -> ReadLimits {
    ReadLimits { max_messages: batch_size.min(32) as usize, max_bytes: 1 << 20 }
}

fn invisible_time(request: &ReceiveMessageRequest) -> Reply<Duration> {
    if request.auto_renew { Ok(PUSH_LEASE) } else { check_invisible(request.invisible_duration) }
}

/// Returns `time` if a message may be invisible for that long.
pub fn check_invisible(time: Duration) -> Reply<Duration> {
    if time > MAX_INVISIBLE {
        let text = format!("the invisible time is {time:?}, limit {MAX_INVISIBLE:?}");
        return Err(Refusal::new(Code::IllegalInvisibleTime, text));
    }
    Ok(time)
}

/// Returns the time in milliseconds since 1970.
pub fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as i64)
}

fn time_until(due_ms: i64) -> Duration {
    Duration::from_millis(due_ms.saturating_sub(now_ms()).max(1).cast_unsigned())
}

/// Logs what the protocol cannot report to a consumer.
fn report_losses(cursor: &Cursor, delivery: &Delivery) {
    let (group, topic) = (cursor.name(), cursor.topic());
    for MissedRange { queue, offsets, .. } in delivery.missed() {
        let (start, end) = (offsets.start, offsets.end);
        log::warn!("group {group} missed the deleted offsets {start}..{end} of {topic}/{queue}");
    }
    for (queue, error) in delivery.failures() {
        log::error!("group {group} cannot consume {topic}/{queue}: {error}");
    }
}
