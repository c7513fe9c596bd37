//! Members of a group that have lost files or disks. No operator acts.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::internal::disk::{Clock, Disk};
use spanlog::read::KeyQuery;
use spanlog::report::ReplicationState;
use spanlog::{ErrorKind, Message, Store};

use spanlog_tests::fault_disk::FaultDisk;
use spanlog_tests::rounds::stride;
use spanlog_tests::small_store::{ROOT, TOPIC, append, bare_options, check, files, survivors};

use super::healing::{assert_has_moved_on, move_on};
use super::{
    GROUP_ID, Machine, elect, follow, group, lead, report, start_write, trio, wait_for,
    wait_for_copy, wait_for_state,
};

/// Returns a leader, its follower, and the machine of a third member, which has been stopped.
fn stop_member(directories: &[&str]) -> (Arc<Store>, Arc<Store>, Machine) {
    let [first, second, mut third] = group();
    third.options.directories = directories.iter().map(|path| Path::new(path).into()).collect();
    let [leader, second, stopped] = [&first, &second, &third].map(Machine::open);
    elect(&leader, 1, &[&second, &stopped]);
    move_on(&leader);
    append(&leader, 50..120);
    let start = leader.watermarks().unwrap().start;
    wait_for(&stopped, |_| stopped.watermarks().unwrap().start == start);
    lead(&leader, 1, &[&second]);
    (leader, second, third)
}

/// Opens the store as `spanlog serve --etcd` does while the group is healthy.
pub fn open_or_discard(machine: &Machine) -> Store {
    let opened = machine.try_open().or_else(|error| {
        if error.kind() != ErrorKind::Offline {
            return Err(error);
        }
        Store::give_up_end(machine.disk.clone(), ROOT, &machine.options)?;
        machine.try_open()
    });
    opened.unwrap_or_else(|error| {
        let damage = [ErrorKind::Corrupt, ErrorKind::Offline, ErrorKind::Foreign];
        assert!(damage.contains(&error.kind()), "{error}");
        let disk = machine.disk.as_ref();
        assert_eq!(Store::saved_group(disk, ROOT).unwrap().unwrap().0, GROUP_ID, "{error}");
        let options = Store::discard_log(disk, ROOT, &machine.options).unwrap();
        Machine { options, ..machine.clone() }.try_open().unwrap()
    })
}

fn assert_catches_up(store: &Store, leader: &Store) {
    follow(store, 1, leader);
    // A scrub may still have to replace records.
    let start = leader.watermarks().unwrap().start;
    let first = leader.read_log(start, usize::MAX).unwrap();
    wait_for(store, |_| store.read_log(start, usize::MAX).is_ok_and(|bytes| bytes == first));
    assert_has_moved_on(store, leader);
    assert_eq!(survivors(store).numbers, survivors(leader).numbers);
}

#[test]
fn a_member_gets_the_content_of_any_file_that_it_has_lost() {
    let (leader, _second, stopped) = stop_member(&[]);
    for (path, _) in files(stopped.disk.as_ref(), ROOT.as_ref()) {
        let is_segment = path.parent().unwrap().ends_with("commitlog");
        let is_private = path.parent().unwrap().ends_with(".spanlog");
        if !is_segment && !is_private {
            continue;
        }
        for is_missing in [true, false] {
            println!("{}, {is_missing}", path.display());
            let machine = stopped.crashed();
            if is_missing {
                machine.disk.lose(&path);
            } else {
                machine.disk.write(&path, &[7; 2000]);
            }
            let store = open_or_discard(&machine);
            assert!(!path.ends_with("journal") || !report(&store).can_lead);
            assert_catches_up(&store, &leader);
        }
    }
}

/// As the leader, it would have the other nodes delete their copies.
#[test]
fn a_member_without_its_first_segment_cannot_lead_until_it_has_fetched_it() {
    let (leader, _second, stopped) = stop_member(&[]);
    let start = leader.watermarks().unwrap().start.get();
    stopped.disk.lose(format!("{ROOT}/commitlog/{start:020}").as_ref());
    let store = stopped.open();
    assert_eq!(store.watermarks().unwrap().start.get(), start);
    assert!(!report(&store).can_lead);
    assert_catches_up(&store, &leader);
}

