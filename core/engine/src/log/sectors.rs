//! Reads a segment around its bad sectors, and tells those from a disk that fails as a whole.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::Directories;
use crate::disk::{HEAD_BYTES, PAGE_BYTES, is_device_error};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::parse_segment_file;
use crate::files::segment::{Segment, is_mirror};
use crate::log::damage::overlap;
use crate::log::{LogState, Status};

/// The number of places at which a file is read to test its disk.
const SAMPLES: u64 = 8;

/// After so many bad bytes, a read that fails is no longer repeated sector by sector.
pub(super) const MAX_LOCATED_BYTES: u64 = 4 << 20;

/// Replaces the head of a record that lacks bytes in the copy. Its size is negative.
pub(crate) const SPOILED_HEAD: [u8; HEAD_BYTES] = *b"\xff\xff\xff\xffLEFT";

/// When reading is given up, with the error `Unresponsive`. Times are steady ones.
#[derive(Clone, Debug)]
pub(super) enum Limit {
    Never,
    After {
        bytes: u64,
        end_ms: i64,
    },
    /// Only after that time, so that a short-lived process completes something.
    Closing {
        status: Arc<Status>,
        end_ms: i64,
    },
}

/// The file of a segment. All ranges are offsets in it. No call waits for a disk that hangs.
#[derive(Clone, Debug)]
pub(crate) struct Sectors {
    directories: Arc<Directories>,
    pub(crate) segment: Arc<Segment>,
    /// What could not be read, in order. It is not tried again.
    pub(crate) bad: Vec<Range<u64>>,
    /// The bytes before this offset are read from the device, even if they are cached.
    pub(super) uncached_end: u64,
    pub(super) limit: Limit,
}

impl Sectors {
    pub(crate) fn new(directories: &Arc<Directories>, segment: &Arc<Segment>) -> Self {
        Self {
            directories: Arc::clone(directories),
            segment: Arc::clone(segment),
            bad: Vec::new(),
            uncached_end: 0,
            limit: Limit::Never,
        }
    }

    pub(super) fn bad_bytes(&self) -> u64 {
        self.bad.iter().map(|range| range.end - range.start).sum()
    }

    pub(crate) fn has_bad(&self, range: &Range<u64>) -> bool {
        let at = self.bad.partition_point(|bad| bad.end <= range.start);
        self.bad.get(at).is_some_and(|bad| overlap(bad, range))
    }

    /// Returns the bytes of `range`, with zeros for the bad sectors.
    ///
    /// # Errors
    /// Those that are not about single sectors.
    pub(crate) fn read(&mut self, range: Range<u64>) -> Result<Vec<u8>> {
        self.spend(range.end - range.start)?;
        // The system reads whole pages.
        let start = range.start / PAGE_BYTES * PAGE_BYTES;
        let end = range.end.next_multiple_of(PAGE_BYTES).min(self.segment.len_bytes());
        let mut bytes = Vec::new();
        if !self.has_bad(&range) {
            let error = match self.read_exactly(range.clone())? {
                Ok(bytes) => return Ok(bytes),
                Err(error) => error,
            };
            if !self.samples(self.segment.len_bytes()).any(|outcome| outcome.is_ok()) {
                return Err(error);
            }
            if self.bad_bytes() >= MAX_LOCATED_BYTES {
                self.add_bad(start..end);
            }
        }
        for at in (start..end).step_by(PAGE_BYTES as usize) {
            let sector = at..end.min(at + PAGE_BYTES);
            if !self.has_bad(&sector) {
                self.spend(0)?;
                match self.read_exactly(sector.clone())? {
                    Ok(read) => bytes.extend(read),
                    Err(_) => self.add_bad(sector.clone()),
                }
            }
            bytes.resize((sector.end - start) as usize, 0);
        }
        bytes.truncate((range.end - start) as usize);
        Ok(bytes.split_off((range.start - start) as usize))
    }

    /// Asks the device for the bad sectors again, and returns those that it can read now.
    ///
    /// # Errors
    /// Also if it then fails at any sample before `end`, so that the sectors are not to blame.
    /// The byte before `end` is one of them, and must not be in a hole.
    pub(super) fn retry(&mut self, end: u64) -> Result<Vec<(u64, Vec<u8>)>> {
        let mut recovered = Vec::new();
        // Backwards and without the cache, since pages that are read ahead fail together.
        for sector in self.bad.clone().into_iter().rev() {
            self.drop_cache()?;
            if let Ok(bytes) = self.read_exactly(sector.clone())? {
                self.bad.retain(|bad| *bad != sector);
                recovered.push((sector.start, bytes));
            }
        }
        if !self.bad.is_empty() {
            self.samples(end).try_for_each(|outcome| outcome.map(drop))?;
            if end > 0 {
                self.read_exactly(end - 1..end)??;
            }
        }
        Ok(recovered)
    }

