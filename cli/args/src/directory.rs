//! The value of `--directory`: a segment directory with an optional role and thresholds.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::builder::{OsStringValueParser, TypedValueParser};
use spanlog::Result;
use spanlog::config::{DirectoryOptions, Role, Thresholds};
use spanlog::internal::disk::OsDisk;

/// Returns a parser that accepts valid directories.
pub fn parser() -> impl TypedValueParser<Value = OsString> {
    let is_valid = |text: &OsString| DirectoryOptions::parse(text, Thresholds::default());
    OsStringValueParser::new().try_map(move |text| is_valid(&text).map(|_| text))
}

/// Returns the options of directories. Missing thresholds are those of the store.
pub fn options(texts: &[OsString], store: Thresholds) -> Result<Vec<DirectoryOptions>> {
    texts.iter().map(|text| DirectoryOptions::parse(text, store)).collect()
}

/// The paths that did not exist before a store or queue was opened. They may be mistyped.
pub struct NewPaths {
    root: Option<PathBuf>,
    directories: Vec<PathBuf>,
}

impl NewPaths {
    /// Looks for the root and the directories.
    pub fn find(root: &Path, lists: &[DirectoryOptions]) -> Self {
        // The last two are those of a broker.
        let exists =
            [".spanlog", "commitlog", "checkpoint"].iter().any(|name| root.join(name).exists());
        let mut directories = Vec::new();
        for list in lists {
            // Opening reports an invalid list.
            let entries = list.split(&Path::exists).unwrap_or_default();
            directories.extend(entries.into_iter().map(|entry| entry.path));
        }
        directories.retain(|path| !path.exists());
        Self { root: (!exists).then(|| root.to_owned()), directories }
    }

    /// Warns of what the opening has created. `command` creates such a `noun` on purpose.
    pub fn warn(self, noun: &str, command: &str) {
        if let Some(root) = self.root {
            let root = root.display();
            log::warn!("created a new {noun} at {root} (`{command}` does so without a warning)");
        }
        for path in self.directories.iter().filter(|path| path.exists()) {
            log::warn!("created a new directory at {}", path.display());
        }
    }
}

/// Under `sudo`, gives the new directories in `lists` to the user who owns the store at `root`.
/// The store itself has only the rights of that user, who cannot write to a new disk.
pub fn grant(root: &Path, lists: &[DirectoryOptions]) -> Result<()> {
    let disk = OsDisk::for_store(root)?;
    for list in lists {
        for directory in list.split(&Path::exists)? {
            if matches!(directory.role, None | Some(Role::ReadWrite | Role::Cold)) {
                disk.grant_dir(&directory.path)?;
            }
        }
    }
    Ok(())
}
