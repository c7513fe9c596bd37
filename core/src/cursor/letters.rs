//! The dead letters of one cursor, and the copies that send them back.
//!
//! All cursors with one name share a dead-letter topic, in which a property names the origin of
//! each letter. A cursor saves the offset before which its letters were sent back or purged.

use std::collections::VecDeque;
use std::ops::Range;

use spanlog_engine::Engine;
use spanlog_engine::base::crc::checksum;
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::engine::damage::damaged_position;
use spanlog_engine::engine::losses::are_queues_provisional;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::consume_queue::TagFilter;
use spanlog_engine::read::{Batch, MOVED_TOPIC, ReadLimits, end_batch, read_where};
use spanlog_engine::record::{Message, MessageView, property, reconsume_times_of};

use crate::cursor::jobs::CORRUPT;
use crate::cursor::moved::{Place, copies, read_unlocked};
use crate::cursor::name::dead_letter_topic;
use crate::cursor::provisional::first_offset;
use crate::cursor::state::CursorState;

/// The topic and queue that a dead letter was taken from, as `TOPIC/QUEUE`.
pub const SOURCE: &str = "DLQ_SOURCE";

/// The number of attempts that a dead letter has used.
pub const ATTEMPTS: &str = "DLQ_ATTEMPTS";

/// Why its last attempt failed.
pub const REASON: &str = "DLQ_REASON";

/// The only cursor that delivers a job that was sent back, as `TOPIC/NAME`.
const RECIPIENT: &str = "REDRIVEN_TO";

/// The kinds of *marks*. If the properties of a copy have no room for [`SOURCE`] or [`RECIPIENT`],
/// a mark in its unused prepared position replaces them (`FORMAT.md`, section 8).
const SOURCE_MARK: u64 = 1 << 62;
const RECIPIENT_MARK: u64 = 1 << 61;

/// The bits of a mark that have the queue, or the checksum of the cursor's name.
const MARK_VALUE: u32 = (1 << 31) - 1;

fn mark(kind: u64, topic: &str, value: u32) -> u64 {
    let topic = checksum(topic.as_bytes()) % (1 << 30);
    kind | (u64::from(topic) << 31) | u64::from(value & MARK_VALUE)
}

/// Returns the value of a message's mark, if it has one of this kind and topic.
fn marked_value(message: &MessageView<'_>, kind: u64, topic: &str) -> Option<u32> {
    let found = message.prepared_position();
    let value = found as u32 & MARK_VALUE;
    (found == mark(kind, topic, value)).then_some(value)
}

/// Returns the prepared position of a dead letter that has no room for [`SOURCE`].
pub fn source_mark(topic: &str, queue: u32) -> u64 {
    mark(SOURCE_MARK, topic, queue)
}

/// Returns the queue of `topic` that a dead letter was taken from, if it is from this topic.
pub fn source_queue(letter: &MessageView<'_>, topic: &str) -> Option<u32> {
    if letter.prepared_position() & SOURCE_MARK != 0 {
        return marked_value(letter, SOURCE_MARK, topic);
    }
    match letter.property_values([SOURCE, "RETRY_TOPIC"]) {
        [Some(source), _] => source.strip_prefix(topic)?.strip_prefix('/')?.parse().ok(),
        // RocketMQ's broker does not record the queue.
        [None, origin] => (origin? == topic).then_some(0),
    }
}

/// Returns true if an error is caused by one job, so that the next one may succeed.
pub fn is_fault_of_job(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::Corrupt | ErrorKind::Offline | ErrorKind::TooLarge)
}

/// Returns the first offset that a queue still has.
pub fn start_of(engine: &Engine, topic: &str, queue: u32) -> u64 {
    engine.queues().find(topic, queue).map_or(0, |queue| queue.bounds().min.get())
}

/// Returns the end of the dead-letter topic of the cursors with this name.
pub fn end_of_letters(engine: &Engine, name: &str) -> u64 {
    let queue = engine.queues().find(&dead_letter_topic(name), 0);
    queue.map_or(0, |queue| queue.bounds().max.get())
}

