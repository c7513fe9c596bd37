//! The retention and the quota of topics.

use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::jobs::JobState;
use spanlog::read::KeyQuery;
use spanlog::repair::StoreCopy;
use spanlog::report::Reason;
use spanlog::{
    CursorOptions, Durability, ErrorKind, Message, Options, ReadLimits, Receipt, Result, Store,
};
use spanlog_tests::small_store::{NOW_MS, ROOT, bare_options, files, open, open_at};

const MINUTE: Duration = Duration::from_secs(60);
const BODY: &[u8] = &[7; 800];

/// Room for three messages with that body, also if they are parked.
const QUOTA: u64 = 3500;

fn new_store(options: Options) -> (Arc<MemDisk>, Arc<Clock>, Store) {
    let disk = Arc::new(MemDisk::new());
    let clock = Arc::new(Clock::manual(NOW_MS));
    let store = Store::open_on(disk.clone(), Arc::clone(&clock), ROOT, options).unwrap();
    (disk, clock, store)
}

fn put(store: &Store, topic: &str) -> Result<Receipt> {
    store.append(&Message::new(topic, 0, BODY).keys(&["key"]))
}

/// Appends until the quota refuses, and returns the number of messages.
fn fill(store: &Store, topic: &str) -> usize {
    for count in 0..100 {
        if let Err(error) = put(store, topic) {
            assert_eq!((error.kind(), error.topic()), (ErrorKind::Full, Some(topic)), "{error}");
            return count;
        }
    }
    panic!("topic {topic} has no quota");
}

fn first(store: &Store, topic: &str) -> u64 {
    store.bounds(topic, 0).unwrap().unwrap().min.get()
}

#[test]
fn a_quota_refuses_only_its_topic_and_deletes_nothing() {
    let (_, _, store) = new_store(bare_options());
    put(&store, "quiet").unwrap();
    store.set_topic_limits("noisy", None, QUOTA).unwrap();
    assert_eq!(fill(&store, "noisy"), 3);
    let error = put(&store, "noisy").unwrap_err();
    let bytes = store.topic_usage(Some("noisy"), 1).unwrap()[0].counted_bytes;
    assert!(error.message().starts_with(&format!("topic noisy has {bytes} bytes")), "{error}");
    assert_eq!(error.limit(), Some(QUOTA));
    assert!(store.wait_space(Duration::ZERO).unwrap() && !store.metrics().unwrap().is_full);
    put(&store, "quiet").unwrap();
    assert_eq!(first(&store, "quiet"), 0);
}

#[test]
fn a_topic_gets_below_its_quota_by_any_deletion() {
    let (_, _, store) = new_store(bare_options());
    store.set_topic_limits("noisy", None, QUOTA).unwrap();
    fill(&store, "noisy");
    store.delete_topic("noisy", false).unwrap();
    assert_eq!(fill(&store, "noisy"), 3);
    (0..8).for_each(|_| assert!(put(&store, "quiet").is_ok()));
    store.trim(store.watermarks().unwrap().appended).unwrap();
    assert_eq!(fill(&store, "noisy"), 3);
}

#[test]
fn a_batch_is_refused_as_a_whole_and_a_duplicate_never() {
    let (_, _, store) = new_store(bare_options());
    store.set_topic_limits("noisy", None, QUOTA).unwrap();
    let message = Message::new("noisy", 0, BODY);
    store.append(&message.clone().id("first")).unwrap();
    assert!(store.append_many(&vec![message.clone(); 3]).unwrap_err().topic().is_some());
    assert_eq!(fill(&store, "noisy"), 2);
    assert!(store.append(&message.clone().id("first")).unwrap().is_duplicate);
    // A refused id is not remembered.
    store.append(&message.clone().id("second")).unwrap_err();
    store.set_topic_limits("noisy", None, 0).unwrap();
    assert!(!store.append(&message.id("second")).unwrap().is_duplicate);
}

