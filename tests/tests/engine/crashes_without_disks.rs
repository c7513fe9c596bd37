//! One disk is missing after a crash that came at a bad moment, or the store is only read.

use std::path::Path;
use std::sync::Arc;

use spanlog::config::Redundancy;
use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::internal::disk::MemDisk;
use spanlog::read::KeyQuery;
use spanlog::{CursorOptions, ErrorKind, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk};
use spanlog_tests::known_faults::known_limit;
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::small_store::{
    QUEUES, ROOT, TOPIC, append, bare_options, check, files, fixed_clock, numbers, open, options,
    survivors, try_append,
};

use crate::active_disk::{active_directory, bring_back, check_whole};
use crate::bridges::{finish_jobs, without};
use crate::known_faults::{copy, trim_all};

/// The messages before the checkpoint, before the crash, and in the end.
const SAVED: u32 = 60;
const OLD: u32 = 85;
const ALL: u32 = 95;
const QUEUE_FILES: &str = "/store/consumequeue";

fn running_on(machine: Machine) -> (Machine, Store) {
    let store = machine.open(options());
    store.set_state("vote", Some(b"1")).unwrap();
    append(&store, 0..SAVED);
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    append(&store, SAVED..OLD);
    store.flush().unwrap();
    (machine, store)
}

fn running() -> (Machine, Store) {
    running_on(Machine::default())
}

fn open_reader(machine: &Machine) -> Store {
    machine.open(bare_options().read_only(true))
}

/// Checks that a store appends without its missing directory, and has all messages with it.
#[track_caller]
fn check_continues(machine: &Machine) {
    let store = machine.open(bare_options());
    append(&store, OLD..ALL);
    bring_back(machine, &store);
    store.wait_indexed().unwrap();
    machine.probe_after(&store, 1000);
    check_whole(&machine.mem, &store, ALL);
}

