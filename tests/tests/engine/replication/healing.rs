//! Nodes with old, corrupt, full or foreign disks.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::embedding::{Assignment, NodeRole};
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::jobs::Seek;
use spanlog::read::KeyQuery;
use spanlog::repair::{RepairPlan, Verification};
use spanlog::report::{Replication, ReplicationState};
use spanlog::{CursorOptions, ErrorKind, Message, Position, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk, Operation};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::rounds::stride;
use spanlog_tests::small_store::{
    ROOT, TOPIC, append, bare_options, check, fixed_clock, survivors, try_append,
};

use super::{
    HANG_TIMEOUT, Machine, assignment, elect, follow, group, lead, pair, report, start_write,
    suspend, trio, wait_for, wait_for_copy, wait_for_followers, wait_for_state,
};
use crate::moments::Moment;

/// Changes one bit of the body of the record at `position`.
pub fn flip(machine: &Machine, position: Position) {
    let base = position.get() / 4096 * 4096;
    let path = format!("{ROOT}/commitlog/{base:020}");
    machine.disk.flip(path.as_ref(), position.get() - base + 95, 1).unwrap();
}

/// Changes messages, cursors, state and topics, and deletes the segments of all these changes.
pub fn move_on(leader: &Store) {
    leader.append(&Message::new("expired", 0, b"")).unwrap();
    leader.append(&Message::new("drafts", 0, b"")).unwrap();
    leader.delete_topic("drafts", false).unwrap();
    leader.set_state("0", None).unwrap();
    leader.set_state("1", Some(b"new")).unwrap();
    let options = CursorOptions::new().hold_bytes(0);
    drop(leader.cursor(TOPIC, "workers", options).unwrap());
    leader.reset_cursor(TOPIC, "workers", Seek::End).unwrap();
    let end = leader.watermarks().unwrap().appended;
    append(leader, 5..50);
    assert!(leader.trim(Position::new(end.get() + 4096)).unwrap() > end);
}

#[track_caller]
pub fn assert_has_moved_on(follower: &Store, leader: &Store) {
    wait_for_copy(follower, leader);
    assert_eq!(Moment::of(follower), Moment::of(leader));
    assert!(survivors(follower).numbers.ends_with(&survivors(leader).numbers));
    assert_eq!(follower.bounds("expired", 0).unwrap().unwrap().max.get(), 1);
}

/// Follows `leader` on a copy of the disk, which fails from its `nth` operation on. Returns that
/// disk, and the number of operations until it failed or the node caught up.
fn follow_until_failure(machine: &Machine, leader: &Store, nth: u64) -> (Arc<MemDisk>, u64) {
    let Replication { epoch, address, flushed, .. } = report(leader);
    let memory = Arc::new(machine.disk.kill());
    let disk = Arc::new(FaultDisk::new(memory.clone()));
    let store = machine.open_on(disk.clone()).unwrap();
    let role = NodeRole::Follower { address: address.unwrap(), name: String::new() };
    let before = disk.total();
    disk.fail_from(nth);
    drop(store.assign(&assignment(&store, epoch, role)));
    wait_for(&store, |report| {
        let is_done = report.log_epoch == epoch && report.acknowledged >= Some(flushed);
        !disk.fired().is_empty() || is_done && report.can_lead
    });
    (memory, disk.total() - before)
}

/// Follows `leader` with a power failure at each disk operation. Calls `check` with the node after
/// it has restarted, and has caught up.
pub fn follow_with_power_failures(machine: &Machine, leader: &Store, check: impl Fn(&Store)) {
    let (_, operations) = follow_until_failure(machine, leader, u32::MAX.into());
    for nth in (1..operations).step_by(stride(19)) {
        println!("operation {nth}");
        let (memory, _) = follow_until_failure(machine, leader, nth);
        let mut random = fastrand::Rng::with_seed(nth);
        let restarted = machine.with_disk(memory.crash(&mut || random.bool()));
        let store = restarted.open();
        follow(&store, report(leader).epoch, leader);
        wait_for_copy(&store, leader);
        check(&store);
        drop(store);
        restarted.verify();
    }
}

