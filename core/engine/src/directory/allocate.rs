//! Allocation of new segments. The next segment is preallocated before it is needed.

use std::path::PathBuf;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::base::sync::Mutex;
use crate::directory::configure::SavedOptions;
use crate::directory::drive::{CALL_LIMIT, Depth, Drive};
use crate::directory::drives::Drives;
use crate::directory::leftovers::Removal;
use crate::directory::retention::{Directory, order};
use crate::disk::{Access, Disk, is_out_of_resources};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::{segment_name, segment_paths};
use crate::files::segment::{Budget, Segment, SegmentLocation, create_segment_file, increment_end};
use crate::options::Placement;

/// Whether a caller waits for a slow disk if no other directory can take the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Patience {
    Wait,
    GiveUp,
}

/// How full the disk of a new segment may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    /// Below the threshold `refuse`.
    Refuse,
    /// If no directory is below that threshold, any one that has room will do.
    Disk,
}

/// Creates segments in the directories that the last probe has chosen. Thread-safe.
#[derive(Debug)]
pub struct Allocator {
    /// The next segment, whose file has no name yet. If it is never used, it disappears when it is
    /// closed. Held during the allocation: a thread that needs the segment waits for it instead of
    /// allocating another one.
    preallocated: Mutex<Option<Arc<Segment>>>,
    drives: Arc<Drives>,
    options: Arc<SavedOptions>,
    budget: Arc<Budget>,
}

impl Allocator {
    pub(super) fn new(
        drives: &Arc<Drives>,
        options: &Arc<SavedOptions>,
        budget: &Arc<Budget>,
    ) -> Self {
        Self {
            preallocated: Mutex::default(),
            drives: Arc::clone(drives),
            options: Arc::clone(options),
            budget: Arc::clone(budget),
        }
    }

    /// Returns how many bytes of a new segment the log fills.
    pub(super) fn segment_limit(&self) -> u64 {
        self.drives.segment_limit(&self.options.in_force())
    }

    /// Returns the directory of the preallocated segment, if there is one.
    pub(super) fn preallocated_directory(&self) -> Option<u64> {
        self.preallocated.lock().as_ref().map(|segment| segment.directory())
    }

    /// Returns the space of the preallocated segment in bytes, or 0 if there is none.
    pub(super) fn preallocated_bytes(&self) -> u64 {
        self.preallocated.lock().as_ref().map_or(0, |segment| segment.allocated_bytes())
    }

    /// Preallocates the segment at `base`. Returns false if this was already done.
    ///
    /// # Errors
    /// `Full` or `Io` if no directory can take the segment.
    pub(super) fn preallocate(&self, base: Position) -> Result<bool> {
        let mut preallocated = self.preallocated.lock();
        if let Some(segment) = &*preallocated
            && segment.base() == base
        {
            return Ok(false);
        }
        // Probes wait for the lock.
        let candidates = self.candidates(base, Limit::Refuse);
        let segment = self.create_in(candidates, base, self.segment_limit(), Patience::GiveUp)?;
        let replaced = preallocated.replace(segment);
        drop(preallocated);
        self.release(replaced);
        Ok(true)
    }

    /// Maps the preallocated segment, if there is one, and creates the pages of its first `bytes`.
    /// `active` is the directory of the active segment.
    ///
    /// # Errors
    /// Those of [`Segment::map`], or `Offline` if the disk hangs.
    pub(crate) fn populate_preallocated(&self, bytes: u64, active: u64) -> Result<()> {
        let Some(segment) = self.preallocated.lock().clone() else { return Ok(()) };
        let Some(drive) = self.drives.drive(segment.directory()) else { return Ok(()) };
        // While a frozen disk keeps a page from becoming writable, no thread of the process can map
        // or unmap anything. Only a disk that appends need anyway may cause that.
        let access = match self.drives.drive(active) {
            _ if self.drives.can_work_without(segment.directory()) => Access::Read,
            Some(other) if other.device() == drive.device() => Access::Write,
            _ => Access::Read,
        };
        let populating = drive.start(move || {
            if !segment.file()?.is_reserved() {
                return Ok(());
            }
            let map = segment.map()?;
            map.prefer_huge_pages();
            map.populate(0..bytes, access)
        });
        populating.wait(CALL_LIMIT, || true).unwrap_or_else(|| Err(drive.offline_error()))
    }

    /// Discards the preallocated segment.
    pub(crate) fn discard_preallocated(&self) {
        let segment = self.preallocated.lock().take();
        self.release(segment);
    }

    fn release(&self, segment: Option<Arc<Segment>>) {
        if let Some(segment) = segment {
            self.drives.close_unnamed(segment.directory(), segment);
        }
    }

