//! Two directories have a file of the same segment, or the log has to leave a read-only one.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog::config::{DirectoryOptions, OnDamage, Role};
use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::{ErrorKind, Message, Options, Store};
use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{
    append, bare_options, check, files, forget_end, open, options, survivors, try_append,
};

use crate::active_disk::{active_directory, bring_back, check_whole};
use crate::bridges::without;
use crate::known_faults::abandon;

const FIRST: &str = "00000000000000000000";

fn content(disk: &MemDisk, dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = files(disk, dir).into_iter().map(|(path, _)| path);
    paths.map(|path| (path.clone(), disk.read(&path).unwrap().unwrap())).collect()
}

/// Appends after the `count` messages of a closed store, which must leave `dir` as it is.
fn check_continues_beside(disk: &Arc<MemDisk>, dir: &Path, count: u32) {
    let before = content(disk, dir);
    let store = open(disk, bare_options()).unwrap();
    append(&store, count..60);
    store.run(Task::Probe).unwrap();
    store.flush().unwrap();
    let disk = Arc::new(disk.crash(&mut || false));
    check(&open(&disk, bare_options()).unwrap(), 0..60);
    assert!(content(&disk, dir) == before, "a read-only directory has changed");
}

#[test]
fn a_store_opens_although_its_log_ends_in_a_read_only_directory() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..1);
    store.flush().unwrap();
    let first = active_directory(&store);
    append(&store, 1..20);
    let disk = Arc::new(disk.kill());
    let read_only = DirectoryOptions::new(&first).role(Role::ReadOnly);
    let _store = open(&disk, bare_options().directory(read_only).adopt(true)).unwrap();
    check_continues_beside(&Arc::new(disk.crash(&mut || false)), &first, 1);
}

/// Regression test: it was refused because of an abandoned range, although the log does not
/// continue after that while its end is missing.
#[test]
fn a_store_whose_end_is_missing_opens_although_its_records_stop_in_a_read_only_directory() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..3);
    store.flush().unwrap();
    let first = Path::new("/d0").join(FIRST);
    let unfinished = disk.read(&first).unwrap().unwrap();
    append(&store, 3..20);
    assert_eq!(active_directory(&store), Path::new("/d1"));
    store.close().unwrap();
    let store = abandon(&disk, Path::new("/d1"));
    append(&store, 20..23);
    let later = store.segments().unwrap().split_off(1);
    store.close().unwrap();
    // Only the queues show that the log has continued after the abandoned range.
    later.iter().for_each(|segment| disk.remove(&segment.path).unwrap());
    disk.remove(Path::new("/store/.spanlog/marks")).unwrap();
    disk.write(&first, &unfinished);

    let before = content(&disk, Path::new("/d0"));
    let read_only = DirectoryOptions::new("/d0").role(Role::ReadOnly);
    let options = bare_options().directory(read_only).directory("/d2").adopt(true);
    let store = open(&disk, options.allow_offline(true).on_damage(OnDamage::Skip)).unwrap();
    assert_eq!(survivors(&store).numbers, [0, 1, 2]);
    assert_eq!(try_append(&store, 23).unwrap_err().kind(), ErrorKind::Offline);
    store.close().unwrap();
    assert!(content(&disk, Path::new("/d0")) == before, "a read-only directory has changed");
}

/// Returns a store with three messages, whose first segment has left the read-only `/d0`.
fn beside_read_only() -> (Arc<MemDisk>, Store) {
    let disk = Arc::new(MemDisk::new());
    append(&open(&disk, options()).unwrap(), 0..3);
    let read_only = DirectoryOptions::new("/d0").role(Role::ReadOnly);
    let store = open(&disk, bare_options().directory(read_only).adopt(true)).unwrap();
    assert_ne!(active_directory(&store), Path::new("/d0"));
    (disk, store)
}

/// A broker would load both files.
#[test]
fn a_store_is_not_handed_over_with_the_old_file_of_a_segment() {
    let (disk, store) = beside_read_only();
    append(&store, 3..40);
    assert_eq!(store.hand_over().unwrap_err().kind(), ErrorKind::Offline);
    store.close().unwrap();
    let store = open(&disk, bare_options()).unwrap();
    assert_eq!(store.hand_over().unwrap_err().kind(), ErrorKind::Offline);
    store.set_role("/d0", Role::Draining).unwrap();
    store.hand_over().unwrap();
    assert_eq!(content(&disk, Path::new("/d0")), []);
    check_whole(&disk, &store, 40);
}

