//! What operators do: directories, clients, backups, verification and repair.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog::config::{DirectoryOptions, Redundancy, Role};
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::record::MessageView;
use spanlog::repair::{FindingKind, RepairPlan, StoreCopy, Verification};
use spanlog::{Error, ErrorKind, Message, Options, Position, Store};

use super::Guarantee::{self, Answers, Damage, Liveness, Looking, Offsets};
use super::damage::repair_and_open;
use super::deletion::{copy_may_forget, may_forget};
use super::guarantees::{Checked, Stop, ensure};
use super::model::{Kind, State};
use super::overlap::Other;
use super::policy::giving;
use super::view::View;
use super::world::{MAX_DIRS, World, describe, dir_path};
use super::{Fault, overlap};
use crate::fault_disk::{Conditions, FaultDisk, Operation};

pub const BACKUP_ROOT: &str = "/backup";

/// A backup on another machine.
#[derive(Debug)]
pub struct Backup {
    pub disk: Arc<MemDisk>,
    /// The next offset of each queue at the last update that succeeded.
    next: Vec<u64>,
    /// False while the last update has not succeeded.
    is_complete: bool,
    /// True if an update may have left out records that the source could not read.
    has_failed: bool,
    /// True if the root of the source has returned to a state from before an update.
    pub is_forgotten: bool,
}

pub fn change_directories(world: &mut World) -> Checked {
    let dir = world.dirs[world.rng.usize(..world.dirs.len())].clone();
    let new = dir_path(world.rng.usize(..MAX_DIRS));
    let roles = [Role::ReadWrite, Role::Retiring, Role::Draining, Role::ReadOnly];
    let role = roles[world.rng.usize(..roles.len())];
    world.snapshot = None;
    let (what, outcome) = match world.rng.u32(..3) {
        0 => (format!("add {new:?}"), world.any_store().add_directory(&DirectoryOptions::new(new))),
        1 => (format!("remove {dir:?}"), remove_directory(world, &dir)?),
        _ => (format!("{dir:?} becomes {role}"), world.any_store().set_role(dir, role)),
    };
    world.note(format!("  {what}: {}", describe(&outcome)));
    world.update_dirs()?;
    if outcome.is_ok() && world.past_faults.is_empty() {
        check_restart_undoes_nothing(world)?;
    }
    match outcome {
        // The directory is a duplicate, the only one, or still in use.
        Err(error) if error.kind() == ErrorKind::Invalid => Ok(()),
        outcome => Ok(outcome?),
    }
}

/// Returns the outcome of the removal. If it has abandoned segments, repairs the store.
fn remove_directory(world: &mut World, dir: &Path) -> Checked<Result<(), Error>> {
    if world.is_overlapping && world.may_fail() {
        // The repair would close the store in the middle of the other operation.
        return Ok(Ok(()));
    }
    let before = world.owner().segments()?;
    let earlier = lost_parts(world)?;
    let outcome = world.any_store().remove_directory(dir);
    let disks = world.owner().disks()?;
    if disks.iter().any(|disk| disk.path == dir) {
        // The segments of a disk that has hung are rescued, even if it answers again meanwhile.
        let has_target = disks.iter().any(|disk| disk.path != dir && disk.role == Role::ReadWrite);
        let is_full = outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::Full);
        let has_hung = world.has(Fault::FrozenDisk) && world.was_delayed(dir);
        let is_explained = is_full && !has_target && has_hung;
        return Ok(if is_explained { Ok(()) } else { outcome });
    }
    let after = world.owner().segments()?;
    let start = world.owner().watermarks()?.start;
    let mut lost: Vec<_> = before.iter().map(|old| old.base..old.base + old.len_bytes).collect();
    // A store that was opened without the directory does not list its segments.
    let len = world.options.segment_size;
    for gap in &world.owner().recovery().offline {
        let bases = (gap.start.get()..gap.end.get()).step_by(len as usize).map(Position::new);
        lost.extend(bases.map(|base| base..base + len));
    }
    lost.retain(|old| old.start >= start && after.iter().all(|new| new.base != old.start));
    let mut abandoned = lost_parts(world)?;
    abandoned.retain(|part| before.iter().all(|old| *part != (old.base..old.base + len)));
    lost.extend(abandoned.into_iter().filter(|part| !earlier.contains(part)));
    if lost.is_empty() {
        return Ok(outcome);
    }
    ensure!(Guarantee::Survival, world.may_fail(), "removing a healthy disk has lost {lost:?}");
    if let Err(error) = &outcome {
        world.check_error_has_cause(error)?;
    }
    world.unsaved = u64::MAX;
    for range in lost {
        world.lose(range.start.get()..range.end.get());
    }
    world.end_faults();
    world.close()?;
    world.checkpoint = None;
    world.model.allow_older_journal();
    repair_and_open(world, &world.options.clone())?;
    Ok(Ok(()))
}

