//! The directories of an open store and their health: calls that can be given up, and the way
//! back into use.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::offsets::Position;
use crate::base::sync::{Mutex, MutexGuard};
use crate::directory::drive::{CALL_LIMIT, Depth, Drive, Machine, SLICE};
use crate::directory::health::{RootHealth, Symptom};
use crate::directory::registry::Registry;
use crate::directory::retention::Directory;
use crate::disk::{Disk, DiskActivity, Entry, Lock, Space};
use crate::error::{Error, ErrorKind, Result};
use crate::options::{Options, Role};

/// The directories of an open store: the row of each in the registry, and its `Drive`. Thread-safe.
#[derive(Debug)]
pub struct Drives {
    pub(super) machine: Arc<Machine>,
    /// The locks on the directories by id, so that a copy of the root cannot write there too. Empty
    /// in a read-only store. Held while the directories are changed.
    locks: Mutex<BTreeMap<u64, Lock>>,
    /// Held while the manifests are written, so that no older one replaces a newer one.
    pub(super) writing_manifests: Mutex<()>,
    /// Held only for short times.
    pub(super) state: Mutex<State>,
}

/// The locks on the directories by id. Only the holder may change the directories.
pub(super) type HeldLocks<'a> = MutexGuard<'a, BTreeMap<u64, Lock>>;

#[derive(Debug)]
pub(super) struct State {
    /// True if the registry exists on disk.
    pub(super) is_registered: bool,
    pub(super) registry: Registry,
    /// The drive of each directory of the registry, by id.
    pub(super) drives: BTreeMap<u64, Arc<Drive>>,
    /// The drives of removed directories whose calls may still be running.
    pub(super) removed: Vec<Arc<Drive>>,
    /// The root directory, which takes no segments, but its disk usage counts.
    pub(super) root: Directory,
    pub(super) root_health: RootHealth,
    pub(super) manifests: Manifests,
    /// The result of `describe_early_force` at the last probe.
    pub(super) early_force: Option<String>,
    /// The directories cannot be changed any more.
    pub(super) is_closed: bool,
}

/// What is known about the manifests of the directories.
#[derive(Clone, Debug, Default)]
pub(super) struct Manifests {
    /// The queue ends of the last checkpoint. `None` before the first one.
    pub(super) ends: Option<Vec<u8>>,
    /// Whether the ceilings may be too low. `None` until they are written or given up.
    pub(super) voids_ceilings: Option<bool>,
    /// `None` until it is read.
    pub(super) logged: Option<Logged>,
    /// The [`Logged::changes`] of this process before that.
    pub(super) early_changes: u32,
    /// The highest number of this process. A write that was given up may still happen.
    pub(super) number: u64,
    /// The saved start of the log.
    pub(super) start: Position,
    /// What each directory has, by id, without its number.
    pub(super) written: BTreeMap<u64, Vec<u8>>,
}

/// What the manifests say about the content of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Logged {
    /// From the position of the logged checkpoint to the end of its records. Empty without one.
    pub(crate) checkpoint: Range<Position>,
    /// How often topics were forgotten, or losses have changed, since that checkpoint began.
    pub(crate) changes: u32,
    /// A record was appended that is not a copy of one of another log.
    pub(crate) has_own_records: bool,
    /// The end of the log at the last close, and its latest store time. Records before that end
    /// are durable, unless they are later: the log was truncated then.
    pub(crate) closed: (Position, i64),
}

impl Manifests {
    /// Returns [`Manifests::logged`], which begins as `found`.
    pub(super) fn logged_or(&mut self, found: Logged) -> &mut Logged {
        let changes = found.changes.saturating_add(self.early_changes);
        self.logged.get_or_insert(Logged { changes, ..found })
    }
}

impl State {
    /// Returns all directories. The root comes last.
    pub(super) fn all(&mut self) -> impl Iterator<Item = &mut Directory> {
        self.registry.directories.iter_mut().chain([&mut self.root])
    }
}

impl Drives {
    pub(super) fn new(machine: Arc<Machine>, locks: BTreeMap<u64, Lock>, state: State) -> Self {
        Self {
            machine,
            locks: Mutex::new(locks),
            writing_manifests: Mutex::default(),
            state: Mutex::new(state),
        }
    }

