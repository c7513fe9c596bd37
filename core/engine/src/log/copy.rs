//! [`SegmentCopy`], the one way in which the bytes of a segment get to another directory.
//!
//! The copy is a file without a name until it is complete, so one that fails or is interrupted
//! leaves nothing behind. [`Log::install`] then lets the log use it.
//!
//! | caller | source | check of the copy |
//! |---|---|---|
//! | `failover.rs` | its disk fails or is full; appends continue | the checksums of its records |
//! | `rescue` in `abandon.rs` | its directory is offline | the same |
//! | `relocate.rs` | finished | the device returns the bytes of the source |
//! | `seal.rs` | is unfinished, but read-only | the same |

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::{Directories, Leaving};
use crate::disk::File;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{Prefix, Segment, SegmentList};
use crate::log::copy_error::{CopyError, CopyResult};
use crate::log::prefix::filler_ms;
use crate::log::recover::CHUNK_BYTES;
use crate::log::{Log, Scan, write_placeholder};
use crate::record::is_padding;

/// A copy of a segment that is not installed yet.
#[derive(Debug)]
pub(crate) struct SegmentCopy {
    pub(crate) source: Arc<Segment>,
    /// The new segment, whose file has no name at first.
    pub(crate) target: Arc<Segment>,
    /// The bytes before this position are in the target.
    pub(crate) copied: Position,
    /// Checks the records of the target.
    scan: Scan,
}

impl SegmentCopy {
    pub(crate) fn new(source: Arc<Segment>, target: Arc<Segment>) -> Self {
        assert_eq!(source.base(), target.base(), "the copy covers the same range");
        assert_eq!(source.end(), target.end(), "the copy covers the same range");
        let copied = source.base();
        let scan = Scan::new(SegmentList::new(vec![Arc::clone(&target)]), copied);
        Self { source, target, copied, scan }
    }

    /// Leaves out the first records of the source, and begins again after them.
    pub(crate) fn omit(&mut self, prefix: &Prefix, log: &Log) -> CopyResult<()> {
        let file = self.target.file().map_err(CopyError::Target)?;
        let written = self.copied.min(prefix.range.end) - self.target.base();
        if written > 0 {
            file.zero(0, written).map_err(CopyError::Target)?;
        }
        write_placeholder(file.as_ref(), prefix, filler_ms(log)).map_err(CopyError::Target)?;
        self.copied = prefix.range.end;
        self.scan = Scan::new(SegmentList::new(vec![Arc::clone(&self.target)]), self.copied);
        Ok(())
    }

    /// Copies the bytes up to `end`.
    pub(crate) fn copy_to(&mut self, source: &mut Leaving, end: Position) -> CopyResult<()> {
        assert!(self.copied <= end && end <= self.source.end(), "the range is within the segment");
        let target = self.target.file().map_err(CopyError::Target)?;
        while self.copied < end {
            let at = self.copied - self.source.base();
            let len = CHUNK_BYTES.min(end - self.copied);
            let chunk = source.read(at..at + len).map_err(CopyError::Source)?;
            write_used(target.as_ref(), at, &chunk).map_err(CopyError::Target)?;
            self.copied += chunk.len() as u64;
        }
        Ok(())
    }

    /// Like [`SegmentCopy::copy_to`], but does not read the `known` writes, which are in order.
    pub(super) fn copy_around(
        &mut self,
        source: &mut Leaving,
        known: &VecDeque<(Position, Arc<Vec<u8>>)>,
        end: Position,
    ) -> CopyResult<()> {
        for (at, bytes) in known {
            if *at < self.copied || end < *at + bytes.len() as u64 {
                continue;
            }
            self.copy_to(source, *at)?;
            self.add(*at, bytes)?;
            if is_padding(bytes, self.source.end() - *at) {
                return Ok(());
            }
        }
        self.copy_to(source, end)
    }

    /// Adds bytes that were never written to the source. Requires: they follow those of the copy.
    pub(super) fn add(&mut self, at: Position, bytes: &[u8]) -> CopyResult<()> {
        let file = self.target.file().map_err(CopyError::Target)?;
        file.write_at(at - self.target.base(), bytes).map_err(CopyError::Target)?;
        self.copied = at + bytes.len() as u64;
        Ok(())
    }

    /// Checks that the copy has valid records that reach exactly to `end`.
    pub(crate) fn verify_records(&mut self, end: Position) -> CopyResult<()> {
        let stop = self.scan.run(&mut |_| Ok(())).map_err(CopyError::Target)?;
        if self.scan.position() == end {
            // The rest of a padding need not be copied.
            self.copied = end;
            return Ok(());
        }
        let text = format!("cannot copy the segment completely: {stop:?}");
        let error = Error::new(ErrorKind::Corrupt, text)
            .at(self.source.path())
            .with_offset(self.scan.position().get())
            .with_limit(end.get());
        Err(CopyError::Source(error))
    }