#[test]
fn a_standby_that_is_new_or_far_behind_starts_at_the_start_of_the_leader() {
    let [first, second] = pair();
    let leader = first.open();
    append(&leader, 0..5);
    leader.set_state("0", Some(b"old")).unwrap();
    wait_for_copy(&second.open(), &leader);
    move_on(&leader);
    for machine in [second.with_disk(MemDisk::new()).with(&[("segment_size", "1MiB")]), second] {
        let follower = machine.open();
        assert_has_moved_on(&follower, &leader);
        let promoted = Machine { disk: machine.crashed().disk, ..Machine::new(&[]) }.open();
        promoted.promote(true).unwrap();
        assert_eq!(Moment::of(&promoted), Moment::of(&leader));
        let receipt = promoted.append(&Message::new("expired", 0, b"")).unwrap();
        assert_eq!(receipt.queue_offset.get(), 1);
    }
}

#[test]
fn a_member_that_is_far_behind_starts_again_despite_readers_and_power_failures() {
    let machines = group::<3>();
    let [leader, second, third] = machines.each_ref().map(Machine::open);
    elect(&leader, 1, &[&second, &third]);
    append(&leader, 0..5);
    leader.set_state("0", Some(b"old")).unwrap();
    wait_for_copy(&third, &leader);
    let batch = third.read(TOPIC, 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    let reader = machines[2].open_read_only();
    check(&reader, 0..5);
    suspend(&third);
    lead(&leader, 1, &[&second]);
    let behind = group::<1>()[0].with_disk(machines[2].disk.kill());
    move_on(&leader);

    follow(&third, 1, &leader);
    assert_has_moved_on(&third, &leader);
    assert_eq!(batch.iter().filter(|stored| stored.decode_verified().is_ok()).count(), 2);
    wait_for(&third, |_| {
        reader.refresh().unwrap();
        survivors(&reader).numbers == survivors(&leader).numbers
    });
    follow_with_power_failures(&behind, &leader, |store| assert_has_moved_on(store, &leader));
    elect(&third, 2, &[&second]);
    append(&third, 50..51);
}

#[test]
fn a_corrupt_record_is_fetched_from_a_peer_when_it_is_read() {
    let machines = group::<2>();
    let stores = machines.each_ref().map(Machine::open);
    elect(&stores[0], 1, &[&stores[1]]);
    let positions: Vec<_> =
        (0..40).map(|at| try_append(&stores[0], at).unwrap().position).collect();
    wait_for_copy(&stores[1], &stores[0]);
    for (at, number) in [(0, 3), (1, 4), (0, 39), (1, 39)] {
        flip(&machines[at], positions[number]);
        wait_for(&stores[at], |_| survivors(&stores[at]).numbers.len() == 40);
    }
    append(&stores[0], 40..45);
    for machine in machines {
        machine.crashed().verify();
    }
}

#[test]
fn a_corrupt_header_or_index_entry_is_repaired_when_it_is_read() {
    let machines = group::<2>();
    let stores = machines.each_ref().map(Machine::open);
    elect(&stores[0], 1, &[&stores[1]]);
    let position = try_append(&stores[0], 0).unwrap().position.get();
    append(&stores[0], 1..40);
    wait_for_copy(&stores[1], &stores[0]);
    // Closing writes the index entries.
    drop(stores);
    let stores = machines.each_ref().map(Machine::open);
    elect(&stores[0], 2, &[&stores[1]]);
    let segment = format!("{ROOT}/commitlog/{:020}", 0);
    let queue = format!("{ROOT}/consumequeue/{TOPIC}/1/{:020}", 0);
    // Size, queue, queue offset and position; then position and size of three entries.
    let in_header = [3, 15, 27, 35].map(|at| (&segment, position + at));
    let in_entries = [7, 11, 20 + 1, 20 + 7, 40 + 11].map(|at| (&queue, at));
    for (machine, store) in machines.iter().zip(&stores) {
        let is_whole = |_: &Replication| survivors(store).numbers.len() == 40;
        for (path, at) in in_header.into_iter().chain(in_entries) {
            println!("{path} at {at}");
            machine.disk.flip(path.as_ref(), at, 4).unwrap();
            wait_for(store, is_whole);
        }
        machine.disk.corrupt(queue.as_ref(), 20, &[0; 100]).unwrap();
        wait_for(store, is_whole);
    }
    drop(stores);
    machines.iter().for_each(Machine::verify);
}

/// A copy ends with its epoch, so this takes several.
#[test]
fn a_scrub_repairs_a_long_range() {
    let machines = group::<2>();
    let stores = machines.each_ref().map(Machine::open);
    for epoch in 1..5 {
        elect(&stores[0], epoch.into(), &[&stores[1]]);
        append(&stores[0], epoch * 2..epoch * 2 + 2);
    }
    append(&stores[0], 10..40);
    wait_for_copy(&stores[1], &stores[0]);
    let segment = Path::new(ROOT).join(format!("commitlog/{:020}", 0));
    let read = || machines[1].disk.read(&segment).unwrap().unwrap();
    let intact = read();
    // Otherwise the follower might not have applied the first records of the journal yet.
    stores[1].state("any").unwrap();
    machines[1].disk.corrupt(&segment, 0, &[0; 3500]).unwrap();
    lead(&stores[1], 5, &[&stores[0]]);
    follow(&stores[0], 5, &stores[1]);
    wait_for(&stores[1], |_| read()[..3500] == intact[..3500]);
}

#[test]
fn a_corrupt_rollback_does_not_open_its_transaction_again() {
    let machines = group::<2>();
    let [leader, follower] = machines.each_ref().map(Machine::open);
    elect(&leader, 1, &[&follower]);
    let id = leader.prepare(&Message::new("decided", 0, b"")).unwrap();
    leader.rollback(&id).unwrap();
    let end = leader.watermarks().unwrap().appended.get();
    append(&leader, 0..40);
    wait_for_copy(&follower, &leader);
    let segment = format!("{ROOT}/commitlog/{:020}", 0);
    machines[1].disk.flip(segment.as_ref(), end - 2, 1).unwrap();
    let open = || follower.transactions(Duration::ZERO, 9);
    wait_for(&follower, |_| open().is_ok());
    assert_eq!(open().unwrap().len(), 0);
}

/// Returns two closed nodes whose only rollback is corrupt, and its position. So many `messages`
/// follow it.
fn with_corrupt_rollback(messages: u32) -> ([Machine; 2], Position) {
    let machines = group::<2>();
    let [leader, follower] = machines.each_ref().map(Machine::open);
    elect(&leader, 1, &[&follower]);
    let id = leader.prepare(&Message::new("decided", 0, b"")).unwrap();
    let rollback = leader.watermarks().unwrap().appended;
    leader.rollback(&id).unwrap();
    append(&leader, 0..messages);
    wait_for_copy(&follower, &leader);
    leader.close().unwrap();
    follower.close().unwrap();
    machines.iter().for_each(|machine| flip(machine, rollback));
    (machines, rollback)
}

#[test]
fn a_closed_leader_has_saved_the_ends_of_parked_messages() {
    let (machines, _) = with_corrupt_rollback(3);
    assert_eq!(machines[0].open().transactions(Duration::ZERO, 9).unwrap().len(), 0);
}

#[test]
fn a_rollback_that_is_healed_late_still_ends_its_transaction_on_a_follower() {
    let is_ended = [3, 40].map(|messages| {
        let (machines, rollback) = with_corrupt_rollback(messages);
        let snapshot = Path::new(ROOT).join(".spanlog/parked");
        if machines[1].disk.stat(&snapshot).unwrap().is_some() {
            machines[1].disk.remove(&snapshot).unwrap();
        }
        let [leader, follower] = machines.each_ref().map(Machine::open);
        lead(&leader, 2, &[&follower]);
        follow(&follower, 2, &leader);
        // This succeeds once the follower has asked in vain.
        wait_for(&follower, |_| follower.transactions(Duration::ZERO, 9).is_ok());
        follower.close().unwrap();
        flip(&machines[1], rollback);
        machines[1].open().transactions(Duration::ZERO, 9).unwrap().is_empty()
    });
    assert!(is_ended[0]);
    known_fault("late-healing-parks-again", is_ended[1]);
}

#[test]
fn running_nodes_save_the_ends_of_parked_messages() {
    let machines = group::<2>().map(|machine| machine.with(&[("checkpoint_interval", "10ms")]));
    let [leader, follower] = machines.each_ref().map(Machine::open);
    elect(&leader, 1, &[&follower]);
    let ids = ["open", "decided"].map(|topic| leader.prepare(&Message::new(topic, 0, b"")));
    let rollback = leader.watermarks().unwrap().appended;
    leader.rollback(ids[1].as_ref().unwrap()).unwrap();
    // An opening verifies the last record.
    append(&leader, 0..3);
    wait_for_copy(&follower, &leader);
    let count = |store: Store| store.transactions(Duration::ZERO, 9).map(|open| open.len());
    // This replays the log, as the next round of cleaning would.
    follower.transactions(Duration::ZERO, 9).unwrap();
    for machine in &machines {
        wait_for(&leader, |_| {
            let crashed = Machine { options: bare_options().read_only(true), ..machine.crashed() };
            flip(&crashed, rollback);
            matches!(crashed.try_open().and_then(count), Ok(1))
        });
    }
}

#[test]
fn keys_that_were_indexed_from_a_corrupt_record_are_indexed_again() {
    let machines = group::<2>();
    let disk = &machines[1].disk;
    let read = |path: &str| disk.read(path.as_ref()).unwrap().unwrap();
    let segment = format!("{ROOT}/commitlog/{:020}", 0);
    let catalogue = format!("{ROOT}/.spanlog/keys");
    let leader = machines[0].open();
    let mut catalogues = Vec::new();
    for (epoch, key) in [(1, "cups"), (2, "teapot")] {
        let follower = machines[1].open();
        elect(&leader, epoch, &[&follower]);
        leader.append(&Message::new("keyed", 0, b"").keys(&[key])).unwrap();
        append(&leader, 0..3);
        wait_for_copy(&follower, &leader);
        follower.close().unwrap();
        catalogues.push(read(&catalogue));
    }
    let bytes = read(&segment);
    let key = bytes.windows(6).position(|window| window == b"teapot").unwrap();
    disk.flip(segment.as_ref(), key as u64, 1).unwrap();
    // The keys of the second round have to be read from the log again, as after a crash.
    disk.replace(catalogue.as_ref(), &catalogues[0]).unwrap();

    let follower = machines[1].open();
    follower.wait_indexed().unwrap();
    follow(&follower, 2, &leader);
    wait_for(&follower, |_| read(&segment) == bytes);
    follower.close().unwrap();
    machines[1].verify();
    assert_eq!(machines[1].open().query("keyed", "teapot", &KeyQuery::new()).unwrap().len(), 1);
}

#[test]
fn a_new_follower_gets_past_a_corrupt_record_of_the_leader() {
    let machines = group::<3>();
    let [leader, second, third] = machines.each_ref().map(Machine::open);
    elect(&leader, 1, &[&second]);
    let position = try_append(&leader, 0).unwrap().position;
    append(&leader, 1..40);
    flip(&machines[0], position);
    follow(&third, 1, &leader);
    wait_for_copy(&third, &leader);
    check(&third, 0..40);
}

#[test]
fn a_corrupt_last_record_on_either_side_is_no_divergence() {
    for corrupt in 0..2 {
        let (machines, [leader, second, _third], _link) = trio(true);
        append(&leader, 0..5);
        let last = try_append(&leader, 5).unwrap().position;
        wait_for_copy(&second, &leader);
        suspend(&second);
        flip(&machines[corrupt], last);
        follow(&second, 1, &leader);
        append(&leader, 6..10);
        wait_for(&second, |_| survivors(&second).numbers.len() == 10);
    }
}

#[test]
fn a_leader_that_restarts_with_a_wrong_disk_ranks_last_and_catches_up() {
    for fault in ["recent bit", "old bit", "snapshot", "empty"] {
        println!("{fault}");
        let (machines, [leader, second, third], _link) = trio(true);
        let old = try_append(&leader, 0).unwrap().position;
        append(&leader, 1..30);
        let snapshot = machines[0].disk.kill();
        let recent = try_append(&leader, 30).unwrap().position;
        append(&leader, 31..35);
        let disk = match fault {
            "snapshot" => snapshot,
            "empty" => MemDisk::new(),
            _ => machines[0].disk.kill(),
        };
        drop(leader);
        let machine = machines[0].with_disk(disk);
        if fault.ends_with("bit") {
            flip(&machine, if fault == "old bit" { old } else { recent });
        }
        let restarted = machine.open();
        let seen = report(&restarted);
        assert_eq!(seen.state, ReplicationState::Waiting);
        assert!(fault == "old bit" || !seen.can_lead || seen.flushed < report(&second).flushed);

        elect(&second, 2, &[&third, &restarted]);
        append(&second, 35..40);
        wait_for(&restarted, |_| survivors(&restarted).numbers.len() == 40);
        drop(restarted);
        machine.verify();
    }
}

#[test]
fn a_job_that_a_peer_heals_uses_no_attempt() {
    let machines = group::<2>();
    let stores = machines.each_ref().map(Machine::open);
    elect(&stores[0], 1, &[&stores[1]]);
    let position = try_append(&stores[0], 0).unwrap().position;
    wait_for_copy(&stores[1], &stores[0]);
    flip(&machines[0], position);
    let cursor = stores[0].cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    wait_for(&stores[0], |_| match cursor.poll(ReadLimits::new(), Duration::ZERO) {
        Ok(delivery) => {
            let job = delivery.iter().next().unwrap();
            job.decode_verified().unwrap();
            assert_eq!(job.attempt(), 1);
            true
        }
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::Corrupt);
            false
        }
    });
}

