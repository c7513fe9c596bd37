//! What happens to the files of a closed store, and what the operator does about it.
//!
//! The operator only follows the errors and the documentation, and then expects the store to open.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog::config::Redundancy;
use spanlog::internal::disk::{Access, Disk, MemDisk};
use spanlog::report::SegmentReport;
use spanlog::{Error, ErrorKind, Options, ReadLimits};

use super::Guarantee::{Answers, AnyDisk, BadFile, Damage, Liveness, Parked, Survival};
use super::guarantees::{Checked, Stop, ensure};
use super::loss::AUDITOR;
use super::maintenance::{repair, repair_on, verify};
use super::model::{JOBS, Kind, State};
use super::policy::giving;
use super::redundancy::{is_redundant, protected_end};
use super::view::{View, read_state};
use super::world::{MAX_DIRS, World, dir_path};
use super::{health, liveness};
use crate::fault_disk::Conditions;
use crate::small_store::files;

/// Files and folders under the root that a store rebuilds by itself.
const DERIVED: [&str; 6] =
    ["consumequeue", "index", "checkpoint", ".spanlog/queues", ".spanlog/keys", ".spanlog/parked"];

/// The file of a replicated store. It cannot be ignored, because its store may be a follower.
const REPLICATION: &str = ".spanlog/replication";

/// A bad sector makes so many bytes unreadable.
const PAGE_BYTES: u64 = 4096;

/// A copy of all disks at an earlier time.
#[derive(Debug)]
pub struct Snapshot {
    disk: MemDisk,
    start: u64,
    pub end: u64,
}

impl World {
    /// Copies the disks. Requires: the model has seen their current state.
    pub fn take_snapshot(&mut self) {
        self.note("a snapshot is taken");
        let disk = self.mem.kill();
        self.erase_torn_write(&disk);
        self.snapshot = Some(Snapshot { disk, start: self.model.start, end: self.model.end });
    }

    /// Zeroes what a failed write has left after the end of the log in a copy. Other records will
    /// get the same positions and offsets, so the copy would not be an older part of the same log.
    fn erase_torn_write(&self, copy: &MemDisk) {
        for (path, _) in self.dirs.iter().flat_map(|dir| files(copy, dir)) {
            let base = path.file_name().and_then(|name| name.to_str()?.parse().ok());
            let Some(base) = base else { continue };
            let Ok(Some(mut bytes)) = copy.read(&path) else { continue };
            let end = bytes.len().min(self.model.end.saturating_sub(base) as usize);
            if bytes[end..].iter().any(|&byte| byte != 0) {
                bytes[end..].fill(0);
                copy.write(&path, &bytes);
            }
        }
    }

    /// Leaves an empty directory without a label.
    pub fn erase(&self, dir: &Path) {
        self.mem.lose(dir);
        // Unlike `make_dir`, this works on a read-only file system.
        self.mem.write(&dir.join("empty"), b"");
        self.mem.lose(&dir.join("empty"));
    }

    /// Ends all faults, and closes the store or kills its processes. Returns its segments.
    pub fn shut_down(&mut self, kills: bool) -> Checked<Vec<SegmentReport>> {
        self.end_faults();
        if self.may_fail() {
            self.close()?;
            self.open()?;
        }
        let segments = self.owner().segments()?;
        self.unsaved = u64::MAX;
        if kills {
            self.unsaved = self.checkpoint.unwrap_or(0);
            self.crash(false);
        } else {
            self.close()?;
        }
        self.check_guarantees()?;
        self.checkpoint = None;
        // Their files are about to change.
        self.held.clear();
        Ok(segments)
    }

    /// Allows the loss of a range of the log.
    pub fn lose(&mut self, range: std::ops::Range<u64>) {
        self.note(format!("  the records in {range:?} are destroyed"));
        self.model.lose(&range, self.unsaved);
        self.backup = None;
        self.snapshot = None;
    }

    /// Like [`World::lose`], for the part of `range` after the [`protected_end`].
    fn lose_unprotected(&mut self, range: std::ops::Range<u64>, protected: u64) {
        self.lose(if range.end <= protected {
            0..0
        } else {
            range.start.max(protected)..range.end
        });
    }

