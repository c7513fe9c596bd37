//! A small map of values that is saved change by change.
//!
//! A change survives a crash of the process as soon as it is written, and a power failure once the
//! journal is flushed. The file has two halves, which are filled in turn. Each starts with the
//! whole map, so that a torn write leaves the other half intact and old changes need no space:
//!
//! | bytes | content |
//! |---|---|
//! | 0-3 | magic, `SPLJ` |
//! | 4-7 | version of the layout, 1 |
//! | 8-15 | number of the half, from 1: the valid half with the higher number is current |
//! | 16- | frames: the whole map, then the changes |
//!
//! | bytes | frame |
//! |---|---|
//! | 0-3 | length of the changes, in bytes |
//! | 4-7 | checksum of the first 16 bytes of the half, followed by the changes |
//! | 8- | changes: i16 length of the key, key, i32 length of the value or -1 if removed, value |
//!
//! The first invalid frame ends a half. A journal that is closed starts a new half, if its current
//! one has several frames. So both halves contain the last state, unless one was never written.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog_engine::base::bytes::{array, put, read_i16, read_i32, read_i64};
use spanlog_engine::base::crc::{crc, extend_checksum};
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::disk::{Access, Disk, File, MapWriter, WriteGauge, open_or_take_over};
use spanlog_engine::error::{Error, ErrorKind, Result};

const MAGIC: [u8; 4] = *b"SPLJ";
const VERSION: i32 = 1;
const HEADER_BYTES: usize = 16;
const FRAME_HEADER_BYTES: usize = 8;

/// Minimum length of a half. Flushing one takes as long as some thousand small changes.
const MIN_HALF_BYTES: usize = 1 << 20;

/// Limit of the number of a half, which no journal reaches.
const MAX_NUMBER: i64 = 1 << 62;

/// The first bytes of a half that was never written.
const UNWRITTEN: [u8; 4] = [0xFF; 4];

/// The values by key.
pub type Values = BTreeMap<String, Vec<u8>>;

/// A new value for a key, or `None` to remove it.
pub type Change = (String, Option<Vec<u8>>);

/// An open journal. Can be shared between threads, but only one may exist per file.
///
/// ```
/// use std::path::Path;
/// use std::sync::Arc;
/// use spanlog::disk::MemDisk;
/// use spanlog::disk::journal::Journal;
/// # fn main() -> spanlog::Result<()> {
/// let disk = Arc::new(MemDisk::new());
/// let journal = Journal::open(disk.clone(), Path::new("/state"))?;
/// journal.write(vec![("color".to_owned(), Some(b"blue".to_vec()))])?;
/// let values = Journal::read(disk.as_ref(), Path::new("/state"))?;
/// assert_eq!(values["color"], b"blue");
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Journal {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    state: Mutex<State>,
    /// Held during a flush. Acquired before `state`.
    flushing: Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    values: Values,
    /// `None` if the file has to be created or replaced, for example after a failed flush.
    file: Option<Arc<dyn File>>,
    /// Writes to the current half while changes are frequent. `None` until they are, and if a full
    /// disk would kill the process. System calls are used then, which take several times as long.
    map: Option<MapWriter>,
    /// There was an attempt to map the current half.
    has_tried_map: bool,
    gauge: WriteGauge,
    /// The current half: its number, where it starts and where the next frame starts.
    number: i64,
    start: u64,
    end: u64,
    /// Number of writes so far, and how many of them are durable.
    written: u64,
    flushed: u64,
    /// The current half has a single frame, and the other one is not corrupt.
    is_compact: bool,
    is_closed: bool,
}

impl Journal {
    /// Opens the journal at `path`. Its file is created by the first change.
    ///
    /// # Errors
    /// As [`Journal::read`].
    pub fn open(disk: Arc<dyn Disk>, path: &Path) -> Result<Self> {
        let mut state = State::default();
        if let Some(bytes) = disk.read(path)? {
            let Half { start, number, values, .. } =
                current(&bytes).map_err(|error| error.at(path))?;
            // After a power failure, there may be valid frames after the end of this half, and
            // after a lost start of the other one. They must not become valid again. Therefore the
            // next change starts a new half, whose number was not used before. This one may not be
            // durable yet.
            let number = number + i64::from(crc(&bytes));
            let end = start + bytes.len() as u64 / 2;
            let is_compact = is_intact(&bytes) && halves_agree(&bytes);
            state = State { values, number, start, end, written: 1, is_compact, ..state };
            state.file = Some(open_or_take_over(disk.as_ref(), path)?);
        }
        let state = Mutex::new(state);
        let flushing = Mutex::default();
        Ok(Self { disk, path: path.to_owned(), state, flushing })
    }

