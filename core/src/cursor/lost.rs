//! Lost and damaged messages: a cursor reports and skips them, and delivers them after all if they
//! become readable.

use std::ops::Range;

use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::consume_queue::{ConsumeQueue, end_of_placeholders, end_of_unused};
use spanlog_engine::log::DamageCause;
use spanlog_engine::read::{Batch, ReadLimits, ReadStatus, damage_of, end_of_lost};

use crate::cursor::delivery::Delivery;
use crate::cursor::member::Member;
use crate::cursor::moved::{Place, copies};
use crate::cursor::progress::{Progress, Skipped};

/// Restored messages become pending only while fewer messages than this are.
const MAX_REQUEUED: usize = 1024;

impl Member {
    /// Reports and skips the unacknowledged messages below `min`, the start of their queue. Returns
    /// true if there are any.
    pub(super) fn skip_deleted(
        &self,
        queue: u32,
        progress: &mut Progress,
        delivery: &mut Delivery,
        min: QueueOffset,
    ) -> bool {
        let Some(missed) = progress.skip_deleted(min.get()) else { return false };
        delivery.add_missed(queue, missed);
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

    /// Handles the `error` of a read at the start of `offsets`. If those went offline in a crash,
    /// they may have no messages at all. So a cursor that keeps no order skips them like lost ones,
    /// as it does a damaged message, and this returns where it continues.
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
        if self.is_damaged(queue, progress, offsets.start, &error) {
            self.skip_lost(queue.id(), progress, delivery, offsets.start..offsets.start + 1);
            return Ok(offsets.start + 1);
        }
        if error.kind() != ErrorKind::Offline {
            return Err(error);
        }
        let mut end = end_of_placeholders(queue, offsets.start)?.min(offsets.end);
        if let Place::Copy(copy) = progress.moved.place(offsets.start)
            && let Some(copies) = copies(&self.engine)
        {
            end = offsets.start + u64::from(end_of_placeholders(&copies, copy)? > copy);
        }
        if end == offsets.start {
            return Err(error);
        }
        self.skip_lost(queue.id(), progress, delivery, offsets.start..end);
        Ok(end)
    }

    /// Returns true if damage of a message or of its copy explains the `error` of its read.
    fn is_damaged(
        &self,
        queue: &ConsumeQueue,
        progress: &Progress,
        offset: u64,
        error: &Error,
    ) -> bool {
        // It would be neither reported nor remembered.
        if self.engine.queues().is_batch_topic(self.topic()) {
            return false;
        }
        if let Place::Copy(copy) = progress.moved.place(offset)
            && let Some(copies) = copies(&self.engine)
            && damage_of(&self.engine, &copies, copy, error).is_some()
        {
            return true;
        }
        damage_of(&self.engine, queue, offset, error).is_some()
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

    /// Reads from a message on that was skipped. Returns `None` if it is damaged.
    fn read_skipped(
        &self,
        queue: &ConsumeQueue,
        progress: &Progress,
        offset: u64,
    ) -> Result<Option<Batch>> {
        if self.is_in_bad_sector(queue, progress, offset) {
            return Ok(None);
        }
        let name = (queue.topic(), queue.id());
        match self.read_matching(name, progress, QueueOffset::new(offset), ReadLimits::new()) {
            Err(error) if self.is_damaged(queue, progress, offset, &error) => Ok(None),
            read => read.map(Some),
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
            let Some(batch) = self.read_skipped(queue, progress, offsets.start)? else {
                still.add(offsets.start..offsets.start + 1);
                offsets.start += 1;
                continue;
            };
            let end = if batch.next() > from { batch.next().get() } else { offsets.end };
            let read = offsets.start..end.min(offsets.end);
            if batch.status() == ReadStatus::Removed {
                still.add(end_of_unused(queue, read.start)?..read.end);
            }
            let found = batch.iter().map(|stored| stored.queue_offset().get());
            found.filter(|offset| read.contains(offset)).for_each(|at| progress.requeue(at));
            offsets.start = read.end;
        }
        Ok(())
    }
}
