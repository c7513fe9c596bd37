//! What it costs to be ready for a failing disk, and how long appends pause. Requires root and loop
//! devices.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use spanlog::{Options, Store};

use crate::harness::{alternate, microseconds, publish, run, size, warm_memory};
use crate::load::{burst_options, message};
use crate::protocol::{Outcome, random_body};

/// A file system on a loop device. Dropping it unmounts it.
struct Mount(PathBuf);

impl Mount {
    fn new(dir: PathBuf, kind: &str) -> Outcome<Self> {
        let image = dir.with_extension("image");
        File::create(&image)?.set_len(8 << 30)?;
        fs::create_dir(&dir)?;
        run(Command::new(format!("mkfs.{kind}")).arg("-q").arg(&image))?;
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&dir))?;
        fs::remove_file(image)?;
        Ok(Self(dir))
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        drop(run(Command::new("umount").arg("-l").arg(&self.0)));
    }
}

/// Measures ext4 and XFS.
pub fn measure(dir: &Path) -> Outcome<()> {
    let root = &dir.join("root");
    for kind in ["ext4", "xfs"] {
        let mount = |number| Mount::new(dir.join(format!("{kind}-{number}")), kind);
        let mounts = &[mount(0)?, mount(1)?];
        let times = alternate(&mut [1, 2], |&mut count| sample(root, &mounts[..count], append_us))?;
        publish("append with one disk, µs", kind, times[0][0]);
        publish("append with two disks, µs", kind, times[1][0]);
        let pauses = alternate(&mut [()], |()| sample(root, mounts, longest_pause_ms))?;
        publish("longest pause when the active disk freezes, ms", kind, pauses[0][0]);
        let [opening_ms, indexing_ms] = sample(root, mounts, new_root_ms)?;
        publish("first append with a new root, ms", kind, opening_ms);
        publish("indexing its older messages, ms", kind, indexing_ms);
    }
    Ok(())
}

/// Calls `work` with a new store, and deletes that afterwards.
fn sample<T>(root: &Path, mounts: &[Mount], work: fn(Store) -> Outcome<T>) -> Outcome<T> {
    let dirs: Vec<_> = mounts.iter().map(|mount| mount.0.join("log")).collect();
    warm_memory()?;
    let result = work(Store::open(root, dirs.iter().fold(burst_options(), Options::directory))?)?;
    dirs.iter().try_for_each(fs::remove_dir_all)?;
    fs::remove_dir_all(root)?;
    Ok(result)
}

/// Appends about 400 MB, and returns the time for each message.
fn fill(store: &Store) -> Outcome<f64> {
    let body = random_body(1024);
    let count = size(320_000, 1000);
    let start = Instant::now();
    for _ in 0..count {
        store.append(&message(0, &body, &[]))?;
    }
    Ok(microseconds(start.elapsed()) / f64::from(count))
}

fn append_us(store: Store) -> Outcome<[f64; 1]> {
    Ok([fill(&store)?])
}

fn longest_pause_ms(store: Store) -> Outcome<[f64; 1]> {
    let body = random_body(1024);
    let active = || -> Outcome<PathBuf> { Ok(store.segments()?.pop().ok_or("no segment")?.path) };
    fill(&store)?;
    let first = active()?;
    // Another process thaws the disk, in case this one hangs.
    let script = r#"fsfreeze -f "$0" && sleep 6 && fsfreeze -u "$0""#;
    let dir = first.parent().ok_or("no directory")?;
    let mut freezer = Command::new("sh").args(["-c", script]).arg(dir).spawn()?;
    let mut longest = Duration::ZERO;
    while active()? == first {
        let start = Instant::now();
        store.append(&message(0, &body, &[]))?;
        longest = longest.max(start.elapsed());
    }
    freezer.wait()?;
    Ok([microseconds(longest) / 1000.0])
}

fn new_root_ms(store: Store) -> Outcome<[f64; 2]> {
    for _ in 0..10 {
        fill(&store)?;
    }
    let dirs = store.disks()?.into_iter().map(|row| row.path);
    let options = dirs.fold(burst_options().adopt(true), Options::directory);
    store.close()?;
    fs::remove_dir_all(store.root())?;
    let start = Instant::now();
    let store = Store::open(store.root(), options)?;
    store.append(&message(0, b"", &[]))?;
    let opening = start.elapsed();
    store.wait_indexed()?;
    Ok([opening, start.elapsed() - opening].map(|time| microseconds(time) / 1000.0))
}
