//! A producer that is faster than its consumer: `backlog DIRECTORY [MIB]` pushes until the queue
//! contains that many MiB, then drains it. If it was killed, the next run continues with the
//! remaining records.

use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread, time::Duration};

use spanlog::{Queue, QueueOptions, Result};

const MIB: u64 = 1 << 20;

fn main() -> Result<()> {
    let mut given = std::env::args().skip(1);
    let root = given.next().unwrap_or_else(|| "backlog-queue".into());
    let wanted = given.next().and_then(|text| text.parse().ok()).unwrap_or(64) * MIB;
    let options = QueueOptions::new().capacity(wanted + wanted / 8 + 16 * MIB);
    let queue = Queue::open(&root, options)?;
    report("opened", &queue)?;
    let is_growing = AtomicBool::new(true);
    thread::scope(|scope| {
        let consumer = scope.spawn(|| consume(&queue, &is_growing));
        let grown = grow(&queue, wanted);
        is_growing.store(false, Ordering::Release);
        grown.and(consumer.join().expect("the consumer panicked"))
    })?;
    report("drained", &queue)?;
    queue.close()
}

fn grow(queue: &Queue, wanted: u64) -> Result<()> {
    for eighth in 1..=8 {
        while queue.stat()?.bytes < wanted * eighth / 8 {
            queue.push(&record(queue.stat()?.pushed))?;
        }
        report("growing", queue)?;
    }
    Ok(())
}

/// Returns record `number`: 8 KiB that repeat the number.
fn record(number: u64) -> Vec<u8> {
    number.to_le_bytes().repeat(1024)
}

/// Pops a quarter of the records while the queue grows, and then the rest.
#[expect(clippy::disallowed_methods, reason = "simulates a slow consumer")]
fn consume(queue: &Queue, is_growing: &AtomicBool) -> Result<()> {
    let stat = queue.stat()?;
    let first = stat.pushed - stat.records;
    let mut number = first;
    loop {
        // Must be loaded before the pop: only then an empty batch means that no record is left.
        let may_grow = is_growing.load(Ordering::Acquire);
        let batch = queue.pop_many(64, MIB, Duration::from_millis(100))?;
        let Some(end) = batch.end() else {
            if may_grow {
                continue;
            }
            return Ok(());
        };
        for popped in &batch {
            assert!(popped.body == record(number), "unexpected content of record {number}");
            number += 1;
        }
        queue.ack_up_to(end)?;
        while is_growing.load(Ordering::Acquire) && queue.stat()?.records < 3 * (number - first) {
            thread::sleep(Duration::from_millis(2));
        }
    }
}

fn report(what: &str, queue: &Queue) -> spanlog::Result<()> {
    let stat = queue.stat()?;
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or("?");
    let files = stat.segments * stat.segment_size / MIB;
    let pushed = stat.pushed;
    let acknowledged = stat.pushed - stat.records;
    print!(
        "{what}: pushed {pushed}, acknowledged {acknowledged}, {} MiB pending",
        stat.bytes / MIB
    );
    println!(" in {files} MiB of files; resident {}", resident.trim());
    Ok(())
}
