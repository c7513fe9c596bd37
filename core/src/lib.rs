//! An embedded, persistent message log on one disk or many.
//!
//! | for | open | write | read |
//! |---|---|---|---|
//! | topics and their history | [`Store::open`] | [`Store::append`] | [`Store::messages`] |
//! | jobs with retries | [`Store::cursor`] | [`Cursor::put`] | [`Cursor::get`] |
//! | a buffer of a fixed size | [`Queue::open`] | [`Queue::push`] | [`Queue::pop`] |
//!
//! A [`Store`] keeps messages by topic for a retention period, and finds them by offset, time, tag
//! or key. Its files are those of Apache RocketMQ.
//!
//! ```
//! use spanlog::{Message, Options, QueueOffset, Store};
//!
//! # let dir = tempfile::tempdir().unwrap();
//! # let path = dir.path();
//! let store = Store::open(path, Options::new())?;
//! store.append(&Message::new("orders", 0, b"tea").tags("drink"))?;
//! for message in store.messages("orders", 0, QueueOffset::ZERO) {
//!     assert_eq!(message?.body(), b"tea");
//! }
//! store.close()?;
//! # Ok::<(), spanlog::Error>(())
//! ```
//!
//! A [`Cursor`] of a store delivers each message of a topic to one of its workers, until it is
//! acknowledged.
//!
//! ```
//! use std::time::Duration;
//! use spanlog::{CursorOptions, Options, Store};
//!
//! # let dir = tempfile::tempdir().unwrap();
//! # let store = Store::open(dir.path(), Options::new())?;
//! let jobs = store.cursor("images", "resizer", CursorOptions::new().max_attempts(5))?;
//! jobs.put(b"17.png")?;
//! while let Some(job) = jobs.get(Duration::ZERO)? {
//!     assert_eq!(job.body(), b"17.png");
//!     jobs.ack(job.lease())?;
//! }
//! # Ok::<(), spanlog::Error>(())
//! ```
//!
//! A [`Queue`] is a single stream with a fixed limit on disk space. It keeps each record until
//! every reader has acknowledged it.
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
//!     queue.ack_up_to(record.end)?; // otherwise it is popped again after a restart
//! }
//! queue.close()?;
//! # Ok::<(), spanlog::Error>(())
//! ```
//!
//! # Durability
//!
//! Records survive a crash of the process as soon as the call that wrote them returns. They survive
//! a power failure once they are flushed to disk: [`Durability`] and [`config::QueueDurability`]
//! control when that happens, and [`Store::append_durable`] waits for it.
//!
//! # Threads and async
//!
//! All handles are `Clone`, `Send` and `Sync`, and all calls block. In tokio, move a clone into
//! `spawn_blocking` for calls that wait for the disk or for a message. To wait without a thread,
//! poll the descriptor of a [`Watch`] or a [`QueueReader`], as `examples/rust/with_tokio.rs` in the
//! repository does. Neither needs `unsafe`.
//!
//! # Errors and times
//!
//! Every fallible function returns an [`Error`]. Its [`ErrorKind`] determines how to react.
//!
//! An argument for a length of time is a [`Duration`](std::time::Duration). A point in time is a
//! number of milliseconds since 1970, as in the file format, and its name ends with `_ms`.
#![deny(unsafe_code)]
#![warn(clippy::exhaustive_structs)]

pub mod config;
pub mod embedding;
#[doc(hidden)]
pub mod internal;
pub mod jobs;
pub mod read;
pub mod record;
pub mod repair;
pub mod report;
pub mod state;

mod backup;
mod cursor;
mod delay;
mod describe;
mod encoding;
mod filter;
mod finding;
mod handle;
mod host;
mod journal;
mod operations;
mod options;
mod queue;
mod replication;
mod sharing;
mod spelling;
mod store;
mod timer;
mod verify;

pub use spanlog_engine::base::offsets::{Position, QueueOffset};
pub use spanlog_engine::engine::append::Receipt;
pub use spanlog_engine::error::{Error, ErrorKind, Result};
pub use spanlog_engine::options::Durability;
#[doc(inline)]
pub use spanlog_engine::options::quantity;
pub use spanlog_engine::read::{Batch, ReadLimits, Stored};
pub use spanlog_engine::record::Message;

pub use cursor::{CursorOptions, Delivery, Lease};
pub use handle::{Cursor, Job, OwnedMessage, Queue, QueueReader, Store, Watch};
pub use options::Options;
pub use queue::{QueueBatch, QueueOptions, QueueRecord};
