//! Runs the simulation of a store: see `tests/src/simulation`.
//!
//! These tests use fixed seeds. `cargo xtask simulate` runs new ones, and this prints the trace of
//! one:
//!
//! ```text
//! cargo xtask simulate --first 42 --seeds 1
//! ```

use spanlog_tests::fault_disk::SilentFault;
use spanlog_tests::rounds::{seeds, stride};
use spanlog_tests::simulation::{Summary, simulate};

/// Number of seeds in the suite `long`.
const FIXED_SEEDS: u64 = 300;

/// Further seeds of every run. Each has a pair of an operation and a fault that those lack.
const RARE_SEEDS: [u64; 2] = [321, 492];

/// Further seeds of the suite `long`. Each has found a fault that no other test shows.
const MENDED_SEEDS: [u64; 74] = [
    320,
    547,
    549,
    1042,
    1048,
    2351,
    2431,
    2827,
    4144,
    4389,
    4743,
    4898,
    5042,
    7_000_185,
    7_000_223,
    7_000_553,
    7_000_636,
    8_000_174,
    8_000_764,
    9_000_359,
    9_001_777,
    9_100_606,
    9_100_835,
    9_300_603,
    9_300_696,
    107_526_520_760,
    107_526_520_986,
    107_526_522_124,
    135_629_097_320,
    135_629_098_052,
    208_102_515_192,
    208_102_515_604,
    209_260_933_462,
    211_270_549_938,
    211_270_551_451,
    374_127_482_750,
    374_127_482_778,
    374_127_483_041,
    374_127_483_676,
    374_127_484_564,
    440_683_955_468,
    550_254_461_563,
    569_719_391_059,
    593_396_463_050,
    597_471_072_448,
    617_222_467_400,
    617_222_467_793,
    639_430_079_293,
    639_430_080_194,
    710_004_142_225,
    719_475_771_959,
    745_684_462_084,
    745_684_462_159,
    885_367_306_680,
    885_367_306_914,
    895_393_143_621,
    895_393_143_651,
    895_393_144_030,
    895_393_145_022,
    895_393_145_736,
    912_317_096_639,
    912_317_098_607,
    912_317_105_771,
    916_417_921_635,
    916_417_922_115,
    916_417_922_809,
    916_417_923_652,
    916_417_923_873,
    952_782_466_029,
    952_782_466_523,
    952_782_466_656,
    1_093_064_394_280,
    1_093_064_394_496,
    1_093_064_394_806,
];

/// Maximum number of seeds until the checks must detect a silent fault.
const MAX_SEEDS: u64 = 3000;

/// One test, because only all seeds together cover all pairs of operations and faults.
#[test]
fn all_guarantees_hold_for_all_operations_and_faults() {
    let mended = MENDED_SEEDS.into_iter().step_by(stride(1));
    let all = seeds(FIXED_SEEDS).chain(RARE_SEEDS).chain(mended);
    let summary = Summary::of(all, |seed| simulate(seed, None));
    println!("{}", summary.coverage);
    assert!(summary.violations.is_empty(), "{summary}");
    if summary.count >= FIXED_SEEDS {
        assert_eq!(summary.coverage.gaps(), [], "these pairs never occurred");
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
