//! Known faults with disks that die, hang or are missing.

use std::path::Path;
use std::sync::Arc;

use crate::bridges::{bridged, finish_jobs};
use spanlog::config::Role;
use spanlog::embedding::Task;
use spanlog::internal::disk::MemDisk;
use spanlog::{CursorOptions, ErrorKind, Message, Store};
use spanlog_tests::fault_disk::{Conditions, FaultDisk};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::machine::Machine;
use spanlog_tests::scheduler::Delay;
use spanlog_tests::small_store::{
    ROOT, TOPIC, append, bare_options, forget_end, numbers, open, options, try_append,
};

use super::{abandon, active_directory, trim_all, with_id};
use crate::losses::changes_on_each_disk;

/// The longest time for which a frozen disk may hold up a caller.
const PATIENCE_MS: i64 = 5000;

#[test]
fn an_id_is_known_while_its_disk_is_dead() {
    let mem = Arc::new(MemDisk::new());
    let options = options().key_index(false);
    let store = open(&mem, options.clone()).unwrap();
    store.append(&with_id("a")).unwrap();
    let dead = active_directory(&store);
    append(&store, 0..20);
    assert_ne!(active_directory(&store), dead);
    store.close().unwrap();
    let disk = Arc::new(FaultDisk::new(mem));
    let store = open(&disk, options).unwrap();
    let failing = vec![dead];
    let shut_down = failing.clone();
    disk.set_conditions(Conditions { failing, shut_down, ..Conditions::default() });
    let outcome = store.append(&with_id("a"));
    known_fault("offline-disk-hides-ids", outcome.map_or(true, |receipt| receipt.is_duplicate));
}

#[test]
fn an_id_is_known_although_its_segment_was_unreadable_when_it_was_deleted() {
    let mem = Arc::new(MemDisk::new());
    let store = open(&mem, options()).unwrap();
    store.append(&with_id("a")).unwrap();
    let dead = active_directory(&store);
    append(&store, 0..20);
    store.close().unwrap();
    let disk = Arc::new(FaultDisk::new(mem));
    let store = open(&disk, options()).unwrap();
    assert_ne!(active_directory(&store), dead);
    let failing = vec![dead];
    let shut_down = failing.clone();
    disk.set_conditions(Conditions { failing, shut_down, is_evicted: true, ..Default::default() });
    trim_all(&store);
    disk.set_conditions(Conditions::default());
    let is_duplicate = store.append(&with_id("a")).unwrap().is_duplicate;
    known_fault("deletion-under-faults-forgets-ids", is_duplicate);
}

#[test]
fn a_failing_root_and_a_lost_disk_reuse_no_offset() {
    let machine = Machine::default();
    let store = machine.open(options());
    machine.disk.set_conditions(Conditions { failing: vec![ROOT.into()], ..Conditions::default() });
    store.append_durable(&Message::new(TOPIC, 0, b"paid")).unwrap();
    let store = abandon(&Arc::new(machine.mem.kill()), &active_directory(&store));
    let offset = try_append(&store, 0).unwrap().queue_offset.get();
    known_fault("crash-and-lost-segment-reuse-offsets", offset > 0);
}

#[test]
fn unused_offsets_are_not_missed_after_a_rebuild() {
    let (machine, store, _) = bridged();
    store.close().unwrap();
    machine.end_faults();
    machine.open(options()).close().unwrap();
    machine.mem.lose(&Path::new(ROOT).join("consumequeue"));
    let store = machine.open(options());
    let (_, missed) = finish_jobs(&store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap());
    known_fault("unused-offsets-count-as-messages", missed == 0);
}

#[test]
fn appends_continue_after_a_kill_without_the_active_directory_and_the_ceilings() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..100);
    store.flush().unwrap();
    store.run(Task::Checkpoint).unwrap();
    let disk = Arc::new(disk.kill());
    disk.lose(&active_directory(&store));
    forget_end(&disk);
    let store = open(&disk, options().allow_offline(true)).unwrap();
    let outcome = try_append(&store, 100);
    known_fault("crash-and-missing-disk-stop-appends", outcome.is_ok());
    assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Offline);
}

