//! One disk of a store is restored from a snapshot, and the log was truncated in between
//! (`docs/design/redundancy.md`).

use std::ops::Range;
use std::path::Path;

use spanlog::Store;
use spanlog::config::Redundancy;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::report::Protection;
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::small_store::{ROOT, append, check, files, open, options, survivors};

use crate::active_disk::{active_directory, check_sound};
use crate::mirrors::{GRACE_MS, mirror_files, mount_of, protection, restarted, settle};

/// The messages before the truncation fill about three segments.
const KEPT: u32 = 40;
/// The first truncated message. Each one has the queue and the length of the one that replaces it,
/// so the consume queues fit both.
const TRUNCATED: u32 = KEPT + 21_000;

/// Gives the disk at `mount` the files that it has in a `snapshot`, and no others.
pub fn restore_disk(disk: &MemDisk, snapshot: &MemDisk, mount: &str) {
    files(disk, Path::new(mount)).iter().for_each(|(path, _)| disk.lose(path));
    for (path, _) in files(snapshot, Path::new(mount)) {
        disk.write(&path, &snapshot.read(&path).unwrap().unwrap());
    }
}

/// Runs the background steps until after the grace period.
fn rebuild(machine: &Machine, store: &Store) {
    settle(machine, store);
    machine.clock.advance(GRACE_MS);
    settle(machine, store);
}

/// Returns a store in which the messages up to `end` have replaced 80 others, and its disks before
/// that.
fn with_second_history(redundancy: Redundancy, end: u32) -> (Machine, Store, MemDisk) {
    let machine = Machine::default();
    let store = machine.open(options().redundancy(redundancy));
    append(&store, 0..KEPT);
    let position = store.watermarks().unwrap().appended;
    append(&store, TRUNCATED..TRUNCATED + 80);
    store.close().unwrap();
    let snapshot = machine.mem.kill();
    Store::truncate_on(machine.disk.clone(), ROOT, &options(), position).unwrap();
    let store = machine.open(options());
    append(&store, KEPT..end);
    store.flush().unwrap();
    settle(&machine, &store);
    (machine, store, snapshot)
}

/// Checks that a store has the `expected` messages, also after a scrub, and protects them again.
fn check_recovers(machine: &Machine, store: &Store, expected: Range<u32>) {
    check(store, expected.clone());
    store.scrub().unwrap();
    append(store, expected.end..expected.end + 20);
    store.flush().unwrap();
    rebuild(machine, store);
    assert_eq!(protection(store), Protection::Protected);
    check(store, expected.start..expected.end + 20);
    store.close().unwrap();
    check_sound(&machine.mem);
}

/// The log ends where it was truncated, before the end of the snapshot, or after that.
#[test]
fn a_disk_from_a_snapshot_keeps_no_segment_of_another_history() {
    use Redundancy::{Mirror, Parity};
    for (redundancy, end) in [(Mirror, KEPT), (Mirror, 80), (Mirror, 160), (Parity, 160)] {
        let (closed, store, snapshot) = with_second_history(redundancy, end);
        let killed = closed.mem.kill();
        store.close().unwrap();
        for (dir, disks) in DIRS.into_iter().flat_map(|dir| [(dir, &*closed.mem), (dir, &killed)]) {
            println!("{redundancy}, {end} messages, {dir}");
            let machine = restarted(&closed, disks.kill());
            restore_disk(&machine.mem, &snapshot, dir);
            check(&machine.open(options().read_only(true)), 0..end);
            check_sound(&machine.mem);
            check_recovers(&machine, &machine.open(options()), 0..end);
        }
    }
}

#[test]
fn an_open_store_takes_back_no_segment_of_another_history() {
    for redundancy in [Redundancy::Mirror, Redundancy::Parity] {
        for (dir, is_reviewed) in DIRS.into_iter().flat_map(|dir| [(dir, false), (dir, true)]) {
            println!("{redundancy}, {dir}, reviewed: {is_reviewed}");
            let (machine, store, snapshot) = with_second_history(redundancy, 160);
            machine.set_unmounted(Some(Path::new(dir)));
            machine.probe_after(&store, 1000);
            if is_reviewed {
                settle(&machine, &store);
            }
            restore_disk(&machine.mem, &snapshot, dir);
            machine.end_faults();
            machine.probe_after(&store, 11_000);
            settle(&machine, &store);
            check_recovers(&machine, &store, 0..160);
        }
    }
}

