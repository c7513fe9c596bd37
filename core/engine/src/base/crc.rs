//! The checksum of the on-disk format: CRC-32 as in zlib and PNG, without its top bit.

use std::ops::Range;

use crc32fast::Hasher;

/// The bits of a CRC that make up a checksum.
pub const CHECKSUM_MASK: u32 = 0x7FFF_FFFF;

/// Reading a shorter part again is faster than the multiplication that skips it.
const MIN_SKIPPED_BYTES: usize = 1024;

/// `x^(8n)` for each index `n`, modulo the polynomial of the CRC. As in a CRC, the top bit is the
/// coefficient of `x^0`.
static POWERS: [u32; 2049] = {
    let mut powers = [0; 2049];
    let mut power = 1 << 31;
    let mut bits = 0;
    while bits <= 8 * (powers.len() - 1) {
        if bits % 8 == 0 {
            powers[bits / 8] = power;
        }
        power = (power >> 1) ^ ((power & 1) * 0xEDB8_8320);
        bits += 1;
    }
    powers
};

/// Returns the checksum of `bytes` as RocketMQ stores it: the low 31 bits of CRC-32/ISO-HDLC.
#[must_use]
#[inline]
pub fn checksum(bytes: &[u8]) -> u32 {
    crc(bytes) & CHECKSUM_MASK
}

/// Returns all 32 bits of the CRC-32 of `bytes`, as input for [`extend_checksum`].
#[must_use]
#[inline]
pub fn crc(bytes: &[u8]) -> u32 {
    extend_crc(0, bytes)
}

/// Returns the [`checksum`] of a prefix, whose [`crc`] is `before`, followed by `bytes`.
#[must_use]
#[inline]
pub fn extend_checksum(before: u32, bytes: &[u8]) -> u32 {
    extend_crc(before, bytes) & CHECKSUM_MASK
}

/// Returns the [`checksum`] of `bytes`, given the [`crc`] of a `part` of them. A long part is not
/// read again, so the two checksums of a record take one pass over its body.
///
/// # Panics
/// If a long part is not within `bytes`.
#[must_use]
#[inline]
pub fn checksum_around(bytes: &[u8], part: Range<usize>, part_crc: u32) -> u32 {
    if part.len() < MIN_SKIPPED_BYTES {
        return checksum(bytes);
    }
    // A CRC is linear: that of two parts is that of the second plus the shifted one of the first.
    let before = shift(crc(&bytes[..part.start]), part.len());
    extend_checksum(before ^ part_crc, &bytes[part.end..])
}

/// Returns the [`crc`] of a prefix, whose own is `before`, followed by `bytes`.
#[must_use]
#[inline]
pub fn extend_crc(before: u32, bytes: &[u8]) -> u32 {
    let mut hasher = Hasher::new_with_initial(before);
    hasher.update(bytes);
    hasher.finalize()
}

/// Returns `crc * x^(8 * len)`. `Hasher::combine` multiplies bit by bit, and once for each bit of
/// the length, which takes longer than reading several kilobytes.
fn shift(crc: u32, len: usize) -> u32 {
    let step = POWERS.len() - 1;
    let mut shifted = multiply(crc, POWERS[len % step]);
    let mut power = POWERS[step];
    let mut steps = len / step;
    while steps > 0 {
        if steps % 2 == 1 {
            shifted = multiply(shifted, power);
        }
        steps /= 2;
        if steps > 0 {
            power = multiply(power, power);
        }
    }
    shifted
}

/// Multiplies two polynomials modulo that of the CRC.
fn multiply(left: u32, right: u32) -> u32 {
    // Integers with three zeros between their bits can be multiplied without harmful carries.
    const SPACED: u64 = 0x1111_1111_1111_1111;
    let part = |number: u32, first: u32| u64::from(number) & (SPACED << (first % 4));
    let mut product = 0;
    for first in 0..4 {
        let terms = (0..4).map(|at| part(left, at).wrapping_mul(part(right, first + 4 - at)));
        product |= terms.fold(0, |sum, term| sum ^ term) & (SPACED << first);
    }
    // The upper half is reduced already. The CRC of four zeros reduces the lower one.
    let lower = (product << 1) as u32;
    (product >> 31) as u32 ^ !extend_crc(!lower, &[0; 4])
}

#[cfg(test)]
mod tests {
    use super::{checksum, checksum_around, crc, extend_checksum};

    #[test]
    fn checksum_drops_the_top_bit_as_java_does() {
        assert_eq!(checksum(b"Hello"), 0x77D1_8982);
        assert_eq!(checksum(b""), 0);
    }

    #[test]
    fn checksum_of_parts_equals_checksum_of_the_whole() {
        assert_eq!(extend_checksum(crc(b"Hel"), b"lo"), checksum(b"Hello"));
    }

    #[test]
    fn checksum_around_a_part_equals_checksum_of_the_whole() {
        let bytes: Vec<_> = (0..70_000_u32).map(|at| (at.wrapping_mul(at) >> 3) as u8).collect();
        for len in (0..69_000).step_by(331).chain([1023, 1024, 2047, 2048, 4096, 65_536]) {
            let part = len % 100..len % 100 + len;
            let whole = &bytes[..part.end + len % 7];
            let part_crc = crc(&whole[part.clone()]);
            assert_eq!(checksum_around(whole, part, part_crc), checksum(whole), "{len}");
        }
    }

    #[test]
    fn long_part_is_not_read_again() {
        let mut bytes = [7; 1100];
        let expected = checksum(&bytes);
        let part_crc = crc(&bytes[50..1074]);
        bytes[50..1074].fill(0);
        assert_eq!(checksum_around(&bytes, 50..1074, part_crc), expected);
    }
}
