//! Reading the file of a journal, which another process may have open.

use std::ops::Range;
use std::path::Path;

use spanlog_engine::base::bytes::read_i64;
use spanlog_engine::base::crc::extend_crc;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::{Access, Disk, EntryKind, Limits, MAX_WHOLE_FILE_BYTES};
use spanlog_engine::error::{ErrorKind, Result};

use crate::journal::content::{Content, ENDLESS, Loaded};
use crate::journal::format::{
    FRAME_HEADER_BYTES, MAX_HALF_BYTES, Moment, UNWRITTEN, header, put_change,
};
use crate::journal::readable::Readable;
use crate::journal::records::DAMAGED;
use crate::journal::source::{Half, Search, Source};
use crate::journal::values::Values;

/// Length of the reads that look for a further frame.
const PEEK_BYTES: usize = 16 * FRAME_HEADER_BYTES;

/// The report about a map with the entry [`DAMAGED`].
pub(super) const LOST_CHANGES: &str =
    "corruption of the journal has destroyed changes of cursors or state; a repair gives them up";

/// How far a file was read. With it, a reader need not read an unchanged file again.
#[derive(Debug)]
pub(super) struct Seen {
    /// The half that was read: its number, its start, and the end of its last frame.
    number: i64,
    start: u64,
    end: u64,
    end_of_log: Moment,
    /// For the next read, which any append causes.
    pub search: Search,
}

impl Seen {
    pub fn of(loaded: &Loaded, end_of_log: Moment) -> Self {
        let search = if loaded.corrupt_at.is_some() { Search::WholeArea } else { Search::Nearby };
        Self { number: loaded.number, start: loaded.start, end: loaded.end, end_of_log, search }
    }

    /// Returns true if reading the file again would have the same result.
    pub fn is_current(&self, disk: &dyn Disk, path: &Path, end_of_log: Moment) -> bool {
        end_of_log == self.end_of_log && !self.has_more(disk, path).unwrap_or(true)
    }

    /// Returns true if the file has a later half or a further frame.
    fn has_more(&self, disk: &dyn Disk, path: &Path) -> Result<bool> {
        let mut source = Source::of_file(disk.open(path, Access::Read)?, PEEK_BYTES);
        let areas = source.areas()?;
        let Some(current) = areas.iter().find(|area| area.start == self.start) else {
            return Ok(true);
        };
        let has_later_half = areas.iter().any(|area| read_i64(&area.head, 8) > Some(self.number));
        if has_later_half || !current.head.starts_with(&header(self.number)) {
            return Ok(true);
        }
        Ok(source.later_frame(current, self.end)?.is_some())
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

/// Like [`read_bytes`], with zeros in place of unreadable sectors. Fails if none is readable.
pub fn read_remaining_bytes(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>> {
    read_bytes(disk, path).or_else(|error| match Readable::of(disk, path)? {
        Some(readable) if readable.is_empty() => Err(error),
        readable => Ok(readable.map(|readable| readable.bytes)),
    })
}

/// Describes the durable changes that are corrupt or lost in the file at `path`, if there are any.
/// The log ends at `end`.
///
/// # Errors
/// As [`read_file`].
pub fn find_damage(disk: &dyn Disk, path: &Path, end: Position) -> Result<Option<String>> {
    let loaded = load_file(disk, path, Moment { position: end, ..ENDLESS })?;
    Ok(loaded.as_ref().and_then(describe_damage))
}

/// Like [`find_damage`], for a file that was loaded.
pub(super) fn describe_damage(loaded: &Loaded) -> Option<String> {
    if loaded.content.values().get(DAMAGED).is_some() {
        return Some(LOST_CHANGES.to_owned());
    }
    let effect = match loaded.remains {
        Some(_) => "its changes there are lost, unless the log has them",
        None => "the next opening corrects that",
    };
    loaded.corrupt_at.map(|at| format!("the journal is corrupt at byte {at}: {effect}"))
}

/// Returns the last values in the file at `path`, or none if it does not exist. It may be open.
///
/// # Errors
/// `Corrupt` if no half is valid, `Version` if another release wrote it, or any error of the disk.
pub fn read_file(disk: &dyn Disk, path: &Path) -> Result<Values> {
    let loaded = load_file(disk, path, ENDLESS)?;
    Ok(loaded.map(|loaded| loaded.into_content().into_values()).unwrap_or_default())
}

/// Like [`Content::load`], for the file at `path`, which may be open or missing.
pub(super) fn load_file(disk: &dyn Disk, path: &Path, end: Moment) -> Result<Option<Loaded>> {
    load_with(disk, path, end, Search::WholeArea)
}

pub(super) fn load_with(
    disk: &dyn Disk,
    path: &Path,
    end: Moment,
    search: Search,
) -> Result<Option<Loaded>> {
    // A read that the writer overtakes sees a seal without the frames before it, but only once.
    let mut suspect = None;
    loop {
        let Some(loaded) = load_once(disk, path, end, search)? else { return Ok(None) };
        let found = loaded.corrupt_at.map(|at| (loaded.number, at));
        if found.is_none() || found == suspect {
            return Ok(Some(loaded));
        }
        suspect = found;
    }
}

fn load_once(disk: &dyn Disk, path: &Path, end: Moment, search: Search) -> Result<Option<Loaded>> {
    let load = |source: Option<Source<'_>>| {
        let Some(mut source) = source else { return Ok(None) };
        source.search = search;
        Content::load(&mut source, end).map(Some).map_err(|error| error.at(path))
    };
    if let Ok(loaded) = Source::open(disk, path).and_then(load) {
        return Ok(loaded);
    }
    // Another process may have changed both halves during the read. That is far less likely if the
    // file is read at once.
    load(read_bytes(disk, path)?.map(Source::of_bytes))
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
    let mut source = Source::of_bytes(bytes);
    let mut check = || -> Result<bool> {
        let halves = source.halves()?;
        for half in &halves {
            source.visit_changes(&half.first, drop)?;
        }
        is_closed(&mut source, &halves, limits)
    };
    check().unwrap_or(false)
}

/// Returns true if no half is invalid, and the current one has a single frame.
fn is_closed(source: &mut Source<'_>, halves: &[Half], limits: Limits) -> Result<bool> {
    let Some(current) = halves.last() else { return Ok(false) };
    let has_unwritten = source.areas()?.iter().any(|area| area.head.starts_with(&[UNWRITTEN; 4]));
    Ok(source.len_bytes() / 2 >= limits.journal_half_bytes as u64
        && (halves.len() == 2 || has_unwritten)
        && source.later_frame(&current.area, current.first.end)?.is_none())
}

/// Returns the [`digest`] and the offsets of the older half of a file that was closed. The digest
/// differs from that of the current one if a process was killed after a change that started a half.
pub(super) fn older_half(
    source: &mut Source<'_>,
    limits: Limits,
) -> Result<Option<(u32, Range<u64>)>> {
    let halves = source.halves()?;
    if !is_closed(source, &halves, limits)? {
        return Ok(None);
    }
    let [older, _] = halves[..] else { return Ok(None) };
    match Loaded::of(source, &older, ENDLESS.position, ENDLESS.next) {
        Ok(older) => Ok(Some((digest(older.content.values()), older.start..older.end))),
        Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Io) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns a CRC of all entries, by which two maps are compared without being in memory together.
pub(super) fn digest(values: &Values) -> u32 {
    let mut digest = 0;
    let mut entry = Vec::new();
    for (key, value) in values.entries() {
        entry.clear();
        put_change(&mut entry, key, Some(value));
        digest = extend_crc(digest, &entry);
    }
    digest
}
