//! The limits of topics, and how far their queues have expired, as entries of the journal
//! (`docs/design/retention.md`).

use std::ops::Bound::Included;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{NextOffsets, QueueOffset};
use spanlog_engine::index::consume_queue::{ConsumeQueue, first_undeleted};
use spanlog_engine::record::check_topic;

use crate::journal::format::Change;
use crate::journal::values::Values;

/// The prefix of the keys of limits.
pub const LIMITS: &str = "$limits/";

/// The prefix of the keys of queues with expired messages.
pub const EXPIRED: &str = "$expired/";

/// Stands for a topic without a retention of its own.
const NO_RETENTION: u64 = u64::MAX;

/// What has yet to learn from the map which messages have expired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unpublished {
    #[default]
    Nothing,
    /// The file for read-only stores.
    File,
    QueuesAndFile,
}

/// The limits of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    pub retention_ms: Option<u64>,
    pub quota_bytes: Option<u64>,
}

impl Limits {
    /// Returns the limits of a topic among the values of the journal.
    pub fn of(values: &Values, topic: &str) -> Self {
        values.get(&format!("{LIMITS}{topic}")).and_then(Self::decode).unwrap_or_default()
    }

    /// Returns all topics that have limits, in order.
    pub fn all(values: &Values) -> impl Iterator<Item = (&str, Self)> {
        with_prefix(values, LIMITS)
            .filter_map(|(key, value)| Some((&key[LIMITS.len()..], Self::decode(value)?)))
    }

    /// Decodes the value of an entry. Ignores the fields of a later release.
    pub fn decode(value: &[u8]) -> Option<Self> {
        let (retention, rest) = value.split_first_chunk()?;
        let retention_ms = u64::from_be_bytes(*retention);
        let quota_bytes = u64::from_be_bytes(*rest.first_chunk()?);
        Some(Self {
            retention_ms: (retention_ms != NO_RETENTION).then_some(retention_ms),
            quota_bytes: (quota_bytes != 0).then_some(quota_bytes),
        })
    }

    /// Returns the change that gives a topic these limits.
    pub fn change(self, topic: &str) -> Change {
        let fields = [self.retention_ms.unwrap_or(NO_RETENTION), self.quota_bytes.unwrap_or(0)];
        let value = (self != Self::default()).then(|| fields.map(u64::to_be_bytes).concat());
        (format!("{LIMITS}{topic}"), value)
    }
}

/// Decodes an entry: the topic, the queue, and the first offset that has not expired.
pub fn decode_expiration(key: &str, value: &[u8]) -> Option<((String, u32), QueueOffset)> {
    let (topic, queue) = key.strip_prefix(EXPIRED)?.split_once('/')?;
    check_topic(topic).ok()?;
    let end = QueueOffset::new(u64::from_be_bytes(value.try_into().ok()?));
    let queue = u32::try_from(queue.parse::<i32>().ok()?).ok()?;
    Some(((topic.to_owned(), queue), end))
}

/// Returns the first offset that has not expired, by topic and queue.
pub(super) fn decode_expirations(values: &Values) -> NextOffsets {
    with_prefix(values, EXPIRED).filter_map(|(key, value)| decode_expiration(key, value)).collect()
}

/// Returns true if a queue has an entry, and all messages that it hides were deleted.
pub(super) fn has_outdated_expiration(values: &Values, queue: &ConsumeQueue) -> bool {
    let (key, _) = expiration(queue.topic(), queue.id(), 0);
    let saved = values.get(&key).and_then(|value| decode_expiration(&key, value));
    saved.is_some_and(|(_, end)| end.get() <= first_undeleted(queue))
}

/// Returns the change after which the messages of a queue below `end` have expired.
pub(super) fn expiration(topic: &str, queue: u32, end: u64) -> Change {
    (format!("{EXPIRED}{topic}/{queue}"), (end > 0).then(|| end.to_be_bytes().to_vec()))
}

/// Returns the changes that limit the entries to the ends of their queues, which a truncation may
/// have lowered, and that remove those of deleted messages.
pub(super) fn fit_expirations(engine: &Engine, values: &Values) -> Vec<Change> {
    let mut changes = Vec::new();
    for ((topic, id), saved) in decode_expirations(values) {
        let end = match engine.queues().find(&topic, id) {
            Some(queue) if queue.deleted_below() < saved.get() => queue.next().min(saved.get()),
            _ => 0,
        };
        if end != saved.get() {
            changes.push(expiration(&topic, id, end));
        }
    }
    changes
}

fn with_prefix<'a>(
    values: &'a Values,
    prefix: &'static str,
) -> impl Iterator<Item = (&'a str, &'a [u8])> {
    values.entries_from(Included(prefix)).take_while(move |(key, _)| key.starts_with(prefix))
}
