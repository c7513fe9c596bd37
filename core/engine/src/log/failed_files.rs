//! The segment files whose flush has failed.
//!
//! Such a file gets a mark in the saved watermarks before it is replaced, so that recovery prefers
//! any other file of the segment. The mark stays until the file is deleted, or until an opening
//! continues the log in it, because no copy has replaced it.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::directory::retention::Directory;
use crate::directory::{Removal, SavedWatermarks};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::segment_name;
use crate::files::segment::{Prefix, PrefixState, Segment};
use crate::log::{Log, OldFile, discard_mirrors};

/// What has kept [`clear`] from removing a mark.
#[derive(Debug)]
pub(super) enum ClearError {
    /// The directory of the failed file. Another directory may take the segment.
    Directory(Error),
    /// The saved watermarks.
    Watermarks(Error),
}

impl ClearError {
    pub(super) fn into_error(self) -> Error {
        let (Self::Directory(error) | Self::Watermarks(error)) = self;
        error
    }
}

/// Saves that a copy of the segment file takes precedence over it. `was_failing` means that an
/// earlier flush in its directory had failed.
pub(super) fn mark(log: &Log, failed: &Segment, was_failing: bool) -> Result<()> {
    if !log.saved.content.lock().add_failed(failed.directory(), failed.base(), was_failing) {
        return Err(too_many());
    }
    log.save_watermarks(false)
}

/// Lets `copy` return to a directory in which the flush of its segment has failed: deletes the old
/// file there, and its mark. Requires: the segment is in another directory, with a durable name
/// unless the old file is gone.
pub(super) fn clear(log: &Log, copy: &Segment) -> std::result::Result<(), ClearError> {
    let id = copy.directory();
    let base = copy.base();
    if !log.saved.has_failed(id, base) {
        if log.saved.has_forgotten_failed.load(Ordering::Acquire) {
            log.save_watermarks(false).map_err(ClearError::Watermarks)?;
        }
        return Ok(());
    }
    if has_prefix(log, id, base) {
        let text = "the old file of the segment may have records that no other one has";
        return Err(ClearError::Directory(Error::new(ErrorKind::Io, text).at(copy.path())));
    }
    // A disk that has failed may show a deleted file again.
    let path = copy.path().with_file_name(segment_name(base));
    log.directories.drives().remove_path(id, &path).map_err(ClearError::Directory)?;
    if !log.saved.content.lock().remove_failed(id, base, copy.len_bytes()) {
        return Err(ClearError::Watermarks(too_many()));
    }
    if let Err(error) = log.save_watermarks(false) {
        // The file still has the mark, so the next attempt has to find it.
        log.saved.content.lock().add_failed(id, base, false);
        return Err(ClearError::Watermarks(error));
    }
    Ok(())
}

/// Like [`clear`], for a caller that has only one directory to choose from.
pub(crate) fn clear_failure(log: &Log, copy: &Segment) -> Result<()> {
    clear(log, copy).map_err(ClearError::into_error)
}

/// Returns true if the failed file of `base` in the directory `id` may have a prefix of the log.
pub(super) fn has_prefix(log: &Log, id: u64, base: Position) -> bool {
    log.snapshot().prefix_at(base).is_some_and(|prefix| prefix.awaits(id))
}

/// Deletes the file of `failed`, which a durable copy has replaced, if its disk allows that.
pub(super) fn remove(log: &Log, failed: &Arc<Segment>) {
    if let Err(error) = log.directories.drives().remove_file(failed) {
        log::debug!("cannot delete the failed segment file yet: {error}");
        remove_later(log, failed);
        return;
    }
    log.saved.forget_failed(failed);
    if let Err(error) = log.save_watermarks(false) {
        log::warn!("cannot record the moved segment in the saved watermarks yet: {error}");
    }
}

/// Has the file of `failed` deleted before its directory is used again.
pub(super) fn remove_later(log: &Log, failed: &Segment) {
    log.directories.drives().remove_later(
        failed.directory(),
        failed.path(),
        Removal::Failed(failed.base()),
    );
}

