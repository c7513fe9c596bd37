//! The parts of the page that are lists. Each is empty if it has nothing to show.

use std::cmp::Reverse;
use std::fmt::Write;
use std::time::Duration;

use indicatif::{HumanBytes, HumanCount, HumanDuration};
use spanlog::report::{CursorReport, FollowerReport, QueueReport};

use super::html::{escape, table};
use crate::activity;
use crate::losses;
use crate::output::counted;
use crate::redundancy;
use crate::replication::{lag_bytes, standing, summary};
use crate::status::Reports;
use crate::topics;
use crate::totals::space_rows;

/// Draws the progress of the moves between directories.
pub fn moves(reports: &Reports) -> String {
    let Some(moves) = reports.moves().filter(|moves| moves.remaining_segments > 0) else {
        return String::new();
    };
    let mut out = format!(
        "<div class=\"card\"><p><b>{}, {} left.</b> {} moved since the store was opened.</p>",
        counted(moves.remaining_segments as u64, "segment"),
        HumanBytes(moves.remaining_bytes),
        HumanBytes(moves.moved_bytes)
    );
    if let Some(current) = &moves.current {
        let percent = 100.0 * moves.copied_bytes as f64 / current.len_bytes.max(1) as f64;
        let _ = write!(
            out,
            "<div class=\"bar moving\"><b style=\"width:{percent:.1}%\"></b></div>\
             <p class=\"note\">{percent:.0} % of segment {} copied: {} &rarr; {}</p>",
            HumanCount(current.base.get()),
            escape(&current.from.display().to_string()),
            escape(&current.to.display().to_string())
        );
    }
    out + "</div>\n"
}

/// Says what takes the space, what keeps the oldest segment, and what will be full first.
pub fn space(reports: &Reports) -> String {
    let mut rows = space_rows(reports);
    if let Some(plan) = &reports.plan
        && let Some(first_kept) = plan.decisions.get(plan.delete_count)
    {
        rows.push(("oldest segment", first_kept.to_string()));
    }
    table(["subject", "state"], rows.into_iter().map(|(name, text)| [name.to_owned(), text]))
}

/// Lists the errors and flush times of the disks.
pub fn activity(reports: &Reports) -> String {
    table(activity::HEADS, activity::rows(reports).into_iter())
}

/// Lists the largest topics, and those near their quotas.
pub fn topics(reports: &Reports) -> String {
    table(topics::HEADS, reports.topics().iter().map(topics::row))
}

/// Lists the messages that are missing.
pub fn losses(reports: &Reports) -> String {
    table(losses::HEADS, losses::rows(&reports.inspection.losses).into_iter())
}

/// Lists the cursors, those with the largest lag first.
pub fn cursors(reports: &Reports) -> String {
    let mut cursors: Vec<_> = reports.cursors().iter().collect();
    cursors.sort_by_key(|cursor| Reverse(cursor.lag.bytes));
    let row = |cursor: &&CursorReport| {
        let age = |age_ms| HumanDuration(Duration::from_millis(age_ms)).to_string();
        [
            cursor.name.clone(),
            cursor.topic.clone(),
            HumanCount(cursor.lag.messages).to_string(),
            HumanBytes(cursor.lag.bytes).to_string(),
            cursor.lag.age_ms.map(age).unwrap_or_default(),
        ]
    };
    table(["cursor", "topic", ">lag", ">size", ">oldest"], cursors.iter().map(row))
}

/// Shows the role of the store, and the lag of itself or of its followers.
pub fn replication(reports: &Reports) -> String {
    let Some(report) = &reports.replication else { return String::new() };
    if report.address.is_none() && report.leader.is_none() {
        return String::new();
    }
    let lag = lag_bytes(report).map(|bytes| format!("; lag: {}", HumanBytes(bytes)));
    let row = |follower: &FollowerReport| {
        [
            follower.address.clone(),
            if follower.is_rocketmq { "RocketMQ" } else { "spanlog" }.into(),
            standing(follower).into(),
            HumanBytes(report.flushed.since(follower.position)).to_string(),
        ]
    };
    let followers = table(["follower", "kind", "state", ">lag"], report.followers.iter().map(row));
    format!("<p>{}{}</p>\n{followers}", escape(&summary(report)), lag.unwrap_or_default())
}

/// Lists the policy in force.
pub fn policy(reports: &Reports) -> String {
    let inspection = &reports.inspection;
    let mut rows = reports.policy_rows();
    if let Some(text) = redundancy::text(&inspection.redundancy, &inspection.directories) {
        rows.insert(0, ("redundancy", text));
    }
    let rows = rows.into_iter().map(|(name, text)| [name.to_owned(), text]);
    table(["setting", "value"], rows)
}

/// Lists the consume queues.
pub fn queues(reports: &Reports) -> String {
    let row = |row: &QueueReport| {
        let min = row.bounds.min;
        let max = row.bounds.max;
        let count = HumanCount(max.since(min)).to_string();
        [row.topic.clone(), row.queue.to_string(), min.to_string(), max.to_string(), count]
    };
    let heads = ["topic", ">queue", ">first", ">next", ">messages"];
    table(heads, reports.inspection.queues.iter().map(row))
}
