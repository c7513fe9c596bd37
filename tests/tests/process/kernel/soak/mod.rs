//! Many times its capacity passes through a store in real files, while it is used in all the ways
//! that keep space. No call may fail, and nothing that it needs may grow.
//!
//! The clock is manual and the test runs the background steps, so no count depends on speed.

mod plot;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rusty_fork::rusty_fork_test;
use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::{Clock, OsDisk};
use spanlog::jobs::JobState;
use spanlog::state::StateUpdate;
use spanlog::{Cursor, CursorOptions, Message, Options, QueueOffset, Store};
use spanlog_tests::mounts::Mount;
use spanlog_tests::rounds::rounds;
use spanlog_tests::small_store::NOW_MS;

use crate::shared::wait_until;

const CAPACITY: u64 = 16 << 20;
const SEGMENT_BYTES: u64 = CAPACITY / 16;

/// The full segments that the log keeps. Of the 16, `force` keeps three free, and space returns by
/// a whole one. The journal takes two, the active segment one, the reserve for delayed jobs one,
/// and the indexes and the other reserves one.
const MIN_HISTORY_SEGMENTS: u64 = 7;

/// The events in those: 32 in each, or 31 beside a long change of the journal.
const MIN_HISTORY_EVENTS: u64 = MIN_HISTORY_SEGMENTS * 31;

/// The run is divided into this many laps, each with one sample and one backup.
const LAPS: u64 = 20;

const TICK: Duration = Duration::from_secs(5);
const EVENTS: &str = "events";
const EVENT_QUEUES: u32 = 4;
/// It has no factor in common with the events of a segment, so ticks end at every part of one.
/// Otherwise none might end just after a deletion, when the history is shortest.
const EVENTS_PER_TICK: u32 = 15;
const EVENT_BYTES: usize = 32_000;
const TICKS_PER_CAPACITY: u64 = CAPACITY.div_ceil(EVENTS_PER_TICK as u64 * EVENT_BYTES as u64);
const JOBS_PER_TICK: u64 = 8;

/// One tick in this many has a job that becomes a dead letter, and one has a new topic.
const RARE: u64 = 11;

/// The bodies of the jobs that succeed at once, at the second attempt, and never.
const EASY: &[u8] = &[1; 200];
const FLAKY: &[u8] = &[2; 200];
const HOPELESS: &[u8] = &[3; 200];

const FORGOTTEN: &[u8] = b"forgotten";

/// The worst values of one lap, and its costs for each message.
#[derive(Clone, Copy, Debug)]
struct Sample {
    disk_bytes: u64,
    /// The length of the events that can be read.
    history_bytes: u64,
    heap_bytes: u64,
    descriptors: u64,
    mappings: u64,
    calls: f64,
    transferred_bytes: f64,
    micros: f64,
}

/// A plotted quantity. If it has a slack, it may grow by that and by 5 %.
struct Series {
    title: &'static str,
    value: fn(&Sample) -> f64,
    slack: Option<f64>,
}

const MIB: f64 = (1 << 20) as f64;

const SERIES: [Series; 8] = [
    Series { title: "disk, MiB", value: |it| it.disk_bytes as f64 / MIB, slack: Some(0.0) },
    // Each tick checks it.
    Series { title: "least history, MiB", value: |it| it.history_bytes as f64 / MIB, slack: None },
    Series { title: "heap, MiB", value: |it| it.heap_bytes as f64 / MIB, slack: Some(0.25) },
    Series { title: "descriptors", value: |it| it.descriptors as f64, slack: Some(2.0) },
    Series { title: "mapped files", value: |it| it.mappings as f64, slack: Some(2.0) },
    Series { title: "reads and writes per message", value: |it| it.calls, slack: Some(0.0) },
    Series { title: "their bytes per message", value: |it| it.transferred_bytes, slack: Some(0.0) },
    Series { title: "time per message, us", value: |it| it.micros, slack: None },
];

/// Another process, which keeps the store open and reads it on request.
struct Onlooker {
    child: Child,
    answers: BufReader<ChildStdout>,
}

impl Onlooker {
    fn start(role: &str, paths: &[&Path]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_multiprocess"));
        command.arg(role).args(paths).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let answers = BufReader::new(child.stdout.take().unwrap());
        Self { child, answers }
    }

