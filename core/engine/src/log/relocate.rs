//! Moves a finished segment to another directory, while it is read and the log grows.
//!
//! `directory/moving.rs` describes how the copy replaces the old file. No step holds a lock of the
//! log while it waits for a disk.

use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::retention::Directory;
use crate::directory::{Directories, Removal};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::is_moving;
use crate::files::segment::{Segment, SegmentLocation, increment_end, used_bytes};
use crate::log::Log;
use crate::log::copy::{CopyResult, SegmentCopy};
use crate::log::failed_files::{self, ClearError};

/// The move of one finished segment.
#[derive(Debug)]
pub(crate) struct Relocation {
    directories: Arc<Directories>,
    pub(crate) copy: SegmentCopy,
    /// The end of the bytes to copy. The rest of the source is a hole.
    used_end: Position,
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
        let copy = SegmentCopy::new(source, target);
        Ok(Self { directories: Arc::clone(directories), copy, used_end })
    }

    /// Returns the number of bytes that are copied, durable and verified.
    pub(crate) fn copied_bytes(&self) -> u64 {
        self.copy.copied - self.copy.source.base()
    }

    /// Returns true if all bytes are copied.
    pub(crate) fn is_complete(&self) -> bool {
        self.copy.copied == self.used_end
    }

    /// Copies up to `max_bytes`. Returns the number of bytes that had to be written.
    pub(crate) fn step(&mut self, max_bytes: u64) -> CopyResult<u64> {
        let end = self.used_end.min(self.copy.copied + max_bytes);
        self.copy.copy_and_compare(&self.directories, end)
    }

    /// Replaces the segment with its complete copy. Returns false if retention has deleted it
    /// meanwhile. Requires: no other thread moves segments.
    ///
    /// # Errors
    /// An error of the target's disk. The segment stays where it is then.
    pub(crate) fn finish(&self, log: &Log) -> Result<bool> {
        let SegmentCopy { source, target, .. } = &self.copy;
        assert!(self.is_complete(), "only a complete copy gets a name");
        assert!(source.end() <= log.flushed(), "failover moves segments that are not durable");
        failed_files::clear(log, target).map_err(ClearError::into_error)?;
        if let Err(error) = self.directories.drives().link_durably(target) {
            self.directories.drives().remove_later(
                target.directory(),
                target.path(),
                Removal::Incomplete,
            );
            return Err(error);
        }
        if !install_or_remove(log, target, source) {
            return Ok(false);
        }
        // A segment whose last move is not complete may have old files anywhere.
        let only_source = if is_moving(source.path()) { None } else { Some(source.directory()) };
        if let Err(error) = finish_move(log, target, only_source) {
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

/// Deletes the old files of a segment that was moved, and gives it its final name. See
/// `Drives::finish_move`. Requires: no other thread moves segments.
pub(crate) fn finish_move(log: &Log, moved: &Arc<Segment>, source: Option<u64>) -> Result<()> {
    let directory = moved.directory();
    let base = moved.base();
    let path = log.directories.drives().finish_move(directory, base, source)?;
    let allocated = moved.allocated_bytes();
    let location = SegmentLocation { base, len: moved.len_bytes(), allocated, path, directory };
    let renamed = log.directories.segment(location);
    renamed.set_name_durable();
    install_or_remove(log, &renamed, moved);
    Ok(())
}

/// Like [`Log::install`]. If retention has deleted `old`, deletes the file of `new` too.
fn install_or_remove(log: &Log, new: &Arc<Segment>, old: &Arc<Segment>) -> bool {
    if log.install(new, Some(old)) {
        return true;
    }
    if old.end() > log.start() {
        // The range was abandoned, and this may be the only file that is left of it.
        return false;
    }
    old.set_deleted();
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
