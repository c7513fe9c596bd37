//! Moves a finished segment to another directory, while it is read and the log grows.
//!
//! `directory/moving.rs` describes how the copy replaces the old file. No step holds a lock of the
//! log while it waits for a disk.

use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::retention::Directory;
use crate::directory::{Directories, OldFiles, Removal, STRIPE_BYTES};
use crate::disk::{HEAD_BYTES, is_device_error};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::is_moving;
use crate::files::segment::parity::group_of;
use crate::files::segment::{
    Segment, SegmentList, SegmentLocation, increment_end, is_mirror, used_bytes,
};
use crate::log::Log;
use crate::log::copy::{SegmentCopy, write_beside};
use crate::log::copy_error::{CopyError, CopyResult};
use crate::log::examine::Examiner;
use crate::log::failed_files::clear_failure;
use crate::log::sectors::{MAX_LOCATED_BYTES, SPOILED_HEAD, Sectors};

/// How often bad sectors are read again after the rest is copied: at once, and then after pauses.
const RETRIES: u32 = 4;

/// The last attempt is at least this long after the first one, in milliseconds.
const PATIENCE_MS: i64 = 3000;

/// If more than one in so many bytes of a segment are unreadable, its disk fails as a whole.
const BAD_SHARE: u64 = 8;

/// A segment that a parity yields is copied in at least this many steps, so that they can overlap.
const COMPUTED_STEPS: u64 = 4;

/// What a move does about sectors that stay unreadable (`docs/design/damage.md`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BadSectors {
    /// It fails.
    Refuse,
    /// The copy lacks them.
    LeaveBehind,
}

/// The move of one finished segment.
#[derive(Debug)]
pub(crate) struct Relocation {
    directories: Arc<Directories>,
    pub(crate) copy: SegmentCopy,
    /// The end of the bytes to copy. The rest of the source is a hole.
    used_end: Position,
    /// The source, with the sectors that the copy lacks.
    sectors: Sectors,
    /// The [`Segment::rewrites`] of the source when the copy began.
    rewrites: u64,
    retries: u32,
    /// The steady time of the first of them.
    first_retry_ms: Option<i64>,
    /// The offset after the last byte other than zero that was read.
    data_end: u64,
    /// The end and the outcome of the next read, if the last step has made it already.
    ahead: Option<(Position, Result<Vec<u8>>)>,
}

impl Relocation {
    /// Reserves the space for a copy of `source` in the directory `target`.
    pub(crate) fn new(
        directories: &Arc<Directories>,
        source: Arc<Segment>,
        target: &Directory,
    ) -> Result<Self> {
        assert_ne!(source.directory(), target.id, "a segment moves to another directory");
        // The first read reports a source that fails.
        let used = measure(directories, &source).unwrap_or(source.len_bytes());
        // The move was planned by the blocks of the source, which its file system may compress.
        if !target.has_room(used) {
            let text = "the directory has no room for the segment below its threshold `force`";
            return Err(Error::new(ErrorKind::Full, text).at(&target.path).with_limit(used));
        }
        let used_end = source.base() + used;
        let target = directories.allocator().create_moving(target, source.base(), used)?;
        let sectors = Sectors::new(directories, &source);
        let copy = SegmentCopy::new(source, target);
        let directories = Arc::clone(directories);
        Ok(Self {
            directories,
            rewrites: copy.source.rewrites(),
            copy,
            used_end,
            sectors,
            retries: 0,
            first_retry_ms: None,
            data_end: 0,
            ahead: None,
        })
    }

    /// Returns the number of bytes that are copied, durable and verified.
    pub(crate) fn copied_bytes(&self) -> u64 {
        self.copy.copied - self.copy.source.base()
    }

    /// Returns true if all bytes are copied that can be read.
    pub(crate) fn is_complete(&self) -> bool {
        let has_all = self.sectors.bad.is_empty() || self.retries == RETRIES;
        self.copy.copied == self.used_end && has_all
    }

    /// Returns true if the next step should wait, so that an error has time to pass.
    pub(crate) fn needs_pause(&self) -> bool {
        self.retries > 0
    }

