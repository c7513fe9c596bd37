//! No single disk costs a durable message, a finished job or a key of the state.
//!
//! A seed decides the disks, the options and the operations. Whenever the store says that it is
//! protected, one disk may fail in any way, and the program may crash at any call before or after.
//! Meanwhile disks are added, drained and rebalanced, and the option changes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use spanlog::config::{DirectoryOptions, Redundancy, Role};
use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::read::KeyQuery;
use spanlog::report::Protection;
use spanlog::{
    CursorOptions, Durability, Message, Options, Position, QueueOffset, ReadLimits, Store,
};
use spanlog_tests::fault_disk::{Conditions, FaultDisk};
use spanlog_tests::rounds::seeds;
use spanlog_tests::scheduler::{Delay, Scheduler};
use spanlog_tests::small_store::{ROOT, TOPIC, bare_options, body, files, fixed_clock};

use crate::active_disk::check_sound;

const ROUNDS: usize = 4;
const DELAYED_TOPIC: &str = "later";

/// How a disk fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    ShutDown,
    Unmounted,
    Frozen,
    FlippedBit,
    BadSector,
    /// It is the disk of the root, and never returns.
    Root,
}

/// What the program has been told.
#[derive(Debug, Default)]
struct Promises {
    /// The numbers of the durable messages, by their offsets.
    durable: BTreeMap<u64, u32>,
    /// Those that the next flush makes durable.
    pending: Vec<(u64, u32)>,
    /// The offset after the last job whose end is durable, and the last durable value of a key.
    progress: (u64, u32),
    /// Those that the next flush makes durable.
    pending_progress: (u64, u32),
    /// The durable delayed messages that have not been seen in their topic.
    delayed: BTreeSet<String>,
    /// The messages before this offset may have been deleted.
    trimmed: u64,
}

struct World {
    rng: Rng,
    mem: Arc<MemDisk>,
    disk: Arc<FaultDisk>,
    clock: Arc<Clock>,
    scheduler: Arc<Scheduler>,
    store: Store,
    directories: Vec<PathBuf>,
    disks: usize,
    conditions: Conditions,
    is_group: bool,
    next: u32,
    promises: Promises,
}

fn mount_of(path: &Path) -> PathBuf {
    path.components().take(2).collect()
}

/// Attaches another disk, and returns its directory.
fn attach(mem: &MemDisk, number: usize) -> PathBuf {
    let mount = PathBuf::from(format!("/d{number}"));
    mem.set_capacity(&mount, 1 << 30);
    if number.is_multiple_of(2) { mount } else { mount.join("log") }
}

impl World {
    fn new(seed: u64, redundancy: Redundancy) -> Self {
        let mut rng = Rng::with_seed(seed);
        let mut limits = Limits { step_bytes: [1024, 1 << 20][rng.usize(..2)], ..Limits::DEFAULT };
        if rng.bool() {
            limits.extra_write_bytes = 1 << 30;
        }
        let mem = Arc::new(MemDisk::with_limits(limits));
        mem.set_capacity(Path::new(ROOT), 1 << 30);
        let disks =
            if redundancy == Redundancy::Parity { rng.usize(3..8) } else { rng.usize(2..6) };
        let directories: Vec<_> = (0..disks).map(|number| attach(&mem, number)).collect();
        let is_group = rng.bool();
        let mut options = bare_options().redundancy(redundancy).move_rate(0);
        options = options.cold_after(Duration::from_secs(30));
        options = options.segment_size([4096, 16_384][rng.usize(..2)]);
        if is_group {
            options = options.durability(Durability::Group);
        }
        let options = directories.iter().fold(options, Options::directory);
        let clock = fixed_clock();
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        let scheduler = Scheduler::new(&clock, rng.fork());
        disk.set_scheduler(&scheduler);
        let store = Store::open_on(disk.clone(), Arc::clone(&clock), ROOT, options).unwrap();
        let conditions = Conditions::default();
        let promises = Promises::default();
        println!("seed {seed}: {disks} disks, group durability: {is_group}, {limits:?}");
        Self {
            rng,
            mem,
            disk,
            clock,
            scheduler,
            store,
            directories,
            disks,
            conditions,
            is_group,
            next: 0,
            promises,
        }
    }

