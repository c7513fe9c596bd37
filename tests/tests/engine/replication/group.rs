//! Leading, following and promotion.

use std::time::Duration;

use spanlog::{ErrorKind, Message, Position, QueueOffset, ReplicationState};
use spanlog_tests::small_store::{TOPIC, append, check, survivors, try_append};

use super::{HANG_TIMEOUT, Machine, group, new_address, pair, wait_for, wait_for_copy};

#[test]
fn a_follower_copies_the_log_and_refuses_appends() {
    let machines = pair();
    let leader = machines[0].open();
    append(&leader, 0..50);
    let follower = machines[1].open();
    append(&leader, 50..100);
    wait_for_copy(&follower, &leader);
    check(&follower, 0..100);
    assert_eq!(try_append(&follower, 100).unwrap_err().kind(), ErrorKind::NotLeader);
    let end = leader.watermarks().unwrap().appended;
    assert_eq!(follower.append_log(end, b"x").unwrap_err().kind(), ErrorKind::Invalid);
    wait_for(&leader, |report| report.followers.iter().map(|follower| follower.position).eq([end]));

    drop(follower);
    machines[1].verify();
    let alone = machines[1].with(&[("peers", "none")]).open();
    assert_eq!(try_append(&alone, 100).unwrap_err().kind(), ErrorKind::NotLeader);
    alone.promote(false).unwrap();
    append(&alone, 100..101);
    check(&alone, 0..101);
}

/// The leader ends its last segment early. A follower must not, so it copies that one as it is.
#[test]
fn both_nodes_can_drain_the_directory_of_their_last_segment() {
    let [leader, follower] = pair().map(|machine| {
        Machine { options: machine.options.directory("/a").directory("/b"), ..machine }.open()
    });
    append(&leader, 0..50);
    for store in [&follower, &leader] {
        wait_for_copy(&follower, &leader);
        let last = store.segments().unwrap().pop().unwrap().path;
        store.drain(last.parent().unwrap()).unwrap();
        assert!(store.disks().unwrap().iter().all(|directory| directory.offline.is_none()));
        store.remove_directory(last.parent().unwrap()).unwrap();
    }
    append(&leader, 50..100);
    wait_for_copy(&follower, &leader);
    check(&follower, 0..100);
}

#[test]
fn a_new_follower_takes_the_segment_length_and_the_start_of_the_leader() {
    let machines = pair();
    let leader = machines[0].open();
    leader.append(&Message::new("expired", 0, b"")).unwrap();
    append(&leader, 0..100);
    let start = leader.trim(Position::new(8192)).unwrap();
    let follower = machines[1].with(&[("segment_size", "1MiB")]).open();
    wait_for_copy(&follower, &leader);
    assert_eq!(
        (follower.options().segment_size, follower.watermarks().unwrap().start),
        (4096, start)
    );
    assert_eq!(survivors(&follower).numbers, survivors(&leader).numbers);

    let disk = machines[1].disk.crash(&mut || false).into();
    let promoted = Machine { disk, ..Machine::new(&[]) }.open();
    promoted.promote(true).unwrap();
    let receipt = promoted.append(&Message::new("expired", 0, b"")).unwrap();
    assert_eq!(receipt.queue_offset.get(), 1);
}

#[test]
fn a_follower_that_is_not_a_peer_does_not_count() {
    let machines = group::<2>().map(|machine| machine.with(&[("replication_timeout", "0ms")]));
    let [leader, peer] = machines.each_ref().map(Machine::open);
    leader.promote(false).unwrap();
    drop(peer);
    let copy = machines[1].with(&[("peer_listen", &new_address())]).open();
    try_append(&leader, 0).unwrap_err();
    wait_for_copy(&copy, &leader);
    let end = leader.watermarks().unwrap().appended;
    let report = wait_for(&leader, |report| {
        report.followers.iter().any(|follower| follower.position == end)
    });
    assert_eq!(report.acknowledged, Some(Position::ZERO));
}

