//! Repetition counts of randomized tests.

use std::env;
use std::iter::Chain;
use std::ops::Range;

/// A sample has one of this many cases. It is a prime, so that it covers every alignment.
const SAMPLE_DISTANCE: u64 = 11;

/// Returns true if the test is to try only a sample of its cases, because the suite `long` tries
/// all of them. `.config/nextest.toml` lists these tests.
#[must_use]
pub fn is_sample() -> bool {
    let is = |variable, value| env::var(variable).is_ok_and(|text| text == value);
    is("NEXTEST_TEST_GROUP", "long")
        && is("NEXTEST_PROFILE", "default")
        && number("SPANLOG_ROUNDS").is_none()
}

/// Returns `count` multiplied by `SPANLOG_ROUNDS`, which `make stress` sets. Panics if the variable
/// is not a positive integer.
#[must_use]
pub fn rounds(count: u64) -> u64 {
    let factor = number("SPANLOG_ROUNDS").unwrap_or(1);
    assert!(factor > 0, "SPANLOG_ROUNDS is 0, expected a positive integer");
    count * factor
}

/// Returns the distance between the bytes that a test corrupts: `distance`, divided by
/// `SPANLOG_ROUNDS`, but at least 1, and more in a sample. A prime distance covers every alignment.
#[must_use]
pub fn stride(distance: u64) -> usize {
    if is_sample() {
        return (distance * SAMPLE_DISTANCE) as usize;
    }
    (distance / rounds(1)).max(1) as usize
}

/// Returns the seeds of a simulation: `0..count`, followed by random seeds if `SPANLOG_ROUNDS` asks
/// for more; these are printed. If `SPANLOG_SEED` is set, returns only that seed. A sample has
/// only the first seeds.
pub fn seeds(count: u64) -> Chain<Range<u64>, Range<u64>> {
    if let Some(seed) = number("SPANLOG_SEED") {
        return (seed..seed + 1).chain(0..0);
    }
    if is_sample() {
        return (0..count.div_ceil(SAMPLE_DISTANCE)).chain(0..0);
    }
    let extra = rounds(count) - count;
    let first = fastrand::u64(count..u64::MAX - extra);
    if extra > 0 {
        println!("random seeds: {first}..{}", first + extra);
    }
    (0..count).chain(first..first + extra)
}

fn number(variable: &str) -> Option<u64> {
    let text = env::var(variable).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("{variable} is {text:?}, expected an integer")))
}
