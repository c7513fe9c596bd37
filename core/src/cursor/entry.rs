//! [`Entry`]: one cursor, which all its members share, and its values in the journal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use spanlog_engine::Engine;
use spanlog_engine::base::sync::{Mutex, MutexGuard, RwLock};
use spanlog_engine::condition::{TopicQueues, WaitCondition, WaitTarget};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::read::Watcher;

use crate::cursor::pages::{Part, encode_changes, saved_parts, set_saved, set_terse, set_unsaved};
use crate::cursor::settings::Settings;
use crate::cursor::state::{CursorState, encode_settings};
use crate::cursor::tally::Tally;
use crate::cursor::time::CursorTime;
use crate::cursor::view::CursorView;
use crate::journal::{Change, Journal};

/// Number of pending messages from which a cursor may be the reason why the journal is full.
const MANY_PENDING: usize = 128;

/// Topic and name of a cursor.
pub type Key = (Arc<str>, Arc<str>);

/// One cursor.
#[derive(Debug)]
pub struct Entry {
    /// The cursor's topic.
    pub topic: Arc<str>,
    /// The cursor's name.
    pub name: Arc<str>,
    /// The queues of the topic. All handles share them, so that each can wake the others.
    pub queues: Arc<TopicQueues>,
    /// Held while a message is moved to the dead-letter topic, so that it is copied only once.
    /// Locked before the state.
    pub moving: Mutex<()>,
    /// Held while dead letters are sent back or purged. Locked before all locks of the store.
    pub redriving: Mutex<()>,
    /// The end of the last segment whose jobs had no room for their dead letters.
    pub discarded_end: AtomicU64,
    tally: Mutex<Tally>,
    journal: Arc<Journal>,
    state: Mutex<CursorState>,
    /// A copy of the settings in `state`, for code that does not have it. Locked last.
    settings: RwLock<Settings>,
    /// Number of open handles. Increased only under the lock of `Cursors::entries`.
    members: AtomicU32,
    /// The cursor was removed from the journal.
    is_erased: AtomicBool,
}

impl Entry {
    pub fn new(journal: Arc<Journal>, topic: &str, name: &str, state: CursorState) -> Self {
        Self {
            topic: topic.into(),
            name: name.into(),
            queues: Arc::new(TopicQueues::new(topic)),
            moving: Mutex::default(),
            redriving: Mutex::default(),
            discarded_end: AtomicU64::new(0),
            tally: Mutex::default(),
            journal,
            settings: RwLock::new(state.settings),
            state: Mutex::new(state),
            members: AtomicU32::new(0),
            is_erased: AtomicBool::new(false),
        }
    }

    pub fn key(&self) -> Key {
        (Arc::clone(&self.topic), Arc::clone(&self.name))
    }

    fn settings_key(&self) -> String {
        format!("{}/{}", self.topic, self.name)
    }

    fn time_key(&self) -> String {
        format!("{}/time", self.settings_key())
    }

    fn queue_key(&self, queue: u32, part: Part) -> String {
        let head = format!("{}/{}/{queue}", self.topic, self.name);
        match part {
            Part::Head => head,
            Part::Page(page) => format!("{head}/{page}"),
            Part::Lost => head + "/lost",
        }
    }

    /// Writes changes of the cursor to the journal. Requires: its state is locked.
    fn write(&self, changes: Vec<Change>) -> Result<()> {
        // A call that is no member, such as one that purges, may have the entry for longer.
        if self.is_erased.load(Ordering::Relaxed) {
            let text = format!("cursor {} of topic {} was deleted", self.name, self.topic);
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        self.journal.write(changes)
    }

    /// Returns the changes that remove `state` from the journal.
    fn removals(&self, state: &CursorState) -> Vec<Change> {
        let mut keys = vec![self.settings_key(), self.time_key()];
        for (&queue, progress) in &state.queues {
            keys.extend(saved_parts(progress).map(|part| self.queue_key(queue, part)));
        }
        keys.into_iter().map(|key| (key, None)).collect()
    }

    /// Returns what counts and lists the cursor's jobs.
    pub fn view<'a>(&'a self, engine: &'a Engine) -> CursorView<'a> {
        let Self { topic, name, state, tally, .. } = self;
        CursorView { engine, topic, name, is_open: self.is_open(), state, tally }
    }

    /// Saves the offset before which the dead letters were sent back or purged. `state` is the
    /// cursor's state, which the caller has locked.
    pub fn set_dead_from(&self, state: &mut CursorState, offset: u64) -> Result<()> {
        if state.dead_from == offset {
            return Ok(());
        }
        // Also after an error, so that this process does not send the letters again.
        state.dead_from = offset;
        self.write(vec![(self.settings_key(), Some(encode_settings(state)))])
    }

    /// See [`Cursor::watch`](crate::Cursor::watch).
    pub fn watch(&self, engine: &Arc<Engine>) -> Result<Watcher> {
        engine.check_open()?;
        let target = WaitTarget::Topic(Arc::clone(&self.queues));
        Ok(Watcher::new(engine, WaitCondition::new(target, 0), None))
    }

    /// Locks and returns the state in memory.
    pub fn state(&self) -> MutexGuard<'_, CursorState> {
        self.state.lock()
    }

    /// Returns true if the cursor is open.
    pub fn is_open(&self) -> bool {
        self.members.load(Ordering::Acquire) > 0
    }

