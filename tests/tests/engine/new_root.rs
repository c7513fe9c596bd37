//! A new root gets the registry, the options and the queue ends from the other disks.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::{Role, Thresholds};
use spanlog::embedding::{Next, Task};
use spanlog::internal::Limits;
use spanlog::internal::disk::{Access, Disk, MemDisk};
use spanlog::repair::StoreCopy;
use spanlog::report::Usage;
use spanlog::{CursorOptions, ErrorKind, Message, Options, Store};
use spanlog_tests::fault_disk::{Failure, Fault, FaultDisk, Operation};
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::scheduler::Delay;
use spanlog_tests::simulation::alarm;
use spanlog_tests::small_store::{ROOT, append, bare_options, check, open, options, survivors};

use crate::known_faults::{copy, trim_all};

const MONTH: Duration = Duration::from_secs(30 * 86_400);
const CAPACITY: u64 = 64 << 20;

fn running() -> (Machine, Store) {
    let machine = Machine::default();
    let store = machine.open(options());
    store.append(&Message::new("rare", 0, b"")).unwrap();
    append(&store, 0..60);
    store.flush().unwrap();
    store.run(Task::Probe).unwrap();
    (machine, store)
}

/// Returns the disks after a power failure that has destroyed the root.
fn without_root(machine: &Machine) -> Arc<MemDisk> {
    let disk = Arc::new(machine.mem.crash(&mut || false));
    disk.lose(Path::new(ROOT));
    disk
}

#[test]
fn options_roles_and_expired_queues_return_although_the_first_attempt_is_interrupted() {
    let (machine, store) = running();
    store.trim(store.watermarks().unwrap().appended).unwrap();
    store.run(Task::Checkpoint).unwrap();
    store.configure(&Options::new().retention(MONTH)).unwrap();
    store.set_role("/d2", Role::Retiring).unwrap();
    for nth in 1..150 {
        let mem = without_root(&machine);
        let failing = Arc::new(FaultDisk::new(mem.clone()));
        failing.fail_from(nth);
        drop(open(&failing, options().adopt(true)));
        let store = open(&Arc::new(mem.crash(&mut || false)), options().adopt(true)).unwrap();
        assert_eq!(store.options().retention, MONTH);
        assert_eq!(store.disks().unwrap()[2].role, Role::Retiring);
        assert_eq!(store.append(&Message::new("rare", 0, b"")).unwrap().queue_offset.get(), 1);
    }
}

#[test]
fn a_disk_that_has_missed_a_change_does_not_undo_it() {
    let (machine, store) = running();
    machine.set_unmounted(Some(Path::new("/d0")));
    machine.clock.advance(-60_000);
    store.configure(&Options::new().retention(MONTH)).unwrap();
    let store = open(&without_root(&machine), options().adopt(true)).unwrap();
    assert_eq!(store.options().retention, MONTH);
}

/// The log would end early, and its offsets would be assigned again.
#[test]
fn a_directory_that_is_left_out_is_named() {
    let (machine, _store) = running();
    let disk = without_root(&machine);
    let error =
        open(&disk, bare_options().directory("/d0").directory("/d1").adopt(true)).unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Offline, Some(Path::new("/d2"))));
    check(&open(&disk, options().adopt(true)).unwrap(), 0..60);
}

#[test]
fn abandoned_segments_stay_abandoned() {
    let (machine, store) = running();
    store.wait_indexed().unwrap();
    machine.shut_down(Path::new("/d1"));
    store.remove_directory("/d1").unwrap();
    let left = survivors(&store).numbers;
    let rest = bare_options().directory("/d0").directory("/d2");
    let store = open(&without_root(&machine), rest.adopt(true)).unwrap();
    assert_eq!(survivors(&store).numbers, left);
    assert!(!store.losses().unwrap()[0].is_offline);
}

#[test]
fn a_corrupt_registry_is_reported_and_restored() {
    let (machine, store) = running();
    store.set_role("/d2", Role::Retiring).unwrap();
    machine.mem.flip(&Path::new(ROOT).join(".spanlog/store"), 0, 1).unwrap();
    assert!(alarm(&store.inspect().unwrap()).is_some());
    let store = open(&Arc::new(machine.mem.kill()), options().adopt(true)).unwrap();
    assert_eq!(store.disks().unwrap()[2].role, Role::Retiring);
}