    /// Returns the values in the file at `path`, or none if it does not exist.
    ///
    /// # Errors
    /// `Corrupt` if no half is valid, `Version` if a later release wrote it, or any error of the
    /// disk.
    pub fn read(disk: &dyn Disk, path: &Path) -> Result<Values> {
        let read = || {
            let Some(bytes) = disk.read(path)? else { return Ok(Values::new()) };
            Ok(current(&bytes).map_err(|error| error.at(path))?.values)
        };
        // Another process may have changed both halves during the read.
        read().or_else(|_| read())
    }

    /// Replaces the file at `path`, durably, by a journal with the given values.
    ///
    /// # Errors
    /// Any error of the disk. The file has not changed then.
    pub fn replace(disk: &dyn Disk, path: &Path, values: Values) -> Result<()> {
        State { values, ..State::default() }.replace(disk, path)
    }

    /// Returns the current values.
    #[must_use]
    pub fn values(&self) -> Values {
        self.state.lock().values.clone()
    }

    /// Calls `visit` with the current values, without copying them.
    pub fn with_values<T>(&self, visit: impl FnOnce(&Values) -> T) -> T {
        visit(&self.state.lock().values)
    }

    /// Saves changes: after a crash, either all of them are in the journal or none.
    ///
    /// # Errors
    /// `Closed`, or any error of the disk. The values have not changed then.
    pub fn write(&self, changes: Vec<Change>) -> Result<()> {
        let mut state = self.state.lock();
        state.check_open()?;
        let frame =
            frame(&header(state.number), changes.iter().map(|(key, value)| (key, value.as_ref())));
        let before = state.apply(changes);
        let outcome = state.append(&frame, self.disk.as_ref(), &self.path);
        if outcome.is_err() {
            state.apply(before);
        }
        outcome
    }

    /// Makes all changes so far durable. Does nothing if they are.
    ///
    /// # Errors
    /// `Closed`, or any error of the disk. The call may be repeated.
    pub fn flush(&self) -> Result<()> {
        self.state.lock().check_open()?;
        self.flush_file()
    }

    /// See [`WriteGauge::tick`]. Not needed if each change is flushed.
    pub(crate) fn tick(&self, now_ms: i64) {
        self.state.lock().gauge.tick(now_ms);
    }

    fn flush_file(&self) -> Result<()> {
        let _one_at_a_time = self.flushing.lock();
        let mut state = self.state.lock();
        let target = state.written;
        let file = state.file.clone();
        if state.flushed == target {
            return Ok(());
        }
        let Some(file) = file else { return state.replace(self.disk.as_ref(), &self.path) };
        state.gauge.count_flush();
        drop(state);
        let outcome = file.sync();
        let mut state = self.state.lock();
        match &outcome {
            Ok(()) => state.flushed = state.flushed.max(target),
            // The system may have discarded the changes.
            Err(_) => state.file = None,
        }
        outcome
    }

    /// Refuses further changes, makes all earlier ones durable and closes the file.
    ///
    /// # Errors
    /// As [`Journal::flush`]. The journal is closed nevertheless.
    pub fn close(&self) -> Result<()> {
        self.state.lock().is_closed = true;
        let outcome = self.compact().and(self.flush_file());
        let mut state = self.state.lock();
        state.file = None;
        state.map = None;
        outcome
    }

    /// Writes the whole map into the other half, so that a corrupt sector loses nothing.
    fn compact(&self) -> Result<()> {
        let mut state = self.state.lock();
        let Some(file) = state.file.clone().filter(|_| !state.is_compact) else { return Ok(()) };
        state.start_half(&file, self.disk.as_ref(), &self.path)
    }
}

impl State {
    fn check_open(&self) -> Result<()> {
        if self.is_closed {
            return Err(Error::new(ErrorKind::Closed, "the store was closed"));
        }
        Ok(())
    }

    /// Applies changes, and returns those that undo them.
    fn apply(&mut self, changes: Vec<Change>) -> Vec<Change> {
        let apply = |(key, value): Change| {
            let old = match value {
                Some(value) => self.values.insert(key.clone(), value),
                None => self.values.remove(&key),
            };
            (key, old)
        };
        changes.into_iter().map(apply).collect()
    }