    fn append(&mut self) -> spanlog::Result<()> {
        self.next += 1;
        let text = body(self.next);
        let key = self.next.to_string();
        let receipt = self.store.append(&Message::new(TOPIC, 0, text.as_bytes()).keys(&[&key]))?;
        let offset = receipt.queue_offset.get();
        let Promises { durable, pending, .. } = &mut self.promises;
        assert!(durable.range(offset..).next().is_none(), "offset {offset} is used again");
        pending.push((offset, self.next));
        if self.is_group {
            durable.extend(pending.drain(..));
        }
        Ok(())
    }

    fn append_delayed(&mut self) -> spanlog::Result<()> {
        self.next += 1;
        let text = body(self.next);
        let delay = Duration::from_millis(self.rng.u64(1..100_000));
        self.store.append_durable(&Message::new(DELAYED_TOPIC, 0, text.as_bytes()).delay(delay))?;
        self.promises.delayed.insert(text);
        Ok(())
    }

    /// Crosses off the delayed messages that were delivered.
    fn read_delayed(&mut self) -> spanlog::Result<()> {
        let bounds = self.store.bounds(DELAYED_TOPIC, 0)?.unwrap_or_default();
        let mut from = bounds.min;
        while from < bounds.max {
            let batch = self.store.read(DELAYED_TOPIC, 0, from, ReadLimits::new())?;
            for stored in &batch {
                let bytes = stored.decode_verified()?.stored_body().to_vec();
                self.promises.delayed.remove(&String::from_utf8(bytes).unwrap());
            }
            from = batch.next().max(QueueOffset::new(from.get() + 1));
        }
        Ok(())
    }

    fn flush(&mut self) -> spanlog::Result<()> {
        let pending = std::mem::take(&mut self.promises.pending);
        self.store.flush()?;
        self.promises.durable.extend(pending);
        self.promises.progress = self.promises.pending_progress;
        Ok(())
    }

    /// Finishes some jobs in order. Only durable ones, because the others may lose their offsets.
    fn consume(&mut self) -> spanlog::Result<()> {
        let cursor = self.store.cursor(TOPIC, "billing", CursorOptions::new().ordered(true))?;
        for _ in 0..self.rng.usize(..30) {
            let delivery = cursor.poll(ReadLimits::new().max_messages(1), Duration::ZERO)?;
            let Some(lease) = delivery.iter().next().map(|job| job.lease()) else { break };
            let offset = lease.offset.get();
            assert!(offset >= self.promises.progress.0, "job {offset} was finished durably");
            if !self.promises.durable.contains_key(&offset) && self.rng.bool() {
                break;
            }
            cursor.ack(lease)?;
            if self.promises.durable.contains_key(&offset) {
                self.promises.pending_progress.0 = offset + 1;
            }
        }
        cursor.close()
    }

    fn operate(&mut self) -> spanlog::Result<()> {
        self.scheduler.begin_step();
        self.clock.advance(self.rng.i64(..300).max(0));
        let choice = self.rng.usize(..17);
        println!("  operation {choice}");
        match choice {
            0..4 => (0..self.rng.usize(1..20)).try_for_each(|_| self.append()),
            4..6 => self.flush(),
            6 => self.consume(),
            7 => {
                self.store.set_state("key", Some(&self.next.to_be_bytes()))?;
                self.promises.pending_progress.1 = self.next;
                Ok(())
            }
            8 if self.rng.usize(..4) == 0 => {
                self.read_delayed()?;
                let flushed = self.store.watermarks()?.flushed.get();
                let end = self.store.bounds(TOPIC, 0)?.unwrap_or_default().max.get();
                let trimmed = std::mem::replace(&mut self.promises.trimmed, end);
                self.store.trim(Position::new(flushed / 2))?;
                let min = self.store.bounds(TOPIC, 0)?.unwrap_or_default().min.get();
                self.promises.trimmed = trimmed.max(min);
                Ok(())
            }
            9 => self.append_delayed(),
            10 => self.store.run(Task::Move).map(drop),
            _ => {
                let task = self.rng.choice(Task::ALL).unwrap();
                self.store.run(task).map(drop)
            }
        }
    }

