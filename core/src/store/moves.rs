//! Draining and rebalancing, which wait for the mover.

use std::path::Path;

use spanlog_engine::directory::retention::Move;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::log::LogState;
use spanlog_engine::maintenance::cleaner::{check_room_to_drain_key_files, drain_key_file};
use spanlog_engine::maintenance::loss::why_still_needed;
use spanlog_engine::maintenance::mover::MoveReport;
use spanlog_engine::options::Role;

use crate::store::LocalStore;
use crate::timer::is_interrupted;

impl LocalStore {
    pub(crate) fn drain(&self, path: &Path) -> Result<()> {
        self.check_changeable()?;
        self.engine.directories().probe();
        if self.engine.directories().options().was_removed(path) {
            return Ok(());
        }
        let directory = self.engine.directories().drives().find_path(path)?;
        if directory.is_missing() {
            let text = "cannot drain an offline directory: bring its disk back, or remove it";
            return Err(Error::new(ErrorKind::Offline, text).at(&directory.path));
        }
        if directory.role != Role::Draining {
            self.mover.check_drainable(&directory)?;
            check_room_to_drain_key_files(&self.engine, &directory)?;
        }
        self.set_role(path, Role::Draining)?;
        self.wait_for_moves(|| self.mover.is_drained(directory.id, &directory.path))?;
        // One at a time, so that retention continues.
        while self.cleaner.between_deletions(|| drain_key_file(&self.engine, &directory))? {}
        match why_still_needed(&self.engine, &directory) {
            Some(text) => Err(Error::new(ErrorKind::Offline, text).at(&directory.path)),
            None => Ok(()),
        }
    }

    pub(crate) fn plan_rebalance(&self) -> Result<Vec<Move>> {
        self.engine.check_open()?;
        self.engine.directories().probe();
        Ok(self.mover.plan_rebalance())
    }

    pub(crate) fn rebalance(&self) -> Result<()> {
        self.check_changeable()?;
        self.engine.directories().probe();
        self.mover.start_rebalancing();
        self.wait_for_moves(|| self.mover.is_rebalanced())
    }

    pub(crate) fn moves(&self) -> Result<MoveReport> {
        self.engine.check_open()?;
        Ok(self.mover.report())
    }

    /// Fails if a caller should stop waiting for the background `work`.
    pub(super) fn check_waiting(&self, work: &str) -> Result<()> {
        if is_interrupted() {
            let text = format!("the call was interrupted; the store continues to {work}");
            return Err(Error::new(ErrorKind::Unresponsive, text));
        }
        self.engine.check_open()?;
        self.engine.log().status().check_not(LogState::Poisoned)
    }

    fn wait_for_moves(&self, is_done: impl Fn() -> Result<bool>) -> Result<()> {
        while !is_done()? {
            self.check_waiting("move segments")?;
            self.mover.wait();
        }
        Ok(())
    }
}
