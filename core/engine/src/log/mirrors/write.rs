//! The part of each flush that writes the mirrors, while the segments themselves are flushed.
//!
//! If a mirror fails, the flush gives it up and tries another disk. If the new mirror would need
//! many older bytes, or no disk takes it, the flush succeeds with one copy, as a degraded array
//! does. The mover builds the mirror then.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::slice;
use std::sync::Arc;

use super::guard::{MirrorGuard, is_on};
use super::state::OpenMirror;
use crate::base::offsets::Position;
use crate::directory::retention::{Directory, order};
use crate::disk::{Disk, File, is_out_of_resources};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{
    Mirror, MirrorKind, Segment, SegmentList, SegmentLocation, create_segment_file,
};
use crate::log::Log;
use crate::log::copy_error::CopyError;
use crate::log::tail::Staged;
use crate::options::{Placement, Role};

/// How full the disk of a new mirror may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Room {
    /// It stays below `force`, so that the mirror causes no deletion.
    BelowForce,
    /// Any disk with room will do, because the records are new.
    Any,
}

/// A segment that cannot be read. Its mirror may have the only copy of its durable bytes, so it is
/// the segment that has to give way.
#[derive(Debug)]
pub(crate) struct Unreadable {
    pub(crate) segment: Arc<Segment>,
    pub(crate) cause: Error,
}

/// Starts to write the bytes before `end` to the mirrors. The last ones may be `staged`. Requires:
/// the flush lock is held.
///
/// # Errors
/// Only a lack of process resources.
#[inline]
pub(crate) fn start_mirrors(log: &Log, end: Position, staged: &Staged) -> Result<()> {
    if !log.mirrors.is_used() {
        return Ok(());
    }
    Writer::new(log, end, staged).start()
}

/// Returns `None` once each valid mirror has those bytes durably. Requires: the segments have, and
/// the flush lock is held.
///
/// # Errors
/// A lack of process resources, or that of the root if no disk can record which mirrors are void.
#[inline]
pub(crate) fn finish_mirrors(
    log: &Log,
    end: Position,
    staged: &Staged,
) -> Result<Option<Unreadable>> {
    if !log.mirrors.is_used() {
        return Ok(None);
    }
    Writer::new(log, end, staged).finish()
}

/// Does that for what is durable already.
pub(crate) fn update_mirrors(log: &Log) -> Result<()> {
    let _flusher = log.flusher();
    finish_mirrors(log, log.flushed(), &[])?.map_or(Ok(()), |unreadable| Err(unreadable.cause))
}

/// Gives `mirror` the rest of the durable bytes of `source` and a name, and has flushes write it.
/// Returns false if the segment has changed since it had this number of `rewrites`.
pub(crate) fn adopt_mirror(
    log: &Log,
    source: &Arc<Segment>,
    rewrites: u64,
    mirror: OpenMirror,
) -> Result<bool> {
    let _flusher = log.flusher();
    let mut writer = Writer::new(log, log.flushed(), &[]);
    let is_listed = writer.segments.find(source.base()).is_some_and(|one| Arc::ptr_eq(one, source));
    if !is_listed || source.rewrites() != rewrites {
        log.directories.drives().close_unnamed(mirror.directory, mirror.file);
        return Ok(false);
    }
    // Its predecessor there has the name that it gets, and must not rename it later.
    for old in writer.segments.mirrors_at(source.base()) {
        if !old.is_complete() && old.file.directory() == mirror.directory {
            writer.guard.discard(old);
        }
    }
    writer.guard.close_where(|old| old.range == mirror.range && old.directory == mirror.directory);
    writer.guard.state.open.push(mirror);
    if let Some(unreadable) = writer.finish()? {
        return Err(unreadable.cause);
    }
    writer.failure.map_or(Ok(true), Err)
}

/// Creates a mirror without a name for `segment`, in none of the directories `avoided`.
///
/// # Errors
/// `Full` if no other disk has room, or the error of the last one that was tried.
pub(crate) fn create_mirror(
    log: &Log,
    segment: &Arc<Segment>,
    room: Room,
    avoided: &[u64],
) -> Result<OpenMirror> {
    let targets = targets(&MirrorGuard::new(log), slice::from_ref(segment), room, avoided);
    create_mirror_in(log, segment, targets)
}

