//! Restores and updates of backups despite other damage (`docs/design/damage.md`).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::OnDamage;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::repair::{RepairPlan, StoreCopy, Verification};
use spanlog::{ErrorKind, Message, Options, Position, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::{Conditions, Failure, Fault, FaultDisk, Operation};
use spanlog_tests::known_faults::known_limit;
use spanlog_tests::small_store::{self, ROOT, TOPIC, files, fixed_clock, open};

use crate::known_faults::{abandon, copy, trim_all};

/// They fill three segments of 13 messages, and half of another one.
const COUNT: usize = 46;
const SEGMENT_BYTES: u64 = 32 << 10;
const BACKUP: &str = "/backup";

fn options() -> Options {
    small_store::options().segment_size(SEGMENT_BYTES)
}

fn skipping() -> Options {
    options().on_damage(OnDamage::Skip)
}

fn append(store: &Store, topic: &str, count: usize) -> Vec<Position> {
    let message = Message::new(topic, 0, &[7; 2300]);
    (0..count).map(|_| store.append(&message).unwrap().position).collect()
}

/// Returns a store with a complete backup, and the positions of its messages.
fn backed_up() -> (Arc<MemDisk>, Store, Vec<Position>) {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    let positions = append(&store, TOPIC, COUNT);
    store.backup(BACKUP).unwrap();
    (disk, store, positions)
}

fn open_backup(disk: &Arc<MemDisk>) -> Store {
    Store::open_on(disk.clone(), fixed_clock(), BACKUP, Options::new().background(false)).unwrap()
}

fn locate(store: &Store, position: Position) -> (PathBuf, u64) {
    let segment = store.segments().unwrap().into_iter().rfind(|one| one.base <= position).unwrap();
    (segment.path, position - segment.base)
}

fn flip(disk: &MemDisk, (path, at): &(PathBuf, u64)) {
    disk.flip(path, at + 90, 1).unwrap();
}

fn with_bad_sector(disk: &Arc<MemDisk>, (path, at): (PathBuf, u64)) -> Arc<FaultDisk> {
    let faulty = Arc::new(FaultDisk::new(disk.clone()));
    let bad_sector = Some((path, at / 4096 * 4096));
    faulty.set_conditions(Conditions {
        bad_sector,
        bad_sector_moves: true,
        ..Conditions::default()
    });
    faulty
}

fn readable(store: &Store, topic: &str) -> usize {
    let is_readable = |offset: &QueueOffset| {
        let batch = store.read(topic, 0, *offset, ReadLimits::new().max_messages(1));
        let Ok(batch) = batch else { return false };
        let Some(stored) = batch.get(0) else { return false };
        stored.decode_verified().is_ok_and(|view| view.queue_offset() == *offset)
    };
    (0..COUNT as u64).map(QueueOffset::new).filter(is_readable).count()
}

fn verify(disk: &Arc<MemDisk>, root: &str) -> Verification {
    let mut check = Verification::on(disk.clone(), fixed_clock(), root, &Options::new()).unwrap();
    check.run().unwrap();
    check
}

fn repair(disk: &Arc<MemDisk>, root: &str) {
    RepairPlan::of(&verify(disk, root)).unwrap().apply().unwrap();
}

#[track_caller]
fn restore_and_close(disk: &Arc<MemDisk>, store: &Store) {
    let restored = store.restore(BACKUP).unwrap();
    assert_eq!((restored.missing, restored.damaged), (Vec::new(), Vec::new()));
    assert_eq!(readable(store, TOPIC), COUNT);
    store.close().unwrap();
    let verification = verify(disk, ROOT);
    assert!(verification.is_sound(), "{:?}", verification.findings());
    assert_eq!(readable(&open(disk, options()).unwrap(), TOPIC), COUNT);
}

#[test]
fn a_flipped_bit_in_a_queue_does_not_disown_the_backup() {
    for (offset, byte) in [(20, 4), (20, 5), (20, 7), (20, 11), (20, 19), (41, 19)] {
        println!("byte {byte} of entry {offset}");
        let (disk, store, positions) = backed_up();
        let (path, _) = locate(&store, positions[offset]);
        store.close().unwrap();
        let mut queue = files(disk.as_ref(), &Path::new(ROOT).join("consumequeue").join(TOPIC));
        queue.sort();
        let len = queue[0].1;
        let at = 20 * offset as u64 + byte;
        disk.flip(&queue[(at / len) as usize].0, at % len, 1).unwrap();
        let dir = path.parent().unwrap();
        disk.lose(dir);
        let store = open(&disk, options()).unwrap();
        if byte != 7 {
            store.remove_directory(dir).unwrap();
        }
        store.restore(BACKUP).unwrap();
        assert_eq!(readable(&store, TOPIC), COUNT);
    }
}

#[test]
fn a_bad_sector_that_stops_an_opening_is_restored() {
    for (offset, is_killed) in [(45, false), (20, true), (41, true)] {
        println!("message {offset}, killed: {is_killed}");
        let (disk, store, positions) = backed_up();
        let place = locate(&store, positions[offset]);
        if !is_killed {
            store.close().unwrap();
        }
        let disk = Arc::new(disk.kill());
        let faulty = with_bad_sector(&disk, place);
        assert_eq!(open(&faulty, options()).unwrap_err().kind(), ErrorKind::Io);
        restore_and_close(&disk, &open(&faulty, skipping()).unwrap());
    }
}

#[test]
fn a_rebuild_of_the_queues_passes_a_bad_sector() {
    for offset in [13, 20, 25, 41] {
        println!("message {offset}");
        let (disk, store, positions) = backed_up();
        let place = locate(&store, positions[offset]);
        store.close().unwrap();
        disk.lose(&Path::new(ROOT).join("consumequeue"));
        restore_and_close(&disk, &open(&with_bad_sector(&disk, place), skipping()).unwrap());
    }
}

#[test]
fn the_replacement_of_an_unfinished_segment_can_crash_at_any_point() {
    let (original, store, positions) = backed_up();
    let place = locate(&store, positions[41]);
    for nth in 1.. {
        let disk = Arc::new(original.kill());
        let faulty = with_bad_sector(&disk, place.clone());
        faulty.fail_from(nth);
        drop(open(&faulty, skipping()));
        if faulty.count(Operation::Link) > 0 {
            let disk = Arc::new(disk.crash(&mut || nth % 2 == 0));
            restore_and_close(&disk, &open(&disk, options()).unwrap());
        }
        if faulty.count(Operation::Replace) > 0 {
            assert!(faulty.count(Operation::Rename) >= 2);
            break;
        }
    }
}

#[test]
fn a_store_opens_after_a_kill_although_its_last_sector_is_bad() {
    let (disk, store, positions) = backed_up();
    let end = store.watermarks().unwrap().appended;
    let disk = Arc::new(disk.kill());
    let store = open(&with_bad_sector(&disk, locate(&store, end)), skipping()).unwrap();
    let receipt = store.append(&Message::new(TOPIC, 0, b"next")).unwrap();
    assert!(end < receipt.position && COUNT as u64 <= receipt.queue_offset.get());
    // Nothing can show that the rest of the sector was empty.
    let damaged = store.restore(BACKUP).unwrap().damaged;
    assert!(damaged.iter().all(|one| end <= one.range.start && one.range.end <= end + 4096));
    let batch = store.read(TOPIC, 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    let found: Vec<_> = batch.iter().map(|one| one.decode_verified().unwrap().position()).collect();
    assert_eq!(found[..COUNT], positions);
}

/// Returns the disk of a store that was killed before it has indexed its last, durable message, and
/// the place of that. It is the second one of its queue.
fn killed_with_last(options: Options) -> (Arc<MemDisk>, (PathBuf, u64)) {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options.clone()).unwrap();
    append(&store, "rare", 1);
    store.close().unwrap();
    let store = open(&disk, options.clone()).unwrap();
    let receipt = store.append_durable(&Message::new("rare", 0, &[7; 2300])).unwrap();
    let killed = Arc::new(disk.kill());
    let place = locate(&store, receipt.position);
    let target = Store::open_on(killed.clone(), fixed_clock(), BACKUP, on_one_disk()).unwrap();
    copy(&store, &target).unwrap();
    target.close().unwrap();
    (killed, place)
}

fn on_one_disk() -> Options {
    small_store::bare_options().segment_size(SEGMENT_BYTES)
}

#[test]
fn a_flipped_bit_in_the_last_record_does_not_pass_for_a_torn_write() {
    for options in [options(), on_one_disk()] {
        let (disk, place) = killed_with_last(options.clone());
        flip(&disk, &place);
        assert_eq!(open(&disk, options.clone()).unwrap_err().kind(), ErrorKind::Corrupt);
        let store = open(&disk, options.clone().on_damage(OnDamage::Skip)).unwrap();
        let receipt = store.append(&Message::new("rare", 0, b"next")).unwrap();
        assert_eq!(receipt.queue_offset.get(), 2);
        assert_eq!(store.restore(BACKUP).unwrap().damaged, []);
        store.close().unwrap();
        assert_eq!(readable(&open(&disk, options).unwrap(), "rare"), 3);
    }
}

#[test]
fn a_repair_gives_up_a_corrupt_last_record() {
    let (disk, place) = killed_with_last(options());
    flip(&disk, &place);
    let mut check = Verification::on(disk.clone(), fixed_clock(), ROOT, &options()).unwrap();
    check.run().unwrap();
    assert!(!check.is_sound());
    RepairPlan::of(&check).unwrap().apply().unwrap();
    assert_eq!(readable(&open(&disk, options()).unwrap(), "rare"), 1);
}

#[test]
fn a_new_root_takes_no_corrupt_last_record_for_a_torn_write() {
    let (disk, place) = killed_with_last(options());
    flip(&disk, &place);
    disk.lose(Path::new(ROOT));
    let refused = open(&Arc::new(disk.kill()), options().adopt(true));
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::Corrupt);
    let store = open(&disk, skipping().adopt(true)).unwrap();
    assert_eq!(store.append(&Message::new("rare", 0, b"next")).unwrap().queue_offset.get(), 2);
}