/// Restarts a program that gives an outdated list of directories, on a copy of the disks.
fn check_restart_undoes_nothing(world: &mut World) -> Checked {
    let roles = |store: &Store| -> Checked<Vec<_>> {
        Ok(store.disks()?.into_iter().map(|disk| (disk.path, disk.role)).collect())
    };
    let mut options = world.options.clone();
    let saved = roles(&world.open_on(&world.healthy_disk(), options.clone().read_only(true))?)?;
    let first = world.first_options.as_ref().map_or(&[][..], |first| &first.directories);
    for path in (0..MAX_DIRS / 2).map(dir_path) {
        // A role that no program gave before may open a retiring directory again.
        let is_repeated = first.iter().any(|given| given.path == path);
        if is_repeated || !saved.contains(&(path.clone(), Role::Retiring)) {
            options = options.directory(DirectoryOptions::new(path).role(Role::ReadWrite));
        }
    }
    let Some(restarted) = world.restart_on_copy(options)? else { return Ok(()) };
    let found = roles(&restarted)?;
    ensure!(Liveness, found == saved, "a restart has changed {saved:?} to {found:?}");
    Ok(())
}

/// Starts a client, closes one, or closes the owner so that a client takes over.
pub fn change_clients(world: &mut World) -> Checked {
    let count = world.processes.len();
    if count == 1 || (count == 2 && world.rng.bool()) {
        world.note("  a client connects");
        // What it gives now must not come back when it takes over.
        return Ok(world.spawn(giving(&world.options, true))?);
    }
    if count == 3 {
        return world.close_process(2).map(drop);
    }
    world.processes[1].disk.switch_to(Arc::clone(&world.mem) as _);
    world.close_process(0)?;
    take_over(world)
}

/// Kills the owner and all clients but one, which takes over.
pub fn kill_owner(world: &mut World) -> Checked {
    world.processes.truncate(2);
    world.detach_disks(false);
    let client = &world.processes[1].disk;
    client.switch_to(Arc::clone(&world.mem) as _);
    client.set_scheduler(&world.scheduler);
    if world.rng.u32(..4) == 0 {
        // The disks disappear together with the owner.
        client.set_conditions(Conditions { failing: vec!["/".into()], ..Conditions::default() });
    }
    world.processes.remove(0);
    take_over(world)
}

/// Waits until the only process that is left has become the owner. If it cannot, checks its answers
/// and starts another one.
fn take_over(world: &mut World) -> Checked {
    let outcome = world.owner().scan_state("", None, 1);
    world.note(format!("  a client takes over: {}", describe(&outcome)));
    world.past_faults.clone_from(&world.faults);
    if outcome.is_ok() {
        return world.check_opened();
    }
    check_answers_without_owner(world)?;
    world.crash(false);
    world.open()
}

fn check_answers_without_owner(world: &World) -> Checked {
    let store = world.owner();
    let model = &world.model;
    if let Ok(watermarks) = store.watermarks() {
        let is_true = watermarks.appended.get() >= model.durable;
        ensure!(Answers, is_true, "a client without an owner reports {watermarks:?}");
    }
    for (index, &(topic, queue)) in model.queues.iter().enumerate() {
        if let Ok(bounds) = store.bounds(topic, queue) {
            let is_true = bounds.unwrap_or_default().max.get() >= model.least_end(index);
            ensure!(Answers, is_true, "a client without an owner reports {bounds:?}");
        }
    }
    let has_messages = model.messages.iter().any(|sent| sent.place(model.start).is_some());
    let is_empty = store.queues().is_ok_and(|queues| queues.is_empty())
        || store.segments().is_ok_and(|segments| segments.is_empty());
    ensure!(Answers, !(has_messages && is_empty), "a client without an owner reports no messages");
    Ok(())
}

