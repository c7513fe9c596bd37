//! Lets mirrors stand in for the segments of a missing directory (`docs/design/redundancy.md`).
//!
//! That changes nothing on disk, so a short outage costs nothing. The log returns to the file when
//! its directory is back. If no directory can have it any more, the mirror gets its name.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Engine;
use super::losses::announce_return;
use crate::base::offsets::Position;
use crate::directory::retention::Directory;
use crate::directory::{
    ChangeGuard, Directories, FoundMirrors, Removal, computed_segment, has_shape,
};
use crate::disk::EntryKind;
use crate::error::Result;
use crate::files::segment::name::{parse_segment_file, segment_name};
use crate::files::segment::{Mirror, Segment, SegmentList, SegmentLocation, is_mirror};
use crate::files::{MIRRORS, private_dir};
use crate::log::{LogState, MirrorGuard, clear_failure, review_folders, undo_rollback};

/// Returns true if the store has the option `redundancy`, or has had it.
#[must_use]
pub fn uses_mirrors(engine: &Engine) -> bool {
    engine.log.mirrors.is_used()
}

/// Reads mirrors instead of the segments that the last probe has found missing. Uses no disk.
pub fn use_stand_ins(engine: &Engine) {
    if uses_mirrors(engine)
        && !engine.is_closed()
        && let Some(_change) = engine.directories.try_change()
    {
        add_stand_ins(engine);
    }
}

/// Like [`use_stand_ins`]. Requires: the directories do not change meanwhile.
pub(crate) fn add_stand_ins(engine: &Engine) {
    let log = &engine.log;
    let rows = engine.directories.registry().directories;
    let is_missing = |id| rows.iter().any(|row| row.id == id && row.is_missing());
    let end = log.flushed().min(log.acknowledged_end());
    let snapshot = log.snapshot();
    let mut has_changed = false;
    for mirror in snapshot.mirrors().iter().filter(|mirror| mirror.is_complete()) {
        let base = mirror.file.base();
        if is_missing(mirror.file.directory()) || end < mirror.file.end() {
            continue;
        }
        let current = log.snapshot().find(base).cloned();
        let is_standing_in = current.as_ref().is_some_and(|one| one.path() == mirror.file.path());
        let is_needed = match &current {
            Some(segment) => is_standing_in || is_missing(segment.directory()),
            // Only the healer puts back what was given up.
            None => !engine.directories.registry().is_given_up(base),
        };
        if !is_needed || snapshot.prefix_at(base).is_some_and(|prefix| !prefix.is_lost()) {
            continue;
        }
        let location = mirror.file.location();
        let stand_in = match lack_of(&log.snapshot(), mirror, is_missing) {
            None if current.as_ref().is_some_and(|one| one.directory() == location.directory)
                && is_standing_in =>
            {
                continue;
            }
            None => engine.directories.segment(location),
            // It is offline with that directory, and lost if that is removed.
            Some(Lack::Directory(id))
                if is_standing_in && current.as_ref().is_some_and(|one| one.directory() != id) =>
            {
                computed_segment(&engine.directories, location, id)
            }
            Some(_) => continue,
        };
        has_changed |= log.install(&stand_in, current.as_ref());
    }
    if has_changed {
        log.mirrors.has_new_stand_ins.store(true, Ordering::Release);
        announce_return(engine);
    }
}

/// Why a parity cannot yield a member of its group.
enum Lack {
    /// The directory with this id is missing, and has another member.
    Directory(u64),
    /// Another member has no file of its own.
    File,
}

/// Returns what keeps `mirror` from being computed, if it is such a mirror.
fn lack_of(
    segments: &SegmentList,
    mirror: &Mirror,
    is_missing: impl Fn(u64) -> bool,
) -> Option<Lack> {
    let len = mirror.file.len_bytes();
    let mut lack = None;
    for base in (mirror.span.start.get()..mirror.span.end.get()).step_by(len as usize) {
        match segments.find(Position::new(base)) {
            _ if base == mirror.file.base().get() => {}
            Some(member) if !is_mirror(member) && is_missing(member.directory()) => {
                return Some(Lack::Directory(member.directory()));
            }
            Some(member) if !is_mirror(member) => {}
            _ => lack = Some(Lack::File),
        }
    }
    lack
}

/// Lists the directories that are new or back, and ends the stand-ins that are no longer needed.
/// Returns true if there were such directories.
pub(crate) fn review_directories(engine: &Engine, _change: &ChangeGuard<'_>) -> bool {
    // A directory may have been missing only between two reviews.
    let is_any_suspect = engine.log.mirrors.has_new_stand_ins.swap(false, Ordering::AcqRel);
    let returned = review_folders(&engine.log);
    let mut rows = engine.directories.registry().directories;
    // It may have gone since, and the flag no longer says so.
    for row in rows.iter().filter(|row| row.is_missing()) {
        MirrorGuard::new(&engine.log).unlist(row.id);
    }
    rows.retain(|row| {
        is_any_suspect && !row.is_missing() || returned.iter().any(|one| one.id == row.id)
    });
    for row in &rows {
        if let Err(error) = take_back_files(engine, row) {
            log::debug!("cannot list a directory that is back yet: {error}");
            MirrorGuard::new(&engine.log).unlist(row.id);
        }
    }
    add_stand_ins(engine);
    promote_stand_ins(engine);
    !returned.is_empty()
}

