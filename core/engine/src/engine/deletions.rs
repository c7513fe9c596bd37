//! Deleting the messages of a topic: the log is flushed, the end of each queue is saved, and the
//! queues hide their messages below it.
//!
//! The file has the format of the offset table. The engine cannot rebuild it from the log.
//!
//! Topics are forgotten in an order that leaves no old offset in a file once a name can begin at 0
//! again: [`begin_forgetting`], their removal from all lists of deleted topics, [`end_forgetting`].
//! Whether that fails or not, [`keep_remaining`] follows. A copy of the log uses [`reset_queues`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::base::offsets::{NextOffsets, Position, QueueOffset};
use crate::disk::Disk;
use crate::engine::Engine;
use crate::engine::background::Checkpointer;
use crate::engine::losses::{LossList, lost_gaps};
use crate::error::{Error, ErrorKind, Result};
use crate::files::{DELETIONS, private_dir, with_remedy};
use crate::index::checkpoint::OffsetTable;
use crate::index::condition::group_of;
use crate::index::consume_queue::{ConsumeQueue, forget, is_forgotten, release};
use crate::log::LogState;
use crate::options::OnDamage;

/// Decodes the file at `path`.
pub fn decode_deletions(bytes: &[u8], path: &Path) -> Result<OffsetTable> {
    let text = "the list of deleted topics is corrupt";
    OffsetTable::decode(bytes)
        .ok_or_else(|| Error::new(ErrorKind::Corrupt, text).at(path).with_offset(0))
}

impl Engine {
    /// Hides exactly the messages below these offsets, durably. Requires: they are durable, and no
    /// other thread deletes a topic.
    pub fn set_deletions(&self, mut ends: BTreeMap<(String, u32), u64>) -> Result<()> {
        for ((topic, id), end) in &mut ends {
            // Later messages must not count as deleted, even if the log was truncated.
            *end = match self.queues.find(topic, *id) {
                Some(queue) => queue.next().min(*end),
                None => 0,
            };
        }
        ends.retain(|_, end| *end > 0);
        if ends != self.queues.deletions() {
            save_deletions(self, &ends)?;
            self.queues.set_deletions(&ends);
        }
        Ok(())
    }
}

/// Returns the deleted topics of which only the offsets are left, and for which no caller waits,
/// unless they have at most `kept` queues.
pub fn forgettable_topics(engine: &Engine, kept: usize) -> Result<BTreeSet<String>> {
    let Engine { queues, waiting, .. } = engine;
    let mut topics = forget::forgettable(queues, kept);
    if topics.is_empty() {
        return Ok(topics);
    }
    // A restore finds lost messages by their offsets.
    for range in LossList::lock(engine).ranges(&lost_gaps(engine))?.iter() {
        for (name, _) in &range.runs {
            topics.remove(&name.0);
        }
    }
    engine.indexer.lock().forget_queues();
    topics.retain(|topic| {
        let is_awaited = |id| waiting.has_group(group_of(topic, id));
        !forget::is_referenced(queues, topic)
            && !is_awaited(None)
            && !queues.of_topic(topic).iter().any(|queue| is_awaited(Some(queue.id())))
    });
    Ok(topics)
}

/// Returns the latest store time of any indexed record so far, in milliseconds since 1970.
#[must_use]
pub fn latest_store_ms(engine: &Engine) -> i64 {
    engine.queues.times().high_ms
}

/// Removes topics from the offset table and the floors, durably. Until they leave the list of
/// deleted topics too, that has their offsets.
pub fn begin_forgetting(engine: &Engine, topics: &BTreeSet<String>) -> Result<()> {
    forget::begin_forgetting(&engine.queues, topics)?;
    Checkpointer::new(engine).omit_forgotten()
}

/// Returns true if [`begin_forgetting`] has included this queue, and it has had no message since.
#[must_use]
pub fn is_being_forgotten(engine: &Engine, topic: &str, id: u32) -> bool {
    engine.queues.find(topic, id).is_some_and(|queue| is_forgotten(&queue))
}

/// Removes topics from memory, unless they are in use again. Requires: no file lists them, and no
/// other thread deletes a topic.
pub fn end_forgetting(engine: &Engine, topics: &BTreeSet<String>) {
    let mut indexing = engine.indexer.lock();
    indexing.forget_queues();
    for topic in topics {
        engine.log.between_appends(|| forget::remove_forgotten(&engine.queues, topic));
    }
}

/// Undoes [`begin_forgetting`] for the topics that are still in memory. Calls `delete` with the
/// offsets below which they were deleted, so that a later attempt finds them.
pub fn keep_remaining(
    engine: &Engine,
    topics: &BTreeSet<String>,
    delete: impl FnOnce(BTreeMap<(String, u32), u64>) -> Result<()>,
) -> Result<()> {
    let ends = forget::cancel_forgetting(&engine.queues, topics);
    if ends.is_empty() {
        return Ok(());
    }
    let saved = Checkpointer::new(engine).omit_forgotten();
    saved.and(delete(ends))
}

/// Returns the end of the last segment with an indexed record of the queue, deleted or not, or at
/// most the start of the log if there is none. Reads the log if the index is unreadable.
pub fn records_end(engine: &Engine, queue: &ConsumeQueue) -> Result<Position> {
    records_end_below(engine, queue, queue.entry_bounds().max.get())
}

