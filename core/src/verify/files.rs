//! Checks the files of [`StoreFile::ALL`]: each one by itself, and against the log.

use std::path::Path;

use spanlog_engine::base::bytes::read_i64;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::{MirrorValidity, Policy, SavedWatermarks, read_registry};
use spanlog_engine::disk::slots::{Slots, decode_slots};
use spanlog_engine::disk::{EntryKind, is_denied, is_out_of_resources};
use spanlog_engine::engine::deletions::decode_deletions;
use spanlog_engine::engine::expirations::decode_expirations;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::{DELETIONS, FileKind, IfBad, StoreFile, is_unreadable, with_remedy};
use spanlog_engine::index::checkpoint::{Floors, OffsetTable, QueueName, decode_losses};
use spanlog_engine::index::missing::Loss;
use spanlog_engine::log::Remembered;
use spanlog_engine::log::{Ancestry, decode_damage, read_acknowledged};
use spanlog_engine::options::Options as EngineOptions;
use spanlog_engine::recovery::Survey;

use crate::cursor::{CursorState, decode_cursors};
use crate::delay::ParkedSet;
use crate::finding::{Finding, FindingKind};
use crate::journal::{find_damage, is_intact, read_bytes, read_file, read_remaining_bytes};
use crate::replication::{read_agent_file, read_membership};

/// The end of the log, and the position and the store time of its last record.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogEnd {
    pub end: Position,
    pub last: Option<(Position, i64)>,
}

/// Checks the files of one row of the table.
pub(super) fn check(file: &StoreFile, survey: &Survey, log: LogEnd) -> Result<Vec<Finding>> {
    let entries = file.find(survey.disk.as_ref(), &survey.root)?;
    if entries.is_empty() && file.kind == FileKind::OffsetTable {
        return offset_table(survey, log.end);
    }
    let mut found = Vec::new();
    for (path, entry) in entries {
        let checked = if entry == EntryKind::File || file.kind == FileKind::Socket {
            decode(file.kind, &path, survey, log)
        } else {
            Err(Error::new(ErrorKind::Corrupt, "not a regular file").at(&path))
        };
        found.extend(checked.or_else(|error| unusable(file, &path, survey, error))?);
    }
    Ok(found)
}

/// Returns the findings about a regular file, or the error that using it would cause.
fn decode(kind: FileKind, path: &Path, survey: &Survey, log: LogEnd) -> Result<Vec<Finding>> {
    let disk = survey.disk.as_ref();
    match kind {
        FileKind::Watermarks => return watermarks(survey, log.end),
        FileKind::OffsetTable => return offset_table(survey, log.end),
        FileKind::Checkpoint => return checkpoint(path, survey, log),
        FileKind::Journal => return journal(path, survey, log.end),
        FileKind::Floors => return floors(path, survey),
        FileKind::Parked => return parked(path, survey),
        FileKind::Registry => drop(read_registry(disk, &survey.root)?),
        FileKind::Policy => drop(Policy::read::<EngineOptions>(disk, &survey.root)?),
        FileKind::Replication => drop(read_membership(disk, path)?),
        FileKind::Agent => drop(read_agent_file(disk, &survey.root)?),
        FileKind::Deletions => {
            if let Some(bytes) = disk.read(path)? {
                decode_deletions(&bytes, path)?;
            }
        }
        FileKind::Expirations => {
            if let Some(bytes) = disk.read(path)? {
                decode_expirations(&bytes, path)?;
            }
        }
        FileKind::Damage => {
            if let Some(bytes) = disk.read(path)? {
                decode_damage(&bytes).map_err(|error| error.at(path))?;
            }
        }
        FileKind::Mirrors => {
            if let Some(bytes) = disk.read(path)? {
                MirrorValidity::decode(&bytes).map_err(|error| error.at(path))?;
            }
        }
        FileKind::Source => {
            if let Some(bytes) = disk.read(path)? {
                Ancestry::decode(&bytes).map_err(|error| error.at(path))?;
            }
        }
        FileKind::LastBackup => {
            if let Some(bytes) = disk.read(path)? {
                Remembered::decode(&bytes).map_err(|error| error.at(path))?;
            }
        }
        FileKind::Losses => return losses(path, survey, log.end),
        // The key audit decodes the catalogue. The others only have to be readable.
        FileKind::Catalogue | FileKind::Label | FileKind::Lock => drop(disk.read(path)?),
        // An open store overwrites it in place, and each opening replaces it.
        FileKind::Ceilings => drop(disk.read(path)?),
        FileKind::Bridges => {
            let bytes = disk.read(path)?.unwrap_or_default();
            let tables = OffsetTable::decode_all(&bytes);
            if tables.iter().map(|table| table.encode().len()).sum::<usize>() != bytes.len() {
                return Err(Error::new(ErrorKind::Corrupt, "an offset table is corrupt").at(path));
            }
        }
        FileKind::Acknowledged => drop(read_acknowledged(disk, path)?),
        // These are compared with the log while it is read.
        FileKind::Segment | FileKind::ConsumeQueue | FileKind::KeyIndex => {}
        // A store never reads these.
        FileKind::Abort | FileKind::Reserve | FileKind::Socket => {}
        FileKind::Saved | FileKind::QueueMeta | FileKind::Destroying => {}
    }
    Ok(Vec::new())
}

