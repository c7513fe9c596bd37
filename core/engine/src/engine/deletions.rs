//! Deleting the messages of a topic: the log is flushed, the end of each queue is saved, and the
//! queues hide their messages below it.
//!
//! The file has the format of the offset table. The engine cannot rebuild it from the log.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::base::offsets::QueueOffset;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::files::{DELETIONS, private_dir, with_remedy};
use crate::index::checkpoint::OffsetTable;
use crate::log::LogState;
use crate::options::OnDamage;

/// Decodes the file at `path`.
pub fn decode_deletions(bytes: &[u8], path: &Path) -> Result<OffsetTable> {
    let text = "the list of deleted topics is corrupt";
    let corrupt = || Error::new(ErrorKind::Corrupt, text).at(path).with_offset(0);
    OffsetTable::decode(bytes).ok_or_else(corrupt)
}

impl Engine {
    /// Hides exactly the messages below these offsets, durably. Requires: they are durable, and no
    /// other thread deletes a topic.
    pub fn set_deletions(&self, mut ends: BTreeMap<(String, u32), u64>) -> Result<()> {
        for ((topic, id), end) in &mut ends {
            // Later messages must not count as deleted, even if the log was truncated.
            *end = self.queues.find(topic, *id).map_or(0, |queue| queue.next()).min(*end);
        }
        ends.retain(|_, end| *end > 0);
        if ends != self.queues.deletions() {
            self.save_deletions(&ends)?;
            self.queues.set_deletions(&ends);
        }
        Ok(())
    }

    fn save_deletions(&self, ends: &BTreeMap<(String, u32), u64>) -> Result<()> {
        let ends = ends.iter().map(|(key, &end)| (key.clone(), QueueOffset::new(end))).collect();
        let bytes = OffsetTable::of_ends(self.log.appended(), &ends).encode();
        self.disk.replace(&self.deletions_path(), &bytes)
    }

    /// Loads the deletions of a store that is being opened, and limits them to the ends of the
    /// queues before anything is appended.
    pub(crate) fn recover_deletions(&self) -> Result<()> {
        let exists = self.load_deletions(&mut None)?;
        if !exists || self.options.read_only || self.log.status.is(LogState::EndMissing) {
            return Ok(());
        }
        // The process that replaced the file may have been killed before its name was durable.
        self.disk.sync_dir(&private_dir(&self.root))?;
        self.directories.write_with_reserve(|| self.set_deletions(self.queues.deletions()))
    }

    /// Loads the deletions unless the file still has the content `known`, which this updates.
    /// Returns true if they have changed.
    pub(crate) fn load_deletions(&self, known: &mut Option<Vec<u8>>) -> Result<bool> {
        let path = self.deletions_path();
        let bytes = self.disk.read(&path)?.filter(|bytes| known.as_ref() != Some(bytes));
        let Some(bytes) = bytes else { return Ok(false) };
        let before = self.queues.deletions();
        match decode_deletions(&bytes, &path) {
            Ok(table) => {
                let ends = table.queues.into_iter().map(|(key, bounds)| (key, bounds.max.get()));
                self.queues.set_deletions(&ends.collect());
            }
            Err(error) if self.options.on_damage == OnDamage::Refuse => return Err(error),
            Err(error) => log::warn!("{}", with_remedy(error)),
        }
        *known = Some(bytes);
        Ok(self.queues.deletions() != before)
    }

    fn deletions_path(&self) -> PathBuf {
        private_dir(&self.root).join(DELETIONS)
    }
}
