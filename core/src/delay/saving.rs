//! Gives the root a second copy of each end of a parked message, by writing the snapshot.
//!
//! Until then, damage to the record that has ended a message would park it again. Recovery notices
//! that only after the last checkpoint, so the snapshot precedes each one. A node saves only ends
//! that are acknowledged, and waits for no other node here. A backup saves with each update.

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::BoundedRoot;
use spanlog_engine::error::Result;
use spanlog_engine::log::LogState;
use spanlog_engine::maintenance::heal::needs;

use crate::delay::offline::Outage;
use crate::delay::replay::{lanes, read_parked};
use crate::delay::set::{HALF, ParkedSet};
use crate::delay::state::ParkingState;

/// Without a checkpoint, ends are saved this often, in milliseconds. A slow stream then writes less
/// for them than for its watermarks.
const PAUSE_MS: u64 = 30_000;

/// Returns true if the root should have the ends.
pub(super) fn needs_snapshots(engine: &Engine) -> bool {
    lanes(engine).next().is_some()
        && !engine.options().read_only
        && !engine.log().status().is(LogState::EndMissing)
}

impl ParkingState {
    /// Writes the snapshot if it lacks an end. If that is cheap, also does so in order to pass
    /// other records, for which a replay would have to wait once they are offline.
    pub(super) fn save_before_checkpoint(&mut self) -> Result<()> {
        if self.has_unacknowledged_ends() {
            return Ok(());
        }
        let mut is_due = false;
        if self.delivers {
            self.refresh()?;
            let growth = self.engine.log().appended().since(self.saved_to);
            is_due = growth > self.saved_bytes && self.set.blocks(0..=HALF).next().is_some();
        }
        if is_due || self.has_unsaved_ends { self.try_saving() } else { Ok(()) }
    }

    /// Writes the snapshot if it lacks an end, unless that was tried a short time ago.
    pub(super) fn save_after_pause(&mut self) -> Result<()> {
        let now_ms = self.engine.clock().steady_ms();
        let has_paused = self.attempted_ms.is_none_or(|ms| now_ms.abs_diff(ms) >= PAUSE_MS);
        let is_due = has_paused && self.has_unsaved_ends && !self.has_unacknowledged_ends();
        if is_due { self.try_saving() } else { Ok(()) }
    }

    /// Writes the snapshot if it lacks an end, and the set in memory has them all. A leader is
    /// about to forget that when it is closed.
    pub(super) fn save_without_replay(&mut self) -> Result<()> {
        let is_known = self.delivers && self.is_complete() && !self.has_unacknowledged_ends();
        if is_known && self.has_unsaved_ends { self.try_saving() } else { Ok(()) }
    }

    /// Writes the snapshot of a complete copy of `source`, unless it is up to date. `saved` is the
    /// snapshot that the source had, which may have ends whose records could not be copied.
    pub(super) fn save_copy(&mut self, source: &Engine, saved: &ParkedSet) -> Result<()> {
        self.refresh()?;
        if let Some(lacking) = needs(&self.engine).last() {
            let mut ids: Vec<_> = self.set.ids(0..=HALF).collect();
            ids.retain(|&id| id.1 < saved.next(id.0) && !saved.contains(id));
            for id in ids {
                // A message that the source has lost has left its snapshot without an end.
                if intact_position(source, id).is_some_and(|position| position < lacking.end) {
                    self.set.end(id);
                }
            }
        }
        self.has_unsaved_ends |= self.set.is_dirty || self.saved_to < self.set.position;
        if self.has_unsaved_ends { self.try_saving() } else { Ok(()) }
    }

    fn has_unacknowledged_ends(&self) -> bool {
        self.engine.log().acks().acknowledged().is_some_and(|end| end < self.changed_to)
    }

    fn try_saving(&mut self) -> Result<()> {
        self.attempted_ms = Some(self.engine.clock().steady_ms());
        // Each attempt would replay the log in vain.
        if !self.delivers && (self.may_miss_healed_ends() || !Outage::of(&self.engine).is_empty()) {
            return Ok(());
        }
        // Deliveries and decisions must not wait for a frozen root.
        BoundedRoot::check(self.engine.directories())?;
        self.save()
    }
}

/// Returns the position of the record that has parked a message, if that can be read and is valid.
fn intact_position(engine: &Engine, (lane, offset): (u64, u64)) -> Option<Position> {
    let mut position = None;
    let outcome = read_parked(engine, lane, &[offset], |stored| {
        position = Some(stored.decode_verified()?.position());
        Ok(())
    });
    outcome.ok().and(position)
}