#[test]
fn a_read_only_directory_is_removed_with_its_old_file() {
    let (disk, store) = beside_read_only();
    append(&store, 3..40);
    let before = content(&disk, Path::new("/d0"));
    store.remove_directory("/d0").unwrap();
    assert!(content(&disk, Path::new("/d0")) == before);
    check_whole(&disk, &store, 40);
}

#[test]
fn the_old_file_in_a_read_only_directory_does_not_replace_its_missing_copy() {
    let (disk, store) = beside_read_only();
    append(&store, 3..6);
    store.flush().unwrap();
    let mem = disk.kill();
    forget_end(&mem);
    let machine = without(mem, &active_directory(&store));
    for _ in 0..2 {
        let store = machine.open(bare_options().allow_offline(true));
        assert_eq!(try_append(&store, 6).unwrap_err().kind(), ErrorKind::Offline);
    }
    machine.end_faults();
    check_whole(&machine.mem, &machine.open(bare_options()), 6);
}

#[test]
fn the_log_continues_after_the_copy_of_a_read_only_file_is_lost() {
    let (disk, store) = beside_read_only();
    append(&store, 3..6);
    store.flush().unwrap();
    let lost = active_directory(&store);
    let mem = disk.kill();
    forget_end(&mem);
    let machine = without(mem, &lost);
    let before = content(&machine.mem, Path::new("/d0"));
    let store = machine.open(bare_options().allow_offline(true));
    store.remove_directory(&lost).unwrap();
    store.close().unwrap();
    append(&machine.open(bare_options()), 6..40);
    assert!(content(&machine.mem, Path::new("/d0")) == before);
}

#[test]
fn a_duplicate_stays_in_a_read_only_directory() {
    for is_empty in [false, true] {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options()).unwrap();
        append(&store, 0..3);
        let path = active_directory(&store).join(FIRST);
        store.set_role("/d2", Role::ReadOnly).unwrap();
        drop(store);
        let bytes = if is_empty { Vec::new() } else { disk.read(&path).unwrap().unwrap() };
        disk.write(&Path::new("/d2").join(FIRST), &bytes);
        check_continues_beside(&disk, Path::new("/d2"), 3);
        let store = open(&disk, bare_options()).unwrap();
        store.trim(store.watermarks().unwrap().appended).unwrap();
        store.close().unwrap();
        assert!(open(&disk, bare_options()).unwrap().watermarks().unwrap().start.get() > 0);
    }
}

/// Returns a closed store with 40 messages, and its first segment after three of them.
fn with_older_file() -> (Arc<MemDisk>, Vec<u8>) {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..3);
    let older = disk.read(&Path::new("/d0").join(FIRST)).unwrap().unwrap();
    append(&store, 3..40);
    store.close().unwrap();
    (disk, older)
}

/// No file says which of them has failed.
#[test]
fn the_longer_of_two_files_is_the_segment() {
    for [old_dir, new_dir] in [["/d0", "/d1"], ["/d1", "/d0"]] {
        let (disk, older) = with_older_file();
        let newer = disk.read(&Path::new("/d0").join(FIRST)).unwrap().unwrap();
        disk.write(&Path::new(old_dir).join(FIRST), &older);
        disk.write(&Path::new(new_dir).join(FIRST), &newer);
        check(&open(&disk, bare_options().read_only(true)).unwrap(), 0..40);
        check(&open(&disk, bare_options()).unwrap(), 0..40);
        let saved = Path::new(old_dir).with_extension("aside").join(FIRST);
        assert_eq!(disk.read(&saved).unwrap(), Some(older));
    }
}

#[test]
fn a_shorter_file_with_other_bytes_is_not_given_up() {
    // In its first record, in its last one, and after that.
    for (at, [old_dir, new_dir]) in
        [(100, ["/d1", "/d0"]), (600, ["/d0", "/d1"]), (3000, ["/d0", "/d1"])]
    {
        let (disk, mut older) = with_older_file();
        older[at] ^= 1;
        let newer = disk.read(&Path::new("/d0").join(FIRST)).unwrap().unwrap();
        disk.write(&Path::new(old_dir).join(FIRST), &older);
        disk.write(&Path::new(new_dir).join(FIRST), &newer);
        check(&open(&disk, bare_options().read_only(true)).unwrap(), 0..40);
        check(&open(&disk, bare_options()).unwrap(), 0..40);
        let saved = Path::new(old_dir).with_extension("aside").join(FIRST);
        assert_eq!(disk.read(&saved).unwrap(), Some(older));
    }
}

