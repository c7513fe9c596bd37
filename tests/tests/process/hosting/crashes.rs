//! Kills, power failures and failing calls at every disk operation of a change.

use std::sync::Arc;

use spanlog::internal::disk::MemDisk;
use spanlog::state::StateUpdate;
use spanlog::{CursorOptions, Position, Result, Store};
use spanlog_tests::fault_disk::{Failure, Fault, FaultDisk};
use spanlog_tests::small_store::{TOPIC, append, open, options, survivors, try_append};

use super::close_and_verify;

/// Interrupts `change` at each of its disk operations: for good, or once and then repeats it. Calls
/// `check` after a kill and after power failures, with whether the change had succeeded.
fn interrupt(prepare: fn(&Store), change: fn(&Store) -> Result<()>, check: fn(&Store, bool)) {
    for (nth, persistent) in (1..).flat_map(|nth| [(nth, true), (nth, false)]) {
        let memory = Arc::new(MemDisk::new());
        let disk = Arc::new(FaultDisk::new(memory.clone()));
        let store = open(&disk, options()).unwrap();
        prepare(&store);
        disk.fail(Fault { operation: None, nth, failure: Failure::Io, persistent });
        let is_done = change(&store).or_else(|_| change(&store)).is_ok();
        let mut random = fastrand::Rng::with_seed(nth);
        let partly = memory.crash(&mut || random.bool());
        for after in [memory.kill(), memory.crash(&mut || false), partly].map(Arc::new) {
            println!("operation {nth}, persistent {persistent}, done {is_done}");
            let store = open(&after, options()).unwrap();
            check(&store, is_done);
            close_and_verify(&store, &after);
        }
        if disk.fired().is_empty() {
            return assert!(is_done && nth > 1);
        }
    }
}

fn set(store: &Store, key: &str, value: Option<&[u8]>) -> Result<()> {
    store.update_state(&StateUpdate::new().set(key, value).durable(true)).map(drop)
}

#[test]
fn the_first_value_is_complete_or_absent() {
    interrupt(
        |_| {},
        |store| set(store, "vote", Some(&[2; 3000])),
        |store, is_done| {
            let vote = store.state("vote").unwrap();
            assert!(vote.map_or(!is_done, |vote| vote == [2; 3000]));
        },
    );
}

/// The longer values start a new half and a new file.
#[test]
fn a_changed_value_is_old_or_new() {
    fn prepare(store: &Store) {
        set(store, "other", Some(b"kept")).unwrap();
        (0..3).for_each(|_| set(store, "vote", Some(&vec![1; 300_000])).unwrap());
    }
    fn change<const LEN: usize>() {
        let check = |store: &Store, is_done: bool| {
            let vote = store.state("vote").unwrap().unwrap();
            assert!(vote == vec![2; LEN] || !is_done && vote == vec![1; 300_000]);
            assert_eq!(store.state("other").unwrap().unwrap(), b"kept");
        };
        interrupt(prepare, |store| set(store, "vote", Some(&vec![2; LEN])), check);
    }
    change::<3000>();
    change::<300_000>();
    change::<600_000>();
}

#[test]
fn closing_loses_no_state() {
    interrupt(
        |store| [Some(&b"1"[..]), None].into_iter().for_each(|v| set(store, "a", v).unwrap()),
        Store::close,
        |store, _| assert_eq!(store.state("a").unwrap(), None),
    );
}

#[test]
fn trimming_keeps_later_messages_and_all_offsets() {
    interrupt(
        |store| {
            append(store, 0..60);
            store.flush().unwrap();
        },
        |store| store.trim(Position::new(9000)).map(drop),
        |store, is_done| {
            let start = store.watermarks().unwrap().start.get();
            let found = survivors(store);
            assert!(start == 8192 || !is_done && start < 8192, "{start}");
            assert!(found.errors.is_empty() && found.numbers[0] < 40, "{found:?}");
            assert!(found.numbers.iter().copied().eq(found.numbers[0]..60));
            assert_eq!(try_append(store, 60).unwrap().queue_offset.get(), 20);
        },
    );
}

/// The second half of the messages is not durable when the deletion begins.
#[test]
fn a_topic_is_deleted_completely_or_not_at_all() {
    interrupt(
        |store| {
            append(store, 0..15);
            store.flush().unwrap();
            store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap().close().unwrap();
            append(store, 15..30);
        },
        |store| store.delete_topic(TOPIC, false),
        |store, is_done| {
            let found = survivors(store).numbers;
            let cursors = store.cursors().unwrap();
            assert!(!is_done || found.is_empty() && cursors.is_empty());
            let next = try_append(store, 30).unwrap().queue_offset.get();
            if found.is_empty() {
                assert_eq!(next, 10);
            } else {
                assert!(found[..15].iter().copied().eq(0..15) && cursors.len() == 1);
            }
            assert_eq!(survivors(store).numbers, [found, vec![30]].concat());
        },
    );
}
