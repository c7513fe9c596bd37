//! Notifies the callers that wait for new messages or records.
//!
//! The thread that advances `indexed` notifies the waiters: the index step, or a caller that waits
//! for its own records to be indexed. An appender only makes sure that the index step runs at once
//! if a caller waits for its queue.
//!
//! Waiters cost nothing while other queues grow. A waiter marks its queue or its topic. Publishing
//! new entries takes the mark, and only then are the waiters of that queue and its topic checked.

use std::sync::Arc;

use crate::base::waiting::Waiter;
use crate::disk::EventFd;
use crate::engine::Engine;
use crate::index::condition::{TAIL_GROUP, TopicQueues, WaitCondition, group_of};

impl Engine {
    /// Called after an append. The index step runs at once if a caller waits for the end of the
    /// log, and otherwise once enough records have gathered.
    #[inline]
    pub fn notify_appended(&self) {
        self.notifiers.flush.keep_active();
        if self.tail_interest.is_marked() {
            self.notifiers.index.notify_always();
        } else {
            self.notifiers.index.notify();
        }
    }

    /// Notifies all waiters whose condition is met.
    pub fn notify_waiters(&self) {
        self.queues.take_grown();
        self.waiting.notify(|condition| raise_if_met(self, condition));
    }

    /// Wakes the callers that wait for `topic`, so that they check it again.
    pub fn wake_topic(&self, topic: &TopicQueues) {
        topic.count_wake();
        notify_group(self, topic.group());
    }

    /// Registers a waiter for `condition`, and notifies it if the condition is met already.
    pub fn register_waiter(&self, condition: WaitCondition) -> Arc<Waiter<WaitCondition>> {
        let waiter = self.waiting.register_in(condition.group(), condition);
        check_waiter(self, &waiter);
        waiter
    }

    /// Returns true if `condition` is met.
    #[must_use]
    pub fn is_met(&self, condition: &WaitCondition) -> bool {
        condition.is_met(&self.log, &self.queues)
    }
}

/// Notifies the waiters for the records that were just indexed.
pub(super) fn notify_indexed(engine: &Engine) {
    for queue in engine.queues.take_grown() {
        notify_group(engine, group_of(queue.topic(), Some(queue.id())));
        notify_group(engine, group_of(queue.topic(), None));
    }
    if engine.tail_interest.take() {
        notify_group(engine, TAIL_GROUP);
    }
}

fn notify_group(engine: &Engine, group: u64) {
    engine.waiting.notify_group(group, |condition| raise_if_met(engine, condition));
}

/// Rearms `waiter`, which then waits for anything newer than what exists now.
pub(crate) fn rearm_waiter(engine: &Engine, waiter: &Waiter<WaitCondition>) {
    engine.waiting.rearm(waiter, |condition| condition.mark_seen(&engine.log, &engine.queues));
    check_waiter(engine, waiter);
}

/// Sets the descriptor of a condition, unless it has one.
pub(crate) fn set_event(engine: &Engine, condition: &WaitCondition, event: &Arc<EventFd>) {
    if condition.set_event(event) && (engine.is_met(condition) || engine.is_closed()) {
        event.raise();
    }
}

/// Completes the protocol of [`crate::base::waiting`] for a registered waiter: checks the
/// condition, takes the append lock once, and wakes the index step for records whose appender
/// did not see the mark yet.
fn check_waiter(engine: &Engine, waiter: &Waiter<WaitCondition>) {
    engine.waiting.notify_one(waiter, |condition| raise_if_met(engine, condition));
    engine.log.wait_for_appends();
    if engine.indexed() < engine.log.visible().end() {
        engine.notifiers.index.notify_always();
    }
}

fn raise_if_met(engine: &Engine, condition: &WaitCondition) -> bool {
    if !engine.is_met(condition) {
        condition.mark_awaited(&engine.queues, &engine.tail_interest);
        // The second check finds entries that were published before the marks were set.
        if !engine.is_met(condition) {
            return false;
        }
    }
    condition.raise();
    true
}
