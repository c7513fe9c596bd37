//! Decides transactions, and finds those that their producers have to be asked about.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::Ordering::Acquire;

use rocketmq_proxy::v2::Code;
use spanlog::ErrorKind;
use spanlog::read::{KeyKind, KeyQuery};
use spanlog::record::MessageView;
use spanlog::report::ParkedMessage;

use crate::acl::{PUB, authorize_topic};
use crate::broker::Broker;
use crate::produce::REAL_TOPIC;
use crate::statistics::now_ms;
use crate::status::{Refusal, Reply};

/// The topic in which prepared messages wait.
const HALF_TOPIC: &str = "RMQ_SYS_TRANS_HALF_TOPIC";

/// The property with the group of the producers that know the outcome of a transaction.
pub const PRODUCER_GROUP: &str = "PGROUP";

/// The group that the store gives to a message without one.
const NO_GROUP: &str = "spanlog";

/// The property with the age in seconds before which a transaction is not checked.
const IMMUNITY: &str = "CHECK_IMMUNITY_TIME_IN_SECONDS";

/// A transaction that has been open for too long.
pub struct Overdue {
    pub message: ParkedMessage,
    /// The producers to ask. As in RocketMQ, those of gRPC form a group with the topic's name.
    pub group: String,
}

impl Broker {
    /// Commits or rolls back a transaction. With its topic, repeating a decision succeeds.
    pub async fn decide(
        self: &Arc<Self>,
        id: String,
        topic: Option<String>,
        is_commit: bool,
    ) -> Reply<()> {
        self.check_leading().await?;
        if self.acl.is_some() {
            let id = id.clone();
            let prepared = self.blocking(move |broker| broker.topics_of(&id)).await?;
            prepared.iter().chain(&topic).try_for_each(|topic| authorize_topic(topic, PUB))?;
        }
        self.blocking(move |Self { store, .. }| {
            let outcome = if is_commit { store.commit(&id) } else { store.rollback(&id) };
            if let Some(topic) = topic
                && outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::Invalid)
                && store.query(&topic, &id, &by_id())?.is_empty() != is_commit
            {
                return Ok(());
            }
            outcome.map_err(Refusal::invalid_as(Code::InvalidTransactionId))
        })
        .await
    }

    /// Returns the topics in which messages were prepared with this id.
    pub fn topics_of(&self, id: &str) -> Reply<Vec<String>> {
        let query = by_id().max_messages(usize::MAX);
        let mut topics = Vec::new();
        for stored in self.store.query(HALF_TOPIC, id, &query)?.iter() {
            topics.extend(stored.decode()?.property(REAL_TOPIC).map(str::to_owned));
        }
        Ok(topics)
    }

    /// Returns the transactions to ask about. Their order is random, so that those that are never
    /// decided do not fill the producers' queues in every round.
    pub fn overdue_transactions(&self) -> Reply<Vec<Overdue>> {
        if !self.is_leading.load(Acquire) {
            return Ok(Vec::new());
        }
        let mut open = self.store.transactions(self.transaction_check, usize::MAX)?;
        let random = RandomState::new();
        open.sort_by_cached_key(|message| random.hash_one(message.position));
        Ok(open.into_iter().filter_map(|message| self.overdue(message)).collect())
    }

    fn overdue(&self, message: ParkedMessage) -> Option<Overdue> {
        // If retention has just moved the message, it is checked in the next round.
        let record = self.store.get(message.position).ok()?;
        let view = MessageView::parse(&record).ok()?;
        let immunity = view.property(IMMUNITY).and_then(|seconds| seconds.parse::<i64>().ok());
        if immunity > Some((now_ms() - message.time_ms) / 1000) {
            return None;
        }
        let group = view.property(PRODUCER_GROUP).filter(|group| *group != NO_GROUP);
        Some(Overdue { group: group.unwrap_or(&message.topic).to_owned(), message })
    }
}

/// Returns one of the producers that can be asked, at random.
pub fn choose<T>(producers: &[T]) -> Option<&T> {
    let random = RandomState::new().hash_one(()) as usize;
    producers.get(random.checked_rem(producers.len())?)
}

/// Returns a query for messages by their id.
pub fn by_id() -> KeyQuery {
    KeyQuery::new().kind(KeyKind::UniqueId)
}
