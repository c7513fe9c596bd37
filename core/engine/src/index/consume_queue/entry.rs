//! Consume queue entries: 20 bytes each, in RocketMQ's format (`FORMAT.md`, section 4).

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::base::bytes;
use crate::base::offsets::Position;
use crate::disk::reserve_memory;
use crate::error::Result;
use crate::record::{DELAY_TOPIC, MessageView};

/// Length of an index entry in bytes.
pub const INDEX_ENTRY_BYTES: u64 = 20;

/// The tag code of a filler entry. No tag has this hash, so RocketMQ delivers the record that the
/// filler points to only to consumers that do not filter by tag.
const GAP_TAG: i64 = (i32::MAX as i64) << 32;
/// The tag code of a filler for an offset that was reserved, but never got a message.
const UNUSED_TAG: i64 = GAP_TAG + 1;
/// The upper half of the tag code of a placeholder.
const PLACEHOLDER_HALF: i64 = i32::MAX as i64 - 1;

/// An entry of a consume queue: the position of a message in the log and the hash of its tags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexEntry {
    /// Position of the record in the log.
    pub position: Position,
    /// Length of the whole record in bytes.
    pub size: u32,
    /// Java hash of the message's tags; in RocketMQ's delay topic, the delivery time.
    pub tag_code: i64,
}

impl IndexEntry {
    /// The filler that RocketMQ writes before the first entry of a queue that starts in the middle
    /// of a file.
    pub(crate) const FILLER: Self =
        Self { position: Position::ZERO, size: i32::MAX.unsigned_abs(), tag_code: 0 };

    /// Returns the index entry of a record. `levels` are the delay levels.
    #[must_use]
    pub fn of(view: &MessageView<'_>, levels: &[Duration]) -> Self {
        Self { position: view.position(), size: view.size(), tag_code: view.tag_code_with(levels) }
    }

    /// Returns true if this is the entry of a record.
    ///
    /// Two kinds of tag codes are ignored: those in the delay topic, which are times that depend on
    /// the broker's delay levels, and those far below all hashes, which refer to data that RocketMQ
    /// stores elsewhere.
    #[must_use]
    pub fn describes(self, view: &MessageView<'_>) -> bool {
        let expected = Self::of(view, &[]);
        let ignores_tag = view.topic() == DELAY_TOPIC || self.tag_code < i64::from(i32::MIN);
        let tag_code = if ignores_tag { expected.tag_code } else { self.tag_code };
        Self { tag_code, ..self } == expected
    }

    /// Returns the filler for a missing message that is followed by the message of `next`. The
    /// log's segments have `segment_len` bytes.
    ///
    /// When RocketMQ cannot read the record of an entry, it skips all entries that point into the
    /// same segment, up to 800 at once. The filler therefore points to the last byte of the
    /// previous segment, with a size that crosses the segment's end.
    ///
    /// The first segment has no predecessor. There, the filler repeats `next`, and consumers that
    /// do not filter by tag receive that message once more. In a delay queue, where tag codes are
    /// delivery times, RocketMQ would deliver the repeated message early. It skips no other entries
    /// there, so [`Self::FILLER`] is used. So it is if there is no next message to repeat.
    #[must_use]
    pub(crate) fn filler_before(next: Self, segment_len: u64) -> Self {
        let segment = next.position.get() / segment_len * segment_len;
        let can_repeat = next.size != Self::FILLER.size && i32::try_from(next.tag_code).is_ok();
        match segment.checked_sub(1) {
            Some(last) => Self { position: Position::new(last), size: 2, tag_code: GAP_TAG },
            None if can_repeat => Self { tag_code: GAP_TAG, ..next },
            None => Self::FILLER,
        }
    }

    /// Returns true if this is a filler before `next`. Fillers of RocketMQ count, and so do those
    /// that were written before a message of an earlier segment that has been lost since.
    #[must_use]
    pub fn fills_gap_before(self, next: Self, segment_len: u64) -> bool {
        if self.is_unused() {
            let plain = Self { tag_code: GAP_TAG, ..self };
            return self == Self::FILLER.to_unused() || plain.fills_gap_before(next, segment_len);
        }
        let earlier = Self { position: self.position + 1, ..next };
        let is_earlier = self.position < next.position;
        self == Self::FILLER
            || self == Self::filler_before(next, segment_len)
            || is_earlier && self == Self::filler_before(earlier, segment_len)
    }

