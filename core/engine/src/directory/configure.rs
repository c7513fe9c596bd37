//! Loads, changes and saves the policy. Every change is written before it takes effect.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use log::Level;
use serde::{Deserialize, Serialize};

use crate::base::sync::{Mutex, RwLock};
use crate::directory::drive::Machine;
use crate::directory::drives::{Drives, HeldLocks};
use crate::directory::given::new_role;
use crate::directory::policy::{OptionChange, Policy, policy_path};
use crate::directory::reserve::Reserve;
use crate::directory::resolve::resolve_existing_part;
use crate::directory::retention::Directory;
use crate::directory::validity::had_redundancy;
use crate::directory::{History, split_lists};
use crate::disk::{Disk, is_out_of_resources};
use crate::error::{Error, ErrorKind, Result};
use crate::files::private_dir;
use crate::options::table::find;
use crate::options::{
    Compression, DirectoryOptions, OptionScope, Options, Origin, Role, Setting, Table, Thresholds,
    option_of_key, split_parts,
};

/// The policy of a store whose log exists and whose options are unknown: it is RocketMQ's, or has
/// lost the file. The defaults could delete what its owner keeps.
const UNKNOWN: [(&str, &str); 2] = [("retention", "unlimited"), ("forced_clean", "false")];

/// The result of applying the options of a client of a shared store.
#[derive(Debug, Serialize, Deserialize)]
pub struct Joined {
    changes: Vec<OptionChange>,
    warnings: Vec<String>,
}

impl Joined {
    /// Logs what opening the files would have logged.
    pub fn log(&self) {
        log_opening(&self.changes);
        for warning in &self.warnings {
            log::warn!("{warning}");
        }
    }
}

/// The options that are saved with a store or record queue, and those in force. Thread-safe.
#[derive(Debug)]
pub struct SavedOptions {
    machine: Arc<Machine>,
    drives: Arc<Drives>,
    reserve: Arc<Reserve>,
    /// Held while the policy is changed.
    file: Mutex<PolicyFile>,
    /// No other lock is taken while this one is held.
    in_force: RwLock<Arc<Options>>,
    /// The option `refuse_reads`, which each read needs.
    refuses_reads: AtomicBool,
    /// True unless the option `compression` is `none`. Each append needs this.
    compresses: AtomicBool,
}

/// The policy, and what is known about its file.
#[derive(Debug, Default)]
struct PolicyFile {
    current: Policy,
    /// True if the file is known to contain `current` durably.
    is_durable: bool,
    /// What the file contained, until the options of the opening are saved.
    at_opening: Option<Policy>,
    /// The saved options that were given for the opening.
    given: Vec<Setting>,
    /// The directories that were given for the opening, by id.
    requested: Vec<(u64, DirectoryOptions)>,
    /// The directories that the opening adds to the registry.
    new_ids: Vec<u64>,
}

impl PolicyFile {
    /// Returns true if `policy` is saved durably.
    fn has(&self, policy: &Policy) -> bool {
        self.is_durable && self.current == *policy
    }
}

impl SavedOptions {
    /// Starts with `options` in force. `requested` are the directories that were given for the
    /// opening, and `new_ids` those that it adds to the registry.
    pub(super) fn new(
        drives: &Arc<Drives>,
        reserve: &Arc<Reserve>,
        options: &Options,
        requested: Vec<(u64, DirectoryOptions)>,
        new_ids: Vec<u64>,
    ) -> Self {
        Self {
            machine: Arc::clone(&drives.machine),
            drives: Arc::clone(drives),
            reserve: Arc::clone(reserve),
            file: Mutex::new(PolicyFile { requested, new_ids, ..PolicyFile::default() }),
            in_force: RwLock::new(Arc::new(options.clone())),
            refuses_reads: AtomicBool::new(options.refuse_reads),
            compresses: AtomicBool::new(options.compression != Compression::None),
        }
    }

    /// Returns a snapshot of the options in force.
    pub(super) fn in_force(&self) -> Arc<Options> {
        Arc::clone(&self.in_force.read())
    }

    /// Returns the option `refuse_reads`, without taking a lock.
    pub(super) fn refuses_reads(&self) -> bool {
        self.refuses_reads.load(Ordering::Relaxed)
    }

