//! Chooses how the bytes of appends reach a segment.

use std::sync::Arc;

use crate::error::Result;
use crate::files::segment::{MAPPED_BYTES, Segment};
use crate::log::Log;
use crate::log::tail::{WritePath, Writer};

/// Prepares appending to `segment`.
pub(super) fn writer(log: &Log, segment: &Arc<Segment>) -> Result<Writer> {
    let file = segment.file()?;
    if log.write_path() == WritePath::Staged || !file.is_reserved() {
        // Checked now, so that nothing is accepted that cannot be written.
        file.check_size_limit()?;
    }
    if file.is_reserved() {
        return reserved_writer(log, segment);
    }
    map_for_failover(log, segment);
    // Without reserved blocks, each append writes to the file, so that a full disk is an error of
    // that append. But a system call would meet a freeze without a warning.
    if !log.directories.drives().can_work_without(segment.directory())
        || log.directories.segment_limit() < MAPPED_BYTES.min(segment.len_bytes())
        || !file.reserves_on_fault()
    {
        return Ok(Writer::File(file, None));
    }
    Ok(Writer::File(file, segment.map_for_writing().ok().and_then(|map| map.writer())))
}

/// Prepares appending to reserved blocks of `segment`.
pub(super) fn reserved_writer(log: &Log, segment: &Arc<Segment>) -> Result<Writer> {
    if log.write_path() == WritePath::Staged {
        map_for_failover(log, segment);
        return Ok(Writer::Stage);
    }
    let map = segment.map_for_writing()?;
    Ok(Writer::Map(map.writer().expect("a segment has only one writer")))
}

/// Maps a segment that is written by system calls. Once its disk has died, the file can neither be
/// read nor mapped for a failover.
fn map_for_failover(log: &Log, segment: &Arc<Segment>) {
    if log.directories.drives().drive(segment.directory()).is_some_and(|drive| drive.is_separate())
        && let Err(error) = segment.map_for_writing()
    {
        log::debug!("cannot map the active segment: {error}");
    }
}
