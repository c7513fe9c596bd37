//! The table of all files. Verification, repair, `destroy` and `spanlog dump` use it.

use std::path::{Path, PathBuf};

use super::{
    ABORT, ACKNOWLEDGED, AGENT, AGENT_LOCK, BACKUP_LOCK, BRIDGES, CATALOGUE, CEILINGS, CHECKPOINT,
    DAMAGE, DELETIONS, DESTROYING, EXPIRATIONS, FLOORS, FLOORS_COPY, JOURNAL, KEYS, LAST_BACKUP,
    LOCK, LOSSES, MIRRORS, OFFSET_TABLE, PARKED, POLICY, QUEUE_META, QUEUES, REGISTRY, REPLICATION,
    RESERVE, SAVED, SOCKET, SOURCE, WATERMARKS,
};
use crate::disk::{Disk, EntryKind, PRIVATE_DIR, is_inaccessible, list_if_exists};
use crate::error::Result;
use crate::files::segment::name::{parse_saved_name, parse_segment_file, parse_segment_name};

/// The content of a file. Code that decodes files matches all kinds, so that none is forgotten.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileKind {
    /// A segment of the log or of a record queue.
    Segment,
    /// Index entries of a consume queue.
    ConsumeQueue,
    /// A file of the key index.
    KeyIndex,
    /// Bytes that recovery or a repair removed.
    Saved,
    /// The file that is locked while the store is open for writing.
    Lock,
    /// The marker of an open store.
    Abort,
    /// RocketMQ's checkpoint.
    Checkpoint,
    /// The identity of the store, its file lengths and its directories.
    Registry,
    /// The saved options.
    Policy,
    /// The saved watermarks.
    Watermarks,
    /// The offsets of all queues at the last checkpoint.
    OffsetTable,
    /// Queue offsets that were saved on a full disk.
    Floors,
    /// Upper bounds for the end of the log and of its queues.
    Ceilings,
    /// The queue offsets at which the log has continued after records that were missing.
    Bridges,
    /// The list of the key index files.
    Catalogue,
    /// The messages that were lost with their disks.
    Losses,
    /// The ranges of the log that are corrupt or cannot be read.
    Damage,
    /// Which mirrors of segments are valid.
    Mirrors,
    /// The snapshot of the parked messages: delayed and prepared ones that have not ended.
    Parked,
    /// The progress of all cursors, the state of the host, and the deleted topics.
    Journal,
    /// The queue offsets at which topics were deleted.
    Deletions,
    /// The queue offsets below which messages have expired by the retention of their topics.
    Expirations,
    /// The store from which this one was copied, and whether it is still a backup.
    Source,
    /// The backups of the store, and the time of the last one.
    LastBackup,
    /// The role of a replicated store.
    Replication,
    /// The position up to which a replicated log is acknowledged.
    Acknowledged,
    /// What the agent of a node knows of its group.
    Agent,
    /// The meta page of a record queue.
    QueueMeta,
    /// Space that is reserved for metadata, or for moving parked messages.
    Reserve,
    /// The label or manifest of a segment directory, on a file system without extended attributes.
    Label,
    /// The socket of a shared store.
    Socket,
    /// The marker of an unfinished deletion.
    Destroying,
}

/// What happens if a file is corrupt or cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfBad {
    /// The store discards the file and rebuilds it, or works without it.
    Rebuilt,
    /// Only calls that need the file fail. Their error contains this remedy.
    Isolated(&'static str),
    /// Opening may fail. The error contains this remedy.
    Refused(&'static str),
}

/// A row of the table: the files with one purpose.
///
/// ```
/// use std::path::Path;
/// use spanlog::repair::{FileKind, IfBad, StoreFile};
/// let file = StoreFile::of(Path::new("/data/log/.spanlog/marks")).unwrap();
/// assert_eq!((file.kind, file.if_bad), (FileKind::Watermarks, IfBad::Rebuilt));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreFile {
    /// The content of the files.
    pub kind: FileKind,
    /// What happens if one of them is bad.
    pub if_bad: IfBad,
    /// The path from the root to their directory.
    dir: &'static [&'static str],
    /// Number of further directories, with any name, between that one and the files.
    depth: usize,
    /// The names of the files. Empty if they are numbers, whose form depends on `kind`.
    names: &'static [&'static str],
}