/// Names the messages that are lost. Like their abandoned ranges, they are not damage.
fn losses(path: &Path, survey: &Survey, end: Position) -> Result<Vec<Finding>> {
    let Some(bytes) = survey.disk.read(path)? else { return Ok(Vec::new()) };
    let Some(mut ranges) = decode_losses(&bytes) else {
        return Err(Error::new(ErrorKind::Corrupt, "the list of lost messages is corrupt").at(path));
    };
    let start = survey.start(end);
    ranges.retain(|range| {
        let is_missing = survey.snapshot.file_at(range.positions.start).is_none();
        start < range.positions.end && (is_missing || range.is_partial())
    });
    let deletions = match survey.disk.read(&path.with_file_name(DELETIONS))? {
        Some(bytes) => OffsetTable::decode(&bytes),
        None => None,
    };
    let mut found = Vec::new();
    for range in ranges.chunks(1) {
        let loss = Loss::of(range, |name: &QueueName| match &deletions {
            Some(table) => queue_end(table, name),
            None => 0,
        });
        if loss.messages > 0 || range[0].is_unindexed() {
            found.push(Finding::new(FindingKind::Lost, path, loss.to_string()).damage_if(false));
        }
    }
    Ok(found)
}

/// Returns the end of a queue according to `table`, or 0 if the queue is not listed.
fn queue_end(table: &OffsetTable, queue: &(String, u32)) -> u64 {
    table.queues.get(queue).map_or(0, |bounds| bounds.max.get())
}

/// Returns the finding about a file that cannot be used, or `error` if it is not the file's fault.
fn unusable(file: &StoreFile, path: &Path, survey: &Survey, error: Error) -> Result<Vec<Finding>> {
    let is_unreadable = is_unreadable(survey.disk.as_ref(), path);
    let is_invalid = matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Version);
    if is_out_of_resources(&error) || !is_invalid && !is_unreadable {
        return Err(error);
    }
    let is_rebuilt = file.if_bad == IfBad::Rebuilt;
    let kind = match file.kind {
        _ if is_rebuilt => FindingKind::File,
        FileKind::Registry => FindingKind::Registry,
        FileKind::Journal => FindingKind::Journal,
        FileKind::Deletions => FindingKind::Deletions,
        FileKind::Replication => FindingKind::Replication,
        _ => FindingKind::File,
    };
    let is_salvaged = match file.kind {
        FileKind::Registry => !is_unreadable,
        FileKind::Journal => {
            !is_unreadable || read_remaining_bytes(survey.disk.as_ref(), path).is_ok()
        }
        _ => false,
    };
    // A file of another user or of a later release is not corrupt.
    let is_corrupt = !is_denied(&error) && error.kind() != ErrorKind::Version;
    // Without its policy a store deletes nothing. The remedy says that the options must be set.
    let is_policy = file.kind == FileKind::Policy;
    let is_repairable = is_corrupt && (is_rebuilt || is_salvaged || is_policy);
    let error = if is_repairable && !is_policy { error } else { with_remedy(error) };
    let text = match error.io_error() {
        Some(source) => format!("{}: {source}", error.message()),
        None => error.message().to_owned(),
    };
    let finding = Finding::new(kind, path, text);
    Ok(vec![finding.repairable_if(is_repairable)])
}

