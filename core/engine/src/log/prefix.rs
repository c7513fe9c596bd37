//! Lets the log continue in a segment whose first records are on a dead disk, and puts them back.
//!
//! The copy has fillers in the place of that *prefix*, so it is a valid segment for RocketMQ, and
//! all later records keep their positions. Readers treat the prefix as a gap. It is completed in
//! place, and its marker is overwritten last: a crash leaves the gap, or the whole segment.
//!
//! If the prefix has records that were never flushed, the old file may return *torn*. The range
//! from its first missing record on then keeps fillers for good (`docs/design/failing-disks.md`).
//!
//! An old file with a bad sector stays in use until it is healed, or an operator gives it up.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::directory::Directories;
use crate::disk::{File, PAGE_BYTES, is_device_error, ok_unless_exhausted};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{MARKER_BYTES, Prefix, RecordBuffer, Segment, SegmentList};
use crate::log::examine::Examiner;
use crate::log::fill::{MIN_FILLER_BYTES, filler, stamped_filler};
use crate::log::recover::{CHUNK_BYTES, Scan, search};
use crate::log::{DamageCause, DamagedRange, Log, SPOILED_HEAD, Sectors};
use crate::record::{Content, MessageView, PADDING_BYTES, Stamp, padding};

/// The usual length of a filler. Even the last one stays below RocketMQ's limit for a message.
const FILLER_BYTES: u64 = 2 << 20;
/// A filler has only zeros between this many bytes at each of its ends.
const FILLER_EDGE_BYTES: usize = 256;

/// Returns the first record in `range` from which the mapping of `segment` has the rest of it.
pub(super) fn first_cached_record(
    segment: &Arc<Segment>,
    range: Range<Position>,
) -> Option<Position> {
    let map = segment.map().ok()?;
    let start = range.start - segment.base();
    let end = range.end - segment.base();
    let mut from = end;
    // Backward, because each page that a dead disk is asked for may take long.
    while from > start && map.read(from - 1, &mut [0]).is_ok() {
        from = (from - 1) / PAGE_BYTES * PAGE_BYTES;
    }
    search(segment, &chunks(from.max(start)..end)).ok()?
}

fn chunks(bytes: Range<u64>) -> Vec<Range<u64>> {
    let starts = bytes.clone().step_by(CHUNK_BYTES as usize);
    starts.map(|start| start..bytes.end.min(start + CHUNK_BYTES)).collect()
}

/// Returns the store time for the fillers of a prefix, even if the clock was set back.
pub(super) fn filler_ms(log: &Log) -> i64 {
    let snapshot = log.snapshot();
    let known = snapshot.segments().iter().filter_map(|segment| segment.last_store_ms());
    let high_ms = log.high_ms.load(Ordering::Relaxed);
    known.fold(log.directories.clock().now_ms().max(high_ms), i64::max)
}

/// Writes the marker and the other fillers of `prefix` to the new `file` of its segment. The marker
/// dates the previous segment, so no earlier record may be newer than `store_ms`.
pub(crate) fn write_placeholder(file: &dyn File, prefix: &Prefix, store_ms: i64) -> Result<()> {
    let Range { start: base, end } = prefix.range;
    let len = end - base;
    let at = if len <= MARKER_BYTES { len } else { MARKER_BYTES / 2 };
    let stamp = Stamp { position: base.get(), queue_offset: len, store_ms };
    let flag = i32::try_from(end - prefix.durable_end).expect("a segment is shorter than 2 GiB");
    let marker = stamped_filler(at, (prefix.marker_queue(), flag), &stamp)?;
    assert_eq!(marker.len() as u64, at, "the prefix has room for a filler");
    file.write_at(0, &marker)?;
    for (position, bytes) in filler_edges(base + at..end, store_ms)? {
        file.write_at(position - base, &bytes)?;
    }
    Ok(())
}

/// Returns fillers for `range` without their zeros, a gigabyte of which would keep appends waiting.
fn filler_edges(range: Range<Position>, store_ms: i64) -> Result<Vec<(Position, Vec<u8>)>> {
    let mut edges = Vec::new();
    let mut at = range.start;
    while at < range.end {
        let left = range.end - at;
        let size = if left < 2 * FILLER_BYTES { left } else { FILLER_BYTES };
        let record = filler(size, at, store_ms)?;
        let edge = FILLER_EDGE_BYTES.min(record.len());
        let last_edge = record.len() - edge;
        edges.push((at, record[..edge].to_vec()));
        edges.push((at + last_edge as u64, record[last_edge..].to_vec()));
        at += size;
    }
    Ok(edges)
}

