//! Twelve real file systems die one after the other under a fast writer, a reader and a consumer
//! of jobs. Requires root; skipped otherwise.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::internal::disk::OsDisk;
use spanlog::{
    Cursor, CursorOptions, Message, Options, Queue, QueueOffset, QueueOptions, ReadLimits, Store,
};
use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::mounts::{Kind, Mount, mounted};
use spanlog_tests::small_store::fixed_clock;

use super::disk_faults::{unshare_mounts, wait_until};

/// The messages before and after each death. So many are written through the mapping.
const ROUND: u64 = 4000;

pub(super) fn body(number: u64) -> Vec<u8> {
    number.to_be_bytes().repeat(32)
}

pub(super) fn append_round(store: &Store, next: &mut u64) {
    for _ in 0..ROUND {
        let receipt = store.append(&Message::new("t", 0, &body(*next))).unwrap();
        assert_eq!(receipt.queue_offset.get(), *next);
        *next += 1;
    }
}

fn finish_jobs(cursor: &Cursor, next: &mut u64, end: u64) {
    while *next < end {
        let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
        assert!(!delivery.is_empty(), "job {next} is missing");
        for stored in delivery.iter() {
            assert_eq!(*stored.decode_verified().unwrap().body().unwrap(), body(*next));
            *next += 1;
        }
        cursor.ack_up_to(0, QueueOffset::new(*next)).unwrap();
    }
}

pub(super) fn twelve_disks(top: &Path) -> Result<Vec<Mount>, String> {
    unshare_mounts()?;
    let kinds = [Kind::XfsWithoutReflinks, Kind::Ext4, Kind::Xfs].into_iter().cycle();
    let mount = |(number, kind)| Mount::image(&top.join(format!("d{number}")), kind, 300 << 20);
    (0..12).zip(kinds).map(mount).collect()
}

#[test]
fn the_active_disk_may_die_as_long_as_another_one_is_left() {
    let top = tempfile::tempdir().unwrap();
    let Some(disks) = mounted("twelve disks", twelve_disks(top.path())) else { return };
    // All messages fit into the active segment, so that none is only on a dead disk.
    let options = Options::new().segment_size(64 << 20).background(false);
    let options = disks.iter().map(|disk| disk.dir().join("log")).fold(options, Options::directory);
    let root = top.path().join("root");
    let store = Store::open(&root, options.clone()).unwrap();
    let cursor = store.cursor("t", "workers", CursorOptions::new()).unwrap();
    let mut appended = 0;
    let mut finished = 0;
    for _ in 1..disks.len() {
        append_round(&store, &mut appended);
        let held = store.read("t", 0, QueueOffset::new(finished), ReadLimits::new()).unwrap();
        let active = store.segments().unwrap().pop().unwrap().path;
        disks.iter().find(|disk| active.starts_with(disk.dir())).unwrap().shut_down().unwrap();
        append_round(&store, &mut appended);
        store.flush().unwrap();
        assert!(held.iter().all(|stored| stored.decode_verified().is_ok()));
        finish_jobs(&cursor, &mut finished, appended);
    }
    store.close().unwrap();

    let store = Store::open(&root, options).unwrap();
    assert_eq!(store.disks().unwrap().iter().filter(|disk| disk.offline.is_some()).count(), 11);
    append_round(&store, &mut appended);
    let cursor = store.cursor("t", "workers", CursorOptions::new()).unwrap();
    finish_jobs(&cursor, &mut finished, appended);
}

/// Nothing of a file system that has shut down can be read unless it was mapped before.
#[test]
fn the_active_disk_may_die_between_two_runs() {
    let top = tempfile::tempdir().unwrap();
    let Some(disks) = mounted("twelve disks", twelve_disks(top.path())) else { return };
    let options = Options::new().segment_size(16 << 20).background(false);
    let options = disks.iter().map(|disk| disk.dir().join("log")).fold(options, Options::directory);
    let mut appended = 0;
    let mut finished = 0;
    for _ in 0..disks.len() {
        let store = Store::open(top.path().join("root"), options.clone()).unwrap();
        store.run(Task::Probe).unwrap();
        let cursor = store.cursor("t", "workers", CursorOptions::new()).unwrap();
        append_round(&store, &mut appended);
        finish_jobs(&cursor, &mut finished, appended);
        assert!(store.losses().unwrap().iter().all(|loss| loss.is_offline));
        let active = store.segments().unwrap().pop().unwrap().path;
        store.close().unwrap();
        disks.iter().find(|disk| active.starts_with(disk.dir())).unwrap().shut_down().unwrap();
    }
}

