//! The hash table of queues, by topic and number. Lookups take no lock.
//!
//! Appenders and the index step look up a queue for every message, on different cores. A read-write
//! lock and a reference count would each write to a shared cache line twice per message, and moving
//! these cache lines between cores took a third of the time of a small append. A lookup in this
//! table only loads: chains grow at their ends, and no queue is removed.

use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

use rustc_hash::FxHasher;

use crate::consume_queue::queue::ConsumeQueue;
use crate::consume_queue::queues::Queues;

/// Number of hash chains, which take 64 KiB of memory. Stores have a few thousand queues at most.
pub(super) const CHAINS: usize = 4096;

impl Queues {
    /// Returns the queue, or else the end of the chain to which it must be added.
    fn search(
        &self,
        topic: &str,
        id: u32,
    ) -> Result<&Arc<ConsumeQueue>, &OnceLock<Arc<ConsumeQueue>>> {
        let mut hasher = FxHasher::default();
        (topic, id).hash(&mut hasher);
        let mut link = &self.chains[hasher.finish() as usize % CHAINS];
        while let Some(queue) = link.get() {
            if queue.id() == id && queue.topic() == topic {
                return Ok(queue);
            }
            link = &queue.next_in_chain;
        }
        Err(link)
    }

    /// Returns the queue if it exists.
    #[must_use]
    pub fn find(&self, topic: &str, id: u32) -> Option<&Arc<ConsumeQueue>> {
        self.search(topic, id).ok()
    }

    /// Returns the queue. Creates it with `make` if it does not exist.
    pub(super) fn find_or_add(
        &self,
        topic: &str,
        id: u32,
        make: impl FnOnce() -> ConsumeQueue,
    ) -> &Arc<ConsumeQueue> {
        if let Ok(queue) = self.search(topic, id) {
            return queue;
        }
        let mut count = self.count.lock();
        self.search(topic, id).unwrap_or_else(|end| {
            let mut queue = make();
            queue.number = *count;
            *count += 1;
            end.get_or_init(|| Arc::new(queue))
        })
    }

    /// Returns the number of queues.
    #[must_use]
    pub fn count(&self) -> u32 {
        *self.count.lock()
    }

    /// Returns all queues, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<ConsumeQueue>> {
        let first = self.chains.iter().filter_map(OnceLock::get);
        first
            .flat_map(|queue| std::iter::successors(Some(queue), |queue| queue.next_in_chain.get()))
    }
}
