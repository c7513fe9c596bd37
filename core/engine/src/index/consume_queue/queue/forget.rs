//! Removes deleted topics of which only the offsets are left. Their names then begin at offset 0,
//! like new ones (`docs/design/retention.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use super::release::{delete_files, end_if_empty, is_released, sync_deletions};
use super::{begin_again, clear_offsets, is_forgotten};
use crate::base::offsets::{NextOffsets, QueueOffset};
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

/// Deletes the files of queues without records durably, and has them continue at these offsets.
/// Fails if a file stays, because an opening would take the offsets of the queue from it.
/// Requires: the same as [`delete_files`], and no thread appends.
pub(crate) fn reset(queues: &Queues, offsets: &NextOffsets) -> Result<()> {
    let mut unused = Vec::new();
    for (topic, id) in offsets.keys() {
        let queue = queues.find_or_create(topic, *id).into_owned();
        discard_entries(queues, &queue)?;
        unused.push((queue, 0));
    }
    delete_files(queues, &unused)?;
    sync_deletions(queues)?;
    for ((queue, _), &offset) in unused.iter().zip(offsets.values()) {
        clear(queue);
        queue.reserve_below(offset);
    }
    Ok(())
}

/// Deletes all entries, even if they cannot be read or were never written.
fn discard_entries(queues: &Queues, queue: &ConsumeQueue) -> Result<()> {
    let mut state = queue.state.0.lock();
    // If files stay and the queue continues, its next write has to delete them first.
    state.rebuilt_end = Some(0);
    queue.files.discard()?;
    queues.failures.fetch_sub(usize::from(state.failure.is_some()), Ordering::AcqRel);
    clear_offsets(queue, &mut state);
    Ok(())
}

/// Makes a queue like a new one, which may be removed until it gets an offset.
fn clear(queue: &ConsumeQueue) {
    clear_offsets(queue, &mut queue.state.0.lock());
    queue.forgotten_end.store(0, Ordering::Release);
}

/// Removes a topic that no file lists any more, unless it is in use again. Requires: the index
/// lock is held and no thread appends, or the store is read-only.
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

/// Returns true if only the offset of the queue is left.
fn has_no_records(queue: &ConsumeQueue) -> bool {
    let bounds = queue.entry_bounds();
    bounds.min == bounds.max && queue.lost_from.load(Ordering::Acquire) == u64::MAX
}

/// Returns the queues of a read-only store that the writing process may have forgotten, ordered by
/// name: those that have no records, and are not listed as deleted.
pub(crate) fn possibly_forgotten(queues: &Queues) -> Vec<(String, u32)> {
    let mut names = Vec::new();
    for queue in queues.all() {
        // It has to hide expired messages that are still to be read.
        let is_behind = queue.next() < queue.expired_below.load(Ordering::Acquire);
        if has_no_records(&queue) && !is_behind && !is_system_topic(queue.topic()) {
            names.push((queue.topic().to_owned(), queue.id()));
        }
    }
    let lists = queues.table.lock();
    names.retain(|name| !lists.deletions.contains_key(name));
    names
}

/// Forgets some of the queues that [`possibly_forgotten`] has returned. Those of a topic that is in
/// use stay in memory, like new ones. Returns true if any has had messages.
pub(crate) fn follow_forgotten(queues: &Queues, names: &[(String, u32)]) -> bool {
    let mut had_messages = false;
    for (topic, id) in names {
        let queue = queues.find(topic, *id).expect("one thread at a time removes queues");
        had_messages |= queue.had_messages();
        clear(&queue);
    }
    for of_topic in names.chunk_by(|one, next| one.0 == next.0) {
        remove_forgotten(queues, &of_topic[0].0);
    }
    had_messages
}

/// Removes the topics whose queues were all [`reset`] to 0, unless they are in use.
/// Requires: the same as [`remove_forgotten`].
pub(crate) fn remove_cleared(queues: &Queues) {
    let mut topics = BTreeSet::new();
    for queue in queues.all() {
        if !queue.had_messages() && may_be_removed(&queue) {
            topics.insert(queue.topic().to_owned());
        }
    }
    for topic in topics {
        remove_forgotten(queues, &topic);
    }
}

/// Has a queue of a read-only store begin again if it has no records, and ends after `end`.
pub(crate) fn begin_again_if_beyond(queue: &ConsumeQueue, end: QueueOffset) {
    if has_no_records(queue) && end < queue.entry_bounds().max {
        begin_again(queue, &mut queue.state.0.lock());
    }
}

/// Raises the end of a queue of a read-only store to `end`, if it has no records.
pub(crate) fn skip_to(queue: &ConsumeQueue, end: QueueOffset) {
    if has_no_records(queue) && queue.entry_bounds().max < end {
        queue.reserve_below(end);
        // Later messages may have been skipped too.
        queue.reset();
    }
}
