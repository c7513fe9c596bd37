//! The options of one directory, and lists of directories in one path as RocketMQ's configuration
//! has them.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::given::{Given, part_name};
use super::value::OptionKind;
use super::{Role, Thresholds};
use crate::error::{Error, ErrorKind, Result};

/// The setting that removes the thresholds of a directory, and its mark.
const INHERIT: &str = "inherit";

/// Marks thresholds of which only the named ones are given.
const PARTIAL: &str = "partial";

/// A directory for segment files, with its own options.
///
/// ```
/// use spanlog::config::{DirectoryOptions, Role};
/// let old = DirectoryOptions::new("/mnt/old").role(Role::Draining);
/// assert_eq!(old.role, Some(Role::Draining));
/// ```
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DirectoryOptions {
    /// Path of the directory. Relative paths, symbolic links and trailing slashes are resolved.
    /// It may be a list separated by `:` or `,`; a directory with these characters in its name
    /// must exist.
    pub path: PathBuf,
    /// How the directory is used: `read-write`, `cold`, `retiring`, `draining` or `read-only`.
    /// Default: its registered role, or `read-write` for a new directory.
    pub role: Option<Role>,
    /// Disk usage thresholds of this directory. They are saved. Default: as saved, or the store's
    /// `thresholds`.
    pub thresholds: Option<Thresholds>,
    /// The thresholds that were named. Public only for the syntax `..DirectoryOptions::new(path)`.
    #[doc(hidden)]
    pub given: Given,
}

impl DirectoryOptions {
    /// Creates the options of the directory at `path`, with its saved role and thresholds.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), role: None, thresholds: None, given: Given::default() }
    }

    /// Sets the field `role`.
    #[must_use]
    pub fn role(mut self, role: Role) -> Self {
        self.role = Some(role);
        self
    }

    /// Sets the field `thresholds`.
    #[must_use]
    pub fn thresholds(mut self, thresholds: Thresholds) -> Self {
        self.thresholds = Some(thresholds);
        self.given = Given::default();
        self
    }

    /// Checks that the path is not empty and the thresholds are in range.
    #[doc(hidden)]
    pub fn validate(&self) -> Result<()> {
        if self.path.as_os_str().is_empty() {
            return Err(Error::new(ErrorKind::Invalid, "the directory path is empty"));
        }
        match &self.thresholds {
            Some(thresholds) => thresholds.validate().map_err(|error| error.at(&self.path)),
            None => Ok(()),
        }
    }

    /// Parses `PATH` or `PATH=SETTING,...`, where a setting is a role or a threshold, as in
    /// `/mnt/a=draining,force:80%`. The setting `inherit` removes the saved thresholds of the
    /// directory. Thresholds that are not named stay as they are; the field shows those of
    /// `defaults` for them. The text after the last `=` is part of the path if it contains a slash:
    /// to use a directory named `a=b`, write `a=b/`.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] for an empty path or an unknown setting.
    ///
    /// ```
    /// use spanlog::config::{DirectoryOptions, Role, Thresholds};
    /// let old = DirectoryOptions::parse("/mnt/old=draining", Thresholds::default())?;
    /// assert_eq!(old, DirectoryOptions::new("/mnt/old").role(Role::Draining));
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn parse(text: impl AsRef<OsStr>, defaults: Thresholds) -> Result<Self> {
        let bytes = text.as_ref().as_bytes();
        let (path, settings) = match bytes.iter().rposition(|&byte| byte == b'=') {
            Some(at) if !bytes[at + 1..].contains(&b'/') => (&bytes[..at], Some(&bytes[at + 1..])),
            _ => (bytes, None),
        };
        let mut directory = Self::new(OsStr::from_bytes(path));
        directory.validate()?;
        for setting in settings.iter().flat_map(|settings| settings.split(|&byte| byte == b',')) {
            let setting = String::from_utf8_lossy(setting);
            if setting == INHERIT {
                directory.given.mark(INHERIT, true);
            } else if setting.contains(':') {
                directory.set_thresholds(&setting, defaults)?;
            } else {
                directory.role = Some(setting.parse()?);
            }
        }
        Ok(directory)
    }

    /// Gives the thresholds that `text` names. The field shows those of `defaults` for the others.
    #[doc(hidden)]
    pub fn set_thresholds(&mut self, text: &str, defaults: Thresholds) -> Result<()> {
        if self.thresholds.get_or_insert(defaults).change(text).is_none() {
            let expected = "clean, force or refuse with a ratio or free space, as in force:5GiB";
            let message = format!("threshold is {text:?}: it must be {expected}");
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        self.given.mark(PARTIAL, true);
        self.given.mark_text("thresholds", OptionKind::Thresholds, text);
        Ok(())
    }

    /// Returns the thresholds that the directory has instead of the store's, given the `saved`
    /// ones. Both are texts such as `force:0.8`, or empty.
    pub(crate) fn changed_thresholds(&self, saved: &str) -> String {
        let saved = if self.given.of(INHERIT).is_some() { "" } else { saved };
        let Some(thresholds) = self.thresholds else { return saved.to_owned() };
        let all = thresholds.to_string();
        if self.given.of(PARTIAL).is_none() {
            return all;
        }
        let given = self.given.filter("thresholds", OptionKind::Thresholds, &all, &all);
        let parts = saved.split(',').chain(given.iter().flat_map(|given| given.split(',')));
        let by_name: BTreeMap<_, _> =
            parts.filter(|part| !part.is_empty()).map(|part| (part_name(part), part)).collect();
        by_name.into_values().collect::<Vec<_>>().join(",")
    }

    /// Splits a path that is a list separated by `:` or `,`. All directories get the same role and
    /// thresholds. A separator is part of a name if `exists` is true for the directory of that
    /// name. Stores and queues do this with every directory that they are given.
    ///
    /// ```
    /// use spanlog::config::DirectoryOptions;
    /// let list = DirectoryOptions::new("/mnt/a:/mnt/b").split(&|path| path.is_dir())?;
    /// assert_eq!(list, ["/mnt/a", "/mnt/b"].map(DirectoryOptions::new));
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the list is empty, or was probably meant as something else.
    pub fn split(&self, exists: &dyn Fn(&Path) -> bool) -> Result<Vec<Self>> {
        let mut rest = self.path.as_os_str().as_bytes();
        if !rest.iter().any(is_separator) || exists(&self.path) {
            return Ok(vec![self.clone()]);
        }
        let mut paths = Vec::new();
        while !rest.is_empty() {
            let (entry, after) = rest.split_at(entry_len(rest, exists));
            paths.push(path(entry.trim_ascii()));
            rest = after.get(1..).unwrap_or_default().trim_ascii_start();
        }
        paths.retain(|path| !path.as_os_str().is_empty());
        check_list(&paths, exists)
            .map_err(|text| Error::new(ErrorKind::Invalid, text).at(&self.path))?;
        Ok(paths.into_iter().map(|path| Self { path: path.into(), ..self.clone() }).collect())
    }
}