    /// Waits while it makes one step. Returns true if it has more to do.
    fn step(&mut self) -> bool {
        writeln!(self.child.stdin.as_ref().unwrap()).unwrap();
        let mut line = String::new();
        self.answers.read_line(&mut line).unwrap();
        assert!(!line.is_empty(), "the other process has failed");
        line == "more\n"
    }

    /// Returns true if it maps a deleted file whose path contains `dir`.
    fn maps_deleted(&self, dir: &str) -> bool {
        let maps = fs::read_to_string(format!("/proc/{}/maps", self.child.id())).unwrap();
        maps.lines().any(|line| line.contains(dir) && line.ends_with("(deleted)"))
    }

    /// Returns true if it keeps the space of a deleted file.
    fn keeps_space(&self) -> bool {
        self.maps_deleted("/store/") || unnamed_bytes(&self.child.id().to_string()) > 0
    }
}

impl Drop for Onlooker {
    fn drop(&mut self) {
        // This closes its standard input.
        self.child.wait().unwrap();
    }
}

/// Returns the allocated memory. Unlike the resident size, it does not depend on fragmentation.
fn heap_bytes() -> u64 {
    // SAFETY: the function has no preconditions.
    let heap = unsafe { libc::mallinfo2() };
    (heap.uordblks + heap.hblkhd) as u64
}

/// Returns the number of this process's calls that read or write, and their bytes.
fn transfers() -> (u64, u64) {
    let text = fs::read_to_string("/proc/self/io").unwrap();
    let number = |name: &str| -> u64 {
        text.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse().unwrap()
    };
    (number("syscr: ") + number("syscw: "), number("rchar: ") + number("wchar: "))
}

/// Returns the space of the open files that are preallocated or deleted.
fn unnamed_bytes(process: &str) -> u64 {
    let mut bytes = 0;
    for entry in fs::read_dir(format!("/proc/{process}/fd")).unwrap() {
        let entry = entry.unwrap();
        // The standard streams may be temporary files.
        if !matches!(entry.file_name().to_str(), Some("0" | "1" | "2"))
            && let Ok(file) = fs::metadata(entry.path())
            && file.nlink() == 0
        {
            bytes += file.blocks() * 512;
        }
    }
    bytes
}

fn named_bytes(path: &Path) -> u64 {
    let file = fs::symlink_metadata(path).unwrap();
    let mut bytes = file.blocks() * 512;
    if file.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            bytes += named_bytes(&entry.unwrap().path());
        }
    }
    bytes
}

struct Soak {
    store: Store,
    clock: Arc<Clock>,
    root: PathBuf,
    workers: Cursor,
    ticks: u64,
    messages: u64,
    unfinished: u64,
    dead: u64,
}

impl Soak {
    fn new(root: PathBuf) -> Self {
        let clock = Arc::new(Clock::manual(NOW_MS));
        let options = Options::new().capacity(CAPACITY).background(false);
        let disk = Arc::new(OsDisk::new());
        let store = Store::open_on(disk, Arc::clone(&clock), &root, options).unwrap();
        assert_eq!(store.options().segment_size, SEGMENT_BYTES);
        let workers = store.cursor("jobs", "workers", CursorOptions::new().max_attempts(3));
        let workers = workers.unwrap();
        store.cursor("reports", "nobody", CursorOptions::new()).unwrap().put(FORGOTTEN).unwrap();
        Self { store, clock, root, workers, ticks: 0, messages: 0, unfinished: 0, dead: 0 }
    }

    fn append(&mut self, message: &Message<'_>) {
        if let Err(error) = self.store.append(message) {
            panic!("an append was refused in tick {}: {error}", self.ticks);
        }
        self.messages += 1;
    }

    fn tick(&mut self) {
        for number in 0..EVENTS_PER_TICK {
            let key = format!("{}-{number}", self.ticks);
            let event = Message::new(EVENTS, number % EVENT_QUEUES, &[7; EVENT_BYTES]);
            self.append(&event.keys(&[&key]));
        }
        self.put_jobs();
        self.run_jobs();
        let key = format!("session/{}", self.ticks);
        let update = StateUpdate::new().set(&key, Some(&[7; 500])).ttl(30 * TICK);
        self.store.update_state(&update).unwrap();
        if self.ticks.is_multiple_of(RARE) {
            self.use_topic_once();
        }
        self.ticks += 1;
        self.clock.advance(TICK.as_millis() as i64);
        for task in Task::ALL {
            while self.store.run(task).unwrap() == Next::Again {}
        }
    }

