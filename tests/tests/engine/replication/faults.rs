//! Old leaders, logs that do not match, full disks and invalid input.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use spanlog::{
    Disk, ErrorKind, Message, Position, RepairPlan, ReplicationState, Store, Verification,
};
use spanlog_tests::small_store::{ROOT, TOPIC, append, bare_options, check, files, try_append};

use super::{HANG_TIMEOUT, Machine, group, pair, wait_for, wait_for_copy};

/// Returns an old leader and the new one, both closed, and the position of a message that only the
/// old one has.
fn failed_over() -> ([Machine; 2], Position) {
    let machines = group::<2>();
    let [old, new] = machines.each_ref().map(Machine::open);
    old.promote(false).unwrap();
    append(&old, 0..20);
    drop((new, old));
    let old = machines[0].with(&[("replication_timeout", "0ms")]).open();
    let lost = old.append(&Message::new(TOPIC, 0, b"lost")).unwrap_err().range().unwrap();
    drop(old);
    machines[1].open().promote(false).unwrap();
    (machines, Position::new(lost.start))
}

#[test]
fn an_old_leader_is_truncated_when_it_opens() {
    let (machines, _) = failed_over();
    let new = machines[1].open();
    let old = machines[0].open();
    assert_eq!(try_append(&old, 0).unwrap_err().kind(), ErrorKind::NotLeader);
    append(&new, 20..40);
    wait_for_copy(&old, &new);
    check(&old, 0..40);
    assert_eq!(files(machines[0].disk.as_ref(), &Path::new(ROOT).join(".spanlog/saved")).len(), 1);
}

#[test]
fn a_running_old_leader_is_fenced_and_asks_to_be_reopened() {
    let (machines, lost) = failed_over();
    let old = machines[0].open();
    assert_eq!(old.replication().unwrap().state, ReplicationState::Leading);
    let new = std::thread::scope(|scope| {
        let end = old.watermarks().unwrap().appended;
        let waiting = scope.spawn(|| try_append(&old, 99));
        wait_for(&old, |report| report.flushed > end);
        let new = machines[1].open();
        assert_eq!(waiting.join().unwrap().unwrap_err().kind(), ErrorKind::Unreplicated);
        new
    });
    let report = wait_for(&old, |report| report.state == ReplicationState::Reopen);
    assert_eq!((report.diverged_at, report.epoch), (Some(lost), 2));
    drop(old);
    let old = machines[0].open();
    append(&new, 20..40);
    check(&old, 0..40);
}

#[test]
fn a_follower_of_a_restored_leader_waits_for_the_operator() {
    for appended in [0, 100] {
        let [first, second] = pair();
        let leader = first.open();
        let follower = second.open();
        append(&leader, 0..20);
        leader.close().unwrap();
        let backup = first.disk.kill().into();
        let end = leader.watermarks().unwrap().appended;
        let leader = first.open();
        append(&leader, 20..60);
        wait_for_copy(&follower, &leader);
        drop((leader, follower));

        let leader = Machine { disk: backup, ..first }.open();
        append(&leader, 200..200 + appended);
        let report = wait_for(&second.open(), |report| report.state == ReplicationState::Diverged);
        assert_eq!(report.diverged_at, Some(end));
        assert!(leader.replication().unwrap().followers.is_empty());
        Store::truncate_on(second.disk.clone(), ROOT, &second.options, end).unwrap();
        wait_for_copy(&second.open(), &leader);
    }
}