/// The rest of its size is that of a shorter record, which seems complete.
#[test]
fn a_last_record_whose_first_three_bytes_are_lost_with_their_sector_is_torn() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, on_one_disk()).unwrap();
    let send = |len| store.append(&Message::new(TOPIC, 0, &vec![7; len])).unwrap();
    let overhead = send(1).end.get() as usize - 1;
    assert_eq!(send(1021 - 2 * overhead - 1).end.get(), 1021);
    let (path, at) = locate(&store, send(500 - overhead).position);
    let disk = Arc::new(disk.kill());
    disk.corrupt(&path, at, &[0; 3]).unwrap();
    assert_eq!(readable(&open(&disk, on_one_disk()).unwrap(), TOPIC), 2);
}

#[test]
fn only_the_ceilings_know_the_offset_of_a_last_record_without_a_header() {
    let next_offset = |options: Options| {
        let (disk, (path, at)) = killed_with_last(options.clone());
        disk.corrupt(&path, at + 36, &[0xff; 52]).unwrap();
        let store = open(&disk, options.on_damage(OnDamage::Skip)).unwrap();
        store.append(&Message::new("rare", 0, b"next")).unwrap().queue_offset.get()
    };
    assert!(next_offset(options()) >= 2);
    known_limit("damaged-end-of-a-crash", next_offset(on_one_disk()) >= 2);
}

