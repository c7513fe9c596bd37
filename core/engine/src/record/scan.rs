//! Classification of the bytes at a log position, and the search for the next record after
//! corruption.
#![cfg_attr(not(test), deny(clippy::indexing_slicing, clippy::unwrap_used))]

use super::encode::padding;
use super::layout::{
    MAGIC, MAGIC_PADDING, MAGIC_V1, MAGIC_V2, MIN_RECORD_BYTES, PADDING_BYTES, POSITION, SIZE,
};
use super::view::{Damage, MessageView, check_size, parse_head};
use crate::base::bytes::{read_i32, read_i64};

/// Content of the log at a position, as returned by [`classify`].
#[derive(Clone, Copy, Debug)]
pub enum Content<'a> {
    /// A record whose stored position matches.
    Record(MessageView<'a>),
    /// The padding that fills the rest of the segment.
    Padding,
    /// Nothing was written here: the next eight bytes are zero or past the end of the segment.
    Unwritten,
    /// Neither a valid record nor a valid padding.
    Damaged(Damage),
}

/// Classifies the bytes at `position`. `rest` contains the bytes from there to the end of the
/// segment.
///
/// A record is valid only if it stores the same position and its checksums match. Otherwise a
/// recycled segment file would return its old records.
#[must_use]
pub fn classify(rest: &[u8], position: u64) -> Content<'_> {
    match classify_structure(rest, position) {
        Content::Record(view) => match view.verify() {
            Ok(()) => Content::Record(view),
            Err(damage) => Content::Damaged(damage),
        },
        other => other,
    }
}

/// Returns the length in the `header` of an invalid record, if its magic or its stored position
/// shows that one begins at `position`.
#[must_use]
pub(crate) fn claimed_size(header: &[u8], position: u64) -> Option<u64> {
    let has_magic = matches!(read_i32(header, MAGIC)?, MAGIC_V1 | MAGIC_V2);
    let has_position = position > 0 && u64::try_from(read_i64(header, POSITION)?) == Ok(position);
    let size = u64::try_from(read_i32(header, SIZE)?).ok()?;
    ((has_magic || has_position) && size >= MIN_RECORD_BYTES).then_some(size)
}

/// Like [`classify`], but does not verify checksums, for which every byte of a record is read.
#[must_use]
pub fn classify_structure(rest: &[u8], position: u64) -> Content<'_> {
    if let Err(other) = classify_head(rest, rest.len() as u64) {
        return other;
    }
    match MessageView::parse(rest) {
        Ok(view) if view.position().get() == position => Content::Record(view),
        Ok(view) => Content::Damaged(Damage::WrongPosition { stored: view.position().get() }),
        Err(damage) => Content::Damaged(damage),
    }
}

/// Returns the size of the record that begins with `head`, or what is there instead. The segment
/// has `left` bytes from there on.
#[inline]
pub fn classify_head(head: &[u8], left: u64) -> Result<u64, Content<'static>> {
    if head.first_chunk::<8>().is_none_or(|head| *head == [0; 8]) {
        return Err(Content::Unwritten);
    }
    // Check for padding first: the bytes after its header are undefined.
    if is_padding(head, left) {
        return Err(Content::Padding);
    }
    if read_i32(head, MAGIC) == Some(MAGIC_PADDING) {
        let size = read_i32(head, SIZE).map_or(0, i64::from);
        return Err(Content::Damaged(Damage::BadSize(size)));
    }
    let (_, size) = parse_head(head, left).map_err(Content::Damaged)?;
    Ok(size)
}

/// Returns true if `head` begins a padding that fills the last `left` bytes of its segment.
#[must_use]
pub fn is_padding(head: &[u8], left: u64) -> bool {
    let Some(size) = read_i32(head, SIZE) else { return false };
    read_i32(head, MAGIC) == Some(MAGIC_PADDING) && u64::try_from(size) == Ok(left)
        || left == PADDING_BYTES && is_rest_of_padding(head)
}

/// Returns true if the last bytes of a segment continue a padding that begins just before them. A
/// prefix may end there, and a crash may have come before its marker was overwritten.
#[cold]
fn is_rest_of_padding(head: &[u8]) -> bool {
    (1..PADDING_BYTES).any(|before| {
        let whole = padding((PADDING_BYTES + before) as u32);
        whole.get(before as usize..).is_some_and(|rest| head.starts_with(rest))
    })
}

/// Length of the header that DLedger writes before each record, in bytes.
const DLEDGER_HEADER_BYTES: usize = 48;

/// Length of the prefix that [`is_dledger_entry`] needs, in bytes.
pub const DLEDGER_PREFIX_BYTES: usize = DLEDGER_HEADER_BYTES + POSITION + 8;

