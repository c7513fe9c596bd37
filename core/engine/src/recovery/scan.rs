//! Recovery: finds the end of the log, distinguishes a torn tail from corruption, and completes the
//! queues.

use std::ops::Range;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::bad_queues::restore_without_bad_queues;
use super::kept::KeptDamage;
use super::new_root::may_be_unflushed;
use super::survey::{fetches_gaps, is_new_root};
use super::unwritten::restore_unwritten;
use crate::base::offsets::Position;
use crate::base::report::{optional_path_text, path_texts};
use crate::directory::with_logged;
use crate::disk::is_device_error;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::RecordBuffer;
use crate::index::checkpoint::OffsetTable;
use crate::index::consume_queue::{KnownOffsets, Unopened, needs_rebuild};
use crate::log::{
    Damaged, Passage, Scan, Sectors, StopReason, end_of_written, is_spoiled, lacks_only_head,
    may_lack_write, read_until_invalid,
};
use crate::options::OnDamage;
use crate::record::{Content, MessageView};
use crate::recovery::bridge::Bridge;
use crate::recovery::survey::Survey;

/// Number of records after which new index entries are published, to bound memory.
const PUBLISH_RECORDS: u64 = 65_536;

/// The result of recovery when a store was opened: what was found and repaired.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Recovery {
    /// True if the store had been closed cleanly.
    pub was_clean: bool,
    /// Position from which the log was read. Everything before it was already indexed.
    pub scanned_from: Position,
    /// End of the log.
    pub end: Position,
    /// Number of records read.
    pub records: u64,
    /// True if the consume queues were rebuilt from the whole log.
    pub rebuilt_queues: bool,
    /// Invalid bytes that a crash left at the end of the log. They were truncated, unless the store
    /// was opened read-only.
    pub torn_tail: Option<Damaged>,
    /// Number of valid records found after the end of the log. They were saved to a file before
    /// truncating.
    pub salvaged_records: u64,
    /// The file that contains the salvaged records, one after the other, if there are any. Each
    /// record contains its former position.
    #[serde(serialize_with = "optional_path_text")]
    pub salvaged_path: Option<PathBuf>,
    /// Corrupt ranges that were skipped, with `on_damage=skip`.
    pub skipped: Vec<Damaged>,
    /// Ranges of the log that are in offline directories, as positions.
    pub offline: Vec<Range<Position>>,
    /// Files in the segment directories that do not belong to the store. They were not changed.
    #[serde(serialize_with = "path_texts")]
    pub ignored: Vec<PathBuf>,
}

impl Survey {
    /// Restores the queues from the offset table. Returns the position from which to read the log,
    /// or `None` if the table does not match the files.
    pub(crate) fn restore_queues(&mut self) -> Result<Option<Position>> {
        let Some(table) = &mut self.offset_table else { return Ok(None) };
        let saved_last = table.last;
        table.last = table.last_record();
        let position = table.position;
        let times = table.times.saved();
        if !restore_from_table(self)? {
            self.offset_table.as_mut().expect("the table is kept").last = saved_last;
            return Ok(None);
        }
        if !self.queues.is_deferred() {
            self.queues.resume_unlisted()?;
        }
        *self.queues.times() = times;
        Ok(Some(position))
    }