impl Backup {
    fn new(world: &World) -> Self {
        let disk = Arc::new(MemDisk::with_limits(world.mem.limits()));
        Self { disk, next: Vec::new(), is_complete: false, has_failed: false, is_forgotten: false }
    }

    fn open(&self, world: &World, read_only: bool) -> Result<Store, Error> {
        Self::open_on(self.disk.clone(), world, read_only)
    }

    /// Returns the contents of the finished segments that lack no messages.
    fn finished_files(&self, world: &World) -> Result<Vec<(PathBuf, Vec<u8>)>, Error> {
        let mut finished = Vec::new();
        if !self.is_complete {
            return Ok(finished);
        }
        let store = self.open(world, true)?;
        let losses = store.losses()?;
        for segment in store.segments()?.into_iter().rev().skip(1) {
            let end = segment.base + segment.len_bytes;
            let mut lost = losses.iter().map(|loss| &loss.positions);
            if lost.all(|lost| lost.end <= segment.base || end <= lost.start) {
                finished.extend(self.disk.read(&segment.path)?.map(|bytes| (segment.path, bytes)));
            }
        }
        Ok(finished)
    }

    fn open_on(disk: Arc<dyn Disk>, world: &World, read_only: bool) -> Result<Store, Error> {
        let options = giving(&world.options, true).shared(false).deliver(false).max_maps(1024);
        let options = options.redundancy(Redundancy::None);
        let clock = Arc::clone(&world.clock);
        Store::open_on(disk, clock, BACKUP_ROOT, options.read_only(read_only))
    }
}

fn copy(source: &Store, target: &Store) -> Result<(), Error> {
    let mut copy = StoreCopy::new(source, target)?;
    while copy.step()?.is_some() {}
    Ok(())
}

/// Creates or updates the backup, in half of the cases while other operations run.
pub fn back_up_while_busy(world: &mut World) -> Checked {
    if world.rng.bool() {
        return back_up(world);
    }
    let before = read_files(world)?;
    let mut states = vec![before.state.clone()];
    let mut other = |world: &mut World| {
        overlap::any_operation(world)?;
        states.push(read_files(world)?.state);
        Ok(())
    };
    update_backup(world, Some(&mut other))?;
    let copied = read_backup(world)?;
    let after = read_files(world)?;
    for (number, state) in before.messages.iter().enumerate() {
        let copy = copied.messages[number];
        let is_kept = matches!(state, State::Stored(_)) && *state == after.messages[number];
        // The owner may have hidden it, and ended before it could save that.
        let has_expired = world.model.messages[number].may_be_hidden;
        let is_copied = matches!(copy, State::Stored(_)) || has_expired;
        ensure!(Guarantee::Backup, is_copied || !is_kept, "the backup lacks message {number}");
    }
    // With redundancy, a flush puts a change into the log that a frozen root has not saved yet.
    let is_logged = world.model.heals
        && world.was_delayed(&world.root)
        && world.model.all_states.contains(&copied.state);
    let is_moment = states.contains(&copied.state) || is_logged;
    ensure!(Guarantee::Backup, is_moment, "the backup has a state that the store never had");
    back_up(world)
}

/// Creates or updates the backup, and compares it with the store.
pub fn back_up(world: &mut World) -> Checked {
    update_backup(world, None)?;
    let original = read_files(world)?;
    let copied = read_backup(world)?;
    check_copy(world, &original, &copied)?;
    check_bytes(world, &original, &copied)?;
    let disk = Arc::new(world.backup.as_ref().expect("a backup was made").disk.kill());
    let open = || Backup { disk, ..Backup::new(world) }.open(world, false);
    match check_queue_ends(world, &original, &copied, open) {
        Err(Stop::Violated(Offsets, _)) if has_unreadable_floors(world)? => {
            return Err(Stop::KnownFault("full-root-has-offsets-once"));
        }
        outcome => outcome?,
    }
    let mut next = Vec::new();
    for (queue, &(topic, _)) in world.model.queues.iter().enumerate() {
        let may_begin_again = copy_may_forget(world, &original, topic);
        next.push(if may_begin_again { 0 } else { world.model.next_offset(queue) });
    }
    let backup = world.backup.as_mut().expect("a backup was made");
    backup.next = next;
    backup.is_complete = true;
    Ok(())
}

