//! What happens to a running store.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use fastrand::Rng;
use spanlog::internal::disk::{Access, Disk, File, MemDisk};

use super::guarantees::Checked;
use super::world::{HOUR_MS, UNLIMITED_BYTES, World};
use super::{damage, listed, maintenance, mishaps};
use crate::fault_disk::{self, Conditions, Failure, SECTOR_BYTES};
use crate::scheduler::Delay;
use crate::small_store::files;

/// The time of a clock that has restarted in 1970.
const RESTART_MS: i64 = 60_000;

listed! {
    /// A fault. Those from `FailingCall` to `ClockYearsAhead` last for several steps.
    Fault {
        /// The owner is killed during an operation or after it, maybe again during recovery.
        Kill,
        /// Likewise, but unflushed sectors and file names are lost.
        PowerFailure,
        /// A call of the operating system fails, once or from then on.
        FailingCall,
        /// A disk has almost no space left. Another program may keep its deleted files open.
        FullDisk,
        /// Another program fills disks up to one of the thresholds.
        FilledByOthers,
        /// All calls of a disk fail, except for reads of open files.
        FailingDisk,
        /// A file system shuts down. Existing mappings still work, unless their pages are evicted.
        DeadDisk,
        /// One sector of one file cannot be read.
        BadSector,
        /// Changes and flushes of a disk do not return.
        FrozenDisk,
        /// Flushes of a disk and the creation of files take some time.
        SlowDisk,
        /// The disk of a segment directory is unmounted while its files are open.
        UnmountedDisk,
        /// A file system becomes read-only.
        ReadOnlyDisk,
        /// The clock steps back or forward by seconds to days.
        ClockStep,
        /// The clock restarts in 1970.
        Clock1970,
        /// The clock is years ahead.
        ClockYearsAhead,
        /// The disk of a segment directory is replaced by an empty one.
        ReplacedDisk,
        /// The root, the segments or one derived file are replaced by older copies.
        OlderCopy,
        /// One file is corrupt, truncated, missing or not writable.
        BadFile,
        /// Two disks exchange their mount points, or a file is deleted while it is being written.
        Mishap,
    }
}

impl Fault {
    /// Returns true if the fault stays in effect until all faults end.
    pub(super) fn lasts(self) -> bool {
        (Self::FailingCall..=Self::ClockYearsAhead).contains(&self)
    }

    /// Returns the relative frequency. It is low for faults that last, which meet many operations.
    pub(super) fn weight(self) -> usize {
        match self {
            Self::PowerFailure => 5,
            Self::Kill | Self::ReplacedDisk => 3,
            Self::OlderCopy | Self::BadFile | Self::Mishap | Self::FailingCall => 2,
            _ => 1,
        }
    }

    pub(super) fn is_of_clock(self) -> bool {
        (Self::ClockStep..=Self::ClockYearsAhead).contains(&self)
    }

    /// Returns true if calls of the disk can fail.
    pub(super) fn fails_calls(self) -> bool {
        self <= Self::ReadOnlyDisk
            && !matches!(self, Self::FilledByOthers | Self::FrozenDisk | Self::SlowDisk)
    }

    /// Starts the fault before an operation.
    pub(super) fn begin(self, world: &mut World) {
        let mount = world.any_mount();
        if self.lasts() {
            world.note(format!("fault {self:?}, {}", mount.display()));
            world.faults.insert(self);
            world.past_faults.insert(self);
        }
        match self {
            Self::FailingCall => world.victims.push((self, PathBuf::from("/"))),
            Self::FullDisk
            | Self::FailingDisk
            | Self::DeadDisk
            | Self::FrozenDisk
            | Self::SlowDisk
            | Self::UnmountedDisk
            | Self::ReadOnlyDisk => world.victims.push((self, mount.clone())),
            _ => {}
        }
        if self.lasts() && self.fails_calls() {
            // Index entries that cannot be written have to be rebuilt from the log.
            world.checkpoint = None;
        }
        match self {
            Self::Kill | Self::PowerFailure => interrupt(world, self),
            Self::FailingCall => {
                let failure = random_call_failure(&mut world.rng);
                world.note(format!("  {failure:?}"));
                world.processes[0].disk.fail(failure);
            }
            Self::FullDisk => fill_disk(world, &mount),
            Self::FilledByOthers => {
                let disks = if world.rng.bool() { mount } else { PathBuf::from("/") };
                world.has_filled_directory |= !world.has_many_disks || disks != world.root;
                world.conditions.filled = Some((disks, [80, 87, 95][world.rng.usize(..3)]));
            }
            Self::FailingDisk => world.conditions.failing.push(mount),
            Self::DeadDisk => {
                world.conditions.failing.push(mount.clone());
                world.conditions.shut_down.push(mount);
                world.conditions.is_evicted |= world.rng.bool();
            }
            Self::BadSector => spoil_sector(world, &mount),
            Self::FrozenDisk => world.scheduler.set_delay(Some(Delay::Frozen(mount))),
            Self::SlowDisk => {
                let most_ms = [20, 150, 600][world.rng.usize(..3)];
                world.scheduler.set_delay(Some(Delay::Slow(mount, most_ms)));
            }
            Self::UnmountedDisk => {
                let is_separate = world.has_many_disks && mount != world.root;
                if world.conditions.unmounted.take().is_some_and(|earlier| earlier != mount)
                    && !world.owner().recovery().offline.is_empty()
                {
                    // Only a probe takes a disk back that the opening has missed.
                    world.apply_conditions();
                    drop(world.owner().disks());
                }
                world.conditions.unmounted = is_separate.then_some(mount);
            }
            Self::ReadOnlyDisk => world.mem.set_read_only(&mount, true),
            Self::ClockStep | Self::Clock1970 | Self::ClockYearsAhead => step_clock(world, self),
            Self::ReplacedDisk | Self::OlderCopy | Self::BadFile | Self::Mishap => {}
        }
        world.apply_conditions();
    }