    /// Replaces a file or a directory by its copy in a snapshot.
    fn copy_back(&self, snapshot: &Snapshot, path: &Path) -> Checked {
        let mut paths: Vec<_> =
            files(&snapshot.disk, path).into_iter().map(|file| file.0).collect();
        if paths.is_empty() && snapshot.disk.read(path).is_ok_and(|bytes| bytes.is_some()) {
            paths.push(path.to_owned());
        }
        files(self.mem.as_ref(), path).iter().for_each(|(path, _)| self.mem.lose(path));
        for path in paths {
            self.mem.write(&path, &snapshot.disk.read(&path)?.expect("the file was listed"));
        }
        Ok(())
    }
}

/// Replaces the disk of a directory. Returns false if the store has no other one.
pub fn replace_disk(world: &mut World) -> Checked<bool> {
    if world.dirs.len() == 1 {
        return Ok(false);
    }
    let kills = world.rng.bool();
    let segments = world.shut_down(kills)?;
    let protected = protected_end(world)?;
    let dir = world.dirs[world.rng.usize(..world.dirs.len())].clone();
    world.note(format!("the disk of {} is replaced", dir.display()));
    world.erase(&dir);
    // The store then waits for no record that was not durable.
    world.lost_power |= kills && world.options.redundancy != Redundancy::None;
    let options = world.options.clone().shared(false);
    let opened = world.open_on(&world.healthy_disk(), options.clone());
    if let Ok(store) = &opened
        && world.lost_power
    {
        let end = store.watermarks()?.appended.get();
        ensure!(AnyDisk, end >= protected, "a protected log ends at {end}, before {protected}");
        world.rewind_model(end)?;
    }
    // A store that continues by itself has to know all offsets.
    if opened.is_ok() {
        world.unsaved = u64::MAX;
    }
    // After a kill, the store also abandons a segment that may have been created there.
    world.lose(0..0);
    // For a segment that only a parity yields, this may be the second failure.
    let may_be_lost = |path: &Path| path.starts_with(&dir) || is_redundant(path);
    for segment in segments.iter().filter(|segment| may_be_lost(&segment.path)) {
        let base = segment.base.get();
        world.lose_unprotected(base..base + segment.len_bytes, protected);
    }
    let is_reported = match opened {
        Ok(store) => store.disks()?.iter().any(|disk| disk.path == dir && disk.offline.is_some()),
        Err(error) => error.kind() == ErrorKind::Offline,
    };
    ensure!(Damage, is_reported, "the opening does not report the missing directory");
    let removed =
        world.open_on(&world.healthy_disk(), options.allow_offline(true)).and_then(|store| {
            store.remove_directory(&dir)?;
            store.close()
        });
    Liveness.require("remove the lost directory", removed)?;
    let mut lost = segments.iter().filter(|segment| segment.path.starts_with(&dir));
    if lost.any(|segment| count_files(world, &segment.path) > 0) {
        let is_durable = is_sound_without_cache(world)?;
        ensure!(Damage, is_durable, "the old file of a lost segment is used, and is not durable");
    }
    world.open()?;
    let end = world.opened_end;
    ensure!(AnyDisk, end >= protected, "a protected log ends at {end}, before {protected}");
    Ok(true)
}

/// Returns true if the closed store would have no damage after a power failure.
fn is_sound_without_cache(world: &World) -> Checked<bool> {
    let disk = world.healthy_disk();
    disk.switch_to(Arc::new(world.mem.crash(&mut || false)));
    Ok(verify(&disk, &world.clock, &world.root, None)?.is_sound())
}

/// Returns the number of directories that have a file with the name of `segment`.
fn count_files(world: &World, segment: &Path) -> usize {
    let name = segment.file_name().unwrap_or_default();
    let has_file = |dir: &&PathBuf| matches!(world.mem.stat(&dir.join(name)), Ok(Some(_)));
    world.dirs.iter().filter(has_file).count()
}

/// Puts older copies in place of some files.
pub fn use_older_copy(world: &mut World) -> Checked {
    if world.snapshot.is_none() {
        liveness::check_appends_resume(world)?;
        world.take_snapshot();
        liveness::check_appends_resume(world)?;
    }
    let snapshot = world.snapshot.take().expect("taken above");
    let kills = world.rng.bool();
    world.shut_down(kills)?;
    match world.rng.u32(..4) {
        // An older root cannot know the offsets of messages that have expired since.
        0 if snapshot.start == world.model.start => use_older_root(world, &snapshot)?,
        1 if snapshot.start == world.model.start => {
            let path = world.root.join(DERIVED[world.rng.usize(..DERIVED.len())]);
            world.note(format!("older copy of {}", path.display()));
            world.copy_back(&snapshot, &path)?;
            return repair_and_open(world, &world.options.clone());
        }
        _ => {
            world.note("older copies of the segments");
            world.dirs.iter().try_for_each(|dir| world.copy_back(&snapshot, dir))?;
            world.lose(snapshot.end.min(world.model.end)..u64::MAX);
            // The store returns to the moment at which the log now ends.
            world.model.allow_older_journal();
        }
    }
    repair_and_open(world, &world.options.clone())
}

