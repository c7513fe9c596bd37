//! The cursors of an open store. One journal saves all of them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::base::sync::{Mutex, MutexGuard};
use spanlog_engine::condition::{TopicQueues, WaitCondition, WaitTarget};
use spanlog_engine::consume_queue::{ConsumeQueue, Queues};
use spanlog_engine::disk::Disk;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::layout::{CURSORS, is_unreadable, private_dir, with_remedy};
use spanlog_engine::read::Watcher;
use spanlog_engine::retention::Holder;

use crate::cursor::state::{decode_progress, decode_settings, encode_progress, encode_settings};
use crate::cursor::{CursorReport, CursorState, check_name};
use crate::journal::{Change, Journal, Values, salvage};

/// The cursors of a store, by topic and name. Can be shared between threads.
#[derive(Debug)]
pub struct CursorRegistry {
    path: PathBuf,
    /// The reason if it is corrupt.
    journal: Result<Arc<Journal>>,
    entries: Mutex<BTreeMap<Key, Arc<Entry>>>,
    /// Number of members that ever joined a cursor.
    joined: AtomicU32,
}

/// Maximum number of pending messages of all cursors together, so that a crafted file cannot use up
/// the memory.
const MAX_PENDING_OF_ALL: usize = 1 << 24;

/// Topic and name of a cursor.
type Key = (Arc<str>, Arc<str>);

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
    journal: Arc<Journal>,
    state: Mutex<CursorState>,
    /// Number of open handles. Increased only under the lock of the registry's entries.
    members: AtomicU32,
}

impl CursorRegistry {
    /// Loads the cursors of a store that is being opened. Truncates them to the ends of their
    /// queues, before new messages are stored there. If the end of the log may be offline, no
    /// messages are stored, and the cursors are not changed.
    pub fn recover(engine: &Engine) -> Result<Self> {
        let path = private_dir(&engine.root).join(CURSORS);
        if engine.options.read_only {
            return Ok(Self::empty(&path));
        }
        let registry = Self::load(Arc::clone(&engine.disk), &path)?;
        if engine.log.no_appends.is_none() {
            let end = |queue: &Arc<ConsumeQueue>| queue.bounds().max.get();
            registry.truncate(&|topic, id| engine.queues.find(topic, id).map_or(0, end))?;
        }
        Ok(registry)
    }

    /// Loads the cursors from the journal at `path`. If it is corrupt, the store can still be
    /// opened, but not its cursors.
    ///
    /// # Errors
    /// `Version` if a later release wrote the journal, or any error of the disk.
    pub fn load(disk: Arc<dyn Disk>, path: &Path) -> Result<Self> {
        let opened = Journal::open(Arc::clone(&disk), path).and_then(|journal| {
            let cursors = decode_cursors(&journal.values()).map_err(|error| error.at(path))?;
            Ok((Arc::new(journal), cursors))
        });
        let (journal, cursors) = match opened {
            Ok((journal, cursors)) => (Ok(journal), cursors),
            Err(error) if error.kind() == ErrorKind::Corrupt || is_unreadable(&*disk, path) => {
                let error = with_remedy(error);
                log::warn!("cannot load the cursors: {error}");
                (Err(error), BTreeMap::new())
            }
            Err(error) => return Err(error),
        };
        let entry = |((topic, name), state): ((String, String), CursorState)| {
            let journal = Arc::clone(journal.as_ref().expect("it contains the cursor"));
            let entry = Entry::new(journal, &topic, &name, state);
            (entry.key(), Arc::new(entry))
        };
        let entries = Mutex::new(cursors.into_iter().map(entry).collect());
        Ok(Self { path: path.to_owned(), journal, entries, joined: AtomicU32::new(0) })
    }

    /// Returns a registry without cursors for a store opened read-only.
    #[must_use]
    pub fn empty(path: &Path) -> Self {
        let journal =
            Err(Error::new(ErrorKind::Invalid, "the store was opened read-only").at(path));
        Self {
            path: path.to_owned(),
            journal,
            entries: Mutex::default(),
            joined: AtomicU32::new(0),
        }
    }

    fn journal(&self) -> Result<&Arc<Journal>> {
        self.journal.as_ref().map_err(Error::duplicate)
    }

    /// Returns all cursors, ordered by topic and name.
    ///
    /// # Errors
    /// `Corrupt` if the journal is corrupt.
    pub fn all(&self) -> Result<Vec<Arc<Entry>>> {
        self.journal()?;
        Ok(self.entries.lock().values().cloned().collect())
    }

