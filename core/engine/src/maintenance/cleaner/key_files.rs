//! Moves full files of the key index to the segment directories, so that a small root does not
//! limit the log (`docs/design/indexes.md`).
//!
//! The copy is durable before the catalogue lists it, and the old file is deleted after that. A
//! file that is newer than the catalogue just moves, because a crash discards it anyway. A file
//! that the index does not have in that place is a *stray*. All functions that move or delete
//! files require that the lock `deleting` is held.

use std::collections::BTreeSet;
use std::path::Path;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::directory::retention::{Directory, Pressure};
use crate::disk::{Disk, lacks_space, store_dir_exists};
use crate::engine::Engine;
use crate::engine::background::{Checkpointer, read_catalogue, save_catalogue};
use crate::engine::damage::is_key_file_damaged;
use crate::error::{Error, ErrorKind, Result};
use crate::files::segment::{Segment, SegmentLocation};
use crate::files::{KEYS, moved_keys_dir, private_dir};
use crate::index::key_index::{Catalogue, IndexFile, index_files, index_name};
use crate::log::write_and_compare;
use crate::maintenance::cleaner::state::{ReserveState, Schedule};
use crate::options::Role;

/// Time after a failed move in which none begins between the same places, in milliseconds.
const PAUSE_MS: u64 = 10_000;

/// A file and its new place, which may be the root.
type Move = (Arc<IndexFile>, Directory);

/// Moves one file out of a root that is above `clean`, or out of a draining directory. Returns true
/// if it has. Also deletes the strays.
pub(super) fn move_next(engine: &Engine, schedule: &mut Schedule) -> bool {
    try_remove_strays(engine);
    if schedule.reserve == ReserveState::HandedOver {
        return false;
    }
    if engine.keys.has_new_full_file.swap(false, Ordering::AcqRel) {
        // A rebuild fills the root without any append, and so without a probe.
        engine.probe();
    }
    let now_ms = engine.clock.steady_ms();
    let failed = &mut schedule.failed_key_moves;
    failed.retain(|_, failed_ms| failed_ms.abs_diff(now_ms) < PAUSE_MS);
    let mut draining = engine.directories.all();
    draining.retain(|row| row.role == Role::Draining && !row.is_missing());
    loop {
        let is_allowed = |file: &IndexFile, target: &Directory| {
            !failed.contains_key(&(file.directory(), place_of(target)))
        };
        let planned =
            plan_relief(engine, &is_allowed).or_else(|| plan_drain(engine, &draining, &is_allowed));
        let Some((file, target)) = planned else { return false };
        let Err(error) = move_or_rebuild(engine, &file, &target) else { return true };
        if error.kind() == ErrorKind::Closed {
            return false;
        }
        log::warn!("cannot move a file of the key index: {error}");
        failed.insert((file.directory(), place_of(&target)), now_ms);
    }
}

/// Returns true if files have moved to `directory`.
#[must_use]
pub fn has_key_files(engine: &Engine, directory: &Directory) -> bool {
    engine.keys.files().iter().any(|file| file.directory() == Some(directory.id))
}

/// Moves a file out of `directory`, or rebuilds the index if that file is damaged. Returns false if
/// none is left.
///
/// # Errors
/// `Full` if no other place has room for it, `Closed`, or an error of a disk.
pub fn drain_key_file(engine: &Engine, directory: &Directory) -> Result<bool> {
    if !has_key_files(engine, directory) {
        return Ok(false);
    }
    // Its role may have been changed back.
    let mut excluded = vec![Some(directory.id)];
    let mut failure = no_room(directory);
    loop {
        let is_allowed = |_: &IndexFile, target: &Directory| !excluded.contains(&place_of(target));
        let Some((file, target)) = plan_drain(engine, slice::from_ref(directory), &is_allowed)
        else {
            return Err(failure);
        };
        match move_or_rebuild(engine, &file, &target) {
            Err(error) if error.kind() != ErrorKind::Closed => failure = error,
            outcome => return outcome.map(|()| true),
        }
        excluded.push(place_of(&target));
    }
}

/// Fails with `Full` unless the other disks stay below `force` with the files of `directory`.
pub fn check_room_to_drain_key_files(engine: &Engine, directory: &Directory) -> Result<()> {
    let files = engine.keys.files();
    let mut left =
        files.iter().filter(|file| file.directory() == Some(directory.id)).count() as u64;
    let bytes = engine.keys.shape().file_len();
    let root = root_of(engine);
    let mut places = targets(engine);
    places.retain(|row| row.id != directory.id);
    places.push(root);
    let mut disks = BTreeSet::new();
    for place in places.iter().filter(|place| disks.insert(place.device)) {
        let wanted = left;
        left -= (1..=wanted).take_while(|count| place.has_room(count * bytes)).count() as u64;
    }
    if left > 0 { Err(no_room(directory).with_limit(left * bytes)) } else { Ok(()) }
}

