//! The life cycle of a lost disk in a running store: abandoning it, reporting its messages, and
//! restoring them.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::{Role, Thresholds};
use spanlog::embedding::Task;
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::read::{KeyQuery, ReadStatus};
use spanlog::record::sys_flag;
use spanlog::repair::{FindingKind, RepairPlan, StoreCopy, Verification};
use spanlog::report::Usage;
use spanlog::{
    Cursor, CursorOptions, ErrorKind, Message, Options, Position, QueueOffset, ReadLimits, Store,
};
use spanlog_tests::fault_disk::{Conditions, FaultDisk};
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{
    NOW_MS, QUEUES, ROOT, TOPIC, bare_options, body, check, files, fixed_clock, forget_end,
    numbers, open, open_at, options, survivors,
};

/// They fill six segments: the first one is in `/d0`, and the last one in `/d2`.
const MESSAGES: u32 = 80;

const DIRS: [&str; 3] = ["/d0", "/d1", "/d2"];

fn append(store: &Store, numbers: Range<u32>) {
    for number in numbers {
        let body = body(number);
        let key = number.to_string();
        let keys = [key.as_str()];
        store.append(&Message::new(TOPIC, number % QUEUES, body.as_bytes()).keys(&keys)).unwrap();
    }
}

fn open_other(disk: &Arc<MemDisk>, root: &str, options: Options) -> Store {
    Store::open_on(disk.clone(), Arc::new(Clock::manual(NOW_MS)), root, options).unwrap()
}

fn copy(source: &Store, target: &Store) -> spanlog::Result<()> {
    let mut copy = StoreCopy::new(source, target)?;
    while copy.step()?.is_some() {}
    Ok(())
}

/// Copies the segment files of the store to `root`.
pub fn back_up(disk: &MemDisk, store: &Store, root: &str) {
    store.flush().unwrap();
    for segment in store.segments().unwrap() {
        let copy = Path::new(root).join(segment.path.file_name().unwrap());
        disk.write(&copy, &disk.read(&segment.path).unwrap().unwrap());
    }
}

pub fn update_backup(disk: &Arc<MemDisk>, store: &Store, root: &str) {
    let backup = open_other(disk, root, bare_options().deliver(false));
    copy(store, &backup).and_then(|()| backup.close()).unwrap();
}

/// Returns a disk with a closed store and its backup, and the position of each message.
fn create() -> (Arc<MemDisk>, Vec<Position>) {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..MESSAGES / 2);
    update_backup(&disk, &store, "/old");
    append(&store, MESSAGES / 2..MESSAGES);
    update_backup(&disk, &store, "/backup");
    let positions = positions(&store);
    store.close().unwrap();
    (disk, positions)
}

fn positions(store: &Store) -> Vec<Position> {
    let position = |number: u32| {
        let found = store.query(TOPIC, &number.to_string(), &KeyQuery::new()).unwrap();
        assert_eq!(found.len(), 1, "message {number}");
        found.get(0).unwrap().position()
    };
    (0..MESSAGES).map(position).collect()
}

/// Loses a directory of the closed store, and returns the store that has abandoned it.
fn abandon(disk: &Arc<MemDisk>, dir: &str) -> Store {
    disk.lose(Path::new(dir));
    let store = open(disk, bare_options().allow_offline(true)).unwrap();
    store.remove_directory(dir).unwrap();
    store
}

/// Returns a view of `disk` in which the disks of `dirs` do not answer.
fn unplugged(disk: &Arc<MemDisk>, dirs: &[&str]) -> Arc<FaultDisk> {
    let faults = Arc::new(FaultDisk::new(disk.clone()));
    let failing = dirs.iter().map(Into::into).collect();
    faults.set_conditions(Conditions { failing, ..Conditions::default() });
    faults
}

/// Returns the numbers of the messages that the reports name.
fn reported(store: &Store) -> Vec<u32> {
    let mut numbers = Vec::new();
    for lost in store.losses().unwrap().iter().flat_map(|loss| &loss.queues) {
        assert_eq!(lost.messages, lost.offsets.end - lost.offsets.start);
        numbers.extend(numbers_in(lost.queue, &lost.offsets));
    }
    numbers.sort_unstable();
    numbers
}

fn numbers_in(queue: u32, offsets: &Range<QueueOffset>) -> impl Iterator<Item = u32> {
    (offsets.start.get()..offsets.end.get()).map(move |offset| offset as u32 * QUEUES + queue)
}

fn unreadable(store: &Store) -> Vec<u32> {
    let found = survivors(store).numbers;
    (0..MESSAGES).filter(|number| !found.contains(number)).collect()
}

/// Takes and acknowledges all jobs. Returns the delivered and the missed ones.
fn work(cursor: &Cursor) -> (Vec<u32>, Vec<u32>) {
    let mut delivered = Vec::new();
    let mut missed = Vec::new();
    loop {
        let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
        for job in &delivery {
            delivered.push(job.queue_offset().get() as u32 * QUEUES + job.queue());
            cursor.ack(job.lease()).unwrap();
        }
        missed.extend(delivery.missed().iter().flat_map(|row| numbers_in(row.queue, &row.offsets)));
        if delivery.is_empty() && delivery.missed().is_empty() {
            delivered.sort_unstable();
            missed.sort_unstable();
            return (delivered, missed);
        }
    }
}

