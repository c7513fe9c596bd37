//! Members of a group whose recovery reads a corrupt record.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use spanlog::embedding::{Assignment, NodeRole};
use spanlog::jobs::Seek;
use spanlog::{CursorOptions, Message, Position, Store};
use spanlog_tests::small_store::{QUEUES, ROOT, TOPIC, append, check, try_append};

use super::healing::follow_with_power_failures;
use super::{
    Machine, assignment, elect, elect_linked, group, report, start_write, suspend, wait_for,
    wait_for_copy,
};
use crate::moments::Moment;

/// Offsets in a record: of the last byte of its size and of its queue offset, and in its body.
const SIZE: u64 = 3;
const QUEUE_OFFSET: u64 = 27;
const BODY: u64 = 90;

/// The number of messages that a [`Stopped`] group has.
const MESSAGES: u32 = 60;

/// A group whose nodes all have the same log.
struct Stopped {
    killed: [Machine; 3],
    closed: [Machine; 3],
    messages: Vec<Position>,
    /// Records of the journal.
    changes: Vec<Position>,
    end: Position,
    moment: Moment,
}

impl Stopped {
    fn new() -> Self {
        let closed = group::<3>();
        let stores = closed.each_ref().map(Machine::open);
        let leader = &stores[0];
        elect(leader, 1, &[&stores[1], &stores[2]]);
        let appended = || leader.watermarks().unwrap().appended;
        leader.set_state("1", Some(b"only the journal has this")).unwrap();
        for _ in 0..2 {
            leader.append(&Message::new("expired", 0, &[0; 3000])).unwrap();
        }
        stores[1..].iter().for_each(|follower| wait_for_copy(follower, leader));
        assert_eq!(leader.trim(Position::new(4096)).unwrap().get(), 4096);
        let mut changes = Vec::new();
        for key in ["0", "2", "0"] {
            changes.push(appended());
            leader.set_state(key, Some(b"early")).unwrap();
        }
        leader.append(&Message::new("drafts", 0, b"")).unwrap();
        let mut messages = Vec::new();
        for number in 0..MESSAGES {
            if number == MESSAGES / 2 {
                drop(leader.cursor(TOPIC, "workers", CursorOptions::new()).unwrap());
                leader.reset_cursor(TOPIC, "workers", Seek::End).unwrap();
                leader.delete_topic("drafts", false).unwrap();
                leader.set_state("0", Some(b"late")).unwrap();
            }
            messages.push(try_append(leader, number).unwrap().position);
        }
        stores[1..].iter().for_each(|follower| wait_for_copy(follower, leader));
        for store in &stores {
            wait_for(store, |_| store.watermarks().unwrap().start > Position::ZERO);
        }
        let end = appended();
        let moment = Moment::of(leader);
        let killed = closed.each_ref().map(|machine| machine.with_disk(machine.disk.kill()));
        drop(stores);
        Self { killed, closed, messages, changes, end, moment }
    }

    /// Lets the nodes heal each other, and elects the one with the index `leader`.
    fn check_recovery(&self, machines: &[Machine; 3], leader: usize) {
        let stores = machines.each_ref().map(Machine::open);
        await_election(&stores);
        let healed = wait_for(&stores[leader], |report| report.can_lead);
        assert_eq!((healed.flushed, healed.missing_bytes), (self.end, 0));
        elect(&stores[leader], 2, &[&stores[(leader + 1) % 3], &stores[(leader + 2) % 3]]);
        assert_eq!(Moment::of(&stores[leader]), self.moment);
        for number in MESSAGES..MESSAGES + QUEUES {
            let receipt = try_append(&stores[leader], number).unwrap();
            assert_eq!(receipt.queue_offset.get(), u64::from(number / QUEUES));
        }
        for follower in [1, 2].map(|distance| &stores[(leader + distance) % 3]) {
            wait_for_copy(follower, &stores[leader]);
            assert_eq!(Moment::of(follower), Moment::of(&stores[leader]));
        }
        stores.iter().for_each(|store| check(store, 0..MESSAGES + QUEUES));
        drop(stores);
        machines.iter().for_each(Machine::verify);
    }
}

/// Returns a copy of `machine` without the `lost` files, and with one changed bit at each position.
fn damaged(machine: &Machine, lost: &[&str], positions: &[Position]) -> Machine {
    let copy = machine.with_disk(machine.disk.kill());
    lost.iter().for_each(|name| copy.disk.lose(&Path::new(ROOT).join(name)));
    for position in positions {
        let base = position.get() / 4096 * 4096;
        let path = format!("{ROOT}/commitlog/{base:020}");
        copy.disk.flip(path.as_ref(), position.get() - base, 1).unwrap();
    }
    copy
}

/// Overwrites a range of the log with zeros.
fn erase(machine: &Machine, range: Range<Position>) {
    let mut at = range.start.get();
    while at < range.end.get() {
        let base = at / 4096 * 4096;
        let end = range.end.get().min(base + 4096);
        let path = format!("{ROOT}/commitlog/{base:020}");
        machine.disk.corrupt(path.as_ref(), at - base, &vec![0; (end - at) as usize]).unwrap();
        at = end;
    }
}

/// Tells each node the addresses of the others, as its agent does while nobody leads.
fn await_election(stores: &[Arc<Store>]) {
    for (at, store) in stores.iter().enumerate() {
        let mut peers: Vec<_> = stores.iter().filter_map(|one| report(one).address).collect();
        peers.remove(at);
        let role = NodeRole::Waiting { reason: "no node can lead".into() };
        store.assign(&Assignment { peers, ..assignment(store, 1, role) }).unwrap();
    }
}

