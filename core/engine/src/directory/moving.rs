//! The files of a segment that moves to another directory.
//!
//! No system call changes names on two file systems at once, and RocketMQ must never find two
//! files with one name. So a move has three steps, each of which is durable before the next:
//!
//! 1. The complete copy is linked as `NAME.moving`. From now on, this file is the segment.
//! 2. The old file is deleted, or set aside if the copy is damaged.
//! 3. The copy is renamed to `NAME`.
//!
//! A store works with either name. The last two steps are repeated until they succeed, after a
//! crash or when the old disk refuses the deletion.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::aside::set_aside_as;
use crate::directory::retention::Directory;
use crate::directory::{Drives, set_aside};
use crate::disk::{Disk, parent_of};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::{is_moving, segment_name, segment_paths};
use crate::files::segment::{Segment, SegmentLocation};
use crate::options::Role;

/// What becomes of the other files of a segment that gets a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OldFiles {
    Delete,
    /// They may have bytes that the new one lacks.
    SetAside,
}

impl Drives {
    /// Gives a complete segment its name, durably. Gives up if its disk hangs.
    pub(crate) fn link_durably(&self, segment: &Arc<Segment>) -> Result<()> {
        let disk = self.disk_of(segment.directory());
        let segment = Arc::clone(segment);
        let file = segment.file()?;
        self.call(segment.directory(), move || {
            // An earlier process may have left a copy.
            if is_moving(segment.path()) && segment.exists()? {
                disk.remove(segment.path())?;
            }
            file.link(segment.path())?;
            if let Err(error) = segment.sync_name() {
                drop(segment.remove());
                return Err(error);
            }
            segment.close_file();
            Ok(())
        })
    }

    /// Makes the name of a segment durable. Gives up if its disk hangs.
    pub(crate) fn sync_name(&self, segment: &Arc<Segment>) -> Result<()> {
        if segment.is_name_durable() {
            return Ok(());
        }
        let named = Arc::clone(segment);
        self.call(segment.directory(), move || named.sync_name())
    }

    /// Completes the move of the segment at `base` to the directory `id`, and returns its final
    /// path. `source` is the only other directory that may have a file of it, if that is known.
    ///
    /// # Errors
    /// `Offline` or `Invalid` if a directory cannot be checked or changed, or an error of the disk.
    /// The segment keeps its temporary name then.
    pub(crate) fn finish_move(
        &self,
        id: u64,
        base: Position,
        source: Option<u64>,
        old_files: OldFiles,
    ) -> Result<PathBuf> {
        let mut directories = self.registry().directories;
        if let Some(source) = source {
            directories.retain(|other| other.id == id || other.id == source);
        }
        let target = match directories.iter().find(|other| other.id == id) {
            // While it is not ready, an earlier attempt may still be about to rename the file.
            Some(target) if target.role != Role::ReadOnly && self.is_ready(id) => target,
            _ => return Err(Error::new(ErrorKind::Offline, "the new directory cannot be changed")),
        };
        let [moving, plain] = segment_paths(&target.path, base);
        if !self.call_at(id, &moving, exists)? {
            return Ok(plain);
        }
        // A killed process may have linked the copy without making its name durable.
        self.call_at(id, &target.path, |disk, dir| disk.sync_dir(dir))?;
        for directory in &directories {
            self.remove_old_files(directory, base, &moving, old_files)?;
        }
        self.call_at(id, &moving, |disk, path| disk.rename(path, &path.with_extension("")))?;
        // After a crash, either name will do.
        if let Err(error) = self.call_at(id, &target.path, |disk, dir| disk.sync_dir(dir)) {
            log::warn!("the new name of a moved segment may not be durable: {error}");
        }
        Ok(plain)
    }

