//! Unfinished jobs and dead letters that cleaning moves out of old segments.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::Thresholds;
use spanlog::embedding::{Next, Task};
use spanlog::internal::MOVED_TOPIC;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::jobs::{CursorOffsets, JobState, Seek};
use spanlog::read::{KeyQuery, TagFilter};
use spanlog::repair::{RepairPlan, StoreCopy, Verification};
use spanlog::{
    Cursor, CursorOptions, ErrorKind, Lease, Message, Options, Position, QueueOffset, ReadLimits,
    Store,
};
use spanlog_tests::small_store::{NOW_MS, ROOT, TOPIC, bare_options, fixed_clock, open};

const HOUR: Duration = Duration::from_secs(3600);
const SEGMENT_BYTES: u64 = 1 << 16;

fn options() -> Options {
    bare_options().segment_size(SEGMENT_BYTES).queue_file_size(2000).key_index(false)
}

fn new_store(options: Options) -> (Arc<MemDisk>, Store) {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options).unwrap();
    (disk, store)
}

fn workers(store: &Store) -> Cursor {
    store.cursor(TOPIC, "workers", CursorOptions::new().visibility(HOUR)).unwrap()
}

fn put(store: &Store, jobs: &[&str]) {
    for job in jobs {
        store.append(&Message::new(TOPIC, 0, job.as_bytes()).tags(job).keys(&["key"])).unwrap();
    }
}

/// Appends about `segments` segments of another topic.
fn traffic(store: &Store, segments: usize) {
    for _ in 0..3 * segments {
        store.append(&Message::new("other", 0, &[1; 20_000])).unwrap();
    }
}

/// Has all segments that exist now deleted.
fn pass(store: &Store) {
    let end = store.watermarks().unwrap().appended;
    traffic(store, 3);
    assert!(store.trim(store.watermarks().unwrap().appended).unwrap() >= end);
}

/// Returns the bodies and attempts of the jobs that are due, and their leases.
fn take(cursor: &Cursor) -> (Vec<String>, Vec<Lease>) {
    let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
    assert_eq!(delivery.missed(), []);
    let mut jobs = Vec::new();
    for job in &delivery {
        let body = job.decode_verified().unwrap().stored_body();
        jobs.push(format!("{}{}", String::from_utf8_lossy(body), job.attempt()));
    }
    (jobs, delivery.iter().map(|job| job.lease()).collect())
}

fn listed(store: &Store, state: JobState) -> Vec<String> {
    let jobs = store.jobs(TOPIC, "workers", state, usize::MAX).unwrap();
    assert_eq!(store.job_counts(TOPIC, "workers").unwrap().of(state), jobs.len() as u64);
    jobs.into_iter().map(|job| job.text).collect()
}

fn copies(store: &Store) -> u64 {
    store.bounds(MOVED_TOPIC, 0).unwrap().unwrap_or_default().max.get()
}

/// Leaves `a` finished, `b` dead, `c` running, `d` delayed, `e` returned and `f` new. Returns the
/// lease of `c`.
fn one_in_each_state(store: &Store, cursor: &Cursor) -> Lease {
    put(store, &["a", "b", "c", "d", "e"]);
    let (_, leases) = take(cursor);
    cursor.ack(leases[0]).unwrap();
    cursor.dead_letter(leases[1], Some("bad")).unwrap();
    cursor.nack(leases[3], HOUR, None).unwrap();
    cursor.nack(leases[4], Duration::ZERO, None).unwrap();
    put(store, &["f"]);
    leases[2]
}

/// Checks the jobs of [`one_in_each_state`] in a store whose workers have ended.
fn check_reopened(store: &Store) {
    assert_eq!(listed(store, JobState::Dead), ["b"]);
    assert_eq!(listed(store, JobState::Delayed), ["d"]);
    put(store, &["g"]);
    let cursor = workers(store);
    let mut jobs = Vec::new();
    for _ in 0..3 {
        let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
        jobs.extend(delivery.iter().map(|job| (job.queue_offset().get(), job.attempt())));
    }
    assert_eq!(jobs, [(2, 2), (4, 2), (5, 1), (6, 1)]);
}

#[test]
fn a_forgotten_job_keeps_its_record_and_stops_no_topic() {
    let (_, store) = new_store(options().capacity(4 << 20));
    let cursor = workers(&store);
    let receipt = store.append(&Message::new(TOPIC, 0, b"job")).unwrap();
    let record = store.get(receipt.position).unwrap().to_vec();
    let lag = cursor.lag().unwrap();
    traffic(&store, 200);
    assert!((2..20).contains(&copies(&store)), "one copy for each pass through the capacity");
    assert_eq!((cursor.lag().unwrap().messages, cursor.lag().unwrap().bytes), (1, lag.bytes));
    let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
    let job = delivery.iter().next().unwrap();
    assert_eq!((job.bytes(), job.position()), (&record[..], receipt.position));
}