fn cursor(store: &Store) -> Cursor {
    store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap()
}

pub fn verify(disk: &Arc<MemDisk>) -> Verification {
    let mut verification =
        Verification::on(disk.clone(), fixed_clock(), ROOT, &bare_options()).unwrap();
    verification.run().unwrap();
    assert!(verification.is_sound(), "{:?}", verification.findings());
    verification
}

pub fn repair(disk: &Arc<MemDisk>, options: &Options) {
    for _ in 0..3 {
        let mut verification =
            Verification::on(disk.clone(), fixed_clock(), ROOT, options).unwrap();
        verification.run().unwrap();
        RepairPlan::of(&verification).unwrap().apply().unwrap();
    }
    verify(disk);
}

fn delete_derived_files(disk: &MemDisk) {
    for name in ["consumequeue", "index", ".spanlog/queues", ".spanlog/keys"] {
        disk.lose(&Path::new(ROOT).join(name));
    }
}

#[test]
fn a_loss_is_reported_and_restored_without_reopening() {
    for dir in DIRS {
        let (disk, original) = create();
        disk.lose(Path::new(dir));
        let store = open(&disk, bare_options().allow_offline(true)).unwrap();
        let lost = unreadable(&store);
        assert!(!lost.is_empty() && store.losses().unwrap().iter().all(|loss| loss.is_offline));
        assert_eq!(reported(&store), lost, "{dir}");
        assert_eq!(store.metrics().unwrap().offline_messages, lost.len() as u64);

        store.remove_directory(dir).unwrap();
        append(&store, MESSAGES..MESSAGES + 6);
        assert_eq!(reported(&store), lost, "{dir}");
        assert_eq!(store.metrics().unwrap().lost_messages, lost.len() as u64);
        let cursor = cursor(&store);
        let (delivered, missed) = work(&cursor);
        assert_eq!((delivered.len() + lost.len(), &missed), (MESSAGES as usize + 6, &lost));

        store.add_directory(&dir.into()).unwrap();
        let restored = store.restore("/backup").unwrap();
        assert_eq!((restored.messages, restored.missing), (lost.len() as u64, Vec::new()));
        check(&store, 0..MESSAGES + 6);
        assert_eq!(positions(&store), original);
        assert_eq!(work(&cursor), (lost, Vec::new()));
        store.close().unwrap();
        assert_eq!(verify(&disk).findings(), []);
    }
}

/// Unless the store has read them, the segments of a deleted directory are lost.
#[test]
fn a_disk_that_vanishes_from_a_running_store_can_be_abandoned() {
    for (dir, was_read) in DIRS.into_iter().flat_map(|dir| [(dir, false), (dir, true)]) {
        println!("without {dir}, read: {was_read}");
        let (disk, original) = create();
        let store = open(&disk, bare_options()).unwrap();
        if was_read {
            check(&store, 0..MESSAGES);
        }
        disk.lose(Path::new(dir));
        assert!(store.losses().unwrap().iter().any(|loss| loss.is_offline));
        store.remove_directory(dir).unwrap();
        append(&store, MESSAGES..MESSAGES + 3);
        assert_eq!(reported(&store), unreadable(&store));
        assert_eq!(reported(&store).is_empty(), was_read);
        store.add_directory(&dir.into()).unwrap();
        assert_eq!(store.restore("/backup").unwrap().missing, []);
        check(&store, 0..MESSAGES + 3);
        assert_eq!(positions(&store), original);
        store.close().unwrap();
        assert_eq!(verify(&disk).findings(), []);
    }
}

#[test]
fn a_loss_survives_a_rebuild_and_can_still_be_restored() {
    for dir in DIRS {
        let (disk, original) = create();
        let store = abandon(&disk, dir);
        let lost = reported(&store);
        store.close().unwrap();
        delete_derived_files(&disk);
        let store = open(&disk, bare_options()).unwrap();
        assert_eq!(reported(&store), lost, "{dir}");
        assert_eq!(work(&cursor(&store)).1, lost, "{dir}");
        store.close().unwrap();
        assert!(verify(&disk).findings().iter().any(|found| found.kind == FindingKind::Lost));

        let store = open(&disk, bare_options()).unwrap();
        assert_eq!(store.restore("/backup").unwrap().missing, []);
        assert_eq!(positions(&store), original);
        assert_eq!(work(&cursor(&store)), (lost, Vec::new()), "{dir}");
        store.close().unwrap();
        assert_eq!(verify(&disk).findings(), []);
        check(&open(&disk, bare_options()).unwrap(), 0..MESSAGES);
    }
}