    /// Makes some calls. Only a flush, and a call that needs a failing disk, may fail.
    fn work(&mut self, is_failing: bool) {
        for _ in 0..self.rng.usize(..25) {
            if let Err(error) = self.operate() {
                println!("  {error}");
                assert!(is_failing, "{error}");
            }
        }
    }

    /// Ends the program at some call, perhaps with the power, and starts it again.
    fn crash(&mut self) {
        self.disk.fail_from(self.rng.u64(1..150));
        while self.disk.fired().is_empty() && self.operate().is_ok() {}
        let loses_power = self.rng.bool();
        println!("crash, with the power: {loses_power}");
        let rng = &mut self.rng;
        let mem = if loses_power { self.mem.crash(&mut || rng.bool()) } else { self.mem.kill() };
        self.scheduler = self.scheduler.stop();
        self.promises.pending.clear();
        self.promises.pending_progress = self.promises.progress;
        self.flip_checkpoint(&mem);
        self.start(mem, Options::new());
    }

    /// Sometimes flips a bit of the times in RocketMQ's checkpoint, which has no checksum.
    fn flip_checkpoint(&self, mem: &MemDisk) {
        // Other random numbers, so that each seed keeps its operations.
        let mut rng = Rng::with_seed(self.next.into());
        let path = Path::new(ROOT).join("checkpoint");
        let Some(page) = mem.read(&path).unwrap() else { return };
        // A second flipped bit could pass for the work of a broker.
        if rng.bool() && page[..8] == page[8..16] {
            let at = rng.u64(..16);
            println!("byte {at} of {path:?}");
            mem.flip(&path, at, 1 << rng.u8(..8)).unwrap();
        }
    }

    /// Destroys the root together with the program, and makes a new one.
    fn lose_root(&mut self) {
        let rng = &mut self.rng;
        let mem = self.mem.crash(&mut || rng.bool());
        mem.lose(Path::new(ROOT));
        self.scheduler = self.scheduler.stop();
        self.promises.pending.clear();
        self.promises.pending_progress = self.promises.progress;
        self.start(
            mem,
            self.directories.iter().fold(Options::new(), Options::directory).adopt(true),
        );
        self.store.wait_indexed().unwrap();
    }

    fn start(&mut self, mem: MemDisk, options: Options) {
        self.scheduler.set_delay(None);
        self.mem = Arc::new(mem);
        self.disk = Arc::new(FaultDisk::new(self.mem.clone()));
        self.disk.set_scheduler(&self.scheduler);
        self.disk.set_conditions(self.conditions.clone());
        let options = options.checkpoint_bytes(0).background(false);
        self.store = Store::open_on(self.disk.clone(), self.clock.clone(), ROOT, options).unwrap();
    }

