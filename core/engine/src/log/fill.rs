//! Overwrites corrupt ranges so that readers skip them, and saves their bytes.
//!
//! A range in the middle of a segment becomes a rolled-back message, as RocketMQ's transactions
//! leave them: it is in the log but in no consume queue and no index. A range that reaches to the
//! end of a segment becomes its padding.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::disk::{Access, Disk};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{
    ERASED_FLAG, FILLER_TOPIC, RecordBuffer, SHORT_FILLER_TOPIC, Segment, SegmentList, used_bytes,
};
use crate::log::salvage::unused_path;
use crate::record::{
    Content, Encoding, Message, MessageView, PADDING_BYTES, Stamp, UniqueIds, encode, padding,
    property, stamp, sys_flag,
};

/// Length in bytes of the shortest record that [`encode`] builds: topic and id of one byte each.
pub(crate) const MIN_FILLER_BYTES: u64 = 103;

/// Bytes that are copied at a time.
const CHUNK_BYTES: u64 = 1 << 20;

/// Returns true if [`fill`] can overwrite `bytes`, a range within the segment.
#[must_use]
pub fn can_fill(segment: &Segment, bytes: &Range<u64>) -> bool {
    let is_at_end = bytes.end == segment.len_bytes();
    let min_len = if is_at_end { PADDING_BYTES } else { MIN_FILLER_BYTES };
    bytes.end - bytes.start >= min_len
}

/// Overwrites `bytes`, a range within the segment, and flushes the file. The new record takes its
/// store time from the record that follows, or else from `last_ms`.
///
/// # Errors
/// `Corrupt` if the range is too short, see [`can_fill`], or the error of the write.
pub fn fill(
    disk: &dyn Disk,
    segment: &Arc<Segment>,
    bytes: Range<u64>,
    last_ms: i64,
) -> Result<()> {
    let len = bytes.end - bytes.start;
    if !can_fill(segment, &bytes) {
        let text = format!("cannot overwrite {len} bytes: the range is shorter than any record");
        return Err(Error::new(ErrorKind::Corrupt, text)
            .at(segment.path())
            .with_offset(bytes.start));
    }
    let file = disk.open(segment.path(), Access::Write)?;
    if bytes.end == segment.len_bytes() {
        let left = u32::try_from(len).expect("a segment is shorter than 2 GiB");
        file.write_at(bytes.start, &padding(left))?;
        return file.sync();
    }
    let position = segment.base() + bytes.start;
    let store_ms = store_time_at(segment, bytes.end)?.unwrap_or(last_ms);
    let record = filler(len, position, store_ms)?;
    assert_eq!(record.len() as u64, len, "the record covers exactly the range");
    file.write_at(bytes.start, &record)?;
    file.sync()
}

/// Returns the store time of the record at byte `from` of the segment, if there is a valid one.
fn store_time_at(segment: &Arc<Segment>, from: u64) -> Result<Option<i64>> {
    let map = segment.map()?;
    let position = segment.base() + from;
    let mut buffer = RecordBuffer::default();
    Ok(match buffer.classify(&map, from..map.len_bytes(), position.get())? {
        Content::Record(view) => Some(view.store_ms()),
        _ => None,
    })
}

/// Builds a record of exactly `len` bytes that appears in no queue and no index.
pub(crate) fn filler(len: u64, position: Position, store_ms: i64) -> Result<Vec<u8>> {
    let stamped = Stamp { position: position.get(), queue_offset: 0, store_ms };
    stamped_filler(len, (0, 0), &stamped)
}

/// Builds the filler that takes the place of one record of a forgotten topic.
///
/// # Errors
/// `Invalid` if the record is shorter than any filler, which only those of RocketMQ can be.
pub(crate) fn erased(view: &MessageView<'_>) -> Result<Vec<u8>> {
    let position = view.position().get();
    let len = u64::from(view.size());
    if len < MIN_FILLER_BYTES {
        let text = format!("cannot erase a record of {len} bytes: no filler is that short");
        return Err(Error::new(ErrorKind::Invalid, text).with_offset(position));
    }
    let stamped = Stamp { position, queue_offset: 0, store_ms: view.store_ms() };
    stamped_filler(len, (0, ERASED_FLAG), &stamped)
}

