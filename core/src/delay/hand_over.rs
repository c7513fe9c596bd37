//! Writes the files from which a RocketMQ broker learns which delayed messages are parked
//! (`docs/design/jobs.md`).

use std::path::Path;

use spanlog_engine::Engine;
use spanlog_engine::disk::{Disk, store_dir_exists};
use spanlog_engine::engine::background::fill_reserved_offsets;
use spanlog_engine::engine::losses::prepare_for_broker;
use spanlog_engine::error::Result;
use spanlog_engine::files::segment::name::parse_segment_name;
use spanlog_engine::log::LogState;

use crate::delay::record::{parked_ms, slot_ms};
use crate::delay::replay::{lanes, read_parked};
use crate::delay::saving::needs_snapshots;
use crate::delay::set::{TIMER, UNKNOWN_MS};
use crate::delay::state::{ParkingState, append_moved};

/// Length of a broker's file `timercheck`, in bytes.
const TIMER_CHECKPOINT_BYTES: usize = 4096;

impl ParkingState {
    /// Saves the snapshot. If a broker uses the store too, updates its files first.
    pub fn close(&mut self) -> Result<()> {
        let is_parking = self.delivers && lanes(&self.engine).next().is_some();
        let is_leading = !self.engine.log().status().is(LogState::Following);
        let has_broker = (is_parking || is_leading) && has_broker(&self.engine)?;
        if has_broker && is_leading {
            fill_reserved_offsets(&self.engine)?;
        }
        if has_broker && is_parking {
            self.write_broker_files()?;
        }
        // The replay of a follower may read all parked messages, which would delay each restart.
        let is_due = is_parking && !self.set.is_unused()
            || is_leading && self.has_unsaved_ends && needs_snapshots(&self.engine);
        if is_due && let Err(error) = self.save() {
            log::warn!("the next open has to find the parked messages in the log: {error}");
        }
        Ok(())
    }

    /// See [`Store::hand_over`](crate::Store::hand_over).
    pub fn hand_over(&mut self) -> Result<()> {
        self.engine.begin_change()?;
        prepare_for_broker(&self.engine)?;
        fill_reserved_offsets(&self.engine)?;
        self.write_broker_files()?;
        self.stop_delivering();
        Ok(())
    }

    fn write_broker_files(&mut self) -> Result<()> {
        self.refresh()?;
        self.gather_timers()?;
        self.mark_ended()?;
        let engine = &self.engine;
        let disk = self.engine.disk().as_ref();
        engine.log().flush_to(engine.log().appended())?;
        let config = engine.root().join("config");
        if !store_dir_exists(disk, &config, 1)? {
            disk.make_dir(&config)?;
        }
        disk.replace(&config.join("delayOffset.json"), self.level_offsets().as_bytes())?;
        if self.set.next(TIMER) == 0 {
            return Ok(());
        }
        // In this order, a crash can cause repeated deliveries by the broker, but no losses.
        disk.replace(&config.join("timercheck"), &self.timer_checkpoint())?;
        remove_timer_wheel(disk, engine.root())
    }

    /// Moves parked messages until all others are before them: the broker delivers everything from
    /// one offset on.
    fn gather_timers(&mut self) -> Result<()> {
        self.read_new_blocks()?;
        let mut offsets = self.set.first(TIMER)..self.set.next(TIMER);
        let gap = offsets.rfind(|&offset| !self.set.contains((TIMER, offset))).unwrap_or(0);
        let before: Vec<_> = self.set.ids(TIMER..=TIMER).take_while(|id| id.1 < gap).collect();
        before.into_iter().try_for_each(|id| self.end(id, append_moved).map(drop))?;
        self.refresh()?;
        self.read_new_blocks()
    }

    /// Sets the times of blocks that the background step has not read yet, and removes their
    /// cancellations. A broker could deliver an overdue one as a message.
    fn read_new_blocks(&mut self) -> Result<()> {
        let unread = self.set.by_time().take_while(|&(time_ms, _)| time_ms == UNKNOWN_MS);
        for (_, block) in unread.collect::<Vec<_>>() {
            let offsets: Vec<_> = self.set.offsets(block).collect();
            let mut first_ms = i64::MAX;
            read_parked(&self.engine, block.0, &offsets, |stored| {
                match parked_ms(&stored.decode_verified()?, &self.engine.options().delay_levels) {
                    Some(due_ms) => first_ms = first_ms.min(due_ms),
                    None => self.set.remove((block.0, stored.queue_offset().get())),
                }
                Ok(())
            })?;
            self.set.set_time(block, first_ms);
        }
        Ok(())
    }

    fn level_offsets(&self) -> String {
        let levels = lanes(&self.engine).filter(|(lane, _)| *lane < TIMER);
        let offsets = levels.map(|(lane, queue)| {
            format!("{}:{}", lane + 1, self.set.first(lane).max(queue.bounds().min.get()))
        });
        format!("{{\"offsetTable\":{{{}}}}}", offsets.collect::<Vec<_>>().join(","))
    }

    fn timer_checkpoint(&self) -> Vec<u8> {
        let offset = self.set.first(TIMER) as i64;
        // The broker never reads the slots of its wheel before this time.
        let first_ms = self.set.by_time().next().map_or(i64::MAX, |(time_ms, _)| time_ms);
        debug_assert!(self.set.next(TIMER) > 0, "a store without timers needs no checkpoint");
        let fields = [slot_ms(first_ms.min(self.engine.clock().now_ms())), 0, offset, offset];
        let mut bytes: Vec<_> = fields.into_iter().flat_map(i64::to_be_bytes).collect();
        bytes.resize(TIMER_CHECKPOINT_BYTES, 0);
        bytes
    }
}

/// Returns true if a broker uses the store too.
pub(super) fn has_broker(engine: &Engine) -> Result<bool> {
    Ok(engine.disk().stat(&engine.root().join("config/topics.json"))?.is_some())
}

/// Removes the broker's index of delayed messages, which it rebuilds from the log.
fn remove_timer_wheel(disk: &dyn Disk, root: &Path) -> Result<()> {
    remove_where(disk, root, |name| match name.strip_prefix("timerwheel.") {
        Some(snapshot) => snapshot.parse::<u64>().is_ok(),
        None => name == "timerwheel",
    })?;
    let log = root.join("timerlog");
    if store_dir_exists(disk, &log, 1)? {
        remove_where(disk, &log, |name| parse_segment_name(name).is_some())?;
    }
    Ok(())
}

fn remove_where(disk: &dyn Disk, dir: &Path, matches: fn(&str) -> bool) -> Result<()> {
    let mut entries = disk.list(dir)?.into_iter().filter(|entry| matches(&entry.name));
    entries.try_for_each(|entry| disk.remove(&dir.join(entry.name)))?;
    disk.sync_dir(dir)
}
