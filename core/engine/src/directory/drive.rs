//! Access to one directory, whose disk may vanish, fail or hang at any time.
//!
//! Two promises are enforced here. Nothing is written to a path that no longer leads to the
//! directory. And a caller can stop waiting for a disk that hangs, because another thread makes
//! its call.
//!
//! A slow disk is not sick. If a call takes long, a *check* asks the file system for something that
//! needs no I/O. Only if that hangs too, or if the call exceeds a generous limit, is the directory
//! taken offline.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::base::sync::Mutex;
use crate::directory::aside::{SavedFile, list_aside};
use crate::directory::health::{DeviceWatch, Health, Sickness, Symptom};
use crate::directory::leftovers::{Leftovers, Removal};
use crate::directory::registry::parse_label;
use crate::directory::retention::Directory;
use crate::directory::speed::Speed;
use crate::disk::{Clock, Disk, EntryKind, Job, MonitoredDisk, Pool, Space, is_pooled, ready};
use crate::error::{Error, ErrorKind, Result};
use crate::files::{SEGMENT_RESERVE, private_dir};
use crate::options::millis;

/// Callers wait in slices and count them. If the whole process was stopped, only one has passed.
pub(super) const SLICE: Duration = Duration::from_millis(100);

/// The slices in which a disk has to answer a check, or to create a segment.
pub(super) const ANSWER_SLICES: u32 = 3;

/// A call that takes this long hangs, even if the disk answers checks.
pub(crate) const CALL_LIMIT: Duration = Duration::from_secs(20);

/// The least time between two routine checks for a frozen disk, in milliseconds. A process cannot
/// exit while one of its threads waits for a frozen disk, so a short-lived one makes none.
pub(super) const FREEZE_CHECK_MS: u64 = 1000;

/// A name that no file has. Removing it changes nothing, but waits if the file system is frozen.
pub(super) const UNUSED_NAME: &str = ".spanlog-check";

/// Returns the time after which a call hangs that reads or writes this many bytes.
pub(crate) fn call_limit(bytes: u64) -> Duration {
    const MIN_BYTES_PER_SECOND: u64 = 1 << 20;
    CALL_LIMIT + Duration::from_secs(bytes / MIN_BYTES_PER_SECOND)
}

/// What the drives of one store or record queue share.
#[derive(Debug)]
pub(super) struct Machine {
    /// Counts for the root.
    pub(super) disk: Arc<MonitoredDisk>,
    pub(super) clock: Arc<Clock>,
    pub(super) pool: Arc<dyn Pool>,
    /// The id of the store, as in the labels.
    pub(super) store: u64,
    pub(super) root: PathBuf,
    pub(super) root_device: u64,
    /// Whether the store was opened read-only.
    pub(super) is_read_only: bool,
}

impl Machine {
    /// Starts `work` on another thread. Also returns a reference that lives until it has returned.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> (Receiver<T>, Weak<()>) {
        let token = Arc::new(());
        let running = Arc::downgrade(&token);
        let outcome = self.pool.run(move || {
            let _token = token;
            work()
        });
        (outcome, running)
    }

    /// Returns the steady time at which a call that begins now exceeds [`CALL_LIMIT`].
    pub(super) fn call_limit_ms(&self) -> i64 {
        self.clock.steady_ms().saturating_add_unsigned(millis(CALL_LIMIT))
    }
}

/// One directory of an open store, and its health. Thread-safe.
#[derive(Debug)]
pub(crate) struct Drive {
    pub(super) machine: Arc<Machine>,
    /// Counts for this directory. Unlike the drive itself, it does not identify the directory.
    pub(super) disk: Arc<MonitoredDisk>,
    id: u64,
    pub(crate) path: PathBuf,
    /// Never held during a call to the disk.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    health: Health,
    speed: Speed,
    /// The device and the inode of the directory. `None` if it was offline from the start.
    identity: Option<(u64, u64)>,
    /// Whether it was seen with its label.
    is_labelled: bool,
    /// Whether [`Disk::confirm_lock`] has succeeded for it.
    is_lock_confirmed: bool,
    /// Whether its role allowed changes at the last check.
    is_written: bool,
    /// Whether a check is waiting for the metadata of the directory.
    is_identifying: bool,
    /// Whether a thread is removing the leftovers.
    is_tidying: bool,
    /// Whether a flush has failed since the directory was last online.
    has_failed_flush: bool,
    /// When it was last checked for a freeze.
    checked_ms: i64,
    /// Calls for which nobody waits any more, each with the steady time at which it hangs.
    abandoned: Vec<(Weak<()>, i64)>,
    watch: DeviceWatch,
    leftovers: Leftovers,
    /// The last known length of its file with the blocks for new segments, or 0.
    reserved_bytes: u64,
    reserve: ReserveFile,
    /// The files that were set aside. `None` until a check has looked for them.
    files_aside: Option<Vec<SavedFile>>,
}

