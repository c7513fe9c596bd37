//! The blocks that are reserved for new segments (`docs/design/retention.md`).
//!
//! Parked messages and unfinished jobs have to move before their segment is deleted, which may take
//! a new one. While there are any, one file has its blocks, on a disk that takes segments. The file
//! is in the root if possible, because RocketMQ 4.9 refuses other entries among the segments.

use std::path::Path;

use crate::directory::Directories;
use crate::directory::drives::Drives;
use crate::directory::reserve::release;
use crate::directory::retention::{Directory, Pressure, evaluate};
use crate::disk::{Disk, EntryKind, store_dir_exists};
use crate::error::Result;
use crate::files::{SEGMENT_RESERVE, private_dir};
use crate::options::Role;

/// What a file system needs to create a segment, in addition to its blocks, at most.
const MAX_OVERHEAD_BYTES: u64 = 256 * 1024;

/// The reserve of an open store. Any thread may release it, but only one at a time may resize it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SegmentReserve<'a> {
    directories: &'a Directories,
}

impl<'a> SegmentReserve<'a> {
    pub(crate) fn of(directories: &'a Directories) -> Self {
        Self { directories }
    }

    /// Returns the length of the file that reserves `len` bytes of segments.
    pub(crate) fn file_len(len: u64) -> u64 {
        len + (len / 16).min(MAX_OVERHEAD_BYTES)
    }

    /// Returns the length of the file, or 0 if nothing is reserved where segments can be created.
    pub(crate) fn bytes(self) -> Result<u64> {
        match self.place(self.directories.segment_limit())? {
            Some(place) if !place.is_root => Ok(self.bytes_in_directory(place.id)),
            _ => self.bytes_in_root(),
        }
    }

    /// Returns the total length of the files in the segment directories that are online.
    pub(crate) fn bytes_outside_root(self) -> u64 {
        let mut bytes = 0_u64;
        for drive in self.directories.drives.by_id().values() {
            if drive.is_online() {
                bytes = bytes.saturating_add(drive.reserved_bytes());
            }
        }
        bytes
    }

    fn bytes_in_root(self) -> Result<u64> {
        let Directories { disk, root, .. } = self.directories;
        let stat = disk.stat(&private_dir(root).join(SEGMENT_RESERVE))?;
        Ok(stat.map_or(0, |stat| stat.len))
    }

    fn bytes_in_directory(self, id: u64) -> u64 {
        self.directories.drives.drive(id).map_or(0, |drive| drive.reserved_bytes())
    }

    fn is_ready(self, id: u64) -> bool {
        self.directories.drives.drive(id).is_some_and(|drive| drive.is_ready())
    }

    /// Returns the directory that should have the reserve for `len` bytes, if any takes segments.
    /// It may be the root.
    pub(crate) fn place(self, len: u64) -> Result<Option<Directory>> {
        let mut writers = self.directories.all();
        let root = writers.pop().expect("the root comes last");
        writers.retain(Directory::has_writing_role);
        let has_segments = writers.iter().any(|row| row.device == root.device);
        writers.retain(|row| row.is_online() && row.device != root.device);
        // If it moved, another program could take its blocks.
        if let Some(holder) = writers.iter().max_by_key(|row| self.bytes_in_directory(row.id))
            && let bytes @ 1.. = self.bytes_in_directory(holder.id)
        {
            // An interrupted move leaves the shorter file behind.
            let has_moved = has_segments && self.bytes_in_root().unwrap_or(0) > bytes;
            return Ok(Some(if has_moved { root } else { holder.clone() }));
        }
        let limit = self.directories.segment_limit();
        let missing = Self::file_len(len.min(limit)).saturating_sub(self.bytes_in_root()?);
        // The indexes need the space above `force`.
        let is_in_the_way = root.pressure_after(missing) >= Pressure::Force
            && writers.iter().any(|row| row.has_room(limit));
        if has_segments && !is_in_the_way {
            return Ok(Some(root));
        }
        Ok(writers.into_iter().max_by_key(|row| {
            (row.has_room(limit), row.usage.map(|usage| usage.available_bytes()))
        }))
    }

    /// Reserves the blocks for `len` bytes of segments, unless that reaches `refuse`. More than
    /// one segment is only added below `force`. The reserve moves if only another disk has room.
    pub(crate) fn resize(self, mut len: u64) -> Result<()> {
        let Some(place) = self.place(len)? else { return self.release() };
        self.release_outside_root(Some(place.id));
        let reserved = if place.is_root {
            self.bytes_in_root()?
        } else {
            self.release_in_root()?;
            self.bytes_in_directory(place.id)
        };
        if reserved == Self::file_len(len) {
            return Ok(());
        }
        self.directories.probe();
        if reserved < Self::file_len(len)
            && self.pressure_with(&place, reserved, len) >= Pressure::Force
            && let Some(other) = self.roomy_place(len)
            && self.create(&other, len).is_ok()
        {
            self.release_outside_root(Some(other.id));
            return if other.is_root { Ok(()) } else { self.release_in_root() };
        }
        let limit = self.directories.segment_limit();
        if len > limit && self.pressure_with(&place, reserved, len) >= Pressure::Force {
            if reserved >= Self::file_len(limit) {
                return Ok(());
            }
            len = limit;
        }
        // The old file then stays, because another program would take its blocks.
        if self.pressure_with(&place, reserved, len) == Pressure::Refuse {
            return Ok(());
        }
        self.create(&place, len)
    }

