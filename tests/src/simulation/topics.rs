//! The limits of topics. Any topic of the model may get a retention. Only a further one has a
//! quota, so a refusal of any other topic is a violation. The jobs get one in copies of the store.

use std::collections::BTreeSet;
use std::time::Duration;

use spanlog::jobs::JobState;
use spanlog::{CursorOptions, ErrorKind, Message, Store};

use super::Guarantee::{Deletion, FullDisk};
use super::guarantees::{Checked, ensure};
use super::model::{Ack, CURSOR, JOBS, Model};
use super::moved::number;
use super::view::visit;
use super::world::{HOUR_MS, World};

/// The topic with a quota.
pub const LIMITED: &str = "limited";

const QUOTA: u64 = 5000;

/// The retention of all topics that have one.
const RETENTION: Duration = Duration::from_millis(HOUR_MS.unsigned_abs());

/// More than a record has besides its body.
const MAX_HEADER_BYTES: u64 = 250;

/// Less than any record has.
const MIN_HEADER_BYTES: u64 = 91;

/// More than a dead letter or a parked message has.
const MAX_JOB_HEADER_BYTES: u64 = 500;

/// Sets limits, and checks their effect.
pub fn limit(world: &mut World) -> Checked {
    FullDisk.require("limit the jobs", check_quota_of_jobs(world))?;
    if world.rng.bool() { fill_quota(world) } else { expire_topic(world) }
}

/// Notes the messages that the retention of their topic may hide by `latest_ms`, in true time.
pub fn note_expiry(model: &mut Model, cursor: &CursorOptions, latest_ms: i64) {
    for sent in &mut model.messages {
        let topic = model.queues[sent.queue].0;
        let is_old = sent.place(0).is_some() && latest_ms - sent.stored_ms >= HOUR_MS;
        let is_open = sent.ack == Ack::No
            && !sent.is_abandoned
            && cursor.max_attempts.is_none_or(|most| sent.attempts < most);
        let is_held = topic == JOBS && model.are_jobs_held && is_open;
        if model.brief_topics.contains(topic) && is_old && !is_held {
            sent.may_be_hidden = true;
            sent.may_expire = true;
            sent.ack = sent.ack.max(Ack::Maybe);
        }
    }
}

/// Returns true if the store can tell the age of each message.
fn knows_ages(world: &World) -> bool {
    !world.may_fail() && !world.model.has_lost_records && !world.has_had_wrong_clock
}

fn expire_topic(world: &mut World) -> Checked {
    let topic = world.rng.choice(world.model.topics()).expect("the model has a queue");
    world.note(format!("  {topic} gets a retention"));
    world.model.brief_topics.insert(topic);
    world.any_store().set_topic_limits(topic, Some(RETENTION), 0)?;
    let time_ms = [1000, HOUR_MS / 2, HOUR_MS][world.rng.usize(..3)];
    world.wait(time_ms);
    let cutoff_ms = world.clock.now_ms() - HOUR_MS;
    world.any_store().clean(None)?;
    world.check_guarantees()?;
    let may_be_held = topic == JOBS && world.cursor_options.hold_bytes != Some(0);
    // Readers learn of the expiry through a file in the root.
    let may_be_unsaved = world.may_be_full() || world.scheduler.is_frozen(&world.root);
    if !knows_ages(world) || may_be_unsaved || may_be_held {
        return Ok(());
    }
    let reader = world.open_on(&world.healthy_disk(), world.options.clone().read_only(true))?;
    for &(_, queue) in world.model.queues.iter().filter(|(name, _)| *name == topic) {
        visit(&reader, topic, queue, |stored| {
            let is_right = stored.decode()?.store_ms() > cutoff_ms;
            ensure!(Deletion, is_right, "{topic}/{queue} returns {}", stored.queue_offset());
            Ok(())
        })?;
    }
    Ok(())
}

