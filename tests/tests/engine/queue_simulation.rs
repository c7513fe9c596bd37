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

use spanlog_tests::fault_disk::SilentFault;
use spanlog_tests::queue_world::simulate_queue;
use spanlog_tests::rounds::seeds;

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
