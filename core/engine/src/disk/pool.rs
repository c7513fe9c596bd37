//! Threads for calls to a disk that may never return. The operating system cannot cancel such a
//! call, so a caller can only stop waiting if another thread makes it.
#![allow(clippy::disallowed_methods)]

use std::cell::Cell;
use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use super::os::{ForkDelay, check_room_for_thread, without_signals};
use super::{Deadline, process_number};
use crate::base::sync::Mutex;

/// Work for a thread of the pool.
pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// How long the jobs of [`Pool::run_all`] may wait for each other.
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

/// The threads of one store or record queue. They are started when they are needed, and the last
/// one ends with the pool. Thread-safe.
#[derive(Debug)]
pub(crate) struct Pool {
    /// The process that owns the threads. A forked child has none of them.
    process: u32,
    /// The threads that wait for a job. `None` once the pool is closed.
    idle: Mutex<Option<Vec<Idle>>>,
}

impl Pool {
    /// Creates a pool without threads.
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { process: process_number(), idle: Mutex::new(Some(Vec::new())) })
    }

    /// Returns true if the calling thread belongs to a pool.
    pub(crate) fn is_current() -> bool {
        IS_POOLED.get()
    }

    /// Runs `work` on another thread, or on this one if the system cannot start any. The receiver
    /// is disconnected if `work` panics.
    pub(crate) fn run<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Receiver<T> {
        let Some(thread) = self.take_idle().or_else(start_pooled) else { return ready(work()) };
        let (sender, receiver) = channel();
        let pool = Arc::downgrade(self);
        let idle = thread.clone();
        let job = move || {
            let outcome = work();
            // First, so that the caller's next call finds this thread.
            put_back(&pool, idle);
            drop(sender.send(outcome));
        };
        thread.send(Box::new(job)).expect("an idle thread waits for a job");
        receiver
    }

    /// Runs jobs that normally take microseconds. One thread runs them in turn, so that few threads
    /// wake up. If it is slow, each remaining job gets another one.
    pub(crate) fn run_all(self: &Arc<Self>, jobs: Vec<Job>) {
        if jobs.is_empty() {
            return;
        }
        let queue = Arc::new(Mutex::new(VecDeque::from(jobs)));
        let next = move || queue.lock().pop_front();
        let jobs = std::iter::from_fn(next);
        let in_turn = jobs.clone();
        if self.run(move || in_turn.for_each(|job| job())).recv_timeout(TURN_TIME).is_err() {
            jobs.for_each(|job| drop(self.run(job)));
        }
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

    /// Lets each thread end once it is idle.
    pub(crate) fn close(&self) {
        if self.process == process_number() {
            *self.idle.lock() = None;
        }
    }
}

/// Returns a receiver that already has its value.
pub(crate) fn ready<T>(value: T) -> Receiver<T> {
    let (sender, receiver) = channel();
    drop(sender.send(value));
    receiver
}

fn put_back(pool: &Weak<Pool>, thread: Sender<Job>) {
    if let Some(pool) = pool.upgrade().filter(|pool| pool.process == process_number())
        && let Some(idle) = pool.idle.lock().as_mut()
    {
        idle.push((thread, Deadline::after(KEEP_TIME)));
    }
}

fn start_pooled() -> Option<Sender<Job>> {
    let (sender, jobs) = channel::<Job>();
    let work = move || {
        IS_POOLED.set(true);
        for job in jobs {
            job();
        }
    };
    start_thread("disk", work).ok().map(|_| sender)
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
