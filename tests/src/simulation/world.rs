//! The simulated machine: its disks, its clock, and the processes that have the store open.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use spanlog::config::{Placement, Redundancy, Role};
use spanlog::internal::Limits;
use spanlog::internal::disk::{Clock, Disk, File, MemDisk};
use spanlog::{Batch, CursorOptions, Durability, Error, ErrorKind, Options, Store};
use tempfile::TempDir;

use super::Guarantee::{Answers, FailingDisk, Jobs, Liveness, Survival};
use super::damage::Snapshot;
use super::guarantees::{Checked, Stop, ensure};
use super::jobs::Worker;
use super::maintenance::Backup;
use super::model::{Ack, JOBS, Model, State, TOPICS};
use super::policy::giving;
use super::redundancy::random_redundancy;
use super::view::View;
use super::{Coverage, Fault, Operation};
use crate::fault_disk::{Conditions, FaultDisk, SilentFault};
use crate::scheduler::Scheduler;

/// The target with which the lines of a trace are logged.
pub const TRACE: &str = "simulation";

/// Capacity of a disk that never becomes full.
pub const UNLIMITED_BYTES: u64 = 1 << 40;

/// Directories that a store can have.
pub const MAX_DIRS: usize = 6;

pub const HOUR_MS: i64 = 3_600_000;

/// The true time at the start of a run.
const START_MS: i64 = 1_800_000_000_000;

/// A process that has the store open for writing.
#[derive(Debug)]
pub struct Process {
    pub worker: Option<Worker>,
    pub store: Store,
    /// Its access to the disks. Only that of the owner is in use.
    pub disk: FaultDisk,
}

/// A simulated machine with one store.
#[derive(Debug)]
pub struct World {
    pub rng: Rng,
    /// The operations of the seed.
    pub operations: Vec<Operation>,
    pub mem: Arc<MemDisk>,
    pub clock: Arc<Clock>,
    pub scheduler: Arc<Scheduler>,
    /// How far the clock is ahead of the true time.
    pub skew_ms: i64,
    /// How much older a message may seem because of steps of the clock that a store cannot notice.
    pub drift_ms: i64,
    /// True once the clock has had a fault, after which messages may expire late.
    pub has_had_wrong_clock: bool,
    /// Set by the first fault of the clock: how far it has stepped ahead. That is added to
    /// `drift_ms` only when the store is reopened, or the clock has another fault.
    pub ahead_ms: Option<i64>,
    /// True once a segment was deleted while its ids could not be read or saved.
    pub may_lack_ids: bool,
    /// The disks and files that have had a fault since the store was opened.
    pub victims: Vec<(Fault, PathBuf)>,
    pub root: PathBuf,
    /// The segment directories when the store was last asked.
    pub dirs: Vec<PathBuf>,
    /// True if the root and each directory have a disk of their own.
    pub has_many_disks: bool,
    /// True if the file systems cannot reserve blocks.
    pub is_sparse: bool,
    /// The options of the store, without directories. None of the saved ones counts as given.
    pub options: Options,
    /// Other options that the store may have saved, because a change has failed.
    pub other_options: Vec<Options>,
    /// The options and directories with which the program created the store, while it knows them.
    pub first_options: Option<Options>,
    pub cursor_options: CursorOptions,
    /// True while the store has a capacity that it reaches.
    pub has_capacity: bool,
    /// True while another program fills a disk that can have segments.
    pub has_filled_directory: bool,
    /// The owner, then the clients. Empty while the store is closed.
    pub processes: Vec<Process>,
    /// The faults that are in effect.
    pub faults: BTreeSet<Fault>,
    /// The faults that were in effect since the store was opened.
    pub past_faults: BTreeSet<Fault>,
    pub conditions: Conditions,
    /// The files that another program keeps open.
    pub open_files: Vec<Arc<dyn File>>,
    pub model: Model,
    /// The end of the log when the store was last opened.
    pub opened_end: u64,
    /// The position of a checkpoint from which the next open must continue.
    pub checkpoint: Option<u64>,
    /// While the store is shut down: the position from which only the log has the queue offsets.
    pub unsaved: u64,
    /// Batches that are held while the store changes, each with a copy of its records.
    pub held: Vec<(Batch, Vec<Vec<u8>>)>,
    pub backup: Option<Backup>,
    pub snapshot: Option<Snapshot>,
    pub coverage: Coverage,
    pub known_faults: BTreeSet<&'static str>,
    pub trace: Vec<String>,
    /// True while operations run in the middle of another one.
    pub is_overlapping: bool,
    /// True if the power failed since the store was last opened.
    pub lost_power: bool,
    silent_fault: Option<SilentFault>,
    /// The socket and the lock of a shared store are real files under the same root.
    _real_root: Option<TempDir>,
}