    /// Saves the changes in `frame`, which have been applied.
    fn append(&mut self, frame: &[u8], disk: &dyn Disk, path: &Path) -> Result<()> {
        let Some(file) = self.file.clone() else { return self.replace(disk, path) };
        let half = file.len_bytes() / 2;
        if self.end + frame.len() as u64 > self.start + half {
            return self.start_half(&file, disk, path);
        }
        let is_fast = self.gauge.count_write(frame.len() as u64);
        if is_fast && !self.has_tried_map {
            self.map = writer(file.as_ref(), self.end..self.start + half);
            self.has_tried_map = true;
        }
        match &mut self.map {
            Some(map) if is_fast => map.put(self.end, frame),
            _ => file.write_at(self.end, frame)?,
        }
        self.is_compact = false;
        self.end += frame.len() as u64;
        debug_assert!(self.end <= self.start + half, "a frame stays within its half");
        self.written += 1;
        Ok(())
    }

    /// Continues in the other half.
    fn start_half(&mut self, file: &Arc<dyn File>, disk: &dyn Disk, path: &Path) -> Result<()> {
        let image = self.image();
        let half = file.len_bytes() / 2;
        if 2 * image.len() as u64 > half {
            let outcome = self.replace(disk, path);
            // On a full disk, the file is used as long as the map fits.
            if outcome.is_ok() || self.file.is_none() || image.len() as u64 > half {
                return outcome;
            }
        }
        if self.flushed < self.written {
            // The other half may be the only durable one.
            if let Err(error) = file.sync() {
                self.file = None;
                return Err(error);
            }
            self.flushed = self.written;
        }
        debug_assert_eq!(self.flushed, self.written, "the half that remains is durable");
        let start = half - self.start;
        file.write_at(start, &image)?;
        self.unmap();
        self.start = start;
        self.end = start + image.len() as u64;
        self.is_compact = true;
        self.number += 1;
        self.written += 1;
        Ok(())
    }

    /// Replaces the file durably, with enough space for further changes.
    fn replace(&mut self, disk: &dyn Disk, path: &Path) -> Result<()> {
        let mut bytes = self.image();
        let end = bytes.len();
        let half = MIN_HALF_BYTES.max((4 * end).next_multiple_of(4096));
        // Not zeros, because a file system may not allocate blocks for them.
        bytes.resize(2 * half, 0xFF);
        let old = self.file.take();
        if let Err(error) = disk.replace(path, &bytes) {
            // The file may have been replaced nevertheless.
            let found = disk.read(path).ok().flatten().and_then(|bytes| current(&bytes).ok());
            self.file = old.filter(|_| found.is_some_and(|half| half.number != self.number + 1));
            return Err(error);
        }
        self.unmap();
        self.file = Some(disk.open(path, Access::Write)?);
        self.start = 0;
        self.end = end as u64;
        self.is_compact = true;
        self.number += 1;
        self.written += 1;
        self.flushed = self.written;
        Ok(())
    }

    fn unmap(&mut self) {
        self.map = None;
        self.has_tried_map = false;
    }

    /// Returns the content of a new half: the whole map.
    fn image(&self) -> Vec<u8> {
        let header = header(self.number + 1);
        let values = self.values.iter().map(|(key, value)| (key, Some(value)));
        let frame = frame(&header, values);
        [&header[..], &frame].concat()
    }
}

/// Returns a writer for a part of the file, if it cannot fail.
fn writer(file: &dyn File, part: Range<u64>) -> Option<MapWriter> {
    let map = file.overwrites_in_place().then(|| file.map(Access::Write).ok())??;
    map.populate(part, Access::Write).ok()?;
    map.writer()
}

/// Encodes the header of a half.
fn header(number: i64) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    put(&mut header, 0, &MAGIC);
    put(&mut header, 4, &VERSION.to_be_bytes());
    put(&mut header, 8, &number.to_be_bytes());
    header
}

/// Encodes changes for the half with the given header.
fn frame<'a>(
    header: &[u8],
    changes: impl Iterator<Item = (&'a String, Option<&'a Vec<u8>>)>,
) -> Vec<u8> {
    let mut out = vec![0; FRAME_HEADER_BYTES];
    for (key, value) in changes {
        let key_len = i16::try_from(key.len()).expect("keys are short");
        out.extend(key_len.to_be_bytes());
        out.extend(key.as_bytes());
        let value_len = value.map_or(-1, |value| i32::try_from(value.len()).expect("< 2 GiB"));
        out.extend(value_len.to_be_bytes());
        out.extend(value.into_iter().flatten());
    }
    let payload = &out[FRAME_HEADER_BYTES..];
    let len = payload.len() as u32;
    let sum = extend_checksum(crc(header), payload);
    out[..4].copy_from_slice(&len.to_be_bytes());
    out[4..8].copy_from_slice(&sum.to_be_bytes());
    out
}

