//! The table of operations: the methods of [`Store`] that are not on a hot path.
//!
//! A row produces the public method, the request of a client of a shared store, and the owner's
//! dispatch. Its implementation is the method of `LocalStore` with the same name.
//! `operations/table.rs` describes the syntax.

mod argument;
mod table;

use std::path::Path;
use std::time::Duration;

use crate::base::offsets::{Position, QueueOffset};
use crate::cleaner::DeletedSegment;
use crate::cursor::{CursorOffsets, CursorReport, Seek};
use crate::derived::Bounds;
use crate::options::{DirectoryOptions, Role};
use crate::parking::ParkedMessage;
use crate::read::Boundary;
use crate::replication::Replication;
use crate::retention::{CleanPlan, Usage};
use crate::store::{
    DirectoryReport, Inspection, Metrics, QueueReport, SegmentReport, Store, Watermarks,
};

table::operations! {
    /// Makes all messages appended before the call durable.
    ///
    /// # Errors
    /// - `Io`, `Full`: the flush failed. The store then accepts no more appends and must be
    ///   reopened, unless the process only lacked a resource such as file descriptors: then call
    ///   again.
    /// - `Poisoned`: an earlier flush failed.
    /// - `Closed`: the store was closed.
    fn flush() -> ();

    /// Waits until all messages appended before the call are in their consume queues. Functions
    /// that read messages do this themselves.
    ///
    /// # Errors
    /// `Corrupt`, `Offline` or `Io` if a record cannot be read for indexing; `Closed` if the store
    /// was closed. With group durability also the errors of [`Store::flush`].
    fn wait_indexed() -> ();

    /// Waits until the key index contains all messages that can be read from their queues. Lookups
    /// by key do not need this: they read unindexed messages from the log.
    ///
    /// # Errors
    /// `Io` or `Full` if the index cannot be written; `Closed` if the store was closed.
    fn wait_keys_indexed() -> ();

    /// Requests a round of cleaning now. It deletes expired segments regardless of `delete_hours`.
    ///
    /// Returns immediately. The background step [`Task::Clean`](crate::Task::Clean) deletes the
    /// segments.
    ///
    /// # Errors
    /// `Invalid` if the store was opened read-only; `Closed` if the store was closed.
    fn clean_now() -> ();

    /// Returns the decision that a round of cleaning would make about each segment now. Deletes
    /// nothing.
    ///
    /// `manual` plans a round requested with [`Store::clean_now`] rather than a scheduled one.
    ///
    /// # Errors
    /// `Closed` if the store was closed.
    fn plan_clean(manual: bool) -> CleanPlan;

    /// Returns the first and the next offset of a queue, or `None` if the queue never had a
    /// message.
    ///
    /// # Errors
    /// In a shared store, the errors of a call to the owner: see [`Store`].
    fn bounds(topic: &str, queue: u32) -> Option<Bounds>;

    /// Finds a message by its store time, in milliseconds since 1970, and returns its queue offset.
    ///
    /// If no message or several messages have exactly this time, `boundary` selects one. The result
    /// is correct even if the clock was set back while messages were stored. If the queue has no
    /// messages, it is the next offset.
    ///
    /// # Errors
    /// `Corrupt`, `Offline` or `Io` if a message cannot be read during the search; `Full` if
    /// batches and slices hold all `max_maps` mappings; `Closed` if the store was closed.
    fn offset_at(topic: &str, queue: u32, time_ms: i64, boundary: Boundary) -> QueueOffset;

    /// Returns up to `max_messages` delayed messages that were not delivered yet, earliest first:
    /// those of one topic, or of all.
    ///
    /// # Errors
    /// As [`Store::read`].
    fn delayed(topic: Option<&str>, max_messages: usize) -> Vec<ParkedMessage>;

    /// Cancels the delayed messages of `topic` that have `key` as one of their keys or as their
    /// unique id, and returns their number. It is as durable as an append. Messages that were
    /// delivered, and those with a delay level of a RocketMQ broker, are not affected.
    ///
    /// ```
    /// use std::time::Duration;
    /// use spanlog::{Message, Options, Store};
    /// let dir = tempfile::tempdir().unwrap();
    /// let store = Store::open(dir.path(), Options::new())?;
    /// let reminder = Message::new("reminders", 0, b"please pay").keys(&["order-7"]);
    /// store.append(&reminder.delay(Duration::from_secs(3600)))?;
    /// assert_eq!(store.cancel("reminders", "order-7")?, 1);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    ///
    /// # Errors
    /// As [`Store::append`] and [`Store::read`]. Some of the messages may have been canceled.
    fn cancel(topic: &str, key: &str) -> usize;

    /// Returns up to `max_messages` open transactions whose messages were created at least
    /// `min_age` ago, oldest first. Call this periodically to decide those that were abandoned.
    ///
    /// # Errors
    /// As [`Store::read`].
    fn transactions(min_age: Duration, max_messages: usize) -> Vec<ParkedMessage>;

    /// Returns the state of all cursors, ordered by topic and name. In a store opened read-only,
    /// this is the state last saved.
    ///
    /// # Errors
    /// `Corrupt` if the file with their progress is corrupt; `Io` if it or the consume queues
    /// cannot be read; `Full` if batches and slices hold all `max_maps` mappings; `Closed` if the
    /// store was closed.
    fn cursors() -> Vec<CursorReport>;

    /// Creates the cursor `to`, durably, with the progress of the cursor `from` of the same topic.
    ///
    /// # Errors
    /// `Invalid` if `from` does not exist, if `to` exists or is not a valid name, or if the store
    /// was opened read-only; `Corrupt` if the file with the progress of all cursors is corrupt;
    /// `Io` or `Full` if `to` cannot be saved; `Closed` if the store was closed.
    fn copy_cursor(topic: &str, from: &str, to: &str) -> ();

    /// Moves a cursor that is not open, durably.
    ///
    /// # Errors
    /// `Invalid` if the cursor does not exist or the store was opened read-only; `Locked` if it is
    /// open: use [`Cursor::seek`]; `Corrupt` if the file with the progress of all cursors is
    /// corrupt; `Io` or `Full` if the change cannot be saved. Also the errors of [`Cursor::seek`].
    ///
    /// [`Cursor::seek`]: crate::Cursor::seek
    fn reset_cursor(topic: &str, name: &str, seek: Seek) -> ();

    /// Deletes a cursor that is not open, durably.
    ///
    /// # Errors
    /// `Invalid` if the cursor does not exist or the store was opened read-only; `Locked` if it is
    /// open; `Corrupt` if the file with the progress of all cursors is corrupt; `Io` or `Full` if
    /// the change cannot be saved; `Closed` if the store was closed.
    fn delete_cursor(topic: &str, name: &str) -> ();

    /// Creates cursors with the given progress, durably. Replaces the progress of existing ones.
    /// Offsets past the end of a queue are set to the end.
    ///
    /// # Errors
    /// - `Invalid`: a topic or name is invalid, or the store was opened read-only. Nothing was
    ///   changed.
    /// - `Locked`: a cursor is open.
    /// - `Corrupt`: the file with the progress of all cursors is corrupt.
    /// - `Io`, `Full`: a cursor cannot be saved.
    /// - `Closed`: the store was closed.
    ///
    /// After errors other than `Invalid`, some of the cursors may have been changed.
    fn set_cursors(all: &[CursorOffsets]) -> ();

    /// Returns the current watermarks.
    ///
    /// # Errors
    /// In a shared store, the errors of a call to the owner: see [`Store`].
    fn watermarks() -> Watermarks;

    /// Measures the disks and returns the state of all directories.
    ///
    /// # Errors
    /// `Closed` if the store was closed.
    fn disks() -> Vec<DirectoryReport>;

    /// Returns the segments, ordered by position. Deleted segments that are still in use come
    /// first.
    ///
    /// # Errors
    /// In a shared store, the errors of a call to the owner: see [`Store`].
    fn segments() -> Vec<SegmentReport>;

    /// Returns the consume queues, ordered by topic and number.
    ///
    /// # Errors
    /// In a shared store, the errors of a call to the owner: see [`Store`].
    fn queues() -> Vec<QueueReport>;

    /// Returns the segments that retention has deleted since the store was opened, oldest first.
    /// Only the last 1000 are kept.
    ///
    /// # Errors
    /// In a shared store, the errors of a call to the owner: see [`Store`].
    fn deleted_segments() -> Vec<DeletedSegment>;

    /// Returns the complete state of the store. This measures the disks.
    ///
    /// # Errors
    /// `Closed` if the store was closed.
    fn inspect() -> Inspection;

    /// Returns the metrics. This measures the disks, and reads the index entries of unacknowledged
    /// messages. [`Metrics::metrics_text`] formats the result for Prometheus.
    ///
    /// With the option `shared`, these are the metrics of the owner, even in a read-only store.
    ///
    /// # Errors
    /// As [`Store::cursors`].
    #[sharing(asks_owner)]
    fn metrics() -> Metrics;

    /// Adds a directory to the open store, and creates it if necessary. New segments can use it.
    /// The entries of a [list](DirectoryOptions::split) are added one after the other.
    ///
    /// # Errors
    /// `Invalid` if it is one of the store's directories, is nested with one, or contains segments,
    /// or if the store was opened read-only; `Foreign` if it belongs to another store; `Locked` if
    /// another process uses it; `Io` or `Full` if it cannot be written; `Closed` if the store is.
    fn add_directory(options: &DirectoryOptions) -> ();

    /// Changes the role of a directory. If a flush had failed in it, it is put back into use.
    ///
    /// # Errors
    /// `Invalid` if the store has no such directory or was opened read-only, or if the directory
    /// contains the end of the log and would become read-only; `Io` or `Full` if the change cannot
    /// be saved; `Closed` if the store was closed.
    fn set_role(path: impl AsRef<Path> as &Path, role: Role) -> ();

    /// Overrides the disk usage of a directory, for quotas that its file system does not report.
    /// `None` ends the override, and so does closing the store. While it is in effect, the
    /// directory counts as a separate disk.
    ///
    /// # Errors
    /// `Invalid` if the store has no such directory or was opened read-only; `Closed` if the store
    /// was closed.
    fn set_usage(path: impl AsRef<Path> as &Path, usage: Option<Usage>) -> ();

    /// Removes an empty directory or an offline one from the store.
    ///
    /// Removing an offline directory abandons all missing segments: their messages are permanently
    /// lost. Reopen the store afterwards. Reads then skip the lost messages, appends are accepted
    /// again, and no position or queue offset is reused.
    ///
    /// # Errors
    /// `Invalid` if the store was opened read-only, has no such directory or no other one, or if
    /// the directory still contains segments: set it to draining and let retention empty it. `Io`
    /// or `Full` if the change cannot be saved; `Io` also if only the label cannot be removed from
    /// the removed directory. `Closed` if the store was closed.
    fn remove_directory(path: impl AsRef<Path> as &Path) -> ();

    /// Deletes the segments that end at or before the position `before`, whatever their age, and
    /// returns the new start of the log. The deletion is durable when this returns.
    ///
    /// Like retention, this keeps the last segment, segments in read-only directories and those
    /// that a cursor holds, and all segments after them. The request is not remembered: call again
    /// once they are released. Messages between the new start and `before` can still be read.
    ///
    /// Each call moves up to half a segment of pending delayed and prepared messages to the end of
    /// the log. The remaining ones keep their segments.
    ///
    /// # Errors
    /// - `Invalid`: `before` is past the end of the log, or the store was opened read-only.
    /// - `Io`, `Full`, `Poisoned`: the queue offsets or the new start cannot be saved. Some of the
    ///   segments may have been deleted.
    /// - `Closed`: the store was closed.
    fn trim(before: Position) -> Position;

    /// Deletes the messages and the cursors of a topic, durably. Does nothing if there are none.
    ///
    /// Reads and lookups treat the messages like expired ones, and [`Store::queues`] no longer
    /// lists the queues. A later append recreates its queue, which continues with the next offset.
    /// Stores opened read-only follow with their next [refresh](Store::refresh).
    ///
    /// This frees no space and erases nothing. The records stay in the log until their segments are
    /// deleted, and [`Store::get`] and RocketMQ can still read them.
    ///
    /// # Errors
    /// - `Invalid`: the topic is invalid or a system topic of RocketMQ, or the store was opened
    ///   read-only.
    /// - `Locked`: a cursor of the topic is open.
    /// - `Offline`: the end of the log may be in an offline directory.
    /// - `Corrupt`: the file with the progress of all cursors is corrupt.
    /// - `Io`, `Full`, `Poisoned`: the change cannot be saved. Either all messages are deleted or
    ///   none; call again to finish.
    /// - `Closed`: the store was closed.
    fn delete_topic(topic: &str) -> ();

    /// Sets a value of the state, or removes it with `None`. The change is atomic, and survives a
    /// power failure when this returns. It does not make appended messages durable.
    ///
    /// The state is for small data that retention must never delete, such as subscriptions or
    /// votes. It is kept in memory too, and has at most 8 MiB, counting 6 extra bytes per key.
    ///
    /// # Errors
    /// - `Invalid`: the key does not have 1 to 1024 bytes or contains NUL, or the store was opened
    ///   read-only.
    /// - `TooLarge`: the state would exceed its limit.
    /// - `Io`, `Full`: the change cannot be saved. The key has its old or its new value; the call
    ///   may be repeated.
    /// - Any error of [`Store::state`].
    fn set_state(key: &str, value: Option<&[u8]>) -> ();

    /// Returns a value of the state, if the key exists. A store opened read-only reads the whole
    /// file for each call.
    ///
    /// # Errors
    /// `Corrupt`, `Version` or `Io` if the file of the state cannot be read; `Closed` if the store
    /// was closed.
    fn state(key: &str) -> Option<Vec<u8>>;

    /// Returns the keys of the state that start with `prefix`, ordered by their bytes.
    ///
    /// # Errors
    /// As [`Store::state`].
    fn state_keys(prefix: &str) -> Vec<String>;

    /// Returns up to `max_bytes` of the log from `position` on, as they are in its files: records
    /// and paddings, cut anywhere. The result ends with its segment at the latest, has at most 64
    /// MiB, and is empty at the end of the log. Checksums are not verified.
    ///
    /// # Errors
    /// `Gone` below the start of the log, `Invalid` past its end; `Offline`, `Io` or `Closed`.
    fn read_log(position: Position, max_bytes: usize) -> Vec<u8>;

    /// Makes this store the leader of its group, and returns when it accepts appends. Does nothing
    /// if it is the leader already and no peer knows a later one.
    ///
    /// All reachable [`peers`](crate::Options::peers) first promise to ignore earlier leaders, and
    /// this store copies what they have more. It then has every message whose append has returned
    /// with `min_followers`. Each unreachable peer takes `peer_timeout`.
    ///
    /// With `force`, this succeeds although too many peers are unreachable, `min_followers` is
    /// lower than before, or a peer has another log. Acknowledged messages can then be lost, and an
    /// old leader can continue on the other side of a partition.
    ///
    /// A store opened with `read_only` and `shared` asks the owner, and never becomes it.
    ///
    /// # Errors
    /// - `Offline`: more than `min_followers` nodes are unreachable or have an incomplete log. The
    ///   first promotion of a group needs all nodes.
    /// - `NotLeader`: another node is being promoted.
    /// - `Invalid`: this log has diverged from the most advanced one, whose node the message names;
    ///   `min_followers` is lower than in the group; or the store is read-only and has no owner.
    /// - `Gone`: this log ends before the most advanced one begins.
    /// - `Io`, `Full`, `Poisoned`, `Closed`: as [`Store::append`], or a connection failed.
    ///
    /// After an error the group may have no leader until a promotion succeeds.
    #[sharing(long, asks_owner)]
    fn promote(force: bool) -> ();

    /// Returns the role of the store and the progress of replication. A store without replication
    /// is a leader without followers. A store opened read-only only knows the saved role,
    /// unless it has the option `shared` and an owner to ask.
    ///
    /// # Errors
    /// `Closed` if the store was closed.
    #[sharing(asks_owner)]
    fn replication() -> Replication;
}
