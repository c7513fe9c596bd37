//! Tests for cursors on an in-memory disk, with a manual clock.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::disk::{Clock, Disk, MemDisk};
use spanlog_engine::error::{ErrorKind, Result};
use spanlog_engine::options::OnDamage;
use spanlog_engine::read::ReadLimits;
use spanlog_engine::record::Message;

use crate::cursor::Attempts;
use crate::cursor::{
    CursorOffsets, CursorOptions, CursorQueue, CursorReport, Delivery, Lag, MissedRange, Seek,
};
use crate::handle::{Cursor, Store};
use crate::options::Options;
use crate::store::Task;

#[path = "cursor_broker_tests.rs"]
mod broker;
#[path = "cursor_lease_tests.rs"]
mod leases;

const NOW_MS: i64 = 1_700_000_000_000;
const VISIBILITY_MS: u64 = 1000;

struct World {
    disk: Arc<MemDisk>,
    clock: Arc<Clock>,
    store: Store,
}

fn options() -> Options {
    Options::new()
        .segment_size(4096)
        .queue_file_size(400)
        .retention(Duration::from_millis(10_000))
        .checkpoint_bytes(0)
        .background(false)
}

fn open(disk: &Arc<MemDisk>, clock: &Arc<Clock>) -> Store {
    let disk = Arc::clone(disk) as Arc<dyn Disk>;
    let clock = Arc::clone(clock);
    Store::open_on(disk, clock, "/store", options()).unwrap()
}

impl World {
    fn new() -> Self {
        let disk = Arc::new(MemDisk::new());
        let clock = Arc::new(Clock::manual(NOW_MS));
        let store = open(&disk, &clock);
        Self { disk, clock, store }
    }

    /// Returns the state after the process was killed, or after a power failure.
    fn after_crash(self, power: bool) -> Self {
        let disk = Arc::new(if power { self.disk.crash(&mut || false) } else { self.disk.kill() });
        let store = open(&disk, &self.clock);
        Self { disk, clock: self.clock, store }
    }

    fn append(&self, queue: u32, count: u64) {
        for _ in 0..count {
            self.store.append(&Message::new("orders", queue, &[b'x'; 100])).unwrap();
        }
        self.store.wait_indexed().unwrap();
    }

    fn cursor(&self, options: CursorOptions) -> Cursor {
        self.store.cursor("orders", "billing", options).unwrap()
    }

    fn clean(&self, segments: usize) {
        self.clock.advance(1_000_000);
        self.store.clean_round(None, segments).unwrap();
    }
}

fn without_hold() -> CursorOptions {
    quick().hold_bytes(0)
}

fn quick() -> CursorOptions {
    CursorOptions::new().visibility(Duration::from_millis(VISIBILITY_MS))
}

/// Returns queue, offset and attempt of each message that one poll delivers.
fn poll(cursor: &Cursor, max_messages: usize) -> Vec<(u32, u64, u32)> {
    let limits = ReadLimits::new().max_messages(max_messages);
    summary(&cursor.poll(limits, Duration::ZERO).unwrap())
}

fn summary(delivery: &Delivery) -> Vec<(u32, u64, u32)> {
    let messages = delivery.iter();
    messages.map(|one| (one.queue(), one.queue_offset().get(), one.attempt())).collect()
}

fn ack(cursor: &Cursor, queue: u32, offset: u64) -> Result<()> {
    cursor.ack(lease(cursor, queue, offset))
}

/// Returns the lease of the last delivery of a message.
fn lease(cursor: &Cursor, queue: u32, offset: u64) -> crate::Lease {
    member(cursor).lease_of(queue, QueueOffset::new(offset))
}

fn acknowledged(report: &CursorReport) -> Vec<(u32, u64)> {
    report.queues.iter().map(|row| (row.queue, row.acknowledged.get())).collect()
}

/// Messages that are due again are read in one batch for each gap between them.
fn member(cursor: &Cursor) -> &crate::cursor::Member {
    let crate::handle::Backend::Local(member) = cursor.0.first() else {
        panic!("the store is shared")
    };
    member
}

#[test]
fn delivery_counts_the_messages_of_all_batches() {
    let world = World::new();
    world.append(0, 6);
    world.append(1, 2);
    let cursor = world.cursor(quick());
    assert_eq!(poll(&cursor, 100).len(), 8);
    [1, 3].into_iter().for_each(|offset| ack(&cursor, 0, offset).unwrap());
    world.clock.advance(VISIBILITY_MS as i64);
    let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
    let bytes: usize = delivery.iter().map(|one| one.bytes().len()).sum();
    assert_eq!((delivery.len(), delivery.len_bytes()), (6, bytes as u64));
    assert_eq!(delivery.iter().count(), 6);
}

/// Regression: a queue with a backlog kept less busy queues from being served.
#[test]
fn poll_serves_all_queues_fairly() {
    let world = World::new();
    for (queue, count) in [(0, 500), (1, 3), (2, 40), (7, 1)] {
        world.append(queue, count);
    }
    let cursor = world.cursor(quick());
    let count = |rows: &[(u32, u64, u32)], queue| rows.iter().filter(|r| r.0 == queue).count();
    let first = poll(&cursor, 40);
    assert_eq!([0, 1, 2, 7].map(|queue| count(&first, queue)), [10, 3, 14, 1]);
    // With fewer messages per poll than queues, the queues take turns.
    world.append(1, 5);
    world.append(7, 5);
    let mut order = Vec::new();
    for _ in 0..8 {
        let rows = poll(&cursor, 1);
        order.push(rows[0].0);
    }
    assert_eq!(order, [0, 1, 2, 7, 0, 1, 2, 7]);
    let mut all = first.len() + 8;
    loop {
        let rows = poll(&cursor, 100);
        if rows.is_empty() {
            break;
        }
        assert!(rows.windows(2).all(|pair| pair[0].0 != pair[1].0 || pair[0].1 < pair[1].1));
        all += rows.len();
    }
    assert_eq!(all, 500 + 8 + 40 + 6);
}

