//! Collects the data that the page shows.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use indicatif::BinaryBytes;
use spanlog::{
    CursorReport, Inspection, MessageView, Position, ReadLimits, SegmentDecision, SegmentReport,
    Store,
};

use crate::failure::Outcome;
use crate::output::counted;

/// The data shown on the page.
#[derive(Debug)]
pub struct MapData {
    /// Root directory of the store.
    pub root: PathBuf,
    /// State of the store.
    pub inspection: Inspection,
    /// Store times of the first record by segment base, in milliseconds since 1970. Empty segments
    /// are missing.
    pub times: HashMap<u64, i64>,
    /// Retention decisions by segment base.
    pub decisions: HashMap<u64, SegmentDecision>,
    /// The current time, in milliseconds since 1970.
    pub now_ms: i64,
    /// Positions of the cursors.
    pub cursors: Vec<Marker>,
}

/// A labelled position in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marker {
    /// Label.
    pub name: String,
    /// Position in the log.
    pub position: u64,
    /// Details, one per line.
    pub text: String,
}

impl MapData {
    /// Collects the data from a store.
    pub fn of(store: &Store) -> Outcome<Self> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let inspection = store.inspect()?;
        let first = |row: &SegmentReport| Some((row.base.get(), first_time(store, row.base)?));
        let decisions = store.plan_clean(false)?.decisions.into_iter();
        Ok(Self {
            root: store.root().to_owned(),
            times: inspection.segments.iter().filter_map(first).collect(),
            inspection,
            decisions: decisions.map(|decision| (decision.base.get(), decision)).collect(),
            now_ms: i64::try_from(now.as_millis()).unwrap_or(i64::MAX),
            cursors: cursors(store)?,
        })
    }
}

/// Returns a marker for each cursor.
fn cursors(store: &Store) -> Outcome<Vec<Marker>> {
    store.cursors()?.iter().map(|cursor| marker(store, cursor)).collect()
}

/// Returns a marker at the first message that the cursor has not acknowledged.
fn marker(store: &Store, cursor: &CursorReport) -> Outcome<Marker> {
    let mut position = store.watermarks()?.indexed.get();
    for queue in &cursor.queues {
        let limits = ReadLimits { max_messages: 1, ..ReadLimits::default() };
        let from = queue.acknowledged.max(queue.bounds.min);
        let batch = store.read(&cursor.topic, queue.queue, from, limits)?;
        if let Some(first) = batch.get(0) {
            position = position.min(first.position().get());
        }
    }
    let name = format!("{} ({})", cursor.name, cursor.topic);
    Ok(Marker { name, position, text: lag_text(cursor) })
}

/// Maximum number of queues listed in the details of a cursor.
const MAX_QUEUES: usize = 16;

fn lag_text(cursor: &CursorReport) -> String {
    let lag = cursor.lag;
    let mut text = format!("lag: {}, {}", counted(lag.messages, "message"), BinaryBytes(lag.bytes));
    if let Some(age) = lag.age_ms {
        let _ = write!(text, ", oldest {} s old", age / 1000);
    }
    for queue in cursor.queues.iter().take(MAX_QUEUES) {
        let at = queue.acknowledged;
        let end = queue.bounds.max;
        let _ = write!(text, "\nqueue {}: offset {at} of {end}", queue.queue);
    }
    if cursor.queues.len() > MAX_QUEUES {
        let _ = write!(
            text,
            "\nand {} more",
            counted((cursor.queues.len() - MAX_QUEUES) as u64, "queue")
        );
    }
    text
}

/// Returns the store time of the first record in a segment, if there is one.
fn first_time(store: &Store, base: Position) -> Option<i64> {
    Some(MessageView::parse(&store.get(base).ok()?).ok()?.store_ms())
}