impl<P: AsRef<Path>> From<P> for DirectoryOptions {
    fn from(path: P) -> Self {
        Self::new(path.as_ref())
    }
}

fn is_separator(byte: &u8) -> bool {
    b":,".contains(byte)
}

fn path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

/// Returns the length of the first entry of a list.
fn entry_len(list: &[u8], exists: &dyn Fn(&Path) -> bool) -> usize {
    let mut from = 0;
    while let Some(at) = (from..list.len()).find(|&at| is_separator(&list[at])) {
        let name_end = (at..list.len()).find(|&end| list[end] == b'/').unwrap_or(list.len());
        let mut ends =
            (at + 1..=name_end).rev().filter(|&end| end == name_end || is_separator(&list[end]));
        match ends.find(|&end| exists(path(&list[..end]))) {
            Some(end) => from = end,
            None => return at,
        }
    }
    list.len()
}

/// Returns why the entries are probably not the directories that the caller means.
fn check_list(
    paths: &[&Path],
    exists: &dyn Fn(&Path) -> bool,
) -> std::result::Result<(), &'static str> {
    let first = paths.first().ok_or("the list of directories is empty")?;
    if paths.iter().any(|path| path.is_absolute() != first.is_absolute()) {
        return Err("the list of directories has both absolute and relative paths; to use a \
                    directory with ':' or ',' in its name, create it first");
    }
    if paths.len() == 1 {
        return Ok(());
    }
    for path in paths {
        if let Some(name) = path.file_name()
            && name.as_bytes().contains(&b'=')
            && !exists(path)
        {
            return Err(
                "a directory in a list cannot have settings of its own: give it separately",
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str) -> Result<Vec<DirectoryOptions>> {
        let existing = ["/mnt/pci:0", "/x,y,z", "/old:"];
        DirectoryOptions::new(text).split(&|path| existing.map(Path::new).contains(&path))
    }

    #[test]
    fn separators_split_unless_the_directory_exists() {
        let rows: [(&str, &[&str]); 9] = [
            ("/a ", &["/a "]),
            ("/a:/b", &["/a", "/b"]),
            ("a/, b/ :c,", &["a/", "b/", "c"]),
            ("/a,", &["/a"]),
            ("/x,y,z", &["/x,y,z"]),
            ("/x,y,z,/b", &["/x,y,z", "/b"]),
            ("/mnt/pci:0/new", &["/mnt/pci:0/new"]),
            ("/a: /mnt/pci:0/new:/b", &["/a", "/mnt/pci:0/new", "/b"]),
            ("/old:/b", &["/old:/b"]),
        ];
        for (text, paths) in rows {
            let expected: Vec<_> = paths.iter().map(DirectoryOptions::new).collect();
            assert_eq!(split(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn doubtful_lists_are_refused() {
        for text in [":", ", ,", "/logs/10:30/new", "/a=draining,/b"] {
            assert_eq!(split(text).unwrap_err().kind(), ErrorKind::Invalid, "{text}");
        }
    }
}
