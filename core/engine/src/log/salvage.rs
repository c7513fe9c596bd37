//! Truncates the tail that a crash left, after saving the whole records in it.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::disk::{Disk, is_out_of_resources};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{Segment, SegmentList, written_chunks};
use crate::log::recover::{CHUNK_BYTES, Scan};
use crate::record::{MessageView, PADDING_BYTES};

/// Saves all whole records at or after `end` to a new file in `dir`, one after the other. Returns
/// their number and the path of the file, or `None` if there are none. The log must not be
/// truncated if this fails.
pub(crate) fn salvage(
    disk: &dyn Disk,
    snapshot: &SegmentList,
    end: Position,
    dir: &Path,
) -> Result<Option<(u64, PathBuf)>> {
    let mut records = 0_u64;
    let mut bytes = 0_u64;
    walk(snapshot, end, &mut |view| {
        records += 1;
        bytes += u64::from(view.size());
        Ok(())
    })?;
    if records == 0 {
        return Ok(None);
    }
    disk.make_dir(dir)?;
    let path = unused_path(disk, dir, end, "records")?;
    let file = disk.create_reserved(dir, bytes)?;
    let mut at = 0;
    walk(snapshot, end, &mut |view| {
        file.write_at(at, view.bytes())?;
        at += u64::from(view.size());
        Ok(())
    })?;
    debug_assert_eq!(at, bytes, "both walks visit the same records");
    file.sync()?;
    file.link(&path)?;
    disk.sync_dir(dir)?;
    Ok(Some((records, path)))
}

/// Returns a path in `dir` that does not exist yet. The log may be truncated at the same position
/// twice, and saved files are never overwritten.
pub(crate) fn unused_path(
    disk: &dyn Disk,
    dir: &Path,
    end: Position,
    kind: &str,
) -> Result<PathBuf> {
    let mut number = 0;
    loop {
        let path = dir.join(format!("{:020}-{number}.{kind}", end.get()));
        if disk.stat(&path)?.is_none() {
            return Ok(path);
        }
        number += 1;
    }
}

