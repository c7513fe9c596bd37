//! Conditions that callers wait for.
//!
//! Each one compares a total that never decreases, such as the end of a queue, with the value that
//! the caller has seen. [`Watcher`](crate::read::Watcher) blocks until a condition is met.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use rustc_hash::FxBuildHasher;

use crate::base::sync::Mutex;
use crate::base::waiting::Interest;
use crate::disk::EventFd;
use crate::index::consume_queue::{ConsumeQueue, Queues};
use crate::log::Log;

/// The group of the waiters for [`WaitTarget::Tail`].
pub(crate) const TAIL_GROUP: u64 = 0;

/// Returns the group of the waiters for one queue, or for all queues of a topic. A collision only
/// causes needless checks.
pub(crate) fn group_of(topic: &str, queue: Option<u32>) -> u64 {
    FxBuildHasher.hash_one((topic, queue))
}

/// What a caller waits for.
#[derive(Debug)]
pub enum WaitTarget {
    /// Readable messages of one queue, which need not exist yet.
    Queue(Box<str>, u32),
    /// Readable messages of all queues of a topic, including future queues.
    Topic(Arc<TopicQueues>),
    /// Readable records of the log.
    Tail,
}

/// The queues of a topic. The list is refreshed when the topic has new queues.
#[derive(Debug)]
pub struct TopicQueues {
    topic: Box<str>,
    /// One of the queues, once there is any. Each has the totals of the topic.
    any: OnceLock<Arc<ConsumeQueue>>,
    list: Mutex<Vec<Arc<ConsumeQueue>>>,
    /// Number of times the waiters were woken for reasons other than new messages.
    wakes: AtomicU64,
}

/// A wait condition: the total of `target` exceeds what the caller has seen.
#[derive(Debug)]
pub struct WaitCondition {
    target: WaitTarget,
    seen: AtomicU64,
    /// A descriptor that is readable while the condition is met. Set once a caller polls it.
    event: OnceLock<Arc<EventFd>>,
}

impl TopicQueues {
    /// Creates the list of the queues of `topic`. It is filled on first use.
    #[must_use]
    pub fn new(topic: &str) -> Self {
        Self {
            topic: topic.into(),
            any: OnceLock::new(),
            list: Mutex::default(),
            wakes: AtomicU64::new(0),
        }
    }

    /// Returns the group of the waiters for this topic.
    pub(crate) fn group(&self) -> u64 {
        group_of(&self.topic, None)
    }

    /// Raises the total, although there is no new message.
    pub(crate) fn count_wake(&self) {
        self.wakes.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of messages that the queues ever had plus the number of wakes. It never
    /// decreases.
    #[must_use]
    pub fn total(&self, queues: &Queues) -> u64 {
        let messages = self.any(queues).map_or(0, |queue| queue.totals.messages());
        messages + self.wakes.load(Ordering::Relaxed)
    }

    /// Returns true if the topic has so many queues that [`TopicQueues::grown_since`] pays off.
    #[must_use]
    pub fn are_many(&self, queues: &Queues) -> bool {
        self.any(queues).is_some_and(|queue| queue.totals.lists_grown())
    }

    /// Returns the ids of the queues that may have grown since the call that set `seen`, and
    /// updates it. Requires: [`TopicQueues::are_many`].
    pub fn grown_since(&self, queues: &Queues, seen: &mut Option<u64>) -> Vec<u32> {
        if let Some(queue) = self.any(queues)
            && let Some(grown) = queue.totals.grown_since(seen)
        {
            return grown;
        }
        self.with(queues, |all| all.iter().map(|queue| queue.id()).collect())
    }

    fn any(&self, queues: &Queues) -> Option<&Arc<ConsumeQueue>> {
        if let Some(queue) = self.any.get() {
            return Some(queue);
        }
        let found = queues.any_of_topic(&self.topic)?;
        Some(self.any.get_or_init(|| found))
    }

    /// Calls `visit` with the queues, ordered by number.
    pub fn with<T>(&self, queues: &Queues, visit: impl FnOnce(&[Arc<ConsumeQueue>]) -> T) -> T {
        let mut list = self.list.lock();
        if let Some(queue) = self.any(queues)
            && queue.totals.queues() != list.len()
        {
            *list = queues.of_topic(&self.topic);
        }
        visit(&list)
    }
}

impl WaitTarget {
    /// Returns the current total, which never decreases.
    fn total(&self, log: &Log, queues: &Queues) -> u64 {
        match self {
            Self::Queue(topic, id) => match queues.find(topic, *id) {
                Some(queue) => queue.bounds().max.get(),
                None => 0,
            },
            Self::Topic(topic) => topic.total(queues),
            Self::Tail => log.visible().end().get(),
        }
    }
}

impl WaitCondition {
    /// Creates the condition that the total of `target` exceeds `seen`.
    #[must_use]
    pub fn new(target: WaitTarget, seen: u64) -> Self {
        Self { target, seen: AtomicU64::new(seen), event: OnceLock::new() }
    }

    /// Returns the group of waiters that is checked when the total may have grown.
    pub(crate) fn group(&self) -> u64 {
        match &self.target {
            WaitTarget::Queue(topic, queue) => group_of(topic, Some(*queue)),
            WaitTarget::Topic(topic) => topic.group(),
            WaitTarget::Tail => TAIL_GROUP,
        }
    }

    /// Marks the target as awaited, so that its next growth checks this condition.
    pub(crate) fn mark_awaited(&self, queues: &Queues, tail: &Interest) {
        let interest = match &self.target {
            WaitTarget::Queue(topic, id) => {
                if let Some(queue) = queues.find(topic, *id) {
                    queue.interest.mark();
                }
                return;
            }
            WaitTarget::Topic(topic) => topic.any(queues).map(|queue| queue.topic_interest()),
            WaitTarget::Tail => Some(tail),
        };
        if let Some(interest) = interest {
            interest.mark();
        }
    }

    /// Returns true if the condition is met.
    pub(crate) fn is_met(&self, log: &Log, queues: &Queues) -> bool {
        self.target.total(log, queues) > self.seen.load(Ordering::Relaxed)
    }

    /// Marks everything so far as seen.
    pub(crate) fn mark_seen(&self, log: &Log, queues: &Queues) {
        self.seen.store(self.target.total(log, queues), Ordering::Relaxed);
        if let Some(event) = self.event.get() {
            event.clear();
        }
    }

    /// Sets the descriptor. Returns false if there is one already.
    pub(crate) fn set_event(&self, event: &Arc<EventFd>) -> bool {
        self.event.set(Arc::clone(event)).is_ok()
    }

    /// Makes the descriptor readable, if there is one.
    pub(crate) fn raise(&self) {
        if let Some(event) = self.event.get() {
            event.raise();
        }
    }
}
