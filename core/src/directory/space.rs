//! Signals that there is space again after an append or a push failed with `Full`.

use std::sync::OnceLock;
use std::time::Duration;

use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::base::waiting::Waiters;
use crate::disk::{BorrowedFd, EventFd};
use crate::error::Result;

/// A signal that is set except from a refused write until a background step has found space.
#[derive(Debug, Default)]
pub struct SpaceSignal {
    /// The position up to which the refused writes need segments, and whether the signal is closed.
    state: Mutex<(Option<Position>, bool)>,
    waiters: Waiters<()>,
    /// Readable while the signal is set. Created on first use; changed only under the lock.
    event: OnceLock<EventFd>,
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
            self.event.get().filter(|_| needed.is_none()).inspect(|event| event.clear());
            *needed = Some(end).max(*needed);
        }
    }

    /// Sets the signal and wakes all waiters.
    pub fn set(&self) {
        let mut state = self.state.lock();
        state.0 = None;
        self.event.get().inspect(|event| event.raise());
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
        let (state, is_new) = (self.state.lock(), self.event.get().is_none());
        let event = EventFd::get_or_create(&self.event)?;
        if is_new && state.0.is_none() {
            event.raise();
        }
        Ok(event.descriptor())
    }
}
