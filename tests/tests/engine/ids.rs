//! Ids of messages that were deleted, or whose disk is dead.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::repair::StoreCopy;
use spanlog::{ErrorKind, Message, Options, Receipt, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk};
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::small_store::{
    NOW_MS, ROOT, TOPIC, append, bare_options, open, open_at, options,
};

use crate::active_disk::active_directory;

const WINDOW_MS: i64 = 600_000;

fn put(store: &Store, id: &str) -> Receipt {
    store.append(&Message::new(TOPIC, 0, &[7; 200]).id(id)).unwrap()
}

fn is_known_after_a_kill(disk: &MemDisk, options: Options, id: &str) -> bool {
    let killed = Arc::new(disk.kill());
    killed.set_capacity(Path::new("/"), 1 << 40);
    put(&open(&killed, options).unwrap(), id).is_duplicate
}

/// Returns a directory that does not have the active segment.
fn inactive_directory(store: &Store) -> PathBuf {
    let is_first_active = store.segments().unwrap().last().unwrap().path.starts_with("/d0");
    PathBuf::from(if is_first_active { "/d1" } else { "/d0" })
}

/// Deletes all messages that were appended before.
fn turn_over(store: &Store) {
    let end = store.watermarks().unwrap().appended;
    append(store, 0..60);
    assert!(store.trim(store.watermarks().unwrap().appended).unwrap() > end);
}

/// The mapping of the active segment would accept the second copy, and the disk may return.
#[test]
fn an_id_is_not_stored_again_while_all_disks_fail() {
    for fail_in_turn in [false, true] {
        let disk = Arc::new(FaultDisk::new(Arc::new(MemDisk::new())));
        let fail = |failing: Vec<PathBuf>| {
            let shut_down = failing.clone();
            disk.set_conditions(Conditions { failing, shut_down, ..Conditions::default() });
        };
        let options = options().key_index(false);
        let store = open(&disk, options.clone()).unwrap();
        put(&store, "first");
        append(&store, 0..20);
        store.close().unwrap();

        let store = open(&disk, options).unwrap();
        append(&store, 20..21);
        if fail_in_turn {
            fail(vec![store.segments().unwrap()[0].path.parent().unwrap().to_owned()]);
            put(&store, "second");
        }
        fail(store.disks().unwrap().into_iter().map(|disk| disk.path).collect());
        store.run(Task::Probe).unwrap();
        let end = store.watermarks().unwrap().appended;
        let error = store.append(&Message::new(TOPIC, 0, b"").id("first")).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Io, "{error}");
        assert_eq!(store.watermarks().unwrap().appended, end);
        fail(Vec::new());
        assert!(put(&store, "first").is_duplicate);
    }
}

#[test]
fn appends_with_new_ids_do_not_need_a_dead_disk() {
    for key_index in [true, false] {
        let mem = Arc::new(MemDisk::new());
        for mount in ["/d0", "/d1", "/d2", ROOT] {
            mem.set_capacity(Path::new(mount), 1 << 30);
        }
        let options = options().key_index(key_index).max_maps(8);
        let store = open(&mem, options.clone()).unwrap();
        for number in 0..300 {
            put(&store, &format!("old {number}"));
        }
        store.close().unwrap();

        let disk = Arc::new(FaultDisk::new(mem));
        let clock = Arc::new(Clock::manual(NOW_MS));
        let store = Store::open_on(disk.clone(), Arc::clone(&clock), ROOT, options).unwrap();
        let dead = inactive_directory(&store);
        disk.set_conditions(Conditions { failing: vec![dead], ..Conditions::default() });
        assert!(!put(&store, "new").is_duplicate);
        assert!(put(&store, "new").is_duplicate);

        disk.set_conditions(Conditions::default());
        clock.advance(60_000);
        store.run(Task::Probe).unwrap();
        for number in 0..300 {
            assert!(put(&store, &format!("old {number}")).is_duplicate, "{number}");
        }
    }
}

