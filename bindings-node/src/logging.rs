//! Queues the log messages of the core for JavaScript, so that no thread waits for an event loop.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use log::{LevelFilter, Log, Metadata, Record};
use napi::Status;
use napi::bindgen_prelude::Function;
use napi::threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode};
use napi_derive::napi;
use serde_json::json;

use crate::errors::{guarded, invalid};
use crate::names::respell_options;

/// Maximum number of messages that wait for a logger. Further ones are only counted.
const MAX_PENDING: usize = 1024;

/// The messages for one logger.
struct Inbox {
    level: LevelFilter,
    /// Tells JavaScript that there are messages. It does not keep the process running.
    notify: ThreadsafeFunction<(), (), (), Status, false, true>,
    /// Level and text of each message, and the number of those that were dropped.
    queued: Mutex<(Vec<(&'static str, String)>, u64)>,
}

/// The loggers of the main thread and of all workers.
struct Inboxes(Mutex<Vec<Weak<Inbox>>>);

static INBOXES: Inboxes = Inboxes(Mutex::new(Vec::new()));

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Log for Inboxes {
    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            lock(&self.0).iter().filter_map(Weak::upgrade).for_each(|inbox| inbox.add(record));
        }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("spanlog")
    }

    fn flush(&self) {}
}

impl Inboxes {
    /// Adds a logger, if given, and forgets the closed ones.
    fn update(&self, new: Option<&Arc<Inbox>>) {
        let mut all = lock(&self.0);
        all.retain(|inbox| inbox.strong_count() > 0);
        all.extend(new.map(Arc::downgrade));
        let levels = all.iter().filter_map(Weak::upgrade).map(|inbox| inbox.level);
        log::set_max_level(levels.max().unwrap_or(LevelFilter::Off));
    }
}

impl Inbox {
    fn add(&self, record: &Record<'_>) {
        if record.level() > self.level {
            return;
        }
        let (messages, dropped) = &mut *lock(&self.queued);
        if messages.is_empty() {
            // Fails only if the JavaScript environment is shutting down.
            self.notify.call((), ThreadsafeFunctionCallMode::NonBlocking);
        }
        if messages.len() < MAX_PENDING {
            messages.push((record.level().as_str(), respell_options(&record.args().to_string())))
        } else {
            *dropped += 1
        }
    }
}

/// Collects the log messages up to a level.
#[napi]
pub struct NativeLogger(Option<Arc<Inbox>>);

#[napi]
impl NativeLogger {
    /// `notify` is called when there are messages to take.
    #[napi(constructor, catch_unwind)]
    pub fn new(level: String, notify: Function<(), ()>) -> napi::Result<Self> {
        let unknown = |_| invalid(format!("level is {level}, expected error, warn, info or debug"));
        let level = guarded(|| level.parse().map_err(unknown))?;
        let notify = notify.build_threadsafe_function::<()>().weak::<true>().build()?;
        let inbox = Arc::new(Inbox { level, notify, queued: Mutex::default() });
        // Fails from the second logger on, when the list is already installed.
        let _ = log::set_logger(&INBOXES);
        INBOXES.update(Some(&inbox));
        Ok(Self(Some(inbox)))
    }

    /// Removes the messages. Returns them and the number of dropped ones as JSON.
    #[napi(catch_unwind)]
    pub fn take(&self) -> String {
        let queued = self.0.as_ref().map(|inbox| std::mem::take(&mut *lock(&inbox.queued)));
        json!(queued.unwrap_or_default()).to_string()
    }

    #[napi(catch_unwind)]
    pub fn close(&mut self) {
        self.0 = None;
        INBOXES.update(None);
    }
}
