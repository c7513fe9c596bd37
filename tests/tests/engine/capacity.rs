//! Any store or queue can be given a smaller capacity, and a segment counts with the bytes that it
//! takes.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::{OnFull, Role};
use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::read::KeyQuery;
use spanlog::repair::Verification;
use spanlog::{
    CursorOptions, Durability, ErrorKind, Message, Options, Position, Queue, QueueOffset,
    QueueOptions, ReadLimits, Result, Store,
};
use spanlog_tests::small_store::{NOW_MS, ROOT, open};

const MIB: u64 = 1 << 20;
const BODY: &[u8] = &[7; 100_000];

fn options(segment_size: u64) -> Options {
    Options::new().segment_size(segment_size).background(false)
}

fn used(disk: &MemDisk) -> u64 {
    disk.space(Path::new("/")).unwrap().used
}

/// Returns what `du` would.
fn du(path: &Path) -> u64 {
    let found = fs::metadata(path).unwrap();
    let mut bytes = found.blocks() * 512;
    if found.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            bytes += du(&entry.unwrap().path());
        }
    }
    bytes
}

fn put(store: &Store) -> Result<()> {
    store.append(&Message::new("jobs", 0, BODY)).map(drop)
}

fn put_bytes(store: &Store, bytes: u64) {
    for _ in 0..bytes / BODY.len() as u64 {
        put(store).unwrap();
    }
}

fn clean(store: &Store) {
    while store.run(Task::Clean).unwrap() == Next::Again {}
}

fn start(store: &Store) -> Position {
    store.watermarks().unwrap().start
}

/// Ends the active segment early, by draining its directory.
fn end_segment(store: &Store) {
    let active = store.segments().unwrap().pop().unwrap().path;
    let dir = active.parent().unwrap();
    store.drain(dir).unwrap();
    store.set_role(dir, Role::ReadWrite).unwrap();
}

/// Gives a store a capacity: while it runs, or by opening it again.
fn lower(store: Store, disk: &Arc<MemDisk>, capacity: u64, reopens: bool) -> Store {
    let change = Options::new().capacity(capacity);
    if !reopens {
        store.configure(&change).unwrap();
        return store;
    }
    store.close().unwrap();
    open(disk, change.background(false)).unwrap()
}

#[test]
fn a_store_with_rocketmqs_segments_stays_within_any_capacity() {
    for (capacity, reopens) in [(4 * MIB, true), (16 * MIB, false), (64 * MIB, true)] {
        let root = tempfile::tempdir().unwrap();
        // The disk of the machine may be nearly full.
        let first = Options::new().segment_size(1 << 30).capacity(1 << 40);
        let mut store = Store::open(root.path(), first).unwrap();
        store.append(&Message::new("jobs", 0, b"tea").keys(&["first"])).unwrap();
        if reopens {
            store.close().unwrap();
            store = Store::open(root.path(), Options::new().capacity(capacity)).unwrap();
        } else {
            store.configure(&Options::new().capacity(capacity)).unwrap();
        }
        put(&store).unwrap();
        assert_eq!(store.query("jobs", "first", &KeyQuery::new()).unwrap().len(), 1);
        for _ in 0..8 {
            put_bytes(&store, capacity / 4);
            assert!(store.metrics().unwrap().store_bytes <= capacity);
        }
        assert_eq!(store.metrics().unwrap().refused_appends, 0);
        let kept = store.bounds("jobs", 0).unwrap().unwrap();
        let kept_bytes = (kept.max - kept.min) * BODY.len() as u64;
        assert!(kept_bytes > (capacity - 3 * MIB) / 2, "only {kept_bytes} bytes were kept");
        store.close().unwrap();
        assert!(du(root.path()) <= capacity, "{} of {capacity}", du(root.path()));
        for entry in fs::read_dir(root.path().join("commitlog")).unwrap() {
            let found = entry.unwrap().metadata().unwrap();
            assert!(found.is_dir() || found.len() == 1 << 30);
        }
    }
}

