//! Verifies, repairs and copies stores.

pub use spanlog_engine::files::{FileKind, IfBad, StoreFile};

pub use crate::backup::StoreCopy;
pub use crate::finding::{Finding, FindingKind, VerificationReport};
pub use crate::verify::{Progress, RepairAction, RepairPlan, Verification};
