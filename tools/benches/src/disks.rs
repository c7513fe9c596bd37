//! The rate at which appends become durable on several slow disks, and at which a whole log is
//! read. Requires root, loop devices and the controller `blkio` of cgroup v1.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::time::Instant;

use rustix::fs::{Advice, fadvise, major, minor};
use spanlog::repair::Verification;
use spanlog::{Durability, Options, Store};

use crate::harness::{publish, run, size};
use crate::load::{message, options};
use crate::protocol::{Outcome, random_body};

const DISKS: usize = 4;

/// The speed of each disk, in bytes per second.
const DISK_RATE: u64 = 20_000_000;

const CONTROLLER: &str = "/sys/fs/cgroup/blkio";

/// The length of a message. A batch has 16.
const BODY_BYTES: usize = 64 << 10;

/// File systems whose speed is limited for this process. Dropping them undoes everything.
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
        fs::write(self.group.join("blkio.throttle.read_bps_device"), &limit)?;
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

fn options_on(mounts: &[PathBuf]) -> Options {
    let options = options().key_index(false).max_body(1 << 19);
    mounts.iter().fold(options, |options, mount| options.directory(mount.join("log")))
}

/// Appends until the log has `bytes`, and flushes it. Returns the bytes of the bodies.
fn fill(store: &Store, bytes: u64) -> Outcome<usize> {
    let body = random_body(BODY_BYTES);
    let batch = vec![message(0, &body, &[]); 16];
    let mut batches = 1;
    while store.append_many(&batch)?.end.get() < bytes {
        batches += 1;
    }
    store.flush()?;
    Ok(batches * batch.len() * BODY_BYTES)
}

fn remove(root: &Path, mounts: &[PathBuf]) -> Outcome<()> {
    for mount in mounts {
        fs::remove_dir_all(mount.join("log"))?;
    }
    Ok(fs::remove_dir_all(root)?)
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
