//! Lost, offline and damaged messages: a cursor reports and skips them, and delivers them after
//! all if they become readable.

use std::ops::Range;

use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::error::{Error, Result};
use spanlog_engine::index::consume_queue::{ConsumeQueue, end_of_unused};
use spanlog_engine::log::{DamageCause, is_damage_at};
use spanlog_engine::read::{
    Batch, ReadLimits, ReadStatus, end_of_lost, end_of_offline, location_of,
};

use crate::cursor::delivery::Delivery;
use crate::cursor::member::Member;
use crate::cursor::moved::{Place, copies, end_of_unreadable_at};
use crate::cursor::progress::{Progress, Skipped};
use crate::cursor::provisional::end_of_deleted;

/// Restored messages become pending only while fewer messages than this are.
const MAX_REQUEUED: usize = 1024;

/// The outcome of another attempt to read skipped messages.
enum Reread {
    Found(Box<Batch>),
    /// Those before this offset are still damaged or offline.
    UnreadableTo(u64),
}

impl Member {
    /// Reports and skips the unacknowledged messages below `min`, the start of their queue. Returns
    /// true if there are any. Stops at one that may only be offline.
    pub(super) fn skip_deleted(
        &self,
        queue: &ConsumeQueue,
        progress: &mut Progress,
        delivery: &mut Delivery,
        min: QueueOffset,
    ) -> bool {
        let end = end_of_deleted(&self.engine, queue, progress.floor()..min.get());
        let Some(missed) = progress.skip_deleted(end) else { return false };
        delivery.add_missed(queue.id(), missed);
        true
    }

    /// Reports and skips unacknowledged messages that are lost.
    pub(super) fn skip_lost(
        &self,
        queue: u32,
        progress: &mut Progress,
        delivery: &mut Delivery,
        offsets: Range<u64>,
    ) {
        // In such a topic, a record has several offsets.
        if !self.engine.queues().is_batch_topic(self.topic()) {
            progress.remember_lost(offsets.clone());
            delivery.add_missed(queue, offsets.clone());
        }
        progress.skip(offsets);
    }

    /// Handles the `error` of a read at the start of `offsets`. A cursor that keeps no order skips
    /// damaged and offline messages like lost ones, and this returns where it continues.
    #[cold]
    pub(super) fn skip_unreadable(
        &self,
        queue: &ConsumeQueue,
        progress: &mut Progress,
        delivery: &mut Delivery,
        offsets: Range<u64>,
        error: Error,
    ) -> Result<u64> {
        if delivery.settings.ordered() {
            return Err(error);
        }
        let end = self.end_of_unreadable(queue, progress, offsets.start, &error).ok_or(error)?;
        let end = end.min(offsets.end);
        self.skip_lost(queue.id(), progress, delivery, offsets.start..end);
        Ok(end)
    }

    /// Like [`end_of_unreadable_at`], unless the cursor cannot skip messages.
    fn end_of_unreadable(
        &self,
        queue: &ConsumeQueue,
        progress: &Progress,
        offset: u64,
        error: &Error,
    ) -> Option<u64> {
        // It would be neither reported nor remembered.
        if self.engine.queues().is_batch_topic(self.topic()) {
            return None;
        }
        end_of_unreadable_at(&self.engine, queue, (offset, progress.moved.place(offset)), error)
    }

    /// Returns true if the message is in a sector that is known to be bad. Each attempt to read it
    /// could take seconds.
    fn is_in_bad_sector(&self, queue: &ConsumeQueue, progress: &Progress, offset: u64) -> bool {
        let found = match (progress.moved.place(offset), copies(&self.engine)) {
            (Place::Copy(copy), Some(copies)) => copies.next_entry(copy, copy + 1),
            _ => queue.next_entry(offset, offset + 1),
        };
        let Ok(Some((_, entry))) = found else { return false };
        let damage = self.engine.log().damage().find(entry.position);
        damage.is_some_and(|damage| damage.cause == DamageCause::Unreadable)
    }

