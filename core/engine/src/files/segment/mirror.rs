//! The mirror of a segment: a second file with its bytes, on another disk
//! (`docs/design/redundancy.md`).

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::base::offsets::Position;
use crate::files::segment::name::{MirrorKind, stored_path};
use crate::files::segment::parity::{ParityShape, group_of};
use crate::files::segment::{RecordBuffer, Segment};
use crate::record::Content;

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
    /// The positions on which it depends: those of its segment, or of the group of its parity.
    pub(crate) span: Range<Position>,
    kind: MirrorKind,
    end: AtomicU64,
    is_flawed: AtomicBool,
    was_asked_in_vain: AtomicBool,
}

impl Mirror {
    /// Creates a mirror whose `file` has the bytes before `end`.
    pub(crate) fn new(file: Arc<Segment>, end: Position) -> Arc<Self> {
        let end = AtomicU64::new(end.clamp(file.base(), file.end()).get());
        let span = group_of(file.path()).unwrap_or(file.base()..file.end());
        let kind = MirrorKind::of(file.path()).expect("the name says what the mirror has");
        let is_flawed = AtomicBool::new(false);
        let was_asked_in_vain = AtomicBool::new(false);
        Arc::new(Self { file, span, kind, end, is_flawed, was_asked_in_vain })
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.kind != MirrorKind::Partial
    }

    /// Returns true if a parity yields it.
    #[must_use]
    pub fn is_computed(&self) -> bool {
        self.kind == MirrorKind::Computed
    }

    /// Returns true unless a parity yields it, and also the mirror of an earlier segment. So this
    /// selects one mirror for each file.
    #[must_use]
    pub fn is_first(&self) -> bool {
        self.span.start == self.file.base()
    }

    /// Returns the number of segments in its span.
    pub(crate) fn members(&self) -> usize {
        ((self.span.end - self.span.start) / self.file.len_bytes()) as usize
    }

    /// Returns true if a log that begins at `start` has no use for it. A parity needs all members.
    pub(crate) fn has_expired(&self, start: Position) -> bool {
        self.span.start + self.file.len_bytes() <= start
    }

    /// Returns the path of the file that has it, or that yields it.
    pub(crate) fn stored_path(&self) -> &Path {
        stored_path(self.file.path())
    }

    /// Returns true if it is `other`, or if one parity yields both.
    pub(crate) fn shares_file(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
            || self.is_computed()
                && self.span == other.span
                && self.stored_path() == other.stored_path()
    }

    /// Returns the space that it takes, in bytes. The first one of a group counts the parity.
    pub(crate) fn allocated_bytes(&self) -> u64 {
        let bytes = self.file.allocated_bytes();
        match self.kind {
            MirrorKind::Computed if self.is_first() => {
                ParityShape::new(&self.span, self.file.len_bytes(), bytes).file_len()
            }
            MirrorKind::Computed => 0,
            MirrorKind::Partial | MirrorKind::Complete => bytes,
        }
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
    pub(crate) fn has_record_at(&self, position: Position) -> bool {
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
