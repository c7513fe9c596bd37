//! Recovery of a store with many queues, whose files are only opened on first use.
//!
//! Such a store writes no index entry before its record is durable, so a crash leaves no entry
//! after the end of a queue, and recovery has nothing to remove.

use std::ops::Range;

use crate::base::offsets::Position;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::index::checkpoint::OffsetTable;
use crate::index::consume_queue::{Opener, Records};
use crate::log::{Log, is_spoiled};
use crate::options::OnDamage;
use crate::record::MessageView;
use crate::recovery::survey::Survey;

impl Survey {
    /// Returns true if the files of the queues in `table` need not be opened now.
    pub(super) fn can_defer_queues(&self, table: &OffsetTable) -> bool {
        table.queues.len() > self.queues.few()
            && is_latest(self, table)
            && table.start >= self.first_base()
            && self.lost.iter().all(|lost| lost.end <= table.start.get())
    }
}

/// Returns true if neither another program nor a missing disk has made `table` outdated.
pub(super) fn is_latest(survey: &Survey, table: &OffsetTable) -> bool {
    table.last.is_some_and(|(_, last_ms)| last_ms == survey.rocketmq.log_time_ms)
        && table.backfill.is_none()
        && !survey.partial
        // Such records had entries without ever being durable.
        && survey.directories.registry().torn.is_empty()
        && survey.watermarks.is_some()
        && survey.options.on_damage != OnDamage::Truncate
}

impl Opener for Engine {
    fn open_queue(&self, topic: &str, id: u32) -> Result<()> {
        // A queue that was removed has no files.
        let Some(queue) = self.queues.find(topic, id) else { return Ok(()) };
        self.queues.open_queue(&queue, self.log.start(), &self.clock, self)
    }
}

impl Records for Engine {
    fn indexed_range(&self) -> Range<Position> {
        self.log.start()..self.indexed()
    }

    fn visit(&self, range: Range<Position>, visit: &mut dyn FnMut(&MessageView<'_>)) -> Result<()> {
        for error in self.log.walk(range, visit)? {
            match error.kind() {
                ErrorKind::Gone => {}
                ErrorKind::Corrupt if self.options.on_damage == OnDamage::Skip => {}
                ErrorKind::Corrupt if is_given_up(&self.log, &error)? => {}
                _ => return Err(error),
            }
        }
        Ok(())
    }
}

/// Returns true if a drain has left the records behind that a walk has skipped with `error`. A node
/// gets them from its peers instead.
fn is_given_up(log: &Log, error: &Error) -> Result<bool> {
    let Some(position) = error.offset().map(Position::new) else { return Ok(false) };
    Ok(log.acks.acknowledged().is_none() && is_spoiled(&log.snapshot(), position)?)
}
