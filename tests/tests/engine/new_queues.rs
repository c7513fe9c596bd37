//! Many new queues. The names of their files and directories may be lost in a power failure until a
//! checkpoint relies on them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::{ErrorKind, Message, Options, Store};
use spanlog_tests::fault_disk::{Failure, FaultDisk, Operation};
use spanlog_tests::rounds::rounds;
use spanlog_tests::small_store::{self, ROOT};

use crate::active_disk::check_sound;
use crate::known_faults::trim_all;

const TOPICS: u32 = 20;

/// Number of queues per topic. With more, a checkpoint would flush the whole file system.
const QUEUES: u32 = 3;

fn options() -> Options {
    small_store::options().segment_size(1 << 20)
}

fn fault_disk(mem: &Arc<MemDisk>) -> Arc<FaultDisk> {
    Arc::new(FaultDisk::new(Arc::clone(mem) as Arc<dyn Disk>))
}

/// Appends a message to each of the given queues in every topic, and indexes them.
fn fill(store: &Store, queues: std::ops::Range<u32>) {
    for topic in 0..TOPICS {
        for queue in queues.clone() {
            store.append(&Message::new(&format!("topic-{topic}"), queue, b"tea")).unwrap();
        }
    }
    store.wait_indexed().unwrap();
}

/// Returns the number of messages in the first queues of all topics.
fn counts(store: &Store, queues: u32) -> Vec<u64> {
    let ids = (0..TOPICS).flat_map(|topic| (0..queues).map(move |queue| (topic, queue)));
    let max = |(topic, queue)| {
        let bounds = store.bounds(&format!("topic-{topic}"), queue).unwrap();
        bounds.map_or(0, |bounds| bounds.max.get())
    };
    ids.map(max).collect()
}

/// Regression test: indexing a new queue synced its parent directory, which takes milliseconds.
/// With thousands of new queues, readers of all queues had to wait.
#[test]
fn new_queues_sync_no_directory_before_the_checkpoint() {
    let mem = Arc::new(MemDisk::new());
    let disk = fault_disk(&mem);
    let store = small_store::open(&disk, options()).unwrap();
    store.append_durable(&Message::new("first", 0, b"the segment has a durable name")).unwrap();
    let mut before = disk.count(Operation::SyncDir);
    let mut syncs = || {
        let now = disk.count(Operation::SyncDir);
        now - std::mem::replace(&mut before, now)
    };
    fill(&store, 0..QUEUES);
    assert_eq!(syncs(), 0);
    let crashed = mem.crash(&mut || false);
    let queues = Path::new(ROOT).join("consumequeue");
    assert_eq!(crashed.stat(&queues).unwrap(), None, "a directory was synced another way");

    store.run(Task::Checkpoint).unwrap();
    // One directory per queue and per topic, the one with all topics, and the root.
    assert_eq!(syncs(), u64::from((TOPICS * QUEUES + 1) + (TOPICS + 1) + 2));
    fill(&store, 0..QUEUES);
    store.run(Task::Checkpoint).unwrap();
    assert_eq!(syncs(), 0, "a directory without new names was synced");
    store.append(&Message::new("topic-0", QUEUES, b"one queue more")).unwrap();
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    assert_eq!(syncs(), 2, "expected syncs of the queue's and the topic's directory");
}

/// The files that a checkpoint relies on survive a power failure, whichever other names are lost.
/// Otherwise all queues would be rebuilt from the whole log.
#[test]
fn a_checkpoint_makes_queue_names_durable() {
    for seed in 0..rounds(50) {
        let mut rng = Rng::with_seed(seed);
        let mut mem = Arc::new(MemDisk::new());
        let mut store = small_store::open(&mem, options()).unwrap();
        fill(&store, 0..2);
        if rng.bool() {
            // The process that created the directories was killed, and their names are not durable
            // yet.
            let killed = Arc::new(mem.kill());
            drop(store);
            mem = killed;
            store = small_store::open(&mem, options()).unwrap();
        }
        store.run(Task::Checkpoint).unwrap();
        let covered = store.watermarks().unwrap().indexed;
        fill(&store, 1..3);
        store.flush().unwrap();
        let odds = [0, 30, 128, 225][rng.usize(..4)];
        let crashed = Arc::new(mem.crash(&mut || rng.u8(..) < odds));
        let store = small_store::open(&crashed, options()).unwrap();
        let recovery = store.recovery();
        assert!(!recovery.rebuilt_queues, "seed {seed}: {recovery:?}");
        assert_eq!(recovery.scanned_from, covered, "seed {seed}");
        let expected = [1, 2, 1].repeat(TOPICS as usize);
        assert_eq!(counts(&store, 3), expected, "seed {seed}");
    }
}

