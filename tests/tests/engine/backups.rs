//! Backups: who may update one, and what it has after damage, gaps and interruptions.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::Redundancy;
use spanlog::embedding::{Next, Task};
use spanlog::internal::Limits;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::repair::StoreCopy;
use spanlog::{
    CursorOptions, Durability, ErrorKind, Message, Options, Position, QueueOffset, ReadLimits,
    Store,
};
use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::small_store::{
    NOW_MS, ROOT, TOPIC, append, bare_options, check, open, open_at, options, survivors, try_append,
};

use crate::active_disk::{active_directory, check_sound};
use crate::known_faults::{copy, open_backup, trim_all};

const DAY: Duration = Duration::from_secs(24 * 3600);
const DAY_MS: i64 = 24 * 3_600_000;

fn new_store() -> Store {
    open(&Arc::new(MemDisk::new()), options()).unwrap()
}

fn copy_of(source: &Store) -> Store {
    let target = new_store();
    copy(source, &target).unwrap();
    target
}

#[track_caller]
fn assert_refused(source: &Store, target: &Store) {
    assert_eq!(copy(source, target).unwrap_err().kind(), ErrorKind::Invalid);
}

#[track_caller]
fn assert_same_bytes(store: &Store, backup: &Store) {
    for segment in store.segments().unwrap() {
        let bytes = |store: &Store| store.read_log(segment.base, 4096).unwrap();
        assert!(bytes(store) == bytes(backup), "the segments at {} differ", segment.base);
    }
}

#[test]
fn a_store_knows_the_age_of_a_backup_that_a_reader_has_made() {
    let machine = Machine::default();
    let store = machine.open(options());
    append(&store, 0..60);
    assert_eq!(store.inspect().unwrap().backup_age_ms, None);
    let report = machine.open(options().read_only(true)).backup("/backup").unwrap();
    assert_eq!((report.records, report.end), (60, store.watermarks().unwrap().appended));
    machine.clock.advance(5000);
    assert_eq!(store.metrics().unwrap().backup_age_ms, Some(5000));
    assert_same_bytes(&store, &open_backup(&machine.mem, "/backup"));
}

#[test]
fn each_change_by_a_program_ends_the_updates() {
    let changes: [fn(&Store); 5] = [
        |store| append(store, 6..7),
        |store| store.set_state("key", Some(b"1")).unwrap(),
        |store| store.delete_topic(TOPIC, false).unwrap(),
        |store| store.set_topic_limits(TOPIC, Some(DAY), 0).unwrap(),
        |store| drop(store.cursor(TOPIC, "audit", CursorOptions::new()).unwrap()),
    ];
    for change in changes {
        let store = new_store();
        append(&store, 0..6);
        let disk = Arc::new(MemDisk::new());
        let backup = open_backup(&disk, ROOT);
        copy(&store, &backup).unwrap();
        change(&backup);
        append(&store, 6..60);
        trim_all(&store);
        assert_refused(&store, &open_backup(&Arc::new(disk.crash(&mut || false)), ROOT));
    }
}

#[test]
fn an_operator_can_drain_and_trim_a_backup() {
    let store = new_store();
    append(&store, 0..50);
    let backup = copy_of(&store);
    backup.drain(active_directory(&backup)).unwrap();
    trim_all(&backup);
    trim_all(&store);
    append(&store, 50..100);
    copy(&store, &backup).unwrap();
    assert_same_bytes(&store, &backup);
}

#[test]
fn delayed_messages_are_delivered_in_a_restored_store_and_for_a_consumer() {
    let store = new_store();
    store.append(&Message::new(TOPIC, 0, b"later").delay(DAY)).unwrap();
    for (source, has_cursor) in [(copy_of(&store), false), (store, true)] {
        let disk = Arc::new(MemDisk::new());
        copy(&source, &open_backup(&disk, ROOT)).unwrap();
        let opened = open_at(&disk, bare_options(), NOW_MS + 2 * DAY_MS).unwrap();
        let _cursor = has_cursor.then(|| opened.cursor(TOPIC, "audit", CursorOptions::new()));
        while opened.run(Task::Deliver).unwrap() == Next::Again {}
        assert_eq!(opened.bounds(TOPIC, 0).unwrap().unwrap().max.get(), 1);
    }
}

