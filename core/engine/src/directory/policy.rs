//! The saved options of a store or record queue: the file `.spanlog/policy` in its root.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::base::crc::checksum;
use crate::directory::History;
use crate::disk::Disk;
use crate::error::{Error, ErrorKind, Result};
use crate::files::{POLICY, private_dir};
use crate::options::{OptionScope, Role, Setting, Table, Thresholds, split_parts};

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
    /// Who has given which values for them.
    pub(super) history: History,
    /// The roles with which openings have last given directories, by [`path_key`].
    pub(super) given_roles: BTreeMap<u32, Role>,
    /// The thresholds that directories have instead of the store's, by id.
    pub(super) thresholds: BTreeMap<u64, String>,
}

/// Returns the path of the policy of the store or queue at `root`.
pub(super) fn policy_path(root: &Path) -> PathBuf {
    private_dir(root).join(POLICY)
}

/// Returns what stands for a path in the file, which cannot contain all bytes of paths.
fn path_key(path: &Path) -> u32 {
    checksum(path.as_os_str().as_encoded_bytes())
}

fn corrupt_error(path: &Path) -> Error {
    Error::new(ErrorKind::Corrupt, "the saved options are corrupt").at(path)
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
        let Some((header, lines)) = split_header(&bytes) else { return Err(corrupt_error(&path)) };
        let policy = match Self::decode(lines) {
            Some(policy) if header == HEADER && policy.has_only_options_of::<T>() => policy,
            _ => {
                let text = "a newer version of spanlog saved the options";
                return Err(Error::new(ErrorKind::Version, text).at(&path));
            }
        };
        T::default().with_settings(&policy.settings).map_err(|_| corrupt_error(&path))?;
        Ok(Some(policy))
    }

    /// Returns true if all settings are saved options of the table `T`.
    fn has_only_options_of<T: Table>(&self) -> bool {
        self.settings.iter().all(|(name, _)| {
            T::OPTIONS.iter().any(|option| option.name == name && option.scope.is_saved())
        })
    }

    /// Reads the policy of a store or queue without checking its options. The result is empty if
    /// the file is missing or invalid, which [`Policy::read`] reports.
    pub(super) fn read_unchecked(disk: &dyn Disk, root: &Path) -> Result<Self> {
        let bytes = disk.read(&policy_path(root))?.unwrap_or_default();
        let Some((HEADER, lines)) = split_header(&bytes) else { return Ok(Self::default()) };
        Ok(Self::decode(lines).unwrap_or_default())
    }

    /// Returns true if the bytes of the file match their checksum.
    #[must_use]
    pub fn is_intact(bytes: &[u8]) -> bool {
        split_header(bytes).is_some()
    }

    /// Returns `options` with the saved values in place of those that are not given.
    pub fn complete<T: Table>(&self, options: &T) -> Result<T> {
        let given = options.given_settings(OptionScope::is_saved);
        let defaults = T::default().settings(OptionScope::is_saved);
        options.with_settings(&defaults)?.with_settings(&self.settings)?.with_settings(&given)
    }

    /// Returns `options` for an opening. A value that an opening gave before does not count as
    /// given if an operator has changed the option since, or if it is the saved one anyway.
    #[must_use]
    pub fn without_repeated<T: Table>(&self, options: &T) -> T {
        let saved = split_parts(&self.settings);
        let mut new = options.clone();
        for part in split_parts(&options.given_settings(OptionScope::is_saved)) {
            let key = &part.0;
            let is_saved = saved.contains(&part) && self.history.was_given(&part);
            let is_repeated = is_saved || self.history.is_overruled(&part);
            if is_repeated && !options.marks().is_required(key) {
                new.marks_mut().mark(key, false);
            }
        }
        new
    }

    /// Remembers that an opening has given the directory of the store at a canonical path.
    pub(super) fn remember_directory(&mut self, path: &Path, role: Option<Role>) {
        let known = self.given_roles.entry(path_key(path)).or_default();
        *known = role.unwrap_or(*known);
    }

    /// Returns the role with which an opening last gave a directory, if any has given it. It may
    /// have been removed since.
    pub(super) fn given_role(&self, path: &Path) -> Option<Role> {
        self.given_roles.get(&path_key(path)).copied()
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
        let mut changes = Vec::new();
        for (name, value) in &new.settings {
            if let Some((_, old)) = self.settings.iter().find(|(known, _)| known == name)
                && old != value
            {
                changes.push(OptionChange {
                    name: name.clone(),
                    old: old.clone(),
                    new: value.clone(),
                    needs_reopen: false,
                });
            }
        }
        changes
    }

    /// Returns the contents of the file (`FORMAT.md`, section 7).
    pub(super) fn encode(&self) -> String {
        let mut text = format!("{HEADER}\n");
        text.extend(self.settings.iter().map(|(name, value)| format!("{name} {value}\n")));
        text += &self.history.encode();
        text.extend(self.given_roles.iter().map(|(key, role)| format!("path {key:08x} {role}\n")));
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
            } else if name == "path" {
                let (key, role) = value.split_once(' ')?;
                policy.given_roles.insert(u32::from_str_radix(key, 16).ok()?, role.parse().ok()?);
            } else if !policy.history.decode_line(name, value) {
                policy.settings.push((name.to_owned(), value.to_owned()));
            }
        }
        Some(policy)
    }
}

/// Returns the first line of the file and those before the last, if that contains their checksum.
fn split_header(bytes: &[u8]) -> Option<(&str, &str)> {
    let text = str::from_utf8(bytes).ok()?;
    let (content, sum) = text.strip_suffix('\n')?.rsplit_once("checksum ")?;
    if u32::from_str_radix(sum, 16).ok()? != checksum(content.as_bytes()) {
        return None;
    }
    content.split_once('\n')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemDisk;
    use crate::options::{Options, Origin};

    fn read(text: &str) -> Result<Option<Policy>> {
        let disk = MemDisk::new();
        disk.make_dir(&private_dir(Path::new("/a"))).unwrap();
        disk.replace(&policy_path(Path::new("/a")), text.as_bytes()).unwrap();
        Policy::read::<Options>(&disk, Path::new("/a"))
    }

    #[test]
    fn only_a_whole_file_with_known_options_is_accepted() {
        let settings = Options::new().settings(OptionScope::is_saved);
        let thresholds = [(3, "force:0.8".into())].into();
        let mut policy = Policy { settings, thresholds, ..Policy::default() };
        let given = ["1h", "2h"].map(|value| ("retention".into(), value.into()));
        policy.history.record(Origin::Opening, &given, &[]);
        policy.history.record(Origin::Configuration, &given, &[]);
        policy.remember_directory(Path::new("/b"), Some(Role::Retiring));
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
