//! Reopening a store of 4 GiB after a kill and after a clean close, and its memory usage.

use std::fs;
use std::path::Path;
use std::time::Instant;

use spanlog::{Options, Store, Stored};

use crate::child::{first_line, start_child};
use crate::harness::{Figure, Outcome, Setup, median};
use crate::load::{QUEUES, append, body, store};
use crate::read::read_queue;
use crate::sizes::Sizes;

/// Messages that are appended between two checks of the log's size.
const CHUNK: u64 = 10_000;

/// In each round, a child process builds a store and is killed while it appends. The store is
/// opened, closed and opened again. All files are in the page cache.
pub fn measure(setup: &Setup) -> Outcome<Vec<Figure>> {
    let root = setup.dir.join("store");
    let mut killed = Vec::new();
    let mut clean = Vec::new();
    let mut anonymous = 0.0;
    for round in 0..setup.sizes.rounds {
        if root.exists() {
            fs::remove_dir_all(&root)?;
        }
        setup.warm(setup.sizes.store_bytes)?;
        build_and_kill(&root)?;
        killed.push(seconds_to_open(&root, false)?);
        clean.push(seconds_to_open(&root, true)?);
        eprintln!("  round {}: {:.3} | {:.4}", round + 1, killed[round], clean[round]);
    }
    anonymous += read_in_child(&root)?;
    Ok(vec![
        Figure { name: "reopen_killed_4g", value: median(&mut killed), baseline: None },
        Figure { name: "reopen_clean_4g", value: median(&mut clean), baseline: None },
        Figure { name: "anonymous_mib", value: anonymous, baseline: None },
    ])
}

/// Returns the seconds until the store is open. Then the log was scanned, the queues are complete,
/// and appends are possible.
fn seconds_to_open(root: &Path, clean: bool) -> Outcome<f64> {
    let start = Instant::now();
    let store = Store::open(root, Options::new())?;
    let seconds = start.elapsed().as_secs_f64();
    assert_eq!(store.recovery().was_clean, clean, "unexpected shutdown state");
    if !clean {
        eprintln!("  {} records were scanned", store.recovery().records);
    }
    store.close()?;
    Ok(seconds)
}

fn build_and_kill(root: &Path) -> Outcome<()> {
    let mut child = start_child("build", root)?;
    let line = first_line(&mut child)?;
    child.kill()?;
    child.wait()?;
    if line == "built" { Ok(()) } else { Err("cannot build the store".into()) }
}

fn read_in_child(root: &Path) -> Outcome<f64> {
    let mut child = start_child("read", root)?;
    let line = first_line(&mut child)?;
    child.wait()?;
    Ok(line.parse()?)
}

/// Appends until the log is large enough, prints a line, and continues until the process is killed.
pub fn build(root: &Path) -> Outcome<()> {
    let sizes = Sizes::from_environment();
    let store = store(root, sizes.options())?;
    let body = body(1024);
    while store.watermarks()?.appended.get() < sizes.store_bytes {
        append(&store, CHUNK, &body)?;
    }
    println!("built");
    loop {
        append(&store, 1, &body)?;
    }
}

/// Reads every message, and prints the highest usage of anonymous memory in MiB.
pub fn read(root: &Path) -> Outcome<()> {
    let store = Store::open(root, Options::new())?;
    let mut peak = anonymous_mib()?;
    for queue in 0..QUEUES {
        read_queue(&store, queue, verify)?;
        peak = peak.max(anonymous_mib()?);
    }
    println!("{peak}");
    Ok(())
}

fn verify(stored: Stored<'_>) -> Outcome<()> {
    stored.decode_verified()?;
    Ok(())
}

/// Returns the anonymous memory of this process.
fn anonymous_mib() -> Outcome<f64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let number = line.and_then(|rest| rest.trim().strip_suffix(" kB")).ok_or("no RssAnon line")?;
    Ok(number.trim().parse::<f64>()? / 1024.0)
}
