//! A wrapper around any disk that injects planned faults.
//!
//! There are two kinds. A [`Fault`] is allowed by the contract of [`Disk`]: an operation returns an
//! error. The engine must survive it. A [`SilentFault`] breaks the contract: an operation returns
//! success without doing its work. No engine can survive that; silent faults prove that the
//! simulator's checks would detect a broken engine.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier, Mutex, MutexGuard, Weak};

use spanlog::internal::disk::{
    Access, Clock, Disk, Entry, File, FileSystem, Lock, Map, MemDisk, Presence, Space, Stat,
};
use spanlog::internal::{Limits, Pool};
use spanlog::{Error, ErrorKind, Result};

use crate::scheduler::Scheduler;

/// Every operation of [`Disk`] and [`File`] that can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// [`Disk::make_dir`] and [`Disk::make_dir_unsynced`].
    MakeDir,
    /// [`Disk::stat`].
    Stat,
    /// [`Disk::list`].
    List,
    /// [`Disk::sync_dir`] and [`FileSystem::sync`].
    SyncDir,
    /// [`Disk::space`].
    Space,
    /// [`Disk::label`] and [`Disk::manifest`].
    Label,
    /// [`Disk::set_label`] and [`Disk::set_manifest`].
    SetLabel,
    /// [`Disk::lock`].
    Lock,
    /// [`Disk::create`].
    Create,
    /// [`Disk::open`].
    Open,
    /// [`Disk::read`].
    Read,
    /// [`Disk::replace`].
    Replace,
    /// [`Disk::rename`].
    Rename,
    /// [`Disk::remove`].
    Remove,
    /// [`File::reserve`].
    Reserve,
    /// [`File::link`].
    Link,
    /// [`File::map`].
    Map,
    /// [`File::write_at`].
    WriteAt,
    /// [`File::read_at`].
    ReadAt,
    /// [`File::zero`].
    Zero,
    /// [`File::sync`].
    Sync,
    /// [`File::next_data`].
    NextData,
}

impl Operation {
    /// All operations.
    pub const ALL: [Self; 22] = [
        Self::MakeDir,
        Self::Stat,
        Self::List,
        Self::SyncDir,
        Self::Space,
        Self::Label,
        Self::SetLabel,
        Self::Lock,
        Self::Create,
        Self::Open,
        Self::Read,
        Self::Replace,
        Self::Rename,
        Self::Remove,
        Self::Reserve,
        Self::Link,
        Self::Map,
        Self::WriteAt,
        Self::ReadAt,
        Self::Zero,
        Self::Sync,
        Self::NextData,
    ];

    /// Returns true if the operation needs disk space, so it can fail on a full disk.
    #[must_use]
    pub fn takes_space(self) -> bool {
        matches!(
            self,
            Self::MakeDir
                | Self::SetLabel
                | Self::Lock
                | Self::Create
                | Self::Replace
                | Self::Reserve
                | Self::Link
                | Self::WriteAt
        )
    }

    /// Returns true if the operation changes files or directories.
    #[must_use]
    pub fn changes(self) -> bool {
        self.takes_space() || matches!(self, Self::Rename | Self::Remove | Self::Zero)
    }
}

/// How an operation fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The disk is full.
    Full,
    /// The process is out of memory.
    Memory,
    /// Any other I/O error.
    Io,
    /// The process has no free file descriptor.
    Descriptor,
    /// The file exceeds the process's file size limit.
    Length,
}

impl Failure {
    /// Returns the `errno` of a process limit.
    fn raw_os_error(self) -> Option<i32> {
        match self {
            Self::Memory => Some(libc::ENOMEM),
            Self::Descriptor => Some(libc::EMFILE),
            Self::Length => Some(libc::EFBIG),
            Self::Full | Self::Io => None,
        }
    }
}

/// One planned failure.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// The operation that fails; `None` for any.
    pub operation: Option<Operation>,
    /// Which of the next calls fails, from 1.
    pub nth: u64,
    /// How the operation fails.
    pub failure: Failure,
    /// True if every later call fails too, as if the process ended there.
    pub persistent: bool,
}

/// An operation that returns success without doing its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SilentFault {
    /// [`File::sync`] makes nothing durable.
    Sync,
    /// [`Disk::sync_dir`] makes no name durable.
    SyncDir,
    /// [`File::zero`] leaves every byte as it was.
    Zero,
}

