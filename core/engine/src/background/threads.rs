//! Background threads, one per step. Only this file and `disk/pool.rs` start threads or sleep.
#![allow(clippy::disallowed_methods)]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::background::{Next, Step};
use crate::base::notifier::Notifier;
use crate::disk::Clock;
use crate::error::{Error, ErrorKind, Result};
use crate::log::Poison;

/// The longest sleep. A step runs at least this often, even if the clock jumps.
const MAX_SLEEP: Duration = Duration::from_millis(1000);

/// The first sleep of an idle thread. It limits the delay if an appender did not notice that the
/// thread was going to sleep.
const FIRST_SLEEP: Duration = Duration::from_millis(10);

/// How long a thread without work lets new work gather before it runs again. Otherwise a busy
/// appender would wake it for nearly every message, at the cost of two context switches and a
/// system call.
const GATHER_DELAY: Duration = Duration::from_millis(1);

/// Delay in milliseconds before a failed step runs again.
const RETRY_MS: u64 = 1000;

/// How often a thread checks during that delay whether it has to stop, in milliseconds.
const STOP_CHECK_MS: u64 = 20;

/// The background threads of one store.
#[derive(Debug)]
pub struct Workers {
    root: PathBuf,
    clock: Arc<Clock>,
    /// Set when a step panics.
    poison: Poison,
    stop: Arc<AtomicBool>,
    /// The threads, each with the notifier that wakes it.
    threads: Vec<(Arc<Notifier>, JoinHandle<()>)>,
}

/// A step and what its thread needs to run it.
struct Worker {
    name: &'static str,
    step: Step,
    clock: Arc<Clock>,
    poison: Poison,
    notifier: Arc<Notifier>,
    stop: Arc<AtomicBool>,
    /// The last error that was logged. The same error is not logged again.
    failure: Option<String>,
}

impl Workers {
    /// Prepares to work for the store at `root`. `poison` is set when a step panics.
    #[must_use]
    pub fn new(root: &Path, clock: &Arc<Clock>, poison: &Poison) -> Self {
        let root = root.to_owned();
        let clock = Arc::clone(clock);
        let poison = poison.clone();
        Self { root, clock, poison, stop: Arc::default(), threads: Vec::new() }
    }

    /// Runs `step` on a thread of its own until [`Workers::stop`].
    ///
    /// # Errors
    /// `Io` if the system cannot start a thread.
    pub fn spawn(
        &mut self,
        name: &'static str,
        notifier: &Arc<Notifier>,
        step: Step,
    ) -> Result<()> {
        let worker = Worker {
            name,
            step,
            clock: Arc::clone(&self.clock),
            poison: self.poison.clone(),
            notifier: Arc::clone(notifier),
            stop: Arc::clone(&self.stop),
            failure: None,
        };
        let thread = spawn(name, &self.root, move || worker.work())?;
        self.threads.push((Arc::clone(notifier), thread));
        Ok(())
    }

    /// Signals all threads to stop, wakes them, and waits until they have ended.
    pub fn stop(&mut self) {
        self.stop.store(true, Ordering::Release);
        for (notifier, _) in &self.threads {
            notifier.notify_always();
        }
        for (_, thread) in self.threads.drain(..) {
            // The thread has already caught and reported the panic of its step.
            drop(thread.join());
        }
    }
}

impl Worker {
    fn work(mut self) {
        while !self.is_stopping() {
            match self.run() {
                Next::Again => {}
                Next::Soon => drop(self.sleep(GATHER_DELAY)),
                Next::At(_) if self.failure.is_some() => self.wait_for_retry(),
                Next::At(time) => self.sleep_until(time),
                Next::Idle => self.idle(),
            }
        }
    }

    /// Sleeps until notified. The thread marks itself as asleep before it checks for work one last
    /// time, so that a caller that adds work afterwards notifies it.
    fn idle(&mut self) {
        self.notifier.set_asleep(true);
        for timeout in [FIRST_SLEEP, MAX_SLEEP] {
            if self.run() != Next::Idle || self.sleep(timeout) {
                break;
            }
        }
        self.notifier.set_asleep(false);
    }

    /// Sleeps until notified or until `timeout` elapses. Does not sleep once the thread has to
    /// stop, because the notification for that may have been consumed already. Returns true if the
    /// thread should check for work immediately.
    fn sleep(&self, timeout: Duration) -> bool {
        self.is_stopping() || self.notifier.wait(timeout)
    }

    fn is_stopping(&self) -> bool {
        self.stop.load(Ordering::Acquire)
    }

    /// Waits before a failed step runs again. Notifications do not shorten the delay.
    fn wait_for_retry(&self) {
        for _ in 0..RETRY_MS / STOP_CHECK_MS {
            if self.is_stopping() {
                return;
            }
            std::thread::sleep(Duration::from_millis(STOP_CHECK_MS));
        }
    }

    fn sleep_until(&mut self, time: i64) {
        let left = time.saturating_sub(self.clock.now_ms());
        let timeout = Duration::from_millis(u64::try_from(left).unwrap_or(0)).min(MAX_SLEEP);
        self.notifier.set_asleep(true);
        self.sleep(timeout);
        self.notifier.set_asleep(false);
    }

    /// Runs the step once. Logs an error, and returns when to try again.
    fn run(&mut self) -> Next {
        let now = self.clock.now_ms();
        let step = &mut self.step;
        let outcome = catch_unwind(AssertUnwindSafe(|| step(now)));
        let outcome = outcome.unwrap_or_else(|_| {
            let text = format!("the background step {} panicked", self.name);
            self.poison.set(&text);
            self.stop.store(true, Ordering::Release);
            Err(Error::new(ErrorKind::Poisoned, text))
        });
        match outcome {
            Ok(next) => {
                self.failure = None;
                next
            }
            Err(error) => {
                self.report(&error);
                Next::At(now.saturating_add_unsigned(RETRY_MS))
            }
        }
    }

    fn report(&mut self, error: &Error) {
        let text = error.to_string();
        if self.failure.as_ref() != Some(&text) {
            log::warn!("background step {}: {text}", self.name);
            self.failure = Some(text);
        }
    }
}

/// Starts a thread for the store at `root`.
///
/// # Errors
/// `Io` if the system cannot start a thread.
pub fn spawn(
    name: &str,
    root: &Path,
    run: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>> {
    let thread = std::thread::Builder::new().name(format!("spanlog-{name}")).spawn(run);
    thread.map_err(|source| Error::io("start a thread for the store", root, source))
}
