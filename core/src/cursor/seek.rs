//! Moving cursors to an offset or a time.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use spanlog_engine::Engine;
use spanlog_engine::base::offsets::QueueOffset;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::consume_queue::ConsumeQueue;
use spanlog_engine::read::{Boundary, offset_at};

use crate::cursor::cursors::Cursors;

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
        let mut state = self.get(topic, name)?.state().clone();
        let mut queues = self.engine.queues().of_topic(topic);
        queues.retain(|queue| !state.fixed_queues || state.queues.contains_key(&queue.id()));
        for (queue, offset) in targets(&self.engine, topic, &queues, seek)? {
            state.queues.entry(queue).or_default().seek(offset);
        }
        self.put(topic, name, state)?;
        self.make_durable()
    }
}

/// Returns the offset in each queue to which a seek leads.
pub fn targets(
    engine: &Engine,
    topic: &str,
    queues: &[Arc<ConsumeQueue>],
    seek: Seek,
) -> Result<Vec<(u32, u64)>> {
    let mut targets = Vec::new();
    match seek {
        Seek::Start => {
            for queue in queues {
                targets.push((queue.id(), queue.bounds().min.get()));
            }
        }
        Seek::End => {
            for queue in queues {
                engine.index_queue(queue, u64::MAX)?;
                targets.push((queue.id(), queue.bounds().max.get()));
            }
        }
        Seek::Time { time_ms } => {
            engine.clock().check_unit("the time", time_ms)?;
            for queue in queues {
                let offset = offset_at(engine, topic, queue.id(), time_ms, Boundary::Lower)?;
                targets.push((queue.id(), offset.get()));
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
            engine.index_queue(found, offset.get())?;
            check_within(found, offset)?;
            targets.push((queue, offset.get()));
        }
    }
    Ok(targets)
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