/// Returns true if spanlog closed the store with all records indexed, and no broker has appended
/// since. Brokers do not update spanlog's own files.
fn has_last_records(survey: &Survey, end: Position) -> bool {
    let Some(saved) = &survey.watermarks else { return false };
    saved.clean && end <= saved.flushed && !survey.has_unacknowledged()
}

/// Returns true if the same holds, and the store is still closed and has all of its segments.
fn is_as_closed(survey: &Survey, end: Position) -> bool {
    survey.clean && !survey.partial && has_last_records(survey, end)
}

/// Checks the saved watermarks. A crash may tear one of the two slots; in a closed store both are
/// valid.
fn watermarks(survey: &Survey, end: Position) -> Result<Vec<Finding>> {
    let path = survey.watermarks_path();
    let Some(page) = survey.disk.read(&path)? else { return Ok(Vec::new()) };
    let finding = |text: &str| Finding::new(FindingKind::Watermarks, &path, text);
    if page.len() as u64 != Slots::LEN {
        let text = format!("unexpected file length: {} bytes, expected {}", page.len(), Slots::LEN);
        return Ok(vec![finding(&text)]);
    }
    let mut found = Vec::new();
    let slots = decode_slots(&page);
    let has_no_valid_slot = !slots.iter().any(|slot| matches!(slot, Ok(Some(_))));
    for (number, slot) in slots.iter().enumerate() {
        let is_corrupt = match slot {
            Ok(None) => false,
            Ok(Some((_, payload))) => SavedWatermarks::decode(payload).is_err(),
            Err(_) => true,
        };
        if is_corrupt {
            let at = number as u64 * Slots::LEN / 2;
            let torn = finding("one of the two slots is corrupt").with_bytes(at..at + 512);
            found.push(torn.damage_if(survey.clean || has_no_valid_slot));
        }
    }
    // Segments that are missing at the end are reported separately.
    if let Some(watermarks) = &survey.watermarks
        && is_as_closed(survey, end)
        && watermarks.flushed != end
    {
        let text =
            format!("the log was closed at position {}, but it ends at {end}", watermarks.flushed);
        found.push(finding(&text));
    }
    Ok(found)
}

fn offset_table(survey: &Survey, end: Position) -> Result<Vec<Finding>> {
    let path = survey.offset_table_path();
    let closed = is_as_closed(survey, end);
    // Read again, because a writer may have replaced the file.
    let bytes = survey.disk.read(&path)?;
    let text = match bytes.as_deref().map(OffsetTable::decode) {
        Some(None) => "the offset table is corrupt".to_owned(),
        None if closed => "the offset table is missing".to_owned(),
        Some(Some(table)) if closed && table.position != end => {
            let position = table.position;
            format!("the offset table is for position {position}, but the log ends at {end}")
        }
        _ => return Ok(Vec::new()),
    };
    Ok(vec![Finding::new(FindingKind::OffsetTable, &path, text)])
}

/// Length of RocketMQ's checkpoint file.
const CHECKPOINT_BYTES: usize = 4096;

