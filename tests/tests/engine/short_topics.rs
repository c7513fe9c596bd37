//! Short-lived topics give back their files, and deleted ones their names too.

use std::path::Path;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use spanlog::config::Redundancy;
use spanlog::embedding::Task;
use spanlog::internal::Limits;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::record::MessageView;
use spanlog::repair::{RepairPlan, StoreCopy, Verification};
use spanlog::{CursorOptions, ErrorKind, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::{Failure, Fault, FaultDisk, Operation};
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{ROOT, bare_options, files, fixed_clock, open, options};

use crate::active_disk::check_sound;
use crate::races::{interrupt_call, interruptible_disk};

const LIMITS: Limits =
    Limits { journal_half_bytes: 16_384, expired_queues: 4, deleted_queues: 4, ..Limits::DEFAULT };

const MINUTE: Duration = Duration::from_secs(60);

fn new_disk() -> Arc<MemDisk> {
    Arc::new(MemDisk::with_limits(LIMITS))
}

fn put(store: &Store, topic: &str) -> u64 {
    store.append(&Message::new(topic, 0, b"reply")).unwrap().queue_offset.get()
}

fn count_from(store: &Store, topic: &str, offset: u64) -> usize {
    store.read(topic, 0, QueueOffset::new(offset), ReadLimits::new()).unwrap().len()
}

/// Begins a new segment.
fn fill_segment(store: &Store) {
    for _ in 0..2 {
        store.append(&Message::new("filler", 0, &[0; 3000])).unwrap();
    }
}

/// Deletes all records so far.
fn pass_log(store: &Store) {
    fill_segment(store);
    store.trim(store.watermarks().unwrap().appended).unwrap();
}

fn folders(disk: &MemDisk) -> Vec<String> {
    let entries = disk.list(&Path::new(ROOT).join("consumequeue")).unwrap();
    let mut names: Vec<_> = entries.into_iter().map(|entry| entry.name).collect();
    names.retain(|name| name.starts_with("reply"));
    names
}

#[test]
fn a_deleted_topic_leaves_no_files_and_keeps_its_offset() {
    let disk = new_disk();
    let store = open(&disk, bare_options()).unwrap();
    for _ in 0..50 {
        put(&store, "reply");
    }
    store.delete_topic("reply", false).unwrap();
    pass_log(&store);
    assert_eq!(folders(&disk), [""; 0]);
    for disk in [disk.kill(), disk.crash(&mut || false)] {
        let store = open(&Arc::new(disk), bare_options()).unwrap();
        assert!(!store.recovery().rebuilt_queues);
        assert_eq!(put(&store, "reply"), 50);
    }
    assert_eq!(put(&store, "reply"), 50);
    store.close().unwrap();
    assert_eq!(count_from(&open(&disk, bare_options()).unwrap(), "reply", 50), 1);
}

/// Seed 22012099. Neither the log nor the offset table knows the second queue.
#[test]
fn a_deleted_topic_leaves_no_files_of_a_queue_whose_records_were_all_lost() {
    for few_queues in [0, 100] {
        let disk = Arc::new(MemDisk::with_limits(Limits { few_queues, ..LIMITS }));
        let store = open(&disk, bare_options()).unwrap();
        put(&store, "reply");
        store.close().unwrap();
        let folder = Path::new(ROOT).join("consumequeue/reply/1");
        disk.make_dir_unsynced(&folder).unwrap();
        disk.replace(&folder.join("00000000000000000000"), &[0; 400]).unwrap();

        let store = open(&disk, bare_options()).unwrap();
        store.delete_topic("reply", false).unwrap();
        pass_log(&store);
        assert_eq!(folders(&disk), [""; 0]);
        store.append(&Message::new("reply", 1, b"")).unwrap();
        store.close().unwrap();
        assert_eq!(files(disk.as_ref(), &folder).len(), 1);
    }
}

#[test]
fn many_expired_topics_lose_their_files_but_never_their_offsets() {
    for (count, kept) in [(2, 2), (10, 0)] {
        let disk = new_disk();
        let store = open(&disk, bare_options()).unwrap();
        for number in 0..count {
            put(&store, &format!("reply{number}"));
        }
        pass_log(&store);
        store.delete_topic("other", false).unwrap();
        store.close().unwrap();
        assert_eq!(folders(&disk).len(), kept);
        assert_eq!(put(&open(&disk, bare_options()).unwrap(), "reply1"), 1);
    }
}

/// Their messages are so short that all of them fit into the last segment, which is never deleted.
#[test]
fn the_files_of_short_topics_do_not_fill_a_capacity() {
    let options = Options::new().capacity(4 << 20).key_index(false).background(false);
    for topics_per_opening in [400, 50] {
        let disk = new_disk();
        for opening in 0..400 / topics_per_opening {
            let store = open(&disk, options.clone()).unwrap();
            for number in 0..topics_per_opening {
                let topic = format!("reply{opening}-{number}");
                assert_eq!(put(&store, &topic), 0);
                assert_eq!(count_from(&store, &topic, 0), 1);
            }
        }
        assert!(folders(&disk).len() < 300);
    }
}

/// Each name takes a slot of the floors, which counts against the capacity.
#[test]
fn a_small_capacity_remembers_fewer_deleted_topics() {
    for (queues, next) in [(64, 1), (65, 0)] {
        let limits = Limits { journal_half_bytes: 16_384, ..Limits::DEFAULT };
        let disk = Arc::new(MemDisk::with_limits(limits));
        let store = open(&disk, bare_options().capacity(4 << 20)).unwrap();
        for queue in 0..queues {
            store.append(&Message::new("reply", queue, b"reply")).unwrap();
        }
        store.delete_topic("reply", false).unwrap();
        pass_log(&store);
        store.delete_topic("none", false).unwrap();
        assert_eq!(put(&store, "reply"), next);
    }
}

/// Creates and deletes so many other topics that the next deletion forgets all deleted ones.
fn exceed_limit(store: &Store) {
    for number in 0..=LIMITS.deleted_queues {
        let topic = format!("other{}-{number}", store.watermarks().unwrap().start.get());
        put(store, &topic);
        store.delete_topic(&topic, false).unwrap();
    }
    pass_log(store);
}

fn forget_deleted(store: &Store) {
    exceed_limit(store);
    store.delete_topic("none", false).unwrap();
}

/// Returns a store in which the topic `reply` was deleted after two messages.
fn with_deleted_topic(disk: &Arc<impl Disk + 'static>) -> Store {
    let store = open(disk, bare_options()).unwrap();
    put(&store, "reply");
    put(&store, "reply");
    store.delete_topic("reply", false).unwrap();
    store
}

fn copy(source: &Store, target: &Store) -> spanlog::Result<()> {
    let mut copy = StoreCopy::new(source, target)?;
    while copy.step()?.is_some() {}
    Ok(())
}

#[test]
fn a_topic_for_each_request_leaves_nothing_in_a_store_its_reader_and_its_backup() {
    let disk = new_disk();
    let backup_disk = new_disk();
    let store = open(&disk, bare_options()).unwrap();
    let reader = open(&disk, bare_options().read_only(true)).unwrap();
    let backup = open(&backup_disk, bare_options().deliver(false)).unwrap();
    for number in 0..60 {
        let topic = format!("reply{number}");
        let cursor = store.cursor(&topic, "caller", CursorOptions::new()).unwrap();
        assert_eq!(put(&store, &topic), 0);
        assert_eq!(cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().len(), 1);
        drop(cursor);
        store.delete_topic(&topic, false).unwrap();
        reader.refresh().unwrap();
        if number % 3 == 2 {
            pass_log(&store);
            copy(&store, &backup).unwrap();
            backup.trim(backup.watermarks().unwrap().appended).unwrap();
        }
    }
    for store in [&store, &reader, &backup] {
        assert_eq!(store.bounds("reply0", 0).unwrap(), None);
        assert_eq!(store.bounds("reply45", 0).unwrap(), None);
        store.close().unwrap();
    }
    for disk in [disk, backup_disk] {
        assert_eq!(folders(&disk), [""; 0]);
        for (path, _) in files(disk.as_ref(), &Path::new(ROOT).join(".spanlog")) {
            let bytes = disk.read(&path).unwrap().unwrap();
            let has_name = bytes.windows(7).any(|part| part == b"reply10");
            // It has old changes in its spare room.
            assert!(!has_name || path.ends_with("journal"), "{}", path.display());
        }
        assert_eq!(open(&disk, bare_options()).unwrap().bounds("reply10", 0).unwrap(), None);
    }
}

/// An old offset in any file would hide the new message, or leave a gap after it.
#[test]
fn a_name_can_be_used_again_after_any_failure_while_it_is_forgotten() {
    let prepared = new_disk();
    let store = with_deleted_topic(&prepared);
    exceed_limit(&store);
    store.close().unwrap();
    for nth in (1..).step_by(2) {
        let mem = Arc::new(prepared.kill());
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        let store = open(&disk, bare_options()).unwrap();
        store.clean(None).unwrap();
        disk.fail(Fault { operation: None, nth, failure: Failure::Io, persistent: false });
        let is_deleted = store.delete_topic("none", false).is_ok();
        let Ok(receipt) = store.append_durable(&Message::new("reply", 0, b"new")) else { continue };
        let offset = receipt.queue_offset.get();
        assert!(offset == 0 || offset == 2);
        let store = open(&Arc::new(mem.crash(&mut || false)), bare_options()).unwrap();
        assert_eq!(count_from(&store, "reply", offset), 1, "call {nth}");
        assert_eq!(put(&store, "reply"), offset + 1, "call {nth}");
        if is_deleted && offset == 0 {
            break;
        }
    }
}

#[test]
fn a_reader_finds_the_messages_of_a_name_that_has_begun_again() {
    // A reader that is behind the start of the log starts anew.
    for is_behind in [false, true] {
        let disk = new_disk();
        let store = open(&disk, bare_options()).unwrap();
        for _ in 0..3 {
            put(&store, "reply");
        }
        let reader = open(&disk, bare_options().read_only(true)).unwrap();
        store.delete_topic("reply", false).unwrap();
        if is_behind {
            fill_segment(&store);
            fill_segment(&store);
        }
        reader.refresh().unwrap();
        if is_behind {
            fill_segment(&store);
        }
        forget_deleted(&store);
        for offset in 0..4 {
            assert_eq!(put(&store, "reply"), offset);
            reader.refresh().unwrap();
            assert_eq!(count_from(&reader, "reply", 0) as u64, offset + 1);
            assert_eq!(reader.bounds("reply", 0).unwrap(), store.bounds("reply", 0).unwrap());
            assert!(reader.topics().unwrap().contains(&"reply".to_owned()));
        }
    }
}

#[test]
fn a_reader_follows_queues_whose_files_are_deleted_before_it_has_read_them() {
    let disk = Arc::new(MemDisk::with_limits(Limits { expired_queues: 0, ..LIMITS }));
    let store = open(&disk, bare_options()).unwrap();
    for _ in 0..50 {
        put(&store, "reply1");
        put(&store, "reply2");
    }
    store.close().unwrap();
    let store = open(&disk, bare_options()).unwrap();
    let reader = open(&disk, bare_options().read_only(true)).unwrap();
    fill_segment(&store);
    reader.refresh().unwrap();
    store.trim(store.watermarks().unwrap().appended).unwrap();
    assert_eq!(folders(&disk), [""; 0]);
    reader.refresh().unwrap();
    for topic in ["reply1", "reply2"] {
        assert_eq!(reader.bounds(topic, 0).unwrap(), store.bounds(topic, 0).unwrap());
    }
}

/// A failed rebuild is normally repeated only after a pause, but this one lacks only a refresh.
#[test]
fn a_reader_rebuilds_a_queue_although_the_writer_has_deleted_segments() {
    let disk = Arc::new(MemDisk::with_limits(Limits { few_queues: 4, ..LIMITS }));
    let store = open(&disk, bare_options()).unwrap();
    // The reader opens the files of most queues on first use, and this is one of them.
    let append = |queue| store.append(&Message::new("reply", queue, b"reply")).unwrap();
    for queue in (0..40).chain([1; 50]) {
        append(queue);
    }
    fill_segment(&store);
    let last = append(1).queue_offset;
    store.close().unwrap();
    let store = open(&disk, bare_options()).unwrap();
    let reader = open(&disk, bare_options().read_only(true)).unwrap();
    store.trim(store.watermarks().unwrap().appended).unwrap();
    disk.lose(&Path::new(ROOT).join("consumequeue/reply/1"));
    drop(reader.read("reply", 1, last, ReadLimits::new()));
    reader.refresh().unwrap();
    assert_eq!(reader.read("reply", 1, last, ReadLimits::new()).unwrap().len(), 1);
}

/// The reader loads the list of deleted topics before it reads the log.
#[test]
fn a_reader_hides_the_right_messages_of_a_name_that_has_begun_again() {
    for is_deleted_again in [false, true] {
        let disk = new_disk();
        let store = with_deleted_topic(&disk);
        let reader = open(&disk, bare_options().read_only(true)).unwrap();
        let path = Path::new(ROOT).join(".spanlog/deleted");
        forget_deleted(&store);
        assert_eq!(put(&store, "reply"), 0);
        if is_deleted_again {
            store.delete_topic("reply", false).unwrap();
        } else {
            // The reader sees no new list, as if the writer had replaced it during the refresh.
            disk.remove(&path).unwrap();
        }
        reader.refresh().unwrap();
        assert_eq!(count_from(&reader, "reply", 0), usize::from(!is_deleted_again));
    }
}

#[test]
fn a_topic_that_stays_after_a_failure_keeps_its_offset_for_a_cursor() {
    let prepared = new_disk();
    let store = with_deleted_topic(&prepared);
    exceed_limit(&store);
    store.close().unwrap();
    for nth in (1..).step_by(2) {
        let mem = Arc::new(prepared.kill());
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        let store = open(&disk, bare_options()).unwrap();
        store.clean(None).unwrap();
        disk.fail(Fault { operation: None, nth, failure: Failure::Io, persistent: false });
        let is_deleted = store.delete_topic("none", false).is_ok();
        if store.bounds("reply", 0).unwrap().is_none() {
            if is_deleted {
                break;
            }
            continue;
        }
        if store.cursor("reply", "caller", CursorOptions::new()).is_ok() && store.close().is_ok() {
            let store = open(&Arc::new(mem.kill()), bare_options()).unwrap();
            assert_eq!(put(&store, "reply"), 2, "call {nth}");
        }
    }
}

#[test]
fn a_forgotten_topic_has_no_limits_and_no_expired_messages() {
    let disk = new_disk();
    let clock = fixed_clock();
    let open_writer = || Store::open_on(disk.clone(), clock.clone(), ROOT, bare_options()).unwrap();
    let store = open_writer();
    store.set_topic_limits("reply", Some(MINUTE), 200).unwrap();
    put(&store, "reply");
    clock.advance(120_000);
    store.run(Task::Clean).unwrap();
    let reader = open(&disk, bare_options().read_only(true)).unwrap();
    assert_eq!(count_from(&reader, "reply", 0), 0);
    store.delete_topic("reply", false).unwrap();
    forget_deleted(&store);
    for offset in 0..3 {
        assert_eq!(put(&store, "reply"), offset);
    }
    reader.refresh().unwrap();
    assert_eq!(count_from(&reader, "reply", 0), 3);
    store.close().unwrap();
    let store = open_writer();
    clock.advance(120_000);
    store.run(Task::Clean).unwrap();
    assert_eq!(count_from(&store, "reply", 0), 3);
}

#[test]
fn a_queue_whose_jobs_have_all_moved_loses_its_files_and_delivers_them() {
    let disk = Arc::new(MemDisk::with_limits(Limits { expired_queues: 0, ..LIMITS }));
    let store = open(&disk, bare_options()).unwrap();
    let workers = |store: &Store| store.cursor("reply", "workers", CursorOptions::new()).unwrap();
    let take = |store: &Store| -> Vec<u64> {
        let cursor = workers(store);
        let mut offsets = Vec::new();
        for _ in 0..3 {
            for job in &cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap() {
                assert_eq!(job.decode_verified().unwrap().stored_body(), b"reply");
                offsets.push(job.queue_offset().get());
            }
        }
        offsets
    };
    drop(workers(&store));
    put(&store, "reply");
    put(&store, "reply");
    for _ in 0..3 {
        fill_segment(&store);
        pass_log(&store);
    }
    forget_deleted(&store);
    assert_eq!(folders(&disk), [""; 0]);
    for disk in [disk.kill(), disk.crash(&mut || false)] {
        let store = open(&Arc::new(disk), bare_options()).unwrap();
        assert_eq!(put(&store, "reply"), 2);
        assert_eq!(take(&store), [0, 1, 2]);
    }
    assert_eq!(take(&store), [0, 1]);
}

#[test]
fn a_topic_with_a_cursor_is_not_forgotten() {
    let disk = new_disk();
    let store = with_deleted_topic(&disk);
    drop(store.cursor("reply", "caller", CursorOptions::new()).unwrap());
    store.close().unwrap();
    let store = open(&disk, bare_options()).unwrap();
    forget_deleted(&store);
    assert_eq!(put(&store, "reply"), 2);
}

#[test]
fn the_ids_of_a_forgotten_topic_stay_free() {
    for has_expired in [false, true] {
        let store = open(&new_disk(), bare_options()).unwrap();
        let message = Message::new("reply", 0, b"reply").id("a");
        store.append(&message).unwrap();
        if has_expired {
            pass_log(&store);
        }
        store.delete_topic("reply", false).unwrap();
        forget_deleted(&store);
        assert_eq!(put(&store, "reply"), 0);
        // Now the offsets are the same as before the deletion.
        pass_log(&store);
        assert!(!store.append(&message).unwrap().is_duplicate);
        pass_log(&store);
        assert!(store.append(&message).unwrap().is_duplicate);
    }
}

/// Checks that the saved id of a deleted topic stays free, whichever call of the deletion that
/// forgets the topic meets `failure`. `end` returns what is left of the disk afterwards.
fn check_id_stays_free(failure: Failure, persistent: bool, end: fn(&MemDisk) -> MemDisk) {
    let message = Message::new("reply", 0, b"reply").id("a");
    let prepared = Arc::new(MemDisk::with_limits(Limits { deleted_queues: 0, ..LIMITS }));
    let store = open(&prepared, bare_options()).unwrap();
    store.append(&message).unwrap();
    pass_log(&store);
    store.delete_topic("reply", false).unwrap();
    store.close().unwrap();
    for nth in 1.. {
        let mem = Arc::new(prepared.kill());
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        // So that each change of the journal is a call that can fail.
        disk.set_sparse(true);
        let store = open(&disk, bare_options()).unwrap();
        store.clean(None).unwrap();
        disk.fail(Fault { operation: None, nth, failure, persistent });
        drop(store.delete_topic("none", false));
        let is_undisturbed = disk.fired().is_empty();
        let store = open(&Arc::new(end(&mem)), bare_options()).unwrap();
        let offset = put(&store, "reply");
        assert!(!store.append(&message).unwrap().is_duplicate, "call {nth}");
        if is_undisturbed {
            assert_eq!(offset, 0);
            break;
        }
    }
}

#[test]
fn the_tombstone_of_a_topic_is_durable_before_its_name_is_forgotten() {
    check_id_stays_free(Failure::Io, true, |disk| disk.crash(&mut || false));
}

#[test]
fn a_topic_is_not_forgotten_without_room_for_its_tombstone() {
    check_id_stays_free(Failure::Full, false, MemDisk::kill);
}

#[test]
fn the_id_of_a_delayed_message_stays_free_without_the_files_of_its_topic() {
    for is_forgotten in [false, true] {
        let disk = new_disk();
        let store = open(&disk, bare_options()).unwrap();
        let message = Message::new("reply", 0, b"reply").id("a");
        store.append(&message.clone().keys(&["key"]).delay(MINUTE)).unwrap();
        assert_eq!(store.cancel("reply", "key").unwrap(), 1);
        put(&store, "reply");
        pass_log(&store);
        assert!(store.append(&message).unwrap().is_duplicate);
        store.delete_topic("reply", false).unwrap();
        if is_forgotten {
            forget_deleted(&store);
        }
        pass_log(&store);
        store.close().unwrap();
        assert_eq!(folders(&disk), [""; 0]);
        assert!(!open(&disk, bare_options()).unwrap().append(&message).unwrap().is_duplicate);
    }
}

#[test]
fn topics_with_ids_are_forgotten_within_the_window_and_other_ids_are_not() {
    let store = open(&new_disk(), bare_options()).unwrap();
    let other = Message::new("orders", 0, b"tea").id("a");
    store.append(&other).unwrap();
    for number in 0..30 {
        let topic = format!("reply{number}");
        store.append(&Message::new(&topic, 0, b"reply").id("a")).unwrap();
        pass_log(&store);
        store.delete_topic(&topic, false).unwrap();
    }
    assert_eq!(store.bounds("reply15", 0).unwrap(), None);
    assert!(store.append(&other).unwrap().is_duplicate);
}

#[test]
fn a_copy_deletes_no_topic_that_it_has_not_copied() {
    for is_backup in [false, true] {
        let store = open(&new_disk(), bare_options()).unwrap();
        let target = open(&new_disk(), bare_options()).unwrap();
        if is_backup {
            put(&store, "orders");
            copy(&store, &target).unwrap();
        }
        put(&target, "own");
        forget_deleted(&store);
        assert_eq!(copy(&store, &target).unwrap_err().kind(), ErrorKind::Invalid);
        assert_eq!(count_from(&target, "own", 0), 1);
    }
}

/// The queue of the backup is empty and that of the source is not, as after a name has begun again.
#[test]
fn a_topic_that_expires_in_a_backup_first_does_not_count_as_forgotten() {
    let store = open(&new_disk(), bare_options()).unwrap();
    let clock = fixed_clock();
    let options = bare_options().deliver(false);
    let backup = Store::open_on(new_disk(), clock.clone(), ROOT, options).unwrap();
    exceed_limit(&store);
    store.set_topic_limits("reply", Some(MINUTE), 0).unwrap();
    put(&store, "reply");
    put(&store, "reply");
    copy(&store, &backup).unwrap();
    clock.advance(120_000);
    backup.run(Task::Clean).unwrap();
    assert_eq!(count_from(&backup, "reply", 1), 0);
    // This forgets the other topics.
    store.delete_topic("none", false).unwrap();
    assert_eq!(put(&store, "reply"), 2);
    copy(&store, &backup).unwrap();
    assert_eq!(count_from(&backup, "reply", 2), 1);
}

/// The first message of the source is later than the last record of the backup.
#[test]
fn a_trimmed_backup_can_be_updated_after_the_clock_was_set_back() {
    let clock = fixed_clock();
    let store = Store::open_on(new_disk(), clock.clone(), ROOT, bare_options()).unwrap();
    let backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
    exceed_limit(&store);
    clock.advance(60_000);
    put(&store, "reply");
    clock.set(clock.now_ms() - 60_000);
    fill_segment(&store);
    store.append(&Message::new("reply", 1, b"")).unwrap();
    copy(&store, &backup).unwrap();
    backup.trim(backup.watermarks().unwrap().appended).unwrap();
    copy(&store, &backup).unwrap();
    clock.advance(120_000);
    // This forgets the other topics.
    store.delete_topic("none", false).unwrap();
    copy(&store, &backup).unwrap();
}

#[test]
fn a_backup_learns_of_a_deletion_that_its_source_has_forgotten() {
    for step_back_ms in [0, 60_000] {
        let clock = fixed_clock();
        let store = Store::open_on(new_disk(), clock.clone(), ROOT, bare_options()).unwrap();
        let backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
        put(&store, "reply");
        copy(&store, &backup).unwrap();
        clock.set(clock.now_ms() - step_back_ms);
        store.delete_topic("reply", false).unwrap();
        forget_deleted(&store);
        copy(&store, &backup).unwrap();
        assert_eq!(count_from(&backup, "reply", 0), 0);
    }
}

/// The opening has the queue from the offset table, but no longer finds it among the deleted ones.
#[test]
fn a_backup_learns_of_a_topic_that_was_forgotten_during_its_last_update() {
    for knows_deletion in [false, true] {
        let disk = new_disk();
        let store = open(&disk, bare_options()).unwrap();
        let backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
        put(&store, "reply");
        copy(&store, &backup).unwrap();
        store.delete_topic("reply", false).unwrap();
        if knows_deletion {
            copy(&store, &backup).unwrap();
        }
        exceed_limit(&store);
        let slow = Arc::new(FaultDisk::new(disk));
        let pause = slow.pause(Operation::Map);
        let opening = std::thread::spawn(move || open(&slow, bare_options().read_only(true)));
        pause.wait();
        store.delete_topic("none", false).unwrap();
        pause.wait();
        let reader = opening.join().unwrap().unwrap();
        assert_eq!(reader.bounds("reply", 0).unwrap(), None);
        copy(&reader, &backup).unwrap();
        assert_eq!(count_from(&backup, "reply", 0), 0);
        copy(&store, &backup).unwrap();
        assert_eq!(count_from(&backup, "reply", 0), 0);
    }
}

/// Seed 912317105771. A backup would take a topic that its source lacks for deleted.
#[test]
fn a_refresh_learns_all_topics_although_retention_overtakes_it_twice() {
    let mut overtaken = 0;
    for nth in 0.. {
        let machine = Machine::with_limits(LIMITS);
        let store = machine.open(bare_options());
        put(&store, "early");
        let reader = open(&interruptible_disk(&machine), bare_options().read_only(true)).unwrap();
        pass_log(&store);
        let end = store.watermarks().unwrap().appended;
        let overtake = move || {
            fill_segment(&store);
            put(&store, "late");
            pass_log(&store);
        };
        if !interrupt_call(nth, overtake, || _ = reader.refresh().unwrap()) {
            break;
        }
        if reader.watermarks().unwrap().start > end {
            overtaken += 1;
            let bounds = reader.bounds("late", 0).unwrap().unwrap_or_default();
            assert_eq!(bounds.max.get(), 1, "call {nth}");
        }
    }
    assert!(overtaken > 0);
}

/// Seed 17017328. The list of deleted topics that a reader has last seen says nothing about the
/// offset at which a topic is forgotten.
#[test]
fn a_reader_forgets_a_topic_whose_deletion_it_has_missed() {
    for knows_earlier_deletion in [false, true] {
        let disk = new_disk();
        let store = open(&disk, bare_options()).unwrap();
        let backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
        put(&store, "expired");
        put(&store, "reply");
        if knows_earlier_deletion {
            store.delete_topic("reply", false).unwrap();
        }
        put(&store, "reply");
        let reader = open(&disk, bare_options().read_only(true)).unwrap();
        copy(&reader, &backup).unwrap();
        let _held = reader.read("reply", 0, QueueOffset::new(1), ReadLimits::new()).unwrap();
        store.delete_topic("reply", false).unwrap();
        forget_deleted(&store);

        copy(&reader, &backup).unwrap();
        assert_eq!(reader.topics().unwrap(), store.topics().unwrap());
        assert_eq!(reader.bounds("reply", 0).unwrap(), None);
        assert_eq!(count_from(&backup, "reply", 1), 0);
        assert_eq!(count_from(&backup, "expired", 0), 1);

        assert_eq!(put(&store, "reply"), 0);
        reader.refresh().unwrap();
        assert_eq!(count_from(&reader, "reply", 0), 1);
    }
}

#[test]
fn a_reader_forgets_the_other_queues_of_a_name_that_has_begun_again() {
    let disk = new_disk();
    let store = with_deleted_topic(&disk);
    let reader = open(&disk, bare_options().read_only(true)).unwrap();
    forget_deleted(&store);
    store.append(&Message::new("reply", 1, b"new")).unwrap();
    reader.refresh().unwrap();
    assert_eq!(reader.bounds("reply", 0).unwrap(), None);
    assert_eq!(reader.bounds("reply", 1).unwrap(), store.bounds("reply", 1).unwrap());
}

#[test]
fn a_reader_learns_the_offsets_in_segments_that_it_has_skipped() {
    let disk = new_disk();
    let store = with_deleted_topic(&disk);
    put(&store, "known");
    let reader = open(&disk, bare_options().read_only(true)).unwrap();
    forget_deleted(&store);
    let topics = ["known", "new", "reply"];
    assert_eq!(topics.map(|topic| put(&store, topic)), [1, 0, 0]);
    let backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
    copy(&store, &backup).unwrap();
    forget_deleted(&store);

    copy(&reader, &backup).unwrap();
    assert_eq!(count_from(&backup, "new", 0), 1);
    for topic in topics {
        assert_eq!(reader.bounds(topic, 0).unwrap(), store.bounds(topic, 0).unwrap());
        let offset = put(&store, topic);
        copy(&reader, &backup).unwrap();
        assert_eq!(count_from(&reader, topic, offset), 1);
        assert_eq!(count_from(&backup, topic, offset), 1);
    }
}

#[test]
fn a_reader_forgets_a_topic_once_the_offset_table_is_readable_again() {
    let path = Path::new(ROOT).join(".spanlog/queues");
    for is_bad_at_opening in [false, true] {
        let disk = Arc::new(FaultDisk::new(new_disk()));
        let store = with_deleted_topic(&disk);
        pass_log(&store);
        if is_bad_at_opening {
            disk.fail_reads(&path);
        }
        let clock = fixed_clock();
        let options = bare_options().read_only(true);
        let reader = Store::open_on(disk.clone(), clock.clone(), ROOT, options).unwrap();
        forget_deleted(&store);
        disk.fail_reads(&path);
        reader.refresh().unwrap();
        pass_log(&store);
        clock.set(clock.now_ms() + 1000);
        reader.refresh().unwrap();
        assert_eq!(reader.bounds("reply", 0).unwrap(), None);
    }
}

#[test]
fn a_backup_keeps_a_topic_that_its_source_may_only_have_skipped() {
    let disk = Arc::new(FaultDisk::new(new_disk()));
    let store = open(&disk, bare_options()).unwrap();
    let reader = open(&disk, bare_options().read_only(true)).unwrap();
    let backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
    put(&store, "new");
    copy(&store, &backup).unwrap();
    forget_deleted(&store);
    disk.fail_reads(&Path::new(ROOT).join(".spanlog/queues"));
    assert_eq!(copy(&reader, &backup).unwrap_err().kind(), ErrorKind::Gone);
    assert_eq!(count_from(&backup, "new", 0), 1);
}

/// The journal that the copy has exported is older than the queues of its source.
#[test]
fn a_backup_can_be_updated_whenever_its_source_deletes_and_forgets_a_topic() {
    for earlier_reads in 0..6 {
        let disk = new_disk();
        let store = open(&disk, bare_options()).unwrap();
        let backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
        put(&store, "reply");
        copy(&store, &backup).unwrap();
        let slow = Arc::new(FaultDisk::new(disk));
        let reader = open(&slow, bare_options().read_only(true)).unwrap();
        std::thread::scope(|scope| {
            let mut pause = slow.pause(Operation::Read);
            scope.spawn(|| copy(&reader, &backup).unwrap());
            pause.wait();
            for _ in 0..earlier_reads {
                pause = pause_again(&slow, &pause, Operation::Read);
            }
            store.delete_topic("reply", false).unwrap();
            forget_deleted(&store);
            pause.wait();
        });
        copy(&reader, &backup).unwrap();
        assert_eq!(count_from(&backup, "reply", 0), 0);
    }
}

/// Seed 22018095. After a failure, the queues of a reader can begin before its log.
#[test]
fn a_backup_can_be_updated_by_a_reader_that_has_failed_to_follow_retention() {
    for nth in 1.. {
        let disk = new_disk();
        let store = open(&disk, bare_options()).unwrap();
        let backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
        put(&store, "reply");
        copy(&store, &backup).unwrap();
        fill_segment(&store);
        put(&store, "reply");
        let failing = Arc::new(FaultDisk::new(disk));
        let reader = open(&failing, bare_options().read_only(true)).unwrap();
        store.trim(store.watermarks().unwrap().appended).unwrap();
        failing.fail_nth(Operation::List, nth, Failure::Io);
        drop(reader.refresh());
        if failing.fired().is_empty() {
            return;
        }
        copy(&reader, &backup).unwrap();
        assert_eq!(count_from(&backup, "reply", 0), 2);
    }
}

/// Lets a paused thread run until its next call of `operation`.
fn pause_again(disk: &FaultDisk, pause: &Barrier, operation: Operation) -> Arc<Barrier> {
    let next = disk.pause(operation);
    pause.wait();
    next.wait();
    next
}

#[test]
fn a_reader_keeps_a_new_topic_whose_only_record_is_offline() {
    let disk = new_disk();
    let store = with_deleted_topic(&disk);
    pass_log(&store);
    fill_segment(&store);
    let position = store.append(&Message::new("new", 0, b"")).unwrap().position;
    fill_segment(&store);
    store.wait_indexed().unwrap();
    store.flush().unwrap();
    let segments = store.inspect().unwrap().segments;
    let disk = Arc::new(disk.kill());
    disk.remove(&segments.iter().rfind(|one| one.base <= position).unwrap().path).unwrap();
    let reader = open(&disk, bare_options().read_only(true).allow_offline(true)).unwrap();
    reader.refresh().unwrap();
    assert!(reader.losses().unwrap()[0].queues.iter().any(|lost| lost.topic == "new"));
}

/// A backup would take such a topic for deleted.
#[test]
fn a_reader_keeps_an_expired_topic_that_only_an_old_offset_table_lacks() {
    let disk = new_disk();
    let store = with_deleted_topic(&disk);
    pass_log(&store);
    let paths = ["queues", "floors"].map(|name| Path::new(ROOT).join(".spanlog").join(name));
    let old = paths.each_ref().map(|path| disk.read(path).unwrap().unwrap());
    put(&store, "expired");
    let reader = open(&disk, bare_options().read_only(true)).unwrap();
    forget_deleted(&store);
    for (path, bytes) in paths.iter().zip(&old) {
        disk.replace(path, bytes).unwrap();
    }
    reader.refresh().unwrap();
    assert_eq!(reader.bounds("expired", 0).unwrap().unwrap().max.get(), 1);
}

/// The topic leaves the list of deleted ones before it leaves the memory of the source.
#[test]
fn a_backup_can_be_updated_while_another_thread_forgets_a_topic() {
    let mem = new_disk();
    let disk = Arc::new(FaultDisk::new(mem.clone()));
    let store = with_deleted_topic(&disk);
    let backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
    copy(&store, &backup).unwrap();
    exceed_limit(&store);
    std::thread::scope(|scope| {
        let mut pause = disk.pause(Operation::Sync);
        scope.spawn(|| store.delete_topic("none", false).unwrap());
        pause.wait();
        while is_listed_as_deleted(&mem, "reply") {
            pause = pause_again(&disk, &pause, Operation::Sync);
        }
        scope.spawn(|| copy(&store, &backup).unwrap());
        // Time for a copy that does not wait to fail.
        std::thread::sleep(Duration::from_millis(100));
        pause.wait();
    });
    assert_eq!(store.bounds("reply", 0).unwrap(), None);
    assert_eq!(count_from(&backup, "reply", 0), 0);
}

fn is_listed_as_deleted(disk: &MemDisk, topic: &str) -> bool {
    let bytes = disk.read(&Path::new(ROOT).join(".spanlog/deleted")).unwrap().unwrap();
    bytes.windows(topic.len()).any(|part| part == topic.as_bytes())
}

/// Only a finished update saves how far the messages of the backup come from its source.
#[test]
fn a_backup_can_be_updated_after_its_source_has_forgotten_a_topic_of_an_interrupted_update() {
    let store = open(&new_disk(), bare_options()).unwrap();
    let backup_disk = Arc::new(MemDisk::with_limits(Limits { step_bytes: 1, ..LIMITS }));
    let backup = open(&backup_disk, bare_options().deliver(false)).unwrap();
    put(&store, "orders");
    copy(&store, &backup).unwrap();
    put(&store, "reply");
    fill_segment(&store);
    let mut interrupted = StoreCopy::new(&store, &backup).unwrap();
    while count_from(&backup, "reply", 0) == 0 {
        let progress = interrupted.step().unwrap().unwrap();
        assert!(progress.done < progress.total);
        backup.wait_indexed().unwrap();
    }
    drop(interrupted);
    store.delete_topic("reply", false).unwrap();
    forget_deleted(&store);
    assert_eq!(store.bounds("reply", 0).unwrap(), None);
    copy(&store, &backup).unwrap();
}

fn delay(store: &Store) {
    store.append(&Message::new("orders", 0, b"").delay(MINUTE)).unwrap();
}

fn cancel_first(store: &Store) {
    store.cancel("orders", &store.delayed(None, 1).unwrap()[0].id).unwrap();
}

/// An update of a backup ends the parked messages that its source no longer has by deleting them.
#[test]
fn a_former_backup_does_not_forget_the_offsets_of_delayed_messages() {
    let store = open(&new_disk(), bare_options()).unwrap();
    let disk = new_disk();
    let backup = open(&disk, bare_options().deliver(false)).unwrap();
    delay(&store);
    cancel_first(&store);
    copy(&store, &backup).unwrap();
    pass_log(&store);
    copy(&store, &backup).unwrap();
    backup.close().unwrap();

    let restored = open(&disk, bare_options()).unwrap();
    let next_backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
    copy(&restored, &next_backup).unwrap();
    forget_deleted(&restored);
    delay(&restored);
    copy(&restored, &next_backup).unwrap();
    assert_eq!(next_backup.delayed(None, 2).unwrap().len(), 1);
}

/// Returns a store that was restored from a backup before `change`, and a backup from after it.
fn restored_store_and_newer_backup(change: impl FnOnce(&Store, &Store)) -> (Store, Store) {
    let store = open(&new_disk(), bare_options()).unwrap();
    let backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
    let disk = new_disk();
    put(&store, "orders");
    copy(&store, &backup).unwrap();
    copy(&backup, &open(&disk, bare_options()).unwrap()).unwrap();
    change(&store, &backup);
    copy(&store, &backup).unwrap();
    (open(&disk, bare_options()).unwrap(), backup)
}

#[test]
fn an_older_store_does_not_delete_the_delayed_messages_of_a_backup() {
    let (restored, backup) = restored_store_and_newer_backup(|store, _| delay(store));
    forget_deleted(&restored);
    assert_eq!(copy(&restored, &backup).unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(backup.delayed(None, 2).unwrap().len(), 1);
}

#[test]
fn an_older_store_does_not_delete_the_topics_of_a_backup() {
    let (restored, backup) = restored_store_and_newer_backup(|store, _| {
        put(store, "later");
    });
    forget_deleted(&restored);
    assert_eq!(copy(&restored, &backup).unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(count_from(&backup, "later", 0), 1);
}

#[test]
fn a_backup_misses_no_delayed_message_of_an_older_store() {
    let (restored, backup) = restored_store_and_newer_backup(|store, backup| {
        delay(store);
        cancel_first(store);
        copy(store, backup).unwrap();
        pass_log(store);
    });
    // Only messages that both stores still have could tell them apart.
    pass_log(&restored);
    pass_log(&restored);
    delay(&restored);
    assert_eq!(copy(&restored, &backup).unwrap_err().kind(), ErrorKind::Invalid);
}

#[test]
fn a_trimmed_backup_takes_a_name_again_although_it_has_a_cursor() {
    let store = with_deleted_topic(&new_disk());
    let backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
    copy(&store, &backup).unwrap();
    forget_deleted(&store);
    store.cursor("reply", "team", CursorOptions::new()).unwrap().close().unwrap();
    fill_segment(&store);
    copy(&store, &backup).unwrap();
    assert_eq!(put(&store, "reply"), 0);
    backup.trim(backup.watermarks().unwrap().appended).unwrap();
    copy(&store, &backup).unwrap();
    assert_eq!(count_from(&backup, "reply", 0), 1);
}

/// Returns a store in which `reply` has begun again, and the disk of its backup from before. That
/// has an unfinished job of `kept` beside the deleted messages of `reply` and `second`.
fn store_with_reused_name(options: &Options) -> (Store, Arc<MemDisk>) {
    let store = open(&new_disk(), bare_options()).unwrap();
    put(&store, "kept");
    store.cursor("kept", "team", CursorOptions::new()).unwrap().close().unwrap();
    for topic in ["reply", "second", "reply"] {
        put(&store, topic);
    }
    fill_segment(&store);
    put(&store, "reply");
    let disk = Machine::with_limits(LIMITS).mem;
    let backup = open(&disk, options.clone().deliver(false)).unwrap();
    copy(&store, &backup).unwrap();
    store.delete_topic("reply", false).unwrap();
    store.delete_topic("second", false).unwrap();
    copy(&store, &backup).unwrap();
    backup.close().unwrap();
    forget_deleted(&store);
    assert_eq!(put(&store, "reply"), 0);
    (store, disk)
}

/// Checks and closes a backup of that store.
#[track_caller]
fn check_reused_name(backup: &Store, disk: &Arc<MemDisk>) {
    let check = |store: &Store| {
        assert_eq!(store.watermarks().unwrap().start.get(), 0);
        let counts = ["kept", "reply", "second"].map(|topic| count_from(store, topic, 0));
        assert_eq!(counts, [1, 1, 0]);
        assert_eq!(store.bounds("reply", 0).unwrap().unwrap().max.get(), 1);
        assert_eq!(store.losses().unwrap(), []);
    };
    check(backup);
    backup.close().unwrap();
    check_sound(disk);
    let rebuilt = Arc::new(disk.kill());
    rebuilt.lose(&Path::new(ROOT).join("consumequeue"));
    check(&open(&rebuilt, bare_options().deliver(false)).unwrap());
}

#[test]
fn a_backup_takes_a_name_again_and_saves_its_old_records() {
    for options in [bare_options(), options(), options().redundancy(Redundancy::Mirror)] {
        let (store, disk) = store_with_reused_name(&options);
        let backup = open(&disk, options.clone().deliver(false)).unwrap();
        let reader = open(&disk, options.read_only(true)).unwrap();
        copy(&store, &backup).unwrap();
        reader.refresh().unwrap();
        assert_eq!(count_from(&reader, "reply", 0), 1);
        let saved = || {
            let mut topics = Vec::new();
            for (path, _) in files(disk.as_ref(), &Path::new(ROOT).join(".spanlog/saved")) {
                let bytes = disk.read(&path).unwrap().unwrap();
                let mut rest = &bytes[..];
                while let Ok(view) = MessageView::parse(rest) {
                    topics.push(view.topic().to_owned());
                    rest = &rest[view.size() as usize..];
                }
            }
            topics
        };
        assert_eq!(saved(), ["reply", "second", "reply", "reply"]);
        check_reused_name(&backup, &disk);

        let backup = open(&disk, bare_options().deliver(false)).unwrap();
        assert_eq!(put(&store, "second"), 0);
        copy(&store, &backup).unwrap();
        assert_eq!(count_from(&backup, "second", 0), 1);
        assert_eq!(saved().len(), 4);
    }
}

#[test]
fn a_backup_takes_a_name_again_despite_a_failure_at_any_call() {
    let (store, first) = store_with_reused_name(&bare_options());
    for nth in 1.. {
        let mem = Arc::new(first.kill());
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        let target = open(&disk, bare_options().deliver(false)).unwrap();
        disk.fail_from(nth);
        let is_complete = copy(&store, &target).is_ok();
        let mut random = fastrand::Rng::with_seed(nth);
        for image in [mem.kill(), mem.crash(&mut || random.bool())].map(Arc::new) {
            // The source may delete the new message before the next update.
            open(&image, bare_options().deliver(false)).unwrap().close().unwrap();
            check_sound(&image);
            let backup = open(&image, bare_options().deliver(false)).unwrap();
            copy(&store, &backup).unwrap();
            check_reused_name(&backup, &image);
        }
        if is_complete {
            break;
        }
    }
}

/// RocketMQ does that to a queue whose messages have expired.
#[test]
fn a_backup_erases_nothing_if_its_source_has_only_lost_the_offsets_of_a_queue() {
    let disk = new_disk();
    let store = open(&disk, bare_options()).unwrap();
    put(&store, "orders");
    let backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
    copy(&store, &backup).unwrap();
    fill_segment(&store);
    copy(&store, &backup).unwrap();
    pass_log(&store);
    store.close().unwrap();
    disk.lose(&Path::new(ROOT).join("consumequeue"));
    for name in ["queues", "floors", "floors-copy"] {
        disk.remove(&Path::new(ROOT).join(".spanlog").join(name)).unwrap();
    }
    let store = open(&disk, bare_options()).unwrap();
    assert_eq!(put(&store, "orders"), 0);
    assert_eq!(copy(&store, &backup).unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(count_from(&backup, "orders", 0), 1);
}

#[test]
fn a_backup_of_a_backup_takes_a_name_again_whose_first_new_messages_are_deleted() {
    let (store, disk) = store_with_reused_name(&bare_options());
    let backup = open(&disk, bare_options().deliver(false)).unwrap();
    let far = open(&new_disk(), bare_options().deliver(false)).unwrap();
    copy(&backup, &far).unwrap();
    pass_log(&store);
    assert_eq!(put(&store, "reply"), 1);
    copy(&store, &backup).unwrap();
    copy(&backup, &far).unwrap();
    assert_eq!(count_from(&far, "reply", 1), 1);
}

/// The first backup has neither the erased records nor offset 0 to show that the name is new.
#[test]
fn a_backup_of_a_trimmed_backup_takes_a_name_again_above_offset_0() {
    for is_trimmed_first in [false, true] {
        let store = with_deleted_topic(&new_disk());
        fill_segment(&store);
        let disk = new_disk();
        let backup = open(&disk, bare_options().deliver(false)).unwrap();
        let far = open(&new_disk(), bare_options().deliver(false)).unwrap();
        copy(&store, &backup).unwrap();
        copy(&backup, &far).unwrap();
        let trim = || backup.trim(backup.watermarks().unwrap().appended).unwrap();
        if is_trimmed_first {
            trim();
        }
        forget_deleted(&store);
        assert_eq!(put(&store, "reply"), 0);
        pass_log(&store);
        assert_eq!(put(&store, "reply"), 1);
        copy(&store, &backup).unwrap();
        trim();
        backup.close().unwrap();
        copy(&open(&disk, bare_options().read_only(true)).unwrap(), &far).unwrap();
        assert_eq!(count_from(&far, "reply", 1), 1);
    }
}

#[test]
fn a_backup_of_a_backup_takes_a_name_again() {
    let (store, disk) = store_with_reused_name(&bare_options());
    let backup = open(&disk, bare_options().deliver(false)).unwrap();
    let far_disk = new_disk();
    let far = open(&far_disk, bare_options().deliver(false)).unwrap();
    copy(&backup, &far).unwrap();
    copy(&store, &backup).unwrap();
    copy(&backup, &far).unwrap();
    check_reused_name(&far, &far_disk);
}

/// The queue seems to continue after messages that the source has deleted before the update.
#[test]
fn a_backup_hides_a_deleted_topic_whose_name_is_in_use_again() {
    for old in [1, 2] {
        let disk = new_disk();
        let store = open(&disk, bare_options()).unwrap();
        let backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
        put(&store, "kept");
        for _ in 0..old {
            put(&store, "reply");
        }
        copy(&store, &backup).unwrap();
        store.delete_topic("reply", false).unwrap();
        forget_deleted(&store);
        assert_eq!([put(&store, "reply"), put(&store, "reply")], [0, 1]);
        pass_log(&store);
        let store = open(&Arc::new(disk.kill()), bare_options()).unwrap();
        for count in 1..=2 {
            put(&store, "reply");
            put(&store, "kept");
            copy(&store, &backup).unwrap();
            assert_eq!(count_from(&backup, "reply", 2), count);
            assert_eq!(backup.bounds("reply", 0).unwrap().unwrap().min.get(), old);
            assert_eq!(count_from(&backup, "kept", 0), count + 1);
        }
    }
}

#[test]
fn a_backup_that_has_missed_the_deletion_of_an_expired_topic_gets_its_new_messages() {
    let store = open(&new_disk(), bare_options().test_clock(true)).unwrap();
    let backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
    put(&store, "reply");
    put(&store, "reply");
    fill_segment(&store);
    copy(&store, &backup).unwrap();
    backup.trim(backup.watermarks().unwrap().appended).unwrap();
    store.delete_topic("reply", false).unwrap();
    forget_deleted(&store);
    store.advance_clock(Duration::from_secs(1)).unwrap();
    for offset in 0..3 {
        assert_eq!(put(&store, "reply"), offset);
    }
    copy(&store, &backup).unwrap();
    assert_eq!(count_from(&backup, "reply", 0), 3);
}

/// Appends a message to `reply` and destroys it. Its offset stays reserved.
fn destroy_last_message(disk: &Arc<MemDisk>, store: &Store) -> Store {
    let last = store.append(&Message::new("reply", 0, &[1; 200])).unwrap();
    let segment = store.segments().unwrap().remove(0).path;
    store.close().unwrap();
    let mut bytes = disk.read(&segment).unwrap().unwrap();
    bytes[last.position.get() as usize + 100] ^= 1;
    disk.replace(&segment, &bytes).unwrap();
    let mut verification =
        Verification::on(disk.clone(), fixed_clock(), ROOT, &Options::new()).unwrap();
    verification.run().unwrap();
    RepairPlan::of(&verification).unwrap().apply().unwrap();
    open(disk, bare_options().test_clock(true)).unwrap()
}

#[test]
fn a_topic_is_forgotten_although_its_last_message_was_destroyed() {
    let disk = new_disk();
    let store = open(&disk, bare_options()).unwrap();
    put(&store, "reply");
    let store = destroy_last_message(&disk, &store);
    let backup = open(&new_disk(), bare_options().deliver(false)).unwrap();
    copy(&store, &backup).unwrap();
    store.delete_topic("reply", false).unwrap();
    assert_eq!(put(&open(&Arc::new(disk.kill()), bare_options()).unwrap(), "reply"), 2);
    forget_deleted(&store);
    fill_segment(&store);
    copy(&store, &backup).unwrap();
    backup.trim(backup.watermarks().unwrap().appended).unwrap();
    assert_eq!(put(&store, "reply"), 0);
    copy(&store, &backup).unwrap();
    assert_eq!(count_from(&backup, "reply", 0), 1);
}

#[test]
fn the_id_of_a_delayed_message_is_free_although_a_later_message_was_destroyed() {
    let disk = new_disk();
    let store = open(&disk, bare_options().test_clock(true)).unwrap();
    let message = Message::new("reply", 0, b"").id("a");
    store.append(&message.clone().delay(MINUTE)).unwrap();
    store.advance_clock(MINUTE).unwrap();
    store.run(Task::Deliver).unwrap();
    let store = destroy_last_message(&disk, &store);
    store.advance_clock(MINUTE).unwrap();
    assert!(store.append(&message).unwrap().is_duplicate);
    store.delete_topic("reply", false).unwrap();
    assert_eq!(put(&store, "reply"), 2);
    store.wait_indexed().unwrap();
    assert!(!store.append(&message).unwrap().is_duplicate);
}

#[test]
fn a_program_that_opens_the_store_for_each_command_forgets_topics() {
    let disk = new_disk();
    exceed_limit(&with_deleted_topic(&disk));
    open(&disk, bare_options()).unwrap().delete_topic("none", false).unwrap();
    assert_eq!(put(&open(&disk, bare_options()).unwrap(), "reply"), 0);
}

/// The appender may have found the old queue before it gets the append lock.
#[test]
fn appends_race_with_forgetting() {
    let store = open(&new_disk(), bare_options()).unwrap();
    for round in 0..10 {
        put(&store, "reply");
        store.delete_topic("reply", false).unwrap();
        exceed_limit(&store);
        let offset = std::thread::scope(|scope| {
            scope.spawn(|| store.delete_topic("none", false).unwrap());
            for _ in 0..round * 3 {
                put(&store, "busy");
            }
            put(&store, "reply")
        });
        assert_eq!(count_from(&store, "reply", offset), 1);
        assert_eq!(put(&store, "reply"), offset + 1);
    }
}

/// Returns a store whose queues get shorter files once it has a capacity.
fn with_expired_entries(disk: Arc<dyn Disk>) -> Store {
    let store = Store::open_on(disk, fixed_clock(), ROOT, bare_options()).unwrap();
    for _ in 0..5 {
        put(&store, "reply");
    }
    pass_log(&store);
    put(&store, "reply");
    store.flush().unwrap();
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    store
}

/// Each failure leaves the files as a verification would find them at that point of the rewrite.
#[test]
fn a_verification_finds_no_damage_during_a_rewrite_of_the_queues() {
    for calls in 1.. {
        let mem = Arc::new(MemDisk::with_limits(Limits { queue_weight: 1 << 16, ..LIMITS }));
        let disk = Arc::new(FaultDisk::new(mem.clone()));
        let store = with_expired_entries(disk.clone());
        store.configure(&Options::new().capacity(4 << 20)).unwrap();
        disk.fail_from(calls);
        drop(store.clean(None));
        let mut verification = Verification::on(mem, fixed_clock(), ROOT, &Options::new()).unwrap();
        verification.run().unwrap();
        assert!(verification.is_sound(), "after {calls} calls: {:?}", verification.findings());
        if disk.fired().is_empty() {
            assert!(calls > 10, "the queues were rewritten");
            break;
        }
    }
}

#[test]
fn a_verification_does_not_call_shortened_queue_files_damaged() {
    let disk = Arc::new(MemDisk::with_limits(Limits { queue_weight: 1 << 16, ..LIMITS }));
    let store = with_expired_entries(disk.clone());
    let begin = || Verification::on(disk.clone(), fixed_clock(), ROOT, &Options::new()).unwrap();
    let mut overtaken = begin();
    store.configure(&Options::new().capacity(4 << 20)).unwrap();
    store.clean(None).unwrap();
    assert_eq!(overtaken.run().unwrap_err().kind(), ErrorKind::Locked);
    let mut again = begin();
    again.run().unwrap();
    assert!(again.is_sound(), "{:?}", again.findings());
}

/// Seed 12001506. A file with the old length would have all queues rebuilt.
#[test]
fn no_deleted_queue_file_returns_after_a_rewrite_of_the_queues() {
    let disk = Arc::new(MemDisk::with_limits(Limits { queue_weight: 1 << 16, ..LIMITS }));
    let store = with_expired_entries(disk.clone());
    put(&store, "reply2");
    store.delete_topic("reply2", false).unwrap();
    pass_log(&store);
    assert_eq!(folders(&disk), ["reply"]);
    store.configure(&Options::new().capacity(4 << 20)).unwrap();
    store.clean(None).unwrap();
    assert_eq!(folders(&disk.crash(&mut || false)), ["reply"]);
}