/// Returns true if the offset floors have a bad sector, and a full root has no copy of them.
fn has_unreadable_floors(world: &World) -> Checked<bool> {
    let floors = world.root.join(".spanlog/floors");
    let is_bad = world.conditions.bad_sector.as_ref().is_some_and(|(path, _)| *path == floors);
    let has_copy = world.mem.stat(&floors.with_file_name("floors-copy"))?.is_some();
    Ok(is_bad && !has_copy && world.may_be_full())
}

fn read_start(world: &World) -> Checked<Position> {
    let reader = world.open_on(&world.healthy_disk(), world.options.clone().read_only(true))?;
    Ok(reader.watermarks()?.start)
}

/// Copies the store in a process that reads it. `other` runs in between. Now and then, the power of
/// the backup fails during a first attempt.
fn update_backup(world: &mut World, other: Option<Other<'_>>) -> Checked {
    // Without one of the disks, the copy ends where the mirrors do.
    if world.may_drop_unflushed() && !world.is_overlapping {
        world.owner().flush()?;
    }
    let mut backup = world.backup.take().unwrap_or_else(|| Backup::new(world));
    let finished = backup.finished_files(world)?;
    backup.is_complete = false;
    if world.rng.u32(..4) == 0 {
        interrupt_update(world, &mut backup);
    }
    let target = Guarantee::Backup.require("open the backup", backup.open(world, false))?;
    let source_disk = world.new_disk();
    source_disk.set_has_writer();
    let opening = world.opening(&source_disk, world.options.clone().read_only(true));
    let copied = overlap::interrupting(world, Path::new("/"), other, || copy(&opening()?, &target));
    let awaits_sector = backup.has_failed && lists_bad_sector_as_lost(world, &target)?;
    backup.has_failed |= !matches!(copied, Ok(Ok(())));
    // Without a common record, such a source looks like a snapshot that has continued differently.
    if let Ok(Err(error)) = &copied
        && error.kind() == ErrorKind::Invalid
        && backup.is_forgotten
        && target.watermarks()?.appended <= read_start(world)?
    {
        target.close()?;
        return update_backup(world, None);
    }
    backup.is_forgotten &= !matches!(copied, Ok(Ok(()))) || world.may_fail() || world.may_be_full();
    Guarantee::Backup.require("close the backup", target.close())?;
    let disk = Arc::clone(&world.backup.insert(backup).disk);
    copied??;
    // The second file never exists. An attempt to remove it shows whether the disk is frozen.
    let allowed = [".spanlog/backed-up", ".spanlog-check"];
    let notes: u64 =
        allowed.map(|name| source_disk.changes_of(&world.root.join(name))).iter().sum();
    let locks = source_disk.count(Operation::Lock);
    ensure!(Looking, source_disk.changes() == notes + locks, "a backup changed its source");
    for (path, bytes) in finished {
        let is_right = disk.read(&path)?.is_some_and(|new| is_unchanged(world, &bytes, &new));
        ensure!(Guarantee::Backup, is_right, "an update has changed {path:?}");
    }
    if awaits_sector {
        // An earlier update has reported these records. They are due once they can be read.
        let bad_sector = world.conditions.bad_sector.take();
        let outcome = update_backup(world, None);
        world.conditions.bad_sector = bad_sector;
        return outcome;
    }
    Ok(())
}

/// Returns true if two files of a segment differ at most in records of topics that may have been
/// forgotten, in whose place the `new` one has a filler.
fn is_unchanged(world: &World, mut old: &[u8], mut new: &[u8]) -> bool {
    while old != new {
        let Ok(before) = MessageView::parse(old) else { return false };
        let Ok(after) = MessageView::parse(new) else { return false };
        let is_erased = may_forget(world)
            && world.model.deleted_topics.contains(before.topic())
            && after.topic() == "SPANLOG_DAMAGED"
            && after.size() == before.size();
        if before.bytes() != after.bytes() && !is_erased {
            return false;
        }
        old = &old[before.bytes().len()..];
        new = &new[after.bytes().len()..];
    }
    true
}

/// Returns true if the backup admits that it lacks records of a page that is still unreadable.
fn lists_bad_sector_as_lost(world: &World, backup: &Store) -> Checked<bool> {
    let Some((path, at)) = &world.conditions.bad_sector else { return Ok(false) };
    let base = path.file_stem().and_then(|name| name.to_str()?.parse::<u64>().ok());
    let is_in_log = world.dirs.iter().any(|dir| path.starts_with(dir));
    let Some(base) = base.filter(|_| is_in_log) else { return Ok(false) };
    let page = Position::new(base + at / 4096 * 4096);
    let losses = backup.losses()?;
    Ok(losses.iter().any(|loss| loss.positions.start < page + 4096 && page < loss.positions.end))
}

