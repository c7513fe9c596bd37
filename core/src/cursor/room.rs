//! Room in the journal for the jobs that wait for a worker (`docs/design/jobs.md`).
//!
//! Any of them may fail when the disk is full and the journal cannot grow. Only workers can free
//! space then, so the room is reserved while the backlog grows.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use spanlog_engine::Engine;
use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::ConsumeQueue;

use crate::cursor::entry::{Entry, has_pending, is_full};
use crate::cursor::progress::{Detail, PAGE_LEN, Progress};
use crate::journal::{Claim, Journal};

/// The length of a page with the least detail, and of its key apart from the names in it.
const PAGE_BYTES: u64 = 56;

/// The backlog is counted again when the log has grown by this many of the shortest halves. The
/// jobs in between need about a seventh of such a half.
const HALVES_PER_COUNT: u64 = 8;

/// Decides when the backlog is counted, which visits every queue of every cursor.
#[derive(Debug, Default)]
pub struct Schedule {
    /// The end of the log at which the next count is due.
    due: AtomicU64,
}

impl Schedule {
    /// Returns true if a count is due, and schedules the next one.
    pub fn take_due(&self, engine: &Engine) -> bool {
        let appended = engine.log().appended().get();
        if appended < self.due.load(Ordering::Relaxed) {
            return false;
        }
        let step = HALVES_PER_COUNT * engine.disk().limits().journal_half_bytes as u64;
        self.due.store(appended.saturating_add(step), Ordering::Relaxed);
        true
    }

    pub fn set_due(&self) {
        self.due.store(0, Ordering::Relaxed);
    }
}

/// Has the journal keep room for the backlog of `entries`, which are all cursors.
pub fn reserve_for_backlog(engine: &Engine, journal: &Journal, entries: &[Arc<Entry>]) {
    let needed = entries.iter().map(|entry| needed_bytes(engine, entry));
    journal.reserve(Claim::Jobs, needed.fold(0, u64::saturating_add));
}

/// Calls `write`, for which the journal has reserved room. Retries may have borrowed that room for
/// their detail, and then give it back. Requires: as for [`with_less_detail`].
pub fn with_claimed_room(
    engine: &Engine,
    journal: &Journal,
    entries: &[Arc<Entry>],
    write: &mut dyn FnMut() -> Result<()>,
) -> Result<()> {
    let mut outcome = write();
    if is_full(&outcome) {
        // The jobs that were delivered since the last count have their room already.
        reserve_for_backlog(engine, journal, entries);
        outcome = write();
    }
    if is_full(&outcome) { with_less_detail(entries, write) } else { outcome }
}

/// Saves `entries` with less and less detail, until the journal has room for `write`. Requires: the
/// state of no cursor is locked.
pub fn with_less_detail(
    entries: &[Arc<Entry>],
    write: &mut dyn FnMut() -> Result<()>,
) -> Result<()> {
    let mut outcome = Ok(());
    for detail in Detail::REDUCED {
        for entry in entries {
            let mut state = entry.state();
            if has_pending(&state) {
                // It fails if an earlier save had even less detail.
                drop(entry.save_with(&mut state, detail));
            }
        }
        outcome = write();
        if !is_full(&outcome) {
            break;
        }
    }
    outcome
}

/// Returns the bytes that the journal needs if all jobs fail that a cursor has yet to deliver. One
/// without a hold needs none: cleaning frees space without its workers.
fn needed_bytes(engine: &Engine, entry: &Entry) -> u64 {
    if !entry.state().holds() {
        return 0;
    }
    let mut jobs = 0_u64;
    for queue in engine.queues().of_topic(&entry.topic) {
        let state = entry.state();
        let progress = state.queues.get(&queue.id());
        if progress.is_some() || !state.fixed_queues {
            let next = progress.map_or(0, Progress::next);
            let moved_end = progress.map_or(0, |progress| progress.moved.end());
            jobs = jobs.saturating_add(count_from(&queue, next, moved_end));
        }
    }
    let names = (entry.topic.len() + entry.name.len()) as u64;
    (jobs / PAGE_LEN).saturating_mul(PAGE_BYTES + names)
}

/// Returns at least the number of messages from `next` on. None from `moved_end` on has a copy.
pub fn count_from(queue: &ConsumeQueue, next: u64, moved_end: u64) -> u64 {
    let bounds = queue.bounds();
    let first = if next < moved_end { next } else { next.max(bounds.min.get()) };
    queue.next().max(bounds.max.get()).saturating_sub(first)
}
