//! Finds the end of the log, even if the last records are missing.
//!
//! A position or queue offset is never assigned twice. While the last records may be in an offline
//! directory, the store accepts no appends and keeps the saved watermarks of the end. Once that
//! directory is abandoned, the log continues after everything that it may have contained.

use std::ops::Range;
use std::path::Path;
use std::slice;

use crate::base::offsets::Position;
use crate::directory::retention::Directory;
use crate::directory::{Inventory, is_lost};
use crate::error::{Error, ErrorKind, Result};
use crate::log::{Stuck, fill};
use crate::options::OnDamage;
use crate::recovery::scan::Recovery;
use crate::recovery::survey::{Gaps, Refetch, Survey, awaits_files, fetches_gaps};

impl Survey {
    /// Returns how far the log reaches according to the watermarks and the queues. This is past
    /// the end of `report`, where its records stop, if segments are missing there. In a read-only
    /// store, first removes the records that are not acknowledged from the log.
    ///
    /// # Errors
    /// `Offline` if segments are missing, unless that is allowed or a directory is missing too.
    pub(crate) fn expected_end(&mut self, report: &mut Recovery) -> Result<Position> {
        let end = report.end;
        if self.options.read_only
            && let Some(limit) = self.acknowledged
            && limit <= end
        {
            // The writing process may replace the later files.
            self.snapshot.remove_after(limit);
            report.end = limit;
            return Ok(limit);
        }
        if self.options.on_damage == OnDamage::Truncate {
            return Ok(end);
        }
        let last_end = self.snapshot.last().map_or(end, |last| last.end().max(end));
        let expected = match &self.watermarks {
            Some(watermarks) => watermarks.flushed,
            // After a crash of RocketMQ, queues may be ahead of the log, but not by a whole
            // segment.
            None => {
                let slack = if self.clean { end } else { last_end };
                let queued = self.records_end(&self.queues)?;
                if queued > slack { queued } else { end }
            }
        };
        let missing = last_end..expected;
        if expected <= end || self.partial || self.options.allow_offline || self.is_lost(&missing) {
            return Ok(expected.max(end));
        }
        let text = "the log is shorter than expected: segments or a directory are missing";
        Err(Error::new(ErrorKind::Offline, text)
            .with_advice("the option allow_offline opens the store without them")
            .at(&self.root)
            .with_range(end.get()..expected.get()))
    }

    /// Returns why the store must not accept appends, if records may be missing at the end. This
    /// includes a last segment whose flush had failed: its valid copy may be offline.
    pub(crate) fn why_end_is_missing(
        &self,
        expected: Position,
        report: &Recovery,
        built_with_gaps: bool,
    ) -> Option<String> {
        // A range that was abandoned earlier says nothing about the segments that followed it.
        if self.end_of_lost(report.end).is_some_and(|base| expected <= base) {
            return None;
        }
        // Readers of a node need only what is acknowledged. For a writer, see `settle_end`.
        if fetches_gaps(self) || self.gaps != Gaps::Refused && self.acknowledged <= Some(report.end)
        {
            return None;
        }
        let offline = self.directories.drives().offline();
        let is_complete = offline.is_empty() && report.offline.is_empty();
        // The log may end with a lost prefix, whose segment is missing too.
        let can_continue = report.end.get().is_multiple_of(self.directories.segment_len())
            || self.snapshot.find(report.end).is_some();
        if expected <= report.end
            && can_continue
            && (is_complete || self.is_end_known(report, built_with_gaps))
        {
            return None;
        }
        let text = "cannot append: the end of the log may be missing";
        match offline.first() {
            Some((path, _)) => Some(format!("{text}; the directory {} is offline", path.display())),
            None => Some(text.to_owned()),
        }
    }

    /// Returns true if no record that may be offline follows those of `report`, or has an offset
    /// that the queues do not know.
    fn is_end_known(&self, report: &Recovery, built_with_gaps: bool) -> bool {
        let was_closed_here = self.clean_end() == Some(report.end);
        if !was_closed_here && (built_with_gaps || !ends_in_active_segment(self, report)) {
            return false;
        }
        let table = self.offset_table.as_ref();
        if built_with_gaps && table.is_none_or(|table| table.position < report.end) {
            return false;
        }
        // That segment is empty if a gap ends there.
        let has_last_segment = was_closed_here && self.snapshot.file_at(report.end).is_some();
        if let Some(gap) = report.offline.last()
            && (gap.end > report.end || gap.end == report.end && !has_last_segment)
            && !self.directories.registry().bridged.iter().any(|range| range.end == gap.end.get())
            && !self.snapshot.prefixes().iter().any(|prefix| prefix.range.end == gap.end)
        {
            return false;
        }
        // Only a store with all its directories continues after an abandoned range.
        if let Some(lost) = self.lost.last()
            && lost.end > report.end.get()
        {
            return false;
        }
        let last = self.inventory.segments.iter().rfind(|found| found.base <= report.end);
        match (&self.watermarks, last) {
            (Some(saved), Some(last)) => !saved.has_failed(last.directory, last.base),
            _ => true,
        }
    }

