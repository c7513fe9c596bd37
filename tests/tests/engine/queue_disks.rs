//! A record queue leaves a disk that fails. Otherwise it accepts no pushes until it can flush. Each
//! directory and the root have their own disk.

use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use spanlog::config::{OnFull, QueueDurability};
use spanlog::{ErrorKind, Queue, QueueOptions};
use spanlog_tests::fault_disk::{Conditions, Failure, Fault, Operation};
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::small_store::{ROOT, files};

use crate::bridges::without;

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
        // A durable push has left the step nothing to write to the root.
        queue.push(b"third").unwrap();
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
fn the_only_disk_stops_pushes_while_it_is_unmounted() {
    let machine = Machine::default();
    let queue = machine.open_queue(options().segment_size(4096).directory(DIRS[0]));
    queue.push(&[7; 20_000]).unwrap();
    machine.set_unmounted(Some(Path::new(DIRS[0])));
    fail_flush(&machine, &queue);
    check_refuses(&queue, ErrorKind::Offline);
    machine.end_faults();
    check_resumes(&queue);
}

#[test]
fn the_death_of_all_disks_with_unflushed_records_poisons_the_queue() {
    let machine = Machine::default();
    let queue = open(&machine, options());
    machine.disk.kill_disk(Path::new("/"));
    fail_flush(&machine, &queue);
    check_refuses(&queue, ErrorKind::Poisoned);
    machine.end_faults();
    check_refuses(&queue, ErrorKind::Poisoned);
}

fn pop_lengths(queue: &Queue) -> Vec<usize> {
    let mut lengths = Vec::new();
    while let Some(record) = queue.pop(Duration::ZERO).unwrap() {
        lengths.push(record.body.len());
        queue.ack_up_to(record.end).unwrap();
    }
    lengths
}

#[test]
fn unflushed_records_leave_a_disk_that_is_unmounted() {
    for dir in [DIRS[0], DIRS[1]] {
        let machine = Machine::default();
        let queue = open(&machine, options());
        queue.push(&[7; 20_000]).unwrap();
        machine.set_unmounted(Some(Path::new(dir)));
        queue.flush().unwrap();
        let machine = without(machine.mem.crash(&mut || false), Path::new(dir));
        assert_eq!(pop_lengths(&machine.open_queue(options())), [5, 6, 20_000]);
    }
}

#[test]
fn pushes_and_readers_continue_when_the_active_disk_dies() {
    for durability in [options().durability, QueueDurability::Group, QueueDurability::Each] {
        let machine = Machine::default();
        let queue = open(&machine, options().durability(durability).capacity(4 * 4096));
        // The reader now has the old file.
        assert_eq!(pop_lengths(&queue), [5, 6]);
        queue.flush().unwrap();
        machine.shut_down(Path::new(DIRS[0]));
        for len in 1000..1040 {
            queue.push(&vec![7; len]).unwrap();
            queue.flush().unwrap();
            assert_eq!(pop_lengths(&queue), [len]);
        }
        queue.close().unwrap();
    }
}

#[test]
fn a_power_failure_may_interrupt_a_failover() {
    for nth in 1.. {
        let machine = Machine::default();
        let queue = open(&machine, options());
        machine.disk.kill_disk(Path::new(DIRS[0]));
        machine.disk.fail_from(nth);
        let is_durable = queue.push(b"the third").and_then(|_| queue.flush()).is_ok();
        let machine = without(machine.mem.crash(&mut || nth % 2 == 0), Path::new(DIRS[2]));
        let lengths = pop_lengths(&machine.open_queue(options()));
        assert!(!lengths.is_empty() && [5, 6, 9].starts_with(&lengths), "{lengths:?}");
        if is_durable {
            return assert_eq!(lengths.len(), 3);
        }
        assert!(nth < 1000, "the failover never succeeds");
    }
}

#[test]
fn a_disk_without_unread_records_may_be_missing_and_return() {
    let machine = Machine::default();
    let queue = open(&machine, options());
    pop_lengths(&queue);
    queue.close().unwrap();
    machine.set_unmounted(Some(Path::new(DIRS[0])));
    let queue = machine.open_queue(options());
    queue.push(b"the third").unwrap();
    let restarted = without(machine.mem.kill(), Path::new(DIRS[2]));
    assert_eq!(pop_lengths(&restarted.open_queue(options())), [9]);
    machine.end_faults();
    machine.clock.advance(60_000);
    queue.run().unwrap();
    assert_eq!(files(machine.mem.as_ref(), Path::new(DIRS[0])), []);
    queue.push(&[7; 20_000]).unwrap();
    assert!(!files(machine.mem.as_ref(), Path::new(DIRS[0])).is_empty());
    assert_eq!(pop_lengths(&queue), [9, 20_000]);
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

/// Without reserved blocks, as on btrfs, a write to an existing segment can find no space.
#[test]
fn a_record_queue_leaves_a_full_disk() {
    let machine = Machine::default();
    machine.disk.set_sparse(true);
    let options = QueueOptions::new().segment_size(64 << 10).background(false);
    let queue = machine.open_queue(options.directory("/d0").directory("/d1"));
    queue.push(b"first").unwrap();
    let over_quota = vec!["/d0".into()];
    machine.disk.set_conditions(Conditions { over_quota, ..Conditions::default() });
    queue.push(&[7; 8000]).unwrap();
    assert_eq!(pop_lengths(&queue), [5, 8000]);
}

#[test]
fn a_record_queue_avoids_a_slow_disk() {
    let machine = Machine::default();
    let options = QueueOptions::new().segment_size(4096).background(false);
    let queue = machine.open_queue(options.directory("/d0").directory("/d1"));
    machine.disk.set_latency(&machine.clock, &["/d0"], 500);
    let mut slow_flushes = 0;
    for round in 0..100 {
        queue.push(&[7; 1000]).unwrap();
        let start_ms = machine.clock.now_ms();
        queue.flush().unwrap();
        slow_flushes += u32::from(round >= 50 && machine.clock.now_ms() > start_ms);
        queue.ack_up_to(queue.pop(Duration::ZERO).unwrap().unwrap().end).unwrap();
        queue.run().unwrap();
    }
    assert_eq!(slow_flushes, 0);
}
