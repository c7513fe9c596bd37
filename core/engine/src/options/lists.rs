//! Lists of directories in one path, as RocketMQ's configuration has them.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::error::{Error, ErrorKind, Result};
use crate::options::DirectoryOptions;

impl DirectoryOptions {
    /// Splits a path that is a list separated by `:` or `,`. All directories get the same role and
    /// thresholds. A separator is part of a name if `exists` is true for the directory of that
    /// name. Stores and queues do this with every directory that they are given.
    ///
    /// ```
    /// use spanlog::DirectoryOptions;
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
        let ends_name = |&end: &usize| end == name_end || is_separator(&list[end]);
        let mut ends = (at + 1..=name_end).rev().filter(ends_name);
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
    let has_settings = |path: &&Path| {
        path.file_name().is_some_and(|name| name.as_bytes().contains(&b'=')) && !exists(path)
    };
    if paths.len() > 1 && paths.iter().any(has_settings) {
        return Err("a directory in a list cannot have settings of its own: give it separately");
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
