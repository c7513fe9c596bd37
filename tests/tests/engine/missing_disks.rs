//! A store opens and appends without a disk, unless it cannot know what that disk had.

use std::path::Path;
use std::sync::Arc;

use spanlog::config::{Redundancy, Role};
use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::read::KeyQuery;
use spanlog::report::{Protection, Usage};
use spanlog::{CursorOptions, ErrorKind, Message, Options, Store};
use spanlog_tests::fault_disk::{Conditions, Failure, Fault, FaultDisk, Operation};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::simulation::alarm;
use spanlog_tests::small_store::{
    NOW_MS, ROOT, TOPIC, append, bare_options, check, files, numbers, open, open_at, options,
    survivors, try_append,
};

use crate::active_disk::{active_directory, check_sound};
use crate::mirrors::{protection, restarted, settle};

/// Appends from `next` on until the active segment is in `dir`. Returns the next number.
fn append_until(store: &Store, mut next: u32, dir: &str) -> u32 {
    loop {
        append(store, next..next + 1);
        next += 1;
        if active_directory(store) == Path::new(dir) {
            return next;
        }
    }
}

fn run_background(store: &Store) {
    store.wait_indexed().unwrap();
    for task in [Task::Flush, Task::Checkpoint, Task::Probe] {
        store.run(task).unwrap();
    }
}

/// Returns a store with segments on each disk and the active one on `/d0`, and its messages.
fn running() -> (Arc<MemDisk>, Store, u32) {
    let mem = Arc::new(MemDisk::new());
    // Neither the growth of the log nor a flush of the caller may be needed.
    let store = open(&mem, options().checkpoint_bytes(1 << 30)).unwrap();
    let next = append_until(&store, 0, "/d1");
    store.set_state("vote", Some(b"1")).unwrap();
    let next = append_until(&store, next, "/d2");
    append(&store, next..next + 5);
    run_background(&store);
    let next = append_until(&store, next + 5, "/d0");
    run_background(&store);
    (mem, store, next)
}

fn without(mem: &Arc<MemDisk>, dir: &str) -> Arc<FaultDisk> {
    let disk = Arc::new(FaultDisk::new(Arc::<MemDisk>::clone(mem)));
    disk.set_conditions(Conditions { unmounted: Some(dir.into()), ..Conditions::default() });
    disk
}

fn bring_back(disk: &FaultDisk, store: &Store, dir: &str) {
    disk.set_conditions(Conditions::default());
    store.run(Task::Probe).unwrap();
    // This tests it at once, although the clock stands still.
    store.set_role(dir, Role::ReadWrite).unwrap();
}

#[test]
fn appends_continue_after_a_crash_and_the_messages_return_with_their_disk() {
    let (mem, _store, next) = running();
    for dir in ["/d1", "/d2"] {
        for crashed in [mem.kill(), mem.crash(&mut || false)].map(Arc::new) {
            let disk = without(&crashed, dir);
            let store = open(&disk, bare_options()).unwrap();
            assert!(alarm(&store.inspect().unwrap()).is_some());
            assert_eq!(numbers(&store, 0).unwrap_err().kind(), ErrorKind::Offline);
            assert_eq!(store.hand_over().unwrap_err().kind(), ErrorKind::Offline);
            assert_eq!(store.state("vote").unwrap().unwrap(), b"1");
            append(&store, next..200);
            bring_back(&disk, &store, dir);
            check(&store, 0..200);
            let end = append_until(&store, 200, dir);
            check(&open(&Arc::new(crashed.kill()), bare_options()).unwrap(), 0..end);
        }
    }
}

#[test]
fn an_opening_without_the_end_of_the_log_names_all_missing_directories() {
    let (mem, _store, _) = running();
    let mem = Arc::new(mem.kill());
    mem.lose(Path::new("/d0"));
    mem.lose(Path::new("/d1"));
    mem.lose(Path::new("/store/.spanlog/ceilings"));
    let error = open(&mem, bare_options()).unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Offline, Some(Path::new("/d0"))));
    assert!(error.message().contains("/d1"), "{error}");
}

