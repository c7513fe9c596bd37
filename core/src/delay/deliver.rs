//! Background work: delivers messages that are due.

use std::sync::Arc;

use spanlog_engine::Engine;
use spanlog_engine::background::{Next, Step};
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::error::{ErrorKind, Result};

use crate::delay::record::parked_ms;
use crate::delay::replay::read_parked;
use crate::delay::set::HALF;
use crate::delay::state::{ParkingState, SAVE_BYTES, append_delivered};

/// Blocks that one step reads.
const STEP_BLOCKS: usize = 16;

/// The longest sleep while messages are parked. It limits their lateness if the clock jumps, or if
/// an appender did not notice that the thread was going to sleep.
const POLL_MS: i64 = 50;

/// Time until a message that could not be delivered is tried again.
const RETRY_MS: i64 = 10_000;

/// Minimum time between two snapshots.
const SAVE_MS: u64 = 10_000;

/// Returns the step that delivers messages and saves the snapshot.
pub fn deliver_step(engine: Arc<Engine>, state: Arc<Mutex<ParkingState>>) -> Step {
    let mut saved_ms = engine.clock.now_ms();
    Box::new(move |now_ms| {
        let mut state = state.lock();
        if !state.delivers {
            return Ok(Next::Idle);
        }
        state.refresh()?;
        let is_due = state.next_run(now_ms) == Next::Again;
        let before = engine.log.appended();
        if is_due {
            let outcome = (0..STEP_BLOCKS).try_for_each(|_| state.deliver_block(now_ms));
            engine.note_released();
            engine.publish_appended().and(outcome)?;
        }
        let delivered = before..if is_due { engine.log.appended() } else { before };
        state.mark_ended()?;
        if now_ms.abs_diff(saved_ms) >= SAVE_MS && state.needs_saving() {
            saved_ms = now_ms;
            state.save()?;
        }
        let next = state.next_run(now_ms);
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
        let growth = self.engine.log.appended().since(self.set.position);
        if self.set.is_dirty {
            // Replaying a short log is cheaper than wearing out the disk with snapshots.
            return growth >= self.engine.options.checkpoint_bytes.max(self.saved_bytes);
        }
        growth >= SAVE_BYTES && self.set.blocks(0..=HALF).next().is_some()
    }

    fn next_run(&self, now_ms: i64) -> Next {
        match self.set.by_time().next() {
            None => Next::Idle,
            Some((due_ms, _)) if due_ms <= now_ms => Next::Again,
            Some((due_ms, _)) => Next::At(due_ms.min(now_ms.saturating_add(POLL_MS))),
        }
    }

    /// Delivers the due messages of the earliest block, until another block has an earlier one.
    fn deliver_block(&mut self, now_ms: i64) -> Result<()> {
        debug_assert!(self.delivers, "otherwise the set would not learn of the deliveries");
        let first = self.set.by_time().next().filter(|&(due_ms, _)| due_ms <= now_ms);
        let Some((_, block)) = first else { return Ok(()) };
        let second = self.set.by_time().nth(1);
        let mut next_ms = i64::MAX;
        for (due_ms, offset) in self.due_times(block) {
            match due_ms {
                Some(ms) if ms > now_ms || second.is_some_and(|other| other < (ms, block)) => {
                    next_ms = next_ms.min(ms);
                    break;
                }
                Some(_) if self.deliver((block.0, offset))? => {}
                _ => next_ms = now_ms.saturating_add(RETRY_MS),
            }
        }
        self.set.set_time(block, next_ms);
        Ok(())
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

    /// Returns the delivery times and offsets of a block, earliest first. The time is `None` if the
    /// record cannot be read. Cancellations and deleted records are due at once, which removes
    /// them.
    fn due_times(&self, block: (u64, u64)) -> Vec<(Option<i64>, u64)> {
        let offsets: Vec<_> = self.set.offsets(block).collect();
        let mut times = [Some(i64::MIN); 64];
        let read = |offsets: &[u64], times: &mut [_; 64]| {
            read_parked(&self.engine, block.0, offsets, |stored| {
                let due_ms = parked_ms(&stored.decode()?, self.levels()).unwrap_or(i64::MIN);
                times[(stored.queue_offset().get() % 64) as usize] = Some(due_ms);
                Ok(())
            })
        };
        if let Err(error) = read(&offsets, &mut times) {
            log::warn!("cannot read a delayed message: {error}");
            for &offset in &offsets {
                if read(&[offset], &mut times).is_err() {
                    times[(offset % 64) as usize] = None;
                }
            }
        }
        let mut due: Vec<_> = offsets.iter().map(|&at| (times[(at % 64) as usize], at)).collect();
        due.sort_unstable();
        due
    }
}