#[test]
fn parked_messages_count_and_are_published_above_the_quota() {
    let (disk, clock, store) = new_store(bare_options());
    store.set_topic_limits("noisy", None, QUOTA).unwrap();
    let message = Message::new("noisy", 0, BODY);
    let later = message.clone().delay(MINUTE);
    store.append(&later).unwrap();
    store.append(&later.clone().keys(&["canceled"])).unwrap();
    let id = store.prepare(&message).unwrap();
    assert!(store.append(&later).unwrap_err().topic().is_some());
    assert!(store.prepare(&message).unwrap_err().topic().is_some());
    assert_eq!(fill(&open(&Arc::new(disk.kill()), bare_options()).unwrap(), "noisy"), 0);
    store.cancel("noisy", "canceled").unwrap();
    assert_eq!(fill(&store, "noisy"), 1);

    store.set_topic_limits("noisy", None, 1).unwrap();
    store.commit(&id).unwrap();
    clock.advance(120_000);
    while store.run(Task::Deliver).unwrap() == Next::Again {}
    assert_eq!(store.bounds("noisy", 0).unwrap().unwrap().max.get(), 3);
}

#[test]
fn failing_and_sending_back_are_never_refused() {
    let (_, _, store) = new_store(bare_options());
    store.set_topic_limits("jobs", None, QUOTA).unwrap();
    let error = store.set_topic_limits("%DLQ%workers", None, 1).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    let cursor = store.cursor("jobs", "workers", CursorOptions::new().max_attempts(1)).unwrap();
    (0..2).for_each(|_| assert!(put(&store, "jobs").is_ok()));
    for job in &cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap() {
        cursor.dead_letter(job.lease(), None).unwrap();
    }
    assert_eq!(store.redrive("jobs", "workers", None).unwrap(), 2);
    assert_eq!(fill(&store, "jobs"), 0);
}

/// Pressure deletes no dead letter, so failing jobs would fill the store for all topics.
#[test]
fn dead_letters_count_against_the_topic_of_their_jobs() {
    let (_, _, store) = new_store(bare_options());
    // Both have their letters in one topic.
    for topic in ["jobs", "others"] {
        store.set_topic_limits(topic, Some(Duration::ZERO), QUOTA).unwrap();
        let cursor = store.cursor(topic, "workers", CursorOptions::new()).unwrap();
        assert_eq!(fill(&store, topic), 3);
        for job in &cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap() {
            cursor.dead_letter(job.lease(), None).unwrap();
        }
        assert_eq!(fill(&store, topic), 0);
    }
    let counted = || store.topic_usage(Some("jobs"), 1).unwrap()[0].counted_bytes;
    let before = counted();
    assert!(before > 2400, "{before}");
    let end = store.watermarks().unwrap().appended;
    (0..40).for_each(|_| assert!(put(&store, "quiet").is_ok()));
    assert!(store.trim(store.watermarks().unwrap().appended).unwrap() > end);
    assert_eq!((counted(), fill(&store, "jobs")), (before, 0));
    assert_eq!(store.purge("jobs", "workers", JobState::Dead).unwrap(), 3);
    assert_eq!((fill(&store, "jobs"), fill(&store, "others")), (3, 0));
}

/// The last segment is never deleted, and refused appends cannot fill it.
#[test]
fn the_retention_of_the_store_makes_room_in_the_last_segment() {
    let (_, clock, store) = new_store(bare_options().segment_size(1 << 20).retention(MINUTE));
    store.set_topic_limits("noisy", None, QUOTA).unwrap();
    assert_eq!(fill(&store, "noisy"), 3);
    clock.advance(60_000);
    assert_eq!(store.topic_usage(Some("noisy"), 1).unwrap()[0].counted_bytes, 0);
    put(&store, "noisy").unwrap();
    store.configure(&Options::new().retention(Duration::MAX)).unwrap();
    assert_eq!(fill(&store, "noisy"), 0);
}

