//! [`StoreCopy`]: copies one open store to another one, in steps.

use std::ops::Range;

use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::engine::append::append_record;
use spanlog_engine::engine::background::Checkpointer;
use spanlog_engine::engine::deletions::latest_store_ms;
use spanlog_engine::engine::logged_checkpoint::is_checkpoint_part;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::segment::is_filler;
use spanlog_engine::log::{Ancestry, DamageCause, DamagedRange, Descent, Purpose};
use spanlog_engine::maintenance::backup_log::BackupLog;
use spanlog_engine::maintenance::cleaner::skip_first_segment;
use spanlog_engine::options::OnDamage;
use spanlog_engine::record::check_record_size;

use crate::backup::history::{ancestry_of, check_continues, is_empty, unchanged_copy};
use crate::backup::moment::Moment;
use crate::backup::options::{copy_options, prepare_options};
use crate::backup::parts::{Part, Run, read_part};
use crate::backup::remembered::{id_of, remember};
use crate::backup::update::Update;
use crate::handle::Store;
use crate::host::BackupReport;
use crate::journal::lacks_changes;
use crate::store::LocalStore;
use crate::verify::Progress;

/// How often a copy continues to a later moment because retention has overtaken it.
const MAX_EXTENSIONS: u32 = 8;

/// Makes or updates a backup like [`Store::backup`], but in steps, and in a target that the caller
/// has opened. No other code may change the target until the copy is complete.
///
/// An empty target with another segment size gets the same messages at other positions. That is a
/// conversion and no backup: it can be neither updated nor resumed.
///
/// ```
/// use spanlog::repair::StoreCopy;
/// use spanlog::{Message, Options, Store};
/// let dir = tempfile::tempdir().unwrap();
/// let options = || Options::new().segment_size(1 << 20);
/// let source = Store::open(dir.path().join("a"), options())?;
/// source.append(&Message::new("orders", 0, b"tea"))?;
///
/// let target = Store::open(dir.path().join("b"), options())?;
/// let mut copy = StoreCopy::new(&source, &target)?;
/// while copy.step()?.is_some() {}
/// assert_eq!(copy.records(), 1);
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Debug)]
pub struct StoreCopy<'a> {
    pub(super) source: &'a LocalStore,
    pub(super) target: &'a Store,
    /// `None` in a conversion.
    pub(super) update: Option<Update<'a>>,
    moment: Moment,
    /// What the target remembers once the copy is complete.
    pub(super) ancestry: Ancestry,
    start: Position,
    position: Position,
    pub(super) report: BackupReport,
    /// Why the first records that had to be left out could not be read.
    omission: Option<Error>,
    /// The damage that it has met in the source.
    pub(super) damaged: Vec<DamagedRange>,
    extensions: u32,
    is_done: bool,
}

impl<'a> StoreCopy<'a> {
    /// Begins a copy of the present moment of `source`. The `target` must be empty, or an unchanged
    /// backup whose history the source continues.
    ///
    /// # Errors
    /// `Invalid` if the target is neither, or is read-only, shared or replicated, or if the source
    /// is a client of a shared store; or any error of reading the two stores.
    pub fn new(source: &'a Store, target: &'a Store) -> Result<Self> {
        Self::of(source.local()?, target)
    }

    pub(super) fn of(source: &'a LocalStore, handle: &'a Store) -> Result<Self> {
        let options = handle.options();
        if options.read_only || options.shared || handle.local()?.replica.is_replicated() {
            let text = "the target is read-only, shared or replicated";
            return Err(Error::new(ErrorKind::Invalid, text).at(handle.root()));
        }
        let target = handle.local()?;
        target.wait_indexed()?;
        let copied = target.engine.log().appended();
        let moment = Moment::of(source, copied)?;
        let mut ancestry = ancestry_of(source, moment.end)?;
        if ancestry.time_ms.is_none() && source.options.on_damage != OnDamage::Skip {
            let error =
                Error::new(ErrorKind::Invalid, "the source is a copy that was never completed");
            return Err(error
                .with_advice("on_damage=skip copies what it has")
                .at(source.engine.root()));
        }
        let is_new = is_empty(target)?;
        if !is_new {
            check_continues(source, &ancestry, target)?;
        }
        if !is_new && copied < moment.start {
            log::warn!("the source has deleted the positions {copied}..{} already", moment.start);
        }
        target.parking.lock().stop_delivering();
        prepare_options(source, target, is_new)?;
        let mut update = None;
        if source.options.segment_size == target.options.segment_size {
            update = Some(begin_update(source, target, &mut ancestry)?);
        } else {
            begin_conversion(source, target)?;
        }
        let start = copied.max(moment.start);
        Ok(Self {
            source,
            target: handle,
            update,
            report: BackupReport { records: 0, bytes: 0, end: moment.end },
            moment,
            ancestry,
            start,
            position: start,
            omission: None,
            damaged: Vec::new(),
            extensions: 0,
            is_done: false,
        })
    }

