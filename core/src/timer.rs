//! Limits how long a client waits. Every wait for the owner, and for another thread that waits for
//! the owner, checks a [`Timer`].

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::LocalKey;
use std::time::Duration;

use spanlog_engine::base::sync::{Condvar, Mutex, MutexGuard, wait_while};
use spanlog_engine::disk::Deadline;
use spanlog_engine::error::{Error, ErrorKind, Result};

/// The longest time that one request waits for an event. Within this time the owner notices that a
/// waiting client has ended, and either of them can close.
pub const WAIT_SLICE: Duration = Duration::from_millis(100);

/// How long a call waits before it first checks for an interruption. An owner that works normally
/// answers sooner, even if the request waits for [`WAIT_SLICE`].
const FIRST_CHECK: Duration = Duration::from_millis(250);

/// How long a call with a timeout waits beyond it for the owner's answer.
pub const GRACE: Duration = Duration::from_secs(1);

thread_local! {
    /// The end of the timeout of the public call that this thread is executing, if it has one.
    static DEADLINE: Cell<Option<Deadline>> = const { Cell::new(None) };
    /// The end of the time that was given to [`with_long_call`].
    static LONG_CALL: Cell<Option<Deadline>> = const { Cell::new(None) };
    /// The argument of [`interruptible`].
    static INTERRUPTION: Cell<Option<fn() -> bool>> = const { Cell::new(None) };
    /// True while that function runs. It may call spanlog, as a signal handler in Python can.
    static IS_NESTED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `calls` so that the host can interrupt their waits for other processes and for space, for
/// example after a signal.
///
/// While a call in this thread waits for the owner of a shared store, it calls
/// `is_interrupted` about ten times per second. If that returns true, the call fails with
/// [`ErrorKind::Unresponsive`]. A push that blocks in a full queue fails with [`ErrorKind::Full`].
pub fn interruptible<T>(is_interrupted: fn() -> bool, calls: impl FnOnce() -> T) -> T {
    with_value(&INTERRUPTION, Some(is_interrupted), calls)
}

/// Returns true inside of [`interruptible`].
pub fn is_interruptible() -> bool {
    INTERRUPTION.get().is_some()
}

/// Returns true if the host wants the current call to end.
#[doc(hidden)]
#[must_use]
pub fn is_interrupted() -> bool {
    let Some(check) = INTERRUPTION.get() else { return false };
    with_value(&IS_NESTED, true, || with_value(&DEADLINE, None, check))
}

/// Returns true if this thread is executing a call inside of another one that waits.
pub fn is_nested() -> bool {
    IS_NESTED.get()
}

/// Calls `wait` with parts of `timeout` until it returns something, the timeout elapses, or the
/// host interrupts it. For bindings, which must regain control while they wait. The owner of a
/// shared store has the whole timeout to answer, not only one part.
///
/// # Errors
/// Those of `wait`.
#[doc(hidden)]
pub fn wait_in_slices<T>(
    timeout: Duration,
    mut wait: impl FnMut(Duration) -> Result<Option<T>>,
) -> Result<Option<T>> {
    if timeout.is_zero() {
        return wait(timeout);
    }
    with_timeout(timeout, |deadline| {
        let mut remaining = timeout;
        loop {
            let found = wait(remaining.min(WAIT_SLICE))?;
            remaining = deadline.remaining();
            if found.is_some() || remaining.is_zero() || is_interrupted() {
                return Ok(found);
            }
        }
    })
}

/// Runs `calls` so that their timers end at most [`GRACE`] after `timeout`. If they are a part of a
/// call with a timeout, that one applies instead. Passes its end to them.
pub fn with_timeout<T>(timeout: Duration, calls: impl FnOnce(Deadline) -> T) -> T {
    let deadline = DEADLINE.get().unwrap_or_else(|| Deadline::after(timeout));
    with_value(&DEADLINE, Some(deadline), || calls(deadline))
}

/// Runs calls on which the owner may work for up to `time`. Until then, they fail only if it does
/// not answer new connections either.
pub fn with_long_call<T>(time: Duration, calls: impl FnOnce() -> T) -> T {
    with_value(&LONG_CALL, Some(Deadline::after(time)), calls)
}

fn with_value<V: Copy, T>(key: &'static LocalKey<Cell<V>>, value: V, run: impl FnOnce() -> T) -> T {
    struct Restore<V: Copy + 'static>(&'static LocalKey<Cell<V>>, V);
    impl<V: Copy> Drop for Restore<V> {
        fn drop(&mut self) {
            self.0.set(self.1);
        }
    }
    let _restore = Restore(key, key.replace(value));
    run()
}