/// Returns disks after a power failure that took the end of the segment on `/d0`, but left the next
/// one on `/d1`. Also returns the number of messages before the hole.
fn with_records_after_the_end() -> (Arc<MemDisk>, u32) {
    let (mem, store, next) = running();
    let crashed = Arc::new(mem.crash(&mut || false));
    append_until(&store, 1000, "/d1");
    let later = store.segments().unwrap().pop().unwrap().path;
    crashed.write(&later, &mem.read(&later).unwrap().unwrap());
    (crashed, next)
}

#[test]
fn records_after_the_end_do_not_return_with_their_disk() {
    for is_reopened in [false, true] {
        let (mem, next) = with_records_after_the_end();
        let disk = without(&mem, "/d1");
        let mut store = open(&disk, bare_options()).unwrap();
        append(&store, next..150);
        drop(store);
        // A second opening must not move the cut.
        store = open(&disk, bare_options()).unwrap();
        check(&open(&mem, bare_options().read_only(true)).unwrap(), 0..150);
        if is_reopened {
            drop(store);
            store = open(&mem, bare_options()).unwrap();
        } else {
            bring_back(&disk, &store, "/d1");
        }
        assert_eq!(files(mem.as_ref(), Path::new("/d1.aside")).len(), 1);
        let end = append_until(&store, 150, "/d1");
        check(&open(&Arc::new(mem.kill()), bare_options()).unwrap(), 0..end);
    }
}

#[test]
fn a_directory_takes_no_segment_while_it_has_records_after_the_end() {
    let (mem, next) = with_records_after_the_end();
    open(&without(&mem, "/d1"), bare_options()).unwrap().set_role("/d1", Role::ReadOnly).unwrap();
    let before = files(mem.as_ref(), Path::new("/d1"));
    let store = open(&mem, bare_options()).unwrap();
    store.set_role("/d1", Role::ReadWrite).unwrap();
    append(&store, next..200);
    assert_eq!(files(mem.as_ref(), Path::new("/d1")), before);
    check(&open(&Arc::new(mem.kill()), bare_options()).unwrap(), 0..200);
}

#[test]
fn changes_that_only_a_missing_disk_has_are_passed_over_unless_they_may_be_durable() {
    let (mem, store, next) = running();
    let journal = Path::new("/store/.spanlog/journal");
    let older = mem.read(journal).unwrap().unwrap();
    let next = append_until(&store, next, "/d1");
    store.set_state("vote", Some(b"2")).unwrap();
    append_until(&store, next, "/d2");
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    let mem = Arc::new(mem.crash(&mut || false));
    let store = open(&without(&Arc::new(mem.kill()), "/d1"), bare_options()).unwrap();
    assert_eq!(store.state("vote").unwrap().unwrap(), b"2", "the checkpoint has saved it");

    // Another checkpoint may come before the journal is flushed. That change was not durable.
    let unflushed = Arc::new(mem.kill());
    unflushed.write(journal, &older);
    let store = open(&without(&unflushed, "/d1"), bare_options()).unwrap();
    assert_eq!(store.state("vote").unwrap().unwrap(), b"1");
    store.set_state("later", Some(b"1")).unwrap();
    append(&store, 0..1);
    drop(store);
    let store = open(&unflushed, bare_options()).unwrap();
    assert_eq!(store.state("vote").unwrap().unwrap(), b"1", "it must not return later");
    assert!(store.state("later").unwrap().is_some());

    // Without the file, they may have been durable.
    mem.lose(journal);
    let mut mem = mem;
    for _ in 0..2 {
        let disk = without(&mem, "/d1");
        assert_eq!(open(&disk, bare_options()).unwrap_err().kind(), ErrorKind::Offline);
        let store = open(&disk, bare_options().allow_offline(true)).unwrap();
        let refusal = store.append(&Message::new("t", 0, b"")).unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::Offline);
        mem = Arc::new(mem.kill());
    }
    assert_eq!(open(&mem, bare_options()).unwrap().state("vote").unwrap().unwrap(), b"2");
}