/// Makes the mirrors the files of the segments that no directory can have any more.
fn promote_stand_ins(engine: &Engine) {
    let log = &engine.log;
    let rows = engine.directories.registry().directories;
    let is_known = |row: &Directory| row.is_online() && MirrorGuard::new(log).is_listed(row.id);
    // The directory of a new stand-in may be back already.
    let is_reviewed = !log.mirrors.has_new_stand_ins.load(Ordering::Acquire);
    if log.status.is(LogState::EndMissing) || !is_reviewed || !rows.iter().all(is_known) {
        return;
    }
    let snapshot = log.snapshot();
    for mirror in
        snapshot.mirrors().iter().filter(|one| !one.is_computed() && snapshot.is_standing_in(one))
    {
        if engine.is_closed() {
            return;
        }
        let stand_in = snapshot.find(mirror.file.base()).expect("the mirror stands in");
        if let Err(error) = promote(engine, mirror, stand_in) {
            log::debug!("cannot make a mirror the file of its segment yet: {error}");
        }
    }
}

/// Returns to the segments of a directory, and has those removed that have expired meanwhile.
fn take_back_files(engine: &Engine, row: &Directory) -> Result<()> {
    let log = &engine.log;
    // Its folder was not reviewed if that has failed, or if only a probe has seen the outage.
    undo_rollback(log, row)?;
    let drives = engine.directories.drives();
    let disk = drives.disk_of(row.id);
    let dir = row.path.clone();
    let expired = drives.expired_files();
    for entry in drives.call_to_read(row.id, move || disk.list(&dir))? {
        let Some(base) = parse_segment_file(&entry.name) else { continue };
        let found = SegmentLocation::of(&entry, base, row.path.join(&entry.name), row.id);
        if entry.kind != EntryKind::File || !has_shape(&found, engine.directories.segment_len()) {
            continue;
        }
        if base < log.start() && !expired.contains(&(row.id, found.path.clone())) {
            drives.remove_later(row.id, &found.path, Removal::Expired);
            continue;
        }
        let stand_in = log.snapshot().find(base).filter(|one| is_mirror(one)).cloned();
        if let Some(stand_in) = &stand_in
            && !row.is_cut(base)
            && !log.saved.has_failed(row.id, base)
        {
            log.install(&engine.directories.segment(found), Some(stand_in));
            log.damage.doubt_all();
        }
    }
    Ok(())
}

/// Makes a mirror the file of its segment. That needs neither room nor time.
fn promote(engine: &Engine, mirror: &Arc<Mirror>, stand_in: &Arc<Segment>) -> Result<()> {
    let log = &engine.log;
    let drives = engine.directories.drives();
    let base = stand_in.base();
    let registry = engine.directories.registry();
    let Some(row) = registry.find(stand_in.directory()) else { return Ok(()) };
    if !drives.is_writable(row.id) {
        // The mover copies it instead.
        return Ok(());
    }
    for old in drives.files_of(base)? {
        drives.keep_old_file(old.directory, &old.path)?;
    }
    // Its readers need no name then.
    let _map = stand_in.map();
    let path = row.path.join(segment_name(base));
    let renamed = engine.directories.segment(SegmentLocation { path, ..stand_in.location() });
    clear_failure(log, &renamed)?;
    let outcome = drives.rename_mirror(stand_in, renamed.path());
    if outcome.is_ok() || renamed.exists()? {
        MirrorGuard::new(log).forget(mirror);
        if !log.install(&renamed, Some(stand_in)) && base < log.start() {
            drives.remove_later(row.id, renamed.path(), Removal::Expired);
        }
    }
    outcome
}

/// Like [`uses_mirrors`], for a read-only store, whose writer may have set the option since.
pub(crate) fn has_had_mirrors(engine: &Engine) -> bool {
    let record = private_dir(&engine.root).join(MIRRORS);
    uses_mirrors(engine) || matches!(engine.disk.stat(&record), Ok(Some(_)))
}

/// Lists the mirrors of such a store again, because its writer changes them and its `directories`.
pub(crate) fn reload_mirrors(engine: &Engine, directories: &Directories) -> Result<()> {
    engine.log.mirrors.set_used();
    let mut found = FoundMirrors::list(directories)?;
    found.validity = MirrorGuard::new(&engine.log).follow(found.validity);
    let mirrors = found.valid(directories, engine.log.flushed());
    let mut segments = engine.log.segments.write();
    segments.remove_mirrors(|_| true);
    segments.add_mirrors(mirrors);
    Ok(())
}