/// Like [`records_end`], for the messages below the offset `end`.
pub fn records_end_below(engine: &Engine, queue: &ConsumeQueue, end: u64) -> Result<Position> {
    let bounds = queue.entry_bounds();
    if end.min(bounds.max.get()) <= bounds.min.get() {
        return Ok(Position::ZERO);
    }
    let last = match release::position_before(queue, end) {
        Some(last) => Some(last),
        None => last_in_log(engine, queue, end)?,
    };
    let segment_len = engine.options.segment_size;
    Ok(Position::new(last.map_or(0, |last| (last.get() + 1).next_multiple_of(segment_len))))
}

fn last_in_log(engine: &Engine, queue: &ConsumeQueue, end: u64) -> Result<Option<Position>> {
    let mut last = None;
    let errors = engine.log.walk(engine.log.start()..engine.indexed(), &mut |view| {
        if view.has_index_entry()
            && view.queue() == queue.id()
            && view.topic() == queue.topic()
            && view.queue_offset().get() < end
        {
            last = Some(view.position());
        }
    })?;
    // Unlike corrupt records, offline ones may return.
    match errors.into_iter().find(|error| error.kind() == ErrorKind::Offline) {
        Some(error) => Err(error),
        None => Ok(last),
    }
}

/// Forgets queues that the source of this copy has forgotten, durably, even if they are in use.
/// Their names continue at these offsets. Requires: none of their records is in the log, and no
/// other thread appends, cleans or deletes a topic.
pub fn reset_queues(engine: &Engine, offsets: &NextOffsets) -> Result<()> {
    let queues = &engine.queues;
    queues.raise_min(engine.log.start())?;
    let old_ends = queues.ends();
    let old_deletions = queues.deletions();
    let mut deletions = old_deletions.clone();
    deletions.retain(|name, _| !offsets.contains_key(name));
    let outcome = Checkpointer::new(engine).reset_queues(offsets).and_then(|()| {
        engine.directories.write_with_reserve(|| engine.set_deletions(deletions.clone()))
    });
    if outcome.is_err() {
        // A file may still have the old offsets, so the next attempt has to find them too.
        for (name, bounds) in old_ends.iter().filter(|(name, _)| offsets.contains_key(name)) {
            queues.raise_next(&name.0, name.1, bounds.max);
        }
        queues.set_deletions(&old_deletions);
        return outcome;
    }
    let mut indexing = engine.indexer.lock();
    indexing.forget_queues();
    forget::remove_cleared(queues);
    Ok(())
}

fn save_deletions(engine: &Engine, ends: &BTreeMap<(String, u32), u64>) -> Result<()> {
    let ends = ends.iter().map(|(key, &end)| (key.clone(), QueueOffset::new(end))).collect();
    let bytes = OffsetTable::of_ends(engine.log.appended(), &ends).encode();
    engine.disk.replace(&deletions_path(engine), &bytes)
}

/// Returns the saved list of deleted topics, unless it is missing or corrupt.
pub(crate) fn read_deletions(disk: &dyn Disk, root: &Path) -> Result<Option<OffsetTable>> {
    let bytes = disk.read(&private_dir(root).join(DELETIONS))?;
    Ok(bytes.and_then(|bytes| OffsetTable::decode(&bytes)))
}

/// Fails with `Gone` if the writing process has forgotten a topic during a read-only opening, which
/// began with the list `deleted`. The opening may have read the offsets and the records of that
/// topic, but not its deletion.
pub(crate) fn check_none_forgotten(engine: &Engine, deleted: &OffsetTable) -> Result<()> {
    let loaded = engine.queues.deletions();
    for (name, bounds) in &deleted.queues {
        if loaded.get(name).copied().unwrap_or(0) < bounds.max.get() {
            let text = format!("topic {} was forgotten while the store was being opened", name.0);
            return Err(Error::new(ErrorKind::Gone, text).at(&deletions_path(engine)));
        }
    }
    Ok(())
}

/// Loads the deletions of a store that is being opened, and limits them to the ends of the
/// queues before anything is appended.
pub(crate) fn recover_deletions(engine: &Engine) -> Result<()> {
    let exists = load_deletions(engine, &mut None)?;
    if !exists || engine.options.read_only || engine.log.status.is(LogState::EndMissing) {
        return Ok(());
    }
    // The process that replaced the file may have been killed before its name was durable.
    engine.disk.sync_dir(&private_dir(&engine.root))?;
    engine.directories.write_with_reserve(|| engine.set_deletions(engine.queues.deletions()))
}

/// Loads the deletions unless the file still has the content `known`, which this updates.
/// Returns true if they have changed.
pub(crate) fn load_deletions(engine: &Engine, known: &mut Option<Vec<u8>>) -> Result<bool> {
    let path = deletions_path(engine);
    let Some(bytes) = engine.disk.read(&path)? else { return Ok(false) };
    if known.as_ref() == Some(&bytes) {
        return Ok(false);
    }
    let before = engine.queues.deletions();
    match decode_deletions(&bytes, &path) {
        Ok(table) => {
            let ends = table.queues.into_iter().map(|(key, bounds)| (key, bounds.max.get()));
            engine.queues.set_deletions(&ends.collect());
        }
        Err(error) if engine.options.on_damage == OnDamage::Refuse => return Err(error),
        Err(error) => log::warn!("{}", with_remedy(error)),
    }
    *known = Some(bytes);
    Ok(engine.queues.deletions() != before)
}

fn deletions_path(engine: &Engine) -> PathBuf {
    private_dir(&engine.root).join(DELETIONS)
}
