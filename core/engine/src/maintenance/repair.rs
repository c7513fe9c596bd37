//! Repairs the index entries of a store while it runs.

use crate::base::offsets::QueueOffset;
use crate::engine::Engine;
use crate::error::Result;
use crate::index::consume_queue::IndexEntry;
use crate::read::is_light_topic;
use crate::record::{Content, classify_structure};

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