    /// Gives a new segment its name. If that fails, the segment is closed, and no file remains.
    fn link(&self, segment: Arc<Segment>) -> Result<Arc<Segment>> {
        let id = segment.directory();
        let Some(drive) = self.drives.drive(id) else {
            return Err(Error::new(ErrorKind::Offline, "the directory was removed"));
        };
        let path = segment.path().to_owned();
        let checked = Arc::clone(&drive);
        let linking = drive.start(move || {
            checked.identify()?;
            segment.link()?;
            if let Err(error) = checked.identify() {
                checked.remove_later(segment.path(), Removal::Incomplete);
                return Err(error);
            }
            Ok(segment)
        });
        let Some(linked) = linking.wait_briefly(|| self.drives.has_other_than(id)) else {
            drive.remove_later(&path, Removal::Incomplete);
            return Err(self.give_up(&drive));
        };
        if let Err(error) = &linked {
            drive.note_failure(error);
        }
        linked
    }

    /// Returns the error for a disk that was too slow. Disks may hang together, for example with
    /// their controller, so all are checked at the same time instead of one after the other.
    fn give_up(&self, drive: &Drive) -> Error {
        self.drives.check_all(Depth::Freeze);
        drive.offline_error()
    }

    /// Returns a new, empty segment at `base`, in a directory that is chosen by the last probe.
    pub fn create_segment(&self, base: Position) -> Result<Arc<Segment>> {
        self.create_linked(base, self.drives.segment_len(), Limit::Refuse)
    }

    pub(super) fn create_linked(
        &self,
        base: Position,
        used: u64,
        limit: Limit,
    ) -> Result<Arc<Segment>> {
        let mut segment = match self.take_preallocated(base, limit) {
            Some(segment) => segment,
            None => self.create_unnamed(base, used, limit)?,
        };
        // A disk may fail after it created the file. Creating the next file fails there, so another
        // directory is used.
        for _ in self.candidates(base, limit) {
            match self.link(segment) {
                Ok(segment) => return Ok(segment),
                Err(error) if self.candidates(base, limit).is_empty() => return Err(error),
                Err(error) => log::warn!(
                    "cannot link the new segment file, trying another directory: {error}"
                ),
            }
            segment = self.create_unnamed(base, used, limit)?;
        }
        self.link(segment)
    }

    /// Returns the preallocated segment if it has this base and the placement still selects its
    /// directory.
    fn take_preallocated(&self, base: Position, limit: Limit) -> Option<Arc<Segment>> {
        let segment = self.preallocated.lock().take()?;
        let mut candidates = self.candidates(base, limit);
        // The preallocated segment itself reduces the free space of its directory and so may change
        // the choice. It is sufficient that the directory can still take segments.
        if self.options.in_force().placement != Placement::FreeSpace {
            candidates.truncate(1);
        }
        if segment.base() == base && candidates.iter().any(|row| row.id == segment.directory()) {
            return Some(segment);
        }
        self.release(Some(segment));
        None
    }

    /// Returns a new segment in the first directory, in order of preference, that has space for it.
    /// Its file has space for `used` bytes, and no name until [`Segment::link`] is called.
    ///
    /// # Errors
    /// `Full` or `Io` if no directory can take the segment.
    pub(crate) fn create_unnamed(
        &self,
        base: Position,
        used: u64,
        limit: Limit,
    ) -> Result<Arc<Segment>> {
        self.create_in(self.candidates(base, limit), base, used, Patience::Wait)
    }

    /// Like [`Allocator::create_unnamed`], for the copy of a segment: in any directory that has
    /// room, except for those with the ids `avoided`.
    pub(crate) fn create_copy(
        &self,
        base: Position,
        used: u64,
        avoided: &[u64],
    ) -> Result<Arc<Segment>> {
        let candidates = self.candidates_except(base, Limit::Disk, avoided);
        self.create_in(candidates, base, used, Patience::Wait)
    }

    /// Returns true if [`Allocator::create_copy`] may succeed, as of the last probe.
    pub(crate) fn has_room_for_copy(&self, base: Position, avoided: &[u64]) -> bool {
        self.candidates_except(base, Limit::Disk, avoided).iter().any(Directory::fits_segment)
    }

    /// Like [`Allocator::create_unnamed`], for records that are not new. Its disk stays below
    /// `force`, so that the segment causes no deletion.
    ///
    /// # Errors
    /// `Offline` instead of `Full` if a directory that might have room is offline.
    pub(crate) fn create_below_force(&self, base: Position, used: u64) -> Result<Arc<Segment>> {
        let len = self.segment_limit().max(used);
        let mut candidates = self.candidates(base, Limit::Refuse);
        candidates.retain(|directory| directory.has_room(len));
        if !candidates.is_empty() {
            return self.create_in(candidates, base, used, Patience::Wait);
        }
        for directory in self.drives.all() {
            if let Some(drive) = self.drives.drive(directory.id)
                && !drive.is_ready()
                && directory.has_writing_role()
            {
                return Err(drive.offline_error());
            }
        }
        let text = "no directory has room for a segment below its threshold `force`";
        Err(Error::new(ErrorKind::Full, text).with_limit(len))
    }

