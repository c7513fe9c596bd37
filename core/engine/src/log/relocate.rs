//! Moves a finished segment to another directory, while it is read and the log grows.
//!
//! The bytes are copied to a file without a name, so a copy that fails or is interrupted leaves
//! nothing behind. `directory/moving.rs` describes how the file then replaces the old one. No step
//! holds a lock of the log while it waits for a disk.

use std::path::PathBuf;
use std::sync::Arc;

use crate::directory::Directories;
use crate::disk::File;
use crate::error::{Error, ErrorKind, Result};
use crate::log::Log;
use crate::retention::Directory;
use crate::segment::name::{is_moving, segment_paths};
use crate::segment::{Segment, SegmentLocation, create_segment_file, increment_end, used_bytes};

/// A copy of a segment that is not complete yet.
#[derive(Debug)]
pub(crate) struct SegmentCopy {
    directories: Arc<Directories>,
    pub(crate) source: Arc<Segment>,
    pub(crate) target: Directory,
    /// `None` only while the copy is dropped.
    file: Option<Arc<dyn File>>,
    /// Number of bytes that are copied, durable and verified.
    pub(crate) copied: u64,
    /// Number of bytes to copy. The rest of the source is a hole.
    used: u64,
}

impl SegmentCopy {
    /// Reserves the space for a copy of `source` in the directory `target`.
    pub(crate) fn new(
        directories: &Arc<Directories>,
        source: Arc<Segment>,
        target: Directory,
    ) -> Result<Self> {
        assert_ne!(source.directory(), target.id, "a segment moves to another directory");
        let disk = directories.disk_of(target.id);
        let dir = target.path.clone();
        let len = source.len_bytes();
        // The first read reports a source that fails.
        let used = measure(directories, &source).unwrap_or(len);
        let create = move || create_segment_file(disk.as_ref(), &dir, len, used);
        let file = directories.call(target.id, create)?;
        Ok(Self {
            directories: Arc::clone(directories),
            source,
            target,
            file: Some(file),
            copied: 0,
            used,
        })
    }

    fn file(&self) -> Arc<dyn File> {
        self.file.clone().expect("the file is open until the copy is dropped")
    }

    /// Returns true if all bytes are copied.
    pub(crate) fn is_complete(&self) -> bool {
        self.copied == self.used
    }

    /// Returns the next bytes to copy, at most `max_bytes`.
    pub(crate) fn read(&self, max_bytes: u64) -> Result<Vec<u8>> {
        let len = max_bytes.min(self.used - self.copied);
        let at = self.copied;
        let source = Arc::clone(&self.source);
        self.directories.call_to_read(source.directory(), move || {
            let mut bytes = vec![0; len as usize];
            let file = source.file_to_read()?;
            source.close_file();
            file.read_at(at, &mut bytes)?;
            Ok(bytes)
        })
    }

    /// Adds `bytes` to the copy. Returns the number of bytes that had to be written.
    ///
    /// # Errors
    /// See [`write_verified`].
    pub(crate) fn write(&mut self, bytes: Vec<u8>) -> Result<u64> {
        let at = self.copied;
        let end = at + bytes.len() as u64;
        let file = self.file();
        let write = move || write_verified(file.as_ref(), at, &bytes);
        let written = self.directories.call(self.target.id, write);
        let written = written.map_err(|error| error.at(&self.target.path))?;
        self.copied = end;
        Ok(written)
    }

    /// Gives the complete copy its temporary name, durably, and returns its path.
    fn link(&self) -> Result<PathBuf> {
        assert!(self.is_complete(), "only a complete copy gets a name");
        let id = self.target.id;
        let dir = self.target.path.clone();
        let [path, _] = segment_paths(&dir, self.source.base());
        let disk = self.directories.disk_of(id);
        let file = self.file();
        let name = path.clone();
        let linked = self.directories.call(id, move || {
            // An earlier process may have left a copy.
            if disk.stat(&name)?.is_some() {
                disk.remove(&name)?;
            }
            file.link(&name)?;
            disk.sync_dir(&dir)
        });
        linked.inspect_err(|_| self.directories.remove_later(id, &path))?;
        Ok(path)
    }
}

impl Drop for SegmentCopy {
    fn drop(&mut self) {
        self.directories.close_unnamed(self.target.id, self.file.take());
    }
}

