//! Moving cursors to an offset or a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::engine::losses::are_queues_provisional;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::consume_queue::{Bounds, ConsumeQueue};
use spanlog_engine::read::{Boundary, offset_at};

use crate::cursor::cursors::Cursors;
use crate::cursor::letters::start_of;
use crate::cursor::progress::Progress;
use crate::cursor::provisional::first_offset;
use crate::cursor::state::CursorState;
use crate::cursor::view::CursorView;

/// Where a cursor continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Seek {
    /// At the first message kept in each queue.
    Start,
    /// After the last message of each queue.
    End,
    /// At an offset of one queue. The other queues do not change.
    Offset {
        /// The queue's number.
        queue: u32,
        /// The offset, from the first one kept to the end of the queue.
        offset: QueueOffset,
    },
    /// At the first message of each queue that was stored at or after a time.
    Time {
        /// Store time, in milliseconds since 1970.
        time_ms: i64,
    },
}

impl Cursors {
    /// Moves a cursor that is not open, durably.
    pub fn reset(&self, topic: &str, name: &str, seek: Seek) -> Result<()> {
        let entry = self.get(topic, name)?;
        let view = entry.view(&self.engine);
        let mut queues = self.engine.queues().of_topic(topic);
        queues.retain(|queue| view.covers(queue.id()));
        let found = targets(&view, &queues, seek)?;
        self.change_unused(&entry, |state| {
            for target in found {
                target.apply(state.queues.entry(target.queue).or_default());
            }
        })?;
        self.make_durable()
    }

    /// Replaces the progress of a cursor that is not open, or creates the cursor. Does not flush.
    pub fn set_offsets(
        &self,
        topic: &str,
        name: &str,
        offsets: &BTreeMap<u32, QueueOffset>,
    ) -> Result<()> {
        let set = |state: &mut CursorState| {
            let mut queues = Vec::new();
            for (&id, &offset) in offsets {
                let queue = self.engine.queues().find(topic, id);
                let bounds = queue.map(|queue| queue.bounds()).unwrap_or_default();
                queues.push((id, progress_at(offset, bounds, state.queues.get(&id))));
            }
            state.queues = queues.into_iter().collect();
        };
        if let Some(entry) = self.find(topic, name) {
            return self.change_unused(&entry, set);
        }
        // The consumer groups of a broker hold nothing, and many of them are no longer in use.
        let mut state = CursorState { hold_bytes: Some(0), ..CursorState::default() };
        set(&mut state);
        self.put(topic, name, state)
    }
}

/// Returns the progress of a consumer that has reached `offset` in a queue. It cannot have seen the
/// jobs of which only copies are left, so those of the `old` progress stay unfinished.
fn progress_at(offset: QueueOffset, bounds: Bounds, old: Option<&Progress>) -> Progress {
    let next = offset.min(bounds.max).get();
    let Some(old) = old else { return Progress::new(next) };
    let originals_from = old.moved.originals_from(bounds);
    let moved = old.moved_below(originals_from);
    let mut progress =
        Progress::new(if moved.is_empty() { next } else { next.max(originals_from) });
    progress.moved = old.moved.clone();
    for offset in moved.into_iter().flat_map(|piece| piece.offsets) {
        progress.requeue(offset);
    }
    progress
}

/// Where a seek leads in one queue.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    pub queue: u32,
    offset: u64,
    /// Of the messages below this offset, only the moved ones are left.
    originals_from: u64,
}

impl Target {
    /// Ends all deliveries, and continues here. The moved jobs from here on stay unfinished,
    /// and like the others they are no longer dead.
    pub fn apply(self, progress: &mut Progress) {
        let next = progress.next().min(self.originals_from).max(self.offset);
        let moved = progress.moved_below(next);
        progress.seek(next);
        progress.skip(self.offset..next);
        for piece in moved {
            for offset in piece.offsets.start.max(self.offset)..piece.offsets.end {
                progress.requeue(offset);
            }
        }
    }
}

