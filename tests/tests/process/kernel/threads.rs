//! Many threads on one store with healthy disks and its own background threads. No call may fail,
//! and each assertion holds under every interleaving.
//!
//! In each round, all threads start together and do a fixed amount of work.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, RwLock};
use std::thread;
use std::time::{Duration, Instant};

use spanlog::config::{DirectoryOptions, Role};
use spanlog::read::KeyQuery;
use spanlog::repair::Verification;
use spanlog::{
    Cursor, CursorOptions, Durability, Message, Options, Position, QueueOffset, ReadLimits, Store,
    Stored,
};
use spanlog_tests::rounds::rounds;

const EVENTS: &str = "events";
const JOBS: &str = "jobs";
const QUEUES: u32 = 3;
const SEGMENT_BYTES: u64 = 32 << 10;
const ROUNDS: u64 = 15;
const PATIENCE: Duration = Duration::from_secs(120);

/// The store, and what its threads have seen.
struct Run {
    store: Store,
    workers: Cursor,
    /// The directories that are drained in turn. The store has one more.
    dirs: Vec<PathBuf>,
    /// Keeps changes of directories apart from verification and from trimming. Segments that move
    /// often enough escape all listings of a verification, which takes no lock of the store. And a
    /// read can fail with `Offline` if its segment is deleted at the end of a move.
    layout: RwLock<()>,
    next_number: AtomicU64,
    /// The number and the position of each event, by queue and offset.
    events: Mutex<BTreeMap<(u32, QueueOffset), (u64, Position)>>,
    jobs: Mutex<Jobs>,
    increments: AtomicU64,
    /// The highest position that was passed to `trim`.
    trimmed: AtomicU64,
}

/// What a thread does, how many threads do it, and how often.
type Actor = (fn(&Run), usize, usize);

/// The numbers of the jobs.
#[derive(Default)]
struct Jobs {
    put: BTreeSet<u64>,
    running: BTreeSet<u64>,
    finished: BTreeSet<u64>,
}

fn body(number: u64) -> Vec<u8> {
    let mut body = number.to_be_bytes().to_vec();
    body.resize([8, 40, 300, 3000][number as usize % 4], number as u8);
    body
}

/// Returns the number of a message, after checking all of its bytes.
fn number_of(stored: &Stored<'_>) -> u64 {
    let view = stored.decode_verified().unwrap();
    let number = u64::from_be_bytes(*view.stored_body().first_chunk().unwrap());
    assert_eq!(view.stored_body(), body(number));
    number
}

impl Run {
    fn new(top: &Path, durability: Durability) -> Self {
        let dirs = vec![top.join("b"), top.join("c")];
        let options = Options::new()
            .segment_size(SEGMENT_BYTES)
            .queue_file_size(2000)
            .index_slots(Some(100))
            .index_entries(Some(500))
            .durability(durability)
            .move_rate(0)
            .checkpoint_bytes(0)
            .checkpoint_interval(Duration::from_millis(10))
            .probe_interval(Duration::from_millis(50))
            .directory(top.join("a"))
            .directory(&dirs[0])
            .directory(&dirs[1]);
        let store = Store::open(top.join("root"), options).unwrap();
        let never_expiring = CursorOptions::new().visibility(Duration::MAX);
        Self {
            workers: store.cursor(JOBS, "workers", never_expiring).unwrap(),
            store,
            dirs,
            layout: RwLock::new(()),
            next_number: AtomicU64::new(0),
            events: Mutex::default(),
            jobs: Mutex::default(),
            increments: AtomicU64::new(0),
            trimmed: AtomicU64::new(0),
        }
    }

    /// Returns true if the store was allowed to delete the record at `position`.
    fn is_trimmed(&self, position: Position) -> bool {
        position.get() < self.trimmed.load(Ordering::SeqCst)
    }