#[test]
fn manifests_are_only_written_if_they_change() {
    let (machine, store) = running();
    store.close().unwrap();
    let writes = machine.disk.count(Operation::SetLabel);
    let store = machine.open(options());
    append(&store, 60..120);
    store.run(Task::Probe).unwrap();
    assert_eq!(machine.disk.count(Operation::SetLabel), writes);
    // They get the new end of the log, once.
    store.close().unwrap();
    machine.open(options()).close().unwrap();
    assert_eq!(machine.disk.count(Operation::SetLabel), writes + DIRS.len() as u64);
}

#[test]
fn a_store_on_one_disk_has_no_manifest() {
    let disk = Arc::new(MemDisk::new());
    open(&disk, bare_options()).unwrap().close().unwrap();
    assert_eq!(disk.manifest(&Path::new(ROOT).join("commitlog")).unwrap(), None);
}

/// Retention has deleted the record of the change.
#[test]
fn a_large_state_is_rebuilt_from_the_other_disks() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    store.set_state("vote", Some(&[1; 3000])).unwrap();
    append(&store, 0..60);
    trim_all(&store);
    store.close().unwrap();
    disk.lose(&Path::new(ROOT).join(".spanlog"));
    let value = open(&disk, options().adopt(true)).unwrap().state("vote").unwrap();
    assert!(value.is_some());
}

/// Seed 14001507.
#[test]
fn state_that_was_set_after_the_last_append_is_rebuilt() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..3);
    store.set_state("vote", Some(b"1")).unwrap();
    store.close().unwrap();
    disk.lose(&Path::new(ROOT).join(".spanlog/journal"));
    let value = open(&disk, bare_options()).unwrap().state("vote").unwrap();
    assert!(value.is_some());
}

#[test]
fn a_new_root_knows_the_ends_of_many_expired_queues() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    for queue in 0..400 {
        store.append(&Message::new("rare", queue, b"")).unwrap();
    }
    append(&store, 0..60);
    trim_all(&store);
    store.close().unwrap();
    disk.lose(Path::new(ROOT));
    let store = open(&disk, options().adopt(true)).unwrap();
    let receipt = store.append(&Message::new("rare", 0, b"")).unwrap();
    assert!(receipt.queue_offset.get() == 1);
}

#[test]
fn more_lost_ranges_return_than_a_manifest_holds() {
    let (machine, store) = running();
    append(&store, 60..18_000);
    store.flush().unwrap();
    store.wait_indexed().unwrap();
    machine.shut_down(Path::new("/d1"));
    store.remove_directory("/d1").unwrap();
    store.run(Task::Checkpoint).unwrap();
    let lost =
        |store: &Store| Vec::from_iter(store.losses().unwrap().iter().map(|one| one.messages));
    assert!(
        machine.mem.read(&Path::new(ROOT).join(".spanlog/store")).unwrap().unwrap().len() > 4096
    );

    let rest = bare_options().directory("/d0").directory("/d2");
    assert_eq!(lost(&open(&without_root(&machine), rest.adopt(true)).unwrap()), lost(&store));
}

#[test]
fn the_root_may_die_with_a_process_that_is_writing_a_batch() {
    let (machine, store) = running();
    append(&store, 60..90);
    let batch = [Message::new("rare", 0, b"one"), Message::new("rare", 0, b"two")];
    let position = store.append_many(&batch).unwrap().position;
    let last = store.segments().unwrap().pop().unwrap();
    let disk = Arc::new(machine.mem.kill());
    disk.open(&last.path, Access::Write).unwrap().write_at(position - last.base, &[0; 8]).unwrap();
    disk.lose(Path::new(ROOT));
    assert_eq!(open(&disk, options().adopt(true)).unwrap().recovery().end, position);
}

#[test]
fn a_new_root_flushes_what_a_killed_process_has_left() {
    let (machine, store) = running();
    append(&store, 60..120);
    let disk = Arc::new(machine.mem.kill());
    disk.lose(Path::new(ROOT));
    let store = open(&disk, options().adopt(true)).unwrap();
    append(&store, 120..121);
    store.flush().unwrap();
    check(&open(&Arc::new(disk.crash(&mut || false)), options()).unwrap(), 0..121);
}

