//! Detects forks, and keeps a forked child from inheriting descriptors and locks.
//!
//! A lock or a connection stays open while any process has a copy of its descriptor. If a child
//! kept those of its parent, other processes would not notice that the parent was killed, and could
//! not open its store. Linux has no `O_CLOFORK`, so a fork handler replaces them in the child.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::ops::Deref;
use std::os::fd::{AsRawFd, IntoRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use rustix::io::fcntl_dupfd_cloexec;

use super::event::Deadline;
use super::opening::above_standard_streams;
use super::system::{OPEN_INERT, word_cleared_by_fork};

/// What a child has to give up.
struct Inherited {
    /// All descriptors of the process that are [`CloseOnFork`].
    descriptors: Vec<RawFd>,
    caches: Vec<Weak<dyn ReleaseOnFork>>,
}

static INHERITED: Mutex<Inherited> =
    Mutex::new(Inherited { descriptors: Vec::new(), caches: Vec::new() });

/// Points to the result of [`process_number`], which a fork resets to 0. Null before the first use.
static PROCESS: AtomicPtr<AtomicU32> = AtomicPtr::new(std::ptr::null_mut());

/// The number of [`ForkDelay`]s that exist.
static DELAYS: AtomicU32 = AtomicU32::new(0);

/// True while a fork waits for them, or is under way.
static IS_FORKING: AtomicBool = AtomicBool::new(false);

/// The longest wait for them, and for a fork. A child that ran no fork handlers may have inherited
/// either.
const MAX_DELAY: Duration = Duration::from_secs(1);

thread_local! {
    /// The thread that forks holds the lock meanwhile, so that the list is complete.
    static FORKING: Cell<Option<MutexGuard<'static, Inherited>>> = const { Cell::new(None) };
}

/// A descriptor that forked children do not keep open.
#[derive(Debug)]
pub struct CloseOnFork<T: AsRawFd>(Option<T>);

impl<T: AsRawFd + From<OwnedFd> + Into<OwnedFd>> CloseOnFork<T> {
    /// Calls `open`, which delays all forks of the process and therefore must not wait.
    pub fn new(open: impl FnOnce() -> io::Result<T>) -> io::Result<Self> {
        install_handlers()?;
        let mut all = inherited();
        let opened = above_standard_streams(File::from(open()?.into()))?;
        all.descriptors.push(opened.as_raw_fd());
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
        let mut all = inherited();
        all.descriptors.retain(|&other| other != self.as_raw_fd());
        // Closed under the lock, so that no child inherits it.
        self.0 = None;
    }
}

/// A cache of mappings. If a child kept them, deleting their files would free no disk space.
pub(crate) trait ReleaseOnFork: Send + Sync {
    /// Runs in the fork handler of the child, so it must neither wait nor allocate or free memory.
    fn release_in_child(&self);
}

/// Has every later child process release `cache`.
pub(crate) fn release_on_fork(cache: Weak<dyn ReleaseOnFork>) {
    let mut all = inherited();
    all.caches.retain(|other| other.strong_count() > 0);
    all.caches.push(cache);
}

/// Returns a number that differs from those of all processes from which this one was forked.
///
/// Unlike the process id, it also differs in a new pid namespace, and costs no system call. On
/// Linux it does not depend on fork handlers, which `_Fork` and `clone` do not run.
#[inline]
pub fn process_number() -> u32 {
    match process_word().map_or(0, |word| word.load(Ordering::Relaxed)) {
        0 => assign_process_number(),
        number => number,
    }
}

#[inline]
fn process_word() -> Option<&'static AtomicU32> {
    // SAFETY: the pointer is null, or was made from a static reference.
    unsafe { PROCESS.load(Ordering::Acquire).as_ref() }
}