/// No probe has seen an outage. Only the failure of the open mirror has its disk reviewed.
#[test]
fn an_open_store_leaves_an_outdated_file_that_it_still_uses() {
    let (machine, store, snapshot) = with_second_history(Redundancy::Mirror, 160);
    let mut mirrors = mirror_files(machine.mem.as_ref()).into_iter();
    let partial = mirrors.find(|path| path.extension().is_some_and(|one| one == "part")).unwrap();
    restore_disk(&machine.mem, &snapshot, mount_of(&partial).to_str().unwrap());
    append(&store, 160..161);
    store.flush().unwrap();
    settle(&machine, &store);
    assert!(
        store.segments().unwrap().iter().all(|one| machine.mem.stat(&one.path).unwrap().is_some())
    );
    check(&store, 0..161);
}

#[test]
fn the_old_file_of_a_failover_does_not_take_the_place_of_its_outdated_copy() {
    let machine = Machine::default();
    let store = machine.open(options().redundancy(Redundancy::Mirror));
    append(&store, 0..3);
    store.flush().unwrap();
    let failed = active_directory(&store);
    machine.shut_down(&failed);
    append(&store, 3..5);
    store.flush().unwrap();
    settle(&machine, &store);
    let copy = active_directory(&store);
    store.close().unwrap();
    let snapshot = machine.mem.kill();
    machine.set_unmounted(Some(&failed));
    let store = machine.open(options());
    append(&store, 5..KEPT);
    store.close().unwrap();
    machine.end_faults();
    restore_disk(&machine.mem, &snapshot, copy.to_str().unwrap());
    check_recovers(&machine, &machine.open(options()), 0..KEPT);
}

/// The indexes agree with the old segments, and only the other folders know a later record.
#[test]
fn a_disk_from_a_snapshot_may_have_the_root_too() {
    for dir in DIRS {
        let (machine, store, snapshot) = with_second_history(Redundancy::Mirror, 160);
        store.close().unwrap();
        restore_disk(&machine.mem, &snapshot, dir);
        restore_disk(&machine.mem, &snapshot, ROOT);
        check_recovers(&machine, &machine.open(options()), 0..160);
    }
}

/// The root expects records that were truncated. A new one has no such expectation.
#[test]
fn a_root_from_a_snapshot_does_not_make_the_log_longer() {
    for (dir, end) in DIRS.into_iter().flat_map(|dir| [(dir, KEPT), (dir, 80)]) {
        println!("{dir}, {end} messages");
        let (machine, store, snapshot) = with_second_history(Redundancy::Mirror, end);
        store.close().unwrap();
        restore_disk(&machine.mem, &snapshot, dir);
        restore_disk(&machine.mem, &snapshot, ROOT);
        known_fault("old-disk-stops-an-opening", open(&machine.disk, options()).is_ok());
        machine.mem.lose(Path::new(ROOT));
        check_recovers(&machine, &machine.open(options().adopt(true)), 0..end);
    }
}

#[test]
fn a_snapshot_that_is_mounted_read_only_stops_no_opening() {
    let (machine, store, snapshot) = with_second_history(Redundancy::Mirror, 160);
    store.close().unwrap();
    restore_disk(&machine.mem, &snapshot, DIRS[0]);
    machine.mem.set_read_only(Path::new(DIRS[0]), true);
    known_fault("old-disk-stops-an-opening", open(&machine.disk, options()).is_ok());
    machine.set_unmounted(Some(Path::new(DIRS[0])));
    check(&machine.open(options()), 0..160);
}

#[test]
fn a_store_without_redundancy_returns_no_truncated_message_from_a_snapshot() {
    let (machine, store, snapshot) = with_second_history(Redundancy::None, KEPT + 80);
    store.close().unwrap();
    restore_disk(&machine.mem, &snapshot, DIRS[0]);
    let found = survivors(&machine.open(options())).numbers;
    known_fault("old-segment-passes-for-current", found.iter().all(|number| *number < TRUNCATED));
}
