//! The table of operations: the methods of [`Store`] that are not on a hot path.
//!
//! A row produces the public method, the request of a client of a shared store, and the owner's
//! dispatch. Its implementation is the method of `LocalStore` with the same name. From the same
//! row, `cargo xtask gen` writes the functions and the documentation of C, C++, Python and Node.js.
//!
//! `operations/table.rs` describes the syntax and the markers.

mod argument;
mod table;

use std::path::Path;
use std::time::Duration;

use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::directory::retention::{CleanPlan, Move, Usage};
use spanlog_engine::index::consume_queue::Bounds;
use spanlog_engine::index::missing::{Loss, Restoration};
use spanlog_engine::maintenance::cleaner::DeletedSegment;
use spanlog_engine::maintenance::mover::MoveReport;
use spanlog_engine::maintenance::scrub::ScrubReport;
use spanlog_engine::options::{DirectoryOptions, Role};
use spanlog_engine::read::Boundary;

use crate::cursor::{
    CursorOffsets, CursorOptions, CursorQueue, CursorReport, JobCounts, JobReport, JobState, Seek,
};
use crate::delay::ParkedMessage;
use crate::handle::Store;
use crate::host::{
    BackupReport, DirectoryReport, Inspection, Metrics, QueueReport, SegmentReport, TopicReport,
    Watermarks,
};
use crate::options::Options;
use crate::replication::{Assignment, Replication};

