//! A verification finds no damage in a healthy store that changes between any two of its calls.

use std::path::Path;
use std::sync::Arc;
use std::thread;

use spanlog::config::Role;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::repair::Verification;
use spanlog::{Message, Options, Position, Store};
use spanlog_tests::fault_disk::{FaultDisk, Operation};
use spanlog_tests::small_store::{ROOT, TOPIC, body, files, fixed_clock, open, options};

const DIRS: [&str; 3] = ["/d0", "/d1", "/d2"];

/// The disk of a store, without and with the faults that only the store sees.
struct Disks {
    mem: Arc<MemDisk>,
    of_store: Arc<FaultDisk>,
}

/// Returns an open store with several segments and index files, all in its checkpoint.
fn busy_store() -> (Disks, Store) {
    let mem = Arc::new(MemDisk::new());
    let of_store = Arc::new(FaultDisk::new(mem.clone()));
    let options = options().move_rate(0).index_slots(Some(4)).index_entries(Some(20));
    let store = open(&of_store, options).unwrap();
    store.append(&Message::new("brief", 0, b"")).unwrap();
    for number in 0..65 {
        let key = number.to_string();
        store.append(&Message::new(TOPIC, 0, body(number).as_bytes()).keys(&[&key])).unwrap();
    }
    store.flush().unwrap();
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    (Disks { mem, of_store }, store)
}

fn verify(disk: &FaultDisk) -> spanlog::Result<Verification> {
    let mut verification =
        Verification::on(Arc::new(disk.clone()), fixed_clock(), ROOT, &Options::new())?;
    verification.run()?;
    Ok(verification)
}

/// Verifies a new store for each call of the verification, and changes it just before that call.
fn check_change_at_each_call(change: fn(&Disks, &Store)) {
    let (disks, _store) = busy_store();
    let undisturbed = FaultDisk::new(disks.mem);
    verify(&undisturbed).unwrap();
    for operation in [Operation::List, Operation::Open, Operation::Read, Operation::Label] {
        for earlier_calls in 0..undisturbed.count(operation) {
            let (disks, store) = busy_store();
            let disk = FaultDisk::new(disks.mem.clone());
            let mut paused = disk.pause(operation);
            let verifier = thread::spawn({
                let disk = disk.clone();
                move || verify(&disk)
            });
            paused.wait();
            for _ in 0..earlier_calls {
                let next = disk.pause(operation);
                paused.wait();
                paused = next;
                paused.wait();
            }
            change(&disks, &store);
            paused.wait();
            let when = format!("after {earlier_calls} calls of {operation:?}");
            let verified = verifier.join().unwrap().unwrap_or_else(|why| panic!("{when}: {why}"));
            assert!(verified.is_sound(), "{when}: {:?}", verified.findings());
        }
    }
}

fn trim(_: &Disks, store: &Store) {
    assert_eq!(store.trim(Position::new(3 * 4096)).unwrap().get(), 3 * 4096);
    store.run(Task::Checkpoint).unwrap();
}

#[test]
fn deleted_segments_are_no_damage() {
    check_change_at_each_call(trim);
}

#[test]
fn the_deleted_directories_of_a_topic_are_no_damage() {
    check_change_at_each_call(|disks, store| {
        store.delete_topic("brief", false).unwrap();
        trim(disks, store);
        store.clean(None).unwrap();
        let dir = Path::new(ROOT).join("consumequeue/brief");
        assert!(disks.mem.stat(&dir).unwrap().is_none());
    });
}

/// A segment that the verification has mapped stays readable after its index files are deleted.
#[test]
fn deleted_segments_that_are_still_readable_need_no_index() {
    check_change_at_each_call(|disks, store| {
        let mem = disks.mem.as_ref();
        let mut segments = Vec::new();
        for dir in DIRS {
            for (path, _) in files(mem, Path::new(dir)) {
                segments.push((mem.read(&path).unwrap().unwrap(), path));
            }
        }
        trim(disks, store);
        for (bytes, path) in segments {
            mem.write(&path, &bytes);
        }
    });
}

#[test]
fn moved_segments_are_no_damage() {
    check_change_at_each_call(|_, store| {
        store.set_role(DIRS[1], Role::Draining).unwrap();
        store.drain(DIRS[2]).unwrap();
        store.drain(DIRS[1]).unwrap();
    });
}

/// The old file of the segment stays, and only the saved watermarks say that it has failed.
#[test]
fn a_failover_is_no_damage() {
    check_change_at_each_call(|disks, store| {
        let active = store.segments().unwrap().pop().unwrap().path;
        store.append(&Message::new(TOPIC, 0, b"in both files")).unwrap();
        disks.of_store.kill_disk(active.parent().unwrap());
        store.flush().unwrap();
        store.append(&Message::new(TOPIC, 0, b"only in the copy")).unwrap();
        assert_ne!(store.segments().unwrap().pop().unwrap().path, active);
    });
}

#[test]
fn a_removed_directory_is_no_damage() {
    check_change_at_each_call(|_, store| {
        store.drain(DIRS[1]).unwrap();
        store.remove_directory(DIRS[1]).unwrap();
    });
}
