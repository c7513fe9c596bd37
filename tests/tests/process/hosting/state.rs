//! The state of the host.

use std::path::Path;
use std::time::Duration;

use spanlog::{ErrorKind, FindingKind, RepairPlan, Store, Task};
use spanlog_tests::small_store::{append, bare_options, open, options};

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
    store.clean_now().unwrap();
    store.run(Task::Clean).unwrap();
    assert!(store.watermarks().unwrap().start.get() > 0);
    drop(store);
    assert_eq!(Store::open(&root, bare_options()).unwrap().state("vote").unwrap().unwrap(), b"7");
    Store::destroy(&root, &bare_options()).unwrap();
    assert!(!root.join(".spanlog").exists());
}

#[test]
fn the_limit_holds_after_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Store::open(dir.path(), bare_options()).unwrap();
    open().set_state("a", Some(&vec![1; (8 << 20) - 7])).unwrap();
    let store = open();
    let error = store.set_state("b", Some(b"")).unwrap_err();
    assert_eq!((error.kind(), error.limit()), (ErrorKind::TooLarge, Some(8 << 20)));
    store.set_state("a", None).unwrap();
    store.set_state(&"k".repeat(1024), Some(b"")).unwrap();
    for key in ["", "a\0b", &"k".repeat(1025), &"k".repeat(70_000)] {
        assert_eq!(store.set_state(key, None).unwrap_err().kind(), ErrorKind::Invalid);
    }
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
    disk.write(Path::new(FILE), b"SPLJ and then nonsense");
    for error in [store.state("vote").unwrap_err(), store.set_state("vote", None).unwrap_err()] {
        assert_eq!((error.kind(), error.path()), (ErrorKind::Corrupt, Some(Path::new(FILE))));
    }
    append(&store, 1..2);
    store.close().unwrap();
    assert!(!verified(&disk).findings()[0].is_repairable);
}
