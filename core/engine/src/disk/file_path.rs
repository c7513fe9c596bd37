//! The path by which errors name an open file.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// The path of an open file. It changes at most once, when a new file gets its name. Clones see
/// that change.
#[derive(Clone, Debug)]
pub(super) struct FilePath {
    /// The file, or its directory while it has no name.
    initial: Arc<Path>,
    /// `None` if the file had a name when it was opened.
    linked: Option<Arc<OnceLock<PathBuf>>>,
}

impl FilePath {
    pub(super) fn new(initial: &Path, is_named: bool) -> Self {
        let linked = if is_named { None } else { Some(Arc::default()) };
        Self { initial: initial.into(), linked }
    }

    /// Returns the current path.
    pub(super) fn get(&self) -> &Path {
        match self.linked.as_deref().and_then(OnceLock::get) {
            Some(linked) => linked,
            None => &self.initial,
        }
    }

    /// Records the name that a new file has received.
    pub(super) fn set_linked(&self, path: &Path) {
        if let Some(linked) = &self.linked {
            linked.get_or_init(|| path.to_owned());
        }
    }
}
