//! Signals that there is space again after an append or a push failed with `Full`.

use std::os::fd::BorrowedFd;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::base::waiting::Waiters;
use crate::disk::EventFd;
use crate::error::Result;

/// A signal that is set except from a refused write until a background step has found space.
#[derive(Debug, Default)]
pub struct SpaceSignal {
    /// The position up to which the refused writes need segments, and whether the signal is closed.
    state: Mutex<(Option<Position>, bool)>,
    waiters: Waiters<()>,
    /// Readable while the signal is set. Locked after `state`.
    events: Mutex<Vec<Weak<EventFd>>>,
    /// The event of [`SpaceSignal::descriptor`]. Created on first use.
    local_event: OnceLock<Arc<EventFd>>,
}

impl SpaceSignal {
    /// Returns the position up to which refused writes need segments, unless the signal is set.
    pub fn needed(&self) -> Option<Position> {
        self.state.lock().0
    }

    /// Clears the signal until there are segments up to `end`.
    pub fn clear(&self, end: Position) {
        let (needed, is_closed) = &mut *self.state.lock();
        if !*is_closed {
            self.change_events(EventFd::clear);
            *needed = Some(end).max(*needed);
        }
    }

    /// Sets the signal and wakes all waiters.
    pub fn set(&self) {
        let (needed, _) = &mut *self.state.lock();
        *needed = None;
        self.change_events(EventFd::raise);
        self.waiters.notify(|()| true);
    }

    /// Sets the signal permanently.
    pub fn close(&self) {
        self.state.lock().1 = true;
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
        let (needed, _) = &*self.state.lock();
        let event = Arc::new(event);
        self.events.lock().push(Arc::downgrade(&event));
        self.change_events(if needed.is_none() { EventFd::raise } else { EventFd::clear });
        event
    }

    /// Stops changing `event`, and leaves it readable.
    pub fn unsubscribe(&self, event: &Arc<EventFd>) {
        self.events.lock().retain(|other| other.as_ptr() != Arc::as_ptr(event));
        event.raise();
    }

    /// Requires: `state` is locked.
    fn change_events(&self, change: fn(&EventFd)) {
        debug_assert!(self.state.try_lock().is_none(), "events change only with the state");
        self.events.lock().retain(|event| {
            let Some(event) = event.upgrade() else { return false };
            change(&event);
            true
        });
    }
}
