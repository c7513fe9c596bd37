//! A plain copy for the processors for which spanlog has no packages. A fault ends the process.

/// Implements [`guarded_copy`](super::guarded_copy).
pub(super) unsafe fn copy(target: *mut u8, source: *const u8, len: usize) -> bool {
    // A touch leaves the page fault to the next store.
    if source.is_null() {
        return true;
    }
    // SAFETY: the caller guarantees both ranges.
    unsafe { std::ptr::copy_nonoverlapping(source, target, len) };
    true
}

/// Returns false, because no copy can be aborted.
pub(super) unsafe fn abort_copy(_context: *mut libc::ucontext_t) -> bool {
    false
}