/// The unit in which a disk becomes unreadable.
pub const SECTOR_BYTES: u64 = 512;

/// Faults that last. Each affects everything below a path.
#[derive(Clone, Debug, Default)]
pub struct Conditions {
    /// Disks on which every operation fails, except those that the operating system answers from
    /// memory: [`Disk::stat`], and reading or mapping an open file.
    pub failing: Vec<PathBuf>,
    /// Those of the failing disks whose file systems have shut down. They also refuse to read or
    /// map an open file.
    pub shut_down: Vec<PathBuf>,
    /// True if clean pages have left the cache. Existing mappings of a file system that has shut
    /// down cannot load them.
    pub is_evicted: bool,
    /// A file, and the offset of a sector in it that cannot be read, not even through a mapping.
    pub bad_sector: Option<(PathBuf, u64)>,
    /// That sector stays with its file when the file is renamed, and ends with it.
    pub bad_sector_moves: bool,
    /// That sector ends when its whole page is written.
    pub bad_sector_heals: bool,
    /// Like `bad_sector`, but the cache still has its bytes.
    pub cached_bad_sector: Option<(PathBuf, u64)>,
    /// A mount point that shows an empty directory of another disk. Open files still work.
    pub unmounted: Option<PathBuf>,
    /// Disks that another program has filled, and their usage in percent.
    pub filled: Option<(PathBuf, u64)>,
    /// Directories in which no block can be written or reserved, although their disks report free
    /// space: they have reached a quota.
    pub over_quota: Vec<PathBuf>,
    /// A directory whose files are listed with a quarter of their blocks, as on ZFS.
    pub compressed: Option<PathBuf>,
    /// A file that cannot be opened for writing, because it belongs to another user. It can be
    /// removed.
    pub protected: Option<PathBuf>,
    /// A directory of another user. Nothing below it can be created, renamed, removed or written.
    pub foreign: Option<PathBuf>,
    /// A directory whose names cannot be flushed.
    pub unflushable: Option<PathBuf>,
}

impl Conditions {
    /// Returns true if `path` is on a failing disk.
    #[must_use]
    pub fn is_failing(&self, path: &Path) -> bool {
        self.failing.iter().any(|dir| path.starts_with(dir))
    }

    /// Returns the bytes of a file that are neither cached nor readable, unless they are dirty.
    fn unreadable(&self, path: &Path) -> Option<(PathBuf, Range<u64>)> {
        if self.is_evicted && self.shut_down.iter().any(|dir| path.starts_with(dir)) {
            return Some((path.to_owned(), 0..u64::MAX));
        }
        let (path, at) = self.bad_sector.clone().filter(|(bad, _)| bad == path)?;
        Some((path, at..at + SECTOR_BYTES))
    }

    /// Returns the new conditions if a write to a file of `len` bytes heals the bad sector.
    fn after_write(&self, path: &Path, written: Range<u64>, len: u64) -> Option<Self> {
        let (bad, at) = self.bad_sector.as_ref().filter(|_| self.bad_sector_heals)?;
        let page = at / 4096 * 4096;
        let is_healed = bad == path && written.start <= page && len.min(page + 4096) <= written.end;
        is_healed.then(|| Self { bad_sector: None, ..self.clone() })
    }

    /// Returns true if `path` is the empty mount point, or below it.
    #[must_use]
    pub fn is_unmounted(&self, path: &Path) -> bool {
        self.unmounted.as_ref().is_some_and(|dir| path.starts_with(dir))
    }
}

impl Fault {
    /// Returns true for the fault of [`FaultDisk::fail_from`].
    fn ends_process(&self) -> bool {
        self.operation.is_none() && self.persistent
    }
}

#[derive(Debug, Default)]
struct Plan {
    faults: Vec<Fault>,
    fired: Vec<Operation>,
    read_bytes: u64,
    longest_buffer: usize,
    counts: [u64; Operation::ALL.len()],
    silent_fault: Option<SilentFault>,
    sparse: bool,
    has_writer: bool,
    limits: Option<Limits>,
    failed_flushes: Vec<PathBuf>,
    flushed_after_failure: Option<PathBuf>,
    paused: Option<(Operation, Arc<Barrier>)>,
    /// The clock that flushes advance, and the bytes that they write per millisecond.
    speed: Option<(Arc<Clock>, u64)>,
    /// The clock that each flush below one of the paths advances, and by how many milliseconds.
    latency: Option<(Arc<Clock>, Vec<PathBuf>, i64)>,
    unreadable: Option<PathBuf>,
    conditions: Conditions,
    /// The mappings to which the conditions apply, each with the path of its file.
    maps: Vec<(Arc<Mutex<PathBuf>>, Weak<Map>)>,
    scheduler: Option<Arc<Scheduler>>,
    below_mount_point: Option<PathBuf>,
    /// The number of calls that have replaced or removed each file.
    changed: BTreeMap<PathBuf, u64>,
}

