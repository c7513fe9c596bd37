//! The pool of a simulated machine. A seed decides when its calls run, and in which order.
//!
//! Only one thread runs at a time, so a seed repeats. A call normally runs in the thread of a
//! caller that waits. While a disk is slow or frozen, each call gets a thread, which is suspended
//! when it reaches that disk. Time passes only if a caller waits and no call can continue.

use std::cell::RefCell;
use std::fmt;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use fastrand::Rng;
use spanlog::internal::disk::Clock;
use spanlog::internal::{Call, Pool};

use crate::fault_disk::Operation;

/// A frozen disk thaws once callers have waited this long in one step, or they would wait forever.
/// It is longer than a store waits for a disk that it does not need.
const THAW_MS: i64 = 25_000;

/// A disk that holds up calls.
#[derive(Clone, Debug)]
pub enum Delay {
    /// Changes and flushes below the path do not return.
    Frozen(PathBuf),
    /// The device completes nothing. Flushes and reads of files wait, and the cache does the rest.
    Stopped(PathBuf),
    /// Each call below the path that needs the device takes up to this many milliseconds.
    Slow(PathBuf, i64),
}

/// What a call of a disk waits for.
#[derive(Clone, Copy, Debug)]
enum Wake {
    Thaw,
    /// A steady time.
    At(i64),
}

/// A call that has not returned.
enum Unfinished {
    Queued(Call),
    Suspended(Wake, CallThread),
}

/// The thread of a call, as the scheduler sees it.
struct CallThread {
    resume: Sender<()>,
    /// Disconnected when the call has returned.
    suspended: Receiver<Wake>,
    handle: JoinHandle<()>,
}

thread_local! {
    /// In the thread of a call: the other ends of the channels of its [`CallThread`].
    static CHANNELS: RefCell<Option<(Sender<Wake>, Receiver<()>)>> = const { RefCell::new(None) };
    /// See [`before_each_call`].
    static HOOK: RefCell<Option<Hook>> = const { RefCell::new(None) };
}

type Hook = Box<dyn FnMut(&Path)>;

/// Runs `work`, and `hook` before each call that it makes to a disk with a scheduler. Calls of the
/// pool are left out: they may belong to another process.
pub fn before_each_call<T>(hook: impl FnMut(&Path) + 'static, work: impl FnOnce() -> T) -> T {
    HOOK.set(Some(Box::new(hook)));
    let outcome = work();
    HOOK.set(None);
    outcome
}

/// Runs the calls of all processes of a machine.
pub struct Scheduler {
    clock: Arc<Clock>,
    state: Mutex<State>,
}

struct State {
    rng: Rng,
    /// The chance in percent that a call runs before anybody waits for it.
    eagerness: u32,
    unfinished: Vec<Unfinished>,
    delay: Option<Delay>,
    /// The time for which callers have waited since the step began.
    waited_ms: i64,
    /// The processes were killed. What they still do takes no time.
    is_stopped: bool,
}

impl State {
    fn is_awake(&self, wake: Wake, now_ms: i64) -> bool {
        match (wake, &self.delay) {
            (Wake::Thaw, Some(Delay::Frozen(_) | Delay::Stopped(_))) => false,
            (Wake::At(time_ms), Some(Delay::Slow(..))) => time_ms <= now_ms,
            _ => true,
        }
    }
}

impl Scheduler {
    /// Creates a scheduler that advances a manual clock.
    pub fn new(clock: &Arc<Clock>, mut rng: Rng) -> Arc<Self> {
        let eagerness = [0, 50, 100][rng.usize(..3)];
        let unfinished = Vec::new();
        let state =
            State { rng, eagerness, unfinished, delay: None, waited_ms: 0, is_stopped: false };
        Arc::new(Self { clock: Arc::clone(clock), state: Mutex::new(state) })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the lock is not held during a call")
    }

    /// Lets a disk hold up calls, instead of the one that did so before.
    pub fn set_delay(&self, delay: Option<Delay>) {
        self.state().delay = None;
        self.run_ready();
        self.state().delay = delay;
    }

    /// Returns true if `path` is on a frozen disk.
    pub fn is_frozen(&self, path: &Path) -> bool {
        matches!(&self.state().delay, Some(Delay::Frozen(mount)) if path.starts_with(mount))
    }

    /// Returns a disk that has requests to complete, and a number that grows as it does.
    pub fn progress(&self) -> Option<(PathBuf, u64)> {
        match self.state().delay.clone()? {
            Delay::Frozen(_) => None,
            Delay::Stopped(mount) => Some((mount, 0)),
            Delay::Slow(mount, _) => Some((mount, self.clock.steady_ms().unsigned_abs())),
        }
    }

    /// Returns the time for which callers have waited since [`Scheduler::begin_step`].
    pub fn waited_ms(&self) -> i64 {
        self.state().waited_ms
    }

    /// Lets some calls run for which nobody waits, and starts to measure the next step.
    pub fn begin_step(&self) {
        while self.is_eager() && self.run_one() {}
        self.state().waited_ms = 0;
    }

    /// Runs all calls as far as their disks allow.
    pub fn run_ready(&self) {
        while self.run_one() {}
    }

    /// Completes the calls of processes that have ended, and returns the scheduler for the next
    /// ones. Requires: these get a copy of the disks, on which the calls never happen.
    pub fn stop(&self) -> Arc<Self> {
        let mut state = self.state();
        let next = Self::new(&self.clock, state.rng.fork());
        next.state().delay = state.delay.take();
        state.is_stopped = true;
        drop(state);
        self.run_ready();
        next
    }

