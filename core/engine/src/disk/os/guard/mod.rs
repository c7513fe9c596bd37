//! Copies bytes to and from mappings, and survives a page that the system cannot supply.
//!
//! Such a page raises `SIGBUS`. All copies run in one short routine in assembly that does not use
//! the stack, so the handler recognizes them by the program counter, and lets the routine return
//! false. Linux copies from user space in the same way. Any other signal goes to the handler that
//! was there before (docs/design/decisions/108-guarded-copies.md).
#![allow(unsafe_code)]

mod handler;
#[cfg_attr(target_arch = "x86_64", path = "x86_64.rs")]
#[cfg_attr(target_arch = "aarch64", path = "aarch64.rs")]
#[cfg_attr(not(any(target_arch = "x86_64", target_arch = "aarch64")), path = "unguarded.rs")]
mod routine;
#[cfg(test)]
mod tests;

use std::cell::Cell;

/// The host can replace the handler or block the signal at any time. A thread undoes that before
/// its first copy, and then after this many.
const COPIES_PER_CHECK: u32 = 16_384;

thread_local! {
    static COPIES_UNTIL_CHECK: Cell<u32> = const { Cell::new(0) };
}

/// Copies `len` bytes. Returns false if the system could not supply a page; any of the bytes may
/// have been copied then. A copy of 4 or 8 aligned bytes is atomic, with relaxed ordering.
///
/// # Safety
/// Both ranges must be mapped with the necessary access, and must not overlap. No reference to the
/// target may be in use.
#[inline]
#[must_use]
pub unsafe fn guarded_copy(target: *mut u8, source: *const u8, len: usize) -> bool {
    match COPIES_UNTIL_CHECK.get() {
        0 => renew_guard(),
        left => COPIES_UNTIL_CHECK.set(left - 1),
    }
    // SAFETY: the caller guarantees both ranges.
    unsafe { routine::copy(target, source, len) }
}

/// Makes sure that a fault in a copy of this thread reaches the handler first.
#[cold]
pub fn renew_guard() {
    handler::install();
    handler::unblock();
    COPIES_UNTIL_CHECK.set(COPIES_PER_CHECK);
}