fn interrupt_update(world: &mut World, backup: &mut Backup) {
    let disk = FaultDisk::new(backup.disk.clone());
    let Ok(target) = Backup::open_on(Arc::new(disk.clone()), world, false) else { return };
    disk.fail_from(world.rng.u64(1..150));
    let source = world.open_on(&world.healthy_disk(), world.options.clone().read_only(true));
    let outcome = source.and_then(|source| copy(&source, &target));
    world.note(format!("  the power of the backup fails: {}", describe(&outcome)));
    backup.disk = Arc::new(backup.disk.crash(&mut || world.rng.bool()));
}

/// Checks that the backup ends where the store does, and has its messages byte for byte.
fn check_bytes(world: &World, original: &View, copied: &View) -> Checked {
    ensure!(Guarantee::Backup, original.end == copied.end, "the backup ends at {}", copied.end);
    let store = world.open_on(&world.healthy_disk(), world.options.clone().read_only(true))?;
    let backup = world.backup.as_ref().expect("a backup was made").open(world, true)?;
    for state in &original.messages {
        let State::Stored(place) = state else { continue };
        let position = Position::new(place.position);
        let Ok(record) = store.get(position) else { continue };
        let is_equal = backup.read_log(position, record.len()).is_ok_and(|copy| *copy == *record);
        ensure!(Guarantee::Backup, is_equal, "the backup has other bytes at {position}");
    }
    Ok(())
}

fn read_files(world: &World) -> Checked<View> {
    let reader = world.open_on(&world.healthy_disk(), world.options.clone().read_only(true))?;
    View::of(&reader, &world.model)
}

/// Reads and verifies the backup.
fn read_backup(world: &World) -> Checked<View> {
    let backup = world.backup.as_ref().expect("a backup was made");
    let read = backup.open(world, true).map_err(Stop::from);
    let copied = read.and_then(|target| View::of(&target, &world.model));
    let copied = Guarantee::Backup.require("read the backup", copied)?;
    let verification =
        verify(&FaultDisk::new(backup.disk.clone()), &world.clock, Path::new(BACKUP_ROOT), None)?;
    let findings = verification.findings();
    ensure!(Guarantee::Backup, verification.is_sound(), "the backup is damaged: {findings:?}");
    Ok(copied)
}

/// Checks that a copy has everything of its original. It may also have messages whose segments
/// have expired.
fn check_copy(world: &World, original: &View, copied: &View) -> Checked {
    for (number, message) in world.model.messages.iter().enumerate() {
        let pair = (original.messages[number], copied.messages[number]);
        let is_same = match pair {
            (State::Stored(stored), State::Stored(copy)) => stored.offset == copy.offset,
            (State::Absent, State::Stored(_)) => message.may_expire,
            // The model does not know its place in the copy.
            (_, State::Absent) if original.hidden.contains(&number) => true,
            // A read-only store learns of expiry from a file, which a fault can keep back.
            (State::Stored(stored), State::Absent) if message.may_be_hidden => {
                let (topic, queue) = world.model.queues[message.queue];
                let owner = world.processes.first();
                let bounds = owner.and_then(|owner| owner.store.bounds(topic, queue).ok()?);
                bounds.is_some_and(|bounds| stored.offset < bounds.min.get())
            }
            (state, copy) => state == copy,
        };
        let is_right = is_same || message.is_abandoned;
        // On a failing disk, the file for read-only stores may differ from the journal.
        if original.hidden.contains(&number)
            && !world.may_be_full()
            && !world.model.has_lost_records
        {
            let is_shown = matches!(pair.1, State::Stored(_)) && !copied.hidden.contains(&number);
            let is_right = !is_shown || message.is_abandoned;
            ensure!(Guarantee::Backup, is_right, "the copy returns the expired message {number}");
        }
        let guarantee =
            if message.kind == Kind::Plain { Guarantee::Backup } else { Guarantee::Parked };
        ensure!(guarantee, is_right, "message {number} and its copy are {pair:?}");
    }
    ensure!(Guarantee::Backup, original.state == copied.state, "a copy has another state");
    Ok(())
}

