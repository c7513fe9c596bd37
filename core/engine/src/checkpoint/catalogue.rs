//! The catalogue of the key index, which lists the durable index files and how much of the log they
//! cover.

use crate::base::bytes;
use crate::base::crc::checksum;
use crate::base::offsets::Position;
use crate::key_index::{Catalogue, Shape, Summary};

/// First bytes of the file; the last one is the version.
const MAGIC: &[u8; 8] = b"SPANKEY\x01";

const HEAD_BYTES: usize = 36;
const FILE_BYTES: usize = 28;

/// Encodes the catalogue (`FORMAT.md`, section 10).
#[must_use]
pub(crate) fn encode_catalogue(catalogue: &Catalogue) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    out.extend_from_slice(&catalogue.position.get().to_be_bytes());
    out.extend_from_slice(&catalogue.shape.slots.to_be_bytes());
    out.extend_from_slice(&catalogue.shape.entries.to_be_bytes());
    out.extend_from_slice(&catalogue.full_ms.to_be_bytes());
    let count = u32::try_from(catalogue.files.len()).expect("fewer than 2^32 index files");
    out.extend_from_slice(&count.to_be_bytes());
    for file in &catalogue.files {
        out.extend_from_slice(&file.number.to_be_bytes());
        out.extend_from_slice(&file.count.to_be_bytes());
        out.extend_from_slice(&file.begin.get().to_be_bytes());
        out.extend_from_slice(&file.end.get().to_be_bytes());
    }
    assert_eq!(out.len(), HEAD_BYTES + FILE_BYTES * catalogue.files.len(), "rows are whole");
    let checksum = checksum(&out);
    out.extend_from_slice(&checksum.to_be_bytes());
    out
}

/// Decodes a catalogue. Returns `None` if it is corrupt. The key index is then rebuilt.
#[must_use]
pub fn decode_catalogue(from: &[u8]) -> Option<Catalogue> {
    let (content, stored) = from.split_at_checked(from.len().checked_sub(4)?)?;
    if word(stored, 0)? != checksum(content) || !content.starts_with(MAGIC) {
        return None;
    }
    let shape = Shape { slots: word(content, 16)?, entries: word(content, 20)? };
    let count = usize::try_from(word(content, 32)?).ok()?;
    let rows = content.get(HEAD_BYTES..)?;
    let is_complete = rows.len() == count.checked_mul(FILE_BYTES)?;
    // RocketMQ stores the length of a file as a signed 32-bit integer.
    let max = i32::MAX.unsigned_abs();
    let is_valid = (1..=max / 4).contains(&shape.slots) && (2..=max / 20).contains(&shape.entries);
    let files = rows.chunks_exact(FILE_BYTES).map(summary).collect::<Option<_>>()?;
    (is_complete && is_valid).then_some(Catalogue {
        position: position(content, 8)?,
        shape,
        full_ms: bytes::read_i64(content, 24)?,
        files,
    })
}

fn summary(row: &[u8]) -> Option<Summary> {
    let number = bytes::array(row, 0).map(u64::from_be_bytes)?;
    // Entry 0 is never used, so even an empty file has a count of 1.
    let count = word(row, 8).filter(|&count| count >= 1)?;
    Some(Summary { number, count, begin: position(row, 12)?, end: position(row, 20)? })
}

fn word(from: &[u8], at: usize) -> Option<u32> {
    bytes::array(from, at).map(u32::from_be_bytes)
}

fn position(from: &[u8], at: usize) -> Option<Position> {
    bytes::array(from, at).map(u64::from_be_bytes).map(Position::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn catalogue() -> Catalogue {
        let file = |number, count, begin, end| Summary {
            number,
            count,
            begin: Position::new(begin),
            end: Position::new(end),
        };
        Catalogue {
            position: Position::new(9000),
            shape: Shape { slots: 50, entries: 200 },
            full_ms: 1_700_000_000_000,
            files: vec![file(20_231_114_221_320_123, 200, 0, 4000), file(7, 31, 4000, 8900)],
        }
    }

    #[test]
    fn round_trip() {
        assert_eq!(decode_catalogue(&encode_catalogue(&catalogue())), Some(catalogue()));
        let none = Catalogue { files: Vec::new(), ..catalogue() };
        assert_eq!(decode_catalogue(&encode_catalogue(&none)), Some(none));
    }

    /// A lookup subtracts 1 from the count.
    #[test]
    fn decode_rejects_a_file_with_a_count_of_zero() {
        let mut crafted = catalogue();
        crafted.files[0].count = 0;
        assert_eq!(decode_catalogue(&encode_catalogue(&crafted)), None);
    }

    #[test]
    fn decode_rejects_corrupt_bytes() {
        let whole = encode_catalogue(&catalogue());
        for at in 0..whole.len() {
            let mut corrupted = whole.clone();
            corrupted[at] ^= 0x10;
            assert_eq!(decode_catalogue(&corrupted), None, "byte {at}");
            assert_eq!(decode_catalogue(&whole[..at]), None, "first {at} bytes");
        }
    }
}
