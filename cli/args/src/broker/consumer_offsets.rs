//! Reads and writes RocketMQ's `config/consumerOffset.json`. RocketMQ writes it with fastjson,
//! which does not quote numeric keys (`{0:123}`). They are quoted before the text is parsed.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use spanlog::jobs::CursorOffsets;
use spanlog::report::CursorReport;
use spanlog::{Error, ErrorKind, QueueOffset, Result};

use crate::broker::Object;
use crate::escape::json_text;

/// Separates the topic from the consumer group.
pub const SEPARATOR: char = '@';

/// The content of the file. Other members are ignored.
#[derive(Deserialize)]
struct OffsetFile {
    /// Offsets by queue number, by topic and consumer group.
    #[serde(default, rename = "offsetTable")]
    offset_table: BTreeMap<String, BTreeMap<u32, QueueOffset>>,
}

/// Parses the file. Each consumer group becomes a cursor of the same name for each of its topics.
///
/// # Errors
/// `Invalid`, with the byte offset of the first syntax error.
pub fn parse(text: &[u8]) -> Result<Vec<CursorOffsets>> {
    let file: OffsetFile = deserialize(text)?;
    let cursor = |(name, offsets): (String, BTreeMap<u32, QueueOffset>)| {
        let is_valid = |queue: &u32| i32::try_from(*queue).is_ok();
        match name.split_once(SEPARATOR) {
            Some((topic, name)) if offsets.keys().all(is_valid) => {
                Ok(CursorOffsets { topic: topic.into(), name: name.into(), offsets })
            }
            Some(_) => Err(invalid(format!("a queue number of {name:?} exceeds 2^31 - 1"))),
            None => Err(invalid(format!("expected topic{SEPARATOR}group, found {name:?}"))),
        }
    };
    file.offset_table.into_iter().map(cursor).collect()
}

/// Like [`parse`], but returns all members of the file.
pub fn parse_object(text: &[u8]) -> Result<Object> {
    parse(text).and_then(|_| deserialize(text))
}

fn invalid(what: String) -> Error {
    Error::new(ErrorKind::Invalid, format!("cannot parse consumerOffset.json: {what}"))
}

fn deserialize<T: DeserializeOwned>(text: &[u8]) -> Result<T> {
    let text = std::str::from_utf8(text)
        .map_err(|error| invalid(error.to_string()).with_offset(error.valid_up_to() as u64))?;
    // The derived parser would also accept an array.
    let start = text.len() - text.trim_start().len();
    if !text[start..].starts_with('{') {
        return Err(invalid("expected an object".into()).with_offset(start as u64));
    }
    let (json, quotes) = quote_keys(text);
    serde_json::from_str(&json).map_err(|error| {
        let at = byte_offset(&json, error.line(), error.column());
        let added = quotes.iter().filter(|&&quote| quote < at).count();
        let what = error.to_string();
        let what = what.split(" at line ").next().unwrap_or_default();
        invalid(what.to_owned()).with_offset((at - added) as u64)
    })
}

/// Quotes all keys that are not quoted. Also returns the positions of the added quotes.
fn quote_keys(text: &str) -> (String, Vec<usize>) {
    let is_word = |c: char| c.is_ascii_alphanumeric() || "+-._".contains(c);
    let mut json = String::with_capacity(text.len());
    let mut quotes = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let len = match first {
            '"' => string_len(rest),
            c if is_word(c) => rest.find(|c| !is_word(c)).unwrap_or(rest.len()),
            c => c.len_utf8(),
        };
        let token;
        (token, rest) = rest.split_at(len);
        if is_word(first) && rest.trim_start().starts_with(':') {
            quotes.extend([json.len(), json.len() + 1 + len]);
            json.extend(["\"", token, "\""]);
        } else {
            json.push_str(token);
        }
    }
    (json, quotes)
}

