//! Throttled disks, and stores on them. Requires root, loop devices and the controller `blkio` of
//! cgroup v1.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{self, Command};

use rustix::fs::{major, minor};
use spanlog::{Options, Store};

use crate::harness::run;
use crate::load::{message, options};
use crate::protocol::{Outcome, random_body};

/// The speed of each disk, in bytes per second.
const DISK_RATE: u64 = 20_000_000;

const CONTROLLER: &str = "/sys/fs/cgroup/blkio";

/// The length of a message. A batch has 16.
pub const BODY_BYTES: usize = 64 << 10;

/// File systems whose speed is limited for this process. Dropping them undoes everything.
pub struct SlowDisks {
    group: PathBuf,
    /// The group to which the process returns.
    home: PathBuf,
    /// The mount points.
    pub mounts: Vec<PathBuf>,
}

impl SlowDisks {
    /// Mounts `count` file systems in `dir`.
    pub fn new(dir: &Path, count: usize) -> Outcome<Self> {
        Self::create(dir, count).map_err(|error| format!("cannot limit disks: {error}").into())
    }

    fn create(dir: &Path, count: usize) -> Outcome<Self> {
        let groups = fs::read_to_string("/proc/self/cgroup")?;
        let home = groups.lines().find_map(|line| line.split_once(":blkio:"));
        let home = PathBuf::from(format!("{CONTROLLER}{}", home.ok_or("no cgroup v1")?.1));
        let group = Path::new(CONTROLLER).join(format!("spanlog-{}", process::id()));
        fs::create_dir(&group)?;
        let mut disks = Self { group, home, mounts: Vec::new() };
        for number in 0..count {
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
        let limit = format!("{} {DISK_RATE}", device_of(dir)?);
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

/// Returns the device that has `path`, as `major:minor`.
pub fn device_of(path: &Path) -> Outcome<String> {
    let device = fs::metadata(path)?.dev();
    Ok(format!("{}:{}", major(device), minor(device)))
}

/// Returns the options of a store with a directory on each of the `mounts`.
pub fn options_on(mounts: &[PathBuf]) -> Options {
    let options = options().key_index(false).max_body(1 << 19);
    mounts.iter().fold(options, |options, mount| options.directory(mount.join("log")))
}

/// Appends until the log has `bytes`, and flushes it. Returns the bytes of the bodies.
pub fn fill(store: &Store, bytes: u64) -> Outcome<usize> {
    let body = random_body(BODY_BYTES);
    let batch = vec![message(0, &body, &[]); 16];
    let mut batches = 1;
    while store.append_many(&batch)?.end.get() < bytes {
        batches += 1;
    }
    store.flush()?;
    Ok(batches * batch.len() * BODY_BYTES)
}

/// Returns the folders that a store has on a disk: that of its segments, and that of its mirrors
/// and parities.
pub fn folders_on(mount: &Path) -> impl Iterator<Item = PathBuf> {
    ["log", "log.mirror"].map(|name| mount.join(name)).into_iter().filter(|path| path.exists())
}

/// Deletes a closed store.
pub fn remove(root: &Path, mounts: &[PathBuf]) -> Outcome<()> {
    for mount in mounts {
        folders_on(mount).try_for_each(fs::remove_dir_all)?;
    }
    Ok(fs::remove_dir_all(root)?)
}
