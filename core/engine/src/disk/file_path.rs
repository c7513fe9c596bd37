//! The path by which errors name an open file.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// The path of an open file. It changes at most once, when a new file gets its name.
#[derive(Debug)]
pub(super) struct FilePath {
    /// The file, or its directory while it has no name.
    initial: PathBuf,
    linked: OnceLock<PathBuf>,
}

impl FilePath {
    pub(super) fn new(initial: PathBuf) -> Self {
        Self { initial, linked: OnceLock::new() }
    }

    /// Returns the current path.
    pub(super) fn get(&self) -> &Path {
        self.linked.get().unwrap_or(&self.initial)
    }

    /// Records the name that a new file has received.
    pub(super) fn set_linked(&self, path: &Path) {
        self.linked.get_or_init(|| path.to_owned());
    }
}