/// Decides whether one call continues to wait.
pub struct Timer<'a> {
    root: &'a Path,
    timeout: Duration,
    is_closed: &'a AtomicBool,
    deadline: Cell<Deadline>,
    next_check: Cell<Deadline>,
    was_interrupted: Cell<bool>,
}

impl<'a> Timer<'a> {
    /// Starts a timer that ends after `timeout`, or once `is_closed` is set.
    pub fn start(root: &'a Path, timeout: Duration, is_closed: &'a AtomicBool) -> Self {
        let end = Deadline::after(timeout);
        let deadline = DEADLINE.get().map_or(end, |outer| end.earlier(outer.extended(GRACE)));
        Self {
            root,
            timeout,
            is_closed,
            deadline: Cell::new(deadline),
            next_check: Cell::new(Deadline::after(FIRST_CHECK)),
            was_interrupted: Cell::new(false),
        }
    }

    /// Returns true if the call may continue to wait.
    pub fn is_running(&self) -> bool {
        if !self.was_interrupted.get() && self.next_check.get().remaining().is_zero() {
            self.was_interrupted.set(is_interrupted());
            self.next_check.set(Deadline::after(WAIT_SLICE / 2));
        }
        !self.was_interrupted.get()
            && !self.is_closed.load(Ordering::SeqCst)
            && !self.deadline.get().remaining().is_zero()
    }

    /// Like [`Timer::is_running`], but starts the timer of a long call again, and calls `probe`. If
    /// the owner does not answer that either, it uses up the new time.
    pub fn is_running_or_renewed(&self, probe: impl FnOnce()) -> bool {
        if self.is_running() {
            return true;
        }
        if LONG_CALL.get().is_none_or(|end| end.remaining().is_zero()) {
            return false;
        }
        self.deadline.set(Deadline::after(self.timeout));
        probe();
        self.is_running()
    }

    /// Fails unless the call may continue to wait.
    pub fn check(&self) -> Result<()> {
        if self.is_running() {
            return Ok(());
        }
        let error = if self.is_closed.load(Ordering::SeqCst) {
            Error::new(ErrorKind::Closed, "the handle was closed")
        } else if self.was_interrupted.get() {
            Error::new(ErrorKind::Unresponsive, "interrupted while waiting for the owner")
        } else {
            let text = format!(
                "the owner did not answer in time (owner_timeout is {:?}): resume or end the \
                 process that has locked .spanlog",
                self.timeout
            );
            Error::new(ErrorKind::Unresponsive, text)
        };
        Err(error.at(self.root))
    }
}

/// A lock that is held during calls of the owner. Other threads wait only while their timer runs.
#[derive(Debug, Default)]
pub struct TimedMutex<T> {
    state: Mutex<LockState>,
    released: Condvar,
    /// Locked only by the thread that has set `is_locked`.
    value: Mutex<T>,
}

#[derive(Debug, Default)]
struct LockState {
    is_locked: bool,
    waiters: usize,
}

pub struct TimedGuard<'a, T> {
    mutex: &'a TimedMutex<T>,
    value: MutexGuard<'a, T>,
}

impl<T> TimedMutex<T> {
    /// Acquires the lock. Fails like [`Timer::check`]. The timer is used only if the lock is held.
    pub fn lock<'a>(&self, timer: impl Deref<Target = Timer<'a>>) -> Result<TimedGuard<'_, T>> {
        let mut state = self.state.lock();
        while state.is_locked {
            // The check may call the host, which may use this lock.
            drop(state);
            timer.check()?;
            state = self.state.lock();
            state.waiters += 1;
            state = wait_while(&self.released, state, WAIT_SLICE, |state| state.is_locked);
            state.waiters -= 1;
        }
        state.is_locked = true;
        drop(state);
        Ok(TimedGuard { mutex: self, value: self.value.lock() })
    }
}

impl<T> Deref for TimedGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for TimedGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

impl<T> Drop for TimedGuard<'_, T> {
    fn drop(&mut self) {
        let mut state = self.mutex.state.lock();
        debug_assert!(state.is_locked, "a guard exists only while the lock is held");
        state.is_locked = false;
        if state.waiters > 0 {
            self.mutex.released.notify_one();
        }
    }
}
