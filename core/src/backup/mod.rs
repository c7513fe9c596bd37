//! Backups, which are copies of bytes (`docs/design/damage.md`).
//!
//! `history` decides whether a target may be updated from a source. `moment` fixes what an update
//! copies, `durable` keeps that from being lost, `parts` reads and verifies the log of the source,
//! and `update` writes it to the target. `copy` runs these steps, and `operation` opens the target.
//! One thread does all of it.

mod copy;
mod durable;
mod history;
mod moment;
mod operation;
mod options;
mod parts;
mod remembered;
mod update;

pub use copy::StoreCopy;