/// Whether [`State::reserved_bytes`] is current.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ReserveFile {
    /// The next check looks for the file.
    #[default]
    Unknown,
    /// A thread changes it or looks for it.
    Busy,
    Known,
}

impl State {
    fn has_abandoned_calls(&mut self) -> bool {
        self.abandoned.retain(|(call, _)| call.strong_count() > 0);
        !self.abandoned.is_empty()
    }
}

/// How thoroughly a directory is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Depth {
    /// Identifies and measures it.
    Routine,
    /// Also finds out now whether it is frozen.
    Freeze,
    /// Like `Routine`, but a sick directory gets a write test once its delay has passed.
    Recover,
    /// Like `Recover`, without the delay.
    Revive,
}

/// A call that may still be running.
#[derive(Debug)]
pub(crate) struct Pending<T> {
    drive: Arc<Drive>,
    outcome: Receiver<Result<T>>,
    /// Alive until the call has returned.
    running: Weak<()>,
}

impl Drive {
    /// Creates the drive of a directory that was just found.
    pub(super) fn new(machine: &Arc<Machine>, directory: &Directory) -> Arc<Self> {
        let mut state = State {
            health: Health::new(directory.offline.clone()),
            identity: if directory.is_online() {
                Some((directory.device, directory.inode))
            } else {
                None
            },
            checked_ms: machine.clock.now_ms(),
            ..State::default()
        };
        state.leftovers.has_cut = directory.cut.is_some();
        Arc::new(Self {
            machine: Arc::clone(machine),
            disk: MonitoredDisk::new(machine.disk.inner(), &machine.clock, &directory.path),
            id: directory.id,
            path: directory.path.clone(),
            state: Mutex::new(state),
        })
    }

    pub(super) fn sickness(&self) -> Option<Sickness> {
        self.state.lock().health.sickness.clone()
    }

    /// Returns the device and the inode of the directory, unless it was never online.
    pub(super) fn identity(&self) -> Option<(u64, u64)> {
        self.state.lock().identity
    }

    /// Returns the device of the directory, unless it was never online.
    pub(super) fn device(&self) -> Option<u64> {
        self.identity().map(|(device, _)| device)
    }

    /// Returns the way in which the directory is sick, if it is.
    pub(super) fn symptom(&self) -> Option<Symptom> {
        self.state.lock().health.symptom()
    }

    /// Accepts another directory at the path, which has the same label and the same segments.
    pub(super) fn set_identity(&self, identity: (u64, u64)) {
        let mut state = self.state.lock();
        state.identity = Some(identity);
        state.is_lock_confirmed = false;
        state.reserve = ReserveFile::Unknown;
        state.files_aside = None;
    }

    /// Returns true if the directory is online, and no earlier call or file is in the way.
    pub(crate) fn is_ready(&self) -> bool {
        let mut state = self.state.lock();
        state.health.sickness.is_none()
            && !state.leftovers.block_directory()
            && !state.has_abandoned_calls()
    }

    /// Returns true if the directory is online.
    pub(crate) fn is_online(&self) -> bool {
        self.state.lock().health.sickness.is_none()
    }

    /// Returns true if the directory is offline, and its files cannot be read.
    pub(crate) fn is_missing(&self) -> bool {
        self.sickness().is_some_and(|sickness| !sickness.is_readable())
    }

