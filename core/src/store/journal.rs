//! Copying the journal from one store to another.

use spanlog_engine::error::Result;

use crate::journal::Content;
use crate::store::LocalStore;

impl LocalStore {
    /// Returns a copy of the journal that is not ahead of the visible log.
    pub(crate) fn export_journal(&self) -> Result<Content> {
        loop {
            let content = self.journal.export()?;
            // The writing process may have overwritten the changes that belong to this view.
            if !content.is_late || !self.refresh()? {
                return Ok(content);
            }
        }
    }

    /// Replaces cursors and state, and deletes topics. Requires: this store has the records that
    /// the other one had after [`LocalStore::export_journal`].
    pub(crate) fn import_journal(&self, content: Content) -> Result<()> {
        self.journal.import(content)?;
        self.cursors.reload()?;
        // The other store may have been truncated.
        self.cursors.truncate()
    }
}
