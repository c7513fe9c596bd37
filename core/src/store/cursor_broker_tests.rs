//! Tests of ordered cursors, kept leases and explicit dead letters.

use spanlog_engine::index::consume_queue::TagFilter;

use super::*;

const LEASE: Duration = Duration::from_millis(VISIBILITY_MS);
const FIRST: QueueOffset = QueueOffset::ZERO;

fn ordered() -> CursorOptions {
    quick().ordered(true)
}

fn leasing() -> CursorOptions {
    quick().keep_leases(true)
}

/// Returns a world with `count` messages in queue 0, and a cursor.
fn filled(count: u64, options: CursorOptions) -> (World, Cursor) {
    let world = World::new();
    world.append(0, count);
    let cursor = world.cursor(options);
    (world, cursor)
}

fn dead_count(world: &World) -> usize {
    world.store.wait_indexed().unwrap();
    world.store.read("%DLQ%billing", 0, FIRST, ReadLimits::new()).unwrap().len()
}

#[test]
fn ordered_queue_is_blocked_until_all_its_messages_are_acknowledged() {
    let (world, cursor) = filled(4, ordered());
    assert_eq!(poll(&cursor, 2), [(0, 0, 1), (0, 1, 1)]);
    world.append(1, 1);
    ack(&cursor, 0, 0).unwrap();
    assert_eq!(poll(&world.cursor(leasing().ordered(true)), 9), [(1, 0, 1)]);
    cursor.nack(lease(&cursor, 0, 1), LEASE, None).unwrap();
    assert_eq!(poll(&cursor, 9), []);
    ack(&cursor, 1, 0).unwrap();
    world.clock.advance(VISIBILITY_MS as i64);
    assert_eq!(poll(&cursor, 9), [(0, 1, 2)]);
    ack(&cursor, 0, 1).unwrap();
    assert_eq!(poll(&cursor, 9), [(0, 2, 1), (0, 3, 1)]);
}

#[test]
fn poisoned_message_does_not_use_up_the_attempts_of_later_ones() {
    let (world, cursor) = filled(3, ordered().max_attempts(3));
    poll(&cursor, 2);
    cursor.nack(lease(&cursor, 0, 1), Duration::ZERO, None).unwrap();
    for expected in [(0, 0, 2), (0, 0, 3), (0, 1, 2)] {
        let due_ms = world.clock.now_ms() + VISIBILITY_MS as i64;
        assert_eq!((poll(&cursor, 9), cursor.next_due_ms().unwrap()), (vec![], Some(due_ms)));
        world.clock.advance(VISIBILITY_MS as i64);
        assert_eq!(poll(&cursor, 9), [expected]);
    }
    assert_eq!(dead_count(&world), 1);
}

#[test]
fn ordered_cursor_with_a_filter_continues_after_a_crash() {
    let options = || ordered().tags(TagFilter::parse("a").unwrap());
    let (world, old) = filled(0, options());
    for tag in ["a", "b", "a", "b", "a"] {
        world.store.append(&Message::new("orders", 0, b"job").tags(tag)).unwrap();
    }
    assert_eq!(poll(&old, 2), [(0, 0, 1), (0, 2, 1)]);
    let world = world.after_crash(false);
    let cursor = world.cursor(options());
    for (offset, attempt) in [(0, 2), (2, 2), (4, 1)] {
        assert_eq!(poll(&cursor, 9), [(0, offset, attempt)]);
        ack(&cursor, 0, offset).unwrap();
    }
}

