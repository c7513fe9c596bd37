//! Acknowledgements, changes of leases, and dead letters.

use std::sync::Arc;
use std::time::Duration;

use rocketmq_proxy::v2::Code;
use rocketmq_proxy::{
    AckMessageRequest, ChangeInvisibleDurationRequest, ForwardMessageToDeadLetterQueueRequest,
};
use spanlog::{Cursor, Lease};

use crate::broker::Broker;
use crate::status::{Refusal, Reply};
use crate::subscription::Subscription;

/// The longest invisible time. It is also the longest delay of a retry.
pub const MAX_INVISIBLE: Duration = Duration::from_secs(24 * 3600);

impl Broker {
    /// Acknowledges messages, so that they do not return after a failover either. A late
    /// acknowledgement counts too, until the next delivery.
    pub async fn ack(self: &Arc<Self>, request: &AckMessageRequest) -> Reply<Vec<Reply<()>>> {
        let subscription = self.subscription(&request.group, &request.topic).await?;
        let no_poll = subscription.polling.read().await;
        let handles = request.entries.iter().map(|entry| &entry.receipt_handle);
        let replies = handles.map(|handle| apply(&subscription, handle, Cursor::ack)).collect();
        drop(no_poll);
        if self.store.options().min_followers > 0 {
            self.blocking(move |_| Ok(subscription.cursor.flush()?)).await?;
        }
        Ok(replies)
    }

    /// Sets the time until a message is delivered again. Simple consumers renew a lease in this
    /// way, and push consumers reject a message.
    pub async fn set_invisible(
        self: &Arc<Self>,
        request: &ChangeInvisibleDurationRequest,
    ) -> Reply<()> {
        let subscription = self.subscription(&request.group, &request.topic).await?;
        let time = check_invisible(request.invisible_duration)?;
        let _no_poll = subscription.polling.read().await;
        apply(&subscription, &request.receipt_handle, |cursor, lease| cursor.extend(lease, time))
    }

    /// Moves a message to the dead-letter topic. FIFO push consumers do this after their retries.
    pub async fn dead_letter(
        self: &Arc<Self>,
        request: &ForwardMessageToDeadLetterQueueRequest,
    ) -> Reply<()> {
        let subscription = self.subscription(&request.group, &request.topic).await?;
        let _no_poll = Arc::clone(&subscription.polling).read_owned().await;
        let handle = request.receipt_handle.clone();
        let forward = |cursor: &Cursor, lease| cursor.dead_letter(lease, None);
        self.blocking(move |_| apply(&subscription, &handle, forward)).await
    }
}

/// Ends the renewal of a message, and applies `change` to it. A receipt handle is the text of a
/// lease, so it stays valid across restarts and failovers.
fn apply(
    subscription: &Subscription,
    handle: &str,
    change: impl FnOnce(&Cursor, Lease) -> spanlog::Result<()>,
) -> Reply<()> {
    let invalid = Refusal::invalid_as(Code::InvalidReceiptHandle);
    let lease = handle.parse().map_err(&invalid)?;
    subscription.set_renewal(lease, None);
    change(&subscription.cursor, lease).map_err(invalid)
}

/// Returns `time` if a message may be invisible for that long.
pub fn check_invisible(time: Duration) -> Reply<Duration> {
    if time > MAX_INVISIBLE {
        let text = format!("the invisible time is {time:?}, limit {MAX_INVISIBLE:?}");
        return Err(Refusal::new(Code::IllegalInvisibleTime, text));
    }
    Ok(time)
}
