//! Messages that have expired by the retention of their topic. A queue hides them until their
//! segments are deleted. The caller decides which ones these are.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::NextOffsets;
use crate::disk::Access;
use crate::index::consume_queue::queue::ConsumeQueue;
use crate::index::consume_queue::queues::Queues;
use crate::record::MessageView;

/// Returns true if a queue may hide expired messages.
#[must_use]
pub fn has_expired(queues: &Queues) -> bool {
    queues.has_expired.load(Ordering::Acquire)
}

/// Returns true if the message was deleted with its topic, or has expired by its retention.
pub(crate) fn is_hidden(queues: &Queues, view: &MessageView<'_>) -> bool {
    if has_expired(queues)
        && view.has_index_entry()
        && let Some(queue) = queues.find(view.topic(), view.queue())
        && view.queue_offset().get() < queue.expired_below.load(Ordering::Acquire)
    {
        return true;
    }
    queues.is_deleted(view)
}

/// Returns the offset below which all messages of a queue were deleted, with their segments or
/// their topic. Lost ones may be restored.
#[must_use]
pub fn first_undeleted(queue: &ConsumeQueue) -> u64 {
    let min = queue.entry_bounds().min.get().min(queue.lost_from.load(Ordering::Acquire));
    min.max(queue.deleted_below())
}

/// Returns the queues whose expired messages have all been deleted since.
#[must_use]
pub fn outdated_expirations(queues: &Queues) -> Vec<Arc<ConsumeQueue>> {
    if !has_expired(queues) {
        return Vec::new();
    }
    let mut found = queues.all();
    found.retain(|queue| {
        let end = queue.expired_below.load(Ordering::Acquire);
        end > 0 && end <= first_undeleted(queue)
    });
    found
}

/// Hides the messages of one queue below `end`.
pub fn expire_below(queues: &Queues, queue: &ConsumeQueue, end: u64) {
    queues.has_expired.store(true, Ordering::Release);
    queue.expired_below.store(end, Ordering::Release);
}

/// Hides exactly the messages below these offsets. Requires: no other thread hides any.
pub fn set_expired(queues: &Queues, ends: &NextOffsets) {
    if has_expired(queues) {
        for queue in queues.all() {
            if queue.expired_below.load(Ordering::Acquire) > 0
                && !ends.contains_key(&(queue.topic().to_owned(), queue.id()))
            {
                queue.expired_below.store(0, Ordering::Release);
            }
        }
    }
    for ((topic, id), end) in ends {
        if queues.storage.access == Access::Read {
            // The reader may not have reached these messages yet.
            expire_below(queues, queues.find_or_create(topic, *id).as_ref(), end.get());
        } else if let Some(queue) = queues.find(topic, *id) {
            // Later messages must not count as expired, even if the log was truncated.
            expire_below(queues, queue.as_ref(), queue.next().min(end.get()));
        }
    }
    queues.has_expired.store(!ends.is_empty(), Ordering::Release);
}
