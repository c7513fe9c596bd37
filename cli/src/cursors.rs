//! `spanlog cursors`: lists and changes named consumers and their jobs.

mod config;
mod jobs;
mod name;

use std::fs::File;
use std::io;
use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use indicatif::{HumanBytes, HumanCount};
use serde_json::json;
use spanlog::jobs::Seek;
use spanlog::report::{CursorReport, JobCounts, Lag};
use spanlog::{Error, QueueOffset, Store};
use spanlog_args::broker::consumer_offsets;
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::input::read_whole;
use spanlog_args::store::StoreArgs;

use self::name::CursorName;
use crate::message::{since_ms, time_text};
use crate::opening::Open;
use crate::output::{Output, counted};
use crate::plan::Apply;
use crate::table::{Cell, Table};

const AFTER_HELP: &str = "\
Examples:
  spanlog cursors list    --root /data/log
  spanlog cursors lag     --root /data/log --topic orders --name billing
  spanlog cursors jobs    --root /data/log --topic orders --name billing --state dead
  spanlog cursors redrive --root /data/log --topic orders --name billing
  spanlog cursors reset   --root /data/log --topic orders --name billing --to end --apply
  spanlog cursors config  --root /data/log --topic orders --name billing --max-attempts 5
  spanlog cursors copy    --root /data/log --topic orders --name billing audit
  spanlog cursors import  --root /data/log consumerOffset.json --apply
  spanlog cursors export  --root /data/log > consumerOffset.json

A cursor is a named consumer of a topic with its saved progress, and its jobs are the messages that
it has not acknowledged. If another process has the store open and does not share it, changes fail,
and its running jobs are shown as ready. `spanlog rocketmq groups` shows the consumer groups of a
RocketMQ broker.

In JSON, `list` and `lag` print one object for each cursor: topic, name, is_open, hold_age_ms and
hold_bytes (null if not set), the other options, lag (messages, bytes, age_ms), counts (ready,
running, delayed, dead), queues (each with queue, acknowledged, next, bounds, lag). `jobs` prints
one for each job: state, queue, queue_offset, position, id, keys, attempts, store_ms, due_ms,
reason, text. `spanlog query --by position` prints the whole message.";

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
    /// List cursors with their total lag and the number of jobs in each state
    List(CursorFilter),
    /// Show progress and lag of each cursor per queue
    Lag(CursorFilter),
    /// List the jobs in a state, without delivering them
    Jobs(jobs::List),
    /// Send the dead letters back to their cursor, with all their attempts
    Redrive(jobs::Redrive),
    /// Discard the jobs that are ready, delayed or dead; workers keep those that they run
    Purge(jobs::Purge),
    /// Show or change the options that are saved with a cursor, also while it is in use
    Config(config::ConfigArgs),
    /// Move a cursor to the start, the end, a time or an offset
    Reset(Reset),
    /// Create a cursor with the progress of an existing one
    Copy(Copy),
    /// Delete a cursor
    Delete(Delete),
    /// Import cursors from config/consumerOffset.json of a RocketMQ broker
    Import(Import),
    /// Print all cursors in the format of RocketMQ's config/consumerOffset.json
    Export(StoreArgs),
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

/// The arguments of `spanlog cursors reset`.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("place").required(true)))]
pub struct Reset {
    /// Move to the start or the end of all queues
    #[arg(long, value_name = "start|end", value_parser = ["start", "end"], group = "place",
        hide_possible_values = true)]
    to: Option<String>,
    /// Move to the first message stored at or after this time
    #[arg(long, value_name = "TIME", value_parser = since_ms, group = "place")]
    since: Option<i64>,
    /// Move to this queue offset in one queue
    #[arg(long, requires = "queue", group = "place")]
    offset: Option<u64>,
    /// Queue ID, for --offset
    #[arg(long, value_name = "N", conflicts_with_all = ["to", "since"])]
    queue: Option<u32>,
    #[command(flatten)]
    apply: Apply,
    #[command(flatten)]
    cursor: CursorName,
}

/// The arguments of `spanlog cursors copy`.
#[derive(Args, Debug)]
pub struct Copy {
    /// Name of the new cursor
    new_name: String,
    #[command(flatten)]
    cursor: CursorName,
}

/// The arguments of `spanlog cursors delete`.
#[derive(Args, Debug)]
pub struct Delete {
    #[command(flatten)]
    apply: Apply,
    #[command(flatten)]
    cursor: CursorName,
}

/// The arguments of `spanlog cursors import`.
#[derive(Args, Debug)]
pub struct Import {
    /// File to import [default: standard input]
    file: Option<PathBuf>,
    #[command(flatten)]
    apply: Apply,
    #[command(flatten)]
    store: StoreArgs,
}

