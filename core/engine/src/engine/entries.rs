//! Compares records with their index entries, and decides which of the two is wrong (decision 121).

use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::{Position, QueueOffset};
use crate::disk::is_device_error;
use crate::engine::Engine;
use crate::error::{ErrorKind, Result};
use crate::index::consume_queue::{ConsumeQueue, IndexEntry, backfill_end};
use crate::index::key_index::KeyKind;
use crate::log::{EntryName, EntryState, Witness};
use crate::record::MessageView;

/// What a queue has at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Slot {
    /// It does not keep that offset.
    Absent,
    Invalid,
    Entry(IndexEntry),
}

fn slot(queue: &ConsumeQueue, offset: u64) -> Result<Slot> {
    let mut slot = Slot::Absent;
    let offset = QueueOffset::new(offset);
    queue.visit(offset, offset + 1, &mut |_, entry| {
        slot = entry.map_or(Slot::Invalid, Slot::Entry);
    })?;
    Ok(slot)
}

pub(crate) fn name_of(view: &MessageView<'_>) -> EntryName {
    let offset = view.queue_offset().get();
    EntryName { topic: view.topic().to_owned(), queue: view.queue(), offset }
}

fn should_have_entry(engine: &Engine, view: &MessageView<'_>) -> bool {
    view.has_index_entry()
        && (backfill_end(&engine.queues)..engine.indexed()).contains(&view.position())
        && !engine.queues.is_batch_topic(view.topic())
}

fn points_to(entry: IndexEntry, view: &MessageView<'_>) -> bool {
    entry.position == view.position() && entry.size == view.size()
}

/// Returns the entry of a valid record, if its queue has a corrupt one instead.
pub(crate) fn correct_entry(engine: &Engine, view: &MessageView<'_>) -> Result<Option<IndexEntry>> {
    let queue = engine.queues.find(view.topic(), view.queue());
    let Some(queue) = queue.filter(|_| should_have_entry(engine, view)) else { return Ok(None) };
    let is_visible = view.queue_offset() >= queue.bounds().min;
    let is_corrupt = match slot(&queue, view.queue_offset().get())? {
        Slot::Absent => false,
        Slot::Invalid => is_visible,
        Slot::Entry(entry) if entry.is_placeholder() => false,
        Slot::Entry(entry) if entry.is_filler() => {
            is_visible && (view.has_record_checksum() || points_to(entry, view))
        }
        Slot::Entry(entry) if entry.position == view.position() => {
            // Without either, the tag in the record may be the wrong one.
            let is_tag_known = view.has_record_checksum() || engine.keys.covers(view.position());
            entry.size != view.size() || is_tag_known && !entry.describes(view)
        }
        // An offset may have been used twice.
        Slot::Entry(entry) => {
            let is_earlier = match slot(&queue, view.queue_offset().get() + 1)? {
                Slot::Entry(next) if !next.is_filler() => {
                    (entry.end()..view.position()).contains(&next.position)
                }
                _ => false,
            };
            !is_earlier && !has_record(engine, &name_of(view), entry)?
        }
    };
    Ok(is_corrupt.then(|| IndexEntry::of(view, &engine.options.delay_levels)))
}

/// Writes the result of [`correct_entry`].
pub(crate) fn repair_entry(engine: &Engine, name: &EntryName, entry: IndexEntry) -> Result<()> {
    let _indexing = engine.indexer.lock();
    engine.check_writable()?;
    let start = engine.log.start();
    let queue = engine.queues.find(&name.topic, name.queue);
    let Some(queue) = queue.filter(|_| entry.position >= start) else { return Ok(()) };
    if !queue.repair_entry(name.offset, entry)? {
        return Ok(());
    }
    log::warn!("repaired the index entry {} of queue {}/{}", name.offset, name.topic, name.queue);
    engine.log.damage.with_scrub(|scrub| scrub.index_repairs += 1);
    // A position that was too low may have made retention pass these messages.
    if name.offset < queue.entry_bounds().min.get()
        && let Some((first, _)) = queue.bracket(start, queue.first_in_files()?)?.1
    {
        queue.lower_min(first);
    }
    // Cursors may have skipped the message.
    engine.losses.count_change();
    engine.notifiers.probe.notify_always();
    Ok(())
}

/// Returns true if `entry` points to a record with this `name`.
fn has_record(engine: &Engine, name: &EntryName, entry: IndexEntry) -> Result<bool> {
    let mut reader = engine.log.reader();
    let directory = match reader.segment_at(entry.position) {
        Ok(segment) if entry.end() <= reader.end() => segment.directory(),
        Err(error) if error.kind() == ErrorKind::Offline => return Err(error),
        _ => return Ok(false),
    };
    let name = name.clone();
    engine.directories.drives().call_to_read(directory, move || {
        let Some(span) = reader.record(entry.position)? else { return Ok(false) };
        let view = MessageView::parse(reader.bytes(span));
        Ok(view.is_ok_and(|view| points_to(entry, &view) && name_of(&view) == name))
    })
}

