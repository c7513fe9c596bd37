//! Shared by real processes that use one store at the same time: one writer and several readers.

use std::path::Path;
use std::time::Duration;

use spanlog::{Durability, Options};

/// The only topic.
pub const TOPIC: &str = "orders";

/// Queues of the topic.
pub const QUEUES: u32 = 3;

/// The body of the last message in each queue.
pub const END: &[u8] = b"end";

/// Length of the segments.
pub const SEGMENT_BYTES: u64 = 64 * 1024;

/// Returns the options of all processes: small segments and queue files that expire quickly.
#[must_use]
pub fn options(dir: &Path) -> Options {
    let options = Options::new()
        .segment_size(SEGMENT_BYTES)
        .queue_file_size(4000)
        .prefault(16 * 1024)
        .checkpoint_interval(Duration::from_millis(20))
        .checkpoint_bytes(0)
        .retention(Duration::from_millis(100))
        .durability(Durability::Async { interval: Duration::from_millis(5), bytes: 100_000 });
    let dirs = ["a", "b", "c"].map(|name| dir.join(name));
    dirs.iter().fold(options, |options, dir| options.directory(dir.as_path()))
}

/// Returns the body of the message at `offset` in a queue.
#[must_use]
pub fn body(queue: u32, offset: u64) -> Vec<u8> {
    let filler = "0123456789".repeat((offset * 7 % 41) as usize);
    format!("{queue} {offset} {filler}").into_bytes()
}
