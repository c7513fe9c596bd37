//! Tests of the identity of deliveries, of attempts, and of steps of the clock.

use super::*;
use crate::Lease;

const HOUR_MS: i64 = 3_600_000;
const MINUTE: Duration = Duration::from_secs(60);

fn limited(max_attempts: u32) -> CursorOptions {
    quick().max_attempts(max_attempts)
}

fn take(cursor: &Cursor) -> Lease {
    let one = ReadLimits::new().max_messages(1);
    cursor.poll(one, Duration::ZERO).unwrap().iter().next().unwrap().lease()
}

fn assert_all_calls_fail(cursor: &Cursor, lease: Lease, kind: ErrorKind) {
    let outcomes = [
        cursor.ack(lease),
        cursor.nack(lease, Duration::ZERO, None),
        cursor.release(lease),
        cursor.extend(lease, Duration::ZERO),
        cursor.dead_letter(lease, None),
    ];
    assert_eq!(outcomes.map(|outcome| outcome.unwrap_err().kind()), [kind; 5]);
}

/// Returns the attempts and the reason of each dead letter.
fn dead_letters(world: &World) -> Vec<String> {
    let batch = world.store.read("%DLQ%billing", 0, QueueOffset::ZERO, ReadLimits::new());
    let describe = |stored: crate::Stored<'_>| {
        let view = stored.decode_verified().unwrap();
        ["DLQ_ATTEMPTS", "DLQ_REASON"].map(|name| view.property(name).unwrap_or("-")).join(" ")
    };
    batch.unwrap().iter().map(describe).collect()
}

#[test]
fn late_worker_learns_that_it_lost_the_job_and_changes_nothing() {
    let world = World::new();
    world.append(0, 1);
    let cursor = world.cursor(quick());
    let late = take(&cursor);
    world.clock.advance(1000);
    let current = take(&cursor);
    assert_all_calls_fail(&cursor, late, ErrorKind::LeaseLost);
    assert_eq!((poll(&cursor, 9), cursor.lag().unwrap().messages), (vec![], 1));
    // Its time is over too, but no other worker has the job.
    world.clock.advance(1000);
    cursor.ack(current).unwrap();
    cursor.ack(current).unwrap();
    assert_all_calls_fail(&cursor, late, ErrorKind::LeaseLost);
    assert_eq!((cursor.lag().unwrap().messages, dead_letters(&world)), (0, vec![]));
}

/// In all of these cases, the next delivery is attempt 1 again.
#[test]
fn lease_does_not_match_a_later_delivery_with_the_same_attempt() {
    let world = World::new();
    world.append(0, 1);
    let cursor = world.cursor(quick());
    let released = take(&cursor);
    cursor.release(released).unwrap();
    let before_seek = take(&cursor);
    cursor.seek(Seek::Start).unwrap();
    let of_deleted = take(&cursor);
    drop(cursor);
    world.store.delete_cursor("orders", "billing").unwrap();
    let world = world.after_crash(false);
    let cursor = world.cursor(quick());
    assert_eq!(poll(&cursor, 9), [(0, 0, 1)]);
    for lease in [released, before_seek, of_deleted] {
        assert_all_calls_fail(&cursor, lease, ErrorKind::LeaseLost);
    }
}

#[test]
fn lease_of_another_cursor_topic_or_store_is_invalid() {
    let [world, other] = [World::new(), World::new()];
    [&world, &other].into_iter().for_each(|world| world.append(0, 1));
    world.store.append(&Message::new("mails", 0, b"hello")).unwrap();
    let cursor = world.cursor(quick());
    take(&cursor);
    let audit = world.store.cursor("orders", "audit", quick()).unwrap();
    let mails = world.store.cursor("mails", "billing", quick()).unwrap();
    for foreign in [audit, mails, other.cursor(quick())] {
        assert_all_calls_fail(&cursor, take(&foreign), ErrorKind::Invalid);
    }
    assert_eq!((poll(&cursor, 9), cursor.lag().unwrap().messages), (vec![], 1));
}

/// A thread that renews leases races with the worker's rejection.
#[test]
fn rejection_ends_the_lease_and_keeps_its_delay() {
    let world = World::new();
    world.append(0, 1);
    let cursor = world.cursor(quick());
    let lease = take(&cursor);
    cursor.nack(lease, MINUTE, None).unwrap();
    cursor.nack(lease, Duration::ZERO, None).unwrap();
    for outcome in [cursor.extend(lease, Duration::ZERO), cursor.ack(lease)] {
        assert_eq!(outcome.unwrap_err().kind(), ErrorKind::LeaseLost);
    }
    cursor.ack_up_to(0, QueueOffset::new(1)).unwrap();
    assert_eq!(cursor.next_due_ms().unwrap(), Some(NOW_MS + 60_000));
}

