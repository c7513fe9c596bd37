//! Messages that outlive their segments. A *copy* is a record of [`MOVED_TOPIC`] whose body is the
//! whole record of another message. It is in no queue or key lookup of that message's topic, so
//! only a caller that knows its offset finds it (`docs/design/jobs.md`).

use crate::base::bytes;
use crate::base::offsets::{Position, QueueOffset};
use crate::disk::Slice;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::index::consume_queue::Bounds;
use crate::log::{DamageCause, confirm_damage};
use crate::read::batch::{Batch, QUEUE, QUEUE_OFFSET, ReadLimits, ReadStatus, Stored};
use crate::read::queue::read_queue;
use crate::record::{MOVED_TOPIC, Message, MessageView, is_light_topic, record_bytes};

/// Returns false if the records of a topic's queues do not have the offsets at which they are read.
#[must_use]
pub fn can_copy(engine: &Engine, topic: &str) -> bool {
    !engine.queues.is_batch_topic(topic) && !is_light_topic(topic)
}

/// Returns by how many bytes a copy is longer than its original.
#[must_use]
pub fn copy_overhead(engine: &Engine) -> u64 {
    let empty = record_bytes(&Message::new(MOVED_TOPIC, 0, &[]), &engine.encoding);
    empty.expect("a segment has room for an empty message") as u64
}

/// Reads the message at `offset` of a queue from its copy. If that is missing, the status is
/// `Removed` after a loss, and otherwise `TooSmall`. A message that is not wanted is `NoMatch`.
///
/// # Errors
/// Those of a read, or `Unreplicated` if the log has the copy, but readers may not see it yet.
pub fn read_copy(
    engine: &Engine,
    copy: QueueOffset,
    (topic, queue): (&str, u32),
    offset: QueueOffset,
    is_wanted: &dyn Fn(&MessageView<'_>) -> bool,
) -> Result<Batch> {
    let mut batch = read_queue(engine, (MOVED_TOPIC, 0), copy, ReadLimits::new().max_messages(1))?;
    let mut result = Batch::empty(engine, ReadStatus::TooSmall, offset + 1, Bounds::default());
    result.kept_from = offset + 1;
    let Some(stored) = batch.get(0) else {
        let end = engine.queues.find(MOVED_TOPIC, 0).map_or(0, |copies| copies.next());
        if (batch.bounds().max.get()..end).contains(&copy.get()) {
            let text = "the copy of a moved message is not acknowledged yet";
            return Err(Error::new(ErrorKind::Unreplicated, text).with_offset(offset.get()));
        }
        if batch.has_met_loss {
            result.status = ReadStatus::Removed;
            result.has_met_loss = true;
            result.kept_from = QueueOffset::ZERO;
        }
        return Ok(result);
    };
    // This has a corrupt copy repaired. The reader learns of it from the original's checksums.
    drop(stored.decode_verified());
    let body = stored.decode()?.body_range();
    let record = &stored.bytes()[body.clone()];
    let view = MessageView::parse(record).ok();
    // If the log has lost its end, the offset of the copy may have been assigned again.
    let is_same = bytes::read_i32(record, QUEUE) == i32::try_from(queue).ok()
        && bytes::read_i64(record, QUEUE_OFFSET) == i64::try_from(offset.get()).ok()
        && view.is_none_or(|view| view.topic() == topic);
    if !is_same {
        return Ok(result);
    }
    // The queue may still have earlier messages.
    result.kept_from = QueueOffset::ZERO;
    if view.is_some_and(|view| !is_wanted(&view)) {
        result.status = ReadStatus::NoMatch;
        return Ok(result);
    }
    let position = view.map_or(stored.position(), |view| view.position());
    let span = batch.messages[0].span.part(body);
    let path = batch.reader.segment(span).path().to_string_lossy().into_owned();
    std::mem::swap(&mut result.reader, &mut batch.reader);
    result.copies.push((result.reader.slice(span), queue, position, path));
    result.add(offset, span);
    result.status = ReadStatus::Found;
    Ok(result)
}

/// Returns the bytes that the record at `offset` of a queue has now, if they are corrupt. A read
/// refuses them if they do not match their index entry.
#[must_use]
pub fn read_corrupt(engine: &Engine, (topic, queue): (&str, u32), offset: u64) -> Option<Slice> {
    let (_, entry) = engine.queues.find(topic, queue)?.next_entry(offset, offset + 1).ok()??;
    let damage = confirm_damage(&engine.log, entry.position)?;
    if damage.cause != DamageCause::Corrupt || damage.positions.end < entry.end() {
        return None;
    }
    let mut reader = engine.log.reader();
    let span = reader.span(entry.position, entry.size).ok()?;
    Some(reader.slice(span))
}

/// Ends a batch before the offset `end`. The queue is known to have had the offsets before it, even
/// if the log has none of its records.
pub fn end_batch(batch: &mut Batch, end: QueueOffset) {
    use ReadStatus::{AtEnd, Empty, Found, NoMatch, NoQueue, TooLarge, TooSmall};

    batch.truncate(end);
    if batch.kept_from >= end || matches!(batch.status, NoQueue | Empty | AtEnd | TooLarge) {
        batch.status = TooSmall;
        batch.next = end;
    } else if batch.status == Found && batch.is_empty() {
        batch.status = NoMatch;
    }
    batch.next = batch.next.min(end);
    if batch.status == TooSmall {
        batch.kept_from = batch.next;
    }
}

/// Returns where the bytes of a message are in the log. For one that was read from its copy, that
/// is not its position. Requires: its batch was read by this process.
#[must_use]
pub fn location_of(stored: &Stored<'_>) -> Position {
    stored.location()
}
