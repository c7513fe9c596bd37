//! A running store whose root fails or hangs says so, and acknowledges nothing that it cannot keep.

use std::sync::Arc;
use std::time::Duration;

use spanlog::{Cursor, CursorOptions, ErrorKind, ReadLimits, Store};
use spanlog_tests::fault_disk::{Failure, Fault, Operation};
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{TOPIC, append, open, options};

fn workers(store: &Store) -> Cursor {
    store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap()
}

fn with_job(machine: &Machine) -> (Store, Cursor) {
    let store = machine.open(options());
    let cursor = workers(&store);
    append(&store, 0..1);
    store.flush().unwrap();
    store.wait_indexed().unwrap();
    (store, cursor)
}

/// Seed 22012179.
#[test]
fn a_poll_delivers_no_job_whose_lease_the_root_has_failed_to_save() {
    let machine = Machine::default();
    let (_store, cursor) = with_job(&machine);
    machine.disk.fail_nth(Operation::WriteAt, 1, Failure::Io);
    assert_eq!(cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap_err().kind(), ErrorKind::Io);
    let jobs = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
    let job = jobs.iter().next().unwrap();
    assert_eq!(job.attempt(), 1);
    let store = open(&Arc::new(machine.mem.kill()), options()).unwrap();
    workers(&store).ack(job.lease()).unwrap();
}

#[test]
fn a_full_root_stops_no_delivery() {
    let machine = Machine::default();
    let (_store, cursor) = with_job(&machine);
    let operation = Some(Operation::WriteAt);
    machine.disk.fail(Fault { operation, nth: 1, failure: Failure::Full, persistent: true });
    assert_eq!(cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().len(), 1);
}
