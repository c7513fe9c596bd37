//! The property string: pairs of the form `name 0x01 value 0x02`, without escaping or a count.
//!
//! RocketMQ 4.9.1 to 5.1.4 omit the last 0x02, earlier and later releases write it; both forms are
//! accepted. A pair with an empty name or value is ignored. If a name occurs more than once, the
//! last value counts. This matches RocketMQ's `MessageDecoder`.
#![cfg_attr(not(test), deny(clippy::indexing_slicing, clippy::unwrap_used))]

use memchr::memrchr;

/// Names of properties that the store uses.
pub mod property {
    /// The keys by which a message can be looked up, separated by spaces.
    pub const KEYS: &str = "KEYS";
    /// The tags by which readers filter messages.
    pub const TAGS: &str = "TAGS";
    /// The unique id, which the producer assigned or, if it did not, the store.
    pub const UNIQ_KEY: &str = "UNIQ_KEY";
    /// When the message was appended, in ms since 1970, if its unique id makes appends idempotent.
    pub const ID_MS: &str = "__ID_MS";
    /// When the time to live ends, in ms since 1970.
    pub const EXPIRES_MS: &str = "__EXPIRES_MS";
    /// The delay level of a delayed message, as a decimal number.
    pub const DELAY: &str = "DELAY";
    /// The checksum of the whole record, which is always in the record's last 20 bytes.
    pub const RECORD_CHECKSUM: &str = "__CRC32#";
}

/// Names of the properties that a delayed message gets, and keeps when it is delivered.
pub mod parking {
    /// The topic for which the message was parked.
    pub const REAL_TOPIC: &str = "REAL_TOPIC";
    /// The queue for which the message was parked.
    pub const REAL_QUEUE: &str = "REAL_QID";
    /// The exact delivery time.
    pub const DELIVER_MS: &str = "TIMER_DELIVER_MS";
    /// The start of the slot of a broker's timer wheel that contains the delivery time.
    pub const SLOT_MS: &str = "TIMER_OUT_MS";
    /// How many times a parked message was moved to the end of the log.
    pub const MOVES: &str = "TIMER_ROLL_TIMES";
    /// All of these names.
    pub const ALL: &[&str] = &[REAL_TOPIC, REAL_QUEUE, DELIVER_MS, SLOT_MS, MOVES];
}

/// Ends a name.
pub(super) const NAME_END: u8 = 1;
/// Ends a value.
pub(super) const VALUE_END: u8 = 2;

/// Returns the names and values in a property string, in stored order. Skips malformed pairs and
/// those that are not UTF-8.
pub fn split_properties(bytes: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    bytes.split(|byte| *byte == VALUE_END).filter_map(|pair| {
        let mut parts = pair.splitn(2, |byte| *byte == NAME_END);
        let name = parts.next()?;
        let value = parts.next()?;
        if name.is_empty() || value.is_empty() {
            return None;
        }
        Some((str::from_utf8(name).ok()?, str::from_utf8(value).ok()?))
    })
}

/// Returns the values of several properties, found in one pass. If a name occurs more than once,
/// the last value is returned.
#[must_use]
pub fn find_properties<'a, const N: usize>(
    bytes: &'a [u8],
    names: [&str; N],
) -> [Option<&'a str>; N] {
    let mut values = [None; N];
    // Search backwards, since the last pair of a name counts.
    let mut rest = bytes;
    while !rest.is_empty() && values.contains(&None) {
        let start = memrchr(VALUE_END, rest).map_or(0, |end| end + 1);
        let Some((before, pair)) = rest.split_at_checked(start) else { break };
        rest = before.strip_suffix(&[VALUE_END]).unwrap_or_default();
        for (value, name) in values.iter_mut().zip(names) {
            *value = value.or_else(|| value_of(pair, name));
        }
    }
    values
}

/// Splits the value of [`property::KEYS`] into keys.
pub(crate) fn split_keys(value: &str) -> impl Iterator<Item = &str> {
    value.split(' ').filter(|key| !key.is_empty())
}

/// Returns the value of `pair` if the pair has the given name.
#[inline]
fn value_of<'a>(pair: &'a [u8], name: &str) -> Option<&'a str> {
    // The name ends at the first separator. Its offset alone rules out most pairs.
    if pair.get(name.len()) != Some(&NAME_END) || name.is_empty() {
        return None;
    }
    let value = pair.strip_prefix(name.as_bytes())?.get(1..)?;
    if name.as_bytes().contains(&NAME_END) || value.is_empty() {
        return None;
    }
    str::from_utf8(value).ok()
}

