//! Copies a store to another one, record by record.

use std::ops::Range;
use std::time::Duration;

use spanlog_engine::base::offsets::{NextOffsets, Position, QueueOffset};
use spanlog_engine::engine::background::Checkpointer;
use spanlog_engine::engine::logged_checkpoint::is_checkpoint_part;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::segment::is_filler;
use spanlog_engine::files::{FileKind, StoreFile};
use spanlog_engine::index::missing::Loss;
use spanlog_engine::log::{Scan, StopReason};
use spanlog_engine::maintenance::loss::offline_positions;
use spanlog_engine::options::{OnDamage, OptionScope, Origin, Setting, Table};
use spanlog_engine::read::{Batch, ReadLimits, ReadStatus};
use spanlog_engine::record::{check_record_size, is_system_topic};

use crate::handle::Store;
use crate::journal::{Content, Deletions, copied_to, forgotten_ms, source_of};
use crate::options::Options;
use crate::verify::verification::Progress;

/// The saved options that a copy gets from its source.
const COPIED_OPTIONS: [&str; 7] = [
    "id_window",
    "durability",
    "delete_hours",
    "forced_clean",
    "key_index",
    "max_body",
    "delay_levels",
];

/// The options that a copy does not get, so that it keeps all messages. Values that an operator of
/// the source has replaced must not apply there either: they could delete what the source keeps.
const LIMITS: [&str; 2] = ["retention", "capacity"];

/// Copies all records of one open store to another one, which may have other directories and
/// another segment length. Queue offsets, store times, ids and properties stay the same; positions
/// are those of the new log. Only one thread at a time may run the copy, and no other code may
/// append to the target until it is complete. The target also gets the source's cursors and
/// [state](Store::set_state) in place of its own, as they were at one moment with the copied
/// messages, and deleted topics stay deleted. A new target gets an unlimited retention unless
/// it was opened with another one, so that opening a backup never deletes from it.
///
/// If the target is an earlier copy of the source, only the new records are copied, so a repeated
/// copy serves as an incremental backup. The source may be written by another process at the same
/// time. Open such a target with the option `deliver` off, or it delivers delayed messages itself
/// and is no longer a copy.
///
/// ```
/// use spanlog::repair::StoreCopy;
/// use spanlog::{Message, Options, Store};
/// let dir = tempfile::tempdir().unwrap();
/// let options = |len| Options::new().segment_size(len);
/// let source = Store::open(dir.path().join("a"), options(1 << 20))?;
/// source.append(&Message::new("orders", 0, b"tea"))?;
///
/// let target = Store::open(dir.path().join("b"), options(1 << 16))?;
/// let mut copy = StoreCopy::new(&source, &target)?;
/// while copy.step()?.is_some() {}
/// assert_eq!(copy.records(), 1);
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Debug)]
pub struct StoreCopy<'a> {
    source: &'a Store,
    target: &'a Store,
    scan: Scan,
    start: Position,
    end: Position,
    /// The next offsets of the source. Later messages are left to the next copy.
    queue_ends: NextOffsets,
    /// The journal of the source, which is not newer than the copied records.
    journal: Result<Content>,
    /// The offsets below which the source has no parked messages.
    parked_starts: NextOffsets,
    records: u64,
    /// True if no copy into the target has been finished before.
    is_first: bool,
    is_done: bool,
}

