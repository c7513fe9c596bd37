//! The error state of a store that can no longer guarantee durability.

use std::sync::{Arc, OnceLock};

use crate::error::{Error, ErrorKind, Result};

/// Set once, by a failed flush or by a panic of a background thread. All later appends and flushes
/// fail with its cause. Reads continue. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Poison(Arc<OnceLock<String>>);

impl Poison {
    /// Refuses all appends and flushes from now on, because of `cause`.
    pub fn set(&self, cause: &str) {
        // Only the first cause is kept: later ones follow from it.
        if self.0.set(cause.to_owned()).is_ok() {
            log::error!("the store no longer accepts appends: {cause}");
        }
    }

    /// Returns the first cause, if the state is set.
    #[must_use]
    pub fn cause(&self) -> Option<&str> {
        self.0.get().map(String::as_str)
    }

    /// Fails if the state is set.
    ///
    /// # Errors
    /// `Poisoned` with the first cause.
    #[inline]
    pub fn check(&self) -> Result<()> {
        match self.cause() {
            None => Ok(()),
            Some(cause) => Err(Error::new(ErrorKind::Poisoned, cause)),
        }
    }
}