impl World {
    /// Creates a machine without a store.
    pub fn new(
        mut rng: Rng,
        operations: Vec<Operation>,
        silent_fault: Option<SilentFault>,
    ) -> Self {
        let is_shared = operations.contains(&Operation::Clients);
        let real_root = is_shared.then(|| tempfile::tempdir().expect("create a directory"));
        let root = real_root.as_ref().map_or(Path::new("/store"), TempDir::path).to_owned();
        let max_attempts = (rng.u32(..4) > 0).then(|| rng.u32(1..4));
        let hold_bytes = (rng.clone().u32(..3) == 0).then_some(0);
        let mut cursor_options = CursorOptions::new();
        cursor_options.max_attempts = max_attempts;
        cursor_options.hold_bytes = hold_bytes;
        let clock = Arc::new(Clock::manual(START_MS));
        let mut world = Self {
            operations,
            mem: Arc::new(MemDisk::with_limits(random_limits(&mut rng))),
            scheduler: Scheduler::new(&clock, rng.fork()),
            clock,
            skew_ms: 0,
            drift_ms: 0,
            has_had_wrong_clock: false,
            ahead_ms: None,
            may_lack_ids: false,
            victims: Vec::new(),
            root,
            dirs: (0..rng.usize(1..=4)).map(dir_path).collect(),
            has_many_disks: rng.u32(..5) > 0,
            is_sparse: rng.u32(..10) == 0,
            options: giving(&random_options(&mut rng).shared(is_shared), false),
            other_options: Vec::new(),
            first_options: None,
            cursor_options,
            has_capacity: false,
            has_filled_directory: false,
            processes: Vec::new(),
            faults: BTreeSet::new(),
            past_faults: BTreeSet::new(),
            conditions: Conditions::default(),
            open_files: Vec::new(),
            model: Model::new(random_queues(&mut rng)),
            opened_end: 0,
            checkpoint: None,
            unsaved: u64::MAX,
            held: Vec::new(),
            backup: None,
            snapshot: None,
            coverage: Coverage::default(),
            known_faults: BTreeSet::new(),
            trace: Vec::new(),
            is_overlapping: false,
            lost_power: false,
            silent_fault,
            _real_root: real_root,
            rng,
        };
        if world.has_many_disks && world.dirs.len() > 1 {
            // A clone, so that the seeds of other stores stay the same.
            world.options.redundancy = random_redundancy(&mut world.rng.clone().fork());
            world.model.heals = world.options.redundancy != Redundancy::None;
        }
        world.mounts().iter().for_each(|mount| world.mem.set_capacity(mount, UNLIMITED_BYTES));
        world
    }

    /// Describes the choices that the trace does not show.
    pub fn setup(&self) -> String {
        let Options { durability, segment_size, retention, max_maps, shared, .. } = &self.options;
        let disks = format!("many disks {}, sparse {}", self.has_many_disks, self.is_sparse);
        let sizes = format!("segments of {segment_size}, {max_maps} maps");
        let options = format!("{durability:?}, {sizes}, retention {retention:?}, shared {shared}");
        let redundancy = self.options.redundancy;
        format!("{options}, redundancy {redundancy}, {disks}, {:?}", self.mem.limits())
    }

    /// Adds a line to the trace.
    pub fn note(&mut self, what: impl Into<String>) {
        let line = what.into();
        log::info!(target: TRACE, "{line}");
        self.trace.push(line);
    }

