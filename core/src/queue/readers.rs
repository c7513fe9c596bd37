//! The readers of a queue. The slowest one determines which records are kept.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::base::waiting::Waiter;
use spanlog_engine::disk::EventFd;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::queue::batch::{QueueBatch, QueueRecord};
use crate::queue::frame_reader::FrameReader;
use crate::queue::local_reader::Reader;
use crate::queue::meta::{
    MAX_READER_NAME_BYTES, MAX_READERS, Meta, ReaderPositions, RecordBoundary,
};
use crate::queue::record_queue::RecordQueue;

impl Meta {
    /// Returns the positions of a reader.
    ///
    /// # Errors
    /// `Closed` if the reader was removed.
    pub fn progress(&mut self, reader: &Arc<Waiter<Reader>>) -> Result<&mut ReaderPositions> {
        let found = self.readers.iter_mut().find(|own| Arc::ptr_eq(&own.reader, reader));
        found.ok_or_else(removed)
    }

    /// Returns the reader `name`, if it exists.
    pub fn reader(&self, name: &str) -> Option<Arc<Waiter<Reader>>> {
        self.readers.iter().find(|own| own.name() == name).map(|own| Arc::clone(&own.reader))
    }
}

/// Returns the error of all calls on a reader that was removed.
pub fn removed() -> Error {
    Error::new(ErrorKind::Closed, "the reader was removed")
}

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
        self.write_meta(&mut meta, false).inspect_err(|_| {
            meta.readers.pop();
            self.readable.unregister(&reader);
        })?;
        Ok(reader)
    }

    /// Returns the record that a new reader would pop first.
    pub fn peek_oldest(&self) -> Result<Option<QueueRecord>> {
        let mut frames = FrameReader::default();
        loop {
            let start = self.current_start()?;
            let visible = self.appended.published();
            if start.position >= visible.end() {
                return Ok(None);
            }
            match frames.read(self, start.position, visible) {
                Ok(Some(head)) => {
                    let mut batch = QueueBatch::new();
                    return batch.add(&head, &frames).map(|()| batch.get(0));
                }
                // The record was committed or dropped in the meantime.
                _ if self.current_start()? != start => {}
                Ok(None) => return Err(self.corrupt(start.position)),
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the error for a position without a valid record.
    pub fn corrupt(&self, at: Position) -> Error {
        let ring = &self.ring;
        let number = ring.number_of(at);
        match ring.get(number) {
            Some(segment) => Error::new(ErrorKind::Corrupt, "no valid record at this position")
                .at(segment.path())
                .with_offset(at.get()),
            None => Error::new(ErrorKind::Offline, "the segment file is missing")
                .at(&self.root)
                .with_range(ring.base_of(number).get()..ring.base_of(number + 1).get()),
        }
    }

    /// Removes a reader, so that no records are kept for it.
    ///
    /// # Errors
    /// `Invalid` if there is no such reader, or an error from writing the meta page: the reader
    /// then exists again when the queue is reopened.
    pub fn remove_reader(&self, name: &str) -> Result<()> {
        self.check_writable()?;
        let mut meta = self.meta.lock();
        let Some(at) = meta.readers.iter().position(|own| own.name() == name) else {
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
        self.readable.notify(|reader| (*reader.name == *name).then(|| reader.raise()).is_some());
    }

    /// Notifies a waiter that was just rearmed, if there are records. Taking the lock of the tail
    /// makes sure that a concurrent push either is seen or sees the waiter.
    pub fn check_waiter(&self, waiter: &Waiter<Reader>) {
        drop(self.tail.lock());
        let appended = self.appended.load();
        self.readable.notify_one(waiter, |reader| reader.check(appended));
    }

    /// Commits all records before `boundary` for a reader. Does nothing if they are committed.
    ///
    /// # Errors
    /// `Closed` if the reader was removed, or an error from writing the meta page: the commit is
    /// then effective until the queue is reopened.
    pub fn commit(&self, reader: &Arc<Waiter<Reader>>, boundary: RecordBoundary) -> Result<()> {
        self.check_writable()?;
        let mut meta = self.meta.lock();
        let committed = &mut meta.progress(reader)?.committed;
        if boundary <= *committed {
            return Ok(());
        }
        *committed = boundary;
        let outcome = self.update_start(&mut meta);
        drop(meta);
        self.notify_space();
        outcome
    }

    /// Moves the start to the last commit of the slowest reader and writes the meta page.
    fn update_start(&self, meta: &mut Meta) -> Result<()> {
        let slowest = meta.readers.iter().map(|own| own.committed).min();
        let start = slowest.map_or(meta.start, |slowest| slowest.max(meta.start));
        self.set_start(meta, start);
        self.write_meta(meta, false)
    }

    /// Sets the first record kept, and the end of the capacity accordingly.
    pub fn set_start(&self, meta: &mut Meta, start: RecordBoundary) {
        meta.start = start;
        let end = self.ring.number_of(start.position) + self.capacity();
        self.limit.store(self.ring.base_of(end).get(), Ordering::Release);
    }

    /// Wakes pushes that wait for space and the thread that preallocates segments.
    fn notify_space(&self) {
        if self.space.has_waiters() {
            let limit = self.limit.load(Ordering::Acquire);
            self.space.notify(|&end| end <= limit);
        }
        self.prepare_notifier.notify();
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
            None => self.find_record(&mut FrameReader::default(), next)?,
        };
        let mut meta = self.meta.lock();
        if meta.start != start {
            return Ok(true);
        }
        meta.dropped += boundary.number - start.number;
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
        let readers: Vec<_> = meta.readers.iter().map(|own| Arc::clone(&own.reader)).collect();
        drop(meta);
        readers.iter().for_each(|reader| reader.condition().frames.lock().release());
    }

    /// Returns the first valid record at or after `from`, or the end of the queue.
    pub fn find_record(&self, frames: &mut FrameReader, from: Position) -> Result<RecordBoundary> {
        // Loaded first: a record that is pushed in the meantime must be found, not skipped.
        let end = self.end_boundary();
        Ok(frames.find(self, from, self.appended.published())?.unwrap_or(end))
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
