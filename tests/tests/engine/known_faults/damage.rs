//! Known faults with damage and backups.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::Placement;
use spanlog::embedding::Task;
use spanlog::internal::disk::MemDisk;
use spanlog::read::KeyQuery;
use spanlog::{Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::fault_disk::{Failure, Fault, Operation};
use spanlog_tests::known_faults::known_fault;
use spanlog_tests::machine::Machine;
use spanlog_tests::small_store::{
    NOW_MS, ROOT, TOPIC, bare_options, files, open, open_at, options,
};

use super::{active_directory, with_id};

const DAY: Duration = Duration::from_secs(24 * 3600);
const DAY_MS: i64 = 24 * 3600 * 1000;

/// Returns options with which the directories take turns.
fn rotating_options() -> Options {
    options().placement(Placement::Rocketmq)
}

/// Fills segments until the log has `count` of them.
fn fill_segments(store: &Store, count: usize) {
    while store.segments().unwrap().len() < count {
        store.append(&Message::new("other", 0, &[7; 3000])).unwrap();
    }
}

/// The segment of the parked message has to stay. The expired ones on healthy disks do not.
#[test]
fn retention_continues_while_a_parked_message_is_offline() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, rotating_options()).unwrap();
    store.append(&Message::new(TOPIC, 0, b"late").delay(30 * DAY)).unwrap();
    let offline = active_directory(&store);
    fill_segments(&store, 6);
    assert_ne!(active_directory(&store), offline);
    store.run(Task::Deliver).unwrap();
    store.close().unwrap();
    disk.lose(&offline);
    let options = rotating_options().allow_offline(true);
    let store = open_at(&disk, options, NOW_MS + 10 * DAY_MS).unwrap();
    let deleted = store.clean(None);
    let has_deleted = deleted.is_ok_and(|segments| !segments.is_empty());
    known_fault("offline-parked-message-stops-retention", has_deleted);
}

/// Returns the disk of a closed store with one message that has a key and an id, and the file of
/// its key index.
fn indexed_store() -> (Arc<MemDisk>, PathBuf) {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options().index_slots(Some(1)).index_entries(Some(10))).unwrap();
    store.append(&with_id("first").keys(&["key"])).unwrap();
    store.close().unwrap();
    let (path, _) = files(disk.as_ref(), &Path::new(ROOT).join("index")).remove(0);
    (disk, path)
}

#[test]
fn a_flipped_bit_in_the_key_index_hides_no_message() {
    let (disk, path) = indexed_store();
    let store = open(&disk, bare_options()).unwrap();
    assert_eq!(store.query(TOPIC, "key", &KeyQuery::new()).unwrap().len(), 1);
    // The hashes of both entries, which follow the header, the slot and an unused entry.
    for at in [64, 84] {
        disk.flip(&path, at + 3, 1).unwrap();
    }
    let found = store.query(TOPIC, "key", &KeyQuery::new());
    known_fault("corrupt-index-hides-messages", !found.is_ok_and(|found| found.is_empty()));
}

/// Seed 28004415.
#[test]
fn expired_messages_stay_hidden_from_readers_of_a_full_disk() {
    let machine = Machine::default();
    let store = machine.open(options());
    for topic in ["first", "second"] {
        store.set_topic_limits(topic, Some(Duration::from_secs(60)), 0).unwrap();
        store.append(&Message::new(topic, 0, b"old")).unwrap();
    }
    machine.clock.advance(120_000);
    store.clean(None).unwrap();
    let is_hidden = || {
        let reader = open(&machine.mem, options().read_only(true)).unwrap();
        reader.read("second", 0, QueueOffset::ZERO, ReadLimits::new()).unwrap().is_empty()
    };
    assert!(is_hidden());
    // The list of deleted topics is replaced first.
    let operation = Some(Operation::Replace);
    machine.disk.fail(Fault { operation, nth: 2, failure: Failure::Full, persistent: true });
    store.delete_topic("first", false).unwrap();
    known_fault("full-disk-shows-expired-messages", is_hidden());
}
