//! A disk that does not come back after a crash. The store runs on copies of the disks here, and
//! one that has all of them says what is right.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use spanlog::config::Redundancy;
use spanlog::embedding::Task;
use spanlog::internal::disk::Disk;
use spanlog::internal::record::is_system_topic;
use spanlog::record::MessageView;
use spanlog::{ErrorKind, Message, Options, Position, QueueOffset, ReadLimits, Store};

use super::Guarantee::{FailingDisk, Offsets, State, Survival};
use super::guarantees::{Checked, ensure};
use super::maintenance::verify;
use super::view::read_state;
use super::world::World;
use crate::fault_disk::{Conditions, FaultDisk};

/// The messages of a store by topic, queue and offset, each with its position.
type Messages = BTreeMap<(String, u32, QueueOffset), Position>;

/// Checks that an opening without a directory is refused, or continues the same history.
/// Requires: the store has crashed.
pub fn check_missing_disk(world: &World, has_lost_power: bool) -> Checked {
    // With redundancy, a missing disk costs what a power failure would.
    let has_redundancy = world.options.redundancy != Redundancy::None;
    let has_lost_power = has_lost_power || has_redundancy;
    // A clone, so that the rest of the run does not depend on this check.
    let mut rng = world.rng.clone();
    if world.dirs.len() < 2 || !world.faults.is_empty() {
        return Ok(());
    }
    let dir = &world.dirs[rng.usize(..world.dirs.len())];
    let options = world.options.clone().shared(false).deliver(false);
    let mem = Arc::new(world.mem.kill());
    let has_lost_queues = rng.clone().fork().u32(..4) == 0;
    if has_lost_queues {
        mem.lose(&world.root.join("consumequeue"));
    }
    let disk = FaultDisk::new(mem.clone());
    disk.set_conditions(Conditions { unmounted: Some(dir.clone()), ..Conditions::default() });
    let opened = world.open_on(&disk, options.clone().deliver(true));
    if opened.as_ref().is_err_and(|error| error.kind() == ErrorKind::Offline) {
        return Ok(());
    }
    let whole_disk = FaultDisk::new(Arc::new(world.mem.kill()));
    // The caller opens the store next, and judges such a failure.
    let Ok(whole) = world.open_on(&whole_disk, options.clone()) else { return Ok(()) };
    let store = FailingDisk.require("open without a disk", opened)?;
    FailingDisk.require("index without a disk", store.wait_indexed())?;
    let end = store.recovery().end.get();
    ensure!(Survival, end >= world.model.durable, "without a disk, the log ends at {end}");
    // A power failure may lose the ceiling of a segment that was never flushed.
    let may_be_shorter =
        has_redundancy || has_lost_power && end.is_multiple_of(options.segment_size);
    // A queue without files also gets fillers for the offsets that are only reserved.
    if !may_be_shorter && !has_lost_queues && !is_bridged(&disk, &world.root)? {
        check_same_history(&store, &whole, dir)?;
    }
    let mut expected = messages(&whole)?;
    let mut unflushed = Messages::new();
    // Only a power failure can keep a record and lose its ceiling.
    if has_lost_power {
        if is_bridged(&disk, &world.root)? {
            unflushed = expected.clone();
            unflushed.retain(|_, position| world.model.durable <= position.get());
        }
        expected.retain(|_, position| position.get() < world.model.durable);
    } else {
        ensure!(State, read_state(&store)? == read_state(&whole)?, "a missing disk changes state");
    }
    // Otherwise the records that have ended some may be lost.
    let mut replaced = Messages::new();
    if !has_redundancy || end == whole.recovery().end.get() {
        replaced = check_deliveries(&store, &whole, &unflushed)?;
    }
    whole.close()?;
    for (topic, queue, offset) in expected.keys() {
        let end = store.bounds(topic, *queue)?.unwrap_or_default().max;
        ensure!(Offsets, *offset < end, "without a disk, {topic}/{queue} ends before {offset}");
    }
    append_segments(&store, &options)?;
    disk.set_conditions(Conditions::default());
    // The end of the log then has to be sealed in a copy.
    if world.has_many_disks && is_bridged(&disk, &world.root)? && rng.clone().fork().bool() {
        mem.set_read_only(dir, true);
    }
    if rng.bool() {
        store.run(Task::Probe)?;
        append_segments(&store, &options)?;
        store.run(Task::Probe)?;
    }
    // Closing appends the last changes of the journal.
    store.close()?;
    let end = store.watermarks()?.appended;
    let store =
        FailingDisk.require("open with the disk again", world.open_on(&disk, options.clone()))?;
    ensure!(Survival, store.watermarks()?.appended == end, "the returned disk has moved the end");
    FailingDisk.require("index with the disk again", store.wait_indexed())?;
    let found = FailingDisk.require("read with the disk again", messages(&store))?;
    for (name, position) in &replaced {
        ensure!(FailingDisk, found.get(name) != Some(position), "{name:?} has ended twice");
    }
    let start = store.watermarks()?.start;
    remove_expired(world, &options, &store, &mut expected)?;
    for (name, position) in expected.iter().filter(|(_, position)| start <= **position) {
        ensure!(Survival, found.get(name) == Some(position), "{name:?} has not returned");
    }
    store.close()?;
    let [found, expected] =
        [disk, whole_disk].map(|disk| verify(&disk, &world.clock, &world.root, None));
    let found = found?;
    ensure!(Survival, found.is_sound() || !expected?.is_sound(), "{:?}", found.findings());
    Ok(())
}

