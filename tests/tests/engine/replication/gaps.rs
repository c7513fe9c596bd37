//! Standbys whose leader has gaps in its log, because it lacks a disk.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::report::ReplicationState;
use spanlog::{ErrorKind, Message, Position, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk};
use spanlog_tests::small_store::{ROOT, append, check, fixed_clock, try_append};

use super::healing::flip;
use super::mirrors::without;
use super::{Machine, pair, report, wait_for, wait_for_copy, wait_for_followers};
use crate::active_disk::active_directory;

/// Appends to another topic until the last segment is not in `dir`.
fn leave(store: &Store, dir: &Path) {
    while active_directory(store) == dir {
        store.append(&Message::new("other", 0, &[0; 1000])).unwrap();
    }
}

/// Closed stores. The leader has the messages below 300, and its standby some of them.
struct Lagging {
    leader: Machine,
    standby: Machine,
    standby_end: Position,
    /// A directory of the leader with several segments, but not the last one.
    dead: PathBuf,
    /// The start of the first of them, and the end of the last.
    gaps: Range<Position>,
}

impl Lagging {
    /// The standby has the first `count` messages. The dead directory has the first segment if
    /// `has_first`, and otherwise the second.
    fn new(count: u32, has_first: bool) -> Self {
        let [leader, standby] = pair();
        let leader = leader.on_three_disks("none").with(&[("allow_offline", "true")]);
        let store = leader.open();
        append(&store, 0..count);
        store.flush().unwrap();
        wait_for_copy(&standby.open(), &store);
        let standby_end = store.watermarks().unwrap().appended;
        append(&store, count..300);
        let segments = store.segments().unwrap();
        let dead = segments[usize::from(!has_first)].path.parent().unwrap().to_owned();
        leave(&store, &dead);
        let mut segments = store.segments().unwrap();
        segments.retain(|segment| segment.path.starts_with(&dead));
        let gaps = segments[0].base..segments.last().unwrap().base + 4096;
        assert!(segments.len() > 1 && standby_end < gaps.end);
        Self { leader, standby, standby_end, dead, gaps }
    }

    fn open_leader_without_disk(&self) -> Store {
        self.leader.open_on(without(&self.leader, &self.dead)).unwrap()
    }

    /// Opens the standby, and checks that it refuses to follow, and has its `count` messages.
    #[track_caller]
    fn open_waiting_standby(&self, count: u32) -> Arc<Store> {
        let standby = self.standby.open();
        let report = wait_for(&standby, |report| {
            let refuses = report.problem.as_ref().is_some_and(|text| text.contains("only copy"));
            refuses || report.flushed != self.standby_end
        });
        assert_eq!(report.state, ReplicationState::Waiting);
        assert_eq!(report.start..report.flushed, Position::ZERO..self.standby_end);
        check(&standby, 0..count);
        standby
    }
}

#[test]
fn a_standby_keeps_the_messages_that_its_leader_has_lost_with_a_disk() {
    for has_first in [false, true] {
        let nodes = Lagging::new(100, has_first);
        assert!(nodes.gaps.start < nodes.standby_end);
        let leader = nodes.open_leader_without_disk();
        let standby = nodes.open_waiting_standby(100);
        assert!(report(&leader).followers.is_empty());
        drop(leader);

        let leader = nodes.leader.open();
        wait_for_copy(&standby, &leader);
        check(&standby, 0..300);
    }
}

/// The next disk of the leader may be failing too.
#[test]
fn a_standby_keeps_a_log_that_ends_before_the_first_gap() {
    let nodes = Lagging::new(5, false);
    assert!(nodes.standby_end < nodes.gaps.start);
    let _leader = nodes.open_leader_without_disk();
    nodes.open_waiting_standby(5);
}

#[test]
fn a_standby_keeps_abandoned_messages_until_it_is_emptied() {
    for has_first in [false, true] {
        let nodes = Lagging::new(100, has_first);
        let leader = nodes.open_leader_without_disk();
        leader.remove_directory(&nodes.dead).unwrap();
        let segments = nodes.open_waiting_standby(100).segments().unwrap();

        let copy = Path::new("/copy");
        for segment in segments {
            let bytes = nodes.standby.disk.read(&segment.path).unwrap().unwrap();
            nodes.leader.disk.write(&copy.join(segment.path.file_name().unwrap()), &bytes);
        }
        let restored = leader.restore(copy).unwrap();
        assert!(restored.messages > 0 && !restored.missing.is_empty(), "{restored:?}");
        nodes.open_waiting_standby(100);

        let emptied = nodes.standby.with_disk(MemDisk::new()).open();
        wait_for_copy(&emptied, &leader);
        assert_eq!(report(&emptied).start, nodes.gaps.end);
    }
}

