//! The meta page: the positions of a queue and its readers, in two slots that are written in turn.
//!
//! It has the same content as Satellite's meta page, but for several readers. The segments take
//! precedence over it: recovery reads the records after `flushed` to find the end of the queue, and
//! moves readers past that end back to it. The page ends with the identity of the queue, so that
//! the page of another queue is ignored.
//!
//! The page is not in an envelope. Its fields have fixed lengths, so that eight readers always fit
//! into a slot, and so that an acknowledgement can encode and compare it without allocating.

use std::mem;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use spanlog_engine::base::bytes::array;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::waiting::{Waiter, Waiters};
use spanlog_engine::disk::slots::Slots;
use spanlog_engine::disk::{Disk, File};
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::queue::bridge::Bridges;
use crate::queue::frame::RecordBoundary;
use crate::queue::reader::{Reader, ReaderPositions, removed};

/// The content of the meta page, and its file.
#[derive(Debug, Default)]
pub struct Meta {
    /// True if the queue was closed cleanly. It then ends at `writing`.
    pub clean: bool,
    /// True if a flush failed.
    pub poisoned: bool,
    /// Maximum number of segment files; 0 if there was no valid page.
    pub capacity_segments: u64,
    /// The first record kept.
    pub start: RecordBoundary,
    /// Boundary before which all records are durable. Satellite calls it the watermark.
    pub flushed: RecordBoundary,
    /// Position of the next write.
    pub writing: Position,
    /// Number of records dropped because the queue was full.
    pub dropped: u64,
    /// The readers, in the order of their creation.
    pub readers: Vec<ReaderPositions>,
    /// They are saved in the registry, since the page has no room for them.
    pub bridges: Bridges,
    /// Identity of the queue.
    pub identity: u64,
    /// None once the queue is closed, because another process may then write the file.
    slots: Option<Slots>,
    buffer: Vec<u8>,
    /// The page that was written last. Empty if it is unknown.
    written: Vec<u8>,
    /// Number of writes that changed more than [`PROGRESS_FIELDS`].
    changes: u64,
    /// The latest page that is known to be durable.
    synced: MetaVersion,
}

/// Identifies a page that was written. Later pages compare as greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetaVersion {
    changes: u64,
    flushed: Position,
    writing: Position,
}

/// The bytes of `flushed` and `writing`. Recovery finds later records without them.
const PROGRESS_FIELDS: Range<usize> = 26..50;

/// Maximum number of readers of a [`Queue`](crate::Queue).
pub const MAX_READERS: usize = 8;

/// Maximum length of a reader's name in bytes.
pub const MAX_READER_NAME_BYTES: usize = 24;

/// Number of reads after which a page without a valid slot counts as lost.
const READ_ATTEMPTS: usize = 8;

/// Number of bytes before the readers.
const HEAD_BYTES: usize = 58;

/// Number of bytes per reader, without its name.
const READER_BYTES: usize = 25;

/// Number of bytes of the queue's identity.
const IDENTITY_BYTES: usize = 8;

/// Maximum length of the page in bytes.
const MAX_BYTES: usize =
    HEAD_BYTES + MAX_READERS * (READER_BYTES + MAX_READER_NAME_BYTES) + IDENTITY_BYTES;

const _: () = assert!(MAX_BYTES <= Slots::MAX_PAYLOAD);

impl Meta {
    /// Reads the newest valid page with this identity, and registers its readers at `readable`.
    /// Creates the file if it does not exist.
    ///
    /// # Errors
    /// `Version` if a later release wrote the file, or any error of the disk.
    pub fn open(
        disk: &dyn Disk,
        path: &Path,
        identity: u64,
        readable: &Waiters<Reader>,
    ) -> Result<Self> {
        let (slots, payload) = Slots::open_or_create(disk, path)?;
        let page = Self::of_payload(payload.as_deref(), path, identity, readable);
        let buffer = Vec::with_capacity(MAX_BYTES);
        let written = Vec::with_capacity(MAX_BYTES);
        Ok(Self { identity, slots: Some(slots), buffer, written, ..page.unwrap_or_default() })
    }

    /// Like [`Meta::open`], for a page that cannot be written.
    pub fn read(
        disk: &dyn Disk,
        path: &Path,
        identity: u64,
        readable: &Waiters<Reader>,
    ) -> Result<Self> {
        // A read can overlap a write of the process that has the queue open.
        let mut attempts = (0..READ_ATTEMPTS).map(|_| Slots::read(disk, path));
        let payload = attempts.find_map(Result::transpose).transpose()?;
        let page = Self::of_payload(payload.as_deref(), path, identity, readable);
        Ok(Self { identity, ..page.unwrap_or_default() })
    }

    fn of_payload(
        payload: Option<&[u8]>,
        path: &Path,
        identity: u64,
        readable: &Waiters<Reader>,
    ) -> Option<Self> {
        let Some(content) = payload?.strip_suffix(&identity.to_be_bytes()) else {
            log::warn!("ignored the meta page of another queue: {}", path.display());
            return None;
        };
        Self::decode(content, readable)
    }

    /// Returns the positions of a reader.
    ///
    /// # Errors
    /// `Closed` if the reader was removed.
    pub fn progress(&mut self, reader: &Arc<Waiter<Reader>>) -> Result<&mut ReaderPositions> {
        let found =
            self.readers.iter_mut().find(|positions| Arc::ptr_eq(&positions.reader, reader));
        found.ok_or_else(removed)
    }

