//! Opens a [`Journal`], and deals with a file that is corrupt or unreadable
//! (`docs/design/damage.md`).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::{is_denied, is_out_of_resources};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::{discard, is_unreadable, with_remedy};
use spanlog_engine::log::LogState;
use spanlog_engine::maintenance::heal::needs;

use crate::journal::content::ENDLESS;
use crate::journal::format::Moment;
use crate::journal::map::{FileCheck, Journal};
use crate::journal::readable::Readable;
use crate::journal::reading::{LOST_CHANGES, describe_damage, load_file};
use crate::journal::records::{DAMAGED, awaits_peers};
use crate::journal::source::Source;
use crate::journal::state::{State, end_of_log, journal_path};
use crate::options::Options;

/// The rate at which the reports of a read-only store check the state at most.
const CHECKED_BYTES_PER_SECOND: usize = 512 << 10;

impl Journal {
    /// Opens the journal, and makes it agree with the log. If its file is bad, the store can still
    /// be opened. The calls of the journal then fail, unless the store `can_refetch` the map from
    /// another node. Requires: nothing was appended yet.
    pub fn open(engine: &Arc<Engine>, options: &Options, can_refetch: bool) -> Result<Arc<Self>> {
        let path = journal_path(engine.root());
        let create = |error| {
            let journal = Arc::new(Self::new(engine, options, error));
            engine.unlogged().connect(Arc::<Self>::downgrade(&journal));
            journal
        };
        let mut end = end_of_log(engine);
        if is_partly_indexed(engine) {
            // The queue of changes ends too early, and retention may have deleted the next ones.
            end.next = ENDLESS.next;
        }
        let state = match State::open(engine, end) {
            Err(error)
                if error.kind() == ErrorKind::Corrupt
                    || is_unreadable(engine.disk().as_ref(), &path) =>
            {
                let error = with_remedy(error);
                log::warn!("cannot load the cursors and the state: {error}");
                if !can_refetch {
                    let is_corrupt = error.kind() == ErrorKind::Corrupt;
                    let journal = create(error);
                    if !is_corrupt && let Err(error) = journal.load_readable(end) {
                        if journal.is_usable() {
                            return Err(error);
                        }
                        log::debug!("cannot do without the unreadable sectors: {error}");
                    }
                    return Ok(journal);
                }
                // The log or the leader has them.
                discard(engine.disk().as_ref(), &path)?;
                State::open(engine, end)?
            }
            other => other?,
        };
        let journal = create(Error::new(ErrorKind::Closed, "the journal is not open yet"));
        if engine.options().read_only {
            journal.set_state(state);
        } else {
            journal.recover(state)?;
        }
        Ok(journal)
    }

    /// Continues without the unreadable sectors of the file, if the other half or the log has all
    /// their changes. Otherwise the journal stays unusable.
    fn load_readable(&self, end: Moment) -> Result<()> {
        let engine = &self.engine;
        // The log may have later changes there.
        if !engine.directories().drives().offline().is_empty() {
            return Ok(());
        }
        let path = journal_path(engine.root());
        let Some(readable) = Readable::of(engine.disk().as_ref(), &path)? else { return Ok(()) };
        if readable.may_hide_changes(end, self.was_closed)? {
            return Ok(());
        }
        let open = || State::of(engine, Some(Source::of_bytes(&readable.bytes)), end);
        let mut trial = open()?;
        trial.fill_gap(engine)?;
        if trial.has_lost_changes() {
            return Ok(());
        }
        drop(trial);
        let mut state = open()?;
        state.file().is_damaged = true;
        log::warn!("replacing the journal: its unreadable sectors had nothing that is needed");
        self.recover(state)
    }

    /// Returns true if the file is as a crash has left it. The store must not count as closed then,
    /// because the next opening would rely on both halves being equal.
    pub fn needs_recovery(&self) -> bool {
        !self.was_closed && self.is_unreadable()
    }

    /// Precedes a checkpoint. Once that has passed a segment, an opening without its disk has
    /// only the changes in the file. After a failure, [`Journal::step`] tries again.
    pub fn flush_after_roll(&self) {
        if self.with(|state| Ok(state.save_after_roll(&self.engine))).unwrap_or(false)
            && let Err(error) = self.flush_in_background()
        {
            log::debug!("cannot save the changes of a finished segment yet: {error}");
        }
    }

    fn is_unreadable(&self) -> bool {
        self.with(|_| Ok(())).is_err_and(|error| error.kind() == ErrorKind::Io)
    }

