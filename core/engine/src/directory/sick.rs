//! How a store works with sick directories: calls that can be given up, and the way back into use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::directory::Directories;
use crate::directory::drive::{CALL_LIMIT, Depth, Drive, SLICE};
use crate::directory::health::Symptom;
use crate::directory::ownership::check_ownership;
use crate::directory::retention::Directory;
use crate::disk::{Disk, Entry, Space};
use crate::error::{Error, ErrorKind, Result};
use crate::options::Role;

impl Directories {
    /// Returns the drive of directory `id`, unless it was removed.
    pub(crate) fn drive(&self, id: u64) -> Option<Arc<Drive>> {
        self.state.lock().drives.get(&id).cloned()
    }

    /// Returns all drives, by the ids of their directories.
    pub(super) fn drives(&self) -> BTreeMap<u64, Arc<Drive>> {
        self.state.lock().drives.clone()
    }

    /// Returns the disk for the files of directory `id`. Its calls fail with `Offline` while the
    /// path of the directory leads elsewhere.
    #[must_use]
    pub fn disk_of(&self, id: u64) -> Arc<dyn Disk> {
        match self.drive(id).filter(|_| !self.is_read_only) {
            Some(drive) => drive,
            None => Arc::clone(&self.disk),
        }
    }

    /// Runs `work`, which uses the disk of directory `id`, and waits for it unless that disk hangs.
    /// A disk that is only slow is waited for.
    ///
    /// # Errors
    /// Those of `work`. `Offline` if the disk hangs: `work` may then still run at any later time.
    pub fn call<T: Send + 'static>(
        &self,
        id: u64,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        match self.drive(id) {
            Some(drive) => drive.call(work),
            None => work(),
        }
    }

    /// Like [`Directories::call`], for `work` that only reads. A frozen disk still serves it.
    pub(crate) fn call_to_read<T: Send + 'static>(
        &self,
        id: u64,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let Some(drive) = self.drive(id) else { return work() };
        if drive.is_unresponsive() {
            return Err(drive.offline_error());
        }
        let limit_ms = self.machine.call_limit_ms();
        let may_give_up = || drive.is_unresponsive() || self.machine.clock.steady_ms() >= limit_ms;
        let outcome = drive.start(work).wait(CALL_LIMIT, may_give_up);
        outcome.unwrap_or_else(|| Err(drive.offline_error()))
    }

    /// Returns true if directory `id` can be written now, as far as is known.
    #[must_use]
    pub fn is_ready(&self, id: u64) -> bool {
        self.drive(id).is_some_and(|drive| drive.is_ready())
    }

    /// Like [`Directories::is_ready`], but first waits a while for the calls that a slow disk has
    /// yet to finish.
    pub(crate) fn becomes_ready(&self, id: u64) -> bool {
        let Some(drive) = self.drive(id) else { return false };
        for _ in 0..CALL_LIMIT.as_millis() / SLICE.as_millis() {
            if !drive.is_online() || !drive.is_busy() || self.state.lock().is_closed {
                break;
            }
            self.machine.pool.pause(SLICE);
        }
        drive.is_ready()
    }

    /// Returns true if directory `id` is offline because a call has not returned.
    #[must_use]
    pub fn hangs(&self, id: u64) -> bool {
        self.drive(id).is_some_and(|drive| drive.hangs())
    }

    /// Returns true if even reading the metadata of directory `id` would hang.
    pub(super) fn is_unresponsive(&self, id: u64) -> bool {
        self.drive(id).is_some_and(|drive| drive.is_unresponsive())
    }

    /// Drops `file`, which has no name and is in directory `id`. That frees its blocks, and so
    /// would wait for a frozen disk.
    pub(crate) fn close_unnamed(&self, id: u64, file: impl Send + 'static) {
        let Some(drive) = self.drive(id) else { return };
        let was_busy = drive.is_busy();
        let closing = drive.start(move || {
            drop(file);
            Ok(())
        });
        if !was_busy {
            closing.wait_briefly(|| true);
        }
    }

    /// Takes a directory offline from which a segment has to be moved. Returns true if another one
    /// had to since the directory was last online.
    pub(crate) fn mark_failed(&self, id: u64, why: &Error) -> bool {
        let had_failed = self.drive(id).is_some_and(|drive| drive.note_failed_flush(why));
        self.probe();
        had_failed
    }

    /// Returns the directories whose role lets them take segments, online or not.
    fn writers(&self) -> Vec<(Directory, Arc<Drive>)> {
        let state = self.state.lock();
        let writers = state.registry.directories.iter().filter(|row| row.has_writing_role());
        writers.filter_map(|row| Some((row.clone(), state.drives.get(&row.id)?.clone()))).collect()
    }

    /// Returns true if a directory other than `id` has room for a segment, and is ready for it.
    pub(crate) fn has_other_than(&self, id: u64) -> bool {
        let writers = self.writers();
        writers.iter().any(|(row, drive)| row.id != id && row.has_space() && drive.is_ready())
    }

    /// Tests the sick directories at once, unless one other than `id` is ready for a segment.
    pub(crate) fn revive_other_than(&self, id: u64) {
        if !self.has_other_than(id) {
            self.probe_to(Depth::Revive);
        }
    }

    /// Returns true if the store has another directory, and its root on another disk than directory
    /// `id`.
    pub(crate) fn can_work_without(&self, id: u64) -> bool {
        let is_separate = self.drive(id).is_some_and(|drive| drive.is_separate());
        is_separate && self.has_several()
    }

    /// Returns true if the store has several directories.
    #[must_use]
    pub fn has_several(&self) -> bool {
        self.state.lock().drives.len() > 1
    }

    /// Returns the number of disks that receive segments in turn, as of the last probe.
    pub(crate) fn writing_disks(&self) -> usize {
        self.writing_disks.load(Ordering::Relaxed)
    }

    /// Returns true if no directory is online for new segments, but one may work at the next try.
    /// Appends are then not refused in advance.
    pub(super) fn has_last_resort(&self) -> bool {
        let writers = self.writers();
        let is_present = |drive: &Drive| {
            drive.sickness().is_some_and(|sickness| sickness.symptom != Symptom::Absent)
        };
        writers.iter().all(|(row, _)| !row.is_online())
            && writers.iter().any(|(_, drive)| is_present(drive))
    }

    /// Makes sure that some directory is ready for a segment. If none is, tests the sick ones at
    /// once, and waits for those that hang.
    ///
    /// # Errors
    /// `Io` or `Offline` with the reason of each directory if all are sick, or `Closed`.
    pub fn wait_for_directory(&self) -> Result<()> {
        if self.state.lock().drives.values().all(|drive| drive.is_ready()) {
            return Ok(());
        }
        let is_none_ready = || self.writers().iter().all(|(_, drive)| !drive.is_ready());
        let is_any_busy = || self.writers().iter().any(|(_, drive)| drive.is_busy());
        while is_none_ready() && !self.writers().is_empty() {
            // The probe leaves out a disk that hangs, which may answer right afterwards.
            let was_busy = is_any_busy();
            self.probe_to(Depth::Revive);
            if !is_none_ready() {
                break;
            }
            if self.state.lock().is_closed {
                return Err(Error::new(ErrorKind::Closed, "the store was closed"));
            }
            if !was_busy && !is_any_busy() && is_none_ready() {
                return Err(all_sick(&self.writers()));
            }
            self.machine.pool.pause(SLICE);
        }
        Ok(())
    }

    /// Checks all directories at the same time. Returns the space of those that answer.
    pub(super) fn check_all(&self, depth: Depth) -> BTreeMap<u64, Space> {
        let mut jobs = Vec::new();
        let start = |row: Directory| {
            let is_written = row.role != Role::ReadOnly;
            Some((row.id, self.drive(row.id)?.start_check(depth, is_written, &mut jobs)?))
        };
        let checks: Vec<_> = self.registry().directories.into_iter().filter_map(start).collect();
        self.machine.pool.run_all(jobs);
        let mut slices = 0;
        let finished = checks.into_iter().map(|(id, check)| (id, check.finish_check(&mut slices)));
        finished.filter_map(|(id, space)| Some((id, space?))).collect()
    }

    /// Returns true if directory `id` has been offline since the store was opened, so that nobody
    /// knows which segments it has.
    pub(crate) fn is_unlisted(&self, id: u64) -> bool {
        self.drive(id).is_some_and(|drive| drive.identity().is_none())
    }

    /// Returns true if such a directory is back at its path, with its label.
    pub(crate) fn has_returned(&self, id: u64) -> bool {
        let Some(drive) = self.drive(id).filter(|_| self.is_unlisted(id)) else { return false };
        let found = Arc::clone(&drive);
        matches!(drive.call(move || found.find_returned()), Ok(Some(_)))
    }

    /// Accepts directories that are back under another device or inode number, as a disk is after
    /// it was attached again, and those that were offline when the store was opened. `is_complete`
    /// receives the id and the entries of one, and tells whether they match the log.
    pub fn adopt_returned(&self, is_complete: impl Fn(u64, &[Entry]) -> bool) {
        let Some(mut locks) = self.locks.try_lock() else { return };
        for row in self.registry().directories.iter().filter(|row| row.is_missing()) {
            let Some(drive) = self.drive(row.id) else { continue };
            let found = Arc::clone(&drive);
            let Ok(Some((identity, entries))) = drive.call(move || found.find_returned()) else {
                continue;
            };
            if self.state.lock().is_closed || !is_complete(row.id, &entries) {
                continue;
            }
            if !self.is_read_only {
                let owned = check_ownership(self.disk.as_ref(), &self.root, &row.path, false);
                let Ok(lock) = owned.and_then(|()| self.disk.lock(&row.path)) else { continue };
                locks.insert(row.id, lock);
            }
            drive.set_identity(identity);
        }
    }
}

/// The device and the inode of a directory, and its entries.
type Returned = ((u64, u64), Vec<Entry>);

impl Drive {
    /// Returns the directory at the path if it has the label of this one, but another identity.
    fn find_returned(&self) -> Result<Option<Returned>> {
        let disk = &self.machine.disk;
        let Some(stat) = disk.stat(&self.path)? else { return Ok(None) };
        let identity = (stat.device, stat.inode);
        if self.identity() == Some(identity) || !self.has_label()? {
            return Ok(None);
        }
        Ok(Some((identity, disk.list(&self.path)?)))
    }
}

fn all_sick(writers: &[(Directory, Arc<Drive>)]) -> Error {
    let errors: Vec<_> =
        writers.iter().map(|(_, drive)| drive.offline_error().to_string()).collect();
    let is_absent = |drive: &Drive| {
        drive.sickness().is_some_and(|sickness| sickness.symptom == Symptom::Absent)
    };
    let are_absent = writers.iter().all(|(_, drive)| is_absent(drive));
    let kind = if are_absent { ErrorKind::Offline } else { ErrorKind::Io };
    Error::new(kind, format!("cannot create a segment in any directory: {}", errors.join("; ")))
}