#[test]
fn poll_exceeds_byte_limit_only_for_first_message() {
    let world = World::new();
    world.append(0, 10);
    world.append(1, 10);
    let cursor = world.cursor(quick());
    let size = world.store.read("orders", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    let size = size.get(0).unwrap().bytes().len() as u64;
    for (max_bytes, count) in [(0, 1), (1, 1), (2 * size - 1, 1), (2 * size, 2), (5 * size, 5)] {
        let limits = ReadLimits::new().max_messages(100).max_bytes(max_bytes);
        let delivery = cursor.poll(limits, Duration::ZERO).unwrap();
        assert_eq!(delivery.len(), count, "{max_bytes}");
        cursor.seek(Seek::Start).unwrap();
    }
    let none = ReadLimits::new().max_messages(0);
    assert_eq!(cursor.poll(none, Duration::ZERO).unwrap_err().kind(), ErrorKind::Invalid);
}

#[test]
fn unacknowledged_messages_are_delivered_again() {
    let world = World::new();
    world.append(0, 4);
    let cursor = world.cursor(quick());
    assert_eq!(poll(&cursor, 3), [(0, 0, 1), (0, 1, 1), (0, 2, 1)]);
    assert_eq!(cursor.next_due_ms().unwrap(), Some(NOW_MS + 1000));
    ack(&cursor, 0, 1).unwrap();
    world.clock.advance(999);
    assert_eq!(poll(&cursor, 9), [(0, 3, 1)]);
    world.clock.advance(1);
    assert_eq!(poll(&cursor, 9), [(0, 0, 2), (0, 2, 2)]);
    ack(&cursor, 0, 0).unwrap();
    world.clock.advance(1000);
    // Messages that are due again come in order, before new ones.
    world.append(0, 1);
    assert_eq!(poll(&cursor, 9), [(0, 2, 3), (0, 3, 2), (0, 4, 1)]);
    cursor.ack_up_to(0, QueueOffset::new(5)).unwrap();
    world.clock.advance(i64::MAX / 4);
    assert_eq!((poll(&cursor, 9), cursor.next_due_ms().unwrap()), (vec![], None));
}

#[test]
fn poll_delivers_nothing_while_window_is_full() {
    let disk = Arc::new(MemDisk::new());
    let clock = Arc::new(Clock::system());
    let store = Store::open_on(disk, clock, "/store", options().background(true)).unwrap();
    for _ in 0..9 {
        store.append(&Message::new("orders", 0, b"x")).unwrap();
    }
    store.wait_indexed().unwrap();
    // No message is due again during this test.
    let max_pending = 4;
    let visibility_ms = 24 * 60 * 60 * 1000;
    let narrow = CursorOptions::new()
        .max_pending(max_pending)
        .visibility(Duration::from_millis(visibility_ms));
    let cursor = store.cursor("orders", "billing", narrow).unwrap();
    assert_eq!(poll(&cursor, 9).len(), 4);
    assert_eq!(poll(&cursor, 9), []);
    // A waiting thread continues when another one acknowledges a message.
    let long = Duration::from_secs(600);
    thread::scope(|scope| {
        let waits = scope.spawn(|| summary(&cursor.poll(ReadLimits::new(), long).unwrap()));
        ack(&cursor, 0, 2).unwrap();
        assert_eq!(waits.join().unwrap(), [(0, 4, 1)]);
    });
}

#[test]
fn poll_waits_for_any_queue_until_timeout() {
    let disk = Arc::new(MemDisk::new());
    let clock = Arc::new(Clock::system());
    let store = Store::open_on(disk, clock, "/store", options().background(true)).unwrap();
    let brief = CursorOptions::new().visibility(Duration::from_millis(1));
    let cursor = store.cursor("orders", "billing", brief).unwrap();
    let poll = |millis| cursor.poll(ReadLimits::new(), Duration::from_millis(millis)).unwrap();
    assert!(poll(5).is_empty());
    thread::scope(|scope| {
        let waits = scope.spawn(|| summary(&poll(600_000)));
        store.append(&Message::new("orders", 5, b"x")).unwrap();
        assert_eq!(waits.join().unwrap(), [(5, 0, 1)]);
        // Nothing is appended: the poll returns when the message is due again.
        assert_eq!(summary(&poll(600_000)), [(5, 0, 2)]);
        ack(&cursor, 5, 0).unwrap();
        let waits = scope.spawn(|| cursor.poll(ReadLimits::new(), Duration::MAX));
        while !store.local().unwrap().engine.waiting().has_waiters() && !waits.is_finished() {
            thread::yield_now();
        }
        store.close().unwrap();
        assert_eq!(waits.join().unwrap().unwrap_err().kind(), ErrorKind::Closed);
    });
    assert_eq!(ack(&cursor, 5, 0).unwrap_err().kind(), ErrorKind::Closed);
}

/// A message that kills the process each time must reach its limit of attempts.
#[test]
fn acknowledgements_and_attempts_survive_a_kill() {
    let world = World::new();
    world.append(0, 10);
    world.append(3, 10);
    let cursor = world.cursor(quick());
    assert_eq!(poll(&cursor, 100).len(), 20);
    for offset in [0, 1, 2, 4, 7] {
        ack(&cursor, 0, offset).unwrap();
    }
    cursor.ack_up_to(3, QueueOffset::new(10)).unwrap();
    std::mem::forget(cursor);
    let world = world.after_crash(false);
    let report = &world.store.cursors().unwrap()[0];
    assert_eq!(acknowledged(report), [(0, 3), (3, 10)]);
    let cursor = world.cursor(quick());
    assert_eq!(poll(&cursor, 100), [(0, 3, 2), (0, 5, 2), (0, 6, 2), (0, 8, 2), (0, 9, 2)]);
    std::mem::forget(cursor);
    let world = world.after_crash(false);
    assert_eq!(poll(&world.cursor(quick()), 1), [(0, 3, 3)]);
}

#[test]
fn returned_messages_are_delivered_after_their_delay() {
    let world = World::new();
    world.append(0, 4);
    let cursor = world.cursor(quick());
    poll(&cursor, 4);
    let second = Duration::from_secs(1);
    cursor.nack(lease(&cursor, 0, 0), Duration::ZERO, None).unwrap();
    cursor.nack(lease(&cursor, 0, 1), 100 * second, None).unwrap();
    cursor.extend(lease(&cursor, 0, 2), 50 * second).unwrap();
    assert_eq!(poll(&cursor, 9), [(0, 0, 2)]);
    cursor.ack_up_to(0, QueueOffset::new(1)).unwrap();
    ack(&cursor, 0, 3).unwrap();
    world.clock.advance(49_999);
    assert_eq!(poll(&cursor, 9), []);
    world.clock.advance(1);
    assert_eq!(poll(&cursor, 9), [(0, 2, 2)]);
    let error = cursor.nack(lease(&cursor, 0, 3), second, None).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::LeaseLost);
    // The delay continues after a restart. What the killed process had in hand is due at once.
    std::mem::forget(cursor);
    let world = world.after_crash(false);
    let cursor = world.cursor(quick());
    assert_eq!(poll(&cursor, 9), [(0, 2, 3)]);
    ack(&cursor, 0, 2).unwrap();
    world.clock.advance(50_000);
    assert_eq!(poll(&cursor, 9), [(0, 1, 2)]);
}