    /// Returns true if a call is still running for which nobody waits.
    pub(super) fn is_busy(&self) -> bool {
        self.state.lock().has_abandoned_calls()
    }

    /// Returns true if the directory is offline, and a call to its disk has not returned.
    pub(crate) fn hangs(&self) -> bool {
        let mut state = self.state.lock();
        state.health.sickness.is_some() && state.has_abandoned_calls()
    }

    /// Returns true if the store can work while this disk hangs: it is not that of the root.
    pub(crate) fn is_separate(&self) -> bool {
        self.device() != Some(self.machine.root_device)
    }

    pub(super) fn fall_sick(&self, sickness: Sickness) {
        let now_ms = self.machine.clock.now_ms();
        self.state.lock().health.fall_sick(&self.path, sickness, now_ms);
    }

    /// Replaces the reason why the directory is offline.
    pub(super) fn set_reason(&self, text: &str) {
        self.state.lock().health.set_reason(&self.path, text);
    }

    /// Takes the directory offline if `error`, of a write, shows that its disk fails.
    pub(super) fn note_failure(&self, error: &Error) {
        if let Some(sickness) = Sickness::of(Symptom::Failing, error)
            && error.kind() == ErrorKind::Io
            && self.is_online()
        {
            self.fall_sick(sickness);
        }
    }

    /// Takes the directory offline because a segment has to leave it. Returns true if another one
    /// had to since it was last online.
    pub(super) fn note_failed_flush(&self, why: &Error) -> bool {
        if self.is_online() {
            self.fall_sick(Sickness::new(Symptom::Failing, format!("a flush failed: {why}")));
        }
        std::mem::replace(&mut self.state.lock().has_failed_flush, true)
    }

    /// Has `path` removed once the disk allows it.
    pub(super) fn remove_later(&self, path: &Path, removal: Removal) {
        self.state.lock().leftovers.add(path, removal);
    }

    /// Calls `access`, which must not use the disk, with the files that wait for their removal.
    pub(super) fn with_leftovers<T>(&self, access: impl FnOnce(&mut Leftovers) -> T) -> T {
        access(&mut self.state.lock().leftovers)
    }

    /// Calls `access`, which must not use the disk, with what is known about its speed.
    pub(super) fn with_speed<T>(&self, access: impl FnOnce(&mut Speed) -> T) -> T {
        access(&mut self.state.lock().speed)
    }

    /// Returns the length of its file with the blocks for new segments, or 0 if none is known.
    pub(super) fn reserved_bytes(&self) -> u64 {
        self.state.lock().reserved_bytes
    }

    /// Calls `change`, which may change that file, and then looks up its length.
    ///
    /// # Errors
    /// Those of `change`, or `Offline` while another thread is in this function.
    pub(super) fn change_reserve(&self, change: impl FnOnce() -> Result<()>) -> Result<()> {
        let before = std::mem::replace(&mut self.state.lock().reserve, ReserveFile::Busy);
        if before == ReserveFile::Busy {
            return Err(self.offline_error());
        }
        let outcome = change();
        let found = self.find_reserve();
        let mut state = self.state.lock();
        state.reserve = ReserveFile::Unknown;
        if let Ok(bytes) = found {
            state.reserve = ReserveFile::Known;
            state.reserved_bytes = bytes;
        }
        outcome
    }

    fn find_reserve(&self) -> Result<u64> {
        let path = private_dir(&self.path).join(SEGMENT_RESERVE);
        let stat = self.disk.stat(&path)?;
        // An empty mount point says nothing about the file.
        self.identify()?;
        match stat {
            Some(stat) if stat.kind == EntryKind::File && stat.canonical == path => Ok(stat.len),
            _ => Ok(0),
        }
    }

    /// Returns the files that were set aside as of the last check, or none if it is offline.
    pub(super) fn files_aside(&self) -> Vec<SavedFile> {
        let state = self.state.lock();
        match &state.files_aside {
            Some(files) if state.health.sickness.is_none() => files.clone(),
            _ => Vec::new(),
        }
    }

    /// Records that one of those files was deleted.
    pub(super) fn forget_file_aside(&self, file: &SavedFile) {
        if let Some(files) = &mut self.state.lock().files_aside {
            files.retain(|other| other != file);
        }
    }

