//! `spanlog cursors`: lists, resets, copies, imports and exports named consumers.

mod config;
pub mod rocketmq;

use std::fs::File;
use std::io;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use indicatif::{HumanBytes, HumanCount};
use serde_json::json;
use spanlog::{CursorReport, Lag, QueueOffset, Seek, Store};

use crate::failure::{Failure, Outcome};
use crate::lines::read_whole;
use crate::opening::StoreArgs;
use crate::output::{Output, counted};
use crate::table::{Cell, Table};

const AFTER_HELP: &str = "\
Examples:
  spanlog cursors list   --root /data/log
  spanlog cursors lag    --root /data/log --topic orders --name billing
  spanlog cursors reset  --root /data/log --topic orders --name billing --to end
  spanlog cursors config --root /data/log --topic orders --name billing --max-attempts 5
  spanlog cursors copy   --root /data/log --topic orders --name billing --as audit
  spanlog cursors import --root /data/log consumerOffset.json
  spanlog cursors export --root /data/log > consumerOffset.json

A cursor is a named consumer of a topic with its saved progress. `list`, `lag` and `export` open
the store read-only, so another process may write it at the same time. The other subcommands fail
if another process has the store open and does not share it. `spanlog groups` shows the consumer
groups of a RocketMQ broker, and `spanlog jobs` the jobs of a cursor.

In JSON, `list` and `lag` print one object for each cursor: topic, name, is_open, hold_age_ms and
hold_bytes (null if not set), the other options, lag (messages, bytes, age_ms), counts, queues (each
with queue, acknowledged, next, bounds, lag).";

/// The arguments of `spanlog cursors`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct CursorsArgs {
    #[command(subcommand)]
    pub command: CursorsCommand,
}

/// The subcommands of `spanlog cursors`.
#[derive(Debug, Subcommand)]
pub enum CursorsCommand {
    /// List cursors with their total lag
    List(CursorFilter),
    /// Show progress and lag of each cursor per queue
    Lag(CursorFilter),
    /// Show or change the options that are saved with a cursor, also while it is in use
    Config(config::ConfigArgs),
    /// Move a cursor to another offset
    Reset(Reset),
    /// Create a cursor with the progress of an existing one
    Copy(Copy),
    /// Delete a cursor
    Delete(CursorName),
    /// Import cursors from config/consumerOffset.json of a RocketMQ broker
    Import(Import),
    /// Print all cursors in the format of RocketMQ's config/consumerOffset.json
    Export(Export),
}

