//! Records that a leader has written, but that its followers have not acknowledged: no reader sees
//! them, and a failover removes them from open stores.

use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use spanlog::internal::disk::Disk;
use spanlog::jobs::Seek;
use spanlog::read::{Boundary, KeyQuery};
use spanlog::repair::StoreCopy;
use spanlog::report::ReplicationState;
use spanlog::{
    CursorOptions, ErrorKind, Message, Position, QueueOffset, ReadLimits, Result, Store,
};
use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::small_store::{ROOT, TOPIC, append, bare_options, check, try_append};

use super::healing::follow_with_power_failures;
use super::{
    HANG_TIMEOUT, Machine, elect, elect_linked, follow, group, lead, log_from, report, start_write,
    suspend, trio, wait_for, wait_for_copy,
};
use crate::losses::repair;
use crate::moments::{History, Moment};

const SECOND: QueueOffset = QueueOffset::new(1);

fn keyed(store: &Store, body: &str) -> Result<Position> {
    let message = Message::new("keyed", 0, body.as_bytes()).keys(&["key"]).id(body);
    store.append(&message).map(|receipt| receipt.position)
}

fn bodies(batch: &spanlog::Batch) -> Vec<String> {
    let body =
        |stored: spanlog::Stored<'_>| stored.decode_verified().unwrap().stored_body().to_vec();
    batch.iter().map(|stored| String::from_utf8(body(stored)).unwrap()).collect()
}

