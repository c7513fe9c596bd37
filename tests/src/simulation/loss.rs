//! The life cycle of a lost disk: it is abandoned while the store runs, consumers learn what they
//! miss, and the backup restores it, despite crashes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use spanlog::config::{DirectoryOptions, Redundancy, Role};
use spanlog::embedding::Task;
use spanlog::internal::disk::Disk;
use spanlog::report::{Loss, LostMessages};
use spanlog::{CursorOptions, QueueOffset, Store};

use super::Guarantee::{AnyDisk, Backup, Damage, Jobs, Liveness};
use super::guarantees::{Checked, ensure};
use super::maintenance::{BACKUP_ROOT, back_up, check_sound, verify};
use super::model::{JOBS, State};
use super::overlap::Other;
use super::redundancy::protected_end;
use super::view::{LIMITS, View};
use super::world::World;
use super::{healing, operations, overlap};
use crate::fault_disk::Conditions;
use crate::small_store::files;

/// A cursor that exists only during the operation.
pub const AUDITOR: &str = "auditor";

/// The topic of the changes of cursors and state.
const JOURNAL_TOPIC: &str = "rmq_sys_journal";

/// Messages by the number of their queue in the model, and by offset.
type Messages = BTreeSet<(usize, u64)>;

/// The first offset of each queue, by topic and number.
type Starts = BTreeMap<(String, u32), QueueOffset>;

/// Destroys the disk of a directory, abandons it, replaces it, and restores its messages.
pub fn lose_and_restore(world: &mut World) -> Checked {
    world.end_faults();
    world.close()?;
    world.open()?;
    if world.dirs.len() == 1 || !world.owner().losses()?.is_empty() {
        return Ok(());
    }
    for dir in world.dirs.clone() {
        world.owner().set_role(dir, Role::ReadWrite)?;
    }
    // Closing appends the changes that have waited for a writable directory.
    world.close()?;
    world.open()?;
    Backup.require("back up", back_up(world))?;
    let Some(backup) = &world.backup else { return Ok(()) };
    for (path, _) in files(backup.disk.as_ref(), Path::new(BACKUP_ROOT)) {
        world.mem.write(&path, &backup.disk.read(&path)?.expect("the file was listed"));
    }
    let outcome = Liveness.require("lose and restore a disk", run(world));
    world.mem.lose(Path::new(BACKUP_ROOT));
    outcome
}

fn run(world: &mut World) -> Checked {
    let before = readable(world, world.owner())?;
    let starts = queue_starts(world.owner())?;
    world.held.clear();
    world.snapshot = None;
    world.checkpoint = None;
    if world.rng.u32(..3) == 0 {
        healing::damage_and_heal(world)?;
        return check_healed(world, &before);
    }
    let is_protected = protected_end(world)? == world.owner().watermarks()?.appended.get();
    let is_exact = abandon(world)?;
    let left = readable(world, world.owner())?;
    let lost: Messages = before.difference(&left).copied().collect();
    ensure!(AnyDisk, lost.is_empty() || !is_protected, "a protected store has lost {lost:?}");
    check_report(world, &lost)?;
    let (delivered, missed) = audit(world)?;
    let is_job = |&(queue, _): &(usize, u64)| world.model.queues[queue].0 == JOBS;
    let lost: Messages = lost.into_iter().filter(is_job).collect();
    let is_told = lost.is_subset(&missed) && missed.is_disjoint(&delivered);
    ensure!(Jobs, is_told, "{lost:?} are lost, but a cursor has missed {missed:?}");
    restore(world, &starts, is_exact)?;
    let (mut delivered, _) = audit(world)?;
    world.update_deadlines();
    // The cursor has no dead letters, so it drops the jobs whose time to live has ended.
    let late = world.model.messages.iter().filter(|sent| sent.was_late);
    delivered.extend(late.filter_map(|sent| Some((sent.queue, sent.place(0)?.offset))));
    ensure!(Jobs, lost.is_subset(&delivered), "{lost:?} were restored, {delivered:?} delivered");
    world.owner().delete_cursor(JOBS, AUDITOR)?;
    check_healed(world, &before)
}

/// Checks that the store has all messages that it had `before`, and no damage.
fn check_healed(world: &mut World, before: &Messages) -> Checked {
    if world.options.redundancy != Redundancy::None {
        // If a flush has met the bad sector, this completes the copy of its segment.
        world.owner().run(Task::Probe)?;
    }
    let after = readable(world, world.owner())?;
    ensure!(Backup, before.is_subset(&after), "{before:?} became {after:?} after a restore");
    world.close()?;
    let verification = verify(&world.healthy_disk(), &world.clock, &world.root, None)?;
    check_sound(world, &verification)?;
    world.open()
}

/// Erases a directory before or after the store is opened, and replaces it while the store runs.
/// Returns false if the queues could not tell which offsets had their messages there.
fn abandon(world: &mut World) -> Checked<bool> {
    let dir = world.dirs[world.rng.usize(..world.dirs.len())].clone();
    let is_running = world.rng.bool();
    world.note(format!("  {} is lost, while the store runs: {is_running}", dir.display()));
    let end = world.owner().watermarks()?.appended.get();
    let heals_first = world.rng.u32(..3) == 0;
    world.close()?;
    if !is_running {
        world.erase(&dir);
    }
    if !heals_first && world.rng.clone().bool() {
        // The log then cannot continue before the directory is abandoned.
        world.mem.lose(&world.root.join("checkpoint"));
    }
    world.spawn(world.options.clone().allow_offline(true))?;
    if is_running {
        world.erase(&dir);
    }
    if heals_first {
        healing::heal_offline(world, &dir, end)?;
    }
    if world.options.shared {
        world.spawn(world.options.clone().allow_offline(true))?;
    }
    let store = &world.processes.last().expect("spawned above").store;
    let inspection = store.inspect()?;
    let is_indexed = inspection.refused.is_none()
        && inspection.backfill_bytes == 0
        && !world.owner().recovery().rebuilt_queues;
    store.remove_directory(&dir)?;
    // An opening asks the queues again about a range without messages.
    let is_exact = is_indexed && store.losses()?.iter().all(|loss| loss.messages > 0);
    store.add_directory(&DirectoryOptions::new(&dir))?;
    world.processes.truncate(1);
    Ok(is_exact)
}

