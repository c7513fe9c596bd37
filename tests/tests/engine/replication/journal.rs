//! Followers have the cursors, the state and the deleted topics of their leader.

use std::time::Duration;

use spanlog::{CursorOptions, ErrorKind, Message, QueueOffset, ReadLimits, Seek};
use spanlog_tests::small_store::{TOPIC, append};

use super::{elect, group, trio, wait_for_copy};
use crate::moments::{History, Moment};

#[test]
fn a_follower_has_every_change_that_has_returned() {
    let [leader, follower, third] = group().map(|machine| machine.open());
    elect(&leader, 1, &[&follower]);
    let mut history = History::new(&leader, 7);
    for _ in 0..60 {
        history.step(&leader);
        wait_for_copy(&follower, &leader);
        assert_eq!(Moment::of(&follower), Moment::of(&leader));
    }
    let cursor = follower.cursor("workers", TOPIC, CursorOptions::default());
    assert_eq!(cursor.unwrap_err().kind(), ErrorKind::NotLeader);
    assert_eq!(follower.set_state("0", None).unwrap_err().kind(), ErrorKind::NotLeader);
    let last = Moment::of(&leader);
    drop(leader);
    elect(&follower, 2, &[&third]);
    assert_eq!(Moment::of(&follower), last);
}

#[test]
fn a_committed_job_does_not_return_after_a_failover() {
    for is_group in [true, false] {
        let (_, [leader, second, third], _link) = trio(is_group);
        append(&leader, 0..6);
        let cursor = leader.cursor("workers", TOPIC, CursorOptions::default()).unwrap();
        (0..2).for_each(|queue| cursor.ack_up_to(queue, QueueOffset::new(2)).unwrap());
        cursor.commit().unwrap();
        leader.close().unwrap();
        if is_group {
            elect(&third, 2, &[&second]);
        } else {
            third.promote(true).unwrap();
        }
        let cursor = third.cursor("workers", TOPIC, CursorOptions::default()).unwrap();
        let jobs = cursor.poll(ReadLimits::default(), Duration::ZERO).unwrap();
        assert_eq!(jobs.iter().map(|job| job.queue()).collect::<Vec<_>>(), [2, 2]);
    }
}

#[test]
fn an_open_cursor_continues_where_the_leader_in_between_has_stopped() {
    let [first, second] = group().map(|machine| machine.open());
    elect(&first, 1, &[&second]);
    for body in [b"a", b"b"] {
        first.append(&Message::new(TOPIC, 0, body)).unwrap();
    }
    let cursor = first.cursor("workers", TOPIC, CursorOptions::default()).unwrap();
    cursor.commit().unwrap();
    let poll = || cursor.poll(ReadLimits::default(), Duration::ZERO);

    elect(&second, 2, &[&first]);
    assert_eq!(poll().unwrap_err().kind(), ErrorKind::NotLeader);
    second.reset_cursor(TOPIC, "workers", Seek::End).unwrap();
    second.append(&Message::new(TOPIC, 0, b"c")).unwrap();

    elect(&first, 3, &[&second]);
    let offsets: Vec<_> = poll().unwrap().iter().map(|job| job.queue_offset().get()).collect();
    assert_eq!(offsets, [2]);
}
