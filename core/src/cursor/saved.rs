//! Loading the cursors from the journal.

use std::collections::BTreeMap;
use std::ops::Bound::Included;
use std::sync::Arc;

use spanlog_engine::Engine;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::with_remedy;
use spanlog_engine::index::consume_queue::Queues;
use spanlog_engine::log::LogState;
use spanlog_engine::read::MOVED_TOPIC;
use spanlog_engine::record::check_topic;

use crate::cursor::entry::{Entries, Entry};
use crate::cursor::name::{check_name, dead_letter_topic};
use crate::cursor::pages::{
    check_pages, decode_head, decode_lost, decode_moved, decode_page, decode_samples,
};
use crate::cursor::state::{CursorState, decode_settings};
use crate::cursor::time::CursorTime;
use crate::journal::{CURSORS, Journal, Values, journal_path};

/// Maximum number of pending messages in the heads of all queues together, so that a crafted file
/// cannot use up the memory. Pages need no limit, because each has few messages.
const MAX_PENDING_OF_ALL: usize = 1 << 24;

/// The cursors of a store that is being opened. They become its [`Cursors`](super::Cursors).
#[derive(Debug)]
pub struct SavedCursors {
    pub(super) journal: Arc<Journal>,
    /// The reason why the cursors cannot be used.
    pub(super) failure: Option<Error>,
    pub(super) entries: Entries,
}

impl SavedCursors {
    /// Loads the cursors. Truncates them to the ends of their queues, before new messages are
    /// stored there. If the end of the log may be offline, no messages are stored, and the cursors
    /// are not changed. Neither are those of a node that has yet to learn what is acknowledged.
    pub fn recover(engine: &Engine, journal: &Arc<Journal>) -> Result<Self> {
        if engine.options().read_only {
            let error = Error::new(ErrorKind::Invalid, "the store was opened read-only");
            return Ok(Self::unusable(journal, error.at(&journal_path(engine.root()))));
        }
        // Otherwise the store can still be opened, but not its cursors.
        let saved = match load_entries(engine, journal) {
            Ok(entries) => Self { journal: Arc::clone(journal), failure: None, entries },
            Err(error) => {
                log::warn!("cannot load the cursors: {error}");
                Self::unusable(journal, error)
            }
        };
        if !engine.log().status().is(LogState::EndMissing) && !engine.log().acks().are_required() {
            truncate(saved.entries.values(), journal, engine.queues())?;
        }
        Ok(saved)
    }

    fn unusable(journal: &Arc<Journal>, reason: Error) -> Self {
        Self { journal: Arc::clone(journal), failure: Some(reason), entries: BTreeMap::new() }
    }
}

/// Like [`read_cursors`], with a new entry for each.
pub(super) fn load_entries(engine: &Engine, journal: &Arc<Journal>) -> Result<Entries> {
    let mut entries = BTreeMap::new();
    for ((topic, name), state) in read_cursors(engine, journal)? {
        let entry = Entry::new(Arc::clone(journal), &topic, &name, state);
        entries.insert(entry.key(), Arc::new(entry));
    }
    Ok(entries)
}

/// Truncates the progress of the cursors to the ends of their queues, durably. Offsets lost in a
/// power loss are assigned to new messages, which must be delivered.
pub(super) fn truncate<'a>(
    entries: impl Iterator<Item = &'a Arc<Entry>>,
    journal: &Journal,
    queues: &Queues,
) -> Result<()> {
    let mut is_changed = false;
    let copies_end = queues.find(MOVED_TOPIC, 0).map_or(0, |queue| queue.bounds().max.get());
    for entry in entries {
        let mut state = entry.state();
        for (&id, progress) in state.queues.iter_mut() {
            let end = queues.find(&entry.topic, id).map_or(0, |queue| queue.bounds().max.get());
            is_changed |= progress.moved.truncate(copies_end);
            if progress.truncate(end.max(progress.moved.end())) {
                is_changed = true;
                log::warn!(
                    "cursor {} of topic {}: truncated its progress to the end of queue {id}",
                    entry.name,
                    entry.topic
                );
            }
        }
        is_changed |= state.moved_letters.truncate(copies_end);
        entry.save(&mut state)?;
        let letters = queues.find(&dead_letter_topic(&entry.name), 0);
        let end =
            letters.map_or(0, |queue| queue.bounds().max.get()).max(state.moved_letters.end());
        if end < state.dead_from || state.sent_after(end).is_some() {
            is_changed = true;
            entry.truncate_letters(&mut state, end)?;
        }
    }
    if is_changed { journal.flush() } else { Ok(()) }
}