#[test]
fn a_lookup_misses_no_key_that_was_offline_when_it_was_indexed() {
    let (mem, store, mut next) = running();
    for dir in ["/d1", "/d2", "/d0"] {
        store.append(&Message::new("t", 0, b"").keys(&["key"])).unwrap();
        next = append_until(&store, next, dir);
    }
    drop(store);
    mem.lose(Path::new("/store/index"));
    let disk = without(&mem, "/d1");
    let store = open(&disk, bare_options()).unwrap();
    for _ in 0..10 {
        store.run(Task::Index).unwrap();
    }
    let look_up = || store.query("t", "key", &KeyQuery::new());
    assert_eq!(look_up().unwrap_err().kind(), ErrorKind::Offline);
    bring_back(&disk, &store, "/d1");
    assert_eq!(look_up().unwrap().len(), 3);
}

#[test]
fn full_disks_do_not_delete_an_archive_that_is_mounted_late() {
    for role in [Role::ReadOnly, Role::Cold, Role::ReadWrite] {
        let (mem, store, _) = running();
        store.set_role("/d1", role).unwrap();
        let archived = store.segments().unwrap()[1].base;
        drop(store);
        let store = open(&without(&mem, "/d1"), bare_options()).unwrap();
        for dir in ["/d0", "/d2"] {
            store.set_usage(dir, Usage::new(99 << 30, 1 << 30)).unwrap();
        }
        store.clean(None).unwrap();
        // The death of an ordinary disk must not stop retention.
        let is_deleted = store.watermarks().unwrap().start > archived;
        assert_eq!(is_deleted, role == Role::ReadWrite, "{role}");
    }
}

#[test]
fn a_cut_hides_nothing_that_a_broker_has_written_since() {
    let (mem, _store, next) = running();
    let mem = Arc::new(mem.kill());
    open(&without(&mem, "/d1"), bare_options()).unwrap();
    // Like this store, a broker changes none of the private files.
    let private = ["store", "marks"].map(|name| Path::new("/store/.spanlog").join(name));
    let saved = private.clone().map(|path| mem.read(&path).unwrap().unwrap());
    let end = append_until(&open(&mem, bare_options()).unwrap(), next, "/d1");
    for (path, bytes) in private.iter().zip(saved) {
        mem.write(path, &bytes);
    }
    check(&open(&mem, bare_options()).unwrap(), 0..end);
}

#[test]
fn a_reader_opens_beside_a_writer_that_lacks_a_disk() {
    let (mem, store, next) = running();
    drop(store);
    let disk = without(&mem, "/d1");
    let _writer = open(&disk, bare_options()).unwrap();
    let reader = open(&disk, bare_options().read_only(true)).unwrap();
    assert_eq!(numbers(&reader, 0).unwrap_err().kind(), ErrorKind::Offline);
    disk.set_conditions(Conditions::default());
    check(&reader, 0..next);
}

#[test]
fn a_reader_opens_a_closed_store_without_its_last_segment_and_follows_the_next_writer() {
    for is_back in [false, true] {
        let (mem, store, next) = running();
        let bounds = store.bounds(TOPIC, 0).unwrap();
        drop(store);
        let disk = without(&mem, "/d0");
        let reader = open(&disk, bare_options().read_only(true)).unwrap();
        assert_eq!(reader.bounds(TOPIC, 0).unwrap(), bounds);
        assert_eq!(reader.state("vote").unwrap().unwrap(), b"1");
        assert_eq!(numbers(&reader, 0).unwrap_err().kind(), ErrorKind::Offline);
        if is_back {
            disk.set_conditions(Conditions::default());
        }
        let writer = open(&disk, bare_options()).unwrap();
        append(&writer, next..200);
        writer.flush().unwrap();
        reader.refresh().unwrap();
        assert_eq!(survivors(&reader).numbers, survivors(&writer).numbers);
        bring_back(&disk, &writer, "/d0");
        check(&reader, 0..200);
    }
}

#[test]
fn an_older_registry_hides_no_segment() {
    for names in [&["store"][..], &["store", "marks"]] {
        let (mut mem, _store, mut next) = running();
        let mut older = Vec::new();
        // The second round cuts the directory again.
        for _ in 0..2 {
            mem = Arc::new(mem.kill());
            let store = open(&without(&mem, "/d1"), bare_options()).unwrap();
            for name in &names[older.len()..] {
                let path = Path::new("/store/.spanlog").join(name);
                older.push((mem.read(&path).unwrap().unwrap(), path));
            }
            drop(store);
            let store = open(&mem, bare_options()).unwrap();
            next = append_until(&store, next, "/d1");
            next = append_until(&store, next, "/d0");
            run_background(&store);
            mem = Arc::new(mem.kill());

            let restored = Arc::new(mem.kill());
            for (bytes, path) in &older {
                restored.write(path, bytes);
            }
            check(&open(&restored, bare_options().read_only(true)).unwrap(), 0..next);
            check(&open(&restored, bare_options()).unwrap(), 0..next);
        }
    }
}