#[test]
fn a_node_heals_what_a_verification_in_another_process_has_found() {
    let machines = group::<2>();
    let stores = machines.each_ref().map(Machine::open);
    elect(&stores[0], 1, &[&stores[1]]);
    let position = try_append(&stores[0], 0).unwrap().position;
    append(&stores[0], 1..40);
    wait_for_copy(&stores[1], &stores[0]);
    flip(&machines[1], position);
    let disk = machines[1].disk.clone();
    let mut verification = Verification::on(disk, fixed_clock(), ROOT, &bare_options()).unwrap();
    verification.run().unwrap();
    verification.note_damage();
    // A report of this node would read the list of damage.
    let path = format!("{ROOT}/commitlog/{:020}", 0);
    let first = |machine: &Machine| machine.disk.read(path.as_ref()).unwrap();
    wait_for(&stores[0], |_| first(&machines[0]) == first(&machines[1]));
}

/// It sends records while it flushes them, so its standby may have some that it loses.
#[test]
fn a_standby_follows_a_leader_that_has_lost_unacknowledged_records() {
    let ([first, ..], [leader, second, _third], link) = trio(false);
    append(&leader, 0..5);
    let restarted = first.crashed();
    link.set_stalled(true);
    let waiting = start_write(&leader, |leader| try_append(leader, 99));
    let end = report(&leader).flushed;
    wait_for(&second, |report| report.flushed >= end);
    leader.close().unwrap();
    waiting.join().unwrap().unwrap_err();
    link.set_stalled(false);
    let leader = restarted.open();
    append(&leader, 5..10);
    wait_for_copy(&second, &leader);
    check(&second, 0..10);
}