/// Selects cursors to show.
#[derive(Args, Debug)]
pub struct CursorFilter {
    /// Topic of the cursors [default: all topics]
    #[arg(long)]
    pub topic: Option<String>,
    /// Name of the cursor [default: all cursors]
    #[arg(long)]
    pub name: Option<String>,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// Selects one cursor.
#[derive(Args, Debug)]
pub struct CursorName {
    /// Topic of the cursor
    #[arg(long)]
    pub topic: String,
    /// Name of the cursor
    #[arg(long)]
    pub name: String,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// The arguments of `spanlog cursors reset`.
#[derive(Args, Debug)]
pub struct Reset {
    /// New position: `start`, `end`, or a queue offset together with --queue
    #[arg(long, value_name = "OFFSET", required_unless_present = "to_ms")]
    pub to: Option<String>,
    /// Move to the first message stored at or after this time, in milliseconds since 1970
    #[arg(long, value_name = "MS", conflicts_with = "to")]
    pub to_ms: Option<i64>,
    /// Queue ID, if --to is a queue offset
    #[arg(long, value_name = "N")]
    pub queue: Option<u32>,
    #[command(flatten)]
    pub cursor: CursorName,
}

/// The arguments of `spanlog cursors copy`.
#[derive(Args, Debug)]
pub struct Copy {
    /// Name of the new cursor
    #[arg(long = "as", value_name = "NAME")]
    pub to: String,
    #[command(flatten)]
    pub cursor: CursorName,
}

/// The arguments of `spanlog cursors import`.
#[derive(Args, Debug)]
pub struct Import {
    /// File to import [default: standard input]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// The arguments of `spanlog cursors export`.
#[derive(Args, Debug)]
pub struct Export {
    #[command(flatten)]
    pub store: StoreArgs,
}

/// Runs `spanlog cursors`.
pub fn run(args: &CursorsArgs, output: &mut Output) -> Outcome<()> {
    match &args.command {
        CursorsCommand::List(filter) => show(filter, output, &list),
        CursorsCommand::Lag(filter) => show(filter, output, &lag),
        CursorsCommand::Config(args) => config::run(args, output),
        CursorsCommand::Reset(reset) => {
            let seek = reset.seek()?;
            let CursorName { topic, name, store } = &reset.cursor;
            modify(store, output, &|store| store.reset_cursor(topic, name, seek))
        }
        CursorsCommand::Copy(Copy { to, cursor: CursorName { topic, name, store } }) => {
            modify(store, output, &|store| store.copy_cursor(topic, name, to))
        }
        CursorsCommand::Delete(CursorName { topic, name, store }) => {
            modify(store, output, &|store| store.delete_cursor(topic, name))
        }
        CursorsCommand::Import(import) => import.run(output),
        CursorsCommand::Export(export) => {
            let store = export.store.target()?.open_read_only(output)?;
            output.styled_line(rocketmq::to_text(&store.cursors()?))
        }
    }
}

/// Opens the store, applies a change, and closes the store.
pub fn modify<T>(
    store: &StoreArgs,
    output: &Output,
    change: &dyn Fn(&Store) -> spanlog::Result<T>,
) -> Outcome<T> {
    let store = store.target()?.open_for_change(output)?;
    let outcome = change(&store);
    let closed = store.close();
    Ok(outcome.and_then(|result| closed.map(|()| result))?)
}

impl CursorFilter {
    /// Returns the reports on the selected cursors.
    pub fn select(&self, mut reports: Vec<CursorReport>) -> Vec<CursorReport> {
        reports.retain(|report| {
            self.topic.as_ref().is_none_or(|topic| *topic == report.topic)
                && self.name.as_ref().is_none_or(|name| *name == report.name)
        });
        reports
    }
}

impl Reset {
    fn seek(&self) -> Outcome<Seek> {
        if let Some(time_ms) = self.to_ms {
            return Ok(Seek::Time { time_ms });
        }
        match (self.to.as_deref().unwrap_or_default(), self.queue) {
            ("start", None) => Ok(Seek::Start),
            ("end", None) => Ok(Seek::End),
            (position, Some(queue)) => {
                let offset = position.parse().map(QueueOffset::new);
                let offset = offset
                    .map_err(|_| Failure::usage("--to must be an offset if --queue is given"))?;
                Ok(Seek::Offset { queue, offset })
            }
            _ => Err(Failure::usage("--to must be start, end, or an offset together with --queue")),
        }
    }
}

impl Import {
    fn run(&self, output: &mut Output) -> Outcome<()> {
        let read = match &self.file {
            Some(path) => File::open(path).and_then(read_whole),
            None => read_whole(io::stdin()),
        };
        let name = self.file.clone().unwrap_or_else(|| "standard input".into());
        let text = read.map_err(|error| Failure::from(spanlog::Error::io("read", &name, error)))?;
        let cursors = rocketmq::parse(&text)?;
        modify(&self.store, output, &|store| store.set_cursors(&cursors))?;
        if output.is_json() {
            output.object(&json!({ "cursors": cursors.len() }))
        } else {
            output.line(format_args!("imported {}", counted(cursors.len() as u64, "cursor")))
        }
    }
}

/// Prints cursor reports as text.
type Show = dyn Fn(&[CursorReport], &mut Output) -> Outcome<()>;

fn show(filter: &CursorFilter, output: &mut Output, text: &Show) -> Outcome<()> {
    let store = filter.store.target()?.open_read_only(output)?;
    let reports = filter.select(store.cursors()?);
    if output.is_json() {
        reports.iter().try_for_each(|report| output.object(report))
    } else {
        text(&reports, output)
    }
}

fn list(reports: &[CursorReport], output: &mut Output) -> Outcome<()> {
    let mut table =
        Table::new(&["topic", "cursor", ">queues", ">lag", ">bytes", ">oldest", "state"]);
    for report in reports {
        let has_hold = report.hold_age_ms != Some(0) && report.hold_bytes != Some(0);
        let state = if has_hold && report.lag.messages > 0 { "holds segments" } else { "" };
        let row =
            [report.topic.clone().into(), report.name.clone().into(), report.queues.len().into()];
        table.row(row.into_iter().chain(lag_cells(report.lag)).chain([state.into()]));
    }
    table.write(output)
}

fn lag(reports: &[CursorReport], output: &mut Output) -> Outcome<()> {
    let heads = ["topic", "cursor", ">queue", ">acknowledged", ">end", ">lag", ">bytes", ">oldest"];
    let mut table = Table::new(&heads);
    for report in reports {
        for queue in &report.queues {
            let row = [
                report.topic.clone().into(),
                report.name.clone().into(),
                queue.queue.into(),
                queue.acknowledged.into(),
                queue.bounds.max.into(),
            ];
            table.row(row.into_iter().chain(lag_cells(queue.lag)));
        }
    }
    table.write(output)
}

fn lag_cells(lag: Lag) -> [Cell; 3] {
    [HumanCount(lag.messages).into(), HumanBytes(lag.bytes).into(), age_text(lag.age_ms).into()]
}

/// Returns the age of the oldest message in seconds, or nothing if there is no message.
pub fn age_text(age_ms: Option<u64>) -> String {
    age_ms.map_or(String::new(), |age_ms| format!("{:.1} s", age_ms as f64 / 1000.0))
}