/// Checks that no queue of a copy continues below the end of its original. Bounds do not show the
/// offsets that are only reserved, so this appends to a copy of that copy, which `open` returns.
fn check_queue_ends(
    world: &World,
    original: &View,
    copied: &View,
    open: impl FnOnce() -> Result<Store, Error>,
) -> Checked {
    let mut shorter: Vec<_> = (0..original.bounds.len()).collect();
    shorter.retain(|&at| copied.bounds[at].max < original.bounds[at].max);
    shorter.retain(|&at| !copy_may_forget(world, original, world.model.queues[at].0));
    if shorter.is_empty() {
        return Ok(());
    }
    let store = Offsets.require("open a copy", open())?;
    for at in shorter {
        let (topic, queue) = world.model.queues[at];
        let appended = store.append(&Message::new(topic, queue, b"next"));
        let next = Offsets.require("append to a copy", appended)?.queue_offset;
        let end = original.bounds[at].max;
        ensure!(
            Offsets,
            next >= end,
            "{topic}/{queue} of a copy continues at {next}, before {end}"
        );
    }
    Ok(())
}

/// Erases the store, and copies the backup into a new one.
pub fn restore(world: &mut World) -> Checked {
    if !world.backup.as_ref().is_some_and(|backup| backup.is_complete) {
        back_up(world)?;
    }
    let backup = world.backup.take().expect("a backup was made");
    let source = Guarantee::Backup.require("open the backup", backup.open(world, true))?;
    world.crash(false);
    if let Err(error) = copy_into_new_store(world, &source) {
        world.note(format!("  {error}"));
        let has_cause = world.faults.iter().any(|fault| !fault.is_of_clock());
        ensure!(Guarantee::Backup, has_cause, "cannot restore: {error}");
        world.end_faults();
        Liveness.require("restore without faults", copy_into_new_store(world, &source))?;
    }
    let reader = world.open_on(&world.healthy_disk(), world.options.clone().read_only(true));
    let restored = reader.map_err(Stop::from).and_then(|store| View::of(&store, &world.model));
    let restored = Guarantee::Backup.require("read the restored store", restored)?;
    let segments = source.segments()?;
    let mut original = View::of(&source, &world.model)?;
    // A target that is short of space applies its retention to make room for the rest.
    for (state, message) in original.messages.iter_mut().zip(&world.model.messages) {
        let is_deleted = matches!(*state, State::Stored(place) if place.position < restored.start);
        if is_deleted && message.may_expire && world.may_be_full() {
            *state = State::Absent;
        }
    }
    check_copy(world, &original, &restored)?;
    let open = || {
        let copy = world.mem.kill();
        world.heal(&copy);
        world.open_on(&FaultDisk::new(Arc::new(copy)), world.options.clone().shared(false))
    };
    check_queue_ends(world, &original, &restored, open)?;
    world.model.adopt(&restored, &backup.next);
    // No read shows whether a message that has expired with its topic is in a gap of the backup.
    for &number in &restored.hidden {
        let message = &mut world.model.messages[number];
        let Some(place) = message.place(0) else { continue };
        let base = place.position - place.position % world.options.segment_size;
        if segments.iter().all(|segment| segment.base.get() != base) {
            message.allow(State::Absent);
            message.has_met_loss = true;
        }
    }
    world.checkpoint = None;
    world.snapshot = None;
    world.open()
}

fn copy_into_new_store(world: &mut World, source: &Store) -> Result<(), Error> {
    for dir in (0..MAX_DIRS).map(dir_path).chain([world.root.clone()]) {
        world.erase(&dir);
    }
    if world.dirs.len() == 1 {
        world.options.redundancy = Redundancy::None;
    }
    world.first_options = Some(world.options_with_dirs());
    let disk = world.new_disk();
    let target = world.open_on(&disk, world.options_with_dirs().shared(false).deliver(false))?;
    copy(source, &target)?;
    target.close()
}

/// Verifies a store, and checks that this changes nothing. Without `options`, the store finds its
/// directories itself.
pub fn verify(
    disk: &FaultDisk,
    clock: &Arc<Clock>,
    root: &Path,
    options: Option<&Options>,
) -> Checked<Verification> {
    let changes = disk.changes();
    let default = Options::new();
    let options = options.unwrap_or(&default);
    let mut verification =
        Verification::on(Arc::new(disk.clone()), Arc::clone(clock), root, options)?;
    verification.run()?;
    ensure!(Looking, disk.changes() == changes, "a verification changed a file");
    Ok(verification)
}

