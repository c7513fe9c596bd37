//! The rate at which appends become durable on several slow disks. Requires root, loop devices and
//! the controller `blkio` of cgroup v1.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::time::Instant;

use rustix::fs::{major, minor};
use spanlog::{Durability, Store};

use crate::harness::{publish, run, size};
use crate::load::{message, options};
use crate::protocol::{Outcome, random_body};

const DISKS: usize = 4;

/// The speed of each disk, in bytes per second.
const DISK_RATE: u64 = 20_000_000;

const CONTROLLER: &str = "/sys/fs/cgroup/blkio";

/// The length of a message. A batch has 16.
const BODY_BYTES: usize = 64 << 10;

/// File systems whose writes are limited for this process. Dropping them undoes everything.
struct SlowDisks {
    group: PathBuf,
    /// The group to which the process returns.
    home: PathBuf,
    mounts: Vec<PathBuf>,
}

impl SlowDisks {
    fn new(dir: &Path) -> Outcome<Self> {
        let groups = fs::read_to_string("/proc/self/cgroup")?;
        let home = groups.lines().find_map(|line| line.split_once(":blkio:"));
        let home = PathBuf::from(format!("{CONTROLLER}{}", home.ok_or("no cgroup v1")?.1));
        let group = Path::new(CONTROLLER).join(format!("spanlog-{}", process::id()));
        fs::create_dir(&group)?;
        let mut disks = Self { group, home, mounts: Vec::new() };
        for number in 0..DISKS {
            disks.mount(&dir.join(format!("disk-{number}")))?;
        }
        fs::write(disks.group.join("cgroup.procs"), process::id().to_string())?;
        Ok(disks)
    }

    fn mount(&mut self, dir: &Path) -> Outcome<()> {
        let image = dir.with_extension("image");
        File::create(&image)?.set_len(1 << 30)?;
        fs::create_dir(dir)?;
        run(Command::new("mkfs.ext4").arg("-q").arg(&image))?;
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(dir))?;
        self.mounts.push(dir.to_owned());
        let device = fs::metadata(dir)?.dev();
        let limit = format!("{}:{} {DISK_RATE}", major(device), minor(device));
        Ok(fs::write(self.group.join("blkio.throttle.write_bps_device"), limit)?)
    }
}

impl Drop for SlowDisks {
    fn drop(&mut self) {
        drop(fs::write(self.home.join("cgroup.procs"), process::id().to_string()));
        drop(fs::remove_dir(&self.group));
        for dir in &self.mounts {
            drop(run(Command::new("umount").arg("-l").arg(dir)));
        }
    }
}

/// Measures one, two and four disks.
pub fn measure(dir: &Path) -> Outcome<()> {
    let disks = SlowDisks::new(dir).map_err(|error| format!("cannot limit disks: {error}"))?;
    for count in [1, 2, DISKS] {
        let mounts = &disks.mounts[..count];
        let row = count.to_string();
        let segments = size(4, 1) * count as u64;
        let asynchronous = seconds_per_byte(dir, mounts, Durability::default(), segments)?;
        publish(&row, "async, s per GB", asynchronous * 1e9);
        let group = seconds_per_byte(dir, mounts, Durability::Group, size(3, 1))?;
        publish(&row, "group, s per GB", group * 1e9);
    }
    Ok(())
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
    let dirs: Vec<_> = mounts.iter().map(|mount| mount.join("log")).collect();
    let options = options().key_index(false).segment_size(segment_bytes).max_body(1 << 20);
    let options = dirs.iter().fold(options, |options, dir| options.directory(dir));
    let store = Store::open(&root, options.durability(durability))?;
    let body = random_body(BODY_BYTES);
    let batch = vec![message(0, &body, &[]); 16];
    let start = Instant::now();
    let mut batches = 1;
    while store.append_many(&batch)?.end.get() < bytes {
        batches += 1;
    }
    store.flush()?;
    let elapsed = start.elapsed();
    store.close()?;
    dirs.iter().chain([&root]).try_for_each(fs::remove_dir_all)?;
    Ok(elapsed.as_secs_f64() / (batches * batch.len() * BODY_BYTES) as f64)
}
