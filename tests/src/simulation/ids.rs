//! Ids and times to live, and producers that send a message again with its id.

use spanlog::Message;

use super::Guarantee::Survival;
use super::faults::Fault;
use super::guarantees::{Checked, ensure};
use super::model::{Kind, Model, Sent, State};
use super::world::World;

/// The time to live of the messages that have one.
const TTL_MS: i64 = 60_000;

/// Gives most new messages an id, and some a time to live.
pub fn choose_options(sent: &mut Sent, now_ms: i64) {
    let due_ms = if let Kind::Delayed(due_ms) = sent.kind { due_ms } else { now_ms };
    sent.id_ms = (!sent.body.len().is_multiple_of(3)).then_some(now_ms);
    sent.expires_ms = sent.body.len().is_multiple_of(5).then_some(due_ms + TTL_MS);
}

/// Returns the message for a call. Its only property is its number, as a unique id.
pub fn message<'a>(
    model: &Model,
    sent: &'a Sent,
    properties: &'a [(&'a str, &'a str); 1],
) -> Message<'a> {
    let (topic, queue) = model.queues[sent.queue];
    let due_ms = if let Kind::Delayed(due_ms) = sent.kind { due_ms } else { 0 };
    let message = Message::new(topic, queue, &sent.body).keys(sent.key.as_slice());
    let ttl_ms = sent.expires_ms.map_or(0, |_| TTL_MS.unsigned_abs());
    let mut message = message.deliver_at_ms(due_ms);
    message.ttl_ms = ttl_ms;
    if sent.id_ms.is_some() { message.id(properties[0].1) } else { message.properties(properties) }
}

/// Repeats an earlier call in a random process. The check after each step finds a second copy.
pub fn repeat(world: &mut World) -> Checked {
    let messages = world.model.messages.iter().enumerate();
    let numbers = messages.filter(|(_, sent)| may_repeat(world, sent)).map(|(number, _)| number);
    let numbers: Vec<_> = numbers.collect();
    let Some(number) = world.rng.choice(numbers) else { return Ok(()) };
    if may_be_unreadable(world)? && world.model.messages[number].state() != State::Absent {
        return Ok(());
    }
    let sent = world.model.messages[number].clone();
    world.note(format!("  message {number}, which is {:?}", sent.state()));
    if sent.state() == State::Absent {
        world.model.messages[number].allow(State::Published);
    }
    let id = number.to_string();
    let properties = [("UNIQ_KEY", id.as_str())];
    let message = message(&world.model, &sent, &properties);
    if sent.kind == Kind::Prepared {
        return Ok(world.any_store().prepare(&message).map(drop)?);
    }
    let receipt = world.any_store().append_durable(&message)?;
    world.model.durable = world.model.durable.max(receipt.end.get());
    world.check_guarantees()?;
    if sent.kind == Kind::Plain && receipt.position.get() >= world.model.start {
        let place = world.model.messages[number].place(0);
        let is_same = place.is_some_and(|place| place.position == receipt.position.get());
        ensure!(Survival, is_same, "message {number} is at {place:?}, expected {receipt:?}");
    }
    Ok(())
}

/// Returns true if a deletion may be unable to save the ids of its segment.
pub fn may_be_unsaved(world: &World) -> bool {
    let faults = Fault::FailingCall..=Fault::ReadOnlyDisk;
    let mut faults = world.past_faults.range(faults);
    faults.any(|fault| fault.fails_calls())
}

/// Returns true if ids may be unknown because their directory is offline and cannot be read.
fn may_be_unreadable(world: &World) -> Checked<bool> {
    let faults = [Fault::FailingCall, Fault::FailingDisk, Fault::UnmountedDisk];
    if !faults.iter().any(|fault| world.past_faults.contains(fault)) {
        return Ok(false);
    }
    let is_offline = world.owner().disks()?.iter().any(|disk| disk.offline.is_some());
    Ok(is_offline || world.has(Fault::FailingDisk) || world.has(Fault::UnmountedDisk))
}

/// Returns true if the store must know the id of a message, or has never stored it.
fn may_repeat(world: &World, sent: &Sent) -> bool {
    let Some(id_ms) = sent.id_ms else { return false };
    let has_true_time = !world.past_faults.iter().any(|fault| fault.is_of_clock());
    // Calls take time while a disk is frozen.
    let age_ms = u128::from(world.clock.now_ms().abs_diff(id_ms));
    let is_recent = has_true_time && age_ms < world.options.id_window.as_millis() * 9 / 10;
    let is_certain = match sent.state() {
        State::Absent => sent.kind == Kind::Plain && sent.attempts == 0 && !sent.may_expire,
        State::Stored(place) if place.position < world.model.start && world.may_lack_ids => false,
        state => sent.allowed == [state],
    };
    is_recent && is_certain && !world.model.has_lost_records
}