#[test]
fn no_message_is_deleted_for_space_that_was_only_reserved() {
    for reopens in [false, true] {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options(32 * MIB)).unwrap();
        // The second segment is reserved whole.
        put_bytes(&store, 33 * MIB);
        store.trim(store.watermarks().unwrap().appended).unwrap();
        assert!(used(&disk) > 32 * MIB);
        let before = start(&store);
        let store = lower(store, &disk, 8 * MIB, reopens);
        put(&store).unwrap();
        clean(&store);
        assert_eq!(start(&store), before);
        assert!(used(&disk) <= 8 * MIB);
    }
}

#[test]
fn a_backlog_above_the_capacity_drains() {
    for reopens in [false, true] {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options(32 * MIB)).unwrap();
        drop(store.cursor("jobs", "workers", CursorOptions::new()).unwrap());
        // Its dead letter is longer than the new capacity lets a segment become.
        let long = vec![7; MIB as usize];
        store.append(&Message::new("jobs", 0, &long)).unwrap();
        // All of it is in the last segment.
        put_bytes(&store, 12 * MIB);
        let count = store.bounds("jobs", 0).unwrap().unwrap().max.get();
        let store = lower(store, &disk, 8 * MIB, reopens);
        let cursor = store.cursor("jobs", "workers", CursorOptions::new()).unwrap();
        for number in 0..count {
            // After that, the jobs that are left are few enough to be moved.
            if number < count / 2 {
                assert_eq!(put(&store).unwrap_err().kind(), ErrorKind::Full);
            }
            let delivery = cursor.poll(ReadLimits::new().max_messages(1), Duration::ZERO).unwrap();
            let lease = delivery.iter().next().unwrap().lease();
            if number == 0 {
                cursor.dead_letter(lease, None).unwrap();
            } else {
                cursor.ack(lease).unwrap();
            }
        }
        put(&store).unwrap();
        assert!(used(&disk) <= 8 * MIB);
        let error = store.append(&Message::new("jobs", 0, &long)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TooLarge);
    }
}

#[test]
fn a_capacity_lets_a_store_use_a_disk_without_room_for_a_whole_segment() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options(64 * MIB)).unwrap();
    put(&store).unwrap();
    disk.set_capacity(Path::new("/"), 12 * MIB);
    store.configure(&Options::new().capacity(8 * MIB)).unwrap();
    put_bytes(&store, 16 * MIB);
}

#[test]
fn a_raised_capacity_brings_back_whole_segments_and_the_key_index() {
    let store = open(&Arc::new(MemDisk::new()), options(16 * MIB)).unwrap();
    store.append(&Message::new("jobs", 0, b"tea").keys(&["first"])).unwrap();
    let slots = store.options().index_slots;
    store.configure(&Options::new().capacity(4 * MIB)).unwrap();
    assert!(store.options().index_slots < slots);
    put(&store).unwrap();
    store.configure(&Options::new().capacity(0)).unwrap();
    assert_eq!(store.options().index_slots, slots);
    let count = store.segments().unwrap().len();
    put_bytes(&store, 15 * MIB);
    assert_eq!(store.segments().unwrap().len(), count);
    assert_eq!(store.query("jobs", "first", &KeyQuery::new()).unwrap().len(), 1);
}

#[test]
fn a_reader_finds_keys_after_the_writer_has_replaced_the_key_index() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options(16 * MIB)).unwrap();
    store.append(&Message::new("jobs", 0, b"tea").keys(&["first"])).unwrap();
    store.close().unwrap();
    let reader = open(&disk, options(16 * MIB).read_only(true)).unwrap();
    let store = open(&disk, options(16 * MIB)).unwrap();
    store.configure(&Options::new().capacity(4 * MIB)).unwrap();
    assert_eq!(reader.query("jobs", "first", &KeyQuery::new()).unwrap().len(), 1);
}

#[test]
fn delayed_messages_that_fill_short_segments_are_not_rewritten() {
    let store = open(&Arc::new(MemDisk::new()), options(16 * MIB).capacity(4 * MIB)).unwrap();
    let later = Message::new("jobs", 0, BODY).delay(Duration::from_millis(1 << 30));
    while store.append(&later).is_ok() {}
    assert_eq!(start(&store), Position::ZERO);
}

