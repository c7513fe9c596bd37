//! Writes the parity of a group of finished segments, and gives it its name
//! (`docs/design/redundancy.md`).

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::guard::MirrorGuard;
use super::write::{Room, create_in, targets};
use crate::base::crc::checksum;
use crate::base::offsets::Position;
use crate::directory::{
    Drive, Extent, Leaving, Pending, STRIPE_BYTES, call_limit, read_extents, xor,
};
use crate::disk::{Disk, File};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::parity::{BLOCK_BYTES, ParityHeader, ParityShape, parity_path};
use crate::files::segment::{Mirror, Segment, used_bytes};
use crate::log::{Log, examine};
use crate::record::{MessageView, PADDING_BYTES, is_padding};

/// A parity that has no name yet. Its memory does not depend on the length of the segments.
#[derive(Debug)]
pub(crate) struct NewParity {
    pub(crate) group: Range<Position>,
    /// The members, each with its [`Segment::rewrites`] at the beginning.
    members: Vec<(Arc<Segment>, u64)>,
    /// Its lengths are those of the records that were found so far, and of a padding.
    header: ParityHeader,
    pub(crate) directory: u64,
    folder: PathBuf,
    file: Arc<dyn File>,
    /// The offset in the members up to which it is written.
    pub(crate) written: u64,
}

/// The running flush of some blocks of a parity.
pub(crate) struct ParityFlush {
    call: Pending<()>,
    bytes: u64,
}

impl ParityFlush {
    /// Waits until the blocks are durable.
    ///
    /// # Errors
    /// Those of the disk.
    pub(crate) fn wait(self) -> Result<()> {
        let outcome = self.call.wait(call_limit(self.bytes), || true);
        outcome.unwrap_or_else(|| Err(self.call.offline_error()))
    }
}

impl NewParity {
    /// Creates the file for consecutive `members`, in none of the directories `avoided`.
    ///
    /// # Errors
    /// `Full` if no other disk has room, or an error of a disk.
    pub(crate) fn create(
        log: &Log,
        members: &[Arc<Segment>],
        room: Room,
        avoided: &[u64],
    ) -> Result<Self> {
        let drives = log.directories.drives();
        let rewrites: Vec<_> = members.iter().map(|member| member.rewrites()).collect();
        let mut used = 0;
        for member in members {
            let measure = |one: &Arc<Segment>| used_bytes(one.open_privately()?.as_ref());
            used = used.max(Leaving::new(drives, member, None).call(measure)?);
        }
        let first = &members[0];
        let group = first.base()..members[members.len() - 1].end();
        let shape = ParityShape::new(&group, first.len_bytes(), used);
        let targets = targets(&MirrorGuard::new(log), members, room, avoided);
        let len = shape.file_len();
        let create = move |disk: &dyn Disk, folder: &Path| disk.create_reserved(folder, len);
        let (directory, folder, file) = create_in(log, targets, create)?;
        let header = ParityHeader { shape, used: vec![PADDING_BYTES; members.len()] };
        let members = members.iter().cloned().zip(rewrites).collect();
        Ok(Self { group, members, header, directory, folder, file, written: 0 })
    }

    /// Returns the offset in the members up to which it has to be written.
    pub(crate) fn end(&self) -> u64 {
        self.header.shape.data_bytes()
    }

    /// Returns true if a member has changed or moved, so that it has to begin again.
    pub(crate) fn is_outdated(&self, log: &Log) -> bool {
        let has_changed = |(one, rewrites): &(Arc<Segment>, u64)| one.rewrites() != *rewrites;
        let snapshot = log.snapshot();
        let current = snapshot.overlapping(self.group.clone()).iter().map(Arc::as_ptr);
        self.members.iter().any(has_changed)
            || !current.eq(self.members.iter().map(|(member, _)| Arc::as_ptr(member)))
    }

