//! The power fails, and a disk whose log has changes of cursors and state is missing afterwards.

use std::path::Path;
use std::time::Duration;

use spanlog::config::Redundancy;
use spanlog::state::StateUpdate;
use spanlog::{CursorOptions, Durability, Message, Options, ReadLimits, Store};
use spanlog_tests::known_faults::known_limit;
use spanlog_tests::machine::{DIRS, Machine};
use spanlog_tests::small_store::{TOPIC, append, bare_options, options};

use crate::active_disk::active_directory;
use crate::bridges::{finish_jobs, without};

/// Each of these makes a change of the key `durable`, and reports that it is durable.
const UPDATES: [fn(&Store); 4] = [
    |store| {
        let update = StateUpdate::new().set("durable", Some(b"1")).durable(true);
        assert!(store.update_state(&update).unwrap());
    },
    |store| {
        store.set_state("durable", Some(b"1")).unwrap();
        store.flush().unwrap();
    },
    |store| {
        store.set_state("durable", Some(b"1")).unwrap();
        store.append_durable(&Message::new(TOPIC, 0, b"paid")).unwrap();
    },
    |store| {
        store.set_state("durable", Some(b"1")).unwrap();
        store.configure(&Options::new().durability(Durability::Group)).unwrap();
        append(store, 0..1);
    },
];

/// Returns the store after a power failure, a later change without the disk `dir`, and a reopening
/// with it.
fn after_outage(machine: &Machine, dir: &Path, options: Options) -> Store {
    let machine = without(machine.mem.crash(&mut || false), dir);
    let store = machine.open(options.clone());
    store.set_state("later", Some(b"1")).unwrap();
    store.close().unwrap();
    machine.end_faults();
    let store = machine.open(options);
    assert!(store.state("later").unwrap().is_some());
    store
}

#[test]
fn a_durable_update_survives_without_any_disk() {
    for redundancy in [Redundancy::None, Redundancy::Mirror] {
        for (update, later) in UPDATES.into_iter().flat_map(|update| [(update, 0), (update, 30)]) {
            let machine = Machine::default();
            let store = machine.open(options().redundancy(redundancy));
            append(&store, 0..30);
            update(&store);
            append(&store, 0..later);
            for dir in DIRS {
                let store = after_outage(&machine, Path::new(dir), bare_options());
                assert!(store.state("durable").unwrap().is_some(), "{redundancy} {later} {dir}");
            }
        }
    }
}

#[test]
fn a_durable_update_survives_without_the_only_directory() {
    for update in UPDATES {
        let machine = Machine::default();
        let store = machine.open(bare_options().directory("/d0"));
        store.set_state("earlier", Some(b"1")).unwrap();
        store.flush().unwrap();
        update(&store);
        let store = after_outage(&machine, Path::new("/d0"), bare_options().allow_offline(true));
        assert!(store.state("durable").unwrap().is_some());
    }
}

#[test]
fn a_flushed_cursor_survives_without_any_disk() {
    for redundancy in [Redundancy::None, Redundancy::Mirror] {
        let machine = Machine::default();
        let store = machine.open(options().redundancy(redundancy));
        let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
        append(&store, 0..50);
        assert_eq!(finish_jobs(&cursor), (50, 0));
        cursor.flush().unwrap();
        store.append_durable(&Message::new("other", 0, b"paid")).unwrap();
        for dir in DIRS {
            let store = after_outage(&machine, Path::new(dir), bare_options());
            let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
            assert!(cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().is_empty(), "{dir}");
        }
    }
}

#[test]
fn acknowledgements_that_were_not_flushed_return_with_their_disk() {
    let machine = Machine::default();
    let store = machine.open(options());
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    append(&store, 0..5);
    store.flush().unwrap();
    assert_eq!(finish_jobs(&cursor), (5, 0));
    store.append_durable(&Message::new("other", 0, b"paid")).unwrap();
    let store = after_outage(&machine, &active_directory(&store), bare_options());
    let (jobs, _) = finish_jobs(&store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap());
    known_limit("offline-changes-do-not-return", jobs == 0);
    assert_eq!(jobs, 5);
}
