//! A new root continues from a checkpoint in the log, and indexes the older messages afterwards.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::internal::disk::MemDisk;
use spanlog::repair::{RepairPlan, Verification};
use spanlog::{CursorOptions, ErrorKind, Message, Position, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::machine::Machine;
use spanlog_tests::simulation::verify;
use spanlog_tests::small_store::{
    QUEUES, ROOT, TOPIC, append, bare_options, check, fixed_clock, open, options, survivors,
    try_append,
};

use crate::active_disk::active_directory;
use crate::bridges::finish_jobs;
use crate::known_faults::{copy, trim_all};
use crate::losses::back_up;

const OLD: u32 = 200;
/// The jobs of each queue that are finished.
const FINISHED: u64 = 40;

/// Returns a store with a little of everything before its last checkpoint.
fn old_store() -> (Machine, Store) {
    let limits = Limits { replay_bytes: 8192, journal_half_bytes: 4096, ..Limits::DEFAULT };
    let machine = Machine::with_limits(limits);
    let store = machine.open(options());
    store.append(&Message::new("rare", 0, b"once").id("first")).unwrap();
    store.append(&Message::new("deleted", 0, b"")).unwrap();
    store.delete_topic("deleted", false).unwrap();
    store.set_state("vote", Some(b"1")).unwrap();
    append(&store, 0..OLD - 5);
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    let limits = ReadLimits::new().max_messages(FINISHED as usize * QUEUES as usize);
    for job in &cursor.poll(limits, Duration::ZERO).unwrap() {
        cursor.ack(job.lease()).unwrap();
    }
    store.run(Task::Checkpoint).unwrap();
    append(&store, OLD - 5..OLD);
    (machine, store)
}

fn replace_root(machine: &Machine, store: &Store) -> Store {
    store.close().unwrap();
    machine.mem.lose(Path::new(ROOT));
    let store = machine.open(options().adopt(true));
    assert!(store.recovery().records < 20, "{:?}", store.recovery());
    store
}

fn new_root() -> (Machine, Store) {
    let (machine, old) = old_store();
    let store = replace_root(&machine, &old);
    (machine, store)
}

fn check_sound(mem: &Arc<MemDisk>) {
    let found =
        verify(&FaultDisk::new(mem.clone()), &fixed_clock(), Path::new(ROOT), None).unwrap();
    assert!(found.is_sound(), "{:?}", found.findings());
}

fn read_first(store: &Store, topic: &str) -> spanlog::Result<usize> {
    Ok(store.read(topic, 0, QueueOffset::ZERO, ReadLimits::new().max_messages(1))?.len())
}

#[test]
fn a_new_root_has_everything_without_reading_the_log() {
    let (machine, store) = new_root();
    append(&store, OLD..OLD + 30);
    assert_eq!(store.state("vote").unwrap().unwrap(), b"1");
    assert_eq!(store.topics().unwrap().len(), 2);
    assert!(store.append(&Message::new("rare", 0, b"").id("first")).unwrap().is_duplicate);
    store.metrics().unwrap();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    let jobs = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
    assert_eq!(jobs.iter().next().unwrap().queue_offset().get(), FINISHED);
    assert!(jobs.missed().is_empty());
    store.close().unwrap();
    check_sound(&machine.mem);

    let store = machine.open(options());
    assert_eq!(store.recovery().records, 0);
    check(&store, 0..OLD + 30);
    assert_eq!(read_first(&store, "rare").unwrap(), 1);
    store.close().unwrap();
    check_sound(&machine.mem);
}

#[test]
fn a_reader_follows_the_background_step() {
    let (machine, store) = new_root();
    let reader = machine.open(options().read_only(true));
    assert_eq!(reader.state("vote").unwrap().unwrap(), b"1");
    assert_eq!(read_first(&reader, TOPIC).unwrap_err().kind(), ErrorKind::Offline);
    let backup = open(&Arc::new(MemDisk::new()), options()).unwrap();
    copy(&reader, &backup).unwrap();
    check(&backup, 0..OLD);

    for _ in store.segments().unwrap() {
        store.run(Task::Move).unwrap();
    }
    store.run(Task::Checkpoint).unwrap();
    check(&reader, 0..OLD);
}

#[test]
fn a_power_failure_may_interrupt_any_step() {
    let (old, store) = old_store();
    store.close().unwrap();
    old.mem.lose(Path::new(ROOT));
    for nth in (1..).step_by(3) {
        let mem = Arc::new(old.mem.kill());
        let failing = Arc::new(FaultDisk::new(mem.clone()));
        failing.fail_from(nth);
        let first = open(&failing, options().adopt(true));
        for task in [Task::Move, Task::Move, Task::Move, Task::Checkpoint].repeat(7) {
            drop(first.as_ref().map(|store| store.run(task)));
        }
        let mut rng = Rng::with_seed(nth);
        let crashed = Arc::new(mem.crash(&mut || rng.bool()));
        let store = open(&crashed, options().adopt(true)).unwrap();
        check(&store, 0..OLD);
        assert_eq!(read_first(&store, "rare").unwrap(), 1, "call {nth}");
        assert!(store.state("vote").unwrap().is_some(), "call {nth}");
        store.close().unwrap();
        check_sound(&crashed);
        if failing.fired().is_empty() {
            break;
        }
    }
}

#[test]
fn retention_keeps_unfinished_jobs_and_may_pass_the_rest() {
    let (machine, store) = new_root();
    store.trim(store.watermarks().unwrap().appended).unwrap();
    assert!(survivors(&store).numbers.contains(&(FINISHED as u32 * QUEUES)));

    store.close().unwrap();
    check_sound(&machine.mem);

    let (machine, store) = new_root();
    store.delete_cursor(TOPIC, "workers").unwrap();
    append(&store, OLD..OLD + 60);
    trim_all(&store);
    store.run(Task::Move).unwrap();
    assert!(store.bounds(TOPIC, 0).unwrap().unwrap().min.get() > u64::from(OLD / QUEUES));
    assert_eq!(store.append(&Message::new("rare", 0, b"")).unwrap().queue_offset.get(), 1);
    store.close().unwrap();
    check_sound(&machine.mem);
}

#[test]
fn the_new_root_may_die_too() {
    let (machine, store) = new_root();
    append(&store, OLD..OLD + 60);
    store.run(Task::Move).unwrap();
    store.run(Task::Checkpoint).unwrap();
    check(&replace_root(&machine, &store), 0..OLD + 60);
}

#[test]
fn a_disk_that_dies_meanwhile_is_waited_for_until_it_is_abandoned() {
    let (machine, store) = new_root();
    let dead = Path::new(if active_directory(&store) == Path::new("/d1") { "/d2" } else { "/d1" });
    machine.shut_down(dead);
    read_first(&store, TOPIC).unwrap_err();
    store.remove_directory(dead).unwrap();
    store.wait_indexed().unwrap();
    let queues = store.losses().unwrap().into_iter().flat_map(|loss| loss.queues);
    let lost =
        queues.filter(|lost| lost.topic == TOPIC).map(|lost| lost.offsets.end - lost.offsets.start);
    assert_eq!(lost.sum::<u64>() + survivors(&store).numbers.len() as u64, u64::from(OLD));
}

#[test]
fn a_delayed_message_is_delivered_once() {
    let (machine, store) = old_store();
    for seconds in [1, 100] {
        store.append(&Message::new("later", 0, b"").delay(Duration::from_secs(seconds))).unwrap();
    }
    machine.clock.advance(5000);
    store.run(Task::Deliver).unwrap();
    append(&store, OLD..OLD + 60);
    store.run(Task::Checkpoint).unwrap();
    let store = replace_root(&machine, &store);
    machine.clock.advance(100_000);
    for _ in 0..12 {
        store.run(Task::Move).unwrap();
        drop(store.run(Task::Deliver));
    }
    assert_eq!(store.bounds("later", 0).unwrap().unwrap().max.get(), 2);
}

#[test]
fn new_delayed_messages_do_not_wait_for_an_old_one() {
    let (machine, store) = old_store();
    let delayed = |topic, seconds| Message::new(topic, 0, b"").delay(Duration::from_secs(seconds));
    store.append(&delayed("old", 100)).unwrap();
    store.run(Task::Deliver).unwrap();
    append(&store, OLD..2 * OLD);
    store.run(Task::Checkpoint).unwrap();
    let store = replace_root(&machine, &store);
    let delivered = |topic| {
        store.run(Task::Deliver).unwrap();
        store.run(Task::Index).unwrap();
        store.bounds(topic, 0).unwrap().map_or(0, |bounds| bounds.max.get())
    };
    store.append(&delayed("new", 1)).unwrap();
    machine.clock.advance(200_000);
    assert_eq!((delivered("new"), delivered("old")), (1, 0));
    while delivered("old") == 0 {
        store.run(Task::Move).unwrap();
    }
    assert!(store.inspect().unwrap().backfill_bytes > 0, "it has waited for the whole log");
    store.wait_indexed().unwrap();
    assert_eq!((delivered("new"), delivered("old")), (1, 1));
}

#[test]
fn a_quota_counts_the_older_messages_once_they_are_indexed() {
    let (machine, store) = old_store();
    store.set_topic_limits(TOPIC, None, 10_000).unwrap();
    let store = replace_root(&machine, &store);
    let before = store.inspect().unwrap().backfill_bytes;
    let message = Message::new(TOPIC, 0, b"");
    store.append(&message).unwrap();
    assert_eq!(store.inspect().unwrap().backfill_bytes, before);
    let refusal = (0..100).find_map(|_| store.append(&message).err());
    assert_eq!(refusal.unwrap().topic(), Some(TOPIC));
    store.set_topic_limits(TOPIC, None, 20_000).unwrap();
    store.append(&message).unwrap();
    store.wait_indexed().unwrap();
    assert_eq!(store.append(&message).unwrap_err().topic(), Some(TOPIC));
}

/// An opening gives empty queues a filler if the log has lost ranges.
#[test]
fn an_idle_queue_keeps_its_last_message_beside_an_earlier_loss() {
    let (machine, store) = old_store();
    store.flush().unwrap();
    machine.shut_down(Path::new("/d1"));
    machine.probe_after(&store, 1000);
    store.remove_directory("/d1").unwrap();
    store.append(&Message::new("idle", 0, b"")).unwrap();
    append(&store, OLD..OLD + 20);
    store.run(Task::Checkpoint).unwrap();
    store.close().unwrap();
    machine.mem.lose(Path::new(ROOT));
    let store = machine.open(bare_options().directory("/d0").directory("/d2").adopt(true));
    assert!(!store.recovery().rebuilt_queues);
    assert_eq!(read_first(&store, "idle").unwrap(), 1);
}

#[test]
fn a_reader_needs_no_writer_for_the_older_messages() {
    let (machine, store) = new_root();
    store.close().unwrap();
    let reader = machine.open(options().read_only(true));
    known_fault("backfill-holds-up-some-calls", read_first(&reader, TOPIC).is_ok());
}

#[test]
fn a_restore_finishes_the_indexing_that_it_needs() {
    let (machine, store) = new_root();
    back_up(&machine.mem, &store, "/backup");
    let dead = Path::new(if active_directory(&store) == Path::new("/d1") { "/d2" } else { "/d1" });
    machine.shut_down(dead);
    store.remove_directory(dead).unwrap();
    store.restore("/backup").unwrap();
    check(&store, 0..OLD);
}

#[test]
fn a_segment_without_a_readable_sector_stops_no_indexing() {
    let (machine, store) = new_root();
    back_up(&machine.mem, &store, "/backup");
    let bad_sector = Some((store.segments().unwrap().remove(3).path, 0));
    machine.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
    assert_eq!(read_first(&store, "rare").unwrap(), 1);
    store.wait_keys_indexed().unwrap();
    store.restore("/backup").unwrap();
    check(&store, 0..OLD);
}

/// Returns a new root with a backup and segments of four sectors, and the message positions.
fn with_long_segments() -> (Machine, Store, Vec<Position>) {
    let machine = Machine::with_limits(Limits { replay_bytes: 8192, ..Limits::DEFAULT });
    let store = machine.open(options().segment_size(16_384));
    let positions = (0..OLD).map(|number| try_append(&store, number).unwrap().position).collect();
    store.run(Task::Checkpoint).unwrap();
    back_up(&machine.mem, &store, "/backup");
    store.close().unwrap();
    machine.mem.lose(Path::new(ROOT));
    let store = machine.open(options().segment_size(16_384).adopt(true));
    assert!(!store.recovery().rebuilt_queues);
    (machine, store, positions)
}

/// Flips a bit in the queue offset of a record.
fn flip(machine: &Machine, store: &Store, position: Position) {
    let segment = store.segments().unwrap().into_iter().rfind(|one| one.base <= position).unwrap();
    machine.mem.flip(&segment.path, position - segment.base + 27, 1).unwrap();
}

#[test]
fn a_bad_sector_costs_only_its_messages_and_only_while_it_is_bad() {
    for (segment, sector, is_restored) in [(0, 0, false), (1, 1, true), (1, 3, false)] {
        let (machine, store, positions) = with_long_segments();
        let segment = store.segments().unwrap().remove(segment);
        let bad_sector = Some((segment.path, sector * 4096));
        machine.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
        store.wait_indexed().unwrap();
        let start = segment.base + sector * 4096;
        let is_touched = |pair: &&[Position]| pair[0] < start + 4096 && start < pair[1];
        let touched = positions.windows(2).filter(is_touched).count() as u32;
        let workers = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
        assert_eq!(finish_jobs(&workers).0, OLD - touched);
        let ledger = store.cursor(TOPIC, "ledger", CursorOptions::new().ordered(true)).unwrap();
        while let Ok(jobs) = ledger.poll(ReadLimits::new(), Duration::ZERO) {
            assert!(!jobs.is_empty() && jobs.missed().is_empty(), "it has to wait");
            jobs.iter().for_each(|job| ledger.ack(job.lease()).unwrap());
        }
        if is_restored {
            assert_eq!(store.restore("/backup").unwrap().damaged, []);
        } else {
            machine.end_faults();
            machine.probe_after(&store, 60_000);
            store.run(Task::Scrub).unwrap();
        }
        assert_eq!(finish_jobs(&workers), (touched, 0));
        assert_eq!(finish_jobs(&ledger).1, 0);
        check(&store, 0..OLD);
        store.close().unwrap();
        check_sound(&machine.mem);
    }
}

/// The records are close to each other, so that an offset may belong to several damaged ranges.
#[test]
fn corrupt_records_get_their_entries_in_any_order_and_across_crashes() {
    for seed in 0..12 {
        let mut rng = Rng::with_seed(seed);
        let (mut machine, mut store, positions) = with_long_segments();
        let first = [0, 45, 100][seed as usize % 3];
        let mut corrupt: Vec<u32> = (first..first + 14).filter(|_| rng.bool()).collect();
        rng.shuffle(&mut corrupt);
        corrupt.iter().for_each(|&number| flip(&machine, &store, positions[number as usize]));
        while let Some(&number) = corrupt.last() {
            store.run(Task::Move).unwrap();
            if rng.u32(..3) == 0 {
                let found = survivors(&store);
                let intact = (0..OLD).filter(|number| !corrupt.contains(number));
                assert_eq!(found.numbers, Vec::from_iter(intact), "seed {seed}");
                let kinds: Vec<_> = found.errors.iter().map(spanlog::Error::kind).collect();
                assert_eq!(kinds, vec![ErrorKind::Corrupt; corrupt.len()], "seed {seed}");
            }
            flip(&machine, &store, positions[number as usize]);
            corrupt.pop();
            if rng.bool() {
                machine.clock.advance(60_000);
                machine.disk.fail_from(rng.u64(1..150));
                drop(store.run(Task::Probe));
                drop(store.run(Task::Scrub));
                machine.mem = Arc::new(machine.mem.crash(&mut || rng.bool()));
                machine.disk = Arc::new(FaultDisk::new(machine.mem.clone()));
                store = machine.open(options().segment_size(16_384).adopt(true));
            }
            machine.probe_after(&store, 60_000);
            store.run(Task::Scrub).unwrap();
        }
        check(&store, 0..OLD);
        store.close().unwrap();
        check_sound(&machine.mem);
    }
}

#[test]
fn an_inspection_shows_the_progress() {
    let (_machine, store) = new_root();
    let left = || store.inspect().unwrap().backfill_bytes;
    let before = left();
    store.run(Task::Move).unwrap();
    assert!((1..before).contains(&left()));
    store.wait_indexed().unwrap();
    assert_eq!(left(), 0);
}

#[test]
fn a_repair_or_retention_ends_a_skipped_range() {
    for is_repaired in [true, false] {
        let (machine, mut store, positions) = with_long_segments();
        flip(&machine, &store, positions[10]);
        assert_eq!(store.hand_over().unwrap_err().kind(), ErrorKind::Offline);
        if is_repaired {
            store.close().unwrap();
            let options = options().segment_size(16_384);
            let mut found =
                Verification::on(machine.mem.clone(), fixed_clock(), ROOT, &options).unwrap();
            found.run().unwrap();
            RepairPlan::of(&found).unwrap().apply().unwrap();
            check_sound(&machine.mem);
            store = machine.open(options);
            assert_eq!(survivors(&store).numbers.len() as u32, OLD - 1);
        } else {
            finish_jobs(&store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap());
            trim_all(&store);
        }
        machine.probe_after(&store, 1000);
        store.run(Task::Scrub).unwrap();
        assert!(survivors(&store).errors.is_empty());
        store.hand_over().unwrap();
    }
}