    /// Copies up to `max_bytes`. Returns the number of bytes that had to be written.
    pub(crate) fn step(
        &mut self,
        log: &Log,
        max_bytes: u64,
        bad_sectors: BadSectors,
    ) -> CopyResult<u64> {
        if self.copy.copied == self.used_end {
            return self.retry(bad_sectors).map(|()| 0);
        }
        let at = self.copied_bytes();
        let (end, mut read) = self.ahead.take().unwrap_or_else(|| {
            let range = self.range_from(self.copy.copied, max_bytes);
            (range.end, self.copy.read_source(&self.directories, range))
        });
        if read.as_ref().is_err_and(is_device_error) {
            log.damage.suspect(self.copy.copied..end);
            if bad_sectors == BadSectors::LeaveBehind {
                read = self.sectors.read(at..end - self.copy.source.base());
            }
        }
        let bytes = read.map_err(CopyError::Source)?;
        self.check_bad_bytes(MAX_LOCATED_BYTES)?;
        let next = self.range_from(end, max_bytes);
        let reads_ahead = self.is_computed() && !next.is_empty();
        // The disks of the group work while the target does.
        let read_ahead = || {
            if reads_ahead {
                self.ahead = Some((next.end, self.copy.read_source(&self.directories, next)));
            }
        };
        let written = write_beside(&self.directories, &self.copy.target, at, bytes, read_ahead);
        let written = written.map_err(CopyError::Target)?;
        self.copy.copied = end;
        if written > 0 {
            self.data_end = at + written;
        }
        Ok(written)
    }

    fn is_computed(&self) -> bool {
        group_of(self.copy.source.path()).is_some()
    }

    /// Returns what a step that begins at `start` copies.
    fn range_from(&self, start: Position, max_bytes: u64) -> Range<Position> {
        let part_bytes = STRIPE_BYTES.max(self.copy.source.len_bytes() / COMPUTED_STEPS);
        let len = if self.is_computed() { max_bytes.min(part_bytes) } else { max_bytes };
        start..self.used_end.min(start + len)
    }

    /// Copies the bad sectors that have become readable.
    fn retry(&mut self, bad_sectors: BadSectors) -> CopyResult<()> {
        for (at, bytes) in self.sectors.retry(self.data_end).map_err(CopyError::Source)? {
            self.copy.write_and_compare(&self.directories, at, bytes)?;
        }
        self.check_bad_bytes(match bad_sectors {
            BadSectors::Refuse => 0,
            // Even a dead disk returns the zeros of a hole.
            BadSectors::LeaveBehind if self.data_end == 0 => 0,
            BadSectors::LeaveBehind => self.copied_bytes() / BAD_SHARE,
        })?;
        // The host may run the step more often than it asks for.
        let now_ms = self.directories.clock().steady_ms();
        let is_early = now_ms < *self.first_retry_ms.get_or_insert(now_ms) + PATIENCE_MS;
        if !is_early || self.retries + 1 < RETRIES {
            self.retries += 1;
        }
        if self.retries == RETRIES { self.spoil_incomplete_records() } else { Ok(()) }
    }

    fn check_bad_bytes(&self, most: u64) -> CopyResult<()> {
        let bytes = self.sectors.bad_bytes();
        if bytes <= most {
            return Ok(());
        }
        let error = Error::new(ErrorKind::Io, format!("cannot read {bytes} bytes of the segment"));
        Err(CopyError::Source(error.at(self.copy.source.path()).with_limit(most)))
    }

    /// Overwrites the heads of the records that lack bytes in the copy. Otherwise one that has only
    /// lost its properties, and with them their checksum, could pass for valid.
    fn spoil_incomplete_records(&self) -> CopyResult<()> {
        let source = &self.copy.source;
        let base = source.base();
        let mut examiner = Examiner::new(self.sectors.clone(), base..source.end());
        let mut end = base;
        for bad in &self.sectors.bad {
            if base + bad.end <= end {
                continue;
            }
            let outcome = examiner.run(&(base + bad.start..base + bad.end), &mut |_| {});
            let (examined, found) = outcome.map_err(CopyError::Source)?;
            end = examined.end;
            for range in found {
                let bytes = range.positions.start - base..range.positions.end - base;
                if self.sectors.has_bad(&bytes) {
                    let len = HEAD_BYTES.min((bytes.end - bytes.start) as usize);
                    let head = SPOILED_HEAD[..len].to_vec();
                    self.copy.write_and_compare(&self.directories, bytes.start, head)?;
                }
            }
        }
        if examiner.bad_bytes() > self.sectors.bad_bytes() {
            // The disk is getting worse, and intact records may have been overwritten.
            return self.check_bad_bytes(0);
        }
        Ok(())
    }

    /// Returns true if the copy lacks sectors that could not be read.
    pub(crate) fn lacks_bytes(&self) -> bool {
        !self.sectors.bad.is_empty()
    }

    /// Has the damage of the copy listed.
    fn leave_bad_sectors(&self, log: &Log) {
        let source = &self.copy.source;
        log.damage.doubt_all();
        for bad in &self.sectors.bad {
            log.damage.suspect(source.base() + bad.start..source.base() + bad.end);
        }
        let bytes = self.sectors.bad_bytes();
        log::warn!("{} has moved without {bytes} unreadable bytes", source.path().display());
    }