#[test]
fn a_process_that_appends_no_message_keeps_its_state_in_the_log() {
    let (machine, store) = running();
    store.set_state("early", Some(b"1")).unwrap();
    append(&store, 60..120);
    store.close().unwrap();
    let store = machine.open(options());
    trim_all(&store);
    store.set_state("late", Some(b"2")).unwrap();
    store.close().unwrap();
    let store = open(&without_root(&machine), options().adopt(true)).unwrap();
    assert!(store.state("early").unwrap().is_some() && store.state("late").unwrap().is_some());
}

/// Only its last step tells the journal of a backup what it is.
#[test]
fn an_interrupted_backup_appends_no_changes_of_its_own() {
    let (_machine, source) = running();
    let machine = Machine::with_limits(Limits { step_bytes: 4096, ..Limits::DEFAULT });
    StoreCopy::new(&source, &machine.open(options())).unwrap().step().unwrap();
    let target = machine.open(options());
    let end = target.watermarks().unwrap().appended;
    target.trim(end).unwrap();
    target.close().unwrap();
    assert_eq!(machine.open(options()).watermarks().unwrap().appended, end);
}

#[test]
fn manifests_that_cannot_be_read_at_first_keep_their_content() {
    let (machine, store) = running();
    store.close().unwrap();
    let before = machine.mem.manifest(Path::new("/d0")).unwrap();
    let store = machine.open(options());
    let operation = Some(Operation::Label);
    machine.disk.fail(Fault { operation, nth: 1, failure: Failure::Descriptor, persistent: true });
    store.run(Task::Checkpoint).unwrap();
    store.run(Task::Probe).unwrap();
    machine.end_faults();
    store.close().unwrap();
    assert_eq!(machine.mem.manifest(Path::new("/d0")).unwrap(), before);
}

#[test]
fn reserved_offsets_outlive_each_of_their_files_in_turn() {
    let (_machine, source) = running();
    trim_all(&source);
    let mut disk = Arc::new(MemDisk::new());
    let mut store = open(&disk, bare_options()).unwrap();
    copy(&source, &store).unwrap();
    for name in ["floors", "floors-copy", "floors"] {
        disk = Arc::new(disk.kill());
        for name in [name, "queues"] {
            disk.lose(&Path::new(ROOT).join(".spanlog").join(name));
        }
        store = open(&disk, bare_options()).unwrap();
        store.run(Task::Checkpoint).unwrap();
    }
    assert_eq!(store.append(&Message::new("rare", 0, b"")).unwrap().queue_offset.get(), 1);
}

#[test]
fn a_new_root_knows_the_end_of_a_queue_wherever_its_deletion_is_interrupted() {
    for nth in 1.. {
        let (machine, store) = running();
        machine.disk.fail_from(nth);
        drop(store.trim(store.watermarks().unwrap().appended));
        let disk = Arc::new(machine.mem.kill());
        disk.lose(Path::new(ROOT));
        let store = open(&disk, options().adopt(true)).unwrap();
        assert_eq!(store.append(&Message::new("rare", 0, b"")).unwrap().queue_offset.get(), 1);
        if machine.disk.fired().is_empty() {
            break;
        }
    }
}

#[test]
fn the_root_may_die_in_a_power_failure() {
    let (machine, store) = running();
    machine.clock.advance(60_000);
    append(&store, 60..120);
    for seed in 0..100 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let disk = Arc::new(machine.mem.crash(&mut || rng.u8(..4) > 0));
        disk.lose(Path::new(ROOT));
        let store = open(&disk, options().adopt(true)).unwrap();
        check(&store, 0..(survivors(&store).numbers.len() as u32).max(60));
    }
}

#[test]
fn a_new_root_does_not_take_an_old_hole_for_a_torn_end() {
    let (machine, store) = running();
    machine.clock.advance(60_000);
    append(&store, 60..61);
    store.flush().unwrap();
    let disk = without_root(&machine);
    let path = store.segments().unwrap().remove(1).path;
    disk.open(&path, Access::Write).unwrap().write_at(1024, &[0; 512]).unwrap();
    assert_eq!(open(&disk, options().adopt(true)).unwrap_err().kind(), ErrorKind::Corrupt);
}