/// Without a checkpoint, the queues are rebuilt while the directory is offline.
#[test]
fn a_killed_store_continues_without_a_disk_and_is_restored() {
    for dir in DIRS {
        let disk = Arc::new(MemDisk::new());
        let killed = open(&disk, options()).unwrap();
        append(&killed, 0..MESSAGES);
        update_backup(&disk, &killed, "/backup");
        let original = positions(&killed);
        let disk = Arc::new(disk.kill());
        // The offsets that it reserves would count as lost: `unused-offsets-count-as-messages`.
        disk.lose(Path::new("/store/.spanlog/ceilings"));
        let store = abandon(&disk, dir);
        assert_eq!(reported(&store), unreadable(&store), "{dir}");
        append(&store, MESSAGES..MESSAGES + 3);
        assert_eq!(store.restore("/backup").unwrap().missing, [], "{dir}");
        check(&store, 0..MESSAGES + 3);
        assert_eq!(positions(&store), original);
        store.close().unwrap();
        assert_eq!(verify(&disk).findings(), []);
    }
}

#[test]
fn the_queues_describe_a_loss_if_its_file_is_corrupt() {
    let (disk, _) = create();
    let store = abandon(&disk, "/d0");
    let lost = reported(&store);
    store.close().unwrap();
    disk.write(Path::new("/store/.spanlog/losses"), b"corrupt");
    let store = open(&disk, bare_options()).unwrap();
    assert_eq!(reported(&store), lost);
    assert_eq!(store.restore("/backup").unwrap().missing, []);
    store.close().unwrap();
    assert_eq!(verify(&disk).findings(), []);
}

#[test]
fn a_read_stops_at_lost_messages_and_reports_exactly_them() {
    let store = abandon(&create().0, "/d1");
    let loss = store.losses().unwrap().remove(0);
    let offsets = &loss.queues[0].offsets;
    let read = |from| store.read(TOPIC, 0, from, ReadLimits::new()).unwrap();
    assert_eq!(read(QueueOffset::ZERO).next(), offsets.start);
    let batch = read(offsets.start);
    assert_eq!((batch.status(), batch.next()), (ReadStatus::Removed, offsets.end));
    assert_eq!((loss.from_ms, loss.to_ms), (Some(NOW_MS), Some(NOW_MS)));

    store.trim(loss.positions.end + 4096).unwrap();
    assert!(store.losses().unwrap().iter().all(|later| later.positions.start > loss.positions.end));
}

/// The older backup ends in the middle of a segment.
#[test]
fn a_partial_restore_names_the_rest_which_another_backup_completes() {
    for (dir, rebuilds) in DIRS.into_iter().flat_map(|dir| [(dir, false), (dir, true)]) {
        println!("without {dir}, rebuilt: {rebuilds}");
        let (disk, original) = create();
        abandon(&disk, dir).close().unwrap();
        if rebuilds {
            delete_derived_files(&disk);
        }
        let store = open(&disk, bare_options()).unwrap();
        let mut rest = reported(&store);
        rest.retain(|&number| number >= MESSAGES / 2);
        let missing = store.restore("/old").unwrap().missing;
        assert_eq!(missing.iter().map(|loss| loss.messages).sum::<u64>(), rest.len() as u64);
        store.close().unwrap();
        verify(&disk);
        let store = open(&disk, bare_options()).unwrap();
        assert_eq!((reported(&store), unreadable(&store)), (rest.clone(), rest.clone()));
        let restored = store.restore("/backup").unwrap();
        assert_eq!((restored.messages, restored.missing), (rest.len() as u64, Vec::new()));
        assert_eq!(positions(&store), original);
        store.close().unwrap();
        assert_eq!(verify(&disk).findings(), []);
    }
}

#[test]
fn a_backup_may_lack_the_start_of_a_lost_segment() {
    let (disk, _) = create();
    disk.corrupt(Path::new("/backup/commitlog/00000000000000008192"), 0, &[0; 1000]).unwrap();
    let store = abandon(&disk, "/d2");
    let restored = store.restore("/backup").unwrap();
    assert!(restored.messages > 0 && !restored.missing.is_empty(), "{restored:?}");
    assert_eq!(reported(&store), unreadable(&store));
    store.close().unwrap();
    verify(&disk);
}

#[test]
fn copies_of_the_segment_files_are_a_backup() {
    let (disk, original) = create();
    for (path, _) in files(disk.as_ref(), Path::new("/d1")) {
        let copy = Path::new("/files/d1").join(path.file_name().unwrap());
        disk.write(&copy, &disk.read(&path).unwrap().unwrap());
    }
    let store = abandon(&disk, "/d1");
    assert_eq!(store.restore("/files").unwrap().missing, []);
    assert_eq!(positions(&store), original);
}

#[test]
fn a_backup_of_another_store_is_refused() {
    let (disk, _) = create();
    append(&open_other(&disk, "/other", bare_options()), 0..MESSAGES);
    let store = abandon(&disk, "/d1");
    let lost = reported(&store);
    for (path, kind) in [("/other", ErrorKind::Foreign), ("/none", ErrorKind::Invalid)] {
        assert_eq!(store.restore(path).unwrap_err().kind(), kind, "{path}");
    }
    assert_eq!(store.restore("/other/commitlog").unwrap_err().kind(), ErrorKind::Foreign);
    assert_eq!(reported(&store), lost);
}

