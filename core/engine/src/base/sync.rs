//! The engine's locks: those of the standard library, or loom's in the concurrency tests, which are
//! built with `--cfg loom`.
//!
//! The standard library's locks are futexes without process-wide state. parking_lot, which was used
//! before, keeps all parked threads of a process in one table. A forked child inherits the parent's
//! entries, and a store that the child opens then waits for them forever.
//!
//! A panic does not poison these locks. `log::Status` and the owner of the data decide whether the
//! data can still be used.

use std::sync::{PoisonError, TryLockError};
use std::time::Duration;

#[cfg(loom)]
use loom::sync as system;
#[cfg(not(loom))]
use std::sync as system;

pub use system::atomic::{AtomicU64, Ordering};
pub use system::{Condvar, MutexGuard};

/// Pads a value to a cache line of its own to avoid false sharing: one core changes it for every
/// message while other cores read the adjacent fields.
#[derive(Debug)]
#[repr(align(64))]
pub(crate) struct CachePadded<T>(pub T);

/// A mutual exclusion lock that ignores poisoning.
#[derive(Debug, Default)]
pub struct Mutex<T>(system::Mutex<T>);

impl<T> Mutex<T> {
    /// Creates a lock around `value`.
    pub fn new(value: T) -> Self {
        Self(system::Mutex::new(value))
    }

    /// Acquires the lock, blocking until it is available.
    #[inline]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Acquires the lock if it is free. Returns `None` otherwise.
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        match self.0.try_lock() {
            Ok(guard) => Some(guard),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Returns the value without locking: `&mut self` guarantees exclusive access.
    pub(crate) fn get_mut(&mut self) -> &mut T {
        self.0.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A reader-writer lock that ignores poisoning.
#[derive(Debug, Default)]
pub struct RwLock<T>(system::RwLock<T>);

impl<T> RwLock<T> {
    /// Creates a lock around `value`.
    pub fn new(value: T) -> Self {
        Self(system::RwLock::new(value))
    }

    /// Acquires shared access, blocking while a writer holds the lock.
    pub fn read(&self) -> system::RwLockReadGuard<'_, T> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Acquires exclusive access, blocking while the lock is held.
    pub fn write(&self) -> system::RwLockWriteGuard<'_, T> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Releases the lock, blocks until `condition` is notified, and reacquires the lock. Spurious
/// wakeups are possible: the caller must re-check its condition.
pub(crate) fn wait<'a, T>(condition: &Condvar, guard: MutexGuard<'a, T>) -> MutexGuard<'a, T> {
    condition.wait(guard).unwrap_or_else(PoisonError::into_inner)
}

/// Releases the lock and blocks while `still` returns true, at most for `timeout`. Reacquires the
/// lock.
#[cfg(not(loom))]
pub fn wait_while<'a, T>(
    condition: &Condvar,
    guard: MutexGuard<'a, T>,
    timeout: Duration,
    still: impl FnMut(&mut T) -> bool,
) -> MutexGuard<'a, T> {
    let waited = condition.wait_timeout_while(guard, timeout, still);
    waited.unwrap_or_else(PoisonError::into_inner).0
}

/// Releases the lock and blocks while `still` returns true. Reacquires the lock. Under loom,
/// timeouts never elapse.
#[cfg(loom)]
pub fn wait_while<'a, T>(
    condition: &Condvar,
    mut guard: MutexGuard<'a, T>,
    _timeout: Duration,
    mut still: impl FnMut(&mut T) -> bool,
) -> MutexGuard<'a, T> {
    while still(&mut *guard) {
        guard = wait(condition, guard);
    }
    guard
}
