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
//! The first invalid frame ends a half, unless a `seal` shows that it was durable. `short` has
//! another form for the frames of cursors.

use spanlog_engine::base::bytes::{array, put, read_i16, read_i32, read_i64};
use spanlog_engine::base::crc::extend_checksum;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::{Error, ErrorKind, Result};

const MAGIC: [u8; 4] = *b"SPLJ";
const VERSION: i32 = 2;
pub(super) const HEADER_BYTES: usize = 16;
pub(super) const FRAME_HEADER_BYTES: usize = 28;

/// Offset of the checksum in a frame.
pub(super) const CHECKSUM_OFFSET: usize = 4;

/// The bytes of a new file after its image. A file system may not allocate blocks for zeros.
pub(super) const UNWRITTEN: u8 = 0xFF;

/// Maximum length of a half. A repair reads the whole file into memory.
pub(super) const MAX_HALF_BYTES: usize = 768 << 20;

/// Length of the part of a frame that neither its length nor its checksum covers.
pub(super) const PREFIX_BYTES: usize = 8;

/// Limit of the number of a half, which no journal reaches.
const MAX_NUMBER: i64 = 1 << 62;

/// A key that no entry has. Removing it removes all entries.
pub(super) const EVERYTHING: &str = "";

/// The prefix of the keys of the host's table.
pub const TABLE: &str = "#";

/// The keys of cursors begin with their topics, so they are the keys from this one on.
pub const CURSORS: &str = "%";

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

/// Removes the first change from `rest`, and returns its key and its value.
#[inline]
pub(super) fn split_change<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], Option<&'a [u8]>)> {
    let len = usize::try_from(read_i16(rest.split_off(..2)?, 0)?).ok()?;
    let key = rest.split_off(..len)?;
    match read_i32(rest.split_off(..4)?, 0)? {
        -1 => Some((key, None)),
        len => Some((key, Some(rest.split_off(..usize::try_from(len).ok()?)?))),
    }
}

/// Decodes the changes of a group of records.
pub(super) fn decode_changes(mut rest: &[u8]) -> Option<Vec<Change>> {
    let mut changes = Vec::new();
    while !rest.is_empty() {
        let (key, value) = split_change(&mut rest)?;
        changes.push((str::from_utf8(key).ok()?.to_owned(), value.map(Vec::from)));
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
    let logged = put_changes(out);
    let frame = &mut out[start..];
    put_frame_header(frame, frame.len(), moment, logged);
    let checksum = extend_checksum(header_crc, &frame[PREFIX_BYTES..]);
    put(frame, CHECKSUM_OFFSET, &checksum.to_be_bytes());
}

/// Fills in the header of a frame of `len_bytes`, except for the checksum.
#[inline]
pub(super) fn put_frame_header(frame: &mut [u8], len_bytes: usize, moment: Moment, logged: usize) {
    put(frame, 0, &((len_bytes - PREFIX_BYTES) as u32).to_be_bytes());
    put(frame, 8, &moment.position.get().to_be_bytes());
    put(frame, 16, &moment.next.to_be_bytes());
    put(frame, 24, &(logged as u32).to_be_bytes());
}

/// Returns the checksum and the moment of a frame, and the number of its changes that the log has.
pub(super) fn decode_frame_header(header: &[u8; FRAME_HEADER_BYTES]) -> (u32, Moment, usize) {
    let short = |at| u32::from_be_bytes(array(header, at).expect("it is within the header"));
    let long = |at| u64::from_be_bytes(array(header, at).expect("it is within the header"));
    let moment = Moment { position: Position::new(long(8)), next: long(16) };
    (short(CHECKSUM_OFFSET), moment, short(24) as usize)
}

/// Returns the number of a half whose first frame is valid, unless its header is invalid.
///
/// # Errors
/// `Version` if another release wrote it.
pub(super) fn decode_header(header: &[u8]) -> Result<Option<i64>> {
    if !header.starts_with(&MAGIC) {
        return Ok(None);
    }
    if let Some(version) = read_i32(header, 4).filter(|version| *version != VERSION) {
        let text = format!("unsupported journal version {version}, written by another release");
        return Err(Error::new(ErrorKind::Version, text).with_limit(VERSION as u64));
    }
    Ok(read_i64(header, 8).filter(|number| (1..MAX_NUMBER).contains(number)))
}