impl Plan {
    fn count(&mut self, operation: Operation) {
        self.counts[operation as usize] += 1;
    }

    fn note_buffer(&mut self, bytes: &[u8]) {
        self.longest_buffer = self.longest_buffer.max(bytes.len());
    }

    /// Returns the failure of a call for the file with an unreadable sector.
    fn bad_sector(&mut self, operation: Operation, path: &Path) -> Option<Failure> {
        self.unreadable.as_ref().filter(|unreadable| *unreadable == path)?;
        self.unreadable.take_if(|_| matches!(operation, Operation::Remove | Operation::Replace));
        matches!(operation, Operation::Read | Operation::ReadAt | Operation::Map)
            .then_some(Failure::Io)
    }

    /// Applies the conditions to a call, and returns its failure.
    fn apply_conditions(&self, operation: Operation, path: &Path) -> Option<Failure> {
        let conditions = &self.conditions;
        if matches!(operation, Operation::WriteAt | Operation::Reserve)
            && conditions.over_quota.iter().any(|dir| path.starts_with(dir))
        {
            return Some(Failure::Full);
        }
        let has_bad_sector = conditions.bad_sector.as_ref().is_some_and(|(bad, _)| bad == path);
        let fails = match operation {
            Operation::Stat => false,
            Operation::Read if has_bad_sector => true,
            Operation::SyncDir if conditions.unflushable.as_deref() == Some(path) => true,
            Operation::ReadAt | Operation::Map => {
                conditions.shut_down.iter().any(|dir| path.starts_with(dir))
            }
            _ => conditions.is_failing(path),
        };
        fails.then_some(Failure::Io)
    }

    /// Advances the plan by one call and returns the failure planned for it.
    fn due(&mut self, operation: Operation) -> Option<Failure> {
        let mut due = None;
        for fault in &mut self.faults {
            if fault.operation.is_none_or(|planned| planned == operation) && fault.nth > 0 {
                fault.nth -= 1;
                if fault.nth == 0 {
                    due = Some(fault.failure);
                    fault.nth = u64::from(fault.persistent);
                }
            }
        }
        self.faults.retain(|fault| fault.nth > 0);
        if due.is_some() {
            self.fired.push(operation);
        }
        due
    }
}

/// A disk with planned faults. Clones share the plan and the counters.
#[derive(Clone, Debug)]
pub struct FaultDisk {
    inner: Arc<Mutex<Arc<dyn Disk>>>,
    plan: Arc<Mutex<Plan>>,
}

/// A file of a [`FaultDisk`].
#[derive(Debug)]
struct FaultFile {
    inner: Arc<dyn File>,
    disk: FaultDisk,
    access: Access,
    /// The path of the file, or of its directory while it has no name.
    path: Arc<Mutex<PathBuf>>,
    /// A flush failed, so the file must not be flushed again.
    failed: AtomicBool,
}

impl FaultDisk {
    /// Creates a disk that forwards every call to `inner` and counts it.
    #[must_use]
    pub fn new(inner: Arc<dyn Disk>) -> Self {
        Self { inner: Arc::new(Mutex::new(inner)), plan: Arc::default() }
    }