#[test]
fn jobs_keep_their_states_through_many_moves() {
    let (_, store) = new_store(options());
    let cursor = workers(&store);
    let running = one_in_each_state(&store, &cursor);
    let all = || JobState::ALL.map(|state| store.jobs(TOPIC, "workers", state, 9).unwrap());
    let before = all();
    for _ in 0..50 {
        pass(&store);
    }
    assert_eq!(all(), before);
    assert_eq!(listed(&store, JobState::Running), ["c"]);
    cursor.ack(running).unwrap();
    let (jobs, leases) = take(&cursor);
    assert_eq!(jobs, ["e2", "f1"]);
    cursor.ack(leases[0]).unwrap();
    cursor.dead_letter(leases[1], None).unwrap();
    assert_eq!(listed(&store, JobState::Dead), ["b", "f"]);
    assert_eq!(store.purge(TOPIC, "workers", JobState::Delayed).unwrap(), 1);
    pass(&store);
    assert_eq!(store.redrive(TOPIC, "workers", Some(1)).unwrap(), 1);
    assert_eq!(store.purge(TOPIC, "workers", JobState::Dead).unwrap(), 1);
    pass(&store);
    assert_eq!(listed(&store, JobState::Ready), ["b"]);
    assert_eq!(store.purge(TOPIC, "workers", JobState::Ready).unwrap(), 1);
    let count = copies(&store);
    pass(&store);
    assert_eq!(copies(&store), count, "finished jobs are not moved");
}

#[test]
fn a_moved_job_becomes_a_dead_letter_after_its_last_attempt() {
    let (_, store) = new_store(options());
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new().max_attempts(1)).unwrap();
    put(&store, &["a"]);
    let (_, leases) = take(&cursor);
    pass(&store);
    cursor.nack(leases[0], Duration::ZERO, None).unwrap();
    assert!(take(&cursor).0.is_empty());
    assert_eq!(listed(&store, JobState::Dead), ["a"]);
}

#[test]
fn only_the_cursors_that_need_a_job_see_its_copy() {
    let (_, store) = new_store(options().key_index(true));
    let done = store.cursor(TOPIC, "done", CursorOptions::new()).unwrap();
    let ordered = store.cursor(TOPIC, "ordered", CursorOptions::new().ordered(true)).unwrap();
    let tags = CursorOptions::new().tags(TagFilter::parse("b || c").unwrap());
    let filtered = store.cursor(TOPIC, "filtered", tags).unwrap();
    put(&store, &["a", "b"]);
    take(&done).1.into_iter().for_each(|lease| done.ack(lease).unwrap());
    pass(&store);
    assert_eq!(copies(&store), 2, "the cursors share the copies");
    put(&store, &["c"]);
    assert_eq!(take(&done).0, ["c1"]);
    assert_eq!(take(&filtered).0, ["b1", "c1"]);
    assert_eq!(take(&workers(&store)).0, ["c1"]);
    for expected in ["a1", "b1", "c1"] {
        let (jobs, leases) = take(&ordered);
        assert_eq!(jobs, [expected]);
        ordered.ack(leases[0]).unwrap();
    }
    assert_eq!(store.query(TOPIC, "key", &KeyQuery::new()).unwrap().len(), 1);
    assert_eq!(store.bounds(TOPIC, 0).unwrap().unwrap().min.get(), 2);
    assert_eq!(store.topics().unwrap().len(), 2);
}

#[test]
fn moved_jobs_survive_crashes_and_rebuilt_queues() {
    let (disk, store) = new_store(options());
    let cursor = workers(&store);
    one_in_each_state(&store, &cursor);
    pass(&store);
    check_reopened(&open(&Arc::new(disk.kill()), options()).unwrap());
    cursor.close().unwrap();
    store.close().unwrap();
    disk.lose(&Path::new(ROOT).join("consumequeue"));
    check_reopened(&open(&disk, options()).unwrap());
}

#[test]
fn a_backup_has_the_moved_jobs() {
    let (_, store) = new_store(options());
    let cursor = workers(&store);
    one_in_each_state(&store, &cursor);
    pass(&store);
    let (disk, backup) = new_store(options());
    let mut copy = StoreCopy::new(&store, &backup).unwrap();
    while copy.step().unwrap().is_some() {}
    backup.close().unwrap();
    let open_backup = || open(&Arc::new(disk.kill()), options()).unwrap();
    assert_eq!(listed(&open_backup(), JobState::Ready), ["c", "e", "f"]);
    assert_eq!(take(&workers(&open_backup())).0, ["c2", "e2", "f1"]);
    check_reopened(&open_backup());
    let restored = open_backup();
    pass(&restored);
    check_reopened(&restored);
}