    /// Returns true unless the option `compression` is `none`, without taking a lock.
    #[inline]
    #[must_use]
    pub fn compresses(&self) -> bool {
        self.compresses.load(Ordering::Relaxed)
    }

    /// Returns the directories that the opening adds to the registry.
    pub(super) fn new_ids(&self) -> Vec<u64> {
        self.file.lock().new_ids.clone()
    }

    /// Reads the policy of a store, and returns `options` completed by it. `has_log` is true unless
    /// the store is new. Saves nothing.
    pub(crate) fn load_policy(&self, options: &Options, has_log: bool) -> Result<Options> {
        let saved = match Policy::read::<Options>(self.machine.disk.as_ref(), &self.machine.root) {
            Err(error) if self.machine.is_read_only && !is_out_of_resources(&error) => {
                log::warn!("continuing without the saved options: {error}");
                None
            }
            saved => saved?,
        };
        let mut known = saved.clone().unwrap_or_default();
        let is_unknown = saved.is_none() && has_log;
        if is_unknown {
            known.settings = UNKNOWN.map(|(name, value)| (name.into(), value.into())).into();
            // Otherwise the mirrors would become outdated. This value takes the least space.
            if had_redundancy(self.machine.disk.as_ref(), &self.machine.root)? {
                log::warn!("the store had redundancy, and uses parity until that option is set");
                known.settings.push(("redundancy".into(), "parity".into()));
            }
        }
        // Also in a read-only store, whose plans must show what a writer would do.
        let new = known.without_repeated(options);
        let complete = known.complete(&new)?;
        complete.validate()?;
        let given = new.given_settings(OptionScope::is_saved);
        if is_unknown
            && !self.machine.is_read_only
            && given.iter().all(|(name, _)| name != "retention")
        {
            log::warn!(
                "the store has no saved options, and deletes nothing until its retention is set \
                 (spanlog config --retention): {}",
                self.machine.root.display()
            );
        }
        self.begin_policy(saved, given, &complete, complete.clone())?;
        Ok(complete)
    }

    /// Puts the options of an opening into force. `saved` is what the file contains, `given` what
    /// the caller has given, and `in_force` the engine's part of `options`.
    /// [`SavedOptions::save_policy`] saves them.
    pub fn begin_policy<T: Table>(
        &self,
        saved: Option<Policy>,
        given: Vec<Setting>,
        options: &T,
        in_force: Options,
    ) -> Result<()> {
        let mut file = self.file.lock();
        let mut policy = saved.clone().unwrap_or_default();
        policy.history.record(Origin::Opening, &given, &policy.settings);
        policy.settings = options.settings(OptionScope::is_saved);
        // A role that is ignored now must not take effect at a later start either.
        for directory in options.directory_list().iter().filter(|given| given.role.is_some()) {
            if let Ok(found) = self.drives.find_path(&directory.path) {
                policy.remember_directory(&found.path, directory.role);
            }
        }
        file.given = given;
        // The id of a removed directory is used again.
        policy.thresholds.retain(|id, _| !file.new_ids.contains(id));
        let registry = self.drives.registry();
        for (id, requested) in &file.requested {
            let directory = registry.find(*id).expect("a requested directory is registered");
            policy.remember_directory(&directory.path, requested.role);
            change_thresholds(&mut policy, *id, requested)?;
        }
        check_thresholds(&policy, in_force.thresholds)?;
        file.current = policy;
        file.at_opening = saved;
        self.enact(&file, in_force);
        Ok(())
    }

    /// Saves the options of the opening, and logs those that it changes.
    pub fn save_policy(&self) -> Result<()> {
        let mut file = self.file.lock();
        let policy = file.current.clone();
        self.write_policy(&mut file, policy)?;
        let Some(old) = file.at_opening.take() else { return Ok(()) };
        let mut changes = old.changes_to(&file.current);
        for directory in self.drives.registry().directories {
            changes.extend(thresholds_change(&directory, &old, &file.current));
        }
        log_opening(&changes);
        Ok(())
    }

