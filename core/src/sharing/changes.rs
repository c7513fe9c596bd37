//! The options that a client of a shared store gives, on their way to the owner.

use std::path::{self, Path};

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use spanlog_engine::directory::read_registry;
use spanlog_engine::disk::{Disk, OsDisk};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::options::{DirectoryOptions, OptionScope, Setting, Table};

use crate::options::Options;

/// Returns the options with which a client takes over the store at `root`. They change
/// nothing: those that it gave took effect when it joined.
///
/// # Errors
/// `Invalid` if the store no longer exists, or any error of reading its registry.
pub fn takeover_options(disk: &dyn Disk, root: &Path, options: &Options) -> Result<Options> {
    if read_registry(disk, root)?.is_none() {
        return Err(Error::new(ErrorKind::Invalid, "the store was deleted").at(root));
    }
    Ok(options.without_changes())
}

/// Options of which only the given values and the directories are sent.
pub struct SentOptions(pub Options);

impl SentOptions {
    /// Prepares the given options whose scope is `selected`. Paths are made absolute, because the
    /// owner has another working directory.
    pub fn new(options: &Options, selected: fn(OptionScope) -> bool) -> Result<Self> {
        let mut sent = Options::from_settings(&options.given_settings(selected))?;
        let exists = |path: &Path| OsDisk::new().stat(path).is_ok_and(|stat| stat.is_some());
        for list in options.directory_list() {
            for mut directory in list.split(&exists)? {
                let path = path::absolute(&directory.path).map_err(|error| {
                    let text = format!("invalid directory path: {error}");
                    Error::new(ErrorKind::Invalid, text).at(&directory.path)
                })?;
                directory.path = path;
                sent.directories_mut().push(directory);
            }
        }
        Ok(Self(sent))
    }

    /// Returns true if nothing is given.
    pub fn is_empty(&self) -> bool {
        self.0.directory_list().is_empty() && self.0.given_settings(|_| true).is_empty()
    }
}

impl Serialize for SentOptions {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        (self.0.given_settings(|_| true), self.0.directory_list()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SentOptions {
    fn deserialize<D: Deserializer<'de>>(from: D) -> std::result::Result<Self, D::Error> {
        let (settings, directories) = <(Vec<Setting>, Vec<DirectoryOptions>)>::deserialize(from)?;
        let mut options = Options::from_settings(&settings).map_err(D::Error::custom)?;
        for directory in directories {
            options.directories_mut().push(directory);
        }
        Ok(Self(options))
    }
}