/// Only a forced promotion can elect such a leader.
#[test]
fn a_member_keeps_acknowledged_records_that_its_leader_lacks() {
    let (machines, [leader, second, _third], _link) = trio(true);
    append(&leader, 0..5);
    let end = report(&leader).flushed;
    let [restored, empty] = group();
    let restored = restored.with_disk(machines[0].disk.kill()).open();
    append(&leader, 5..10);
    wait_for_copy(&second, &leader);
    elect(&restored, 2, &[&empty.open()]);
    follow(&second, 2, &restored);
    let report = wait_for_state(&second, ReplicationState::Diverged);
    assert_eq!((report.diverged_at, report.can_lead), (Some(end), false));
    check(&second, 0..10);
}

#[test]
fn a_restored_leader_stops_when_its_standby_has_more() {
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
        let follower = second.open();
        assert_eq!(wait_for_state(&leader, ReplicationState::Diverged).diverged_at, Some(end));
        assert_eq!(try_append(&leader, 0).unwrap_err().kind(), ErrorKind::NotLeader);
        check(&follower, 0..60);
        drop(follower);
        leader.promote(true).unwrap();
        Store::truncate_on(second.disk.clone(), ROOT, &second.options, end).unwrap();
        wait_for_copy(&second.open(), &leader);
    }
}