#[test]
fn old_epochs_do_not_make_an_equal_log_diverged() {
    let machines = group::<2>();
    let [first, second] = machines.each_ref().map(Machine::open);
    let path = Path::new(ROOT).join(".spanlog/replication");
    elect(&first, 1, &[&second]);
    let old = machines[0].disk.read(&path).unwrap().unwrap();
    elect(&second, 2, &[&first]);
    append(&second, 0..40);
    wait_for_copy(&first, &second);
    drop(first);
    machines[0].disk.write(&path, &old);
    let first = machines[0].open();
    follow(&first, 2, &second);
    wait_for_copy(&first, &second);
}

/// A program that shares the store can open it before `spanlog serve` does.
#[test]
fn a_corrupt_journal_is_replaced_whoever_opens_the_store() {
    let (leader, _second, stopped) = stop_member(&[]);
    stopped.disk.write(&Path::new(ROOT).join(".spanlog/journal"), &[7; 2000]);
    let program = Machine { options: bare_options().background(true), ..stopped.clone() }.open();
    program.join_group(&stopped.options).unwrap();
    assert_catches_up(&program, &leader);
}

#[test]
fn a_member_that_has_lost_a_disk_continues_on_the_others() {
    let (leader, _second, stopped) = stop_member(&["/a/log", "/b/log", "/c/log"]);
    stopped.disk.lose("/b/log".as_ref());
    let store = open_or_discard(&stopped);
    assert_catches_up(&store, &leader);
    // It may be a mount point without its disk.
    assert_eq!(stopped.disk.stat("/b/log".as_ref()).unwrap(), None);
    for dir in ["/a/log", "/c/log"] {
        assert!(!files(stopped.disk.as_ref(), dir.as_ref()).is_empty());
    }
}

#[test]
fn the_log_does_not_move_to_the_root_when_all_disks_are_lost() {
    let (_leader, _second, mut stopped) = stop_member(&["/a/log"]);
    stopped.disk.lose("/a/log".as_ref());
    stopped.options.directories.clear();
    let error = Store::discard_log(stopped.disk.as_ref(), ROOT, &stopped.options).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Offline);
}

#[test]
fn without_a_registry_only_directories_of_this_store_are_emptied() {
    let (leader, _second, mut stopped) = stop_member(&["/a/log", "/b/log"]);
    stopped.disk.lose(&Path::new(ROOT).join(".spanlog/store"));
    assert_catches_up(&open_or_discard(&stopped.crashed()), &leader);

    let clock = Arc::new(Clock::system());
    let other = Store::open_on(stopped.disk.clone(), clock, "/other", bare_options()).unwrap();
    append(&other, 0..5);
    stopped.options.directories[1] = Path::new("/other/commitlog").into();
    let before = files(stopped.disk.as_ref(), "/other".as_ref());
    Store::discard_log(stopped.disk.as_ref(), ROOT, &stopped.options).unwrap();
    assert_eq!(files(stopped.disk.as_ref(), "/other".as_ref()), before);
}

#[test]
fn a_member_whose_root_is_replaced_starts_again() {
    let (leader, _second, stopped) = stop_member(&["/a/log", "/b/log"]);
    stopped.disk.lose(ROOT.as_ref());
    assert_eq!(stopped.try_open().unwrap_err().kind(), ErrorKind::Foreign);
    Store::discard_log(stopped.disk.as_ref(), ROOT, &stopped.options).unwrap();
    assert_catches_up(&stopped.open(), &leader);
}

/// The stale record ends where one of the group does, or within one.
#[test]
fn a_member_whose_segments_have_a_truncated_record_again_starts_again() {
    for stale in [&b"never"[..], b"never, and longer"] {
        let (machines, [old, second, new], link) = trio(true);
        link.set_stalled(true);
        let write = start_write(&old, |store| store.append(&Message::new("t", 0, stale)));
        let segment = Path::new(ROOT).join(format!("commitlog/{:020}", 0));
        let snapshot = machines[0].disk.read(&segment).unwrap().unwrap();
        elect(&new, 2, &[&second, &old]);
        write.join().unwrap().unwrap_err();
        new.append(&Message::new("t", 0, b"acked")).unwrap();
        append(&new, 0..5);
        wait_for_copy(&old, &new);
        drop(old);
        machines[0].disk.write(&segment, &snapshot);

        // As the leader, it must not make a node with the right log give that up.
        let usurper = group::<1>()[0].with_disk(machines[0].disk.kill()).open();
        let right = group::<1>()[0].with_disk(machines[2].disk.kill()).open();
        lead(&usurper, 3, &[&right]);
        follow(&right, 3, &usurper);
        assert!(!wait_for_state(&right, ReplicationState::Diverged).is_poisoned);

        let restored = machines[0].open();
        follow(&restored, 2, &new);
        assert!(!wait_for(&restored, |report| report.is_poisoned).can_lead);
        drop(restored);
        let store = open_or_discard(&machines[0]);
        follow(&store, 2, &new);
        wait_for_copy(&store, &new);
    }
}

