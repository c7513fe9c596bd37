//! The table in which a program keeps its own metadata: see
//! [`Store::update_state`](crate::Store::update_state).

pub use crate::host::{StateEntry, StateUpdate};