/// The leader's log has the same length, is longer, or begins after the end of the other one.
#[test]
fn an_unrelated_store_is_neither_truncated_nor_extended() {
    for (count, start) in [(5, 0), (100, 0), (100, 8192)] {
        let (_, [leader, _second, _third], _link) = trio(true);
        append(&leader, 21..21 + count);
        leader.trim(Position::new(start)).unwrap();
        let unrelated = Machine::new(&[]);
        append(&unrelated.open(), 0..5);
        let member = group::<1>()[0].with_disk(unrelated.disk.kill()).open();
        follow(&member, 1, &leader);
        let standby = unrelated.with(&[("leader", &report(&leader).address.unwrap())]).open();
        for store in [member, standby] {
            wait_for_state(&store, ReplicationState::Diverged);
            check(&store, 0..5);
        }
    }
}

#[test]
fn a_node_of_another_group_neither_copies_nor_deposes() {
    let (_, [leader, _second, _third], _link) = trio(true);
    append(&leader, 0..5);
    let other = group::<1>()[0].open();
    let role = NodeRole::Follower { address: report(&leader).address.unwrap(), name: "".into() };
    other.assign(&Assignment { group_id: 99, ..assignment(&other, 9, role) }).unwrap();
    let names_group = |problem: &String| problem.contains("group");
    let seen = wait_for(&other, |report| report.problem.as_ref().is_some_and(names_group));
    append(&leader, 5..6);
    assert_eq!((seen.flushed, report(&leader).epoch), (Position::ZERO, 1));
}

