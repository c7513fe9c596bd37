//! Rewrites the consume queues in shorter files. Expired entries are only deleted with their file,
//! and RocketMQ needs every entry of a file, and one length for all.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::offsets::Position;
use crate::error::Result;
use crate::index::consume_queue::{ConsumeQueue, INDEX_ENTRY_BYTES, Queues};

/// Moves the entries of the files to memory, from which the next write replaces the files.
/// Returns true if the queue has to be added to the changed ones.
fn take_from_files(queue: &ConsumeQueue) -> Result<bool> {
    let mut state = queue.state.0.lock();
    let (first, end) = queue.files.covered();
    if first == end {
        return Ok(false);
    }
    // The last expired entry shows where an empty queue continues.
    let from = queue.min.load(Ordering::Acquire).saturating_sub(1).max(first);
    if from >= state.first || end < state.first {
        state.dirty.clear();
        queue.files.discard()?;
        return Ok(false);
    }
    let mut entries = Vec::new();
    let mut offset = from;
    while offset < state.first {
        queue.files.read(offset, state.first - offset, &mut entries)?;
        let next = from + entries.len() as u64 / INDEX_ENTRY_BYTES;
        assert!(next > offset, "the files have no gap, and only cleaning deletes them");
        offset = next;
    }
    entries.append(&mut state.entries);
    state.entries = entries;
    state.rebuilt_end = Some(state.first);
    state.first = from;
    state.first_filler = None;
    state.dirty.clear();
    // In this order, a reader either finds the entries in memory, or repeats its read.
    queue.written.store(from, Ordering::Release);
    queue.files.forget();
    Ok(!std::mem::replace(&mut state.is_changed, true))
}

/// Returns the length of the files in bytes.
pub(crate) fn file_len(queues: &Queues) -> u64 {
    queues.storage.file_len()
}

/// Returns the space that the entries of messages in the log take, in bytes.
pub(crate) fn live_bytes(queues: &Queues) -> u64 {
    let bounds = queues.all().into_iter().map(|queue| queue.entry_bounds());
    bounds.map(|bounds| bounds.max - bounds.min).sum::<u64>() * INDEX_ENTRY_BYTES
}

/// Replaces the files by ones of `len` bytes, one queue at a time, with the entries of the
/// records below `limit`. The next opening rebuilds a queue for which that fails. Requires: all
/// queues are open, and the checkpoint lock is held.
pub(crate) fn shorten_files(queues: &Queues, len: u64, limit: Position) -> Result<()> {
    queues.storage.file_len.store(len, Ordering::Release);
    let mut outcome = Ok(());
    for queue in queues.all() {
        match take_from_files(&queue) {
            Ok(true) => queues.worklists.lock().changed.push(Arc::clone(&queue)),
            Ok(false) => {}
            Err(error) => outcome = Err(error),
        }
        queues.write_queue(&queue, limit, true);
    }
    outcome
}

/// Lists the files again on their next use if the writing process has given them another
/// length. Returns true if it has. Used by read-only stores.
pub(crate) fn follow_file_len(queues: &Queues, len: u64) -> bool {
    let _opening = queues.opening.lock();
    if queues.storage.file_len.swap(len, Ordering::AcqRel) == len {
        return false;
    }
    for queue in queues.all() {
        queue.is_open.store(false, Ordering::Release);
        queue.files.forget();
    }
    true
}
