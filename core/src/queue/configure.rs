//! Changes the options of an open queue.

use std::sync::atomic::Ordering;

use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::OptionChange;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::options::{DirectoryOptions, Origin, Role};

use crate::queue::frame::RecordBoundary;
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
            self.remove_free_files()?;
        }
        Ok(made)
    }

    fn change_options(&self, changes: &QueueOptions, origin: Origin) -> Result<Vec<OptionChange>> {
        // No push runs meanwhile, and no other change.
        let mut tail = self.tail.lock();
        self.check_open()?;
        let before = self.live.options();
        let changed = self.directories.options().changed_options(&before, changes)?;
        let start = self.meta.lock().start;
        self.check_capacity(start, tail.boundary(), changed.segments())?;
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

    /// Saves the capacity in the meta page, and removes the free files that exceed it.
    fn remove_free_files(&self) -> Result<()> {
        self.sync_meta(false)?;
        let free_below = self.free_below.load(Ordering::Acquire);
        while self.ring.files() as u64 > self.capacity() && self.ring.remove_oldest(free_below)? {}
        Ok(())
    }

    /// Fails if a capacity of this many segments is less than the number of segments in use.
    pub fn check_capacity(
        &self,
        start: RecordBoundary,
        end: RecordBoundary,
        capacity: u64,
    ) -> Result<()> {
        let last = end.position.get().saturating_sub(1).max(start.position.get());
        let last = self.ring.number_of(Position::new(last));
        let used = last - self.ring.number_of(start.position) + 1;
        if used <= capacity {
            return Ok(());
        }
        let used = used * self.options.segment_size;
        let capacity = capacity * self.options.segment_size;
        let text = format!(
            "the capacity of {capacity} bytes is less than the {used} bytes in use; use a larger \
             one until readers have acknowledged more"
        );
        let error = Error::new(ErrorKind::Invalid, text).at(&self.root);
        Err(error.with_offset(used).with_limit(capacity))
    }
}
