//! The journal of all cursors: loading it when a store is opened, reading and repairing it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog_engine::Engine;
use spanlog_engine::consume_queue::Queues;
use spanlog_engine::disk::Disk;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::layout::{CURSORS, is_unreadable, private_dir, with_remedy};

use crate::cursor::entry::{Entry, Key};
use crate::cursor::state::{CursorState, decode_lost, decode_progress, decode_settings};
use crate::journal::{Journal, Values, salvage};

/// Maximum number of pending messages of all cursors together, so that a crafted file cannot use up
/// the memory.
const MAX_PENDING_OF_ALL: usize = 1 << 24;

/// The cursors of a store that is being opened. They become its [`Cursors`](super::Cursors).
#[derive(Debug)]
pub struct SavedCursors {
    /// The journal, or the reason why it cannot be used.
    pub(super) journal: Result<Arc<Journal>>,
    pub(super) entries: BTreeMap<Key, Arc<Entry>>,
}

impl SavedCursors {
    /// Loads the cursors. Truncates them to the ends of their queues, before new messages are
    /// stored there. If the end of the log may be offline, no messages are stored, and the cursors
    /// are not changed.
    pub fn recover(engine: &Engine) -> Result<Self> {
        let path = journal_path(&engine.root);
        if engine.options.read_only {
            let error = Error::new(ErrorKind::Invalid, "the store was opened read-only");
            return Ok(Self::unusable(error.at(&path)));
        }
        let saved = match Self::load(&engine.disk, &path) {
            Ok(saved) => saved,
            // The store can still be opened, but not its cursors.
            Err(error)
                if error.kind() == ErrorKind::Corrupt || is_unreadable(&*engine.disk, &path) =>
            {
                let error = with_remedy(error);
                log::warn!("cannot load the cursors: {error}");
                Self::unusable(error)
            }
            Err(error) => return Err(error),
        };
        if let Ok(journal) = &saved.journal
            && engine.log.no_appends().is_none()
        {
            truncate(saved.entries.values(), journal, &engine.queues)?;
        }
        Ok(saved)
    }

    fn unusable(reason: Error) -> Self {
        Self { journal: Err(reason), entries: BTreeMap::new() }
    }

    fn load(disk: &Arc<dyn Disk>, path: &Path) -> Result<Self> {
        let journal = Arc::new(Journal::open(Arc::clone(disk), path)?);
        let cursors = decode_cursors(&journal.values()).map_err(|error| error.at(path))?;
        let mut entries = BTreeMap::new();
        for ((topic, name), state) in cursors {
            let entry = Entry::new(Arc::clone(&journal), &topic, &name, state);
            entries.insert(entry.key(), Arc::new(entry));
        }
        Ok(Self { journal: Ok(journal), entries })
    }
}

/// Truncates the progress of the cursors to the ends of their queues, durably. Offsets lost in a
/// power loss are assigned to new messages, which must be delivered.
pub(super) fn truncate<'a>(
    entries: impl Iterator<Item = &'a Arc<Entry>>,
    journal: &Journal,
    queues: &Queues,
) -> Result<()> {
    let mut is_changed = false;
    for entry in entries {
        let mut state = entry.state();
        for (&id, progress) in &mut state.queues {
            let end = queues.find(&entry.topic, id).map_or(0, |queue| queue.bounds().max.get());
            if progress.truncate(end) {
                is_changed = true;
                log::warn!(
                    "cursor {} of topic {}: truncated its progress to the end of queue {id}",
                    entry.name,
                    entry.topic
                );
            }
        }
        entry.save(&mut state)?;
    }
    if is_changed { journal.flush() } else { Ok(()) }
}

/// Returns the path of the journal in the store at `root`.
pub fn journal_path(root: &Path) -> PathBuf {
    private_dir(root).join(CURSORS)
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
/// sorted before its queues, and a queue before its lost messages.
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
    if let Some(queue) = queue.strip_suffix("/lost") {
        state.queues.entry(queue.parse().ok()?).or_default().lost.offsets = decode_lost(value)?;
        return Some(0);
    }
    let progress = decode_progress(value)?;
    let pending = progress.pending().len();
    state.queues.insert(queue.parse().ok()?, progress);
    Some(pending)
}
