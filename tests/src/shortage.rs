//! Resource shortages: the process has too few descriptors, threads or too little memory for a
//! while, as servers under load do. A shortage is not a disk failure: no directory goes offline,
//! nothing is poisoned, and every operation succeeds again afterwards.

use std::cell::Cell;
use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use spanlog::config::QueueDurability;
use spanlog::internal::disk::OsDisk;
use spanlog::read::KeyQuery;
use spanlog::{
    Durability, Error, Message, Options, Queue, QueueOffset, QueueOptions, ReadLimits, Store,
};

use crate::small_store;

/// Length of the segments: short, so that many are created and mapped.
pub const SEGMENT_BYTES: u64 = 1 << 16;

/// How long the operating system may take to remove a thread that has ended.
const PATIENCE: Duration = Duration::from_secs(60);

/// A limit that the process reaches.
pub trait Shortage {
    /// Takes all that is available. Called repeatedly during the shortage, because other threads
    /// may have released some.
    fn begin(&mut self);

    /// Ends the shortage.
    fn end(&mut self);

    /// Returns true if the shortage may cause `error`.
    fn may_cause(&self, error: &Error) -> bool;
}

/// Writes before, during and after the shortage, and calls `others` during it. Returns the number
/// of accepted and of refused writes.
fn write(
    shortage: &mut dyn Shortage,
    before: u32,
    mut write_one: impl FnMut(u32) -> Result<(), Error>,
    others: impl Fn() -> Vec<Result<(), Error>>,
) -> (u32, u32) {
    let mut accepted = 0;
    let mut refused = 0;
    let mut write_many = |count: u32, shortage: Option<&dyn Shortage>| {
        for _ in 0..count {
            match write_one(accepted) {
                Ok(()) => accepted += 1,
                Err(error) => {
                    assert!(
                        shortage.is_some_and(|shortage| shortage.may_cause(&error)),
                        "{error:?}"
                    );
                    refused += 1;
                }
            }
        }
    };
    write_many(before, None);
    for _ in 0..20 {
        shortage.begin();
        // More in total than fits into the preallocated segments.
        write_many(20, Some(shortage));
        for error in others().into_iter().filter_map(Result::err) {
            assert!(shortage.may_cause(&error), "{error:?}");
        }
        // The background threads also run into the shortage.
        thread::sleep(Duration::from_millis(2));
    }
    shortage.end();
    write_many(50, None);
    (accepted, refused)
}

/// Returns the number of messages that can be read.
fn count(store: &Store) -> u32 {
    let limits = ReadLimits::new().max_messages(10_000).max_bytes(1 << 30);
    let mut count = 0;
    let mut from = QueueOffset::ZERO;
    loop {
        let batch = store.read("orders", 0, from, limits).unwrap();
        if batch.is_empty() {
            return count;
        }
        count += batch.len() as u32;
        from = batch.next();
    }
}

/// Tests a store with two directories: no message may be lost. Returns the number of refused
/// appends.
fn check_store(home: &Path, durability: Durability, shortage: &mut dyn Shortage) -> u32 {
    let options = Options::new().segment_size(SEGMENT_BYTES).durability(durability);
    let options = options.directory(home.join("a")).directory(home.join("b")).max_maps(8);
    let limits = ReadLimits::new().max_messages(10_000).max_bytes(1 << 30);
    let one = limits.max_messages(1);
    let mut accepted = 0;
    let mut refused = 0;
    // The second round continues an existing log, and starts with the shortage.
    for before in [100, 0] {
        let store = Store::open(home.join("root"), options.clone()).unwrap();
        assert!(store.recovery().was_clean);
        if before == 0 {
            // Reads evict the mapping of the last segment.
            for offset in (0..120).step_by(12).map(QueueOffset::new) {
                store.read("orders", 0, offset, one).unwrap();
            }
        }
        let write_one = |number: u32| {
            let body = [number as u8; 5000];
            store.append(&Message::new("orders", 0, &body).keys(&["key"])).map(drop)
        };
        let others = || {
            let all = KeyQuery::new();
            vec![
                store.read("orders", 0, QueueOffset::ZERO, limits).map(drop),
                store.query("orders", "key", &all).map(drop),
                store.wait_indexed(),
                store.flush(),
                store.clean(None).map(drop),
            ]
        };
        let (ok, errors) = write(shortage, before, write_one, others);
        accepted += ok;
        refused += errors;
        store.flush().unwrap();
        store.wait_indexed().unwrap();
        let rows = store.disks().unwrap();
        assert!(rows.iter().all(|row| row.offline.is_none() && row.takes_segments), "{rows:?}");
        // With group durability, a message may be stored although its flush was refused.
        let stored = count(&store);
        assert!(stored >= accepted, "found {stored} messages, expected at least {accepted}");
        store.close().unwrap();
    }
    refused
}

/// The same test for a record queue.
fn check_queue(home: &Path, durability: QueueDurability, shortage: &mut dyn Shortage) -> u32 {
    let options = QueueOptions::new().segment_size(SEGMENT_BYTES).durability(durability);
    let options = options.directory(home.join("a")).directory(home.join("b"));
    let mut accepted = 0;
    let mut refused = 0;
    for before in [100, 0] {
        let queue = Queue::open(home.join("queue"), options.clone()).unwrap();
        let write_one = |number: u32| queue.push(&[number as u8; 5000]).map(drop);
        let others = || vec![queue.peek().map(drop), queue.flush()];
        let (ok, errors) = write(shortage, before, write_one, others);
        accepted += ok;
        refused += errors;
        queue.flush().unwrap();
        queue.close().unwrap();
    }
    let queue = Queue::open(home.join("queue"), options).unwrap();
    // A batch keeps the mappings of its records, so one batch could not hold them all.
    let pop = || queue.pop_many(100, 1 << 30, Duration::ZERO).unwrap().len() as u32;
    let found: u32 = std::iter::repeat_with(pop).take_while(|count| *count > 0).sum();
    assert!(found >= accepted, "found {found} records, expected at least {accepted}");
    refused
}

