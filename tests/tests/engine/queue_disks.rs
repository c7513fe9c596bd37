//! A record queue accepts no pushes while it cannot flush, and resumes when it can. Each directory
//! and the root have their own disk.

use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use spanlog::config::{OnFull, QueueDurability};
use spanlog::{ErrorKind, Queue, QueueOptions};
use spanlog_tests::fault_disk::{Conditions, Failure, Fault, Operation};
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::small_store::ROOT;

const PATIENCE: Duration = Duration::from_secs(120);

/// Opens a queue with one durable record and one more.
fn open(machine: &Machine, options: QueueOptions) -> Queue {
    let queue =
        machine.open_queue(options.segment_size(4096).directory(DIRS[0]).directory(DIRS[1]));
    queue.push(b"first").unwrap();
    queue.flush().unwrap();
    queue.push(b"second").unwrap();
    queue
}

/// Runs the regular flush, which has to fail.
fn fail_flush(machine: &Machine, queue: &Queue) {
    machine.clock.advance(1000);
    queue.run().unwrap_err();
}

fn options() -> QueueOptions {
    QueueOptions::new().background(false)
}

fn check_refuses(queue: &Queue, kind: ErrorKind) {
    let before = queue.stat().unwrap();
    for _ in 0..3 {
        let error = queue.push(b"refused").unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
    }
    let after = queue.stat().unwrap();
    assert_eq!((after.start, after.end), (before.start, before.end));
}

fn check_resumes(queue: &Queue) {
    let before = queue.stat().unwrap();
    queue.push(b"accepted").unwrap();
    assert!(queue.stat().unwrap().flushed >= before.end);
    assert_eq!(queue.verify().unwrap().records, before.records + 1);
}

#[test]
fn a_dead_root_stops_pushes_until_it_recovers() {
    use QueueDurability::{Each, Group};
    for durability in [QueueDurability::None, QueueDurability::default(), Group, Each] {
        let machine = Machine::default();
        let queue = open(&machine, options().durability(durability));
        machine.disk.kill_disk(Path::new(ROOT));
        fail_flush(&machine, &queue);
        check_refuses(&queue, ErrorKind::Io);
        let stat = queue.stat().unwrap();
        assert_eq!(stat.flushed, stat.end, "the disks of the records are healthy");
        machine.end_faults();
        check_resumes(&queue);
    }
}

#[test]
fn a_read_only_root_stops_pushes_until_it_is_writable() {
    let machine = Machine::default();
    let queue = open(&machine, options());
    machine.mem.set_read_only(Path::new(ROOT), true);
    fail_flush(&machine, &queue);
    check_refuses(&queue, ErrorKind::Io);
    machine.mem.set_read_only(Path::new(ROOT), false);
    check_resumes(&queue);
}

#[test]
fn a_flush_that_lacks_space_stops_pushes_and_drops_no_record() {
    let machine = Machine::default();
    let queue = open(&machine, options().on_full(OnFull::DropOldest));
    queue.push(&[7; 10_000]).unwrap();
    let operation = Some(Operation::WriteAt);
    machine.disk.fail(Fault { operation, nth: 1, failure: Failure::Full, persistent: true });
    fail_flush(&machine, &queue);
    check_refuses(&queue, ErrorKind::Full);
    machine.end_faults();
    check_resumes(&queue);
}

#[test]
fn a_push_that_fails_in_its_header_stores_nothing() {
    let machine = Machine::default();
    machine.disk.set_sparse(true);
    let options = options().segment_size(4096).directory(DIRS[0]);
    let queue = machine.open_queue(options.clone());
    // The second half of the first header consists of zeros, like the new file.
    let operation = Some(Operation::WriteAt);
    machine.disk.fail(Fault { operation, nth: 2, failure: Failure::Io, persistent: false });
    queue.push(b"refused").unwrap_err();
    let after_kill = Arc::new(machine.mem.kill());
    let queue = Queue::open_on(after_kill, machine.clock, ROOT, options).unwrap();
    assert_eq!(queue.stat().unwrap().records, 0);
}

#[test]
fn an_unmounted_disk_with_unflushed_records_stops_pushes_until_it_returns() {
    for dir in [DIRS[0], DIRS[1]] {
        let machine = Machine::default();
        let queue = open(&machine, options());
        queue.push(&[7; 20_000]).unwrap();
        let unmounted = Some(dir.into());
        machine.disk.set_conditions(Conditions { unmounted, ..Conditions::default() });
        fail_flush(&machine, &queue);
        check_refuses(&queue, ErrorKind::Offline);
        machine.end_faults();
        check_resumes(&queue);
    }
}

#[test]
fn a_dead_disk_with_unflushed_records_poisons_the_queue() {
    for dead in [DIRS[0], "/"] {
        let machine = Machine::default();
        let queue = open(&machine, options());
        machine.disk.kill_disk(Path::new(dead));
        fail_flush(&machine, &queue);
        check_refuses(&queue, ErrorKind::Poisoned);
        machine.end_faults();
        check_refuses(&queue, ErrorKind::Poisoned);
    }
}

#[test]
fn a_failed_flush_in_the_background_stops_pushes() {
    let machine = Machine::default();
    let queue = open(&machine, QueueOptions::new());
    machine.disk.kill_disk(Path::new(ROOT));
    let began = Instant::now();
    while queue.push(b"").is_ok() {
        assert!(began.elapsed() < PATIENCE, "pushes still succeed");
        machine.clock.advance(1000);
        thread::sleep(Duration::from_millis(20));
    }
    check_refuses(&queue, ErrorKind::Io);
    machine.end_faults();
    queue.push(b"accepted").unwrap();
}
