//! [`Exclusive`]: the right to change the map and its file.
//!
//! Writing the whole map to the file can take a second, and an append must not wait for that. So
//! the file and a copy of the map are taken out of the state meanwhile. An append then only copies
//! changes to the log, which leaves the values as they are.

use std::sync::atomic::Ordering;

use spanlog_engine::base::sync::MutexGuard;
use spanlog_engine::error::{ErrorKind, Result};

use crate::journal::content::Content;
use crate::journal::file::JournalFile;
use crate::journal::format::Change;
use crate::journal::map::Journal;
use crate::journal::state::{State, try_flush_log};

/// Holds `Journal::changing`. No other thread changes a value or uses the file.
pub(super) struct Exclusive<'a> {
    journal: &'a Journal,
    _changing: MutexGuard<'a, ()>,
}

impl Journal {
    #[inline]
    pub(super) fn exclusive(&self) -> Exclusive<'_> {
        Exclusive { journal: self, _changing: self.changing.lock() }
    }
}

impl Exclusive<'_> {
    /// Calls `change` with the state, and tells the engine whether the log lacks changes then.
    #[inline]
    pub fn with<T>(&self, change: impl FnOnce(&mut State) -> Result<T>) -> Result<T> {
        let journal = self.journal;
        let mut guard = journal.state.lock();
        let state = guard.as_mut().map_err(|error| error.duplicate())?;
        let outcome = change(state);
        journal.engine.unlogged().set(state.content.has_unlogged());
        if journal.engine.log().acks().are_required() {
            if state.is_incomplete() {
                journal.is_incomplete.store(true, Ordering::Relaxed);
            } else if journal.is_incomplete() {
                state.needs_flush = true;
            }
        }
        outcome
    }

    /// Calls `write` with the file and the map that belongs into it, while appends continue.
    /// Requires: the store is writable.
    pub fn with_file<T>(
        &self,
        write: impl FnOnce(&mut JournalFile, &Content) -> Result<T>,
    ) -> Result<T> {
        let (mut file, content, next) = self.with(|state| {
            let content = state.before_gap.as_ref().unwrap_or(&state.content).clone();
            let file = state.file.take().expect("a store opened read-only changes nothing");
            Ok((file, content, state.content.moment.next))
        })?;
        let outcome = write(&mut file, &content);
        // The next change would copy the values that it shares.
        drop(content);
        self.with(|state| {
            state.file = Some(file);
            if state.content.moment.next != next {
                state.note_logged(next);
            }
            outcome
        })
    }

    /// Saves and applies changes in a leader, like [`State::write`].
    #[inline]
    pub fn write(&self, changes: &mut [Change], has_room: bool) -> Result<()> {
        let journal = self.journal;
        let is_written = self.with(|state| {
            journal.check_leading()?;
            if has_room && state.fits_after_new_half(changes) {
                return Ok(false);
            }
            state.write(&journal.engine, changes, has_room).map(|()| true)
        })?;
        if is_written { Ok(()) } else { self.write_in_new_half(changes) }
    }

    /// The new half begins without the changes. Recovery would otherwise undo a part of them, with
    /// the older values that an append copies to the log meanwhile.
    #[cold]
    fn write_in_new_half(&self, changes: &mut [Change]) -> Result<()> {
        let engine = &self.journal.engine;
        let begun = self.with_file(|file, content| {
            let half_bytes = file.half_bytes();
            file.start_half(content, &|end| try_flush_log(engine, end))?;
            if file.half_bytes() != half_bytes {
                engine.notifiers().probe.notify_always();
            }
            Ok(())
        });
        let outcome = self.with(|state| {
            state.needs_flush = true;
            match begun {
                // On a full disk, the map may only fit with the changes.
                Err(error) if error.kind() != ErrorKind::Full => Err(error),
                _ => state.write(engine, changes, true),
            }
        });
        // The step does what a later change would otherwise have to wait for.
        engine.notifiers().flush.notify_always();
        outcome
    }
}