#[test]
fn changes_of_the_capacity_and_power_failures_lose_no_job() {
    for seed in 0..4 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let durability = if seed % 2 == 0 { Durability::Group } else { Durability::default() };
        let given = options(12 * MIB).durability(durability);
        let mut disk = Arc::new(MemDisk::new());
        let mut store = open(&disk, given.clone()).unwrap();
        drop(store.cursor("jobs", "workers", CursorOptions::new()).unwrap());
        let mut acknowledged = 0;
        let mut appended = 0;
        for _ in 0..12 {
            let capacity = [0, 4, 8, 32, 64][rng.usize(..5)] * MIB;
            store.configure(&Options::new().capacity(capacity)).unwrap();
            let is_drained = acknowledged == appended;
            for number in 0..rng.u32(1..20) {
                match put(&store) {
                    Ok(()) => appended += 1,
                    Err(error) => {
                        assert_eq!(error.kind(), ErrorKind::Full, "seed {seed}");
                        assert!(number > 0 || !is_drained, "seed {seed}: {error}");
                    }
                }
            }
            if rng.bool() {
                store.flush().unwrap();
                // It may end a segment, without a flush.
                store.configure(&Options::new().capacity(4 * MIB)).unwrap();
                disk = Arc::new(disk.crash(&mut || rng.bool()));
                store = open(&disk, given.clone()).unwrap();
            }
            let cursor = store.cursor("jobs", "workers", CursorOptions::new()).unwrap();
            let bounds = store.bounds("jobs", 0).unwrap().unwrap();
            // Cleaning may have moved them, so the queue does not show that.
            assert_eq!(cursor.lag().unwrap().messages, appended - acknowledged, "seed {seed}");
            assert_eq!(bounds.max.get(), appended, "seed {seed}");
            if rng.bool() {
                let all = ReadLimits::new().max_messages(1000).max_bytes(1 << 30);
                let delivery = cursor.poll(all, Duration::ZERO).unwrap();
                assert_eq!(delivery.len() as u64, appended - acknowledged, "seed {seed}");
                cursor.ack_up_to(0, QueueOffset::new(appended)).unwrap();
                acknowledged = appended;
            }
        }
    }
}

#[test]
fn a_sparse_segment_counts_with_its_bytes() {
    let disk = Arc::new(MemDisk::new());
    let given = options(MIB).capacity(10 * MIB).move_rate(0).directory("/d0").directory("/d1");
    let store = open(&disk, given.clone()).unwrap();
    for _ in 0..12 {
        store.append(&Message::new("jobs", 0, b"tea")).unwrap();
        end_segment(&store);
    }
    store.close().unwrap();
    let store = open(&disk, given).unwrap();
    assert_eq!(store.plan_clean(false).unwrap().delete_count, 0);
    assert_eq!(start(&store), Position::ZERO);
    let reported: u64 = store.disks().unwrap().iter().map(|row| row.segment_bytes).sum();
    let listed: u64 = store.segments().unwrap().iter().map(|row| row.allocated_bytes).sum();
    assert_eq!(reported, listed);
    assert!(reported < 2 * MIB, "{reported}");
    assert!(store.metrics().unwrap().store_bytes.abs_diff(used(&disk)) < MIB);
}

#[test]
fn a_small_hold_keeps_the_latest_messages() {
    for is_drained in [false, true] {
        let given = options(MIB).move_rate(0).test_clock(true).directory("/d0").directory("/d1");
        let store = open(&Arc::new(MemDisk::new()), given).unwrap();
        let hold = CursorOptions::new().hold_bytes(MIB / 4);
        let _cursor = store.cursor("jobs", "workers", hold).unwrap();
        let deleted = || {
            store.flush().unwrap();
            store.advance_clock(Duration::from_secs(1)).unwrap();
            store.clean(Some(Duration::ZERO)).unwrap().len()
        };
        if is_drained {
            put(&store).unwrap();
            end_segment(&store);
        } else {
            put_bytes(&store, MIB);
        }
        put(&store).unwrap();
        assert_eq!(store.segments().unwrap().len(), 2);
        assert_eq!(deleted(), 0);
        put_bytes(&store, MIB / 4);
        assert_eq!(deleted(), 1);
    }
}

