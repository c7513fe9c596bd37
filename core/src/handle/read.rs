//! The methods of [`Store`] that read messages, wait for new ones, and open cursors.

use std::sync::Arc;
use std::time::Duration;

use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::disk::Slice;
use spanlog_engine::error::Result;
use spanlog_engine::index::consume_queue::TagFilter;
use spanlog_engine::read::{Batch, KeyQuery, ReadLimits, ReadStatus};

use crate::cursor::CursorOptions;
use crate::filter::PropertyFilter;
use crate::handle::backend::Backend::{Local, Remote};
use crate::handle::cursor::Cursor;
use crate::handle::store::Store;
use crate::handle::watch::{Watch, WatchBackend};
use crate::sharing::{CursorRequest, OpenRequest, RemoteCursor, Request};

impl Store {
    /// Reads one batch of a queue, starting at offset `from`. To read all its messages, use
    /// [`Store::messages`].
    ///
    /// Returns as many messages as `limits` allow, but at least one if there is any.
    /// [`Batch::status`] returns the reason why a batch is empty. The messages stay valid for as
    /// long as the batch exists, even after the store is closed or retention deletes them. All
    /// messages appended before the call can be read.
    ///
    /// A batch ends before a message that was lost with its disk. A read that starts at one logs a
    /// warning and returns [`ReadStatus::Removed`], with [`Batch::next`] after the lost messages.
    ///
    /// # Errors
    /// - `Invalid`: `max_messages` is 0.
    /// - `Offline`, `Corrupt`, `Io`: the first message cannot be read. The error names the file and
    ///   the position.
    /// - `Full`: batches and slices hold all `max_maps` mappings, or `refuse_reads` is in effect.
    /// - `Closed`: the store was closed.
    ///
    /// ```
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// store.append(&Message::new("orders", 0, b"tea"))?;
    /// let batch = store.read("orders", 0, QueueOffset::ZERO, ReadLimits::new().max_messages(10))?;
    /// for stored in &batch {
    ///     assert_eq!(&*stored.decode_verified()?.body()?, b"tea");
    /// }
    /// assert_eq!(batch.next(), QueueOffset::new(1));
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn read(
        &self,
        topic: &str,
        queue: u32,
        from: QueueOffset,
        limits: ReadLimits,
    ) -> Result<Batch> {
        let batch = match self.backend()? {
            Local(store) => store.read(topic, queue, from, limits),
            Remote(remote) => {
                remote.call(Request::Read(topic, queue, from, TagFilter::all(), None, limits))
            }
        }?;
        Ok(warn_if_lost(batch, (topic, queue), from))
    }

    /// Like [`Store::read`], but returns only messages whose tags match `filter`. The queue
    /// contains hashes of the tags, so most other messages are skipped without being read.
    ///
    /// One read checks a limited number of messages. With
    /// [`ReadStatus::NoMatch`](crate::read::ReadStatus::NoMatch) there may be matches further on:
    /// continue at [`Batch::next`].
    ///
    /// # Errors
    /// As [`Store::read`].
    pub fn read_filtered(
        &self,
        topic: &str,
        queue: u32,
        from: QueueOffset,
        filter: &TagFilter,
        limits: ReadLimits,
    ) -> Result<Batch> {
        let batch = match self.backend()? {
            Local(store) => store.read_filtered(topic, queue, from, filter, limits),
            Remote(remote) => {
                remote.call(Request::Read(topic, queue, from, filter.clone(), None, limits))
            }
        }?;
        Ok(warn_if_lost(batch, (topic, queue), from))
    }

    /// Like [`Store::read_filtered`], but returns only messages whose properties also meet
    /// `condition`. Without a tag filter every record has to be read, so one read checks fewer
    /// messages.
    ///
    /// # Errors
    /// As [`Store::read`].
    pub fn read_where(
        &self,
        topic: &str,
        queue: u32,
        from: QueueOffset,
        filter: &TagFilter,
        condition: &PropertyFilter,
        limits: ReadLimits,
    ) -> Result<Batch> {
        let batch = match self.backend()? {
            Local(store) => store.read_where(topic, queue, from, filter, condition, limits),
            Remote(remote) => {
                let text = Some(condition.as_str());
                remote.call(Request::Read(topic, queue, from, filter.clone(), text, limits))
            }
        }?;
        Ok(warn_if_lost(batch, (topic, queue), from))
    }

