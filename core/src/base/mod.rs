//! Layer 0: typed offsets, byte access, checksums, locks, watermarks and waiting. Nothing here
//! depends on files or records.

pub mod bytes;
pub mod counters;
pub mod crc;
pub mod hash;
pub(crate) mod notifier;
pub mod offsets;
pub(crate) mod report;
pub(crate) mod sync;
pub(crate) mod waiting;
pub mod watermark;
