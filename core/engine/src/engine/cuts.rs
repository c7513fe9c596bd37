//! Tells the remains of a crash, which a cut has to hide, from segments of the log that another
//! program has put into the same directory since (`docs/design/damage.md`).

use std::ops::Range;

use crate::base::offsets::Position;
use crate::directory::{Directories, Registry, exempt_from_cut};
use crate::disk::Access;
use crate::error::Result;
use crate::files::segment::{RecordBuffer, Segment, SegmentList, SegmentLocation};
use crate::index::membership::{Indexes, Membership};
use crate::record::{Content, MessageView};

/// What a store knows of its log without the files that are hidden.
#[derive(Debug)]
pub(crate) struct KnownLog<'a> {
    pub(crate) directories: &'a Directories,
    pub(crate) segments: &'a SegmentList,
    /// From its start to the end of the records that are known to be durable.
    pub(crate) durable: Range<Position>,
    pub(crate) indexes: Indexes<'a>,
}

impl KnownLog<'_> {
    /// Exempts a hidden file from its cut if it is a segment that the log lacks. Returns true if it
    /// is. Requires: the file is not marked as failed.
    pub(crate) fn claim(&mut self, found: &SegmentLocation) -> Result<bool> {
        let registry = self.directories.registry();
        if found.len != registry.segment_len || !self.lacks(&registry, found.base) {
            return Ok(false);
        }
        // The logs have diverged before this segment, so its first record decides.
        let Some(bytes) = self.first_record(found.clone())? else { return Ok(false) };
        let first = MessageView::parse(&bytes).expect("the record is valid");
        let is_expected = self.segments.from(found.base).is_some() || found.base < self.durable.end;
        let belongs = match self.indexes.membership(&first)? {
            Membership::Proven => true,
            Membership::Refuted => false,
            _ if !registry.missing_with(found.base).is_empty() => false,
            Membership::Unknown if !is_expected => false,
            Membership::Unknown | Membership::Likely => {
                self.is_dated_after_cut(&registry, found, first.store_ms())?
            }
        };
        if belongs {
            exempt_from_cut(self.directories, found);
        }
        Ok(belongs)
    }

    /// Returns true if the log has no segment at `base`, and has not continued without one.
    fn lacks(&self, registry: &Registry, base: Position) -> bool {
        let mut abandoned = registry.lost.iter().chain(&registry.doubtful);
        self.durable.start <= base
            && self.segments.find(base).is_none()
            && !registry.is_bridged(base)
            && !abandoned.any(|range| range.contains(&base.get()))
    }

    fn is_dated_after_cut(
        &self,
        registry: &Registry,
        found: &SegmentLocation,
        store_ms: i64,
    ) -> Result<bool> {
        let mut latest_ms = self.directories.clock().now_ms();
        if let Some(next) = self.segments.from(found.base)
            && let Some(bytes) = self.first_record(location_of(next))?
        {
            latest_ms = MessageView::parse(&bytes).expect("the record is valid").store_ms();
        }
        // The number of a cut is at least its time.
        let cut_number = registry.find(found.directory).map_or(0, |row| row.cut_number);
        // The remains of the crash seem new if the clock was set back, but then too new.
        Ok((1..store_ms.unsigned_abs()).contains(&cut_number) && store_ms <= latest_ms)
    }

    /// Returns the bytes of the first record of a file, if that is valid.
    fn first_record(&self, found: SegmentLocation) -> Result<Option<Vec<u8>>> {
        // The directory may not be identified yet.
        let disk = self.directories.unmonitored_disk();
        self.directories.drives().call(found.directory, move || {
            let map = disk.open(&found.path, Access::Read)?.map(Access::Read)?;
            match RecordBuffer::default().classify(&map, 0..found.len, found.base.get())? {
                Content::Record(view) => Ok(Some(view.bytes().to_vec())),
                _ => Ok(None),
            }
        })
    }
}

fn location_of(segment: &Segment) -> SegmentLocation {
    SegmentLocation {
        base: segment.base(),
        len: segment.len_bytes(),
        allocated: segment.allocated_bytes(),
        path: segment.path().to_owned(),
        directory: segment.directory(),
    }
}
