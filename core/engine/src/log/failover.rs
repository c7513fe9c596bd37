//! Failover: moves a segment whose flush failed to another directory.
//!
//! After a failed flush the operating system may show pages as written that never reached the disk,
//! and may later drop them and read the old content back. So the file is never flushed again and
//! none of its bytes are trusted: everything up to the end of the log is copied, and the copy is
//! used once all of its records have valid checksums and it is durable. Appending continues in the
//! meantime. It waits only while the last appended bytes are copied and the copy replaces the
//! segment.
//!
//! A file system that has shut down refuses every call, but an existing mapping still shows its
//! cached pages. The copy is then made from these.

use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::base::watermark::Published;
use crate::disk::{Access, File, is_out_of_resources};
use crate::error::{Error, ErrorKind, Result};
use crate::log::Log;
use crate::log::recover::{CHUNK_BYTES, Scan};
use crate::log::tail::{Tail, Writer};
use crate::segment::{Segment, SegmentList, used_bytes};

impl Log {
    /// Moves the last segment to another directory if it cannot be opened for writing or if its
    /// file name cannot be made durable. No flush has to fail first: all of the segment may be
    /// durable.
    ///
    /// # Errors
    /// The original error, if no other directory can take the segment.
    pub(super) fn ensure_last_writable(&self) -> Result<()> {
        let _flushing = self.flushing.lock();
        self.check()?;
        let snapshot = self.snapshot();
        let Some(last) = snapshot.last() else { return Ok(()) };
        let Err(cause) = open_for_writing(last) else { return Ok(()) };
        let end = self.flushed().max(last.base());
        self.fail_over(last, end, &[], cause)
    }

    /// Moves `failed` to another directory because of `cause`, and makes it durable up to `end`.
    /// `staged` are the bytes that were taken from the tail and are not written to their segments
    /// yet.
    ///
    /// Requires: the flush lock is held.
    ///
    /// # Errors
    /// `cause`, if no other directory can take the segment. A lack of process resources is returned
    /// as it is: the segment stays where it is, and the next flush moves it.
    pub(super) fn fail_over(
        &self,
        failed: &Arc<Segment>,
        end: Position,
        staged: &[(Position, Vec<u8>)],
        cause: Error,
    ) -> Result<()> {
        debug_assert!(self.flushing.try_lock().is_none(), "the flush lock is held");
        if is_out_of_resources(&cause) {
            return Err(cause);
        }
        log::warn!("moving {} to another directory: {cause}", failed.path().display());
        let copy = match self.relocate(failed, end, staged, &cause) {
            Ok(copy) => copy,
            Err(why) if is_out_of_resources(&why) => return Err(why),
            Err(why) => {
                log::error!("cannot move {}: {why}", failed.path().display());
                let is_unreadable = why.path() == Some(failed.path());
                return Err(if is_unreadable { with_way_out(cause, failed) } else { cause });
            }
        };
        // The log already continues in the copy, so a failure here is one of the copy.
        if let Err(error) = copy.sync_name() {
            self.fail_over(&copy, end, staged, error)?;
        }
        if copy.end() <= end {
            copy.close_file();
        }
        // If the copy has failed too, the segment may be back at this path, in a new file.
        let snapshot = self.snapshot();
        if snapshot.find(failed.base()).is_none_or(|current| current.path() != failed.path()) {
            self.remove_failed(failed);
        }
        Ok(())
    }

    /// Copies `failed` to the first directory that can take it, and replaces it with the copy.
    fn relocate(
        &self,
        failed: &Arc<Segment>,
        end: Position,
        staged: &[(Position, Vec<u8>)],
        cause: &Error,
    ) -> Result<Arc<Segment>> {
        let source = failed.file_to_read()?;
        // If the disk no longer answers, the copy gets its blocks as it is written.
        let used = used_bytes(source.as_ref()).unwrap_or(0);
        self.directories.revive_other_than(failed.directory());
        self.forget_removed();
        let mut copy = self.replacement(failed, failed, used, cause)?;
        loop {
            match self.copy(failed, source.as_ref(), &copy, end, staged) {
                Ok(()) => return Ok(copy),
                // The bytes of the segment cannot be recovered completely.
                Err(error) if error.path() == Some(failed.path()) => return Err(error),
                // A lack of process resources says nothing about the new directory.
                Err(error) if is_out_of_resources(&error) => return Err(error),
                // The new directory fails too. Another one may work.
                Err(error) => copy = self.replacement(failed, &copy, used, &error)?,
            }
        }
    }