#[test]
fn only_a_forced_promotion_lowers_min_followers() {
    let machines = group::<2>();
    let [first, second] = machines.each_ref().map(Machine::open);
    first.promote(false).unwrap();
    drop(second);
    let second = machines[1].with(&[("min_followers", "0")]).open();
    assert_eq!(second.promote(false).unwrap_err().kind(), ErrorKind::Invalid);
    append(&first, 0..1);
    drop((first, second));
    let first = machines[0].with(&[("min_followers", "0")]).open();
    assert_eq!(try_append(&first, 1).unwrap_err().kind(), ErrorKind::NotLeader);
    first.promote(true).unwrap();
    append(&first, 1..2);
}

#[test]
fn the_first_promotion_needs_all_nodes() {
    let store = group::<2>()[0].open();
    assert_eq!(store.promote(false).unwrap_err().kind(), ErrorKind::Offline);
}

#[test]
fn records_may_be_longer_than_a_response() {
    let [leader, follower] = pair().map(|machine| machine.with(&[("segment_size", "8MiB")]).open());
    for _ in 0..3 {
        leader.append(&Message::new(TOPIC, 0, &vec![7; 3 << 20])).unwrap();
    }
    wait_for_copy(&follower, &leader);
}

#[test]
fn an_acknowledged_append_is_durable_and_readable_on_the_follower() {
    let machines = pair();
    let leader = machines[0].with(&[("min_followers", "1")]).open();
    let follower = machines[1].open();
    for number in 0..30 {
        append(&leader, number..number + 1);
        assert_eq!(survivors(&follower).numbers.len(), number as usize + 1);
    }
    let disk = machines[1].disk.crash(&mut || false).into();
    check(&Machine { disk, ..Machine::new(&[]) }.open(), 0..30);
}

#[test]
fn an_append_without_followers_fails_but_stays_in_the_log() {
    let machine = pair()[0].with(&[("min_followers", "1"), ("replication_timeout", "10ms")]);
    let leader = machine.open();
    let error = try_append(&leader, 0).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreplicated);
    assert_eq!(error.range(), Some(0..leader.watermarks().unwrap().appended.get()));
    let prepared = leader.prepare(&Message::new(TOPIC, 1, b"")).unwrap_err();
    assert_eq!(prepared.kind(), ErrorKind::Unreplicated);
    let id = leader.transactions(Duration::ZERO, 1).unwrap().remove(0).id;
    assert_eq!(leader.rollback(&id).unwrap_err().kind(), ErrorKind::Unreplicated);
    check(&leader, 0..1);
}

#[test]
fn closing_ends_a_waiting_append() {
    let leader = pair()[0].with(&[("min_followers", "1")]).open();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| try_append(&leader, 0));
        wait_for(&leader, |report| report.flushed > Position::ZERO);
        leader.close().unwrap();
        assert_eq!(waiting.join().unwrap().unwrap_err().kind(), ErrorKind::Unreplicated);
    });
}

#[test]
fn a_leader_that_needs_followers_refuses_appends_without_its_options() {
    let machine = pair()[0].with(&[("min_followers", "1")]);
    drop(machine.open());
    let alone = machine.with(&[("min_followers", "0"), ("peer_listen", "none")]).open();
    assert_eq!(try_append(&alone, 0).unwrap_err().kind(), ErrorKind::NotLeader);
    assert_eq!(alone.promote(false).unwrap_err().kind(), ErrorKind::Invalid);
    alone.promote(true).unwrap();
    append(&alone, 0..1);
}

#[test]
fn a_promotion_copies_what_another_node_has_more() {
    let machines = group::<3>();
    let [first, second, third] = machines.each_ref().map(Machine::open);
    first.promote(false).unwrap();
    append(&first, 0..10);
    wait_for_copy(&third, &first);
    drop(third);
    append(&first, 10..60);
    drop(first);

    let third = machines[2].open();
    third.promote(false).unwrap();
    append(&third, 60..70);
    check(&third, 0..70);
    let first = machines[0].open();
    assert_eq!(try_append(&first, 0).unwrap_err().kind(), ErrorKind::NotLeader);
    [first, second].iter().for_each(|follower| wait_for_copy(follower, &third));
}

