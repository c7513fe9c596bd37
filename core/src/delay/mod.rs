//! Layer 6: parked messages, which are delayed or prepared and not in their own topic yet.
//!
//! A message is *pending* from the record that parks it to the record that delivers, commits,
//! cancels or moves it. Each change is a single record, so the log determines the pending messages
//! after any crash (decision 41).

mod delay;
mod deliver;
mod hand_over;
mod park;
mod pending;
pub mod record;
mod replay;
mod requests;
mod state;

pub use delay::Delay;
pub use park::prepare;
pub use pending::{HALF, PendingSet, TIMER};
pub use record::MAX_DELAY_MS;
pub use replay::remove_stale_snapshot;
pub use requests::ParkedMessage;
pub use state::Parking;
