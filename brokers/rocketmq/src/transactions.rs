//! Decides transactions, and asks producers about those that stay open.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::Ordering::Acquire;

use futures::{Stream, StreamExt, stream};
use rocketmq_proxy::ingress::grpc::adapter::pull_message_response_iter;
use rocketmq_proxy::v2::pull_message_response::Content;
use rocketmq_proxy::v2::settings::PubSub;
use rocketmq_proxy::v2::telemetry_command::Command;
use rocketmq_proxy::v2::{self, Code, TelemetryCommand};
use rocketmq_proxy::{
    EndTransactionRequest, PullMessagePlan, ResourceIdentity, TransactionResolution,
};
use spanlog::{ErrorKind, KeyKind, KeyQuery, MessageView, ParkedMessage};
use tokio::sync::mpsc;

use crate::acl::{ACCOUNT, PUB};
use crate::broker::Broker;
use crate::message::{complete, convert};
use crate::status::{Refusal, Reply, status};

/// Maximum number of checks that wait for one producer. Others are made in a later round.
const MAX_QUEUED_CHECKS: usize = 1024;

/// The topic in which prepared messages wait.
const HALF_TOPIC: &str = "RMQ_SYS_TRANS_HALF_TOPIC";

impl Broker {
    /// Commits or rolls back a transaction. Repeating a decision succeeds.
    pub fn decide(&self, request: &EndTransactionRequest) -> Reply<()> {
        let topic = request.topic.to_string();
        let id = &request.transaction_id;
        let is_commit = request.resolution == TransactionResolution::Commit;
        if self.acl.is_some() {
            self.check_topic_of(id, &topic)?;
        }
        let is_committed = || Ok::<_, Refusal>(!self.store.query(&topic, id, &by_id())?.is_empty());
        match if is_commit { self.store.commit(id) } else { self.store.rollback(id) } {
            Err(error) if error.kind() == ErrorKind::Invalid && is_committed()? == is_commit => {
                Ok(())
            }
            outcome => outcome.map_err(Refusal::invalid_as(Code::InvalidTransactionId)),
        }
    }

    /// Checks that a transaction is in the topic for which the client was authorized.
    fn check_topic_of(&self, id: &str, topic: &str) -> Reply<()> {
        let query = KeyQuery { max_messages: usize::MAX, ..by_id() };
        for stored in self.store.query(HALF_TOPIC, id, &query)?.iter() {
            if stored.decode()?.property("REAL_TOPIC") != Some(topic) {
                return Err(Refusal::new(Code::Forbidden, "the transaction is in another topic"));
            }
        }
        Ok(())
    }

    /// Asks a random producer of its topic about each transaction that has been open for too long.
    pub fn check_transactions(&self) -> Reply<()> {
        let by_topic = self.producers.by_topic();
        if !self.is_leading.load(Acquire) {
            return Ok(());
        }
        let random = RandomState::new();
        let mut open = self.store.transactions(self.transaction_check, usize::MAX)?;
        // Transactions that are never decided must not fill the producers' queues in every round.
        open.sort_by_cached_key(|transaction| random.hash_one(transaction.position));
        for transaction in open {
            let Some(candidates) = by_topic.get(&transaction.topic) else { continue };
            let at = random.hash_one(&transaction.id) as usize % candidates.len();
            let (topic, checks) = &candidates[at];
            let _ = checks.try_send((transaction, topic.clone()));
        }
        Ok(())
    }

    /// Returns a function that must see the proxy's replies on the telemetry stream of a client,
    /// and the checks to send on it.
    pub fn transaction_checks(
        self: &Arc<Self>,
        client: String,
    ) -> (impl Fn(&TelemetryCommand) + use<>, impl Stream<Item = TelemetryCommand> + use<>) {
        let (sender, mut receiver) = mpsc::channel(MAX_QUEUED_CHECKS);
        let broker = Arc::clone(self);
        let account = ACCOUNT.get();
        let observe = move |reply: &TelemetryCommand| {
            let Some(mut topics) = published_topics(reply) else { return };
            if let Some(account) = &account {
                topics.retain(|topic| account.may_use_topic(&topic.to_string(), PUB));
            }
            broker.producers.register(&client, topics, sender.clone());
        };
        let broker = Arc::clone(self);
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

    /// Returns the command that asks a producer about a transaction.
    fn check(&self, open: ParkedMessage, topic: &ResourceIdentity) -> Reply<TelemetryCommand> {
        let record = self.store.get(open.position)?;
        let view = MessageView::parse(&record)
            .map_err(|damage| Refusal::new(Code::MessageCorrupted, damage.to_string()))?;
        let mut message = to_protocol(&view)?;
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

/// Returns a query for messages by their id.
pub fn by_id() -> KeyQuery {
    KeyQuery { kind: KeyKind::UniqueId, ..KeyQuery::default() }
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