    fn inner(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.inner.lock().expect("the disk's lock is never poisoned"))
    }

    /// Forwards later calls to another disk. Open files stay on the old one.
    pub fn switch_to(&self, inner: Arc<dyn Disk>) {
        *self.inner.lock().expect("the disk's lock is never poisoned") = inner;
    }

    fn plan(&self) -> MutexGuard<'_, Plan> {
        self.plan.lock().expect("the plan's lock is never poisoned")
    }

    /// Adds a fault to the plan.
    pub fn fail(&self, fault: Fault) {
        self.plan().faults.push(fault);
    }

    /// Fails the `nth` call of `operation` from now, once.
    pub fn fail_nth(&self, operation: Operation, nth: u64, failure: Failure) {
        self.fail(Fault { operation: Some(operation), nth, failure, persistent: false });
    }

    /// Fails every call from the `nth` from now, as if the process ended there.
    pub fn fail_from(&self, nth: u64) {
        self.fail(Fault { operation: None, nth, failure: Failure::Io, persistent: true });
    }

    /// Fails every operation below `dir`, as if a mounted disk died.
    pub fn kill_disk(&self, dir: &Path) {
        self.plan().conditions.failing = vec![dir.to_owned()];
    }

    /// Replaces the faults that last.
    pub fn set_conditions(&self, conditions: Conditions) {
        let plan = &mut *self.plan();
        plan.maps.retain(|(_, map)| map.strong_count() > 0);
        for (path, map) in &plan.maps {
            if let Some(map) = map.upgrade() {
                MemDisk::set_unreadable(&map, conditions.unreadable(&path.lock().unwrap()));
            }
        }
        plan.conditions = conditions;
    }

    /// Lets `scheduler` run the calls of the stores that are opened from now on, and delay all.
    pub fn set_scheduler(&self, scheduler: &Arc<Scheduler>) {
        self.plan().scheduler = Some(Arc::clone(scheduler));
    }

    /// Makes each [`File::sync_range`] advance a manual clock by the time that its bytes take.
    pub fn set_speed(&self, clock: &Arc<Clock>, bytes_per_ms: u64) {
        self.plan().speed = Some((Arc::clone(clock), bytes_per_ms));
    }

    /// Makes each flush of a file below one of `dirs` advance a manual clock by `time_ms`.
    pub fn set_latency(&self, clock: &Arc<Clock>, dirs: &[&str], time_ms: i64) {
        let dirs = dirs.iter().map(PathBuf::from).collect();
        self.plan().latency = Some((Arc::clone(clock), dirs, time_ms));
    }

    /// Removes every planned fault.
    pub fn heal(&self) {
        self.plan().faults.clear();
    }

    /// Sets or removes a silent fault.
    pub fn set_silent_fault(&self, fault: Option<SilentFault>) {
        self.plan().silent_fault = fault;
    }

    /// Sets whether blocks cannot be reserved, as on ext2.
    pub fn set_sparse(&self, sparse: bool) {
        self.plan().sparse = sparse;
    }

    /// Returns the number of bytes that were read from open files, other than through mappings.
    #[must_use]
    pub fn read_bytes(&self) -> u64 {
        self.plan().read_bytes
    }

    /// Returns the length of the longest read or write of an open file since the last call.
    #[must_use]
    pub fn take_longest_buffer(&self) -> usize {
        std::mem::take(&mut self.plan().longest_buffer)
    }

    /// Replaces the limits of the inner disk.
    pub fn set_limits(&self, limits: Limits) {
        self.plan().limits = Some(limits);
    }

    /// Returns the operations that failed so far because of the plan.
    #[must_use]
    pub fn fired(&self) -> Vec<Operation> {
        self.plan().fired.clone()
    }

    /// Returns true if a flush of the file at `path` has failed.
    #[must_use]
    pub fn has_failed_flush(&self, path: &Path) -> bool {
        self.plan().failed_flushes.iter().any(|failed| failed == path)
    }

    /// Returns a file that was flushed again after a failed flush, which the engine must never do.
    #[must_use]
    pub fn flushed_after_failure(&self) -> Option<PathBuf> {
        self.plan().flushed_after_failure.clone()
    }

    /// Says that another process writes the files. Linux also tells that one of a failed flush, and
    /// it then writes the pages again. So such a flush loses none.
    pub fn set_has_writer(&self) {
        self.plan().has_writer = true;
    }

    /// Returns a path below the empty mount point at which a file was to be created.
    #[must_use]
    pub fn below_mount_point(&self) -> Option<PathBuf> {
        self.plan().below_mount_point.clone()
    }

    /// Returns the number of calls of `operation`.
    #[must_use]
    pub fn count(&self, operation: Operation) -> u64 {
        self.plan().counts[operation as usize]
    }

    /// Returns the number of calls of all operations.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.plan().counts.iter().sum()
    }

    /// Returns the number of calls that change files or directories.
    #[must_use]
    pub fn changes(&self) -> u64 {
        Operation::ALL.iter().filter(|op| op.changes()).map(|op| self.count(*op)).sum()
    }

    /// Returns how many of these have replaced or removed the file at `path`.
    #[must_use]
    pub fn changes_of(&self, path: &Path) -> u64 {
        self.plan().changed.get(path).copied().unwrap_or(0)
    }

    /// Returns how often files in `dir` were mapped. Requires: no conditions were set.
    #[must_use]
    pub fn maps_in(&self, dir: &Path) -> u64 {
        let plan = self.plan();
        plan.maps.iter().filter(|(path, _)| path.lock().unwrap().starts_with(dir)).count() as u64
    }

    /// Pauses the next call of `operation`: it waits at the returned two-thread barrier twice.
    #[must_use]
    pub fn pause(&self, operation: Operation) -> Arc<Barrier> {
        let barrier = Arc::new(Barrier::new(2));
        self.plan().paused = Some((operation, Arc::clone(&barrier)));
        barrier
    }

    /// Fails all reads of a file, as a bad sector does, until the file is removed or replaced.
    pub fn fail_reads(&self, path: &Path) {
        self.plan().unreadable = Some(path.to_owned());
    }

    /// See [`Conditions::foreign`].
    fn check_owner(&self, path: &Path) -> Result<()> {
        if self.plan().conditions.foreign.as_ref().is_some_and(|dir| path.starts_with(dir)) {
            return Err(Error::io("change", path, io::Error::from_raw_os_error(libc::EACCES)));
        }
        Ok(())
    }

    /// Returns true if calls fail because the process has ended, or is about to.
    fn is_killed(&self) -> bool {
        self.plan().faults.iter().any(Fault::ends_process)
    }

    fn has_silent_fault(&self, fault: SilentFault) -> bool {
        self.plan().silent_fault == Some(fault)
    }

    /// Counts a call and returns the error that the plan has for it.
    fn enter(&self, operation: Operation, path: &Path) -> Result<()> {
        let scheduler = self.plan().scheduler.clone();
        if let Some(scheduler) = scheduler {
            scheduler.hold_up(operation, path);
        }
        let (due, paused) = {
            let mut plan = self.plan();
            plan.count(operation);
            let dead = plan.apply_conditions(operation, path);
            let dead = dead.or(plan.bad_sector(operation, path));
            (plan.due(operation).or(dead), plan.paused.take_if(|(paused, _)| *paused == operation))
        };
        if let Some((_, barrier)) = paused {
            barrier.wait();
            barrier.wait();
        }
        let Some(failure) = due else { return Ok(()) };
        log::debug!("{operation:?} fails: {}", path.display());
        if let Some(code) = failure.raw_os_error() {
            return Err(Error::io(
                "run an operation (injected fault)",
                path,
                io::Error::from_raw_os_error(code),
            ));
        }
        let kind = match failure {
            Failure::Full if operation.takes_space() => ErrorKind::Full,
            _ => ErrorKind::Io,
        };
        Err(Error::new(kind, format!("injected fault: {operation:?}")).at(path))
    }

    /// Like [`FaultDisk::enter`], for a call that finds its file by `path`.
    fn enter_path(&self, operation: Operation, path: &Path) -> Result<()> {
        // A call that waits for its disk has already found it.
        let is_unmounted = self.is_unmounted(path);
        self.enter(operation, path)?;
        if !is_unmounted {
            return Ok(());
        }
        // An empty mount point has no folder in which a mirror could get its name.
        let names_mirror = operation == Operation::Link
            && path.parent().is_some_and(|folder| folder.ends_with(".spanlog/mirror"));
        if matches!(operation, Operation::Create | Operation::Link) && !names_mirror {
            self.plan().below_mount_point = Some(path.to_owned());
        }
        Err(Error::io("find a file of an unmounted disk", path, io::ErrorKind::NotFound.into()))
    }

    fn is_unmounted(&self, path: &Path) -> bool {
        self.plan().conditions.is_unmounted(path)
    }

    fn wrap(&self, inner: Arc<dyn File>, path: &Path, access: Access) -> Arc<dyn File> {
        let disk = self.clone();
        let path = Arc::new(Mutex::new(path.to_owned()));
        Arc::new(FaultFile { inner, disk, access, path, failed: AtomicBool::new(false) })
    }
}

