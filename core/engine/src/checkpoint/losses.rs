//! The messages that were in the lost ranges of the log (`FORMAT.md`, section 9).
//!
//! The consume queues show them too, but only until they are rebuilt from the log.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::base::bytes;
use crate::base::crc::checksum;
use crate::base::offsets::{Position, QueueOffset};
use crate::checkpoint::offset_table::number;
use crate::consume_queue::{Bounds, is_valid_queue};

const MAGIC: &[u8] = b"spanlog losses 1\n";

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
    /// Returns true if the range has segments that lack some of their messages.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        self.bytes < self.positions.end - self.positions.start
    }
}

/// Encodes the ranges. Each queue's name is stored once, because there may be thousands of ranges.
#[must_use]
pub(crate) fn encode_losses(ranges: &[MissingRange]) -> Vec<u8> {
    let runs = ranges.iter().flat_map(|range| &range.runs);
    let mut names: BTreeMap<&QueueName, u64> = runs.map(|(name, _)| (name, 0)).collect();
    let mut out = MAGIC.to_vec();
    let put = |out: &mut Vec<u8>, numbers: &[u64]| {
        numbers.iter().for_each(|number| out.extend_from_slice(&number.to_be_bytes()));
    };
    put(&mut out, &[names.len() as u64]);
    for (at, (name, index)) in (0..).zip(&mut names) {
        *index = at;
        put(&mut out, &[name.1.into(), name.0.len() as u64]);
        out.extend_from_slice(name.0.as_bytes());
    }
    for MissingRange { positions, bytes, runs } in ranges {
        put(&mut out, &[positions.start.get(), positions.end.get(), *bytes, runs.len() as u64]);
        for (name, offsets) in runs {
            put(&mut out, &[names[name], offsets.start, offsets.end]);
        }
    }
    let checksum = checksum(&out);
    out.extend_from_slice(&checksum.to_be_bytes());
    out
}

/// Decodes the ranges. Returns `None` if the file is corrupt.
#[must_use]
pub fn decode_losses(from: &[u8]) -> Option<Vec<MissingRange>> {
    let (content, stored) = from.split_at_checked(from.len().checked_sub(4)?)?;
    if bytes::array(stored, 0).map(u32::from_be_bytes)? != checksum(content) {
        return None;
    }
    let rest = &mut content.strip_prefix(MAGIC)?;
    let names: Vec<_> = (0..number(rest)?).map(|_| name(rest)).collect::<Option<_>>()?;
    let mut ranges = Vec::new();
    while !rest.is_empty() {
        let positions = Position::new(number(rest)?)..Position::new(number(rest)?);
        let bytes = number(rest)?;
        let is_valid = !positions.is_empty()
            && positions.end <= Position::MAX_STORED
            && bytes <= positions.end - positions.start;
        let runs = (0..number(rest)?).map(|_| run(rest, &names)).collect::<Option<_>>()?;
        ranges.push(is_valid.then_some(MissingRange { positions, bytes, runs })?);
    }
    Some(ranges)
}

fn name(from: &mut &[u8]) -> Option<QueueName> {
    let id = u32::try_from(number(from)?).ok()?;
    let len = usize::try_from(number(from)?).ok()?;
    Some(Arc::new((str::from_utf8(from.split_off(..len)?).ok()?.to_owned(), id)))
}

fn run(from: &mut &[u8], names: &[QueueName]) -> Option<(QueueName, Range<u64>)> {
    let name = names.get(usize::try_from(number(from)?).ok()?)?;
    let offsets = number(from)?..number(from)?;
    let bounds =
        Bounds { min: QueueOffset::new(offsets.start), max: QueueOffset::new(offsets.end) };
    let is_valid = !offsets.is_empty() && is_valid_queue(&name.0, name.1, bounds);
    is_valid.then(|| (Arc::clone(name), offsets))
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
}
