//! Wakes the background threads.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::base::sync::{Condvar, Mutex, wait_while};

/// Wakes one thread. Notifying costs a single load while that thread is awake.
#[derive(Debug, Default)]
pub struct Notifier {
    asleep: AtomicBool,
    notified: Mutex<bool>,
    wake: Condvar,
}

impl Notifier {
    /// Wakes the thread if it is known to sleep.
    pub fn notify(&self) {
        if self.asleep.load(Ordering::Relaxed) {
            self.notify_always();
        }
    }

    /// Wakes the thread, or makes its next sleep return at once.
    pub fn notify_always(&self) {
        *self.notified.lock() = true;
        self.wake.notify_all();
    }

    /// Blocks until notified or until `timeout` elapses. Returns true if notified.
    pub fn wait(&self, timeout: Duration) -> bool {
        let notified = self.notified.lock();
        let mut notified = wait_while(&self.wake, notified, timeout, |notified| !*notified);
        std::mem::take(&mut *notified)
    }

    /// Sets whether the thread is asleep, or about to sleep after it has checked for work one last
    /// time.
    pub(crate) fn set_asleep(&self, asleep: bool) {
        self.asleep.store(asleep, Ordering::SeqCst);
    }
}
