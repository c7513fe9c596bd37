//! The saved options of a store or record queue: the file `.spanlog/policy` in its root.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::base::crc::checksum;
use crate::disk::Disk;
use crate::error::{Error, ErrorKind, Result};
use crate::layout::{POLICY, private_dir};
use crate::options::{OptionScope, Setting, Table, Thresholds};

/// The first line of the file.
const HEADER: &str = "spanlog policy 1";

/// A change of a saved option, or of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OptionChange {
    /// Name of the option, or `directory` and a path.
    pub name: String,
    /// The value before the change.
    pub old: String,
    /// The value after the change.
    pub new: String,
    /// True if the new value is saved, but takes effect only when the files are opened again.
    pub needs_reopen: bool,
}

impl std::fmt::Display for OptionChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let when = if self.needs_reopen { " (from the next opening on)" } else { "" };
        write!(f, "{} changed from {} to {}{when}", self.name, self.old, self.new)
    }
}

/// The contents of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// The values of the saved options. All are listed, so that a later release with other defaults
    /// changes no existing store.
    pub settings: Vec<Setting>,
    /// The values that openings have last given, by name.
    pub(super) given: BTreeMap<String, String>,
    /// The thresholds that directories have instead of the store's, by id.
    pub(super) thresholds: BTreeMap<u64, String>,
}

/// Returns the path of the policy of the store or queue at `root`.
pub(super) fn policy_path(root: &Path) -> PathBuf {
    private_dir(root).join(POLICY)
}

impl Policy {
    /// Reads the policy at `root`, if there is one. `T` is its table of options.
    ///
    /// # Errors
    /// `Version` if a newer version of spanlog wrote the file: an unknown option might protect
    /// messages. `Corrupt` if it is invalid.
    pub fn read<T: Table>(disk: &dyn Disk, root: &Path) -> Result<Option<Self>> {
        let path = policy_path(root);
        let Some(bytes) = disk.read(&path)? else { return Ok(None) };
        let corrupt = || Error::new(ErrorKind::Corrupt, "the saved options are corrupt").at(&path);
        let content = str::from_utf8(&bytes).ok().and_then(checked_content).ok_or_else(corrupt)?;
        let (header, lines) = content.split_once('\n').ok_or_else(corrupt)?;
        let policy = Self::decode(lines).filter(|_| header == HEADER);
        let is_known = |(name, _): &Setting| {
            T::OPTIONS.iter().any(|option| option.name == name && option.scope.is_saved())
        };
        let Some(policy) = policy.filter(|policy| policy.settings.iter().all(is_known)) else {
            let text = "a newer version of spanlog saved the options";
            return Err(Error::new(ErrorKind::Version, text).at(&path));
        };
        T::default().with_settings(&policy.settings).map_err(|_| corrupt())?;
        Ok(Some(policy))
    }

    /// Returns true if the bytes of the file match their checksum.
    #[must_use]
    pub fn is_intact(bytes: &[u8]) -> bool {
        str::from_utf8(bytes).ok().and_then(checked_content).is_some()
    }

    /// Returns `options` with the saved values in place of those that are not given.
    pub fn complete<T: Table>(&self, options: &T) -> Result<T> {
        let given = options.given_settings(OptionScope::is_saved);
        let defaults = T::default().settings(OptionScope::is_saved);
        options.with_settings(&defaults)?.with_settings(&self.settings)?.with_settings(&given)
    }

    /// Returns `options` for an opening: a value that the last opening gave too does not count as
    /// given, because it may have been changed on purpose since.
    #[must_use]
    pub fn without_repeated<T: Table>(&self, options: &T) -> T {
        let mut new = options.clone();
        for (name, value) in options.given_settings(OptionScope::is_saved) {
            if self.given.get(&name) == Some(&value) {
                new.marks_mut().mark(&name, false);
            }
        }
        new
    }