    /// Completes the fault after an operation. Returns true if it stopped the store.
    pub(super) fn finish(self, world: &mut World) -> Checked<bool> {
        match self {
            Self::Kill | Self::PowerFailure => crash(world, self).map(|()| true),
            Self::ReplacedDisk => damage::replace_disk(world),
            Self::OlderCopy => damage::use_older_copy(world).map(|()| true),
            Self::BadFile => damage::spoil_file(world).map(|()| true),
            Self::Mishap => mishaps::happen(world).map(|()| true),
            _ => Ok(false),
        }
    }
}

/// Returns a failure of one of the next calls of a disk.
pub fn random_call_failure(rng: &mut Rng) -> fault_disk::Fault {
    let operation = rng.choice(fault_disk::Operation::ALL);
    let failure = if rng.bool() { Failure::Full } else { Failure::Io };
    fault_disk::Fault { operation, nth: rng.u64(1..4), failure, persistent: rng.u8(..) < 40 }
}

fn fill_disk(world: &mut World, mount: &Path) {
    let used = world.mem.space(mount).map_or(0, |space| space.used);
    world.mem.set_capacity(mount, used + 4096 * world.rng.u64(..8));
    if world.rng.u32(..3) == 0 {
        world.note("  deleting its files frees nothing");
        world.open_files.extend(open_all(&world.mem, mount));
    }
}

/// Opens all files below a directory. Their space does not return until they are closed.
#[must_use]
pub fn open_all(disk: &MemDisk, dir: &Path) -> Vec<Arc<dyn File>> {
    let open = |(path, _): (PathBuf, u64)| disk.open(&path, Access::Read).expect("it was listed");
    files(disk, dir).into_iter().map(open).collect()
}

fn spoil_sector(world: &mut World, mount: &Path) {
    let Some((path, at)) = random_sector(&mut world.rng, &world.mem, mount) else { return };
    world.note(format!("  {} at {at}", path.display()));
    world.victims.push((Fault::BadSector, path.clone()));
    world.conditions.bad_sector_heals =
        path.starts_with(world.root.join("consumequeue")) && world.rng.clone().fork().bool();
    world.conditions.bad_sector = Some((path, at));
}

/// Returns a file below a directory, and the offset of one of its sectors.
pub fn random_sector(rng: &mut Rng, disk: &MemDisk, dir: &Path) -> Option<(PathBuf, u64)> {
    let (path, len) = rng.choice(files(disk, dir))?;
    // Most files use only their first sectors.
    Some((path, rng.u64(..len.clamp(1, 8192)) / SECTOR_BYTES * SECTOR_BYTES))
}

/// Lets the owner lose its disks in the middle of the next operation, in half of the cases.
fn interrupt(world: &mut World, fault: Fault) {
    if world.rng.bool() {
        let nth = world.rng.u64(1..20);
        world.note(format!("the owner ends at call {nth}"));
        world.processes[0].disk.fail_from(nth);
        world.past_faults.insert(fault);
    }
}