/// Seed 13900551. The backup has the first and the last original, and only a copy of the other one.
#[test]
fn a_quota_counts_moved_jobs_whose_originals_a_backup_never_got() {
    let (_, store) = new_store(options());
    let (_, backup) = new_store(options().deliver(false));
    let update = || {
        let mut copy = StoreCopy::new(&store, &backup).unwrap();
        while copy.step().unwrap().is_some() {}
    };
    let _cursor = workers(&store);
    put(&store, &["a"]);
    update();
    put(&store, &["b"]);
    pass(&store);
    put(&store, &["c"]);
    update();
    let bytes = store.topic_usage(Some(TOPIC), 1).unwrap()[0].counted_bytes;
    assert_eq!(backup.topic_usage(Some(TOPIC), 1).unwrap()[0].counted_bytes, bytes);
    backup.set_topic_limits(TOPIC, None, bytes + 1).unwrap();
    let error = backup.append(&Message::new(TOPIC, 0, b"")).unwrap_err();
    assert_eq!((error.kind(), error.topic()), (ErrorKind::Full, Some(TOPIC)));
}

/// Seed 21000059. The queue of the backup ends before the second job, which a worker has taken.
#[test]
fn a_quota_counts_delivered_jobs_after_the_last_original_of_a_backup() {
    let (_, store) = new_store(options());
    let (_, backup) = new_store(options().deliver(false));
    let update = || {
        let mut copy = StoreCopy::new(&store, &backup).unwrap();
        while copy.step().unwrap().is_some() {}
    };
    let cursor = workers(&store);
    put(&store, &["a"]);
    update();
    put(&store, &["b"]);
    pass(&store);
    assert_eq!(take(&cursor).0, ["a1", "b1"]);
    cursor.flush().unwrap();
    update();
    let bytes = store.topic_usage(Some(TOPIC), 1).unwrap()[0].counted_bytes;
    assert_eq!(backup.topic_usage(Some(TOPIC), 1).unwrap()[0].counted_bytes, bytes);
    assert_eq!(workers(&backup).lag().unwrap().bytes, bytes);
}

/// The backup has the original of the first job, and only a copy of the second one.
#[test]
fn a_backup_counts_each_job_once_although_it_lacks_some_originals() {
    let (_, store) = new_store(options());
    workers(&store).close().unwrap();
    let (disk, backup) = new_store(options().deliver(false));
    for job in ["a", "b"] {
        put(&store, &[job]);
        if job == "b" {
            pass(&store);
        }
        let mut copy = StoreCopy::new(&store, &backup).unwrap();
        while copy.step().unwrap().is_some() {}
    }
    backup.close().unwrap();
    let restore = || open(&Arc::new(disk.kill()), options()).unwrap();
    let restored = restore();
    assert_eq!(listed(&restored, JobState::Ready), ["a", "b"]);
    put(&restored, &["c"]);
    assert_eq!(listed(&restored, JobState::Ready), ["a", "b", "c"]);
    assert_eq!(workers(&restore()).purge(JobState::Ready).unwrap(), 2);
    let at = |offset| Seek::Offset { queue: 0, offset: QueueOffset::new(offset) };
    for (seek, jobs) in [
        (Seek::Start, &["a1", "b1"][..]),
        (Seek::Time { time_ms: NOW_MS }, &["a1", "b1"]),
        (at(1), &["b1"]),
        (at(2), &[]),
        (Seek::Time { time_ms: NOW_MS + 1 }, &[]),
        (Seek::End, &[]),
    ] {
        let restored = restore();
        let cursor = workers(&restored);
        cursor.seek(seek).unwrap();
        assert_eq!(take(&cursor).0, jobs);
    }
    let restored = restore();
    let offsets = [(0, QueueOffset::new(1))].into();
    let imported = CursorOffsets { topic: TOPIC.into(), name: "workers".into(), offsets };
    restored.set_cursors(&[imported]).unwrap();
    assert_eq!(take(&workers(&restored)).0, ["b1"]);
}

/// Closes the store, corrupts the copy of a job, and repairs the store.
fn destroy_copy(disk: &Arc<MemDisk>, store: &Store, copy: u64) {
    let batch = store.read(MOVED_TOPIC, 0, QueueOffset::new(copy), ReadLimits::new()).unwrap();
    let position = batch.get(0).unwrap().position().get();
    drop(batch);
    let segment = store.segments().unwrap().into_iter().rfind(|one| one.base.get() <= position);
    let segment = segment.unwrap().path;
    store.close().unwrap();
    let mut bytes = disk.read(&segment).unwrap().unwrap();
    bytes[(position % SEGMENT_BYTES) as usize + 100] ^= 1;
    disk.replace(&segment, &bytes).unwrap();
    let mut verification =
        Verification::on(disk.clone(), fixed_clock(), ROOT, &Options::new()).unwrap();
    verification.run().unwrap();
    RepairPlan::of(&verification).unwrap().apply().unwrap();
}

#[test]
fn a_job_whose_only_copy_is_destroyed_keeps_no_segment() {
    let (disk, store) = new_store(options());
    workers(&store).close().unwrap();
    put(&store, &["a", "b", "c"]);
    pass(&store);
    destroy_copy(&disk, &store, copies(&store) - 2);
    let store = open(&disk, options()).unwrap();
    pass(&store);
    let cursor = workers(&store);
    let deliveries = [(); 3].map(|()| cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap());
    let jobs = deliveries.iter().flatten().map(|job| job.queue_offset().get());
    assert_eq!(Vec::from_iter(jobs), [0, 2]);
    let missed = deliveries.iter().flat_map(|delivery| delivery.missed());
    let missed = missed.map(|range| (range.offsets.start.get(), range.offsets.end.get()));
    assert_eq!(Vec::from_iter(missed), [(1, 2)]);
}

