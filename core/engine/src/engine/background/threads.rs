//! The threads that run steps. Only this file and `disk/pool.rs` start threads or sleep.
//!
//! A step that has work gets a thread of its own, so it never waits for another one. Without work
//! it *rests*, and its thread ends. What remains is the timer thread. It runs no step, and so can
//! always start a thread for one that is notified. Every few seconds it starts a *round*, which
//! runs each resting step once: nothing notifies them if a disk fills up or the clock is set.
#![allow(clippy::disallowed_methods)]

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::base::notifier::{Notifier, Urgency};
use crate::base::sync::Mutex;
use crate::disk::{Clock, Deadline, start_thread};
use crate::engine::background::{Next, Step};
use crate::error::{Error, ErrorKind, Result};
use crate::log::Status;

/// Time between two rounds. A resting step runs this often, even if the clock jumps. It is
/// slightly more than half of the default `clean_interval`, so that cleaning is due in a round.
pub const ROUND_INTERVAL: Duration = Duration::from_millis(5050);

/// The longest sleep of a step that has a thread.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// How long a step keeps its thread and its timer after the last notification.
const ACTIVE_TIME: Duration = Duration::from_secs(4);

/// How long a thread without work lets new work gather before it runs again. Otherwise a busy
/// appender would wake it for nearly every message, at the cost of two context switches and a
/// system call.
const GATHER_DELAY: Duration = Duration::from_millis(1);

/// Delay before a failed step runs again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Delay before the timer thread tries again to start a thread.
const START_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The background threads of one store.
#[derive(Debug)]
pub struct Workers {
    root: PathBuf,
    shared: Arc<Shared>,
    /// The steps that were added, until the timer thread takes them.
    added: Vec<Arc<Worker>>,
    timer: Option<JoinHandle<()>>,
}

/// What all threads of a store use.
#[derive(Debug)]
struct Shared {
    clock: Arc<Clock>,
    /// Set when a step panics.
    status: Arc<Status>,
    stop: AtomicBool,
    /// Wakes the timer thread.
    timer: Arc<Notifier>,
}

/// A step and what a thread needs to run it.
struct Worker {
    name: &'static str,
    shared: Arc<Shared>,
    notifier: Arc<Notifier>,
    only_polls: Box<dyn Fn() -> bool + Send + Sync>,
    has_thread: AtomicBool,
    /// Whether the last run allows the step to rest.
    may_rest: AtomicBool,
    /// Locked by its own thread as long as that lives, or during a run by another one.
    state: Mutex<State>,
}

struct State {
    step: Step,
    /// When to run it again.
    next: Next,
    /// The error of the last run. The same error is not logged again.
    failure: Option<String>,
    /// When it may run again after an error.
    retry: Deadline,
}

impl Workers {
    /// Prepares to work for the store at `root`. `poison` is set when a step panics.
    #[must_use]
    pub fn new(root: &Path, clock: &Arc<Clock>, status: &Arc<Status>) -> Self {
        let shared = Arc::new(Shared {
            clock: Arc::clone(clock),
            status: Arc::clone(status),
            stop: AtomicBool::new(false),
            timer: Arc::default(),
        });
        Self { root: root.to_owned(), shared, added: Vec::new(), timer: None }
    }

    /// Adds a step. `only_polls` returns true if the time that the step has returned is only that
    /// of a routine check, which may wait for the next round unless the step is notified.
    pub fn add(
        &mut self,
        name: &'static str,
        notifier: &Arc<Notifier>,
        step: Step,
        only_polls: impl Fn() -> bool + Send + Sync + 'static,
    ) {
        assert!(self.timer.is_none(), "steps are added before they start");
        let retry = Deadline::after(Duration::ZERO);
        self.added.push(Arc::new(Worker {
            name,
            shared: Arc::clone(&self.shared),
            notifier: Arc::clone(notifier),
            only_polls: Box::new(only_polls),
            has_thread: AtomicBool::new(false),
            may_rest: AtomicBool::new(false),
            state: Mutex::new(State { step, next: Next::Again, failure: None, retry }),
        }));
    }

    /// Runs the steps until [`Workers::stop`].
    ///
    /// # Errors
    /// `Io` if the system cannot start a thread.
    pub fn start(&mut self) -> Result<()> {
        let shared = Arc::clone(&self.shared);
        let workers = std::mem::take(&mut self.added);
        self.timer = Some(spawn("timer", &self.root, move || shared.run_timer(&workers))?);
        Ok(())
    }

    /// Signals all threads to stop, wakes them, and waits until they have ended.
    pub fn stop(&mut self) {
        self.shared.stop.store(true, Ordering::Release);
        self.shared.timer.notify_always();
        // The threads have already caught and reported the panics of their steps.
        drop(self.timer.take().map(JoinHandle::join));
    }
}

impl Shared {
    fn is_stopping(&self) -> bool {
        self.stop.load(Ordering::Acquire)
    }

    /// The timer thread. If the system has no more threads, it runs the steps itself.
    fn run_timer(&self, workers: &[Arc<Worker>]) {
        let mut next_round = Deadline::after(ROUND_INTERVAL);
        let mut threads: Vec<JoinHandle<()>> = Vec::new();
        while !self.is_stopping() {
            for ended in threads.extract_if(.., |thread| thread.is_finished()) {
                drop(ended.join());
            }
            if next_round.remaining().is_zero() {
                next_round = Deadline::after(ROUND_INTERVAL);
                threads.extend(start_round(workers));
            }
            let mut timeout = next_round.remaining();
            for worker in workers.iter().filter(|worker| worker.needs_thread()) {
                match worker.start() {
                    Some(thread) => threads.push(thread),
                    None => timeout = timeout.min(START_RETRY_DELAY),
                }
            }
            self.timer.wait(timeout);
        }
        for worker in workers {
            worker.notifier.raise(Urgency::Stop);
        }
        for thread in threads {
            drop(thread.join());
        }
    }
}

