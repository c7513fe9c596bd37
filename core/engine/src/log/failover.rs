//! Failover: moves a segment to another directory if its flush has failed, or its disk is full.
//!
//! After a failed flush the operating system may show pages as written that never reached the disk,
//! and may later drop them and read the old content back. So the file is never flushed again and
//! none of its bytes are trusted: everything up to the end of the log is copied, and the copy is
//! used once all of its records have valid checksums and it is durable. Appending continues in the
//! meantime. It waits only while the last appended bytes are copied and the copy replaces the
//! segment.
//!
//! Records that a dead disk no longer returns are left out: see `prefix.rs`. Such a copy ends
//! before any further record of it is durable. If its disk dies first, the same prefix grows.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::directory::Leaving;
use crate::disk::{File, is_out_of_resources, lacks_space, ok_unless_exhausted};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{Prefix, Segment, used_bytes};
use crate::log::copy::SegmentCopy;
use crate::log::copy_error::{CopyError, CopyResult};
use crate::log::failed_files::{self, ClearError};
use crate::log::prefix::first_cached_record;
use crate::log::tail::{Ending, Staged, Tail, Writer};
use crate::log::writer::{reserved_writer, writer};
use crate::log::{Log, LogState, MIN_FILLER_BYTES, Purpose, is_following, is_replicated};
use crate::record::{PADDING_BYTES, padding};

/// Why a segment that is not finished leaves its directory.
#[derive(Debug)]
pub(super) enum MoveReason {
    /// Its disk has failed or hangs. The directory is taken offline.
    Failed(Error),
    /// The directory is read-only; or it is drained or slow, and a follower must not pad a segment.
    Draining,
    /// Its disk has no space for the next write. The segment avoids the directories with these
    /// ids, among them its own. They stay online.
    Full(Vec<u64>),
}

/// What a flush or a failover has to make durable.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent<'a> {
    pub(super) end: Position,
    /// The bytes before `end` that were taken from the tail, and are not in their files yet.
    pub(super) staged: &'a Staged,
}

impl Extent<'_> {
    /// Returns the part of `segment` that is durable already.
    pub(super) fn durable(log: &Log, segment: &Segment) -> Self {
        Self { end: log.flushed().max(segment.base()), staged: &[] }
    }
}

/// Moves `segment` to another directory, and makes its part of `extent` durable there. Requires:
/// the flush lock is held.
///
/// # Errors
/// The cause of the move, if no other directory can take the segment. A lack of process resources
/// is returned as it is: the segment stays where it is, and the next flush moves it.
pub(super) fn fail_over(
    log: &Log,
    segment: &Arc<Segment>,
    extent: Extent<'_>,
    mut reason: MoveReason,
) -> Result<()> {
    debug_assert!(log.flushing.try_lock().is_none(), "the flush lock is held");
    let path = segment.path().display();
    match &reason {
        MoveReason::Failed(cause) if is_out_of_resources(cause) => return Err(cause.duplicate()),
        MoveReason::Failed(cause) => log::warn!("moving {path} to another directory: {cause}"),
        MoveReason::Draining => log::info!("moving {path} to another directory"),
        MoveReason::Full(_) => log::warn!("moving {path} to another directory: its disk is full"),
    }
    let prefix = log.snapshot().prefix_at(segment.base()).cloned();
    let may_be_stale = log.status.is(LogState::EndMissing)
        && log.saved.has_failed(segment.directory(), segment.base());
    let mut failover = Failover { log, segment, extent, prefix, unflushed: None, may_be_stale };
    let copy = match failover.relocate(&mut reason) {
        Ok(copy) => copy,
        Err(error) => return Err(explain(segment, reason, error)),
    };
    // The log already continues in the copy, so a failure here is one of the copy.
    if let Err(error) = copy.sync_name() {
        fail_over(log, &copy, extent, MoveReason::Failed(error))?;
    }
    if copy.end() <= extent.end {
        copy.close_file();
    }
    // If the copy has failed too, the segment may be back at this path, in a new file.
    match log.snapshot().find(segment.base()) {
        Some(current) if current.path() == segment.path() => {}
        _ if failed_files::has_prefix(log, segment.directory(), segment.base()) => {}
        _ => failed_files::remove(log, segment),
    }
    Ok(())
}