    fn put_jobs(&mut self) {
        let id = self.ticks.to_string();
        for number in 0..JOBS_PER_TICK {
            let job = match number {
                0 if self.ticks.is_multiple_of(RARE) => Message::new("jobs", 0, HOPELESS),
                1 => Message::new("jobs", 0, FLAKY),
                2 => Message::new("jobs", 0, EASY).delay(5 * TICK),
                3 => Message::new("jobs", 0, EASY).id(&id),
                _ => Message::new("jobs", 0, EASY),
            };
            self.append(&job);
            self.unfinished += 1;
        }
    }

    fn run_jobs(&mut self) {
        while let Some(job) = self.workers.get(Duration::ZERO).unwrap() {
            if job.body() == EASY || job.body() == FLAKY && job.attempt() == 2 {
                self.workers.ack(job.lease()).unwrap();
                self.unfinished -= 1;
                continue;
            }
            self.workers.nack(job.lease(), 2 * TICK, Some("failed")).unwrap();
            if job.attempt() == 3 {
                self.unfinished -= 1;
                self.dead += 1;
            }
        }
    }

    fn use_topic_once(&mut self) {
        let topic = format!("reply-{}", self.ticks);
        let cursor = self.store.cursor(&topic, "caller", CursorOptions::new()).unwrap();
        self.append(&Message::new(&topic, 0, b"answer"));
        cursor.ack(cursor.get(Duration::ZERO).unwrap().unwrap().lease()).unwrap();
        cursor.close().unwrap();
        self.store.delete_topic(&topic, false).unwrap();
    }

    /// Checks that no job has vanished, and discards the dead letters as an operator would.
    fn account_for_jobs(&mut self) {
        let counts = self.workers.counts().unwrap();
        assert_eq!(counts.ready + counts.running + counts.delayed, self.unfinished);
        assert_eq!(counts.dead, self.dead);
        assert_eq!(self.store.purge("jobs", "workers", JobState::Dead).unwrap(), self.dead);
        self.dead = 0;
    }

    /// Checks that no history is deleted beyond need, and returns its length.
    fn check_history(&self) -> u64 {
        let mut events = 0;
        for queue in 0..EVENT_QUEUES {
            let bounds = self.store.bounds(EVENTS, queue).unwrap().unwrap();
            events += bounds.max - bounds.min;
        }
        assert!(events >= MIN_HISTORY_EVENTS, "{events} events are left in tick {}", self.ticks);
        events * EVENT_BYTES as u64
    }

    /// Returns the space of the files, which must be within the capacity.
    fn used_bytes(&self) -> u64 {
        let used = named_bytes(&self.root) + unnamed_bytes("self");
        assert!(used <= CAPACITY, "{used} bytes in tick {}", self.ticks);
        used
    }

    /// Makes a backup while traffic continues and retention deletes segments. Returns the process
    /// that has made it.
    fn back_up(&mut self, target: &Path) -> Onlooker {
        let start = self.store.watermarks().unwrap().start;
        let expected = content(&self.store);
        let mut copier = Onlooker::start("back-up", &[&self.root, target]);
        // Retention must not overtake it, because it is compared with the store as it is now. So
        // it begins two segments ahead, and a step copies twice as much as a tick appends.
        assert!(copier.step());
        while copier.step() {
            self.tick();
            self.used_bytes();
            self.check_history();
            wait_until(|| !copier.maps_deleted("/store/commitlog/"));
        }
        assert!(self.store.watermarks().unwrap().start > start, "retention has rested");
        let backup = Store::open(target, Options::new().read_only(true)).unwrap();
        assert_eq!(content(&backup), expected);
        backup.close().unwrap();
        fs::remove_dir_all(target).unwrap();
        copier
    }

