//! Counts and cancels the delayed messages of a topic. The set of parked messages does not know
//! their topics, so the first count reads each record, and later ones only the new records.

use std::collections::BTreeMap;

use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::error::Result;

use crate::delay::record::{destination, is_parked};
use crate::delay::replay::{RECORDS_PER_CHECK, check_no_takeover, read_parked, read_undamaged};
use crate::delay::requests::append_cancellation;
use crate::delay::set::{HALF, TIMER, queue_of};
use crate::delay::state::{Destination, ParkingState};

impl ParkingState {
    /// Returns the number of delayed messages by topic and queue. Omits those that cannot be read,
    /// because monitoring has to work while a disk is offline. A node that is taking over reads
    /// only a few in each call.
    ///
    /// # Errors
    /// `Offline` until the backfill has indexed them.
    pub fn count_delayed(&mut self) -> Result<BTreeMap<String, BTreeMap<u32, u64>>> {
        match self.read_destinations(TIMER) {
            Err(error) if error.awaits_backfill() => return Err(error),
            Err(error) => log::debug!("cannot count all delayed messages: {error}"),
            Ok(()) => {}
        }
        let mut counts = BTreeMap::<_, BTreeMap<_, _>>::new();
        for ((topic, queue), blocks) in &self.destinations.blocks {
            let delayed = blocks.iter().filter(|(block, _)| block.0 <= TIMER);
            let count = delayed.map(|(_, bits)| u64::from(bits.count_ones())).sum();
            if count > 0 {
                counts.entry(topic.clone()).or_default().insert(*queue, count);
            }
        }
        Ok(counts)
    }

    /// Returns the length of the delayed and prepared records of `topic`, or of each topic. Like
    /// [`ParkingState::count_delayed`], omits those that cannot be read.
    pub fn parked_bytes(&mut self, topic: Option<&str>) -> Result<BTreeMap<String, u64>> {
        if let Err(error) = self.read_destinations(HALF) {
            log::debug!("cannot measure all parked messages: {error}");
        }
        let mut sums = BTreeMap::new();
        let first = (topic.unwrap_or_default().to_owned(), 0);
        for ((other, _), blocks) in self.destinations.blocks.range(first..) {
            if topic.is_some_and(|topic| topic != other) {
                break;
            }
            let sum: &mut u64 = sums.entry(other.clone()).or_default();
            for &((lane, first), bits) in blocks {
                let (name, id) = queue_of(lane);
                let Some(queue) = self.engine.queues().find(name, id) else { continue };
                let from = QueueOffset::new(first + u64::from(bits.trailing_zeros()));
                let to = QueueOffset::new(first + u64::from(bits.ilog2()) + 1);
                queue.visit(from, to, &mut |offset, entry| {
                    if let Some(entry) = entry
                        && bits >> (offset.get() - first) & 1 == 1
                    {
                        *sum += u64::from(entry.size);
                    }
                })?;
            }
        }
        Ok(sums)
    }

    /// Returns the number of blocks that [`ParkingState::parked_bytes`] has to visit.
    pub fn counted_blocks(&self) -> usize {
        self.destinations.read.len()
    }

    /// Cancels the delayed messages for the selected queues of a topic, and adds each to `count`.
    /// Like [`ParkingState::cancel`], this omits those that RocketMQ has no cancellation for.
    pub fn cancel_all(
        &mut self,
        topic: &str,
        is_selected: impl Fn(u32) -> bool,
        count: &mut u64,
    ) -> Result<()> {
        self.wait_acknowledged(self.last_copy_end)?;
        self.read_destinations(TIMER)?;
        let all = self.destinations.blocks.iter();
        let selected = all.filter(|((other, queue), _)| other == topic && is_selected(*queue));
        let blocks: Vec<_> = selected.flat_map(|(_, blocks)| blocks.iter().copied()).collect();
        for (block, bits) in blocks.into_iter().filter(|(block, _)| block.0 == TIMER) {
            let mut offsets = Vec::new();
            read_parked(&self.engine, TIMER, &offsets_of(block, bits), |stored| {
                offsets.extend(stored.decode()?.unique_id().map(|_| stored.queue_offset().get()));
                Ok(())
            })?;
            for offset in offsets {
                self.end((TIMER, offset), append_cancellation)?;
                *count += 1;
            }
        }
        Ok(())
    }

    /// Makes `destinations` agree with the set, up to `last_lane`. Continues past blocks that
    /// cannot be read.
    fn read_destinations(&mut self, last_lane: u64) -> Result<()> {
        let mut outcome = self.refresh();
        let Self { engine, set, destinations, .. } = self;
        destinations.blocks.retain(|_, blocks| {
            blocks.retain_mut(|(block, bits)| {
                *bits &= set.bits(*block);
                *bits != 0
            });
            !blocks.is_empty()
        });
        destinations.read.retain(|block, _| set.bits(*block) != 0);
        let mut unchecked = 0;
        for block in set.blocks(0..=last_lane) {
            let read = destinations.read.entry(block).or_default();
            let unread = set.bits(block) & !*read;
            if unread == 0 {
                continue;
            }
            if unchecked >= RECORDS_PER_CHECK {
                check_no_takeover(engine)?;
                unchecked = 0;
            }
            unchecked += unread.count_ones() as usize;
            let mut found = BTreeMap::<Destination, u64>::new();
            let visited = read_undamaged(engine, block.0, &offsets_of(block, unread), |stored| {
                if let Ok(view) = stored.decode()
                    && is_parked(&view)
                    && let Some((topic, queue)) = destination(&view)
                {
                    let bit = 1 << (stored.queue_offset().get() % 64);
                    *found.entry((topic.to_owned(), queue)).or_default() |= bit;
                }
                Ok(())
            });
            let damaged = match visited {
                Ok(damaged) => damaged,
                Err(error) => {
                    outcome = Err(error);
                    continue;
                }
            };
            *read |= unread;
            for offset in damaged {
                *read &= !(1 << (offset % 64));
                // Its error keeps a purge from claiming that no message is left.
                outcome =
                    outcome.and_then(|()| read_parked(engine, block.0, &[offset], |_| Ok(())));
            }
            for (destination, bits) in found {
                destinations.blocks.entry(destination).or_default().push((block, bits));
            }
        }
        outcome
    }
}

/// Returns the offsets that the bits of a block stand for.
fn offsets_of(block: (u64, u64), bits: u64) -> Vec<u64> {
    (0..64).filter(|bit| bits >> bit & 1 == 1).map(|bit| block.1 + bit).collect()
}
