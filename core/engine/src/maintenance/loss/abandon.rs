//! Removes a directory, and abandons its segments if it is offline.
//!
//! The registry is saved first. From then on, the next open would continue the log without the
//! segments. The running store then does the same. A poisoned one only saves what is lost, and
//! leaves the rest to the next open.
//!
//! If several directories were offline at the opening, it is unknown which of them had a missing
//! range. It is *in doubt* until the last of them is removed, or an opening finds all directories.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::base::offsets::{NextOffsets, Position, QueueOffset};
use crate::directory::retention::Directory;
use crate::directory::{Abandoned, without_segments};
use crate::disk::is_out_of_resources;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::is_moving;
use crate::files::segment::{Segment, SegmentList};
use crate::index::consume_queue::IndexEntry;
use crate::log::{CopyError, LogState, Purpose, Scan, SegmentCopy};
use crate::maintenance::loss::ranges::without;
use crate::record::PADDING_BYTES;

impl Engine {
    /// Removes an empty directory, or an offline one with its segments.
    ///
    /// `was_clean` is [`Recovery::was_clean`](crate::recovery::Recovery::was_clean). If the end of
    /// the log was offline, `resume` is called once the ends of the queues are known, and before
    /// anything can be appended.
    ///
    /// # Errors
    /// `Invalid` if the directory is online and has segments, or has returned since the opening;
    /// or if segments would be lost, unless `may_lose`. `Full` if its readable segments fit
    /// nowhere, or an error of a disk.
    pub fn remove_directory(
        &self,
        path: &Path,
        was_clean: bool,
        may_lose: bool,
        resume: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        self.directories.probe();
        let detach = |directory: &Directory| {
            self.log.wait_for_running_flush();
            self.log.wait_for_appends();
            if self.directories.drives().has_returned(directory.id) {
                let text = "the directory was offline when the store was opened, and is back: \
                            reopen the store to use its segments";
                return Err(Error::new(ErrorKind::Invalid, text).at(&directory.path));
            }
            if !directory.is_online() {
                self.rescue(directory)?;
                let abandoned = self.abandoned_with(Some(directory.id), was_clean)?;
                if may_lose || abandoned.lost.is_empty() && abandoned.doubtful.is_empty() {
                    return Ok(abandoned);
                }
                let text =
                    "other nodes have the messages of the directory: replace the whole store";
                return Err(Error::new(ErrorKind::Invalid, text).at(&directory.path));
            }
            if !self.segments_in(directory).is_empty() {
                let text = "the directory still contains segments: drain it first";
                return Err(Error::new(ErrorKind::Invalid, text).at(&directory.path));
            }
            Ok(Abandoned { lost: Vec::new(), doubtful: self.directories.registry().doubtful })
        };
        let finish = |directory: &Directory| {
            if directory.is_online() { Ok(()) } else { self.continue_without(directory, resume) }
        };
        self.directories.begin_change()?.remove(path, detach, finish)
    }

    /// Abandons the ranges without a segment. The next open continues without them.
    pub fn abandon_missing(&self, was_clean: bool) -> Result<()> {
        self.directories.abandon(&self.abandoned_with(None, was_clean)?)
    }

    fn segments_in(&self, directory: &Directory) -> Vec<Arc<Segment>> {
        let snapshot = self.log.snapshot();
        let all = snapshot.segments().iter();
        all.filter(|segment| segment.directory() == directory.id).cloned().collect()
    }

    /// Moves the end of the log out of an offline directory, and copies the segments that can still
    /// be read, if only through a mapping.
    fn rescue(&self, directory: &Directory) -> Result<()> {
        self.log.evacuate_last();
        // The log of a follower must not get a padding that its leader does not have.
        let status = &self.log.status;
        if let Some(last) = self.log.snapshot().last()
            && last.directory() == directory.id
            && !status.is(LogState::EndMissing)
            && !status.is(LogState::Following)
        {
            match self.log.end_segment(Purpose::Padding) {
                Err(error) if error.kind() == ErrorKind::Full => return Err(error),
                Err(error) => log::warn!("cannot end the last segment: {error}"),
                Ok(_) => {}
            }
        }
        let indexed = self.flush_and_index_to(self.log.appended());
        if let Err(error) = indexed.and_then(|()| self.write_checkpoint(false)) {
            log::warn!("cannot save the index entries of the last records: {error}");
        }
        for segment in self.segments_in(directory) {
            self.check_open()?;
            if self.use_old_file(&segment)? {
                continue;
            }
            let Some(used_end) = self.readable_end(directory, &segment)? else { continue };
            match self.copy_segment(&segment, used_end) {
                Ok(()) => log::info!("saved the segment {}", segment.path().display()),
                // The segment is still readable, so nothing has to be lost.
                Err(error) if !directory.is_missing() || error.kind() == ErrorKind::Full => {
                    return Err(error.with_advice("add a directory for the readable segments"));
                }
                Err(error) => log::warn!("cannot save {}: {error}", segment.path().display()),
            }
        }
        Ok(())
    }

