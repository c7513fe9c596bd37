//! The hold of a cursor: which segments it keeps, and when it releases one.

use std::ops::Range;
use std::sync::Arc;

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
    let first = |queue: &Arc<ConsumeQueue>| {
        let floor = match state.queues.get(&queue.id()) {
            Some(progress) => progress.floor(),
            None if state.fixed_queues => return None,
            None => 0,
        };
        match queue.position_from(QueueOffset::new(floor)) {
            Ok(None) if queue.has_unindexed() => stuck_at,
            Ok(first) => first,
            Err(_) => Some(start),
        }
    };
    // The jobs that are sent back must not displace the letters that are still to be sent.
    let letters = engine.queues().find(&dead_letter_topic(name), 0).filter(|_| state.is_redriving);
    let first_letter = letters.and_then(|queue| {
        queue.position_from(QueueOffset::new(state.dead_from)).unwrap_or(Some(start))
    });
    Some(Holder {
        reason: Reason::KeptForCursor { topic: topic.into(), cursor: name.into() },
        from: engine.queues().of_topic(topic).iter().filter_map(first).chain(first_letter).min()?,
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
    let Some(queue) = engine.queues().find(topic, queue) else { return };
    let Some(end) = engine.log().snapshot().segments().first().map(|first| first.end()) else {
        return;
    };
    let is_in_oldest = |offset| {
        let position = queue.position_from(QueueOffset::new(offset)).unwrap_or_default();
        position.is_some_and(|position| position < end)
    };
    if is_in_oldest(offsets.start) && !is_in_oldest(offsets.end) {
        engine.note_released();
    }
}