    /// Applies the options that a client gives, as opening the files would. Calls `configure` with
    /// those that take effect.
    pub fn join<T: Table>(
        &self,
        given: &T,
        configure: impl FnOnce(&T, Origin) -> Result<Vec<OptionChange>>,
    ) -> Result<Joined> {
        let policy = self.file.lock().current.clone();
        let settings = policy.without_repeated(given).given_settings(OptionScope::is_saved);
        let mut new = T::from_settings(&settings)?;
        let mut directories = Vec::new();
        for directory in given.directory_list() {
            let Ok(saved) = self.drives.find_path(&directory.path) else { continue };
            if let Some(given) = directory.role
                && let Some(role) = new_role(&policy, &saved, given)
                && role != saved.role
            {
                new.directories_mut().push(DirectoryOptions::new(&saved.path).role(role));
            }
            directories.push((saved.path, directory.role));
        }
        let changes = configure(&new, Origin::Opening)?;
        self.change_policy(|policy| {
            for (path, role) in &directories {
                policy.remember_directory(path, *role);
            }
            Ok(())
        })?;
        let mut warnings = self.describe_ignored(given);
        if !changes.is_empty() {
            warnings.extend(self.drives.threshold_warning());
        }
        Ok(Joined { changes, warnings })
    }

    /// Returns the contents of the file.
    pub(super) fn encode(&self) -> String {
        self.file.lock().current.encode()
    }

    /// Returns who has given which values for the saved options.
    #[must_use]
    pub fn history(&self) -> History {
        self.file.lock().current.history.clone()
    }

    /// Returns true if an opening has given the directory at `path`, and it has been removed from
    /// the store since. A program that drains and removes it finds that done when it runs again.
    #[must_use]
    pub fn was_removed(&self, path: &Path) -> bool {
        // An offline directory is not found by a relative path.
        if !self.drives.offline().is_empty() {
            return false;
        }
        let Err(error) = self.drives.find_path(path) else { return false };
        if error.kind() != ErrorKind::Invalid {
            return false;
        }
        let Ok(path) = resolve_existing_part(self.machine.disk.as_ref(), path) else {
            return false;
        };
        self.file.lock().current.given_role(&path).is_some()
    }

    /// Saves the history of a leader in its follower, or of a store in its backup, so that a
    /// program that starts there does not return to values that an operator has replaced. For the
    /// options that are `selected`, only the operators of the source count.
    pub fn inherit_history(&self, source: &History, selected: impl Fn(&str) -> bool) -> Result<()> {
        self.change_policy(|policy| {
            policy.history.inherit(source, &selected);
            Ok(())
        })
    }

    /// Saves the policy as `change` leaves it. May call `change` twice.
    fn change_policy(&self, mut change: impl FnMut(&mut Policy) -> Result<()>) -> Result<()> {
        {
            let file = self.file.lock();
            let mut policy = file.current.clone();
            change(&mut policy)?;
            // Most clients repeat their options, and need not wait for a change of the directories.
            if file.has(&policy) {
                return Ok(());
            }
        }
        let _locks = self.drives.lock()?;
        let mut file = self.file.lock();
        let mut policy = file.current.clone();
        change(&mut policy)?;
        self.write_policy(&mut file, policy)
    }

    /// Logs a warning for each directory and option of an opening that has not taken effect.
    pub fn warn_of_ignored<T: Table>(&self, given: &T) {
        for warning in self.describe_ignored(given) {
            log::warn!("{warning}");
        }
    }

    fn describe_ignored<T: Table>(&self, given: &T) -> Vec<String> {
        let policy = self.file.lock().current.clone();
        let mut texts = Vec::new();
        let mut ignored = Vec::new();
        for part in split_parts(&given.given_settings(OptionScope::is_saved)) {
            if policy.history.is_overruled(&part) {
                ignored.push((option_of_key(&part.0).to_owned(), part.1));
            }
        }
        if !ignored.is_empty()
            && let Ok(wanted) = T::from_settings(&[policy.settings.clone(), ignored].concat())
        {
            let wanted =
                Policy { settings: wanted.settings(OptionScope::is_saved), ..policy.clone() };
            for OptionChange { name, old, new, .. } in policy.changes_to(&wanted) {
                texts.push(format!("{name} {new}: it has since been changed to {old}"));
            }
        }
        let list = split_lists(
            self.machine.disk.as_ref(),
            given.directory_list(),
            Some(&self.drives.registry()),
        );
        // The opening has already refused an invalid list.
        for directory in list.unwrap_or_default() {
            let path = directory.path.display();
            let Ok(saved) = self.drives.find_path(&directory.path) else {
                texts.push(format!("the directory {path}: it is not one of the saved ones"));
                continue;
            };
            // The configuration of a broker lists all other roles as read-only paths.
            let listed = if saved.role == Role::ReadWrite { saved.role } else { Role::Retiring };
            if let Some(role) = directory.role
                && role != saved.role
                && role != listed
            {
                texts.push(format!("the role {role} of {path}: it is saved as {}", saved.role));
            }
            let thresholds = policy.thresholds.get(&saved.id).map_or("", String::as_str);
            if directory.changed_thresholds(thresholds) != thresholds {
                let saved = saved.thresholds;
                texts.push(format!("the thresholds of {path}: the saved ones are {saved}"));
            }
        }
        let advice = "`configure`, `spanlog config` and `spanlog disks` change what is saved";
        texts.iter().map(|text| format!("ignoring {text} ({advice})")).collect()
    }