#[test]
fn the_first_append_with_an_id_does_not_need_to_index_a_dead_disk() {
    for key_index in [true, false] {
        let mem = Arc::new(MemDisk::new());
        for mount in ["/d0", "/d1", "/d2", ROOT] {
            mem.set_capacity(Path::new(mount), 1 << 30);
        }
        let disk = Arc::new(FaultDisk::new(mem));
        let store = open(&disk, options().key_index(key_index).max_maps(8)).unwrap();
        append(&store, 0..300);
        store.flush().unwrap();
        let dead = inactive_directory(&store);
        disk.set_conditions(Conditions { failing: vec![dead], ..Conditions::default() });
        assert!(!put(&store, "new").is_duplicate);
        assert!(put(&store, "new").is_duplicate);
    }
}

/// Seed 700100201094. Each lookup reads what the key index has passed, with the segments between.
#[test]
fn a_new_id_is_accepted_although_a_disk_dies_while_another_one_is_missing() {
    let machine = Machine::with_limits(Limits { recent_ids: 4, ..Limits::DEFAULT });
    let store = machine.open(options());
    for number in 0..100 {
        put(&store, &format!("old {number}"));
    }
    let active = active_directory(&store);
    let mut others = DIRS.into_iter().map(PathBuf::from).filter(|dir| *dir != active);
    store.close().unwrap();
    machine.mem.lose(&Path::new(ROOT).join("index"));
    let missing = Conditions { unmounted: others.next(), ..Conditions::default() };
    machine.disk.set_conditions(missing.clone());
    let store = machine.open(bare_options());
    assert!(!put(&store, "first").is_duplicate);
    store.run(Task::Index).unwrap();
    let failing = Vec::from_iter(others.next());
    let shut_down = failing.clone();
    machine.disk.set_conditions(Conditions { failing, shut_down, is_evicted: true, ..missing });
    assert!(!put(&store, "second").is_duplicate);
    assert!(put(&store, "second").is_duplicate);
}

#[test]
fn the_id_of_a_parked_message_that_cleaning_has_moved_is_known() {
    for key_index in [true, false] {
        let disk = Arc::new(MemDisk::new());
        let options = options().key_index(key_index);
        let delayed = Message::new(TOPIC, 0, b"later").id("a").delay(Duration::from_secs(3600));
        let prepared = Message::new(TOPIC, 0, b"maybe").id("b");
        let store = open(&disk, options.clone()).unwrap();
        store.append(&delayed).unwrap();
        store.prepare(&prepared).unwrap();
        store.close().unwrap();

        let store = open(&disk, options).unwrap();
        put(&store, "other");
        turn_over(&store);
        store.commit("b").unwrap();
        assert!(store.append(&delayed).unwrap().is_duplicate);
        store.prepare(&prepared).unwrap();
        assert_eq!(store.transactions(Duration::ZERO, 9).unwrap(), []);
    }
}

#[test]
fn the_id_of_a_deleted_message_is_known_for_its_window_after_any_restart() {
    for key_index in [true, false] {
        let disk = Arc::new(MemDisk::new());
        let options = options().key_index(key_index);
        let store = open(&disk, options.clone()).unwrap();
        append(&store, 0..3);
        let mut first = put(&store, "a");
        first.is_duplicate = true;
        turn_over(&store);
        let mut images = vec![disk.kill(), disk.crash(&mut || false)];
        store.close().unwrap();
        images.push(disk.kill());
        for image in images {
            let open = |now_ms| open_at(&Arc::new(image.kill()), options.clone(), now_ms).unwrap();
            let store = open(NOW_MS + WINDOW_MS - 1);
            assert_eq!(put(&store, "a"), first);
            turn_over(&store);
            assert_eq!(put(&store, "a"), first);
            store.delete_topic(TOPIC, false).unwrap();
            assert!(!put(&store, "a").is_duplicate);
            assert!(!put(&open(NOW_MS + WINDOW_MS), "a").is_duplicate);
        }
    }
}