impl<'a> StoreCopy<'a> {
    /// Creates a copy of all records that are currently readable in `source`. The `target` must be
    /// empty or an earlier copy of the source.
    ///
    /// # Errors
    /// `Offline` if an update would skip messages. `Gone` if retention has overtaken a read-only
    /// source. `Invalid` if the target needs a restore, or if the target contains other messages or
    /// was opened read-only or shared, or if the source is a client of a shared store; or any error
    /// of reading the two stores.
    pub fn new(source: &'a Store, target: &'a Store) -> Result<Self> {
        if target.options().read_only || target.options().shared {
            let text = "the target was opened read-only or shared";
            return Err(Error::new(ErrorKind::Invalid, text).at(target.root()));
        }
        target.local()?.parking.lock().stop_delivering();
        let is_new = target.watermarks()?.appended == Position::ZERO;
        let is_first = is_new || matches!(target.local()?.journal.read(source_of), Ok(None));
        // Before the end of the log is determined. Later changes are among its records.
        let journal = source.local()?.journal.export(|| source.refresh());
        let parked_starts = source.local()?.parking.starts();
        source.wait_indexed()?;
        target.wait_indexed()?;
        let log = source.local()?.engine.log();
        let queues = source.local()?.engine.queues();
        let queue_ends = source.local()?.queue_ends()?;
        let limit = log.visible();
        // Both before and after the snapshot, because a disk may die or return meanwhile.
        let mut offline = offline_positions(&source.local()?.engine);
        let snapshot = log.snapshot();
        offline.extend(offline_positions(&source.local()?.engine));
        let losses = source.losses()?;
        check_needs_no_restore(source, target)?;
        let exported_ms = journal.as_ref().ok().and_then(|journal| forgotten_ms(journal.values()));
        // The queues may lack topics that were forgotten after the export.
        let latest_ms = source.local()?.journal.read(forgotten_ms).unwrap_or_default();
        let forgotten_ms = exported_ms.max(latest_ms);
        let forgotten = forgotten_by_source(source, target, forgotten_ms)?;
        let (start, has_common) = copied_end(source, target, &queue_ends, &losses, &forgotten)?;
        let origin = journal.as_ref().ok().and_then(|journal| source_of(journal.values()));
        check_is_copy(source, origin, target, has_common)?;
        check_not_offline(source, target, offline, start)?;
        if !forgotten.is_empty() {
            target.local()?.journal.delete_messages(forgotten)?;
        }
        if forgotten_ms.is_some() {
            check_begun_again(source, target)?;
        }
        prepare_options(source, target, is_new)?;
        let mut lost = losses.iter().flat_map(|loss| &loss.queues);
        if queues.bounds().values().any(|bounds| bounds.min > QueueOffset::ZERO)
            || lost.any(|lost| lost.offsets.start == QueueOffset::ZERO)
        {
            target.local()?.prepare_for_later_offsets()?;
        }
        for loss in losses.iter().filter(|loss| !loss.is_offline && start < loss.positions.end) {
            log::warn!("the copy may lack what its source does: {loss}");
        }
        let mut scan = Scan::new(snapshot, start);
        scan.set_limit(limit);
        let end = source.watermarks()?.appended;
        Ok(Self {
            source,
            target,
            scan,
            start,
            end,
            queue_ends,
            journal,
            parked_starts,
            records: 0,
            is_first,
            is_done: false,
        })
    }

    /// Copies the next part of the log and returns the progress in bytes of the source's log.
    /// Returns `None` once everything is copied, durable and readable.
    ///
    /// # Errors
    /// `Corrupt` if a record of the source is corrupt, unless the source was opened with
    /// [`OnDamage::Skip`], or any error of appending to the target.
    pub fn step(&mut self) -> Result<Option<Progress>> {
        if self.is_done {
            return Ok(None);
        }
        let target = self.target.local()?;
        let records = &mut self.records;
        let step_bytes = target.engine.disk().limits().step_bytes;
        let source_len = self.source.local()?.engine.options().segment_size;
        let is_shorter = target.engine.options().segment_size < source_len;
        let stopped = self.scan.step(step_bytes, &mut |view| {
            // A filler may be longer than any message.
            if is_checkpoint_part(&view) || is_shorter && is_filler(&view) {
                return Ok(());
            }
            // Reads cannot show how far an earlier copy got if its last messages were deleted or
            // lost since, or if those that it had to skip were restored.
            if view.has_index_entry()
                && let Some(queue) = target.engine.queues().find(view.topic(), view.queue())
                && view.queue_offset().get() < queue.next()
            {
                return Ok(());
            }
            // The record has to remain movable. One that a broker wrote must not stop a backup.
            if is_shorter {
                check_record_size(view.topic(), view.bytes().len(), target.engine.encoding())?;
            }
            *records += 1;
            target.append_raw_record(&view)
        })?;
        match stopped {
            None => {}
            Some(StopReason::LastSegment | StopReason::Unwritten)
                if self.scan.position() >= self.end =>
            {
                self.finish()?;
            }
            Some(StopReason::LastSegment) => self.finish()?,
            Some(stop) => self.skip_corrupt(&stop)?,
        }
        let position = if self.is_done { self.end } else { self.scan.position() };
        let total = self.end.since(self.start);
        let done = position.since(self.start).min(total);
        Ok(Some(Progress { done, total }))
    }

