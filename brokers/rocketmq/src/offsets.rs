//! Reads by offset, and the offsets of queues and groups.

use std::sync::Arc;
use std::time::Duration;

use rocketmq_proxy::v2::Code;
use rocketmq_proxy::{
    GetOffsetRequest, MessageQueueTarget, ProxyMessageExt, PullMessageRequest, QueryOffsetPolicy,
    QueryOffsetRequest, UpdateOffsetRequest,
};
use spanlog::{Boundary, QueueOffset, Seek};
use tokio::time::Instant;

use crate::acl::SUB;
use crate::broker::Broker;
use crate::connection::{CONNECTION, Connection};
use crate::consume::read_limits;
use crate::message::for_consumer;
use crate::status::{Refusal, Reply};
use crate::subscription::parse_filter;

/// The longest wait of a pull. The proxy applies the same limit to receiving.
const MAX_WAIT: Duration = Duration::from_secs(20);

/// Messages, and the offset at which to continue.
type Pulled = (Vec<ProxyMessageExt>, i64);

impl Broker {
    /// Reads messages from an offset on. Waits if that is the end of the queue.
    pub async fn pull(self: &Arc<Self>, request: &PullMessageRequest) -> Reply<Pulled> {
        let subscription = self.subscription(&request.group, &request.target.topic).await?;
        let deadline = Instant::now() + request.long_polling_timeout.min(MAX_WAIT);
        loop {
            let changed = subscription.changed();
            let connection = CONNECTION.get();
            let pull = request.clone();
            let permit = connection.begin_read().await?;
            let read = move |broker: &Self| {
                let _permit = permit;
                broker.read(&pull, &connection)
            };
            let (messages, next) = self.blocking(read).await?;
            if next != request.offset || Self::wait_until(deadline, changed).await.is_none() {
                return Ok((messages, next));
            }
        }
    }

    fn read(&self, request: &PullMessageRequest, connection: &Connection) -> Reply<Pulled> {
        let (topic, queue) = queue_of(&request.target);
        let store = &self.store;
        let from = QueueOffset::new(request.offset.cast_unsigned());
        let limits = read_limits(request.batch_size);
        let batch = match parse_filter(&request.filter_expression)? {
            (tags, Some(sql)) => store.read_where(&topic, queue, from, &tags, &sql, limits)?,
            (tags, None) => store.read_filtered(&topic, queue, from, &tags, limits)?,
        };
        let messages = batch.iter().map(|stored| for_consumer(&stored, connection));
        Ok((messages.collect::<Result<_, _>>()?, batch.next().get().cast_signed()))
    }

    /// Returns the first offset of a queue, its end, or the first offset at or after a time.
    pub async fn query_offset(
        self: &Arc<Self>,
        request: &QueryOffsetRequest,
    ) -> Reply<QueueOffset> {
        let (topic, queue) = queue_of(&request.target);
        let policy = request.policy;
        let time_ms = request.timestamp_ms.unwrap_or(0);
        self.use_topic(&topic, SUB).await?;
        self.blocking(move |Self { store, .. }| {
            store.wait_indexed()?;
            Ok(match (store.bounds(&topic, queue)?, policy) {
                (None, _) => QueueOffset::ZERO,
                (Some(bounds), QueryOffsetPolicy::Beginning) => bounds.min,
                (Some(bounds), QueryOffsetPolicy::End) => bounds.max,
                _ => store.offset_at(&topic, queue, time_ms, Boundary::Lower)?,
            })
        })
        .await
    }

    /// Returns the first offset of a queue that a group has not acknowledged.
    pub async fn get_offset(self: &Arc<Self>, request: &GetOffsetRequest) -> Reply<QueueOffset> {
        let subscription = self.subscription(&request.group, &request.target.topic).await?;
        let report = self.blocking(move |_| Ok(subscription.cursor.report()?)).await?;
        let queue = request.target.queue_id.cast_unsigned();
        let progress = report.queues.iter().find(|progress| progress.queue == queue);
        Ok(progress.map_or(QueueOffset::ZERO, |progress| progress.acknowledged))
    }

    /// Moves a group to an offset of a queue.
    pub async fn update_offset(self: &Arc<Self>, request: &UpdateOffsetRequest) -> Reply<()> {
        let subscription = self.subscription(&request.group, &request.target.topic).await?;
        let (topic, queue) = queue_of(&request.target);
        let offset = QueueOffset::new(request.offset.cast_unsigned());
        self.blocking(move |broker| {
            broker.store.wait_indexed()?;
            // The store creates a queue with its first message.
            if offset == QueueOffset::ZERO && broker.store.bounds(&topic, queue)?.is_none() {
                return Ok(());
            }
            let outcome = subscription.cursor.seek(Seek::Offset { queue, offset });
            outcome.map_err(Refusal::invalid_as(Code::IllegalOffset))
        })
        .await
    }
}

/// The proxy has checked that the number of the queue is not negative.
fn queue_of(target: &MessageQueueTarget) -> (String, u32) {
    (target.topic.to_string(), target.queue_id.cast_unsigned())
}