#[test]
fn the_segments_of_an_interrupted_restore_are_only_offline_without_their_disk() {
    let (original, store, positions) = backed_up();
    let (lost, _) = locate(&store, positions[20]);
    store.close().unwrap();
    abandon(&original, lost.parent().unwrap()).close().unwrap();
    let mut checked = 0;
    for nth in 1.. {
        let disk = Arc::new(original.kill());
        let faulty = Arc::new(FaultDisk::new(disk.clone()));
        let store = open(&faulty, small_store::bare_options()).unwrap();
        faulty.fail_from(nth);
        let is_complete = store.restore(BACKUP).is_ok();
        let name = lost.file_name().unwrap();
        for dir in ["/d0", "/d1", "/d2"].map(Path::new) {
            let paths = [dir.join(name), dir.join(name).with_extension("moving")];
            if paths.iter().any(|path| disk.stat(path).unwrap().is_some()) {
                let disk = Arc::new(disk.kill());
                disk.lose(dir);
                for is_reader in [true, false] {
                    let options = small_store::bare_options().allow_offline(true);
                    let store = open(&disk, options.read_only(is_reader)).unwrap();
                    store.refresh().unwrap();
                    assert!(store.losses().unwrap().iter().all(|loss| loss.is_offline), "{nth}");
                }
                checked += 1;
            }
        }
        // With all disks, the segment is either lost or restored.
        let store = open(&Arc::new(disk.kill()), small_store::bare_options()).unwrap();
        assert!(store.losses().unwrap().iter().all(|loss| !loss.is_offline), "{nth}");
        if is_complete {
            break;
        }
    }
    assert!(checked > 1);
}