#[test]
fn a_replicated_log_is_repaired_only_after_it_has_left_its_group() {
    let [machine, follower] = pair();
    append(&machine.open(), 0..100);
    let root = Path::new(ROOT);
    machine.disk.lose(&root.join("commitlog/00000000000000004096"));
    let repair = || {
        let options = bare_options().allow_offline(true);
        let mut verification =
            Verification::on(machine.disk.clone(), fixed_clock(), ROOT, &options).unwrap();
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
fn replication_continues_after_a_full_disk_on_either_side() {
    let machines = pair().map(|machine| machine.with(&[("probe_interval", "10ms")]));
    let [leader, follower] = machines.each_ref().map(Machine::open);
    append(&leader, 0..10);
    wait_for_copy(&follower, &leader);
    machines[1].disk.set_capacity(Path::new("/"), 1);
    append(&leader, 10..60);
    wait_for(&follower, |report| report.is_full && report.problem.is_some());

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

/// A follower cannot end a segment early, so the segment has to move.
#[test]
fn a_follower_leaves_a_directory_that_has_no_space() {
    let [first, mut second] = pair();
    second.options = second.options.directory("/d0").directory("/d1");
    let disk = Arc::new(FaultDisk::new(second.disk.clone()));
    disk.set_sparse(true);
    let leader = first.open();
    let follower = second.open_on(disk.clone()).unwrap();
    append(&leader, 0..5);
    wait_for_copy(&follower, &leader);
    let active = follower.segments().unwrap().pop().unwrap().path;
    let over_quota = vec![active.parent().unwrap().to_owned()];
    disk.set_conditions(Conditions { over_quota, ..Conditions::default() });
    append(&leader, 5..60);
    wait_for_copy(&follower, &leader);
    check(&follower, 0..60);
}

#[test]
fn a_corrupt_role_is_reported_and_does_not_prevent_reading() {
    let [machine, _] = pair();
    append(&machine.open(), 0..5);
    let path = Path::new(ROOT).join(".spanlog/replication");
    machine.disk.flip(&path, 12, 1).unwrap();
    let error = machine.try_open().unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Corrupt, Some(path.as_path())));
    check(&machine.open_read_only(), 0..5);
}

/// It keeps its lease and its followers, so only its own report can have it replaced.
#[test]
fn leader_whose_disk_hangs_cannot_lead() {
    let [first, second] = group();
    let disk = Arc::new(FaultDisk::new(first.disk.clone()));
    let leader = first.with(&[("peer_timeout", "1s")]).open_on(disk.clone()).unwrap();
    let follower = second.open();
    elect(&leader, 1, &[&follower]);
    append(&leader, 0..1);
    let mut has_hung = false;
    // The pause may catch the flush of another file instead.
    while !has_hung {
        let pause = disk.pause(Operation::Sync);
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| leader.append(&Message::new(TOPIC, 0, b"")).unwrap());
            pause.wait();
            wait_for(&leader, |report| !report.can_lead || writer.is_finished());
            has_hung = !writer.is_finished();
            pause.wait();
        });
    }
    wait_for(&leader, |report| report.can_lead);
}