#[test]
fn messages_delivered_too_often_are_moved_to_the_dead_letter_topic() {
    let world = World::new();
    let message = Message::new("orders", 0, b"poison").tags("a").keys(&["k1", "k2"]);
    let id = world.store.append(&message.properties(&[("color", "blue")])).unwrap();
    world.append(0, 1);
    let cursor = world.cursor(quick().max_attempts(2));
    for attempt in 1..=2 {
        assert_eq!(poll(&cursor, 1), [(0, 0, attempt)]);
        cursor.nack(lease(&cursor, 0, 0), Duration::ZERO, None).unwrap();
    }
    assert_eq!(poll(&cursor, 9), [(0, 1, 1)]);
    ack(&cursor, 0, 1).unwrap();
    assert_eq!(cursor.lag().unwrap().messages, 0);
    let limits = ReadLimits::new();
    let batch = world.store.read("%DLQ%billing", 0, QueueOffset::ZERO, limits).unwrap();
    let view = batch.get(0).unwrap().decode_verified().unwrap();
    assert_eq!((&*view.body().unwrap(), view.tags()), (&b"poison"[..], Some("a")));
    assert_eq!(view.keys().collect::<Vec<_>>(), ["k1", "k2"]);
    assert_eq!((view.property("color"), view.reconsume_times()), (Some("blue"), 1));
    assert_eq!(view.property("DLQ_ORIGIN_TOPIC"), Some("orders"));
    let origin =
        view.property("ORIGIN_MESSAGE_ID").and_then(spanlog_engine::record::parse_offset_id);
    assert_eq!((batch.len(), origin.unwrap().1), (1, id.position.get()));
}

/// A dead letter that arrives after the delay of a retry would be late.
#[test]
fn last_rejection_needs_no_delay() {
    let world = World::new();
    world.append(0, 1);
    let cursor = world.cursor(quick().max_attempts(1));
    poll(&cursor, 1);
    cursor.nack(lease(&cursor, 0, 0), Duration::from_secs(3600), None).unwrap();
    assert_eq!(poll(&cursor, 1), []);
    assert_eq!(world.store.bounds("%DLQ%billing", 0).unwrap().unwrap().max, QueueOffset::new(1));
}

/// A consumer whose database is down rejects one message after the other.
#[test]
fn rejected_messages_do_not_stop_new_ones() {
    let world = World::new();
    world.append(0, 6);
    let cursor = world.cursor(quick().max_pending(2));
    for offset in 0..4 {
        assert_eq!(poll(&cursor, 1), [(0, offset, 1)]);
        cursor.nack(lease(&cursor, 0, offset), Duration::from_secs(3600), None).unwrap();
    }
    assert_eq!(poll(&cursor, 9), [(0, 4, 1), (0, 5, 1)]);
}

#[test]
fn hold_lasts_until_another_one_is_given() {
    let world = World::new();
    let hold =
        |ms: Option<u64>| CursorOptions { hold_age: ms.map(Duration::from_millis), ..quick() };
    for (given, saved) in [(Some(5), Some(5)), (None, Some(5)), (Some(0), Some(0))] {
        drop(world.cursor(hold(given)));
        assert_eq!(world.store.cursors().unwrap()[0].hold_age_ms, saved, "{given:?}");
    }
}

#[test]
fn handles_of_a_cursor_share_its_messages() {
    let world = World::new();
    world.append(0, 6);
    let one = world.cursor(quick());
    let two = world.cursor(quick());
    assert_eq!(poll(&one, 3), [(0, 0, 1), (0, 1, 1), (0, 2, 1)]);
    assert_eq!(poll(&two, 2), [(0, 3, 1), (0, 4, 1)]);
    ack(&one, 0, 0).unwrap();
    // Any handle may acknowledge.
    ack(&two, 0, 1).unwrap();
    drop(one);
    assert_eq!(poll(&two, 9), [(0, 2, 2), (0, 5, 1)]);
}

#[test]
fn queues_with_higher_numbers_are_served_first_by_priority() {
    let world = World::new();
    (0..3).for_each(|queue| world.append(queue, 2));
    let cursor = world.cursor(quick().by_priority(true));
    assert_eq!(poll(&cursor, 3), [(2, 0, 1), (2, 1, 1), (1, 0, 1)]);
    cursor.nack(lease(&cursor, 1, 0), Duration::ZERO, None).unwrap();
    world.append(2, 1);
    assert_eq!(poll(&cursor, 9), [(2, 2, 1), (1, 0, 2), (1, 1, 1), (0, 0, 1), (0, 1, 1)]);
}

#[test]
fn returned_message_wakes_the_other_handles() {
    let world = World::new();
    world.append(0, 1);
    let options = CursorOptions::new().visibility(Duration::from_millis(1 << 40));
    let one = world.cursor(options.clone());
    let two = world.cursor(options);
    assert_eq!(poll(&one, 1), [(0, 0, 1)]);
    let wait = || summary(&two.poll(ReadLimits::new(), Duration::from_secs(600)).unwrap());
    thread::scope(|scope| {
        let waits = scope.spawn(wait);
        while !world.store.local().unwrap().engine.waiting().has_waiters() && !waits.is_finished() {
            thread::yield_now();
        }
        one.nack(lease(&one, 0, 0), Duration::ZERO, None).unwrap();
        assert_eq!(waits.join().unwrap(), [(0, 0, 2)]);
    });
}

