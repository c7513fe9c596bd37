//! A failover costs the same, however long the log is.
//!
//! The costs are counts. Few files stay mapped, so a node that reads old records has to map their
//! segments again. The scrub that follows a takeover maps none.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::{CursorOptions, ErrorKind, Message, ReadLimits, Store};
use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::small_store::{ROOT, TOPIC};

use super::link::Link;
use super::{
    Machine, elect, follow, follow_at, group, lead, report, start_write, suspend, wait_for,
    wait_for_copy, wait_for_followers,
};

const SEGMENT_BYTES: u64 = 4096;

/// Three of them fill a segment.
const BODY: [u8; 1000] = [0; 1000];

const PARKED: usize = 3;

/// The work until a new leader serves, and both other nodes count again. All are bytes.
#[derive(Debug)]
struct Cost {
    /// The segments that the new leader and the other follower have mapped.
    mapped: u64,
    /// What the former leader has read in its recovery.
    recovered: u64,
    /// What both have exchanged with the new leader.
    sent: u64,
}

#[test]
fn a_failover_costs_the_same_on_a_log_that_is_ten_times_as_long() {
    let short = fail_over(20);
    let long = fail_over(200);
    // Checkpoints and snapshots end anywhere in the last segments.
    let margin = 20 * SEGMENT_BYTES;
    assert!(long.mapped < short.mapped + margin, "{short:?} {long:?}");
    assert!(long.recovered < short.recovered + margin, "{short:?} {long:?}");
    assert!(long.sent < short.sent + margin, "{short:?} {long:?}");
}

/// The takeover needs the lock that a replay holds.
#[test]
fn an_elected_node_gives_up_a_replay_that_reads_all_parked_messages() {
    const MANY: usize = 300;
    let settings = [("clean_interval", "1h"), ("checkpoint_interval", "1h")];
    let [old, new, third] = group::<3>().map(|machine| machine.with(&settings).open());
    elect(&old, 1, &[&new, &third]);
    let delayed = Message::new(TOPIC, 0, b"").delay(Duration::from_secs(86_400));
    for _ in 0..MANY {
        old.append(&delayed).unwrap();
    }
    old.append(&delayed.keys(&["canceled"])).unwrap();
    assert_eq!(old.cancel(TOPIC, "canceled").unwrap(), 1);
    wait_for_copy(&new, &old);

    // Without the third node, the takeover cannot end.
    suspend(&third);
    let writer = start_write(&old, |old| old.append(&Message::new(TOPIC, 0, b"")));
    let end = old.watermarks().unwrap().appended;
    wait_for(&new, |report| report.flushed == end);
    suspend(&old);
    writer.join().unwrap().unwrap_err();
    lead(&new, 2, &[&third]);
    assert_eq!(new.delayed(None, usize::MAX).unwrap_err().kind(), ErrorKind::NotLeader);

    follow(&third, 2, &new);
    wait_for_followers(&new, 1);
    assert_eq!(new.delayed(None, usize::MAX).unwrap().len(), MANY);
}

/// Kills the leader of a log with this many segments, and restarts it as a follower.
fn fail_over(segments: u64) -> Cost {
    let settings = [
        ("max_maps", "16"),
        ("queue_file_size", "20000"),
        ("index_slots", "1000"),
        ("index_entries", "100000"),
        ("clean_interval", "10ms"),
        ("checkpoint_interval", "10ms"),
    ];
    let machines = group::<3>().map(|machine| machine.with(&settings));
    let disks = [1, 2].map(|at| Arc::new(FaultDisk::new(machines[at].disk.clone())));
    let old = machines[0].open();
    let new = machines[1].open_on(disks[0].clone()).unwrap();
    let third = machines[2].open_on(disks[1].clone()).unwrap();
    elect(&old, 1, &[&new, &third]);
    begin_jobs(&old);
    fill(&old, segments);
    wait_for_checkpoint(&machines[0], &old);
    wait_for_background(&new, &disks[0], &old);
    wait_for_background(&third, &disks[1], &old);

    let killed = machines[0].with_disk(machines[0].disk.kill());
    old.close().unwrap();
    let segments = Path::new(ROOT).join("commitlog");
    let count_maps = || disks.iter().map(|disk| disk.maps_in(&segments)).sum::<u64>();
    let maps_before = count_maps();
    let link = Link::to(&report(&new).address.unwrap());
    lead(&new, 2, &[&third]);
    follow_at(&third, 2, &link.address);
    wait_for_followers(&new, 1);
    continue_jobs(&new);

    let old = killed.open();
    follow_at(&old, 2, &link.address);
    lead(&new, 2, &[&third, &old]);
    wait_for_followers(&new, 2);
    new.append(&Message::new(TOPIC, 0, &BODY)).unwrap();
    Cost {
        mapped: (count_maps() - maps_before) * SEGMENT_BYTES,
        recovered: old.recovery().end - old.recovery().scanned_from,
        sent: link.forwarded_bytes(),
    }
}

/// Puts an id, parked messages and the progress of a cursor at the start of the log.
fn begin_jobs(leader: &Store) {
    for id in ["first", "second"] {
        leader.append(&Message::new(TOPIC, 0, &BODY).id(id)).unwrap();
    }
    for _ in 0..PARKED {
        leader.append(&Message::new(TOPIC, 0, b"").delay(Duration::from_secs(86_400))).unwrap();
    }
    let cursor = leader.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    let jobs = cursor.poll(ReadLimits::new().max_messages(1), Duration::ZERO).unwrap();
    jobs.iter().for_each(|job| cursor.ack(job.lease()).unwrap());
    cursor.flush().unwrap();
}

/// Uses all that [`begin_jobs`] has left.
fn continue_jobs(leader: &Store) {
    let append = |id| leader.append(&Message::new(TOPIC, 0, &BODY).id(id)).unwrap();
    assert!(!append("third").is_duplicate);
    assert!(append("first").is_duplicate);
    assert_eq!(leader.delayed(None, usize::MAX).unwrap().len(), PARKED);
    let cursor = leader.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    let jobs = cursor.poll(ReadLimits::new().max_messages(1), Duration::ZERO).unwrap();
    assert_eq!(jobs.iter().map(|job| job.queue_offset().get()).collect::<Vec<_>>(), [1]);
}

/// Appends messages with ids until the log has grown by this many segments.
fn fill(leader: &Store, segments: u64) {
    let mut end = leader.watermarks().unwrap().appended;
    let target = end + segments * SEGMENT_BYTES;
    while end < target {
        end = leader.append(&Message::new(TOPIC, 0, &BODY).id(&end.to_string())).unwrap().end;
    }
}

/// Waits until a recovery of the leader would begin after its last message.
fn wait_for_checkpoint(machine: &Machine, leader: &Store) {
    let end = leader.watermarks().unwrap().appended;
    wait_for(leader, |_| machine.open_read_only().recovery().scanned_from >= end);
}

/// Waits until a follower has done what it does by itself while the log grows.
fn wait_for_background(follower: &Store, disk: &FaultDisk, leader: &Store) {
    let snapshot = Path::new(ROOT).join(".spanlog/parked");
    wait_for_copy(follower, leader);
    // The first of these snapshots may have begun long ago.
    for _ in 0..2 {
        let saved = disk.changes_of(&snapshot);
        fill(leader, 1);
        wait_for(follower, |_| disk.changes_of(&snapshot) > saved);
    }
    // The keys of a slow stream wait for a lookup, or for more records than this log has.
    follower.find_by_id(TOPIC, "first").unwrap();
}