    /// Appends events of `capacities` times the capacity.
    fn lap(&mut self, capacities: u64) -> Sample {
        let first_message = self.messages;
        let mut disk_bytes = 0;
        let mut history_bytes = u64::MAX;
        let mut descriptors = 0;
        let (calls_before, bytes_before) = transfers();
        let start = Instant::now();
        for capacity in 1..=capacities {
            for _ in 0..TICKS_PER_CAPACITY {
                self.tick();
                disk_bytes = disk_bytes.max(self.used_bytes());
                descriptors = descriptors.max(fs::read_dir("/proc/self/fd").unwrap().count());
                if self.ticks > TICKS_PER_CAPACITY {
                    history_bytes = history_bytes.min(self.check_history());
                }
            }
            // So seldom that dead letters outlive the segments in which they were written, and
            // that each backup has some.
            if capacity % 5 == 1 {
                self.account_for_jobs();
            }
        }
        let (calls, bytes) = transfers();
        let messages = (self.messages - first_message) as f64;
        let maps = fs::read_to_string("/proc/self/maps").unwrap();
        Sample {
            disk_bytes,
            history_bytes,
            heap_bytes: heap_bytes(),
            descriptors: descriptors as u64,
            mappings: maps.matches(self.root.to_str().unwrap()).count() as u64,
            calls: (calls - calls_before) as f64 / messages,
            transferred_bytes: (bytes - bytes_before) as f64 / messages,
            micros: start.elapsed().as_secs_f64() * 1e6 / messages,
        }
    }
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

/// Plots the samples, and compares their last quarter with the second one.
fn check_flat(samples: &[Sample], capacities: u64) {
    let mut all = Vec::new();
    for series in &SERIES {
        all.push((series.title, samples.iter().map(series.value).collect::<Vec<_>>()));
    }
    let heading =
        format!("A store of {} MiB, while {capacities} times as much passes", CAPACITY >> 20);
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("soak.svg");
    fs::write(&path, plot::image(&heading, capacities, &all)).unwrap();
    println!("the plot is {}", path.display());

    let quarter = samples.len() / 4;
    for (series, (title, values)) in SERIES.iter().zip(&all) {
        let Some(slack) = series.slack else { continue };
        let early = mean(&values[quarter..2 * quarter]);
        let late = mean(&values[3 * quarter..]);
        assert!(late <= early * 1.05 + slack, "{title} has grown: {values:.2?}");
    }
}

/// Returns the offsets of the events, and the numbers of forgotten jobs and of dead letters.
fn content(store: &Store) -> (Vec<Range<QueueOffset>>, usize, usize) {
    let mut events = Vec::new();
    for queue in 0..EVENT_QUEUES {
        let bounds = store.bounds(EVENTS, queue).unwrap().unwrap();
        events.push(bounds.min..bounds.max);
    }
    let forgotten = store.jobs("reports", "nobody", JobState::Ready, 100).unwrap();
    let dead = store.jobs("jobs", "workers", JobState::Dead, 100).unwrap();
    (events, forgotten.len(), dead.len())
}

rusty_fork_test! {
    #[test]
    fn a_store_that_runs_for_long_refuses_nothing_and_needs_no_more() {
        // `make stress` has ten rounds by default.
        let per_lap = if rounds(1) == 1 { 2 } else { rounds(100) / LAPS };
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().canonicalize().unwrap().join("disk");
        // It spares the disk gigabytes of writes. Without root, the test only takes longer.
        let _mount = Mount::tmpfs(&dir, 16 * CAPACITY).ok();
        let root = dir.join("store");
        let backup = dir.join("backup");
        let mut soak = Soak::new(root.clone());
        let mut samples = vec![soak.lap(per_lap)];
        let mut reader = Onlooker::start("idle", &[&root]);
        for lap in 2..=LAPS {
            // It maps the files that this lap deletes.
            assert!(!reader.step());
            let copier = soak.back_up(&backup);
            samples.push(soak.lap(per_lap));
            println!("{:.2?}", samples.last().unwrap());
            for onlooker in [&reader, &copier] {
                wait_until(|| !onlooker.maps_deleted("/store/commitlog/"));
                // The files of the indexes are released after seconds, so few laps wait for that.
                if lap % 10 == 0 {
                    wait_until(|| !onlooker.keeps_space());
                }
            }
        }
        soak.account_for_jobs();
        let nobody = soak.store.cursor("reports", "nobody", CursorOptions::new()).unwrap();
        let job = nobody.get(Duration::ZERO).unwrap().unwrap();
        assert_eq!((job.body(), job.attempt()), (FORGOTTEN, 1));
        check_flat(&samples, LAPS * per_lap);
    }
}