/// Writes the fillers of a lost `prefix` again if an attempt to replace them was interrupted.
pub(crate) fn renew_placeholder(log: &Log, segment: &Arc<Segment>, prefix: &Prefix) -> Result<()> {
    let len = prefix.range.end - prefix.range.start;
    if end_of_records(&log.directories, segment, prefix.range.clone())? == prefix.range.end {
        return Ok(());
    }
    let file = segment.file()?;
    file.zero(MARKER_BYTES.min(len), len)?;
    write_placeholder(file.as_ref(), prefix, filler_ms(log))?;
    segment.sync_bytes(prefix.range.clone())
}

/// The old file of a prefix, whose disk is back.
#[derive(Debug)]
pub(crate) struct OldFile {
    /// `None` if the disk has never received the file, so that the whole prefix is torn.
    pub(crate) segment: Option<Arc<Segment>>,
    /// The last records of the prefix, which have never reached the disk. It is usually empty.
    pub(crate) torn: Range<Position>,
    /// The records that a copy would lack, although they may become readable again.
    pub(crate) unreadable: Vec<Range<Position>>,
    /// Set if the file has to be read around its bad sectors.
    sectors: Option<Sectors>,
    is_intact: bool,
    /// The mirror that has the durable records, if no such file can be read.
    mirror: Option<Arc<Segment>>,
}

impl OldFile {
    /// Reads the `prefix` that `copy` lacks, so that its fillers stay valid while the old disk
    /// fails. Returns `None` if no directory has it, and no mirror in `segments` has. A prefix that
    /// `is_unflushed` is not awaited.
    pub(crate) fn find(
        directories: &Arc<Directories>,
        segments: &SegmentList,
        prefix: &Prefix,
        is_unflushed: bool,
    ) -> Result<Option<Self>> {
        let copy = segments.find(prefix.range.start).expect("a prefix has a segment");
        let found = Self::find_file(directories, copy, prefix);
        if matches!(&found, Ok(Some(old)) if old.is_intact) || prefix.is_inferred {
            return found;
        }
        for mirror in segments.mirrors_at(copy.base()) {
            if has_durable_records(directories, &mirror.file, prefix).unwrap_or(false) {
                let mirror = Some(Arc::clone(&mirror.file));
                // As after a power failure, the records that were not durable are lost.
                return Ok(Some(Self { mirror, ..Self::new(None, prefix.unflushed()) }));
            }
        }
        if is_unflushed {
            let found = ok_unless_exhausted(found)?.flatten();
            return Ok(found.or_else(|| Some(Self::new(None, prefix.range.clone()))));
        }
        found
    }

    pub(crate) fn is_mirror(&self) -> bool {
        self.mirror.is_some()
    }

    fn find_file(
        directories: &Arc<Directories>,
        copy: &Segment,
        prefix: &Prefix,
    ) -> Result<Option<Self>> {
        let is_source = |id| id != copy.directory() && prefix.awaits(id);
        let is_back =
            || prefix.source.is_some_and(|id| is_source(id) && directories.is_readable(id));
        // Before and after the search, during which a directory may come or go.
        let was_back = is_back();
        let mut files = directories.drives().files_in(copy.base(), is_source)?;
        files.retain(|found| found.len > 0);
        let Some(found) = files.pop() else {
            let absent = Self::new(None, prefix.range.clone());
            return Ok((prefix.may_lack_file() && was_back && is_back()).then_some(absent));
        };
        let segment = directories.segment(found);
        let sectors = Sectors::new(directories, &segment);
        // A dead disk still returns its holes and its cached pages.
        let has_working_disk = || {
            let last = (prefix.durable_end - copy.base()).checked_sub(1);
            directories.is_readable(segment.directory())
                || last.is_some_and(|last| sectors.device_has(0) || sectors.device_has(last))
        };
        match Self::scan(directories, &segment, prefix) {
            Err(error) if is_device_error(&error) && has_working_disk() => {}
            Ok(_) if prefix.is_inferred => {}
            outcome => return outcome.map(Some),
        }
        Self::examine(sectors, prefix).map(Some)
    }

    fn new(segment: Option<&Arc<Segment>>, torn: Range<Position>) -> Self {
        let segment = segment.cloned();
        Self {
            segment,
            torn,
            unreadable: Vec::new(),
            sectors: None,
            is_intact: false,
            mirror: None,
        }
    }