    /// Returns the number of records copied.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.records
    }

    /// Skips corrupt records if the options of the source allow it.
    fn skip_corrupt(&mut self, stop: &StopReason) -> Result<()> {
        let at = self.scan.position();
        if self.source.options().on_damage == OnDamage::Skip {
            let Some(next) = self.scan.next_record()? else { return self.finish() };
            self.scan.continue_at(next);
            return Ok(());
        }
        let reason = match stop {
            StopReason::Damaged(damage) => damage.to_string(),
            _ => "no data where a record was appended".to_owned(),
        };
        let error =
            Error::new(ErrorKind::Corrupt, format!("the record cannot be copied: {reason}"));
        Err(error.at(&self.scan.path()).with_offset(at.get()))
    }

    /// Makes everything durable, and reserves the offsets of messages that the source lacks.
    fn finish(&mut self) -> Result<()> {
        assert!(!self.is_done, "a copy is finished once");
        self.scan.leave_segment();
        self.target.wait_indexed()?;
        self.target.flush()?;
        Checkpointer::new(&self.target.local()?.engine).reserve_offsets(&self.queue_ends)?;
        // Before the journal, which marks the first copy as finished.
        self.copy_options()?;
        let skips = self.source.options().on_damage == OnDamage::Skip;
        for file in StoreFile::ALL {
            match self.copy_content(file.kind) {
                Err(error) if skips && error.kind() == ErrorKind::Corrupt => {
                    log::warn!("a file was not copied: {error}");
                }
                outcome => outcome?,
            }
        }
        self.is_done = true;
        Ok(())
    }

    /// Copies what the files of this kind contain and the records do not.
    fn copy_content(&self, kind: FileKind) -> Result<()> {
        let target = self.target.local()?;
        match kind {
            FileKind::Journal => {
                let journal = self.journal.as_ref().map_err(Error::duplicate)?;
                target.journal.import(journal.clone(), id_of(self.source)?)?;
                target.ids.reset();
                target.limited.reload();
                target.cursors.reload()?;
                target.cursors.truncate()?;
                target.limit_deleted_topics();
                Ok(())
            }
            // The source may have deleted the records that ended them before they were copied.
            FileKind::Parked => target.parking.end_before(&self.parked_starts),
            // It was copied first.
            FileKind::Policy => Ok(()),
            // The target derives these from its records, its queue offsets and its journal.
            FileKind::Segment | FileKind::ConsumeQueue | FileKind::OffsetTable => Ok(()),
            FileKind::KeyIndex | FileKind::Catalogue | FileKind::Deletions => Ok(()),
            FileKind::Expirations | FileKind::Ceilings => Ok(()),
            FileKind::Watermarks | FileKind::Checkpoint | FileKind::Floors => Ok(()),
            // These describe the source itself.
            FileKind::Registry | FileKind::Label | FileKind::Bridges => Ok(()),
            FileKind::Replication | FileKind::Acknowledged => Ok(()),
            FileKind::Lock | FileKind::Abort | FileKind::Socket | FileKind::Destroying => Ok(()),
            FileKind::Saved | FileKind::Reserve | FileKind::QueueMeta | FileKind::Losses => Ok(()),
            FileKind::Damage => Ok(()),
        }
    }

    /// Gives a new target the options of the source that do not depend on its disks, and an old one
    /// those that an operator has set there, unless one has set them in the target too. A program
    /// that is started on the copy must not return to the values that an operator has replaced.
    fn copy_options(&self) -> Result<()> {
        let target = self.target.local()?.engine.directories();
        let mut settings = self.source.options().settings(OptionScope::is_saved);
        let of_source = self.source.local()?.engine.directories().options().history();
        let of_target = target.options().history();
        let follows_source = |name: &str| !of_target.is_configured_here(name);
        settings.retain(|(name, _)| {
            let is_due = self.is_first || of_source.is_configured(name);
            COPIED_OPTIONS.contains(&name.as_str()) && is_due && follows_source(name)
        });
        set_unless_given(self.target, settings)?;
        let is_inherited = |name: &str| COPIED_OPTIONS.contains(&name) || LIMITS.contains(&name);
        target
            .options()
            .inherit_history(&of_source, |name| is_inherited(name) && follows_source(name))
    }
}

