//! What a consumer does with a message that it has received.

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
pub struct Handle {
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
        self.apply(subscription, &Handle::parse(handle)?, Cursor::ack)
    }

    /// Sets the time until a message is delivered again, and returns its new handle. Simple
    /// consumers renew a lease in this way, and push consumers reject a message.
    pub async fn hide(self: &Arc<Self>, request: &ChangeInvisibleDurationRequest) -> Reply<Handle> {
        let subscription = self.subscription(&request.group, &request.topic).await?;
        let time = check_invisible(request.invisible_duration)?;
        let _no_poll = subscription.polling.read().await;
        let handle = Handle::parse(&request.receipt_handle)?.unexpired()?;
        let extend = |cursor: &Cursor, queue, offset| cursor.extend(queue, offset, time);
        self.apply(&subscription, &handle, extend)?;
        Ok(Handle { expiry_ms: time_after(time), ..handle })
    }

    /// Moves a message to the dead-letter topic. FIFO push consumers do this after their retries.
    pub async fn dead_letter(
        self: &Arc<Self>,
        request: &ForwardMessageToDeadLetterQueueRequest,
    ) -> Reply<()> {
        let subscription = self.subscription(&request.group, &request.topic).await?;
        let handle = Handle::parse(&request.receipt_handle)?.unexpired()?;
        let _no_poll = Arc::clone(&subscription.polling).read_owned().await;
        self.blocking(move |broker| broker.apply(&subscription, &handle, Cursor::dead_letter)).await
    }

    /// Ends the renewal of a message, and applies `change` to it.
    fn apply(
        &self,
        subscription: &Subscription,
        &Handle { queue, offset, store_ms, .. }: &Handle,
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

impl Handle {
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

    fn unexpired(self) -> Reply<Self> {
        if now_ms() < self.expiry_ms { Ok(self) } else { Err(invalid("has expired")) }
    }
}

impl fmt::Display for Handle {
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
