//! Conditions on the properties of messages.

mod condition;

pub use condition::PropertyFilter;
