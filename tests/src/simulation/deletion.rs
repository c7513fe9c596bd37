//! Deleted topics, and the exception to guarantee 2: a store may forget their offsets.

use spanlog::Message;
use spanlog::internal::Limits;
use spanlog::internal::disk::Disk;

use super::Guarantee::Space;
use super::guarantees::{Checked, ensure};
use super::jobs;
use super::model::{Ack, JOBS, State};
use super::moved::keeping_jobs;
use super::operations::{append_to, trim_before};
use super::view::View;
use super::world::World;

/// The topic whose messages complete a segment.
pub const FILLER: &str = "filler";

/// A topic without messages. Deleting it only makes the store forget others.
const UNUSED: &str = "unused";

/// Deletes a topic. If the store remembers few, may also delete its records, have it forgotten, and
/// use its name again.
pub fn delete(world: &mut World) -> Checked {
    let topic = world.rng.choice(world.model.topics()).expect("the model has a queue");
    delete_topic(world, topic)?;
    if world.mem.limits().deleted_queues == Limits::DEFAULT.deleted_queues || world.rng.bool() {
        return Ok(());
    }
    world.check_guarantees()?;
    keeping_jobs(world, pass_log)?;
    // Otherwise the next deletion forgets it, which may meet other faults.
    if world.rng.bool() {
        return Ok(());
    }
    call_delete(world, UNUSED)?;
    world.check_guarantees()?;
    let queue = world.model.add_queue((topic, 0));
    if world.rng.bool() { append_to(world, queue, false) } else { Ok(()) }
}

fn delete_topic(world: &mut World, topic: &'static str) -> Checked {
    world.note(format!("  {topic}"));
    if topic == JOBS {
        jobs::close_cursors(world)?;
    }
    let may_fail = world.may_fail();
    for message in world.model.of_topic(topic) {
        // After a failed flush, a message may have been published without being in a file.
        if message.state() != State::Parked || may_fail {
            message.allow(State::Absent);
            message.may_be_deleted = true;
        }
        message.ack = message.ack.min(Ack::Maybe);
        message.id_ms = None;
        message.is_moved = false;
    }
    let outcome = call_delete(world, topic);
    world.model.note_deletion(topic);
    outcome?;
    for message in world.model.of_topic(topic) {
        if matches!(message.state(), State::Stored(_)) {
            message.settle(State::Absent);
        }
    }
    Ok(())
}

/// Deletes a topic in a random process, and frees the offsets of those that this forgets.
fn call_delete(world: &mut World, topic: &str) -> Checked {
    world.snapshot = None;
    let cursors = world.owner().cursors().unwrap_or_default();
    let outcome = world.any_store().delete_topic(topic, false);
    if !may_forget(world) {
        return Ok(outcome?);
    }
    let start = world.owner().watermarks()?.start.get();
    for name in world.model.deleted_topics.clone() {
        if !world.model.is_only_a_name(name, start) || cursors.iter().any(|one| one.topic == name) {
            continue;
        }
        // After a failure, the next opening may no longer know what the owner does.
        let is_certain = outcome.is_ok() && world.past_faults.iter().all(|one| one.is_of_clock());
        if !is_certain || remembered_queues(world, name)? == 0 {
            world.note(format!("  {name} may begin again"));
            world.model.forget(name);
        }
    }
    Ok(outcome?)
}

/// Returns true if more queues may have been deleted than a store remembers.
pub fn may_forget(world: &World) -> bool {
    let model = &world.model;
    let deleted = model.queues.iter().filter(|(topic, _)| model.deleted_topics.contains(topic));
    deleted.count() > world.mem.limits().deleted_queues
}

/// Returns true if a copy of the store that has `view` may forget a topic. It does so on its own.
pub fn copy_may_forget(world: &World, view: &View, topic: &str) -> bool {
    let mut queues = world.model.queues.iter().zip(&view.bounds);
    may_forget(world)
        && world.model.deleted_topics.contains(topic)
        && queues.all(|((name, _), bounds)| *name != topic || bounds.min == bounds.max)
}

fn remembered_queues(world: &World, topic: &str) -> Checked<usize> {
    let mut count = 0;
    for &(_, queue) in world.model.queues.iter().filter(|(name, _)| *name == topic) {
        count += usize::from(world.owner().bounds(topic, queue)?.is_some());
    }
    Ok(count)
}

/// Begins a new segment, and deletes the others as far as they are not held.
fn pass_log(world: &mut World) -> Checked {
    fill_segment(world)?;
    world.check_guarantees()?;
    trim_before(world, world.model.end.min(world.owner().watermarks()?.appended.get()))
}

/// Appends messages that the model does not follow, until one of them begins a segment.
pub fn fill_segment(world: &World) -> Checked {
    let store = world.owner();
    let end = store.watermarks()?.appended.get().next_multiple_of(world.options.segment_size);
    while store.append(&Message::new(FILLER, 0, &[0; 3000]))?.position.get() < end {}
    Ok(())
}

/// Checks that the store remembers no more queues than its limit. Requires: all topics of the model
/// and their records were deleted.
pub fn check_names_are_forgotten(world: &World) -> Checked {
    world.owner().delete_topic(UNUSED, false)?;
    let mut count = 0;
    // A worker may still have the cursor of the jobs open.
    for topic in world.model.topics().into_iter().filter(|topic| *topic != JOBS) {
        count += remembered_queues(world, topic)?;
    }
    let is_bounded = count <= world.mem.limits().deleted_queues;
    ensure!(Space, is_bounded, "{count} deleted queues are remembered");
    Ok(())
}