    /// Returns the raw bytes of the record at `position`.
    ///
    /// # Errors
    /// - `Gone`: the record was deleted by retention or lost with its directory.
    /// - `Offline`: the record is in a directory that is offline.
    /// - `Invalid`: no record starts at `position`.
    /// - `Full`: batches and slices hold all `max_maps` mappings, or `refuse_reads` is in effect.
    /// - `Io`: the disk cannot read the record.
    /// - `Closed`: the store was closed.
    pub fn get(&self, position: Position) -> Result<Slice> {
        match self.backend()? {
            Local(store) => store.get(position),
            Remote(remote) => remote.call(Request::Get(position)),
        }
    }

    /// Finds the messages of `topic` with the given key, newest first.
    ///
    /// This includes prepared transactions, which [`Store::read`] does not return. Topic, key and
    /// time range are compared with each message itself, so hash collisions do not matter.
    ///
    /// The search starts at the newest message with the key, and skips the index files outside the
    /// time range. Where the key index is incomplete, corrupt or disabled, the log is searched
    /// instead.
    ///
    /// # Errors
    /// - `Invalid`: `max_messages` is 0.
    /// - `Corrupt`: a record is corrupt, and `on_damage` is not
    ///   [`OnDamage::Skip`](crate::config::OnDamage::Skip).
    /// - `Offline`: a part of the log is offline, and `allow_offline` is not set.
    /// - `Full`: batches and slices hold all `max_maps` mappings, or `refuse_reads` is in effect.
    /// - `Io`: a file cannot be read.
    /// - `Closed`: the store was closed.
    ///
    /// ```
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// # use spanlog::read::KeyQuery;
    /// store.append(&Message::new("orders", 0, b"tea").keys(&["customer-4"]))?;
    /// assert_eq!(store.query("orders", "customer-4", &KeyQuery::new())?.len(), 1);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn query(&self, topic: &str, key: &str, query: &KeyQuery) -> Result<Batch> {
        match self.backend()? {
            Local(store) => store.query(topic, key, query),
            Remote(remote) => remote.call(Request::Query(topic, key, *query)),
        }
    }

    /// Finds the messages of `topic` with the given unique id, newest first. There is only one,
    /// unless a producer used the id twice.
    ///
    /// If there is none, `id` is interpreted as a RocketMQ message id, which consists of the
    /// store's address and the position of the record.
    ///
    /// # Errors
    /// As [`Store::query`].
    pub fn find_by_id(&self, topic: &str, id: &str) -> Result<Batch> {
        match self.backend()? {
            Local(store) => store.find_by_id(topic, id),
            Remote(remote) => remote.call(Request::FindById(topic, id)),
        }
    }

    /// Picks up new messages and deleted segments in a store that was opened read-only while
    /// another process writes to it. Returns true if there were any.
    ///
    /// Methods that wait, such as [`Store::wait`], do this by themselves. In a store opened for
    /// writing, this does nothing and returns false.
    ///
    /// Messages may become visible before the writer has made them durable. New messages are
    /// recognized by their checksums; one without a record checksum only by its structure and the
    /// checksum of its body.
    ///
    /// # Errors
    /// `Io`, `Offline` or `Corrupt` if the store's files cannot be read; `Closed` if the store was
    /// closed.
    pub fn refresh(&self) -> Result<bool> {
        match self.backend()? {
            Local(store) => store.refresh(),
            Remote(remote) => {
                remote.client.check_open()?;
                Ok(false)
            }
        }
    }

    /// Waits until a queue has a readable message at or after offset `from`. Returns true if it
    /// has, false if `timeout` elapsed. A timeout of zero checks without waiting.
    ///
    /// The queue need not exist yet. If retention has deleted the message at `from`, this returns
    /// true, and reading returns [`ReadStatus::TooSmall`](crate::read::ReadStatus::TooSmall).
    ///
    /// Any number of threads may wait. They wake as soon as an appended message can be read; with
    /// group durability, that is when it is durable. In a store without background threads, running
    /// [`Task::Index`](crate::embedding::Task::Index) wakes them.
    ///
    /// # Errors
    /// `Closed` if the store was closed, or is closed during the wait. In a store opened read-only
    /// also the errors of [`Store::refresh`].
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// let receipt = store.append(&Message::new("orders", 0, b"tea"))?;
    /// assert!(store.wait("orders", 0, receipt.queue_offset, Duration::from_secs(10))?);
    /// assert!(!store.wait("orders", 0, receipt.queue_offset + 1, Duration::ZERO)?);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn wait(
        &self,
        topic: &str,
        queue: u32,
        from: QueueOffset,
        timeout: Duration,
    ) -> Result<bool> {
        match self.backend()? {
            Local(store) => store.wait(topic, queue, from, timeout),
            Remote(remote) => {
                remote.client.wait(timeout, |time| Request::Wait(topic, queue, from, time))
            }
        }
    }

    /// Waits until the readable part of the log extends past `after`. Otherwise like
    /// [`Store::wait`].
    ///
    /// # Errors
    /// As [`Store::wait`].
    pub fn wait_appended(&self, after: Position, timeout: Duration) -> Result<bool> {
        match self.backend()? {
            Local(store) => store.wait_appended(after, timeout),
            Remote(remote) => {
                remote.client.wait(timeout, |time| Request::WaitAppended(after, time))
            }
        }
    }

    /// Creates a watch for messages of a queue, which need not exist yet. With `None` for `queue`,
    /// it covers all queues of the topic, including those created later.
    ///
    /// # Errors
    /// `Closed` if the store was closed; `Io` if the process has no free file descriptor.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// let watch = store.watch("orders", None)?;
    /// store.append(&Message::new("orders", 0, b"tea"))?; // usually in another thread
    /// assert!(watch.wait(Duration::from_secs(60))?);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn watch(&self, topic: &str, queue: Option<u32>) -> Result<Watch> {
        let topic = topic.to_owned();
        Watch::open(&self.0, move |store| match store.current() {
            Local(store) => WatchBackend::local(store.watch(&topic, queue)?),
            Remote(remote) => {
                WatchBackend::remote(&remote.client, &OpenRequest::Watch(&topic, queue))
            }
        })
    }

    /// Creates a watch for records of any topic, at the end of the log.
    ///
    /// # Errors
    /// `Closed` if the store was closed; `Io` if the process has no free file descriptor.
    pub fn watch_appended(&self) -> Result<Watch> {
        Watch::open(&self.0, |store| match store.current() {
            Local(store) => WatchBackend::local(store.watch_appended()?),
            Remote(remote) => WatchBackend::remote(&remote.client, &OpenRequest::WatchAppended),
        })
    }

    /// Opens the cursor `name` of a topic. Creates it if it does not exist.
    ///
    /// It can be opened several times. Each message is delivered to one of its handles.
    ///
    /// # Errors
    /// - `Invalid`: the name, the topic or an option is invalid, or the store was opened read-only.
    /// - `Corrupt`: the journal is corrupt. Repair the store.
    /// - `Io`, `Full`: the cursor cannot be saved.
    /// - `Closed`: the store was closed.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new())?;
    /// let options = CursorOptions::new().visibility(Duration::from_secs(60)).max_attempts(5);
    /// let cursor = store.cursor("orders", "billing", options)?;
    /// assert_eq!((cursor.topic(), cursor.name()), ("orders", "billing"));
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    pub fn cursor(&self, topic: &str, name: &str, options: CursorOptions) -> Result<Cursor> {
        let topic = topic.to_owned();
        let name = name.to_owned();
        let opened = self.0.open_dependent(move |store| match store.current() {
            Local(store) => store.cursor(&topic, &name, options.clone()).map(Local),
            Remote(remote) => {
                RemoteCursor::open(&remote.client, &topic, &name, options.clone()).map(Remote)
            }
        })?;
        // Only now: after a fork or a takeover, the saved options may have been changed.
        match opened.first() {
            Local(member) => member.save_options()?,
            Remote(remote) => remote.call(CursorRequest::SaveOptions)?,
        }
        Ok(Cursor(Arc::new(opened), Arc::downgrade(&self.0)))
    }
}

/// Logs the messages that a read has skipped, in the process that misses them: iterators do not
/// show the status of their batches.
#[inline]
fn warn_if_lost(batch: Batch, (topic, queue): (&str, u32), from: QueueOffset) -> Batch {
    if batch.status() == ReadStatus::Removed && batch.has_met_loss() {
        log::warn!("queue {topic}/{queue}: skipping the lost messages {from}..{}", batch.next());
    }
    batch
}
