//! Reading messages of a store, and waiting for new ones.

use std::sync::Arc;
use std::time::Duration;

use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::condition::{TopicQueues, WaitCondition, WaitTarget};
use spanlog_engine::consume_queue::{Bounds, TagFilter};
use spanlog_engine::disk::Slice;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::read;
use spanlog_engine::read::{
    Batch, Boundary, KeyQuery, ReadLimits, Watcher, offset_at, read_filtered, read_queue,
    read_where,
};

use crate::cursor::OpenRequest;
use crate::filter::PropertyFilter;
use crate::ipc::{Backend, local};
use crate::store::{LocalStore, Request, Store};
use crate::watch::{Watch, WatchBackend};

impl Store {
    /// Reads messages of a queue, starting at offset `from`.
    ///
    /// Returns as many messages as `limits` allow, but at least one if there is any.
    /// [`Batch::status`] returns the reason why a batch is empty. The messages stay valid for as
    /// long as the batch exists, even after the store is closed or retention deletes them. All
    /// messages appended before the call can be read.
    ///
    /// # Errors
    /// - `Invalid`: `max_messages` is 0.
    /// - `Offline`, `Corrupt`, `Io`: the first message cannot be read. The error names the file and
    ///   the position.
    /// - `Full`: batches and slices hold all `max_maps` mappings, or `refuse_reads` is in effect.
    /// - `Closed`: the store was closed.
    pub fn read(
        &self,
        topic: &str,
        queue: u32,
        from: QueueOffset,
        limits: ReadLimits,
    ) -> Result<Batch> {
        let request = || Request::Read(topic, queue, from, TagFilter::all(), None, limits);
        let store = local!(self.backend(), request());
        store.engine.check_open()?;
        store.read_batch(|| read_queue(&store.engine, (topic, queue), from, limits))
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
        let store = local!(self.backend(), Request::Get(position));
        store.engine.check_open()?;
        let record = store.with_refresh(|| store.record_at(position));
        record.inspect(|record| store.engine.log.counters.add_read(1, record.len() as u64))
    }

    /// Like [`Store::read`], but returns only messages whose tags match `filter`. The queue
    /// contains hashes of the tags, so most other messages are skipped without being read.
    ///
    /// One read checks a limited number of messages. With
    /// [`ReadStatus::NoMatch`](crate::ReadStatus::NoMatch) there may be matches further on:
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
        let request = || Request::Read(topic, queue, from, filter.clone(), None, limits);
        let store = local!(self.backend(), request());
        store.engine.check_open()?;
        store.read_batch(|| read_filtered(&store.engine, (topic, queue), from, filter, limits))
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
        let request = |text| Request::Read(topic, queue, from, filter.clone(), Some(text), limits);
        let store = local!(self.backend(), request(condition.as_str()));
        store.engine.check_open()?;
        store.read_batch(|| {
            read_where(
                &store.engine,
                (topic, queue),
                from,
                filter,
                |view| condition.matches(view),
                limits,
            )
        })
    }

    /// Finds the messages of `topic` with the given key, newest first.
    ///
    /// This includes prepared transactions, which [`Store::read`] does not return. Topic, key and
    /// time range are compared with each message itself, so hash collisions do not matter.
    ///
    /// The search starts at the newest message with the key. A time range limits the result, not
    /// the work. Where the key index is incomplete, corrupt or disabled, the log is searched
    /// instead.
    ///
    /// # Errors
    /// - `Invalid`: `max_messages` is 0.
    /// - `Corrupt`: a record is corrupt, and `on_damage` is not
    ///   [`OnDamage::Skip`](crate::OnDamage::Skip).
    /// - `Offline`: a part of the log is offline, and `allow_offline` is not set.
    /// - `Full`: batches and slices hold all `max_maps` mappings, or `refuse_reads` is in effect.
    /// - `Io`: a file cannot be read.
    /// - `Closed`: the store was closed.
    pub fn query(&self, topic: &str, key: &str, query: &KeyQuery) -> Result<Batch> {
        let store = local!(self.backend(), Request::Query(topic, key, *query));
        store.engine.check_open()?;
        store.read_batch(|| read::query(&store.engine, topic, key, query))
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
        let store = local!(self.backend(), Request::FindById(topic, id));
        store.engine.check_open()?;
        store.read_batch(|| read::find_by_id(&store.engine, topic, id))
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
        let store = local!(self.backend(), |remote| remote.client.check_open().map(|()| false));
        store.engine.check_open()?;
        store.view.as_ref().map_or(Ok(false), |view| view.refresh())
    }

    /// Waits until a queue has a readable message at or after offset `from`. Returns true if it
    /// has, false if `timeout` elapsed. A timeout of zero checks without waiting.
    ///
    /// The queue need not exist yet. If retention has deleted the message at `from`, this returns
    /// true, and reading returns [`ReadStatus::TooSmall`](crate::ReadStatus::TooSmall).
    ///
    /// Any number of threads may wait. They wake as soon as an appended message can be read; with
    /// group durability, that is when it is durable. In a store without background threads, running
    /// [`Task::Index`](crate::Task::Index) wakes them.
    ///
    /// # Errors
    /// `Closed` if the store was closed, or is closed during the wait. In a store opened read-only
    /// also the errors of [`Store::refresh`].
    pub fn wait(
        &self,
        topic: &str,
        queue: u32,
        from: QueueOffset,
        timeout: Duration,
    ) -> Result<bool> {
        let request = |time| Request::Wait(topic, queue, from, time);
        let store = local!(self.backend(), |remote| remote.client.wait(timeout, request));
        store.wait_for(WaitTarget::Queue(topic.into(), queue), from.get(), timeout)
    }

    /// Waits until the readable part of the log extends past `after`. Otherwise like
    /// [`Store::wait`].
    ///
    /// # Errors
    /// As [`Store::wait`].
    pub fn wait_appended(&self, after: Position, timeout: Duration) -> Result<bool> {
        let request = |time| Request::WaitAppended(after, time);
        let store = local!(self.backend(), |remote| remote.client.wait(timeout, request));
        store.wait_for(WaitTarget::Tail, after.get(), timeout)
    }

    /// Creates a watch for messages of a queue, which need not exist yet. With `None` for `queue`,
    /// it covers all queues of the topic, including those created later.
    ///
    /// # Errors
    /// `Closed` if the store was closed; `Io` if the process has no free file descriptor.
    pub fn watch(&self, topic: &str, queue: Option<u32>) -> Result<Watch> {
        let topic = topic.to_owned();
        Watch::open(&self.0, move |store| match store.current() {
            Backend::Local(store) => WatchBackend::local(store.watch(&topic, queue)?),
            Backend::Remote(remote) => {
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
            Backend::Local(store) => WatchBackend::local(store.watch_for(WaitTarget::Tail)?),
            Backend::Remote(remote) => {
                WatchBackend::remote(&remote.client, &OpenRequest::WatchAppended)
            }
        })
    }
}

