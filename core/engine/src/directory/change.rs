//! Changes of the directories while the store is open.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use crate::base::sync::MutexGuard;
use crate::directory::root::{check_ownership, holds_segments};
use crate::directory::{Directories, Registry, resolve, split_lists};
use crate::disk::Lock;
use crate::error::{Error, ErrorKind, Result};
use crate::options::{DirectoryOptions, Role};
use crate::retention::{Directory, Usage};

impl Directories {
    /// Adds a directory or a list of them, and creates each if necessary.
    ///
    /// # Errors
    /// See `Store::add_directory`.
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
        let known = registry.directories.iter().map(|own| DirectoryOptions::new(&own.path));
        let requested: Vec<_> = known.chain([options.clone()]).collect();
        let found = resolve(disk, &self.root, &requested, Some(&registry), true)?;
        let new = found.into_iter().find(|own| registry.find(own.id).is_none());
        let invalid = |text, path: &Path| Error::new(ErrorKind::Invalid, text).at(path);
        let new =
            new.ok_or_else(|| invalid("the store already has this directory", &options.path))?;
        if holds_segments(disk, &new.path)? {
            let text = "the directory contains segments: open the store with it to add them";
            return Err(invalid(text, &new.path));
        }
        check_ownership(disk, &self.root, &new.path, true)?;
        let lock = disk.lock(&new.path)?;
        let new = Directory { thresholds: self.options.thresholds_of(options), ..new };
        self.change(|registry| registry.directories.push(new.clone()))?;
        locks.insert(new.id, lock);
        self.probe();
        Ok(())
    }

    /// Changes the role of a directory. If a flush had failed in it, it is put back into use.
    /// `holds_end` returns true for the directory that contains the end of the log.
    ///
    /// # Errors
    /// See `Store::set_role`.
    pub fn set_role(
        &self,
        path: &Path,
        role: Role,
        holds_end: impl Fn(&Directory) -> bool,
    ) -> Result<()> {
        let _locks = self.begin_change()?;
        let own = self.find_path(path)?;
        if role == Role::ReadOnly && holds_end(&own) {
            let text = "the directory contains the end of the log: set it to draining first";
            return Err(Error::new(ErrorKind::Invalid, text).at(path));
        }
        self.change(|registry| {
            update(registry, own.id, |own| {
                own.role = role;
                own.reinstate();
            });
        })?;
        self.probe();
        Ok(())
    }

    /// Overrides the disk usage of a directory. `None` ends the override.
    ///
    /// # Errors
    /// See `Store::set_usage`.
    pub fn set_usage(&self, path: &Path, usage: Option<Usage>) -> Result<()> {
        let _locks = self.begin_change()?;
        let id = self.find_path(path)?.id;
        update(&mut self.state.lock().registry, id, |own| own.usage_override = usage);
        self.probe();
        Ok(())
    }

    /// Removes a directory.
    ///
    /// Calls `detach` once no new segments are placed there. It waits for appends and flushes that
    /// may already have chosen the directory, and fails if the directory is still needed. If
    /// segments were lost with the directory, it returns all missing ranges of the log.
    ///
    /// # Errors
    /// See `Store::remove_directory`.
    pub fn remove(
        &self,
        path: &Path,
        detach: impl FnOnce(&Directory) -> Result<Option<Vec<Range<u64>>>>,
    ) -> Result<()> {
        let mut locks = self.begin_change()?;
        let own = self.find_path(path)?;
        if self.registry().directories.len() == 1 {
            let text = "cannot remove the only directory of the store";
            return Err(Error::new(ErrorKind::Invalid, text).at(path));
        }
        self.apply_role(own.id, Role::Draining);
        self.discard_preallocated();
        let removed = detach(&own).and_then(|lost| {
            self.change(|registry| {
                registry.directories.retain(|other| other.id != own.id);
                if let Some(lost) = &lost {
                    registry.lost.clone_from(lost);
                }
            })
        });
        if let Err(error) = removed {
            self.apply_role(own.id, own.role);
            return Err(error);
        }
        locks.remove(&own.id);
        if own.is_missing() { Ok(()) } else { self.disk.set_label(&own.path, None) }
    }

    /// Abandons the missing ranges of the log. The next open continues without them.
    pub fn abandon(&self, lost: &[Range<u64>]) -> Result<()> {
        let _locks = self.begin_change()?;
        self.change(|registry| registry.lost = lost.to_vec())
    }

    /// Discards the preallocated segment and refuses further changes of the directories. Waits for
    /// a change that is running. Returns the locks on the directories, which the caller keeps until
    /// it has closed all files.
    #[must_use]
    pub fn close(&self) -> BTreeMap<u64, Lock> {
        let mut locks = self.locks.lock();
        self.state.lock().is_closed = true;
        self.discard_preallocated();
        std::mem::take(&mut locks)
    }

    fn begin_change(&self) -> Result<MutexGuard<'_, BTreeMap<u64, Lock>>> {
        let locks = self.locks.lock();
        match self.state.lock().is_closed {
            false => Ok(locks),
            true => Err(Error::new(ErrorKind::Closed, "the store was closed")),
        }
    }

    /// Saves a changed registry, and puts the change into effect unless that fails. Requires: the
    /// caller holds `locks`.
    fn change(&self, change: impl Fn(&mut Registry)) -> Result<()> {
        let mut changed = self.registry();
        change(&mut changed);
        self.save(&changed)?;
        // Probes may have changed the state of the directories in the meantime.
        change(&mut self.state.lock().registry);
        Ok(())
    }

    /// Applies a role at once, without saving it.
    fn apply_role(&self, id: u64, role: Role) {
        update(&mut self.state.lock().registry, id, |own| own.role = role);
        self.probe();
    }

    fn find_path(&self, path: &Path) -> Result<Directory> {
        let canonical = self.disk.stat(path)?.map(|stat| stat.canonical);
        let path = canonical.unwrap_or_else(|| path.to_owned());
        let found = self.registry().directories.into_iter().find(|own| own.path == path);
        found.ok_or_else(|| {
            Error::new(ErrorKind::Invalid, "the store has no such directory").at(&path)
        })
    }

    /// Takes a directory offline in which a flush failed, until its role is set. Returns true if a
    /// flush had failed there before.
    pub(crate) fn mark_failed(&self, id: u64, why: &Error) -> bool {
        let mut had_failed = false;
        update(&mut self.state.lock().registry, id, |own| {
            own.offline.get_or_insert_with(|| format!("a flush failed: {why}"));
            had_failed = std::mem::replace(&mut own.has_failed, true);
        });
        self.probe();
        had_failed
    }

    /// Puts a directory back into use in which a flush had failed.
    pub(crate) fn reinstate(&self, id: u64) {
        update(&mut self.state.lock().registry, id, Directory::reinstate);
        self.probe();
    }
}

fn update(registry: &mut Registry, id: u64, change: impl FnOnce(&mut Directory)) {
    if let Some(own) = registry.directories.iter_mut().find(|own| own.id == id) {
        change(own);
    }
}
