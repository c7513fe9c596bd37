//! A running store whose root fails or hangs says so, and acknowledges nothing that it cannot keep.

use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::read::KeyQuery;
use spanlog::state::StateUpdate;
use spanlog::{Cursor, CursorOptions, ErrorKind, Message, ReadLimits, Store};
use spanlog_tests::fault_disk::{Failure, Fault, Operation};
use spanlog_tests::machine::Machine;
use spanlog_tests::scheduler::{Delay, Scheduler, before_each_call};
use spanlog_tests::small_store::{ROOT, TOPIC, append, check, open, options};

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

/// Runs `work` while the root is frozen, and checks that it waits for at most five seconds.
fn while_frozen<T>(machine: &Machine, scheduler: &Scheduler, work: impl FnOnce() -> T) -> T {
    machine.clock.advance(10);
    scheduler.set_delay(Some(Delay::Frozen(ROOT.into())));
    scheduler.begin_step();
    let outcome = work();
    let waited_ms = scheduler.waited_ms();
    scheduler.set_delay(None);
    assert!(waited_ms <= 5000, "{waited_ms} ms");
    outcome
}

/// The journal has no file yet, is written by system calls, or is mapped.
#[test]
fn changes_fail_while_the_root_is_frozen_and_continue_afterwards() {
    for earlier in [0_u32, 1, 3000] {
        for len in [1, 1 << 20] {
            let machine = Machine::default();
            let scheduler = machine.schedule();
            let store = machine.open(options());
            for number in 0..earlier {
                store.set_state("vote", Some(&number.to_be_bytes())).unwrap();
            }
            while_frozen(&machine, &scheduler, || {
                for _ in 0..10 {
                    let error = store.set_state("refused", Some(&vec![1; len])).unwrap_err();
                    assert_eq!(error.kind(), ErrorKind::Offline);
                }
                assert!(store.inspect().unwrap().root_disk.offline.is_some());
            });
            store.set_state("vote", Some(b"last")).unwrap();
            let store = open(&Arc::new(machine.mem.kill()), options()).unwrap();
            assert_eq!(store.state("vote").unwrap().unwrap(), b"last");
            assert_eq!(store.state("refused").unwrap(), None);
        }
    }
}

#[test]
fn a_flush_that_a_frozen_root_has_refused_can_be_repeated() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let (store, cursor) = with_job(&machine);
    store.set_state("vote", Some(b"1")).unwrap();
    append(&store, 1..60);
    while_frozen(&machine, &scheduler, || {
        assert_eq!(store.flush().unwrap_err().kind(), ErrorKind::Offline);
        assert_eq!(cursor.flush().unwrap_err().kind(), ErrorKind::Offline);
    });
    store.set_state("vote", Some(b"2")).unwrap();
    store.flush().unwrap();
    let store = open(&Arc::new(machine.mem.crash(&mut || false)), options()).unwrap();
    assert_eq!(store.state("vote").unwrap().unwrap(), b"2");
}

#[test]
fn a_slow_root_is_waited_for() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let (store, _cursor) = with_job(&machine);
    scheduler.set_delay(Some(Delay::Slow(ROOT.into(), 15_000)));
    for value in 0..5 {
        store.set_state("vote", Some(&[value])).unwrap();
        store.flush().unwrap();
    }
    scheduler.set_delay(None);
}

#[test]
fn appends_fill_many_segments_beside_a_frozen_root() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let (store, _cursor) = with_job(&machine);
    store.set_state("vote", Some(b"1")).unwrap();
    while_frozen(&machine, &scheduler, || append(&store, 1..300));
    check(&store, 0..300);
}

#[test]
fn a_fast_stream_to_many_queues_continues_beside_a_frozen_root() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(options().segment_size(16 << 20));
    let stream = || {
        for number in 0..4500 {
            store.append(&Message::new(TOPIC, number % 300, b"")).unwrap();
        }
    };
    stream();
    while_frozen(&machine, &scheduler, stream);
}

#[test]
fn appends_that_are_far_ahead_of_the_index_continue_beside_a_frozen_root() {
    let machine = Machine::with_limits(Limits { pending_records: 100, ..Limits::DEFAULT });
    let scheduler = machine.schedule();
    let store = machine.open(options().segment_size(1 << 20).queue_file_size(100_000));
    while_frozen(&machine, &scheduler, || {
        // So many index entries do not stay in memory.
        for _ in 0..4000 {
            store.append(&Message::new(TOPIC, 0, b"")).unwrap();
        }
    });
    store.wait_indexed().unwrap();
    assert_eq!(store.bounds(TOPIC, 0).unwrap().unwrap().max.get(), 4000);
}

