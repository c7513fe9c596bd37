//! The state of a log, which decides what may be written to it.
//!
//! ```text
//!   open read-only     open, but the last segments may be offline      open
//!        |                              |                                |
//!        v                              v       they are abandoned       v
//!    ReadOnly                      EndMissing ---------------------> Writable
//!        |                              |                             |    ^
//!        |                              |                       fence |    | lift the fence
//!        |                              |                             v    |
//!        |                              |                            Following
//!        |                              |                                |
//!        |                              +---------------+----------------+
//!        |                                              | a flush fails, and the segment cannot
//!        |                                              v move; or a background thread panics
//!        |                                          Poisoned
//!        |                                              |
//!        +------------> from any state: Closing <-------+
//!                                          | the last changes are written
//!                                          v
//!                                        Closed
//! ```
//!
//! The causes of these states are independent: the end of a follower's log may be missing, too. So
//! [`Status`] remembers each state that applies, and the most restrictive one is in effect.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering};

use crate::base::sync::Mutex;
use crate::error::{Error, ErrorKind, Result};

/// The states of a log, beginning with the most restrictive one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogState {
    /// Nothing is written any more.
    Closed,
    /// Another process may write the log.
    ReadOnly,
    /// Durability can no longer be guaranteed. Reads continue.
    Poisoned,
    /// The last records may be in a directory that is offline, so the next position is unknown.
    EndMissing,
    /// The log is *fenced*: it accepts only the bytes of another log.
    Following,
    /// Callers are refused. The store may still write what it has accepted from them.
    Closing,
    /// No other state applies.
    Writable,
}

impl LogState {
    /// All states, in the order of their declaration.
    pub(super) const ALL: [Self; 7] = [
        Self::Closed,
        Self::ReadOnly,
        Self::Poisoned,
        Self::EndMissing,
        Self::Following,
        Self::Closing,
        Self::Writable,
    ];

    const fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// The state of a log or a record queue, and its cause. Thread-safe.
#[derive(Debug, Default)]
pub struct Status {
    /// One bit for each state that applies, except for `Writable`.
    states: AtomicU8,
    /// The first cause of `Poisoned`. Later ones follow from it.
    poison: OnceLock<String>,
    /// The cause of `EndMissing`.
    missing_end: OnceLock<String>,
    /// The node that accepts appends while the log is `Following`.
    leader: Mutex<Option<String>>,
}

impl Status {
    /// Returns the status of a log that was just recovered.
    pub(crate) fn opened(is_read_only: bool, missing_end: Option<String>) -> Self {
        let status = Self::default();
        if is_read_only {
            status.enter(LogState::ReadOnly);
        }
        if let Some(cause) = missing_end {
            status.set_end_missing(&cause);
        }
        status
    }

    /// Enters [`LogState::EndMissing`]. Requires: the store is being opened.
    pub fn set_end_missing(&self, cause: &str) {
        self.missing_end.get_or_init(|| cause.to_owned());
        self.enter(LogState::EndMissing);
    }

    /// Returns the state that is in effect.
    #[inline]
    #[must_use]
    pub fn state(&self) -> LogState {
        let states = self.states.load(Ordering::Acquire);
        if states == 0 {
            return LogState::Writable;
        }
        LogState::ALL[states.trailing_zeros() as usize]
    }

    /// Returns true if `state` applies, even if a more restrictive one is in effect.
    #[inline]
    #[must_use]
    pub fn is(&self, state: LogState) -> bool {
        debug_assert_ne!(state, LogState::Writable, "this is the absence of the other states");
        self.states.load(Ordering::Acquire) & state.bit() != 0
    }

    /// Fails with the error of `state` if that applies.
    #[inline]
    pub fn check_not(&self, state: LogState) -> Result<()> {
        if self.is(state) {
            return Err(self.error(state));
        }
        Ok(())
    }

    /// Returns true if `state` did not apply before.
    pub(crate) fn enter(&self, state: LogState) -> bool {
        self.states.fetch_or(state.bit(), Ordering::AcqRel) & state.bit() == 0
    }

    pub(crate) fn leave(&self, state: LogState) {
        assert!(matches!(state, LogState::EndMissing | LogState::Following), "{state:?} is final");
        self.states.fetch_and(!state.bit(), Ordering::AcqRel);
    }

    /// Refuses all appends and flushes from now on, because of `cause`.
    pub fn poison(&self, cause: &str) {
        self.poison.get_or_init(|| cause.to_owned());
        if self.enter(LogState::Poisoned) {
            log::error!("the store no longer accepts appends: {cause}");
        }
    }

    /// Returns the cause of [`LogState::Poisoned`], if that applies.
    #[must_use]
    pub fn poison_cause(&self) -> Option<&str> {
        self.poison.get().map(String::as_str)
    }

    /// Returns the cause of [`LogState::EndMissing`], if that applies.
    #[must_use]
    pub fn missing_end(&self) -> Option<&str> {
        if self.is(LogState::EndMissing) {
            self.missing_end.get().map(String::as_str)
        } else {
            None
        }
    }

    /// Sets the node that the error of [`LogState::Following`] names.
    pub fn set_leader(&self, leader: Option<&str>) {
        *self.leader.lock() = leader.map(str::to_owned);
    }

    /// Returns the error for a call that `state` refuses.
    #[cold]
    pub(super) fn error(&self, state: LogState) -> Error {
        match state {
            LogState::Closed | LogState::Closing => {
                Error::new(ErrorKind::Closed, "the store was closed")
            }
            LogState::ReadOnly => Error::new(ErrorKind::Invalid, "the store was opened read-only"),
            LogState::Poisoned => Error::new(
                ErrorKind::Poisoned,
                self.poison_cause().expect("the cause is set first"),
            ),
            LogState::EndMissing => {
                let cause = self.missing_end.get().expect("the cause is set first");
                Error::new(ErrorKind::Offline, cause)
            }
            LogState::Following => {
                let text = match &*self.leader.lock() {
                    Some(leader) => format!("the store is not the leader; the leader is {leader}"),
                    None => "the store is not the leader, and knows of none".to_owned(),
                };
                Error::new(ErrorKind::NotLeader, text)
            }
            LogState::Writable => unreachable!("a writable log refuses nothing"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_restrictive_state_is_in_effect() {
        let status = Status::default();
        assert_eq!(status.state(), LogState::Writable);
        for state in LogState::ALL.into_iter().rev().skip(1) {
            assert!(status.enter(state));
            assert_eq!(status.state(), state);
        }
        assert!(status.is(LogState::Following));
    }

    /// Otherwise a follower would accept messages once it has abandoned a directory.
    #[test]
    fn the_fence_outlasts_a_missing_end() {
        let status = Status::opened(false, Some("a directory is offline".to_owned()));
        status.enter(LogState::Following);
        assert_eq!(status.state(), LogState::EndMissing);
        status.leave(LogState::EndMissing);
        assert_eq!(status.state(), LogState::Following);
        assert_eq!(status.missing_end(), None);
    }

    #[test]
    fn the_first_cause_of_poison_is_kept() {
        let status = Status::default();
        status.poison("a flush failed");
        status.poison("a later failure");
        let error = status.check_not(LogState::Poisoned).unwrap_err();
        assert_eq!(error.message(), "a flush failed");
    }
}
