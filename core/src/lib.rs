//! An embedded, persistent message log. Most programs need three calls: open, write and read.
//!
//! | | [`Queue`] | [`Store`] |
//! |---|---|---|
//! | open | [`Queue::open`] | [`Store::open`] |
//! | write | [`Queue::push`] | [`Store::append`] |
//! | read | [`Queue::pop`] | [`Store::read`] |
//!
//! # Queue or store?
//!
//! Use a [`Queue`] to pass records from one part of a program to another. It is a single stream
//! with a fixed limit on disk space, and it keeps each record until every reader has acknowledged
//! it.
//!
//! ```
//! use std::time::Duration;
//! use spanlog::{Queue, QueueOptions};
//!
//! # let dir = tempfile::tempdir().unwrap();
//! # let path = dir.path();
//! let queue = Queue::open(path, QueueOptions::new())?;
//! queue.push(b"tea")?;
//! while let Some(record) = queue.pop(Duration::ZERO)? {
//!     assert_eq!(&*record.body, b"tea");
//!     queue.ack_up_to(record.end)?; // records that are not acknowledged are read again after a restart
//! }
//! queue.close()?;
//! # Ok::<(), spanlog::Error>(())
//! ```
//!
//! Use a [`Store`] to keep messages by topic for a retention period, to find them by offset, time,
//! tag or key, or to share files with Apache RocketMQ, whose format it reads and writes.
//!
//! ```
//! use spanlog::{Message, Options, QueueOffset, ReadLimits, Store};
//!
//! # let dir = tempfile::tempdir().unwrap();
//! # let path = dir.path();
//! let store = Store::open(path, Options::new())?;
//! store.append(&Message::new("orders", 0, b"tea").tags("drink"))?;
//! let batch = store.read("orders", 0, QueueOffset::ZERO, ReadLimits::new())?;
//! for stored in &batch {
//!     assert_eq!(&*stored.decode_verified()?.body()?, b"tea");
//! }
//! store.close()?;
//! # Ok::<(), spanlog::Error>(())
//! ```
//!
//! # Durability
//!
//! Records survive a crash of the process as soon as the call that wrote them returns. They survive
//! a power failure once they are flushed to disk: [`Durability`] and [`QueueDurability`] control
//! when that happens, and [`Store::append_durable`] waits for it.
//!
//! # Errors
//!
//! Every fallible function returns an [`Error`]. Its [`ErrorKind`] determines how to react.
//!
//! # Modules
//!
//! * [`retention`]: the disk policy, which decides when segments are deleted and appends refused.
//! * [`record`]: encodes and decodes messages in RocketMQ's format.
//! * [`disk`]: the interface to the operating system, with an in-memory implementation for tests.
//! * [`quantity`]: parses sizes, durations and ratios.
#![deny(unsafe_code)]

mod cursor;
mod delay;
mod describe;
pub mod disk;
mod encoding;
mod filter;
mod finding;
mod handle;
mod host;
#[doc(hidden)]
pub mod journal;
mod operations;
mod options;
mod queue;
pub mod record;
mod replication;
pub mod retention;
mod sharing;
mod store;
mod timer;
mod verify;

pub use spanlog_engine::append::Receipt;
pub use spanlog_engine::background::Next;
#[doc(hidden)]
pub use spanlog_engine::base::bytes;
pub use spanlog_engine::base::offsets::{Position, QueueOffset};
pub use spanlog_engine::cleaner::DeletedSegment;
pub use spanlog_engine::consume_queue::{Bounds, TagFilter};
pub use spanlog_engine::directory::OptionChange;
pub use spanlog_engine::error::{Error, ErrorKind, Result};
pub use spanlog_engine::key_index::KeyKind;
pub use spanlog_engine::layout::{FileKind, IfBad, StoreFile};
pub use spanlog_engine::log::Damaged;
pub use spanlog_engine::losses::{Loss, LostMessages, Restoration};
pub use spanlog_engine::mover::MoveReport;
pub use spanlog_engine::options::{
    DeleteHours, DirectoryOptions, Durability, OnDamage, OptionInfo, OptionKind, OptionScope,
    OptionValue, Placement, Quantifier, Role, Thresholds,
};
#[doc(inline)]
pub use spanlog_engine::quantity;
pub use spanlog_engine::read::{
    Batch, BatchIter, Boundary, KeyQuery, ReadLimits, ReadStatus, Stored,
};
pub use spanlog_engine::recovery::Recovery;

pub use cursor::{
    CursorOffsets, CursorOptions, CursorQueue, CursorReport, Delivered, Delivery, DeliveryIter,
    JobCounts, JobReport, JobState, Lag, Lease, MissedRange, Seek,
};
pub use delay::ParkedMessage;
pub use describe::{DescribeOptions, Element, Elements, describe_file};
pub use disk::{Clock, Disk, MemDisk, OsDisk, Slice};
pub use finding::{Finding, FindingKind, VerificationReport};
#[doc(hidden)]
pub use handle::PerProcess;
pub use handle::{Cursor, Job, Messages, Observer, OwnedMessage, Queue, QueueReader, Store, Watch};
pub use host::*;
pub use options::{AddressSet, Options};
pub use queue::{
    MAX_READER_NAME_BYTES, MAX_READERS, OnFull, QueueBatch, QueueBatchIter, QueueDurability,
    QueueOptions, QueueRecord, QueueRecovery, QueueStat, ReaderStat,
};
pub use record::{Message, MessageView, PropertyFilter, escape_topic, unescape_topic};
pub use replication::{
    Assignment, FollowerReport, NodeRole, Promotion, Replication, ReplicationState,
};
pub use retention::{CleanPlan, Move, Pressure, Reason, SegmentDecision, Usage};
pub use sharing::interruptible;
#[doc(hidden)]
pub use sharing::{is_interrupted, wait_in_slices};
pub use store::Task;
pub use verify::{Progress, RepairAction, RepairPlan, StoreCopy, Verification};
