//! The manifest: what a new root cannot learn from the log. Each directory has a numbered copy, in
//! an extended attribute, because RocketMQ 4.9 refuses other files among its segments.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::offsets::Position;
use crate::directory::directories::Directories;
use crate::directory::drive::{CALL_LIMIT, Drive};
use crate::directory::drives::{HeldLocks, Logged};
use crate::directory::registry::{NO_QUEUE_FILES, Registry};
use crate::directory::watermarks::SavedWatermarks;
use crate::disk::Disk;
use crate::error::{ErrorKind, Result};
use crate::files::envelope::{self, Kind};

/// On ext4, all attributes of a directory share one block of 4 KiB.
const MAX_BYTES: usize = 3500;
/// The slices for which an urgent manifest waits for a change of the directories.
const LOCK_SLICES: u32 = 5;

/// Copies of files of the root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// Without cuts: an outdated one would hide segments. Those up to each number were applied.
    registry: String,
    pub(crate) policy: String,
    /// An offset table with the queue ends that the log does not show, or nothing.
    pub(crate) ends: Vec<u8>,
    /// The root has failed, and may still have ceilings that the log has passed.
    voids_ceilings: bool,
    /// The start of the log if a directory may have kept earlier segments, or else 0.
    start: Position,
    logged: Logged,
}

impl Manifest {
    /// Returns the manifest of `dir` with its number, if it has a valid one of the store `store`.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path, store: u64) -> Result<Option<(u64, Self)>> {
        let Some(bytes) = disk.manifest(dir)? else { return Ok(None) };
        let (number, manifest): (u64, Self) = match envelope::decode(Kind::Manifest, &bytes) {
            Err(error) if error.kind() == ErrorKind::Corrupt => return Ok(None),
            outcome => outcome.map_err(|error| error.at(dir))?,
        };
        let is_own = manifest.is_empty()
            || manifest.registry(dir).is_ok_and(|registry| registry.store == store);
        Ok(if is_own && i64::try_from(number).is_ok() { Some((number, manifest)) } else { None })
    }

    /// Returns true if not even the registry has fitted.
    pub(crate) fn is_empty(&self) -> bool {
        self.registry.is_empty()
    }

    /// Decodes the registry. Errors name `path`.
    pub(crate) fn registry(&self, path: &Path) -> Result<Registry> {
        Registry::decode(&self.registry, path)
    }

    /// Returns the current manifest, and whether all its parts fit.
    fn of(directories: &Directories, ends: Vec<u8>) -> (Self, bool) {
        let mut registry = directories.registry();
        for row in &mut registry.directories {
            if row.cut.take().is_some() {
                row.cut_number = row.cut_number.saturating_sub(1);
            }
        }
        let policy = directories.options.encode();
        let is_tidy = registry.directories.iter().all(|row| row.is_online())
            && directories.drives.expired_files().is_empty();
        // Otherwise each deletion would write to all disks.
        let start =
            if is_tidy { Position::ZERO } else { directories.drives.state.lock().manifests.start };
        let voids_ceilings = directories.drives.state.lock().manifests.voids_ceilings == Some(true);
        let logged = directories.drives.state.lock().manifests.logged.clone().unwrap_or_default();
        let mut manifest =
            Self { registry: registry.encode(), policy, ends, voids_ceilings, start, logged };
        if manifest.len_bytes() <= MAX_BYTES {
            return (manifest, true);
        }
        // A new root notices that these ranges are missing, but not that offsets are.
        registry.lost.clear();
        registry.expired.clear();
        registry.doubtful.clear();
        manifest.registry = registry.encode();
        if manifest.len_bytes() > MAX_BYTES {
            manifest.ends.clear();
        }
        // Even an empty manifest is better than an outdated one, whose retention may be shorter.
        if manifest.len_bytes() > MAX_BYTES {
            manifest.policy.clear();
        }
        if manifest.len_bytes() > MAX_BYTES {
            manifest.registry.clear();
        }
        (manifest, false)
    }

    fn len_bytes(&self) -> usize {
        self.registry.len() + self.policy.len() + self.ends.len()
    }

    fn encode(&self, number: u64) -> Vec<u8> {
        envelope::encode(Kind::Manifest, &(number, self))
    }
}

/// Returns true if this process writes manifests.
pub(crate) fn has_manifests(directories: &Directories) -> bool {
    let Registry { queue_file_len, min_id, .. } = directories.drives.state.lock().registry;
    // A store from which directories were removed must not keep an outdated one.
    let are_needed = directories.drives.may_outlive_root() || min_id > 0;
    are_needed && !directories.is_read_only && queue_file_len != NO_QUEUE_FILES
}