    /// Undoes the move of a segment if its old file still exists, and returns true. That file is
    /// complete, because only finished segments move.
    fn use_old_file(&self, segment: &Arc<Segment>) -> Result<bool> {
        if !is_moving(segment.path()) {
            return Ok(false);
        }
        let files = self.directories.drives().files_of(segment.base())?;
        let old = files.into_iter().find(|found| {
            found.directory != segment.directory()
                && found.len == segment.len_bytes()
                && !self.log.saved.has_failed(found.directory, found.base)
        });
        Ok(old.is_some_and(|old| self.log.install(&self.directories.segment(old), Some(segment))))
    }

    /// Returns the end of the bytes that a copy of a segment in an offline directory needs, or
    /// `None` if not all of its records can be read.
    fn readable_end(
        &self,
        directory: &Directory,
        segment: &Arc<Segment>,
    ) -> Result<Option<Position>> {
        if segment.end() > self.log.flushed() {
            return Ok(None);
        }
        let outcome = if directory.is_missing() {
            // A disk that has failed may also hang.
            let segment = Arc::clone(segment);
            self.directories.drives().call(directory.id, move || scan_to_padding(&segment))
        } else {
            scan_to_padding(segment)
        };
        match outcome {
            // This says nothing about the segment.
            Err(error) if error.kind() == ErrorKind::Full || is_out_of_resources(&error) => {
                Err(error)
            }
            outcome => Ok(outcome.unwrap_or(None)),
        }
    }

    /// Replaces a segment that is readable up to `used_end` by a copy in another directory.
    fn copy_segment(&self, segment: &Arc<Segment>, used_end: Position) -> Result<()> {
        self.directories.probe();
        let used = used_end - segment.base();
        let target = self.directories.allocator().create_below_force(segment.base(), used)?;
        let mut copy = SegmentCopy::new(Arc::clone(segment), Arc::clone(&target));
        copy.copy_to(None, used_end).map_err(CopyError::into_error)?;
        let file = target.file()?;
        file.sync()?;
        // The check has to read what the device has.
        file.drop_cache(0..target.len_bytes());
        copy.verify_records(segment.end()).map_err(CopyError::into_error)?;
        self.directories.drives().link_durably(&target)?;
        if !self.log.install(&target, Some(segment)) {
            // Retention has deleted the segment meanwhile.
            self.directories.drives().remove_file(&target)?;
        }
        Ok(())
    }

    /// Returns true if a directory other than `id` has segments that are not known.
    fn has_unlisted_besides(&self, id: Option<u64>) -> bool {
        let mut ids = self.directories.registry().directories.into_iter().map(|other| other.id);
        ids.any(|other| Some(other) != id && self.directories.drives().is_unlisted(other))
    }

    /// Returns what is lost without `directory`, and what is in doubt.
    fn abandoned_with(&self, directory: Option<u64>, was_clean: bool) -> Result<Abandoned> {
        let snapshot = self.log.snapshot();
        let missing = self.missing_ranges(directory, was_clean)?;
        let mut doubtful = self.directories.registry().doubtful;
        if !self.has_unlisted_besides(directory) {
            let kept = snapshot.segments().iter().filter(|one| Some(one.directory()) != directory);
            let bases = kept.map(|segment| segment.base().get()).collect();
            let mut lost = without_segments(&doubtful, &bases, self.directories.segment_len());
            lost.extend(numbers(&missing));
            return Ok(Abandoned { lost, doubtful: Vec::new() });
        }
        let unknown = snapshot.gaps_in(self.log.start()..Position::MAX_STORED);
        let lost = without(&missing, &unknown);
        if directory.is_none_or(|id| self.directories.drives().is_unlisted(id)) {
            let open = without(&missing, &self.directories.registry().lost_positions());
            doubtful.extend(numbers(&without(&open, &lost)));
        }
        Ok(Abandoned { lost: numbers(&lost), doubtful })
    }

