//! The services that `rocketmq-proxy` calls. They only convert requests and results.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use rocketmq_protocol::protocol::route::route_data_view::{BrokerData, QueueData};
use rocketmq_protocol::protocol::route::topic_route_data::TopicRouteData;
use rocketmq_proxy::v2::settings::PubSub;
use rocketmq_proxy::{
    self as proxy, AssignmentService, ConsumerService, MessageService, MetadataService, ProxyError,
    ResourceIdentity, RouteService, ServiceManager, SubscriptionGroupMetadata, TransactionService,
    v2,
};
use rocketmq_proxy_core::contracts::ProxyServiceFuture;
use rocketmq_proxy_core::{
    ProxyContext, ServerSettingsPolicy, SettingsBackoffPolicy, SettingsPolicyProvider,
    SettingsPolicyValues,
};
use spanlog::QueueOffset;

use crate::acl::ANY;
use crate::broker::Broker;
use crate::catalog::{self, Group, Topic};
use crate::grpc::producers::Producers;
use crate::grpc::pull::queue_of;
use crate::produce::IS_PREPARED;
use crate::statistics::now_ms;
use crate::status::{Refusal, status};

/// A broker, as the proxy sees it.
#[derive(Clone)]
pub struct Services {
    pub broker: Arc<Broker>,
    pub producers: Arc<Producers>,
}

impl ServiceManager for Services {
    fn mode(&self) -> proxy::ProxyMode {
        proxy::ProxyMode::Local
    }

    fn assignment_service(&self) -> Arc<dyn AssignmentService> {
        Arc::new(proxy::DefaultAssignmentService)
    }

    fn route_service(&self) -> Arc<dyn RouteService> {
        Arc::new(self.clone())
    }

    fn metadata_service(&self) -> Arc<dyn MetadataService> {
        Arc::new(self.clone())
    }

    fn message_service(&self) -> Arc<dyn MessageService> {
        Arc::new(self.clone())
    }

    fn consumer_service(&self) -> Arc<dyn ConsumerService> {
        Arc::new(self.clone())
    }

    fn transaction_service(&self) -> Arc<dyn TransactionService> {
        Arc::new(self.clone())
    }
}

impl RouteService for Services {
    fn query_route<'a>(
        &'a self,
        _: &'a ProxyContext,
        topic: &'a ResourceIdentity,
        _: &'a [proxy::ResolvedEndpoint],
    ) -> ProxyServiceFuture<'a, TopicRouteData> {
        Box::pin(async {
            let topic =
                self.broker.use_topic(&topic.to_string(), ANY, Some(Topic::default())).await?;
            let queues = topic.write_queues();
            let name = || self.broker.name.as_str().into();
            // The proxy replaces the address by the one that the client connected to.
            let master = HashMap::from([(0, name())]);
            Ok(TopicRouteData {
                queue_datas: vec![QueueData::new(name(), queues, queues, topic.permission, 0)],
                broker_datas: vec![BrokerData::new(name(), name(), master, None)],
                ..TopicRouteData::default()
            })
        })
    }
}

impl MetadataService for Services {
    fn topic_message_type<'a>(
        &'a self,
        _: &'a ProxyContext,
        _: &'a ResourceIdentity,
    ) -> ProxyServiceFuture<'a, proxy::ProxyTopicMessageType> {
        Box::pin(async { Ok(proxy::ProxyTopicMessageType::Mixed) })
    }

    fn subscription_group<'a>(
        &'a self,
        _: &'a ProxyContext,
        _: &'a ResourceIdentity,
        group: &'a ResourceIdentity,
    ) -> ProxyServiceFuture<'a, Option<SubscriptionGroupMetadata>> {
        Box::pin(async {
            let consume_message_orderly = self.broker.use_group(&group.to_string()).await?.fifo;
            Ok(Some(SubscriptionGroupMetadata { consume_message_orderly, ..Default::default() }))
        })
    }
}

