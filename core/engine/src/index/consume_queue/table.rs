//! The table of a store's queues.
//!
//! Appenders and readers look up a queue for every message, on different cores. A read-write lock
//! and a reference count would each write to a shared cache line twice per message, and moving
//! these cache lines between cores took a third of the time of a small append. A lookup in this
//! table only loads: each slot is set once, and a crowded array is replaced by a longer copy.
//!
//! So the arrays cannot let go of a queue. They get no further ones after the first removal, and
//! later queues are looked up with a lock.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use rustc_hash::FxBuildHasher;

use crate::base::sync::{Mutex, MutexGuard};
use crate::index::consume_queue::queue::{ConsumeQueue, has_key, set_removed};

/// Number of slots in the first array. Each later one has twice as many.
const FIRST_SLOTS: usize = 256;

/// A hash table with linear probing. At most half of its slots are set.
type Slots = Box<[OnceLock<Arc<ConsumeQueue>>]>;

/// A queue that was found. It is borrowed if the lookup needed no lock.
pub type QueueRef<'a> = Cow<'a, Arc<ConsumeQueue>>;

/// Queues by topic and number, and by their number within the store.
#[derive(Debug, Default)]
pub(super) struct QueueTable {
    /// Older arrays are kept, because lookups may be using them.
    arrays: [OnceLock<Slots>; 26],
    /// Index of the array that has all queues from before the first removal.
    current: AtomicUsize,
    has_removed: AtomicBool,
    count: AtomicUsize,
    /// Its lock is held while a queue is added. No other lock is taken then.
    lists: Mutex<Lists>,
}

/// What changes only when queues are created or topics are deleted.
#[derive(Debug, Default)]
pub(super) struct Lists {
    by_number: Vec<Option<Arc<ConsumeQueue>>>,
    /// The numbers of removed queues, which new ones get.
    free_numbers: Vec<u32>,
    by_name: BTreeMap<(Arc<str>, u32), Arc<ConsumeQueue>>,
    /// On a case-insensitive file system, the topics by their names in lower case.
    pub(super) spellings: BTreeMap<String, String>,
    /// The offsets below which messages were deleted with their topics.
    pub(super) deletions: BTreeMap<(String, u32), u64>,
}

impl Lists {
    pub(super) fn find(&self, topic: &str, id: u32) -> Option<&Arc<ConsumeQueue>> {
        self.by_name.get(&(topic.into(), id))
    }

    fn of_topic(&self, topic: &Arc<str>) -> impl Iterator<Item = &Arc<ConsumeQueue>> + use<'_> {
        let names = (Arc::clone(topic), 0)..=(Arc::clone(topic), u32::MAX);
        self.by_name.range(names).map(|(_, queue)| queue)
    }
}

impl QueueTable {
    /// Returns the queue if it exists.
    #[inline]
    pub(super) fn find(&self, topic: &str, id: u32) -> Option<QueueRef<'_>> {
        let slots = self.arrays[self.current.load(Ordering::Acquire)].get()?;
        match search(slots, topic, id) {
            Ok(queue) => Some(Cow::Borrowed(queue)),
            Err(_) => self.find_later(topic, id).map(Cow::Owned),
        }
    }

    /// Returns the queue if it was created after the first removal.
    #[cold]
    fn find_later(&self, topic: &str, id: u32) -> Option<Arc<ConsumeQueue>> {
        if !self.has_removed.load(Ordering::Acquire) {
            return None;
        }
        self.lists.lock().find(topic, id).cloned()
    }

    /// Locks the lists. Of the other methods, only `count` may be called meanwhile.
    pub(super) fn lock(&self) -> MutexGuard<'_, Lists> {
        self.lists.lock()
    }

    /// Adds `queue` unless one with its name exists. Returns the queue that is in the table.
    pub(super) fn insert(&self, mut queue: ConsumeQueue) -> Arc<ConsumeQueue> {
        let mut lists = self.lists.lock();
        let name = (Arc::clone(&queue.topic), queue.id());
        if let Some(existing) = lists.by_name.get(&name) {
            return Arc::clone(existing);
        }
        if let Some(sibling) = lists.of_topic(&queue.topic).next() {
            queue.join_topic_of(sibling);
        }
        let unused = u32::try_from(lists.by_number.len()).expect("fewer than 2^32 queues");
        queue.number = lists.free_numbers.pop().unwrap_or(unused);
        let queue = Arc::new(queue);
        if !self.has_removed.load(Ordering::Relaxed) {
            add_to(self.slots_for_one_more(&lists.by_number), &queue);
        }
        if queue.number == unused {
            lists.by_number.push(None);
        }
        lists.by_number[queue.number as usize] = Some(Arc::clone(&queue));
        lists.by_name.insert((Arc::clone(&queue.topic), queue.id()), Arc::clone(&queue));
        self.count.store(lists.by_name.len(), Ordering::Release);
        queue
    }

    /// Returns the current array, which contains `queues`. Replaces it if it is crowded.
    fn slots_for_one_more(&self, queues: &[Option<Arc<ConsumeQueue>>]) -> &Slots {
        let current = self.current.load(Ordering::Relaxed);
        let current = current + usize::from(2 * queues.len() >= FIRST_SLOTS << current);
        let slots = self.arrays[current].get_or_init(|| {
            let slots: Slots = (0..FIRST_SLOTS << current).map(|_| OnceLock::new()).collect();
            for queue in queues.iter().flatten() {
                add_to(&slots, queue);
            }
            slots
        });
        self.current.store(current, Ordering::Release);
        slots
    }

    /// Returns true if only the table refers to the queues of a topic.
    pub(super) fn is_unreferenced(&self, lists: &Lists, topic: &str) -> bool {
        lists.of_topic(&topic.into()).all(|queue| {
            let arrays = self.arrays.iter().filter_map(OnceLock::get);
            let slots = arrays.filter(|slots| search(slots, topic, queue.id()).is_ok()).count();
            // One more for each of the two lists.
            Arc::strong_count(queue) == slots + 2
        })
    }

    /// Removes the queues of a topic if `may_remove` is true for each, and nothing else refers to
    /// them. A thread that has borrowed one notices that by `is_removed`.
    pub(super) fn remove_topic(&self, topic: &str, may_remove: fn(&ConsumeQueue) -> bool) {
        let mut lists = self.lists.lock();
        let name: Arc<str> = topic.into();
        if !lists.of_topic(&name).all(|queue| may_remove(queue))
            || !self.is_unreferenced(&lists, topic)
        {
            return;
        }
        let queues: Vec<_> = lists.of_topic(&name).cloned().collect();
        for queue in queues {
            self.has_removed.store(true, Ordering::Release);
            set_removed(&queue);
            lists.by_name.remove(&(Arc::clone(&name), queue.id()));
            lists.by_number[queue.number as usize] = None;
            lists.free_numbers.push(queue.number);
            lists.spellings.remove(&topic.to_lowercase());
        }
        self.count.store(lists.by_name.len(), Ordering::Release);
    }

    /// Returns the number of queues.
    pub(super) fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// Returns the queue with this [`ConsumeQueue::number`].
    pub(super) fn by_number(&self, number: usize) -> Arc<ConsumeQueue> {
        self.lists.lock().by_number[number].clone().expect("a queue with messages is not removed")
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

fn add_to(slots: &Slots, queue: &Arc<ConsumeQueue>) {
    let slot = search(slots, queue.topic(), queue.id()).expect_err("names are unique");
    slot.get_or_init(|| Arc::clone(queue));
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
        if has_key(queue, id) && queue.topic() == topic {
            return Ok(queue);
        }
        at = at.wrapping_add(1);
    }
}