/// Like [`filler`], with any queue number, flag and queue offset.
pub(super) fn stamped_filler(len: u64, fields: (u32, i32), stamped: &Stamp) -> Result<Vec<u8>> {
    let len = usize::try_from(len).expect("a segment is shorter than 2 GiB");
    for has_checksum in [true, false] {
        let min_len = rolled_back(FILLER_TOPIC, fields, has_checksum, 0, stamped)?.len();
        if min_len <= len {
            return rolled_back(FILLER_TOPIC, fields, has_checksum, len - min_len, stamped);
        }
    }
    let min_len = rolled_back(SHORT_FILLER_TOPIC, fields, false, 0, stamped)?.len();
    rolled_back(SHORT_FILLER_TOPIC, fields, false, len.saturating_sub(min_len), stamped)
}

/// Builds the record of a rolled-back message whose body is `body_len` zeros.
fn rolled_back(
    topic: &str,
    (queue, flag): (u32, i32),
    record_checksum: bool,
    body_len: usize,
    stamped: &Stamp,
) -> Result<Vec<u8>> {
    let encoding = Encoding {
        record_checksum,
        max_body: u32::MAX,
        max_record: u64::MAX,
        store_host: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
    };
    let body = vec![0; body_len];
    let message = Message::new(topic, queue, &body)
        .flag(flag)
        .sys_flag(sys_flag::ROLLBACK)
        .properties(&[(property::UNIQ_KEY, "0")]);
    let mut record = Vec::new();
    // The message has an id, so this one is not used.
    let host = encoding.store_host.ip();
    encode(&message, &encoding, &UniqueIds::new(host, 0, 0, 0).next(0), &mut record)?;
    stamp(&mut record, stamped);
    Ok(record)
}

/// Copies the bytes of a range into a new file in `dir`, flushes it and returns its path. Ranges
/// without a segment, and the unused end of a segment, are holes in the file.
pub fn save_bytes(
    disk: &dyn Disk,
    snapshot: &SegmentList,
    range: Range<Position>,
    dir: &Path,
) -> Result<PathBuf> {
    disk.make_dir(dir)?;
    let path = unused_path(disk, dir, range.start, "bytes")?;
    let file = disk.create(dir, range.end - range.start)?;
    for (segment, bytes) in snapshot.files_in(&range) {
        let map = segment.map()?;
        let base = segment.base();
        let used = used_bytes(segment.file_to_read()?.as_ref())?;
        segment.close_file();
        let end = base + bytes.end.min(used);
        let mut from = base + bytes.start;
        while from < end {
            let to = end.min(from + CHUNK_BYTES);
            file.write_at(from - range.start, &map.read_chunk(from - base..to - base)?)?;
            from = to;
        }
    }
    file.sync()?;
    file.link(&path)?;
    disk.sync_dir(dir)?;
    Ok(path)
}

/// Saves `bytes`, the content of the file `name`, durably in a new file in `dir`, which is kept as
/// long as the last segment. Returns its path.
pub fn save_file(
    disk: &dyn Disk,
    snapshot: &SegmentList,
    name: &str,
    bytes: &[u8],
    dir: &Path,
) -> Result<PathBuf> {
    disk.make_dir(dir)?;
    let position = snapshot.last().map_or(Position::ZERO, |last| last.base());
    let path = unused_path(disk, dir, position, name)?;
    disk.replace(&path, bytes)?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::classify;

    #[test]
    fn filler_has_every_requested_length() {
        for len in (MIN_FILLER_BYTES..400).chain([4096, 100_000]) {
            let record = filler(len, Position::new(4096), 1_700_000_000_000).unwrap();
            assert_eq!(record.len() as u64, len);
            let Content::Record(view) = classify(&record, 4096) else {
                panic!("no valid record of {len} bytes");
            };
            assert!(!view.has_index_entry());
            assert_eq!(view.store_ms(), 1_700_000_000_000);
        }
        assert!(
            filler(MIN_FILLER_BYTES - 1, Position::ZERO, 0).unwrap().len() as u64
                == MIN_FILLER_BYTES
        );
    }
}
