//! [`Source`]: finds the halves, frames and changes in the file of a journal. A long file is read
//! in parts, so that opening it takes little more memory than its map.

use std::borrow::Cow;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use spanlog_engine::base::bytes::{array, read_i16, read_i32, read_i64};
use spanlog_engine::base::crc::{CHECKSUM_MASK, crc, extend_checksum, extend_crc};
use spanlog_engine::disk::{Access, Disk, EntryKind, File, is_out_of_resources};
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::journal::format::{
    Change, FRAME_HEADER_BYTES, HEADER_BYTES, MAX_HALF_BYTES, Moment, PREFIX_BYTES,
    decode_frame_header, decode_header, header,
};
use crate::journal::seal::{SEAL, SEAL_BYTES, Seal, parity};
use crate::journal::short::{SHORT_PREFIX_BYTES, short_frame_bytes};

/// Length of the header of a half, and of the length and the checksum of its first frame.
const HEAD_BYTES: usize = HEADER_BYTES + PREFIX_BYTES;

const SECTOR_BYTES: usize = 512;

/// One of the two parts of a file, whatever it contains.
#[derive(Clone, Copy, Debug)]
pub(super) struct Area {
    /// Its offsets in the file.
    pub start: u64,
    end: u64,
    /// Its first bytes, which are written first when it is reused.
    pub head: [u8; HEAD_BYTES],
    header_crc: u32,
}

impl Area {
    /// Returns the area as if it had the intact header of the half with this number.
    pub fn with_number(mut self, number: i64) -> Self {
        self.head[..HEADER_BYTES].copy_from_slice(&header(number));
        Self { header_crc: crc(&header(number)), ..self }
    }

    /// Returns the offset of the first frame.
    pub fn first_frame(&self) -> u64 {
        self.start + HEADER_BYTES as u64
    }
}

/// A frame whose checksum is valid.
#[derive(Clone, Copy, Debug)]
pub(super) struct Frame {
    pub moment: Moment,
    /// Number of the leading changes that the log has too.
    pub logged: usize,
    /// The offsets of its changes, and after them.
    changes: u64,
    pub end: u64,
}

/// A valid frame after the first one of its half.
#[derive(Debug)]
pub(super) enum LaterFrame {
    Long(Frame),
    /// The bytes after its checksum. They need the previous frame.
    Short(Vec<u8>),
    Seal(Seal),
}

/// A half of a file whose first frame is valid.
#[derive(Clone, Copy, Debug)]
pub(super) struct Half {
    pub area: Area,
    pub number: i64,
    pub first: Frame,
}

/// Returns the error for a change at this offset that cannot be decoded.
pub(super) fn invalid_change(at: u64) -> Error {
    Error::new(ErrorKind::Corrupt, "invalid change in the journal").with_offset(at)
}

fn may_be_bad_sector(error: &Error) -> bool {
    error.kind() == ErrorKind::Io && !is_out_of_resources(error)
}

/// How far after an invalid frame seals are looked for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Search {
    #[default]
    WholeArea,
    /// One read. The unused room of a file may be far longer than its map.
    Nearby,
}

/// The bytes of a file.
#[derive(Debug, Default)]
pub(super) struct Source<'a> {
    /// `None` if the window has all bytes.
    file: Option<Arc<dyn File>>,
    len_bytes: u64,
    /// The bytes from `window_start` on.
    window: Cow<'a, [u8]>,
    window_start: u64,
    /// Minimum length of a read.
    part_bytes: usize,
    /// The offsets and the right values of the bytes that had a flipped bit.
    corrections: Vec<(u64, u8)>,
    /// The offset of the first sector that was found unreadable.
    pub bad_sector: Option<u64>,
    pub search: Search,
}

