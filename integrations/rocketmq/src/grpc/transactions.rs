//! Asks producers about the transactions that stay open.

use std::collections::HashSet;
use std::sync::Arc;

use futures::{Stream, StreamExt, stream};
use rocketmq_proxy::ingress::grpc::adapter::pull_message_response_iter;
use rocketmq_proxy::v2::pull_message_response::Content;
use rocketmq_proxy::v2::settings::PubSub;
use rocketmq_proxy::v2::telemetry_command::Command;
use rocketmq_proxy::v2::{self, TelemetryCommand};
use rocketmq_proxy::{PullMessagePlan, ResourceIdentity};
use spanlog::record::MessageView;
use spanlog::report::ParkedMessage;
use tokio::sync::mpsc;

use crate::acl::{ACCOUNT, PUB};
use crate::broker::Broker;
use crate::grpc::calls::Grpc;
use crate::grpc::message::{complete, convert};
use crate::status::{Reply, parse_record, status};
use crate::transactions::{Overdue, choose};

/// Maximum number of checks that wait for one producer. Others are made in a later round.
const MAX_QUEUED_CHECKS: usize = 1024;

impl Grpc {
    /// Asks a producer of its topic about each transaction that has been open for too long.
    pub fn check_transactions(&self, overdue: Vec<Overdue>) {
        let by_topic = self.producers.by_topic();
        for Overdue { message, group } in overdue {
            let producers = by_topic.get(&group).filter(|_| group == message.topic);
            if let Some((topic, checks)) = producers.and_then(|producers| choose(producers)) {
                let _ = checks.try_send((message, topic.clone()));
            }
        }
    }

    /// Returns a function that must see the proxy's replies on the telemetry stream of a client,
    /// and the checks to send on it.
    pub fn transaction_checks(
        &self,
        client: String,
    ) -> (impl Fn(&TelemetryCommand) + use<>, impl Stream<Item = TelemetryCommand> + use<>) {
        let (sender, mut receiver) = mpsc::channel(MAX_QUEUED_CHECKS);
        let producers = Arc::clone(&self.producers);
        let account = ACCOUNT.get();
        let observe = move |reply: &TelemetryCommand| {
            let Some(mut topics) = published_topics(reply) else { return };
            if let Some(account) = &account {
                topics.retain(|topic| account.may_use_topic(&topic.to_string(), PUB));
            }
            producers.register(&client, topics, sender.clone());
        };
        let broker = Arc::clone(&self.broker);
        let checks = stream::poll_fn(move |context| receiver.poll_recv(context));
        let checks =
            checks.filter_map(move |(transaction, topic)| {
                let broker = Arc::clone(&broker);
                // If retention has just moved the message, it is checked in the next round.
                async move {
                    broker.blocking(move |broker| broker.check(transaction, &topic)).await.ok()
                }
            });
        (observe, checks)
    }
}

impl Broker {
    /// Returns the command that asks a producer about a transaction.
    fn check(&self, open: ParkedMessage, topic: &ResourceIdentity) -> Reply<TelemetryCommand> {
        let record = self.store.get(open.position)?;
        let mut message = to_protocol(&parse_record(&record)?)?;
        let resource_namespace = topic.namespace().into();
        let name = topic.name().into();
        complete(&mut message, Some(v2::Resource { resource_namespace, name }));
        let message = Some(message);
        let transaction_id = open.id;
        let check = v2::RecoverOrphanedTransactionCommand { message, transaction_id };
        Ok(TelemetryCommand {
            status: Some(status(&Ok(())).into()),
            command: Some(Command::RecoverOrphanedTransactionCommand(check)),
        })
    }
}

fn published_topics(reply: &TelemetryCommand) -> Option<HashSet<ResourceIdentity>> {
    let Some(Command::Settings(settings)) = &reply.command else { return None };
    let Some(PubSub::Publishing(publishing)) = &settings.pub_sub else { return None };
    let topics = publishing.topics.iter();
    Some(
        topics.map(|topic| ResourceIdentity::new(&topic.resource_namespace, &topic.name)).collect(),
    )
}

/// The proxy exports this conversion only as a part of a response.
fn to_protocol(view: &MessageView<'_>) -> Reply<v2::Message> {
    let status = status(&Ok(()));
    let messages = vec![convert(view)?];
    let plan = PullMessagePlan { status, messages, next_offset: 0, min_offset: 0, max_offset: 0 };
    match pull_message_response_iter(plan).next().and_then(|item| item.content) {
        Some(Content::Message(message)) => Ok(message),
        _ => unreachable!("a response starts with its messages"),
    }
}