    /// Returns the mount points.
    pub fn mounts(&self) -> Vec<PathBuf> {
        if self.has_many_disks {
            (0..MAX_DIRS).map(dir_path).chain([self.root.clone()]).collect()
        } else {
            vec![PathBuf::from("/")]
        }
    }

    pub fn owner(&self) -> &Store {
        &self.processes[0].store
    }

    /// Returns the index of a random process.
    pub fn any_process(&mut self) -> usize {
        self.rng.usize(..self.processes.len())
    }

    /// Returns the handle of a random process.
    pub fn any_store(&mut self) -> &Store {
        let at = self.any_process();
        &self.processes[at].store
    }

    /// Returns true if a fault is in effect.
    pub fn has(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }

    /// Returns true if calls of the disk may have failed since the store was opened.
    pub fn may_fail(&self) -> bool {
        self.past_faults.iter().any(|fault| fault.fails_calls())
    }

    /// Returns true if the calls of the owner may fail because it ends during this step.
    pub fn is_owner_ending(&self) -> bool {
        self.past_faults.contains(&Fault::Kill) || self.past_faults.contains(&Fault::PowerFailure)
    }

    /// Returns true if the store has a reason to return `Full`.
    pub fn may_be_full(&self) -> bool {
        let lacks_space =
            [Fault::FullDisk, Fault::FilledByOthers].iter().any(|fault| self.has(*fault));
        lacks_space || self.may_fail() || self.has_few_maps() || !self.has_writable_disk()
    }

    /// Returns true if nothing has lacked space, and neither the root nor some writable directory
    /// has met a fault. The faults of other disks do not explain `Full` then.
    pub fn has_room_on_sound_disk(&self) -> bool {
        let fillers = [Fault::FullDisk, Fault::FilledByOthers];
        let was_filled = fillers.iter().any(|fault| self.past_faults.contains(fault));
        if was_filled || self.has_few_maps() || self.has_met_fault(&self.root) {
            return false;
        }
        let disks = self.processes.first().and_then(|owner| owner.store.disks().ok());
        let mut disks = disks.iter().flatten();
        disks.any(|disk| disk.role == Role::ReadWrite && !self.has_met_fault(&disk.path))
    }

    /// Like [`World::has_writable_role`], but a frozen directory that is offline does not count.
    fn has_writable_disk(&self) -> bool {
        let disks = self.processes.first().and_then(|owner| owner.store.disks().ok());
        let Some(mut disks) = disks else { return true };
        if self.has(Fault::FrozenDisk) {
            disks.retain(|disk| disk.offline.is_none());
        }
        disks.iter().any(|disk| disk.role == Role::ReadWrite)
    }

    pub fn has_few_maps(&self) -> bool {
        self.options.max_maps < 100
    }

    pub fn has_writable_role(&self) -> bool {
        let disks = self.processes.first().and_then(|owner| owner.store.disks().ok());
        disks.is_none_or(|disks| disks.iter().any(|disk| disk.role == Role::ReadWrite))
    }

    /// Lets time pass.
    pub fn wait(&mut self, time_ms: i64) {
        self.note(format!("  wait {time_ms} ms"));
        self.scheduler.run_ready();
        self.clock.advance(time_ms);
        self.scheduler.run_ready();
        self.update_deadlines();
    }

    /// Returns an access to the disks whose calls only fail if a disk is full or read-only.
    pub fn healthy_disk(&self) -> FaultDisk {
        let disk = FaultDisk::new(Arc::clone(&self.mem) as _);
        disk.set_silent_fault(self.silent_fault);
        disk.set_sparse(self.is_sparse);
        disk
    }

    /// Returns the access to the disks for a new process.
    pub fn new_disk(&mut self) -> FaultDisk {
        let disk = self.healthy_disk();
        disk.set_conditions(self.conditions.clone());
        disk.set_scheduler(&self.scheduler);
        if self.has(Fault::FailingCall) {
            disk.fail(super::random_call_failure(&mut self.rng));
        }
        disk
    }

    pub fn open_on(&self, disk: &FaultDisk, options: Options) -> Result<Store, Error> {
        self.opening(disk, options)()
    }