impl<'a> Source<'a> {
    /// Returns `None` if the file does not exist.
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<Option<Self>> {
        let part_bytes = disk.limits().journal_half_bytes;
        let lengths = 2 * part_bytes as u64 + 1..=2 * MAX_HALF_BYTES as u64;
        match disk.stat(path) {
            Ok(Some(stat)) if stat.kind == EntryKind::File && lengths.contains(&stat.len) => {
                Ok(Some(Self::of_file(disk.open(path, Access::Read)?, part_bytes)))
            }
            Ok(Some(stat)) if stat.kind == EntryKind::File && stat.len < *lengths.start() => {
                match disk.read(path) {
                    // Most sectors are not needed.
                    Err(error) if may_be_bad_sector(&error) => {
                        Ok(Some(Self::of_file(disk.open(path, Access::Read)?, part_bytes)))
                    }
                    read => Ok(read?.map(Self::of_bytes)),
                }
            }
            _ => Ok(disk.read(path)?.map(Self::of_bytes)),
        }
    }

    pub fn of_file(file: Arc<dyn File>, part_bytes: usize) -> Self {
        let len_bytes = file.len_bytes();
        Self { file: Some(file), len_bytes, part_bytes, ..Self::default() }
    }

    pub fn of_bytes(bytes: impl Into<Cow<'a, [u8]>>) -> Self {
        let window = bytes.into();
        let len = window.len();
        Self { len_bytes: len as u64, window, part_bytes: len.max(1), ..Self::default() }
    }

    pub fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    /// Requires: the bytes are within the file.
    fn get(&mut self, at: u64, len: usize) -> Result<&[u8]> {
        let window_end = self.window_start + self.window.len() as u64;
        if at < self.window_start || window_end < at + len as u64 {
            let file = self.file.as_ref().expect("the bytes are within the file");
            let window = self.window.to_mut();
            window.resize((self.len_bytes - at).min(len.max(self.part_bytes) as u64) as usize, 0);
            self.window_start = at;
            let mut read = file.read_at(at, window);
            if read.as_ref().is_err_and(may_be_bad_sector) && len < window.len() {
                // Each read of a bad sector can take seconds, so later ones stay short too.
                self.part_bytes = SECTOR_BYTES;
                window.truncate(len);
                read = file.read_at(at, window);
            }
            read.inspect_err(|_| self.window = Cow::default())?;
            for (offset, byte) in self.corrections.clone() {
                self.set_byte(offset, byte);
            }
        }
        Ok(&self.window[(at - self.window_start) as usize..][..len])
    }

    fn set_byte(&mut self, at: u64, byte: u8) {
        let index = at.checked_sub(self.window_start);
        if let Some(old) = index.and_then(|index| self.window.to_mut().get_mut(index as usize)) {
            *old = byte;
        }
    }

    /// Calls `visit` with the offset and the bytes of each part of a range. Unreadable sectors are
    /// left out. Each part also has the first `overlap` bytes of the next one.
    pub fn visit_readable(
        &mut self,
        range: Range<u64>,
        overlap: usize,
        mut visit: impl FnMut(u64, &[u8]),
    ) -> Result<()> {
        let mut at = range.start;
        while at < range.end {
            let step = self.part_bytes;
            let end = (at + 1).next_multiple_of(step as u64);
            match self.get(at, (range.end.min(end + overlap as u64) - at) as usize) {
                Ok(bytes) => visit(at, bytes),
                Err(error) if !may_be_bad_sector(&error) => return Err(error),
                Err(_) if step > SECTOR_BYTES => {
                    self.part_bytes = SECTOR_BYTES;
                    continue;
                }
                Err(_) => self.bad_sector = self.bad_sector.or(Some(at)),
            }
            at = end;
        }
        Ok(())
    }

