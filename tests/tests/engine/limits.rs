//! Tests that show the entries of `docs/reference/limits.md`, and where they end.

use std::path::Path;
use std::sync::Arc;

use spanlog::config::Role;
use spanlog::embedding::Task;
use spanlog::internal::disk::MemDisk;
use spanlog::report::Usage;
use spanlog::{ErrorKind, Message, Options, Store};
use spanlog_tests::fault_disk::Conditions;
use spanlog_tests::known_faults::known_limit;
use spanlog_tests::machine::Machine;
use spanlog_tests::scheduler::Delay;
use spanlog_tests::small_store::{ROOT, TOPIC, append, bare_options, open, options, try_append};
use spanlog_tests::warnings::with_warnings;

use crate::active_disk::active_directory;
use crate::journal_damage::{JOURNAL, KEYS, Log, killed, offset_of};
use crate::known_faults::{abandon, trim_all};

/// The longest time for which a frozen disk may hold up a caller.
const PATIENCE_MS: i64 = 5000;

#[test]
fn zeros_in_the_last_sector_of_a_journal_pass_for_a_torn_write() {
    let disk = killed(Log::Empty);
    disk.corrupt(JOURNAL.as_ref(), offset_of(&disk, KEYS - 1) / 512 * 512, &[0; 1024]).unwrap();
    let damage = open(&disk, bare_options()).unwrap().inspect().unwrap().journal_damage;
    known_limit("last-flush-passes-for-torn", damage.is_some());
}

#[test]
fn a_failing_root_and_a_lost_disk_reuse_an_offset() {
    let machine = Machine::default();
    let store = machine.open(options());
    machine.disk.set_conditions(Conditions { failing: vec![ROOT.into()], ..Conditions::default() });
    store.append_durable(&Message::new(TOPIC, 0, b"paid")).unwrap();
    let store = abandon(&Arc::new(machine.mem.kill()), &active_directory(&store));
    let offset = try_append(&store, 0).unwrap().queue_offset.get();
    known_limit("crash-and-lost-segment-reuse-offsets", offset > 0);
}

#[test]
fn a_crash_and_the_loss_of_the_only_directory_reuse_no_offset() {
    let machine = Machine::default();
    let store = machine.open(bare_options().directory("/d0"));
    store.append_durable(&Message::new(TOPIC, 0, b"paid")).unwrap();
    let disk = Arc::new(machine.mem.kill());
    disk.lose(Path::new("/d0"));
    let store = open(&disk, bare_options().allow_offline(true)).unwrap();
    store.add_directory(&"/d1".into()).unwrap();
    store.remove_directory("/d0").unwrap();
    assert!(try_append(&store, 0).unwrap().queue_offset.get() > 0);
}

#[test]
fn calls_that_change_a_frozen_root_fail_instead_of_waiting() {
    let calls: [fn(&Store) -> spanlog::Result<()>; 8] = [
        |store| store.trim(store.watermarks()?.appended).map(drop),
        |store| store.clean(None).map(drop),
        |store| store.configure(&Options::new().capacity(1 << 30)).map(drop),
        |store| store.add_directory(&"/new".into()),
        |store| store.set_role("/d0", Role::Retiring),
        |store| store.drain("/d0"),
        |store| store.remove_directory("/d0"),
        |store| store.restore("/backup").map(drop),
    ];
    for (number, call) in calls.into_iter().enumerate() {
        let machine = Machine::default();
        let scheduler = machine.schedule();
        let store = machine.open(options());
        append(&store, 0..60);
        scheduler.set_delay(Some(Delay::Frozen(ROOT.into())));
        scheduler.begin_step();
        let outcome = call(&store);
        let waited_ms = scheduler.waited_ms();
        scheduler.set_delay(None);
        assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Offline, "{number}");
        assert!(waited_ms <= PATIENCE_MS, "call {number} has waited {waited_ms} ms");
        store.run(Task::Probe).unwrap();
        trim_all(&store);
        assert!(store.watermarks().unwrap().start.get() > 0, "{number}");
    }
}

#[test]
fn an_append_that_needs_cleaning_does_not_wait_for_a_frozen_root() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(options());
    append(&store, 0..60);
    for directory in store.disks().unwrap() {
        store.set_usage(&directory.path, Usage::new(99 << 30, 1 << 30)).unwrap();
    }
    scheduler.set_delay(Some(Delay::Frozen(ROOT.into())));
    scheduler.begin_step();
    let outcome = try_append(&store, 60);
    let waited_ms = scheduler.waited_ms();
    scheduler.set_delay(None);
    assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Full);
    assert!(waited_ms <= PATIENCE_MS, "{waited_ms}");
}

#[test]
fn an_append_that_leaves_its_disk_waits_for_a_frozen_root() {
    let machine = Machine::default();
    let scheduler = machine.schedule();
    let store = machine.open(options());
    append(&store, 0..1);
    machine.shut_down_all(&[active_directory(&store)]);
    scheduler.set_delay(Some(Delay::Frozen(ROOT.into())));
    scheduler.begin_step();
    drop(store.append_durable(&Message::new(TOPIC, 0, b"paid")));
    let waited_ms = scheduler.waited_ms();
    scheduler.set_delay(None);
    known_limit("frozen-root-holds-up-some-calls", waited_ms <= 2 * PATIENCE_MS);
}

#[test]
fn state_that_was_set_without_a_writable_directory_is_only_in_the_root() {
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
    known_limit("lost-root-forgets-state", value.is_some());
}

#[test]
fn a_warning_says_that_retention_has_deleted_the_only_other_copy_of_the_state() {
    for has_broker in [false, true] {
        let disk = Arc::new(MemDisk::new());
        let store = open(&disk, options()).unwrap();
        store.set_state("vote", Some(b"1")).unwrap();
        append(&store, 0..60);
        if has_broker {
            store.hand_over().unwrap();
        }
        store.close().unwrap();
        let store = open(&disk, options().deliver(false)).unwrap();
        let ((), warnings) = with_warnings(|| trim_all(&store));
        let found = warnings.iter().filter(|text| text.contains("only the root has"));
        assert_eq!(found.count(), usize::from(has_broker), "{warnings:?}");
    }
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
fn a_new_root_lacks_the_ends_of_many_queues_after_a_broker() {
    let offset = next_offset_in_a_new_root(|store| store.hand_over().unwrap());
    known_limit("lost-root-forgets-offsets", offset == 1);
}