#[test]
fn a_read_only_file_that_replaces_its_lost_copy_survives_a_power_failure() {
    let machine = Machine::default();
    let store = machine.open(bare_options().directory("/d0").directory("/d1"));
    append(&store, 0..1);
    store.flush().unwrap();
    machine.disk.kill_disk(Path::new("/d0"));
    append(&store, 1..25);
    store.flush().unwrap();
    store.set_role("/d0", Role::ReadOnly).unwrap();
    store.close().unwrap();
    machine.mem.lose(Path::new("/d1"));
    let store = open(&machine.mem, bare_options().allow_offline(true)).unwrap();
    store.remove_directory("/d1").unwrap();
    assert!(numbers(&store, 1).unwrap().contains(&1));
    store.close().unwrap();
    let disk = Arc::new(machine.mem.crash(&mut || false));
    let found = open(&disk, bare_options()).and_then(|store| numbers(&store, 1));
    known_fault("read-only-old-file-is-not-durable", found.is_ok_and(|found| found.contains(&1)));
}

/// The call may succeed or fail, but it must not wait until the disk is thawed.
#[test]
fn a_frozen_root_holds_up_no_cleaning() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(options());
    append(&store, 0..60);
    let end = store.watermarks().unwrap().appended;
    scheduler.set_delay(Some(Delay::Frozen(ROOT.into())));
    scheduler.begin_step();
    drop(store.trim(end));
    let waited_ms = scheduler.waited_ms();
    scheduler.set_delay(None);
    known_fault("frozen-root-holds-up-cleaning", waited_ms <= PATIENCE_MS);
}

#[test]
fn state_that_was_set_without_a_writable_directory_is_rebuilt() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    append(&store, 0..3);
    for directory in store.disks().unwrap() {
        store.set_role(&directory.path, Role::Draining).unwrap();
    }
    store.set_state("vote", Some(b"1")).unwrap();
    store.close().unwrap();
    disk.lose(&Path::new(ROOT).join(".spanlog/journal"));
    let value = open(&disk, bare_options()).unwrap().state("vote").unwrap();
    known_fault("lost-root-forgets-state", value.is_some());
}

#[test]
fn changes_on_an_offline_disk_outlive_a_later_change() {
    let mem = changes_on_each_disk();
    let disk = Arc::new(FaultDisk::new(Arc::<MemDisk>::clone(&mem)));
    disk.set_conditions(Conditions { unmounted: Some("/d1".into()), ..Conditions::default() });
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    store.set_state("vote", Some(b"2")).unwrap();
    store.close().unwrap();
    let store = open(&mem, bare_options()).unwrap();
    assert_eq!(store.state("vote").unwrap().unwrap(), b"2");
    known_fault("change-passes-over-offline-changes", store.state("second").unwrap().is_some());
}

/// No probe has ended the segment in between.
#[test]
fn appends_continue_although_two_disks_die_under_one_segment() {
    let machine = Machine::default();
    let store = machine.open(options());
    let message = Message::new(TOPIC, 0, b"paid");
    let mut dead = Vec::new();
    for _ in 0..2 {
        store.append_durable(&message).unwrap();
        dead.push(active_directory(&store));
        machine.shut_down_all(&dead);
    }
    known_fault("second-dead-disk-stops-appends", store.append_durable(&message).is_ok());
}

/// Has a command trim a store with many queues, whose root is then lost.
pub fn next_offset_in_a_new_root(before_closing: fn(&Store)) -> u64 {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options()).unwrap();
    for queue in 0..400 {
        store.append(&Message::new("rare", queue, b"")).unwrap();
    }
    append(&store, 0..60);
    before_closing(&store);
    store.close().unwrap();
    trim_all(&open(&disk, options().deliver(false)).unwrap());
    disk.lose(Path::new(ROOT));
    let store = open(&disk, options().adopt(true)).unwrap();
    let receipt = store.append(&Message::new("rare", 0, b"")).unwrap();
    receipt.queue_offset.get()
}

#[test]
fn a_new_root_knows_the_ends_of_many_queues_after_a_broker() {
    let offset = next_offset_in_a_new_root(|store| store.hand_over().unwrap());
    known_fault("lost-root-forgets-offsets", offset == 1);
}
