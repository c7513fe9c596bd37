//! Changes the options of an open store.

use std::sync::atomic::Ordering;

use crate::directory::{OptionChange, check_two_disks, save_manifests};
use crate::engine::Engine;
use crate::error::Result;
use crate::options::{Durability, Options, Origin, Redundancy};

impl Engine {
    /// Saves the options that are given in `changes`, all or none, and puts them into force.
    /// Ignores the directories.
    pub fn configure(&self, changes: &Options, origin: Origin) -> Result<Vec<OptionChange>> {
        let _configuring = self.configuring.lock();
        self.check_writable()?;
        let directories = &self.directories;
        let before = self.policy();
        let changed = directories.options().changed_options(&*before, changes)?;
        if changed.redundancy != before.redundancy && changed.redundancy != Redundancy::None {
            check_two_disks(directories, None)?;
            self.log.mirrors.set_used();
        }
        if changed.durability != Durability::Group {
            // Before any append returns without a flush.
            self.log.stop_staging()?;
        }
        let outcome =
            directories.options().save_options(changes, origin, &changed, changed.thresholds);
        let in_force = directories.options().live_options(&*before)?;
        if in_force != *before {
            self.flush_bytes.store(in_force.durability.flush_bytes(), Ordering::Release);
            directories.options().set_policy(in_force);
            self.probe();
            directories.shortage().reconsider();
            let notifiers = &self.notifiers;
            for notifier in [&notifiers.flush, &notifiers.probe] {
                notifier.notify_always();
            }
            self.notify_appended();
        }
        if !self.is_closed() {
            save_manifests(directories);
        }
        outcome
    }
}