    /// Returns [`World::open_on`] as work for another thread.
    pub fn opening(
        &self,
        disk: &FaultDisk,
        options: Options,
    ) -> impl FnOnce() -> Result<Store, Error> + use<> {
        let disk = Arc::new(disk.clone());
        let clock = Arc::clone(&self.clock);
        let root = self.root.clone();
        move || Store::open_on(disk, clock, root, options)
    }

    /// Returns the options that create the store: all are given, and so are the directories.
    pub fn options_with_dirs(&self) -> Options {
        self.dirs.iter().fold(giving(&self.options, true), Options::directory)
    }

    /// Starts a process.
    pub fn spawn(&mut self, options: Options) -> Result<(), Error> {
        let disk = self.new_disk();
        let store = self.open_on(&disk, options)?;
        self.processes.push(Process { worker: None, store, disk });
        Ok(())
    }

    /// Creates the store.
    pub fn start(&mut self) -> Checked {
        self.first_options = Some(self.options_with_dirs());
        self.spawn(self.options_with_dirs())?;
        self.check_opened()
    }

    /// Opens the closed store, and checks it. If faults prevent that, they end.
    pub fn open(&mut self) -> Checked {
        self.past_faults.clone_from(&self.faults);
        super::missing::allow_bridges(self)?;
        if let Err(error) = self.spawn(self.options.clone()) {
            super::missing::allow_bridges(self)?;
            self.check_error_has_cause(&error)?;
            self.check_sick_disk_opens(&error)?;
            self.end_faults();
            self.past_faults.clear();
            Liveness.require("open the store without faults", self.spawn(self.options.clone()))?;
        }
        self.check_opened()
    }

    /// Checks that a sick disk did not cause the `error` of opening while others could do its work.
    /// A disk that cannot be read needs the option `allow_offline`, which is tried on a copy.
    fn check_sick_disk_opens(&mut self, error: &Error) -> Checked {
        let sicknesses =
            [Fault::FailingDisk, Fault::DeadDisk, Fault::ReadOnlyDisk, Fault::UnmountedDisk];
        let is_only_sick = self.faults.iter().all(|fault| sicknesses.contains(fault));
        let is_sick = |path: &Path| {
            self.mem.is_read_only(path)
                || self.conditions.is_failing(path)
                || self.conditions.is_unmounted(path)
        };
        if !is_only_sick || is_sick(&self.root) {
            return Ok(());
        }
        let reader = self.options.clone().read_only(true);
        let disks = self.open_on(&self.healthy_disk(), reader)?.disks()?;
        if !disks.iter().any(|disk| disk.role == Role::ReadWrite && !is_sick(&disk.path)) {
            return Ok(());
        }
        ensure!(FailingDisk, error.kind() == ErrorKind::Offline, "cannot open: {error}");
        let copy = FaultDisk::new(Arc::new(self.mem.kill()));
        copy.set_conditions(self.conditions.clone());
        let opened = self.open_on(&copy, self.options.clone().shared(false).allow_offline(true));
        FailingDisk.require("open without the sick disk", opened).map(drop)
    }

    /// Opens a copy of the disks, as a program would after a kill. Returns `None` if faults may
    /// prevent that.
    pub fn restart_on_copy(&mut self, options: Options) -> Checked<Option<Store>> {
        if !self.past_faults.is_empty() {
            return Ok(None);
        }
        let copy = FaultDisk::new(Arc::new(self.mem.kill()));
        let opened = self.open_on(&copy, options.shared(false));
        Liveness.require("restart with the old options", opened).map(Some)
    }

