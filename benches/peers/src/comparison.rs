//! The stores and the cases that are compared.

use std::error::Error;

/// The result of a step. An error ends the whole run.
pub type Outcome<T> = Result<T, Box<dyn Error>>;

/// The names of the processes and their labels in the results. Ratios are to the first one.
pub const STORES: [(&str, &str); 8] = [
    ("store", "spanlog store"),
    ("store-without-keys", "spanlog store, no key index"),
    ("queue", "spanlog queue"),
    ("rocketmq", "RocketMQ store"),
    ("chronicle", "Chronicle Queue"),
    ("commitlog", "commitlog"),
    ("lmdb", "LMDB, 1,000 per transaction"),
    ("sqlite", "SQLite, 1,000 per transaction"),
];

/// What is measured: a label, the command to repeat, and the length of a body in bytes.
pub const CASES: [(&str, &str, u64); 3] = [
    ("append 128 B", "append", 128),
    ("append 1 KiB", "append", 1024),
    ("read 1 KiB", "read", 1024),
];
