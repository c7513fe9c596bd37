//! The registry of a store's directories: the file `.spanlog/store` in its root.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::ops::{Range, RangeInclusive};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use crate::base::crc::checksum;
use crate::base::offsets::Position;
use crate::base::ranges::{joined, without};
use crate::directory::retention::Directory;
use crate::error::{Error, ErrorKind, Result};
use crate::record::{MIN_RECORD_BYTES, PADDING_BYTES};

/// The format version of stores and record queues. Earlier ones were never released. They are
/// refused, because their other files would be taken for corrupt and be replaced.
const VERSION: u32 = 3;

/// The length of consume queue files in the registry of a record queue, which has none. It
/// distinguishes record queues from stores.
pub const NO_QUEUE_FILES: u64 = 0;

/// The valid lengths of a segment file, in bytes. It must have space for one record and the padding
/// after it, and RocketMQ stores file lengths in a signed 32-bit integer.
pub(super) const LENGTHS: RangeInclusive<u64> =
    MIN_RECORD_BYTES + PADDING_BYTES..=i32::MAX.unsigned_abs() as u64;

/// The contents of the registry: the identity of the store, the lengths of its files, and its
/// directories.
#[derive(Clone, Debug, PartialEq)]
pub struct Registry {
    /// Random id of the store, chosen when it was created.
    pub store: u64,
    /// Length of every segment file in bytes.
    pub segment_len: u64,
    /// Length of every consume queue file in bytes.
    pub queue_file_len: u64,
    /// The bridges of a record queue, which encodes and checks them.
    pub queue_bridges: Vec<String>,
    /// The segment directories, in the order in which they were given. Only their ids, roles,
    /// paths and cuts are saved.
    pub directories: Vec<Directory>,
    /// No new directory gets a lower id. A removed one may still have its label.
    pub(crate) min_id: u64,
    /// Ranges of the log that were lost with their directories. Their positions and queue offsets
    /// are never reused.
    pub(crate) lost: Vec<Range<u64>>,
    /// Those among them that retention had deleted before this backup could copy them. No report
    /// calls them lost.
    pub(crate) expired: Vec<Range<u64>>,
    /// Ranges that were either in an abandoned directory or in another one that was missing too.
    /// One that is also lost was being restored, and may be in any directory.
    pub(crate) doubtful: Vec<Range<u64>>,
    /// Ranges with records that recovery could not index. The queues have placeholders for them.
    pub bridged: Vec<Range<u64>>,
    /// The parts of them whose files may lack a padding, or be torn. Each one is the rest of one
    /// segment, which is not used until it is sealed.
    pub(crate) unsealed: Vec<Range<u64>>,
    /// Ranges whose records have never reached a disk that died. The queues may still have entries
    /// for them.
    pub(crate) torn: Vec<Range<u64>>,
}

/// What the removal of a directory means for the ranges of the log.
#[derive(Debug, Default)]
pub(crate) struct Abandoned {
    /// The ranges that are known to be lost.
    pub(crate) lost: Vec<Range<u64>>,
    /// All ranges that are in doubt from now on.
    pub(crate) doubtful: Vec<Range<u64>>,
}

impl Registry {
    /// Returns true if the segment at `base` was abandoned, also in part or perhaps, or if its end
    /// is unknown. No mirror can simply take its place then.
    pub(crate) fn is_given_up(&self, base: Position) -> bool {
        let end = base.get() + self.segment_len;
        let mut ranges = self.lost.iter().chain(&self.doubtful).chain(&self.unsealed);
        ranges.any(|range| range.start < end && base.get() < range.end)
    }

    /// Returns true if all segments from `start` to `end` were given up as a whole.
    pub(crate) fn are_given_up(&self, start: Position, end: Position) -> bool {
        let mut bases = (start.get()..end.get()).step_by(self.segment_len as usize);
        let lists = [&self.lost, &self.doubtful, &self.unsealed];
        bases.all(|base| lists.iter().any(|list| is_lost(list, &(base..base + self.segment_len))))
    }

    /// Returns the end of the torn range that contains `position`, if there is one.
    pub(crate) fn end_of_torn(&self, position: Position) -> Option<Position> {
        let found = self.torn.iter().find(|torn| torn.contains(&position.get()));
        found.map(|torn| Position::new(torn.end))
    }

