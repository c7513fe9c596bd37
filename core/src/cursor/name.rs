//! Names of cursors and of their dead-letter topics.

use spanlog_engine::base::crc::checksum;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::record::check_topic;

use crate::journal::DEAD_LETTERS;

/// Maximum length of a cursor's name.
const MAX_NAME_BYTES: usize = 250;

/// Characters of a name that a derived topic keeps. All versions of RocketMQ accept the result.
const KEPT_CHARACTERS: usize = 100;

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

/// Returns the topic for messages that the cursor `name` could not process. It is valid for each
/// name (`FORMAT.md`, section 8).
pub fn dead_letter_topic(name: &str) -> String {
    let topic = format!("{DEAD_LETTERS}{name}");
    if check_topic(&topic).is_ok() {
        return topic;
    }
    let mut kept = String::new();
    for character in name.chars().take(KEPT_CHARACTERS) {
        kept.push(if character.is_ascii_alphanumeric() { character } else { '_' });
    }
    format!("{DEAD_LETTERS}{kept}%{:08x}", checksum(name.as_bytes()))
}

/// Returns true if `topic` may be a result of [`dead_letter_topic`].
pub fn is_dead_letter_topic(topic: &str) -> bool {
    topic.starts_with(DEAD_LETTERS)
}