    /// Returns the cursor with this topic and name, if it exists.
    #[must_use]
    pub fn find(&self, topic: &str, name: &str) -> Option<Arc<Entry>> {
        self.entries.lock().get(&(topic.into(), name.into())).cloned()
    }

    /// Returns the cursor with this topic and name.
    ///
    /// # Errors
    /// `Invalid` if it does not exist, `Corrupt` if the journal is corrupt.
    pub fn get(&self, topic: &str, name: &str) -> Result<Arc<Entry>> {
        self.journal()?;
        self.find(topic, name).ok_or_else(|| {
            let text = format!("topic {topic} has no cursor {name}");
            Error::new(ErrorKind::Invalid, text).at(&self.path)
        })
    }

    /// Adds a member to a cursor, until [`Entry::leave`] is called, and returns its number. Creates
    /// the cursor with the state `initial` if it does not exist. An existing one gets the settings
    /// of `initial`, and if these include a fixed list of queues, the queues that it lacks.
    ///
    /// # Errors
    /// `Invalid` for an invalid name, `Corrupt` if the journal is corrupt, `Closed` if the store is
    /// closed, or any error of the disk.
    pub fn join(&self, topic: &str, name: &str, initial: CursorState) -> Result<(Arc<Entry>, u32)> {
        let mut entries = self.entries.lock();
        let entry = self.find_or_new(&entries, topic, name)?;
        let is_new = !entries.contains_key(&entry.key());
        let mut state = entry.state();
        let new = if is_new { initial } else { state.clone().with_settings(initial) };
        if is_new || new != *state {
            entry.replace(&mut state, new)?;
        }
        drop(state);
        entries.insert(entry.key(), Arc::clone(&entry));
        entry.members.fetch_add(1, Ordering::AcqRel);
        let member = self.joined.fetch_add(1, Ordering::Relaxed);
        Ok((entry, member))
    }

    /// Returns a cursor of `entries`, or a new one that is neither saved nor in `entries`.
    fn find_or_new(
        &self,
        entries: &BTreeMap<Key, Arc<Entry>>,
        topic: &str,
        name: &str,
    ) -> Result<Arc<Entry>> {
        if let Some(entry) = entries.get(&(topic.into(), name.into())) {
            return Ok(Arc::clone(entry));
        }
        check_name(name)?;
        let journal = Arc::clone(self.journal()?);
        Ok(Arc::new(Entry::new(journal, topic, name, CursorState::default())))
    }

    /// Creates a cursor, or replaces the content of an existing one.
    ///
    /// # Errors
    /// `Invalid` for an invalid name, `Locked` if the cursor is open, `Corrupt` if the journal is
    /// corrupt, `Closed` if the store is closed, or any error of the disk.
    pub fn put(&self, topic: &str, name: &str, state: CursorState) -> Result<()> {
        let mut entries = self.entries.lock();
        let entry = self.find_or_new(&entries, topic, name)?;
        entry.check_unused()?;
        entry.replace(&mut entry.state(), state)?;
        entries.insert(entry.key(), entry);
        Ok(())
    }

    /// Makes everything saved so far survive a power failure.
    ///
    /// # Errors
    /// `Corrupt` if the journal is corrupt, `Closed` if the store is closed, or any error of the
    /// disk. The call may be repeated.
    pub fn flush(&self) -> Result<()> {
        self.journal()?.flush()
    }