    fn scan(directories: &Directories, segment: &Arc<Segment>, prefix: &Prefix) -> Result<Self> {
        let durable_end = end_of_records(directories, segment, segment.base()..prefix.durable_end)?;
        let end = end_of_records(directories, segment, prefix.unflushed())?;
        let torn = end.min(prefix.range.end)..prefix.range.end;
        let is_intact = durable_end == prefix.durable_end && torn.is_empty();
        Ok(Self { is_intact, ..Self::new(Some(segment), torn) })
    }

    /// Like [`OldFile::scan`], around bad sectors.
    fn examine(sectors: Sectors, prefix: &Prefix) -> Result<Self> {
        let Range { start, end } = prefix.range;
        let mut old = Self::new(Some(&sectors.segment), end..end);
        let mut examiner = Examiner::new(sectors, start..end + PADDING_BYTES);
        let (_, found) = examiner.run(&prefix.range, &mut |_| {})?;
        for DamagedRange { positions, cause } in found {
            let positions = positions.start..positions.end.min(end);
            if cause == DamageCause::Unreadable || prefix.is_inferred {
                old.unreadable.push(positions);
            } else if prefix.durable_end < positions.end {
                old.torn.start = positions.start.max(prefix.durable_end);
                break;
            }
        }
        Ok(Self { sectors: Some(examiner.sectors), ..old })
    }

    /// Returns the bytes that the copy gets at these offsets.
    fn read(&self, directories: &Directories, range: Range<u64>) -> Result<Vec<u8>> {
        let Some(old) = self.segment.as_ref().or(self.mirror.as_ref()) else {
            return Ok(Vec::new());
        };
        let Some(known) = &self.sectors else { return read_mapped(directories, old, range) };
        let mut sectors = known.clone();
        let mut bytes = sectors.read(range.clone())?;
        if sectors.bad != known.bad {
            let error = Error::new(ErrorKind::Io, "further sectors have become unreadable");
            return Err(error.at(old.path()).with_offset(range.start));
        }
        for records in &self.unreadable {
            overlay(&mut bytes, range.start, records.start - old.base(), &SPOILED_HEAD);
        }
        Ok(bytes)
    }

    /// Puts the `prefix` into `copy`, after which this file is no longer needed. Requires: the copy
    /// does not move meanwhile.
    pub(crate) fn complete(
        &self,
        directories: &Directories,
        copy: &Arc<Segment>,
        prefix: &Prefix,
    ) -> Result<()> {
        let mut read = |range| self.read(directories, range);
        let Some(old) = &self.segment else {
            return copy_prefix(directories, &mut read, copy, prefix, self.torn.clone());
        };
        let end = self.torn.end;
        let following = if self.is_intact { record_at(directories, old, end)? } else { None };
        let has_diverged = following.is_some() && following != record_at(directories, copy, end)?;
        let is_cut = self.torn.is_empty() && cuts_padding(&mut read, old, end)?;
        let torn = if is_cut { copy.end()..copy.end() } else { self.torn.clone() };
        copy_prefix(directories, &mut read, copy, prefix, torn)?;
        log::info!("the first records of {} are back", copy.path().display());
        // A corrupt record is repaired like any other one, and must not hide the rest.
        if self.unreadable.is_empty() && (has_diverged || !self.is_intact) {
            directories.drives().keep_old_file(old.directory(), old.path())?;
        }
        Ok(())
    }
}

/// Returns true if `mirror` has all durable records of `prefix`.
fn has_durable_records(
    directories: &Directories,
    mirror: &Arc<Segment>,
    prefix: &Prefix,
) -> Result<bool> {
    let file = Arc::clone(mirror);
    let read_marker = move || Prefix::read(file.open_privately()?.as_ref(), file.base());
    let durable = mirror.base()..prefix.durable_end;
    Ok(directories.drives().call_to_read(mirror.directory(), read_marker)?.is_none()
        && end_of_records(directories, mirror, durable)? >= prefix.durable_end)
}

/// Returns the bytes at some offsets of a file.
type ReadBytes<'a> = dyn FnMut(Range<u64>) -> Result<Vec<u8>> + 'a;

/// Reads from the mapping of `segment`. Gives up if its disk hangs.
pub(super) fn read_mapped(
    directories: &Directories,
    segment: &Arc<Segment>,
    range: Range<u64>,
) -> Result<Vec<u8>> {
    let segment = Arc::clone(segment);
    directories.drives().call_to_read(segment.directory(), move || segment.map()?.read_chunk(range))
}

/// Copies `bytes` to the offset `at` of a file, as far as that is in its `chunk` at `start`.
fn overlay(chunk: &mut [u8], start: u64, at: u64, bytes: &[u8]) {
    for offset in at.max(start)..(start + chunk.len() as u64).min(at + bytes.len() as u64) {
        chunk[(offset - start) as usize] = bytes[(offset - at) as usize];
    }
}