#[test]
fn a_new_root_does_not_take_a_hole_in_a_closed_log_for_a_torn_end() {
    let (machine, store) = running();
    let path = store.segments().unwrap().remove(1).path;
    store.close().unwrap();
    let disk = without_root(&machine);
    disk.corrupt(&path, 1024, &[0; 512]).unwrap();
    assert_eq!(open(&disk, options().adopt(true)).unwrap_err().kind(), ErrorKind::Corrupt);
}

#[test]
fn a_store_that_refuses_appends_keeps_its_state_in_the_log() {
    let (machine, store) = running();
    store.set_state("vote", Some(b"1")).unwrap();
    append(&store, 60..120);
    for dir in DIRS {
        store.set_usage(dir, Usage::new(99 << 30, 1 << 30)).unwrap();
    }
    trim_all(&store);
    assert_eq!(store.append(&Message::new("rare", 0, b"")).unwrap_err().kind(), ErrorKind::Full);
    let store = open(&without_root(&machine), options().adopt(true)).unwrap();
    assert!(store.state("vote").unwrap().is_some());
}

#[test]
fn a_store_that_is_full_at_each_deletion_keeps_its_state_in_the_log() {
    let (machine, store) = running();
    store.set_state("vote", Some(b"1")).unwrap();
    let fill_to = |used: u64| {
        for dir in DIRS {
            store.set_usage(dir, Usage::new(used << 30, (100 - used) << 30)).unwrap();
        }
    };
    for _ in 0..6 {
        fill_to(1);
        append(&store, 0..40);
        fill_to(99);
        trim_all(&store);
    }
    let store = open(&without_root(&machine), options().adopt(true)).unwrap();
    assert!(store.state("vote").unwrap().is_some());
}

/// Returns true if cleaning stops writing, in a store that stays above `force`.
fn comes_to_rest(refuse_free_bytes: u64, state_bytes: usize, jobs: &[usize]) -> bool {
    let (machine, store) = running();
    store.set_state("vote", Some(&vec![1; state_bytes])).unwrap();
    let _cursor = store.cursor("jobs", "workers", CursorOptions::new()).unwrap();
    for &len in jobs {
        store.append(&Message::new("jobs", 0, &vec![1; len])).unwrap();
    }
    let thresholds =
        Thresholds::new().force_free_bytes(CAPACITY - 1).refuse_free_bytes(refuse_free_bytes);
    store.configure(&Options::new().capacity(CAPACITY).thresholds(thresholds)).unwrap();
    let ends = [(); 4].map(|()| {
        machine.probe_after(&store, 60_000);
        store.flush().unwrap();
        store.wait_indexed().unwrap();
        (0..40).find(|_| store.run(Task::Clean).unwrap() != Next::Again);
        store.watermarks().unwrap().appended
    });
    ends[2] == ends[3]
}

#[test]
fn snapshots_and_moves_come_to_an_end_in_a_store_that_is_short_of_space() {
    let rows: [(usize, &[usize]); 4] =
        [(1800, &[2000]), (1200, &[1500, 300]), (1900, &[1900]), (1800, &[500, 1500])];
    for refuse_free_bytes in [1 << 20, CAPACITY - 1] {
        for (state_bytes, jobs) in rows {
            assert!(comes_to_rest(refuse_free_bytes, state_bytes, jobs), "{jobs:?}");
        }
    }
}

#[test]
fn a_manifest_that_a_frozen_disk_writes_late_does_not_undo_a_later_one() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(options());
    append(&store, 0..60);
    store.flush().unwrap();
    store.run(Task::Probe).unwrap();
    scheduler.set_delay(Some(Delay::Frozen("/d0".into())));
    for nth in [1, 2] {
        machine.disk.fail_nth(Operation::SetLabel, nth, Failure::Full);
    }
    store.set_role("/d2", Role::Retiring).unwrap();
    store.set_role("/d2", Role::ReadWrite).unwrap();
    scheduler.set_delay(None);
    let store = open(&without_root(&machine), options().adopt(true)).unwrap();
    assert_eq!(store.disks().unwrap()[2].role, Role::ReadWrite);
}

#[test]
fn a_new_root_knows_the_ends_of_many_queues_that_a_command_has_trimmed() {
    assert_eq!(crate::limits::next_offset_in_a_new_root(|_| {}), 1);
}
