//! [`MirrorGuard`], the holder of the lock of the mirrors. It alone voids them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::state::{OpenMirror, State};
use crate::base::offsets::Position;
use crate::base::sync::MutexGuard;
use crate::directory::{MirrorValidity, keep_old_mirror};
use crate::error::Result;
use crate::files::segment::{Mirror, Prefix, Segment, is_mirror};
use crate::log::{Log, LogState};
use crate::options::Redundancy;

/// The exclusive right to change the mirrors of a log.
#[derive(Debug)]
pub(crate) struct MirrorGuard<'a> {
    pub(super) log: &'a Log,
    pub(super) state: MutexGuard<'a, State>,
}

impl<'a> MirrorGuard<'a> {
    pub(crate) fn new(log: &'a Log) -> Self {
        Self { log, state: log.mirrors.state.lock() }
    }

    /// Returns the folder of the directory `id`, if that may get new mirrors.
    pub(super) fn folder_for_new(&self, id: u64) -> Option<&Path> {
        let folder = self.state.listed.get(&id)?.as_deref()?;
        (self.state.validity.end_of(id) == Position::MAX_STORED).then_some(folder)
    }

    /// Returns the later of the known record and one that a read-only store has `found`. Its
    /// opening may have voided more than the file with the same number.
    pub(crate) fn follow(&mut self, found: MirrorValidity) -> MirrorValidity {
        if self.state.validity.number < found.number {
            self.state.validity = found;
        }
        self.state.validity.clone()
    }

    /// Returns true if all mirrors of the directory `id` are known.
    pub(crate) fn is_listed(&self, id: u64) -> bool {
        self.state.listed.contains_key(&id)
    }

    /// Has the directory `id` listed again once it can be.
    pub(crate) fn unlist(&mut self, id: u64) {
        self.state.listed.remove(&id);
    }

    /// Forgets the mirrors of a directory that was removed from the store.
    pub(crate) fn forget_directory(&mut self, id: u64) {
        self.void(id, Position::ZERO);
        self.state.validity.ends.remove(&id);
    }

    /// Removes a mirror that the log does not need. That has to be saved if it is a partial one.
    ///
    /// # Errors
    /// Those of its disk. It stays in the list then.
    pub(crate) fn remove(&mut self, mirror: &Arc<Mirror>) -> Result<()> {
        if !mirror.is_complete() {
            self.discard(mirror);
            return self.save();
        }
        self.log.directories.drives().remove_path(mirror.file.directory(), mirror.stored_path())?;
        self.forget(mirror);
        Ok(())
    }

    /// Takes a mirror off the list, with all others of its parity, and leaves its file alone.
    pub(crate) fn forget(&mut self, mirror: &Arc<Mirror>) {
        self.log.segments.write().remove_mirrors(|other| other.shares_file(mirror));
        self.close_where(|open| open.named.as_ref().is_some_and(|one| Arc::ptr_eq(one, mirror)));
    }

    /// Removes a mirror that must not be used again, or else voids it. That has to be saved.
    pub(super) fn discard(&mut self, mirror: &Arc<Mirror>) {
        let file = &mirror.file;
        if !mirror.is_computed() && lacks_records(self.log, file.base()) {
            return self.set_aside(mirror);
        }
        self.forget(mirror);
        self.remove_or_void(file.directory(), mirror.stored_path(), file.base());
    }

    /// Like [`MirrorGuard::discard`], for a mirror that may have the only copy of some records.
    pub(super) fn set_aside(&mut self, mirror: &Arc<Mirror>) {
        let drives = self.log.directories.drives();
        let found = mirror.file.location();
        self.forget(mirror);
        let may_change = drives.is_ready(found.directory) && drives.is_writable(found.directory);
        if !may_change || keep_old_mirror(drives, &found).is_err() {
            self.void(found.directory, found.base);
        }
    }

