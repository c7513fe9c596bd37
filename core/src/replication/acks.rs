//! Waiting until followers have acknowledged a position.

use std::sync::Arc;
use std::time::Duration;

use spanlog_engine::Engine;
use spanlog_engine::append::Receipt;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::sync::{Condvar, Mutex, wait_while};
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::options::Options;

/// The position below which `min_followers` followers have the log. Every call that appends for a
/// caller waits here before it returns. Thread-safe.
#[derive(Debug)]
pub struct Acks {
    engine: Arc<Engine>,
    min_followers: u32,
    timeout: Duration,
    position: Mutex<Position>,
    changed: Condvar,
}

impl Acks {
    pub fn new(engine: &Arc<Engine>, options: &Options) -> Self {
        Self {
            engine: Arc::clone(engine),
            min_followers: options.min_followers,
            timeout: options.replication_timeout,
            position: Mutex::default(),
            changed: Condvar::default(),
        }
    }

    /// Returns the position.
    pub fn position(&self) -> Position {
        *self.position.lock()
    }

    /// Advances the position to `to`, unless it is already past it.
    #[cfg(feature = "replication")]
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

    /// Waits until followers have acknowledged `end`, the store is closed or no longer the leader,
    /// or `timeout` has elapsed. Returns the acknowledged position.
    pub fn wait_at_most(&self, end: Position, timeout: Duration) -> Position {
        let engine = &self.engine;
        *wait_while(&self.changed, self.position.lock(), timeout, |position| {
            *position < end && !engine.is_closed() && engine.log.check_unfenced().is_ok()
        })
    }

    /// Waits until `min_followers` followers have the log up to `end`.
    ///
    /// # Errors
    /// `Unreplicated`, also if the store was closed or lost its leadership in the meantime.
    #[inline]
    pub fn wait(&self, end: Position) -> Result<()> {
        if self.min_followers == 0 || self.wait_at_most(end, self.timeout) >= end {
            return Ok(());
        }
        Err(self.unreplicated())
    }

    /// Like [`Acks::wait`], for the records of an append. The error contains their range.
    #[inline]
    pub fn confirm(&self, receipt: Receipt) -> Result<Receipt> {
        self.wait(receipt.end).map_err(|error| with_records(error, &receipt))?;
        Ok(receipt)
    }

    /// Like [`Acks::confirm`] for each successful append, but waits only once.
    pub fn confirm_each(&self, results: &mut [Result<Receipt>]) {
        let Some(end) = results.iter().flatten().map(|receipt| receipt.end).max() else { return };
        let Err(error) = self.wait(end) else { return };
        let acknowledged = self.position();
        for result in results {
            if let Ok(receipt) = result
                && receipt.end > acknowledged
            {
                *result = Err(with_records(error.duplicate(), receipt));
            }
        }
    }

    /// Returns the error for an append that followers have not acknowledged.
    #[cold]
    pub fn unreplicated(&self) -> Error {
        let timeout = self.timeout;
        let text = match self.engine.check_open().and_then(|()| self.engine.log.check_unfenced()) {
            Ok(()) => format!("too few followers acknowledged the append within {timeout:?}"),
            Err(error) => format!("the append was not acknowledged yet, and {}", error.message()),
        };
        Error::new(ErrorKind::Unreplicated, text).with_limit(self.min_followers.into())
    }
}

fn with_records(error: Error, receipt: &Receipt) -> Error {
    error.with_range(receipt.position.get()..receipt.end.get())
}
