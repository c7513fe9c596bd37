//! Moves a finished segment to another directory, while it is read and the log grows.
//!
//! The bytes are copied to a file without a name, so a copy that fails or is interrupted leaves
//! nothing behind. `directory/moving.rs` describes how the file then replaces the old one. No step
//! holds a lock of the log while it waits for a disk.

use std::path::PathBuf;
use std::sync::Arc;

use crate::directory::segment_paths;
use crate::disk::{Disk, File};
use crate::error::{Error, ErrorKind, Result};
use crate::log::Log;
use crate::retention::Directory;
use crate::segment::name::is_moving;
use crate::segment::{Segment, SegmentLocation};

/// A copy of a segment that is not complete yet.
#[derive(Debug)]
pub(crate) struct SegmentCopy {
    pub(crate) source: Arc<Segment>,
    pub(crate) target: Directory,
    file: Arc<dyn File>,
    /// Number of bytes that are copied, durable and verified.
    pub(crate) copied: u64,
}

impl SegmentCopy {
    /// Reserves the space for a copy of `source` in the directory `target`.
    pub(crate) fn new(disk: &dyn Disk, source: Arc<Segment>, target: Directory) -> Result<Self> {
        assert_ne!(source.directory(), target.id, "a segment moves to another directory");
        let file = disk.create_reserved(&target.path, source.len_bytes())?;
        Ok(Self { source, target, file, copied: 0 })
    }

    /// Returns true if all bytes are copied.
    pub(crate) fn is_complete(&self) -> bool {
        self.copied == self.source.len_bytes()
    }

    /// Returns the next bytes to copy, at most `max_bytes`.
    pub(crate) fn read(&self, max_bytes: u64) -> Result<Vec<u8>> {
        let len = max_bytes.min(self.source.len_bytes() - self.copied);
        let mut bytes = vec![0; len as usize];
        let file = self.source.file_to_read()?;
        self.source.close_file();
        file.read_at(self.copied, &mut bytes)?;
        Ok(bytes)
    }

    /// Adds `bytes` to the copy, flushes them, and compares them with what the device returns.
    /// Returns the number of bytes that had to be written.
    ///
    /// # Errors
    /// `Corrupt` if the device returns other bytes, or an error of the disk.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<u64> {
        let at = self.copied;
        let end = at + bytes.len() as u64;
        // The file contains zeros already, and a segment that ended early has little else.
        let len = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
        if len > 0 {
            self.file.write_at(at, &bytes[..len])?;
        }
        self.file.sync()?;
        self.file.drop_cache(at..end);
        let mut stored = vec![0; bytes.len()];
        self.file.read_at(at, &mut stored)?;
        // The pages of an old segment would displace those that readers need.
        self.file.drop_cache(at..end);
        if stored != bytes {
            let text = "the copy of the segment differs from the bytes that were written";
            return Err(Error::new(ErrorKind::Corrupt, text).at(&self.target.path).with_offset(at));
        }
        self.copied = end;
        Ok(len as u64)
    }
}

impl Log {
    /// Replaces a segment with its complete copy. Returns false if retention has deleted it
    /// meanwhile. Requires: no other thread moves segments.
    ///
    /// # Errors
    /// An error of the target's disk. The segment stays where it is then.
    pub(crate) fn switch_to(&self, disk: &dyn Disk, copy: &SegmentCopy) -> Result<bool> {
        let SegmentCopy { source, target, file, .. } = copy;
        assert!(copy.is_complete(), "only a complete copy gets a name");
        assert!(source.end() <= self.flushed(), "failover moves segments that are not durable");
        let [path, _] = segment_paths(&target.path, source.base());
        // An earlier attempt may have left its copy.
        if disk.stat(&path)?.is_some() {
            disk.remove(&path)?;
        }
        file.link(&path)?;
        disk.sync_dir(&target.path).inspect_err(|_| drop(disk.remove(&path)))?;
        let Some(moved) = self.redirect(source, target.id, path) else { return Ok(false) };
        // A segment whose last move is not complete may have old files anywhere.
        let only_source = Some(source.directory()).filter(|_| !is_moving(source.path()));
        if let Err(error) = self.finish_move(&moved, only_source) {
            log::warn!("{} keeps its temporary name for now: {error}", moved.path().display());
        }
        Ok(true)
    }

    /// Deletes the old files of a segment that was moved, and gives it its final name. See
    /// `Directories::finish_move`. Requires: no other thread moves segments.
    pub(crate) fn finish_move(&self, moved: &Arc<Segment>, source: Option<u64>) -> Result<()> {
        let path = self.directories.finish_move(moved.base(), moved.path(), source)?;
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
        drop(segments);
        if is_replaced {
            old.set_moved(&new);
            return Some(new);
        }
        // Otherwise the range was abandoned, and this may be the only file that is left of it.
        if old.end() <= self.start()
            && let Err(error) = self.save_watermarks(false).and_then(|()| new.remove_durably())
        {
            log::warn!("cannot remove the copy of a deleted segment until the next open: {error}");
        }
        None
    }
}
