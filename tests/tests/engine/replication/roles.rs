//! Leading and following, in a group and as a standby.

use std::thread;
use std::time::Duration;

use spanlog::embedding::{Assignment, NodeRole};
use spanlog::internal::append_log;
use spanlog::report::{Promotion, ReplicationState};
use spanlog::{ErrorKind, Message, Position, QueueOffset, Store};
use spanlog_tests::small_store::{TOPIC, append, check, survivors, try_append};

use super::{
    HANG_TIMEOUT, Machine, assignment, elect, follow, group, lead, pair, report, start_write,
    suspend, trio, wait_for, wait_for_copy, wait_for_followers, wait_for_state,
};

#[track_caller]
fn assert_fenced(store: &Store) {
    assert_eq!(try_append(store, 0).unwrap_err().kind(), ErrorKind::NotLeader);
}

#[test]
fn a_standby_refuses_appends_until_its_promotion_is_forced() {
    let machines = pair();
    let leader = machines[0].open();
    append(&leader, 0..50);
    let follower = machines[1].open();
    append(&leader, 50..100);
    wait_for_copy(&follower, &leader);
    check(&follower, 0..100);
    assert_fenced(&follower);
    let end = leader.watermarks().unwrap().appended;
    assert_eq!(append_log(&follower, end, b"x").unwrap_err().kind(), ErrorKind::Invalid);
    wait_for(&leader, |report| report.followers.iter().map(|follower| follower.position).eq([end]));

    drop(follower);
    machines[1].verify();
    let alone = machines[1].with(&[("leader", "none")]).open();
    assert_eq!(alone.promote(false).unwrap_err().kind(), ErrorKind::Invalid);
    assert_fenced(&alone);
    alone.promote(true).unwrap();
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

/// A segment cannot move until the follower has acknowledged its padding.
#[test]
fn the_drain_of_a_leader_waits_for_its_follower() {
    let [first, second] = pair().map(|machine| Machine {
        options: machine.options.directory("/a").directory("/b"),
        ..machine
    });
    let first = first.with(&[("min_followers", "1")]);
    let leader = first.open();
    let follower = second.open();
    wait_for_followers(&leader, 1);
    append(&leader, 0..1);
    drop(follower);
    let last = leader.segments().unwrap().pop().unwrap().path;
    let directory = last.parent().unwrap();
    drop(leader);

    let leader = first.with(&[("replication_timeout", "10ms")]).open();
    assert_eq!(leader.drain(directory).unwrap_err().kind(), ErrorKind::Unreplicated);
    drop(leader);

    let leader = first.open();
    thread::scope(|scope| {
        let draining = scope.spawn(|| leader.drain(directory));
        let _follower = second.open();
        draining.join().unwrap().unwrap();
    });
    leader.remove_directory(directory).unwrap();
    check(&leader, 0..1);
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
fn an_empty_follower_takes_the_segment_size_of_its_leader() {
    let (_, [leader, _second, _third], _link) = trio(true);
    append(&leader, 0..50);
    let machine = group::<1>()[0].with(&[("segment_size", "8KiB")]);
    let follower = machine.open();
    follow(&follower, 1, &leader);
    let names_option = |problem: &String| problem.contains("segment_size");
    let report = wait_for(&follower, |report| report.problem.as_ref().is_some_and(names_option));
    assert!(report.is_poisoned, "its host has to reopen it");
    let crashed = machine.crashed();
    drop(follower);
    for machine in [machine, crashed] {
        let follower = machine.open();
        assert_eq!(follower.options().segment_size, leader.options().segment_size);
        follow(&follower, 1, &leader);
        wait_for_copy(&follower, &leader);
        check(&follower, 0..50);
    }
}

#[test]
fn a_follower_with_records_and_another_segment_size_reports_it() {
    let (_, [leader, _second, _third], _link) = trio(true);
    let machine = group::<1>()[0].with(&[("segment_size", "8KiB")]);
    let alone = machine.with(&[("group", "none"), ("peer_listen", "none"), ("min_followers", "0")]);
    append(&alone.open(), 0..5);
    let follower = machine.open();
    follow(&follower, 1, &leader);
    let names_option = |problem: &String| problem.contains("segment_size");
    let report = wait_for(&follower, |report| report.problem.as_ref().is_some_and(names_option));
    assert!(!report.is_poisoned);
    drop(follower);
    assert_eq!(machine.open().options().segment_size, 8192);
}

#[test]
fn an_acknowledged_append_survives_a_power_failure_of_the_follower() {
    let machines = pair();
    let leader = machines[0].with(&[("min_followers", "1")]).open();
    let _follower = machines[1].open();
    for number in 0..20 {
        append(&leader, number..number + 1);
        let promoted = machines[1].crashed().with(&[("leader", "none")]).open();
        promoted.promote(true).unwrap();
        check(&promoted, 0..number + 1);
    }
}

/// An operator promotes the node with the highest `flushed`. The positions that a node has saved
/// are older than what it has acknowledged.
#[test]
fn a_node_that_is_down_reports_all_that_it_has_acknowledged() {
    for is_group in [false, true] {
        let (machines, [leader, second, _third], _link) = trio(is_group);
        append(&leader, 0..20);
        let acknowledged = report(&leader).acknowledged.unwrap();
        let crashed = machines[1].crashed();
        drop(second);
        for (name, machine) in [("crashed", &crashed), ("stopped", &machines[1])] {
            let flushed = report(&machine.open_read_only()).flushed;
            assert!(flushed >= acknowledged, "{name}: {flushed} < {acknowledged}");
        }
        // A node that runs again gets there without a leader.
        let restarted = crashed.with(&[("leader", "none")]).open();
        wait_for(&restarted, |report| report.flushed >= acknowledged);
    }
}

#[test]
fn writes_without_enough_followers_are_refused_and_leave_nothing() {
    let impatient = |machine: Machine| machine.with(&[("replication_timeout", "5ms")]).open();
    let [member, follower] = group().map(impatient);
    elect(&member, 1, &[&follower]);
    drop(follower);
    wait_for(&member, |report| report.followers.iter().all(|follower| !follower.is_connected));
    for leader in [member, impatient(pair()[0].with(&[("min_followers", "1")]))] {
        let end = leader.watermarks().unwrap().appended;
        let message = Message::new(TOPIC, 0, b"");
        let errors = [
            leader.append(&message).unwrap_err(),
            leader.append_many_durable(&[message.clone(), message.clone()]).unwrap_err(),
            leader.append(&message.clone().id("a")).unwrap_err(),
            leader.prepare(&message).unwrap_err(),
            leader.append(&message.delay(Duration::from_millis(1))).unwrap_err(),
            leader.set_state("0", Some(b"x")).unwrap_err(),
        ];
        assert_eq!(errors.map(|error| error.kind()), [ErrorKind::Offline; 6]);
        assert_eq!(leader.state("0").unwrap(), None);
        assert_eq!(leader.watermarks().unwrap().appended, end);
    }
}

#[test]
fn closing_ends_appends_that_wait() {
    let (_, [leader, _second, _third], link) = trio(false);
    append(&leader, 0..1);
    link.set_stalled(true);
    let written = start_write(&leader, |leader| try_append(leader, 1));
    leader.close().unwrap();
    assert_eq!(written.join().unwrap().unwrap_err().kind(), ErrorKind::Unreplicated);

    let alone = pair()[0].with(&[("min_followers", "1")]).open();
    thread::scope(|scope| {
        let waiting = spanlog_tests::sleeping::spawn_sleeping(scope, || try_append(&alone, 0));
        alone.close().unwrap();
        assert_eq!(waiting.join().unwrap().unwrap_err().kind(), ErrorKind::Closed);
    });
}

#[test]
fn appends_wait_for_the_whole_in_sync_set_and_for_no_other_follower() {
    let (_, [leader, second, third], link) = trio(true);
    link.set_stalled(true);
    let waiting = start_write(&leader, |leader| try_append(leader, 0));
    let end = report(&leader).flushed;
    let seen = wait_for(&leader, |report| report.followers.iter().any(|one| one.position == end));
    assert!(seen.acknowledged < Some(end) && !waiting.is_finished());
    lead(&leader, 1, &[&second]);
    waiting.join().unwrap().unwrap();

    // The agent may record a follower as in sync only when it has all acknowledged records.
    lead(&leader, 1, &[&second, &third]);
    assert_eq!(report(&leader).followers.iter().filter(|one| one.is_complete).count(), 1);
    link.set_stalled(false);
    wait_for_followers(&leader, 2);
}

#[test]
fn a_copy_of_a_follower_does_not_acknowledge_in_its_place() {
    let (machines, [leader, _second, third], link) = trio(true);
    append(&leader, 0..5);
    let twin = group::<1>()[0].with_disk(machines[2].disk.kill()).open();
    assert_ne!(report(&twin).incarnation, report(&third).incarnation);
    follow(&twin, 1, &leader);
    link.set_stalled(true);
    let waiting = start_write(&leader, |leader| try_append(leader, 5));
    let end = report(&leader).flushed;
    let seen = wait_for(&leader, |report| {
        report.followers.iter().filter(|follower| follower.position == end).count() == 2
    });
    assert!(seen.acknowledged < Some(end));
    link.set_stalled(false);
    waiting.join().unwrap().unwrap();
}

#[test]
fn wrong_assignments_change_nothing() {
    let [leader, follower] = group().map(|machine| machine.open());
    elect(&leader, 2, &[&follower]);
    append(&leader, 0..1);
    let leading = NodeRole::Leader { in_sync: vec![report(&leader).incarnation] };
    let right = || assignment(&follower, 3, leading.clone());
    let rows = [
        (Assignment { incarnation: 1, ..right() }, ErrorKind::Invalid),
        (Assignment { epoch: 1, ..right() }, ErrorKind::Invalid),
        (Assignment { epoch: 2, ..right() }, ErrorKind::Invalid),
        (Assignment { group_id: 99, ..right() }, ErrorKind::Foreign),
    ];
    for (wrong, kind) in rows {
        assert_eq!(follower.assign(&wrong).unwrap_err().kind(), kind, "{wrong:?}");
    }
    append(&leader, 1..2);
    assert_eq!(report(&follower).epoch, 2);
    assert!(try_append(&follower, 0).unwrap_err().to_string().contains("leader-2"));
}

#[test]
fn a_leader_resumes_its_epoch_only_if_it_has_not_restarted() {
    let machines = group::<2>();
    let [leader, follower] = machines.each_ref().map(Machine::open);
    assert_fenced(&leader);
    elect(&leader, 1, &[&follower]);
    suspend(&leader);
    assert_fenced(&leader);
    elect(&leader, 1, &[&follower]);
    append(&leader, 0..5);
    drop(leader);

    assert_fenced(&Machine::new(&[]).with_disk(machines[0].disk.kill()).open());
    let leader = machines[0].open();
    let role = NodeRole::Leader { in_sync: vec![report(&follower).incarnation] };
    assert_eq!(
        leader.assign(&assignment(&leader, 1, role)).unwrap_err().kind(),
        ErrorKind::Invalid
    );
    assert_fenced(&leader);
    elect(&leader, 2, &[&follower]);
    check(&leader, 0..5);
}

#[test]
fn a_promotion_that_no_agent_grants_leaves_the_leader_alone() {
    let [first, second] = group();
    let leader = first.open();
    let follower = second.with(&[("replication_timeout", "5ms")]).open();
    elect(&leader, 1, &[&follower]);
    for force in [false, true] {
        follower.promote(force).unwrap_err();
        assert_eq!(report(&follower).promotion, Promotion::None);
    }
    append(&leader, 0..1);

    elect(&follower, 2, &[&leader]);
    thread::scope(|scope| {
        let promotion = scope.spawn(|| leader.promote(false));
        wait_for(&leader, |report| report.promotion == Promotion::Planned);
        elect(&leader, 3, &[&follower]);
        promotion.join().unwrap().unwrap();
    });
}

#[test]
fn a_switchover_under_load_keeps_every_acknowledged_message() {
    let [first, second] = group().map(|machine| machine.open());
    elect(&first, 1, &[&second]);
    let writer = start_write(&first, |first| (0..).find(|&at| try_append(first, at).is_err()));
    wait_for(&second, |report| report.flushed > Position::new(10_000));
    suspend(&first);
    let acknowledged = writer.join().unwrap().unwrap();
    elect(&second, 2, &[&first]);
    let numbers = survivors(&second).numbers;
    assert!(numbers.iter().copied().take(acknowledged as usize).eq(0..acknowledged));
    append(&second, 0..1);
    wait_for_copy(&first, &second);
}

#[test]
fn a_store_with_messages_can_start_a_group() {
    let [first, second] = group();
    append(&Machine { disk: first.disk.clone(), ..Machine::new(&[]) }.open(), 0..50);
    let leader = first.open();
    let follower = second.open();
    elect(&leader, 1, &[&follower]);
    append(&leader, 50..60);
    wait_for_copy(&follower, &leader);
    check(&follower, 0..60);
}

/// The program has only the option `shared`, and becomes the owner when the node's process ends.
#[test]
fn a_client_brings_the_owner_of_a_shared_store_into_the_group() {
    let root = tempfile::tempdir().unwrap();
    let [first, second] = group();
    let serve = || Store::open(&root, first.options.clone().shared(true)).unwrap();
    let follower = second.open();
    let node = serve();
    let program = Store::open(&root, Machine::new(&[("shared", "true")]).options).unwrap();
    elect(&node, 1, &[&follower]);
    append(&program, 0..5);
    node.close().unwrap();
    assert_eq!(wait_for_state(&program, ReplicationState::Waiting).group, None);
    assert_fenced(&program);

    let node = serve();
    node.join_group(&first.options).unwrap();
    elect(&node, 2, &[&follower]);
    append(&program, 5..10);
    assert!(report(&follower).flushed >= program.watermarks().unwrap().appended);
    check(&node, 0..10);
}

#[test]
fn only_the_leader_delivers_delayed_messages() {
    let [first, second] = group().map(|machine| machine.open());
    elect(&first, 1, &[&second]);
    first.append(&Message::new("soon", 0, b"").delay(Duration::from_millis(20))).unwrap();
    assert!(second.wait("soon", 0, QueueOffset::ZERO, HANG_TIMEOUT).unwrap());
    let id = first.prepare(&Message::new("later", 0, b"")).unwrap();
    assert_eq!(second.commit(&id).unwrap_err().kind(), ErrorKind::NotLeader);

    elect(&second, 2, &[&first]);
    second.commit(&id).unwrap();
    second.append(&Message::new("again", 0, b"").delay(Duration::from_millis(20))).unwrap();
    assert!(first.wait("again", 0, QueueOffset::ZERO, HANG_TIMEOUT).unwrap());
    for topic in ["soon", "later", "again"] {
        assert_eq!(first.bounds(topic, 0).unwrap().unwrap().max.get(), 1, "{topic}");
    }
}

#[test]
fn a_new_leader_knows_the_ids_of_the_old_one() {
    let [first, second] = group().map(|machine| machine.open());
    let message = |id| Message::new(TOPIC, 0, b"").id(id);
    elect(&first, 1, &[&second]);
    first.append(&message("a")).unwrap();
    elect(&second, 2, &[&first]);
    assert_eq!(first.append(&message("a")).unwrap_err().kind(), ErrorKind::NotLeader);
    assert!(second.append(&message("a")).unwrap().is_duplicate);
    second.append(&message("b")).unwrap();
    // It had ids in memory before it followed.
    elect(&first, 3, &[&second]);
    assert!(first.append(&message("b")).unwrap().is_duplicate);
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
    let [leader, standby] = pair();
    let machines = [
        Machine::new(&[("min_followers", "1")]),
        leader.with(&[("peer_allow_plain", "none")]),
        standby.with(&[("background", "false")]),
        standby.with(&[("master", "localhost:1")]),
        group::<1>()[0].with(&[("leader", "localhost:1")]),
    ];
    for machine in machines {
        let error = machine.try_open().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid, "{:?}", machine.options);
    }
    let _listening = leader.open();
    assert_eq!(leader.with_disk(Default::default()).try_open().unwrap_err().kind(), ErrorKind::Io);
}

#[test]
fn a_leader_without_followers_lists_its_delayed_messages() {
    let [first, second] = group().map(|machine| machine.open());
    elect(&first, 1, &[&second]);
    first.append(&Message::new(TOPIC, 0, b"").delay(Duration::from_secs(3600))).unwrap();
    wait_for_copy(&second, &first);
    lead(&second, 2, &[&first]);
    wait_for_state(&second, ReplicationState::Leading);
    assert_eq!(second.delayed(None, 9).unwrap().len(), 1);
}

#[test]
fn metrics_show_role_epoch_and_lag() {
    let (_, [leader, second, _third], link) = trio(true);
    let has = |store: &Store, line: &str| {
        let text = store.metrics().unwrap().metrics_text();
        text.contains(&format!("\nspanlog_replication_{line}\n"))
    };
    let acknowledged = try_append(&leader, 0).unwrap().end;
    assert!(has(&leader, "state{state=\"leading\"} 1") && has(&leader, "epoch 1"));
    assert!(has(&second, "state{state=\"following\"} 1") && has(&second, "epoch 1"));
    assert!(has(&leader, "followers{in_sync=\"true\"} 2") && has(&leader, "lag_bytes 0"));

    link.set_stalled(true);
    let waiting = start_write(&leader, |leader| try_append(leader, 1));
    let lag = report(&leader).flushed - acknowledged;
    assert!(lag > 0 && has(&leader, &format!("lag_bytes {lag}")));
    link.set_stalled(false);
    waiting.join().unwrap().unwrap();
}
