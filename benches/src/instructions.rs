//! Instructions per operation, counted by callgrind. Unlike a rate, the count does not depend on
//! the load of the machine, so it shows changes of one percent between two commits.
//!
//! Each operation runs in a child process without background threads. Callgrind counts only the
//! instructions within [`counted`], and none of the kernel.

use std::fs;
use std::hint::black_box;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use spanlog::{
    Cursor, CursorOptions, Message, Options, Queue, QueueOptions, ReadLimits, Store, Stored,
};

use crate::harness::{Figure, Outcome, Row, Setup};
use crate::load::{QUEUES, append, body};
use crate::read::read_queue;

/// The operations, in the order of the table.
pub const ROWS: [Row; 5] = [
    Row { name: "instructions_append", unit: "per call" },
    Row { name: "instructions_index", unit: "per msg" },
    Row { name: "instructions_read", unit: "per msg" },
    Row { name: "instructions_push", unit: "per call" },
    Row { name: "instructions_job", unit: "per job" },
];

/// Operations that are counted.
const COUNT: u64 = 100_000;

/// Operations before those, which create files and fill caches.
const WARM_UP: u64 = 1000;

const BODY_BYTES: usize = 128;

/// All messages fit into one segment of this length.
const SEGMENT_BYTES: u64 = 64 << 20;

/// Counts the instructions of all operations.
pub fn measure(setup: &Setup) -> Outcome<Vec<Figure>> {
    let mut figures = Vec::new();
    for row in &ROWS {
        let total = count_in_child(row.name, &setup.dir)?;
        figures.push(Figure { name: row.name, value: total as f64 / COUNT as f64, baseline: None });
        setup.clear()?;
    }
    Ok(figures)
}

/// Runs [`child`] under callgrind, and returns the number of instructions.
fn count_in_child(name: &str, dir: &Path) -> Outcome<u64> {
    let profile = dir.join("callgrind.out");
    let status = Command::new("valgrind")
        .args(["--tool=callgrind", "--quiet", "--toggle-collect=*instructions::counted"])
        .arg(format!("--callgrind-out-file={}", profile.display()))
        .arg(std::env::current_exe()?)
        .args(["--count", name])
        .arg(dir.join("data"))
        .status()
        .map_err(|error| format!("cannot start valgrind: {error}"))?;
    if !status.success() {
        return Err(format!("{name} failed: {status}").into());
    }
    let text = fs::read_to_string(profile)?;
    let total = text.lines().find_map(|line| line.strip_prefix("totals: "));
    match total.ok_or("callgrind wrote no total")?.parse()? {
        0 => Err("callgrind counted nothing: the executable must not be stripped".into()),
        total => Ok(total),
    }
}

/// Runs the operation of the row `name` on new files in `dir`.
pub fn child(name: &str, dir: &Path) -> Outcome<()> {
    let body = body(BODY_BYTES);
    if name == "instructions_push" {
        let options = QueueOptions::new().segment_size(SEGMENT_BYTES).capacity(4 * SEGMENT_BYTES);
        let queue = Queue::open(dir, options.background(false))?;
        push(&queue, WARM_UP, &body)?;
        return counted(&|| push(&queue, COUNT, &body));
    }
    let store = Store::open(dir, Options::new().segment_size(SEGMENT_BYTES).background(false))?;
    append(&store, WARM_UP, &body)?;
    store.wait_indexed()?;
    match name {
        "instructions_append" => counted(&|| append(&store, COUNT, &body)),
        "instructions_index" => {
            append(&store, COUNT, &body)?;
            counted(&|| Ok(store.wait_indexed()?))
        }
        "instructions_read" => {
            append(&store, COUNT - WARM_UP, &body)?;
            read_all(&store)?;
            counted(&|| read_all(&store))
        }
        "instructions_job" => {
            let cursor = store.cursor("workers", "jobs", CursorOptions::default())?;
            process_jobs(&store, &cursor, WARM_UP, &body)?;
            counted(&|| process_jobs(&store, &cursor, COUNT, &body))
        }
        _ => Err(format!("unknown operation {name}").into()),
    }
}

/// Calls `work`. Callgrind finds this function by its name.
#[inline(never)]
fn counted(work: &dyn Fn() -> Outcome<()>) -> Outcome<()> {
    // Otherwise the call would be compiled to a jump.
    black_box(work())
}

fn push(queue: &Queue, count: u64, body: &[u8]) -> Outcome<()> {
    for _ in 0..count {
        queue.push(body)?;
    }
    Ok(())
}

/// Puts, takes, verifies and acknowledges one job after the other.
fn process_jobs(store: &Store, cursor: &Cursor, count: u64, body: &[u8]) -> Outcome<()> {
    let one = ReadLimits { max_messages: 1, ..ReadLimits::default() };
    for _ in 0..count {
        store.append(&Message::new(cursor.topic(), 0, body))?;
        let delivery = cursor.poll(one, Duration::ZERO)?;
        let job = delivery.iter().next().ok_or("the job was not delivered")?;
        job.decode_verified()?;
        cursor.ack(job.lease())?;
    }
    Ok(())
}

fn read_all(store: &Store) -> Outcome<()> {
    let mut found = 0;
    for queue in 0..QUEUES {
        found += read_queue(store, queue, visit)?;
    }
    assert_eq!(found, COUNT, "unexpected number of messages");
    Ok(())
}

fn visit(stored: Stored<'_>) -> Outcome<()> {
    black_box(stored.bytes());
    Ok(())
}