#[test]
fn a_promotion_needs_all_but_min_followers_nodes() {
    let machines = group::<3>();
    let [first, second, third] = machines.each_ref().map(Machine::open);
    first.promote(false).unwrap();
    wait_for_copy(&third, &first);
    drop((first, second));
    let error = third.promote(false).unwrap_err();
    assert_eq!((error.kind(), error.limit()), (ErrorKind::Offline, Some(1)));
    assert_eq!(third.replication().unwrap().epoch, 1);

    // A new disk in place of the second one does not count.
    let second = Machine { disk: Default::default(), ..machines[1].clone() }.open();
    assert_eq!(third.promote(false).unwrap_err().kind(), ErrorKind::Offline);
    third.promote(true).unwrap();
    append(&third, 0..5);
    wait_for_copy(&second, &third);
}

#[test]
fn a_working_leader_hands_over_without_losing_an_acknowledged_message() {
    let [first, second] = group::<2>().map(|machine| machine.open());
    first.promote(false).unwrap();
    let acknowledged = std::thread::scope(|scope| {
        let writer = scope.spawn(|| (0..).find(|&number| try_append(&first, number).is_err()));
        wait_for(&second, |report| report.flushed > Position::new(10_000));
        second.promote(false).unwrap();
        writer.join().unwrap().unwrap()
    });
    let numbers = survivors(&second).numbers;
    assert!(numbers.iter().copied().take(acknowledged as usize).eq(0..acknowledged));
    append(&second, 0..1);
    wait_for_copy(&first, &second);
}

#[test]
fn only_the_leader_delivers_delayed_messages() {
    let [first, second] = group::<2>().map(|machine| machine.open());
    first.promote(false).unwrap();
    first.append(&Message::new("soon", 0, b"").delay(Duration::from_millis(20))).unwrap();
    assert!(second.wait("soon", 0, QueueOffset::ZERO, HANG_TIMEOUT).unwrap());
    let id = first.prepare(&Message::new("later", 0, b"")).unwrap();
    assert_eq!(second.commit(&id).unwrap_err().kind(), ErrorKind::NotLeader);

    second.promote(false).unwrap();
    second.commit(&id).unwrap();
    second.append(&Message::new("again", 0, b"").delay(Duration::from_millis(20))).unwrap();
    assert!(first.wait("again", 0, QueueOffset::ZERO, HANG_TIMEOUT).unwrap());
    for topic in ["soon", "later", "again"] {
        assert_eq!(first.bounds(topic, 0).unwrap().unwrap().max.get(), 1, "{topic}");
    }
}

#[test]
fn a_new_leader_knows_the_ids_of_the_old_one() {
    let [first, second] = group::<2>().map(|machine| machine.open());
    let message = |id| Message::new(TOPIC, 0, b"").id(id);
    first.promote(false).unwrap();
    first.append(&message("a")).unwrap();
    second.promote(false).unwrap();
    assert_eq!(first.append(&message("a")).unwrap_err().kind(), ErrorKind::NotLeader);
    assert!(second.append(&message("a")).unwrap().is_duplicate);
    second.append(&message("b")).unwrap();
    // It had ids in memory before it followed.
    first.promote(false).unwrap();
    assert!(first.append(&message("b")).unwrap().is_duplicate);
}

#[test]
fn a_duplicate_waits_for_followers() {
    let machine = pair()[0].with(&[("min_followers", "1"), ("replication_timeout", "10ms")]);
    let leader = machine.open();
    let append = || leader.append(&Message::new(TOPIC, 0, b"").id("a")).unwrap_err();
    let first = append();
    let second = append();
    assert_eq!((second.kind(), second.range()), (ErrorKind::Unreplicated, first.range()));
}

#[test]
fn a_store_without_replication_is_a_leader() {
    let store = Machine::new(&[]).open();
    store.promote(false).unwrap();
    let report = store.replication().unwrap();
    assert_eq!((report.state, report.epoch, report.address), (ReplicationState::Leading, 0, None));
}

#[test]
fn contradictory_options_are_refused() {
    let address = new_address();
    for settings in [[("min_followers", "1"); 2], [("peers", &address), ("background", "false")]] {
        assert_eq!(Machine::new(&settings).try_open().unwrap_err().kind(), ErrorKind::Invalid);
    }
    let _listening = Machine::new(&[("peer_listen", &address)]).open();
    let error = Machine::new(&[("peer_listen", &address)]).try_open().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Io);
}