    /// Returns true if the last record in the offset table still ends where the table says. Another
    /// program may have truncated the log and appended to it since. If the record may be offline or
    /// was lost, the table is trusted.
    pub(super) fn fits(&self, offset_table: &OffsetTable) -> Result<bool> {
        let start = self.first_base();
        if offset_table.position == start {
            return Ok(true);
        }
        if offset_table.position < start && !self.partial {
            return Ok(false);
        }
        // A log that never had a message may still have lost ranges and padded segments.
        let last = offset_table.last.map(|(position, _)| position);
        if last.is_none() && offset_table.queues.values().any(|bounds| bounds.max.get() > 0) {
            return Ok(false);
        }
        if let Some(last) = last
            && self.snapshot.file_at(last).is_none()
        {
            return Ok(self.partial || self.is_lost(&(last..last + 1)));
        }
        // It may be the position of a placeholder, or of a record that has died with its disk.
        let registry = self.directories.registry();
        if let Some(last) = last
            && (registry.is_bridged(last)
                || registry.end_of_torn(last).is_some_and(|end| end <= offset_table.position))
        {
            return Ok(true);
        }
        let mut position = last.unwrap_or(start);
        // Lost ranges may follow, and whole segments that a repair has padded.
        while position < offset_table.position {
            let lost = self.lost.iter().find(|lost| lost.contains(&position.get()));
            let is_last = Some(position) == last;
            if let Some(lost) = lost
                && !is_last
            {
                position = Position::new(lost.end).min(offset_table.position);
                continue;
            }
            let Some((segment, _)) = self.snapshot.file_at(position) else { return Ok(false) };
            let map = segment.map()?;
            let rest = position - segment.base()..segment.len_bytes();
            position = match RecordBuffer::default().classify(&map, rest, position.get())? {
                Content::Record(view) if is_last => position + u64::from(view.size()),
                Content::Padding => segment.end(),
                _ => return Ok(false),
            };
        }
        Ok(position == offset_table.position)
    }

    /// Returns true if ranges of the log may be offline that the queues need, given the result of
    /// [`Survey::restore_queues`]. They are rebuilt once the log is complete.
    pub(crate) fn builds_with_gaps(&self, restored: Option<Position>) -> bool {
        if !self.partial || fetches_gaps(self) {
            return false;
        }
        let start = self.first_base();
        // Mirrors may stand in for all that a missing directory has.
        let is_awaited = |gap: &&Range<Position>| self.mirrors.is_none() || !self.is_lost(gap);
        if let Some(gap) = self.snapshot.gaps().iter().rfind(is_awaited)
            && restored.unwrap_or(start) < gap.end
        {
            return true;
        }
        // They may also need the segments before the first one.
        let Some(saved) = &self.watermarks else { return false };
        let before = saved.start..start;
        restored.is_none_or(|position| position < start)
            && !before.is_empty()
            && is_awaited(&&before)
    }