    /// Returns true if this is a filler before any message that is appended to a log that ends at
    /// `end`. Only such fillers may follow the last message of a queue.
    #[must_use]
    pub fn fills_gap_before_end(self, end: Position, segment_len: u64) -> bool {
        self.fills_gap_before(Self { position: end, ..Self::FILLER }, segment_len)
    }

    /// Returns true if the entry stands for a missing message.
    #[must_use]
    pub fn is_filler(self) -> bool {
        self.size == Self::FILLER.size || self.tag_code >> 32 == GAP_TAG >> 32
    }

    /// Returns true for a filler whose offset never had a message. Readers pass it silently.
    pub(crate) fn is_unused(self) -> bool {
        self.tag_code == UNUSED_TAG
    }

    pub(super) fn to_unused(self) -> Self {
        Self { tag_code: UNUSED_TAG, ..self }
    }

    /// Returns the entry for an offset that may have a record in the gap that ends at `end`, or in
    /// a later one.
    pub(crate) fn placeholder(end: Position) -> Self {
        Self { position: Position::new(end.get() - 1), size: 1, tag_code: 0 }.to_placeholder()
    }

    /// Returns true if it is not known yet whether the offset has a record, or where.
    #[must_use]
    pub fn is_placeholder(self) -> bool {
        self.tag_code >> 32 == PLACEHOLDER_HALF
    }

    /// Returns a placeholder that differs from this entry only in four bytes of one sector.
    pub(super) fn to_placeholder(self) -> Self {
        Self { tag_code: PLACEHOLDER_HALF << 32 | self.tag_code & 0xFFFF_FFFF, ..self }
    }

    /// Returns a filler that differs from this entry only in its tag code.
    #[must_use]
    pub(super) fn to_filler(self) -> Self {
        if self.is_filler() { self } else { Self { tag_code: GAP_TAG, ..self } }
    }

    /// Returns the position after the record.
    #[must_use]
    pub fn end(self) -> Position {
        self.position + u64::from(self.size)
    }

    /// Encodes the entry.
    #[must_use]
    pub(crate) fn encode(self) -> [u8; INDEX_ENTRY_BYTES as usize] {
        let mut out = [0; INDEX_ENTRY_BYTES as usize];
        bytes::put(&mut out, 0, &self.position.get().to_be_bytes());
        bytes::put(&mut out, 8, &self.size.to_be_bytes());
        bytes::put(&mut out, 12, &self.tag_code.to_be_bytes());
        out
    }

    /// Decodes an entry. Returns `None` if it was never written (the size is zero or negative).
    #[must_use]
    pub fn decode(from: &[u8]) -> Option<Self> {
        let position = u64::try_from(bytes::read_i64(from, 0)?).ok()?;
        let size = u32::try_from(bytes::read_i32(from, 8)?).ok().filter(|&size| size > 0)?;
        let tag_code = bytes::read_i64(from, 12)?;
        Some(Self { position: Position::new(position), size, tag_code })
    }
}

/// Calls `visit` with the number and the bytes of each entry whose message may have one of the tag
/// codes `codes`. Entries that were never written always match. So do entries whose tag code is not
/// a hash, such as the address of one of RocketMQ's extended entries.
pub(super) fn visit_tagged(bytes: &[u8], codes: &[i32], visit: &mut dyn FnMut(u64, &[u8])) {
    // With a single tag, the usual case, the loop has nothing to search.
    if let &[code] = codes {
        return visit_where(bytes, &|found| found == code, visit);
    }
    visit_where(bytes, &|found| codes.contains(&found), visit);
}

#[inline]
fn visit_where(bytes: &[u8], is_wanted: &impl Fn(i32) -> bool, visit: &mut dyn FnMut(u64, &[u8])) {
    let (entries, rest) = bytes.as_chunks::<{ INDEX_ENTRY_BYTES as usize }>();
    debug_assert!(rest.is_empty(), "entries are visited whole");
    for (number, entry) in (0..).zip(entries) {
        let word = |at: usize| {
            i32::from_be_bytes([entry[at], entry[at + 1], entry[at + 2], entry[at + 3]])
        };
        let size = word(8);
        let high = word(12);
        let code = word(16);
        if is_wanted(code) || size <= 0 || high != code >> 31 {
            visit(number, entry);
        }
    }
}