/// Recovery once limited the cursors to the messages that it knew to be acknowledged, for good.
#[test]
fn finished_jobs_stay_finished_if_the_acknowledged_position_is_lost() {
    let machines = group::<2>();
    let [leader, follower] = machines.each_ref().map(Machine::open);
    elect(&leader, 1, &[&follower]);
    append(&leader, 0..5);
    drop(leader.cursor(TOPIC, "workers", CursorOptions::new()).unwrap());
    leader.reset_cursor(TOPIC, "workers", Seek::End).unwrap();
    leader.wait_indexed().unwrap();
    let before = Moment::of(&leader);
    let killed = machines.each_ref().map(|machine| machine.with_disk(machine.disk.kill()));
    drop((leader, follower));
    killed[0].disk.flip(format!("{ROOT}/.spanlog/acknowledged").as_ref(), 7, 1).unwrap();
    let [leader, follower] = killed.each_ref().map(Machine::open);
    elect(&leader, 2, &[&follower]);
    assert_eq!(Moment::of(&leader), before);
}

/// Otherwise its next takeover would replace the cursors and the state of all nodes.
#[test]
fn member_with_a_bad_journal_gets_the_leaders_before_it_can_lead() {
    let path = format!("{ROOT}/.spanlog/journal");
    for is_missing in [true, false] {
        let machines = group::<2>();
        let [leader, follower] = machines.each_ref().map(Machine::open);
        elect(&leader, 1, &[&follower]);
        append(&leader, 0..5);
        move_on(&leader);
        append(&leader, 50..51);
        let start = leader.watermarks().unwrap().start;
        wait_for(&follower, |_| follower.watermarks().unwrap().start == start);
        drop(follower);
        if is_missing {
            machines[1].disk.remove(path.as_ref()).unwrap();
        } else {
            machines[1].disk.write(path.as_ref(), &[0xAA; 8192]);
        }
        let follower = machines[1].open();
        assert!(!report(&follower).can_lead);
        elect(&leader, 1, &[&follower]);
        wait_for(&follower, |report| report.can_lead);
        assert_has_moved_on(&follower, &leader);
    }
}