#[test]
fn a_leader_that_loses_a_file_while_it_runs_replaces_it_or_gives_up() {
    let queue = format!("consumequeue/{TOPIC}/0/{:020}", 0);
    let segment = format!("commitlog/{:020}", 4096);
    for (lost, is_obstructed) in [(&queue, false), (&queue, true), (&segment, false)] {
        let machines = group::<2>().map(|machine| machine.with(&[("max_maps", "4")]));
        let stores = machines.each_ref().map(Machine::open);
        elect(&stores[0], 1, &[&stores[1]]);
        append(&stores[0], 0..300);
        drop(stores);
        let [leader, follower] = machines.each_ref().map(Machine::open);
        elect(&leader, 2, &[&follower]);
        let path = Path::new(ROOT).join(lost);
        machines[0].disk.lose(&path);
        if !is_obstructed {
            wait_for(&leader, |report| {
                survivors(&leader).numbers.len() == 300
                    && report.can_lead
                    && (report.fetched_bytes > 0 || *lost == queue)
            });
            continue;
        }
        machines[0].disk.make_dir(&path).unwrap();
        wait_for(&leader, |report| !survivors(&leader).errors.is_empty() && !report.can_lead);
        drop(leader);

        let store = open_or_discard(&machines[0]);
        elect(&follower, 3, &[&store]);
        wait_for_copy(&store, &follower);
        check(&store, 0..300);
    }
}

#[test]
fn nothing_is_derived_from_a_zeroed_segment_before_it_is_repaired() {
    let machines = group::<2>();
    let [leader, follower] = machines.each_ref().map(Machine::open);
    elect(&leader, 1, &[&follower]);
    let id = leader.prepare(&Message::new("decided", 0, b"")).unwrap();
    append(&leader, 0..20);
    let position = leader.append(&Message::new("keyed", 0, b"").keys(&["key"])).unwrap().position;
    leader.rollback(&id).unwrap();
    append(&leader, 20..60);
    wait_for_copy(&follower, &leader);
    drop(follower);
    let base = position.get() / 4096 * 4096;
    let disk = &machines[1].disk;
    disk.write(format!("{ROOT}/commitlog/{base:020}").as_ref(), &[0; 4096]);
    for derived in [".spanlog/keys", ".spanlog/parked"] {
        disk.lose(&Path::new(ROOT).join(derived));
    }

    let store = machines[1].open();
    assert_eq!(store.transactions(Duration::ZERO, 9).unwrap_err().kind(), ErrorKind::Corrupt);
    store.wait_keys_indexed().unwrap_err();
    follow(&store, 1, &leader);
    wait_for(&store, |_| store.wait_keys_indexed().is_ok());
    assert_eq!(store.transactions(Duration::ZERO, 9).unwrap().len(), 0);
    assert_eq!(store.query("keyed", "key", &KeyQuery::new()).unwrap().len(), 1);
}

#[test]
fn discarding_a_log_survives_a_power_failure_at_any_point() {
    let (leader, _second, stopped) = stop_member(&["/a/log", "/b/log", "/c/log"]);
    stopped.disk.lose("/b/log".as_ref());
    for nth in (1..).step_by(stride(5)) {
        println!("operation {nth}");
        let memory = Arc::new(stopped.disk.kill());
        let disk = FaultDisk::new(memory.clone());
        disk.fail_from(nth);
        drop(Store::discard_log(&disk, ROOT, &stopped.options));
        let mut random = fastrand::Rng::with_seed(nth);
        let machine = stopped.with_disk(memory.crash(&mut || random.bool()));
        assert_catches_up(&open_or_discard(&machine), &leader);
        if disk.fired().is_empty() {
            break;
        }
    }
}
