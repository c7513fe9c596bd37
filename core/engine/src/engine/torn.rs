//! Takes back the prefix of a segment, and gives up the messages that it has lost
//! (`docs/design/failing-disks.md`).

use std::ops::Range;
use std::slice;
use std::sync::Arc;

use super::Engine;
use super::background::Checkpointer;
use super::losses::{LossList, announce_return, describe, lost_gaps, remove_entries};
use crate::base::offsets::Position;
use crate::error::Result;
use crate::files::segment::{Prefix, PrefixState};
use crate::index::checkpoint::MissingRange;
use crate::log::{
    BadSectors, DamageCause, LogState, MirrorGuard, OldFile, complete_prefix, use_old_file,
};

/// Copies `prefix` from its old file. Returns false if no directory has that, or if it is
/// only read from there because of its bad sectors. Requires: the directories do not change
/// meanwhile.
pub(crate) fn take_back_prefix(
    engine: &Engine,
    prefix: &Prefix,
    bad_sectors: BadSectors,
) -> Result<bool> {
    let snapshot = engine.log.snapshot();
    let Some(copy) = snapshot.find(prefix.range.start) else { return Ok(false) };
    if let PrefixState::InOldFile(old) = &prefix.state {
        if engine.directories.is_missing(old.directory()) {
            use_old_file(&engine.log, copy.base(), None);
            engine.losses.count_change();
        } else if bad_sectors == BadSectors::Refuse && awaits_sectors(engine, prefix) {
            return Ok(false);
        }
    }
    let log = &engine.log;
    let is_unflushed = log.mirrors.is_used() && MirrorGuard::new(log).is_unflushed(prefix);
    let Some(old) = OldFile::find(&engine.directories, &snapshot, prefix, is_unflushed)? else {
        return Ok(false);
    };
    if !old.torn.is_empty() {
        // First, so that no reader finds an entry that points into a filler.
        give_up(engine, &old.torn)?;
    }
    if bad_sectors == BadSectors::Refuse && !old.unreadable.is_empty() {
        use_old_file(&engine.log, copy.base(), Some(&old));
        announce_return(engine);
        return Ok(false);
    }
    let is_complete = complete_prefix(&engine.log, copy.base(), &old)?;
    replace_last_record(engine, &old.torn)?;
    Ok(is_complete)
}

/// Returns true if a copy of `prefix` would lack records. The list of damage tries them again.
fn awaits_sectors(engine: &Engine, prefix: &Prefix) -> bool {
    engine.log.damage.ranges().iter().any(|damaged| {
        prefix.range.contains(&damaged.positions.start)
            && (damaged.cause == DamageCause::Unreadable || prefix.is_inferred)
    })
}

/// Forgets the torn ranges before which recovery has ended the log. Requires: nothing was appended.
pub(crate) fn forget_truncated(engine: &Engine) -> Result<()> {
    let is_kept = |range: &Range<u64>| range.end <= engine.log.appended().get();
    if pending(engine).iter().all(is_kept) {
        return Ok(());
    }
    let directories = &engine.directories;
    directories.exclusively(|change| change.save_registry(|registry| registry.torn.retain(is_kept)))
}

/// Gives up the messages of the torn prefixes that an opening has copied before it had queues.
/// After an error, the next call tries again.
pub(crate) fn give_up_torn(engine: &Engine) {
    for torn in pending(engine) {
        let Some(change) = engine.directories.try_change() else { return };
        let range = Position::new(torn.start)..Position::new(torn.end);
        let mut outcome = Ok(());
        if engine.log.start() < range.end {
            outcome = give_up(engine, &range).and_then(|()| replace_last_record(engine, &range));
        }
        let forget = |()| change.save_registry(|known| known.torn.retain(|other| *other != torn));
        if let Err(error) = outcome.and_then(forget) {
            log::debug!("cannot give up the positions {torn:?} yet: {error}");
        }
    }
}

/// Returns the torn ranges of the registry, if this process can remove their entries.
fn pending(engine: &Engine) -> Vec<Range<u64>> {
    if engine.options.read_only || engine.is_closed() || engine.log.status.is(LogState::EndMissing)
    {
        return Vec::new();
    }
    engine.directories.registry().torn
}

/// Removes the messages in `torn` from their queues, and lists them as lost. It may be repeated.
fn give_up(engine: &Engine, torn: &Range<Position>) -> Result<()> {
    engine.log.flush_to(engine.log.appended())?;
    engine.index_to(torn.end)?;
    // Placeholders point to the last byte, and may stand for earlier records.
    let range = torn.start..Position::new(torn.end.get() - 1);
    let lost = describe(engine, slice::from_ref(&range))?.remove(0);
    remove_entries(engine, &range)?;
    let mut list = LossList::lock(engine);
    let mut ranges = list.ranges(&lost_gaps(engine))?.to_vec();
    let is_listed = |known: &MissingRange| {
        known.runs == lost.runs && (!known.runs.is_empty() || known.positions == *torn)
    };
    if !ranges.iter().any(is_listed) {
        log::error!("positions {}..{} have never reached their disk", torn.start, torn.end);
        ranges.push(MissingRange { positions: torn.clone(), bytes: 0, ..lost });
    }
    list.known.ranges = Some(Arc::new(ranges));
    engine.losses.count_change();
    list.save()
}

/// Keeps the offset table valid if the last record of the log has become a filler in `torn`.
fn replace_last_record(engine: &Engine, torn: &Range<Position>) -> Result<()> {
    if torn.is_empty() {
        return Ok(());
    }
    let mut last = None;
    engine.log.walk(torn.clone(), &mut |view| last = Some((view.position(), view.store_ms())))?;
    if let Some(last) = last {
        engine.indexer.restore_last(torn.end, last);
    }
    Checkpointer::new(engine).write(false)
}
