//! RocketMQ's `checkpoint` file, from which RocketMQ determines where to start its recovery.

use std::path::Path;

use crate::base::bytes;
use crate::base::offsets::Position;
use crate::disk::Disk;
use crate::error::Result;
use crate::files::CHECKPOINT;

/// Length of the file in bytes.
const LEN: usize = 4096;
const LOG_TIME: usize = 0;
const QUEUE_TIME: usize = 8;
const INDEX_TIME: usize = 16;
const CONFIRMED: usize = 32;
const QUEUE_POSITION: usize = 40;

/// No broker has stored a message after this time, which is in the year 10889.
const MAX_TIME_MS: i64 = 1 << 48;

/// The file `checkpoint` in a store's root (`FORMAT.md`, section 6). Times are store times in
/// milliseconds; 0 means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RocketmqCheckpoint {
    /// Records up to this time are durable in the log.
    pub log_time_ms: i64,
    /// Records up to this time are in the consume queues.
    pub queue_time_ms: i64,
    /// Full key index files are durable up to this time.
    pub index_time_ms: i64,
    /// Position of the last record that is durable in the log.
    pub confirmed_position: i64,
    /// Position of the last record that is durable in all consume queues (RocketMQ 5.5 and later).
    pub queue_position: i64,
}

impl RocketmqCheckpoint {
    /// Reads the file in `root`. Missing and invalid values are 0.
    pub(crate) fn read(disk: &dyn Disk, root: &Path) -> Result<Self> {
        Ok(Self::decode(&disk.read(&root.join(CHECKPOINT))?.unwrap_or_default()))
    }

    /// Decodes the content of the file. Missing and invalid values are 0.
    #[must_use]
    pub fn decode(page: &[u8]) -> Self {
        let slot = |at| bytes::read_i64(page, at).filter(|&value| value > 0).unwrap_or(0);
        Self {
            log_time_ms: slot(LOG_TIME),
            queue_time_ms: slot(QUEUE_TIME),
            index_time_ms: slot(INDEX_TIME),
            confirmed_position: slot(CONFIRMED),
            queue_position: slot(QUEUE_POSITION),
        }
    }

    /// Corrects a corrupt time of the log, which would pass for the work of a broker. `last` is the
    /// position and the store time of the last record in the offset table.
    ///
    /// The file has no checksum, but spanlog writes the same time for the log and for the queues.
    /// A broker may raise only the first, so just one flipped bit counts as damage.
    pub(crate) fn correct_log_time(&mut self, last: (Position, i64)) {
        let (last_position, last_ms) = last;
        if self.log_time_ms == last_ms {
            return;
        }
        // This file is written after the table, so a crash can leave the previous one.
        let is_previous = self.queue_time_ms < last_ms
            && self.queue_position == self.confirmed_position
            && self.queue_position.unsigned_abs() < last_position.get();
        let is_own = self.queue_time_ms == last_ms || is_previous;
        let differing_bits = (self.log_time_ms ^ self.queue_time_ms).count_ones();
        if is_own && differing_bits == 1 || self.log_time_ms > MAX_TIME_MS {
            self.log_time_ms =
                if self.queue_time_ms > MAX_TIME_MS { 0 } else { self.queue_time_ms };
        }
    }

    /// Writes the file in `root`. `last` is the position and the store time of the last record that
    /// is durable in the log and in the consume queues. Index files are durable if their last entry
    /// is not later than `index_ms`.
    ///
    /// Without `index_ms`, the previous value is kept. Fields that spanlog does not use are never
    /// changed. After an error, the file is unchanged.
    pub(crate) fn write(
        disk: &dyn Disk,
        root: &Path,
        last: Option<(Position, i64)>,
        index_ms: Option<i64>,
    ) -> Result<()> {
        let path = root.join(CHECKPOINT);
        let mut page = disk.read(&path)?.unwrap_or_default();
        page.resize(LEN, 0);
        if let Some(time) = index_ms {
            bytes::put(&mut page, INDEX_TIME, &time.to_be_bytes());
        }
        let (begin, time) = last.unwrap_or((Position::ZERO, 0));
        let begin = i64::try_from(begin.get()).expect("a position fits 63 bits");
        bytes::put(&mut page, LOG_TIME, &time.to_be_bytes());
        bytes::put(&mut page, QUEUE_TIME, &time.to_be_bytes());
        bytes::put(&mut page, CONFIRMED, &begin.to_be_bytes());
        bytes::put(&mut page, QUEUE_POSITION, &begin.to_be_bytes());
        disk.replace(&path, &page)
    }
}