    /// Returns the saved options with the values that are given in `changes`. `in_force` supplies
    /// the options that are not saved.
    ///
    /// # Errors
    /// `Invalid` if an option is not saved, or a value is invalid.
    pub fn changed_options<T: Table>(&self, in_force: &T, changes: &T) -> Result<T> {
        check_saved(changes)?;
        let policy = self.file.lock().current.clone();
        let saved = in_force.with_settings(&policy.settings)?;
        let changed = saved.with_settings(&changes.given_settings(OptionScope::is_saved))?;
        changed.check()?;
        Ok(changed)
    }

    /// Saves the options `changed`, which result from `given` and have the `thresholds`, and logs
    /// and returns the changes. The file may have changed even after an error, so always call
    /// [`SavedOptions::live_options`] afterwards. Requires: the caller makes one change at a time.
    pub fn save_options<T: Table>(
        &self,
        given: &T,
        origin: Origin,
        changed: &T,
        thresholds: Thresholds,
    ) -> Result<Vec<OptionChange>> {
        let given = given.given_settings(OptionScope::is_saved);
        let mut changes = Vec::new();
        self.change_policy(|policy| {
            let old = policy.clone();
            policy.settings = changed.settings(OptionScope::is_saved);
            changes = old.changes_to(policy);
            policy.history.record(origin, &given, &old.settings);
            check_thresholds(policy, thresholds)
        })?;
        for change in &mut changes {
            change.needs_reopen = find(T::OPTIONS, &change.name)?.scope == OptionScope::Reopen;
            log::info!("{change}");
        }
        Ok(changes)
    }

    /// Returns `in_force` with the saved values of the options that can change at any time.
    pub fn live_options<T: Table>(&self, in_force: &T) -> Result<T> {
        let saved = in_force.with_settings(&self.file.lock().current.settings)?;
        in_force.with_settings(&saved.settings(|scope| scope == OptionScope::Live))
    }

    /// Replaces the options in force.
    pub fn set_policy(&self, in_force: Options) {
        self.enact(&self.file.lock(), in_force);
    }

    /// Follows the changes that the writer has saved. The options that were given for this opening
    /// still apply. Does nothing unless the store is read-only.
    pub fn reload_policy(&self) {
        if !self.machine.is_read_only {
            return;
        }
        if let Err(error) = self.reload() {
            log::debug!("cannot read the saved options again: {error}");
        }
    }

    fn reload(&self) -> Result<()> {
        let mut file = self.file.lock();
        let Machine { disk, root, .. } = &*self.machine;
        // Each probe comes here, and parsing the values is most of its work.
        if Policy::read_unchecked(disk.as_ref(), root)? == file.current {
            return Ok(());
        }
        let Some(policy) = Policy::read::<Options>(disk.as_ref(), root)? else { return Ok(()) };
        let options = self.in_force().with_settings(&policy.settings)?;
        file.current = policy;
        self.enact(&file, options.with_settings(&file.given)?);
        Ok(())
    }

    /// Saves and applies the thresholds that `options` give for a directory.
    pub(super) fn save_thresholds(
        &self,
        _locks: &HeldLocks<'_>,
        directory: &Directory,
        options: &DirectoryOptions,
    ) -> Result<Option<OptionChange>> {
        let mut file = self.file.lock();
        let old = file.current.clone();
        let mut policy = old.clone();
        if self.drives.registry().find(directory.id).is_none() {
            policy.thresholds.remove(&directory.id);
        }
        change_thresholds(&mut policy, directory.id, options)?;
        let in_force = Options::clone(&self.in_force());
        check_thresholds(&policy, in_force.thresholds)?;
        let outcome = self.write_policy(&mut file, policy);
        if file.current != old {
            self.enact(&file, in_force);
        }
        outcome.map(|()| thresholds_change(directory, &old, &file.current))
    }