fn no_room(directory: &Directory) -> Error {
    let text = "no other disk has room for the files of the key index in the directory";
    let advice = "add a directory, or turn the option key_index off";
    Error::new(ErrorKind::Full, text).with_advice(advice).at(&directory.path)
}

/// Fails with `Full` unless the root has room for the files that have left it.
pub fn check_room_for_key_files(engine: &Engine) -> Result<()> {
    let count = engine.keys.files().iter().filter(|file| file.directory().is_some()).count();
    if count == 0 {
        return Ok(());
    }
    engine.probe();
    let root = root_of(engine);
    let bytes = count as u64 * engine.keys.shape().file_len();
    if is_in_root(engine, &root) && root.pressure_after(bytes) == Pressure::Refuse {
        let text = format!("the root has no room for {bytes} bytes of the key index");
        let advice = "link its folder to a larger disk, or turn the option key_index off";
        let error = Error::new(ErrorKind::Full, text).at(&engine.root.join(KEYS));
        return Err(error.with_advice(advice));
    }
    Ok(())
}

/// Moves all files back to the root, where a RocketMQ broker looks for them.
pub(super) fn return_key_files(engine: &Engine) -> Result<()> {
    for file in engine.keys.files().iter().filter(|file| file.directory().is_some()) {
        if engine.keys.has_file(file) {
            move_or_rebuild(engine, file, &root_of(engine))?;
        }
    }
    remove_strays(engine)
}

/// Tells whether a file may move to a place.
type Allowed<'a> = &'a dyn Fn(&IndexFile, &Directory) -> bool;

/// Returns the oldest file in the `draining` directories, with a place for it.
fn plan_drain(engine: &Engine, draining: &[Directory], is_allowed: Allowed<'_>) -> Option<Move> {
    let files = engine.keys.files();
    let file =
        files.iter().find(|file| draining.iter().any(|row| file.directory() == Some(row.id)))?;
    let root = root_of(engine);
    let target = match find_target(engine, file, Pressure::Force, is_allowed) {
        Some(target) => target,
        None if root.has_room(engine.keys.shape().file_len()) && is_allowed(file, &root) => root,
        None => return None,
    };
    Some((Arc::clone(file), target))
}

/// Returns the oldest full file in a root that is short of space, with a place for it.
fn plan_relief(engine: &Engine, is_allowed: Allowed<'_>) -> Option<Move> {
    let root = root_of(engine);
    // With a capacity, the disk is only short of space when it is too late for a move.
    let by_ratio = Directory { has_capacity: false, ..root.clone() }.pressure_after(0);
    if root.pressure.max(by_ratio) < Pressure::Clean || !engine.keys.is_writable() {
        return None;
    }
    let start = engine.log.start();
    let files = engine.keys.files();
    let (_, full) = files.split_last()?;
    let mut full = full.to_vec();
    full.retain(|file| file.directory().is_none() && file.summary().end >= start);
    // A disk above `force` loses unexpired segments. Only refused appends are worse.
    let target =
        find_target(engine, full.first()?, root.pressure.max(Pressure::Force), is_allowed)?;
    if !is_in_root(engine, &root) {
        return None;
    }
    let catalogue = read_catalogue(engine).ok()?;
    let file = full.into_iter().find(|file| !is_continued(catalogue.as_ref(), file))?;
    Some((file, target))
}

/// Returns true if an opening would add entries to `file`, because the saved catalogue ends there.
fn is_continued(catalogue: Option<&Catalogue>, file: &IndexFile) -> bool {
    let last = catalogue.and_then(|catalogue| catalogue.files.last());
    last.is_some_and(|last| last.number == file.summary().number)
}

/// Returns the emptiest directory on another disk than the root that stays below `limit` with
/// `file`.
fn find_target(
    engine: &Engine,
    file: &IndexFile,
    limit: Pressure,
    is_allowed: Allowed<'_>,
) -> Option<Directory> {
    let bytes = file.segment.len_bytes();
    let available = |row: &Directory| row.usage.map_or(0, |usage| usage.available_bytes());
    let mut targets = targets(engine);
    targets.retain(|row| {
        available(row) >= bytes && row.pressure_after(bytes) < limit && is_allowed(file, row)
    });
    targets.into_iter().max_by_key(available)
}

/// Returns the directories on other disks than the root that can take files.
fn targets(engine: &Engine) -> Vec<Directory> {
    let root_device = root_of(engine).device;
    let drives = engine.directories.drives();
    let mut targets = engine.directories.all();
    targets
        .retain(|row| row.takes_segments && row.device != root_device && drives.is_ready(row.id));
    targets
}

