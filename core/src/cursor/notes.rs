//! The notes about corrupt copies, as records of the log (`FORMAT.md`, section 8).

use std::collections::BTreeMap;
use std::ops::Range;

use spanlog_engine::Engine;
use spanlog_engine::base::bytes::array;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::Result;
use spanlog_engine::read::{MOVED_TOPIC, ReadLimits, read_queue};
use spanlog_engine::record::Message;

/// The queue of [`MOVED_TOPIC`] that has them.
const NOTE_QUEUE: u32 = 1;

/// Records that the copy at this offset was made from the corrupt record at `source`, which is no
/// longer needed at the position `ended`.
pub fn write_note(
    engine: &Engine,
    copy: u64,
    source: &Range<Position>,
    ended: Position,
) -> Result<()> {
    let body = [copy, source.start.get(), source.end.get()].map(u64::to_be_bytes);
    engine.write_ending(&Message::new(MOVED_TOPIC, NOTE_QUEUE, body.as_flattened()), ended)?;
    Ok(())
}

/// Returns false if the store has no note, like most.
pub fn has_notes(engine: &Engine) -> bool {
    let queue = engine.queues().find(MOVED_TOPIC, NOTE_QUEUE);
    queue.is_some_and(|queue| queue.bounds().min.get() < queue.next())
}

/// Returns the source of each corrupt copy, by its offset. Leaves out the notes that cannot be
/// read, whose damage has a report of its own.
pub fn read_notes(engine: &Engine) -> BTreeMap<u64, Range<Position>> {
    let mut notes = BTreeMap::new();
    let Some(queue) = engine.queues().find(MOVED_TOPIC, NOTE_QUEUE) else { return notes };
    let mut from = queue.bounds().min;
    while from.get() < queue.next() {
        let Ok(batch) = read_queue(engine, (MOVED_TOPIC, NOTE_QUEUE), from, ReadLimits::new())
        else {
            from += 1;
            continue;
        };
        for stored in &batch {
            notes.extend(stored.decode_verified().ok().and_then(|view| decode(view.stored_body())));
        }
        if batch.next() <= from {
            break;
        }
        from = batch.next();
    }
    notes
}

fn decode(body: &[u8]) -> Option<(u64, Range<Position>)> {
    let number = |at| array(body, at).map(u64::from_be_bytes);
    let source = Position::new(number(8)?)..Position::new(number(16)?);
    let is_valid = !source.is_empty() && source.end <= Position::MAX_STORED;
    is_valid.then_some((number(0)?, source))
}