/// Checks that each way of reading finds exactly the `expected` messages of [`keyed`].
#[track_caller]
fn assert_sees(store: &Store, expected: &[&str]) {
    store.refresh().unwrap();
    let end = QueueOffset::new(expected.len() as u64);
    let batch = store.read("keyed", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    assert_eq!(bodies(&batch), expected);
    let mut by_key = bodies(&store.query("keyed", "key", &KeyQuery::new()).unwrap());
    by_key.sort();
    assert_eq!(by_key, expected);
    assert_eq!(store.bounds("keyed", 0).unwrap().unwrap().max, end);
    assert_eq!(store.offset_at("keyed", 0, i64::MAX, Boundary::Lower).unwrap(), end);
    assert!(!store.wait("keyed", 0, end, Duration::ZERO).unwrap());
    // Clients of a shared store have no access to the raw log.
    if !store.options().shared {
        assert!(!log_from(store, Position::ZERO).windows(6).any(|bytes| bytes == b"secret"));
    }
}

/// Checks that a store does not show the record that follows the message `a`, at `position`.
#[track_caller]
fn assert_hides(store: &Store, position: Position) {
    assert_sees(store, &["a"]);
    store.get(position).unwrap_err();
    assert!(store.find_by_id("keyed", "secret").unwrap().is_empty());
    assert!(!store.wait_appended(position, Duration::ZERO).unwrap());
}

#[test]
fn a_stopped_node_does_not_report_the_records_that_it_hides_as_missing() {
    for is_group in [true, false] {
        let (machines, [leader, second, _third], link) = trio(is_group);
        append(&leader, 0..30);
        wait_for_copy(&second, &leader);
        link.set_stalled(true);
        let before = report(&leader).flushed;
        // Only a new segment has room for it.
        start_write(&leader, |leader| leader.append(&Message::new(TOPIC, 0, &[7; 3000])));
        let base = Position::new(before.get().next_multiple_of(4096));
        let end = wait_for(&leader, |report| report.flushed > base).flushed;
        wait_for(&second, |report| report.flushed == end);
        let killed = machines[1].with_disk(machines[1].disk.kill());
        second.close().unwrap();
        for stopped in [&killed, &machines[1]] {
            let report = report(&stopped.open_read_only());
            assert_eq!((report.flushed, report.missing_bytes), (end, 0), "{report:?}");
        }
    }
}

#[test]
fn no_reader_on_any_node_sees_a_message_before_it_is_acknowledged() {
    for is_group in [true, false] {
        let (machines, [leader, second, _third], link) = trio(is_group);
        keyed(&leader, "a").unwrap();
        let cursor = leader.cursor("keyed", "workers", CursorOptions::new()).unwrap();
        cursor.seek(Seek::End).unwrap();
        cursor.flush().unwrap();
        wait_for_copy(&second, &leader);
        let position = report(&leader).flushed;
        let earlier = [machines[0].open_read_only(), machines[1].open_read_only()];
        let watches = [leader.watch("keyed", None).unwrap(), second.watch_appended().unwrap()];
        watches.iter().for_each(|watch| watch.clear_event().unwrap());

        link.set_stalled(true);
        let waiting = start_write(&leader, |leader| keyed(leader, "secret"));
        wait_for(&second, |report| report.flushed > position);
        let later = [machines[0].open_read_only(), machines[1].open_read_only()];
        let readers = [&leader, &second, &earlier[0], &earlier[1], &later[0], &later[1]];
        for store in readers {
            assert_hides(store, position);
            let backup = Machine::new(&[]).open();
            let mut copy = StoreCopy::new(store, &backup).unwrap();
            while copy.step().unwrap().is_some() {}
            assert_sees(&backup, &["a"]);
        }
        assert!(cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().is_empty());
        assert_eq!(cursor.lag().unwrap().messages, 0);
        assert!(watches.iter().all(|watch| !watch.wait(Duration::ZERO).unwrap()));
        for machine in &machines[..2] {
            let killed = Machine::new(&[]).with_disk(machine.disk.kill());
            assert_hides(&killed.open_read_only(), position);
            assert_hides(&killed.open(), position);
            assert_hides(&killed.open(), position);
            // After a power failure, a node may not know yet that `a` was acknowledged.
            let crashed = Machine::new(&[]).with_disk(machine.disk.crash(&mut || false)).open();
            assert!(!crashed.wait("keyed", 0, SECOND, Duration::ZERO).unwrap());
        }

        // No further append tells the follower or the other processes of the acknowledgement.
        link.set_stalled(false);
        assert_eq!(waiting.join().unwrap().unwrap(), position);
        assert!(watches.iter().all(|watch| watch.wait(HANG_TIMEOUT).unwrap()));
        assert!(readers.iter().all(|store| store.wait("keyed", 0, SECOND, HANG_TIMEOUT).unwrap()));
        assert_eq!(cursor.poll(ReadLimits::new(), HANG_TIMEOUT).unwrap().len(), 1);
    }
}

#[test]
fn a_store_that_is_closed_with_such_a_message_passes_verification() {
    let (machines, [leader, second, _third], link) = trio(true);
    keyed(&leader, "a").unwrap();
    wait_for_copy(&second, &leader);
    let position = report(&leader).flushed;
    link.set_stalled(true);
    let waiting = start_write(&leader, |leader| keyed(leader, "secret"));
    wait_for(&second, |report| report.flushed > position);
    for (store, machine) in [(&second, &machines[1]), (&leader, &machines[0])] {
        store.close().unwrap();
        machine.verify();
    }
    waiting.join().unwrap().unwrap_err();
}

#[test]
fn a_client_of_a_shared_store_does_not_see_it_either() {
    let root = tempfile::tempdir().unwrap();
    let [first, second] = group();
    let [owner, client] =
        [(); 2].map(|()| Arc::new(Store::open(&root, first.options.clone().shared(true)).unwrap()));
    let follower = second.open();
    let link = elect_linked(&client, &follower);
    keyed(&client, "a").unwrap();
    let position = report(&client).flushed;
    link.set_stalled(true);
    let waiting = start_write(&client, |client| keyed(client, "secret"));
    assert_hides(&client, position);

    elect(&follower, 2, &[&client]);
    assert_eq!(waiting.join().unwrap().unwrap_err().kind(), ErrorKind::Unreplicated);
    keyed(&follower, "b").unwrap();
    wait_for_copy(&owner, &follower);
    assert_sees(&client, &["a", "b"]);
}

/// Starts writes of all kinds, which fill several segments and are never acknowledged.
fn write_everything(leader: &Arc<Store>, transaction: String) -> Vec<JoinHandle<Result<()>>> {
    let message = |topic| Message::new(topic, 0, &[7; 2500]);
    let hour = Duration::from_secs(3600);
    vec![
        start_write(leader, |store| keyed(store, "secret").map(drop)),
        start_write(leader, move |store| store.append(&message("keyed").id("c")).map(drop)),
        start_write(leader, move |store| store.append(&message("new")).map(drop)),
        start_write(leader, move |store| store.append(&message("late").delay(hour)).map(drop)),
        start_write(leader, move |store| store.prepare(&message("open")).map(drop)),
        start_write(leader, move |store| store.commit(&transaction)),
        start_write(leader, |store| store.cancel("kept", "key").map(drop)),
        start_write(leader, |store| store.set_state("0", Some(b"lost"))),
    ]
}

#[test]
fn a_failover_removes_all_traces_of_unacknowledged_writes_from_open_stores() {
    let (machines, [old, second, new], link) = trio(true);
    keyed(&old, "a").unwrap();
    let kept = Message::new("kept", 0, b"").keys(&["key"]);
    old.append(&kept.delay(Duration::from_secs(3600))).unwrap();
    let transaction = old.prepare(&Message::new("decided", 0, b"")).unwrap();
    let cursor = old.cursor("keyed", "workers", CursorOptions::new()).unwrap();
    cursor.flush().unwrap();
    let batch = old.read("keyed", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap();
    let reader = machines[0].open_read_only();
    let watch = old.watch("keyed", None).unwrap();
    watch.clear_event().unwrap();
    link.set_stalled(true);
    let writes = write_everything(&old, transaction.clone());
    let end = report(&old).flushed;
    wait_for(&second, |report| report.flushed == end);
    assert_sees(&reader, &["a"]);
    let killed = group::<1>()[0].with_disk(machines[0].disk.kill());

    // The new log grows past the old one, whose writers must not take that for their success.
    elect(&new, 2, &[&second]);
    keyed(&new, "b").unwrap();
    append(&new, 0..70);
    assert!(report(&new).flushed > end);
    follow(&old, 2, &new);
    let check_copy = |store: &Store| {
        assert_sees(store, &["a", "b"]);
        check(store, 0..70);
        assert_eq!(Moment::of(store), Moment::of(&new));
        assert_eq!(store.bounds("new", 0).unwrap(), None);
    };
    for store in [&old, &second] {
        wait_for_copy(store, &new);
        check_copy(store);
    }
    for write in writes {
        assert_eq!(write.join().unwrap().unwrap_err().kind(), ErrorKind::Unreplicated);
    }
    assert!(reader.wait(TOPIC, 0, QueueOffset::new(23), HANG_TIMEOUT).unwrap());
    check_copy(&reader);
    assert!(watch.wait(HANG_TIMEOUT).unwrap());
    assert_eq!(bodies(&batch), ["a"]);
    follow_with_power_failures(&killed, &new, check_copy);
    killed.disk.lose(&Path::new(ROOT).join(".spanlog/acknowledged"));
    let without_watermark = killed.open();
    follow(&without_watermark, 2, &new);
    wait_for_copy(&without_watermark, &new);
    check_copy(&without_watermark);

    // What a leader keeps in memory must not be left from the removed records either.
    elect(&old, 3, &[&new]);
    assert_eq!(cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().len(), 2);
    let receipt = old.append(&Message::new("keyed", 0, b"").id("c")).unwrap();
    assert_eq!((receipt.is_duplicate, receipt.queue_offset.get()), (false, 2));
    assert_eq!(old.append(&Message::new("new", 0, b"")).unwrap().queue_offset.get(), 0);
    assert_eq!(old.delayed(None, 9).unwrap().len(), 1);
    assert_eq!(old.cancel("kept", "key").unwrap(), 1);
    assert_eq!(old.transactions(Duration::ZERO, 9).unwrap().len(), 1);
    old.rollback(&transaction).unwrap();
    assert_eq!(old.bounds("decided", 0).unwrap(), None);
    drop((cursor, watch, old, second));
    machines[..2].iter().for_each(Machine::verify);
}

/// That file is rarely flushed, so a power failure can leave it behind the others.
#[test]
fn an_old_acknowledged_position_only_hides_messages_until_the_group_is_back() {
    let machines = group::<2>();
    let [leader, follower] = machines.each_ref().map(Machine::open);
    elect(&leader, 1, &[&follower]);
    let path = Path::new(ROOT).join(".spanlog/acknowledged");
    let old = machines[0].disk.read(&path).unwrap().unwrap();
    let mut history = History::new(&leader, 3);
    (0..40).for_each(|_| history.step(&leader));
    keyed(&leader, "a").unwrap();
    let id = leader.prepare(&Message::new("decided", 0, b"")).unwrap();
    leader.rollback(&id).unwrap();
    leader.prepare(&Message::new("open", 0, b"")).unwrap();
    wait_for_copy(&follower, &leader);
    for store in [&leader, &follower] {
        store.wait_indexed().unwrap();
        store.wait_keys_indexed().unwrap();
    }
    let expected = Moment::of(&leader);
    let machines = machines.map(|machine| machine.with_disk(machine.disk.kill()));
    drop((leader, follower));

    machines.iter().for_each(|machine| machine.disk.write(&path, &old));
    let stores = machines.each_ref().map(Machine::open);
    for (leader, follower, epoch) in [(&stores[0], &stores[1], 2), (&stores[1], &stores[0], 3)] {
        elect(leader, epoch, &[follower]);
        assert_sees(leader, &["a"]);
        assert_eq!(Moment::of(leader), expected);
        assert!(leader.append(&Message::new("keyed", 0, b"").id("a")).unwrap().is_duplicate);
        assert_eq!(leader.transactions(Duration::ZERO, 9).unwrap().len(), 1);
    }
    drop(stores);
    machines.iter().for_each(Machine::verify);
}

#[test]
fn a_new_leader_shows_its_last_records_only_when_its_followers_have_them() {
    let (_, [old, new, third], link) = trio(true);
    keyed(&old, "a").unwrap();
    wait_for_copy(&new, &old);
    let position = report(&old).flushed;
    link.set_stalled(true);
    let first = start_write(&old, |old| keyed(old, "secret"));
    wait_for(&new, |report| report.flushed > position);
    lead(&new, 2, &[&third]);
    assert_eq!(report(&new).state, ReplicationState::Waiting);
    assert_hides(&new, position);

    elect(&new, 2, &[&third]);
    assert_eq!(keyed(&new, "secret").unwrap(), position, "a retry is a duplicate");
    // The old leader still has followers of its epoch on its list, but they have left it.
    link.set_stalled(false);
    suspend(&old);
    follow(&old, 2, &new);
    assert_eq!(first.join().unwrap().unwrap_err().kind(), ErrorKind::Unreplicated);
}

#[test]
fn a_duplicate_of_an_unacknowledged_message_is_not_acknowledged() {
    let [first, second] = group();
    let leader = first.with(&[("replication_timeout", "5ms")]).open();
    let follower = second.open();
    let link = elect_linked(&leader, &follower);
    link.set_stalled(true);
    let errors = [(); 2].map(|()| keyed(&leader, "a").unwrap_err());
    assert!(errors.iter().all(|error| error.kind() == ErrorKind::Unreplicated), "{errors:?}");
    assert_eq!(errors[0].range(), errors[1].range());
    link.set_stalled(false);
    wait_for_copy(&follower, &leader);
    assert_sees(&follower, &["a"]);

    link.set_stalled(true);
    keyed(&leader, "b").unwrap_err();
    leader.close().unwrap();
    first.verify();
}

/// Retention moves a parked message to the end of the log, where a failover can remove it.
#[test]
fn a_parked_message_survives_the_removal_of_its_moved_copy() {
    let (_, [old, _second, new], link) = trio(true);
    let id = old.prepare(&Message::new("parked", 0, b"")).unwrap();
    append(&old, 0..40);
    link.set_stalled(true);
    let trimming = start_write(&old, |old| old.trim(Position::new(4096)));
    elect(&new, 2, &[&old]);
    drop(trimming.join().unwrap());
    elect(&old, 3, &[&new]);
    old.commit(&id).unwrap();
    assert!(new.wait("parked", 0, QueueOffset::ZERO, HANG_TIMEOUT).unwrap());
}

#[test]
fn the_cost_of_a_truncation_does_not_depend_on_the_length_of_the_log() {
    let calls = [1, 150].map(|segments| {
        let quiet =
            ["probe_interval", "clean_interval", "checkpoint_interval"].map(|name| (name, "1h"));
        let machines = group::<2>().map(|machine| machine.with(&quiet));
        let disk = Arc::new(FaultDisk::new(machines[0].disk.clone()));
        let old = Arc::new(machines[0].open_on(disk.clone()).unwrap());
        let new = machines[1].open();
        let link = elect_linked(&old, &new);
        for _ in 0..segments {
            old.append(&Message::new(TOPIC, 1, &[0; 3000])).unwrap();
        }
        link.set_stalled(true);
        let waiting = start_write(&old, |old| try_append(old, 0));

        let before = disk.total();
        elect(&new, 2, &[&old]);
        waiting.join().unwrap().unwrap_err();
        append(&new, 3..4);
        assert!(old.wait(TOPIC, 0, QueueOffset::ZERO, HANG_TIMEOUT).unwrap());
        disk.total() - before
    });
    assert!(calls[1] < calls[0] + 150, "{calls:?}");
}

/// Replaces a record of a closed node by a filler.
fn lose_record(machine: &Machine, position: Position) {
    let segment = Path::new(ROOT).join("commitlog/00000000000000000000");
    machine.disk.flip(&segment, position.get() + 90, 1).unwrap();
    // A repair refuses a store that has this file.
    let state = Path::new(ROOT).join(".spanlog/replication");
    let bytes = machine.disk.read(&state).unwrap().unwrap();
    machine.disk.remove(&state).unwrap();
    repair(&machine.disk, &bare_options());
    machine.disk.write(&state, &bytes);
}

/// Returns a closed group with three messages, and the positions of the first one and of a fourth
/// that its last node lacks.
fn group_with_unacknowledged_record() -> ([Machine; 3], [Position; 2]) {
    let (machines, [leader, second, third], link) = trio(true);
    let first = try_append(&leader, 0).unwrap().position;
    append(&leader, 1..3);
    wait_for_copy(&second, &leader);
    wait_for_copy(&third, &leader);
    let position = report(&leader).flushed;
    link.set_stalled(true);
    let waiting = start_write(&leader, |leader| keyed(leader, "secret"));
    wait_for(&second, |report| report.flushed > position);
    second.close().unwrap();
    leader.close().unwrap();
    waiting.join().unwrap().unwrap_err();
    third.close().unwrap();
    (machines, [first, position])
}

#[test]
fn a_follower_takes_the_losses_among_its_truncated_records_off_the_list() {
    let (machines, [_, position]) = group_with_unacknowledged_record();
    lose_record(&machines[1], position);
    let second = machines[1].open();
    let third = machines[2].open();
    assert_eq!(second.losses().unwrap()[0].positions.start, position);
    elect(&third, 2, &[&second]);
    append(&third, 3..10);
    wait_for_copy(&second, &third);
    assert!(second.losses().unwrap().is_empty());
    check(&second, 0..10);
    let crashed = machines[1].crashed();
    second.close().unwrap();
    assert!(crashed.open().losses().unwrap().is_empty());
}

#[test]
fn a_follower_keeps_its_earlier_losses_if_their_list_is_unreadable_during_a_truncation() {
    let (machines, [first, _]) = group_with_unacknowledged_record();
    // No node can supply the record.
    lose_record(&machines[1], first);
    lose_record(&machines[2], first);
    let disk = Arc::new(FaultDisk::new(machines[1].disk.clone()));
    let second = machines[1].open_on(disk.clone()).unwrap();
    let third = machines[2].open();
    let losses = second.losses().unwrap();
    assert_eq!(losses[0].positions.start, first);
    disk.fail_reads(&Path::new(ROOT).join(".spanlog/losses"));
    lead(&third, 2, &[&second]);
    follow(&second, 2, &third);
    wait_for(&second, |report| report.log_epoch == 2);
    assert_eq!(machines[1].crashed().open_read_only().losses().unwrap(), losses);
}
