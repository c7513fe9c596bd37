//! Serialization of paths in reports. Reports are JSON or text for people, so invalid UTF-8 is
//! replaced instead of causing an error.

use std::path::{Path, PathBuf};

use serde::{Serialize, Serializer};

/// Serializes a path as text.
pub fn path_text<S: Serializer>(path: &Path, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&path.display())
}

/// Like [`path_text`], for an optional path.
pub(crate) fn optional_path_text<S: Serializer>(
    path: &Option<PathBuf>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    path.as_ref().map(|path| path.to_string_lossy()).serialize(serializer)
}

/// Serializes paths as a sequence of texts.
pub fn path_texts<S: Serializer>(paths: &[PathBuf], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(paths.iter().map(|path| path.to_string_lossy()))
}
