//! Asks the indexes whether the log has had a record. This decides between files that claim the
//! same part of the log (`docs/design/damage.md`).

use std::collections::BTreeMap;

use crate::disk::ok_unless_exhausted;
use crate::error::Result;
use crate::index::consume_queue::{EntryFiles, IndexEntry, Queues};
use crate::index::key_index::KeyIndex;
use crate::record::MessageView;

/// Whether a record is the one that the log has had at its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Membership {
    /// An index has another record in its place.
    Refuted,
    /// No index has that place, or they disagree.
    Unknown,
    /// Its queue has its entry. A record that a crash has cut off can have the same one.
    Likely,
    /// The key index has its unique id.
    Proven,
}

/// The index files of a store, which need not be recovered. A bad file counts as a missing one.
#[derive(Debug)]
pub(crate) struct Indexes<'a> {
    queues: &'a Queues,
    keys: &'a KeyIndex,
    opened: BTreeMap<(String, u32), Option<EntryFiles>>,
}

impl<'a> Indexes<'a> {
    pub(crate) fn new(queues: &'a Queues, keys: &'a KeyIndex) -> Self {
        Self { queues, keys, opened: BTreeMap::new() }
    }

    /// Compares a valid record with both indexes. Fails only if the process lacks resources.
    pub(crate) fn membership(&mut self, view: &MessageView<'_>) -> Result<Membership> {
        let has_entry = self.entry_of(view)?.map(|entry| entry.describes(view));
        let has_keys = ok_unless_exhausted(self.keys.describes(view))?.flatten();
        Ok(match (has_entry, has_keys) {
            (Some(false), Some(true)) => Membership::Unknown,
            (Some(false), _) | (_, Some(false)) => Membership::Refuted,
            (_, Some(true)) if view.unique_id().is_some() => Membership::Proven,
            (Some(true), _) => Membership::Likely,
            (None, _) => Membership::Unknown,
        })
    }

    /// Returns the entry at the queue offset of a record, if that refers to any record.
    fn entry_of(&mut self, view: &MessageView<'_>) -> Result<Option<IndexEntry>> {
        if !view.has_index_entry() {
            return Ok(None);
        }
        let name = (view.topic().to_owned(), view.queue());
        if !self.opened.contains_key(&name) {
            let files = ok_unless_exhausted(self.queues.open_files(&name.0, name.1))?;
            self.opened.insert(name.clone(), files);
        }
        let Some(files) = &self.opened[&name] else { return Ok(None) };
        let offset = view.queue_offset().get();
        if offset >= files.covered().1 {
            return Ok(None);
        }
        let entry = ok_unless_exhausted(files.get(offset))?.flatten();
        Ok(entry.filter(|entry| !entry.is_filler() && !entry.is_placeholder()))
    }
}