    /// Returns a directory that stays below `force` with another reserve for `len` bytes.
    fn roomy_place(self, len: u64) -> Option<Directory> {
        let mut writers = self.directories.all();
        let root = writers.pop().expect("the root comes last");
        writers.retain(|row| row.has_writing_role() && self.is_ready(row.id));
        writers.retain(|row| self.pressure_with(row, 0, len) < Pressure::Force);
        let has_segments = writers.iter().any(|row| row.device == root.device);
        if has_segments && self.pressure_with(&root, 0, len) < Pressure::Force {
            return Some(root);
        }
        writers.retain(|row| row.device != root.device);
        writers.into_iter().max_by_key(|row| row.usage.map(|usage| usage.available_bytes()))
    }

    /// Replaces the file in `place` by one for `len` bytes of segments.
    fn create(self, place: &Directory, len: u64) -> Result<()> {
        if !place.is_root {
            return self.directories.drives.set_reserve(place.id, Self::file_len(len));
        }
        self.release_in_root()?;
        let private = private_dir(&place.path);
        let file = self.directories.disk.create_reserved(&private, Self::file_len(len))?;
        file.link(&private.join(SEGMENT_RESERVE))
    }

    /// Returns the higher pressure of the capacity and the disk of `place`, if that had the reserve
    /// for `len` bytes instead of a file of `reserved` bytes.
    fn pressure_with(self, place: &Directory, reserved: u64, len: u64) -> Pressure {
        let bytes = Self::file_len(len);
        let mut after = self.directories.all();
        for row in &mut after {
            if row.shares_disk(place) {
                row.usage = row.usage.map(|usage| usage.freed(reserved).taken(bytes));
            }
            if let Some(used) = &mut row.capacity {
                used.used_bytes = used.used_bytes.saturating_sub(reserved) + bytes;
            }
        }
        let evaluation = evaluate(&after, &self.directories.policy());
        let mut highest = evaluation.capacity_pressure;
        for (row, pressure) in after.iter().zip(evaluation.pressures) {
            if row.shares_disk(place) && (row.is_root || row.has_writing_role()) {
                highest = highest.max(pressure);
            }
        }
        highest
    }

    /// Gives up the reserve. A segment directory that cannot be changed now keeps its file.
    pub(crate) fn release(self) -> Result<()> {
        self.release_outside_root(None);
        self.release_in_root()
    }

    /// Removes the file and its subdirectory from all segment directories.
    ///
    /// # Errors
    /// `Offline` or `Io` if one of them may still have the file.
    pub(crate) fn clear_directories(self) -> Result<()> {
        for row in self.directories.all() {
            let Some(drive) = self.directories.drives.drive(row.id) else { continue };
            // A call that hangs may still create it.
            let may_have_file = drive.reserved_bytes() > 0 || drive.is_busy() || row.is_missing();
            if may_have_file || (drive.is_ready() && row.role != Role::ReadOnly) {
                self.directories.drives.set_reserve(row.id, 0)?;
            }
        }
        Ok(())
    }

    fn release_in_root(self) -> Result<()> {
        let Directories { disk, root, .. } = self.directories;
        release(disk.as_ref(), &private_dir(root).join(SEGMENT_RESERVE))?;
        Ok(())
    }

    /// Removes the file from all segment directories but that with the id `kept`. One that was
    /// offline may return with a second file. Calls no disk that has none.
    pub(crate) fn release_outside_root(self, kept: Option<u64>) {
        for id in self.directories.drives.by_id().into_keys() {
            if Some(id) != kept {
                self.release_in_directory(id);
            }
        }
    }

    /// Removes the file from a segment directory, if that has one and is ready. Even the role
    /// read-only allows that, because the file has no content.
    pub(super) fn release_in_directory(self, id: u64) {
        if self.bytes_in_directory(id) > 0
            && let Err(error) = self.directories.drives.set_reserve(id, 0)
        {
            log::debug!("cannot release the reserved segment yet: {error}");
        }
    }
}

impl Drives {
    /// Replaces the file in directory `id` by one of `bytes`, or by none if that is 0.
    fn set_reserve(&self, id: u64, bytes: u64) -> Result<()> {
        let Some(drive) = self.drive(id) else { return Ok(()) };
        if !drive.is_ready() {
            return Err(drive.offline_error());
        }
        self.call(id, move || {
            drive.change_reserve(|| replace_file(drive.as_ref(), &drive.path, bytes))
        })
    }
}

fn replace_file(disk: &dyn Disk, dir: &Path, bytes: u64) -> Result<()> {
    remove_segment_reserve(disk, dir)?;
    if bytes == 0 {
        return Ok(());
    }
    let file = disk.create_reserved(dir, bytes)?;
    let private = private_dir(dir);
    if !store_dir_exists(disk, &private, 1)? {
        disk.make_dir_unsynced(&private)?;
    }
    let linked = file.link(&private.join(SEGMENT_RESERVE));
    if linked.is_err() {
        remove_segment_reserve(disk, dir)?;
    }
    linked
}

/// Removes the reserve from the segment directory `dir`, and its subdirectory if that is empty.
/// Follows no symbolic link. Requires: `dir` is canonical.
pub fn remove_segment_reserve(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let private = private_dir(dir);
    let Some(stat) = disk.stat(&private)? else { return Ok(()) };
    if stat.kind != EntryKind::Directory || stat.canonical != private {
        return Ok(());
    }
    release(disk, &private.join(SEGMENT_RESERVE))?;
    if disk.list(&private)?.is_empty() {
        // Another thread may just have created a temporary file there.
        drop(disk.remove(&private));
    }
    Ok(())
}