/// So many entries do not stay in memory otherwise, and the keys are added at once.
#[test]
fn new_messages_are_found_beside_a_frozen_root() {
    for earlier in [0, 4000] {
        let machine = Machine::default();
        let scheduler = machine.schedule();
        let store = machine.open(options().segment_size(4 << 20).queue_file_size(200_000));
        let stream = |count| {
            for _ in 0..count {
                store.append(&Message::new(TOPIC, 0, b"")).unwrap();
            }
        };
        stream(earlier);
        store.wait_indexed().unwrap();
        store.wait_keys_indexed().unwrap();
        let once = Message::new(TOPIC, 0, b"last").id("order");
        while_frozen(&machine, &scheduler, || {
            stream(4000);
            let offset = store.append(&once).unwrap().queue_offset;
            store.run(Task::Index).unwrap();
            store.wait_indexed().unwrap();
            assert_eq!(store.read(TOPIC, 0, offset, ReadLimits::new()).unwrap().len(), 1);
            assert_eq!(store.append(&once).unwrap().queue_offset, offset);
            assert_eq!(store.wait_keys_indexed().unwrap_err().kind(), ErrorKind::Offline);
        });
        store.wait_keys_indexed().unwrap();
        store.close().unwrap();
        let store = machine.open(options().segment_size(4 << 20).queue_file_size(200_000));
        assert!(!store.recovery().rebuilt_queues);
        assert_eq!(store.append(&once).unwrap().queue_offset.get(), earlier + 4000);
    }
}

/// A call for the file of a queue would wait with a lock that its readers need.
#[test]
fn a_checkpoint_waits_for_a_frozen_root_before_it_writes_a_queue() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(options());
    append(&store, 0..3);
    store.run(Task::Index).unwrap();
    scheduler.set_delay(Some(Delay::Frozen(ROOT.into())));
    let (sender, calls) = mpsc::channel();
    let hook = move |path: &Path| {
        if path.starts_with(Path::new(ROOT).join("consumequeue")) {
            sender.send(scheduler.is_frozen(path)).unwrap();
        }
    };
    before_each_call(hook, || store.run(Task::Checkpoint).unwrap());
    let were_frozen: Vec<_> = calls.try_iter().collect();
    assert!(!were_frozen.is_empty() && !were_frozen.contains(&true), "{were_frozen:?}");
}

/// Seed 617222468151. It writes the changed slots with a lock that lookups need.
#[test]
fn a_scrub_waits_for_a_frozen_root_before_it_locks_the_key_index() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(options());
    store.append_durable(&Message::new(TOPIC, 0, b"").keys(&["key"])).unwrap();
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    // The second step begins a pass, and all of that is due afterwards.
    for _ in 0..2 {
        store.run(Task::Scrub).unwrap();
        machine.clock.advance(40 * 86_400_000);
    }
    assert!(store.scrub_progress().unwrap().total_bytes > 0);
    while_frozen(&machine, &scheduler, || {
        store.run(Task::Scrub).unwrap();
        scheduler.run_ready();
        assert!(store.scrub_progress().unwrap().remaining_bytes > 0);
        assert_eq!(store.query(TOPIC, "key", &KeyQuery::new()).unwrap().len(), 1);
    });
    assert_eq!(store.scrub().unwrap().remaining_bytes, 0);
}

/// The write happens at the thaw, and recovery applies the later record of the log on top of it.
#[test]
fn an_update_that_was_given_up_stays_atomic() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let (store, _cursor) = with_job(&machine);
    store.set_state("a", Some(b"old")).unwrap();
    while_frozen(&machine, &scheduler, || {
        let update = StateUpdate::new().set("a", Some(b"new")).set("b", Some(b"new"));
        assert_eq!(store.update_state(&update).unwrap_err().kind(), ErrorKind::Offline);
        append(&store, 1..2);
    });
    let store = open(&Arc::new(machine.mem.kill()), options()).unwrap();
    assert_eq!(store.state("a").unwrap().unwrap(), b"old");
    assert_eq!(store.state("b").unwrap(), None);
}

/// It reads the frames that it seals.
#[test]
fn a_flush_of_the_journal_gives_up_a_root_that_completes_nothing() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let (store, _cursor) = with_job(&machine);
    scheduler.set_delay(Some(Delay::Stopped(ROOT.into())));
    scheduler.begin_step();
    let outcome = store.update_state(&StateUpdate::new().set("vote", Some(b"1")).durable(true));
    scheduler.set_delay(None);
    assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Offline);
}