    fn recover(&self, mut state: State) -> Result<()> {
        let engine = &self.engine;
        let is_ahead = state.file().is_stale();
        let has_passed = state.pass_offline(engine)? || state.incoming.is_before_bridge(engine)?;
        if !self.was_closed {
            state.file().rewrite_loaded();
        }
        if state.file().is_damaged || state.file().was_corrected {
            state.file().set_stale();
        }
        state.fill_gap(engine)?;
        match state.catch_up(engine) {
            // A node applies the rest before it leads.
            Err(error) if error.kind() == ErrorKind::Offline && awaits_peers(engine) => {}
            outcome => outcome?,
        }
        if state.has_lost_changes() {
            log::error!("{LOST_CHANGES}: {}", journal_path(engine.root()).display());
        }
        // The map must not be limited to such queues. The node does that before it leads.
        let is_partly_indexed = is_partly_indexed(engine);
        state.has_new_deletions |= is_partly_indexed;
        self.set_state(state);
        if !engine.log().status().is(LogState::EndMissing) && !is_partly_indexed {
            if has_passed {
                // When those records return, they must not undo later changes.
                return self.abandon_end();
            }
            self.hide_deleted()?;
        }
        // Before appends make the frames look valid that were ignored.
        if is_ahead || self.with(|state| Ok(state.needs_flush && !state.file().is_absent()))? {
            return self.flush();
        }
        // Changes that only the log has would be lost with its disk. After a failure, the step
        // tries again.
        if self.with(|state| Ok(state.file().is_stale()))?
            && let Err(error) = self.flush()
        {
            log::warn!("cannot save the recovered changes of cursors and state yet: {error}");
        }
        Ok(())
    }

    /// Loads a file that was unreadable when the store was opened. Returns true if the journal has
    /// become usable. Requires: no other thread calls this, or closes the journal.
    pub fn load_again(&self) -> bool {
        if !self.may_be_damaged.load(Ordering::Relaxed)
            || !self.is_unreadable()
            || self.is_followed()
            // The log may have later changes there.
            || !self.engine.directories().drives().offline().is_empty()
        {
            return false;
        }
        if let Err(error) = self.try_load_again() {
            log::debug!("cannot load the cursors and the state yet: {error}");
        }
        self.bound_calls();
        self.is_usable()
    }

    fn try_load_again(&self) -> Result<()> {
        let now = end_of_log(&self.engine);
        // The appends since the opening must not make frames valid that were ahead of the log.
        let end = Moment { position: now.position.min(self.opened_at.position), ..now };
        self.recover(State::open(&self.engine, end)?)?;
        #[cfg(feature = "replication")]
        if self.term() != 0 {
            self.take_over(true)?;
        }
        Ok(())
    }

    /// Returns why the map cannot be used or lacks durable changes, if that is so.
    pub fn damage(&self) -> Option<String> {
        let found = if self.engine.options().read_only {
            match self.check_file() {
                // That is no fault of the store.
                Err(error) if is_denied(&error) || is_out_of_resources(&error) => return None,
                found => found,
            }
        } else if self.may_be_damaged.load(Ordering::Relaxed) {
            self.with(|state| Ok(state.has_lost_changes().then(|| LOST_CHANGES.to_owned())))
        } else {
            return None;
        };
        found.unwrap_or_else(|error| Some(error.to_string()))
    }

    /// In a store opened read-only: looks for damage in the file, unless it is long and was read
    /// a moment ago.
    fn check_file(&self) -> Result<Option<String>> {
        let engine = &self.engine;
        let mut last = self.last_check.lock();
        if let Some(check) = &*last
            && engine.clock().steady_ms() < check.valid_until_ms
        {
            return Ok(check.damage.clone());
        }
        let end = Moment { position: engine.log().appended(), ..ENDLESS };
        let Some(loaded) = load_file(engine.disk().as_ref(), &journal_path(engine.root()), end)?
        else {
            return Ok(None);
        };
        let damage = describe_damage(&loaded);
        let seconds = (loaded.content.image_bytes() / CHECKED_BYTES_PER_SECOND) as u64;
        let valid_until_ms = engine.clock().steady_ms().saturating_add_unsigned(1000 * seconds);
        *last = Some(FileCheck { damage: damage.clone(), valid_until_ms });
        Ok(damage)
    }

    /// Ends the reports about changes that were lost.
    pub fn give_up_lost_changes(&self) -> Result<()> {
        self.with(|state| {
            if !state.has_lost_changes() {
                return Ok(());
            }
            state.write(&self.engine, &mut [(DAMAGED.to_owned(), None)], true)
        })
    }
}

/// Returns true if the queues of a node end at acknowledged records that it has yet to fetch.
fn is_partly_indexed(engine: &Engine) -> bool {
    let unindexed = engine.indexed()..engine.log().visible().end();
    let overlaps =
        |range: &Range<Position>| range.start < unindexed.end && unindexed.start < range.end;
    !unindexed.is_empty() && awaits_peers(engine) && needs(engine).iter().any(overlaps)
}
