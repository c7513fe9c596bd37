//! Background work that a caller requests: flushing, indexing, scrubbing and cleaning.

use std::time::Duration;

use spanlog_engine::directory::BoundedRoot;
use spanlog_engine::directory::retention::CleanPlan;
use spanlog_engine::engine::bridges::index_older_messages;
use spanlog_engine::engine::damage::{load_damage, review_damage};
use spanlog_engine::error::Result;
use spanlog_engine::maintenance::cleaner::DeletedSegment;
use spanlog_engine::maintenance::redundancy::heal_from_mirrors;
use spanlog_engine::maintenance::scrub::{Pace, ScrubReport, report_scrub, request_scrub};

use crate::store::LocalStore;

impl LocalStore {
    /// Begins each call that replaces files of the root. It could not be recalled from a frozen
    /// disk, and neither could one that waits for its locks.
    pub(super) fn check_changeable(&self) -> Result<()> {
        self.engine.check_writable()?;
        BoundedRoot::check(self.engine.directories())
    }

    pub(crate) fn flush(&self) -> Result<()> {
        self.engine.check_open()?;
        let log = self.engine.log();
        log.left_behind().flush_and_report(|| {
            log.flush_to(log.appended())?;
            if !self.journal.is_usable() {
                return self.engine.check_open();
            }
            self.journal.flush_everywhere()
        })
    }

    pub(crate) fn wait_indexed(&self) -> Result<()> {
        self.engine.check_open()?;
        // No append has returned for the others, and a backup must not wait for followers.
        let log = self.engine.log();
        self.engine.flush_and_index_to(log.acknowledged_end())?;
        self.engine.write_few_entries();
        index_older_messages(&self.engine)
    }

    pub(crate) fn wait_keys_indexed(&self) -> Result<()> {
        self.engine.check_open()?;
        self.engine.wait_keys_indexed()
    }

    pub(crate) fn scrub(&self) -> Result<ScrubReport> {
        self.engine.check_writable()?;
        let log = self.engine.log();
        if let Err(error) = log.flush_to(log.appended()) {
            log::debug!("the scrub leaves out the records that cannot be flushed: {error}");
        }
        self.engine.index_if_possible();
        let ticket = request_scrub(&self.engine, Pace::Full);
        while !self.scrubber.has_served(ticket) {
            self.check_waiting("scrub")?;
            self.scrubber.wait();
        }
        review_damage(&self.engine);
        heal_from_mirrors(&self.engine, true);
        while self.scrubber.has_due_repairs() {
            self.check_waiting("scrub")?;
            self.scrubber.wait();
        }
        self.scrub_progress()
    }

    pub(crate) fn scrub_progress(&self) -> Result<ScrubReport> {
        self.engine.check_open()?;
        load_damage(&self.engine);
        Ok(report_scrub(&self.engine))
    }

    pub(crate) fn clean(&self, retention: Option<Duration>) -> Result<Vec<DeletedSegment>> {
        self.expire_messages(retention)?;
        self.cleaner.clean(retention)
    }

    pub(crate) fn clean_round(
        &self,
        retention: Option<Duration>,
        max_segments: usize,
    ) -> Result<CleanPlan> {
        if max_segments > 0 {
            self.expire_messages(retention)?;
        }
        let (plan, _) = self.cleaner.clean_round(retention, max_segments)?;
        Ok(plan)
    }

    /// Lets the messages expire that would otherwise wait for the background step.
    fn expire_messages(&self, retention: Option<Duration>) -> Result<()> {
        self.check_changeable()?;
        // First, because a dead job keeps the later messages of its queue from expiring.
        self.cursors.expire_letters(retention.unwrap_or_default());
        self.limited.expire_all(self.cleaner.note_clock_step());
        Ok(())
    }

    pub(crate) fn plan_clean(&self, manual: bool) -> Result<CleanPlan> {
        self.engine.check_open()?;
        if self.engine.options().read_only || !self.engine.options().background {
            self.engine.directories().probe();
        }
        Ok(self.cleaner.plan(self.engine.clock().now_ms(), manual))
    }
}