#[test]
fn lease_survives_a_restart() {
    for keep_leases in [false, true] {
        let world = World::new();
        world.append(0, 1);
        let old = world.cursor(quick().keep_leases(keep_leases));
        let text = take(&old).to_string();
        let world = world.after_crash(false);
        let cursor = world.cursor(quick());
        cursor.ack(text.parse().unwrap()).unwrap();
        assert_eq!(cursor.lag().unwrap().messages, 0);
    }
}

#[test]
fn endless_lease_lasts_as_long_as_its_handle() {
    for keep_leases in [false, true] {
        let world = World::new();
        world.append(0, 1);
        let endless = quick().visibility(Duration::MAX).keep_leases(keep_leases);
        let one = world.cursor(endless);
        let two = world.cursor(quick());
        take(&one);
        let watch = two.watch().unwrap();
        watch.clear_event().unwrap();
        world.clock.advance(1 << 50);
        assert_eq!((poll(&two, 9), two.next_due_ms().unwrap()), (vec![], None));
        drop(one);
        assert!(watch.wait(Duration::ZERO).unwrap());
        assert_eq!(poll(&two, 9), [(0, 0, 2)]);
    }
}

#[test]
fn job_that_ends_its_worker_uses_up_only_its_own_attempts() {
    let mut world = World::new();
    (0..2).for_each(|queue| world.append(queue, 10));
    let mut done = 0;
    for _ in 0..4 {
        let cursor = world.cursor(limited(3));
        let mut jobs = std::iter::repeat_with(|| poll(&cursor, 99))
            .take_while(|jobs| !jobs.is_empty())
            .flatten();
        while let Some((queue, offset, attempt)) =
            jobs.next().filter(|job| (job.0, job.1) != (0, 3))
        {
            assert!(attempt <= 2, "job {offset} of queue {queue} was delivered with the bad one");
            ack(&cursor, queue, offset).unwrap();
            done += 1;
        }
        world = world.after_crash(false);
    }
    assert_eq!((done, dead_letters(&world)), (19, vec!["3 worker ended".to_owned()]));
}

#[test]
fn jobs_that_never_ran_do_not_become_dead_letters_with_their_batch() {
    for max_attempts in [1, 2] {
        let mut world = World::new();
        (0..2).for_each(|queue| world.append(queue, 10));
        let mut cursor = world.cursor(limited(max_attempts));
        if max_attempts == 2 {
            for (queue, offset, _) in poll(&cursor, 99) {
                cursor.nack(lease(&cursor, queue, offset), Duration::ZERO, None).unwrap();
            }
        }
        assert_eq!(poll(&cursor, 99).len(), 20);
        let mut done = 0;
        for _ in 0..3 {
            world = world.after_crash(false);
            cursor = world.cursor(limited(max_attempts));
            while let [(queue, offset, attempt)] = poll(&cursor, 99)[..]
                && (queue, offset) != (0, 3)
            {
                assert_eq!(attempt, max_attempts);
                ack(&cursor, queue, offset).unwrap();
                done += 1;
            }
        }
        let letter = format!("{max_attempts} worker ended");
        assert_eq!((done, dead_letters(&world)), (19, vec![letter]));
    }
}

#[test]
fn jobs_of_a_batch_whose_lease_expires_get_their_last_attempt_again() {
    let world = World::new();
    world.append(0, 2);
    let cursor = world.cursor(limited(1));
    assert_eq!(poll(&cursor, 9).len(), 2);
    world.clock.advance(1000);
    assert_eq!(poll(&cursor, 9), [(0, 0, 1)]);
    assert_eq!(poll(&cursor, 9), [(0, 1, 1)]);
    ack(&cursor, 0, 1).unwrap();
    world.clock.advance(1000);
    assert_eq!(poll(&cursor, 9), []);
    assert_eq!(dead_letters(&world), ["1 lease expired"]);
}

