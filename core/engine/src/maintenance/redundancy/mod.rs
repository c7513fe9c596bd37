//! Restores the protection of a store that has the option `redundancy`
//! (`docs/design/redundancy.md`).
//!
//! | File | Contents |
//! |---|---|
//! | `layout.rs` | which segments are protected, and which mirrors are not needed |
//! | `groups.rs` | which segments share a parity (`docs/design/redundancy.md`) |
//! | `rebuild.rs` | builds and removes mirrors and parities, as a part of the mover's step |
//! | `new_mirror.rs` | copies one segment for that |
//! | `repair.rs` | heals segments from their mirrors, and checks mirrors against their segments |
//! | `report.rs` | the state for operators |
//!
//! `log/mirrors/` writes the mirrors of new records, and `engine/stand_ins.rs` reads them.

mod groups;
mod layout;
mod new_mirror;
mod rebuild;
mod repair;
mod report;

pub(crate) use layout::Layout;
pub(crate) use rebuild::{Progress, Rebuild};
pub(crate) use repair::MirrorCheck;
pub use repair::heal_from_mirrors;
pub(crate) use report::report_redundancy;
pub use report::{Protection, RedundancyReport};
