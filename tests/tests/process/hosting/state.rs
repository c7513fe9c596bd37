//! The state of the host.

use std::path::Path;
use std::time::Duration;

use spanlog::embedding::{Next, Task};
use spanlog::repair::{FindingKind, RepairPlan};
use spanlog::state::StateUpdate;
use spanlog::{ErrorKind, Store};
use spanlog_tests::small_store::{NOW_MS, append, bare_options, open, open_at, options};

use super::{close_and_verify, filled, verified};

const FILE: &str = "/store/.spanlog/journal";

#[test]
fn retention_keeps_the_state_and_destroy_removes_it() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("store");
    let store = Store::open(&root, bare_options().retention(Duration::ZERO)).unwrap();
    store.set_state("vote", Some(b"7")).unwrap();
    append(&store, 0..60);
    store.delete_topic("orders", false).unwrap();
    store.clean_round(None, 1).unwrap();
    assert!(store.watermarks().unwrap().start.get() > 0);
    drop(store);
    assert_eq!(Store::open(&root, bare_options()).unwrap().state("vote").unwrap().unwrap(), b"7");
    Store::destroy(&root, &bare_options()).unwrap();
    assert!(!root.join(".spanlog").exists());
}

#[test]
fn update_that_exceeds_a_limit_changes_nothing() {
    let (_, store) = filled(1);
    let long_key = "k".repeat(1025);
    let value = vec![1; (8 << 20) + 1];
    let first = || StateUpdate::new().set("first", Some(b""));
    let many = (0..4).fold(first(), |update, _| update.expect("k", Some(&value[1..])));
    for (update, kind, limit) in [
        (first().set("", None), ErrorKind::Invalid, Some(1024)),
        (first().expect("a\0b", None), ErrorKind::Invalid, Some(1024)),
        (first().set(&long_key, None), ErrorKind::Invalid, Some(1024)),
        (first().ttl(Duration::ZERO), ErrorKind::Invalid, None),
        (first().set("k", Some(&value)), ErrorKind::TooLarge, Some(8 << 20)),
        (many, ErrorKind::TooLarge, Some(32 << 20)),
    ] {
        let error = store.update_state(&update).unwrap_err();
        assert_eq!((error.kind(), error.limit()), (kind, limit));
    }
    assert_eq!(store.scan_state("", None, 1).unwrap(), []);
    store.update_state(&first().set(&long_key[1..], Some(b"")).ttl(Duration::MAX)).unwrap();
    assert_eq!(store.scan_state("", None, 9).unwrap().len(), 2);
}

#[test]
fn expired_entries_are_invisible_and_cleaning_frees_their_room() {
    let (disk, store) = filled(1);
    let keys: Vec<_> = (0..12_000).map(|number| format!("result/{number:05}")).collect();
    let update = keys.iter().fold(StateUpdate::new(), |update, key| update.set(key, Some(b"")));
    store.update_state(&update.ttl(Duration::from_secs(1))).unwrap();
    store.set_state("vote", Some(b"kept")).unwrap();
    let listed = store.scan_state("result/", None, 11_000).unwrap();
    assert!(listed.iter().map(|entry| &entry.key).eq(&keys[..11_000]));
    drop(store);

    let store = open_at(&disk, options(), NOW_MS + 1000).unwrap();
    assert_eq!(store.scan_state("", None, 1).unwrap()[0].key, "vote");
    while store.run(Task::Clean).unwrap() == Next::Again {}
    drop(store);
    // With the earlier time, entries would be visible again if they still existed.
    assert_eq!(open(&disk, options()).unwrap().scan_state("", None, 9).unwrap().len(), 1);
}

#[test]
fn values_can_be_changed_on_a_full_disk() {
    let (disk, store) = filled(1);
    store.set_state("vote", Some(b"1")).unwrap();
    disk.set_capacity(Path::new("/"), 0);
    store.set_state("vote", Some(b"2")).unwrap();
    let error = store.set_state("vote", Some(&vec![3; 2 << 20])).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Full);
    assert_eq!(store.state("vote").unwrap().unwrap(), b"2");
}

#[test]
fn one_corrupt_half_loses_nothing_and_is_repaired() {
    for at in [20, (1 << 20) + 20] {
        let (disk, store) = filled(1);
        store.set_state("vote", Some(b"1")).unwrap();
        drop(store);
        open(&disk, options()).unwrap().set_state("vote", Some(b"2")).unwrap();
        disk.flip(Path::new(FILE), at, 1).unwrap();
        let verification = verified(&disk);
        assert_eq!(verification.findings()[0].kind, FindingKind::Journal);
        RepairPlan::of(&verification).unwrap().apply().unwrap();
        let store = open(&disk, options()).unwrap();
        assert_eq!(store.state("vote").unwrap().unwrap(), b"2");
        close_and_verify(&store, &disk);
    }
}

#[test]
fn a_corrupt_state_is_an_error_and_does_not_affect_messages() {
    let (disk, store) = filled(1);
    drop(store);
    disk.write(Path::new(FILE), b"SPLJ and then nonsense");
    let store = open(&disk, options()).unwrap();
    for error in [store.state("vote").unwrap_err(), store.set_state("vote", None).unwrap_err()] {
        assert_eq!((error.kind(), error.path()), (ErrorKind::Corrupt, Some(Path::new(FILE))));
    }
    append(&store, 1..2);
    store.close().unwrap();
    assert_eq!(verified(&disk).findings()[0].kind, FindingKind::Journal);
}