fn crash(world: &mut World, fault: Fault) -> Checked {
    let loses_power = fault == Fault::PowerFailure;
    if !loses_power && world.processes.len() > 1 {
        return maintenance::kill_owner(world);
    }
    world.crash(loses_power);
    super::missing::check_missing_disk(world, loses_power)?;
    super::active_disk::check_active_disk(world)?;
    while world.rng.u32(..4) == 0 {
        super::missing::allow_bridges(world)?;
        let disk = world.new_disk();
        disk.fail_from(world.rng.u64(1..150));
        let outcome = world.open_on(&disk, world.options.clone());
        world.note(format!("  interrupted open: {}", super::describe(&outcome)));
        world.crash(loses_power);
    }
    world.open()
}

fn step_clock(world: &mut World, fault: Fault) {
    let true_ms = world.clock.now_ms() - world.skew_ms;
    let most_ms = [2000, 100_000, HOUR_MS, 90 * HOUR_MS][world.rng.usize(..4)];
    let step_ms = world.rng.i64(-most_ms..most_ms);
    // A store does not notice two steps that cancel each other between two of its tasks.
    let earlier_ms = world.ahead_ms.replace(0);
    world.drift_ms += earlier_ms.unwrap_or(0);
    if fault == Fault::ClockStep && step_ms > 0 && earlier_ms.is_none() {
        world.ahead_ms = Some(step_ms);
    } else if fault == Fault::ClockStep {
        world.drift_ms += step_ms.abs();
    } else if fault == Fault::Clock1970 && world.clock.now_ms() < true_ms / 2 {
        // It is in 1970 already, so this is an ordinary step back.
        world.drift_ms += (world.clock.now_ms() - RESTART_MS).abs();
    }
    world.set_skew(match fault {
        Fault::Clock1970 => RESTART_MS - true_ms,
        Fault::ClockYearsAhead => 20 * 365 * 24 * HOUR_MS,
        _ => step_ms,
    });
}

impl World {
    /// Returns true if a file below `path` has had a bad sector since the store was opened.
    #[must_use]
    pub fn had_bad_sector(&self, path: &Path) -> bool {
        let mut victims = self.victims.iter();
        victims.any(|(fault, victim)| *fault == Fault::BadSector && victim.starts_with(path))
    }

    /// Returns true if calls may have failed for `path`, or for a file below it.
    #[must_use]
    pub fn has_met_fault(&self, path: &Path) -> bool {
        let is_related = |victim: &Path| path.starts_with(victim) || victim.starts_with(path);
        let victims = self.victims.iter().filter(|(fault, _)| *fault != Fault::SlowDisk);
        let mut victims = victims.filter(|(fault, _)| self.past_faults.contains(fault));
        self.is_owner_ending() || victims.any(|(_, victim)| is_related(victim))
    }

    /// Returns true if the disk of `path` was slow or frozen since the store has last recovered.
    #[must_use]
    pub fn was_delayed(&self, path: &Path) -> bool {
        self.victims.iter().any(|(fault, victim)| {
            let delays = matches!(fault, Fault::SlowDisk | Fault::FrozenDisk);
            delays && self.past_faults.contains(fault) && path.starts_with(victim)
        })
    }

    /// Returns a random mount point that the store uses.
    fn any_mount(&mut self) -> PathBuf {
        let mut mounts = self.mounts();
        if self.has_many_disks {
            mounts.retain(|mount| self.dirs.contains(mount) || *mount == self.root);
        }
        mounts.swap_remove(self.rng.usize(..mounts.len()))
    }

    fn set_skew(&mut self, skew_ms: i64) {
        self.note(format!("  the clock is wrong by {skew_ms} ms"));
        self.clock.set(self.clock.now_ms() + skew_ms - self.skew_ms);
        self.skew_ms = skew_ms;
        self.may_lack_ids |= self.model.start > 0;
        self.update_deadlines();
    }

    fn apply_conditions(&mut self) {
        self.update_deadlines();
        for process in &self.processes {
            process.disk.set_conditions(self.conditions.clone());
        }
    }

    /// Makes all disks of a machine writable and unlimited.
    pub fn heal(&self, disks: &MemDisk) {
        for mount in self.mounts() {
            disks.set_capacity(&mount, UNLIMITED_BYTES);
            disks.set_read_only(&mount, false);
        }
    }

    /// Ends all faults that last.
    pub fn end_faults(&mut self) {
        self.note("the faults end");
        self.faults.clear();
        self.open_files.clear();
        self.has_filled_directory = false;
        self.conditions = Conditions::default();
        self.apply_conditions();
        self.processes.iter().for_each(|process| process.disk.heal());
        self.heal(&self.mem);
        self.scheduler.set_delay(None);
        if self.skew_ms != 0 {
            self.set_skew(0);
        }
    }
}
