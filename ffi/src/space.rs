//! Waiting for space after a write was refused.

use std::os::fd::AsRawFd;

use crate::error::spanlog_error;
use crate::guard::call;
use crate::output::Out;
use crate::queue::{queue, spanlog_queue};
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};
use crate::wait::{timeout, wait_status};

/// Waits until there is space again after an append failed with SPANLOG_STATUS_FULL. Returns
/// SPANLOG_STATUS_TIMEOUT if `timeout_ms` elapsed; a negative number waits forever.
///
/// The space is not reserved, so the next append may fail again. It is found by SPANLOG_TASK_PROBE,
/// which a background thread runs at least every second.
///
/// Errors: SPANLOG_STATUS_INVALID if the store was opened read-only; SPANLOG_STATUS_CLOSED if it is
/// closed, even during the wait.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_wait_space(
    store: *mut spanlog_store,
    timeout_ms: i64,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::store(store)?.store().wait_space(timeout(timeout_ms)).map(wait_status))
}

/// Returns a descriptor that is readable whenever spanlog_store_wait_space() would not wait. Only
/// poll it, and only until you close the store.
///
/// Errors: SPANLOG_STATUS_INVALID if the store was opened read-only; SPANLOG_STATUS_IO if the
/// operating system cannot create the descriptor.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_space_fd(
    store: *mut spanlog_store,
    fd: Out<'_, i32>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        fd.required("fd")?.write(self::store(store)?.store().space_fd()?.as_raw_fd());
        Ok(())
    })
}

/// Like spanlog_store_wait_space(), for the pushes of a record queue. Without background threads,
/// spanlog_queue_run() finds the space.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_queue_wait_space(
    queue: *mut spanlog_queue,
    timeout_ms: i64,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || self::queue(queue)?.wait_space(timeout(timeout_ms)).map(wait_status))
}

/// Like spanlog_store_space_fd(), for the pushes of a record queue.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_queue_space_fd(
    queue: *mut spanlog_queue,
    fd: Out<'_, i32>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        fd.required("fd")?.write(self::queue(queue)?.space_fd()?.as_raw_fd());
        Ok(())
    })
}