/// Returns the [`used_bytes`] of a finished segment.
fn measure(directories: &Directories, segment: &Arc<Segment>) -> Result<u64> {
    let len = segment.len_bytes();
    if increment_end(0, len) == len {
        return Ok(len);
    }
    let segment = Arc::clone(segment);
    directories.call_to_read(segment.directory(), move || {
        let file = segment.file_to_read()?;
        segment.close_file();
        used_bytes(file.as_ref())
    })
}

/// Writes `bytes` at offset `at` of a new file, flushes them, and compares them with what the
/// device returns. Returns the number of bytes that had to be written.
///
/// # Errors
/// `Corrupt` if the device returns other bytes, or an error of the disk.
fn write_verified(file: &dyn File, at: u64, bytes: &[u8]) -> Result<u64> {
    let range = at..at + bytes.len() as u64;
    // The file contains zeros already, and a segment that ended early has little else.
    let len = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    if len > 0 {
        file.write_at(at, &bytes[..len])?;
    }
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
    Ok(len as u64)
}

impl Log {
    /// Replaces a segment with its complete copy. Returns false if retention has deleted it
    /// meanwhile. Requires: no other thread moves segments.
    ///
    /// # Errors
    /// An error of the target's disk. The segment stays where it is then.
    pub(crate) fn switch_to(&self, copy: &SegmentCopy) -> Result<bool> {
        let SegmentCopy { source, target, .. } = copy;
        assert!(source.end() <= self.flushed(), "failover moves segments that are not durable");
        self.clear_failed(source, target)?;
        let path = copy.link()?;
        let Some(moved) = self.redirect(source, target.id, path) else { return Ok(false) };
        // A segment whose last move is not complete may have old files anywhere.
        let only_source = Some(source.directory()).filter(|_| !is_moving(source.path()));
        if let Err(error) = self.finish_move(&moved, only_source) {
            log::info!("{} keeps its temporary name for now: {error}", moved.path().display());
        }
        Ok(true)
    }

    /// Makes the log continue outside of the directory `id`, so that all its segments can move.
    ///
    /// # Errors
    /// See [`Log::append`].
    pub(crate) fn leave_directory(&self, id: u64) -> Result<()> {
        let cause = match self.end_segment_in(id) {
            Err(error) if error.kind() == ErrorKind::NotLeader => error,
            outcome => return outcome,
        };
        // A follower must not add a padding. It copies the segment as after a failed flush.
        let _flushing = self.flushing.lock();
        self.check()?;
        let snapshot = self.snapshot();
        let Some(last) = snapshot.last().filter(|last| last.directory() == id) else {
            return Ok(());
        };
        if self.try_move(last, self.flushed().max(last.base()), &[], cause) {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Io, "cannot move the last segment").at(last.path()))
    }

    /// Deletes the old files of a segment that was moved, and gives it its final name. See
    /// `Directories::finish_move`. Requires: no other thread moves segments.
    pub(crate) fn finish_move(&self, moved: &Arc<Segment>, source: Option<u64>) -> Result<()> {
        let path = self.directories.finish_move(moved.directory(), moved.base(), source)?;
        self.redirect(moved, moved.directory(), path);
        Ok(())
    }

    /// Lets the log use the file at `path` for the segment `old`, and returns the new segment. If
    /// retention has deleted the segment, deletes this file too.
    fn redirect(&self, old: &Arc<Segment>, directory: u64, path: PathBuf) -> Option<Arc<Segment>> {
        let location = SegmentLocation { base: old.base(), len: old.len_bytes(), path, directory };
        let new = self.directories.segment(location);
        new.set_name_durable();
        let mut segments = self.segments.write();
        let is_listed = segments.find(old.base()).is_some_and(|listed| Arc::ptr_eq(listed, old));
        let is_replaced = is_listed && segments.replace(&new);
        if is_replaced {
            // Before retention can delete the new file, which readers of the old one must notice.
            old.forward_to(&new);
            drop(segments);
            old.release_file();
            return Some(new);
        }
        drop(segments);
        // Otherwise the range was abandoned, and this may be the only file that is left of it.
        if old.end() > self.start() {
            return None;
        }
        old.set_deleted();
        let removed = self.save_watermarks(false).and_then(|()| self.directories.remove_file(&new));
        if let Err(error) = removed {
            log::warn!("cannot remove the copy of a deleted segment until the next open: {error}");
        }
        None
    }
}