/// A backup has both, as does a store that has not deleted the original yet.
#[test]
fn the_original_of_a_job_is_held_again_if_its_copy_is_destroyed() {
    let (_, store) = new_store(options());
    workers(&store).close().unwrap();
    put(&store, &["a", "b", "c"]);
    let (disk, backup) = new_store(options().deliver(false));
    for _ in 0..2 {
        let mut copy = StoreCopy::new(&store, &backup).unwrap();
        while copy.step().unwrap().is_some() {}
        pass(&store);
    }
    destroy_copy(&disk, &backup, 1);
    let restored = open(&disk, options()).unwrap();
    pass(&restored);
    assert_eq!(take(&workers(&restored)).0, ["a1", "b1", "c1"]);
}

/// Returns the directory of the segment that has a copy.
fn directory_of_copy(store: &Store, copy: u64) -> PathBuf {
    let batch = store.read(MOVED_TOPIC, 0, QueueOffset::new(copy), ReadLimits::new()).unwrap();
    let position = batch.get(0).unwrap().position();
    let segment = store.segments().unwrap().into_iter().rfind(|one| one.base <= position);
    segment.unwrap().path.parent().unwrap().to_owned()
}

/// A segment that was restored in part leaves no gap in the log.
#[test]
fn a_lost_job_returns_with_the_second_of_two_restores() {
    let (disk, store) = new_store(options().directory("/d0").directory("/d1"));
    let back_up = |root: &str| {
        let target = Store::open_on(disk.clone(), fixed_clock(), root, options().deliver(false));
        let target = target.unwrap();
        let mut copy = StoreCopy::new(&store, &target).unwrap();
        while copy.step().unwrap().is_some() {}
        target.close().unwrap();
    };
    workers(&store).close().unwrap();
    put(&store, &["a"]);
    traffic(&store, 3);
    back_up("/old");
    store.trim(Position::new(SEGMENT_BYTES)).unwrap();
    let lost = directory_of_copy(&store, 0);
    traffic(&store, 1);
    back_up("/new");
    store.close().unwrap();
    disk.lose(&lost);

    let store = open(&disk, options().allow_offline(true)).unwrap();
    store.remove_directory(&lost).unwrap();
    let first = store.restore("/old").unwrap();
    assert_eq!((first.segments, first.missing.len()), (1, 1));
    store.trim(Position::new(2 * SEGMENT_BYTES)).unwrap();
    assert_eq!(store.restore("/new").unwrap().missing, []);
    assert_eq!(take(&workers(&store)).0, ["a1"]);
}

/// The rebuilt queue of copies begins with the file of the second copy.
#[test]
fn the_original_of_a_job_is_held_again_if_its_lost_copy_has_no_index_file() {
    let (_, store) = new_store(options());
    let small_files = options().queue_file_size(20).deliver(false);
    let dirs = ["/d0", "/d1", "/d2", "/d3", "/d4", "/d5", "/d6", "/d7"];
    let (disk, backup) = new_store(dirs.into_iter().fold(small_files, Options::directory));
    let back_up = || {
        let mut copy = StoreCopy::new(&store, &backup).unwrap();
        while copy.step().unwrap().is_some() {}
    };
    workers(&store).close().unwrap();
    put(&store, &["a"]);
    traffic(&store, 2);
    put(&store, &["b"]);
    traffic(&store, 1);
    back_up();
    for segments in [1, 2] {
        store.trim(Position::new(segments * SEGMENT_BYTES)).unwrap();
        traffic(&store, 2);
    }
    back_up();
    let lost = directory_of_copy(&backup, 0);
    assert_ne!(lost, directory_of_copy(&backup, 1));
    backup.close().unwrap();
    disk.lose(&lost);
    let reopen = || open(&disk, Options::new().background(false).allow_offline(true)).unwrap();
    let backup = reopen();
    backup.remove_directory(&lost).unwrap();
    backup.close().unwrap();
    disk.lose(&Path::new(ROOT).join("consumequeue"));

    let restored = reopen();
    pass(&restored);
    assert_eq!(take(&workers(&restored)).0, ["a1", "b1"]);
}

#[test]
fn a_seek_by_time_passes_a_destroyed_copy_among_earlier_ones() {
    let (_, store) = new_store(options());
    workers(&store).close().unwrap();
    let (disk, backup) = new_store(options().deliver(false));
    for jobs in [&["a"][..], &["b", "c"]] {
        put(&store, jobs);
        if jobs.len() > 1 {
            pass(&store);
        }
        let mut copy = StoreCopy::new(&store, &backup).unwrap();
        while copy.step().unwrap().is_some() {}
    }
    destroy_copy(&disk, &backup, 1);
    let restored = open(&disk, options()).unwrap();
    let cursor = workers(&restored);
    cursor.seek(Seek::Time { time_ms: NOW_MS + 1 }).unwrap();
    assert!(take(&cursor).0.is_empty());
}