    /// Creates the cursor `to` durably, with the progress of the cursor `from`.
    ///
    /// # Errors
    /// `Invalid` if `from` does not exist or `to` exists, or any error of [`CursorRegistry::put`].
    pub fn copy(&self, topic: &str, from: &str, to: &str) -> Result<()> {
        let entry = self.get(topic, from)?;
        if self.find(topic, to).is_some() {
            let text = format!("topic {topic} already has a cursor {to}");
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        let mut state = entry.state().clone();
        // The members of `from` do not process the messages of `to`.
        state.queues.values_mut().for_each(|progress| progress.release(|_| true));
        self.put(topic, to, state)?;
        self.flush()
    }

    /// Deletes a cursor durably.
    ///
    /// # Errors
    /// `Invalid` if the cursor does not exist, `Locked` if it is open, `Corrupt` if the journal is
    /// corrupt, `Closed` if the store is closed, or any error of the disk.
    pub fn remove(&self, topic: &str, name: &str) -> Result<()> {
        let entry = self.get(topic, name)?;
        let mut entries = self.entries.lock();
        if entries.get(&entry.key()).is_none_or(|current| !Arc::ptr_eq(current, &entry)) {
            // Another thread has deleted it in the meantime.
            return Ok(());
        }
        entry.check_unused()?;
        let queues = entry.state().queues.keys().map(|&queue| entry.queue_key(queue)).collect();
        let keys = [vec![entry.settings_key()], queues].concat();
        entry.journal.write(keys.into_iter().map(|key| (key, None)).collect())?;
        entries.remove(&entry.key());
        drop(entries);
        entry.journal.flush()
    }

    /// Truncates the progress of every cursor to the end of its queues, durably. Offsets lost in a
    /// power loss are assigned to new messages, which must be delivered.
    pub fn truncate(&self, end: &dyn Fn(&str, u32) -> u64) -> Result<()> {
        let Ok(journal) = &self.journal else { return Ok(()) };
        let mut is_changed = false;
        for entry in self.all()? {
            let mut state = entry.state();
            for (&queue, progress) in &mut state.queues {
                if progress.truncate(end(&entry.topic, queue)) {
                    is_changed = true;
                    log::warn!(
                        "cursor {} of topic {}: truncated its progress to the end of queue {queue}",
                        entry.name,
                        entry.topic
                    );
                }
            }
            entry.save(&mut state)?;
        }
        if is_changed { journal.flush() } else { Ok(()) }
    }

    /// See [`Journal::tick`].
    pub fn tick(&self, now_ms: i64) {
        self.journal.iter().for_each(|journal| journal.tick(now_ms));
    }

    /// Saves all cursors durably and refuses any later change.
    ///
    /// # Errors
    /// Any error of the disk.
    pub fn close(&self) -> Result<()> {
        self.journal.as_ref().map_or(Ok(()), |journal| journal.close())
    }

    /// Returns the cursors that keep segments from being deleted, each with the first record that
    /// it has not acknowledged durably: a power failure sets it back to that record. `start` is the
    /// start of the log.
    #[must_use]
    pub fn holders(&self, queues: &Queues, start: Position) -> Vec<Holder> {
        let Ok(journal) = &self.journal else { return Vec::new() };
        let mut entries: Vec<_> = self.entries.lock().values().cloned().collect();
        entries.retain(|entry| {
            let state = entry.state();
            state.hold_age_ms.or(state.hold_bytes).is_some()
        });
        if entries.is_empty() {
            return Vec::new();
        }
        let first: Vec<_> = entries.iter().map(|entry| entry.first_held(queues, start)).collect();
        let flushed = journal.flush();
        let holder = |(entry, first): (&Arc<Entry>, Result<Option<Position>>)| {
            // If the progress cannot be saved, everything is kept.
            let first = if flushed.is_ok() { first.unwrap_or(Some(start)) } else { Some(start) };
            Some(entry.holder(first?))
        };
        entries.iter().zip(first).filter_map(holder).collect()
    }
}

/// Reads the journal at `path`, which may be open. Returns the cursors by topic and name.
///
/// # Errors
/// `Corrupt` or `Version` if the journal cannot be used, or any error of the disk.
pub fn read_cursors(
    disk: &dyn Disk,
    path: &Path,
) -> Result<BTreeMap<(String, String), CursorState>> {
    decode_cursors(&Journal::read(disk, path)?).map_err(|error| error.at(path))
}

fn decode_cursors(values: &Values) -> Result<BTreeMap<(String, String), CursorState>> {
    let corrupt = |text| Error::new(ErrorKind::Corrupt, text);
    let mut cursors = BTreeMap::new();
    let mut pending = 0;
    for (key, value) in values {
        let count = decode_value(&mut cursors, key, value);
        pending += count.ok_or_else(|| corrupt(format!("invalid progress of cursor {key:?}")))?;
        if pending > MAX_PENDING_OF_ALL {
            return Err(corrupt("the cursors have too many pending messages".to_owned()));
        }
    }
    Ok(cursors)
}

/// Replaces a corrupt journal, whose content is `bytes`, by one with the values that are still
/// valid. A queue whose progress is lost starts again at its first message, so that none is
/// skipped.
pub fn replace_corrupt_journal(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<()> {
    let mut values = salvage(bytes);
    values.retain(|key, value| decode_value(&mut BTreeMap::new(), key, value).is_some());
    Journal::replace(disk, path, values)
}

/// Decodes one value, and returns its number of pending messages. The settings of a cursor are
/// sorted before its queues.
pub fn decode_value(
    cursors: &mut BTreeMap<(String, String), CursorState>,
    key: &str,
    value: &[u8],
) -> Option<usize> {
    let (topic, rest) = key.split_once('/')?;
    let Some((name, queue)) = rest.split_once('/') else {
        cursors.insert((topic.to_owned(), rest.to_owned()), decode_settings(value)?);
        return Some(0);
    };
    let state = cursors.entry((topic.to_owned(), name.to_owned())).or_default();
    let progress = decode_progress(value)?;
    let pending = progress.pending().len();
    state.queues.insert(queue.parse().ok()?, progress);
    Some(pending)
}

impl Entry {
    fn new(journal: Arc<Journal>, topic: &str, name: &str, state: CursorState) -> Self {
        let queues = Arc::new(TopicQueues::new(topic));
        let topic = topic.into();
        let name = name.into();
        let state = Mutex::new(state);
        let (moving, members) = Default::default();
        Self { topic, name, queues, moving, journal, state, members }
    }

    fn key(&self) -> Key {
        (Arc::clone(&self.topic), Arc::clone(&self.name))
    }

    fn settings_key(&self) -> String {
        format!("{}/{}", self.topic, self.name)
    }

    fn queue_key(&self, queue: u32) -> String {
        format!("{}/{}/{queue}", self.topic, self.name)
    }

    /// Returns the cursor's state and lag.
    ///
    /// # Errors
    /// As [`Cursor::lag`](crate::Cursor::lag).
    pub fn report(&self, engine: &Engine) -> Result<CursorReport> {
        // Copied, because counting may read files and must not hold the lock.
        let state = self.state().clone();
        CursorReport::of(engine, (&self.topic, &self.name), state, self.is_open())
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

    /// Removes a member.
    pub fn leave(&self) {
        self.members.fetch_sub(1, Ordering::AcqRel);
    }

    /// Fails with `Locked` if the cursor is open.
    pub fn check_unused(&self) -> Result<()> {
        if self.is_open() {
            let text = format!("cursor {:?} of topic {:?} is open", self.name, self.topic);
            Err(Error::new(ErrorKind::Locked, text))
        } else {
            Ok(())
        }
    }

    /// Replaces the cursor's state, which `state` locks, with `new`.
    fn replace(&self, state: &mut CursorState, mut new: CursorState) -> Result<()> {
        let old = state.queues.keys().filter(|queue| !new.queues.contains_key(queue));
        let removed = old.map(|&queue| (self.queue_key(queue), None));
        let mut changes = vec![(self.settings_key(), Some(encode_settings(&new)))];
        changes.extend(removed);
        new.queues.values_mut().for_each(|progress| progress.is_changed = true);
        changes.extend(self.changes(&new));
        self.journal.write(changes)?;
        new.queues.values_mut().for_each(|progress| progress.is_changed = false);
        *state = new;
        Ok(())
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
            state.queues.values_mut().for_each(|progress| progress.is_changed = false);
        }
        Ok(())
    }

    /// Returns the new values of the queues that changed.
    fn changes(&self, state: &CursorState) -> impl Iterator<Item = Change> {
        let queues = state.queues.iter().filter(|(_, progress)| progress.is_changed);
        queues.map(|(&queue, progress)| (self.queue_key(queue), Some(encode_progress(progress))))
    }

    /// Makes everything saved so far durable, for all cursors of the store.
    ///
    /// # Errors
    /// `Closed`, or any error of the disk. The call may be repeated.
    pub fn flush(&self) -> Result<()> {
        self.save(&mut self.state())?;
        self.journal.flush()
    }

    fn holder(&self, from: Position) -> Holder {
        let state = self.state();
        let max_age_ms = state.hold_age_ms;
        let max_bytes = state.hold_bytes;
        let topic = Arc::clone(&self.topic);
        let cursor = Arc::clone(&self.name);
        Holder { topic, cursor, from, max_age_ms, max_bytes }
    }

    /// Saves the cursor. Returns the position of the first message that it has not acknowledged. If
    /// a queue cannot be read, this is the start of the log.
    fn first_held(&self, queues: &Queues, start: Position) -> Result<Option<Position>> {
        // Copied, because looking up positions may read files and must not hold the lock.
        let state = {
            let mut state = self.state();
            self.save(&mut state)?;
            state.clone()
        };
        let first = |queue: &Arc<ConsumeQueue>| {
            let floor = match state.queues.get(&queue.id()) {
                Some(progress) => progress.floor(),
                None if state.fixed_queues => return None,
                None => 0,
            };
            queue.position_from(QueueOffset::new(floor)).unwrap_or(Some(start))
        };
        Ok(queues.of_topic(&self.topic).iter().filter_map(first).min())
    }
}
