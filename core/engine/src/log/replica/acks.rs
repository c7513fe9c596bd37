//! The watermark `acknowledged`, for a log that is copied to other nodes.
//!
//! **Readers see only acknowledged records.** `Log::visible` ends at the watermark, and indexes,
//! cursors and batches end where that does. So the rest of the log can be
//! truncated in an open store. The caller says how far the other nodes have the
//! log; the watermark is that position, or `flushed` if that is less.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::base::notifier::Notifier;
use crate::base::offsets::Position;
use crate::base::sync::{Condvar, Mutex, MutexGuard, wait_while};
use crate::base::watermark::{Published, Watermark};
use crate::directory::Directories;
use crate::disk::{Access, Deadline, Disk, File};
use crate::error::{Error, ErrorKind, Result};
use crate::log::replica::acknowledged_file::{encode, read_acknowledged};
use crate::log::tail::Staged;

/// The watermark of a log that waits for no other node.
const UNLIMITED: Position = Position::new(u64::MAX);

/// How long [`Acks::wait_for_copy`] waits for new records before it reports only a new watermark,
/// so that a busy leader sends both in one response.
const NEWS_DELAY: Duration = Duration::from_millis(1);

/// Identifies a period in which the log is not truncated. A caller takes it before it appends: in a
/// later term, the same position may belong to another record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Term(pub u64);

/// The watermark, and the callers that wait for it or for followers. Thread-safe.
#[derive(Debug)]
pub struct Acks {
    pub(super) watermark: Watermark,
    /// That of the log.
    flushed: Arc<Watermark>,
    term: AtomicU64,
    /// Written with the lock held.
    lacks_followers: AtomicBool,
    has_full_followers: AtomicBool,
    /// Taken after the append lock.
    pub(super) state: Mutex<State>,
    /// Notified when anything in `state` changes that does not only concern its `waiters`.
    changed: Condvar,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// The position up to which enough other nodes have the log.
    replicated: Position,
    file: Option<Arc<dyn File>>,
    /// How long callers wait. `None` unless this node leads.
    pub(super) timeout: Option<Duration>,
    /// See [`Acks::limit_term`].
    pub(super) deadline: Option<Deadline>,
    /// The watermark at the end of the last term.
    pub(super) last_term_end: Position,
    /// The callers that sleep, each with the end of its records.
    pub(super) waiters: Vec<(Position, Arc<Notifier>)>,
    /// The end of the records that are being flushed and copied. Later ones gather meanwhile.
    pub(super) round_end: Position,
    /// Number of threads that are waking the writers of the last round.
    pub(super) wakers: usize,
    /// The staged bytes of the last flush, which followers get while it runs, and their end.
    offered: Vec<(Position, Vec<u8>)>,
    offered_end: Position,
}

impl State {
    pub(super) fn is_leading(&self) -> bool {
        self.timeout.is_some()
    }

    pub(super) fn wake_all(&mut self) {
        wake(&mut self.waiters);
    }
}

