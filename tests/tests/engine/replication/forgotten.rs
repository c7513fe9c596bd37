//! All copies of a log forget the same deleted topics, and index a name that begins again.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;

use spanlog::config::Role;
use spanlog::embedding::NodeRole;
use spanlog::internal::Limits;
use spanlog::internal::disk::Disk;
use spanlog::report::ReplicationState;
use spanlog::{CursorOptions, Message, Position, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk};
use spanlog_tests::small_store::{ROOT, TOPIC};

use super::{
    Link, Machine, assignment, elect, elect_linked, follow, follow_at, group, lead, new_address,
    pair, report, start_write, suspend, wait_for, wait_for_copy, wait_for_followers,
};

const REPLY: &str = "reply";

fn send(store: &Store, topic: &str, queue: u32, body: &str) -> u64 {
    store.append(&Message::new(topic, queue, body.as_bytes())).unwrap().queue_offset.get()
}

fn bodies(store: &Store, queue: u32) -> Vec<String> {
    let first = store.bounds(REPLY, queue).unwrap().unwrap_or_default().min;
    let batch = store.read(REPLY, queue, first, ReadLimits::new()).unwrap();
    let bodies = batch.iter().map(|stored| stored.decode().unwrap().stored_body().to_vec());
    bodies.map(|body| String::from_utf8(body).unwrap()).collect()
}

/// Appends to another topic until a new segment begins, and returns its base.
fn next_segment(store: &Store) -> Position {
    let end = store.watermarks().unwrap().appended;
    loop {
        store.append(&Message::new(TOPIC, 0, &[7; 500])).unwrap();
        let base = store.segments().unwrap().last().unwrap().base;
        if base > end {
            return base;
        }
    }
}

/// Uses two queues of [`REPLY`] and deletes it. Returns the base of a segment after its records.
fn use_and_delete(store: &Store) -> Position {
    for queue in [0, 0, 0, 1] {
        send(store, REPLY, queue, "old");
    }
    store.delete_topic(REPLY, false).unwrap();
    next_segment(store)
}

/// Deletes the log before `start`, and returns when the store has forgotten `topic`. That passes
/// over a queue at which a background step is just looking.
fn forget(store: &Store, topic: &str, start: Position) {
    wait_for(store, |_| store.trim(start).unwrap() >= start);
    wait_for(store, |_| {
        store.delete_topic("unused", false).unwrap();
        store.bounds(topic, 0).unwrap().is_none()
    });
}

#[test]
fn a_group_forgets_deleted_topics() {
    let machines = group::<2>().map(|machine| machine.forgetful());
    let [leader, follower] = machines.each_ref().map(Machine::open);
    elect(&leader, 1, &[&follower]);
    // Their names need several notices.
    let topics = Vec::from_iter((0..20).map(|number| format!("{REPLY}{number:0100}")));
    for topic in &topics {
        send(&leader, topic, 0, "old");
        leader.delete_topic(topic, false).unwrap();
    }
    let start = next_segment(&leader);
    for topic in &topics {
        forget(&leader, topic, start);
        assert_eq!(follower.bounds(topic, 0).unwrap(), None);
    }
    drop((leader, follower));
    for machine in &machines {
        machine.verify();
        let folders = machine.disk.list(format!("{ROOT}/consumequeue").as_ref()).unwrap();
        assert!(!folders.iter().any(|folder| folder.name.starts_with(REPLY)));
        let store = machine.open();
        assert!(topics.iter().all(|topic| store.bounds(topic, 0).unwrap().is_none()));
    }
}

/// It could not lead until it had fetched the state, even if it had just been elected.
#[test]
fn a_follower_that_has_forgotten_a_topic_keeps_its_state_when_it_connects_again() {
    /// The frame of `Request::Entries`.
    const ENTRIES: [u8; 5] = [0, 0, 0, 1, 8];
    let machines = group::<2>().map(|machine| machine.forgetful());
    let [leader, follower] = machines.each_ref().map(Machine::open);
    elect(&leader, 1, &[&follower]);
    let start = use_and_delete(&leader);
    forget(&leader, REPLY, start);
    assert_eq!(follower.bounds(REPLY, 0).unwrap(), None);

    let link = Link::to(&report(&leader).address.unwrap());
    follow_at(&follower, 1, &link.address);
    wait_for(&follower, |_| !link.requests().is_empty());
    send(&leader, TOPIC, 0, "later");
    wait_for_copy(&follower, &leader);
    assert!(!link.requests().windows(5).any(|frame| frame == ENTRIES));
    assert!(report(&follower).can_lead);
}