/// After `Full`, a producer would try again for ever.
#[test]
fn an_append_above_the_whole_quota_is_too_large() {
    let (_, _, store) = new_store(bare_options().segment_size(1 << 20));
    store.set_topic_limits("noisy", None, QUOTA).unwrap();
    let error = store.append_many(&vec![Message::new("noisy", 0, BODY); 5]).unwrap_err();
    assert_eq!((error.kind(), error.limit()), (ErrorKind::TooLarge, Some(QUOTA)));
    assert_eq!(fill(&store, "noisy"), 3);
}

/// It takes locks that other topics need.
#[test]
fn a_costly_measurement_is_not_repeated_for_each_append() {
    let (_, clock, store) = new_store(bare_options().segment_size(1 << 20));
    let cursor = store.cursor("jobs", "workers", CursorOptions::new().max_pending(2000)).unwrap();
    let message = Message::new("jobs", 0, b"");
    let batch = store.append_many(&vec![message.clone(); 1100]).unwrap();
    store.set_topic_limits("jobs", Some(Duration::ZERO), batch.end - batch.position).unwrap();
    let jobs = cursor.poll(ReadLimits::new().max_messages(1100), Duration::ZERO).unwrap();
    assert_eq!(jobs.len(), 1100);
    let mut leases = jobs.iter().map(|job| job.lease());
    cursor.ack(leases.next().unwrap()).unwrap();
    store.append(&message).unwrap();
    cursor.ack(leases.next().unwrap()).unwrap();
    assert_eq!(store.append(&message).unwrap_err().topic(), Some("jobs"));
    clock.advance(100);
    store.append(&message).unwrap();
}

#[test]
fn a_copy_has_the_limits_of_its_source_while_it_stays_open() {
    let (_, _, store) = new_store(bare_options());
    put(&store, "quiet").unwrap();
    store.set_topic_limits("noisy", None, QUOTA).unwrap();
    let (_, _, target) = new_store(bare_options());
    let mut copy = StoreCopy::new(&store, &target).unwrap();
    while copy.step().unwrap().is_some() {}
    assert_eq!(fill(&target, "noisy"), 3);
}

/// Otherwise each queue that ever had a retention would stay in the journal.
#[test]
fn expired_messages_are_forgotten_with_their_segments_or_their_topic() {
    let (disk, _, store) = new_store(bare_options());
    let names = |topic: &str| {
        let file = disk.read(&Path::new(ROOT).join(".spanlog/expired")).unwrap().unwrap();
        file.windows(topic.len()).any(|bytes| bytes == topic.as_bytes())
    };
    for topic in ["early", "quiet", "later", "gone"] {
        (0..9).for_each(|_| assert!(put(&store, topic).is_ok()));
    }
    for topic in ["early", "later", "gone"] {
        store.set_topic_limits(topic, Some(Duration::ZERO), 0).unwrap();
    }
    store.clean(None).unwrap();
    assert!(names("early") && names("later") && names("gone"));
    store.trim(store.segments().unwrap()[3].base).unwrap();
    store.run(Task::Clean).unwrap();
    assert!(!names("early") && names("later") && names("gone"));
    store.delete_topic("gone", false).unwrap();
    assert!(names("later") && !names("gone"));
    store.close().unwrap();
    let store = open(&disk, bare_options()).unwrap();
    assert!(!names("early"));
    assert_eq!((first(&store, "early"), first(&store, "later")), (9, 9));
}

/// The forgotten job keeps the later messages readable, but they do not count.
#[test]
fn with_a_short_retention_a_quota_limits_unfinished_jobs() {
    let (_, _, store) = new_store(bare_options());
    store.set_topic_limits("jobs", Some(Duration::ZERO), QUOTA).unwrap();
    let cursor = store.cursor("jobs", "workers", CursorOptions::new()).unwrap();
    assert_eq!(fill(&store, "jobs"), 3);
    let mut forgotten = None;
    for _ in 0..5 {
        for job in &cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap() {
            if *forgotten.get_or_insert(job.lease()) != job.lease() {
                cursor.ack(job.lease()).unwrap();
            }
        }
        assert_eq!(fill(&store, "jobs"), 2);
        store.clean(None).unwrap();
    }
    let counts = store.job_counts("jobs", "workers").unwrap();
    assert_eq!((counts.running, counts.ready), (1, 2));
    cursor.ack(forgotten.unwrap()).unwrap();
    store.clean(None).unwrap();
    assert_eq!(first(&store, "jobs"), 11);
}