impl Disk for FaultDisk {
    fn make_dir(&self, dir: &Path) -> Result<()> {
        self.enter_path(Operation::MakeDir, dir)?;
        self.inner().make_dir(dir)
    }

    fn make_dir_unsynced(&self, dir: &Path) -> Result<()> {
        self.enter_path(Operation::MakeDir, dir)?;
        self.inner().make_dir_unsynced(dir)
    }

    fn confirm_lock(&self, dir: &Path) -> Result<()> {
        self.inner().confirm_lock(dir)
    }

    fn prepare_dir(&self, dir: &Path) -> Result<()> {
        self.inner().prepare_dir(dir)
    }

    fn stat(&self, path: &Path) -> Result<Option<Stat>> {
        self.enter(Operation::Stat, path)?;
        let stat = self.inner().stat(path)?;
        if !self.is_unmounted(path) {
            return Ok(stat);
        }
        let is_mount_point = self.plan().conditions.unmounted.as_deref() == Some(path);
        Ok(stat.filter(|_| is_mount_point).map(|stat| Stat { device: 0, inode: 0, ..stat }))
    }

    // It precedes another operation on the same disk, which gets the faults.
    fn identity(&self, path: &Path) -> Result<Option<(u64, u64)>> {
        if self.is_unmounted(path) { Ok(None) } else { self.inner().identity(path) }
    }

