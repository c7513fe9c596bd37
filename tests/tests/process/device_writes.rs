//! Bytes that a device receives from a slow stream. Each test has an ext4 file system of its own,
//! and a manual clock. Requires root; skipped otherwise.
//!
//! SQLite in WAL mode with `synchronous=FULL` writes at least two blocks for each commit.
//! `make bench` measures it.

use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::{Clock, OsDisk};
use spanlog::read::KeyQuery;
use spanlog::state::StateUpdate;
use spanlog::{CursorOptions, Message, Options, Queue, QueueOptions, ReadLimits, Store};
use spanlog_tests::mounts::{Kind, Mount, mounted};
use spanlog_tests::small_store::NOW_MS;
use tempfile::TempDir;

const COMMIT_BYTES: u64 = 8192;
const TOPIC: &str = "orders";
const BODY: [u8; 128] = [7; 128];

/// Number of messages that are measured, one per second.
const SECONDS: u64 = 60;

struct Device {
    mount: Mount,
    clock: Arc<Clock>,
    _home: TempDir,
}

impl Device {
    fn new() -> Option<Self> {
        let home = tempfile::tempdir().unwrap();
        let mount = Mount::image(&home.path().join("disk"), Kind::Ext4, 512 << 20);
        let mount = mounted("device_writes", mount)?;
        // Otherwise the kernel fills the inode tables during the measurement.
        mount.remount("noinit_itable").unwrap();
        Some(Self { mount, clock: Arc::new(Clock::manual(NOW_MS)), _home: home })
    }

    fn store(&self) -> Store {
        let options = Options::new().segment_size(64 << 20).background(false);
        let root = self.mount.dir().join("store");
        Store::open_on(Arc::new(OsDisk::new()), Arc::clone(&self.clock), root, options).unwrap()
    }

    /// Calls `step` once per second. Returns the bytes per call, without those of the first ones.
    fn bytes_per_second(&self, mut step: impl FnMut()) -> u64 {
        let mut run = |seconds| {
            for _ in 0..seconds {
                self.clock.advance(1000);
                step();
            }
            self.mount.written_bytes()
        };
        let before = run(6);
        (run(SECONDS) - before) / SECONDS
    }

    /// Like [`Device::bytes_per_second`], and runs the tasks of `store` after each step.
    fn bytes_of<T>(&self, store: &Store, mut step: impl FnMut() -> T) -> u64 {
        self.bytes_per_second(|| {
            step();
            for task in Task::ALL {
                while store.run(task).unwrap() == Next::Again {}
            }
        })
    }
}

fn append(store: &Store) {
    store.append(&Message::new(TOPIC, 0, &BODY).keys(&["key"])).unwrap();
}

#[track_caller]
fn assert_commits(bytes: u64, commits: u64) {
    assert!(bytes <= commits * COMMIT_BYTES, "{bytes} bytes for each message");
}

#[test]
fn slow_appends_cost_less_than_a_commit_each() {
    let Some(device) = Device::new() else { return };
    let store = device.store();
    assert_commits(device.bytes_of(&store, || append(&store)), 1);
    let message = Message::new(TOPIC, 1, &BODY);
    assert_commits(device.bytes_of(&store, || store.append_durable(&message).unwrap()), 1);
    let delayed = message.delay(Duration::from_secs(3600));
    assert_commits(device.bytes_of(&store, || store.append(&delayed).unwrap()), 1);
    assert_eq!(device.bytes_of(&store, || {}), 0);
}

#[test]
fn appends_become_cheap_again_after_a_burst() {
    let Some(device) = Device::new() else { return };
    let store = device.store();
    for _ in 0..10 {
        store.append(&Message::new(TOPIC, 0, &vec![1; 1 << 20])).unwrap();
        store.run(Task::Prepare).unwrap();
        store.run(Task::Index).unwrap();
    }
    assert_commits(device.bytes_of(&store, || append(&store)), 1);
    // A lookup adds the latest keys: a block for each of the two, as for an index of SQLite.
    let append_and_find = || {
        append(&store);
        assert!(!store.query(TOPIC, "key", &KeyQuery::new()).unwrap().is_empty());
    };
    assert_commits(device.bytes_of(&store, append_and_find), 2);
}

#[test]
fn commits_and_changes_of_the_state_write_one_block() {
    let Some(device) = Device::new() else { return };
    let store = device.store();
    let mut value = BODY;
    let change = || {
        value[0] = value[0].wrapping_add(1);
        store.update_state(&StateUpdate::new().set("key", Some(&value)).durable(true)).unwrap();
    };
    assert_commits(device.bytes_of(&store, change), 1);
    store.append_many(&vec![Message::new(TOPIC, 0, &BODY); 100]).unwrap();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    let jobs = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
    let mut jobs = jobs.iter();
    let commit = || {
        cursor.ack(jobs.next().unwrap().lease()).unwrap();
        cursor.flush().unwrap();
    };
    assert_commits(device.bytes_of(&store, commit), 1);
}

#[test]
fn slow_pushes_cost_less_than_a_commit_each() {
    let Some(device) = Device::new() else { return };
    let root = device.mount.dir().join("queue");
    let options = QueueOptions::new().background(false);
    let clock = Arc::clone(&device.clock);
    let queue = Queue::open_on(Arc::new(OsDisk::new()), clock, root, options).unwrap();
    let bytes_of = |bodies: &[[u8; 128]]| {
        device.bytes_per_second(|| {
            queue.push_many(bodies).unwrap();
            while queue.run().unwrap() == Next::Again {}
        })
    };
    assert_commits(bytes_of(&[BODY]), 1);
    assert_commits(bytes_of(&[BODY; 3]), 1);
    assert_eq!(bytes_of(&[]), 0);
}
