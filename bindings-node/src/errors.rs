//! Conversion of errors for JavaScript: the message contains all fields as JSON, which
//! `lib/errors.js` parses.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde_json::{Value, json};
use spanlog::{Error, ErrorKind};

use crate::names::respell_options;

/// Converts a number that can exceed 2^53, which `JSON.parse` would round.
fn digits(number: u64) -> String {
    number.to_string()
}

/// Converts an error to JSON.
pub fn error_to_json(error: &Error) -> Value {
    // The path that follows the message stays as it is.
    let text = error.to_string().replacen(error.message(), &respell_options(error.message()), 1);
    json!({
        "kind": error.kind().name(),
        "message": text,
        "path": error.path().map(|path| path.to_string_lossy()),
        "offset": error.offset().map(digits),
        "limit": error.limit().map(digits),
        "range": error.range().map(|range| json!({
            "start": digits(range.start), "end": digits(range.end),
        })),
        "topic": error.topic(),
        "errno": error.raw_os_error(),
    })
}

/// Converts an error to one that can be thrown.
pub fn to_napi_error(error: Error) -> napi::Error {
    napi::Error::from_reason(error_to_json(&error).to_string())
}

/// Creates the error for an invalid argument.
pub fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Invalid, message)
}

/// Calls `work` and converts its error. A panic becomes an error too, because it must not abort the
/// process.
pub fn guarded<T>(work: impl FnOnce() -> spanlog::Result<T>) -> napi::Result<T> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(outcome) => outcome.map_err(to_napi_error),
        Err(panic) => {
            let fields = json!({ "kind": "internal", "message": panic_message(&*panic) });
            Err(napi::Error::from_reason(fields.to_string()))
        }
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    format!("internal: panic in the native module: {}", text.unwrap_or("unknown reason"))
}
