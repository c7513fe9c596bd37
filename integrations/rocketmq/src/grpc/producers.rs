//! The connected producers, which can be asked about open transactions.

use std::collections::{HashMap, HashSet};

use parking_lot::Mutex;
use rocketmq_proxy::ResourceIdentity;
use spanlog::report::ParkedMessage;
use tokio::sync::mpsc;

/// Takes open transactions, each with the producer's name for its topic.
pub type Checks = mpsc::Sender<(ParkedMessage, ResourceIdentity)>;

/// The connected producers, by client id.
#[derive(Default)]
pub struct Producers(Mutex<HashMap<String, Producer>>);

struct Producer {
    /// The topics in its settings.
    topics: HashSet<ResourceIdentity>,
    /// The topics in which it has prepared messages.
    prepared: HashSet<ResourceIdentity>,
    checks: Checks,
}

impl Producers {
    /// Records that a producer may be asked about a topic, even if its settings do not list it.
    pub fn add_topic(&self, client: &str, topic: &ResourceIdentity) {
        if let Some(producer) = self.0.lock().get_mut(client) {
            producer.prepared.insert(topic.clone());
        }
    }

    /// Registers a producer, or replaces the topics in its settings.
    pub fn register(&self, client: &str, topics: HashSet<ResourceIdentity>, checks: Checks) {
        let mut producers = self.0.lock();
        let prepared = producers.remove(client).map(|old| old.prepared).unwrap_or_default();
        producers.insert(client.to_owned(), Producer { topics, prepared, checks });
    }

    /// Forgets the producers that have disconnected. Returns the others by topic, each with its own
    /// name for the topic.
    pub fn by_topic(&self) -> HashMap<String, Vec<(ResourceIdentity, Checks)>> {
        let mut by_topic = HashMap::<_, Vec<_>>::new();
        let mut producers = self.0.lock();
        producers.retain(|_, producer| !producer.checks.is_closed());
        for Producer { topics, prepared, checks } in producers.values() {
            for topic in topics.union(prepared) {
                by_topic
                    .entry(topic.to_string())
                    .or_default()
                    .push((topic.clone(), checks.clone()));
            }
        }
        by_topic
    }
}
