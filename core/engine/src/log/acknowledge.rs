//! Advances `acknowledged`, and waits for it and for followers. `acks.rs` describes the watermark.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::base::notifier::Notifier;
use crate::base::offsets::Position;
use crate::base::sync::{MutexGuard, wait_while};
use crate::disk::{Access, Deadline, Disk};
use crate::error::{Error, ErrorKind, Result};
use crate::log::Log;
use crate::log::acks::{State, Term, UNLIMITED, encode, read_acknowledged};

/// How long [`Log::wait_for_copy`] waits for new records before it reports only a new watermark, so
/// that a busy leader sends both in one response.
const NEWS_DELAY: Duration = Duration::from_millis(1);

impl Log {
    /// Returns the position below which records are acknowledged, or `None` if the log waits for no
    /// other node.
    #[inline]
    #[must_use]
    pub fn acknowledged(&self) -> Option<Position> {
        Some(self.acks.watermark.load()).filter(|&position| position != UNLIMITED)
    }

    /// Returns true if readers see records only once they are acknowledged.
    #[inline]
    #[must_use]
    pub fn requires_acks(&self) -> bool {
        self.acknowledged().is_some()
    }

    /// Returns `acknowledged`, or `appended` if the log waits for no other node.
    #[must_use]
    pub fn acknowledged_end(&self) -> Position {
        self.acknowledged().unwrap_or(self.appended())
    }

    /// Hides the records from `position` on until they are acknowledged, and saves that at `path`.
    /// Requires: no reader has seen them, the others are durable, and no thread appends.
    pub(crate) fn limit_to(&self, disk: &dyn Disk, path: &Path, position: Position) -> Result<()> {
        let state = &mut *self.acks.state.lock();
        // A later value must not come back: other records may take the place of truncated ones.
        if read_acknowledged(disk, path)?.is_none_or(|saved| saved != position) {
            self.directories.write_with_reserve(|| disk.replace(path, &encode(position)))?;
        }
        state.file = Some(disk.open(path, Access::Write)?);
        state.replicated = position;
        self.acks.watermark.reset(position);
        Ok(())
    }

    /// Undoes [`Log::limit_to`].
    pub(crate) fn remove_limit(&self, disk: &dyn Disk, path: &Path) -> Result<()> {
        let state = &mut *self.acks.state.lock();
        disk.remove(path)?;
        disk.sync_dir(path.parent().expect("the file is in a directory"))?;
        state.file = None;
        self.acks.watermark.reset(UNLIMITED);
        Ok(())
    }

    /// Returns the current term.
    #[inline]
    #[must_use]
    pub fn term(&self) -> Term {
        Term(self.acks.term.load(Ordering::Acquire))
    }

    /// Lets callers wait for followers, at most for `timeout`.
    pub fn begin_term(&self, timeout: Duration) {
        self.acks.state.lock().timeout = Some(timeout);
    }

    /// Ends all waits for followers. Requires: the log is fenced or closed.
    pub fn end_term(&self) {
        let state = &mut *self.acks.state.lock();
        if state.timeout.take().is_none() {
            return;
        }
        state.last_term_end = self.acks.watermark.load();
        state.replicated = Position::ZERO;
        state.round_end = Position::ZERO;
        state.offered.clear();
        state.offered_end = Position::ZERO;
        self.acks.term.fetch_add(1, Ordering::AcqRel);
        self.acks.lacks_followers.store(false, Ordering::Relaxed);
        state.wake_all();
        self.acks.changed.notify_all();
    }

    /// Returns true if new records could not be acknowledged.
    #[inline]
    #[must_use]
    pub fn lacks_followers(&self) -> bool {
        self.acks.lacks_followers.load(Ordering::Relaxed)
    }

    /// Sets [`Log::lacks_followers`].
    pub fn set_lacks_followers(&self, lacks_followers: bool) {
        if lacks_followers != self.lacks_followers() {
            let state = &mut *self.acks.state.lock();
            let is_leading = state.timeout.is_some();
            self.acks.lacks_followers.store(lacks_followers && is_leading, Ordering::Relaxed);
            self.acks.changed.notify_all();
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
        let state = self.acks.state.lock();
        let timeout = state.timeout.unwrap_or_default();
        let _state = wait_while(&self.acks.changed, state, timeout, |_| self.lacks_followers());
        if self.lacks_followers() {
            let text = format!("nothing was written: too few followers are in sync ({timeout:?})");
            let advice = "start the followers, or lower the option min_followers";
            return Err(Error::new(ErrorKind::Offline, text).with_advice(advice));
        }
        Ok(())
    }

    /// Sets the position up to which enough other nodes have the log. It may be lower than before.
    /// Requires: a record ends there, or it is past the end of the log.
    pub(crate) fn set_replicated(&self, position: Position) {
        let mut state = self.acks.state.lock();
        state.replicated = position;
        self.raise_acknowledged(state);
    }

    /// Called when a flush has taken the `staged` bytes up to `end`.
    pub(super) fn offer(&self, staged: &[(Position, Vec<u8>)], end: Position) {
        if !self.requires_acks() || staged.is_empty() {
            return;
        }
        let mut state = self.acks.state.lock();
        if state.timeout.is_some() {
            state.offered = staged.to_vec();
            state.offered_end = end;
            drop(state);
            self.acks.changed.notify_all();
        }
    }

    /// Called when `flushed` has advanced.
    pub(super) fn note_flushed(&self) {
        if self.requires_acks() {
            let state = self.acks.state.lock();
            if state.timeout.is_some() && state.offered_end < self.flushed() {
                self.acks.changed.notify_all();
            }
            self.raise_acknowledged(state);
        }
    }

    fn raise_acknowledged<'a>(&'a self, mut state: MutexGuard<'a, State>) {
        let position = state.replicated.min(self.flushed());
        if position <= self.acks.watermark.load() {
            return;
        }
        // First, so that other processes see a message once its append has returned.
        if let Some(Err(error)) =
            state.file.as_ref().map(|file| file.write_at(0, &encode(position)))
        {
            log::debug!("other processes do not see the latest messages yet: {error}");
        }
        self.acks.watermark.publish(position);
        if state.timeout.is_none() {
            return;
        }
        let mut woken: Vec<_> = state.waiters.extract_if(.., |(end, _)| *end <= position).collect();
        if woken.len() > 1 {
            // Writers tend to append again at once. The next round waits until all of them could,
            // or it would begin with the first one alone.
            state.wakers += 1;
            drop(state);
            woken.drain(..).for_each(|(_, waiter)| waiter.notify_always());
            state = self.acks.state.lock();
            state.wakers -= 1;
        }
        // One of the others begins the next round.
        if state.round_end <= self.acks.watermark.load() {
            woken.extend(state.waiters.pop());
        }
        drop(state);
        woken.into_iter().for_each(|(_, waiter)| waiter.notify_always());
        self.acks.changed.notify_all();
    }