fn use_older_root(world: &mut World, snapshot: &Snapshot) -> Checked {
    world.note("older copy of the root");
    world.copy_back(snapshot, &world.root)?;
    world.backup.iter_mut().for_each(|backup| backup.is_forgotten = true);
    world.model.allow_older_journal();
    Ok(())
}

/// Repairs the store, which must succeed, and opens it.
pub fn repair_and_open(world: &mut World, options: &Options) -> Checked {
    let verification = Liveness.require("repair", repair(world, options))?;
    let findings = verification.findings();
    ensure!(Liveness, verification.is_sound(), "damage remains after a repair: {findings:?}");
    world.open()?;
    // An older journal may still have it.
    if world.owner().cursors()?.iter().any(|cursor| cursor.name == AUDITOR) {
        world.owner().delete_cursor(JOBS, AUDITOR)?;
    }
    Ok(())
}

/// Damages one file.
pub fn spoil_file(world: &mut World) -> Checked {
    let kills = world.rng.bool();
    match world.rng.u32(..8) {
        0 => world.shut_down(kills).and_then(|_| delete_derived(world)),
        1 => world.shut_down(kills).and_then(|_| protect_queue_file(world)),
        // After a kill, corrupt bytes can look like a torn write.
        2 | 3 => corrupt_record(world),
        4 if kills => flip_in_journal(world),
        4 => spoil_sector(world),
        5 => world.shut_down(kills).and_then(|_| delete_queue_files(world)),
        _ => corrupt_root_file(world),
    }
}

/// Flips a bit of the journal after a flush and a crash. That must lose nothing.
fn flip_in_journal(world: &mut World) -> Checked {
    world.end_faults();
    if world.may_fail() {
        world.close()?;
        world.open()?;
    }
    world.owner().flush()?;
    world.shut_down(true)?;
    let path = world.root.join(".spanlog/journal");
    let bytes = world.mem.read(&path)?.unwrap_or_default();
    // A seal begins with 0x7F and the number of its half (`FORMAT.md`, the journal).
    let starts = [0, bytes.len() / 2].into_iter().filter(|&at| bytes[at..].starts_with(b"SPLJ"));
    if let Some(start) = starts.max_by_key(|&at| &bytes[at + 8..at + 16]) {
        let seal = [&[0x7F], &bytes[start + 8..start + 16]].concat();
        let half = &bytes[start..start + bytes.len() / 2];
        let seals = (0..half.len().min(1 << 16)).filter(|&at| half[at..].starts_with(&seal));
        // The last one may be far after the frames, or be followed by unflushed ones.
        if let Some(end) = seals.rev().take(2).last() {
            let at = start + world.rng.usize(..end);
            world.note(format!("byte {at} of the journal changes"));
            world.mem.flip(&path, at as u64, 1 << world.rng.u8(..8))?;
        }
    }
    world.open()?;
    let damage = world.owner().inspect()?.journal_damage;
    ensure!(Damage, damage.is_none(), "a flipped bit was not corrected: {damage:?}");
    Ok(())
}

/// Closes the store cleanly. In half of the cases, opens it again, so that it runs during the next
/// change of a file. Returns its segments.
fn prepare_corruption(world: &mut World) -> Checked<Vec<SegmentReport>> {
    let segments = world.shut_down(false)?;
    if world.rng.bool() {
        world.open()?;
        // The opening completes moves, which renames their files.
        return Ok(world.owner().segments()?);
    }
    Ok(segments)
}

