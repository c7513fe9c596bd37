//! Keeps the list of damage in agreement with the log, saves it and reports it
//! (`docs/design/damage.md`).

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::{BoundedRoot, Directories, registry_path};
use crate::disk::{Disk, is_device_error};
use crate::engine::Engine;
use crate::engine::entries::review_entries;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::Mirror;
use crate::files::{DAMAGE, is_unreadable, private_dir, should_rebuild};
use crate::index::consume_queue::backfill;
use crate::index::key_index::IndexFile;
use crate::log::{
    DamageCause, DamageList, Damaged, DamagedRange, Effort, LogState, confirm_damage, examine_with,
    is_damage_at,
};

/// A review begins no examination after this time, in milliseconds. The next one continues.
const REVIEW_MS: i64 = 500;

/// Examines the suspects and the ranges that are due, and forgets those that the log no longer has.
pub fn review_damage(engine: &Engine) {
    reload_damage(engine);
    let has_scrub_thread = engine.options.background && !engine.options.read_only;
    review(engine, if has_scrub_thread { Effort::Brief } else { Effort::Patient });
}

/// Like [`review_damage`], but leaves long examinations to the scrub. It reads the file again only
/// in a node, which heals what others have found without being asked.
pub(crate) fn review_briefly(engine: &Engine) {
    if engine.log.damage.peers.get().is_some() {
        reload_damage(engine);
    } else {
        load_damage(engine);
    }
    review(engine, Effort::Brief);
}

fn review(engine: &Engine, effort: Effort) {
    let log = &engine.log;
    let start_ms = engine.clock.steady_ms();
    while engine.clock.steady_ms() - start_ms < REVIEW_MS
        && let Some(positions) = log.damage.next_due(start_ms)
    {
        examine_due(engine, &positions, effort);
    }
    review_entries(engine);
    let reader = log.reader();
    let knows_end = !log.status.is(LogState::EndMissing);
    log.damage.forget(|position| {
        let is_truncated = knows_end && position >= log.appended();
        position < reader.start() || is_truncated || reader.lost_range(position).is_some()
    });
    if log.damage.take_shrunk() {
        engine.losses.count_change();
        engine.notifiers.probe.notify_always();
    }
}

/// Examines a suspect or a listed range, and sets the time of its next examination.
pub(crate) fn examine_due(engine: &Engine, positions: &Range<Position>, effort: Effort) {
    let log = &engine.log;
    let began_ms = engine.clock.steady_ms();
    let mut took_ms = None;
    match examine_with(log, positions, effort, &mut |_| {}) {
        Ok(_) => took_ms = Some(engine.clock.steady_ms() - began_ms),
        Err(error) if error.kind() == ErrorKind::Unresponsive => {
            log.damage.defer(positions);
            engine.notifiers.scrub.notify_always();
        }
        Err(error) => log::debug!("cannot examine the records at {}: {error}", positions.start),
    }
    log.damage.postpone(positions, &engine.clock, took_ms);
}

/// Examines those skipped ranges of a backfill that are listed as damaged, and that are wanted. The
/// list may be out of date after an opening or the return of a disk.
pub(crate) fn examine_skipped(engine: &Engine, is_wanted: impl Fn(&Range<Position>) -> bool) {
    for range in backfill::skipped(&engine.queues) {
        if engine.log.damage.covers(&range) && is_wanted(&range) {
            examine_due(engine, &range, Effort::Patient);
        }
    }
}

/// Has the scrub step try the damaged records that an index has skipped. That may take long.
pub(crate) fn retry_unindexed(engine: &Engine) {
    let damage = &engine.log.damage;
    let lacks_keys = damage.with_scrub(|scrub| !scrub.without_keys.is_empty());
    if lacks_keys || !backfill::skipped(&engine.queues).is_empty() {
        damage.with_scrub(|scrub| scrub.is_indexing_due = true);
        engine.notifiers.scrub.notify_always();
    }
}

/// Returns true if `position` is damaged, and is not expected to become readable by itself.
#[must_use]
pub fn is_lasting_damage(engine: &Engine, position: Position) -> bool {
    let may_heal = |mirror: &Arc<Mirror>| {
        position < mirror.end() && !mirror.was_asked_in_vain() && !engine.options.read_only
    };
    let snapshot = engine.log.snapshot();
    let mut mirrors = snapshot.mirrors_at(position).iter();
    engine.log.damage.is_lasting(position, engine.disk.limits().sector_recovery_ms)
        && !mirrors.any(|mirror| may_heal(mirror) && !snapshot.is_standing_in(mirror))
}

/// Returns true if only a backup could bring the record at `position` back. May read it.
#[must_use]
pub fn is_given_up(engine: &Engine, position: Position) -> bool {
    confirm_damage(engine.log(), position).is_some()
        && is_lasting_damage(engine, position)
        && !engine.log().raw().expects_repair()
}

/// Returns the position of a message, if damage explains the `error` of reading it.
#[must_use]
pub fn damaged_position(
    engine: &Engine,
    (topic, queue): (&str, u32),
    offset: u64,
    error: &Error,
) -> Option<Position> {
    let (_, entry) = engine.queues.find(topic, queue)?.next_entry(offset, offset + 1).ok()??;
    is_damage_at(&engine.log, entry.position, error).then_some(entry.position)
}

/// Returns true if the `error` of an index file shows that the index is damaged.
pub(crate) fn is_key_file_damaged(engine: &Engine, file: &Arc<IndexFile>, error: &Error) -> bool {
    match error.kind() {
        ErrorKind::Corrupt => true,
        ErrorKind::Offline if file.directory().is_some() => {
            engine.keys.is_writable() && file.is_at_fault(error) && engine.keys.has_file(file)
        }
        _ => is_bad_sector_of_index(engine, error),
    }
}