    /// Returns once the records below `end`, which were appended in `term`, are acknowledged. One
    /// of the waiting threads flushes for all; each of the others is woken once.
    ///
    /// # Errors
    /// `Unreplicated` after the timeout or at the end of the term; those of [`Log::flush_to`].
    #[inline]
    pub fn wait_acknowledged(&self, term: Term, end: Position) -> Result<()> {
        if self.is_acknowledged(term, end) {
            return Ok(());
        }
        self.sleep_until_acknowledged(term, end, Duration::MAX)
    }

    #[inline]
    fn is_acknowledged(&self, term: Term, end: Position) -> bool {
        // In this order, the watermark is one of the term.
        end <= self.acks.watermark.load() && self.term() == term
    }

    /// Like [`Log::wait_acknowledged`], but waits at most for `limit`.
    pub fn sleep_until_acknowledged(
        &self,
        term: Term,
        end: Position,
        limit: Duration,
    ) -> Result<()> {
        let waiter = Arc::<Notifier>::default();
        let mut state = self.acks.state.lock();
        let timeout = state.timeout.unwrap_or_default().min(limit);
        let deadline = Deadline::after(timeout);
        loop {
            let acknowledged = self.acks.watermark.load();
            let ended_terms = self.term().0 - term.0;
            if ended_terms == 0 && end <= acknowledged
                || ended_terms == 1 && end <= state.last_term_end
            {
                return Ok(());
            }
            if ended_terms > 0 || state.timeout.is_none() {
                let text = "the store was closed or stopped leading before followers acknowledged";
                return Err(Error::new(ErrorKind::Unreplicated, text));
            }
            if state.round_end <= acknowledged && state.wakers == 0 {
                let round_end = self.appended().max(end);
                state.round_end = round_end;
                drop(state);
                let outcome = self.flush_to(round_end);
                state = self.acks.state.lock();
                if outcome.is_err() {
                    state.round_end = Position::ZERO;
                    state.wake_all();
                }
                outcome?;
            } else if deadline.remaining().is_zero() {
                state.waiters.retain(|(_, other)| !Arc::ptr_eq(other, &waiter));
                let text = format!("followers have not acknowledged the write within {timeout:?}");
                let advice = "if they are only slow, raise the option replication_timeout";
                return Err(Error::new(ErrorKind::Unreplicated, text).with_advice(advice));
            } else {
                state.waiters.push((end, Arc::clone(&waiter)));
                drop(state);
                waiter.wait(deadline.remaining());
                if self.is_acknowledged(term, end) {
                    return Ok(());
                }
                state = self.acks.state.lock();
            }
        }
    }

    /// Returns the end of what other nodes may copy: the durable records, and at a leader that
    /// waits for followers also those that are being flushed.
    #[must_use]
    pub fn copyable(&self) -> Position {
        self.acks.state.lock().offered_end.max(self.flushed())
    }

    /// Waits for news for a follower that has the log up to `end`, and knows that it is
    /// acknowledged up to `known`. Returns at the end of the term, or after `timeout`.
    pub fn wait_for_copy(&self, end: Position, known: Position, timeout: Duration) {
        let acks = &self.acks;
        let has_nothing = |state: &mut State| {
            state.timeout.is_some() && state.offered_end.max(self.flushed()) <= end
        };
        let mut state = acks.state.lock();
        if known < end {
            state = wait_while(&acks.changed, state, NEWS_DELAY.min(timeout), has_nothing);
        }
        let is_idle = |state: &mut State| has_nothing(state) && acks.watermark.load() <= known;
        drop(wait_while(&acks.changed, state, timeout, is_idle));
    }

    /// Returns up to `max_bytes` from `position` on, if the last flush took them from memory.
    pub(super) fn read_offered(&self, position: Position, max_bytes: u64) -> Option<Vec<u8>> {
        let state = self.acks.state.lock();
        let (at, bytes) = state.offered.iter().rfind(|(at, _)| *at <= position)?;
        let rest = bytes.get((position - *at) as usize..).filter(|rest| !rest.is_empty())?;
        Some(rest[..rest.len().min(max_bytes as usize)].to_vec())
    }

    /// Flushes the file of the watermark, if there is one.
    pub(crate) fn sync_acknowledged(&self) -> Result<()> {
        let file = self.acks.state.lock().file.clone();
        file.map_or(Ok(()), |file| file.sync())
    }

    /// Closes the file of the watermark.
    pub(super) fn close_acknowledged(&self) {
        self.acks.state.lock().file = None;
    }
}