/// Sets the queue ends of the next manifest.
pub(crate) fn set_manifest_ends(directories: &Directories, mut ends: Vec<u8>) {
    // More would be left out anyway.
    ends.truncate(MAX_BYTES);
    ends.shrink_to_fit();
    directories.drives.state.lock().manifests.ends = Some(ends);
}

/// Writes manifests which say that the ceilings in the root may be too low. Returns false if no
/// directory has one.
pub(crate) fn void_ceilings(directories: &Directories) -> bool {
    directories.drives.state.lock().manifests.voids_ceilings = Some(true);
    save_manifests_now(directories);
    are_ceilings_void(directories)
}

/// Like [`save_manifests`], even if the directories are being changed.
pub(crate) fn save_manifests_now(directories: &Directories) {
    let drives = &directories.drives;
    // Another thread may be about to replace the current ones.
    let writing = drives.writing_manifests.lock();
    if outdated_drives(directories).is_empty() {
        return;
    }
    drop(writing);
    // A change that takes longer may be waiting for the caller.
    let mut locks = drives.try_lock();
    for _ in 0..LOCK_SLICES {
        if locks.is_none() {
            drives.pause();
            locks = drives.try_lock();
        }
    }
    write_manifests(directories);
}

/// Has the next manifest revoke that.
pub(crate) fn confirm_ceilings(directories: &Directories) {
    directories.drives.state.lock().manifests.voids_ceilings = Some(false);
}

/// Returns true if the latest manifest that can be read voids the ceilings.
pub(crate) fn are_ceilings_void(directories: &Directories) -> bool {
    read_latest(directories).ok().flatten().is_some_and(|manifest| manifest.voids_ceilings)
}

/// Sets the start of the log for the next manifest. Requires: the root has saved it.
pub(crate) fn set_manifest_start(directories: &Directories, start: Position) {
    directories.drives.state.lock().manifests.start = start;
}

/// Returns watermarks that only have the start of the log, if the latest manifest has that.
pub(crate) fn manifest_watermarks(directories: &Directories) -> Option<SavedWatermarks> {
    let start = read_latest(directories).ok()??.start;
    let is_set = Position::ZERO < start && start <= Position::MAX_STORED;
    is_set.then(|| SavedWatermarks { start, ..SavedWatermarks::default() })
}

/// Calls `access`, which must take no lock, with what the next manifest says about the log.
///
/// # Errors
/// Those of the disks, until a manifest could be read.
pub(crate) fn with_logged<T>(
    directories: &Directories,
    access: impl FnOnce(&mut Logged) -> T,
) -> Result<T> {
    let is_known = directories.drives.state.lock().manifests.logged.is_some();
    let latest =
        if is_known || !has_manifests(directories) { None } else { read_latest(directories)? };
    let found = latest.map(|manifest| manifest.logged).unwrap_or_default();
    Ok(access(directories.drives.state.lock().manifests.logged_or(found)))
}

/// Returns the registries of all manifests that can be read.
pub(super) fn manifest_registries(directories: &Directories) -> Vec<Registry> {
    // A directory with a cut is not ready.
    let manifests = read_selected(directories, Drive::is_online).unwrap_or_default().into_values();
    manifests.filter_map(|(_, manifest)| manifest.registry(&directories.root).ok()).collect()
}

/// Has the next manifests say that the logged checkpoint is outdated.
pub(crate) fn outdate_logged(directories: &Directories) {
    let manifests = &mut directories.drives.state.lock().manifests;
    let changes = match &mut manifests.logged {
        Some(logged) => &mut logged.changes,
        None => &mut manifests.early_changes,
    };
    *changes = changes.saturating_add(1);
}

fn read_latest(directories: &Directories) -> Result<Option<Manifest>> {
    let latest = read_all(directories)?.into_values().max_by_key(|(number, _)| *number);
    Ok(latest.map(|(_, manifest)| manifest))
}

/// Brings the manifests up to date, unless the directories are being changed. Those that cannot be
/// written are left to the next call. Requires: the store still has the locks of its directories.
pub(crate) fn save_manifests(directories: &Directories) {
    if !outdated_drives(directories).is_empty()
        && let Some(locks) = directories.drives.try_lock()
    {
        save_manifests_with(directories, &locks);
    }
}

/// Like [`save_manifests`], during a change of the directories.
pub(super) fn save_manifests_with(directories: &Directories, _locks: &HeldLocks<'_>) {
    write_manifests(directories);
}