#[test]
fn a_reader_does_not_take_a_missing_record_for_the_end() {
    let (machine, store) = running();
    let machine = without(machine.mem.kill(), &active_directory(&store));
    let reader = open_reader(&machine);
    assert_eq!(reader.state("vote").unwrap().unwrap(), b"1");
    assert!(!survivors(&reader).numbers.is_empty());
    let end = reader.bounds(TOPIC, 0).unwrap().unwrap().max;
    let backup = Store::open_on(machine.mem.clone(), fixed_clock(), "/backup", bare_options());
    let errors = [
        reader.read(TOPIC, 0, end, ReadLimits::new()).unwrap_err(),
        reader.read("new", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap_err(),
        reader.query(TOPIC, "key", &KeyQuery::new()).unwrap_err(),
        copy(&reader, &backup.unwrap()).unwrap_err(),
    ];
    for error in errors {
        assert_eq!(error.kind(), ErrorKind::Offline);
        assert_eq!(error.path(), Some(active_directory(&store).as_path()));
    }
}

#[test]
fn a_reader_that_opens_after_a_crash_follows_whatever_happens_next() {
    let (first, _store) = running();
    for dir in DIRS.map(Path::new) {
        // The disk returns without a writer, or before one.
        let machine = without(first.mem.kill(), dir);
        let readers = [open_reader(&machine), open_reader(&machine)];
        machine.end_faults();
        readers[0].refresh().unwrap();
        check(&readers[0], 0..OLD);
        let writer = machine.open(bare_options());
        append(&writer, OLD..ALL);
        for reader in &readers {
            reader.refresh().unwrap();
            check(reader, 0..ALL);
        }

        for is_abandoned in [false, true] {
            let machine = without(first.mem.kill(), dir);
            let reader = open_reader(&machine);
            let writer = machine.open(bare_options());
            if is_abandoned {
                writer.remove_directory(dir).unwrap();
            }
            append(&writer, OLD..ALL);
            reader.refresh().unwrap();
            assert_eq!(survivors(&reader).numbers, survivors(&writer).numbers);
            let end = writer.bounds(TOPIC, 0).unwrap().unwrap().max;
            assert!(reader.read(TOPIC, 0, end, ReadLimits::new()).unwrap().is_empty());
        }
    }
}

#[test]
fn a_store_without_its_queues_opens_without_a_directory() {
    let (first, store) = running();
    let killed = first.mem.kill();
    store.close().unwrap();
    for mem in [&killed, &first.mem] {
        for (dir, lost) in DIRS.into_iter().flat_map(|dir| [(dir, ""), (dir, "orders/1")]) {
            let machine = without(mem.kill(), Path::new(dir));
            let intact = survivors(&machine.open(bare_options())).numbers;
            let machine = without(mem.kill(), Path::new(dir));
            machine.mem.lose(&Path::new(QUEUE_FILES).join(lost));
            assert_eq!(survivors(&machine.open(bare_options())).numbers, intact, "{dir}");
            check_continues(&machine);
        }
    }
}

#[test]
fn jobs_that_a_backfill_has_skipped_are_delivered_when_their_disk_is_back() {
    // An opening cannot afford to index anything.
    let (first, _store) =
        running_on(Machine::with_limits(Limits { replay_bytes: 1, ..Limits::DEFAULT }));
    for dir in DIRS.map(Path::new) {
        let machine = without(first.mem.kill(), dir);
        machine.mem.lose(Path::new(QUEUE_FILES));
        let store = machine.open(bare_options());
        append(&store, OLD..ALL);
        let machine = without(machine.mem.kill(), dir);
        let store = machine.open(bare_options());
        let workers = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
        let (early, _) = finish_jobs(&workers);
        assert!((ALL - OLD..ALL).contains(&early));
        bring_back(&machine, &store);
        store.run(Task::Scrub).unwrap();
        machine.probe_after(&store, 1000);
        assert_eq!(finish_jobs(&workers).0, ALL - early);
        check_whole(&machine.mem, &store, ALL);
    }
}

/// Continues without the queues and the active directory, and reopens the store with that.
fn reopened_after_backfill(limits: Limits, is_read_only: bool) -> (Machine, Store) {
    let (first, store) = running_on(Machine::with_limits(limits));
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    // The last segment gets records on both sides of the checkpoint.
    append(&store, OLD..OLD + 1);
    let dir = active_directory(&store);
    let machine = without(first.mem.kill(), &dir);
    machine.mem.lose(Path::new(QUEUE_FILES));
    let store = machine.open(bare_options());
    store.wait_indexed().unwrap();
    append(&store, OLD + 1..ALL);
    store.close().unwrap();
    machine.end_faults();
    machine.mem.set_read_only(&dir, is_read_only);
    let store = machine.open(bare_options());
    (machine, store)
}

#[test]
fn an_opening_indexes_what_a_backfill_has_skipped_on_a_read_only_disk() {
    let (_machine, store) = reopened_after_backfill(Limits::DEFAULT, true);
    // Unlike `check`, this does not wait for the index.
    let count: usize = (0..QUEUES).map(|queue| numbers(&store, queue).unwrap().len()).sum();
    assert_eq!(count, ALL as usize);
}

#[test]
fn waiting_for_the_index_closes_a_bridge_after_a_skipped_range() {
    for is_read_only in [false, true] {
        // An opening cannot afford to index anything.
        let limits = Limits { replay_bytes: 1, ..Limits::DEFAULT };
        let (_machine, store) = reopened_after_backfill(limits, is_read_only);
        check(&store, 0..ALL);
    }
}

#[test]
fn waiting_for_the_index_completes_what_the_scrub_has_begun() {
    let limits = Limits { replay_bytes: 1, ..Limits::DEFAULT };
    let (_machine, store) = reopened_after_backfill(limits, false);
    store.run(Task::Probe).unwrap();
    store.run(Task::Scrub).unwrap();
    check(&store, 0..ALL);
}

#[test]
fn a_hand_over_closes_a_bridge_after_a_skipped_range() {
    let limits = Limits { replay_bytes: 1, ..Limits::DEFAULT };
    let (_machine, store) = reopened_after_backfill(limits, false);
    store.hand_over().unwrap();
}

/// Calls `test` for each older segment, with a store that has continued without it and without
/// the queues. Its disk is back and sound, but the segment is still listed as damaged.
fn with_outdated_damage(test: impl Fn(&Store)) {
    let count = running().1.segments().unwrap().len();
    let cases = [(false, false), (false, true), (true, false), (true, true)];
    for (number, (has_bridge_first, is_reopened)) in
        (0..count - 1).flat_map(|number| cases.map(|case| (number, case)))
    {
        let (first, store) = running();
        store.wait_indexed().unwrap();
        let path = store.segments().unwrap().remove(number).path;
        let bad_sector = Some((path.clone(), 0));
        first.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
        assert!(!survivors(&store).errors.is_empty());
        first.probe_after(&store, 1000);
        let machine = without(first.mem.kill(), path.parent().unwrap());
        if has_bridge_first {
            machine.open(bare_options()).close().unwrap();
        }
        machine.mem.lose(Path::new(QUEUE_FILES));
        let mut store = machine.open(bare_options());
        append(&store, OLD..ALL);
        if is_reopened {
            store.close().unwrap();
            machine.end_faults();
            store = machine.open(bare_options());
        } else {
            bring_back(&machine, &store);
        }
        test(&store);
    }
}

#[test]
fn waiting_for_the_index_covers_a_skipped_range_that_is_no_longer_damaged() {
    with_outdated_damage(|store| check(store, 0..ALL));
}

#[test]
fn outdated_damage_lets_no_reader_pass_a_message_before_a_bridge() {
    with_outdated_damage(|store| {
        let found = survivors(store);
        let count = found.numbers.len() + found.errors.len();
        assert!(count >= ALL as usize, "{:?}, {} errors", found.numbers, found.errors.len());
    });
}

#[test]
fn messages_that_a_backfill_has_skipped_can_be_abandoned_and_restored() {
    let (first, store) = running();
    store.backup("/backup").unwrap();
    for dir in DIRS.map(Path::new) {
        let machine = without(first.mem.kill(), dir);
        machine.mem.lose(Path::new(QUEUE_FILES));
        let store = machine.open(bare_options());
        store.remove_directory(dir).unwrap();
        let left = survivors(&store);
        assert!(left.errors.is_empty(), "{:?}", left.errors);
        let lost: u64 = store.losses().unwrap().iter().map(|loss| loss.messages).sum();
        assert!(lost >= u64::from(OLD) - left.numbers.len() as u64);
        append(&store, OLD..ALL);
        store.restore("/backup").unwrap();
        check(&store, 0..ALL);
    }
}

#[test]
fn a_crash_may_interrupt_the_rebuild_of_the_queues() {
    let (first, _store) = running();
    for nth in (1..).step_by(11) {
        let mem = Arc::new(first.mem.kill());
        mem.lose(Path::new(QUEUE_FILES));
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        disk.fail_from(nth);
        let opened = open(&disk, bare_options());
        check_continues(&without(
            mem.crash(&mut || nth % 2 == 0),
            Path::new(DIRS[nth as usize % 3]),
        ));
        if opened.is_ok() {
            return;
        }
    }
}

#[test]
fn a_crash_may_interrupt_the_shortening_of_the_queue_files() {
    let first = Machine::with_limits(Limits { queue_weight: 1 << 16, ..Limits::DEFAULT });
    let store = first.open(options());
    for _ in 0..5 {
        store.append(&Message::new("expired", 0, &[0; 3000])).unwrap();
    }
    trim_all(&store);
    append(&store, 0..OLD);
    store.close().unwrap();
    let has_short_files =
        |mem: &MemDisk| files(mem, Path::new(QUEUE_FILES)).iter().any(|(_, len)| *len < 400);
    for nth in (1..).step_by(37) {
        let machine = without(first.mem.kill(), Path::new("/none"));
        let store = machine.open(bare_options());
        store.configure(&Options::new().capacity(4 << 20)).unwrap();
        machine.disk.fail_from(nth);
        drop(store.clean(None));
        let mem = machine.mem.crash(&mut || nth % 2 == 0);
        check_continues(&without(mem, Path::new(DIRS[nth as usize % 3])));
        if machine.disk.fired().is_empty() {
            assert!(has_short_files(&machine.mem));
            return;
        }
    }
}

/// A disk fails a flush, and its segment moves to another one.
#[test]
fn a_reader_needs_the_disk_of_the_copy_but_not_the_one_that_has_failed() {
    let (first, store) = running();
    let failed = active_directory(&store);
    first.disk.kill_disk(&failed);
    append(&store, OLD..OLD + 1);
    store.flush().unwrap();
    assert!(!survivors(&open_reader(&without(first.mem.kill(), &failed))).numbers.is_empty());
    let machine = without(first.mem.kill(), &active_directory(&store));
    let opened = open(&machine.disk, bare_options().read_only(true));
    known_limit("crash-and-two-disks-stop-appends", opened.is_ok());
    assert_eq!(opened.unwrap_err().path(), Some(active_directory(&store).as_path()));
}

#[test]
fn a_store_without_its_queues_and_their_table_needs_all_disks() {
    let (first, store) = running();
    let dir = active_directory(&store);
    let machine = without(first.mem.kill(), &dir);
    machine.mem.lose(Path::new(QUEUE_FILES));
    machine.mem.lose(&Path::new(ROOT).join(".spanlog/queues"));
    let opened = open(&machine.disk, bare_options());
    known_limit("crash-and-two-disks-stop-appends", opened.is_ok());
    assert_eq!(opened.unwrap_err().path(), Some(dir.as_path()));
}

#[test]
fn a_store_that_could_not_write_its_entries_opens_without_a_directory() {
    let (first, store) = running();
    let over_quota = vec![QUEUE_FILES.into()];
    first.disk.set_conditions(Conditions { over_quota, ..Conditions::default() });
    store.append(&Message::new("new", 0, b"")).unwrap();
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    for dir in DIRS.map(Path::new) {
        check_continues(&without(first.mem.kill(), dir));

        // The root is still full.
        let machine = without(first.mem.kill(), dir);
        let over_quota = vec![QUEUE_FILES.into()];
        let unmounted = Some(dir.to_owned());
        machine.disk.set_conditions(Conditions { over_quota, unmounted, ..Conditions::default() });
        append(&machine.open(bare_options()), OLD..ALL);
        let store = machine.open(bare_options());
        assert!(store.append(&Message::new("new", 0, b"")).unwrap().queue_offset.get() > 0);
        store.close().unwrap();
        machine.end_faults();
        check(&machine.open(bare_options()), 0..ALL);
    }
}

#[test]
fn a_crash_may_interrupt_the_removal_of_another_directory() {
    let (first, store) = running();
    let dead = active_directory(&store);
    let others: Vec<_> = DIRS.into_iter().map(Path::new).filter(|dir| *dir != dead).collect();
    for is_missing_at_opening in [false, true] {
        for nth in (1..).step_by(7) {
            let machine = without(first.mem.kill(), &dead);
            if !is_missing_at_opening {
                machine.end_faults();
            }
            let store = machine.open(bare_options());
            machine.shut_down(&dead);
            machine.disk.fail_from(nth);
            let is_done = store.remove_directory(&dead).is_ok() && machine.disk.fired().is_empty();
            for dir in &others {
                let machine = without(machine.mem.crash(&mut || nth % 2 == 0), dir);
                machine.shut_down_all(&[dead.clone(), dir.into()]);
                match open(&machine.disk, bare_options()) {
                    Ok(store) => {
                        let offset = try_append(&store, OLD).unwrap().queue_offset;
                        assert!(offset.get() >= u64::from(OLD / QUEUES));
                    }
                    // The last segment has left one disk for the other.
                    Err(error) => {
                        known_limit("crash-and-two-disks-stop-appends", is_missing_at_opening);
                        assert!(error.to_string().contains(dead.to_str().unwrap()), "{error}");
                    }
                }
            }
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn a_backup_needs_no_active_disk_after_its_first_append() {
    let source = open(&Arc::new(MemDisk::new()), options()).unwrap();
    append(&source, 0..OLD - 1);
    let changes: [fn(&Store); 2] = [|_| {}, |store| store.set_state("vote", Some(b"1")).unwrap()];
    for change in changes {
        let machine = Machine::default();
        let backup = machine.open(options());
        copy(&source, &backup).unwrap();
        backup.close().unwrap();
        let store = machine.open(bare_options());
        change(&store);
        append(&store, OLD - 1..OLD);
        check_continues(&without(machine.mem.kill(), &active_directory(&store)));
    }
}

/// On two disks, the one with a new segment also has the mirror of the previous one.
#[test]
fn a_store_with_mirrors_opens_although_no_disk_has_room_for_a_segment() {
    let machine = Machine::default();
    let options = bare_options().directory(DIRS[0]).directory(DIRS[1]);
    let store = machine.open(options.redundancy(Redundancy::Mirror));
    append(&store, 0..5);
    store.flush().unwrap();
    let first = active_directory(&store);
    append(&store, 5..20);
    let dead = active_directory(&store);
    let machine = without(machine.mem.kill(), &dead);
    // A full root keeps none.
    machine.mem.lose(&Path::new(ROOT).join(".spanlog/ceilings"));
    let over_quota = vec![first];
    let unmounted = Some(dead.clone());
    machine.disk.set_conditions(Conditions { over_quota, unmounted, ..Conditions::default() });
    let store = machine.open(bare_options());
    let count = (0..QUEUES).map(|queue| numbers(&store, queue).unwrap().len() as u32).sum();
    assert!(count >= 5);
    assert_eq!(try_append(&store, count).unwrap_err().kind(), ErrorKind::Full);
    machine.set_unmounted(Some(&dead));
    machine.probe_after(&store, 60_000);
    append(&store, count..30);
    bring_back(&machine, &store);
    check(&store, 0..30);
}

/// A backup flushes the segments itself, but not their mirrors.
#[test]
fn a_backup_that_is_ahead_of_a_mirror_is_not_taken_for_a_foreign_one() {
    for (count, segments) in [(8, 1), (20, 2)] {
        println!("{segments} segments");
        let machine = Machine::default();
        let store = machine.open(options().redundancy(Redundancy::Mirror));
        append(&store, 0..5);
        store.flush().unwrap();
        append(&store, 5..count);
        assert_eq!(store.segments().unwrap().len(), segments);
        let backup = open(&Arc::new(MemDisk::new()), bare_options()).unwrap();
        copy(&open_reader(&machine), &backup).unwrap();

        let bad_sector = Some((store.segments().unwrap().remove(0).path, 0));
        machine.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
        let error = copy(&open_reader(&machine), &backup).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Offline, "{error}");

        machine.end_faults();
        append(&store, count..count + 1);
        copy(&open_reader(&machine), &backup).unwrap();
        check(&backup, 0..count + 1);
    }
}