#[test]
fn only_a_store_from_the_latest_backup_continues_it() {
    for has_gap in [false, true] {
        let store = new_store();
        append(&store, 0..6);
        let backup = copy_of(&store);
        let older = copy_of(&backup);
        append(&store, 6..12);
        copy(&store, &backup).unwrap();
        let latest = copy_of(&backup);
        append(&older, 6..90);
        append(&latest, 12..90);
        if has_gap {
            trim_all(&older);
            trim_all(&latest);
        }
        assert_refused(&older, &backup);
        copy(&latest, &backup).unwrap();
        assert_same_bytes(&latest, &backup);
    }
}

#[test]
fn a_copy_does_not_roll_back_an_ancestor() {
    let machine = Machine::default();
    let store = machine.open(options());
    store.set_state("key", Some(b"old")).unwrap();
    let backup = copy_of(&store);
    let second = copy_of(&backup);
    store.set_state("key", Some(b"new")).unwrap();
    assert_refused(&second, &store);
    machine.clock.advance(1);
    copy(&store, &backup).unwrap();
    assert_refused(&second, &backup);
}

#[test]
fn a_copy_keeps_the_retention_of_its_target() {
    let disk = Arc::new(MemDisk::new());
    open(&disk, bare_options().retention(30 * DAY)).unwrap().close().unwrap();
    let target = open_backup(&disk, ROOT);
    copy(&new_store(), &target).unwrap();
    assert_eq!(target.options().retention, 30 * DAY);
}

#[test]
fn a_reader_does_not_flush_for_a_writer_that_spares_its_disk() {
    let disk = Arc::new(MemDisk::new());
    let rarely = Durability::Async { interval: Duration::from_secs(3600), bytes: 1 << 20 };
    append(&open(&disk, options().durability(rarely)).unwrap(), 0..3);
    let store = open(&disk, options()).unwrap();
    append(&store, 3..6);
    let backup = copy_of(&open(&disk, options().read_only(true)).unwrap());
    check(&backup, 0..3);
    copy(&store, &backup).unwrap();
    check(&backup, 0..6);
}

#[test]
fn a_backup_gets_the_jobs_that_retention_moves_meanwhile() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    store.cursor("jobs", "workers", CursorOptions::new()).unwrap().close().unwrap();
    store.append(&Message::new("jobs", 0, b"job")).unwrap();
    append(&store, 0..100);
    store.close().unwrap();
    let source = open(&disk, options().read_only(true)).unwrap();
    let backup = new_store();
    let mut copy = StoreCopy::new(&source, &backup).unwrap();
    trim_all(&open(&disk, options()).unwrap());
    while copy.step().unwrap().is_some() {}
    assert!(backup.watermarks().unwrap().start > Position::ZERO);
    let cursor = backup.cursor("jobs", "workers", CursorOptions::new()).unwrap();
    assert_eq!(cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().len(), 1);
}

#[test]
fn an_update_over_a_gap_survives_a_power_failure_at_any_call() {
    let store = new_store();
    append(&store, 0..6);
    let first = Arc::new(MemDisk::new());
    copy(&store, &open_backup(&first, ROOT)).unwrap();
    append(&store, 6..60);
    trim_all(&store);
    append(&store, 60..90);
    let expected: Vec<_> = (0..6).chain(survivors(&store).numbers).collect();
    for nth in 1.. {
        let mem = Arc::new(first.kill());
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        let target = open(&disk, bare_options()).unwrap();
        disk.fail_from(nth);
        let is_complete = copy(&store, &target).is_ok();
        let mut random = fastrand::Rng::with_seed(nth);
        let crashed = Arc::new(mem.crash(&mut || random.bool()));
        let backup = open_backup(&crashed, ROOT);
        copy(&store, &backup).unwrap();
        assert_eq!(survivors(&backup).numbers, expected, "{nth}");
        assert_eq!(backup.losses().unwrap(), [], "{nth}");
        assert_same_bytes(&store, &backup);
        backup.close().unwrap();
        check_sound(&crashed);
        if is_complete {
            break;
        }
    }
}

