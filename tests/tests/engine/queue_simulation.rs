//! Simulates a record queue: random operations with crashes, faults and two readers, checked
//! against a model of the expected contents.
//!
//! A failure contains the seed of the simulation. To repeat it:
//!
//! ```text
//! SPANLOG_SEED=42 cargo xtask test rust -- queue_simulation::random
//! ```
//!
//! `SPANLOG_ROUNDS=10` runs ten times as many simulations, the additional ones with random seeds.

use std::sync::Arc;

use spanlog::internal::disk::{Disk, MemDisk};
use spanlog::{Queue, QueueOptions};
use spanlog_tests::fault_disk::{FaultDisk, SilentFault};
use spanlog_tests::queue_world::simulate_queue;
use spanlog_tests::rounds::seeds;
use spanlog_tests::small_store::{ROOT, fixed_clock};

/// Number of simulations in the suite `long`.
const FIXED_SEEDS: u64 = 3000;

/// Maximum number of seeds until the checks must detect a silent fault.
const MAX_SEEDS: u64 = 20_000;

#[test]
fn random_operations_match_the_model() {
    let mut failures = seeds(FIXED_SEEDS).filter_map(|seed| simulate_queue(seed, None).err());
    let Some(first) = failures.next() else { return };
    let others = failures.map(|text| text.lines().next().unwrap_or_default().to_owned());
    panic!("{first}\nOther failures:\n{}", others.collect::<Vec<_>>().join("\n"));
}

/// The copy on another disk fails just after it got its name, and the frozen disk then recovers.
#[test]
fn no_push_goes_to_a_file_that_a_failed_move_has_replaced() {
    simulate_queue(1_007_160_957_005, None).unwrap();
}

/// Checks that the simulation detects a silent fault of the disk.
fn check_detection(fault: SilentFault) {
    let detected = (0..MAX_SEEDS).find(|&seed| simulate_queue(seed, Some(fault)).is_err());
    let seed = detected.unwrap_or_else(|| panic!("no seed detects the silent fault {fault:?}"));
    println!("seed {seed} detects {fault:?}");
}

#[test]
fn an_ineffective_fsync_is_detected() {
    check_detection(SilentFault::Sync);
}

#[test]
fn an_ineffective_directory_sync_is_detected() {
    check_detection(SilentFault::SyncDir);
}

#[test]
fn an_ineffective_truncation_is_detected() {
    check_detection(SilentFault::Zero);
}

/// Seed 24015843. Its segment was created again in another directory, and so had two files.
#[test]
fn a_file_that_a_smaller_capacity_has_removed_does_not_return() {
    let open = |disk: Arc<dyn Disk>, segments: u64| {
        let options = QueueOptions::new().segment_size(4096).background(false).directory("/d0");
        Queue::open_on(disk, fixed_clock(), ROOT, options.capacity(segments * 4096))
    };
    let count_files = |disk: &MemDisk| disk.list("/d0".as_ref()).unwrap().len();
    let original = Arc::new(MemDisk::new());
    let queue = open(original.clone(), 16).unwrap();
    queue.push_many(&[[7; 1000]; 15]).unwrap();
    queue.run().unwrap();
    queue.close().unwrap();
    original.sync_dir("/d0".as_ref()).unwrap();
    assert!(count_files(&original) > 4, "a file is preallocated");
    for nth in 1.. {
        let killed = Arc::new(original.kill());
        let failing = Arc::new(FaultDisk::new(killed.clone()));
        failing.fail_from(nth);
        drop(open(failing.clone(), 4));
        let disk = Arc::new(killed.kill());
        let _queue = open(disk.clone(), 4).unwrap();
        assert_eq!(count_files(&disk.crash(&mut || false)), 4, "killed at call {nth}");
        if failing.fired().is_empty() {
            break;
        }
    }
}