    /// Returns the thresholds of the directory `id`.
    pub(super) fn thresholds_of(&self, id: u64) -> Thresholds {
        self.file.lock().current.thresholds_of(id, self.in_force().thresholds)
    }

    /// Makes `policy` durable, even on a full disk: a shorter retention is the way out of one.
    /// Afterwards, `file` has the policy that the next opening would find.
    fn write_policy(&self, file: &mut PolicyFile, policy: Policy) -> Result<()> {
        assert!(!self.machine.is_read_only, "a read-only store saves nothing");
        if file.has(&policy) {
            return Ok(());
        }
        let path = policy_path(&self.machine.root);
        let text = policy.encode();
        let disk = self.machine.disk.as_ref();
        let outcome = if has_contents(disk, &path, &text)? {
            // An earlier attempt may have ended before this.
            disk.sync_dir(&private_dir(&self.machine.root))
        } else {
            self.reserve.write(|| disk.replace(&path, text.as_bytes()))
        };
        file.is_durable = outcome.is_ok();
        if outcome.is_ok() || has_contents(disk, &path, &text).unwrap_or(false) {
            file.current = policy;
        }
        outcome
    }

    fn enact(&self, file: &PolicyFile, in_force: Options) {
        for directory in self.drives.state.lock().all() {
            directory.thresholds = file.current.thresholds_of(directory.id, in_force.thresholds);
        }
        self.refuses_reads.store(in_force.refuse_reads, Ordering::Relaxed);
        self.compresses.store(in_force.compression != Compression::None, Ordering::Relaxed);
        *self.in_force.write() = Arc::new(in_force);
    }
}

fn has_contents(disk: &dyn Disk, path: &Path, text: &str) -> Result<bool> {
    Ok(disk.read(path)?.as_deref() == Some(text.as_bytes()))
}

/// Logs the changes that the options of an opening have made. They may be unintended.
fn log_opening(changes: &[OptionChange]) {
    for change in changes {
        // These put no message at risk.
        let harmless = ["shared", "key_index", "index_slots", "index_entries"];
        let level = if harmless.contains(&&*change.name) { Level::Info } else { Level::Warn };
        log::log!(level, "{change}");
    }
}

/// Fails if an option is given that is not saved.
pub fn check_saved<T: Table>(changes: &T) -> Result<()> {
    let others = changes.given_settings(|scope| !scope.is_saved());
    let Some((name, _)) = others.first() else { return Ok(()) };
    let why = match find(T::OPTIONS, name)?.scope {
        OptionScope::Creation => "it is fixed at creation",
        _ => "it is not saved, so give it when opening",
    };
    Err(Error::new(ErrorKind::Invalid, format!("cannot change the option {name}: {why}")))
}

fn change_thresholds(policy: &mut Policy, id: u64, options: &DirectoryOptions) -> Result<()> {
    let saved = policy.thresholds.remove(&id).unwrap_or_default();
    let text = options.changed_thresholds(&saved);
    if text.is_empty() {
        return Ok(());
    }
    if Thresholds::default().change(&text).is_none() {
        return Err(Error::new(ErrorKind::Invalid, format!("cannot save the thresholds {text}")));
    }
    policy.thresholds.insert(id, text);
    Ok(())
}

fn check_thresholds(policy: &Policy, store: Thresholds) -> Result<()> {
    policy.thresholds.keys().try_for_each(|&id| policy.thresholds_of(id, store).validate())
}

fn thresholds_change(directory: &Directory, old: &Policy, new: &Policy) -> Option<OptionChange> {
    let [old, new] = [old, new].map(|policy| match policy.thresholds.get(&directory.id) {
        Some(text) => text.clone(),
        None => "inherit".to_owned(),
    });
    if old == new {
        return None;
    }
    Some(directory_change(directory, old, new))
}

/// Describes a change of a directory.
pub(super) fn directory_change(directory: &Directory, old: String, new: String) -> OptionChange {
    let name = format!("directory {}", directory.path.display());
    OptionChange { name, old, new, needs_reopen: false }
}