    /// Checks a store that has a new owner.
    pub fn check_opened(&mut self) -> Checked {
        super::missing::close_bridges(self)?;
        self.drift_ms += self.ahead_ms.as_mut().map_or(0, std::mem::take);
        let watermarks = self.owner().watermarks()?;
        let end = watermarks.appended.get();
        self.note(format!("  opened: {}..{end}", watermarks.start));
        let durable = self.model.durable;
        ensure!(Survival, end >= durable, "the log ends at {end}, expected at least {durable}");
        if std::mem::take(&mut self.lost_power) {
            self.rewind_model(end)?;
        }
        self.model.durable = watermarks.flushed.get();
        self.opened_end = end;
        self.model.has_unsaved_jobs = false;
        self.model.has_unsaved_deaths = false;
        self.model.has_refused_cursor = false;
        self.learn_options()?;
        // Opening has made them durable.
        self.other_options.clear();
        self.update_dirs()?;
        self.check_guarantees()?;
        self.victims.retain(|(fault, _)| self.faults.contains(fault));
        self.model.resolve();
        match self.check_handle(0) {
            Err(Stop::Failed(error)) => self.check_error_has_cause(&error),
            outcome => outcome,
        }
    }

    pub fn rewind_model(&mut self, end: u64) -> Checked {
        // Its log may have a part that the store no longer has.
        self.snapshot.take_if(|snapshot| snapshot.end > end);
        let before = self.model.messages.clone();
        self.model.rewind(end);
        // The others may be delivered twice anyway.
        let mut pairs = before.iter().zip(&self.model.messages).filter(|pair| !pair.0.is_abandoned);
        let returns =
            pairs.any(|(old, new)| old.ack == Ack::Flushed && new.state() == State::Parked);
        ensure!(Jobs, !returns, "a job is parked again after it was flushed");
        Ok(())
    }

    /// Checks that a process reads what the files contain.
    pub fn check_handle(&self, process: usize) -> Checked {
        let view = self.check_reads(process)?;
        let store = &self.processes[process].store;
        self.model.check_lookups(store, &view)
    }

    /// Likewise, but without lookups. Returns what it has read.
    pub fn check_reads(&self, process: usize) -> Checked<View> {
        let store = &self.processes[process].store;
        store.wait_indexed()?;
        let view = View::of(store, &self.model)?;
        Answers.require("compare the answers of a writer", self.model.check(&view))?;
        Ok(view)
    }

    pub fn update_dirs(&mut self) -> Checked {
        self.dirs = self.owner().disks()?.into_iter().map(|disk| disk.path).collect();
        Ok(())
    }

    /// Closes the store in all processes. Returns true if it was closed cleanly.
    pub fn close(&mut self) -> Checked<bool> {
        while self.processes.len() > 1 {
            self.close_process(1)?;
        }
        self.close_process(0)
    }

    /// Ends a process in an orderly way. Returns true if that succeeded.
    pub fn close_process(&mut self, at: usize) -> Checked<bool> {
        let end = self.owner().watermarks()?.appended.get();
        let outcome = self.processes[at].store.close();
        self.note(format!("  process {at} closes: {}", describe(&outcome)));
        if let Err(error) = &outcome {
            self.check_error_has_cause(error)?;
        }
        self.processes.remove(at);
        if outcome.is_ok() {
            self.model.durable = self.model.durable.max(end);
        }
        if outcome.is_ok() && at == 0 {
            self.model.flush_acks();
        }
        Ok(outcome.is_ok())
    }

    /// Replaces the disks by their state after a kill or a power failure. The processes keep the
    /// old ones, so nothing that they still write has an effect.
    pub fn detach_disks(&mut self, loses_power: bool) {
        self.note(if loses_power { "  power failure" } else { "  kill" });
        let odds = [0, 10, 128, 245, 255][self.rng.usize(..5)];
        let mut rng = self.rng.fork();
        self.mem = Arc::new(if loses_power {
            self.mem.crash(&mut || rng.u8(..) < odds)
        } else {
            self.mem.kill()
        });
        self.scheduler = self.scheduler.stop();
        self.lost_power |= loses_power || self.may_drop_unflushed();
    }

    /// Returns true if an opening may lack a disk, and then ends the log after its durable records.
    pub fn may_drop_unflushed(&self) -> bool {
        let Conditions { failing, unmounted, .. } = &self.conditions;
        let may_lack_disk =
            !failing.is_empty() || unmounted.is_some() || self.has(Fault::FailingCall);
        may_lack_disk && self.options.redundancy != Redundancy::None
    }