    /// Adds a member. Requires: the lock of `Cursors::entries` is held.
    pub fn join(&self) {
        self.members.fetch_add(1, Ordering::AcqRel);
    }

    /// Removes a member.
    pub fn leave(&self) {
        let members = self.members.fetch_sub(1, Ordering::AcqRel);
        assert!(members > 0, "only a member that has joined leaves");
    }

    /// Fails with `Locked` if the cursor is open.
    pub fn check_unused(&self) -> Result<()> {
        if self.is_open() {
            let text = format!("cursor {:?} of topic {:?} is open", self.name, self.topic);
            return Err(Error::new(ErrorKind::Locked, text));
        }
        Ok(())
    }

    /// Returns the saved options, apart from the holds.
    pub fn settings(&self) -> Settings {
        *self.settings.read()
    }

    /// Replaces the cursor's state, which `state` locks, with `new`.
    pub fn replace(&self, state: &mut CursorState, mut new: CursorState) -> Result<()> {
        new.queues.values_mut().for_each(set_unsaved);
        // A map, so that each key is changed once.
        let mut changes: BTreeMap<_, _> = self.removals(state).into_iter().collect();
        changes.insert(self.settings_key(), Some(encode_settings(&new)));
        changes.insert(
            self.time_key(),
            (new.time != CursorTime::default()).then(|| new.time.encode()),
        );
        changes.extend(self.changes(&new));
        self.write(changes.into_iter().collect())?;
        new.queues.values_mut().for_each(set_saved);
        new.time.set_saved();
        *self.settings.write() = new.settings;
        *state = new;
        Ok(())
    }

    /// Gives the cursor the settings of `new`, and adds the queues of `new`.
    pub fn update(&self, state: &mut CursorState, mut new: CursorState) -> Result<()> {
        let mut changes = self.changes(&new);
        changes.push((self.settings_key(), Some(encode_settings(&new))));
        self.write(changes)?;
        new.queues.values_mut().for_each(set_saved);
        new.queues.append(&mut state.queues);
        *self.settings.write() = new.settings;
        *state = new;
        Ok(())
    }

    /// Replaces the cursor's state with one that the journal has.
    pub fn load(&self, saved: CursorState) {
        let mut state = self.state();
        *self.settings.write() = saved.settings;
        *state = CursorState { is_ordered: state.is_ordered, ..saved };
    }

    /// Removes the cursor from the journal, without flushing it.
    pub fn erase(&self) -> Result<()> {
        let mut state = self.state();
        self.write(self.removals(&state))?;
        self.is_erased.store(true, Ordering::Relaxed);
        // A thread that still has this entry finds nothing to save.
        state.queues.clear();
        Ok(())
    }

    /// Saves the queues that changed. They survive a crash of the process then. `state` is the
    /// cursor's state, which the caller has locked.
    ///
    /// # Errors
    /// `Closed`, or any error of the disk. The next call saves the changes as well.
    pub fn save(&self, state: &mut CursorState) -> Result<()> {
        let Err(error) = self.save_changes(state) else { return Ok(()) };
        let pending: usize = state.queues.values().map(|progress| progress.pending().len()).sum();
        if error.kind() != ErrorKind::Full || pending < MANY_PENDING {
            return Err(error);
        }
        // The journal cannot grow, and this change would make all later ones fail as well.
        state.queues.values_mut().for_each(set_terse);
        let outcome = self.save_changes(state);
        state.queues.values_mut().for_each(|progress| progress.pages.is_terse = false);
        outcome
    }

    fn save_changes(&self, state: &mut CursorState) -> Result<()> {
        let mut changes = self.changes(state);
        let is_time_due = state.time.has_stepped() || state.time.is_stale() && !changes.is_empty();
        let saves_time = is_time_due && has_pending(state);
        if saves_time {
            changes.push((self.time_key(), Some(state.time.encode())));
        }
        if !changes.is_empty() {
            self.write(changes)?;
            state.queues.values_mut().for_each(set_saved);
        }
        if saves_time {
            state.time.set_saved();
        }
        Ok(())
    }

    /// Returns the values of the queues that changed.
    fn changes(&self, state: &CursorState) -> Vec<Change> {
        let mut changes = Vec::new();
        for (&queue, progress) in &state.queues {
            encode_changes(progress, |part, value| {
                changes.push((self.queue_key(queue, part), value));
            });
        }
        changes
    }

    /// Makes everything saved so far durable, for all cursors of the store.
    ///
    /// # Errors
    /// `Closed`, or any error of the disk. The call may be repeated.
    pub fn flush(&self) -> Result<()> {
        self.save(&mut self.state())?;
        self.journal.flush()
    }

    /// Like [`Entry::flush`], and waits for followers.
    pub fn commit(&self) -> Result<()> {
        self.save(&mut self.state())?;
        self.journal.commit()
    }

    /// Saves the cursor, and returns its [`CursorState::floors`].
    pub fn saved_state(&self) -> Result<CursorState> {
        let mut state = self.state();
        self.save(&mut state)?;
        Ok(state.floors())
    }
}

/// Returns true if the cursor has messages with a time, without which its own does not matter.
fn has_pending(state: &CursorState) -> bool {
    state.queues.values().any(|progress| !progress.pending().is_empty())
}