#[test]
fn seeking_keeps_the_moved_jobs_from_its_target_on() {
    let (_, store) = new_store(options());
    let cursor = workers(&store);
    one_in_each_state(&store, &cursor);
    pass(&store);
    for seek in [Seek::Start, Seek::Time { time_ms: 0 }] {
        cursor.seek(seek).unwrap();
        assert_eq!(take(&cursor).0, ["c1", "d1", "e1", "f1"]);
    }
    cursor.close().unwrap();
    let offset = Seek::Offset { queue: 0, offset: QueueOffset::new(4) };
    store.reset_cursor(TOPIC, "workers", offset).unwrap();
    store.copy_cursor(TOPIC, "workers", "twin").unwrap();
    store.delete_cursor(TOPIC, "workers").unwrap();
    pass(&store);
    assert_eq!(take(&store.cursor(TOPIC, "twin", CursorOptions::new()).unwrap()).0, ["e1", "f1"]);
}

#[test]
fn deleting_a_topic_deletes_its_moved_jobs() {
    let (_, store) = new_store(options());
    let cursor = workers(&store);
    one_in_each_state(&store, &cursor);
    pass(&store);
    store.delete_topic(TOPIC, true).unwrap();
    let count = copies(&store);
    pass(&store);
    assert_eq!(copies(&store), count);
    assert!(take(&cursor).0.is_empty());
    assert!(listed(&store, JobState::Dead).is_empty());
}

#[test]
fn a_backlog_is_an_ordinary_full_store() {
    let (_, store) = new_store(options().capacity(4 << 20));
    let cursor = workers(&store);
    let job = Message::new(TOPIC, 0, &[1; 5000]);
    for _ in 0..200 {
        while store.append(&job).is_ok() {}
        assert_eq!(store.append(&job).unwrap_err().kind(), ErrorKind::Full);
        for job in &cursor.poll(ReadLimits::new().max_messages(5), Duration::ZERO).unwrap() {
            cursor.ack(job.lease()).unwrap();
        }
    }
    assert_eq!(copies(&store), 0);
}

/// Each of the two would take the other's records for space that a move frees.
#[test]
fn jobs_and_delayed_messages_that_fill_a_store_together_are_not_rotated() {
    let (_, store) = new_store(options().capacity(4 << 20));
    let _cursor = workers(&store);
    let delayed = Message::new("later", 0, &[1; 6000]).delay(HOUR);
    let job = Message::new(TOPIC, 0, &[1; 4000]);
    while store.append(&delayed).and_then(|_| store.append(&job)).is_ok() {}
    assert!(store.watermarks().unwrap().appended.get() < 8 << 20);
}

#[test]
fn pressure_deletes_no_dead_letter() {
    let (_, store) = new_store(options().capacity(4 << 20));
    let cursor = workers(&store);
    put(&store, &["job"]);
    cursor.dead_letter(take(&cursor).1[0], None).unwrap();
    traffic(&store, 70);
    assert_eq!(listed(&store, JobState::Dead), ["job"]);
}

/// A copy is in a young segment, however old its message is.
#[test]
fn moves_extend_neither_the_retention_of_letters_nor_hold_age() {
    for (hold_hours, dead_hours) in [(5, 5), (20, 9)] {
        let clock = fixed_clock();
        let options = options().retention(10 * HOUR);
        let store = Store::open_on(Arc::new(MemDisk::new()), clock.clone(), ROOT, options).unwrap();
        let hold = CursorOptions::new().hold_age(hold_hours * HOUR);
        let cursor = store.cursor(TOPIC, "workers", hold).unwrap();
        put(&store, &["dead"]);
        cursor.dead_letter(take(&cursor).1[0], None).unwrap();
        put(&store, &["job"]);
        for hours in 1..=11 {
            clock.advance(3_600_000);
            pass(&store);
            let found = [JobState::Ready, JobState::Dead].map(|state| listed(&store, state).len());
            assert_eq!(
                found,
                [hours <= hold_hours, hours <= dead_hours].map(usize::from),
                "{hours}"
            );
        }
        let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
        assert_eq!(delivery.missed().len(), usize::from(hold_hours < 11));
    }
}

#[test]
fn moved_letters_expire_by_the_retention_of_their_topic() {
    let clock = fixed_clock();
    let store = Store::open_on(Arc::new(MemDisk::new()), clock.clone(), ROOT, options()).unwrap();
    let cursor = workers(&store);
    store.set_topic_limits("%DLQ%workers", Some(2 * HOUR), 0).unwrap();
    for job in ["a", "b"] {
        put(&store, &[job]);
        cursor.dead_letter(take(&cursor).1[0], None).unwrap();
        clock.advance(3_600_000);
        pass(&store);
    }
    while store.run(Task::Clean).unwrap() == Next::Again {}
    assert_eq!(listed(&store, JobState::Dead), ["b"]);
}