#[test]
fn the_last_message_of_a_queue_is_restored_after_an_opening_has_skipped_it() {
    for count in [1, 2] {
        let (disk, store, _) = backed_up();
        let place = locate(&store, append(&store, "rare", count)[count - 1]);
        store.backup(BACKUP).unwrap();
        store.close().unwrap();
        flip(&disk, &place);
        restore_and_close(&disk, &open(&disk, skipping()).unwrap());
        assert_eq!(readable(&open(&disk, options()).unwrap(), "rare"), count);
    }
}

#[test]
fn a_segment_that_was_cut_short_is_restored() {
    for offset in [13, 20, 42] {
        println!("message {offset}");
        let (disk, store, positions) = backed_up();
        let (path, at) = locate(&store, positions[offset]);
        store.close().unwrap();
        disk.write(&path, &disk.read(&path).unwrap().unwrap()[..at as usize + 50]);
        assert_eq!(open(&disk, options()).unwrap_err().kind(), ErrorKind::Corrupt);
        restore_and_close(&disk, &open(&disk, skipping()).unwrap());
    }
}

#[test]
fn damage_that_a_reading_process_has_met_is_restored() {
    for (verifies, is_closed) in [(true, true), (true, false), (false, true)] {
        let (disk, mut store, positions) = backed_up();
        let place = locate(&store, positions[20]);
        store.restore(BACKUP).unwrap();
        if is_closed {
            store.close().unwrap();
        }
        flip(&disk, &place);
        if verifies {
            verify(&disk, ROOT).note_damage();
        } else {
            open(&disk, options().read_only(true)).unwrap().backup("/other").unwrap_err();
        }
        if is_closed {
            store = open(&disk, options()).unwrap();
        }
        restore_and_close(&disk, &store);
    }
}

#[test]
fn a_message_that_a_repair_has_removed_is_lost_until_it_is_restored() {
    for offset in [0, 20, 25, 41, 45] {
        println!("message {offset}");
        let (disk, store, positions) = backed_up();
        let place = locate(&store, positions[offset]);
        store.close().unwrap();
        flip(&disk, &place);
        repair(&disk, ROOT);
        let store = open(&disk, options()).unwrap();
        assert_eq!(store.losses().unwrap()[0].messages, 1);
        restore_and_close(&disk, &store);
    }
}

/// Returns a closed store with a complete backup, and the positions of an early message and of a
/// later one. That is number `before` of the topic "slow", and `after` more follow it.
fn with_slow_topic(before: usize, after: usize) -> (Arc<MemDisk>, [Position; 2]) {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, "slow", before);
    let early = append(&store, TOPIC, COUNT - 3)[5];
    let late = append(&store, "slow", 1 + after)[0];
    append(&store, TOPIC, 3);
    store.backup(BACKUP).unwrap();
    (disk, [early, late])
}

/// A rebuilt queue cannot tell which of the two ranges had its message.
#[test]
fn both_messages_that_a_repair_has_removed_are_restored() {
    for (before, after) in [(0, 0), (0, 1), (2, 0), (2, 1)] {
        for skipped in [0, 1] {
            println!("{before} before, {after} after, {skipped} skipped");
            let (disk, positions) = with_slow_topic(before, after);
            let store = open(&disk, options()).unwrap();
            let places = positions.map(|position| locate(&store, position));
            store.close().unwrap();
            places[skipped..].iter().for_each(|place| flip(&disk, place));
            repair(&disk, ROOT);
            let store = open(&disk, options()).unwrap();
            let lost: u64 = store.losses().unwrap().iter().map(|loss| loss.messages).sum();
            assert_eq!(lost as usize, 2 - skipped);
            restore_and_close(&disk, &store);
            let store = open(&disk, options()).unwrap();
            assert_eq!(readable(&store, "slow"), before + 1 + after);
            assert_eq!(store.losses().unwrap(), []);
        }
    }
}