    /// Replaces the segment with its complete copy. Returns false if it was deleted or healed
    /// meanwhile. Requires: no other thread moves segments.
    ///
    /// # Errors
    /// An error of the target's disk. The segment stays where it is then.
    pub(crate) fn finish(&self, log: &Log) -> Result<bool> {
        let SegmentCopy { source, target, .. } = &self.copy;
        assert!(self.is_complete(), "only a complete copy gets a name");
        assert!(source.end() <= log.flushed(), "failover moves segments that are not durable");
        let is_healed = source.is_moved() || source.rewrites() != self.rewrites;
        if is_healed || !link_and_install(log, target, Some(source))? {
            return Ok(false);
        }
        let old_files = if self.lacks_bytes() {
            self.leave_bad_sectors(log);
            OldFiles::SetAside
        } else if is_moving(source.path()) {
            old_files_of(log, source)
        } else {
            OldFiles::Delete
        };
        // A segment whose last move is not complete may have old files anywhere, and so may one
        // that is copied from its mirror.
        let is_second_copy = is_moving(source.path()) || is_mirror(source);
        let only_source = if is_second_copy { None } else { Some(source.directory()) };
        if let Err(error) = finish_move(log, target, only_source, old_files) {
            log::info!("{} keeps its temporary name for now: {error}", target.path().display());
        }
        Ok(true)
    }
}

impl Drop for Relocation {
    fn drop(&mut self) {
        let target = &self.copy.target;
        if let Some(file) = target.take_file() {
            self.directories.drives().close_unnamed(target.directory(), file);
        }
    }
}

/// Returns true if a drain has given up the record at `position`. Its segment was durable then.
pub(crate) fn is_spoiled(segments: &SegmentList, position: Position) -> Result<bool> {
    let Some((segment, _)) = segments.file_at(position) else { return Ok(false) };
    let mut head = [0; HEAD_BYTES];
    Ok(segment.end() - position >= HEAD_BYTES as u64
        // A full tmpfs cannot map a part that was never written.
        && segment.map()?.read(position - segment.base(), &mut head).is_ok()
        && head == SPOILED_HEAD)
}

/// Removes the old files of a segment that was moved, and gives it its final name. See
/// `Drives::finish_move`. Requires: no other thread moves segments.
pub(crate) fn finish_move(
    log: &Log,
    moved: &Arc<Segment>,
    source: Option<u64>,
    old_files: OldFiles,
) -> Result<()> {
    let directory = moved.directory();
    let base = moved.base();
    let path = log.directories.drives().finish_move(directory, base, source, old_files)?;
    let allocated = moved.allocated_bytes();
    let location = SegmentLocation { base, len: moved.len_bytes(), allocated, path, directory };
    let renamed = log.directories.segment(location);
    renamed.set_name_durable();
    install_or_remove(log, &renamed, Some(moved));
    Ok(())
}

/// Gives a complete copy its temporary name, and then calls [`install_or_remove`].
pub(super) fn link_and_install(
    log: &Log,
    new: &Arc<Segment>,
    old: Option<&Arc<Segment>>,
) -> Result<bool> {
    let drives = log.directories.drives();
    clear_failure(log, new)?;
    if let Err(error) = drives.link_durably(new) {
        drives.remove_later(new.directory(), new.path(), Removal::Incomplete);
        return Err(error);
    }
    Ok(install_or_remove(log, new, old))
}

/// Returns what becomes of the files that an earlier move of `moved` has left.
pub(crate) fn old_files_of(log: &Log, moved: &Segment) -> OldFiles {
    let may_lack_bytes = log.damage.may_have_any_in(&(moved.base()..moved.end()));
    if may_lack_bytes { OldFiles::SetAside } else { OldFiles::Delete }
}

/// Like [`Log::install`]. If retention has deleted `old`, deletes the file of `new` too.
fn install_or_remove(log: &Log, new: &Arc<Segment>, old: Option<&Arc<Segment>>) -> bool {
    if log.install(new, old) {
        return true;
    }
    if new.end() > log.start() {
        // The range was abandoned, and this may be the only file that is left of it.
        return false;
    }
    if let Some(old) = old {
        old.set_deleted();
    }
    log.directories.drives().remove_later(new.directory(), new.path(), Removal::Expired);
    if let Err(error) = log.remove_expired_files() {
        log::warn!("cannot remove the copy of a deleted segment yet: {error}");
    }
    false
}

/// Returns the [`used_bytes`] of a finished segment.
fn measure(directories: &Directories, segment: &Arc<Segment>) -> Result<u64> {
    let len = segment.len_bytes();
    if increment_end(0, len) == len {
        return Ok(len);
    }
    let segment = Arc::clone(segment);
    directories.drives().call_to_read(segment.directory(), move || {
        let file = segment.file_to_read()?;
        segment.close_file();
        used_bytes(file.as_ref())
    })
}