/// Runs each resting step once. If one of them hangs, the next round leaves it out.
fn start_round(workers: &[Arc<Worker>]) -> Option<JoinHandle<()>> {
    let moved = workers.to_vec();
    let thread = start_thread("round", move || run_round(&moved));
    if thread.is_err() {
        run_round(workers);
    }
    thread.ok()
}

fn run_round(workers: &[Arc<Worker>]) {
    for worker in workers {
        if let Some(mut state) = worker.state.try_lock() {
            worker.run(&mut state);
            if worker.needs_thread() {
                worker.shared.timer.notify_always();
            }
        }
    }
}

impl Worker {
    fn needs_thread(&self) -> bool {
        !self.has_thread.load(Ordering::Acquire)
            && (!self.may_rest.load(Ordering::Acquire)
                || self.notifier.is_pending(Urgency::Activity))
    }

    /// Starts the thread of this step. If that fails, runs the step if it is due.
    fn start(self: &Arc<Self>) -> Option<JoinHandle<()>> {
        self.has_thread.store(true, Ordering::Release);
        let worker = Arc::clone(self);
        if let Ok(thread) = start_thread(self.name, move || worker.work()) {
            return Some(thread);
        }
        self.has_thread.store(false, Ordering::Release);
        let mut state = self.state.try_lock()?;
        let (least, timeout) = self.pause(&state);
        let is_retry_due = state.failure.is_some() && state.retry.remaining().is_zero();
        if timeout <= GATHER_DELAY || is_retry_due || self.notifier.is_pending(least) {
            self.notifier.take();
            self.run(&mut state);
        }
        self.notifier.forward_to(&self.shared.timer);
        None
    }

    /// The thread of this step.
    fn work(&self) {
        let mut state = self.state.lock();
        let mut active = Deadline::after(Duration::ZERO);
        while !self.shared.is_stopping() {
            let (least, timeout) = self.pause(&state);
            if !timeout.is_zero() {
                self.notifier.sleep(least, timeout.min(MAX_SLEEP));
            }
            if self.notifier.take() {
                active = Deadline::after(ACTIVE_TIME);
            }
            self.run(&mut state);
            if self.may_rest.load(Ordering::Acquire) && active.remaining().is_zero() {
                break;
            }
        }
        self.notifier.forward_to(&self.shared.timer);
        drop(state);
        self.has_thread.store(false, Ordering::Release);
        // The step may have been notified since its last run.
        self.shared.timer.notify_always();
    }

    /// Returns the notifications that end the pause before the next run, and its length.
    fn pause(&self, state: &State) -> (Urgency, Duration) {
        match state.next {
            _ if state.failure.is_some() => (Urgency::Stop, RETRY_DELAY),
            Next::Again => (Urgency::Activity, Duration::ZERO),
            Next::Soon => (Urgency::Awaited, GATHER_DELAY),
            Next::At(time_ms) => {
                let left_ms = time_ms.saturating_sub(self.shared.clock.now_ms());
                (Urgency::Work, Duration::from_millis(u64::try_from(left_ms).unwrap_or(0)))
            }
            Next::Idle => (Urgency::Work, Duration::MAX),
        }
    }

    /// Runs the step once, unless the threads have to stop. Logs an error.
    fn run(&self, state: &mut State) {
        let shared = &self.shared;
        if shared.is_stopping() {
            return;
        }
        let outcome = catch_unwind(AssertUnwindSafe(|| (state.step)(shared.clock.now_ms())));
        let outcome = outcome.unwrap_or_else(|_| {
            let text = format!("the background step {} panicked", self.name);
            shared.status.poison(&text);
            shared.stop.store(true, Ordering::Release);
            Err(Error::new(ErrorKind::Poisoned, text))
        });
        let failure = outcome.as_ref().err().map(Error::to_string);
        if let Some(text) = &failure {
            if failure != state.failure {
                log::warn!("background step {}: {text}", self.name);
            }
            state.retry = Deadline::after(RETRY_DELAY);
        }
        state.failure = failure;
        state.next = outcome.unwrap_or(Next::Again);
        // A distant time is rounded to the rounds.
        let may_rest = self.pause(state).1 >= ROUND_INTERVAL / 2
            || matches!(state.next, Next::At(_)) && (self.only_polls)();
        self.may_rest.store(may_rest, Ordering::Release);
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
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
    start_thread(name, run)
        .map_err(|source| Error::io("start a thread for the store", root, source))
}

#[cfg(all(test, not(loom)))]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn a_step_that_hangs_in_a_round_stops_no_other() {
        let clock = Arc::new(Clock::manual(0));
        let mut workers = Workers::new(Path::new("/"), &clock, &Arc::default());
        let (entered, has_entered) = channel();
        let (release, released) = channel::<()>();
        let hang = Box::new(move |_| {
            if std::thread::current().name() == Some("spanlog-round") {
                entered.send(()).unwrap();
                released.recv().unwrap_err();
            }
            Ok(Next::Idle)
        });
        workers.add("hang", &Arc::default(), hang, || false);
        let (ran, has_run) = channel();
        let other = Box::new(move |_| {
            ran.send(std::thread::current().name().unwrap().to_owned()).unwrap();
            Ok(Next::Idle)
        });
        let notifier = Arc::default();
        workers.add("other", &notifier, other, || false);
        workers.start().unwrap();
        has_entered.recv().unwrap();
        has_run.try_iter().for_each(drop);
        notifier.notify();
        assert!(has_run.iter().any(|thread| thread == "spanlog-other"));
        drop(release);
        workers.stop();
    }
}
