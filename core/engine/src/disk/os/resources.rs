//! Distinguishes a lack of process resources from errors of the disk.

use crate::error::{Error, Result};

/// Error numbers for a lack of file descriptors, memory, address space or threads, and for a file
/// that exceeds the process's size limit.
const RESOURCE_ERRORS: [i32; 5] =
    [libc::EMFILE, libc::ENFILE, libc::ENOMEM, libc::EFBIG, libc::EAGAIN];

/// Returns true if the operation failed for lack of a process resource, such as file descriptors.
/// Such an error says nothing about the disk, and the operation may be retried. It is never
/// returned for a failed fsync.
#[must_use]
pub fn is_out_of_resources(error: &Error) -> bool {
    error.raw_os_error().is_some_and(is_resource_error)
}

/// Returns the value, or `None` if the operation failed.
///
/// # Errors
/// If the process lacked a resource, which says nothing about the disk: see
/// [`is_out_of_resources`].
pub(crate) fn ok_unless_exhausted<T>(found: Result<T>) -> Result<Option<T>> {
    match found {
        Err(error) if is_out_of_resources(&error) => Err(error),
        found => Ok(found.ok()),
    }
}

pub(super) fn is_resource_error(code: i32) -> bool {
    RESOURCE_ERRORS.contains(&code)
}