    /// Looks for those files, unless none is left. An open store sets none aside.
    fn find_files_aside(&self) {
        if self.state.lock().files_aside.as_ref().is_some_and(Vec::is_empty) {
            return;
        }
        match list_aside(self, &self.path) {
            Ok(files) => self.state.lock().files_aside = Some(files),
            Err(error) => log::debug!("cannot list the files that were set aside: {error}"),
        }
    }

    /// Returns the error for a call that cannot be made now.
    pub(crate) fn offline_error(&self) -> Error {
        let why = match self.sickness() {
            Some(sickness) => sickness.text,
            None => "its disk is too slow".to_owned(),
        };
        Error::new(ErrorKind::Offline, format!("the directory is offline: {why}")).at(&self.path)
    }

    /// Returns true if the active segment should leave the directory now. A disk that was frozen
    /// only for a moment is not worth the copy, and one that answers no reads is left by a write.
    pub(crate) fn should_be_left(&self) -> bool {
        let mut state = self.state.lock();
        let hangs = state.has_abandoned_calls();
        match state.health.symptom() {
            None => false,
            Some(Symptom::Frozen) => hangs && state.health.is_due(self.machine.clock.now_ms()),
            Some(_) => !hangs,
        }
    }

    /// Checks that the path still leads to the directory, and takes it offline otherwise.
    ///
    /// # Errors
    /// `Offline` if it does not, or an error of the disk.
    pub(super) fn identify(&self) -> Result<()> {
        let Some(identity) = self.identity() else { return Err(self.offline_error()) };
        let text = match self.disk.stat(&self.path)? {
            Some(stat) if (stat.device, stat.inode) == identity => return Ok(()),
            Some(_) => "another directory is at its path; its disk may not be mounted",
            None => "it does not exist",
        };
        self.fall_sick(Sickness::new(Symptom::Absent, text));
        Err(self.offline_error())
    }

    /// Starts `work` on another thread.
    pub(crate) fn spawn<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Pending<T> {
        let (outcome, running) = self.machine.spawn(work);
        Pending { drive: Arc::clone(self), outcome, running }
    }

    /// Starts `work`, on another thread if the store can work without this disk.
    pub(crate) fn start<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Pending<T> {
        if self.is_separate() { self.spawn(work) } else { self.finished(work()) }
    }

    /// Like [`Drive::start`], but leaves it to the caller to run `jobs` on other threads.
    fn start_among<T: Send + 'static>(
        self: &Arc<Self>,
        jobs: &mut Vec<Job>,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Pending<T> {
        if !self.is_separate() {
            return self.finished(work());
        }
        let token = Arc::new(());
        let running = Arc::downgrade(&token);
        let (sender, outcome) = channel();
        jobs.push(Box::new(move || {
            let result = work();
            drop(token);
            drop(sender.send(result));
        }));
        Pending { drive: Arc::clone(self), outcome, running }
    }

    fn finished<T>(self: &Arc<Self>, outcome: Result<T>) -> Pending<T> {
        let drive = Arc::clone(self);
        Pending { drive, outcome: ready(outcome), running: Weak::new() }
    }