#[test]
fn cursor_delivers_only_matching_messages() {
    let world = World::new();
    for number in 0..3000_u32 {
        let tags = if number % 1000 == 7 { "new" } else { "old" };
        world.store.append(&Message::new("orders", 0, b"x").tags(tags)).unwrap();
    }
    let tags = crate::read::TagFilter::parse("new").unwrap();
    let options = quick().tags(tags).max_pending(2);
    let cursor = world.cursor(options);
    // Skipped messages between them do not count as pending.
    assert_eq!(poll(&cursor, 1), [(0, 7, 1)]);
    assert_eq!(poll(&cursor, 9), [(0, 1007, 1)]);
    assert_eq!(poll(&cursor, 9), []);
    ack(&cursor, 0, 7).unwrap();
    assert_eq!(poll(&cursor, 9), [(0, 2007, 1)]);
    cursor.ack_up_to(0, QueueOffset::new(2008)).unwrap();
    assert_eq!(poll(&cursor, 9), []);
    assert_eq!(cursor.lag().unwrap().messages, 0);
}

/// One flush makes the acknowledgements of all cursors durable.
#[test]
fn one_flush_covers_all_cursors() {
    let world = World::new();
    world.append(0, 2);
    world.store.flush().unwrap();
    let open = |number| {
        let name = format!("cursor {number}");
        world.store.cursor("orders", &name, quick()).unwrap()
    };
    let cursors: Vec<_> = (0..50).map(open).collect();
    for cursor in &cursors {
        poll(cursor, 1);
        ack(cursor, 0, 0).unwrap();
    }
    cursors[0].flush().unwrap();
    cursors.into_iter().for_each(std::mem::forget);
    let world = world.after_crash(true);
    let reports = world.store.cursors().unwrap();
    assert_eq!(reports.len(), 50);
    reports.iter().for_each(|report| assert_eq!(acknowledged(report), [(0, 1)]));
}

#[test]
fn closing_store_or_cursor_flushes() {
    let world = World::new();
    world.append(0, 10);
    let cursor = world.cursor(quick());
    poll(&cursor, 5);
    ack(&cursor, 0, 0).unwrap();
    cursor.close().unwrap();
    let cursor = world.cursor(quick());
    assert_eq!(poll(&cursor, 1), [(0, 1, 2)]);
    ack(&cursor, 0, 1).unwrap();
    drop(cursor);
    let cursor = world.cursor(quick());
    poll(&cursor, 1);
    ack(&cursor, 0, 2).unwrap();
    world.store.close().unwrap();
    assert_eq!(cursor.flush().unwrap_err().kind(), ErrorKind::Closed);
    cursor.close().unwrap();
    let store = open(&world.disk, &world.clock);
    assert_eq!(acknowledged(&store.cursors().unwrap()[0]), [(0, 3)]);
}

/// Regression: a cursor was durable, but the messages that it had acknowledged were not. New
/// messages got their offsets and were never delivered.
#[test]
fn power_failure_leaves_no_cursor_past_queue_end() {
    let world = World::new();
    world.append(0, 2);
    world.store.flush().unwrap();
    world.store.run(Task::Checkpoint).unwrap();
    let cursor = world.cursor(quick());
    world.append(0, 8);
    assert_eq!(poll(&cursor, 100).len(), 10);
    cursor.ack_up_to(0, QueueOffset::new(6)).unwrap();
    ack(&cursor, 0, 8).unwrap();
    // The system writes the journal before the log.
    let journal = std::path::Path::new("/store/.spanlog/journal");
    world.disk.open(journal, spanlog_engine::disk::Access::Write).unwrap().sync().unwrap();
    std::mem::forget(cursor);
    let world = world.after_crash(true);
    assert_eq!(world.store.bounds("orders", 0).unwrap().unwrap().max, QueueOffset::new(2));
    assert_eq!(acknowledged(&world.store.cursors().unwrap()[0]), [(0, 0)]);
    // The later changes stay undone when the log grows again.
    world.append(0, 9);
    world.store.flush().unwrap();
    let world = world.after_crash(true);
    let rows = poll(&world.cursor(quick()), 100);
    assert_eq!(rows, (0..11).map(|offset| (0, offset, 1)).collect::<Vec<_>>());
}

/// Regression: a change was written but not flushed when its process was killed. The next flush
/// found nothing to write, and a power failure lost it.
#[test]
fn unflushed_change_is_durable_after_the_next_flush() {
    let world = World::new();
    world.append(0, 5);
    world.store.flush().unwrap();
    let cursor = world.cursor(quick());
    poll(&cursor, 5);
    cursor.ack_up_to(0, QueueOffset::new(5)).unwrap();
    std::mem::forget(cursor);
    let world = world.after_crash(false);
    world.cursor(quick()).flush().unwrap();
    let world = world.after_crash(true);
    assert_eq!(acknowledged(&world.store.cursors().unwrap()[0]), [(0, 5)]);
}

#[test]
fn missed_range_is_reported_once() {
    let world = World::new();
    world.append(0, 100);
    let cursor = world.cursor(without_hold());
    assert_eq!(poll(&cursor, 3).len(), 3);
    ack(&cursor, 0, 0).unwrap();
    world.clean(2);
    let min = world.store.bounds("orders", 0).unwrap().unwrap().min;
    assert!(min > QueueOffset::new(3));
    let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
    let offsets = QueueOffset::new(1)..min;
    assert_eq!(delivery.missed(), [MissedRange { queue: 0, offsets }]);
    assert_eq!(summary(&delivery)[0], (0, min.get(), 1));
    ack(&cursor, 0, 2).unwrap();
    let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
    assert!(delivery.missed().is_empty() && delivery.is_empty());
}