impl LocalStore {
    pub(crate) fn bounds(&self, topic: &str, queue: u32) -> Result<Option<Bounds>> {
        let Some(queue) = self.engine.queues.find(topic, queue) else { return Ok(None) };
        self.engine.index_queue(queue, u64::MAX);
        Ok(queue.had_messages().then(|| queue.bounds()))
    }

    pub(crate) fn offset_at(
        &self,
        topic: &str,
        queue: u32,
        time_ms: i64,
        boundary: Boundary,
    ) -> Result<QueueOffset> {
        self.engine.check_open()?;
        self.with_refresh(|| offset_at(&self.engine, topic, queue, time_ms, boundary))
    }

    /// Like [`Self::with_refresh`], and counts the messages.
    fn read_batch(&self, read: impl Fn() -> Result<Batch>) -> Result<Batch> {
        let counters = &self.engine.log.counters;
        self.with_refresh(read).inspect(|batch| counters.add_read(batch.len(), batch.len_bytes()))
    }

    fn record_at(&self, position: Position) -> Result<Slice> {
        let mut reader = self.engine.log.reader();
        match reader.record(position)? {
            Some(span) => Ok(reader.slice(span)),
            None => {
                let text = "no record starts at this position";
                Err(Error::new(ErrorKind::Invalid, text).with_offset(position.get()))
            }
        }
    }

    /// Calls `read` for a caller, unless reads are refused. In a store opened read-only, refreshes
    /// and calls it again if the writer has deleted or moved a file in the meantime.
    pub(super) fn with_refresh<T>(&self, read: impl Fn() -> Result<T>) -> Result<T> {
        self.engine.directories.check_readable()?;
        match &self.view {
            None => read(),
            Some(view) => view.with_refresh(read),
        }
    }

    fn wait_for(&self, target: WaitTarget, seen: u64, timeout: Duration) -> Result<bool> {
        self.engine.check_open()?;
        let condition = WaitCondition::new(target, seen);
        if self.engine.is_met(&condition) {
            return Ok(true);
        }
        Watcher::new(&self.engine, condition, self.view.as_ref()).wait(timeout)
    }

    pub(super) fn watch(&self, topic: &str, queue: Option<u32>) -> Result<Watcher> {
        self.watch_for(match queue {
            Some(queue) => WaitTarget::Queue(topic.into(), queue),
            None => WaitTarget::Topic(Arc::new(TopicQueues::new(topic))),
        })
    }

    pub(super) fn watch_for(&self, target: WaitTarget) -> Result<Watcher> {
        self.engine.check_open()?;
        Ok(Watcher::new(&self.engine, WaitCondition::new(target, 0), self.view.as_ref()))
    }
}
