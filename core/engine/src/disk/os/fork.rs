//! Detects forks, and keeps a forked child from inheriting descriptors, locks and mappings.
//!
//! A lock or a connection stays open while any process has a copy of its descriptor. If a child
//! kept those of its parent, other processes would not notice that the parent was killed, and could
//! not open its store. An open or mapped file also keeps its disk mounted, and its space in use.
//! Linux has no `O_CLOFORK`, so a fork handler replaces them in the child.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Deref;
use std::os::fd::{AsRawFd, IntoRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use memmap2::MmapRaw;
use rustix::fs::{Mode, OFlags};
use rustix::io::fcntl_dupfd_cloexec;

use super::event::Deadline;
use super::streams::above_standard_streams;
use super::system::{OPEN_INERT, word_cleared_by_fork};

/// What a child has to give up.
struct Inherited {
    /// For each number of a descriptor, whether it is a [`CloseOnFork`].
    descriptors: Vec<bool>,
    /// The mappings of all [`UnmapOnFork`], by address.
    mappings: BTreeMap<usize, Arc<Mapping>>,
}

static INHERITED: Mutex<Inherited> =
    Mutex::new(Inherited { descriptors: Vec::new(), mappings: BTreeMap::new() });

/// Points to the result of [`process_number`], which a fork resets to 0. Null before the first use.
static PROCESS: AtomicPtr<AtomicU32> = AtomicPtr::new(std::ptr::null_mut());

/// A generation in the upper half, and the number of its [`ForkDelay`]s in the lower half.
static DELAYS: AtomicU64 = AtomicU64::new(0);
const GENERATION: u64 = 1 << 32;

/// The number of forks that wait for them, or are under way.
static FORKS: AtomicU32 = AtomicU32::new(0);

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
    /// Calls `open`, for which forks wait. Requires: it creates or drops no other `CloseOnFork`.
    pub fn new(open: impl FnOnce() -> io::Result<T>) -> io::Result<Self> {
        install_handlers()?;
        let _until_registered = ForkDelay::begin();
        let opened = above_standard_streams(File::from(open()?.into()))?;
        let number = opened.as_raw_fd() as usize;
        let descriptors = &mut inherited().descriptors;
        if descriptors.len() <= number {
            descriptors.resize(number + 1, false);
        }
        descriptors[number] = true;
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
        let _until_closed = ForkDelay::begin();
        inherited().descriptors[self.as_raw_fd() as usize] = false;
        self.0 = None;
    }
}

/// Takes a mapping of a file away from forked children, except while it is pinned.
#[derive(Debug)]
pub(crate) struct UnmapOnFork {
    mapping: Arc<Mapping>,
    /// `None` once it is no longer registered.
    memory: Option<Arc<MmapRaw>>,
}

#[derive(Debug)]
struct Mapping {
    address: usize,
    len: usize,
    /// The process that mapped the file.
    process: u32,
    pins: AtomicUsize,
}

impl UnmapOnFork {
    /// Registers `memory`.
    ///
    /// # Safety
    /// A child may access the memory only while it has been pinned ever since the fork.
    pub(crate) unsafe fn new(memory: &Arc<MmapRaw>) -> Self {
        let mapping = Arc::new(Mapping {
            address: memory.as_ptr().addr(),
            len: memory.len(),
            process: process_number(),
            pins: AtomicUsize::new(0),
        });
        inherited().mappings.insert(mapping.address, Arc::clone(&mapping));
        Self { mapping, memory: Some(Arc::clone(memory)) }
    }

    /// Ends the registration. Forks should be delayed until the memory is unmapped.
    pub(crate) fn unregister(&mut self, _delay: &ForkDelay) {
        inherited().mappings.remove(&self.mapping.address);
        self.memory = None;
    }

    #[inline]
    pub(crate) fn pin(&self) {
        self.mapping.pins.fetch_add(1, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn unpin(&self) {
        let was_last = self.mapping.pins.fetch_sub(1, Ordering::AcqRel) == 1;
        if was_last && self.mapping.process != process_number() {
            self.mapping.detach();
        }
    }
}

impl Drop for UnmapOnFork {
    fn drop(&mut self) {
        if self.memory.is_some() {
            self.unregister(&ForkDelay::begin());
        }
    }
}

impl Mapping {
    /// Replaces the pages by inaccessible ones. Their addresses stay in use, because the child may
    /// still drop the value that owns them. Requires: this is a child, and there is no pin.
    #[cold]
    fn detach(&self) {
        let flags = libc::MAP_FIXED | libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        let address = std::ptr::without_provenance_mut(self.address);
        // SAFETY: the range is exactly the mapping, which is not accessed any more (see
        // `UnmapOnFork::new`). A failure only leaves the file mapped.
        unsafe { libc::mmap(address, self.len, libc::PROT_NONE, flags, -1, 0) };
    }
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

/// Like [`without_forks`] until it is dropped, which another thread may do. Its holder may be
/// waiting for a disk that hangs, so it excludes no other thread, and delays only one fork, for a
/// limited time. Requires: the thread holds no other one.
#[derive(Debug)]
pub(crate) struct ForkDelay {
    generation: u64,
}

impl ForkDelay {
    pub(crate) fn begin() -> Self {
        // This fails only for lack of memory, and the next call tries again.
        drop(install_handlers());
        let end = Deadline::after(MAX_DELAY);
        loop {
            let delay = Self { generation: DELAYS.fetch_add(1, Ordering::SeqCst) / GENERATION };
            if FORKS.load(Ordering::SeqCst) == 0 || end.remaining().is_zero() {
                return delay;
            }
            drop(delay);
            pause();
        }
    }
}

impl Drop for ForkDelay {
    fn drop(&mut self) {
        // A delay of an earlier generation is no longer counted.
        let _ = DELAYS.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |delays| {
            if delays / GENERATION == self.generation { Some(delays - 1) } else { None }
        });
    }
}

/// Stops counting the delays that exist.
fn begin_generation() {
    let _ = DELAYS.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |delays| {
        Some((delays - delays % GENERATION).wrapping_add(GENERATION))
    });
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
    FORKS.fetch_add(1, Ordering::SeqCst);
    let end = Deadline::after(MAX_DELAY);
    while !DELAYS.load(Ordering::SeqCst).is_multiple_of(GENERATION) {
        if end.remaining().is_zero() {
            begin_generation();
            break;
        }
        pause();
    }
    // This fails only if the thread forks while it exits.
    let _ = FORKING.try_with(|guard| guard.set(Some(guard.take().unwrap_or_else(inherited))));
}

fn pause() {
    // SAFETY: `usleep` takes a plain number.
    unsafe { libc::usleep(50) };
}

extern "C" fn in_parent() {
    FORKS.fetch_sub(1, Ordering::SeqCst);
    drop(FORKING.try_with(Cell::take));
}

extern "C" fn in_child() {
    FORKS.store(0, Ordering::Relaxed);
    begin_generation();
    if let Some(word) = process_word() {
        word.store(0, Ordering::Relaxed);
    }
    let Ok(Some(mut all)) = FORKING.try_with(Cell::take) else { return };
    for (number, is_registered) in all.descriptors.iter_mut().enumerate() {
        if std::mem::take(is_registered) {
            replace(number as RawFd);
        }
    }
    for mapping in all.mappings.values() {
        if mapping.pins.load(Ordering::Relaxed) == 0 {
            mapping.detach();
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
