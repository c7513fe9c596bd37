//! `spanlog cursors config`: the options that are saved with a cursor.

use std::time::Duration;

use clap::Args;
use spanlog::CursorOptions;
use spanlog::quantity::{format_duration, format_size_bytes, parse_duration, parse_size_bytes};
use spanlog::report::CursorReport;
use spanlog_args::failure::Outcome;

use super::name::CursorName;
use crate::opening::Open;
use crate::output::Output;
use crate::table::Table;
use crate::unlimited::{UNLIMITED, limit};

const AFTER_HELP: &str = "\
Options that are not given stay as they are. Running programs follow at once, and one that starts
again with its old values undoes nothing. In JSON the output is that of `spanlog cursors list`.";

/// The arguments of `spanlog cursors config`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct ConfigArgs {
    /// Time after which a message that was not acknowledged is delivered again
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    visibility: Option<Duration>,
    /// Maximum number of messages per queue that may be in process
    #[arg(long, value_name = "N")]
    max_pending: Option<usize>,
    /// Number of deliveries after which a message becomes a dead letter, or `unlimited`
    #[arg(long, value_name = "N",
        value_parser = |text: &str| limit(text, str::parse, u32::MAX))]
    max_attempts: Option<u32>,
    /// Age up to which unacknowledged messages are kept from deletion, or `unlimited`
    #[arg(long, value_name = "DURATION",
        value_parser = |text: &str| limit(text, parse_duration, Duration::MAX))]
    hold_age: Option<Duration>,
    /// Latest bytes of the log in which they are kept, or `unlimited`; 0 keeps none
    #[arg(long, value_name = "SIZE",
        value_parser = |text: &str| limit(text, parse_size_bytes, u64::MAX))]
    hold_bytes: Option<u64>,
    /// Whether queues with higher numbers are served first
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
        default_missing_value = "true")]
    by_priority: Option<bool>,
    /// Whether each queue is processed in order
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
        default_missing_value = "true")]
    ordered: Option<bool>,
    #[command(flatten)]
    cursor: CursorName,
}

/// Runs `spanlog cursors config`.
pub fn run(args: &ConfigArgs, output: &mut Output) -> Outcome<()> {
    let CursorName { topic, name, store } = &args.cursor;
    let mut options = CursorOptions::new();
    options.visibility = args.visibility;
    options.max_pending = args.max_pending;
    options.max_attempts = args.max_attempts;
    options.hold_age = args.hold_age;
    options.hold_bytes = args.hold_bytes;
    options.by_priority = args.by_priority;
    options.ordered = args.ordered;
    let target = store.target()?;
    let store = if options == CursorOptions::new() {
        target.open_read_only(output)?
    } else {
        let store = target.open_for_change(output)?;
        store.configure_cursor(topic, name, &options)?;
        store
    };
    let report = args.cursor.find(&store)?;
    store.close()?;
    if output.is_json() { output.object(&report) } else { print(&report, output) }
}

fn print(report: &CursorReport, output: &mut Output) -> Outcome<()> {
    let limit =
        |value: Option<u64>, format: fn(u64) -> String| value.map_or(UNLIMITED.into(), format);
    let format_ms = |ms| format_duration(Duration::from_millis(ms));
    let rows = [
        ("visibility", format_ms(report.visibility_ms)),
        ("max-pending", report.max_pending.to_string()),
        ("max-attempts", limit(report.max_attempts.map(u64::from), |count| count.to_string())),
        ("hold-age", limit(report.hold_age_ms, format_ms)),
        ("hold-bytes", limit(report.hold_bytes, format_size_bytes)),
        ("by-priority", report.by_priority.to_string()),
        ("ordered", report.ordered.to_string()),
    ];
    let mut table = Table::new(&["option", "value"]);
    for (name, value) in rows {
        table.row([name.into(), value.into()]);
    }
    table.write(output)
}
