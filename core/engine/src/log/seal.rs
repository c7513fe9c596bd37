//! Ends a segment that was missing after a crash, so that it joins the later ones.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::slice;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::{Directories, Limit};
use crate::disk::{Disk, first_lost_byte};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{Segment, SegmentList, SegmentLocation};
use crate::log::failed_files;
use crate::log::recover::{CHUNK_BYTES, Scan, may_lack_write};
use crate::log::salvage::{as_precaution, rewrite, salvage, truncate_log};
use crate::log::{Log, SegmentCopy, write_and_compare};
use crate::record::{MessageView, PADDING_BYTES, padding};

/// The outcome of [`seal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sealed {
    InPlace,
    /// The file is read-only, and lacks a padding at this position, or is not durable up to there.
    NeedsCopy(Position),
}

/// Gives `segment` a padding after its last record, and makes it durable. Like recovery, removes
/// what follows a torn write, which can only be after the records in `durable`. It also ends before
/// the first record that `conflicts` with the later segments. The removed records are saved in
/// `dir`, on the disk `root`.
///
/// The call may be repeated after an error or a crash.
pub(crate) fn seal(
    segment: &Arc<Segment>,
    is_writable: bool,
    durable: Range<Position>,
    conflicts: &dyn Fn(&MessageView<'_>) -> bool,
    (root, dir): (&dyn Disk, &Path),
) -> Result<Sealed> {
    // First, because a failed flush may take records out of the cache.
    let is_durable = !is_writable && is_made_durable(segment, durable.end)?;
    let mut list = SegmentList::new(vec![Arc::clone(segment)]);
    let end = end_of_records(&list, durable.clone(), conflicts)?.min(segment.end());
    let mut rest = Scan::new(list.clone(), end);
    rest.run(&mut |_| Ok(()))?;
    let has_padding = rest.position() == segment.end() && rest.last().is_none();
    if !is_writable {
        if has_padding && is_durable {
            return Ok(Sealed::InPlace);
        }
        return Ok(Sealed::NeedsCopy(end));
    }
    let file = segment.file()?;
    // A padding may be durable, and the next call would take its absence for damage.
    if !has_padding {
        save_rest(&list, end, (root, dir))?;
        truncate_log(&mut list, end)?;
    }
    as_precaution(rewrite(slice::from_ref(segment), durable.end..end))?;
    if let Some(bytes) = padding_at(segment, end) {
        file.write_at(end - segment.base(), &bytes)?;
    }
    file.sync()?;
    segment.close_file();
    Ok(Sealed::InPlace)
}

/// Flushes a read-only file, and returns true if its device then has all bytes `from` there on.
fn is_made_durable(segment: &Segment, from: Position) -> Result<bool> {
    if segment.end() <= from {
        return Ok(true);
    }
    let file = segment.file_to_read()?;
    if let Err(error) = file.sync() {
        log::warn!("cannot flush a read-only segment, so it is copied: {error}");
        return Ok(false);
    }
    Ok(first_lost_byte(file.as_ref(), from - segment.base()..segment.len_bytes())?.is_none())
}

/// Gives another directory a durable copy of `old` that has a padding at `end`. It replaces the old
/// file as that of a move does. Requires: the directories do not change meanwhile.
pub(crate) fn seal_copy(
    log: &Log,
    old: &Arc<Segment>,
    end: Position,
    dir: PathBuf,
) -> Result<SegmentLocation> {
    let directories = &log.directories;
    let drives = directories.drives();
    let base = old.base();
    let used = old.end().min(end + PADDING_BYTES) - base;
    let targets = directories.allocator().candidates(base, Limit::Disk);
    let target = targets.iter().find(|row| row.id != old.directory() && row.has_room(used));
    let Some(target) = target else {
        let text = "the segment is unfinished, but read-only, and no directory has room for it";
        return Err(Error::new(ErrorKind::Full, text).at(old.path()).with_limit(used));
    };
    let new = directories.allocator().create_moving(target, base, used)?;
    let complete = || {
        copy_with_padding(directories, SegmentCopy::new(Arc::clone(old), Arc::clone(&new)), end)?;
        // Otherwise the old file would pass for the segment while its copy is offline.
        failed_files::mark(log, old, false)?;
        failed_files::clear_failure(log, &new)?;
        let list = SegmentList::new(vec![Arc::clone(old)]);
        let root = directories.root_disk();
        drives.call(old.directory(), move || save_rest(&list, end, (root.as_ref(), &dir)))?;
        drives.link_durably(&new)
    };
    let outcome = complete();
    if let Some(file) = new.take_file() {
        drives.close_unnamed(new.directory(), file);
    }
    outcome?;
    let path = new.path().to_owned();
    let allocated = new.allocated_bytes();
    Ok(SegmentLocation { base, len: new.len_bytes(), allocated, path, directory: target.id })
}

fn copy_with_padding(
    directories: &Directories,
    mut copy: SegmentCopy,
    end: Position,
) -> Result<()> {
    let base = copy.source.base();
    while copy.copied < end {
        let next = end.min(copy.copied + CHUNK_BYTES);
        let bytes = copy.read_source(directories, copy.copied..next)?;
        write_and_compare(directories, &copy.target, copy.copied - base, bytes)?;
        copy.copied = next;
    }
    let Some(bytes) = padding_at(&copy.target, end) else { return Ok(()) };
    write_and_compare(directories, &copy.target, end - base, bytes).map(drop)
}

fn padding_at(segment: &Segment, end: Position) -> Option<Vec<u8>> {
    let left = u32::try_from(segment.end() - end).expect("a segment is shorter than 2 GiB");
    (u64::from(left) >= PADDING_BYTES).then(|| padding(left).to_vec())
}

fn save_rest(list: &SegmentList, end: Position, (root, dir): (&dyn Disk, &Path)) -> Result<()> {
    if let Some((records, path)) = salvage(root, list, end, dir)? {
        log::warn!("saved {records} records found after the end of a segment: {}", path.display());
    }
    Ok(())
}

fn end_of_records(
    list: &SegmentList,
    durable: Range<Position>,
    conflicts: &dyn Fn(&MessageView<'_>) -> bool,
) -> Result<Position> {
    let mut scan = Scan::new(list.clone(), durable.start);
    loop {
        let mut end = scan.position();
        scan.run(&mut |view| {
            if view.position() == end && !conflicts(&view) {
                end += u64::from(view.size());
            }
            Ok(())
        })?;
        if end < scan.position() {
            return Ok(end);
        }
        match scan.next_record()? {
            // A corrupt record is repaired like any other one, and must not hide the rest.
            Some(next) if end < durable.end || !may_lack_write(list, end..next)? => {
                scan.continue_at(next)
            }
            _ => return Ok(end.max(durable.end)),
        }
    }
}