/// Fails if the source has messages that the target has lost: a copy only appends.
fn check_needs_no_restore(source: &Store, target: &Store) -> Result<()> {
    for lost in target.losses()?.iter().flat_map(|loss| &loss.queues) {
        let bounds = source.bounds(&lost.topic, lost.queue)?.unwrap_or_default();
        if bounds.min.max(lost.offsets.start) < bounds.max.min(lost.offsets.end) {
            let text = format!(
                "the target has lost messages of queue {}/{}, and a copy cannot put them back: \
                 use `spanlog disks restore --root {} {}`",
                lost.topic,
                lost.queue,
                target.root().display(),
                source.root().display()
            );
            return Err(Error::new(ErrorKind::Invalid, text).at(target.root()));
        }
    }
    Ok(())
}

/// Fails if an update would skip messages from `start` on that are only offline. No later update
/// could add them. A first copy may leave them out with the option `allow_offline`.
fn check_not_offline(
    source: &Store,
    target: &Store,
    offline: Vec<Range<Position>>,
    start: Position,
) -> Result<()> {
    let Some(range) = offline.into_iter().find(|range| start < range.end) else { return Ok(()) };
    let Ok(copied) = target.queues() else { return Ok(()) };
    if copied.is_empty() && source.local()?.engine.options().allow_offline {
        return Ok(());
    }
    let text = "cannot copy the store while new messages are offline: bring their directory \
                back, or remove it";
    let range = range.start.get()..range.end.get();
    let missing = source.local()?.engine.directories().drives().offline();
    let path = missing.first().map_or(source.root(), |(path, _)| path);
    Err(Error::new(ErrorKind::Offline, text).at(path).with_range(range))
}

fn id_of(store: &Store) -> Result<u64> {
    Ok(store.local()?.engine.directories().registry().store)
}

/// Fails if the target is not a copy of the source, although none of its messages says so.
/// `origin` is the store from which the source was copied, and `has_common` is true if the target
/// has a message of the source.
fn check_is_copy(
    source: &Store,
    origin: Option<u64>,
    target: &Store,
    has_common: bool,
) -> Result<()> {
    let text = match target.local()?.journal.read(source_of).unwrap_or_default() {
        None if origin == Some(id_of(target)?) => "the source is a backup of the target",
        // A follower, or a store that was restored from the target, has another id.
        Some(id) if id != id_of(source)? && !has_common && origin != Some(id_of(target)?) => {
            "the target is a backup of another store"
        }
        _ => return Ok(()),
    };
    Err(Error::new(ErrorKind::Invalid, text).at(target.root()))
}

