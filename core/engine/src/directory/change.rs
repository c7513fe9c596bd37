//! Changes of the directories while the store is open.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use crate::base::sync::MutexGuard;
use crate::directory::configure::directory_change;
use crate::directory::drive::{Depth, Drive};
use crate::directory::ownership::check_ownership;
use crate::directory::policy::OptionChange;
use crate::directory::retention::{Directory, Usage};
use crate::directory::root::{holds_segments, refuse_removed};
use crate::directory::{Abandoned, Directories, Registry, resolve, split_lists};
use crate::disk::Lock;
use crate::error::{Error, ErrorKind, Result};
use crate::options::{DirectoryOptions, Role};

impl Directories {
    /// Adds a directory or a list of them, and creates each if necessary.
    ///
    /// # Errors
    /// `Invalid` if the store already has the directory or if it contains segments, or an error of
    /// [`resolve`].
    pub fn add(&self, options: &DirectoryOptions) -> Result<()> {
        options.validate()?;
        let list = std::slice::from_ref(options);
        let entries = split_lists(self.disk.as_ref(), list, Some(&self.registry()))?;
        entries.iter().try_for_each(|entry| self.add_one(entry))
    }

    fn add_one(&self, options: &DirectoryOptions) -> Result<()> {
        let mut locks = self.begin_change()?;
        let disk = self.disk.as_ref();
        let registry = self.registry();
        // Finding the directories would wait for a disk that does not answer.
        self.probe();
        let mut present = self.registry();
        present.directories.retain(|directory| !self.is_unresponsive(directory.id));
        let known =
            present.directories.iter().map(|directory| DirectoryOptions::new(&directory.path));
        let requested: Vec<_> = known.chain([options.clone()]).collect();
        let found = resolve(disk, &self.root, &requested, Some(&present), true)?;
        let new = found.into_iter().find(|directory| present.find(directory.id).is_none());
        let invalid = |text, path: &Path| Error::new(ErrorKind::Invalid, text).at(path);
        let new =
            new.ok_or_else(|| invalid("the store already has this directory", &options.path))?;
        refuse_removed(disk, &registry, &new.path)?;
        if holds_segments(disk, &new.path)? {
            let text = "the directory contains segments: open the store with it to add them";
            return Err(invalid(text, &new.path));
        }
        check_ownership(disk, &self.root, &new.path, true)?;
        let lock = disk.lock(&new.path)?;
        if new.role != Role::ReadOnly {
            disk.prepare_dir(&new.path)?;
        }
        let id = registry.next_id().max(new.id);
        let new = Directory { id, ..new };
        self.save_thresholds(&new, options)?;
        let new = Directory { thresholds: self.thresholds_of(new.id), ..new };
        self.state.lock().drives.insert(id, Drive::new(&self.machine, &new));
        self.change(|registry| registry.directories.push(new.clone()))?;
        let replaced = locks.insert(new.id, lock);
        debug_assert!(replaced.is_none(), "a new directory has an unused id");
        self.probe();
        Ok(())
    }

    /// Gives the directories in `list` their roles and thresholds, one after the other, and logs
    /// and returns the changes. Calls `add` for those that are new, and `set_role` for other roles.
    pub fn configure(
        &self,
        list: &[DirectoryOptions],
        add: impl Fn(&DirectoryOptions) -> Result<()>,
        set_role: impl Fn(&Path, Role) -> Result<()>,
    ) -> Result<Vec<OptionChange>> {
        let mut changes = Vec::new();
        for options in split_lists(self.disk.as_ref(), list, Some(&self.registry()))? {
            let first = changes.len();
            if let Ok(known) = self.find_path(&options.path) {
                if let Some(role) = options.role.filter(|&role| role != known.role) {
                    set_role(&known.path, role)?;
                    changes.push(directory_change(
                        &known,
                        known.role.to_string(),
                        role.to_string(),
                    ));
                }
                let _locks = self.begin_change()?;
                changes.extend(self.save_thresholds(&known, &options)?);
            } else {
                add(&options)?;
                let new = self.find_path(&options.path)?;
                changes.push(directory_change(&new, "none".into(), new.role.to_string()));
            }
            for change in &changes[first..] {
                log::info!("{change}");
            }
        }
        Ok(changes)
    }

    /// Changes the role of a directory. If it is offline, it is tested at once.
    /// `holds_end` returns true for the directory that contains the end of the log.
    ///
    /// # Errors
    /// `Invalid` if the store has no such directory, or if the end of the log would be read-only.
    pub fn set_role(
        &self,
        path: &Path,
        role: Role,
        holds_end: impl Fn(&Directory) -> bool,
    ) -> Result<()> {
        let _locks = self.begin_change()?;
        let directory = self.find_path(path)?;
        if role == Role::ReadOnly && holds_end(&directory) {
            let text = "the directory contains the end of the log: set it to draining first";
            return Err(Error::new(ErrorKind::Invalid, text).at(path));
        }
        self.change(|registry| {
            update(registry, directory.id, |directory| directory.role = role);
        })?;
        if let Some(drive) = self.drive(directory.id) {
            drive.check_now(Depth::Revive, role != Role::ReadOnly);
        }
        self.probe();
        Ok(())
    }

    /// Overrides the disk usage of a directory. `None` ends the override.
    ///
    /// # Errors
    /// `Invalid` if the store has no such directory.
    pub fn set_usage(&self, path: &Path, usage: Option<Usage>) -> Result<()> {
        let _locks = self.begin_change()?;
        let id = self.find_path(path)?.id;
        update(&mut self.state.lock().registry, id, |directory| directory.usage_override = usage);
        self.probe();
        Ok(())
    }

