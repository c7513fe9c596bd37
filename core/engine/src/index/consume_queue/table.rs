//! The table of a store's queues. No queue is ever removed from it.
//!
//! Appenders and readers look up a queue for every message, on different cores. A read-write lock
//! and a reference count would each write to a shared cache line twice per message, and moving
//! these cache lines between cores took a third of the time of a small append. A lookup in this
//! table only loads: each slot is set once, and a crowded array is replaced by a longer copy.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use rustc_hash::FxBuildHasher;

use crate::base::sync::{Mutex, MutexGuard};
use crate::index::consume_queue::queue::ConsumeQueue;

/// Number of slots in the first array. Each later one has twice as many.
const FIRST_SLOTS: usize = 256;

/// A hash table with linear probing. At most half of its slots are set.
type Slots = Box<[OnceLock<Arc<ConsumeQueue>>]>;

/// Queues by topic and number, and by their number within the store.
#[derive(Debug, Default)]
pub(super) struct QueueTable {
    /// Older arrays are kept, because lookups may be using them.
    arrays: [OnceLock<Slots>; 26],
    /// Index of the array that has all queues.
    current: AtomicUsize,
    count: AtomicUsize,
    /// Its lock is held while a queue is added. No other lock is taken then.
    lists: Mutex<Lists>,
}

/// What changes only when queues are created or topics are deleted.
#[derive(Debug, Default)]
pub(super) struct Lists {
    by_number: Vec<Arc<ConsumeQueue>>,
    by_name: BTreeMap<(Arc<str>, u32), Arc<ConsumeQueue>>,
    /// On a case-insensitive file system, the topics by their names in lower case.
    pub(super) spellings: BTreeMap<String, String>,
    /// The offsets below which messages were deleted with their topics.
    pub(super) deletions: BTreeMap<(String, u32), u64>,
}

impl Lists {
    fn of_topic(&self, topic: &Arc<str>) -> impl Iterator<Item = &Arc<ConsumeQueue>> + use<'_> {
        let names = (Arc::clone(topic), 0)..=(Arc::clone(topic), u32::MAX);
        self.by_name.range(names).map(|(_, queue)| queue)
    }
}

impl QueueTable {
    /// Returns the queue if it exists.
    #[inline]
    pub(super) fn find(&self, topic: &str, id: u32) -> Option<&Arc<ConsumeQueue>> {
        let slots = self.arrays[self.current.load(Ordering::Acquire)].get()?;
        search(slots, topic, id).ok()
    }

    /// Locks the lists. Of the other methods, only `find` and `count` may be called meanwhile.
    pub(super) fn lock(&self) -> MutexGuard<'_, Lists> {
        self.lists.lock()
    }

    /// Adds `queue` unless one with its name exists. Returns the queue that is in the table.
    pub(super) fn insert(&self, mut queue: ConsumeQueue) -> &Arc<ConsumeQueue> {
        let mut lists = self.lists.lock();
        let slots = self.slots_for_one_more(&lists.by_number);
        let slot = match search(slots, queue.topic(), queue.id()) {
            Ok(existing) => return existing,
            Err(slot) => slot,
        };
        if let Some(sibling) = lists.of_topic(&queue.topic).next() {
            queue.join_topic_of(sibling);
        }
        queue.number = u32::try_from(lists.by_number.len()).expect("fewer than 2^32 queues");
        let queue = Arc::new(queue);
        lists.by_name.insert((Arc::clone(&queue.topic), queue.id()), Arc::clone(&queue));
        lists.by_number.push(Arc::clone(&queue));
        self.count.store(lists.by_number.len(), Ordering::Release);
        slot.get_or_init(|| queue)
    }

    /// Returns the current array, which contains `queues`. Replaces it if it is crowded.
    fn slots_for_one_more(&self, queues: &[Arc<ConsumeQueue>]) -> &Slots {
        let current = self.current.load(Ordering::Relaxed);
        let current = current + usize::from(2 * queues.len() >= FIRST_SLOTS << current);
        let slots = self.arrays[current].get_or_init(|| {
            let slots: Slots = (0..FIRST_SLOTS << current).map(|_| OnceLock::new()).collect();
            for queue in queues {
                let slot = search(&slots, queue.topic(), queue.id()).expect_err("names are unique");
                slot.get_or_init(|| Arc::clone(queue));
            }
            slots
        });
        self.current.store(current, Ordering::Release);
        slots
    }

    /// Returns the number of queues.
    pub(super) fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// Returns the queue with this [`ConsumeQueue::number`].
    pub(super) fn by_number(&self, number: usize) -> Arc<ConsumeQueue> {
        Arc::clone(&self.lists.lock().by_number[number])
    }

    /// Returns the queues of a topic, ordered by number, and at most `limit`.
    pub(super) fn of_topic(&self, topic: &str, limit: usize) -> Vec<Arc<ConsumeQueue>> {
        self.lists.lock().of_topic(&topic.into()).take(limit).cloned().collect()
    }

    /// Returns all queues, ordered by topic and number.
    pub(super) fn all(&self) -> Vec<Arc<ConsumeQueue>> {
        self.lists.lock().by_name.values().cloned().collect()
    }
}

/// Returns the queue, or else the slot in which it belongs.
#[inline]
fn search<'a>(
    slots: &'a Slots,
    topic: &str,
    id: u32,
) -> Result<&'a Arc<ConsumeQueue>, &'a OnceLock<Arc<ConsumeQueue>>> {
    let mut at = FxBuildHasher.hash_one((topic, id)) as usize;
    loop {
        let slot = &slots[at & (slots.len() - 1)];
        let queue = slot.get().ok_or(slot)?;
        if queue.id() == id && queue.topic() == topic {
            return Ok(queue);
        }
        at = at.wrapping_add(1);
    }
}
