//! The storage engine of spanlog: a log of messages in RocketMQ's file format, on any number of
//! disks.
//!
//! The engine appends messages, makes them durable, indexes and reads them, deletes old ones, and
//! recovers after a crash or the failure of a disk. The crate `spanlog` builds sharing, consumers,
//! delayed messages and replication on the [hooks](#hooks) below. Applications use that crate,
//! because this one has no stable interface.
//!
//! # Example
//!
//! ```
//! use std::sync::Arc;
//!
//! use spanlog_engine::disk::{Clock, Disk, MemDisk};
//! use spanlog_engine::options::Options;
//! use spanlog_engine::read::{ReadLimits, read_queue};
//! use spanlog_engine::record::Message;
//! use spanlog_engine::recovery::{Opened, open};
//!
//! let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
//! let clock = Arc::new(Clock::system());
//! let options = Options::default().segment_size(1 << 20);
//! let Opened { engine, recovery, lock, .. } =
//!     open(&disk, &clock, "/store".as_ref(), &options, None, &|_| Ok(()))?;
//!
//! let durable = true;
//! let receipt = engine.append(&[Message::new("orders", 0, b"tea")], durable)?;
//! assert_eq!(engine.log().flushed(), receipt.end);
//!
//! let batch = read_queue(&engine, ("orders", 0), receipt.queue_offset, ReadLimits::default())?;
//! let message = batch.get(0).unwrap().decode()?;
//! assert_eq!(*message.body()?, *b"tea");
//!
//! engine.close();
//! engine.shut_down(recovery.was_clean, || Ok(true))?;
//! drop(lock);
//! # Ok::<(), spanlog_engine::error::Error>(())
//! ```
//!
//! No background thread ran here: a caller that needs a flush or an index entry does the work
//! itself.
//!
//! # Idea
//!
//! The log is one sequence of bytes. A record is addressed by its **position**, a 64-bit byte
//! offset that is never reused. The bytes are stored in **segments**, files of equal length in any
//! number of directories. Progress is described by **watermarks**, positions that only increase:
//!
//! ```text
//!             start          flushed     indexed  appended
//!             |                 |           |        |
//!  (deleted)  [  3  ][  4  ][  5  ][  6  ][  7  ][  8  ]    segments
//!              dir a  dir b  dir c  dir a  dir b  dir c     directories
//! ```
//!
//! | Watermark | Meaning | Advanced by |
//! |---|---|---|
//! | `start` | first byte kept | cleaning |
//! | `flushed` | everything below is durable | flushing |
//! | `indexed` | everything below is in its consume queue | the index step |
//! | `appended` | everything below has been accepted | appending |
//!
//! A message can be read from its queue once it is below `indexed`. With group durability,
//! `indexed` never passes `flushed`. Consume queues and the key index are **derived** from the log
//! and can be rebuilt from it.
//!
//! # Modules
//!
//! In reading order. No module uses one from a later row.
//!
//! | Modules | Contents |
//! |---|---|
//! | [`base`], [`error`], [`options`] | positions, watermarks and locks; errors; settings |
//! | [`disk`], [`record`] | the operating system; the encoding of a message |
//! | [`files`] | the files of a store, their envelope, and one segment |
//! | [`directory`] | which directory has which segment; the disk policy |
//! | [`log`](mod@crate::log) | the commit log: its state, append, flush, read, scan, failover |
//! | [`index`] | what is derived from the log: consume queues, keys, checkpoints |
//! | [`engine`] | [`Engine`], these parts of one open store: appending, and background steps |
//! | [`read`] | reading queues, lookups, and the view of another process's store |
//! | [`recovery`] | opening a store |
//! | [`maintenance`] | deleting and moving segments; lost disks; truncation; repair of entries |
//!
//! # Hooks
//!
//! The engine implements no feature. It lists their [files] and their
//! [kinds of errors](error::ErrorKind), and a few public types carry fields for them, such as the
//! delay of a message. One feature, the *record queue*, uses segments and directories for a format
//! of its own. The others need these hooks:
//!
//! - **Files.** [`recovery::open()`] calls `load` once the log is recovered, and
//!   [`Engine::shut_down`] calls `save` once it is durable. They read and write the caller's files.
//! - **Holds.** A [`Hold`](maintenance::cleaner::Hold) keeps the segments of needed records from
//!   being deleted, or tells the cleaner what was agreed with other nodes.
//! - **The fence.** A [fenced](crate::log::RawLog::set_fenced) log refuses messages, and only
//!   accepts the bytes of another log. The error is `NotLeader`.
//! - **Acknowledgements.** After [`Acks::limit_to`](crate::log::Acks::limit_to), readers and
//!   appends wait until the caller says that other nodes have the records.
//! - **Steps.** The caller decides where the [steps](engine::background::Step) run: on
//!   [`Workers`](engine::background::Workers), together with steps of its own, or in its own loop.
#![deny(unsafe_code)]

pub mod base;
pub mod directory;
pub mod disk;
pub mod engine;
pub mod error;
pub mod files;
pub mod index;
pub mod log;
pub mod maintenance;
pub mod options;
pub mod read;
pub mod record;
pub mod recovery;

pub use engine::{Engine, Notifiers};
