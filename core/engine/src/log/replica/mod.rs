//! The hooks of a log that is copied to or from other nodes. `maintenance/replica/` has what is
//! done with them. A log on its own uses none of it.

mod acknowledged_file;
mod acks;
mod raw;
mod rounds;
mod suspects;

pub use acknowledged_file::read_acknowledged;
pub use acks::{Acks, Term};
pub use raw::{RawLog, not_the_end};
pub use suspects::{Suspect, Suspects};
