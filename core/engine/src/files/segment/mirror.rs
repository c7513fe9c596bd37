//! The mirror of a segment: a second file with its bytes, on another disk (decision 138).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::base::offsets::Position;
use crate::files::segment::name::{parse_segment_name, segment_name};
use crate::files::segment::{RecordBuffer, Segment};
use crate::record::Content;

/// How much of its segment a mirror has. The extension of its name says so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MirrorKind {
    /// All durable bytes of a segment after which nothing is durable.
    Partial,
    /// The whole segment.
    Complete,
}

impl MirrorKind {
    fn extension(self) -> &'static str {
        match self {
            Self::Partial => "part",
            Self::Complete => "mirror",
        }
    }

    /// Returns the kind of the file at `path`, if it is a mirror.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let extension = path.extension()?;
        [Self::Partial, Self::Complete].into_iter().find(|kind| extension == kind.extension())
    }

    /// Returns the path of such a mirror of the segment at `base`.
    pub(crate) fn path(self, folder: &Path, base: Position) -> PathBuf {
        folder.join(segment_name(base)).with_extension(self.extension())
    }
}

/// Returns the base in the name of a mirror.
pub(crate) fn parse_mirror_name(name: &str) -> Option<Position> {
    MirrorKind::of(Path::new(name))?;
    parse_segment_name(name.rsplit_once('.')?.0)
}

/// Returns true if `segment` is the file of a mirror. In a log, that *stands in* for a file that is
/// missing.
#[must_use]
pub fn is_mirror(segment: &Segment) -> bool {
    MirrorKind::of(segment.path()).is_some()
}

/// A mirror that has its name. Thread-safe.
#[derive(Debug)]
pub struct Mirror {
    /// Its file, for reading.
    pub file: Arc<Segment>,
    end: AtomicU64,
    is_flawed: AtomicBool,
    was_asked_in_vain: AtomicBool,
}

impl Mirror {
    /// Creates a mirror whose `file` has the bytes before `end`.
    pub(crate) fn new(file: Arc<Segment>, end: Position) -> Arc<Self> {
        let end = AtomicU64::new(end.clamp(file.base(), file.end()).get());
        let is_flawed = AtomicBool::new(false);
        Arc::new(Self { file, end, is_flawed, was_asked_in_vain: AtomicBool::new(false) })
    }

    pub(crate) fn is_complete(&self) -> bool {
        MirrorKind::of(self.file.path()) == Some(MirrorKind::Complete)
    }

    /// Returns the position after the bytes that it has durably.
    #[must_use]
    pub fn end(&self) -> Position {
        Position::new(self.end.load(Ordering::Acquire))
    }

    pub(crate) fn set_end(&self, end: Position) {
        self.end.store(end.get(), Ordering::Release);
    }

    /// Returns true if a valid record begins at `position`, which is within its segment.
    #[must_use]
    pub fn has_record_at(&self, position: Position) -> bool {
        let Ok(map) = self.file.map() else { return false };
        let rest = position - self.file.base()..self.file.len_bytes();
        let mut buffer = RecordBuffer::default();
        matches!(buffer.classify(&map, rest, position.get()), Ok(Content::Record(_)))
    }

    /// Returns true if it differs from its segment, or cannot be read. It is still better than
    /// nothing until it is replaced.
    pub(crate) fn is_flawed(&self) -> bool {
        self.is_flawed.load(Ordering::Relaxed)
    }

    pub(crate) fn set_flawed(&self) {
        self.is_flawed.store(true, Ordering::Relaxed);
    }

    /// Returns true if its segment has damage that it could not heal.
    pub(crate) fn was_asked_in_vain(&self) -> bool {
        self.was_asked_in_vain.load(Ordering::Relaxed)
    }

    pub(crate) fn set_asked_in_vain(&self, is_in_vain: bool) {
        self.was_asked_in_vain.store(is_in_vain, Ordering::Relaxed);
    }
}
