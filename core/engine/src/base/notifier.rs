//! Wakes the background threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use crate::base::sync::{Condvar, Mutex, wait_while};

/// The kind of a notification. Each one also ends the sleeps that the ones before it end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// The store is in use, so the timer of the step has to run.
    Activity = 1,
    /// There is work, which may wait for a moment until more has gathered.
    Work,
    /// A caller waits for the work.
    Awaited,
    /// The thread has to end.
    Stop,
}

/// Wakes one thread. Of all notifications between two runs of its step, at most one makes a system
/// call.
#[derive(Debug, Default)]
pub struct Notifier {
    /// The highest [`Urgency`] since the last [`Notifier::take`], or 0.
    pending: AtomicU8,
    listener: Mutex<Listener>,
    wake: Condvar,
}

/// What a notification has to wake.
#[derive(Debug, Default)]
enum Listener {
    /// The thread checks `pending` before it sleeps.
    #[default]
    Awake,
    /// The thread sleeps until a notification is at least this urgent.
    Asleep(Urgency),
    /// There is no thread. This notifier wakes the one that starts it.
    Starter(Arc<Notifier>),
}

impl Notifier {
    /// Tells a periodic step that the store is in use, without making it run early. Otherwise like
    /// [`Notifier::notify`].
    #[inline]
    pub fn keep_active(&self) {
        self.raise_unless_pending(Urgency::Activity);
    }

    /// Wakes the thread, unless it lets work gather. Usually costs one load. That load has no
    /// memory fence, so a step that is just starting may find the work only a second later.
    #[inline]
    pub fn notify(&self) {
        self.raise_unless_pending(Urgency::Work);
    }

    /// Wakes the thread, or makes its next sleep return at once.
    pub fn notify_always(&self) {
        self.raise(Urgency::Awaited);
    }

    #[inline]
    fn raise_unless_pending(&self, urgency: Urgency) {
        if self.pending.load(Ordering::Relaxed) < urgency as u8 {
            self.raise(urgency);
        }
    }

    pub(crate) fn raise(&self, urgency: Urgency) {
        if self.pending.fetch_max(urgency as u8, Ordering::AcqRel) >= urgency as u8 {
            return;
        }
        let mut listener = self.listener.lock();
        match &*listener {
            Listener::Asleep(least) if urgency >= *least => {
                *listener = Listener::Awake;
                drop(listener);
                self.wake.notify_all();
            }
            Listener::Starter(starter) => starter.notify_always(),
            Listener::Awake | Listener::Asleep(_) => {}
        }
    }

    /// Blocks until notified or until `timeout` elapses. Returns true if notified.
    pub fn wait(&self, timeout: Duration) -> bool {
        self.sleep(Urgency::Work, timeout);
        self.take()
    }

    /// Blocks until a notification of at least this urgency is pending, or `timeout` elapses.
    pub(crate) fn sleep(&self, least: Urgency, timeout: Duration) {
        let keeps_sleeping = |listener: &mut Listener| {
            *listener = Listener::Asleep(least);
            !self.is_pending(least)
        };
        *wait_while(&self.wake, self.listener.lock(), timeout, keeps_sleeping) = Listener::Awake;
    }

    /// Returns true if a notification of at least this urgency has not been taken yet.
    #[must_use]
    pub fn is_pending(&self, least: Urgency) -> bool {
        self.pending.load(Ordering::Acquire) >= least as u8
    }

    /// Clears the notifications, before the thread looks for work. Returns true if there were any.
    pub(crate) fn take(&self) -> bool {
        self.pending.swap(0, Ordering::AcqRel) > 0
    }

    /// Passes later notifications to `starter`, until a thread sleeps on this notifier.
    pub(crate) fn forward_to(&self, starter: &Arc<Self>) {
        *self.listener.lock() = Listener::Starter(Arc::clone(starter));
    }
}