#[test]
fn missed_range_counts_towards_poll_limit() {
    let world = World::new();
    world.append(0, 100);
    let cursor = world.cursor(without_hold());
    world.clean(2);
    let one = ReadLimits::new().max_messages(1);
    let delivery = cursor.poll(one, Duration::ZERO).unwrap();
    assert_eq!((delivery.missed().len(), delivery.len()), (1, 0));
    let min = world.store.bounds("orders", 0).unwrap().unwrap().min.get();
    assert_eq!(poll(&cursor, 1), [(0, min, 1)]);
}

#[test]
fn hold_keeps_segments_until_acknowledged_or_past_bound() {
    let world = World::new();
    world.append(0, 100);
    let bytes = 5 * 4096;
    let cursor = world.cursor(quick().hold_bytes(bytes));
    world.clean(10);
    let watermarks = world.store.watermarks().unwrap();
    assert!((bytes..bytes + 4096).contains(&(watermarks.appended - watermarks.start)));
    let plan = world.store.plan_clean(true).unwrap();
    assert_eq!(
        plan.decisions[0].reason.to_string(),
        "kept: held by cursor billing of topic orders"
    );
    // The messages below the bound were missed, and this is reported.
    let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
    let first = delivery.missed()[0].offsets.end;
    assert_eq!(delivery.missed()[0].offsets.start, QueueOffset::ZERO);
    let middle = first + 20;
    cursor.ack_up_to(0, middle).unwrap();
    world.clean(10);
    let min = world.store.bounds("orders", 0).unwrap().unwrap().min;
    assert!(first < min && min <= middle, "{first} {min} {middle}");
    // A cursor that is not open keeps segments too. One that was deleted does not.
    drop(cursor);
    world.clean(3);
    assert_eq!(world.store.bounds("orders", 0).unwrap().unwrap().min, min);
    world.store.delete_cursor("orders", "billing").unwrap();
    world.clean(10);
    assert!(world.store.bounds("orders", 0).unwrap().unwrap().min > middle);
}

/// Otherwise a power failure would set the cursor back to messages that were deleted.
#[test]
fn segments_are_deleted_only_after_the_progress_is_durable() {
    let world = World::new();
    world.append(0, 100);
    world.store.flush().unwrap();
    let cursor = world.cursor(quick().hold_bytes(1 << 40));
    world.clean(10);
    assert_eq!(world.store.bounds("orders", 0).unwrap().unwrap().min, QueueOffset::ZERO);
    cursor.seek(Seek::End).unwrap();
    world.clean(10);
    assert!(world.store.bounds("orders", 0).unwrap().unwrap().min > QueueOffset::ZERO);
    std::mem::forget(cursor);
    let world = world.after_crash(true);
    assert_eq!(acknowledged(&world.store.cursors().unwrap()[0]), [(0, 100)]);
}

