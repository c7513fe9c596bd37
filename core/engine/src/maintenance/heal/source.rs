//! The sources of bytes, and how valid records are found in them.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;

use crate::base::offsets::Position;
use crate::directory::Leaving;
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::files::segment::{Segment, is_filler};
use crate::log::Sectors;
use crate::record::{
    Content, MessageView, PADDING_BYTES, SIZE_PREFIX_BYTES, Search, check_size, classify,
    classify_head,
};

/// The first read has this many bytes. Each further one has twice as many, up to a limit.
const FIRST_READ_BYTES: u64 = 8 << 10;
const MAX_READ_BYTES: u64 = 1 << 20;

/// Something that may have the bytes of the log at the same positions. None of them are trusted.
pub trait Source {
    /// Returns its path or its address.
    fn name(&self) -> String;

    /// Returns the bytes at `positions`, which are within one segment. There may be fewer or more.
    /// It may fail unless a record begins at the first one.
    fn read(&self, positions: Range<Position>) -> Result<Vec<u8>>;

    /// Returns true if a read may begin within a record.
    fn reads_anywhere(&self) -> bool {
        false
    }

    /// Returns true if the log copies this one, and has to wait for what it cannot supply yet.
    fn is_original(&self) -> bool {
        false
    }

    /// Returns true if [`Source::read`] has returned zeros for a bad sector at `positions`.
    fn is_unreadable(&self, _positions: &Range<Position>) -> bool {
        false
    }
}

/// The durable records of another open store.
impl Source for Engine {
    fn name(&self) -> String {
        self.root.display().to_string()
    }

    fn read(&self, positions: Range<Position>) -> Result<Vec<u8>> {
        let snapshot = self.log.snapshot();
        let Some((segment, part)) = snapshot.file_at(positions.start) else {
            return Ok(Vec::new());
        };
        let durable_end = self.log.flushed().min(self.log.visible().end());
        let file = SegmentFile::new(self, segment);
        let mut bytes = file.read(positions.start..positions.end.min(part.end).min(durable_end))?;
        if let Some(bad) = file.0.borrow().bad.first() {
            bytes.truncate((segment.base() + bad.start).since(positions.start) as usize);
        }
        Ok(bytes)
    }
}

/// Returns false if the directory of a segment is missing. One that refuses writes is not.
pub(super) fn is_present(engine: &Engine, segment: &Segment) -> bool {
    engine.directories.registry().find(segment.directory()).is_some_and(|row| !row.is_missing())
}

/// One file of a segment, which is read around its bad sectors.
pub(super) struct SegmentFile(RefCell<Sectors>);

impl SegmentFile {
    pub(super) fn new(engine: &Engine, segment: &Arc<Segment>) -> Self {
        Self(RefCell::new(Sectors::new(&engine.directories, segment)))
    }
}

impl Source for SegmentFile {
    fn name(&self) -> String {
        self.0.borrow().segment.path().display().to_string()
    }

    fn read(&self, positions: Range<Position>) -> Result<Vec<u8>> {
        let mut sectors = self.0.borrow_mut();
        if positions.is_empty() || !sectors.segment.covers(positions.start) {
            return Ok(Vec::new());
        }
        let base = sectors.segment.base();
        sectors.read(positions.start - base..positions.end - base)
    }

    fn reads_anywhere(&self) -> bool {
        true
    }

    fn is_unreadable(&self, positions: &Range<Position>) -> bool {
        let sectors = self.0.borrow();
        let base = sectors.segment.base();
        sectors.has_bad(&(positions.start.since(base)..positions.end.since(base)))
    }
}

/// The mapping of a segment whose file cannot be reached. It still shows the pages that are cached.
pub(super) struct Mapping<'a>(pub(super) &'a Engine, pub(super) Arc<Segment>);

impl Source for Mapping<'_> {
    fn name(&self) -> String {
        self.1.path().display().to_string()
    }

    fn read(&self, positions: Range<Position>) -> Result<Vec<u8>> {
        let Self(engine, segment) = self;
        if !segment.covers(positions.start) || !segment.is_mapped() {
            return Ok(Vec::new());
        }
        let bytes = positions.start - segment.base()..positions.end - segment.base();
        Leaving::new(engine.directories.drives(), segment, None).read(bytes)
    }
}

/// What an [`Item`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Record,
    /// It may stand for records that its source lacks, and so may a padding.
    Filler,
    Padding,
}

/// A valid record, or the head of a padding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) kind: Kind,
    pub(super) positions: Range<Position>,
    pub(super) bytes: Vec<u8>,
}

