//! A long log is not read as a whole because one queue has lost its files.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::internal::disk::MemDisk;
use spanlog::{CursorOptions, ErrorKind, Message, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk, Operation};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::simulation::verify;
use spanlog_tests::sleeping::spawn_sleeping;
use spanlog_tests::small_store::{
    ROOT, TOPIC, append, bare_options, check, files, fixed_clock, numbers, open, options,
};

/// They fill about 80 segments.
const COUNT: u32 = 1200;

/// Returns the disk of a closed store, in which the topic `recent` has only the last message.
/// An opening can afford to read two of its segments.
fn closed_store() -> MemDisk {
    let mem = Arc::new(MemDisk::with_limits(Limits { replay_bytes: 8192, ..Limits::DEFAULT }));
    let store = open(&mem, options()).unwrap();
    append(&store, 0..COUNT);
    store.append(&Message::new("recent", 0, b"one")).unwrap();
    assert!(store.segments().unwrap().len() > 60);
    store.close().unwrap();
    mem.kill()
}

fn queue_dir(topic: &str) -> PathBuf {
    Path::new(ROOT).join("consumequeue").join(topic).join("0")
}

fn on(mem: MemDisk) -> (Arc<MemDisk>, Arc<FaultDisk>) {
    let mem = Arc::new(mem);
    (Arc::clone(&mem), Arc::new(FaultDisk::new(mem)))
}

#[track_caller]
fn assert_complete(store: &Store, disk: &Arc<FaultDisk>, count: u32) {
    check(store, 0..count);
    store.close().unwrap();
    let verification = verify(disk.as_ref(), &fixed_clock(), Path::new(ROOT), None).unwrap();
    assert!(verification.is_sound(), "{:?}", verification.findings());
}