    /// Returns the ranges of the log that have no segment outside of `directory`. If the end may be
    /// missing, the last range extends to the first segment in which no position was ever assigned.
    fn missing_ranges(
        &self,
        directory: Option<u64>,
        was_clean: bool,
    ) -> Result<Vec<Range<Position>>> {
        let snapshot = self.log.snapshot();
        let mut end = snapshot.last().map_or(Position::ZERO, |last| last.end());
        end = end.max(self.log.appended());
        if self.log.status.is(LogState::EndMissing) {
            let flushed = self.log.saved.flushed();
            let len = self.directories.segment_len();
            let reached = self.log.appended().max(flushed).max(self.queues.records_end()?);
            // A killed process may have appended records that are not in any queue yet.
            let unindexed = if was_clean { 0 } else { len };
            end = end.max(Position::new(reached.get().next_multiple_of(len) + unindexed));
        }
        let mut kept = snapshot.segments().to_vec();
        kept.retain(|segment| Some(segment.directory()) != directory);
        // Without segments, the next open cannot tell where the log began.
        let start = if kept.is_empty() { Position::ZERO } else { self.log.start() };
        Ok(SegmentList::new(kept).gaps_in(start..end))
    }

    /// Lets the running store continue without a directory that the registry no longer has.
    fn continue_without(
        &self,
        directory: &Directory,
        resume: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        // No report is computed from half of the change.
        let reporting = self.losses.report.lock();
        if !self.has_unlisted_besides(Some(directory.id)) {
            self.log.set_gaps_are_lost(true);
        }
        self.log.remove_lost(|segment| segment.directory() == directory.id);
        self.log.saved.forget_directory(directory.id);
        self.losses.count_change();
        let is_waiting = self.log.status.is(LogState::EndMissing);
        // Another offline directory may have the end of the log.
        if !is_waiting || self.directories.drives().offline().is_empty() {
            self.continue_after_loss()?;
            if is_waiting {
                resume()?;
                self.log.status.leave(LogState::EndMissing);
                self.recover_deletions()?;
            }
            if !self.needs_reopening()
                && let Err(error) = self.log.ensure_last_segment()
            {
                log::warn!("cannot create the next segment yet: {error}");
            }
        }
        self.record_losses()?;
        if self.directories.drives().offline().is_empty() {
            self.checkpoints.accept_gaps();
        }
        self.losses.count_change();
        drop(reporting);
        self.notify_waiters();
        self.log_losses();
        if self.needs_reopening() {
            log::warn!("the store accepts appends again once it is reopened");
            // They name the failed files of the directory, whose id the next one may get.
            return self.log.save_watermarks(false);
        }
        if let Err(error) = self.write_checkpoint(false) {
            log::warn!("cannot write a checkpoint yet: {error}");
        }
        Ok(())
    }

    /// Returns true if the store knows the end of its log, but is poisoned and cannot move it.
    pub(super) fn needs_reopening(&self) -> bool {
        self.log.status.is(LogState::Poisoned) && !self.log.status.is(LogState::EndMissing)
    }

    /// Moves the ends of the log and of the queues past everything that was lost.
    fn continue_after_loss(&self) -> Result<()> {
        let mut ends = NextOffsets::new();
        for queue in self.queues.all() {
            let end = self.assigned_end(&queue)?.max(QueueOffset::new(queue.next()));
            ends.insert((queue.topic().to_owned(), queue.id()), end);
        }
        // The appends that were assigned these offsets.
        self.log.wait_for_appends();
        if self.needs_reopening() {
            self.index_to(self.log.appended())?;
            // The queues may have entries that are not durable, so the offsets of all are saved.
            return self.reserve_offsets(&ends);
        }
        if let Some(lost) = self.directories.registry().lost_positions().last() {
            self.log.continue_after(self.disk.as_ref(), lost)?;
        }
        self.flush_and_index_to(self.log.appended())?;
        let is_lost = |(topic, id): &(String, u32), end: &mut QueueOffset| {
            self.queues.find(topic, *id).is_some_and(|queue| queue.bounds().max < *end)
        };
        ends.retain(is_lost);
        self.reserve_offsets(&ends)?;
        if self.log.status.is(LogState::EndMissing) {
            let _indexing = self.indexer.lock();
            for queue in self.queues.all() {
                queue.trim(QueueOffset::ZERO, self.log.start())?;
            }
        }
        self.fill_lost_offsets();
        Ok(())
    }

