//! The disk of a fast stream dies, and does not even return the records that await their flush.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::internal::disk::{Access, Disk};
use spanlog::repair::StoreCopy;
use spanlog::{CursorOptions, ErrorKind, Message, Position, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::{Failure, Fault, FaultDisk, Operation};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{
    QUEUES, ROOT, TOPIC, append, bare_options, fixed_clock, options, survivors, try_append,
};

use crate::active_disk::{bring_back, check_sound, check_whole};
use crate::losses::back_up;

const OLD_FILE: &str = "/d0/00000000000000000000";
const SEGMENT_BYTES: u64 = 64 << 10;

/// The numbers of the first message that is not flushed, that the old file loses, and that follows
/// the death of the disk.
const UNFLUSHED: u32 = 6;
const TORN: u32 = 12;
const LATER: u32 = 30;
const ALL: u32 = 36;

/// Returns a store in which only the page cache has the last messages, and the position of `TORN`.
fn streaming() -> (Machine, Store, Position) {
    let machine = Machine::with_fast_streams();
    let store = machine.open(options().segment_size(SEGMENT_BYTES));
    append(&store, 0..UNFLUSHED);
    store.flush().unwrap();
    append(&store, UNFLUSHED..TORN);
    let torn = store.watermarks().unwrap().appended;
    append(&store, TORN..LATER);
    (machine, store, torn)
}

/// The system evicts all pages, of which the disk has received those before `torn`.
fn evict(machine: &Machine, torn: Option<Position>) {
    let file = machine.mem.open(Path::new(OLD_FILE), Access::Write).unwrap();
    if let Some(torn) = torn {
        file.zero(torn.get() + 50, SEGMENT_BYTES).unwrap();
    }
    file.sync().unwrap();
}

fn die(machine: &Machine, store: &Store, torn: Option<Position>) {
    evict(machine, torn);
    machine.shut_down(Path::new("/d0"));
    append(store, LATER..ALL);
    assert_eq!(store.flush().unwrap_err().kind(), ErrorKind::Offline);
    store.flush().unwrap();
}

fn check_torn_are_skipped(store: &Store) {
    let found = survivors(store);
    assert_eq!(found.numbers, (0..TORN).chain(LATER..ALL).collect::<Vec<_>>());
    assert!(found.errors.is_empty(), "{:?}", found.errors);
}

fn check_torn_are_reported(store: &Store) {
    let [loss] = &store.losses().unwrap()[..] else { panic!("{:?}", store.losses()) };
    assert_eq!((loss.is_offline, loss.messages), (false, (LATER - TORN).into()));
}

#[test]
fn appends_continue_and_the_records_return_with_their_disk() {
    let (machine, store, _) = streaming();
    die(&machine, &store, None);
    assert_eq!(survivors(&store).numbers, (LATER..ALL).collect::<Vec<_>>());
    bring_back(&machine, &store);
    check_whole(&machine.mem, &store, ALL);
}

#[test]
fn what_the_disk_has_never_received_is_reported_as_lost() {
    for is_reopened in [false, true] {
        let (machine, mut store, torn) = streaming();
        die(&machine, &store, Some(torn));
        if is_reopened {
            store.close().unwrap();
            machine.end_faults();
            store = machine.open(bare_options());
        }
        bring_back(&machine, &store);
        check_torn_are_skipped(&store);
        check_torn_are_reported(&store);
        let cursor = store.cursor(TOPIC, "worker", CursorOptions::new()).unwrap();
        let mut jobs = 0;
        for _ in 0..3 {
            jobs += cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().len();
        }
        assert_eq!(jobs as u32, ALL - (LATER - TORN));
        store.close().unwrap();
        check_sound(&machine.mem);
        check_torn_are_reported(&machine.open(bare_options()));
    }
}

/// After a failed flush, the system reads the old content of the pages that it has evicted.
#[test]
fn appends_continue_if_a_failing_disk_returns_zeros() {
    let (machine, store, torn) = streaming();
    evict(&machine, Some(torn));
    machine.disk.kill_disk(Path::new("/d0"));
    assert_eq!(store.flush().unwrap_err().kind(), ErrorKind::Offline);
    append(&store, LATER..ALL);
    bring_back(&machine, &store);
    check_torn_are_skipped(&store);
}

#[test]
fn no_offset_is_reused_if_the_log_ends_with_the_lost_records() {
    let (machine, store, torn) = streaming();
    evict(&machine, Some(torn));
    machine.shut_down(Path::new("/d0"));
    assert_eq!(store.close().unwrap_err().kind(), ErrorKind::Offline);
    machine.end_faults();
    let store = machine.open(bare_options());
    assert!(!store.recovery().rebuilt_queues);
    check_torn_are_reported(&store);
    store.close().unwrap();
    check_sound(&machine.mem);
    let store = machine.open(bare_options());
    assert!(!store.recovery().rebuilt_queues);
    assert_eq!(try_append(&store, LATER).unwrap().queue_offset.get(), u64::from(LATER / QUEUES));
}

/// An earlier process has not told this one where the padding is.
#[test]
fn a_full_segment_that_awaits_its_flush_is_left_too() {
    for (is_reopened, is_torn) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut machine, mut store, torn) = streaming();
        // The flush of the segment begins as soon as it is full.
        machine.disk.fail_nth(Operation::Sync, 1, Failure::Io);
        store.append(&Message::new("long", 0, &vec![1; 60 << 10])).unwrap();
        if is_reopened {
            machine.mem = Arc::new(machine.mem.kill());
            machine.disk = Arc::new(FaultDisk::new(machine.mem.clone()));
            store = machine.open(bare_options());
        }
        die(&machine, &store, is_torn.then_some(torn));
        bring_back(&machine, &store);
        if is_torn {
            check_torn_are_skipped(&store);
            store.close().unwrap();
            check_sound(&machine.mem);
        } else {
            check_whole(&machine.mem, &store, ALL);
        }
    }
}

