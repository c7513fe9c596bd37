//! Lets all disks work for a scan, which reads one segment at a time (`docs/design/damage.md`).
//!
//! The next segment of each disk is requested into the page cache, at the rate that completes it
//! when the scan arrives. So with N disks, each supplies an Nth of what the scan consumes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::disk::{Map, PAGE_BYTES};
use crate::files::segment::{Segment, SegmentList};

/// The requests ahead of one scan. They are only advice, and no error is reported.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// The device of each directory.
    devices: BTreeMap<u64, u64>,
    /// Nothing is requested from here on.
    end: Position,
    /// The number of segments after the current one that may be requested. It shrinks if the cache
    /// is too small for them.
    depth: usize,
    max_depth: usize,
    /// The segments that are being requested, by their bases.
    pending: BTreeMap<Position, Pending>,
}

#[derive(Debug)]
struct Pending {
    map: Arc<Map>,
    /// The bytes that are still to be requested.
    rest: Range<u64>,
}

impl ReadAhead {
    /// Returns the read-ahead for a log that is written up to `end`.
    pub(super) fn new(devices: BTreeMap<u64, u64>, end: Position) -> Self {
        let count = BTreeSet::from_iter(devices.values()).len();
        // The system reads ahead in the current file by itself.
        let depth = if count > 1 { count } else { 0 };
        Self { devices, end, depth, max_depth: depth, pending: BTreeMap::new() }
    }

    /// Selects the segments to request while the scan reads `current`.
    pub(super) fn enter(&mut self, segments: &SegmentList, current: &Segment) {
        // A disk that had to seek between two files would be slower.
        let mut busy = BTreeSet::new();
        match self.pending.remove(&current.base()) {
            Some(done) if done.map.cached_end(0..1) > 0 => {
                self.depth = self.max_depth.min(self.depth + 1);
            }
            Some(_) => self.depth /= 2,
            None => drop(busy.insert(self.devices.get(&current.directory()))),
        }
        let mut earlier = std::mem::take(&mut self.pending);
        if self.end <= current.end() {
            return;
        }
        for segment in segments.overlapping(current.end()..self.end).iter().take(self.depth) {
            if !busy.insert(self.devices.get(&segment.directory())) {
                continue;
            }
            let base = segment.base();
            let pending = earlier.remove(&base).or_else(|| {
                let rest = 0..self.end.min(segment.end()) - base;
                Some(Pending { map: segment.map_privately().ok()?, rest })
            });
            self.pending.extend(pending.map(|pending| (base, pending)));
        }
    }

    /// Makes the requests that are due while the scan reads `positions` of the current segment.
    pub(super) fn advance(&mut self, positions: Range<Position>) {
        let len = positions.end - positions.start;
        for (base, Pending { map, rest }) in &mut self.pending {
            let distance = base.since(positions.start).max(len);
            let share = (rest.end - rest.start) * len / distance;
            let end = rest.end.min((rest.start + share).next_multiple_of(PAGE_BYTES));
            map.request_exactly(rest.start..end);
            rest.start = end;
        }
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::disk::{Disk, MemDisk, OsDisk};
    use crate::files::segment::{Budget, SegmentLocation};

    const LEN: u64 = 48 * STEP;
    const STEP: u64 = 12 * PAGE_BYTES;

    /// Returns a log with a segment in each of these directories, of which each is a device.
    fn log(disk: Arc<dyn Disk>, dir: &Path, directories: &[u64]) -> (SegmentList, ReadAhead) {
        let budget = Budget::new(2);
        let mut segments = Vec::new();
        for (number, &directory) in (0_u64..).zip(directories) {
            let path = dir.join(number.to_string());
            let file = disk.create(dir, LEN).unwrap();
            file.link(&path).unwrap();
            let base = Position::new(number * LEN);
            let location = SegmentLocation { base, len: LEN, allocated: LEN, path, directory };
            segments.push(Arc::new(Segment::created(&disk, &budget, location, file)));
        }
        let devices = directories.iter().map(|&id| (id, id)).collect();
        let end = Position::new(segments.len() as u64 * LEN);
        (SegmentList::new(segments), ReadAhead::new(devices, end))
    }

    /// Returns the sum, over all steps of a scan, of the bytes that the busiest disk has to read.
    fn critical_bytes(directories: &[u64]) -> u64 {
        let (segments, mut ahead) = log(Arc::new(MemDisk::new()), Path::new("/"), directories);
        let mut requested = vec![0; directories.len()];
        let mut sum = 0;
        for (current, segment) in segments.segments().iter().enumerate() {
            ahead.enter(&segments, segment);
            for at in (0..LEN).step_by(STEP as usize) {
                ahead.advance(segment.base() + at..segment.base() + at + STEP);
                let mut ends = vec![(current, requested[current].max(at + STEP))];
                for (base, pending) in &ahead.pending {
                    ends.push(((base.get() / LEN) as usize, pending.rest.start));
                }
                let mut loads = BTreeMap::new();
                for (number, end) in ends {
                    let bytes = end - std::mem::replace(&mut requested[number], end);
                    if bytes > 0 {
                        let other = loads.insert(directories[number], bytes);
                        assert_eq!(other, None, "a disk reads one file at a time");
                    }
                }
                sum += loads.into_values().max().unwrap_or(0);
            }
        }
        assert!(requested.iter().all(|&bytes| bytes == LEN));
        sum
    }

    #[test]
    fn four_disks_supply_a_scan_almost_four_times_as_fast() {
        let speedup = (64 * LEN) as f64 / critical_bytes(&[0, 1, 2, 3].repeat(16)) as f64;
        assert!(speedup >= 3.5, "{speedup}");
    }

    #[test]
    fn consecutive_segments_of_one_disk_are_read_in_turn() {
        assert_eq!(critical_bytes(&[0; 4]), 4 * LEN);
        assert!(critical_bytes(&[0, 0, 0, 0, 1, 1, 1, 1, 2, 2, 0, 2]) < 12 * LEN);
    }

    #[test]
    fn requests_end_if_the_cache_does_not_keep_them() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(OsDisk::new());
        let (segments, mut ahead) = log(disk, dir.path(), &[0, 1, 2, 3].repeat(2));
        // Nothing has read these files, so none of their pages is cached.
        for segment in &segments.segments()[..4] {
            ahead.enter(&segments, segment);
        }
        assert!(ahead.pending.is_empty());
    }
}