/// Without its offset table or its queues, recovery reads the whole log.
const TABLE: &str = ".spanlog/queues";
const QUEUE_FILES: &str = "consumequeue";

/// This file is not flushed, so a power failure can leave any earlier value.
const WATERMARK: &str = ".spanlog/acknowledged";

#[test]
fn members_with_different_corrupt_records_heal_each_other_and_elect_a_leader() {
    let group = Stopped::new();
    let in_messages = |numbers: [usize; 3], at| numbers.map(|number| group.messages[number] + at);
    let cases = [
        ("neighbors", in_messages([3, 4, 5], BODY)),
        ("different segments", in_messages([55, 3, 28], BODY)),
        ("sizes", in_messages([3, 4, 40], SIZE)),
        ("the last offsets of queues", in_messages([56, 57, 58], QUEUE_OFFSET)),
        ("the journal", [0, 1, 2].map(|number| group.changes[number] + BODY)),
    ];
    let restarts = [
        (&group.killed, &[TABLE][..]),
        (&group.killed, &[TABLE, WATERMARK]),
        (&group.closed, &[QUEUE_FILES]),
    ];
    for (round, (name, positions)) in cases.into_iter().enumerate() {
        for (machines, lost) in restarts {
            println!("{name}, without {lost:?}");
            let machines = [0, 1, 2].map(|at| damaged(&machines[at], lost, &positions[at..=at]));
            for machine in &machines {
                let seen = report(&machine.open());
                assert!(!seen.can_lead && seen.missing_bytes > 0, "{seen:?}");
                assert_eq!(seen.flushed, group.end);
            }
            group.check_recovery(&machines, round % 3);
        }
    }
}

#[test]
fn a_member_with_a_corrupt_last_record_supplies_earlier_ones_and_cannot_lead() {
    let group = Stopped::new();
    let in_body = |number: usize| group.messages[number] + BODY;
    let last = group.messages.len() - 1;
    // Only the first node has message 40, after one corrupt record and before another.
    let positions = [[3, last], [40, 41], [4, 40]].map(|numbers| numbers.map(in_body));
    let machines = [0, 1, 2].map(|at| damaged(&group.closed[at], &[TABLE], &positions[at]));
    let stores = machines.each_ref().map(Machine::open);
    await_election(&stores);
    let seen = wait_for(&stores[0], |report| report.missing_bytes == 0);
    assert_eq!((seen.flushed, seen.can_lead), (group.messages[last], false));
    drop(stores);
    group.check_recovery(&machines, 1);
}

#[test]
fn a_member_heals_a_range_over_several_segments_despite_power_failures() {
    let group = Stopped::new();
    let [leader, second] = [1, 2].map(|at| group.killed[at].open());
    elect(&leader, 2, &[&second]);
    for lost in [&[TABLE][..], &[TABLE, WATERMARK]] {
        let machine = damaged(&group.closed[0], lost, &[]);
        let start = group.messages[10] + BODY;
        erase(&machine, start..start + 8192);
        let seen = report(&machine.with_disk(machine.disk.kill()).open());
        assert_eq!((seen.flushed, seen.can_lead), (group.end, false));
        follow_with_power_failures(&machine, &leader, |store| check(store, 0..MESSAGES));
    }
}

/// The segment may be an older copy, whose last records the group has replaced.
#[test]
fn a_member_with_a_segment_that_ends_early_cannot_lead_until_it_has_followed() {
    let group = Stopped::new();
    let machines = group.closed.each_ref().map(|machine| damaged(machine, &[TABLE], &[]));
    let start = group.messages[10];
    erase(&machines[0], start..Position::new(start.get().next_multiple_of(4096)));
    let seen = report(&machines[0].open());
    assert_eq!((seen.flushed, seen.can_lead), (start, false));
    group.check_recovery(&machines, 1);
}

/// An election does not count a longer log that cannot lead.
#[test]
fn a_corrupt_record_that_no_other_node_ever_had_does_not_stop_an_election() {
    let machines = group::<2>();
    let [leader, follower] = machines.each_ref().map(Machine::open);
    let link = elect_linked(&leader, &follower);
    append(&leader, 0..5);
    wait_for_copy(&follower, &leader);
    let end = report(&follower).flushed;
    link.set_stalled(true);
    let writers = [98, 99].map(|number| start_write(&leader, move |one| try_append(one, number)));
    let machine = damaged(&machines[0], &[], &[end + BODY]);
    suspend(&follower);
    leader.close().unwrap();
    writers.into_iter().for_each(|writer| drop(writer.join().unwrap().unwrap_err()));

    let stores = [machine.open(), follower];
    assert!(report(&stores[0]).flushed > end);
    await_election(&stores);
    assert!(!wait_for(&stores[0], |report| report.flushed == end).can_lead);
    elect(&stores[1], 2, &[&stores[0]]);
    append(&stores[1], 5..10);
    wait_for_copy(&stores[0], &stores[1]);
    check(&stores[0], 0..10);
}

#[test]
fn only_an_operator_gives_up_a_record_that_is_corrupt_on_all_nodes() {
    let group = Stopped::new();
    let corrupt = group.messages[50];
    let machines = group.killed.each_ref().map(|one| damaged(one, &[TABLE], &[corrupt + BODY]));
    let stores = machines.each_ref().map(Machine::open);
    await_election(&stores);
    for store in &stores {
        let error = store.wait_indexed().unwrap_err();
        assert_eq!(error.offset(), Some(corrupt.get()));
        assert!(!report(store).can_lead);
    }
    drop(stores);
    let store = machines[0].with(&[("on_damage", "truncate")]).open();
    let seen = wait_for(&store, |report| report.can_lead);
    assert_eq!(seen.flushed, corrupt);
    check(&store, 0..50);
}
