//! Gives segments with bad sectors new files while no log is open: before an opening, and in a
//! repair. The records that lack bytes are corrupt afterwards.

use std::path::PathBuf;
use std::sync::Arc;

use super::survey::Survey;
use crate::base::offsets::Position;
use crate::directory::set_aside;
use crate::error::Result;
use crate::files::segment::Segment;
use crate::files::segment::name::is_moving;
use crate::log::{KnownEnd, Sectors, renew_segment};
use crate::options::{OnDamage, Role};

/// Renews the segments that still have to be written or flushed, if the operator accepts to skip
/// damage. Returns true if files have changed.
pub(super) fn renew_unfinished(survey: &Survey) -> bool {
    let Survey { directories, options, snapshot, .. } = survey;
    let Some(saved) = &survey.watermarks else { return false };
    if options.read_only || options.on_damage != OnDamage::Skip || survey.acknowledged.is_some() {
        return false;
    }
    let mut has_changed = false;
    for segment in snapshot.segments().iter().filter(|segment| saved.flushed < segment.end()) {
        if is_leaving(survey, segment) || !directories.drives().is_writable(segment.directory()) {
            continue;
        }
        match renew(survey, segment, saved.flushed) {
            Ok(old) => has_changed |= old.is_some(),
            Err(error) => {
                // The store may open nevertheless, and the copy may have its name already.
                log::warn!("cannot rid {} of bad sectors: {error}", segment.path().display());
                has_changed = true;
            }
        }
    }
    has_changed
}

/// Returns true if a repair may [`renew`] a segment. A file that cannot be read at all is lost like
/// one on a dead disk.
#[must_use]
pub fn can_renew(survey: &Survey, segment: &Arc<Segment>) -> bool {
    !is_leaving(survey, segment) && !Sectors::new(&survey.directories, segment).is_dead()
}

/// Replaces a segment by a copy of its readable bytes if it has a bad sector at `from` or later.
/// Returns the path at which it has set the old file aside. Requires: the store is locked.
pub fn renew(survey: &Survey, segment: &Arc<Segment>, from: Position) -> Result<Option<PathBuf>> {
    let end = match survey.clean_end() {
        _ if segment.end() <= survey.flushed() => KnownEnd::Later,
        Some(_) => KnownEnd::Flushed,
        None if survey.snapshot.from(segment.end()).is_some() => KnownEnd::Later,
        None => KnownEnd::Unknown,
    };
    renew_segment(survey.disk.as_ref(), &survey.directories, segment, from, end)
}

/// Returns true if a repair may [`finish_move`], so that it can renew the segment.
#[must_use]
pub fn can_finish_move(survey: &Survey, segment: &Arc<Segment>) -> bool {
    let directories = survey.directories.registry().directories;
    let is_writable = directories.iter().all(|one| one.role != Role::ReadOnly);
    let can_move = is_moving(segment.path()) && is_writable && survey.is_complete();
    can_move && !Sectors::new(&survey.directories, segment).is_dead()
}

/// Gives a damaged segment that was moved its final name. Returns the paths at which it has set the
/// old files aside. Requires: the store and all its directories are locked.
///
/// The directories of a survey are read-only, so they cannot do this as they do for an open store.
pub fn finish_move(survey: &Survey, segment: &Segment) -> Result<Vec<PathBuf>> {
    let disk = survey.disk.as_ref();
    // A killed process may have linked the new file, or removed an old one, without a flush.
    for directory in survey.directories.registry().directories {
        disk.sync_dir(&directory.path)?;
    }
    let mut old_files = Vec::new();
    for old in survey.directories.drives().files_of(segment.base())? {
        if old.path != segment.path() {
            old_files.push(set_aside(disk, &old.path)?);
        }
    }
    disk.rename(segment.path(), &segment.path().with_extension(""))?;
    disk.sync_dir(segment.path().parent().expect("a segment file is in a directory"))?;
    Ok(old_files)
}

/// Returns true if a move or a failover of the segment is not complete.
fn is_leaving(survey: &Survey, segment: &Segment) -> bool {
    let saved = survey.watermarks.as_ref();
    let has_failed =
        saved.is_some_and(|saved| saved.has_failed(segment.directory(), segment.base()));
    // If no directory is missing, the failover has made no copy, which would take precedence.
    is_moving(segment.path())
        || has_failed && !survey.is_complete()
        || survey.snapshot.prefix_at(segment.base()).is_some_and(|prefix| !prefix.is_lost())
}