impl Acks {
    pub(in crate::log) fn new(flushed: Arc<Watermark>) -> Self {
        Self {
            watermark: Watermark::new(UNLIMITED),
            flushed,
            term: AtomicU64::new(0),
            lacks_followers: AtomicBool::new(false),
            has_full_followers: AtomicBool::new(false),
            state: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    /// Returns the position below which records are acknowledged, or `None` if the log waits for no
    /// other node.
    #[inline]
    #[must_use]
    pub fn acknowledged(&self) -> Option<Position> {
        match self.watermark.load() {
            UNLIMITED => None,
            position => Some(position),
        }
    }

    /// Returns true if readers see records only once they are acknowledged.
    #[inline]
    #[must_use]
    pub fn are_required(&self) -> bool {
        self.acknowledged().is_some()
    }

    /// Returns the permission to read what is acknowledged.
    #[inline]
    pub(in crate::log) fn published(&self) -> Published {
        self.watermark.published()
    }

    /// Hides the records from `position` on until they are acknowledged, and saves that at `path`.
    /// Requires: no reader has seen them, the others are durable, and no thread appends.
    pub fn limit_to(
        &self,
        disk: &dyn Disk,
        directories: &Directories,
        path: &Path,
        position: Position,
    ) -> Result<()> {
        let state = &mut *self.state.lock();
        // A later value must not come back: other records may take the place of truncated ones.
        if read_acknowledged(disk, path)? != Some(position) {
            directories.write_with_reserve(|| disk.replace(path, &encode(position)))?;
        }
        state.file = Some(disk.open(path, Access::Write)?);
        state.replicated = position;
        self.watermark.reset(position);
        Ok(())
    }

    /// Undoes [`Acks::limit_to`].
    pub fn remove_limit(&self, disk: &dyn Disk, path: &Path) -> Result<()> {
        let state = &mut *self.state.lock();
        disk.remove(path)?;
        disk.sync_dir(path.parent().expect("the file is in a directory"))?;
        state.file = None;
        self.watermark.reset(UNLIMITED);
        Ok(())
    }

    /// Returns the current term.
    #[inline]
    #[must_use]
    pub fn term(&self) -> Term {
        Term(self.term.load(Ordering::Acquire))
    }

    /// Returns how long callers wait for followers, or `None` unless this node leads.
    #[must_use]
    pub fn timeout(&self) -> Option<Duration> {
        self.state.lock().timeout
    }

    /// Lets callers wait for followers, at most for `timeout`.
    pub fn begin_term(&self, timeout: Duration) {
        self.state.lock().timeout = Some(timeout);
    }

    /// Lets no caller wait for an acknowledgement beyond `deadline`, until the term has ended. One
    /// that waits may hold a lock which is needed to end it.
    pub fn limit_term(&self, deadline: Deadline) {
        let state = &mut *self.state.lock();
        if state.is_leading() {
            state.deadline = Some(deadline);
            state.wake_all();
        }
    }

    /// Ends all waits for followers. Requires: the log is fenced or closed.
    pub fn end_term(&self) {
        let state = &mut *self.state.lock();
        if state.timeout.take().is_none() {
            return;
        }
        state.deadline = None;
        state.last_term_end = self.watermark.load();
        state.replicated = Position::ZERO;
        state.round_end = Position::ZERO;
        state.offered.clear();
        state.offered_end = Position::ZERO;
        self.term.fetch_add(1, Ordering::AcqRel);
        self.lacks_followers.store(false, Ordering::Relaxed);
        state.wake_all();
        self.changed.notify_all();
    }

    /// Returns true if new records could not be acknowledged.
    #[inline]
    #[must_use]
    pub fn lacks_followers(&self) -> bool {
        self.lacks_followers.load(Ordering::Relaxed)
    }

    /// Sets [`Acks::lacks_followers`].
    pub fn set_lacks_followers(&self, lacks_followers: bool) {
        if lacks_followers != self.lacks_followers() {
            let state = &mut *self.state.lock();
            self.lacks_followers.store(lacks_followers && state.is_leading(), Ordering::Relaxed);
            self.changed.notify_all();
        }
    }

    /// Waits while the log lacks followers. Called before a write, without holding any lock.
    ///
    /// # Errors
    /// `Offline` if it still lacks them after the timeout.
    #[inline]
    pub fn wait_for_followers(&self) -> Result<()> {
        if self.lacks_followers() { self.sleep_until_followed() } else { Ok(()) }
    }

    #[cold]
    fn sleep_until_followed(&self) -> Result<()> {
        let state = self.state.lock();
        let timeout = state.timeout.unwrap_or_default();
        let _state = wait_while(&self.changed, state, timeout, |_| self.lacks_followers());
        if self.lacks_followers() {
            let text = format!("nothing was written: too few followers are in sync ({timeout:?})");
            let advice = "start the followers, or lower the option min_followers";
            return Err(Error::new(ErrorKind::Offline, text).with_advice(advice));
        }
        Ok(())
    }

    /// Returns true if messages are refused because too few followers have room for them.
    #[inline]
    #[must_use]
    pub fn has_full_followers(&self) -> bool {
        self.has_full_followers.load(Ordering::Relaxed)
    }

    /// Sets [`Acks::has_full_followers`].
    pub fn set_full_followers(&self, are_full: bool) {
        self.has_full_followers.store(are_full, Ordering::Relaxed);
    }

    /// Sets the position up to which enough other nodes have the log. It may be lower than before.
    /// Requires: a record ends there, or it is past the end of the log.
    pub fn set_replicated(&self, position: Position) {
        let mut state = self.state.lock();
        state.replicated = position;
        self.raise_acknowledged(state);
    }

    /// Called when a flush has taken the `staged` bytes up to `end`.
    pub(in crate::log) fn offer(&self, staged: &Staged, end: Position) {
        if !self.are_required() || staged.is_empty() {
            return;
        }
        let mut state = self.state.lock();
        if state.is_leading() {
            state.offered = staged.to_vec();
            state.offered_end = end;
            drop(state);
            self.changed.notify_all();
        }
    }

    /// Called when `flushed` has advanced.
    pub(in crate::log) fn note_flushed(&self) {
        if self.are_required() {
            let state = self.state.lock();
            if state.is_leading() && state.offered_end < self.flushed.load() {
                self.changed.notify_all();
            }
            self.raise_acknowledged(state);
        }
    }

    fn raise_acknowledged<'a>(&'a self, mut state: MutexGuard<'a, State>) {
        let position = state.replicated.min(self.flushed.load());
        if position <= self.watermark.load() {
            return;
        }
        // First, so that other processes see a message once its append has returned.
        if let Some(file) = &state.file
            && let Err(error) = file.write_at(0, &encode(position))
        {
            log::debug!("other processes do not see the latest messages yet: {error}");
        }
        self.watermark.publish(position);
        if !state.is_leading() {
            return;
        }
        let mut woken: Vec<_> = state.waiters.extract_if(.., |(end, _)| *end <= position).collect();
        if woken.len() > 1 {
            // Writers tend to append again at once. The next round waits until all of them could,
            // or it would begin with the first one alone.
            state.wakers += 1;
            drop(state);
            wake(&mut woken);
            state = self.state.lock();
            state.wakers -= 1;
        }
        // One of the others begins the next round.
        if state.round_end <= self.watermark.load() {
            woken.extend(state.waiters.pop());
        }
        drop(state);
        wake(&mut woken);
        self.changed.notify_all();
    }

    #[inline]
    pub(super) fn is_acknowledged(&self, term: Term, end: Position) -> bool {
        // In this order, the watermark is one of the term.
        end <= self.watermark.load() && self.term() == term
    }

    /// Returns the end of what other nodes may copy: the durable records, and at a leader that
    /// waits for followers also those that are being flushed.
    #[must_use]
    pub fn copyable(&self) -> Position {
        self.state.lock().offered_end.max(self.flushed.load())
    }

    /// Waits for news for a follower that has the log up to `end`, and knows that it is
    /// acknowledged up to `known`. Returns at the end of the term, or after `timeout`.
    pub fn wait_for_copy(&self, end: Position, known: Position, timeout: Duration) {
        let has_nothing = |state: &mut State| {
            state.is_leading() && state.offered_end.max(self.flushed.load()) <= end
        };
        let mut state = self.state.lock();
        if known < end {
            state = wait_while(&self.changed, state, NEWS_DELAY.min(timeout), has_nothing);
        }
        let is_idle = |state: &mut State| has_nothing(state) && self.watermark.load() <= known;
        drop(wait_while(&self.changed, state, timeout, is_idle));
    }

    /// Returns up to `max_bytes` from `position` on, if the last flush took them from memory.
    pub(super) fn read_offered(&self, position: Position, max_bytes: u64) -> Option<Vec<u8>> {
        let state = self.state.lock();
        let (at, bytes) = state.offered.iter().rfind(|(at, _)| *at <= position)?;
        let rest = bytes.get((position - *at) as usize..).filter(|rest| !rest.is_empty())?;
        Some(rest[..rest.len().min(max_bytes as usize)].to_vec())
    }

    /// Flushes the file of the watermark, if there is one.
    pub fn sync(&self) -> Result<()> {
        let Some(file) = self.state.lock().file.clone() else { return Ok(()) };
        file.sync()
    }

    /// Closes the file of the watermark.
    pub(in crate::log) fn close(&self) {
        self.state.lock().file = None;
    }
}

fn wake(waiters: &mut Vec<(Position, Arc<Notifier>)>) {
    for (_, waiter) in waiters.drain(..) {
        waiter.notify_always();
    }
}
