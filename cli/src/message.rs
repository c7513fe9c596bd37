//! Formats messages as a JSON object or a line of text.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::{Duration, UNIX_EPOCH};

use anstyle::{AnsiColor, Style};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use spanlog::record::{MessageView, property, sys_flag};
use spanlog_args::escape::visible;
use spanlog_args::failure::Outcome;

use crate::output::Output;

/// The JSON form of a message, which `spanlog import` reads back. Scripts rely on the field names
/// and their order.
#[derive(Debug, Serialize, Deserialize)]
pub struct Line<'a> {
    /// Topic.
    pub topic: String,
    /// Queue ID.
    pub queue: u32,
    /// Queue offset.
    #[serde(default)]
    pub offset: u64,
    /// Position in the commit log.
    #[serde(default)]
    pub position: u64,
    /// Length of the record.
    #[serde(default)]
    pub size_bytes: u32,
    /// Store time, in milliseconds since 1970.
    #[serde(default)]
    pub stored_ms: i64,
    /// Address of the broker that stored the message.
    #[serde(default)]
    pub store_host: String,
    /// Born time, in milliseconds since 1970.
    #[serde(default)]
    pub born_ms: i64,
    /// Address of the producer.
    #[serde(default)]
    pub born_host: String,
    /// User-defined flag.
    #[serde(default)]
    pub flag: i32,
    /// System flags.
    #[serde(default)]
    pub sys_flag: i32,
    /// Number of retries.
    #[serde(default)]
    pub reconsume_times: i32,
    /// Position of the prepared message of the transaction.
    #[serde(default)]
    pub prepared_position: u64,
    /// Tags.
    #[serde(default)]
    pub tags: Option<String>,
    /// Keys.
    #[serde(default)]
    pub keys: Vec<String>,
    /// Other properties.
    #[serde(default)]
    pub properties: BTreeMap<String, String>,
    /// Body, if it is valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<Cow<'a, str>>,
    /// Body in base64, otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_base64: Option<String>,
}

/// Properties that have their own field or are computed.
const OWN: [&str; 3] = [property::TAGS, property::KEYS, property::RECORD_CHECKSUM];

impl<'a> Line<'a> {
    /// Creates the JSON form of a message, with the given body and system flags.
    pub fn new(view: &MessageView<'_>, bytes: &'a [u8], sys_flag: i32) -> Self {
        let body = std::str::from_utf8(bytes).ok();
        let others = view.stored_properties().filter(|(name, _)| !OWN.contains(name));
        Self {
            topic: view.topic().to_owned(),
            queue: view.queue(),
            offset: view.queue_offset().get(),
            position: view.position().get(),
            size_bytes: view.size(),
            stored_ms: view.store_ms(),
            store_host: view.store_host().to_string(),
            born_ms: view.born_ms(),
            born_host: view.born_host().to_string(),
            flag: view.flag(),
            sys_flag,
            reconsume_times: view.reconsume_times(),
            prepared_position: view.prepared_position(),
            tags: view.tags().map(str::to_owned),
            keys: view.keys().map(str::to_owned).collect(),
            properties: others.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            body: body.map(Into::into),
            body_base64: body.is_none().then(|| STANDARD.encode(bytes)),
        }
    }
}

/// Prints a message with its decompressed body, as a JSON object or a line of text.
pub fn print(view: &MessageView<'_>, body: &[u8], output: &mut Output) -> Outcome<()> {
    if output.is_json() {
        let mut flags = view.sys_flag();
        if view.is_compressed() {
            flags &= !(sys_flag::COMPRESSED | sys_flag::COMPRESSION_MASK);
        }
        return output.object(&Line::new(view, body, flags));
    }
    let line = text_line(view, body, output);
    output.styled_line(line)
}

