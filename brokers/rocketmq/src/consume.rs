//! Delivers messages to push consumers and simple consumers.

use std::sync::Arc;
use std::time::Duration;

use rocketmq_proxy::v2::Code;
use rocketmq_proxy::{ProxyMessageExt, ReceiveMessageRequest, ReceivedMessage};
use spanlog::{Cursor, Delivery, Lease, MissedRange, ReadLimits};
use tokio::time::{Instant, sleep, sleep_until};

use crate::acknowledge::{MAX_INVISIBLE, check_invisible, now_ms};
use crate::broker::Broker;
use crate::connection::{CONNECTION, Connection};
use crate::message::for_consumer;
use crate::status::{Refusal, Reply};
use crate::subscription::{PUSH_LEASE, Renewal, Subscription};

/// The property from which the proxy takes the receipt handle.
const RECEIPT_HANDLE: &str = "POP_CK";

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
        let attempt = request.attempt_id.as_deref().inspect(|id| subscription.abandon(id));
        let messages = self.long_poll(&subscription, request).await?;
        let renewal = request.auto_renew.then(|| Renewal::new(client, attempt, CONNECTION.get()));
        let deliver = |(mut message, lease): (ProxyMessageExt, Lease)| {
            subscription.set_renewal(lease, renewal.clone());
            message.message.put_property(RECEIPT_HANDLE, lease.to_string());
            ReceivedMessage { message, invisible_duration }
        };
        Ok(messages.into_iter().map(deliver).collect())
    }

    async fn long_poll(
        self: &Arc<Self>,
        subscription: &Arc<Subscription>,
        request: &ReceiveMessageRequest,
    ) -> Reply<Vec<(ProxyMessageExt, Lease)>> {
        let deadline = Instant::now() + request.long_polling_timeout;
        let _turn = Self::wait_until(deadline, subscription.turn.lock()).await;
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
            if Self::wait_until(deadline, changed_or_due).await.is_none() {
                return Err(Refusal::new(Code::MessageNotFound, "no new message"));
            }
        }
    }

    /// Waits for `event`. Returns `None` at the deadline, or if the connection is closing.
    pub async fn wait_until<T>(deadline: Instant, event: impl Future<Output = T>) -> Option<T> {
        let connection = CONNECTION.get();
        tokio::select! {
            biased;
            () = connection.closing.cancelled() => None,
            () = sleep_until(deadline) => None,
            outcome = event => Some(outcome),
        }
    }

    /// Returns the messages that can be delivered now, and when the next one is due again.
    async fn poll(
        self: &Arc<Self>,
        subscription: &Arc<Subscription>,
        request: &ReceiveMessageRequest,
    ) -> Reply<(Vec<(ProxyMessageExt, Lease)>, Option<i64>)> {
        let subscription = Arc::clone(subscription);
        let connection = CONNECTION.get();
        let terms = (request.filter_expression.clone(), invisible_time(request)?);
        let limits = read_limits(request.batch_size);
        let permit = connection.begin_read().await?;
        let polling = Arc::clone(&subscription.polling).write_owned().await;
        self.blocking(move |broker| {
            let _permit = permit;
            let cursor = subscription.handle(&broker.store, &terms)?;
            let delivery = cursor.poll(limits, Duration::ZERO)?;
            let has_more = !delivery.is_empty() || !delivery.missed().is_empty();
            let due_ms = if has_more { Some(0) } else { cursor.next_due_ms()? };
            drop(polling);
            report_losses(&cursor, &delivery);
            Ok((copy_valid(&subscription, &delivery, &connection), due_ms))
        })
        .await
    }
}

/// Copies the messages of a delivery. A corrupt one is retried as if a consumer had failed, and so
/// are those that must not overtake it.
fn copy_valid(
    subscription: &Subscription,
    delivery: &Delivery,
    connection: &Connection,
) -> Vec<(ProxyMessageExt, Lease)> {
    let mut copies = Vec::new();
    let mut blocked = None;
    for stored in delivery.iter() {
        if blocked == Some(stored.queue()) {
            continue;
        }
        match for_consumer(&stored, connection) {
            Ok(copy) => copies.push((copy, stored.lease())),
            Err(error) => {
                log::error!("cannot deliver to group {}: {error}", subscription.cursor.name());
                blocked = subscription.is_fifo.then_some(stored.queue());
            }
        }
    }
    copies
}

/// Returns the limits of one response. Its first message may be larger.
pub fn read_limits(batch_size: u32) -> ReadLimits {
    ReadLimits { max_messages: batch_size.min(32) as usize, max_bytes: 1 << 20 }
}

fn invisible_time(request: &ReceiveMessageRequest) -> Reply<Duration> {
    if request.auto_renew { Ok(PUSH_LEASE) } else { check_invisible(request.invisible_duration) }
}

fn time_until(due_ms: i64) -> Duration {
    Duration::from_millis(due_ms.saturating_sub(now_ms()).max(1).cast_unsigned())
}

/// Logs what the protocol cannot report to a consumer.
fn report_losses(cursor: &Cursor, delivery: &Delivery) {
    let group = cursor.name();
    let topic = cursor.topic();
    for MissedRange { queue, offsets, .. } in delivery.missed() {
        let start = offsets.start;
        let end = offsets.end;
        log::warn!(
            "group {group} missed the deleted or lost offsets {start}..{end} of {topic}/{queue}"
        );
    }
    for (queue, error) in delivery.failures() {
        log::error!("group {group} cannot consume {topic}/{queue}: {error}");
    }
}