/// Restores the store. The first attempts may end in a crash. `starts` are those before the loss.
fn restore(world: &mut World, starts: &Starts, is_exact: bool) -> Checked {
    healing::crash_in_restores(world, &|_| {})?;
    let store = world.owner().clone();
    let reader = open_rebuilding_reader(world)?;
    let other: Option<Other<'_>> = if world.rng.bool() { Some(&mut append_and_run) } else { None };
    let work = || store.restore(BACKUP_ROOT);
    let restored = overlap::interrupting(world, Path::new(BACKUP_ROOT), other, work)??;
    reader.refresh()?;
    let expected = readable(world, &store)?;
    let found = readable(world, &reader)?;
    ensure!(Backup, expected.is_subset(&found), "a reader has only {found:?} of {expected:?}");
    // The caller checks that every message is back.
    let is_deleted =
        |loss: &Loss| loss.messages > 0 && loss.queues.iter().all(|row| were_deleted(starts, row));
    let is_unused = world.model.has_unused_offsets() || restored.missing.iter().all(is_deleted);
    if !restored.missing.is_empty() && is_unused && !is_exact {
        world.excuse("restore-misses-unused-offsets");
        return Ok(());
    }
    let is_complete = restored.missing.is_empty();
    ensure!(Backup, is_complete, "a complete backup results in {restored:?}");
    Ok(())
}

/// Opens a read-only store that cannot read the offset table. Its queues lack the lost messages.
fn open_rebuilding_reader(world: &World) -> Checked<Store> {
    let disk = world.healthy_disk();
    let bad_sector = Some((world.root.join(".spanlog/queues"), 0));
    disk.set_conditions(Conditions { bad_sector, ..Conditions::default() });
    let options = world.options.clone().read_only(true).shared(false).max_maps(1024);
    let reader = world.open_on(&disk, options)?;
    disk.set_conditions(Conditions::default());
    Ok(reader)
}

/// Returns true if retention has deleted the messages at all offsets of `row`.
fn were_deleted(starts: &Starts, row: &LostMessages) -> bool {
    starts.get(&(row.topic.clone(), row.queue)).is_some_and(|start| row.offsets.end <= *start)
}

fn queue_starts(store: &Store) -> Checked<Starts> {
    let mut starts = Starts::new();
    for queue in store.inspect()?.queues {
        starts.insert((queue.topic, queue.queue), queue.bounds.min);
    }
    // The report omits this queue.
    let journal = store.bounds(JOURNAL_TOPIC, 0)?.unwrap_or_default();
    starts.insert((JOURNAL_TOPIC.to_owned(), 0), journal.min);
    Ok(starts)
}

fn append_and_run(world: &mut World) -> Checked {
    operations::append_unchecked(world)?;
    let task = [Task::Flush, Task::Index, Task::Checkpoint, Task::Probe][world.rng.usize(..4)];
    world.owner().run(task)?;
    Ok(())
}

fn readable(world: &World, store: &Store) -> Checked<Messages> {
    let mut messages = Messages::new();
    let view = View::of(store, &world.model.with_unknown_parked())?;
    for (sent, state) in world.model.messages.iter().zip(view.messages) {
        if let State::Stored(place) = state {
            messages.insert((sent.queue, place.offset));
        }
    }
    Ok(messages)
}

/// Checks that the reports name the `lost` messages.
fn check_report(world: &World, lost: &Messages) -> Checked {
    let losses = world.owner().losses()?;
    for &(index, offset) in lost {
        let mut named = losses.iter().flat_map(|loss| &loss.queues);
        let is_named = named.any(|row| {
            (row.topic.as_str(), row.queue) == world.model.queues[index]
                && (row.offsets.start.get()..row.offsets.end.get()).contains(&offset)
        });
        ensure!(Damage, is_named, "offset {offset} of queue {index} is not among {losses:?}");
    }
    Ok(())
}

/// Acknowledges all jobs with a cursor of its own. Returns the delivered and the missed ones.
fn audit(world: &World) -> Checked<(Messages, Messages)> {
    let cursor = world.owner().cursor(JOBS, AUDITOR, CursorOptions::new())?;
    let index = |queue| world.model.queues.iter().position(|&name| name == (JOBS, queue));
    let index = |queue| index(queue).expect("the model has all queues");
    let mut delivered = Messages::new();
    let mut missed = Messages::new();
    loop {
        let delivery = cursor.poll(LIMITS, Duration::ZERO)?;
        for job in &delivery {
            delivered.insert((index(job.queue()), job.queue_offset().get()));
            cursor.ack(job.lease())?;
        }
        for range in delivery.missed() {
            for offset in range.offsets.start.get()..range.offsets.end.get() {
                let is_new = missed.insert((index(range.queue), offset));
                ensure!(Jobs, is_new, "a cursor misses {range:?} twice");
            }
        }
        if delivery.is_empty() && delivery.missed().is_empty() {
            cursor.close()?;
            return Ok((delivered, missed));
        }
    }
}
