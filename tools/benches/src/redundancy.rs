//! What mirrors and parities cost on six slow disks, and how fast a dead disk is read and rebuilt.
//! Requires root, loop devices and the controller `blkio` of cgroup v1.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{Advice, fadvise, syncfs};
use spanlog::config::{Redundancy, Role};
use spanlog::report::Protection;
use spanlog::{Options, Store};

use crate::harness::{alternate, microseconds, percentile, publish, size};
use crate::load::{message, read_all};
use crate::protocol::{Outcome, random_body};
use crate::slow_disks::{BODY_BYTES, SlowDisks, device_of, fill, folders_on, options_on, remove};

const DISKS: usize = 6;

/// The number of the disk that dies. It does not have the active segment.
const DEAD_DISK: usize = 2;

const SEGMENT_BYTES: u64 = 4 << 20;

/// The first one is the baseline of the others.
const COLUMNS: [Redundancy; 3] = [Redundancy::None, Redundancy::Mirror, Redundancy::Parity];

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// All parities are built once none was added for this long. The mover plans every second.
const QUIET_TIME: Duration = Duration::from_secs(3);

const REBUILD_TIMEOUT: Duration = Duration::from_secs(50);

/// A store with one value of the option. Only one of them exists at a time.
struct Subject<'a> {
    root: PathBuf,
    mounts: &'a [PathBuf],
    redundancy: Redundancy,
}

/// The result of sustained appends.
#[derive(Clone, Copy)]
struct Sustained {
    body_bytes: usize,
    /// In MB/s.
    rate: f64,
    /// The bytes that the devices have received for each byte of the bodies.
    amplification: f64,
}

/// Measures each value of the option `redundancy`.
pub fn measure(dir: &Path) -> Outcome<()> {
    let disks = SlowDisks::new(dir, DISKS)?;
    let mounts = &disks.mounts;
    let mut subjects =
        COLUMNS.map(|redundancy| Subject { root: dir.join("root"), mounts, redundancy });
    let latencies = alternate(&mut subjects, |subject| subject.durable_append_us())?;
    let mut baseline = None;
    for (subject, &[latency]) in subjects.iter().zip(&latencies) {
        let column = subject.redundancy.to_string();
        let figure = |row: &str, value: f64| publish(row, &column, value);
        figure("durable append, us", latency);
        figure("durable append, relative to none", latency / latencies[0][0]);

        let sustained = subject.sustained_appends()?;
        let plain = *baseline.get_or_insert(sustained);
        let allowed = plain.rate * plain.amplification / sustained.amplification;
        figure("sustained appends, MB/s", sustained.rate);
        figure("share of what the extra writes allow, %", 100.0 * sustained.rate / allowed);
        figure("device bytes per byte of the log", sustained.amplification);

        figure("uncached read, MB/s", subject.read_rate(sustained.body_bytes)?);
        if subject.redundancy != Redundancy::None {
            let lost_bytes = subject.destroy_disk()?;
            figure("the same without one disk, MB/s", subject.read_rate(sustained.body_bytes)?);
            figure("rebuild of that disk, MB/s", subject.rebuild_rate(lost_bytes)?);
        }
        remove(&subject.root, mounts)?;
    }
    Ok(())
}