    /// Runs `work`, which calls the disk, and waits for it unless the disk hangs.
    ///
    /// # Errors
    /// Those of `work`. `Offline` if the disk hangs: `work` may then still run at any later time.
    pub(crate) fn call<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.call_within(CALL_LIMIT, work)
    }

    /// Like [`Drive::call`], with another limit for its time.
    pub(crate) fn call_within<T: Send + 'static>(
        self: &Arc<Self>,
        limit: Duration,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        if is_pooled() {
            return work();
        }
        if self.hangs() {
            return Err(self.offline_error());
        }
        self.start(work).wait(limit, || true).unwrap_or_else(|| Err(self.offline_error()))
    }

    /// Like [`Drive::call`], but runs `meanwhile` before it waits.
    pub(crate) fn call_beside<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce() -> Result<T> + Send + 'static,
        meanwhile: impl FnOnce(),
    ) -> Result<T> {
        if is_pooled() {
            return work();
        }
        if self.hangs() {
            return Err(self.offline_error());
        }
        let call = self.start(work);
        meanwhile();
        call.wait(CALL_LIMIT, || true).unwrap_or_else(|| Err(self.offline_error()))
    }

    /// Like [`Drive::call`], for `work` that only reads. A frozen disk still serves it.
    pub(crate) fn call_to_read<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        if self.is_unresponsive() {
            return Err(self.offline_error());
        }
        let outcome = self.start(work).wait(CALL_LIMIT, self.read_timeout());
        outcome.unwrap_or_else(|| Err(self.offline_error()))
    }

    /// Checks the directory now. Returns true if its disk hangs.
    pub(crate) fn is_found_hanging(self: &Arc<Self>) -> bool {
        if self.has_stopped() {
            return true;
        }
        let is_written = self.state.lock().is_written;
        self.check_now(Depth::Freeze, is_written);
        self.hangs()
    }

    /// Takes the directory offline, and returns true, if its device has completed nothing since an
    /// earlier call some seconds ago. A check would not show that, because the cache answers it.
    fn has_stopped(&self) -> bool {
        let progress = self.device().and_then(|device| self.disk.progress(&self.path, device));
        let flushed_ms = self.disk.activity().flushed_ms;
        let now_ms = self.machine.clock.steady_ms();
        let has_stopped = self.state.lock().watch.has_stopped(progress, flushed_ms, now_ms);
        if has_stopped {
            self.fall_sick(no_answer(Symptom::Unreadable));
        }
        has_stopped
    }

    /// Returns a function that says whether to give up a read that begins now.
    pub(super) fn read_timeout(&self) -> impl Fn() -> bool {
        let limit_ms = self.machine.call_limit_ms();
        move || {
            self.has_stopped()
                || self.is_unresponsive()
                || self.machine.clock.steady_ms() >= limit_ms
        }
    }

    /// Like [`Drive::start_check`], but waits for the check.
    pub(super) fn check_now(self: &Arc<Self>, depth: Depth, is_written: bool) {
        let mut jobs = Vec::new();
        if let Some(check) = self.start_check(depth, is_written, &mut jobs) {
            self.machine.pool.run_all(jobs);
            check.finish_check(&mut 0);
        }
    }

    /// Starts a check, unless an earlier one hangs. It returns the space of the disk. `is_written`
    /// is false if the role of the directory is read-only. The caller has to run `jobs`.
    pub(super) fn start_check(
        self: &Arc<Self>,
        depth: Depth,
        is_written: bool,
        jobs: &mut Vec<Job>,
    ) -> Option<Pending<Space>> {
        let now_ms = self.machine.clock.now_ms();
        let mut state = self.state.lock();
        state.is_written = is_written;
        let is_busy = state.has_abandoned_calls();
        let steady_ms = self.machine.clock.steady_ms();
        if state.abandoned.iter().any(|&(_, limit_ms)| limit_ms <= steady_ms) {
            state.health.fall_sick(&self.path, no_answer(Symptom::Frozen), now_ms);
        }
        let is_sick = state.health.sickness.is_some();
        if state.identity.is_none() || (is_sick && (is_busy || depth == Depth::Routine)) {
            return None;
        }
        let may_recover =
            depth == Depth::Revive || (depth == Depth::Recover && state.health.is_due(now_ms));
        let is_time = now_ms.abs_diff(state.checked_ms) >= FREEZE_CHECK_MS;
        let checks_freeze = depth == Depth::Freeze || is_busy || is_time;
        if checks_freeze {
            state.checked_ms = now_ms;
        }
        drop(state);
        let check = Check { is_written, checks_freeze, may_recover: is_sick && may_recover };
        let drive = Arc::clone(self);
        Some(self.start_among(jobs, move || drive.check(check)))
    }

    /// Checks the directory, and changes its health accordingly.
    fn check(&self, check: Check) -> Result<Space> {
        let disk = self.disk.as_ref();
        self.state.lock().is_identifying = true;
        let space = self.check_identity().map(|()| disk.space(&self.path));
        // Another process changes the files of a read-only store.
        let is_unknown = self.state.lock().reserve == ReserveFile::Unknown;
        if space.is_ok() && (is_unknown || self.machine.is_read_only) {
            drop(self.change_reserve(|| Ok(())));
        }
        if space.is_ok() {
            self.find_files_aside();
        }
        self.state.lock().is_identifying = false;
        let space = match space {
            Ok(space) => space,
            Err(error) => {
                self.note(Symptom::Unreadable, &error);
                return Err(error);
            }
        };
        if check.is_written
            && let Err(error) = self.check_writes(check)
        {
            self.note(Symptom::Failing, &error);
            return Err(error);
        }
        let mut state = self.state.lock();
        if check.may_recover && (!state.leftovers.block_directory() || !check.is_written) {
            state.has_failed_flush = false;
            state.health.recover(&self.path, self.machine.clock.now_ms());
        }
        space
    }

    /// Takes the directory offline because of an error of a check, unless it names its reason.
    fn note(&self, symptom: Symptom, error: &Error) {
        if error.kind() != ErrorKind::Offline
            && let Some(sickness) = Sickness::of(symptom, error)
        {
            self.fall_sick(sickness);
        }
    }

    /// Returns true if the directory at the path has the label of this one.
    pub(super) fn has_label(&self) -> Result<bool> {
        let label = self.disk.label(&self.path)?;
        Ok(label.as_deref().and_then(parse_label) == Some((self.machine.store, self.id)))
    }

    /// Like [`Drive::identify`], and checks the label. Inode numbers are reused, so only the label
    /// proves that a directory is still the same one.
    fn check_identity(&self) -> Result<()> {
        self.identify()?;
        let has_label = self.has_label()?;
        let mut state = self.state.lock();
        state.is_labelled |= has_label;
        if has_label || !state.is_labelled {
            return Ok(());
        }
        drop(state);
        self.fall_sick(Sickness::new(Symptom::Absent, "it no longer has the label of the store"));
        Err(self.offline_error())
    }

    fn check_writes(&self, check: Check) -> Result<()> {
        let Machine { root, is_read_only, .. } = &*self.machine;
        let disk = &self.disk;
        // A store on a read-only medium is not sick.
        if disk.is_read_only(&self.path) && !(*is_read_only && disk.is_read_only(root)) {
            self.fall_sick(Sickness::new(Symptom::ReadOnly, "its file system is read-only"));
            return Err(self.offline_error());
        }
        if *is_read_only {
            return Ok(());
        }
        self.check_exclusive()?;
        if check.checks_freeze && self.is_separate() {
            drop(disk.remove(&self.path.join(UNUSED_NAME)));
        }
        // A full disk passes the test: retention deals with that.
        if check.may_recover
            && let Err(error) = self.test_write()
            && error.kind() != ErrorKind::Full
        {
            return Err(error);
        }
        if check.may_recover || self.is_online() { self.remove_leftovers() } else { Ok(()) }
    }

    /// Fails unless this is the only store that may change the directory.
    pub(super) fn check_exclusive(&self) -> Result<()> {
        if self.machine.is_read_only || self.state.lock().is_lock_confirmed {
            return Ok(());
        }
        self.disk.confirm_lock(&self.path)?;
        self.state.lock().is_lock_confirmed = true;
        Ok(())
    }

    /// Writes and flushes a file without a name.
    fn test_write(&self) -> Result<()> {
        let file = self.disk.create(&self.path, 1)?;
        file.write_at(0, &[1])?;
        file.sync()
    }

    fn remove_leftovers(&self) -> Result<()> {
        let disk = &self.disk;
        if std::mem::replace(&mut self.state.lock().is_tidying, true) {
            return Ok(());
        }
        let _tidying = Tidying(self);
        let leftovers = self.state.lock().leftovers.blocking();
        // An abandoned call may still create one of them.
        if leftovers.is_empty() || self.is_busy() {
            return Ok(());
        }
        for path in &leftovers {
            if disk.stat(path)?.is_some() {
                disk.remove(path)?;
            }
        }
        disk.sync_dir(&self.path)?;
        self.identify()?;
        let mut state = self.state.lock();
        for path in &leftovers {
            state.leftovers.set_removed(path);
        }
        Ok(())
    }
}

