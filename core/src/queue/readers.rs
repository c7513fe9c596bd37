//! Creating, acknowledging and removing readers. The slowest one determines which records are kept.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use spanlog_engine::base::waiting::Waiter;
use spanlog_engine::disk::EventFd;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::queue::frame::RecordBoundary;
use crate::queue::meta::{MAX_READER_NAME_BYTES, MAX_READERS, Meta};
use crate::queue::read::OnOffline;
use crate::queue::read_buffer::ReadBuffer;
use crate::queue::reader::{Reader, ReaderPositions};
use crate::queue::record_queue::RecordQueue;

impl RecordQueue {
    /// Returns the reader `name`. Creates it at the first record kept if it does not exist.
    ///
    /// # Errors
    /// `Invalid` for an invalid name, `TooLarge` if there are already [`MAX_READERS`], or an error
    /// from writing the meta page.
    pub fn reader(&self, name: &str) -> Result<Arc<Waiter<Reader>>> {
        check_name(name)?;
        let mut meta = self.meta.lock();
        if let Some(known) = meta.reader(name) {
            EventFd::get_or_create(&known.condition().event)?;
            return Ok(known);
        }
        if meta.readers.len() == MAX_READERS && !self.options.read_only {
            let error =
                Error::new(ErrorKind::TooLarge, "the queue has the maximum number of readers");
            return Err(error.at(&self.root).with_limit(MAX_READERS as u64));
        }
        let reader = Reader::new(name);
        EventFd::get_or_create(&reader.event)?;
        let reader = self.readable.register(reader);
        let start = meta.start;
        meta.readers.push(ReaderPositions::new(Arc::clone(&reader), start));
        if self.options.read_only {
            return Ok(reader);
        }
        if let Err(error) = self.write_meta(&mut meta, false) {
            meta.readers.pop();
            self.readable.unregister(&reader);
            return Err(error);
        }
        Ok(reader)
    }

    /// Removes a reader, so that no records are kept for it.
    ///
    /// # Errors
    /// `Invalid` if there is no such reader, or an error from writing the meta page: the reader
    /// then exists again when the queue is reopened.
    pub fn remove_reader(&self, name: &str) -> Result<()> {
        self.check_writable()?;
        let mut meta = self.meta.lock();
        let Some(at) = meta.readers.iter().position(|positions| positions.name() == name) else {
            let text = format!("the queue has no reader {name:?}");
            return Err(Error::new(ErrorKind::Invalid, text).at(&self.root));
        };
        let reader = meta.readers.remove(at).reader;
        let outcome = self.update_start(&mut meta);
        drop(meta);
        // Waits for a call that found the reader before it was removed.
        reader.condition().frames.lock().release();
        // Wakes all calls that wait for records.
        reader.condition().raise();
        self.wake_reader(name);
        self.readable.unregister(&reader);
        self.notify_space();
        outcome
    }

    /// Wakes all calls that wait for records of the reader `name`.
    pub fn wake_reader(&self, name: &str) {
        self.readable.notify(|reader| {
            let is_named = *reader.name == *name;
            if is_named {
                reader.raise();
            }
            is_named
        });
    }

    /// Notifies a waiter that was just rearmed, if there are records. Taking the lock of the tail
    /// makes sure that a concurrent push either is seen or sees the waiter.
    pub fn check_waiter(&self, waiter: &Waiter<Reader>) {
        drop(self.tail.lock());
        let appended = self.appended.load();
        self.readable.notify_one(waiter, |reader| reader.check(appended));
    }

    /// Acknowledges all records before `boundary` for a reader. Does nothing if they are
    /// acknowledged.
    ///
    /// # Errors
    /// `Closed` if the reader was removed, or an error from writing the meta page: the
    /// acknowledgement is then effective until the queue is reopened.
    pub fn ack_up_to(&self, reader: &Arc<Waiter<Reader>>, boundary: RecordBoundary) -> Result<()> {
        self.check_writable()?;
        let mut meta = self.meta.lock();
        let acknowledged = &mut meta.progress(reader)?.acknowledged;
        if boundary <= *acknowledged {
            return Ok(());
        }
        *acknowledged = boundary;
        let outcome = self.update_start(&mut meta);
        drop(meta);
        self.notify_space();
        outcome
    }

    /// Moves the start to the last acknowledgement of the slowest reader and writes the meta page.
    fn update_start(&self, meta: &mut Meta) -> Result<()> {
        let slowest = meta.readers.iter().map(|positions| positions.acknowledged).min();
        let start = match slowest {
            Some(slowest) => slowest.max(meta.start),
            None => meta.start,
        };
        self.set_start(meta, start);
        self.write_meta(meta, false)
    }

    /// Sets the first record kept, and the end of the capacity accordingly.
    pub fn set_start(&self, meta: &mut Meta, start: RecordBoundary) {
        meta.start = start;
        let first = self.ring.number_of(start.position);
        let unused = meta.bridges.unused_segments(first, self.options.segment_size);
        let end = first + unused + self.capacity();
        self.limit.store(self.ring.base_of(end).get(), Ordering::Release);
    }

    /// Wakes pushes that wait for space and the thread that preallocates segments.
    fn notify_space(&self) {
        if self.space.has_waiters() {
            let limit = self.limit.load(Ordering::Acquire);
            self.space.notify(|&end| end <= limit);
        }
        self.prepare_notifier.notify();
        self.flush_notifier.keep_active();
    }

    /// Drops the records of the oldest segment. Returns false if there is none to drop.
    pub fn drop_oldest(&self) -> Result<bool> {
        let start = self.meta.lock().start;
        let next = self.ring.base_of(self.ring.number_of(start.position) + 1);
        if next >= self.appended.load() {
            return Ok(false);
        }
        let known = self.tail.lock().first_record_from(next);
        let boundary = match known {
            Some(boundary) => boundary,
            // Not under the lock of the meta page: reading can evict mappings, which needs it.
            None => self.find_record(&mut ReadBuffer::default(), next, OnOffline::Pass)?,
        };
        let mut meta = self.meta.lock();
        if meta.start != start {
            return Ok(true);
        }
        debug_assert!(boundary.position > start.position, "dropping records advances the start");
        meta.dropped += meta.bridges.records(start..boundary);
        self.set_start(&mut meta, boundary);
        self.write_meta(&mut meta, false)?;
        // An idle reader must not keep a file in use whose records were dropped.
        for ReaderPositions { reader, next, .. } in &meta.readers {
            if let Some(mut frames) = reader.condition().frames.try_lock() {
                frames.release_unless_covering(boundary.max(*next).position);
            }
        }
        drop(meta);
        self.notify_space();
        Ok(true)
    }

    /// Releases the segments of all readers.
    pub fn release_segments(&self) {
        let meta = self.meta.lock();
        let readers: Vec<_> =
            meta.readers.iter().map(|positions| Arc::clone(&positions.reader)).collect();
        drop(meta);
        for reader in readers {
            reader.condition().frames.lock().release();
        }
    }
}

/// Checks the name of a reader.
///
/// # Errors
/// `Invalid` unless the name has 1 to 24 ASCII letters, digits, dots, underscores or hyphens.
fn check_name(name: &str) -> Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if !name.is_empty() && name.len() <= MAX_READER_NAME_BYTES && name.bytes().all(is_allowed) {
        return Ok(());
    }
    let text = format!(
        "a reader name must have 1 to {MAX_READER_NAME_BYTES} characters of A-Z a-z 0-9 . _ -"
    );
    Err(Error::new(ErrorKind::Invalid, format!("{text}: {name:?}")))
}