/// Returns the row of files in `dir` whose names are numbers.
const fn numbered(kind: FileKind, dir: &'static [&'static str], if_bad: IfBad) -> StoreFile {
    StoreFile { kind, if_bad, dir, depth: 0, names: &[] }
}

/// Returns the row of files in the root, which RocketMQ knows too.
const fn in_root(kind: FileKind, names: &'static [&'static str], if_bad: IfBad) -> StoreFile {
    StoreFile { kind, if_bad, dir: &[], depth: 0, names }
}

/// Returns the row of files in `.spanlog/`.
const fn private(kind: FileKind, names: &'static [&'static str], if_bad: IfBad) -> StoreFile {
    StoreFile { kind, if_bad, dir: &[PRIVATE_DIR], depth: 0, names }
}

/// Returns the row of the consume queues in `dir`, which has directories for topics and queues.
const fn queues(dir: &'static [&'static str]) -> StoreFile {
    StoreFile { depth: 2, ..numbered(FileKind::ConsumeQueue, dir, IfBad::Rebuilt) }
}

impl StoreFile {
    /// The segments, which can be in any directory.
    pub const SEGMENT: Self = numbered(
        FileKind::Segment,
        &[],
        IfBad::Refused("restore the file from a backup, or repair the store"),
    );

    /// Bytes that were removed from the log. Segments that were set aside have such names too.
    #[doc(hidden)]
    pub const SAVED: Self =
        numbered(FileKind::Saved, &[PRIVATE_DIR, SAVED], IfBad::Isolated("remove it"));

    /// All files except for segments, in the order in which a store is destroyed.
    pub const ALL: &[Self] = &[
        queues(&[QUEUES]),
        queues(&[PRIVATE_DIR, QUEUES]),
        numbered(FileKind::KeyIndex, &[KEYS], IfBad::Rebuilt),
        Self::SAVED,
        in_root(FileKind::Abort, &[ABORT, "abort.bak"], IfBad::Rebuilt),
        in_root(FileKind::Checkpoint, &[CHECKPOINT], IfBad::Rebuilt),
        in_root(
            FileKind::Lock,
            &[LOCK],
            IfBad::Refused("remove the file while no process has the store open"),
        ),
        private(FileKind::Watermarks, &[WATERMARKS], IfBad::Rebuilt),
        private(FileKind::OffsetTable, &[OFFSET_TABLE], IfBad::Rebuilt),
        private(FileKind::Floors, &[FLOORS, FLOORS_COPY], IfBad::Rebuilt),
        private(FileKind::Ceilings, &[CEILINGS], IfBad::Rebuilt),
        private(FileKind::Bridges, &[BRIDGES], IfBad::Rebuilt),
        private(FileKind::Catalogue, &[CATALOGUE], IfBad::Rebuilt),
        private(FileKind::Losses, &[LOSSES], IfBad::Rebuilt),
        private(FileKind::Damage, &[DAMAGE], IfBad::Rebuilt),
        private(FileKind::Mirrors, &[MIRRORS], IfBad::Rebuilt),
        private(FileKind::Parked, &[PARKED], IfBad::Rebuilt),
        private(FileKind::Expirations, &[EXPIRATIONS], IfBad::Rebuilt),
        private(FileKind::Source, &[SOURCE], IfBad::Rebuilt),
        private(FileKind::LastBackup, &[LAST_BACKUP], IfBad::Rebuilt),
        private(FileKind::Reserve, &RESERVE, IfBad::Rebuilt),
        private(FileKind::Label, &["label", "manifest"], IfBad::Refused("remove the file")),
        private(FileKind::Lock, &[AGENT_LOCK], IfBad::Refused("remove the file")),
        private(FileKind::Lock, &[BACKUP_LOCK], IfBad::Rebuilt),
        private(FileKind::Agent, &[AGENT], IfBad::Rebuilt),
        private(FileKind::Socket, &[SOCKET], IfBad::Rebuilt),
        private(
            FileKind::Journal,
            &[JOURNAL],
            IfBad::Isolated(
                "repair the store, or remove the file to keep only the cursors and the state that \
                 are in the log",
            ),
        ),
        private(
            FileKind::Deletions,
            &[DELETIONS],
            IfBad::Refused("remove the file to have it rebuilt from the journal"),
        ),
        private(
            FileKind::Replication,
            &[REPLICATION],
            IfBad::Refused("remove the file to rejoin as a new follower"),
        ),
        private(
            FileKind::Acknowledged,
            &[ACKNOWLEDGED],
            IfBad::Refused("replace it with an empty file"),
        ),
        private(
            FileKind::QueueMeta,
            &[QUEUE_META],
            IfBad::Refused("remove the file to start all readers at the oldest record"),
        ),
        private(
            FileKind::Policy,
            &[POLICY],
            IfBad::Refused(
                "restore the file from a backup; or remove it and set the options again: nothing \
                 is deleted until then",
            ),
        ),
        private(
            FileKind::Registry,
            &[REGISTRY],
            IfBad::Refused(
                "restore the file from a backup; or remove it, and open the store with all its \
                 directories and the option adopt",
            ),
        ),
        private(FileKind::Destroying, &[DESTROYING], IfBad::Refused("destroy the store again")),
    ];

