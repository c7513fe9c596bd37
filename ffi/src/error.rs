//! Error objects, which contain the details of a failed call.

use std::ffi::{CStr, CString, c_char};
use std::os::unix::ffi::OsStrExt;

use spanlog_core::internal::is_out_of_resources;
use spanlog_core::{Error, Result};

use crate::handle::Table;
use crate::output::Out;
use crate::panics::call_or;
use crate::status::spanlog_status;

/// The details of a failed call. Free it with spanlog_error_free().
pub struct spanlog_error {
    _opaque: [u8; 0],
}

/// Why a call failed.
pub enum Fault {
    /// An error of the engine or an invalid argument.
    Engine(Error),
    /// A panic with this message.
    Panic(String),
}

impl Fault {
    pub fn status(&self) -> spanlog_status {
        match self {
            Self::Engine(error) => spanlog_status::of(error.kind()),
            Self::Panic(_) => spanlog_status::Internal,
        }
    }
}

/// The content of an error object. It is boxed, so the addresses of its strings do not change.
struct Object {
    fault: Fault,
    message: CString,
    path: Option<CString>,
    topic: Option<CString>,
}

static ERRORS: Table<Box<Object>> = Table::new(1, "error");

/// Converts text for C. If it contains a NUL, the result ends there.
pub fn c_text(bytes: &[u8]) -> CString {
    let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
    CString::new(&bytes[..end]).unwrap_or_default()
}

/// Creates an error object.
pub fn object(fault: Fault) -> Result<*mut spanlog_error> {
    let (text, path, topic) = match &fault {
        Fault::Engine(error) => (error.to_string(), error.path(), error.topic()),
        Fault::Panic(message) => (format!("internal: bug in spanlog: {message}"), None, None),
    };
    let message = c_text(text.as_bytes());
    let path = path.map(|path| c_text(path.as_os_str().as_bytes()));
    let topic = topic.map(|topic| c_text(topic.as_bytes()));
    ERRORS.put(Box::new(Object { fault, message, path, topic }))
}

/// Reads a property of an error. Returns `None` for NULL, a freed object or a panic.
fn property<T>(error: *const spanlog_error, read: impl FnOnce(&Error) -> Option<T>) -> Option<T> {
    call_or(None, || match &ERRORS.get(error).ok()?.fault {
        Fault::Engine(error) => Some(read(error)),
        Fault::Panic(_) => None,
    })
}

/// Writes a number, if there is one. Returns false if not.
fn write_number(number: Option<u64>, out: Out<'_, u64>) -> bool {
    if let Some(number) = number {
        out.write(number);
    }
    number.is_some()
}

/// Returns the status that the failed call returned: SPANLOG_STATUS_OK for NULL,
/// SPANLOG_STATUS_CLOSED for a freed object.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_error_code(error: *const spanlog_error) -> spanlog_status {
    if error.is_null() {
        return spanlog_status::Ok;
    }
    call_or(spanlog_status::Closed, || ERRORS.get(error).ok().map(|object| object.fault.status()))
}

/// Returns a description of the error that includes path and offset. It is never NULL, and valid
/// until the object is freed. Bytes of a path that are not UTF-8 are replaced.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_error_message(error: *const spanlog_error) -> *const c_char {
    fn missing(error: *const spanlog_error) -> &'static CStr {
        if error.is_null() { c"no error" } else { c"the error object was freed" }
    }
    call_or(missing(error).as_ptr(), || Some(ERRORS.get(error).ok()?.message.as_ptr()))
}

/// Returns the path of the affected file or directory, or NULL. It is valid until the object is
/// freed.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_error_path(error: *const spanlog_error) -> *const c_char {
    call_or(std::ptr::null(), || ERRORS.get(error).ok()?.path.as_ref().map(|path| path.as_ptr()))
}

/// Returns the topic whose quota has caused SPANLOG_STATUS_FULL, or NULL if there is another cause.
/// It is valid until the object is freed.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_error_topic(error: *const spanlog_error) -> *const c_char {
    call_or(std::ptr::null(), || ERRORS.get(error).ok()?.topic.as_ref().map(|name| name.as_ptr()))
}

/// Returns the operating system's error number (`errno`), or 0 if no system call failed.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_error_errno(error: *const spanlog_error) -> i32 {
    property(error, Error::raw_os_error).unwrap_or(0)
}

/// Writes the byte offset in the file or in the invalid argument, or the position in the log, to
/// `offset`, which can be NULL. Returns false if the error has none.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_error_offset(error: *const spanlog_error, offset: Out<'_, u64>) -> bool {
    write_number(property(error, Error::offset), offset)
}

/// Writes the limit that was exceeded to `limit`, which can be NULL. With SPANLOG_STATUS_GONE it is
/// the position or offset at which reading can continue. Returns false if the error has none.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_error_limit(error: *const spanlog_error, limit: Out<'_, u64>) -> bool {
    write_number(property(error, Error::limit), limit)
}

/// Writes the range of the log that is offline, corrupt or deleted: its start to `from`, and one
/// past its end to `to`. Both can be NULL. Returns false if the error has none.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_error_range(
    error: *const spanlog_error,
    from: Out<'_, u64>,
    to: Out<'_, u64>,
) -> bool {
    let Some(range) = property(error, Error::range) else { return false };
    from.write(range.start);
    to.write(range.end);
    true
}

/// Returns true if the same call can succeed later without a change by the caller: the store is
/// full or locked, a directory is offline, or the process lacks a resource such as a file
/// descriptor.
///
/// Returns false for SPANLOG_STATUS_NOT_LEADER, which lasts until the store leads, and for
/// SPANLOG_STATUS_UNREPLICATED and SPANLOG_STATUS_UNRESPONSIVE, after which another append can
/// store the message twice.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_error_is_retriable(error: *const spanlog_error) -> bool {
    spanlog_error_code(error).is_retriable()
        || property(error, |error| Some(is_out_of_resources(error))) == Some(true)
}

/// Returns true if the handle can no longer be used and has to be closed.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_error_is_fatal(error: *const spanlog_error) -> bool {
    spanlog_error_code(error).is_fatal()
}

/// Frees an error object. Does nothing if it is NULL or already freed.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_error_free(error: *mut spanlog_error) {
    call_or((), || ERRORS.take(error).ok().map(drop));
}
