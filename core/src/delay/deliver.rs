//! Background work: delivers messages that are due.

use std::sync::Arc;

use spanlog_engine::Engine;
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::engine::background::{Next, Step};
use spanlog_engine::error::{ErrorKind, Result};

use crate::delay::record::parked_ms;
use crate::delay::replay::read_parked;
use crate::delay::set::HALF;
use crate::delay::state::{ParkingState, SAVE_BYTES, append_delivered};
use crate::delay::times::BlockTimes;

/// Blocks that one step reads, and messages that it delivers.
const STEP_BLOCKS: usize = 16;
const STEP_MESSAGES: usize = 1024;

/// The step checks the clock every [`POLL_MS`] from this long before a delivery on. It then has a
/// thread of its own, and is punctual.
const NEAR_MS: u64 = 20_000;
const POLL_MS: i64 = 1000;

/// Time until a message that could not be delivered is tried again.
const RETRY_MS: i64 = 10_000;

/// Minimum time between two snapshots.
const SAVE_MS: u64 = 10_000;

/// Returns the step that delivers messages and saves the snapshot.
pub fn deliver_step(engine: Arc<Engine>, state: Arc<Mutex<ParkingState>>) -> Step {
    let mut saved_ms = engine.clock().now_ms();
    Box::new(move |now_ms| {
        let mut state = state.lock();
        if !state.delivers {
            return Ok(Next::Idle);
        }
        state.refresh_available()?;
        let is_complete = state.check_complete().is_ok();
        state.set.limit_postponed(now_ms, RETRY_MS);
        let is_due = state.next_run(now_ms) == Next::Again;
        let before = engine.log().appended();
        if is_due {
            let outcome = state.deliver_due(now_ms);
            engine.note_released();
            engine.publish_appended().and(outcome)?;
        }
        let delivered = before..if is_due { engine.log().appended() } else { before };
        state.mark_ended()?;
        if is_complete && now_ms.abs_diff(saved_ms) >= SAVE_MS && state.needs_saving() {
            saved_ms = now_ms;
            state.save()?;
        }
        let next = match state.next_run(now_ms) {
            Next::At(_) | Next::Idle if state.awaits_acks() => Next::Soon,
            // Nothing wakes this step when a disk returns.
            Next::At(at_ms) if !is_complete => Next::At(at_ms.min(now_ms.saturating_add(POLL_MS))),
            Next::Idle if !is_complete => Next::At(now_ms.saturating_add(POLL_MS)),
            next => next,
        };
        drop(state);
        engine.throttle(delivered);
        Ok(match next {
            Next::At(_) | Next::Idle if is_due => Next::Soon,
            next => next,
        })
    })
}

impl ParkingState {
    fn needs_saving(&self) -> bool {
        let growth = self.engine.log().appended().since(self.set.position);
        if self.set.is_dirty {
            // Replaying a short log is cheaper than wearing out the disk with snapshots.
            return growth >= self.engine.options().checkpoint_bytes.max(self.saved_bytes);
        }
        growth >= SAVE_BYTES && self.set.blocks(0..=HALF).next().is_some()
    }

    fn next_run(&self, now_ms: i64) -> Next {
        match self.set.by_time().next() {
            None => Next::Idle,
            Some((due_ms, _)) if due_ms <= now_ms => Next::Again,
            Some((due_ms, _)) if due_ms.abs_diff(now_ms) > NEAR_MS => Next::At(due_ms),
            Some((due_ms, _)) => Next::At(due_ms.min(now_ms.saturating_add(POLL_MS))),
        }
    }

    /// Delivers a limited number of due messages, earliest first.
    fn deliver_due(&mut self, now_ms: i64) -> Result<()> {
        debug_assert!(self.delivers, "otherwise the set would not learn of the deliveries");
        let mut blocks = 0;
        let mut messages = 0;
        while blocks < STEP_BLOCKS && messages < STEP_MESSAGES {
            let first = self.set.by_time().next().filter(|&(due_ms, _)| due_ms <= now_ms);
            let Some((_, block)) = first else { break };
            let times = self.known_times.take(&self.set, block).unwrap_or_else(|| {
                blocks += 1;
                self.due_times(block)
            });
            messages += self.deliver_block(block, times, now_ms)?.max(1);
        }
        Ok(())
    }

    /// Delivers the due messages of the earliest block, until another block has an earlier one.
    /// Returns their number.
    fn deliver_block(
        &mut self,
        block: (u64, u64),
        mut times: BlockTimes,
        now_ms: i64,
    ) -> Result<usize> {
        let second = self.set.by_time().nth(1);
        let is_next = |ms| ms <= now_ms && second.is_none_or(|other| (ms, block) < other);
        let mut has_failed = times.has_unreadable;
        let mut count = 0;
        while let Some(offset) = times.pop_if(is_next) {
            let id = (block.0, block.1 + offset);
            // It may have been canceled or moved since the block was read.
            if self.set.contains(id) {
                has_failed |= !self.deliver(id)?;
                count += 1;
            }
        }
        let next_ms = times.next_ms();
        if has_failed {
            self.set.postpone(block, next_ms.min(now_ms.saturating_add(RETRY_MS)));
            return Ok(count);
        }
        self.set.set_time(block, next_ms);
        if count > 0 || next_ms <= now_ms.saturating_add_unsigned(NEAR_MS) {
            self.known_times.keep(&self.set, block, times);
        }
        Ok(count)
    }

    /// Returns false if the message cannot be delivered, though others may.
    fn deliver(&mut self, id: (u64, u64)) -> Result<bool> {
        let Err(error) = self.end(id, append_delivered) else { return Ok(true) };
        if !matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Invalid | ErrorKind::TooLarge) {
            return Err(error);
        }
        log::warn!("cannot deliver a delayed message: {error}");
        Ok(false)
    }

    /// Reads the delivery times of a block. Cancellations and deleted records are due at once,
    /// which removes them.
    fn due_times(&self, block: (u64, u64)) -> BlockTimes {
        let offsets: Vec<_> = self.set.offsets(block).collect();
        let mut times = [Some(i64::MIN); 64];
        if let Err(error) = self.read_times(block.0, &offsets, &mut times) {
            log::warn!("cannot read a delayed message: {error}");
            for &offset in &offsets {
                if self.read_times(block.0, &[offset], &mut times).is_err() {
                    times[(offset % 64) as usize] = None;
                }
            }
        }
        BlockTimes::new(self.set.bits(block), &times)
    }

    /// Reads the delivery times of the messages at `offsets`, which are in one block.
    fn read_times(&self, lane: u64, offsets: &[u64], times: &mut [Option<i64>; 64]) -> Result<()> {
        read_parked(&self.engine, lane, offsets, |stored| {
            let due_ms = parked_ms(&stored.decode()?, self.levels()).unwrap_or(i64::MIN);
            times[(stored.queue_offset().get() % 64) as usize] = Some(due_ms);
            Ok(())
        })
    }
}