    fn list(&self, dir: &Path) -> Result<Vec<Entry>> {
        self.enter(Operation::List, dir)?;
        if self.is_unmounted(dir) {
            return Ok(Vec::new());
        }
        let mut entries = self.inner().list(dir)?;
        if self.plan().conditions.compressed.as_deref() == Some(dir) {
            for entry in &mut entries {
                entry.allocated /= 4;
            }
        }
        Ok(entries)
    }

    fn sync_dir(&self, dir: &Path) -> Result<()> {
        self.enter_path(Operation::SyncDir, dir)?;
        if self.has_silent_fault(SilentFault::SyncDir) {
            Ok(())
        } else {
            self.inner().sync_dir(dir)
        }
    }

    fn open_file_system(&self, dir: &Path) -> Option<FileSystem> {
        let inner = self.inner().open_file_system(dir)?;
        let disk = self.clone();
        let dir = dir.to_owned();
        let sync = move || disk.enter_path(Operation::SyncDir, &dir).is_ok() && inner.sync();
        Some(FileSystem::new(sync))
    }

    fn space(&self, path: &Path) -> Result<Space> {
        self.enter(Operation::Space, path)?;
        let filled = self.plan().conditions.filled.clone();
        match filled.filter(|(dir, _)| path.starts_with(dir)) {
            Some((_, percent)) => {
                Ok(Space { used: percent << 30, available: (100 - percent) << 30 })
            }
            None => self.inner().space(path),
        }
    }

    fn progress(&self, _path: &Path, device: u64) -> Option<u64> {
        let scheduler = self.plan().scheduler.clone()?;
        let (mount, progress) = scheduler.progress()?;
        (self.inner().stat(&mount).ok()??.device == device).then_some(progress)
    }

    fn whole_disk(&self, path: &Path, device: u64) -> Option<u64> {
        self.inner().whole_disk(path, device)
    }

    fn is_read_only(&self, path: &Path) -> bool {
        self.inner().is_read_only(path)
    }

    fn label(&self, dir: &Path) -> Result<Option<String>> {
        self.enter(Operation::Label, dir)?;
        if self.is_unmounted(dir) { Ok(None) } else { self.inner().label(dir) }
    }

    fn set_label(&self, dir: &Path, label: Option<&str>) -> Result<()> {
        self.enter_path(Operation::SetLabel, dir)?;
        self.inner().set_label(dir, label)
    }

    fn manifest(&self, dir: &Path) -> Result<Option<Vec<u8>>> {
        self.enter(Operation::Label, dir)?;
        if self.is_unmounted(dir) { Ok(None) } else { self.inner().manifest(dir) }
    }

    fn set_manifest(&self, dir: &Path, bytes: &[u8]) -> Result<()> {
        self.enter_path(Operation::SetLabel, dir)?;
        self.inner().set_manifest(dir, bytes)
    }

    fn lock(&self, path: &Path) -> Result<Lock> {
        self.enter_path(Operation::Lock, path)?;
        self.inner().lock(path)
    }

    fn create(&self, dir: &Path, len: u64) -> Result<Arc<dyn File>> {
        self.enter_path(Operation::Create, dir)?;
        self.check_owner(dir)?;
        Ok(self.wrap(self.inner().create(dir, len)?, dir, Access::Write))
    }

