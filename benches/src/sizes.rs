//! The amount of work of the benchmarks, and the store options that depend on it.

use spanlog::{Durability, Options};

/// The amount of work of each benchmark.
pub struct Sizes {
    /// Number of measured rounds.
    pub rounds: usize,
    /// Messages of 128 bytes per run.
    pub small: u64,
    /// Messages of 1 KiB per run.
    pub large: u64,
    /// Durable groups of 100 messages per run.
    pub groups: u64,
    /// Messages of 1 KiB to read.
    pub read: u64,
    /// Size of the log in the benchmarks that reopen a store.
    pub store_bytes: u64,
    /// Size of the log before the bytes written to the device are counted.
    pub fill_bytes: u64,
    /// Durable appends per measurement of the device's counter.
    pub durable: u64,
    /// Appends that another thread waits for.
    pub wakes: u64,
    /// Messages that a tag filter examines.
    pub tagged: u64,
    /// Messages in the benchmarks of lookups, with two keys each.
    pub keyed: u64,
    /// Lookups per run.
    pub lookups: u64,
    /// Length of a segment in bytes.
    pub segment_bytes: u64,
}

impl Sizes {
    const FULL: Self = Self {
        rounds: 5,
        small: 1_200_000,
        large: 400_000,
        groups: 2_000,
        read: 500_000,
        store_bytes: 4 << 30,
        fill_bytes: 160 << 20,
        durable: 5_000,
        wakes: 2_000,
        tagged: 10_000_000,
        keyed: 5_000_000,
        lookups: 500_000,
        segment_bytes: 1 << 30,
    };

    /// Only checks that all benchmarks run. The results are meaningless.
    const QUICK: Self = Self {
        rounds: 1,
        small: 2_000,
        large: 2_000,
        groups: 3,
        read: 2_000,
        store_bytes: 8 << 20,
        fill_bytes: 1 << 20,
        durable: 10,
        wakes: 10,
        tagged: 20_000,
        keyed: 2_000,
        lookups: 1_000,
        segment_bytes: 4 << 20,
    };

    /// Returns the sizes selected by `BENCH_QUICK`.
    pub fn from_environment() -> Self {
        match std::env::var("BENCH_QUICK") {
            Ok(text) if !text.is_empty() && text != "0" => Self::QUICK,
            _ => Self::FULL,
        }
    }

    /// Returns the store options: the defaults, with the segment length of these sizes.
    pub fn options(&self) -> Options {
        Options::new().segment_size(self.segment_bytes)
    }

    /// Returns the options without the key index, for comparisons with one `write` per message.
    /// Queues are still indexed.
    pub fn options_without_keys(&self) -> Options {
        self.options().key_index(false)
    }

    /// Returns the options with group durability, so that appends return after a flush.
    pub fn durable_options(&self) -> Options {
        self.options().durability(Durability::Group)
    }
}
