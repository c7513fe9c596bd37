//! What programs do with a store. Each operation first tells the model what a failed call may
//! change, and after the call what must have changed.

use std::path::{Path, PathBuf};

use spanlog::config::{Redundancy, Role};
use spanlog::embedding::{Next, Task};
use spanlog::internal::disk::Disk;
use spanlog::read::ReadStatus;
use spanlog::{Durability, Error, ErrorKind, Message, Position, QueueOffset, Receipt, Store};

use super::Guarantee::{Answers, Deletion, FailingDisk, FullDisk, Offsets, Parked, Survival};
use super::guarantees::{Checked, Stop, ensure};
use super::model::{JOBS, KEYS, Kind, Sent, State};
use super::moved::keeping_jobs;
use super::view::{LIMITS, read_state};
use super::world::{HOUR_MS, World};
use super::{
    Fault, administration, deletion, health, ids, jobs, listed, loss, maintenance, moves, policy,
    scrub, space, state, topics,
};

listed! {
    /// An operation. Those up to `Move` leave the store open.
    Operation {
        /// Appends a message or a batch.
        Append,
        /// Appends and waits for the disk.
        AppendDurable,
        /// Appends to a queue with a new name or number.
        NewQueue,
        /// Appends for some seconds while the background tasks run, and asks for the health.
        KeepRunning,
        /// Sends an earlier message again, with its id.
        Repeat,
        /// Reads and looks up everything through a writer's handle, and holds a batch.
        Read,
        /// Flushes the log.
        Flush,
        /// Runs steps of the background tasks.
        Background,
        /// Takes jobs, and acknowledges them, rejects them or moves them to the dead letters.
        Jobs,
        /// Counts, lists and purges jobs, or sends dead letters back.
        Administer,
        /// Appends a delayed message.
        Delay,
        /// Cancels a delayed message.
        Cancel,
        /// Lets time pass and delivers delayed messages.
        Deliver,
        /// Prepares a transaction.
        Prepare,
        /// Commits a transaction or rolls it back.
        Decide,
        /// Updates the state, with conditions or a time to live.
        SetState,
        /// Trims the log.
        Trim,
        /// Lets time pass and runs a round of cleaning.
        Clean,
        /// Appends until a capacity is used up.
        Overflow,
        /// Deletes a topic, and may have it forgotten.
        DeleteTopic,
        /// Gives a topic a retention, and appends to one with a quota.
        LimitTopics,
        /// Changes a saved option.
        Configure,
        /// Adds or removes a directory, or changes its role.
        Directories,
        /// Moves segments between directories.
        Move,
        /// Creates or updates a backup.
        Backup,
        /// Replaces the store by a copy of its backup.
        Restore,
        /// Abandons a lost disk in the running store, and restores its messages from the backup.
        LoseDisk,
        /// Verifies the open store.
        Verify,
        /// Scrubs the open store.
        Scrub,
        /// Stops the store and repairs it.
        Repair,
        /// Closes the store and opens it again.
        Reopen,
        /// Starts or ends a process that shares the store. All others run in a random process.
        Clients,
    }
}

impl Operation {
    /// Returns true if the operation, unless it fails, has already checked the whole store.
    pub(super) fn ends_with_check(self) -> bool {
        matches!(self, Self::Append | Self::AppendDurable | Self::Reopen | Self::Restore)
    }

    /// Returns true if the operation may run in the middle of another one: it leaves the store
    /// open, and is not interrupted itself.
    pub(super) fn may_overlap(self) -> bool {
        self <= Self::Move && self != Self::KeepRunning
    }