    /// Remembers the values that an opening has given.
    pub(super) fn remember(&mut self, given: &[Setting]) {
        // This one says how the process opens the store, so it always applies.
        self.given.extend(given.iter().filter(|(name, _)| name != "shared").cloned());
    }

    /// Returns the thresholds of the directory `id`, given those of the store.
    pub(super) fn thresholds_of(&self, id: u64, mut thresholds: Thresholds) -> Thresholds {
        if let Some(text) = self.thresholds.get(&id) {
            thresholds.change(text).expect("checked when it was decoded or given");
        }
        thresholds
    }

    /// Returns the options that have other values in `new`.
    pub(super) fn changes_to(&self, new: &Self) -> Vec<OptionChange> {
        let change = |(name, value): &Setting| {
            let (_, old) = self.settings.iter().find(|(known, _)| known == name)?;
            (old != value).then(|| OptionChange {
                name: name.clone(),
                old: old.clone(),
                new: value.clone(),
                needs_reopen: false,
            })
        };
        new.settings.iter().filter_map(change).collect()
    }

    /// Returns the contents of the file (`FORMAT.md`, section 7).
    pub(super) fn encode(&self) -> String {
        let mut text = format!("{HEADER}\n");
        text.extend(self.settings.iter().map(|(name, value)| format!("{name} {value}\n")));
        text.extend(self.given.iter().map(|(name, value)| format!("given {name} {value}\n")));
        text.extend(self.thresholds.iter().map(|(id, parts)| format!("directory {id} {parts}\n")));
        let sum = checksum(text.as_bytes());
        format!("{text}checksum {sum:08x}\n")
    }

    fn decode(lines: &str) -> Option<Self> {
        let mut policy = Self::default();
        for line in lines.lines() {
            let (name, value) = line.split_once(' ')?;
            if name == "directory" {
                let (id, parts) = value.split_once(' ')?;
                Thresholds::default().change(parts)?;
                policy.thresholds.insert(id.parse().ok()?, parts.to_owned());
            } else if name == "given" {
                let (name, value) = value.split_once(' ')?;
                policy.given.insert(name.to_owned(), value.to_owned());
            } else {
                policy.settings.push((name.to_owned(), value.to_owned()));
            }
        }
        Some(policy)
    }
}

/// Returns the text before the last line, if that contains its checksum.
fn checked_content(text: &str) -> Option<&str> {
    let (content, sum) = text.strip_suffix('\n')?.rsplit_once("checksum ")?;
    (u32::from_str_radix(sum, 16).ok()? == checksum(content.as_bytes())).then_some(content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemDisk;
    use crate::options::Options;

    fn read(text: &str) -> Result<Option<Policy>> {
        let disk = MemDisk::new();
        disk.make_dir(&private_dir(Path::new("/a"))).unwrap();
        disk.replace(&policy_path(Path::new("/a")), text.as_bytes()).unwrap();
        Policy::read::<Options>(&disk, Path::new("/a"))
    }

    #[test]
    fn only_a_whole_file_with_known_options_is_accepted() {
        let settings = Options::new().settings(OptionScope::is_saved);
        let given = [("retention".into(), "1h".into())].into();
        let mut policy = Policy { settings, given, thresholds: [(3, "force:0.8".into())].into() };
        let text = policy.encode();
        assert_eq!(read(&text).unwrap().unwrap(), policy);
        let kind = |text: &str| read(text).unwrap_err().kind();
        assert_eq!(kind(&text.replace("retention 3d", "retention 3s")), ErrorKind::Corrupt);
        for len in 0..text.len() {
            assert_eq!(kind(&text[..len]), ErrorKind::Corrupt, "first {len} bytes");
        }
        // A crafted file must not turn on an option of one opening either.
        for name in ["legal_hold", "adopt"] {
            policy.settings = vec![(name.into(), "true".into())];
            assert_eq!(kind(&policy.encode()), ErrorKind::Version);
        }
    }
}
