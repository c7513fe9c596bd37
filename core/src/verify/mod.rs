//! Verification and repair of stores.
//!
//! A [`Verification`] reads and compares all files of a store. It changes nothing and takes no
//! lock, so it works on a closed store, after a crash, and while another process writes to the
//! store. It also reads stores that cannot be opened. It uses the code of recovery to distinguish a
//! torn tail from corruption.
//!
//! `verification` reads the log once and feeds its records to `queue_audit` and `key_audit`.
//! `files` checks the small files. A [`RepairPlan`] turns the findings into actions, which it
//! applies while it has the store's file locks. Each of the two
//! is used by one thread, so there is no lock order.

mod files;
mod key_audit;
mod queue_audit;
mod repair;
mod report;
mod verification;

pub use repair::{RepairAction, RepairPlan};
pub use verification::{Progress, Verification};