    /// Returns the seals in an area from an offset on, including those of earlier halves.
    pub fn seals(&mut self, area: &Area, from: u64) -> Result<Vec<Seal>> {
        let mut seals = Vec::new();
        let end = match self.search {
            Search::WholeArea => area.end,
            Search::Nearby => area.end.min(from + self.part_bytes as u64),
        };
        self.visit_readable(from..end, SEAL_BYTES - 1, |at, bytes| {
            // Much faster than a look at each byte.
            let chunks = bytes.chunks(SECTOR_BYTES).enumerate();
            for (number, chunk) in chunks.filter(|(_, chunk)| chunk.contains(&SEAL)) {
                let start = number * SECTOR_BYTES;
                for index in (start..start + chunk.len()).filter(|&index| bytes[index] == SEAL) {
                    seals.extend(Seal::decode(&bytes[index..], at + index as u64));
                }
            }
        })?;
        if self.file.is_some() {
            // Another process may be writing. What is read from now on is not older than the seals.
            self.window.to_mut().clear();
        }
        Ok(seals)
    }

    /// Flips the bit at which the parity of `seal` points, if `is_valid` accepts the result.
    pub fn correct(
        &mut self,
        seal: &Seal,
        is_valid: impl FnOnce(&mut Self) -> Result<bool>,
    ) -> Result<bool> {
        let Range { start, end } = seal.covered();
        let bytes = match self.get(start, (end - start) as usize) {
            Err(error) if may_be_bad_sector(&error) => return Ok(false),
            read => read?,
        };
        let bit = parity(bytes) ^ seal.parity;
        let Some(&old) = bytes.get(bit as usize / 8) else { return Ok(false) };
        let at = start + u64::from(bit / 8);
        let new = old ^ (1 << (bit % 8));
        self.corrections.push((at, new));
        self.set_byte(at, new);
        if is_valid(self)? {
            return Ok(true);
        }
        self.corrections.pop();
        self.set_byte(at, old);
        Ok(false)
    }

    /// Returns true if [`Source::correct`] has succeeded.
    pub fn has_corrections(&self) -> bool {
        !self.corrections.is_empty()
    }

    /// Returns the CRC of a range that follows bytes with the CRC `before`.
    fn crc(&mut self, mut before: u32, range: Range<u64>) -> Result<u32> {
        let step = self.part_bytes;
        for at in range.clone().step_by(step) {
            let len = (range.end - at).min(step as u64);
            before = extend_crc(before, self.get(at, len as usize)?);
        }
        Ok(before)
    }

    /// Returns the two areas, or fewer if the file is too short for any frame.
    pub fn areas(&mut self) -> Result<Vec<Area>> {
        let middle = self.len_bytes / 2;
        let mut areas = Vec::new();
        for Range { start, end } in [0..middle, middle..self.len_bytes] {
            if end - start >= HEAD_BYTES as u64 {
                let head: [u8; HEAD_BYTES] =
                    array(self.get(start, HEAD_BYTES)?, 0).expect("it has that length");
                areas.push(Area { start, end, head, header_crc: crc(&head[..HEADER_BYTES]) });
            }
        }
        Ok(areas)
    }

    /// Returns the valid halves, the older one first. A crash may have interrupted the write of the
    /// other one.
    ///
    /// # Errors
    /// `Version` if another release wrote the file, or any error of the disk.
    pub fn halves(&mut self) -> Result<Vec<Half>> {
        let mut halves = Vec::new();
        for area in self.areas()? {
            if let Some(first) = self.frame(&area, area.first_frame())?
                && let Some(number) = decode_header(&area.head)?
            {
                halves.push(Half { area, number, first });
            }
        }
        halves.sort_by_key(|half| half.number);
        Ok(halves)
    }

    /// Returns true if another process has begun to overwrite an area since it was found.
    pub fn is_reused(&self, area: &Area) -> Result<bool> {
        let Some(file) = &self.file else { return Ok(false) };
        let mut again = Self::of_file(Arc::clone(file), HEAD_BYTES);
        again.corrections.clone_from(&self.corrections);
        Ok(again.get(area.start, HEAD_BYTES)? != area.head)
    }

