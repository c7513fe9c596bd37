//! Deliveries to consumers in other processes, which can miss a response or outlive this one.
//!
//! The journal does not record which member processes a message. After a takeover, all such
//! messages are therefore delayed for a grace period, in which the consumers reclaim theirs, as NFS
//! does with locks.

use std::time::Duration;

use spanlog_engine::error::Result;

use crate::cursor::cursors::Cursors;
use crate::cursor::delivery::Delivery;
use crate::cursor::lease::Lease;
use crate::cursor::member::Member;
use crate::cursor::progress::{Pending, Stage, UNCLAIMED};
use crate::cursor::state::CursorState;

/// Time for clients to reclaim their messages from a new owner, in milliseconds.
const GRACE_MS: i64 = 2000;

impl Member {
    /// Returns the number of events so far, for [`Member::wait_for_change`].
    pub fn events(&self) -> u64 {
        self.entry.queues.total(self.engine.queues())
    }

    /// Takes back a delivery that has not reached its consumer.
    pub fn withdraw_delivery(&self, delivery: &Delivery) -> Result<()> {
        self.change_deliveries(|state| {
            for lease in delivery.iter().map(|message| message.lease()) {
                if let Some(progress) = state.queues.get_mut(&lease.queue) {
                    // It fails if there was a later delivery.
                    drop(progress.give_back(lease, Stage::Released, 0, None));
                }
            }
        })
    }

    /// Assigns messages to this member, given their leases and remaining times.
    pub fn reclaim(&self, held: Vec<(Lease, Duration)>) -> Result<()> {
        self.change_deliveries(|state| {
            for (lease, remaining) in held {
                let Some(progress) = state.queues.get_mut(&lease.queue) else { continue };
                let Ok(old) = progress.check(lease) else { continue };
                let due_ms = self.time_after(&state.time, remaining);
                let new = match old.stage {
                    Stage::Kept(UNCLAIMED) => Pending { stage: Stage::Kept(self.id), ..old },
                    // Another handle has extended the lease.
                    Stage::Kept(_) => continue,
                    Stage::Running(other) if other != UNCLAIMED && old.due_ms > due_ms => continue,
                    _ => Pending { stage: Stage::Running(self.id), due_ms, ..old },
                };
                progress.set(lease.offset.get(), new, None);
            }
        })
    }

    fn change_deliveries(&self, change: impl FnOnce(&mut CursorState)) -> Result<()> {
        let mut state = self.entry.state();
        state.time.update(self.engine.clock());
        change(&mut state);
        let outcome = self.entry.save(&mut state);
        drop(state);
        // Some messages may be due sooner now.
        self.engine.wake_topic(&self.entry.queues);
        outcome
    }
}

impl Cursors {
    /// Gives the clients of the previous owner time to reclaim the messages that they process.
    pub fn start_grace_period(&self) {
        for entry in self.all().unwrap_or_default() {
            let mut state = entry.state();
            let now_ms = state.time.update(self.engine.clock());
            for progress in state.queues.values_mut() {
                progress.start_grace_period(now_ms.saturating_add(GRACE_MS));
            }
            // This owner may close before the clients connect, and the next one then expects none.
            if let Err(error) = entry.save(&mut state) {
                log::warn!("cannot save the deliveries of cursor {}: {error}", entry.name);
            }
        }
    }
}
