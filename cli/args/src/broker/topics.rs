//! `config/topics.json`: a broker serves only the topics and queues that this file lists.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use serde_json::{Value, json};
use spanlog::record::is_system_topic;
use spanlog::state::StateEntry;
use spanlog::{Error, ErrorKind, Result, Store};

use crate::broker::{self, Object, member};

/// Name of the file.
pub const FILE: &str = "topics.json";

/// The member with the settings of each topic.
pub const TABLE: &str = "topicConfigTable";

/// Prefix of the state in which `spanlog-rocketmq` keeps the settings of a topic.
const CATALOG: &str = "rocketmq/topic/";

/// The permissions to read and to write.
const READ_WRITE: u32 = 6;

/// The content of `topics.json` with all topics of a store.
#[derive(Debug)]
pub struct Topics {
    /// The whole file. A broker sends the same object when it registers with a name server.
    pub content: Object,
    /// Number of topics that were added or got more queues.
    pub changed: usize,
}

impl Topics {
    /// Reads the store's file, if it exists, and adds the missing topics and queues. Keeps all
    /// other settings, and writes nothing.
    pub fn of(store: &Store) -> Result<Self> {
        let mut content = broker::read_live(store, FILE, parse)?.unwrap_or_default();
        let table = member(&mut content, TABLE);
        let mut changed = 0;
        for (topic, queues) in queue_counts(store)? {
            changed += usize::from(add(table, &topic, queues));
        }
        if changed > 0 {
            // Slaves and name servers ignore a table whose version they already have.
            let version = member(&mut content, "dataVersion");
            let counter = version.get("counter").and_then(Value::as_u64).unwrap_or(0);
            let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
            version.insert("counter".into(), counter.saturating_add(1).into());
            version.insert("timestamp".into(), now_ms.into());
        }
        Ok(Self { content, changed })
    }
}

fn parse(bytes: &[u8]) -> Result<Object> {
    let invalid = |error| Error::new(ErrorKind::Invalid, format!("cannot parse {FILE}: {error}"));
    serde_json::from_slice(bytes).map_err(invalid)
}

/// Returns the number of queues of each topic. A broker creates the system topics itself.
pub fn queue_counts(store: &Store) -> Result<BTreeMap<String, u64>> {
    let mut counts = BTreeMap::new();
    for StateEntry { key, value, .. } in store.scan_state(CATALOG, None, usize::MAX)? {
        let settings = parse(&value).ok();
        let queues = settings.and_then(|settings| settings.get("queues")?.as_u64());
        counts.extend(queues.map(|queues| (key[CATALOG.len()..].to_owned(), queues)));
    }
    for queue in store.queues()?.into_iter().filter(|queue| !is_system_topic(&queue.topic)) {
        let count = counts.entry(queue.topic).or_default();
        *count = (*count).max(u64::from(queue.queue) + 1);
    }
    Ok(counts)
}

/// Makes `queues` queues of a topic readable. Returns true if this changed the table.
fn add(table: &mut Object, topic: &str, queues: u64) -> bool {
    match table.get_mut(topic).filter(|known| known.is_object()) {
        Some(known) if known["readQueueNums"].as_u64() >= Some(queues) => return false,
        // More queues for producers would change the queue of each ordering key.
        Some(known) => known["readQueueNums"] = queues.into(),
        None => {
            let settings = json!({
                "topicName": topic,
                "readQueueNums": queues,
                "writeQueueNums": queues,
                "perm": READ_WRITE,
                // The gRPC proxy of RocketMQ 5 refuses messages for a topic without a type.
                "attributes": {"message.type": "MIXED"},
            });
            table.insert(topic.to_owned(), settings);
        }
    }
    true
}