    /// Checks the guarantee.
    fn check(&mut self, is_failing: bool) {
        self.scheduler.begin_step();
        self.store.run(Task::Probe).unwrap();
        let mut found = BTreeMap::new();
        let bounds = self.store.bounds(TOPIC, 0).unwrap().unwrap_or_default();
        let mut from = bounds.min;
        while from < bounds.max {
            let batch = match self.store.read(TOPIC, 0, from, ReadLimits::new()) {
                Ok(batch) => batch,
                // Messages that were not durable may be only on the failing disk.
                Err(_) if is_failing && !self.promises.durable.contains_key(&from.get()) => {
                    from = QueueOffset::new(from.get() + 1);
                    continue;
                }
                Err(error) => panic!("offset {from}: {error}"),
            };
            for stored in &batch {
                let bytes = stored.decode_verified().unwrap().stored_body().to_vec();
                found.insert(stored.queue_offset().get(), String::from_utf8(bytes).unwrap());
            }
            from = batch.next().max(QueueOffset::new(from.get() + 1));
        }
        for (offset, number) in self.promises.durable.range(self.promises.trimmed..) {
            assert_eq!(found.get(offset), Some(&body(*number)), "offset {offset}");
        }
        let value = self.store.state("key").unwrap();
        let value = value.map_or(0, |bytes| u32::from_be_bytes(bytes[..].try_into().unwrap()));
        assert!(value >= self.promises.progress.1, "the key has the older value {value}");
        // A lookup reads the records that are not indexed, so they have to leave a dead disk first.
        if is_failing && self.rng.bool() {
            drop(self.flush());
        } else if is_failing {
            return;
        }
        let kept = self.promises.durable.range(self.promises.trimmed..);
        for (offset, number) in kept.step_by(20) {
            let batch = self.store.query(TOPIC, &number.to_string(), &KeyQuery::new()).unwrap();
            assert!(batch.iter().any(|one| one.queue_offset().get() == *offset), "key {number}");
        }
    }

    /// Runs the background steps until the store is protected.
    fn protect(&mut self) {
        for _ in 0..2000 {
            self.scheduler.begin_step();
            self.clock.advance(1000);
            self.store.run(Task::Probe).unwrap();
            self.store.run(Task::Move).unwrap();
            let inspection = self.store.inspect().unwrap();
            let is_whole = inspection.directories.iter().all(|row| row.damaged.is_empty());
            if inspection.redundancy.protection == Protection::Protected && is_whole {
                return;
            }
        }
        panic!("the store stays unprotected: {:#?}", self.store.inspect().unwrap());
    }

    fn damage_file(&mut self, mount: &Path, failure: Failure) {
        self.flush().unwrap();
        let mut all = files(self.mem.as_ref(), mount);
        all.retain(|(path, _)| path.file_stem().is_some_and(|name| name.len() >= 20));
        let flushed = self.store.watermarks().unwrap().flushed.get();
        if let Some((path, len)) = self.rng.choice(all) {
            let base: u64 = path.file_stem().unwrap().to_str().unwrap()[..20].parse().unwrap();
            let at = self.rng.u64(..len);
            println!("byte {at} of {path:?}");
            if failure == Failure::BadSector {
                let bad_sector = Some((path, at / 4096 * 4096));
                let healthy = Conditions::default();
                self.disk.set_conditions(Conditions {
                    bad_sector,
                    bad_sector_moves: true,
                    ..healthy
                });
            } else if base + at < flushed {
                self.mem.flip(&path, at, 1).unwrap();
            }
        }
        self.store.scrub().unwrap();
        self.work(true);
        self.protect();
        // A sector that no record has reached would cause a second failure later.
        self.disk.set_conditions(Conditions::default());
    }

    /// Lets one disk fail, and then return or be replaced.
    fn lose_disk(&mut self) {
        let dir = self.rng.choice(self.directories.clone()).unwrap();
        let mount = mount_of(&dir);
        let failures = [
            Failure::ShutDown,
            Failure::ShutDown,
            Failure::Unmounted,
            Failure::Frozen,
            Failure::FlippedBit,
            Failure::BadSector,
            Failure::Root,
        ];
        let failure = self.rng.choice(failures).unwrap();
        println!("{mount:?}: {failure:?}");
        match failure {
            Failure::ShutDown => {
                self.conditions.failing = vec![mount.clone()];
                self.conditions.shut_down = vec![mount.clone()];
                self.conditions.is_evicted = self.rng.bool();
            }
            Failure::Unmounted => self.conditions.unmounted = Some(mount.clone()),
            Failure::Frozen => self.scheduler.set_delay(Some(Delay::Frozen(mount.clone()))),
            Failure::FlippedBit | Failure::BadSector => return self.damage_file(&mount, failure),
            Failure::Root => return self.lose_root(),
        }
        self.disk.set_conditions(self.conditions.clone());
        for _ in 0..self.rng.usize(1..4) {
            if self.rng.bool() {
                self.work(true);
            } else {
                self.crash();
            }
            self.check(true);
            self.append().unwrap();
        }
        self.scheduler.set_delay(None);
        if failure != Failure::Frozen && self.rng.bool() {
            return self.replace(&dir);
        }
        println!("{mount:?} returns");
        self.conditions = Conditions::default();
        self.disk.set_conditions(Conditions::default());
        if self.rng.bool() {
            self.crash();
        }
    }

