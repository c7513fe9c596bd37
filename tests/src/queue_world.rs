//! The simulated world of a record queue: an in-memory disk with planned faults, a queue, and the
//! model of its expected contents. A seed determines everything that happens.

mod faults;
mod steps;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use spanlog::config::{OnFull, Placement, QueueDurability};
use spanlog::internal::Limits;
use spanlog::internal::disk::{Clock, Disk, File, MemDisk};
use spanlog::{Error, Position, Queue, QueueBatch, QueueOptions, QueueReader};

use crate::fault_disk::{Conditions, FaultDisk, SilentFault};
use crate::scheduler::Scheduler;
use crate::simulation::describe;

/// The result of a check; the error describes the difference.
type Checked<T = ()> = Result<T, String>;

/// Returns an error with the given text unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($text:tt)*) => {
        if !$condition {
            return Err(format!($($text)*));
        }
    };
}
use ensure;

const ROOT: &str = "/queue";
const NO_WAIT: Duration = Duration::ZERO;
const UNLIMITED_BYTES: u64 = 1 << 40;
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// A record that was pushed.
#[derive(Clone, Debug)]
struct Entry {
    body: Vec<u8>,
    /// Position after the record, once a push or pop returned it.
    end: Option<Position>,
    /// True if the next record belongs to the same push.
    continues: bool,
}

/// Progress of a reader, as numbers of records.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// Acknowledged records that survive a power failure.
    durable: usize,
    acknowledged: usize,
    reading: usize,
    /// True if the reader has read nothing since the queue was opened. It may then be notified
    /// again about dropped records.
    is_reopened: bool,
}

/// A simulated machine with one queue.
#[derive(Debug)]
pub struct QueueWorld {
    rng: Rng,
    mem: Arc<MemDisk>,
    disk: FaultDisk,
    clock: Arc<Clock>,
    scheduler: Arc<Scheduler>,
    options: QueueOptions,
    dirs: Vec<PathBuf>,
    /// The number of segments that had records at the last opening. It may exceed the capacity.
    backlog_segments: u64,
    queue: Option<Queue>,
    entries: Vec<Entry>,
    /// Records that may or may not be stored, because their push failed.
    uncertain: Vec<Entry>,
    durable: usize,
    readers: [Progress; 2],
    held: Vec<(QueueBatch, Vec<Vec<u8>>)>,
    /// True if calls of the disk may have failed since the queue was opened.
    faulted: bool,
    /// The mount points. Either all directories have their own disks, or none has.
    mounts: Vec<PathBuf>,
    conditions: Conditions,
    /// The files that another program keeps open.
    open_files: Vec<Arc<dyn File>>,
    /// The end of the queue at the last flush that was requested or due, even if that failed.
    due: Position,
    /// The most that the queue has reported as flushed since it was opened.
    flushed: Position,
    silent_fault: Option<SilentFault>,
    trace: Vec<String>,
}

const READERS: [&str; 2] = ["one", "two"];

/// Runs the simulation of `seed`. An error contains the seed and the end of the trace.
pub fn simulate_queue(seed: u64, silent_fault: Option<SilentFault>) -> Result<(), String> {
    let mut world = QueueWorld::new(seed, silent_fault);
    let steps = world.rng.usize(10..100);
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        world.open()?;
        for _ in 0..steps {
            world.step()?;
        }
        let power = world.rng.bool();
        world.crash(power);
        world.reopen(power)?;
        world.drain()
    }));
    let outcome = result.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        Err(format!("panic: {}", text.unwrap_or_else(|| "not a string".into())))
    });
    outcome.map_err(|what| {
        let last = world.trace.iter().rev().take(25).rev().cloned().collect::<Vec<_>>();
        format!("seed {seed}: {what}\n  {}", last.join("\n  "))
    })
}

impl QueueWorld {
    fn new(seed: u64, silent_fault: Option<SilentFault>) -> Self {
        let mut rng = Rng::with_seed(seed);
        let limits = Limits { throttle_weight: 1 << rng.u32(..12), ..Limits::DEFAULT };
        let mem = Arc::new(MemDisk::with_limits(limits));
        let clock = Arc::new(Clock::manual(1_700_000_000_000));
        let scheduler = Scheduler::new(&clock, rng.fork());
        let dirs: Vec<_> = (0..rng.usize(1..=3)).map(|n| format!("/d{n}").into()).collect();
        let options = options(&mut rng, &dirs);
        let mut mounts = vec![PathBuf::from("/")];
        if rng.bool() {
            mounts = dirs.clone();
            mounts.push(ROOT.into());
        }
        for mount in &mounts {
            mem.set_capacity(mount, UNLIMITED_BYTES);
        }
        let disk = wrap_disk(&mem, &scheduler, silent_fault);
        disk.set_sparse(rng.u8(..) < 25);
        Self {
            rng,
            mem,
            disk,
            clock,
            scheduler,
            options,
            dirs,
            backlog_segments: 0,
            queue: None,
            entries: Vec::new(),
            uncertain: Vec::new(),
            durable: 0,
            readers: [Progress::default(); 2],
            held: Vec::new(),
            faulted: false,
            mounts,
            conditions: Conditions::default(),
            open_files: Vec::new(),
            due: Position::ZERO,
            flushed: Position::ZERO,
            silent_fault,
            trace: Vec::new(),
        }
    }