    /// Returns the row of the file at `path`, in whichever store. Judges only by the path.
    #[must_use]
    pub fn of(path: &Path) -> Option<Self> {
        let found = path.ancestors().find_map(|root| Self::below(root, path));
        let name = path.file_name()?.to_str()?;
        if found.is_none() && Self::SEGMENT.has_name(name) {
            return Some(Self::SEGMENT);
        }
        found
    }

    /// Returns the row of [`StoreFile::ALL`] for `path`, in the store at `root`.
    pub(crate) fn below(root: &Path, path: &Path) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        let found = Self::ALL.iter().find(|file| {
            file.has_name(name) && path.ancestors().nth(file.depth + 1) == Some(&file.dir(root))
        });
        found.copied()
    }

    /// Returns the directory below which the files are, in the store at `root`.
    #[doc(hidden)]
    pub fn dir(&self, root: &Path) -> PathBuf {
        self.dir.iter().fold(root.to_owned(), |dir, name| dir.join(name))
    }

    /// Returns the number of directories between [`StoreFile::dir`] and the files.
    #[doc(hidden)]
    pub fn depth(&self) -> usize {
        self.depth
    }

    /// Returns true if one of the files may have this name.
    #[doc(hidden)]
    pub fn has_name(&self, name: &str) -> bool {
        match self.kind {
            FileKind::Segment => parse_segment_file(name).is_some(),
            FileKind::ConsumeQueue => parse_segment_name(name).is_some(),
            FileKind::Saved => parse_saved_name(name).is_some(),
            // The time of its creation.
            FileKind::KeyIndex => {
                name.len() == 17 && name.bytes().all(|byte| byte.is_ascii_digit())
            }
            _ => self.names.contains(&name),
        }
    }

    /// Returns the entries that have the name of such a file, in the store at `root`. Skips
    /// directories that are missing, or that the process may not list.
    #[doc(hidden)]
    pub fn find(&self, disk: &dyn Disk, root: &Path) -> Result<Vec<(PathBuf, EntryKind)>> {
        let mut found = Vec::new();
        let mut dirs = vec![(self.dir(root), self.depth)];
        while let Some((dir, depth)) = dirs.pop() {
            let entries = match list_if_exists(disk, &dir) {
                Err(error) if is_inaccessible(&error) => continue,
                entries => entries?,
            };
            for entry in entries {
                if depth == 0 && self.has_name(&entry.name) {
                    found.push((dir.join(entry.name), entry.kind));
                } else if depth > 0 && entry.kind == EntryKind::Directory {
                    dirs.push((dir.join(entry.name), depth - 1));
                }
            }
        }
        Ok(found)
    }
}
