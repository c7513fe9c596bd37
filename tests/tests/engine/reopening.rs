//! The work of reopening a store does not depend on the size of its log.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::Message;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::internal::{DescribeOptions, describe_file};
use spanlog::repair::{FileKind, RepairPlan, Verification};
use spanlog_tests::fault_disk::{Failure, FaultDisk, Operation};
use spanlog_tests::small_store::{
    ROOT, TOPIC, append, check, files, fixed_clock, numbers, open, options,
};

/// A queue file has five entries, so some of the trims end exactly at the end of one.
#[test]
fn a_crash_after_cleaning_replays_nothing() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options().queue_file_size(100)).unwrap();
    append(&store, 0..300);
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    let queue_files = || files(&*disk, &Path::new(ROOT).join("consumequeue")).len();
    let before = queue_files();
    for (round, segment) in store.segments().unwrap().iter().enumerate().skip(1) {
        store.trim(segment.base).unwrap();
        let mut keeps = round % 2 == 0;
        let alternating = disk.crash(&mut || {
            keeps = !keeps;
            keeps
        });
        for crashed in [disk.kill(), alternating] {
            let reopened = open(&Arc::new(crashed), options()).unwrap();
            assert_eq!(reopened.recovery().records, 0, "start {}", segment.base);
            assert_eq!(reopened.bounds(TOPIC, 1).unwrap(), store.bounds(TOPIC, 1).unwrap());
            assert_eq!(numbers(&reopened, 1).unwrap(), numbers(&store, 1).unwrap());
        }
    }
    assert!(queue_files() < before / 4, "cleaning deletes queue files");
}

#[test]
fn a_lost_first_queue_file_is_still_rebuilt() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..90);
    store.close().unwrap();
    disk.remove(Path::new("/store/consumequeue/orders/1/00000000000000000000")).unwrap();
    let store = open(&disk, options()).unwrap();
    assert!(store.recovery().rebuilt_queues);
    assert_eq!(numbers(&store, 1).unwrap().len(), 30);
}

#[test]
fn a_store_that_does_not_deliver_saves_its_parked_messages() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options().deliver(false)).unwrap();
    store.append(&Message::new(TOPIC, 0, b"later").delay(Duration::from_secs(60))).unwrap();
    append(&store, 0..60);
    store.run(Task::Clean).unwrap();
    let path = Path::new("/store/.spanlog/parked");
    let elements = describe_file(disk.as_ref(), path, FileKind::Parked, DescribeOptions::default());
    let snapshot = elements.unwrap().next().unwrap().unwrap();
    assert_eq!(snapshot.fields[0], ("position", store.watermarks().unwrap().appended.to_string()));
}

#[test]
fn a_failed_removal_leaves_no_hole_between_queue_files() {
    let memory = Arc::new(MemDisk::new());
    let disk = Arc::new(FaultDisk::new(memory.clone()));
    let store = open(&disk, options().queue_file_size(40)).unwrap();
    append(&store, 0..100);
    let segments = store.segments().unwrap();
    disk.fail_nth(Operation::Remove, 1, Failure::Io);
    store.trim(segments[1].base).unwrap_err();
    store.trim(segments[2].base).unwrap();
    let reopened = open(&Arc::new(memory.kill()), options()).unwrap();
    assert!(!reopened.recovery().rebuilt_queues);
}

/// The names of new queue files are made durable by the next checkpoint, in no particular order.
#[test]
fn a_power_failure_that_keeps_only_a_later_queue_file_causes_no_rebuild() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options().queue_file_size(100)).unwrap();
    append(&store, 0..15);
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    append(&store, 15..60);
    store.flush().unwrap();
    // An opening writes the index entries that it has replayed.
    let disk = Arc::new(disk.kill());
    let _store = open(&disk, options().queue_file_size(100)).unwrap();
    let crashed = Arc::new(disk.kill());
    let missing = Path::new(ROOT).join("consumequeue/orders/1/00000000000000000100");
    assert!(crashed.stat(&missing).unwrap().is_some());
    crashed.lose(&missing);
    let reopened = open(&crashed, options().queue_file_size(100)).unwrap();
    assert_eq!(reopened.recovery().records, 45);
    check(&reopened, 0..60);
}

/// The offset table still lists the deleted message, so the file of its queue has to stay.
#[test]
fn an_emptied_queue_with_a_reserved_offset_causes_no_rebuild() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    let quiet = Message::new("quiet", 0, b"rare");
    store.append(&quiet).unwrap();
    let position = store.append(&quiet).unwrap().position;
    append(&store, 0..60);
    store.close().unwrap();
    disk.flip(Path::new("/d0/00000000000000000000"), position.get() + 90, 1).unwrap();
    let mut verification = Verification::on(disk.clone(), fixed_clock(), ROOT, &options()).unwrap();
    verification.run().unwrap();
    RepairPlan::of(&verification).unwrap().apply().unwrap();
    let store = open(&disk, options()).unwrap();
    store.run(Task::Checkpoint).unwrap();
    store.trim(store.segments().unwrap()[1].base).unwrap();
    let mut disk = disk;
    for _ in 0..2 {
        disk = Arc::new(disk.kill());
        let reopened = open(&disk, options()).unwrap();
        assert!(!reopened.recovery().rebuilt_queues);
        disk = Arc::new(disk.kill());
    }
    let reopened = open(&disk, options()).unwrap();
    assert_eq!(reopened.append(&quiet).unwrap().queue_offset.get(), 2);
}

/// Regression test: the checkpoint seemed to belong to another log until the next append.
#[test]
fn a_checkpoint_is_used_after_a_repair_has_padded_the_last_segment() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..90);
    let mut segments = store.segments().unwrap();
    store.close().unwrap();
    disk.remove(&segments.pop().unwrap().path).unwrap();
    let emptied = segments.pop().unwrap();
    disk.write(&emptied.path, &vec![0; emptied.len_bytes as usize]);
    let mut verification = Verification::on(disk.clone(), fixed_clock(), ROOT, &options()).unwrap();
    verification.run().unwrap();
    RepairPlan::of(&verification).unwrap().apply().unwrap();

    let store = open(&disk, options()).unwrap();
    store.run(Task::Checkpoint).unwrap();
    let reopened = open(&Arc::new(disk.kill()), options()).unwrap();
    assert!(!reopened.recovery().rebuilt_queues);
}