#[test]
fn a_corrupt_record_costs_one_message_until_it_is_healed_and_replaces_none() {
    for victim in (10..20).chain([49]) {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, bare_options()).unwrap();
        let flip = |position: u64| {
            let name = format!("commitlog/{:020}", position / 4096 * 4096);
            disk.flip(&Path::new(ROOT).join(name), position % 4096 + 90, 1).unwrap();
        };
        let put = |number| try_append(&store, number).unwrap().position.get();
        let mut positions: Vec<_> = (0..10).map(put).collect();
        let target = Arc::new(MemDisk::new());
        copy(&store, &open_backup(&target, ROOT)).unwrap();
        positions.extend((10..50).map(put));
        flip(positions[9]);
        flip(positions[victim as usize]);
        let backup = open_backup(&target, ROOT);
        assert_eq!(copy(&store, &backup).unwrap_err().kind(), ErrorKind::Corrupt);
        let others: Vec<_> = (0..50).filter(|&number| number != victim).collect();
        assert_eq!(survivors(&backup).numbers, others);
        backup.close().unwrap();
        check_sound(&target);
        flip(positions[victim as usize]);
        let backup = open_backup(&target, ROOT);
        assert_eq!(backup.losses().unwrap()[0].messages, 1);
        append(&store, 50..70);
        copy(&store, &backup).unwrap();
        check(&backup, 0..70);
    }
}

/// Returns a store with six messages, and the disk of a backup that had to leave out `victims`.
fn store_and_incomplete_backup(victims: &[usize], options: &Options) -> (Store, Arc<MemDisk>) {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, bare_options()).unwrap();
    let positions: Vec<_> = (0..6).map(|n| try_append(&store, n).unwrap().position.get()).collect();
    let flip = || {
        let path = Path::new("/store/commitlog/00000000000000000000");
        victims.iter().for_each(|&victim| disk.flip(path, positions[victim] + 90, 1).unwrap());
    };
    flip();
    let target = Machine::default().mem;
    let backup = open(&target, options.clone()).unwrap();
    assert_eq!(copy(&store, &backup).unwrap_err().kind(), ErrorKind::Corrupt);
    backup.close().unwrap();
    flip();
    (store, target)
}

#[test]
fn an_update_adds_a_healed_record_to_the_last_segment_of_a_backup() {
    for victims in [&[0][..], &[3], &[5], &[1, 4, 5]] {
        for options in [bare_options(), options(), options().redundancy(Redundancy::Mirror)] {
            let (store, disk) = store_and_incomplete_backup(victims, &options);
            let backup = open(&disk, options.clone()).unwrap();
            let reader = open(&disk, options.clone().read_only(true)).unwrap();
            // The first update writes to the old file, and the others to the new one.
            for end in [7, 8, 40] {
                append(&store, survivors(&store).numbers.len() as u32..end);
                copy(&store, &backup).unwrap();
                assert_eq!(backup.losses().unwrap(), []);
                assert_same_bytes(&store, &backup);
                check(&backup, 0..end);
                reader.refresh().unwrap();
                check(&reader, 0..end);
            }
            backup.close().unwrap();
            check_sound(&disk);
        }
    }
}