/// Returns the ends of the queues of a backup that its source has deleted and forgotten.
/// `source_ms` is the time at which the source has last forgotten topics.
fn forgotten_by_source(
    source: &Store,
    target: &Store,
    source_ms: Option<i64>,
) -> Result<Deletions> {
    let mut forgotten = Deletions::new();
    let Some(source_ms) = source_ms else { return Ok(forgotten) };
    let local = target.local()?;
    // Only a backup has messages that are known to come from a source.
    let Some(origin) = local.journal.read(source_of).unwrap_or_default() else {
        return Ok(forgotten);
    };
    // Even with the same time, the last update from this store may have loaded the queues before
    // they were forgotten, and the journal afterwards.
    let is_new = local.journal.read(forgotten_ms).unwrap_or_default() != Some(source_ms);
    if !is_new && origin != id_of(source)? {
        return Ok(forgotten);
    }
    let may_lack_topics = source.local()?.view.as_ref().is_some_and(|view| view.may_lack_topics());
    // An earlier release has not saved it.
    let copied_to = local.journal.read(copied_to)?.unwrap_or(local.engine.log().appended());
    let copied_ms = local.engine.indexer().progress().1.map_or(i64::MIN, |(_, time_ms)| time_ms);
    // No store forgets a system topic.
    for queue in target.queues()?.into_iter().filter(|queue| !is_system_topic(&queue.topic)) {
        let stored = |store: &Store, offset| -> Result<Option<(Position, i64)>> {
            let one = ReadLimits::new().max_messages(1);
            let batch = store.read(&queue.topic, queue.queue, offset, one)?;
            let position = batch.iter().next().map(|stored| stored.position());
            Ok(position.zip(identity(&batch, offset).map(|(time_ms, ..)| time_ms)))
        };
        let end = queue.bounds.max;
        let last = QueueOffset::new(end.get().saturating_sub(1));
        let is_gone = match source.bounds(&queue.topic, queue.queue)? {
            None if may_lack_topics => {
                let text = "the source has fallen behind its retention: repeat the copy";
                return Err(Error::new(ErrorKind::Gone, text).at(source.root()));
            }
            None if queue.bounds.min == end => true,
            // A later message may have been appended to the target itself.
            None => stored(target, last)?
                .is_some_and(|(position, time_ms)| position < copied_to && time_ms <= source_ms),
            // No message is left to compare, but one that is later than the copy has begun again.
            Some(bounds) if is_new && queue.bounds.min == end && bounds.min < end => {
                bounds.max < end
                    || stored(source, bounds.min)?.is_some_and(|(_, time_ms)| time_ms > copied_ms)
            }
            Some(_) => false,
        };
        if is_gone {
            // As in a deletion, with the offsets that are only reserved.
            let found = local.engine.queues().find(&queue.topic, queue.queue);
            let end = found.map_or(end, |found| found.reserved_end());
            forgotten.insert((queue.topic, queue.queue), end.get());
        }
    }
    Ok(forgotten)
}

/// Fails if the source has forgotten a deleted topic and used its name again, and the target still
/// has earlier records of it. The copy would take the new messages for those.
fn check_begun_again(source: &Store, target: &Store) -> Result<()> {
    let target = target.local()?;
    let source = source.local()?;
    let queues = source.engine.queues();
    let has_begun_again = |((topic, id), end): &((String, u32), u64)| {
        let Some(queue) = queues.find(topic, *id) else { return false };
        queue.had_messages() && queue.deleted_below() < *end && !is_system_topic(topic)
    };
    let find = || {
        let deletions = target.engine.queues().deletions();
        // While a topic is being forgotten, it has its offsets but no longer its deletion.
        let search = || deletions.into_iter().find(has_begun_again);
        match &source.view {
            Some(view) => view.between_refreshes(search),
            None => source.cursors.without_forgetting(search),
        }
    };
    if find().is_some() {
        target.forget_topics(0)?;
    }
    let Some(((topic, _), _)) = find() else { return Ok(()) };
    let text = format!(
        "topic {topic} has begun at offset 0 again, and the target has records from before its \
         deletion: trim the target, or copy to a new one"
    );
    Err(Error::new(ErrorKind::Invalid, text).at(target.engine.root()))
}