#[test]
fn a_queue_with_a_backlog_above_the_capacity_drains() {
    const SEGMENT: u64 = 4096;
    let clock = Arc::new(Clock::manual(NOW_MS));
    let open = |disk: &Arc<MemDisk>, segments: u64| {
        let given = QueueOptions::new().segment_size(SEGMENT).capacity(segments * SEGMENT);
        Queue::open_on(disk.clone(), Arc::clone(&clock), ROOT, given.background(false)).unwrap()
    };
    for reopens in [false, true] {
        let disk = Arc::new(MemDisk::new());
        let mut queue = open(&disk, 100);
        // It is longer than the new capacity.
        queue.push(&[0; 20_000]).unwrap();
        for number in 1..200 {
            queue.push(&[number; 1000]).unwrap();
        }
        if reopens {
            queue.close().unwrap();
            queue = open(&disk, 4);
        } else {
            queue.configure(&QueueOptions::new().capacity(4 * SEGMENT)).unwrap();
        }
        for number in 0..200 {
            if number < 180 {
                assert_eq!(queue.push(b"new").unwrap_err().kind(), ErrorKind::Full);
            }
            let record = queue.pop(Duration::ZERO).unwrap().unwrap();
            assert_eq!(record.body[0], number);
            queue.ack_up_to(record.end).unwrap();
        }
        clock.advance(1000);
        queue.run().unwrap();
        assert!(queue.stat().unwrap().segments <= 4);
        queue.configure(&QueueOptions::new().on_full(OnFull::DropOldest)).unwrap();
        for _ in 0..100 {
            queue.push(&[7; 1000]).unwrap();
        }
        assert!(queue.stat().unwrap().segments <= 4);
    }
}

/// Returns the offsets that can be read from a queue.
fn readable(store: &Store, queue: u32) -> Vec<u64> {
    let from = store.bounds("events", queue).unwrap().unwrap().min;
    let limits = ReadLimits::new().max_messages(1 << 20).max_bytes(1 << 30);
    let batch = store.read("events", queue, from, limits).unwrap();
    batch.iter().map(|message| message.queue_offset().get()).collect()
}

/// Each queue would keep up to 6 MB of them.
#[test]
fn expired_index_entries_do_not_fill_a_lowered_capacity() {
    const ENTRIES: u64 = 16_000;
    let disk = Arc::new(MemDisk::new());
    let options = options(1 << 18).key_index(false);
    let store = open(&disk, options.clone()).unwrap();
    store.append(&Message::new("events", 1, b"")).unwrap();
    let batch = vec![Message::new("events", 0, b""); 1000];
    for _ in 0..ENTRIES / 1000 {
        store.append_many(&batch).unwrap();
    }
    store.trim(store.watermarks().unwrap().appended).unwrap();
    let kept = readable(&store, 0);
    store.append(&Message::new("events", 2, b"")).unwrap();
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    let readers = [(); 2].map(|()| open(&disk, options.clone().read_only(true)).unwrap());
    let before = store.metrics().unwrap().store_bytes;
    store.configure(&Options::new().capacity(4 * MIB)).unwrap();
    assert!(store.metrics().unwrap().store_bytes < before - 200_000);
    readers[0].refresh().unwrap();
    let crashed = open(&Arc::new(disk.crash(&mut || false)), options.clone()).unwrap();
    assert!(!crashed.recovery().rebuilt_queues);
    assert_eq!(crashed.options().queue_file_size, 20_480);
    for store in [&store, &readers[0], &readers[1], &crashed] {
        assert_eq!(readable(store, 0), kept);
        assert_eq!(readable(store, 2), [0]);
    }
    assert_eq!(store.append_many(&batch).unwrap().queue_offset.get(), ENTRIES);
    assert_eq!(store.append(&Message::new("events", 1, b"")).unwrap().queue_offset.get(), 1);
    store.flush().unwrap();
    let mut verification = Verification::of(&store).unwrap();
    verification.run().unwrap();
    assert!(verification.report().findings.is_empty());
}