#[test]
fn a_restore_can_crash_at_any_point() {
    let (disk, original) = create();
    abandon(&disk, "/d0").close().unwrap();
    delete_derived_files(&disk);
    open(&disk, bare_options()).unwrap().close().unwrap();
    for nth in (1..).step_by(7) {
        let copy = Arc::new(disk.kill());
        let faults = Arc::new(FaultDisk::new(copy.clone()));
        let store = open(&faults, bare_options()).unwrap();
        faults.fail_from(nth);
        let is_done = store.restore("/backup").is_ok_and(|restored| restored.missing.is_empty());
        let copy = Arc::new(copy.kill());
        verify(&copy);
        let store = open(&copy, bare_options()).unwrap();
        assert_eq!(reported(&store), unreadable(&store), "call {nth}");
        assert_eq!(store.restore("/backup").unwrap().missing, [], "call {nth}");
        assert_eq!(positions(&store), original, "call {nth}");
        if is_done {
            break;
        }
    }
}

#[test]
fn a_reader_in_another_process_follows() {
    let (disk, _) = create();
    disk.lose(Path::new("/d0"));
    let reader = open(&disk, bare_options().allow_offline(true).read_only(true)).unwrap();
    let store = abandon(&disk, "/d0");
    append(&store, MESSAGES..MESSAGES + 3);
    store.wait_indexed().and_then(|()| reader.refresh()).unwrap();
    let found = survivors(&reader);
    assert_eq!((found.numbers, found.errors.len()), (survivors(&store).numbers, 0));
    assert_eq!(reported(&reader), reported(&store));
    store.restore("/backup").and_then(|_| reader.refresh()).unwrap();
    check(&reader, 0..MESSAGES + 3);
}

#[test]
fn a_backup_of_a_store_with_a_loss_can_be_updated_but_not_copied_back() {
    for dir in DIRS {
        let (disk, _) = create();
        let store = abandon(&disk, dir);
        for round in 0..3 {
            append(&store, MESSAGES + 3 * round..MESSAGES + 3 * round + 3);
            ["/backup", "/old"].iter().for_each(|root| update_backup(&disk, &store, root));
            let backup = open_other(&disk, "/backup", Options::new().read_only(true));
            check(&backup, 0..MESSAGES + 3 * round + 3);
            if round == 0 {
                assert!(copy(&backup, &store).unwrap_err().message().contains("disks restore"));
            } else {
                store.restore("/backup").unwrap();
            }
        }
    }
}

/// A batch that does not fit ends its segment early.
#[test]
fn segments_that_ended_early_are_restored() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    for _ in 0..7 {
        store.append_many(&vec![Message::new("other", 0, &[7; 500]); 4]).unwrap();
    }
    back_up(&disk, &store, "/backup");
    let log = |store: &Store| store.read_log(Position::new(4096), 4096).unwrap();
    let original = log(&store);
    store.close().unwrap();
    let store = abandon(&disk, "/d1");
    assert_eq!(store.restore("/backup").unwrap().missing, []);
    assert_eq!(log(&store), original);
}

#[test]
fn a_delayed_message_that_was_due_while_it_was_lost_is_delivered() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    store.append(&Message::new("later", 0, b"tea").delay(Duration::from_secs(5))).unwrap();
    append(&store, 0..MESSAGES / 4);
    back_up(&disk, &store, "/backup");
    store.close().unwrap();
    abandon(&disk, "/d0").close().unwrap();
    let store = open_at(&disk, bare_options(), NOW_MS + 60_000).unwrap();
    let delivered = || {
        for _ in 0..3 {
            store.run(Task::Deliver).unwrap();
        }
        store.bounds("later", 0).unwrap().map_or(0, |bounds| bounds.max.get())
    };
    assert_eq!(delivered(), 0);
    assert_eq!(store.restore("/backup").unwrap().missing, []);
    assert_eq!(delivered(), 1);
}

/// Regression test: without the registry, a repair could not abandon the same ranges again.
#[test]
fn a_store_with_a_loss_can_lose_its_registry() {
    for dir in DIRS {
        let (disk, _) = create();
        let store = abandon(&disk, dir);
        let lost = reported(&store);
        store.close().unwrap();
        disk.write(Path::new("/store/.spanlog/store"), b"corrupt");
        let others = DIRS.into_iter().filter(|other| *other != dir);
        let options = others.fold(bare_options().adopt(true), Options::directory);
        repair(&disk, &options);
        assert_eq!(reported(&open(&disk, bare_options()).unwrap()), lost, "{dir}");
    }
}

/// Regression test: only the registry had the ranges that a repair abandoned.
#[test]
fn a_store_can_lose_its_registry_after_a_repair_abandoned_a_segment() {
    let (disk, _) = create();
    disk.lose(Path::new("/d1/00000000000000004096"));
    repair(&disk, &bare_options());
    disk.lose(Path::new("/store/.spanlog/store"));
    repair(&disk, &options().adopt(true));
    let store = open(&disk, bare_options()).unwrap();
    assert_eq!(reported(&store), unreadable(&store));
}

#[test]
fn a_record_without_an_index_entry_is_restored() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..3);
    let prepared = Message::new(TOPIC, 0, b"tea").sys_flag(sys_flag::PREPARED);
    let position = store.append(&prepared).unwrap().position;
    let record = store.get(position).unwrap().to_vec();
    append(&store, 3..MESSAGES);
    back_up(&disk, &store, "/backup");
    store.close().unwrap();
    let store = abandon(&disk, "/d0");
    store.restore("/backup").unwrap();
    assert_eq!(*store.get(position).unwrap(), *record);
}