#[test]
fn an_update_adds_both_messages_that_a_repair_has_removed_from_a_backup() {
    let (disk, positions) = with_slow_topic(1, 1);
    let store = open(&disk, options()).unwrap();
    append(&store, "other", 15);
    store.backup(BACKUP).unwrap();
    let backup = open_backup(&disk);
    let places = positions.map(|position| locate(&backup, position));
    backup.close().unwrap();
    places.iter().for_each(|place| flip(&disk, place));
    repair(&disk, BACKUP);
    store.backup(BACKUP).unwrap();
    let backup = open_backup(&disk);
    assert_eq!([readable(&backup, TOPIC), readable(&backup, "slow")], [COUNT, 3]);
    assert_eq!(backup.losses().unwrap(), []);
}

#[test]
fn the_last_message_is_restored_together_with_an_earlier_one() {
    let (disk, store, positions) = backed_up();
    let places = [5, COUNT - 1].map(|offset| locate(&store, positions[offset]));
    store.close().unwrap();
    places.iter().for_each(|place| flip(&disk, place));
    restore_and_close(&disk, &open(&disk, skipping()).unwrap());
}

#[test]
fn a_message_is_restored_although_its_repair_was_interrupted() {
    let (original, store, positions) = backed_up();
    let place = locate(&store, positions[20]);
    store.close().unwrap();
    flip(&original, &place);
    for nth in (1..30).chain((30..).step_by(15)) {
        let disk = Arc::new(original.kill());
        let faulty = Arc::new(FaultDisk::new(disk.clone()));
        let mut check = Verification::on(faulty.clone(), fixed_clock(), ROOT, &options()).unwrap();
        check.run().unwrap();
        faulty.fail_from(nth);
        if RepairPlan::of(&check).unwrap().apply().is_ok() {
            break;
        }
        let disk = Arc::new(disk.crash(&mut || nth % 2 == 0));
        if disk.read(&place.0).unwrap() == original.read(&place.0).unwrap() {
            repair(&disk, ROOT);
        }
        let store = open(&disk, options()).unwrap();
        let counts: Vec<_> = store.losses().unwrap().iter().map(|loss| loss.messages).collect();
        assert_eq!(counts, [1], "operation {nth}");
        store.restore(BACKUP).unwrap();
        assert_eq!(readable(&store, TOPIC), COUNT, "operation {nth}");
    }
}

#[test]
fn an_update_completes_a_repaired_backup() {
    for is_removed in [false, true] {
        let (disk, store, positions) = backed_up();
        let place = locate(&open_backup(&disk), positions[5]);
        if is_removed {
            disk.remove(&place.0).unwrap();
            assert_eq!(store.backup(BACKUP).unwrap_err().kind(), ErrorKind::Offline);
        } else {
            flip(&disk, &place);
        }
        repair(&disk, BACKUP);
        store.backup(BACKUP).unwrap();
        assert_eq!(readable(&open_backup(&disk), TOPIC), COUNT);
    }
}

#[test]
fn a_record_that_was_left_out_after_an_expired_gap_follows_later() {
    let (disk, store, _) = backed_up();
    append(&store, "rare", 2);
    append(&store, TOPIC, 30);
    trim_all(&store);
    let place = locate(&store, append(&store, "rare", 3)[0]);
    append(&store, TOPIC, 20);
    flip(&disk, &place);
    store.backup(BACKUP).unwrap_err();
    assert_eq!(open_backup(&disk).losses().unwrap()[0].messages, 1);
    flip(&disk, &place);
    store.backup(BACKUP).unwrap();
    let backup = open_backup(&disk);
    assert_eq!((readable(&backup, "rare"), backup.losses().unwrap()), (3, Vec::new()));
}