/// Long queues are summed up by blocks.
#[test]
fn a_quota_stays_exact_while_thousands_of_messages_come_and_go() {
    let (_, clock, store) = new_store(bare_options().segment_size(1 << 20).queue_file_size(20_000));
    let message = Message::new("noisy", 0, b"");
    let receipt = store.append(&message).unwrap();
    store.set_topic_limits("noisy", Some(MINUTE), 1500 * (receipt.end - receipt.position)).unwrap();
    store.append_many(&vec![message.clone(); 299]).unwrap();
    for round in 1..10 {
        clock.advance(12_000);
        store.append_many(&vec![message.clone(); 300]).unwrap();
        if round >= 4 {
            store.append(&message).unwrap_err();
        }
        store.run(Task::Clean).unwrap();
    }
}

#[test]
fn threads_do_not_exceed_a_quota_together() {
    let (_, _, store) = new_store(bare_options().durability(Durability::Group));
    store.set_topic_limits("noisy", None, 10 * QUOTA).unwrap();
    thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(|| fill(&store, "noisy")))));
    let bytes = store.topic_usage(None, 1).unwrap()[0].bytes;
    assert!((10 * QUOTA - 1000..=10 * QUOTA).contains(&bytes), "{bytes}");
}

#[test]
fn expired_messages_are_not_returned_but_their_ids_count() {
    let (disk, clock, store) = new_store(bare_options());
    put(&store, "quiet").unwrap();
    store.set_topic_limits("brief", Some(MINUTE), 0).unwrap();
    let message = Message::new("brief", 0, BODY).keys(&["key"]).id("old");
    store.append(&message).unwrap();
    clock.advance(30_000);
    put(&store, "brief").unwrap();
    let reader = open(&disk, bare_options().read_only(true)).unwrap();
    store.run(Task::Clean).unwrap();
    assert_eq!(first(&store, "brief"), 0);
    clock.advance(30_000);
    store.run(Task::Clean).unwrap();
    assert!(reader.refresh().unwrap());
    for store in [&store, &reader] {
        assert_eq!((first(store, "brief"), first(store, "quiet")), (1, 0));
        assert_eq!(store.query("brief", "key", &KeyQuery::new()).unwrap().len(), 1);
        assert!(store.find_by_id("brief", "old").unwrap().is_empty());
    }
    clock.advance(30_000);
    store.run(Task::Clean).unwrap();
    assert_eq!(first(&store, "brief"), 2);
    assert_eq!(store.topics().unwrap(), ["brief", "quiet"]);
    store.close().unwrap();
    assert!(open(&disk, bare_options()).unwrap().append(&message).unwrap().is_duplicate);
}

#[test]
fn limits_and_expiry_survive_a_crash_a_rebuild_and_a_backup() {
    let (disk, clock, store) = new_store(bare_options());
    put(&store, "quiet").unwrap();
    store.set_topic_limits("brief", Some(MINUTE), QUOTA).unwrap();
    fill(&store, "brief");
    clock.advance(60_000);
    store.clean(None).unwrap();
    // Expired messages do not return with a longer retention.
    store.set_topic_limits("brief", None, QUOTA).unwrap();
    put(&store, "brief").unwrap();
    store.flush().unwrap();

    let rebuilt = disk.kill();
    for (path, _) in files(&rebuilt, &Path::new(ROOT).join("consumequeue")) {
        rebuilt.remove(&path).unwrap();
    }
    rebuilt.remove(&Path::new(ROOT).join(".spanlog/expired")).unwrap();
    let backup = Arc::new(MemDisk::new());
    let target = open(&backup, bare_options()).unwrap();
    let mut copy = StoreCopy::new(&store, &target).unwrap();
    while copy.step().unwrap().is_some() {}
    drop(copy);
    target.close().unwrap();
    for disk in [disk.crash(&mut || false), rebuilt, backup.kill()].map(Arc::new) {
        let store = open(&disk, bare_options()).unwrap();
        assert_eq!(first(&store, "brief"), 3);
        assert_eq!(first(&open(&disk, bare_options().read_only(true)).unwrap(), "brief"), 3);
        assert_eq!(fill(&store, "brief"), 2);
    }
}

