//! Deleted topics as entries of the journal. The engine's own list is derived from them.

use std::collections::BTreeMap;

use spanlog_engine::Engine;
use spanlog_engine::error::Result;
use spanlog_engine::record::check_topic;

use crate::journal::format::{Change, Values};

/// The prefix of the keys of deleted topics.
pub const DELETED: &str = "!";

/// Returns the change that deletes the messages of a queue before the offset `end`.
pub fn deletion(topic: &str, queue: u32, end: u64) -> Change {
    (format!("{DELETED}{topic}/{queue}"), Some(end.to_be_bytes().to_vec()))
}

/// Decodes an entry: the topic, the queue, and the first offset that is not deleted.
pub fn decode_deletion(key: &str, value: &[u8]) -> Option<((String, u32), u64)> {
    let (topic, queue) = key.strip_prefix(DELETED)?.split_once('/')?;
    check_topic(topic).ok()?;
    Some(((topic.to_owned(), queue.parse().ok()?), u64::from_be_bytes(value.try_into().ok()?)))
}

/// Makes the engine hide the deleted messages, durably. Returns the changes after which the values
/// agree with the engine, which limits deletions to the ends of their queues.
pub(super) fn hide_deleted(engine: &Engine, values: &Values) -> Result<Vec<Change>> {
    let entries = values.range(DELETED.to_owned()..);
    let entries = entries.take_while(|(key, _)| key.starts_with(DELETED));
    let ends: BTreeMap<_, _> = entries.filter_map(|(key, end)| decode_deletion(key, end)).collect();
    if ends != engine.queues.deletions() {
        // Otherwise a power failure could assign the deleted offsets again.
        engine.flush_and_index_to(engine.log.appended())?;
        engine.log.flush_to(engine.log.appended())?;
        engine.directories.write_with_reserve(|| engine.add_deletions(ends.clone()))?;
    }
    let hidden = engine.queues.deletions();
    let mut changes = BTreeMap::new();
    changes.extend(ends.keys().map(|(topic, queue)| deletion(topic, *queue, 0)));
    changes.extend(hidden.iter().map(|((topic, queue), end)| deletion(topic, *queue, *end)));
    changes.retain(|key, value| values.get(key) != value.as_ref());
    Ok(changes.into_iter().collect())
}
