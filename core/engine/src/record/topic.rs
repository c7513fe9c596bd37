//! The rules for topics, and the escape for names that are not valid topics.

use super::layout::MAX_TOPIC_BYTES;
use crate::error::{Error, ErrorKind, Result};

/// Topic in which RocketMQ keeps delayed messages until their delivery time.
pub const DELAY_TOPIC: &str = "SCHEDULE_TOPIC_XXXX";

/// The system topic whose queue 0 has the copies of moved messages.
pub const MOVED_TOPIC: &str = "rmq_sys_moved";

/// The bytes that a topic may contain: those that RocketMQ's broker accepts, and the dot. Its store
/// accepts any.
const TOPIC_BYTES: [bool; 256] = {
    let mut allowed = [false; 256];
    let mut byte = 0;
    while byte < 128 {
        let b = byte as u8;
        allowed[byte] = b.is_ascii_alphanumeric() || matches!(b, b'%' | b'|' | b'_' | b'-' | b'.');
        byte += 1;
    }
    allowed
};

/// Checks that a topic consists of 1 to 255 ASCII letters, digits, `%`, `|`, `_`, `-` and `.`, and
/// does not begin with a dot. A valid topic is also a safe directory name, and differs from the
/// hidden names that a store uses itself.
///
/// # Errors
/// [`ErrorKind::Invalid`], with the limit if the topic is too long, or with the offset of the first
/// invalid character.
#[inline]
pub fn check_topic(topic: &str) -> Result<()> {
    // The loop over a group is unrolled.
    let (groups, rest) = topic.as_bytes().as_chunks::<8>();
    let allowed = groups.iter().all(|group| are_allowed(group)) && are_allowed(rest);
    if allowed && !topic.is_empty() && !topic.starts_with('.') && topic.len() <= MAX_TOPIC_BYTES {
        return Ok(());
    }
    Err(bad_topic(topic))
}

/// Returns true if a topic may contain all of `bytes`. Has no branch for each byte.
#[inline]
fn are_allowed(bytes: &[u8]) -> bool {
    bytes.iter().fold(true, |all, &byte| all & TOPIC_BYTES[usize::from(byte)])
}

#[cold]
fn bad_topic(topic: &str) -> Error {
    let invalid = |text: String| Error::new(ErrorKind::Invalid, text);
    let len = topic.len();
    if len > MAX_TOPIC_BYTES {
        return invalid(format!("the topic has {len} bytes, expected at most {MAX_TOPIC_BYTES}"))
            .with_limit(MAX_TOPIC_BYTES as u64);
    }
    if topic.starts_with('.') {
        return invalid("the topic begins with a dot".into()).with_offset(0);
    }
    let is_allowed =
        |character| u8::try_from(character).is_ok_and(|byte| TOPIC_BYTES[usize::from(byte)]);
    match topic.char_indices().find(|&(_, character)| !is_allowed(character)) {
        None => invalid("the topic is empty".into()),
        Some((at, character)) => invalid(format!(
            "the topic has the invalid character {character:?} at byte {at}, expected letters, \
             digits, '%', '|', '_', '-' or '.'"
        ))
        .with_advice("escape_topic converts any name")
        .with_offset(at as u64),
    }
}

/// Returns true for RocketMQ's light queues, which refer to records of other topics.
pub(crate) fn is_light_topic(topic: &str) -> bool {
    topic.starts_with("%LMQ%")
}

/// Returns true if `topic` can be used as a directory name, as its consume queues require. Less
/// strict than [`check_topic`]: a store of RocketMQ may contain topics that its
/// broker rejects.
#[must_use]
pub fn is_directory_name(topic: &[u8]) -> bool {
    let has_separator = topic.iter().fold(false, |any, b| any | matches!(b, b'/' | 0));
    !has_separator && topic.len() <= MAX_TOPIC_BYTES && !matches!(topic, b"" | b"." | b"..")
}

/// Converts any name to a topic, such as a name of MQTT with `/`. Different names give different
/// topics.
///
/// ASCII letters, digits, `_` and `-` are kept. Every other byte becomes `%` and two uppercase
/// hexadecimal digits. So does the first letter of a system topic (that of delay levels,
/// `rmq_sys_*`, `RMQ_SYS_*`), so that no name refers to one.
///
/// ```
/// let topic = spanlog::record::escape_topic("home/kitchen.lamp")?;
/// assert_eq!(topic, "home%2Fkitchen%2Elamp");
/// assert_eq!(spanlog::record::unescape_topic(&topic)?, "home/kitchen.lamp");
/// # Ok::<(), spanlog::Error>(())
/// ```
///
/// # Errors
/// `Invalid` if the name is empty, or if the topic would have more than 255 bytes.
pub fn escape_topic(name: &str) -> Result<String> {
    let mut topic = String::with_capacity(name.len());
    for byte in name.bytes() {
        let is_plain = byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
        if is_plain && !(topic.is_empty() && is_system_topic(name)) {
            topic.push(char::from(byte));
        } else {
            topic += &format!("%{byte:02X}");
        }
    }
    check_topic(&topic)?;
    Ok(topic)
}

/// Returns the name that [`escape_topic`] converts to `topic`.
///
/// # Errors
/// `Invalid` if there is no such name, as for a dead-letter topic.
pub fn unescape_topic(topic: &str) -> Result<String> {
    check_topic(topic)?;
    if let Some(name) = decode(topic)
        && let Ok(again) = escape_topic(&name)
        && again == topic
    {
        return Ok(name);
    }
    Err(Error::new(ErrorKind::Invalid, format!("{topic} is not an escaped name")))
}

fn decode(topic: &str) -> Option<String> {
    let mut parts = topic.split('%');
    let mut name = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        name.push(u8::from_str_radix(digits, 16).ok()?);
        name.extend(rest.as_bytes());
    }
    String::from_utf8(name).ok()
}

/// Returns true for the topics in which RocketMQ keeps delayed messages, transactions and the like.
pub fn is_system_topic(topic: &str) -> bool {
    topic == DELAY_TOPIC || topic.starts_with("rmq_sys_") || topic.starts_with("RMQ_SYS_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_length_is_limited() {
        let rows = [(0, false), (1, true), (126, true), (127, true), (128, true), (255, true)];
        for (len, fits) in rows {
            assert_eq!(check_topic(&"t".repeat(len)).is_ok(), fits, "{len}");
        }
        let error = check_topic(&"t".repeat(256)).unwrap_err();
        assert_eq!((error.kind(), error.limit()), (ErrorKind::Invalid, Some(255)));
        assert!(error.message().contains("256") && error.message().contains("255"));
    }

    #[test]
    fn topics_unsafe_as_directories_are_rejected() {
        let rows = [
            ("", None),
            (".", Some(0)),
            ("..", Some(0)),
            (".spanlog", Some(0)),
            ("a/b", Some(1)),
            ("a\\b", Some(1)),
            ("ab\0", Some(2)),
            ("a\nb", Some(1)),
            ("a b", Some(1)),
            ("caf\u{e9}", Some(3)),
            ("a#b", Some(1)),
        ];
        for (topic, at) in rows {
            let error = check_topic(topic).unwrap_err();
            assert_eq!((error.kind(), error.offset()), (ErrorKind::Invalid, at), "{topic:?}");
        }
        assert!(
            check_topic("a/b")
                .unwrap_err()
                .message()
                .starts_with("the topic has the invalid character '/' at byte 1")
        );
        for topic in ["%RETRY%group_one", "SCHEDULE_TOPIC_XXXX", "a|b-C_9%", "a.b..c."] {
            assert!(check_topic(topic).is_ok(), "{topic}");
        }
    }
}