    /// Durably removes the files of the segment at `base` in a directory, except for `kept`.
    fn remove_old_files(
        &self,
        directory: &Directory,
        base: Position,
        kept: &Path,
        old_files: OldFiles,
    ) -> Result<()> {
        let Directory { id, path: dir, .. } = directory;
        if directory.is_missing() {
            let text = "an offline directory may have the old file";
            return Err(Error::new(ErrorKind::Offline, text).at(dir));
        }
        let is_writable = directory.is_online() && directory.role != Role::ReadOnly;
        for path in segment_paths(dir, base).iter().filter(|path| *path != kept) {
            if !self.call_at(*id, path, exists)? {
                continue;
            }
            if !is_writable {
                let text = "the old file is in a directory that cannot be changed";
                return Err(Error::new(ErrorKind::Invalid, text).at(path));
            }
            match old_files {
                OldFiles::Delete => self.call_at(*id, path, |disk, path| disk.remove(path))?,
                OldFiles::SetAside => self.keep_old_file(*id, path)?,
            }
        }
        // Also if there was no file: an earlier attempt may have failed here.
        if is_writable { self.call_at(*id, dir, |disk, dir| disk.sync_dir(dir)) } else { Ok(()) }
    }

    /// Returns the files of the segment at `base`, under either name, in all directories that can
    /// be read.
    pub(crate) fn files_of(&self, base: Position) -> Result<Vec<SegmentLocation>> {
        self.files_in(base, |_| true)
    }

    /// Like [`Drives::files_of`], in the directories whose ids are selected.
    pub(crate) fn files_in(
        &self,
        base: Position,
        is_selected: impl Fn(u64) -> bool,
    ) -> Result<Vec<SegmentLocation>> {
        let mut files = Vec::new();
        for row in self.registry().directories.iter() {
            if row.is_missing() || row.is_cut(base) || !is_selected(row.id) {
                continue;
            }
            for path in segment_paths(&row.path, base) {
                let disk = self.disk_of(row.id);
                let wanted = path.clone();
                if let Some(stat) = self.call_to_read(row.id, move || disk.stat(&wanted))? {
                    let len = stat.len;
                    let directory = row.id;
                    files.push(SegmentLocation { base, len, allocated: len, path, directory });
                }
            }
        }
        Ok(files)
    }

    /// Like [`Drives::call`], for a function of the directory's disk and of a path.
    fn call_at<T: Send + 'static>(
        &self,
        id: u64,
        path: &Path,
        work: fn(&dyn Disk, &Path) -> Result<T>,
    ) -> Result<T> {
        let disk = self.disk_of(id);
        let path = path.to_owned();
        self.call(id, move || work(disk.as_ref(), &path))
    }

    /// Moves a mirror to `path`, in its own directory, durably. No other file has that name.
    pub(crate) fn rename_mirror(&self, mirror: &Segment, path: &Path) -> Result<()> {
        let disk = self.disk_of(mirror.directory());
        let old = mirror.path().to_owned();
        let new = path.to_owned();
        self.call(mirror.directory(), move || {
            disk.rename(&old, &new)?;
            disk.sync_dir(parent_of(&new))?;
            disk.sync_dir(parent_of(&old))
        })
    }

    /// Sets a file of the directory `id` aside, where the healer still finds it.
    pub(crate) fn keep_old_file(&self, id: u64, path: &Path) -> Result<()> {
        let kept = self.call_at(id, path, set_aside)?;
        log::warn!("the old file of a segment is kept as {}", kept.display());
        Ok(())
    }
}

/// Sets a mirror aside like a segment of its directory.
pub(crate) fn keep_old_mirror(drives: &Drives, found: &SegmentLocation) -> Result<()> {
    let Some(row) = drives.registry().find(found.directory).cloned() else { return Ok(()) };
    let disk = drives.disk_of(row.id);
    let path = found.path.clone();
    let name = segment_name(found.base);
    let kept =
        drives.call(row.id, move || set_aside_as(disk.as_ref(), &path, &row.path.join(name)))?;
    log::warn!("a mirror that may be outdated is kept as {}", kept.display());
    Ok(())
}

fn exists(disk: &dyn Disk, path: &Path) -> Result<bool> {
    Ok(disk.stat(path)?.is_some())
}