#[test]
fn abandoning_one_of_two_missing_directories_keeps_the_messages_of_the_other() {
    for (gone, away) in [("/d1", "/d2"), ("/d2", "/d1"), ("/d0", "/d1"), ("/d0", "/d2")] {
        println!("without {gone}, while {away} is away");
        let (disk, original) = create();
        let lost = reported(&abandon(&Arc::new(disk.kill()), gone));
        disk.lose(Path::new(gone));
        let open_partly = || open(&unplugged(&disk, &[away]), bare_options().allow_offline(true));
        let store = open_partly().unwrap();
        store.remove_directory(gone).unwrap();
        assert!(store.losses().unwrap().iter().all(|loss| loss.is_offline));
        store.close().unwrap();
        let store = open_partly().unwrap();
        assert!(store.losses().unwrap().iter().all(|loss| loss.is_offline));
        store.close().unwrap();

        let both = abandon(&Arc::new(disk.kill()), away);
        append(&both, MESSAGES..MESSAGES + 3);
        assert_eq!(reported(&both), unreadable(&both));
        assert_eq!(both.restore("/backup").unwrap().missing, []);
        check(&both, 0..MESSAGES + 3);

        verify(&disk);
        let store = open(&disk, bare_options()).unwrap();
        assert_eq!((reported(&store), unreadable(&store)), (lost.clone(), lost));
        append(&store, MESSAGES..MESSAGES + 3);
        assert_eq!(store.restore("/backup").unwrap().missing, []);
        assert_eq!(positions(&store), original);
        check(&store, 0..MESSAGES + 3);
        store.close().unwrap();
        assert_eq!(verify(&disk).findings(), []);
    }
}

#[test]
fn neither_a_rescue_nor_a_restore_fills_a_disk_up_to_force() {
    for was_read in [false, true] {
        let (disk, _) = create();
        let store = open(&disk, bare_options()).unwrap();
        if was_read {
            check(&store, 0..MESSAGES);
        }
        for dir in ["/d0", "/d2"] {
            store.set_usage(dir, Usage::new(847_000, 153_000)).unwrap();
        }
        disk.lose(Path::new("/d1"));
        let attempt = || {
            if store.losses()?.iter().any(|loss| loss.is_offline) {
                store.remove_directory("/d1")?;
            }
            store.restore("/backup")
        };
        let error = attempt().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Full);
        assert!(error.message().contains("add a directory"), "{error}");
        store.add_directory(&"/new".into()).unwrap();
        assert_eq!(attempt().unwrap().segments, if was_read { 0 } else { 2 });
        check(&store, 0..MESSAGES);
    }
}

#[test]
fn a_restore_does_not_fill_the_capacity_up_to_force() {
    let store = abandon(&create().0, "/d1");
    let thresholds = Thresholds::new().force_free_bytes((4 << 20) - 4096);
    store.configure(&Options::new().capacity(4 << 20).thresholds(thresholds)).unwrap();
    let error = store.restore("/backup").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Full);
    assert!(error.message().contains("raise the capacity"), "{error}");
    store.configure(&Options::new().capacity(1 << 40)).unwrap();
    assert_eq!(store.restore("/backup").unwrap().missing, []);
}

#[test]
fn the_old_file_of_a_move_replaces_a_lost_copy() {
    let (disk, _) = create();
    let store = open(&disk, bare_options()).unwrap();
    store.set_role("/d0", Role::ReadOnly).and_then(|()| store.close()).unwrap();
    let first = disk.read(Path::new("/d0/00000000000000000000")).unwrap().unwrap();
    disk.write(Path::new("/d1/00000000000000000000.moving"), &first);
    let store = open(&disk, bare_options()).unwrap();
    disk.lose(Path::new("/d1"));
    store.remove_directory("/d1").unwrap();
    assert!(!unreadable(&store).contains(&0));
    assert_eq!(store.restore("/backup").unwrap().missing, []);
    store.close().unwrap();
    assert_eq!(verify(&disk).findings(), []);
}

#[test]
fn a_restore_does_not_add_a_second_file_of_a_segment() {
    for name in ["/d0/00000000000000004096", "/d0/00000000000000004096.moving"] {
        let (disk, _) = create();
        let bytes = disk.read(Path::new("/d1/00000000000000004096")).unwrap().unwrap();
        let store = abandon(&disk, "/d1");
        disk.write(Path::new(name), &bytes);
        assert_eq!(store.restore("/backup").unwrap().missing, []);
        store.close().unwrap();
        assert_eq!(verify(&disk).findings(), []);
        let store = open(&disk, bare_options()).unwrap();
        assert_eq!(store.restore("/backup").unwrap().missing, []);
        check(&store, 0..MESSAGES);
    }
}

