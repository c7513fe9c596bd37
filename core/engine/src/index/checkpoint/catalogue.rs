//! The catalogue of the key index, which lists the durable index files and how much of the log they
//! cover.

use std::collections::BTreeMap;

use crate::files::envelope::{self, Kind};
use crate::index::key_index::{Catalogue, Shape, Summary};

/// Encodes the catalogue (`FORMAT.md`, section 10).
#[must_use]
pub(crate) fn encode_catalogue(catalogue: &Catalogue) -> Vec<u8> {
    let mut bytes = Vec::new();
    if !catalogue.moved.is_empty() {
        // First, so that a file that is cut short is corrupt.
        bytes = envelope::encode(Kind::MovedKeys, &catalogue.moved);
    }
    bytes.extend(envelope::encode(Kind::Catalogue, catalogue));
    bytes
}

/// Decodes a catalogue. Returns `None` if it is corrupt. The key index is then rebuilt.
#[must_use]
pub fn decode_catalogue(mut from: &[u8]) -> Option<Catalogue> {
    let moved = envelope::take(Kind::MovedKeys, &mut from).unwrap_or_default();
    let catalogue = match envelope::decode(Kind::Catalogue, from) {
        Ok(catalogue) => Catalogue { moved, ..catalogue },
        Err(_) => decode_without_times(from)?,
    };
    // Entries are added to the last file.
    if catalogue.files.last().is_some_and(|last| catalogue.moved.contains_key(&last.number)) {
        return None;
    }
    let Shape { slots, entries } = catalogue.shape;
    // RocketMQ stores the length of a file as a signed 32-bit integer.
    let max = i32::MAX.unsigned_abs();
    if !(1..=max / 4).contains(&slots) || !(2..=max / 20).contains(&entries) {
        return None;
    }
    // Entry 0 is never used, so even an empty file has a count of 1.
    if catalogue.files.iter().any(|file| file.count == 0) {
        return None;
    }
    Some(catalogue)
}

/// Decodes the earlier layout. Rebuilding the key index instead would read the whole log.
fn decode_without_times(from: &[u8]) -> Option<Catalogue> {
    let (position, shape, full_ms, saved): (_, _, _, Vec<_>) =
        envelope::decode(Kind::Catalogue, from).ok()?;
    let mut files = Vec::new();
    for (number, count, begin, end) in saved {
        files.push(Summary { number, count, begin, end, low_ms: i64::MIN, high_ms: i64::MAX });
    }
    Some(Catalogue { position, shape, full_ms, files, moved: BTreeMap::new() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::offsets::Position;

    fn catalogue() -> Catalogue {
        let file = |number, count, begin, end| Summary {
            number,
            count,
            begin: Position::new(begin),
            end: Position::new(end),
            low_ms: -1,
            high_ms: 1 << 41,
        };
        Catalogue {
            position: Position::new(9000),
            shape: Shape { slots: 50, entries: 200 },
            full_ms: 1_700_000_000_000,
            files: vec![file(20_231_114_221_320_123, 200, 0, 4000), file(7, 31, 4000, 8900)],
            moved: [(20_231_114_221_320_123, 2)].into(),
        }
    }

    #[test]
    fn round_trip() {
        assert_eq!(decode_catalogue(&encode_catalogue(&catalogue())), Some(catalogue()));
        let none = Catalogue { files: Vec::new(), ..catalogue() };
        assert_eq!(decode_catalogue(&encode_catalogue(&none)), Some(none));
    }

    #[test]
    fn bytes_are_stable() {
        let file = Summary {
            number: 5,
            count: 6,
            begin: Position::new(7),
            end: Position::new(8),
            low_ms: 1,
            high_ms: 3,
        };
        let shape = Shape { slots: 2, entries: 3 };
        let position = Position::new(9);
        let moved = BTreeMap::new();
        let catalogue = Catalogue { position, shape, full_ms: 2, files: vec![file], moved };
        let bytes = encode_catalogue(&catalogue);
        assert_eq!(bytes[..10], *b"SPAN\x03\x01\0\0\0\x0b");
        assert_eq!(bytes[10..21], [9, 2, 3, 4, 1, 5, 6, 7, 8, 2, 6]);
        let earlier = envelope::encode(Kind::Catalogue, &[9_u8, 2, 3, 4, 1, 5, 6, 7, 8]);
        let files = vec![Summary { low_ms: i64::MIN, high_ms: i64::MAX, ..file }];
        assert_eq!(decode_catalogue(&earlier), Some(Catalogue { files, ..catalogue }));
    }

    #[test]
    fn bytes_of_moved_files_are_stable() {
        let bytes = encode_catalogue(&Catalogue { moved: [(5, 2)].into(), ..catalogue() });
        assert_eq!(bytes[..13], *b"SPAN\x10\x01\0\0\0\x03\x01\x05\x02");
    }

    #[test]
    fn decode_rejects_a_last_file_that_has_moved() {
        let crafted = Catalogue { moved: [(7, 2)].into(), ..catalogue() };
        assert_eq!(decode_catalogue(&encode_catalogue(&crafted)), None);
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