/// Length of the record checksum property, in bytes: name, separator, ten digits, separator.
pub(super) const RECORD_CHECKSUM_BYTES: usize = 20;
/// Offset of the first digit in the record checksum property.
pub(super) const FIRST_DIGIT: usize = 9;
const DIGITS: usize = 10;

/// The record checksum property before its digits are filled in.
pub(super) const EMPTY_RECORD_CHECKSUM: &[u8; RECORD_CHECKSUM_BYTES] =
    b"__CRC32#\x010000000000\x02";

/// Splits a record that ends with a checksum into the covered bytes and the ten digits.
#[inline]
pub(super) fn split_record_checksum(record: &[u8]) -> Option<(&[u8], &[u8; DIGITS])> {
    let (covered, tail) = record.split_last_chunk::<RECORD_CHECKSUM_BYTES>()?;
    let digits = tail.strip_prefix(property::RECORD_CHECKSUM.as_bytes())?;
    let digits = digits.strip_prefix(&[NAME_END])?.strip_suffix(&[VALUE_END])?;
    Some((covered, digits.try_into().ok()?))
}

/// Returns true if a property string ends with a record checksum, even a corrupt one.
///
/// The digits are ignored, since any value is a valid checksum. Only half of the other bytes must
/// match, so that a corrupt name does not turn off verification.
pub(super) fn has_record_checksum(properties: &[u8]) -> bool {
    let Some(tail) = properties.last_chunk::<RECORD_CHECKSUM_BYTES>() else { return false };
    // Nearly all are intact, and counting takes ten times as long.
    if split_record_checksum(tail).is_some() {
        return true;
    }
    let is_fixed = |at: usize| !(FIRST_DIGIT..FIRST_DIGIT + DIGITS).contains(&at);
    let pairs = tail.iter().zip(EMPTY_RECORD_CHECKSUM).enumerate();
    let same = pairs.filter(|(at, (byte, expected))| is_fixed(*at) && byte == expected).count();
    same >= (RECORD_CHECKSUM_BYTES - DIGITS) / 2
}

/// Returns true if the last pair contains a NUL. The encoder never writes one, but a torn write
/// leaves zeros in the last sectors of a record. These zeros erase a record checksum as well.
pub(super) fn has_torn_end(properties: &[u8]) -> bool {
    let open = properties.strip_suffix(&[VALUE_END]).unwrap_or(properties);
    open.rsplit(|byte| *byte == VALUE_END).next().is_some_and(|last| last.contains(&0))
}

/// Returns true if the place of a record checksum has bytes that are not text. All encoders write
/// UTF-8, so other data has overwritten the end of the record.
pub(super) fn has_garbled_end(properties: &[u8]) -> bool {
    let Some(tail) = properties.last_chunk::<RECORD_CHECKSUM_BYTES>() else { return false };
    // A character may have begun before the tail.
    let continued = tail.iter().take(3).take_while(|byte| (0x80..0xC0).contains(*byte)).count();
    str::from_utf8(tail.split_at(continued).1).is_err()
}