/// Returns a closed store in which `/d1` has a cut, remains of a crash and a later segment. Also
/// returns the number of messages.
fn with_segment_moved_by_hand() -> (Arc<MemDisk>, u32) {
    (with_moved_segment(&bare_options(), NOW_MS + 1, 2), 200)
}

/// Likewise. The later messages have the time `now_ms`, and `nth_back` selects the segment.
fn with_moved_segment(options: &Options, now_ms: i64, nth_back: usize) -> Arc<MemDisk> {
    let (mem, next) = with_records_after_the_end();
    let disk = without(&mem, "/d1");
    open(&disk, options.clone()).unwrap();
    let store = open_at(&disk, options.clone(), now_ms).unwrap();
    append(&store, next..200);
    let path = store.segments().unwrap().into_iter().nth_back(nth_back).unwrap().path;
    drop(store);
    mem.rename(&path, &Path::new("/d1").join(path.file_name().unwrap())).unwrap();
    mem
}

#[test]
fn a_cut_hides_no_segment_whose_first_id_is_in_the_key_index() {
    for (now_ms, nth_back) in [(NOW_MS - 1000, 2), (NOW_MS, 2), (NOW_MS, 0)] {
        let mem = with_moved_segment(&bare_options(), now_ms, nth_back);
        check(&open(&mem, bare_options()).unwrap(), 0..200);
    }
    for other in ["/d0", "/d2"] {
        let mem = with_moved_segment(&bare_options(), NOW_MS, 2);
        drop(open(&without(&mem, other), bare_options()).unwrap());
        check(&open(&mem, bare_options()).unwrap(), 0..200);
    }
}

#[test]
fn a_cut_hides_no_later_segment_in_a_store_without_a_key_index() {
    let options = bare_options().key_index(false);
    for nth_back in [2, 0] {
        let mem = with_moved_segment(&options, NOW_MS + 1, nth_back);
        check(&open_at(&mem, options.clone(), NOW_MS + 2).unwrap(), 0..200);
    }
    let mem = with_moved_segment(&options, NOW_MS - 1000, 2);
    known_fault("cut-hides-foreign-segments", open(&mem, options).is_ok());
}

#[test]
fn the_remains_of_a_crash_stop_no_opening_after_a_broker_has_run_without_them() {
    let (mem, next) = with_records_after_the_end();
    let disk = without(&mem, "/d1");
    open(&disk, bare_options()).unwrap();
    let private = ["store", "marks"].map(|name| Path::new("/store/.spanlog").join(name));
    let saved = private.clone().map(|path| mem.read(&path).unwrap().unwrap());
    append(&open(&disk, bare_options()).unwrap(), next..200);
    for (path, bytes) in private.iter().zip(saved) {
        mem.write(path, &bytes);
    }
    check(&open(&mem, bare_options()).unwrap(), 0..200);
}

#[test]
fn a_cut_hides_no_segment_that_was_moved_by_hand() {
    let (mem, end) = with_segment_moved_by_hand();
    check_sound(&mem);
    for read_only in [true, false, false] {
        check(&open(&mem, bare_options().read_only(read_only)).unwrap(), 0..end);
    }
    assert_eq!(files(mem.as_ref(), Path::new("/d1.aside")).len(), 1);
}

#[test]
fn a_segment_that_was_moved_by_hand_returns_to_a_running_store() {
    let (mem, end) = with_segment_moved_by_hand();
    let disk = without(&mem, "/d1");
    let store = open(&disk, bare_options()).unwrap();
    bring_back(&disk, &store, "/d1");
    check(&store, 0..end);
    assert_eq!(files(mem.as_ref(), Path::new("/d1.aside")).len(), 1);
    check(&open(&Arc::new(mem.kill()), bare_options()).unwrap(), 0..end);
}