    /// Like [`Allocator::create_unnamed`], for a segment that moves to `target`. Its name will be
    /// the temporary one.
    pub(crate) fn create_moving(
        &self,
        target: &Directory,
        base: Position,
        used: u64,
    ) -> Result<Arc<Segment>> {
        let [path, _] = segment_paths(&target.path, base);
        let location = self.location(base, used, path, target.id);
        let limit = self.segment_limit();
        let disk = self.drives.disk_of(target.id);
        let budget = Arc::clone(&self.budget);
        self.drives.call(target.id, move || create(&disk, &budget, location, limit))
    }

    /// Like [`Allocator::create_unnamed`], in the first of `candidates` that works.
    fn create_in(
        &self,
        candidates: Vec<Directory>,
        base: Position,
        used: u64,
        patience: Patience,
    ) -> Result<Arc<Segment>> {
        let limit = self.segment_limit();
        let mut errors = Vec::new();
        for Directory { id: directory, path, .. } in candidates {
            let Some(drive) = self.drives.drive(directory) else { continue };
            if !drive.is_ready() {
                continue;
            }
            let disk: Arc<dyn Disk> = drive.clone();
            let budget = Arc::clone(&self.budget);
            let path = path.join(segment_name(base));
            let location = self.location(base, used, path, directory);
            let creating = drive.start(move || create(&disk, &budget, location, limit));
            let created = creating.wait_briefly(|| {
                patience == Patience::GiveUp || self.drives.has_other_than(directory)
            });
            match created {
                Some(Ok(segment)) => return Ok(segment),
                Some(Err(error)) => {
                    drive.note_failure(&error);
                    errors.push(error);
                }
                None => errors.push(self.give_up(&drive)),
            }
        }
        Err(allocation_error(errors, limit))
    }

    /// Returns the location of a new segment with space for `used` bytes.
    fn location(
        &self,
        base: Position,
        used: u64,
        path: PathBuf,
        directory: u64,
    ) -> SegmentLocation {
        let len = self.drives.segment_len();
        SegmentLocation { base, len, allocated: increment_end(used, len), path, directory }
    }

    /// Returns the directories that can take the segment at `base`, in order of preference.
    pub(crate) fn candidates(&self, base: Position, limit: Limit) -> Vec<Directory> {
        self.candidates_except(base, limit, &[])
    }

    fn candidates_except(&self, base: Position, limit: Limit, avoided: &[u64]) -> Vec<Directory> {
        let mut all = self.drives.all();
        all.retain(|directory| !avoided.contains(&directory.id));
        let has_chosen = all.iter().any(|directory| directory.takes_segments);
        all.retain(|directory| self.drives.is_ready(directory.id));
        if all.iter().any(|directory| directory.takes_segments) {
            all.retain(|directory| directory.takes_segments);
        } else if has_chosen {
            // Those of the last probe are busy or sick by now, so a cold one has to do.
            all.retain(|directory| directory.is_writer() && directory.has_space());
        } else if limit == Limit::Disk {
            all.retain(Directory::is_writer);
        } else {
            return Vec::new();
        }
        let order =
            order(self.options.in_force().placement, base.get() / self.drives.segment_len(), &all);
        order.into_iter().map(|at| all[at].clone()).collect()
    }
}

/// Creates a segment that may grow to `limit` bytes. Its file has no name yet.
fn create(
    disk: &Arc<dyn Disk>,
    budget: &Arc<Budget>,
    location: SegmentLocation,
    limit: u64,
) -> Result<Arc<Segment>> {
    let dir = location.path.parent().expect("a segment file is in a directory");
    let file = create_segment_file(disk.as_ref(), dir, location.len, location.allocated, limit)?;
    Ok(Arc::new(Segment::created(disk, budget, location, file)))
}

fn allocation_error(mut errors: Vec<Error>, segment_len: u64) -> Error {
    if let Some(at) = errors.iter().position(is_out_of_resources) {
        return errors.swap_remove(at);
    }
    let texts: Vec<_> = errors.iter().map(ToString::to_string).collect();
    let text = if texts.is_empty() {
        "no directory can take a new segment".to_owned()
    } else {
        format!("cannot create a segment in any directory: {}", texts.join("; "))
    };
    let any_full = errors.iter().any(|error| error.kind() == ErrorKind::Full);
    let any_offline = errors.iter().any(|error| error.kind() == ErrorKind::Offline);
    let failure = if any_offline { ErrorKind::Offline } else { ErrorKind::Io };
    let kind = if any_full || errors.is_empty() { ErrorKind::Full } else { failure };
    Error::new(kind, text).with_limit(segment_len)
}

#[cfg(test)]
#[path = "allocate_tests.rs"]
mod tests;