fn write_manifests(directories: &Directories) {
    let _writing = directories.drives.writing_manifests.lock();
    let drives = outdated_drives(directories);
    // Another store may have taken the place of this one.
    if drives.is_empty() || directories.drives.check_root().is_err() {
        return;
    }
    let found = match read_all(directories) {
        Ok(found) => found,
        Err(error) => return log::debug!("cannot read the manifests yet: {error}"),
    };
    let latest = found.values().max_by_key(|(number, _)| *number);
    let earlier = latest.map(|(_, manifest)| manifest.ends.clone()).unwrap_or_default();
    let ends = directories.drives.state.lock().manifests.ends.get_or_insert(earlier).clone();
    let were_void = latest.is_some_and(|(_, manifest)| manifest.voids_ceilings);
    directories.drives.state.lock().manifests.voids_ceilings.get_or_insert(were_void);
    let logged = latest.map(|(_, manifest)| manifest.logged.clone()).unwrap_or_default();
    directories.drives.state.lock().manifests.logged_or(logged);
    let (manifest, is_complete) = Manifest::of(directories, ends);
    let used = directories.drives.state.lock().manifests.number;
    let number = match latest {
        Some((number, known)) if *known == manifest && *number >= used => *number,
        // A missing directory may have a higher number than the others.
        _ => latest
            .map_or(0, |(number, _)| number + 1)
            .max(used + 1)
            .max(directories.clock().now_ms().unsigned_abs()),
    };
    directories.drives.state.lock().manifests.number = number;
    let mut calls = Vec::new();
    for (id, drive) in drives {
        let is_current = found.get(&id).is_some_and(|one| one.0 == number && one.1 == manifest);
        let bytes = manifest.encode(number);
        let disk = Arc::clone(&drive);
        let write = move || if is_current { Ok(()) } else { disk.set_manifest(&disk.path, &bytes) };
        calls.push((id, drive.start(write)));
    }
    if !is_complete && latest.is_none_or(|(known, _)| *known != number) {
        log::info!("the manifests have no room for all that a new root would need");
    }
    for (id, call) in calls {
        let outcome = call.wait(CALL_LIMIT, || true).unwrap_or_else(|| Err(call.offline_error()));
        if let Err(error) = &outcome {
            log::debug!("cannot write a manifest yet: {error}");
        }
        let written = &mut directories.drives.state.lock().manifests.written;
        written.remove(&id);
        if outcome.is_ok() {
            written.insert(id, manifest.encode(0));
        }
    }
}

/// Returns the directories that can take a manifest, and are not known to have the current one.
fn outdated_drives(directories: &Directories) -> BTreeMap<u64, Arc<Drive>> {
    let drives = &directories.drives;
    if !has_manifests(directories) {
        return BTreeMap::new();
    }
    let known = drives.state.lock().manifests.clone();
    let current = Manifest::of(directories, known.ends.unwrap_or_default()).0.encode(0);
    let mut outdated = drives.by_id();
    outdated.retain(|id, drive| {
        known.written.get(id) != Some(&current) && drives.is_writable(*id) && drive.is_ready()
    });
    outdated
}

/// Returns the manifests that can be read, by the ids of their directories. Fails if there are
/// none, but may be: an error must not pass for a store without manifests.
fn read_all(directories: &Directories) -> Result<BTreeMap<u64, (u64, Manifest)>> {
    read_selected(directories, Drive::is_ready)
}

fn read_selected(
    directories: &Directories,
    is_selected: fn(&Drive) -> bool,
) -> Result<BTreeMap<u64, (u64, Manifest)>> {
    let store = directories.machine.store;
    let mut found = BTreeMap::new();
    let (ready, others): (Vec<_>, Vec<_>) =
        directories.drives.by_id().into_iter().partition(|(_, drive)| is_selected(drive));
    let mut failure = others.first().filter(|_| ready.is_empty()).map(|one| one.1.offline_error());
    for (id, drive) in ready {
        let disk = Arc::clone(&drive);
        match drive.call(move || Manifest::read(&*disk, &disk.path, store)) {
            Ok(one) => found.extend(one.map(|one| (id, one))),
            Err(error) => failure = Some(error),
        }
    }
    match failure {
        Some(error) if found.is_empty() => Err(error),
        _ => Ok(found),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A manifest that cannot be decoded is ignored, so no other test notices a change.
    #[test]
    fn the_encoding_is_pinned() {
        let manifest = Manifest {
            registry: "r".to_owned(),
            policy: "p".to_owned(),
            ends: vec![9],
            voids_ceilings: true,
            start: Position::new(2),
            logged: Logged {
                checkpoint: Position::new(3)..Position::new(4),
                changes: 5,
                has_own_records: false,
                closed: (Position::new(6), 7),
            },
        };
        let bytes = manifest.encode(8);
        let body = [8, 1, b'r', 1, b'p', 1, 9, 1, 2, 3, 4, 5, 0, 6, 14];
        assert_eq!(bytes[10..bytes.len() - 4], body);
    }
}
