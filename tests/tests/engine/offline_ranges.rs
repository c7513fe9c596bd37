//! Jobs, delayed messages and transactions, while a part of the log is on a missing disk.

use std::path::{Path, PathBuf};
use std::time::Duration;

use spanlog::embedding::{Next, Task};
use spanlog::internal::MOVED_TOPIC;
use spanlog::jobs::{JobState, Seek};
use spanlog::read::TagFilter;
use spanlog::repair::StoreCopy;
use spanlog::{Cursor, CursorOptions, ErrorKind, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::known_faults::{known_fault, known_limit};
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::small_store::{TOPIC, append, options};

use crate::active_disk::{active_directory, bring_back};
use crate::bridges::{finish_jobs, without};
use crate::known_faults::{open_backup, trim_all};
use crate::losses::update_backup;

fn park(store: &Store, topic: &str, seconds: u64) {
    let message = Message::new(topic, 0, b"due").keys(&["key"]);
    store.append(&message.delay(Duration::from_secs(seconds))).unwrap();
}

fn deliver_after(machine: &Machine, store: &Store, seconds: i64) {
    machine.clock.advance(seconds * 1000);
    while store.run(Task::Deliver).unwrap() == Next::Again {}
}

fn count(store: &Store, topic: &str) -> usize {
    let mut found = 0;
    let mut from = QueueOffset::ZERO;
    while from < store.bounds(topic, 0).unwrap().unwrap_or_default().max {
        let batch = store.read(topic, 0, from, ReadLimits::new()).unwrap();
        found += batch.len();
        from = batch.next();
    }
    found
}

/// Fills the active segment, and returns its directory.
fn roll(store: &Store) -> PathBuf {
    append(store, 0..1);
    let path = store.segments().unwrap().pop().unwrap().path;
    while store.segments().unwrap().pop().unwrap().path == path {
        append(store, 0..1);
    }
    path.parent().unwrap().to_owned()
}

#[test]
fn later_messages_continue_and_earlier_ones_end_once() {
    for (has_end, is_reopened) in [(false, false), (false, true), (true, false), (true, true)] {
        let machine = Machine::default();
        let store = machine.open(options());
        park(&store, "delivered", 1);
        park(&store, "canceled", 5);
        park(&store, "waiting", 5);
        let earlier = store.prepare(&Message::new("committed", 0, b"")).unwrap();
        roll(&store);
        deliver_after(&machine, &store, 1);
        assert_eq!(store.cancel("canceled", "key").unwrap(), 1);
        park(&store, "offline", 5);
        let mut image = machine.mem.kill();
        let missing = roll(&store);
        if !has_end {
            image = machine.mem.kill();
        }

        let machine = without(image, &missing);
        let mut store = machine.open(options());
        park(&store, "later", 1);
        deliver_after(&machine, &store, 100);
        store.commit(&store.prepare(&Message::new("later", 0, b"")).unwrap()).unwrap();
        assert_eq!(count(&store, "later"), 2);
        assert_eq!(store.commit(&earlier).unwrap_err().kind(), ErrorKind::Offline);
        // Success would suggest that the earlier message with this key is canceled too.
        park(&store, "waiting", 5);
        assert_eq!(store.cancel("waiting", "key").unwrap_err().kind(), ErrorKind::Offline);
        if is_reopened {
            store.close().unwrap();
            store = machine.open(options());
        }
        deliver_after(&machine, &store, 0);
        assert!(matches!(store.run(Task::Deliver).unwrap(), Next::At(_)), "it awaits the disk");

        bring_back(&machine, &store);
        deliver_after(&machine, &store, 100);
        store.commit(&earlier).unwrap();
        let topics = ["delivered", "canceled", "waiting", "offline", "committed", "later"];
        assert_eq!(topics.map(|topic| count(&store, topic)), [1, 0, 1, 1, 1, 2]);
    }
}

/// No snapshot covers the offline segment, but the queues show what it has.
#[test]
fn an_offline_segment_holds_up_only_the_messages_that_it_may_have_ended() {
    for shares_queue in [false, true] {
        let machine = Machine::default();
        let store = machine.open(options().deliver(false));
        park(&store, "unaffected", 1);
        park(&store, if shares_queue { TOPIC } else { "other" }, 1);
        let id = store.prepare(&Message::new("committed", 0, b"")).unwrap();
        roll(&store);
        let missing = roll(&store);
        store.close().unwrap();
        machine.set_unmounted(Some(&missing));
        let store = machine.open(options());
        let end = || store.bounds(TOPIC, 0).unwrap().unwrap().max;
        let before = end();
        deliver_after(&machine, &store, 1);
        store.commit(&id).unwrap();
        assert_eq!(["unaffected", "committed"].map(|topic| count(&store, topic)), [1, 1]);
        assert_eq!(end(), before);
        assert_eq!(store.delayed(None, 9).is_ok(), !shares_queue);
        bring_back(&machine, &store);
        deliver_after(&machine, &store, 1);
        assert_eq!(count(&store, "unaffected"), 1);
        assert_eq!(end(), before + u64::from(shares_queue));
    }
}

/// The queues were rebuilt without the delivery, so they prove nothing.
#[test]
fn a_message_waits_for_an_offline_segment_if_the_queues_have_not_seen_it() {
    let machine = Machine::default();
    let store = machine.open(options());
    park(&store, "delivered", 1);
    roll(&store);
    deliver_after(&machine, &store, 1);
    let missing = roll(&store);
    store.close().unwrap();
    machine.mem.lose(Path::new("/store/consumequeue"));
    machine.mem.lose(Path::new("/store/.spanlog/parked"));
    machine.set_unmounted(Some(&missing));
    let store = machine.open(options().allow_offline(true));
    drop(store.run(Task::Deliver));
    store.close().unwrap();
    machine.end_faults();
    let store = machine.open(options());
    deliver_after(&machine, &store, 1);
    assert_eq!(count(&store, "delivered"), 1);
}

#[test]
fn a_crash_without_the_active_disk_holds_up_only_the_messages_of_queues_that_were_in_use() {
    let machine = Machine::default();
    let store = machine.open(options());
    park(&store, "delivered", 20);
    park(&store, "unaffected", 100);
    park(&store, "delivered", 100);
    roll(&store);
    store.wait_indexed().unwrap();
    machine.clock.advance(10_000);
    store.run(Task::Checkpoint).unwrap();
    deliver_after(&machine, &store, 10);
    let machine = without(machine.mem.kill(), &active_directory(&store));
    let store = machine.open(options());
    let end = || store.bounds("delivered", 0).unwrap().unwrap().max;
    let before = end();
    deliver_after(&machine, &store, 100);
    assert_eq!(count(&store, "unaffected"), 1);
    known_limit("last-ends-are-only-in-the-log", end() > before);
    bring_back(&machine, &store);
    deliver_after(&machine, &store, 100);
    assert_eq!(["delivered", "unaffected"].map(|topic| count(&store, topic)), [2, 1]);
}

/// The replay of a delivery looks for its message among all that are parked.
#[test]
fn an_offline_message_before_the_snapshot_holds_up_no_other() {
    let machine = Machine::default();
    let store = machine.open(options());
    park(&store, "first", 1);
    park(&store, "second", 50);
    roll(&store);
    park(&store, "offline", 50);
    let missing = roll(&store);
    deliver_after(&machine, &store, 0);
    store.close().unwrap();
    let store = machine.open(options());
    deliver_after(&machine, &store, 1);

    let machine = without(machine.mem.kill(), &missing);
    let store = machine.open(options());
    let counts = || ["first", "second", "offline"].map(|topic| count(&store, topic));
    deliver_after(&machine, &store, 100);
    assert_eq!(counts(), [1, 1, 0]);
    bring_back(&machine, &store);
    deliver_after(&machine, &store, 100);
    assert_eq!(counts(), [1, 1, 1]);
}

/// The snapshot has the deleted record of a moved message. Its rebuilt queue takes that for an
/// offline one, and the replay of the delivery comes before the offline segment.
#[test]
fn a_deleted_message_that_seems_to_be_offline_holds_up_no_other() {
    let machine = Machine::default();
    let store = machine.open(options());
    let moved = store.prepare(&Message::new("moved", 0, b"")).unwrap();
    deliver_after(&machine, &store, 0);
    store.close().unwrap();
    let store = machine.open(options());
    roll(&store);
    let start = store.watermarks().unwrap().appended;
    park(&store, "delivered", 1);
    deliver_after(&machine, &store, 1);
    roll(&store);
    let missing = roll(&store);
    store.trim(start).unwrap();

    let image = machine.mem.kill();
    image.lose(Path::new("/store/consumequeue"));
    let machine = without(image, &missing);
    let store = machine.open(options());
    park(&store, "later", 1);
    deliver_after(&machine, &store, 100);
    store.commit(&store.prepare(&Message::new("later", 0, b"")).unwrap()).unwrap();
    store.commit(&moved).unwrap();
    let counts = || ["moved", "delivered", "later"].map(|topic| count(&store, topic));
    assert_eq!(counts(), [1, 1, 2]);
    bring_back(&machine, &store);
    store.wait_indexed().unwrap();
    deliver_after(&machine, &store, 100);
    assert_eq!(store.commit(&moved).unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(counts(), [1, 1, 2]);
}

#[test]
fn an_offline_transaction_holds_up_no_other_without_a_key_index() {
    let machine = Machine::default();
    let options = options().key_index(false);
    let store = machine.open(options.clone());
    let message = Message::new("orders", 0, b"");
    let offline = store.prepare(&message).unwrap();
    let missing = roll(&store);
    deliver_after(&machine, &store, 0);
    store.close().unwrap();
    machine.set_unmounted(Some(&missing));
    let store = machine.open(options);
    store.commit(&store.prepare(&message).unwrap()).unwrap();
    assert_eq!(store.commit(&offline).unwrap_err().kind(), ErrorKind::Offline);
}

const YEAR_SECONDS: u64 = 365 * 86_400;

fn with_long_files(options: Options) -> Options {
    options.segment_size(64 << 10).queue_file_size(4000)
}

/// Returns a store on small disks. It lacks the directory with the first of two parked messages.
/// After a kill, a replay has to do without that message.
fn with_offline_message(options: Options, is_killed: bool) -> (Machine, Store) {
    let machine = Machine::default();
    for dir in DIRS {
        machine.mem.set_capacity(Path::new(dir), 2 << 20);
    }
    let options = with_long_files(options);
    let store = machine.open(options.clone());
    park(&store, "offline", YEAR_SECONDS);
    let missing = active_directory(&store);
    while active_directory(&store) == missing {
        fill(&store, 1).unwrap();
    }
    park(&store, "online", YEAR_SECONDS);
    park(&store, "canceled", YEAR_SECONDS);
    store.wait_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    store.cancel("canceled", "key").unwrap();
    store.flush().unwrap();
    if !is_killed {
        store.close().unwrap();
    }
    let machine = without(machine.mem.kill(), &missing);
    let store = machine.open(options);
    (machine, store)
}

fn fill(store: &Store, messages: u32) -> spanlog::Result<()> {
    for _ in 0..messages {
        store.append(&Message::new("other", 0, &[7; 20_000]))?;
        store.run(Task::Probe)?;
        store.run(Task::Clean)?;
    }
    Ok(())
}

/// Returns the deliveries to "offline", "online" and "canceled" once the disk is back.
fn delivered_in_the_end(machine: &Machine, store: &Store) -> [u64; 3] {
    bring_back(machine, store);
    for dir in DIRS {
        machine.mem.set_capacity(Path::new(dir), 1 << 30);
    }
    machine.probe_after(store, 1000);
    deliver_after(machine, store, YEAR_SECONDS.cast_signed());
    store.wait_indexed().unwrap();
    let end = |topic| store.bounds(topic, 0).unwrap().unwrap_or_default().max.get();
    ["offline", "online", "canceled"].map(end)
}

#[test]
fn an_offline_parked_message_is_kept() {
    for is_killed in [false, true] {
        let (machine, store) = with_offline_message(options(), is_killed);
        fill(&store, 10).unwrap();
        machine.probe_after(&store, 10 * 86_400_000);
        assert_eq!(store.clean(None).unwrap().len(), 0);
        assert_eq!(delivered_in_the_end(&machine, &store), [1, 1, 0], "kill: {is_killed}");
    }
}

/// Reopens a store, which lacks a directory, without its queues.
fn rebuild_queues(machine: &Machine, store: &Store, options: Options) -> Store {
    store.close().unwrap();
    machine.mem.lose(Path::new("/store/consumequeue"));
    machine.open(options.allow_offline(true))
}

#[test]
fn queues_without_a_disk_hold_its_segments_only_for_messages_that_are_needed() {
    let causes: [fn(&Store); 5] = [
        |store| {
            store.append(&Message::new("dead", 0, b"")).unwrap();
            let cursor = store.cursor("dead", "team", CursorOptions::new()).unwrap();
            let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
            cursor.dead_letter(delivery.iter().next().unwrap().lease(), None).unwrap();
        },
        |store| park(store, "offline", YEAR_SECONDS),
        |store| drop(store.cursor(TOPIC, "team", CursorOptions::new()).unwrap()),
        |store| {
            park(store, "offline", YEAR_SECONDS);
            store.cancel("offline", "key").unwrap();
        },
        |store| drop(store.cursor("other", "team", CursorOptions::new()).unwrap()),
    ];
    for (number, cause) in causes.into_iter().enumerate() {
        let machine = Machine::default();
        let store = machine.open(options());
        cause(&store);
        let missing = roll(&store);
        roll(&store);
        // This passes the cancellation, which is no parked message.
        deliver_after(&machine, &store, 0);
        store.close().unwrap();
        machine.set_unmounted(Some(&missing));
        let store = rebuild_queues(&machine, &store, options());
        deliver_after(&machine, &store, 0);
        trim_all(&store);
        assert_eq!(store.watermarks().unwrap().start.get() == 0, number < 3, "cause {number}");
    }
}

/// Reopens the store with all its disks, and returns the number of jobs that a cursor then gets.
fn jobs_in_the_end(machine: &Machine, store: &Store, topic: &str) -> u32 {
    store.close().unwrap();
    machine.end_faults();
    let store = machine.open(options());
    finish_jobs(&store.cursor(topic, "team", CursorOptions::new()).unwrap()).0
}

#[test]
fn queues_without_a_disk_keep_the_moved_jobs_there() {
    let machine = Machine::default();
    let store = machine.open(options());
    let mut missing = Vec::new();
    for topic in ["first", "second"] {
        store.append(&Message::new(topic, 0, b"")).unwrap();
        drop(store.cursor(topic, "team", CursorOptions::new()).unwrap());
        roll(&store);
    }
    // The copies of the two jobs get segments of their own.
    for segment in &store.segments().unwrap()[1..] {
        missing.push(active_directory(&store));
        store.trim(segment.base).unwrap();
        roll(&store);
    }
    assert_eq!(store.bounds(MOVED_TOPIC, 0).unwrap().unwrap().max.get(), 2);
    store.close().unwrap();
    machine.set_unmounted(Some(&missing[0]));
    let store = rebuild_queues(&machine, &store, options());
    trim_all(&store);
    assert_eq!(jobs_in_the_end(&machine, &store, "first"), 1);
}

/// The numbers of jobs before, on and after a missing disk.
const LAYOUTS: [[u32; 3]; 4] = [[0, 2, 1], [1, 2, 1], [1, 2, 0], [0, 2, 0]];

/// Returns a store whose queues were rebuilt without some jobs, and the directory of those.
/// `prepare` is called before that. Retention has deleted an earlier job.
fn with_rebuilt_jobs(machine: &Machine, layout: [u32; 3], prepare: fn(&Store)) -> (Store, PathBuf) {
    let store = machine.open(options());
    let put = || store.append(&Message::new("jobs", 0, b"")).unwrap();
    put();
    roll(&store);
    trim_all(&store);
    let [_, missing, _] = layout.map(|count| {
        for _ in 0..count {
            put();
        }
        roll(&store)
    });
    prepare(&store);
    store.close().unwrap();
    machine.set_unmounted(Some(&missing));
    (rebuild_queues(machine, &store, options()), missing)
}

fn team(store: &Store) -> Cursor {
    store.cursor("jobs", "team", CursorOptions::new()).unwrap()
}

#[test]
fn a_cursor_that_polls_queues_without_a_disk_gets_its_jobs_later() {
    let histories: [fn(&Store); 3] = [
        |_| (),
        |store| drop(team(store)),
        |store| drop(team(store).poll(ReadLimits::new(), Duration::ZERO).unwrap()),
    ];
    for (number, history) in histories.into_iter().enumerate() {
        for layout @ [before, offline, after] in LAYOUTS {
            println!("history {number}, layout {layout:?}");
            let machine = Machine::default();
            let (store, _) = with_rebuilt_jobs(&machine, layout, history);
            machine.clock.advance(3_600_000);
            assert_eq!(finish_jobs(&team(&store)).0, before + after);
            store.close().unwrap();
            // Neither another opening without the disk nor retention gives the jobs up.
            let store = machine.open(options().allow_offline(true));
            store.append(&Message::new("jobs", 0, b"")).unwrap();
            assert_eq!(finish_jobs(&team(&store)).0, 1);
            trim_all(&store);
            assert_eq!(jobs_in_the_end(&machine, &store, "jobs"), offline);
        }
    }
}

#[test]
fn an_ordered_cursor_waits_for_queues_without_a_disk_until_it_is_back_or_removed() {
    for is_removed in [false, true] {
        for layout @ [before, offline, after] in LAYOUTS {
            println!("removed: {is_removed}, layout {layout:?}");
            let machine = Machine::default();
            let (store, missing) = with_rebuilt_jobs(&machine, layout, |_| ());
            store.append(&Message::new("jobs", 0, b"")).unwrap();
            let cursor = store.cursor("jobs", "team", CursorOptions::new().ordered(true)).unwrap();
            let poll = || cursor.poll(ReadLimits::new(), Duration::ZERO);
            for _ in 0..before {
                cursor.ack(poll().unwrap().iter().next().unwrap().lease()).unwrap();
            }
            assert_eq!(poll().unwrap_err().kind(), ErrorKind::Offline);
            if is_removed {
                store.remove_directory(&missing).unwrap();
                assert_eq!(finish_jobs(&cursor), (after + 1, 1));
            } else {
                assert_eq!(jobs_in_the_end(&machine, &store, "jobs"), offline + after + 1);
            }
        }
    }
}

#[test]
fn jobs_that_queues_without_a_disk_lack_hold_nothing_once_it_is_removed() {
    for layout @ [before, _, after] in LAYOUTS {
        let machine = Machine::default();
        let (store, missing) = with_rebuilt_jobs(&machine, layout, |store| drop(team(store)));
        store.append(&Message::new("jobs", 0, b"")).unwrap();
        let cursor = team(&store);
        assert_eq!(finish_jobs(&cursor), (before + after + 1, 1));
        store.remove_directory(&missing).unwrap();
        assert_eq!(finish_jobs(&cursor), (0, 0));
        roll(&store);
        trim_all(&store);
        assert_eq!(store.segments().unwrap().len(), 1);
    }
}

#[test]
fn a_cursor_that_polls_queues_without_a_disk_gets_its_moved_jobs_later() {
    let machine = Machine::default();
    let store = rebuild_queues(&machine, &with_offline_copy(&machine), options());
    let workers = |store: &Store| store.cursor("jobs", "workers", CursorOptions::new()).unwrap();
    assert_eq!(finish_jobs(&workers(&store)), (1, 1));
    trim_all(&store);
    store.close().unwrap();
    machine.end_faults();
    assert_eq!(finish_jobs(&workers(&machine.open(options()))), (1, 0));
}

#[test]
fn a_seek_to_the_start_of_queues_without_a_disk_includes_its_jobs() {
    for layout @ [before, offline, after] in LAYOUTS {
        let machine = Machine::default();
        let (store, _) = with_rebuilt_jobs(&machine, layout, |_| ());
        store.append(&Message::new("jobs", 0, b"")).unwrap();
        let cursor = team(&store);
        for _ in 0..2 {
            assert_eq!(finish_jobs(&cursor), (before + after + 1, 1), "{layout:?}");
            cursor.seek(Seek::Start).unwrap();
        }
        finish_jobs(&cursor);
        assert_eq!(jobs_in_the_end(&machine, &store, "jobs"), offline, "{layout:?}");
    }
}

#[test]
fn a_redrive_passes_no_letter_that_queues_without_a_disk_lack() {
    for is_rebuilt in [false, true] {
        let machine = Machine::default();
        let store = machine.open(options());
        add_letter(&store);
        let missing = roll(&store);
        add_letter(&store);
        store.close().unwrap();
        machine.set_unmounted(Some(&missing));
        let mut store = machine.open(options());
        if is_rebuilt {
            store = rebuild_queues(&machine, &store, options());
        }
        assert!(store.redrive("jobs", "team", None).is_err());
        assert_eq!(finish_jobs(&team(&store)), (1, 0), "rebuilt: {is_rebuilt}");
        store.close().unwrap();
        machine.end_faults();
        assert_eq!(machine.open(options()).redrive("jobs", "team", None).unwrap(), 1);
    }
}

#[test]
fn a_cursor_with_a_tag_filter_gets_the_jobs_that_queues_without_a_disk_lack() {
    // The fillers at the end of a queue differ from those before a message.
    for (first_tag, later) in [("wanted", 0), ("other", 0), ("wanted", 1), ("other", 1)] {
        let machine = Machine::default();
        let store = machine.open(options());
        let [_, missing, _] =
            [(first_tag, 1), ("wanted", 1), ("wanted", later)].map(|(tag, count)| {
                for _ in 0..count {
                    store.append(&Message::new("jobs", 0, b"").tags(tag)).unwrap();
                }
                roll(&store)
            });
        store.close().unwrap();
        machine.set_unmounted(Some(&missing));
        let finish = |store: &Store| {
            let tagged = CursorOptions::new().tags(TagFilter::parse("wanted").unwrap());
            finish_jobs(&store.cursor("jobs", "team", tagged).unwrap())
        };
        let store = rebuild_queues(&machine, &store, options());
        let early = finish(&store).0;
        store.append(&Message::new("jobs", 0, b"").tags("wanted")).unwrap();
        assert_eq!(early + finish(&store).0, u32::from(first_tag == "wanted") + later + 1);
        store.close().unwrap();
        machine.end_faults();
        assert_eq!(finish(&machine.open(options())), (1, 0));
    }
}

fn add_letter(store: &Store) {
    store.append(&Message::new("jobs", 0, b"")).unwrap();
    let cursor = team(store);
    for job in &cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap() {
        cursor.dead_letter(job.lease(), None).unwrap();
    }
}

#[test]
fn expired_letters_are_not_offline_in_queues_without_a_disk() {
    for (is_moved, is_offline) in [(false, false), (false, true), (true, false), (true, true)] {
        let outcomes = [false, true].map(|is_rebuilt| {
            let machine = Machine::default();
            let store = machine.open(options());
            add_letter(&store);
            if is_moved {
                roll(&store);
                trim_all(&store);
            }
            roll(&store);
            machine.probe_after(&store, YEAR_SECONDS.cast_signed() * 1000);
            trim_all(&store);
            if is_offline {
                add_letter(&store);
            }
            let missing = roll(&store);
            add_letter(&store);
            store.close().unwrap();
            machine.set_unmounted(Some(&missing));
            let mut store = machine.open(options());
            if is_rebuilt {
                store = rebuild_queues(&machine, &store, options());
            }
            let dead = store.job_counts("jobs", "team").ok().map(|counts| counts.dead);
            let sent = store.redrive("jobs", "team", None).ok();
            store.close().unwrap();
            machine.end_faults();
            (dead, sent, machine.open(options()).redrive("jobs", "team", None).unwrap())
        });
        assert_eq!(outcomes[1], outcomes[0], "moved: {is_moved}, offline: {is_offline}");
        assert_eq!(outcomes[1].2, u64::from(is_offline));
        assert!(is_offline || outcomes[1] == (Some(1), Some(1), 0), "{outcomes:?}");
    }
}

#[test]
fn a_job_that_was_deleted_before_the_queues_were_rebuilt_is_not_offline() {
    let machine = Machine::default();
    let store = machine.open(options());
    let ordered = || CursorOptions::new().ordered(true).hold_age(Duration::from_secs(1));
    drop(store.cursor("jobs", "team", ordered()).unwrap());
    let put = || store.append(&Message::new("jobs", 0, b"")).unwrap();
    put();
    roll(&store);
    machine.probe_after(&store, 10_000);
    trim_all(&store);
    put();
    let missing = roll(&store);
    put();
    store.close().unwrap();
    machine.set_unmounted(Some(&missing));
    let store = rebuild_queues(&machine, &store, options());
    let cursor = store.cursor("jobs", "team", ordered()).unwrap();
    let poll = || cursor.poll(ReadLimits::new(), Duration::ZERO);
    assert_eq!(poll().unwrap().missed().len(), 1);
    assert_eq!(poll().unwrap_err().kind(), ErrorKind::Offline);
    assert_eq!(store.cursors().unwrap()[0].queues[0].acknowledged.get(), 1);
}

/// A backup has both records.
#[test]
fn a_job_whose_copy_is_offline_is_read_from_its_original_in_queues_without_a_disk() {
    let source = Machine::default().open(options());
    source.append(&Message::new("jobs", 0, b"")).unwrap();
    drop(team(&source));
    roll(&source);
    let machine = Machine::default();
    let backup = machine.open(options().deliver(false));
    for _ in 0..2 {
        let mut copy = StoreCopy::new(&source, &backup).unwrap();
        while copy.step().unwrap().is_some() {}
        trim_all(&source);
    }
    backup.close().unwrap();
    let store = machine.open(options());
    assert_eq!(store.bounds(MOVED_TOPIC, 0).unwrap().unwrap().max.get(), 1);
    let missing = roll(&store);
    store.close().unwrap();
    machine.set_unmounted(Some(&missing));
    let store = rebuild_queues(&machine, &store, options());
    assert_eq!(count(&store, MOVED_TOPIC), 0);
    assert_eq!(finish_jobs(&team(&store)), (1, 0));
}

#[test]
fn queues_without_a_disk_hide_its_messages_from_no_call() {
    const FAULT: &str = "rebuilt-queues-hide-offline-messages";
    let machine = Machine::default();
    let (store, _) = with_rebuilt_jobs(&machine, [0, 2, 1], |store| drop(team(store)));
    known_fault(FAULT, store.read("jobs", 0, QueueOffset::new(1), ReadLimits::new()).is_err());
    known_fault(FAULT, store.job_counts("jobs", "team").unwrap().ready == 3);
    team(&store).seek(Seek::Time { time_ms: 0 }).unwrap();
    known_fault(FAULT, jobs_in_the_end(&machine, &store, "jobs") == 3);

    let machine = Machine::default();
    let (store, _) = with_rebuilt_jobs(&machine, [0, 2, 1], |_| ());
    store.close().unwrap();
    machine.mem.lose(Path::new("/store/.spanlog/queues"));
    let store = rebuild_queues(&machine, &store, options());
    drop(team(&store));
    known_fault(FAULT, jobs_in_the_end(&machine, &store, "jobs") == 3);
}

#[test]
fn queues_without_a_disk_still_end_the_deleted_parked_messages_of_a_backup() {
    let machine = Machine::default();
    let store = machine.open(options());
    park(&store, "delivered", 1);
    update_backup(&machine.mem, &store, "/backup");
    deliver_after(&machine, &store, 1);
    roll(&store);
    trim_all(&store);
    let missing = roll(&store);
    store.close().unwrap();
    machine.mem.lose(Path::new("/store/.spanlog/parked"));
    machine.set_unmounted(Some(&missing));
    update_backup(&machine.mem, &rebuild_queues(&machine, &store, options()), "/backup");
    assert_eq!(open_backup(&machine.mem, "/backup").delayed(None, 9).unwrap(), []);
}

#[test]
fn queues_without_a_disk_delete_no_parked_message_from_a_backup() {
    let machine = Machine::default();
    let store = machine.open(options());
    park(&store, "offline", YEAR_SECONDS);
    let missing = roll(&store);
    park(&store, "online", YEAR_SECONDS);
    update_backup(&machine.mem, &store, "/backup");
    store.close().unwrap();
    machine.set_unmounted(Some(&missing));
    update_backup(&machine.mem, &rebuild_queues(&machine, &store, options()), "/backup");
    assert_eq!(open_backup(&machine.mem, "/backup").delayed(None, 9).unwrap().len(), 2);
}

#[test]
fn an_offline_parked_message_outlasts_a_rebuild_of_the_queues() {
    let (machine, store) = with_offline_message(options(), false);
    let store = rebuild_queues(&machine, &store, with_long_files(options()));
    deliver_after(&machine, &store, 0);
    trim_all(&store);
    store.run(Task::Checkpoint).unwrap();
    store.close().unwrap();
    machine.end_faults();
    let store = machine.open(with_long_files(options()));
    assert_eq!(delivered_in_the_end(&machine, &store), [1, 1, 0]);
}

#[test]
fn a_cursor_without_an_order_passes_offline_jobs_and_gets_them_later() {
    for is_reopened in [false, true] {
        let machine = Machine::default();
        let mut store = machine.open(options());
        roll(&store);
        let missing = roll(&store);
        roll(&store);
        store.flush().unwrap();
        let all = count(&store, TOPIC) as u64;
        if is_reopened {
            store.close().unwrap();
            machine.set_unmounted(Some(&missing));
            store = machine.open(options());
        } else {
            machine.shut_down(&missing);
            machine.probe_after(&store, 1000);
        }
        let offline = store.losses().unwrap()[0].messages;
        let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
        let listed = store.jobs(TOPIC, "workers", JobState::Ready, 1000).unwrap();
        assert_eq!(listed.len() as u64, all - offline);
        assert_eq!(finish_jobs(&cursor), ((all - offline) as u32, 1));
        assert_eq!(store.job_counts(TOPIC, "workers").unwrap().ready, offline);
        let first = store.losses().unwrap()[0].queues[0].offsets.start;
        assert_eq!(store.cursors().unwrap()[0].queues[0].acknowledged, first);

        let ordered = store.cursor(TOPIC, "ledger", CursorOptions::new().ordered(true)).unwrap();
        while let Ok(delivery) = ordered.poll(ReadLimits::new(), Duration::ZERO) {
            assert!(!delivery.is_empty() && delivery.missed().is_empty(), "it has to wait");
            delivery.iter().for_each(|job| ordered.ack(job.lease()).unwrap());
        }
        assert_eq!(store.jobs(TOPIC, "workers", JobState::Ready, 1000).unwrap(), []);
        bring_back(&machine, &store);
        let listed = store.jobs(TOPIC, "workers", JobState::Ready, 1000).unwrap();
        assert_eq!(listed.len() as u64, offline);
        assert_eq!(finish_jobs(&cursor), (offline as u32, 0));
    }
}

/// Ends the active segment with messages of another topic, and kills its disk.
fn lose_active_disk(machine: &Machine, store: &Store) {
    let dir = active_directory(store);
    while active_directory(store) == dir {
        store.append_durable(&Message::new("other", 0, &[0; 500])).unwrap();
    }
    machine.shut_down(&dir);
    machine.probe_after(store, 1000);
}

#[test]
fn awaited_jobs_count_against_the_quota_and_let_earlier_ones_expire() {
    let machine = Machine::default();
    let store = machine.open(options());
    store.set_topic_limits("jobs", Some(Duration::from_secs(60)), 1 << 20).unwrap();
    let put = || store.append(&Message::new("jobs", 0, b"job")).unwrap();
    put();
    roll(&store);
    let awaited = put();
    lose_active_disk(&machine, &store);
    put();
    let cursor = store.cursor("jobs", "workers", CursorOptions::new()).unwrap();
    assert_eq!(finish_jobs(&cursor), (2, 1));
    machine.probe_after(&store, 100_000);
    store.clean(None).unwrap();
    assert_eq!(store.bounds("jobs", 0).unwrap().unwrap().min, awaited.queue_offset);
    let counted = store.topic_usage(Some("jobs"), 1).unwrap()[0].counted_bytes;
    assert_eq!(counted, awaited.end - awaited.position);
    bring_back(&machine, &store);
    assert_eq!(finish_jobs(&cursor), (1, 0));
}

/// Returns a store with two jobs. Only a copy is left of the first one, and that is offline.
fn with_offline_copy(machine: &Machine) -> Store {
    let store = machine.open(options());
    let _cursor = store.cursor("jobs", "workers", CursorOptions::new()).unwrap();
    let moved = store.append(&Message::new("jobs", 0, b"moved")).unwrap();
    append(&store, 0..100);
    trim_all(&store);
    assert!(store.watermarks().unwrap().start > moved.position);
    let first = store.bounds(MOVED_TOPIC, 0).unwrap().unwrap().min;
    let copies = store.read(MOVED_TOPIC, 0, first, ReadLimits::new()).unwrap();
    let position = copies.iter().map(|copy| copy.position()).max().unwrap();
    let segment = store.segments().unwrap().into_iter().rfind(|one| one.base <= position).unwrap();
    roll(&store);
    store.close().unwrap();
    machine.set_unmounted(segment.path.parent());
    let store = machine.open(options());
    store.append(&Message::new("jobs", 0, b"later")).unwrap();
    store
}

fn ready_jobs(store: &Store) -> Vec<String> {
    let jobs = store.jobs("jobs", "workers", JobState::Ready, 10).unwrap();
    jobs.into_iter().map(|job| job.text).collect()
}

#[test]
fn a_list_of_jobs_passes_an_offline_copy() {
    assert_eq!(ready_jobs(&with_offline_copy(&Machine::default())), ["later"]);
}

#[test]
fn a_moved_job_that_a_poll_has_passed_is_counted_and_listed_once_it_is_back() {
    let machine = Machine::default();
    let store = with_offline_copy(&machine);
    let cursor = store.cursor("jobs", "workers", CursorOptions::new()).unwrap();
    assert_eq!(finish_jobs(&cursor), (1, 1));
    bring_back(&machine, &store);
    assert_eq!(ready_jobs(&store), ["moved"]);
    assert_eq!(store.job_counts("jobs", "workers").unwrap().ready, 1);
    assert_eq!(store.purge("jobs", "workers", JobState::Ready).unwrap(), 1);
    assert_eq!(finish_jobs(&cursor), (0, 0));
}

#[test]
fn a_dead_letter_after_an_offline_one_is_sent_back() {
    let machine = Machine::default();
    let store = machine.open(options());
    let cursor = store.cursor("jobs", "workers", CursorOptions::new()).unwrap();
    let fail = || {
        store.append(&Message::new("jobs", 0, b"job")).unwrap();
        for job in &cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap() {
            cursor.dead_letter(job.lease(), None).unwrap();
        }
    };
    fail();
    lose_active_disk(&machine, &store);
    fail();
    fail();
    assert_eq!(store.redrive("jobs", "workers", Some(1)).unwrap(), 1);
    for sent in [2, 0] {
        assert!(store.redrive("jobs", "workers", None).is_err());
        assert_eq!(finish_jobs(&cursor), (sent, 0));
    }
    fail();
    store.close().unwrap();
    machine.end_faults();
    let store = machine.open(options());
    assert_eq!(store.job_counts("jobs", "workers").unwrap().dead, 2);
    assert_eq!(store.jobs("jobs", "workers", JobState::Dead, 10).unwrap().len(), 2);
    assert_eq!(store.redrive("jobs", "workers", None).unwrap(), 2);
    assert_eq!(store.job_counts("jobs", "workers").unwrap().dead, 0);
}

/// Nothing else shows which offsets the offline records have.
#[test]
fn no_offset_is_reused_without_a_disk_the_queues_and_the_offset_table() {
    let machine = Machine::default();
    let store = machine.open(options());
    store.append(&Message::new("early", 0, b"")).unwrap();
    let first = roll(&store);
    store.close().unwrap();
    machine.mem.lose("/store/consumequeue".as_ref());
    machine.mem.lose("/store/.spanlog/queues".as_ref());
    machine.set_unmounted(Some(&first));
    // No checkpoint of these openings may pass for a complete one.
    for _ in 0..3 {
        let store = machine.open(options().allow_offline(true));
        let error = store.append(&Message::new("early", 0, b"")).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Offline);
    }
    machine.end_faults();
    let receipt = machine.open(options()).append(&Message::new("early", 0, b"")).unwrap();
    assert_eq!(receipt.queue_offset.get(), 1);
}