    /// Returns the end of the frame at an offset, unless its length is invalid.
    pub fn frame_end(&mut self, area: &Area, at: u64) -> Result<Option<u64>> {
        let payload = at + PREFIX_BYTES as u64;
        if payload > area.end {
            return Ok(None);
        }
        let prefix = self.get(at, PREFIX_BYTES)?;
        let fixed = if prefix[0] == SEAL { Some(SEAL_BYTES) } else { short_frame_bytes(prefix[0]) };
        if let Some(len) = fixed {
            return Ok(Some(at + len as u64).filter(|end| *end <= area.end));
        }
        let len = read_i32(prefix, 0).and_then(|len| u64::try_from(len).ok());
        Ok(len.map(|len| payload + len).filter(|end| *end <= area.end))
    }

    /// Returns the frame of any form at an offset, if it is valid, and its end.
    pub fn later_frame(&mut self, area: &Area, at: u64) -> Result<Option<(LaterFrame, u64)>> {
        let Some(end) = self.frame_end(area, at)? else { return Ok(None) };
        if end - at == SEAL_BYTES as u64
            && let Some(seal) = Seal::decode(self.get(at, SEAL_BYTES)?, at)
        {
            let is_current = read_i64(&area.head, 8) == Some(seal.number);
            return Ok(is_current.then_some((LaterFrame::Seal(seal), end)));
        }
        let Some(len) =
            short_frame_bytes(self.get(at, 1)?[0]).filter(|&len| at + len as u64 == end)
        else {
            return Ok(self.frame(area, at)?.map(|frame| (LaterFrame::Long(frame), frame.end)));
        };
        let (prefix, rest) = self.get(at, len)?.split_at(SHORT_PREFIX_BYTES);
        let is_valid = prefix[1..] == extend_checksum(area.header_crc, rest).to_be_bytes();
        Ok(is_valid.then(|| (LaterFrame::Short(rest.to_vec()), end)))
    }

    /// Returns the long frame at an offset, if it is valid.
    fn frame(&mut self, area: &Area, at: u64) -> Result<Option<Frame>> {
        let changes = at + FRAME_HEADER_BYTES as u64;
        let Some(end) = self.frame_end(area, at)?.filter(|end| *end >= changes) else {
            return Ok(None);
        };
        let header = array(self.get(at, FRAME_HEADER_BYTES)?, 0).expect("it has that length");
        let (checksum, moment, logged) = decode_frame_header(&header);
        // The header is not read again: another process may be writing it.
        let before = extend_crc(area.header_crc, &header[PREFIX_BYTES..]);
        let is_valid = self.crc(before, changes..end)? & CHECKSUM_MASK == checksum;
        Ok(is_valid.then_some(Frame { moment, logged, changes, end }))
    }

    /// Calls `visit` with each change of a frame.
    ///
    /// # Errors
    /// `Corrupt` if a change cannot be decoded, or any error of the disk.
    pub fn visit_changes(&mut self, frame: &Frame, mut visit: impl FnMut(Change)) -> Result<()> {
        let mut rest = frame.changes..frame.end;
        while !rest.is_empty() {
            let start = rest.start;
            let Some(change) = self.take_change(&mut rest)? else {
                return Err(invalid_change(start));
            };
            visit(change);
        }
        Ok(())
    }

    fn take_change(&mut self, rest: &mut Range<u64>) -> Result<Option<Change>> {
        let Some(len) = read_i16(self.take(rest, 2)?.unwrap_or_default(), 0) else {
            return Ok(None);
        };
        let Some(Ok(key)) = self.take(rest, len.into())?.map(str::from_utf8) else {
            return Ok(None);
        };
        let key = key.to_owned();
        Ok(match read_i32(self.take(rest, 4)?.unwrap_or_default(), 0) {
            None => None,
            Some(-1) => Some((key, None)),
            Some(len) => self.take(rest, len)?.map(|value| (key, Some(value.to_vec()))),
        })
    }

    /// Removes `len` bytes from the start of `rest`, and returns them if it has so many.
    fn take(&mut self, rest: &mut Range<u64>, len: i32) -> Result<Option<&[u8]>> {
        let at = rest.start;
        let Some(len) = u64::try_from(len).ok().filter(|len| at + len <= rest.end) else {
            return Ok(None);
        };
        rest.start += len;
        self.get(at, len as usize).map(Some)
    }
}