    /// Waits until no change of the directories is running, and excludes other ones.
    ///
    /// # Errors
    /// `Closed`.
    pub(super) fn lock(&self) -> Result<HeldLocks<'_>> {
        let locks = self.locks.lock();
        if self.state.lock().is_closed {
            return Err(Error::new(ErrorKind::Closed, "the store was closed"));
        }
        Ok(locks)
    }

    /// Like [`Drives::lock`], but does not wait, and also succeeds in a closed store.
    pub(super) fn try_lock(&self) -> Option<HeldLocks<'_>> {
        self.locks.try_lock()
    }

    /// Like [`Drives::lock`], and refuses all later changes.
    pub(super) fn close(&self) -> HeldLocks<'_> {
        let locks = self.locks.lock();
        self.state.lock().is_closed = true;
        locks
    }

    pub(super) fn registry(&self) -> Registry {
        self.state.lock().registry.clone()
    }

    pub(super) fn segment_limit(&self, options: &Options) -> u64 {
        self.state.lock().registry.segment_limit(options)
    }

    pub(super) fn segment_len(&self) -> u64 {
        self.state.lock().registry.segment_len
    }

    /// Returns a copy of all directories. The root comes last.
    pub(super) fn all(&self) -> Vec<Directory> {
        self.state.lock().all().map(|directory| directory.clone()).collect()
    }

    /// Returns the directories whose files cannot be read, each with the reason.
    #[must_use]
    pub fn offline(&self) -> Vec<(PathBuf, String)> {
        let mut offline = Vec::new();
        for directory in self.registry().directories {
            if directory.is_missing()
                && let Some(why) = directory.offline
            {
                offline.push((directory.path, why));
            }
        }
        offline
    }

    /// Returns the directory at `path`.
    ///
    /// # Errors
    /// `Invalid` if the store has no such directory.
    pub fn find_path(&self, path: &Path) -> Result<Directory> {
        // The disk of a known path may fail or hang.
        let is_known = self.registry().directories.iter().any(|directory| directory.path == path);
        let stat = if is_known { None } else { self.machine.disk.stat(path)? };
        let path = match stat {
            Some(stat) => stat.canonical,
            None => path.to_owned(),
        };
        for directory in self.registry().directories {
            if directory.path == path {
                return Ok(directory);
            }
        }
        Err(Error::new(ErrorKind::Invalid, "the store has no such directory").at(&path))
    }

    /// Returns the warning of the last probe about the order of the thresholds, if it had one. The
    /// clients of a shared store need it too.
    #[must_use]
    pub fn threshold_warning(&self) -> Option<String> {
        self.state.lock().early_force.clone()
    }

    /// Returns the drive of directory `id`, unless it was removed.
    pub(crate) fn drive(&self, id: u64) -> Option<Arc<Drive>> {
        self.state.lock().drives.get(&id).cloned()
    }

    /// Returns all drives, by the ids of their directories.
    pub(super) fn by_id(&self) -> BTreeMap<u64, Arc<Drive>> {
        self.state.lock().drives.clone()
    }

    /// Returns the disk for the files of directory `id`. Its calls fail with `Offline` while the
    /// path of the directory leads elsewhere.
    #[must_use]
    pub fn disk_of(&self, id: u64) -> Arc<dyn Disk> {
        match self.drive(id) {
            Some(drive) if !self.machine.is_read_only => drive,
            Some(drive) => drive.disk.clone(),
            None => self.machine.disk.clone(),
        }
    }

    /// Returns the errors and flush times of a directory, or of the root.
    #[must_use]
    pub fn activity(&self, directory: &Directory) -> DiskActivity {
        if directory.is_root {
            return self.machine.disk.activity();
        }
        self.drive(directory.id).map(|drive| drive.disk.activity()).unwrap_or_default()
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

    /// Like [`Drives::call`], for `work` that only reads. A frozen disk still serves it.
    pub(crate) fn call_to_read<T: Send + 'static>(
        &self,
        id: u64,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        match self.drive(id) {
            Some(drive) => drive.call_to_read(work),
            None => work(),
        }
    }

    /// Returns true if directory `id` can be written now, as far as is known.
    #[must_use]
    pub fn is_ready(&self, id: u64) -> bool {
        self.drive(id).is_some_and(|drive| drive.is_ready())
    }

    /// Like [`Drives::is_ready`], but first waits a while for the calls that a slow disk has
    /// yet to finish.
    pub(crate) fn becomes_ready(&self, id: u64) -> bool {
        let Some(drive) = self.drive(id) else { return false };
        for _ in 0..CALL_LIMIT.as_millis() / SLICE.as_millis() {
            if !drive.is_online() || !drive.is_busy() || self.state.lock().is_closed {
                break;
            }
            self.pause();
        }
        drive.is_ready()
    }

    /// Lets the calls of other threads progress for a moment.
    pub(crate) fn pause(&self) {
        self.machine.pool.pause(SLICE);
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

    /// Returns the directories whose role lets them take segments, online or not.
    pub(super) fn writers(&self) -> Vec<(Directory, Arc<Drive>)> {
        let state = self.state.lock();
        let mut writers = Vec::new();
        for row in &state.registry.directories {
            if row.has_writing_role()
                && let Some(drive) = state.drives.get(&row.id)
            {
                writers.push((row.clone(), Arc::clone(drive)));
            }
        }
        writers
    }

    /// Returns true if a directory other than `id` has room for a segment, and is ready for it.
    pub(crate) fn has_other_than(&self, id: u64) -> bool {
        let writers = self.writers();
        writers.iter().any(|(row, drive)| row.id != id && row.has_space() && drive.is_ready())
    }

    /// Returns true if the store has another directory, and its root on another disk than directory
    /// `id`.
    #[must_use]
    pub fn can_work_without(&self, id: u64) -> bool {
        self.has_several() && self.drive(id).is_some_and(|drive| drive.is_separate())
    }

    /// Returns true if the store has several directories, or one on another disk than its root.
    #[must_use]
    pub fn may_outlive_root(&self) -> bool {
        self.has_several() || self.has_separate_disk()
    }

    /// Returns true if a directory is on another disk than the root.
    pub(crate) fn has_separate_disk(&self) -> bool {
        self.by_id().values().any(|drive| drive.is_separate())
    }

    /// Returns true if the store has several directories.
    #[must_use]
    pub fn has_several(&self) -> bool {
        self.state.lock().drives.len() > 1
    }

    /// Returns true if no directory is online for new segments, but one may work at the next try.
    /// Appends are then not refused in advance.
    pub(super) fn has_last_resort(&self) -> bool {
        let writers = self.writers();
        if writers.iter().any(|(row, _)| row.is_online()) {
            return false;
        }
        for (_, drive) in &writers {
            if let Some(symptom) = drive.symptom()
                && symptom != Symptom::Absent
            {
                return true;
            }
        }
        false
    }

    /// Returns true if a directory whose role lets it take segments is ready for one.
    pub(super) fn has_ready_writer(&self) -> bool {
        self.writers().iter().any(|(_, drive)| drive.is_ready())
    }

    /// Returns true if such a directory has a call running for which no thread waits.
    pub(super) fn has_busy_writer(&self) -> bool {
        self.writers().iter().any(|(_, drive)| drive.is_busy())
    }

    /// Returns the error for a store in which all such directories are sick.
    pub(super) fn all_sick_error(&self) -> Error {
        let writers = self.writers();
        let errors: Vec<_> =
            writers.iter().map(|(_, drive)| drive.offline_error().to_string()).collect();
        let are_absent = writers.iter().all(|(_, drive)| drive.symptom() == Some(Symptom::Absent));
        let kind = if are_absent { ErrorKind::Offline } else { ErrorKind::Io };
        Error::new(kind, format!("cannot create a segment in any directory: {}", errors.join("; ")))
    }

    /// Checks all directories at the same time. Returns the space of those that answer.
    pub(super) fn check_all(&self, depth: Depth) -> BTreeMap<u64, Space> {
        let mut jobs = Vec::new();
        let mut checks = Vec::new();
        for row in self.registry().directories {
            let is_written = row.role != Role::ReadOnly;
            if let Some(drive) = self.drive(row.id)
                && let Some(check) = drive.start_check(depth, is_written, &mut jobs)
            {
                checks.push((row.id, check));
            }
        }
        self.machine.pool.run_all(jobs);
        let mut slices = 0;
        let mut spaces = BTreeMap::new();
        for (id, check) in checks {
            if let Some(space) = check.finish_check(&mut slices) {
                spaces.insert(id, space);
            }
        }
        spaces
    }

    /// Returns true if directory `id` has been offline since the store was opened, so that nobody
    /// knows which segments it has.
    pub(crate) fn is_unlisted(&self, id: u64) -> bool {
        self.drive(id).is_some_and(|drive| drive.identity().is_none())
    }

    /// Returns true if such a directory is back at its path, with its label.
    pub(crate) fn has_returned(&self, id: u64) -> bool {
        let Some(drive) = self.drive(id) else { return false };
        if !self.is_unlisted(id) {
            return false;
        }
        let found = Arc::clone(&drive);
        matches!(drive.call(move || found.find_returned()), Ok(Some(_)))
    }
}

/// The device and the inode of a directory, and its entries.
type Returned = ((u64, u64), Vec<Entry>);

impl Drive {
    /// Returns the directory at the path if it has the label of this one, but another identity.
    pub(super) fn find_returned(&self) -> Result<Option<Returned>> {
        let disk = &self.disk;
        let Some(stat) = disk.stat(&self.path)? else { return Ok(None) };
        let identity = (stat.device, stat.inode);
        if self.identity() == Some(identity) || !self.has_label()? {
            return Ok(None);
        }
        Ok(Some((identity, disk.list(&self.path)?)))
    }
}
