//! The record queue: a persistent queue with a fixed budget of memory and disk space. It uses the
//! same segments and disk interface as the commit log, with a record format of its own.
//!
//! Records are pushed at the end and popped by named readers, each with its own position. Once
//! every reader has acknowledged all records of a segment, its file is renamed and reused, or
//! removed if it is not needed.
//!
//! `RecordQueue` is the shared state. `open`, `push`, `preallocate`, `flush`, `failover`,
//! `offline`, `shrink`, `read` and `readers` each add one activity to it. [`LocalQueue`] and
//! [`LocalReader`] are what the public handles call.
//!
//! # Lock order
//!
//! `LocalQueue::lock`, `LocalQueue::workers`, `free_sample`, `Reader::frames`, the turn of
//! `flushed`, `tail`, the turn of `allocated`, `flushing`, `preallocated`, `meta`, then the
//! engine's locks of directories and segments. Unlike an append to the commit log, a push may flush
//! while it holds `tail`.

mod batch;
mod bridge;
mod configure;
mod eviction;
mod failover;
mod flush;
pub(crate) mod frame;
mod live;
mod local;
mod local_reader;
mod meta;
mod offline;
mod open;
mod open_segment;
mod options;
mod preallocate;
mod push;
mod read;
mod read_buffer;
mod reader;
mod readers;
mod record_queue;
mod report;
mod ring;
mod shrink;
mod tail;
#[cfg(test)]
mod tests;

pub use batch::{QueueBatch, QueueBatchIter, QueueRecord};
pub(crate) use local::LocalQueue;
pub(crate) use local_reader::LocalReader;
pub use meta::{MAX_READER_NAME_BYTES, MAX_READERS, Meta};
pub use open::QueueRecovery;
pub use options::{OnFull, QueueDurability, QueueOptions};
#[cfg(test)]
pub(crate) use record_queue::RecordQueue;
pub use report::{QueueStat, ReaderStat};
