//! The calls with which a consumer reads queues by offset.

use std::sync::Arc;

use rocketmq_proxy::{
    MessageQueueTarget, ProxyMessageExt, PullMessageRequest, QueryOffsetPolicy, QueryOffsetRequest,
};
use spanlog::{Batch, QueueOffset};

use crate::acl::SUB;
use crate::broker::Broker;
use crate::catalog::Topic;
use crate::connection::CONNECTION;
use crate::grpc::message::for_consumer;
use crate::offsets::Pull;
use crate::status::Reply;
use crate::subscription::parse_filter;

impl Broker {
    /// Returns messages from an offset on, and the offset at which to continue.
    pub async fn pull_messages(
        self: &Arc<Self>,
        request: &PullMessageRequest,
    ) -> Reply<(Vec<ProxyMessageExt>, i64)> {
        let filter = &request.filter_expression;
        let pull = Pull {
            subscription: self.subscription(&request.group, &request.target.topic).await?,
            queue: queue_of(&request.target),
            offset: QueueOffset::new(request.offset.cast_unsigned()),
            filter: Arc::new(parse_filter(&filter.expression_type, &filter.expression)?),
            max_messages: request.batch_size,
            wait: request.long_polling_timeout,
        };
        let connection = CONNECTION.get();
        let copy = move |_: &Self, batch: &Batch| {
            let messages = batch.iter().map(|stored| for_consumer(&stored, &connection));
            Ok((messages.collect::<Result<_, _>>()?, batch.next().get().cast_signed()))
        };
        self.pull(pull, copy).await
    }

    /// Returns the first offset of a queue, its end, or the first offset at or after a time.
    pub async fn query_offset(
        self: &Arc<Self>,
        request: &QueryOffsetRequest,
    ) -> Reply<QueueOffset> {
        let topic = request.target.topic.to_string();
        let queue = queue_of(&request.target);
        let time_ms = request.timestamp_ms.unwrap_or(0);
        self.use_topic(&topic, SUB, Some(Topic::default())).await?;
        match request.policy {
            QueryOffsetPolicy::Beginning => Ok(self.bounds(&topic, queue)?.min),
            QueryOffsetPolicy::End => Ok(self.bounds(&topic, queue)?.max),
            _ => self.blocking(move |broker| broker.offset_at(&topic, queue, time_ms)).await,
        }
    }
}

/// The proxy has checked that the number of the queue is not negative.
pub fn queue_of(target: &MessageQueueTarget) -> u32 {
    target.queue_id.cast_unsigned()
}
