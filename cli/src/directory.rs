//! The value of `--directory`: a segment directory with an optional role and thresholds.

use std::ffi::OsString;
use std::path::Path;

use clap::builder::{OsStringValueParser, TypedValueParser};
use spanlog::Result;
use spanlog::config::{DirectoryOptions, Role, Thresholds};
use spanlog::disk::OsDisk;

/// Returns a parser that accepts valid directories.
pub fn parser() -> impl TypedValueParser<Value = OsString> {
    let is_valid = |text: &OsString| DirectoryOptions::parse(text, Thresholds::default());
    OsStringValueParser::new().try_map(move |text| is_valid(&text).map(|_| text))
}

/// Returns the options of directories. Missing thresholds are those of the store.
pub fn options(texts: &[OsString], store: Thresholds) -> Result<Vec<DirectoryOptions>> {
    texts.iter().map(|text| DirectoryOptions::parse(text, store)).collect()
}

/// Under `sudo`, gives the new directories in `list` to the user who owns the store at `root`.
/// The store itself has only the rights of that user, who cannot write to a new disk.
pub fn grant(root: &Path, list: &DirectoryOptions) -> spanlog::Result<()> {
    let disk = OsDisk::for_store(root)?;
    for directory in list.split(&Path::exists)? {
        if matches!(directory.role, None | Some(Role::ReadWrite | Role::Cold)) {
            disk.grant_dir(&directory.path)?;
        }
    }
    Ok(())
}
