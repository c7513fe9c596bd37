//! [`Unflushed`]: notices that a failover may have undone the changes of a handle.

use std::sync::atomic::{AtomicU64, Ordering};

use spanlog_engine::error::{ErrorKind, Result};

/// The [term](crate::journal::Journal::term) of the first change since the last flush, or 0.
#[derive(Debug, Default)]
pub struct Unflushed(AtomicU64);

impl Unflushed {
    /// Records a change that was made in `term`.
    #[inline]
    pub fn add(&self, term: u64) {
        if term != 0 {
            self.0.compare_exchange(0, term, Ordering::Relaxed, Ordering::Relaxed).ok();
        }
    }

    /// Calls `flush` with the term. It is kept after an error, unless that reports the loss.
    pub fn flush(&self, flush: impl FnOnce(u64) -> Result<()>) -> Result<()> {
        let term = self.0.swap(0, Ordering::Relaxed);
        let outcome = flush(term);
        if let Err(error) = &outcome
            && term != 0
            && error.kind() != ErrorKind::LeaseLost
        {
            self.0.store(term, Ordering::Relaxed);
        }
        outcome
    }
}