/// Returns the id of a segment directory, or `None` for the root.
fn place_of(directory: &Directory) -> Option<u64> {
    if directory.is_root { None } else { Some(directory.id) }
}

fn root_of(engine: &Engine) -> Directory {
    engine.directories.all().pop().expect("the root comes last")
}

/// Returns false if the folder of the key index is a link to another disk.
fn is_in_root(engine: &Engine, root: &Directory) -> bool {
    let folder = engine.root.join(KEYS);
    matches!(engine.disk.stat(&folder), Ok(Some(stat)) if stat.device == root.device)
}

/// Like [`move_file`], but has the index rebuilt if `file` is damaged.
fn move_or_rebuild(engine: &Engine, file: &Arc<IndexFile>, target: &Directory) -> Result<()> {
    let Err(error) = move_file(engine, file, target) else { return Ok(()) };
    if error.path() != Some(file.path()) || !is_key_file_damaged(engine, file, &error) {
        return Err(error);
    }
    log::warn!("rebuilding the key index: {error}");
    rebuild(engine)?;
    try_remove_strays(engine);
    Ok(())
}

/// Moves a full file to `target`, which may be the root.
fn move_file(engine: &Engine, file: &Arc<IndexFile>, target: &Directory) -> Result<()> {
    let Some(moved) = engine.keys.file_in(file.summary(), place_of(target)) else {
        return Err(removed(&target.path));
    };
    let copy = create_copy(engine, &moved, target)?;
    let outcome = fill_copy(engine, file, &copy).and_then(|()| {
        Checkpointer::new(engine).exclusively(|| install(engine, file, moved, &copy))
    });
    engine.directories.drives().close_unnamed(copy.directory(), copy);
    try_remove_strays(engine);
    engine.probe();
    outcome
}

fn removed(path: &Path) -> Error {
    Error::new(ErrorKind::Offline, "the directory was removed").at(path)
}

/// Creates a file without a name for the place of `moved`.
fn create_copy(engine: &Engine, moved: &IndexFile, target: &Directory) -> Result<Arc<Segment>> {
    let drives = engine.directories.drives();
    let directory = moved.segment.directory();
    let len = moved.segment.len_bytes();
    let disk = if target.is_root { Arc::clone(&engine.disk) } else { drives.disk_of(directory) };
    let dir = if target.is_root { engine.root.join(KEYS) } else { target.path.clone() };
    let creator = Arc::clone(&disk);
    let file = drives.call(directory, move || creator.create(&dir, len))?;
    let path = moved.path().to_owned();
    let base = moved.segment.base();
    let location = SegmentLocation { base, len, allocated: len, path, directory };
    Ok(Arc::new(Segment::created(&disk, &engine.budget, location, file)))
}

fn fill_copy(engine: &Engine, file: &IndexFile, copy: &Segment) -> Result<()> {
    file.read_parts(engine.disk.limits().step_bytes, |at, bytes| {
        // Closing waits for this call.
        engine.check_open()?;
        write_and_compare(&engine.directories, copy, at, bytes).map(drop)
    })
}

/// Gives the `copy` the name of `moved`, and has the index use it instead of `file`. Requires: the
/// checkpoint lock is held, because a rebuilt index uses the same names.
fn install(
    engine: &Engine,
    file: &Arc<IndexFile>,
    moved: IndexFile,
    copy: &Arc<Segment>,
) -> Result<()> {
    let keys = &engine.keys;
    let mut catalogue = read_catalogue(engine)?;
    if !keys.has_file(file) || is_continued(catalogue.as_ref(), file) {
        return Ok(());
    }
    let number = file.summary().number;
    catalogue.take_if(|catalogue| catalogue.files.iter().all(|listed| listed.number != number));
    keys.has_stray_moved_files.store(true, Ordering::Release);
    if let Some(id) = moved.directory() {
        link_in_directory(engine, id, copy)?;
    } else {
        keys.remove_stray_files_now()?;
        copy.link()?;
        copy.sync_name()?;
    }
    if let Some(catalogue) = &mut catalogue {
        catalogue.moved.remove(&number);
        catalogue.moved.extend(moved.directory().map(|id| (number, id)));
    }
    let save = || catalogue.as_ref().map_or(Ok(()), |catalogue| save_catalogue(engine, catalogue));
    let is_saved = match engine.directories.write_with_reserve(save) {
        // Only the old file makes room for it. A crash in between costs a rebuild.
        Err(error) if lacks_space(&error) && file.directory().is_none() => false,
        outcome => outcome.map(|()| true)?,
    };
    keys.replace(file, moved);
    if file.directory().is_none() {
        file.segment.remove()?;
    }
    if is_saved { Ok(()) } else { save() }
}