/// Encodes the entries at `offsets`. Those that were not `found` become fillers. `next` is the
/// entry of the first message after them.
pub(crate) fn encode_with_fillers(
    found: &BTreeMap<u64, IndexEntry>,
    offsets: Range<u64>,
    next: IndexEntry,
    segment_len: u64,
) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reserve_memory(&mut bytes, ((offsets.end - offsets.start) * INDEX_ENTRY_BYTES) as usize)?;
    let mut found = found.range(offsets.clone()).peekable();
    for offset in offsets {
        let entry = match found.next_if(|(at, _)| **at == offset) {
            Some((_, entry)) => *entry,
            None => {
                let next = found.peek().map_or(next, |(_, entry)| **entry);
                IndexEntry::filler_before(next, segment_len)
            }
        };
        bytes.extend_from_slice(&entry.encode());
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_matches_format() {
        let entry =
            IndexEntry { position: Position::new(0x4000_0000), size: 0xA7, tag_code: 2_598_919 };
        let bytes = [0, 0, 0, 0, 0x40, 0, 0, 0, 0, 0, 0, 0xA7, 0, 0, 0, 0, 0, 0x27, 0xA8, 0x07];
        assert_eq!(entry.encode(), bytes);
        assert_eq!(IndexEntry::decode(&bytes), Some(entry));
        assert_eq!(IndexEntry::FILLER.encode()[8..12], [0x7F, 0xFF, 0xFF, 0xFF]);
        assert!(
            IndexEntry::decode(&IndexEntry::FILLER.encode()).is_some_and(IndexEntry::is_filler)
        );
    }

    /// When RocketMQ cannot read the record of an entry, it skips all entries that point into the
    /// same segment. A filler must therefore point to an earlier segment than the next message.
    #[test]
    fn gap_fillers_hide_no_message_from_rocketmq() {
        let next =
            |position| IndexEntry { position: Position::new(position), size: 99, tag_code: 7 };
        let filler = |position| IndexEntry::filler_before(next(position), 4096);
        assert_eq!((filler(4096).position.get(), filler(4096).size), (4095, 2));
        assert_eq!(filler(8191), filler(4096));
        assert_eq!(
            (filler(200).position.get(), filler(200).size),
            (200, 99),
            "the next message is repeated"
        );
        for position in [200, 4096, 8191, 9000] {
            assert!(filler(position).is_filler());
            assert!(filler(position).fills_gap_before(next(position), 4096));
            assert!(!next(position).is_filler());
        }
        assert!(
            filler(4096).fills_gap_before(next(9000), 4096),
            "the message in between was lost later"
        );
        assert!(!filler(9000).fills_gap_before(next(4096), 4096));
        let delayed = IndexEntry { tag_code: 1_700_000_000_000, ..next(200) };
        assert_eq!(IndexEntry::filler_before(delayed, 4096), IndexEntry::FILLER);
        let end = IndexEntry { position: Position::new(200), ..IndexEntry::FILLER };
        assert!(IndexEntry::filler_before(end, 4096).fills_gap_before(next(200), 4096));
    }

    #[test]
    fn decode_rejects_unwritten_bytes() {
        assert_eq!(IndexEntry::decode(&[0; 20]), None);
        assert_eq!(IndexEntry::decode(&[0xFF; 20]), None);
        assert_eq!(IndexEntry::decode(&[0; 19]), None);
    }

    #[test]
    fn visit_tagged_skips_entries_of_other_tags() {
        let entry =
            |tag_code| IndexEntry { position: Position::new(9), size: 99, tag_code }.encode();
        let never = [0; INDEX_ENTRY_BYTES as usize];
        let rows = [
            entry(7),
            entry(-7),
            entry(8),
            entry(1 << 40),
            never,
            entry(7),
            IndexEntry::FILLER.encode(),
        ];
        let found = |codes: &[i32]| {
            let mut found = Vec::new();
            visit_tagged(&rows.concat(), codes, &mut |at, entry| {
                assert_eq!(entry, rows[at as usize]);
                found.push(at);
            });
            found
        };
        assert_eq!(found(&[7]), [0, 3, 4, 5]);
        assert_eq!(found(&[-7, 8]), [1, 2, 3, 4]);
        assert_eq!(found(&[0]), [3, 4, 6], "fillers are not skipped here");
    }
}
