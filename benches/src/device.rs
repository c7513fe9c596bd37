//! Bytes that are written to the block device for each durable append.

use std::fs;
use std::os::linux::fs::MetadataExt;
use std::path::{Path, PathBuf};

use spanlog::Store;

use crate::harness::{Figure, Outcome, Setup, median};
use crate::load::{body, message, store};

/// The kernel counts sectors of this size, whatever the device's own sector size is.
const SECTOR_BYTES: u64 = 512;

/// Measures durable appends of 1 KiB after the first 160 MiB of a segment, because small flushes
/// are most expensive where the page cache uses large folios. The result includes the store's
/// checkpoints, and writes of other programs to the same device.
pub fn measure(setup: &Setup) -> Outcome<Vec<Figure>> {
    let body = body(1024);
    let store = store(&setup.dir.join("store"), setup.sizes.durable_options())?;
    fill(&store, setup.sizes.fill_bytes, &body)?;
    // Flush the data of earlier benchmarks, which would be counted otherwise.
    std::process::Command::new("sync").status()?;
    let counter = Counter::for_dir(&setup.dir)?;
    eprintln!("  {}", counter.name());
    let mut samples = Vec::new();
    for _ in 0..setup.sizes.rounds {
        let before = counter.bytes()?;
        for number in 0..setup.sizes.durable {
            store.append_durable(&message((number % 8) as u32, &body))?;
        }
        samples.push((counter.bytes()? - before) as f64 / setup.sizes.durable as f64);
    }
    let value = median(&mut samples);
    Ok(vec![Figure { name: "device_bytes_per_durable_1k", value, baseline: None }])
}

fn fill(store: &Store, bytes: u64, body: &[u8]) -> Outcome<()> {
    let batch: Vec<_> = (0..100).map(|_| message(0, body)).collect();
    while store.watermarks()?.appended.get() < bytes {
        store.append_batch(&batch)?;
    }
    Ok(())
}

/// Formats the number of a device as `major:minor`.
pub fn device_number(device: u64) -> String {
    let major = device >> 8 & 0xFFF;
    let minor = device & 0xFF | device >> 12 & 0xFFF00;
    format!("{major}:{minor}")
}

/// The source of the number of written bytes.
enum Counter {
    /// The statistics of the block device.
    Device(PathBuf),
    /// The statistics of this process, if the device is not known.
    Process,
}

impl Counter {
    fn for_dir(dir: &Path) -> Outcome<Self> {
        let number = device_number(fs::metadata(dir)?.st_dev());
        let path = PathBuf::from(format!("/sys/dev/block/{number}/stat"));
        Ok(if path.exists() { Self::Device(path) } else { Self::Process })
    }

    fn name(&self) -> String {
        match self {
            Self::Device(path) => format!("counted by the device: {}", path.display()),
            Self::Process => "no device found; counted by /proc/self/io".into(),
        }
    }

    fn bytes(&self) -> Outcome<u64> {
        match self {
            // The seventh number is the number of written sectors.
            Self::Device(path) => {
                let text = fs::read_to_string(path)?;
                let sectors =
                    text.split_whitespace().nth(6).ok_or("missing number of written sectors")?;
                Ok(sectors.parse::<u64>()? * SECTOR_BYTES)
            }
            Self::Process => {
                let text = fs::read_to_string("/proc/self/io")?;
                let line = text.lines().find_map(|line| line.strip_prefix("write_bytes: "));
                Ok(line.ok_or("no write_bytes line")?.trim().parse()?)
            }
        }
    }
}