/// Returns a checksum in decimal, **lowest digit first**, padded with zeros.
#[inline]
#[allow(clippy::indexing_slicing, reason = "the indexes are below 100")]
pub(super) fn digits(mut number: u32) -> [u8; DIGITS] {
    // One digit at a time would take as long as the checksum itself.
    const PAIRS: [[u8; 2]; 100] = {
        let mut pairs = [[0; 2]; 100];
        let mut pair = 0;
        while pair < 100 {
            pairs[pair as usize] = [b'0' + pair % 10, b'0' + pair / 10];
            pair += 1;
        }
        pairs
    };
    let mut digits = [0; DIGITS];
    for pair in digits.as_chunks_mut().0 {
        *pair = PAIRS[number as usize % 100];
        number /= 100;
    }
    digits
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::crc::checksum;

    fn pairs(text: &[u8]) -> Vec<(&str, &str)> {
        split_properties(text).collect()
    }

    #[test]
    fn last_separator_is_optional() {
        let both = vec![("A", "1"), ("B", "22")];
        assert_eq!(pairs(b"A\x011\x02B\x0122\x02"), both);
        assert_eq!(pairs(b"A\x011\x02B\x0122"), both);
        assert_eq!(pairs(b"A\x011"), [("A", "1")]);
        assert_eq!(pairs(b""), []);
        assert_eq!(pairs(b"\x02"), []);
    }

    #[test]
    fn malformed_pairs_match_java_decoder() {
        assert_eq!(pairs(b"A\x01\x02B\x012\x02"), [("B", "2")], "empty value");
        assert_eq!(pairs(b"\x011\x02B\x012\x02"), [("B", "2")], "empty name");
        assert_eq!(pairs(b"A\x02B\x012\x02"), [("B", "2")], "no separator");
        assert_eq!(pairs(b"ABC\x02\x02\x02B\x012"), [("B", "2")], "empty pairs");
        assert_eq!(pairs(b"A\x011\x013\x02"), [("A", "1\x013")], "later 0x01 belong to the value");
        assert_eq!(pairs(b"A\x01\xFF\x02B\x012\x02"), [("B", "2")], "not UTF-8");
        assert_eq!(pairs(b"A\x01\0\n\x02"), [("A", "\0\n")], "any other byte");
    }

    #[test]
    fn last_value_of_a_name_is_returned() {
        let text = b"A\x011\x02AB\x013\x02A\x012\x02A\x01\x02A\x01\xFF\x02";
        assert_eq!(find_properties(text, ["A", "AB"]), [Some("2"), Some("3")]);
        assert_eq!(find_properties(text, ["B", "", "A\x012", "ABC"]), [None; 4]);
    }

    #[test]
    fn found_properties_match_iterator() {
        let alphabet = [b'A', b'B', NAME_END, VALUE_END, 0xFF];
        for code in 0..5_usize.pow(6) {
            let text: Vec<u8> = (0..6).map(|i| alphabet[code / 5_usize.pow(i) % 5]).collect();
            for name in ["A", "B", "AB", "\x01"] {
                let last = pairs(&text).into_iter().rfind(|(n, _)| *n == name).map(|(_, v)| v);
                assert_eq!(find_properties(&text, [name]), [last], "{name:?} in {text:?}");
            }
        }
    }

    #[test]
    fn record_checksum_is_recognized_by_format() {
        let mut record = b"xy".to_vec();
        record.extend_from_slice(EMPTY_RECORD_CHECKSUM);
        assert_eq!(split_record_checksum(&record), Some((&b"xy"[..], b"0000000000")));
        assert_eq!(split_record_checksum(&record[3..]), None);
        assert!(has_record_checksum(&record[2..]) && !has_record_checksum(&record[3..]));
        for at in [2, 9, 10, 21] {
            let mut other = record.clone();
            other[at] ^= 1;
            assert_eq!(split_record_checksum(&other), None, "{at}");
            assert!(has_record_checksum(&other), "{at}");
        }
        record[12..21].fill(b'-');
        assert!(has_record_checksum(&record), "the digits are ignored");
        record[2..8].fill(b'-');
        assert!(!has_record_checksum(&record), "less than half of the fixed bytes");
        assert!(!has_record_checksum(b"UNIQ_KEY\x010000000000\x02"));
    }

    #[test]
    fn nul_in_last_pair_means_torn_end() {
        for whole in [&b""[..], b"A\x011", b"A\x011\x02", b"A\x01\0\x02B\x012\x02"] {
            assert!(!has_torn_end(whole), "{whole:?}");
        }
        for broken in [&b"\0"[..], b"A\x01\0", b"A\x011\x02\0\0", b"A\x011\x02\0\x01123\x02"] {
            assert!(has_torn_end(broken), "{broken:?}");
        }
    }

    #[test]
    fn only_bytes_that_are_not_text_mean_a_garbled_end() {
        for ascii in 0..4 {
            let text = format!("A\x01{}{}", "\u{1F600}".repeat(9), "x".repeat(ascii));
            assert!(!has_garbled_end(text.as_bytes()), "{text}");
        }
        for byte in [0x80, 0xC3, 0xFF] {
            assert!(has_garbled_end(&[byte; 30]), "{byte}");
        }
    }

    #[test]
    fn checksum_digits_are_lowest_first() {
        assert_eq!(&digits(checksum(b"Hello")), b"0390220102", "2010220930 backwards");
        assert_eq!(&digits(checksum(b"")), b"0000000000");
    }

    #[test]
    fn digits_match_formatted_number() {
        let spread = (0..100_000).map(|at: u32| at.wrapping_mul(0x9E37_79B9) >> 1);
        let edges = (0..10).flat_map(|power| (0..3).map(move |more| 10_u32.pow(power) + more - 1));
        for number in spread.chain(edges).chain([0x7FFF_FFFF, u32::MAX]) {
            let backwards: Vec<u8> =
                format!("{number:010}").into_bytes().into_iter().rev().collect();
            assert_eq!(digits(number).as_slice(), backwards);
        }
    }
}
