//! A disk returns with a file that has a bad sector, or cannot be changed
//! (`docs/design/damage.md`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog::Store;
use spanlog::config::Role;
use spanlog::embedding::Task;
use spanlog::internal::disk::Disk;
use spanlog_tests::fault_disk::{Conditions, Failure, FaultDisk, Operation};
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::small_store::{append, bare_options, check, files, open, options, survivors};

use crate::active_disk::{bring_back, check_whole};
use crate::bridges::{bridged, without};
use crate::damage::repair;
use crate::losses::back_up;

const OLD_FILE: &str = "/d0/00000000000000000000";

/// The messages that are left on the dead disk, and all.
const OLD: u32 = 60;
const ALL: u32 = 130;

/// Returns a store whose first segment has left its first records on `/d0`, and the new file.
fn without_prefix() -> (Machine, Store, PathBuf) {
    let machine = Machine::default();
    let store = machine.open(options().segment_size(32 << 10));
    append(&store, 0..OLD);
    back_up(&machine.mem, &store, "/backup");
    machine.shut_down(Path::new("/d0"));
    append(&store, OLD..ALL);
    store.flush().unwrap();
    let copy = store.segments().unwrap().remove(0).path;
    (machine, store, copy)
}

/// Brings the disk back, and returns the messages that can be read.
fn return_with_bad_sector(machine: &Machine, store: &Store, sector: u64) -> Vec<u32> {
    let bad_sector = Some((OLD_FILE.into(), sector * 4096));
    machine.disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
    machine.probe_after(store, 60_000);
    machine.probe_after(store, 1000);
    let numbers = survivors(store).numbers;
    assert!((ALL - 20..ALL).contains(&(numbers.len() as u32)), "{sector}: {numbers:?}");
    numbers
}

#[test]
fn the_records_of_a_returned_disk_are_readable_beside_a_bad_sector() {
    for is_restored in [false, true] {
        let (machine, store, _) = without_prefix();
        return_with_bad_sector(&machine, &store, 2);
        assert_eq!(store.disks().unwrap()[0].damaged.len(), 1);
        let before = machine.disk.read_bytes();
        machine.probe_after(&store, 0);
        assert_eq!(machine.disk.read_bytes(), before);
        if is_restored {
            assert_eq!(store.restore("/backup").unwrap().damaged, []);
        } else {
            bring_back(&machine, &store);
        }
        machine.probe_after(&store, 60_000);
        assert!(machine.mem.stat(Path::new(OLD_FILE)).unwrap().is_none());
        check_whole(&machine.mem, &store, ALL);
    }
}

#[test]
fn a_prefix_with_a_bad_sector_is_offline_again_without_its_disk() {
    let (machine, store, _) = without_prefix();
    let readable = return_with_bad_sector(&machine, &store, 2);
    machine.shut_down(Path::new("/d0"));
    machine.probe_after(&store, 60_000);
    machine.probe_after(&store, 1000);
    assert_eq!(store.losses().unwrap()[0].messages, u64::from(OLD));
    assert_eq!(return_with_bad_sector(&machine, &store, 2), readable);
}

#[test]
fn either_directory_of_a_prefix_with_a_bad_sector_can_be_removed() {
    for sector in 0..4 {
        for is_old in [false, true] {
            let (machine, store, copy) = without_prefix();
            let readable = return_with_bad_sector(&machine, &store, sector);
            let dir = if is_old { Path::new("/d0") } else { copy.parent().unwrap() };
            store.drain(dir).unwrap();
            store.remove_directory(dir).unwrap();
            machine.end_faults();
            assert_eq!(survivors(&store).numbers, readable);
            assert_eq!(files(machine.mem.as_ref(), Path::new("/d0/.spanlog/aside")).len(), 1);
            let mem = Arc::new(machine.mem.crash(&mut || false));
            assert_eq!(survivors(&open(&mem, bare_options()).unwrap()).numbers, readable);
            store.restore("/backup").unwrap();
            check_whole(&machine.mem, &store, ALL);
        }
    }
}