    fn note(&mut self, what: impl Into<String>) {
        self.trace.push(what.into());
    }

    fn queue(&self) -> &Queue {
        self.queue.as_ref().expect("the queue is open between steps")
    }

    fn reader(&self, at: usize) -> Result<QueueReader, Error> {
        self.queue().reader(READERS[at])
    }

    fn drops_oldest(&self) -> bool {
        self.options.on_full == OnFull::DropOldest
    }

    fn try_open(&self) -> Result<Queue, Error> {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        Queue::open_on(disk, Arc::clone(&self.clock) as Arc<_>, ROOT, self.options.clone())
    }

    /// Creates the queue and its readers.
    fn open(&mut self) -> Checked {
        let queue = self.try_open().map_err(|error| format!("open: {error}"))?;
        self.queue = Some(queue);
        for name in READERS {
            self.queue().reader(name).map_err(|error| format!("create a reader: {error}"))?;
        }
        self.queue().flush().map_err(|error| format!("first flush: {error}"))
    }

    fn note_faults(&mut self) -> bool {
        self.faulted |= !self.disk.fired().is_empty();
        self.faulted
    }

    fn close(&mut self) -> Checked {
        let queue = self.queue.take().expect("the queue is open");
        let outcome = queue.close();
        self.note(format!("close: {}", describe(&outcome)));
        self.end_faults();
        if let Err(error) = outcome {
            ensure!(self.note_faults(), "close: {error}");
            self.queue = Some(queue);
            self.crash(false);
            return self.reopen(false);
        }
        self.mark_all_durable();
        drop(queue);
        if self.rng.u8(..) < 80 {
            self.change_capacity();
        }
        self.reopen(false)
    }

    /// Selects a random capacity for the next opening. It may be less than the records take.
    fn change_capacity(&mut self) {
        self.options.capacity = self.rng.u64(4..16) * self.options.segment_size;
        self.note(format!("capacity {}", self.options.capacity));
    }

    /// Kills the process or, if `power` is true, simulates a power failure.
    fn crash(&mut self, power: bool) {
        self.note(if power { "power failure" } else { "kill" });
        self.note_faults();
        self.end_faults();
        let queue = self.queue.take();
        if let Some(queue) = &queue {
            let flushed = queue.stat().unwrap().flushed;
            let is_durable = |entry: &Entry| entry.end.is_some_and(|end| end <= flushed);
            let count = self.entries.iter().rposition(is_durable).map_or(0, |last| last + 1);
            self.durable = self.durable.max(count);
        }
        let odds = [0, 10, 128, 245, 255][self.rng.usize(..5)];
        let rng = &mut self.rng;
        let mem = if power { self.mem.crash(&mut || rng.u8(..) < odds) } else { self.mem.kill() };
        self.mem = Arc::new(mem);
        let sparse = self.rng.u8(..) < 25;
        self.scheduler = self.scheduler.stop();
        self.disk = wrap_disk(&self.mem, &self.scheduler, self.silent_fault);
        self.disk.set_sparse(sparse);
        drop(queue);
    }

    /// Opens the queue, possibly after interrupted attempts and further crashes, and checks it.
    fn reopen(&mut self, mut power: bool) -> Checked {
        while self.rng.u8(..) < 50 {
            let nth = self.rng.u64(1..60);
            self.disk.fail_from(nth);
            let outcome = self.try_open();
            self.note(format!("  interrupted open, stopped at {nth}: {}", describe(&outcome)));
            let again = self.rng.bool();
            self.crash(again);
            drop(outcome);
            power |= again;
        }
        let copy = self.mem.kill();
        let queue = self.try_open().map_err(|error| format!("open: {error}"))?;
        let stat = queue.stat().unwrap();
        let len = self.options.segment_size;
        // The segments within a bridge have no files.
        let spanned = stat.end.get().div_ceil(len) - stat.start.get() / len;
        self.backlog_segments = spanned - self.bridged_segments(stat.start.get() / len);
        self.queue = Some(queue);
        self.check_recovered(power)?;
        self.check_lost_disk(copy, &stat)?;
        self.faulted = false;
        self.due = Position::ZERO;
        self.flushed = stat.flushed;
        Ok(())
    }

    /// Compares the state after recovery with the model, then updates the model to it.
    fn check_recovered(&mut self, power: bool) -> Checked {
        let mut stat = self.queue().stat().unwrap();
        stat.readers.sort_by(|a, b| a.name.cmp(&b.name));
        let names: Vec<_> = stat.readers.iter().map(|row| row.name.as_str()).collect();
        ensure!(names == READERS, "unexpected readers: {names:?}");
        let total = self.find_total(power)?;
        self.entries.truncate(total);
        self.uncertain.clear();
        // Unflushed records may survive a power failure; the actual state counts.
        self.durable = self.durable.min(total);
        for at in 0..READERS.len() {
            let reader = stat.readers[at].clone();
            let acknowledged = total.saturating_sub(reader.records as usize);
            let before = self.readers[at];
            let least = if power { before.durable } else { before.acknowledged };
            let is_less = acknowledged < least.min(total);
            ensure!(
                !is_less || self.faulted,
                "reader {at} acknowledged {acknowledged}, expected at least {least}"
            );
            let is_more = acknowledged > before.acknowledged && !self.drops_oldest();
            ensure!(
                !is_more || self.faulted,
                "reader {at} acknowledged {acknowledged}, more than {before:?}"
            );
            self.readers[at] = Progress {
                durable: acknowledged,
                acknowledged,
                reading: acknowledged,
                is_reopened: true,
            };
        }
        self.verify(self.queue())
    }