#[cold]
fn assign_process_number() -> u32 {
    static CLEARED_BY_HANDLER: AtomicU32 = AtomicU32::new(0);
    static LAST_NUMBER: AtomicU32 = AtomicU32::new(0);
    // This fails only for lack of memory. Opening a store then fails too.
    drop(install_handlers());
    // No lock is used, because a child could inherit it locked. The first thread wins.
    if process_word().is_none() {
        let word = word_cleared_by_fork().unwrap_or(&CLEARED_BY_HANDLER);
        let word = std::ptr::from_ref(word).cast_mut();
        let null = std::ptr::null_mut();
        let _ = PROCESS.compare_exchange(null, word, Ordering::AcqRel, Ordering::Acquire);
    }
    let word = process_word().expect("set above");
    let number = LAST_NUMBER.fetch_add(1, Ordering::Relaxed) + 1;
    word.compare_exchange(0, number, Ordering::Relaxed, Ordering::Relaxed).err().unwrap_or(number)
}

/// Calls `call` while no thread forks. For functions of the C library that take a global lock,
/// which a child would inherit locked.
pub fn without_forks<T>(call: impl FnOnce() -> T) -> T {
    // This fails only for lack of memory, and the next call tries again.
    drop(install_handlers());
    let _locked = inherited();
    call()
}

/// Like [`without_forks`] until it is dropped, which another thread may do. It does not take the
/// same lock, whose holder may be waiting for a disk that hangs.
#[derive(Debug)]
pub(crate) struct ForkDelay(());

impl ForkDelay {
    pub(crate) fn begin() -> Self {
        // This fails only for lack of memory, and the next call tries again.
        drop(install_handlers());
        let end = Deadline::after(MAX_DELAY);
        loop {
            DELAYS.fetch_add(1, Ordering::SeqCst);
            let delay = Self(());
            if !IS_FORKING.load(Ordering::SeqCst) || end.remaining().is_zero() {
                return delay;
            }
            drop(delay);
            pause();
        }
    }
}

impl Drop for ForkDelay {
    fn drop(&mut self) {
        DELAYS.fetch_sub(1, Ordering::AcqRel);
    }
}

fn inherited() -> MutexGuard<'static, Inherited> {
    INHERITED.lock().unwrap_or_else(PoisonError::into_inner)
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
    let _ = FORKING.try_with(|guard| guard.set(Some(guard.take().unwrap_or_else(inherited))));
    IS_FORKING.store(true, Ordering::SeqCst);
    let end = Deadline::after(MAX_DELAY);
    while DELAYS.load(Ordering::SeqCst) > 0 && !end.remaining().is_zero() {
        pause();
    }
}

fn pause() {
    // SAFETY: `usleep` takes a plain number.
    unsafe { libc::usleep(50) };
}

extern "C" fn in_parent() {
    IS_FORKING.store(false, Ordering::SeqCst);
    drop(FORKING.try_with(Cell::take));
}

extern "C" fn in_child() {
    IS_FORKING.store(false, Ordering::Relaxed);
    DELAYS.store(0, Ordering::Relaxed);
    if let Some(word) = process_word() {
        word.store(0, Ordering::Relaxed);
    }
    if let Ok(Some(mut all)) = FORKING.try_with(Cell::take) {
        all.descriptors.drain(..).for_each(replace);
        for cache in all.caches.iter().filter_map(Weak::upgrade) {
            cache.release_in_child();
        }
    }
}

/// Replaces a descriptor by one on which reads and writes fail. Its number stays in use, because
/// the child may still drop the value that owns it.
fn replace(descriptor: RawFd) {
    // SAFETY: the child has one thread, which reopens the number below. Closing it first makes room
    // if the process has reached its limit.
    unsafe { rustix::io::close(descriptor) };
    let Ok(mut inert) = rustix::fs::open(c"/", OPEN_INERT | OFlags::CLOEXEC, Mode::empty()) else {
        return;
    };
    if inert.as_raw_fd() != descriptor {
        // The copy gets the lowest free number from `descriptor`, which was closed above.
        let Ok(copy) = fcntl_dupfd_cloexec(&inert, descriptor) else { return };
        inert = copy;
    }
    let _ = inert.into_raw_fd();
}
