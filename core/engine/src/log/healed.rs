//! The ways in which healed bytes get into the log. Each returns false if the log has changed
//! there meanwhile, and requires that the directories do not.

use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::OldFiles;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::Segment;
use crate::files::segment::name::is_moving;
use crate::log::failed_files::{awaited_files, fill_prefix, remove_awaited};
use crate::log::prefix::{copy_prefix, read_mapped};
use crate::log::relocate::{finish_move, link_and_install};
use crate::log::tail::Tail;
use crate::log::{Appender, Log, Purpose};

/// Replaces invalid bytes of `segment` durably, if it still has this number of `rewrites`.
pub(crate) fn overwrite(
    log: &Log,
    segment: &Arc<Segment>,
    rewrites: u64,
    start: Position,
    bytes: Vec<u8>,
) -> Result<bool> {
    // Otherwise a failover may move the segment, or a truncation shorten it.
    let is_final = segment.end() <= log.flushed().min(log.acknowledged_end());
    let _flusher = if is_final { None } else { Some(log.flusher()) };
    let is_listed = log.snapshot().find(start).is_some_and(|used| Arc::ptr_eq(used, segment));
    let range = start..start + bytes.len() as u64;
    if !is_listed || segment.rewrites() != rewrites || log.flushed() < range.end {
        return Ok(false);
    }
    check_changeable(log, segment)?;
    let written = Arc::clone(segment);
    let outcome = log.directories.drives().call(segment.directory(), move || {
        written.file()?.write_at(start - written.base(), &bytes)?;
        written.sync_bytes(range)
    });
    segment.count_rewrite();
    if is_final {
        segment.close_file();
    }
    outcome.map(|()| true)
}

/// Puts `new`, which has no name yet, in the place of `old` or into a gap, as a move does.
pub(crate) fn switch_to(
    log: &Log,
    new: &Arc<Segment>,
    old: Option<&Arc<Segment>>,
    old_files: OldFiles,
) -> Result<bool> {
    let drives = log.directories.drives();
    let base = new.base();
    check_changeable(log, new)?;
    // These files would be deleted before the new one has its name.
    for found in drives.files_in(base, |id| id == new.directory())? {
        if is_moving(&found.path) || log.saved.has_failed(found.directory, base) {
            if old.is_some_and(|old| old.path() == found.path) {
                return Ok(false);
            }
            drives.keep_old_file(found.directory, &found.path)?;
        }
    }
    if !link_and_install(log, new, old)? {
        return Ok(false);
    }
    log.segments.write().set_prefix(base, None);
    // At once, because the move is not completed while any directory is missing.
    if old_files == OldFiles::SetAside {
        for found in drives.files_in(base, |id| drives.is_writable(id))? {
            if found.path != new.path()
                && let Err(error) = drives.keep_old_file(found.directory, &found.path)
            {
                log::warn!("cannot keep the old file of a segment: {error}");
            }
        }
    }
    if let Err(error) = finish_move(log, new, None, old_files) {
        log::debug!("{} keeps its temporary name for now: {error}", new.path().display());
    }
    Ok(true)
}

/// Puts `new`, which has no name yet, in the place of `old`, in which the log ends at `end`. Both
/// are in one directory, so that the loss of a disk never leaves only the shorter one.
pub(crate) fn replace_unfinished(
    log: &Log,
    new: &Arc<Segment>,
    old: &Arc<Segment>,
    end: Position,
    old_files: OldFiles,
) -> Result<bool> {
    assert_eq!(new.directory(), old.directory(), "only finished segments move this way");
    check_changeable(log, new)?;
    let _flusher = log.flusher();
    let mut tail = Appender::new(log, Purpose::Maintenance)?.tail;
    let is_listed = log.snapshot().last().is_some_and(|last| Arc::ptr_eq(last, old));
    if !is_listed || tail.end != end || tail.owes_padding {
        return Ok(false);
    }
    tail.stall.wait();
    let outcome = link_and_install(log, new, Some(old));
    if let Err(error) = &outcome {
        // An opening would prefer the new file if that has its name, and miss later records.
        log.status.poison(&format!("cannot replace the last segment: {error}"));
    }
    assert!(outcome?, "retention keeps this segment");
    // The next append opens the new file.
    *tail = Tail::at(end);
    if let Err(error) = finish_move(log, new, Some(new.directory()), old_files) {
        log::debug!("{} keeps its temporary name for now: {error}", new.path().display());
    }
    Ok(true)
}

/// Replaces the prefix that a segment lacks by the bytes of `draft` before `end`.
pub(crate) fn replace_prefix(log: &Log, draft: &Arc<Segment>, end: Position) -> Result<bool> {
    let base = draft.base();
    let awaited = awaited_files(log, base);
    let is_replaced = fill_prefix(log, base..end, |segment, prefix| {
        let mut read = |bytes| read_mapped(&log.directories, draft, bytes);
        copy_prefix(&log.directories, &mut read, segment, prefix, end..end)?;
        if !prefix.is_lost() {
            log.left_behind.keep_only(&(prefix.range.end..prefix.range.end));
        }
        Ok(())
    })?;
    if is_replaced {
        remove_awaited(log, base, awaited);
    }
    Ok(is_replaced)
}

fn check_changeable(log: &Log, segment: &Segment) -> Result<()> {
    let drives = log.directories.drives();
    if drives.is_writable(segment.directory()) && drives.becomes_ready(segment.directory()) {
        return Ok(());
    }
    let text = "the directory of the segment cannot be changed";
    Err(Error::new(ErrorKind::Offline, text).at(segment.path()))
}