#[test]
fn the_last_segment_of_a_backup_is_completed_despite_a_failure_at_any_call() {
    let (store, first) = store_and_incomplete_backup(&[1, 5], &bare_options());
    for nth in 1.. {
        let mem = Arc::new(first.kill());
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        let target = open(&disk, bare_options()).unwrap();
        disk.fail_from(nth);
        let is_complete = copy(&store, &target).is_ok();
        let mut random = fastrand::Rng::with_seed(nth);
        for image in [mem.kill(), mem.crash(&mut || random.bool())].map(Arc::new) {
            let backup = open_backup(&image, ROOT);
            copy(&store, &backup).unwrap();
            assert_eq!(backup.losses().unwrap(), [], "{nth}");
            check(&backup, 0..6);
            backup.close().unwrap();
            check_sound(&image);
        }
        if is_complete {
            break;
        }
    }
}

#[test]
fn the_messages_of_an_offline_disk_follow_once_it_is_back() {
    for (dir, copied) in DIRS.into_iter().flat_map(|dir| [(Path::new(dir), 0), (Path::new(dir), 6)])
    {
        let machine = Machine::default();
        let store = machine.open(options());
        append(&store, 0..copied);
        let disk = Arc::new(MemDisk::new());
        copy(&store, &open_backup(&disk, ROOT)).unwrap();
        append(&store, copied..120);
        let is_active = active_directory(&store) == dir;
        store.close().unwrap();
        let store = machine.open(options());
        machine.set_unmounted(Some(dir));
        let backup = open_backup(&disk, ROOT);
        assert_eq!(copy(&store, &backup).unwrap_err().kind(), ErrorKind::Offline);
        assert!(is_active || survivors(&backup).numbers.contains(&119));
        backup.close().unwrap();
        machine.set_unmounted(None);
        machine.probe_after(&store, 60_000);
        let backup = open_backup(&disk, ROOT);
        copy(&store, &backup).unwrap();
        check(&backup, 0..120);
        assert_same_bytes(&store, &backup);
        assert_eq!(backup.losses().unwrap(), []);
    }
}

#[test]
fn a_backup_can_be_updated_after_a_power_failure_of_its_source() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    let backup = new_store();
    append(&store, 0..6);
    copy(&open(&disk, options().read_only(true)).unwrap(), &backup).unwrap();
    let store = open(&Arc::new(disk.crash(&mut || false)), options()).unwrap();
    append(&store, 6..12);
    assert!(copy(&store, &backup).is_ok());
}

/// Nothing tells the program that it has opened a backup, so it delivers what is due.
#[test]
fn a_backup_can_be_updated_after_a_program_has_opened_it() {
    let store = new_store();
    store.append(&Message::new(TOPIC, 0, b"later").delay(DAY)).unwrap();
    let disk = Arc::new(MemDisk::new());
    let backup = open_backup(&disk, ROOT);
    copy(&store, &backup).unwrap();
    backup.close().unwrap();
    let opened = open_at(&disk, bare_options(), NOW_MS + 2 * DAY_MS).unwrap();
    while opened.run(Task::Deliver).unwrap() == Next::Again {}
    opened.close().unwrap();
    assert!(copy(&store, &open_backup(&disk, ROOT)).is_ok());
}

/// The direction that once restored the store must not stay open after the store has changed.
#[test]
fn a_copy_does_not_roll_back_a_restored_store() {
    let first = new_store();
    let backup = new_store();
    append(&first, 0..6);
    first.set_state("balance", Some(b"old")).unwrap();
    copy(&first, &backup).unwrap();
    let store = new_store();
    copy(&backup, &store).unwrap();
    store.set_state("balance", Some(b"new")).unwrap();
    assert_refused(&backup, &store);
    let value = store.state("balance").unwrap().unwrap();
    assert_eq!(value, b"new");
}

