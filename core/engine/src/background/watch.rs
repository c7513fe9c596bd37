//! Wait conditions of callers, and their notification.
//!
//! The thread that advances `indexed` notifies the waiters: the index step, or a caller that waits
//! for its own records to be indexed. An appender only makes sure that the index step runs at once
//! while any caller waits.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use crate::base::sync::Mutex;
use crate::base::waiting::Waiter;
use crate::consume_queue::{ConsumeQueue, Queues};
use crate::disk::EventFd;
use crate::engine::Engine;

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

/// The queues of a topic. The list is refreshed when the store has new queues.
#[derive(Debug)]
pub struct TopicQueues {
    topic: Box<str>,
    cache: Mutex<(u32, Vec<Arc<ConsumeQueue>>)>,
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
        Self { topic: topic.into(), cache: Mutex::default(), wakes: AtomicU64::new(0) }
    }

    /// Wakes the callers that wait for this topic, so that they check it again.
    pub fn wake(&self, engine: &Engine) {
        self.wakes.fetch_add(1, Ordering::Relaxed);
        engine.notify_waiters();
    }

    /// Returns the number of messages that the queues ever had plus the number of wakes. It never
    /// decreases.
    #[must_use]
    pub fn total(&self, queues: &Queues) -> u64 {
        let end = |queue: &Arc<ConsumeQueue>| queue.bounds().max.get();
        let ends: u64 = self.with(queues, |all| all.iter().map(end).sum());
        ends + self.wakes.load(Ordering::Relaxed)
    }

    /// Calls `visit` with the queues, ordered by number.
    pub fn with<T>(&self, queues: &Queues, visit: impl FnOnce(&[Arc<ConsumeQueue>]) -> T) -> T {
        let mut cache = self.cache.lock();
        let count = queues.count();
        if cache.0 != count {
            *cache = (count, queues.of_topic(&self.topic));
        }
        visit(&cache.1)
    }
}

impl WaitTarget {
    /// Returns the current total, which never decreases.
    fn total(&self, engine: &Engine) -> u64 {
        let end = |queue: &Arc<ConsumeQueue>| queue.bounds().max.get();
        match self {
            Self::Queue(topic, queue) => engine.queues.find(topic, *queue).map_or(0, end),
            Self::Topic(topic) => topic.total(&engine.queues),
            Self::Tail => engine.log.visible().end().get(),
        }
    }
}

impl WaitCondition {
    /// Creates the condition that the total of `target` exceeds `seen`.
    #[must_use]
    pub fn new(target: WaitTarget, seen: u64) -> Self {
        Self { target, seen: AtomicU64::new(seen), event: OnceLock::new() }
    }

    /// Returns true if the condition is met.
    #[must_use]
    pub fn is_met(&self, engine: &Engine) -> bool {
        self.target.total(engine) > self.seen.load(Ordering::Relaxed)
    }

    /// Marks everything so far as seen.
    fn mark_seen(&self, engine: &Engine) {
        self.seen.store(self.target.total(engine), Ordering::Relaxed);
        self.event.get().inspect(|event| event.clear());
    }

    fn raise(&self) {
        self.event.get().inspect(|event| event.raise());
    }
}

impl Engine {
    /// Called after an append. The index step runs at once if any caller waits, and otherwise once
    /// enough records have gathered.
    #[inline]
    pub fn notify_appended(&self) {
        match self.waiting.has_pending() {
            false => self.notifiers.index.notify(),
            true => self.notifiers.index.notify_always(),
        }
    }

    /// Notifies all waiters whose condition is met.
    pub fn notify_waiters(&self) {
        self.waiting.notify(|condition| self.is_met(condition));
    }

    /// Registers a waiter for `condition`, and notifies it if the condition is met already.
    pub fn register_waiter(&self, condition: WaitCondition) -> Arc<Waiter<WaitCondition>> {
        let waiter = self.waiting.register(condition);
        self.check_waiter(&waiter);
        waiter
    }

    /// Rearms `waiter`, which then waits for anything newer than what exists now.
    pub fn rearm_waiter(&self, waiter: &Waiter<WaitCondition>) {
        self.waiting.rearm(waiter, |condition| condition.mark_seen(self));
        self.check_waiter(waiter);
    }

    /// Sets the descriptor of a condition, unless it has one.
    pub fn set_event(&self, condition: &WaitCondition, event: &Arc<EventFd>) {
        if condition.event.set(Arc::clone(event)).is_ok()
            && (condition.is_met(self) || self.is_closed())
        {
            event.raise();
        }
    }

    /// Completes the protocol of [`crate::base::waiting`] for a registered waiter: takes the append
    /// lock once, checks the condition, and wakes the index step for records whose appender did not
    /// see the waiter yet.
    fn check_waiter(&self, waiter: &Waiter<WaitCondition>) {
        self.log.wait_for_appends();
        self.waiting.notify_one(waiter, |condition| self.is_met(condition));
        if self.indexed() < self.log.visible().end() {
            self.notifiers.index.notify_always();
        }
    }

    fn is_met(&self, condition: &WaitCondition) -> bool {
        let is_met = condition.is_met(self);
        if is_met {
            condition.raise();
        }
        is_met
    }

    /// Wakes all waiters because the store is closing.
    pub(crate) fn close_waiters(&self) {
        self.waiting.close(WaitCondition::raise);
    }
}