/// The jobs of such a cursor are not moved.
#[test]
fn a_letter_stops_no_topic_although_its_cursor_has_hold_bytes() {
    let (_, store) = new_store(options().capacity(4 << 20));
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new().hold_bytes(1 << 30)).unwrap();
    put(&store, &["dead"]);
    cursor.dead_letter(take(&cursor).1[0], None).unwrap();
    traffic(&store, 70);
    assert_eq!(listed(&store, JobState::Dead), ["dead"]);
}

#[test]
fn a_letter_is_moved_past_a_backlog() {
    let (_, store) = new_store(options());
    let cursor = workers(&store);
    put(&store, &["dead"]);
    cursor.dead_letter(take(&cursor).1[0], None).unwrap();
    traffic(&store, 2);
    for _ in 0..20 {
        store.append(&Message::new(TOPIC, 0, &[1; 20_000])).unwrap();
    }
    assert!(store.trim(store.watermarks().unwrap().appended).unwrap().get() >= SEGMENT_BYTES);
    assert_eq!((copies(&store), listed(&store, JobState::Dead)), (1, vec!["dead".to_owned()]));
}

/// Keeps the oldest segment: a message with a delay level is never moved.
fn pin_log(store: &Store) {
    let level = [("DELAY", "18"), ("REAL_TOPIC", "later"), ("REAL_QID", "0")];
    store.append(&Message::new("SCHEDULE_TOPIC_XXXX", 17, b"").properties(&level)).unwrap();
}

#[test]
fn jobs_are_not_moved_again_while_nothing_can_be_deleted() {
    let (_, store) = new_store(options());
    let _cursor = workers(&store);
    pin_log(&store);
    put(&store, &["job"]);
    for _ in 0..3 {
        traffic(&store, 2);
        assert_eq!(store.trim(store.watermarks().unwrap().appended).unwrap().get(), 0);
    }
    assert_eq!(copies(&store), 1);
}

#[test]
fn reading_a_copy_skips_no_earlier_job() {
    let (_, store) = new_store(options());
    let cursor = workers(&store);
    pin_log(&store);
    put(&store, &["a"]);
    cursor.ack(take(&cursor).1[0]).unwrap();
    put(&store, &["b"]);
    traffic(&store, 2);
    store.trim(store.watermarks().unwrap().appended).unwrap();
    assert_eq!(copies(&store), 1);
    cursor.seek(Seek::Start).unwrap();
    assert_eq!(take(&cursor).0, ["a1", "b1"]);
    assert_eq!(listed(&store, JobState::Running), ["a", "b"]);
}

#[test]
fn a_corrupt_job_is_moved_as_it_is() {
    let (disk, store) = new_store(options());
    let _cursor = workers(&store);
    let job = store.append(&Message::new(TOPIC, 0, b"job")).unwrap();
    store.wait_indexed().unwrap();
    // The length of the body.
    disk.flip(&store.segments().unwrap()[0].path, job.position.get() + 85, 1).unwrap();
    pass(&store);
    assert_eq!(store.job_counts(TOPIC, "workers").unwrap().ready, 1);
}

#[test]
fn a_job_with_a_corrupt_header_stops_no_topic() {
    let (disk, store) = new_store(options().capacity(4 << 20));
    let _cursor = workers(&store);
    let other = store.cursor("intact", "workers", CursorOptions::new()).unwrap();
    let job = store.append(&Message::new(TOPIC, 0, b"job")).unwrap();
    store.append(&Message::new("intact", 0, b"job")).unwrap();
    store.wait_indexed().unwrap();
    // The position in the header, which a read compares with the index entry.
    disk.flip(&store.segments().unwrap()[0].path, job.position.get() + 35, 1).unwrap();
    let read = store.read(TOPIC, 0, QueueOffset::ZERO, ReadLimits::new());
    assert_eq!(read.err().map(|error| error.kind()), Some(ErrorKind::Corrupt));
    let message = Message::new("other", 0, &[1; 20_000]);
    let error = (0..300).find_map(|_| store.append(&message).err());
    assert!(error.is_none(), "{error:?}");
    assert_eq!(store.job_counts(TOPIC, "workers").unwrap().ready, 1);
    assert_eq!(take(&other).0, ["job1"]);
}

/// Appends the longest job that the store accepts, and returns its record.
fn put_longest(store: &Store) -> Vec<u8> {
    let body = vec![1; SEGMENT_BYTES as usize];
    let put = |len| store.append(&Message::new(TOPIC, 0, &body[..len])).ok();
    let job = (0..body.len()).rev().find_map(put).unwrap();
    store.get(job.position).unwrap().to_vec()
}

#[test]
fn a_job_that_fills_a_segment_is_moved() {
    let (disk, store) = new_store(options().record_checksum(false));
    workers(&store).close().unwrap();
    let record = put_longest(&store);
    store.close().unwrap();
    // The checksum makes the copy longer than it would have been at first.
    let store = open(&disk, options().record_checksum(true).capacity(4 << 20)).unwrap();
    traffic(&store, 150);
    assert!(copies(&store) >= 2, "the copy is moved too");
    let cursor = workers(&store);
    let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
    let job = delivery.iter().next().unwrap();
    assert!(job.bytes() == record);
}