/// The store has no journal yet, and no room to create one for the deletion.
#[test]
fn a_topic_that_was_deleted_on_a_full_disk_is_deleted_in_the_backup() {
    let count = |store: &Store| {
        store.read("customer", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap().len()
    };
    let disk = Arc::new(MemDisk::new());
    disk.set_capacity(Path::new(ROOT), 1 << 20);
    let store = open(&disk, options().key_index(false)).unwrap();
    store.append(&Message::new("customer", 0, b"private")).unwrap();
    store.delete_topic("customer", false).unwrap();
    disk.set_capacity(Path::new(ROOT), 1 << 30);
    store.close().unwrap();
    let source = open(&disk, bare_options().read_only(true)).unwrap();
    assert_eq!(count(&source), 0);
    let backup = new_store();
    copy(&source, &backup).unwrap();
    assert_eq!(count(&backup), 0);
}

/// Returns true if an interrupted backup continues after `delete` has removed what it has copied.
fn interrupted_backup_continues(delete: fn(&Store)) -> bool {
    let first = new_store();
    let store = new_store();
    copy(&first, &store).unwrap();
    append(&store, 0..60);
    let disk = Arc::new(MemDisk::with_limits(Limits { step_bytes: 4096, ..Limits::DEFAULT }));
    let backup = open_backup(&disk, "/backup");
    let mut interrupted = StoreCopy::new(&store, &backup).unwrap();
    assert!(interrupted.step().unwrap().is_some_and(|progress| progress.done < progress.total));
    backup.close().unwrap();
    append(&store, 60..120);
    delete(&store);
    let backup = open_backup(&disk, "/backup");
    copy(&store, &backup).is_ok()
}

#[test]
fn an_interrupted_backup_of_a_restored_store_continues() {
    assert!(interrupted_backup_continues(trim_all));
    let continues = interrupted_backup_continues(|store| store.delete_topic(TOPIC, true).unwrap());
    assert!(continues);
}

#[test]
fn corrupt_files_about_backups_stop_no_store_and_allow_no_update() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..6);
    store.backup("/backup").unwrap();
    for path in ["/store/.spanlog/backed-up", "/backup/.spanlog/source"] {
        disk.flip(Path::new(path), 11, 1).unwrap();
    }
    assert_eq!(store.inspect().unwrap().backup_age_ms, None);
    // The file has two copies.
    store.backup("/backup").unwrap();
    disk.corrupt(Path::new("/backup/.spanlog/source"), 11, &[0; 60]).unwrap();
    assert_eq!(store.backup("/backup").unwrap_err().kind(), ErrorKind::Invalid);
    check(&open_backup(&disk, "/backup"), 0..6);
}

/// The queue of the message has no entry in the backup, so only the source can list it.
#[test]
fn a_backup_lists_the_first_message_of_a_queue_until_it_has_it() {
    check_first_message_is_listed(&Arc::new(MemDisk::new()), &Machine::default());
}

/// Its own queues would count the message for that gap.
#[test]
fn a_backup_lists_the_first_message_of_a_queue_after_an_expired_gap() {
    let machine = Machine::default();
    let store = machine.open(options());
    store.append(&Message::new("early", 0, b"")).unwrap();
    let disk = Arc::new(MemDisk::new());
    copy(&store, &open_backup(&disk, ROOT)).unwrap();
    store.close().unwrap();
    check_first_message_is_listed(&disk, &machine);
}