    pub(super) fn run(self, world: &mut World) -> Checked {
        match self {
            Self::Append => moves::keeping_retiring(world, |world| append(world, false)),
            Self::AppendDurable => append(world, true),
            Self::NewQueue => append_to_new_queue(world),
            Self::KeepRunning => health::keep_running(world),
            Self::Repeat => ids::repeat(world),
            Self::Read => read(world),
            Self::Flush => flush(world),
            Self::Background => run_tasks(world),
            Self::Jobs => jobs::work(world),
            Self::Administer => administration::administer(world),
            Self::Delay => delay(world),
            Self::Cancel => cancel(world),
            Self::Deliver => wait_and_deliver(world),
            Self::Prepare => prepare(world),
            Self::Decide => decide(world),
            Self::SetState => state::update(world),
            Self::Trim => keeping_jobs(world, trim),
            Self::Clean => keeping_jobs(world, wait_and_clean),
            Self::Overflow => keeping_jobs(world, space::overflow),
            Self::DeleteTopic => deletion::delete(world),
            Self::LimitTopics => keeping_jobs(world, topics::limit),
            Self::Configure => policy::configure(world),
            Self::Directories => maintenance::change_directories(world),
            Self::Move => moves::keeping_retiring(world, moves::move_segments),
            Self::Backup => maintenance::back_up_while_busy(world),
            Self::Restore => maintenance::restore(world),
            Self::LoseDisk => loss::lose_and_restore(world),
            Self::Verify => maintenance::verify_while_busy(world),
            Self::Scrub => scrub::scrub(world),
            Self::Repair => maintenance::stop_and_repair(world),
            Self::Reopen => space::reopen(world),
            Self::Clients => maintenance::change_clients(world),
        }
    }
}

/// Topics that a run may add. Some are prefixes of others, differ only in case, or look like files.
const INVENTED_TOPICS: [&str; 8] =
    [JOBS, "job", "Jobs", "jobs.0", "0", "a|b-c_d", "new.eu.x", "00000000000000000000"];

/// The time in which a store finds out that a disk hangs, and gives up its calls.
const MAX_STALL_MS: i64 = 2000;

/// The same for the root, which gets more time.
const MAX_ROOT_STALL_MS: i64 = 5000;

