//! Any disks of a record queue leave and return in any order, between crashes. The simulation has
//! no such openings, because its model counts on record numbers without gaps.

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use fastrand::Rng;
use spanlog::config::{OnFull, Placement, QueueDurability};
use spanlog::internal::disk::Disk;
use spanlog::{ErrorKind, Position, Queue, QueueOptions};
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::rounds::seeds;
use spanlog_tests::small_store::ROOT;

use crate::bridges::without;

const READERS: [&str; 2] = ["one", "two"];
const SEGMENTS: u64 = 10;

struct World {
    rng: Rng,
    machine: Machine,
    options: QueueOptions,
    queue: Queue,
    dead: Vec<PathBuf>,
    /// The bodies by their ends.
    durable: BTreeMap<Position, Vec<u8>>,
    unflushed: BTreeMap<Position, Vec<u8>>,
    /// The ends of what each reader has popped or skipped, and not acknowledged.
    popped: [Vec<Position>; 2],
    acknowledged: [Position; 2],
    trace: Vec<String>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let durabilities = [QueueDurability::None, QueueDurability::Group, QueueDurability::Each];
        let segment_size = 4096 * rng.u64(1..=3);
        let options = QueueOptions::new()
            .segment_size(segment_size)
            .capacity(SEGMENTS * segment_size)
            .placement(Placement::ALL[rng.usize(..3)])
            .durability(durabilities[rng.usize(..4) % 3])
            .on_full(if rng.bool() { OnFull::DropOldest } else { OnFull::Refuse })
            .background(false);
        let options = DIRS.into_iter().fold(options, QueueOptions::directory);
        let machine = Machine::default();
        let queue = machine.open_queue(options.clone());
        for name in READERS {
            queue.reader(name).unwrap();
        }
        queue.flush().unwrap();
        Self {
            trace: vec![format!("{segment_size} {:?} {:?}", options.durability, options.on_full)],
            rng,
            machine,
            options,
            queue,
            dead: Vec::new(),
            durable: BTreeMap::new(),
            unflushed: BTreeMap::new(),
            popped: Default::default(),
            acknowledged: Default::default(),
        }
    }

    fn step(&mut self) {
        let at = self.rng.usize(..READERS.len());
        match self.rng.u8(..12) {
            0..3 => (0..self.rng.u8(1..10)).for_each(|_| self.push()),
            3..6 => (0..self.rng.u8(1..20)).for_each(|_| _ = self.pop(at)),
            6..8 if !self.popped[at].is_empty() => {
                let count = self.rng.usize(1..=self.popped[at].len());
                self.acknowledge(at, count);
            }
            6..9 => {
                let flushed = self.queue.flush();
                self.trace.push(format!("flush: {flushed:?}"));
                if flushed.is_ok() {
                    self.durable.append(&mut self.unflushed);
                }
            }
            9 => {
                self.choose_dead_disks();
                self.run();
            }
            _ => self.restart(),
        }
    }

    fn choose_dead_disks(&mut self) {
        self.dead = (0..self.rng.u8(..3)).map(|_| DIRS[self.rng.usize(..3)].into()).collect();
        self.trace.push(format!("dead: {:?}", self.dead));
        self.machine.shut_down_all(&self.dead);
    }

    fn run(&mut self) {
        for _ in 0..3 {
            self.machine.clock.advance(600_000);
            if let Err(error) = self.queue.run() {
                self.trace.push(format!("run: {error}"));
            }
        }
    }

    fn push(&mut self) {
        let len = [1000, 2024, self.rng.usize(1..9000)][self.rng.usize(..3)];
        let body = vec![self.rng.u8(..); len];
        let pushed = self.queue.push(&body).map_err(|error| error.to_string());
        self.trace.push(format!("push {len}: {pushed:?}"));
        let Ok(end) = pushed else { return };
        let start = Position::new(end.get() - len as u64);
        assert!(self.durable.range(start..).next().is_none(), "a position is reused");
        match self.options.durability {
            QueueDurability::None => self.unflushed.insert(end, body),
            _ => self.durable.insert(end, body),
        };
    }

    /// Returns the bytes of the bodies that reader `at` has yet to get, up to `end`.
    fn owed(&self, at: usize, end: Position) -> Vec<Range<u64>> {
        let next = self.popped[at].last().copied().unwrap_or_default().max(self.acknowledged[at]);
        let records = self.durable.range(..=end).filter(|(end, _)| **end > next);
        records.map(|(end, body)| end.get() - body.len() as u64..end.get()).collect()
    }

    fn is_on_dead_disk(&self, body: &Range<u64>) -> bool {
        let len = self.options.segment_size;
        // The header takes 24 bytes.
        let mut numbers = (body.start - 24) / len..body.end.div_ceil(len);
        numbers.any(|number| {
            let mut paths = self.dead.iter().map(|dir| dir.join(format!("{:020}", number * len)));
            paths.any(|path| self.machine.mem.stat(&path).unwrap().is_some())
        })
    }

    /// Returns false at the end of the queue.
    fn pop(&mut self, at: usize) -> bool {
        let reader = self.queue.reader(READERS[at]).unwrap();
        let error = match reader.pop(Duration::ZERO) {
            Ok(None) => {
                assert_eq!(self.owed(at, Position::MAX_STORED), [], "lost at the end");
                return false;
            }
            Ok(Some(record)) => {
                self.trace.push(format!("pop by {at}: {}", record.end));
                assert_eq!(self.owed(at, record.position), [], "skipped silently");
                assert!(self.durable.get(&record.end).is_none_or(|body| *body == *record.body));
                self.popped[at].push(record.end);
                return true;
            }
            Err(error) => error,
        };
        self.trace.push(format!("pop by {at}: {error}"));
        if error.kind() == ErrorKind::Gone {
            assert_eq!(self.options.on_full, OnFull::DropOldest);
            self.popped[at].push(error.start().unwrap());
        } else if self.rng.u8(..4) == 0 {
            let skipped = reader.skip_damaged().unwrap().unwrap();
            self.trace.push(format!("skip {skipped:?}"));
            for body in self.owed(at, skipped.end) {
                assert_eq!(error.kind(), ErrorKind::Offline, "given up by accident");
                assert!(self.is_on_dead_disk(&body), "given up needlessly: {body:?}");
            }
            self.popped[at].push(skipped.end);
        }
        true
    }

    fn acknowledge(&mut self, at: usize, count: usize) {
        let Some(&end) = self.popped[at][..count].last() else { return };
        self.trace.push(format!("acknowledge by {at}: {end}"));
        match self.queue.reader(READERS[at]).unwrap().ack_up_to(end) {
            // It has to read the number of the next record.
            Err(error) if error.kind() != ErrorKind::Invalid && !self.dead.is_empty() => return,
            outcome => outcome.unwrap(),
        }
        self.popped[at].drain(..count);
        self.acknowledged[at] = self.acknowledged[at].max(end);
    }

    fn restart(&mut self) {
        if self.rng.u8(..4) == 0 && self.queue.close().is_ok() {
            self.trace.push("close".into());
            self.durable.append(&mut self.unflushed);
        }
        loop {
            let is_kill = self.rng.bool();
            let mem = &self.machine.mem;
            let mem = if is_kill { mem.kill() } else { mem.crash(&mut || self.rng.bool()) };
            self.machine = without(mem, Path::new("/none"));
            self.choose_dead_disks();
            let is_interrupted = self.rng.u8(..4) == 0;
            self.trace.push(format!("kill: {is_kill}, interrupted opening: {is_interrupted}"));
            if is_interrupted {
                self.machine.disk.fail_from(self.rng.u64(1..120));
            }
            match self.open(self.options.clone()) {
                Some(queue) => self.queue = queue,
                None => continue,
            }
            if !is_interrupted {
                break;
            }
        }
        let stat = self.queue.stat().unwrap();
        self.trace.push(format!("open: {} {} {}", stat.start, stat.flushed, stat.end));
        self.unflushed.clear();
        self.popped = Default::default();
        self.acknowledged = self.acknowledged.map(|position| position.min(stat.end));
        if let Some(reading) = self.open(self.options.clone().read_only(true)) {
            assert_eq!(reading.verify().unwrap().records, self.queue.verify().unwrap().records);
        }
    }

    fn open(&self, options: QueueOptions) -> Option<Queue> {
        let Machine { disk, clock, .. } = &self.machine;
        match Queue::open_on(disk.clone(), clock.clone(), ROOT, options) {
            Err(error) if error.message().contains("a newer copy") => None,
            Err(_) if self.trace.last().unwrap().ends_with("opening: true") => None,
            opened => Some(opened.unwrap()),
        }
    }

    /// Checks that all records and the whole capacity return with the disks.
    fn finish(&mut self) {
        self.restart();
        self.trace.push("all disks return".into());
        self.dead.clear();
        self.machine.end_faults();
        self.run();
        for at in 0..READERS.len() {
            assert!((0..5000).any(|_| !self.pop(at)), "a reader is stuck");
            self.acknowledge(at, self.popped[at].len());
        }
        assert_eq!(self.queue.stat().unwrap().records, 0);
        for _ in 0..(SEGMENTS - 2) * self.options.segment_size / 2048 {
            self.queue.push(&[7; 2024]).unwrap();
        }
        self.queue.flush().unwrap();
        self.run();
        let files = DIRS.map(|dir| self.machine.mem.list(Path::new(dir)).unwrap().len() as u64);
        assert!(files.iter().sum::<u64>() <= SEGMENTS, "too many files: {files:?}");
    }
}

#[test]
fn readers_get_each_durable_record_that_they_do_not_give_up() {
    for seed in seeds(2000) {
        let mut world = World::new(seed);
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            (0..world.rng.u8(5..60)).for_each(|_| world.step());
            world.finish();
        }));
        assert!(outcome.is_ok(), "seed {seed}:\n{}", world.trace.join("\n"));
    }
}
