//! Compares the log with that of a master, or of a leader with which it has no epoch in common.
//!
//! Records contain their position, their store time and usually a unique id. Two logs with the same
//! last record therefore have the same origin, and are taken to be equal up to it.

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::Result;
use spanlog_engine::record::{PADDING_BYTES, is_padding};

use crate::replication::protocol::FETCH_BYTES;

/// Returns bytes of the other log at a position, or none if it does not contain the position.
pub type Source<'a> = dyn FnMut(Position) -> Result<Vec<u8>> + 'a;

/// Returns the position of the last visible record, or the end of a log without records.
pub fn last_record(engine: &Engine) -> Result<Position> {
    let end = engine.log().appended();
    engine.flush_and_index_to(end)?;
    let last = engine.indexer().progress().1.map(|(position, _)| position);
    Ok(last.filter(|&last| last >= engine.log().start()).unwrap_or(engine.indexed()))
}

/// Returns the position of the first visible record that the other log lacks, which begins at
/// `start`. `known` is the result of an earlier comparison with it, which saves the search.
pub fn find_difference(
    engine: &Engine,
    start: Position,
    known: Option<Position>,
    source: &mut Source<'_>,
) -> Result<Option<Position>> {
    let last = last_record(engine)?;
    let Some(mut at) = first_difference(engine, last.max(start), source)? else { return Ok(None) };
    let snapshot = engine.log().snapshot();
    let bases = snapshot.segments().iter().rev().map(|segment| segment.base());
    for base in bases.filter(|base| known.is_none() && (start..=last).contains(base)) {
        at = first_difference(engine, base, source)?.unwrap_or(at);
        if at != base {
            break;
        }
    }
    Ok(known.or(Some(at)))
}

/// Returns the position of the first record at or after `from` that the other log does not have.
fn first_difference(
    engine: &Engine,
    mut from: Position,
    source: &mut Source<'_>,
) -> Result<Option<Position>> {
    let log = engine.log();
    let mut position = from;
    while position < log.visible().end() {
        let other = source(position)?;
        let local = log.raw().read(position..position + (other.len() as u64).min(FETCH_BYTES))?;
        let equal = local.iter().zip(&other).take_while(|(a, b)| a == b).count();
        position += equal as u64;
        if local.is_empty() || equal < local.len() {
            let record = log.raw().record_around(from, position)?;
            let head = log.raw().read(record.start..record.start + PADDING_BYTES)?;
            // The bytes after the header of a padding are undefined.
            let is_filler = is_padding(&head, record.end - record.start)
                && position >= record.start + PADDING_BYTES;
            if !is_filler {
                return Ok(Some(record.start));
            }
            from = record.end;
            position = record.end;
        }
    }
    Ok(None)
}