/// Reads everything through the handle of a store that was open while a byte of `path` changed, and
/// closes it. Each answer must be right, or an error that reports corruption.
fn read_and_close(world: &mut World, path: &Path) -> Checked {
    if world.processes.is_empty() {
        return Ok(());
    }
    let is_key_index = path.starts_with(world.root.join("index"));
    let is_queue = path.starts_with(world.root.join("consumequeue"));
    let has_gaps = world.model.start > 0 || world.model.has_lost_records;
    match world.check_handle(0) {
        Err(Stop::Failed(error)) if error.kind() == ErrorKind::Corrupt => {
            world.note(format!("  {error}"));
            ensure!(Damage, error.path().is_some(), "the error names no file: {error}");
            let is_reported = health::alarm(&world.owner().inspect()?).is_some();
            ensure!(Damage, is_reported, "the store seems healthy after {error}");
        }
        Err(Stop::Failed(error)) => world.check_error_has_cause(&error)?,
        Err(Stop::Violated(Answers, _)) if is_key_index && world.check_reads(0).is_ok() => {
            world.excuse("corrupt-index-hides-messages");
        }
        Err(Stop::Violated(Survival | Parked, _)) if is_queue && has_gaps => {
            Answers.require("read the other queues", check_other_queues(world, path))?;
            world.excuse("corrupt-index-hides-messages");
        }
        outcome => Answers.require(&format!("read after {path:?} has changed"), outcome)?,
    }
    if is_key_index || is_queue {
        world.owner().scrub()?;
        match world.check_handle(0) {
            Err(Stop::Failed(error)) => world.check_error_has_cause(&error)?,
            outcome => Answers.require("read after a scrub", outcome)?,
        }
    }
    world.close().map(drop)
}

/// Checks the answers of the store, except that the queue with the file `path` may lack messages.
fn check_other_queues(world: &World, path: &Path) -> Checked {
    let model = &world.model;
    let dir = path.parent().expect("a file is in a directory");
    let has_file = |&(topic, id): &(&str, u32)| dir.ends_with(format!("{topic}/{id}"));
    let damaged = model.queues.iter().position(has_file);
    let mut view = View::of(world.owner(), model)?;
    for (sent, seen) in model.messages.iter().zip(&mut view.messages) {
        // Parked messages are in queues of the store's own.
        let may_be_hidden = match damaged {
            Some(queue) => sent.queue == queue,
            None => sent.state() == State::Parked,
        };
        if may_be_hidden && *seen == State::Absent {
            *seen = sent.state();
        }
    }
    model.check(&view)
}

fn corrupt_record(world: &mut World) -> Checked {
    let segments = prepare_corruption(world)?;
    let plain = world.model.messages.iter().filter(|message| message.kind == Kind::Plain);
    let mut places: Vec<_> = plain.filter_map(|message| message.place(world.model.start)).collect();
    // No read shows whether a message that has expired with its topic was lost with a disk.
    places.retain(|place| {
        segments.iter().any(|segment| {
            (segment.base.get()..segment.base.get() + segment.len_bytes).contains(&place.position)
        })
    });
    let Some(place) = world.rng.choice(places) else {
        return if world.processes.is_empty() { world.open() } else { Ok(()) };
    };
    let segment = segments.iter().rfind(|segment| segment.base.get() <= place.position);
    let segment = segment.expect("a stored message is in a segment");
    let at = world.rng.u64(place.position..place.end);
    let protected = protected_end(world)?;
    world.note(format!("byte {at} of the log changes"));
    world.mem.flip(&segment.path, at - segment.base.get(), 0x10)?;
    read_and_close(world, &segment.path)?;
    world.lose_unprotected(place.position..place.end, protected);
    let verification =
        Damage.require("verify", verify(&world.healthy_disk(), &world.clock, &world.root, None))?;
    let findings = verification.findings();
    let covers =
        |range: &std::ops::Range<spanlog::Position>| range.contains(&spanlog::Position::new(at));
    let mut located =
        findings.iter().filter(|finding| finding.is_damage && finding.path == segment.path);
    let is_found = located.any(|finding| finding.range.as_ref().is_some_and(covers));
    ensure!(Damage, is_found, "byte {at} is corrupt, but verification finds {findings:?}");
    let options = world.options.clone();
    repair_and_open(world, &options)
}

