//! The guarded copy, and the upkeep of its handler.

use std::cell::Cell;

use super::{handler, routine};
use crate::disk::os::calls::coarse_steady_ms;

/// The host can replace the handler or block the signal at any time. A thread undoes that before
/// its first copy, and then after this many.
const COPIES_PER_CHECK: u32 = 16_384;

/// A thread that copies little also does it before a read, after this many milliseconds.
const CHECK_MS: i64 = 100;

thread_local! {
    static NEXT_CHECK_MS: Cell<i64> = const { Cell::new(0) };
    static COPIES_UNTIL_CHECK: Cell<u32> = const { Cell::new(0) };
}

/// Copies `len` bytes. Returns false if the system could not supply a page; any of the bytes may
/// have been copied then. A copy of 4 or 8 aligned bytes is atomic, with relaxed ordering.
///
/// # Safety
/// Both ranges must be mapped with the necessary access, and must not overlap. No reference to the
/// target may be in use.
#[inline(always)]
#[must_use]
pub unsafe fn guarded_copy(target: *mut u8, source: *const u8, len: usize) -> bool {
    let left = COPIES_UNTIL_CHECK.with(|left| left.replace(left.get().wrapping_sub(1)));
    if left == 0 {
        renew_guard();
    }
    // SAFETY: the caller guarantees both ranges.
    unsafe { routine::copy(target, source, len) }
}

/// Makes the page of `target` writable as a store would, but changes nothing, even if another
/// thread writes there. Returns false if the system could not supply the page.
///
/// # Safety
/// The byte must be mapped for writing.
#[must_use]
pub unsafe fn guarded_touch(target: *mut u8) -> bool {
    refresh_guard();
    // SAFETY: the caller guarantees the target. Without a source, the routine writes its byte back
    // atomically.
    unsafe { guarded_copy(target, std::ptr::null(), 1) }
}

/// Has the next copy of this thread check the handler, unless one has just done so.
#[inline]
pub fn refresh_guard() {
    if coarse_steady_ms() >= NEXT_CHECK_MS.get() {
        COPIES_UNTIL_CHECK.set(0);
    }
}

/// Makes sure that a fault in a copy of this thread reaches the handler first.
#[cold]
pub fn renew_guard() {
    handler::install();
    handler::unblock();
    COPIES_UNTIL_CHECK.set(COPIES_PER_CHECK);
    NEXT_CHECK_MS.set(coarse_steady_ms() + CHECK_MS);
}
