//! Escaping of control characters, so that text from a store cannot send commands to the terminal.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::Serializer;
use serde_json::ser::Formatter;

/// Returns the text with control characters escaped.
pub fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() { shown.extend(c.escape_default()) } else { shown.push(c) }
    }
    shown
}

/// Writes an object as JSON on one line, without a newline.
pub fn write_json(out: &mut impl Write, object: &impl Serialize) -> io::Result<()> {
    Ok(object.serialize(&mut Serializer::with_formatter(out, Escaping))?)
}

/// Returns an object as JSON on one line.
pub fn json_text(object: &impl Serialize) -> String {
    let mut text = Vec::new();
    write_json(&mut text, object).expect("writing to a vector does not fail");
    String::from_utf8_lossy(&text).into_owned()
}

/// Also escapes DEL and the C1 control characters. JSON allows them in strings, but terminals
/// interpret them.
struct Escaping;

impl Formatter for Escaping {
    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        let mut rest = fragment;
        while let Some((at, c)) = rest.char_indices().find(|(_, c)| c.is_control()) {
            write!(writer, "{}\\u{:04x}", &rest[..at], u32::from(c))?;
            rest = &rest[at + c.len_utf8()..];
        }
        writer.write_all(rest.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(visible("a\u{1b}[2Jb\n\u{e9}"), "a\\u{1b}[2Jb\\n\u{e9}");
        let text = "a\u{1b}\u{7f}b\u{9b}2J\u{e9}\"";
        let json = json_text(&text);
        assert_eq!(json, "\"a\\u001b\\u007fb\\u009b2J\u{e9}\\\"\"");
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }
}