/// Returns the cursors in the journal by topic and name.
///
/// # Errors
/// `Corrupt` if their values are invalid, or any error of [`Journal::read`].
pub(super) fn read_cursors(
    engine: &Engine,
    journal: &Journal,
) -> Result<BTreeMap<(String, String), CursorState>> {
    journal
        .read(decode_cursors)?
        .map_err(|error| with_remedy(error.at(&journal_path(engine.root()))))
}

/// Decodes the cursors among the values of the journal.
pub fn decode_cursors(values: &Values) -> Result<BTreeMap<(String, String), CursorState>> {
    let corrupt = |text| Error::new(ErrorKind::Corrupt, text);
    let mut cursors = BTreeMap::new();
    let mut pending = 0;
    for (key, value) in values.entries_from(Included(CURSORS)) {
        let count = decode_value(&mut cursors, key, value);
        pending += count.ok_or_else(|| corrupt(format!("invalid progress of cursor {key:?}")))?;
        if pending > MAX_PENDING_OF_ALL {
            return Err(corrupt("the cursors have too many pending messages".to_owned()));
        }
    }
    for state in cursors.values_mut() {
        state.queues.values_mut().for_each(check_pages);
        if state.queues.values().any(|progress| !progress.dead().is_empty()) {
            state.letters_due_ms = Some(0);
        }
    }
    Ok(cursors)
}

/// Decodes one value, and returns its number of pending messages if it is a head. The settings of a
/// cursor are sorted before its queues, and a queue's head before its other values.
pub fn decode_value(
    cursors: &mut BTreeMap<(String, String), CursorState>,
    key: &str,
    value: &[u8],
) -> Option<usize> {
    let (topic, rest) = key.split_once('/')?;
    check_topic(topic).and_then(|()| check_name(rest.split('/').next().unwrap_or(rest))).ok()?;
    let Some((name, queue)) = rest.split_once('/') else {
        cursors.insert((topic.to_owned(), rest.to_owned()), decode_settings(value)?);
        return Some(0);
    };
    let state = cursors.entry((topic.to_owned(), name.to_owned())).or_default();
    if let Some((queue, end)) = queue.split_once("/moved/") {
        let moved = match queue {
            "dead" => &mut state.moved_letters,
            _ => &mut state.queues.entry(queue.parse().ok()?).or_default().moved,
        };
        return decode_moved(moved, end.parse().ok()?, value).map(|()| 0);
    }
    if let Some(queue) = queue.strip_suffix("/lost") {
        state.queues.entry(queue.parse().ok()?).or_default().lost.offsets = decode_lost(value)?;
        return Some(0);
    }
    if let Some(queue) = queue.strip_suffix("/samples") {
        let progress = state.queues.entry(queue.parse().ok()?).or_default();
        return decode_samples(progress, value).map(|()| 0);
    }
    if let Some((queue, page)) = queue.split_once('/') {
        let progress = state.queues.entry(queue.parse().ok()?).or_default();
        return decode_page(progress, page.parse().ok()?, value).map(|()| 0);
    }
    if queue == "time" {
        state.time = CursorTime::decode(value)?;
        return Some(0);
    }
    let progress = decode_head(value)?;
    let pending = progress.pending().len();
    state.queues.insert(queue.parse().ok()?, progress);
    Some(pending)
}
