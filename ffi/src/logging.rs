//! Passes the library's log messages to a callback.

use std::ffi::{c_char, c_void};
use std::ptr;
use std::sync::atomic::{AtomicPtr, Ordering};

use log::{LevelFilter, Log, Metadata, Record};

use crate::error::c_text;

/// The severity of a log message.
#[repr(i32)]
#[allow(dead_code, reason = "only C code names the levels")]
pub enum spanlog_log_level {
    /// Something failed and needs attention.
    Error = 1,
    /// Something failed or was repaired, and the library continues.
    Warn = 2,
    /// A normal event, such as the deletion of a segment.
    Info = 3,
    /// Details for debugging.
    Debug = 4,
}

/// Declared in `spanlog.h.in`.
pub type spanlog_logger = Option<extern "C" fn(*mut c_void, i32, *const c_char)>;

/// A callback. It is never freed, so that using it needs no lock, which a fork could leave locked.
struct Callback {
    logger: spanlog_logger,
    context: *mut c_void,
    /// Keeps the replaced callback reachable for leak checkers.
    previous: AtomicPtr<Self>,
}

struct Logger(AtomicPtr<Callback>);

static LOGGER: Logger = Logger(AtomicPtr::new(ptr::null_mut()));

impl Log for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("spanlog")
    }

    fn log(&self, record: &Record<'_>) {
        // SAFETY: the pointer is NULL, or refers to a callback that is never freed.
        let callback = unsafe { self.0.load(Ordering::Acquire).as_ref() };
        if let Some(Callback { logger: Some(logger), context, .. }) = callback
            && self.enabled(record.metadata())
        {
            let text = c_text(record.args().to_string().as_bytes());
            logger(*context, record.level() as i32, text.as_ptr());
        }
    }

    fn flush(&self) {}
}

/// Sets the function that receives the log messages of all stores and queues of the process, from
/// SPANLOG_LOG_LEVEL_ERROR up to `level`. NULL turns logging off, which is the default.
///
/// The function is called in any thread, concurrently, and with locks of the library held. It must
/// return quickly, and must not call the library or throw. A child process inherits it.
///
/// A replaced function may still be running when this returns. Keep its `context` valid until the
/// stores and queues that were open then are closed. Each call allocates 24 bytes permanently.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_set_logger(level: i32, logger: spanlog_logger, context: *mut c_void) {
    let new: &Callback =
        Box::leak(Box::new(Callback { logger, context, previous: AtomicPtr::default() }));
    let old = LOGGER.0.swap(ptr::from_ref(new).cast_mut(), Ordering::AcqRel);
    new.previous.store(old, Ordering::Relaxed);
    // Fails from the second call on, when the logger is already installed.
    let _ = log::set_logger(&LOGGER);
    let levels = LevelFilter::iter().filter(|filter| *filter as i32 <= level && logger.is_some());
    log::set_max_level(levels.last().unwrap_or(LevelFilter::Off).min(LevelFilter::Debug));
}