/// Replaces the `prefix` of `target` durably: by the bytes of `read` before `torn`, and by new
/// fillers in that range, with which the prefix ends.
pub(super) fn copy_prefix(
    directories: &Directories,
    read: &mut ReadBytes<'_>,
    target: &Arc<Segment>,
    prefix: &Prefix,
    torn: Range<Position>,
) -> Result<()> {
    let drives = directories.drives();
    if !drives.is_writable(target.directory()) || !drives.is_ready(target.directory()) {
        let text = "the directory with the rest of the segment cannot be changed";
        return Err(Error::new(ErrorKind::Offline, text).at(target.path()));
    }
    let base = target.base();
    let fillers = replace_torn(directories, target, &torn)?;
    // A padding may reach into the one that the copy got at its last position.
    let end =
        fillers.iter().map(|(at, edge)| *at + edge.len() as u64).fold(torn.end, Position::max);
    // The system would read a bad sector in order to write a part of it.
    let marker_bytes = if prefix.is_inferred { PAGE_BYTES } else { MARKER_BYTES };
    let marker = 0..marker_bytes.min(end - base);
    for bytes in chunks(marker.end..end - base).into_iter().chain([marker]) {
        let wanted = bytes.start..(torn.start - base).clamp(bytes.start, bytes.end);
        let mut chunk = read(wanted)?;
        chunk.resize((bytes.end - bytes.start) as usize, 0);
        for (position, edge) in &fillers {
            overlay(&mut chunk, bytes.start, *position - base, edge);
        }
        let written = Arc::clone(target);
        drives.call(target.directory(), move || {
            written.file()?.write_at(bytes.start, &chunk)?;
            written.sync_bytes(base + bytes.start..base + bytes.end)
        })?;
    }
    Ok(())
}

/// Returns true if `end` is the last position for a padding, and within the head of the real one.
fn cuts_padding(read: &mut ReadBytes<'_>, old: &Segment, end: Position) -> Result<bool> {
    if end + PADDING_BYTES != old.end() {
        return Ok(false);
    }
    let bytes = read(old.len_bytes() - 2 * PADDING_BYTES..old.len_bytes())?;
    let begins_at = |at: usize| bytes[at..].starts_with(&padding((bytes.len() - at) as u32));
    Ok((1..PADDING_BYTES as usize).any(begins_at))
}

/// Returns the bytes other than zeros that `copy` gets in the range `torn`.
pub(super) fn replace_torn(
    directories: &Directories,
    copy: &Arc<Segment>,
    torn: &Range<Position>,
) -> Result<Vec<(Position, Vec<u8>)>> {
    if torn.end - torn.start >= MIN_FILLER_BYTES {
        let marker = record_at(directories, copy, copy.base())?.unwrap_or_default();
        let now_ms = directories.clock().now_ms();
        let store_ms = MessageView::parse(&marker).map_or(now_ms, |view| view.store_ms());
        return filler_edges(torn.clone(), store_ms);
    }
    // Only a padding is that short.
    if !torn.is_empty() && torn.end + PADDING_BYTES == copy.end() {
        return Ok(vec![(torn.start, padding((copy.end() - torn.start) as u32).to_vec())]);
    }
    Ok(Vec::new())
}

/// Returns the end of the valid records that begin in `range`, up to the first invalid one.
pub(super) fn end_of_records(
    directories: &Directories,
    segment: &Arc<Segment>,
    range: Range<Position>,
) -> Result<Position> {
    let mut position = range.start;
    while position < range.end {
        let mut scan = Scan::new(SegmentList::new(vec![Arc::clone(segment)]), position);
        let bytes = CHUNK_BYTES.min(range.end - position);
        let reached = directories.drives().call_to_read(segment.directory(), move || {
            scan.step(bytes, &mut |_| Ok(()))?;
            Ok(scan.position())
        })?;
        if reached == position {
            break;
        }
        position = reached;
    }
    Ok(position)
}

/// Returns the record at `position` in the file of `segment`, if there is a valid one.
fn record_at(
    directories: &Directories,
    segment: &Arc<Segment>,
    position: Position,
) -> Result<Option<Vec<u8>>> {
    let rest = position - segment.base()..segment.len_bytes();
    let segment = Arc::clone(segment);
    directories.drives().call_to_read(segment.directory(), move || {
        match RecordBuffer::default().classify(&*segment.map()?, rest, position.get())? {
            Content::Record(view) => Ok(Some(view.bytes().to_vec())),
            _ => Ok(None),
        }
    })
}
