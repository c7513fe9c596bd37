//! [`Readable`]: what is left of a file with unreadable sectors, and whether that is enough.
//!
//! Such a sector may work again. So it is only given up if that loses no change
//! (`docs/design/damage.md`).

use std::ops::Range;
use std::path::Path;

use spanlog_engine::base::bytes::{put, read_i64};
use spanlog_engine::base::ranges::{intersection, joined, without};
use spanlog_engine::disk::Disk;
use spanlog_engine::error::Result;

use crate::journal::content::Content;
use crate::journal::format::{HEADER_BYTES, Moment};
use crate::journal::source::Source;

#[derive(Debug)]
pub(super) struct Readable {
    /// The whole file, with zeros in place of those sectors.
    pub bytes: Vec<u8>,
    /// Their offsets, in order.
    pub bad: Vec<Range<u64>>,
}

impl Readable {
    /// Returns `None` if the file does not exist.
    pub fn of(disk: &dyn Disk, path: &Path) -> Result<Option<Self>> {
        let Some(mut source) = Source::open(disk, path)? else { return Ok(None) };
        let whole = 0..source.len_bytes();
        let mut bytes = vec![0; whole.end as usize];
        let mut read = Vec::new();
        source.visit_readable(whole.clone(), 0, |at, part| {
            put(&mut bytes, at as usize, part);
            read.push(at..at + part.len() as u64);
        })?;
        Ok(Some(Self { bytes, bad: without(&[whole], &joined(read)) }))
    }

    /// Returns true if no sector can be read.
    pub fn is_empty(&self) -> bool {
        self.bad.first() == Some(&(0..self.bytes.len() as u64))
    }

    /// Returns true if the unreadable sectors may have changes whose absence nothing would show.
    /// `was_closed` means that both halves have the same map.
    pub fn may_hide_changes(&self, end: Moment, was_closed: bool) -> Result<bool> {
        let mut source = Source::of_bytes(&self.bytes);
        let loaded = Content::load(&mut source, end)?;
        let middle = self.bytes.len() as u64 / 2;
        let is_first_whole = self.bad.iter().all(|range| middle <= range.start);
        let is_second_whole = self.bad.iter().all(|range| range.end <= middle);
        if was_closed && (is_first_whole || is_second_whole) {
            return Ok(false);
        }
        let is_valid = source.halves()?.last().is_some_and(|half| half.number == loaded.number);
        for area in source.areas()? {
            let whole = area.start..area.start + middle;
            let mut bad = intersection(&self.bad, &[whole]).into_iter();
            let is_harmless = if area.start == loaded.start {
                // A later seal reveals the gap, which the log then has to fill.
                let mut seals = source.seals(&area, area.start)?;
                seals.retain(|seal| seal.number == loaded.number);
                let durable = seals.iter().map(|seal| seal.durable_end(area.start)).max();
                bad.all(|range| loaded.remains.is_some() && Some(range.end) <= durable)
            } else {
                let is_older = is_valid && read_i64(&area.head, 8) < Some(loaded.number);
                bad.all(|range| is_older && area.start + HEADER_BYTES as u64 <= range.start)
            };
            if !is_harmless {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