    pub(super) fn remove_or_void(&mut self, id: u64, path: &Path, base: Position) {
        let drives = self.log.directories.drives();
        // Unless the directory is ready, a call that was given up may yet create the file.
        if !drives.is_ready(id) || drives.remove_path(id, path).is_err() {
            self.void(id, base);
        }
    }

    /// Voids the mirrors in the directory `id` that have positions from `start` on.
    pub(super) fn void(&mut self, id: u64, start: Position) {
        self.state.is_unsaved |= self.state.validity.void(id, start);
        self.unlist(id);
        let is_void = |one: &Arc<Mirror>| one.file.directory() == id && start < one.span.end;
        self.log.segments.write().remove_mirrors(is_void);
        self.close_where(|open| open.directory == id && start < open.range.end);
    }

    pub(super) fn close_where(&mut self, is_selected: impl Fn(&OpenMirror) -> bool) {
        for open in self.state.open.extract_if(.., |open| is_selected(open)) {
            self.log.directories.drives().close_unnamed(open.directory, open.file);
        }
    }

    /// Makes it durable which mirrors were made void.
    ///
    /// # Errors
    /// If no disk takes the record.
    pub(super) fn save(&mut self) -> Result<()> {
        if self.state.is_unsaved {
            self.write_validity()?;
        }
        Ok(())
    }

    /// Like [`MirrorGuard::save`], before the records up to `end` count as durable. With the
    /// option, their first flush in each segment also saves [`MirrorValidity::durable_limit`].
    ///
    /// # Errors
    /// If no disk takes the record.
    pub(super) fn save_before_flush(&mut self, end: Position) -> Result<()> {
        let directories = &self.log.directories;
        let end = end.max(self.log.mirrors.inherited_end.get().copied().unwrap_or(end));
        let limit = match directories.policy().redundancy {
            // The missing directory may have later durable records.
            _ if self.log.status.is(LogState::EndMissing) => self.state.validity.durable_limit,
            Redundancy::None => None,
            _ => Some(limit_for(self.log, end)),
        };
        // The other disks need not wake up, unless the root fails.
        let has_changed = self.state.validity.set_limit(limit, self.log.appended());
        self.state.is_root_outdated |= has_changed;
        self.update_root();
        self.state.is_unsaved |= has_changed && self.state.is_root_outdated;
        self.save()
    }

    /// Saves which mirrors are flawed, if that has changed. Those of a directory that is not listed
    /// stay in the record.
    ///
    /// # Errors
    /// If no disk takes the record.
    pub(crate) fn save_flaws(&mut self) -> Result<()> {
        let State { validity, listed, is_unsaved, .. } = &mut *self.state;
        let mut flawed = validity.flawed.clone();
        flawed.retain(|(id, _)| validity.ends.contains_key(id) && !listed.contains_key(id));
        for mirror in self.log.snapshot().mirrors().iter().filter(|mirror| mirror.is_flawed()) {
            flawed.insert((mirror.file.directory(), mirror.span.start));
        }
        *is_unsaved |= flawed != validity.flawed;
        validity.flawed = flawed;
        self.save()
    }

    /// Voids all mirrors in the directory `id`, whose files cannot be removed now.
    ///
    /// # Errors
    /// If no disk takes the record.
    pub(crate) fn void_directory(&mut self, id: u64) -> Result<()> {
        self.void(id, Position::ZERO);
        self.save()
    }

    /// See [`MirrorValidity::is_unflushed`].
    pub(crate) fn is_unflushed(&self, prefix: &Prefix) -> bool {
        self.state.validity.is_unflushed(prefix)
    }

    /// Tries to give the root the latest record, if it lacks that. The others may be missing later.
    fn update_root(&mut self) {
        let state = &mut *self.state;
        if state.is_root_outdated {
            let outcome = state.validity.save(&self.log.directories, &BTreeMap::new());
            state.is_root_outdated = outcome.is_err();
        }
    }