/// Removes the messages that have expired with their topics, both in `store` and in a copy that
/// never lacked a disk.
fn remove_expired(
    world: &World,
    options: &Options,
    store: &Store,
    messages: &mut Messages,
) -> Checked {
    if world.model.brief_topics.is_empty() {
        return Ok(());
    }
    let whole = world.open_on(&FaultDisk::new(Arc::new(world.mem.kill())), options.clone())?;
    whole.clean(None)?;
    for row in whole.queues()? {
        if world.model.brief_topics.contains(row.topic.as_str()) {
            let first = store.bounds(&row.topic, row.queue)?.unwrap_or_default().min;
            let expired = QueueOffset::ZERO..first.min(row.bounds.min);
            messages.retain(|(topic, queue, offset), _| {
                (topic, *queue) != (&row.topic, row.queue) || !expired.contains(offset)
            });
        }
    }
    Ok(())
}

/// Returns true if the log has continued after records that it has not seen yet.
fn is_bridged(disk: &dyn Disk, root: &Path) -> Checked<bool> {
    let registry = disk.read(&root.join(".spanlog/store"))?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&registry).contains("\nbridged "))
}

/// Returns true if an opening has continued without the end of the log. Offsets are skipped then,
/// and what a power failure has taken is no longer at the end.
pub fn allow_bridges(world: &mut World) -> Checked<bool> {
    if !is_bridged(&world.healthy_disk(), &world.root)? {
        return Ok(false);
    }
    let durable = world.model.durable;
    world.unsaved = durable;
    if world.lost_power {
        world.lose(durable..u64::MAX);
        world.model.allow_older_journal();
    } else {
        world.lose(0..0);
    }
    world.model.durable = durable;
    Ok(true)
}

/// Returns true if the queues may lack entries of records that were offline at an opening.
fn has_skipped_offline(world: &World) -> Checked<bool> {
    const BACKFILL: u8 = 10;
    let table = world.healthy_disk().read(&world.root.join(".spanlog/queues"))?;
    let is_backfilling = table.is_some_and(|bytes| bytes.get(4) == Some(&BACKFILL));
    Ok(is_backfilling && !world.owner().recovery().offline.is_empty())
}

