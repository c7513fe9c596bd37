//! Replaces a segment that has bad sectors, before its log is opened (`docs/design/damage.md`).
//!
//! The log could neither flush an unfinished one again nor append beside the sector, and there may
//! be no other directory to continue in.

use std::path::PathBuf;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::{Directories, set_aside};
use crate::disk::{Disk, HEAD_BYTES};
use crate::error::Result;
use crate::files::segment::name::segment_paths;
use crate::files::segment::{Segment, create_segment_file, used_bytes, written_chunks};
use crate::log::examine::Examiner;
use crate::log::fill::MIN_FILLER_BYTES;
use crate::log::sectors::{MAX_LOCATED_BYTES, SPOILED_HEAD, Sectors};
use crate::record::{PADDING_BYTES, padding};

/// Where a log ends, relative to one of its segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KnownEnd {
    /// At the flushed position, because it was closed.
    Flushed,
    /// In a later segment.
    Later,
    /// Only the records can tell.
    Unknown,
}

/// Replaces `segment` by a copy of its readable bytes if it has a bad sector at `from` or later,
/// and sets the old file aside. Returns the path of that, if it did.
pub(crate) fn renew_segment(
    disk: &dyn Disk,
    directories: &Arc<Directories>,
    segment: &Arc<Segment>,
    from: Position,
    end: KnownEnd,
) -> Result<Option<PathBuf>> {
    let base = segment.base();
    let len = segment.len_bytes();
    let old = segment.open_as_it_is()?;
    let mut sectors = Sectors::new(directories, segment);
    for chunk in written_chunks(old.as_ref(), from.since(base + 1))? {
        sectors.read(chunk)?;
    }
    sectors.retry(0)?;
    if sectors.bad.is_empty() {
        return Ok(None);
    }
    let dir = segment.path().parent().expect("a segment file is in a directory");
    let new = create_segment_file(disk, dir, len, used_bytes(old.as_ref())?, len)?;
    let mut data_end = 0;
    for chunk in written_chunks(old.as_ref(), 0)? {
        let bytes = sectors.read(chunk.clone())?;
        if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
            data_end = chunk.start + last as u64 + 1;
        }
        new.write_at(chunk.start, &bytes)?;
    }
    for (at, bytes) in sectors.retry(data_end)? {
        new.write_at(at, &bytes)?;
    }
    let mut examiner = Examiner::new(sectors.clone(), base..segment.end());
    let (_, found) = examiner.run(&(base..segment.end()), &mut |_| {})?;
    if examiner.bad_bytes() > sectors.bad_bytes() || sectors.bad_bytes() >= MAX_LOCATED_BYTES {
        // The disk fails as a whole.
        return Ok(None);
    }
    for range in found {
        let bytes = range.positions.start - base..range.positions.end - base;
        if !sectors.has_bad(&bytes) {
            continue;
        }
        let head = bytes.start..len.min(bytes.start + HEAD_BYTES as u64);
        if !sectors.has_bad(&head) && sectors.read(head)?.iter().all(|byte| *byte == 0) {
            // No record begins here, and recovery judges that as it would without the sector.
            continue;
        }
        // A record that lacks bytes must pass neither for valid nor for a torn end.
        let head = if end == KnownEnd::Flushed { [0; HEAD_BYTES] } else { SPOILED_HEAD };
        if end == KnownEnd::Unknown && bytes.end == len {
            // The log may have ended anywhere in these sectors, so it continues in a new segment.
            // The padding keeps the rest of this one from counting as damage.
            let bad_end = sectors.bad.last().map_or(0, |bad| bad.end);
            let at = bad_end.max(data_end).max(bytes.start + MIN_FILLER_BYTES);
            if at + PADDING_BYTES <= len {
                let left = u32::try_from(len - at).expect("a segment is shorter than 2 GiB");
                new.write_at(at, &padding(left))?;
            }
        }
        new.write_at(bytes.start, &head[..HEAD_BYTES.min((bytes.end - bytes.start) as usize)])?;
    }
    new.sync()?;
    // As in a move, the copy is the segment once it has this name.
    let [moving, plain] = segment_paths(dir, base);
    new.link(&moving)?;
    disk.sync_dir(dir)?;
    let aside = set_aside(disk, &plain)?;
    log::warn!("replaced a segment that has bad sectors; its old file is {}", aside.display());
    disk.rename(&moving, &plain)?;
    disk.sync_dir(dir)?;
    Ok(Some(aside))
}
