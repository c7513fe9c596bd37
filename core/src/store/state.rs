//! The state of the host, which retention never deletes.

use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::journal::TABLE;
use crate::store::LocalStore;

/// Maximum length of a key, in bytes.
const MAX_KEY_BYTES: usize = 1024;

impl LocalStore {
    pub(crate) fn set_state(&self, key: &str, value: Option<&[u8]>) -> Result<()> {
        if !(1..=MAX_KEY_BYTES).contains(&key.len()) || key.contains('\0') {
            return Err(Error::new(ErrorKind::Invalid, "invalid key"));
        }
        self.journal.update(|_| Ok(vec![(format!("{TABLE}{key}"), value.map(Vec::from))]))?;
        self.journal.complete(true)
    }

    pub(crate) fn state(&self, key: &str) -> Result<Option<Vec<u8>>> {
        self.journal.read(|values| values.get(&format!("{TABLE}{key}")).cloned())
    }

    pub(crate) fn state_keys(&self, prefix: &str) -> Result<Vec<String>> {
        let prefix = format!("{TABLE}{prefix}");
        self.journal.read(|values| {
            let rest = values.range(prefix.clone()..).map(|(key, _)| key);
            let keys = rest.take_while(|key| key.starts_with(&prefix));
            keys.map(|key| key[TABLE.len()..].to_owned()).collect()
        })
    }
}
