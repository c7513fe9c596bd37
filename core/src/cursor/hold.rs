//! The hold of a cursor: which segments it keeps, and when it releases one.

use std::ops::Range;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::directory::retention::{Holder, Reason};
use spanlog_engine::index::consume_queue::ConsumeQueue;

use crate::cursor::name::dead_letter_topic;
use crate::cursor::state::CursorState;

/// Returns what a cursor keeps: the log from the first message that it has not acknowledged, or all
/// of it if a queue cannot be read. Looking up positions may read files.
///
/// `stuck_at` is the position of a record that cannot be indexed, if there is one.
pub fn holder(
    engine: &Engine,
    topic: &str,
    name: &str,
    state: &CursorState,
    stuck_at: Option<Position>,
) -> Option<Holder> {
    if !state.holds() {
        return None;
    }
    let start = engine.log().start();
    let mut first_letter = None;
    // The jobs that are sent back must not displace the letters that are still to be sent.
    if state.is_redriving
        && let Some(letters) = engine.queues().find(&dead_letter_topic(name), 0)
    {
        first_letter =
            letters.position_from(QueueOffset::new(state.dead_from)).unwrap_or(Some(start));
    }
    let mut needed = Vec::from_iter(first_letter);
    for queue in engine.queues().of_topic(topic) {
        let floor = match state.queues.get(&queue.id()) {
            Some(progress) => progress.floor(),
            None if state.fixed_queues => continue,
            None => 0,
        };
        match queue.position_from(QueueOffset::new(floor)) {
            Ok(Some(first)) => needed.push(first),
            Ok(None) if queue.has_unindexed() => needed.extend(stuck_at),
            Ok(None) => {}
            Err(_) => needed.push(start),
        }
    }
    let from = needed.into_iter().min()?;
    Some(Holder {
        reason: Reason::KeptForCursor { topic: topic.into(), cursor: name.into() },
        from,
        max_age_ms: state.hold_age_ms,
        max_bytes: state.hold_bytes,
    })
}

/// Called when a cursor has finished the messages at `offsets`, and all before them. If space is
/// short and they were the queue's last ones in the oldest segment, starts cleaning. A round for
/// each acknowledgement would flush the journal each time.
#[inline]
pub fn note_finished(engine: &Engine, topic: &str, queue: u32, offsets: Range<u64>) {
    if offsets.is_empty() || !engine.directories().shortage().is_short() {
        return;
    }
    let Some(queue) = &engine.queues().find(topic, queue) else { return };
    let Some(end) = engine.log().snapshot().segments().first().map(|first| first.end()) else {
        return;
    };
    if is_before(queue, offsets.start, end) && !is_before(queue, offsets.end, end) {
        engine.note_released();
    }
}

/// Returns true if the first message from `offset` on is known to be before `end`.
fn is_before(queue: &ConsumeQueue, offset: u64, end: Position) -> bool {
    match queue.position_from(QueueOffset::new(offset)) {
        Ok(Some(position)) => position < end,
        Ok(None) | Err(_) => false,
    }
}