/// Returns the first of the [`targets`].
pub(crate) fn best_target(
    log: &Log,
    segments: &[Arc<Segment>],
    room: Room,
    avoided: &[u64],
) -> Option<u64> {
    let targets = targets(&MirrorGuard::new(log), segments, room, avoided);
    targets.first().map(|(id, _)| *id)
}

pub(crate) fn no_room_for_copy() -> Error {
    let error = Error::new(ErrorKind::Full, "no other disk has room for a second copy");
    error.with_advice("add a directory on another disk, or delete segments")
}

/// Returns the directories for a new mirror of one segment, or for the parity of several
/// `segments`, with their folders. The best one comes first.
pub(super) fn targets(
    guard: &MirrorGuard<'_>,
    segments: &[Arc<Segment>],
    room: Room,
    avoided: &[u64],
) -> Vec<(u64, PathBuf)> {
    let directories = &guard.log.directories;
    let registry = directories.registry();
    let homes: Option<Vec<_>> = segments.iter().map(|one| registry.find(one.directory())).collect();
    let Some(homes) = homes else { return Vec::new() };
    let bytes = segments.iter().map(|one| one.allocated_bytes()).max().unwrap_or(0);
    let mut rows = registry.directories.clone();
    rows.retain(|row| {
        let has_room = match room {
            Room::BelowForce => row.has_room(bytes),
            Room::Any => row.fits_segment(),
        };
        row.is_writer()
            && has_room
            && homes.iter().all(|home| row.disk() != home.disk())
            && !avoided.contains(&row.id)
            && directories.drives().is_ready(row.id)
    });
    // In proportion to the free space, so that unequal disks fill up together, and so that the
    // mirrors of one disk are on all others.
    let number = segments[0].base().get() / segments[0].len_bytes();
    let mut ordered: Vec<&Directory> =
        order(Placement::FreeSpace, number, &rows).into_iter().map(|at| &rows[at]).collect();
    let is_cold = |row: &Directory| row.role == Role::Cold;
    ordered.sort_by_key(|row| {
        (!row.has_space(), !row.has_room(0), row.slow.is_some(), is_cold(row) != is_cold(homes[0]))
    });
    let with_folder = |row: &Directory| Some((row.id, guard.folder_for_new(row.id)?.to_owned()));
    ordered.into_iter().filter_map(with_folder).collect()
}

fn create_mirror_in(
    log: &Log,
    segment: &Segment,
    targets: Vec<(u64, PathBuf)>,
) -> Result<OpenMirror> {
    let len = segment.len_bytes();
    let limit = log.directories.segment_limit();
    let (directory, folder, file) = create_in(log, targets, move |disk, folder| {
        let file = create_segment_file(disk, folder, len, 0, limit)?;
        // It may get its name before any bytes.
        file.sync()?;
        Ok(file)
    })?;
    let range = segment.base()..segment.end();
    let copied = range.start;
    Ok(OpenMirror { range, directory, folder, file, copied, named: None, running: None })
}