/// Checks RocketMQ's checkpoint file, which has no checksum. In a closed store it cannot be ahead
/// of the log, and the values that spanlog wrote match the last record.
fn checkpoint(path: &Path, survey: &Survey, log: LogEnd) -> Result<Vec<Finding>> {
    let LogEnd { end, last } = log;
    let Some(page) = survey.disk.read(path)? else { return Ok(Vec::new()) };
    if !survey.clean {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    if page.len() < CHECKPOINT_BYTES {
        let text =
            format!("unexpected file length: {} bytes, expected {CHECKPOINT_BYTES}", page.len());
        found.push(Finding::new(FindingKind::Checkpoint, path, text));
    }
    if survey.partial && end < survey.flushed() {
        // The values describe a record that is offline.
        return Ok(found);
    }
    let wrote_last = has_last_records(survey, end);
    let in_table = survey.offset_table.as_ref().and_then(|offset_table| offset_table.last);
    let (begin, time) = match (last, in_table) {
        // If the last record was lost with its directory, only the offset table has its position.
        (_, Some((begin, time))) if survey.is_lost(&(begin..begin + 1)) => (begin, time),
        (Some(record), _) | (None, Some(record)) => record,
        (None, None) => (Position::ZERO, 0),
    };
    let begin = begin.get().cast_signed();
    for (at, limit) in [(0, time), (8, time), (32, begin), (40, begin)] {
        let value = read_i64(&page, at).unwrap_or(0);
        // RocketMQ may confirm another position than that of the last record.
        let is_right = if wrote_last { value == limit } else { at == 32 || value <= limit };
        if !is_right {
            let text = format!("the checkpoint value is {value}, but the log implies {limit}");
            let finding = Finding::new(FindingKind::Checkpoint, path, text);
            found.push(finding.with_bytes(at as u64..at as u64 + 8));
        }
    }
    Ok(found)
}

/// Checks the journal and, in a closed store, that no cursor is past the end of its queue.
fn journal(path: &Path, survey: &Survey, end: Position) -> Result<Vec<Finding>> {
    let disk = survey.disk.as_ref();
    if let Some(text) = find_damage(disk, path, end)? {
        return Ok(vec![Finding::new(FindingKind::Journal, path, text)]);
    }
    let cursors = decode_cursors(&read_file(disk, path)?).map_err(|error| error.at(path))?;
    if !survey.clean {
        return Ok(Vec::new());
    }
    if let Some(bytes) = read_bytes(disk, path)?
        && !is_intact(&bytes, disk.limits())
    {
        let text = "one of the two halves of the journal is corrupt";
        return Ok(vec![Finding::new(FindingKind::Journal, path, text)]);
    }
    let Some(table) = &survey.offset_table else { return Ok(Vec::new()) };
    Ok(cursors.iter().filter_map(|(key, state)| past_queue_end(path, key, state, table)).collect())
}

/// Returns a finding if the cursor is past the end of one of its queues.
fn past_queue_end(
    path: &Path,
    (topic, name): &(String, String),
    state: &CursorState,
    offset_table: &OffsetTable,
) -> Option<Finding> {
    for (&id, progress) in state.queues.iter() {
        let next = progress.next();
        // A backup may have only the copies of moved jobs.
        let end = queue_end(offset_table, &(topic.clone(), id)).max(progress.moved.end());
        if next > end {
            let text = format!(
                "cursor {name} of topic {topic} is at offset {next} of queue {id}, which ends at \
                 {end}"
            );
            return Some(Finding::new(FindingKind::Journal, path, text));
        }
    }
    None
}

/// Checks the offset floors. One of the halves may contain any bytes.
fn floors(path: &Path, survey: &Survey) -> Result<Vec<Finding>> {
    if Floors::read_file(survey.disk.as_ref(), path)?.is_empty() {
        return Ok(vec![Finding::new(FindingKind::File, path, "the offset floors are corrupt")]);
    }
    Ok(Vec::new())
}

fn parked(path: &Path, survey: &Survey) -> Result<Vec<Finding>> {
    let corrupt = survey.disk.read(path)?.filter(|bytes| ParkedSet::decode(bytes).is_none());
    let text = "the snapshot of the parked messages is corrupt";
    Ok(corrupt.map(|_| Finding::new(FindingKind::File, path, text)).into_iter().collect())
}
