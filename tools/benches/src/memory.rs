//! The memory that an open store needs for a million items of each kind.

use std::env;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use spanlog::{CursorOptions, Message, Store};

use crate::harness::{proc_number, publish, run, size};
use crate::jobs::BODY_BYTES;
use crate::load::{ONE, TOPIC, key, options, wait_indexed};
use crate::protocol::Outcome;

const BODY: &[u8] = &[7; BODY_BYTES];
const HOUR: Duration = Duration::from_secs(3600);

/// The first row shows what all others include.
const ROWS: [&str; 7] = [
    "messages",
    "messages with ids",
    "delayed messages",
    "prepared transactions",
    "running jobs",
    "jobs that wait for a retry",
    "state entries of 144 B",
];

/// Measures each kind in a process of its own, because freed memory stays with a process.
pub fn measure(dir: &Path) -> Outcome<()> {
    for (number, row) in ROWS.into_iter().enumerate() {
        let root = dir.join(number.to_string());
        run(Command::new(env::current_exe()?).args(["--memory", row]).arg(root))?;
    }
    Ok(())
}

/// Adds the items of a row to a new store, and publishes the anonymous memory of the process.
pub fn child(row: &str, root: &Path) -> Outcome<()> {
    let store = Store::open(root, options())?;
    let cursor_options = CursorOptions::new().visibility(HOUR).max_pending(1 << 21);
    let cursor = store.cursor(TOPIC, "workers", cursor_options)?;
    let message = Message::new(TOPIC, 0, BODY);
    for number in 0..size(1_000_000, 100) {
        // With jitter, no two neighbors are saved as one run.
        let delay = HOUR + Duration::from_secs(number * 37 % 600);
        match row {
            "messages" => drop(store.append(&message)?),
            "messages with ids" => drop(store.append(&message.clone().id(&key(number)))?),
            "delayed messages" => drop(store.append(&message.clone().delay(delay))?),
            "prepared transactions" => drop(store.prepare(&message)?),
            "running jobs" | "jobs that wait for a retry" => {
                store.append(&message)?;
                let jobs = cursor.poll(ONE, Duration::ZERO)?;
                let job = jobs.iter().next().ok_or("the job was not delivered")?;
                if row != "running jobs" {
                    cursor.nack(job.lease(), delay, None)?;
                }
            }
            _ => store.set_state(&key(number), Some(BODY))?,
        }
    }
    wait_indexed(&store)?;
    publish(row, "MiB", proc_number("/proc/self/status", "RssAnon:")? / 1024.0);
    Ok(store.close()?)
}
