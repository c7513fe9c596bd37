//! Reading the file of a journal, which another process may have open.

use std::path::Path;

use spanlog_engine::base::bytes::{read_i32, read_i64};
use spanlog_engine::disk::{Access, Disk, EntryKind, Limits, MAX_WHOLE_FILE_BYTES};
use spanlog_engine::error::Result;

use crate::journal::content::{Content, ENDLESS, Loaded};
use crate::journal::format::{
    HEADER_BYTES, Half, MAX_HALF_BYTES, Moment, PREFIX_BYTES, Values, decode_changes, frames,
    halves, header,
};

/// The first bytes of a half that was never written.
const UNWRITTEN: [u8; 4] = [0xFF; 4];

/// How far a file was read. With it, a reader need not read an unchanged file again.
#[derive(Debug)]
pub(super) struct Seen {
    /// The half that was read: its number, its start, and the end of its last frame.
    number: i64,
    start: u64,
    end: u64,
    end_of_log: Moment,
}

impl Seen {
    pub fn of(loaded: &Loaded, end_of_log: Moment) -> Self {
        Self { number: loaded.number, start: loaded.start, end: loaded.end, end_of_log }
    }

    /// Returns true if reading the file again would have the same result.
    pub fn is_current(&self, disk: &dyn Disk, path: &Path, end_of_log: Moment) -> bool {
        end_of_log == self.end_of_log && !self.has_more(disk, path).unwrap_or(true)
    }

    /// Returns true if the file has a later half or a further frame.
    fn has_more(&self, disk: &dyn Disk, path: &Path) -> Result<bool> {
        let file = disk.open(path, Access::Read)?;
        let half = file.len_bytes() / 2;
        let mut current = vec![0; HEADER_BYTES];
        file.read_at(self.start, &mut current)?;
        let mut other = [0; HEADER_BYTES];
        file.read_at(if self.start == 0 { half } else { 0 }, &mut other)?;
        if current != header(self.number) {
            return Ok(true);
        }
        if let Some(number) = read_i64(&other, 8)
            && number > self.number
        {
            return Ok(true);
        }
        let mut prefix = [0; PREFIX_BYTES];
        file.read_at(self.end, &mut prefix)?;
        let len = match u64::try_from(read_i32(&prefix, 0).unwrap_or(-1)) {
            Ok(len) if len < half => len,
            _ => return Ok(false),
        };
        // The checksum of a frame also covers the header of its half.
        current.resize(HEADER_BYTES + PREFIX_BYTES + len as usize, 0);
        file.read_at(self.end, &mut current[HEADER_BYTES..])?;
        Ok(frames(&current).next().flatten().is_some())
    }
}

/// Like [`Disk::read`], but also for a file that is as long as a journal can be.
pub fn read_bytes(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>> {
    let lengths = MAX_WHOLE_FILE_BYTES..=2 * MAX_HALF_BYTES as u64;
    match disk.stat(path) {
        Ok(Some(stat)) if stat.kind == EntryKind::File && lengths.contains(&stat.len) => {}
        _ => return disk.read(path),
    }
    let file = disk.open(path, Access::Read)?;
    let mut bytes = vec![0; file.len_bytes().min(*lengths.end()) as usize];
    file.read_at(0, &mut bytes)?;
    Ok(Some(bytes))
}

/// Returns the last values in the file at `path`, or none if it does not exist. It may be open.
///
/// # Errors
/// `Corrupt` if no half is valid, `Version` if another release wrote it, or any error of the disk.
pub fn read_file(disk: &dyn Disk, path: &Path) -> Result<Values> {
    let loaded = load_file(disk, path, ENDLESS)?;
    Ok(loaded.map(|loaded| loaded.content.into_values()).unwrap_or_default())
}

/// Like [`Content::load`], for the file at `path`, which may be open or missing.
pub(super) fn load_file(disk: &dyn Disk, path: &Path, end: Moment) -> Result<Option<Loaded>> {
    if let Ok(loaded) = load_once(disk, path, end) {
        return Ok(loaded);
    }
    // Another process may have changed both halves during the read.
    load_once(disk, path, end)
}

fn load_once(disk: &dyn Disk, path: &Path, end: Moment) -> Result<Option<Loaded>> {
    let Some(bytes) = read_bytes(disk, path)? else { return Ok(None) };
    let loaded = Content::load(&bytes, end).map_err(|error| error.at(path))?;
    Ok(Some(loaded))
}

/// Returns the values of a corrupt file. If neither half is valid, they come from the intact
/// frames, and some may be old.
#[must_use]
pub fn salvage(bytes: &[u8]) -> Values {
    Content::salvage(bytes).into_values()
}

/// Returns true if the content of a file that was closed is not corrupt.
#[must_use]
pub fn is_intact(bytes: &[u8], limits: Limits) -> bool {
    let halves = halves(bytes).unwrap_or_default();
    let Some(current) = halves.last() else { return false };
    let half_len = bytes.len() / 2;
    let other = &bytes[half_len - current.start as usize..];
    let is_decodable = |half: &Half<'_>| decode_changes(half.first.changes).is_some();
    half_len >= limits.journal_half_bytes
        && (halves.len() == 2 || other.starts_with(&UNWRITTEN))
        && halves.iter().all(is_decodable)
        && frames(current.bytes).map_while(|frame| frame).count() == 1
}

/// Returns false if the older half is missing, or has other values than the current one: a process
/// was killed after a change that started a file or a half.
pub(super) fn halves_agree(bytes: &[u8], current: &Values) -> bool {
    let halves = halves(bytes).unwrap_or_default();
    let [older, _] = halves.as_slice() else { return false };
    let Some(older) = Loaded::of(older, ENDLESS.position, ENDLESS.next) else { return false };
    older.content.values() == current
}
