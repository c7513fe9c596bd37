//! Deletes the files and directories of queues whose messages have all left the log. Such a queue
//! is only a row of the offset table (`docs/design/retention.md`).

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{awaits_backfill, has_files, takes_space};
use crate::base::offsets::{Position, QueueOffset};
use crate::error::Result;
use crate::index::consume_queue::{ConsumeQueue, Queues};

/// A queue without messages that may have files, and its end when it was found.
pub(crate) type Unused = (Arc<ConsumeQueue>, u64);

/// Returns the end of the queue if it has had messages, and none is left in the log.
pub(super) fn end_if_empty(queue: &ConsumeQueue) -> Option<u64> {
    let bounds = queue.entry_bounds();
    let is_empty = bounds.min == bounds.max && queue.had_messages() && !awaits_backfill(queue);
    if is_empty { Some(bounds.max.get()) } else { None }
}

/// Returns the position of the last message that was deleted with the topic, if it is known.
#[must_use]
pub fn last_deleted_position(queue: &ConsumeQueue) -> Option<Position> {
    let end = queue.deleted_below();
    if let Some(position) = position_before(queue, end) {
        return Some(position);
    }
    let state = queue.state.0.lock();
    let is_deleted = state.released_at.is_some_and(|released_at| released_at <= end);
    if is_deleted { state.released_position } else { None }
}

/// Returns the position of the last message below `end`, if its entry can be read. Fillers for
/// destroyed messages may follow it.
pub(crate) fn position_before(queue: &ConsumeQueue, end: u64) -> Option<Position> {
    let bounds = queue.entry_bounds();
    // The files keep the entry of the last expired message.
    let first = bounds.min.get().saturating_sub(1);
    let mut end = end.min(bounds.max.get());
    let mut step = 1;
    let mut last = None;
    while first < end && last.is_none() {
        let start = end.saturating_sub(step).max(first);
        let visited =
            queue.visit(QueueOffset::new(start), QueueOffset::new(end), &mut |_, entry| {
                if let Some(entry) = entry.filter(|entry| !entry.is_filler()) {
                    last = Some(entry.position);
                }
            });
        visited.ok()?;
        end = start;
        step *= 2;
    }
    last
}

/// Returns true if the queue, which ends at `end`, is known to have no directory.
pub(super) fn is_released(queue: &ConsumeQueue, end: u64) -> bool {
    !has_files(queue) && queue.state.0.lock().released_at == Some(end)
}

/// Deletes the directory of the queue, unless it has got a message since it ended at `end`.
fn release_queue(queue: &ConsumeQueue, end: u64) -> Result<()> {
    queue.open()?;
    let position = queue.last_position().unwrap_or_default();
    let mut state = queue.state.0.lock();
    if queue.is_empty(&state) && state.end() == end {
        queue.files.remove_all()?;
        state.released_at = Some(end);
        state.released_position = position;
    }
    Ok(())
}

/// Returns the number of queues that have files, or need some.
pub(crate) fn count_with_files(queues: &Queues) -> usize {
    queues.all().iter().filter(|queue| takes_space(queue)).count()
}

/// Returns the number of queues that have messages in the log.
pub(crate) fn count_with_messages(queues: &Queues) -> usize {
    queues.all().iter().filter(|queue| end_if_empty(queue).is_none()).count()
}

/// Returns the queues whose files can be deleted: those of deleted topics, and the other empty
/// ones if there are many. `is_whole` is false if the log lacks messages that may return.
pub(crate) fn unused(queues: &Queues, is_whole: bool) -> Result<Vec<Unused>> {
    let start = queues.start();
    let mut topics = None;
    let mut deleted = Vec::new();
    let mut expired = Vec::new();
    for queue in queues.all() {
        let Some(end) = end_if_empty(&queue) else { continue };
        if is_released(&queue, end) || queues.is_batch_topic(queue.topic()) {
            continue;
        }
        if !has_files(&queue) {
            if topics.is_none() {
                topics = Some(BTreeSet::from_iter(queues.directories(&queues.dir)?));
            }
            if topics.as_ref().is_some_and(|topics| !topics.contains(queue.topic())) {
                queue.state.0.lock().released_at = Some(end);
                continue;
            }
        }
        // A restore needs the entries of lost messages.
        if !is_whole && !matches!(queue.last_position(), Ok(Some(last)) if last < start) {
            continue;
        }
        if queue.deleted_below() > 0 && queue.deleted_below() >= end {
            deleted.push((queue, end));
        } else {
            expired.push((queue, end));
        }
    }
    if expired.len() > queues.storage.limits.expired_queues {
        deleted.append(&mut expired);
    }
    Ok(deleted)
}