/// Makes a sector of a closed log unreadable. A repair must give up only the records that it
/// touches.
fn spoil_sector(world: &mut World) -> Checked {
    let mut segments = world.shut_down(false)?;
    // A file without any readable sector is lost as a whole.
    segments.retain(|segment| segment.len_bytes >= 2 * PAGE_BYTES);
    let Some(segment) = world.rng.choice(segments) else { return world.open() };
    let at = world.rng.u64(..segment.len_bytes / PAGE_BYTES) * PAGE_BYTES;
    // No device is asked for the content of a file that was never written.
    if world.mem.open(&segment.path, Access::Read)?.next_data(0)?.is_none() {
        return world.open();
    }
    world.note(format!("byte {at} of {} is unreadable", segment.path.display()));
    let disk = world.healthy_disk();
    let bad_sector = Some((segment.path.clone(), at));
    disk.set_conditions(Conditions { bad_sector, bad_sector_moves: true, ..Conditions::default() });
    let bytes = world.mem.read(&segment.path)?.unwrap_or_default();
    let base = segment.base.get();
    let protected = protected_end(world)?;
    // The model knows only where a parked record begins.
    world.lose_unprotected(base + start_of_record(&bytes, at)..base + at + PAGE_BYTES, protected);
    let options = world.options.clone();
    let verification = Liveness.require("repair", repair_on(world, &disk, &options))?;
    let findings = verification.findings();
    ensure!(Liveness, verification.is_sound(), "a bad sector remains after a repair: {findings:?}");
    repair_and_open(world, &options)
}

/// Returns the offset of the record that has the byte `at` of a segment, or `at` if none has.
fn start_of_record(segment: &[u8], at: u64) -> u64 {
    let mut start = 0;
    while let Some(size) = segment[start as usize..].first_chunk() {
        let end = start + u64::from(u32::from_be_bytes(*size));
        if end == start {
            break;
        }
        if at < end {
            return start;
        }
        start = end;
    }
    at
}

/// Deletes a file of a consume queue, or all files of that queue.
fn delete_queue_files(world: &mut World) -> Checked {
    let paths = files(world.mem.as_ref(), &world.root.join("consumequeue"));
    let Some((mut path, _)) = world.rng.choice(paths) else { return world.open() };
    if world.rng.bool() {
        path.pop();
    }
    world.note(format!("{} is deleted", path.display()));
    world.mem.lose(&path);
    // As `spanlog recover --apply` does. A read-only store would have to wait for the backfill.
    let options = world.options.clone().shared(false);
    let recovered = world.open_on(&world.healthy_disk(), options).and_then(|store| {
        store.wait_indexed()?;
        // One of many queues is only rebuilt when it is used, and the model knows no system topic.
        for queue in
            store.queues()?.iter().filter(|queue| queue.topic.to_lowercase().starts_with("rmq_sys"))
        {
            store.read(&queue.topic, queue.queue, queue.bounds.min, ReadLimits::new())?;
        }
        store.close()
    });
    BadFile.require("rebuild the queue", recovered)?;
    world.open()
}

fn delete_derived(world: &mut World) -> Checked {
    let path = world.root.join(DERIVED[world.rng.usize(..DERIVED.len())]);
    world.note(format!("{} is deleted", path.display()));
    world.mem.lose(&path);
    BadFile.require("open the store", world.open())
}

/// Makes a file of a consume queue belong to another user, while the store is used and reopened.
fn protect_queue_file(world: &mut World) -> Checked {
    let paths = files(world.mem.as_ref(), &world.root.join("consumequeue"));
    let Some((path, _)) = world.rng.choice(paths) else { return world.open() };
    world.note(format!("{} is not writable", path.display()));
    let inode_of = |world: &World| Ok::<_, Error>(world.mem.stat(&path)?.map(|stat| stat.inode));
    let protected = inode_of(world)?;
    for _ in 0..2 {
        // The store may have replaced the file by one of its own.
        world.conditions.protected = (inode_of(world)? == protected).then(|| path.clone());
        BadFile.require("open the store", world.spawn(world.options.clone()))?;
        for _ in 0..3 {
            BadFile.require("append", liveness::append_if_writable(world))?;
        }
        match world.check_handle(0) {
            Err(Stop::Failed(error)) if error.kind() == ErrorKind::Full && world.has_few_maps() => {
            }
            outcome => BadFile.require("read", outcome)?,
        }
        world.crash(false);
    }
    world.conditions = Conditions::default();
    world.open()
}

fn corrupt_root_file(world: &mut World) -> Checked {
    prepare_corruption(world)?;
    let all = files(world.mem.as_ref(), &world.root);
    let is_used = |(path, len): &(PathBuf, u64)| {
        *len > 0 && !path.starts_with(world.root.join(".spanlog/saved"))
    };
    let mut all: Vec<_> = all.into_iter().filter(is_used).collect();
    all.push((world.root.join(REPLICATION), 0));
    let (path, len) = all.swap_remove(world.rng.usize(..all.len()));
    let at = choose_byte(world, &path, len)?;
    let truncates = world.processes.is_empty() && world.rng.bool();
    world.note(format!("{} is corrupt at {at}, truncated {truncates}", path.display()));
    if len == 0 {
        world.mem.write(&path, b"not the file of a node");
    } else if truncates {
        world.mem.truncate(&path, at as usize)?;
    } else {
        world.mem.flip(&path, at, 0x10)?;
    }
    read_and_close(world, &path)?;
    check_bad_file_is_named(world, &path)?;
    recover_from_bad_file(world, &path)
}

