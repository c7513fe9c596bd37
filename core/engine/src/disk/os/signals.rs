//! Keeps the host's signals away from the threads of spanlog.
//!
//! The kernel delivers a signal for the process to any thread that does not block it. In one of our
//! threads, it would end a host that waits with `sigwait`, or fail to interrupt the host's `poll`.
#![allow(unsafe_code)]

use std::mem::MaybeUninit;
use std::ptr;

use libc::{c_int, sigset_t};

/// The signals that a thread raises by its own fault. If they were blocked, the process would end
/// without running the host's handler, such as a crash reporter.
///
/// `SIGPIPE` and `SIGXFSZ` are not among them: while they are blocked, the write returns an error.
const FAULTS: [c_int; 7] = [
    libc::SIGABRT,
    libc::SIGBUS,
    libc::SIGFPE,
    libc::SIGILL,
    libc::SIGSEGV,
    libc::SIGSYS,
    libc::SIGTRAP,
];

/// Restores the signal mask of the calling thread when it is dropped.
struct SavedMask(sigset_t);

impl Drop for SavedMask {
    fn drop(&mut self) {
        // SAFETY: the set is initialized.
        unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &raw const self.0, ptr::null_mut()) };
    }
}

/// Calls `start` while the calling thread blocks all signals except those of faults. The threads
/// that it starts inherit that mask, so they cannot receive a signal even before they run.
pub fn without_signals<T>(start: impl FnOnce() -> T) -> T {
    // SAFETY: a set consists of numbers.
    let mut blocked: sigset_t = unsafe { MaybeUninit::zeroed().assume_init() };
    let mut saved = blocked;
    // SAFETY: the set is initialized. Like the other calls, this fails only for invalid arguments.
    unsafe { libc::sigfillset(&raw mut blocked) };
    for signal in FAULTS {
        // SAFETY: the set is initialized.
        unsafe { libc::sigdelset(&raw mut blocked, signal) };
    }
    // SAFETY: both sets are initialized.
    unsafe { libc::pthread_sigmask(libc::SIG_BLOCK, &raw const blocked, &raw mut saved) };
    let _restore = SavedMask(saved);
    start()
}