/// Copies the prefix of a segment from its `old` file, and deletes that. Returns false if the log
/// no longer lacks it. Requires: the directories do not change meanwhile.
pub(crate) fn complete_prefix(log: &Log, base: Position, old: &OldFile) -> Result<bool> {
    let awaited = awaited_files(log, base);
    let is_complete = fill_prefix(log, base..old.torn.end, |segment, prefix| {
        old.complete(&log.directories, segment, prefix)?;
        log.left_behind.keep_only(&old.torn);
        Ok(())
    })?;
    if is_complete && old.segment.is_none() && log.mirrors.is_used() {
        remove_awaited(log, base, awaited);
    }
    let Some(file) = old.segment.as_ref().filter(|_| is_complete) else { return Ok(is_complete) };
    let drives = log.directories.drives();
    if !old.unreadable.is_empty() {
        log.damage.doubt_all();
        suspect_unreadable(log, old);
        if file.is_writable()
            && let Err(error) = drives.keep_old_file(file.directory(), file.path())
        {
            log::warn!("cannot set the old file of a segment aside: {error}");
        }
    } else if file.is_writable() {
        remove(log, file);
    }
    Ok(true)
}

/// Returns the directories whose failed files may have the prefix of the segment at `base`.
pub(super) fn awaited_files(log: &Log, base: Position) -> Vec<Directory> {
    let current = log.snapshot().find(base).map(|segment| segment.directory());
    let mut rows = log.directories.registry().directories;
    rows.retain(|row| {
        Some(row.id) != current
            && log.saved.has_failed(row.id, base)
            && has_prefix(log, row.id, base)
    });
    rows
}

/// Has those files removed, because another source has supplied the prefix.
pub(super) fn remove_awaited(log: &Log, base: Position, awaited: Vec<Directory>) {
    for row in awaited {
        let path = row.path.join(segment_name(base));
        log.directories.drives().remove_later(row.id, &path, Removal::Failed(base));
    }
}

/// Has the prefix of the segment at `base` read from its `old` file, or makes it offline again.
pub(crate) fn use_old_file(log: &Log, base: Position, old: Option<&OldFile>) {
    let mut segments = log.segments.write();
    let Some(mut prefix) = segments.prefix_at(base).cloned() else { return };
    prefix.state = match (prefix.state, old.and_then(|old| old.segment.clone())) {
        (PrefixState::Offline, Some(file)) => PrefixState::InOldFile(file),
        (PrefixState::InOldFile(_), None) => PrefixState::Offline,
        (state, _) => state,
    };
    segments.set_prefix(base, Some(prefix));
    drop(segments);
    if let Some(old) = old {
        suspect_unreadable(log, old);
    }
}

fn suspect_unreadable(log: &Log, old: &OldFile) {
    for records in &old.unreadable {
        log.damage.suspect(records.clone());
    }
}

/// Has `write` put `range` into its segment, and returns true, if the segment lacks just that.
pub(super) fn fill_prefix(
    log: &Log,
    range: Range<Position>,
    write: impl FnOnce(&Arc<Segment>, &Prefix) -> Result<()>,
) -> Result<bool> {
    let base = range.start;
    // A failover can move a segment that is not finished.
    let is_finished = base + log.directories.segment_len() <= log.flushed();
    let _flusher = if is_finished { None } else { Some(log.flusher()) };
    let snapshot = log.snapshot();
    let prefix = snapshot.prefix_at(base).filter(|prefix| prefix.range.end <= range.end);
    let Some((segment, prefix)) = snapshot.find(base).zip(prefix) else { return Ok(false) };
    write(segment, prefix)?;
    segment.count_rewrite();
    log.segments.write().set_prefix(base, None);
    // Its mirror has fillers there.
    if prefix.is_lost() || !prefix.unflushed().is_empty() {
        discard_mirrors(log, &prefix.range)?;
    }
    if let PrefixState::InOldFile(read) = &prefix.state {
        read.forward_to(segment, false);
    }
    if is_finished {
        segment.close_file();
    }
    Ok(true)
}

impl Log {
    /// Forgets the marks of the files that were deleted in the meantime, so that a disk that fails
    /// again and again does not fill the list.
    pub(crate) fn forget_removed_files(&self) {
        let removed = self.directories.drives().take_removed_failures();
        if removed.is_empty() {
            return;
        }
        let snapshot = self.snapshot();
        let mut content = self.saved.content.lock();
        content.failed_segments.retain(|(id, bases)| {
            snapshot.prefixes().iter().any(|prefix| bases.contains(&prefix.range.start))
                || !removed.contains(&(*id, *bases.start()))
                || !removed.contains(&(*id, *bases.end()))
        });
        self.saved.has_forgotten_failed.store(true, Ordering::Release);
    }
}

fn too_many() -> Error {
    let text = "too many segment files whose flush failed";
    Error::new(ErrorKind::Full, text).with_limit(SavedWatermarks::MAX_FAILED as u64)
}