/// Returns where a seek leads in each queue.
pub fn targets(
    view: &CursorView<'_>,
    queues: &[Arc<ConsumeQueue>],
    seek: Seek,
) -> Result<Vec<Target>> {
    let mut targets = Vec::new();
    for (queue, offset) in offsets(view, queues, seek)? {
        let (mut originals_from, moved) = view.moved_jobs(queue);
        let mut first = None;
        for at in moved.into_iter().flat_map(|piece| piece.offsets) {
            let is_included = match seek {
                Seek::Start => true,
                Seek::End => false,
                Seek::Offset { .. } => at >= offset,
                Seek::Time { time_ms } => {
                    offset <= originals_from && view.store_ms(queue, at)? >= Some(time_ms)
                }
            };
            if is_included {
                first = Some(at);
                break;
            }
        }
        if matches!(seek, Seek::Start)
            && are_queues_provisional(view.engine)
            && offset < start_of(view.engine, view.topic, queue)
        {
            // The originals from there on are only offline.
            originals_from = offset;
            first = first.filter(|at| *at < offset);
        }
        let offset = first.unwrap_or(offset.max(originals_from));
        targets.push(Target { queue, offset, originals_from });
    }
    Ok(targets)
}

/// Returns the offset in each queue to which a seek leads among the messages that were not moved.
fn offsets(
    view: &CursorView<'_>,
    queues: &[Arc<ConsumeQueue>],
    seek: Seek,
) -> Result<Vec<(u32, u64)>> {
    let CursorView { engine, topic, .. } = *view;
    let mut targets = Vec::new();
    match seek {
        Seek::Start => {
            for queue in queues {
                targets.push((queue.id(), first_offset(engine, queue)));
            }
        }
        Seek::End => {
            for queue in queues {
                engine.index_queue(queue, u64::MAX)?;
                let end = queue.bounds().max.get().max(view.end_of_moved(queue.id()));
                targets.push((queue.id(), end));
            }
        }
        Seek::Time { time_ms } => {
            engine.clock().check_unit("the time", time_ms)?;
            for queue in queues {
                let offset = offset_at(engine, topic, queue.id(), time_ms, Boundary::Lower)?;
                targets.push((queue.id(), skip_earlier_copies(view, queue, offset, time_ms)?));
            }
        }
        Seek::Offset { queue, offset } => {
            let is_listed = queues.iter().any(|listed| listed.id() == queue);
            let found = match engine.queues().find(topic, queue) {
                Some(found) if is_listed => found,
                _ => {
                    let text = format!("the cursor has no queue {queue} of topic {topic}");
                    return Err(Error::new(ErrorKind::Invalid, text));
                }
            };
            engine.index_queue(&found, offset.get())?;
            let (originals_from, moved) = view.moved_jobs(queue);
            let first = moved.first().map_or(u64::MAX, |piece| piece.offsets.start);
            let is_copy = (first..=originals_from).contains(&offset.get())
                || (found.bounds().max.get()..=view.end_of_moved(queue)).contains(&offset.get());
            if !is_copy {
                check_within(&found, offset)?;
            }
            targets.push((queue, offset.get()));
        }
    }
    Ok(targets)
}

/// Returns `offset`, or if that ends the queue, the offset after the later messages that only exist
/// as copies and were stored before `time_ms`.
fn skip_earlier_copies(
    view: &CursorView<'_>,
    queue: &ConsumeQueue,
    offset: QueueOffset,
    time_ms: i64,
) -> Result<u64> {
    let bounds = queue.bounds();
    let mut target = offset.get();
    if bounds.min == bounds.max || offset < bounds.max {
        return Ok(target);
    }
    for at in view.copied_from(queue.id(), target).into_iter().flat_map(|piece| piece.offsets) {
        // A lost copy is passed only if a later one is.
        let Some(store_ms) = view.store_ms(queue.id(), at)? else { continue };
        if store_ms >= time_ms {
            break;
        }
        target = at + 1;
    }
    Ok(target)
}

fn check_within(queue: &ConsumeQueue, offset: QueueOffset) -> Result<()> {
    let bounds = queue.bounds();
    let (kind, text, limit) = match offset {
        offset if offset < bounds.min => {
            (ErrorKind::Gone, "retention deleted the message at this offset", bounds.min)
        }
        offset if offset > bounds.max => {
            (ErrorKind::Invalid, "the offset is past the end of the queue", bounds.max)
        }
        _ => return Ok(()),
    };
    Err(Error::new(kind, text).with_offset(offset.get()).with_limit(limit.get()))
}
