//! The bytes of the journal (`FORMAT.md`, section 8). Its file has two halves, which are filled in
//! turn. Each starts with the whole map, so that a torn write leaves the other half intact and old
//! changes need no space:
//!
//! | bytes | half |
//! |---|---|
//! | 0-3 | magic, `SPLJ` |
//! | 4-7 | version of the layout, 2 |
//! | 8-15 | number of the half, from 1: the valid half with the higher number is current |
//! | 16- | frames: the whole map, then the changes |
//!
//! | bytes | frame |
//! |---|---|
//! | 0-3 | length of the frame from byte 8 on |
//! | 4-7 | checksum of the first 16 bytes of the half, followed by the frame from byte 8 on |
//! | 8-23 | the [`Moment`] |
//! | 24-27 | number of the leading changes that the log has too |
//! | 28- | changes: i16 length of the key, key, i32 length of the value or -1 if removed, value |
//!
//! The first invalid frame ends a half.

use std::collections::BTreeMap;

use spanlog_engine::base::bytes::{array, put, read_i16, read_i32, read_i64};
use spanlog_engine::base::crc::{crc, extend_checksum};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::{Error, ErrorKind, Result};

const MAGIC: [u8; 4] = *b"SPLJ";
const VERSION: i32 = 2;
pub(super) const HEADER_BYTES: usize = 16;
const FRAME_HEADER_BYTES: usize = 28;

/// Maximum length of a half. The file is read into memory as a whole.
pub(super) const MAX_HALF_BYTES: usize = 768 << 20;

/// Length of the part of a frame that neither its length nor its checksum covers.
pub(super) const PREFIX_BYTES: usize = 8;

/// Limit of the number of a half, which no journal reaches.
const MAX_NUMBER: i64 = 1 << 62;

/// A key that no entry has. Removing it removes all entries.
pub(super) const EVERYTHING: &str = "";

/// The values by key.
pub type Values = BTreeMap<String, Vec<u8>>;

/// A new value for a key, or `None` to remove it.
pub type Change = (String, Option<Vec<u8>>);

/// The state of the log when a frame was written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moment {
    /// The end of the log. The frame may depend on all records before it.
    pub position: Position,
    /// The offset of the first record of changes that the map does not reflect.
    pub next: u64,
}

/// A frame whose checksum is valid.
#[derive(Clone, Copy, Debug)]
pub(super) struct Frame<'a> {
    pub moment: Moment,
    /// Number of the leading changes that the log has too.
    pub logged: usize,
    pub changes: &'a [u8],
}

impl Frame<'_> {
    /// Returns its length in the file.
    pub(super) fn len(&self) -> usize {
        FRAME_HEADER_BYTES + self.changes.len()
    }
}

/// A half of a file whose first frame is valid.
#[derive(Clone, Copy, Debug)]
pub(super) struct Half<'a> {
    /// Offset in the file.
    pub start: u64,
    pub number: i64,
    pub first: Frame<'a>,
    pub bytes: &'a [u8],
}

/// Returns the length of a change in a frame.
pub(super) fn change_bytes(key: &str, value: &[u8]) -> usize {
    6 + key.len() + value.len()
}

/// Appends the encoding of a change.
pub(super) fn put_change(out: &mut Vec<u8>, key: &str, value: Option<&[u8]>) {
    let key_len = i16::try_from(key.len()).expect("keys are short");
    out.extend(key_len.to_be_bytes());
    out.extend(key.as_bytes());
    let value_len = value.map_or(-1, |value| i32::try_from(value.len()).expect("< 2 GiB"));
    out.extend(value_len.to_be_bytes());
    out.extend(value.unwrap_or_default());
}

/// Decodes the changes of a frame, or those of a group of records.
pub(super) fn decode_changes(mut rest: &[u8]) -> Option<Vec<Change>> {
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

/// Encodes the header of a half.
pub(super) fn header(number: i64) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    put(&mut header, 0, &MAGIC);
    put(&mut header, 4, &VERSION.to_be_bytes());
    put(&mut header, 8, &number.to_be_bytes());
    header
}

/// Appends a frame for the half whose header has this CRC. `put_changes` appends its changes, and
/// returns how many of them the log has too.
pub(super) fn put_frame(
    out: &mut Vec<u8>,
    header_crc: u32,
    moment: Moment,
    put_changes: impl FnOnce(&mut Vec<u8>) -> usize,
) {
    let start = out.len();
    out.extend([0; FRAME_HEADER_BYTES]);
    let logged = put_changes(out) as u32;
    let frame = &mut out[start..];
    put(frame, 8, &moment.position.get().to_be_bytes());
    put(frame, 16, &moment.next.to_be_bytes());
    put(frame, 24, &logged.to_be_bytes());
    let len = (frame.len() - PREFIX_BYTES) as u32;
    let checksum = extend_checksum(header_crc, &frame[PREFIX_BYTES..]);
    put(frame, 0, &len.to_be_bytes());
    put(frame, 4, &checksum.to_be_bytes());
}

/// Returns each frame of a half, or `None` for a corrupt one. Ends at the first frame whose length
/// is invalid.
pub(super) fn frames(half: &[u8]) -> impl Iterator<Item = Option<Frame<'_>>> {
    let (header, mut rest) = half.split_at(half.len().min(HEADER_BYTES));
    let before = crc(header);
    std::iter::from_fn(move || {
        let len = usize::try_from(read_i32(rest, 0)?).ok()?;
        let checksum = array(rest, 4).map(u32::from_be_bytes)?;
        let (payload, after) = rest.get(PREFIX_BYTES..)?.split_at_checked(len)?;
        rest = after;
        if extend_checksum(before, payload) != checksum {
            return Some(None);
        }
        Some(decode_frame(payload))
    })
}

fn decode_frame(payload: &[u8]) -> Option<Frame<'_>> {
    let position = Position::new(u64::from_be_bytes(array(payload, 0)?));
    let next = u64::from_be_bytes(array(payload, 8)?);
    let logged = u32::from_be_bytes(array(payload, 16)?) as usize;
    let changes = &payload[FRAME_HEADER_BYTES - PREFIX_BYTES..];
    Some(Frame { moment: Moment { position, next }, logged, changes })
}

/// Returns the valid halves of a file, the older one first. A crash may have interrupted the write
/// of the other one.
///
/// # Errors
/// `Version` if another release wrote the file.
pub(super) fn halves(bytes: &[u8]) -> Result<Vec<Half<'_>>> {
    let (low, high) = bytes.split_at(bytes.len() / 2);
    let mut halves = Vec::new();
    for (start, bytes) in [(0, low), (low.len() as u64, high)] {
        let Some(first) = frames(bytes).next().flatten() else { continue };
        if !bytes.starts_with(&MAGIC) {
            continue;
        }
        if let Some(version) = read_i32(bytes, 4).filter(|version| *version != VERSION) {
            let text = format!("unsupported journal version {version}, written by another release");
            return Err(Error::new(ErrorKind::Version, text).with_limit(VERSION as u64));
        }
        let number = read_i64(bytes, 8).filter(|number| (1..MAX_NUMBER).contains(number));
        halves.extend(number.map(|number| Half { start, number, first, bytes }));
    }
    halves.sort_by_key(|half| half.number);
    Ok(halves)
}
