//! Reads and verifies a log part by part, beside retention, moves and damage.

use std::ops::Range;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::{Error, Result};
use spanlog_engine::log::{DamagedRange, Log, examine};
use spanlog_engine::maintenance::loss::offline_positions;
use spanlog_engine::record::{Content, MessageView, PADDING_BYTES, classify_structure};

use crate::store::LocalStore;

/// Valid records without a gap.
#[derive(Debug)]
pub struct Run {
    pub start: Position,
    pub bytes: Vec<u8>,
}

impl Run {
    pub fn end(&self) -> Position {
        self.start + self.bytes.len() as u64
    }

    pub fn slice(&self, positions: Range<Position>) -> &[u8] {
        &self.bytes[(positions.start - self.start) as usize..(positions.end - self.start) as usize]
    }

    pub fn views(&self) -> impl Iterator<Item = MessageView<'_>> {
        let mut at = self.start;
        std::iter::from_fn(move || {
            let content = classify_structure(self.slice(at..self.end()), at.get());
            let Content::Record(view) = content else { return None };
            at += u64::from(view.size());
            Some(view)
        })
    }
}

/// What a log has in a range.
#[derive(Debug)]
pub enum Part {
    /// The valid records of one segment, and the damaged ranges among them.
    Records(Vec<Run>, Vec<DamagedRange>),
    /// Retention has deleted it.
    Expired,
    /// It was given up, or the log is a backup that never had it.
    Lost,
    /// It may return with its disk.
    Offline(Error),
}

/// Returns the first part of `range`, and the position after it. That may be past the range.
pub fn read_part(store: &LocalStore, range: Range<Position>) -> Result<(Part, Position)> {
    let log = store.engine.log();
    let read = || read_records(log, &range);
    let outcome = match &store.view {
        Some(view) => view.with_refresh(read),
        None => read(),
    };
    let Err(error) = outcome else { return outcome };
    store.refresh()?;
    if range.start < log.start() {
        return Ok((Part::Expired, log.start()));
    }
    if let Some(lost) = log.reader().lost_range(range.start) {
        return Ok((Part::Lost, lost.end));
    }
    store.engine.directories().probe();
    match offline_positions(&store.engine).iter().find(|one| one.contains(&range.start)) {
        Some(offline) => Ok((Part::Offline(error), offline.end)),
        None => Err(error),
    }
}

fn read_records(log: &Log, range: &Range<Position>) -> Result<(Part, Position)> {
    loop {
        let segment = log.snapshot().find(range.start).cloned();
        let limit = segment.as_ref().map_or(Position::MAX_STORED, |segment| segment.end());
        let outcome = read_segment(log, range, limit);
        if outcome.is_ok() || !segment.is_some_and(|segment| segment.is_moved()) {
            return outcome;
        }
    }
}

/// Reads the records of the segment that ends at `limit`.
fn read_segment(log: &Log, range: &Range<Position>, limit: Position) -> Result<(Part, Position)> {
    let add = |runs: &mut Vec<Run>, view: &MessageView<'_>| match runs.last_mut() {
        // Only a crafted segment has no room for its padding.
        _ if limit < view.position() + u64::from(view.size()) + PADDING_BYTES => {}
        Some(run) if run.end() == view.position() => run.bytes.extend_from_slice(view.bytes()),
        _ => runs.push(Run { start: view.position(), bytes: view.bytes().to_vec() }),
    };
    let mut runs = Vec::new();
    let (end, has_damage) = log.raw().read_valid(range, &mut |view| add(&mut runs, view))?;
    if !has_damage {
        return Ok((Part::Records(runs, Vec::new()), end));
    }
    runs.clear();
    examine(log, range.start..end.min(range.end), &mut |view| add(&mut runs, view))?;
    // This reading may have found a record where the first one has not.
    let end = runs.last().map_or(range.end.min(end), |run| run.end().max(range.end.min(end)));
    let mut damaged = log.damage().ranges();
    damaged.retain(|one| one.positions.start < end && range.start < one.positions.end);
    Ok((Part::Records(runs, damaged), end))
}