#[test]
fn a_repair_renews_a_segment_whose_prefix_is_lost() {
    for sector in 0..8 {
        println!("sector {sector}");
        let (machine, store, copy) = without_prefix();
        store.remove_directory("/d0").unwrap();
        store.close().unwrap();
        let bad_sector = Some((copy, sector * 4096));
        let conditions = Conditions { bad_sector, bad_sector_moves: true, ..Conditions::default() };
        machine.disk.set_conditions(conditions);
        let verification = repair(&machine).unwrap();
        assert!(verification.is_sound(), "{:?}", verification.findings());
        let store = machine.open(bare_options());
        let numbers = survivors(&store).numbers;
        assert!(numbers.len() as u32 >= ALL - OLD - 20 && numbers[0] >= OLD, "{numbers:?}");
        append(&store, ALL..ALL + 1);
    }
}

#[test]
fn a_bad_first_sector_of_a_copy_stops_no_opening() {
    for unmounted in [None, Some(PathBuf::from("/d0"))] {
        let (machine, store, copy) = without_prefix();
        store.close().unwrap();
        let first = if unmounted.is_some() { OLD } else { 20 };
        let bad_sector = Some((copy, 0));
        machine.disk.set_conditions(Conditions { bad_sector, unmounted, ..Conditions::default() });
        let store = machine.open(bare_options());
        assert!(survivors(&store).numbers.ends_with(&Vec::from_iter(first..ALL)));
        bring_back(&machine, &store);
        check_whole(&machine.mem, &store, ALL);
    }
}

#[test]
fn the_end_of_a_crash_returns_in_a_read_only_directory() {
    for (has_role, is_reopened) in [(true, true), (true, false), (false, true), (false, false)] {
        println!("role: {has_role}, reopened: {is_reopened}");
        let (machine, mut store, dir) = bridged();
        if has_role {
            store.set_role(&dir, Role::ReadOnly).unwrap();
        } else {
            machine.mem.set_read_only(&dir, true);
        }
        if is_reopened {
            store.close().unwrap();
            machine.end_faults();
            store = machine.open(bare_options());
        } else {
            bring_back(&machine, &store);
        }
        check(&store, 0..60);
        let other = DIRS.into_iter().find(|other| dir != Path::new(other)).unwrap();
        store.drain(other).unwrap();
        store.remove_directory(other).unwrap();
        machine.mem.set_read_only(&dir, false);
        bring_back(&machine, &store);
        store.set_role(&dir, Role::ReadWrite).unwrap();
        store.run(Task::Move).unwrap();
        assert!(store.segments().unwrap().iter().all(|one| !is_copy(&one.path)));
        check_whole(&machine.mem, &store, 60);
    }
}

/// The first attempt leaves a padding in the cache. Another flush fails if the
/// file system is read-only, and otherwise succeeds without writing anything.
#[test]
fn a_segment_whose_sealing_was_not_flushed_returns_in_a_read_only_directory() {
    for has_role in [true, false] {
        println!("role: {has_role}");
        let (machine, store, dir) = bridged();
        machine.end_faults();
        machine.disk.fail_nth(Operation::Sync, 2, Failure::Io);
        machine.probe_after(&store, 60_000);
        let mut segments = files(machine.mem.as_ref(), &dir).into_iter();
        assert!(segments.any(|(path, _)| machine.disk.has_failed_flush(&path)));
        if has_role {
            store.set_role(&dir, Role::ReadOnly).unwrap();
        } else {
            machine.mem.set_read_only(&dir, true);
        }
        bring_back(&machine, &store);
        check(&store, 0..60);
        assert!(store.segments().unwrap().iter().any(|one| is_copy(&one.path)));
        store.flush().unwrap();
        let crashed = Arc::new(machine.mem.crash(&mut || false));
        check(&open(&crashed, bare_options()).unwrap(), 0..60);
    }
}

fn is_copy(segment: &Path) -> bool {
    segment.extension().is_some()
}

#[test]
fn a_crash_may_interrupt_the_sealing_of_a_copy() {
    let (machine, store, dir) = bridged();
    store.set_role(&dir, Role::ReadOnly).unwrap();
    store.close().unwrap();
    for nth in (1..).step_by(5) {
        let mem = Arc::new(machine.mem.crash(&mut || true));
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        disk.fail_from(nth);
        let _opened = open(&disk, bare_options());
        let crashed = without(mem.crash(&mut || nth % 2 == 0), Path::new(DIRS[nth as usize % 3]));
        drop(crashed.open(bare_options().allow_offline(true)));
        crashed.end_faults();
        println!("call {nth}");
        check_whole(&crashed.mem, &crashed.open(bare_options()), 60);
        if disk.fired().is_empty() {
            break;
        }
    }
}