/// Returns the ids of the directories on the disks that protect the segment at `base`: with a
/// mirror, or with a part of its group.
pub(crate) fn directories_beside_mirrors(log: &Log, base: Position) -> Vec<u64> {
    let registry = log.directories.registry();
    let snapshot = log.snapshot();
    let mut ids = Vec::new();
    for mirror in snapshot.mirrors_at(base) {
        let members = snapshot.overlapping(mirror.span.clone()).iter();
        for file in members.filter(|member| member.base() != base).chain([&mirror.file]) {
            let disk = registry.find(file.directory()).map(|row| row.disk());
            let beside = registry.directories.iter().filter(|row| Some(row.disk()) == disk);
            ids.extend(beside.map(|row| row.id));
        }
    }
    ids
}

/// Returns the error of a failover whose copy has failed.
fn explain(segment: &Segment, reason: MoveReason, error: CopyError) -> Error {
    let is_unreadable = matches!(error, CopyError::Source(_));
    let error = error.into_error();
    if is_out_of_resources(&error) {
        return error;
    }
    log::error!("cannot move {}: {error}", segment.path().display());
    let MoveReason::Failed(cause) = reason else { return error };
    if !is_unreadable {
        return cause;
    }
    let dir = segment.path().parent().expect("a segment file is in a directory").display();
    cause.with_advice(&format!(
        "the segment cannot be copied: reopen the store; if that fails, repair the disk, or give \
         it up with `spanlog disks remove {dir} --apply`"
    ))
}

/// One attempt to move a segment.
#[derive(Debug)]
struct Failover<'a> {
    log: &'a Log,
    segment: &'a Arc<Segment>,
    extent: Extent<'a>,
    /// What the segment lacks already.
    prefix: Option<Prefix>,
    /// What the copy has to lack instead, because unflushed records cannot be read.
    unflushed: Option<Prefix>,
    /// A missing directory may have a longer copy of its file.
    may_be_stale: bool,
}

