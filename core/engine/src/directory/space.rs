//! Signals about space: that it is short, and that there is some again after an append or a push
//! failed with `Full`.

use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use crate::base::notifier::Notifier;
use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::base::waiting::Waiters;
use crate::disk::EventFd;
use crate::error::Result;

/// Measures the files of a store.
pub(crate) trait Meter: Send + Sync {
    /// Returns how many bytes of the capacity the files take.
    fn charged_bytes(&self) -> u64;

    /// Returns the space on `device` that the indexes give back if their segments are deleted.
    fn deletable_index_bytes(&self, device: u64) -> u64;
}

/// Starts cleaning as soon as it may free space that is needed.
#[derive(Debug, Default)]
pub struct Shortage {
    /// Wakes the clean step.
    pub(crate) notifier: Arc<Notifier>,
    is_short: AtomicBool,
    needs_round: AtomicBool,
    is_plan_stale: AtomicBool,
    /// The bytes of the capacity that writers wait for. Probes count them as used.
    pub(crate) claimed_bytes: AtomicU64,
}

impl Shortage {
    /// Returns true if the last probe found `clean` or a higher threshold in effect.
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Acquire)
    }

    /// Records the result of a probe: whether `clean` and `force` are in effect.
    pub(super) fn update(&self, clean: bool, force: bool) {
        let was_short = self.is_short.swap(clean || force, Ordering::AcqRel);
        if force || (clean && !was_short) {
            self.request_round();
        }
    }

    /// Starts a round of cleaning without waiting for `clean_interval`.
    pub fn request_round(&self) {
        self.needs_round.store(true, Ordering::Release);
        self.notifier.notify_always();
    }

    /// Like [`Shortage::request_round`], and ends the current round. For changes of the policy or
    /// of a hold, after which its decisions may be wrong.
    pub fn reconsider(&self) {
        self.is_plan_stale.store(true, Ordering::Release);
        self.request_round();
    }

    /// Returns true if a round was requested since the last call.
    pub(crate) fn take_request(&self) -> bool {
        self.needs_round.swap(false, Ordering::AcqRel)
    }

    /// Returns true if [`Shortage::reconsider`] was called since the last call.
    pub(crate) fn take_stale(&self) -> bool {
        self.is_plan_stale.swap(false, Ordering::AcqRel)
    }
}

/// A signal that is set except from a refused write until a background step has found space.
#[derive(Debug, Default)]
pub struct SpaceSignal {
    state: Mutex<SignalState>,
    waiters: Waiters<()>,
    /// The event of [`SpaceSignal::descriptor`]. Created on first use.
    local_event: OnceLock<Arc<EventFd>>,
}

#[derive(Debug, Default)]
struct SignalState {
    /// The position up to which the refused writes need segments. `None` while the signal is set.
    needed: Option<Position>,
    is_closed: bool,
    /// Readable while the signal is set.
    events: Vec<Weak<EventFd>>,
}

impl SignalState {
    fn change_events(&mut self, change: fn(&EventFd)) {
        self.events.retain(|event| {
            let Some(event) = event.upgrade() else { return false };
            change(&event);
            true
        });
    }
}

impl SpaceSignal {
    /// Returns the position up to which refused writes need segments, unless the signal is set.
    pub fn needed(&self) -> Option<Position> {
        self.state.lock().needed
    }

    /// Clears the signal until there are segments up to `end`.
    pub fn clear(&self, end: Position) {
        let mut state = self.state.lock();
        if state.is_closed {
            return;
        }
        state.change_events(EventFd::clear);
        state.needed = Some(state.needed.unwrap_or(end).max(end));
    }

    /// Sets the signal and wakes all waiters.
    pub fn set(&self) {
        let mut state = self.state.lock();
        state.needed = None;
        state.change_events(EventFd::raise);
        self.waiters.notify(|()| true);
    }

    /// Sets the signal permanently.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.set();
    }

    /// Waits until the signal is set. Returns false if `timeout` elapsed.
    pub fn wait(&self, timeout: Duration) -> bool {
        let waiter = self.waiters.register(());
        let is_set = self.needed().is_none() || waiter.wait(timeout);
        self.waiters.unregister(&waiter);
        is_set
    }

    /// Returns a descriptor that is readable while the signal is set.
    pub fn descriptor(&self) -> Result<BorrowedFd<'_>> {
        if let Some(event) = self.local_event.get() {
            return Ok(event.descriptor());
        }
        let event = EventFd::new()?;
        Ok(self.local_event.get_or_init(|| self.subscribe(event)).descriptor())
    }

    /// Makes `event` readable whenever the signal is set, until the result is dropped.
    pub fn subscribe(&self, event: EventFd) -> Arc<EventFd> {
        let mut state = self.state.lock();
        let event = Arc::new(event);
        state.events.push(Arc::downgrade(&event));
        let change = if state.needed.is_none() { EventFd::raise } else { EventFd::clear };
        state.change_events(change);
        event
    }

    /// Stops changing `event`, and leaves it readable.
    pub fn unsubscribe(&self, event: &Arc<EventFd>) {
        self.state.lock().events.retain(|other| other.as_ptr() != Arc::as_ptr(event));
        event.raise();
    }
}