/// The settings that clients get. The proxy's own provider refuses consumers that subscribe after
/// they have started.
impl SettingsPolicyProvider for Services {
    fn policy_for<'a>(
        &'a self,
        _: &'a ProxyContext,
        settings: &'a v2::Settings,
    ) -> ProxyServiceFuture<'a, Arc<ServerSettingsPolicy>> {
        Box::pin(async {
            let values = match &settings.pub_sub {
                Some(PubSub::Subscription(v2::Subscription { group: Some(group), .. })) => {
                    // `ACCOUNT` is not set in a telemetry stream, so this creates no group.
                    let name = ResourceIdentity::new(&group.resource_namespace, &group.name);
                    let group = catalog::find(&self.broker.store, &name.to_string());
                    consumer_settings(&group.map_err(Refusal::from)?.unwrap_or_default())
                }
                _ => producer_settings(self.broker.max_body),
            };
            Ok(Arc::new(ServerSettingsPolicy::new(1, values)))
        })
    }
}

fn producer_settings(max_body: usize) -> SettingsPolicyValues {
    let initial = Duration::from_millis(10);
    let max = Duration::from_secs(1);
    SettingsPolicyValues {
        max_body_size: max_body.try_into().unwrap_or(i32::MAX),
        retry_max_attempts: 3,
        retry_backoff: SettingsBackoffPolicy::Exponential { initial, max, multiplier: 2 },
        ..SettingsPolicyValues::default()
    }
}

fn consumer_settings(group: &Group) -> SettingsPolicyValues {
    let constant = |delay| SettingsBackoffPolicy::Customized { next: vec![delay] };
    SettingsPolicyValues {
        fifo: group.fifo,
        retry_max_attempts: group.max_attempts.try_into().unwrap_or(i32::MAX),
        retry_backoff: group.retry_delay.map(constant).unwrap_or_default(),
        ..SettingsPolicyValues::default()
    }
}

impl MessageService for Services {
    fn send_message<'a>(
        &'a self,
        context: &'a ProxyContext,
        request: &'a proxy::SendMessageRequest,
    ) -> ProxyServiceFuture<'a, Vec<proxy::SendMessageResultEntry>> {
        Box::pin(async {
            let client = context.require_client_id()?;
            let mut results = Vec::new();
            for entry in &request.messages {
                let reply = self.broker.send(entry).await;
                if reply.is_ok() && entry.message.property(IS_PREPARED).is_some() {
                    self.producers.add_topic(client, &entry.topic);
                }
                let result = proxy::SendMessageResultEntry {
                    status: status(&reply),
                    send_result: reply.ok(),
                };
                if !result.status.is_ok() {
                    // The later messages fail too, so that they do not overtake this one.
                    results.resize(request.messages.len(), result);
                    break;
                }
                results.push(result);
            }
            Ok(results)
        })
    }

    fn recall_message<'a>(
        &'a self,
        _: &'a ProxyContext,
        request: &'a proxy::RecallMessageRequest,
    ) -> ProxyServiceFuture<'a, proxy::RecallMessagePlan> {
        Box::pin(async {
            let reply = self.broker.recall(request).await;
            Ok(proxy::RecallMessagePlan {
                status: status(&reply),
                message_id: reply.unwrap_or_default(),
            })
        })
    }
}

impl TransactionService for Services {
    fn end_transaction<'a>(
        &'a self,
        _: &'a ProxyContext,
        request: &'a proxy::EndTransactionRequest,
    ) -> ProxyServiceFuture<'a, proxy::EndTransactionPlan> {
        Box::pin(async {
            let id = request.transaction_id.clone();
            let is_commit = request.resolution == proxy::TransactionResolution::Commit;
            let reply = self.broker.decide(id, Some(request.topic.to_string()), is_commit).await;
            Ok(proxy::EndTransactionPlan { status: status(&reply) })
        })
    }
}

