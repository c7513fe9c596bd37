//! [`Entry`]: one cursor, which all its members share, and its values in the journal.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use spanlog_engine::Engine;
use spanlog_engine::base::ranges::joined;
use spanlog_engine::base::sync::{Mutex, MutexGuard};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::condition::{TopicQueues, WaitCondition, WaitTarget};
use spanlog_engine::read::Watcher;

use crate::cursor::moved::Moved;
use crate::cursor::pages::{
    Part, encode_changes, encode_moved, reduce_detail, saved_parts, set_unsaved,
};
use crate::cursor::progress::Detail;
use crate::cursor::state::{CursorState, encode_settings};
use crate::cursor::tally::{SkippedSums, Tally};
use crate::cursor::time::CursorTime;
use crate::cursor::view::CursorView;
use crate::journal::{Change, Journal};

/// Number of changes whose memory is kept. A delivery or an acknowledgement seldom makes more.
const SPARE_CHANGES: usize = 4;

/// Topic and name of a cursor.
pub type Key = (Arc<str>, Arc<str>);

/// Cursors by topic and name.
pub type Entries = BTreeMap<Key, Arc<Entry>>;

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
    /// No other lock of a cursor is taken while it is held.
    pub skipped: Mutex<SkippedSums>,
    journal: Arc<Journal>,
    state: Mutex<CursorState>,
    /// The key of the settings, with which all other keys begin.
    settings_key: String,
    /// Earlier changes, whose memory the next ones use. Locked after the state.
    spare: Mutex<Vec<Change>>,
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
            tally: Mutex::default(),
            skipped: Mutex::default(),
            journal,
            state: Mutex::new(state),
            settings_key: format!("{topic}/{name}"),
            spare: Mutex::default(),
            members: AtomicU32::new(0),
            is_erased: AtomicBool::new(false),
        }
    }

    pub fn key(&self) -> Key {
        (Arc::clone(&self.topic), Arc::clone(&self.name))
    }

    fn time_key(&self) -> String {
        format!("{}/time", self.settings_key)
    }

    /// Returns the key of a value of a queue, in the memory of `key`.
    fn queue_key(&self, queue: u32, part: Part, mut key: String) -> String {
        key.clone_from(&self.settings_key);
        key.push('/');
        push_decimal(&mut key, queue.into());
        match part {
            Part::Head => {}
            Part::Page(page) => {
                key.push('/');
                push_decimal(&mut key, page);
            }
            Part::Lost => key.push_str("/lost"),
            Part::Moved(end) => {
                key.push_str("/moved/");
                push_decimal(&mut key, end);
            }
            Part::Samples => key.push_str("/samples"),
        }
        key
    }

    /// Returns the key of the run of moved letters that ends at `end`.
    fn letters_key(&self, end: u64) -> String {
        format!("{}/dead/moved/{end}", self.settings_key)
    }

    /// Writes changes of the cursor to the journal. Requires: its state is locked.
    fn write(&self, changes: &mut [Change]) -> Result<()> {
        self.check_exists()?;
        self.journal.write(changes)
    }

    #[inline]
    fn check_exists(&self) -> Result<()> {
        // A call that is no member, such as one that purges, may have the entry for longer.
        if self.is_erased.load(Ordering::Relaxed) {
            let text = format!("cursor {} of topic {} was deleted", self.name, self.topic);
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        Ok(())
    }

    /// Returns the changes that remove `state` from the journal.
    fn removals(&self, state: &CursorState) -> Vec<Change> {
        let mut keys = vec![self.settings_key.clone(), self.time_key()];
        for (&queue, progress) in state.queues.iter() {
            keys.extend(
                saved_parts(progress).map(|part| self.queue_key(queue, part, String::new())),
            );
        }
        keys.extend(state.moved_letters.saved_keys().map(|end| self.letters_key(end)));
        keys.into_iter().map(|key| (key, None)).collect()
    }

    /// Returns what counts and lists the cursor's jobs.
    pub fn view<'a>(&'a self, engine: &'a Engine) -> CursorView<'a> {
        let Self { topic, name, state, tally, skipped, .. } = self;
        CursorView { engine, topic, name, is_open: self.is_open(), state, tally, skipped }
    }

    /// Saves the offset before which the dead letters were sent back or purged. `state` is the
    /// cursor's state, which the caller has locked.
    pub fn set_dead_from(&self, state: &mut CursorState, offset: u64) -> Result<()> {
        if state.dead_from == offset {
            return Ok(());
        }
        // Also after an error, so that this process does not send the letters again.
        state.dead_from = offset;
        self.save_letters(state)
    }

    /// Like [`Entry::set_dead_from`], for letters that may follow one which is still dead.
    pub fn add_sent(&self, state: &mut CursorState, offsets: Range<u64>) -> Result<()> {
        if offsets.is_empty() {
            return Ok(());
        }
        state.sent_letters.push(offsets);
        state.sent_letters = joined(std::mem::take(&mut state.sent_letters));
        self.save_letters(state)
    }

    /// Forgets what was sent back from `end` on, because these offsets will be assigned again.
    pub fn truncate_letters(&self, state: &mut CursorState, end: u64) -> Result<()> {
        state.dead_from = state.dead_from.min(end);
        state.sent_letters.retain_mut(|sent| {
            sent.end = sent.end.min(end);
            !sent.is_empty()
        });
        self.save_letters(state)
    }

    fn save_letters(&self, state: &mut CursorState) -> Result<()> {
        while state.sent_letters.first().is_some_and(|sent| sent.start <= state.dead_from) {
            state.dead_from = state.dead_from.max(state.sent_letters.remove(0).end);
        }
        self.write(&mut [(self.settings_key.clone(), Some(encode_settings(state)))])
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

    /// Replaces the cursor's state, which `state` locks, with `new`.
    pub fn replace(&self, state: &mut CursorState, mut new: CursorState) -> Result<()> {
        new.queues.values_mut().for_each(set_unsaved);
        new.moved_letters.set_unsaved();
        // A map, so that each key is changed once.
        let mut changes: BTreeMap<_, _> = self.removals(state).into_iter().collect();
        changes.insert(self.settings_key.clone(), Some(encode_settings(&new)));
        let time = if new.time == CursorTime::default() { None } else { Some(new.time.encode()) };
        changes.insert(self.time_key(), time);
        changes.extend(self.changes(&new));
        self.write(&mut Vec::from_iter(changes))?;
        new.queues.set_saved();
        new.moved_letters.set_saved();
        new.time.set_saved();
        *state = new;
        Ok(())
    }

    /// Gives the cursor the settings of `new`, and adds the queues of `new`.
    pub fn update(&self, state: &mut CursorState, mut new: CursorState) -> Result<()> {
        let mut changes = self.changes(&new);
        changes.push((self.settings_key.clone(), Some(encode_settings(&new))));
        self.write(&mut changes)?;
        new.queues.set_saved();
        new.queues.append(&mut state.queues);
        new.moved_letters = mem::take(&mut state.moved_letters);
        *state = new;
        Ok(())
    }

    /// Replaces the cursor's state with one that the journal has.
    pub fn load(&self, saved: CursorState) {
        let mut state = self.state();
        *state = CursorState { is_ordered: state.is_ordered, ..saved };
    }

    /// Removes the cursor from the journal, without flushing it.
    pub fn erase(&self) -> Result<()> {
        let mut state = self.state();
        self.write(&mut self.removals(&state))?;
        self.is_erased.store(true, Ordering::Relaxed);
        // A thread that still has this entry finds nothing to save.
        state.queues.clear();
        state.moved_letters = Moved::default();
        Ok(())
    }

    /// Saves the queues that changed. They survive a crash of the process then. `state` is the
    /// cursor's state, which the caller has locked.
    ///
    /// # Errors
    /// `Closed`, or any error of the disk. The next call saves the changes as well.
    pub fn save(&self, state: &mut CursorState) -> Result<()> {
        let mut outcome = self.save_changes(state);
        for detail in Detail::REDUCED {
            // The journal cannot grow, and this change would make all later ones fail as well.
            if !is_full(&outcome) || !has_pending(state) {
                break;
            }
            outcome = self.save_with(state, detail);
        }
        outcome
    }

    /// Like [`Entry::save`], for the places of moved jobs. They leave the workers their room.
    pub(super) fn save_moves(&self, state: &mut CursorState) -> Result<()> {
        self.check_exists()?;
        self.journal.write_for_cleaning(&mut self.changes(state))?;
        state.queues.set_saved();
        state.moved_letters.set_saved();
        Ok(())
    }

    /// Saves all pending messages again, with less detail.
    #[cold]
    pub(super) fn save_with(&self, state: &mut CursorState, detail: Detail) -> Result<()> {
        let now_ms = state.time.last_ms();
        state.queues.values_mut().for_each(|progress| reduce_detail(progress, detail, now_ms));
        let outcome = self.save_changes(state);
        state.queues.values_mut().for_each(|progress| progress.pages.detail = Detail::Exact);
        outcome
    }

    fn save_changes(&self, state: &mut CursorState) -> Result<()> {
        let mut changes = self.spare.lock();
        let mut count = self.encode_queues(state, &mut changes);
        let is_time_due = state.time.has_stepped() || state.time.is_stale() && count > 0;
        let saves_time = is_time_due && has_pending(state);
        if saves_time {
            changes.insert(count, (self.time_key(), Some(state.time.encode())));
            count += 1;
        }
        if count == 0 {
            state.queues.set_saved();
            return Ok(());
        }
        let outcome = self.write(&mut changes[..count]);
        changes.truncate(SPARE_CHANGES);
        changes.shrink_to(SPARE_CHANGES);
        outcome?;
        state.queues.set_saved();
        state.moved_letters.set_saved();
        if saves_time {
            state.time.set_saved();
        }
        Ok(())
    }

    /// Returns the values of the queues that changed.
    fn changes(&self, state: &CursorState) -> Vec<Change> {
        let mut changes = Vec::new();
        self.encode_queues(state, &mut changes);
        changes
    }

    /// Like [`Entry::changes`], but overwrites the start of `changes`. Returns their number.
    fn encode_queues(&self, state: &CursorState, changes: &mut Vec<Change>) -> usize {
        let mut count = 0;
        for (&queue, progress) in state.queues.unsaved() {
            encode_changes(progress, |part, encode| {
                if count == changes.len() {
                    changes.push(Change::default());
                }
                let (key, value) = &mut changes[count];
                count += 1;
                *key = self.queue_key(queue, part, mem::take(key));
                match encode {
                    Some(encode) => {
                        let value = value.get_or_insert_with(|| Vec::with_capacity(48));
                        value.clear();
                        encode(value);
                    }
                    None => *value = None,
                }
            });
        }
        if state.moved_letters.is_changed() {
            changes.truncate(count);
            for (end, run) in state.moved_letters.changes() {
                let mut value = Vec::new();
                run.inspect(|&run| encode_moved(run, &mut value));
                changes.push((self.letters_key(end), run.map(|_| value)));
            }
            count = changes.len();
        }
        count
    }

    /// Makes everything saved so far durable, for all cursors of the store.
    ///
    /// # Errors
    /// `Closed`, or any error of the disk. The call may be repeated.
    pub fn flush(&self) -> Result<()> {
        self.save(&mut self.state())?;
        self.journal.flush_everywhere()
    }

    /// Like [`Entry::flush`], and waits for followers.
    pub fn make_durable(&self) -> Result<()> {
        self.save(&mut self.state())?;
        self.journal.make_durable()
    }

    /// Like [`Entry::save`], but does not change the cursor of another process or node.
    pub fn save_if_own(&self, state: &mut CursorState) -> Result<()> {
        if self.journal.is_followed() { Ok(()) } else { self.save(state) }
    }
}

/// Returns true if a save has failed because the journal cannot grow.
pub fn is_full(outcome: &Result<()>) -> bool {
    outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::Full)
}

/// Returns true if the cursor has messages with a time, without which its own does not matter.
pub fn has_pending(state: &CursorState) -> bool {
    state.letters_due_ms.is_some()
        || state.queues.unfinished().any(|(_, progress)| !progress.pending().is_empty())
}

/// Appends a number. `write!` would take ten times as long, twice for each job.
fn push_decimal(text: &mut String, number: u64) {
    if number >= 10 {
        push_decimal(text, number / 10);
    }
    text.push(char::from(b'0' + (number % 10) as u8));
}
