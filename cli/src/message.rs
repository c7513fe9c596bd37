//! Formats messages as a JSON object or a line of text.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::{Duration, UNIX_EPOCH};

use anstyle::{AnsiColor, Style};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use spanlog::MessageView;
use spanlog::record::property;

use crate::escape::visible;
use crate::output::Output;

/// The JSON form of a message. Scripts rely on the field names and their order.
#[derive(Debug, Serialize)]
pub struct MessageLine<'a> {
    topic: &'a str,
    queue: u32,
    offset: u64,
    position: u64,
    size_bytes: u32,
    stored_ms: i64,
    born_ms: i64,
    tags: Option<&'a str>,
    keys: Vec<&'a str>,
    properties: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body_base64: Option<String>,
}

impl<'a> MessageLine<'a> {
    /// Creates the JSON form of a message with its decompressed body: text if it is valid UTF-8,
    /// otherwise base64.
    pub fn new(view: &MessageView<'a>, body: &'a [u8]) -> Self {
        let (body, body_base64) = text_or_base64(body);
        Self {
            topic: view.topic(),
            queue: view.queue(),
            offset: view.queue_offset(),
            position: view.position(),
            size_bytes: view.size(),
            stored_ms: view.store_ms(),
            born_ms: view.born_ms(),
            tags: view.tags(),
            keys: view.keys().collect(),
            properties: properties(view).collect(),
            body,
            body_base64,
        }
    }
}

/// Returns the properties, except for tags and keys, which have their own fields.
fn properties<'a>(view: &MessageView<'a>) -> impl Iterator<Item = (&'a str, &'a str)> {
    view.properties().filter(|(name, _)| ![property::TAGS, property::KEYS].contains(name))
}

/// Formats a message and its decompressed body as one line of text. Control characters are escaped.
pub fn text_line(view: &MessageView<'_>, body: &[u8], output: &Output) -> String {
    let time = output.paint(Style::new().dimmed(), time_text(view.store_ms()));
    let location = format!("{}/{} #{}", view.topic(), view.queue(), view.queue_offset());
    let mut line = format!("{time}  {}", output.paint(Style::new().bold(), &location));
    let mut add = |name: &str, value: &str| {
        let name = output.paint(Style::new().fg_color(Some(AnsiColor::Cyan.into())), name);
        let _ = write!(line, "  {name}={}", visible(value));
    };
    if let Some(tags) = view.tags() {
        add("tags", tags);
    }
    let keys: Vec<_> = view.keys().collect();
    if !keys.is_empty() {
        add("keys", &keys.join(","));
    }
    // Omit the properties that the store adds.
    let omitted = [property::UNIQ_KEY, property::RECORD_CHECKSUM];
    for (name, value) in properties(view).filter(|(name, _)| !omitted.contains(name)) {
        add(name, value);
    }
    line + "  " + &body_text(body)
}

/// Returns the bytes as text if they are valid UTF-8, otherwise as base64.
pub fn text_or_base64(bytes: &[u8]) -> (Option<&str>, Option<String>) {
    let text = std::str::from_utf8(bytes).ok();
    (text, text.is_none().then(|| STANDARD.encode(bytes)))
}

/// Returns bytes as one line of text.
pub fn body_text(body: &[u8]) -> String {
    match std::str::from_utf8(body) {
        Ok(text) => visible(text),
        Err(_) => format!("({} bytes, base64) {}", body.len(), STANDARD.encode(body)),
    }
}

/// The last millisecond of the year 9999, which is the last one that RFC 3339 can represent.
const LAST_MS: u64 = 253_402_300_799_999;

/// Formats a time in UTC as RFC 3339, or in milliseconds if it is out of range.
pub fn time_text(time_ms: i64) -> String {
    match u64::try_from(time_ms).ok().filter(|&ms| ms <= LAST_MS) {
        Some(ms) => {
            humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms)).to_string()
        }
        None => format!("{time_ms} ms"),
    }
}

/// Parses a time: RFC 3339, also with a space instead of the T, or milliseconds since 1970.
///
/// # Errors
/// A description of the expected format.
pub fn time_ms(text: &str) -> Result<i64, String> {
    if let Ok(time) = text.parse() {
        return Ok(time);
    }
    let time = humantime::parse_rfc3339_weak(text).ok();
    let since = time.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    since.and_then(|since| i64::try_from(since.as_millis()).ok()).ok_or_else(|| {
        "expected a time such as 2026-11-30T08:00:00Z, or milliseconds since 1970".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_text_falls_back_to_milliseconds() {
        assert_eq!(time_text(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(time_text(1_700_000_000_123), "2023-11-14T22:13:20.123Z");
        assert_eq!(time_text(253_402_300_799_999), "9999-12-31T23:59:59.999Z");
        assert_eq!(time_text(253_402_300_800_000), "253402300800000 ms");
        assert_eq!(time_text(i64::MAX), "9223372036854775807 ms");
        assert_eq!(time_text(-1), "-1 ms");
    }

    #[test]
    fn time_ms_parses_time_text() {
        for time in [0, 1_700_000_000_123, 253_402_300_799_999] {
            assert_eq!(time_ms(&time_text(time)), Ok(time));
            assert_eq!(time_ms(&time.to_string()), Ok(time));
        }
        assert_eq!(time_ms("2023-11-14 22:13:20"), Ok(1_700_000_000_000));
        assert_eq!(time_ms("-5"), Ok(-5));
        assert!(time_ms("yesterday").is_err() && time_ms("").is_err());
    }

    #[test]
    fn body_text_is_text_or_base64() {
        assert_eq!(body_text(b"\xFF\x00"), "(2 bytes, base64) /wA=");
        assert_eq!(body_text(b""), "");
    }
}