#[test]
fn the_oldest_segments_are_deleted_once_they_have_only_expired_messages() {
    let (_, clock, store) = new_store(bare_options());
    store.set_topic_limits("brief", Some(MINUTE), 0).unwrap();
    let mut kept = None;
    for topic in [["brief"; 9], ["quiet"; 9], ["brief"; 9]].concat() {
        let receipt = put(&store, topic).unwrap();
        kept = kept.or((topic == "quiet").then_some(receipt.position.get()));
    }
    clock.advance(60_000);
    let plan = store.clean_round(None, 100).unwrap();
    assert_eq!(plan.decisions[0].reason, Reason::TopicsExpired);
    assert_eq!(store.watermarks().unwrap().start.get(), kept.unwrap() / 4096 * 4096);
    assert_eq!((first(&store, "brief"), first(&store, "quiet")), (18, 0));
}

#[test]
fn a_wrong_clock_neither_causes_nor_stops_expiry() {
    const YEAR_MS: i64 = 365 * 86_400_000;
    let (disk, clock, store) = new_store(bare_options());
    store.set_topic_limits("brief", Some(MINUTE), 0).unwrap();
    put(&store, "brief").unwrap();
    let jumped = open_at(&Arc::new(disk.kill()), bare_options(), NOW_MS + 2 * YEAR_MS).unwrap();
    clock.set(NOW_MS + 3_600_000);
    for store in [&store, &jumped] {
        store.clean(None).unwrap();
        assert_eq!(first(store, "brief"), 0);
    }
    put(&store, "brief").unwrap();
    clock.set(NOW_MS);
    put(&store, "brief").unwrap();
    clock.advance(60_000);
    store.clean(None).unwrap();
    assert_eq!(first(&store, "brief"), 3);
}

/// The file for read-only stores loses the entry of one topic, and has no room to be replaced.
#[test]
fn expired_messages_do_not_return_on_a_full_disk() {
    let (disk, clock, store) = new_store(bare_options());
    for topic in ["early", "late"] {
        store.set_topic_limits(topic, Some(Duration::ZERO), 0).unwrap();
    }
    put(&store, "early").unwrap();
    for _ in 0..2 {
        store.append(&Message::new("other", 0, &[0; 3000])).unwrap();
    }
    let late = put(&store, "late").unwrap();
    store.clean(None).unwrap();
    assert!(store.trim(late.position).unwrap().get() > 0);
    disk.set_capacity(Path::new("/"), disk.space(Path::new("/")).unwrap().used);
    clock.advance(60_000);
    store.run(Task::Clean).unwrap();
    assert_eq!(first(&open(&disk, bare_options().read_only(true)).unwrap(), "late"), 1);
}

/// Cleaning does not run while the clock is wrong, so it sees no step.
#[test]
fn a_message_that_was_stored_with_a_slow_clock_keeps_its_age() {
    for (wrong_ms, idle_ms) in [(NOW_MS - 3_600_000, 0), (1000, 0), (1000, 3_600_000)] {
        let (_, clock, store) = new_store(bare_options());
        store.set_topic_limits("brief", Some(MINUTE), 0).unwrap();
        clock.advance(120_000);
        put(&store, "other").unwrap();
        clock.advance(idle_ms);
        let now_ms = clock.now_ms();
        clock.set(wrong_ms);
        put(&store, "brief").unwrap();
        clock.set(now_ms);
        for is_expired in [false, false, true] {
            store.clean(None).unwrap();
            assert_eq!(first(&store, "brief"), u64::from(is_expired), "stored at {wrong_ms}");
            // It begins a segment, so a padding follows the message.
            store.append(&Message::new("other", 0, &[0; 3700])).unwrap();
            clock.advance(40_000);
        }
    }
}

