//! Detects child processes created by `fork`. A child has none of the parent's threads but shares
//! its files and locks, so it must not use or close a store that the parent opened.

use std::sync::Once;
use std::sync::atomic::{AtomicU32, Ordering};

use engine::{Error, ErrorKind};

/// Number of forks between the first process that had a handle and this one.
static FORKS: AtomicU32 = AtomicU32::new(0);

/// Returns a number that differs between this process and its child processes.
#[inline]
pub fn process() -> u32 {
    static REGISTERED: Once = Once::new();
    extern "C" fn in_child() {
        FORKS.fetch_add(1, Ordering::Relaxed);
    }
    if !REGISTERED.is_completed() {
        REGISTERED.call_once(|| {
            // SAFETY: the handler only changes an atomic variable.
            let failed = unsafe { libc::pthread_atfork(None, None, Some(in_child)) };
            assert_eq!(failed, 0, "no memory for the fork handler");
        });
    }
    FORKS.load(Ordering::Relaxed)
}

/// Returns the error for the use of an inherited handle.
#[cold]
pub fn inherited(name: &str) -> Error {
    let text = format!(
        "the {name} was opened before a fork: open it again, with the option shared in both"
    );
    Error::new(ErrorKind::Closed, text)
}
