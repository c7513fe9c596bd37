//! Copies bytes of a segment to its mirror, and makes them durable there.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use super::state::{OpenMirror, Running};
use crate::base::offsets::Position;
use crate::directory::{Leaving, call_limit};
use crate::disk::{File, Presence, vanished};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{Segment, used_bytes};
use crate::log::Log;
use crate::log::copy::write_used;
use crate::log::copy_error::{CopyError, CopyResult};
use crate::log::prefix::replace_torn;
use crate::log::recover::CHUNK_BYTES;
use crate::log::tail::Staged;
use crate::record::PADDING_BYTES;

/// The work of another thread. Its memory does not depend on the length of the range.
struct Transfer {
    source: Arc<Segment>,
    reader: Leaving,
    target: Arc<dyn File>,
    /// The name of the target, if it has one.
    path: Option<PathBuf>,
    /// What an earlier transfer may have copied, although the source has lost it since.
    erased: Range<Position>,
    /// What is read from the source.
    read: Range<Position>,
    /// What is not.
    known: Vec<(Position, Vec<u8>)>,
}

impl Transfer {
    fn run(mut self) -> CopyResult<()> {
        let base = self.source.base();
        if !self.erased.is_empty() {
            let erased = self.target.zero(self.erased.start - base, self.erased.end - base);
            erased.map_err(CopyError::Target)?;
        }
        if !self.read.is_empty() {
            self.copy()?;
        }
        self.finish().map_err(CopyError::Target)
    }

    fn copy(&mut self) -> CopyResult<()> {
        let start = self.read.start - self.source.base();
        let end = self.used_end().map_err(CopyError::Source)?;
        if !self.source.is_mapped() {
            self.reader.open_file().map_err(CopyError::Source)?;
        }
        for at in (start..end).step_by(CHUNK_BYTES as usize) {
            let chunk = at..end.min(at + CHUNK_BYTES);
            let bytes = self.reader.read(chunk).map_err(CopyError::Source)?;
            write_used(self.target.as_ref(), at, &bytes).map_err(CopyError::Target)?;
        }
        Ok(())
    }

    /// Returns the offset up to which the source is read. The rest of a padding may be a hole.
    fn used_end(&self) -> Result<u64> {
        let base = self.source.base();
        if let Some(padding) = self.source.padding() {
            return Ok(self.read.end.min(padding + PADDING_BYTES) - base);
        }
        let end = self.read.end - base;
        if end < self.source.len_bytes() {
            return Ok(end);
        }
        self.reader.call(|segment| used_bytes(segment.open_privately()?.as_ref()))
    }

    fn finish(&self) -> Result<()> {
        let base = self.source.base();
        for (at, bytes) in &self.known {
            self.target.write_at(*at - base, bytes)?;
        }
        self.target.sync()?;
        // Nobody reads these pages. A slow stream would have to read its last one again.
        if self.read.end.since(self.read.start) >= CHUNK_BYTES {
            self.target.drop_cache(0..self.read.end - base);
        }
        match &self.path {
            Some(path) if self.target.presence(path) != Presence::Present => Err(vanished(path)),
            _ => Ok(()),
        }
    }
}

impl OpenMirror {
    /// Starts to copy the bytes of `source` up to `end`, of which the last ones may be `staged`.
    pub(crate) fn start(
        &mut self,
        log: &Log,
        source: &Arc<Segment>,
        end: Position,
        staged: &Staged,
    ) -> Result<()> {
        assert!(self.running.is_none(), "one transfer at a time writes a file");
        let drives = log.directories.drives();
        let Some(drive) = drives.drive(self.directory) else {
            return Err(Error::new(ErrorKind::Offline, "the directory was removed"));
        };
        if !drive.is_online() {
            return Err(drive.offline_error());
        }
        let mut known = Vec::new();
        let mut erased = Position::ZERO..Position::ZERO;
        let mut from = self.copied;
        // A mirror with a name has the durable records that the source lacks, and keeps them.
        if let Some(prefix) = log.snapshot().prefix_at(from).filter(|_| self.named.is_some()) {
            erased = prefix.unflushed();
            known = replace_torn(&log.directories, source, &erased)?;
            from = prefix.range.end;
        }
        let staged = staged.iter().filter(|(at, _)| source.covers(*at));
        let read = from..staged.clone().next().map_or(end, |(at, _)| *at);
        known.extend(staged.cloned());
        let transfer = Transfer {
            source: Arc::clone(source),
            reader: Leaving::new(drives, source, None),
            target: Arc::clone(&self.file),
            path: self.named.as_ref().map(|mirror| mirror.file.path().to_owned()),
            erased,
            read,
            known,
        };
        let call = drive.spawn(move || Ok(transfer.run()));
        self.running = Some(Running { source: Arc::clone(source), end: end.max(from), call });
        Ok(())
    }

    /// Waits for the transfer that was started. It has no effect if its source has moved meanwhile:
    /// a file whose flush has failed may return wrong bytes, or none.
    ///
    /// # Errors
    /// Those of either disk. After one of its own, the mirror must not be written again.
    pub(crate) fn wait(&mut self) -> CopyResult<()> {
        let Some(Running { source, end, call }) = self.running.take() else { return Ok(()) };
        // The transfer itself may wait for one call to the disk of its source.
        let limit = call_limit(end.since(self.copied)) + call_limit(0);
        let Some(outcome) = call.wait(limit, || true) else {
            return Err(CopyError::Target(call.offline_error()));
        };
        match outcome.map_err(CopyError::Target)? {
            Ok(()) if !source.is_moved() => self.copied = end,
            Ok(()) => {}
            Err(CopyError::Source(_)) if source.is_moved() => {}
            Err(CopyError::Source(error)) => return Err(CopyError::Source(error)),
            Err(CopyError::Target(error)) => {
                call.note_failure(&error);
                return Err(CopyError::Target(error));
            }
        }
        Ok(())
    }
}
