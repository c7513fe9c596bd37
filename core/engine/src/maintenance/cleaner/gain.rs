//! Decides whether moving records frees enough space to be worth the copying. No function does
//! I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::base::offsets::Position;
use crate::error::Result;
use crate::record::PADDING_BYTES;

/// The segments that the holds are asked to move their records out of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VacateRequest {
    /// The end of the segments that would be deleted now.
    pub end: Position,
    /// A caller has asked to delete the segments before this position. Records after it are only
    /// moved if that frees enough space.
    pub required: Position,
    /// The end of the segments that may be deleted if those before `end` do not free enough.
    pub limit: Position,
    /// Whether appends are refused. Even a small gain is worth the copying then.
    pub is_urgent: bool,
}

/// The first record that a hold may have to move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Oldest {
    /// There is none.
    None,
    /// Its position.
    At(Position),
    /// A later opening may have to move one, so what is reserved for that stays.
    Unknown,
}

/// The records that a hold can move to the end of the log, for one request.
pub trait Movable {
    /// Returns a number that changes when some of them are no longer needed.
    fn version(&self) -> u64;

    /// Returns a number that stays the same while they are only moved, and changes if some end
    /// without an append. Returns `None` if a move may end some.
    fn fingerprint(&self) -> Option<u64>;

    /// Adds them to `occupancy`, up to the record at `limit`.
    fn add_to(&mut self, occupancy: &mut Occupancy, limit: Position) -> Result<()>;

    /// Moves those before `end`, the oldest first, until it has appended `max_bytes`. Returns true
    /// if it has moved any. Requires: [`Movable::add_to`] was called.
    fn move_before(&mut self, end: Position, max_bytes: u64) -> Result<bool>;
}

/// The moves since anything else has changed. The gain of a move is only an estimate, so without
/// this, a full store could copy its own copies for ever.
#[derive(Debug, Default)]
pub(super) struct Pass {
    /// What they have appended.
    copies: Range<Position>,
    /// Those of the movable records since the last other append. Earlier ones count too, because
    /// the length of the log decides which records are movable, and may alternate.
    fingerprints: BTreeSet<Vec<u64>>,
}

impl Pass {
    /// Begins a new pass if anything but moves has changed the `log` or the movable records.
    /// Returns true if the log has only copies of the current one.
    pub(super) fn observe(&mut self, log: Range<Position>, fingerprint: Option<Vec<u64>>) -> bool {
        if self.copies.end != log.end {
            self.fingerprints.clear();
        }
        if fingerprint.is_none_or(|fingerprint| self.fingerprints.insert(fingerprint)) {
            self.copies = log.end..log.end;
        }
        self.copies.start <= log.start
    }

    /// Adds what cleaning has appended, unless other records have ended the pass before.
    pub(super) fn add(&mut self, copies: Range<Position>) {
        if self.copies.end == copies.start {
            self.copies.end = copies.end;
        }
    }
}

/// The movable records in each segment that has any.
#[derive(Debug)]
pub struct Occupancy {
    segment_len: u64,
    /// The bytes of a segment that the log fills.
    segment_limit: u64,
    /// The bytes of the segments that take more than that, by their number.
    larger: BTreeMap<u64, u64>,
    /// By the number of the segment.
    segments: BTreeMap<u64, Needed>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Needed {
    /// The bytes that moving them appends.
    bytes: u64,
    /// Length of the first record of the segment if it is one of them, otherwise 0.
    first_len: u64,
}

impl Occupancy {
    pub(super) fn new(segment_len: u64, segment_limit: u64) -> Self {
        Self { segment_len, segment_limit, larger: BTreeMap::new(), segments: BTreeMap::new() }
    }

    /// Adds a segment that takes `bytes`.
    pub(super) fn add_segment(&mut self, base: Position, bytes: u64) {
        if bytes > self.segment_limit {
            self.larger.insert(base.get() / self.segment_len, bytes);
        }
    }

    /// Returns the bytes that deleting a segment frees.
    fn size(&self, number: u64) -> u64 {
        self.larger.get(&number).copied().unwrap_or(self.segment_limit)
    }

    /// Adds a record whose move appends `bytes`.
    pub fn add(&mut self, position: Position, bytes: u64) {
        let needed = self.segments.entry(position.get() / self.segment_len).or_default();
        needed.bytes += bytes;
        if position.get().is_multiple_of(self.segment_len) {
            needed.first_len = bytes;
        }
    }

    /// Returns the bytes that moving the records of a segment takes.
    fn cost(&self, number: u64) -> u64 {
        let bytes = self.segments.get(&number).map_or(0, |needed| needed.bytes);
        let next_len = self.segments.get(&(number + 1)).map_or(0, |next| next.first_len);
        // If the next one did not fit, the rest of the segment is padding, and would be again.
        let is_padded = bytes + next_len + PADDING_BYTES > self.size(number);
        if is_padded { self.size(number) } else { bytes }
    }

    /// Returns the position before which records should be moved.
    ///
    /// Segments are emptied in runs, each of which frees at least half as much as it copies, or
    /// while appends are refused, at least one segment. So each copied byte is paid for by other
    /// records, and a log that only has such records is never rewritten.
    pub(super) fn worthwhile_end(&self, request: VacateRequest) -> Position {
        let len = self.segment_len;
        let mut end = request.required;
        let first = self.segments.keys().next().copied().unwrap_or(0).max(end.get() / len);
        let mut cost = 0;
        let mut gain = 0;
        for number in first..request.limit.get() / len {
            if end >= request.end {
                break;
            }
            cost += self.cost(number);
            gain += self.size(number) - self.cost(number);
            if gain >= cost / 2 || (request.is_urgent && gain >= self.segment_limit) {
                end = Position::new((number + 1) * len);
                cost = 0;
                gain = 0;
            }
        }
        end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each segment of 1000 bytes starts with one movable record of the given length.
    fn worthwhile(lens: &[u64], required: u64, is_urgent: bool) -> u64 {
        let mut occupancy = Occupancy::new(1000, 1000);
        for (number, &len) in (0..).zip(lens).filter(|&(_, &len)| len > 0) {
            occupancy.add(Position::new(number * 1000), len);
        }
        // The last segment is never deleted.
        let limit = Position::new(1000 * (lens.len() as u64 - 1));
        let required = Position::new(required);
        let request = VacateRequest { end: Position::new(1000), required, limit, is_urgent };
        occupancy.worthwhile_end(request).get()
    }

    #[test]
    fn messages_are_moved_only_if_that_frees_space() {
        let rows: [(&[u64], u64, u64); 6] = [
            (&[100, 100, 0], 1000, 1000),
            (&[990, 990, 990], 0, 0),
            (&[990, 990, 0, 0], 3000, 3000),
            (&[990, 990, 990, 0, 0], 0, 4000),
            // The rest of each segment is padding.
            (&[510, 510, 510], 0, 0),
            (&[100, 950, 100, 950, 100], 0, 0),
        ];
        for (lens, end, urgent_end) in rows {
            let found = [false, true].map(|is_urgent| worthwhile(lens, 0, is_urgent));
            assert_eq!(found, [end, urgent_end], "{lens:?}");
        }
    }

    #[test]
    fn a_request_of_the_caller_needs_no_gain() {
        assert_eq!(worthwhile(&[990, 990, 990], 2000, false), 2000);
    }
}