#[test]
fn a_longer_file_is_not_given_up_for_its_damage() {
    for (damaged, first_intact) in [(100..101, 1), (300..1500, 8)] {
        let (disk, older) = with_older_file();
        disk.write(&Path::new("/d1").join(FIRST), &older);
        damaged.for_each(|at| disk.flip(&Path::new("/d0").join(FIRST), at, 1).unwrap());
        let numbers = survivors(&open(&disk, bare_options()).unwrap()).numbers;
        assert!(numbers.ends_with(&Vec::from_iter(first_intact..40)), "{numbers:?}");
    }
}

/// Returns a closed store with `count` messages, and a first segment in which a crash has cut off
/// another fourth message. That had the same place in its queue, and the same length.
fn with_diverged_file(options: &Options, count: u32) -> (Arc<MemDisk>, Vec<u8>) {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options.clone()).unwrap();
    append(&store, 0..3);
    store.flush().unwrap();
    let crashed = Arc::new(disk.crash(&mut || false));
    append(&store, 3 + 63..4 + 63);
    let older = disk.read(&Path::new("/d0").join(FIRST)).unwrap().unwrap();
    append(&open(&crashed, options.clone()).unwrap(), 3..count);
    (crashed, older)
}

#[test]
fn an_old_file_with_a_truncated_record_stops_no_opening() {
    // Either the queues know later records, or the key index knows the id of the fourth one.
    for (key_index, count) in [(false, 40), (true, 40), (true, 4)] {
        for [old_dir, new_dir] in [["/d0", "/d1"], ["/d1", "/d0"]] {
            let options = options().key_index(key_index);
            let (disk, older) = with_diverged_file(&options, count);
            let newer = disk.read(&Path::new("/d0").join(FIRST)).unwrap().unwrap();
            disk.lose(&Path::new("/d0").join(FIRST));
            disk.lose(&Path::new("/d1").join(FIRST));
            disk.write(&Path::new(old_dir).join(FIRST), &older);
            disk.write(&Path::new(new_dir).join(FIRST), &newer);
            check(&open(&disk, options.clone().read_only(true)).unwrap(), 0..count);
            check(&open(&disk, options).unwrap(), 0..count);
            let saved = Path::new(old_dir).with_extension("aside").join(FIRST);
            assert_eq!(disk.read(&saved).unwrap(), Some(older));
        }
    }
}

#[test]
fn an_opening_does_not_guess_between_two_files() {
    let options = options().key_index(false);
    let (disk, older) = with_diverged_file(&options, 4);
    let old_file = Path::new("/d1").join(FIRST);
    disk.write(&old_file, &older);
    let error = open(&disk, options.clone()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Corrupt);
    assert!(error.message().contains("/d0") && error.message().contains("/d1"), "{error}");
    disk.lose(&old_file);
    check(&open(&disk, options).unwrap(), 0..4);
}

#[test]
fn damage_does_not_let_the_old_file_win() {
    for key_index in [true, false] {
        let options = options().key_index(key_index);
        let (disk, older) = with_diverged_file(&options, 4);
        disk.write(&Path::new("/d1").join(FIRST), &older);
        (200..500).for_each(|at| disk.flip(&Path::new("/d0").join(FIRST), at, 1).unwrap());
        let opened = open(&disk, options);
        if key_index {
            let numbers = survivors(&opened.unwrap()).numbers;
            assert_eq!(numbers.last(), Some(&3), "{numbers:?}");
        } else {
            assert_eq!(opened.unwrap_err().kind(), ErrorKind::Corrupt);
        }
    }
}

/// It may belong to another store.
#[test]
fn no_file_of_a_new_directory_is_set_aside_for_its_records() {
    let (disk, older) = with_diverged_file(&options(), 40);
    disk.write(&Path::new("/new").join(FIRST), &older);
    assert_eq!(open(&disk, options().directory("/new")).unwrap_err().kind(), ErrorKind::Corrupt);
    assert_eq!(disk.read(&Path::new("/new").join(FIRST)).unwrap(), Some(older));
}

