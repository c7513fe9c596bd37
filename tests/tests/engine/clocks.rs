//! An implausible clock deletes nothing, and keeps nothing forever.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::Task;
use spanlog::internal::disk::{Clock, MemDisk};
use spanlog::repair::StoreCopy;
use spanlog::report::Usage;
use spanlog::{CursorOptions, Message, Position, Store};
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{NOW_MS, ROOT, TOPIC, append, bare_options, open_at, options};

const DAY_MS: i64 = 86_400_000;
const LATER_MS: i64 = NOW_MS + 3000 * DAY_MS;

fn write(disk: &Arc<MemDisk>, now_ms: i64, numbers: Range<u32>) {
    let store = open_at(disk, options(), now_ms).unwrap();
    append(&store, numbers);
    store.close().unwrap();
}

/// Runs a round of cleaning, and returns true if it has deleted a segment.
fn deletes(store: &Store) -> bool {
    store.clean_round(None, 1).unwrap();
    store.watermarks().unwrap().start > Position::ZERO
}

fn deletes_at(disk: &Arc<MemDisk>, now_ms: i64) -> bool {
    deletes(&open_at(disk, options(), now_ms).unwrap())
}

#[test]
fn messages_from_before_a_jump_expire_after_the_retention_time() {
    for (before_ms, after_ms) in [(60_000, NOW_MS), (NOW_MS, LATER_MS)] {
        // No message, one, or several segments follow the jump.
        for later in [60..60, 60..61, 60..120] {
            println!("from {before_ms} to {after_ms}, then {later:?}");
            let disk = Arc::new(MemDisk::new());
            write(&disk, before_ms, 0..60);
            write(&disk, after_ms, later);
            assert!(!deletes_at(&disk, after_ms));
            write(&disk, after_ms + 2 * DAY_MS, 120..121);
            assert!(!deletes_at(&disk, after_ms + 2 * DAY_MS));
            assert!(deletes_at(&disk, after_ms + 3 * DAY_MS));
        }
    }
}

#[test]
fn messages_from_the_future_expire_in_a_store_that_was_idle_for_years() {
    let disk = Arc::new(MemDisk::new());
    write(&disk, LATER_MS, 0..60);
    write(&disk, NOW_MS, 60..61);
    assert!(!deletes_at(&disk, NOW_MS + 700 * DAY_MS));
    assert!(deletes_at(&disk, NOW_MS + 704 * DAY_MS));
}

#[test]
fn a_step_ahead_is_no_age_after_a_step_back_either() {
    let clock = Arc::new(Clock::manual(NOW_MS));
    let disk = Arc::new(MemDisk::new());
    let store = Store::open_on(disk, Arc::clone(&clock), ROOT, options()).unwrap();
    append(&store, 0..60);
    for now_ms in [NOW_MS - DAY_MS, NOW_MS + 30 * DAY_MS] {
        clock.set(now_ms);
        assert!(!deletes(&store));
    }
}

#[test]
fn a_step_of_the_clock_does_not_date_later_messages_of_the_same_segment() {
    let machine = Machine::default();
    let store = machine.open(options());
    append(&store, 0..5);
    machine.clock.set(NOW_MS + DAY_MS);
    assert!(!deletes(&store));
    machine.clock.advance(10 * DAY_MS);
    append(&store, 5..60);
    assert!(!deletes(&store));
}

#[test]
fn a_jump_that_was_corrected_does_not_date_the_next_one() {
    let disk = Arc::new(MemDisk::new());
    write(&disk, NOW_MS, 0..60);
    for now_ms in [LATER_MS, NOW_MS + DAY_MS, LATER_MS + 180 * DAY_MS] {
        assert!(!deletes_at(&disk, now_ms));
    }
}

#[test]
fn a_later_message_dates_those_before_a_jump() {
    let disk = Arc::new(MemDisk::new());
    write(&disk, 60_000, 0..60);
    write(&disk, NOW_MS, 60..61);
    assert!(deletes_at(&disk, NOW_MS + 3 * DAY_MS));
}

#[test]
fn messages_keep_their_age_when_the_clock_is_corrected() {
    let disk = Arc::new(MemDisk::new());
    write(&disk, NOW_MS, 0..60);
    for now_ms in [LATER_MS, NOW_MS + DAY_MS, LATER_MS + 1000 * DAY_MS, 60_000] {
        write(&disk, now_ms, 60..80);
        assert!(!deletes_at(&disk, now_ms), "{now_ms}");
    }
    assert!(deletes_at(&disk, NOW_MS + 3 * DAY_MS));
}

