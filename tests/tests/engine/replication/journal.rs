//! Followers have the cursors, the state and the deleted topics of their leader.

use std::time::Duration;

use spanlog::{CursorOptions, ErrorKind, Message, Position, ReadLimits, Seek};
use spanlog_tests::small_store::{TOPIC, append};

use super::{group, pair, wait_for_copy};
use crate::moments::{History, Moment};

#[test]
fn a_follower_has_every_change_that_has_returned() {
    let machines = group::<2>();
    let [leader, follower] = machines.each_ref().map(|machine| machine.open());
    leader.promote(false).unwrap();
    let mut history = History::new(&leader, 7);
    for _ in 0..60 {
        history.step(&leader);
        assert_eq!(Moment::of(&follower), Moment::of(&leader));
    }
    let cursor = follower.cursor("workers", TOPIC, CursorOptions::default());
    assert_eq!(cursor.unwrap_err().kind(), ErrorKind::NotLeader);
    assert_eq!(follower.set_state("0", None).unwrap_err().kind(), ErrorKind::NotLeader);
    let last = Moment::of(&leader);
    drop(leader);
    follower.promote(true).unwrap();
    assert_eq!(Moment::of(&follower), last);
}

#[test]
fn a_follower_that_joins_after_retention_gets_the_whole_state() {
    let [leader, follower] = pair();
    let leader = leader.open();
    leader.set_state("0", Some(b"early")).unwrap();
    append(&leader, 0..90);
    assert!(leader.trim(leader.watermarks().unwrap().appended).unwrap() > Position::ZERO);
    let follower = follower.open();
    wait_for_copy(&follower, &leader);
    // The leader has written its state to the log before it sent the first record.
    wait_for_copy(&follower, &leader);
    assert_eq!(follower.state("0").unwrap().unwrap(), b"early");
}

#[test]
fn an_open_cursor_continues_where_the_leader_in_between_has_stopped() {
    let machines = group::<2>();
    let [first, second] = machines.each_ref().map(|machine| machine.open());
    first.promote(false).unwrap();
    for body in [b"a", b"b"] {
        first.append(&Message::new(TOPIC, 0, body)).unwrap();
    }
    let cursor = first.cursor("workers", TOPIC, CursorOptions::default()).unwrap();
    cursor.commit().unwrap();
    let poll = || cursor.poll(ReadLimits::default(), Duration::ZERO);

    second.promote(false).unwrap();
    assert_eq!(poll().unwrap_err().kind(), ErrorKind::NotLeader);
    second.reset_cursor(TOPIC, "workers", Seek::End).unwrap();
    second.append(&Message::new(TOPIC, 0, b"c")).unwrap();

    first.promote(false).unwrap();
    let offsets: Vec<_> = poll().unwrap().iter().map(|job| job.queue_offset().get()).collect();
    assert_eq!(offsets, [2]);
}

/// The first change of a group is the hard case: the new leader has nothing to write to its log.
#[test]
fn an_old_leader_forgets_the_changes_that_the_group_never_got() {
    for has_earlier_change in [false, true] {
        let [first, second] = group::<2>();
        let leader = first.open();
        let follower = second.open();
        leader.promote(false).unwrap();
        if has_earlier_change {
            leader.set_state("1", Some(b"replicated")).unwrap();
        }
        leader.append(&Message::new("drafts", 0, b"draft")).unwrap();
        drop((leader, follower));

        let alone = first.with(&[("replication_timeout", "1ms")]).open();
        assert_eq!(alone.set_state("0", Some(b"x")).unwrap_err().kind(), ErrorKind::Unreplicated);
        assert_eq!(
            alone.delete_topic("drafts", false).unwrap_err().kind(),
            ErrorKind::Unreplicated
        );
        drop(alone);

        let leader = second.open();
        leader.promote(true).unwrap();
        let expected = Moment::of(&leader);
        let follower = first.open();
        leader.set_state("2", None).unwrap();
        wait_for_copy(&follower, &leader);
        follower.promote(false).unwrap();
        assert_eq!(Moment::of(&follower), expected);
    }
}