    /// Adds fillers for lost messages at the ends of the queues, so that readers find them before
    /// the next append.
    pub fn fill_lost_offsets(&self) {
        let position = self.log.appended();
        let segment_len = self.options.segment_size;
        if self.options.read_only || position.get() < segment_len {
            return;
        }
        let _indexing = self.indexer.lock();
        let next = IndexEntry { position, ..IndexEntry::FILLER };
        self.queues.fill_reserved(IndexEntry::filler_before(next, segment_len));
    }

    /// Saves the lost messages, and reserves their offsets: a rebuild of the queues finds neither.
    /// Requires: the lock of the report is held.
    pub(super) fn record_losses(&self) -> Result<()> {
        let ranges = self.lost_ranges(&self.lost_gaps())?;
        self.extend_queues(&ranges)?;
        self.save_losses(&ranges)?;
        let mut ends = NextOffsets::new();
        for (name, offsets) in ranges.iter().flat_map(|range| &range.runs) {
            let end = ends.entry((**name).clone()).or_default();
            *end = QueueOffset::new(offsets.end).max(*end);
        }
        self.reserve_offsets(&ends)
    }

    /// Saves the losses if their file lacks a range. A repair abandons ranges only in the registry,
    /// and so does a removal that is interrupted. The file has to replace a registry that is lost.
    fn record_new_losses(&self) -> Result<()> {
        let _reporting = self.losses.report.lock();
        let saved = self.read_losses()?.into_iter().filter(|range| !range.is_partial());
        let saved: Vec<_> = saved.map(|range| range.positions).collect();
        let unsaved = without(&self.lost_gaps(), &saved);
        if unsaved.is_empty() { Ok(()) } else { self.record_losses() }
    }

    /// Makes the losses of a store that was just opened visible to readers, and logs them.
    pub fn announce_losses(&self) {
        let is_writer = !self.options.read_only && !self.log.status.is(LogState::EndMissing);
        if is_writer && self.log.gaps_are_lost() && self.has_lost_ranges() {
            self.fill_lost_offsets();
        }
        let has_file = self.disk.stat(&self.losses_path()).is_ok_and(|stat| stat.is_some());
        match if has_file || self.has_lost_ranges() { self.load_losses() } else { Ok(false) } {
            Ok(true) if is_writer => {
                if let Err(error) = self.record_new_losses() {
                    log::warn!("cannot save the list of lost messages yet: {error}");
                }
                self.log_losses();
            }
            Ok(_) => {}
            Err(error) => log::warn!("cannot list the lost messages: {error}"),
        }
    }

    fn log_losses(&self) {
        match self.losses() {
            Ok(losses) => losses.iter().for_each(|loss| log::warn!("{loss}")),
            Err(error) => log::warn!("cannot list the lost messages: {error}"),
        }
    }
}

/// Returns the end of the head of the padding of a finished segment, or `None` if the records before
/// it are not all valid.
fn scan_to_padding(segment: &Arc<Segment>) -> Result<Option<Position>> {
    let mut scan = Scan::new(SegmentList::new(vec![Arc::clone(segment)]), segment.base());
    let mut end = segment.base() + PADDING_BYTES;
    scan.run(&mut |view| {
        end += u64::from(view.size());
        Ok(())
    })?;
    if scan.position() != segment.end() {
        return Ok(None);
    }
    Ok(Some(end.min(segment.end())))
}

fn numbers(ranges: &[Range<Position>]) -> Vec<Range<u64>> {
    ranges.iter().map(|range| range.start.get()..range.end.get()).collect()
}
