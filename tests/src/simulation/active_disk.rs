//! The disk of the active segment stops or goes away with nothing cached, and comes back. The store
//! runs on copies of the disks here, so that any crash of a run can be followed by this.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

use fastrand::Rng;
use spanlog::config::Role;
use spanlog::embedding::{Next, Task};
use spanlog::internal::Limits;
use spanlog::internal::disk::{Access, Clock, Disk, MemDisk};
use spanlog::{ErrorKind, Message, Options, Position, QueueOffset, ReadLimits, Store};

use super::guarantees::Guarantee::{FailingDisk, Offsets, Survival};
use super::guarantees::{Checked, ensure};
use super::maintenance::{check_sound, verify};
use super::world::World;
use crate::fault_disk::{Conditions, FaultDisk};
use crate::scheduler::{Delay, Scheduler};

const TOPIC: &str = "active-disk";
/// The topic of the messages that may die with the disk.
const UNFLUSHED: &str = "unflushed";

/// The time within which appends have left a device that has stopped.
const LEAVE_MS: i64 = 5000;

/// Checks that appends continue without that disk, and that nothing is missing after its return.
/// Requires: the store has crashed.
pub fn check_active_disk(world: &World) -> Checked {
    // A clone, so that the rest of the run does not depend on this check.
    let mut rng = world.rng.clone();
    if !world.faults.is_empty() || world.has_few_maps() {
        return Ok(());
    }
    let stops = match rng.u32(..3) {
        0 => false,
        1 if world.has_many_disks => true,
        _ => return Ok(()),
    };
    // Waiting for a device must not advance the clock of the run.
    let clock =
        if stops { Arc::new(Clock::manual(world.clock.now_ms())) } else { world.clock.clone() };
    let scheduler = stops.then(|| Scheduler::new(&clock, rng.fork()));
    let mem = Arc::new(world.mem.kill());
    let disk = FaultDisk::new(mem.clone());
    let is_fast = rng.clone().fork().bool();
    if is_fast {
        disk.set_limits(Limits { extra_write_bytes: 1 << 30, ..disk.limits() });
    }
    if let Some(scheduler) = &scheduler {
        disk.set_scheduler(scheduler);
    }
    // The caller opens the store next, and judges such a failure.
    let Ok(store) = open(world, &disk, &clock) else { return Ok(()) };
    let writable = store.disks()?.into_iter().filter(|row| row.role == Role::ReadWrite);
    if writable.count() < 2 || !verify(&disk, &world.clock, &world.root, None)?.is_sound() {
        return Ok(());
    }
    let mut trial = Trial { world, rng, clock, mem, disk, store, is_fast, count: 0, next: 0..=0 };
    match scheduler {
        Some(scheduler) => {
            FailingDisk.require("leave a stopped device", trial.run_stopped(&scheduler))
        }
        None => FailingDisk.require("work without the active disk", trial.run()),
    }
}

fn open(world: &World, disk: &FaultDisk, clock: &Arc<Clock>) -> spanlog::Result<Store> {
    Store::open_on(Arc::new(disk.clone()), Arc::clone(clock), &world.root, options(world))
}

fn options(world: &World) -> Options {
    world.options.clone().shared(false).deliver(false)
}

struct Trial<'a> {
    world: &'a World,
    rng: Rng,
    clock: Arc<Clock>,
    mem: Arc<MemDisk>,
    disk: FaultDisk,
    store: Store,
    /// The first process writes through its mappings, and keeps no copies of its records.
    is_fast: bool,
    /// The number of messages of [`TOPIC`]. All are durable.
    count: u64,
    /// The offsets that the next one may get.
    next: RangeInclusive<u64>,
}

