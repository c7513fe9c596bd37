//! What a log needs that is copied to or from other nodes. A log on its own uses none of it.

mod acknowledged_file;
mod acks;
mod grants;
mod raw;
mod rounds;
mod suspects;

pub use acknowledged_file::read_acknowledged;
pub use acks::{Acks, Term};
pub use grants::{Grant, Grants};
pub use raw::{RawLog, not_the_end};
pub use suspects::{Suspect, Suspects};