/// Brings the disks back if the owner has given its queues placeholders for their records. After a
/// bridge, the rest of the run has queues with unused offsets.
pub fn close_bridges(world: &mut World) -> Checked {
    let has_skipped = has_skipped_offline(world)?;
    if !allow_bridges(world)? && !has_skipped {
        return Ok(());
    }
    world.end_faults();
    world.crash(false);
    FailingDisk.require("open with the disk again", world.spawn(world.options.clone()))?;
    if has_skipped {
        FailingDisk.require("index with the disk again", world.owner().wait_indexed())?;
        world.owner().run(Task::Probe)?;
        world.owner().run(Task::Checkpoint)?;
    }
    Ok(())
}

pub fn messages(store: &Store) -> Checked<Messages> {
    let mut messages = Messages::new();
    for row in store.queues()? {
        let mut from = row.bounds.min;
        while from < row.bounds.max {
            let batch = store.read(&row.topic, row.queue, from, ReadLimits::new())?;
            for stored in &batch {
                let name = (row.topic.clone(), row.queue, stored.queue_offset());
                messages.insert(name, stored.position());
            }
            from = batch.next().max(from + 1);
        }
    }
    Ok(messages)
}

fn check_same_history(store: &Store, whole: &Store, missing: &Path) -> Checked {
    let dir = missing.display();
    let end = store.recovery().end;
    ensure!(Survival, end == whole.recovery().end, "without {dir}, the log ends at {end}");
    ensure!(State, read_state(store)? == read_state(whole)?, "without {dir}, the state differs");
    for queue in whole.queues()? {
        let end = store.bounds(&queue.topic, queue.queue)?.unwrap_or_default().max;
        let expected = whole.bounds(&queue.topic, queue.queue)?.unwrap_or_default().max;
        ensure!(Offsets, end == expected, "without {dir}, {queue:?} ends at {end}");
    }
    Ok(())
}

/// Checks that transactions continue without a disk, and that no message is delivered which a
/// record on that disk has ended. The `unflushed` records are exempt. Returns those of them
/// that a delivery has replaced, and that therefore must not return.
fn check_deliveries(store: &Store, whole: &Store, unflushed: &Messages) -> Checked<Messages> {
    let mut replaced = Messages::new();
    let parked = whole.delayed(None, usize::MAX)?;
    let before = store.queues()?;
    let outcome = store.run(Task::Deliver).and_then(|_| {
        let id = store.prepare(&Message::new("without-a-disk", 0, b""))?;
        store.rollback(&id)
    });
    if outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::Full) {
        return Ok(replaced);
    }
    FailingDisk.require("end parked messages without a disk", outcome)?;
    for row in before.iter().filter(|row| !is_system_topic(&row.topic)) {
        for stored in &store.read(&row.topic, row.queue, row.bounds.max, ReadLimits::new())? {
            let view = stored.decode()?;
            if parked.iter().any(|message| view.unique_id() == Some(&message.id)) {
                continue;
            }
            let end = find_end(whole, unflushed, view.unique_id())?;
            ensure!(FailingDisk, !end.is_empty(), "without a disk, {view:?} is delivered again");
            replaced.extend(end);
        }
    }
    Ok(replaced)
}

/// Returns those of `records` that deliver or cancel the message with this id.
fn find_end(store: &Store, records: &Messages, id: Option<&str>) -> Checked<Messages> {
    let mut found = Messages::new();
    for (name, &position) in records {
        let record = store.get(position)?;
        let Ok(view) = MessageView::parse(&record) else { continue };
        let is_delivery = !is_system_topic(view.topic()) && view.unique_id() == id;
        if is_delivery || id.is_some() && view.property("TIMER_DEL_UNIQKEY") == id {
            found.insert(name.clone(), position);
        }
    }
    Ok(found)
}

/// Uses the positions of the files that the crash may have left after the end of the log.
fn append_segments(store: &Store, options: &Options) -> Checked {
    let body = vec![1; options.max_body.min(1000) as usize];
    for _ in 0..12 {
        match store.append(&Message::new("without-a-disk", 0, &body)) {
            Err(error) if error.kind() == ErrorKind::Full => break,
            outcome => _ = FailingDisk.require("append without a disk", outcome)?,
        }
    }
    Ok(())
}