#[test]
fn a_diverged_node_is_promoted_only_with_force() {
    let machines = group::<2>();
    let [first, second] = machines.each_ref().map(Machine::open);
    first.promote(false).unwrap();
    append(&first, 0..5);
    let backup = machines[0].disk.kill().into();
    append(&first, 5..7);
    drop((second, first));
    let restored = Machine { disk: backup, ..machines[0].with(&[("replication_timeout", "0ms")]) };
    let first = restored.open();
    (100..110).for_each(|number| drop(try_append(&first, number).unwrap_err()));

    let second = machines[1].open();
    assert_eq!(second.promote(false).unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(first.replication().unwrap().state, ReplicationState::Leading);
    second.promote(true).unwrap();
    check(&second, 0..7);
    drop(first);
    wait_for(&restored.open(), |report| report.state == ReplicationState::Diverged);
}

#[test]
fn an_old_leader_that_has_moved_a_parked_message_must_be_replaced() {
    let machines = group::<2>();
    let [old, new] = machines.each_ref().map(Machine::open);
    old.promote(false).unwrap();
    old.prepare(&Message::new("parked", 0, b"")).unwrap();
    append(&old, 0..40);
    drop(new);
    assert_eq!(old.trim(Position::new(4096)).unwrap().get(), 4096);
    drop(old);
    let new = machines[1].open();
    new.promote(false).unwrap();
    wait_for(&machines[0].open(), |report| report.state == ReplicationState::Behind);
}

#[test]
fn a_replicated_log_is_repaired_only_after_it_has_left_its_group() {
    let [machine, follower] = pair();
    append(&machine.open(), 0..100);
    let root = Path::new(ROOT);
    machine.disk.lose(&root.join("commitlog/00000000000000004096"));
    let repair = || {
        let options = bare_options().allow_offline(true);
        let mut verification = Verification::on(machine.disk.clone(), ROOT, &options).unwrap();
        verification.run().unwrap();
        RepairPlan::of(&verification).unwrap().apply()
    };
    assert_eq!(repair().unwrap_err().kind(), ErrorKind::Invalid);
    machine.disk.remove(&root.join(".spanlog/replication")).unwrap();
    repair().unwrap();
    let leader = machine.open();
    let follower = follower.open();
    wait_for_copy(&follower, &leader);
    assert_eq!(follower.watermarks().unwrap().start.get(), 8192);
}

#[test]
fn a_follower_behind_the_start_of_the_leader_reports_it() {
    let [first, second] = pair();
    let leader = first.open();
    append(&leader, 0..5);
    wait_for_copy(&second.open(), &leader);
    append(&leader, 5..100);
    leader.trim(Position::new(8192)).unwrap();
    let follower = second.open();
    wait_for(&follower, |report| report.state == ReplicationState::Behind);
    check(&follower, 0..5);
}

#[test]
fn an_unrelated_store_is_neither_truncated_nor_extended() {
    let [first, second] = pair();
    append(&second.with(&[("peers", "none")]).open(), 0..30);
    let leader = first.open();
    append(&leader, 100..200);
    let follower = second.open();
    let report = wait_for(&follower, |report| report.state == ReplicationState::Diverged);
    assert_eq!(report.diverged_at, Some(Position::ZERO));
    check(&follower, 0..30);
}

#[test]
fn a_node_of_another_group_cannot_fence_a_leader() {
    let [first, second] = pair();
    let [other, _] = pair();
    let leader = first.open();
    drop(other.with(&[("min_followers", "1")]).open());
    let other = other.with(&[("peer_listen", "none"), ("peers", &second.options.peers[0])]).open();
    other.promote(true).unwrap();
    other.promote(true).unwrap();
    assert_eq!((other.replication().unwrap().epoch, leader.replication().unwrap().epoch), (2, 1));
    append(&leader, 0..1);
}

#[test]
fn replication_continues_after_a_full_disk_on_either_side() {
    let machines = pair().map(|machine| machine.with(&[("probe_interval", "10ms")]));
    let [leader, follower] = machines.each_ref().map(Machine::open);
    append(&leader, 0..10);
    wait_for_copy(&follower, &leader);
    machines[1].disk.set_capacity(Path::new("/"), 1);
    append(&leader, 10..60);
    wait_for(&follower, |report| report.state == ReplicationState::Waiting);

    machines[0].disk.set_capacity(Path::new("/"), 1);
    let count = (60..).find(|&number| try_append(&leader, number).is_err()).unwrap();
    machines[1].disk.set_capacity(Path::new("/"), 1 << 40);
    wait_for_copy(&follower, &leader);
    machines[0].disk.set_capacity(Path::new("/"), 1 << 40);
    assert!(leader.wait_space(HANG_TIMEOUT).unwrap());
    append(&leader, count..count + 30);
    wait_for_copy(&follower, &leader);
    check(&follower, 0..count + 30);
}

#[test]
fn invalid_input_only_ends_its_connection() {
    let [leader, follower] = pair().map(|machine| machine.open());
    let address = leader.replication().unwrap().address.unwrap();
    let greeting = b"\xF3SPLOG\0\x01".as_slice();
    let inputs = [
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        b"\xF3SPLOG\0\x02".to_vec(),
        [greeting, &[0xFF; 4]].concat(),
        [greeting, &[0, 0, 0, 3, 1, 2, 3]].concat(),
    ];
    for input in inputs {
        let mut stream = TcpStream::connect(&address).unwrap();
        stream.write_all(&input).unwrap();
        let mut answer = Vec::new();
        drop(stream.read_to_end(&mut answer));
        assert!(greeting.starts_with(&answer));
    }
    append(&leader, 0..5);
    wait_for_copy(&follower, &leader);
}

#[test]
fn a_corrupt_role_is_reported_and_does_not_prevent_reading() {
    let [machine, _] = pair();
    append(&machine.open(), 0..5);
    let path = Path::new(ROOT).join(".spanlog/replication");
    machine.disk.flip(&path, 12, 1).unwrap();
    let error = machine.try_open().unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Corrupt, Some(path.as_path())));
    check(&machine.with(&[("read_only", "true")]).open(), 0..5);
}