/// Clears `is_tidying` when it is dropped, even after a panic.
struct Tidying<'a>(&'a Drive);

impl Drop for Tidying<'_> {
    fn drop(&mut self) {
        self.0.state.lock().is_tidying = false;
    }
}

/// What a check does besides identifying and measuring the directory.
#[derive(Clone, Copy, Debug)]
struct Check {
    is_written: bool,
    checks_freeze: bool,
    may_recover: bool,
}

fn no_answer(symptom: Symptom) -> Sickness {
    Sickness::new(symptom, "its disk does not answer")
}

impl<T> Pending<T> {
    /// Waits for one slice. Returns the outcome if the call has returned.
    pub(crate) fn poll(&self, time: Duration) -> Option<Result<T>> {
        match self.drive.machine.pool.receive(&self.outcome, time) {
            Ok(outcome) => Some(outcome),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => {
                let error = Error::new(ErrorKind::Poisoned, "a call to the disk panicked");
                Some(Err(error.at(&self.drive.path)))
            }
        }
    }

    /// Returns true once the call can no longer change anything.
    pub(crate) fn has_returned(&self) -> bool {
        self.running.strong_count() == 0
    }

    /// Returns the error for a call that was given up.
    pub(crate) fn offline_error(&self) -> Error {
        self.drive.offline_error()
    }

