//! Threads for calls to a disk that may never return. The operating system cannot cancel such a
//! call, so a caller can only stop waiting if another thread makes it.
#![allow(clippy::disallowed_methods)]

use std::cell::Cell;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use super::os::{ForkDelay, check_room_for_thread, without_signals};
use super::{Deadline, process_number};
use crate::base::sync::Mutex;

/// Work for another thread.
pub type Job = Box<dyn FnOnce() + Send>;

/// Calls a disk, and returns the job that passes the result to the caller.
pub type Call = Box<dyn FnOnce() -> Job + Send>;

/// How long the jobs of `run_all` may wait for each other.
const TURN_TIME: Duration = Duration::from_millis(20);

/// A thread that has had no job for this long ends when another one gets the next job.
const KEEP_TIME: Duration = Duration::from_secs(2);

/// A thread that waits for a job, and until when it is kept.
type Idle = (Sender<Job>, Deadline);

thread_local! {
    static IS_POOLED: Cell<bool> = const { Cell::new(false) };
    /// Set when a thread ends, and dropped after the standard library has cleaned up.
    static ENDING: Cell<Option<ForkDelay>> = const { Cell::new(None) };
}

/// Makes the calls of one store or record queue for which the caller may stop waiting. Calls may
/// run at any later time, in any order, or never.
pub trait Pool: Send + Sync + Debug {
    /// Has `call` made, and then the job that it returns.
    fn start(&self, call: Call);

    /// Lets calls progress until `block` returns true, or for `timeout`. `block` checks the
    /// caller's condition, and waits for it at most as long as its argument says.
    fn wait(&self, timeout: Duration, block: &mut dyn FnMut(Duration) -> bool) {
        block(timeout);
    }

    /// Lets each thread end once it is idle.
    fn close(&self) {}
}

impl dyn Pool {
    /// Has `work` done. The receiver is disconnected if it panics.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Receiver<T> {
        let (sender, receiver) = channel();
        self.start(Box::new(move || {
            let _marker = PooledMarker::set();
            let outcome = work();
            Box::new(move || drop(sender.send(outcome)))
        }));
        receiver
    }

    /// Runs jobs that normally take microseconds. One thread runs them in turn, so that few threads
    /// wake up. If it is slow, each remaining job gets another one.
    pub(crate) fn run_all(&self, jobs: Vec<Job>) {
        if jobs.is_empty() {
            return;
        }
        let queue = Arc::new(Mutex::new(VecDeque::from(jobs)));
        let jobs = std::iter::from_fn(move || queue.lock().pop_front());
        let in_turn = jobs.clone();
        let done = self.run(move || in_turn.for_each(|job| job()));
        if self.receive(&done, TURN_TIME).is_err() {
            jobs.for_each(|job| drop(self.run(job)));
        }
    }

    /// Waits for the result of a call, at most for `timeout`.
    pub(crate) fn receive<T>(
        &self,
        receiver: &Receiver<T>,
        timeout: Duration,
    ) -> Result<T, RecvTimeoutError> {
        let mut received = Err(RecvTimeoutError::Timeout);
        self.wait(timeout, &mut |time| {
            received = receiver.recv_timeout(time);
            !matches!(received, Err(RecvTimeoutError::Timeout))
        });
        received
    }

    /// Lets calls progress for `time`.
    pub(crate) fn pause(&self, time: Duration) {
        self.wait(time, &mut |time| {
            sleep(time);
            false
        });
    }
}

/// Returns true if the calling thread is making a call of a pool.
pub(crate) fn is_pooled() -> bool {
    IS_POOLED.get()
}

/// Makes [`is_pooled`] true until it is dropped.
struct PooledMarker {
    was_pooled: bool,
}

impl PooledMarker {
    fn set() -> Self {
        Self { was_pooled: IS_POOLED.replace(true) }
    }
}

impl Drop for PooledMarker {
    fn drop(&mut self) {
        IS_POOLED.set(self.was_pooled);
    }
}

/// The pool of a disk that cannot hang. It makes each call at once, in the calling thread.
#[derive(Debug)]
pub(super) struct Immediate;

impl Pool for Immediate {
    fn start(&self, call: Call) {
        call()();
    }
}

/// A pool of threads. They are started when they are needed, and the last one ends with the pool.
#[derive(Debug)]
pub(super) struct Threads {
    this: Weak<Self>,
    /// The process that owns the threads. A forked child has none of them.
    process: u32,
    /// The threads that wait for a job. `None` once the pool is closed.
    idle: Mutex<Option<Vec<Idle>>>,
}

impl Pool for Threads {
    /// Makes the call in the calling thread if the system cannot start another one.
    fn start(&self, call: Call) {
        let Some(thread) = self.take_idle().or_else(start_pooled) else { return call()() };
        let pool = Weak::clone(&self.this);
        let idle = thread.clone();
        let job = move || {
            let reply = call();
            // First, so that the caller's next call finds this thread.
            put_back(&pool, idle);
            reply();
        };
        thread.send(Box::new(job)).expect("an idle thread waits for a job");
    }

    fn close(&self) {
        if self.process == process_number() {
            *self.idle.lock() = None;
        }
    }
}

impl Threads {
    /// Creates a pool without threads.
    pub(super) fn new() -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            process: process_number(),
            idle: Mutex::new(Some(Vec::new())),
        })
    }

    fn take_idle(&self) -> Option<Sender<Job>> {
        if self.process != process_number() {
            return None;
        }
        let mut idle = self.idle.lock();
        let idle = idle.as_mut()?;
        let (thread, _) = idle.pop()?;
        idle.retain(|(_, kept)| !kept.remaining().is_zero());
        Some(thread)
    }
}

/// Returns a receiver that already has its value.
pub(crate) fn ready<T>(value: T) -> Receiver<T> {
    let (sender, receiver) = channel();
    drop(sender.send(value));
    receiver
}

fn put_back(pool: &Weak<Threads>, thread: Sender<Job>) {
    if let Some(pool) = pool.upgrade().filter(|pool| pool.process == process_number())
        && let Some(idle) = pool.idle.lock().as_mut()
    {
        idle.push((thread, Deadline::after(KEEP_TIME)));
    }
}

fn start_pooled() -> Option<Sender<Job>> {
    let (sender, jobs) = channel::<Job>();
    start_thread("disk", move || {
        for job in jobs {
            job();
        }
    })
    .ok()?;
    Some(sender)
}

/// Starts the thread `spanlog-NAME`, which receives none of the host's signals.
///
/// While it starts and while it ends, the standard library may hold a global lock, which a child
/// would inherit locked. So forks wait for both.
///
/// # Errors
/// The error of the operating system if it cannot start a thread.
pub fn start_thread(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    check_room_for_thread()?;
    let starting = ForkDelay::begin();
    let work = move || {
        drop(starting);
        run();
        ENDING.set(Some(ForkDelay::begin()));
    };
    without_signals(|| std::thread::Builder::new().name(format!("spanlog-{name}")).spawn(work))
}

/// Pauses between two checks of something that sends no notification, such as another process.
pub fn sleep(time: Duration) {
    std::thread::sleep(time);
}