#[test]
fn a_removed_directory_is_refused_while_it_has_its_old_segments() {
    let (disk, _) = create();
    let store = open(&unplugged(&disk, &["/d1"]), bare_options().allow_offline(true)).unwrap();
    store.remove_directory("/d1").and_then(|()| store.close()).unwrap();
    let store = open(&disk, options()).unwrap();
    assert_eq!(store.disks().unwrap().len(), 2);
    let error = store.add_directory(&"/d1".into()).unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Invalid, Some(Path::new("/d1"))));
    assert!(error.message().contains("was removed"), "{error}");
    assert_eq!(store.restore("/d1").unwrap().missing, []);
    store.close().unwrap();
    files(disk.as_ref(), Path::new("/d1")).iter().for_each(|(path, _)| disk.lose(path));
    check(&open(&disk, options()).unwrap(), 0..MESSAGES);
}

#[test]
fn a_directory_that_is_back_is_not_abandoned() {
    let (disk, _) = create();
    let faults = unplugged(&disk, &["/d1"]);
    let store = open(&faults, bare_options().allow_offline(true)).unwrap();
    faults.set_conditions(Conditions::default());
    let error = store.remove_directory("/d1").unwrap_err();
    assert!(error.message().contains("reopen the store"), "{error}");
    store.close().unwrap();
    check(&open(&disk, bare_options()).unwrap(), 0..MESSAGES);
}

#[test]
fn a_restore_leaves_no_keys_of_a_deleted_topic() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..3);
    store.append(&Message::new("brief", 0, b"one").keys(&["k"])).unwrap();
    append(&store, 3..MESSAGES);
    store.delete_topic("brief", false).unwrap();
    back_up(&disk, &store, "/backup");
    store.close().unwrap();
    let store = abandon(&disk, DIRS[0]);
    store.restore("/backup").unwrap();
    store.close().unwrap();
    let mut verification = Verification::on(disk, fixed_clock(), ROOT, &bare_options()).unwrap();
    verification.run().unwrap();
    assert!(verification.is_sound(), "{:?}", verification.findings());
}

#[test]
fn a_reader_does_not_take_an_abandoned_log_for_an_offline_one() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, bare_options().directory(DIRS[0]).directory(DIRS[1])).unwrap();
    store.set_role(DIRS[1], Role::ReadOnly).unwrap();
    append(&store, 0..MESSAGES);
    store.close().unwrap();
    abandon(&disk, DIRS[0]).close().unwrap();
    let reader = open(&disk, bare_options().read_only(true)).unwrap();
    assert_eq!(reader.inspect().unwrap().offline, []);
}

/// The checkpoint names the last record, which this backup lacks.
#[test]
fn an_interrupted_restore_of_a_part_of_the_last_segment_leaves_a_sound_store() {
    let original = Arc::new(MemDisk::new());
    let store = open(&original, options()).unwrap();
    append(&store, 0..MESSAGES - 1);
    back_up(&original, &store, "/backup");
    append(&store, MESSAGES - 1..MESSAGES);
    store.close().unwrap();
    abandon(&original, DIRS[2]).close().unwrap();
    for nth in 1.. {
        let mem = Arc::new(original.kill());
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        let store = open(&disk, bare_options()).unwrap();
        disk.fail_from(nth);
        let is_complete = store.restore("/backup").is_ok();
        let killed = Arc::new(mem.kill());
        open(&killed, bare_options()).unwrap().close().unwrap();
        verify(&killed);
        if is_complete {
            break;
        }
    }
}

/// After a kill, a lost directory may have had a segment of which the store knows no message.
#[test]
fn a_loss_without_messages_is_ended_by_an_empty_backup() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    update_backup(&disk, &store, "/backup");
    forget_end(&disk);
    let store = abandon(&Arc::new(disk.kill()), DIRS[0]);
    assert_eq!(store.losses().unwrap().len(), 1);
    assert_eq!(store.restore("/backup").unwrap().missing, []);
}

/// The entry then points to the start of the log, which must not pass for a lost message.
#[test]
fn a_flipped_bit_in_an_unused_entry_is_found_beside_a_loss() {
    let (disk, _) = create();
    abandon(&disk, DIRS[0]).close().unwrap();
    verify(&disk);
    let queue = Path::new(ROOT).join(format!("consumequeue/{TOPIC}/0"));
    let (path, len) = files(disk.as_ref(), &queue).into_iter().max().unwrap();
    let size_of_last_entry = len - 11;
    disk.flip(&path, size_of_last_entry, 0x10).unwrap();
    let mut verification = Verification::on(disk, fixed_clock(), ROOT, &Options::new()).unwrap();
    verification.run().unwrap();
    assert!(verification.findings().iter().any(|found| found.is_damage && found.path == path));
}

#[test]
fn a_flipped_size_in_a_queue_does_not_move_the_end_of_the_log() {
    let end_after_loss = |mask: u8| {
        let (disk, _) = create();
        let (queue, _) = files(disk.as_ref(), &Path::new(ROOT).join("consumequeue")).remove(0);
        // The first byte of the size in the first entry.
        disk.flip(&queue, 8, mask).unwrap();
        forget_end(&disk);
        abandon(&disk, "/d2").watermarks().unwrap().appended
    };
    assert_eq!(end_after_loss(0x10), end_after_loss(0));
}