/// A follower may truncate what is corrupt, because it fetches it again. Its options stay the same.
#[test]
fn promoted_standby_does_not_truncate_corrupt_records() {
    let [first, second] = pair();
    let leader = first.open();
    let standby = second.open();
    append(&leader, 0..1);
    wait_for_copy(&standby, &leader);
    drop(leader);
    standby.promote(true).unwrap();
    let receipt = standby.append(&Message::new(TOPIC, 0, b"the only copy")).unwrap();
    drop(standby);
    flip(&second, receipt.position);
    assert_eq!(second.try_open().unwrap_err().kind(), ErrorKind::Corrupt);
}

/// The clock of the standby stands still, so the power fails before its next checkpoint.
#[test]
fn a_crashed_standby_truncates_at_a_corrupt_record_only_if_its_leader_answers() {
    let [first, second] = pair().map(|machine| machine.with(&[("segment_size", "1MiB")]));
    let leader = first.with(&[("min_followers", "1")]).open();
    let options = second.options.clone().checkpoint_bytes(1 << 20);
    let standby = Store::open_on(second.disk.clone(), fixed_clock(), ROOT, options).unwrap();
    wait_for_followers(&leader, 1);
    append(&leader, 0..5);
    let corrupt = try_append(&leader, 5).unwrap().position;
    append(&leader, 6..10);
    let crashed = [(); 2].map(|()| second.with_disk(second.disk.crash(&mut || false)));
    drop(standby);
    crashed.iter().for_each(|machine| flip(machine, corrupt));
    let healed = crashed[0].open();
    wait_for(&healed, |_| survivors(&healed).numbers.len() == 10);
    drop((healed, leader));

    assert_eq!(crashed[1].try_open().unwrap_err().kind(), ErrorKind::Corrupt);
    let _emptied = first.with_disk(MemDisk::new()).open();
    assert_eq!(crashed[1].try_open().unwrap_err().kind(), ErrorKind::Corrupt);
    let alone = Machine::new(&[("segment_size", "1MiB")]).with_disk(crashed[1].disk.kill());
    assert_eq!(alone.try_open().unwrap_err().kind(), ErrorKind::Corrupt);
    // As the error of a repair advises.
    alone.disk.lose(&Path::new(ROOT).join(".spanlog/replication"));
    let mut verification =
        Verification::on(alone.disk.clone(), fixed_clock(), ROOT, &alone.options).unwrap();
    verification.run().unwrap();
    RepairPlan::of(&verification).unwrap().apply().unwrap();
    let store = alone.open();
    store.promote(true).unwrap();
    assert_eq!(survivors(&store).numbers.len(), 9);
}

#[test]
fn a_member_gets_the_changes_of_a_corrupt_sector_of_its_journal_again() {
    let machines = group::<2>();
    let [leader, follower] = machines.each_ref().map(Machine::open);
    elect(&leader, 1, &[&follower]);
    for key in ["first key", "second key", "third key"] {
        leader.set_state(key, Some(b"1")).unwrap();
        wait_for(&follower, |_| follower.state(key).unwrap().is_some());
        follower.flush().unwrap();
    }
    move_on(&leader);
    let start = leader.watermarks().unwrap().start;
    append(&leader, 50..51);
    wait_for(&follower, |_| follower.watermarks().unwrap().start == start);
    let killed = machines[1].with_disk(machines[1].disk.kill());
    drop(follower);
    let path = Path::new(ROOT).join(".spanlog/journal");
    let bytes = killed.disk.read(&path).unwrap().unwrap();
    let at = bytes.windows(10).position(|window| window == b"second key").unwrap();
    killed.disk.corrupt(&path, at as u64, &[0; 10]).unwrap();
    let follower = killed.open();
    elect(&leader, 1, &[&follower]);
    wait_for(&follower, |report| report.can_lead);
    assert!(follower.state("second key").unwrap().is_some());
    assert_eq!(follower.inspect().unwrap().journal_damage, None);
}
