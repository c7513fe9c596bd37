//! Topics and consumer groups. Their settings are JSON values in the state of the store, which
//! retention never deletes.

use std::fmt::Debug;
use std::time::Duration;

use rocketmq_proxy::v2::Code;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use spanlog::record::{check_topic, is_system_topic};
use spanlog::{Error, ErrorKind, Result, StateUpdate, Store};

use crate::status::{Refusal, Reply};

/// Maximum number of queues to which producers of a topic write.
pub const MAX_QUEUES: u32 = 1024;

/// Clients cannot create more topics than this, or more groups.
const MAX_NAMES: usize = 10_000;

/// Prefix of dead-letter topics.
pub const DEAD_LETTER_PREFIX: &str = "%DLQ%";

/// Prefix of the retry topics of a RocketMQ broker.
pub const RETRY_PREFIX: &str = "%RETRY%";

/// The settings of a topic or a group.
pub trait Settings:
    Debug + Default + PartialEq + Serialize + DeserializeOwned + Send + 'static
{
    /// "topic" or "group".
    const KIND: &str;
    /// The status for an unknown name.
    const NOT_FOUND: Code;

    /// Checks that clients may use the name.
    fn check_name(name: &str) -> Reply<()>;
}

/// The settings of a topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Topic {
    /// Number of queues to which producers write. Consumers read all queues that exist.
    pub queues: u32,
}

impl Default for Topic {
    fn default() -> Self {
        Self { queues: 8 }
    }
}

impl Settings for Topic {
    const KIND: &str = "topic";
    const NOT_FOUND: Code = Code::TopicNotFound;

    fn check_name(name: &str) -> Reply<()> {
        check_topic(name).map_err(Refusal::invalid_as(Code::IllegalTopic))?;
        if is_system_topic(name) || name.starts_with(RETRY_PREFIX) {
            return Err(Refusal::new(Code::IllegalTopic, format!("{name} is a system topic")));
        }
        Ok(())
    }
}

/// The settings of a consumer group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Group {
    /// Whether each queue is consumed in order.
    pub fifo: bool,
    /// Whether the group skips the messages that a topic has when the group first consumes it.
    pub from_end: bool,
    /// Number of deliveries after which a message becomes a dead letter.
    pub max_attempts: u32,
    /// Time until a push consumer retries. `None` stands for RocketMQ's series from 1 s to 2 h.
    pub retry_delay: Option<Duration>,
}

impl Default for Group {
    fn default() -> Self {
        Self { fifo: false, from_end: false, max_attempts: 17, retry_delay: None }
    }
}

impl Settings for Group {
    const KIND: &str = "group";
    const NOT_FOUND: Code = Code::ConsumerGroupNotFound;

    fn check_name(name: &str) -> Reply<()> {
        let text = "a group name must have 1 to 250 letters, digits, %, |, _ and -";
        check_topic(name)
            .and_then(|()| check_topic(&format!("{DEAD_LETTER_PREFIX}{name}")))
            .map_err(|_| Refusal::new(Code::IllegalConsumerGroup, text))
    }
}

fn key<T: Settings>(name: &str) -> String {
    format!("rocketmq/{}/{name}", T::KIND)
}

/// Returns the settings of `name`, if it exists.
pub fn find<T: Settings>(store: &Store, name: &str) -> Result<Option<T>> {
    let value = store.state(&key::<T>(name))?;
    value.map(|value| serde_json::from_slice(&value)).transpose().map_err(|error| {
        let text = format!("invalid settings of {} {name}: {error}", T::KIND);
        Error::new(ErrorKind::Corrupt, text).at(store.root())
    })
}

/// Creates `name` or replaces its settings, durably.
pub fn save<T: Settings>(store: &Store, name: &str, settings: &T) -> Result<()> {
    match find::<T>(store, name) {
        // A restart with the same options must not need disk space.
        Ok(Some(old)) if old == *settings => return Ok(()),
        Ok(Some(old)) => log::warn!("changing {name} from {old:?} to {settings:?}"),
        _ => {}
    }
    let value = serde_json::to_vec(settings).expect("settings contain no maps");
    store
        .update_state(&StateUpdate::new().set(&key::<T>(name), Some(&value)).durable(true))
        .map(drop)
}

/// Creates `name` with the default settings, on behalf of a client.
pub fn create<T: Settings>(store: &Store, name: &str) -> Reply<T> {
    if store.scan_state(&key::<T>(""), None, MAX_NAMES)?.len() >= MAX_NAMES {
        let text = format!("cannot create {} {name}: the limit is {MAX_NAMES}", T::KIND);
        return Err(Refusal::new(T::NOT_FOUND, text));
    }
    let settings = T::default();
    save(store, name, &settings)?;
    log::info!("created {} {name}", T::KIND);
    Ok(settings)
}