impl Failover<'_> {
    /// Copies the segment to the first directory that can take it, and installs the copy.
    fn relocate(&mut self, reason: &mut MoveReason) -> CopyResult<Arc<Segment>> {
        let file = ok_unless_exhausted(self.segment.file_to_read()).map_err(CopyError::Source)?;
        let used = self.used_bytes(file.as_deref());
        let mut source = Leaving::new(self.log.directories.drives(), self.segment, file);
        self.log.directories.revive_other_than(self.segment.directory());
        self.log.forget_removed_files();
        let mut target = self.replace(self.segment, used, reason)?;
        loop {
            match self.copy(&mut source, &target, reason) {
                Ok(()) => return Ok(target),
                // A lack of process resources says nothing about the new directory.
                Err(CopyError::Target(error)) if !is_out_of_resources(&error) => {
                    if lacks_space(&error)
                        && let MoveReason::Full(avoided) = reason
                    {
                        avoided.push(target.directory());
                        target = self.replace(self.segment, used, reason)?;
                    } else {
                        target = self.replace(&target, used, &MoveReason::Failed(error))?;
                    }
                }
                // Other nodes may have the unflushed records, so one of them had better take over.
                Err(CopyError::Source(error))
                    if self.may_omit(&error, reason) && !is_replicated(self.log) =>
                {
                    let prefix = self.longer_prefix(&source).ok_or(CopyError::Source(error))?;
                    self.unflushed = Some(prefix);
                    // Its space may be needed for the next one.
                    drop(target);
                    target = self.replace(self.segment, used, reason)?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the next prefix to try: up to the last page that the disk does not return, or else
    /// all that would have to be read.
    fn longer_prefix(&self, source: &Leaving) -> Option<Prefix> {
        let Self { log, segment, extent, .. } = *self;
        let base = segment.base();
        let tail = log.tail.lock();
        let mut end = written_end(extent.staged, segment, tail.written_end(segment));
        if end == segment.end() {
            end = segment.padding().unwrap_or(self.last_padding());
        }
        for (at, bytes) in tail.unflushed.iter().rev() {
            if *at + bytes.len() as u64 == end && base <= *at {
                end = *at;
            }
        }
        drop(tail);
        let cached = source.call(move |segment| Ok(first_cached_record(segment, base..end)));
        let least = (self.durable_end() + 1).max(base + MIN_FILLER_BYTES);
        let end = cached.unwrap_or_default().into_iter().chain([end]).find(|&end| least <= end)?;
        // Until the first flush after a crash, a mirror knows better than the watermark.
        let snapshot = log.snapshot();
        let mirrored = snapshot.mirrors_at(base).iter().map(|mirror| mirror.end().min(end));
        let inherited = log.mirrors.inherited_end.get().map(|&inherited| inherited.min(end));
        let known = mirrored.max().or(inherited).unwrap_or(base);
        let durable_end = match &self.prefix {
            Some(prefix) if !prefix.unflushed().is_empty() => prefix.durable_end,
            _ => log.flushed().max(base).max(known),
        };
        Some(Prefix { durable_end, ..self.prefix_to(end) })
    }

    /// Returns the prefix that the copy lacks if its durable records before `end` are left out.
    fn prefix_to(&self, end: Position) -> Prefix {
        let Self { log, segment, .. } = *self;
        let source = self.prefix.as_ref().map_or(Some(segment.directory()), |prefix| prefix.source);
        let can_grow = log.is_in_use.load(Ordering::Acquire)
            && !is_following(log)
            && log.admit(Purpose::Message).is_ok();
        Prefix { can_grow, ..Prefix::offline(segment.base()..end, source) }
    }

    /// Returns the last position at which the segment can have its padding. The copy gets one there
    /// if that of an earlier process cannot be found.
    fn last_padding(&self) -> Position {
        self.segment.base() + (self.segment.len_bytes() - PADDING_BYTES)
    }

    /// Returns the writes that need not be read from the file, in order.
    fn known_writes(&self, tail: &Tail) -> VecDeque<(Position, Arc<Vec<u8>>)> {
        let mut known = tail.unflushed.clone();
        let omitted_end = self.unflushed.as_ref().map(|prefix| prefix.range.end);
        let new_padding = omitted_end.filter(|&end| end == self.last_padding());
        if let Some(at) = self.segment.padding().or(new_padding) {
            let left = u32::try_from(self.segment.end() - at).expect("a segment is below 2 GiB");
            known.push_back((at, Arc::new(padding(left).to_vec())));
        }
        known
    }

    /// Returns the prefix that the copy is known to lack.
    fn lacking(&self) -> Option<&Prefix> {
        self.unflushed.as_ref().or(self.prefix.as_ref())
    }

    /// Returns the space to reserve for the copy. If the disk no longer answers, the copy gets the
    /// blocks for unflushed records as it is written.
    fn used_bytes(&self, source: Option<&dyn File>) -> u64 {
        let used = match source {
            Some(file) if !self.hangs() => used_bytes(file).unwrap_or(0),
            _ => 0,
        };
        let durable = self.durable_end() - self.segment.base();
        used.max(self.segment.len_bytes().min(durable + PADDING_BYTES))
    }

    fn hangs(&self) -> bool {
        self.log.directories.drives().hangs(self.segment.directory())
    }

    /// Returns the end of the records that are durable in some file of the segment, or left out.
    fn durable_end(&self) -> Position {
        let start = self.lacking().map_or(self.segment.base(), |prefix| prefix.range.end);
        self.log.flushed().clamp(start, self.segment.end())
    }

    /// Returns a new, empty segment in another directory than that of `failed`, with space for
    /// `used` bytes, and without a file name. `failed` is the segment, or an earlier copy.
    fn replace(
        &self,
        failed: &Segment,
        used: u64,
        reason: &MoveReason,
    ) -> CopyResult<Arc<Segment>> {
        let error = match self.create_elsewhere(failed, used, reason) {
            Ok(target) => return Ok(target),
            Err(error) => error,
        };
        if !is_out_of_resources(&error) {
            self.log.saved.forget_failed(failed);
        }
        Err(CopyError::Target(error))
    }

    /// Like [`Failover::replace`], but `failed` stays marked as such after an error.
    fn create_elsewhere(
        &self,
        failed: &Segment,
        used: u64,
        reason: &MoveReason,
    ) -> Result<Arc<Segment>> {
        let directories = &self.log.directories;
        let was_failing = match reason {
            MoveReason::Failed(cause) => directories.mark_failed(failed.directory(), cause),
            MoveReason::Draining | MoveReason::Full(_) => false,
        };
        let mut avoided = match reason {
            MoveReason::Full(avoided) => avoided.clone(),
            MoveReason::Failed(_) | MoveReason::Draining => Vec::new(),
        };
        avoided.extend(self.prefix.as_ref().and_then(|prefix| prefix.source));
        // The disk of its mirror is the last choice.
        let mut apart = avoided.clone();
        apart.extend(directories_beside_mirrors(self.log, failed.base()));
        if apart.len() > avoided.len()
            && directories.allocator().has_room_for_copy(failed.base(), &apart)
        {
            avoided = apart;
        }
        // Saved before the copy has a name, so that recovery knows which of two files with the same
        // base to use. Also before anything else can fail: until a copy exists, the next open must
        // not rely on the pages of this file.
        failed_files::mark(self.log, failed, was_failing)?;
        loop {
            // The copy only replaces a file, so a store that is full still needs it.
            let target = directories.allocator().create_copy(failed.base(), used, &avoided)?;
            let error = match self.remove_earlier_file(&target) {
                Ok(()) => return Ok(target),
                Err(ClearError::Watermarks(error)) => return Err(error),
                Err(ClearError::Directory(error)) => error,
            };
            if !matches!(reason, MoveReason::Failed(_)) || is_out_of_resources(&error) {
                return Err(error);
            }
            directories.mark_failed(target.directory(), &error);
        }
    }

    /// Removes an earlier file of the segment that has failed in the directory of `target`. Also
    /// removes its mark, which would make recovery ignore the copy.
    fn remove_earlier_file(&self, target: &Segment) -> std::result::Result<(), ClearError> {
        if !self.log.saved.has_failed(target.directory(), target.base()) {
            return Ok(());
        }
        // A power failure could leave only that file.
        let is_needed =
            !self.segment.is_name_durable() && target.exists().map_err(ClearError::Directory)?;
        if is_needed || self.segment.directory() == target.directory() {
            let text = "the segment has failed here before, and its old file is still needed";
            return Err(ClearError::Directory(Error::new(ErrorKind::Io, text).at(target.path())));
        }
        failed_files::clear(self.log, target)
    }

    /// Copies the segment from `source` to `target`, and lets the log continue there.
    fn copy(
        &self,
        source: &mut Leaving,
        target: &Arc<Segment>,
        reason: &MoveReason,
    ) -> CopyResult<()> {
        let Self { log, segment, extent, .. } = *self;
        let end = extent.end.clamp(self.durable_end(), segment.end());
        let file = target.file().map_err(CopyError::Target)?;
        // Kept mapped while the copy is verified, so that the scan does not count against the
        // mappings of readers.
        let _map = target.map_for_writing().map_err(CopyError::Target)?;
        let mut copy = SegmentCopy::new(Arc::clone(segment), Arc::clone(target));

        // The unflushed records come first. Copying the others could evict them from the cache.
        copy.copied = self.durable_end();
        let unflushed = self.known_writes(&log.tail.lock());
        copy.copy_around(source, &unflushed, written_end(extent.staged, segment, end))?;
        for (at, bytes) in extent.staged {
            if segment.covers(*at) {
                copy.add(*at, bytes)?;
            }
        }
        // The rest of a padding need not be copied.
        copy.copied = end;
        let end = self.copy_appended(source, &mut copy)?;
        let omitted = self.copy_durable(source, &mut copy, end, reason)?;
        file.sync().map_err(CopyError::Target)?;
        if self.may_be_stale {
            // Otherwise the next opening would take this copy for the end of the log.
            failed_files::mark(log, target, false).map_err(CopyError::Source)?;
        }

        // What was appended in the meantime: most of it without the append lock, the rest with it.
        let end = self.copy_appended(source, &mut copy)?;
        copy.verify_records(end)?;
        let mut tail = log.tail.lock();
        let end = tail.written_end(segment);
        copy.copy_around(source, &self.known_writes(&tail), end)?;
        copy.verify_records(end)?;
        self.switch_to(target, omitted, &mut tail).map_err(CopyError::Target)
    }

    /// Continues `copy` up to the current end of the file, and returns that.
    fn copy_appended(&self, source: &mut Leaving, copy: &mut SegmentCopy) -> CopyResult<Position> {
        let tail = self.log.tail.lock();
        let end = tail.written_end(self.segment);
        let unflushed = self.known_writes(&tail);
        drop(tail);
        copy.copy_around(source, &unflushed, end)?;
        Ok(end)
    }

    /// Adds the durable records to `copy`, which has the later ones up to `end`, and verifies all.
    /// Returns those that it has left out because their disk is dead or hangs, or one is corrupt.
    fn copy_durable(
        &self,
        source: &mut Leaving,
        copy: &mut SegmentCopy,
        end: Position,
        reason: &MoveReason,
    ) -> CopyResult<Option<Prefix>> {
        let Self { log, segment, .. } = *self;
        let base = segment.base();
        let durable = self.durable_end();
        copy.copied = base;
        let mut copy_without = |source: &mut Leaving, prefix: Option<&Prefix>| {
            if let Some(prefix) = prefix {
                copy.omit(prefix, log)?;
            }
            copy.copy_to(source, durable)?;
            copy.verify_records(end)
        };
        let mut error = match copy_without(source, self.lacking()) {
            Err(CopyError::Source(error))
                if self.unflushed.is_none() && self.may_omit(&error, reason) =>
            {
                error
            }
            outcome => return outcome.map(|()| self.unflushed.clone()),
        };
        let corrupt = error.offset().filter(|_| error.kind() == ErrorKind::Corrupt);
        let from = corrupt.map_or(base, |at| Position::new(at + 1).clamp(base, durable));
        // The search may find a record within the body of another one.
        let cached = source.call(move |segment| Ok(first_cached_record(segment, from..durable)));
        let starts = cached.unwrap_or_default().into_iter().chain([durable]);
        let least = self.prefix.as_ref().map_or(base + MIN_FILLER_BYTES, |one| one.range.end + 1);
        for start in starts.filter(|&start| least <= start) {
            let prefix = self.prefix_to(start);
            error = match copy_without(source, Some(&prefix)) {
                Err(CopyError::Source(error)) => error,
                outcome => return outcome.map(|()| Some(prefix)),
            };
        }
        Err(CopyError::Source(error))
    }

    /// Returns true if the copy may lack records whose read has failed with `error`.
    fn may_omit(&self, error: &Error, reason: &MoveReason) -> bool {
        // The system may drop a page that it has failed to write, and read the old content. A
        // durable record that is corrupt may be intact on the device.
        (self.hangs() || matches!(error.kind(), ErrorKind::Io | ErrorKind::Corrupt))
            && !is_out_of_resources(error)
            && matches!(reason, MoveReason::Failed(_))
            && self.prefix.as_ref().is_none_or(|prefix| prefix.can_grow && !prefix.is_lost())
            && self.log.flushed() < self.segment.end()
    }

    /// Names the copy and installs it. It is complete, except for what is `omitted`.
    fn switch_to(
        &self,
        copy: &Arc<Segment>,
        omitted: Option<Prefix>,
        tail: &mut Tail,
    ) -> Result<()> {
        let writer = match &tail.open {
            Some((open, _)) if Arc::ptr_eq(open, self.segment) => Some(self.writer_of(copy, tail)?),
            _ => None,
        };
        // This identifies the directory of the copy once more.
        copy.exists()?;
        copy.link()?;
        // It may have got its blocks as it was written.
        copy.set_allocated_bytes(copy.allocated_bytes().max(self.segment.allocated_bytes()));
        if let Some(Prefix { range, can_grow, .. }) = &omitted {
            log::error!("positions {}..{} are offline with a failed disk", range.start, range.end);
            if *can_grow && copy.covers(tail.end) {
                let after_write = Ending::AfterWriteAt(tail.end);
                let is_write_stalled = tail.stall.is_stalled() && !tail.owes_padding;
                let repeats = is_write_stalled || tail.ending == after_write;
                tail.ending = if repeats { after_write } else { Ending::BeforeNextWrite };
                tail.limit = tail.end;
            }
        }
        if let Some(prefix) = &self.unflushed {
            self.log.left_behind.add(prefix.unflushed());
        }
        let is_installed = self.log.install_without(copy, Some(self.segment), omitted);
        assert!(is_installed, "retention keeps this segment");
        if let Some(writer) = writer {
            tail.open = Some((Arc::clone(copy), writer));
        }
        Ok(())
    }

    /// Prepares appending to the copy of the open segment. It gets the reserved space on which the
    /// tail relies.
    fn writer_of(&self, copy: &Arc<Segment>, tail: &Tail) -> Result<Writer> {
        let was_reserved = matches!(tail.open, Some((_, Writer::Map(_) | Writer::Stage)));
        if was_reserved
            && !copy.file()?.is_reserved()
            && copy.grow(copy.base(), tail.limit.max(tail.end))?
        {
            return reserved_writer(self.log, copy);
        }
        writer(self.log, copy)
    }
}

impl Tail {
    /// Returns the end of the bytes that were written to the file of `segment`.
    fn written_end(&self, segment: &Segment) -> Position {
        written_end(&self.staged, segment, self.end.min(segment.end()))
    }
}

/// Returns the end of the bytes below `end` that were written to the file of `segment`. Those that
/// follow are staged.
fn written_end(staged: &Staged, segment: &Segment, end: Position) -> Position {
    match staged.iter().find(|(at, _)| segment.covers(*at)) {
        Some((at, _)) => *at,
        None => end,
    }
}

#[cfg(test)]
#[path = "failover_tests.rs"]
mod tests;