/// Returns the end of a cursor's dead letters. In a backup, their topic may end earlier.
pub fn end_of_own_letters(engine: &Engine, name: &str, state: &CursorState) -> u64 {
    end_of_letters(engine, name).max(state.moved_letters.end())
}

/// Returns where to read letters from `from` on. Their expiry does not raise the offset that a
/// cursor saves. So those before a provisional queue are deleted, unless known to be offline.
fn pass_expired(engine: &Engine, topic: &str, state: &Mutex<CursorState>, mut from: u64) -> u64 {
    if !are_queues_provisional(engine) {
        return from;
    }
    let kept = engine.queues().find(topic, 0).map_or(0, |queue| first_offset(engine, &queue));
    let first_copy = copies(engine).map_or(0, |copies| first_offset(engine, &copies));
    let state = state.lock();
    while from < kept {
        from = match state.moved_letters.place(from) {
            Place::Copy(copy) if copy >= first_copy => break,
            Place::Copy(_) => from + 1,
            Place::QueueUntil(end) => end.min(kept),
            Place::Queue => kept,
        };
    }
    from
}

/// Reads the next dead letters of a cursor, and advances `from`. Returns `None` at the end.
pub fn read_letters(
    engine: &Engine,
    (topic, name): (&str, &str),
    state: &Mutex<CursorState>,
    from: &mut u64,
) -> Result<Option<Batch>> {
    let queue = (&*dead_letter_topic(name), 0);
    *from = pass_expired(engine, queue.0, state, *from);
    let mut sent = state.lock().sent_after(*from);
    while let Some(passed) = sent.take_if(|sent| sent.start <= *from) {
        *from = pass_expired(engine, queue.0, state, passed.end);
        sent = state.lock().sent_after(*from);
    }
    let first = QueueOffset::new(*from);
    let is_wanted = |letter: &MessageView<'_>| source_queue(letter, topic).is_some();
    let all = TagFilter::all();
    let place = || {
        let moved = &mut state.lock().moved_letters;
        moved.forget_deleted(engine, queue);
        moved.place(first.get())
    };
    let read = || read_where(engine, queue, first, &all, is_wanted, ReadLimits::new());
    let mut batch = read_unlocked(engine, queue, (first, &place), &is_wanted, &read)?;
    if let Some(sent) = sent {
        end_batch(&mut batch, QueueOffset::new(sent.start));
    }
    *from = batch.next().max(first).get();
    if batch.next() <= first {
        return Ok(None);
    }
    Ok(Some(batch))
}

/// Returns the position of the letter at `offset`, if damage explains the `error` of reading it.
fn damaged_letter(
    engine: &Engine,
    name: &str,
    state: &Mutex<CursorState>,
    offset: u64,
    error: &Error,
) -> Option<Position> {
    let place = state.lock().moved_letters.place(offset);
    match place {
        Place::Copy(copy) => damaged_position(engine, (MOVED_TOPIC, 0), copy, error),
        _ => damaged_position(engine, (&dead_letter_topic(name), 0), offset, error),
    }
}