impl Trial<'_> {
    fn run(&mut self) -> Checked {
        let lost_bytes = self.begin()?;
        let old = self.store.segments()?.pop().expect("a message was appended").path;
        self.take_disk_away()?;
        self.append_and_probe()?;
        if self.rng.clone().fork().bool() {
            // A sector that is bad for a while costs nothing.
            let bad_sector = Some((old, 0));
            self.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
            self.store.run(Task::Probe)?;
            self.store.run(Task::Probe)?;
        }
        self.disk.set_conditions(Conditions::default());
        self.interrupt_return();
        self.crash()?;
        self.check_whole(lost_bytes)?;
        self.replace_root()
    }

    /// The device completes no request, but its file system still answers from the cache.
    fn run_stopped(&mut self, scheduler: &Scheduler) -> Checked {
        let lost_bytes = self.begin()?;
        scheduler.begin_step();
        scheduler.set_delay(Some(Delay::Stopped(self.active_directory()?)));
        let outcome = self.append_and_probe();
        let waited_ms = scheduler.waited_ms();
        // Otherwise the process ends while its calls still hang.
        if self.rng.bool() {
            scheduler.set_delay(None);
            self.clock.advance(60_000);
            self.interrupt_return();
        }
        self.stop();
        scheduler.stop();
        outcome?;
        ensure!(FailingDisk, waited_ms < LEAVE_MS, "appends wait {waited_ms} ms for a device");
        self.store = open(self.world, &self.disk, &self.clock)?;
        self.check_whole(lost_bytes)
    }

    /// Appends the first messages. Returns the bytes that the log lacks already.
    fn begin(&mut self) -> Checked<u64> {
        self.store.run(Task::Checkpoint)?;
        self.append()?;
        self.missing_bytes()
    }

    fn append_and_probe(&mut self) -> Checked {
        self.append()?;
        if self.rng.bool() {
            self.store.run(Task::Probe)?;
            self.append()?;
        }
        Ok(())
    }

    fn interrupt_return(&mut self) {
        self.disk.fail_from(self.rng.u64(1..200));
        // The process ends during these, or just after them. The first one finds the disk.
        drop(self.store.run(Task::Probe));
        drop(self.store.run(Task::Probe));
    }

    fn active_directory(&self) -> Checked<PathBuf> {
        let mut dir = self.store.segments()?.pop().expect("a message was appended").path;
        dir.pop();
        Ok(dir)
    }

    /// Checks that only `lost_bytes` are missing after another crash.
    fn check_whole(&mut self, lost_bytes: u64) -> Checked {
        self.crash()?;
        let batch = self.store.read(TOPIC, 0, QueueOffset::ZERO, ReadLimits::new())?;
        let count = self.count;
        ensure!(Survival, batch.len() as u64 == count, "{} of {count} are left", batch.len());
        ensure!(Survival, self.missing_bytes()? == lost_bytes, "{:?}", self.store.losses());
        let found = verify(&self.disk, &self.clock, &self.world.root, None)?;
        check_sound(self.world, &found)
    }

    /// Checks that a new root has the options, roles, messages and queue ends of the old one.
    fn replace_root(&mut self) -> Checked {
        let roles = |store: &Store| -> Checked<Vec<_>> {
            Ok(store.disks()?.into_iter().map(|row| (row.path, row.role)).collect())
        };
        let expected = (roles(&self.store)?, self.store.options().retention);
        if self.rng.bool() {
            self.store.append(&Message::new(TOPIC, 0, b""))?;
            self.store.run(Task::Checkpoint)?;
        }
        let queues = self.store.queues()?;
        let messages = self.messages()?;
        self.store.close()?;
        self.mem.lose(&self.world.root);
        let paths = expected.0.iter().map(|(path, _)| path);
        let options = paths.fold(options(self.world).adopt(true), Options::directory);
        self.store = self.world.open_on(&self.disk, options)?;
        // Otherwise it has read the whole log, whose state may be incomplete.
        if !self.store.recovery().rebuilt_queues {
            self.check_backfill(&messages)?;
        }
        let store = &self.store;
        let found = (roles(store)?, store.options().retention);
        ensure!(Survival, found == expected, "a new root has {found:?}, expected {expected:?}");
        for queue in queues {
            let receipt = store.append(&Message::new(&queue.topic, queue.queue, b""));
            let is_reused = receipt.is_ok_and(|next| next.queue_offset < queue.bounds.max);
            ensure!(Offsets, !is_reused, "a new root reuses an offset of {queue:?}");
        }
        Ok(())
    }

    fn check_backfill(&mut self, expected: &BTreeSet<Position>) -> Checked {
        for _ in 0..self.rng.u32(..10) {
            match self.rng.u32(..4) {
                0 => self.crash()?,
                1 => drop(self.store.run(Task::Checkpoint)?),
                _ => drop(self.store.run(Task::Move)?),
            }
        }
        check_sound(self.world, &verify(&self.disk, &self.clock, &self.world.root, None)?)?;
        if expected.len().is_multiple_of(2)
            && let Some(&position) = expected.iter().nth(expected.len() / 3)
        {
            self.backfill_beside_damage(position)?;
        }
        let found = self.messages()?;
        ensure!(Survival, found == *expected, "a new root differs in {:?}", &found ^ expected);
        self.store.wait_indexed()?;
        self.store.run(Task::Checkpoint)?;
        check_sound(self.world, &verify(&self.disk, &self.clock, &self.world.root, None)?)
    }

    /// Has the backfill end while the record at `position` is corrupt.
    fn backfill_beside_damage(&self, position: Position) -> Checked {
        let segment = self.store.segments()?.into_iter().rfind(|one| one.base <= position);
        let segment = segment.expect("the message was read");
        let flip_magic = || self.mem.flip(&segment.path, position - segment.base + 4, 1);
        flip_magic()?;
        self.store.wait_indexed()?;
        flip_magic()?;
        self.store.run(Task::Probe)?;
        while self.store.run(Task::Scrub)? == Next::Again {}
        Ok(())
    }

    /// Returns the positions of all messages that the queues lead to.
    fn messages(&self) -> Checked<BTreeSet<Position>> {
        let mut positions = BTreeSet::new();
        for queue in self.store.queues()? {
            let mut next = queue.bounds.min;
            while next < queue.bounds.max {
                let batch = self.store.read(&queue.topic, queue.queue, next, ReadLimits::new())?;
                positions.extend(batch.iter().map(|stored| stored.position()));
                next = batch.next().max(next + 1);
            }
        }
        Ok(positions)
    }

    fn missing_bytes(&self) -> Checked<u64> {
        Ok(self.store.losses()?.iter().map(|loss| loss.bytes).sum())
    }

    fn append(&mut self) -> Checked {
        for _ in 0..self.rng.u32(1..5) {
            let body = vec![1; self.rng.usize(..1000)];
            let offset = self.store.append_durable(&Message::new(TOPIC, 0, &body))?.queue_offset;
            ensure!(
                Offsets,
                self.next.contains(&offset.get()),
                "{offset} is not in {:?}",
                self.next
            );
            self.next = offset.get() + 1..=offset.get() + 1;
            self.count += 1;
        }
        Ok(())
    }

    /// Kills the disk, or unmounts it after the store was closed or has crashed.
    fn take_disk_away(&mut self) -> Checked {
        let mut conditions = Conditions::default();
        let dir = self.active_directory()?;
        if self.rng.u32(..3) == 0 {
            return self.kill_disk();
        }
        if self.rng.bool() {
            self.store.close()?;
        } else {
            self.stop();
            // Offsets were reserved ahead.
            self.next = *self.next.start()..=self.next.start() + 64;
        }
        conditions.unmounted = Some(dir);
        self.disk.set_conditions(conditions);
        self.store = open(self.world, &self.disk, &self.clock)?;
        Ok(())
    }

    /// Kills the disk of the last segment. That of a fast stream has only received a part of the
    /// records that await their flush.
    fn kill_disk(&mut self) -> Checked {
        let mut last = None;
        for _ in 0..if self.is_fast { self.rng.u32(..8) } else { 0 } {
            let body = vec![2; self.rng.usize(..1000)];
            last = Some(self.store.append(&Message::new(UNFLUSHED, self.rng.u32(..2), &body))?);
        }
        let segment = self.store.segments()?.pop().expect("a message was appended");
        let marks = self.store.watermarks()?;
        let file = self.mem.open(&segment.path, Access::Write)?;
        let unflushed = marks.flushed.since(segment.base)..=marks.appended - segment.base;
        if last.is_some() {
            file.zero(self.rng.u64(unflushed), file.len_bytes())?;
            file.sync()?;
        }
        let failing = vec![self.active_directory()?];
        let shut_down = failing.clone();
        let dead = Conditions { failing, shut_down, is_evicted: true, ..Conditions::default() };
        self.disk.set_conditions(dead);
        let Some(last) = last.filter(|last| marks.flushed < last.end) else { return Ok(()) };
        match self.store.flush() {
            Err(error) if error.kind() == ErrorKind::Offline && error.range().is_some() => {}
            outcome => {
                outcome?;
                let mut losses = self.store.losses()?.into_iter();
                let is_missing = losses.any(|loss| loss.positions.contains(&last.position));
                ensure!(Survival, !is_missing, "a flush has succeeded without {last:?}");
            }
        }
        Ok(self.store.flush()?)
    }

    /// Kills the process, or cuts the power.
    fn stop(&mut self) {
        let rng = &mut self.rng;
        let crashed = if rng.bool() { self.mem.kill() } else { self.mem.crash(&mut || rng.bool()) };
        self.mem = Arc::new(crashed);
        self.disk = FaultDisk::new(self.mem.clone());
    }

    fn crash(&mut self) -> Checked {
        self.stop();
        self.store = open(self.world, &self.disk, &self.clock)?;
        Ok(())
    }
}