/// Formats a message and its decompressed body as one line of text. Control characters are escaped.
fn text_line(view: &MessageView<'_>, body: &[u8], output: &Output) -> String {
    let time = output.paint(Style::new().dimmed(), time_text(view.store_ms()));
    let location = format!("{}/{} #{}", view.topic(), view.queue(), view.queue_offset().get());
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
    // Omit the ID, which the store adds to each message.
    let is_shown = |name: &str| !OWN.contains(&name) && name != property::UNIQ_KEY;
    for (name, value) in view.stored_properties().filter(|(name, _)| is_shown(name)) {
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

/// Parses the value of a flag that takes a time: RFC 3339, also with a space instead of the T,
/// without a zone (UTC) or without a time of day, or milliseconds since 1970.
///
/// # Errors
/// A description of the expected format.
pub fn time_ms(text: &str) -> Result<i64, String> {
    // As milliseconds, the refused numbers are decades away: a cursor would repeat or skip all
    // messages, and a delayed message would appear at once or never.
    match text.parse() {
        Ok(
            10_000_000..100_000_000
            | 200_000_000_000..210_000_000_000
            | 20_000_000_000_000..21_000_000_000_000,
        ) => Err("this looks like a date; write 2026-11-30 or 2026-11-30T08:00:00Z".to_owned()),
        Ok(seconds @ 1_000_000_000..10_000_000_000) => {
            Err(format!("this looks like seconds; in milliseconds it is {seconds}000"))
        }
        Ok(time) => Ok(time),
        Err(_) => rfc3339_ms(&text.to_ascii_uppercase()).ok_or_else(|| {
            "expected a time such as 2026-11-30T08:00:00Z, a date, or milliseconds since 1970"
                .to_owned()
        }),
    }
}

/// Parses the start of a range of times: like [`time_ms`], or a duration that ends now.
///
/// # Errors
/// A description of the expected format.
pub fn since_ms(text: &str) -> Result<i64, String> {
    time_ms(text).or_else(|expected| {
        let Ok(age) = spanlog::quantity::parse_duration(text) else {
            let is_number = text.parse::<i64>().is_ok();
            return Err(if is_number { expected } else { expected + ", or an age such as 1h" });
        };
        let time = UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(age);
        Ok(i64::try_from(time.as_millis()).unwrap_or(i64::MAX))
    })
}

/// Parses the end of a range of times: like [`since_ms`], but a date includes its whole day.
///
/// # Errors
/// A description of the expected format.
pub fn until_ms(text: &str) -> Result<i64, String> {
    rfc3339_ms(&format!("{text}T23:59:59.999")).map_or_else(|| since_ms(text), Ok)
}

fn rfc3339_ms(text: &str) -> Option<i64> {
    // humantime ignores some zones instead of refusing them, so it never gets to see one.
    let time_of_day = text.get("2026-11-30".len()..)?;
    let zone_start = time_of_day.find(['Z', '+', '-']).unwrap_or(time_of_day.len());
    let zone = &time_of_day[zone_start..];
    let local = text.strip_suffix(zone)?;
    let midnight = if time_of_day.is_empty() { "T00:00:00" } else { "" };
    let time = humantime::parse_rfc3339_weak(&format!("{local}{midnight}")).ok()?;
    let local_ms = i64::try_from(time.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()?;
    Some(local_ms - zone_ms(zone)?)
}

/// Returns how far a zone such as `+01:00` is ahead of UTC.
fn zone_ms(zone: &str) -> Option<i64> {
    let sign = match zone.as_bytes() {
        [] | [b'Z'] => return Some(0),
        [b'+', b'0'..=b'2', _, b':', b'0'..=b'5', _] => 1,
        [b'-', b'0'..=b'2', _, b':', b'0'..=b'5', _] => -1,
        _ => return None,
    };
    let hours: i64 = zone[1..3].parse().ok()?;
    let minutes: i64 = zone[4..].parse().ok()?;
    (hours < 24).then_some(sign * (hours * 60 + minutes) * 60_000)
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
        assert_eq!(time_ms("2023-11-14t22:13:20z"), Ok(1_700_000_000_000));
        assert_eq!(time_ms("2023-11-14"), Ok(1_699_920_000_000));
        assert_eq!(time_ms("-5"), Ok(-5));
        assert!(time_ms("yesterday").is_err() && time_ms("").is_err());
    }

    /// `date -Is` and Python's `isoformat` print a zone, the latter after a fraction.
    #[test]
    fn time_ms_applies_the_zone() {
        assert_eq!(time_ms("2023-11-15T00:13:20+02:00"), Ok(1_700_000_000_000));
        assert_eq!(time_ms("2023-11-15T07:13:20.123456+09:00"), Ok(1_700_000_000_123));
        assert_eq!(time_ms("2023-11-14 18:43:20.5-03:30"), Ok(1_700_000_000_500));
        for zone in ["+02", "+0200", "+24:00", "+02:60", "+0x:00", "+\u{e9}:00", "Z+02:00", " CET"]
        {
            assert!(time_ms(&format!("2023-11-14T22:13:20{zone}")).is_err(), "{zone}");
            assert!(time_ms(&format!("2023-11-14T22:13:20.5{zone}")).is_err(), "{zone}");
        }
        assert!(time_ms("2023-11-14+02:00").is_err());
    }

    /// `date +%s` prints seconds, and `date +%Y%m%d` a date without hyphens.
    #[test]
    fn time_ms_refuses_numbers_in_another_unit() {
        for date in ["20231114", "202311142213", "20231114221320"] {
            assert!(time_ms(date).unwrap_err().contains("a date"), "{date}");
        }
        let error = time_ms("1700000000").unwrap_err();
        assert!(error.ends_with(" 1700000000000"), "{error}");
    }

    #[test]
    fn body_text_is_text_or_base64() {
        assert_eq!(body_text(b"\xFF\x00"), "(2 bytes, base64) /wA=");
        assert_eq!(body_text(b""), "");
    }
}
