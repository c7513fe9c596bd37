//! The calls to the disk do not depend on the number of queues.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::repair::Verification;
use spanlog::{CursorOptions, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::{Failure, FaultDisk, Operation};
use spanlog_tests::small_store::{self, ROOT, fixed_clock};

/// Enough for a store to open its queues on first use.
const QUEUES: u32 = 300;

const TOPIC: &str = "devices";

/// Damages the file at a path.
type Damage = fn(&MemDisk, &Path);

fn options() -> Options {
    small_store::options().segment_size(128 << 10).key_index(false).max_maps(8)
}

fn open(mem: MemDisk) -> (Store, Arc<FaultDisk>) {
    let disk = Arc::new(FaultDisk::new(Arc::new(mem)));
    (small_store::open(&disk, options()).unwrap(), disk)
}

fn append(store: &Store, queues: impl IntoIterator<Item = u32>) {
    for queue in queues {
        store.append(&Message::new(TOPIC, queue, b"21.5")).unwrap();
    }
}

fn read(store: &Store, queue: u32) -> usize {
    store.read(TOPIC, queue, QueueOffset::ZERO, ReadLimits::new()).unwrap().len()
}

/// Returns the disk of a closed store with two messages in each queue.
fn closed_store() -> MemDisk {
    let mem = Arc::new(MemDisk::new());
    let store = small_store::open(&mem, options()).unwrap();
    append(&store, (0..QUEUES).chain(0..QUEUES));
    store.close().unwrap();
    mem.crash(&mut || false)
}

fn file(queue: u32) -> PathBuf {
    Path::new(ROOT).join(format!("consumequeue/{TOPIC}/{queue}/{:020}", 0))
}

fn calls(disk: &FaultDisk) -> u64 {
    Operation::ALL.into_iter().map(|operation| disk.count(operation)).sum()
}

#[track_caller]
fn assert_sound(mem: &Arc<MemDisk>) {
    let disk: Arc<dyn Disk> = mem.clone();
    let mut verification = Verification::on(disk, fixed_clock(), ROOT, &options()).unwrap();
    verification.run().unwrap();
    assert!(verification.findings().is_empty(), "{:?}", verification.findings());
}

#[test]
fn new_entries_are_read_from_memory_and_flushed_together() {
    let (store, disk) = open(MemDisk::new());
    append(&store, [0]);
    assert_eq!(read(&store, 0), 1);
    let files = || disk.count(Operation::Create) + disk.count(Operation::Open);
    let before = files();
    for queue in 1..QUEUES {
        append(&store, [queue]);
        assert_eq!(read(&store, queue), 1);
    }
    assert_eq!(files(), before);
    let flushes = || disk.count(Operation::Sync) + disk.count(Operation::SyncDir);
    let before = flushes();
    store.run(Task::Checkpoint).unwrap();
    assert!(flushes() - before < 10, "{} flushes", flushes() - before);
}

#[test]
fn opening_and_closing_touch_few_queues() {
    let mem = Arc::new(closed_store());
    let closed = mem.kill();
    let store = small_store::open(&mem, options()).unwrap();
    append(&store, 0..QUEUES + 1);
    for (mem, messages) in [(closed, 2), (mem.kill(), 3)] {
        let (store, disk) = open(mem);
        assert!(disk.count(Operation::List) < 50, "{messages}");
        assert_eq!(read(&store, 7), messages);
    }
    let (store, disk) = open(closed_store());
    let before = calls(&disk);
    store.close().unwrap();
    assert!(calls(&disk) - before < 50, "{} calls", calls(&disk) - before);
}

#[test]
fn reads_beyond_the_budget_for_mappings_are_cached() {
    let (store, disk) = open(closed_store());
    let read_all = || (0..QUEUES).for_each(|queue| assert_eq!(read(&store, queue), 2));
    read_all();
    assert!(disk.count(Operation::Map) < 20);
    read_all();
    let before = calls(&disk);
    read_all();
    assert_eq!(calls(&disk), before);
}

#[test]
fn cleaning_opens_only_the_queues_of_deleted_messages() {
    let (store, disk) = open(MemDisk::new());
    while store.segments().unwrap().len() < 2 {
        store.append(&Message::new("first", 0, &[0; 30_000])).unwrap();
    }
    append(&store, 0..QUEUES);
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    let before = disk.count(Operation::Open);
    store.trim(store.segments().unwrap()[1].base).unwrap();
    assert!(disk.count(Operation::Open) - before < 20);
    assert_eq!(store.bounds("first", 0).unwrap().unwrap().min.get(), 4);
}

#[test]
fn bad_files_are_rebuilt_on_first_use() {
    let damages: [Damage; 3] = [
        |mem, path| mem.lose(path.parent().unwrap()),
        |mem, path| mem.truncate(path, 30).unwrap(),
        |mem, path| mem.corrupt(path, 20, &[0; 20]).unwrap(),
    ];
    let mem = Arc::new(closed_store());
    (1..).zip(damages).for_each(|(queue, damage)| damage(&mem, &file(queue)));
    let reader = small_store::open(&mem, options().read_only(true)).unwrap();
    assert_eq!([1, 2, 3].map(|queue| read(&reader, queue)), [2; 3]);
    for begins_with_read in [false, true] {
        let mem = Arc::new(mem.kill());
        let store = small_store::open(&mem, options()).unwrap();
        assert!(!store.recovery().rebuilt_queues);
        if begins_with_read {
            assert_eq!(read(&store, 2), 2);
        }
        append(&store, [1]);
        store.wait_indexed().unwrap();
        assert_eq!([1, 2, 3].map(|queue| read(&store, queue)), [3, 2, 2]);
        store.close().unwrap();
        assert_sound(&Arc::new(mem.crash(&mut || false)));
    }
}

#[test]
fn deleted_queues_are_rebuilt_when_the_store_is_opened() {
    let mem = closed_store();
    mem.lose(&Path::new(ROOT).join("consumequeue"));
    let (store, _) = open(mem);
    assert!(store.recovery().rebuilt_queues);
    assert_eq!(read(&store, 7), 2);
}

/// A cursor only visits the queues that have grown, or that have a message due.
#[test]
fn a_cursor_serves_many_queues_in_turn() {
    let mem = Arc::new(closed_store());
    let store = small_store::open(&mem, options()).unwrap();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    let poll = |max_messages| {
        let limits = ReadLimits::new().max_messages(max_messages);
        let delivery = cursor.poll(limits, Duration::ZERO).unwrap();
        delivery.iter().map(|message| message.lease()).collect::<Vec<_>>()
    };
    let finish = |max_messages| {
        let leases = poll(max_messages);
        leases.iter().for_each(|&lease| cursor.ack(lease).unwrap());
        leases.iter().map(|lease| lease.queue).collect::<Vec<_>>()
    };
    let served: Vec<_> = (0..QUEUES / 5).flat_map(|_| finish(10)).collect();
    assert_eq!(served, Vec::from_iter((0..QUEUES).chain(0..QUEUES)));
    assert!(finish(10).is_empty());
    append(&store, [QUEUES, 7, 200]);
    let first = poll(1)[0];
    assert_eq!(finish(10), [7, 200]);
    assert!(finish(10).is_empty());
    cursor.release(first).unwrap();
    assert_eq!(finish(10), [QUEUES]);
    append(&store, [9]);
    let killed = small_store::open(&Arc::new(mem.kill()), options()).unwrap();
    let cursor = killed.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    assert_eq!(cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().len(), 1);
}

/// Polls pass over such a queue until then.
#[test]
fn a_retry_among_many_queues_is_delivered_when_it_is_due() {
    let clock = Arc::new(Clock::manual(small_store::NOW_MS));
    let store = Store::open_on(Arc::new(MemDisk::new()), clock.clone(), ROOT, options()).unwrap();
    append(&store, 0..QUEUES);
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    let poll = || {
        let limits = ReadLimits::new().max_messages(QUEUES as usize);
        let delivery = cursor.poll(limits, Duration::ZERO).unwrap();
        delivery.iter().map(|message| message.lease()).collect::<Vec<_>>()
    };
    let leases = poll();
    assert_eq!(leases.len(), QUEUES as usize);
    for &lease in &leases {
        cursor.nack(lease, Duration::from_secs(u64::from(QUEUES - lease.queue)), None).unwrap();
    }
    assert!(poll().is_empty());
    assert_eq!(cursor.next_due_ms().unwrap(), Some(small_store::NOW_MS + 1000));
    for queue in (QUEUES - 3..QUEUES).rev() {
        clock.advance(1000);
        assert_eq!(Vec::from_iter(poll().iter().map(|lease| lease.queue)), [queue]);
    }
}

/// Recovery would not remove such an entry.
#[test]
fn no_entry_is_written_before_its_record_is_durable() {
    let mem = Arc::new(closed_store());
    let store = small_store::open(&mem, options()).unwrap();
    let entries = || mem.read(&file(7)).unwrap();
    let before = entries();
    append(&store, [7]);
    store.wait_indexed().unwrap();
    assert_eq!(entries(), before);
    store.flush().unwrap();
    store.wait_indexed().unwrap();
    assert_ne!(entries(), before);
}

/// A second flush of the file system would not report the error again.
#[test]
fn each_file_is_flushed_after_a_flush_of_the_file_system_has_failed() {
    let (store, disk) = open(closed_store());
    let checkpoint = |fails| {
        append(&store, 0..QUEUES);
        store.flush().unwrap();
        store.wait_indexed().unwrap();
        if fails {
            disk.fail_nth(Operation::SyncDir, 1, Failure::Io);
        }
        let before = disk.count(Operation::Sync);
        store.run(Task::Checkpoint).unwrap();
        disk.count(Operation::Sync) - before
    };
    assert!(checkpoint(true) >= QUEUES.into());
    assert!(checkpoint(false) >= QUEUES.into());
}

/// Fills the last segment, and deletes all but the new one.
fn delete_old_messages(store: &Store) {
    while store.segments().unwrap().len() < 2 {
        store.append(&Message::new("large", 0, &[0; 30_000])).unwrap();
    }
    append(store, [1]);
    store.trim(store.segments().unwrap()[1].base).unwrap();
}

#[test]
fn a_rebuild_omits_deleted_messages() {
    let mem = Arc::new(closed_store());
    [1, 2].into_iter().for_each(|queue| mem.truncate(&file(queue), 30).unwrap());
    let store = small_store::open(&mem, options()).unwrap();
    delete_old_messages(&store);
    let min = |queue| store.bounds(TOPIC, queue).unwrap().unwrap().min.get();
    assert_eq!([1, 2, 3].map(min), [2; 3]);
    store.close().unwrap();
    assert_sound(&mem);
}

#[test]
fn a_failed_rebuild_stops_nothing_else_and_is_repeated_later() {
    let mem = Arc::new(closed_store());
    mem.truncate(&file(1), 30).unwrap();
    let segment = open(mem.kill()).0.segments().unwrap()[0].path.clone();
    mem.corrupt(&segment, 200, &[0xFF; 200]).unwrap();
    let clock = Arc::new(Clock::manual(small_store::NOW_MS));
    let store = Store::open_on(mem, Arc::clone(&clock), ROOT, options()).unwrap();
    let try_read = || store.read(TOPIC, 1, QueueOffset::ZERO, ReadLimits::new());
    assert!(try_read().is_err());
    // This also deletes the corrupt record.
    delete_old_messages(&store);
    let min = |queue| store.bounds(TOPIC, queue).unwrap().unwrap().min.get();
    assert_eq!([1, 7].map(min), [0, 2]);
    clock.advance(60_000);
    try_read().unwrap();
    assert_eq!(min(1), 2);
    store.close().unwrap();
}

#[test]
fn rocketmq_gets_complete_queues() {
    let mem = Arc::new(closed_store());
    let entries = mem.read(&file(1)).unwrap();
    mem.lose(file(1).parent().unwrap());
    let store = small_store::open(&mem, options()).unwrap();
    store.hand_over().unwrap();
    store.close().unwrap();
    assert_eq!(mem.read(&file(1)).unwrap(), entries);
    mem.lose(&Path::new(ROOT).join("consumequeue"));
    let _store = small_store::open(&mem, options()).unwrap();
    assert_eq!(mem.read(&file(1)).unwrap(), entries);
}

#[test]
fn written_queues_do_not_delay_the_entries_of_others() {
    let mem = Arc::new(closed_store());
    let options = options().checkpoint_bytes(1 << 20);
    let store = small_store::open(&mem, options).unwrap();
    store.run(Task::Checkpoint).unwrap();
    for queues in [0..200, 200..QUEUES, 7..8] {
        let before = mem.read(&file(queues.start)).unwrap();
        append(&store, queues.clone());
        store.flush().unwrap();
        store.wait_indexed().unwrap();
        store.run(Task::Checkpoint).unwrap();
        assert_ne!(mem.read(&file(queues.start)).unwrap(), before, "{queues:?}");
    }
}