    /// Reads the log from the position of `scan` to its end, and completes the queues as far as it
    /// is acknowledged. Sets `last` to the last record that was added to them. Returns true if
    /// there is something to truncate after the end. With `kept`, it continues past corrupt
    /// records, but the queues end there.
    ///
    /// # Errors
    /// `Corrupt` if the log is corrupt before its end and `on_damage` is `Refuse`.
    pub(super) fn read_log(
        &self,
        scan: &mut Scan,
        is_restored: bool,
        mut bridge: Option<&mut Bridge>,
        mut kept: Option<&mut KeptDamage>,
        last: &mut Option<(Position, i64)>,
        report: &mut Recovery,
    ) -> Result<bool> {
        report.was_clean = self.clean;
        report.scanned_from = scan.position();
        // See `Engine::entry_limit`. During a rebuild, no offset table relies on the files.
        let has_many = is_restored && self.queues.count() > self.queues.few();
        let limit = if has_many { self.flushed() } else { Position::MAX_STORED };
        let mut acknowledged = self.acknowledged.map_or(u64::MAX, Position::get);
        let truncate = loop {
            let has_bridge = bridge.is_some();
            let mut visit = |view: MessageView<'_>| {
                if view.position().get() >= acknowledged {
                    return Ok(());
                }
                if let Some(bridge) = &mut bridge {
                    bridge.lead_to(self, &view)?;
                }
                self.queues.apply(&view);
                *last = Some((view.position(), view.store_ms()));
                report.records += 1;
                if report.records.is_multiple_of(PUBLISH_RECORDS) {
                    self.queues.publish(limit);
                }
                Ok(())
            };
            let stop = match scan.run(&mut visit) {
                Err(error) if may_skip(self, &error) && !has_bridge => {
                    if pass_bad_sector(self, scan, error, &mut visit, &mut report.skipped)? {
                        break false;
                    }
                    continue;
                }
                stop => stop?,
            };
            let at = scan.position();
            let was_closed_here = stop == StopReason::Unwritten && self.clean_end() == Some(at);
            // The writing process may be truncating the rest.
            let is_hidden = self.options.read_only && at.get() >= acknowledged;
            if stop == StopReason::LastSegment || was_closed_here || is_hidden {
                break false;
            }
            // The log has continued after these records, which their old file may lack.
            if let Some(end) = self.snapshot.end_of_unflushed(at) {
                scan.continue_at(end);
                continue;
            }
            let next = scan.next_record()?;
            let damage = scan.damage(&stop, next);
            // The operator has accepted this loss. A node gets the records from its peers instead.
            if self.acknowledged.is_none() && is_spoiled(&self.snapshot, at)? {
                scan.advance_to(damage.range.end);
                report.skipped.push(Damaged { range: at..scan.position(), ..damage });
                continue;
            }
            if let Some(kept) = &mut kept
                && let Some(next) = next
                && kept.keep(self, &stop, at..next)?
            {
                acknowledged = acknowledged.min(at.get());
                scan.continue_at(next);
                continue;
            }
            if self.is_tail(at, next, &self.queues)? {
                let is_torn = next.is_some() || stop != StopReason::Unwritten;
                report.torn_tail = if is_torn { Some(damage) } else { None };
                break is_torn || !self.clean;
            }
            match self.options.on_damage {
                OnDamage::Refuse => return Err(refusal(damage)),
                OnDamage::Truncate => break true,
                OnDamage::Skip => report.skipped.push(damage),
            }
            let Some(next) = next else {
                // Do not reuse flushed positions, even if none of their records is left.
                scan.advance_to(self.flushed());
                if let Some(end) = end_of_last_record(self, at)? {
                    // A restore can heal it.
                    scan.advance_to(end);
                }
                break true;
            };
            scan.continue_at(next);
        };
        self.queues.publish(limit);
        // RocketMQ would not recover rebuilt entries, which may be of any age.
        if !is_restored || self.queues.changed() <= self.queues.few() {
            self.queues.write(limit, false);
        }
        report.end = scan.position();
        // Also recreate an empty preallocated segment after the end, as RocketMQ leaves it.
        Ok(truncate || self.snapshot.last().is_some_and(|last| report.end < last.base()))
    }

    /// Returns true if the log ends at `at`, where a scan stopped, and the bytes there are the
    /// remains of a crash. Returns false if it is corrupt there. `next` is the next valid record,
    /// and `found` has the records before `at`.
    ///
    /// After the flushed position, a crash may lose any write, but it changes no bytes. RocketMQ
    /// does not save this position, but it writes records in order and index entries after them.
    /// So the log is corrupt at `at` if a queue refers to a valid record after it, or if the next
    /// valid record is older than the store time up to which RocketMQ had flushed.
    pub fn is_tail(
        &self,
        at: Position,
        next: Option<Position>,
        found: &dyn KnownOffsets,
    ) -> Result<bool> {
        if at < self.flushed() || is_spoiled(&self.snapshot, at)? {
            return Ok(false);
        }
        if is_new_root(self) && lacks_only_head(&self.snapshot, at)? {
            return Ok(true);
        }
        if is_new_root(self)
            && let Some(next) = next
            && may_be_unflushed(self, at..next, found)?
        {
            return Ok(true);
        }
        if next.is_none() && end_of_last_record(self, at)?.is_some() {
            return Ok(false);
        }
        if self.clean {
            // Only the remains of a failed write may follow, and no queue may refer to a later
            // record.
            let is_end = next.is_none() || self.clean_end() == Some(at);
            return Ok(is_end && self.records_end(found)? <= at);
        }
        let Some(next) = next else { return Ok(true) };
        if self.watermarks.is_some() {
            // Also in a node: it may have acknowledged more than it has saved.
            return may_lack_write(&self.snapshot, at..next);
        }
        if at.get() < self.rocketmq.queue_position.unsigned_abs() {
            // RocketMQ 5.5 and later saves how far all queues were durable, and never reads before
            // it.
            return Ok(false);
        }
        if self.records_end(found)? > next {
            return Ok(false);
        }
        let mut oldest = None;
        Scan::new(self.snapshot.clone(), next).run(&mut |view| {
            oldest.get_or_insert(view.store_ms());
            Ok(())
        })?;
        Ok(oldest.is_none_or(|time| time >= self.rocketmq.log_time_ms))
    }
}

