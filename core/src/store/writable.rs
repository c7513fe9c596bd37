//! Waiting until the store can take a write.

use spanlog_engine::Engine;
use spanlog_engine::error::Result;
use spanlog_engine::maintenance::cleaner::Cleaner;

/// Waits until there are enough followers, and then calls [`Cleaner::with_room`].
#[inline]
pub(super) fn when_writable<T>(
    engine: &Engine,
    cleaner: &Cleaner,
    write: impl FnMut() -> Result<T>,
) -> Result<T> {
    engine.log().acks().wait_for_followers()?;
    cleaner.with_room(write)
}
