//! The rate at which appends become durable on several slow disks. Requires root, loop devices and
//! the controller `blkio` of cgroup v1.

use std::fs::{self, File};
use std::os::linux::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{self, Command};

use spanlog::{Durability, Store};

use crate::device::device_number;
use crate::harness::{Figure, Outcome, Setup, per_second};
use crate::load::{body, message};

/// The rows.
pub const NAMES: [&str; 2] = ["disks_4_async", "disks_4_group"];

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
        let limit = format!("{} {DISK_RATE}", device_number(fs::metadata(dir)?.st_dev()));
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

fn run(command: &mut Command) -> Outcome<()> {
    if command.status()?.success() { Ok(()) } else { Err(format!("{command:?} failed").into()) }
}

/// Measures four disks, with one as the baseline. Returns nothing if the machine cannot limit them.
pub fn measure(setup: &Setup) -> Outcome<Vec<Figure>> {
    let disks = match SlowDisks::new(&setup.dir) {
        Ok(disks) => disks,
        Err(error) => {
            eprintln!("  not measured: cannot create slow disks: {error}");
            return Ok(Vec::new());
        }
    };
    let mut figures = Vec::new();
    for (name, durability) in NAMES.into_iter().zip([Durability::default(), Durability::Group]) {
        let one = durable_rate(setup, &disks.mounts[..1], durability)?;
        let value = durable_rate(setup, &disks.mounts, durability)?;
        figures.push(Figure { name, value, baseline: Some(one) });
    }
    Ok(figures)
}

/// Fills some segments on each disk. Returns the bytes per second until all are durable.
fn durable_rate(setup: &Setup, mounts: &[PathBuf], durability: Durability) -> Outcome<f64> {
    let segment_bytes = setup.sizes.segment_bytes.min(16 << 20);
    let turns = if durability == Durability::Group { 1 } else { setup.sizes.rounds as u64 };
    // The last segment stays a little short, so that no further one begins.
    let bytes = turns * mounts.len() as u64 * segment_bytes - (2 << 20);
    let root = setup.dir.join("root");
    let dirs: Vec<_> = mounts.iter().map(|mount| mount.join("log")).collect();
    let options = setup.sizes.options_without_keys().segment_size(segment_bytes).max_body(1 << 20);
    let options = dirs.iter().fold(options, |options, dir| options.directory(dir));
    let store = Store::open(&root, options.durability(durability))?;
    let body = body(BODY_BYTES);
    let batch: Vec<_> = (0..16).map(|_| message(0, &body)).collect();
    let mut written = 0;
    let runs_per_second = per_second(1, || {
        while store.append_batch(&batch)?.end.get() < bytes {
            written += 1;
        }
        Ok(store.flush()?)
    })?;
    store.close()?;
    dirs.iter().chain([&root]).try_for_each(fs::remove_dir_all)?;
    Ok(runs_per_second * ((written + 1) * batch.len() * BODY_BYTES) as f64)
}
