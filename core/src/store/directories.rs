//! Changes of the directories of an open store.

use std::ops::Range;
use std::path::Path;

use spanlog_engine::directory::Directories;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::options::{DirectoryOptions, Role};
use spanlog_engine::retention::{Directory, Usage};

use crate::store::LocalStore;

impl LocalStore {
    pub(crate) fn add_directory(&self, options: &DirectoryOptions) -> Result<()> {
        self.writable_directories()?.add(options)?;
        self.mover.replan();
        Ok(())
    }

    pub(crate) fn set_role(&self, path: &Path, role: Role) -> Result<()> {
        self.writable_directories()?.set_role(path, role, |directory| {
            self.engine.log.snapshot().last().is_some_and(|last| last.directory() == directory.id)
        })?;
        self.mover.replan();
        Ok(())
    }

    pub(crate) fn set_usage(&self, path: &Path, usage: Option<Usage>) -> Result<()> {
        self.writable_directories()?.set_usage(path, usage)
    }

    pub(crate) fn remove_directory(&self, path: &Path) -> Result<()> {
        self.writable_directories()?.remove(path, |directory: &Directory| {
            self.engine.log.wait_for_running_flush();
            self.engine.log.wait_for_appends();
            let snapshot = self.engine.log.snapshot();
            if snapshot.segments().iter().any(|segment| segment.directory() == directory.id) {
                let text = "the directory still contains segments: drain it first";
                return Err(Error::new(ErrorKind::Invalid, text).at(&directory.path));
            }
            if !directory.is_missing() {
                return Ok(None);
            }
            self.lost_ranges().map(Some)
        })?;
        // Segments may have waited for their old files in this directory to be deleted.
        self.mover.finish_moves_now();
        self.mover.replan();
        Ok(())
    }

    /// Abandons all missing segments. The next open continues without them.
    pub(crate) fn abandon_missing(&self) -> Result<()> {
        self.writable_directories()?.abandon(&self.lost_ranges()?)
    }

    fn lost_ranges(&self) -> Result<Vec<Range<u64>>> {
        let lost = self.missing_ranges()?;
        log::warn!("abandoning ranges of the log: {lost:?}");
        Ok(lost)
    }

    fn writable_directories(&self) -> Result<&Directories> {
        self.engine.check_writable()?;
        Ok(&self.engine.directories)
    }
}

#[cfg(test)]
#[path = "directories_tests.rs"]
mod tests;