/// The second number of ids is more than the shortest journal has room for.
#[test]
fn an_id_is_known_although_its_message_was_deleted_on_a_full_disk() {
    for count in [1, 300] {
        let limits = Limits { journal_half_bytes: 4096, ..Limits::DEFAULT };
        let disk = Arc::new(MemDisk::with_limits(limits));
        disk.set_capacity(Path::new(ROOT), 1 << 30);
        let options = options().key_index(false);
        let store = open(&disk, options.clone()).unwrap();
        (0..count).for_each(|id| _ = put(&store, &id.to_string()));
        store.run(Task::Flush).unwrap();
        // The room outlives the process.
        store.close().unwrap();
        let store = open(&disk, options.clone()).unwrap();
        store.run(Task::Flush).unwrap();
        append(&store, 0..20);
        store.flush().unwrap();
        store.wait_indexed().unwrap();
        let journal = disk.stat(&Path::new(ROOT).join(".spanlog/journal")).unwrap().unwrap();
        assert!(journal.len > 2 * 40 * count, "{} bytes for {count} ids", journal.len);
        disk.set_capacity(Path::new(ROOT), disk.space(Path::new(ROOT)).unwrap().used);
        store.trim(store.watermarks().unwrap().appended).unwrap();
        let killed = Arc::new(disk.kill());
        killed.set_capacity(Path::new(ROOT), 1 << 30);
        let store = open(&killed, options).unwrap();
        assert!(store.watermarks().unwrap().start.get() > 200 * count);
        assert!((0..count).all(|id| put(&store, &id.to_string()).is_duplicate));
    }
}

/// No flush step has run, so there is no journal, and the disk has no room for one.
#[test]
fn a_segment_stays_until_its_ids_are_saved_or_have_left_the_window() {
    for frees_space in [false, true] {
        let disk = Arc::new(MemDisk::new());
        let clock = Arc::new(Clock::manual(NOW_MS));
        let store = Store::open_on(disk.clone(), Arc::clone(&clock), ROOT, options()).unwrap();
        put(&store, "a");
        append(&store, 0..60);
        store.flush().unwrap();
        store.wait_indexed().unwrap();
        disk.set_capacity(Path::new("/"), disk.space(Path::new("/")).unwrap().used);
        let end = store.watermarks().unwrap().appended;
        let error = store.trim(end).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Full);
        assert!(error.to_string().contains("id_window"), "{error}");
        assert!(is_known_after_a_kill(&disk, options(), "a"));
        if frees_space {
            disk.set_capacity(Path::new("/"), 1 << 40);
        } else {
            clock.advance(WINDOW_MS + 1);
        }
        assert!(store.trim(end).unwrap().get() > 0);
        assert_eq!(is_known_after_a_kill(&disk, options(), "a"), frees_space);
    }
}

/// Waiting for their window would stop a store that nothing else is wrong with.
#[test]
fn more_ids_than_a_small_disk_can_save_refuse_no_append() {
    let limits = Limits { journal_half_bytes: 4096, ..Limits::DEFAULT };
    let disk = Arc::new(MemDisk::with_limits(limits));
    disk.set_capacity(Path::new("/"), 500 << 10);
    let store = open(&disk, options().key_index(false)).unwrap();
    for id in 0..1500 {
        put(&store, &id.to_string());
        if id % 50 == 0 {
            store.run(Task::Flush).unwrap();
        }
    }
    assert!(put(&store, "1300").is_duplicate);
}

/// The append first has to copy the state to the log, and cleaning makes room for one part after
/// the other.
#[test]
fn ids_outlive_the_segments_that_make_room_for_a_long_group_of_changes() {
    let disk = Arc::new(MemDisk::new());
    let options = Options::new()
        .capacity(16 << 20)
        .segment_size(256 << 10)
        .key_index(false)
        .background(false);
    let store = open(&disk, options.clone()).unwrap();
    let first_offset = || store.bounds(TOPIC, 0).unwrap().unwrap().min.get();
    for number in 0..5000 {
        let id = number.to_string();
        store.append(&Message::new(TOPIC, 0, &[7; 4000]).id(&id)).unwrap();
    }
    for number in 0..500 {
        store.set_state(&number.to_string(), Some(&[1; 4000])).unwrap();
    }
    let before = first_offset();
    let end = store.watermarks().unwrap().appended;
    put(&store, "last");
    assert!(first_offset() > before + 300, "several segments were deleted");
    let written = store.watermarks().unwrap().appended.since(end);
    assert!(written < 2 * 500 * 4000, "the group was started again and again: {written} bytes");
    assert!(is_known_after_a_kill(&disk, options, &(first_offset() - 1).to_string()));
}