/// The process ends without closing anything, and the disk loses what was not flushed.
#[test]
fn the_active_disk_may_die_together_with_the_program() {
    let top = tempfile::tempdir().unwrap();
    let Some(disks) = mounted("twelve disks", twelve_disks(top.path())) else { return };
    let options = Options::new().segment_size(1 << 20).background(false);
    let options = disks.iter().map(|disk| disk.dir().join("log")).fold(options, Options::directory);
    let mut next = 0;
    for _ in 0..disks.len() {
        let disk = Arc::new(FaultDisk::new(Arc::new(OsDisk::default())));
        let root = top.path().join("root");
        let store = Store::open_on(disk.clone(), fixed_clock(), root, options.clone()).unwrap();
        let cursor = store.cursor("t", "workers", CursorOptions::new()).unwrap();
        let first = store.bounds("t", 0).unwrap().unwrap_or_default().max;
        assert!(first.get() >= next, "offset {first} was assigned before");
        next = first.get();
        append_round(&store, &mut next);
        assert!(!store.read("t", 0, first, ReadLimits::new()).unwrap().is_empty());
        finish_jobs(&cursor, &mut first.get(), next);
        let active = store.segments().unwrap().pop().unwrap().path;
        disks.iter().find(|disk| active.starts_with(disk.dir())).unwrap().shut_down().unwrap();
        disk.fail_from(1);
    }
}

#[test]
fn a_record_queue_outlives_all_disks_but_one() {
    let top = tempfile::tempdir().unwrap();
    let Some(disks) = mounted("twelve disks", twelve_disks(top.path())) else { return };
    let dirs = disks.iter().map(|disk| disk.dir().join("queue"));
    let options = dirs.fold(QueueOptions::new().segment_size(256 << 10), QueueOptions::directory);
    let queue = Queue::open(top.path().join("root"), options.clone()).unwrap();
    for disk in &disks[1..] {
        for number in 0..3 * ROUND {
            if number == ROUND {
                disk.shut_down().unwrap();
            }
            queue.push(&body(number)).unwrap();
            if number % 100 == 0 {
                queue.flush().unwrap();
            }
            let record = queue.pop(Duration::ZERO).unwrap().unwrap();
            assert_eq!(*record.body, body(number));
            queue.ack_up_to(record.end).unwrap();
        }
    }
    queue.close().unwrap();
    Queue::open(top.path().join("root"), options).unwrap().push(b"next").unwrap();
}