/// Returns the end of the invalid record at `at`, if spanlog has written all of it and no clean
/// close shows where the log ends.
pub fn end_of_last_record(survey: &Survey, at: Position) -> Result<Option<Position>> {
    // RocketMQ writes the head of a record first, and does not zero what it truncates.
    let is_own = match &survey.watermarks {
        Some(saved) => !saved.clean,
        None if is_new_root(survey) => {
            with_logged(&survey.directories, |logged| logged.has_own_records)?
        }
        None => false,
    };
    if is_own { end_of_written(&survey.snapshot, at) } else { Ok(None) }
}

/// Restores the queues in the offset table. Returns false if that does not match the files.
fn restore_from_table(survey: &mut Survey) -> Result<bool> {
    let table = survey.offset_table.as_ref().expect("the caller has a table");
    match survey.fits(table) {
        Ok(true) => {}
        Err(error) if !may_skip(survey, &error) => return Err(error),
        Ok(false) | Err(_) => return Ok(false),
    }
    if let Some(shortfall) = &table.shortfall {
        if shortfall.unreadable.is_empty() && !shortfall.unwritten.is_empty() {
            let is_restored = restore_unwritten(survey, table, shortfall)?;
            // A log with gaps cannot be read as a whole instead.
            if is_restored || !survey.partial {
                return Ok(is_restored);
            }
        }
        return restore_without_bad_queues(survey);
    }
    let defers = survey.can_defer_queues(table);
    let unopened = if defers { Unopened::Most(&table.min_until) } else { Unopened::None };
    let error = match survey.queues.resume(&table.queues, survey.first_base(), unopened) {
        Err(error) if needs_rebuild(&error) => error,
        outcome => return outcome.map(|()| true),
    };
    if survey.is_overtaken() {
        let text = "the writing process has deleted files while the store was being opened";
        return Err(Error::new(ErrorKind::Gone, text).at(&survey.root));
    }
    let is_restored = restore_without_bad_queues(survey)?;
    if !is_restored {
        log::warn!("rebuilding the consume queues: {error}");
    }
    Ok(is_restored)
}

/// Returns true if `error` may be about a bad sector, and the operator accepts to skip one.
fn may_skip(survey: &Survey, error: &Error) -> bool {
    survey.options.on_damage == OnDamage::Skip && is_device_error(error)
}

/// Moves a `scan` that has failed past the next bad sector of its file. Returns true if the log
/// ends there.
///
/// # Errors
/// The `error` of the scan, if nothing shows where the log continues or ends.
pub fn pass_bad_sector(
    survey: &Survey,
    scan: &mut Scan,
    error: Error,
    visit: &mut dyn FnMut(MessageView<'_>) -> Result<()>,
    skipped: &mut Vec<Damaged>,
) -> Result<bool> {
    let from = scan.position();
    let Some((segment, part)) = survey.snapshot.file_at(from) else { return Err(error) };
    let sectors = Sectors::new(&survey.directories, segment);
    let passage = read_until_invalid(sectors, from..part.end, &mut |view| {
        scan.set_last(&view);
        visit(view)
    })?;
    let (at, next) = match passage {
        Passage::Readable(at) if at == from => return Err(error),
        Passage::Readable(at) => {
            scan.continue_at(at);
            return Ok(false);
        }
        Passage::Unreadable(at, next) => (at, next),
    };
    let is_finished = part.end <= survey.flushed();
    let end = match (next, survey.clean_end()) {
        (Some(next), _) => next,
        (None, _) if is_finished => part.end,
        (None, Some(end)) if at <= end => end,
        (None, _) => return Err(error),
    };
    if at < end {
        let reason = "the disk cannot read a sector".to_owned();
        skipped.push(Damaged { range: at..end, path: scan.path(), reason });
    }
    scan.advance_to(end);
    Ok(next.is_none() && !is_finished)
}

fn refusal(damage: Damaged) -> Error {
    let text = format!("the log is corrupt before its end: {}", damage.reason);
    Error::new(ErrorKind::Corrupt, text)
        .with_advice("to open the store, set the option on_damage to skip or truncate")
        .at(&damage.path)
        .with_offset(damage.range.start.get())
        .with_range(damage.range.start.get()..damage.range.end.get())
}
