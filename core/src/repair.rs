//! Verifies, repairs and copies stores, and describes their files.

pub use spanlog_engine::layout::{FileKind, IfBad, StoreFile};

pub use crate::describe::{DescribeOptions, Element, Elements, describe_file};
pub use crate::finding::{Finding, FindingKind, VerificationReport};
pub use crate::verify::{Progress, RepairAction, RepairPlan, StoreCopy, Verification};