    /// Returns the ids of the directories that have the record now.
    pub(super) fn write_validity(&mut self) -> Result<BTreeSet<u64>> {
        let State { validity, listed, is_unsaved, is_root_outdated, .. } = &mut *self.state;
        let saved = validity.save(&self.log.directories, listed)?;
        *is_unsaved = false;
        *is_root_outdated = !saved.is_in_root;
        Ok(saved.folders)
    }
}

/// Returns true if the segment at `base` belongs to the log, and all or some of it is missing.
pub(super) fn lacks_records(log: &Log, base: Position) -> bool {
    let snapshot = log.snapshot();
    let is_readable = |segment: &Arc<Segment>| !log.directories.is_missing(segment.directory());
    let is_whole =
        snapshot.find(base).is_some_and(is_readable) && snapshot.prefix_at(base).is_none();
    !is_whole && (log.start()..log.appended()).contains(&base)
}

/// Gives up the mirrors that have any of the `positions`, because the log gets other bytes there.
///
/// # Errors
/// If that can be neither done nor saved.
pub(crate) fn discard_mirrors(log: &Log, positions: &Range<Position>) -> Result<()> {
    if !log.mirrors.is_used() {
        return Ok(());
    }
    let mut guard = MirrorGuard::new(log);
    let snapshot = log.snapshot();
    let overlaps =
        |range: Range<Position>| range.start < positions.end && positions.start < range.end;
    for mirror in snapshot.mirrors() {
        if !overlaps(mirror.file.base()..mirror.file.end()) || snapshot.is_standing_in(mirror) {
            continue;
        }
        if positions.end <= mirror.span.end && is_needed_by_others(log, mirror) {
            // The other members keep all blocks but those that have changed, until it is replaced.
            snapshot.mirrors_like(mirror).for_each(|one| one.set_flawed());
        } else {
            guard.discard(mirror);
        }
        // The probe wakes the mover, which builds its successor.
        log.damage.notifier.notify_always();
    }
    guard.close_where(|open| overlaps(open.range.clone()));
    for id in guard.state.validity.ends.clone().into_keys() {
        if !guard.is_listed(id) {
            guard.void(id, positions.start);
        }
    }
    guard.save_flaws()?;
    // An earlier snapshot of a folder has the discarded files, and must not have the last record.
    let outcome = guard.write_validity().and_then(|informed| {
        if positions.end < Position::MAX_STORED {
            return Ok(());
        }
        // A folder that has missed it, as on a full disk, looks like its snapshot. A truncation has
        // left it no later mirrors, so it loses nothing if those are void until it gets a record.
        for (id, end) in guard.state.validity.ends.clone() {
            if positions.start < end && !informed.contains(&id) {
                guard.void(id, positions.start);
            }
        }
        // So far, only the root knows who has received it, and may be in the same snapshot.
        guard.write_validity().map(drop)
    });
    if let Err(error) = outcome {
        log::debug!("cannot record that the mirrors have changed: {error}");
    }
    Ok(())
}

/// Returns true if the parity that yields `mirror` may have the only copy of another member.
fn is_needed_by_others(log: &Log, mirror: &Mirror) -> bool {
    let snapshot = log.snapshot();
    let is_needed = |other: &Arc<Mirror>| {
        let Some(member) = snapshot.find(other.file.base()) else { return true };
        is_mirror(member)
            || log.directories.is_missing(member.directory())
            || log.damage.may_have_any_in(&(member.base()..member.end()))
    };
    let mut others =
        snapshot.mirrors_like(mirror).filter(|one| one.file.base() != mirror.file.base());
    others.any(is_needed)
}

/// Returns the [`MirrorValidity::durable_limit`] for records up to `end`.
pub(super) fn limit_for(log: &Log, end: Position) -> Position {
    Position::new(end.get().next_multiple_of(log.directories.segment_len()))
}

pub(super) fn is_on(log: &Log) -> bool {
    log.directories.policy().redundancy != Redundancy::None
}
