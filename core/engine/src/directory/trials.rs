//! Runs the trials by which `speed.rs` compares disks. No caller waits for one.

use std::sync::Arc;
use std::time::Duration;

use crate::directory::drive::Drive;
use crate::directory::drives::Drives;
use crate::directory::retention::{Directory, spread};
use crate::directory::speed::{
    PEER_TRIAL_MS, SLOW_TRIAL_MS, TRIAL_BYTES, Trial, is_much_slower, usual_pace,
};
use crate::disk::Disk;
use crate::error::Result;

/// The length of each write of a trial. It is more than a file system compresses at once.
const CHUNK_BYTES: u64 = 256 << 10;

impl Drives {
    /// Returns true if directory `id` is slow, and another one is ready to take its segments.
    pub(crate) fn is_avoided(&self, id: u64) -> bool {
        let is_slow = self.state.lock().registry.find(id).is_some_and(|row| row.slow.is_some());
        is_slow
            && self
                .writers()
                .iter()
                .any(|(row, drive)| row.takes_segments && row.slow.is_none() && drive.is_ready())
    }

    /// Decides which disks are slow, as far as their trials have ended, and starts those that are
    /// due. Does nothing while no disk lags or is slow.
    pub(super) fn compare_speeds(&self) {
        if !self.has_several() {
            return;
        }
        let mut writers = self.writers();
        writers.retain(|(_, drive)| drive.is_online());
        for (row, drive) in &writers {
            let before = drive.slowness();
            compare(row, drive, &writers);
            let path = row.path.display();
            match (before, drive.slowness()) {
                (None, Some(why)) => log::warn!("the directory {path} is slow: {why}"),
                (Some(_), None) => log::info!("the directory {path} is no longer slow"),
                _ => {}
            }
        }
    }
}

/// Compares a disk with its peers among `writers`: the other disks with the same role.
fn compare(row: &Directory, drive: &Arc<Drive>, writers: &[(Directory, Arc<Drive>)]) {
    let activity = drive.disk.activity();
    let pace = match drive.slowness() {
        Some(_) => drive.current_trial(row, SLOW_TRIAL_MS).pace(),
        None => drive.with_speed(|speed| speed.lagging_pace(&activity)),
    };
    let Some(pace) = pace else { return };
    let mut peers = Vec::new();
    for (other, peer) in writers {
        if other.role == row.role && peer.device() != drive.device() && peer.slowness().is_none() {
            peers.push(peer.current_trial(other, PEER_TRIAL_MS));
        }
    }
    if usual_pace(&peers).is_some_and(|usual| is_much_slower(pace, usual)) {
        drive.current_trial(row, SLOW_TRIAL_MS);
    }
    let now_ms = drive.machine.clock.steady_ms();
    drive.with_speed(|speed| speed.judge(pace, &peers, activity.flushes, now_ms));
}

impl Drive {
    /// Returns why the disk counts as slow, if it does.
    pub(super) fn slowness(&self) -> Option<String> {
        self.with_speed(|speed| speed.slowness.clone())
    }

    /// Returns the last trial. First starts another one if that is `interval_ms` old, unless
    /// it would cause a deletion. Requires: no other thread probes.
    fn current_trial(self: &Arc<Self>, row: &Directory, interval_ms: i64) -> Trial {
        let now_ms = self.machine.clock.steady_ms();
        let is_due = self.with_speed(|speed| speed.trial.is_outdated(interval_ms, now_ms));
        if is_due && row.has_room(TRIAL_BYTES) {
            self.with_speed(|speed| speed.trial = Trial::Running { since_ms: now_ms });
            let drive = Arc::clone(self);
            drop(self.machine.pool.run(move || drive.run_trial()));
        }
        self.with_speed(|speed| speed.trial)
    }

    fn run_trial(&self) {
        let outcome = self.measure_pace();
        if let Err(error) = &outcome {
            log::debug!("cannot measure the speed of the disk: {error}");
        }
        let at_ms = self.machine.clock.steady_ms();
        self.with_speed(|speed| speed.trial = Trial::Ended { at_ms, pace: outcome.ok() });
    }

    /// Writes a file without a name, and returns how long its flush takes.
    fn measure_pace(&self) -> Result<Duration> {
        let mut chunk = Vec::new();
        for number in 0..CHUNK_BYTES / 8 {
            chunk.extend((spread(number) as u64).to_be_bytes());
        }
        let file = self.create(&self.path, TRIAL_BYTES)?;
        for at in (0..TRIAL_BYTES).step_by(chunk.len()) {
            file.write_at(at, &chunk)?;
        }
        let (outcome, time) = self.machine.clock.measure(|| file.sync());
        outcome?;
        Ok(time)
    }
}