/// A failed directory sync loses no data: the saved watermarks stay unchanged, and the next
/// checkpoint tries again. It used to poison the queues until the store was reopened.
#[test]
fn a_failed_directory_sync_postpones_the_checkpoint() {
    let offset_table = Path::new(ROOT).join(".spanlog/queues");
    for nth in 1.. {
        let mem = Arc::new(MemDisk::new());
        let disk = fault_disk(&mem);
        let store = small_store::open(&disk, options()).unwrap();
        store.append_durable(&Message::new("first", 0, b"tea")).unwrap();
        store.wait_indexed().unwrap();
        store.run(Task::Checkpoint).unwrap();
        let old = mem.read(&offset_table).unwrap();
        fill(&store, 0..1);
        store.flush().unwrap();
        disk.fail_nth(Operation::SyncDir, nth, Failure::Io);
        let outcome = store.run(Task::Checkpoint);
        if disk.fired().is_empty() {
            outcome.unwrap();
            assert_eq!(nth - 1, u64::from(2 * TOPICS + 1), "unexpected number of directory syncs");
            return;
        }
        assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Io);
        assert_eq!(mem.read(&offset_table).unwrap(), old, "directory {nth}");
        let lost = Arc::new(mem.crash(&mut || false));
        assert_eq!(counts(&small_store::open(&lost, options()).unwrap(), 1), [1; TOPICS as usize]);

        store.run(Task::Checkpoint).unwrap();
        let crashed = Arc::new(mem.crash(&mut || false));
        let store = small_store::open(&crashed, options()).unwrap();
        assert_eq!((store.recovery().records, store.recovery().rebuilt_queues), (0, false));
        assert_eq!(counts(&store, 1), [1; TOPICS as usize]);
    }
}

/// The only messages of new queues expire before the first checkpoint, and then a power failure
/// removes all unsynced names. Their offsets must not be assigned again.
#[test]
fn offsets_of_new_queues_survive_the_expiry_of_their_messages() {
    let mem = Arc::new(MemDisk::new());
    let options = small_store::options().retention(Duration::ZERO);
    let store = small_store::open(&mem, options.clone()).unwrap();
    fill(&store, 0..1);
    let end = store.watermarks().unwrap().appended;
    small_store::append(&store, 0..50);
    for _ in 0..10 {
        store.clean_round(None, 1).unwrap();
    }
    assert!(store.watermarks().unwrap().start >= end, "the messages have not expired");
    let crashed = Arc::new(mem.crash(&mut || false));
    let store = small_store::open(&crashed, options).unwrap();
    for topic in 0..TOPICS {
        let receipt = store.append(&Message::new(&format!("topic-{topic}"), 0, b"tea")).unwrap();
        assert_eq!(receipt.queue_offset.get(), 1, "topic {topic}");
    }
}

/// Regression test: the lists lacked a topic until the background thread had indexed its message.
#[test]
fn a_new_topic_is_listed_as_soon_as_its_append_returns() {
    let store = small_store::open(&Arc::new(MemDisk::new()), options()).unwrap();
    store.append(&Message::new("first", 0, b"tea")).unwrap();
    assert_eq!(store.topics().unwrap(), ["first"]);
    store.append(&Message::new("second", 0, b"tea")).unwrap();
    assert_eq!(store.queues().unwrap()[1].bounds.max.get(), 1);
}

/// Seed 295003316713. The sector of the last filler was written, but not an earlier one.
#[test]
fn the_fillers_of_a_new_file_are_written_again_after_a_power_failure() {
    let mem = Arc::new(MemDisk::new());
    let options = small_store::options().queue_file_size(2000);
    let store = small_store::open(&mem, options.clone()).unwrap();
    let message = Message::new("again", 0, b"");
    for _ in 0..40 {
        store.append(&message).unwrap();
    }
    store.delete_topic("again", false).unwrap();
    small_store::append(&store, 0..30);
    trim_all(&store);
    store.run(Task::Checkpoint).unwrap();
    let path = Path::new(ROOT).join("consumequeue/again/0/00000000000000000000");
    assert_eq!(mem.stat(&path).unwrap(), None);
    assert_eq!(store.append_durable(&message).unwrap().queue_offset.get(), 40);
    let before = mem.kill();
    store.close().unwrap();
    for sector in [0, 512] {
        let crashed = Arc::new(before.kill());
        crashed.make_dir(path.parent().unwrap()).unwrap();
        crashed.write(&path, &mem.read(&path).unwrap().unwrap());
        crashed.corrupt(&path, sector, &[0; 512]).unwrap();
        small_store::open(&crashed, options.clone()).unwrap().close().unwrap();
        check_sound(&crashed);
    }
}
