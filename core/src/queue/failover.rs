//! Failover: moves the segments that are not durable yet off a disk that fails or is full.
//!
//! As in a store, a file is never flushed again after a failure, and its copy is only used if all
//! records that were not durable are valid. Older segments stay where they are. So do these ones
//! if they cannot be read, and the queue continues after a bridge.

use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::watermark::Published;
use spanlog_engine::directory::QueueFiles;
use spanlog_engine::directory::retention::Directory;
use spanlog_engine::disk::is_out_of_resources;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::StoreFile;
use spanlog_engine::log::LogState;

use crate::queue::bridge::BridgeState;
use crate::queue::frame::RecordBoundary;
use crate::queue::read_buffer::ReadBuffer;
use crate::queue::record_queue::RecordQueue;
use crate::queue::tail::QueueTail;

impl RecordQueue {
    /// Repeats `work`, which has failed with `error`, as long as the end of the queue can leave the
    /// disk that is to blame. That may advance the end.
    #[cold]
    pub fn fail_over(
        &self,
        tail: &mut QueueTail,
        mut error: Error,
        mut work: impl FnMut(&mut QueueTail) -> Result<()>,
    ) -> Result<()> {
        let mut directories = self.directories.registry().directories;
        while directories.len() > 1 && !self.status.is(LogState::Poisoned) {
            let Some(at) = directories.iter().position(|row| is_to_blame(row, &error)) else {
                break;
            };
            let directory = directories.swap_remove(at);
            let was_given_up = self.directories.drives().hangs(directory.id);
            if !self.leave(tail, &directory, &error) {
                if !was_given_up {
                    break;
                }
                // The copy may already replace the old file, so nothing more may go there.
                self.status.check_not(LogState::Poisoned)?;
                // The call may still succeed, so a push must not report that it has failed.
                self.ring.calls.wait_for_disk(directory.id);
                directories.push(directory);
            }
            let Err(again) = work(tail) else { return Ok(()) };
            error = again;
        }
        // The call that was given up may have written a whole record since.
        if error.kind() == ErrorKind::Offline
            && let Err(cause) = self.erase_patiently(tail)
        {
            log::debug!("cannot erase the data of a failed push yet: {cause}");
        }
        Err(error)
    }

    /// Returns the id of the directory whose disk has caused `error`, unless it is the only one.
    pub fn directory_to_blame(&self, error: &Error) -> Option<u64> {
        let directories = self.directories.registry().directories;
        let found = directories.iter().find(|row| is_to_blame(row, error))?;
        (directories.len() > 1).then_some(found.id)
    }

    /// Like [`QueueTail::erase_failed_push`], but waits for disks that hang.
    fn erase_patiently(&self, tail: &mut QueueTail) -> Result<()> {
        while let Err(error) = tail.erase_failed_push() {
            if !tail.open.iter().any(|open| self.ring.calls.wait_for_disk(open.segment.directory()))
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Returns true if the end of the queue has left `directory`.
    fn leave(&self, tail: &mut QueueTail, directory: &Directory, error: &Error) -> bool {
        if !QueueFiles::of(&self.directories).leave(directory.id, error) {
            return false;
        }
        log::warn!("the queue leaves {}: {error}", directory.path.display());
        // A target that is never reached, so that no segment is preallocated meanwhile.
        let moved = self
            .allocated
            .wait_or_run(Position::MAX_STORED, || Err(self.move_segments(tail, directory.id)));
        let Err(Err(cause)) = moved else { return true };
        log::warn!("cannot move the end of the queue: {cause}");
        false
    }

    /// Replaces the files of the directory `id` that the next flushes would need.
    fn move_segments(&self, tail: &mut QueueTail, id: u64) -> Result<()> {
        let _flushing = self.flushing.lock();
        let ring = &self.ring;
        let start = self.meta.lock().start;
        // The copies lack the records that are acknowledged, which may be unreadable.
        self.sync_meta(false)?;
        let durable = self.flushed_boundary().max(start);
        let later = (ring.number_of(durable.position)..ring.end()).filter_map(|at| ring.get(at));
        let segments: Vec<_> = later.filter(|segment| segment.directory() == id).collect();
        // Another thread may have had the same error.
        if segments.is_empty() {
            return Ok(());
        }
        let files = QueueFiles::of(&self.directories);
        let mut copies = Vec::new();
        for segment in &segments {
            self.evict_for(segment);
            match files.copy(segment, start.position..tail.end) {
                Err(error) if error.path() == Some(segment.path()) && is_of_disk(&error) => {
                    return self.leave_behind(tail, durable);
                }
                copy => copies.push(copy?),
            }
        }
        // After a failed flush, the system may drop pages. They never become valid again.
        let mut frames = ReadBuffer { is_wary: true, ..ReadBuffer::default() };
        match self.find_end(&mut frames, durable, Published::until(tail.end)) {
            Ok(found) if found.position == tail.end => {}
            Err(error) if !is_of_disk(&error) => return Err(error),
            _ => return self.leave_behind(tail, durable),
        }
        files.mark(id, &copies)?;
        tail.open.retain(|open| open.segment.directory() != id);
        let mut outcome = self.erase_patiently(tail);
        tail.open.clear();
        self.preallocated.lock().clear();
        self.allocated.reset(ring.base_of(ring.number_of(tail.end)));
        for (old, copy) in segments.iter().zip(&copies) {
            outcome = outcome.and_then(|()| files.replace(old, copy)).map(|()| ring.replace(copy));
        }
        outcome.inspect_err(|error| self.fail(&format!("cannot move a segment: {error}")))
    }

    /// Continues the queue after a bridge. Requires: the locks of `move_segments` are held.
    fn leave_behind(&self, tail: &mut QueueTail, durable: RecordBoundary) -> Result<()> {
        // With the durability `each`, no reader has seen the last push, so it can be repeated.
        let end = if self.appended.load() == durable.position { durable } else { tail.boundary() };
        let added = self.add_bridge(BridgeState::Unflushed, durable..end);
        // If the bridge was saved after all, it would hide any further records before it.
        let to = added.inspect_err(|error| self.fail(&format!("cannot save a bridge: {error}")))?;
        log::warn!("records before {} are offline; pushes resume at {}", end.position, to.position);
        tail.open.iter().for_each(|open| open.segment.close_file());
        *tail = QueueTail::at(to);
        self.preallocated.lock().clear();
        self.remove_bridged_files();
        self.allocated.reset(to.position);
        self.appended.publish(to.position);
        self.meta.lock().flushed = to;
        self.flushed.publish(to.position);
        Ok(())
    }
}

fn is_to_blame(directory: &Directory, error: &Error) -> bool {
    let Some(path) = error.path() else { return false };
    is_of_disk(error) && (path == directory.path || path.parent() == Some(&directory.path))
}

fn is_of_disk(error: &Error) -> bool {
    match error.kind() {
        _ if is_out_of_resources(error) => false,
        // Not a threshold, which names no file.
        ErrorKind::Full => error.path().and_then(StoreFile::of).is_some(),
        kind => matches!(kind, ErrorKind::Io | ErrorKind::Offline),
    }
}
