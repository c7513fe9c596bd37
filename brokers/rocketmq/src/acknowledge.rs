//! Acknowledgements, changes of leases, and dead letters.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rocketmq_proxy::v2::Code;
use rocketmq_proxy::{ChangeInvisibleDurationRequest, ForwardMessageToDeadLetterQueueRequest};
use spanlog::{Cursor, QueueOffset, ReadLimits};

use crate::broker::Broker;
use crate::status::{Refusal, Reply};
use crate::subscription::Subscription;

/// The longest invisible time. It is also the longest delay of a retry.
pub const MAX_INVISIBLE: Duration = Duration::from_secs(24 * 3600);

/// A receipt handle: the consumer's reference to a message. It stays valid across restarts.
pub struct ReceiptHandle {
    pub queue: u32,
    pub offset: QueueOffset,
    /// After a power failure, another message can have the same offset.
    pub store_ms: i64,
    /// From this time on, another consumer may have the message.
    pub expiry_ms: i64,
}

impl Broker {
    /// Acknowledges a message. A late acknowledgement counts too: the message was processed.
    pub async fn ack(&self, subscription: &Subscription, handle: &str) -> Reply<()> {
        let _no_poll = subscription.polling.read().await;
        self.apply(subscription, &ReceiptHandle::parse(handle)?, Cursor::ack)
    }

    /// Sets the time until a message is delivered again, and returns its new handle. Simple
    /// consumers renew a lease in this way, and push consumers reject a message.
    pub async fn set_invisible(
        self: &Arc<Self>,
        client: &str,
        request: &ChangeInvisibleDurationRequest,
    ) -> Reply<ReceiptHandle> {
        let subscription = self.subscription(&request.group, &request.topic).await?;
        let time = check_invisible(request.invisible_duration)?;
        let _no_poll = subscription.polling.read().await;
        let handle =
            ReceiptHandle::parse(&request.receipt_handle)?.current(&subscription, client)?;
        let extend = |cursor: &Cursor, queue, offset| cursor.extend(queue, offset, time);
        self.apply(&subscription, &handle, extend)?;
        Ok(ReceiptHandle { expiry_ms: time_after(time), ..handle })
    }

    /// Moves a message to the dead-letter topic. FIFO push consumers do this after their retries.
    pub async fn dead_letter(
        self: &Arc<Self>,
        client: &str,
        request: &ForwardMessageToDeadLetterQueueRequest,
    ) -> Reply<()> {
        let subscription = self.subscription(&request.group, &request.topic).await?;
        let _no_poll = Arc::clone(&subscription.polling).read_owned().await;
        let handle =
            ReceiptHandle::parse(&request.receipt_handle)?.current(&subscription, client)?;
        self.blocking(move |broker| broker.apply(&subscription, &handle, Cursor::dead_letter)).await
    }

    /// Ends the renewal of a message, and applies `change` to it.
    fn apply(
        &self,
        subscription: &Subscription,
        &ReceiptHandle { queue, offset, store_ms, .. }: &ReceiptHandle,
        change: impl FnOnce(&Cursor, u32, QueueOffset) -> spanlog::Result<()>,
    ) -> Reply<()> {
        let one = ReadLimits { max_messages: 1, ..ReadLimits::default() };
        let batch = self.store.read(subscription.cursor.topic(), queue, offset, one)?;
        if let Some(stored) = batch.get(0)
            && stored.decode()?.store_ms() != store_ms
        {
            return Err(invalid("belongs to another message"));
        }
        subscription.set_renewal((queue, offset), None);
        change(&subscription.cursor, queue, offset)
            .map_err(Refusal::invalid_as(Code::InvalidReceiptHandle))
    }
}

impl ReceiptHandle {
    fn parse(text: &str) -> Reply<Self> {
        let mut parts = text.splitn(4, ':');
        let mut parse = || {
            Some(Self {
                queue: parts.next()?.parse().ok()?,
                offset: QueueOffset::new(parts.next()?.parse().ok()?),
                store_ms: parts.next()?.parse().ok()?,
                expiry_ms: parts.next()?.parse().ok()?,
            })
        };
        parse().ok_or_else(|| invalid("was not issued by this broker"))
    }

    /// Fails if the message may have been delivered to another consumer.
    fn current(self, subscription: &Subscription, client: &str) -> Reply<Self> {
        let is_taken = subscription.is_held_by_other((self.queue, self.offset), client);
        if is_taken || now_ms() >= self.expiry_ms { Err(invalid("has expired")) } else { Ok(self) }
    }
}

impl fmt::Display for ReceiptHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}:{}", self.queue, self.offset, self.store_ms, self.expiry_ms)
    }
}

fn invalid(reason: &str) -> Refusal {
    Refusal::new(Code::InvalidReceiptHandle, format!("the receipt handle {reason}"))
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
    time_after(Duration::ZERO)
}

/// Returns the end of a delay that starts now, in milliseconds since 1970.
pub fn time_after(delay: Duration) -> i64 {
    (UNIX_EPOCH.elapsed().unwrap_or_default() + delay).as_millis() as i64
}
