//! `spanlog jobs`: counts, lists and purges the jobs of cursors, and sends dead letters back.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use indicatif::HumanCount;
use serde_json::json;
use spanlog::{JobCounts, JobReport, JobState};

use crate::cursors::{CursorFilter, CursorName, modify};
use crate::failure::Outcome;
use crate::message::time_text;
use crate::output::{Output, counted};
use crate::table::{Cell, Table};

const AFTER_HELP: &str = "\
Examples:
  spanlog jobs count   --root /data/log
  spanlog jobs list    --root /data/log --topic mail --name workers --state dead
  spanlog jobs redrive --root /data/log --topic mail --name workers
  spanlog jobs purge   --root /data/log --topic mail --name workers --state delayed

All subcommands work while a shared store is in use. If another process has the store open and does
not share it, `purge` and `redrive` fail, and `count` and `list` show its running jobs as ready.

In JSON, `count` prints one object for each cursor: topic, name, ready, running, delayed, dead.
`list` prints one for each job: state, queue, queue_offset, position, id, keys, attempts, store_ms,
due_ms, reason, text. `spanlog get` prints the whole message at a position. `purge` prints one
object: purged, and `redrive` one: redriven.";

/// Number of characters of a body that the table shows.
const SHOWN_CHARS: usize = 40;

/// The arguments of `spanlog jobs`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct JobsArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show how many jobs of each cursor are ready, running, delayed and dead
    Count(CursorFilter),
    /// List the jobs in a state, without delivering them
    List {
        /// List at most N jobs
        #[arg(long, value_name = "N", default_value_t = 256)]
        count: usize,
        #[command(flatten)]
        jobs: Selection,
    },
    /// Discard the jobs that are ready, delayed or dead; workers keep those that they run
    Purge(Selection),
    /// Send the dead letters back to their cursor, with all their attempts
    Redrive {
        /// Send only the oldest N [default: all]
        #[arg(long, value_name = "N")]
        count: Option<u32>,
        #[command(flatten)]
        cursor: CursorName,
    },
}

#[derive(Args, Debug)]
struct Selection {
    /// State of the jobs
    #[arg(long, default_value = "ready", value_parser = PossibleValuesParser::new(JobState::NAMES)
        .try_map(|name| name.parse::<JobState>()))]
    state: JobState,
    #[command(flatten)]
    cursor: CursorName,
}

/// Runs `spanlog jobs`.
pub fn run(args: &JobsArgs, output: &mut Output) -> Outcome<()> {
    match &args.action {
        Action::Count(filter) => count(filter, output),
        Action::List { count, jobs: Selection { state, cursor } } => {
            let store = cursor.store.target()?.open_read_only(output)?;
            list(store.jobs(&cursor.topic, &cursor.name, *state, *count)?, output)
        }
        Action::Purge(Selection { state, cursor: CursorName { topic, name, store } }) => {
            let count = modify(store, output, &|store| store.purge(topic, name, *state))?;
            if output.is_json() {
                output.object(&json!({ "purged": count }))
            } else {
                output.line(format_args!("purged {}", counted(count, &format!("{state} job"))))
            }
        }
        Action::Redrive { count, cursor: CursorName { topic, name, store } } => {
            let count = modify(store, output, &|store| store.redrive(topic, name, *count))?;
            if output.is_json() {
                output.object(&json!({ "redriven": count }))
            } else {
                output.line(format_args!("sent {} back", counted(count, "dead letter")))
            }
        }
    }
}

fn count(filter: &CursorFilter, output: &mut Output) -> Outcome<()> {
    let store = filter.store.target()?.open_read_only(output)?;
    let mut table = Table::new(&["topic", "cursor", ">ready", ">running", ">delayed", ">dead"]);
    // The metrics come from the owner of a shared store, which knows the running jobs.
    for cursor in filter.select(store.metrics()?.cursors) {
        let JobCounts { ready, running, delayed, dead } = cursor.counts;
        if output.is_json() {
            output.object(&json!({
                "topic": cursor.topic, "name": cursor.name,
                "ready": ready, "running": running, "delayed": delayed, "dead": dead,
            }))?;
        }
        let counts = [ready, running, delayed, dead].map(|count| HumanCount(count).into());
        table.row([cursor.topic, cursor.name].map(Cell::from).into_iter().chain(counts));
    }
    if output.is_json() { Ok(()) } else { table.write(output) }
}

fn list(jobs: Vec<JobReport>, output: &mut Output) -> Outcome<()> {
    if output.is_json() {
        return jobs.iter().try_for_each(|job| output.object(job));
    }
    let heads = [">queue", ">position", ">attempts", "stored", "due", "keys", "reason", "body"];
    let mut table = Table::new(&heads);
    for job in jobs {
        let cells = [
            job.queue.to_string(),
            job.position.to_string(),
            job.attempts.to_string(),
            time_text(job.store_ms),
            job.due_ms.map(time_text).unwrap_or_default(),
            job.keys.join(" "),
            job.reason.unwrap_or_default(),
            job.text.chars().take(SHOWN_CHARS).collect(),
        ];
        table.row(cells.map(Cell::from));
    }
    table.write(output)
}