/// Returns the queues of a topic that have a directory, although no message of theirs is known. A
/// crash or damage has taken all their records.
pub(crate) fn orphans(queues: &Queues, topic: &str) -> Result<Vec<Unused>> {
    let mut ids = Vec::new();
    for name in queues.directories(&queues.dir.join(topic))? {
        if let Ok(id) = name.parse()
            && queues.find(topic, id).is_none_or(|queue| !queue.had_messages())
        {
            ids.push(id);
        }
    }
    if ids.is_empty() || queues.is_batch_topic(topic) {
        return Ok(Vec::new());
    }
    // The file system may have listed a topic that differs in case.
    let is_listed = queues.directories(&queues.dir)?.iter().any(|name| name == topic);
    if !is_listed || queues.claim(topic).is_err() {
        return Ok(Vec::new());
    }
    Ok(ids.into_iter().map(|id| (queues.find_or_create(topic, id).into_owned(), 0)).collect())
}

/// Deletes the directories of these queues, and those of their topics if they are empty then.
/// Requires: the checkpoint lock is held, and the saved offset table has no messages for them.
pub(crate) fn delete_files(queues: &Queues, unused: &[Unused]) -> Result<()> {
    let mut outcome = Ok(());
    let mut topics = BTreeSet::new();
    for (queue, end) in unused {
        queues.syncing.lock().durable_dirs.remove(&queue.files.dir);
        outcome = outcome.and(release_queue(queue, *end));
        topics.insert(queue.topic());
    }
    for topic in topics {
        let dir = queues.dir.join(topic);
        queues.syncing.lock().durable_dirs.remove(&dir);
        outcome = outcome.and(release_topic(queues, &dir));
    }
    outcome
}

fn release_topic(queues: &Queues, dir: &Path) -> Result<()> {
    let disk = &queues.storage.disk;
    if disk.stat(dir)?.is_some() && disk.list(dir)?.is_empty() {
        disk.remove(dir)?;
    }
    Ok(())
}

/// Makes the work of [`delete_files`] durable, also that of earlier processes. Requires: the
/// checkpoint lock is held.
pub(crate) fn sync_deletions(queues: &Queues) -> Result<()> {
    let mut dirs = BTreeSet::from([queues.dir.clone()]);
    for queue in queues.all().iter().filter(|queue| !has_files(queue)) {
        dirs.insert(queues.dir.join(queue.topic()));
        dirs.insert(queue.files.dir.clone());
    }
    let disk = &queues.storage.disk;
    for dir in dirs {
        let synced = match disk.stat(&dir) {
            Ok(Some(_)) => disk.sync_dir(&dir),
            other => other.map(drop),
        };
        queues.isolate_inaccessible(synced)?;
    }
    Ok(())
}

/// Returns true if [`unused`] may have changed since the last call.
pub(crate) fn take_emptied(queues: &Queues) -> bool {
    queues.has_emptied.swap(false, Ordering::AcqRel)
}

/// Makes the next [`take_emptied`] return true.
pub(crate) fn set_emptied(queues: &Queues) {
    queues.has_emptied.store(true, Ordering::Release);
}

/// Counts a queue that an append creates in the segment at `base`. Returns their number.
pub(crate) fn count_created(queues: &Queues, base: Position) -> u64 {
    if queues.created_in.swap(base.get(), Ordering::Relaxed) != base.get() {
        queues.created.store(0, Ordering::Relaxed);
    }
    queues.created.fetch_add(1, Ordering::Relaxed) + 1
}