    /// Takes the directory of `failed` offline because of `cause`. Returns a new, empty segment in
    /// another directory, with the same base, with space for `used` bytes, and without a file name.
    /// `failed` is `original`, which the log uses, or a copy that was to replace it.
    ///
    /// # Errors
    /// If no other directory can take the segment, with the reason. The log is poisoned then.
    fn replacement(
        &self,
        original: &Segment,
        failed: &Segment,
        used: u64,
        cause: &Error,
    ) -> Result<Arc<Segment>> {
        let copy = self.create_elsewhere(original, failed, used, cause);
        copy.inspect_err(|error| {
            if !is_out_of_resources(error) {
                self.forget_failed(failed);
            }
        })
    }

    /// Like [`Log::replacement`], but `failed` stays marked as such after an error.
    fn create_elsewhere(
        &self,
        original: &Segment,
        failed: &Segment,
        used: u64,
        cause: &Error,
    ) -> Result<Arc<Segment>> {
        let directory = failed.directory();
        // A follower also moves its last segment out of a draining directory, which is healthy.
        let is_sick = cause.kind() != ErrorKind::NotLeader;
        let was_failing = is_sick && self.directories.mark_failed(directory, cause);
        // Saved before the copy has a name, so that recovery knows which of two files with the same
        // base to use. Also before anything else can fail: until a copy exists, the next open must
        // not rely on the pages of this file.
        self.save_failed(failed, was_failing)?;
        // The copy only replaces a file, so a store that is full still needs it.
        let create = || self.directories.create_unnamed(failed.base(), used);
        loop {
            let copy = self.directories.above_refuse(create)?;
            let Err(error) = self.remove_earlier_file(original, &copy) else { return Ok(copy) };
            let dir = copy.path().parent().expect("a segment file is in a directory");
            let is_of_target = error.path().is_some_and(|path| path.starts_with(dir));
            if !is_sick || !is_of_target || is_out_of_resources(&error) {
                return Err(error);
            }
            self.directories.mark_failed(copy.directory(), &error);
        }
    }

    /// Removes an earlier file of `original` that has failed in the directory of `copy`. Also
    /// removes its mark, which would make recovery ignore the copy.
    fn remove_earlier_file(&self, original: &Segment, copy: &Segment) -> Result<()> {
        if !self.saved.lock().has_failed(copy.directory(), copy.base()) {
            return Ok(());
        }
        // A power failure could leave only that file.
        let is_needed = !original.is_name_durable() && copy.exists()?;
        if is_needed || original.directory() == copy.directory() {
            let text = "the segment has failed here before, and its old file is still needed";
            return Err(Error::new(ErrorKind::Io, text).at(copy.path()));
        }
        match self.directories.registry().find(copy.directory()) {
            Some(target) => self.clear_failed(original, target),
            None => Ok(()),
        }
    }

    /// Copies `failed` to `copy`, and lets the log continue there.
    ///
    /// # Errors
    /// If the bytes of `failed` cannot be recovered completely, the error has its path. Otherwise
    /// the directory of `copy` has failed.
    fn copy(
        &self,
        failed: &Arc<Segment>,
        source: &dyn File,
        copy: &Arc<Segment>,
        end: Position,
        staged: &[(Position, Vec<u8>)],
    ) -> Result<()> {
        assert_eq!(
            (copy.base(), copy.end()),
            (failed.base(), failed.end()),
            "the copy covers the same range"
        );
        let end = end.min(failed.end());
        let target = copy.file()?;
        // Kept mapped while the copy is verified, so that the scan does not count against the
        // mappings of readers.
        let _map = copy.map_for_writing()?;
        let mut scan = Scan::new(SegmentList::new(vec![Arc::clone(copy)]), copy.base());
        let written = written_end(staged, failed, end);
        copy_range(failed, source, target.as_ref(), 0..written - failed.base())?;
        for (at, bytes) in staged.iter().filter(|(at, _)| failed.covers(*at)) {
            target.write_at(*at - failed.base(), bytes)?;
        }
        verify_copy(failed, &mut scan, end)?;
        target.sync()?;
        self.switch_to_copy(failed, source, copy, &mut scan)
    }

    /// Copies what was appended in the meantime, most of it without the append lock and the rest
    /// with it, and lets the log continue in `copy`.
    fn switch_to_copy(
        &self,
        failed: &Arc<Segment>,
        source: &dyn File,
        copy: &Arc<Segment>,
        scan: &mut Scan,
    ) -> Result<()> {
        let end = self.tail.lock().written_end(failed);
        copy_and_verify(failed, source, copy, scan, end)?;
        let mut tail = self.tail.lock();
        copy_and_verify(failed, source, copy, scan, tail.written_end(failed))?;
        let is_open = tail.open.as_ref().is_some_and(|(open, _)| Arc::ptr_eq(open, failed));
        let writer = if is_open { Some(self.writer_of_copy(&tail, copy)?) } else { None };
        // This identifies the directory of the copy once more.
        copy.exists()?;
        copy.link()?;
        assert!(self.segments.write().replace(copy), "retention deletes only durable segments");
        if let Some(writer) = writer {
            tail.open = Some((Arc::clone(copy), writer));
        }
        failed.set_moved(copy);
        Ok(())
    }

