//! A file whose flush has failed, and in which the log continues because no copy has replaced it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::directory::call_limit;
use crate::files::segment::{Segment, SegmentList, is_mirror};
use crate::log::flush::flush_job;
use crate::log::{Log, LogState, Scan};

/// Removes the mark of the file in which the log continues, if its failover was not completed.
/// Otherwise a later opening would wait for any missing disk, which might have a copy. Finished
/// segments keep their marks. The log was known to be `durable` up to a position.
/// Requires: the opening has listed all directories.
pub(crate) fn clear_unreplaced(log: &Log, durable: Position) {
    let states = [LogState::ReadOnly, LogState::EndMissing, LogState::Poisoned];
    let end = log.appended();
    // If the log ends early, there was a copy. If it is not flushed, the mark may be a new one.
    if states.into_iter().any(|state| log.status.is(state)) || end < durable || log.flushed() < end
    {
        return;
    }
    let snapshot = log.snapshot();
    let Some(segment) = snapshot.find(end) else { return };
    let id = segment.directory();
    let base = segment.base();
    let is_unreplaced = log.saved.has_failed(id, base)
        && segment.is_writable()
        && !is_mirror(segment)
        && snapshot.prefix_at(base).is_none()
        // A disk that was abandoned may return with the copy.
        && !log.directories.registry().is_given_up(base);
    if !is_unreplaced || !restore_trust(log, segment, end) {
        return;
    }
    let is_removed = log.saved.content.lock().remove_failed(id, base, segment.len_bytes());
    if is_removed {
        log.saved.has_forgotten_failed.store(true, Ordering::Release);
        if let Err(error) = log.save_watermarks(false) {
            log::warn!("cannot record yet that no copy has replaced a failed file: {error}");
        }
    }
}

/// Writes the records of a failed file again, and returns true if all before `end` are valid and
/// durable. Even those that count as flushed may have been durable only in a copy that is gone.
fn restore_trust(log: &Log, segment: &Arc<Segment>, end: Position) -> bool {
    let drives = log.directories.drives();
    let range = segment.base()..end;
    if !range.is_empty() {
        let Some(drive) = drives.drive(segment.directory()) else { return false };
        let flush = flush_job(segment, &range, &[], true);
        let mut scan = Scan::new(SegmentList::new(vec![Arc::clone(segment)]), range.start);
        let outcome = drive.call_within(call_limit(end - range.start), move || {
            if let Some(vanished) = flush()? {
                return Err(vanished);
            }
            // Not earlier: a page that was never written can be evicted until then.
            scan.run(&mut |_| Ok(()))?;
            Ok(scan.position() == end)
        });
        if !matches!(outcome, Ok(true)) {
            log::warn!("cannot make all of {} durable: {outcome:?}", segment.path().display());
            return false;
        }
    }
    drives.sync_name(segment).is_ok()
}