    /// Removes a directory.
    ///
    /// Calls `detach` once no new segments are placed there. It waits for appends and flushes that
    /// may already have chosen the directory, and fails if the directory is still needed. It
    /// returns the ranges of the log that are lost with the directory. `finish` is called once the
    /// change is durable, and before any other one begins.
    ///
    /// # Errors
    /// `Invalid` if the store has no such directory or no other one, or an error of the callbacks.
    pub(crate) fn remove(
        &self,
        path: &Path,
        detach: impl FnOnce(&Directory) -> Result<Abandoned>,
        finish: impl FnOnce(&Directory) -> Result<()>,
    ) -> Result<()> {
        let mut locks = self.begin_change()?;
        let directory = self.find_path(path)?;
        if self.registry().directories.len() == 1 {
            let text = "cannot remove the only directory of the store";
            return Err(Error::new(ErrorKind::Invalid, text).at(path));
        }
        self.apply_role(directory.id, Role::Draining);
        self.discard_preallocated();
        let removed = detach(&directory).and_then(|abandoned| {
            self.change(|registry| {
                registry.min_id = registry.min_id.max(directory.id + 1);
                registry.directories.retain(|other| other.id != directory.id);
                registry.abandon(&abandoned);
            })
        });
        if let Err(error) = removed {
            self.apply_role(directory.id, directory.role);
            return Err(error);
        }
        locks.remove(&directory.id);
        let finished = finish(&directory);
        let disk = self.disk_of(directory.id);
        let path = directory.path.clone();
        // A probe that began earlier would report the missing label as a failure of the disk.
        drop(self.probing.lock());
        // Without the label, an opening would take old segments for those of a broker.
        let clear = move || {
            if holds_segments(disk.as_ref(), &path)? { Ok(()) } else { disk.set_label(&path, None) }
        };
        // The disk may be removed because it refuses writes.
        if !directory.is_missing()
            && let Err(error) = self.call(directory.id, clear)
        {
            log::warn!("the removed directory keeps its label: {error}");
        }
        self.state.lock().drives.remove(&directory.id);
        finished
    }

    /// Abandons the missing ranges of the log. The next open continues without them.
    pub(crate) fn abandon(&self, abandoned: &Abandoned) -> Result<()> {
        let _locks = self.begin_change()?;
        self.change(|registry| registry.abandon(abandoned))
    }

    /// Adds ranges that were abandoned according to another file, to a new registry.
    pub(crate) fn assume_lost(&self, lost: &[Range<u64>]) {
        self.state.lock().registry.add_lost(lost);
    }

    /// Calls `change`, which changes the segments in the directories. Meanwhile, the directories
    /// stay the same and the store is not closed.
    pub(crate) fn exclusively<T>(&self, change: impl FnOnce() -> Result<T>) -> Result<T> {
        let _locks = self.begin_change()?;
        change()
    }

    /// Saves the lost ranges of the log. Requires: called by [`Directories::exclusively`].
    pub(crate) fn change_lost(&self, change: impl Fn(&mut Registry)) -> Result<()> {
        self.change(change)
    }

    /// Discards the preallocated segment and refuses further changes of the directories. Waits for
    /// a change that is running. Returns the locks on the directories, which the caller keeps until
    /// it has closed all files.
    #[must_use]
    pub fn close(&self) -> BTreeMap<u64, Lock> {
        let mut locks = self.locks.lock();
        self.state.lock().is_closed = true;
        self.discard_preallocated();
        self.machine.pool.close();
        std::mem::take(&mut locks)
    }

    pub(super) fn begin_change(&self) -> Result<MutexGuard<'_, BTreeMap<u64, Lock>>> {
        let locks = self.locks.lock();
        if self.state.lock().is_closed {
            return Err(Error::new(ErrorKind::Closed, "the store was closed"));
        }
        Ok(locks)
    }

    /// Saves a changed registry, and puts the change into effect unless that fails. Requires: the
    /// caller holds `locks`.
    fn change(&self, change: impl Fn(&mut Registry)) -> Result<()> {
        debug_assert!(self.locks.try_lock().is_none(), "one change runs at a time");
        let mut changed = self.registry();
        change(&mut changed);
        let known = self.registry();
        // Adding or draining a directory may be the way out of a full disk.
        self.write_with_reserve(|| self.save(&changed, |id| known.find(id).is_none()))?;
        // Probes may have changed the state of the directories in the meantime.
        change(&mut self.state.lock().registry);
        Ok(())
    }

    /// Applies a role at once, without saving it.
    fn apply_role(&self, id: u64, role: Role) {
        update(&mut self.state.lock().registry, id, |directory| directory.role = role);
        self.probe();
    }

    /// Returns the directory at `path`.
    ///
    /// # Errors
    /// `Invalid` if the store has no such directory.
    pub fn find_path(&self, path: &Path) -> Result<Directory> {
        // The disk of a known path may fail or hang.
        let is_known = self.registry().directories.iter().any(|directory| directory.path == path);
        let stat = if is_known { None } else { self.disk.stat(path)? };
        let canonical = stat.map(|stat| stat.canonical);
        let path = canonical.unwrap_or_else(|| path.to_owned());
        let found =
            self.registry().directories.into_iter().find(|directory| directory.path == path);
        found.ok_or_else(|| {
            Error::new(ErrorKind::Invalid, "the store has no such directory").at(&path)
        })
    }
}

fn update(registry: &mut Registry, id: u64, change: impl FnOnce(&mut Directory)) {
    if let Some(directory) = registry.directories.iter_mut().find(|directory| directory.id == id) {
        change(directory);
    }
}