/// Seed 12009985. The old file has all records, but only in the page cache.
#[test]
fn a_failed_segment_that_replaces_its_lost_copy_survives_a_power_failure() {
    let mem = Arc::new(MemDisk::new());
    let disk = Arc::new(FaultDisk::new(mem.clone()));
    let store = open(&disk, options()).unwrap();
    append(&store, 0..1);
    store.flush().unwrap();
    append(&store, 1..3);
    disk.kill_disk(&active_directory(&store));
    store.flush().unwrap();
    let lost = active_directory(&store);
    store.close().unwrap();
    mem.lose(&lost);
    let store = open(&mem, bare_options().allow_offline(true)).unwrap();
    store.remove_directory(&lost).unwrap();
    store.close().unwrap();
    let opened = open(&Arc::new(mem.crash(&mut || false)), bare_options());
    check(&opened.unwrap(), 0..3);
}

/// Returns disks with a torn file that recovery cannot truncate, which is usually a reason to copy
/// it, and the directory of its true copy.
fn torn_old_file() -> (MemDisk, PathBuf) {
    let machine = Machine::default();
    let store = machine.open(options());
    append(&store, 0..3);
    machine.disk.kill_disk(Path::new("/d0"));
    // The first flush moves the segment, so only the copy has the last two messages.
    for numbers in [3..4, 4..6] {
        append(&store, numbers);
        store.flush().unwrap();
    }
    let mem = machine.mem.kill();
    mem.flip(&Path::new("/d0").join(FIRST), 3000, 1).unwrap();
    mem.set_read_only(Path::new("/d0"), true);
    (mem, active_directory(&store))
}

#[test]
fn a_torn_old_file_on_a_read_only_disk_does_not_replace_its_missing_copy() {
    let (mem, dir) = torn_old_file();
    let machine = without(mem, &dir);
    for _ in 0..2 {
        let store = machine.open(bare_options().allow_offline(true));
        assert_eq!(try_append(&store, 6).unwrap_err().kind(), ErrorKind::Offline);
    }
    machine.end_faults();
    check(&machine.open(bare_options()), 0..6);
}

#[test]
fn a_crash_may_interrupt_the_copy_of_a_file_that_may_be_stale() {
    let (mem, dir) = torn_old_file();
    for nth in 1.. {
        let first = without(mem.kill(), &dir);
        first.disk.fail_from(nth);
        let _opened = open(&first.disk, bare_options().allow_offline(true));
        let machine = without(first.mem.crash(&mut || nth % 2 == 0), &dir);
        let store = machine.open(bare_options().allow_offline(true));
        // After some of these crashes, the log can continue after its ceiling.
        let count = 6 + u32::from(try_append(&store, 6).is_ok());
        drop(store);
        machine.end_faults();
        check(&machine.open(bare_options()), 0..count);
        if first.disk.fired().is_empty() {
            break;
        }
    }
}

#[test]
fn the_log_continues_if_only_files_are_left_that_may_be_stale() {
    let (mem, dir) = torn_old_file();
    let machine = without(mem, &dir);
    machine.open(bare_options().allow_offline(true)).remove_directory(&dir).unwrap();
    let store = machine.open(bare_options());
    append(&store, 6..40);
    store.flush().unwrap();
    let store = without(machine.mem.kill(), &dir).open(bare_options());
    assert!(survivors(&store).numbers.ends_with(&Vec::from_iter(6..40)));
}

#[test]
fn the_log_continues_in_a_copy_that_was_not_stale_after_all() {
    let (mem, dir) = torn_old_file();
    // As if the process had ended before the first copy got its name.
    mem.lose(&dir.join(FIRST));
    let machine = without(mem, &dir);
    drop(machine.open(bare_options().allow_offline(true)));
    machine.end_faults();
    let store = machine.open(bare_options());
    append(&store, 6..40);
    store.flush().unwrap();
    let store = open(&Arc::new(machine.mem.kill()), bare_options()).unwrap();
    assert_eq!(survivors(&store).numbers, Vec::from_iter((0..4).chain(6..40)));
}

#[test]
fn ids_return_with_a_read_only_directory_that_has_an_old_file() {
    let machine = Machine::default();
    let store = machine.open(options().key_index(false));
    let message = Message::new("ids", 0, b"").id("first");
    store.append(&message).unwrap();
    while store.segments().unwrap().len() < 4 {
        append(&store, 0..1);
    }
    assert_eq!(active_directory(&store), Path::new("/d0"));
    store.close().unwrap();
    let read_only = DirectoryOptions::new("/d0").role(Role::ReadOnly);
    let store = machine.open(bare_options().key_index(false).directory(read_only).adopt(true));
    machine.shut_down(Path::new("/d0"));
    store.append(&message.clone().id("second")).unwrap();
    bring_back(&machine, &store);
    assert!(store.append(&message).unwrap().is_duplicate);
}