    /// Returns the directory with this id.
    #[must_use]
    pub(crate) fn find(&self, id: u64) -> Option<&Directory> {
        self.directories.iter().find(|directory| directory.id == id)
    }

    /// Returns the id for a new directory.
    pub(crate) fn next_id(&self) -> u64 {
        self.directories.iter().map(|directory| directory.id + 1).fold(self.min_id, u64::max)
    }

    /// Adds lost ranges. The result is in order, and no two ranges touch.
    pub(crate) fn add_lost(&mut self, lost: &[Range<u64>]) {
        self.lost = joined([&self.lost, lost].concat());
        self.unsealed.retain(|range| !is_lost(&self.lost, range));
    }

    /// Returns true if `position` is in a range for which the queues may have placeholders.
    pub(crate) fn is_bridged(&self, position: Position) -> bool {
        self.bridged.iter().any(|range| range.contains(&position.get()))
    }

    /// Returns the position from which the segment at `base` has to be sealed, if it has to be.
    pub(crate) fn unsealed_from(&self, base: Position) -> Option<Position> {
        let end = base.get() + self.segment_len;
        let range = self.unsealed.iter().find(|range| range.end == end)?;
        Some(base.max(Position::new(range.start)))
    }

    /// Returns the missing directories that may have the segment at `base`.
    pub(crate) fn missing_with(&self, base: Position) -> Vec<u64> {
        let missing = self.directories.iter().filter(|row| row.is_missing() && !row.is_cut(base));
        missing.map(|row| row.id).collect()
    }

    /// Records what is lost, and replaces the ranges in doubt.
    pub(crate) fn abandon(&mut self, abandoned: &Abandoned) {
        self.add_lost(&abandoned.lost);
        self.doubtful =
            without(&joined(abandoned.doubtful.clone()), &joined(abandoned.lost.clone()));
    }

    /// Takes the ranges that were being restored for offline if a directory is missing. Cursors
    /// would otherwise skip messages that it may have.
    pub(crate) fn await_restored(&mut self) {
        if !self.doubtful.is_empty() && self.directories.iter().any(Directory::is_missing) {
            self.lost = without(&joined(self.lost.clone()), &joined(self.doubtful.clone()));
        }
    }

    /// Counts the ranges in doubt as lost, given the `bases` of the segments in all directories,
    /// and the `prefixes` that none has.
    pub(crate) fn settle_doubts(&mut self, bases: &BTreeSet<u64>, prefixes: &[Range<Position>]) {
        let doubtful = std::mem::take(&mut self.doubtful);
        self.add_lost(&without_segments(&doubtful, bases, self.segment_len));
        for prefix in prefixes {
            let range = prefix.start.get()..prefix.end.get();
            if is_lost(&doubtful, &range) {
                self.add_lost(&[range]);
            }
        }
    }

    /// Returns the lost ranges, in order.
    pub(crate) fn lost_positions(&self) -> Vec<Range<Position>> {
        sorted_positions(&self.lost)
    }

    /// Returns the expired ranges, in order.
    pub(crate) fn expired_positions(&self) -> Vec<Range<Position>> {
        sorted_positions(&self.expired)
    }

    /// Returns the label that identifies directory `id` of this store.
    #[must_use]
    pub(crate) fn label(&self, id: u64) -> String {
        format!("spanlog 1 {:016x} {id}", self.store)
    }

    /// Returns the label of a directory outside the root. It contains the path of the root that
    /// owns the directory, because the registry of a copied root also lists the directory.
    #[must_use]
    pub(crate) fn label_outside(&self, id: u64, root: &Path) -> String {
        format!("{} {}", self.label(id), escape(root))
    }