    /// Appends an event, and finds it again by offset and by key.
    fn append(&self) {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let queue = fastrand::u32(..QUEUES);
        let body = body(number);
        let key = number.to_string();
        let keys = [key.as_str()];
        let message = Message::new(EVENTS, queue, &body).keys(&keys);
        let receipt = match number % 20 {
            0 => self.store.append_durable(&message).unwrap(),
            _ => self.store.append(&message).unwrap(),
        };
        let offset = receipt.queue_offset;
        let event = (number, receipt.position);
        let earlier = self.events.lock().unwrap().insert((queue, offset), event);
        assert_eq!(earlier, None, "offset {offset} of queue {queue} was assigned twice");
        if number.is_multiple_of(7) {
            self.read_from(&self.store, queue, offset);
            let batch = self.store.query(EVENTS, &key, &KeyQuery::new()).unwrap();
            let found: Vec<u64> = batch.iter().map(|stored| number_of(&stored)).collect();
            assert!(found == [number] || self.is_trimmed(receipt.position), "{key}: {found:?}");
        }
    }

    /// Reads from the start of a queue, where segments are being deleted, or from anywhere.
    fn read(&self) {
        let queue = fastrand::u32(..QUEUES);
        let Some(bounds) = self.store.bounds(EVENTS, queue).unwrap() else { return };
        let anywhere = QueueOffset::new(fastrand::u64(bounds.min.get()..=bounds.max.get()));
        self.read_from(&self.store, queue, if fastrand::bool() { bounds.min } else { anywhere });
    }

    /// Checks that a read returns the right events, and skips only deleted ones.
    fn read_from(&self, store: &Store, queue: u32, from: QueueOffset) {
        let first = self.events.lock().unwrap().get(&(queue, from)).copied();
        let batch = store.read(EVENTS, queue, from, ReadLimits::new().max_messages(20)).unwrap();
        if let Some((number, position)) = first {
            let is_found = batch.get(0).is_some_and(|stored| stored.queue_offset() == from);
            assert!(is_found || self.is_trimmed(position), "{number}: {:?}", batch.status());
        }
        for stored in &batch {
            let found = (number_of(&stored), stored.position());
            let known = self.events.lock().unwrap().get(&(queue, stored.queue_offset())).copied();
            assert_eq!(found, known.unwrap_or(found));
        }
    }

    /// Puts a job, which may be delayed or part of a transaction.
    fn put(&self) {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        self.jobs.lock().unwrap().put.insert(number);
        let body = body(number);
        let message = Message::new(JOBS, fastrand::u32(..QUEUES), &body);
        let delay = Duration::from_millis(fastrand::u64(1..50));
        match fastrand::u8(..5) {
            0 => drop(self.store.append(&message.delay(delay)).unwrap()),
            1 => self.store.commit(&self.store.prepare(&message).unwrap()).unwrap(),
            _ => drop(self.store.append(&message).unwrap()),
        }
    }

    /// Takes some jobs, and finishes most of them.
    fn work(&self) {
        let limits = ReadLimits::new().max_messages(5);
        let delivery = self.workers.poll(limits, Duration::from_millis(5)).unwrap();
        assert!(delivery.missed().is_empty(), "{:?}", delivery.missed());
        assert!(delivery.failures().is_empty(), "{:?}", delivery.failures());
        for job in delivery.iter() {
            let number = number_of(&job);
            let mut jobs = self.jobs.lock().unwrap();
            assert!(!jobs.finished.contains(&number), "job {number} was delivered again");
            assert!(jobs.running.insert(number), "two workers have job {number}");
        }
        for job in delivery.iter() {
            let number = number_of(&job);
            let mut jobs = self.jobs.lock().unwrap();
            jobs.running.remove(&number);
            if fastrand::u8(..10) == 0 {
                drop(jobs);
                self.workers.nack(job.lease(), Duration::ZERO, None).unwrap();
            } else {
                jobs.finished.insert(number);
                drop(jobs);
                self.workers.ack(job.lease()).unwrap();
            }
        }
    }