#[test]
fn a_jump_ends_no_hold_and_full_disks_are_still_cleaned() {
    for hold_age_ms in [0, 30 * DAY_MS as u64] {
        let clock = Arc::new(Clock::manual(NOW_MS));
        let disk = Arc::new(MemDisk::new());
        let store = Store::open_on(disk, Arc::clone(&clock), ROOT, options()).unwrap();
        let held = CursorOptions::new().hold_age(Duration::from_millis(hold_age_ms));
        let _cursor = store.cursor(TOPIC, "workers", held).unwrap();
        append(&store, 0..60);
        clock.set(LATER_MS);
        assert!(!deletes(&store));
        for dir in ["/d0", "/d1", "/d2"] {
            store.set_usage(dir, Usage::new(88 << 20, 12 << 20)).unwrap();
        }
        assert_eq!(deletes(&store), hold_age_ms == 0);
        clock.advance(31 * DAY_MS);
        assert!(deletes(&store));
    }
}

#[test]
fn messages_that_are_not_indexed_yet_keep_their_segment() {
    let disk = Arc::new(MemDisk::new());
    let clock = Arc::new(Clock::manual(NOW_MS));
    let store = Store::open_on(disk, Arc::clone(&clock), ROOT, options()).unwrap();
    append(&store, 0..3);
    store.wait_indexed().unwrap();
    clock.advance(4 * DAY_MS);
    append(&store, 3..30);
    assert!(!deletes(&store));
}

#[test]
fn messages_from_1970_are_not_as_old_as_the_ones_before_them() {
    let disk = Arc::new(MemDisk::new());
    write(&disk, NOW_MS, 0..3);
    write(&disk, 60_000, 3..60);
    write(&disk, NOW_MS + 4 * DAY_MS, 60..61);
    assert!(!deletes_at(&disk, NOW_MS + 4 * DAY_MS));
    assert!(deletes_at(&disk, NOW_MS + 8 * DAY_MS));
}

/// Opens a new store with the messages 0 to 59, which are two days old.
fn running() -> (Arc<MemDisk>, Arc<Clock>, Store) {
    let disk = Arc::new(MemDisk::new());
    let clock = Arc::new(Clock::manual(NOW_MS));
    let store = Store::open_on(disk.clone(), Arc::clone(&clock), ROOT, options()).unwrap();
    append(&store, 0..60);
    clock.advance(2 * DAY_MS);
    (disk, clock, store)
}

#[test]
fn a_step_of_the_clock_neither_ages_nor_renews_messages() {
    let hour_ms = DAY_MS / 24;
    let plans: [&[i64]; 5] = [
        &[30 * DAY_MS],
        &[3000 * DAY_MS],
        &[hour_ms; 40],
        &[30 * DAY_MS, -1000],
        &[30 * DAY_MS, -30 * DAY_MS],
    ];
    for steps in plans {
        let (_, clock, store) = running();
        for step_ms in steps {
            clock.set(clock.now_ms() + step_ms);
            assert!(!deletes(&store), "{steps:?}");
        }
        clock.advance(DAY_MS - 1);
        assert!(!deletes(&store), "{steps:?}");
        clock.advance(1);
        assert!(deletes(&store), "{steps:?}");
    }
}

#[test]
fn a_step_of_the_clock_is_no_age_after_a_restart_either() {
    for is_closed in [true, false] {
        let (disk, clock, store) = running();
        clock.set(NOW_MS + 32 * DAY_MS);
        if is_closed {
            store.close().unwrap();
        } else {
            store.run(Task::Checkpoint).unwrap();
        }
        let deletes_on = |day| deletes_at(&Arc::new(disk.kill()), NOW_MS + day * DAY_MS);
        assert_eq!([32, 33].map(deletes_on), [false, true]);
        // The clock was corrected while the store was closed.
        assert!(!deletes_on(2));
    }
}

#[test]
fn messages_after_a_step_of_the_clock_expire_on_time() {
    let (_, clock, store) = running();
    clock.set(NOW_MS + 32 * DAY_MS);
    assert!(!deletes(&store));
    append(&store, 60..120);
    clock.advance(3 * DAY_MS);
    store.clean(None).unwrap();
    assert_eq!(store.segments().unwrap().len(), 1);
}

#[test]
fn a_clock_that_starts_in_1970_does_not_renew_earlier_messages() {
    let (disk, _, store) = running();
    store.close().unwrap();
    let clock = Arc::new(Clock::manual(DAY_MS));
    let store = Store::open_on(disk, Arc::clone(&clock), ROOT, options()).unwrap();
    clock.set(NOW_MS + 2 * DAY_MS);
    assert!(!deletes(&store));
    clock.advance(DAY_MS);
    assert!(deletes(&store));
}

/// Only the first correction is noticed, and it is ten days too small for the later messages.
#[test]
fn a_second_restart_in_1970_does_not_age_messages() {
    let clock = Arc::new(Clock::manual(10 * DAY_MS));
    let disk = Arc::new(MemDisk::new());
    let store = Store::open_on(disk, Arc::clone(&clock), ROOT, options()).unwrap();
    clock.set(NOW_MS);
    append(&store, 0..1);
    clock.set(60_000);
    append(&store, 1..60);
    clock.set(NOW_MS);
    append(&store, 60..61);
    assert!(!deletes(&store));
    clock.advance(4 * DAY_MS);
    assert!(deletes(&store));
}

