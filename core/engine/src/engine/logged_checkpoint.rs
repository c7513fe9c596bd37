//! Checkpoints in the log, from which a new root continues without reading what precedes them.
//!
//! Such a checkpoint is cut into rolled-back messages, which are in no queue. The manifests have
//! the positions of the latest one, like the master record of ARIES
//! (`docs/design/failing-disks.md`).

use std::ops::Range;
use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};

use super::Engine;
use super::append::write_unindexed;
use super::changes::JOURNAL_TOPIC;
use super::losses::{LossList, lost_gaps};
use crate::base::offsets::Position;
use crate::directory::{save_manifests, with_logged};
use crate::error::Result;
use crate::files::envelope::{self, Kind};
use crate::files::segment::SegmentList;
use crate::files::{PARKED, private_dir};
use crate::index::checkpoint::{OffsetTable, encode_losses};
use crate::index::consume_queue::backfill;
use crate::log::Scan;
use crate::record::MessageView;

/// A longer checkpoint is written less often, so that checkpoints take less than 1 % of the log.
const SHORT_BYTES: u64 = 2 << 20;
/// A manifest has room for the ends of this many queues with the longest names.
const MANIFEST_QUEUES: usize = 16;
/// Likewise for lost ranges.
const MANIFEST_RANGES: usize = 16;
/// The usual length of a queue in a checkpoint.
pub const ROW_BYTES: u64 = 32;
/// Maximum length of a part.
const MAX_PART_BYTES: u64 = 256 << 10;

/// What a new root cannot learn from the later records. The files have their own formats.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LoggedCheckpoint {
    pub(crate) offset_table: Vec<u8>,
    /// An offset table with the queue ends that are past the last messages.
    pub(crate) floors: Vec<u8>,
    /// The abandoned ranges of the registry.
    pub(crate) lost: Vec<Range<Position>>,
    pub(crate) losses: Vec<u8>,
    /// Without this file, no parked message would be known before the end of the backfill.
    pub(crate) parked: Option<Vec<u8>>,
}

/// Returns true if a record is a part of a checkpoint, and so only has a meaning in its own log.
#[must_use]
pub fn is_checkpoint_part(view: &MessageView<'_>) -> bool {
    !view.has_index_entry() && view.topic() == JOURNAL_TOPIC
}

/// Returns true if this process or an earlier one has appended a record that is not a copy, or has
/// changed a backup. Has the next manifests say so.
#[must_use]
pub fn is_original(engine: &Engine) -> bool {
    let has_appended = engine.unlogged.has_own_records();
    let known = with_logged(&engine.directories, |logged| {
        logged.has_own_records |= has_appended;
        logged.has_own_records
    });
    known.unwrap_or(has_appended)
}

/// Revokes that, because a broker may continue the log as a copy of that of its master.
pub fn give_up_original(engine: &Engine) -> Result<()> {
    engine.unlogged.has_own_records.store(false, Ordering::Relaxed);
    with_logged(&engine.directories, |logged| logged.has_own_records = false)
}

/// Returns true if the log needs a new checkpoint to do without the records before `end`, or for
/// any other reason. With the caller's state, it would have about this many `bytes`.
#[must_use]
pub fn is_logged_checkpoint_due(
    engine: &Engine,
    end: Position,
    bytes: u64,
    is_missing_from: impl FnOnce(Position) -> bool,
) -> bool {
    let log = &engine.log;
    let interval = engine.disk.limits().replay_bytes * (bytes / SHORT_BYTES + 1);
    let is_long = log.appended().since(end) >= interval;
    let has_many_ends = engine.queues.count() > MANIFEST_QUEUES && end > Position::ZERO;
    let has_many_losses = engine.directories.registry().lost.len() > MANIFEST_RANGES;
    let is_needed = is_long || has_many_ends || has_many_losses;
    if engine.checkpoints.built_with_gaps() {
        return false;
    }
    let Ok(logged) = with_logged(&engine.directories, |logged| logged.clone()) else {
        return false;
    };
    let last = logged.checkpoint;
    if !is_needed {
        return logged.changes > 0 && !last.is_empty() && end <= last.start;
    }
    last.is_empty()
        || last.start < end
        || logged.changes > 0
        || log.appended() < last.end
        || log.appended().since(last.end) >= interval
        || is_missing_from(last.start)
}

/// Appends a checkpoint durably, and saves its place. `write_state` appends all that the caller
/// needs of the earlier records. Returns its length in bytes. Requires: no other thread does this.
pub fn log_checkpoint(engine: &Engine, write_state: impl FnOnce() -> Result<()>) -> Result<u64> {
    let changes = with_logged(&engine.directories, |logged| logged.changes)?;
    engine.flush_and_index_to(engine.log.appended())?;
    let table = offset_table(engine);
    let checkpoint = LoggedCheckpoint {
        offset_table: table.encode(),
        floors: OffsetTable::of_ends(Position::ZERO, &engine.queues.reservations()).encode(),
        lost: engine.directories.registry().lost_positions(),
        losses: encode_losses(&LossList::lock(engine).ranges(&lost_gaps(engine))?),
        parked: engine.disk.read(&private_dir(&engine.root).join(PARKED)).unwrap_or_default(),
    };
    write_state()?;
    let part_bytes = MAX_PART_BYTES.min(engine.directories.segment_limit() / 4) as usize;
    let mut end = table.position;
    let bytes = envelope::encode(Kind::LoggedCheckpoint, &checkpoint);
    for part in bytes.chunks(part_bytes) {
        end = write_unindexed(engine, part)?.end;
    }
    engine.log.flush_to(end)?;
    engine.notify_appended();
    with_logged(&engine.directories, |logged| {
        logged.checkpoint = table.position..end;
        logged.changes -= changes;
    })?;
    save_manifests(&engine.directories);
    Ok(bytes.len() as u64)
}

/// Returns the offsets of exactly the indexed records, including those that await a backfill.
fn offset_table(engine: &Engine) -> OffsetTable {
    let _indexing = engine.indexer.lock();
    let (position, last) = engine.indexer.progress();
    let backfill = backfill::remaining(&engine.queues);
    let mut table = OffsetTable::of_bounds(position, engine.queues.bounds());
    table.last = last;
    table.times = engine.queues.times().saved();
    for (name, first) in backfill.into_iter().flat_map(|left| left.firsts) {
        table.queues.entry(name).and_modify(|bounds| bounds.min = first.min(bounds.min));
    }
    table
}

impl LoggedCheckpoint {
    /// Returns the checkpoint among the records in `range`, unless it is missing or corrupt.
    pub(crate) fn read(segments: &SegmentList, range: Range<Position>) -> Result<Option<Self>> {
        let mut bytes = Vec::new();
        Scan::new(segments.clone(), range.start).step(
            range.end.since(range.start),
            &mut |view| {
                if is_checkpoint_part(&view) {
                    bytes.extend(view.stored_body());
                }
                Ok(())
            },
        )?;
        Ok(envelope::decode(Kind::LoggedCheckpoint, &bytes).ok())
    }
}
