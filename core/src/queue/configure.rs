//! Changes the options of an open queue.

use spanlog_engine::directory::OptionChange;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::options::{DirectoryOptions, Origin, Role};

use crate::queue::options::{OnFull, QueueOptions};
use crate::queue::record_queue::RecordQueue;

impl RecordQueue {
    /// See [`Queue::configure`](crate::Queue::configure).
    pub fn configure(&self, changes: &QueueOptions, origin: Origin) -> Result<Vec<OptionChange>> {
        self.check_writable()?;
        changes.directories.iter().try_for_each(DirectoryOptions::validate)?;
        let mut made = self.change_options(changes, origin)?;
        made.extend(self.directories.configure(
            &changes.directories,
            |directory| self.directories.add(directory),
            |path, role| match role {
                Role::ReadOnly => {
                    let text = "a queue reuses its files, so a directory cannot become read-only";
                    Err(Error::new(ErrorKind::Invalid, text).at(path))
                }
                _ => self.directories.set_role(path, role, |_| false),
            },
        )?);
        if !made.is_empty() {
            self.directories.probe();
            // Waiting pushes try again, under the new options.
            self.space.notify(|_| true);
            self.prepare_notifier.notify_always();
            self.flush_notifier.notify_always();
            // This saves the capacity in the meta page, and frees the acknowledged files.
            self.sync_meta(false)?;
            self.remove_files_above_capacity()?;
        }
        Ok(made)
    }

    fn change_options(&self, changes: &QueueOptions, origin: Origin) -> Result<Vec<OptionChange>> {
        // No push runs meanwhile, and no other change.
        let mut tail = self.tail.lock();
        self.check_open()?;
        let before = self.live.options();
        let changed = self.directories.options().changed_options(&before, changes)?;
        let outcome =
            self.directories.options().save_options(changes, origin, &changed, changed.thresholds);
        let in_force = self.directories.options().live_options(&before)?;
        if in_force == before {
            return outcome;
        }
        if in_force.on_full == OnFull::DropOldest && before.on_full != OnFull::DropOldest {
            tail.forget_first_records();
        }
        self.directories.options().set_policy(in_force.engine_options());
        let mut meta = self.meta.lock();
        self.live.set(in_force);
        meta.capacity_segments = self.capacity();
        let start = meta.start;
        self.set_start(&mut meta, start);
        drop(meta);
        self.schedule_flush(self.clock.now_ms());
        outcome
    }
}