#[test]
fn a_standby_starts_after_the_last_gap_once_retention_has_passed_its_end() {
    let nodes = Lagging::new(100, false);
    let leader = nodes.open_leader_without_disk();
    let standby = nodes.open_waiting_standby(100);
    let start = leader.trim(nodes.standby_end + 4096).unwrap();
    assert!((nodes.standby_end..nodes.gaps.end).contains(&start));
    wait_for_copy(&standby, &leader);
    assert_eq!(report(&standby).start, nodes.gaps.end);
}

#[test]
fn a_standby_that_has_passed_all_gaps_keeps_its_log_and_follows() {
    let nodes = Lagging::new(100, true);
    wait_for_copy(&nodes.standby.open(), &nodes.leader.open());
    let leader = nodes.open_leader_without_disk();
    let standby = nodes.standby.open();
    append(&leader, 300..340);
    let end = leader.watermarks().unwrap().appended;
    wait_for(&standby, |report| report.acknowledged >= Some(end));
    check(&standby, 0..340);
}

#[test]
fn a_standby_continues_in_the_segment_whose_first_records_its_leader_has_lost() {
    let [leader, standby] = pair();
    let machine = leader.on_three_disks("none");
    let disk = Arc::new(FaultDisk::new(machine.disk.clone()));
    let leader = machine.open_on(disk.clone()).unwrap();
    append(&leader, 0..100);
    leader.flush().unwrap();
    wait_for_copy(&standby.open(), &leader);
    let standby_end = leader.watermarks().unwrap().appended;
    let failing = vec![active_directory(&leader)];
    let shut_down = failing.clone();
    let dead = Conditions { failing, shut_down, is_evicted: true, ..Conditions::default() };
    disk.set_conditions(dead);
    append(&leader, 100..140);
    leader.flush().unwrap();
    let losses = leader.losses().unwrap();
    assert!(losses.iter().any(|loss| loss.positions.end == standby_end), "{losses:?}");

    let standby = standby.open();
    let end = leader.watermarks().unwrap().appended;
    wait_for(&standby, |report| report.acknowledged >= Some(end));
    check(&standby, 0..140);
}

/// Closed stores with the messages below 10. Recovery finds the standby's message 5 corrupt.
struct Corrupt {
    leader: Machine,
    standby: Machine,
    /// The directory of the leader that has its first segment.
    dead: PathBuf,
    /// The position of message 1.
    early: Position,
}

impl Corrupt {
    /// Message 5 is in the first segment if `is_in_gap`, and otherwise in the last.
    fn new(is_in_gap: bool) -> Self {
        let [leader, standby] = pair();
        let machine = leader.on_three_disks("none").with(&[("allow_offline", "true")]);
        let leader = machine.open();
        // The clock stands still, so the power fails before the next checkpoint.
        let options = standby.options.clone().checkpoint_bytes(1 << 20);
        let store = Store::open_on(standby.disk.clone(), fixed_clock(), ROOT, options).unwrap();
        wait_for_followers(&leader, 1);
        append(&leader, 0..1);
        let early = try_append(&leader, 1).unwrap().position;
        append(&leader, 2..5);
        let dead = active_directory(&leader);
        if !is_in_gap {
            leave(&leader, &dead);
        }
        let corrupt = try_append(&leader, 5).unwrap().position;
        append(&leader, 6..10);
        wait_for_copy(&store, &leader);
        let standby = standby.crashed();
        drop(store);
        flip(&standby, corrupt);
        leave(&leader, &dead);
        Self { leader: machine, standby, dead, early }
    }

    fn open_leader_without_disk(&self) -> Store {
        self.leader.open_on(without(&self.leader, &self.dead)).unwrap()
    }

    fn check_standby_heals_from(&self, leader: &Store) {
        let standby = self.standby.open();
        let end = leader.watermarks().unwrap().appended;
        wait_for(&standby, |report| report.acknowledged >= Some(end));
        check(&standby, 0..10);
    }

    fn check_standby_waits_for_whole_leader(&self) {
        let leader = self.open_leader_without_disk();
        assert_eq!(self.standby.try_open().unwrap_err().kind(), ErrorKind::Corrupt);
        drop(leader);
        let leader = self.leader.open();
        let standby = self.standby.open();
        wait_for_copy(&standby, &leader);
        check(&standby, 0..10);
    }
}

#[test]
fn a_standby_does_not_truncate_at_a_corrupt_record_in_a_gap_of_its_leader() {
    Corrupt::new(true).check_standby_waits_for_whole_leader();
}

#[test]
fn a_standby_replaces_a_corrupt_record_after_the_last_gap_of_its_leader() {
    let nodes = Corrupt::new(false);
    nodes.check_standby_heals_from(&nodes.open_leader_without_disk());
}

/// The first corrupt record decides, because a truncation there removes all later ones.
#[test]
fn a_standby_does_not_truncate_at_corrupt_records_on_both_sides_of_the_end_of_a_gap() {
    let nodes = Corrupt::new(false);
    flip(&nodes.standby, nodes.early);
    nodes.check_standby_waits_for_whole_leader();
}