    /// Returns the contents of the file (`FORMAT.md`, section 7): one entry per line, followed by a
    /// checksum.
    #[must_use]
    pub fn encode(&self) -> String {
        let mut text = format!(
            "spanlog {VERSION}\nstore {:016x}\nsegment_len {}\nqueue_file_len {}\n",
            self.store, self.segment_len, self.queue_file_len
        );
        for directory in &self.directories {
            let path = escape(&directory.path);
            writeln!(text, "directory {} {} {path}", directory.id, directory.role)
                .expect("writing to a String cannot fail");
        }
        for Directory { id, cut, cut_number, .. } in &self.directories {
            if *cut_number > 0 {
                writeln!(text, "cut_number {id} {cut_number}")
                    .expect("writing to a String cannot fail");
            }
            if let Some(cut) = cut {
                writeln!(text, "cut {id} {cut}").expect("writing to a String cannot fail");
            }
        }
        for bridge in &self.queue_bridges {
            writeln!(text, "queue_bridge {bridge}").expect("writing to a String cannot fail");
        }
        if self.min_id > 0 {
            writeln!(text, "min_id {}", self.min_id).expect("writing to a String cannot fail");
        }
        let lists = [
            ("lost", &self.lost),
            ("expired", &self.expired),
            ("doubtful", &self.doubtful),
            ("bridged", &self.bridged),
            ("unsealed", &self.unsealed),
            ("torn", &self.torn),
        ];
        for (name, ranges) in lists {
            for Range { start, end } in ranges {
                writeln!(text, "{name} {start} {end}").expect("writing to a String cannot fail");
            }
        }
        let sum = checksum(text.as_bytes());
        writeln!(text, "checksum {sum:08x}").expect("writing to a String cannot fail");
        text
    }

    /// Parses the contents of the file.
    ///
    /// # Errors
    /// `Version` if another version of spanlog wrote the file, `Corrupt` if it is incomplete or
    /// invalid.
    pub(crate) fn decode(text: &str, path: &Path) -> Result<Self> {
        match version_of(text) {
            Some(VERSION) => Self::decode_lines(text).ok_or_else(|| corrupt_error(path)),
            Some(earlier @ 1..VERSION) if Self::decode_lines(text).is_some() => {
                let text = format!(
                    "unsupported format version: {earlier}, expected {VERSION}; an unreleased \
                     version of spanlog wrote the store"
                );
                Err(Error::new(ErrorKind::Version, text).at(path))
            }
            Some(later) if later > VERSION => {
                Err(Error::new(ErrorKind::Version, "a newer version of spanlog wrote the store")
                    .at(path)
                    .with_offset(later.into())
                    .with_limit(VERSION.into()))
            }
            _ => Err(corrupt_error(path)),
        }
    }

    fn decode_lines(text: &str) -> Option<Self> {
        let (content, sum) = text.trim_end_matches('\n').rsplit_once('\n')?;
        let content = &text[..content.len() + 1];
        let stored = u32::from_str_radix(sum.strip_prefix("checksum ")?, 16).ok()?;
        if stored != checksum(content.as_bytes()) {
            return None;
        }
        let mut lines = content.lines().skip(1);
        let store = u64::from_str_radix(lines.next()?.strip_prefix("store ")?, 16).ok()?;
        let segment_len = lines.next()?.strip_prefix("segment_len ")?.parse().ok()?;
        let queue_file_len = lines.next()?.strip_prefix("queue_file_len ")?.parse().ok()?;
        if !LENGTHS.contains(&segment_len) || !is_queue_file_len(queue_file_len) {
            return None;
        }
        let mut registry = Self {
            store,
            segment_len,
            queue_file_len,
            queue_bridges: vec![],
            directories: vec![],
            min_id: 0,
            lost: vec![],
            doubtful: vec![],
            bridged: vec![],
            expired: Vec::new(),
            unsealed: vec![],
            torn: vec![],
        };
        for line in lines {
            match line.split_once(' ')? {
                ("min_id", id) => registry.min_id = u64::from(id.parse::<u32>().ok()?),
                ("cut", text) => {
                    let (directory, position) =
                        directory_and_number(&mut registry.directories, text)?;
                    directory.cut = Some(Position::new(position));
                }
                ("cut_number", text) => {
                    let (directory, number) =
                        directory_and_number(&mut registry.directories, text)?;
                    directory.cut_number = number;
                }
                ("queue_bridge", text) => registry.queue_bridges.push(text.to_owned()),
                ("lost", range) => registry.lost.push(lost_range(range)?),
                ("expired", range) => registry.expired.push(lost_range(range)?),
                ("doubtful", range) => registry.doubtful.push(lost_range(range)?),
                ("bridged", range) => registry.bridged.push(lost_range(range)?),
                ("unsealed", range) => registry.unsealed.push(lost_range(range)?),
                ("torn", range) => registry.torn.push(lost_range(range)?),
                _ => registry.directories.push(directory(line)?),
            }
        }
        Some(registry)
    }
}

