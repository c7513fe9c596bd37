//! Copies an existing segment to a new mirror, in steps that can overlap with those of others.

use std::sync::Arc;

use super::repair::heal_from_mirrors;
use crate::base::offsets::Position;
use crate::engine::Engine;
use crate::error::Result;
use crate::files::segment::Segment;
use crate::log::{CopyError, OpenMirror, adopt_mirror, examine};

/// A mirror that is being built.
#[derive(Debug)]
pub(super) struct NewMirror {
    pub(super) source: Arc<Segment>,
    /// The [`Segment::rewrites`] of the source when the copy began.
    rewrites: u64,
    pub(super) mirror: OpenMirror,
    /// The end of the durable bytes of the source when the last step began.
    durable_end: Position,
}

impl NewMirror {
    pub(super) fn new(source: &Arc<Segment>, rewrites: u64, mirror: OpenMirror) -> Self {
        Self { source: Arc::clone(source), rewrites, mirror, durable_end: source.base() }
    }

    /// Starts to copy the next bytes, and returns their end.
    pub(super) fn start(&mut self, engine: &Engine, max_bytes: u64) -> Result<Position> {
        let from = self.mirror.copied;
        let durable_end = engine.log.flushed().min(self.source.end());
        self.durable_end = durable_end;
        if self.source.is_moved() || durable_end <= from {
            return Ok(from);
        }
        let used_end = self.source.base() + self.source.allocated_bytes().max(max_bytes);
        // The rest of a segment that has ended early is a hole, which takes no time.
        let end = if used_end <= from { durable_end } else { durable_end.min(from + max_bytes) };
        self.mirror.start(&engine.log, &self.source, end, &[])?;
        Ok(end)
    }

    /// Waits for the bytes before `end`, and checks them. Returns true once flushes can take over.
    pub(super) fn wait(&mut self, engine: &Engine, end: Position) -> Result<bool> {
        let log = &engine.log;
        let from = self.mirror.copied;
        let outcome = self.mirror.wait();
        // Damage is listed now, while an old mirror may still heal it. The bytes are still cached.
        if from < end.min(log.visible().end()) && log.snapshot().prefix_at(from).is_none() {
            examine(log, from..end, &mut |_| {})?;
        }
        outcome.map_err(CopyError::into_error)?;
        Ok(self.source.is_moved() || self.durable_end <= end)
    }

    pub(super) fn finish(self, engine: &Engine) -> Result<()> {
        let log = &engine.log;
        let Self { source, rewrites, mirror, .. } = self;
        if log.damage.may_have_any_in(&(source.base()..source.end())) {
            heal_from_mirrors(engine, false);
        }
        // If that has changed the segment, the next plan begins again.
        adopt_mirror(log, &source, rewrites, mirror).map(drop)
    }
}
