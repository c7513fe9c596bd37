//! Finds out exactly which records of a range are damaged, and updates the list of damage.

use std::ops::Range;

use crate::base::offsets::Position;
use crate::error::{Error, ErrorKind, Result};
use crate::log::Log;
use crate::log::damage::{DamageCause, DamagedRange};
use crate::log::sectors::Sectors;
use crate::record::{
    Content, MessageView, PADDING_BYTES, SIZE_PREFIX_BYTES, Search, check_size, classify,
    is_padding,
};

/// Bytes that are read at a time.
const CHUNK_BYTES: u64 = 64 << 10;

/// Reads the records that overlap `positions`, as far as they are in one segment. Calls `visit` for
/// the valid ones that begin there, and lists the others. No record has to begin at the start.
///
/// # Errors
/// Those of a segment that is gone, offline or wholly unreadable. The list is unchanged then.
pub fn examine(
    log: &Log,
    positions: Range<Position>,
    visit: &mut dyn FnMut(&MessageView<'_>),
) -> Result<()> {
    let reader = log.reader();
    let (segment, part) = reader.file_at(positions.start)?;
    if positions.start >= reader.end() {
        return Ok(());
    }
    let sectors = Sectors::new(&log.directories, segment);
    let mut examiner = Examiner::new(sectors, part.start..part.end.min(reader.end()));
    let (examined, mut found) = examiner.run(&positions, visit)?;
    if segment.is_moved() {
        let text = "the segment has moved while it was examined";
        return Err(Error::new(ErrorKind::Offline, text).at(segment.path()));
    }
    found.dedup_by(|next, range| {
        let is_adjacent = range.positions.end == next.positions.start;
        if is_adjacent {
            range.extend_over(next);
        }
        is_adjacent
    });
    if let Some(new) = found.iter().find(|new| log.damage.find(new.positions.start).is_none()) {
        let Range { start, end } = new.positions;
        log::warn!("the records at {start}..{end} are damaged: {}", segment.path().display());
    }
    log.damage.replace(&examined, &found, segment.len_bytes());
    Ok(())
}

/// Returns the damage that explains why the record at `position` could not be read, if any does.
#[cold]
#[must_use]
pub fn confirm_damage(log: &Log, position: Position) -> Option<DamagedRange> {
    log.damage.find(position).or_else(|| {
        examine(log, position..position + 1, &mut |_| {}).ok()?;
        log.damage.find(position)
    })
}

/// A walk over the records of one file that no damage stops. Plain numbers are offsets in the file.
pub(super) struct Examiner {
    sectors: Sectors,
    base: Position,
    /// The part that should have records.
    part: Range<u64>,
    buffer: Vec<u8>,
    buffered: Range<u64>,
    /// Bytes that searches may still checksum, which limits the time for a crafted file.
    allowance: u64,
}

impl Examiner {
    pub(super) fn new(sectors: Sectors, part: Range<Position>) -> Self {
        let base = sectors.segment.base();
        let allowance = 4 * sectors.segment.len_bytes();
        let part = part.start - base..part.end - base;
        Self { sectors, base, part, buffer: Vec::new(), buffered: 0..0, allowance }
    }

    pub(super) fn bad_bytes(&self) -> u64 {
        self.sectors.bad_bytes()
    }

    /// Returns the range of the records that it has read, and the damage in it. A record that seems
    /// valid although it touches a bad sector begins a range of its own.
    pub(super) fn run(
        &mut self,
        positions: &Range<Position>,
        visit: &mut dyn FnMut(&MessageView<'_>),
    ) -> Result<(Range<Position>, Vec<DamagedRange>)> {
        let start = self.boundary_before(positions.start - self.base)?;
        let mut found = Vec::new();
        let mut at = start;
        while at < self.part.end.min(positions.end - self.base) {
            if self.has_padding(at)? {
                at = self.part.end;
                break;
            }
            let size = self.size_at(at)?;
            if let Some(size) = size
                && self.is_readable(at..at + size)?
                && let Some(view) = self.record(at..at + size)?
            {
                if positions.contains(&view.position()) {
                    visit(&view);
                }
                at += size;
                continue;
            }
            let next = self.first_boundary(at + 1..self.part.end)?.unwrap_or(self.part.end);
            let is_bad = self.sectors.has_bad(&(at..next));
            let cause = if is_bad { DamageCause::Unreadable } else { DamageCause::Corrupt };
            found.push(DamagedRange { positions: self.base + at..self.base + next, cause });
            at = next;
        }
        Ok((self.base + start..self.base + at, found))
    }

    /// Returns the start of a valid record or padding that is not after `at`.
    fn boundary_before(&mut self, at: u64) -> Result<u64> {
        let mut end = at + 1;
        while end > self.part.start + CHUNK_BYTES {
            if let Some(found) = self.first_boundary(end - CHUNK_BYTES..end)? {
                return Ok(found);
            }
            end -= CHUNK_BYTES;
        }
        Ok(self.part.start)
    }

    /// Returns the start of the first valid record or padding that begins in `range`.
    fn first_boundary(&mut self, range: Range<u64>) -> Result<Option<u64>> {
        for start in range.clone().step_by(CHUNK_BYTES as usize) {
            let end = range.end.min(start + CHUNK_BYTES);
            let bytes = self.bytes(start..end + SIZE_PREFIX_BYTES)?.to_vec();
            let search = Search {
                bytes: &bytes,
                position: self.base.get() + start,
                within: (end - start) as usize,
                left: self.sectors.segment.len_bytes() - start,
                readable: self.part.end - start,
            };
            let mut allowance = self.allowance;
            let mut outcome = Ok(true);
            let found = search.run(&mut allowance, |distance| {
                outcome = self.seems_valid(start + distance as u64);
                // An error ends the search too.
                !matches!(outcome, Ok(false))
            });
            self.allowance = allowance;
            outcome?;
            if let Some(distance) = found {
                return Ok(Some(start + distance as u64));
            }
        }
        Ok(None)
    }

    fn has_padding(&mut self, at: u64) -> Result<bool> {
        let left = self.sectors.segment.len_bytes() - at;
        Ok(is_padding(self.bytes(at..at + PADDING_BYTES)?, left))
    }

    fn size_at(&mut self, at: u64) -> Result<Option<u64>> {
        let left = self.part.end - at;
        Ok(check_size(self.bytes(at..at + SIZE_PREFIX_BYTES)?, left).ok())
    }

    fn seems_valid(&mut self, at: u64) -> Result<bool> {
        let Some(size) = self.size_at(at)? else { return Ok(false) };
        Ok(self.record(at..at + size)?.is_some())
    }

    fn is_readable(&mut self, range: Range<u64>) -> Result<bool> {
        self.bytes(range.clone())?;
        Ok(!self.sectors.has_bad(&range))
    }

    fn record(&mut self, range: Range<u64>) -> Result<Option<MessageView<'_>>> {
        let position = self.base.get() + range.start;
        match classify(self.bytes(range)?, position) {
            Content::Record(view) => Ok(Some(view)),
            _ => Ok(None),
        }
    }

    /// Returns the bytes of `range`, up to the end of the records.
    fn bytes(&mut self, range: Range<u64>) -> Result<&[u8]> {
        let end = range.end.min(self.part.end);
        if range.start < self.buffered.start || self.buffered.end < end {
            let wanted = range.start..end.max(range.start + CHUNK_BYTES).min(self.part.end);
            self.buffer = self.sectors.read(wanted.clone())?;
            self.buffered = wanted;
        }
        let first = self.buffered.start;
        Ok(&self.buffer[(range.start - first) as usize..(end - first) as usize])
    }
}