fn fill_quota(world: &mut World) -> Checked {
    let retention = world.rng.bool().then_some(RETENTION);
    world.any_store().set_topic_limits(LIMITED, retention, QUOTA)?;
    let age = world.owner().options().retention.min(retention.unwrap_or(Duration::MAX));
    let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    for _ in 0..world.rng.usize(1..6) {
        let longest = if world.rng.u32(..8) == 0 { 7000 } else { 2500 };
        let body = vec![0; world.rng.usize(..longest)];
        let len = body.len() as u64;
        let message = Message::new(LIMITED, world.rng.u32(..2), &body);
        let most = bytes_after(world.owner(), world.clock.now_ms().saturating_sub(age_ms))?;
        let outcome = world.any_store().append(&message);
        world.note(format!("  {len} bytes to {LIMITED}, which has {most}: {outcome:?}"));
        match outcome {
            Err(error) if error.topic() == Some(LIMITED) => {
                // On a full disk, messages count that are not indexed yet.
                let is_exact = knows_ages(world) && !world.may_be_full();
                let is_right = len <= QUOTA && (most + len + MAX_HEADER_BYTES > QUOTA || !is_exact);
                ensure!(FullDisk, is_right, "{LIMITED} has {most} bytes, but: {error}");
            }
            Err(error) if error.kind() == ErrorKind::TooLarge => {
                let is_right = len + MAX_HEADER_BYTES > error.limit().unwrap_or(QUOTA).min(QUOTA);
                ensure!(FullDisk, is_right, "{len} bytes are not too many, but: {error}");
            }
            outcome => {
                outcome?;
                let bytes =
                    bytes_after(world.owner(), world.clock.now_ms().saturating_sub(age_ms))?;
                let is_right = bytes <= QUOTA || !knows_ages(world);
                ensure!(FullDisk, is_right, "{LIMITED} has {bytes} bytes, above its quota");
            }
        }
    }
    Ok(())
}

/// Checks that a quota with a retention of 0 counts exactly the unfinished work: jobs, moved or
/// not, parked messages and dead letters.
fn check_quota_of_jobs(world: &mut World) -> Checked {
    if !world.model.are_jobs_held || !knows_ages(world) || world.may_be_full() {
        return Ok(());
    }
    let Some(copy) = world.restart_on_copy(world.options.clone())? else { return Ok(()) };
    // A dead job whose letter is not written is in two lists.
    let mut records = BTreeSet::new();
    for state in JobState::ALL {
        let jobs = copy.jobs(JOBS, CURSOR, state, usize::MAX)?;
        records.extend(jobs.iter().map(|job| (job.position, number(job))));
    }
    for prepared in copy.transactions(Duration::ZERO, usize::MAX)? {
        if prepared.topic == JOBS {
            records.insert((prepared.position, prepared.id.parse().expect("its id is its number")));
        }
    }
    let mut bodies = 0;
    for &(_, number) in &records {
        bodies += world.model.messages[number].body.len() as u64;
    }
    // With the new job, which has an empty body.
    let count = records.len() as u64 + 1;
    world.note(format!("  the quota counts {} jobs with {bodies} bytes", records.len()));
    let append_within = |quota| {
        copy.set_topic_limits(JOBS, Some(Duration::ZERO), quota)?;
        copy.append(&Message::new(JOBS, 0, b""))
    };
    let least = bodies + count * MIN_HEADER_BYTES;
    let is_refused = append_within(least).is_err_and(|error| error.limit() == Some(least));
    ensure!(FullDisk, is_refused, "{count} jobs with {bodies} bytes fit into a quota of {least}");
    append_within(bodies + count * MAX_JOB_HEADER_BYTES)?;
    Ok(())
}

/// Returns the length of the records of that topic that were stored after `cutoff_ms`.
fn bytes_after(store: &Store, cutoff_ms: i64) -> Checked<u64> {
    let mut bytes = 0;
    for queue in 0..2 {
        visit(store, LIMITED, queue, |stored| {
            let record = stored.decode()?;
            if record.store_ms() > cutoff_ms {
                bytes += u64::from(record.size());
            }
            Ok(())
        })?;
    }
    Ok(bytes)
}