    /// Tries to increment a counter in the state.
    fn increment(&self) {
        let old = self.store.state("count").unwrap();
        let new = (count_of(old.as_deref()) + 1).to_be_bytes();
        if self.store.compare_and_set_state("count", old.as_deref(), Some(&new)).unwrap() {
            self.increments.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Deletes all but the newest segments. Nothing is old enough for `clean`.
    fn trim(&self) {
        let _layout = self.layout.read().unwrap();
        let end = self.store.watermarks().unwrap().appended;
        let before = end.get().saturating_sub(fastrand::u64(4..16) * SEGMENT_BYTES);
        self.trimmed.fetch_max(before, Ordering::SeqCst);
        self.store.trim(Position::new(before)).unwrap();
        self.store.clean(None).unwrap();
    }

    /// Drains a directory, and puts it back into use.
    fn drain(&self) {
        let _layout = self.layout.write().unwrap();
        let dir = &self.dirs[fastrand::usize(..self.dirs.len())];
        self.store.drain(dir).unwrap();
        self.store.set_role(dir, Role::ReadWrite).unwrap();
    }

    /// Adds a directory and removes it. It is cold, so it gets no segment.
    fn add_and_remove(&self) {
        let _layout = self.layout.write().unwrap();
        let dir = self.store.root().with_file_name("cold");
        self.store.add_directory(&DirectoryOptions::new(&dir).role(Role::Cold)).unwrap();
        self.store.remove_directory(&dir).unwrap();
    }

    fn report(&self) {
        self.store.metrics().unwrap();
        self.store.inspect().unwrap();
        self.workers.flush().unwrap();
    }

    fn find_no_losses(&self) {
        assert_eq!(self.store.losses().unwrap(), []);
    }

    fn verify(&self) {
        let _layout = self.layout.read().unwrap();
        let mut verification = Verification::of(&self.store).unwrap();
        verification.run().unwrap();
        assert!(verification.is_sound(), "{:#?}", verification.findings());
    }

    fn round(&self) {
        let actors: [Actor; 11] = [
            (Self::append, 3, 100),
            (Self::read, 2, 100),
            (Self::put, 2, 30),
            (Self::work, 3, 20),
            (Self::increment, 2, 30),
            (Self::trim, 1, 5),
            (Self::drain, 1, 2),
            (Self::add_and_remove, 1, 1),
            (Self::report, 1, 3),
            (Self::find_no_losses, 1, 2000),
            (Self::verify, 1, 3),
        ];
        thread::scope(|scope| {
            for (act, threads, repetitions) in actors {
                for _ in 0..threads {
                    scope.spawn(move || (0..repetitions).for_each(|_| act(self)));
                }
            }
        });
    }

    fn finish_jobs(&self) {
        let began = Instant::now();
        loop {
            self.work();
            let jobs = self.jobs.lock().unwrap();
            let left: Vec<_> = jobs.put.difference(&jobs.finished).collect();
            if left.is_empty() {
                return;
            }
            assert!(began.elapsed() < PATIENCE, "jobs are never delivered: {left:?}");
        }
    }

    /// Closes the store, and compares its files with what the threads have seen.
    fn check_reopened(&self) {
        self.store.close().unwrap();
        let root = self.store.root();
        let mut verification = Verification::new(root, &Options::new()).unwrap();
        verification.run().unwrap();
        assert!(verification.is_sound(), "{:#?}", verification.findings());
        let store = Store::open(root, Options::new()).unwrap();
        let events = self.events.lock().unwrap().clone();
        for ((queue, offset), (_, position)) in events {
            if !self.is_trimmed(position) {
                self.read_from(&store, queue, offset);
            }
        }
        let count = count_of(store.state("count").unwrap().as_deref());
        assert_eq!(count, self.increments.load(Ordering::Relaxed));
        let counts = store.job_counts(JOBS, "workers").unwrap();
        assert_eq!((counts.ready, counts.running, counts.delayed), (0, 0, 0));
    }
}

fn count_of(value: Option<&[u8]>) -> u64 {
    value.map_or(0, |bytes| u64::from_be_bytes(bytes.try_into().unwrap()))
}

fn stress(durability: Durability) {
    let top = tempfile::tempdir().unwrap();
    let run = Run::new(top.path(), durability);
    for _ in 0..rounds(ROUNDS) {
        run.round();
    }
    run.finish_jobs();
    run.check_reopened();
}

#[test]
fn all_operations_overlap_with_asynchronous_appends() {
    stress(Durability::Async { interval: Duration::from_millis(10), bytes: 64 << 10 });
}

#[test]
fn all_operations_overlap_with_durable_appends() {
    stress(Durability::Group);
}