    /// Copies the next part of the log and returns the progress in bytes of the source's log.
    /// Returns `None` once everything is copied, durable and readable.
    ///
    /// # Errors
    /// Those of [`Store::backup`].
    pub fn step(&mut self) -> Result<Option<Progress>> {
        if self.is_done {
            return Ok(None);
        }
        let target = self.target.local()?;
        self.source.engine.check_open()?;
        if self.update.is_some() && !target.engine.lineage().is_copy() {
            let text = "the target was changed during the copy";
            return Err(Error::new(ErrorKind::Invalid, text).at(self.target.root()));
        }
        let pause = self.position + target.engine.disk().limits().step_bytes;
        while self.position < pause.min(self.moment.end) {
            self.copy_part(target, self.position..pause.min(self.moment.end))?;
        }
        target.ids.reset();
        target.engine.notify_appended();
        if self.moment.end <= self.position {
            self.finish(target)?;
        }
        let total = self.moment.end.since(self.start);
        Ok(Some(Progress { done: self.position.since(self.start).min(total), total }))
    }

    /// Returns the number of records copied.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.report.records
    }

    fn copy_part(&mut self, target: &'a LocalStore, range: Range<Position>) -> Result<()> {
        let (part, end) = read_part(self.source, range)?;
        let range = self.position..end;
        match part {
            Part::Records(runs, damaged) => {
                for DamagedRange { positions, cause } in &damaged {
                    let kind = match cause {
                        DamageCause::Corrupt => ErrorKind::Corrupt,
                        DamageCause::Unreadable => ErrorKind::Io,
                    };
                    self.omit(kind, positions)?;
                }
                self.damaged.extend(damaged);
                self.write(target, &runs)?;
            }
            Part::Expired => {
                log::warn!("the source has deleted the positions {}..{end} already", range.start);
                self.extend(target)?;
            }
            Part::Lost => self.omit(ErrorKind::Gone, &range)?,
            // No later message depends on skipping it, so the next update can continue here.
            Part::Offline(error) if self.moment.end < end => return Err(error),
            Part::Offline(_) => self.omit(ErrorKind::Offline, &range)?,
        }
        self.position = end;
        Ok(())
    }

    fn write(&mut self, target: &LocalStore, runs: &[Run]) -> Result<()> {
        if let Some(update) = self.update {
            update.enter_segment(self.position)?;
        }
        for run in runs {
            self.report.records += match self.update {
                Some(update) => update.write(run)?,
                None => convert(self.source, target, run)?,
            };
            self.report.bytes += run.bytes.len() as u64;
        }
        target.engine.index_appended()?;
        if let Err(error) = target.engine.wait_keys_indexed() {
            log::debug!("the key index of the copy is falling behind: {error}");
        }
        Ok(())
    }

    /// Continues to the present moment. Before retention has deleted a segment, it may have moved
    /// jobs and delayed messages from there to the end of the log.
    fn extend(&mut self, target: &'a LocalStore) -> Result<()> {
        if self.extensions == MAX_EXTENSIONS {
            let text = "the source deletes its segments faster than they are copied";
            return Err(Error::new(ErrorKind::Gone, text).at(self.source.engine.root()));
        }
        let moment = Moment::of(self.source, self.moment.end)?;
        // A source that only deletes cannot keep the copy from ending.
        self.extensions += u32::from(self.moment.end <= moment.start);
        self.ancestry = ancestry_of(self.source, moment.end)?;
        if self.update.is_some() {
            begin_update(self.source, target, &mut self.ancestry)?;
        }
        self.report.end = moment.end;
        self.moment = moment;
        Ok(())
    }

    fn omit(&mut self, kind: ErrorKind, range: &Range<Position>) -> Result<()> {
        self.report_omission(kind, range);
        self.update.map_or(Ok(()), |update| update.log.omit(range))
    }

    /// Reports that the copy lacks a range. It fails at its end, unless the options expect that.
    fn report_omission(&mut self, kind: ErrorKind, range: &Range<Position>) {
        let options = &self.source.options;
        let (state, is_expected) = match kind {
            ErrorKind::Offline => ("offline", options.allow_offline),
            ErrorKind::Gone => ("gone", true),
            _ => ("damaged", options.on_damage == OnDamage::Skip),
        };
        log::warn!("the copy lacks the positions {}..{}: they are {state}", range.start, range.end);
        if !is_expected {
            let text = format!("all is copied except for records that are {state} in the source");
            let mut error = Error::new(kind, text);
            if let Some((segment, _)) = self.source.engine.log().snapshot().file_at(range.start) {
                error = error.at(segment.path());
            }
            self.omission.get_or_insert(error.with_range(range.start.get()..range.end.get()));
        }
    }

    /// Makes the records durable, and adds what they do not contain.
    fn finish(&mut self, target: &LocalStore) -> Result<()> {
        let engine = &target.engine;
        let moment = &self.moment;
        let mut deletions = moment.deletions.clone();
        if let Some(update) = self.update {
            if engine.log().appended() < moment.end {
                update.enter_segment(moment.end)?;
                update.fill_to(moment.end, latest_store_ms(engine).max(0))?;
            }
            deletions.extend(update.forgotten(moment)?);
        }
        target.wait_indexed()?;
        target.flush()?;
        Checkpointer::new(engine).reserve_offsets(&moment.queue_ends)?;
        if let Some(update) = self.update {
            update.adopt_origins(moment)?;
        }
        let is_first = unchanged_copy(target).is_none_or(|known| known.time_ms.is_none());
        copy_options(self.source, target, is_first)?;
        // The source may have deleted the records that ended them before they were copied.
        let start = if self.update.is_some() { moment.start } else { Position::ZERO };
        target.parking.end_before(&moment.parked_starts, start)?;
        let skips = self.source.options.on_damage == OnDamage::Skip;
        match &moment.journal {
            Ok(journal) if lacks_changes(journal.values()) && !is_first && !skips => {
                let text = "the source has lost changes of its cursors or state, so the backup \
                            keeps its own";
                return Err(Error::new(ErrorKind::Corrupt, text).at(self.source.engine.root()));
            }
            Ok(journal) => target.journal.import(journal.clone(), deletions)?,
            Err(error) if skips && error.kind() == ErrorKind::Corrupt => {
                log::warn!("the copy has only the cursors and the state of its log: {error}");
                target.journal.delete_messages(deletions)?;
            }
            Err(error) => return Err(error.duplicate()),
        }
        target.ids.reset();
        target.limited.reload();
        target.cursors.reload()?;
        target.cursors.truncate()?;
        target.limit_deleted_topics();
        if let Some(update) = self.update {
            update.log.save_losses()?;
            engine.lineage().save(self.ancestry.clone())?;
            let healed = update.log.heal(|| target.parking.withdraw_snapshot());
            // Any new record may have ended a parked message, and an error may follow some.
            if !matches!(healed, Ok(0)) {
                target.parking.forget()?;
            }
            healed?;
            // An earlier update has left it out.
            if let Some(range) =
                update.log.awaited().first().filter(|range| range.start < self.start)
            {
                self.report_omission(ErrorKind::Offline, range);
            }
        }
        target.parking.save_copy(&self.source.engine, &self.moment.parked);
        self.is_done = true;
        self.omission.take().map_or(Ok(()), Err)
    }
}