    /// Blocks for as long as an operation waits for the disk of `path`.
    pub fn hold_up(&self, operation: Operation, path: &Path) {
        HOOK.with_borrow_mut(|hook| {
            if let Some(hook) = hook {
                hook(path);
            }
        });
        let Some(wake) = self.wake_of(operation, path) else { return };
        let was_suspended = CHANNELS.with_borrow(|channels| {
            let Some((suspended, resume)) = channels else { return false };
            suspended.send(wake).expect("the scheduler waits for the call");
            resume.recv().expect("the scheduler completes each call");
            true
        });
        if was_suspended {
            return;
        }
        let end_ms = if let Wake::At(time_ms) = wake { time_ms } else { i64::MAX };
        self.run_until(end_ms, &mut || self.state().is_awake(wake, self.clock.steady_ms()));
    }

    fn wake_of(&self, operation: Operation, path: &Path) -> Option<Wake> {
        let state = &mut *self.state();
        let is_flush = matches!(operation, Operation::Sync | Operation::SyncDir);
        let needs_device = is_flush || matches!(operation, Operation::Create | Operation::Replace);
        match state.delay.as_ref()? {
            Delay::Frozen(mount) if path.starts_with(mount) => {
                (is_flush || operation.changes()).then_some(Wake::Thaw)
            }
            Delay::Stopped(mount) if path.starts_with(mount) => {
                (needs_device || operation == Operation::ReadAt).then_some(Wake::Thaw)
            }
            Delay::Slow(mount, most_ms) if path.starts_with(mount) && needs_device => {
                Some(Wake::At(self.clock.steady_ms() + state.rng.i64(0..=*most_ms)))
            }
            _ => None,
        }
    }

    fn is_eager(&self) -> bool {
        let mut state = self.state();
        state.is_stopped || state.rng.u32(..100) < state.eagerness
    }

    /// Runs calls and lets time pass, until `is_done` or until the steady time `end_ms`.
    fn run_until(&self, end_ms: i64, is_done: &mut dyn FnMut() -> bool) {
        while !is_done() {
            if !self.run_one() && !self.advance(end_ms) {
                return;
            }
        }
    }

    /// Advances the clock to the next event. Returns false if it has already reached `end_ms`.
    fn advance(&self, end_ms: i64) -> bool {
        let now_ms = self.clock.steady_ms();
        let mut state = self.state();
        if now_ms >= end_ms || state.is_stopped {
            return false;
        }
        let is_frozen = matches!(state.delay, Some(Delay::Frozen(_) | Delay::Stopped(_)));
        let mut next_ms = end_ms;
        if is_frozen {
            next_ms = next_ms.min(now_ms + THAW_MS - state.waited_ms);
        }
        for call in &state.unfinished {
            if let Unfinished::Suspended(Wake::At(time_ms), _) = call {
                next_ms = next_ms.min(*time_ms);
            }
        }
        self.clock.advance(next_ms - now_ms);
        state.waited_ms += next_ms - now_ms;
        if is_frozen && state.waited_ms >= THAW_MS {
            state.delay = None;
        }
        true
    }

    /// Runs a random call until it returns or waits for its disk. Returns false if none can run.
    fn run_one(&self) -> bool {
        let now_ms = self.clock.steady_ms();
        let mut state = self.state();
        let mut ready = Vec::new();
        for (at, call) in state.unfinished.iter().enumerate() {
            match call {
                Unfinished::Suspended(wake, _) if !state.is_awake(*wake, now_ms) => {}
                _ => ready.push(at),
            }
        }
        let Some(at) = state.rng.choice(ready) else { return false };
        let call = state.unfinished.remove(at);
        let may_block = state.delay.is_some();
        drop(state);
        match call {
            Unfinished::Queued(call) if may_block => self.resume(CallThread::new(call)),
            Unfinished::Queued(call) => {
                let hook = HOOK.take();
                call()();
                HOOK.set(hook);
            }
            Unfinished::Suspended(_, thread) => self.resume(thread),
        }
        true
    }

    fn resume(&self, thread: CallThread) {
        thread.resume.send(()).expect("the thread is suspended");
        match thread.suspended.recv() {
            Ok(wake) => self.state().unfinished.push(Unfinished::Suspended(wake, thread)),
            Err(_) => thread.handle.join().unwrap_or_else(|panic| resume_unwind(panic)),
        }
    }
}

impl CallThread {
    /// Starts a thread that is suspended before it makes `call`.
    fn new(call: Call) -> Self {
        let (resume, resumed) = channel();
        let (suspend, suspended) = channel();
        let handle = thread::spawn(move || {
            resumed.recv().expect("the scheduler completes each call");
            CHANNELS.set(Some((suspend, resumed)));
            call()();
        });
        Self { resume, suspended, handle }
    }
}

impl Pool for Scheduler {
    fn start(&self, call: Call) {
        self.state().unfinished.push(Unfinished::Queued(call));
        while self.is_eager() && self.run_one() {}
    }

    fn wait(&self, timeout: Duration, block: &mut dyn FnMut(Duration) -> bool) {
        let timeout_ms = i64::try_from(timeout.as_millis()).expect("callers wait in slices");
        self.run_until(self.clock.steady_ms() + timeout_ms, &mut || block(Duration::ZERO));
    }
}

impl fmt::Debug for Scheduler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scheduler").finish_non_exhaustive()
    }
}