/// Checks that no fault of a running store has damaged its files.
pub fn verify_while_open(world: &mut World) -> Checked {
    verify_beside(world, None)
}

/// Likewise, in half of the cases while other operations run.
pub fn verify_while_busy(world: &mut World) -> Checked {
    if world.rng.bool() {
        return verify_while_open(world);
    }
    verify_beside(world, Some(&mut overlap::any_operation))
}

fn verify_beside(world: &mut World, other: Option<Other<'_>>) -> Checked {
    let disk = world.new_disk();
    let root = world.root.clone();
    let options = world.options.clone();
    let clock = Arc::clone(&world.clock);
    let work = || verify(&disk, &clock, &root, Some(&options));
    let may_shorten = other.is_some() && world.mem.limits().queue_weight > 1;
    let verification = match overlap::interrupting(world, Path::new("/"), other, work)? {
        // The error asks for this.
        Err(Stop::Failed(error)) if may_shorten && error.kind() == ErrorKind::Locked => {
            return verify_while_open(world);
        }
        outcome => outcome?,
    };
    let faults = [
        Fault::FailingCall,
        Fault::FailingDisk,
        Fault::DeadDisk,
        Fault::BadSector,
        Fault::UnmountedDisk,
    ];
    let is_unreadable = faults.into_iter().any(|fault| world.has(fault));
    if is_unreadable { Ok(()) } else { check_sound(world, &verification) }
}

/// Checks that a verification has found no damage.
pub fn check_sound(world: &World, verification: &Verification) -> Checked {
    if verification.is_sound() {
        return Ok(());
    }
    let findings = verification.findings();
    let mut damage = findings.iter().filter(|finding| finding.is_damage);
    if world.model.has_lost_unsaved && damage.all(|found| found.kind == FindingKind::IndexEntry) {
        return Err(Stop::KnownFault("crash-and-lost-segment-reuse-offsets"));
    }
    Err(Stop::Violated(Damage, format!("unexpected damage: {findings:?}")))
}

/// Returns the segments and the prefixes that the registry has abandoned.
fn lost_parts(world: &World) -> Checked<Vec<std::ops::Range<Position>>> {
    let mut parts = Vec::new();
    if !world.may_fail() {
        return Ok(parts);
    }
    let registry = world.mem.read(&world.root.join(".spanlog/store"))?.unwrap_or_default();
    for line in String::from_utf8_lossy(&registry).lines() {
        let ["lost", start, end] = line.split(' ').collect::<Vec<_>>()[..] else { continue };
        let [start, end] = [start, end].map(|text| text.parse::<u64>().expect("it is a position"));
        let len = world.options.segment_size;
        for base in (start..end).step_by(len as usize) {
            parts.push(Position::new(base)..Position::new(end.min(base + len)));
        }
    }
    Ok(parts)
}

/// Repairs a store that has no damage, which must lose nothing.
pub fn stop_and_repair(world: &mut World) -> Checked {
    if world.rng.bool() {
        world.close()?;
    } else {
        world.crash(false);
    }
    world.checkpoint = None;
    // That is damage, which a repair removes.
    world.conditions.bad_sector = None;
    let disk = world.new_disk();
    let verified = verify(&disk, &world.clock, &world.root, Some(&world.options));
    match verified.and_then(|verification| Ok(RepairPlan::of(&verification)?.apply()?)) {
        Err(Stop::Failed(error)) => world.note(format!("  {error}")),
        outcome => outcome.map(drop)?,
    }
    world.open()
}

/// Does what `spanlog repair --apply` does, and returns the last verification.
pub fn repair(world: &mut World, options: &Options) -> Checked<Verification> {
    repair_on(world, &world.healthy_disk(), options)
}

/// Like [`repair`], on a disk that may have faults.
pub fn repair_on(world: &mut World, disk: &FaultDisk, options: &Options) -> Checked<Verification> {
    for _ in 0..RepairPlan::MAX_ROUNDS {
        let verification = verify(disk, &world.clock, &world.root, Some(options))?;
        let plan = RepairPlan::of(&verification)?;
        if plan.is_empty() {
            return Ok(verification);
        }
        world.note(format!("  repair: {:?}", plan.actions()));
        plan.apply()?;
    }
    verify(disk, &world.clock, &world.root, Some(options))
}
