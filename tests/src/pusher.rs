//! Shared by the process that is killed while it pushes to a record queue, and by the tests that
//! kill it.

use std::path::Path;
use std::time::Duration;

use spanlog::QueueOptions;
use spanlog::config::QueueDurability;

/// Returns the options of both processes: three directories and small segments.
#[must_use]
pub fn options(dir: &Path, durability: &str) -> QueueOptions {
    let durability = match durability {
        "group" => QueueDurability::Group,
        "each" => QueueDurability::Each,
        _ => QueueDurability::Async { interval: Duration::from_millis(5), records: 100 },
    };
    let options = QueueOptions::new()
        .segment_size(16 * 1024)
        .capacity(400 * 16 * 1024)
        .max_maps(8)
        .durability(durability);
    let dirs = ["a", "b", "c"].map(|name| dir.join(name));
    dirs.iter().fold(options, |options, dir| options.directory(dir))
}

/// Returns the number of records in push `number`. Four of five pushes have one.
#[must_use]
pub fn push_len(number: u64) -> u64 {
    if number.is_multiple_of(5) { 2 + number % 3 } else { 1 }
}

/// Returns the body of record `member` of push `number`. Some bodies are longer than a
/// segment.
#[must_use]
pub fn body(number: u64, member: u64) -> Vec<u8> {
    let repeats = if number.is_multiple_of(31) { 2000 } else { number * 13 % 61 };
    format!("{number} {member} {}", "0123456789".repeat(repeats as usize)).into_bytes()
}
