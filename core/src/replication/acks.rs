//! Tells the engine what other nodes have acknowledged.

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::Result;
use spanlog_engine::files::{ACKNOWLEDGED, private_dir};

/// Sets durably whether readers see new records only once they are acknowledged. Requires: no
/// thread appends.
pub fn require_acks(engine: &Engine, are_required: bool) -> Result<()> {
    let log = engine.log();
    if are_required == log.acks().are_required() {
        return Ok(());
    }
    engine.check_writable()?;
    log.flush_to(log.appended())?;
    let disk = engine.disk().as_ref();
    let path = private_dir(engine.root()).join(ACKNOWLEDGED);
    if are_required {
        return log.acks().limit_to(disk, engine.directories(), &path, log.appended());
    }
    log.acks().remove_limit(disk, &path)?;
    engine.notify_appended();
    Ok(())
}

/// Sets the position up to which enough other nodes have the log, and wakes readers. It
/// may be lower than before. Requires: a record ends there, or it is past the end of the log.
pub fn set_replicated(engine: &Engine, position: Position) {
    engine.log().acks().set_replicated(position);
    if engine.indexed() < engine.log().visible().end() {
        engine.notify_appended();
    }
}

/// Sets [`Acks::has_full_followers`](spanlog_engine::log::Acks::has_full_followers).
pub fn set_full_followers(engine: &Engine, are_full: bool) {
    if are_full != engine.log().acks().has_full_followers() {
        engine.directories().space().set();
        engine.log().acks().set_full_followers(are_full);
    }
}