/// Returns true if `error` is about one file of an index, and not about its whole disk.
#[cold]
pub(crate) fn is_bad_sector_of_index(engine: &Engine, error: &Error) -> bool {
    let Some(path) = error.path().filter(|_| is_device_error(error)) else { return false };
    let files = engine.keys.files();
    match files.iter().find(|file| file.directory().is_some() && file.path() == path) {
        Some(moved) => moved.has_bad_sector(),
        None => should_rebuild(engine.disk.as_ref(), &engine.root, path),
    }
}

/// Reads the file once. A read-only store follows it, and leaves its examination to the writer:
/// monitoring must not read a bad sector at each scrape.
pub fn load_damage(engine: &Engine) {
    if engine.options.read_only || !engine.log.damage.is_loaded() {
        reload_damage(engine);
    }
}

/// Reads the file again, to which [`note_damage`] may have added ranges.
fn reload_damage(engine: &Engine) {
    if let Err(error) = load(engine) {
        log::debug!("cannot read the list of damage yet: {error}");
    }
}

fn load(engine: &Engine) -> Result<()> {
    let is_writer = !engine.options.read_only;
    if !has_root(engine) {
        return Ok(());
    }
    let due_ms = if is_writer { Some(i64::MIN) } else { None };
    engine.log.damage.load(|| read_file(engine), due_ms, engine.directories.segment_len())
}

fn read_file(engine: &Engine) -> Result<Vec<u8>> {
    let path = path(engine);
    let read = match BoundedRoot::of(&engine.directories) {
        Some(root) => root.read_unless_hanging(&path),
        None => engine.disk.read(&path),
    };
    match read {
        Err(error) if error.kind() == ErrorKind::Offline => Err(error),
        // Like any other invalid content, this is replaced.
        Err(_) if is_unreadable(engine.disk.as_ref(), &path) => Ok(vec![0]),
        read => Ok(read?.unwrap_or_default()),
    }
}

/// Saves the list if it has changed. It can be found again, so this neither uses the reserve of a
/// full root nor waits for a frozen one.
pub(crate) fn save_damage(engine: &Engine) {
    if engine.options.read_only || !has_root(engine) || engine.log.damage.unsaved().is_none() {
        return;
    }
    reload_damage(engine);
    let saved = engine.log.damage.save(|bytes| {
        let bounded = BoundedRoot::of(&engine.directories);
        let disk: &dyn Disk = bounded.as_ref().map_or(engine.disk.as_ref(), |root| root);
        let path = path(engine);
        if !bytes.is_empty() {
            return disk.replace(&path, bytes);
        }
        if disk.stat(&path)?.is_some() { disk.remove(&path) } else { Ok(()) }
    });
    if let Err(error) = saved {
        log::debug!("cannot save the list of damage yet: {error}");
    }
}

/// Adds ranges to the file of a store that this process has not opened for writing, as far as it
/// may. Each is within one segment. A writer examines them in its next [`review_damage`].
pub fn note_damage(disk: &Arc<dyn Disk>, directories: &Arc<Directories>, found: &[DamagedRange]) {
    let root = &directories.root;
    let segment_len = directories.segment_len();
    let note = || {
        // A store of RocketMQ gets no file of spanlog.
        if found.is_empty() || disk.is_read_only(root) || disk.stat(&registry_path(root))?.is_none()
        {
            return Ok(());
        }
        BoundedRoot::check_through(directories, Arc::clone(disk))?;
        let path = private_dir(root).join(DAMAGE);
        let list = DamageList::default();
        list.load(|| Ok(disk.read(&path)?.unwrap_or_default()), None, segment_len)?;
        for range in found {
            list.replace(&range.positions, std::slice::from_ref(range), segment_len);
        }
        list.save(|bytes| disk.replace(&path, bytes))
    };
    if let Err(error) = note() {
        log::warn!(
            "the store cannot remember this damage; `spanlog scrub` finds it again: {error}"
        );
    }
}

/// Returns the damaged ranges in the segments of the directory with this id.
#[must_use]
pub fn report_damage(engine: &Engine, directory: u64) -> Vec<Damaged> {
    let snapshot = engine.log.snapshot();
    let mut report = Vec::new();
    for range in engine.log.damage.ranges() {
        if let Some((segment, part)) = snapshot.file_at(range.positions.start)
            && segment.directory() == directory
        {
            let reason = match range.cause {
                DamageCause::Corrupt => "the records are corrupt",
                DamageCause::Unreadable if range.positions == part => "the file cannot be read",
                DamageCause::Unreadable => "the disk cannot read a sector",
            };
            let path = segment.path().to_owned();
            report.push(Damaged { range: range.positions, path, reason: reason.to_owned() });
        }
    }
    report
}

/// Describes damage that only the caller knows of, with the id of the directory that has it.
#[must_use]
pub fn describe_damage(
    engine: &Engine,
    range: Range<Position>,
    reason: &str,
) -> Option<(u64, Damaged)> {
    let snapshot = engine.log.snapshot();
    let (segment, _) = snapshot.file_at(range.start)?;
    let path = segment.path().to_owned();
    Some((segment.directory(), Damaged { range, path, reason: reason.to_owned() }))
}

fn has_root(engine: &Engine) -> bool {
    engine.directories.drives().root_failure().is_none()
}

fn path(engine: &Engine) -> PathBuf {
    private_dir(&engine.root).join(DAMAGE)
}
