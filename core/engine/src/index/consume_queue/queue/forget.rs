//! Removes deleted topics of which only the offsets are left. Their names then begin at offset 0,
//! like new ones (docs/design/decisions/102-short-lived-topics.md).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use super::is_forgotten;
use super::release::{end_if_empty, is_released};
use crate::error::Result;
use crate::index::consume_queue::{ConsumeQueue, Queues};
use crate::record::is_system_topic;

/// Returns true if the queue was deleted, and has neither records nor a directory.
fn is_only_a_name(queue: &ConsumeQueue) -> bool {
    let Some(end) = end_if_empty(queue) else { return !queue.had_messages() };
    queue.next() == queue.deleted_below() && is_released(queue, end)
}

fn may_be_removed(queue: &ConsumeQueue) -> bool {
    is_forgotten(queue) && queue.deleted_below() == 0
}

/// Returns the deleted topics of which only the offsets are left, unless they have at most
/// `kept` queues.
pub(crate) fn forgettable(queues: &Queues, kept: usize) -> BTreeSet<String> {
    let mut topics = BTreeSet::new();
    let mut count = 0;
    for topic in queues.all().chunk_by(|one, next| one.topic() == next.topic()) {
        // A copy deletes parked messages, but its own backups and followers rely on their offsets.
        if !is_system_topic(topic[0].topic()) && topic.iter().all(|queue| is_only_a_name(queue)) {
            topics.insert(topic[0].topic().to_owned());
            count += topic.len();
        }
    }
    if count > kept { topics } else { BTreeSet::new() }
}

/// Returns true if a batch, a cursor or another thread has a queue of the topic.
pub(crate) fn is_referenced(queues: &Queues, topic: &str) -> bool {
    !queues.table.is_unreferenced(&queues.table.lock(), topic)
}

/// Has later checkpoints omit these topics, unless they get messages. Makes the removal of
/// their directories durable.
pub(crate) fn begin_forgetting(queues: &Queues, topics: &BTreeSet<String>) -> Result<()> {
    if queues.storage.disk.stat(&queues.dir)?.is_some() {
        queues.storage.disk.sync_dir(&queues.dir)?;
    }
    for queue in topics.iter().flat_map(|topic| queues.of_topic(topic)) {
        let end = queue.deleted_below();
        if is_only_a_name(&queue) {
            queue.forgotten_end.store(end, Ordering::Release);
        }
    }
    Ok(())
}

/// Removes a topic that no file lists any more, unless it is in use again. Requires: the index
/// lock and the append lock are held.
pub(crate) fn remove_forgotten(queues: &Queues, topic: &str) {
    queues.table.remove_topic(topic, may_be_removed);
}

/// Has later checkpoints list the queues of these topics that were not removed. Returns the offsets
/// at which they were to be forgotten.
pub(crate) fn cancel_forgetting(
    queues: &Queues,
    topics: &BTreeSet<String>,
) -> BTreeMap<(String, u32), u64> {
    let mut ends = BTreeMap::new();
    for queue in topics.iter().flat_map(|topic| queues.of_topic(topic)) {
        let end = queue.forgotten_end.swap(u64::MAX, Ordering::AcqRel);
        if end != u64::MAX {
            ends.insert((queue.topic().to_owned(), queue.id()), end);
        }
    }
    ends
}

/// Returns true if a queue of a read-only store has begun again since the last call.
pub(crate) fn take_begun_again(queues: &Queues) -> bool {
    queues.storage.has_begun_again.swap(false, Ordering::AcqRel)
}

/// Removes the topics that the writing process has forgotten. Used by read-only stores.
pub(crate) fn follow_forgotten(queues: &Queues) {
    let mut topics = BTreeSet::new();
    for queue in queues.all() {
        if is_forgotten(&queue) && end_if_empty(&queue).is_some() {
            topics.insert(queue.topic().to_owned());
        }
    }
    for topic in topics {
        remove_forgotten(queues, &topic);
    }
}
