//! Runs the simulation of a store: see `tests/src/simulation`.
//!
//! A failure contains its seed. To repeat it, with the whole trace:
//!
//! ```text
//! SPANLOG_SEED=42 cargo xtask test rust -- simulation::all_guarantees
//! ```
//!
//! `SPANLOG_ROUNDS=10` runs ten times as many seeds, the additional ones chosen at random.

use std::sync::Mutex;
use std::thread;

use spanlog_tests::fault_disk::SilentFault;
use spanlog_tests::rounds::{is_sample, seeds};
use spanlog_tests::simulation::{Coverage, simulate};

/// Number of seeds in the suite `long`.
const FIXED_SEEDS: u64 = 300;

/// Further seeds of every run. Each has a pair of an operation and a fault that those lack.
const RARE_SEEDS: [u64; 1] = [355];

/// Maximum number of seeds until the checks must detect a silent fault.
const MAX_SEEDS: u64 = 3000;

/// Runs the seeds on all processors. Returns the violations, ordered by seed, and the coverage.
fn simulate_all(seeds: &[u64]) -> (Vec<String>, Coverage) {
    let remaining = Mutex::new(seeds.iter());
    let next = || remaining.lock().unwrap().next();
    let violations = Mutex::new(Vec::new());
    let coverage = Mutex::new(Coverage::default());
    let work = || {
        while let Some(&seed) = next() {
            let run = simulate(seed, None);
            coverage.lock().unwrap().add(&run.coverage);
            violations.lock().unwrap().extend(run.violation.map(|text| (seed, text)));
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().unwrap().get() {
            scope.spawn(work);
        }
    });
    let mut violations = violations.into_inner().unwrap();
    violations.sort();
    (violations.into_iter().map(|(_, text)| text).collect(), coverage.into_inner().unwrap())
}

/// One test, because only all seeds together cover all pairs of operations and faults.
#[test]
fn all_guarantees_hold_for_all_operations_and_faults() {
    let seeds: Vec<_> = seeds(FIXED_SEEDS).collect();
    if let [seed] = seeds[..] {
        let run = simulate(seed, None);
        println!("{}", run.trace.join("\n"));
        return assert_eq!(run.violation.as_deref().and_then(|text| text.lines().next()), None);
    }
    let (violations, coverage) = simulate_all(&[&seeds[..], &RARE_SEEDS].concat());
    println!("{coverage}");
    let summaries: Vec<_> = violations.iter().filter_map(|text| text.lines().next()).collect();
    assert!(violations.is_empty(), "{}\nAll violations:\n{}", violations[0], summaries.join("\n"));
    if !is_sample() {
        assert_eq!(coverage.gaps(), [], "these pairs never occurred");
    }
}

#[test]
fn a_seed_determines_its_run() {
    for seed in seeds(12).take(12) {
        assert_eq!(simulate(seed, None).trace, simulate(seed, None).trace, "seed {seed}");
    }
}

/// Checks that the simulation detects a silent fault of the disk.
fn check_detection(fault: SilentFault) {
    let detected = (0..MAX_SEEDS).find(|&seed| simulate(seed, Some(fault)).violation.is_some());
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