/// Returns true if consume queue files can have this length: they contain whole index entries, and
/// RocketMQ stores file lengths in a signed 32-bit integer.
#[must_use]
pub(crate) fn is_queue_file_len(len: u64) -> bool {
    len == NO_QUEUE_FILES || (len.is_multiple_of(20) && len <= *LENGTHS.end())
}

fn sorted_positions(ranges: &[Range<u64>]) -> Vec<Range<Position>> {
    let mut positions = Vec::new();
    for range in ranges {
        positions.push(Position::new(range.start)..Position::new(range.end));
    }
    positions.sort_by_key(|range| range.start);
    positions
}

fn directory_and_number<'a>(
    directories: &'a mut [Directory],
    text: &str,
) -> Option<(&'a mut Directory, u64)> {
    let (id, number) = text.split_once(' ')?;
    let id: u64 = id.parse().ok()?;
    let directory = directories.iter_mut().find(|directory| directory.id == id)?;
    Some((directory, number.parse().ok()?))
}

fn lost_range(text: &str) -> Option<Range<u64>> {
    let (start, end) = text.split_once(' ')?;
    let range = start.parse().ok()?..end.parse().ok()?;
    if range.is_empty() || range.end > Position::MAX_STORED.get() {
        return None;
    }
    Some(range)
}

/// Returns the format version in the first line of a registry.
fn version_of(text: &str) -> Option<u32> {
    text.strip_prefix("spanlog ")?.lines().next()?.parse().ok()
}

fn corrupt_error(path: &Path) -> Error {
    Error::new(ErrorKind::Corrupt, "the registry is corrupt").at(path)
}

fn directory(line: &str) -> Option<Directory> {
    let mut words = line.splitn(4, ' ');
    if words.next()? != "directory" {
        return None;
    }
    // Ids start at 0, and grow by 1.
    let id = u64::from(words.next()?.parse::<u32>().ok()?);
    let role = words.next()?.parse().ok()?;
    Some(Directory::new(id, unescape(words.next()?)?, role))
}

/// Returns true if a range of the log is inside one of the `lost` ranges.
#[must_use]
pub(crate) fn is_lost(lost: &[Range<u64>], range: &Range<u64>) -> bool {
    !range.is_empty() && lost.iter().any(|lost| lost.start <= range.start && range.end <= lost.end)
}

/// Returns the parts of `ranges` that are in none of the segments of `len` bytes at `bases`.
pub(crate) fn without_segments(
    ranges: &[Range<u64>],
    bases: &BTreeSet<u64>,
    len: u64,
) -> Vec<Range<u64>> {
    let mut parts = Vec::new();
    for range in ranges {
        let mut at = range.start;
        for &base in bases.range(range.clone()) {
            parts.push(at..base);
            at = base + len;
        }
        parts.push(at..range.end);
    }
    parts.retain(|part| !part.is_empty());
    parts
}

/// Parses a label and returns the ids of the store and the directory.
#[must_use]
pub(crate) fn parse_label(label: &str) -> Option<(u64, u64)> {
    let mut words = label.strip_prefix("spanlog 1 ")?.split(' ');
    let store = u64::from_str_radix(words.next()?, 16).ok()?;
    Some((store, words.next()?.parse().ok()?))
}

/// Returns the path of the root in a label, if it has one.
#[must_use]
pub(crate) fn root_of_label(label: &str) -> Option<PathBuf> {
    unescape(label.strip_prefix("spanlog 1 ")?.split(' ').nth(2)?)
}

/// Returns the label of a directory to which a symbolic link in `root` leads.
pub(super) fn link_label(root: &Path) -> String {
    format!("spanlog link {}", escape(root))
}

/// Returns the root in a [`link_label`], or `None` for another label.
pub(super) fn root_of_link_label(label: &str) -> Option<PathBuf> {
    unescape(label.strip_prefix("spanlog link ")?)
}

