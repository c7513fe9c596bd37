//! The storage engine of spanlog.
#![deny(unsafe_code)]
#![allow(missing_docs)]

pub mod append;
pub mod background;
pub mod base;
pub mod checkpoint;
pub mod choices;
pub mod cleaner;
mod close;
pub mod condition;
pub mod consume_queue;
pub mod directory;
pub mod disk;
mod engine;
pub mod error;
mod indexer;
pub mod key_index;
pub mod layout;
pub mod log;
pub mod options;
pub mod quantity;
pub mod read;
pub mod record;
pub mod recovery;
pub mod retention;
pub mod segment;

pub use engine::{Engine, Notifiers};