    fn open(&self, path: &Path, access: Access) -> Result<Arc<dyn File>> {
        self.enter_path(Operation::Open, path)?;
        if access == Access::Write && self.plan().conditions.protected.as_deref() == Some(path) {
            return Err(Error::io("open file", path, io::Error::from_raw_os_error(libc::EACCES)));
        }
        if access == Access::Write {
            self.check_owner(path)?;
        }
        Ok(self.wrap(self.inner().open(path, access)?, path, access))
    }

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        self.enter(Operation::Read, path)?;
        self.inner().read(path)
    }

    fn replace(&self, path: &Path, bytes: &[u8]) -> Result<()> {
        *self.plan().changed.entry(path.to_owned()).or_default() += 1;
        self.enter_path(Operation::Replace, path)?;
        self.inner().replace(path, bytes)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.enter_path(Operation::Rename, from)?;
        self.check_owner(from)?;
        self.inner().rename(from, to)?;
        let conditions = &mut self.plan().conditions;
        if conditions.bad_sector_moves
            && let Some((path, _)) = &mut conditions.bad_sector
            && path == from
        {
            to.clone_into(path);
        }
        Ok(())
    }

    fn rename_over(&self, from: &Path, to: &Path) -> Result<()> {
        self.enter_path(Operation::Rename, from)?;
        self.inner().rename_over(from, to)
    }

    fn remove(&self, path: &Path) -> Result<()> {
        // A call that hangs is not counted until it continues.
        let entered = self.enter_path(Operation::Remove, path);
        *self.plan().changed.entry(path.to_owned()).or_default() += 1;
        entered?;
        self.check_owner(path)?;
        self.plan().conditions.protected.take_if(|protected| protected == path);
        self.inner().remove(path)?;
        let conditions = &mut self.plan().conditions;
        if conditions.bad_sector_moves {
            conditions.bad_sector.take_if(|(bad, _)| bad == path);
        }
        Ok(())
    }

    fn new_pool(&self) -> Arc<dyn Pool> {
        match self.plan().scheduler.clone() {
            Some(scheduler) => scheduler,
            None => self.inner().new_pool(),
        }
    }

    fn limits(&self) -> Limits {
        let limits = self.plan().limits;
        limits.unwrap_or_else(|| self.inner().limits())
    }
}

impl FaultFile {
    fn path(&self) -> PathBuf {
        self.path.lock().unwrap().clone()
    }

    fn enter(&self, operation: Operation) -> Result<()> {
        self.disk.enter(operation, &self.path())
    }

    /// Fails if a read of `bytes` at offset `at` touches the `bad` sector.
    fn check_sector(&self, bad: Option<&(PathBuf, u64)>, at: u64, bytes: &[u8]) -> Result<()> {
        if let Some((path, sector)) = bad
            && *path == self.path()
            && at < sector + SECTOR_BYTES
            && *sector < at + bytes.len() as u64
        {
            return Err(Error::io("read file", path, io::Error::from_raw_os_error(libc::EIO)));
        }
        Ok(())
    }

    fn flush(&self, flush: impl FnOnce() -> Result<()>) -> Result<()> {
        if self.failed.load(Ordering::Relaxed) {
            self.disk.plan().flushed_after_failure = Some(self.path());
        }
        let latency = self.disk.plan().latency.clone();
        if let Some((clock, dirs, time_ms)) = latency
            && dirs.iter().any(|dir| self.path().starts_with(dir))
        {
            clock.advance(time_ms);
        }
        let is_silent = self.disk.has_silent_fault(SilentFault::Sync);
        let outcome =
            self.enter(Operation::Sync).and_then(|()| if is_silent { Ok(()) } else { flush() });
        // A reader that finds the file system read-only has started no write, and has lost none.
        let is_refused = outcome.as_ref().is_err_and(|error| {
            error.io_error().is_some_and(|error| error.kind() == io::ErrorKind::ReadOnlyFilesystem)
        });
        if outcome.is_err() && !(is_refused && self.access == Access::Read) {
            self.failed.store(true, Ordering::Relaxed);
            let path = self.path();
            self.disk.plan().failed_flushes.push(path);
            let has_writer = self.disk.plan().has_writer;
            if !self.disk.is_killed()
                && !has_writer
                && let Ok(map) = self.inner.map(Access::Read)
            {
                MemDisk::fail_writeback(&map);
            }
        }
        outcome
    }

