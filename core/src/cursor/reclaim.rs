//! Deliveries to consumers in other processes, which can miss a response or outlive this one.
//!
//! The journal does not record which member processes a message. After a takeover, all such
//! messages are therefore delayed for a grace period, in which the consumers reclaim theirs, as NFS
//! does with locks.

use std::collections::BTreeMap;
use std::time::Duration;

use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::error::Result;

use crate::cursor::cursors::Cursors;
use crate::cursor::delivery::Delivery;
use crate::cursor::member::Member;
use crate::cursor::progress::{Pending, Progress};

/// Time for clients to reclaim their messages from a new owner, in milliseconds.
const GRACE_MS: i64 = 2000;

impl Member {
    /// Returns the number of events so far, for [`Member::wait_for_change`].
    pub fn events(&self) -> u64 {
        self.entry.queues.total(&self.engine.queues)
    }

    /// Takes back a delivery that has not reached its consumer.
    pub fn withdraw_delivery(&self, delivery: &Delivery) -> Result<()> {
        let now_ms = self.engine.clock.now_ms();
        self.change_deliveries(|queues| {
            for message in delivery.iter() {
                if let Some(progress) = queues.get_mut(&message.queue()) {
                    progress.withdraw(message.queue_offset().get(), message.attempt(), now_ms);
                }
            }
        })
    }

    /// Assigns messages to this member, given their queues, offsets, attempts and remaining times.
    pub fn reclaim(&self, held: Vec<(u32, QueueOffset, u32, Duration)>) -> Result<()> {
        self.change_deliveries(|queues| {
            for (queue, offset, attempts, time) in held {
                let due_ms = self.time_after(time);
                let member = Some(self.id);
                if let Some(progress) = queues.get_mut(&queue) {
                    progress.reclaim(offset.get(), Pending { attempts, due_ms, member });
                }
            }
        })
    }

    fn change_deliveries(&self, change: impl FnOnce(&mut BTreeMap<u32, Progress>)) -> Result<()> {
        let mut state = self.entry.state();
        change(&mut state.queues);
        let outcome = self.entry.save(&mut state);
        drop(state);
        // Some messages may be due sooner now.
        self.engine.wake_topic(&self.entry.queues);
        outcome
    }
}

impl Cursors {
    /// Gives the clients of the previous owner time to reclaim the messages that they process.
    pub fn start_grace_period(&self, now_ms: i64) {
        for entry in self.all().unwrap_or_default() {
            let mut state = entry.state();
            state.update_time(now_ms);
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