/// Runs `spanlog cursors`.
pub fn run(args: &CursorsArgs, output: &mut Output) -> Outcome<()> {
    match &args.command {
        CursorsCommand::List(filter) => show(filter, output, &list),
        CursorsCommand::Lag(filter) => show(filter, output, &lag),
        CursorsCommand::Jobs(args) => args.run(output),
        CursorsCommand::Redrive(args) => args.run(output),
        CursorsCommand::Purge(args) => args.run(output),
        CursorsCommand::Config(args) => config::run(args, output),
        CursorsCommand::Reset(args) => args.run(output),
        CursorsCommand::Copy(Copy { new_name, cursor: CursorName { topic, name, store } }) => {
            let store = store.target()?.open_for_change(output)?;
            store.copy_cursor(topic, name, new_name)?;
            Ok(store.close()?)
        }
        CursorsCommand::Delete(Delete { apply, cursor }) => {
            let CursorName { topic, name, .. } = cursor;
            let verb = apply.tense("would delete", "deleted");
            cursor.change(*apply, verb, "", output, |store| store.delete_cursor(topic, name))
        }
        CursorsCommand::Import(args) => args.run(output),
        CursorsCommand::Export(store) => {
            let store = store.target()?.open_read_only(output)?;
            output.styled_line(consumer_offsets::to_text(&store.cursors()?))
        }
    }
}

impl Reset {
    fn run(&self, output: &mut Output) -> Outcome<()> {
        let (seek, place) = match (self.since, self.queue.zip(self.offset), self.to.as_deref()) {
            (Some(time_ms), ..) => (Seek::Time { time_ms }, time_text(time_ms)),
            (_, Some((queue, offset)), _) => (
                Seek::Offset { queue, offset: QueueOffset::new(offset) },
                format!("offset {offset} in queue {queue}"),
            ),
            (.., Some("start")) => (Seek::Start, "the start".to_owned()),
            _ => (Seek::End, "the end".to_owned()),
        };
        let CursorName { topic, name, .. } = &self.cursor;
        let verb = self.apply.tense("would move", "moved");
        let reset = |store: &Store| store.reset_cursor(topic, name, seek);
        self.cursor.change(self.apply, verb, &format!(" to {place}"), output, reset)
    }
}

impl Import {
    fn run(&self, output: &mut Output) -> Outcome<()> {
        let read = match &self.file {
            Some(path) => File::open(path).and_then(read_whole),
            None => read_whole(io::stdin()),
        };
        let name = self.file.clone().unwrap_or_else(|| "standard input".into());
        let text = read.map_err(|error| Failure::from(Error::io("read", &name, error)))?;
        let cursors = consumer_offsets::parse(&text)?;
        let store = self.apply.open(self.store.target()?, output)?;
        if self.apply.is_given {
            store.set_cursors(&cursors)?;
        }
        store.close()?;
        let verb = self.apply.tense("would create or move", "created or moved");
        let text = format!("{verb} {}", counted(cursors.len() as u64, "cursor"));
        self.apply.report(store.root(), json!({ "cursors": cursors.len() }), text, output)
    }
}

/// Prints cursor reports as text.
type Show = dyn Fn(&[CursorReport], &mut Output) -> Outcome<()>;

fn show(filter: &CursorFilter, output: &mut Output, text: &Show) -> Outcome<()> {
    let store = filter.store.target()?.open_read_only(output)?;
    // The metrics come from the owner of a shared store, which knows the running jobs.
    let mut reports = store.metrics()?.cursors;
    reports.retain(|report| {
        filter.topic.as_ref().is_none_or(|topic| *topic == report.topic)
            && filter.name.as_ref().is_none_or(|name| *name == report.name)
    });
    if output.is_json() {
        reports.iter().try_for_each(|report| output.object(report))
    } else {
        text(&reports, output)
    }
}

fn list(reports: &[CursorReport], output: &mut Output) -> Outcome<()> {
    let mut table = Table::new(&[
        "topic", "cursor", ">queues", ">lag", ">bytes", ">oldest", ">ready", ">running",
        ">delayed", ">dead", "state",
    ]);
    for report in reports {
        let has_hold = report.hold_age_ms != Some(0) && report.hold_bytes != Some(0);
        let state = if has_hold && report.lag.messages > 0 { "holds segments" } else { "" };
        let row =
            [report.topic.clone().into(), report.name.clone().into(), report.queues.len().into()];
        let JobCounts { ready, running, delayed, dead, .. } = report.counts;
        let counts = [ready, running, delayed, dead].map(|count| HumanCount(count).into());
        table.row(row.into_iter().chain(lag_cells(report.lag)).chain(counts).chain([state.into()]));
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