/// Returns an offset in the header of a file, or near any byte that is in use.
fn choose_byte(world: &mut World, path: &Path, len: u64) -> Checked<u64> {
    let bytes = world.mem.read(path)?.unwrap_or_default();
    let used: Vec<_> = (0..bytes.len()).filter(|&at| bytes[at] != 0).collect();
    match world.rng.choice(used) {
        Some(at) if world.rng.bool() => Ok((at as u64).saturating_sub(world.rng.u64(..8))),
        _ => Ok(world.rng.u64(..len.clamp(1, 200))),
    }
}

/// Opens a copy of the store. If that fails, the error and a verification must name the file.
fn check_bad_file_is_named(world: &mut World, path: &Path) -> Checked {
    let disk = world.healthy_disk();
    disk.switch_to(Arc::new(world.mem.kill()));
    let Err(error) = world.open_on(&disk, world.options.clone().shared(false)) else {
        return Ok(());
    };
    world.note(format!("  {error}"));
    let is_derived = DERIVED.iter().any(|name| path.starts_with(world.root.join(name)));
    ensure!(BadFile, !is_derived, "a file that can be rebuilt prevents opening: {error}");
    ensure!(BadFile, error.path() == Some(path), "the error does not name the file: {error}");
    let is_named = match verify(&world.healthy_disk(), &world.clock, &world.root, None) {
        Ok(verification) => {
            verification.findings().iter().any(|found| found.is_damage && found.path == path)
        }
        Err(Stop::Failed(error)) => error.path() == Some(path),
        Err(violation) => return Err(violation),
    };
    ensure!(Damage, is_named, "verification does not report the cause of {error}");
    Ok(())
}

/// Repairs the store. A file that cannot be repaired is removed, and its contents are lost.
fn recover_from_bad_file(world: &mut World, path: &Path) -> Checked {
    let options = giving(&world.options_with_dirs(), false);
    world.snapshot = None;
    if path.ends_with("policy") {
        world.lose_options();
    }
    if path.ends_with("journal") {
        world.model.doubt_acks();
        world.may_lack_ids |= world.model.start > 0;
    }
    // The error of a corrupt registry names this remedy.
    let options = options.adopt(path.ends_with(".spanlog/store"));
    if options.adopt {
        // A new registry cannot tell the removed ones from copies, so the operator empties them.
        let removed = (0..MAX_DIRS).map(dir_path).filter(|dir| !world.dirs.contains(dir));
        removed.for_each(|dir| world.erase(&dir));
    }
    let is_repaired = match repair(world, &options) {
        Err(Stop::Failed(error)) if error.path() == Some(path) => false,
        outcome => Liveness.require("repair", outcome)?.is_sound(),
    };
    if !is_repaired {
        world.note("  the file is removed");
        world.mem.lose(path);
        world.backup = None;
        if path.ends_with("deleted") {
            let deleted =
                world.model.messages.iter_mut().filter(|sent| sent.state() == State::Absent);
            deleted.for_each(|message| message.is_abandoned = true);
        }
    }
    if path.ends_with("journal") {
        allow_state_of_log(world, &options)?;
    }
    repair_and_open(world, &options)
}

/// Accepts the state that is left after the journal was destroyed, if the log may lack changes:
/// their records were lost or deleted, or nothing was appended after them.
fn allow_state_of_log(world: &mut World, options: &Options) -> Checked {
    let reader = world.open_on(&world.healthy_disk(), options.clone().read_only(true))?;
    let state = read_state(&reader)?;
    let model = &world.model;
    for (key, value) in &state {
        let was_set = model.all_states.iter().any(|old| old.get(key) == Some(value));
        ensure!(Damage, was_set, "the value of {key} was never set: {value:?}");
    }
    if !model.has_lost_records && !model.states.contains(&state) {
        let is_behind = model.recent_states.contains(&state);
        if model.start == 0 && !is_behind {
            return Ok(());
        }
        world.excuse("lost-root-forgets-state");
    }
    world.model.states.push(state);
    Ok(())
}