/// Returns true if a DLedger entry, not a plain record, starts at `position`.
#[must_use]
pub fn is_dledger_entry(start: &[u8; DLEDGER_PREFIX_BYTES], position: u64) -> bool {
    let record = start.get(DLEDGER_HEADER_BYTES..).unwrap_or_default();
    let magic = read_i32(record, MAGIC);
    let stored = read_i64(record, POSITION).and_then(|stored| u64::try_from(stored).ok());
    [Some(MAGIC_V1), Some(MAGIC_V2)].contains(&magic)
        && stored == position.checked_add(DLEDGER_HEADER_BYTES as u64)
}

/// Number of bytes that may be checksummed for each byte that the search advances.
const CHECKED_PER_BYTE: u64 = 8;

/// Returns the distance from `position`, which is corrupt, to the next valid record or padding. A
/// record must store its own position and have matching checksums; a padding must end where `rest`
/// ends.
///
/// The time is linear in the length of `rest`, even for input crafted from overlapping record
/// headers: the number of checksummed bytes is limited, and a record that exceeds the limit is
/// skipped. A record that is embedded in a message body is returned if it stores exactly the
/// position at which it is located.
#[must_use]
pub fn resync(rest: &[u8], position: u64) -> Option<usize> {
    resync_within(rest, position, rest.len() as u64, rest.len(), &mut (rest.len() as u64))
}

/// Like [`resync`], but finds only what starts within the first `within` bytes, and reads past them
/// only to check a record that starts there. `allowance` is the number of bytes that may still be
/// checksummed: a caller that searches in several steps starts with the total number of bytes to
/// search and passes the remainder on. The segment ends `left` bytes after `position`; `rest` may
/// end earlier.
#[must_use]
pub fn resync_within(
    rest: &[u8],
    position: u64,
    left: u64,
    within: usize,
    allowance: &mut u64,
) -> Option<usize> {
    let search = Search { bytes: rest, position, left, readable: rest.len() as u64, within };
    search.run(allowance, |start| {
        let here = rest.get(start..).unwrap_or_default();
        matches!(classify(here, position + start as u64), Content::Record(_))
    })
}

/// One step of [`resync_within`], for which only the headers of the records have to be in memory.
#[derive(Clone, Copy, Debug)]
pub struct Search<'a> {
    /// The bytes at `position`, with the headers of the records that begin in the first `within`.
    pub bytes: &'a [u8],
    pub position: u64,
    pub within: usize,
    /// The distance to the end of the segment.
    pub left: u64,
    /// The distance within which a record has to end.
    pub readable: u64,
}

impl Search<'_> {
    /// Returns the distance to the first padding, or plausible header that `accept` agrees with.
    pub fn run(self, allowance: &mut u64, mut accept: impl FnMut(usize) -> bool) -> Option<usize> {
        let Self { bytes, position, within, left, readable } = self;
        let starts = bytes.get(..within.saturating_add(MAGIC + 3)).unwrap_or(bytes);
        let mut start = 0;
        while let Some(distance) = next_start(starts.get(start..)?) {
            start += distance;
            *allowance = allowance.saturating_add(CHECKED_PER_BYTE * distance as u64);
            let here = bytes.get(start..)?;
            if is_padding(here, left.saturating_sub(start as u64)) {
                return Some(start);
            }
            let expected = position.checked_add(start as u64)?;
            if read_i64(here, POSITION) == Some(expected.cast_signed())
                && let Ok(size) = check_size(here, readable - start as u64)
                && let Some(remainder) = allowance.checked_sub(size)
            {
                *allowance = remainder;
                if accept(start) {
                    return Some(start);
                }
            }
            start += 1;
        }
        None
    }
}

/// Number of bytes that are searched at once.
const BLOCK_BYTES: usize = 64;

/// Returns the distance to the next possible start, where a magic follows the first four bytes.
/// Skips blocks without the first byte of a magic: tens of megabytes of zeros may follow the end of
/// the log.
fn next_start(bytes: &[u8]) -> Option<usize> {
    let magics = [MAGIC_V1, MAGIC_V2, MAGIC_PADDING].map(i32::to_be_bytes);
    let firsts = magics.map(|magic| magic[0]);
    let is_magic = |window: &[u8]| magics.iter().any(|magic| window == magic);
    let bytes = bytes.get(MAGIC..)?;
    for (number, block) in bytes.chunks(BLOCK_BYTES).enumerate() {
        if block.iter().fold(false, |any, byte| any | firsts.contains(byte)) {
            let from = number * BLOCK_BYTES;
            let end = bytes.len().min(from + BLOCK_BYTES + 3);
            if let Some(at) = bytes.get(from..end)?.windows(4).position(is_magic) {
                return Some(from + at);
            }
        }
    }
    None
}

#[cfg(test)]
#[path = "scan_tests.rs"]
mod tests;