#[test]
fn open_cursor_cannot_be_replaced() {
    let world = World::new();
    world.append(0, 1);
    let cursor = world.cursor(quick());
    let others = [
        world.store.reset_cursor("orders", "billing", Seek::End).unwrap_err(),
        world.store.delete_cursor("orders", "billing").unwrap_err(),
    ];
    others.iter().for_each(|error| assert_eq!(error.kind(), ErrorKind::Locked, "{error}"));
    world.store.cursor("invoices", "billing", quick()).unwrap();
    drop(cursor);
    world.cursor(quick());
    let odd = [("a/b", "orders"), ("b", ""), ("b", "../x")];
    for (name, topic) in odd {
        let error = world.store.cursor(topic, name, quick()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid, "{name} {topic}");
    }
    for options in [
        quick().visibility(Duration::from_millis(0)),
        quick().max_pending(0),
        quick().max_attempts(0),
    ] {
        let error = world.store.cursor("orders", "other", options).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
    }
    let reader = Store::open_on(
        Arc::clone(&world.disk) as Arc<dyn Disk>,
        Arc::clone(&world.clock),
        "/store",
        options().read_only(true),
    );
    let reader = reader.unwrap();
    let error = reader.cursor("orders", "billing", quick()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert_eq!(reader.cursors().unwrap(), world.store.cursors().unwrap());
}

#[test]
fn seek_accepts_only_kept_offsets() {
    let world = World::new();
    world.append(0, 100);
    let cursor = world.cursor(without_hold());
    poll(&cursor, 5);
    world.clean(2);
    let bounds = world.store.bounds("orders", 0).unwrap().unwrap();
    let to = |queue, offset: u64| Seek::Offset { queue, offset: QueueOffset::new(offset) };
    let min = bounds.min.get();
    let max = bounds.max.get();
    let first = |seek| {
        cursor.seek(seek).unwrap();
        poll(&cursor, 1).first().map(|row| row.1)
    };
    assert_eq!(first(Seek::Start), Some(min));
    assert_eq!(first(Seek::End), None);
    assert_eq!(first(to(0, min)), Some(min));
    assert_eq!(first(to(0, max - 1)), Some(max - 1));
    assert_eq!(first(to(0, max)), None);
    cursor.seek(to(0, min + 7)).unwrap();
    for (seek, kind, limit) in [
        (to(0, min - 1), ErrorKind::Gone, Some(min)),
        (to(0, max + 1), ErrorKind::Invalid, Some(max)),
        (to(0, u64::MAX), ErrorKind::Invalid, Some(max)),
        (to(9, 0), ErrorKind::Invalid, None),
    ] {
        let error = cursor.seek(seek).unwrap_err();
        assert_eq!((error.kind(), error.limit()), (kind, limit), "{error}");
    }
    assert_eq!(poll(&cursor, 1), [(0, min + 7, 1)], "a failed seek does not move the cursor");
}

#[test]
fn end_of_a_queue_includes_messages_just_appended() {
    let world = World::new();
    let append = || world.store.append(&Message::new("orders", 0, b"tea")).unwrap();
    append();
    let cursor = world.cursor(quick().from_end(true));
    assert_eq!(poll(&cursor, 9), []);
    append();
    cursor.seek(Seek::End).unwrap();
    assert_eq!(poll(&cursor, 9), []);
    append();
    cursor.seek(Seek::Offset { queue: 0, offset: QueueOffset::new(3) }).unwrap();
    assert_eq!(poll(&cursor, 9), []);
}

#[test]
fn seek_by_time_finds_first_message_at_or_after() {
    let world = World::new();
    world.append(0, 3);
    world.append(1, 1);
    world.clock.advance(500);
    world.append(0, 3);
    let cursor = world.cursor(quick());
    let rows = [(0, vec![(0, 0, 1), (1, 0, 1)]), (1, vec![(0, 3, 1)]), (501, vec![])];
    for (after_ms, expected) in rows {
        cursor.seek(Seek::Time { time_ms: NOW_MS + after_ms }).unwrap();
        assert_eq!(poll(&cursor, 2)[..expected.len()], expected, "{after_ms}");
        assert_eq!(poll(&cursor, 9).is_empty(), after_ms == 501);
    }
}

#[test]
fn new_queues_are_read_from_their_start() {
    let world = World::new();
    world.append(0, 5);
    world.append(1, 5);
    let late = world.cursor(quick().from_end(true));
    let one = quick().queues(vec![1, 8]);
    let one = world.store.cursor("orders", "one", one).unwrap();
    world.append(0, 1);
    world.append(8, 2);
    assert_eq!(poll(&late, 9), [(0, 5, 1), (8, 0, 1), (8, 1, 1)]);
    assert_eq!(poll(&one, 99).len(), 7);
    assert_eq!(acknowledged(&one.report().unwrap()), [(1, 0), (8, 0)]);
    // The starting offsets are durable before the first flush, so no message is skipped after a
    // crash.
    std::mem::forget((late, one));
    let world = world.after_crash(false);
    let reports = world.store.cursors().unwrap();
    assert_eq!(acknowledged(&reports[0]), [(0, 5), (1, 5), (8, 0)]);
}

#[test]
fn lag_reports_messages_bytes_and_age() {
    let world = World::new();
    world.append(0, 3);
    world.clock.advance(500);
    world.append(1, 2);
    let cursor = world.cursor(quick());
    world.clock.advance(100);
    let size = world.store.read("orders", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    let size = size.get(0).unwrap().bytes().len() as u64;
    let lag = |messages, age_ms| Lag { messages, bytes: messages * size, age_ms };
    assert_eq!(cursor.lag().unwrap(), lag(5, Some(600)));
    poll(&cursor, 9);
    ack(&cursor, 0, 1).unwrap();
    assert_eq!(cursor.lag().unwrap(), lag(4, Some(600)));
    cursor.ack_up_to(0, QueueOffset::new(3)).unwrap();
    assert_eq!(cursor.lag().unwrap(), lag(2, Some(100)));
    cursor.ack_up_to(1, QueueOffset::new(2)).unwrap();
    assert_eq!(cursor.lag().unwrap(), Lag::default());
}

/// Regression: a loop that ran until the lag was 0 ended before the first message was delivered.
#[test]
fn lag_includes_messages_just_appended() {
    let world = World::new();
    let cursor = world.cursor(quick());
    for count in 1..=3 {
        world.store.append(&Message::new("orders", 0, b"tea")).unwrap();
        assert_eq!(cursor.lag().unwrap().messages, count);
    }
}

#[test]
fn cursors_are_copied_reset_and_deleted() {
    let world = World::new();
    world.append(0, 9);
    let cursor = world.cursor(quick());
    poll(&cursor, 9);
    cursor.ack_up_to(0, QueueOffset::new(4)).unwrap();
    world.store.copy_cursor("orders", "billing", "audit").unwrap();
    let names = ["audit", "billing"].map(|name| ("orders".to_owned(), name.to_owned()));
    assert_eq!(world.store.cursor_names().unwrap(), names);
    assert_eq!(world.store.cursor_queues("orders", "audit").unwrap()[0].acknowledged.get(), 4);
    let taken = world.store.copy_cursor("orders", "billing", "audit").unwrap_err();
    let missing = world.store.copy_cursor("orders", "missing", "other").unwrap_err();
    assert_eq!((taken.kind(), missing.kind()), (ErrorKind::Invalid, ErrorKind::Invalid));
    drop(cursor);
    world.store.reset_cursor("orders", "billing", Seek::End).unwrap();
    world.store.flush().unwrap();
    let world = world.after_crash(true);
    let names = |store: &Store| -> Vec<_> {
        let row = |report: CursorReport| (report.name.clone(), acknowledged(&report));
        store.cursors().unwrap().into_iter().map(row).collect()
    };
    let rows = [("audit".to_owned(), vec![(0, 4)]), ("billing".to_owned(), vec![(0, 9)])];
    assert_eq!(names(&world.store), rows);
    world.store.delete_cursor("orders", "audit").unwrap();
    let world = world.after_crash(true);
    assert_eq!(names(&world.store), rows[1..]);
    let gone = world.store.delete_cursor("orders", "audit").unwrap_err();
    assert_eq!(gone.kind(), ErrorKind::Invalid);
}

/// Corrupt progress neither prevents opening the store nor makes its cursors start over.
#[test]
fn corrupt_progress_disables_cursors() {
    let world = World::new();
    world.append(0, 3);
    drop(world.cursor(quick()));
    let path = std::path::Path::new("/store/.spanlog/journal");
    world.disk.replace(path, b"not a journal").unwrap();
    let world = world.after_crash(false);
    let errors = [
        world.store.cursors().unwrap_err(),
        world.store.cursor("orders", "billing", quick()).unwrap_err(),
        world.store.cursor("orders", "other", quick()).unwrap_err(),
        world.store.copy_cursor("orders", "billing", "other").unwrap_err(),
    ];
    for error in errors {
        assert_eq!((error.kind(), error.path()), (ErrorKind::Corrupt, Some(path)), "{error}");
    }
    world.append(0, 1);
}

/// Regression: a corrupt message stopped the consumers of its queue unless they knew where to seek.
/// Now each poll of an ordered cursor reports it, the other queues continue, and a seek or
/// [`OnDamage::Skip`] skips it.
#[test]
fn poll_reports_corrupt_record_until_skipped() {
    let world = World::new();
    world.append(0, 5);
    world.append(1, 2);
    let limits = ReadLimits::new().max_messages(1);
    let batch = world.store.read("orders", 0, QueueOffset::new(2), limits).unwrap();
    let position = batch.get(0).unwrap().position().get();
    drop(batch);
    let World { disk, clock, store } = world;
    store.close().unwrap();
    drop(store);
    let path = std::path::Path::new("/store/commitlog/00000000000000000000");
    let mut bytes = disk.read(path).unwrap().unwrap();
    // Overwrites its length and its position.
    let begin = usize::try_from(position).unwrap();
    bytes[begin..begin + 36].fill(0x5A);
    disk.write(path, &bytes);
    let world = World { store: open(&disk, &clock), disk, clock };
    let cursor = world.cursor(quick().ordered(true));
    let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
    let found: Vec<_> =
        delivery.iter().map(|one| (one.queue(), one.queue_offset().get())).collect();
    assert_eq!(found, [(0, 0), (0, 1), (1, 0), (1, 1)]);
    delivery.iter().for_each(|one| cursor.ack(one.lease()).unwrap());
    for _ in 0..3 {
        let error = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap_err();
        assert_eq!(
            (error.kind(), error.path(), error.offset()),
            (ErrorKind::Corrupt, Some(path), Some(position))
        );
    }
    cursor.seek(Seek::Offset { queue: 0, offset: QueueOffset::new(3) }).unwrap();
    assert_eq!(poll(&cursor, 9), [(0, 3, 1), (0, 4, 1)]);
    drop(cursor);
    let World { disk, clock, store } = world;
    store.close().unwrap();
    drop(store);
    let shared = (Arc::clone(&disk) as Arc<dyn Disk>, Arc::clone(&clock));
    let skipping = options().on_damage(OnDamage::Skip);
    let store = Store::open_on(shared.0, shared.1, "/store", skipping).unwrap();
    let cursor = store.cursor("orders", "audit", quick()).unwrap();
    let found: Vec<_> = poll(&cursor, 9).into_iter().filter(|row| row.0 == 0).collect();
    assert_eq!(found, [(0, 0, 1), (0, 1, 1), (0, 3, 1), (0, 4, 1)]);
}

#[test]
fn progress_of_cursors_can_be_set() {
    let world = World::new();
    world.append(0, 9);
    world.append(1, 9);
    let offsets = |topic: &str, name: &str, offsets: &[(u32, u64)]| {
        let offsets = offsets.iter().map(|&(queue, at)| (queue, QueueOffset::new(at))).collect();
        CursorOffsets { topic: topic.into(), name: name.into(), offsets }
    };
    let all = [
        offsets("invoices", "%RETRY%x", &[(3, 8)]),
        offsets("orders", "billing", &[(0, 5), (1, 700)]),
    ];
    world.store.set_cursors(&all).unwrap();
    let reports = world.store.cursors().unwrap();
    let acknowledged = reports.iter().map(|report| {
        let queue = |row: &CursorQueue| (row.queue, row.acknowledged.get());
        (report.name.as_str(), report.queues.iter().map(queue).collect())
    });
    let expected = [("%RETRY%x", vec![(3, 0)]), ("billing", vec![(0, 5), (1, 9)])];
    assert_eq!(acknowledged.collect::<Vec<_>>(), expected);
    world.store.flush().unwrap();
    let world = world.after_crash(true);
    let cursor = world.cursor(quick());
    assert_eq!(poll(&cursor, 2), [(0, 5, 1), (0, 6, 1)]);
    assert_eq!(world.store.set_cursors(&all).unwrap_err().kind(), ErrorKind::Locked);
    let invalid = [offsets("orders", "audit", &[(0, 5)]), offsets("orders", "a/b", &[(0, 1)])];
    assert_eq!(world.store.set_cursors(&invalid).unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(world.store.cursors().unwrap().len(), 2, "a failed call creates no cursors");
}

/// Regression: cleaning deleted messages that a cursor held, because they were not indexed yet.
#[test]
fn hold_includes_messages_just_appended() {
    let world = World::new();
    world.append(0, 1);
    let cursor = world.cursor(quick().hold_bytes(1 << 40));
    poll(&cursor, 1);
    ack(&cursor, 0, 0).unwrap();
    for _ in 0..100 {
        world.store.append(&Message::new("orders", 0, &[b'x'; 100])).unwrap();
    }
    world.clean(10);
    let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
    assert_eq!((delivery.missed(), delivery.len()), (&[][..], 100));
}

/// Regression: the offset was set to the end of the index, not to that of the queue.
#[test]
fn progress_can_be_set_after_messages_just_appended() {
    let world = World::new();
    for _ in 0..5 {
        world.store.append(&Message::new("orders", 0, b"tea")).unwrap();
    }
    let offsets = [(0, QueueOffset::new(4))].into();
    let all = [CursorOffsets { topic: "orders".into(), name: "billing".into(), offsets }];
    world.store.set_cursors(&all).unwrap();
    assert_eq!(poll(&world.cursor(quick()), 9), [(0, 4, 1)]);
}

/// Regression: the copy waited for the consumers of the original.
#[test]
fn copied_cursor_delivers_what_the_original_is_processing() {
    let world = World::new();
    world.append(0, 3);
    let cursor = world.cursor(quick());
    poll(&cursor, 3);
    cursor.extend(lease(&cursor, 0, 1), Duration::MAX).unwrap();
    cursor.nack(lease(&cursor, 0, 2), Duration::from_secs(1), None).unwrap();
    world.store.copy_cursor("orders", "billing", "audit").unwrap();
    let copy = world.store.cursor("orders", "audit", quick()).unwrap();
    assert_eq!(poll(&copy, 9), [(0, 0, 2), (0, 1, 2)]);
}

/// Regression: a queue that the cursor had not polled yet was skipped when the cursor was opened
/// again with a list of queues.
#[test]
fn listed_queues_of_an_existing_cursor_are_not_skipped() {
    let world = World::new();
    world.append(0, 1);
    let all = quick().from_end(true);
    drop(world.cursor(all.clone()));
    world.append(7, 2);
    let cursor = world.cursor(all.queues(vec![7]));
    assert_eq!(poll(&cursor, 9), [(7, 0, 1), (7, 1, 1)]);
}

/// Regression: a message due in another queue made the polls of a handle return to it every
/// millisecond.
#[test]
fn next_due_time_is_that_of_the_own_queues() {
    let world = World::new();
    world.append(0, 1);
    world.append(1, 1);
    drop({
        let all = world.cursor(quick());
        poll(&all, 9);
        all
    });
    let cursor = world.cursor(quick().queues(vec![0]));
    assert_eq!(poll(&cursor, 9), [(0, 0, 2)]);
    assert_eq!(cursor.next_due_ms().unwrap(), Some(NOW_MS + 1000));
    assert_eq!(member(&cursor).time_until_due(), Duration::from_secs(1));
}

/// Polls `waiting` in another thread until `change` makes a message available to it.
fn poll_during(world: &World, waiting: &Cursor, change: impl FnOnce()) -> Vec<(u32, u64, u32)> {
    let wait = || summary(&waiting.poll(ReadLimits::new(), Duration::from_secs(600)).unwrap());
    thread::scope(|scope| {
        let waits = scope.spawn(wait);
        while !world.store.local().unwrap().engine.waiting().has_waiters() && !waits.is_finished() {
            thread::yield_now();
        }
        change();
        waits.join().unwrap()
    })
}

/// Regression: only `nack` woke the other handles.
#[test]
fn shortened_time_wakes_the_other_handles() {
    let world = World::new();
    world.append(0, 1);
    let options = CursorOptions::new().visibility(Duration::from_millis(1 << 40));
    let one = world.cursor(options.clone());
    let two = world.cursor(options);
    assert_eq!(poll(&one, 1), [(0, 0, 1)]);
    let shorten = || one.extend(lease(&one, 0, 0), Duration::ZERO).unwrap();
    assert_eq!(poll_during(&world, &two, shorten), [(0, 0, 2)]);
}

/// Regression: an acknowledgement woke the handles whose window was full only if that of its own
/// handle was full too.
#[test]
fn acknowledgement_wakes_handles_with_a_smaller_window() {
    let world = World::new();
    world.append(0, 3);
    let patient = CursorOptions::new().visibility(Duration::from_millis(1 << 40));
    let wide = world.cursor(patient.clone().max_pending(1024));
    let narrow = world.cursor(patient.max_pending(1));
    assert_eq!(poll(&wide, 2).len(), 2);
    let acknowledge = || [0, 1].into_iter().for_each(|offset| ack(&wide, 0, offset).unwrap());
    assert_eq!(poll_during(&world, &narrow, acknowledge), [(0, 2, 1)]);
}

/// Regression: a delay was shortened by the time by which the clock had been set back before.
#[test]
fn delay_is_kept_after_the_clock_was_set_back() {
    let world = World::new();
    world.append(0, 1);
    let cursor = world.cursor(quick());
    poll(&cursor, 1);
    world.clock.advance(-3_600_000);
    cursor.nack(lease(&cursor, 0, 0), Duration::from_secs(60), None).unwrap();
    assert_eq!(poll(&cursor, 1), []);
    world.clock.advance(60_000);
    assert_eq!(poll(&cursor, 1), [(0, 0, 2)]);
}

/// Regression: messages were skipped silently while cleaning deleted their segment.
#[test]
fn missed_range_is_reported_during_cleaning() {
    let world = World::new();
    world.append(0, 100);
    let cursor = world.cursor(quick());
    // What cleaning does before it removes the index entries.
    world.store.local().unwrap().engine.log().remove_before(crate::Position::new(2 * 4096));
    let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
    let [MissedRange { queue: 0, offsets }] = delivery.missed() else { panic!("{delivery:?}") };
    assert_eq!(offsets.start, QueueOffset::ZERO);
    assert_eq!(poll(&cursor, 1), [(0, offsets.end.get(), 1)]);
}

/// Regression: moving many messages took longer than their visibility time, so another poll moved
/// them too.
#[test]
fn dead_letters_are_moved_once() {
    let world = World::new();
    world.append(0, 2);
    let once = quick().max_attempts(1);
    let one = world.cursor(once.clone());
    let two = world.cursor(once);
    poll(&one, 1);
    poll(&one, 1);
    world.clock.advance(1000);
    let exhausted = member(&one).collect(ReadLimits::new()).exhausted;
    world.clock.advance(60_000);
    assert_eq!(poll(&two, 9), []);
    assert_eq!(exhausted.len(), 2);
    assert_eq!(member(&one).move_dead_letters(&exhausted, Attempts::All), Attempts::All);
    world.store.wait_indexed().unwrap();
    assert_eq!(world.store.bounds("%DLQ%billing", 0).unwrap().unwrap().max, QueueOffset::new(2));
}

/// A message whose properties have no room for its origin.
#[test]
fn largest_messages_are_moved_to_the_dead_letter_topic() {
    let world = World::new();
    let long = "x".repeat(32_600);
    let store = Store::open_on(
        Arc::new(MemDisk::new()),
        Arc::clone(&world.clock),
        "/store",
        options().segment_size(1 << 20),
    )
    .unwrap();
    store.append(&Message::new("orders", 0, b"poison").properties(&[("long", &long)])).unwrap();
    let once = quick().max_attempts(1);
    let cursor = store.cursor("orders", "billing", once).unwrap();
    assert_eq!(poll(&cursor, 1), [(0, 0, 1)]);
    cursor.nack(lease(&cursor, 0, 0), Duration::ZERO, None).unwrap();
    assert_eq!(poll(&cursor, 1), []);
    assert_eq!(cursor.lag().unwrap().messages, 0);
}

/// Regression: a poll returned only after it had moved all dead letters, or had checked all
/// messages that did not match its filter.
#[test]
fn poll_without_messages_ends_after_its_timeout() {
    let world = World::new();
    world.append(0, 3);
    let cursor = world.cursor(quick().max_attempts(1));
    for _ in 0..3 {
        assert_eq!(poll(&cursor, 1).len(), 1);
    }
    world.clock.advance(1000);
    let one = ReadLimits::new().max_messages(1);
    assert!(cursor.poll(one, Duration::from_nanos(1)).unwrap().is_empty());
    assert_eq!(cursor.lag().unwrap().messages, 2);
    assert_eq!(poll(&cursor, 1), []);
    assert_eq!(cursor.lag().unwrap().messages, 0);
}