#[test]
fn a_checkpoint_before_the_first_record_shortens_the_next_opening() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    store.run(Task::Prepare).unwrap();
    let disk = Arc::new(disk.kill());
    forget_end(&disk);
    let store = abandon(&disk, "/d0");
    let active = store.segments().unwrap().pop().unwrap();
    // This pads the empty segment, so the checkpoint is not at the start of the log.
    store.drain(active.path.parent().unwrap()).unwrap();
    store.close().unwrap();
    let store = open(&disk, bare_options()).unwrap();
    append(&store, 0..4);
    let store = open(&Arc::new(disk.kill()), bare_options()).unwrap();
    assert_eq!(store.recovery().records, 4);
    assert!(!store.recovery().rebuilt_queues);
}

/// Regression test: after a power failure, changes that recovery found in the log were only applied
/// in memory, so a kill and the loss of their segment undid them.
#[test]
fn changes_that_were_recovered_from_the_log_outlive_its_disk() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    store.set_state("vote", Some(b"1")).unwrap();
    store.flush().unwrap();
    append(&store, 0..40);
    store.set_state("vote", Some(b"2")).unwrap();
    let receipt = store.append_durable(&Message::new(TOPIC, 0, b"later")).unwrap();
    let disk = Arc::new(disk.crash(&mut || false));
    let store = open(&disk, bare_options()).unwrap();
    assert_eq!(store.state("vote").unwrap().unwrap(), b"2");
    let segments = store.segments().unwrap();
    let segment = segments.iter().rfind(|segment| segment.base <= receipt.position).unwrap();
    let directory = segment.path.parent().unwrap();
    let disk = Arc::new(disk.crash(&mut || true));
    disk.lose(directory);
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    store.remove_directory(directory).unwrap();
    assert_eq!(store.state("vote").unwrap().unwrap(), b"2");
}

/// Returns a disk after a power failure. Only the log has the changes of the keys `first`, `second`
/// and `third`, in `/d0`, `/d1` and `/d2`: the root has not kept them.
fn changes_on_each_disk() -> Arc<MemDisk> {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    store.set_state("vote", Some(b"1")).unwrap();
    store.flush().unwrap();
    let journal = Path::new(ROOT).join(".spanlog/journal");
    let flushed = disk.read(&journal).unwrap().unwrap();
    for (key, directory) in ["first", "second", "third"].into_iter().zip(DIRS) {
        while !store.segments().unwrap().last().is_some_and(|last| last.path.starts_with(directory))
        {
            append(&store, 0..1);
        }
        store.set_state(key, Some(b"1")).unwrap();
        store.append_durable(&Message::new(TOPIC, 0, b"later")).unwrap();
    }
    append(&store, 0..20);
    store.append_durable(&Message::new(TOPIC, 0, b"last")).unwrap();
    let disk = Arc::new(disk.crash(&mut || false));
    disk.replace(&journal, &flushed).unwrap();
    disk
}

fn state_keys(store: &Store) -> Vec<String> {
    store.scan_state("", None, 10).unwrap().into_iter().map(|entry| entry.key).collect()
}

/// Regression test: recovered changes were not saved while the end of the log might be offline.
#[test]
fn changes_that_were_recovered_beside_an_offline_disk_outlive_their_own() {
    let disk = changes_on_each_disk();
    disk.lose(Path::new("/d2"));
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    assert_eq!(state_keys(&store), ["first", "second", "vote"]);
    let disk = Arc::new(disk.kill());
    disk.lose(Path::new("/d1"));
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    assert_eq!(state_keys(&store), ["first", "second", "vote"]);
}

/// Regression test: closing saved the later changes, and so passed over the offline ones for good.
/// Since the file must not get the later ones, retention has to keep their records.
#[test]
fn changes_on_an_offline_disk_return_with_it() {
    let mem = changes_on_each_disk();
    forget_end(&mem);
    let disk = Arc::new(FaultDisk::new(Arc::<MemDisk>::clone(&mem)));
    disk.set_conditions(Conditions { unmounted: Some("/d1".into()), ..Conditions::default() });
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    assert_eq!(state_keys(&store), ["first", "third", "vote"]);
    store.trim(store.watermarks().unwrap().appended).unwrap();
    store.close().unwrap();
    let store = open(&mem, bare_options()).unwrap();
    assert_eq!(state_keys(&store), ["first", "second", "third", "vote"]);
}

/// Returns a closed store that has abandoned `/d1`. Before that, a repair has removed the last
/// message of its first segment, which the backup has. Also returns the messages left then.
fn lost_disk_after_a_repair() -> (Arc<MemDisk>, Vec<u32>) {
    let (disk, positions) = create();
    let last = positions.iter().rfind(|position| position.get() < 4096).unwrap();
    disk.flip(Path::new("/d0/00000000000000000000"), last.get() + 100, 0x10).unwrap();
    let mut verification =
        Verification::on(disk.clone(), fixed_clock(), ROOT, &bare_options()).unwrap();
    verification.run().unwrap();
    RepairPlan::of(&verification).unwrap().apply().unwrap();
    // As if the repair had been interrupted before its last step.
    disk.remove(Path::new("/store/.spanlog/losses")).unwrap();
    let store = open(&disk, bare_options()).unwrap();
    let left = all_numbers(&store);
    assert_eq!(left.len(), MESSAGES as usize - 1);
    store.close().unwrap();
    disk.lose(Path::new("/d1"));
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    store.remove_directory("/d1").unwrap();
    store.close().unwrap();
    (disk, left)
}