#[test]
fn the_remains_of_a_crash_do_not_replace_a_segment_that_has_vanished() {
    for step_ms in [-1000, 0, 1000] {
        let (mem, next) = with_records_after_the_end();
        let (remains, _) = files(mem.as_ref(), Path::new("/d1")).pop().unwrap();
        append(
            &open_at(&without(&mem, "/d1"), bare_options(), NOW_MS + step_ms).unwrap(),
            next..200,
        );
        for dir in ["/d0", "/d2"] {
            mem.lose(&Path::new(dir).join(remains.file_name().unwrap()));
        }
        assert_eq!(open(&mem, bare_options()).unwrap_err().kind(), ErrorKind::Offline);
    }
}

#[test]
fn cursors_and_state_outlive_retention_and_the_root() {
    let (mem, store, _) = running();
    store.cursor("refunds", "clerk", CursorOptions::new()).unwrap();
    for _ in 0..3 {
        append(&store, 0..60);
        store.trim(store.watermarks().unwrap().appended).unwrap();
        let crashed = Arc::new(mem.crash(&mut || false));
        crashed.lose(Path::new("/store"));
        let adopted = open(&crashed, options().adopt(true)).unwrap();
        assert_eq!(adopted.state("vote").unwrap().unwrap(), b"1");
        assert_eq!(adopted.cursors().unwrap()[0].name, "clerk");
    }
}

#[test]
fn a_snapshot_is_written_only_when_the_last_one_is_deleted_and_not_on_a_single_disk() {
    for (options, expected) in [(options(), 1), (bare_options(), 0)] {
        let store = open(&Arc::new(MemDisk::new()), options).unwrap();
        store.set_state("vote", Some(b"1")).unwrap();
        append(&store, 0..100);
        let mut snapshots = 0;
        for segment in store.segments().unwrap() {
            let end = store.watermarks().unwrap().appended;
            store.trim(segment.base).unwrap();
            snapshots += u32::from(store.watermarks().unwrap().appended > end);
        }
        assert_eq!(snapshots, expected);
    }
}

#[test]
fn the_state_is_written_again_after_its_data_disk_is_lost() {
    let (mem, store, next) = running();
    drop(store);
    mem.lose(Path::new("/d1"));
    let store = open(&mem, bare_options()).unwrap();
    store.remove_directory("/d1").unwrap();
    append(&store, next..next + 1);
    store.run(Task::Clean).unwrap();
    drop(store);
    mem.lose(Path::new("/store/.spanlog/journal"));
    assert_eq!(open(&mem, bare_options()).unwrap().state("vote").unwrap().unwrap(), b"1");
}

#[test]
fn a_backup_gets_its_snapshot_with_the_next_append() {
    let (_, source, next) = running();
    let mem = Arc::new(MemDisk::new());
    crate::known_faults::copy(&source, &open(&mem, options()).unwrap()).unwrap();
    let store = open(&mem, bare_options().deliver(false)).unwrap();
    let end = store.watermarks().unwrap().appended;
    store.trim(end).unwrap();
    assert_eq!(store.watermarks().unwrap().appended, end);
    drop(store);
    append(&open(&mem, bare_options()).unwrap(), next..next + 1);
    mem.lose(Path::new("/store/.spanlog/journal"));
    assert_eq!(open(&mem, bare_options()).unwrap().state("vote").unwrap().unwrap(), b"1");
}

/// Seed 20001000. The disk has kept a segment just before the start, or further from it.
#[test]
fn expired_segments_stay_deleted_without_the_saved_start() {
    for deleted in [1, 3] {
        let machine = Machine::default();
        let store = machine.open(options());
        append(&store, 0..100);
        store.flush().unwrap();
        store.wait_indexed().unwrap();
        let start = store.segments().unwrap()[deleted].base;
        machine.mem.set_read_only(Path::new("/d0"), true);
        assert_eq!(store.trim(start).unwrap(), start);
        store.close().unwrap();
        machine.mem.set_read_only(Path::new("/d0"), false);
        assert!(machine.mem.stat(Path::new("/d0/00000000000000000000")).unwrap().is_some());
        machine.mem.lose(Path::new("/store/.spanlog/marks"));
        assert_eq!(machine.open(options()).watermarks().unwrap().start, start);
    }
}