/// Returns the end of the part that an earlier copy contains, and whether both stores have a
/// message in common. The last message of each queue of the target must be in the source too,
/// unless the source has deleted or lost it. `source_ends` are from the start of the copy.
fn copied_end(
    source: &Store,
    target: &Store,
    source_ends: &NextOffsets,
    losses: &[Loss],
    forgotten: &Deletions,
) -> Result<(Position, bool)> {
    let mut has_common = false;
    let mut end = source.watermarks()?.start;
    for queue in target.queues()?.into_iter().filter(|queue| queue.bounds.min < queue.bounds.max) {
        let name = (queue.topic.clone(), queue.queue);
        if forgotten.contains_key(&name) {
            continue;
        }
        let last = QueueOffset::new(queue.bounds.max.get() - 1);
        let one = ReadLimits::new().max_messages(1);
        let copied = target.read(&queue.topic, queue.queue, last, one)?;
        let original = source.read(&queue.topic, queue.queue, last, one)?;
        let is_lost = original.is_empty()
            && losses.iter().flat_map(|loss| &loss.queues).any(|lost| {
                lost.topic == queue.topic
                    && lost.queue == queue.queue
                    && lost.offsets.contains(&last)
            });
        // The next update deletes these messages.
        let is_just_forgotten = original.is_empty()
            && source_ends.get(&name).is_some_and(|&end| last < end)
            && source.bounds(&queue.topic, queue.queue)?.is_none();
        let is_deleted = match original.status() {
            ReadStatus::TooSmall => true,
            // The first offset of the queue has not followed the start of the log yet.
            ReadStatus::Removed => !original.has_met_loss(),
            _ => false,
        };
        if is_lost || is_just_forgotten || is_deleted {
            continue;
        }
        let copied = identity(&copied, last);
        if copied.is_none() || copied != identity(&original, last) {
            let text = "the target contains messages that are not in the source";
            return Err(Error::new(ErrorKind::Invalid, text).at(target.root()));
        }
        let stored = original.iter().next().expect("the message was compared above");
        end = end.max(stored.position() + stored.bytes().len() as u64);
        has_common = true;
    }
    Ok((end, has_common))
}

/// Returns the store time, birth time and body of the first message, if it is at `offset`.
fn identity(batch: &Batch, offset: QueueOffset) -> Option<(i64, i64, Vec<u8>)> {
    let stored = batch.iter().next()?;
    if stored.queue_offset() != offset {
        return None;
    }
    let view = stored.decode().ok()?;
    Some((view.store_ms(), view.born_ms(), view.stored_body().to_vec()))
}

/// Sets the options that a target needs before it gets records. Requires: it was accepted as one.
fn prepare_options(source: &Store, target: &Store, is_new: bool) -> Result<()> {
    let mut changes = Options::new();
    let history = target.local()?.engine.directories().options().history();
    if is_new && !history.is_configured_here("retention") {
        changes = changes.retention(Duration::MAX);
    }
    // The records refer to them.
    let levels = source.options().delay_levels;
    if levels != target.options().delay_levels {
        changes = changes.delay_levels(levels);
    }
    let settings = changes.given_settings(OptionScope::is_saved);
    if settings.is_empty() { Ok(()) } else { set_unless_given(target, settings) }
}

/// Changes the options of a store, except for those that were given when it was opened.
fn set_unless_given(store: &Store, mut settings: Vec<Setting>) -> Result<()> {
    let given = store.local()?.options.given_settings(OptionScope::is_saved);
    settings.retain(|(name, _)| given.iter().all(|(other, _)| other != name));
    store.local()?.configure(&Options::from_settings(&settings)?, Origin::Source).map(drop)
}