fn all_numbers(store: &Store) -> Vec<u32> {
    (0..QUEUES).flat_map(|queue| numbers(store, queue).unwrap()).collect()
}

/// Regression test: the message counted for the lost range, and took the place of the first ones.
#[test]
fn a_message_that_was_lost_earlier_displaces_none_in_a_restore() {
    let (disk, left) = lost_disk_after_a_repair();
    let store = open(&disk, bare_options()).unwrap();
    store.restore("/backup").unwrap();
    assert_eq!(all_numbers(&store), left);
}

/// Regression test: without a message in common, a backup whose records were later than the one
/// after the lost range counted as foreign.
#[test]
fn a_clock_that_was_set_back_after_a_lost_range_does_not_disown_the_backup() {
    let disk = Arc::new(MemDisk::new());
    let store = open_at(&disk, options(), NOW_MS + 3_600_000).unwrap();
    append(&store, 0..5);
    back_up(&disk, &store, "/backup");
    store.close().unwrap();
    let store = open(&disk, options()).unwrap();
    store.append(&Message::new("other", 0, &[0; 3500])).unwrap();
    assert_eq!(store.segments().unwrap().len(), 2);
    store.close().unwrap();
    disk.lose(Path::new("/d0"));
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    store.remove_directory("/d0").unwrap();
    assert_eq!(store.restore("/backup").unwrap().messages, 5);
}

/// Regression test: the time after the range came from one segment, and the clock's steps were
/// looked up in another.
#[test]
fn a_missing_disk_hides_no_step_of_the_clock_from_a_restore() {
    let machine = Machine::default();
    machine.clock.set(NOW_MS + 3_600_000);
    let store = machine.open(options());
    append(&store, 0..5);
    back_up(&machine.mem, &store, "/backup");
    store.append(&Message::new("other", 0, &[0; 3500])).unwrap();
    machine.clock.set(NOW_MS);
    store.append(&Message::new("other", 0, &[0; 3500])).unwrap();
    assert_eq!(store.segments().unwrap().len(), 3);
    store.close().unwrap();
    machine.mem.lose(Path::new("/d0"));
    let store = machine.open(bare_options().allow_offline(true));
    store.remove_directory("/d0").unwrap();
    machine.set_unmounted(Some(Path::new("/d1")));
    machine.probe_after(&store, 60_000);
    // The message of the missing disk is still in memory.
    assert_eq!(store.restore("/backup").unwrap().messages, 5 + 1);
}

#[test]
fn a_message_that_was_lost_earlier_displaces_none_after_a_rebuild() {
    let (disk, left) = lost_disk_after_a_repair();
    disk.lose(&Path::new(ROOT).join("consumequeue"));
    let store = open(&disk, bare_options()).unwrap();
    store.restore("/backup").unwrap();
    let restored = all_numbers(&store);
    let is_complete = left.iter().all(|number| restored.contains(number));
    assert!(is_complete);
}

/// Returns a store that was restored from a backup which never got some expired messages.
fn store_with_unused_offsets(disk: &Arc<MemDisk>) -> Store {
    let first = open(&Arc::new(MemDisk::new()), options()).unwrap();
    let backup = open_other(&Arc::new(MemDisk::new()), "/old", bare_options().deliver(false));
    append(&first, 0..6);
    copy(&first, &backup).unwrap();
    append(&first, 6..60);
    first.trim(first.watermarks().unwrap().appended).unwrap();
    append(&first, 60..120);
    copy(&first, &backup).unwrap();
    let store = open(disk, options()).unwrap();
    copy(&backup, &store).unwrap();
    store
}

#[test]
fn a_complete_restore_misses_nothing() {
    let disk = Arc::new(MemDisk::new());
    let store = store_with_unused_offsets(&disk);
    let backup = open_other(&disk, "/backup", bare_options().deliver(false));
    copy(&store, &backup).unwrap();
    backup.close().unwrap();
    let before = survivors(&store).numbers;
    store.close().unwrap();
    let store = abandon(&disk, "/d0");
    let restored = store.restore("/backup").unwrap();
    assert_eq!(survivors(&store).numbers, before);
    assert!(restored.missing.is_empty());
}

#[test]
fn a_store_without_messages_accepts_its_backup() {
    let first_disk = Arc::new(MemDisk::new());
    let first = open(&first_disk, options()).unwrap();
    append(&first, 0..6);
    let directory = last_directory(&first);
    first.close().unwrap();
    let first = abandon(&first_disk, &directory);
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    copy(&first, &store).unwrap();
    let backup = open_other(&disk, "/backup", bare_options().deliver(false));
    copy(&store, &backup).unwrap();
    backup.close().unwrap();
    let directory = last_directory(&store);
    store.close().unwrap();
    let restored = abandon(&disk, &directory).restore("/backup");
    let is_foreign = restored.is_err_and(|error| error.kind() == ErrorKind::Foreign);
    assert!(!is_foreign);
}

fn last_directory(store: &Store) -> String {
    store.segments().unwrap().pop().unwrap().path.parent().unwrap().display().to_string()
}
