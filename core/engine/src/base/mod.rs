//! Typed offsets, byte access, checksums, locks, watermarks and waiting. Nothing here depends on
//! files or records.

pub mod bytes;
pub mod clock_steps;
pub mod counters;
pub mod crc;
pub mod hash;
pub mod notifier;
pub mod offsets;
pub mod ranges;
pub mod report;
pub mod sync;
pub mod waiting;
pub mod watermark;
