//! Decides whether a store may be written by a copy.
//!
//! A record has its position, its store time and a unique id. So two logs with the same record
//! have the same history up to it. The ids of the stores decide only if that record is gone.

use std::os::unix::ffi::OsStrExt;

use spanlog_engine::base::crc::crc;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::registry_path;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::segment::{is_filler, is_mirror};
use spanlog_engine::log::{Ancestry, Descent, LogState};

use crate::backup::parts::{Part, read_part};
use crate::backup::remembered::{id_of, read_remembered};
use crate::store::LocalStore;

/// Returns what a complete copy of `source` up to `end` remembers of it.
pub fn ancestry_of(source: &LocalStore, end: Position) -> Result<Ancestry> {
    let engine = &source.engine;
    if engine.options().read_only {
        engine.lineage().load(engine.log().appended())?;
    }
    if let Some(copied) = unchanged_copy(source) {
        return Ok(Ancestry {
            descent: Descent::Restored,
            end,
            omitted: Vec::new(),
            remembered: Position::ZERO,
            ..copied
        });
    }
    let mut id = engine.directories().registry().store;
    if engine.disk().stat(&registry_path(engine.root()))?.is_none() {
        // A store of RocketMQ has no id.
        id = crc(engine.root().as_os_str().as_bytes()).into();
    }
    let group = source.journal.origin();
    let time_ms = Some(engine.clock().now_ms());
    Ok(Ancestry {
        descent: Descent::Backup,
        source: id,
        group,
        end,
        time_ms,
        omitted: Vec::new(),
        remembered: Position::ZERO,
    })
}

/// Returns the ancestry of a store that can be updated.
pub fn unchanged_copy(store: &LocalStore) -> Option<Ancestry> {
    store.engine.lineage().get().filter(|known| known.descent != Descent::Independent)
}

/// Returns true if a copy would replace nothing in the store.
pub fn is_empty(store: &LocalStore) -> Result<bool> {
    Ok(store.engine.log().appended() == Position::ZERO
        && store.journal.read(|values| values.is_empty())?)
}

/// Fails unless `target` is an unchanged backup whose history `source` continues. `next` is the
/// result of [`ancestry_of`].
pub fn check_continues(source: &LocalStore, next: &Ancestry, target: &LocalStore) -> Result<()> {
    let refusal = |text: &str| Error::new(ErrorKind::Invalid, text).at(target.engine.root());
    let Some(known) = unchanged_copy(target) else {
        let advice = "check the order of the arguments; `spanlog disks restore` puts lost \
                      messages back";
        return Err(
            refusal("the target is neither empty nor an unchanged backup").with_advice(advice)
        );
    };
    let end = target.engine.log().appended();
    let log = source.engine.log();
    if log.appended() < end {
        check_knows_end(source)?;
    }
    let is_older_copy =
        next.descent == Descent::Restored && next.end == end && next.time_ms < known.time_ms;
    if log.visible().end() < end || is_older_copy {
        return Err(refusal("the backup is newer than the source, or belongs to another store"));
    }
    let continues = if source.options.segment_size != target.options.segment_size {
        false
    } else if let Some(is_same) = has_last_record(source, target)? {
        is_same
    } else if next.source == known.source {
        // A snapshot of the source has its id too, but does not remember the later backups.
        let has_forgotten = || {
            read_remembered(source).is_ok_and(|saved| saved.denies(id_of(target), known.remembered))
        };
        let is_original = next.descent == Descent::Backup;
        !(is_original && end <= log.start() && has_forgotten())
    } else if let Some(parent) = source.engine.lineage().get() {
        parent.source == known.source && end <= parent.end
    } else {
        next.group == known.group
    };
    if continues {
        return Ok(());
    }
    let text = "the target is a backup of another store, or the source has returned to an earlier \
                state since";
    Err(refusal(text).with_advice("copy to an empty directory"))
}

/// Fails with `Offline` if the source may have records after the end of its log.
fn check_knows_end(source: &LocalStore) -> Result<()> {
    let log = source.engine.log();
    log.status().check_not(LogState::EndMissing)?;
    // An earlier copy may have flushed records itself, which no mirror has yet. The log then stops
    // in the mirror, even if later segments have files.
    let snapshot = log.snapshot();
    if snapshot.find(log.appended()).or(snapshot.last()).is_some_and(|end| is_mirror(end)) {
        let text = "a segment cannot be read, and its mirror ends before the backup";
        let error = Error::new(ErrorKind::Offline, text);
        return Err(
            error.with_advice("bring its disk back, or wait until a running writer flushes")
        );
    }
    Ok(())
}

/// Returns whether the source has the last record of the target, if both can tell.
fn has_last_record(source: &LocalStore, target: &LocalStore) -> Result<Option<bool>> {
    let Some((position, _)) = target.engine.indexer().progress().1 else { return Ok(None) };
    let Some(last) = record_around(target, position, position)? else { return Ok(None) };
    let mut found = record_around(source, position, position)?;
    if found.is_none() {
        // Another history has other boundaries too.
        let base = position.get() - position.get() % source.options.segment_size;
        found = record_around(source, Position::new(base), position)?;
    }
    Ok(found.map(|found| found == last))
}

/// Returns the record that contains `position` and begins at `from` or later, unless it is missing.
fn record_around(
    store: &LocalStore,
    mut from: Position,
    position: Position,
) -> Result<Option<Vec<u8>>> {
    let step_bytes = store.engine.disk().limits().step_bytes;
    let mut found = None;
    while from <= position {
        let (part, end) = read_part(store, from..(position + 1).min(from + step_bytes))?;
        if let Part::Records(runs, _) = part
            && let Some(view) = runs.last().and_then(|run| run.views().last())
            && position < view.position() + u64::from(view.size())
            && !is_filler(&view)
        {
            found = Some(view.bytes().to_vec());
        }
        from = end;
    }
    Ok(found)
}