    /// Reads from a message on that was skipped.
    fn read_skipped(
        &self,
        queue: &ConsumeQueue,
        progress: &Progress,
        offset: u64,
    ) -> Result<Reread> {
        if self.is_in_bad_sector(queue, progress, offset) {
            return Ok(Reread::UnreadableTo(offset + 1));
        }
        if !matches!(progress.moved.place(offset), Place::Copy(_))
            && let Some(end) = end_of_offline(&self.engine, queue, offset)
        {
            return Ok(Reread::UnreadableTo(end));
        }
        let name = (queue.topic(), queue.id());
        match self.read_matching(name, progress, QueueOffset::new(offset), ReadLimits::new()) {
            Ok(batch) => Ok(Reread::Found(Box::new(batch))),
            Err(error) => match self.end_of_unreadable(queue, progress, offset, &error) {
                Some(end) => Ok(Reread::UnreadableTo(end)),
                None => Err(error),
            },
        }
    }

    /// Returns true if the message is known to be lost.
    pub(super) fn is_lost(&self, queue: &ConsumeQueue, progress: &Progress, offset: u64) -> bool {
        let is_lost = |queue: &ConsumeQueue, offset: u64| {
            // A new copy has no index entry yet.
            if (queue.reserved_end().get()..queue.next()).contains(&offset) {
                return false;
            }
            let end = end_of_lost(&self.engine.log().reader(), queue, offset..offset + 1);
            end.is_ok_and(|end| end > offset)
        };
        if let Place::Copy(copy) = progress.moved.place(offset)
            && copies(&self.engine).is_some_and(|copies| !is_lost(&copies, copy))
        {
            return false;
        }
        is_lost(queue, offset)
    }

    /// Makes the skipped messages due that were restored. After an error, the next poll continues.
    pub(super) fn requeue_restored(&self, queue: &ConsumeQueue, progress: &mut Progress) {
        if !progress.has_lost() || progress.alive() >= MAX_REQUEUED {
            return;
        }
        let version = self.engine.losses_version();
        if progress.lost.version == version {
            return;
        }
        let mut still = Skipped::default();
        let mut is_complete = true;
        for mut offsets in progress.lost.offsets.clone() {
            if let Err(error) = self.requeue(queue, progress, &mut offsets, &mut still) {
                log::debug!("cannot read the messages that were lost yet: {error}");
            }
            is_complete &= offsets.is_empty();
            still.add(offsets);
        }
        progress.lost = Skipped {
            is_changed: progress.lost.is_changed || still.offsets != progress.lost.offsets,
            offsets: still.offsets,
            version: if is_complete { version } else { 0 },
        };
    }

    /// Removes offsets from the start of `offsets`, as long as there is room for their messages.
    /// Adds those that are still lost to `still`.
    fn requeue(
        &self,
        queue: &ConsumeQueue,
        progress: &mut Progress,
        offsets: &mut Range<u64>,
        still: &mut Skipped,
    ) -> Result<()> {
        while !offsets.is_empty() && progress.alive() < MAX_REQUEUED {
            let from = QueueOffset::new(offsets.start);
            let batch = match self.read_skipped(queue, progress, offsets.start)? {
                Reread::Found(batch) => batch,
                Reread::UnreadableTo(end) => {
                    let end = end.min(offsets.end);
                    still.add(offsets.start..end);
                    offsets.start = end;
                    continue;
                }
            };
            let end = if batch.next() > from { batch.next().get() } else { offsets.end };
            let read = offsets.start..end.min(offsets.end);
            if batch.status() == ReadStatus::Removed {
                still.add(end_of_unused(queue, read.start)?..read.end);
            }
            for stored in batch.iter().filter(|one| read.contains(&one.queue_offset().get())) {
                let at = stored.queue_offset().get();
                match stored.decode_verified() {
                    Err(error) if is_damage_at(self.engine.log(), location_of(&stored), &error) => {
                        still.add(at..at + 1);
                    }
                    _ => progress.requeue(at),
                }
            }
            offsets.start = read.end;
        }
        Ok(())
    }
}