    /// Prepares appending to the copy of the open segment. It gets the reserved space on which the
    /// tail relies.
    fn writer_of_copy(&self, tail: &Tail, copy: &Arc<Segment>) -> Result<Writer> {
        let was_reserved = matches!(tail.open, Some((_, Writer::Map(_) | Writer::Stage)));
        if was_reserved
            && !copy.file()?.is_reserved()
            && copy.grow(copy.base(), tail.limit.max(tail.end))?
        {
            return self.reserved_writer(copy);
        }
        self.writer(copy)
    }
}

impl Tail {
    /// Returns the end of the bytes that were written to the file of `segment`.
    fn written_end(&self, segment: &Segment) -> Position {
        written_end(&self.staged, segment, self.end.min(segment.end()))
    }
}

/// Adds the steps that bring a store back to work whose segment `failed` cannot be copied.
fn with_way_out(cause: Error, failed: &Segment) -> Error {
    let dir = failed.path().parent().expect("a segment file is in a directory").display();
    cause.with_advice(&format!(
        "the segment cannot be copied: repair its disk, or give it up with `spanlog disks remove \
         {dir} --apply`; then reopen the store"
    ))
}

/// Makes the name of a segment durable, and opens and maps its file.
fn open_for_writing(segment: &Arc<Segment>) -> Result<()> {
    segment.sync_name()?;
    segment.file()?;
    segment.map_for_writing()?;
    Ok(())
}

/// Returns the end of the bytes below `end` that were written to the file of `segment`. Those that
/// follow are staged.
fn written_end(staged: &[(Position, Vec<u8>)], segment: &Segment, end: Position) -> Position {
    staged.iter().find(|(at, _)| segment.covers(*at)).map_or(end, |(at, _)| *at)
}

fn copy_range(
    failed: &Arc<Segment>,
    source: &dyn File,
    target: &dyn File,
    range: Range<u64>,
) -> Result<()> {
    assert!(range.end <= failed.len_bytes(), "the range is within the segment");
    let mut chunk = vec![0; CHUNK_BYTES.min(range.end - range.start) as usize];
    let zeros = chunk.clone();
    let mut at = range.start;
    while at < range.end {
        chunk.truncate((range.end - at) as usize);
        let end = at + chunk.len() as u64;
        match source.read_at(at, &mut chunk) {
            // The hole after an early padding must not take space in the copy.
            Ok(()) if zeros.starts_with(&chunk) => {}
            Ok(()) => target.write_at(at, &chunk)?,
            Err(_) if failed.is_mapped() => copy_mapped(failed, target, at..end)?,
            Err(error) => return Err(error.at(failed.path())),
        }
        at = end;
    }
    Ok(())
}

/// Copies a range that is no longer written from the mapping of `failed`. Only the system touches
/// the pages, so one that it drops meanwhile causes an error and no SIGBUS.
fn copy_mapped(failed: &Arc<Segment>, target: &dyn File, range: Range<u64>) -> Result<()> {
    let map = failed.map().and_then(|map| map.populate(range.clone(), Access::Read).map(|()| map));
    let map = map.map_err(|error| error.at(failed.path()))?;
    let bytes = map.bytes(range.clone(), Published::all()).expect("the whole file is mapped");
    target.write_at(range.start, bytes)
}

/// Copies and verifies the bytes from the position of `scan` to `end`.
fn copy_and_verify(
    failed: &Arc<Segment>,
    source: &dyn File,
    copy: &Segment,
    scan: &mut Scan,
    end: Position,
) -> Result<()> {
    assert!(scan.position() <= end, "the scan is not past the end of the log");
    let target = copy.file()?;
    copy_range(failed, source, target.as_ref(), scan.position() - copy.base()..end - copy.base())?;
    verify_copy(failed, scan, end)
}

/// Continues the scan of the copy, whose records must reach exactly to `end`.
fn verify_copy(failed: &Segment, scan: &mut Scan, end: Position) -> Result<()> {
    let stop = scan.run(&mut |_| Ok(()))?;
    if scan.position() == end {
        return Ok(());
    }
    let text = format!("cannot copy the segment completely: {stop:?}");
    Err(Error::new(ErrorKind::Corrupt, text)
        .at(failed.path())
        .with_offset(scan.position().get())
        .with_limit(end.get()))
}

#[cfg(test)]
#[path = "failover_tests.rs"]
mod tests;
