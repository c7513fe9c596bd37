//! Heals segments from their mirrors, and finds the mirrors that differ from their segments.

use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::disk::is_out_of_resources;
use crate::engine::Engine;
use crate::engine::losses::lost_gaps;
use crate::error::{ErrorKind, Result};
use crate::files::segment::Mirror;
use crate::maintenance::heal::heal_ranges;
use crate::record::{MessageView, PADDING_BYTES, is_padding};

/// Heals the damaged and the lost ranges that have mirrors. Unless it `retries`, it leaves out
/// those for which that has failed before.
pub fn heal_from_mirrors(engine: &Engine, retries: bool) {
    let snapshot = engine.log.snapshot();
    let mut ranges = Vec::new();
    let mut asked = Vec::new();
    for range in needs(engine) {
        for mirror in snapshot.mirrors_in(&range) {
            let is_due = retries && engine.log.damage.find(range.start).is_some();
            if (is_due || !mirror.was_asked_in_vain())
                && !snapshot.is_standing_in(mirror)
                && !engine.directories.is_missing(mirror.file.directory())
            {
                ranges.push(range.start.max(mirror.file.base())..range.end.min(mirror.file.end()));
                asked.push(mirror);
            }
        }
    }
    if ranges.is_empty() {
        return;
    }
    match heal_ranges(engine, &ranges, &[], None) {
        Err(error) if error.kind() == ErrorKind::Locked => return,
        Err(error) => log::debug!("cannot heal from the mirrors yet: {error}"),
        Ok(_) => {}
    }
    let left = needs(engine);
    for mirror in asked {
        let file = &mirror.file;
        let overlaps =
            |range: &Range<Position>| range.start < file.end() && file.base() < range.end;
        mirror.set_asked_in_vain(left.iter().any(overlaps));
    }
}

fn needs(engine: &Engine) -> Vec<Range<Position>> {
    let mut ranges = lost_gaps(engine);
    ranges.extend(engine.log.damage.ranges().into_iter().map(|damaged| damaged.positions));
    ranges
}

/// Compares the mirrors of a piece of the log with its valid records.
#[derive(Debug)]
pub(crate) struct MirrorCheck {
    mirrors: Vec<Arc<Mirror>>,
    start: Position,
    /// The records without gaps between them, each run with its position.
    runs: Vec<(Position, Vec<u8>)>,
}

impl MirrorCheck {
    /// Begins the check of the piece at `start`, where a record begins.
    pub(crate) fn new(engine: &Engine, start: Position) -> Self {
        let snapshot = engine.log.snapshot();
        let mut mirrors = snapshot.mirrors_at(start).to_vec();
        mirrors.retain(|mirror| {
            let is_readable = engine.directories.is_readable(mirror.file.directory());
            is_readable && !mirror.is_flawed() && !snapshot.is_standing_in(mirror)
        });
        Self { mirrors, start, runs: Vec::new() }
    }

    pub(crate) fn add(&mut self, view: &MessageView<'_>) {
        if self.mirrors.is_empty() {
            return;
        }
        match self.runs.last_mut() {
            Some((at, bytes)) if *at + bytes.len() as u64 == view.position() => {
                bytes.extend_from_slice(view.bytes());
            }
            _ => self.runs.push((view.position(), view.bytes().to_vec())),
        }
    }

    /// Marks the mirrors that differ from the piece, which ends at `end`, or cannot be read.
    pub(crate) fn finish(self, engine: &Engine, end: Position) {
        let log = &engine.log;
        for mirror in &self.mirrors {
            let cause = match self.matches(engine, mirror, end) {
                Ok(true) => continue,
                Ok(false) => "it differs from its segment".to_owned(),
                Err(error) if is_out_of_resources(&error) => continue,
                Err(error) => error.to_string(),
            };
            // It may have been renamed or removed meanwhile.
            let is_listed = log.snapshot().mirrors().iter().any(|one| Arc::ptr_eq(one, mirror));
            if is_listed && engine.directories.is_readable(mirror.file.directory()) {
                log::warn!("the mirror {} is replaced: {cause}", mirror.file.path().display());
                mirror.set_flawed();
                engine.notifiers.probe.notify_always();
            }
        }
    }

    fn matches(&self, engine: &Engine, mirror: &Mirror, end: Position) -> Result<bool> {
        for (at, bytes) in &self.runs {
            let len = mirror.end().since(*at).min(bytes.len() as u64) as usize;
            if read(engine, mirror, *at, len)? != bytes[..len] {
                return Ok(false);
            }
        }
        let last = self.runs.last().map_or(self.start, |(at, bytes)| *at + bytes.len() as u64);
        let is_padded = end == mirror.file.end() && mirror.end() == end;
        if !is_padded || engine.log.damage.may_have_any_in(&(last..end)) {
            return Ok(true);
        }
        Ok(is_padding(&read(engine, mirror, last, PADDING_BYTES as usize)?, end - last))
    }
}

/// Returns `len` bytes as the device of `mirror` has them.
fn read(engine: &Engine, mirror: &Mirror, at: Position, len: usize) -> Result<Vec<u8>> {
    let file = Arc::clone(&mirror.file);
    engine.directories.drives().call_to_read(file.directory(), move || {
        let mut bytes = vec![0; len];
        file.open_privately()?.read_uncached(at - file.base(), &mut bytes)?;
        Ok(bytes)
    })
}
