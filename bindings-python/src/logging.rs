//! Passes the log messages of the core to the logger "spanlog" of the module `logging`.
//!
//! The core logs with its locks held, and a thread that has the interpreter lock may wait for
//! these. Therefore messages are queued. A thread that exists only while there are messages takes
//! the interpreter lock and delivers them.
//!
//! If a host forks without telling Python while that thread waits for the lock, the child inherits
//! its request and hangs. uWSGI without `--enable-threads` does so, and its master never releases
//! the lock. There, the messages are delivered after each call instead.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{JoinHandle, sleep};
use std::time::Duration;

use log::{Level, LevelFilter, Log, Metadata, Record};
use pyo3::prelude::*;
use spanlog::internal::{process_number, start_thread};

/// Maximum number of messages that wait for delivery. Further ones are only counted.
const MAX_PENDING: usize = 1024;

/// True if the host does not let other threads run Python.
static IS_THREADLESS: AtomicBool = AtomicBool::new(false);

/// The queue of one process.
struct Logger {
    process: u32,
    queue: Mutex<Backlog>,
    /// Replaces this one after a fork, which may have left it locked.
    child: OnceLock<Box<Self>>,
}

#[derive(Default)]
struct Backlog {
    messages: Vec<(Level, String)>,
    dropped: u64,
    thread: Option<JoinHandle<()>>,
    /// The interpreter is exiting, and would kill a thread that asks for its lock.
    is_stopped: bool,
}

/// Returns the queue of this process.
fn current() -> &'static Logger {
    static FIRST: OnceLock<Logger> = OnceLock::new();
    let process = process_number();
    let new = || Logger { process, queue: Mutex::default(), child: OnceLock::new() };
    let mut logger = FIRST.get_or_init(new);
    while logger.process != process {
        logger = logger.child.get_or_init(|| Box::new(new()));
    }
    logger
}

fn backlog() -> MutexGuard<'static, Backlog> {
    current().queue.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Log for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("spanlog")
    }

    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            let text = record.args().to_string();
            backlog().push(record.level(), text);
        }
    }

    fn flush(&self) {}
}

impl Backlog {
    fn push(&mut self, level: Level, text: String) {
        if self.messages.len() < MAX_PENDING {
            self.messages.push((level, text))
        } else {
            self.dropped += 1
        }
        if self.thread.is_none() && !self.is_stopped && !IS_THREADLESS.load(Ordering::Relaxed) {
            // After a failure, the next message tries again.
            self.thread = start_thread("log", deliver_all).ok();
        }
    }

    fn take(&mut self) -> Vec<(Level, String)> {
        let dropped = std::mem::take(&mut self.dropped);
        if dropped > 0 {
            self.messages.push((Level::Warn, format!("dropped {dropped} log messages")));
        }
        std::mem::take(&mut self.messages)
    }
}

/// Delivers messages until there are none.
fn deliver_all() {
    loop {
        let mut backlog = backlog();
        if backlog.is_stopped || backlog.messages.is_empty() {
            backlog.thread = None;
            return;
        }
        let messages = backlog.take();
        drop(backlog);
        Python::try_attach(|py| deliver(py, messages));
    }
}

/// Delivers the waiting messages if no thread does.
pub fn deliver_if_threadless(py: Python<'_>) {
    if IS_THREADLESS.load(Ordering::Relaxed) {
        let messages = backlog().take();
        deliver(py, messages);
    }
}

/// Gives the thread a moment to end. Programs often fork right after they have opened a store.
pub fn wait_for_delivery(py: Python<'_>) {
    for _ in 0..100 {
        if backlog().thread.is_none() {
            return;
        }
        #[expect(clippy::disallowed_methods, reason = "a handler may block, so it is not joined")]
        py.detach(|| sleep(Duration::from_millis(1)));
    }
}

fn deliver(py: Python<'_>, messages: Vec<(Level, String)>) {
    for (level, text) in messages {
        let logged =
            logger(py).and_then(|logger| logger.call_method1("log", (number(level), text)));
        if let Err(error) = logged {
            error.write_unraisable(py, None);
        }
    }
}

fn logger(py: Python<'_>) -> PyResult<Bound<'_, PyAny>> {
    py.import("logging")?.call_method1("getLogger", ("spanlog",))
}

/// Returns the number of a level in `logging`: 40 for errors, down to 10 for debug messages.
fn number(level: Level) -> usize {
    50 - 10 * level as usize
}

/// Delivers the remaining messages, and no later ones.
#[pyfunction]
fn stop(py: Python<'_>) {
    backlog().is_stopped = true;
    let thread = backlog().thread.take();
    drop(py.detach(|| thread.map(JoinHandle::join)));
    let messages = backlog().take();
    deliver(py, messages);
}

/// Starts passing messages.
pub fn start(py: Python<'_>) -> PyResult<()> {
    if let Ok(uwsgi) = py.import("sys")?.getattr("modules")?.get_item("uwsgi") {
        let has_threads = uwsgi.getattr("has_threads").and_then(|flag| flag.is_truthy());
        IS_THREADLESS.store(!has_threads.unwrap_or(false), Ordering::Relaxed);
    }
    // Fails only if the module is initialized a second time.
    let _ = log::set_logger(current());
    // This imports `logging`, whose handlers are then closed after `stop` has run.
    update_level(py)?;
    py.import("atexit")?.call_method1("register", (wrap_pyfunction!(stop, py)?,)).map(drop)
}

/// Enables debug messages, which can be frequent, only if the logger wants them now.
pub fn update_level(py: Python<'_>) -> PyResult<()> {
    let is_debug = logger(py)?.call_method1("isEnabledFor", (number(Level::Debug),))?;
    log::set_max_level(if is_debug.is_truthy()? { LevelFilter::Debug } else { LevelFilter::Info });
    Ok(())
}
