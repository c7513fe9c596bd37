//! Deletes segments before they expire, as long as that frees space.
//!
//! A deleted file keeps its space while a process has it open or a snapshot contains it, and some
//! file systems give the space back seconds later. The disks then stay full, and further rounds
//! would delete the whole log. So each forced deletion is measured, and after a few without effect,
//! none follows until the space appears (`docs/design/retention.md`).
//!
//! The account is saved with the watermarks, so it applies to every process that opens the store.

use crate::directory::SavedWatermarks;
use crate::directory::retention::{
    Cause, Deletion, Directory, Pressure, SegmentDecision, Situation, Unfreed, evaluate,
};
use crate::error::Result;
use crate::files::segment::{Segment, SegmentList};
use crate::files::{WATERMARKS, private_dir};
use crate::maintenance::cleaner::{Cleaner, DeletedSegment};
use crate::options::millis;

impl Cleaner {
    /// Returns true if the last probe calls for deleting segments before they expire.
    pub(super) fn needs_force(&self) -> bool {
        evaluate(&self.engine.directories.all(), &self.engine.policy()).force
    }

    /// Returns false while forced deletions wait for the space of earlier ones. `manual` is true if
    /// a caller requested the round.
    pub(super) fn permits_force(&self, manual: bool) -> bool {
        let Some((unfreed, now)) = self.unfreed() else { return true };
        unfreed.permits_round(&now, manual, millis(self.engine.policy().clean_interval))
    }

    /// Returns true if so many forced deletions have freed nothing that the current round ends.
    pub(super) fn has_stopped_forcing(&self) -> bool {
        self.unfreed().is_some_and(|(unfreed, _)| unfreed.has_stopped())
    }

    /// Describes that deletions free no space, with the likely cause, if that has stopped them or
    /// appends are refused.
    #[must_use]
    pub fn describe_unfreed(&self) -> Option<String> {
        let (unfreed, now) = self.unfreed()?;
        if unfreed.has_stopped() || now.is_full { Some(unfreed.to_string()) } else { None }
    }

    /// Returns the deletions whose space is still missing and needed, as of the last probe, and
    /// forgets the others.
    pub(super) fn unfreed(&self) -> Option<(Unfreed, Situation)> {
        let engine = &self.engine;
        let account = &engine.log.saved;
        if engine.options.read_only {
            let path = private_dir(&engine.root).join(WATERMARKS);
            let saved = SavedWatermarks::read(engine.disk.as_ref(), &path).ok()??;
            account.update_unfreed(|_| saved.unfreed);
        }
        let before = account.unfreed()?;
        let mut now = self.situation();
        if before.observe(&now).is_none() {
            // A file that was created since the last probe would count twice.
            engine.directories.probe();
            now = self.situation();
        }
        let is_needed = self.needs_force() && engine.policy().capacity == 0;
        let after = if is_needed { before.observe(&now) } else { None };
        // A deletion in between is newer than the measurement.
        let unfreed =
            account.update_unfreed(|last| if last == Some(before) { after } else { last });
        Some((unfreed?, now))
    }

    fn situation(&self) -> Situation {
        let engine = &self.engine;
        let directories = &engine.directories;
        let snapshot = engine.log.snapshot();
        let segments: u64 = snapshot.segments().iter().map(|one| one.allocated_bytes()).sum();
        let taken =
            (segments + snapshot.mirror_bytes()).saturating_add(directories.reserved_bytes());
        Situation {
            room: directories.available_bytes().saturating_add(taken),
            is_full: engine.is_full(),
            time_ms: engine.clock.now_ms(),
        }
    }

    /// Like [`Cleaner::delete_first`], and measures what that frees. Requires: the disks were just
    /// probed.
    pub(super) fn delete_forced(
        &self,
        decision: &SegmentDecision,
        now_ms: i64,
    ) -> Result<Vec<DeletedSegment>> {
        let engine = &self.engine;
        // A segment that grows during the measurement could pass for space that was freed.
        self.expect_deletion(super::end_of(decision));
        let snapshot = engine.log.snapshot();
        let directories = engine.directories.all();
        let room_before = self.situation().room;
        let mut measured = None;
        // A deleted segment always leaves the capacity, and nothing is expected of an offline disk.
        if engine.policy().capacity == 0
            && let Some(segment) = snapshot.find(decision.base)
            && let Some(directory) = directories.iter().find(|row| row.id == segment.directory())
            && directory.is_online()
            && !is_one_of_few_held(segment, &snapshot)
        {
            measured = Some((segment, directory, segment.allocated_bytes(), measure(segment)));
        }
        // The segment may be deleted although this fails.
        let outcome = self.delete_first(decision, now_ms);
        engine.probe();
        if let Some((segment, directory, counted_bytes, bytes)) = measured
            && segment.end() <= engine.log.start()
        {
            self.record(&Deletion {
                bytes,
                counted_bytes,
                room_before,
                after: self.situation(),
                is_on_full_disk: directory.pressure >= Pressure::Force,
                log_segments: snapshot.segments().len(),
                cause: likely_cause(segment, directory),
            });
        }
        outcome
    }

    fn record(&self, deletion: &Deletion) {
        let log = &self.engine.log;
        let before = log.saved.unfreed();
        let unfreed = log.saved.update_unfreed(|earlier| Unfreed::after(earlier, deletion));
        if unfreed != before
            && let Err(error) = log.save_watermarks(false)
        {
            log::debug!("cannot save the result of a deletion yet: {error}");
        }
        if let Some(unfreed) = unfreed
            && unfreed.has_stopped()
        {
            log::warn!("{unfreed}");
        }
    }
}

/// Returns true if readers in this process use the segment, but not most of the others. Deleting it
/// frees nothing, but is known to lead to segments that do.
fn is_one_of_few_held(segment: &Segment, log: &SegmentList) -> bool {
    let all = log.segments();
    segment.is_held() && all.iter().filter(|other| other.is_held()).count() < all.len() / 2
}

/// Returns the space that the file of a segment takes now. It may have been compressed.
fn measure(segment: &Segment) -> u64 {
    // The deletion closes the file again.
    let Ok(file) = segment.file_to_read() else { return segment.allocated_bytes() };
    file.allocated_bytes().unwrap_or(segment.allocated_bytes())
}

fn likely_cause(segment: &Segment, directory: &Directory) -> Cause {
    if directory.usage_override.is_some() {
        Cause::GivenUsage
    } else if segment.is_held() {
        Cause::ThisProcess
    } else {
        Cause::Elsewhere
    }
}
