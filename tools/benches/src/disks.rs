//! The rate at which appends become durable on several slow disks, and at which a whole log is
//! read. Requires root, loop devices and the controller `blkio` of cgroup v1.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Instant;

use rustix::fs::{Advice, fadvise};
use spanlog::repair::Verification;
use spanlog::{Durability, Store};

use crate::harness::{publish, size};
use crate::protocol::Outcome;
use crate::slow_disks::{SlowDisks, fill, options_on, remove};

const DISKS: usize = 4;

/// Measures one, two and four disks.
pub fn measure(dir: &Path) -> Outcome<()> {
    let disks = SlowDisks::new(dir, DISKS)?;
    for count in [1, 2, DISKS] {
        let mounts = &disks.mounts[..count];
        let row = count.to_string();
        let segments = size(4, 1) * count as u64;
        let asynchronous = seconds_per_byte(dir, mounts, Durability::default(), segments)?;
        publish(&row, "async, s per GB", asynchronous * 1e9);
        let group = seconds_per_byte(dir, mounts, Durability::Group, size(3, 1))?;
        publish(&row, "group, s per GB", group * 1e9);
        scans(dir, mounts, &row)?;
    }
    Ok(())
}

/// Measures a verification and a rebuild of the queues, of a log that is not cached.
fn scans(dir: &Path, mounts: &[PathBuf], row: &str) -> Outcome<()> {
    let root = dir.join("root");
    let segments = size(16, 2) * mounts.len() as u64;
    let options = options_on(mounts).segment_size(size(8 << 20, 2 << 20));
    let store = Store::open(&root, options.clone())?;
    let gigabytes = fill(&store, segments * options.segment_size - (1 << 20))? as f64 / 1e9;
    let files = store.segments()?;
    store.close()?;
    let measure = |column: &str, work: &dyn Fn() -> Outcome<()>| -> Outcome<()> {
        for file in &files {
            fadvise(File::open(&file.path)?, 0, None, Advice::DontNeed)?;
        }
        let start = Instant::now();
        work()?;
        publish(row, column, start.elapsed().as_secs_f64() / gigabytes);
        Ok(())
    };
    measure("verify, s per GB", &|| Ok(Verification::new(&root, &options)?.run()?))?;
    fs::remove_dir_all(root.join("consumequeue"))?;
    measure("rebuild, s per GB", &|| Ok(Store::open(&root, options.clone())?.close()?))?;
    remove(&root, mounts)
}

/// Fills some segments, and measures the time until they are durable.
fn seconds_per_byte(
    dir: &Path,
    mounts: &[PathBuf],
    durability: Durability,
    segments: u64,
) -> Outcome<f64> {
    let segment_bytes = size(16 << 20, 4 << 20);
    // The last segment stays a little short, so that no further one begins.
    let bytes = segments * segment_bytes - (2 << 20);
    let root = dir.join("root");
    let options = options_on(mounts).segment_size(segment_bytes).durability(durability);
    let store = Store::open(&root, options)?;
    let start = Instant::now();
    let written = fill(&store, bytes)?;
    let elapsed = start.elapsed();
    store.close()?;
    remove(&root, mounts)?;
    Ok(elapsed.as_secs_f64() / written as f64)
}