/// Encodes every byte that is not printable ASCII, and `%`, as `%XX`.
fn escape(path: &Path) -> String {
    let mut text = String::new();
    for &byte in path.as_os_str().as_bytes() {
        if byte.is_ascii_graphic() && byte != b'%' {
            text.push(char::from(byte));
        } else {
            write!(text, "%{byte:02X}").expect("writing to a String cannot fail");
        }
    }
    text
}

fn unescape(text: &str) -> Option<PathBuf> {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((&byte, tail)) = rest.split_first() {
        rest = tail;
        if byte == b'%' {
            let (digits, tail) = rest.split_at_checked(2)?;
            bytes.push(u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?);
            rest = tail;
        } else {
            bytes.push(byte);
        }
    }
    Some(PathBuf::from(OsString::from_vec(bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Role;

    fn registry() -> Registry {
        let directories = vec![
            Directory::new(0, "/a b/%1", Role::ReadWrite),
            Directory::new(7, "/data\u{e9}\n", Role::Draining),
        ];
        let lost = vec![8192..16384, 20480..24576];
        let doubtful = vec![0..4096, 28672..32768];
        let segment_len = 4096;
        let queue_file_len = 400;
        Registry {
            min_id: 9,
            store: 0xAB,
            segment_len,
            queue_file_len,
            directories,
            lost,
            queue_bridges: Vec::new(),
            bridged: Vec::new(),
            torn: Vec::new(),
            expired: Vec::new(),
            unsealed: Vec::new(),
            doubtful,
        }
    }

    #[test]
    fn registry_and_labels_round_trip() {
        let text = registry().encode();
        assert!(text.is_ascii() && text.lines().count() == 12, "{text}");
        assert_eq!(Registry::decode(&text, Path::new("f")).unwrap(), registry());
        assert_eq!(parse_label(&registry().label(7)), Some((0xAB, 7)));
        let outside = registry().label_outside(7, Path::new("/a b"));
        assert_eq!(parse_label(&outside), Some((0xAB, 7)));
        assert_eq!(root_of_label(&outside), Some("/a b".into()));
        assert_eq!(root_of_label(&registry().label(7)), None);
    }

    /// These values caused a panic: an integer overflow, or the allocation of an oversized file.
    #[test]
    fn invalid_lengths_and_ids_are_rejected() {
        let decode = |registry: &Registry| Registry::decode(&registry.encode(), Path::new("f"));
        for len in [0, 7, 1 << 31, u64::MAX] {
            let registry = Registry { segment_len: len, ..registry() };
            assert_eq!(decode(&registry).unwrap_err().kind(), ErrorKind::Corrupt, "{len}");
        }
        for len in [30, 1 << 40, u64::MAX] {
            let registry = Registry { queue_file_len: len, ..registry() };
            assert_eq!(decode(&registry).unwrap_err().kind(), ErrorKind::Corrupt, "{len}");
        }
        let mut registry = registry();
        registry.directories[1].id = u64::MAX;
        assert_eq!(decode(&registry).unwrap_err().kind(), ErrorKind::Corrupt);
    }

    #[test]
    fn corrupt_and_newer_registries_are_distinguished() {
        let text = registry().encode();
        let kind = |text: &str| Registry::decode(text, Path::new("f")).unwrap_err().kind();
        assert_eq!(kind(&text.replace("spanlog 3", "spanlog 4")), ErrorKind::Version);
        assert_eq!(kind(&text.replace("4096", "4097")), ErrorKind::Corrupt);
        for len in 0..text.len() - 1 {
            assert_eq!(kind(&text[..len]), ErrorKind::Corrupt, "first {len} bytes");
        }
    }

    #[test]
    fn an_earlier_version_is_refused_only_if_its_checksum_matches() {
        let kind = |text: &str| Registry::decode(text, Path::new("f")).unwrap_err().kind();
        for first_line in ["spanlog 1", "spanlog 2"] {
            let text = registry().encode().replace("spanlog 3", first_line);
            assert_eq!(kind(&text), ErrorKind::Corrupt);
            let (lines, _) = text.split_once("checksum").unwrap();
            let intact = format!("{lines}checksum {:08x}\n", checksum(lines.as_bytes()));
            assert_eq!(kind(&intact), ErrorKind::Version);
        }
    }
}
