//! `spanlog topics`: the space that topics take, and their limits.

use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::{HumanBytes, HumanCount};
use spanlog::quantity::{format_duration, parse_duration, parse_size_bytes};
use spanlog::report::TopicReport;
use spanlog_args::failure::Outcome;
use spanlog_args::store::StoreArgs;

use crate::opening::Open;
use crate::output::Output;
use crate::table::{Cell, Table};
use crate::unlimited::limit;

const AFTER_HELP: &str = "\
Examples:
  spanlog topics config --root /data/log --topic debug --retention 1h --quota 10GiB
  spanlog topics config --root /data/log --topic debug --quota unlimited
  spanlog topics list --root /data/log

Expired messages are no longer returned, and no longer count against the quota. Unfinished jobs do
not expire. All topics share the log, so space returns only with whole segments: when the oldest one
has no other messages, or the retention of the store deletes it.

In JSON the output is one object for each topic: see TopicReport in docs/reference/reports.md.";

/// The headings of [`row`].
pub const HEADS: [&str; 6] = ["topic", ">messages", ">size", "quota", "retention", "kept for"];

/// The arguments of `spanlog topics`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct TopicsArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the largest topics, with their limits and what keeps their messages
    List {
        /// Maximum number of topics
        #[arg(long, value_name = "N", default_value_t = 100)]
        count: usize,
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Show or change the limits of a topic; those that are not given stay as they are
    Config(ConfigArgs),
}

#[derive(Args, Debug)]
struct ConfigArgs {
    /// The topic, which need not exist yet
    #[arg(long)]
    topic: String,
    /// Age at which its messages expire, or `unlimited` for the retention of the store
    #[arg(long, value_name = "DURATION",
        value_parser = |text: &str| limit(text, parse_duration, Duration::MAX))]
    retention: Option<Duration>,
    /// Length of its messages above which appends to it are refused, or `unlimited`
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| limit(text, parse_size_bytes, 0))]
    quota: Option<u64>,
    #[command(flatten)]
    store: StoreArgs,
}

/// Runs `spanlog topics`.
pub fn run(args: &TopicsArgs, output: &mut Output) -> Outcome<()> {
    let reports = match &args.action {
        Action::List { count, store } => {
            store.target()?.open_read_only(output)?.topic_usage(None, *count)?
        }
        Action::Config(args) => configure(args, output)?,
    };
    if output.is_json() {
        return reports.iter().try_for_each(|report| output.object(report));
    }
    table(&reports).write(output)
}

fn configure(args: &ConfigArgs, output: &Output) -> Outcome<Vec<TopicReport>> {
    let ConfigArgs { topic, retention, quota, store } = args;
    if retention.is_none() && quota.is_none() {
        return Ok(store.target()?.open_read_only(output)?.topic_usage(Some(topic), 1)?);
    }
    let store = store.target()?.open_for_change(output)?;
    let mut retention = *retention;
    let mut quota = *quota;
    if let Some(old) = store.topic_usage(Some(topic), 1)?.pop() {
        retention = retention.or(old.retention_ms.map(Duration::from_millis));
        quota = quota.or(old.quota_bytes);
    }
    store.set_topic_limits(topic, retention, quota.unwrap_or(0))?;
    let reports = store.topic_usage(Some(topic), 1)?;
    store.close()?;
    Ok(reports)
}

/// Returns a table of topics.
pub fn table(reports: &[TopicReport]) -> Table {
    let mut table = Table::new(&HEADS);
    for report in reports {
        table.row(row(report).map(Cell::from));
    }
    table
}

/// Describes a topic.
pub fn row(report: &TopicReport) -> [String; 6] {
    let quota = report.quota_bytes.map(|quota| {
        let percent = 100.0 * report.counted_bytes as f64 / quota as f64;
        format!("{percent:.0} % of {}", HumanBytes(quota))
    });
    let retention = report.retention_ms.map(|ms| format_duration(Duration::from_millis(ms)));
    let mut keepers = Vec::new();
    if let Some(cursor) = &report.held_by {
        keepers.push(format!("cursor {cursor} ({})", HumanBytes(report.held_bytes)));
    }
    if report.parked_bytes > 0 {
        keepers.push(format!("delays and transactions ({})", HumanBytes(report.parked_bytes)));
    }
    if keepers.is_empty() && report.messages > 0 {
        keepers.push("retention".to_owned());
    }
    [
        report.topic.clone(),
        HumanCount(report.messages).to_string(),
        HumanBytes(report.bytes).to_string(),
        quota.unwrap_or_default(),
        retention.unwrap_or_default(),
        keepers.join(", "),
    ]
}
