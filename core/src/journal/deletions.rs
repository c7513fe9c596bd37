//! Deleted topics as entries of the journal. The engine saves a list of its own, which it
//! needs without the journal.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::Included;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::engine::deletions::records_end_below;
use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::ConsumeQueue;
use spanlog_engine::record::check_topic;

use crate::journal::format::Change;
use crate::journal::values::{Values, number_at};

/// The prefix of the keys of deleted topics.
pub const DELETED: &str = "!";

/// The prefix of the topics of dead letters, which cursors of other topics refer to.
pub const DEAD_LETTERS: &str = "%DLQ%";

/// The key of the time at which deleted topics were last forgotten.
pub(super) const FORGOTTEN: &str = "$forgotten";

/// Returns that time in milliseconds since 1970, if any topic was ever forgotten.
pub fn forgotten_ms(values: &Values) -> Option<i64> {
    Some(i64::from_be_bytes(values.get(FORGOTTEN)?.try_into().ok()?))
}

/// Returns the change that sets that time.
pub(super) fn forgetting_time(engine: &Engine) -> Change {
    (FORGOTTEN.to_owned(), Some(engine.clock().now_ms().to_be_bytes().to_vec()))
}

/// The key of [`forgotten_before`].
pub(super) const FORGOTTEN_BEFORE: &str = "$forgotten-before";

/// The key of [`slave_end`].
pub(super) const SLAVE_END: &str = "$slave-end";

/// Returns a position before which all records of forgotten topics are.
pub(super) fn forgotten_before(values: &Values) -> Position {
    Position::new(number_at(values, FORGOTTEN_BEFORE).unwrap_or(0))
}

/// Returns a position before which the logs of all RocketMQ slaves end, or 0 if there was none.
pub fn slave_end(values: &Values) -> Position {
    Position::new(number_at(values, SLAVE_END).unwrap_or(0))
}

/// The first offset that is not deleted, by topic and queue.
pub type Deletions = BTreeMap<(String, u32), u64>;

/// Decodes an entry: the topic, the queue, and the first offset that is not deleted.
pub fn decode_deletion(key: &str, value: &[u8]) -> Option<((String, u32), u64)> {
    let (topic, queue) = key.strip_prefix(DELETED)?.split_once('/')?;
    check_topic(topic).ok()?;
    Some(((topic.to_owned(), queue.parse().ok()?), u64::from_be_bytes(value.try_into().ok()?)))
}

/// Returns the deletions among the values of the journal.
pub(super) fn decode_deletions(values: &Values) -> Deletions {
    let entries = values.entries_from(Included(DELETED));
    let entries = entries.take_while(|(key, _)| key.starts_with(DELETED));
    entries.filter_map(|(key, value)| decode_deletion(key, value)).collect()
}

/// Returns the changes that turn the entries for `old` into those for `new`.
pub(super) fn changes_between(old: &Deletions, new: &Deletions) -> Vec<Change> {
    let queues: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let mut changes = Vec::new();
    for queue @ (topic, id) in queues {
        let end = new.get(queue);
        if old.get(queue) != end {
            let value = end.map(|end| end.to_be_bytes().to_vec());
            changes.push((format!("{DELETED}{topic}/{id}"), value));
        }
    }
    changes
}

/// Returns the deletions of a store that has copied these values with the log of another one.
pub(super) fn copied_deletions(engine: &Engine, values: &Values) -> Result<Deletions> {
    let queues = engine.queues();
    let mut ends = decode_deletions(values);
    ends.retain(|_, end| *end > 0);
    // This store has forgotten the others, so they would hide the next messages of those names.
    ends.retain(|(topic, id), _| queues.find(topic, *id).is_some_and(|one| one.had_messages()));
    // The values lack a deletion if its topic was forgotten, or if a failover has undone it.
    for (name, end) in queues.deletions() {
        if !ends.contains_key(&name)
            && let Some(queue) = queues.find(&name.0, name.1)
            && seems_forgotten(engine, values, &queue)?
        {
            ends.insert(name, end);
        }
    }
    Ok(ends)
}

/// Returns true if a leader may have forgotten the queue, and its deletion can hide nothing that
/// the group needs. Jobs and dead letters may have moved to later records.
fn seems_forgotten(engine: &Engine, values: &Values, queue: &ConsumeQueue) -> Result<bool> {
    let before = forgotten_before(values);
    let prefix = format!("{}/", queue.topic());
    let next_entry = values.entries_from(Included(&prefix)).next();
    let has_cursor = next_entry.is_some_and(|(key, _)| key.starts_with(&prefix));
    if before == Position::ZERO || has_cursor || queue.topic().starts_with(DEAD_LETTERS) {
        return Ok(false);
    }
    Ok(records_end_below(engine, queue, queue.deleted_below())? <= before)
}

/// Makes the engine hide exactly these messages, durably, as far as their queues reach.
pub(super) fn save_deletions(engine: &Engine, ends: Deletions) -> Result<()> {
    if ends == engine.queues().deletions() {
        return Ok(());
    }
    // Otherwise a power failure could assign the deleted offsets again.
    let log = engine.log();
    engine.flush_and_index_to(log.acknowledged_end())?;
    log.flush_to(log.appended())?;
    engine.directories().write_with_reserve(|| engine.set_deletions(ends.clone()))
}