/// Adds random messages for one queue to the model, and passes them to `call` in a random process.
/// `stored` is their state after the call.
fn send<T>(
    world: &mut World,
    queue: usize,
    count: usize,
    kind: Kind,
    call: impl FnOnce(&Store, &[Message<'_>]) -> Result<T, Error>,
) -> Checked<T> {
    let first = world.model.messages.len();
    for _ in 0..count {
        // A batch fits into the smallest segment.
        let len = world.rng.usize(..3200 / count - 250);
        let key = KEYS.get(world.rng.usize(..=KEYS.len())).copied();
        let number = world.model.add(queue, len, key, kind);
        ids::choose_options(&mut world.model.messages[number], world.clock.now_ms());
    }
    let process = world.any_process();
    let (topic, number) = world.model.queues[queue];
    world.note(format!("  {count} from {first} to {topic}/{number}, {kind:?}, process {process}"));
    let sent = &world.model.messages[first..];
    let ids: Vec<_> = (first..first + count).map(|number| number.to_string()).collect();
    let properties: Vec<_> = ids.iter().map(|id| [("UNIQ_KEY", id.as_str())]).collect();
    let pairs = sent.iter().zip(&properties);
    let messages = pairs.map(|(sent, properties)| ids::message(&world.model, sent, properties));
    let outcome = call(&world.processes[process].store, &messages.collect::<Vec<_>>());
    let stored = if kind == Kind::Plain { State::Published } else { State::Parked };
    for message in &mut world.model.messages[first..] {
        message.allowed = if outcome.is_ok() { vec![stored] } else { vec![State::Absent, stored] };
    }
    Ok(outcome?)
}

/// Appends a message or a batch.
pub fn append(world: &mut World, is_durable: bool) -> Checked {
    let queue = any_queue(world);
    append_to(world, queue, is_durable)
}

/// Appends a message without reading the store, which may not match the model at the moment.
pub fn append_unchecked(world: &mut World) -> Checked {
    let queue = any_queue(world);
    send(world, queue, 1, Kind::Plain, Store::append_many).map(drop)
}

fn any_queue(world: &mut World) -> usize {
    world.rng.usize(..world.model.queues.len())
}

fn append_to_new_queue(world: &mut World) -> Checked {
    let topic = INVENTED_TOPICS[world.rng.usize(..INVENTED_TOPICS.len())];
    let number =
        [world.rng.u32(..10), i32::MAX.unsigned_abs()][usize::from(world.rng.u32(..8) == 0)];
    let queue = world.model.add_queue((topic, number));
    append_to(world, queue, false)
}

/// Appends a message or a batch to a queue of the model.
pub fn append_to(world: &mut World, queue: usize, is_durable: bool) -> Checked {
    let count = if world.rng.u32(..3) == 0 { world.rng.usize(2..7) } else { 1 };
    let first = world.model.messages.len();
    let waited_ms = world.scheduler.waited_ms();
    let is_needed = needs_frozen_disk(world)?;
    let outcome = send(world, queue, count, Kind::Plain, |store, messages| {
        if is_durable { store.append_many_durable(messages) } else { store.append_many(messages) }
    });
    let flushes = is_durable || world.options.durability == Durability::Group;
    let waited_ms = world.scheduler.waited_ms() - waited_ms;
    let is_in_time = waited_ms <= MAX_STALL_MS || is_needed;
    ensure!(FailingDisk, is_in_time, "an append waited {waited_ms} ms for a frozen disk");
    match outcome {
        Ok(receipt) => check_receipt(world, first, &receipt, flushes),
        Err(Stop::Failed(error)) => {
            check_refusal(world, first, &error, flushes)?;
            Err(error.into())
        }
        Err(violation) => Err(violation),
    }
}

/// Returns the paths of the last segment, and of those that still need a flush.
fn active_segments(world: &World) -> Checked<Vec<PathBuf>> {
    let flushed = world.owner().watermarks()?.flushed;
    let mut segments = world.owner().segments()?;
    let last = segments.pop();
    segments.retain(|segment| flushed < segment.base + segment.len_bytes);
    Ok(segments.into_iter().chain(last).map(|segment| segment.path).collect())
}

/// Returns true if an append may have to wait for a disk: it has the root, or no other one can
/// take segments.
fn needs_frozen_disk(world: &World) -> Checked<bool> {
    let is_frozen = |path: &Path| world.scheduler.is_frozen(path);
    let is_alone = !world.may_be_full() && !world.has_capacity;
    if !world.has(Fault::FrozenDisk)
        || world.has(Fault::SlowDisk)
        || !is_alone
        || is_frozen(&world.root)
    {
        return Ok(true);
    }
    let reader = world.open_on(&world.healthy_disk(), world.options.clone().read_only(true))?;
    let mut others = reader.disks()?;
    others.retain(|disk| disk.role == Role::ReadWrite && !is_frozen(&disk.path));
    if !others.is_empty() && others.iter().all(|disk| world.has_met_fault(&disk.path)) {
        // A disk stays offline after an earlier freeze until it is probed.
        let known = world.owner().disks()?;
        others
            .retain(|disk| known.iter().any(|one| one.path == disk.path && one.offline.is_none()));
    }
    Ok(others.is_empty())
}

/// Acknowledgements and updates are durable once a later message is, or the whole store.
fn flush_changes(world: &mut World) {
    world.model.flush_acks();
    if let Ok(state) = read_state(world.owner()) {
        world.model.states = vec![state];
    }
}

fn check_receipt(world: &mut World, first: usize, receipt: &Receipt, flushes: bool) -> Checked {
    let next = world.model.next_offset(world.model.messages[first].queue);
    ensure!(Offsets, receipt.queue_offset.get() >= next, "{receipt:?}, expected offset {next}");
    if flushes {
        world.model.durable = world.model.durable.max(receipt.end.get());
        flush_changes(world);
    }
    world.check_guarantees()?;
    let place = world.model.messages[first].place(0).expect("the message was published");
    let is_same = place.position == receipt.position.get()
        && place.offset == receipt.queue_offset.get()
        && place.store_ms == receipt.store_ms;
    ensure!(Survival, is_same, "message {first} is at {place:?}, expected {receipt:?}");
    Ok(())
}

fn check_refusal(world: &mut World, first: usize, error: &Error, flushes: bool) -> Checked {
    if !flushes {
        world.check_guarantees()?;
        let is_absent = world.model.messages[first..].iter().all(|sent| sent.place(0).is_none());
        ensure!(FullDisk, is_absent, "message {first} is stored after {error}");
        world.model.messages[first..].iter_mut().for_each(|sent| sent.settle(State::Absent));
    }
    let only = |fault| world.past_faults.iter().all(|past| *past == fault || past.is_of_clock());
    if only(Fault::FullDisk) || only(Fault::FilledByOthers) {
        ensure!(FullDisk, error.kind() == ErrorKind::Full, "a lack of space caused {error}");
    }
    if only(Fault::FullDisk) {
        check_no_disk_has_space(world, error)?;
    }
    // A poisoned store failed earlier.
    let is_sick = [Fault::FailingDisk, Fault::DeadDisk, Fault::UnmountedDisk].into_iter().any(only);
    if is_sick && error.kind() != ErrorKind::Poisoned {
        check_no_directory_is_left(world, error)?;
    }
    Ok(())
}

/// Checks that one full disk refuses no append while the root and another disk have space.
fn check_no_disk_has_space(world: &World, error: &Error) -> Checked {
    if world.has_capacity || world.has_few_maps() {
        return Ok(());
    }
    let has_space = |path: &Path| world.mem.space(path).is_ok_and(|free| free.available > 1 << 20);
    let inspection = world.owner().inspect()?;
    let writable = inspection.directories.iter().filter(|row| row.role == Role::ReadWrite);
    let needed = if world.options.redundancy == Redundancy::None { 1 } else { 2 };
    let has_room =
        has_space(&world.root) && writable.filter(|row| has_space(&row.path)).count() >= needed;
    let is_right = !has_room || inspection.poisoned.is_some();
    ensure!(FullDisk, is_right, "another disk has space, but: {error}");
    Ok(())
}

fn check_no_directory_is_left(world: &World, error: &Error) -> Checked {
    let disks = world.owner().disks()?;
    let is_healthy =
        |path: &Path| !world.conditions.is_failing(path) && !world.conditions.is_unmounted(path);
    let mut writable = disks.iter().filter(|directory| directory.takes_segments);
    let has_room = is_healthy(&world.root) && writable.any(|directory| is_healthy(&directory.path));
    if !has_room {
        return Ok(());
    }
    // Its record may have died with the disk. The log must have left that behind then.
    let offline = world.owner().losses()?;
    let is_left_behind = error.kind() == ErrorKind::Offline
        && error
            .range()
            .is_some_and(|range| offline.iter().any(|loss| loss.positions.end.get() == range.end))
        && active_segments(world)?.iter().all(|path| is_healthy(path));
    ensure!(FailingDisk, is_left_behind, "another directory has space, but: {error}");
    Ok(())
}

fn read(world: &mut World) -> Checked {
    let process = world.any_process();
    let outcome = check_last_message(world, process).and_then(|()| world.check_handle(process));
    if !world.may_fail() && !world.has_few_maps() {
        FullDisk.require("read", outcome)?;
    } else {
        outcome?;
    }
    if !world.has_few_maps() {
        let (topic, queue) = world.model.queues[world.rng.usize(..world.model.queues.len())];
        let from = world.owner().bounds(topic, queue)?.unwrap_or_default().min;
        let batch = world.owner().read(topic, queue, from, LIMITS)?;
        let copy = batch.iter().map(|stored| stored.bytes().to_vec()).collect();
        world.held.insert(0, (batch, copy));
        world.held.truncate(2);
    }
    Ok(())
}

/// Checks that a queue does not seem to end before a durable message, which may not be indexed yet.
fn check_last_message(world: &World, process: usize) -> Checked {
    let store = &world.processes[process].store;
    let flushed = store.watermarks()?.flushed.get();
    let is_durable = |sent: &&Sent| sent.place(0).is_some_and(|place| place.end <= flushed);
    let last = world.model.messages.iter().rfind(is_durable);
    let Some(sent) = last.filter(|sent| !sent.is_abandoned) else { return Ok(()) };
    let Some(place) = sent.place(world.model.start) else { return Ok(()) };
    let (topic, queue) = world.model.queues[sent.queue];
    let is_root_frozen = world.has_many_disks && world.scheduler.is_frozen(&world.root);
    let waited_ms = world.scheduler.waited_ms();
    if let Ok(bounds) = store.bounds(topic, queue) {
        let has_it = bounds.is_some_and(|bounds| place.offset < bounds.max.get());
        ensure!(Answers, has_it, "{topic}/{queue} has {bounds:?}, without {place:?}");
    }
    let status = store.read(topic, queue, QueueOffset::new(place.offset), LIMITS)?.status();
    let waited_ms = world.scheduler.waited_ms() - waited_ms;
    let is_in_time = waited_ms <= MAX_ROOT_STALL_MS || !is_root_frozen;
    ensure!(FailingDisk, is_in_time, "a read waited {waited_ms} ms for the frozen root");
    let is_past_end =
        matches!(status, ReadStatus::Empty | ReadStatus::AtEnd | ReadStatus::TooLarge);
    ensure!(Answers, !is_past_end, "{topic}/{queue} is {status:?} at {place:?}");
    Ok(())
}

/// Makes the log durable.
pub fn flush(world: &mut World) -> Checked {
    let end = world.owner().watermarks()?.appended.get();
    world.any_store().flush()?;
    world.model.durable = world.model.durable.max(end);
    flush_changes(world);
    Ok(())
}

fn run_tasks(world: &mut World) -> Checked {
    let tasks =
        [Task::Flush, Task::Index, Task::Checkpoint, Task::Probe, Task::Prepare, Task::Scrub];
    for _ in 0..world.rng.usize(1..6) {
        let task = tasks[world.rng.usize(..tasks.len())];
        world.note(format!("  {task:?}"));
        let indexed = world.owner().watermarks()?.indexed.get();
        world.owner().run(task)?;
        // Index entries that could not be written are rebuilt by the next open.
        if task == Task::Checkpoint && !world.may_fail() && world.options.checkpoint_bytes == 0 {
            world.checkpoint = Some(indexed);
        }
    }
    Ok(())
}

/// Appends a delayed message.
pub fn delay(world: &mut World) -> Checked {
    // Longer than a frozen disk holds up the call, after which the message would not be parked.
    let delay_ms = [100_000, 200_000, HOUR_MS, 100 * HOUR_MS][world.rng.usize(..4)];
    let kind = Kind::Delayed(world.clock.now_ms() + delay_ms);
    let queue = any_queue(world);
    send(world, queue, 1, kind, Store::append_many).map(drop)
}

fn prepare(world: &mut World) -> Checked {
    let queue = any_queue(world);
    send(world, queue, 1, Kind::Prepared, |store, messages| store.prepare(&messages[0])).map(drop)
}

/// Returns the number of a random message that is parked. Sends one if there is none.
fn any_parked(world: &mut World, is_prepared: bool) -> Checked<usize> {
    let messages = world.model.messages.iter().enumerate();
    let parked = messages.filter(|(_, sent)| {
        sent.state() == State::Parked && (sent.kind == Kind::Prepared) == is_prepared
    });
    if let Some(number) = world.rng.choice(parked.map(|(number, _)| number).collect::<Vec<_>>()) {
        return Ok(number);
    }
    if is_prepared { prepare(world) } else { delay(world) }?;
    world.check_guarantees()?;
    Ok(world.model.messages.len() - 1)
}

fn cancel(world: &mut World) -> Checked {
    let number = any_parked(world, false)?;
    world.note(format!("  message {number}"));
    let topic = world.model.queues[world.model.messages[number].queue].0;
    end_parked(world, number, State::Absent, |store| {
        store.cancel(topic, &number.to_string()).map(|count| count > 0)
    })
}

fn decide(world: &mut World) -> Checked {
    let number = any_parked(world, true)?;
    let next = if world.rng.u32(..3) > 0 { State::Published } else { State::Absent };
    world.note(format!("  message {number} becomes {next:?}"));
    let call = if next == State::Published { Store::commit } else { Store::rollback };
    end_parked(world, number, next, |store| match call(store, &number.to_string()) {
        Err(error) if error.kind() == ErrorKind::Invalid => Ok(false),
        outcome => outcome.map(|()| true),
    })
}

/// Ends a parked message with `call`, which returns false if the store does not know it.
fn end_parked(
    world: &mut World,
    number: usize,
    next: State,
    call: impl FnOnce(&Store) -> Result<bool, Error>,
) -> Checked {
    world.model.messages[number].allow(next);
    let was_parked = call(world.any_store())?;
    // After a failed flush, the store may have ended it without writing that to a file.
    let may_be_ended = world.may_fail() || world.model.messages[number].is_abandoned;
    ensure!(Parked, was_parked || may_be_ended, "message {number} is not parked");
    if was_parked {
        world.model.messages[number].allowed = vec![next];
    }
    Ok(())
}

fn wait_and_deliver(world: &mut World) -> Checked {
    let time_ms = [1000, 100_000, HOUR_MS][world.rng.usize(..3)];
    world.wait(time_ms);
    deliver(world)
}

/// Runs the task that delivers delayed messages until it has nothing to do.
pub fn deliver(world: &mut World) -> Checked {
    for _ in 0..100 {
        if world.owner().run(Task::Deliver)? != Next::Again {
            return Ok(());
        }
    }
    Err(Stop::Violated(Parked, "the delivery does not end".into()))
}

fn trim(world: &mut World) -> Checked {
    let before = world.rng.u64(..=world.model.end.min(world.owner().watermarks()?.appended.get()));
    trim_before(world, before)
}

/// Trims the log. Requires: the model has seen the records before that position.
pub fn trim_before(world: &mut World, before: u64) -> Checked {
    world.note(format!("  before {before}"));
    for message in &mut world.model.messages {
        message.may_expire |= message.place(0).is_some_and(|place| place.end <= before);
    }
    let is_root_frozen = world.has_many_disks && world.scheduler.is_frozen(&world.root);
    let waited_ms = world.scheduler.waited_ms();
    let outcome = world.any_store().trim(Position::new(before));
    let waited_ms = world.scheduler.waited_ms() - waited_ms;
    let is_in_time = waited_ms <= MAX_ROOT_STALL_MS || !is_root_frozen;
    ensure!(FailingDisk, is_in_time, "a trim waited {waited_ms} ms for the frozen root");
    let start = outcome?.get();
    world.check_guarantees()?;
    let saved = world.model.start;
    // Handles may disagree on whether an abandoned range is part of the log.
    let is_saved = saved == start || world.model.has_lost_records;
    ensure!(Deletion, is_saved, "the log starts at {saved} after a trim to {start}");
    Ok(())
}

fn wait_and_clean(world: &mut World) -> Checked {
    let time_ms = [100, 2000, 100_000, 2 * HOUR_MS, 80 * HOUR_MS][world.rng.usize(..5)];
    world.wait(time_ms);
    match world.rng.u32(..4) {
        0 => {}
        1 => drop(world.any_store().clean(None)?),
        _ => drop(world.any_store().clean_round(None, 2)?),
    }
    world.owner().run(Task::Probe)?;
    for _ in 0..world.rng.usize(1..5) {
        world.owner().run(Task::Clean)?;
    }
    Ok(())
}
