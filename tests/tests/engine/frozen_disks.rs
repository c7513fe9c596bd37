//! Fast streams and record queues leave a disk that is frozen.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::internal::disk::{Access, Disk};
use spanlog::{ErrorKind, Message, Queue, QueueOptions};
use spanlog_tests::fault_disk::Operation;
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::machine::Machine;
use spanlog_tests::scheduler::Delay;
use spanlog_tests::small_store::{ROOT, append, bare_options, check, options};

use crate::active_disk::{active_directory, bring_back};

/// The longest time for which a frozen disk may hold up a caller.
const PATIENCE_MS: i64 = 5000;

#[test]
fn a_fast_stream_makes_one_system_call_in_each_tick_and_leaves_a_frozen_disk() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(options().segment_size(4 << 20));
    append(&store, 0..3000);
    let writes = machine.disk.count(Operation::WriteAt);
    machine.clock.advance(1);
    append(&store, 3000..3100);
    // A record in two pages takes two.
    assert!((1..=2).contains(&(machine.disk.count(Operation::WriteAt) - writes)));

    let frozen = active_directory(&store);
    scheduler.set_delay(Some(Delay::Frozen(frozen.clone())));
    machine.clock.advance(1);
    append(&store, 3100..3101);
    assert_ne!(active_directory(&store), frozen);
    assert!(scheduler.waited_ms() < PATIENCE_MS);
    check(&store, 0..3101);
    scheduler.set_delay(None);
}

/// Python then releases its interpreter lock.
#[test]
fn bindings_know_whether_a_call_may_wait_for_a_failover() {
    let store = Machine::default().open(bare_options());
    assert!(!store.may_wait_for_failover());
    store.add_directory(&"/d1".into()).unwrap();
    assert!(store.may_wait_for_failover());
    // It gives up a frozen root.
    assert!(Machine::default().open(bare_options().directory("/d0")).may_wait_for_failover());
    assert!(Machine::default().open(options()).may_wait_for_failover());
}

/// `close` waits for that step.
#[test]
fn preparing_pages_does_not_wait_for_a_frozen_disk() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(options().segment_size(16 << 20).prefault(4 << 20));
    append(&store, 0..3000);
    scheduler.set_delay(Some(Delay::Frozen(active_directory(&store))));
    drop(store.run(Task::Prepare));
    assert!((1..PATIENCE_MS).contains(&scheduler.waited_ms()));
    scheduler.set_delay(None);
}

/// As on NFS.
#[test]
fn a_fast_stream_without_a_mapping_leaves_a_frozen_disk() {
    let machine = Machine::default();
    machine.disk.set_sparse(true);
    let scheduler = machine.schedule();
    let store = machine.open(options().segment_size(4 << 20));
    append(&store, 0..3000);
    scheduler.set_delay(Some(Delay::Frozen(active_directory(&store))));
    append(&store, 3000..3001);
    assert!(scheduler.waited_ms() < PATIENCE_MS);
    scheduler.set_delay(None);
}

/// The freeze comes within a tick. A store would wait in a page fault, after a flush of its page or
/// at the start of the next one.
#[test]
fn a_fast_stream_leaves_its_page_faults_to_the_pool() {
    for is_flushed in [false, true] {
        let machine = Machine::with_fast_streams();
        let scheduler = machine.schedule();
        let store = machine.open(options().segment_size(4 << 20));
        append(&store, 0..3);
        if is_flushed {
            store.flush().unwrap();
        }
        let frozen = active_directory(&store);
        scheduler.set_delay(Some(Delay::Frozen(frozen.clone())));
        let body = vec![1; if is_flushed { 1 } else { 2 << 20 }];
        store.append(&Message::new("long", 0, &body)).unwrap();
        assert_ne!(active_directory(&store), frozen);
        scheduler.set_delay(None);
    }
}

/// The store cannot know that the page needs a fault again, which would wait for the thaw.
#[test]
fn a_fast_stream_stores_nothing_to_a_page_that_another_program_has_flushed() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(options().segment_size(4 << 20));
    append(&store, 0..3000);
    let frozen = active_directory(&store);
    machine.mem.open(&store.segments().unwrap()[0].path, Access::Write).unwrap().sync().unwrap();
    scheduler.set_delay(Some(Delay::Frozen(frozen.clone())));
    append(&store, 3000..3001);
    scheduler.set_delay(None);
    known_fault("foreign-flush-holds-up-appends", active_directory(&store) != frozen);
}

/// The freeze meets a write, a flush, a new file or a recycled one. That call happens after the
/// thaw, and the process is killed before it can remove the result.
#[test]
fn a_record_queue_leaves_a_frozen_disk_at_any_moment() {
    let options = QueueOptions::new().segment_size(4096).capacity(32 << 10).background(false);
    let options = options.directory("/d0").directory("/d1");
    for (frozen_at, after) in (0..120).flat_map(|at| [(at, 1), (at, 40)]) {
        let machine = Machine::default();
        let scheduler = machine.schedule();
        let queue = machine.open_queue(options.clone());
        let mut pushed = 0_u8;
        for step in 0..=frozen_at + after {
            if step == frozen_at {
                scheduler.set_delay(Some(Delay::Frozen("/d1".into())));
            }
            if step % 2 == 1 {
                queue.flush().unwrap();
                continue;
            }
            if let Some(record) = queue.pop(Duration::ZERO).unwrap() {
                assert_eq!(*record.body, [pushed; 1000]);
                queue.ack_up_to(record.end).unwrap();
            }
            pushed += 1;
            queue.push(&[pushed; 1000]).unwrap();
        }
        queue.flush().unwrap();
        assert!(scheduler.waited_ms() < PATIENCE_MS, "frozen at step {frozen_at}");
        scheduler.set_delay(None);

        let disk = Arc::new(machine.mem.kill());
        let queue = Queue::open_on(disk, machine.clock.clone(), ROOT, options.clone()).unwrap();
        assert_eq!(*queue.pop(Duration::ZERO).unwrap().unwrap().body, [pushed; 1000]);
        assert!(queue.pop(Duration::ZERO).unwrap().is_none());
    }
}

/// Seed 912317096639. The disk that is removed is read-only, so its segments have to be copied.
#[test]
fn a_removal_names_the_frozen_disk_that_has_room_for_its_segments() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(bare_options().directory("/d0").directory("/d1"));
    append(&store, 0..35);
    store.flush().unwrap();
    let frozen = active_directory(&store);
    let removed = Path::new(if frozen == Path::new("/d0") { "/d1" } else { "/d0" });
    machine.mem.set_read_only(removed, true);
    scheduler.set_delay(Some(Delay::Frozen(frozen.clone())));
    machine.probe_after(&store, 60_000);
    let error = store.remove_directory(removed).unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Offline, Some(frozen.as_path())));
    scheduler.set_delay(None);
    bring_back(&machine, &store);
    store.remove_directory(removed).unwrap();
    check(&store, 0..35);
}