/// Either its letter fits, or it stands for that.
#[test]
fn a_dead_job_that_fills_a_segment_is_moved() {
    let (_, store) = new_store(options());
    let cursor = workers(&store);
    put_longest(&store);
    cursor.dead_letter(take(&cursor).1[0], None).unwrap();
    traffic(&store, 3);
    pass(&store);
    assert_eq!(cursor.redrive(None).unwrap(), 1);
    assert_eq!(take(&cursor).1.len(), 1);
}

#[test]
fn a_store_with_shorter_segments_gets_no_job_that_it_could_not_move() {
    let (_, source) = new_store(options().segment_size(2 * SEGMENT_BYTES));
    source.append(&Message::new(TOPIC, 0, &vec![1; SEGMENT_BYTES as usize - 250])).unwrap();
    let (_, target) = new_store(options());
    let error = StoreCopy::new(&source, &target).unwrap().step().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TooLarge);
}

fn reserved_bytes(disk: &MemDisk) -> u64 {
    let stat = disk.stat(&Path::new(ROOT).join(".spanlog/reserve-segment")).unwrap();
    stat.map_or(0, |stat| stat.len)
}

/// Appends until the last of so many segments has little room left.
fn fill_segments(store: &Store, segments: u64) {
    let message = Message::new("other", 0, &[1; 1000]);
    while store.append(&message).unwrap().end.get() < segments * SEGMENT_BYTES - 1500 {}
}

/// Opens the store after a kill, on a disk of which another program has taken the rest.
fn reopen_when_full(disk: &MemDisk) -> Store {
    let disk = Arc::new(disk.kill());
    disk.set_capacity(Path::new("/"), disk.space(Path::new("/")).unwrap().used);
    open(&disk, options()).unwrap()
}

/// The copies of a segment that is full of jobs take more than one, and those of short jobs three.
#[test]
fn jobs_can_move_although_another_program_has_filled_the_disk() {
    for (count, len, segments) in [(1, 2000, 4), (50, 2000, 4), (700, 1, 8)] {
        for closes in [false, true] {
            let (disk, store) = new_store(options().queue_file_size(20_000));
            workers(&store).close().unwrap();
            for _ in 0..count {
                store.append(&Message::new(TOPIC, 0, &vec![1; len])).unwrap();
            }
            fill_segments(&store, segments);
            if closes {
                store.close().unwrap();
            } else {
                store.run(Task::Clean).unwrap();
            }
            let store = reopen_when_full(&disk);
            let deleted = store.clean(Some(Duration::ZERO)).unwrap();
            assert!(deleted.len() >= 3, "{count} {closes}: {deleted:?}");
            assert_eq!(store.job_counts(TOPIC, "workers").unwrap().ready, count);
        }
    }
}

#[test]
fn a_dead_letter_can_move_although_another_program_has_filled_the_disk() {
    let (disk, store) = new_store(options());
    let cursor = workers(&store);
    store.append(&Message::new(TOPIC, 0, &[1; 2000])).unwrap();
    cursor.dead_letter(take(&cursor).1[0], None).unwrap();
    fill_segments(&store, 4);
    store.close().unwrap();
    let store = reopen_when_full(&disk);
    assert!(store.trim(store.watermarks().unwrap().appended).unwrap().get() > 0);
    assert_eq!(listed(&store, JobState::Dead).len(), 1);
}

/// The backlog could not move while there was space.
#[test]
fn the_rest_of_a_backlog_can_move_on_a_full_disk() {
    let (disk, store) = new_store(options());
    workers(&store).close().unwrap();
    for _ in 0..100 {
        store.append(&Message::new(TOPIC, 0, &[1; 2000])).unwrap();
    }
    fill_segments(&store, 4);
    store.close().unwrap();
    assert!(reserved_bytes(&disk) < 2 * SEGMENT_BYTES);
    let store = reopen_when_full(&disk);
    let cursor = workers(&store);
    let mut leases = Vec::new();
    while leases.len() < 100 {
        leases.extend(take(&cursor).1);
    }
    leases[1..].iter().for_each(|&lease| cursor.ack(lease).unwrap());
    assert!(store.clean(Some(Duration::ZERO)).unwrap().len() >= 3);
}

#[test]
fn space_is_reserved_only_for_jobs_that_wait_for_a_whole_round() {
    let disk = Arc::new(MemDisk::new());
    let clock = fixed_clock();
    let store = Store::open_on(disk.clone(), Arc::clone(&clock), ROOT, options()).unwrap();
    let cursor = workers(&store);
    let is_reserved = || {
        clock.advance(60_000);
        store.run(Task::Clean).unwrap();
        reserved_bytes(&disk) > 0
    };
    assert!(!is_reserved());
    for rounds in [1, 1, 1, 2, 1] {
        put(&store, &["a"]);
        traffic(&store, 1);
        store.append(&Message::new("other", 0, &[1; 20_000])).unwrap();
        for round in 0..rounds {
            assert_eq!(is_reserved(), round > 0);
        }
        cursor.ack(take(&cursor).1[0]).unwrap();
        assert!(!is_reserved());
    }
}