/// No task runs while the clock is wrong, and no other record dates the message.
#[test]
fn a_message_of_1970_keeps_its_age_from_when_it_is_found() {
    for other_ms in [None, Some(NOW_MS), Some(2 * NOW_MS)] {
        let (_, clock, store) = new_store(bare_options());
        store.set_topic_limits("brief", Some(MINUTE), 0).unwrap();
        clock.advance(120_000);
        let now_ms = clock.now_ms();
        if let Some(other_ms) = other_ms {
            clock.set(other_ms);
            put(&store, "other").unwrap();
        }
        clock.set(1000);
        put(&store, "brief").unwrap();
        clock.set(now_ms);
        for is_expired in [false, false, true] {
            store.clean(None).unwrap();
            assert_eq!(first(&store, "brief"), u64::from(is_expired), "after {other_ms:?}");
            clock.advance(40_000);
        }
    }
}

#[test]
fn an_implausibly_old_message_ages_from_the_opening_without_skipped_time() {
    let (disk, clock, store) = new_store(bare_options());
    put(&store, "brief").unwrap();
    store.close().unwrap();
    clock.set(2 * NOW_MS);
    let store = Store::open_on(disk, Arc::clone(&clock), ROOT, bare_options()).unwrap();
    clock.advance(40_000);
    clock.skip(3_600_000);
    store.set_topic_limits("brief", Some(MINUTE), 0).unwrap();
    for is_expired in [false, true] {
        store.clean(None).unwrap();
        assert_eq!(first(&store, "brief"), u64::from(is_expired));
        clock.advance(40_000);
    }
}

/// The store remembers the first correction of the clock, but is killed before the second one.
#[test]
fn a_message_keeps_its_age_if_the_clock_restarts_twice() {
    let (disk, clock, store) = new_store(bare_options());
    store.set_topic_limits("brief", Some(MINUTE), 0).unwrap();
    clock.set(1000);
    put(&store, "other").unwrap();
    clock.advance(600_000);
    store.clean(None).unwrap();
    clock.set(NOW_MS);
    store.clean(None).unwrap();
    store.run(Task::Checkpoint).unwrap();
    clock.set(1000);
    put(&store, "brief").unwrap();
    let store = open_at(&Arc::new(disk.kill()), bare_options(), NOW_MS + 1000).unwrap();
    store.clean(None).unwrap();
    assert_eq!(first(&store, "brief"), 0);
}

#[test]
fn messages_after_a_truncation_have_not_expired() {
    let (disk, _, store) = new_store(bare_options());
    let end = put(&store, "brief").unwrap().end;
    put(&store, "brief").unwrap();
    store.set_topic_limits("brief", Some(Duration::ZERO), 0).unwrap();
    store.clean(None).unwrap();
    store.set_topic_limits("brief", None, 0).unwrap();
    let segment = store.segments().unwrap().remove(0).path;
    store.close().unwrap();
    let mut bytes = disk.read(&segment).unwrap().unwrap();
    bytes[end.get() as usize + 100] ^= 1;
    disk.replace(&segment, &bytes).unwrap();
    for name in ["queues", "marks"] {
        disk.remove(&Path::new(ROOT).join(".spanlog").join(name)).unwrap();
    }
    let truncating = bare_options().on_damage(spanlog::config::OnDamage::Truncate);
    let store = open(&disk, truncating).unwrap();
    assert_eq!(store.watermarks().unwrap().appended, end);
    let offset = put(&store, "brief").unwrap().queue_offset.get();
    assert!(first(&open(&disk, bare_options().read_only(true)).unwrap(), "brief") <= offset);
    store.close().unwrap();
    assert!(first(&open(&disk, bare_options()).unwrap(), "brief") <= offset);
}