/// Regression test: the next attempt was ten seconds after a time that was years ahead.
#[test]
fn a_delivery_that_fails_under_a_wrong_clock_is_tried_again() {
    for reopens in [false, true] {
        let machine = Machine::default();
        let mut store = machine.open(options());
        store.append(&Message::new("later", 0, b"tea").delay(Duration::from_secs(60))).unwrap();
        append(&store, 0..60);
        store.flush().unwrap();
        store.run(Task::Deliver).unwrap();
        store.close().unwrap();
        store = machine.open(options());
        machine.clock.set(LATER_MS);
        machine.shut_down(Path::new("/d0"));
        store.run(Task::Deliver).unwrap();
        machine.end_faults();
        machine.clock.set(NOW_MS + DAY_MS);
        if reopens {
            store.close().unwrap();
            store = machine.open(options());
        }
        for _ in 0..2 {
            machine.probe_after(&store, 60_000);
            store.run(Task::Deliver).unwrap();
        }
        assert_eq!(store.bounds("later", 0).unwrap().unwrap().max.get(), 1);
    }
}

#[test]
fn a_failed_delivery_is_repeated_at_once_after_the_clock_was_set_back() {
    let machine = Machine::default();
    let store = machine.open(options());
    let delayed = Message::new("later", 0, b"tea").delay(Duration::from_secs(3600));
    store.append(&delayed).unwrap();
    append(&store, 0..200);
    store.wait_indexed().unwrap();
    store.flush().unwrap();
    store.run(Task::Deliver).unwrap();
    machine.shut_down(Path::new("/d0"));
    machine.clock.set(NOW_MS + DAY_MS);
    store.run(Task::Deliver).unwrap();
    assert_eq!(store.bounds("later", 0).unwrap(), None);
    machine.end_faults();
    machine.clock.set(NOW_MS + DAY_MS / 2);
    store.run(Task::Deliver).unwrap();
    assert_eq!(store.bounds("later", 0).unwrap().unwrap().max.get(), 1);
}

/// Regression test: a segment whose own date is unknown took that of the next record unchecked.
#[test]
fn a_clock_that_is_set_back_between_two_segments_does_not_age_the_first() {
    let store = store_with_a_step_between_segments();
    store.wait_indexed().unwrap();
    assert!(!deletes(&store));
}

/// Regression test: only indexing notices the step, and cleaning did not wait for it.
#[test]
fn a_step_back_does_not_age_a_segment_before_it_is_indexed() {
    assert!(!deletes(&store_with_a_step_between_segments()));
}

/// Returns a store whose last record is not indexed, begins a segment, and seems ten days old.
fn store_with_a_step_between_segments() -> Store {
    let clock = Arc::new(Clock::manual(NOW_MS));
    let options = options().move_rate(0);
    let store =
        Store::open_on(Arc::new(MemDisk::new()), Arc::clone(&clock), ROOT, options).unwrap();
    append(&store, 0..5);
    store.wait_indexed().unwrap();
    store.drain(store.segments().unwrap()[0].path.parent().unwrap()).unwrap();
    clock.set(NOW_MS - 10 * DAY_MS);
    append(&store, 5..6);
    clock.set(NOW_MS);
    store
}

/// Regression test: a segment kept the date of the record after a gap, and the restore that closed
/// the gap hid that the clock was set back in it.
#[test]
fn a_restore_does_not_age_the_segment_before_its_gap() {
    let disk = Arc::new(MemDisk::new());
    let clock = Arc::new(Clock::manual(NOW_MS));
    let store = Store::open_on(disk.clone(), Arc::clone(&clock), ROOT, options()).unwrap();
    append(&store, 0..22);
    assert_eq!(store.segments().unwrap().len(), 2);
    clock.set(NOW_MS - 10 * DAY_MS);
    append(&store, 22..40);
    clock.set(NOW_MS);
    append(&store, 40..41);
    let segments = store.segments().unwrap();
    assert_eq!(segments.len(), 3);
    let options = bare_options().deliver(false);
    let backup = Store::open_on(disk.clone(), clock, "/backup", options).unwrap();
    let mut copy = StoreCopy::new(&store, &backup).unwrap();
    while copy.step().unwrap().is_some() {}
    drop(copy);
    backup.close().unwrap();
    store.close().unwrap();
    let directory = segments[1].path.parent().unwrap();
    disk.lose(directory);
    let store = open_at(&disk, bare_options().allow_offline(true), NOW_MS).unwrap();
    store.remove_directory(directory).unwrap();
    assert!(!deletes(&store));
    assert_eq!(store.restore("/backup").unwrap().missing, []);
    assert!(!deletes(&store));
}
