//! Locks on stores.

use std::fmt;

/// A lock on a store. Dropping it releases the lock.
pub struct Lock {
    release: Box<dyn Fn() + Send + Sync>,
}

impl Lock {
    /// Creates a lock that is held until `release` is called.
    pub(super) fn new(release: impl Fn() + Send + Sync + 'static) -> Self {
        Self { release: Box::new(release) }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        (self.release)();
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock").finish_non_exhaustive()
    }
}
