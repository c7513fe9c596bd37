//! A verification or a read-only store raises no alarm about a healthy store that changes between
//! any two of its calls.

use std::path::Path;
use std::sync::Arc;
use std::thread;

use spanlog::config::Role;
use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::read::KeyQuery;
use spanlog::repair::Verification;
use spanlog::{Message, Options, Position, QueueOffset, ReadLimits, Result, Store};
use spanlog_tests::fault_disk::{FaultDisk, Operation};
use spanlog_tests::small_store::{
    ROOT, TOPIC, bare_options, body, files, fixed_clock, open, options,
};
use spanlog_tests::warnings::with_warnings;

const DIRS: [&str; 3] = ["/d0", "/d1", "/d2"];

/// The disk of a store, without and with the faults that only the store sees.
struct Disks {
    mem: Arc<MemDisk>,
    of_store: Arc<FaultDisk>,
}

/// Returns an open store with several segments and index files, all in its checkpoint.
fn busy_store(limits: Limits) -> (Disks, Store) {
    let mem = Arc::new(MemDisk::with_limits(limits));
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

/// Verifies the store, and returns its findings if it seems damaged.
fn verify(disk: &FaultDisk) -> Result<Vec<String>> {
    let mut verification =
        Verification::on(Arc::new(disk.clone()), fixed_clock(), ROOT, &Options::new())?;
    verification.run()?;
    if verification.is_sound() {
        return Ok(Vec::new());
    }
    Ok(verification.findings().iter().map(|finding| format!("{finding:?}")).collect())
}

/// Opens the store read-only, looks up its last message in both indexes, and returns its alarms.
fn open_and_read(disk: &FaultDisk) -> Result<Vec<String>> {
    let (outcome, mut alarms) = with_warnings(|| -> Result<bool> {
        let reader = open(&Arc::new(disk.clone()), bare_options().read_only(true))?;
        let batch = reader.read(TOPIC, 0, QueueOffset::new(64), ReadLimits::new())?;
        assert_eq!(*batch.iter().next().unwrap().decode()?.body()?, *body(64).as_bytes());
        assert_eq!(reader.query(TOPIC, "64", &KeyQuery::new())?.len(), 1);
        reader.refresh()?;
        reader.queues()?;
        Ok(reader.recovery().rebuilt_queues)
    });
    if outcome? {
        alarms.push("the queues were rebuilt".into());
    }
    Ok(alarms)
}

fn check_change_at_each_call(change: fn(&Disks, &Store)) {
    check_observer(Limits::DEFAULT, verify, change);
    check_observer(Limits::DEFAULT, open_and_read, change);
    // The files of many queues are opened on first use.
    check_observer(Limits { few_queues: 1, ..Limits::DEFAULT }, open_and_read, change);
}

/// Observes a new store for each call of `observe`, and changes it just before that call.
fn check_observer(
    limits: Limits,
    observe: fn(&FaultDisk) -> Result<Vec<String>>,
    change: fn(&Disks, &Store),
) {
    let (disks, _store) = busy_store(limits);
    let undisturbed = FaultDisk::new(disks.mem);
    observe(&undisturbed).unwrap();
    let mut alarms = Vec::new();
    for operation in [Operation::List, Operation::Open, Operation::Read, Operation::Label] {
        for earlier_calls in 0..undisturbed.count(operation) {
            let (disks, store) = busy_store(limits);
            let disk = FaultDisk::new(disks.mem.clone());
            let mut paused = disk.pause(operation);
            let observer = thread::spawn({
                let disk = disk.clone();
                move || observe(&disk)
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
            let found = observer.join().unwrap().unwrap_or_else(|error| vec![error.to_string()]);
            for alarm in found {
                alarms.push(format!("after {earlier_calls} calls of {operation:?}: {alarm}"));
            }
        }
    }
    assert!(alarms.is_empty(), "{alarms:#?}");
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
