//! Conditions on the properties of messages, in the subset of SQL-92 that RocketMQ documents.
//!
//! `sql` parses a text into a tree, which `condition` evaluates. Only the parser depends on the
//! Cargo feature `sql`. A filter is immutable, so there are no locks.

mod condition;
mod property_filter;
#[cfg(feature = "sql")]
mod sql;
#[cfg(all(test, feature = "sql"))]
mod tests;

pub use property_filter::PropertyFilter;
