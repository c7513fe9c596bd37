//! A change of the state does not wait for the disk: the flush step prepares its file in time.

use std::sync::Arc;
use std::thread;

use spanlog::Store;
use spanlog::embedding::Task;
use spanlog::internal::disk::MemDisk;
use spanlog_tests::fault_disk::{Failure, Fault, FaultDisk, Operation};
use spanlog_tests::small_store::{bare_options, open};

const VALUE_BYTES: usize = 25_000;

/// Number of values with which the first file should be replaced, but still has room.
const CROWDED: usize = 36;

fn set(store: &Store, number: usize) {
    store.set_state(&number.to_string(), Some(&[number as u8; VALUE_BYTES])).unwrap();
}

/// Returns a store whose next flush step replaces the file.
fn crowded(memory: &Arc<MemDisk>) -> (Store, Arc<FaultDisk>) {
    let disk = Arc::new(FaultDisk::new(Arc::clone(memory) as Arc<_>));
    let store = open(&disk, bare_options()).unwrap();
    (0..CROWDED).for_each(|number| set(&store, number));
    (store, disk)
}

fn count_values(disk: MemDisk) -> usize {
    let store = open(&Arc::new(disk), bare_options()).unwrap();
    store.scan_state("", None, usize::MAX).unwrap().len()
}

/// An event loop that keeps its state here, such as Mosquitto's, waited each time that a half of
/// the file was full, and each time that the state had doubled.
#[test]
fn changes_cause_no_flush_while_the_step_keeps_up() {
    let (store, disk) = crowded(&Arc::new(MemDisk::new()));
    let waits = || [Operation::Sync, Operation::Replace].map(|operation| disk.count(operation));
    for number in (CROWDED..200).chain([0; 800]) {
        store.run(Task::Flush).unwrap();
        let before = waits();
        set(&store, number);
        assert_eq!(waits(), before, "value {number}");
    }
}

/// With the larger number, the changes outgrow the old file and replace it themselves.
#[test]
fn changes_continue_while_the_next_file_is_flushed() {
    for count in [CROWDED + 1, 4 * CROWDED] {
        let memory = Arc::new(MemDisk::new());
        let (store, disk) = crowded(&memory);
        let paused = disk.pause(Operation::Sync);
        thread::scope(|scope| {
            scope.spawn(|| store.run(Task::Flush).unwrap());
            paused.wait();
            (CROWDED..count).for_each(|number| set(&store, number));
            paused.wait();
        });
        assert_eq!(count_values(memory.crash(&mut || false)), count);
    }
}

#[test]
fn a_failure_while_the_file_is_replaced_loses_nothing() {
    for operation in Operation::ALL {
        for nth in 1.. {
            let memory = Arc::new(MemDisk::new());
            let (store, disk) = crowded(&memory);
            disk.fail_nth(operation, nth, Failure::Io);
            store.run(Task::Flush).unwrap();
            if disk.fired().is_empty() {
                break;
            }
            assert_eq!(count_values(memory.kill()), CROWDED, "{operation:?} {nth}");
            set(&store, CROWDED);
            store.flush().unwrap();
            let found = count_values(memory.crash(&mut || false));
            assert_eq!(found, CROWDED + 1, "{operation:?} {nth}");
        }
    }
}

/// The new file was in place, and only opening it had failed.
#[test]
fn a_failed_change_does_not_return_after_a_flush_and_a_kill() {
    let memory = Arc::new(MemDisk::new());
    let disk = Arc::new(FaultDisk::new(Arc::clone(&memory) as Arc<_>));
    let store = open(&disk, bare_options()).unwrap();
    let operation = Some(Operation::Open);
    disk.fail(Fault { operation, nth: 1, failure: Failure::Io, persistent: false });
    store.set_state("vote", Some(b"7")).unwrap_err();
    assert_eq!(count_values(memory.kill()), 1, "the fault has struck after the replacement");
    store.flush().unwrap();
    assert_eq!(count_values(memory.kill()), 0);
}
