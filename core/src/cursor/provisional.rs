//! Queues that were rebuilt without a disk. They have no entries for its messages, which look
//! deleted or lost. A cursor takes them for offline until the disk is back or removed.

use std::ops::Range;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::engine::losses::{are_queues_provisional, former_start, provisional_offsets};
use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::ConsumeQueue;

/// Returns the first run of the `offsets` whose messages may be offline, after the start of the
/// first range of the log that may have them.
pub fn first_offline(
    engine: &Engine,
    queue: &ConsumeQueue,
    offsets: Range<u64>,
) -> Result<Option<(Position, Range<u64>)>> {
    if offsets.is_empty() || !are_queues_provisional(engine) {
        return Ok(None);
    }
    // Retention had deleted the earlier messages before the queue was rebuilt.
    let former = former_start(engine, &(queue.topic().to_owned(), queue.id()));
    let start = offsets.start.max(former.unwrap_or(0));
    Ok(provisional_offsets(engine, queue)?.into_iter().find_map(|(position, run)| {
        let shared = run.start.max(start)..run.end.min(offsets.end);
        (!shared.is_empty()).then_some((position, shared))
    }))
}

/// Returns the offset up to which `offsets`, which precede their queue, are certainly deleted.
pub fn end_of_deleted(engine: &Engine, queue: &ConsumeQueue, offsets: Range<u64>) -> u64 {
    match first_offline(engine, queue, offsets.clone()) {
        Ok(found) => found.map_or(offsets.end, |(_, run)| run.start),
        // The read of that offset reports the error.
        Err(_) => offsets.start,
    }
}

/// Returns the first offset of a queue, including the messages that are known to be offline.
pub fn first_offset(engine: &Engine, queue: &ConsumeQueue) -> u64 {
    let min = queue.bounds().min.get();
    let former = former_start(engine, &(queue.topic().to_owned(), queue.id()));
    end_of_deleted(engine, queue, former.unwrap_or(min).min(min)..min)
}
