//! The checksum of the on-disk format: CRC-32 as in zlib and PNG, without its top bit.

use crc32fast::Hasher;

/// Returns the checksum of `bytes` as RocketMQ stores it: the low 31 bits of CRC-32/ISO-HDLC.
#[must_use]
pub fn checksum(bytes: &[u8]) -> u32 {
    let mut hasher = Hasher::new();
    hasher.update(bytes);
    hasher.finalize() & 0x7FFF_FFFF
}

/// Returns all 32 bits of the CRC-32 of `bytes`, as input for [`extend_checksum`].
#[must_use]
pub fn crc(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes)
}

/// Returns the [`checksum`] of a prefix, whose [`crc`] is `before`, followed by `bytes`.
#[must_use]
#[inline]
pub fn extend_checksum(before: u32, bytes: &[u8]) -> u32 {
    let mut hasher = Hasher::new_with_initial(before);
    hasher.update(bytes);
    hasher.finalize() & 0x7FFF_FFFF
}

#[cfg(test)]
mod tests {
    use super::{checksum, crc, extend_checksum};

    #[test]
    fn checksum_drops_the_top_bit_as_java_does() {
        assert_eq!(checksum(b"Hello"), 0x77D1_8982);
        assert_eq!(checksum(b""), 0);
    }

    #[test]
    fn checksum_of_parts_equals_checksum_of_the_whole() {
        assert_eq!(extend_checksum(crc(b"Hel"), b"lo"), checksum(b"Hello"));
    }
}
