//! Rare races: one side is paused in a disk operation while the other runs.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::{Queue, QueueOptions};
use spanlog_tests::fault_disk::{FaultDisk, Operation};
use spanlog_tests::machine::Machine;
use spanlog_tests::scheduler::{Scheduler, before_each_call};
use spanlog_tests::small_store::{append, check, numbers, open, options};

/// Calls `action` before each of the next `count` calls of `operation`. Its argument is true for
/// the last one.
fn interleave(
    disk: &FaultDisk,
    operation: Operation,
    count: u32,
    action: impl Fn(bool) + Send + 'static,
) {
    let mut next = Some(disk.pause(operation));
    let disk = disk.clone();
    thread::spawn(move || {
        for left in (0..count).rev() {
            let paused = next.take().unwrap();
            paused.wait();
            action(left == 0);
            next = (left > 0).then(|| disk.pause(operation));
            paused.wait();
        }
    });
}

/// Returns another view of the disks of `machine`, for [`interrupt_call`].
pub fn interruptible_disk(machine: &Machine) -> Arc<FaultDisk> {
    let disk = FaultDisk::new(machine.mem.clone());
    disk.set_scheduler(&Scheduler::new(&machine.clock, Rng::with_seed(0)));
    Arc::new(disk)
}

/// Runs `work`, and `action` before its `nth` call of an [`interruptible_disk`], counted from 0.
/// Returns false if it makes fewer calls.
pub fn interrupt_call(nth: u32, action: impl Fn() + 'static, work: impl FnOnce()) -> bool {
    let calls = Rc::new(Cell::new(0));
    let counted = Rc::clone(&calls);
    let hook = move |_: &Path| {
        if counted.replace(counted.get() + 1) == nth {
            action();
        }
    };
    before_each_call(hook, work);
    calls.get() > nth
}

/// A reader has fallen behind the start of the log, and the writer deletes `count` more segments
/// while the reader catches up.
fn check_catching_up(operation: Operation, count: u32) {
    let mem = Arc::new(MemDisk::new());
    let disk = Arc::new(FaultDisk::new(mem.clone()));
    let writer = Arc::new(open(&mem, options()).unwrap());
    append(&writer, 0..10);
    let reader = open(&disk, options().read_only(true)).unwrap();
    append(&writer, 10..1000);
    let thread_writer = Arc::clone(&writer);
    let delete_segment = move || {
        thread_writer.trim(thread_writer.watermarks().unwrap().start + 4096).map(drop).unwrap()
    };
    delete_segment();
    interleave(&disk, operation, count, move |_| delete_segment());
    reader.refresh().unwrap();
    assert_eq!(reader.watermarks().unwrap().appended, writer.watermarks().unwrap().appended);
    assert_eq!(writer.watermarks().unwrap().start.get(), 4096 * u64::from(1 + count));
    assert!(numbers(&reader, 0).unwrap().ends_with(&numbers(&writer, 0).unwrap()));
}

#[test]
fn a_reader_catches_up_if_the_first_segment_is_deleted_before_it_is_listed() {
    check_catching_up(Operation::List, 1);
}

#[test]
fn a_reader_catches_up_with_a_writer_that_keeps_deleting() {
    check_catching_up(Operation::Open, 20);
}

#[test]
fn a_reader_opens_a_store_that_is_being_created() {
    for nth in 1..=3 {
        let mem = Arc::new(MemDisk::new());
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        for dir in ["/store/.spanlog", "/d0", "/d1", "/d2"] {
            mem.make_dir(Path::new(dir)).unwrap();
        }
        interleave(&disk, Operation::Label, nth, move |is_last| {
            if is_last {
                append(&open(&mem, options()).unwrap(), 0..10);
            }
        });
        check(&open(&disk, options().read_only(true)).unwrap(), 0..10);
    }
}

#[test]
fn a_push_waits_for_a_flush_that_holds_the_only_free_segment() {
    let disk = Arc::new(FaultDisk::new(Arc::new(MemDisk::new())));
    let options = QueueOptions::new().segment_size(4096).capacity(16384).background(false);
    let queue = Queue::open_on(disk.clone(), Arc::new(Clock::system()), "/queue", options).unwrap();
    let push = || queue.push(&[7; 3000]);
    assert_eq!(std::iter::from_fn(|| push().ok()).count(), 5);
    let end = [(); 2].map(|()| queue.pop(Duration::ZERO).unwrap().unwrap().end)[1];
    thread::scope(|scope| {
        let meta_page = disk.pause(Operation::Sync);
        scope.spawn(|| queue.flush().unwrap());
        meta_page.wait();
        let first_segment = disk.pause(Operation::Sync);
        meta_page.wait();
        first_segment.wait();
        queue.ack_up_to(end).unwrap();
        let pushing = scope.spawn(push);
        // Time to be refused. A push that starts later must succeed too.
        thread::sleep(Duration::from_millis(200));
        first_segment.wait();
        pushing.join().unwrap().unwrap();
    });
    assert_eq!(queue.stat().unwrap().records, 4);
}