    /// Returns how many records were ever pushed, according to the opened queue.
    fn find_total(&mut self, power: bool) -> Checked<usize> {
        let stat = self.queue().stat().unwrap();
        let total = stat.pushed as usize;
        let all: Vec<_> = self.entries.iter().chain(&self.uncertain).cloned().collect();
        self.note(format!("  open: {total} of {} records, {stat:?}", self.entries.len()));
        ensure!(total <= all.len(), "found {total} records, but only {} were pushed", all.len());
        let least = if power { self.durable } else { self.entries.len() };
        ensure!(total >= least, "found {total} records, expected at least {least}");
        // Records of a partial push are allowed only if all records were dropped.
        let is_complete = stat.records == 0 || !all[total - 1].continues;
        ensure!(is_complete, "a push of several records was truncated at {total}");
        self.entries = all;
        Ok(total)
    }

    fn verify(&self, queue: &Queue) -> Checked {
        let found = queue.verify().map_err(|error| format!("verify: {error}"))?;
        let mut records = queue.stat().unwrap().records;
        for finding in &found.findings {
            let range = finding.range.clone().unwrap();
            ensure!(self.was_left_unflushed(range.clone()), "corrupt records: {finding:?}");
            records -= self.records_in(range);
        }
        ensure!(found.records == records, "{} valid records, expected {records}", found.records);
        Ok(())
    }

    /// Checks the invariants that hold at any time.
    fn check(&mut self) -> Checked {
        let files = |dir: &PathBuf| self.mem.list(dir).unwrap_or_default().len() as u64;
        let count: u64 = self.dirs.iter().map(files).sum();
        let stat = self.queue().stat().unwrap();
        let capacity = self.options.capacity / self.options.segment_size;
        let most = capacity.max(self.backlog_segments);
        // A disk that has failed keeps its files until it works again.
        let count = if self.note_faults() && self.dirs.len() > 1 { stat.segments } else { count };
        ensure!(count <= most, "{count} segment files, the capacity is {capacity}");
        ensure!(stat.start <= stat.end && stat.flushed <= stat.end.max(stat.start), "{stat:?}");
        // Otherwise a bridge could excuse the loss of any record by calling it unflushed.
        ensure!(stat.flushed >= self.flushed, "it was flushed to {}: {stat:?}", self.flushed);
        self.flushed = stat.flushed;
        let below = self.disk.below_mount_point();
        ensure!(below.is_none(), "a file was created below an empty mount point: {below:?}");
        Ok(())
    }

    /// Checks that both readers can read all remaining records.
    fn drain(&mut self) -> Checked {
        self.release()?;
        for at in 0..READERS.len() {
            while self.readers[at].reading < self.entries.len() {
                let before = self.readers[at];
                self.held.clear();
                self.pop(at)?;
                let moves = self.readers[at].reading > before.reading || before.is_reopened;
                ensure!(moves, "reader {at} makes no progress");
            }
        }
        Ok(())
    }
}

impl Drop for QueueWorld {
    fn drop(&mut self) {
        self.scheduler.stop();
    }
}

fn wrap_disk(
    mem: &Arc<MemDisk>,
    scheduler: &Arc<Scheduler>,
    silent_fault: Option<SilentFault>,
) -> FaultDisk {
    let disk = FaultDisk::new(Arc::clone(mem) as Arc<dyn Disk>);
    disk.set_scheduler(scheduler);
    disk.set_silent_fault(silent_fault);
    disk
}

fn options(rng: &mut Rng, dirs: &[PathBuf]) -> QueueOptions {
    let durability = match rng.u8(..5) {
        0 => QueueDurability::None,
        1 => QueueDurability::Group,
        2 => QueueDurability::Each,
        _ => QueueDurability::Async { interval: FLUSH_INTERVAL, records: rng.u64(1..20) },
    };
    let on_full = if rng.u8(..) < 80 { OnFull::DropOldest } else { OnFull::Refuse };
    let segment_size = 4096 * rng.u64(1..=3);
    let options = QueueOptions::new()
        .placement(Placement::ALL[rng.usize(..3)])
        .segment_size(segment_size)
        .capacity(segment_size * rng.u64(4..12))
        .zero_copy(rng.clone().u64(..).is_multiple_of(2))
        .max_maps(rng.usize(4..10))
        .durability(durability)
        .on_full(on_full)
        .background(false);
    dirs.iter().fold(options, |options, dir| options.directory(Path::new(dir)))
}