#[test]
fn a_name_that_has_begun_again_keeps_its_jobs_in_a_failover() {
    let machines = group::<2>().map(|machine| machine.forgetful());
    let [first, second] = machines.each_ref().map(Machine::open);
    elect(&first, 1, &[&second]);
    // It keeps the entries of the old messages in memory.
    let reader = machines[1].open_read_only();
    let start = use_and_delete(&first);
    wait_for_copy(&second, &first);
    reader.refresh().unwrap();
    // A caller at the follower still has the old queue.
    let _batch = second.read(REPLY, 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    forget(&first, REPLY, start);
    drop(first.cursor(REPLY, "workers", CursorOptions::new()).unwrap());
    assert_eq!(send(&first, REPLY, 0, "new"), 0);
    elect(&second, 2, &[&first]);
    assert_eq!(send(&second, REPLY, 1, "other"), 0);
    let cursor = second.cursor(REPLY, "workers", CursorOptions::new()).unwrap();
    assert_eq!(cursor.poll(ReadLimits::new(), Default::default()).unwrap().len(), 2);
    wait_for_copy(&first, &second);
    second.close().unwrap();
    reader.refresh().unwrap();
    for store in [&first, &reader] {
        assert_eq!([bodies(store, 0), bodies(store, 1)], [["new"], ["other"]]);
    }
}

/// The notice is written, but the leader does not forget the topic.
#[test]
fn a_topic_that_is_used_while_the_followers_are_told_continues_and_keeps_its_deletion() {
    let machines = group::<2>().map(|machine| machine.forgetful());
    let [leader, follower] = machines.each_ref().map(Machine::open);
    let link = elect_linked(&leader, &follower);
    let start = use_and_delete(&leader);
    wait_for(&leader, |_| leader.trim(start).unwrap() == start);
    send(&leader, "other", 0, "");
    link.set_stalled(true);
    let deleting = start_write(&leader, |leader| leader.delete_topic("other", false));
    let sending = start_write(&leader, |leader| send(leader, REPLY, 0, "new"));
    link.set_stalled(false);
    deleting.join().unwrap().unwrap();
    assert_eq!(sending.join().unwrap(), 3);
    let list = machines[0].disk.read(format!("{ROOT}/.spanlog/deleted").as_ref()).unwrap().unwrap();
    assert_eq!(String::from_utf8_lossy(&list).matches(REPLY).count(), 2, "one for each queue");
    elect(&follower, 2, &[&leader]);
    send(&follower, REPLY, 1, "other");
    wait_for_copy(&leader, &follower);
    for store in [&leader, &follower] {
        assert_eq!([bodies(store, 0), bodies(store, 1)], [["new"], ["other"]]);
    }
}

/// Returns a leader that has forgotten [`REPLY`] and used it again, and a closed standby that still
/// has the old records. Without `has_notice`, the leader had lost the file with its role.
fn reused_without_standby(has_notice: bool) -> (Arc<Store>, Machine) {
    let [first, second] = pair().map(|machine| machine.forgetful());
    let leader = first.open();
    let start = use_and_delete(&leader);
    wait_for_copy(&second.open(), &leader);
    drop(leader);
    if !has_notice {
        first.disk.remove(format!("{ROOT}/.spanlog/replication").as_ref()).unwrap();
    }
    // Opened without the options of replication, as by a command.
    forget(&Machine { disk: first.disk.clone(), ..Machine::new(&[]) }.open(), REPLY, start);
    let leader = first.open();
    assert_eq!(send(&leader, REPLY, 0, "new"), 0);
    (leader, second)
}

/// Lets the standby catch up. `check` gets it after its promotion.
fn check_promoted(leader: &Store, standby: &Machine, check: impl Fn(&Store)) {
    let end = leader.watermarks().unwrap().appended;
    let store = standby.open();
    wait_for(&store, |report| report.can_lead && report.acknowledged >= Some(end));
    store.promote(true).unwrap();
    check(&store);
    drop(store);
    standby.verify();
}

fn catch_up_after_failures(leader: &Store, standby: &Machine, check: impl Fn(&Store)) {
    fail_while_catching_up(leader, standby, |machine| check_promoted(leader, machine, &check));
}

/// Fails the disk of the standby at each call in turn. `check` gets it after a power failure.
fn fail_while_catching_up(leader: &Store, standby: &Machine, check: impl Fn(&Machine)) {
    let end = leader.watermarks().unwrap().appended;
    let mut rng = fastrand::Rng::with_seed(1);
    for nth in 1.. {
        let failing = standby.with_disk(standby.disk.kill());
        let disk = Arc::new(FaultDisk::new(failing.disk.clone()));
        disk.fail_from(nth);
        let Ok(store) = failing.open_on(disk.clone()) else { continue };
        wait_for(&store, |report| report.flushed >= end || !disk.fired().is_empty());
        let has_failed = !disk.fired().is_empty();
        let machine = failing.with_disk(failing.disk.crash(&mut || rng.bool()));
        drop(store);
        check(&machine);
        if !has_failed {
            return;
        }
    }
}

#[test]
fn a_follower_that_was_away_forgets_the_topic_before_it_stores_the_new_one() {
    let (leader, standby) = reused_without_standby(true);
    catch_up_after_failures(&leader, &standby, |store| {
        assert_eq!(bodies(store, 0), ["new"]);
        assert_eq!(send(store, REPLY, 0, "next"), 1);
        // If the disk has failed at the notice, the other queue stays deleted.
        assert!(store.queues().unwrap().iter().all(|queue| queue.queue == 0));
    });
}

#[test]
fn a_follower_needs_no_notice_to_index_a_name_that_begins_again() {
    let (leader, standby) = reused_without_standby(false);
    catch_up_after_failures(&leader, &standby, |store| {
        assert_eq!(bodies(store, 0), ["new"]);
        assert_eq!(send(store, REPLY, 0, "next"), 1);
    });
}

/// It sees neither the notice nor offset 0.
#[test]
fn a_follower_that_starts_again_forgets_the_topics_of_the_part_that_it_skips() {
    let (leader, standby) = reused_without_standby(true);
    let start = next_segment(&leader);
    wait_for(&leader, |_| leader.trim(start).unwrap() == start);
    assert_eq!(send(&leader, REPLY, 0, "later"), 1);
    catch_up_after_failures(&leader, &standby, |store| {
        assert_eq!(bodies(store, 0), ["later"]);
        assert_eq!(send(store, REPLY, 0, "next"), 2);
        assert_eq!(store.bounds(REPLY, 1).unwrap(), None);
    });
}

/// The queue ends at the offset at which its earlier namesake was deleted.
#[test]
fn a_follower_that_starts_again_takes_no_topic_for_an_earlier_deleted_one() {
    let (leader, standby) = reused_without_standby(true);
    assert_eq!(send(&leader, REPLY, 1, "new"), 0);
    let start = next_segment(&leader);
    wait_for(&leader, |_| leader.trim(start).unwrap() == start);
    let store = standby.open();
    wait_for_copy(&store, &leader);
    store.promote(true).unwrap();
    assert_eq!(store.queues().unwrap().iter().filter(|queue| queue.topic == REPLY).count(), 2);
}

/// The topic has no records, like a forgotten one.
#[test]
fn a_failover_undoes_the_deletion_of_a_topic_whose_jobs_have_moved() {
    let [first, second] = group::<2>().map(|machine| machine.forgetful().open());
    let link = elect_linked(&first, &second);
    drop(first.cursor("jobs", "workers", CursorOptions::new()).unwrap());
    send(&first, "jobs", 0, "paid");
    forget(&first, REPLY, use_and_delete(&first));
    link.set_stalled(true);
    let deleting = start_write(&first, |first| first.delete_topic("jobs", false));
    elect(&second, 2, &[&first]);
    deleting.join().unwrap().unwrap_err();
    wait_for_copy(&first, &second);
    elect(&first, 3, &[&second]);
    let cursor = first.cursor("jobs", "workers", CursorOptions::new()).unwrap();
    assert_eq!(cursor.poll(ReadLimits::new(), Default::default()).unwrap().len(), 1);
}

/// Returns a leader that has used [`REPLY`] again, its standby, the machine of that, and its file
/// with the old records, which is in a read-only directory.
fn standby_past_a_read_only_segment() -> (Arc<Store>, Arc<Store>, Machine, PathBuf) {
    let [first, mut second] = pair().map(|machine| machine.forgetful());
    second.options = second.options.directory("/d0").directory("/d1");
    let leader = first.open();
    let standby = second.open();
    let start = use_and_delete(&leader);
    wait_for_copy(&standby, &leader);
    let oldest = standby.segments().unwrap().remove(0).path;
    standby.set_role(oldest.parent().unwrap(), Role::ReadOnly).unwrap();
    forget(&leader, REPLY, start);
    send(&leader, REPLY, 0, "new");
    wait_for_copy(&standby, &leader);
    (leader, standby, second, oldest)
}

#[test]
fn a_follower_with_a_read_only_directory_stores_a_name_that_begins_again() {
    let (leader, standby, second, oldest) = standby_past_a_read_only_segment();
    let start = leader.watermarks().unwrap().start;
    let second = second.crashed();
    drop(standby);
    let standby = second.open();
    wait_for_copy(&standby, &leader);
    standby.promote(true).unwrap();
    assert_eq!(bodies(&standby, 0), ["new"]);
    standby.trim(start).unwrap();
    assert!(second.disk.stat(&oldest).unwrap().is_some(), "the directory was changed");
    standby.set_role(oldest.parent().unwrap(), Role::Retiring).unwrap();
    standby.trim(start).unwrap();
    assert!(second.disk.stat(&oldest).unwrap().is_none(), "the space has not returned");
    drop(standby);
    second.verify();
}

#[test]
fn removing_a_read_only_directory_leaves_its_files() {
    let (_leader, standby, machine, oldest) = standby_past_a_read_only_segment();
    standby.remove_directory(oldest.parent().unwrap()).unwrap();
    assert!(machine.disk.stat(&oldest).unwrap().is_some());
}

/// Only the saved start hides the file, also while the log has no segment.
#[test]
fn a_read_only_segment_does_not_return_to_a_follower_that_starts_again() {
    let (leader, standby, machine, oldest) = standby_past_a_read_only_segment();
    drop(standby);
    let start = next_segment(&leader);
    wait_for(&leader, |_| leader.trim(start).unwrap() == start);
    send(&leader, REPLY, 0, "later");
    fail_while_catching_up(&leader, &machine, |machine| {
        let former = Machine::new(&[]).with_disk(machine.disk.kill());
        for name in ["replication", "acknowledged"] {
            former.disk.remove(format!("{ROOT}/.spanlog/{name}").as_ref()).unwrap();
        }
        let alone = machine.with(&[("leader", &new_address())]);
        for machine in [former, alone] {
            machine.open().close().unwrap();
            let segments = machine.open().segments().unwrap();
            assert!(segments.iter().all(|segment| segment.path != oldest));
        }
        check_promoted(&leader, machine, |store| {
            assert_eq!(bodies(store, 0), ["later"]);
            assert_eq!(send(store, REPLY, 0, "next"), 2);
        });
        assert!(machine.disk.stat(&oldest).unwrap().is_some());
    });
}

/// Returns a disk on which the index files of [`REPLY`] belong to another user.
fn with_foreign_index(machine: &Machine) -> Arc<FaultDisk> {
    let disk = Arc::new(FaultDisk::new(machine.disk.clone()));
    let foreign = Some(format!("{ROOT}/consumequeue/{REPLY}").into());
    disk.set_conditions(Conditions { foreign, ..Conditions::default() });
    disk
}

/// An opening would take the old offsets from the files.
#[test]
fn a_follower_waits_for_the_permission_to_delete_the_old_index() {
    for has_notice in [true, false] {
        let (leader, standby) = reused_without_standby(has_notice);
        let disk = with_foreign_index(&standby);
        let store = standby.open_on(disk.clone()).unwrap();
        let names_file = |problem: &String| problem.contains("consumequeue/reply/0");
        let waiting = wait_for(&store, |report| report.problem.as_ref().is_some_and(names_file));
        assert!(waiting.flushed < leader.watermarks().unwrap().appended);
        disk.set_conditions(Conditions::default());
        wait_for_copy(&store, &leader);
        store.promote(true).unwrap();
        assert_eq!(send(&store, REPLY, 0, "next"), 1);
        assert_eq!(bodies(&store, 0), ["new", "next"]);
        drop(store);
        standby.verify();
    }
}

#[test]
fn an_index_that_cannot_be_deleted_keeps_only_its_own_name() {
    let machine = Machine::new(&[]).forgetful();
    let store = machine.open();
    send(&store, "other", 0, "old");
    store.delete_topic("other", false).unwrap();
    let start = use_and_delete(&store);
    drop(store);
    let store = machine.open_on(with_foreign_index(&machine)).unwrap();
    // Queues that an opening has rebuilt are in use until the next record is indexed.
    send(&store, TOPIC, 0, "");
    forget(&store, "other", start);
    assert_eq!(send(&store, REPLY, 0, "new"), 3);
}

#[test]
fn a_bad_sector_in_the_index_of_a_forgotten_topic_does_not_stop_a_follower() {
    follow_with_a_bad_sector(Limits::DEFAULT);
    // The queue is not open when the sector fails.
    follow_with_a_bad_sector(Limits { few_queues: 0, ..Limits::DEFAULT });
}

fn follow_with_a_bad_sector(limits: Limits) {
    let [first, second] = pair().map(|machine| machine.forgetful());
    let leader = first.open();
    let start = use_and_delete(&leader);
    wait_for_copy(&second.open(), &leader);
    let disk = Arc::new(FaultDisk::new(second.disk.clone()));
    disk.set_limits(limits);
    let standby = second.open_on(disk.clone()).unwrap();
    wait_for(&standby, |report| report.state == ReplicationState::Following);
    let bad_sector = Some((format!("{ROOT}/consumequeue/{REPLY}/0/{:020}", 0).into(), 0));
    disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
    forget(&leader, REPLY, start);
    send(&leader, REPLY, 0, "new");
    wait_for_copy(&standby, &leader);
    // The new file has other sectors.
    disk.set_conditions(Conditions::default());
    assert_eq!(bodies(&standby, 0), ["new"]);
    drop(standby);
    second.verify();
}

fn connect_slave(leader: &Store) -> TcpStream {
    let mut slave = TcpStream::connect(report(leader).address.unwrap()).unwrap();
    slave.write_all(&[0; 8]).unwrap();
    slave
}

fn connect_slave_once(leader: &Store) {
    connect_slave(leader).read_exact(&mut [0; 12]).unwrap();
}

/// The next leader would forget topics that the slave has.
#[test]
fn a_slave_gets_nothing_until_the_group_knows_it() {
    let [first, second] = group::<2>().map(|machine| machine.forgetful().open());
    let link = elect_linked(&first, &second);
    use_and_delete(&first);
    link.set_stalled(true);
    let end = first.watermarks().unwrap().appended;
    let mut slave = connect_slave(&first);
    wait_for(&first, |_| first.watermarks().unwrap().appended > end);
    elect(&second, 2, &[&first]);
    assert_eq!(slave.read(&mut [0; 12]).unwrap(), 0);
}

#[test]
fn a_new_slave_is_known_after_a_power_failure_of_its_leader() {
    let machine = Machine::listening().forgetful();
    let leader = machine.open();
    let start = use_and_delete(&leader);
    connect_slave_once(&leader);
    let machine = machine.crashed();
    drop(leader);
    let leader = machine.open();
    wait_for(&leader, |_| leader.trim(start).unwrap() == start);
    leader.delete_topic("unused", false).unwrap();
    assert_eq!(send(&leader, REPLY, 0, "new"), 3);
}

/// RocketMQ would ignore the messages below the old end of the queue.
#[test]
fn no_name_begins_again_while_a_rocketmq_slave_can_continue() {
    let machines = group::<2>().map(|machine| machine.forgetful());
    let [first, second] = machines.each_ref().map(Machine::open);
    elect(&first, 1, &[&second]);
    connect_slave_once(&first);
    let mut start = use_and_delete(&first);
    elect(&second, 2, &[&first]);
    wait_for(&second, |_| second.trim(start).unwrap() == start);
    second.delete_topic("unused", false).unwrap();
    assert_eq!(second.bounds(REPLY, 0).unwrap().unwrap().max.get(), 3);
    for _ in 0..65 {
        start = next_segment(&second);
    }
    forget(&second, REPLY, start);
    assert_eq!(send(&second, REPLY, 0, "new"), 0);
}

/// The former leader reads the index to learn whether the group has forgotten the topic.
#[test]
fn a_failover_undoes_a_deletion_beside_a_bad_sector_in_its_index() {
    let machines = group::<2>().map(|machine| machine.forgetful());
    let disk = Arc::new(FaultDisk::new(machines[0].disk.clone()));
    let first = Arc::new(machines[0].open_on(disk.clone()).unwrap());
    let second = machines[1].open();
    let link = elect_linked(&first, &second);
    forget(&first, REPLY, use_and_delete(&first));
    send(&first, "jobs", 0, "paid");
    link.set_stalled(true);
    let deleting = start_write(&first, |first| first.delete_topic("jobs", false));
    suspend(&first);
    deleting.join().unwrap().unwrap_err();
    drop(first);
    let third = group::<1>()[0].forgetful().open();
    elect(&second, 2, &[&third]);
    send(&second, "jobs", 0, "later");
    let first = machines[0].open_on(disk.clone()).unwrap();
    let bad_sector = Some((format!("{ROOT}/consumequeue/jobs/0/{:020}", 0).into(), 0));
    disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
    follow(&first, 2, &second);
    let end = second.watermarks().unwrap().appended;
    wait_for(&first, |report| report.acknowledged >= Some(end) && report.can_lead);
    suspend(&second);
    let role = NodeRole::Leader { in_sync: vec![report(&second).incarnation] };
    first.assign(&assignment(&first, 3, role)).unwrap();
}

/// Returns a group whose leader has lost its role after it has written the notice for [`REPLY`].
/// Only the third node has got that.
fn group_with_an_interrupted_notice() -> [Arc<Store>; 3] {
    let [first, second, third] = group::<3>().map(|machine| machine.forgetful().open());
    let address = report(&first).address.unwrap();
    let [to_second, to_third] = [(); 2].map(|()| Link::to(&address));
    lead(&first, 1, &[&second, &third]);
    follow_at(&second, 1, &to_second.address);
    follow_at(&third, 1, &to_third.address);
    wait_for_followers(&first, 2);
    let start = use_and_delete(&first);
    wait_for(&first, |_| first.trim(start).unwrap() == start);
    // No earlier change is left for the log.
    send(&first, TOPIC, 0, "");

    // The leader waits for both followers before the notice, and again after it.
    to_third.set_stalled(true);
    let deleting = start_write(&first, |first| -> spanlog::Result<()> {
        loop {
            first.delete_topic("unused", false)?;
        }
    });
    wait_for(&first, |report| {
        let end = first.watermarks().unwrap().appended;
        report.followers.iter().any(|follower| follower.position == end)
    });
    to_second.set_stalled(true);
    to_third.set_stalled(false);
    wait_for(&third, |_| third.bounds(REPLY, 0).unwrap().is_none());
    suspend(&first);
    deleting.join().unwrap().unwrap_err();
    assert!(second.bounds(REPLY, 0).unwrap().is_some());
    [first, second, third]
}

/// Returns a group without a leader. The third node has the entry of the deletion without the
/// queue. The second has forgotten the queue, although the log has not removed the entry.
fn group_with_a_fetched_deletion() -> [Arc<Store>; 3] {
    let [first, second, third] = group_with_an_interrupted_notice();
    // The third node fetches the leader's map. The second one keeps its own, and obeys the notice.
    elect(&first, 2, &[&second, &third]);
    // After this record of changes, those of the second node itself count as logged.
    drop(first.cursor("jobs", "workers", CursorOptions::new()).unwrap());
    send(&first, TOPIC, 0, "");
    for follower in [&second, &third] {
        wait_for_copy(follower, &first);
        assert_eq!(follower.bounds(REPLY, 0).unwrap(), None);
    }
    assert_eq!(first.bounds(REPLY, 0).unwrap().unwrap().max.get(), 3);
    suspend(&first);
    [first, second, third]
}

#[test]
fn a_fetched_deletion_of_a_forgotten_topic_hides_nothing_when_its_name_begins_again() {
    let [_first, second, third] = group_with_a_fetched_deletion();
    elect(&second, 3, &[&third]);
    assert_eq!(send(&second, REPLY, 0, "new"), 0);
    wait_for_copy(&third, &second);
    assert_eq!(bodies(&second, 0), ["new"]);

    suspend(&second);
    elect(&third, 4, &[&second]);
    assert_eq!(bodies(&third, 0), ["new"]);
}

#[test]
fn a_fetched_deletion_hides_nothing_from_a_follower_that_has_skipped_offset_0() {
    let [first, second, third] = group_with_a_fetched_deletion();
    elect(&second, 3, &[&first, &third]);
    send(&second, TOPIC, 0, "");
    wait_for_copy(&third, &second);
    suspend(&third);
    lead(&second, 3, &[&first]);
    assert_eq!(send(&second, REPLY, 0, "skipped"), 0);
    let start = next_segment(&second);
    wait_for(&second, |_| second.trim(start).unwrap() >= start);
    follow(&third, 3, &second);
    assert_eq!(send(&second, REPLY, 0, "new"), 1);
    wait_for_copy(&third, &second);
    assert_eq!(bodies(&second, 0), ["new"]);

    suspend(&second);
    elect(&third, 4, &[&second]);
    assert_eq!(bodies(&third, 0), ["new"]);
}