    /// Reads a `range` of a finished segment. Gives up if its disk hangs.
    pub(super) fn read_source(
        &self,
        directories: &Directories,
        range: Range<Position>,
    ) -> Result<Vec<u8>> {
        let at = range.start - self.source.base();
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let source = Arc::clone(&self.source);
        directories.drives().call_to_read(source.directory(), move || {
            let file = source.file_to_read()?;
            source.close_file();
            file.read_at(at, &mut bytes)?;
            Ok(bytes)
        })
    }

    /// Calls [`write_and_compare`] for the target.
    pub(super) fn write_and_compare(
        &self,
        directories: &Directories,
        at: u64,
        bytes: Vec<u8>,
    ) -> CopyResult<u64> {
        write_and_compare(directories, &self.target, at, bytes).map_err(CopyError::Target)
    }
}

/// Writes `bytes` at offset `at` of a new file, flushes them and compares them with what the device
/// returns. Gives up if it hangs. Returns the number of bytes that had to be written.
pub(crate) fn write_and_compare(
    directories: &Directories,
    target: &Segment,
    at: u64,
    bytes: Vec<u8>,
) -> Result<u64> {
    write_beside(directories, target, at, bytes, || {})
}

/// Like [`write_and_compare`], and runs `meanwhile` while the device works.
pub(super) fn write_beside(
    directories: &Directories,
    target: &Segment,
    at: u64,
    bytes: Vec<u8>,
    meanwhile: impl FnOnce(),
) -> Result<u64> {
    let file = target.file()?;
    let write = move || {
        let written = write_used(file.as_ref(), at, &bytes)?;
        compare_with_device(file.as_ref(), at, &bytes)?;
        Ok(written)
    };
    let written = match directories.drives().drive(target.directory()) {
        Some(drive) => drive.call_beside(write, meanwhile),
        None => write(),
    };
    let dir = target.path().parent().expect("a segment file is in a directory");
    written.map_err(|error| error.at(dir))
}

impl Log {
    /// Puts `new` in the place of `old`, or into a gap. Returns false if the log has changed there,
    /// for example because retention has deleted the segment.
    pub(crate) fn install(&self, new: &Arc<Segment>, old: Option<&Arc<Segment>>) -> bool {
        self.install_without(new, old, None)
    }

    /// Like [`Log::install`], for a file that may lack a `prefix` of which the log does not know.
    pub(crate) fn install_without(
        &self,
        new: &Arc<Segment>,
        old: Option<&Arc<Segment>>,
        prefix: Option<Prefix>,
    ) -> bool {
        let mut segments = self.segments.write();
        let listed = segments.find(new.base()).map(Arc::as_ptr);
        // Retention moves the start before it takes this lock.
        if listed != old.map(Arc::as_ptr) || new.base() < self.start() {
            return false;
        }
        let Some(old) = old else {
            segments.insert(Arc::clone(new));
            segments.set_prefix(new.base(), prefix);
            return true;
        };
        assert!(segments.replace(new), "the old segment is listed");
        // Before retention can delete the new file, which readers of the old one must notice.
        old.forward_to(new, prefix.is_some());
        if prefix.is_some() {
            segments.set_prefix(new.base(), prefix);
        }
        drop(segments);
        old.release_file();
        true
    }
}

/// Writes `bytes` to a new file, without the zeros at their end: the hole after an early padding
/// must not take space. Returns the number of bytes that were written.
pub(super) fn write_used(file: &dyn File, at: u64, bytes: &[u8]) -> Result<u64> {
    let Some(last) = bytes.iter().rposition(|&byte| byte != 0) else { return Ok(0) };
    file.write_at(at, &bytes[..=last])?;
    Ok(last as u64 + 1)
}

/// Flushes `file`, and fails with `Corrupt` unless its device has `bytes` at offset `at`.
fn compare_with_device(file: &dyn File, at: u64, bytes: &[u8]) -> Result<()> {
    let range = at..at + bytes.len() as u64;
    file.sync()?;
    file.drop_cache(range.clone());
    let mut stored = vec![0; bytes.len()];
    file.read_at(at, &mut stored)?;
    // The pages of an old segment would displace those that readers need.
    file.drop_cache(range);
    if stored != bytes {
        let text = "the copy of the segment differs from the bytes that were written";
        return Err(Error::new(ErrorKind::Corrupt, text).with_offset(at));
    }
    Ok(())
}
