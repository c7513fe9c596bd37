//! Describes any file of a store or of a record queue, for `spanlog dump`.
//!
//! This module decodes nothing itself. It calls the decoders of the engine and of the features, and
//! gives names to their results.

mod element;
mod entries;
mod files;

pub use element::{Element, Elements};
pub use files::{DescribeOptions, describe_file};
