//! Threads for calls to a disk that may never return. The operating system cannot cancel such a
//! call, so a caller can only stop waiting if another thread makes it.
#![allow(clippy::disallowed_methods)]

use std::cell::Cell;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Weak};

use super::process_number;
use crate::base::sync::Mutex;

type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    static IS_POOLED: Cell<bool> = const { Cell::new(false) };
}

/// The threads of one store or record queue. They are started when they are needed, and end with
/// the pool. Thread-safe.
#[derive(Debug)]
pub(crate) struct Pool {
    /// The process that owns the threads. A forked child has none of them.
    process: u32,
    /// The threads that wait for a job. `None` once the pool is closed.
    idle: Mutex<Option<Vec<Sender<Job>>>>,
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
        let Some(thread) = self.take_idle().or_else(start_thread) else { return ready(work()) };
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

    fn take_idle(&self) -> Option<Sender<Job>> {
        if self.process != process_number() {
            return None;
        }
        self.idle.lock().as_mut()?.pop()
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
        idle.push(thread);
    }
}

fn start_thread() -> Option<Sender<Job>> {
    let (sender, jobs) = channel::<Job>();
    let work = move || {
        IS_POOLED.set(true);
        for job in jobs {
            job();
        }
    };
    let started = std::thread::Builder::new().name("spanlog-disk".to_owned()).spawn(work);
    started.ok().map(|_| sender)
}

/// Pauses between two checks of something that sends no notification, such as another process.
pub fn sleep(time: std::time::Duration) {
    std::thread::sleep(time);
}
