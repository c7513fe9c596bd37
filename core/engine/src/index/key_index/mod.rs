//! The key index, which finds records by their keys. It uses RocketMQ's index files (`FORMAT.md`,
//! section 5).
//!
//! The files contain only hashes, so a lookup compares each record with the key. The index may lag
//! behind the consume queues, for example after files were lost or could not be written. Lookups
//! then read the rest from the log.
//!
//! Cleaning moves full files to the segment directories if the root runs short of space.

mod active;
mod audit;
mod chain;
mod file;
mod hash;
mod index;
mod name;
mod scan;
mod slot_cache;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use audit::audit_keys;
pub(crate) use chain::KeyChain;
pub use file::{
    INDEX_HEADER_BYTES, IndexFile, IndexHeader, KeyEntry, KeyIndexStorage, Shape, Summary,
};
pub use hash::{KeyKind, hash_record};
pub(crate) use hash::{hash_message, hash_topic};
pub use index::{Catalogue, index_files, missing_moved_files};
pub(crate) use index::{KeyIndex, Source};
pub use name::index_name;
pub(crate) use name::utc_text;
pub use scan::FileScan;
pub(crate) use writer::KeyWriter;