/// Returns the length of the string at the start of `text`, including its quotes.
fn string_len(text: &str) -> usize {
    let mut is_escaped = false;
    let ends = |&(at, byte): &(usize, u8)| {
        let ends = byte == b'"' && !is_escaped && at > 0;
        is_escaped = byte == b'\\' && !is_escaped;
        ends
    };
    text.bytes().enumerate().find(ends).map_or(text.len(), |(at, _)| at + 1)
}

/// Converts a line and a column, both counted from 1.
fn byte_offset(text: &str, line: usize, column: usize) -> usize {
    let before: usize = text.split_inclusive('\n').take(line.saturating_sub(1)).map(str::len).sum();
    (before + column.saturating_sub(1)).min(text.len())
}

/// Returns the progress of cursors in the format that RocketMQ writes. Messages acknowledged out of
/// order are only included up to the first one that is not acknowledged.
pub fn to_text(cursors: &[CursorReport]) -> String {
    let group = |cursor: &CursorReport| {
        let name = json_text(&format!("{}{SEPARATOR}{}", cursor.topic, cursor.name));
        let offset = |queue: &spanlog::report::CursorQueue| {
            format!("{}:{}", queue.queue, queue.acknowledged)
        };
        let offsets: Vec<_> = cursor.queues.iter().map(offset).collect();
        format!("\n\t\t{name}:{{{}\n\t\t}}", offsets.join(","))
    };
    let groups: Vec<_> = cursors.iter().map(group).collect();
    format!("{{\n\t\"offsetTable\":{{{}\n\t}}\n}}", groups.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor(topic: &str, name: &str, offsets: &[(u32, u64)]) -> CursorOffsets {
        let offsets = offsets.iter().map(|&(queue, at)| (queue, QueueOffset::new(at))).collect();
        CursorOffsets { topic: topic.into(), name: name.into(), offsets }
    }

    #[test]
    fn offset_file_is_read_with_and_without_quoted_keys() {
        let text = br#"{
            "dataVersion":{"counter":2,"stateVersion":0,"timestamp":1700000000000},
            "groupTopicMap":{"g":["t", "0:1", "a\"b"]},
            "offsetTable":{"TopicTest@please_rename":{0:250,1:251 , 2 : 9007199254740993},
                "%RETRY%g@g":{"0":1}, "empty@g":{}, "a\"b\\c@g\u0001\u00e9":{3:4}}
        }"#;
        let expected = [
            cursor("%RETRY%g", "g", &[(0, 1)]),
            cursor("TopicTest", "please_rename", &[(0, 250), (1, 251), (2, 9_007_199_254_740_993)]),
            cursor("a\"b\\c", "g\u{1}\u{e9}", &[(3, 4)]),
            cursor("empty", "g", &[]),
        ];
        assert_eq!(parse(text).unwrap(), expected);
        assert_eq!(parse(b"{}").unwrap(), []);
    }

    #[test]
    fn invalid_offset_file_is_rejected_with_byte_offset() {
        let deep = format!("{{\"a\":{}", "[".repeat(100_000));
        let rows = [
            ("", Some(0)),
            ("[]", Some(0)),
            ("{\"offsetTable\":{\"t@g\":{0:1}}", Some(27)),
            ("{\"offsetTable\":{\"t@g\":{0:-1}}}", Some(26)),
            ("{\"offsetTable\":{\"t@g\":{-1:1}}}", Some(24)),
            ("{\"offsetTable\":{\"t@g\":{2147483648:1}}}", None),
            ("{\"offsetTable\":{\"t@g\":{0:99999999999999999999}}}", Some(44)),
            ("{\"offsetTable\":{\"tg\":{0:1}}}", None),
            ("{\"offsetTable\":3}", Some(15)),
            ("{} x", Some(3)),
            ("{\"a\":\"\\x\"}", Some(7)),
            ("{\"a\":\"\\u12", Some(9)),
            ("{\"a", Some(2)),
            (deep.as_str(), Some(100_004)),
        ];
        for (text, at) in rows {
            let error = parse(text.as_bytes()).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Invalid, "{text}");
            assert_eq!(error.offset(), at, "{text}: {error}");
        }
    }
}