/// Visits all whole records at or after `end`, and skips all other bytes.
fn walk(
    snapshot: &SegmentList,
    end: Position,
    visit: &mut dyn FnMut(MessageView<'_>) -> Result<()>,
) -> Result<()> {
    let mut scan = Scan::new(snapshot.clone(), end);
    loop {
        scan.run(visit)?;
        match scan.next_record()? {
            Some(next) => scan.continue_at(next),
            None => return Ok(()),
        }
    }
}

/// Truncates the log at `end`: deletes all later segments, and zeroes and flushes the rest of the
/// segment that contains `end`.
///
/// The positions after `end` are assigned again. Without the zeros, an old record could reappear
/// there after a second crash, as can happen with RocketMQ.
///
/// After an error, the call may be repeated.
pub(crate) fn truncate_log(segments: &mut SegmentList, end: Position) -> Result<()> {
    // The first segment always stays: it marks the position at which the log continues.
    while let [_, .., last] = segments.segments()
        && end <= last.base()
    {
        check_writable(last)?;
        last.remove_durably()?;
        let removed = last.base();
        segments.remove_after(removed);
    }
    let Some(last) = segments.last().filter(|last| end < last.end()) else { return Ok(()) };
    last.set_padding(None);
    // Usually nothing is written there. The flush is skipped then, because it could take as long as
    // writing all data that is not durable yet.
    if written_after(last, end)?.is_none() {
        return Ok(());
    }
    check_writable(last)?;
    let file = last.file()?;
    file.zero(end - last.base(), last.len_bytes())?;
    // Zeroing frees the blocks of a sparse file, and on tmpfs readers need them too.
    if let Err(error) = last.grow(end, end + PADDING_BYTES) {
        log::debug!("cannot reserve space after the end of the log yet: {error}");
    }
    file.sync()
}

/// Fails like a read-only file system if the directory of `segment` has that role.
fn check_writable(segment: &Segment) -> Result<()> {
    if segment.is_writable() {
        return Ok(());
    }
    Err(Error::new(ErrorKind::Io, "the directory has the role read-only").at(segment.path()))
}

/// The files that recovery could not change, because their directories are sick or read-only.
#[derive(Debug, Default)]
pub(crate) struct Stuck {
    /// Those that are not in the log, and whose positions it is going to use.
    pub(crate) later: Vec<Arc<Segment>>,
    /// Why the segment that contains the end of the log still has bytes after it.
    pub(super) last: Option<Error>,
}

/// Like [`truncate_log`], but adds the segments that cannot be changed to `stuck`. Nothing may be
/// appended before [`Log::leave_sick_disks`](super::Log::leave_sick_disks) has dealt with them.
pub(crate) fn truncate_where_possible(
    segments: &mut SegmentList,
    end: Position,
    stuck: &mut Stuck,
) -> Result<()> {
    loop {
        let error = match truncate_log(segments, end) {
            Err(error) if error.kind() == ErrorKind::Io && !is_out_of_resources(&error) => error,
            outcome => return outcome,
        };
        match segments.segments() {
            [_, .., last] if end <= last.base() => {
                // Removing the others now would leave a gap that nothing explains.
                let first_end = segments.segments()[0].end();
                stuck.later.extend(segments.remove_after(end.max(first_end)));
            }
            _ => {
                stuck.last = Some(error);
                return Ok(());
            }
        }
    }
}

/// Returns the range from the first to the last non-zero byte of `segment` at or after `end`, if
/// there is one.
pub fn written_after(segment: &Arc<Segment>, end: Position) -> Result<Option<Range<Position>>> {
    let chunks = written_chunks(segment.file_to_read()?.as_ref(), end - segment.base())?;
    let map = segment.map()?;
    let mut written: Option<Range<Position>> = None;
    for Range { start: from, end: to } in chunks {
        let chunk = map.read_chunk(from..to)?;
        let Some(first) = chunk.iter().position(|&byte| byte != 0) else { continue };
        let last = chunk.iter().rposition(|&byte| byte != 0).unwrap_or(first);
        let chunk_start = segment.base() + from;
        let start = match written {
            Some(before) => before.start,
            None => chunk_start + first as u64,
        };
        written = Some(start..chunk_start + last as u64 + 1);
    }
    Ok(written)
}

/// Overwrites the bytes of `range` with themselves. After a failed flush the system may report lost
/// pages as written. Rewriting makes them dirty again, so that the next flush includes them.
pub fn rewrite(segments: &[Arc<Segment>], range: Range<Position>) -> Result<()> {
    if range.is_empty() {
        return Ok(());
    }
    for segment in segments {
        if segment.end() <= range.start || range.end <= segment.base() {
            continue;
        }
        let map = segment.map()?;
        let file = segment.file()?;
        let end = range.end.min(segment.end()) - segment.base();
        let mut at = range.start.since(segment.base());
        while at < end {
            let to = (at + CHUNK_BYTES).min(end);
            file.write_at(at, &map.read_chunk(at..to)?)?;
            at = to;
        }
        if segment.end() <= range.end {
            segment.close_file();
        }
    }
    Ok(())
}

/// Returns the outcome of a [`rewrite`] that was only a precaution: a process has left the records
/// without flushing them, and may have ended before it could record a failed flush.
///
/// After a failed flush, ext4 and XFS keep the lost pages as clean ones, while btrfs returns to the
/// old content (Rebello et al., "Can Applications Recover from fsync Failures?", 2020). So a file
/// system that needs space for the precaution does not need the precaution, and `Full` is no error.
pub fn as_precaution(rewritten: Result<()>) -> Result<()> {
    match rewritten {
        Err(error) if error.kind() == ErrorKind::Full => Ok(()),
        outcome => outcome,
    }
}
