//! Nodes with mirrors, which continue after a crash without any one of their disks.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::report::Protection;
use spanlog::{ErrorKind, Message, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::machine::DIRS;
use spanlog_tests::small_store::{ROOT, append, check};

use super::{
    Machine, elect, elect_linked, group, pair, report, start_write, suspend, wait_for,
    wait_for_copy, wait_for_followers,
};
use crate::active_disk::active_directory;
use crate::mirrors::{mirror_files, mount_of, protection, restore_mirrors};
use crate::snapshots::restore_disk;

const ACKNOWLEDGED: &str = "/store/.spanlog/acknowledged";

/// Returns the machine after a power failure, and closes its `store`.
fn crash(machine: &Machine, store: &Store) -> Machine {
    wait_for(store, |_| protection(store) == Protection::Protected);
    let crashed = machine.crashed();
    store.close().unwrap();
    crashed
}

pub fn without(machine: &Machine, dir: &Path) -> Arc<FaultDisk> {
    let disk = Arc::new(FaultDisk::new(machine.disk.clone()));
    disk.set_conditions(Conditions { unmounted: Some(dir.into()), ..Conditions::default() });
    disk
}

/// Checks that the disks of a closed node have the messages below `end`, and nothing wrong.
fn check_returned(machine: &Machine, end: u32) {
    machine.open().close().unwrap();
    check(&machine.open_read_only(), 0..end);
    machine.verify();
}

#[test]
fn a_leader_and_its_standby_continue_without_any_disk() {
    for (min_followers, dir) in DIRS.into_iter().flat_map(|dir| [("0", dir), ("1", dir)]) {
        let [leader, standby] = pair().map(|machine| machine.on_three_disks("mirror"));
        let machines = [leader.with(&[("min_followers", min_followers)]), standby];
        let stores = machines.each_ref().map(Machine::open);
        wait_for_followers(&stores[0], 1);
        append(&stores[0], 0..100);
        stores[0].flush().unwrap();
        wait_for_copy(&stores[1], &stores[0]);
        let machines = [0, 1].map(|at| crash(&machines[at], &stores[at]));
        let stores = machines.each_ref().map(|one| one.open_on(without(one, Path::new(dir))));
        let stores = stores.map(Result::unwrap);
        wait_for_followers(&stores[0], 1);
        append(&stores[0], 100..140);
        stores[0].flush().unwrap();
        wait_for_copy(&stores[1], &stores[0]);
        stores.iter().for_each(|store| check(store, 0..140));
        drop(stores);
        machines.iter().for_each(|machine| check_returned(machine, 140));
    }
}

/// No checkpoint has made the watermark durable.
#[test]
fn a_standby_continues_without_segments_that_it_may_have_to_truncate() {
    for dir in DIRS {
        let [leader, standby] = pair();
        let standby = standby.on_three_disks("mirror").with(&[("checkpoint_interval", "1h")]);
        let leader = leader.open();
        let store = standby.open();
        let older = standby.disk.read(Path::new(ACKNOWLEDGED)).unwrap().unwrap();
        append(&leader, 0..100);
        leader.flush().unwrap();
        wait_for_copy(&store, &leader);
        let standby = crash(&standby, &store);
        standby.disk.write(Path::new(ACKNOWLEDGED), &older);
        let store = standby.open_on(without(&standby, Path::new(dir))).unwrap();
        append(&leader, 100..140);
        leader.flush().unwrap();
        wait_for_copy(&store, &leader);
        drop(store);
        check_returned(&standby, 140);
    }
}

#[test]
fn members_that_all_lack_their_active_disk_elect_a_leader() {
    let machines = group::<2>().map(|machine| machine.on_three_disks("mirror"));
    let stores = machines.each_ref().map(Machine::open);
    elect(&stores[0], 1, &[&stores[1]]);
    append(&stores[0], 0..100);
    wait_for_copy(&stores[1], &stores[0]);
    let stores = [0, 1].map(|at| {
        let dir = active_directory(&stores[at]);
        let machine = crash(&machines[at], &stores[at]);
        machine.open_on(without(&machine, &dir)).unwrap()
    });
    assert!(stores.iter().all(|store| report(store).can_lead));
    elect(&stores[1], 2, &[&stores[0]]);
    append(&stores[1], 100..140);
    wait_for_copy(&stores[0], &stores[1]);
    check(&stores[0], 0..140);
}

/// Lets a leader lose its role, and replace a record that is not acknowledged by 40 others.
/// `prepare` is called before the truncation. Returns its machine, and a snapshot from then.
fn with_truncated_record(prepare: impl FnOnce(&Machine, &Store)) -> (Machine, MemDisk) {
    let [first, second, third] = group();
    let machine = first.on_three_disks("mirror");
    let [old, new, third] = [&machine, &second, &third].map(Machine::open);
    let link = elect_linked(&old, &new);
    link.set_stalled(true);
    let write = start_write(&old, |store| store.append(&Message::new("stale", 0, b"")));
    suspend(&old);
    write.join().unwrap().unwrap_err();
    let snapshot = machine.disk.kill();
    prepare(&machine, &old);
    elect(&new, 2, &[&old, &third]);
    append(&new, 0..40);
    wait_for_copy(&old, &new);
    old.close().unwrap();
    (machine, snapshot)
}

#[test]
fn no_segment_of_a_snapshot_from_before_a_truncation_is_used() {
    let mut active = PathBuf::new();
    let (machine, snapshot) = with_truncated_record(|_, store| active = active_directory(store));
    let mut mounts = vec![active.to_str().unwrap()];
    for with_root in [false, true] {
        println!("with the root: {with_root}");
        let machine = machine.with_disk(machine.disk.kill());
        mounts.extend(with_root.then_some(ROOT));
        mounts.iter().for_each(|mount| restore_disk(&machine.disk, &snapshot, mount));
        machine.open().close().unwrap();
        // An old root does not know that the messages were acknowledged.
        machine.disk.lose(Path::new(ACKNOWLEDGED));
        check(&machine.open_read_only(), 0..40);
    }
}

#[test]
fn no_mirror_of_a_snapshot_from_before_a_truncation_is_valid() {
    let (machine, snapshot) = with_truncated_record(|_, _| {});
    DIRS.iter().for_each(|dir| restore_mirrors(&machine.disk, &snapshot, dir));
    assert_eq!(machine.open_read_only().inspect().unwrap().files.mirror_bytes, 0);
}

#[test]
fn a_folder_that_was_too_full_to_record_a_truncation_has_no_valid_mirror_from_before() {
    let mut full = PathBuf::new();
    let (machine, snapshot) = with_truncated_record(|machine, _| {
        full = mount_of(&mirror_files(machine.disk.as_ref())[0]);
        machine.disk.set_capacity(&full, 1);
    });
    // The review of an opening must not make the folder valid again.
    machine.open().close().unwrap();
    let mirror_bytes = || machine.open_read_only().inspect().unwrap().files.mirror_bytes;
    let before = mirror_bytes();
    restore_mirrors(&machine.disk, &snapshot, full.to_str().unwrap());
    assert_eq!(mirror_bytes(), before);
}

#[test]
fn a_leader_without_mirrors_continues_without_its_active_disk() {
    for min_followers in ["0", "1"] {
        let [leader, standby] = pair();
        let leader = leader.on_three_disks("none").with(&[("min_followers", min_followers)]);
        let stores = [&leader, &standby].map(Machine::open);
        wait_for_followers(&stores[0], 1);
        append(&stores[0], 0..100);
        stores[0].flush().unwrap();
        let dir = active_directory(&stores[0]);
        let leader = leader.crashed();
        drop(stores);
        let opened = leader.open_on(without(&leader, &dir));
        known_fault("crash-and-missing-disk-stop-appends", opened.is_ok());
        let refusal = opened.unwrap_err();
        assert_eq!((refusal.kind(), refusal.path()), (ErrorKind::Offline, Some(dir.as_path())));
    }
}