    /// Ends all processes at once.
    pub fn crash(&mut self, loses_power: bool) {
        self.detach_disks(loses_power);
        // Clients first, or they would take over.
        while self.processes.pop().is_some() {}
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.scheduler.stop();
    }
}

/// Returns the path of a segment directory.
pub fn dir_path(number: usize) -> PathBuf {
    PathBuf::from(format!("/d{number}"))
}

/// Formats the outcome of a call for a trace.
pub fn describe<T>(outcome: &Result<T, Error>) -> String {
    outcome.as_ref().map_or_else(ToString::to_string, |_| "ok".into())
}

fn random_limits(rng: &mut Rng) -> Limits {
    let mut limits = Limits::DEFAULT;
    // The default journal is much larger than the log, and takes most of the time of its seeds.
    if rng.u32(..20) > 0 {
        limits.journal_half_bytes = 4096 << rng.u32(..4);
    }
    if rng.bool() {
        limits.few_queues = rng.usize(1..6);
        limits.expired_queues = limits.few_queues / 3;
    }
    if rng.bool() {
        limits.flushed_queues = rng.usize(..4);
    }
    if rng.bool() {
        limits.unlisted_queues = rng.usize(..4);
    }
    if rng.bool() {
        limits.recent_ids = rng.usize(..10);
    }
    if rng.bool() {
        limits.step_bytes = rng.u64(1..10_000);
    }
    if rng.bool() {
        limits.throttle_weight = 1 << rng.u32(8..13);
    }
    let mut later = rng.clone().fork();
    if later.u32(..3) == 0 {
        limits.deleted_queues = later.usize(..3);
    }
    if later.u32(..3) == 0 {
        limits.queue_weight = 1 << later.u32(14..19);
    }
    // These sectors always recover, even after days, and the model expects their messages then.
    limits.sector_recovery_ms = i64::MAX;
    if later.u32(..3) == 0 {
        limits.replay_bytes = later.u64(1..20_000);
    }
    if later.u32(..3) == 0 {
        limits.pending_records = later.usize(..6);
        limits.pending_bytes = limits.pending_records * 4000;
    }
    if later.bool() {
        limits.rebuilt_entries = later.usize(..12);
    }
    limits
}

fn random_options(rng: &mut Rng) -> Options {
    let durability = match rng.u32(..3) {
        0 => Durability::Group,
        _ => Durability::Async { interval: Duration::from_millis(500), bytes: rng.u64(1..20_000) },
    };
    Options::new()
        .placement(Placement::ALL[rng.usize(..3)])
        .segment_size(4096 * rng.u64(1..=3))
        .queue_file_size(20 * rng.u64(3..=40))
        .key_index(rng.u32(..5) > 0)
        .index_slots(Some(rng.u32(1..=20)))
        .index_entries(Some(rng.u32(4..=60)))
        .durability(durability)
        .retention(Duration::from_secs([1, 60, 3600, 72 * 3600][rng.usize(..4)]))
        .forced_clean(rng.bool())
        .max_forced_per_round(rng.u32(1..5))
        .max_maps(if rng.u32(..8) == 0 { rng.usize(6..10) } else { 1024 })
        .zero_copy(rng.clone().u32(..4) == 1)
        .prefault(rng.u64(..10_000))
        .checkpoint_bytes(if rng.clone().u32(..4) == 0 { 256 << 10 } else { 0 })
        .move_rate(0)
        .scrub_interval(Duration::from_secs(60))
        .id_window(Duration::from_secs(100 * 3600))
        .cold_after(Duration::from_secs(if rng.clone().bool() { 0 } else { 60 }))
        .background(false)
}

fn random_queues(rng: &mut Rng) -> Vec<(&'static str, u32)> {
    let topics = if rng.bool() { &TOPICS[..] } else { &[JOBS] };
    // With many queues, most are new when a checkpoint is written or the power fails.
    let count = if rng.u32(..6) == 0 { rng.u32(4..=8) } else { rng.u32(1..=2) };
    topics.iter().flat_map(|&topic| (0..count).map(move |queue| (topic, queue))).collect()
}
