//! [`Entry`]: one cursor, which all its members share, and its values in the journal.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use spanlog_engine::Engine;
use spanlog_engine::base::sync::{Mutex, MutexGuard, RwLock};
use spanlog_engine::condition::{TopicQueues, WaitCondition, WaitTarget};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::read::Watcher;

use crate::cursor::progress::Progress;
use crate::cursor::settings::Settings;
use crate::cursor::state::{CursorState, encode_lost, encode_progress, encode_settings};
use crate::cursor::tally::Tally;
use crate::cursor::view::CursorView;
use crate::journal::{Change, Journal};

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
    tally: Mutex<Tally>,
    journal: Arc<Journal>,
    state: Mutex<CursorState>,
    /// A copy of the settings in `state`, for code that does not have it. Locked last.
    settings: RwLock<Settings>,
    /// Number of open handles. Increased only under the lock of `Cursors::entries`.
    members: AtomicU32,
}

impl Entry {
    pub fn new(journal: Arc<Journal>, topic: &str, name: &str, state: CursorState) -> Self {
        Self {
            topic: topic.into(),
            name: name.into(),
            queues: Arc::new(TopicQueues::new(topic)),
            moving: Mutex::default(),
            redriving: Mutex::default(),
            tally: Mutex::default(),
            journal,
            settings: RwLock::new(state.settings),
            state: Mutex::new(state),
            members: AtomicU32::new(0),
        }
    }

    pub fn key(&self) -> Key {
        (Arc::clone(&self.topic), Arc::clone(&self.name))
    }

    fn settings_key(&self) -> String {
        format!("{}/{}", self.topic, self.name)
    }

    fn queue_key(&self, queue: u32) -> String {
        format!("{}/{}/{queue}", self.topic, self.name)
    }

    fn lost_key(&self, queue: u32) -> String {
        format!("{}/lost", self.queue_key(queue))
    }

    /// Returns the keys of the lists of lost messages that `state` has or had.
    fn lost_keys(&self, state: &CursorState) -> Vec<String> {
        let has_key = |progress: &Progress| progress.lost.is_changed || progress.has_lost();
        let queues = state.queues.iter().filter(|(_, progress)| has_key(progress));
        queues.map(|(&queue, _)| self.lost_key(queue)).collect()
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
        self.journal.write(vec![(self.settings_key(), Some(encode_settings(state)))])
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
        let old = state.queues.keys().filter(|queue| !new.queues.contains_key(queue));
        let removed = old.map(|&queue| (self.queue_key(queue), None));
        let mut changes = vec![(self.settings_key(), Some(encode_settings(&new)))];
        changes.extend(removed);
        let kept = self.lost_keys(&new);
        let emptied = self.lost_keys(state).into_iter().filter(|key| !kept.contains(key));
        changes.extend(emptied.map(|key| (key, None)));
        for progress in new.queues.values_mut() {
            progress.is_changed = true;
            progress.lost.is_changed |= progress.has_lost();
        }
        changes.extend(self.changes(&new));
        self.journal.write(changes)?;
        new.queues.values_mut().for_each(Progress::set_saved);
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
        let queues = self.state().queues.keys().map(|&queue| self.queue_key(queue)).collect();
        let keys = [vec![self.settings_key()], queues, self.lost_keys(&self.state())].concat();
        self.journal.write(keys.into_iter().map(|key| (key, None)).collect())
    }

    /// Saves the queues that changed. They survive a crash of the process then. `state` is the
    /// cursor's state, which the caller has locked.
    ///
    /// # Errors
    /// `Closed`, or any error of the disk. The next call saves the changes as well.
    pub fn save(&self, state: &mut CursorState) -> Result<()> {
        let changes: Vec<_> = self.changes(state).collect();
        if !changes.is_empty() {
            self.journal.write(changes)?;
            state.queues.values_mut().for_each(Progress::set_saved);
        }
        Ok(())
    }

    /// Returns the new values of the queues that changed.
    fn changes(&self, state: &CursorState) -> impl Iterator<Item = Change> {
        let queues = state.queues.iter().filter(|(_, progress)| progress.is_changed);
        let lost = state.queues.iter().filter(|(_, progress)| progress.lost.is_changed);
        let lost = lost.map(|(&queue, progress)| {
            (self.lost_key(queue), progress.has_lost().then(|| encode_lost(&progress.lost.offsets)))
        });
        let value = |(&queue, progress)| (self.queue_key(queue), Some(encode_progress(progress)));
        queues.map(value).chain(lost)
    }

    /// Makes everything saved so far durable, for all cursors of the store.
    ///
    /// # Errors
    /// `Closed`, or any error of the disk. The call may be repeated.
    pub fn flush(&self) -> Result<()> {
        self.save(&mut self.state())?;
        self.journal.flush()
    }

    /// Saves the cursor, and returns a copy of its state.
    pub fn saved_state(&self) -> Result<CursorState> {
        let mut state = self.state();
        self.save(&mut state)?;
        Ok(state.clone())
    }
}
