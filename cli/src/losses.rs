//! Summarizes missing messages. A disk holds every n-th segment, so its loss is many ranges.

use std::collections::BTreeMap;

use indicatif::{HumanBytes, HumanCount};
use spanlog::report::Loss;

use crate::message::time_text;
use crate::output::counted;
use crate::table::{Cell, Table};

/// The headings of [`rows`]. Those that start with `>` are aligned to the right.
pub const HEADS: [&str; 7] =
    ["state", "topic", ">queue", ">messages", "between the offsets", "stored from", "until"];

/// Topics that a summary names.
const NAMED_TOPICS: usize = 4;

/// Replaces a [`summary`] during a backfill, which only counts the missing messages at its end.
pub const UNCOUNTED: &str = "messages that it has not indexed yet, and so cannot count";

/// Returns one line about losses, or `None` if there are none.
pub fn summary<'a>(losses: impl IntoIterator<Item = &'a Loss>) -> Option<String> {
    let losses: Vec<_> = losses.into_iter().collect();
    let from_ms = losses.first()?.from_ms;
    let to_ms = losses.last()?.to_ms;
    let mut messages = counted(losses.iter().map(|loss| loss.messages).sum(), "message");
    if losses.iter().any(|loss| loss.is_unindexed()) {
        messages += " and unidentified records";
    }
    let bytes = HumanBytes(losses.iter().map(|loss| loss.bytes).sum());
    let queues = losses.iter().flat_map(|loss| &loss.queues);
    let mut topics: Vec<_> = queues.map(|queue| queue.topic.as_str()).collect();
    topics.sort_unstable();
    topics.dedup();
    let mut text = format!("{messages} ({bytes} of the log)");
    match topics.len() {
        0 => {}
        1..=NAMED_TOPICS => text += &format!(" of {}", topics.join(", ")),
        count => text += &format!(" of {count} topics"),
    }
    let times = match (from_ms.map(time_text), to_ms.map(time_text)) {
        (Some(from), Some(to)) => format!(", stored between {from} and {to}"),
        (Some(from), None) => format!(", stored after {from}"),
        (None, Some(to)) => format!(", stored until {to}"),
        (None, None) => String::new(),
    };
    Some(text + &times)
}

/// Returns a table with the [`rows`] of losses.
pub fn table<'a>(losses: impl IntoIterator<Item = &'a Loss>) -> Table {
    let mut table = Table::new(&HEADS);
    for row in rows(losses) {
        table.row(row.iter().map(Cell::from));
    }
    table
}

/// Returns a row for each queue that misses messages. Requires: `losses` are ordered by position.
pub fn rows<'a>(losses: impl IntoIterator<Item = &'a Loss>) -> Vec<[String; 7]> {
    let mut queues: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let mut unindexed = Vec::new();
    for loss in losses {
        if loss.is_unindexed() {
            unindexed.push(loss);
        }
        for queue in &loss.queues {
            let state = if loss.is_offline { "offline" } else { "lost" };
            queues.entry((state, &queue.topic, queue.queue)).or_default().push((loss, queue));
        }
    }
    let mut rows = Vec::new();
    for loss in unindexed {
        let time = |time_ms: Option<i64>| time_ms.map(time_text).unwrap_or_default();
        let [topic, queue, messages, offsets] = ["unknown", "", "", ""].map(str::to_owned);
        let state = "lost".to_owned();
        rows.push([state, topic, queue, messages, offsets, time(loss.from_ms), time(loss.to_ms)]);
    }
    for ((state, topic, queue), parts) in queues {
        let (first_loss, first) = parts[0];
        let (last_loss, last) = parts[parts.len() - 1];
        rows.push([
            state.to_owned(),
            topic.clone(),
            queue.to_string(),
            HumanCount(parts.iter().map(|(_, part)| part.messages).sum()).to_string(),
            format!("{} and {}", first.offsets.start, last.offsets.end.get().saturating_sub(1)),
            first_loss.from_ms.map(time_text).unwrap_or_default(),
            last_loss.to_ms.map(time_text).unwrap_or_default(),
        ]);
    }
    rows
}