fn link_in_directory(engine: &Engine, id: u64, copy: &Arc<Segment>) -> Result<()> {
    let drives = engine.directories.drives();
    let Some(drive) = drives.drive(id) else { return Err(removed(copy.path())) };
    let copy = Arc::clone(copy);
    drives.call(id, move || {
        let folder = moved_keys_dir(&drive.path);
        store_dir_exists(drive.as_ref(), &private_dir(&drive.path), 1)?;
        drive.make_dir(&folder)?;
        store_dir_exists(drive.as_ref(), &folder, 2)?;
        if drive.stat(copy.path())?.is_some() {
            drive.remove(copy.path())?;
        }
        copy.link()?;
        // The process that has created the folders may have been killed.
        folder.ancestors().take(3).try_for_each(|dir| drive.sync_dir(dir))
    })
}

/// Has the next round look for strays, which a directory keeps while its role is read-only.
pub fn look_for_stray_key_files(engine: &Engine) {
    engine.keys.has_stray_moved_files.store(true, Ordering::Release);
}

/// Like [`remove_strays`], but leaves errors to the next call.
pub(super) fn try_remove_strays(engine: &Engine) {
    if let Err(error) = remove_strays(engine) {
        log::debug!("cannot delete old files of the key index yet: {error}");
    }
}

/// Deletes the strays in the segment directories, if there may be any.
fn remove_strays(engine: &Engine) -> Result<()> {
    let has_strays = &engine.keys.has_stray_moved_files;
    if engine.options.read_only || !has_strays.swap(false, Ordering::AcqRel) {
        return Ok(());
    }
    let files = engine.keys.files();
    let mut outcome = Ok(());
    for row in engine.directories.registry().directories {
        let mut kept = BTreeSet::new();
        for file in files.iter().filter(|file| file.directory() == Some(row.id)) {
            kept.insert(file.summary().number);
        }
        if row.role != Role::ReadOnly {
            outcome = outcome.and(remove_all_but(engine, &row, kept));
        }
    }
    if outcome.is_err() {
        has_strays.store(true, Ordering::Release);
    }
    outcome
}

fn remove_all_but(engine: &Engine, directory: &Directory, kept: BTreeSet<u64>) -> Result<()> {
    let Some(drive) = engine.directories.drives().drive(directory.id) else { return Ok(()) };
    if !drive.is_ready() {
        return Err(drive.offline_error());
    }
    Arc::clone(&drive).call(move || remove_moved_keys(drive.as_ref(), &drive.path, &kept))
}

/// Deletes the files of the key index in the segment directory `dir`, except those whose numbers
/// are `kept`. Also deletes their folder if it becomes empty. Follows no symbolic link.
pub fn remove_moved_keys(disk: &dyn Disk, dir: &Path, kept: &BTreeSet<u64>) -> Result<()> {
    let folder = moved_keys_dir(dir);
    match store_dir_exists(disk, &folder, 2) {
        Ok(true) => {}
        Err(error) if error.kind() != ErrorKind::Invalid => return Err(error),
        Ok(false) | Err(_) => return Ok(()),
    }
    for (number, _) in index_files(disk, &folder)? {
        if !kept.contains(&number) {
            disk.remove(&folder.join(index_name(number)))?;
        }
    }
    for empty in [folder, private_dir(dir)] {
        if !disk.list(&empty)?.is_empty() {
            break;
        }
        // Another thread may just have created a temporary file there.
        drop(disk.remove(&empty));
    }
    Ok(())
}

/// Deletes the files in a directory that has left the store.
pub(crate) fn remove_key_files(engine: &Engine, directory: &Directory) {
    if directory.role != Role::ReadOnly
        && let Err(error) = remove_all_but(engine, directory, BTreeSet::new())
    {
        // Nobody expects a missing disk to be emptied.
        let level = if directory.is_missing() { log::Level::Debug } else { log::Level::Warn };
        log::log!(level, "the removed directory may keep files of the key index: {error}");
    }
}

/// Rebuilds the key index if it has files in a directory that was removed. Requires no lock.
pub(crate) fn forget_key_files(engine: &Engine) {
    let registry = engine.directories.registry();
    let files = engine.keys.files();
    if files.iter().filter_map(|file| file.directory()).any(|id| registry.find(id).is_none()) {
        log::warn!("rebuilding the key index, because a removed directory had some of its files");
        if let Err(error) = rebuild(engine) {
            // Lookups, the scrub and the next opening find the damage too.
            log::warn!("cannot rebuild the key index yet: {error}");
        }
    }
}

fn rebuild(engine: &Engine) -> Result<()> {
    Checkpointer::new(engine).rebuild_keys()?;
    engine.notifiers.index.notify();
    Ok(())
}
