//! `spanlog rocketmq groups`: shows the topics and consumer groups of a RocketMQ broker.

use std::time::UNIX_EPOCH;

use indicatif::HumanCount;
use serde::Serialize;
use spanlog::jobs::CursorOffsets;
use spanlog::read::Bounds;
use spanlog::record::is_system_topic;
use spanlog::report::QueueReport;
use spanlog::{QueueOffset, ReadLimits, Result, Store};
use spanlog_args::broker::topics::{TABLE, Topics};
use spanlog_args::broker::{self, consumer_offsets};
use spanlog_args::failure::Outcome;
use spanlog_args::store::Target;

use crate::cursors::age_text;
use crate::opening::Open;
use crate::output::Output;
use crate::rocketmq::offsets;
use crate::table::Table;

/// The end of the help.
pub const AFTER_HELP: &str = "\
Examples:
  spanlog rocketmq groups --conf /etc/rocketmq/broker.conf
  spanlog rocketmq groups --conf broker.conf --json | jq '.groups[] | select(.lag > 1000)'

The command reads config/topics.json and config/consumerOffset.json, and omits system topics. It
changes nothing, and the broker may be running; a broker saves its offsets every 5 seconds by
default. `spanlog cursors list` shows the consumers of spanlog itself.

In JSON the output is one object: topics (each with topic, queues, messages) and groups (each with
group, topic, lag, age_ms, queues). Each queue has queue, offset (null if the group has none),
bounds, lag, age_ms (of the oldest message that is not consumed, or null).";

#[derive(Serialize)]
struct Report {
    topics: Vec<Topic>,
    groups: Vec<Group>,
}

#[derive(Serialize)]
struct Topic {
    topic: String,
    queues: u64,
    messages: u64,
}

/// The progress of a group in one topic.
#[derive(Serialize)]
struct Group {
    group: String,
    topic: String,
    lag: u64,
    age_ms: Option<u64>,
    queues: Vec<GroupQueue>,
}

#[derive(Serialize)]
struct GroupQueue {
    queue: u32,
    offset: Option<QueueOffset>,
    bounds: Bounds,
    lag: u64,
    age_ms: Option<u64>,
}

/// Runs `spanlog rocketmq groups`.
pub fn run(target: Target, output: &mut Output) -> Outcome<()> {
    let store = target.open_read_only(output)?;
    let queues = store.queues()?;
    let report = Report { topics: topics(&store, &queues)?, groups: groups(&store, &queues)? };
    if output.is_json() { output.object(&report) } else { print(report, output) }
}

/// Requires: `queues` is ordered by topic.
fn of_topic<'a>(queues: &'a [QueueReport], topic: &str) -> &'a [QueueReport] {
    let rest = &queues[queues.partition_point(|queue| *queue.topic < *topic)..];
    &rest[..rest.partition_point(|queue| queue.topic == topic)]
}

fn topics(store: &Store, queues: &[QueueReport]) -> Result<Vec<Topic>> {
    let content = Topics::of(store)?.content;
    let mut topics = Vec::new();
    for (topic, settings) in content[TABLE].as_object().into_iter().flatten() {
        let lengths =
            of_topic(queues, topic).iter().map(|report| report.bounds.max.since(report.bounds.min));
        let queues = settings["readQueueNums"].as_u64().unwrap_or(0);
        topics.push(Topic { topic: topic.clone(), queues, messages: lengths.sum() });
    }
    topics.retain(|row| !is_system_topic(&row.topic));
    topics.sort_by(|a, b| a.topic.cmp(&b.topic));
    Ok(topics)
}

fn groups(store: &Store, queues: &[QueueReport]) -> Result<Vec<Group>> {
    let mut all =
        broker::read_live(store, offsets::FILE, consumer_offsets::parse)?.unwrap_or_default();
    all.retain(|report| !is_system_topic(&report.topic));
    all.sort_by(|a, b| a.name.cmp(&b.name));
    let group = |CursorOffsets { topic, name, offsets }| {
        let progress =
            |report: &QueueReport| progress(store, report, offsets.get(&report.queue).copied());
        let queues: Vec<_> = of_topic(queues, &topic).iter().map(progress).collect();
        let lag = queues.iter().map(|queue| queue.lag).sum();
        let age_ms = queues.iter().filter_map(|queue| queue.age_ms).max();
        Group { group: name, topic, lag, age_ms, queues }
    };
    Ok(all.into_iter().map(group).collect())
}

fn progress(store: &Store, report: &QueueReport, offset: Option<QueueOffset>) -> GroupQueue {
    let QueueReport { queue, bounds, .. } = *report;
    let first = offset.unwrap_or(QueueOffset::ZERO).max(bounds.min).min(bounds.max);
    let lag = bounds.max.since(first);
    let age_ms = if lag > 0 { age_ms(store, report, first) } else { None };
    GroupQueue { queue, offset, bounds, lag, age_ms }
}

/// Returns the age of a message, if it can be read.
fn age_ms(store: &Store, queue: &QueueReport, offset: QueueOffset) -> Option<u64> {
    let one = ReadLimits::new().max_messages(1);
    let batch = store.read(&queue.topic, queue.queue, offset, one).ok()?;
    let stored_ms = u64::try_from(batch.get(0)?.decode().ok()?.store_ms()).ok()?;
    Some((UNIX_EPOCH.elapsed().ok()?.as_millis() as u64).saturating_sub(stored_ms))
}

fn print(report: Report, output: &mut Output) -> Outcome<()> {
    output.heading("Topics")?;
    let mut table = Table::new(&["topic", ">queues", ">messages"]);
    for Topic { topic, queues, messages } in report.topics {
        table.row([topic.into(), queues.into(), HumanCount(messages).into()]);
    }
    table.write(output)?;
    output.heading("\nConsumer groups")?;
    let mut table = Table::new(&["group", "topic", ">lag", ">oldest"]);
    for Group { group, topic, lag, age_ms, .. } in report.groups {
        table.row([group.into(), topic.into(), HumanCount(lag).into(), age_text(age_ms).into()]);
    }
    table.write(output)
}
