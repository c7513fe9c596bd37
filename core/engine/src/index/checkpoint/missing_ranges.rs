//! The messages that were in the lost ranges of the log (`FORMAT.md`, section 9).
//!
//! The consume queues show them too, but only until they are rebuilt from the log.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::offsets::{Position, QueueOffset};
use crate::files::envelope::{self, Kind};
use crate::index::consume_queue::{Bounds, is_valid_queue};

/// The topic and the number of a queue.
pub type QueueName = Arc<(String, u32)>;

/// A range of the log that is missing, with its messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingRange {
    /// The positions.
    pub positions: Range<Position>,
    /// Number of bytes without a segment: all of them, or 0 for the messages that are left after a
    /// range was restored in part.
    pub bytes: u64,
    /// The offsets of the missing messages. Those of one queue are in order.
    pub runs: Vec<(QueueName, Range<u64>)>,
}

impl MissingRange {
    /// Returns true if fillers have replaced records of which no message is known. After a crash,
    /// nothing shows those that were the last ones of their queues. Or they count for an earlier
    /// range.
    #[must_use]
    pub fn is_unindexed(&self) -> bool {
        self.is_partial() && self.runs.is_empty()
    }

    /// Lets `remove` take messages from the range. Returns false if nothing is left to list.
    pub(crate) fn keep_after(&mut self, remove: impl FnOnce(&mut Self)) -> bool {
        let was_unindexed = self.is_unindexed();
        remove(self);
        was_unindexed || !self.is_unindexed()
    }

    /// Returns true if the range has segments that lack some of their messages.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        self.bytes < self.positions.end - self.positions.start
    }
}

/// The content of the file. Each name is stored once, because there may be thousands of ranges.
#[derive(Default, Serialize, Deserialize)]
struct SavedLosses {
    names: Vec<QueueName>,
    ranges: Vec<SavedRange>,
}

/// A [`MissingRange`] whose runs refer to their names by index.
#[derive(Serialize, Deserialize)]
struct SavedRange {
    positions: Range<Position>,
    bytes: u64,
    runs: Vec<(usize, Range<u64>)>,
}

/// Encodes the ranges.
#[must_use]
pub(crate) fn encode_losses(ranges: &[MissingRange]) -> Vec<u8> {
    let mut saved = SavedLosses::default();
    let mut indexes = BTreeMap::new();
    for range in ranges {
        let mut runs = Vec::new();
        for (name, offsets) in &range.runs {
            if !indexes.contains_key(name) {
                indexes.insert(name, saved.names.len());
                saved.names.push(Arc::clone(name));
            }
            runs.push((indexes[name], offsets.clone()));
        }
        let positions = range.positions.clone();
        saved.ranges.push(SavedRange { positions, bytes: range.bytes, runs });
    }
    envelope::encode(Kind::Losses, &saved)
}

/// Decodes the ranges. Returns `None` if the file is corrupt.
#[must_use]
pub fn decode_losses(from: &[u8]) -> Option<Vec<MissingRange>> {
    let saved: SavedLosses = envelope::decode(Kind::Losses, from).ok()?;
    let mut ranges = Vec::new();
    for SavedRange { positions, bytes, runs } in saved.ranges {
        let is_valid = !positions.is_empty()
            && positions.end <= Position::MAX_STORED
            && bytes <= positions.end - positions.start;
        if !is_valid {
            return None;
        }
        let mut range = MissingRange { positions, bytes, runs: Vec::new() };
        for (index, offsets) in runs {
            let name = saved.names.get(index)?;
            let min = QueueOffset::new(offsets.start);
            let max = QueueOffset::new(offsets.end);
            if offsets.is_empty() || !is_valid_queue(&name.0, name.1, Bounds { min, max }) {
                return None;
            }
            range.runs.push((Arc::clone(name), offsets));
        }
        ranges.push(range);
    }
    Some(ranges)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_and_truncation() {
        let name = |id| Arc::new(("orders".to_owned(), id));
        let range = |start, runs| MissingRange {
            positions: Position::new(start)..Position::new(start + 4096),
            bytes: 4096,
            runs,
        };
        let ranges = [range(0, vec![(name(1), 0..7), (name(0), 3..4)]), range(8192, Vec::new())];
        let bytes = encode_losses(&ranges);
        assert_eq!(decode_losses(&bytes).unwrap(), ranges);
        assert!((0..bytes.len()).all(|len| decode_losses(&bytes[..len]).is_none()));
    }

    #[test]
    fn bytes_are_stable() {
        let name = Arc::new(("t".to_owned(), 2));
        let runs = vec![(Arc::clone(&name), 3..4), (name, 6..7)];
        let range =
            MissingRange { positions: Position::new(10)..Position::new(30), bytes: 20, runs };
        let bytes = encode_losses(&[range]);
        assert_eq!(bytes[..10], *b"SPAN\x04\x01\0\0\0\x0F");
        assert_eq!(bytes[10..25], [1, 1, b't', 2, 1, 10, 30, 20, 2, 0, 3, 4, 0, 6, 7]);
    }
}