/// Updates the backup on `disk` while the first message of a queue is offline, and afterwards.
fn check_first_message_is_listed(disk: &Arc<MemDisk>, machine: &Machine) {
    let store = machine.open(options());
    append(&store, 0..45);
    trim_all(&store);
    append(&store, 45..60);
    let first = store.append(&Message::new("rare", 0, b"first")).unwrap();
    let dir = active_directory(&store);
    let mut next = 60;
    while active_directory(&store) == dir {
        append(&store, next..next + 1);
        next += 1;
    }
    store.append(&Message::new("rare", 0, b"second")).unwrap();
    store.close().unwrap();
    let store = machine.open(options());
    machine.set_unmounted(Some(&dir));
    let backup = open_backup(disk, ROOT);
    assert_eq!(copy(&store, &backup).unwrap_err().kind(), ErrorKind::Offline);
    backup.close().unwrap();
    let backup = open_backup(disk, ROOT);
    for copied in [&backup, &copy_of(&backup)] {
        let losses = copied.losses().unwrap();
        let loss = losses.iter().find(|loss| loss.positions.contains(&first.position)).unwrap();
        let rare = loss.queues.iter().find(|lost| lost.topic == "rare").unwrap();
        assert_eq!(rare.offsets, QueueOffset::ZERO..QueueOffset::new(1));
    }
    machine.set_unmounted(None);
    machine.probe_after(&store, 60_000);
    copy(&store, &backup).unwrap();
    assert_eq!(backup.read("rare", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap().len(), 2);
    assert_eq!(backup.losses().unwrap(), []);
}

/// With fillers in place of those records, it would not have the bytes of its source.
#[test]
fn a_backup_waits_for_offline_segments_without_messages() {
    let machine = Machine::default();
    let store = machine.open(options());
    append(&store, 0..3);
    for _ in 0..20 {
        store.append(&Message::new("scratch", 0, &[b'x'; 1000])).unwrap();
    }
    store.delete_topic("scratch", false).unwrap();
    append(&store, 3..6);
    let segments = store.segments().unwrap();
    let ends = [segments[0].path.parent(), segments[segments.len() - 1].path.parent()];
    let dir = DIRS.into_iter().map(Path::new).find(|dir| !ends.contains(&Some(dir))).unwrap();
    store.close().unwrap();
    let store = machine.open(options());
    machine.set_unmounted(Some(dir));
    let backup = new_store();
    assert_eq!(copy(&store, &backup).unwrap_err().kind(), ErrorKind::Offline);
    assert!(backup.losses().unwrap().iter().all(|loss| loss.messages == 0));
    // Nor does a restore fill the gaps, if its source lacks them too.
    let before = backup.segments().unwrap().len();
    backup.backup("/second").unwrap();
    backup.restore("/second").unwrap();
    assert_eq!(backup.segments().unwrap().len(), before);
    machine.set_unmounted(None);
    machine.probe_after(&store, 60_000);
    // The next update finds the disk, but no valid record in this segment.
    let damaged = segments.iter().find(|segment| segment.path.starts_with(dir)).unwrap();
    let path = &damaged.path;
    let bytes = machine.mem.read(path).unwrap().unwrap();
    machine.mem.corrupt(path, 0, &[0xff; 4096]).unwrap();
    copy(&store, &backup).unwrap();
    assert!(backup.segments().unwrap().iter().all(|segment| segment.base != damaged.base));
    machine.mem.corrupt(path, 0, &bytes).unwrap();
    copy(&store, &backup).unwrap();
    assert_same_bytes(&store, &backup);
}

/// The queues of a backup cannot tell in which of two gaps a message was.
#[test]
fn a_copy_of_a_backup_does_not_take_expired_messages_for_lost_ones() {
    let machine = Machine::default();
    let store = machine.open(options());
    let rare = Message::new("rare", 0, b"");
    store.append(&rare).unwrap();
    let backup = copy_of(&store);
    append(&store, 0..20);
    store.append(&rare).unwrap();
    append(&store, 20..45);
    trim_all(&store);
    append(&store, 45..80);
    store.append(&rare).unwrap();
    let segments = store.segments().unwrap();
    let dir = segments[segments.len() - 2].path.parent();
    store.close().unwrap();
    let store = machine.open(options());
    machine.set_unmounted(dir);
    assert_eq!(copy(&store, &backup).unwrap_err().kind(), ErrorKind::Offline);
    for copied in [&backup, &copy_of(&backup)] {
        let losses = copied.losses().unwrap();
        let topics: Vec<_> =
            losses.iter().flat_map(|loss| &loss.queues).map(|lost| &lost.topic).collect();
        assert!(!topics.is_empty() && topics.iter().all(|topic| *topic == TOPIC), "{topics:?}");
    }
}
