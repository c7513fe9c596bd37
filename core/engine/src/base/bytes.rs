//! Bounds-checked big-endian reads and writes, and checks of eight bytes at a time. Every integer
//! on disk is big-endian and signed (`FORMAT.md`, section 1); only these functions convert.

/// Reads the `N` bytes at `at`. Returns `None` if they are not within `bytes`.
#[must_use]
#[inline]
pub fn array<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at.checked_add(N)?)?.try_into().ok()
}

/// Reads a signed 16-bit integer at `at`.
#[must_use]
#[inline]
pub fn read_i16(bytes: &[u8], at: usize) -> Option<i16> {
    array(bytes, at).map(i16::from_be_bytes)
}

/// Reads a signed 32-bit integer at `at`.
#[must_use]
#[inline]
pub fn read_i32(bytes: &[u8], at: usize) -> Option<i32> {
    array(bytes, at).map(i32::from_be_bytes)
}

/// Reads a signed 64-bit integer at `at`.
#[must_use]
#[inline]
pub fn read_i64(bytes: &[u8], at: usize) -> Option<i64> {
    array(bytes, at).map(i64::from_be_bytes)
}

/// Overwrites the bytes at `at` with `value`.
///
/// # Panics
/// If the range is not within `bytes`. The caller owns the buffer and knows its layout.
#[inline]
pub fn put(bytes: &mut [u8], at: usize, value: &[u8]) {
    bytes[at..at + value.len()].copy_from_slice(value);
}

/// Repeats a byte: `REPEAT_BYTE * b` is a word of eight bytes `b`.
pub const REPEAT_BYTE: u64 = 0x0101_0101_0101_0101;

/// Returns true if `is_valid` accepts every 8-byte word that covers `bytes`. The last two words may
/// overlap. Inputs shorter than four bytes are padded with `@`, which `is_valid` must accept.
#[inline(always)]
pub fn all_words(bytes: &[u8], is_valid: impl Fn(u64) -> bool) -> bool {
    let len = bytes.len();
    if len >= 8 {
        let word = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().expect("eight bytes"));
        is_valid(word(&bytes[len - 8..]))
            && is_valid(word(&bytes[..8]))
            && (len <= 16 || bytes[8..].chunks_exact(8).all(|bytes| is_valid(word(bytes))))
    } else if len >= 4 {
        let half = |bytes: &[u8]| u32::from_be_bytes(bytes.try_into().expect("four bytes"));
        is_valid(u64::from(half(&bytes[..4])) << 32 | u64::from(half(&bytes[len - 4..])))
    } else {
        is_valid(bytes.iter().fold(REPEAT_BYTE * 0x40, |word, byte| word << 8 | u64::from(*byte)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_big_endian_and_bounds_checked() {
        let bytes = [0xDA, 0xA3, 0x20, 0xA7, 0, 0, 0, 1];
        assert_eq!(read_i32(&bytes, 0), Some(-626_843_481));
        assert_eq!(read_i64(&bytes, 0), Some(i64::from(-626_843_481_i32) << 32 | 1));
        assert_eq!(read_i16(&bytes, 6), Some(1));
        assert_eq!(read_i32(&bytes, 5), None);
        assert_eq!(read_i32(&bytes, usize::MAX), None);
    }
}
