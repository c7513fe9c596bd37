//! [`Seal`]: tells corrupt frames from torn ones (`docs/design/damage.md`). Uses no disk, clock or
//! lock.
//!
//! Each flush begins by appending one, so it needs no block of its own. It can be found and
//! checked without the bytes before it, even without the header of its half.

use std::ops::Range;

use spanlog_engine::base::bytes::{array, put, read_i64};
use spanlog_engine::base::crc::{crc, extend_checksum};
use spanlog_engine::base::offsets::Position;

use crate::journal::format::Moment;

/// No frame begins with this byte: it would be longer than any half.
pub(super) const SEAL: u8 = 0x7F;
pub(super) const SEAL_BYTES: usize = 37;
const CHECKSUM_AT: usize = SEAL_BYTES - 4;

/// Changes wait while the parity is computed, so it covers no more than this.
const MAX_COVERED_BYTES: u64 = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seal {
    /// Its offset in the file.
    pub at: u64,
    /// The number of its half.
    pub number: i64,
    /// The moment of the frame before it.
    pub moment: Moment,
    /// The offset of the last seal whose flush had ended, or else that of the half.
    pub durable: u64,
    /// The [`parity`] of the bytes in [`Seal::covered`].
    pub parity: u32,
}

impl Seal {
    /// Returns the end of the bytes that were durable, in the half at the offset `start`.
    pub fn durable_end(&self, start: u64) -> u64 {
        if self.durable <= start { start } else { self.at.min(self.durable + SEAL_BYTES as u64) }
    }

    pub fn covered(&self) -> Range<u64> {
        self.durable.max(self.at.saturating_sub(MAX_COVERED_BYTES))..self.at
    }

    pub fn encode(&self) -> [u8; SEAL_BYTES] {
        let mut bytes = [SEAL; SEAL_BYTES];
        put(&mut bytes, 1, &self.number.to_be_bytes());
        put(&mut bytes, 9, &self.moment.position.get().to_be_bytes());
        put(&mut bytes, 17, &self.moment.next.to_be_bytes());
        put(&mut bytes, 25, &(self.durable as u32).to_be_bytes());
        put(&mut bytes, 29, &self.parity.to_be_bytes());
        let checksum = extend_checksum(crc(&self.at.to_be_bytes()), &bytes[..CHECKSUM_AT]);
        put(&mut bytes, CHECKSUM_AT, &checksum.to_be_bytes());
        bytes
    }

    /// Returns the seal with which `bytes` begin, if it is valid at the offset `at`.
    pub fn decode(bytes: &[u8], at: u64) -> Option<Self> {
        let bytes = bytes.get(..SEAL_BYTES).filter(|bytes| bytes[0] == SEAL)?;
        let short = |at| array(bytes, at).map(u32::from_be_bytes);
        let long = |at| array(bytes, at).map(u64::from_be_bytes);
        let moment = Moment { position: Position::new(long(9)?), next: long(17)? };
        let durable = short(25)?.into();
        let seal = Self { at, number: read_i64(bytes, 1)?, moment, durable, parity: short(29)? };
        (durable <= at && seal.encode() == bytes).then_some(seal)
    }
}

/// Returns the XOR of the numbers of the bits that are set, as in a Hamming code. So a flipped bit
/// changes it by its number. The lowest bit of the first byte has the number 0.
pub(super) fn parity(bytes: &[u8]) -> u32 {
    let (words, rest) = bytes.as_chunks::<8>();
    let mut last = [0; 8];
    put(&mut last, 0, rest);
    let mut parity = 0;
    let mut columns = 0_u64;
    for (index, word) in words.iter().chain([&last]).enumerate() {
        let word = u64::from_be_bytes(*word);
        columns ^= word;
        parity ^= word.count_ones() % 2 * 64 * index as u32;
    }
    let columns = columns.swap_bytes();
    (0..64).filter(|bit| columns >> bit & 1 == 1).fold(parity, |parity, bit| parity ^ bit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_stable_and_only_valid_at_their_offset() {
        let moment = Moment { position: Position::new(2), next: 3 };
        let parity = parity(b"\x02\0\0\0\0\0\0\0\0\x04");
        let seal = Seal { at: 99, number: 1, moment, durable: 4, parity };
        let bytes = seal.encode();
        assert_eq!([0, 8, 16, 24, 28, 32].map(|at| bytes[at]), [0x7F, 1, 2, 3, 4, 1 ^ 74]);
        assert_eq!(Seal::decode(&bytes, 99), Some(seal));
        assert_eq!(Seal::decode(&bytes, 100), None);
    }
}