    /// Returns the end of the last abandoned range, if the records stop before it. The log
    /// continues there, unless [`Survey::why_end_is_missing`] finds that it has reached further.
    pub(crate) fn end_of_lost(&self, end: Position) -> Option<Position> {
        let lost_end = Position::new(self.directories.registry().lost.last()?.end);
        if end < lost_end && self.directories.drives().offline().is_empty() {
            Some(lost_end)
        } else {
            None
        }
    }

    /// Moves the end of the log to `base`, after an abandoned range.
    pub(crate) fn continue_at(&self, base: Position, report: &mut Recovery) -> Result<()> {
        assert!(report.end < base, "no position is assigned twice");
        if let Some(last) = self.snapshot.last()
            && last.covers(report.end)
        {
            fill(self.disk.as_ref(), last, report.end - last.base()..last.len_bytes(), 0)?;
        }
        log::warn!("the log continues at {base}, after an abandoned range");
        report.end = base;
        Ok(())
    }

    /// Returns an error if the log ends in a read-only directory, which it cannot leave. If it
    /// continues at `next_base`, the rest of its segment is filled before that could move.
    pub(crate) fn check_end(&self, end: Position, next_base: Option<Position>) -> Result<()> {
        let has_writer = self.directories.all().iter().any(Directory::is_writer);
        if has_writer && next_base.is_none() {
            return Ok(());
        }
        let mut tail = self.snapshot.segments().iter().filter(|segment| end < segment.end());
        let fixed =
            tail.find(|segment| !self.directories.drives().is_writable(segment.directory()));
        let Some(last) = fixed else { return Ok(()) };
        let text = "the end of the log is in a read-only directory: open the store once with \
                    another role for it and the option adopt, or open it read-only";
        Err(Error::new(ErrorKind::Invalid, text).at(last.path()).with_offset(end.get()))
    }
}

/// Fails with `Corrupt` if other nodes may lack records after `end`, where the log would be cut.
pub(super) fn check_replaceable(survey: &Survey, end: Position, refetch: Refetch) -> Result<()> {
    if end >= refetch.from {
        return Ok(());
    }
    let text = "the leader has gaps, so it cannot replace what is damaged";
    Err(Error::new(ErrorKind::Corrupt, text)
        .with_advice("to open the store, set the option on_damage to skip or truncate")
        .at(&survey.root)
        .with_range(end.get()..refetch.from.get()))
}

/// Fails with `Io` if a file before `lost_end` is `stuck`. The log is going to skip its positions,
/// so no new segment would take precedence over it.
pub(super) fn check_none_stuck(stuck: &Stuck, lost_end: Position) -> Result<()> {
    // The error names it, because a truncation does not try those before it.
    let Some(last) = stuck.later.last() else { return Ok(()) };
    if stuck.later.iter().all(|segment| lost_end <= segment.base()) {
        return Ok(());
    }
    Err(cannot_remove(last.path()))
}

/// Sets aside the files that failovers and moves have left of the segments in `skipped`, which a
/// truncation deletes before an abandoned range. They would take the place of those segments.
pub(super) fn set_old_files_aside(survey: &mut Survey, skipped: Range<Position>) -> Result<()> {
    let segment_len = survey.directories.segment_len();
    let drives = survey.directories.drives();
    let registry = survey.directories.registry();
    let start = survey.watermarks.as_ref().map_or(Position::ZERO, |saved| saved.start);
    let first = skipped.start.max(start).get().div_ceil(segment_len);
    for number in first..skipped.end.get().div_ceil(segment_len) {
        let base = Position::new(number * segment_len);
        // Such a file is incomplete, so it cannot pass for an abandoned segment.
        let is_incomplete =
            survey.snapshot.prefix_at(base).is_some() || registry.unsealed_from(base).is_some();
        if is_incomplete || survey.is_lost(&(base..base + 1)) {
            continue;
        }
        let current = survey.snapshot.find(base).map(|segment| segment.path());
        for found in drives.files_of(base)? {
            if found.len == 0 || current == Some(&found.path) {
                continue;
            }
            if !drives.is_writable(found.directory) {
                return Err(cannot_remove(&found.path));
            }
            drives.keep_old_file(found.directory, &found.path)?;
            survey.inventory.failed_segments.retain(|old| old.path != found.path);
        }
    }
    Ok(())
}