/// Returns a store, and a snapshot of it that has continued, and has deleted all common records.
fn store_and_snapshot(disk: &Arc<FaultDisk>, mem: &MemDisk) -> (Store, Store) {
    let store = open(disk, options()).unwrap();
    append(&store, TOPIC, 5);
    store.flush().unwrap();
    let snapshot = open(&Arc::new(mem.kill()), options()).unwrap();
    append(&snapshot, TOPIC, COUNT);
    trim_all(&snapshot);
    append(&store, TOPIC, 5);
    (store, snapshot)
}

#[test]
fn a_snapshot_of_the_source_does_not_continue_a_later_backup() {
    for is_complete in [false, true] {
        let mem = Arc::new(MemDisk::new());
        let (store, snapshot) = store_and_snapshot(&Arc::new(FaultDisk::new(mem.clone())), &mem);
        let backup = open_empty_backup();
        copy(&store, &backup).unwrap();
        if !is_complete {
            append(&store, TOPIC, 1);
            drop(StoreCopy::new(&store, &backup).unwrap());
        }
        // What it remembers of other backups says nothing about this one.
        snapshot.backup("/other").unwrap();
        assert_eq!(copy(&snapshot, &backup).unwrap_err().kind(), ErrorKind::Invalid);
        append(&store, TOPIC, COUNT);
        trim_all(&store);
        copy(&store, &backup).unwrap();
    }
}

#[test]
fn a_source_continues_its_backups_after_their_list_was_corrupt() {
    for is_repaired in [false, true] {
        let (disk, store, _) = backed_up();
        append(&store, TOPIC, COUNT);
        trim_all(&store);
        store.close().unwrap();
        disk.flip(&Path::new(ROOT).join(".spanlog/backed-up"), 20, 1).unwrap();
        if is_repaired {
            let mut check =
                Verification::on(disk.clone(), fixed_clock(), ROOT, &options()).unwrap();
            check.run().unwrap();
            RepairPlan::of(&check).unwrap().apply().unwrap();
        }
        let store = open(&disk, options()).unwrap();
        store.backup("/other").unwrap();
        store.backup(BACKUP).unwrap();
    }
}

#[test]
fn a_snapshot_passes_for_a_source_that_could_not_remember_its_backup() {
    let mem = Arc::new(MemDisk::new());
    let disk = Arc::new(FaultDisk::new(mem.clone()));
    let (store, snapshot) = store_and_snapshot(&disk, &mem);
    store.wait_indexed().unwrap();
    let backup = open_empty_backup();
    let operation = Some(Operation::Replace);
    disk.fail(Fault { operation, nth: 1, failure: Failure::Io, persistent: true });
    copy(&store, &backup).unwrap();
    known_limit("snapshot-passes-for-its-source", copy(&snapshot, &backup).is_err());
}

fn open_empty_backup() -> Store {
    Store::open_on(Arc::new(MemDisk::new()), fixed_clock(), BACKUP, on_one_disk()).unwrap()
}

#[test]
fn a_backup_repeats_the_receipt_of_a_message_that_its_source_has_deleted() {
    let (disk, store, _) = backed_up();
    let message = Message::new(TOPIC, 0, b"pay").id("order");
    let first = store.append(&message).unwrap();
    append(&store, TOPIC, COUNT);
    store.backup(BACKUP).unwrap();
    trim_all(&store);
    store.backup(BACKUP).unwrap();
    let second = open_backup(&disk).append(&message).unwrap();
    assert!(second.is_duplicate);
    assert_eq!(second.position..second.end, first.position..first.end);
}

/// Returns a disk whose store has just failed a flush, and the end of its durable records.
/// The system reports the failure only once, and then shows the lost pages as written.
fn after_failed_flush() -> (Arc<MemDisk>, Position) {
    let disk = Arc::new(MemDisk::new());
    let faulty = Arc::new(FaultDisk::new(disk.clone()));
    let store = open(&faulty, options()).unwrap();
    append(&store, TOPIC, 1);
    store.run(Task::Checkpoint).unwrap();
    // The saved watermark does not cover these.
    append(&store, TOPIC, 2);
    store.flush().unwrap();
    let durable = store.watermarks().unwrap().appended;
    append(&store, TOPIC, 5);
    faulty.kill_disk(Path::new("/"));
    store.flush().unwrap_err();
    (disk, durable)
}

