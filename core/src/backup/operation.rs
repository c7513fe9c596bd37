//! Opens and closes the target of a copy, for [`Store::backup`] and for the command.

use std::path::Path;
use std::sync::Arc;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::registry_path;
use spanlog_engine::disk::{Disk, OsDisk};
use spanlog_engine::engine::background::Next;
use spanlog_engine::engine::damage::note_damage;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::CHECKPOINT;
use spanlog_engine::log::Descent;
use spanlog_engine::options::DirectoryOptions;
use spanlog_engine::recovery::Survey;

use crate::backup::copy::StoreCopy;
use crate::backup::history::is_empty;
use crate::backup::options::prepare_options;
use crate::backup::remembered::{id_of, read_remembered, remember};
use crate::handle::Store;
use crate::host::BackupReport;
use crate::options::Options;
use crate::store::{LocalStore, Task};
use crate::timer::is_interrupted;

impl LocalStore {
    pub(crate) fn backup(&self, path: &Path) -> Result<BackupReport> {
        self.engine.check_open()?;
        let disk = self.disk.for_copy(path)?.unwrap_or_else(|| Arc::clone(&self.disk));
        let target = open_target(self, &disk, path, &[], self.options.segment_size)?;
        if target.options().segment_size != self.options.segment_size {
            let text = "the target is a store with another segment size";
            return Err(Error::new(ErrorKind::Invalid, text).at(path));
        }
        let mut copy = StoreCopy::of(self, &target)?;
        while copy.step().inspect_err(|_| copy.note_damage())?.is_some() {
            if is_interrupted() {
                let text = "the backup was interrupted: call again to continue";
                return Err(Error::new(ErrorKind::Unresponsive, text).at(path));
            }
        }
        copy.close()
    }

    /// Returns the age of the latest backup. Any process may have made it.
    pub(crate) fn backup_age_ms(&self) -> Option<u64> {
        if self.engine.directories().drives().root_failure().is_some() {
            return None;
        }
        let time_ms = read_remembered(self).ok()?.time_ms?;
        Some(self.engine.clock().now_ms().saturating_sub(time_ms).max(0).unsigned_abs())
    }
}

impl StoreCopy<'_> {
    /// Opens or creates a target.
    #[doc(hidden)]
    pub fn open_target(
        source: &Store,
        path: &Path,
        directories: &[DirectoryOptions],
        segment_size: u64,
    ) -> Result<Store> {
        let disk: Arc<dyn Disk> = Arc::new(OsDisk::for_store(path)?);
        open_target(source.local()?, &disk, path, directories, segment_size)
    }

    /// Has a read-only source remember the damage that the copy has met, as any other one does.
    #[doc(hidden)]
    pub fn note_damage(&self) {
        let LocalStore { disk, engine, options, .. } = self.source;
        if options.read_only {
            note_damage(disk, engine.directories(), &self.damaged);
        }
    }

    /// Applies the retention of such a target, closes it, and has the source remember the backup.
    /// Requires: the copy is complete.
    #[doc(hidden)]
    pub fn close(self) -> Result<BackupReport> {
        self.note_damage();
        // In a restored store, cleaning might move jobs, which is left to its program.
        if self.target.local()?.engine.lineage().is_backup() {
            while self.target.run(Task::Clean)? == Next::Again {}
        }
        let start = self.source.engine.log().start();
        let lacking = lost_after(self.target.local()?, start)?;
        let is_complete = lacking == 0 || lacking <= lost_after(self.source, start)?;
        if !is_complete {
            log::warn!("the copy is incomplete: it lacks {lacking} messages");
        }
        if is_complete
            && self.update.is_some()
            && self.ancestry.descent == Descent::Backup
            && let Some(time_ms) = self.ancestry.time_ms
        {
            let target = self.target.local()?;
            let now_ms = self.source.engine.clock().now_ms();
            remember(self.source, |saved| {
                // Another backup may have begun later, and ended earlier.
                if !saved.time_ms.is_some_and(|saved_ms| (time_ms..=now_ms).contains(&saved_ms)) {
                    saved.time_ms = Some(time_ms);
                }
                // One that began at the same moment may have replaced the file.
                saved.set_end(id_of(target), self.ancestry.end);
            });
        }
        self.target.close()?;
        Ok(self.report)
    }
}

/// Returns the number of messages after `start` that a store lists as lost.
fn lost_after(store: &LocalStore, start: Position) -> Result<u64> {
    let mut losses = store.losses()?;
    losses.retain(|loss| !loss.is_offline && start < loss.positions.end);
    Ok(losses.iter().map(|loss| loss.messages).sum())
}

/// Fails if the first segments of a target are gone. An opening would take that for the retention
/// of a broker, and leave no trace of them.
fn check_has_start(survey: &Survey) -> Result<()> {
    let Some(saved) = &survey.watermarks else { return Ok(()) };
    let start = survey.start(survey.flushed());
    if start <= saved.start {
        return Ok(());
    }
    Err(Error::new(ErrorKind::Offline, "the first segments of the target are missing")
        .with_advice("after `spanlog repair` of a backup, an update adds what the source still has")
        .at(&survey.root)
        .with_range(saved.start.get()..start.get()))
}

fn open_target(
    source: &LocalStore,
    disk: &Arc<dyn Disk>,
    path: &Path,
    directories: &[DirectoryOptions],
    segment_size: u64,
) -> Result<Store> {
    if disk.stat(path)?.is_some_and(|found| found.canonical == source.engine.root()) {
        return Err(Error::new(ErrorKind::Invalid, "the target is the store itself").at(path));
    }
    // Nothing may be delivered or deleted in a store that turns out to be no backup.
    let mut options = Options::new().exclusive().background(false).deliver(false);
    options.directories = directories.to_vec();
    let of_source = source.options_in_force();
    // An existing store keeps its sizes.
    if disk.stat(&registry_path(path))?.is_none() && disk.stat(&path.join(CHECKPOINT))?.is_none() {
        options = options
            .segment_size(segment_size)
            .queue_file_size(of_source.queue_file_size)
            .index_slots(of_source.index_slots)
            .index_entries(of_source.index_entries);
    }
    let clock = source.engine.clock();
    // The opening reports any error of this survey.
    if let Ok(survey) = Survey::read_only(disk, clock, path, &options.for_engine()) {
        check_has_start(&survey)?;
    }
    let open = || Store::open_on(Arc::clone(disk), Arc::clone(clock), path, options.clone());
    let target = open()?;
    if target.options().delay_levels == of_source.delay_levels {
        return Ok(target);
    }
    // The levels are only saved in a target that is accepted, and apply from its next opening on.
    if is_empty(target.local()?)? {
        prepare_options(source, target.local()?, true)?;
    } else {
        StoreCopy::of(source, &target)?;
    }
    target.close()?;
    open()
}