    /// Returns the reader `name`, if it exists.
    pub fn reader(&self, name: &str) -> Option<Arc<Waiter<Reader>>> {
        self.readers
            .iter()
            .find(|positions| positions.name() == name)
            .map(|positions| Arc::clone(&positions.reader))
    }

    /// Writes the page without flushing it: it survives the crash of the process, but not a power
    /// loss. Does nothing if it has not changed.
    ///
    /// # Errors
    /// `Closed` after [`Meta::close`], or any error of the disk. The previous page is then still
    /// valid.
    pub fn write(&mut self) -> Result<()> {
        self.encode();
        let slots = self.slots.as_ref().ok_or_else(closed)?;
        if self.buffer == self.written {
            return Ok(());
        }
        if let Err(error) = slots.put(&self.buffer) {
            self.written.clear();
            return Err(error);
        }
        if without_progress(&self.buffer) != without_progress(&self.written) {
            self.changes += 1;
        }
        mem::swap(&mut self.buffer, &mut self.written);
        Ok(())
    }

    /// Returns the version of the page. Requires: it was just written.
    pub fn version(&self) -> MetaVersion {
        debug_assert!(!self.written.is_empty(), "the page was written");
        MetaVersion { changes: self.changes, flushed: self.flushed.position, writing: self.writing }
    }

    /// Records that a version of the page is durable.
    pub fn set_synced(&mut self, version: MetaVersion) {
        self.synced = self.synced.max(version);
    }

    /// Returns the value of `writing` that is known to be durable.
    pub fn synced_writing(&self) -> Position {
        self.synced.writing
    }

    /// Returns true if the written page has changes that must become durable, such as an
    /// acknowledgement, or if enough records were flushed to justify writing another block.
    pub fn needs_sync(&self) -> bool {
        self.changes > self.synced.changes
            || self.flushed.position.since(self.synced.flushed) >= Slots::WORTHWHILE_BYTES
    }

    /// Returns the file, so that it can be flushed without holding the lock of the page.
    ///
    /// # Errors
    /// `Closed` after [`Meta::close`].
    pub fn file(&self) -> Result<Arc<dyn File>> {
        self.slots.as_ref().map(|slots| Arc::clone(slots.file())).ok_or_else(closed)
    }

    /// Closes the file. The page can no longer be written.
    pub fn close(&mut self) {
        self.slots = None;
    }

    /// Encodes the page into `buffer`. See `FORMAT.md`, section 11.
    fn encode(&mut self) {
        let out = &mut self.buffer;
        out.clear();
        out.push(u8::from(self.clean) | u8::from(self.poisoned) << 1);
        out.push(u8::try_from(self.readers.len()).expect("at most MAX_READERS"));
        let numbers = [
            self.capacity_segments,
            self.start.position.get(),
            self.start.number,
            self.flushed.position.get(),
            self.flushed.number,
            self.writing.get(),
            self.dropped,
        ];
        for number in numbers {
            out.extend_from_slice(&number.to_be_bytes());
        }
        assert_eq!(out.len(), HEAD_BYTES, "the readers start where `decode` expects them");
        for positions in &self.readers {
            out.push(u8::try_from(positions.name().len()).expect("at most MAX_READER_NAME_BYTES"));
            out.extend_from_slice(positions.name().as_bytes());
            let acknowledged = positions.acknowledged;
            for number in
                [acknowledged.position.get(), acknowledged.number, positions.next.position.get()]
            {
                out.extend_from_slice(&number.to_be_bytes());
            }
        }
        out.extend_from_slice(&self.identity.to_be_bytes());
    }

    /// Decodes the payload of a slot, and registers its readers at `readable`.
    pub fn decode(from: &[u8], readable: &Waiters<Reader>) -> Option<Self> {
        let number = |at: usize| array(from, at).map(u64::from_be_bytes);
        let boundary = |at| {
            Some(RecordBoundary { position: Position::new(number(at)?), number: number(at + 8)? })
        };
        let state = *from.first()?;
        let mut page = Self {
            clean: state & 1 != 0,
            poisoned: state & 2 != 0,
            capacity_segments: number(2)?,
            start: boundary(10)?,
            flushed: boundary(26)?,
            writing: Position::new(number(42)?),
            dropped: number(50)?,
            ..Self::default()
        };
        let mut at = HEAD_BYTES;
        for _ in 0..*from.get(1)? {
            let len = usize::from(*from.get(at)?);
            let name = str::from_utf8(from.get(at + 1..at + 1 + len)?).ok()?;
            let acknowledged = boundary(at + 1 + len)?;
            let reader = readable.register(Reader::new(name));
            page.readers.push(ReaderPositions::new(reader, acknowledged));
            at += READER_BYTES + len;
        }
        (from.len() >= at).then_some(page)
    }
}

/// Returns the bytes of a page before and after [`PROGRESS_FIELDS`].
fn without_progress(page: &[u8]) -> Option<(&[u8], &[u8])> {
    page.get(..PROGRESS_FIELDS.start).zip(page.get(PROGRESS_FIELDS.end..))
}

/// Returns the error of all calls on a closed queue.
pub fn closed() -> Error {
    Error::new(ErrorKind::Closed, "the queue was closed")
}