fn check_recent(store: &Store) {
    let batch = store.read("recent", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    assert_eq!(batch.get(0).unwrap().decode_verified().unwrap().stored_body(), b"one");
}

#[test]
fn a_reader_rebuilds_a_recent_queue_from_the_last_segment() {
    let (mem, disk) = on(closed_store());
    mem.lose(&queue_dir("recent"));
    let store = open(&disk, options().read_only(true)).unwrap();
    assert_eq!(store.recovery().records, 0);
    let before = disk.count(Operation::Map);
    check_recent(&store);
    assert!(disk.count(Operation::Map) - before <= 1);
}

#[test]
fn a_writer_rebuilds_a_recent_queue_when_it_opens() {
    let (mem, disk) = on(closed_store());
    mem.lose(&queue_dir("recent"));
    let store = open(&disk, options()).unwrap();
    assert_eq!(store.recovery().records, 0);
    assert_eq!(store.inspect().unwrap().backfill_bytes, 0);
    check_recent(&store);
    assert_complete(&store, &disk, COUNT);
}

#[test]
fn a_store_works_while_an_old_queue_is_rebuilt() {
    let closed = closed_store();
    let paths = files(&closed, &queue_dir(TOPIC));
    for (path, _) in [&paths[0], &paths[paths.len() / 2], &paths[paths.len() - 1]] {
        for is_truncated in [false, true] {
            let (mem, disk) = on(closed.kill());
            if is_truncated {
                mem.truncate(path, 30).unwrap();
            } else {
                mem.lose(path);
            }
            let reader = open(&disk, options().read_only(true)).unwrap();
            assert_eq!(reader.recovery().records, 0);
            assert_eq!(numbers(&reader, 0).unwrap(), Vec::from_iter((0..COUNT).step_by(3)));

            let store = open(&disk, options()).unwrap();
            assert_eq!(store.recovery().records, 0);
            append(&store, COUNT..COUNT + 6);
            assert_eq!(numbers(&store, 1).unwrap().len(), COUNT as usize / 3 + 2);
            assert!(store.inspect().unwrap().backfill_bytes > 0);
            assert_complete(&store, &disk, COUNT + 6);
        }
    }
}

#[test]
fn the_rebuild_of_a_queue_continues_after_any_interruption() {
    let closed = closed_store();
    closed.lose(&files(&closed, &queue_dir(TOPIC))[3].0);
    let mut nth = 1;
    loop {
        let (mem, disk) = on(closed.kill());
        disk.fail_from(nth);
        drop(open(&disk, options()).and_then(|store| store.wait_indexed().and(store.close())));
        if disk.fired().is_empty() {
            break;
        }
        let (_, disk) = on(mem.crash(&mut || nth % 2 == 0));
        let store = open(&disk, options()).unwrap();
        append(&store, COUNT..COUNT + 3);
        assert_complete(&store, &disk, COUNT + 3);
        nth += 3 + nth / 20;
    }
}

#[test]
fn counts_of_jobs_wait_for_the_backfill() {
    let (mem, disk) = on(closed_store());
    let store = open(&disk, options()).unwrap();
    store.append(&Message::new("jobs", 0, b"fails")).unwrap();
    let cursor = store.cursor("jobs", "workers", CursorOptions::new().max_attempts(1)).unwrap();
    for job in &cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap() {
        cursor.nack(job.lease(), Duration::ZERO, None).unwrap();
    }
    store.append(&Message::new("jobs", 0, b"waits").delay(Duration::from_secs(60))).unwrap();
    let expected = store.job_counts("jobs", "workers").unwrap();
    assert_eq!((expected.dead, expected.delayed), (1, 1));
    append(&store, COUNT..COUNT + 150);
    store.close().unwrap();
    for topic in ["%DLQ%workers", "rmq_sys_wheel_timer"] {
        let (mem, disk) = on(mem.kill());
        assert!(!files(mem.as_ref(), &queue_dir(topic)).is_empty());
        mem.lose(&queue_dir(topic));
        let store = open(&disk, options()).unwrap();
        assert_eq!(store.job_counts("jobs", "workers").unwrap(), expected, "{topic}");
    }
}

#[test]
fn a_restore_waits_for_a_step_of_the_backfill() {
    let (mem, disk) = on(closed_store());
    let store = open(&disk, options()).unwrap();
    store.backup("/backup").unwrap();
    store.close().unwrap();
    mem.lose(&queue_dir(TOPIC));
    let store = open(&disk, options()).unwrap();
    let barrier = disk.pause(Operation::WriteAt);
    thread::scope(|scope| {
        scope.spawn(|| store.run(Task::Move).unwrap());
        barrier.wait();
        let restore = spawn_sleeping(scope, || store.restore("/backup"));
        barrier.wait();
        restore.join().unwrap().unwrap();
    });
    assert_complete(&store, &disk, COUNT);
}

#[test]
fn the_deletion_of_all_queues_rebuilds_them_at_once() {
    let (mem, disk) = on(closed_store());
    mem.lose(&Path::new(ROOT).join("consumequeue"));
    let store = open(&disk, options()).unwrap();
    assert!(store.recovery().rebuilt_queues);
    assert_complete(&store, &disk, COUNT);
}

/// Only the log shows the reader that the queue is empty.
#[test]
fn a_reader_does_not_read_the_log_for_a_queue_that_has_lost_its_files() {
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options()).unwrap();
    append(&store, 0..30);
    let end = store.append(&Message::new("brief", 0, b"one")).unwrap().end;
    append(&store, 30..1200);
    store.run(Task::Checkpoint).unwrap();
    let disk = Arc::new(FaultDisk::new(mem));
    let reader = open(&disk, bare_options().read_only(true).max_maps(8)).unwrap();
    // This releases the mapping of the other queue.
    let read_all = || assert!(numbers(&reader, 0).unwrap().len() > 300);
    read_all();
    let count_mappings = || {
        let before = disk.count(Operation::Map);
        reader.refresh().unwrap();
        reader.queues().unwrap();
        disk.count(Operation::Map) - before
    };
    assert!(store.trim(end).unwrap().get() > 0);
    assert!(count_mappings() < 20, "another deletion is cheap");
    read_all();
    store.delete_topic("brief", false).unwrap();
    store.trim(end + 4096).unwrap();
    assert!(store.segments().unwrap().len() > 40);
    assert!(count_mappings() < 20);
}

#[test]
fn a_queue_that_has_lost_its_files_is_readable_without_room_for_new_ones() {
    let (mem, disk) = on(closed_store());
    mem.lose(&queue_dir("recent"));
    let over_quota = vec![Path::new(ROOT).join("consumequeue")];
    disk.set_conditions(Conditions { over_quota, ..Conditions::default() });
    let store = open(&disk, options()).unwrap();
    store.read(TOPIC, 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    let outcome = store.read("recent", 0, QueueOffset::ZERO, ReadLimits::new()).map(drop);
    disk.set_conditions(Conditions::default());
    check_recent(&store);
    assert_complete(&store, &disk, COUNT);
    known_fault("backfill-needs-room", outcome.is_ok());
    assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Full);
}
