//! The messages that a cursor has skipped, and still expects.

use std::ops::Range;

use spanlog_engine::Engine;
use spanlog_engine::engine::damage::is_lasting_damage;
use spanlog_engine::index::consume_queue::ConsumeQueue;
use spanlog_engine::read::end_of_lost;

/// Returns the first of the `skipped` offsets whose message is back, or may return by itself. Any
/// other would keep the log for ever.
pub fn first_awaited(engine: &Engine, queue: &ConsumeQueue, skipped: &[Range<u64>]) -> Option<u64> {
    let reader = engine.log().reader();
    let min = queue.bounds().min.get();
    skipped.iter().find_map(|offsets| {
        let mut start = offsets.start.max(min);
        loop {
            let first = end_of_lost(&reader, queue, start..offsets.end).unwrap_or(start);
            if first >= offsets.end {
                return None;
            }
            if !has_lasting_damage(engine, queue, first) {
                return Some(first);
            }
            start = first + 1;
        }
    })
}

/// Returns true if a message is damaged, and is not expected to become readable by itself.
pub fn has_lasting_damage(engine: &Engine, queue: &ConsumeQueue, offset: u64) -> bool {
    let Ok(Some((_, entry))) = queue.next_entry(offset, offset + 1) else { return false };
    is_lasting_damage(engine, entry.position)
}
