//! Waiting until followers have acknowledged a position.

use std::time::Duration;

use crate::base::offsets::Position;
use crate::base::sync::{Condvar, Mutex, wait_while};
use crate::error::{Error, ErrorKind, Result};
use crate::tasks::Engine;

/// The position below which `min_followers` followers have the log.
#[derive(Debug, Default)]
pub struct Acks {
    position: Mutex<Position>,
    changed: Condvar,
}

impl Acks {
    /// Returns the position.
    pub fn load(&self) -> Position {
        *self.position.lock()
    }

    /// Advances the position to `to`, unless it is further.
    pub fn raise(&self, to: Position) {
        let mut position = self.position.lock();
        if *position < to {
            *position = to;
            self.changed.notify_all();
        }
    }

    /// Makes the waiters check whether the store is still open and the leader.
    pub fn wake(&self) {
        drop(self.position.lock());
        self.changed.notify_all();
    }
}

impl Engine {
    /// Waits until followers have acknowledged `end`, the store is closed or no longer the leader,
    /// or `timeout` has elapsed. Returns the acknowledged position.
    pub fn wait_acknowledged(&self, end: Position, timeout: Duration) -> Position {
        let Acks { position, changed } = &self.acks;
        *wait_while(changed, position.lock(), timeout, |position| {
            *position < end && !self.is_closed() && self.log.check_leading().is_ok()
        })
    }

    /// Waits until `min_followers` followers have the log up to `end`.
    ///
    /// # Errors
    /// `Unreplicated`, also if the store was closed or lost its leadership in the meantime.
    pub fn wait_replicated(&self, end: Position) -> Result<()> {
        let (count, timeout) = (self.options.min_followers, self.options.replication_timeout);
        if count == 0 || self.wait_acknowledged(end, timeout) >= end {
            return Ok(());
        }
        Err(self.unreplicated())
    }

    /// Returns the error for an append that followers have not acknowledged.
    pub fn unreplicated(&self) -> Error {
        let (count, timeout) = (self.options.min_followers, self.options.replication_timeout);
        let text = match self.check_open().and_then(|()| self.log.check_leading()) {
            Ok(()) => format!("too few followers acknowledged the append within {timeout:?}"),
            Err(error) => format!("the append was not acknowledged yet, and {}", error.message()),
        };
        Error::new(ErrorKind::Unreplicated, text).with_limit(count.into())
    }
}