impl Item {
    /// Requires: it is not a padding.
    pub(super) fn view(&self) -> MessageView<'_> {
        MessageView::parse(&self.bytes).expect("the record was verified")
    }
}

/// The bytes that a source has of one segment. To it, what cannot be read is just invalid.
pub(super) struct Window<'a> {
    pub(super) source: &'a dyn Source,
    /// The last error of the source.
    pub(super) error: Option<Error>,
    /// No byte from here on is read.
    end: Position,
    segment_end: Position,
    start: Position,
    buffer: Vec<u8>,
    read_bytes: u64,
    /// Bytes that searches may still checksum, which limits the time for a crafted source.
    allowance: u64,
}

impl<'a> Window<'a> {
    /// Returns a window on the bytes of the segment that has the last one before `end`.
    pub(super) fn new(engine: &Engine, source: &'a dyn Source, end: Position) -> Self {
        let len = engine.options.segment_size;
        Self {
            source,
            error: None,
            end,
            segment_end: Position::new(end.get().next_multiple_of(len)),
            start: Position::ZERO,
            buffer: Vec::new(),
            read_bytes: FIRST_READ_BYTES,
            allowance: 4 * len,
        }
    }

    /// Returns up to `len` bytes at `at`.
    pub(super) fn bytes(&mut self, at: Position, len: u64) -> &[u8] {
        let end = self.end.min(at + len);
        if end <= at {
            return &[];
        }
        let buffered = self.start..self.start + self.buffer.len() as u64;
        if at < buffered.start || buffered.end < end {
            let continues = self.source.reads_anywhere() && buffered.contains(&at);
            let from = if continues { buffered.end } else { at };
            self.buffer.drain(..self.buffer.len() - (from - at) as usize);
            match self.source.read(from..self.end.min(at + len.max(self.read_bytes))) {
                Ok(bytes) => self.buffer.extend(bytes),
                Err(error) => self.error = Some(error),
            }
            self.start = at;
            self.read_bytes = MAX_READ_BYTES.min(2 * self.read_bytes);
        }
        let end = self.buffer.len().min((end - self.start) as usize);
        &self.buffer[(at - self.start) as usize..end]
    }

    /// Returns what begins at `at`, if that is valid.
    pub(super) fn item(&mut self, at: Position) -> Option<Item> {
        let left = self.segment_end.since(at);
        let item = match classify_head(self.bytes(at, PADDING_BYTES), left) {
            Ok(size) => self.record(at, size)?,
            Err(Content::Padding) => {
                let bytes = self.bytes(at, PADDING_BYTES).to_vec();
                Item { kind: Kind::Padding, positions: at..self.segment_end, bytes }
            }
            Err(_) => return None,
        };
        let is_complete = !self.source.is_unreadable(&(at..at + item.bytes.len() as u64));
        is_complete.then_some(item)
    }

    fn record(&mut self, at: Position, size: u64) -> Option<Item> {
        let room = self.segment_end.since(at + PADDING_BYTES);
        let size = check_size(self.bytes(at, size.min(SIZE_PREFIX_BYTES)), room).ok()?;
        let Content::Record(view) = classify(self.bytes(at, size), at.get()) else { return None };
        let kind = if is_filler(&view) { Kind::Filler } else { Kind::Record };
        Some(Item {
            kind,
            positions: at..at + u64::from(view.size()),
            bytes: view.bytes().to_vec(),
        })
    }

    /// Returns the start of the first valid item after `at`, or `end` if there is none before that.
    pub(super) fn next_after(&mut self, mut at: Position, end: Position) -> Position {
        while at + 1 < end {
            let within = FIRST_READ_BYTES.min(end - at - 1);
            // The read begins at `at`, where a source may insist on a record.
            let bytes = self.bytes(at, 1 + within + SIZE_PREFIX_BYTES).to_vec();
            let Some(bytes) = bytes.get(1..) else { break };
            let first = at + 1;
            let search = Search {
                bytes,
                position: first.get(),
                within: within as usize,
                left: self.segment_end - first,
                readable: self.end - first,
            };
            let mut allowance = self.allowance;
            let is_valid = |distance| self.item(first + distance as u64).is_some();
            let found = search.run(&mut allowance, is_valid);
            self.allowance = allowance;
            if let Some(distance) = found {
                return first + distance as u64;
            }
            if (bytes.len() as u64) < within {
                break;
            }
            at += within;
        }
        end
    }
}