#[test]
fn dead_letters_have_their_reason_even_after_a_crash() {
    let world = World::new();
    world.append(0, 4);
    let old = world.cursor(limited(1).keep_leases(true));
    let leases = [0; 4].map(|_| take(&old));
    old.dead_letter(leases[3], Some(&format!("\x01{}", "\u{e9}".repeat(600)))).unwrap();
    old.nack(leases[0], MINUTE, Some("no paper")).unwrap();
    old.nack(leases[1], MINUTE, None).unwrap();
    let world = world.after_crash(false);
    world.clock.advance(1000);
    assert_eq!(poll(&world.cursor(limited(1)), 9), []);
    let long = format!("1  {}", "\u{e9}".repeat(511));
    assert_eq!(dead_letters(&world), [&long, "1 no paper", "1 -", "1 lease expired"]);
}

#[test]
fn dead_letter_that_cannot_be_appended_stops_no_other_job() {
    let world = World::new();
    // Its copy does not fit into a segment, because the name of its topic is longer.
    let append = |&len: &usize| world.store.append(&Message::new("orders", 0, &vec![0; len]));
    (0..4096).rev().find(|len| append(len).is_ok()).unwrap();
    world.append(0, 1);
    let cursor = world.cursor(limited(1));
    cursor.nack(take(&cursor), Duration::ZERO, None).unwrap();
    cursor.ack(take(&cursor)).unwrap();
    world.clock.advance(60_000);
    assert_eq!((poll(&cursor, 9), cursor.counts().unwrap().dead), (vec![], 1));
    assert!(cursor.next_due_ms().unwrap() > Some(world.clock.now_ms()), "it is tried again later");
}

#[test]
fn steps_of_the_clock_change_neither_leases_nor_delays() {
    type Event = fn(World) -> World;
    let events: [Event; 3] = [
        |world| world,
        |world| {
            world.store.run(Task::Flush).unwrap();
            world.after_crash(false)
        },
        |world| {
            world.store.close().unwrap();
            world.after_crash(true)
        },
    ];
    for (event, step_ms) in events.into_iter().flat_map(|one| [(one, HOUR_MS), (one, -HOUR_MS)]) {
        let world = World::new();
        world.append(0, 2);
        let old = world.cursor(quick().keep_leases(true));
        old.nack(take(&old), MINUTE, None).unwrap();
        old.extend(take(&old), MINUTE).unwrap();
        world.clock.set(NOW_MS + step_ms);
        let world = event(world);
        let cursor = world.cursor(quick());
        assert_eq!(cursor.next_due_ms().unwrap(), Some(NOW_MS + step_ms + 60_000));
        world.clock.advance(59_999);
        assert_eq!(poll(&cursor, 9), []);
        world.clock.advance(1);
        assert_eq!(poll(&cursor, 9), [(0, 0, 2), (0, 1, 2)]);
    }
}

/// A device without a battery for its clock starts in 1970.
#[test]
fn delay_does_not_grow_if_the_clock_is_set_back_while_the_store_is_closed() {
    for (start_ms, left_ms) in [(0, 60_000), (NOW_MS + 45_000, 15_000)] {
        let world = World::new();
        world.append(0, 1);
        let old = world.cursor(quick());
        old.nack(take(&old), MINUTE, None).unwrap();
        world.store.close().unwrap();
        world.clock.set(start_ms);
        let world = world.after_crash(false);
        assert_eq!(world.cursor(quick()).next_due_ms().unwrap(), Some(start_ms + left_ms));
    }
}

#[test]
fn pages_are_removed_with_their_messages_and_their_cursor() {
    let world = World::new();
    world.append(0, 100);
    let keys = |world: &World| {
        let journal = &world.store.local().unwrap().journal;
        journal
            .read(|values| values.entries().filter(|(key, _)| key.contains("billing/0")).count())
            .unwrap()
    };
    let cursor = world.cursor(quick());
    poll(&cursor, 100);
    assert_eq!(keys(&world), 4);
    cursor.ack_up_to(0, QueueOffset::new(40)).unwrap();
    assert_eq!(keys(&world), 3);
    drop(cursor);
    let world = world.after_crash(false);
    world.store.copy_cursor("orders", "billing", "audit").unwrap();
    world.store.reset_cursor("orders", "billing", Seek::Start).unwrap();
    assert_eq!(keys(&world), 1);
    poll(&world.cursor(quick()), 100);
    world.store.delete_cursor("orders", "billing").unwrap();
    let world = world.after_crash(false);
    assert_eq!((keys(&world), world.store.cursors().unwrap()[0].lag.messages), (0, 60));
}
