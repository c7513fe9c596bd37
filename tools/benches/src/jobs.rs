//! Jobs: messages that are put, taken, verified and acknowledged.

use std::fs;
use std::hint::black_box;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use memmap2::MmapMut;
use spanlog::internal::record::checksum;
use spanlog::{Cursor, CursorOptions, Message, Options, ReadLimits, Store};

use crate::harness::size;
use crate::load::{ONE, prefaulted_mapping, record, wait_indexed};
use crate::protocol::{Outcome, Peer, STEP};

const TOPIC: &str = "jobs";

/// The length of a job's body.
pub const BODY_BYTES: usize = 128;

/// A store with a cursor.
pub struct Jobs {
    cursor: Cursor,
    store: Store,
    /// The jobs that are put and taken at a time. They are acknowledged singly.
    batch: usize,
}

impl Jobs {
    /// Opens the store and its cursor.
    pub fn open(dir: &Path, options: Options, batch: usize) -> Outcome<Self> {
        let store = Store::open(dir, options)?;
        let cursor = store.cursor(TOPIC, "workers", CursorOptions::new())?;
        Ok(Self { cursor, store, batch })
    }

    /// Processes at least `count` jobs, and returns their number.
    pub fn process(&self, body: &[u8], count: u64) -> Outcome<u64> {
        let jobs = vec![Message::new(TOPIC, 0, body); self.batch];
        let limits = ReadLimits::new().max_messages(self.batch);
        let mut done = 0;
        while done < count {
            match &jobs[..] {
                [job] => self.store.append(job)?,
                jobs => self.store.append_many(jobs)?,
            };
            for job in self.cursor.poll(limits, Duration::MAX)?.iter() {
                job.decode_verified()?;
                self.cursor.ack(job.lease())?;
                done += 1;
            }
        }
        Ok(done)
    }

    /// Adds `count` jobs that wait for a retry in about an hour.
    pub fn add_pending(&self, count: u64) -> Outcome<()> {
        for number in 0..count {
            self.store.append(&Message::new(TOPIC, 0, &[7; BODY_BYTES]))?;
            // With jitter, no two neighbors are saved as one run.
            let delay = Duration::from_secs(3600 + number * 37 % 600);
            for job in self.cursor.poll(ONE, Duration::MAX)?.iter() {
                self.cursor.nack(job.lease(), delay, None)?;
            }
        }
        wait_indexed(&self.store)
    }
}

impl Peer for Jobs {
    fn write(&mut self, body: &[u8]) -> Outcome<u64> {
        self.process(body, 64)
    }

    fn wait_indexed(&mut self) -> Outcome<()> {
        wait_indexed(&self.store)
    }
}

/// The least that a job costs: the copies, checksums and locks, in a prefaulted mapping.
pub struct Floor {
    file: Mutex<MmapMut>,
    record: Vec<u8>,
    end: usize,
}

impl Floor {
    /// Creates the file in a new directory.
    pub fn create(dir: &Path) -> Outcome<Self> {
        fs::create_dir_all(dir)?;
        let file = Mutex::new(prefaulted_mapping(&dir.join("log"), size(64 << 20, 1 << 20))?);
        Ok(Self { file, record: record(&Message::new(TOPIC, 0, &[7; BODY_BYTES]))?, end: 0 })
    }

    /// Writes `bytes` and their checksum under the lock, and returns their position.
    fn save(file: &Mutex<MmapMut>, end: &mut usize, bytes: &[u8]) -> usize {
        let sum = checksum(bytes).to_be_bytes();
        let mut file = file.lock().expect("no thread has panicked");
        let len = bytes.len() + sum.len();
        let start = if *end + len > file.len() { 0 } else { *end };
        *end = start + len;
        file[start..][..bytes.len()].copy_from_slice(bytes);
        file[start + bytes.len()..*end].copy_from_slice(&sum);
        start
    }
}

impl Peer for Floor {
    fn write(&mut self, body: &[u8]) -> Outcome<u64> {
        let Self { file, record, end } = self;
        let change = [0; 12];
        for _ in 0..STEP {
            black_box(checksum(black_box(body)));
            let start = Self::save(file, end, record);
            Self::save(file, end, black_box(&change));
            let log = file.get_mut().expect("no thread has panicked");
            black_box(checksum(&log[start..][..record.len()]));
            Self::save(file, end, black_box(&change));
        }
        Ok(STEP)
    }
}
