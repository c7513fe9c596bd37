//! The directories that an opening gives (`docs/design/directories.md`). A program gives the same
//! ones at each start, and must not undo what an operator has done in between.

use std::path::Path;

use crate::directory::ownership::is_labeled_for;
use crate::directory::policy::{Policy, policy_path};
use crate::directory::registry::parse_label;
use crate::directory::resolve::{Plan, find_path, inspect};
use crate::directory::retention::Directory;
use crate::directory::root::{holds_segments, registry_path};
use crate::directory::{Registry, split_lists};
use crate::disk::{Disk, ok_unless_exhausted};
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::name::parse_segment_file;
use crate::options::{DirectoryOptions, Options, Role};

/// Returns the directories of `options` that take effect. For a new store, or with the option
/// `adopt`, these are all. Otherwise they only show where the log is: the registry decides which
/// directories the store has, and how it uses them.
///
/// # Errors
/// `Invalid` for an invalid list, or for segments that may be those of another log.
pub fn select_given(
    disk: &dyn Disk,
    root: &Path,
    options: &Options,
    registry: Option<&Registry>,
) -> Result<Vec<DirectoryOptions>> {
    let given = split_lists(disk, &options.directories, registry)?;
    let deciding = registry.filter(|saved| !saved.directories.is_empty() && !options.adopt);
    let Some(registry) = deciding else { return Ok(given) };
    let selection = Selection { disk, root, registry, given: &given };
    let mut selected = Vec::new();
    for directory in &given {
        selected.extend(selection.select(directory)?);
    }
    Ok(selected)
}

/// Creates the root of a new store or queue, unless one of the `given` directories shows that it
/// cannot be opened. A mistyped path then leaves nothing behind, not even a lock file. `create` is
/// true if missing directories may be made later.
///
/// # Errors
/// Those of [`resolve`](super::resolve()), or any error of the disk.
pub fn create_root(
    disk: &dyn Disk,
    root: &Path,
    given: &[DirectoryOptions],
    create: bool,
) -> Result<()> {
    let given = split_lists(disk, given, None)?;
    match Plan::new(disk, root, &given, None, create) {
        Ok(plan) => {
            for directory in plan.directories.iter().filter(|one| one.role != Role::ReadOnly) {
                disk.check_writable(&directory.path)?;
            }
        }
        // Another process is creating the store, and has labeled the directories.
        Err(_) if disk.stat(&registry_path(root))?.is_some() => {}
        Err(error) => return Err(error),
    }
    disk.make_dir(root)
}

/// Returns true if the caller has named `dir`, a canonical path, and so vouches for it.
pub fn is_given(disk: &dyn Disk, given: &[DirectoryOptions], dir: &Path) -> bool {
    for given in given {
        if given.path == dir {
            return true;
        }
        if let Ok(Some(stat)) = disk.stat(&given.path)
            && stat.canonical == dir
        {
            return true;
        }
    }
    false
}

/// Returns the role that an opening gives a saved directory, unless it gave the same one before.
/// The configuration of a broker can close a directory to new segments and open it again, which
/// moves and deletes nothing.
pub(super) fn new_role(policy: &Policy, saved: &Directory, role: Role) -> Option<Role> {
    let broker_roles = [Role::ReadWrite, Role::Retiring];
    let are_of_broker = broker_roles.contains(&saved.role) && broker_roles.contains(&role);
    let is_repeated = policy.given_role(&saved.path) == Some(role);
    if are_of_broker && !is_repeated { Some(role) } else { None }
}

/// The directories that are given for an existing store.
struct Selection<'a> {
    disk: &'a dyn Disk,
    root: &'a Path,
    registry: &'a Registry,
    given: &'a [DirectoryOptions],
}

impl Selection<'_> {
    /// Returns the part of `given` that takes effect.
    fn select(&self, given: &DirectoryOptions) -> Result<Option<DirectoryOptions>> {
        let Self { disk, registry, .. } = *self;
        if let Some(saved) = find_path(disk, &registry.directories, &given.path) {
            return self.locating(saved, given).map(Some);
        }
        let Ok((stat, label)) = inspect(disk, &given.path)? else { return Ok(None) };
        let dir = &stat.canonical;
        let is_selected = match label.as_deref().and_then(parse_label) {
            // Another store may have got a removed disk. But if the store never had it and no other
            // directory fits, the root is the wrong one, and opening fails.
            Some((store, _)) if store != registry.store => {
                !registry.directories.iter().any(|saved| self.is_named(saved))
                    && self.policy()?.given_role(dir).is_none()
            }
            Some((_, id)) => match registry.find(id) {
                // An addition that has failed leaves an empty directory with the id of a later one.
                Some(saved)
                    if self.is_named(saved) && holds_segments(disk, dir)?
                        || !self.is_in_place(saved)? =>
                {
                    return self.locating(saved, given).map(Some);
                }
                // It was removed, unless the registry is older than the log. Opening fails then.
                _ => self.continues_log(dir)?,
            },
            None if !holds_segments(disk, dir)? => false,
            // A broker has continued the log there.
            None if registry.directories.iter().all(|saved| self.is_named(saved)) => true,
            None => {
                let text = "the directory has segments, but is not one of the store: to add it, \
                            give all directories of the store too";
                return Err(Error::new(ErrorKind::Invalid, text).at(dir));
            }
        };
        if is_selected { Ok(Some(given.clone())) } else { Ok(None) }
    }

    /// Returns true if the caller has given a directory of the registry.
    fn is_named(&self, saved: &Directory) -> bool {
        is_given(self.disk, self.given, &saved.path)
    }

    /// Returns `given` without the settings that would change the directory `saved`.
    fn locating(&self, saved: &Directory, given: &DirectoryOptions) -> Result<DirectoryOptions> {
        let role = match given.role {
            Some(role) => new_role(&self.policy()?, saved, role),
            None => None,
        };
        // The file of the thresholds was lost, or creating the store was interrupted.
        if given.thresholds.is_some() && self.disk.stat(&policy_path(self.root))?.is_none() {
            return Ok(DirectoryOptions { role, ..given.clone() });
        }
        Ok(DirectoryOptions { role, ..DirectoryOptions::new(&given.path) })
    }

    /// An unreadable policy is no error here: the store can still be read, repaired or destroyed.
    fn policy(&self) -> Result<Policy> {
        Ok(ok_unless_exhausted(Policy::read_unchecked(self.disk, self.root))?.unwrap_or_default())
    }

    /// Returns true if a directory is still at its saved path, and belongs to this root.
    fn is_in_place(&self, saved: &Directory) -> Result<bool> {
        let Ok((stat, Some(label))) = inspect(self.disk, &saved.path)? else { return Ok(false) };
        Ok(parse_label(&label) == Some((self.registry.store, saved.id))
            && is_labeled_for(self.disk, self.root, &stat.canonical)?)
    }

    /// Returns true if `dir` has a segment after all that the store has or has abandoned.
    fn continues_log(&self, dir: &Path) -> Result<bool> {
        let Registry { directories, lost, doubtful, .. } = self.registry;
        let mut last = lost.iter().chain(doubtful).map(|range| range.end - 1).max();
        for directory in directories {
            last = last.max(self.last_base(&directory.path)?);
        }
        Ok(self.last_base(dir)? > last)
    }

    fn last_base(&self, dir: &Path) -> Result<Option<u64>> {
        let entries = ok_unless_exhausted(self.disk.list(dir))?.unwrap_or_default();
        let last = entries.iter().filter_map(|entry| parse_segment_file(&entry.name)).max();
        Ok(last.map(|base| base.get()))
    }
}