    /// Takes the directory offline if `error`, of a write of this call, shows that its disk fails.
    pub(crate) fn note_failure(&self, error: &Error) {
        self.drive.note_failure(error);
    }

    /// Stops waiting. The directory takes no segments until the call has returned.
    pub(super) fn abandon(&self) {
        let call = (Weak::clone(&self.running), self.drive.machine.call_limit_ms());
        self.drive.state.lock().abandoned.push(call);
    }

    /// Returns the outcome of the call, or `None` if the disk hangs and `may_give_up` agrees. A
    /// call that takes longer than `limit` hangs. After `None`, the caller may wait again.
    pub(crate) fn wait(
        &self,
        limit: Duration,
        may_give_up: impl Fn() -> bool,
    ) -> Option<Result<T>> {
        let mut waited = Duration::ZERO;
        loop {
            if let Some(outcome) = self.poll(SLICE) {
                return Some(outcome);
            }
            waited += SLICE;
            if !self.drive.is_separate() {
                continue;
            }
            if waited >= limit && self.drive.is_online() {
                self.drive.fall_sick(no_answer(Symptom::Frozen));
            }
            if (waited >= limit || self.drive.is_found_hanging()) && may_give_up() {
                let outcome = self.poll(Duration::ZERO);
                if outcome.is_none() {
                    self.abandon();
                }
                return outcome;
            }
        }
    }

    /// Returns the outcome of the call, or `None` if it is slow and `may_give_up` agrees.
    pub(super) fn wait_briefly(self, may_give_up: impl Fn() -> bool) -> Option<Result<T>> {
        let mut slices = 0;
        while slices < ANSWER_SLICES || !may_give_up() {
            if let Some(outcome) = self.poll(SLICE) {
                return Some(outcome);
            }
            slices += 1;
        }
        self.abandon();
        None
    }
}

impl Pending<Space> {
    /// Returns the result of a check, and takes the directory offline if there is none in time.
    /// `slices` counts the time that has passed since the check began.
    pub(super) fn finish_check(self, slices: &mut u32) -> Option<Space> {
        let drive = &self.drive;
        let mut outcome = self.poll(Duration::ZERO);
        while outcome.is_none() && *slices < ANSWER_SLICES {
            outcome = self.poll(SLICE);
            *slices += u32::from(outcome.is_none());
        }
        let Some(outcome) = outcome else {
            self.abandon();
            let is_identifying = drive.state.lock().is_identifying;
            // The write test of a sick directory may simply be slow.
            if is_identifying || drive.is_online() {
                let symptom = if is_identifying { Symptom::Unreadable } else { Symptom::Frozen };
                drive.fall_sick(no_answer(symptom));
            }
            return None;
        };
        if let Err(error) = &outcome {
            log::debug!("cannot measure the disk usage: {error}");
        }
        outcome.ok()
    }
}