/// Runs stores and queues with every durability through the shortage. Panics if anything is lost or
/// goes offline, and if the shortage had no effect.
pub fn check_all(shortage: &mut dyn Shortage) {
    let home = || tempfile::tempdir().unwrap();
    let interval = Durability::Async { interval: Duration::from_millis(1), bytes: 4096 };
    let stores =
        [Durability::Group, interval].map(|kind| check_store(home().path(), kind, shortage));
    let interval = QueueDurability::Async { interval: Duration::from_millis(1), records: 1 };
    let queues = [QueueDurability::Group, QueueDurability::Each, interval]
        .map(|kind| check_queue(home().path(), kind, shortage));
    assert!(stores.iter().any(|refused| *refused > 0), "{stores:?}");
    assert!(queues.iter().any(|refused| *refused > 0), "{queues:?}");
}

/// Opens a new and a filled store and queue in `home` while `set_limit` allows 0, 1, 2 and so on of
/// the resource, until that is enough. A failed open must return an error that the shortage
/// explains, leave all files in place, and leave no thread or descriptor behind. After a clean
/// close, the next successful open must report a clean close.
pub fn check_openings(home: &Path, shortage: &dyn Shortage, set_limit: &dyn Fn(Option<u64>)) {
    let queue_home = home.join("queue");
    let home = home.join("store");
    let options = Options::new().segment_size(SEGMENT_BYTES);
    let options = options.directory(home.join("a")).directory(home.join("b"));
    let queue_options = QueueOptions::new().segment_size(SEGMENT_BYTES);
    // Closing may also fail because of the shortage. Then the next open may not report a clean
    // close.
    let store_is_closed = Cell::new(false);
    let queue_is_closed = Cell::new(false);
    let with_store = |then: &dyn Fn(&Store)| {
        let store = Store::open(home.join("root"), options.clone())?;
        let was_closed = store_is_closed.replace(false);
        assert!(store.recovery().was_clean || !was_closed);
        then(&store);
        store.close().map(|()| store_is_closed.set(true))
    };
    let with_queue = |then: &dyn Fn(&Queue)| {
        let queue = Queue::open(&queue_home, queue_options.clone())?;
        let was_closed = queue_is_closed.replace(false);
        assert!(queue.recovery().was_clean || !was_closed);
        then(&queue);
        queue.close().map(|()| queue_is_closed.set(true))
    };
    let body = [7; 5000];
    for _ in ["new", "filled"] {
        check_opening(&home, shortage, set_limit, &|| with_store(&|_| ()));
        check_opening(&queue_home, shortage, set_limit, &|| with_queue(&|_| ()));
        with_store(&|store| {
            for _ in 0..50 {
                store.append(&Message::new("orders", 0, &body)).unwrap();
            }
        })
        .unwrap();
        with_queue(&|queue| {
            for _ in 0..50 {
                queue.push(&body).unwrap();
            }
        })
        .unwrap();
    }
    with_store(&|store| assert_eq!(count(store), 100)).unwrap();
    let all = |queue: &Queue| queue.pop_many(1000, 1 << 30, Duration::ZERO).unwrap().len();
    with_queue(&|queue| assert_eq!(all(queue), 100)).unwrap();
}

fn check_opening(
    home: &Path,
    shortage: &dyn Shortage,
    set_limit: &dyn Fn(Option<u64>),
    open: &dyn Fn() -> Result<(), Error>,
) {
    let files = || small_store::files(&OsDisk::new(), home);
    wait_for_threads();
    let open_before = count_descriptors();
    let before = files();
    for limit in 0.. {
        set_limit(Some(limit));
        let outcome = open();
        set_limit(None);
        wait_for_threads();
        assert_eq!(count_descriptors(), open_before, "with {limit}");
        let Err(error) = outcome else {
            return assert!(limit > 0, "the lowest limit was sufficient");
        };
        assert!(shortage.may_cause(&error), "with {limit}: {error}");
        let after = files();
        assert!(before.iter().all(|file| after.contains(file)), "with {limit}: {after:?}");
    }
}

/// Returns the number of open descriptors of this process.
fn count_descriptors() -> usize {
    fs::read_dir("/proc/self/fd").unwrap().count()
}

/// Waits until no thread of the engine is left. The operating system removes a thread shortly after
/// it was joined.
fn wait_for_threads() {
    let began = Instant::now();
    let name = |task: fs::DirEntry| fs::read_to_string(task.path().join("comm")).ok();
    loop {
        let tasks = fs::read_dir("/proc/self/task").unwrap().map(Result::unwrap);
        let names = tasks.filter_map(name).filter(|name| name.starts_with("spanlog-"));
        let left: Vec<String> = names.collect();
        if left.is_empty() {
            return;
        }
        assert!(began.elapsed() < PATIENCE, "threads of the engine are still running: {left:?}");
        thread::sleep(Duration::from_millis(1));
    }
}

/// Sets the soft limit of `resource` for this process; `None` sets it to the hard limit.
pub fn limit(resource: libc::__rlimit_resource_t, soft_limit: Option<u64>) {
    let mut limits = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is valid for writes during the call.
    assert_eq!(unsafe { libc::getrlimit(resource, &raw mut limits) }, 0);
    limits.rlim_cur = soft_limit.unwrap_or(limits.rlim_max);
    // SAFETY: the pointer is valid for reads during the call.
    assert_eq!(unsafe { libc::setrlimit(resource, &raw const limits) }, 0);
}