#[test]
fn a_small_store_has_a_small_reserve() {
    let options = options().segment_size(1 << 30).directory("/one").directory("/two");
    let (disk, store) = new_store(options);
    workers(&store).close().unwrap();
    put(&store, &["a"]);
    let first = store.segments().unwrap()[0].path.parent().unwrap().to_owned();
    store.drain(&first).unwrap();
    put(&store, &["b"]);
    store.close().unwrap();
    assert!((1..20 << 20).contains(&reserved_bytes(&disk)), "{}", reserved_bytes(&disk));
}

#[test]
fn a_backup_reserves_no_segment() {
    let (backup_disk, backup) = new_store(options().deliver(false));
    let (_, store) = new_store(options());
    workers(&store).close().unwrap();
    put(&store, &["a"]);
    traffic(&store, 3);
    let mut copy = StoreCopy::new(&store, &backup).unwrap();
    while copy.step().unwrap().is_some() {}
    drop(copy);
    backup.close().unwrap();
    assert_eq!(reserved_bytes(&backup_disk), 0);
}

/// The offsets come from a broker, which cannot have delivered the moved job.
#[test]
fn imported_offsets_keep_a_moved_job() {
    let (disk, store) = new_store(options());
    workers(&store).close().unwrap();
    put(&store, &["a"]);
    pass(&store);
    put(&store, &["b", "c"]);
    let offsets = [(0, QueueOffset::new(2))].into();
    let imported = CursorOffsets { topic: TOPIC.into(), name: "workers".into(), offsets };
    store.set_cursors(&[imported]).unwrap();
    let store = open(&Arc::new(disk.kill()), options()).unwrap();
    assert_eq!(take(&workers(&store)).0, ["a1", "c1"]);
}

/// Regression test: the cursor seemed to be past the end of its queue, which the backup lacks.
#[test]
fn a_backup_with_only_the_copy_of_a_running_job_is_sound() {
    let (_, store) = new_store(options());
    let cursor = workers(&store);
    put(&store, &["a"]);
    assert_eq!(take(&cursor).0, ["a1"]);
    pass(&store);
    let (disk, backup) = new_store(options().deliver(false));
    let mut copy = StoreCopy::new(&store, &backup).unwrap();
    while copy.step().unwrap().is_some() {}
    drop(copy);
    backup.close().unwrap();
    let mut verification = Verification::on(disk, fixed_clock(), ROOT, &Options::new()).unwrap();
    verification.run().unwrap();
    assert!(verification.is_sound(), "{:?}", verification.findings());
}

/// Has cleaning delete all that it can, for as long as the store runs.
fn force_cleaning(store: &Store) {
    let free_bytes = (64 << 20) - 1;
    let thresholds = Thresholds::new().clean_free_bytes(free_bytes).force_free_bytes(free_bytes);
    store.configure(&Options::new().capacity(64 << 20).thresholds(thresholds)).unwrap();
}

/// Returns false if cleaning does not come to an end.
fn cleaning_ends(store: &Store) -> bool {
    (0..100).any(|_| store.run(Task::Clean).unwrap() != Next::Again)
}

/// Seed 18001560. With one of these lengths, two copies seem to fit into a segment, but do not.
#[test]
fn a_full_store_does_not_move_its_copies_for_ever() {
    for has_delayed in [false, true] {
        for len in (32_420..32_460).step_by(4) {
            let (_, store) = new_store(options());
            let cursor = workers(&store);
            if has_delayed {
                store.append(&Message::new("later", 0, b"").delay(HOUR)).unwrap();
            }
            for _ in 0..2 {
                store.append(&Message::new(TOPIC, 0, &vec![1; len])).unwrap();
                traffic(&store, 1);
            }
            force_cleaning(&store);
            assert!(cleaning_ends(&store), "{len}");
            assert!((2..=6).contains(&copies(&store)), "{len}");
            assert_eq!(take(&cursor).0.len(), 2);
        }
    }
}

/// Seed 18002754. A copy that is not indexed yet was taken for lost.
#[test]
fn a_job_gets_no_further_attempt_just_after_a_move() {
    for steps in 1..4 {
        let (_, store) = new_store(options());
        let cursor = store.cursor(TOPIC, "workers", CursorOptions::new().max_attempts(1)).unwrap();
        put(&store, &["a"]);
        cursor.nack(take(&cursor).1[0], Duration::ZERO, None).unwrap();
        pass(&store);
        traffic(&store, 3);
        force_cleaning(&store);
        for _ in 0..steps {
            store.run(Task::Clean).unwrap();
        }
        assert_eq!(take(&cursor).0, [""; 0]);
        assert_eq!(listed(&store, JobState::Dead), ["a"]);
    }
}
