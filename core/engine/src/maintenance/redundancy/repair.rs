//! Heals segments from their mirrors, and finds the mirrors that differ from their segments.

use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::{Extent, ParityFile, STRIPE_BYTES, has_checksum, read_extents};
use crate::disk::{Access, is_out_of_resources};
use crate::engine::Engine;
use crate::engine::losses::lost_gaps;
use crate::error::{ErrorKind, Result};
use crate::files::segment::parity::BLOCK_BYTES;
use crate::files::segment::{Mirror, is_mirror};
use crate::log::{MirrorGuard, examine};
use crate::maintenance::heal::heal_ranges;
use crate::record::{MessageView, PADDING_BYTES, is_padding};

/// Heals the damaged and the lost ranges that have mirrors. Unless it `retries`, it leaves out
/// those for which that has failed before. First it saves which mirrors the scrub has rejected.
pub fn heal_from_mirrors(engine: &Engine, retries: bool) {
    if engine.log.mirrors.is_used()
        && engine.check_writable().is_ok()
        && let Err(error) = MirrorGuard::new(&engine.log).save_flaws()
    {
        log::debug!("cannot save which mirrors are flawed yet: {error}");
    }
    let snapshot = engine.log.snapshot();
    let lacks_only_it = |one: &Mirror| one.is_computed() && snapshot.missing_members(one) == 1;
    let mut ranges = Vec::new();
    let mut asked = Vec::new();
    for range in needs(engine) {
        for mirror in snapshot.mirrors_in(&range) {
            let is_due =
                retries && (engine.log.damage.find(range.start).is_some() || lacks_only_it(mirror));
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
                log::warn!("{} is replaced: {cause}", mirror.stored_path().display());
                log.snapshot().mirrors_like(mirror).for_each(|one| one.set_flawed());
                engine.notifiers.probe.notify_always();
            }
        }
    }

    fn matches(&self, engine: &Engine, mirror: &Mirror, end: Position) -> Result<bool> {
        if mirror.is_computed() {
            return self.matches_parity(engine, mirror, end);
        }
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

    /// Compares the blocks that begin in the piece with their checksums in a parity. The first
    /// member does that for the XOR too. Computing the member would read the whole group.
    fn matches_parity(&self, engine: &Engine, mirror: &Mirror, end: Position) -> Result<bool> {
        let drives = engine.directories.drives();
        let parity = ParityFile::open(drives, &mirror.file.location())?;
        let shape = &parity.header.shape;
        let base = mirror.file.base();
        let offset =
            |at: Position| (at - base).next_multiple_of(BLOCK_BYTES).min(shape.data_bytes());
        let blocks = offset(self.start)..offset(end.min(mirror.file.end()));
        for start in blocks.clone().step_by(STRIPE_BYTES as usize) {
            let stripe = start..blocks.end.min(start + STRIPE_BYTES);
            let rows = read_uncached(engine, parity.rows(&stripe))?;
            let mut sum = Vec::new();
            if mirror.is_first() {
                sum = read_uncached(engine, parity.data(&stripe))?;
            }
            let mut sums = sum.chunks(BLOCK_BYTES as usize);
            let offsets = stripe.step_by(BLOCK_BYTES as usize);
            for (at, row) in offsets.zip(rows.chunks(shape.row_bytes() as usize)) {
                // After the padding, each block would cost a search for the last record.
                let mut member = if at < parity.header.used_by(base) {
                    self.block(engine, base + at)
                } else {
                    Some(vec![0; BLOCK_BYTES as usize])
                };
                member.iter_mut().for_each(|block| parity.header.mask(base, at, block));
                if member.is_some_and(|block| !has_checksum(&block, row, shape.number_of(base)))
                    || sums.next().is_some_and(|block| !has_checksum(block, row, shape.members))
                {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Returns the block of the segment at `start`, unless the segment may be wrong there.
    fn block(&self, engine: &Engine, start: Position) -> Option<Vec<u8>> {
        let later = self.runs.partition_point(|(at, _)| *at <= start);
        if let Some((at, run)) = self.runs[..later].last()
            && let Some(block) = run.get((start - *at) as usize..)
            && let Some(block) = block.get(..BLOCK_BYTES as usize)
        {
            return Some(block.to_vec());
        }
        let log = &engine.log;
        let segment = log.snapshot().find(start).filter(|one| !is_mirror(one))?.location();
        let positions = start..(start + BLOCK_BYTES).min(segment.base + segment.len);
        // Its last records are in the next piece.
        examine(log, positions.clone(), &mut |_| {}).ok()?;
        if log.damage.may_have_any_in(&positions) {
            return None;
        }
        let at = start - segment.base;
        let extents = vec![Extent::of(&segment, at..at + BLOCK_BYTES)];
        read_extents(engine.directories.drives(), extents).ok()?.pop()
    }
}

/// Returns `len` bytes as the device of `mirror` has them.
fn read(engine: &Engine, mirror: &Mirror, at: Position, len: usize) -> Result<Vec<u8>> {
    let at = at - mirror.file.base();
    read_uncached(engine, Extent::of(&mirror.file.location(), at..at + len as u64))
}

fn read_uncached(engine: &Engine, extent: Extent) -> Result<Vec<u8>> {
    let Extent { directory, path, bytes } = extent;
    let drives = engine.directories.drives();
    let disk = drives.disk_of(directory);
    drives.call_to_read(directory, move || {
        let mut read = vec![0; (bytes.end - bytes.start) as usize];
        disk.open(&path, Access::Read)?.read_uncached(bytes.start, &mut read)?;
        Ok(read)
    })
}