/// The copy gets a padding in its last eight bytes, which the real one then overlaps.
#[test]
fn a_padding_may_begin_anywhere_in_the_last_bytes_of_a_segment_that_is_left() {
    for left in [8, 9, 12, 15, 16] {
        for nth in 1.. {
            let (machine, store, _) = streaming();
            let empty = store.append(&Message::new("long", 0, b"")).unwrap();
            let len = SEGMENT_BYTES - left - empty.end.get() - (empty.end - empty.position);
            let last = store.append(&Message::new("long", 0, &vec![1; len as usize])).unwrap();
            assert_eq!(last.end.get(), SEGMENT_BYTES - left);
            machine.disk.fail_nth(Operation::Sync, 1, Failure::Io);
            store.append(&Message::new("long", 0, b"")).unwrap();
            let [machine, _] = crashes(&machine);
            let store = machine.open(bare_options());
            die(&machine, &store, None);
            let is_complete = return_until_flush(&machine, &store, nth);
            for crashed in crashes(&machine) {
                check_whole(&crashed.mem, &crashed.open(bare_options()), ALL);
            }
            for crashed in crashes(&machine) {
                crashed.mem.lose(Path::new("/d0"));
                let found = survivors(&crashed.open(bare_options())).numbers;
                assert!(found.ends_with(&Vec::from_iter(LATER..ALL)), "{left}, {nth}: {found:?}");
            }
            if is_complete {
                break;
            }
        }
    }
}

/// Brings the disk back, but all flushes fail from the `nth` on. Returns true if there were fewer.
fn return_until_flush(machine: &Machine, store: &Store, nth: u64) -> bool {
    machine.end_faults();
    let last = machine.disk.count(Operation::Sync) + nth;
    let operation = Some(Operation::Sync);
    machine.disk.fail(Fault { operation, nth, failure: Failure::Io, persistent: true });
    machine.probe_after(store, 60_000);
    machine.probe_after(store, 1000);
    machine.disk.count(Operation::Sync) < last
}

#[test]
fn a_message_with_an_id_can_be_appended_again() {
    let (machine, store, torn) = streaming();
    let message = Message::new("orders", 0, b"paid").id("order 1");
    store.append(&message).unwrap();
    evict(&machine, Some(torn));
    machine.shut_down(Path::new("/d0"));
    assert_eq!(store.append_durable(&message).unwrap_err().kind(), ErrorKind::Offline);
    assert!(!store.append_durable(&message).unwrap().is_duplicate);
    assert!(store.append_durable(&message).unwrap().is_duplicate);
}

