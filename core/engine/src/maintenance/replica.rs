//! What an engine does when its log is copied to or from other nodes. `log/replica/` has the
//! watermark on which this rests.

use crate::base::offsets::{Position, QueueOffset};
use crate::engine::Engine;
use crate::error::Result;
use crate::files::{ACKNOWLEDGED, SAVED, private_dir};
use crate::index::consume_queue::IndexEntry;
use crate::log::salvage;
use crate::read::is_light_topic;
use crate::record::{Content, classify_structure};

/// Sets durably whether readers see new records only once they are acknowledged. Requires: no
/// thread appends.
pub fn require_acks(engine: &Engine, are_required: bool) -> Result<()> {
    let log = &engine.log;
    if are_required == log.acks.are_required() {
        return Ok(());
    }
    engine.check_writable()?;
    log.flush_to(log.appended())?;
    let disk = engine.disk.as_ref();
    let path = private_dir(&engine.root).join(ACKNOWLEDGED);
    if are_required {
        return log.acks.limit_to(disk, &engine.directories, &path, log.appended());
    }
    log.acks.remove_limit(disk, &path)?;
    engine.notify_appended();
    Ok(())
}

/// Sets the position up to which enough other nodes have the log, and wakes readers. It
/// may be lower than before. Requires: a record ends there, or it is past the end of the log.
pub fn set_replicated(engine: &Engine, position: Position) {
    engine.log.acks.set_replicated(position);
    if engine.indexed() < engine.log.visible().end() {
        engine.notify_appended();
    }
}

/// Sets [`Acks::has_full_followers`](crate::log::Acks::has_full_followers).
pub fn set_full_followers(engine: &Engine, are_full: bool) {
    if are_full != engine.log.acks.has_full_followers() {
        engine.directories.space().set();
        engine.log.acks.set_full_followers(are_full);
    }
}

/// Rewrites the index entry at `offset` from the log if it is corrupt, and likewise its
/// neighbors. Reads the log from the previous message on, or from the start without one.
pub fn repair_entries(engine: &Engine, topic: &str, id: u32, offset: QueueOffset) -> Result<()> {
    let Some(queue) = engine.queues.find(topic, id) else { return Ok(()) };
    let mut position = engine.log.start();
    if let Some(previous) = offset.get().checked_sub(1)
        && let Some((_, entry)) = queue.next_entry(previous, offset.get())?
        && let Ok(bytes) = engine.log.raw().read(entry.position..entry.end())
        && let Content::Record(view) = classify_structure(&bytes, entry.position.get())
        && (view.topic(), view.queue()) == (topic, id)
        && view.queue_offset().get() == previous
    {
        position = entry.position;
    }
    let end = engine.indexed();
    let mut is_done = engine.queues.is_batch_topic(topic) || is_light_topic(topic);
    while position < end && !is_done {
        engine.check_writable()?;
        let mut found = Vec::new();
        let chunk = engine.log.walk_chunk(position, &mut |view| {
            if (view.topic(), view.queue()) == (topic, id)
                && view.has_index_entry()
                && view.verify().is_ok()
            {
                let entry = IndexEntry::of(view, &engine.options.delay_levels);
                found.push((view.queue_offset().get(), entry));
            }
        })?;
        for (at, entry) in found {
            let was_corrupt = queue.repair_entry(at, entry)?;
            if was_corrupt {
                log::warn!("replaced the corrupt index entry {at} of queue {topic}/{id}");
            }
            is_done |= at + 1 == queue.next() || at >= offset.get() && !was_corrupt;
        }
        position = chunk.end;
    }
    Ok(())
}

/// Removes the records from `end` on, and releases their queue offsets. They are saved in a
/// file if there is room. Requires: they are not acknowledged, the log is fenced, and no other
/// thread copies records.
pub fn truncate(engine: &Engine, end: Position) -> Result<()> {
    let log = &engine.log;
    engine.check_writable()?;
    log.flush_to(log.appended())?;
    engine.index_to(end)?;
    let dir = private_dir(&engine.root).join(SAVED);
    match salvage(engine.disk.as_ref(), &log.snapshot(), end, &dir) {
        Ok(None) => {}
        Ok(Some((records, path))) => {
            log::warn!("removing {records} unacknowledged records; see {}", path.display());
        }
        Err(error) => log::warn!("cannot save the unacknowledged records from {end}: {error}"),
    }
    let mut indexing = engine.indexer.lock();
    indexing.discard_pending(&engine.indexer.pending);
    log.raw().truncate(end)?;
    // The records that stay take their offsets again when they are indexed.
    engine.queues.all().iter().for_each(|queue| queue.release_unindexed());
    Ok(())
}
