//! `spanlog inspect`: shows the state of a store.

mod metrics;

use anstyle::{AnsiColor, Style};
use clap::{Arg, Args, Subcommand};
use indicatif::{HumanBytes, HumanCount};
use spanlog::report::Inspection;
use spanlog_args::failure::Outcome;
use spanlog_args::store::{StoreArgs, Target};

use crate::copy::age_text;
use crate::disks::directory_table;
use crate::message::time_text;
use crate::opening::Open;
use crate::output::Output;
use crate::status::TimeoutArgs;
use crate::table::Table;
use crate::totals::log_bytes;
use crate::{losses, map, scrub};

const AFTER_HELP: &str = "\
Examples:
  spanlog inspect --root /data/log
  spanlog inspect --conf /etc/rocketmq/broker.conf --json | jq '.queues[]'

In JSON the output is one object: root, was_clean, watermarks (start, flushed, indexed, appended),
segment_size, store_bytes, capacity_bytes, index_bytes, root_disk, directories, segments, queues,
offline, losses, scrub, refused, unfreed, poisoned, journal_damage, backup_age_ms, maps,
backfill_bytes.

The store is opened read-only, so another process may write it at the same time. Then, and after a
crash, `flushed` is the position that was last saved; the log ends at `appended`.";

/// The arguments of `spanlog inspect`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP, mut_args = |arg: Arg| arg.global(true))]
pub struct InspectArgs {
    #[command(subcommand)]
    view: Option<View>,
    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Debug, Subcommand)]
enum View {
    /// Print metrics as OpenMetrics text
    #[command(after_help = metrics::AFTER_HELP)]
    Metrics,
    /// Draw a map of the store as an HTML page
    #[command(after_help = map::AFTER_HELP)]
    Map(TimeoutArgs),
}

/// Runs `spanlog inspect`.
pub fn run(args: &InspectArgs, output: &mut Output) -> Outcome<()> {
    match args.view {
        Some(View::Metrics) => metrics::run(args.store.target()?, output),
        Some(View::Map(timeout)) => map::run(&args.store, timeout, output),
        None => show(args.store.target()?, output),
    }
}

fn show(target: Target, output: &mut Output) -> Outcome<()> {
    let store = target.open_read_only(output)?;
    let inspection = store.inspect()?;
    if output.is_json() {
        return output.object(&inspection);
    }
    positions(&inspection, output)?;
    output.heading("\nDirectories")?;
    directory_table(&inspection.directories).write(output)?;
    output.heading("\nSegments")?;
    segments(&inspection).write(output)?;
    output.heading("\nConsume queues")?;
    queues(&inspection).write(output)?;
    if !inspection.losses.is_empty() {
        output.heading("\nMissing messages")?;
        losses::table(&inspection.losses).write(output)?;
    }
    problems(&inspection, output)
}

fn positions(inspection: &Inspection, output: &mut Output) -> Outcome<()> {
    let watermarks = inspection.watermarks;
    let state = if inspection.was_clean {
        "closed cleanly"
    } else {
        "in use by another process, or not closed cleanly"
    };
    output.heading(&format!("Store {}", inspection.root.display()))?;
    let len = HumanBytes(log_bytes(inspection));
    let mut flushed = watermarks.flushed.to_string();
    if watermarks.flushed < watermarks.appended {
        flushed = format!("at least {flushed} (as last saved; the later records are valid too)");
    }
    let mut indexed = watermarks.indexed.to_string();
    if inspection.backfill_bytes > 0 {
        let left = HumanBytes(inspection.backfill_bytes);
        indexed = format!("{indexed} (some queues still lack the first {left})");
    }
    let scrubbed = scrub::age_text(&inspection.scrub);
    let rows = [
        ("state", state.to_owned()),
        ("backup", age_text(inspection.backup_age_ms)),
        ("start", watermarks.start.to_string()),
        ("flushed", flushed),
        ("indexed", indexed),
        ("appended", format!("{} (the log has {len})", watermarks.appended)),
        ("segment", format!("{} bytes", HumanCount(inspection.segment_size))),
        ("scrubbed", format!("{scrubbed} ({})", scrub::state_text(&inspection.scrub))),
    ];
    for (name, value) in rows {
        let name = output.paint(Style::new().dimmed(), format_args!("{name:<8}"));
        output.styled_line(format_args!("  {name}  {value}"))?;
    }
    Ok(())
}

fn segments(inspection: &Inspection) -> Table {
    let mut table = Table::new(&[">base", ">size", "directory", "last message", "state"]);
    for row in &inspection.segments {
        let directory = row.path.parent().unwrap_or(&row.path);
        let state = match (row.deleted, row.held) {
            (true, _) => "deleted, held",
            (false, true) => "held",
            (false, false) => "",
        };
        table.row([
            row.base.into(),
            HumanBytes(row.allocated_bytes).into(),
            directory.display().into(),
            row.last_store_ms.map_or_else(String::new, time_text).into(),
            state.into(),
        ]);
    }
    table
}

fn queues(inspection: &Inspection) -> Table {
    let mut table = Table::new(&["topic", ">queue", ">first", ">next", ">messages"]);
    for row in &inspection.queues {
        let min = row.bounds.min;
        let max = row.bounds.max;
        let count = HumanCount(max.since(min));
        table.row([(&row.topic).into(), row.queue.into(), min.into(), max.into(), count.into()]);
    }
    table
}

fn problems(inspection: &Inspection, output: &mut Output) -> Outcome<()> {
    let red = Style::new().fg_color(Some(AnsiColor::Red.into()));
    let offline = inspection.offline.iter();
    let mut lines: Vec<String> = offline
        .map(|range| format!("offline: positions {} to {}", range.start, range.end))
        .collect();
    lines.extend(inspection.directories.iter().filter_map(|row| {
        Some(format!("{} is offline: {}", row.path.display(), row.offline.as_ref()?))
    }));
    lines.extend(inspection.queues.iter().filter_map(|row| {
        let why = row.failure.as_ref()?;
        Some(format!(
            "consume queue {}/{} cannot be written, its index entries stay in memory: {why}",
            row.topic, row.queue
        ))
    }));
    lines.extend(inspection.refused.as_ref().map(ToString::to_string));
    lines.extend(inspection.poisoned.as_ref().map(|why| format!("poisoned: {why}")));
    lines.extend(inspection.journal_damage.clone());
    lines.extend(inspection.scrub.index_damage.clone());
    for (at, line) in lines.iter().enumerate() {
        let painted = output.paint(red, line);
        output.styled_line(if at == 0 { format!("\n{painted}") } else { painted })?;
    }
    Ok(())
}