#[test]
fn a_delayed_message_is_published_once_whether_or_not_its_delivery_returns() {
    for is_torn in [false, true] {
        let (machine, store, _) = streaming();
        let delayed = Message::new("later", 0, b"due").delay(Duration::from_secs(1));
        store.append_durable(&delayed).unwrap();
        machine.clock.advance(1000);
        let torn = store.append(&Message::new("other", 0, b"")).unwrap().end;
        store.run(Task::Deliver).unwrap();
        die(&machine, &store, is_torn.then_some(torn));
        drop(store.run(Task::Deliver));
        bring_back(&machine, &store);
        store.run(Task::Deliver).unwrap();
        let offset = QueueOffset::new(is_torn.into());
        assert_eq!(store.read("later", 0, offset, ReadLimits::new()).unwrap().len(), 1);
    }
}

#[test]
fn a_job_returns_if_its_result_has_died_with_the_disk() {
    let (machine, store, _) = streaming();
    let cursor = store.cursor(TOPIC, "worker", CursorOptions::new()).unwrap();
    cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
    let result = store.append(&Message::new("results", 0, b"done")).unwrap();
    cursor.ack_up_to(0, QueueOffset::new(1)).unwrap();
    die(&machine, &store, Some(result.position));
    bring_back(&machine, &store);
    let jobs = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
    let has_job = jobs.iter().any(|job| job.position() == Position::ZERO);
    let results = store.read("results", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    known_fault("changes-outlive-unflushed-messages", has_job || !results.is_empty());
}

/// Returns the machine after the end of its process, and after a power failure.
fn crashes(machine: &Machine) -> [Machine; 2] {
    [machine.mem.kill(), machine.mem.crash(&mut || false)].map(Arc::new).map(|mem| Machine {
        disk: Arc::new(FaultDisk::new(mem.clone())),
        mem,
        clock: Arc::clone(&machine.clock),
    })
}

#[test]
fn a_batch_is_not_durable_if_its_duplicate_dies() {
    let (machine, store, torn) = streaming();
    let batch = ["first", "second"].map(|id| Message::new("ids", 0, b"").id(id));
    store.append(&batch[0]).unwrap();
    evict(&machine, Some(torn));
    machine.shut_down(Path::new("/d0"));
    assert_eq!(store.append_many_durable(&batch).unwrap_err().kind(), ErrorKind::Offline);
    store.append_many_durable(&batch).unwrap();
}

#[test]
fn duplicates_are_durable_although_later_records_have_died() {
    let (machine, store, _) = streaming();
    let batch = ["first", "second"].map(|id| Message::new("ids", 0, b"").id(id));
    store.append_durable(&batch[0]).unwrap();
    append(&store, 0..LATER);
    die(&machine, &store, None);
    assert!(store.append_each_durable(&batch).unwrap().iter().all(Result::is_ok));
    assert!(store.append_many_durable(&batch).unwrap().is_duplicate);
}

#[test]
fn a_reader_in_another_process_passes_the_torn_records() {
    let (machine, store, torn) = streaming();
    let reader = machine.open(bare_options().read_only(true));
    store.append(&Message::new("unread", 0, b"")).unwrap();
    die(&machine, &store, Some(torn));
    bring_back(&machine, &store);
    reader.refresh().unwrap();
    check_torn_are_skipped(&reader);
}

#[test]
fn flushed_changes_outlive_their_torn_records_and_then_the_root() {
    let (machine, store, _) = streaming();
    store.set_state("first", Some(b"1")).unwrap();
    let torn = store.append(&Message::new("other", 0, b"")).unwrap().end;
    store.set_state("second", Some(b"2")).unwrap();
    store.append(&Message::new("other", 0, b"")).unwrap();
    die(&machine, &store, Some(torn));
    store.set_state("third", Some(b"3")).unwrap();
    store.flush().unwrap();
    let has_all = |store: &Store| {
        ["first", "second", "third"].iter().all(|key| store.state(key).unwrap().is_some())
    };
    let crashed = crashes(&machine);
    store.close().unwrap();
    machine.end_faults();
    for (at, machine) in [machine].into_iter().chain(crashed).enumerate() {
        let store = machine.open(bare_options());
        assert!(has_all(&store), "{at}");
        store.append(&Message::new("other", 0, b"")).unwrap();
        store.run(Task::Clean).unwrap();
        store.close().unwrap();
        machine.mem.lose(Path::new(ROOT));
        let store = machine.open(options().segment_size(SEGMENT_BYTES).adopt(true));
        assert!(has_all(&store), "{at}, with a new root");
    }
}

#[test]
fn the_return_of_a_torn_file_may_end_at_any_flush() {
    for nth in 1.. {
        let (machine, store, torn) = streaming();
        die(&machine, &store, Some(torn));
        store.wait_indexed().unwrap();
        store.run(Task::Checkpoint).unwrap();
        let is_complete = return_until_flush(&machine, &store, nth);
        for crashed in crashes(&machine) {
            let store = crashed.open(bare_options());
            check_torn_are_skipped(&store);
            check_torn_are_reported(&store);
            store.close().unwrap();
            check_sound(&crashed.mem);
        }
        if is_complete {
            break;
        }
    }
}

#[test]
fn the_store_opens_although_it_cannot_list_the_torn_messages_yet() {
    let (machine, store, torn) = streaming();
    die(&machine, &store, Some(torn));
    store.close().unwrap();
    machine.end_faults();
    machine.disk.kill_disk(Path::new("/store/.spanlog/losses"));
    let store = machine.open(bare_options());
    check_torn_are_skipped(&store);
    bring_back(&machine, &store);
    store.close().unwrap();
    check_torn_are_reported(&machine.open(bare_options().read_only(true)));
}

#[test]
fn a_copy_with_shorter_segments_leaves_out_the_fillers() {
    let (machine, store, torn) = streaming();
    die(&machine, &store, Some(torn));
    bring_back(&machine, &store);
    let target = Store::open_on(machine.mem, machine.clock, "/copy", bare_options()).unwrap();
    let mut copy = StoreCopy::new(&store, &target).unwrap();
    while copy.step().unwrap().is_some() {}
    check_torn_are_skipped(&target);
}

#[test]
fn a_reader_needs_no_writer_to_pass_the_torn_records() {
    let (machine, store, torn) = streaming();
    die(&machine, &store, Some(torn));
    store.close().unwrap();
    machine.end_faults();
    let reader = machine.open(bare_options().read_only(true));
    check_torn_are_skipped(&reader);
    assert!(reader.disks().unwrap().iter().all(|disk| disk.damaged.is_empty()));
    check_sound(&machine.mem);
}

#[test]
fn the_id_of_an_unflushed_message_can_be_appended_again_after_a_reopening() {
    let (machine, store, torn) = streaming();
    let message = Message::new("ids", 0, b"paid").id("order 1");
    store.append(&message).unwrap();
    store.wait_indexed().unwrap();
    store.run(Task::Index).unwrap();
    die(&machine, &store, Some(torn));
    store.close().unwrap();
    let store = machine.open(bare_options());
    assert!(!store.append_durable(&message).unwrap().is_duplicate);
    store.close().unwrap();
    assert!(machine.open(bare_options()).append(&message).unwrap().is_duplicate);
}

#[test]
fn torn_messages_are_reported_after_a_crash_without_a_checkpoint() {
    let (machine, store, torn) = streaming();
    die(&machine, &store, Some(torn));
    for crashed in crashes(&machine) {
        let store = crashed.open(bare_options());
        check_torn_are_skipped(&store);
        check_torn_are_reported(&store);
    }
}

#[test]
fn the_last_messages_of_a_queue_are_reported_as_torn_after_a_crash() {
    let (machine, store, _) = streaming();
    let torn = store.append(&Message::new("other", 0, b"")).unwrap().position;
    die(&machine, &store, Some(torn));
    for crashed in crashes(&machine) {
        for read_only in [false, false, true] {
            let store = crashed.open(bare_options().read_only(read_only));
            let [loss] = &store.losses().unwrap()[..] else { panic!("{:?}", store.losses()) };
            assert_eq!((loss.is_offline, loss.positions.start), (false, torn));
            assert!(loss.to_string().starts_with("unidentified records"), "{loss}");
        }
    }
}

#[test]
fn a_backup_needs_no_later_messages_to_restore_those_before_the_unflushed_ones() {
    let machine = Machine::with_fast_streams();
    let store = machine.open(options().segment_size(SEGMENT_BYTES));
    append(&store, 0..UNFLUSHED);
    back_up(&machine.mem, &store, "/backup");
    append(&store, UNFLUSHED..LATER);
    die(&machine, &store, None);
    store.remove_directory("/d0").unwrap();
    store.restore("/backup").unwrap();
    assert_eq!(survivors(&store).numbers, Vec::from_iter((0..UNFLUSHED).chain(LATER..ALL)));
}

/// Only the first flush of a segment makes its name durable.
#[test]
fn a_disk_may_return_without_the_file() {
    for is_reopened in [false, true] {
        let machine = Machine::with_fast_streams();
        let mut store = machine.open(options().segment_size(SEGMENT_BYTES));
        append(&store, 0..LATER);
        die(&machine, &store, None);
        machine.mem.remove(Path::new(OLD_FILE)).unwrap();
        machine.probe_after(&store, 1000);
        if is_reopened {
            store.close().unwrap();
            store = machine.open(bare_options());
        }
        assert!(store.losses().unwrap()[0].is_offline);
        if is_reopened {
            store.close().unwrap();
            machine.end_faults();
            drop(machine.open(bare_options().read_only(true)));
            store = machine.open(bare_options());
        }
        bring_back(&machine, &store);
        let [loss] = &store.losses().unwrap()[..] else { panic!("{:?}", store.losses()) };
        assert_eq!((loss.is_offline, loss.messages), (false, LATER.into()));
        assert_eq!(survivors(&store).numbers, (LATER..ALL).collect::<Vec<_>>());
        store.close().unwrap();
        check_sound(&machine.mem);
    }
}

#[test]
fn an_empty_mount_point_is_no_disk_without_the_file() {
    for is_reopened in [false, true] {
        let machine = Machine::with_fast_streams();
        let mut store = machine.open(options().segment_size(SEGMENT_BYTES));
        append(&store, 0..LATER);
        die(&machine, &store, None);
        machine.set_unmounted(Some(Path::new("/d0")));
        if is_reopened {
            store.close().unwrap();
            store = machine.open(bare_options());
        }
        machine.probe_after(&store, 60_000);
        assert!(store.losses().unwrap()[0].is_offline, "{is_reopened}");
        bring_back(&machine, &store);
        check_whole(&machine.mem, &store, ALL);
    }
}

/// The target of a backup stands for any log that copies another one. The large records are more
/// than the target keeps in memory.
#[test]
fn a_copy_leaves_no_unflushed_record_on_a_dead_disk() {
    for (body_bytes, step_bytes) in [(100, 500), (1 << 20, 2 << 20), (1 << 20, 9 << 20)] {
        let limits = Limits { extra_write_bytes: 1 << 30, step_bytes, ..Limits::DEFAULT };
        let machine = Machine::with_limits(limits);
        let source = bare_options().segment_size(16 << 20);
        let source = Store::open_on(machine.mem.clone(), fixed_clock(), "/source", source).unwrap();
        for _ in 0..13 {
            source.append(&Message::new("large", 0, &vec![1; body_bytes])).unwrap();
        }
        let most = source.watermarks().unwrap().appended.get() * 2 / 3;
        let target = machine.open(options().segment_size(16 << 20));
        let mut copy = StoreCopy::new(&source, &target).unwrap();
        while target.watermarks().unwrap().appended.get() < most {
            copy.step().unwrap();
        }
        evict(&machine, None);
        machine.shut_down(Path::new("/d0"));
        while copy.step().unwrap().is_some() {}
        target.flush().unwrap();
        bring_back(&machine, &target);
        assert_eq!(target.losses().unwrap(), []);
        let read = |store: &Store| store.read_log(Position::ZERO, usize::MAX).unwrap();
        assert!(read(&target) == read(&source));
    }
}
