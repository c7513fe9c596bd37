//! The state of the host, which retention never deletes.

use std::ops::Bound;

use spanlog_engine::error::Result;

use crate::store::LocalStore;

impl LocalStore {
    pub(crate) fn set_state(&self, key: &str, value: Option<&[u8]>) -> Result<()> {
        let journal = self.state.lock().set(&self.engine, key, value)?;
        journal.flush()
    }

    pub(crate) fn state(&self, key: &str) -> Result<Option<Vec<u8>>> {
        self.state.lock().read(&self.engine, |values| values.get(key).cloned())
    }

    pub(crate) fn state_keys(&self, prefix: &str) -> Result<Vec<String>> {
        self.state.lock().read(&self.engine, |values| {
            let rest = values.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
            rest.map(|(key, _)| key.clone()).take_while(|key| key.starts_with(prefix)).collect()
        })
    }

    /// Replaces the state with that of `source`.
    pub(crate) fn copy_state_from(&self, source: &Self) -> Result<()> {
        let values = source.state.lock().read(&source.engine, Clone::clone)?;
        self.state.lock().replace(&self.engine, values)
    }

    /// Deletes the topics that `source` has deleted. Requires: this store has all messages of
    /// `source` durably.
    pub(crate) fn copy_deletions_from(&self, source: &Self) -> Result<()> {
        let _deleting = self.state.lock();
        self.engine.add_deletions(source.engine.queues.deletions())
    }
}
