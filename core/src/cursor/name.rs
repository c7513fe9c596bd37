//! Names of cursors and of their dead-letter topics.

use spanlog_engine::error::{Error, ErrorKind, Result};

/// Maximum length of a cursor's name.
const MAX_NAME_BYTES: usize = 250;

/// Checks the name of a cursor.
///
/// # Errors
/// `Invalid` if it is empty, too long, or contains a slash or NUL.
pub fn check_name(name: &str) -> Result<()> {
    let fault = match name {
        "" => "is empty",
        _ if name.len() > MAX_NAME_BYTES => "is longer than 250 bytes",
        _ if name.contains(['/', '\0']) => "contains a slash or NUL",
        _ => return Ok(()),
    };
    Err(Error::new(ErrorKind::Invalid, format!("cursor name {fault}: {name:?}")))
}

/// Returns the topic for messages that the cursor `name` could not process.
pub fn dead_letter_topic(name: &str) -> String {
    format!("%DLQ%{name}")
}