    fn add_disk(&mut self, role: Role) {
        let new = attach(&self.mem, self.disks);
        println!("adding {new:?}: {role:?}");
        self.disks += 1;
        self.scheduler.begin_step();
        self.store.add_directory(&DirectoryOptions::new(&new).role(role)).unwrap();
        self.directories.push(new);
    }

    /// Begins some work of an operator, which the background steps continue.
    fn administer(&mut self) {
        self.scheduler.begin_step();
        for row in self.store.disks().unwrap().iter().filter(|row| row.role == Role::Draining) {
            println!("removing {:?}", row.path);
            self.store.drain(&row.path).unwrap();
            self.store.remove_directory(&row.path).unwrap();
            self.directories.retain(|dir| *dir != row.path);
        }
        match self.rng.usize(..8) {
            0 => {
                let old = self.rng.choice(self.directories.clone()).unwrap();
                self.add_disk(Role::ReadWrite);
                println!("draining {old:?}");
                self.store.set_role(&old, Role::Draining).unwrap();
            }
            1 => {
                self.add_disk(Role::ReadWrite);
                self.store.rebalance().unwrap();
            }
            2 => self.add_disk(Role::Cold),
            3 => {
                let redundancy = self.rng.choice([Redundancy::Mirror, Redundancy::Parity]).unwrap();
                println!("{redundancy:?}");
                self.store.configure(&Options::new().redundancy(redundancy)).unwrap();
            }
            4 => self.work_unprotected(),
            _ => {}
        }
    }

    /// Turns the option off for some calls. The mirrors that are left must not pass for current.
    fn work_unprotected(&mut self) {
        let redundancy = self.store.options().redundancy;
        println!("no redundancy for a while");
        self.store.configure(&Options::new().redundancy(Redundancy::None)).unwrap();
        self.work(false);
        if self.rng.bool() {
            self.crash();
        }
        self.scheduler.begin_step();
        self.store.configure(&Options::new().redundancy(redundancy)).unwrap();
    }

    fn replace(&mut self, old: &Path) {
        println!("replacing {old:?}");
        self.add_disk(Role::ReadWrite);
        if self.rng.bool() {
            drop(self.flush());
            self.protect();
        }
        self.store.remove_directory(old).unwrap();
        self.mem.lose(&mount_of(old));
        self.conditions = Conditions::default();
        self.disk.set_conditions(Conditions::default());
        self.directories.retain(|dir| dir != old);
    }

    /// Begins with a log of so many messages.
    fn run(mut self, messages: usize) {
        (0..messages).try_for_each(|_| self.append()).unwrap();
        self.flush().unwrap();
        for _ in 0..ROUNDS {
            self.administer();
            self.work(false);
            if self.rng.usize(..4) == 0 {
                self.crash();
            }
            self.protect();
            self.work(false);
            self.lose_disk();
            // It reports the records that have died with their disk.
            drop(self.flush());
            self.protect();
            self.check(false);
        }
        self.clock.advance(100_000);
        for _ in 0..10 {
            self.store.run(Task::Deliver).unwrap();
        }
        self.read_delayed().unwrap();
        assert_eq!(self.promises.delayed, BTreeSet::new());
        self.store.close().unwrap();
        check_sound(&self.mem);
    }
}

#[test]
fn no_single_disk_costs_a_durable_message() {
    for seed in seeds(300) {
        World::new(seed, Redundancy::Mirror).run(1);
    }
}

#[test]
fn no_single_disk_costs_a_durable_message_of_a_group() {
    for seed in seeds(150) {
        // A short log has only mirrors.
        World::new(seed, Redundancy::Parity).run(700);
    }
}
