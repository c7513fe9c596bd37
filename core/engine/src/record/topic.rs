//! The escape for names that are not valid topics.

use super::{DELAY_TOPIC, check_topic};
use crate::error::{Error, ErrorKind, Result};

/// Converts any name to a topic, such as a name of Kafka or MQTT with `.` or `/`. Different names
/// give different topics.
///
/// ASCII letters, digits, `_` and `-` are kept. Every other byte becomes `%` and two uppercase
/// hexadecimal digits. So does the first letter of a system topic (that of delay levels,
/// `rmq_sys_*`, `RMQ_SYS_*`), so that no name refers to one.
///
/// ```
/// let topic = spanlog::escape_topic("home/kitchen.lamp")?;
/// assert_eq!(topic, "home%2Fkitchen%2Elamp");
/// assert_eq!(spanlog::unescape_topic(&topic)?, "home/kitchen.lamp");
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
            topic.push(char::from(byte))
        } else {
            topic += &format!("%{byte:02X}")
        }
    }
    check_topic(&topic).map(|()| topic)
}

/// Returns the name that [`escape_topic`] converts to `topic`.
///
/// # Errors
/// `Invalid` if there is no such name, as for a dead-letter topic.
pub fn unescape_topic(topic: &str) -> Result<String> {
    check_topic(topic)?;
    let name = decode(topic).filter(|name| escape_topic(name).is_ok_and(|again| again == topic));
    name.ok_or_else(|| Error::new(ErrorKind::Invalid, format!("{topic} is not an escaped name")))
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