#[test]
fn any_handle_that_unblocks_an_ordered_queue_wakes_the_watch() {
    let calls: [fn(&Cursor) -> Result<()>; 4] = [
        |cursor| cursor.ack(lease(cursor, 0, 0)),
        |cursor| cursor.dead_letter(lease(cursor, 0, 0), None),
        |cursor| cursor.nack(lease(cursor, 0, 0), Duration::ZERO, None),
        |cursor| cursor.extend(lease(cursor, 0, 0), Duration::ZERO),
    ];
    for (call, count) in calls.into_iter().flat_map(|call| [(call, 1), (call, 2)]) {
        let (world, cursor) = filled(3, ordered());
        let other = world.cursor(leasing());
        let watch = cursor.watch().unwrap();
        for &(_, offset, _) in &poll(&cursor, count)[1..] {
            cursor.nack(lease(&cursor, 0, offset), Duration::ZERO, None).unwrap();
        }
        watch.clear_event().unwrap();
        assert!(poll(&cursor, 9).is_empty() && !watch.wait(Duration::ZERO).unwrap());
        call(&other).unwrap();
        assert!(watch.wait(Duration::ZERO).unwrap() && !poll(&cursor, 9).is_empty());
    }
}

#[test]
fn kept_leases_survive_their_handle_and_a_crash() {
    let (world, cursor) = filled(2, leasing().max_pending(1));
    assert_eq!([poll(&cursor, 9), poll(&cursor, 9)], [[(0, 0, 1)], [(0, 1, 1)]]);
    drop(cursor);
    let old = world.cursor(leasing());
    old.extend(lease(&old, 0, 0), LEASE * 5).unwrap();
    let world = world.after_crash(false);
    let cursor = world.cursor(leasing());
    assert_eq!(poll(&cursor, 9), []);
    world.clock.advance(VISIBILITY_MS as i64);
    assert_eq!(poll(&cursor, 9), [(0, 1, 2)]);
}

#[test]
fn last_attempt_can_be_extended() {
    let (world, cursor) = filled(1, leasing().max_attempts(1));
    poll(&cursor, 9);
    cursor.extend(lease(&cursor, 0, 0), LEASE * 3).unwrap();
    for count in [0, 1] {
        world.clock.advance(2 * VISIBILITY_MS as i64);
        assert_eq!((poll(&cursor, 9), dead_count(&world)), (vec![], count));
    }
}

#[test]
fn concurrent_calls_move_a_dead_letter_once() {
    let (world, cursor) = filled(20, quick());
    for queue in [0, 7] {
        assert_eq!(
            cursor.dead_letter(lease(&cursor, queue, 0), None).unwrap_err().kind(),
            ErrorKind::LeaseLost
        );
    }
    poll(&cursor, 20);
    ack(&cursor, 0, 3).unwrap();
    let move_all =
        || (0..20).for_each(|at| cursor.dead_letter(lease(&cursor, 0, at), None).unwrap());
    thread::scope(|scope| (0..4).for_each(|_| _ = scope.spawn(move_all)));
    assert_eq!((dead_count(&world), cursor.next_due_ms().unwrap()), (19, None));
}

#[test]
fn invalid_topic_name_gets_a_derived_one_for_dead_letters() {
    let (world, _) = filled(1, quick());
    let cursor = world.store.cursor("orders", "two words", quick()).unwrap();
    poll(&cursor, 1);
    cursor.dead_letter(lease(&cursor, 0, 0), None).unwrap();
    world.store.wait_indexed().unwrap();
    let topic = format!("%DLQ%two_words%{:08x}", spanlog_engine::base::crc::checksum(b"two words"));
    assert_eq!(world.store.read(&topic, 0, FIRST, ReadLimits::new()).unwrap().len(), 1);
}

#[test]
fn dead_letters_of_delayed_and_prepared_messages_are_not_parked_again() {
    let (world, cursor) = filled(0, quick());
    let message = Message::new("orders", 0, b"job");
    world.store.commit(&world.store.prepare(&message).unwrap()).unwrap();
    world.store.append(&message.delay(LEASE)).unwrap();
    world.clock.advance(2 * VISIBILITY_MS as i64);
    world.store.run(Task::Deliver).unwrap();
    world.store.wait_indexed().unwrap();
    for (queue, offset, _) in poll(&cursor, 9) {
        cursor.dead_letter(lease(&cursor, queue, offset), None).unwrap();
    }
    let world = world.after_crash(false);
    assert_eq!(dead_count(&world), 2);
    assert!(world.store.delayed(None, 9).unwrap().is_empty());
    assert!(world.store.transactions(Duration::ZERO, 9).unwrap().is_empty());
}