#[test]
fn a_step_of_the_clock_does_not_end_the_window_of_a_deleted_message() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    put(&store, "a");
    turn_over(&store);
    store.close().unwrap();

    let clock = Arc::new(Clock::manual(NOW_MS));
    let store = Store::open_on(disk, Arc::clone(&clock), ROOT, options()).unwrap();
    clock.set(NOW_MS + 10 * WINDOW_MS);
    turn_over(&store);
    assert!(put(&store, "a").is_duplicate);
    clock.advance(WINDOW_MS + 1);
    assert!(!put(&store, "a").is_duplicate);
}

/// It would also keep all later ids in the journal.
#[test]
fn the_id_of_a_deleted_message_with_a_time_in_the_future_expires() {
    let disk = Arc::new(MemDisk::new());
    let store = open_at(&disk, options(), 2 * NOW_MS).unwrap();
    put(&store, "a");
    turn_over(&store);
    store.close().unwrap();

    let clock = Arc::new(Clock::manual(NOW_MS));
    let store = Store::open_on(disk, Arc::clone(&clock), ROOT, options()).unwrap();
    turn_over(&store);
    assert!(put(&store, "a").is_duplicate);
    clock.advance(WINDOW_MS + 1);
    turn_over(&store);
    assert!(!put(&store, "a").is_duplicate);
}

#[test]
fn a_backup_knows_the_id_of_a_deleted_message() {
    let source = open(&Arc::new(MemDisk::new()), options()).unwrap();
    append(&source, 0..200);
    put(&source, "a");
    turn_over(&source);
    let backup = open(&Arc::new(MemDisk::new()), bare_options()).unwrap();
    let mut copy = StoreCopy::new(&source, &backup).unwrap();
    while copy.step().unwrap().is_some() {}
    assert!(backup.append_durable(&Message::new(TOPIC, 0, b"").id("a")).unwrap().is_duplicate);
}

#[test]
fn ids_of_deleted_messages_do_not_fill_a_capacity() {
    let disk = Arc::new(MemDisk::new());
    let options = Options::new().capacity(4 << 20).key_index(false).background(false);
    let store = open(&disk, options.clone()).unwrap();
    let ids: Vec<_> = (0..24_000).map(|number| number.to_string()).collect();
    for batch in ids.chunks(20) {
        let message = |id| Message::new(TOPIC, 0, &[7; 200]).id(String::as_str(id));
        store.append_many(&batch.iter().map(message).collect::<Vec<_>>()).unwrap();
    }
    let deleted = store.bounds(TOPIC, 0).unwrap().unwrap().min.get() as usize;
    store.close().unwrap();
    let store = open(&disk, options).unwrap();
    assert!(put(&store, &ids[deleted - 3800]).is_duplicate);
    assert!(!put(&store, &ids[0]).is_duplicate);
}

/// A segment is dated by the first record after it, which here follows a lost range.
#[test]
fn an_id_is_known_before_a_lost_range_and_a_clock_that_was_set_back() {
    let disk = Arc::new(MemDisk::new());
    let clock = Arc::new(Clock::manual(NOW_MS));
    let store = Store::open_on(disk.clone(), Arc::clone(&clock), ROOT, options()).unwrap();
    let fill_until = |count| {
        while store.segments().unwrap().len() < count {
            append(&store, 0..1);
        }
    };
    put(&store, "a");
    fill_until(2);
    clock.set(60_000);
    fill_until(4);
    let lost = store.segments().unwrap()[1].path.parent().unwrap().to_owned();
    store.close().unwrap();
    disk.lose(&lost);
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    store.remove_directory(&lost).unwrap();
    assert!(put(&store, "a").is_duplicate);
}