/// Makes a backup that has to fail for lost records, and returns its end.
fn end_of_failed_backup(disk: &Arc<MemDisk>, reader: &Store) -> Position {
    let error = reader.backup(BACKUP).unwrap_err();
    let end = open_backup(disk).watermarks().unwrap().appended;
    assert_eq!((error.kind(), error.offset()), (ErrorKind::Io, Some(end.get())), "{error}");
    end
}

#[test]
fn a_backup_has_no_record_whose_flush_has_failed() {
    let (disk, durable) = after_failed_flush();
    let reader = open(&disk, options().read_only(true)).unwrap();
    assert_eq!(end_of_failed_backup(&disk, &reader), durable);
    let disk = Arc::new(disk.crash(&mut || false));
    let store = open(&disk, options()).unwrap();
    assert_eq!(store.watermarks().unwrap().appended, durable);
    append(&store, TOPIC, 3);
    store.backup(BACKUP).unwrap();
    let bounds = open_backup(&disk).bounds(TOPIC, 0).unwrap();
    assert_eq!(bounds, store.bounds(TOPIC, 0).unwrap());
}

#[test]
fn a_backup_ends_at_a_page_that_only_the_cache_can_read() {
    let (disk, durable) = after_failed_flush();
    let path = open(&disk, options().read_only(true)).unwrap().segments().unwrap().remove(0).path;
    let faulty = Arc::new(FaultDisk::new(disk.clone()));
    let cached_bad_sector = Some((path, durable.get()));
    faulty.set_conditions(Conditions { cached_bad_sector, ..Conditions::default() });
    let reader = open(&faulty, options().read_only(true)).unwrap();
    assert!((Position::new(1)..=durable).contains(&end_of_failed_backup(&disk, &reader)));
}

#[test]
fn a_backup_ends_at_lost_pages_that_the_cache_has_evicted() {
    let (disk, durable) = after_failed_flush();
    let reader = open(&disk, options().read_only(true)).unwrap();
    let zeros = vec![0; (reader.watermarks().unwrap().appended - durable) as usize];
    disk.corrupt(&reader.segments().unwrap()[0].path, durable.get(), &zeros).unwrap();
    assert_eq!(end_of_failed_backup(&disk, &reader), durable);
}

#[test]
fn a_backup_of_a_broker_has_no_record_whose_flush_has_failed() {
    let (disk, durable) = after_failed_flush();
    let directories = open(&disk, options().read_only(true)).unwrap().disks().unwrap();
    disk.lose(&Path::new(ROOT).join(".spanlog"));
    for directory in directories {
        disk.set_label(&directory.path, None).unwrap();
    }
    let reader = open(&disk, options().read_only(true)).unwrap();
    assert_eq!(end_of_failed_backup(&disk, &reader), durable);
}

#[test]
fn a_backup_can_rescue_the_records_whose_flush_has_failed() {
    let (disk, _) = after_failed_flush();
    open(&disk, skipping().read_only(true)).unwrap().backup(BACKUP).unwrap();
    assert_eq!(open_backup(&disk).bounds(TOPIC, 0).unwrap().unwrap().max.get(), 8);
}

#[test]
fn a_cancellation_that_follows_later_takes_effect_in_the_backup() {
    let (disk, store, _) = backed_up();
    let later = Message::new("later", 0, b"tea").delay(Duration::from_secs(1000));
    store.append(&later).unwrap();
    store.append(&later.keys(&["key"])).unwrap();
    let place = locate(&store, store.watermarks().unwrap().appended);
    store.cancel("later", "key").unwrap();
    append(&store, TOPIC, 20);
    flip(&disk, &place);
    store.backup(BACKUP).unwrap_err();
    assert_eq!(open_backup(&disk).delayed(None, 9).unwrap().len(), 2);
    flip(&disk, &place);
    store.backup(BACKUP).unwrap();
    assert_eq!(open_backup(&disk).delayed(None, 9).unwrap().len(), 1);
}