/// A valid half of a file.
struct Half {
    start: u64,
    number: i64,
    values: Values,
    /// Number of its frames.
    frames: usize,
}

/// Returns the current half of a file.
fn current(bytes: &[u8]) -> Result<Half> {
    let (first, second) = bytes.split_at(bytes.len() / 2);
    let halves = [decode(first, 0)?, decode(second, first.len())?];
    halves.into_iter().flatten().max_by_key(|half| half.number).ok_or_else(|| {
        Error::new(ErrorKind::Corrupt, "neither half of the journal is valid").with_offset(0)
    })
}

/// Decodes the half that starts at offset `start`. Returns nothing if its first frame is invalid: a
/// crash may have interrupted the write.
fn decode(half: &[u8], start: usize) -> Result<Option<Half>> {
    let mut intact = frames(half).map_while(|frame| frame).peekable();
    if !half.starts_with(&MAGIC) || intact.peek().is_none() {
        return Ok(None);
    }
    if let Some(version) = read_i32(half, 4).filter(|version| *version > VERSION) {
        let text = format!("unsupported journal version: {version}, written by a later release");
        return Err(Error::new(ErrorKind::Version, text).with_limit(VERSION as u64));
    }
    let number = read_i64(half, 8).filter(|number| (1..MAX_NUMBER).contains(number));
    let Some(number) = number else { return Ok(None) };
    let mut state = State::default();
    let mut count = 0;
    for changes in intact.map_while(decode_changes) {
        state.apply(changes);
        count += 1;
    }
    let half = Half { start: start as u64, number, values: state.values, frames: count };
    Ok((count > 0).then_some(half))
}

/// Returns true if the content of a journal that was closed is not corrupt.
#[must_use]
pub fn is_intact(bytes: &[u8]) -> bool {
    let (first, second) = bytes.split_at(bytes.len() / 2);
    let is_valid =
        |half: &[u8]| half.starts_with(&UNWRITTEN) || matches!(decode(half, 0), Ok(Some(_)));
    bytes.len() >= 2 * MIN_HALF_BYTES
        && is_valid(first)
        && is_valid(second)
        && current(bytes).is_ok_and(|half| half.frames == 1)
}

/// Returns false if both halves are valid and have different values: a process was killed after a
/// change that started a half.
fn halves_agree(bytes: &[u8]) -> bool {
    let (first, second) = bytes.split_at(bytes.len() / 2);
    let values = |half| decode(half, 0).ok().flatten().map(|half| half.values);
    values(first).zip(values(second)).is_none_or(|(first, second)| first == second)
}

/// Returns the values of a corrupt journal. If neither half is valid, they come from the intact
/// frames, and some may be old.
#[must_use]
pub fn salvage(bytes: &[u8]) -> Values {
    if let Ok(half) = current(bytes) {
        return half.values;
    }
    let (first, second) = bytes.split_at(bytes.len() / 2);
    let mut halves = [first, second];
    halves.sort_by_key(|half| read_i64(half, 8));
    let mut state = State::default();
    for changes in halves.into_iter().flat_map(frames).flatten().filter_map(decode_changes) {
        state.apply(changes);
    }
    state.values
}

/// Returns the changes of each frame of a half, or `None` for a corrupt frame. Ends at the first
/// frame whose length is invalid.
pub fn frames(half: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    let (header, mut rest) = half.split_at(half.len().min(HEADER_BYTES));
    let before = crc(header);
    std::iter::from_fn(move || {
        let len = usize::try_from(read_i32(rest, 0)?).ok()?;
        let checksum = array(rest, 4).map(u32::from_be_bytes)?;
        let (payload, after) = rest.get(FRAME_HEADER_BYTES..)?.split_at_checked(len)?;
        rest = after;
        Some((extend_checksum(before, payload) == checksum).then_some(payload))
    })
}

/// Decodes the changes of a frame.
fn decode_changes(mut rest: &[u8]) -> Option<Vec<Change>> {
    let mut changes = Vec::new();
    while !rest.is_empty() {
        let len = usize::try_from(read_i16(rest, 0)?).ok()?;
        let key = str::from_utf8(rest.get(2..2 + len)?).ok()?.to_owned();
        rest = &rest[2 + len..];
        let value = match read_i32(rest, 0)? {
            -1 => None,
            len => Some(rest.get(4..4 + usize::try_from(len).ok()?)?.to_vec()),
        };
        rest = &rest[4 + value.as_ref().map_or(0, Vec::len)..];
        changes.push((key, value));
    }
    Some(changes)
}

#[cfg(test)]
#[path = "journal_tests.rs"]
mod tests;
