//! A real process that appends to three directories is killed with SIGKILL at random moments. Every
//! acknowledged message survives with any durability, because data in the page cache survives the
//! process.

use std::collections::BTreeSet;

use spanlog::config::Placement;
use spanlog::{ErrorKind, Store};
use spanlog_tests::appender::{Acknowledged, Appender, Plan, stored_batches};
use spanlog_tests::rounds::rounds;

/// Number of kills per durability and placement.
const KILLS: u64 = 3;

/// Path of the appending program.
const APPENDER: &str = env!("CARGO_BIN_EXE_appender");

fn plan(group: bool, placement: Placement, dir: &std::path::Path) -> Plan {
    Plan { dir: dir.to_owned(), group, placement }
}

/// Checks that the first three segments are in different directories.
fn check_spread(store: &Store) {
    let segments = store.segments().unwrap();
    let dirs: BTreeSet<_> = segments.iter().map(|segment| segment.path.parent()).collect();
    assert_eq!(dirs.len(), segments.len().min(3), "{segments:?}");
}

#[test]
fn acknowledged_messages_survive_sigkill() {
    let mut rng = fastrand::Rng::new();
    println!("seed {}", rng.get_seed());
    for group in [false, true] {
        for placement in Placement::ALL {
            let dir = tempfile::tempdir().unwrap();
            let plan = plan(group, placement, dir.path());
            let mut all = Acknowledged::new();
            let mut first = 0;
            for kill in 0..rounds(KILLS) {
                let count = rng.u64(1..if group { 60 } else { 400 });
                let context = format!("{plan:?}, kill {kill} after {count}");
                all.extend(Appender::start(APPENDER, &plan, first).kill_after(count));
                let store = Store::open(plan.root(), plan.options()).expect(&context);
                let (stored, incomplete) = stored_batches(&store);
                assert!(incomplete.is_empty(), "{context}: incomplete batches {incomplete:?}");
                for (number, location) in &all {
                    assert_eq!(stored.get(number), Some(location), "{context}: batch {number}");
                }
                // The last batch may have been stored but not acknowledged.
                let last = *all.last_key_value().unwrap().0;
                assert!(stored.len() as u64 <= last + 2, "{context}: {} batches", stored.len());
                let numbers: Vec<_> = stored.keys().copied().collect();
                assert_eq!(numbers, (0..stored.len() as u64).collect::<Vec<_>>(), "{context}");
                first = stored.len() as u64;
                all = stored;
                if placement == Placement::Rocketmq {
                    check_spread(&store);
                }
                store.close().unwrap();
            }
        }
    }
}

#[test]
fn a_second_process_cannot_open_the_store() {
    let dir = tempfile::tempdir().unwrap();
    let plan = plan(false, Placement::Rocketmq, dir.path());
    let mut appender = Appender::start(APPENDER, &plan, 0);
    let mut acknowledged: Acknowledged =
        (0..50).map_while(|_| appender.acknowledgement()).collect();
    for _ in 0..5 {
        let error = Store::open(plan.root(), plan.options()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Locked, "{error}");
        // The message contains the process ID of the owner.
        assert!(error.to_string().contains(&appender.id().to_string()), "{error}");
        acknowledged.extend((0..50).map_while(|_| appender.acknowledgement()));
    }
    acknowledged.extend(appender.kill_after(10));
    assert!(acknowledged.len() >= 310, "{} batches", acknowledged.len());
    let store = Store::open(plan.root(), plan.options()).unwrap();
    let (stored, _) = stored_batches(&store);
    for (number, location) in &acknowledged {
        assert_eq!(stored.get(number), Some(location), "batch {number}");
    }
}