impl ConsumerService for Services {
    fn receive_message<'a>(
        &'a self,
        context: &'a ProxyContext,
        request: &'a proxy::ReceiveMessageRequest,
    ) -> ProxyServiceFuture<'a, proxy::ReceiveMessagePlan> {
        Box::pin(async {
            let client = context.require_client_id()?;
            let reply = self.broker.receive(client, request, context.deadline()).await;
            Ok(proxy::ReceiveMessagePlan {
                status: status(&reply),
                delivery_timestamp_ms: Some(now_ms()),
                messages: reply.unwrap_or_default(),
            })
        })
    }

    fn ack_message<'a>(
        &'a self,
        _: &'a ProxyContext,
        request: &'a proxy::AckMessageRequest,
    ) -> ProxyServiceFuture<'a, Vec<proxy::AckMessageResultEntry>> {
        Box::pin(async {
            let replies = self.broker.ack(request).await?;
            let mut results = Vec::new();
            for (entry, reply) in request.entries.iter().zip(replies) {
                results.push(proxy::AckMessageResultEntry {
                    status: status(&reply),
                    message_id: entry.message_id.clone(),
                    receipt_handle: entry.receipt_handle.clone(),
                });
            }
            Ok(results)
        })
    }

    fn change_invisible_duration<'a>(
        &'a self,
        _: &'a ProxyContext,
        request: &'a proxy::ChangeInvisibleDurationRequest,
    ) -> ProxyServiceFuture<'a, proxy::ChangeInvisibleDurationPlan> {
        Box::pin(async {
            let reply = self.broker.set_invisible(request).await;
            let receipt_handle = request.receipt_handle.clone();
            Ok(proxy::ChangeInvisibleDurationPlan { status: status(&reply), receipt_handle })
        })
    }

    fn forward_message_to_dead_letter_queue<'a>(
        &'a self,
        _: &'a ProxyContext,
        request: &'a proxy::ForwardMessageToDeadLetterQueueRequest,
    ) -> ProxyServiceFuture<'a, proxy::ForwardMessageToDeadLetterQueuePlan> {
        Box::pin(async {
            let status = status(&self.broker.dead_letter(request).await);
            Ok(proxy::ForwardMessageToDeadLetterQueuePlan { status })
        })
    }

    fn pull_message<'a>(
        &'a self,
        _: &'a ProxyContext,
        request: &'a proxy::PullMessageRequest,
    ) -> ProxyServiceFuture<'a, proxy::PullMessagePlan> {
        Box::pin(async {
            let reply = self.broker.pull_messages(request).await;
            let status = status(&reply);
            let (messages, next_offset) = reply.unwrap_or((Vec::new(), request.offset));
            // Only the classic protocol has the bounds in its response.
            let min_offset = 0;
            let max_offset = 0;
            Ok(proxy::PullMessagePlan { status, messages, next_offset, min_offset, max_offset })
        })
    }

    fn update_offset<'a>(
        &'a self,
        _: &'a ProxyContext,
        request: &'a proxy::UpdateOffsetRequest,
    ) -> ProxyServiceFuture<'a, proxy::UpdateOffsetPlan> {
        Box::pin(async {
            let subscription =
                self.broker.subscription(&request.group, &request.target.topic).await?;
            let offset = QueueOffset::new(request.offset.cast_unsigned());
            let queue = queue_of(&request.target);
            let reply = self.broker.set_group_offset(&subscription, queue, offset).await;
            Ok(proxy::UpdateOffsetPlan { status: status(&reply) })
        })
    }

    fn get_offset<'a>(
        &'a self,
        _: &'a ProxyContext,
        request: &'a proxy::GetOffsetRequest,
    ) -> ProxyServiceFuture<'a, proxy::GetOffsetPlan> {
        Box::pin(async {
            let subscription =
                self.broker.subscription(&request.group, &request.target.topic).await?;
            let reply = self.broker.group_offset(&subscription, queue_of(&request.target)).await;
            let offset = reply.as_ref().map_or(0, |offset| offset.get().cast_signed());
            Ok(proxy::GetOffsetPlan { status: status(&reply), offset })
        })
    }

    fn query_offset<'a>(
        &'a self,
        _: &'a ProxyContext,
        request: &'a proxy::QueryOffsetRequest,
    ) -> ProxyServiceFuture<'a, proxy::QueryOffsetPlan> {
        Box::pin(async {
            let reply = self.broker.query_offset(request).await;
            let offset = reply.as_ref().map_or(0, |offset| offset.get().cast_signed());
            Ok(proxy::QueryOffsetPlan { status: status(&reply), offset })
        })
    }

    fn sync_lite_subscription<'a>(
        &'a self,
        _: &'a ProxyContext,
        _: &'a str,
        _: &'a proxy::LiteSubscriptionSyncRequest,
    ) -> ProxyServiceFuture<'a, ()> {
        Box::pin(async { Err(ProxyError::not_implemented("lite topics")) })
    }
}
