//! One moment of a store: a durable end of its log, and all that belongs to it.

use std::collections::BTreeMap;
use std::time::Duration;

use spanlog_engine::base::notifier::Notifier;
use spanlog_engine::base::offsets::{NextOffsets, Position, QueueOffset};
use spanlog_engine::disk::Deadline;
use spanlog_engine::engine::losses::assigned_end;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::index::consume_queue::origin;
use spanlog_engine::options::Durability;
use spanlog_engine::read::check_end_is_readable;

use super::durable::{lost_by_flush, make_durable};
use crate::delay::ParkedSet;
use crate::journal::{Content, Deletions, forgotten_ms};
use crate::store::LocalStore;

/// A writing process saves within this time how far it has flushed.
const WATERMARKS_TIME: Duration = Duration::from_secs(7);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What a copy gets.
#[derive(Debug)]
pub struct Moment {
    pub start: Position,
    /// The earlier records are durable and acknowledged.
    pub end: Position,
    /// The next offsets, counting missing records too.
    pub queue_ends: NextOffsets,
    /// It is not later than `end`. The changes in between are among the records. An error fails
    /// the copy once it has those.
    pub journal: Result<Content>,
    /// The journal may lack those that were made on a full disk.
    pub deletions: Deletions,
    /// True if the store has ever forgotten a deleted topic.
    pub has_forgotten: bool,
    /// Where the queues began, as far as that is known.
    pub origins: BTreeMap<(String, u32), Position>,
    /// The offsets below which the store has no parked messages.
    pub parked_starts: NextOffsets,
    /// The snapshot of the parked messages. It is not later than `end`, and may be empty.
    pub parked: ParkedSet,
}

impl Moment {
    /// Returns the present moment of a store, or the latest durable one that reaches `least`.
    pub fn of(store: &LocalStore, least: Position) -> Result<Self> {
        let engine = &store.engine;
        let log = engine.log();
        store.refresh()?;
        check_end_is_readable(engine)?;
        let leaves_flushing = leaves_flushing_to_writer(store);
        if leaves_flushing && engine.options().background {
            wait_for_watermarks(store)?;
        }
        let mut deletions = engine.queues().deletions();
        let mut journal = store.journal.export(|| store.refresh());
        let parked_starts = store.parking.starts()?;
        let start = log.start();
        store.wait_indexed()?;
        let parked = store.parking.saved();
        // A name that is forgotten meanwhile would have offsets from two of its uses.
        let read_ends = || -> Result<_> {
            let current = engine.queues().deletions();
            deletions.retain(|name, end| current.get(name).is_some_and(|now| *end <= *now));
            Ok((queue_ends(store)?, origins(store), log.visible().end()))
        };
        let (ends, may_lack_topics) = match &store.view {
            Some(view) => view.between_refreshes(read_ends),
            None => (store.cursors.without_forgetting(read_ends), false),
        };
        let (mut queue_ends, origins, visible) = ends?;
        let changed_at = journal.as_ref().map_or(Position::ZERO, Content::position);
        let durable = log.flushed().max(least).max(changed_at);
        let wanted = if leaves_flushing { durable.min(visible) } else { visible };
        let end = make_durable(store, least..wanted)?;
        if end < visible {
            log::warn!("leaving out the last {} bytes, which are not durable yet", visible - end);
            limit_ends(store, &mut queue_ends, end)?;
        }
        if end < wanted {
            journal = Err(lost_by_flush(log, end..wanted));
        }
        let has_forgotten = store.journal.read(forgotten_ms).is_ok_and(|time| time.is_some());
        if has_forgotten && may_lack_topics {
            let text = "the source has fallen behind its retention: repeat the copy";
            return Err(Error::new(ErrorKind::Gone, text).at(engine.root()));
        }
        Ok(Self {
            start,
            end,
            queue_ends,
            journal,
            deletions,
            has_forgotten,
            origins,
            parked_starts,
            parked: if parked.position <= end { parked } else { ParkedSet::default() },
        })
    }
}

/// Returns true if another process writes the store, and spares its disk with rare flushes.
fn leaves_flushing_to_writer(store: &LocalStore) -> bool {
    let Durability::Async { interval, .. } = store.engine.policy().durability else { return false };
    store.view.is_some() && interval > WATERMARKS_TIME
}

/// Waits until the writing process has saved how much of the present log is durable.
fn wait_for_watermarks(store: &LocalStore) -> Result<()> {
    let log = store.engine.log();
    let end = log.appended();
    let deadline = Deadline::after(WATERMARKS_TIME);
    while log.flushed() < end && !deadline.remaining().is_zero() {
        Notifier::default().wait(POLL_INTERVAL);
        store.refresh()?;
    }
    Ok(())
}

fn queue_ends(store: &LocalStore) -> Result<NextOffsets> {
    let mut ends = NextOffsets::new();
    for queue in store.engine.queues().all() {
        ends.insert((queue.topic().to_owned(), queue.id()), assigned_end(&store.engine, &queue)?);
    }
    Ok(ends)
}

fn origins(store: &LocalStore) -> BTreeMap<(String, u32), Position> {
    let mut origins = BTreeMap::new();
    for queue in store.engine.queues().all() {
        if origin(&queue) > Position::ZERO {
            origins.insert((queue.topic().to_owned(), queue.id()), origin(&queue));
        }
    }
    origins
}

/// Takes the messages from `position` on out of the `ends`.
fn limit_ends(store: &LocalStore, ends: &mut NextOffsets, position: Position) -> Result<()> {
    for ((topic, id), end) in ends {
        let Some(queue) = store.engine.queues().find(topic, *id) else { continue };
        let first = QueueOffset::new(queue.first_at(position)?);
        if first < queue.bounds().max {
            *end = first;
        }
    }
    Ok(())
}