/// Marks the target as a backup that is on its way to the moment of `next`. The source remembers
/// that first, so that a snapshot of it differs even if the update is never completed.
fn begin_update<'a>(
    source: &'a LocalStore,
    target: &'a LocalStore,
    next: &mut Ancestry,
) -> Result<Update<'a>> {
    let known = unchanged_copy(target);
    if next.descent == Descent::Backup
        && remember(source, |saved| saved.set_end(id_of(target), next.end))
    {
        next.remembered = next.end;
    } else if let Some(known) = known.as_ref().filter(|known| known.source == next.source) {
        next.remembered = known.remembered;
    }
    let mut begun =
        Ancestry { descent: Descent::Backup, time_ms: None, omitted: Vec::new(), ..*next };
    if let Some(known) = known {
        begun.time_ms = known.time_ms;
        begun.omitted = known.omitted;
    }
    let log = BackupLog::begin(&target.engine, &source.engine, begun)?;
    // The source has fillers for these messages, which are copied like records.
    for loss in source.losses()?.iter().filter(|loss| loss.bytes == 0) {
        log.omit(&loss.positions)?;
    }
    Ok(Update { source, target, log })
}

fn begin_conversion(source: &LocalStore, target: &LocalStore) -> Result<()> {
    log::warn!("the target has another segment size, so it is no backup and cannot be updated");
    let has_later_offsets =
        source.engine.queues().bounds().values().any(|bounds| bounds.min > QueueOffset::ZERO);
    // RocketMQ treats the entries before a queue's first message as expired only if the log starts
    // above position 0.
    if has_later_offsets || !source.losses()?.is_empty() {
        skip_first_segment(&target.engine)?;
    }
    Ok(())
}

/// Appends records at other positions, and returns their number.
fn convert(source: &LocalStore, target: &LocalStore, run: &Run) -> Result<u64> {
    let engine = &target.engine;
    let mut records = 0;
    for view in run.views().filter(|view| !is_checkpoint_part(view) && !is_filler(view)) {
        // RocketMQ does not index the first messages of a topic that was created again.
        let queue = engine.queues().find(view.topic(), view.queue());
        if view.has_index_entry() && queue.is_some_and(|one| view.queue_offset().get() < one.next())
        {
            continue;
        }
        // The record has to remain movable.
        if target.options.segment_size < source.options.segment_size {
            check_record_size(view.topic(), view.bytes().len(), engine.encoding())?;
        }
        target.cleaner.with_room(|| engine.log().admit(Purpose::Message))?;
        append_record(engine, &view)?;
        records += 1;
    }
    Ok(records)
}
