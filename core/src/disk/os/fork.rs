//! Descriptors and locks that a forked child does not inherit.
//!
//! A lock or a socket stays open while any process has a copy of its descriptor. If a child kept
//! those of its parent, other processes would not notice that the parent was killed, and could not
//! open its store. Linux has no `O_CLOFORK`, so a fork handler replaces them in the child.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::ops::Deref;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::calls::set_flags;
use super::opening::above_standard_streams;
use super::system::OPEN_INERT;

/// All descriptors of the process that are [`CloseOnFork`].
static DESCRIPTORS: Mutex<Vec<RawFd>> = Mutex::new(Vec::new());

static FORKS: AtomicU32 = AtomicU32::new(0);

thread_local! {
    /// The thread that forks holds the lock meanwhile, so that the list is complete.
    static FORKING: Cell<Option<MutexGuard<'static, Vec<RawFd>>>> = const { Cell::new(None) };
}

/// An open file or socket that forked children do not keep open.
#[derive(Debug)]
pub struct CloseOnFork<T: AsRawFd>(Option<T>);

impl<T: AsRawFd + From<OwnedFd> + Into<OwnedFd>> CloseOnFork<T> {
    /// Calls `open`, which delays all forks of the process and therefore must not wait.
    pub fn new(open: impl FnOnce() -> io::Result<T>) -> io::Result<Self> {
        install_handlers()?;
        let mut all = descriptors();
        let opened = above_standard_streams(File::from(open()?.into()))?;
        all.push(opened.as_raw_fd());
        Ok(Self(Some(OwnedFd::from(opened).into())))
    }
}

impl<T: AsRawFd> Deref for CloseOnFork<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("it is open until it is dropped")
    }
}

impl<T: AsRawFd> Drop for CloseOnFork<T> {
    fn drop(&mut self) {
        let mut all = descriptors();
        all.retain(|&other| other != self.as_raw_fd());
        // Closed under the lock, so that no child inherits it.
        self.0 = None;
    }
}

/// Returns a number that differs in children forked after the first [`CloseOnFork`] was created.
pub fn fork_count() -> u32 {
    FORKS.load(Ordering::Relaxed)
}

/// Calls `call` while no thread forks. For functions of the C library that take a global lock,
/// which a child would inherit locked.
pub fn without_forks<T>(call: impl FnOnce() -> T) -> T {
    // This fails only for lack of memory, and the next call tries again.
    drop(install_handlers());
    let _locked = descriptors();
    call()
}

fn descriptors() -> MutexGuard<'static, Vec<RawFd>> {
    DESCRIPTORS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn install_handlers() -> io::Result<()> {
    // Not a `Once`: a child that is forked meanwhile would wait for it forever. The handlers may
    // therefore be installed twice.
    static IS_INSTALLED: AtomicBool = AtomicBool::new(false);
    if IS_INSTALLED.load(Ordering::Acquire) {
        return Ok(());
    }
    // SAFETY: the handlers do not unwind, and that of the child is async-signal-safe.
    let code = unsafe { libc::pthread_atfork(Some(before), Some(in_parent), Some(in_child)) };
    IS_INSTALLED.fetch_or(code == 0, Ordering::Release);
    if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code)) }
}

extern "C" fn before() {
    // This fails only if the thread forks while it exits.
    let _ = FORKING.try_with(|guard| guard.set(Some(guard.take().unwrap_or_else(descriptors))));
}

extern "C" fn in_parent() {
    drop(FORKING.try_with(Cell::take));
}

extern "C" fn in_child() {
    FORKS.fetch_add(1, Ordering::Relaxed);
    if let Ok(Some(mut all)) = FORKING.try_with(Cell::take) {
        all.drain(..).for_each(replace);
    }
}

/// Replaces a descriptor by one on which reads and writes fail. Its number stays in use, because
/// the child may still drop the value that owns it.
fn replace(descriptor: RawFd) {
    // SAFETY: the child has one thread, which reopens the number below. Closing it first makes room
    // if the process has reached its limit.
    unsafe { libc::close(descriptor) };
    // SAFETY: the path is NUL-terminated.
    let inert = unsafe { libc::open(c"/".as_ptr(), OPEN_INERT | libc::O_CLOEXEC) };
    if inert >= 0 && inert != descriptor {
        // SAFETY: the target was closed above.
        unsafe { libc::dup2(inert, descriptor) };
        let _ = set_flags(descriptor, libc::F_SETFD, libc::FD_CLOEXEC);
        // SAFETY: this function opened it.
        unsafe { libc::close(inert) };
    }
}