/// Returns true if a read cannot use the entry, and its record is not known to be the reason.
pub(crate) fn is_damaged(engine: &Engine, name: &EntryName) -> bool {
    let Some(queue) = engine.queues.find(&name.topic, name.queue) else { return false };
    if !queue.is_open() || name.offset < queue.bounds().min.get() {
        return false;
    }
    match slot(&queue, name.offset) {
        Err(error) => {
            is_device_error(&error) && engine.directories.drives().root_failure().is_none()
        }
        Ok(Slot::Absent) => false,
        Ok(Slot::Invalid) => true,
        Ok(Slot::Entry(entry)) => {
            let is_explained = entry.is_filler()
                || entry.is_placeholder()
                || engine.log.damage.is_doubtful(entry.position)
                || engine.log.reader().lost_range(entry.position).is_some();
            !is_explained && matches!(has_record(engine, name, entry), Ok(false))
        }
    }
}

/// Confirms or forgets the entries at which reads have failed.
pub(crate) fn review_entries(engine: &Engine) {
    let damage = &engine.log.damage;
    let now_ms = engine.clock.steady_ms();
    for (name, state) in damage.with_scrub(|scrub| scrub.entries.clone()) {
        // The scrub sets these pauses, because the entry may be in a bad sector.
        if matches!(state, EntryState::Damaged { due_ms } if now_ms < due_ms) {
            continue;
        }
        if !is_damaged(engine, &name) {
            damage.with_scrub(|scrub| scrub.entries.remove(&name));
        } else if state == EntryState::Suspected {
            let state = EntryState::Damaged { due_ms: i64::MIN };
            damage.with_scrub(|scrub| scrub.entries.insert(name, state));
            engine.notifiers.scrub.notify_always();
        }
    }
}

/// Returns the part of the log between the valid entries around a damaged one.
///
/// # Errors
/// If the entry cannot be read. It cannot be written either then.
pub(crate) fn range_around(engine: &Engine, name: &EntryName) -> Result<Range<Position>> {
    let log = engine.log.start()..engine.indexed();
    let Some(queue) = engine.queues.find(&name.topic, name.queue) else { return Ok(log) };
    slot(&queue, name.offset)?;
    let valid_at = |offset: u64| {
        let Ok(Slot::Entry(entry)) = slot(&queue, offset) else { return None };
        let neighbor = EntryName { offset, ..name.clone() };
        has_record(engine, &neighbor, entry).ok()?.then_some(entry.position)
    };
    let mut distances = (0..u32::BITS).map(|exponent| 1_u64 << exponent);
    let start = distances.clone().find_map(|distance| valid_at(name.offset.checked_sub(distance)?));
    let end = distances.find_map(|distance| valid_at(name.offset + distance));
    Ok(start.unwrap_or(log.start)..end.unwrap_or(log.end))
}

impl Witness for Engine {
    fn contradicts(&self, view: &MessageView<'_>) -> bool {
        should_have_entry(self, view) && matches!(was_indexed_otherwise(self, view), Ok(true))
    }
}

/// Returns true if the record had another topic, queue, offset or tag when it was indexed. That it
/// merely lacks its entry proves nothing.
fn was_indexed_otherwise(engine: &Engine, view: &MessageView<'_>) -> Result<bool> {
    let offset = view.queue_offset().get();
    if let Some(queue) = engine.queues.find(view.topic(), view.queue()) {
        if let Slot::Entry(entry) = slot(&queue, offset)?
            && points_to(entry, view)
        {
            return Ok(!entry.describes(view) && lacks_tag_key(engine, view)?);
        }
        let (_, found) = queue.bracket(view.position(), queue.entry_bounds().min.get())?;
        if found.is_some_and(|(_, entry)| points_to(entry, view)) {
            return Ok(true);
        }
    }
    for queue in similar_queues(engine, view) {
        if matches!(slot(&queue, offset)?, Slot::Entry(entry) if points_to(entry, view)) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn lacks_tag_key(engine: &Engine, view: &MessageView<'_>) -> Result<bool> {
    let Some(tags) = view.tags() else { return Ok(false) };
    let hash = KeyKind::Tag.hash(view.topic(), tags);
    Ok(engine.keys.covers(view.position()) && !engine.keys.contains(hash, view.position())?)
}

/// Returns the queues whose topic or number differs from that of the record in one bit.
fn similar_queues(engine: &Engine, view: &MessageView<'_>) -> Vec<Arc<ConsumeQueue>> {
    let find = |topic: &str, id| engine.queues.find(topic, id).map(|queue| Arc::clone(&queue));
    let mut queues = Vec::new();
    for bit in 0..u32::BITS {
        queues.extend(find(view.topic(), view.queue() ^ (1 << bit)));
    }
    for bit in 0..8 * view.topic().len() {
        let mut topic = view.topic().as_bytes().to_vec();
        topic[bit / 8] ^= 1 << (bit % 8);
        if let Ok(topic) = str::from_utf8(&topic) {
            queues.extend(find(topic, view.queue()));
        }
    }
    queues
}