/// Calls `append` with the job of `queue` that a dead letter contains. Returns false if that job
/// was corrupt. Requires: the letter is verified.
pub fn send_back(
    letter: &MessageView<'_>,
    queue: u32,
    (topic, name): (&str, &str),
    append: impl Fn(&Message<'_>) -> Result<()>,
) -> Result<bool> {
    if letter.property(CORRUPT).is_some() {
        return Ok(false);
    }
    let recipient = format!("{topic}/{name}");
    let kept = letter.stored_properties().filter(|(name, _)| is_sent_back(name));
    let properties: Vec<_> = kept.chain([(RECIPIENT, &*recipient)]).collect();
    let keys: Vec<_> = letter.keys().collect();
    let job = letter
        .to_message(topic, queue)
        .keys(&keys)
        .properties(&properties)
        .reconsume_times(letter.reconsume_times().max(1));
    match append(&job) {
        Err(error) if error.kind() == ErrorKind::TooLarge => {
            let mut marked = job.properties(&properties[..properties.len() - 1]);
            marked.prepared_position = mark(RECIPIENT_MARK, topic, checksum(name.as_bytes()));
            append(&marked)?;
        }
        outcome => outcome?,
    }
    Ok(true)
}

/// Returns false for the properties that describe the failure, those that the store writes, and the
/// times of the first append: a job that is sent back has to run.
fn is_sent_back(name: &str) -> bool {
    use property::{EXPIRES_MS, ID_MS, KEYS, RECORD_CHECKSUM, TAGS};
    let written = [KEYS, TAGS, RECORD_CHECKSUM, RECIPIENT, EXPIRES_MS, ID_MS];
    let is_origin = name.starts_with("DLQ_") || matches!(name, "RETRY_TOPIC" | "ORIGIN_MESSAGE_ID");
    !is_origin && !written.contains(&name)
}

/// Returns true if the message was sent back to another cursor of its topic than `name`.
pub fn is_for_another(message: &MessageView<'_>, name: &str) -> bool {
    if message.prepared_position() & RECIPIENT_MARK != 0 {
        let recipient = marked_value(message, RECIPIENT_MARK, message.topic());
        return recipient.is_some_and(|value| value != checksum(name.as_bytes()));
    }
    // A program that forwards the properties of such a message does not address its own.
    if message.reconsume_times() > 0
        && let Some(address) = message.property(RECIPIENT)
        && let Some((topic, recipient)) = address.split_once('/')
    {
        return topic == message.topic() && recipient != name;
    }
    false
}

/// Like [`is_for_another`], for any message of a batch. Usually reads only their headers.
pub fn has_message_for_another(batch: &Batch, name: &str) -> bool {
    let repeated = batch.iter().filter(|stored| reconsume_times_of(stored.bytes()) > Some(0));
    repeated.filter_map(|stored| stored.decode().ok()).any(|view| is_for_another(&view, name))
}

/// The offsets of the dead letters of a cursor, so that counting reads each only once.
#[derive(Debug, Default)]
pub struct Letters {
    pub offsets: VecDeque<u64>,
    /// The first offset that was not read.
    pub end: u64,
}

impl Letters {
    /// See [`Unfinished`](crate::cursor::moved::Unfinished).
    pub fn first_from(&self, offset: u64) -> Range<u64> {
        let first = self.offsets.get(self.offsets.partition_point(|&other| other < offset));
        first.map_or(0..0, |&first| first..first + 1)
    }

    /// Removes the letters that were sent back, purged or deleted, and adds the new ones.
    pub fn update(
        &mut self,
        engine: &Engine,
        cursor: (&str, &str),
        state: &Mutex<CursorState>,
    ) -> Result<()> {
        let topic = dead_letter_topic(cursor.1);
        let min = start_of(engine, &topic, 0);
        let mut locked = state.lock();
        locked.moved_letters.forget_deleted(engine, (&topic, 0));
        let CursorState { dead_from, moved_letters: moved, .. } = &*locked;
        self.offsets.drain(..self.offsets.partition_point(|offset| offset < dead_from));
        let deleted = self.offsets.partition_point(|&offset| offset < min);
        let kept: Vec<_> = self.offsets.drain(..deleted).filter(|&at| moved.contains(at)).collect();
        kept.into_iter().rev().for_each(|offset| self.offsets.push_front(offset));
        if !locked.sent_letters.is_empty() {
            self.offsets.retain(|&at| locked.sent_after(at).is_none_or(|sent| at < sent.start));
        }
        self.end = self.end.max(*dead_from);
        let end = end_of_own_letters(engine, cursor.1, &locked);
        drop(locked);
        while self.end < end {
            match read_letters(engine, cursor, state, &mut self.end) {
                Ok(None) => break,
                Ok(Some(batch)) => {
                    self.offsets.extend(batch.iter().map(|letter| letter.queue_offset().get()));
                }
                Err(error) => {
                    damaged_letter(engine, cursor.1, state, self.end, &error).ok_or(error)?;
                    // It may belong to this cursor.
                    self.offsets.push_back(self.end);
                    self.end += 1;
                }
            }
        }
        Ok(())
    }
}
