//! The boundary between C and Rust: panics end here, and results become a status and an error
//! object.

use std::panic::{AssertUnwindSafe, catch_unwind};

use spanlog_core::Result;

use crate::error::{Fault, spanlog_error};
use crate::output::Out;
use crate::panics::panic_message;
use crate::status::spanlog_status;

/// Runs the body of an exported function and returns its status. If it fails and the caller passed
/// a pointer for it, creates an error object.
#[inline]
pub fn call<S: Into<spanlog_status>>(
    error: Out<'_, *mut spanlog_error>,
    body: impl FnOnce() -> Result<S>,
) -> spanlog_status {
    let fault = match catch_unwind(AssertUnwindSafe(body)) {
        Ok(Ok(status)) => return status.into(),
        Ok(Err(failed)) => Fault::Engine(failed),
        Err(panic) => Fault::Panic(panic_message(panic.as_ref())),
    };
    report(fault, error)
}

#[cold]
fn report(fault: Fault, error: Out<'_, *mut spanlog_error>) -> spanlog_status {
    let status = fault.status();
    if !error.is_null() {
        error.write(crate::error::object(fault).unwrap_or(std::ptr::null_mut()));
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::{spanlog_error_free, spanlog_error_message};
    use std::ffi::CStr;

    #[test]
    fn a_panic_returns_internal_and_its_message() {
        let mut error = std::ptr::null_mut();
        let panics = || -> Result<()> { panic!("injected {}", 7) };
        let status = call(Some(&mut error).into(), panics);
        assert_eq!(status, spanlog_status::Internal);
        // SAFETY: the error object exists until it is freed below.
        let text = unsafe { CStr::from_ptr(spanlog_error_message(error)) };
        assert!(text.to_str().unwrap().contains("injected 7"), "{text:?}");
        spanlog_error_free(error);
        assert_eq!(call(None.into(), panics), spanlog_status::Internal);
    }

    #[test]
    fn a_positive_status_creates_no_error_object() {
        let mut error = std::ptr::null_mut();
        let status = call(Some(&mut error).into(), || Ok(spanlog_status::End));
        assert_eq!((status, error.is_null()), (spanlog_status::End, true));
    }
}