    fn enter_read(&self, at: u64, bytes: &[u8]) -> Result<()> {
        self.enter(Operation::ReadAt)?;
        self.disk.plan().read_bytes += bytes.len() as u64;
        self.disk.plan().note_buffer(bytes);
        self.check_sector(self.disk.plan().conditions.bad_sector.as_ref(), at, bytes)
    }
}

impl File for FaultFile {
    fn len_bytes(&self) -> u64 {
        self.inner.len_bytes()
    }

    fn is_reserved(&self) -> bool {
        self.inner.is_reserved()
    }

    fn reserve_range(&self, range: Range<u64>) -> Result<bool> {
        self.enter(Operation::Reserve)?;
        if self.disk.plan().sparse { Ok(false) } else { self.inner.reserve_range(range) }
    }

    fn release_from(&self, from: u64) -> Result<()> {
        self.enter(Operation::Zero)?;
        self.inner.release_from(from)
    }

    fn allocated_bytes(&self) -> Result<u64> {
        self.inner.allocated_bytes()
    }

    fn link(&self, path: &Path) -> Result<()> {
        let is_unmounted = self.disk.is_unmounted(path);
        self.enter(Operation::Link)?;
        if is_unmounted {
            return self.disk.enter_path(Operation::Link, path);
        }
        self.inner.link(path)?;
        path.clone_into(&mut self.path.lock().unwrap());
        Ok(())
    }

    fn presence(&self, path: &Path) -> Presence {
        match self.inner.presence(path) {
            Presence::Present if self.disk.is_unmounted(path) => Presence::Elsewhere,
            presence => presence,
        }
    }

    fn map(&self, access: Access) -> Result<Arc<Map>> {
        self.enter(Operation::Map)?;
        let map = self.inner.map(access)?;
        let mut plan = self.disk.plan();
        MemDisk::set_unreadable(&map, plan.conditions.unreadable(&self.path()));
        plan.maps.push((Arc::clone(&self.path), Arc::downgrade(&map)));
        Ok(map)
    }

    /// An injected fault leaves the first half of the bytes written, like a disk that becomes full.
    /// A failing disk accepts none.
    fn write_at(&self, at: u64, bytes: &[u8]) -> Result<()> {
        self.disk.plan().note_buffer(bytes);
        if let Err(error) = self.enter(Operation::WriteAt) {
            if self.disk.plan().conditions.is_failing(&self.path()) {
                return Err(error);
            }
            let is_killed = self.disk.is_killed();
            // The kernel notices that a process was killed only between two pages.
            let middle = at + bytes.len() as u64 / 2;
            let end = if is_killed { at.max(middle / 4096 * 4096) } else { middle };
            self.inner.write_at(at, &bytes[..(end - at) as usize])?;
            return Err(error);
        }
        let conditions = self.disk.plan().conditions.after_write(
            &self.path(),
            at..at + bytes.len() as u64,
            self.len_bytes(),
        );
        if let Some(conditions) = conditions {
            self.disk.set_conditions(conditions);
        }
        self.inner.write_at(at, bytes)
    }

    fn read_at(&self, at: u64, bytes: &mut [u8]) -> Result<()> {
        self.enter_read(at, bytes)?;
        self.inner.read_at(at, bytes)
    }

    fn read_uncached(&self, at: u64, bytes: &mut [u8]) -> Result<()> {
        self.check_sector(self.disk.plan().conditions.cached_bad_sector.as_ref(), at, bytes)?;
        self.enter_read(at, bytes)?;
        self.inner.read_uncached(at, bytes)
    }

    fn zero(&self, from: u64, to: u64) -> Result<()> {
        self.enter(Operation::Zero)?;
        if self.disk.has_silent_fault(SilentFault::Zero) {
            Ok(())
        } else {
            self.inner.zero(from, to)
        }
    }

    fn sync(&self) -> Result<()> {
        self.flush(|| self.inner.sync())
    }

    fn sync_range(&self, map: &Map, range: Range<u64>) -> Result<()> {
        if let Some((clock, bytes_per_ms)) = &self.disk.plan().speed {
            clock.advance(((range.end - range.start) / bytes_per_ms).cast_signed());
        }
        self.flush(|| self.inner.sync_range(map, range))
    }

    fn next_data(&self, from: u64) -> Result<Option<u64>> {
        self.enter(Operation::NextData)?;
        self.inner.next_data(from)
    }
}
