//! Reads Java property files like `java.util.Properties.load`. RocketMQ brokers are configured with
//! such files.

use java_properties::{LineContent, PropertiesIter};

/// Replaces `\u` while java-properties parses the file. No byte of a file decodes to it.
const UNICODE_ESCAPE: char = '\u{ffff}';

const VERTICAL_TAB: u8 = 0x0B;

/// A key and its value, not yet validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Property {
    /// The key, without escapes.
    pub key: String,
    /// The value, including trailing whitespace, which Java keeps.
    pub value: String,
    /// The number of its first line, from 1.
    pub line: usize,
    /// The property contains non-ASCII bytes. Java reads them as Latin-1, although most editors
    /// write UTF-8.
    pub has_non_ascii: bool,
}

/// A syntax error: the line number and a description.
pub type Fault = (usize, &'static str);

/// Parses a file and returns its properties in order. Of several with the same key, Java uses the
/// last.
///
/// # Errors
/// An escape `\u` without four hexadecimal digits, or half of a surrogate pair.
pub fn parse(bytes: &[u8]) -> Result<Vec<Property>, Fault> {
    let mut properties = Vec::new();
    for entry in PropertiesIter::new(mask(bytes).as_bytes()) {
        let entry = entry.expect("only invalid \\u escapes are errors, and there are none");
        let line = entry.line_number();
        let LineContent::KVPair(key, value) = entry.content() else { continue };
        let has_non_ascii =
            key.chars().chain(value.chars()).any(|c| !c.is_ascii() && c != UNICODE_ESCAPE);
        let key = unmask(key).map_err(|description| (line, description))?;
        let value = unmask(value).map_err(|description| (line, description))?;
        properties.push(Property { key, value, line, has_non_ascii });
    }
    Ok(properties)
}

/// Hides from java-properties what it treats differently from Java. It rejects surrogate pairs and
/// a `\u` in a comment, reads bytes as Windows-1252, trims more kinds of whitespace, and drops a
/// last line that ends with a backslash.
fn mask(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    let mut is_escaped = false;
    for &byte in bytes {
        if is_escaped && byte == b'u' {
            text += &format!("u{:04x}", u32::from(UNICODE_ESCAPE));
        } else if !byte.is_ascii() || byte == VERTICAL_TAB {
            let backslash = if is_escaped { "" } else { "\\" };
            text += &format!("{backslash}u{byte:04x}");
        } else {
            text.push(char::from(byte));
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    text + "\n"
}

/// Decodes the `\u` escapes that [`mask`] has hidden.
fn unmask(text: &str) -> Result<String, &'static str> {
    let mut parts = text.split(UNICODE_ESCAPE);
    let mut units: Vec<u16> = parts.next().unwrap_or_default().encode_utf16().collect();
    for part in parts {
        let digits = part.get(..4).filter(|digits| digits.bytes().all(|c| c.is_ascii_hexdigit()));
        let digits = digits.ok_or("expected four hexadecimal digits after \\u")?;
        units.push(u16::from_str_radix(digits, 16).expect("checked above"));
        units.extend(part[4..].encode_utf16());
    }
    String::from_utf16(&units).map_err(|_| "a \\u escape is half of a surrogate pair")
}

#[cfg(test)]
mod tests {
    use super::*;

    type Row = (&'static str, &'static str, usize);

    fn pairs(text: &str) -> Vec<(String, String, usize)> {
        let properties = parse(text.as_bytes()).unwrap();
        properties.into_iter().map(|p| (p.key, p.value, p.line)).collect()
    }

    /// Includes the examples in the documentation of `Properties.load`.
    #[test]
    fn parses_java_property_syntax() {
        let rows: [(&str, &[Row]); 21] = [
            ("", &[]),
            ("\n\r\n # c\n\t! c\n", &[]),
            ("a=1", &[("a", "1", 1)]),
            ("a = 1", &[("a", "1", 1)]),
            ("  a:1", &[("a", "1", 1)]),
            ("a 1", &[("a", "1", 1)]),
            ("a\t=\x0C1 \n", &[("a", "1 ", 1)]),
            ("a", &[("a", "", 1)]),
            ("a==1", &[("a", "=1", 1)]),
            ("a\\=b=1", &[("a=b", "1", 1)]),
            ("a=1\r\nb=2\rc=3", &[("a", "1", 1), ("b", "2", 2), ("c", "3", 3)]),
            ("a=1,\\\n   2,\\\n\t3\nb=4", &[("a", "1,2,3", 1), ("b", "4", 4)]),
            ("a=1\\\\\nb=2", &[("a", "1\\", 1), ("b", "2", 2)]),
            ("a=1 # no comment", &[("a", "1 # no comment", 1)]),
            ("a=\\u00e9\\t\\q", &[("a", "\u{e9}\tq", 1)]),
            ("a=\\ud83d\\ude00", &[("a", "\u{1F600}", 1)]),
            ("a=1\\\n# more\n", &[("a", "1# more", 1)]),
            ("# C:\\users\na=1", &[("a", "1", 2)]),
            ("a=\\\\u0041\\uffff", &[("a", "\\u0041\u{ffff}", 1)]),
            ("a=1\\\n\x0B2", &[("a", "1\x0B2", 1)]),
            ("a=1\\", &[("a", "1", 1)]),
        ];
        for (text, expected) in rows {
            let expected: Vec<_> =
                expected.iter().map(|&(k, v, line)| (k.to_owned(), v.to_owned(), line)).collect();
            assert_eq!(pairs(text), expected, "{text:?}");
        }
    }

    #[test]
    fn invalid_escapes_report_their_line() {
        for text in ["\n\na=\\u12", "\n\na=\\u12g4", "\n\na=\\ud83d", "\n\na\\u+123=1"] {
            assert_eq!(parse(text.as_bytes()).unwrap_err().0, 3, "{text:?}");
        }
    }

    #[test]
    fn bytes_are_read_as_latin_1() {
        let properties = parse(b"\xff\xfe=\x80\\\xe9\\\n\xa0").unwrap();
        assert_eq!(properties[0].key, "\u{ff}\u{fe}");
        assert_eq!(properties[0].value, "\u{80}\u{e9}\u{a0}");
    }

    #[test]
    fn non_ascii_properties_are_marked() {
        let properties = parse("a=caf\u{e9}\nb=\\u00e9".as_bytes()).unwrap();
        assert!(properties[0].has_non_ascii && !properties[1].has_non_ascii);
    }
}