    /// Returns true if the file has vanished or no sample of it can be read, although its directory
    /// works.
    pub(crate) fn is_dead(&self) -> bool {
        let Ok(bases) = list_bases(&self.directories, self.segment.directory()) else {
            return false;
        };
        let fresh = Self { bad: Vec::new(), ..self.clone() };
        let mut samples = fresh.samples(self.segment.len_bytes());
        let is_dead = !bases.contains(&self.segment.base()) && !is_mirror(&self.segment)
            || samples.all(|outcome| outcome.is_err_and(|error| is_device_error(&error)));
        is_dead && !self.segment.is_moved()
    }

    /// Returns true if the device itself returns the byte at `at`, which must not be in a hole.
    pub(super) fn device_has(&self, at: u64) -> bool {
        let uncached = Self { uncached_end: at + 1, ..self.clone() };
        matches!(uncached.read_exactly(at..at + 1), Ok(Ok(_)))
    }

    /// Fails unless the limit allows to read `len` more bytes.
    fn spend(&mut self, len: u64) -> Result<()> {
        let now_ms = self.directories.clock().steady_ms();
        let is_reached = match &mut self.limit {
            Limit::Never => false,
            Limit::After { bytes, end_ms } => {
                *bytes = bytes.saturating_sub(len);
                *bytes == 0 || now_ms >= *end_ms
            }
            Limit::Closing { status, end_ms } => now_ms >= *end_ms && status.is(LogState::Closing),
        };
        if is_reached {
            let error = Error::new(ErrorKind::Unresponsive, "the examination takes too long");
            return Err(error.at(self.segment.path()));
        }
        Ok(())
    }

    fn drop_cache(&self) -> Result<()> {
        let segment = Arc::clone(&self.segment);
        self.directories.drives().call_to_read(segment.directory(), move || {
            segment.unmap_if_unused();
            segment.open_as_it_is()?.drop_cache(0..segment.len_bytes());
            Ok(())
        })
    }

    fn add_bad(&mut self, range: Range<u64>) {
        let at = self.bad.partition_point(|bad| bad.start < range.start);
        self.bad.insert(at, range);
    }

    /// Reads sectors before `end` that are far apart, and not known to be bad.
    fn samples(&self, end: u64) -> impl Iterator<Item = Result<Vec<u8>>> {
        let places = (0..SAMPLES).map(move |number| end / SAMPLES * number).map(|at| at..at + 1);
        places.filter(|place| !self.has_bad(place)).map(|place| self.read_exactly(place)?)
    }

    /// The inner error is that of the device. Bytes that were cut off the file are zeros.
    fn read_exactly(&self, range: Range<u64>) -> Result<Result<Vec<u8>>> {
        let uncached_end = self.uncached_end;
        let segment = Arc::clone(&self.segment);
        self.directories.drives().call_to_read(segment.directory(), move || {
            let file = segment.open_as_it_is()?;
            let mut bytes = vec![0; (range.end - range.start) as usize];
            let start = range.start.min(file.len_bytes());
            let len = range.end.min(file.len_bytes()) - start;
            let middle = uncached_end.clamp(start, start + len);
            let (uncached, cached) = bytes[..len as usize].split_at_mut((middle - start) as usize);
            let mut outcome = Ok(());
            if !uncached.is_empty() {
                outcome = file.read_uncached(start, uncached);
            }
            if outcome.is_ok() && !cached.is_empty() {
                outcome = file.read_at(middle, cached);
            }
            match outcome {
                Err(error) if is_device_error(&error) => Ok(Err(error)),
                outcome => outcome.map(|()| Ok(bytes)),
            }
        })
    }
}

/// Returns the bases of the segments of which the directory `id` has a file.
///
/// # Errors
/// `Offline` if it is missing or hangs, or an error of its disk.
pub(crate) fn list_bases(directories: &Directories, id: u64) -> Result<BTreeSet<Position>> {
    let drives = directories.drives();
    let registry = directories.registry();
    let Some(row) = registry.find(id).filter(|row| !row.is_missing() && !drives.hangs(id)) else {
        return Err(Error::new(ErrorKind::Offline, "the directory is offline"));
    };
    let disk = drives.disk_of(id);
    let dir = row.path.clone();
    let entries = drives.call_to_read(id, move || disk.list(&dir))?;
    Ok(entries.iter().filter_map(|entry| parse_segment_file(&entry.name)).collect())
}