    /// Checks the members' records that begin before the offset `end`, and lists their damage.
    ///
    /// # Errors
    /// Those of their disks.
    pub(crate) fn examine_to(&mut self, log: &Log, end: u64) -> Result<()> {
        // This fills the cache from all disks at once.
        for at in (self.written..end).step_by(STRIPE_BYTES as usize) {
            match self.read_members(log, &(at..end.min(at + STRIPE_BYTES))) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::Offline => return Err(error),
                // The examination lists the damage.
                Err(_) => break,
            }
        }
        for ((member, _), used) in self.members.iter().zip(&mut self.header.used) {
            let base = member.base();
            // Otherwise its padding was reached.
            if self.written + PADDING_BYTES <= *used {
                let next = base + (*used - PADDING_BYTES);
                // The search for a boundary could be misled by the body of a record.
                let mut note = |view: &MessageView<'_>| {
                    if view.position() + PADDING_BYTES == base + *used {
                        *used += u64::from(view.size());
                    }
                };
                if next < base + end {
                    examine(log, next..member.end().min(base + end), &mut note)?;
                }
            }
        }
        Ok(())
    }

    /// Writes the blocks before the offset `end`, and starts their flush. Requires: they were
    /// examined.
    ///
    /// # Errors
    /// Those of any of the disks.
    pub(crate) fn write_to(&mut self, log: &Log, end: u64) -> Result<ParityFlush> {
        assert!(end.is_multiple_of(BLOCK_BYTES) && end <= self.end(), "blocks are written whole");
        let from = self.written;
        while self.written < end {
            let blocks = self.written..end.min(self.written + STRIPE_BYTES);
            self.write_stripe(log, &blocks)?;
            self.written = blocks.end;
        }
        if end == self.end() {
            self.check_paddings(log)?;
        }
        let file = Arc::clone(&self.file);
        let header = self.header.encode();
        let call = self.drive(log)?.start(move || {
            file.write_at(0, &header)?;
            file.sync()?;
            // Nobody reads these pages.
            file.drop_cache(0..file.len_bytes());
            Ok(())
        });
        Ok(ParityFlush { call, bytes: end - from })
    }

    /// Fails unless a padding follows the records that were found in each member.
    fn check_paddings(&self, log: &Log) -> Result<()> {
        for ((member, _), &used) in self.members.iter().zip(&self.header.used) {
            let at = used - PADDING_BYTES;
            let extent = Extent::of(&member.location(), at..used);
            let bytes = read_extents(log.directories.drives(), vec![extent])?.remove(0);
            if self.end() < used || !is_padding(&bytes, member.len_bytes() - at) {
                let error =
                    Error::new(ErrorKind::Corrupt, "the segment does not end with a padding");
                return Err(error.at(member.path()).with_offset(at));
            }
        }
        Ok(())
    }

    fn read_members(&self, log: &Log, blocks: &Range<u64>) -> Result<Vec<Vec<u8>>> {
        let extent = |member: &Arc<Segment>| Extent::of(&member.location(), blocks.clone());
        let extents = self.members.iter().map(|(member, _)| extent(member)).collect();
        read_extents(log.directories.drives(), extents)
    }

    fn write_stripe(&self, log: &Log, blocks: &Range<u64>) -> Result<()> {
        let mut parts = self.read_members(log, blocks)?;
        let mut sum = vec![0; parts[0].len()];
        for ((member, _), part) in self.members.iter().zip(&mut parts) {
            self.header.mask(member.base(), blocks.start, part);
            xor(&mut sum, part);
        }
        let mut rows = Vec::new();
        for at in (0..sum.len()).step_by(BLOCK_BYTES as usize) {
            for part in parts.iter().chain([&sum]) {
                rows.extend(checksum(&part[at..][..BLOCK_BYTES as usize]).to_be_bytes());
            }
        }
        let file = Arc::clone(&self.file);
        let data_at = self.header.shape.data_at(blocks.start);
        let row_at = self.header.shape.row_at(blocks.start);
        self.call(log, blocks.end - blocks.start, move || {
            file.write_at(data_at, &sum)?;
            file.write_at(row_at, &rows)
        })
    }

    /// Runs `work`, which writes so many `bytes` to the disk of the parity.
    fn call(
        &self,
        log: &Log,
        bytes: u64,
        work: impl FnOnce() -> Result<()> + Send + 'static,
    ) -> Result<()> {
        self.drive(log)?.call_within(call_limit(bytes), work)
    }

    fn drive(&self, log: &Log) -> Result<Arc<Drive>> {
        match log.directories.drives().drive(self.directory) {
            Some(drive) if drive.hangs() => Err(drive.offline_error()),
            Some(drive) => Ok(drive),
            None => Err(Error::new(ErrorKind::Offline, "the directory was removed")),
        }
    }

    /// Gives the complete parity its name, and lists the mirrors that it yields. Does nothing if it
    /// is outdated.
    ///
    /// # Errors
    /// Those of its disk.
    pub(crate) fn install(&self, log: &Log) -> Result<()> {
        assert_eq!(self.written, self.end(), "only a complete parity gets a name");
        let mut guard = MirrorGuard::new(log);
        let registry = log.directories.registry();
        let is_writer = registry.find(self.directory).is_some_and(|row| row.is_writer());
        if self.is_outdated(log) || !is_writer || guard.folder_for_new(self.directory).is_none() {
            return Ok(());
        }
        let path = parity_path(&self.folder, &self.group);
        let found = self.header.shape.mirrors(&path, self.directory);
        // There may be no other place for the successor of a flawed parity.
        for old in log.snapshot().mirrors_at(self.group.start) {
            if old.file.path() == found[0].path {
                guard.remove(old)?;
            }
        }
        let disk = log.directories.drives().disk_of(self.directory);
        let file = Arc::clone(&self.file);
        let folder = self.folder.clone();
        let linked = self.call(log, 0, move || {
            file.link(&path)?;
            disk.sync_dir(&folder)
        });
        // The file may have its name, or get it later.
        linked.inspect_err(|_| guard.unlist(self.directory))?;
        let mirror = |found| Mirror::new(log.directories.segment(found), self.group.end);
        let mirrors: Vec<_> = found.into_iter().map(mirror).collect();
        log.segments.write().add_mirrors(mirrors);
        Ok(())
    }

    /// Closes the file. Nothing remains of it unless it has a name.
    pub(crate) fn close(self, log: &Log) {
        log.directories.drives().close_unnamed(self.directory, self.file);
    }
}
