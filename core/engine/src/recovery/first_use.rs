//! Recovery of a store with many queues, whose files are only opened on first use.
//!
//! Such a store writes no index entry before its record is durable, so a crash leaves no entry
//! after the end of a queue, and recovery has nothing to remove.

use crate::base::offsets::Position;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::index::checkpoint::OffsetTable;
use crate::index::consume_queue::Opener;
use crate::log::{Log, is_spoiled};
use crate::options::OnDamage;
use crate::recovery::survey::Survey;

impl Survey {
    /// Returns true if the files of the queues in `table` need not be opened now.
    pub(super) fn can_defer_queues(&self, table: &OffsetTable) -> bool {
        table.queues.len() > self.queues.few() && is_current(self, table)
    }
}

/// Returns true if neither another program nor the loss of segments has made `table` outdated.
pub(super) fn is_current(survey: &Survey, table: &OffsetTable) -> bool {
    let Some((_, last_ms)) = table.last else { return false };
    let is_latest = last_ms == survey.rocketmq.log_time_ms;
    let is_complete =
        !survey.partial && survey.lost.iter().all(|lost| lost.end <= table.start.get());
    table.backfill.is_none()
        && is_latest
        && is_complete
        // Such records had entries without ever being durable.
        && survey.directories.registry().torn.is_empty()
        && table.start >= survey.first_base()
        && survey.watermarks.is_some()
        && survey.options.on_damage != OnDamage::Truncate
}

impl Opener for Engine {
    fn open_queue(&self, topic: &str, id: u32) -> Result<()> {
        // A queue that was removed has no files.
        let Some(queue) = self.queues.find(topic, id) else { return Ok(()) };
        let start = self.log.start();
        self.queues.open_queue(&queue, start, &self.clock, &|visit| {
            let end = self.indexed();
            let len = self.options.segment_size;
            let mut rest = start..end;
            let mut is_complete = false;
            while !is_complete && !rest.is_empty() {
                let base = start.max(Position::new((rest.end.get() - 1) / len * len));
                let skipped =
                    self.log.walk(base..rest.end, &mut |view| is_complete = visit(view))?;
                for error in skipped {
                    match error.kind() {
                        ErrorKind::Gone => {}
                        ErrorKind::Corrupt if self.options.on_damage == OnDamage::Skip => {}
                        ErrorKind::Corrupt if is_given_up(&self.log, &error)? => {}
                        _ => return Err(error),
                    }
                }
                rest.end = base;
            }
            Ok(self.log.start()..end)
        })
    }
}

/// Returns true if a drain has left the records behind that a walk has skipped with `error`. A node
/// gets them from its peers instead.
fn is_given_up(log: &Log, error: &Error) -> Result<bool> {
    let Some(position) = error.offset().map(Position::new) else { return Ok(false) };
    Ok(log.acks.acknowledged().is_none() && is_spoiled(&log.snapshot(), position)?)
}
