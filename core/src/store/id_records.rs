//! The ids of messages, as the records of the log have them.

use std::hash::Hasher;
use std::ops::Range;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::engine::append::Receipt;
use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::last_deleted_position;
use spanlog_engine::log::walk_working_disks;
use spanlog_engine::record::{MessageView, property};

/// A hash of a topic and an id. It is so long that no two are equal.
pub type Key = [u64; 2];

/// Returns the key of an id. Keys are saved, so the function must never change.
pub fn key(topic: &str, id: &str) -> Key {
    [0, 1].map(|half| {
        #[expect(deprecated, reason = "the algorithm of its replacement may change")]
        let mut hasher = std::hash::SipHasher::new_with_keys(0, half);
        hasher.write(topic.as_bytes());
        hasher.write(b"/");
        hasher.write(id.as_bytes());
        hasher.finish()
    })
}

/// The record of a message.
#[derive(Clone, Copy, Debug)]
pub struct Written {
    pub receipt: Receipt,
    /// Its queue in the message's topic, or `None` if it is parked.
    pub queue: Option<u32>,
}

impl Written {
    /// Returns what a record of the log says about a message for `topic`.
    pub fn of(view: &MessageView<'_>, topic: &str) -> Self {
        Self { receipt: Receipt::of(view), queue: (view.topic() == topic).then(|| view.queue()) }
    }
}

/// The first message with an id.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    pub record: Written,
    /// When it was appended, in milliseconds since 1970.
    pub time_ms: i64,
}

/// Calls `visit` with each id in `range` that was appended after `start_ms`, unless its topic was
/// deleted since. Skips damaged records.
///
/// An offline directory must stop neither appends nor cleaning, so the parts of the range that
/// cannot be read there are returned, and are not an error.
pub fn read_ids(
    engine: &Engine,
    range: Range<Position>,
    start_ms: i64,
    visit: &mut dyn FnMut(Key, Entry),
) -> Result<Vec<Range<Position>>> {
    let mut visit_record = |view: &MessageView<'_>| {
        let Some((topic, id, time_ms)) = id_of(view) else { return };
        let record = Written::of(view, topic);
        if time_ms > start_ms && !is_deleted(engine, topic, record) {
            visit(key(topic, id), Entry { record, time_ms });
        }
    };
    let (_, offline) = walk_working_disks(engine.log(), range, &mut visit_record)?;
    Ok(offline)
}

/// Returns the topic for which a record was appended, its id, and the time of that append.
pub fn id_of<'a>(view: &MessageView<'a>) -> Option<(&'a str, &'a str, i64)> {
    let time_ms = view.property(property::ID_MS)?.parse().ok()?;
    let topic = view.destination().map_or(view.topic(), |(topic, _)| topic);
    Some((topic, view.unique_id()?, time_ms))
}

/// Returns true if the message was deleted with its topic.
pub fn is_deleted(engine: &Engine, topic: &str, record: Written) -> bool {
    let Written { receipt, queue } = record;
    if let Some(queue) = queue {
        let Some(queue) = engine.queues().find(topic, queue) else { return false };
        return receipt.queue_offset.get() < queue.deleted_below();
    }
    // A parked message has no offset in the topic. It may be any deleted one that is later.
    for queue in engine.queues().of_topic(topic) {
        if last_deleted_position(&queue).is_some_and(|last| receipt.position < last) {
            return true;
        }
    }
    false
}