fn cannot_remove(path: &Path) -> Error {
    Error::new(ErrorKind::Io, "cannot remove a segment after the end of the log").at(path)
}

/// Returns where a log that is expected to reach `expected` continues after an abandoned range
/// that ends at `lost_end`. A truncation may have deleted segments before that range, and the
/// one in which it ends. They are abandoned too, because nothing else would explain the gap.
pub(super) fn abandon_truncated(
    survey: &mut Survey,
    expected: Position,
    lost_end: Position,
) -> Result<Position> {
    if expected > lost_end {
        return Ok(lost_end);
    }
    let segment_len = survey.directories.segment_len();
    let base = lost_end.get().next_multiple_of(segment_len);
    let skipped = expected.get().next_multiple_of(segment_len).min(lost_end.get())..base;
    if !skipped.is_empty() && !is_lost(&survey.lost, &skipped) {
        let change = survey.directories.begin_change()?;
        change.save_registry(|registry| registry.add_lost(slice::from_ref(&skipped)))?;
        survey.lost = survey.directories.registry().lost;
    }
    Ok(Position::new(base))
}

/// Returns the end of a read-only log whose records stop at `scanned`. That is where the writer
/// continues, whether or not an offset table shows it. Only the writer can fill the rest of a
/// segment, so the log of a reader does not continue from within one.
pub(super) fn end_for_reader(survey: &Survey, scanned: Position) -> Position {
    if survey.snapshot.last().is_some_and(|last| scanned < last.end()) {
        return scanned;
    }
    let start = survey.watermarks.as_ref().map_or(Position::ZERO, |saved| saved.start);
    let Some(end) = survey.end_of_lost(scanned) else { return scanned };
    // The log would be cut within the range, and its first records be skipped once they return.
    let is_acknowledged = survey.acknowledged.is_none_or(|limit| end <= limit);
    if is_acknowledged && survey.is_lost(&(scanned.max(start)..end)) { end } else { scanned }
}

/// Returns true if the records stop in a segment without a padding or at a cut, and the last
/// checkpoint covers all offline ones. No record is written, or counts as durable, before the
/// padding that precedes it. So a later segment has only what a power failure may lose.
fn ends_in_active_segment(survey: &Survey, report: &Recovery) -> bool {
    let checked = report.scanned_from.min(survey.flushed());
    survey.watermarks.is_some()
        // A node may have to truncate its log to any segment.
        && (survey.acknowledged.is_none() || report.offline.is_empty())
        && awaits_files(survey)
        && survey.directories.registry().doubtful.iter().all(|range| range.end <= report.end.get())
        && survey.flushed() <= report.end
        && (survey.snapshot.find(report.end).is_some() || is_cut_at(survey, report.end))
        && report.offline.iter().all(|gap| gap.end <= checked)
}

/// Returns true if no directory, missing or not, can have a segment of the log from `base` on.
fn is_cut_at(survey: &Survey, base: Position) -> bool {
    let Inventory { segments, stale, unsealed, .. } = &survey.inventory;
    survey.directories.registry().missing_with(base).is_empty()
        && segments.iter().chain(stale).chain(unsealed).all(|found| found.base < base)
}

/// Ends the log of a reader at the first missing record after the last checkpoint. Only a writer
/// decides whether the queues skip offsets there. Returns false if the store is not a reader that
/// lacks a directory after a crash. `restored` is the result of [`Survey::restore_queues`].
pub(super) fn end_before_missing(survey: &mut Survey, restored: Option<Position>) -> bool {
    let Survey { options, offset_table, .. } = &*survey;
    if !options.read_only
        || options.allow_offline
        || survey.clean
        || !survey.partial
        || survey.acknowledged.is_some()
        || restored.is_none() && offset_table.is_some()
    {
        return false;
    }
    let from = restored.unwrap_or_default().max(survey.start(Position::MAX_STORED));
    // The missing directory may continue such a file, which a refresh would take for the end.
    if let Some(saved) = &survey.watermarks
        && let Some(last) = survey.inventory.segments.last()
        && saved.has_failed(last.directory, last.base)
    {
        return false;
    }
    if let Some(gap) = survey.offline_in(from..Position::MAX_STORED).first() {
        let len = survey.directories.segment_len();
        survey.snapshot.remove_after(Position::new(gap.start.get() / len * len));
    }
    true
}