/// Each disk has the root in turn, beside a log on two others.
#[test]
fn the_root_may_die_with_or_without_the_program() {
    let top = tempfile::tempdir().unwrap();
    let Some(disks) = mounted("twelve disks", twelve_disks(top.path())) else { return };
    let (logs, roots) = disks.split_at(2);
    let options = Options::new().segment_size(1 << 20).background(false).adopt(true);
    let options = logs.iter().map(|disk| disk.dir().join("log")).fold(options, Options::directory);
    let mut appended = 0;
    let mut finished = 0;
    for (round, mount) in roots.iter().enumerate() {
        let disk = Arc::new(FaultDisk::new(Arc::new(OsDisk::default())));
        disk.set_limits(Limits { replay_bytes: 1 << 20, ..Limits::DEFAULT });
        let root = mount.dir().join("root");
        let store = Store::open_on(disk.clone(), fixed_clock(), root, options.clone()).unwrap();
        assert!(store.recovery().records < 2 * ROUND, "{:?}", store.recovery());
        assert_eq!(store.state("round").unwrap().unwrap_or_default().len(), round);
        let cursor = store.cursor("t", "workers", CursorOptions::new()).unwrap();
        append_round(&store, &mut appended);
        assert!(!store.read("t", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap().is_empty());
        store.run(Task::Checkpoint).unwrap();
        finish_jobs(&cursor, &mut finished, appended);
        store.set_state("round", Some(&vec![0; round + 1])).unwrap();

        mount.shut_down().unwrap();
        append_round(&store, &mut appended);
        assert!(store.inspect().unwrap().root_disk.offline.is_some());
        store.set_state("vote", Some(b"1")).and_then(|()| store.flush()).unwrap_err();
        if round % 2 == 0 {
            disk.fail_from(1);
        }
    }
}

/// A loop device completes nothing while the file system of its image is frozen.
#[test]
fn appends_leave_a_device_that_hangs_with_nothing_cached() {
    for kind in [Kind::Ext4, Kind::Xfs] {
        let top = tempfile::tempdir().unwrap();
        let medium = unshare_mounts()
            .and_then(|()| Mount::image(&top.path().join("medium"), Kind::Ext4, 400 << 20));
        let Some(medium) = mounted("a device that hangs", medium) else { return };
        let disk = Mount::image(&medium.dir().join("disk"), kind, 300 << 20).unwrap();
        let options = Options::new().segment_size(32 << 20).background(false);
        let options = options.directory(disk.dir().join("log"));
        let store = Store::open(top.path().join("root"), options.clone()).unwrap();
        let mut appended = 0;
        (0..10).for_each(|_| append_round(&store, &mut appended));
        store.add_directory(&top.path().join("other").into()).unwrap();
        store.close().unwrap();
        disk.mount_again();

        let store = Store::open(top.path().join("root"), options).unwrap();
        store.append_durable(&Message::new("other", 0, b"the disk spins")).unwrap();
        store.append(&Message::new("other", 0, b"unflushed")).unwrap();
        let frozen = medium.freeze();
        store.flush().unwrap();
        append_round(&store, &mut appended);
        store.flush().unwrap();
        assert!(!store.segments().unwrap().pop().unwrap().path.starts_with(disk.dir()));
        drop(frozen);
        store.close().unwrap();
        let store = Store::open(top.path().join("root"), Options::new()).unwrap();
        finish_jobs(&store.cursor("t", "workers", CursorOptions::new()).unwrap(), &mut 0, appended);
    }
}

/// btrfs lets each page fault wait for a running flush, so a single one would stop this thread.
#[test]
fn a_fast_stream_leaves_a_device_that_completes_no_requests() {
    let top = tempfile::tempdir().unwrap();
    let mounts = unshare_mounts().and_then(|()| {
        let medium = Mount::image(&top.path().join("medium"), Kind::Ext4, 400 << 20)?;
        Ok((Mount::image(&medium.dir().join("sick"), Kind::Btrfs, 300 << 20)?, medium))
    });
    let Some(mounts) = mounted("a device that hangs", mounts) else { return };
    let (sick, medium) = &mounts;
    let options = Options::new().segment_size(64 << 20).background(false);
    let options = options.directory(sick.dir().join("log"));
    let store = Store::open(top.path().join("root"), options).unwrap();
    let mut appended = 0;
    append_round(&store, &mut appended);
    store.add_directory(&top.path().join("healthy").into()).unwrap();
    store.flush().unwrap();
    append_round(&store, &mut appended);

    let frozen = medium.freeze();
    std::thread::scope(|scope| {
        scope.spawn(|| store.flush().unwrap());
        for _ in 0..10 {
            append_round(&store, &mut appended);
        }
    });
    assert!(!store.segments().unwrap()[0].path.starts_with(sick.dir()));
    drop(frozen);
    // Until the device has completed its requests, a cursor passes what only that one has.
    wait_until("the first messages stay offline", || {
        store.run(Task::Probe).unwrap();
        store.losses().unwrap().is_empty()
    });
    finish_jobs(&store.cursor("t", "workers", CursorOptions::new()).unwrap(), &mut 0, appended);
}
