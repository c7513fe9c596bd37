//! The hooks of a log that is copied to or from other nodes. A log on its own uses none of them.

mod acknowledged_file;
mod acks;
mod raw;
mod rounds;
mod suspects;

pub use acknowledged_file::read_acknowledged;
pub use acks::{Acks, Term};
pub use raw::{RawLog, not_the_end};
pub use suspects::{Suspect, Suspects};
