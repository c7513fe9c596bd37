//! The handler of `SIGBUS`.
//!
//! It has to come first, because crash reporters such as Python's `faulthandler` end the process.
//! So it is installed again above any later handler. That one may pass signals back down, which
//! must not become a loop: each *layer* is therefore a function of its own, with its own
//! predecessor.

use std::ffi::{c_int, c_void};
use std::mem::{self, MaybeUninit};
use std::ops::RangeInclusive;
use std::ptr;
use std::sync::atomic::{AtomicPtr, Ordering};

use libc::{SIG_DFL, SIG_IGN, SIGBUS, sigaction, siginfo_t, sigset_t};

use super::routine;

type Handler = extern "C" fn(c_int, *mut siginfo_t, *mut c_void);

/// After this many different predecessors, a later handler stays first. That ends the contest with
/// another library that acts like this one.
const LAYERS: usize = 6;

/// From `BUS_ADRALN` to `BUS_MCEERR_AR`: the interrupted instruction has caused the signal.
const FAULT_CODES: RangeInclusive<c_int> = 1..=4;

static HANDLERS: [Handler; LAYERS] =
    [handle::<0>, handle::<1>, handle::<2>, handle::<3>, handle::<4>, handle::<5>];

/// The predecessor of each layer, which is set once and never freed. A lock would not do: a forked
/// child could inherit it locked.
static PREDECESSORS: [AtomicPtr<sigaction>; LAYERS] =
    [const { AtomicPtr::new(ptr::null_mut()) }; LAYERS];

/// Installs the handler, unless it is the current one.
pub(super) fn install() {
    let current = exchange_action(None);
    if HANDLERS.iter().any(|&handler| handler as usize == current.sa_sigaction) {
        return;
    }
    let Some(layer) = (0..LAYERS).find(|&layer| claim(layer, &current)) else { return };
    #[cfg(all(target_env = "gnu", not(target_feature = "crt-static")))]
    prevent_unloading();
    // The predecessor keeps its mask and flags. Go requires the alternate stack.
    let mut action = current;
    action.sa_sigaction = HANDLERS[layer] as usize;
    action.sa_flags |= libc::SA_SIGINFO | libc::SA_ONSTACK;
    action.sa_flags &= !libc::SA_RESETHAND;
    let replaced = exchange_action(Some(&action));
    if replaced.sa_sigaction != current.sa_sigaction {
        // Another thread has installed it meanwhile.
        exchange_action(Some(&replaced));
    }
}

/// Unblocks the signal in this thread. A fault would otherwise end the process at once.
pub(super) fn unblock() {
    // SAFETY: a set consists of numbers, and is empty if they are zero.
    let mut set: sigset_t = unsafe { MaybeUninit::zeroed().assume_init() };
    // SAFETY: the set is initialized. Like the next call, this fails only for invalid arguments.
    unsafe { libc::sigaddset(&raw mut set, SIGBUS) };
    // SAFETY: the set is initialized.
    unsafe { libc::pthread_sigmask(libc::SIG_UNBLOCK, &raw const set, ptr::null_mut()) };
}

/// Makes `action` the predecessor of a layer. Returns false if that has another one.
fn claim(layer: usize, action: &sigaction) -> bool {
    if predecessor(layer).is_none() {
        let new = Box::into_raw(Box::new(*action));
        let slot = &PREDECESSORS[layer];
        if slot.compare_exchange(ptr::null_mut(), new, Ordering::AcqRel, Ordering::Acquire).is_err()
        {
            // SAFETY: the pointer comes from a box, and was not shared.
            drop(unsafe { Box::from_raw(new) });
        }
    }
    predecessor(layer).is_some_and(|known| known.sa_sigaction == action.sa_sigaction)
}

fn predecessor(layer: usize) -> Option<&'static sigaction> {
    // SAFETY: the pointer is null, or comes from a box that is never changed or freed.
    unsafe { PREDECESSORS[layer].load(Ordering::Acquire).as_ref() }
}

fn default_action() -> sigaction {
    // SAFETY: zero is valid for all fields, and is `SIG_DFL`.
    unsafe { MaybeUninit::zeroed().assume_init() }
}

/// Returns the action of the signal, and replaces it if there is a `new` one.
fn exchange_action(new: Option<&sigaction>) -> sigaction {
    let mut old = default_action();
    let new = new.map_or(ptr::null(), ptr::from_ref);
    // SAFETY: both pointers are valid or null, and all handlers are async-signal-safe.
    unsafe { libc::sigaction(SIGBUS, new, &raw mut old) };
    old
}

/// Keeps `dlclose` from unmapping the handler. musl never unloads a library, and macOS none with
/// thread-local variables.
#[cfg(all(target_env = "gnu", not(target_feature = "crt-static")))]
fn prevent_unloading() {
    type Open = extern "C" fn(*const libc::c_char, c_int) -> *mut c_void;
    fn object_at(address: *const c_void) -> Option<libc::Dl_info> {
        // SAFETY: the structure consists of pointers.
        let mut info = unsafe { MaybeUninit::zeroed().assume_init() };
        // SAFETY: the address is only compared.
        let status = unsafe { libc::dladdr(address, &raw mut info) };
        if status == 0 { None } else { Some(info) }
    }
    let Some(library) = object_at(HANDLERS[0] as *const c_void) else { return };
    // SAFETY: the call takes a plain number.
    let entry = unsafe { libc::getauxval(libc::AT_ENTRY) };
    let program = object_at(ptr::without_provenance(entry as usize));
    if program.is_some_and(|program| program.dli_fbase == library.dli_fbase) {
        return;
    }
    let flags = libc::RTLD_LAZY | libc::RTLD_NOLOAD | libc::RTLD_NODELETE;
    // A plain call would make the linker warn about each static program.
    // SAFETY: the name is a C string.
    let dlopen = unsafe { libc::dlsym(libc::RTLD_DEFAULT, c"dlopen".as_ptr()) };
    // SAFETY: that is the type of the function, and null becomes `None`.
    if let Some(dlopen) = unsafe { mem::transmute::<*mut c_void, Option<Open>>(dlopen) } {
        dlopen(library.dli_fname, flags);
    }
}

extern "C" fn handle<const LAYER: usize>(_: c_int, info: *mut siginfo_t, context: *mut c_void) {
    // SAFETY: the system passes the cause of the signal. Another handler may pass null instead.
    let code = unsafe { info.as_ref() }.map(|info| info.si_code);
    let is_fault = code.is_some_and(|code| FAULT_CODES.contains(&code));
    // SAFETY: the context is that of this signal.
    if is_fault && !context.is_null() && unsafe { routine::abort_copy(context.cast()) } {
        return;
    }
    let Some(action) = predecessor(LAYER) else { return };
    match action.sa_sigaction {
        SIG_IGN if !is_fault => {}
        SIG_DFL | SIG_IGN => {
            exchange_action(Some(&default_action()));
            // SAFETY: the call is async-signal-safe.
            unsafe { libc::raise(SIGBUS) };
        }
        _ => call(action, info, context),
    }
}

/// Calls the handler of `action` as the system would.
fn call(action: &sigaction, info: *mut siginfo_t, context: *mut c_void) {
    if action.sa_flags & libc::SA_RESETHAND != 0 {
        exchange_action(Some(&default_action()));
    }
    // SAFETY: the address is that of a handler. One that takes only the number of the signal
    // ignores the other registers, which the system fills in the same way.
    let handler = unsafe { mem::transmute::<usize, Handler>(action.sa_sigaction) };
    handler(SIGBUS, info, context);
}