#[test]
fn the_metrics_have_the_largest_topics_and_those_near_their_quotas() {
    let (_, _, store) = new_store(bare_options().segment_size(1 << 20));
    for number in 0..60 {
        let topic = format!("topic{number}");
        store.set_topic_limits(&topic, None, if number == 0 { 200 } else { 1 << 20 }).unwrap();
        store.append(&Message::new(&topic, 0, &BODY[..10 * number])).unwrap();
    }
    let _cursor = store.cursor("topic59", "idle", CursorOptions::new()).unwrap();
    store.append(&Message::new("topic0", 0, b"")).unwrap_err();
    let metrics = store.metrics().unwrap();
    assert_eq!((metrics.topics.len(), metrics.quota_refusals, metrics.refused_appends), (40, 1, 0));
    let largest = &metrics.topics[0];
    assert_eq!((largest.held_by.as_deref(), largest.held_bytes), (Some("idle"), largest.bytes));
    let text = metrics.metrics_text();
    let quota = "spanlog_topic_quota_bytes{topic=\"topic0\"} 200\n";
    for part in [quota, "spanlog_file_bytes{kind=\"keys\"} ", "spanlog_root_disk_used_bytes "] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn the_report_extrapolates_from_a_part_of_the_queues_and_messages() {
    let (_, _, store) = new_store(bare_options().segment_size(1 << 22).queue_file_size(200_000));
    let mut bytes = 0;
    for queue in 0..70 {
        let count = if queue == 0 { 5000 } else { 10 };
        let batch = store.append_many(&vec![Message::new("wide", queue, b"tea"); count]).unwrap();
        bytes += batch.end - batch.position;
    }
    let report = store.topic_usage(None, 1).unwrap().remove(0);
    assert_eq!((report.messages, report.bytes), (5690, bytes));
}

#[test]
fn moved_jobs_count_and_stop_neither_expiry_nor_the_deletion_of_segments() {
    let (_, clock, store) = new_store(bare_options());
    store.set_topic_limits("jobs", Some(Duration::ZERO), QUOTA).unwrap();
    store.set_topic_limits("brief", Some(MINUTE), 0).unwrap();
    let cursor = store.cursor("jobs", "workers", CursorOptions::new()).unwrap();
    let position = put(&store, "jobs").unwrap().position;
    let forgotten =
        cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().iter().next().unwrap().lease();
    let before = store.topic_usage(Some("jobs"), 1).unwrap().remove(0);
    (0..20).for_each(|_| assert!(put(&store, "brief").is_ok()));
    assert!(store.trim(store.watermarks().unwrap().appended).unwrap() > position);
    let after = store.topic_usage(Some("jobs"), 1).unwrap().remove(0);
    assert_eq!((after.messages, after.counted_bytes), (0, before.counted_bytes));
    assert_eq!(fill(&store, "jobs"), 2);
    for job in &cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap() {
        cursor.ack(job.lease()).unwrap();
    }
    cursor.extend(forgotten, 10 * MINUTE).unwrap();
    let end = store.watermarks().unwrap().appended;
    (0..20).for_each(|_| assert!(put(&store, "brief").is_ok()));
    clock.advance(60_000);
    store.clean(None).unwrap();
    assert!(store.watermarks().unwrap().start > end);
    cursor.ack(forgotten).unwrap();
    assert_eq!(fill(&store, "jobs"), 3);
}

/// `spanlog clean` shows the plan of a read-only store, and `--apply` must not delete more.
#[test]
fn a_plan_shows_the_segments_of_messages_that_are_about_to_expire() {
    let (disk, clock, store) = new_store(bare_options());
    store.set_topic_limits("brief", Some(MINUTE), 0).unwrap();
    for topic in ["brief", "lasting"] {
        for _ in 0..12 {
            put(&store, topic).unwrap();
        }
    }
    store.flush().unwrap();
    assert_eq!(store.plan_clean(true).unwrap().delete_count, 0);
    clock.advance(120_000);
    let reader = Store::open_on(disk, clock, ROOT, bare_options().read_only(true)).unwrap();
    let planned = reader.clean_round(None, 0).unwrap().delete_count;
    assert!(planned > 0);
    assert_eq!(store.plan_clean(true).unwrap().delete_count, planned);
    assert_eq!(first(&store, "brief"), 0);
    assert_eq!(store.clean(None).unwrap().len(), planned);
}
