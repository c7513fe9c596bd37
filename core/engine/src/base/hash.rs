//! Java's `String.hashCode`, which RocketMQ stores for tags and keys.

use crate::base::bytes::REPEAT_BYTE;

/// Returns `String.hashCode` of `text`: `h = 31 * h + unit` over its UTF-16 code units, wrapping at
/// 32 bits.
#[must_use]
#[inline]
pub fn java_hash(text: &str) -> i32 {
    extend_java_hash(0, text)
}

/// Continues a hash: returns the hash of a prefix, whose hash is `hash`, followed by `text`.
#[must_use]
#[inline]
pub(crate) fn extend_java_hash(hash: i32, text: &str) -> i32 {
    let (groups, rest) = text.as_bytes().as_chunks::<8>();
    let mut extended = hash;
    for group in groups {
        if u64::from_be_bytes(*group) & (REPEAT_BYTE * 0x80) != 0 {
            return extend_by_units(hash, text);
        }
        extended = extend_by_group(extended, group);
    }
    for &byte in rest {
        if !byte.is_ascii() {
            return extend_by_units(hash, text);
        }
        extended = step(extended, i32::from(byte));
    }
    extended
}

/// Like [`extend_java_hash`] for eight ASCII characters, with four multiplications.
#[must_use]
#[inline]
pub(crate) fn extend_by_group(hash: i32, group: &[u8; 8]) -> i32 {
    // Each step joins adjacent parts of the word: 8 x 1 character, 4 x 2, 2 x 4, 1 x 8. The upper
    // part of each pair has the weight of its place, which is reduced to a power of 31.
    let join = |word: u64, bits: u32, mask: u64, weight: u64| {
        word.wrapping_sub(((word >> bits) & mask).wrapping_mul((1 << bits) - weight))
    };
    let twos = join(u64::from_be_bytes(*group), 8, 0x00FF_00FF_00FF_00FF, 31);
    let fours = join(twos, 16, 0x0000_FFFF_0000_FFFF, 31 * 31);
    let eight = ((fours >> 32) as i32).wrapping_mul(31_i32.pow(4)).wrapping_add(fours as i32);
    hash.wrapping_mul(31_i32.wrapping_pow(8)).wrapping_add(eight)
}

#[cold]
fn extend_by_units(hash: i32, text: &str) -> i32 {
    text.encode_utf16().fold(hash, |hash, unit| step(hash, i32::from(unit)))
}

#[inline]
fn step(hash: i32, unit: i32) -> i32 {
    hash.wrapping_mul(31).wrapping_add(unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn java_hash_matches_known_values() {
        let rows = [
            ("", 0),
            ("TagA", 2_598_919),
            ("\u{4f60}\u{597d}", 652_829),
            ("\u{1F600}", 1_772_899),
            ("polygenelubricants", i32::MIN),
        ];
        for (text, hash) in rows {
            assert_eq!(java_hash(text), hash, "{text}");
        }
    }

    #[test]
    fn grouped_hash_equals_the_plain_loop() {
        let text = "\x7F\x7F\x7F\x7F\x7F\x7F\x7F\x7Fpolygenelubricants, TopicTest#T#\u{e9}t\u{e9}";
        for (end, _) in text.char_indices() {
            let plain = text[..end].encode_utf16().fold(0, |hash, unit| step(hash, unit.into()));
            assert_eq!(java_hash(&text[..end]), plain, "{end}");
            for (middle, _) in text[..end].char_indices() {
                assert_eq!(extend_java_hash(java_hash(&text[..middle]), &text[middle..end]), plain);
            }
        }
    }
}