table::operations! {
    // Durability

    /// Makes all messages appended before the call durable.
    ///
    /// # Errors
    /// - `Io`, `Full`: the flush failed. The store then accepts no more appends and must be
    ///   reopened, unless the process only lacked a resource such as file descriptors: then call
    ///   again.
    /// - `Offline`: the messages at the positions of the error died with their disk before they
    ///   were durable. This is reported once; the store continues on another disk.
    /// - `Poisoned`: an earlier flush failed.
    /// - `Closed`: the store was closed.
    #[bindings(blocking, must_use)]
    fn flush() -> ();

    /// Waits until all messages appended before the call are in their consume queues. Functions
    /// that read messages do this themselves. In a new root, this includes the older messages.
    ///
    /// # Errors
    /// - `Corrupt`, `Offline`, `Io`: a record cannot be read for indexing.
    /// - With group durability, any error of [`Store::flush`].
    /// - `Closed`: the store was closed.
    #[bindings(blocking)]
    fn wait_indexed() -> ();

    /// Waits until the key index contains all messages that can be read from their queues. Lookups
    /// by key do not need this: they read unindexed messages from the log.
    ///
    /// # Errors
    /// `Io` or `Full` if the index cannot be written; `Closed` if the store was closed.
    #[bindings(rust_only)]
    fn wait_keys_indexed() -> ();

    // Lookups

    /// Returns the first and the next offset of a queue, or `None` if the queue never had a
    /// message. If a failing disk keeps messages from being indexed, the next offset follows the
    /// last one that was appended, whether or not it is durable.
    ///
    /// # Errors
    /// In a shared store, the errors of a call to the owner: see [`Store`].
    #[bindings(by_hand(c, python, node))]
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
    #[bindings(by_hand(c, python, node))]
    fn offset_at(topic: &str, queue: u32, time_ms: i64, boundary: Boundary) -> QueueOffset;

    // Delays and transactions

    /// Returns the delayed messages that were not delivered yet, earliest first.
    ///
    /// # Arguments
    /// - `topic`: their topic. Without it, all topics are listed.
    /// - `max_messages`: maximum number of messages.
    ///
    /// # Errors
    /// - Any error of [`Store::read`].
    #[bindings(result = messages)]
    fn delayed(
        topic: Option<&str> = None,
        #[named] max_messages: usize = 256,
    ) -> Vec<ParkedMessage>;

    /// Cancels delayed messages by key or unique id.
    ///
    /// This is as durable as an append. Messages that were delivered, and those with a delay level
    /// of a RocketMQ broker, are not affected.
    ///
    /// # Arguments
    /// - `topic`: their topic.
    /// - `key`: one of their keys, or a unique id.
    ///
    /// # Returns
    /// The number of canceled messages.
    ///
    /// # Errors
    /// - Any error of [`Store::append`] or [`Store::read`]. Some of the messages may have been
    ///   canceled.
    ///
    /// # Examples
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
    #[sharing(once)]
    #[bindings(blocking, result = count)]
    fn cancel(topic: &str, key: &str) -> usize;

    /// Returns the open transactions, oldest first. Call this periodically to decide those that
    /// were abandoned.
    ///
    /// # Arguments
    /// - `min_age`: minimum time since their messages were created.
    /// - `max_messages`: maximum number of transactions.
    ///
    /// # Errors
    /// - Any error of [`Store::read`].
    #[bindings(result = messages)]
    fn transactions(
        #[named] min_age: Duration = Duration::ZERO,
        #[named] max_messages: usize = 256,
    ) -> Vec<ParkedMessage>;

    /// Advances the store's clock, so that a test does not have to wait. When this returns, the
    /// delayed messages, retries, leases and times to live that end within `time` are due.
    ///
    /// The clock keeps running, and is ahead until the store is closed. Retention ignores the
    /// skipped time, so this never deletes a segment.
    ///
    /// # Arguments
    /// - `time`: the time to skip. All calls together may skip 100 years.
    ///
    /// # Errors
    /// - `Invalid`: the store was opened read-only or without the option `test_clock`, or `time` is
    ///   too long. In a shared store, the owner needs the option.
    /// - Any error of [`Store::append`], if delayed messages cannot be delivered. The clock has
    ///   advanced nevertheless.
    #[sharing(once)]
    fn advance_clock(time: Duration) -> ();

    // Cursors

    /// Returns the state of all cursors, ordered by topic and name. In a store opened read-only,
    /// this is the state last saved.
    ///
    /// # Errors
    /// - `Corrupt`: the journal is corrupt.
    /// - `Io`: that file or the consume queues cannot be read.
    /// - `Full`: messages in use hold all `max_maps` mappings.
    /// - `Closed`: the store was closed.
    #[bindings(in_c_report, result = cursors)]
    fn cursors() -> Vec<CursorReport>;

    /// Returns the topic and the name of each cursor, in order. Unlike [`Store::cursors`], this
    /// reads no consume queue.
    ///
    /// # Errors
    /// `Corrupt` or `Io` if the journal cannot be read; `Closed` if the store was closed.
    #[bindings(rust_only)]
    fn cursor_names() -> Vec<(String, String)>;

    /// Returns the progress of one cursor in each of its queues. Unlike [`Store::cursors`], this
    /// reads no delayed message and no dead letter.
    ///
    /// # Errors
    /// `Invalid` if the cursor does not exist, and those of [`Store::cursors`].
    #[bindings(rust_only)]
    fn cursor_queues(topic: &str, name: &str) -> Vec<CursorQueue>;

    /// Deletes a cursor that is not open, durably.
    ///
    /// # Arguments
    /// - `topic`: topic of the cursor.
    /// - `name`: name of the cursor.
    ///
    /// # Errors
    /// - `Invalid`: the cursor does not exist, or the store was opened read-only.
    /// - `Locked`: the cursor is open.
    /// - `Corrupt`: the journal is corrupt.
    /// - `Io`, `Full`: the change cannot be saved.
    /// - `Closed`: the store was closed.
    #[sharing(once)]
    #[bindings(blocking)]
    fn delete_cursor(topic: &str, name: &str) -> ();

    /// Changes those saved options of a cursor that `options` give, durably. All open handles
    /// follow, and a program that opens the cursor with its earlier values undoes nothing.
    ///
    /// # Errors
    /// `Invalid` if the cursor does not exist, a value is invalid, or the store was opened
    /// read-only; `Corrupt` if the journal is corrupt; `Io` or `Full` if the change cannot be
    /// saved; `Closed` if the store was closed.
    #[bindings(rust_only)]
    fn configure_cursor(topic: &str, name: &str, options: &CursorOptions) -> ();

    /// Creates the cursor `to`, durably, with the progress of the cursor `from` of the same topic.
    ///
    /// # Errors
    /// `Invalid` if `from` does not exist, if `to` exists or is not a valid name, or if the store
    /// was opened read-only; `Corrupt` if the journal is corrupt; `Io` or `Full` if `to` cannot be
    /// saved; `Closed` if the store was closed.
    #[sharing(once)]
    #[bindings(rust_only)]
    fn copy_cursor(topic: &str, from: &str, to: &str) -> ();

    /// Moves a cursor that is not open, durably.
    ///
    /// # Errors
    /// `Invalid` if the cursor does not exist or the store was opened read-only; `Locked` if it is
    /// open: use [`Cursor::seek`]; `Corrupt` if the journal is corrupt; `Io` or `Full` if the
    /// change cannot be saved. Also the errors of [`Cursor::seek`].
    ///
    /// [`Cursor::seek`]: crate::Cursor::seek
    #[bindings(rust_only)]
    fn reset_cursor(topic: &str, name: &str, seek: Seek) -> ();

    /// Creates cursors with the given progress, durably. Replaces the progress of existing ones.
    /// Offsets past the end of a queue are set to the end. Like the consumer groups of a broker,
    /// the new cursors hold no messages: their `hold_bytes` is 0. Jobs that cleaning has moved out
    /// of these queues stay unfinished.
    ///
    /// # Errors
    /// - `Invalid`: a topic or name is invalid, or the store was opened read-only. Nothing was
    ///   changed.
    /// - `Locked`: a cursor is open.
    /// - `Corrupt`: the journal is corrupt.
    /// - `Io`, `Full`: a cursor cannot be saved.
    /// - `Closed`: the store was closed.
    ///
    /// After errors other than `Invalid`, some of the cursors may have been changed.
    #[bindings(rust_only)]
    fn set_cursors(all: &[CursorOffsets]) -> ();

    // Jobs

    /// Returns the number of a cursor's jobs that are ready, running, delayed and dead. The cursor
    /// need not be open.
    ///
    /// The first call reads what the cursor has not finished, and later ones only what has changed.
    /// Delayed messages and dead letters are omitted while they cannot be read. Like the other
    /// calls about jobs, this moves those whose last attempt was rejected to the dead letters. With
    /// the option `shared`, a read-only store asks the owner.
    ///
    /// # Arguments
    /// - `topic`: topic of the cursor.
    /// - `name`: name of the cursor.
    ///
    /// # Errors
    /// - `Invalid`: the cursor does not exist.
    /// - `Corrupt`, `Io`, `Full`: the journal or a consume queue cannot be read.
    /// - `Closed`: the store was closed.
    #[sharing(asks_owner)]
    fn job_counts(topic: &str, name: &str) -> JobCounts;

    /// Returns the first jobs of a cursor that are in a state, without delivering them.
    ///
    /// Ready jobs are listed by queue, those that came back first. Running and delayed ones are
    /// ordered by the time at which they are due, and dead ones by the time at which they failed.
    /// With the option `shared`, a read-only store asks the owner.
    ///
    /// # Arguments
    /// - `topic`: topic of the cursor.
    /// - `name`: name of the cursor.
    /// - `state`: state of the jobs.
    /// - `max_messages`: maximum number of jobs.
    ///
    /// # Errors
    /// - `Invalid`: the cursor does not exist.
    /// - Any error of [`Store::read`] or [`Store::job_counts`].
    #[sharing(asks_owner)]
    #[bindings(result = jobs)]
    fn jobs(
        topic: &str,
        name: &str,
        state: JobState,
        #[named] max_messages: usize = 256,
    ) -> Vec<JobReport>;

    /// Discards the jobs of a cursor that are in a state, durably. The cursor may be open, and its
    /// workers keep the jobs that they run.
    ///
    /// Other cursors are not affected, and the messages can still be read. A message that was
    /// appended with a delay is canceled, unless another cursor waits for it too: then it stays.
    ///
    /// # Arguments
    /// - `topic`: topic of the cursor.
    /// - `name`: name of the cursor.
    /// - `state`: state of the jobs. Those that are running cannot be purged.
    ///
    /// # Returns
    /// The number of discarded jobs.
    ///
    /// # Errors
    /// - `Invalid`: the cursor does not exist, the state is running, or the store was opened
    ///   read-only.
    /// - Any error of [`Store::cancel`] or [`Store::job_counts`]. Some of the jobs may have been
    ///   discarded.
    #[sharing(long, once)]
    #[bindings(blocking, result = count)]
    fn purge(topic: &str, name: &str, state: JobState) -> u64;

    /// Sends the dead letters of a cursor back to it, oldest first and durably.
    ///
    /// Each is appended to the queue that it came from, and has all its attempts again. The other
    /// cursors of the topic skip it. Jobs that fail again during the call wait for the next one.
    /// After a crash during the call, up to 256 jobs may be both ready and dead. Corrupt letters
    /// are discarded with a warning.
    ///
    /// # Arguments
    /// - `topic`: topic of the cursor.
    /// - `name`: name of the cursor.
    /// - `max_messages`: maximum number of jobs. Without it, all are sent back.
    ///
    /// # Returns
    /// The number of jobs that were sent back.
    ///
    /// # Errors
    /// - `Invalid`: the cursor does not exist, or the store was opened read-only.
    /// - Any error of [`Store::append`] or [`Store::read`]. Call again to send the others.
    #[sharing(long, once)]
    #[bindings(blocking, result = count)]
    fn redrive(topic: &str, name: &str, #[named] max_messages: Option<u32> = None) -> u64;

    // Reports

    /// Returns the current watermarks.
    ///
    /// # Errors
    /// - In a shared store, any error of a call to the owner.
    #[bindings(brief, by_hand(c))]
    fn watermarks() -> Watermarks;

    /// Measures the disks and returns the state of all directories. With the option `shared`, a
    /// read-only store asks the owner, which also knows whether a disk hangs.
    ///
    /// # Errors
    /// - `Closed`: the store was closed.
    #[sharing(asks_owner)]
    #[bindings(in_c_report, result = directories)]
    fn disks() -> Vec<DirectoryReport>;

    /// Returns the segments, ordered by position. Deleted segments that are still in use come
    /// first.
    ///
    /// # Errors
    /// - In a shared store, any error of a call to the owner.
    #[bindings(brief, in_c_report, result = segments)]
    fn segments() -> Vec<SegmentReport>;

    /// Returns the names of the topics, sorted.
    ///
    /// A topic exists from its first message until it is deleted, even if all its messages have
    /// expired. The system topics, in which delayed and prepared messages wait, are omitted.
    ///
    /// # Errors
    /// - `Closed`: the store was closed.
    #[bindings(result = topics)]
    fn topics() -> Vec<String>;

    /// Returns the consume queues, ordered by topic and number.
    ///
    /// # Errors
    /// - In a shared store, any error of a call to the owner.
    #[bindings(brief, in_c_report, result = queues)]
    fn queues() -> Vec<QueueReport>;

    /// Returns the parts of the log that were lost with their disks, and those that are only
    /// offline, ordered by position. Each names its queues, offsets and times.
    ///
    /// A loss ends when it is restored from a backup, or when retention deletes the segment after
    /// it.
    ///
    /// # Errors
    /// - `Io`, `Full`: the consume queues cannot be read.
    /// - `Closed`: the store was closed.
    #[sharing(asks_owner)]
    #[bindings(in_c_report, result = losses)]
    fn losses() -> Vec<Loss>;

    /// Returns the complete state of the store. This measures the disks. With the option
    /// `shared`, a read-only store asks the owner.
    ///
    /// # Errors
    /// - `Closed`: the store was closed.
    #[sharing(asks_owner)]
    #[bindings(in_c_report)]
    fn inspect() -> Inspection;

    /// Returns counters, flush times, the lag and the jobs of each cursor, and the usage of each
    /// disk. This measures the disks, and reads what the cursors got since the last call.
    ///
    /// With the option `shared`, these are the metrics of the owner, even in a read-only store.
    ///
    /// # Errors
    /// - Any error of [`Store::cursors`].
    ///
    /// # Examples
    /// [`Metrics::metrics_text`] formats the result for Prometheus:
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = spanlog::Store::open(dir.path(), spanlog::Options::new())?;
    /// print!("{}", store.metrics()?.metrics_text());
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    #[sharing(asks_owner)]
    #[bindings(in_c_report)]
    fn metrics() -> Metrics;

    // Cleaning

    /// Deletes the segments that retention no longer keeps, and returns them, oldest first.
    ///
    /// A store also cleans by itself. This call does it now, regardless of `delete_hours`, and
    /// returns when it is done. It keeps the last segment and those that a cursor holds.
    ///
    /// # Arguments
    /// - `retention`: the age at which segments expire in this call; with 0, all have expired. It
    ///   is not saved. Without it, the option of the store applies.
    ///
    /// # Errors
    /// - `Invalid`: the store was opened read-only.
    /// - `Io`, `Full`, `Poisoned`: the queue offsets or the new start cannot be saved. Some of the
    ///   segments may have been deleted.
    /// - `NotLeader`: the store is a follower.
    /// - `Closed`: the store was closed.
    ///
    /// # Examples
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = spanlog::Store::open(dir.path(), spanlog::Options::new())?;
    /// for segment in store.clean(None)? {
    ///     println!("{}: {}", segment.path.display(), segment.reason);
    /// }
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    #[sharing(long)]
    #[bindings(blocking, result = segments)]
    fn clean(#[named] retention: Option<Duration> = None) -> Vec<DeletedSegment>;

    /// Returns what a round of cleaning would do with each segment now, and why. Deletes nothing.
    ///
    /// # Arguments
    /// - `manual`: whether to plan a round requested with [`Store::clean`] rather than a
    ///   scheduled one.
    ///
    /// # Errors
    /// - `Closed`: the store was closed.
    #[sharing(asks_owner)]
    #[bindings(in_c_report)]
    fn plan_clean(#[named] manual: bool = false) -> CleanPlan;

    /// Runs one limited round of cleaning, and returns its plan. This is for a caller that shows
    /// progress; others use [`Store::clean`].
    ///
    /// # Arguments
    /// - `retention`: the age at which segments expire in this round, instead of the option
    ///   `retention`. It is not saved.
    /// - `max_segments`: maximum number of the planned segments to delete. With 0, the store may be
    ///   read-only.
    ///
    /// # Errors
    /// - Any error of [`Store::trim`].
    #[sharing(long)]
    #[bindings(rust_only)]
    fn clean_round(retention: Option<Duration>, max_segments: usize) -> CleanPlan;

    /// Returns the segments that retention has deleted since the store was opened, oldest first.
    /// Only the last 1000 are kept.
    ///
    /// # Errors
    /// - In a shared store, any error of a call to the owner.
    #[bindings(brief, in_c_report, result = segments)]
    fn deleted_segments() -> Vec<DeletedSegment>;

    // Directories

    /// Adds a directory to the open store, and creates it if necessary. New segments can use it.
    /// The entries of a [list](DirectoryOptions::split) are added one after the other.
    ///
    /// # Errors
    /// `Invalid` if it is one of the store's directories, is nested with one, or contains segments,
    /// or if the store was opened read-only; `Foreign` if it belongs to another store; `Locked` if
    /// another process uses it; `Io` or `Full` if it cannot be written; `Offline` if it was removed
    /// while its disk was frozen, and that has not ended; `Closed` if the store is.
    ///
    /// # Examples
    /// ```
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path().join("root"), Options::new())?;
    /// # let new = dir.path().join("new");
    /// store.add_directory(&config::DirectoryOptions::new(&new))?;
    /// assert_eq!(store.disks()?.len(), 2);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    #[sharing(affects_thresholds, once)]
    #[bindings(by_hand(c, python, node))]
    fn add_directory(options: &DirectoryOptions) -> ();

    /// Changes the role of a directory. If a flush had failed in it, it is put back into use.
    ///
    /// # Arguments
    /// - `path`: path of one of the store's directories.
    /// - `role`: how the directory is used. A cold one receives old segments, a draining one is
    ///   emptied in the background, and a read-only one keeps its content.
    ///
    /// # Errors
    /// - `Invalid`: the store has no such directory or was opened read-only, or the directory
    ///   contains the end of the log and would become read-only.
    /// - `Io`, `Full`: the change cannot be saved.
    /// - `Closed`: the store was closed.
    #[sharing(affects_thresholds)]
    #[bindings(blocking)]
    fn set_role(path: impl AsRef<Path> as &Path, role: Role) -> ();

    /// Overrides the disk usage of a directory, for quotas that its file system does not report.
    /// `None` ends the override, and so does closing the store. While it is in effect, the
    /// directory counts as a separate disk. Update it regularly: segments are only deleted before
    /// they expire as long as that frees space.
    ///
    /// # Errors
    /// `Invalid` if the store has no such directory or was opened read-only; `Closed` if the store
    /// was closed.
    #[bindings(by_hand(c, python, node))]
    fn set_usage(path: impl AsRef<Path> as &Path, usage: Option<Usage>) -> ();

    /// Removes an empty directory or an offline one from the store.
    ///
    /// Removing an offline directory abandons the missing segments that have no mirror or parity:
    /// their messages are lost, unless they are [restored](Store::restore). The report of losses
    /// shows them first. Segments that can still be read are saved first. The store keeps running:
    /// reads report and skip the lost messages, appends are accepted, and no position or queue
    /// offset is reused.
    ///
    /// # Arguments
    /// - `path`: path of one of the store's directories.
    ///
    /// # Errors
    /// - `Invalid`: the store was opened read-only, has no such directory or no other one, or the
    ///   directory still contains segments: drain it first. If it may have the only file of an
    ///   offline segment, the missing directories have to return or be removed first.
    /// - `Io`, `Full`, `Offline`: the change or a readable segment cannot be saved.
    /// - `Closed`: the store was closed.
    #[sharing(long, affects_thresholds, once)]
    #[bindings(blocking)]
    fn remove_directory(path: impl AsRef<Path> as &Path) -> ();

    /// Heals the store from a backup, durably, while it is in use: the messages that are known to
    /// be corrupt or unreadable, those of offline directories, and lost ones.
    ///
    /// They return to their queue offsets and positions, and cursors that had to skip them deliver
    /// them after all. The result lists what the backup lacks; another backup may have it. An
    /// offline segment of which it has only a part needs [`Store::remove_and_restore`]. A full
    /// store deletes its oldest segments for newer ones, if `forced_clean` allows that.
    ///
    /// # Arguments
    /// - `backup`: the root of a copy of the store or of a follower, or a directory that contains
    ///   copies of the segment files. It is only read, and may be in use.
    ///
    /// # Errors
    /// - `Invalid`: there is no backup, or the store was opened read-only.
    /// - `Foreign`: the backup belongs to another store.
    /// - `Offline`: the end of the log may be in an offline directory.
    /// - `Locked`: another restore is running.
    /// - `Io`, `Full`: a file cannot be read or written. The segments restored so far remain; call
    ///   again to continue.
    /// - `Closed`: the store was closed.
    #[sharing(long)]
    #[bindings(blocking, must_use)]
    fn restore(backup: impl AsRef<Path> as &Path) -> Restoration;

    /// Removes an offline directory, and restores its messages from a backup in the same call.
    ///
    /// Ordered cursors wait until the restore has succeeded, or the store is reopened. So they skip
    /// only the messages that the backup lacks. Those are lost, as with
    /// [`Store::remove_directory`].
    ///
    /// # Arguments
    /// - `path`: path of one of the store's directories.
    /// - `backup`: as for [`Store::restore`].
    ///
    /// # Errors
    /// - `Invalid`: there is no backup, the store was opened read-only, or the directory cannot be
    ///   removed.
    /// - `Foreign`: the backup belongs to another store.
    /// - `Locked`: another restore is running.
    /// - `Io`, `Full`, `Offline`: a file cannot be read or written. If the directory is gone by
    ///   then, [`Store::restore`] continues.
    /// - `Closed`: the store was closed.
    #[sharing(long, affects_thresholds, once)]
    #[bindings(blocking, must_use)]
    fn remove_and_restore(
        path: impl AsRef<Path> as &Path,
        backup: impl AsRef<Path> as &Path,
    ) -> Restoration;

    /// Makes a backup of the store, or adds what is new to an earlier one.
    ///
    /// A backup is a store with the same bytes at the same positions, and with the cursors and the
    /// state of the same moment. It has only durable messages, and keeps those that expire here.
    /// Each record is verified as it is copied. The store can be in use meanwhile, and can be open
    /// read-only. After an interruption, call again to continue.
    ///
    /// # Arguments
    /// - `path`: a new or empty directory, or a backup of this store that no program has changed.
    ///
    /// # Errors
    /// - `Invalid`: `path` has another store, or a backup that this store does not continue.
    /// - `Locked`: the backup is open for writing.
    /// - `Corrupt`, `Offline`: some records cannot be read. The backup has all others, unless the
    ///   end of the log is offline and the call could not begin.
    /// - `Gone`: retention is faster than the copy, or has overtaken a read-only store that cannot
    ///   read the offset table. Call again.
    /// - `Io`, `Full`: a file cannot be read or written.
    /// - `Closed`: the store was closed.
    #[sharing(long)]
    #[bindings(blocking, must_use)]
    fn backup(path: impl AsRef<Path> as &Path) -> BackupReport;

    // Moving segments

    /// Moves all segments out of a directory, and returns when it is empty and can be removed.
    ///
    /// The directory gets the role `draining`, which is saved: the store continues if the call is
    /// interrupted, and after a restart. Appends and reads go on meanwhile, in all processes. The
    /// option `move_rate` limits the speed, and [`Store::moves`] reports the progress.
    ///
    /// # Arguments
    /// - `path`: path of one of the store's directories.
    ///
    /// # Errors
    /// - `Full`: the other directories have too little room below `force`. If that is the case at
    ///   the start, nothing is changed.
    /// - `Offline`, `Io`, `Corrupt`: a segment cannot be read, no directory can take it, or the
    ///   directory may have the only file of an offline one. All other segments were moved.
    /// - `Invalid`: the store has no such directory or was opened read-only, or the role of the
    ///   directory was changed meanwhile.
    /// - `Unreplicated`: a segment has records that followers have not acknowledged.
    /// - `Poisoned`: a flush failed.
    /// - `Closed`: the store was closed.
    ///
    /// # Examples
    /// ```
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let old = dir.path().join("old");
    /// # let new = dir.path().join("new");
    /// # let options = Options::new().segment_size(1 << 20).directory(old.clone());
    /// # let store = Store::open(dir.path().join("root"), options)?;
    /// store.append(&Message::new("orders", 0, b"tea"))?;
    /// // Replaces a disk while the store is open.
    /// store.add_directory(&config::DirectoryOptions::new(&new))?;
    /// store.drain(&old)?;
    /// store.remove_directory(&old)?;
    /// assert_eq!(store.messages("orders", 0, QueueOffset::ZERO).count(), 1);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    #[sharing(long)]
    #[bindings(blocking, must_use)]
    fn drain(path: impl AsRef<Path> as &Path) -> ();

    /// Returns the moves that would even out the usage of the disks, ordered by position. Moves
    /// nothing.
    ///
    /// Segments stay among the read-write directories, or among the cold ones.
    ///
    /// # Errors
    /// - `Closed`: the store was closed.
    #[sharing(asks_owner)]
    #[bindings(result = moves)]
    fn plan_rebalance() -> Vec<Move>;

    /// Evens out the usage of the disks with the moves of [`Store::plan_rebalance`], and returns
    /// when they are done. Call it after adding a directory. With redundancy, a rebuild comes
    /// first, and the moves are planned after it.
    ///
    /// Appends and reads go on meanwhile. If the store is closed before the end, call it again.
    ///
    /// # Errors
    /// - `Offline`, `Io`, `Full`, `Corrupt`: a segment cannot be read, or a directory cannot take
    ///   it. The other moves were done.
    /// - `Invalid`: the store was opened read-only.
    /// - `Poisoned`: a flush failed.
    /// - `Closed`: the store was closed.
    ///
    /// # Examples
    /// ```
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let old = dir.path().join("old");
    /// # let new = dir.path().join("new");
    /// # let options = Options::new().segment_size(1 << 20).directory(old.clone());
    /// # let store = Store::open(dir.path().join("root"), options)?;
    /// store.add_directory(&config::DirectoryOptions::new(&new))?;
    /// println!("{} segments will move", store.plan_rebalance()?.len());
    /// store.rebalance()?;
    /// assert!(store.plan_rebalance()?.is_empty());
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    #[sharing(long)]
    #[bindings(blocking, must_use)]
    fn rebalance() -> ();

    /// Returns the progress of the moves of segments. A store opened read-only reports none, unless
    /// it has the option `shared` and an owner to ask.
    ///
    /// # Errors
    /// - `Closed`: the store was closed.
    #[sharing(asks_owner)]
    #[bindings(brief)]
    fn moves() -> MoveReport;

    /// Reads the whole log from its disks now, all in parallel and at full speed, and waits for
    /// that. Damaged records are then listed with their disks, and corrupt index entries are
    /// repaired. Appends and reads continue meanwhile.
    ///
    /// Damage is no error: the report shows it, and what could not be checked. The store makes
    /// such a pass by itself, slowly, once in each `scrub_interval`.
    ///
    /// # Errors
    /// - `Invalid`: the store was opened read-only.
    /// - `Poisoned`: a flush failed.
    /// - `Closed`: the store was closed.
    ///
    /// # Examples
    /// ```
    /// # use spanlog::*;
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let store = Store::open(dir.path(), Options::new().segment_size(1 << 20))?;
    /// store.append(&Message::new("orders", 0, b"two teapots"))?;
    /// assert_eq!(store.scrub()?.damaged_bytes, 0);
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    #[sharing(long)]
    #[bindings(blocking, must_use)]
    fn scrub() -> ScrubReport;

    /// Returns the progress of scrubbing, and the age of the last pass. A store opened read-only
    /// reports what was last saved, unless it has the option `shared` and an owner to ask.
    ///
    /// # Errors
    /// - `Closed`: the store was closed.
    #[sharing(asks_owner)]
    fn scrub_progress() -> ScrubReport;

    // State and deletion

    /// Returns a value of the state, if the key exists and has not expired. See
    /// [`Store::update_state`].
    ///
    /// # Errors
    /// `Corrupt`, `Version` or `Io` if the file of the state cannot be read; `Closed` if the store
    /// was closed.
    #[bindings(by_hand(c, python, node))]
    fn state(key: &str) -> Option<Vec<u8>>;

    /// Deletes the segments that end at or before a position, durably and whatever their age.
    ///
    /// Like retention, this keeps the last segment, segments in read-only directories and those
    /// that a cursor holds, and all segments after them. The request is not remembered: call again
    /// once they are released. Messages between the new start and `before` can still be read.
    ///
    /// Each call moves up to half a segment of parked messages to the end of the log. The
    /// remaining ones keep their segments.
    ///
    /// # Arguments
    /// - `before`: a position in the log, such as that of a receipt.
    ///
    /// # Returns
    /// The new start of the log.
    ///
    /// # Errors
    /// - `Invalid`: `before` is past the end of the log, or the store was opened read-only.
    /// - `Io`, `Full`, `Poisoned`: the queue offsets or the new start cannot be saved. Some of the
    ///   segments may have been deleted.
    /// - `NotLeader`: the store is a follower.
    /// - `Closed`: the store was closed.
    #[bindings(blocking, result = start)]
    fn trim(before: Position) -> Position;

    /// Deletes the messages and the cursors of a topic, durably. Does nothing if there are none.
    ///
    /// Reads and lookups treat the messages like expired ones, and reports no longer list the
    /// queues. A later append recreates its queue, which continues with the next offset. Stores
    /// opened read-only see the change after their next [`Store::refresh`].
    ///
    /// This frees no space and erases nothing. The records stay in the log until their segments are
    /// deleted, and [`Store::get`] and RocketMQ can still read them. Then the queues lose their
    /// files. Once there are more than 1,024 such queues, or one for each 64 KiB of a capacity,
    /// this call forgets them, and their names begin at offset 0 again.
    ///
    /// # Arguments
    /// - `topic`: the topic.
    /// - `force`: whether to delete a topic that is in use. Its delayed messages are canceled. Open
    ///   cursors continue without jobs, and are deleted when they are closed, unless the topic has
    ///   new messages by then.
    ///
    /// # Errors
    /// - `Invalid`: the topic is invalid or a system topic of RocketMQ, or the store was opened
    ///   read-only.
    /// - `Locked`: a cursor of the topic is open, and `force` is not set.
    /// - `Offline`: the end of the log may be in an offline directory.
    /// - `Corrupt`: the journal is corrupt.
    /// - `Io`, `Full`, `Poisoned`: the change cannot be saved. Either all messages are deleted or
    ///   none; call again to finish.
    /// - `Closed`: the store was closed.
    #[sharing(once)]
    #[bindings(blocking)]
    fn delete_topic(topic: &str, #[named] force: bool = false) -> ();

    // Limits of topics

    /// Replaces both limits of a topic, durably. The topic need not exist, and keeps them if it is
    /// deleted. Without limits, this removes them.
    ///
    /// Messages that are older than the retention expire in the next round of cleaning, and are no
    /// longer returned. The first unfinished job of a queue keeps itself and all later messages.
    /// **Their space returns only with whole segments**: when the oldest one has no other messages,
    /// or the retention of the store deletes it.
    ///
    /// An append that would exceed the quota fails with `Full`, and its error has the topic. Each
    /// message counts with the length of its record, also while it is delayed or prepared, until it
    /// is deleted, or is both finished and older than the retention of the topic or the store. So
    /// do the dead letters that its cursors hold. An append that is larger than the whole quota
    /// fails with `TooLarge`.
    ///
    /// # Arguments
    /// - `topic`: the topic.
    /// - `retention`: the age at which its messages expire; with 0, as soon as they are finished.
    ///   The retention of the store applies too.
    /// - `quota`: maximum length of its messages, in bytes. 0 means no limit.
    ///
    /// # Errors
    /// - `Invalid`: the topic is invalid or a system topic, a topic of dead letters would get a
    ///   quota, or the store was opened read-only.
    /// - `NotLeader`: the store is a follower.
    /// - `Offline`: the end of the log may be in an offline directory.
    /// - `Corrupt`: the journal is corrupt.
    /// - `Io`, `Full`, `Unreplicated`: the change cannot be saved. It may be in force; call again.
    /// - `Closed`: the store was closed.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use spanlog::{Message, Options, Store};
    /// let dir = tempfile::tempdir().unwrap();
    /// let store = Store::open(dir.path(), Options::new())?;
    /// store.set_topic_limits("debug", Some(Duration::from_secs(3600)), 1000)?;
    /// store.append(&Message::new("debug", 0, &[0; 600]))?;
    /// let error = store.append(&Message::new("debug", 0, &[0; 600])).unwrap_err();
    /// assert_eq!(error.topic(), Some("debug"));
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    #[bindings(blocking, must_use)]
    fn set_topic_limits(
        topic: &str,
        #[named] retention: Option<Duration> = None,
        #[named] quota: u64 = 0,
    ) -> ();

    /// Returns the space and the limits of the topics that have messages or limits, largest first.
    ///
    /// In a store with thousands of queues, the largest topics are searched only among those with
    /// the most messages. With the option `shared`, a read-only store asks the owner.
    ///
    /// # Arguments
    /// - `topic`: the only topic to report. Without it, all topics are considered.
    /// - `max_topics`: maximum number of topics.
    ///
    /// # Errors
    /// - `Corrupt`, `Io`, `Full`: the journal or a consume queue cannot be read.
    /// - `Closed`: the store was closed.
    #[sharing(asks_owner)]
    #[bindings(blocking, result = topics)]
    fn topic_usage(
        topic: Option<&str> = None,
        #[named] max_topics: usize = 100,
    ) -> Vec<TopicReport>;

    // Replication

    /// Makes this store the leader. Does nothing if it is the leader already.
    ///
    /// In a [`group`](crate::Options::group), this is a planned switchover: the leader completes
    /// its appends and hands over, and the call returns when this store leads. Outside a group,
    /// nothing can stop the old leader, so `force` is required.
    ///
    /// A store opened with `read_only` and `shared` asks the owner, and never becomes it.
    ///
    /// # Arguments
    /// - `force`: whether to lead without the consent of other nodes. Acknowledged messages that
    ///   this store lacks are then lost, and nodes that have them report `diverged`.
    ///
    /// # Errors
    /// - `Offline`: the group has not made the store its leader within `replication_timeout`, for
    ///   example because it is not in sync; or the end of its log is offline.
    /// - `Invalid`: `force` is required, or the store is read-only and has no owner.
    /// - `Io`, `Full`, `Poisoned`: a write failed, as in [`Store::append`].
    /// - `Closed`: the store was closed.
    #[sharing(long, asks_owner)]
    #[bindings(blocking, must_use)]
    fn promote(#[named] force: bool = false) -> ();

    /// Returns the role of the store and the progress of replication. A store without replication
    /// is a leader without followers. A store opened read-only only knows the saved role,
    /// unless it has the option `shared` and an owner to ask.
    ///
    /// # Errors
    /// - `Closed`: the store was closed.
    #[sharing(asks_owner)]
    #[bindings(in_c_report)]
    fn replication() -> Replication;

    /// Makes the store a member of the [`group`](crate::Options::group) of `options`, as if it had
    /// been opened with their values of that option, `min_followers`, `replication_timeout` and
    /// those that begin with `peer_`. Does nothing if it was. A coordinator calls this when another
    /// process has become the owner of a shared store. Paths must be absolute.
    ///
    /// # Errors
    /// `Invalid` if the options are, or the store is replicated in another way; `Io` or `Closed`.
    #[bindings(rust_only)]
    fn join_group(options: &Options) -> ();

    /// Gives a member of a group its role. This is for a coordinator, such as the crate
    /// `spanlog-etcd`, which has to follow the rules of `docs/guides/replication.md`. Repeating an
    /// assignment is cheap.
    ///
    /// # Errors
    /// - `Invalid`: the store is in no group or is another incarnation; it knows a later epoch; or
    ///   it is to lead an epoch that has begun before.
    /// - `Foreign`: the store has the log of another group.
    /// - `Io`, `Full`, `Offline`, `Poisoned`, `Closed`: the store cannot lead.
    #[bindings(rust_only)]
    fn assign(assignment: &Assignment) -> ();
}
