//! The state of one named reader: what its handles share, and its positions.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::base::waiting::Waiter;
use spanlog_engine::disk::EventFd;
use spanlog_engine::error::{Error, ErrorKind};

use crate::queue::frame::RecordBoundary;
use crate::queue::read_buffer::ReadBuffer;

/// What all handles of a reader share. Its positions are in the meta page. As the condition of a
/// [`Waiter`], it is met when there are records after `seen`.
#[derive(Debug)]
pub struct Reader {
    pub name: Box<str>,
    /// Locked during each call that reads or moves the reader.
    pub frames: Mutex<ReadBuffer>,
    seen: AtomicU64,
    /// Readable while the condition is met. Created with the first handle.
    pub event: OnceLock<EventFd>,
    /// A caller has the descriptor. Until then, it is not updated.
    pub is_polled: AtomicBool,
}

impl Reader {
    pub fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            frames: Mutex::default(),
            seen: AtomicU64::new(0),
            event: OnceLock::new(),
            is_polled: AtomicBool::new(false),
        }
    }

    /// Returns true if the condition is met, and signals the event in that case.
    pub fn check(&self, appended: Position) -> bool {
        let is_met = appended.get() > self.seen.load(Ordering::Relaxed);
        if is_met {
            self.raise();
        }
        is_met
    }

    fn polled_event(&self) -> Option<&EventFd> {
        let event = self.event.get()?;
        if self.is_polled.load(Ordering::SeqCst) { Some(event) } else { None }
    }

    pub fn raise(&self) {
        if let Some(event) = self.polled_event() {
            event.raise();
        }
    }

    pub fn reset(&self, seen: Position) {
        self.seen.store(seen.get(), Ordering::Relaxed);
        if let Some(event) = self.polled_event() {
            event.clear();
        }
    }
}

/// The positions of a reader. Only `acknowledged` is restored from the meta page.
#[derive(Debug)]
pub struct ReaderPositions {
    pub reader: Arc<Waiter<Reader>>,
    /// Boundary before which all records are acknowledged.
    pub acknowledged: RecordBoundary,
    /// The next record to be read.
    pub next: RecordBoundary,
    /// Dropped records before this boundary were reported to the reader.
    pub reported: RecordBoundary,
    /// Boundaries from which corrupt records were skipped. Without a valid record there, their
    /// record numbers are not known from the segments.
    pub skipped: Vec<RecordBoundary>,
    /// Corrupt bytes that were skipped up to offline ones. No boundary is known at their end, so
    /// `next` has stayed at their start.
    pub partly_skipped: Option<(RecordBoundary, Position)>,
    /// Where the last failed pop was, if it has reported offline records. No others are skipped.
    pub offline_at: Option<RecordBoundary>,
}

impl ReaderPositions {
    /// Returns the positions of a reader that continues after its last acknowledgement.
    pub fn new(reader: Arc<Waiter<Reader>>, acknowledged: RecordBoundary) -> Self {
        Self {
            reader,
            acknowledged,
            next: acknowledged,
            reported: RecordBoundary::default(),
            skipped: Vec::new(),
            partly_skipped: None,
            offline_at: None,
        }
    }

    /// Records that a pop or a peek returns `error`.
    pub fn note_failure(&mut self, error: &Error) {
        self.offline_at = (error.kind() == ErrorKind::Offline).then_some(self.next);
    }

    /// Returns the name of the reader.
    pub fn name(&self) -> &str {
        &self.reader.condition().name
    }
}

/// Returns the error of all calls on a reader that was removed.
pub fn removed() -> Error {
    Error::new(ErrorKind::Closed, "the reader was removed")
}