impl Subject<'_> {
    fn options(&self) -> Options {
        options_on(self.mounts).segment_size(SEGMENT_BYTES).redundancy(self.redundancy).move_rate(0)
    }

    /// Returns the median latency in a new store, and deletes that afterwards.
    fn durable_append_us(&self) -> Outcome<[f64; 1]> {
        let store = Store::open(&self.root, self.options())?;
        let body = random_body(1024);
        let mut latencies = Vec::new();
        for _ in 0..size(500, 5) {
            let start = Instant::now();
            store.append_durable(&message(0, &body, &[]))?;
            latencies.push(microseconds(start.elapsed()));
        }
        store.close()?;
        remove(&self.root, self.mounts)?;
        Ok([percentile(&mut latencies, 0.5)])
    }

    /// Creates and fills the store that the other measurements use.
    fn sustained_appends(&self) -> Outcome<Sustained> {
        let store = Store::open(&self.root, self.options())?;
        let before = self.device_bytes()?;
        let start = Instant::now();
        // The last segment stays a little short, so that no further one begins.
        let body_bytes = fill(&store, size(42, 12) * SEGMENT_BYTES - (2 << 20))?;
        let mut end = Instant::now();
        if self.redundancy == Redundancy::Parity {
            // This wakes the mover, which may otherwise rest for as long as the appends have taken.
            store.set_role(self.mounts[0].join("log"), Role::ReadWrite)?;
            end = wait_for_parities(&store)?;
        }
        check_protection(&store, self.redundancy)?;
        store.close()?;
        let amplification = (self.device_bytes()? - before) as f64 / body_bytes as f64;
        let rate = megabytes_per_second(body_bytes as u64, end - start);
        Ok(Sustained { body_bytes, rate, amplification })
    }

    /// Flushes the file systems, and returns the bytes that their devices have received so far.
    fn device_bytes(&self) -> Outcome<u64> {
        let mut sectors = 0;
        for mount in self.mounts {
            syncfs(File::open(mount)?)?;
            let stat = fs::read_to_string(format!("/sys/dev/block/{}/stat", device_of(mount)?))?;
            let written = stat.split_whitespace().nth(6).ok_or("no count of written sectors")?;
            sectors += written.parse::<u64>()?;
        }
        Ok(sectors * 512)
    }

    /// Reads and verifies all messages, whose bodies must have `body_bytes`.
    fn read_rate(&self, body_bytes: usize) -> Outcome<f64> {
        let store = self.open_uncached()?;
        let start = Instant::now();
        let count = read_all(&store, 1, |stored| Ok(stored.decode_verified().map(drop)?))?;
        let elapsed = start.elapsed();
        assert_eq!(count, (body_bytes / BODY_BYTES) as u64, "messages are missing");
        store.close()?;
        Ok(megabytes_per_second(body_bytes as u64, elapsed))
    }

    /// Deletes the files of one disk, and returns the space that they took.
    fn destroy_disk(&self) -> Outcome<u64> {
        let mount = &self.mounts[DEAD_DISK];
        let mut bytes = 0;
        for path in files_on(mount)? {
            bytes += fs::metadata(path)?.blocks() * 512;
        }
        folders_on(mount).try_for_each(fs::remove_dir_all)?;
        Ok(bytes)
    }

    /// Removes the dead disk, and waits until the store is protected. This does not call
    /// `rebalance`, whose time would include moves that only even out the disks.
    fn rebuild_rate(&self, lost_bytes: u64) -> Outcome<f64> {
        let store = self.open_uncached()?;
        let start = Instant::now();
        store.remove_directory(self.mounts[DEAD_DISK].join("log"))?;
        while let Err(error) = check_protection(&store, self.redundancy) {
            if start.elapsed() > REBUILD_TIMEOUT {
                return Err(error);
            }
            thread::sleep(POLL_INTERVAL);
        }
        let elapsed = start.elapsed();
        store.close()?;
        Ok(megabytes_per_second(lost_bytes, elapsed))
    }

    fn open_uncached(&self) -> Outcome<Store> {
        for mount in self.mounts {
            syncfs(File::open(mount)?)?;
            for path in files_on(mount)? {
                fadvise(File::open(path)?, 0, None, Advice::DontNeed)?;
            }
        }
        Ok(Store::open(&self.root, self.options())?)
    }
}

/// Waits until parities no longer replace mirrors. Returns the time at which the last one did.
fn wait_for_parities(store: &Store) -> Outcome<Instant> {
    let mut changed = Instant::now();
    let mut files = store.inspect()?.files;
    while changed.elapsed() < QUIET_TIME {
        thread::sleep(POLL_INTERVAL);
        let current = store.inspect()?.files;
        if current.mirror_bytes != files.mirror_bytes {
            changed = Instant::now();
        }
        files = current;
    }
    if files.mirror_bytes >= files.log_bytes {
        return Err(format!("no parity has replaced mirrors: {files:?}").into());
    }
    Ok(changed)
}

/// Fails if a store with redundancy is not protected.
fn check_protection(store: &Store, redundancy: Redundancy) -> Outcome<()> {
    let report = store.inspect()?.redundancy;
    if redundancy == Redundancy::None || report.protection == Protection::Protected {
        return Ok(());
    }
    Err(format!("the store is not protected: {report:?}").into())
}

/// Returns the segments, mirrors and parities on a disk.
fn files_on(mount: &Path) -> Outcome<Vec<PathBuf>> {
    let mut files = Vec::new();
    for folder in folders_on(mount) {
        for entry in fs::read_dir(folder)? {
            files.push(entry?.path());
        }
    }
    files.retain(|path| path.is_file());
    Ok(files)
}

fn megabytes_per_second(bytes: u64, time: Duration) -> f64 {
    bytes as f64 / 1e6 / time.as_secs_f64()
}