/// Calls `create` for each of the `targets` until it succeeds. Returns that one, and the file.
pub(super) fn create_in(
    log: &Log,
    targets: Vec<(u64, PathBuf)>,
    create: impl Fn(&dyn Disk, &Path) -> Result<Arc<dyn File>> + Clone + Send + 'static,
) -> Result<(u64, PathBuf, Arc<dyn File>)> {
    let drives = log.directories.drives();
    let mut failure = no_room_for_copy();
    for (directory, folder) in targets {
        let disk = drives.disk_of(directory);
        let dir = folder.clone();
        let create = create.clone();
        match drives.call(directory, move || create(disk.as_ref(), &dir)) {
            Ok(file) => return Ok((directory, folder, file)),
            Err(error) if is_out_of_resources(&error) => return Err(error),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Brings the mirrors up to one position.
struct Writer<'a> {
    guard: MirrorGuard<'a>,
    segments: SegmentList,
    end: Position,
    staged: &'a Staged,
    /// The directories in which a mirror has failed meanwhile.
    failed: Vec<u64>,
    /// The last such failure.
    failure: Option<Error>,
    unreadable: Option<Unreadable>,
}

impl<'a> Writer<'a> {
    fn new(log: &'a Log, end: Position, staged: &'a Staged) -> Self {
        let guard = MirrorGuard::new(log);
        Self {
            guard,
            segments: log.snapshot(),
            end,
            staged,
            failed: Vec::new(),
            failure: None,
            unreadable: None,
        }
    }

    fn start(&mut self) -> Result<()> {
        self.add_missing()?;
        self.for_each(|writer, open| {
            let source = writer.source(open)?;
            let end = writer.ahead(source);
            if open.running.is_some() || end <= open.copied {
                return Ok(());
            }
            open.start(writer.guard.log, source, end, writer.staged)
        });
        Ok(())
    }

    fn finish(&mut self) -> Result<Option<Unreadable>> {
        loop {
            let failures = self.failed.len();
            self.start()?;
            self.for_each(Self::catch_up);
            if self.unreadable.is_some() {
                return Ok(self.unreadable.take());
            }
            // The later segment first. So a partial mirror exists at any time, and none is followed
            // by a durable record.
            self.guard.state.open.sort_by_key(|open| Reverse(open.range.start));
            self.for_each(Self::name);
            self.guard.close_where(|open| open.named.as_ref().is_some_and(|one| one.is_complete()));
            if self.failed.len() == failures {
                return self.guard.save_before_flush(self.end).map(|()| None);
            }
        }
    }

    /// Calls `work` for each open mirror, and gives up those for which it fails.
    fn for_each(&mut self, work: impl Fn(&mut Self, &mut OpenMirror) -> Result<()>) {
        let mut kept = Vec::new();
        for mut open in std::mem::take(&mut self.guard.state.open) {
            match work(self, &mut open) {
                Ok(()) => kept.push(open),
                Err(error) => self.give_up(open, error),
            }
        }
        self.guard.state.open = kept;
    }

    fn give_up(&mut self, open: OpenMirror, cause: Error) {
        let log = self.guard.log;
        if cause.kind() != ErrorKind::Gone {
            log::warn!("giving up the mirror of the segment at {}: {cause}", open.range.start);
        }
        if let Some(mirror) = &open.named {
            self.guard.discard(mirror);
        }
        self.failed.push(open.directory);
        self.failure = Some(cause);
        log.directories.drives().close_unnamed(open.directory, open.file);
        log.damage.notifier.notify_always();
    }

    /// Returns the segment of a mirror.
    ///
    /// # Errors
    /// `Gone` if the mirror is no longer wanted, `Offline` if it is void.
    fn source(&self, open: &OpenMirror) -> Result<&Arc<Segment>> {
        if self.guard.state.validity.end_of(open.directory) < open.range.end {
            return Err(Error::new(ErrorKind::Offline, "another mirror on its disk has failed"));
        }
        if !self.guard.log.directories.drives().is_writable(open.directory) {
            return Err(Error::new(ErrorKind::Gone, "the directory is read-only"));
        }
        // Without a name, it would copy the fillers of a prefix.
        let lacks_source = |base| open.named.is_none() && self.lacks_prefix(base);
        match self.segments.find(open.range.start) {
            Some(segment) if is_on(self.guard.log) && !lacks_source(segment.base()) => Ok(segment),
            _ => Err(Error::new(ErrorKind::Gone, "the segment needs no mirror now")),
        }
    }

    fn lacks_prefix(&self, base: Position) -> bool {
        self.segments.prefix_at(base).is_some_and(|prefix| !prefix.is_lost())
    }

    /// Returns the position up to which `segment` is copied now. Like the flushes of full segments,
    /// their transfers start early, so that all disks work at the same time.
    fn ahead(&self, segment: &Segment) -> Position {
        let log = self.guard.log;
        if log.segments_in_flight() > 0 && segment.end() <= log.appended() {
            return segment.end();
        }
        self.end.clamp(segment.base(), segment.end())
    }

    /// Creates the mirrors of the segments that are written, and of the one that follows them.
    fn add_missing(&mut self) -> Result<()> {
        let log = self.guard.log;
        let flushed = log.flushed();
        let most = log.directories.root_disk().limits().step_bytes;
        if !is_on(self.guard.log) {
            return Ok(());
        }
        for segment in self.segments.overlapping(flushed..Position::MAX_STORED) {
            let base = segment.base();
            let is_due = base <= self.end || self.ahead(segment) > base;
            let has_mirror = self.guard.state.open.iter().any(|open| open.range.start == base)
                || log.snapshot().mirrors_at(base).iter().any(|mirror| mirror.is_complete());
            let is_left = flushed.since(base) > most || self.guard.state.refused >= Some(base);
            if !is_due || has_mirror || is_left || self.lacks_prefix(base) {
                continue;
            }
            let targets = targets(&self.guard, slice::from_ref(segment), Room::Any, &self.failed);
            match create_mirror_in(log, segment, targets) {
                Ok(open) => self.guard.state.open.push(open),
                Err(error) if is_out_of_resources(&error) => return Err(error),
                Err(error) => {
                    log::debug!("the segment at {base} has no mirror yet: {error}");
                    self.guard.state.refused = Some(base);
                    log.damage.notifier.notify_always();
                }
            }
        }
        Ok(())
    }

    fn catch_up(&mut self, open: &mut OpenMirror) -> Result<()> {
        let log = self.guard.log;
        let end = self.end.min(open.range.end);
        while open.copied < end {
            if open.running.is_none() {
                // A failover has replaced the segment.
                self.segments = log.snapshot();
                log.damage.notifier.notify_always();
                open.start(log, self.source(open)?, end, self.staged)?;
            }
            match open.wait() {
                Ok(()) => {}
                Err(CopyError::Source(cause)) if open.named.is_some() => {
                    let segment = Arc::clone(self.source(open)?);
                    self.unreadable = Some(Unreadable { segment, cause });
                    break;
                }
                Err(error) => return Err(error.into_error()),
            }
        }
        Ok(())
    }

    /// Gives a mirror the name that says how much of its segment it has.
    fn name(&mut self, open: &mut OpenMirror) -> Result<()> {
        let log = self.guard.log;
        let base = open.range.start;
        if self.end < base {
            return Ok(());
        }
        let source = Arc::clone(self.source(open)?);
        let is_writer =
            || log.directories.registry().find(open.directory).is_some_and(Directory::is_writer);
        if open.named.is_none() && !is_writer() {
            return Err(Error::new(ErrorKind::Gone, "the directory takes no further files"));
        }
        let is_whole = open.range.end <= self.end;
        let kind = if is_whole { MirrorKind::Complete } else { MirrorKind::Partial };
        if open.named.is_none() || is_whole {
            let path = kind.path(&open.folder, base);
            self.rename(open, &path)?;
            let len = source.len_bytes();
            let found =
                SegmentLocation { base, len, allocated: 0, path, directory: open.directory };
            let mirror = Mirror::new(log.directories.segment(found), open.copied);
            let mut segments = log.segments.write();
            if let Some(old) = open.named.replace(Arc::clone(&mirror)) {
                if old.is_flawed() {
                    mirror.set_flawed();
                }
                segments.remove_mirrors(|other| Arc::ptr_eq(other, &old));
            }
            segments.add_mirrors([mirror]);
        }
        let mirror = open.named.as_ref().expect("it has a name now");
        mirror.set_end(open.copied);
        mirror.file.set_allocated_bytes(source.allocated_bytes());
        Ok(())
    }

    fn rename(&mut self, open: &OpenMirror, path: &Path) -> Result<()> {
        let log = self.guard.log;
        let drives = log.directories.drives();
        let id = open.directory;
        // On two disks, there is no other place for the successor of a flawed mirror.
        for other in log.snapshot().mirrors_at(open.range.start) {
            if other.file.path() == path {
                drives.remove_path(id, path)?;
                self.guard.forget(other);
            }
        }
        let disk = drives.disk_of(id);
        let file = Arc::clone(&open.file);
        let old = open.named.as_ref().map(|mirror| mirror.file.path().to_owned());
        let folder = open.folder.clone();
        let new = path.to_owned();
        let outcome = drives.call(id, move || {
            match old {
                Some(old) => disk.rename(&old, &new)?,
                None => file.link(&new)?,
            }
            disk.sync_dir(&folder)
        });
        if outcome.is_err() {
            // The file may have that name, or get it later.
            self.guard.unlist(id);
            if MirrorKind::of(path) == Some(MirrorKind::Partial) {
                self.guard.remove_or_void(id, path, open.range.start);
            }
        }
        outcome
    }
}