#[test]
fn a_directory_returns_although_a_move_was_interrupted() {
    for (missing, has_old_file) in [("/d1", true), ("/d2", true), ("/d2", false)] {
        let (mem, store, next) = running();
        let old = store.segments().unwrap().remove(1).path;
        drop(store);
        let new = Path::new("/d2").join(old.file_name().unwrap());
        let moving = new.with_extension("moving");
        mem.write(&moving, &mem.read(&old).unwrap().unwrap());
        if !has_old_file {
            mem.lose(&old);
        }
        let disk = without(&mem, missing);
        let store = open(&disk, bare_options()).unwrap();
        bring_back(&disk, &store, missing);
        store.run(Task::Move).unwrap();
        check(&store, 0..next);
        let exists = |path| mem.stat(path).unwrap().is_some();
        assert!(!exists(&moving) && exists(&old) != exists(&new), "{missing} {has_old_file}");
    }
}

#[test]
fn a_directory_returns_after_another_one_was_abandoned() {
    let (mem, store, _) = running();
    let lost = store.segments().unwrap().remove(1).base;
    drop(store);
    mem.lose(Path::new("/d1"));
    let disk = without(&mem, "/d2");
    let store = open(&disk, bare_options()).unwrap();
    store.remove_directory("/d1").unwrap();
    bring_back(&disk, &store, "/d2");
    store.run(Task::Probe).unwrap();
    let reopened = open(&Arc::new(mem.crash(&mut || false)), bare_options()).unwrap();
    for store in [store, reopened] {
        assert_eq!(store.get(lost).unwrap_err().kind(), ErrorKind::Gone);
        store.get(lost + store.options().segment_size).unwrap();
        assert!(store.losses().unwrap().iter().all(|loss| !loss.is_offline));
    }
}

/// Using it without its lock would admit a second writer once the disk recovers.
#[test]
fn a_directory_is_missing_until_its_disk_can_be_locked() {
    let (mem, store, next) = running();
    drop(store);
    let disk = Arc::new(FaultDisk::new(mem.clone()));
    // The locks of the root and of the first directory precede it.
    disk.fail_nth(Operation::Lock, 3, Failure::Io);
    let store = open(&disk, bare_options()).unwrap();
    assert_eq!(numbers(&store, 0).unwrap_err().kind(), ErrorKind::Offline);
    bring_back(&disk, &store, "/d1");
    check(&store, 0..next);
    assert_eq!(mem.lock(Path::new("/d1")).unwrap_err().kind(), ErrorKind::Locked);
}

/// Regression test: the file in which the log continued still counted as failed, so an opening
/// waited for the disk of its mirror, which might have had a copy.
#[test]
fn a_store_that_has_recovered_from_an_interrupted_failover_needs_no_particular_disk() {
    let dirs = ["/d0", "/d1"];
    for last_call in 1.. {
        println!("the process ends at call {last_call}");
        let machine = Machine::default();
        let options = bare_options().directory(dirs[0]).directory(dirs[1]);
        let store = machine.open(options.redundancy(Redundancy::Mirror));
        append(&store, 0..3);
        store.flush().unwrap();
        append(&store, 3..5);
        let failing = vec![active_directory(&store)];
        machine.disk.set_conditions(Conditions { failing, ..Conditions::default() });
        machine.disk.fail_from(last_call);
        let has_moved = store.flush().is_ok();

        let machine = restarted(&machine, machine.mem.kill());
        let store = machine.open(bare_options());
        append(&store, 5..7);
        store.flush().unwrap();
        settle(&machine, &store);
        assert_eq!(protection(&store), Protection::Protected);
        for dir in dirs {
            let machine = restarted(&machine, machine.mem.kill());
            machine.mem.lose(Path::new(dir));
            let store = machine.open(bare_options());
            append(&store, 7..9);
            check(&store, 0..9);
        }
        if has_moved {
            break;
        }
    }
}

/// Regression test: the failed file lost its mark although its records were only in the page cache.
#[test]
fn a_failed_file_whose_copy_has_vanished_survives_a_power_failure() {
    let machine = Machine::default();
    let store = machine.open(bare_options().directory("/d0").directory("/d1"));
    append(&store, 0..5);
    let failing = vec![active_directory(&store)];
    machine.disk.set_conditions(Conditions { failing, ..Conditions::default() });
    store.flush().unwrap();
    let copy = active_directory(&store).join("00000000000000000000");
    drop(store);

    let machine = restarted(&machine, machine.mem.kill());
    machine.mem.remove(&copy).unwrap();
    machine.mem.sync_dir(copy.parent().unwrap()).unwrap();
    let store = machine.open(bare_options());
    check(&store, 0..5);

    let machine = restarted(&machine, machine.mem.crash(&mut || false));
    check(&machine.open(bare_options()), 0..5);
}

/// Returns a store with mirrors and three durable messages, which needs space for each append.
fn mirrored_on_sparse_files() -> (Machine, Store) {
    let machine = Machine::default();
    machine.disk.set_sparse(true);
    let store = machine.open(options().redundancy(Redundancy::Mirror));
    append(&store, 0..3);
    store.flush().unwrap();
    (machine, store)
}

/// Returns the directories without which a protected store of `count` messages would not open after
/// a kill.
fn needed_directories(machine: &Machine, store: &Store, count: u32) -> Vec<&'static str> {
    assert_eq!(protection(store), Protection::Protected);
    let mut needed = Vec::new();
    for dir in DIRS {
        let machine = restarted(machine, machine.mem.kill());
        machine.mem.lose(Path::new(dir));
        match Store::open_on(machine.disk, machine.clock, ROOT, bare_options()) {
            Ok(store) => {
                append(&store, count..count + 2);
                check(&store, 0..count + 2);
            }
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::Offline, "{error}");
                needed.push(dir);
            }
        }
    }
    needed
}

/// Regression test: the saved watermarks named the file as failed until the next checkpoint.
#[test]
fn a_store_whose_segment_has_found_no_other_disk_needs_no_particular_one() {
    let (machine, store) = mirrored_on_sparse_files();
    let over_quota = DIRS.map(Into::into).into();
    machine.disk.set_conditions(Conditions { over_quota, ..Conditions::default() });
    assert_eq!(try_append(&store, 3).unwrap_err().kind(), ErrorKind::Full);
    machine.end_faults();
    append(&store, 3..5);
    store.flush().unwrap();
    assert_eq!(needed_directories(&machine, &store, 5), [""; 0]);
}

#[test]
fn a_store_whose_move_has_lacked_a_descriptor_needs_no_particular_disk() {
    let (machine, store) = mirrored_on_sparse_files();
    let over_quota = vec![active_directory(&store)];
    machine.disk.set_conditions(Conditions { over_quota, ..Conditions::default() });
    let operation = Some(Operation::Create);
    machine.disk.fail(Fault { operation, nth: 1, failure: Failure::Descriptor, persistent: true });
    assert_eq!(try_append(&store, 3).unwrap_err().kind(), ErrorKind::Full);
    machine.disk.heal();
    machine.end_faults();
    append(&store, 3..5);
    store.flush().unwrap();
    settle(&machine, &store);
    run_background(&store);
    let needed = needed_directories(&machine, &store, 5);
    known_fault("crash-and-missing-disk-stop-appends", needed.is_empty());
}

/// Unlike the segment in which the log continues, it keeps its mark.
#[test]
fn a_finished_segment_whose_failover_was_interrupted_needs_no_particular_disk() {
    for last_call in 1.. {
        println!("the process ends at call {last_call}");
        let machine = Machine::default();
        let store = machine.open(options().redundancy(Redundancy::Mirror));
        append(&store, 0..3);
        store.flush().unwrap();
        let failing = vec![active_directory(&store)];
        let count = append_until(&store, 3, "/d1");
        machine.disk.set_conditions(Conditions { failing, ..Conditions::default() });
        machine.disk.fail_from(last_call);
        let has_moved = store.flush().is_ok();

        let machine = restarted(&machine, machine.mem.kill());
        let store = machine.open(bare_options());
        store.flush().unwrap();
        assert_eq!(needed_directories(&machine, &store, count), [""; 0]);
        if has_moved {
            break;
        }
    }
}
